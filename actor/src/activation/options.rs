//! The options of an actor type.

use std::time::Duration;

/// How much of its history an actor keeps. A step is deleted when it is beyond either limit. The newest step
/// always stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeptHistory {
    /// How many of the newest steps stay; `None` if any number may.
    pub steps: Option<u64>,
    /// How long a step stays; `None` if it stays forever.
    pub age: Option<Duration>,
}

impl KeptHistory {
    /// Every step stays forever.
    pub const FOREVER: Self = Self { steps: None, age: None };
}

/// Mailbox capacity, idle time and kept history of an actor type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ActorOptions {
    /// How long an idle actor stays in memory after its last turn. Default 300 s.
    pub idle_after: Duration,
    /// The maximum number of queued calls and messages per actor. Further calls and messages are refused with
    /// `Overloaded`. Default 1000. A durable message that waits is sent again, and can take about four places.
    pub mailbox_capacity: usize,
    /// How much of its history an actor keeps. `None`: as much as the settings of the node say.
    pub history: Option<KeptHistory>,
}

impl ActorOptions {
    /// The options of a type that sets none of them itself.
    pub const DEFAULT: Self =
        Self { idle_after: Duration::from_secs(300), mailbox_capacity: 1000, history: None };

    /// Changes how long an idle actor stays in memory. Fractions of a second are ignored.
    #[must_use]
    pub const fn with_idle_after(mut self, idle_after: Duration) -> Self {
        self.idle_after = idle_after;
        self
    }

    /// Changes the maximum number of queued calls and messages per actor. Zero counts as one, because the call that
    /// loads an actor waits in the mailbox.
    #[must_use]
    pub const fn with_mailbox_capacity(mut self, capacity: usize) -> Self {
        self.mailbox_capacity = if capacity == 0 { 1 } else { capacity };
        self
    }

    /// Changes how much of its history an actor keeps.
    #[must_use]
    pub const fn with_history(mut self, history: KeptHistory) -> Self {
        self.history = Some(history);
        self
    }
}

impl Default for ActorOptions {
    fn default() -> Self {
        Self::DEFAULT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mailbox_has_room_for_the_call_that_loads_its_actor() {
        let capacity = |asked| ActorOptions::DEFAULT.with_mailbox_capacity(asked).mailbox_capacity;
        assert_eq!([0, 1, 2].map(capacity), [1, 1, 2]);
    }
}
