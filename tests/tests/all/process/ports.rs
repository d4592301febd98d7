//! Picks ports before the nodes start, because all nodes need the same list of seeds.

use std::net::TcpListener;

/// The first port that the tests use. Their ports lie below the system's ephemeral range, so no outgoing
/// connection takes a node's port while the node restarts.
const FIRST: u32 = 20_000;
const COUNT: u32 = 12_000;

/// Picks free ports.
pub(crate) struct Ports {
    next: u32,
}

impl Ports {
    /// Each test process begins at another port, so that two processes do not pick the same ports.
    pub(crate) fn new() -> Self {
        Self { next: std::process::id().wrapping_mul(97) % COUNT }
    }

    pub(crate) fn pick(&mut self) -> u16 {
        loop {
            self.next = (self.next + 1) % COUNT;
            let port = u16::try_from(FIRST + self.next).expect("the range lies below 65536");
            if TcpListener::bind(("127.0.0.1", port)).is_ok() {
                return port;
            }
        }
    }

    /// Returns an address on this machine with a free port.
    pub(crate) fn address(&mut self) -> String {
        format!("127.0.0.1:{}", self.pick())
    }
}
