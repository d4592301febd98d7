//! Lets drills check promises of a whole node that other mechanisms hide from its clients.

use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use gritmesh_actor::{ActorType, EncodedPayload, Envelope, Header, Host, Registry, ReplyTo, codec};
use gritmesh_deployment::{DeploymentEvent, DeploymentRequest, DeploymentSurvey};
use gritmesh_runtime::{ActorAddress, Epoch, Failure, FailureCode, NodeId, ShardId, Token};
use gritmesh_store::{ObjectId, ObjectKind};

use super::super::direct_call::DirectHost;
use super::super::stored_work::is_only_in;
use super::super::{follow, rounds};
use crate::deployments::decider;
use crate::node::{Node, answers, other_builds};
use crate::requests::{NodeAnswer, NodeRequest};
use crate::status::StuckKind;

/// A replaced build is needed for exactly those of its methods that the newer code lacks, whatever their parameters
/// are. If the newer code has made the type volatile, the build is needed for all of them.
///
/// # Panics
/// If the answer for a pair of these builds differs from what their schemas say.
pub fn check_lost_methods(builds: &[Registry]) {
    let names = |of_type: &dyn ActorType| -> Vec<String> {
        let methods = of_type.schema().methods.iter();
        methods.flat_map(|(name, method)| method.aliases.iter().chain([name])).cloned().collect()
    };
    for old in builds.iter().flat_map(Registry::types) {
        let name = old.info().name;
        for newer in builds.iter().map(|build| build.get(name).map(|newer| &**newer)) {
            let able = newer.filter(|newer| newer.info().durable || !old.info().durable);
            let kept = able.map(names).unwrap_or_default();
            for method in names(&**old) {
                let is_lost = is_only_in(&**old, newer, &method);
                assert_eq!(is_lost, !kept.contains(&method), "`{method}` of `{name}`; {kept:?} still run");
            }
            assert!(!is_only_in(&**old, newer, "missing"), "a build is needed for a method that it lacks");
        }
    }
}

/// The older request for stuck work lists unreadable actors only for a peer whose release can decode them.
///
/// # Panics
/// If the node answers otherwise. It must have `unreadable` such actors.
pub async fn check_older_stuck_request(node: &Node, unreadable: usize) {
    let silent = NodeId([0; 32]);
    for (from, expected) in [(None, unreadable), (Some(node.info.node_id), unreadable), (Some(silent), 0)] {
        let request = NodeRequest::Stuck { kind: None, actor_type: None, limit: 1000 };
        let Ok(NodeAnswer::Stuck { stuck, total }) = answers::answer(node, from, request).await else {
            panic!("a node does not list its stuck work");
        };
        let listed = stuck.iter().filter(|status| status.kind == StuckKind::Unreadable).count();
        assert_eq!((listed, total), (expected, stuck.len() as u64), "the stuck work for {from:?}");
    }
}

/// Does what must leave a volatile actor alone: creates the host of a direct call, and evicts the type as a pause does.
/// The caller checks that the actor keeps its state.
///
/// # Panics
/// If the actor is not in memory, or if a direct call could reach it without the node.
pub fn disturb_volatile(node: &Arc<Node>, actor: &ActorAddress) {
    assert!(node.hosting.directory().get(actor).is_some(), "{actor} is not in memory");
    let host = DirectHost::of_call(node, actor.clone());
    assert!(host.directory().get(actor).is_none(), "a direct call can reach the regular activation");
    node.hosting.evict_type((Token(0), Token(u64::MAX)), actor.actor_type());
}

/// Evicts as a node of a cluster with different types does when its routes assign all actors to other nodes.
///
/// # Panics
/// If the node has no routes yet.
pub fn evict_all_as_foreign(node: &Node) {
    let routes = node.cluster.routes();
    // No route names this id.
    node.hosting.evict_foreign(NodeId([0; 32]), routes.as_ref().expect("the node has routes"));
}

/// Whether an actor is in the memory of this node, wherever the routes place it.
pub fn has_in_memory(node: &Node, actor: &ActorAddress) -> bool {
    node.hosting.directory().get(actor).is_some()
}

/// A lease holds until just before its end, and only for its own shard.
///
/// # Panics
/// If the node concludes otherwise.
pub fn check_lease(node: &Node, length: Duration) {
    // These shards do not exist, so no call relies on their leases.
    let [shard, other] = [0, 1].map(|offset| ShardId(node.shard_count() as u32 + offset));
    let (hosting, now) = (&node.hosting, node.environment.clock.now());
    let end = now + length + Duration::from_nanos(1);
    hosting.hold_lease(shard, end, Epoch(1));
    let holds = [now, now + length, end, end + length].map(|time| hosting.holds_lease(shard, time));
    assert_eq!(holds, [true, true, false, false], "whether a lease holds before and after its end");
    assert!(!hosting.holds_lease(other, now), "a lease holds for another shard");
}

/// A call whose time ends while it waits for a build learns that it did not run, and frees its place among the searches.
///
/// # Panics
/// If the node does otherwise. No other call may search for a build.
pub async fn check_waits_for_build(node: &Arc<Node>) {
    let again = node.builds.limits().again;
    for left in [Duration::ZERO, again / 2, again] {
        let address = ActorAddress::new("loading", "a").expect("the id is valid");
        let header = Header::new(address, "visit".into(), node.environment.clock.now() + left);
        let (sender, answer) = oneshot::channel();
        let host: Arc<dyn Host> = Arc::<Node>::clone(node);
        let payload =
            Box::new(EncodedPayload::new(codec::encode_no_arguments(), ReplyTo::Local(sender), host));
        let failure = Failure::new(FailureCode::NotDelivered, "a drill");
        other_builds::wait_for_build(node, Envelope { header, payload }, failure);
        let code = answer.await.ok().and_then(Result::err).map(|failure| failure.code);
        assert_eq!(code, Some(FailureCode::NotDelivered), "a call that can wait only for {left:?}");
        assert!(!node.builds.is_searching(), "a call that had {left:?} left still counts as a search");
    }
}

/// Whether the deployment actor is in the memory of this node.
pub fn has_decider_in_memory(node: &Node) -> bool {
    has_in_memory(node, &decider())
}

/// The voters that this node keeps for the first shard because of their builds.
pub fn needed_voters(node: &Node) -> Vec<NodeId> {
    node.machines.peek_control(|control| control.placement().needed_voters(ShardId(0)).collect())
}

/// Only the catalog can say that a bundle does not exist. The download of a deployed bundle never asks it.
///
/// # Panics
/// If the node does otherwise. It is left with a build whose bundle no node has.
pub async fn check_lost_bundle(node: &Arc<Node>) {
    let object = ObjectId::of(ObjectKind::Blob, b"lost").to_string();
    let code = follow::loaded(node, &object).await.err().map(|failure| failure.code);
    assert_eq!(code, Some(FailureCode::NotFound), "the download of an unknown bundle");
    let request = DeploymentRequest::Activate {
        name: "lost".to_owned(),
        version: "1".to_owned(),
        object: object.clone(),
        types: vec!["lost".to_owned()],
        schema: String::new(),
        ramp: None,
        if_current: None,
        take_over: false,
    };
    let event = DeploymentEvent::Requested(request, DeploymentSurvey::default());
    rounds::decide(node, event).await.expect("the deployment actor does not read bundles");
    let code = follow::loaded(node, &object).await.err().map(|failure| failure.code);
    assert_eq!(code, Some(FailureCode::NoAnswer), "the download of a deployed bundle that no node has");
}
