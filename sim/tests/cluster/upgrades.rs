//! Upgrades of Gritmesh itself: nodes of two releases share the shards, until the upgrade is finalized.

use std::time::Duration;

use futures::FutureExt;
use gritmesh_core::{NodeOptions, NodeRefusal, NodeRequestError};
use gritmesh_sim::Sim;

use crate::Tally;

const TIMEOUT: Duration = Duration::from_secs(5);
const READY: Duration = Duration::from_secs(60);

/// The highest format levels of two successive releases.
const OLD: u8 = 1;
const NEW: u8 = 2;

/// A cluster of three nodes with durable counters.
struct Cluster {
    sim: Sim,
    /// The expected value of every counter.
    added: u64,
}

impl Cluster {
    fn start(seed: u64) -> Self {
        let options = NodeOptions { format_level: OLD, ..NodeOptions::default() };
        Self { sim: Sim::new(seed).nodes(3).node_options(options).register::<Tally>().start(), added: 0 }
    }

    /// Adds 1 to counters in many shards. Checks that every counter is served, and that no earlier addition
    /// was lost.
    fn add(&mut self) {
        self.added += 1;
        for counter in 0..20 {
            let (id, key) = (format!("c{counter}"), format!("{}", self.added));
            let until = self.sim.now() + READY;
            let value = loop {
                assert!(self.sim.now() < until, "{id} is not served");
                let tally = self.sim.actor::<Tally>(&id);
                if let Ok(value) = self.sim.block_on(async { tally.add(1).key(&key).await }).unwrap() {
                    break value;
                }
                self.sim.advance(Duration::from_millis(50));
            };
            assert_eq!(value, self.added, "{id}");
        }
    }

    /// Replaces the release on a node in an orderly way.
    fn change_release(&mut self, node: u16, format_level: u8) {
        self.sim.set_release(node, format_level);
        self.sim.leave(node);
        assert!(self.sim.run_until(READY, |sim| sim.node(node).is_none()));
        self.add();
        self.sim.come_back(node);
        assert!(self.sim.run_until(READY, Sim::is_ready), "{:?}", self.readiness(node));
        self.add();
    }

    /// Asks a node to finalize the upgrade. Returns how many shards are finalized.
    fn finalize(&mut self, node: u16, dry_run: bool) -> Result<usize, NodeRequestError> {
        let asked = self.sim.node(node).expect("the node runs").clone();
        let answer = self.sim.block_on(async { asked.finalize_upgrade(dry_run, TIMEOUT).await });
        answer.expect("it has an outcome").map(|status| status.finalized)
    }

    fn readiness(&self, node: u16) -> gritmesh_core::Readiness {
        self.sim.node(node).map(|node| node.readiness()).unwrap_or_default()
    }

    fn notes_upgrade(&self, node: u16) -> bool {
        self.readiness(node).notes.iter().any(|note| note.contains("not finalized"))
    }

    /// Repeats the command until all shards are finalized. A shard refuses the command while it moves.
    fn finalizes_all(&mut self, node: u16, dry_run: bool) -> bool {
        (0..20).any(|_| {
            self.sim.advance(Duration::from_millis(500));
            self.finalize(node, dry_run) == Ok(64)
        })
    }

    /// Upgrades all nodes, and finalizes the upgrade.
    fn upgrade(&mut self) {
        (0..3).for_each(|node| self.change_release(node, NEW));
        assert!(self.finalizes_all(1, false));
        // The new format level is in the logs first, and reaches the tables on disk a moment later.
        self.sim.advance(Duration::from_secs(2));
    }

    /// Checks that a node with the old release stands aside, and that the others serve everything.
    fn serves_without(&mut self, node: u16) {
        let refuses = |sim: &Sim| {
            let waits_for = sim.node(node).map(|node| node.readiness().waits_for).unwrap_or_default();
            waits_for.iter().any(|reason| reason.contains("a newer release of Gritmesh"))
        };
        assert!(self.sim.run_until(READY, refuses), "{:?}", self.readiness(node));
        self.add();
        self.sim.advance(Duration::from_secs(40));
        self.add();
        assert!(!self.sim.node(node).unwrap().must_stop(), "the node still forwards calls");
        assert_eq!(self.sim.node(node).unwrap().report().replicas, 0);
        assert!((0..3).all(|asked| self.sim.node(asked).unwrap().shards_without_leader() == 0));
    }
}

