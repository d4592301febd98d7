//! The input and output of a replica: it handles received messages, and converts the `raft` library's results
//! into a [`Progress`]. The order of messages and writes keeps the replica correct after a crash.
//!
//! The library trusts its peers and panics if a message contradicts its own log. So all messages are checked
//! first: numbers and entries when a message is decoded, and everything that depends on the log in this
//! module.

use gritmesh_runtime::{Instant, NodeId};
use raft::prelude::{Message as RaftMessage, MessageType};

use super::hibernation::{Hibernation, tick_after};
use super::lost_entries::{check_heartbeat, handle_append_answer};
use super::message::{Body, Message, MessageError, Outgoing};
use super::outbox::commit_with_change;
use super::reconfigure::possible_transferees;
use super::removal::answer_former_member;
use super::voting::{handle_vote_request, skip_fixed_timeout};
use super::{Progress, Replica, ReplicaId, Role, SnapshotMeta, TransferError};

impl Replica {
    /// Handles a message from a node. A message that is outdated or useless is not an error.
    ///
    /// # Errors
    /// If the message is not for this replica, or contradicts its log or election. The replica is then
    /// unchanged, except after [`MessageError::EntriesLost`].
    pub fn handle_message(&mut self, now: Instant, from: NodeId, bytes: &[u8]) -> Result<(), MessageError> {
        let mut message = Message::decode(bytes)?;
        if message.header.shard != self.shard() {
            return Err(MessageError::Misdirected);
        }
        if self.removal.is_removed() {
            return Ok(());
        }
        if message.header.to != self.id() {
            // The message is for a former or later replica on this node. If the sender was removed from the
            // shard, it gets an answer that says so.
            answer_former_member(&self.consensus, &mut self.outbox, from, &message);
            return self.removal.handle_message_to_successor(&self.consensus, &message.header);
        }
        self.observe_time(now);
        if !self.consensus.members_mut().is_known(from, &message.header)? {
            answer_former_member(&self.consensus, &mut self.outbox, from, &message);
            return Ok(());
        }
        self.consensus.check(from, &message)?;
        let has_entries = check_heartbeat(&self.consensus, &mut self.outbox, from, &mut message);
        if self.hibernation.is_hibernating() && Hibernation::wakes(&message.body) {
            self.wake(self.now);
        }
        let (sender, epoch) = (message.header.from, message.header.epoch);
        match message.body {
            Body::RemovalQuery => {}
            Body::Removed { commit, commit_term } => {
                self.removal.handle_removal_notice(&self.consensus, (sender, epoch), (commit, commit_term));
            }
            // The leader will replace the quarantined replica. The message also wakes a hibernating leader.
            Body::Quarantined => self.dirty |= self.consensus.members_mut().note_quarantined(sender),
            Body::Vote { transfer, .. } => {
                handle_vote_request(self.now, message, transfer, &self.lease, &mut self.consensus);
            }
            Body::TimeoutNow { round } => self.handle_timeout_now((message, round)),
            Body::HeartbeatAnswer { round, hibernating, .. } => {
                self.handle_heartbeat_answer(message, round, hibernating)
            }
            Body::Append { .. } | Body::Heartbeat { .. } | Body::Snapshot { .. } => {
                self.handle_leader_message(from, message);
            }
            Body::VoteAnswer { .. } => self.consensus.handle_vote_answer(message),
            Body::AppendAnswer { .. } => handle_append_answer(&mut self.consensus, message),
        }
        has_entries
    }

