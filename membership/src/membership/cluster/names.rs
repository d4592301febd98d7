//! Seed addresses that are host names, and how one of the nodes behind a name is chosen to found the cluster.
//!
//! **Problem.** One name may resolve to the addresses of all nodes, for example the name of a headless
//! service in Kubernetes. Normally the node behind the first seed address founds the cluster. But here all
//! nodes have the same first seed address, and every node finds its own address behind it. So each of them
//! would found a cluster.
//!
//! **Design.** If the first seed address is a name, only the node with the lowest address behind the name
//! founds the cluster. All nodes repeatedly resolve the name and dial its addresses, because addresses may be
//! added later. The node founds the cluster under three conditions: the name has had the same addresses for
//! [`Options::found_after`](crate::Options::found_after), it has at least
//! [`Options::expect`](crate::Options::expect) addresses, and since then every other node behind the name has
//! answered that it has no cluster. An address that has been missing from the name for `found_after` no
//! longer counts.
//!
//! If the list has further seeds, a majority of the list must also have answered that it has no cluster. The name
//! may belong to this node alone, and if its disk was replaced, only the other seeds know its former cluster.
//!
//! With further seeds, a name's [spare addresses](crate::Options::spare_addresses) do not count unless a peer has
//! them. Otherwise a node on IPv4 would wait forever for an answer from the IPv6 address of its own machine. IPv4
//! addresses are lower than IPv6 addresses, so this never changes which node may found the cluster.

use std::net::SocketAddr;
use std::time::Duration;

use gritmesh_runtime::Instant;

use super::{CLUSTER_QUERY_RETRY, Cluster, ClusterState, Peer};
use crate::event::Effect;
use crate::membership::alarm::Alarm;
use crate::membership::context::Context;

/// The maximum age of an answer that counts for founding a cluster. The node asks several times within this
/// time.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(2);

impl Cluster {
    /// Handles the current addresses of a host name in the seed addresses.
    pub(in crate::membership) fn handle_resolved(
        &mut self,
        name: &str,
        found: &[SocketAddr],
        context: &mut Context,
    ) {
        let options = &context.options;
        let is_connected = |address: SocketAddr| self.peers.values().any(|peer| peer.address == address);
        // A single seed has no majority that protects an existing cluster, so all its addresses must answer.
        let has_further_seeds = self.seeds.len() > 1;
        let (vacant, counted): (Vec<SocketAddr>, Vec<SocketAddr>) = found.iter().partition(|address| {
            // A lookup may add a scope to a link-local address.
            let plain = SocketAddr::new(address.ip(), address.port());
            has_further_seeds && options.spare_addresses.contains(&plain) && !is_connected(plain)
        });
        let others = self.seeds.handle_resolved(context.now, name, &counted, options.found_after);
        // The vacant addresses are dialled too, because a node may start there.
        for address in others.into_iter().chain(vacant) {
            if !is_connected(address) {
                context.out.push(Effect::Dial { address: address.to_string() });
            }
        }
        self.found_by_name(context);
    }

    /// Asks all peers without a cluster again, because their earlier answers may be outdated, and then checks
    /// whether this node may found a cluster.
    pub(in crate::membership) fn watch_name(&mut self, context: &mut Context) {
        if !matches!(self.state, ClusterState::Searching) {
            return;
        }
        for (node, _) in self.peers.iter().filter(|(_, peer)| peer.cluster.is_none()) {
            context.introduce(*node, true);
        }
        self.found_by_name(context);
        context.set_alarm(CLUSTER_QUERY_RETRY, Alarm::Name);
    }

    /// Founds a cluster if the first seed address is a host name, this node has the lowest address of that
    /// name, and all other nodes behind the name and a majority of the seeds have answered that they have no cluster.
    fn found_by_name(&mut self, context: &mut Context) {
        if !matches!(self.state, ClusterState::Searching) {
            return;
        }
        let (now, options) = (context.now, &context.options);
        let Some((name, own)) = self.seeds.first_name() else { return };
        let Some((others, since)) = name.others(now, own, options.found_after, options.expect) else {
            return;
        };
        let peers = &self.peers;
        let reported_none = |address: &SocketAddr| {
            let recent = |at: Instant| at >= since && now - at <= ANSWER_AGE_MAX;
            let says = |peer: &Peer| peer.cluster.is_none() && recent(peer.reported_none);
            peers.values().any(|peer| peer.address == *address && says(peer))
        };
        let has_majority = self.seeds.majority(|address| reported_none(&address));
        if has_majority && others.iter().all(reported_none) {
            self.found_now(context);
        }
    }
}
