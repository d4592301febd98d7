//! Tests of a node against peers that follow the protocol or violate it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::{AsyncReadExt, AsyncWriteExt, StreamExt};
use gritmesh_runtime::admission::{Hello, Refusal, Secret};
use gritmesh_runtime::frame::FRAME_BYTES_MAX;
use gritmesh_runtime::{
    Network, NetworkEvent, NetworkHandler, NodeId, NodeInfo, Tag, TrafficClass, WIRE_VERSION,
};
use libp2p::core::upgrade::OutboundConnectionUpgrade;
use libp2p::swarm::{Stream, SwarmEvent};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::control::{ControlMessage, ControlStream, Decision, HandshakeStart};
use crate::driver;
use crate::peer_table::PeerTable;
use crate::streams::{OpenRequest, StreamKind, Streams};
use crate::{Identity, Options, Peers, bind};

const DEADLINE: Duration = Duration::from_secs(30);

pub(crate) fn options() -> Options {
    let info = NodeInfo::new(NodeId([0; 32]), ([0, 0, 0, 0], 0));
    Options::new(([127, 0, 0, 1], 0).into(), Secret::none().into(), Hello::new(info))
}

/// A correct node that records its events as text.
struct Node {
    peers: Arc<Peers>,
    id: NodeId,
    address: SocketAddr,
    events: mpsc::Receiver<String>,
}

struct Recorder(mpsc::Sender<String>);

impl NetworkHandler for Recorder {
    fn handle(&self, event: NetworkEvent<'_>) {
        self.0.try_send(format!("{event:?}")).expect("a test makes few events");
    }
}

impl Node {
    async fn start(options: Options) -> Self {
        let identity = Identity::generate();
        let (peers, address) = bind(&identity, options).await.unwrap();
        let (sender, events) = mpsc::channel(1000);
        peers.run(Arc::new(Recorder(sender)));
        Self { peers, id: identity.node_id(), address, events }
    }

    async fn expect(&mut self, parts: &[&str]) {
        let event = timeout(DEADLINE, self.events.recv()).await.unwrap().unwrap();
        assert!(parts.iter().all(|part| event.contains(part)), "expected {parts:?}, got {event}");
    }
}

/// A peer that the test controls step by step.
struct ManualPeer {
    id: NodeId,
    streams: Streams,
    swarm: JoinHandle<()>,
}

impl ManualPeer {
    /// Opens an encrypted connection to the node, without a handshake.
    async fn connect(node: &Node) -> Self {
        let identity = Identity::generate();
        let (mut swarm, _) = driver::bind(&identity, &options(), 6).await.unwrap();
        swarm.dial(driver::multiaddr(node.address)).unwrap();
        let connection = loop {
            if let SwarmEvent::ConnectionEstablished { connection_id, .. } = swarm.select_next_some().await {
                break connection_id;
            }
        };
        let streams = swarm.behaviour_mut().take(connection).unwrap();
        let swarm = tokio::spawn(async move {
            loop {
                swarm.select_next_some().await;
            }
        });
        Self { id: identity.node_id(), streams, swarm }
    }

    async fn open(&self, kind: StreamKind) -> Stream {
        let (reply, opened) = tokio::sync::oneshot::channel();
        self.streams.opens.send(OpenRequest { kind, reply }).await.unwrap();
        opened.await.unwrap().unwrap()
    }

    async fn control(&self) -> ControlStream {
        ControlStream::new(self.open(StreamKind::Control).await)
    }

    fn greeting(&self) -> HandshakeStart {
        let mut hello = options().hello;
        hello.info.node_id = self.id;
        hello.info.peer_address.set_port(1);
        HandshakeStart { hello, nonce: 5, process: 6 }
    }

    /// Completes the handshake correctly.
    async fn be_admitted(&self, node: &mut Node) -> ControlStream {
        let mut control = self.control().await;
        send(&mut control, ControlMessage::HandshakeStart(Box::new(self.greeting()))).await;
        let nonce = nonce_of(control.receive().await.unwrap());
        let proof = Secret::none().proof(self.id, node.id, 5, nonce);
        send(&mut control, ControlMessage::Proof(proof)).await;
        let ControlMessage::Proof(theirs) = control.receive().await.unwrap() else { panic!() };
        assert!(Secret::none().verify(Secret::none().proof(node.id, self.id, nonce, 5), theirs));
        if self.id > node.id {
            send(&mut control, ControlMessage::Decision(Decision::Ready)).await;
        }
        if self.id < node.id {
            assert_eq!(control.receive().await.unwrap(), ControlMessage::Decision(Decision::Ready));
            send(&mut control, ControlMessage::Decision(Decision::Admitted(1))).await;
        } else {
            let decision = control.receive().await.unwrap();
            assert!(matches!(decision, ControlMessage::Decision(Decision::Admitted(_))), "{decision:?}");
        }
        node.expect(&["Connected"]).await;
        control
    }

