//! Leader leases: promises of followers, and the lease that a leader derives from them.
//!
//! **Problem.** A leader behind a network partition does not know that another leader exists. It must stop
//! serving before the other one can start, although the clocks of two nodes differ.
//!
//! **Design.** A follower that hears from its leader promises neither to vote nor to start an election for
//! one election timeout, by its own clock. The leader sends its heartbeats in rounds: one heartbeat to every
//! member. It numbers the rounds, and remembers when it sent each one. As soon as a majority has answered a
//! round, the leader holds the lease for one election timeout, less clock drift, *from the time the round was
//! sent*, which is before any of the promises was made. A restarted replica has forgotten its promises, so it
//! does not vote for one election timeout. A leadership transfer overrides the promises, so the leader gives
//! up its lease before the transfer, and earlier rounds no longer count. If the transfer fails, the leader
//! starts new rounds and may hold a lease again. To protect that lease, a follower that has seen a newer round
//! ignores the transfer and keeps its promise.
//!
//! **Deliberately absent.** The `raft` library's own lease. It is not safe, because it counts ticks instead
//! of time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use gritmesh_runtime::Instant;

use super::member::{Config, ReplicaId};
use super::message::HeartbeatRound;
use super::options::LEASE_DRIFT_PART;

/// The promises not to vote: those that this replica gave to a leader, and those that it received as a leader.
#[derive(Debug)]
pub(super) struct Lease {
    /// How long a follower promises its leader not to vote: one election timeout.
    span: Duration,
    /// Until when this replica neither votes nor starts an election.
    promised: Instant,
    /// Until when this replica does not vote, not even after a leadership transfer. Set after a restart,
    /// because the replica has forgotten which heartbeat rounds it has seen and cannot tell whether a
    /// transfer is valid.
    no_override_until: Instant,
    /// The newest heartbeat round that this replica has seen or sent.
    newest_round: HeartbeatRound,
    /// The number of the newest heartbeat round that this replica sent as a leader.
    round: u64,
    /// The latest heartbeat rounds, with the time when each was sent.
    sent: VecDeque<(u64, Instant)>,
    /// For each follower, the sending time of the latest heartbeat round that it has answered.
    answered: BTreeMap<ReplicaId, Instant>,
    rounds_max: usize,
    /// How many heartbeat answers this replica, as a leader, has received after more than half an election timeout.
    late_answers: u64,
    /// The last sample of the commit index, and its time. A sample is taken once in each election timeout.
    sample: (u64, Instant),
    /// The sample before the last one. The entries up to this index were committed at least an election timeout ago.
    overdue: u64,
}

impl Lease {
    pub(super) fn new(span: Duration, no_override_until: Instant, rounds_max: usize) -> Self {
        let (newest_round, sent, answered) = (HeartbeatRound::default(), VecDeque::new(), BTreeMap::new());
        Self {
            span,
            promised: Instant::ZERO,
            no_override_until,
            newest_round,
            round: 0,
            sent,
            answered,
            rounds_max,
            late_answers: 0,
            sample: (0, Instant::ZERO),
            overdue: 0,
        }
    }

    /// Whether this replica may vote or start an election now. `transfer` is the leadership transfer that
    /// caused the election, if any.
    pub(super) fn may_vote(&self, now: Instant, transfer: Option<HeartbeatRound>) -> bool {
        now >= self.no_override_until && (now >= self.promised || self.accepts(transfer))
    }

    /// Until when this replica neither votes nor starts an election, unless a leadership transfer causes the
    /// election.
    #[cfg(any(test, feature = "worlds"))]
    pub(super) fn promised_until(&self) -> Instant {
        self.no_override_until.max(self.promised)
    }

    /// Whether a leadership transfer is still valid: this replica has seen no heartbeat round after the transfer began.
    pub(super) fn accepts(&self, transfer: Option<HeartbeatRound>) -> bool {
        transfer.is_some_and(|transfer| transfer >= self.newest_round)
    }