    fn handle_leader_message(&mut self, from: NodeId, mut message: Message) {
        let (term, leader, epoch) = (message.term, message.header.from, message.header.epoch);
        let (mut round, mut hibernate, mut offered) = (None, None, None);
        match message.body {
            Body::Heartbeat { round: of, min_matched, hibernate: announced, commit } => {
                round = Some(of);
                hibernate = announced.then_some(commit);
                self.consensus.note_min_matched(min_matched);
            }
            Body::Snapshot { index, log_term, ref config } => {
                let meta = SnapshotMeta { index, term: log_term, config: config.clone() };
                if self.consensus.needs(&meta) {
                    offered = Some(meta);
                    // The `raft` library learns of the snapshot once it has been fetched. Until then the
                    // message counts as a heartbeat.
                    message.body = Body::Heartbeat { commit: 0, round: 0, min_matched: 0, hibernate: false };
                }
            }
            _ => {}
        }
        self.consensus.step(message, false);
        let raft = self.consensus.raft();
        if raft.term != term || raft.leader_id != leader.0 {
            return;
        }
        self.removal.note_leader_contact(self.now);
        self.consensus.members_mut().note_epoch(epoch);
        self.lease.renew_promise(self.now, term, round);
        if let Some(meta) = offered {
            self.installation.offer(from, meta);
        }
        // The replica hibernates only after it has applied the whole log.
        let is_whole_log = |commit| {
            let last = self.consensus.raft().raft_log.last_index();
            commit == last && self.consensus.applied().0 == commit && self.is_persisted()
        };
        if hibernate.is_some_and(is_whole_log) {
            self.hibernation.hibernate();
        }
    }

    fn handle_timeout_now(&mut self, message: (Message, u64)) {
        let (now, is_durable) = (self.now, self.is_persisted());
        self.incoming_transfer.handle_timeout_now(now, message, is_durable, &self.lease, &mut self.consensus);
    }

    /// Records whether the disk of a node is full. The caller reports this before each message of the node.
    pub fn set_disk_full(&mut self, node: NodeId, is_full: bool) {
        self.full_followers.set_full(node, is_full, &self.consensus);
    }

    fn handle_heartbeat_answer(&mut self, message: Message, round: u64, hibernating: bool) {
        let (from, term) = (message.header.from, message.term);
        self.full_followers.handle_heartbeat_answer(message, &mut self.consensus);
        if !self.consensus.leads() || self.consensus.raft().term != term {
            return;
        }
        self.lease.record_answer(self.now, from, round);
        if let Some(sent) = self.confirmed() {
            self.lease.bind_self(sent);
        }
        self.hibernation.handle_heartbeat_answer(from, hibernating);
        self.offers.handle_answer(from, &self.consensus);
    }

    /// How many heartbeat answers this replica, as a leader, has received after more than half an election timeout.
    pub const fn late_answers(&self) -> u64 {
        self.lease.late_answers()
    }

    /// Reports that the changes of every [`Progress`] up to this number are durable.
    pub fn handle_persisted(&mut self, now: Instant, number: u64) {
        if self.removal.is_removed() {
            return;
        }
        self.observe_time(now);
        self.consensus.handle_persisted(number, self.installation.handle_persisted(number));
        self.outbox.handle_persisted(number);
    }

    /// Returns the next actions for the caller. The caller repeats the call after every event until it returns
    /// `None`.
    pub fn advance(&mut self, now: Instant) -> Option<Progress> {
        self.observe_time(now);
        if self.removal.is_removed() {
            let progress = Progress { applied_to: self.consensus.applied().0, ..Progress::default() };
            return self.removal.take_unreported().then(|| Progress { removed: true, ..progress });
        }
        self.flush();
        if let Some(message) = self.incoming_transfer.take_pending() {
            self.handle_timeout_now(message);
        }
        self.consensus.act_for_quarantined();
        self.full_followers.update(self.now, &mut self.consensus);
        let ready = self.consensus.has_ready();
        if !ready && !self.dirty && self.outbox.is_empty() && !self.has_unreported() {
            return None;
        }
        self.dirty = false;
        let mut progress = Progress::default();
        self.outbox.drain(&mut progress);
        if ready {
            self.take_ready(&mut progress);
        }
        progress.applied_to = self.consensus.applied().0;
        if self.removal.is_removed() {
            progress.removed = true;
            self.announced = Role::Follower { leader: None };
            progress.role = Some(self.announced);
            return Some(progress);
        }
        self.report_role(&mut progress);
        progress.snapshot_wanted = self.offers.request(&mut self.consensus);
        progress.install = self.installation.take_offered(&self.consensus);
        Some(progress)
    }

    /// Passes the pending proposals to the `raft` library.
    pub(super) fn flush(&mut self) {
        let entries = self.proposals.take();
        // If this replica no longer leads, the proposals are lost. The next progress reports the new role.
        if !entries.is_empty() && self.is_leader() {
            self.consensus.propose(entries);
        }
    }

