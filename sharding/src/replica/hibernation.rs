//! Hibernation of idle shards: no heartbeats and no ticks until something happens.
//!
//! When all followers have the whole log and all of it is committed, the leader announces hibernation in its
//! heartbeats. A follower then hibernates and says so in its answer. Once all followers hibernate, the leader
//! does too. Proposals and most messages wake a replica. The node also wakes it when it suspects the leader's node.

use std::collections::BTreeSet;
use std::time::Duration;

use gritmesh_runtime::Instant;

use super::consensus::Consensus;
use super::member::ReplicaId;
use super::message::Body;
use super::outbox::Outbox;

/// A follower's report that it is awake. No heartbeat has the round 0, so the report renews no lease.
const AWAKE: Body = Body::HeartbeatAnswer { commit: 0, round: 0, hibernating: false };

/// The progress of a replica towards hibernation.
#[derive(Debug)]
pub(super) struct Hibernation {
    /// When the replica last handled a proposal or was woken.
    activity: Instant,
    state: State,
    /// Followers that have answered that they hibernate.
    hibernating: BTreeSet<ReplicaId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Awake,
    /// A leader that has announced hibernation.
    Announced,
    Hibernating,
}

impl Hibernation {
    pub(super) fn new(now: Instant) -> Self {
        Self { activity: now, state: State::Awake, hibernating: BTreeSet::new() }
    }

    pub(super) fn is_hibernating(&self) -> bool {
        self.state == State::Hibernating
    }

    pub(super) fn is_awake(&self) -> bool {
        self.state == State::Awake
    }

    /// Restarts the idle time, after which a leader announces hibernation.
    pub(super) fn restart_idle_time(&mut self, now: Instant) {
        self.activity = now;
    }

    pub(super) fn wake(&mut self) {
        self.state = State::Awake;
    }

    /// Whether a message wakes the replica. Messages that are part of hibernation do not, nor do messages
    /// about removal.
    pub(super) fn wakes(body: &Body) -> bool {
        *body == AWAKE
            || !matches!(
                body,
                Body::Heartbeat { hibernate: true, .. }
                    | Body::HeartbeatAnswer { .. }
                    | Body::RemovalQuery
                    | Body::Removed { .. }
            )
    }

    /// Wakes the leader of a hibernating follower. Otherwise a healthy leader would stay silent, and be replaced.
    pub(super) fn wake_leader(&self, consensus: &Consensus, outbox: &mut Outbox) {
        if let Some(node) = consensus.leader().filter(|_| self.is_hibernating() && !consensus.leads()) {
            let raft = consensus.raft();
            outbox.send(node, consensus.message(ReplicaId(raft.leader_id), raft.term, AWAKE).encode());
        }
    }

    /// Whether the replica has been idle for this long.
    pub(super) fn is_idle_for(&self, now: Instant, after: Duration) -> bool {
        now - self.activity >= after
    }

    /// Advances an idle leader towards hibernation. Returns whether it now hibernates, because all followers
    /// do.
    pub(super) fn handle_tick(
        &mut self,
        is_idle: bool,
        mut followers: impl Iterator<Item = ReplicaId>,
    ) -> bool {
        if !is_idle {
            self.state = State::Awake;
            return false;
        }
        if self.state == State::Awake {
            self.state = State::Announced;
            self.hibernating.clear();
        }
        let all_hibernate = followers.all(|follower| self.hibernating.contains(&follower));
        if all_hibernate {
            self.state = State::Hibernating;
        }
        all_hibernate
    }

    /// Handles a follower's report of whether it hibernates.
    pub(super) fn handle_heartbeat_answer(&mut self, from: ReplicaId, hibernating: bool) {
        if self.is_awake() {
            return;
        }
        if hibernating {
            self.hibernating.insert(from);
        } else {
            self.hibernating.remove(&from);
        }
    }

    /// Makes a follower hibernate.
    pub(super) fn hibernate(&mut self) {
        self.state = State::Hibernating;
    }
}

/// The time of the first tick after `now`. It is a multiple of the duration of a tick, so all replicas of a
/// node tick at the same time and their heartbeats share frames.
pub(super) fn tick_after(now: Instant, tick: Duration) -> Instant {
    let nanos = u64::try_from(tick.as_nanos()).unwrap_or(u64::MAX).max(1);
    Instant::from_nanos((now.as_nanos() / nanos).saturating_add(1).saturating_mul(nanos))
}
