//! One shard's replicated log on one node.
//!
//! **Problem.** Acknowledged commands must survive the loss of any minority of a shard's replicas. At most
//! one node may act as leader, even while nodes crash, stall, lose their connections, join and leave.
//!
//! **Design.** A [`Replica`] is a synchronous machine that wraps the `raft` library. The caller reports
//! events, and [`Replica::advance`] returns the next actions.
//!
//! ```text
//!  receive, tick, propose,           ┌─► messages               at once
//!  reconfigure, transfer  ─► Replica ├─► changes, number ─► disk ─► persisted(number) ─┐
//!          ▲                         └─► committed ─► applied, into the same batch     │
//!          └── messages that had to wait for the disk come with the next advance ◄─────┘
//! ```
//!
//! Each part owns its state: [`consensus`] wraps the library and knows the members. [`outbox`] holds messages
//! back until the writes that they depend on are durable. [`lease`] manages leader leases. [`offers`] and
//! [`installation`] are the two ends of a snapshot transfer. [`hibernation`] stops the heartbeats of idle
//! shards. [`full_followers`] keeps entries away from full disks, and [`lost_entries`] refills old copies. [`removal`]
//! detects the end of membership. [`voting`] applies promises to elections. [`message`] and [`record`] are the encodings.
//!
//! The caller reads the clock for `now` *after* an event: a follower's promise begins when the leader's message arrives.
//!
//! **Deliberately absent.** Raft's read index: a leader with a lease can answer reads alone. Forwarded
//! proposals: callers contact the leader. The data of snapshots: nodes transfer it separately.

mod bytes;
mod codec;
mod consensus;
mod exchange;
mod full_followers;
mod hibernation;
mod inspection;
mod installation;
mod lease;
mod limits;
mod log;
mod lost_entries;
mod member;
mod members;
mod message;
mod offers;
mod options;
mod outbox;
mod progress;
mod proposals;
mod quarantine;
mod reconfigure;
mod record;
mod removal;
mod status;
mod stored;
mod tombstone;
mod transfer;
mod voting;

use gritmesh_runtime::{Instant, NodeId, ShardId};

pub use codec::{CommandReadError, LogCodec, WholeCommands};
use consensus::Consensus;
use full_followers::FullFollowers;
use hibernation::{Hibernation, tick_after};
pub use inspection::KeptCommands;
use installation::Installation;
use lease::Lease;
pub use limits::ReplicaLimits;
pub use member::{Config, MEMBERS_MAX, MemberRole, ReplicaId, ShardMember};
use member::{Reconfiguration, ReconfigureStep};
pub use message::{MessageError, MessageHeader};
use offers::Offers;
pub use options::{COMMAND_BYTES_MAX, ReplicaOptions, ReplicaSetup};
use outbox::Outbox;
pub use progress::{AppliedRecord, Committed, Progress, Role, SnapshotMeta};
use proposals::Proposals;
pub use quarantine::{QuarantineAction, QuarantinedReplica};
use reconfigure::{Next, best_transferee, next_epoch, next_step, possible_transferees, wanted_voters};
use record::Field;
pub use record::{RestoreError, Stored};
use removal::Removal;
pub use status::{
    FollowerStatus, InstallError, ProposeError, ReconfigureError, Reconfigured, ReplicaStatus, TransferError,
};
pub use tombstone::Tombstone;
use transfer::{IncomingTransfer, LastTransfer};

/// One shard's replicated log on one node.
pub struct Replica {
    consensus: Consensus,
    outbox: Outbox,
    lease: Lease,
    offers: Offers,
    installation: Installation,
    hibernation: Hibernation,
    proposals: Proposals,
    last_transfer: LastTransfer,
    incoming_transfer: IncomingTransfer,
    full_followers: FullFollowers,
    /// The latest time that a caller has passed in.
    now: Instant,
    next_tick: Instant,
    announced: Role,
    removal: Removal,
    /// Whether [`Self::advance`] must return a [`Progress`] even if the `raft` library reports nothing new.
    dirty: bool,
}

impl Replica {
    /// Creates the first replica of a new shard. It is the only voter and leads immediately.
    pub fn bootstrap(setup: ReplicaSetup, now: Instant) -> Self {
        let (stored, changes) = Stored::bootstrap(&setup);
        let mut first = Self::new(setup, stored, now, now);
        changes.into_iter().for_each(|change| first.outbox.write(change));
        first.consensus.campaign();
        first
    }

