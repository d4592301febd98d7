//! Finds the destination of a call from the shard table and the actor types that each node hosts.
//!
//! **Problem.** Every call needs a route, so a lookup must take only some tens of nanoseconds, without locks
//! and without allocation. And a node may host only some of the actor types, so a shard's leader may not host
//! the type that is called.
//!
//! **Design.** There are two immutable values. [`Hosting`] is built when the view changes: nodes with equal
//! type lists form a class, and each type lists the classes that host it. [`Routing`] is built when the table
//! changes. That happens more often, so building it is cheap: it adds the class of each shard's leader. A
//! lookup then costs two binary searches.
//!
//! If the shard's leader does not host the type, the call goes to the first node in ring order that does. The
//! lookup uses a ring that contains only the hosts of the type: leaving out the other nodes does not change
//! the order of the hosts.
//!
//! If a leader's types are not known yet, routing assumes that the leader hosts every type. The assumption is
//! true in a cluster that runs one application. If it is wrong, the leader refuses the call and names the right
//! node. Other nodes whose types are unknown get the call only if no node is known to host the type.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gritmesh_runtime::{NodeId, ShardId, Token};

use crate::ring::{Ring, RingMember};
use crate::table::{ShardTable, Version, range_index};

/// A member of the cluster, as routing sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutingMember {
    /// The id of the member.
    pub node: NodeId,
    /// The node's weight. If a shard's leader does not host a type, the hosts of the type share its calls by
    /// weight.
    pub weight: u16,
    /// Whether the node is considered alive. A suspected member counts as alive.
    pub alive: bool,
    /// The actor types that the node hosts, in any order. `None` if they are not known yet.
    pub types: Option<Arc<[String]>>,
}

/// The destination of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// The call goes to this node.
    Node {
        /// The node to which the call is sent: the shard's leader, or a host of the actor's type.
        node: NodeId,
        /// The shard that the token falls into.
        shard: ShardId,
        /// The version of the shard's entry in the table.
        version: Version,
    },
    /// The call fails: no living node hosts the type.
    Unhosted {
        /// The actor type that no living node hosts.
        actor_type: String,
    },
    /// The call has no destination for now: the shard has lost its leader, and the next leader is not known
    /// yet.
    NoLeader {
        /// The shard that has no known leader.
        shard: ShardId,
    },
}

/// The nodes that host each type, for one view.
#[derive(Debug)]
pub struct Hosting {
    /// Living nodes and their classes.
    classes: BTreeMap<NodeId, Class>,
    /// The hosts of each known type, sorted by the type's name.
    types: Vec<TypeHosts>,
    /// The assumed hosts of any type that is not in `types`. They are the nodes whose type lists are unknown.
    unlisted: TypeHosts,
}

/// A class of nodes with the same type list. Class 0 holds the nodes whose list is unknown.
type Class = u16;

const UNKNOWN: Class = 0;

#[derive(Debug)]
struct TypeHosts {
    name: String,
    /// For each class, whether its nodes host the type or are assumed to host it.
    hosted_by: Vec<bool>,
    /// The nodes that are known to host the type.
    nodes: Arc<[NodeId]>,
    /// A ring of `nodes`. `None` if every living node hosts the type or is assumed to host it, because the call then
    /// always goes to the leader.
    ring: Option<Arc<Ring>>,
}

impl Hosting {
    /// Indexes the type lists of the hosts. For types that not every node hosts, this takes one millisecond per
    /// ten hosts.
    pub fn new(hosts: impl IntoIterator<Item = RoutingMember>) -> Self {
        let hosts: BTreeMap<NodeId, RoutingMember> =
            hosts.into_iter().filter(|host| host.alive).map(|host| (host.node, host)).collect();
        let (classes, lists) = classify(&hosts);
        let mut rings = Rings { hosts: &hosts, built: BTreeMap::new() };
        let names: BTreeSet<&str> = lists.iter().flatten().copied().collect();
        let type_hosts = |name: &str| {
            let mut hosted_by: Vec<bool> = lists.iter().map(|list| list.contains(name)).collect();
            hosted_by[usize::from(UNKNOWN)] = true;
            let known = |class: &Class| *class != UNKNOWN && hosted_by[usize::from(*class)];
            let nodes: Vec<NodeId> =
                classes.iter().filter(|(_, class)| known(class)).map(|(node, _)| *node).collect();
            let ring = hosted_by.contains(&false).then(|| rings.of(&nodes, Ring::new));
            TypeHosts { name: name.to_owned(), hosted_by, nodes: nodes.into(), ring }
        };
        let types = names.into_iter().map(type_hosts).collect();
        let unknown: Vec<NodeId> =
            classes.iter().filter(|(_, class)| **class == UNKNOWN).map(|(node, _)| *node).collect();
        let unlisted = TypeHosts {
            name: String::new(),
            hosted_by: (0..lists.len()).map(|class| class == usize::from(UNKNOWN)).collect(),
            // After a start, the types of half of the cluster may be unknown for a moment. This ring is
            // needed only in that moment, so a ring with fewer points is enough, and it is faster to build.
            ring: Some(rings.of(&unknown, Ring::coarse)),
            nodes: Arc::new([]),
        };
        Self { classes, types, unlisted }
    }

