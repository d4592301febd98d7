//! Effects that run application code, or take long. They run after the machine is unlocked.

use std::sync::Arc;

use gritmesh_actor::{AnyActivation, Envelope, Header, Payload, ReleaseGuard};
use gritmesh_runtime::{Failure, ShardId};
use gritmesh_store::exchange::Question;

use super::{Node, administration, bulk, deliveries, durable, objects, other_builds, pausing};
use crate::engine::{Routes, Run};
use crate::shard::ShardEvent;

pub(crate) enum Deferred {
    /// Pass a call to its activation. Then start the activation if it is new.
    Deliver { header: Header, payload: Box<dyn Payload>, activation: Arc<dyn AnyActivation>, new: bool },
    /// Refuse a message whose type no node hosts, or store it as a dead letter if an operator has skipped it.
    RefuseUnhosted { envelope: Envelope, failure: Failure },
    /// Retry a call soon, because this node is still loading the code of the actor.
    WaitForBuild { envelope: Envelope, failure: Failure },
    /// Find a build that can run a call. The call came here because its shard's leader does not host the actor's type.
    FollowBuild { shard: ShardId, envelope: Envelope },
    /// Perform an effect of an engine.
    Run(Run),
    /// Answer a request about pieces of large objects that this node has sent to itself.
    AskSelf { number: u64, question: Question },
    /// Remove volatile actors from memory if these routes assign them to another node.
    Reconcile(Arc<Routes>),
}

impl Deferred {
    pub(super) fn run(self, node: &Arc<Node>) {
        match self {
            Self::Deliver { header, payload, activation, new } => {
                let here = header.runs_inline(&node.options.limits.actor);
                payload.deliver(header, Arc::<dyn AnyActivation>::clone(&activation));
                if new {
                    activation.start(here);
                }
            }
            Self::RefuseUnhosted { envelope, failure } => durable::refuse_unhosted(node, envelope, failure),
            Self::WaitForBuild { envelope, failure } => other_builds::wait_for_build(node, envelope, failure),
            Self::FollowBuild { shard, envelope } => other_builds::follow(node, shard, envelope),
            Self::Run(effect) => run(node, effect),
            Self::AskSelf { number, question } => {
                objects::asked(node, node.info.node_id, number, question);
            }
            Self::Reconcile(routes) => node.hosting.evict_foreign(node.info.node_id, &routes),
        }
    }
}

fn run(node: &Arc<Node>, effect: Run) {
    match effect {
        Run::Administer { shard, envelope } => administration::administer(node, shard, envelope),
        Run::Bulk(task) => bulk::run(node, *task),
        Run::Notify { on_commit, result } => on_commit(result),
        Run::Evict { shard, leads } => evict(node, shard, leads),
        Run::EvictActor(address) => pausing::evict(node, &address),
        Run::Message { shard, message, refusals, held_from, log_index } => {
            deliveries::deliver(node, shard, message, refusals, (held_from, log_index));
        }
        Run::Fire { shard, reminder, skip, refusals, streak } => {
            deliveries::fire(node, shard, reminder, (skip, refusals), streak);
        }
        Run::Pause { actor, method, reason } => deliveries::pause(node, actor, method, reason),
        Run::Forward(outgoing) => deliveries::forward(node, outgoing),
        Run::Stopped => node.hosting.directory().clear(),
    }
}

/// Removes the actors of a shard from memory, and notifies the shard when the last actor is gone.
fn evict(node: &Arc<Node>, shard: ShardId, leads: bool) {
    let weak = Arc::downgrade(node);
    let guard = ReleaseGuard::new(move || {
        if let Some(node) = weak.upgrade() {
            node.machines.tell_shard(shard, ShardEvent::Evicted);
        }
    });
    let tokens = node.cluster.tokens_of(shard);
    if let Some(tokens) = tokens.filter(|_| !node.options.sabotage.keeps_actors()) {
        node.hosting.evict(tokens, leads, &guard);
    }
}
