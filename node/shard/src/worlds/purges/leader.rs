//! The leader of one shard. It connects the machines in the same way as the engine of a node.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use gritmesh_actor::{Draft, FORGET_PEERS, InvocationSource, KeptHistory, Persistence};
use gritmesh_runtime::{ActorAddress, Change, Failure, FailureCode, Instant, ShardId, Token};
use gritmesh_testkit::MemoryDisk;
use parking_lot::Mutex;

use super::model::Model;
use crate::fixtures::{Node, Replica};
use crate::worlds::violation::{Checked, demand};
use crate::{
    ActorKey, Command, CutLimits, CutPlanner, Delivery, DeliveryEffect, Fence, Histories, Outcome,
    PURGE_LEVEL, PairName, PendingMessage, Proposal, Proposer, PurgeRecord, ReleasedPeers, ShardLimits,
    ShardStateMachine, Unread, UnreadPage, attach_packs, pending_of_pair,
};

pub(super) struct Leader {
    pub(super) tokens: (Token, Token),
    limits: ShardLimits,
    replica: Replica,
    node: Arc<Node>,
    /// The commands of all entries.
    pub(super) log: Vec<Vec<Command>>,
    /// The entries of this term, without their packs.
    stubs: Vec<(u64, Bytes)>,
    /// The changes of the entries that are applied, but not on disk yet.
    unwritten: Vec<Change>,
    /// The actors whose steps or purges are among these changes.
    changed: BTreeSet<ActorKey>,
    activations: BTreeMap<ActorKey, Box<dyn Persistence>>,
    delivery: Delivery,
    unread: Unread,
    effects: Vec<DeliveryEffect>,
    /// The reads that delivery has requested: the pair, the first sequence number and the number of rows.
    loads: VecDeque<(PairName, u64, usize)>,
}

impl Leader {
    pub(super) fn new(tokens: (Token, Token), limits: ShardLimits, disk: Arc<MemoryDisk>) -> Self {
        let node = Arc::new(Node { observers: Some(Vec::new()).into(), ..Node::default() });
        Self::at(0, tokens, limits, disk, node)
    }

    fn at(
        applied: u64,
        tokens: (Token, Token),
        limits: ShardLimits,
        disk: Arc<MemoryDisk>,
        node: Arc<Node>,
    ) -> Self {
        let mut replica =
            Replica { state: ShardStateMachine::at(applied, limits.state), ..Replica::on(disk, applied) };
        replica.state.set_level(PURGE_LEVEL);
        let mut delivery = Delivery::new(ShardId(0), limits.delivery, limits.backoff);
        delivery.handle_applied(applied);
        Self {
            tokens,
            limits,
            replica,
            node,
            log: Vec::new(),
            stubs: Vec::new(),
            unwritten: Vec::new(),
            changed: BTreeSet::new(),
            activations: BTreeMap::new(),
            delivery,
            unread: Unread::default(),
            effects: Vec::new(),
            loads: VecDeque::new(),
        }
    }

    /// Becomes a new leader, which has only the disk and the log. Proposals are lost without an answer.
    pub(super) fn restart(&mut self) -> Checked {
        self.write();
        let (disk, node) = (Arc::clone(&self.replica.tables), Arc::clone(&self.node));
        self.stubs.iter().try_for_each(|(index, stub)| attach_packs(stub, *index, &*disk).map(drop))?;
        demand(node.damages.lock().is_empty(), || "an object is reported as damaged".into())?;
        node.queue.lock().clear();
        node.observers.lock().replace(Vec::new());
        node.elections.fetch_add(1, Ordering::Relaxed);
        let log = std::mem::take(&mut self.log);
        *self = Self { log, ..Self::at(self.replica.state.applied(), self.tokens, self.limits, disk, node) };
        Ok(())
    }