    /// Whether the next `Progress` must contain something that the `raft` library does not report.
    fn has_unreported(&self) -> bool {
        let consensus = &self.consensus;
        consensus.role() != self.announced || self.installation.is_offered() || consensus.log().wants()
    }

    fn take_ready(&mut self, progress: &mut Progress) {
        let leads = self.consensus.leads();
        let mut ready = self.consensus.call(|raw| raw.ready());
        let number = ready.number();
        let at_once = ready.take_messages();
        let after_sync = ready.take_persisted_messages();
        if !ready.snapshot().is_empty() {
            self.consensus.restore(self.installation.write(number), progress);
        }
        let commit = commit_with_change(&self.consensus, &ready);
        self.consensus.write_entries(ready.take_entries(), progress);
        // The commit index is written after the entries, so that it never points past the end of the log.
        progress.changes.extend(commit);
        self.outbox.write_hard(self.consensus.setup().shard, &ready, progress);
        let committed = ready.take_committed_entries();
        if ready.must_sync() {
            self.outbox.sync(number, progress);
        }
        let is_synced = self.outbox.is_synced();
        self.consensus.call(|raw| {
            raw.advance_append_async(ready);
            if is_synced {
                raw.on_persist_ready(number);
            }
        });
        self.send(at_once, progress);
        self.send(after_sync, progress);
        if !self.consensus.apply(committed, leads, progress) {
            self.removal.note_applied();
        }
    }

    /// Sends the messages that may leave now. The others wait until the writes that they depend on are
    /// durable.
    fn send(&mut self, mut messages: Vec<RaftMessage>, progress: &mut Progress) {
        self.consensus.ask_future_voters(&mut messages);
        if messages.is_empty() {
            return;
        }
        // The `raft` library creates messages in the order of a hash map, which differs from run to run. So
        // they are sorted.
        messages.sort_by_key(|message| message.to);
        let has = |kind: MessageType| messages.iter().any(|message| message.get_msg_type() == kind);
        if has(MessageType::MsgHeartbeat) && !self.consensus.is_transferring() {
            // No new round starts during a leadership transfer: a follower that sees a newer round concludes
            // that the transfer has failed, and ignores it.
            self.lease.start_round(self.now, self.consensus.raft().term);
        }
        if has(MessageType::MsgTimeoutNow) {
            // From now on the target of the transfer may be elected, so this replica must not hold a lease.
            self.lease.invalidate_rounds();
            self.last_transfer.restart_deadline(self.now, &self.consensus);
        }
        let consensus = &self.consensus;
        let leads = consensus.leads();
        let outgoing = Outgoing {
            round: self.lease.round(),
            hibernating: self.hibernation.is_hibernating(),
            hibernate: leads && !self.hibernation.is_awake(),
            min_matched: consensus.min_matched(),
            transfer: self.incoming_transfer.accepted(),
            config: consensus.log().offered().map(|meta| &meta.config),
            bytes_max: consensus.setup().limits.message_bytes,
        };
        for message in messages {
            let (to, term) = (ReplicaId(message.to), message.term);
            let Some(node) = consensus.members().node_of(to) else { continue };
            let needs = self.outbox.needs(leads, message.get_msg_type());
            outgoing.convert(message, |body| {
                self.outbox.dispatch(needs, node, consensus.message(to, term, body).encode(), progress);
            });
        }
    }

    fn report_role(&mut self, progress: &mut Progress) {
        let role = self.consensus.role();
        if role == self.announced {
            return;
        }
        // The replica may have lost the leadership and regained it since the caller last learned its role. Its
        // proposals may then be lost. So it reports `Follower` first, and `Leader` in the next `Progress`.
        let led = matches!((self.announced, role), (Role::Leader { .. }, Role::Leader { .. }));
        self.announced = if led { Role::Follower { leader: None } } else { role };
        self.dirty |= led;
        progress.role = Some(self.announced);
        if let Role::Leader { .. } = self.announced {
            self.hibernation = Hibernation::new(self.now);
            // The leader needs a lease before it can serve, so it sends heartbeats immediately.
            self.consensus.call(|raw| raw.ping());
        }
    }

