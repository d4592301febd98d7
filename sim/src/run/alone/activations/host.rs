//! The node around the activations. Like a real node, it loads a durable actor only while it leads the shard, and
//! only after the steps of the actor's last activation are decided.

use std::any::{Any, TypeId};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{
    ActorLimits, AnyActivation, DeadLetter, Directory, Envelope, Header, Host, InvocationSource, Persistence,
    Registry, ReleaseGuard, ReplyTo,
};
use gritmesh_runtime::{ActorAddress, Clock, Failure, FailureCode, Instant, Spawn};
use parking_lot::Mutex;

use super::actors::registry;
use super::calls::{Answer, Kind};
use super::executor::Executor;
use super::head::ticket_in;
use super::model::SharedModel;
use super::script::{ACTORS, DURABLE, FAULT, actor_at, address};
use super::shard;

pub(super) struct LoneHost {
    pub(super) executor: Executor,
    pub(super) model: SharedModel,
    directory: Directory,
    registry: Registry,
    limits: ActorLimits,
    /// The calls that wait until their actor is loaded, for each actor.
    parked: Mutex<[VecDeque<Envelope>; ACTORS]>,
}

impl LoneHost {
    pub(super) fn new(executor: Executor, model: SharedModel, limits: ActorLimits) -> Arc<Self> {
        let (directory, parked) = Default::default();
        Arc::new(Self { executor, model, directory, registry: registry(), limits, parked })
    }

    /// Delivers the parked calls of an actor, if it is in memory or may be loaded.
    pub(super) fn load(self: &Arc<Self>, actor: usize) {
        while !self.parked.lock()[actor].is_empty()
            && (self.activation(actor).is_some() || self.may_load(actor))
        {
            let Some(Envelope { header, payload }) = self.parked.lock()[actor].pop_front() else { return };
            let actor_type =
                self.registry.get(header.address.actor_type()).expect("both types are registered");
            let create = || actor_type.create(header.address.clone(), Arc::<Self>::clone(self));
            let (activation, is_new) = self.directory.get_or_create(&header.address, create);
            payload.deliver(header, Arc::<dyn AnyActivation>::clone(&activation));
            if is_new {
                activation.start(self.random().is_multiple_of(2));
            }
        }
    }

    fn may_load(&self, actor: usize) -> bool {
        let model = self.model.lock();
        actor >= DURABLE || (model.leads && !model.actors[actor].has_steps())
    }

    fn activation(&self, actor: usize) -> Option<Arc<dyn AnyActivation>> {
        self.directory.get(&address(actor))
    }

    /// Refuses the parked calls whose deadline is not after `until`. Returns whether there were any.
    pub(super) fn refuse_parked(&self, until: Instant) -> bool {
        let mut late = Vec::new();
        for parked in &mut *self.parked.lock() {
            let (due, kept): (VecDeque<_>, _) = parked.drain(..).partition(|it| it.header.deadline <= until);
            *parked = kept;
            late.extend(due);
        }
        let has_refused = !late.is_empty();
        for envelope in late {
            let failure = Failure::new(FailureCode::NotDelivered, FAULT);
            self.handle_dropped(envelope.payload.encode().ok().as_deref(), &failure);
            envelope.refuse(failure);
        }
        has_refused
    }

    /// Records that a message does not run.
    fn handle_dropped(&self, arguments: Option<&[u8]>, failure: &Failure) {
        let calls = &mut self.model.lock().calls;
        if let Some(ticket) = arguments.map(ticket_in).filter(|it| calls.tickets[*it].kind == Kind::Posted) {
            let answer = Answer::Failure(failure.code, failure.detail.clone());
            calls.handle_answer(ticket, &answer, None, self.executor.now());
        }
    }

    /// Closes an activation, as before a handover. Its guard must stay until it is gone and its steps are decided.
    pub(super) fn close(&self, actor: usize) {
        let Some(activation) = self.activation(actor) else { return };
        let (shared, mut model) = (Arc::clone(&self.model), self.model.lock());
        model.guards += 1;
        let life = model.actors[actor].life.number;
        drop(model);
        activation.close(Some(ReleaseGuard::new(move || {
            let model = &mut *shared.lock();
            model.guards -= 1;
            let known = &model.actors[actor];
            let has_steps = known.pending.iter().any(|it| it.life == life && it.step.is_some());
            model.findings.require(
                known.life.number > life && !has_steps,
                "a guard is dropped early",
                &actor,
            );
        })));
    }

