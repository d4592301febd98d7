//! A simulated world from one seed: the calls of one engine, next to a model of the rules for routing.
//!
//! **Problem.** In a cluster, most calls succeed at the first attempt, and a caller accepts almost any failure. So a
//! wrong backoff, a missing timer or a leaked slot goes unnoticed.
//!
//! **Design.** The engine gets calls, answers, redirects, lost connections and new routes in any order. Limits are
//! small, and all times are whole milliseconds, so that comparisons often meet their boundary. After each event, the
//! engine's effects on calls must equal those of the model, and its timer must not be late.
//!
//! **Deliberately absent.** Other engines. The one replica here has no followers, and the model asks it whether it
//! admits calls.

mod call;
mod draws;
mod model;
mod observer;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::{Batch, Failure, FailureCode, Rng, Seed};
use gritmesh_shard::{ActorKey, Command};
use gritmesh_testkit::{Checked, MemoryDisk, pick, require, weighted_events};

use crate::engine::context::Context;
use crate::engine::{Effects, Engine, Event, Persist};
use crate::machine::Machine;
use crate::shard::{Admission, Commit, ShardEvent};
use draws::{Draws, PEERS};
use model::Model;
use observer::Observer;

/// The number of engines in one run. Each has its own limits, and begins without routes and replicas.
const LIVES: usize = 3;
/// The number of events that an engine gets.
const EVENTS: usize = 300;

/// Simulates the routing of calls.
///
/// # Errors
/// If the engine treats a call differently than the model, or would wake too late.
pub fn play(seed: u64) -> Result<(), String> {
    let mut rng = Seed::from_number(seed).rng();
    (0..LIVES).try_for_each(|life| {
        let mut world = World::new(Seed::from_number(rng.next_u64()).rng());
        world.run().map_err(|wrong| format!("engine {life} at {}: {wrong}", world.model.now))
    })
}

#[derive(Clone, Copy, Debug)]
enum Act {
    Submit,
    Receive,
    Pass,
    Reply,
    Redirect,
    Reject,
    Lose,
    Publish,
    Drain,
    Commit,
    Persist,
    Tick,
    Wait,
}

const WEIGHTS: [(Act, [usize; 3]); 13] = [
    (Act::Submit, [8, 12, 20]),
    (Act::Receive, [4, 8, 12]),
    (Act::Pass, [1, 2, 4]),
    (Act::Reply, [1, 3, 6]),
    (Act::Redirect, [3, 6, 12]),
    (Act::Reject, [1, 2, 4]),
    (Act::Lose, [1, 2, 4]),
    (Act::Publish, [2, 3, 6]),
    (Act::Drain, [1, 2, 3]),
    (Act::Commit, [1, 2, 4]),
    (Act::Persist, [2, 4, 8]),
    (Act::Tick, [2, 4, 8]),
    (Act::Wait, [1, 3, 8]),
];

struct World {
    draws: Draws,
    engine: Engine,
    model: Model,
    observer: Observer,
    disk: MemoryDisk,
    /// Batches in flight to the disk.
    writes: VecDeque<(u64, Arc<Batch>)>,
}

impl World {
    fn new(rng: Rng) -> Self {
        let (mut draws, disk) = (Draws::new(rng), MemoryDisk::read_only());
        let options = draws.options(&disk);
        Self {
            model: Model::new(&options, draws.written(options.index)),
            observer: Observer::new(&options),
            engine: Engine::new(options),
            draws,
            disk,
            writes: VecDeque::new(),
        }
    }

    fn run(&mut self) -> Checked {
        let acts = weighted_events(&mut self.draws.rng, &WEIGHTS);
        self.feed(Event::Restore, |_| {})?;
        for _ in 0..EVENTS {
            // No tick comes with this time, so other events also meet calls that are overdue.
            self.model.now += Duration::from_millis(pick(&mut self.draws.rng, &[0, 0, 0, 1]));
            let act = pick(&mut self.draws.rng, &acts);
            self.act(act).map_err(|wrong| format!("after {act:?}, {wrong}"))?;
        }
        self.feed(Event::Stop, Model::stop)
    }

    fn act(&mut self, act: Act) -> Checked {
        match act {
            Act::Submit | Act::Receive | Act::Pass => self.call(act),
            Act::Reply => {
                let (slot, id) = self.slot();
                let result = if self.draws.rng.chance(0.7) { Ok(vec![7]) } else { Err(FailureCode::Paused) };
                let event = Event::Reply { slot, result: result.clone().map_err(failure) };
                self.feed(event, |model| model.handle_reply(id, result))
            }
            Act::Redirect => {
                let ((slot, id), location) = (self.slot(), self.draws.location());
                self.feed(Event::Redirect { slot, location }, |model| model.handle_redirect(id, location))
            }
            Act::Reject => {
                let (slot, id) = self.slot();
                let code = self.draws.rng.chance(0.3).then_some(FailureCode::Overloaded);
                let event = Event::NotSent { slot, failure: code.map(failure) };
                self.feed(event, |model| model.handle_not_sent(id, code))
            }
            Act::Lose => self.lose(),
            Act::Publish => {
                let routes = self.draws.routes(self.model.home);
                self.feed(Event::Routes(Arc::clone(&routes)), |model| model.handle_routes(routes))
            }
            Act::Drain => {
                let is_draining = self.draws.rng.chance(0.3);
                self.feed(Event::Draining(is_draining), |model| model.is_draining = is_draining)
            }
            Act::Commit => self.commit(),
            Act::Persist => {
                let Some((number, batch)) = self.writes.pop_front() else { return Ok(()) };
                self.disk.apply(&batch.changes);
                self.feed(Event::Persisted { number, result: Ok(()) }, Model::handle_persisted)
            }
            Act::Tick => self.tick(),
            Act::Wait => {
                self.model.now = self.model.now.max(self.model.due().unwrap_or_default());
                self.tick()
            }
        }
    }