    /// Ends the replica's hibernation. A leader then sends heartbeats immediately, and a follower's election
    /// timeout runs again.
    pub fn wake(&mut self, now: Instant) {
        self.observe_time(now);
        self.hibernation.restart_idle_time(self.now);
        if self.hibernation.is_awake() || self.removal.is_removed() {
            return;
        }
        if self.hibernation.is_hibernating() {
            self.next_tick = tick_after(self.now, self.consensus.setup().options.tick);
            self.removal.note_leader_contact(self.now);
        }
        self.hibernation.wake();
        if self.consensus.leads() {
            // The leader sent no heartbeats while it hibernated, so missing answers must not make it step down.
            self.consensus.call(|raw| {
                raw.raft.election_elapsed = 0;
                raw.ping();
            });
        }
    }

    /// Wakes the replica and its leader, because the caller doubts that the leader still leads.
    pub fn check_leadership(&mut self, now: Instant) {
        self.hibernation.wake_leader(&self.consensus, &mut self.outbox);
        self.wake(now);
    }

    /// Wakes the replica, because the node of another member is down. A hibernating follower counts no ticks, but its
    /// promise ends all the same. So it does not wait once more for the lease of a dead leader.
    pub fn handle_peer_down(&mut self, now: Instant, peer: NodeId) {
        self.offers.handle_peer_down(peer, &self.consensus);
        self.wake(now);
        if self.consensus.leader() == Some(peer) && self.lease.may_vote(self.now, None) {
            self.consensus.call(|raw| skip_fixed_timeout(&mut raw.raft));
        }
    }

    /// Sets the nodes that hold the shard according to the shard table. A replica without a leader also asks
    /// these nodes whether it was removed.
    pub fn set_holders(&mut self, nodes: &[NodeId]) {
        self.consensus.members_mut().set_holders(nodes);
    }

    /// Makes an idle leader hibernate: it first announces hibernation, and hibernates once all followers do.
    pub(super) fn hibernate_if_idle(&mut self) {
        let consensus = &self.consensus;
        if !consensus.leads() || self.hibernation.is_hibernating() {
            return;
        }
        let has_waited = self.hibernation.is_idle_for(self.now, consensus.setup().limits.hibernate_after);
        let is_idle = has_waited && self.is_leader() && self.proposals.is_empty() && consensus.is_idle();
        let members = consensus.config().members.iter().map(|member| member.replica);
        if self.hibernation.handle_tick(is_idle, members.filter(|replica| *replica != consensus.id())) {
            self.lease.invalidate_rounds();
        }
    }

    /// Renews the lease soon: sends heartbeats now, unless a recent round is still unanswered. Does nothing
    /// during a transfer, because no lease is possible then.
    pub fn request_lease(&mut self, now: Instant) {
        if !self.is_leader() || self.consensus.is_transferring() {
            return;
        }
        self.observe_time(now);
        if !self.hibernation.is_awake() {
            return self.wake(now);
        }
        let options = &self.consensus.setup().options;
        let (interval, confirmed) = (options.tick * options.heartbeat_ticks, self.confirmed());
        let is_new = |sent| confirmed.is_none_or(|it| it < sent) && now - sent < interval;
        if !self.lease.newest_sent().is_some_and(is_new) {
            self.consensus.call(|raw| raw.ping());
        }
    }

    /// Whether this replica leads and is not transferring leadership.
    pub fn keeps_lead(&self) -> bool {
        self.is_leader() && !self.consensus.is_transferring()
    }

    /// Transfers leadership to another voter. The lease ends immediately, whether or not the transfer
    /// succeeds. The transfer is abandoned if the voter needs more than an election timeout to catch up or to win.
    ///
    /// # Errors
    /// If this replica does not lead, or the replica on the other node cannot lead.
    pub fn transfer(&mut self, now: Instant, to: NodeId) -> Result<(), TransferError> {
        if !self.is_leader() {
            return Err(TransferError::NotLeader);
        }
        let voter = possible_transferees(&self.consensus).find(|member| member.node == to);
        let replica = voter.ok_or(TransferError::NotVoter { node: to })?.replica;
        self.wake(now);
        self.flush();
        self.last_transfer.begin(&self.consensus);
        self.lease.invalidate_rounds();
        self.consensus.call(|raw| raw.transfer_leader(replica.0));
        Ok(())
    }
}
