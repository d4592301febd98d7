//! An upgrade of Gritmesh itself: nodes of two releases share the shards and can go back, until the upgrade is finalized.

mod absent_member;

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use gritmesh_actor::{Registry, codec};
use gritmesh_core::worlds::with_first_level;
use gritmesh_core::{
    DynamicCall, ENGINES_MAX, Node, NodeOptions, NodeRefusal, NodeRequestError, SHARDS_MAX, stored_records,
};

use super::bounds::{choices, finish};
use super::build_actors::carts;
use super::build_cluster::{SOON, ask, call_of, insist};
use super::repair_cluster::running;
use crate::cluster::Sim;
use crate::world::NodeIndex;

/// The highest format level of the release before the upgrade.
const OLD: u8 = 1;

struct Drill {
    sim: Sim,
    shards: usize,
    /// The highest format level of the new release.
    new: u8,
    /// The expected value of every counter.
    added: u64,
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let (shards, new) = (1 + rng.below(3) as u32, 2 + rng.below(2) as u8);
    let mut options = NodeOptions { shards, format_level: OLD, ..NodeOptions::default() };
    options.sharding.replace_after = Duration::from_secs(4);
    let types = carts(1).expect("the build exists");
    let sim = Sim::new(seed).nodes(3).node_options(options).types(types).start();
    refuse_settings(&sim);
    let mut drill = Drill { sim, shards: shards as usize, new, added: 0 };
    let mut order = [0, 1, 2];
    rng.shuffle(&mut order);
    let [first, second, last] = order;
    assert_eq!(drill.finalize(first, false), Ok(drill.shards), "there is nothing to finalize");
    drill.change_release(first, new);
    drill.check_refused(first, &[second, last]);
    drill.change_release(second, new);
    assert!(!drill.notes_upgrade(), "a node proposes to finalize an upgrade that is under way");
    if rng.chance(0.7) {
        drill.lose(last, rng.chance(0.6));
        drill.check_refused(second, &[last]);
        if rng.chance(0.5) {
            drill.forget_by_restart([first, second]);
        }
        drill.come_back(last);
    }
    drill.change_release(last, new);
    drill.expect("a node notes that the upgrade is not finalized", |drill| drill.notes_upgrade());
    drill.expect("a dry run only counts", |drill| drill.finalize(first, true) == Ok(0));
    if rng.chance(0.3) {
        drill.change_release(second, OLD);
        drill.check_refused(first, &[second]);
        drill.change_release(second, new);
    }
    if rng.chance(0.5) {
        drill.finalize_without_room(second);
    }
    drill.refuse_dry_run(order);
    drill.refuse_late(second, last);
    drill.expect("all shards are finalized", |drill| drill.finalize(last, false) == Ok(drill.shards));
    // The new format level is in the logs first, and reaches the tables on disk a moment later.
    drill.sim.advance(Duration::from_secs(2));
    assert!(!drill.notes_upgrade(), "a node notes that a finalized upgrade is not finalized");
    drill.go_back(rng.below(3) as u16, rng.chance(0.5));
    finish(&drill.sim)?;
    absent_member::play(seed, &mut rng, new)?;
    finalize_without_node(seed, new, last)
}

/// A node that has the new release and is down delays no shard, although it keeps its replicas.
fn finalize_without_node(seed: u64, new: u8, down: u16) -> Result<(), String> {
    let mut options = NodeOptions { shards: 1, format_level: OLD, ..NodeOptions::default() };
    options.sharding.replace_after = Duration::from_secs(3600);
    let types = carts(1).expect("the build exists");
    let sim = Sim::new(seed).nodes(3).node_options(options).types(types).start();
    let mut drill = Drill { sim, shards: 1, new, added: 0 };
    (0..3).for_each(|node| drill.change_release(node, new));
    drill.lose(down, true);
    drill.expect("a shard is finalized while one of its replicas is down", |drill| {
        drill.finalize((down + 1) % 3, false) == Ok(drill.shards)
    });
    drill.add();
    finish(&drill.sim)
}

