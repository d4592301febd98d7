//! The state of the network: its links, connections and connection attempts, and the names of the nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{NodeId, Seed};

use super::connection::{Connection, ConnectionId};
use super::link::Links;
use super::occurrence::AttemptId;
use crate::world::node::{NodeIndex, Process};
use crate::world::queue::QueueKey;

/// Maximum number of buffers kept for reuse.
const SPARE_BUFFERS_MAX: usize = 256;

/// Size of the largest buffer kept for reuse.
const SPARE_BYTES_MAX: usize = 64 * 1024;

/// An attempt to open a connection, as the dialler sees it.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(super) dialler: Process,
    /// The dialled address, if a dial started the attempt.
    pub(super) text: Option<String>,
    /// The expected peer, if a send started the attempt.
    pub(super) wanted: Option<NodeId>,
    pub(super) address: SocketAddr,
    pub(super) hello: Box<Hello>,
    pub(super) nonce: u64,
    pub(super) timeout: QueueKey,
}

/// The state of the network.
#[derive(Debug)]
pub(crate) struct NetworkState {
    pub(crate) links: Links,
    pub(super) connections: BTreeMap<ConnectionId, Connection>,
    /// The newest connection between each pair of processes. The key has the two processes in sorted order.
    pub(super) pairs: BTreeMap<(Process, Process), ConnectionId>,
    pub(super) attempts: BTreeMap<AttemptId, Attempt>,
    pub(super) addresses: BTreeMap<SocketAddr, NodeIndex>,
    /// Host names known to the resolver, with the nodes that they resolve to.
    pub(super) names: BTreeMap<String, Vec<NodeIndex>>,
    ids: BTreeMap<NodeId, NodeIndex>,
    /// Peers with queued envelopes, to be written at the end of this instant.
    pub(super) dirty: Vec<(NodeIndex, NodeId)>,
    pub(super) spare: Vec<Vec<u8>>,
    /// Bytes written by all nodes, for each class.
    pub(crate) written: [u64; 4],
    numbered: u64,
}

impl NetworkState {
    pub(crate) fn new(seed: &Seed) -> Self {
        Self {
            links: Links::new(seed),
            connections: BTreeMap::new(),
            pairs: BTreeMap::new(),
            attempts: BTreeMap::new(),
            addresses: BTreeMap::new(),
            names: BTreeMap::new(),
            ids: BTreeMap::new(),
            dirty: Vec::new(),
            spare: Vec::new(),
            written: [0; 4],
            numbered: 0,
        }
    }

    /// Registers a node's identity and address. Returns false if the address is taken.
    pub(crate) fn register(&mut self, node: NodeIndex, id: NodeId, address: SocketAddr) -> bool {
        // Two nodes may share an identity, as after a copy of a data directory. The trace then shows the
        // first of them.
        self.ids.entry(id).or_insert(node);
        self.addresses.insert(address, node).is_none()
    }

    /// Gives a node a new identity. The trace still maps the earlier identity to this node.
    pub(crate) fn rename(&mut self, node: NodeIndex, id: NodeId) {
        self.ids.insert(id, node);
    }

    /// Makes a host name resolve to these nodes, in this order. With no nodes, the name is unknown.
    pub(crate) fn set_name(&mut self, name: &str, nodes: Vec<NodeIndex>) {
        self.names.insert(name.to_owned(), nodes);
    }

    pub(crate) fn node_by_id(&self, id: NodeId) -> Option<NodeIndex> {
        self.ids.get(&id).copied()
    }

    pub(super) fn next_number(&mut self) -> u64 {
        self.numbered += 1;
        self.numbered
    }

    pub(crate) fn recycle(&mut self, mut buffer: Vec<u8>) {
        if self.spare.len() < SPARE_BUFFERS_MAX && buffer.capacity() <= SPARE_BYTES_MAX {
            buffer.clear();
            self.spare.push(buffer);
        }
    }
}
