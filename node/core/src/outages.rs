//! Detects outages from the members and routes that a node publishes, and decides which of them to log.
//!
//! **Problem.** A node must log the outages that it detects, such as a dead member or a lost majority. But a
//! healthy cluster should log nothing, a brief change of leaders is not an outage, and a flapping network must not
//! fill the disk with log lines.
//!
//! **Design.** A machine receives each change of a member, and once a second a summary of what callers and
//! engines see ([`Observation`]): the leader of each shard, whether a majority of its replicas is alive, and
//! whether the node is ready. It produces [`Record`]s. The machine logs a [`Condition`] that has lasted for a
//! while, repeats the line at intervals of at least ten seconds, and logs the end of the condition.
//!
//! **Deliberately absent.** Failures of single calls: they are in the metrics.

mod condition;
mod members;
mod record;
mod sole_voters;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gritmesh_membership::ClusterEvent;
use gritmesh_runtime::{Instant, NodeId, ShardId};

use condition::{Condition, Notice};
use members::Members;
pub(crate) use record::Record;
use sole_voters::SoleVoters;

/// How long a starting node waits before it counts a shard that lacks a majority, or is unserved, as an outage. A node
/// is starting until it is ready for the first time.
const STARTING_TIME: Duration = Duration::from_secs(30);

/// How long the majority of a shard's replicas must be missing before this counts as an outage. The routes
/// and the view may briefly disagree without an outage.
const MAJORITY_PATIENCE: Duration = Duration::from_secs(1);

/// How long a node must be unready before this counts as an outage. This is longer than an election.
const READY_PATIENCE: Duration = Duration::from_secs(2);

/// How long a shard with a majority must be unserved before this counts as an outage. A running handler can
/// delay a handover for a while.
const UNSERVED_TIME: Duration = Duration::from_secs(20);

/// Changes of leaders within this time are logged in one line.
const LEADER_CHANGES_TIME: Duration = Duration::from_secs(2);

/// The minimum time between two lines of the same kind about leaders.
const LEADER_CHANGES_PAUSE: Duration = Duration::from_secs(10);

/// Leader changes are logged only if there are at least this many. In a cluster with few shards, changes in a quarter
/// of the shards are enough.
const LEADER_CHANGES_MIN: usize = 4;

/// The maximum number of shards that a line lists. The line also has their total number.
const SHARDS_NAMED_MAX: usize = 8;

/// Events of the machine.
#[derive(Debug)]
pub(crate) enum Event<'a> {
    /// A change of a member.
    Member(&'a ClusterEvent),
    /// The current state that the node sees. Sent once a second.
    Observed(Observation),
}

/// The node's view of its shards and of itself.
#[derive(Clone, Debug)]
pub(crate) struct Observation {
    pub(crate) me: NodeId,
    /// What the node is waiting for, if it is not ready.
    pub(crate) waits_for: Option<String>,
    /// Whether the node is draining or shutting down. Then no condition counts as an outage.
    pub(crate) is_leaving: bool,
    /// Live members.
    pub(crate) active: BTreeSet<NodeId>,
    /// Members that left the cluster.
    pub(crate) left: BTreeSet<NodeId>,
    pub(crate) shards: Vec<ShardObservation>,
}

/// The node's view of one shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShardObservation {
    pub(crate) shard: ShardId,
    pub(crate) leader: Option<NodeId>,
    /// The number of the shard's voters. 0 if this node does not know them.
    pub(crate) voters: usize,
    /// Whether a majority of the shard's replicas is missing.
    pub(crate) cut_off: bool,
    /// Whether this node runs the shard's actors. Only meaningful if it leads the shard.
    pub(crate) serves: bool,
}

/// The last known leader of a shard, and whether its leadership ended without a successor.
#[derive(Clone, Copy, Debug)]
struct LastLeader {
    leader: NodeId,
    lost: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Outages {
    members: Members,
    was_ready: bool,
    unready: Condition,
    majority: Condition,
    stuck: Condition,
    sole_voters: SoleVoters,
    /// Shards that have a majority but are not served, and since when.
    unserved: BTreeMap<ShardId, Instant>,
    last_leaders: BTreeMap<ShardId, LastLeader>,
    won: LeaderChanges,
    inherited: LeaderChanges,
    regained: LeaderChanges,
    lost: LeaderChanges,
}

/// Changes of leaders that are not logged yet.
#[derive(Clone, Copy, Debug, Default)]
struct LeaderChanges {
    since: Option<Instant>,
    shards: usize,
    logged: Option<Instant>,
}

impl Outages {
    pub(crate) fn handle(&mut self, now: Instant, event: Event<'_>, out: &mut Vec<Record>) {
        match event {
            Event::Member(event) => self.members.changed(now, event, out),
            Event::Observed(observation) => self.observe(now, &observation, out),
        }
    }

    fn observe(&mut self, now: Instant, observation: &Observation, out: &mut Vec<Record>) {
        self.members.update(now, out);
        if observation.is_leaving {
            return;
        }
        self.was_ready |= observation.waits_for.is_none();
        self.check_majorities(now, observation, out);
        self.sole_voters.update(now, &observation.shards, out);
        self.check_unserved(now, observation, out);
        self.check_leaders(now, observation, out);
        self.check_readiness(now, observation, out);
    }

    fn patience(&self, usual: Duration) -> Duration {
        if self.was_ready { usual } else { STARTING_TIME }
    }

