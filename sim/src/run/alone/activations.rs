//! Simulates the activations of one node, with real actors on a shard in memory.
//!
//! **Problem.** In a cluster, a step is committed in a few milliseconds and leaders change rarely. So a rollback, an
//! eviction or a deadline seldom meets a handler that waits, a full mailbox or a query.
//!
//! **Design.** The seed chooses each event: a call, the poll of one task, the decision about one step, an eviction, a
//! change of leader. Handlers follow random scripts, and report what they see and do to a model. The
//! model predicts each state and each step, and judges each answer. Then the faults end, and all work must
//! finish and leave nothing behind. At last, the node stops in the middle of new work, and must be freed. On a
//! second node with a shorter life, some handlers succeed with a state that the node must refuse for its size.
//!
//! **Deliberately absent.** Threads, large objects, and actors of several versions.

mod actors;
mod calls;
mod clients;
mod executor;
mod expected;
mod findings;
mod head;
mod host;
mod model;
mod script;
mod shard;

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{ActorLimits, Host};
use gritmesh_runtime::{Rng, Seed};
use parking_lot::Mutex;

use self::clients::Clients;
use self::executor::Executor;
use self::findings::Findings;
use self::host::LoneHost;
use self::model::Model;
use self::script::{ACTORS, DURABLE, pick};

const EVENTS: u32 = 1_000;
const EVENTS_BEFORE_STOP: u32 = 80;
const EVENTS_WITH_EXCESS: u32 = 200;

/// The most handlers of one run that make their state too large. They are few, because each encodes a megabyte.
const EXCESSES: u32 = 2;

/// The number of rounds in which all work must end without faults.
const ROUNDS: u32 = 1_000;

#[derive(Clone, Copy, Debug)]
enum Event {
    Call,
    Deliver,
    Remind,
    /// One task runs.
    Poll,
    /// All tasks run, and time passes.
    Wait,
    /// Time passes, and no task runs.
    Stall,
    /// The shard commits or refuses a step.
    Decide,
    Load,
    Close,
    Passivate,
    RollBack,
    Lose,
    Lead,
}

/// How often each event happens on average. Each run changes these weights.
const WEIGHTS: [(Event, u64); 13] = [
    (Event::Call, 24),
    (Event::Deliver, 14),
    (Event::Remind, 4),
    (Event::Poll, 24),
    (Event::Wait, 20),
    (Event::Stall, 2),
    (Event::Decide, 40),
    (Event::Load, 16),
    (Event::Close, 2),
    (Event::Passivate, 3),
    (Event::RollBack, 1),
    (Event::Lose, 1),
    (Event::Lead, 10),
];

struct World {
    rng: Rng,
    /// Each event, as often as its weight says.
    events: Vec<Event>,
    host: Arc<LoneHost>,
    clients: Clients,
    findings: Findings,
}

/// Simulates the activations of one node.
///
/// # Errors
/// The first broken promise.
pub(super) fn play(seed: u64) -> Result<(), String> {
    let seed = Seed::from_number(seed);
    play_node(&seed, EVENTS, 0)?;
    play_node(&seed.child("excess"), EVENTS_WITH_EXCESS, EXCESSES)
}

/// Simulates one node, on which up to `excesses` handlers make their state too large.
fn play_node(seed: &Seed, events: u32, excesses: u32) -> Result<(), String> {
    let mut world = World::new(seed);
    world.host.model.lock().excesses = excesses;
    world.disturb(events);
    world.recover();
    world.disturb(EVENTS_BEFORE_STOP);
    world.stop();
    let (host, findings) = (Arc::downgrade(&world.host), world.findings.clone());
    drop(world);
    findings.require(host.strong_count() == 0, "a stopped node is not freed", &host.strong_count());
    findings.first().map_or(Ok(()), Err)
}

impl World {
    fn new(seed: &Seed) -> Self {
        let (mut rng, findings) = (seed.rng(), Findings::default());
        let limits = ActorLimits {
            turns_at_once: pick(&mut rng, &[1, 2, 64]),
            inline_links: pick(&mut rng, &[0, 1, 2, 8]),
            outstanding: pick(&mut rng, &[1, 2, 4, 1_000]),
            waiting_queries: pick(&mut rng, &[0, 1, 2, 16]),
            mailbox: pick(&mut rng, &[1, 4, 16, 1_000]),
            ..ActorLimits::PRODUCTION
        };
        let repeat = |(event, weight)| vec![event; (weight * pick(&mut rng, &[1, 2, 2, 4])) as usize];
        let events = WEIGHTS.into_iter().flat_map(repeat).collect();
        let model = Model::new(seed.child("model").rng(), limits, findings.clone());
        let executor = Executor::new(seed.child("executor").rng());
        let host = LoneHost::new(executor, Arc::new(Mutex::new(model)), limits);
        let clients = Clients::new(seed.child("clients").rng(), &host);
        Self { rng, events, host, clients, findings }
    }