#[test]
fn a_new_cluster_is_finalized_from_the_moment_at_which_it_is_ready() {
    let mut sim = Sim::new(1).nodes(1).launch();
    let until = sim.now() + READY;
    while !sim.is_ready() {
        assert!(sim.advance_to_next() && sim.now() < until);
    }
    assert_eq!(Cluster { sim, added: 0 }.finalize(0, true), Ok(64));
}

#[test]
fn nodes_are_upgraded_one_by_one_and_can_go_back_until_the_upgrade_is_finalized() {
    let mut cluster = Cluster::start(31);
    assert_eq!(cluster.finalize(0, false), Ok(64), "there is nothing to finalize");
    cluster.change_release(0, NEW);
    let names = "n1, n2".to_owned();
    let refusal =
        NodeRequestError::Refused { name: "n0".into(), refusal: NodeRefusal::OlderRelease { names } };
    assert_eq!(cluster.finalize(0, false), Err(refusal));
    (1..3).for_each(|node| cluster.change_release(node, NEW));
    assert!((0..3).all(|node| cluster.notes_upgrade(node)));
    assert_eq!(cluster.finalize(2, true), Ok(0), "it only counts");
    (0..3).for_each(|node| cluster.change_release(node, OLD));
    assert!(!(0..3).any(|node| cluster.notes_upgrade(node)));
    cluster.upgrade();
    assert!(!(0..3).any(|node| cluster.notes_upgrade(node)));
    assert!(cluster.finalizes_all(0, true) && cluster.finalizes_all(2, false), "it can be repeated");
    cluster.add();
}

#[test]
fn after_the_upgrade_a_node_that_crashes_and_goes_back_keeps_its_replicas_and_stands_aside() {
    let mut cluster = Cluster::start(32);
    cluster.upgrade();
    cluster.sim.set_release(1, OLD);
    cluster.sim.restart(1);
    cluster.serves_without(1);
    cluster.sim.set_release(1, NEW);
    cluster.sim.restart(1);
    assert!(cluster.sim.run_until(READY, Sim::is_ready), "{:?}", cluster.readiness(1));
    // The replicas that stood aside count for majorities again.
    cluster.sim.crash(0);
    cluster.add();
}

#[test]
fn after_the_upgrade_a_node_that_leaves_and_goes_back_gets_no_shards() {
    let mut cluster = Cluster::start(33);
    cluster.upgrade();
    cluster.sim.set_release(2, OLD);
    cluster.sim.drain_and_leave(2);
    assert!(cluster.sim.run_until(READY, |sim| sim.node(2).is_none()));
    cluster.sim.come_back(2);
    cluster.serves_without(2);
    cluster.change_release(2, NEW);
    assert!(cluster.finalizes_all(0, true), "its new replicas have learned the level from snapshots");
}

#[test]
fn a_refusal_after_the_dry_run_does_not_deny_the_change() {
    let mut cluster = Cluster::start(31);
    (0..3).for_each(|node| cluster.change_release(node, NEW));
    let (asked, busy) = (cluster.sim.node(0).unwrap().clone(), cluster.sim.node(1).unwrap().info().clone());
    let mut command = std::pin::pin!(asked.finalize_upgrade(false, TIMEOUT));
    assert!(command.as_mut().now_or_never().is_none());
    // The nodes answer the dry run. Then one of them gets more requests than it answers at once.
    cluster.sim.advance(Duration::from_secs(1));
    (0..500).for_each(|_| drop(asked.disk_usage_of(busy.node_id, TIMEOUT).now_or_never()));
    let status = cluster.sim.block_on(command).unwrap().expect("the other nodes have raised their shards");
    assert_eq!(status.unreachable, [busy.name]);
    assert!(status.finalized > 0 && cluster.finalizes_all(0, false));
}