    /// Living nodes that are known to host a type, sorted by id.
    pub fn hosts_of(&self, actor_type: &str) -> Vec<NodeId> {
        self.find(actor_type).nodes.to_vec()
    }

    fn find(&self, actor_type: &str) -> &TypeHosts {
        match self.types.binary_search_by(|hosts| hosts.name.as_str().cmp(actor_type)) {
            Ok(place) => &self.types[place],
            Err(_) => &self.unlisted,
        }
    }
}

/// Assigns nodes to classes and returns the type list of each class.
fn classify(hosts: &BTreeMap<NodeId, RoutingMember>) -> (BTreeMap<NodeId, Class>, Vec<BTreeSet<&str>>) {
    let mut lists: Vec<BTreeSet<&str>> = vec![BTreeSet::new()];
    let mut numbers: BTreeMap<BTreeSet<&str>, Class> = BTreeMap::new();
    let mut classes = BTreeMap::new();
    for (node, host) in hosts {
        let class = host.types.as_ref().map_or(UNKNOWN, |types| {
            let list: BTreeSet<&str> = types.iter().map(String::as_str).collect();
            *numbers.entry(list).or_insert_with_key(|list| {
                lists.push(list.clone());
                // If there are more classes than `Class` has values, the types of the remaining nodes are
                // treated as unknown. Calls to these nodes may then need a redirect.
                Class::try_from(lists.len() - 1).unwrap_or(UNKNOWN)
            })
        });
        classes.insert(*node, class);
    }
    (classes, lists)
}

/// Builds the ring of a set of nodes. Types with the same hosts share one ring.
struct Rings<'a> {
    hosts: &'a BTreeMap<NodeId, RoutingMember>,
    built: BTreeMap<Vec<NodeId>, Arc<Ring>>,
}

impl Rings<'_> {
    fn of(&mut self, nodes: &[NodeId], build: fn(Vec<RingMember>) -> Ring) -> Arc<Ring> {
        if let Some(ring) = self.built.get(nodes) {
            return ring.clone();
        }
        let hosts = || nodes.iter().filter_map(|node| self.hosts.get(node));
        // If all hosts of a type are draining, they must still serve it, so they all get the same weight.
        let all_drain = hosts().all(|host| host.weight == 0);
        let member = |host: &RoutingMember| RingMember {
            node: host.node,
            weight: if all_drain { 1 } else { host.weight },
            zone: String::new(),
        };
        let ring = Arc::new(build(hosts().map(member).collect()));
        self.built.insert(nodes.to_vec(), ring.clone());
        ring
    }
}

/// The routes of all calls, for one view and one table.
#[derive(Clone, Debug)]
pub struct Routing {
    hosting: Arc<Hosting>,
    starts: Vec<u64>,
    targets: Vec<Target>,
}

#[derive(Clone, Copy, Debug)]
struct Target {
    shard: ShardId,
    version: Version,
    /// The leader, if it is alive.
    leader: Option<(NodeId, Class)>,
}

impl Routing {
    /// Builds the routes for this table.
    pub fn new(table: &ShardTable, hosting: Arc<Hosting>) -> Self {
        let living = |leader: NodeId| Some((leader, *hosting.classes.get(&leader)?));
        let targets = table.shards().iter().map(|shard| Target {
            shard: shard.id,
            version: shard.version(),
            leader: shard.leader.and_then(living),
        });
        let targets = targets.collect();
        Self { starts: table.shards().iter().map(|shard| shard.start.0).collect(), targets, hosting }
    }

    /// The destination of a call to an actor of this type at this token.
    pub fn route(&self, token: Token, actor_type: &str) -> Route {
        let Target { shard, version, leader } = self.targets[range_index(&self.starts, token)];
        let hosts = self.hosting.find(actor_type);
        match leader {
            Some((node, class)) if hosts.hosted_by[usize::from(class)] => {
                Route::Node { node, shard, version }
            }
            _ => self.route_elsewhere(token, shard, version, leader.is_some(), hosts, actor_type),
        }
    }

    /// Living nodes that are known to host a type, sorted by id.
    pub fn hosts_of(&self, actor_type: &str) -> Vec<NodeId> {
        self.hosting.hosts_of(actor_type)
    }

    #[cold]
    fn route_elsewhere(
        &self,
        token: Token,
        shard: ShardId,
        version: Version,
        led: bool,
        hosts: &TypeHosts,
        actor_type: &str,
    ) -> Route {
        let host = match &hosts.ring {
            Some(ring) => ring.first(token),
            None => hosts.nodes.first().copied(),
        };
        match host {
            None => Route::Unhosted { actor_type: actor_type.to_owned() },
            // The shard has no leader. Another host could run the actor, but the next leader may host the type
            // too. Calls would then go to that leader, and the activation on the other host would have to stop
            // again at once.
            Some(_) if !led => Route::NoLeader { shard },
            Some(node) => Route::Node { node, shard, version },
        }
    }
}

#[cfg(test)]
mod tests;
