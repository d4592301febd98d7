//! Tracks which other node can run a call that this node's build cannot run.
//!
//! **Problem.** During a rolling update of an application, two builds run at the same time. A call may reach
//! a leader whose build lacks the method, or an actor whose state was written by a newer build. The call
//! itself is correct, so it should not fail.
//!
//! **Design.** The leader asks the other replicas of the shard whether their build can run the call. The
//! leadership moves to the first replica that can, and the call follows. If no replica can, the leader asks some
//! other members with other builds. The first one that can becomes an additional replica, and then the leader.
//! Meanwhile the call waits. If no build can run the call, it fails with the original error.
//!
//! A shard moves for this reason at most once per [`BuildLimits::hand_over_every`]. The new leader keeps the
//! shard, even if placement prefers another node, until that node's build can run the same call or
//! [`BuildLimits::kept`] has passed. Otherwise two builds would take the shard from each other again and
//! again. During this time, the new leader does not hand the shard over to a node with a lower version of the
//! application. So if both builds are needed, the higher version leads. Builds with equal versions take turns, and each
//! turn lasts [`BuildLimits::hand_over_every`]. Messages and reminders stay queued, and the leader searches for another
//! build for them too.
//!
//! This module stores the answers of other nodes. [`other_builds`](super::other_builds) sends the requests.
//!
//! **Deliberately absent.** A search for a build in the schemas of all nodes. A leader asks only when its build
//! cannot run a call. That costs one round trip in a rare case.

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::{Instant, NodeId, ShardId};
use parking_lot::Mutex;

use crate::limits::BuildLimits;
use crate::requests::Work;

/// The cached answers of other nodes, and the shards that moved because of a build.
#[derive(Debug)]
pub(super) struct Builds {
    limits: BuildLimits,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// The cached answers: when the nodes were asked, and which node's build can run the work, if any. The key contains
    /// the shard, the work, and whether the request announced a transfer of the shard.
    answers: BTreeMap<(ShardId, Work, bool), (Instant, Option<NodeId>)>,
    /// When each shard last began to move to another build, and to which node. At most one entry for each shard.
    handed_over: BTreeMap<ShardId, (Instant, NodeId)>,
    /// The last term in which this node has led each shard, and when it began to lead in that term.
    led: BTreeMap<ShardId, (u64, Instant)>,
    /// Shards that this node keeps leading because only its build can run some work. Each entry says
    /// until when, and for which work.
    kept: BTreeMap<ShardId, (Instant, Work)>,
    /// Shards that another node keeps leading because this node's build cannot run their work. Each entry says when
    /// that node last asked whether this has changed.
    kept_from_here: BTreeMap<ShardId, Instant>,
    /// The number of calls that are searching for another build.
    searching: usize,
    /// The schemas of other nodes that this node has compared with its own, by their hashes.
    compared: BTreeSet<String>,
    /// The names of the volatile types of these schemas, by the same hashes.
    volatile: BTreeMap<String, BTreeSet<String>>,
}

impl Builds {
    pub(super) fn new(limits: BuildLimits) -> Self {
        Self { limits, known: Mutex::default() }
    }

    pub(super) const fn limits(&self) -> &BuildLimits {
        &self.limits
    }

    /// Registers a call that searches for another build. Returns false if too many are searching already.
    pub(super) fn begin_search(&self) -> bool {
        let mut known = self.known.lock();
        let has_room = known.searching < self.limits.looking;
        known.searching += usize::from(has_room);
        has_room
    }

    pub(super) fn end_search(&self) {
        self.known.lock().searching -= 1;
    }

    /// Whether any call is searching for another build.
    pub(super) fn is_searching(&self) -> bool {
        self.known.lock().searching > 0
    }

    /// The cached answer: the node whose build can run the work, or `Some(None)` if there is no such node.
    /// `None` if there is no recent answer.
    pub(super) fn answer(
        &self,
        now: Instant,
        shard: ShardId,
        work: &Work,
        takes_over: bool,
    ) -> Option<Option<NodeId>> {
        let mut known = self.known.lock();
        known.answers.retain(|_, (at, _)| now < *at + self.limits.answered_for);
        known.answers.get(&(shard, work.clone(), takes_over)).map(|(_, node)| *node)
    }

    pub(super) fn answered(
        &self,
        now: Instant,
        shard: ShardId,
        work: &Work,
        takes_over: bool,
        node: Option<NodeId>,
    ) {
        let mut known = self.known.lock();
        if known.answers.len() < self.limits.answers {
            known.answers.insert((shard, work.clone(), takes_over), (now, node));
        }
    }

    /// The order in which the replicas of a shard are asked whether they can run some work. The target of the last
    /// transfer comes last, because that transfer may have failed. A replica with a full disk would fail every time.
    pub(super) fn order_to_ask(&self, shard: ShardId, mut replicas: Vec<NodeId>) -> Vec<NodeId> {
        let last = self.known.lock().handed_over.get(&shard).map(|(_, to)| *to);
        let first = replicas.iter().position(|replica| Some(*replica) == last).map_or(0, |at| at + 1);
        replicas.rotate_left(first);
        replicas
    }

    /// Whether the shard may move to another build now. If so, records the move.
    pub(super) fn hand_over(&self, now: Instant, shard: ShardId, to: NodeId) -> bool {
        let mut known = self.known.lock();
        let is_due =
            known.handed_over.get(&shard).is_none_or(|(at, _)| now >= *at + self.limits.hand_over_every);
        if is_due {
            known.handed_over.insert(shard, (now, to));
        }
        is_due
    }

