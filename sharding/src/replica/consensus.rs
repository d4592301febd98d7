//! Wraps the `raft` library with the log of one shard.
//!
//! The library draws election timeouts from its own random source, so a run could not be repeated. Therefore
//! all calls go through [`Consensus::call`], which then sets the timeout to a value that follows from the
//! seed.

mod election;
mod reduced_quorum;

use gritmesh_runtime::NodeId;
use raft::prelude::{Entry, EntryType, Message as RaftMessage, MessageType};
use raft::{ProgressState, Raft, RawNode, StateRole};

use super::log::Log;
use super::member::{Config, Reconfiguration, ReplicaId};
use super::members::Members;
use super::message::{Body, Message, MessageError};
use super::options::ReplicaSetup;
use super::progress::{AppliedRecord, Committed, Progress, Role, SnapshotMeta};
use super::record::{self, Field, Stored};
use election::Election;
use reduced_quorum::Granted;

/// The `raft` library's state of one replica, and the shard's configuration.
pub(super) struct Consensus {
    setup: ReplicaSetup,
    id: ReplicaId,
    raw: RawNode<Log>,
    members: Members,
    election: Election,
    /// Index and term of the last applied entry.
    applied: (u64, u64),
    /// Index and term of a committed entry at or after the last configuration change. The entry proves to a
    /// former member that the member was removed.
    config_entry: (u64, u64),
    /// The voters that granted their vote to this replica in the current election.
    granted: Granted,
    /// The highest log index that all members have, according to the leader's last report.
    min_matched: u64,
}

impl Consensus {
    pub(super) fn new(setup: ReplicaSetup, stored: Stored) -> Self {
        let library = raft::Config {
            id: stored.replica.0,
            election_tick: setup.options.election_ticks as usize,
            heartbeat_tick: setup.options.heartbeat_ticks as usize,
            applied: stored.applied.0,
            max_size_per_msg: setup.limits.message_bytes as u64,
            max_inflight_msgs: setup.limits.inflight,
            check_quorum: true,
            pre_vote: true,
            // The next append or heartbeat carries the commit index, so no separate message is needed.
            skip_bcast_commit: true,
            // The `raft` library requires room for at least one message.
            max_uncommitted_size: setup.limits.uncommitted_bytes.max(setup.limits.message_bytes) as u64,
            max_committed_size_per_ready: setup.limits.committed_bytes as u64,
            ..Default::default()
        };
        let log = Log::new(stored.base, stored.entries, stored.hard, stored.config.to_raft());
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw =
            RawNode::new(&library, log, &logger).expect("the stored state and the options are consistent");
        let mut consensus = Self {
            id: stored.replica,
            raw,
            members: Members::new(stored.config, setup.limits.learned),
            election: Election::default(),
            applied: stored.applied,
            config_entry: stored.applied,
            granted: Granted::default(),
            min_matched: 0,
            setup,
        };
        consensus.election.set_timeout(&mut consensus.raw.raft, &consensus.setup);
        consensus
    }

    /// Calls the `raft` library, and then sets the election timeout again.
    pub(super) fn call<R>(&mut self, call: impl FnOnce(&mut RawNode<Log>) -> R) -> R {
        let result = call(&mut self.raw);
        self.election.set_timeout(&mut self.raw.raft, &self.setup);
        result
    }

    pub(super) fn setup(&self) -> &ReplicaSetup {
        &self.setup
    }

    pub(super) fn id(&self) -> ReplicaId {
        self.id
    }

    /// The `raft` library's state machine.
    pub(super) fn raft(&self) -> &Raft<Log> {
        &self.raw.raft
    }

    /// Whether the `raft` library has new results for the caller, a `Ready`.
    pub(super) fn has_ready(&self) -> bool {
        self.raw.has_ready()
    }

    pub(super) fn log(&self) -> &Log {
        self.raw.store()
    }

    pub(super) fn log_mut(&mut self) -> &mut Log {
        self.raw.mut_store()
    }

    pub(super) fn members(&self) -> &Members {
        &self.members
    }

    pub(super) fn members_mut(&mut self) -> &mut Members {
        &mut self.members
    }

    /// Index and term of a committed entry at or after the last configuration change. The entry proves to a
    /// former member that the member was removed.
    pub(super) fn config_entry(&self) -> (u64, u64) {
        self.config_entry
    }

    pub(super) fn config(&self) -> &Config {
        self.members.config()
    }

    /// Index and term of the last applied entry.
    pub(super) fn applied(&self) -> (u64, u64) {
        self.applied
    }

