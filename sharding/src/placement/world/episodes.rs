//! Single changes to a cluster that has converged. Nothing else happens meanwhile, so each has an exact outcome.
//!
//! A run plays several episodes in a row. So it notices if one of them leaves something behind that harms the next.

use std::time::Duration;

use gritmesh_runtime::ShardId;
use gritmesh_testkit::{SimulatedWorld, pick};

use super::{Event, World, id};

/// The longest downtime of a node that must not cause its replacement: less than
/// [`super::Options::replace_after`].
const AWAY_MAX_MS: u64 = 25_000;

/// The time in which all shards can move, even one by one from a busy node. It is shorter than the grace period.
const MOVE_TIME: Duration = Duration::from_secs(25);

impl World {
    /// Plays a random episode with a node that takes shards. The cluster has converged before and afterwards.
    pub(super) fn episode(&mut self, number: usize) {
        // The other nodes can replace a node only if they are enough, and have a quorum without it.
        let is_replaceable = (3..self.serving().len()).contains(&self.options.replication);
        match self.rng.below(6) {
            0 => self.planned_restart(number),
            1 => self.needs_another_voter(),
            2 if is_replaceable => self.long_absence(number),
            3 if is_replaceable => self.departure(number),
            _ => self.short_absences(number),
        }
        self.check_converged();
    }

    /// The running nodes that take shards.
    pub(super) fn serving(&self) -> Vec<usize> {
        let serves = |number: &usize| self.nodes[*number].as_ref().is_some_and(|process| process.weight > 0);
        (0..self.nodes.len()).filter(serves).collect()
    }

    /// Checks that a node that stops on purpose hands over its leaderships, and that its restart copies no shard.
    fn planned_restart(&mut self, number: usize) {
        let (voters, before) = (self.shards[0].voters.len(), self.copies);
        self.stop(number);
        self.advance(Duration::from_secs(20));
        assert!(self.process(number).observer.is_drained, "node {number} does not finish its stop");
        self.crash(number);
        self.advance(Duration::from_secs(10));
        self.start(number);
        self.advance(Duration::from_secs(30));
        assert!(voters < 3 || before == self.copies, "a planned restart copies a shard");
    }

    /// Checks that a shard has an additional voter exactly as long as it needs the voter.
    fn needs_another_voter(&mut self) {
        let (voters, leader) =
            (self.shards[0].voters.clone(), self.shards[0].leader.expect("the shard is led"));
        let Some(needed) = self.serving().into_iter().find(|number| !voters.contains(number)) else { return };
        let needed_for = self.options.limits.needed_for;
        for _ in 0..2 {
            self.handle(leader, Event::Needed { shard: ShardId(0), node: id(needed) });
            self.advance(needed_for * 3 / 4);
            let now = &self.shards[0].voters;
            assert!(voters.iter().chain([&needed]).all(|it| now.contains(it)), "the voters are {now:?}");
        }
        self.advance(needed_for);
    }

    /// Checks that short absences of a node, even in succession, cause no copy of any shard.
    fn short_absences(&mut self, leaver: usize) {
        let before = self.copies;
        for _ in 0..2 {
            self.crash(leaver);
            let away_ms = AWAY_MAX_MS - self.rng.below(AWAY_MAX_MS / 4);
            self.advance(Duration::from_millis(away_ms));
            self.start(leaver);
            self.advance(Duration::from_secs(10));
        }
        assert_eq!(before, self.copies, "a node was replaced although it returned within the grace period");
    }

    /// Checks that a node is replaced once its grace period has ended, whether it has crashed or stopped on purpose,
    /// and even if the views forget it.
    fn long_absence(&mut self, number: usize) {
        if self.rng.chance(0.3) {
            self.stop(number);
            self.advance(Duration::from_secs(5));
        }
        self.crash(number);
        let noticed = Duration::from_secs(pick(&mut self.rng, &[2, 15]));
        self.advance(noticed);
        if self.rng.chance(0.5) {
            self.unlist(number);
        }
        self.advance(self.options.replace_after + MOVE_TIME - noticed);
        self.check_converged();
        self.start(number);
        self.advance(MOVE_TIME);
    }

    /// Checks that a node that leaves the cluster is replaced without a grace period. Then the node joins again.
    fn departure(&mut self, number: usize) {
        self.crash(number);
        self.unlist(number);
        let is_remembered = self.options.limits.left > 0;
        self.advance(if is_remembered { MOVE_TIME } else { MOVE_TIME + self.options.replace_after });
        self.check_converged();
        self.start(number);
        self.advance(MOVE_TIME);
    }
}
