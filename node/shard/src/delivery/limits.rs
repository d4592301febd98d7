//! The limits of delivery, each with its reason.

use std::time::Duration;

use gritmesh_runtime::limits;

limits! {
    /// Limits of delivery.
    pub struct DeliveryLimits in "delivery" {
        /// Maximum number of unacknowledged messages in flight for one pair. A round trip with its commit takes a few
        /// milliseconds, so fifty messages keep a receiver busy. Twenty senders with full windows still fit into the
        /// receiver's mailbox of a thousand messages.
        window: usize = 50, small ["1", "2", "3"];
        /// Message bodies in memory for one pair: the messages of the current window and of the next window.
        /// Other bodies stay on disk.
        bodies_per_pair: usize = 2 * 50, small ["1", "2", "4"];
        /// Message bodies in memory for one shard. The limit is enough for forty pairs at full speed; other
        /// pairs take turns.
        bodies_per_shard: usize = 4_096, small ["1", "3", "8"];
        /// Maximum size of the message bodies in memory for one shard, in bytes. A node leads about twenty shards of a
        /// small cluster, so the node's total stays below half a gibibyte. A message is never split, so the bodies may
        /// exceed the limit by one message, plus one message for each running read from disk.
        body_bytes_per_shard: usize = 16 << 20, small ["1", "500"];
        /// Maximum number of concurrent reads of message bodies for one shard. A disk answers in well under a
        /// millisecond, so more reads would only fill its queue.
        loads_per_shard: usize = 8, small ["1"];
        /// When a pair has this many acknowledged messages, their rows are removed from the outbox
        /// immediately. One log entry removes them all.
        prune_at: u64 = 64, small ["1", "3"];
        /// How long acknowledged messages wait, so that many of them are removed from the outbox together.
        prune_after: Duration = Duration::from_millis(200), small ["0ms", "2s"];
        /// Timeout after which an unconfirmed removal from the outbox is proposed again. A commit is normally
        /// faster, so the timeout expires only if the proposal is lost.
        prune_again: Duration = Duration::from_secs(5), small ["20ms", "500ms"];
        /// Time without an acknowledgement after which the first message in flight is sent again. Unless the
        /// call is lost, its acknowledgement arrives sooner, even if the leader changes meanwhile.
        resend_min: Duration = Duration::from_secs(2), small ["5ms", "100ms"];
        /// Maximum time between two attempts if no answer arrives.
        resend_max: Duration = Duration::from_secs(30), small ["1s"];
        /// The first wait after a message has reached the receiver before its predecessor. During the wait, the other
        /// messages in flight may be refused, too. After the wait, all of them are sent again. The wait doubles each
        /// time until a message is acknowledged.
        early_min: Duration = Duration::from_millis(10), small ["1ms"];
        /// Maximum wait after a message arrived before its predecessor. The wait grows this long only if the
        /// outbox lacks the message that the receiver expects. The receiver then refuses all later messages.
        early_max: Duration = Duration::from_secs(30), small ["500ms"];
        /// Maximum number of pairs that retry together when routes change. The next group of this size follows after
        /// `route_burst_every`, so that a node that was unreachable does not receive its whole backlog in one burst.
        route_burst: usize = 256, small ["1", "4"];
        /// The time between two groups of pairs that retry when routes change.
        route_burst_every: Duration = Duration::from_millis(10), small ["50ms"];
    }
}