    /// Creates an empty replica with the id `replica`. It waits for messages of the shard's leader.
    pub fn join(setup: ReplicaSetup, replica: ReplicaId, now: Instant) -> Self {
        let (stored, identity) = Stored::joined(setup.shard, replica);
        let mut joined = Self::new(setup, stored, now, now);
        joined.outbox.write(identity);
        joined
    }

    /// Restores the replica after a restart.
    pub fn restore(setup: ReplicaSetup, stored: Stored, now: Instant) -> Self {
        // The replica may have promised a leader not to vote, and it has forgotten the promise. So it waits
        // for one election timeout before it votes. A sole voter need not wait, because no other replica can
        // lead. A replica without a term has made no promise.
        let alone = stored.config.is_sole_voter(stored.replica);
        let may_have_promised =
            stored.hard.term > 0 && !alone && !setup.options.sabotage.votes_after_restart();
        let no_override_until = if may_have_promised { now + setup.options.election_timeout() } else { now };
        let mut restored = Self::new(setup, stored, no_override_until, now);
        if alone {
            restored.consensus.campaign();
        }
        restored
    }

    fn new(setup: ReplicaSetup, stored: Stored, no_override_until: Instant, now: Instant) -> Self {
        Self {
            outbox: Outbox::new((stored.hard.term, stored.hard.vote), setup.limits.parked),
            lease: Lease::new(setup.options.election_timeout(), no_override_until, setup.limits.rounds),
            offers: Offers::default(),
            installation: Installation::default(),
            hibernation: Hibernation::new(now),
            proposals: Proposals::default(),
            last_transfer: LastTransfer::default(),
            incoming_transfer: IncomingTransfer::default(),
            full_followers: FullFollowers::default(),
            now,
            next_tick: tick_after(now, setup.options.tick),
            announced: Role::Follower { leader: None },
            removal: Removal::new(now),
            dirty: false,
            consensus: Consensus::new(setup, stored),
        }
    }

    /// The shard whose log this is.
    pub fn shard(&self) -> ShardId {
        self.consensus.setup().shard
    }

    /// The id of this replica.
    pub fn id(&self) -> ReplicaId {
        self.consensus.id()
    }

    /// When [`Self::handle_tick`] is due; `None` while the replica hibernates, and after its removal.
    pub fn next_deadline(&self) -> Option<Instant> {
        (!self.removal.is_removed() && !self.hibernation.is_hibernating()).then_some(self.next_tick)
    }

    /// Reports that time has passed. A late call still counts as one tick. Otherwise a node that stalled
    /// would count the stall as silence of the other replicas.
    pub fn handle_tick(&mut self, now: Instant) {
        if self.next_deadline().is_none_or(|deadline| now < deadline) {
            return;
        }
        self.observe_time(now);
        self.next_tick = tick_after(now, self.consensus.setup().options.tick);
        self.consensus.stay_leader_without_quarantined();
        self.last_transfer.handle_tick(self.now, &mut self.consensus);
        self.lease.handle_tick(self.now, self.consensus.raft().raft_log.committed);
        let may_campaign = self.lease.may_vote(now, None) && self.is_persisted();
        if !self.consensus.would_campaign() || may_campaign {
            self.consensus.call(|raw| raw.tick());
        }
        self.leave_joint();
        self.offers.handle_tick(self.now, &mut self.consensus);
        self.proposals.handle_tick(self.now, &self.consensus, &self.lease);
        self.hibernate_if_idle();
        self.removal.query_if_leaderless(self.now, &self.consensus, &mut self.outbox);
    }

    /// Proposes a command, and returns the index and the term of its entry. Once the command is committed, a
    /// [`Progress`] contains it with `own` set. If the [`Role`] changes first, the command may be lost.
    ///
    /// # Errors
    /// If the command was not accepted, for a reason in [`ProposeError`]. It is then never committed.
    pub fn propose(&mut self, command: Vec<u8>) -> Result<(u64, u64), ProposeError> {
        if !self.is_leader() {
            return Err(ProposeError::NotLeader { leader: self.consensus.leader() });
        }
        if self.consensus.is_transferring() {
            return Err(ProposeError::Transferring);
        }
        let position = self.proposals.add(command, &self.consensus)?;
        self.wake(self.now);
        Ok(position)
    }