    /// Records that this node leads a shard in a term. Only the first report of a term counts.
    pub(super) fn note_lead(&self, now: Instant, shard: ShardId, term: u64) {
        let mut known = self.known.lock();
        if known.led.get(&shard).is_none_or(|(last, _)| *last != term) {
            known.led.insert(shard, (term, now));
        }
    }

    /// Whether this node has only just begun to lead the shard. The turn does not count from the request that announces
    /// the shard, because such requests are repeated and may come long before the transfer.
    pub(super) fn is_in_turn(&self, now: Instant, shard: ShardId) -> bool {
        let known = self.known.lock();
        known.led.get(&shard).is_some_and(|(_, since)| now < *since + self.limits.hand_over_every)
    }

    /// Keeps a shard on this node because only this build can run the work.
    pub(super) fn keep(&self, now: Instant, shard: ShardId, work: Work) {
        let mut known = self.known.lock();
        known.kept.retain(|_, (until, _)| now < *until);
        known.kept.insert(shard, (now + self.limits.kept, work));
    }

    pub(super) fn kept_elsewhere(&self, now: Instant, shard: ShardId) {
        let mut known = self.known.lock();
        known.kept_from_here.retain(|_, asked| now < *asked + self.limits.kept_heard_for);
        known.kept_from_here.insert(shard, now);
    }

    /// Whether another node keeps a shard that placement assigns to this node, because this node's build
    /// cannot run the shard's work.
    pub(super) fn is_kept_elsewhere(&self, now: Instant, shard: ShardId) -> bool {
        let known = self.known.lock();
        known.kept_from_here.get(&shard).is_some_and(|asked| now < *asked + self.limits.kept_heard_for)
    }

    /// If this node keeps leading the shard because only its build can run some work, returns that work.
    pub(super) fn kept_for(&self, now: Instant, shard: ShardId) -> Option<Work> {
        let known = self.known.lock();
        known.kept.get(&shard).filter(|(until, _)| now < *until).map(|(_, work)| work.clone())
    }

    pub(super) fn release(&self, shard: ShardId) {
        self.known.lock().kept.remove(&shard);
    }

    /// Returns the schemas that this node has not compared with its own yet, and marks them as compared.
    /// `announced` contains the schemas of all other nodes, by their hashes. Schemas that are no longer
    /// announced are forgotten.
    pub(super) fn begin_comparisons(
        &self,
        mut announced: BTreeMap<String, NodeId>,
    ) -> BTreeMap<String, NodeId> {
        let mut known = self.known.lock();
        known.compared.retain(|schema| announced.contains_key(schema));
        known.volatile.retain(|schema, _| announced.contains_key(schema));
        announced.retain(|schema, _| known.compared.insert(schema.clone()));
        announced
    }

    /// Records that a schema must be compared again, because its node did not answer.
    pub(super) fn repeat_comparison(&self, schema: &str) {
        self.known.lock().compared.remove(schema);
    }

    /// Records the volatile types of another node's schema, for as long as some node announces it.
    pub(super) fn note_volatile(&self, schema: &str, types: BTreeSet<String>) {
        self.known.lock().volatile.insert(schema.to_owned(), types);
    }

    /// Whether the type is volatile in a known schema of another node.
    pub(super) fn is_volatile(&self, actor_type: &str) -> bool {
        self.known.lock().volatile.values().any(|types| types.contains(actor_type))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A replica whose disk is full answers that it can run the work, but every transfer to it fails.
    #[test]
    fn repeated_transfers_try_each_replica_in_turn() {
        let (builds, shard) = (Builds::new(BuildLimits::PRODUCTION), ShardId(0));
        let replicas = [1, 2, 3].map(|number| NodeId([number; 32]));
        let mut now = Instant::ZERO;
        for expected in [0, 1, 2, 0] {
            let to = builds.order_to_ask(shard, replicas.to_vec())[0];
            assert_eq!(to, replicas[expected]);
            assert!(builds.hand_over(now, shard, to));
            assert!(!builds.hand_over(now, shard, replicas[1]), "the next transfer must wait");
            now += builds.limits().hand_over_every;
        }
        assert_eq!(builds.order_to_ask(ShardId(1), replicas.to_vec()), replicas);
    }

    #[test]
    fn a_turn_begins_with_the_first_report_of_a_term() {
        let (builds, shard) = (Builds::new(BuildLimits::PRODUCTION), ShardId(0));
        let later = Instant::ZERO + builds.limits().hand_over_every;
        builds.note_lead(Instant::ZERO, shard, 3);
        assert!(builds.is_in_turn(Instant::ZERO, shard) && !builds.is_in_turn(Instant::ZERO, ShardId(1)));
        builds.note_lead(later, shard, 3);
        assert!(!builds.is_in_turn(later, shard), "a repeated report does not extend the turn");
        builds.note_lead(later, shard, 5);
        assert!(builds.is_in_turn(later, shard));
    }

    /// The next build may make the type durable.
    #[test]
    fn a_type_is_volatile_only_while_its_schema_is_announced() {
        let builds = Builds::new(BuildLimits::PRODUCTION);
        builds.note_volatile("old", ["cart".to_owned()].into());
        assert!(!builds.is_volatile("order"));
        for (schema, is_volatile) in [("old", true), ("new", false)] {
            builds.begin_comparisons([(schema.to_owned(), NodeId([1; 32]))].into());
            assert_eq!(builds.is_volatile("cart"), is_volatile, "{schema}");
        }
    }
}
