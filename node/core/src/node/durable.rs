//! The interface through which durable actors read their state and propose steps.

use std::sync::Arc;

use gritmesh_actor::{
    Actor, DeadLetter, DedupResult, Draft, Envelope, Header, InvocationSource, OnCommit, Persistence,
};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Reads, Token};
use gritmesh_shard::{ActorKey, Damage, Histories, Proposal, Proposer, ReleasedPeers, newest_build};
use gritmesh_store::ObjectId;

use super::{Node, counts, deployments, pausing};
use crate::admin;
use crate::deployments::BuildMark;
use crate::engine::Metric;
use crate::objects::Catalog;
use crate::shard::{Commit, ShardEvent};
use crate::watcher::Mark;

/// Opens a durable actor whose shard this node leads.
pub(super) fn open(node: Arc<Node>, address: &ActorAddress) -> Result<Box<dyn Persistence>, Failure> {
    if node.options.sabotage.refuses_states(node.info.incarnation) {
        return Err(Failure::new(FailureCode::NewerState, "a deliberate bug refuses the state"));
    }
    let disk: Arc<dyn Reads> = Arc::clone(&node.environment.disk) as _;
    admin::refuse_paused(&*disk, address)?;
    let opened = pausing::open(&node, address, || {
        let (opening, limits) = (Arc::<Node>::clone(&node), node.options.limits.shard.history);
        Histories::new(disk, opening, limits).open(address)
    })?;
    if node.hosting.builds.is_behind() && may_need_other_code(&node, address) {
        deployments::catch_up(&node);
        let detail = "the actor has run after a decision about deployments that this node does not know yet";
        return Err(Failure::new(FailureCode::NotDelivered, detail));
    }
    Ok(opened)
}

/// Fails a message because no node hosts its receiver's type. Delivery retries it, unless an operator has skipped it.
pub(super) fn refuse_unhosted(node: &Arc<Node>, message: Envelope, failure: Failure) {
    let actor_type = message.header.address.actor_type().to_owned();
    counts::count(node, Metric::UnknownType { actor_type });
    if let Some((message, failure)) = skip_unloaded(node, message, failure) {
        node.dead_letters.refuse(message, failure);
    }
}

/// Whether a deployment decision that is still unknown to this node may have assigned an actor to another build.
fn may_need_other_code(node: &Node, address: &ActorAddress) -> bool {
    if node.hosting.types().native().get(address.actor_type()).is_none() {
        return true;
    }
    // The application itself has this type. So a decision matters only if a deployed build has taken the type over.
    let build = newest_build(&*node.environment.disk, &ActorKey::of(address)).ok().flatten();
    build.is_some_and(|build| BuildMark(build).decision() > node.hosting.builds.decision())
}

/// Stores a skipped message as a dead letter if its receiver could not be loaded. Any other message is returned with
/// its failure.
pub(super) fn skip_unloaded(
    node: &Arc<Node>,
    message: Envelope,
    failure: Failure,
) -> Option<(Envelope, Failure)> {
    // The shard itself stores the dead letters of messages from outside.
    let is_sent = matches!(message.header.origin, InvocationSource::Message { .. });
    if !is_sent || !node.dead_letters.skips.include(&message.header) {
        return Some((message, failure));
    }
    let Header { address, origin, .. } = &message.header;
    let disk: Arc<dyn Reads> = Arc::clone(&node.environment.disk) as _;
    let histories = Histories::new(disk, Arc::<Node>::clone(node), node.options.limits.shard.history);
    let Ok(mut history) = histories.open(address) else { return Some((message, failure)) };
    match history.deduplicate(origin) {
        DedupResult::Run => {}
        // An earlier attempt has made a dead letter of the message, but the sender did not get the answer. Answer
        // again, because the sender's later messages wait for that answer.
        DedupResult::Duplicate => {
            message.payload.answer(Ok(Vec::new()));
            return None;
        }
        DedupResult::OutOfOrder | DedupResult::CachedReply(_) => return Some((message, failure)),
    }
    if let Some(full) = history.why_no_letter(origin) {
        return Some((message, full));
    }
    let Envelope { header: Header { address, method, mut origin, .. }, payload } = message;
    if let InvocationSource::Message { arguments: kept @ None, .. } = &mut origin {
        // Normally the activation copies the arguments into `origin`. If no node hosts the actor's type, there is no
        // activation, so they are copied here.
        *kept = payload.encode().ok().map(Arc::from);
    }
    let step = Draft { dead_letter: Some(failure), ..Draft::new(method, origin) };
    let letter =
        DeadLetter::of_step(&address, &step).expect("the step has a failure, and an actor's message");
    let reply: OnCommit = Box::new(move |committed| payload.answer(committed.map(|()| Vec::new())));
    let on_commit = letter.report_after_commit(node, reply);
    // If the actor is loaded at the same moment, the shard refuses either the actor's first step or this one.
    // The refused step is tried again.
    history.commit(Some(step), on_commit);
    None
}