    /// Truncates the log up to `index`, except for entries that followers may need. The entries' effects
    /// must be on disk or in a batch that is being written. Returns whether the log was truncated.
    pub fn compact(&mut self, index: u64) -> bool {
        if self.removal.is_removed() || self.installation.is_under_way() {
            return false;
        }
        let is_fetched = self.consensus.leads() && self.offers.is_any_catching_up(&self.consensus);
        let Some((from, to)) = self.consensus.truncate_log(index, is_fetched) else { return false };
        let (shard, (base, term)) = (self.shard(), self.consensus.log().base());
        self.outbox.write(record::delete_entries(shard, from, to));
        self.outbox.write(record::put_field(shard, Field::Base, |writer| writer.u64(base).u64(term)));
        true
    }

    /// The end of the lease: no other replica can lead before then. `None` if this replica does not lead, is
    /// transferring leadership, hibernates, or has had no recent answers from a quorum.
    pub fn lease(&self) -> Option<Instant> {
        if !self.is_leader() || self.consensus.is_transferring() || self.hibernation.is_hibernating() {
            return None;
        }
        let end = self.lease.end(self.confirmed()?);
        if self.consensus.setup().options.sabotage.extends_leases() {
            return Some(end + self.consensus.setup().options.election_timeout());
        }
        (end > self.now).then_some(end)
    }

    /// When this leader sent the newest heartbeat round that a quorum has answered.
    fn confirmed(&self) -> Option<Instant> {
        let members = self.consensus.members();
        self.lease.confirmed(self.now, self.id(), members.config(), members.quarantined())
    }

    /// Takes one step towards a new set of voters. The caller repeats the call until it returns
    /// [`Reconfigured::Done`]. The leader never removes itself.
    ///
    /// # Errors
    /// If this replica does not lead or is transferring leadership, or the target is invalid.
    pub fn reconfigure(&mut self, now: Instant, target: &[NodeId]) -> Result<Reconfigured, ReconfigureError> {
        let mut wanted = wanted_voters(target)?;
        if !self.is_leader() || self.consensus.is_transferring() {
            return Err(ReconfigureError::NotLeader);
        }
        self.observe_time(now);
        let removes_self = wanted.insert(self.consensus.setup().me);
        if self.consensus.raft().has_pending_conf() {
            return Ok(Reconfigured::Waiting);
        }
        if self.consensus.config().joint {
            return Ok(if self.leave_joint() { Reconfigured::Proposed } else { Reconfigured::TransferFirst });
        }
        Ok(match next_step(self.now, &self.consensus, &self.lease, &wanted) {
            Next::Step(step) => self.propose_change(step),
            Next::CatchingUp(behind) => Reconfigured::CatchingUp(behind),
            Next::Unanswered => {
                // The leader must wake: while it hibernates it sends no heartbeats, so the desired voters
                // would never answer.
                self.wake(now);
                Reconfigured::Waiting
            }
            Next::Done if removes_self => Reconfigured::TransferFirst,
            Next::Done => Reconfigured::Done,
        })
    }

    fn propose_change(&mut self, step: ReconfigureStep) -> Reconfigured {
        self.wake(self.now);
        self.flush();
        let change = Reconfiguration { epoch: next_epoch(&self.consensus), step };
        // The `raft` library refuses a change only if too many proposals are uncommitted. The caller retries.
        let proposed = self.consensus.call(|raw| raw.propose_conf_change(change.encode(), change.to_raft()));
        if proposed.is_ok() { Reconfigured::Proposed } else { Reconfigured::Waiting }
    }

    /// Proposes to leave an applied joint configuration. Returns false if this leader must transfer leadership first.
    fn leave_joint(&mut self) -> bool {
        let (consensus, config) = (&self.consensus, self.consensus.config());
        let is_busy = consensus.raft().has_pending_conf() || consensus.is_transferring();
        if !self.is_leader() || !config.joint || is_busy {
            return true;
        }
        let stays = config.member(self.id()).is_some_and(|me| me.role != MemberRole::Leaving);
        if stays {
            self.propose_change(ReconfigureStep::LeaveJoint);
        } else if let Some(node) = best_transferee(self.now, consensus, &self.lease) {
            self.transfer(self.now, node).expect("a leader can transfer leadership to a voter");
        }
        stays
    }

