//! The node's view of its cluster: the members, and the location of each shard. Control publishes both. Readers
//! need not lock a machine.

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use gritmesh_membership::{ClusterEvent, Member, MemberState, View};
use gritmesh_runtime::{ClusterId, NodeId, ShardId, Token};
use gritmesh_sharding::Shard;

use crate::engine::{Routes, ShardRole};
use crate::events::{ClusterEvents, Subscribers};

/// The current routes. `None` until the first shard table has arrived.
pub(super) type RoutesNow = Guard<Option<Arc<Routes>>>;

pub(super) struct ClusterView {
    me: NodeId,
    id: ArcSwapOption<ClusterId>,
    members: ArcSwap<View>,
    routes: ArcSwapOption<Routes>,
    subscribers: Subscribers,
}

impl ClusterView {
    pub(super) fn new(me: NodeId) -> Self {
        Self {
            me,
            id: ArcSwapOption::empty(),
            members: ArcSwap::from_pointee(View { version: 0, members: BTreeMap::new() }),
            routes: ArcSwapOption::empty(),
            subscribers: Subscribers::default(),
        }
    }

    /// The cluster that this node belongs to.
    pub(super) fn id(&self) -> Option<ClusterId> {
        self.id.load().as_deref().copied()
    }

    pub(super) fn joined(&self, cluster: ClusterId) {
        self.id.store(Some(Arc::new(cluster)));
    }

    pub(super) fn members(&self) -> Guard<Arc<View>> {
        self.members.load()
    }

    pub(super) fn set_members(&self, members: Arc<View>) {
        self.members.store(members);
    }

    pub(super) fn routes(&self) -> RoutesNow {
        self.routes.load()
    }

    /// Replaces the routes, and returns the previous routes.
    pub(super) fn set_routes(&self, routes: Arc<Routes>) -> Option<Arc<Routes>> {
        self.routes.swap(Some(routes))
    }

    pub(super) fn subscribe(&self) -> ClusterEvents {
        self.subscribers.subscribe()
    }

    pub(super) fn notify(&self, event: &ClusterEvent) {
        self.subscribers.notify(event);
    }

    /// The name of a member, or the start of its id if it is unknown.
    pub(super) fn name_of(&self, node: NodeId) -> String {
        match self.members.load().members.get(&node) {
            Some(member) => member.info.name.clone(),
            None => node.short(),
        }
    }

    /// The names of members, as one human-readable string.
    pub(super) fn names_of(&self, nodes: &[NodeId]) -> String {
        nodes.iter().map(|node| self.name_of(*node)).collect::<Vec<_>>().join(", ")
    }

    /// Whether a member announces its build. Earlier releases of Gritmesh do not. They also cannot decode
    /// [`StuckKind::Unreadable`], so it must not be sent to them.
    ///
    /// [`StuckKind::Unreadable`]: crate::status::StuckKind::Unreadable
    pub(super) fn announces_build(&self, node: NodeId) -> bool {
        self.members.load().members.get(&node).is_some_and(|member| member.build.is_some())
    }

    pub(super) fn shard_of(&self, token: Token) -> Option<ShardId> {
        self.routes.load().as_ref().map(|routes| routes.table.shard_of(token).id)
    }

    /// The first and the last token of a shard.
    pub(super) fn tokens_of(&self, shard: ShardId) -> Option<(Token, Token)> {
        let routes = self.routes.load();
        routes.as_ref().and_then(|routes| routes.table.shard(shard)).map(|shard| (shard.start, shard.end))
    }

    pub(super) fn leader_of(&self, shard: ShardId) -> Option<NodeId> {
        self.routes.load().as_ref().and_then(|routes| routes.leader(shard))
    }

    pub(super) fn replicas_of(&self, shard: ShardId) -> Vec<NodeId> {
        let routes = self.routes.load();
        let known = routes.as_ref().and_then(|routes| routes.table.shard(shard));
        known.map(|shard| shard.replicas.clone()).unwrap_or_default()
    }

    /// Whether all other nodes with a replica of a shard are alive.
    pub(super) fn others_are_alive(&self, shard: ShardId) -> bool {
        let view = self.members.load();
        let state = |node: &NodeId| view.members.get(node).map(|member| member.state);
        let replicas = self.replicas_of(shard);
        replicas.iter().all(|node| *node == self.me || state(node) == Some(MemberState::Alive))
    }

    /// The names of the nodes that host a type.
    pub(super) fn hosts_of(&self, actor_type: &str) -> String {
        let routes = self.routes.load();
        let hosts = routes.as_ref().map(|routes| routes.routing.hosts_of(actor_type)).unwrap_or_default();
        hosts.into_iter().map(|node| self.name_of(node)).collect::<Vec<_>>().join(", ")
    }

    /// Whether this node leads any shard, according to the shard table.
    pub(super) fn leads_any(&self) -> bool {
        shards(&self.routes.load()).iter().any(|shard| shard.leader == Some(self.me))
    }

    /// The first and last tokens of the shards that this node leads, according to its engines.
    pub(super) fn tokens_led(&self, here: &BTreeMap<ShardId, ShardRole>) -> Vec<(Token, Token)> {
        let routes = self.routes.load();
        let led = shards(&routes).iter().filter(|shard| here.get(&shard.id).is_some_and(|here| here.leads));
        led.map(|shard| (shard.start, shard.end)).collect()
    }

    /// The number of other nodes that could take over this node's shards now. They must support
    /// `format_level`, which is the level of the shards.
    pub(super) fn live_takeover_candidates(&self, format_level: u8) -> usize {
        let view = self.members.load();
        let alive = self.takeover_candidates(&view).filter(|member| member.state == MemberState::Alive);
        alive.filter(|member| supports(member, format_level)).count()
    }

    /// Like [`Self::has_takeover_candidate`], but the node must support `format_level`.
    pub(super) fn has_takeover_candidate_for(&self, format_level: u8) -> bool {
        self.takeover_candidates(&self.members.load()).any(|member| supports(member, format_level))
    }

    /// Whether any other node accepts shards. An unreachable node counts, because it may soon return.
    pub(super) fn has_takeover_candidate(&self) -> bool {
        self.takeover_candidates(&self.members.load()).next().is_some()
    }

    fn takeover_candidates<'a>(&self, view: &'a View) -> impl Iterator<Item = &'a Member> + use<'a> {
        let me = self.me;
        let takeover_candidates =
            view.active().filter(move |(node, member)| **node != me && member.info.weight > 0);
        takeover_candidates.map(|(_, member)| member)
    }
}

fn supports(member: &Member, format_level: u8) -> bool {
    member.format_level.is_none_or(|level| level >= format_level)
}

/// All shards. Empty until the first shard table has arrived.
pub(super) fn shards(routes: &RoutesNow) -> &[Shard] {
    routes.as_ref().map_or(&[], |routes| routes.table.shards())
}