impl Proposer for Node {
    fn propose(&self, proposal: Proposal) {
        let Proposal { token, command, caused_by, volatile, frees_space, on_commit } = proposal;
        if self.options.sabotage.confirms_only(&command) {
            return on_commit(Ok(()));
        }
        let command = self.options.sabotage.proposed(command);
        match self.cluster.shard_of(token) {
            Some(shard) => {
                let on_commit = counts::timed(self, on_commit);
                let commit = Commit { command, caused_by, volatile, frees_space, on_commit: Some(on_commit) };
                self.machines.tell_shard(shard, ShardEvent::Commit(commit));
            }
            None => on_commit(Err(no_shards())),
        }
    }

    fn frees_space(&self, actor: &ActorAddress, method: &str, shrinks: &dyn Fn() -> bool) -> bool {
        // The method `name` sets and deletes refs. Only a deletion shrinks a collection.
        actor.actor_type() == Catalog::TYPE
            && (Catalog::RELEASING.contains(&method) || (method == "name" && shrinks()))
    }

    fn observe(&self, token: Token, _: &ActorKey, on_commit: OnCommit) {
        match self.cluster.shard_of(token) {
            Some(shard) => self.machines.tell_shard(shard, ShardEvent::Observe(on_commit)),
            None => on_commit(Err(no_shards())),
        }
    }

    fn why_full(&self, token: Token, sender: &ActorAddress, to: &[&ActorAddress]) -> Option<Failure> {
        let shard = self.cluster.shard_of(token)?;
        self.machines.peek_engine(shard, |engine| engine.why_full(shard, sender, to))
    }

    fn holds_lease(&self, token: Token) -> bool {
        let now = self.environment.clock.now();
        self.cluster.shard_of(token).is_some_and(|shard| self.hosting.holds_lease(shard, now))
    }

    fn take_released(&self, actor: &ActorAddress) -> Option<ReleasedPeers> {
        let (_, peers) = self.hosting.released.lock().take_if(|(address, _)| *address == *actor)?;
        counts::reach(self, self.cluster.shard_of(actor.token()), Mark::ForgetsPeers);
        Some(peers)
    }

    fn forgets_cursors(&self) -> bool {
        self.options.sabotage.forgets_cursors()
    }

    fn answered_duplicate(&self, token: Token) {
        counts::reach(self, self.cluster.shard_of(token), Mark::AnswersAgain);
    }

    fn now_unix_ms(&self) -> u64 {
        self.environment.clock.unix_time().0
    }

    fn epoch(&self, token: Token) -> u64 {
        self.cluster.shard_of(token).map_or(0, |shard| self.hosting.epoch(shard).0)
    }

    fn build_of(&self, actor: &ActorAddress) -> Option<ObjectId> {
        self.hosting.mark_of(actor).map(|BuildMark(mark)| mark)
    }

    fn found_build(&self, build: ObjectId) {
        self.hosting.builds.meet(BuildMark(build).decision());
    }

    fn snapshot_epoch(&self) -> u64 {
        // Only a snapshot of a whole cluster would increase this number, and there are no such snapshots yet.
        0
    }

    fn found_damage(&self, token: Token, why: &str) {
        if let Some(shard) = self.cluster.shard_of(token) {
            self.machines.tell_shard(shard, ShardEvent::RecordsDamaged(why.to_owned()));
        }
    }

    fn damaged(&self, damage: Damage) {
        self.metrics.damaged.inc();
        tracing::error!(token = %damage.token, object = %damage.id, "an object is missing or damaged");
        if let Some(shard) = self.cluster.shard_of(damage.token) {
            self.machines.tell_shard(shard, ShardEvent::ObjectDamaged(damage));
        }
    }
}

fn no_shards() -> Failure {
    Failure::new(FailureCode::NotDelivered, "this node has no shard table yet")
}
