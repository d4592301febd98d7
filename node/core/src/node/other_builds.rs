//! Finds a node whose build can run a call that this node's build cannot, and moves the shard there.
//! [`builds`](super::builds) explains why.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{DELETE, Envelope, Header, Host, codec};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant, NodeId, ShardId};
use gritmesh_shard::PendingReminder;

use super::{DynamicCall, Node, announced_builds, requests};
use crate::control;
use crate::requests::{NodeAnswer, NodeRequest, NodeRequestError, Work};
use crate::shard::ShardEvent;

/// The result of a search for another node whose build can run some work.
enum Other {
    Runs(NodeId),
    None,
    /// Not all nodes have answered.
    Unknown,
}

/// Answers whether this node's build can run the work. If it can, and if this node `takes_over` the shard
/// from the node that asks, this node keeps the shard for a while.
pub(super) fn runs(node: &Node, from: Option<NodeId>, shard: ShardId, takes_over: bool, work: Work) -> bool {
    // A peer can send any shard number. Record only existing shards, so that memory use stays bounded.
    let exists = node.cluster.tokens_of(shard).is_some();
    let runs = exists && !node.lifecycle.is_draining() && node.hosting.can_run(&work);
    if !takes_over || !exists {
        return runs;
    }
    let (me, now) = (node.info.node_id, node.environment.clock.now());
    match runs {
        true => node.builds.keep(now, shard, work),
        false => node.builds.kept_elsewhere(now, shard),
    }
    // If the asking node has another build, the shard may need both builds. So both nodes stay voters, and the
    // leadership can move back without a transfer of the shard's data.
    let other = from.filter(|from| announced_builds::differ(&node.cluster.members(), me, *from));
    let own = if runs && other.is_some() { Some(me) } else { None };
    for voter in other.into_iter().chain(own) {
        node.machines.tell_control(control::Event::Needed(shard, voter));
    }
    runs
}

/// Handles a new target placement of a shard that this node leads. If this node keeps the shard because of
/// its build, only the voters change, and this node stays the leader. It asks the proposed leader whether
/// that node's build can now run the same work. If so, the shard moves when Control next repeats the target.
pub(super) fn set_target(node: &Node, shard: ShardId, voters: Vec<NodeId>, leader: NodeId) {
    let me = node.info.node_id;
    let may_keep = leader != me && voters.contains(&me) && !node.lifecycle.is_draining();
    let kept_for = node.builds.kept_for(node.environment.clock.now(), shard).filter(|_| may_keep);
    let Some(work) = kept_for else {
        return node.machines.tell_shard(shard, ShardEvent::SetTarget { voters, leader });
    };
    if node.builds.begin_search() {
        let asking = node.machines.node();
        node.environment.spawn.spawn(Box::pin(async move {
            let request = NodeRequest::Runs { shard: shard.0, takes_over: true, work };
            let answer = requests::ask(&asking, leader, request, asking.builds.limits().answer).await;
            if answer == Ok(NodeAnswer::Runs(true)) {
                asking.builds.release(shard);
            }
            asking.builds.end_search();
        }));
    }
    if node.cluster.replicas_of(shard) != voters {
        return node.machines.tell_shard(shard, ShardEvent::SetTarget { voters, leader: me });
    }
    node.machines.tell_control(control::Event::Declined(shard));
}

/// Describes the work of a failed call or message if another build might be able to run it.
fn work_of(
    node: &Node,
    header: &Header,
    arguments: Option<&[u8]>,
    failure: &Failure,
) -> Option<(ShardId, Work)> {
    let actor_type = header.address.actor_type();
    let (arguments, newer_than) = match failure.code {
        FailureCode::UnknownMethod => (None, None),
        FailureCode::BadArguments => (Some(short_arguments(node, header, arguments?)?), None),
        FailureCode::NewerState => (None, Some(node.hosting.type_of(&header.address)?.schema().version)),
        _ => return None,
    };
    let method = header.method.to_string();
    let work = Work { actor_type: actor_type.to_owned(), method, arguments, newer_than };
    Some((node.cluster.shard_of(header.address.token())?, work))
}

