//! The steps and calls of an episode, and their outcomes.

use std::sync::Arc;

use gritmesh_actor::{Chain, Draft, Envelope, Header, InvocationSource, OnCommit, Persistence};
use gritmesh_runtime::{ActorAddress, FailureCode};
use gritmesh_shard::{Command, HeadRow, Histories, head};
use parking_lot::Mutex;

use super::super::host::{ModelHost, NoPayload};
use super::bench::{Bench, ms};
use crate::engine::{Effect, Event};
use crate::shard::{Commit, ShardEvent};

/// The result that a callback has received.
#[derive(Clone, Default)]
pub(super) struct Outcome(Arc<Mutex<Option<Result<(), FailureCode>>>>);

impl Outcome {
    pub(super) fn callback(&self) -> OnCommit {
        let outcome = self.clone();
        Box::new(move |result| *outcome.0.lock() = Some(result.map_err(|failure| failure.code)))
    }

    pub(super) fn get(&self) -> Option<Result<(), FailureCode>> {
        *self.0.lock()
    }

    pub(super) fn is_ok(&self) -> bool {
        self.get() == Some(Ok(()))
    }
}

/// An actor in the memory of a node.
pub(super) struct Actor {
    pub(super) address: ActorAddress,
    node: usize,
    host: Arc<ModelHost>,
    history: Box<dyn Persistence>,
}

impl Actor {
    pub(super) fn load(bench: &Bench, node: usize, address: ActorAddress) -> Self {
        let host = Arc::new(ModelHost { table: bench.table.clone(), state: Mutex::default() });
        let (disk, limits) = (Arc::new(bench.disk(node).clone()), bench.limits.shard.history);
        let histories = Histories::new(disk, Arc::<ModelHost>::clone(&host), limits);
        let history = histories.open(&address).expect("the actor can be loaded");
        Self { address, node, host, history }
    }

    /// Loads an actor of the episode's shard that has no steps yet.
    pub(super) fn create(bench: &mut Bench, node: usize) -> Self {
        let address = new_address(bench, true);
        Self::load(bench, node, address)
    }

    /// Makes a step with a new state, and an answer for an idempotency key.
    pub(super) fn step(&mut self, bench: &mut Bench) -> Outcome {
        let key = bench.rng.next_u64().to_le_bytes();
        let draft = Draft::new("set".into(), InvocationSource::of_key(Some(key.into())));
        self.commit(bench, Draft { state: Some(key.repeat(100)), answer: Some(Ok(key.repeat(80))), ..draft })
    }

    pub(super) fn commit(&mut self, bench: &mut Bench, draft: Draft) -> Outcome {
        let outcome = Outcome::default();
        self.host.state.lock().now = bench.now;
        self.history.commit(Some(draft), outcome.callback());
        let events = std::mem::take(&mut self.host.state.lock().events);
        events.into_iter().for_each(|event| bench.tell(self.node, event));
        outcome
    }

    /// Makes steps that must be committed, and kept until the end of the episode.
    pub(super) fn write(&mut self, bench: &mut Bench, steps: u64) {
        for _ in 0..steps {
            let outcome = self.step(bench);
            bench.wait("a step is decided", 5_000, |_| outcome.get().is_some());
            assert_eq!(outcome.get(), Some(Ok(())), "a step on node {} fails", self.node);
        }
        match bench.actors.iter_mut().find(|(address, _)| *address == self.address) {
            Some((_, kept)) => *kept += steps,
            None => bench.actors.push((self.address.clone(), steps)),
        }
    }
}

/// An unused address, in the episode's shard or in the other one.
pub(super) fn new_address(bench: &mut Bench, is_inside: bool) -> ActorAddress {
    loop {
        let address =
            ActorAddress::new("t", &format!("a{}", bench.rng.next_u64())).expect("the address is valid");
        if (bench.table.shard_of(address.token()).id == bench.shard) == is_inside {
            return address;
        }
    }
}

/// Lets new actors make two steps each, and waits until the tables have them.
pub(super) fn fill(bench: &mut Bench, node: usize, actors: u64) {
    for _ in 0..actors {
        Actor::create(bench, node).write(bench, 2);
    }
    bench.advance(ms(300));
}

/// Makes the first step of a new actor.
pub(super) fn try_step(bench: &mut Bench, node: usize) -> Outcome {
    Actor::create(bench, node).step(bench)
}

pub(super) fn propose(bench: &mut Bench, node: usize, command: Command, frees_space: bool) -> Outcome {
    let outcome = Outcome::default();
    let commit = Commit { frees_space, ..Commit::of(command, Some(outcome.callback())) };
    bench.tell_shard(node, ShardEvent::Commit(commit));
    outcome
}

/// Makes a linearizable read.
pub(super) fn observe(bench: &mut Bench, node: usize) -> Outcome {
    let outcome = Outcome::default();
    bench.tell_shard(node, ShardEvent::Observe(outcome.callback()));
    outcome
}

/// Submits a call, and returns whether it is delivered at once.
pub(super) fn call(bench: &mut Bench, node: usize, address: ActorAddress, chain: Chain) -> bool {
    let header = Header::new(address, "get".into(), bench.now + ms(60_000)).with_chain(chain);
    let before = delivered(bench, node);
    bench.tell(node, Event::Submit(Envelope { header, payload: Box::new(NoPayload { bytes: 1 }) }));
    delivered(bench, node) > before
}

pub(super) fn delivered(bench: &Bench, node: usize) -> usize {
    bench.sites[node].effects.iter().filter(|effect| matches!(effect, Effect::Deliver(_))).count()
}

pub(super) fn stored_head(bench: &Bench, node: usize, address: &ActorAddress) -> Option<HeadRow> {
    head(bench.disk(node), address).expect("the head is intact")
}
