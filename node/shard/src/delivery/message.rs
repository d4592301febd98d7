//! The inputs and effects of delivery.

use std::sync::Arc;

use gritmesh_actor::InvocationSource;
use gritmesh_runtime::{ActorAddress, Failure, Instant, ShardId};

use crate::backoff::Refusals;

/// A sender and a receiver. Messages of one pair stay in order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PairName {
    /// The actor whose step sends the message. The leader of its shard delivers the message.
    pub sender: ActorAddress,
    /// The actor whose step processes the message.
    pub receiver: ActorAddress,
}

/// The first pending message of a pair, with the reason why it is pending.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingMessage {
    /// The pair to which the message belongs.
    pub pair: PairName,
    /// The message's sequence number in its pair.
    pub sequence: u64,
    /// The number of later messages of the pair that are pending too.
    pub behind: u64,
    /// The time at which this node learned that the message was pending.
    pub since: Instant,
    /// The failure of the last attempt, without the application's data.
    pub failure: Option<Failure>,
    /// A description of the event that the message waits for.
    pub waits_for: &'static str,
}

/// A message of a committed step that its receiver has not acknowledged: a row of the outbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingMessage {
    /// The actor whose committed step has sent the message.
    pub sender: ActorAddress,
    /// The actor that must process the message.
    pub receiver: ActorAddress,
    /// The message's sequence number: one more than that of the pair's previous message.
    pub sequence: u64,
    /// The id of the message's object.
    pub id: [u8; 32],
    /// The method that the receiver runs.
    pub method: Arc<str>,
    /// The arguments of the method, as a MessagePack array.
    pub arguments: Arc<[u8]>,
}

impl PendingMessage {
    /// The message's sender and receiver.
    pub fn pair(&self) -> PairName {
        PairName { sender: self.sender.clone(), receiver: self.receiver.clone() }
    }

    /// The message's origin, by which the receiver detects duplicates. `refusals` says how often the handler refused
    /// the message. `held_from` and `log_index` come from [`DeliveryEffect::Send`].
    pub fn origin(&self, refusals: u32, (held_from, log_index): (u64, u64)) -> InvocationSource {
        InvocationSource::Message {
            from: self.sender.clone(),
            sequence: self.sequence,
            id: self.id,
            refusals,
            held_from,
            log_index,
            arguments: None,
        }
    }

    /// Approximate memory of the message's body, in bytes.
    pub(crate) fn body_bytes(&self) -> usize {
        self.method.len() + self.arguments.len()
    }
}

/// An action that delivery requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryEffect {
    /// Route the message as a call with [`PendingMessage::origin`], then call `handle_acknowledged` or
    /// `handle_refused`.
    Send {
        /// The shard of the sender.
        shard: ShardId,
        /// The message to send.
        message: Arc<PendingMessage>,
        /// How often the receiver's handler has refused the message.
        refusals: Refusals,
        /// The sequence number of the pair's first message that the receiver has not acknowledged.
        held_from: u64,
        /// The last entry of the shard's log that is applied completely.
        log_index: u64,
    },
    /// Propose the removal of outbox rows. A lost proposal does no harm: the next proposal includes these rows, or a
    /// new leader sends the messages again and then removes them.
    Prune {
        /// The shard of the sender.
        shard: ShardId,
        /// The pair whose rows to remove.
        pair: PairName,
        /// The last sequence number to remove. All earlier rows are removed too.
        up_to: u64,
    },
    /// Read rows of the outbox and pass them to `handle_loaded`. Pass no rows if the read fails.
    Load {
        /// The shard of the sender.
        shard: ShardId,
        /// The pair whose rows to read.
        pair: PairName,
        /// The first sequence number to read.
        from_sequence: u64,
        /// The maximum number of rows.
        limit: usize,
    },
    /// The message itself makes the receiver's handler fail, for example with a panic or a trap. The receiver
    /// should be paused after [`ATTEMPTS_BEFORE_PAUSE`](crate::ATTEMPTS_BEFORE_PAUSE) such failures.
    Failing {
        /// The shard of the sender.
        shard: ShardId,
        /// The pair to which the message belongs.
        pair: PairName,
        /// The sequence number of the message.
        sequence: u64,
        /// The method of the message. Empty if the message is no longer in memory.
        method: Arc<str>,
        /// The number of such failures since the receiver last processed a message of the pair or was paused.
        attempts: u32,
        /// The failure of the last attempt.
        failure: Failure,
    },
}
