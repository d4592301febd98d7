//! Messages that an operator has skipped: they become dead letters instead of running.
//!
//! **Problem.** A message that its receiver cannot process blocks all later messages of its sender, whatever the reason
//! is. Only a step of the receiver can remove the message from the queue.
//!
//! **Design.** The leader of the receiver's shard remembers the request. At the next attempt to deliver the message,
//! the receiver stores it as a dead letter, without running the handler. Some receivers cannot be activated: they are
//! paused, no build can read their state, or no node hosts their type. For these, the node itself makes the step that
//! stores the letter. That step does not need the state.
//!
//! **Deliberately absent.** Requests are not stored on disk. If the leader changes before the next attempt, the operator
//! repeats the request.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};

use gritmesh_actor::{Header, InvocationSource};
use gritmesh_runtime::ActorAddress;
use gritmesh_shard::outside_number;
use parking_lot::Mutex;

/// The maximum number of remembered skip requests. One command can make this many. At the limit, a new request replaces
/// the oldest one.
const SKIPPED_MAX: usize = 10_000;

/// A skipped message: receiver, sender, sequence number. Messages from outside have no sender.
type Skipped = (ActorAddress, Option<ActorAddress>, u64);

/// The messages that operators have skipped.
#[derive(Debug, Default)]
pub(super) struct Skips {
    /// Whether `requests` has an entry. Most nodes never get a request, so their deliveries need not take the lock.
    is_any: AtomicBool,
    requests: Mutex<Requests>,
}

/// The requests to skip messages. A request stays after its message has become a dead letter, because the step
/// that makes the letter may fail. Then the message arrives again.
#[derive(Debug, Default)]
struct Requests {
    all: BTreeSet<Skipped>,
    oldest_first: VecDeque<Skipped>,
}

impl Skips {
    /// Adds a message, which becomes a dead letter at the next attempt to deliver it.
    pub(super) fn add(&self, receiver: &ActorAddress, sender: Option<ActorAddress>, sequence: u64) {
        let mut requests = self.requests.lock();
        let skipped = (receiver.clone(), sender, sequence);
        if requests.all.insert(skipped.clone()) {
            requests.oldest_first.push_back(skipped);
        }
        if requests.oldest_first.len() > SKIPPED_MAX
            && let Some(oldest) = requests.oldest_first.pop_front()
        {
            requests.all.remove(&oldest);
        }
        self.is_any.store(true, Ordering::Relaxed);
    }

    pub(super) fn contains(
        &self,
        receiver: &ActorAddress,
        sender: Option<&ActorAddress>,
        sequence: u64,
    ) -> bool {
        self.is_any.load(Ordering::Relaxed)
            && self.requests.lock().all.contains(&(receiver.clone(), sender.cloned(), sequence))
    }

    /// Whether an operator has skipped this message.
    pub(super) fn include(&self, message: &Header) -> bool {
        match &message.origin {
            InvocationSource::Message { from, sequence, .. } => {
                self.contains(&message.address, Some(from), *sequence)
            }
            InvocationSource::Outside { name, .. } => {
                outside_number(name).is_some_and(|number| self.contains(&message.address, None, number))
            }
            InvocationSource::Call | InvocationSource::Keyed { .. } | InvocationSource::Reminder { .. } => {
                false
            }
        }
    }
}