/// Shortens arguments that this build refuses, so that they fit into a request to other nodes. Returns `None` if they
/// are still too large, or if the shortening has removed the part that this build refuses.
fn short_arguments(node: &Node, header: &Header, arguments: &[u8]) -> Option<Vec<u8>> {
    let limit = node.builds.limits().argument_bytes;
    if arguments.len() <= limit {
        return Some(arguments.to_vec());
    }
    let of_type = node.hosting.type_of(&header.address)?;
    codec::abridged(arguments)
        .filter(|short| short.len() <= limit && of_type.check(&header.method, short).is_err())
}

/// Handles a call or message that did not run, perhaps because of this build. If the call can wait for another
/// build, starts the search and returns `None`. Otherwise returns the call with its failure.
pub(super) fn pass_on(node: Arc<Node>, message: Envelope, failure: Failure) -> Option<(Envelope, Failure)> {
    let depends_on_arguments = failure.code == FailureCode::BadArguments;
    let arguments = depends_on_arguments.then(|| message.payload.encode().ok()).flatten();
    let Some((shard, work)) = work_of(&node, &message.header, arguments.as_deref(), &failure) else {
        return Some((message, failure));
    };
    let header = &message.header;
    // If an actor of this shard is in the call chain, the shard cannot move until this call ends. So the call fails
    // now, and the search runs in the background. A message of a durable actor fails now too, because `Delivery`
    // retries it.
    let is_of_shard = |link: &ActorAddress| node.cluster.shard_of(link.token()) == Some(shard);
    if header.chain.to_vec().iter().any(is_of_shard) || header.origin.is_delivery() {
        let waits =
            (failure.code == FailureCode::NewerState).then(|| (header.address.clone(), failure.clone()));
        find_for(&node, shard, work, waits);
        return Some((message, failure));
    }
    if !node.builds.begin_search() {
        let detail = format!("too many calls are searching for a node with another build: {failure}");
        return Some((message, Failure::new(FailureCode::Overloaded, detail)));
    }
    let spawn = Arc::clone(&node.environment.spawn);
    spawn.spawn(Box::pin(async move {
        let other = hand_over(&node, shard, &work, message.header.deadline).await;
        match matches!(other, Other::None) {
            true => {
                if failure.code == FailureCode::NewerState {
                    node.dead_letters.note_unreadable(&message.header.address, &failure);
                }
                node.dead_letters.refuse(message, failure);
            }
            false => submit_again(&node, shard, message),
        }
        node.builds.end_search();
    }));
    None
}

/// Handles a call that this node cannot run now. Retries the call soon if the node is still loading the actor's code,
/// or lacks a deployment decision. Any other call fails. So does a message of a durable actor, which delivery retries.
pub(super) fn wait_for_build(node: &Node, call: Envelope, failure: Failure) {
    let shard = node.cluster.shard_of(call.header.address.token());
    let waits = failure.code == FailureCode::NotDelivered && !call.header.origin.is_delivery();
    let Some(shard) = shard.filter(|_| waits && node.builds.begin_search()) else {
        return node.dead_letters.refuse(call, failure);
    };
    let waiting = node.machines.node();
    node.environment.spawn.spawn(Box::pin(async move {
        wait_a_moment(&waiting, call.header.deadline).await;
        submit_again(&waiting, shard, call);
        waiting.builds.end_search();
    }));
}

/// Submits a call again, because its shard may have moved to another build. If the deadline is near, fails the call as
/// `NotDelivered` instead. That tells the caller that the call did not run, which a timeout would leave open.
fn submit_again(node: &Arc<Node>, shard: ShardId, call: Envelope) {
    if call.header.deadline > node.environment.clock.now() + node.builds.limits().again {
        return Arc::clone(node).submit(call);
    }
    let detail = format!("shard {shard} did not reach a node whose build can run the call by the deadline");
    node.dead_letters.refuse(call, Failure::new(FailureCode::NotDelivered, detail));
}

/// Moves a shard to a node that can run a message for a durable actor, because this build cannot. Delivery
/// will retry the message.
pub(super) fn find_for_message(node: &Node, message: &Header, arguments: &[u8], failure: &Failure) {
    if let Some((shard, work)) = work_of(node, message, Some(arguments), failure) {
        find_for(node, shard, work, None);
    }
}

