//! The interface between the node and its actors.

use std::any::{Any, TypeId};
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{
    ActorLimits, Chain, DeadLetter, Directory, Envelope, HandlerWatch, Header, Host, InvocationSource,
    ObjectAccess, Outgoing, Persistence, ReplyTo,
};
use gritmesh_runtime::{ActorAddress, Clock, Failure, FailureCode, Instant, Spawn};

use super::{Node, durable, objects, other_builds};
use crate::engine::Event;
use crate::wire::Reply;

impl Host for Node {
    fn clock(&self) -> &dyn Clock {
        &*self.environment.clock
    }

    fn may_begin(&self, deadline: Instant) -> bool {
        self.options.sabotage.begins_late_calls() || self.environment.clock.now() < deadline
    }

    fn spawn(&self) -> &dyn Spawn {
        &*self.environment.spawn
    }

    fn directory(&self) -> &Directory {
        self.hosting.directory()
    }

    fn limits(&self) -> &ActorLimits {
        &self.options.limits.actor
    }

    fn submit(self: Arc<Self>, envelope: Envelope) {
        let shard = self.cluster.shard_of(envelope.header.address.token());
        self.machines.tell_engine(shard, Event::Submit(envelope));
    }

    fn answer(&self, reply_to: ReplyTo, result: Result<Vec<u8>, Failure>) {
        match reply_to {
            ReplyTo::None => {}
            ReplyTo::Local(caller) => {
                // If the caller is gone, nobody needs the answer.
                let _ = caller.send(result);
            }
            ReplyTo::Callback(told) => told(result),
            ReplyTo::Peer { peer, slot, incarnation } => {
                self.peers.reply(peer, Reply { slot, incarnation: incarnation.0, result });
            }
        }
    }

    fn random(&self) -> u64 {
        self.hosting.random()
    }

    fn coarse_seconds(&self) -> u32 {
        self.ticker.elapsed_seconds()
    }

    fn default_deadline(&self) -> Duration {
        self.options.call_timeout
    }

    fn resource(&self, of_type: TypeId) -> Option<Arc<dyn Any + Send + Sync>> {
        self.hosting.resource(of_type)
    }

    fn object_access(self: Arc<Self>, actor: &ActorAddress, chain: Chain) -> Option<Arc<dyn ObjectAccess>> {
        objects::of_actor(self, actor, chain)
    }

    fn detach(&self, actor: &ActorAddress, attachments: Vec<String>) -> Vec<Outgoing> {
        objects::detach(actor, &attachments)
    }

    fn deactivated(&self, _: &ActorAddress) {
        self.metrics.deactivations.inc();
    }

    fn refused(&self, address: &ActorAddress, method: &str, failure: &Failure) {
        self.dead_letters.note_refusal(address, method, failure);
    }

    fn is_skipped(&self, message: &Header) -> bool {
        self.dead_letters.skips.include(message)
    }

    fn cannot_run(&self, message: &Header, arguments: &[u8], failure: &Failure) -> bool {
        if self.dead_letters.skips.include(message) {
            // The shard itself stores the dead letters of messages from outside.
            return !matches!(message.origin, InvocationSource::Outside { .. });
        }
        self.dead_letters.note_waiting(message, failure);
        other_builds::find_for_message(self, message, arguments, failure);
        false
    }

    fn find_build(self: Arc<Self>, message: Envelope, failure: Failure) -> Option<(Envelope, Failure)> {
        if failure.code == FailureCode::NotDelivered && self.hosting.builds.is_behind() {
            other_builds::wait_for_build(&self, message, failure);
            return None;
        }
        let (message, failure) = durable::skip_unloaded(&self, message, failure)?;
        other_builds::pass_on(self, message, failure)
    }

    fn cannot_load(&self, address: &ActorAddress, failure: &Failure) {
        // If a newer build has written the state, another node's build may be able to read it. So the failure
        // is not reported here. `other_builds` reports it if no build can read the state.
        if failure.code != FailureCode::NewerState {
            self.dead_letters.note_unreadable(address, failure);
            if let Some(watch) = &self.options.handler_watch {
                watch.state_is_unfit(address, failure);
            }
        }
    }

    fn loaded(&self, address: &ActorAddress) {
        self.dead_letters.loaded(address);
    }

    fn open(self: Arc<Self>, address: &ActorAddress) -> Result<Box<dyn Persistence>, Failure> {
        durable::open(self, address)
    }

    fn dead_letter(&self, letter: DeadLetter<'_>) {
        self.dead_letters.add(letter);
    }

    fn handler_watch(&self) -> Option<&dyn HandlerWatch> {
        self.options.handler_watch.as_deref()
    }

    fn panicked(&self, address: &ActorAddress, message: &str) {
        self.metrics.panics.inc();
        if let Some(watch) = &self.options.handler_watch {
            watch.panicked(address, message);
        }
        tracing::error!(actor = %address, reason = message, "a handler panicked; the next message activates the actor again");
    }
}