    /// Whether this replica leads according to the `raft` library.
    pub(super) fn leads(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// The leader, as far as this replica knows.
    pub(super) fn leader(&self) -> Option<NodeId> {
        self.members.node_of(ReplicaId(self.raw.raft.leader_id))
    }

    /// Whether this replica is transferring leadership.
    pub(super) fn is_transferring(&self) -> bool {
        self.raw.raft.lead_transferee.is_some()
    }

    /// Whether the next tick would make this replica start an election.
    pub(super) fn would_campaign(&self) -> bool {
        let raft = &self.raw.raft;
        raft.state != StateRole::Leader
            && raft.promotable()
            && raft.election_elapsed + 1 >= raft.randomized_election_timeout()
    }

    /// Whether all entries are durable.
    pub(super) fn is_log_persisted(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        log.unstable_entries().is_empty()
            && log.unstable_snapshot().is_none()
            && log.persisted == log.last_index()
    }

    /// Whether this replica needs the snapshot: the snapshot's last entry is beyond the commit index, and not
    /// in the log.
    pub(super) fn needs(&self, meta: &SnapshotMeta) -> bool {
        let log = &self.raw.raft.raft_log;
        meta.index > log.committed && !log.match_term(meta.index, meta.term)
    }

    /// Whether a follower has nearly the whole log. Only then may a learner become a voter.
    pub(super) fn has_caught_up(&self, replica: ReplicaId) -> bool {
        let last = self.raw.raft.raft_log.last_index();
        self.raw.raft.prs().get(replica.0).is_some_and(|progress| {
            // A follower in the state `Probe` counts too. It may already have all entries: the `raft`
            // library keeps a follower in this state until there is a new entry.
            let has_most =
                progress.matched > 0 && progress.matched + self.setup.limits.caught_up_entries >= last;
            // A follower that lacks a truncated entry needs a snapshot, even if none was offered yet.
            has_most && progress.matched >= self.log().base().0 && progress.state != ProgressState::Snapshot
        })
    }

    /// Whether this replica has applied all entries, and every follower has them.
    pub(super) fn is_idle(&self) -> bool {
        let raft = &self.raw.raft;
        let last = raft.raft_log.last_index();
        !self.config().joint
            && raft.lead_transferee.is_none()
            && !raft.has_pending_conf()
            && self.applied.0 == last
            && raft.prs().iter().all(|(id, it)| *id == self.id.0 || (it.matched == last && it.recent_active))
    }

    /// Handles the leader's report that all members have the log up to this index.
    pub(super) fn note_min_matched(&mut self, index: u64) {
        self.min_matched = self.min_matched.max(index);
    }

    /// The index up to which all members are known to have the log.
    pub(super) fn min_matched(&self) -> u64 {
        if !self.leads() {
            return self.min_matched;
        }
        let progress = self.raw.raft.prs();
        let others = self.config().members.iter().filter(|member| member.replica != self.id);
        let matched = others.filter_map(|member| Some(progress.get(member.replica.0)?.matched));
        matched.min().unwrap_or(self.applied.0)
    }

    /// Starts an election immediately. Only a sole voter may do that.
    pub(super) fn campaign(&mut self) {
        self.call(|raw| raw.campaign()).expect("a follower can start an election");
    }

    /// The role that this replica reports to its callers.
    pub(super) fn role(&self) -> Role {
        let raft = &self.raw.raft;
        match raft.state {
            StateRole::Leader if self.applied.1 == raft.term => Role::Leader { term: raft.term },
            StateRole::Leader => Role::Follower { leader: None },
            _ => Role::Follower { leader: self.leader() },
        }
    }

    /// Truncates the log up to `index`. Keeps entries that followers may need, within the limits. Returns
    /// the indexes of the first and the last removed entry, or `None` if there were too few to truncate.
    /// `is_fetched` is true while a follower fetches a snapshot or the entries after it.
    pub(super) fn truncate_log(&mut self, index: u64, is_fetched: bool) -> Option<(u64, u64)> {
        let limits = self.setup.limits;
        let index = index.min(self.applied.0);
        // If the entries after a snapshot were truncated, the follower would need a new snapshot.
        let (entries_max, bytes_max) = match is_fetched {
            true => (usize::MAX, limits.kept_bytes * limits.kept_while_pulling),
            false => (limits.kept_entries, limits.kept_bytes),
        };
        let limit = self.log().truncation_for(index, entries_max, bytes_max);
        let (cut, base) = (index.min(self.min_matched()).max(limit), self.log().base().0);
        if cut < base + limits.cut_entries && !self.log().exceeds(cut, limits.kept_bytes) {
            return None;
        }
        self.log_mut().truncate(cut);
        Some((base + 1, cut))
    }

    /// Passes a message to the `raft` library.
    pub(super) fn step(&mut self, message: Message, by_transfer: bool) {
        self.election.break_tie(&mut self.raw.raft, &message);
        // An error only means that the `raft` library ignores the message, such as an answer from a former
        // member.
        let _ignored = self.call(|raw| raw.step(message.into_raft(by_transfer)));
    }

    /// Reports that all batches up to `number` are durable. If one of these batches contains a snapshot,
    /// `installed` is the snapshot's index.
    pub(super) fn handle_persisted(&mut self, number: u64, installed: Option<u64>) {
        self.call(|raw| {
            raw.on_persist_ready(number);
            // Entries after the snapshot may have been applied already. The applied index must not decrease.
            let applied = raw.raft.raft_log.applied();
            if let Some(index) = installed.filter(|index| *index > applied) {
                raw.advance_apply_to(index);
            }
        });
    }

    /// Proposes several commands at once.
    pub(super) fn propose(&mut self, entries: Vec<Entry>) {
        let mut message = RaftMessage { from: self.id.0, entries, ..Default::default() };
        message.set_msg_type(MessageType::MsgPropose);
        self.call(|raw| raw.step(message)).expect("a leader accepts proposals within the limit");
    }

    /// Builds a message to another replica.
    pub(super) fn message(&self, to: ReplicaId, term: u64, body: Body) -> Message {
        Message::new(self.setup.shard, self.members.epoch_to_send(self.leads()), self.id, to, term, body)
    }

    /// Rejects a message that contradicts the log or the election.
    pub(super) fn check(&self, node: NodeId, message: &Message) -> Result<(), MessageError> {
        let raft = &self.raw.raft;
        let contradiction = |what| Err(MessageError::Contradiction { node, what });
        let of_leader =
            matches!(message.body, Body::Append { .. } | Body::Heartbeat { .. } | Body::Snapshot { .. });
        if of_leader && message.term == raft.term {
            let other = raft.leader_id != 0 && raft.leader_id != message.header.from.0;
            if raft.state == StateRole::Leader || other {
                return contradiction("two replicas lead in one term");
            }
        }
        match &message.body {
            Body::AppendAnswer { index, reject: false, .. }
                if message.term == raft.term
                    && raft.state == StateRole::Leader
                    && *index > raft.raft_log.last_index() =>
            {
                contradiction("it acknowledges an entry that its leader does not have")
            }
            Body::Snapshot { config, .. } if config.member(self.id).is_none() => {
                contradiction("it offers a snapshot whose configuration does not contain this replica")
            }
            _ => Ok(()),
        }
    }

    /// Clears the log, which then continues after the installed snapshot.
    pub(super) fn restore(&mut self, meta: SnapshotMeta, progress: &mut Progress) {
        let (shard, SnapshotMeta { index, term, config }) = (self.setup.shard, meta);
        self.raw.mut_store().reset(index, term);
        progress.changes.push(record::delete_entries(shard, 0, u64::MAX - 1));
        progress.changes.push(record::put_field(shard, Field::Base, |writer| writer.u64(index).u64(term)));
        (self.applied, self.config_entry) = ((index, term), (index, term));
        self.write_applied(progress);
        self.apply_config(config, progress);
    }

    pub(super) fn write_entries(&mut self, entries: Vec<Entry>, progress: &mut Progress) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
        let (shard, end, before) = (self.setup.shard, last.index, self.raw.store().last());
        let replaced = first.index <= before;
        for entry in &entries {
            record::put_entry(shard, &*self.setup.codec, entry, &mut progress.changes);
        }
        if replaced && before > end {
            progress.changes.push(record::delete_entries(shard, end + 1, before));
        }
        self.raw.mut_store().append(entries);
    }

