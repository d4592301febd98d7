//! The limits of a history, each with its reason.

use gritmesh_runtime::limits;

limits! {
    /// Limits of a history.
    pub struct HistoryLimits in "history" {
        /// Number of steps whose objects stay in memory before the history checks whether the oldest step is on
        /// disk. A check costs a read, and a step reaches the disk within a few milliseconds.
        steps_before_look: usize = 16, small ["0", "1", "3"];
        /// Size of the cache of objects that were read, in bytes. It is enough for the tree nodes that lead to a few
        /// hundred entries of large maps. When the cache is full, it is cleared, which costs some reads.
        recent_bytes: usize = 256 * 1024, small ["0", "1000"];
        /// Number of other actors whose last message stays in memory. A bank account, for example, exchanges
        /// messages with only a few actors. The last messages of further actors are read from disk.
        peers_kept: usize = 64, small ["1", "2"];
        /// Number of answers that stay in memory before the history checks whether the oldest are on disk.
        answers_before_look: usize = 16, small ["0", "1", "3"];
        /// Maximum number of an actor's dead letters, not counting letters from outside. A single list query can return
        /// this many. At the limit, refused messages wait, and so do all later messages of their senders.
        letters: usize = 1_000, small ["200"];
        /// An actor gets no further dead letters when its letters have this many bytes in total. The arguments of one
        /// message can have a megabyte, and perhaps no operator ever deletes the letter.
        letters_bytes: usize = 16 * 1024 * 1024, small ["200000"];
    }
}
