//! Founding and joining a cluster.
//!
//! Only one node may found the cluster. It creates a random cluster id, and writes the id to disk before it
//! sends the id to any other node. Every other node joins the cluster of the first peer that has one, and
//! also writes the id to disk first. When a node gets a cluster, it tells all connected peers. That message
//! may get lost, so a member repeatedly asks every peer whose cluster it does not know.

mod names;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use gritmesh_runtime::admission::{Hello, Refusal};
use gritmesh_runtime::{ClusterId, Instant, NodeId};

use super::alarm::Alarm;
use super::context::Context;
use super::seeds::{Connectivity, Seeds};
use crate::event::{Effect, Fatal};
use crate::message::Member as SwimMember;
use crate::view::View;

/// Maximum number of connected peers. It equals the maximum number of members.
const PEERS_MAX: usize = crate::swim::MEMBERS_MAX;

/// The pause before this node asks a peer with an unknown cluster again.
const CLUSTER_QUERY_RETRY: std::time::Duration = std::time::Duration::from_millis(500);

/// The state of founding or joining a cluster, with the seed addresses and the connected peers.
#[derive(Debug)]
pub(super) struct Cluster {
    state: ClusterState,
    may_found: bool,
    seeds: Seeds,
    peers: BTreeMap<NodeId, Peer>,
    /// Whether [`Alarm::AskClusters`] is scheduled.
    asking: bool,
    /// When another process with this node's identity was first and last detected.
    duplicate: Option<(Instant, Instant)>,
}

/// Whether this node belongs to a cluster. [`Context::cluster`] contains its id.
#[derive(Debug)]
enum ClusterState {
    /// The node has no cluster.
    Searching,
    /// The node is writing the id of its cluster to disk.
    Persisting {
        cluster: ClusterId,
        founded: bool,
        // The number of writes of a cluster id in flight. It can be 2: while a founder writes the id of its new
        // cluster, it may still join another cluster, and then writes that id too.
        writes: u32,
    },
    /// The node belongs to a cluster.
    Member,
    /// The node has announced that it leaves.
    Leaving,
}

/// A connected peer.
#[derive(Debug)]
struct Peer {
    cluster: Option<ClusterId>,
    address: SocketAddr,
    /// When the peer last reported that it has no cluster.
    reported_none: Instant,
    /// When the peer's last request for the member list was answered.
    served: Option<Instant>,
}

impl Cluster {
    /// `is_known` says whether the node's disk contains the id of a cluster.
    pub(super) fn new(seeds: Seeds, is_known: bool) -> Self {
        Self {
            state: if is_known { ClusterState::Member } else { ClusterState::Searching },
            may_found: !is_known && seeds.may_found(),
            seeds,
            peers: BTreeMap::new(),
            asking: false,
            duplicate: None,
        }
    }

    pub(super) const fn is_leaving(&self) -> bool {
        matches!(self.state, ClusterState::Leaving)
    }

    pub(super) fn leave(&mut self) {
        self.state = ClusterState::Leaving;
    }

    pub(super) fn is_connected(&self, node: &NodeId) -> bool {
        self.peers.contains_key(node)
    }

    /// Whether this node knows the cluster of every peer.
    #[cfg(any(test, feature = "worlds"))]
    pub(super) fn is_idle(&self) -> bool {
        !self.asking && self.peers.values().all(|peer| peer.cluster.is_some())
    }

    /// The number of connected peers.
    pub(super) fn connected(&self) -> usize {
        self.peers.len()
    }

