//! A rolling update in which one node has the new build: work finds that node, which keeps the shard as long as it must.

use std::time::Duration;

use gritmesh_actor::codec;
use gritmesh_core::{DynamicCall, NodeOptions};
use gritmesh_runtime::{FailureCode, Rng};

use super::bounds::{choices, finish};
use super::build_actors::{carts, rolled};
use super::build_cluster::{SOON, ask, call, call_of, insist, leader, start_again, stop, tolerate_stalls};
use crate::cluster::Sim;
use crate::world::NodeIndex;

struct Drill {
    sim: Sim,
    rng: Rng,
    /// The leader that placement wants.
    preferred: u16,
    /// The first node with the new build.
    updated: u16,
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let (nodes, keeps_long) = (3 + rng.below(2) as u16, rng.chance(0.6));
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    tolerate_stalls(&mut options);
    let limits = &mut options.limits.builds;
    (limits.hand_over_every, limits.answer) = (Duration::from_millis(200), Duration::from_millis(100));
    (limits.kept, limits.looking) = (Duration::from_secs(if keeps_long { 600 } else { 2 }), 8);
    let sim = Sim::new(seed).nodes(nodes).node_options(options).builds(rolled()).start();
    let preferred = leader(&sim, 0).expect("a ready cluster has leaders");
    let updated = (preferred + 1 + rng.below(u64::from(nodes) - 1) as u16) % nodes;
    let mut drill = Drill { sim, rng, preferred, updated };
    drill.check_refused(call_of("order/a", "collect"), FailureCode::UnknownMethod);
    drill.roll(updated, 1);
    drill.describe_methods();
    drill.find_new_build();
    if keeps_long {
        drill.keep_shard();
    } else {
        drill.return_shard();
    }
    drill.check_refused(call_of("order/a", "other"), FailureCode::UnknownMethod);
    drill.check_refused(take("no flag", 1), FailureCode::BadArguments);
    drill.roll(updated, 0);
    if !keeps_long {
        drill.check_refused(call_of("cart/a", "run"), FailureCode::NewerState);
    }
    finish(&drill.sim)?;
    send_among_three_builds(seed)?;
    send_new_arguments(seed)?;
    take_turns(seed)
}

/// Both builds have the method of a message, but only the new one accepts its arguments, which may be too large to be
/// shown in full. No call helps it.
fn send_new_arguments(seed: u64) -> Result<(), String> {
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    tolerate_stalls(&mut options);
    options.limits.builds.hand_over_every = Duration::from_millis(200);
    let sim = Sim::new(seed).nodes(3).node_options(options).builds(rolled()).start();
    let preferred = leader(&sim, 0).expect("a ready cluster has leaders");
    let updated = (preferred + 1) % 3;
    let mut drill = Drill { sim, rng: choices(seed), preferred, updated };
    drill.roll(updated, 1);
    let message = take(true, if drill.rng.chance(0.5) { 10 } else { 20_000 });
    ask(&mut drill.sim, preferred, |node| async move { node.send_durably(message, Duration::ZERO).await })
        .expect("a message that some build can run is accepted");
    let moves = drill.sim.run_until(SOON, |sim| leader(sim, updated) == Some(updated));
    assert!(moves, "a message does not find the only build that accepts its arguments");
    finish(&drill.sim)
}

/// Each of two builds with equal versions has a method that the other lacks. The one that receives the shard has a
/// whole turn.
fn take_turns(seed: u64) -> Result<(), String> {
    let (mut options, turn) = (NodeOptions { shards: 1, ..NodeOptions::default() }, Duration::from_secs(3));
    tolerate_stalls(&mut options);
    options.limits.builds.hand_over_every = turn;
    let mut builds = rolled();
    for build in &mut builds {
        build.set_version("1.9").expect("the version is valid");
    }
    let sim = Sim::new(seed).nodes(3).node_options(options).builds(builds).start();
    let preferred = leader(&sim, 0).expect("a ready cluster has leaders");
    let updated = (preferred + 1) % 3;
    let mut drill = Drill { sim, rng: choices(seed), preferred, updated };
    drill.roll(updated, 1);
    drill.describe_methods();
    let begun = drill.sim.now();
    drill.check_runs(call_of("order/a", "collect"));
    drill.check_runs(call_of("order/b", "charge"));
    let took = drill.sim.now() - begun;
    assert!(took >= turn, "a shard has moved to another build and back within {took:?}");
    finish(&drill.sim)
}

