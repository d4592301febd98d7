//! The limits of actors in memory, each with its reason.

use std::time::Duration;

use gritmesh_runtime::limits;

limits! {
    /// Limits of actors in memory.
    pub struct ActorLimits in "actor" {
        /// Maximum number of turns that an actor runs on a caller's thread before it moves to its own task.
        /// The task yields after the same number of turns. A high value makes scheduling cheap, and a low
        /// value is fair to other actors.
        turns_at_once: u32 = 64, small ["1", "2"];
        /// Maximum length of a chain of nested calls on one stack. A longer chain continues in a task.
        inline_links: usize = 8, small ["0", "1"];
        /// Maximum number of pending commits of one actor. At this limit, the actor's next turn waits, unless it is a
        /// query. The default equals the default capacity of a mailbox. If an actor reaches the limit, the store is too
        /// slow. Further steps would only increase the work that is lost if a step is refused.
        outstanding: usize = 1_000, small ["1", "3"];
        /// Maximum number of queries of one actor that wait, for example for another actor, while other handlers
        /// of the actor run. Each such query has its own copy of the plain fields, of up to 1 MiB. When the limit
        /// is reached, further queries do not run while a handler waits.
        waiting_queries: u16 = 16, small ["0", "1"];
        /// Upper limit for the mailbox capacity of every actor type. The default has no effect, so in production only
        /// the capacity of each type applies.
        mailbox: usize = usize::MAX, small ["1", "4"];
        /// A mailbox is full while its encoded arguments have more bytes than this. So it exceeds the limit by at most
        /// one message, and a message of any size fits into an empty mailbox. The default is four times what one shard
        /// delivers at once. With the capacity alone, one slow actor could hold gigabytes.
        mailbox_bytes: u32 = 64 << 20, small ["0", "2000"];
        /// Upper limit for the time that an idle actor of any type stays in memory. The default, `u32::MAX` seconds,
        /// has no effect, so in production only the idle time of each type applies.
        idle_after: Duration = Duration::from_secs(u32::MAX as u64), small ["0s"];
    }
}