    fn check_majorities(&mut self, now: Instant, observation: &Observation, out: &mut Vec<Record>) {
        let shards = observation.shards.iter().filter(|shard| shard.cut_off).count();
        let (patience, of) = (self.patience(MAJORITY_PATIENCE), observation.shards.len());
        match self.majority.update(now, shards, patience) {
            Some(Notice::Ongoing { lasted }) => out.push(Record::MajorityLost { shards, of, lasted }),
            Some(Notice::Ended { lasted, worst }) => {
                out.push(Record::MajorityRegained { shards: worst, of, lasted });
            }
            None => {}
        }
    }

    fn check_unserved(&mut self, now: Instant, observation: &Observation, out: &mut Vec<Record>) {
        let is_served = |shard: &ShardObservation| match shard.leader {
            Some(leader) if leader == observation.me => shard.serves,
            Some(leader) => observation.active.contains(&leader),
            None => false,
        };
        let unserved = observation.shards.iter().filter(|shard| !shard.cut_off && !is_served(shard));
        let since =
            |shard: &ShardObservation| (shard.shard, *self.unserved.get(&shard.shard).unwrap_or(&now));
        self.unserved = unserved.map(since).collect();
        let patience = self.patience(UNSERVED_TIME);
        let stuck = self.unserved.iter().filter(|(_, since)| now.saturating_since(**since) >= patience);
        let stuck: Vec<(ShardId, Instant)> = stuck.map(|(shard, since)| (*shard, *since)).collect();
        match self.stuck.update(now, stuck.len(), Duration::ZERO) {
            Some(Notice::Ongoing { .. }) => {
                let first = stuck.iter().map(|(_, since)| *since).min().unwrap_or(now);
                let named = stuck.iter().take(SHARDS_NAMED_MAX).map(|(shard, _)| *shard).collect();
                let lasted = now.saturating_since(first);
                out.push(Record::Unserved {
                    shards: stuck.len(),
                    of: observation.shards.len(),
                    named,
                    lasted,
                });
            }
            Some(Notice::Ended { lasted, worst }) => {
                out.push(Record::ServedAgain { shards: worst, lasted: lasted + UNSERVED_TIME });
            }
            None => {}
        }
    }

    /// Logs three kinds of changes: this node loses a leadership without a successor, regains it, or takes it over from
    /// a node that is gone. A takeover from a dead node is a `WARN` line, and a takeover from a node that left is an
    /// `INFO` line. An orderly handover has a new leader at once and is not logged.
    fn check_leaders(&mut self, now: Instant, observation: &Observation, out: &mut Vec<Record>) {
        let (mut won, mut inherited, mut regained, mut lost) = (0, 0, 0, 0);
        for shard in &observation.shards {
            let before = self.last_leaders.get(&shard.shard).copied();
            let leader = shard.leader.filter(|leader| observation.active.contains(leader));
            match (before, leader) {
                (Some(before), Some(leader)) if leader == observation.me => {
                    if before.leader == observation.me {
                        regained += usize::from(before.lost);
                    } else if observation.left.contains(&before.leader) {
                        inherited += 1;
                    } else if !observation.active.contains(&before.leader) {
                        won += 1;
                    }
                }
                (Some(before), None) if before.leader == observation.me && !before.lost => {
                    self.last_leaders.insert(shard.shard, LastLeader { leader: observation.me, lost: true });
                    lost += 1;
                }
                _ => {}
            }
            if let Some(leader) = leader {
                self.last_leaders.insert(shard.shard, LastLeader { leader, lost: false });
            }
        }
        let of = observation.shards.len();
        if let Some(shards) = self.lost.add(now, lost, of) {
            out.push(Record::LeadershipLost { shards, of });
        }
        if let Some(shards) = self.won.add(now, won, of) {
            out.push(Record::LeadershipWon { shards, of });
        }
        if let Some(shards) = self.regained.add(now, regained, of) {
            out.push(Record::LeadershipRegained { shards, of });
        }
        if let Some(shards) = self.inherited.add(now, inherited, of) {
            out.push(Record::LeadershipInherited { shards, of });
        }
    }

    fn check_readiness(&mut self, now: Instant, observation: &Observation, out: &mut Vec<Record>) {
        if !self.was_ready {
            return;
        }
        match self.unready.update(now, usize::from(observation.waits_for.is_some()), READY_PATIENCE) {
            Some(Notice::Ongoing { lasted }) => {
                let waits_for = observation.waits_for.clone().unwrap_or_default();
                out.push(Record::NotReady { waits_for, lasted });
            }
            Some(Notice::Ended { lasted, .. }) => out.push(Record::ReadyAgain { lasted }),
            None => {}
        }
    }
}

impl LeaderChanges {
    /// Records that `shards` shards have changed their leader. `of` is the number of shards in the cluster. Returns the
    /// accumulated number of changes if a log line is due and there are enough changes to log.
    fn add(&mut self, now: Instant, shards: usize, of: usize) -> Option<usize> {
        if shards > 0 {
            self.since.get_or_insert(now);
            self.shards += shards;
        }
        let rested = self.logged.is_none_or(|logged| now.saturating_since(logged) >= LEADER_CHANGES_PAUSE);
        if now.saturating_since(self.since?) < LEADER_CHANGES_TIME || !rested {
            return None;
        }
        self.since = None;
        let shards = std::mem::take(&mut self.shards);
        let are_many = shards >= LEADER_CHANGES_MIN.min(of.div_ceil(LEADER_CHANGES_MIN));
        self.logged = self.logged.max(are_many.then_some(now));
        are_many.then_some(shards)
    }
}
