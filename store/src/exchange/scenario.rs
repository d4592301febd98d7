//! A simulated world from one seed: one exchange, and holders that fail in every way.
//!
//! **Problem.** A cluster rarely has a lost connection, a full disk and a late answer within one operation. In a
//! cluster, callers also retry failed operations, which hides a wrong error or a missing timer.
//!
//! **Design.** Many operations run at once under small limits. All times are whole milliseconds, so answers
//! often arrive exactly at a deadline. A run has two phases:
//!
//! ```text
//!   rough: holders refuse, lie, answer late, twice or never; connections break; ticks are early or late
//!   calm:  holders answer truly and in time, but full disks stay full
//! ```
//!
//! The [`Contract`] checks the effects and the deadline after every event. The outcomes of the calm phase are also
//! compared with the disks. This comparison finds bugs that the contract and the exchange have in common.

mod contract;
mod holders;
mod promise;
mod write_promise;

use std::collections::BTreeMap;
use std::panic::catch_unwind;

use gritmesh_runtime::{Instant, NodeId, Rng, Seed, Timers, panic_message};

use super::{Answer, Effect, Event, Exchange, ExchangeLimits, PieceOperation, PieceOutcome};
use contract::Contract;
use holders::{Holders, milliseconds};

/// The number of actions in the rough phase. An action begins an operation or causes a fault.
const ROUGH_ACTIONS: u32 = 200;
/// The number of operations that begin in the calm phase.
const CALM_ACTIONS: u32 = 25;

/// Simulates the operations of one node whose holders and connections fail.
///
/// # Errors
/// If an effect is wrong, early, late or missing, if a timer is not armed, or if an ended operation stays in
/// memory.
pub fn play(seed: u64) -> Result<(), String> {
    catch_unwind(|| World::new(seed).run()).unwrap_or_else(|panic| Err(panic_message(panic.as_ref())))
}

enum WorldEvent {
    Act,
    Arrive { from: NodeId, number: u64, answer: Answer },
}

struct World {
    rng: Rng,
    limits: ExchangeLimits,
    now: Instant,
    events: Timers<WorldEvent>,
    exchange: Exchange,
    contract: Contract,
    holders: Holders,
    actions: u32,
    /// The longest pause between two actions, in milliseconds. It decides how many operations overlap.
    pace: u64,
    /// How many milliseconds after the deadline the next tick comes.
    lag: u64,
    /// The number of operations that have begun.
    begun: u64,
    /// The operations of the calm phase that have no outcome yet.
    calm: BTreeMap<u64, PieceOperation>,
}

impl World {
    fn new(seed: u64) -> Self {
        let seed = Seed::from_number(seed);
        let mut rng = seed.rng();
        let answer_time = 3 + rng.below(30);
        let limits = ExchangeLimits {
            writes: [1, 2, 3, 5, 128][rng.below(5) as usize],
            write_time: milliseconds(answer_time + 1 + rng.below(120)),
            answer_time: milliseconds(answer_time),
            again: milliseconds(1 + rng.below(15)),
            read_time: milliseconds(2 + rng.below(30)),
            offer_time: milliseconds(2 + rng.below(60)),
        };
        let mut events = Timers::new();
        events.insert(Instant::ZERO, WorldEvent::Act);
        Self {
            pace: 2 + rng.below(20),
            rng,
            limits,
            now: Instant::ZERO,
            events,
            exchange: Exchange::new(limits),
            contract: Contract::new(limits),
            holders: Holders::new(seed.child("holders").rng(), limits),
            actions: 0,
            lag: 0,
            begun: 0,
            calm: BTreeMap::new(),
        }
    }

