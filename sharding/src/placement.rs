//! Distributes the shard table and moves shards towards the nodes that should hold and lead them.
//!
//! **Problem.** Members join, leave, flap and disagree about each other. Every node should soon know the leader of
//! every shard, and every shard should be held and led by the nodes that the ring proposes, without a central
//! coordinator.
//!
//! **Design.** Each shard's quorum decides through the shard's log which nodes hold and lead the shard. This
//! machine does the rest, in the same way on every node:
//!
//! * It keeps the [`ShardTable`]. Reports of local replicas are applied and broadcast; reports of peers are
//!   applied if they are newer. Anti-entropy repairs what gossip loses: every node compares a hash of its table
//!   with a random peer every two seconds, and immediately with peers that appear.
//! * No report of a peer overrides a local leader's own report about its shard. But the peer may be right:
//!   the leader may have been deposed without knowing it yet. If the leader still leads a moment later, it
//!   repeats its own report with a greater term than the peer's, so every node accepts the leader's report.
//! * For each shard whose leader is on this node, the machine compares the table with the proposal and asks
//!   the leader to move towards the proposal. Only a shard's own leader acts, so nodes with different views
//!   cause unnecessary moves but no harm.
//!
//! ```text
//!   Candidates ─► proposal ───────┐
//!                                 ├─► target ─► SetTarget ─► replica ─┐
//!   OwnReport, gossip ─► table ───┘                                   │ voters change,
//!        ▲                                                            │ another one leads
//!        └─────────────── OwnReport, LostLeadership ◄─────────────────┘
//! ```
//!
//! **When a node dies**, its shards elect other leaders immediately, but the node stays a voter: it may return soon,
//! and copying its data is expensive. After [`Options::replace_after`] another node replaces it, if one is available.
//! Deaths never shrink a set of voters, because fewer voters tolerate fewer failures. Nodes that drain or have left are
//! removed. While a shard waits for a dead voter to return, its living voters are not replaced.
//!
//! **When a node stops on purpose**, it usually restarts. So it hands over only its leaderships, and stays a
//! voter for the same grace period as a dead node. But if the remaining voters of a shard would not be a
//! majority, the stopping voters are removed at once, as in a drain.
//!
//! **During a rolling update**, a shard may need a node that the ring does not propose, because only that node's
//! build can run some of the shard's work. The node becomes an additional voter for a while. It replaces no other
//! voter, so the shard returns to the proposal without another copy of its data.
//!
//! Each submodule owns its state: `members` has the nodes and their downtimes, `reports` the shard table and
//! the local leaders, `targets` the desired placement, `moves` the requested moves, and `anti_entropy` the
//! comparisons with peers. [`Placement`] passes facts between them.
//!
//! **Deliberately absent.** Decisions about a shard: its quorum makes them. The single steps of a move: the
//! shard's leader takes them, see [`Replica::reconfigure`](crate::Replica::reconfigure).

mod anti_entropy;
mod downtime;
mod event;
mod limits;
mod members;
mod moves;
mod needs;
mod options;
mod reports;
mod targets;

use std::collections::BTreeSet;
use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId, Rng, ShardId};

use crate::table::{Shard, ShardTable, holders_of};
use anti_entropy::{AntiEntropy, Comparison};
pub use event::{Candidate, Effect, Event, Missing, Move};
pub use limits::PlacementLimits;
use members::{Members, Stops};
use moves::{LedShard, Moves};
pub use options::{Options, REPLICATION_DEFAULT};
use reports::Reports;
use targets::Targets;

/// How long a node that has started waits for moves between other nodes. Most moves end sooner, so no actor moves once
/// all nodes are ready. But a move may take days, and one to a full disk never ends.
const OTHER_MOVES_PATIENCE: Duration = Duration::from_secs(30);