    /// Whether this replica leads and a member is in quarantine. [`Self::reconfigure`] removes this member.
    pub fn has_quarantined_members(&self) -> bool {
        self.consensus.leads() && !self.consensus.members().quarantined().is_empty()
    }

    /// Whether this replica leads, and sends entries to full voters because those with room do not keep up.
    pub const fn needs_full_followers(&self) -> bool {
        self.full_followers.is_majority_overdue()
    }

    /// Whether the voter on `node` answers this leader and has caught up. If not, a leadership transfer to it
    /// would fail and leave the shard without a leader for a while. This call wakes a hibernating voter,
    /// which may then answer soon.
    pub fn can_transfer_to(&mut self, now: Instant, node: NodeId) -> bool {
        self.observe_time(now);
        let voter = possible_transferees(&self.consensus).find(|it| it.node == node).map(|it| it.replica);
        let Some(replica) = voter.filter(|_| self.consensus.leads()) else { return false };
        self.full_followers.prepare_transfer(self.now, replica);
        if !self.lease.is_answered_by(self.now, replica) {
            self.wake(now);
            return false;
        }
        self.consensus.has_caught_up(replica) && self.last_transfer.is_possible_for(replica, &self.consensus)
    }

    /// Reports that the caller has taken the snapshot that [`Progress::snapshot_wanted`] requested for followers.
    pub fn handle_snapshot_taken(&mut self, index: u64, term: u64, config: Config) {
        if !self.removal.is_removed() {
            self.offers.handle_taken(SnapshotMeta { index, term, config }, &mut self.consensus);
        }
    }

    /// Reports that a follower cannot get a snapshot now. The follower's next message causes another request.
    pub fn handle_snapshot_failed(&mut self, to: NodeId) {
        if !self.removal.is_removed() {
            self.offers.handle_failure(to, &mut self.consensus);
        }
    }

    /// Withdraws the offered snapshot if `is_kept` returns false for its index, because the caller has
    /// dropped it. A follower that still needs a snapshot is offered a new one.
    pub fn withdraw_offer_unless(&mut self, is_kept: impl FnOnce(u64) -> bool) {
        if self.consensus.log().offered().is_some_and(|meta| !is_kept(meta.index)) {
            self.consensus.log_mut().offer(None);
        }
    }

    /// Reports that this node has fetched a snapshot. The caller writes the snapshot in one batch with the
    /// changes that the next [`Replica::advance`] returns.
    ///
    /// # Errors
    /// If the snapshot is no longer needed, or this replica is not a member in the snapshot's configuration.
    pub fn install(&mut self, now: Instant, meta: SnapshotMeta) -> Result<(), InstallError> {
        if self.removal.is_removed() {
            return Err(InstallError::NotNeeded);
        }
        self.installation.begin(meta, &mut self.consensus)?;
        self.observe_time(now);
        Ok(())
    }

    /// The current status of the replica.
    pub fn status(&self) -> ReplicaStatus {
        ReplicaStatus::of(&self.consensus, &self.offers, self.announced, self.hibernation.is_hibernating())
    }

    /// The tombstone to write when this replica is destroyed.
    pub fn tombstone(&self) -> Tombstone {
        self.removal.tombstone(&self.consensus)
    }

    /// Puts this replica into quarantine. Its records are damaged, so the caller must drop the replica.
    pub fn quarantined(&self) -> QuarantinedReplica {
        QuarantinedReplica::of(self.consensus.setup(), self.id(), self.consensus.config())
    }

    /// Whether this replica leads, and a `Progress` has reported this role to the caller in the current term.
    fn is_leader(&self) -> bool {
        let term = self.consensus.raft().term;
        !self.removal.is_removed() && self.consensus.leads() && self.announced == (Role::Leader { term })
    }

    /// Whether the whole log is durable. The `raft` library requires that when the replica starts an election.
    fn is_persisted(&self) -> bool {
        self.consensus.is_log_persisted() && !self.installation.is_writing()
    }

    fn observe_time(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }
}

#[cfg(test)]
mod tests;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;
