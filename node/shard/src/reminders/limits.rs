//! The limits of reminders, each with its reason.

use std::time::Duration;

use gritmesh_runtime::limits;

limits! {
    /// Limits of reminders.
    pub struct ReminderLimits in "reminders" {
        /// Firings in flight for one shard. Each firing is a call and a step. After an outage, all missed reminders
        /// are due at once, and more firings would displace the calls of users. Further reminders wait.
        firings_per_shard: usize = 64, small ["1", "2"];
        /// With this many firings in flight for one actor, no further reminder of the actor fires, except for
        /// retries. An actor runs one message at a time, so a slow one would otherwise occupy all firings of
        /// its shard.
        firings_per_actor: usize = 16, small ["1"];
        /// Maximum number of firings in flight for one shard that are retries, so that failing reminders
        /// leave room for others.
        retries_per_shard: usize = 32, small ["1"];
        /// Maximum number of dead letters from outside in one shard. A leader reads them all, and keeps up to five
        /// kilobytes of each in memory until an operator handles the letter.
        letters_per_shard: usize = 10_000, small ["1", "3"];
        /// Timeout after which an unanswered firing is retried. If the first attempt did run, the actor detects the
        /// duplicate. The timeout is longer than the deadline of a call, so it rarely expires.
        silence: Duration = Duration::from_secs(60), small ["20ms", "1s"];
    }
}
