//! The limits of reminders, each with its reason.

use std::time::Duration;

use gritmesh_runtime::limits;

limits! {
    /// Limits of reminders.
    pub struct ReminderLimits in "reminders" {
        /// Maximum number of firings in flight for one shard. Further reminders wait. Each firing costs a
        /// call and a step. After an outage, all missed reminders are due together, and without a limit they
        /// would displace the calls of users.
        firings_per_shard: usize = 64, small ["1", "2"];
        /// Maximum number of firings in flight for one actor, including retries. An actor runs one message at a
        /// time, so without this limit a slow actor could use up `firings_per_shard`.
        firings_per_actor: usize = 16, small ["1"];
        /// Maximum number of retried firings in flight for one shard. The limit keeps failing reminders from
        /// blocking the other reminders.
        retries_per_shard: usize = 32, small ["1"];
        /// Maximum number of dead letters from outside in one shard. A leader reads them all, and keeps up to five
        /// kilobytes of each in memory until an operator handles the letter.
        letters_per_shard: usize = 10_000, small ["1", "3"];
        /// Further messages from outside are refused when the waiting ones of a shard have this size, or those of their
        /// actor a quarter of it. Every leader of the shard keeps them in memory, so too many would end one after the other.
        outside_bytes: usize = 64 * 1024 * 1024, small ["1000000"];
        /// Timeout after which an unanswered firing is retried. If the first attempt did run, the actor detects the
        /// duplicate. The timeout is longer than the deadline of a call, so it rarely expires.
        silence: Duration = Duration::from_secs(60), small ["20ms", "1s"];
    }
}