    /// The history of an actor. It is loaded only after the actor's earlier changes are decided and on disk.
    pub(super) fn load(
        &mut self,
        now: Instant,
        address: &ActorAddress,
        model: &Mutex<Model>,
    ) -> Checked<&mut Box<dyn Persistence>> {
        // Without different times, the tombstones of two actors with one address could have the same id.
        self.node.now.fetch_add(1, Ordering::Relaxed);
        let actor = ActorKey::of(address);
        if !self.activations.contains_key(&actor) {
            if self.node.queue.lock().iter().any(|proposal| actor_of(&proposal.command) == Some(&actor)) {
                self.commit(now, model)?;
            }
            if self.changed.contains(&actor) {
                self.write();
            }
            let histories =
                Histories::new(self.replica.tables.clone(), self.node.clone(), self.limits.history);
            self.activations.insert(actor.clone(), histories.open(address)?);
        }
        Ok(self.activations.get_mut(&actor).expect("the actor is loaded"))
    }

    pub(super) fn unload(&mut self, address: &ActorAddress) {
        self.activations.remove(&ActorKey::of(address));
    }

    pub(super) fn propose(&self, command: Command) {
        let (token, volatile, on_commit) = (self.tokens.0, Vec::new(), Box::new(drop));
        self.node.propose(Proposal {
            token,
            command,
            caused_by: None,
            volatile,
            frees_space: false,
            on_commit,
        });
    }

    /// Keeps the peers that an actor may forget. They outlast a change of leader, because they must stay valid.
    pub(super) fn release(&self, address: &ActorAddress, peers: ReleasedPeers) {
        self.node.released.lock().insert(address.clone(), peers);
    }

    /// Lets an actor forget its released peers. If it makes a step, the disk must already refuse all late copies of the
    /// senders' messages, and keep the sequence numbers of the receivers from being used again.
    pub(super) fn forget_released(
        &mut self,
        now: Instant,
        address: &ActorAddress,
        model: &Mutex<Model>,
    ) -> Checked {
        let node = Arc::clone(&self.node);
        let peers = node.released.lock().get(address).cloned().unwrap_or_default();
        let history = self.load(now, address, model)?;
        let before = node.queue.lock().len();
        history.commit(Some(Draft::new(FORGET_PEERS.into(), InvocationSource::Call)), Box::new(drop));
        if node.queue.lock().len() == before {
            return Ok(());
        }
        let record = PurgeRecord::read(&*self.replica.tables, address.token())?;
        let is_safe = record.as_ref().is_some_and(|record| {
            let is_fenced =
                |fence: &Fence| fence.index == 0 || record.is_fenced(fence.tokens.0, fence.index - 1);
            record.sequence() >= peers.sequence() && peers.fences().iter().all(is_fenced)
        });
        demand(is_safe, || format!("{address:?} forgets {peers:?}, but the disk has {record:?}"))
    }

    /// Proposes to cut the steps before an actor's deletion, if there are any.
    pub(super) fn cut(&self, address: &ActorAddress) -> Checked {
        let (disk, kept) = (&*self.replica.tables, KeptHistory { steps: None, age: None });
        if let Some(mut planner) =
            CutPlanner::begin(disk, &ActorKey::of(address), &kept, 0, &CutLimits::PRODUCTION)?
        {
            while planner.search(disk)? {}
            self.propose(Command::CutHistory(Box::new(planner.finish(disk)?.command)));
        }
        Ok(())
    }

    /// Commits and applies all proposals as one entry, and calls their callbacks.
    pub(super) fn commit(&mut self, now: Instant, model: &Mutex<Model>) -> Checked {
        let proposals = std::mem::take(&mut *self.node.queue.lock());
        let (commands, callbacks): (Vec<_>, Vec<_>) =
            proposals.into_iter().map(|it| (it.command, it.on_commit)).unzip();
        if !commands.is_empty() {
            self.changed.extend(commands.iter().filter_map(actor_of).cloned());
            let stub = self.replica.append(&commands);
            let (applied, index) = (self.replica.apply(&stub), self.replica.state.applied());
            self.stubs.push((index, stub));
            self.log.push(commands);
            self.unwritten.extend(applied.changes);
            for (outcome, on_commit) in applied.outcomes.iter().zip(callbacks) {
                model.lock().handle_outcome(index, outcome)?;
                self.handle_outcome(now, outcome)?;
                let is_refused = matches!(outcome, Outcome::Refused { .. });
                on_commit(if is_refused {
                    Err(Failure::new(FailureCode::NotDelivered, "refused"))
                } else {
                    Ok(())
                });
            }
            self.delivery.handle_applied(index);
        }
        let observers = self.node.observers.lock().replace(Vec::new());
        observers.into_iter().flatten().for_each(|observer| observer(Ok(())));
        Ok(())
    }

