//! A simulated world from one seed: actors in two shards that send messages, delete themselves and are purged.
//!
//! **Problem.** A purge removes the cursors and the sequence numbers of an actor. A bug there shows only if a copy of a
//! message is late by a whole deletion, cut and purge, or if a new leader is still reading its outbox meanwhile.
//!
//! **Design.** Histories, state, delivery, cuts and purges are the real ones, on a disk that lags behind the logs. The
//! seed chooses the next event. The link may repeat any packet of the whole run at any time. The world demands:
//!
//! * Each message runs once and in order, also if its sender or its receiver is purged and comes back, or forgets
//!   the other one.
//! * An actor forgets a peer only after the disk has the fence and the sequence number that replace its entry.
//! * That fence is the highest one that the shard of the forgotten senders has named for any of them.
//! * When no message is in flight, a living actor can forget all its peers.
//! * The sequence numbers of a pair only grow, and no message is sent after its row was removed.
//! * Only a deleted actor is purged, and the log can still be read afterwards.
//! * A follower has the same rows as its leader, also if a transfer has made it skip purges.
//! * When all actors are deleted, nothing of them stays on the disk, apart from the packs of refused steps.
//!
//! **Deliberately absent.** A follower that takes over, and the content of states. The world of `histories` has both.

mod follower;
mod forgetting;
mod leader;
mod model;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{DedupResult, Draft, InvocationSource, Outgoing};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant, Rng, Seed, Table, Token};
use gritmesh_testkit::{MemoryDisk, pick, weighted_events};
use parking_lot::Mutex;

use super::draws::small_limits;
use super::violation::{Checked, same};
use crate::{
    ActorKey, Command, DeliveryEffect, Fence, PairName, PendingMessage, PlannedPurge, ShardLimits, plan_purge,
};
use follower::Follower;
use leader::Leader;
use model::Model;

/// The number of events in one run.
const EVENTS: usize = 300;
/// More rounds than the world needs to come to rest.
const ENDLESS: usize = 2_000;
const HALF: u64 = 1 << 63;

#[derive(Clone, Copy, Debug)]
enum WorldEvent {
    Call,
    Unload,
    Commit,
    Write,
    Read,
    Transmit,
    Repeat,
    Tidy,
    Settle,
    Purge,
    Forget,
    ForgetAll,
    ChangeLeader,
    Follow,
    Transfer,
}

/// Three possible weights for each kind of event. A run picks one of the three.
const WEIGHTS: [(WorldEvent, [usize; 3]); 15] = [
    (WorldEvent::Call, [6, 10, 15]),
    (WorldEvent::Unload, [1, 2, 6]),
    (WorldEvent::Commit, [15, 25, 40]),
    (WorldEvent::Write, [5, 15, 30]),
    (WorldEvent::Read, [2, 8, 25]),
    (WorldEvent::Transmit, [10, 20, 40]),
    (WorldEvent::Repeat, [5, 10, 20]),
    (WorldEvent::Tidy, [15, 30, 50]),
    (WorldEvent::Settle, [0, 2, 5]),
    (WorldEvent::Purge, [2, 4, 8]),
    (WorldEvent::Forget, [0, 10, 30]),
    (WorldEvent::ForgetAll, [0, 3, 8]),
    (WorldEvent::ChangeLeader, [1, 4, 10]),
    (WorldEvent::Follow, [1, 2, 4]),
    (WorldEvent::Transfer, [1, 2, 4]),
];

#[derive(Clone, Debug)]
enum Packet {
    /// A message with its `held_from` and its `log_index`.
    Message(Arc<PendingMessage>, (u64, u64)),
    Answer(Arc<PendingMessage>, Result<(), Failure>),
    /// A removal from the outbox on its way to the log.
    Prune(PairName, u64),
}

/// Simulates messages between actors that are deleted and purged.
///
/// # Errors
/// If a message runs twice, out of order or never, a living actor is purged, or a deleted one leaves rows behind.
pub fn play(seed: u64) -> Result<(), String> {
    World::new(seed).run().map_err(|wrong| wrong.to_string())
}