/// A message from outside is due on a leader without its actor's type, and is routed to a host that lacks its
/// method. That host only refuses it, so the leader itself must find the third build. No call helps it.
fn send_among_three_builds(seed: u64) -> Result<(), String> {
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    tolerate_stalls(&mut options);
    options.limits.builds.hand_over_every = Duration::from_millis(200);
    let [old, new] = rolled();
    let builds = [carts(1).expect("the build exists"), old, new];
    let sim = Sim::new(seed).nodes(3).node_options(options).builds(builds).start();
    let preferred = leader(&sim, 0).expect("a ready cluster has leaders");
    let (refusing, updated) = ((preferred + 1) % 3, (preferred + 2) % 3);
    let mut drill = Drill { sim, rng: choices(seed), preferred, updated };
    drill.roll(refusing, 1);
    drill.roll(updated, 2);
    let (node, name) = (drill.sim.node(preferred).expect("all nodes run"), format!("n{refusing}"));
    let message = (0..100)
        .map(|number| call_of(&format!("order/{number}"), "collect"))
        .find(|message| node.locate(&message.address).is_some_and(|place| place.name == name));
    let Some(message) = message else { return finish(&drill.sim) };
    let order = message.address.to_string();
    ask(&mut drill.sim, preferred, |node| async move { node.send_durably(message, Duration::ZERO).await })
        .expect("a message that some build can run is accepted");
    let moves = drill.sim.run_until(SOON, |sim| leader(sim, updated) == Some(updated));
    assert!(moves, "a message from outside does not find the only one of three builds with its method");
    drill.wait_until_paid(&order);
    finish(&drill.sim)
}

/// A call with a second argument, which only the new build accepts if it is a flag.
fn take(second: impl serde::Serialize, bytes: usize) -> DynamicCall {
    let arguments = codec::encode(&("x".repeat(bytes), second)).expect("the arguments can be encoded");
    DynamicCall { arguments, ..call_of("order/a", "take") }
}

impl Drill {
    fn node(&mut self) -> u16 {
        self.rng.below(u64::from(self.sim.len())) as u16
    }

    /// Replaces the build of a node.
    fn roll(&mut self, node: u16, build: usize) {
        self.sim.choose_build(node, build);
        stop(&mut self.sim, node);
        start_again(&mut self.sim, node);
    }

    /// A call that no build can run fails long before its deadline, with its own error.
    fn check_refused(&mut self, refused: DynamicCall, expected: FailureCode) {
        let (node, begun, method) = (self.node(), self.sim.now(), refused.method.clone());
        let failure = call(&mut self.sim, node, refused).err();
        assert_eq!(failure.as_ref().map(|failure| failure.code), Some(expected), "{method}: {failure:?}");
        let took = self.sim.now() - begun;
        assert!(took < Duration::from_secs(10), "the refusal of `{method}` took {took:?}");
    }

    fn check_runs(&mut self, work: DynamicCall) -> Vec<u8> {
        let (node, method) = (self.node(), work.method.clone());
        let answer = call(&mut self.sim, node, work);
        answer.unwrap_or_else(|failure| panic!("`{method}` does not find the new build: {failure}"))
    }

    /// Each node knows the methods of both builds. If no parameters fit, it prefers those of its own build.
    fn describe_methods(&mut self) {
        let node = self.node();
        let knows_builds = |sim: &Sim| {
            let view = sim.node(node).expect("all nodes run").view();
            sim.running().all(|(_, other)| {
                let id = other.info().node_id;
                view.members
                    .get(&id)
                    .is_some_and(|it| it.info.weight > 0 && it.build == other.view().members[&id].build)
            })
        };
        assert!(self.sim.run_until(SOON, knows_builds), "a node does not learn the builds of the others");
        let own = if node == self.updated { vec![false, true] } else { vec![false] };
        ask(&mut self.sim, node, |node| async move {
            for (actor_type, method, count, expected) in [
                ("order", "take", 1, Ok(vec![false])),
                ("order", "take", 2, Ok(vec![false, true])),
                ("order", "take", 3, Ok(own)),
                ("parcel", "scan", 1, Ok(Vec::new())),
                ("parcel", "other", 0, Err(FailureCode::UnknownMethod)),
            ] {
                let found = node.parameters(actor_type, method, |all| all.len() == count).await;
                let found = found.map(|all| all.iter().map(|it| it.is_optional).collect::<Vec<_>>());
                assert_eq!(found.map_err(|it| it.code), expected, "{count} parameters of `{method}`");
            }
            for (call, runs) in [(take(true, 1), true), (take("no flag", 1), false)] {
                assert_eq!(
                    node.check_dynamic(&call).await.is_ok(),
                    runs,
                    "whether some build accepts a call"
                );
            }
            assert!(!node.is_volatile_elsewhere("parcel"), "a durable type of another build seems volatile");
        });
    }