    fn handle_outcome(&mut self, now: Instant, outcome: &Outcome) -> Checked {
        let Self { delivery, unread, effects, .. } = self;
        match outcome {
            Outcome::Stepped(step) => {
                for sent in &step.outbox {
                    let message = sent.pending(&step.actor, true)?;
                    if unread.has_pairs() && !delivery.contains(&message.pair()) {
                        let older =
                            unread.look_up(&*self.replica.tables, &message.pair(), message.sequence)?;
                        delivery.add_backlog(now, older, effects);
                    }
                    delivery.handle_committed(now, message, effects);
                }
            }
            Outcome::Acknowledged { sender, receiver, up_to } => {
                let pair = PairName { sender: sender.address()?, receiver: receiver.address()? };
                delivery.handle_pruned(now, &pair, *up_to, effects);
                unread.handle_pruned(pair, *up_to);
            }
            Outcome::Refused { actor, .. } | Outcome::Purged { actor, is_done: true } => {
                self.activations.remove(actor);
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn write(&mut self) {
        self.replica.tables.apply(&std::mem::take(&mut self.unwritten));
        self.replica.state.handle_persisted(self.replica.state.applied());
        self.changed.clear();
    }

    /// Writes all changes, and returns the disk.
    pub(super) fn written_disk(&mut self) -> &MemoryDisk {
        self.write();
        &self.replica.tables
    }

    /// Reads the next page of the outbox, and the next rows that delivery has requested.
    pub(super) fn read(&mut self, now: Instant) -> Checked {
        let (disk, limits) = (&*self.replica.tables, &self.limits.read);
        if self.unread.has_pairs()
            && let UnreadPage::Pairs(pairs) = self.unread.read(disk, self.tokens, 1, limits)?
        {
            self.delivery.add_backlog(now, pairs, &mut self.effects);
        }
        if let Some((pair, from, limit)) = self.loads.pop_front() {
            let (sender, receiver) = (ActorKey::of(&pair.sender), ActorKey::of(&pair.receiver));
            let rows = pending_of_pair(&sender, &receiver, from, limit, disk, limits)?;
            self.delivery.handle_loaded(now, &pair, rows, &mut self.effects);
        }
        Ok(())
    }

    pub(super) fn has_reads(&self) -> bool {
        self.unread.has_pairs() || !self.loads.is_empty()
    }

    pub(super) fn handle_answer(
        &mut self,
        now: Instant,
        message: &PendingMessage,
        answer: Result<(), Failure>,
    ) {
        let (pair, out) = (message.pair(), &mut self.effects);
        match answer {
            Ok(()) => self.delivery.handle_acknowledged(now, &pair, message.sequence, out),
            Err(failure) => self.delivery.handle_refused(now, &pair, message.sequence, failure, out),
        }
    }

    /// Ticks delivery, queues its reads, and returns all its effects since the last call.
    pub(super) fn take_effects(&mut self, now: Instant) -> Vec<DeliveryEffect> {
        self.delivery.handle_tick(now, &mut self.effects);
        for effect in &self.effects {
            if let DeliveryEffect::Load { pair, from_sequence, limit, .. } = effect {
                self.loads.push_back((pair.clone(), *from_sequence, *limit));
            }
        }
        std::mem::take(&mut self.effects)
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.delivery.next_deadline()
    }

    pub(super) fn released_at(&self, pair: &PairName) -> Option<u64> {
        self.delivery.released_at(pair).filter(|_| !self.unread.has_pairs())
    }
}

/// The actor that must not be loaded before the changes of a command are on disk.
fn actor_of(command: &Command) -> Option<&ActorKey> {
    match command {
        Command::Step(step) => Some(&step.actor),
        Command::Purge(purge) => Some(&purge.actor),
        _ => None,
    }
}
