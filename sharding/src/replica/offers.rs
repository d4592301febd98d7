//! Offers snapshots to followers that lack truncated entries.
//!
//! An offer only names the snapshot. The follower's node then fetches the data from the leader's node. The
//! offer may get lost, and the `raft` library waits for the follower forever, so the leader repeats the offer
//! after a while.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::{Instant, NodeId};
use raft::{ProgressState, SnapshotStatus};

use super::consensus::Consensus;
use super::member::ReplicaId;
use super::progress::SnapshotMeta;

/// The followers that need a snapshot.
#[derive(Debug, Default)]
pub(super) struct Offers {
    /// Followers for which the caller was asked to take a snapshot.
    wanted: BTreeSet<ReplicaId>,
    /// When each follower was last offered the snapshot.
    since: BTreeMap<ReplicaId, Instant>,
    /// Followers that fetch a snapshot, or the entries that follow it.
    catching_up: BTreeSet<ReplicaId>,
    /// The index of the snapshot that each follower was last seen to fetch, unless its node has died since.
    fetched: BTreeMap<ReplicaId, u64>,
}

impl Offers {
    /// Returns the followers that have begun to need a snapshot. The caller must take a snapshot for them.
    pub(super) fn request(&mut self, consensus: &mut Consensus) -> Vec<NodeId> {
        let wanted = consensus.log_mut().take_wanted().into_iter();
        let members = wanted.filter_map(|replica| consensus.config().member(replica));
        members.filter(|member| self.wanted.insert(member.replica)).map(|member| member.node).collect()
    }

    /// Handles a snapshot that the caller has taken: offers it to all followers that need one.
    pub(super) fn handle_taken(&mut self, meta: SnapshotMeta, consensus: &mut Consensus) {
        let wanted = std::mem::take(&mut self.wanted);
        if !consensus.leads() || meta.index > consensus.applied().0 {
            return;
        }
        // A follower cannot use the snapshot if there is a gap between the snapshot and the leader's log, or if the
        // snapshot's configuration does not include the follower yet. Do not retry at once for such a follower: until
        // newer writes are on disk, we would get the same snapshot. The follower's next answer triggers a new request.
        let reaches = meta.index >= consensus.log().base().0;
        let is_of_use = |replica: &ReplicaId| reaches && meta.config.member(*replica).is_some();
        let helped: Vec<ReplicaId> = wanted.into_iter().filter(is_of_use).collect();
        consensus.log_mut().offer(Some(meta));
        for replica in helped {
            if consensus.raft().prs().get(replica.0).is_some() {
                consensus.call(|raw| raw.raft.send_append(replica.0));
            }
        }
    }

    /// Handles a failure to take a snapshot or to fetch it.
    pub(super) fn handle_failure(&mut self, to: NodeId, consensus: &mut Consensus) {
        let Some(replica) = consensus.config().on(to).map(|member| member.replica) else { return };
        self.wanted.remove(&replica);
        if consensus.leads() {
            consensus.log_mut().offer(None);
            self.since.remove(&replica);
            consensus.call(|raw| raw.report_snapshot(replica.0, SnapshotStatus::Failure));
        }
    }

    /// Handles a follower's answer to a heartbeat. A follower that answers during an offer fetches the snapshot.
    pub(super) fn handle_answer(&mut self, from: ReplicaId, consensus: &Consensus) {
        let progress = consensus.raft().prs().get(from.0);
        if let Some(progress) = progress.filter(|progress| progress.state == ProgressState::Snapshot) {
            self.fetched.insert(from, progress.pending_snapshot);
        }
    }

    /// Handles the death of a node. Its silence no longer means that it installs a snapshot.
    pub(super) fn handle_peer_down(&mut self, peer: NodeId, consensus: &Consensus) {
        if let Some(member) = consensus.config().on(peer) {
            self.fetched.remove(&member.replica);
        }
    }

