//! Sends news about members immediately.
//!
//! **Problem.** Foca sends news only once per gossip period. With a thousand members, news needs six to eight
//! hops to reach the last one, which takes more than a second.
//!
//! **Design.** A member that learns something new about another one immediately sends the news to some
//! members, and they do the same. Foca limits how often it sends the same news, so the number of messages
//! stays the same, but they are sent earlier. After that a member pauses, so that many simultaneous changes
//! share few packets. Members that do not get the news in this way get it by the regular gossip.

use std::time::Duration;

use gritmesh_runtime::Instant;

/// Minimum time between two immediate transmissions of news. It is longer than the latency in a data centre.
/// So if the same news arrives from several members, it is sent on only once.
const PAUSE: Duration = Duration::from_millis(10);

/// The schedule of the immediate transmissions.
#[derive(Debug, Default)]
pub(super) struct News {
    /// When this node last sent news immediately.
    last: Instant,
    /// Whether the next immediate transmission is scheduled.
    waits: bool,
}

impl News {
    /// Returns when to send news. `None` if a transmission is scheduled already.
    pub(super) fn schedule(&mut self, now: Instant) -> Option<Instant> {
        let waits = std::mem::replace(&mut self.waits, true);
        (!waits).then(|| now.max(self.last + PAUSE))
    }

    /// The state after news was sent at `now`: no further transmission is scheduled.
    pub(super) const fn sent(now: Instant) -> Self {
        Self { last: now, waits: false }
    }
}