/// Handles a reminder that did not run. If this node does not host the actor's type, moves the shard to a node
/// that does. No other node would start this search, because a reminder never leaves the leader of its shard.
/// The reminder will be retried.
pub(super) fn find_for_reminder(node: &Node, shard: ShardId, reminder: &PendingReminder) {
    let actor_type = reminder.actor.actor_type();
    if node.hosting.actor_type(actor_type).is_none() {
        let (actor_type, method) = (actor_type.to_owned(), reminder.row.method.clone());
        find_for(node, shard, Work { actor_type, method, arguments: None, newer_than: None }, None);
    }
}

/// Moves a shard to a node in whose build the type is durable. Only a durable type has the method [`DELETE`], so nodes
/// are asked for that.
pub(super) fn find_durable(node: &Node, shard: ShardId, actor_type: &str) {
    let (actor_type, method) = (actor_type.to_owned(), DELETE.to_owned());
    find_for(node, shard, Work { actor_type, method, arguments: None, newer_than: None }, None);
}

/// Moves a shard to a node whose build can run the work, if this node's build cannot. If no build can, and `waits`
/// names an actor, records that the state of this actor is unreadable.
pub(super) fn find_for(node: &Node, shard: ShardId, work: Work, waits: Option<(ActorAddress, Failure)>) {
    let runs_here = node.hosting.can_run(&work) && !node.hosting.is_ramping(&work.actor_type);
    if runs_here || !node.builds.begin_search() {
        return;
    }
    let finding = node.machines.node();
    node.environment.spawn.spawn(Box::pin(async move {
        let other = hand_over(&finding, shard, &work, Instant::MAX).await;
        if let (Other::None, Some((actor, failure))) = (other, waits) {
            finding.dead_letters.note_unreadable(&actor, &failure);
        }
        finding.builds.end_search();
    }));
}

/// Handles a call for a durable actor that arrived here because the leader of its shard does not host the
/// actor's type. Tells the leader to find a build that does, and reroutes the call.
pub(super) fn follow(node: &Arc<Node>, shard: ShardId, call: Envelope) {
    let Header { address, method, origin, .. } = &call.header;
    let (actor_type, method) = (address.actor_type().to_owned(), method.to_string());
    let work = Work { actor_type, method, arguments: None, newer_than: None };
    if !node.hosting.can_run(&work) {
        let detail = format!("no build has a method `{}` of type `{}`", work.method, work.actor_type);
        return node.dead_letters.refuse(call, Failure::new(FailureCode::UnknownMethod, detail));
    }
    let leader = node.cluster.leader_of(shard);
    let is_delivery = origin.is_delivery();
    if !node.builds.begin_search() {
        let detail = "too many calls are searching for a node with another build";
        return node.dead_letters.refuse(call, Failure::new(FailureCode::Overloaded, detail));
    }
    let following = Arc::clone(node);
    node.environment.spawn.spawn(Box::pin(async move {
        let node = following;
        if let Some(leader) = leader.filter(|leader| *leader != node.info.node_id) {
            let request = NodeRequest::FindBuild { shard: shard.0, work };
            if let Err(error) = requests::ask(&node, leader, request, node.builds.limits().answer).await {
                tracing::debug!(%shard, %error, "a leader did not receive the request to find another build");
            }
        }
        if is_delivery {
            // Delivery will retry the message.
            let detail = format!("the leader of shard {shard} does not host the actor's type yet");
            node.dead_letters.refuse(call, Failure::new(FailureCode::NotDelivered, detail));
        } else {
            wait_a_moment(&node, call.header.deadline).await;
            submit_again(&node, shard, call);
        }
        node.builds.end_search();
    }));
}

/// Whether another node's build can run a call that this node's build cannot.
pub(super) async fn is_run_elsewhere(node: &Node, call: &DynamicCall, failure: &Failure) -> bool {
    let (address, method) = (call.address.clone(), call.method.clone().into());
    let header = Header::new(address, method, node.environment.clock.now());
    match work_of(node, &header, Some(&call.arguments), failure) {
        Some((shard, work)) => {
            !matches!(find_other(node, shard, &work, false, Instant::MAX).await, Other::None)
        }
        None => false,
    }
}