/// Tracks which nodes hold each shard, and which nodes should hold it.
#[derive(Debug)]
pub struct Placement {
    me: NodeId,
    members: Members,
    /// Shards with a local replica.
    held: BTreeSet<ShardId>,
    reports: Reports,
    targets: Targets,
    moves: Moves,
    anti_entropy: AntiEntropy,
    is_in_series: bool,
    /// When this node first knew the targets of the shards.
    first_targets: Option<Instant>,
    /// Whether [`OTHER_MOVES_PATIENCE`] has not passed since then.
    is_patient: bool,
}

impl Placement {
    /// Creates the machine of the node `me`, without a table and without known peers.
    pub fn new(me: NodeId, options: Options, rng: Rng) -> Self {
        Self {
            me,
            members: Members::new(me, &options),
            held: BTreeSet::new(),
            reports: Reports::new(me, &options),
            targets: Targets::new(&options),
            moves: Moves::new(&options),
            anti_entropy: AntiEntropy::new(&options, rng),
            is_in_series: false,
            first_targets: None,
            is_patient: true,
        }
    }

    /// Handles one event and appends the resulting effects, in order.
    pub fn handle(&mut self, now: Instant, event: Event, out: &mut Vec<Effect>) {
        self.record(now, event, out);
        self.act(now, out);
        self.is_in_series = false;
    }

    /// Handles one event of a series, but leaves the work on the whole table to the next call of [`Self::handle`]. The
    /// caller must end the series with such a call, for example with [`Event::Tick`].
    ///
    /// A failover or a join causes reports about many shards. If each report caused a review of all shards, the work
    /// would grow with the square of their number.
    pub fn record(&mut self, now: Instant, event: Event, out: &mut Vec<Effect>) {
        self.is_in_series = true;
        match event {
            Event::Candidates(candidates) => self.handle_candidates(now, candidates, out),
            Event::Table(table) => {
                self.handle_table(now, table, out);
            }
            Event::Descriptor(descriptor) => {
                self.reports.handle_descriptor(now, descriptor, &self.members, out)
            }
            Event::OwnReport(descriptor) => self.reports.handle_own_report(now, descriptor, out),
            Event::LostLeadership(shard) => {
                self.reports.handle_lost_leadership(shard);
                self.moves.handle_lost_leadership(shard);
            }
            Event::Holds { shard, holds: true } => {
                self.held.insert(shard);
            }
            Event::Holds { shard, holds: false } => {
                self.held.remove(&shard);
            }
            Event::Summary { from, hash } => {
                if hash != self.reports.hash() {
                    self.send_table(now, from, out);
                }
            }
            Event::TableFrom { from, table } => {
                if self.handle_table(now, table, out) {
                    self.send_table(now, from, out);
                }
            }
            Event::HasLearner(shard) => self.moves.handle_learner(shard),
            Event::Declined(shard) => self.moves.handle_declined(shard),
            Event::Busy(is_busy) => self.moves.handle_busy(now, is_busy),
            Event::Needed { shard, node } => {
                if self.targets.handle_needed(now, shard, node) {
                    self.moves.review_now();
                }
            }
            Event::Drain => {
                if self.members.handle_drain() {
                    self.begin_again();
                }
            }
            Event::Undrain => {
                if self.members.handle_undrain() {
                    self.begin_again();
                }
            }
            Event::Tick => {}
        }
    }

    /// Whether [recorded](Self::record) events wait for a call of [`Self::handle`].
    pub const fn is_in_series(&self) -> bool {
        self.is_in_series
    }

    /// The time by which the caller must send [`Event::Tick`], unless another event arrives first.
    pub fn next_deadline(&self) -> Option<Instant> {
        let deadlines = [self.moves.next_due(), self.anti_entropy.next_due(), self.reports.next_due()];
        deadlines.into_iter().flatten().min()
    }

    /// The shard table, if this node has one yet.
    pub const fn table(&self) -> Option<&ShardTable> {
        self.reports.table()
    }

