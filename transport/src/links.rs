//! The links of one connection: one for each traffic class. A link is the task that reads and writes one stream.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use gritmesh_runtime::{Tag, TrafficClass};
use libp2p::swarm::Stream;
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{timeout, timeout_at};

use crate::link::{self, LinkEnd, LinkReport};
use crate::options::{ADMISSION_TIME_MAX, CLOSE_TIME_MAX};
use crate::outbox::LinkCommand;
use crate::peer::Peer;
use crate::shared::Shared;
use crate::streams::{Opened, StreamKind};

/// The links of one connection. Also collects the envelopes that a link has not sent when it ends.
pub(crate) struct Links {
    peer: Arc<Peer>,
    tasks: JoinSet<LinkReport>,
    /// The links whose streams the other side has not opened yet.
    awaiting: [Option<oneshot::Sender<Opened>>; TrafficClass::ALL.len()],
    unsent: Vec<Tag>,
}

impl Links {
    pub(crate) fn new(peer: Arc<Peer>) -> Self {
        Self { peer, tasks: JoinSet::new(), awaiting: Default::default(), unsent: Vec::new() }
    }

    /// Starts the link of a traffic class. The link first waits for its stream. `activity` counts the reads
    /// of the link.
    pub(crate) fn start(
        &mut self,
        shared: Arc<Shared>,
        class: TrafficClass,
        activity: Arc<AtomicU64>,
        stream: oneshot::Receiver<Opened>,
    ) {
        let peer = self.peer.clone();
        self.tasks.spawn(async move {
            match timeout(ADMISSION_TIME_MAX, stream).await {
                Ok(Ok(Ok(stream))) => link::run(shared, peer, class, activity, stream).await,
                _ => LinkReport { end: LinkEnd::Broken, unsent: Vec::new() },
            }
        });
    }

    /// Returns the receiver of a stream that the other side will open.
    pub(crate) fn await_stream(&mut self, class: TrafficClass) -> oneshot::Receiver<Opened> {
        let (arrived, stream) = oneshot::channel();
        self.awaiting[class as usize] = Some(arrived);
        stream
    }

    /// Passes a stream to the link that waits for it.
    pub(crate) fn deliver(&mut self, kind: StreamKind, stream: Stream) {
        if let StreamKind::Class(class) = kind
            && let Some(link) = self.awaiting[class as usize].take()
        {
            let _ = link.send(Ok(stream));
        }
    }

    /// Ends the links whose streams have not arrived.
    pub(crate) fn stop_awaiting(&mut self) {
        self.awaiting = Default::default();
    }

    /// Waits until a link ends. Returns `None` if all have ended. This is cancel-safe.
    pub(crate) async fn next_end(&mut self) -> Option<LinkEnd> {
        let report = self.tasks.join_next().await?;
        Some(self.note(report))
    }

    fn note(&mut self, report: Result<LinkReport, JoinError>) -> LinkEnd {
        match report {
            Ok(report) => {
                self.unsent.extend(report.unsent);
                report.end
            }
            Err(error) => {
                tracing::error!(peer = %self.peer.id.short(), %error, "an event handler panicked");
                LinkEnd::Malformed
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    pub(crate) fn command(&self, command: LinkCommand) {
        self.peer.outboxes().iter().for_each(|outbox| outbox.set_command(command));
    }

    /// Waits until all links have ended, or until a timeout.
    pub(crate) async fn until_ended(&mut self) {
        let deadline = tokio::time::Instant::now() + CLOSE_TIME_MAX;
        while let Ok(Some(_)) = timeout_at(deadline, self.next_end()).await {}
    }

    pub(crate) fn abort(&mut self) {
        self.tasks.abort_all();
    }

    /// Returns the tags of the envelopes that a link took from its queue but did not send before it ended.
    pub(crate) fn take_unsent(&mut self) -> Vec<Tag> {
        std::mem::take(&mut self.unsent)
    }
}
