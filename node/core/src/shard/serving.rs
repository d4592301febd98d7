//! Decides when the actors of a shard may run: only while this replica leads, and only after all actors of an
//! earlier leadership have left memory.
//!
//! ```text
//!         becomes leader           state on the disk, old actors evicted
//!   Inactive ───────► Activating ──────────────────────────────────────► Active
//!      ▲                  ▲         the transfer to another node fails     │ transfer starts, or
//!      │                  └──────────────────────────────── Draining ◄─────┘ leadership is lost
//!      └────────────────────────────────────────────────────────┘ actors evicted, another node leads
//! ```

use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId};

/// How this node handles calls for a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Another node serves the shard.
    Inactive,
    /// This node is about to serve the shard.
    Activating,
    /// This node serves the shard, so calls are delivered to its actors.
    Active,
    /// This node is about to give the shard away. Running calls finish, and new calls wait.
    Draining,
}

impl Phase {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Inactive => "does not serve",
            Self::Activating => "is about to serve",
            Self::Active => "serves",
            Self::Draining => "finishes its calls",
        }
    }
}

/// Whether and how this node serves a shard.
#[derive(Debug)]
pub(super) struct Serving {
    leads: bool,
    phase: Phase,
    eviction: Eviction,
    /// The index of the log entry whose changes must be on the disk before actors may be loaded.
    readable_from: u64,
    /// The leadership transfer that runs, or that starts once no actor is in memory.
    transfer: Option<LeadershipTransfer>,
    /// The last reported end of this node's lease.
    lease: Instant,
    /// Since when this replica has known no leader.
    leaderless_since: Option<Instant>,
}

#[derive(Debug)]
struct LeadershipTransfer {
    to: NodeId,
    /// If the transfer has not begun by this time, it is cancelled and the shard is served here again. `None` while
    /// handlers still run: the shard could not be served before they end, and a cancellation would refuse their steps.
    until: Option<Instant>,
    /// Whether all actors have left memory and the replica has started the transfer.
    begun: bool,
}

/// The removal of the shard's actors from memory. Until it has ended, some of them may still run.
#[derive(Debug)]
struct Eviction {
    /// The number of running evictions. Each removes the actors that were in memory when it started.
    rounds: u32,
    /// Whether a call was delivered since the last eviction started. If so, its actor needs another eviction.
    has_delivered: bool,
}

/// How this node handles a call for an actor of a shard.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The call is delivered here.
    Deliver,
    /// The call waits until its actor's last steps are on the disk, because the actor is loaded from the disk.
    Unpersisted,
    /// The call waits until the shard is served, here or elsewhere.
    Moving,
    /// Another node serves the shard.
    Elsewhere,
}

/// Whether the shard's actors have left memory after an eviction.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Evicted {
    /// Another eviction is still running.
    Waits,
    /// Actors were activated during the eviction, so they must be evicted, too.
    Again,
    /// No actor is in memory.
    Done,
}

/// Whether this node can start to serve a shard.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ActivationCheck {
    /// Another node leads, old actors are still in memory, or the shard is already served.
    No,
    /// The shard's state must reach the disk first, because actors are loaded from there.
    Unpersisted,
    Yes,
}

impl Eviction {
    fn begin(&mut self) {
        *self = Self { rounds: self.rounds + 1, has_delivered: false };
    }

    const fn is_under_way(&self) -> bool {
        self.rounds > 0
    }
}

impl Serving {
    /// Creates the state of a replica that does not lead. `rounds` evictions of earlier replicas are still running.
    pub(super) const fn after(rounds: u32) -> Self {
        Self {
            leads: false,
            phase: Phase::Inactive,
            eviction: Eviction { rounds, has_delivered: false },
            readable_from: 0,
            transfer: None,
            lease: Instant::ZERO,
            leaderless_since: None,
        }
    }

    /// Records that this node has become the leader. Its state contains all entries up to `applied_to`.
    pub(super) const fn start_leading(&mut self, applied_to: u64) {
        self.leads = true;
        self.activate_from(applied_to);
    }

    const fn activate_from(&mut self, applied_to: u64) {
        self.readable_from = applied_to;
        self.phase = Phase::Activating;
    }

    /// Records an applied log entry. In the phase `Activating`, the leader must not start to serve until this entry's
    /// changes are on the disk, because it then reads all messages and reminders from there. This matters after a
    /// failed leadership transfer: the phase is `Activating` again, and steps from before the transfer may still
    /// commit.
    pub(super) fn handle_applied(&mut self, index: u64) {
        if self.phase == Phase::Activating {
            self.readable_from = index;
        }
    }

    /// Whether calls can be delivered now, with the state on the disk up to `persisted_to`.
    pub(super) fn can_activate(&self, persisted_to: u64) -> ActivationCheck {
        let may = self.leads && self.phase == Phase::Activating && !self.eviction.is_under_way();
        if !may {
            return ActivationCheck::No;
        }
        if persisted_to < self.readable_from {
            return ActivationCheck::Unpersisted;
        }
        ActivationCheck::Yes
    }

    /// Whether the state on the disk contains all entries from before this leadership. Until it does, the state must
    /// not be sent to another replica as a snapshot. It may list steps whose packs are already gone, and still lack the
    /// log entry that cuts these steps.
    pub(super) const fn is_readable(&self, persisted_to: u64) -> bool {
        persisted_to >= self.readable_from
    }