    /// Offers the snapshot again to followers that have not installed it in time. Withdraws the offer when no
    /// follower needs the snapshot.
    pub(super) fn handle_tick(&mut self, now: Instant, consensus: &mut Consensus) {
        let setup = consensus.setup();
        let patience = setup.options.election_timeout() * setup.limits.offer_again_elections;
        let offered: Vec<ReplicaId> = offered(consensus).collect();
        if !consensus.leads() {
            self.since.clear();
            self.wanted.clear();
            self.catching_up.clear();
            self.fetched.clear();
            return consensus.log_mut().offer(None);
        }
        self.fetched.retain(|replica, _| consensus.config().member(*replica).is_some());
        // `since` must outlast the pause between two offers to a follower, because the `raft` library repeats
        // an offer only after the follower has answered. If no answer comes in time, the follower counts as
        // down and is forgotten.
        self.since.retain(|replica, since| {
            offered.contains(replica) || now - *since < patience && is_behind_log(*replica, consensus)
        });
        // The same snapshot is offered until no follower needs it. A newer snapshot would force a slow follower
        // to restart its transfer.
        if offered.is_empty() && self.wanted.is_empty() && !is_any_member_behind_log(consensus) {
            return consensus.log_mut().offer(None);
        }
        for replica in offered {
            let since = self.since.entry(replica).or_insert(now);
            if now - *since >= patience {
                *since = now;
                consensus.call(|raw| raw.report_snapshot(replica.0, SnapshotStatus::Failure));
            }
        }
    }

    /// Whether a follower waits for a snapshot, because it lacks truncated entries.
    pub(super) fn is_needed_by(&self, replica: ReplicaId, consensus: &Consensus) -> bool {
        self.wanted.contains(&replica) || self.is_fetching(replica, consensus)
    }

    /// Whether any follower still needs the entries after an offered snapshot. These entries pile up during the
    /// snapshot transfer, so the follower needs them until it has caught up.
    ///
    /// A follower answers nothing while it installs a large snapshot, and that can take any time. So it counts until
    /// the log has outgrown its limit of bytes, even if the caller has withdrawn the snapshot. If its node is reported
    /// dead, it counts only as long as the snapshot is offered, because the report may be wrong.
    pub(super) fn is_any_catching_up(&mut self, consensus: &Consensus) -> bool {
        let enough = consensus.applied().0.saturating_sub(consensus.setup().limits.caught_up_entries);
        let log = consensus.log();
        let is_offer_usable = log.offered().is_some_and(|meta| meta.index >= log.base().0);
        let lags = |replica: &ReplicaId| {
            if is_behind_log(*replica, consensus) {
                let may_install = self.fetched.get(replica).is_some_and(|index| *index >= log.base().0);
                return is_offer_usable || may_install;
            }
            consensus.raft().prs().get(replica.0).is_some_and(|it| it.matched < enough)
        };
        let members = consensus.config().members.iter().map(|member| member.replica);
        let catches_up =
            |it: &ReplicaId| self.is_fetching(*it, consensus) || self.catching_up.contains(it) && lags(it);
        self.catching_up = members.filter(catches_up).collect();
        !self.catching_up.is_empty()
    }

    /// Whether a follower has been offered a snapshot that it has not installed yet. This stays true while
    /// the leader repeats the offer, because the follower continues to fetch meanwhile.
    fn is_fetching(&self, replica: ReplicaId, consensus: &Consensus) -> bool {
        let is_repeated = self.since.contains_key(&replica) && is_behind_log(replica, consensus);
        is_repeated || is_offered(replica, consensus)
    }
}

/// Whether the `raft` library is waiting for this follower to install a snapshot.
fn is_offered(replica: ReplicaId, consensus: &Consensus) -> bool {
    let progress = consensus.raft().prs().get(replica.0);
    progress.is_some_and(|progress| progress.state == ProgressState::Snapshot)
}

/// Whether a member lacks truncated entries.
fn is_behind_log(replica: ReplicaId, consensus: &Consensus) -> bool {
    let (base, _) = consensus.log().base();
    consensus.raft().prs().get(replica.0).is_some_and(|progress| progress.matched < base)
}

/// Whether any member lacks truncated entries.
fn is_any_member_behind_log(consensus: &Consensus) -> bool {
    consensus.config().members.iter().any(|member| is_behind_log(member.replica, consensus))
}

/// The followers that must install a snapshot before the `raft` library sends them further entries.
fn offered(consensus: &Consensus) -> impl Iterator<Item = ReplicaId> {
    let members = consensus.config().members.iter().map(|member| member.replica);
    members.filter(|replica| is_offered(*replica, consensus))
}
