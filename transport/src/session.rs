//! Manages one connection, from its first stream to the report of its loss.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::{Duration, Instant};

use gritmesh_runtime::{LossReason, NetworkEvent, TrafficClass};
use libp2p::swarm::Stream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Interval, MissedTickBehavior, interval_at, sleep_until, timeout};

use crate::admission::{Admission, Admitted, Side, handshake};
use crate::connection::{Connection, DialOutcome};
use crate::control::{ControlError, ControlMessage, ControlStream};
use crate::dialler::connect_if_queued;
use crate::keepalive::{Keepalive, Liveness};
use crate::link::LinkEnd;
use crate::links::Links;
use crate::options::{ADMISSION_TIME_MAX, CLOSE_TIME_MAX};
use crate::outbox::LinkCommand;
use crate::peer::{Peer, SessionCommand};
use crate::permits::revoked;
use crate::shared::Shared;
use crate::streams::{OpenRequest, Opened, StreamKind, Streams};

/// Manages a connection to its end.
pub(crate) async fn run(shared: Arc<Shared>, mut connection: Connection) {
    let id = connection.id;
    let origin = connection.origin.take();
    let (address, outcome) = origin.map(|origin| (origin.address, origin.outcome)).unzip();
    let is_dialler = outcome.is_some();
    let report = |result| {
        if let Some(outcome) = outcome {
            // The receiver may no longer be waiting.
            let _ = outcome.send(result);
        }
    };
    let permit = connection.permit.take();
    let begun = tokio::select! {
        biased;
        begun = begin(&shared, &mut connection, is_dialler) => Some(begun),
        // Cancelling the handshake cannot interrupt a decision halfway, because there is no `await` between
        // the decision and the end of the handshake.
        () = revoked(permit) => None,
    };
    match begun {
        Some(Ok((control, admitted))) => {
            report(DialOutcome::Admitted);
            Session::new(&shared, connection.streams, is_dialler, control, admitted).run().await;
        }
        Some(Err(Admission::Refused { by_us, refusal })) => {
            shared.refused(address, &connection, by_us, refusal);
            report(DialOutcome::Refused);
        }
        Some(Err(Admission::Failed(detail))) => {
            if !is_dialler {
                shared.metrics.inbound_rejected.fetch_add(1, Relaxed);
                tracing::debug!(peer = %connection.peer.short(), detail, "a connection was not admitted");
            }
            report(DialOutcome::Failed(detail));
        }
        Some(Err(Admission::Admitted(_) | Admission::Redundant)) => report(DialOutcome::Redundant),
        None => shared.reject_inbound(&connection.remote, &"evicted before its admission"),
    }
    shared.close(id).await;
}

async fn begin(
    shared: &Shared,
    connection: &mut Connection,
    is_dialler: bool,
) -> Result<(ControlStream, Admitted), Admission> {
    let stream = timeout(ADMISSION_TIME_MAX, control_stream(&mut connection.streams, is_dialler)).await;
    let stream = stream.unwrap_or_else(|_| Err("no control stream was opened".into()));
    let mut control = ControlStream::new(stream.map_err(Admission::Failed)?);
    let side = if is_dialler { Side::Dialler } else { Side::Listener };
    match handshake(shared, connection, &mut control, side).await {
        Admission::Admitted(admitted) => Ok((control, admitted)),
        rejection => Err(rejection),
    }
}

async fn control_stream(streams: &mut Streams, is_dialler: bool) -> Opened {
    if is_dialler {
        return open(streams, StreamKind::Control).await.unwrap_or_else(|_| Err("connection lost".into()));
    }
    match streams.arrivals.recv().await {
        Some((StreamKind::Control, stream)) => Ok(stream),
        Some(_) => Err("a stream was opened before admission".into()),
        None => Err("connection lost".into()),
    }
}

fn open(streams: &Streams, kind: StreamKind) -> oneshot::Receiver<Opened> {
    let (reply, opened) = oneshot::channel();
    // The channel is never full: it has room for one request of each kind. If the connection is closed, `reply` is
    // dropped, so the receiver gets an error.
    let _ = streams.opens.try_send(OpenRequest { kind, reply });
    opened
}

/// The events of one admitted connection.
enum SessionEvent {
    Command(SessionCommand),
    Control(Result<ControlMessage, ControlError>),
    LinkEnded(LinkEnd),
    Arrived(Option<(StreamKind, Stream)>),
    Tick,
    DrainOver,
}

