//! The limits of a replica, each with the reason for its value.

use std::time::Duration;

use gritmesh_runtime::limits;

limits! {
    /// Limits of a replica.
    pub struct ReplicaLimits in "replica" {
        /// Maximum number of append messages in flight to one follower: enough to fill a link of 10 ms at 1 GB/s
        /// with full messages.
        inflight: usize = 64, small ["2", "8"];
        /// Maximum bytes of entries in one message. Larger messages have less overhead, but delay the
        /// heartbeats behind them longer.
        message_bytes: usize = 256 * 1024, small ["2000"];
        /// Maximum bytes of uncommitted proposals. Above this limit proposals are refused as full.
        uncommitted_bytes: usize = 16 * 1024 * 1024, small ["100000"];
        /// Maximum bytes of commands in one [`Progress`](super::Progress), so that applying them never blocks the
        /// event loop for long.
        committed_bytes: usize = 1024 * 1024, small ["1", "500"];
        /// Maximum number of applied entries that are kept in memory and on disk for followers that lack
        /// them. The limit must cover the entries that are written while a follower stalls or reconnects.
        kept_entries: usize = 4096, small ["50", "200"];
        /// Maximum bytes of the applied entries that are kept for followers. 64 shards keep at most 256 MiB for them,
        /// and only while followers lag.
        kept_bytes: usize = 4 * 1024 * 1024, small ["400000"];
        /// Until a follower has fetched a snapshot and caught up, `kept_bytes` is multiplied by this number, and
        /// `kept_entries` does not apply. Otherwise the log could be truncated meanwhile, and the
        /// follower would need yet another snapshot.
        kept_while_pulling: usize = 8, small ["1"];
        /// A log is truncated by at least this many entries at a time, because each truncation writes a
        /// record. Fewer entries suffice if they take more than `kept_bytes`. So a log holds at most that many bytes
        /// of entries that it need not keep.
        cut_entries: u64 = 64, small ["1", "5"];
        /// A learner that lacks at most this many entries may become a voter. Under load, a healthy learner lags
        /// that far because of the entries in flight.
        caught_up_entries: u64 = 256, small ["30"];
        /// A sole voter slows down for its learners only if their current speed lets them catch up within this many
        /// election timeouts. That is a minute by default. The shard refuses some commands meanwhile.
        throttle_elections: u64 = 100, small ["50"];
        /// A sole voter stops slowing down once its learners were too slow for this many election timeouts in a row.
        /// One lost message can stall a learner for a whole timeout, and the lag would then grow back.
        throttle_failed_checks: u32 = 3, small ["2"];
        /// Maximum number of messages that wait for the disk. Above this limit new messages are dropped, which
        /// Raft tolerates like a loss on the network. Even the small values for tests leave room for one vote
        /// request to each voter. With less room, every election would drop the same requests, and some voters
        /// would never be asked.
        parked: usize = 1024, small ["8", "20"];
        /// Maximum number of senders outside the configuration that a replica remembers, so that it can
        /// answer them. New members may send messages before this replica has applied the change that
        /// adds them. The limit allows two full sets of replicas.
        learned: usize = 16, small ["1"];
        /// Number of heartbeat rounds whose sending time is remembered. At ten rounds a second, they cover
        /// more time than a lease.
        rounds: usize = 64, small ["12"];
        /// A replica that has had no leader for this many election timeouts asks the other replicas whether it was
        /// removed.
        ask_after_elections: u32 = 8, small ["1"];
        /// If a follower has not installed a snapshot after this many election timeouts, the leader repeats the
        /// offer. The offer may have been lost, and repeating it costs almost nothing.
        offer_again_elections: u32 = 2, small ["1"];
        /// A shard hibernates after this long without a proposal. [`Duration::MAX`] disables hibernation.
        hibernate_after: Duration = Duration::from_secs(5), small ["200ms", "1s"];
    }
}