    /// Work of any kind moves the shard to the only node that can do it.
    fn find_new_build(&mut self) {
        let node = self.node();
        match self.rng.below(6) {
            0 => drop(self.check_runs(call_of("order/a", "collect"))),
            1 => drop(self.check_runs(call_of("parcel/a", "scan"))),
            2 => drop(self.check_runs(take(true, 10))),
            3 => drop(self.check_runs(take(true, 20_000))),
            4 => {
                let message = DynamicCall { key: Some("once".to_owned()), ..call_of("order/b", "collect") };
                let sent = ask(&mut self.sim, node, |node| async move {
                    node.send_durably(message, Duration::ZERO).await
                });
                sent.expect("a message that some build can run is accepted");
                self.wait_until_paid("order/b");
            }
            _ => {
                let arguments = codec::encode(&("b",)).expect("the arguments can be encoded");
                self.check_runs(DynamicCall { arguments, ..call_of("order/a", "collect_from") });
                self.wait_until_paid("order/b");
            }
        }
    }

    fn wait_until_paid(&mut self, order: &str) {
        let until = self.sim.now() + SOON;
        loop {
            let answer = insist(&mut self.sim, self.updated, &call_of(order, "is_paid"));
            if codec::decode::<bool>(&answer).expect("the answer is a flag") {
                return;
            }
            assert!(self.sim.now() < until, "a message does not find the new build");
            self.sim.advance(Duration::from_millis(200));
        }
    }

    fn expect_preferred_leader(&mut self, why: &str) {
        let preferred = self.preferred;
        let returns = self.sim.run_until(SOON, |sim| leader(sim, preferred) == Some(preferred));
        assert!(returns, "the shard does not return to its preferred leader although {why}");
    }

    /// The shard stays until the preferred leader has the new build, even if that leader is silent for a while.
    fn keep_shard(&mut self) {
        let (preferred, updated) = (self.preferred, self.updated);
        let moves = |sim: &Sim| leader(sim, updated).is_some_and(|leads| leads != updated);
        // The news of the move spreads.
        self.sim.advance(Duration::from_millis(300));
        assert!(!self.sim.run_until(Duration::from_secs(2), moves), "the new build gives the shard back");
        self.sim.world_mut().stall(NodeIndex(preferred));
        let has_moved = self.sim.run_until(Duration::from_millis(1500), moves);
        assert!(!has_moved, "the new build gives the shard to a silent node");
        let unknown =
            ask(
                &mut self.sim,
                updated,
                |node| async move { node.parameters("order", "other", |_| true).await },
            );
        assert_eq!(
            unknown.err().map(|it| it.code),
            Some(FailureCode::NotDelivered),
            "a silent node may have a method"
        );
        self.sim.world_mut().resume(NodeIndex(preferred));
        self.sim.advance(Duration::from_millis(500));
        if self.rng.chance(0.9) {
            let begun = self.sim.now();
            let charge =
                DynamicCall { timeout: Some(Duration::from_secs(1)), ..call_of("order/a", "charge") };
            let code = call(&mut self.sim, updated, charge).err().map(|failure| failure.code);
            assert_eq!(code, Some(FailureCode::NotDelivered), "the lower version waits for the higher one");
            let took = self.sim.now() - begun;
            assert!(
                took < Duration::from_millis(998),
                "a refusal after {took:?} has no time to reach a caller"
            );
        }
        self.roll(preferred, 1);
        self.expect_preferred_leader("that node has the new build");
    }

    /// The shard returns after its time, and moves again for a state that only the new build can read.
    fn return_shard(&mut self) {
        let build_of = |answer: Vec<u8>| codec::decode::<(u64, u64)>(&answer).expect("it has two numbers").1;
        let until = self.sim.now() + SOON;
        while build_of(self.check_runs(call_of("cart/a", "run"))) == 1 {
            assert!(self.sim.now() < until, "the new build never runs a cart");
            self.check_runs(call_of("order/a", "collect"));
        }
        self.expect_preferred_leader("the time to keep it has passed");
        let build = build_of(self.check_runs(call_of("cart/a", "run")));
        assert_ne!(build, 1, "the old build runs a cart with a newer state");
        self.remind_unhosted_type();
    }

    /// A reminder is due when the shard has returned to a node without the actor's type. No call helps it.
    fn remind_unhosted_type(&mut self) {
        let updated = self.updated;
        self.check_runs(call_of("parcel/late", "scan_later"));
        self.sim.advance(Duration::from_secs(5));
        let moves = self.sim.run_until(SOON, |sim| leader(sim, updated) == Some(updated));
        assert!(moves, "a reminder does not find the only node with its actor's type");
        self.sim.advance(Duration::from_secs(5));
        let scans = codec::decode::<u64>(&self.check_runs(call_of("parcel/late", "scans"))).ok();
        assert_eq!(scans, Some(1), "the runs of a reminder whose type only the new build has");
    }
}
