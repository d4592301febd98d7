//! The small interfaces between an engine and the actors of its node.

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_actor::{Header, OnCommit, Payload, Recipient};
use gritmesh_runtime::{Epoch, Failure, Instant, ShardId, Token};
use gritmesh_shard::{ActorKey, Command, Damage, Proposal, Proposer};
use gritmesh_sharding::ShardTable;
use gritmesh_store::ObjectId;
use parking_lot::Mutex;

use super::conditions::unix_ms;
use crate::engine::Event;
use crate::shard::{Commit, ShardEvent};

/// Provides the services of a node to the histories of actors.
pub(super) struct ModelHost {
    pub(super) table: ShardTable,
    pub(super) state: Mutex<HostState>,
}

#[derive(Default)]
pub(super) struct HostState {
    pub(super) now: Instant,
    pub(super) leases: BTreeMap<ShardId, (Instant, Epoch)>,
    /// The events for the engine.
    pub(super) events: Vec<Event>,
    /// The step that was proposed last.
    pub(super) proposed: Option<ObjectId>,
    /// The damage that a history has found.
    pub(super) damage: Option<String>,
}

impl ModelHost {
    fn tell(&self, token: Token, event: ShardEvent) {
        self.state.lock().events.push(Event::Shard(self.table.shard_of(token).id, event));
    }

    fn lease(&self, token: Token) -> Option<(Instant, Epoch)> {
        self.state.lock().leases.get(&self.table.shard_of(token).id).copied()
    }
}

impl Proposer for ModelHost {
    fn propose(&self, proposal: Proposal) {
        let Proposal { token, command, caused_by, volatile, frees_space, on_commit } = proposal;
        if let Command::Step(step) = &command {
            self.state.lock().proposed = Some(step.head);
        }
        let commit = Commit { command, caused_by, volatile, frees_space, on_commit: Some(on_commit) };
        self.tell(token, ShardEvent::Commit(commit));
    }

    fn observe(&self, token: Token, _: &ActorKey, on_commit: OnCommit) {
        self.tell(token, ShardEvent::Observe(on_commit));
    }

    fn holds_lease(&self, token: Token) -> bool {
        self.lease(token).is_some_and(|(until, _)| until > self.state.lock().now)
    }

    fn now_unix_ms(&self) -> u64 {
        unix_ms(self.state.lock().now)
    }

    fn epoch(&self, token: Token) -> u64 {
        self.lease(token).map_or(0, |(_, epoch)| epoch.0)
    }

    fn snapshot_epoch(&self) -> u64 {
        0
    }

    fn damaged(&self, damage: Damage) {
        self.state.lock().damage = Some(format!("{damage:?}"));
    }

    fn found_damage(&self, _: Token, why: &str) {
        self.state.lock().damage = Some(why.to_owned());
    }
}

/// The payload of all calls. The world keeps a call's content, and finds it by the name of the method.
pub(super) struct NoPayload {
    /// The size that the arguments claim to have.
    pub(super) bytes: usize,
}

impl Payload for NoPayload {
    fn encode(&self) -> Result<Vec<u8>, Failure> {
        Ok(Vec::new())
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn deliver(self: Box<Self>, _: Header, _: Arc<dyn Recipient>) {}

    fn answer(self: Box<Self>, _: Result<Vec<u8>, Failure>) {}
}