struct World {
    rng: Rng,
    now: Instant,
    disk: Arc<MemoryDisk>,
    leaders: [Leader; 2],
    /// The follower of the first shard.
    follower: Follower,
    actors: Vec<ActorAddress>,
    /// The packets in flight. The callbacks of steps add answers.
    link: Arc<Mutex<VecDeque<Packet>>>,
    /// All packets that have left the link.
    past: Vec<Packet>,
    /// The purges that still have to ask senders, or to be proposed.
    plans: BTreeMap<ActorAddress, PlannedPurge>,
    /// The actors that are forgetting their peers.
    forgetting: BTreeMap<ActorAddress, forgetting::Stage>,
    model: Arc<Mutex<Model>>,
}

impl World {
    fn new(seed: u64) -> Self {
        let (mut rng, disk) = (Seed::from_number(seed).rng(), Arc::<MemoryDisk>::default());
        let tokens = [(Token(0), Token(HALF - 1)), (Token(HALF), Token(u64::MAX))];
        let first = rng.below(1_000);
        let address =
            |number: u64| ActorAddress::new("session", &number.to_string()).expect("the name is valid");
        let mut limits: ShardLimits = small_limits(&mut rng);
        // Early removals overlap with more of the other events.
        limits.delivery.prune_at = pick(&mut rng, &[1, 1, limits.delivery.prune_at]);
        let actors: Vec<_> = (first..first + 2 + rng.below(3)).map(address).collect();
        Self {
            now: Instant::ZERO,
            leaders: tokens.map(|tokens| Leader::new(tokens, limits, Arc::clone(&disk))),
            disk,
            follower: Follower::new(small_limits(&mut rng), actors.iter().filter(|it| shard_of(it) == 0)),
            actors,
            link: Arc::default(),
            past: Vec::new(),
            plans: BTreeMap::new(),
            forgetting: BTreeMap::new(),
            model: Arc::default(),
            rng,
        }
    }

    fn run(&mut self) -> Checked {
        let events = weighted_events(&mut self.rng, &WEIGHTS);
        for number in 0..EVENTS {
            let event = pick(&mut self.rng, &events);
            self.handle_event(event).map_err(|wrong| format!("event {number}, {event:?}: {wrong}"))?;
        }
        self.finish().map_err(|wrong| format!("at the end: {wrong}").into())
    }

    fn handle_event(&mut self, event: WorldEvent) -> Checked {
        self.now += Duration::from_millis(pick(&mut self.rng, &[1, 1, 10, 200]));
        let actor = self.actors[self.rng.below(self.actors.len() as u64) as usize].clone();
        let leader = &mut self.leaders[shard_of(&actor)];
        match event {
            WorldEvent::Call => {
                let draft = self.draft(&actor, InvocationSource::Call, &[0, 1, 1, 2, 4]);
                self.call(&actor, draft)?;
            }
            WorldEvent::Unload => leader.unload(&actor),
            WorldEvent::Commit => leader.commit(self.now, &self.model)?,
            WorldEvent::Write => leader.write(),
            WorldEvent::Read => leader.read(self.now)?,
            WorldEvent::Transmit => {
                let mut packets: Vec<Packet> = self.link.lock().drain(..).collect();
                if self.rng.chance(0.3) {
                    self.rng.shuffle(&mut packets);
                }
                for packet in packets {
                    self.past.push(packet.clone());
                    if self.rng.chance(0.9) {
                        self.arrive(packet)?;
                    }
                }
            }
            WorldEvent::Repeat => {
                let age = pick(&mut self.rng, &[6, 20, self.past.len()]).min(self.past.len());
                let first = self.past.len() - self.rng.below(age as u64 + 1) as usize;
                let packets: Vec<Packet> = self.past[first..].iter().take(3).cloned().collect();
                packets.into_iter().try_for_each(|packet| self.arrive(packet))?;
            }
            WorldEvent::Tidy => self.tidy(&actor)?,
            WorldEvent::Settle => self.settle()?,
            WorldEvent::Purge => self.purge(&actor)?,
            WorldEvent::Forget => self.forget(&actor)?,
            WorldEvent::ForgetAll => {
                let writes = self.rng.chance(0.7);
                self.forget_all(&actor, writes)?;
            }
            WorldEvent::ChangeLeader => self.change_leader(shard_of(&actor))?,
            WorldEvent::Follow => self.follower.follow(&mut self.leaders[0])?,
            WorldEvent::Transfer => self.follower.transfer(&mut self.rng, &mut self.leaders[0])?,
        }
        self.send()
    }

