//! Calls that use the code of a given build, even if another build normally runs the actor.
//!
//! Such a call gets an activation of its own, which no other call can reach. It makes no steps, so the stored state of
//! the actor stays as it is. Calls and messages of its handler reach other actors as usual.

use std::any::{Any, TypeId};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use gritmesh_actor::{
    ActorLimits, ActorType, AnyActivation, Caller, Chain, Directory, EncodedPayload, Envelope, Header, Host,
    ObjectAccess, Payload, Persistence, ReplyTo,
};
use gritmesh_deployment::DeployedBuild;
use gritmesh_runtime::{ActorAddress, Clock, Failure, FailureCode, Reads, Spawn};
use gritmesh_shard::Histories;

use super::builds_here::Bundle;
use crate::admin::ActorQuery;
use crate::node::{DynamicCall, Node, administration};

/// Runs a call on the code of a build, and returns the answer.
pub(super) async fn run(
    node: &Arc<Node>,
    build: &DeployedBuild,
    call: DynamicCall,
) -> Result<Vec<u8>, Failure> {
    let DynamicCall { address, method, arguments, timeout, principal, .. } = call;
    let deadline = node.environment.clock.now() + timeout.unwrap_or(node.options.call_timeout);
    let of_type = code(node, build, address.actor_type())?;
    if let Some(failure) = of_type.why_internal(&method) {
        return Err(failure);
    }
    of_type.check(&method, &arguments)?;
    if of_type.info().durable {
        if !of_type.is_query(&method) {
            let detail = format!(
                "`{method}` is no query: the actor is durable, so only the build that it belongs to can change it"
            );
            return Err(Failure::new(FailureCode::BadArguments, detail));
        }
        check_leader(node, &address)?;
        // The activation reads the tables, which lag behind the log. Any administrative query waits until they have the
        // actor's committed steps.
        administration::ask(node, &address, &ActorQuery::Paused, timeout).await?;
        check_leader(node, &address)?;
    }
    let host = DirectHost::of_call(node, address.clone());
    let header = Header::new(address, Cow::Owned(method), deadline);
    let header = header.with_chain(Chain::sent_by(Caller::of_client(principal)));
    let (sender, answer) = oneshot::channel();
    let payload = Box::new(EncodedPayload::new(arguments, ReplyTo::Local(sender), Arc::clone(&host)));
    let activation = of_type.create(header.address.clone(), host);
    Payload::deliver(payload, header, Arc::<dyn AnyActivation>::clone(&activation));
    Arc::clone(&activation).start(true);
    let result = answer.await;
    activation.close(None);
    result.unwrap_or_else(|oneshot::Canceled| {
        Err(Failure::new(FailureCode::Unknown, "the node stopped during the call"))
    })
}

/// The code of an actor type in a build.
fn code(node: &Node, build: &DeployedBuild, actor_type: &str) -> Result<Arc<dyn ActorType>, Failure> {
    let build_id = &build.build.build_id;
    let Some(Bundle::Loaded(loaded)) = node.hosting.builds.bundle(&build.build.object) else {
        let detail = format!("this node has not loaded build {build_id}");
        return Err(Failure::new(FailureCode::NotDelivered, detail));
    };
    loaded.find(actor_type).cloned().ok_or_else(|| {
        let detail = format!("build {build_id} has no actor type `{actor_type}`");
        Failure::new(FailureCode::UnknownType, detail)
    })
}

/// Refuses a query of an actor that another node leads, because only the leader knows which steps are committed.
fn check_leader(node: &Node, address: &ActorAddress) -> Result<(), Failure> {
    let shard = node.cluster.shard_of(address.token());
    let detail = match shard.and_then(|shard| node.cluster.leader_of(shard)) {
        Some(leader) if leader == node.info.node_id => return Ok(()),
        Some(leader) => {
            format!("node {} leads {address}: send this request to it", node.cluster.name_of(leader))
        }
        None => format!("no node leads {address} now"),
    };
    Err(Failure::new(FailureCode::NotDelivered, detail))
}

/// The host for the activation of a direct call. Nothing that happens to this activation changes the node's records
/// of the actor, or starts a search for another build.
pub(super) struct DirectHost {
    node: Arc<Node>,
    /// The same node as `node`, but as a trait object, so that methods can return a reference to it.
    host: Arc<dyn Host>,
    actor: ActorAddress,
    /// An empty directory. The actor's regular activation, which other calls reach, is in the node's directory.
    directory: Directory,
}

impl DirectHost {
    pub(super) fn of_call(node: &Arc<Node>, actor: ActorAddress) -> Arc<dyn Host> {
        let (node, host) = (Arc::clone(node), Arc::<Node>::clone(node));
        Arc::new(Self { node, host, actor, directory: Directory::new() })
    }
}

impl Host for DirectHost {
    fn clock(&self) -> &dyn Clock {
        self.host.clock()
    }

    fn spawn(&self) -> &dyn Spawn {
        self.host.spawn()
    }

    fn directory(&self) -> &Directory {
        &self.directory
    }

    fn submit(self: Arc<Self>, envelope: Envelope) {
        // If the activation closes before the direct call has run, it submits the call again, here. Fail the call
        // instead of passing it on, because the node might run it on another build.
        if envelope.header.address == self.actor && !envelope.header.one_way {
            let detail = "the actor left memory before the call ran";
            return envelope.payload.answer(Err(Failure::new(FailureCode::NotDelivered, detail)));
        }
        Arc::clone(&self.host).submit(envelope);
    }

    fn answer(&self, reply_to: ReplyTo, result: Result<Vec<u8>, Failure>) {
        self.host.answer(reply_to, result);
    }

    fn random(&self) -> u64 {
        self.host.random()
    }

    fn coarse_seconds(&self) -> u32 {
        self.host.coarse_seconds()
    }

    fn default_deadline(&self) -> Duration {
        self.host.default_deadline()
    }

    fn limits(&self) -> &ActorLimits {
        self.host.limits()
    }

    fn resource(&self, of_type: TypeId) -> Option<Arc<dyn Any + Send + Sync>> {
        self.host.resource(of_type)
    }

    fn object_access(self: Arc<Self>, actor: &ActorAddress, chain: Chain) -> Option<Arc<dyn ObjectAccess>> {
        Arc::clone(&self.host).object_access(actor, chain)
    }

    fn deactivated(&self, _: &ActorAddress) {}

    fn panicked(&self, address: &ActorAddress, message: &str) {
        self.host.panicked(address, message);
    }

    fn open(self: Arc<Self>, address: &ActorAddress) -> Result<Box<dyn Persistence>, Failure> {
        let node = &self.node;
        let disk: Arc<dyn Reads> = Arc::clone(&node.environment.disk) as _;
        Histories::new(disk, Arc::<Node>::clone(node), node.options.limits.shard.history).open(address)
    }
}