    /// Whether all moves that this node waits for (see `awaited`) are complete. Moves for which
    /// `is_impossible` holds are ignored, because they will never happen.
    pub fn is_settled(&self, is_impossible: impl Fn(&Move) -> bool) -> bool {
        let has_targets = self.table().is_some() && self.targets.are_known();
        has_targets && self.awaited().all(|awaited| is_impossible(&awaited))
    }

    /// The moves that must be complete before this node counts as settled. Two kinds do not count: the removal
    /// of surplus voters, and a transfer of leadership to a node other than this one. The current leader may
    /// have a reason to keep the leadership. New voters that are not essential count only for a limited time.
    pub fn awaited(&self) -> impl Iterator<Item = Move> + '_ {
        self.moves().filter(|it| match it.missing {
            Missing::Leader => true,
            Missing::Voters => self.is_patient || self.is_essential(it),
            Missing::Handover => it.successor == self.me,
            Missing::Removal => false,
        })
    }

    /// Whether a move brings this node a replica, or its shard lacks a voter that is alive and stays. In the second
    /// case, the shard may not survive the stop of the next node of a rolling restart.
    fn is_essential(&self, planned: &Move) -> bool {
        let is_newcomer = planned.to.contains(&self.me) && !planned.from.contains(&self.me);
        let staying = planned.from.iter().filter(|voter| self.members.takes_shards(voter)).count();
        is_newcomer || staying < planned.to.len()
    }

    /// Whether this node starts copies of shards only at intervals, because it [is busy](Event::Busy).
    #[cfg(any(test, feature = "worlds"))]
    pub const fn paces_copies(&self) -> bool {
        self.moves.paces_copies()
    }

    /// The shards that have not reached their targets, in the order of their ranges. Empty while this node is
    /// not a member.
    pub fn moves(&self) -> impl Iterator<Item = Move> + '_ {
        let shards = self.table().into_iter().flat_map(ShardTable::shards);
        shards.filter_map(|shard| {
            let leads = self.reports.has_leader_of(shard.id);
            let target = self.targets.of(shard, leads, &self.members)?;
            let deposed = shard.leader == Some(self.me) && !leads;
            let leader = shard.leader.filter(|leader| self.members.is_alive(leader) && !deposed);
            let missing = match leader {
                None => Missing::Leader,
                Some(_) if !target.voters.iter().all(|voter| shard.replicas.contains(voter)) => {
                    Missing::Voters
                }
                Some(leader) if target.leader != leader => Missing::Handover,
                Some(_) if target.voters != shard.replicas => Missing::Removal,
                Some(_) => return None,
            };
            Some(Move {
                shard: shard.id,
                from: shard.replicas.clone(),
                to: target.voters,
                leader,
                successor: target.leader,
                missing,
            })
        })
    }

    fn handle_candidates(&mut self, now: Instant, candidates: Vec<Candidate>, out: &mut Vec<Effect>) {
        let Some(appeared) = self.members.handle_candidates(now, candidates) else { return };
        self.targets.retain_needed(|node| self.members.takes_shards(node));
        self.moves.delay(now);
        self.begin_again();
        self.anti_entropy.retain(|peer| self.members.contains(peer));
        self.anti_entropy.compare_with_new(appeared, self.reports.hash(), out);
    }

    /// Merges a received shard table. Returns whether that table has outdated entries.
    fn handle_table(&mut self, now: Instant, table: ShardTable, out: &mut Vec<Effect>) -> bool {
        if self.table().is_none() {
            self.targets.forget_proposal();
            self.moves.delay(now);
        }
        self.reports.handle_table(now, table, &self.members, out)
    }

    fn send_table(&mut self, now: Instant, to: NodeId, out: &mut Vec<Effect>) {
        let Some(table) = self.reports.table() else { return };
        if self.members.contains(&to) && self.anti_entropy.may_send_table(now, to) {
            out.push(Effect::SendTable { to, table: table.clone() });
        }
    }

    /// Computes the desired placement again, because the nodes that take shards have changed.
    fn begin_again(&mut self) {
        self.targets.forget_proposal();
        self.moves.review_now();
    }

    /// Does the work that is due after an event: reviews the placement, ends a complete drain, and compares
    /// tables with peers.
    fn act(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.reports.contradict(now, out);
        let changes = self.reports.take_changes();
        if changes.needs_review {
            self.moves.review_now();
        }
        if self.moves.begin_review(now) {
            self.review(now, out);
        }
        // The patience needs no deadline of its own, because the comparisons with peers cause regular ticks.
        if self.targets.are_known() {
            let since = *self.first_targets.get_or_insert(now);
            self.is_patient = now < since + OTHER_MOVES_PATIENCE;
        }
        let is_needed = self.members.has_unfinished_drain() && self.is_needed();
        if self.members.finish_drain(is_needed) {
            out.push(Effect::Drained);
        }
        let (members, reports) = (&self.members, &self.reports);
        let comparison = || Comparison {
            peers: members.alive_peers().collect(),
            holders: reports.holders(),
            hash: reports.hash(),
        };
        self.anti_entropy.compare_if_due(now, comparison, out);
        if changes.table {
            out.push(Effect::TableChanged);
        }
    }

    /// The additional voters that [`Event::Needed`] has reported for a shard.
    #[cfg(any(test, feature = "worlds"))]
    pub fn needed_voters(&self, shard: ShardId) -> impl Iterator<Item = NodeId> + '_ {
        self.targets.needed(shard)
    }

    /// Whether a shard would lose its leader or a replica that it needs if this node stopped now.
    pub fn is_needed(&self) -> bool {
        let awaits_me = |shard: &Shard| {
            // Calls that are waiting on this node must be sent to the shard's next leader. So the node keeps
            // running while the table still names it as the leader.
            let has_moved = shard.leader != Some(self.me);
            has_moved
                && shard.replicas.contains(&self.me)
                && self.members.stops_among(&shard.replicas) == Stops::Awaited
        };
        let may_stay = |shard: &ShardId| {
            self.members.stops(&self.me)
                && self.table().and_then(|it| it.shard(*shard)).is_some_and(awaits_me)
        };
        self.reports.has_any_leader() || !self.held.iter().all(may_stay)
    }

    /// Compares the shard table with the desired placement, and requests the missing moves from the local
    /// leaders.
    fn review(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let Some(table) = self.reports.table().filter(|_| self.members.is_alive(&self.me)) else {
            self.targets.forget_proposal();
            self.moves.keep_only(&[]);
            return;
        };
        let led = self.reports.led();
        let voters = holders_of(led.iter().copied());
        self.members.watch(now, &voters);
        self.targets.refresh(now, table, &self.members);
        let need_ends = self.targets.expire_needs(now);
        for due in self.members.next_due(now).into_iter().chain(need_ends) {
            self.moves.review_at(due);
        }
        self.moves.keep_only(&led);
        let needs_target =
            |shard: &&Shard| self.moves.needs_target(now, shard.id, self.members.is_draining());
        let led = led.into_iter().filter(needs_target).filter_map(|shard| self.led_shard(shard)).collect();
        self.moves.request(now, led, self.members.is_draining(), out);
    }

    fn led_shard(&self, shard: &Shard) -> Option<LedShard> {
        let target = self.targets.of(shard, true, &self.members)?;
        let alive = || shard.replicas.iter().filter(|voter| self.members.is_alive(voter));
        // Adding a voter is urgent, because calls may need the build that the new voter runs. Replacing a
        // voter that drains or stops is urgent too, because that node may soon be killed.
        let replaces_voter = target.voters.len() == shard.replicas.len() && target.voters != shard.replicas;
        Some(LedShard {
            id: shard.id,
            has_reached_target: target.voters == shard.replicas && target.leader == self.me,
            can_wait: replaces_voter && alive().all(|voter| self.members.takes_shards(voter)),
            target,
            alive: alive().count(),
        })
    }
}

#[cfg(test)]
mod tests;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;