    /// Promises the leader of this term not to vote for one election timeout. `round` is set if the leader's
    /// message was a heartbeat.
    pub(super) fn renew_promise(&mut self, now: Instant, term: u64, round: Option<u64>) {
        self.promised = self.promised.max(now + self.span);
        self.newest_round = self.newest_round.max(HeartbeatRound { term, round: round.unwrap_or(0) });
    }

    /// Starts a new heartbeat round.
    pub(super) fn start_round(&mut self, now: Instant, term: u64) {
        self.round += 1;
        self.newest_round = self.newest_round.max(HeartbeatRound { term, round: self.round });
        self.sent.push_back((self.round, now));
        if self.sent.len() > self.rounds_max {
            self.sent.pop_front();
        }
    }

    pub(super) fn round(&self) -> u64 {
        self.round
    }

    /// When the newest heartbeat round was sent. Invalidated rounds do not count.
    pub(super) fn newest_sent(&self) -> Option<Instant> {
        self.sent.back().map(|(_, sent)| *sent)
    }

    /// Handles a follower's answer to a heartbeat round.
    pub(super) fn record_answer(&mut self, now: Instant, from: ReplicaId, round: u64) {
        let is_late = |(number, sent): &(u64, Instant)| *number == round && now - *sent > self.span / 2;
        self.late_answers += u64::from(self.sent.iter().any(is_late));
        if let Ok(place) = self.sent.binary_search_by_key(&round, |(round, _)| *round) {
            let sent = self.sent[place].1;
            let latest = self.answered.entry(from).or_insert(sent);
            *latest = sent.max(*latest);
        }
    }

    /// The number of answers that arrived more than half an election timeout after their heartbeat.
    pub(super) const fn late_answers(&self) -> u64 {
        self.late_answers
    }

    /// Whether a follower has answered a heartbeat that was sent during the last election timeout.
    pub(super) fn is_answered_by(&self, now: Instant, replica: ReplicaId) -> bool {
        self.answered.get(&replica).is_some_and(|sent| now - *sent < self.span)
    }

    /// Samples the commit index, if a sample is due.
    pub(super) fn handle_tick(&mut self, now: Instant, committed: u64) {
        let (before, sampled_at) = self.sample;
        if now - sampled_at >= self.span {
            (self.overdue, self.sample) = (before, (committed, now));
        }
    }

    /// The index up to which a healthy follower has the log. Answers to heartbeats do not show that a follower is
    /// healthy, because they do not wait for its disk.
    pub(super) const fn overdue(&self) -> u64 {
        self.overdue
    }

    /// Invalidates all heartbeat rounds sent so far. The leader gets a new lease only from later rounds.
    pub(super) fn invalidate_rounds(&mut self) {
        self.sent.clear();
        self.answered.clear();
    }

    /// The sending time of the newest heartbeat round that a majority has answered.
    pub(super) fn confirmed(
        &self,
        now: Instant,
        me: ReplicaId,
        config: &Config,
        quarantined: &BTreeSet<ReplicaId>,
    ) -> Option<Instant> {
        let answered = |voter| if voter == me { Some(now) } else { self.answered.get(&voter).copied() };
        config.majority(quarantined, answered)
    }

    /// The end of a lease that is based on a heartbeat round sent at this time.
    pub(super) fn end(&self, sent: Instant) -> Instant {
        sent + (self.span - self.span / LEASE_DRIFT_PART)
    }

    /// Makes the leader promise not to vote for another replica while it may hold a lease.
    pub(super) fn bind_self(&mut self, sent: Instant) {
        self.promised = self.promised.max(sent + self.span);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_late_after_half_a_lease() {
        let mut lease = Lease::new(Duration::from_millis(600), Instant::ZERO, 10);
        for (millis, late_answers) in [(300, 0), (301, 1), (5000, 2)] {
            lease.start_round(Instant::ZERO, 1);
            let now = Instant::ZERO + Duration::from_millis(millis);
            lease.record_answer(now, ReplicaId(2), lease.round());
            lease.record_answer(now, ReplicaId(2), 99);
            assert_eq!(lease.late_answers(), late_answers, "after {millis} ms");
        }
    }
}