    pub(super) const fn activate(&mut self) {
        debug_assert!(!self.eviction.is_under_way(), "the actors of an earlier leadership have left memory");
        self.phase = Phase::Active;
    }

    /// Records that this node no longer leads. All actors must leave memory.
    pub(super) fn stop_leading(&mut self) {
        self.leads = false;
        self.phase = Phase::Draining;
        self.transfer = None;
        self.eviction.begin();
        self.lease = Instant::ZERO;
    }

    /// Starts to transfer the leadership to another replica. Calls wait from now on, and all actors leave memory
    /// first. Returns false if the shard is not served here or a transfer is running.
    pub(super) fn hand_over(&mut self, to: NodeId) -> bool {
        if self.phase != Phase::Active || self.transfer.is_some() {
            return false;
        }
        self.phase = Phase::Draining;
        self.eviction.begin();
        self.transfer = Some(LeadershipTransfer { to, until: None, begun: false });
        true
    }

    /// Decides how to handle a call. During a transfer, a call is still delivered if an eviction waits for its
    /// caller. That may be the eviction of another shard: two shards that leave together must not wait for each other.
    pub(super) fn admit(&mut self, is_awaited: impl FnOnce() -> bool) -> Admission {
        match self.phase {
            Phase::Inactive => Admission::Elsewhere,
            Phase::Activating => Admission::Moving,
            Phase::Active => Admission::Deliver,
            Phase::Draining => {
                // After the last eviction, the transfer waits for no handler, and no actor may be loaded any more.
                let may_deliver = self.transfer.is_some() && self.eviction.is_under_way();
                if !may_deliver || !is_awaited() {
                    return Admission::Moving;
                }
                // The call may activate its actor, which must then be evicted too.
                self.eviction.has_delivered = true;
                Admission::Deliver
            }
        }
    }

    /// Handles the end of an eviction. After the first one, a planned transfer must begin before `until`.
    pub(super) fn handle_evicted(&mut self, until: Instant) -> Evicted {
        self.eviction.rounds = self.eviction.rounds.saturating_sub(1);
        if self.eviction.is_under_way() {
            return Evicted::Waits;
        }
        if let Some(transfer) = &mut self.transfer {
            // Later evictions count towards the timeout: `deactivate` hooks that call each other would never end them.
            transfer.until.get_or_insert(until);
            if self.eviction.has_delivered {
                self.eviction.begin();
                return Evicted::Again;
            }
        }
        if !self.leads {
            self.phase = Phase::Inactive;
        }
        Evicted::Done
    }

    pub(super) const fn is_evicting(&self) -> bool {
        self.eviction.is_under_way()
    }

    /// Starts the planned transfer, if there is one, and returns the new leader. The caller must have no
    /// pending work.
    pub(super) fn begin_transfer(&mut self) -> Option<NodeId> {
        let transfer = self.transfer.as_mut().filter(|transfer| !transfer.begun)?;
        debug_assert!(!self.eviction.is_under_way(), "no actor runs on two nodes");
        transfer.begun = true;
        Some(transfer.to)
    }

    /// Lets the time for a transfer to the node `to` run out now. [`Self::expire_transfer`] must follow.
    pub(super) fn fail_transfer(&mut self, now: Instant, to: NodeId) {
        if let Some(transfer) = self.transfer.as_mut().filter(|transfer| transfer.to == to) {
            transfer.until = Some(now);
        }
    }

    /// Cancels a transfer that has not begun in time, or that the replica has given up (`keeps_lead`). Returns whether
    /// a transfer was cancelled. Only the replica ends a transfer that has begun: until then, the log refuses steps.
    pub(super) fn expire_transfer(&mut self, now: Instant, applied_to: u64, keeps_lead: bool) -> bool {
        let has_failed = |transfer: &mut LeadershipTransfer| {
            if transfer.begun { keeps_lead } else { transfer.until.is_some_and(|until| until <= now) }
        };
        let expired = self.transfer.take_if(has_failed).is_some();
        if expired {
            self.activate_from(applied_to);
        }
        expired
    }

    pub(super) const fn is_handing_over(&self) -> bool {
        self.transfer.is_some()
    }

    pub(super) fn transfer_deadline(&self) -> Option<Instant> {
        self.transfer.as_ref().filter(|transfer| !transfer.begun).and_then(|transfer| transfer.until)
    }

    /// Stores the end of the lease. Returns whether it has changed.
    pub(super) fn renew_lease(&mut self, until: Instant) -> bool {
        std::mem::replace(&mut self.lease, until) != until
    }

    /// Records whether a leader is known. When a leaderless period ends, returns its duration.
    pub(super) fn record_leader(&mut self, now: Instant, knows: bool) -> Option<Duration> {
        if !knows {
            self.leaderless_since.get_or_insert(now);
            return None;
        }
        self.leaderless_since.take().map(|since| now.saturating_since(since))
    }

    pub(super) const fn leads(&self) -> bool {
        self.leads
    }

    /// Whether steps may be proposed. Before the shard is served, only actors of an earlier leadership can
    /// make steps. They do not know the changes that other leaders have committed since then, so their steps
    /// are refused.
    pub(super) fn takes_steps(&self) -> bool {
        self.leads && self.phase != Phase::Activating
    }

    pub(super) const fn phase(&self) -> Phase {
        self.phase
    }

    pub(super) const fn lease(&self) -> Instant {
        self.lease
    }

    pub(super) const fn leaderless_since(&self) -> Option<Instant> {
        self.leaderless_since
    }
}