    /// Closes an activation if it has been unused for `ticks` of the coarse clock. Returns whether it closes.
    pub(super) fn passivate(&self, actor: usize, ticks: u32) -> bool {
        let Some(activation) = self.activation(actor) else { return false };
        let (since, model) = (self.coarse_seconds().saturating_sub(ticks), self.model.lock());
        let (known, findings) = (&model.actors[actor], model.findings.clone());
        let is_used = known.life.is_running || known.has_steps() || tick(known.life.used) > since;
        drop(model);
        let closes = activation.close_if_unused(since);
        findings.require(!(closes && is_used), "an actor in use is passivated", &actor);
        closes
    }

    pub(super) fn roll_back(&self, actor: usize) {
        if let Some(activation) = self.activation(actor) {
            self.model.lock().handle_rollback(actor);
            activation.roll_back();
        }
    }

    /// Evicts all actors, because another node leads the shard.
    pub(super) fn lose_shard(&self) {
        self.model.lock().leads = false;
        (0..DURABLE).for_each(|actor| self.roll_back(actor));
        (0..ACTORS).for_each(|actor| self.close(actor));
    }

    /// Ends all activations at once. From now on, the model expects no handler and no step.
    pub(super) fn stop(&self) {
        let mut model = self.model.lock();
        (model.leads, model.calls.has_stopped) = (false, true);
        model.actors.iter_mut().for_each(|actor| actor.life.end());
        drop(model);
        self.directory.clear();
        self.refuse_parked(Instant::MAX);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.executor.tasks() == 0 && self.parked.lock().iter().all(VecDeque::is_empty)
    }

    pub(super) fn is_mailbox_full(&self, actor: usize) -> bool {
        self.activation(actor).is_some_and(|it| it.status().queued >= self.limits.mailbox)
    }

    pub(super) fn check_mailboxes(&self) {
        for status in (0..ACTORS).filter_map(|actor| Some(self.activation(actor)?.status())) {
            let fits = status.queued <= self.limits.mailbox;
            self.model.lock().findings.require(fits, "a mailbox exceeds its capacity", &status);
        }
    }
}

/// The coarse clock. Runs are short, so its seconds last only 4 ms.
const fn tick(time: Instant) -> u32 {
    (time.as_nanos() / 4_000_000) as u32
}

impl Host for LoneHost {
    fn clock(&self) -> &dyn Clock {
        &self.executor
    }

    fn spawn(&self) -> &dyn Spawn {
        &self.executor
    }

    fn directory(&self) -> &Directory {
        &self.directory
    }

    fn submit(self: Arc<Self>, envelope: Envelope) {
        let actor = actor_at(&envelope.header.address);
        let is_first = self.parked.lock()[actor].is_empty();
        self.parked.lock()[actor].push_back(envelope);
        let has_stopped = self.model.lock().calls.has_stopped;
        if has_stopped {
            self.refuse_parked(Instant::MAX);
        } else if is_first && (self.activation(actor).is_some() || !self.random().is_multiple_of(4)) {
            self.load(actor);
        }
    }

    fn answer(&self, reply_to: ReplyTo, result: Result<Vec<u8>, Failure>) {
        if let ReplyTo::Callback(callback) = reply_to {
            callback(result);
        }
    }

    fn random(&self) -> u64 {
        self.executor.random()
    }

    fn coarse_seconds(&self) -> u32 {
        tick(self.executor.now())
    }

    fn default_deadline(&self) -> Duration {
        Duration::from_millis(30)
    }

    fn limits(&self) -> &ActorLimits {
        &self.limits
    }

    fn resource(&self, _: TypeId) -> Option<Arc<dyn Any + Send + Sync>> {
        Some(Arc::clone(&self.model) as _)
    }

    fn deactivated(&self, address: &ActorAddress) {
        self.model.lock().handle_gone(actor_at(address));
    }

    fn panicked(&self, _: &ActorAddress, message: &str) {
        self.model.lock().findings.require(message == FAULT, "an activation panics", &message);
    }

    fn dead_letter(&self, letter: DeadLetter<'_>) {
        self.handle_dropped(letter.arguments, letter.failure);
    }

    fn is_skipped(&self, _: &Header) -> bool {
        self.model.lock().is_unlucky(4.0)
    }

    fn cannot_run(&self, message: &Header, _: &[u8], _: &Failure) -> bool {
        // A real shard itself makes the dead letters of messages from outside.
        let is_outside = matches!(message.origin, InvocationSource::Outside { .. });
        let becomes_letter = !is_outside && self.random().is_multiple_of(2);
        if becomes_letter {
            self.model.lock().handle_skip(actor_at(&message.address));
        }
        becomes_letter
    }

    fn open(self: Arc<Self>, address: &ActorAddress) -> Result<Box<dyn Persistence>, Failure> {
        shard::open(&self.model, actor_at(address))
    }
}