    /// Replaces a leader. Often the removals of its predecessor are applied before it has read the outbox.
    fn change_leader(&mut self, shard: usize) -> Checked {
        self.leaders[shard].restart()?;
        if self.rng.chance(0.5) {
            return Ok(());
        }
        let recent = self.past.iter().rev().take(30).cloned().chain(self.link.lock().clone());
        let prunes: Vec<Packet> = recent.filter(|packet| matches!(packet, Packet::Prune(..))).collect();
        prunes.into_iter().try_for_each(|packet| self.arrive(packet))?;
        self.leaders[shard].commit(self.now, &self.model)?;
        self.leaders[shard].read(self.now)
    }

    /// Ticks the leaders, and puts their messages and removals on the link.
    fn send(&mut self) -> Checked {
        for effect in self.leaders.iter_mut().flat_map(|leader| leader.take_effects(self.now)) {
            match effect {
                DeliveryEffect::Send { message, held_from, log_index, .. } => {
                    self.model.lock().check_sent(&message, log_index)?;
                    self.link.lock().push_back(Packet::Message(message, (held_from, log_index)));
                }
                DeliveryEffect::Prune { pair, up_to, .. } => {
                    self.link.lock().push_back(Packet::Prune(pair, up_to))
                }
                DeliveryEffect::Load { .. } | DeliveryEffect::Failing { .. } => {}
            }
        }
        self.model.lock().result()
    }

    /// A step that may delete its actor. It sends one of these numbers of messages.
    fn draft(&mut self, actor: &ActorAddress, origin: InvocationSource, counts: &[usize]) -> Draft {
        let Self { rng, actors, .. } = self;
        let (deletes, count) = (rng.chance(0.5), pick(rng, counts));
        let state = (!deletes).then(|| vec![rng.below(2) as u8; pick(rng, &[1, 1, 1_200])]);
        let message = |_| {
            let to = actors[rng.below(actors.len() as u64) as usize].clone();
            Outgoing { from: actor.clone(), to, method: "take".into(), arguments: Vec::new(), durable: true }
        };
        Draft { deletes, state, sends: (0..count).map(message).collect(), ..Draft::new("run".into(), origin) }
    }

    fn call(&mut self, actor: &ActorAddress, draft: Draft) -> Checked {
        let history = self.leaders[shard_of(actor)].load(self.now, actor, &self.model)?;
        history.commit(Some(draft), Box::new(drop));
        Ok(())
    }

    fn arrive(&mut self, packet: Packet) -> Checked {
        match packet {
            Packet::Message(message, position) => return self.receive(message, position),
            Packet::Answer(message, answer) => {
                self.leaders[shard_of(&message.sender)].handle_answer(self.now, &message, answer);
            }
            Packet::Prune(pair, up_to) => {
                let (sender, receiver) = (ActorKey::of(&pair.sender), ActorKey::of(&pair.receiver));
                self.leaders[shard_of(&pair.sender)].propose(Command::Acknowledged {
                    sender,
                    receiver,
                    up_to,
                });
            }
        }
        Ok(())
    }

    fn receive(&mut self, message: Arc<PendingMessage>, position: (u64, u64)) -> Checked {
        let actor = &message.receiver;
        let draft = self.draft(actor, message.origin(0, position), &[0, 0, 0, 1]);
        let history = self.leaders[shard_of(actor)].load(self.now, actor, &self.model)?;
        let (link, model) = (Arc::clone(&self.link), Arc::clone(&self.model));
        let draft = match history.deduplicate(&draft.origin) {
            DedupResult::Run => Some(draft),
            DedupResult::Duplicate => None,
            DedupResult::OutOfOrder | DedupResult::CachedReply(_) => {
                link.lock()
                    .push_back(Packet::Answer(message, Err(Failure::new(FailureCode::OutOfOrder, ""))));
                return Ok(());
            }
        };
        let runs = draft.is_some();
        let on_commit = move |answer: Result<(), Failure>| {
            if answer.is_ok() {
                model.lock().handle_acknowledged(&message, runs);
            }
            link.lock().push_back(Packet::Answer(message, answer));
        };
        history.commit(draft, Box::new(on_commit));
        Ok(())
    }