/// A node does not start with settings that are out of range.
fn refuse_settings(sim: &Sim) {
    let usual = NodeOptions::default;
    for (setting, options) in [
        ("no engine", NodeOptions { engines: 0, ..usual() }),
        ("too many engines", NodeOptions { engines: ENGINES_MAX + 1, ..usual() }),
        ("no shard", NodeOptions { shards: 0, ..usual() }),
        ("too many shards", NodeOptions { shards: SHARDS_MAX as u32 + 1, ..usual() }),
        ("short-lived answers", NodeOptions { answers_kept: Duration::from_millis(1), ..usual() }),
    ] {
        let environment = sim.world().environment(NodeIndex(0));
        let records = stored_records(&*environment.disk).expect("the disk is readable");
        let info = sim.node(0).expect("all nodes run").info().clone();
        let started = Node::start(environment, info, records, Registry::new(), options);
        assert!(started.is_err(), "a node starts with {setting}");
    }
}

impl Drill {
    fn expect(&mut self, promise: &str, holds: impl Fn(&mut Self) -> bool) {
        let until = self.sim.now() + SOON;
        while !holds(self) {
            assert!(self.sim.now() < until, "not within {SOON:?}: {promise}");
            self.sim.advance(Duration::from_millis(250));
        }
    }

    /// Adds 1 to some counters. Checks that every counter is served, and that no earlier addition was lost.
    fn add(&mut self) {
        self.added += 1;
        let (through, _) = self.sim.running().next().expect("a node runs");
        for cart in ["cart/a", "cart/b", "cart/c", "cart/d"] {
            let count = DynamicCall { key: Some(self.added.to_string()), ..call_of(cart, "count") };
            let value = codec::decode::<u64>(&insist(&mut self.sim, through.0, &count)).ok();
            assert_eq!(value, Some(self.added), "{cart}");
        }
    }

    /// Stops a node, and waits until the others have noticed it.
    fn lose(&mut self, node: u16, crashes: bool) {
        if crashes {
            self.sim.crash(node);
        } else {
            self.sim.leave(node);
        }
        let is_gone = |sim: &Sim| {
            sim.node(node).is_none() && sim.running().all(|(_, other)| other.view().active().count() == 2)
        };
        assert!(self.sim.run_until(SOON, is_gone), "node {node} does not stop");
    }

    /// Starts a node, and waits until all nodes know its release.
    fn come_back(&mut self, node: u16) {
        self.sim.come_back(node);
        let knows_all = |sim: &Sim| {
            let levels = |node: u16| -> Vec<Option<u8>> {
                let view = sim.node(node).expect("all nodes run").view();
                view.active().map(|(_, member)| member.format_level).collect()
            };
            sim.is_ready() && !levels(0).contains(&None) && (1..3).all(|node| levels(node) == levels(0))
        };
        assert!(self.sim.run_until(SOON, knows_all), "the cluster is not ready after node {node} returned");
        self.add();
    }

    fn change_release(&mut self, node: u16, format_level: u8) {
        self.sim.set_release(node, format_level);
        self.lose(node, false);
        self.come_back(node);
    }

    /// Returns how many shards are finalized.
    fn finalize(&mut self, node: u16, dry_run: bool) -> Result<usize, NodeRequestError> {
        let answer = ask(&mut self.sim, node, |node| async move {
            node.finalize_upgrade(dry_run, Duration::from_secs(5)).await
        });
        answer.map(|status| status.finalized)
    }

    /// Shards that cannot store the new level do not count as finalized.
    fn finalize_without_room(&mut self, node: u16) {
        self.set_disks_full(true);
        let finalized = self.finalize(node, false);
        assert_eq!(finalized.unwrap_or(0), 0, "the shards that are finalized while all disks are full");
        self.set_disks_full(false);
    }

    /// One node that knows of an older release stops the command, although the asked node knows of none.
    fn refuse_dry_run(&mut self, [asked, refusing, older]: [u16; 3]) {
        self.expect("all nodes answer a dry run", |drill| {
            let status =
                ask(&mut drill.sim, asked, |node| async move { node.finalize_upgrade(true, SOON).await });
            status.is_ok_and(|it| it.unreachable.is_empty())
        });
        let (node, older) = (running(&self.sim, refusing), running(&self.sim, older).info().node_id);
        let (answer, has_lasted) = with_first_level(&node, older, || self.finalize(asked, false));
        let is_refused = matches!(answer, Err(NodeRequestError::Refused { .. }));
        assert!(
            is_refused || !has_lasted,
            "node {refusing} refuses the dry run, but the answer is {answer:?}"
        );
    }