    /// Waits until the node has closed the connection.
    async fn until_closed(mut self) {
        assert!(timeout(DEADLINE, self.streams.arrivals.recv()).await.unwrap().is_none());
        self.swarm.abort();
    }
}

fn nonce_of(message: ControlMessage) -> u64 {
    let ControlMessage::HandshakeStart(greeting) = message else { panic!("{message:?} is no greeting") };
    greeting.nonce
}

async fn send(control: &mut ControlStream, message: ControlMessage) {
    control.send(WIRE_VERSION, &message).await.unwrap();
}

#[test]
fn the_late_end_of_a_removal_leaves_the_new_entry_of_the_peer() {
    let (peers, id) = (PeerTable::default(), NodeId([2; 32]));
    let old = peers.enter(id, None).unwrap();
    peers.remove_if_unknown(&old);
    let new = peers.enter(id, None).unwrap();
    peers.remove_if_unknown(&old);
    assert!(peers.with(id, |peer| Arc::ptr_eq(peer, &new)).unwrap());
}

#[test]
fn a_peer_that_is_added_again_survives_the_late_end_of_its_removal() {
    let (peers, id) = (PeerTable::default(), NodeId([2; 32]));
    let removed = peers.enter(id, None).unwrap();
    peers.enter(id, Some(([127, 0, 0, 1], 2).into())).unwrap();
    peers.remove_if_unknown(&removed);
    assert!(peers.with(id, |peer| Arc::ptr_eq(peer, &removed)).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn false_greetings_and_unexpected_messages_are_refused() {
    let mut node = Node::start(options()).await;
    let peer = ManualPeer::connect(&node).await;
    let mut false_greeting = peer.greeting();
    false_greeting.hello.info.node_id = NodeId([3; 32]);
    for message in [
        ControlMessage::HandshakeStart(Box::new(false_greeting)),
        ControlMessage::Proof([0; 32]),
        ControlMessage::Ping(1),
        ControlMessage::Decision(Decision::Admitted(u64::MAX)),
        ControlMessage::Goodbye,
    ] {
        let peer = ManualPeer::connect(&node).await;
        let mut control = peer.control().await;
        send(&mut control, message).await;
        node.expect(&["Refused", "by_us: true", "Malformed"]).await;
        peer.until_closed().await;
    }
    assert_eq!(node.peers.counters().refused["malformed_handshake"], 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unauthenticated_peer_gets_no_proof() {
    let mut node = Node::start(options()).await;
    for wrong in [false, true] {
        let peer = ManualPeer::connect(&node).await;
        let mut control = peer.control().await;
        send(&mut control, ControlMessage::HandshakeStart(Box::new(peer.greeting()))).await;
        assert!(matches!(control.receive().await.unwrap(), ControlMessage::HandshakeStart(_)));
        let message =
            if wrong { ControlMessage::Proof([7; 32]) } else { ControlMessage::Decision(Decision::Ready) };
        send(&mut control, message).await;
        let answer = control.receive().await.unwrap();
        assert!(matches!(answer, ControlMessage::Decision(Decision::Refused(_))), "{answer:?}");
        node.expect(&["Refused", "by_us: true"]).await;
        peer.until_closed().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_secrets_apply_to_new_connections() {
    let mut node = Node::start(options()).await;
    let peer = ManualPeer::connect(&node).await;
    let mut admitted = peer.be_admitted(&mut node).await;
    node.peers.set_secrets(Secret::from_text("another one").into());
    send(&mut admitted, ControlMessage::Ping(1)).await;
    assert_eq!(
        admitted.receive().await.unwrap(),
        ControlMessage::Pong(1),
        "the existing connection stays open"
    );
    let late = ManualPeer::connect(&node).await;
    let mut control = late.control().await;
    send(&mut control, ControlMessage::HandshakeStart(Box::new(late.greeting()))).await;
    let nonce = nonce_of(control.receive().await.unwrap());
    send(&mut control, ControlMessage::Proof(Secret::none().proof(late.id, node.id, 5, nonce))).await;
    node.expect(&["Refused", "WrongSecret"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn random_bytes_on_a_control_stream_are_refused() {
    let mut node = Node::start(options()).await;
    for noise in [&[0xff; 64][..], &[4, 0, 0, 0, WIRE_VERSION as u8, 0, 0xaa, 0xbb], &[1, 0, 0, 0, 1]] {
        let peer = ManualPeer::connect(&node).await;
        let mut stream = peer.open(StreamKind::Control).await;
        stream.write_all(noise).await.unwrap();
        node.expect(&["Refused", "by_us: true", "Malformed"]).await;
        drop(stream);
        peer.until_closed().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_read_from_a_peer_before_its_admission() {
    let node = Node::start(options()).await;
    let peer = ManualPeer::connect(&node).await;
    let (reply, opened) = tokio::sync::oneshot::channel();
    let kind = StreamKind::Class(TrafficClass::Calls);
    peer.streams.opens.send(OpenRequest { kind, reply }).await.unwrap();
    // The node may close the connection before the stream is negotiated.
    if let Ok(Ok(mut stream)) = opened.await {
        let _ = stream.write_all(&[1, 0, 0, 0, 7]).await;
    }
    peer.until_closed().await;
    let counters = node.peers.counters();
    assert_eq!(counters.of(TrafficClass::Calls).envelopes_received, 0);
    assert_eq!(counters.inbound_rejected, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_connection_is_closed() {
    let node = Node::start(options()).await;
    let (without_stream, with_stream) = (ManualPeer::connect(&node).await, ManualPeer::connect(&node).await);
    let control = with_stream.control().await;
    without_stream.until_closed().await;
    with_stream.until_closed().await;
    drop(control);
    assert_eq!(node.peers.counters().inbound_rejected, 2);
    assert_eq!(node.peers.counters().connections, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_connections_do_not_block_others() {
    // At most a quarter of `connections_max` connections may wait for admission.
    let mut node = Node::start(Options { connections_max: 16, ..options() }).await;
    let mut idle = std::collections::VecDeque::new();
    for _ in 0..6 {
        let peer = ManualPeer::connect(&node).await;
        let control = peer.control().await;
        idle.push_back((peer, control));
    }
    for _ in 0..2 {
        let (oldest, control) = idle.pop_front().unwrap();
        oldest.until_closed().await;
        drop(control);
    }
    assert_eq!(node.peers.counters().inbound_rejected, 2);
    let peer = ManualPeer::connect(&node).await;
    let mut admitted = peer.be_admitted(&mut node).await;
    let (oldest, control) = idle.pop_front().unwrap();
    oldest.until_closed().await;
    drop(control);
    // An admitted connection no longer counts against the limit for connections that wait.
    for _ in 0..4 {
        idle.push_back({
            let peer = ManualPeer::connect(&node).await;
            let control = peer.control().await;
            (peer, control)
        });
    }
    send(&mut admitted, ControlMessage::Ping(1)).await;
    assert_eq!(admitted.receive().await.unwrap(), ControlMessage::Pong(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_frame_ends_the_connection() {
    let mut node = Node::start(options()).await;
    let peer = ManualPeer::connect(&node).await;
    let _control = peer.be_admitted(&mut node).await;
    let mut stream = peer.open(StreamKind::Class(TrafficClass::Calls)).await;
    stream.write_all(&[2, 0, 0, 0, 7, 7]).await.unwrap();
    node.expect(&["Received", "Calls"]).await;
    stream.write_all(&(FRAME_BYTES_MAX as u32 + 1).to_le_bytes()).await.unwrap();
    node.expect(&["Malformed", "a frame announces"]).await;
    node.expect(&["Lost", "Local"]).await;
    peer.until_closed().await;
    assert_eq!(node.peers.counters().malformed, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unexpected_control_message_ends_the_connection() {
    let mut node = Node::start(options()).await;
    let peer = ManualPeer::connect(&node).await;
    let mut control = peer.be_admitted(&mut node).await;
    send(&mut control, ControlMessage::Decision(Decision::Ready)).await;
    node.expect(&["Malformed", "an unexpected message"]).await;
    node.expect(&["Lost", "Local"]).await;
    peer.until_closed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_no_longer_answers_is_unreachable() {
    let mut node = Node::start(Options { keepalive_timeout: Duration::from_millis(400), ..options() }).await;
    let peer = ManualPeer::connect(&node).await;
    let mut control = peer.be_admitted(&mut node).await;
    let mut streams = Vec::new();
    for class in TrafficClass::ALL {
        streams.push(peer.open(StreamKind::Class(class)).await);
    }
    // The peer answers for a while.
    for _ in 0..5 {
        let ControlMessage::Ping(number) = control.receive().await.unwrap() else { panic!() };
        send(&mut control, ControlMessage::Pong(number)).await;
    }
    assert_eq!(node.peers.counters().connections, 1);
    node.peers.send(peer.id, TrafficClass::Calls, Tag(7), b"maybe sent").unwrap();
    let mut read = [0; 14];
    streams[TrafficClass::Calls as usize].read_exact(&mut read).await.unwrap();
    node.expect(&["Lost", "Unreachable", "unsent: []"]).await;
    peer.until_closed().await;
}

/// If the peer does not read, the stream accepts only a part of the first envelope. The node does not write
/// the other envelopes, and reports exactly these others as unsent.
#[tokio::test(flavor = "multi_thread")]
async fn envelopes_behind_a_full_stream_are_reported_as_unsent() {
    let mut node = Node::start(options()).await;
    let peer = ManualPeer::connect(&node).await;
    let control = peer.be_admitted(&mut node).await;
    let mut stream = peer.open(StreamKind::Class(TrafficClass::Bulk)).await;
    // The window of a stream stays at 256 KiB while nothing is read.
    node.peers.send(peer.id, TrafficClass::Bulk, Tag(1), &[0; 1_000_000]).unwrap();
    for tag in 2..=10 {
        node.peers.send(peer.id, TrafficClass::Bulk, Tag(tag), b"behind it").unwrap();
    }
    timeout(DEADLINE, stream.read_exact(&mut [0; 4])).await.unwrap().unwrap();
    peer.swarm.abort();
    let event = timeout(DEADLINE, node.events.recv()).await.unwrap().unwrap();
    assert!(event.contains("reason: Reset"), "{event}");
    let behind: Vec<Tag> = (2..=10).map(Tag).collect();
    assert!(event.contains(&format!("unsent: {behind:?}")), "{event}");
    drop((control, stream));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_is_opened_once_per_class() {
    let mut node = Node::start(options()).await;
    let peer = ManualPeer::connect(&node).await;
    let _control = peer.be_admitted(&mut node).await;
    let kind = StreamKind::Class(TrafficClass::Calls);
    let _first = peer.open(kind).await;
    let (reply, second) = tokio::sync::oneshot::channel();
    peer.streams.opens.send(OpenRequest { kind, reply }).await.unwrap();
    assert!(second.await.unwrap().is_err());
    node.peers.send(peer.id, TrafficClass::Calls, Tag(1), b"x").unwrap();
    assert_eq!(node.peers.counters().connections, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seed_without_the_secret_cannot_report_a_duplicate_identity() {
    let mut node = Node::start(options()).await;
    let (mut swarm, address) = driver::bind(&Identity::generate(), &options(), 6).await.unwrap();
    node.peers.dial(&address.to_string());
    let connection = loop {
        if let SwarmEvent::ConnectionEstablished { connection_id, .. } = swarm.select_next_some().await {
            break connection_id;
        }
    };
    let mut streams = swarm.behaviour_mut().take(connection).unwrap();
    let driving = tokio::spawn(async move { while swarm.next().await.is_some() {} });
    let mut control = ControlStream::new(streams.arrivals.recv().await.unwrap().1);
    send(&mut control, ControlMessage::Decision(Decision::Refused(Refusal::DuplicateIdentity))).await;
    node.expect(&["Refused", "by_us: true", "Malformed"]).await;
    driving.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stranger_that_does_not_read_keeps_no_node_out() {
    let node = Node::start(Options { connections_max: 1, ..options() }).await;
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(2048).unwrap();
    let mut tcp = libp2p::tcp::tokio::TcpStream(socket.connect(node.address).await.unwrap());
    tcp.write_all(b"\x13/multistream/1.0.0\n\x07/noise\n").await.unwrap();
    tcp.read_exact(&mut [0; 28]).await.unwrap();
    let noise = libp2p::noise::Config::new(&Identity::generate().keypair()).unwrap();
    let (_, mut stranger) = noise.upgrade_outbound(tcp, "/noise").await.unwrap();
    stranger.write_all(b"\x13/multistream/1.0.0\n\x0d/yamux/1.0.0\n").await.unwrap();
    stranger.flush().await.unwrap();
    stranger.read_exact(&mut [0; 34]).await.unwrap();
    // The node answers these pings until all buffers are full, and then stops reading.
    let pings = [0_u8, 2, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0].repeat(5000);
    while let Ok(Ok(())) = timeout(Duration::from_secs(2), stranger.write_all(&pings)).await {}

    let mut honest = Node::start(options()).await;
    let connecting = async {
        loop {
            honest.peers.dial(&node.address.to_string());
            if honest.events.recv().await.unwrap().starts_with("Connected") {
                return;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    timeout(DEADLINE, connecting).await.expect("the stranger keeps the only place");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dial_beyond_the_own_limit_of_connections_fails_locally() {
    let mut node = Node::start(Options { connections_max: 0, ..options() }).await;
    let other = Node::start(options()).await;
    node.peers.dial(&other.address.to_string());
    node.expect(&["DialFailed", "Local", "limit of connections"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dial_without_a_file_descriptor_fails_locally() {
    // The limit applies to the whole process, and only nextest gives each test its own.
    if std::env::var_os("NEXTEST").is_none() {
        return;
    }
    let mut node = Node::start(options()).await;
    node.peers.dial("127.0.0.1:1");
    node.expect(&["DialFailed", "Connect {", "refused"]).await;
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(0), ..limit }).unwrap();
    node.peers.dial("127.0.0.1:1");
    node.expect(&["DialFailed", "Local", "os error 24"]).await;
    setrlimit(Resource::Nofile, limit).unwrap();
}
