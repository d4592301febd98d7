//! The handshake on a new connection: identifies the peer, verifies its secret, and decides whether the connection
//! stays.
//!
//! ```text
//!   either side                     other side
//!   HandshakeStart ───────────────► ◄─────────────── HandshakeStart      both at once
//!   dialler: Proof ───────────────────────────────────────► listener     proves the secret for both nonces
//!   dialler ◄─────────────────────────────────────── listener: Proof     after a valid proof, same secret
//!   higher id: Decision::Ready ───────────────────────────► lower id
//!   higher id ◄───────────────── lower id: Decision::Admitted or Redundant
//! ```
//!
//! An attacker who has a proof can test guesses of the secret offline. So a listener sends its proof only to
//! a peer that has already proven that it knows the secret.
//!
//! Either side may answer `Decision::Refused` at any point. If both nodes dial each other at the same time, exactly
//! one connection must stay, and both must agree on which one. If each side chose by itself, they could
//! choose differently. So only the node with the lower id decides, for one connection at a time.
//!
//! A new connection does not replace an existing one that still answers. If both lead to the same process, the new
//! connection is redundant. If the new one leads to another process with the same key, that process runs on a
//! copied data directory and is refused.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use gritmesh_runtime::NetworkEvent;
use gritmesh_runtime::admission::{Hello, Refusal, Secret, admit};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::connection::Connection;
use crate::control::{ControlError, ControlMessage, ControlStream, Decision, HandshakeStart};
use crate::options::{ADMISSION_TIME_MAX, CLOSE_TIME_MAX};
use crate::outbox::LinkCommand;
use crate::peer::{Peer, SessionCommand, SessionHandle, Slot};
use crate::shared::Shared;

/// Maximum number of pending commands for the task that manages a connection. A small queue is enough: each new
/// connection to the same peer sends only one command, a liveness check, and libp2p allows only a few connections to
/// one peer.
const SESSION_COMMANDS_MAX: usize = 8;

/// The result of an admission.
pub(crate) enum Admission {
    /// The connection is active, and the network handler was notified.
    Admitted(Admitted),
    /// The two nodes already have another connection, so this one is not needed.
    Redundant,
    /// One side refused the connection.
    Refused { by_us: bool, refusal: Refusal },
    /// The handshake failed before a decision.
    Failed(String),
}

/// An admitted connection that has no session task yet.
pub(crate) struct Admitted {
    pub(crate) peer: Arc<Peer>,
    pub(crate) commands: mpsc::Receiver<SessionCommand>,
    /// The decision that this node still has to send to the other side. `None` if the other side decided.
    pub(crate) decision: Option<Decision>,
}

/// Whether this node opened a connection or accepted it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Dialler,
    Listener,
}

/// Runs the handshake. Leaves the control stream open in any case.
pub(crate) async fn handshake(
    shared: &Shared,
    connection: &Connection,
    control: &mut ControlStream,
    side: Side,
) -> Admission {
    let ours = shared.local.hello();
    let version = ours.info.wire_version;
    let exchange = exchange(shared, connection, control, ours, side);
    let rejection = match timeout(ADMISSION_TIME_MAX, exchange).await {
        Ok(Ok(admitted)) => return Admission::Admitted(admitted),
        Ok(Err(rejection)) => rejection,
        Err(_) => return Admission::Failed("the handshake timed out".into()),
    };
    let answer = match &rejection {
        Rejection::Redundant { decided_by_us: true } => Decision::Redundant,
        Rejection::Refused { by_us: true, refusal } => Decision::Refused(refusal.clone()),
        _ => return rejection.into(),
    };
    // If this side closed at once, the decision could get lost. So this side waits for the peer to close first.
    let farewell = async {
        if control.send(version, &ControlMessage::Decision(answer)).await.is_ok() {
            control.closed().await;
        }
    };
    let _ = timeout(CLOSE_TIME_MAX, farewell).await;
    rejection.into()
}

/// The reason why a connection is not admitted.
enum Rejection {
    Redundant { decided_by_us: bool },
    Refused { by_us: bool, refusal: Refusal },
    Failed(String),
}

impl From<Rejection> for Admission {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Redundant { .. } => Self::Redundant,
            Rejection::Refused { by_us, refusal } => Self::Refused { by_us, refusal },
            Rejection::Failed(detail) => Self::Failed(detail),
        }
    }
}

