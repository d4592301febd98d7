//! The table of a node's peers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use arc_swap::ArcSwap;
use gritmesh_runtime::NodeId;
use parking_lot::Mutex;

use crate::options::PEERS_MAX;
use crate::peer::Peer;

/// All known or connected peers.
#[derive(Default)]
pub(crate) struct PeerTable {
    /// The peers by id. Readers need no lock. A writer must hold the lock `change`.
    peers: ArcSwap<BTreeMap<NodeId, Arc<Peer>>>,
    change: Mutex<()>,
}

impl PeerTable {
    pub(crate) fn get(&self, id: NodeId) -> Option<Arc<Peer>> {
        self.peers.load().get(&id).cloned()
    }

    /// Calls a function with a peer. Does not change the peer's reference count, so it is fast. Returns
    /// `None` if the peer is not in the table.
    pub(crate) fn with<T>(&self, id: NodeId, call: impl FnOnce(&Arc<Peer>) -> T) -> Option<T> {
        self.peers.load().get(&id).map(call)
    }

    pub(crate) fn all(&self) -> Vec<Arc<Peer>> {
        self.peers.load().values().cloned().collect()
    }

    /// Returns the peer, and adds it to the table if it is new. `None` if the table is full.
    ///
    /// If there is an `address`, stores it and marks the peer as known while the table is still locked. So a concurrent
    /// removal, even one that began earlier, finds the peer known and leaves it in the table.
    pub(crate) fn enter(&self, id: NodeId, address: Option<SocketAddr>) -> Option<Arc<Peer>> {
        let _change = self.change.lock();
        let peer = self.find_or_insert(id)?;
        if let Some(address) = address {
            peer.set_address(address);
        }
        Some(peer)
    }

    /// Returns the peer, and inserts it if it is new. `None` if the table is full. The caller must hold `change`.
    fn find_or_insert(&self, id: NodeId) -> Option<Arc<Peer>> {
        if let Some(peer) = self.get(id) {
            return Some(peer);
        }
        let mut peers = BTreeMap::clone(&self.peers.load());
        if peers.len() >= PEERS_MAX {
            return None;
        }
        let peer = Arc::new(Peer::new(id));
        peers.insert(id, peer.clone());
        self.peers.store(Arc::new(peers));
        Some(peer)
    }

    /// Removes a peer that is neither known nor connected. The caller must hold the lock `Peer::slot`. Does nothing if
    /// the peer was already removed, even if the table has a new entry with the same id.
    pub(crate) fn remove_if_unknown(&self, peer: &Peer) {
        let _change = self.change.lock();
        let is_current = self.get(peer.id).is_some_and(|current| std::ptr::eq(&*current, peer));
        if is_current && !peer.known.load(SeqCst) {
            let mut peers = BTreeMap::clone(&self.peers.load());
            peers.remove(&peer.id);
            self.peers.store(Arc::new(peers));
        }
    }
}