    fn call(&mut self, act: Act) -> Checked {
        let mut call = self.draws.call(self.observer.next_id(), self.model.now, &self.model.written.address);
        if matches!(act, Act::Receive) || matches!(act, Act::Pass) && self.draws.rng.chance(0.5) {
            self.draws.send_by_peer(&mut call);
        }
        self.observer.handle_call(&call);
        match act {
            Act::Receive => {
                let (shard, version) = (self.draws.shard_of(&call), self.draws.version());
                let event = Event::Received { call: call.routed(), shard, version };
                self.feed(event, |model| model.handle_received(call, shard, version))
            }
            Act::Pass => {
                call.attempts = self.draws.rng.below(8) as u32;
                self.feed(Event::Passed(call.routed()), |model| model.route(call))
            }
            _ => self.feed(Event::Submit(call.routed().envelope), |model| model.route(call)),
        }
    }

    /// A slot that a peer or the network names, and the call that it belongs to, if any.
    fn slot(&mut self) -> (u64, Option<usize>) {
        self.observer.draw_slot(&mut self.draws.rng, &self.model.in_flight())
    }

    fn lose(&mut self) -> Checked {
        let (peer, is_dead) = (pick(&mut self.draws.rng, &PEERS), self.draws.rng.chance(0.3));
        let mut slots: Vec<_> = (0..if is_dead { 0 } else { 3 }).map(|_| self.slot()).collect();
        slots.retain(|(_, id)| id.and_then(|id| self.model.peer_of(id)).is_none_or(|to| to == peer));
        let unsent = slots.iter().map(|(slot, _)| *slot).collect();
        let event = if is_dead { Event::PeerDown(peer) } else { Event::Lost { peer, unsent } };
        let ids: Vec<usize> = slots.iter().filter_map(|(_, id)| *id).collect();
        self.feed(event, |model| model.handle_lost(peer, &ids))?;
        let can_lead = self.engine.shared.returned_peers.can_lead(self.model.now, peer);
        require(!can_lead, || "a peer that may have restarted could get the leadership".to_owned())
    }

    /// Creates the replica, or changes the rows of an actor, so that its calls must wait for the disk.
    fn commit(&mut self) -> Checked {
        let event = if self.engine.shards.is_empty() {
            Event::FoundCluster(vec![self.draws.shard(self.model.home)])
        } else {
            let command = Command::Resume { actor: ActorKey::of(&self.model.written.address) };
            Event::Shard(self.model.home, ShardEvent::Commit(Commit::of(command, None)))
        };
        self.feed(event, |_| {})
    }

    fn tick(&mut self) -> Checked {
        self.feed(Event::Tick, Model::handle_tick)?;
        let spins = self.engine.router.next_deadline().is_some_and(|due| due <= self.model.now);
        require(!spins, || "the router wants another tick at once".to_owned())
    }

    /// Passes one event to the engine and to the model, ends the batch, and compares the two.
    fn feed(&mut self, event: Event, predict: impl FnOnce(&mut Model)) -> Checked {
        let (now, served, mut out) = (self.model.now, self.model.serves(), Effects::new());
        self.engine.handle(now, event, &mut out);
        // An event changes the replica before the router acts, so the router has seen the replica as it is now.
        self.observe_replica();
        predict(&mut self.model);
        self.engine.flush(now, &mut out);
        self.observe_replica();
        if self.model.serves() && !served {
            self.model.handle_routing_change();
        }
        for write in out.take_for_disk() {
            if let Persist::Write { number, batch, .. } = write {
                self.writes.push_back((number, batch));
            }
        }
        let expected = std::mem::take(&mut self.model.outcomes);
        self.observer.compare(out.take_others(), expected, self.model.most_in_flight)?;
        self.check_waiting()
    }

    /// Tells the model what the replica does with a call to the actor whose rows change, and how far its log is.
    fn observe_replica(&mut self) {
        let Self { engine: Engine { shards, shared, .. }, model, .. } = self;
        let mut out = Effects::new();
        let mut context = Context { now: model.now, shared, out: &mut out };
        model.admission = Admission::Elsewhere;
        if let Some(replica) = shards.get_mut(&model.home) {
            let report = replica.report(None);
            model.admission = replica.admit(&model.written, &mut context);
            model.entries = (report.status.last, report.persisted);
        }
    }

    fn check_waiting(&self) -> Checked {
        let Self { engine, model, .. } = self;
        let (counted, expected) = ((engine.pending(), engine.parked()), model.counts());
        require(counted == expected, || {
            format!("{counted:?} calls are pending and parked, not {expected:?}")
        })?;
        let awaits = engine.has_pending(|sent| sent.to == PEERS[0]);
        require(awaits == model.awaits(PEERS[0]), || "the list of the calls in flight is wrong".to_owned())?;
        let Some(due) = model.due() else { return Ok(()) };
        let timers = [engine.router.next_deadline(), engine.next_deadline()];
        let is_in_time = timers.iter().all(|timer| timer.is_some_and(|timer| timer <= due));
        require(is_in_time, || format!("a call needs a tick at {due}, but the timers are {timers:?}"))
    }
}

fn failure(code: FailureCode) -> Failure {
    Failure::new(code, "the world has drawn this failure")
}

#[cfg(test)]
mod tests {
    #[test]
    fn calls_are_routed_as_the_model_predicts() {
        for seed in 0..50 {
            assert_eq!(super::play(seed), Ok(()), "seed {seed}");
        }
    }
}