    /// Takes the next step towards the purge of an actor: a cut, the plan, a question to a sender, or the proposal.
    fn tidy(&mut self, actor: &ActorAddress) -> Checked {
        let leader = &self.leaders[shard_of(actor)];
        let Some(mut plan) = self.plans.remove(actor) else {
            let plan = plan_purge(&*self.disk, &ActorKey::of(actor), leader.tokens)?;
            self.plans.extend(plan.map(|plan| (actor.clone(), plan)));
            return leader.cut(actor);
        };
        if let Some(sender) = plan.senders.pop() {
            let asked = &self.leaders[shard_of(&sender)];
            if let Some(index) = asked.released_at(&PairName { sender, receiver: actor.clone() }) {
                plan.command.fences.push(Fence { tokens: asked.tokens, index });
                self.plans.insert(actor.clone(), plan);
            }
            return Ok(());
        }
        let is_released =
            |receiver| leader.released_at(&PairName { sender: actor.clone(), receiver }).is_some();
        if plan.receivers.into_iter().all(is_released) {
            leader.propose(Command::Purge(Box::new(plan.command)));
        }
        Ok(())
    }

    /// Deletes an actor when all messages have run, and proposes its purge. Random events alone rarely get so far.
    fn purge(&mut self, actor: &ActorAddress) -> Checked {
        self.settle()?;
        self.call(actor, Draft { deletes: true, ..Draft::new("end".into(), InvocationSource::Call) })?;
        self.plans.remove(actor);
        // The first round cuts the history, and the second one plans the purge.
        for _ in 0..2 {
            self.settle()?;
            self.tidy(actor)?;
        }
        while self.plans.contains_key(actor) {
            self.tidy(actor)?;
        }
        Ok(())
    }

    /// Delivers all messages, deletes and purges all actors, and checks what is left.
    fn finish(&mut self) -> Checked {
        let mut actors = self.actors.clone();
        let survivor = actors.pop().expect("the world has actors");
        self.send_from_all(&survivor)?;
        self.settle()?;
        self.model.lock().check_all_run()?;
        for actor in &actors {
            self.purge(actor)?;
        }
        self.settle()?;
        self.check_forgets(&survivor)?;
        self.purge(&survivor)?;
        self.settle()?;
        self.follower.follow(&mut self.leaders[0])?;
        self.leaders.iter_mut().try_for_each(Leader::restart)?;
        let model = self.model.lock();
        let is_left = |(table, key): &(Table, Vec<u8>)| *table != Table::NODE && !model.strays.contains(key);
        same("a row of a deleted actor", self.disk.rows().into_keys().find(is_left), None)
    }

    /// Runs without faults until nothing is left to do.
    fn settle(&mut self) -> Checked {
        for _ in 0..ENDLESS {
            let packets = std::mem::take(&mut *self.link.lock());
            packets.into_iter().try_for_each(|packet| self.arrive(packet))?;
            for leader in &mut self.leaders {
                leader.commit(self.now, &self.model)?;
                leader.write();
                leader.read(self.now)?;
            }
            self.send()?;
            if self.link.lock().is_empty() && !self.leaders.iter().any(Leader::has_reads) {
                let Some(due) = self.leaders.iter().filter_map(Leader::next_deadline).min() else {
                    return Ok(());
                };
                self.now = due;
            }
        }
        Err("the delivery of messages does not end".into())
    }
}

fn shard_of(actor: &ActorAddress) -> usize {
    usize::from(actor.token().0 >= HALF)
}

#[cfg(test)]
mod tests {
    #[test]
    fn messages_run_once_although_actors_are_purged() {
        for seed in 0..25 {
            assert_eq!(super::play(seed), Ok(()), "seed {seed}");
        }
    }
}
