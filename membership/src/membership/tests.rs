//! Tests of one machine with damaged messages. The other tests of one machine are in `cases`.

use foca::State;
use gritmesh_runtime::{ClusterId, Seed};
use gritmesh_testkit::SimulatedWorld;
use proptest::prelude::*;

use super::cases::bench::{Bench, introduce};
use crate::message::{Member as SwimMember, Message};
use crate::testing::info;
use crate::testing::world::{World, millis};
use crate::{BROADCAST_BYTES_MAX, Broadcast, Effect, Event, View};

fn visible(bench: &Bench) -> (View, Option<ClusterId>) {
    (bench.machine.view().clone(), bench.machine.cluster())
}

proptest! {
    #[test]
    fn random_bytes_change_nothing(bytes in prop::collection::vec(any::<u8>(), 0..400), kind in 0u8..12) {
        let mut bench = Bench::member(&Seed::from_number(1), 3);
        let before = visible(&bench);
        let from = info(2).node_id;
        for body in [&bytes[..], &[&[kind][..], &bytes].concat()] {
            for effect in bench.handle(Event::Received { from, body }) {
                let harmless = matches!(effect, Effect::Send { .. });
                prop_assert!(harmless, "{:?}", effect);
            }
        }
        prop_assert_eq!(visible(&bench), before);
    }

    #[test]
    fn damaged_messages_never_panic(
        which in 0usize..6,
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut bench = Bench::member(&Seed::from_number(1), 3);
        let packets = bench.advance(millis(250));
        let (ping, own) = (&packets, bench.machine.context.swim.own().clone());
        let member = SwimMember::new(own, 0, State::Suspect);
        let mut body = match which {
            0 => introduce(info(2)).encode(),
            1 => Message::Members { members: vec![member], last: true }.encode(),
            2 => Message::Observation { members: vec![member] }.encode(),
            3 => Message::Types(vec!["x".into()]).encode(),
            4 => Message::Heard { node: info(3).node_id, age_ms: 4 }.encode(),
            _ => ping.iter().find_map(|effect| match effect {
                Effect::Send { body, .. } => Some(body.clone()),
                _ => None,
            }).unwrap(),
        };
        for (at, byte) in damage {
            let at = at.index(body.len());
            body[at] ^= byte;
        }
        body.truncate(cut.index(body.len() + 1).max(1));
        bench.handle(Event::Received { from: info(2).node_id, body: &body });
        bench.advance(millis(500));
    }
}

/// These broadcasts are in flight for longer than a node remembers them, like 4,096 descriptors of shards on 100 nodes.
#[test]
fn a_flood_of_broadcasts_is_gossiped_about_once() {
    let (mut world, bytes) = (World::settled(1, 20), vec![0; BROADCAST_BYTES_MAX]);
    for key in 0..400 {
        let broadcast = Broadcast { key, version: 1, bytes: &bytes };
        world.handle(World::id(1 + (key % 20) as u16), Event::Broadcast(broadcast));
    }
    world.advance(millis(100_000));
    let effects = world.nodes.values().flat_map(|node| &node.effects);
    let received = effects.filter(|(_, effect)| matches!(effect, Effect::Broadcast { .. })).count();
    assert!(
        (400 * 19..400 * 21).contains(&received),
        "19 nodes have received 400 broadcasts {received} times"
    );
}