    /// Runs until nothing is due. The loop cannot run forever: the contract reports an error if an operation exceeds
    /// its time limit, or if the next deadline stays the same after a tick.
    fn run(mut self) -> Result<(), String> {
        loop {
            let tick = self.exchange.next_deadline().map(|due| due + milliseconds(self.lag));
            let Some(next) = tick.into_iter().chain(self.events.next_due()).min() else { break };
            self.now = self.now.max(next);
            // A tick and an event of the same instant come in either order.
            let is_tick_first = tick == Some(next) && self.rng.chance(0.5);
            match if is_tick_first { None } else { self.events.pop_due(self.now) } {
                Some((_, WorldEvent::Act)) => self.act()?,
                Some((_, WorldEvent::Arrive { from, number, answer })) => {
                    self.handle(Event::Answered { from, number, answer })?;
                }
                None => {
                    self.lag = if self.is_rough() && self.rng.chance(0.1) { self.rng.below(20) } else { 0 };
                    self.handle(Event::Tick)?;
                }
            }
        }
        // The `Debug` output includes every field, so the comparison also covers fields that are added later.
        let (left, new) = (format!("{:?}", self.exchange), format!("{:?}", Exchange::new(self.limits)));
        if left == new { Ok(()) } else { Err(format!("the idle exchange differs from a new one: {left}")) }
    }

    const fn is_rough(&self) -> bool {
        self.actions <= ROUGH_ACTIONS
    }

    fn act(&mut self) -> Result<(), String> {
        self.actions += 1;
        if self.actions < ROUGH_ACTIONS + CALM_ACTIONS {
            self.events.insert(self.now + milliseconds(self.rng.below(self.pace)), WorldEvent::Act);
        }
        if !self.is_rough() {
            self.lag = 0;
            return self.begin();
        }
        match self.rng.below(10) {
            0..=3 => self.begin(),
            // The connection is lost, but answers in flight still arrive. They model answers over the next connection.
            4 | 5 => {
                let node = self.holders.any_node();
                self.handle(Event::Lost(node))
            }
            6 => self.handle(Event::Tick),
            7 => {
                self.holders.change();
                Ok(())
            }
            // An unsolicited answer. The operation that it names may be waiting, running, finished or unknown.
            _ => {
                let number = self.begun.saturating_sub(self.rng.below(6));
                let (from, answer) = (self.holders.any_node(), self.holders.any_answer());
                self.handle(Event::Answered { from, number: scrambled(number), answer })
            }
        }
    }

    fn begin(&mut self) -> Result<(), String> {
        let (number, operation) = (scrambled(self.begun), self.holders.any_operation());
        self.begun += 1;
        if !self.is_rough() {
            self.calm.insert(number, operation.clone());
        }
        self.handle(Event::Begin { number, operation })
    }

    /// Gives the exchange an event, checks what it does, and performs its effects.
    fn handle(&mut self, event: Event) -> Result<(), String> {
        let (now, mut effects) = (self.now, Vec::new());
        self.exchange.handle(now, event.clone(), &mut effects);
        let explain = |wrong: String| format!("at {now}: {wrong}; the event was {event:?}");
        self.contract.check_effects(now, &event, &effects).map_err(explain)?;
        self.contract.check_deadline(now, &event, self.exchange.next_deadline()).map_err(explain)?;
        self.contract
            .check_memory(self.exchange.running.len(), self.exchange.waiting.len())
            .map_err(explain)?;
        for effect in effects {
            match effect {
                Effect::Ask { to, number, question } => {
                    for (delay, answer) in self.holders.ask(to, &question, self.is_rough()) {
                        self.events.insert(now + delay, WorldEvent::Arrive { from: to, number, answer });
                    }
                }
                Effect::Done { number, outcome } => self.check_calm(number, &outcome).map_err(explain)?,
            }
        }
        Ok(())
    }

    fn check_calm(&mut self, number: u64, outcome: &PieceOutcome) -> Result<(), String> {
        match self.calm.remove(&number) {
            Some(operation) if !self.holders.agree_with(&operation, outcome) => {
                Err(format!("the disks contradict {outcome:?} of {operation:?}, although no fault occurred"))
            }
            _ => Ok(()),
        }
    }
}

/// The number of the n-th operation. The numbers are out of order on purpose, because callers may number freely.
const fn scrambled(count: u64) -> u64 {
    count ^ 0b101
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_exchange_keeps_its_contract() {
        for seed in 0..100 {
            assert_eq!(crate::worlds::play_exchange(seed), Ok(()), "seed {seed}");
        }
    }
}