/// Finds another node whose build can run the work, and moves the shard there. If the shard cannot move yet, or
/// not all nodes have answered, waits a moment before the caller retries.
async fn hand_over(node: &Node, shard: ShardId, work: &Work, deadline: Instant) -> Other {
    let other = find_other(node, shard, work, true, deadline).await;
    match other {
        Other::Runs(to) if may_lead(node, shard, to) => {
            let Work { actor_type, method, .. } = work;
            let to_name = node.cluster.name_of(to);
            tracing::info!(
                %shard, to = to_name, actor_type, method,
                "a shard moves to a node whose build can run a call that this node's build cannot"
            );
            node.machines.tell_shard(shard, ShardEvent::HandOver { to });
        }
        Other::Runs(_) | Other::Unknown => wait_a_moment(node, deadline).await,
        Other::None => {}
    }
    other
}

/// Whether this node can now hand the shard over to `to`, a node with another build. That node must have a replica.
/// While the shard needs both builds, the node with the higher version of the application leads. Equal versions take
/// turns.
fn may_lead(node: &Node, shard: ShardId, to: NodeId) -> bool {
    let now = node.environment.clock.now();
    let is_needed = node.builds.kept_for(now, shard).is_some();
    let (view, me) = (node.cluster.members(), node.info.node_id);
    let has_turn = node.builds.is_in_turn(now, shard) && !announced_builds::is_newer(&view, to, me);
    let stays = is_needed && (has_turn || announced_builds::is_newer(&view, me, to));
    !stays && node.cluster.replicas_of(shard).contains(&to) && node.builds.hand_over(now, shard, to)
}

/// Finds another node whose build can run the work, if possible one with a replica of the shard. `takes_over`
/// tells that node that it will receive the shard.
async fn find_other(node: &Node, shard: ShardId, work: &Work, takes_over: bool, deadline: Instant) -> Other {
    if node.hosting.is_ramping(&work.actor_type) && node.hosting.can_run(work) {
        // One build of the ramp could run the work, but the actor belongs to the other. All nodes choose alike.
        return Other::None;
    }
    let clock = &node.environment.clock;
    if let Some(known) = node.builds.answer(clock.now(), shard, work, takes_over) {
        return known.map_or(Other::None, Other::Runs);
    }
    let me = node.info.node_id;
    let mut replicas = node.builds.order_to_ask(shard, node.cluster.replicas_of(shard));
    replicas.retain(|replica| *replica != me);
    let request = NodeRequest::Runs { shard: shard.0, takes_over, work: work.clone() };
    let mut other = ask_each(node, &replicas, &request, deadline).await;
    if matches!(other, Other::None) {
        let limit = node.builds.limits().asked;
        let members = announced_builds::others(&node.cluster.members(), me, shard, &replicas, limit);
        other = ask_each(node, &members, &request, deadline).await;
        if let (Other::Runs(voter), true) = (&other, takes_over) {
            node.machines.tell_control(control::Event::Needed(shard, *voter));
        }
    }
    match other {
        Other::Runs(found) => node.builds.answered(clock.now(), shard, work, takes_over, Some(found)),
        Other::None => node.builds.answered(clock.now(), shard, work, takes_over, None),
        Other::Unknown => {}
    }
    other
}

/// Asks the nodes one after the other, until it finds a node that can run the work.
async fn ask_each(node: &Node, nodes: &[NodeId], request: &NodeRequest, deadline: Instant) -> Other {
    let mut other = Other::None;
    for asked in nodes {
        let timeout = within(node, node.builds.limits().answer, deadline);
        match requests::ask(node, *asked, request.clone(), timeout).await {
            Ok(NodeAnswer::Runs(true)) => return Other::Runs(*asked),
            Ok(_) => {}
            // A node that is down cannot run the work, and may stay down for long.
            Err(NodeRequestError::Down { .. } | NodeRequestError::Unknown { .. }) => {}
            // Neither can a node with the same schema. Its link to this node may stay cut for long.
            Err(_) if !announced_builds::differ(&node.cluster.members(), node.info.node_id, *asked) => {}
            Err(_) => other = Other::Unknown,
        }
    }
    other
}

async fn wait_a_moment(node: &Node, deadline: Instant) {
    let (environment, pause) = (&node.environment, within(node, node.builds.limits().again, deadline));
    environment.spawn.sleep_until(environment.clock.now() + pause).await;
}

/// Shortens a wait to half of the time until the deadline. The other half remains to tell the caller that its call did
/// not run.
fn within(node: &Node, wait: Duration, deadline: Instant) -> Duration {
    wait.min(deadline.saturating_since(node.environment.clock.now()) / 2)
}
