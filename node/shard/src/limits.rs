//! All limits of this crate in one struct.

use gritmesh_runtime::{LimitSet, NamedLimit};

use crate::backoff::BackoffLimits;
use crate::delivery::{DeliveryLimits, OutboxLimits};
use crate::forgetting::ForgettingLimits;
use crate::history::HistoryLimits;
use crate::page::ReadLimits;
use crate::reminders::ReminderLimits;
use crate::state::StateLimits;
use crate::transfer::TransferLimits;

/// Limits of a shard's state machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardLimits {
    /// Limits of delivery.
    pub delivery: DeliveryLimits,
    /// Limits of reminders.
    pub reminders: ReminderLimits,
    /// Limits of the backoff between attempts.
    pub backoff: BackoffLimits,
    /// Limits of the state.
    pub state: StateLimits,
    /// Limits of histories.
    pub history: HistoryLimits,
    /// Limits of reads.
    pub read: ReadLimits,
    /// Limits of transfers.
    pub transfer: TransferLimits,
    /// Limits of the outbox.
    pub outbox: OutboxLimits,
    /// Limits of the forgetting of peers.
    pub forgetting: ForgettingLimits,
}

impl LimitSet for ShardLimits {
    fn each(&mut self, see: &mut dyn FnMut(NamedLimit<'_>)) {
        self.delivery.each(see);
        self.reminders.each(see);
        self.backoff.each(see);
        self.state.each(see);
        self.history.each(see);
        self.read.each(see);
        self.transfer.each(see);
        self.outbox.each(see);
        self.forgetting.each(see);
    }
}
