//! Peers whose disks are full.
//!
//! **Problem.** An entry that does not fit on the disk stays in flight until there is room, and all calls to its
//! actor wait behind it. The entry cannot be withdrawn, because other replicas may have it.
//!
//! **Design.** A disk reports *full* early, so that the entries in flight still fit. A node sends this flag with
//! its Raft messages. A leader refuses calls at once if its own disk is full, or if no majority of the replicas
//! has room. A peer's flag expires after some seconds, or with its next message without the flag. The leader still
//! proposes commands that free space, such as the expiry of idempotency records.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId};
use gritmesh_sharding::{Config, ShardMember};

/// Peers that have reported a full disk, and how long each report is valid.
#[derive(Debug)]
pub(crate) struct FullPeers {
    until: BTreeMap<NodeId, Instant>,
    heard_for: Duration,
}

impl FullPeers {
    pub(super) const fn new(heard_for: Duration) -> Self {
        Self { until: BTreeMap::new(), heard_for }
    }

    pub(super) fn update(&mut self, now: Instant, peer: NodeId, full: bool) {
        if full {
            self.until.insert(peer, now + self.heard_for);
        } else {
            self.until.remove(&peer);
        }
    }

    pub(crate) fn contains(&self, now: Instant, peer: NodeId) -> bool {
        self.until.get(&peer).is_some_and(|until| *until > now)
    }

    /// Whether too few voters have free disk space to form a majority. In a joint configuration, a commit needs
    /// majorities of the new and of the old voters.
    pub(super) fn lack_majority(&self, now: Instant, config: &Config) -> bool {
        !self.until.is_empty()
            && (self.fill_half(now, config.voters()) || self.fill_half(now, config.outgoing()))
    }

    /// Whether at least half of these voters have full disks.
    fn fill_half<'a>(&self, now: Instant, among: impl Iterator<Item = &'a ShardMember>) -> bool {
        let (mut voters, mut full) = (0, 0);
        for voter in among {
            voters += 1;
            full += usize::from(self.contains(now, voter.node));
        }
        full > 0 && voters - full <= voters / 2
    }
}
