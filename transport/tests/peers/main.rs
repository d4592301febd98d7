//! Tests specific to the libp2p transport: counters, errors at start, attacks on the port. The tests in
//! `tests/tests/all/conformance` check what this transport and the simulated network have in common.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking, in their helpers too")]

mod hostile;
mod real;

use std::net::TcpListener;
use std::time::Duration;

use gritmesh_runtime::admission::Secrets;
use gritmesh_runtime::{LossReason, Network, NodeInfo, SendError, Tag, TrafficClass};
use gritmesh_transport::{Identity, ListenError, Options, bind};

use real::{Endpoint, Event};

/// The listener at the peer's address does not answer, so nothing leaves the queue.
#[test]
fn a_full_queue_refuses_envelopes_and_recovers() {
    let a = Endpoint::start_with(|options| {
        options.queue_bytes_max = 1000;
        options.connect_timeout = Duration::from_millis(500);
    });
    let b = Endpoint::start();
    let (network, info) = (&a.peers, b.info.clone());
    let mute = TcpListener::bind("127.0.0.1:0").unwrap();
    network.add_peer(&NodeInfo { peer_address: mute.local_addr().unwrap(), ..info.clone() });
    let send = |tag| network.send(info.node_id, TrafficClass::Calls, Tag(tag), &[0; 96]);
    let results: Vec<_> = (1..=11).map(send).collect();
    assert!(results[..10].iter().all(Result::is_ok));
    assert_eq!(results[10], Err(SendError::QueueFull));
    assert_eq!(network.counters().queue_full, 1);
    let unsent = (1..=10).map(Tag).collect();
    assert_eq!(a.next_event(), Event::Lost(info.node_id, LossReason::Unreachable, unsent));
    network.add_peer(&info);
    send(12).unwrap();
    assert_eq!(b.next_event(), Event::Connected(a.info.node_id));
    b.receive(TrafficClass::Calls, 1);
}

#[test]
fn a_lookup_may_take_longer_than_a_connection() {
    let a = Endpoint::start_with(|options| options.connect_timeout = Duration::from_millis(50));
    let next_says = |part: &str| {
        let event = format!("{:?}", a.next_event());
        assert!(event.contains(part), "{event}");
    };
    let held = a.hold_lookups();
    a.peers.dial("localhost:1");
    // Two connections time out, one after the other, while the lookup waits.
    let mute = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = mute.local_addr().unwrap().to_string();
    for _ in 0..2 {
        a.peers.dial(&address);
        next_says(&address);
    }
    drop(held);
    next_says("Resolved");
}

#[test]
fn counters_match_the_traffic() {
    let (a, b) = (Endpoint::start(), Endpoint::start());
    a.connect(&b);
    for _ in 0..10 {
        a.peers.send(b.info.node_id, TrafficClass::Bulk, Tag(0), &[1; 100]).unwrap();
    }
    b.receive(TrafficClass::Bulk, 10);
    let (sent, received) = (a.peers.counters(), b.peers.counters());
    assert_eq!((sent.connections, sent.admitted), (1, 1));
    let (sent, received) = (sent.of(TrafficClass::Bulk), received.of(TrafficClass::Bulk));
    assert_eq!((sent.envelopes_sent, sent.bytes_sent), (10, 1040));
    assert_eq!((received.envelopes_received, received.bytes_received), (10, 1040));
}

#[test]
fn a_used_port_is_an_error_with_its_address() {
    let a = Endpoint::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let start = |address: &str| {
        let options = Options::new(address.parse().unwrap(), Secrets::none(), real::hello());
        runtime.block_on(bind(&Identity::generate(), options))
    };
    let error = start(&a.info.peer_address.to_string()).unwrap_err();
    assert!(matches!(error, ListenError::PortTaken { .. }), "{error}");
    let error = start("192.0.2.1:7946").unwrap_err();
    assert!(matches!(error, ListenError::NotLocal { .. }), "{error}");
}

#[test]
fn a_node_with_many_long_names_of_types_connects() {
    let names = (0..1000).map(|number| format!("{number:060}"));
    Endpoint::start_with(|options| options.hello.types = names.collect()).connect(&Endpoint::start());
}
