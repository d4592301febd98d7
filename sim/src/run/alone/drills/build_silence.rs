//! The only node with a new build is silent for a while. The others conclude nothing from that, and ask it again.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use gritmesh_core::NodeOptions;
use gritmesh_core::worlds::needed_voters;
use gritmesh_runtime::FailureCode;

use super::bounds::{choices, finish};
use super::build_actors::rolled;
use super::build_cluster::{SOON, call_of, leader, stop, tolerate_stalls};
use super::build_lockers::{FIRST, lockers};
use super::repair_cluster::running;
use crate::cluster::Sim;
use crate::warnings::Warnings;
use crate::world::NodeIndex;

/// Longer than a node needs to send a request and to give it up.
const SILENCE: Duration = Duration::from_millis(1500);

/// The types that only the new build has.
const ADDED: [&str; 3] = ["kiosk", "locker", "parcel"];

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    tolerate_stalls(&mut options);
    options.limits.builds.answer = Duration::from_millis(100);
    let [old, mut new] = rolled();
    new.extend(lockers(FIRST.number).expect("the build exists")).expect("the names of the types differ");
    Warnings::during(|warnings| {
        let mut sim = Sim::new(seed).nodes(3).node_options(options).builds([old, new]).start();
        let leads = leader(&sim, 0).expect("a ready cluster has leaders");
        let updated = (leads + 1 + rng.below(2) as u16) % 3;
        miss_schema(&mut sim, leads, updated);
        miss_search(&mut sim, (updated + 1 + rng.below(2) as u16) % 3, updated);
        miss_parameters(&mut sim, (updated + 1 + rng.below(2) as u16) % 3, updated);
        check_warnings(warnings);
        finish(&sim)
    })
}

/// A node falls silent as soon as `asking` has heard of its new build. Its schema becomes known all the same.
fn miss_schema(sim: &mut Sim, asking: u16, updated: u16) {
    let (asking, id) = (running(sim, asking), running(sim, updated).info().node_id);
    let announced = || {
        let view = asking.view();
        view.members.get(&id).filter(|member| member.state.is_active()).and_then(|it| it.build.clone())
    };
    sim.choose_build(updated, 1);
    stop(sim, updated);
    sim.come_back(updated);
    let until = sim.now() + SOON;
    while !announced().is_some_and(|build| build.starts_with("1.10")) {
        assert!(sim.now() < until, "a node does not learn the build of another one");
        // No request crosses a link in this time.
        sim.advance(Duration::from_micros(150));
    }
    sim.world_mut().stall(NodeIndex(updated));
    sim.advance(SILENCE);
    let is_missed = announced().is_some() && !asking.is_volatile_elsewhere("kiosk");
    assert!(is_missed, "the drill needs a member that leaves the request for its schema unanswered");
    sim.world_mut().resume(NodeIndex(updated));
    let learns = sim.run_until(SOON, |_| asking.is_volatile_elsewhere("kiosk"));
    assert!(learns, "a node never learns the volatile types of a member that has missed a request");
    assert!(sim.run_until(SOON, Sim::is_ready), "the cluster is not ready after an update");
}

/// A call waits as long as a silent node may have its method, and then runs there.
fn miss_search(sim: &mut Sim, through: u16, updated: u16) {
    let node = running(sim, through);
    assert!(
        leader(sim, through).is_some_and(|it| it != updated),
        "the drill needs a leader with the old build"
    );
    sim.world_mut().stall(NodeIndex(updated));
    let mut calling = pin!(node.call_dynamic(call_of("order/a", "collect")));
    for _ in 0..2 {
        let outcome = calling.as_mut().now_or_never();
        assert_eq!(outcome, None, "a call while the only node with its method is silent");
        sim.advance(SILENCE / 2);
    }
    sim.world_mut().resume(NodeIndex(updated));
    let outcome = sim.block_on(calling).expect("a call has an outcome within a minute");
    assert!(outcome.is_ok(), "a call does not find a build that was silent for a while: {outcome:?}");
    // The shard may need both builds, so its new leader keeps the replicas of both.
    let taker = running(sim, updated);
    let voters = needed_voters(&taker);
    let keeps_both = voters.contains(&taker.info().node_id) && voters.len() > 1;
    assert!(keeps_both, "a node that has taken over a shard for its build keeps only the voters {voters:?}");
}

/// While a node with another build is silent, parameters that fit no known method are no reason for a final refusal.
fn miss_parameters(sim: &mut Sim, through: u16, updated: u16) {
    let (node, id) = (running(sim, through), running(sim, updated).info().node_id);
    let is_known = |_: &Sim| {
        let view = node.view();
        let member = view.members.get(&id).filter(|it| it.state.is_active() && it.info.weight > 0);
        member.and_then(|it| it.build.as_ref()).is_some_and(|build| build.starts_with("1.10"))
    };
    assert!(sim.run_until(SOON, is_known), "a node does not learn the build of another one");
    sim.world_mut().stall(NodeIndex(updated));
    let open = Err(FailureCode::NotDelivered);
    for (actor_type, method, count, expected) in [
        ("order", "take", 1, Ok(1)),
        ("order", "take", 2, open),
        ("order", "collect", 0, open),
        ("parcel", "scan", 0, open),
    ] {
        let found = sim.block_on(node.parameters(actor_type, method, |all| all.len() == count));
        let found = found.expect("a search ends").map(|all| all.len()).map_err(|it| it.code);
        assert_eq!(found, expected, "{count} parameters of `{method}` while a node is silent");
    }
    sim.world_mut().resume(NodeIndex(updated));
}

/// Each of the two old nodes warns once of each type that it lacks, and no node warns of another type.
fn check_warnings(warnings: &Warnings) {
    let warned = warnings.with("does not host a type that others do");
    let counts = ADDED.map(|name| warned.iter().filter(|it| it.contains(&format!("{name:?}"))).count());
    assert!(counts == [2; 3] && warned.len() == 6, "the warnings about missing types are {warned:?}");
}
