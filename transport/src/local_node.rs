//! This node, as its peers see it.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use gritmesh_runtime::NodeId;
use gritmesh_runtime::admission::Hello;
use parking_lot::Mutex;

use crate::options::CONTROL_BYTES_MAX;

/// The identity and the address of this node, and what it reports about itself.
pub(crate) struct LocalNode {
    id: NodeId,
    process: u64,
    bound: SocketAddr,
    hello: Mutex<Hello>,
}

impl LocalNode {
    pub(crate) fn new(id: NodeId, process: u64, bound: SocketAddr, hello: Hello) -> Self {
        let node = Self { id, process, bound, hello: Mutex::new(hello.clone()) };
        node.set_hello(hello);
        node
    }

    pub(crate) const fn id(&self) -> NodeId {
        self.id
    }

    /// The random number of this process. It distinguishes this process from others with the same key.
    pub(crate) const fn process(&self) -> u64 {
        self.process
    }

    /// What this node reports about itself on new connections.
    pub(crate) fn hello(&self) -> Hello {
        self.hello.lock().clone()
    }

    pub(crate) fn wire_version(&self) -> u16 {
        self.hello.lock().info.wire_version
    }

    /// Sets what this node reports about itself on new connections. Adds its id, and the bound address and
    /// port if they are not given.
    pub(crate) fn set_hello(&self, mut hello: Hello) {
        let address = &mut hello.info.peer_address;
        if address.port() == 0 {
            address.set_port(self.bound.port());
        }
        if address.ip().is_unspecified() {
            address.set_ip(self.bound.ip());
        }
        hello.info.node_id = self.id;
        // The handshake must fit into a control message. A peer requests a list that the greeting lacks.
        if hello.types.iter().map(|name| size_of::<u64>() + name.len()).sum::<usize>() > CONTROL_BYTES_MAX / 2
        {
            hello.types.clear();
        }
        *self.hello.lock() = hello;
    }

    /// Whether an address belongs to this node.
    pub(crate) fn has_address(&self, address: SocketAddr) -> bool {
        if address.port() == self.bound.port() {
            let (ip, bound) = (address.ip(), self.bound.ip());
            if ip == bound || (bound.is_unspecified() && is_of_this_machine(ip)) {
                return true;
            }
        }
        self.hello.lock().info.peer_address == address
    }
}

/// Whether the address belongs to this machine. A socket can be bound only to such an address.
fn is_of_this_machine(ip: IpAddr) -> bool {
    ip.is_loopback() || UdpSocket::bind((ip, 0)).is_ok()
}