    /// The connected peers that belong to a cluster.
    pub(super) fn peers_of(&self, cluster: ClusterId) -> impl Iterator<Item = NodeId> + '_ {
        self.peers.iter().filter(move |(_, peer)| peer.cluster == Some(cluster)).map(|(node, _)| *node)
    }

    /// Whether a node is connected and belongs to a cluster.
    pub(super) fn has_peer_of(&self, cluster: ClusterId, node: &NodeId) -> bool {
        self.peers.get(node).is_some_and(|peer| peer.cluster == Some(cluster))
    }

    /// Whether this node may answer a peer's request for the member list. It ignores too frequent requests.
    pub(super) fn may_serve(&mut self, to: NodeId, context: &mut Context) -> bool {
        let Some(peer) = self.peers.get_mut(&to) else { return false };
        let now = context.now;
        if peer.served.is_some_and(|at| now - at < context.options.limits.serve_pause) {
            context.counters.throttled += 1;
            return false;
        }
        peer.served = Some(now);
        true
    }

    pub(super) fn start(&mut self, context: &mut Context) {
        for index in 0..self.seeds.len() {
            self.check_seed(index, context);
        }
        if context.cluster.is_none() {
            context.set_alarm(context.options.found_after, Alarm::Found);
            self.found_if_agreed(context);
            if self.seeds.first_name().is_some() {
                context.set_alarm(CLUSTER_QUERY_RETRY, Alarm::Name);
            }
        }
    }

    pub(super) fn check_seed(&mut self, index: usize, context: &mut Context) {
        let peers = &self.peers;
        let connectivity = Connectivity {
            connected: &|address| peers.values().any(|peer| peer.address == address),
            has_members: context.swim.active_others() > 0,
        };
        if let Some((dial, pause)) = self.seeds.next_dial(index, &mut context.rng, &connectivity) {
            context.out.extend(dial.map(|address| Effect::Dial { address }));
            context.set_alarm(pause, Alarm::Seed(index));
        }
    }

    /// Dials the seed nodes that are down or have left. A node with an empty disk may start at such an address, and
    /// must learn of this cluster before it founds another one. Messages for the former member do not reach it,
    /// because it has another id. The regular dials of a seed are further apart than a founder waits.
    pub(super) fn dial_vacant_seeds(&self, view: &View, context: &mut Context) {
        let gone = view.members.values().filter(|member| !member.state.is_active());
        let gone: BTreeSet<SocketAddr> = gone.map(|member| member.info.peer_address).collect();
        if gone.is_empty() {
            return;
        }
        let active = view.active().map(|(_, member)| member.info.peer_address);
        let taken: BTreeSet<SocketAddr> =
            active.chain(self.peers.values().map(|peer| peer.address)).collect();
        for address in self.seeds.vacant(&taken).intersection(&gone) {
            context.out.push(Effect::Dial { address: address.to_string() });
        }
    }

    /// Stores a new peer. Returns false if this node ignores the connection.
    pub(super) fn handle_connected(&mut self, hello: &Hello, context: &mut Context) -> bool {
        let node = hello.info.node_id;
        let differs =
            matches!((context.cluster, hello.cluster), (Some(ours), Some(theirs)) if ours != theirs);
        if node == context.own_id() || differs {
            context.counters.unexpected += 1;
            return false;
        }
        if self.peers.len() >= PEERS_MAX && !self.peers.contains_key(&node) {
            context.counters.overflowed += 1;
            return false;
        }
        let peer = Peer {
            cluster: hello.cluster,
            address: hello.info.peer_address,
            reported_none: context.now,
            served: None,
        };
        self.peers.insert(node, peer);
        context.swim.shared().lock().evidence.handle_connected(node, hello.info.incarnation);
        true
    }

    pub(super) fn handle_lost(&mut self, peer: NodeId, context: &Context) {
        self.peers.remove(&peer);
        context.swim.shared().lock().evidence.contacts.remove(&peer);
    }

    /// If this node has a cluster, schedules a request to each peer whose cluster is unknown. Most peers report
    /// their cluster before the request is due.
    pub(super) fn ask_clusters_soon(&mut self, context: &mut Context) {
        let asks = context.cluster.is_some() && self.peers.values().any(|peer| peer.cluster.is_none());
        if asks && !self.asking {
            self.asking = true;
            context.set_alarm(CLUSTER_QUERY_RETRY, Alarm::AskClusters);
        }
    }

    pub(super) fn ask_clusters(&mut self, context: &mut Context) {
        self.asking = false;
        for (node, _) in self.peers.iter().filter(|(_, peer)| peer.cluster.is_none()) {
            context.introduce(*node, true);
        }
        self.ask_clusters_soon(context);
    }

    /// Handles a peer's report about itself. Returns whether the peer belongs to this node's cluster.
    pub(super) fn handle_introduce(
        &mut self,
        from: NodeId,
        cluster: Option<ClusterId>,
        member: &SwimMember,
        context: &mut Context,
    ) -> bool {
        if member.id().node_id() != from || !context.swim.shared().lock().may_be_of_itself(member.id()) {
            context.counters.malformed += 1;
            return false;
        }
        let Some(peer) = self.peers.get_mut(&from) else {
            context.counters.unexpected += 1;
            return false;
        };
        // A process never leaves its cluster. So if the peer has reported a cluster before, a message without
        // one is outdated.
        peer.cluster = cluster.or(peer.cluster);
        if cluster.is_none() {
            peer.reported_none = context.now;
        }
        peer.address = member.id().info().peer_address;
        match (context.cluster, cluster) {
            (Some(ours), Some(theirs)) if ours == theirs => return true,
            (Some(_), Some(_)) => context.counters.unexpected += 1,
            (Some(_), None) => {}
            (None, _) => self.handle_cluster(cluster, context),
        }
        false
    }

    /// Handles a peer's report about its cluster, which is `None` if the peer has no cluster. As a result,
    /// this node may join the peer's cluster or found its own.
    pub(super) fn handle_cluster(&mut self, theirs: Option<ClusterId>, context: &mut Context) {
        match (&mut self.state, theirs) {
            (ClusterState::Searching, Some(cluster)) => {
                self.state = ClusterState::Persisting { cluster, founded: false, writes: 1 };
                context.out.push(Effect::PersistCluster { cluster, founded: false });
            }
            // This node is founding a cluster, but no other node knows that cluster yet. So this node can give it up,
            // and joins the peer's cluster.
            (ClusterState::Persisting { cluster, founded, writes }, Some(theirs)) if *founded => {
                (*cluster, *founded) = (theirs, false);
                *writes += 1;
                context.out.push(Effect::PersistCluster { cluster: theirs, founded: false });
            }
            (ClusterState::Searching, None) => self.found_if_agreed(context),
            _ => {}
        }
    }

    /// Founds a cluster if this node may do so and all other seed nodes report that they have no cluster. After
    /// [`found_after`](crate::Options::found_after), a majority of the seed nodes is enough. Fewer are not
    /// enough: if this node's disk was replaced, its former cluster may still exist on the other seed nodes.
    pub(super) fn found_if_agreed(&mut self, context: &mut Context) {
        if !self.may_found || !matches!(self.state, ClusterState::Searching) {
            return;
        }
        let peers = &self.peers;
        let reported_none =
            |address| peers.values().any(|peer| peer.address == address && peer.cluster.is_none());
        let has_waited = context.now >= context.started + context.options.found_after;
        if self.seeds.all_others(reported_none) || has_waited && self.seeds.majority(reported_none) {
            self.found_now(context);
        }
    }

    fn found_now(&mut self, context: &mut Context) {
        let mut id = [0; 16];
        context.rng.fill(&mut id);
        let cluster = ClusterId(id);
        self.state = ClusterState::Persisting { cluster, founded: true, writes: 1 };
        context.out.push(Effect::PersistCluster { cluster, founded: true });
    }

    /// Returns whether this node is now a member of its cluster.
    pub(super) fn handle_persisted(&mut self, context: &mut Context) -> bool {
        let ClusterState::Persisting { cluster, founded, writes } = &mut self.state else {
            context.counters.unexpected += 1;
            return false;
        };
        *writes -= 1;
        if *writes > 0 {
            return false;
        }
        let (cluster, founded) = (*cluster, *founded);
        self.state = ClusterState::Member;
        context.cluster = Some(cluster);
        context.out.push(Effect::SetHello(context.hello()));
        context.out.push(if founded { Effect::Founded(cluster) } else { Effect::Joined(cluster) });
        for node in self.peers.keys() {
            context.introduce(*node, false);
        }
        self.ask_clusters_soon(context);
        true
    }

    pub(super) fn handle_own_address(&mut self, address: &str, context: &mut Context) {
        self.seeds.mark_own(address);
        if matches!(self.state, ClusterState::Searching) {
            let was = self.may_found;
            self.may_found = self.seeds.may_found();
            if self.may_found && (!was || self.peers.is_empty()) {
                self.found_if_agreed(context);
            }
        }
    }

    pub(super) fn handle_led_back(&mut self, address: &str, context: &mut Context) {
        self.seeds.mark_led_back(address);
        self.found_if_agreed(context);
    }

    pub(super) fn handle_dial_failed(&mut self, address: &str) {
        self.seeds.mark_failed(address);
    }

    pub(super) fn handle_refused(
        &mut self,
        address: Option<&str>,
        by_us: bool,
        refusal: &Refusal,
        context: &mut Context,
    ) {
        context.counters.refused += 1;
        let Some(address) = address else { return };
        self.seeds.mark_failed(address);
        // If this node has refused, it is the peer that runs twice.
        if !by_us && *refusal == Refusal::DuplicateIdentity {
            self.handle_duplicate(context);
        }
    }

    /// Handles a dial that has reached another process with this node's key. `later` is set if this node dialled to
    /// check a report that its later incarnation runs there. Only the key confirms that: any peer could refuse falsely.
    pub(super) fn handle_own_identity(
        &mut self,
        address: &str,
        later: Option<SocketAddr>,
        context: &mut Context,
    ) {
        context.counters.refused += 1;
        self.seeds.mark_failed(address);
        match later {
            Some(address) => context.out.push(Effect::Fatal(Fatal::Superseded { address })),
            None => self.handle_duplicate(context),
        }
    }

    fn handle_duplicate(&mut self, context: &mut Context) {
        let now = context.now;
        if now - context.started > context.options.limits.young {
            return;
        }
        // After a restart, the previous process of this node may still be running for a moment. So this process stops
        // only if the refusals continue for `duplicate_patience`.
        let patience = context.options.duplicate_patience;
        let first = match self.duplicate {
            Some((first, last)) if now - last <= patience * 2 => first,
            _ => now,
        };
        self.duplicate = Some((first, now));
        if now - first >= patience {
            context.out.push(Effect::Fatal(Fatal::DuplicateIdentity));
        }
    }

    /// Forgets that another process with this node's identity was detected. That process may have ended while this
    /// process was suspended. So `duplicate_patience` starts again at the next detection.
    pub(super) const fn forget_duplicate(&mut self) {
        self.duplicate = None;
    }
}
