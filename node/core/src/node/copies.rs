//! Copies of replicas and of pieces of large objects, which travel between nodes in the background.
//!
//! **Problem.** After a disk was lost or a node has joined, terabytes must be copied. At full speed, the copies would take
//! the disks and the network away from calls. At a low speed, the copies of an idle cluster would be incomplete for
//! days.
//!
//! **Design.** A node waits for a time slot before it sends a copy, and after it receives a copy. While the node serves
//! calls, it spaces the slots so that it stays within a rate limit, which is lower if the machine has no idle cores. An
//! idle node does not wait, and neither does an [urgent](Urgency::High) copy. An operator can set another rate, which
//! then always applies. A busy node also tells the placement to start copies of shards at intervals, because each copy
//! has a cost beyond its bytes.
//!
//! ```text
//!   shard's state   read a chunk ─► wait ─► send ······► check ─► wait ─► ask for more
//!   pieces          read a piece ─► wait ─► send ······► write
//! ```
//!
//! **Deliberately absent.** A common rate for the cluster: no node knows how busy the others are. A limit for the pieces
//! that a node receives: their senders wait, and uploads use the same messages.

mod activity;
mod pace;
mod replicas;
mod round;
pub(super) mod state;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use parking_lot::Mutex;

pub(super) use replicas::missing_replicas;

use super::Node;
use crate::control;
use crate::options::CopyRate;
use crate::status::CopyStatus;
use pace::Pace;

/// The priority of a copy. With `Low`, the copy waits for the rate limit, so that calls come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    Low,
    /// The copy is a chunk of a snapshot whose transfer has failed before. All chunks must arrive while the leader's
    /// log still has the entries after the snapshot. At the limited rate, the transfer would fail and restart forever.
    High,
}

impl Urgency {
    pub(super) const fn of_chunk(is_retry: bool) -> Self {
        if is_retry { Self::High } else { Self::Low }
    }
}

/// Waits until this node may send a copy of this size.
pub(super) async fn wait_to_send(node: &Node, bytes: usize, urgency: Urgency) {
    wait(node, &node.transfers.copies.sending, bytes, urgency).await;
    node.metrics.storage.copied_bytes.inc_by(bytes as u64);
}

/// Waits until this node may continue after it has received a copy of this size.
pub(super) async fn wait_to_receive(node: &Node, bytes: usize, urgency: Urgency) {
    wait(node, &node.transfers.copies.receiving, bytes, urgency).await;
}

async fn wait(node: &Node, pace: &Mutex<Pace>, bytes: usize, urgency: Urgency) {
    if urgency == Urgency::High && node.options.copy_rate == CopyRate::Adaptive {
        return;
    }
    let now = node.environment.clock.now();
    // A chunk that waits longer than its timeout is requested again, and is urgent from then on. So a long queue gets
    // the full rate.
    let is_queue_long = pace.lock().free_at() > now + node.options.limits.pulls.again / 2;
    let limit = limit_per_second(node, is_queue_long);
    let turn = pace.lock().reserve(now, bytes, limit);
    if turn > now {
        node.environment.spawn.sleep_until(turn).await;
    }
}

/// The number of bytes that this node may copy in a second now, in each direction. `None` if there is no limit.
fn limit_per_second(node: &Node, is_queue_long: bool) -> Option<u64> {
    match node.options.copy_rate {
        CopyRate::Adaptive => {
            node.transfers.copies.activity.lock().limit(node.options.limits.copies.busy_bytes, is_queue_long)
        }
        CopyRate::Limited(bytes) => Some(bytes),
        CopyRate::Unlimited => None,
    }
}

/// Measures how busy this node is. Must be called every second.
pub(super) fn measure_activity(node: &Node) {
    let metrics = &node.metrics;
    let calls = metrics.received.get() + metrics.direct_calls.get() + metrics.committed.get();
    let sent_bytes = metrics.storage.copied_bytes.get();
    let percent = (node.options.copy_percent)();
    let mut activity = node.transfers.copies.activity.lock();
    activity.use_only(percent);
    let was_busy = activity.is_busy();
    activity.second(calls, sent_bytes, node.options.limits.copies.busy_calls);
    let is_busy = activity.is_busy();
    drop(activity);
    if is_busy != was_busy && node.options.copy_rate != CopyRate::Unlimited {
        node.machines.tell_control(control::Event::Busy(is_busy));
    }
}

/// The status of the copies that this node must still send to other nodes.
pub(super) fn status(node: &Node) -> CopyStatus {
    let missing = missing_replicas(node);
    let missing = || missing.values().flatten();
    let (pieces, piece_bytes) = node.transfers.copies.round.lock().left();
    // The lock must be released here, because `limit_per_second` takes it again.
    let bytes_per_second = node.transfers.copies.activity.lock().sent_per_second();
    CopyStatus {
        replicas: missing().count() as u64,
        replica_bytes: missing().map(|copy| copy.left_bytes).sum(),
        pieces,
        piece_bytes,
        bytes_per_second,
        limit_per_second: limit_per_second(node, false),
    }
}