impl From<ControlError> for Rejection {
    fn from(error: ControlError) -> Self {
        match error {
            ControlError::Refused(refusal) => refused(refusal),
            error => Self::Failed(error.to_string()),
        }
    }
}

impl From<std::io::Error> for Rejection {
    fn from(error: std::io::Error) -> Self {
        ControlError::from(error).into()
    }
}

const fn refused(refusal: Refusal) -> Rejection {
    Rejection::Refused { by_us: true, refusal }
}

async fn exchange(
    shared: &Shared,
    connection: &Connection,
    control: &mut ControlStream,
    ours: Hello,
    side: Side,
) -> Result<Admitted, Rejection> {
    let version = ours.info.wire_version;
    let (we, they) = (shared.local.id(), connection.peer);
    let greeting =
        HandshakeStart { hello: ours.clone(), nonce: shared.random(), process: shared.local.process() };
    let our_nonce = greeting.nonce;
    control.send(version, &ControlMessage::HandshakeStart(Box::new(greeting))).await?;
    let ControlMessage::HandshakeStart(theirs) = expect_unproven(control).await? else {
        return Err(unexpected_message());
    };
    let mut theirs = *theirs;
    if theirs.hello.info.node_id != they {
        let detail = "the node id in the greeting does not belong to the key of the connection".into();
        return Err(refused(Refusal::Malformed { detail }));
    }
    if ours.common_wire_version(&theirs.hello).is_none() {
        // Without a common wire version, neither side can read further messages, so this node refuses now.
        admit(&ours, &theirs.hello, false).map_err(refused)?;
    }
    let our_proof = |secret: &Secret| ControlMessage::Proof(secret.proof(we, they, our_nonce, theirs.nonce));
    let their_proof = |secret: &Secret| secret.proof(they, we, theirs.nonce, our_nonce);
    let secrets = shared.secrets.load_full();
    match side {
        Side::Dialler => {
            control.send(version, &our_proof(secrets.first())).await?;
            let ControlMessage::Proof(proof) = expect_unproven(control).await? else {
                return Err(unexpected_message());
            };
            let holds = secrets.first().verify(their_proof(secrets.first()), proof);
            admit(&ours, &theirs.hello, holds).map_err(refused)?;
        }
        Side::Listener => {
            let ControlMessage::Proof(proof) = expect_unproven(control).await? else {
                return Err(unexpected_message());
            };
            let matching = secrets.matching(proof, their_proof);
            admit(&ours, &theirs.hello, matching.is_some()).map_err(refused)?;
            let matching = matching.expect("`admit` refuses a peer without a valid proof");
            control.send(version, &our_proof(matching)).await?;
        }
    }
    if theirs.hello.info.peer_address.ip().is_unspecified() {
        theirs.hello.info.peer_address.set_ip(connection.remote.ip());
    }
    if we < they { decide(shared, control, theirs).await } else { follow(shared, control, theirs).await }
}

/// Receives the next message. A refusal is returned as an error.
async fn expect(control: &mut ControlStream) -> Result<ControlMessage, Rejection> {
    match control.receive().await? {
        ControlMessage::Decision(Decision::Refused(refusal)) => {
            Err(Rejection::Refused { by_us: false, refusal })
        }
        message => Ok(message),
    }
}

/// Like [`expect`], before the peer's proof. A duplicate identity can stop this node, so a stranger may not claim one.
async fn expect_unproven(control: &mut ControlStream) -> Result<ControlMessage, Rejection> {
    match expect(control).await {
        Err(Rejection::Refused { by_us: false, refusal: Refusal::DuplicateIdentity }) => {
            Err(unexpected_message())
        }
        other => other,
    }
}

fn unexpected_message() -> Rejection {
    refused(Refusal::Malformed { detail: "an unexpected message".into() })
}