    fn disturb(&mut self, events: u32) {
        self.host.model.lock().fault_rate = Some(pick(&mut self.rng, &[0.0, 0.003, 0.01, 0.03]));
        for _ in 0..events {
            if self.findings.first().is_none() {
                let event = pick(&mut self.rng, &self.events);
                self.handle_event(event);
            }
        }
    }

    fn handle_event(&mut self, event: Event) {
        let (actor, durable) =
            (self.rng.below(ACTORS as u64) as usize, self.rng.below(DURABLE as u64) as usize);
        let time = Duration::from_millis(1 + self.rng.below(4));
        match event {
            Event::Call => self.clients.call(),
            Event::Deliver => self.clients.deliver_one(),
            Event::Remind => self.clients.remind(durable),
            Event::Poll => drop(self.host.executor.poll_one()),
            Event::Wait => self.wait(time),
            Event::Stall => self.host.executor.advance(3 * time),
            Event::Decide => drop(shard::decide(&self.host.model, durable)),
            Event::Load => (0..ACTORS).for_each(|actor| self.host.load(actor)),
            Event::Close => self.host.close(actor),
            Event::Passivate => drop(self.host.passivate(actor, self.rng.below(3) as u32)),
            Event::RollBack => self.host.roll_back(durable),
            Event::Lose => self.host.lose_shard(),
            Event::Lead => shard::lead(&self.host.model, durable),
        }
    }

    /// Lets time pass, and checks that nothing waits that could go on.
    fn wait(&self, time: Duration) {
        self.settle();
        self.host.executor.advance(time);
        self.settle();
        while self.host.refuse_parked(self.host.clock().now()) {
            self.settle();
        }
        self.host.check_mailboxes();
        self.host.model.lock().check_waiting(self.host.clock().now());
    }

    fn settle(&self) {
        let settles = (0..10_000).any(|_| !self.host.executor.poll_one());
        self.findings.require(settles, "tasks spin", &self.host.executor.tasks());
    }

    /// Ends the faults. Each actor must answer with the state of the model, both from memory and from the shard.
    fn recover(&mut self) {
        self.host.model.lock().fault_rate = None;
        shard::lead(&self.host.model, 0);
        self.finish_work();
        for _ in 0..2 {
            let probes: Vec<usize> = (0..ACTORS).map(|actor| self.clients.probe(actor)).collect();
            self.finish_work();
            for (actor, probe) in probes.into_iter().enumerate() {
                self.host.model.lock().calls.check_success(probe);
                self.findings.require(self.host.passivate(actor, 0), "an unused actor stays", &actor);
            }
            self.finish_work();
        }
        self.findings.require(self.host.directory().is_empty(), "actors stay", self.host.directory());
        self.host.model.lock().check_end();
    }

    fn finish_work(&mut self) {
        for _ in 0..ROUNDS {
            let has_mail = self.clients.deliver_all();
            let has_steps = self.decide_all();
            (0..ACTORS).for_each(|actor| self.host.load(actor));
            let is_busy = has_mail || has_steps || !self.host.is_idle();
            if !is_busy || self.findings.first().is_some() {
                return;
            }
            self.wait(Duration::from_millis(10));
        }
        self.findings.require(false, "the work never ends", &self.clients);
    }

    /// Decides all pending steps. Returns whether there were any.
    fn decide_all(&self) -> bool {
        let mut has_decided = false;
        while (0..DURABLE).any(|actor| shard::decide(&self.host.model, actor)) {
            has_decided = true;
        }
        has_decided
    }

    /// Stops the node. Only queries that wait in their own tasks may still go on, until their scripts end.
    fn stop(&self) {
        self.host.stop();
        for _ in 0..20 {
            self.decide_all();
            self.settle();
            self.host.executor.advance(Duration::from_secs(1));
        }
        let tasks = self.host.executor.tasks();
        self.findings.require(tasks == 0, "tasks outlive their node", &tasks);
        self.host.executor.clear();
    }
}
