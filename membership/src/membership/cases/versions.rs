//! Cases of how long a member remembers the version of a broadcast.

use gritmesh_runtime::Seed;

use super::bench::Bench;
use crate::identity::Identity;
use crate::message::Message;
use crate::testing::info;
use crate::{Effect, MembershipLimits, swim};

cases! {
    a_broadcast_is_new_only_once_however_long_it_is_in_flight,
    older_versions_do_not_keep_a_false_version_in_memory,
}

/// Node 2 passes on a broadcast. Returns whether the member reports it as new.
fn is_new(bench: &mut Bench, version: u64) -> bool {
    let src = Identity::new(info(2));
    let mut codec = swim::SwimCodec(swim::Shared::new(src.clone(), MembershipLimits::PRODUCTION));
    let header =
        foca::Header { src, src_incarnation: 0, dst: bench.identity(), message: foca::Message::Broadcast };
    let (item, mut packet) = (swim::encode_broadcast(1, version, b"news"), Vec::new());
    foca::Codec::encode_header(&mut codec, &header, &mut packet).expect("the header is valid");
    packet.extend_from_slice(&(item.len() as u16).to_be_bytes());
    packet.extend_from_slice(&item);
    let effects = bench.receive(2, &Message::Swim(&packet));
    effects.iter().any(|effect| matches!(effect, Effect::Broadcast { .. }))
}

fn a_broadcast_is_new_only_once_however_long_it_is_in_flight(seed: &Seed) {
    let mut bench = Bench::without_probes(seed, 1);
    assert!(is_new(&mut bench, 5));
    for repetition in 1..=4 {
        bench.advance(MembershipLimits::PRODUCTION.version_memory * 2 / 3);
        assert!(!is_new(&mut bench, 5), "repetition {repetition} starts the gossip again");
    }
    assert!(is_new(&mut bench, 6), "a newer version is ignored");
}

fn older_versions_do_not_keep_a_false_version_in_memory(seed: &Seed) {
    let mut bench = Bench::without_probes(seed, 1);
    assert!(is_new(&mut bench, u64::MAX));
    for is_forgotten in [false, true] {
        bench.advance(MembershipLimits::PRODUCTION.version_memory * 2 / 3);
        assert_eq!(is_new(&mut bench, 5), is_forgotten, "whether an older version counts as new");
    }
}
