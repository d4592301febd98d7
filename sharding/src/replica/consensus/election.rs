//! When a replica starts an election, and what it does about other candidates.
//!
//! **Problem.** Two followers may time out at the same moment. Each grants the other's pre-vote and then votes for
//! itself, so the shard waits for a second timeout. That is rare in one shard, but a failed node has led dozens.
//!
//! **Design.** Pre-vote requests that cross break the tie: the candidate with the older log withdraws, or the one with
//! the lower id if the logs are equal. It withdraws only once, because its rival may be unable to win. A candidate
//! with a newer log than its rival's asks again at once, because the rival may have ignored it during a promise.
//! Safety does not depend on these rules, since a pre-vote changes neither a term nor a vote.
//!
//! **Deliberately absent.** A fixed order of the voters' timeouts. Followers hear from their leader at different times,
//! so different timeouts can still end together.

use raft::{INVALID_ID, Raft, StateRole};

use crate::replica::log::Log;
use crate::replica::member::ReplicaId;
use crate::replica::message::{Body, Message};
use crate::replica::options::ReplicaSetup;

/// The state of a replica's elections that the `raft` library does not keep.
#[derive(Debug, Default)]
pub(super) struct Election {
    /// The term and the role for which the election timeout was drawn.
    drawn_for: Option<(u64, StateRole)>,
    timeout_ticks: usize,
    /// The last term in which this replica withdrew from a pre-vote, unless it has had a leader since.
    withdrawn_in: Option<u64>,
}

impl Election {
    /// Replaces the library's random election timeout with one that follows from the seed.
    pub(super) fn set_timeout(&mut self, raft: &mut Raft<Log>, setup: &ReplicaSetup) {
        if self.drawn_for != Some((raft.term, raft.state)) {
            let label = format!("{} {:?} {} {:?}", setup.shard, ReplicaId(raft.id), raft.term, raft.state);
            let span = u64::from(setup.options.election_ticks);
            self.timeout_ticks = (setup.seed.child(&label).rng().below(span) + span) as usize;
            self.drawn_for = Some((raft.term, raft.state));
        }
        raft.set_randomized_election_timeout(self.timeout_ticks);
    }

    /// Ends this replica's pre-vote if the message is the pre-vote request of a better candidate. Repeats it at the
    /// next tick if that candidate has an older log.
    pub(super) fn break_tie(&mut self, raft: &mut Raft<Log>, message: &Message) {
        if raft.leader_id != INVALID_ID {
            self.withdrawn_in = None;
        }
        let Body::Vote { pre: true, index, log_term, .. } = message.body else { return };
        if raft.state != StateRole::PreCandidate || message.term <= raft.term {
            return;
        }
        let (own, rival) = ((raft.raft_log.last_term(), raft.raft_log.last_index()), (log_term, index));
        let loses = (own, ReplicaId(raft.id)) < (rival, message.header.from);
        if own > rival {
            raft.election_elapsed = self.timeout_ticks;
        } else if loses && self.withdrawn_in != Some(raft.term) {
            self.withdrawn_in = Some(raft.term);
            // The timeout keeps running, in case the rival does not win.
            let elapsed = raft.election_elapsed;
            raft.become_follower(raft.term, INVALID_ID);
            raft.election_elapsed = elapsed;
        }
    }
}
