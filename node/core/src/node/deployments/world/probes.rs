//! Lets drills put a whole node into states that last only for moments in a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::channel::oneshot;
use gritmesh_actor::{EncodedPayload, Envelope, Header, Host, ReplyTo, codec};
use gritmesh_membership::{Member, View};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, NodeId, ShardId};
use gritmesh_shard::FIRST_LEVEL;
use gritmesh_sharding::ShardTable;

use super::super::awaited::is_behind;
use super::super::search::Search;
use crate::engine::Routes;
use crate::node::operator_world::with_changed_member;
use crate::node::{Node, other_builds};
use crate::requests::Work;

/// Runs `check` while a node believes that a member supports only the first format level. Time may pass in `check`.
/// Also returns whether the belief has lasted, because any news about the members ends it.
pub fn with_first_level<T>(node: &Node, older: NodeId, check: impl FnOnce() -> T) -> (T, bool) {
    let real: Arc<View> = Arc::clone(&node.cluster.members());
    let mut forged = View::clone(&real);
    forged.members.entry(older).and_modify(|member| member.format_level = Some(FIRST_LEVEL));
    let forged = Arc::new(forged);
    node.cluster.set_members(Arc::clone(&forged));
    let result = check();
    let has_lasted = Arc::ptr_eq(&forged, &node.cluster.members());
    if has_lasted {
        node.cluster.set_members(real);
    }
    (result, has_lasted)
}

/// Runs `check` while a node has not heard of any election. No time may pass in `check`.
///
/// # Panics
/// If the node has no routes.
pub fn with_unknown_leaders<T>(node: &Node, check: impl FnOnce() -> T) -> T {
    let real = Option::<Arc<Routes>>::clone(&node.cluster.routes()).expect("the node has routes");
    let table = ShardTable::initial(node.shard_count() as u32).expect("the number of shards is valid");
    let (routing, cut_off, detours) = (real.routing.clone(), BTreeSet::new(), BTreeMap::new());
    node.cluster.set_routes(Arc::new(Routes { routing, table, cut_off, detours }));
    let result = check();
    node.cluster.set_routes(real);
    result
}

/// A live member may know a later decision if it announces one, and also until its first announcement.
///
/// # Panics
/// If the node concludes otherwise. It must know the decisions of all members, and that they are its own.
pub fn check_members_ahead(node: &Node, other: NodeId) {
    let changes: [fn(&mut Member); 3] =
        [|_| {}, |member| member.decision += 1, |member| (member.types, member.decision) = (None, 0)];
    let found = changes.map(|change| with_changed_member(node, other, change, || is_behind(node)));
    assert_eq!(found, [false, true, true], "whether a node is behind an equal, a later and a silent member");
}

/// A node offers to run a method of its build only for a shard that exists, and not while it drains.
///
/// # Panics
/// If the node answers otherwise. It must have the method, and must not be draining.
pub fn check_offers(node: &Node, actor_type: &str, method: &str) {
    let offers = |shard: usize, method: &str| {
        let (actor_type, method) = (actor_type.to_owned(), method.to_owned());
        let work = Work { actor_type, method, arguments: None, newer_than: None };
        other_builds::runs(node, None, ShardId(shard as u32), false, work)
    };
    let found = [offers(0, method), offers(0, "missing"), offers(node.shard_count(), method)];
    assert_eq!(found, [true, false, false], "the offers for a method, an unknown one and an unknown shard");
    node.lifecycle.begin_drain(false);
    assert!(!offers(0, method), "a draining node offers to take a shard");
    node.lifecycle.cancel_drain();
}

/// Begins a search of all shards. The returned future ends it, and tells whether it counts as complete.
pub async fn begin_search(node: &Node) -> Option<impl Future<Output = bool>> {
    let search = Search::begin(node).await.ok()?;
    Some(async move { search.end().await.is_ok() })
}

/// A message that the router refuses becomes one dead letter, whatever the reason is. A call becomes none.
///
/// # Panics
/// If the node keeps other letters.
pub fn check_refusals(node: &Arc<Node>) {
    for (number, code) in FailureCode::ALL.into_iter().enumerate() {
        let address = ActorAddress::new("refused", &number.to_string()).expect("the id is valid");
        for one_way in [false, true] {
            let mut header = Header::new(address.clone(), "visit".into(), node.environment.clock.now());
            header.one_way = one_way;
            let host: Arc<dyn Host> = Arc::<Node>::clone(node);
            let reply_to = ReplyTo::Local(oneshot::channel().0);
            let payload = Box::new(EncodedPayload::new(codec::encode_no_arguments(), reply_to, host));
            node.dead_letters.end(Envelope { header, payload }, Err(Failure::new(code, "a drill")));
            let (actor, letters) = (address.to_string(), node.dead_letters(usize::MAX));
            let count = letters.iter().filter(|it| it.actor == actor && it.code == code.as_str()).count();
            assert_eq!(count, usize::from(one_way), "the dead letters after a refusal with {code:?}");
        }
    }
}
