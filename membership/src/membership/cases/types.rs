//! Cases of the lists of actor types: their limits, and how a node gets those of other members.

use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{NodeInfo, Seed};

use super::bench::{Bench, CLUSTER, hello, introduce, observation, sent};
use crate::identity::Identity;
use crate::message::{Member as SwimMember, Message, digest_of};
use crate::testing::info;
use crate::testing::world::millis;
use crate::{Event, OptionsError, Start, TYPES_MAX};

cases! {
    a_node_may_start_with_the_maximum_number_of_types_but_not_more,
    a_missing_list_is_requested_with_growing_pauses_until_it_arrives,
    a_full_table_of_lists_drops_only_lists_that_no_member_uses,
}

/// The hello of a member that hosts one actor type.
fn hosting(number: u16, name: &str) -> Hello {
    let types = vec![name.to_owned()];
    let info = NodeInfo { types: digest_of(&types).expect("the list is sorted"), ..info(number) };
    Hello { info, types, ..hello(number, Some(CLUSTER)) }
}

/// Lets a connected member announce the digest of another list, without the list itself.
fn announce(bench: &mut Bench, number: u16, name: &str) {
    let identity = Identity::new(info(number))
        .changed(hosting(number, name).info)
        .expect("the renewals do not overflow");
    bench.receive(number, &observation(SwimMember::alive(identity)));
}

fn types_of(bench: &Bench, number: u16) -> &[String] {
    bench.machine.view().members[&info(number).node_id].types.as_deref().unwrap_or_default()
}

fn a_node_may_start_with_the_maximum_number_of_types_but_not_more(_seed: &Seed) {
    let validate = |count: usize| {
        let types = (0..count).map(|number| format!("type-{number}")).collect();
        Start { info: info(1), types, cluster: None, seeds: vec![], own_addresses: vec![] }.validate()
    };
    assert_eq!(validate(TYPES_MAX), Ok(()));
    assert_eq!(validate(TYPES_MAX + 1), Err(OptionsError::Types { count: TYPES_MAX + 1 }));
}

fn a_missing_list_is_requested_with_growing_pauses_until_it_arrives(seed: &Seed) {
    let mut bench = Bench::without_probes(seed, 2);
    let requests = |bench: &mut Bench, duration, number| {
        let request = (info(number).node_id, Message::TypesRequest);
        sent(&bench.advance(millis(duration))).into_iter().filter(|it| *it == request).count()
    };
    // The second round shows that a finished search does not block the next one.
    for (number, name) in [(2, "x"), (3, "y")] {
        announce(&mut bench, number, name);
        for pause in [50, 500, 1000] {
            assert_eq!(requests(&mut bench, pause - 1, number), 0);
            assert_eq!(requests(&mut bench, 1, number), 1);
        }
        bench.receive(number, &Message::Types(vec![name.into()]));
        assert_eq!(types_of(&bench, number), [name]);
        assert_eq!(requests(&mut bench, 5000, number), 0);
    }
}

fn a_full_table_of_lists_drops_only_lists_that_no_member_uses(seed: &Seed) {
    let mut bench = Bench::member(seed, 0);
    // The node's own list also takes a place, so the list of node 257 exceeds the limit of 256.
    for number in 2..=257 {
        let hello = hosting(number, &format!("type-{number}"));
        bench.handle(Event::Connected(&hello));
        bench.receive(number, &introduce(hello.info));
    }
    assert_eq!(types_of(&bench, 256), ["type-256"]);
    assert!(types_of(&bench, 257).is_empty());
    assert_eq!(bench.machine.counters().overflowed, 1);
    announce(&mut bench, 2, "type-3");
    bench.receive(257, &Message::Types(vec!["type-257".into()]));
    assert_eq!(types_of(&bench, 257), ["type-257"], "the former list of member 2 has made room");
}
