//! Peers that have returned after a lost connection, and may have restarted.
//!
//! **Problem.** A leader's lease rests on the promises of its followers not to vote for another replica. A restarted
//! replica has forgotten these promises, so it neither votes nor leads for one election timeout. It ignores a
//! leadership transfer, and the shard's calls would wait until the transfer fails.
//!
//! **Design.** A restart always ends the connection. So a leader transfers no shard to a peer that has returned,
//! until one election timeout after the peer's first Raft message. The peer restores its replicas before it
//! sends that message.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId};
use gritmesh_sharding::ReplicaOptions;

/// Peers whose connection was lost, each with the time of its return.
#[derive(Debug)]
pub(crate) struct ReturnedPeers {
    /// When each peer sent its first Raft message after the loss. `None` if it has sent none.
    since: BTreeMap<NodeId, Option<Instant>>,
    /// How long a peer may be unable to lead after its return.
    unable_for: Duration,
}

impl ReturnedPeers {
    pub(super) fn new(options: &ReplicaOptions) -> Self {
        // The additional tick covers the difference in speed between the clocks of two nodes.
        Self { since: BTreeMap::new(), unable_for: options.election_timeout() + options.tick }
    }

    /// Records a lost connection. Only peers for which `holds_replicas` returns true are remembered, because
    /// no other peer can lead. This rule also limits the number of remembered peers.
    pub(super) fn handle_lost(&mut self, peer: NodeId, holds_replicas: impl Fn(&NodeId) -> bool) {
        self.since.insert(peer, None);
        self.since.retain(|peer, _| holds_replicas(peer));
    }

    /// Records that a peer has sent Raft messages.
    pub(super) fn handle_contact(&mut self, now: Instant, peer: NodeId) {
        if let Some(since) = self.since.get_mut(&peer) {
            since.get_or_insert(now);
        }
    }

    /// Whether replicas of this peer can take over the leadership now. False for a while after the peer has returned,
    /// because it may have restarted.
    pub(crate) fn can_lead(&self, now: Instant, peer: NodeId) -> bool {
        let is_able_since = |back: Instant| now >= back + self.unable_for;
        self.since.get(&peer).is_none_or(|since| since.is_some_and(is_able_since))
    }
}
