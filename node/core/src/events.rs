//! A stream of cluster events for applications.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::Stream;
use futures::StreamExt;
use futures::channel::mpsc;
use gritmesh_membership::ClusterEvent;
use parking_lot::Mutex;

/// The maximum number of events that wait for one subscriber. A slower subscriber is disconnected: an incomplete
/// list of events is worse than none, and the view always has the current state.
const EVENTS_WAITING_MAX: usize = 1024;

/// The maximum number of subscribers of one node. An application needs only a few, so a higher number is
/// probably a leak. At the limit, a new subscriber replaces the oldest one.
const SUBSCRIBERS_MAX: usize = 1024;

/// Changes of the cluster's members, as seen by one node. The stream ends when the node stops, or when the
/// subscriber falls more than 1,024 events behind. In the second case, read the view and subscribe again.
pub struct ClusterEvents {
    events: mpsc::Receiver<ClusterEvent>,
}

impl Stream for ClusterEvents {
    type Item = ClusterEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<ClusterEvent>> {
        self.events.poll_next_unpin(cx)
    }
}

impl fmt::Debug for ClusterEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterEvents")
    }
}

/// All subscribers of this node.
#[derive(Default)]
pub(crate) struct Subscribers {
    senders: Mutex<Vec<mpsc::Sender<ClusterEvent>>>,
}

impl Subscribers {
    /// Adds a subscriber. If there are too many, disconnects the oldest one.
    pub(crate) fn subscribe(&self) -> ClusterEvents {
        let (sender, events) = mpsc::channel(EVENTS_WAITING_MAX);
        let mut senders = self.senders.lock();
        if senders.len() >= SUBSCRIBERS_MAX {
            senders.remove(0);
        }
        senders.push(sender);
        ClusterEvents { events }
    }

    pub(crate) fn notify(&self, event: &ClusterEvent) {
        self.senders.lock().retain_mut(|sender| sender.try_send(event.clone()).is_ok());
    }
}