/// Decides whether the connection stays, after the other side has agreed to it. Only the node with the lower
/// id calls this.
async fn decide(
    shared: &Shared,
    control: &mut ControlStream,
    theirs: HandshakeStart,
) -> Result<Admitted, Rejection> {
    let ControlMessage::Decision(Decision::Ready) = expect(control).await? else {
        return Err(unexpected_message());
    };
    loop {
        let peer = enter(shared, &theirs)?;
        let mut slot = peer.slot.lock().await;
        let Some(session) = slot.session().cloned() else {
            if !is_current(shared, &peer) {
                continue;
            }
            let ordinal = shared.decisions.fetch_add(1, Relaxed) + 1;
            let commands = install(shared, &peer, &mut slot, theirs, ordinal);
            let decision = Some(Decision::Admitted(ordinal));
            drop(slot);
            return Ok(Admitted { peer, commands, decision });
        };
        drop(slot);
        if session.is_alive().await {
            return Err(if session.process == theirs.process {
                Rejection::Redundant { decided_by_us: true }
            } else {
                refused(Refusal::DuplicateIdentity)
            });
        }
        session.end(SessionCommand::Replace).await;
    }
}

/// Waits for the other side's decision and follows it. But if another process with the same key is still
/// connected, refuses the new connection. Only the node with the higher id calls this.
async fn follow(
    shared: &Shared,
    control: &mut ControlStream,
    theirs: HandshakeStart,
) -> Result<Admitted, Rejection> {
    let session = match shared.peers.get(theirs.hello.info.node_id) {
        Some(peer) => peer.slot.lock().await.session().cloned(),
        None => None,
    };
    if let Some(session) = session
        && session.process != theirs.process
        && session.is_alive().await
    {
        return Err(refused(Refusal::DuplicateIdentity));
    }
    let version = shared.local.wire_version();
    control.send(version, &ControlMessage::Decision(Decision::Ready)).await?;
    let ordinal = match expect(control).await? {
        ControlMessage::Decision(Decision::Admitted(ordinal)) => ordinal,
        ControlMessage::Decision(Decision::Redundant) => {
            return Err(Rejection::Redundant { decided_by_us: false });
        }
        _ => return Err(unexpected_message()),
    };
    loop {
        let peer = enter(shared, &theirs)?;
        let mut slot = peer.slot.lock().await;
        let Some(session) = slot.session().cloned() else {
            if !is_current(shared, &peer) {
                continue;
            }
            let commands = install(shared, &peer, &mut slot, theirs, ordinal);
            drop(slot);
            return Ok(Admitted { peer, commands, decision: None });
        };
        drop(slot);
        if session.process == theirs.process && session.ordinal > ordinal {
            // The other side has already replaced this connection by a newer one.
            return Err(Rejection::Redundant { decided_by_us: false });
        }
        session.end(SessionCommand::Replace).await;
    }
}

fn enter(shared: &Shared, theirs: &HandshakeStart) -> Result<Arc<Peer>, Rejection> {
    shared
        .peers
        .enter(theirs.hello.info.node_id, None)
        .ok_or_else(|| Rejection::Failed("the table of peers is full".into()))
}

/// Whether the peer is still in the table of peers. While a task waits for the lock `Peer::slot`, another task may
/// remove the peer from the table.
fn is_current(shared: &Shared, peer: &Arc<Peer>) -> bool {
    shared.peers.with(peer.id, |current| Arc::ptr_eq(current, peer)).unwrap_or(false)
}

/// Makes the new connection the active one, and reports it. This function has no `await`, so it cannot be
/// cancelled halfway.
fn install(
    shared: &Shared,
    peer: &Peer,
    slot: &mut Slot,
    theirs: HandshakeStart,
    ordinal: u64,
) -> mpsc::Receiver<SessionCommand> {
    let (sender, commands) = mpsc::channel(SESSION_COMMANDS_MAX);
    slot.session = Some(SessionHandle { process: theirs.process, ordinal, commands: sender });
    peer.set_address(theirs.hello.info.peer_address);
    peer.outboxes().iter().for_each(|outbox| outbox.set_command(LinkCommand::Run));
    peer.connected.store(true, SeqCst);
    peer.connected_changed.notify_waiters();
    shared.metrics.connections.fetch_add(1, Relaxed);
    shared.metrics.admitted.fetch_add(1, Relaxed);
    tracing::info!(peer = %peer.id.short(), address = %theirs.hello.info.peer_address, "connected");
    shared.state.emit(NetworkEvent::Connected { hello: theirs.hello });
    commands
}