    /// A node refuses only after its dry run. The others may raise their shards, so the command is not refused.
    fn refuse_late(&mut self, asked: u16, older: u16) {
        let (node, older) = (running(&self.sim, asked), running(&self.sim, older).info().node_id);
        let mut finalizing = pin!(node.finalize_upgrade(false, Duration::from_secs(5)));
        // The first poll includes the dry run of the asked node itself.
        let mut answer = finalizing.as_mut().now_or_never();
        while answer.is_none() {
            self.sim.advance(Duration::from_millis(5));
            (answer, _) = with_first_level(&node, older, || finalizing.as_mut().now_or_never());
        }
        let is_named = matches!(&answer, Some(Ok(status)) if status.unreachable.contains(&node.info().name));
        assert!(is_named, "node {asked} refuses after the dry run, and the answer is {answer:?}");
    }

    fn set_disks_full(&mut self, are_full: bool) {
        for node in (0..3).map(NodeIndex) {
            let mut faults = self.sim.world().disk_faults(node);
            faults.full = are_full;
            self.sim.world_mut().set_disk_faults(node, faults);
        }
    }

    fn check_refused(&mut self, node: u16, older: &[u16]) {
        let mut names: Vec<String> = older.iter().map(|node| format!("n{node}")).collect();
        names.sort_unstable();
        let refusal = NodeRefusal::OlderRelease { names: names.join(", ") };
        let refused = NodeRequestError::Refused { name: format!("n{node}"), refusal };
        assert_eq!(self.finalize(node, false), Err(refused), "members have the older release");
    }

    /// Nodes that have never seen the third one still know that it has replicas, and so it may have the older release.
    fn forget_by_restart(&mut self, nodes: [u16; 2]) {
        for node in nodes {
            self.sim.restart(node);
        }
        self.expect("two restarted nodes serve all shards", |drill| {
            drill.sim.node(nodes[0]).is_some_and(|node| {
                let shards = node.shard_statuses();
                !shards.is_empty() && shards.iter().all(|it| it.leader.is_some() && it.replicas.len() >= 2)
            })
        });
        let shards = self.sim.node(nodes[0]).map(|node| node.shard_statuses()).unwrap_or_default();
        if shards.iter().any(|shard| shard.replicas.len() == 3) {
            let answer = self.finalize(nodes[0], false);
            let is_refused = matches!(answer, Err(NodeRequestError::Refused { .. }));
            assert!(is_refused, "an unknown member has replicas, but the answer is {answer:?}");
        }
    }

    fn notes_upgrade(&self) -> bool {
        let mut notes = self.sim.running().flat_map(|(_, node)| node.readiness().notes);
        notes.any(|note| note.contains("not finalized"))
    }

    /// After the upgrade, a node with the old release stands aside, and the others serve everything.
    fn go_back(&mut self, node: u16, crashes: bool) {
        self.sim.set_release(node, OLD);
        if crashes {
            self.sim.restart(node);
        } else {
            self.sim.drain_and_leave(node);
            assert!(self.sim.run_until(SOON, |sim| sim.node(node).is_none()), "node {node} does not leave");
            self.sim.come_back(node);
        }
        self.expect("a node tells that it needs a newer release", |drill| {
            let waits_for = drill.sim.node(node).map(|node| node.readiness().waits_for).unwrap_or_default();
            waits_for.iter().any(|reason| reason.contains("a newer release of Gritmesh"))
        });
        self.add();
        self.sim.advance(Duration::from_secs(5));
        self.add();
        let aside = self.sim.node(node).expect("a node with an old release still forwards calls");
        assert_eq!(aside.report().replicas, 0, "the replicas on a node with an old release");
        self.change_release(node, self.new);
        self.expect("new replicas have the level", |drill| drill.finalize(node, true) == Ok(drill.shards));
        // The replicas of the node count for majorities again.
        self.expect("each shard has three replicas", |drill| {
            let shards = drill.sim.node(node).map(|node| node.shard_statuses()).unwrap_or_default();
            shards.iter().all(|shard| shard.replicas.len() == 3)
        });
        self.sim.crash((node + 1) % 3);
        self.add();
    }
}