    /// Applies committed entries. Returns whether this replica is still a member.
    pub(super) fn apply(&mut self, entries: Vec<Entry>, leads: bool, progress: &mut Progress) -> bool {
        let Some(last) = entries.last().map(|entry| entry.index) else { return true };
        let own_term = self.raw.raft.term;
        for entry in entries {
            let (index, term) = (entry.index, entry.term);
            self.applied = (index, term);
            if entry.get_entry_type() == EntryType::EntryConfChangeV2 {
                if !self.apply_change(&entry, progress) {
                    // This replica is no longer a member, and the `raft` library must not be called again.
                    return false;
                }
            } else if !entry.data.is_empty() {
                let own = leads && term == own_term;
                progress.committed.push(Committed { index, term, command: entry.data.into(), own });
            }
        }
        self.write_applied(progress);
        self.call(|raw| raw.advance_apply_to(last));
        true
    }

    fn apply_change(&mut self, entry: &Entry, progress: &mut Progress) -> bool {
        let change =
            Reconfiguration::decode(&entry.context).expect("changes are checked before they are appended");
        let Some(config) = self.config().after(&change) else { return true };
        if config.member(self.id).is_none() {
            self.members.note_epoch(config.epoch);
            progress.config = Some(config);
            return false;
        }
        let voters = self.call(|raw| raw.apply_conf_change(&change.to_raft()));
        let voters = voters.expect("our checks are stricter than those of the library");
        self.config_entry = (entry.index, entry.term);
        debug_assert!(raft_proto::conf_state_eq(&voters, &config.to_raft()), "equal configurations");
        self.apply_config(config, progress);
        if self.leads() {
            // Tells the followers that the change is committed. Until they know it, they need votes of the
            // old members for an election.
            self.call(|raw| raw.ping());
        }
        true
    }

    fn apply_config(&mut self, config: Config, progress: &mut Progress) {
        let record = record::put_field(self.setup.shard, Field::Config, |writer| config.write(writer));
        progress.changes.push(record);
        progress.config = Some(config.clone());
        self.members.apply(config);
    }

    fn write_applied(&self, progress: &mut Progress) {
        let ((index, term), shard) = (self.applied, self.setup.shard);
        progress.applied = Some(AppliedRecord { shard, index, term });
    }
}