/// An admitted connection.
struct Session<'a> {
    shared: &'a Arc<Shared>,
    peer: Arc<Peer>,
    control: ControlStream,
    commands: mpsc::Receiver<SessionCommand>,
    streams: Streams,
    links: Links,
    /// Counts reads on all streams. If it stays the same, the peer is silent.
    activity: Arc<AtomicU64>,
    keepalive: Keepalive,
    pings: Pings,
    ticks: Interval,
    began: Instant,
    version: u16,
    /// Whether the peer announced that it closes the connection.
    said_goodbye: bool,
    /// The deadline by which the peer must read the remaining data and close. Set when this node closes
    /// gracefully.
    draining_until: Option<tokio::time::Instant>,
    pending_decision: Option<ControlMessage>,
}

impl<'a> Session<'a> {
    fn new(
        shared: &'a Arc<Shared>,
        streams: Streams,
        is_dialler: bool,
        control: ControlStream,
        admitted: Admitted,
    ) -> Self {
        let Admitted { peer, commands, decision } = admitted;
        let period = shared.options.keepalive_timeout / Keepalive::TICKS;
        let mut ticks = interval_at(tokio::time::Instant::now() + period, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut session = Self {
            shared,
            links: Links::new(peer.clone()),
            peer,
            control,
            commands,
            streams,
            activity: Arc::default(),
            keepalive: Keepalive::new(shared.options.keepalive_timeout),
            pings: Pings::default(),
            ticks,
            began: Instant::now(),
            version: shared.local.wire_version(),
            said_goodbye: false,
            draining_until: None,
            pending_decision: decision.map(ControlMessage::Decision),
        };
        session.start_links(is_dialler);
        session
    }

    /// Starts a link for each traffic class. Each link first waits for its stream.
    fn start_links(&mut self, is_dialler: bool) {
        for class in TrafficClass::ALL {
            let stream = if is_dialler {
                open(&self.streams, StreamKind::Class(class))
            } else {
                self.links.await_stream(class)
            };
            self.links.start(self.shared.clone(), class, self.activity.clone(), stream);
        }
    }

    async fn run(mut self) {
        let decision = self.pending_decision.take();
        let mut reason = match decision {
            Some(decision) => self.send(decision).await,
            None => None,
        };
        while reason.is_none() {
            let event = self.next().await;
            reason = self.handle(event).await;
        }
        self.finish(reason.unwrap_or(LossReason::Local)).await;
    }

    async fn next(&mut self) -> SessionEvent {
        let draining = self.draining_until.is_some();
        let drain_over = sleep_until(self.draining_until.unwrap_or_else(tokio::time::Instant::now));
        // All branches are cancel-safe.
        tokio::select! {
            biased;
            Some(command) = self.commands.recv() => SessionEvent::Command(command),
            message = self.control.receive() => SessionEvent::Control(message),
            Some(end) = self.links.next_end() => SessionEvent::LinkEnded(end),
            arrival = self.streams.arrivals.recv() => SessionEvent::Arrived(arrival),
            _ = self.ticks.tick() => SessionEvent::Tick,
            () = drain_over, if draining => SessionEvent::DrainOver,
        }
    }

    /// Handles one event. Returns the reason if the connection has ended.
    async fn handle(&mut self, event: SessionEvent) -> Option<LossReason> {
        match event {
            SessionEvent::Command(command) => self.handle_command(command).await,
            SessionEvent::Control(Ok(message)) => self.handle_message(message).await,
            SessionEvent::Control(Err(ControlError::Refused(refusal))) => {
                self.shared.malformed(self.peer.id, format!("control stream: {refusal}"));
                Some(LossReason::Local)
            }
            SessionEvent::Control(Err(_)) | SessionEvent::Arrived(None) => Some(self.loss_reason()),
            SessionEvent::LinkEnded(end) => match end {
                LinkEnd::Malformed | LinkEnd::Stopped => Some(LossReason::Local),
                // During a graceful close, the peer reads each link to its end. So this side waits for the other links.
                LinkEnd::Broken if self.draining_until.is_some() && !self.links.is_empty() => None,
                LinkEnd::Broken => Some(self.loss_reason()),
            },
            SessionEvent::DrainOver => Some(LossReason::Local),
            SessionEvent::Arrived(Some((kind, stream))) => {
                self.links.deliver(kind, stream);
                None
            }
            SessionEvent::Tick => {
                match self.keepalive.handle_tick(self.activity.load(Relaxed), Instant::now()) {
                    Liveness::Alive => None,
                    Liveness::PingDue => self.ping().await,
                    Liveness::TimedOut => Some(LossReason::Unreachable),
                }
            }
        }
    }

    async fn handle_command(&mut self, command: SessionCommand) -> Option<LossReason> {
        match command {
            SessionCommand::Check(reply) => {
                self.pings.add_check(reply);
                self.ping().await
            }
            SessionCommand::Replace => Some(LossReason::Unreachable),
            SessionCommand::Forget => {
                let _ = self.send(ControlMessage::Goodbye).await;
                Some(LossReason::Local)
            }
            SessionCommand::ShutDown => {
                let _ = self.send(ControlMessage::Goodbye).await;
                self.links.command(LinkCommand::Drain);
                self.draining_until = Some(tokio::time::Instant::now() + CLOSE_TIME_MAX);
                None
            }
        }
    }

    async fn handle_message(&mut self, message: ControlMessage) -> Option<LossReason> {
        self.activity.fetch_add(1, Relaxed);
        match message {
            ControlMessage::Ping(number) => self.send(ControlMessage::Pong(number)).await,
            ControlMessage::Pong(number) => {
                self.pings.handle_answer(number);
                None
            }
            ControlMessage::Goodbye => {
                self.said_goodbye = true;
                None
            }
            ControlMessage::HandshakeStart(_) | ControlMessage::Proof(_) | ControlMessage::Decision(_) => {
                self.shared.malformed(self.peer.id, "control stream: an unexpected message".into());
                Some(LossReason::Local)
            }
        }
    }

    const fn loss_reason(&self) -> LossReason {
        match (self.draining_until, self.said_goodbye) {
            (Some(_), _) => LossReason::Local,
            (None, true) => LossReason::Closed,
            (None, false) => LossReason::Reset,
        }
    }

    async fn ping(&mut self) -> Option<LossReason> {
        let number = self.pings.next_number();
        self.send(ControlMessage::Ping(number)).await
    }

    /// Sends a control message. The message is small, so a peer that does not accept it in time counts as unreachable.
    async fn send(&mut self, message: ControlMessage) -> Option<LossReason> {
        match timeout(CLOSE_TIME_MAX, self.control.send(self.version, &message)).await {
            Ok(Ok(())) => None,
            // The connection is broken. It ends later, when all received data has been read.
            Ok(Err(_)) => None,
            Err(_) => Some(LossReason::Unreachable),
        }
    }

    /// Ends the links, reports the loss, and frees `Peer::slot` for another connection.
    async fn finish(mut self, mut reason: LossReason) {
        while let Ok((kind, stream)) = self.streams.arrivals.try_recv() {
            self.links.deliver(kind, stream);
        }
        self.links.stop_awaiting();
        if matches!(reason, LossReason::Reset | LossReason::Closed) {
            // The peer sends nothing more, but data that has arrived is still read. It may contain a goodbye.
            self.links.until_ended().await;
            while let Ok(Ok(message)) = timeout(Duration::ZERO, self.control.receive()).await {
                if message == ControlMessage::Goodbye {
                    reason = LossReason::Closed;
                }
            }
        }
        self.links.command(LinkCommand::Stop);
        self.links.until_ended().await;
        // Links that still run are blocked in the network handler, so they are aborted. Their envelopes may have been
        // sent, and are not reported as unsent.
        self.links.abort();
        if self.began.elapsed() < CLOSE_TIME_MAX {
            self.peer.increase_backoff(self.shared.jitter());
        } else {
            self.peer.reset_backoff();
        }
        let mut slot = self.peer.slot.lock().await;
        slot.session = None;
        let mut unsent = self.links.take_unsent();
        self.peer.drain(&mut unsent);
        self.peer.connected.store(false, SeqCst);
        self.shared.metrics.connections.fetch_sub(1, Relaxed);
        let peer = self.peer.id;
        tracing::info!(peer = %peer.short(), reason = reason.as_str(), unsent = unsent.len(), "connection lost");
        self.shared.state.emit(NetworkEvent::Lost { peer, reason, unsent });
        drop(slot);
        if self.peer.known.load(SeqCst) {
            connect_if_queued(self.shared, &self.peer);
        }
    }
}

/// Numbers the pings of a connection, and answers the liveness checks that wait for them.
#[derive(Debug, Default)]
struct Pings {
    sent: u64,
    /// Pending liveness checks, each with the number of the ping whose answer it needs.
    checks: Vec<(u64, oneshot::Sender<()>)>,
}

impl Pings {
    const fn next_number(&mut self) -> u64 {
        self.sent += 1;
        self.sent
    }

    /// Adds a check that needs the answer to the next ping.
    fn add_check(&mut self, reply: oneshot::Sender<()>) {
        self.checks.retain(|(_, waiting)| !waiting.is_closed());
        self.checks.push((self.sent + 1, reply));
    }

    fn handle_answer(&mut self, number: u64) {
        for (_, check) in self.checks.extract_if(.., |(ping, _)| *ping <= number) {
            let _ = check.send(());
        }
    }
}
