//! The contract of an exchange as a whole.
//!
//! **Problem.** A check for known bugs overlooks the unknown ones.
//!
//! **Design.** Each operation has a [`Promise`], a model that computes the required effects of each event. The
//! exchange must produce exactly these effects, in any order. Any other effect is a violation.

use std::collections::{BTreeMap, VecDeque};

use gritmesh_runtime::Instant;

use super::promise::{OfferPromise, Owed, Promise, ReadPromise};
use super::write_promise::WritePromise;
use crate::exchange::{Effect, Event, ExchangeLimits, PieceOperation, Question};

pub(super) struct Contract {
    limits: ExchangeLimits,
    /// The running reads and offers. Unlike writes, they have no concurrency limit.
    others: BTreeMap<u64, Box<dyn Promise>>,
    writes: BTreeMap<u64, Box<dyn Promise>>,
    /// The writes that wait because of the concurrency limit, in the order of their arrival.
    waiting: VecDeque<(u64, WritePromise)>,
}

impl Contract {
    pub(super) fn new(limits: ExchangeLimits) -> Self {
        Self { limits, others: BTreeMap::new(), writes: BTreeMap::new(), waiting: VecDeque::new() }
    }

    /// Checks that an event has exactly the effects that the promises require.
    pub(super) fn check_effects(
        &mut self,
        now: Instant,
        event: &Event,
        effects: &[Effect],
    ) -> Result<(), String> {
        let mut owed = Owed { now, limits: self.limits, number: 0, effects: Vec::new() };
        self.follow(event, &mut owed);
        let mut rest: Vec<&Effect> = effects.iter().collect();
        for (effect, rule) in &owed.effects {
            let Some(at) = rest.iter().position(|it| *it == effect) else {
                return Err(format!("{rule}, but {effect:?} is not among {effects:?}"));
            };
            rest.swap_remove(at);
        }
        rest.first().map_or(Ok(()), |effect| Err(format!("no rule allows {effect:?}")))
    }

    /// Checks that the timer fires no later than any running operation needs, and that a tick advances the
    /// deadline.
    pub(super) fn check_deadline(
        &self,
        now: Instant,
        event: &Event,
        armed: Option<Instant>,
    ) -> Result<(), String> {
        let needed = self.others.values().chain(self.writes.values()).map(|promise| promise.due()).min();
        match (armed, needed) {
            (Some(armed), _) if armed <= now && *event == Event::Tick => {
                Err(format!("the deadline {armed} is still due after a tick"))
            }
            (Some(armed), Some(needed)) if armed <= needed => Ok(()),
            (None, None) => Ok(()),
            _ => Err(format!("the deadline is {armed:?}, but the operations need {needed:?}")),
        }
    }

    /// Checks that the exchange holds exactly the operations that have not ended.
    pub(super) fn check_memory(&self, running: usize, waiting: usize) -> Result<(), String> {
        let (held, needed) =
            ((running, waiting), (self.others.len() + self.writes.len(), self.waiting.len()));
        if held == needed {
            return Ok(());
        }
        Err(format!("the numbers of running and waiting operations are {held:?} instead of {needed:?}"))
    }

    fn follow(&mut self, event: &Event, owed: &mut Owed) {
        for promises in [&mut self.others, &mut self.writes] {
            promises.retain(|number, promise| {
                owed.number = *number;
                match event {
                    Event::Answered { from, number: of, answer } if of == number => {
                        promise.handle_answered(*from, answer, owed);
                    }
                    Event::Lost(node) => promise.handle_lost(*node, owed),
                    Event::Tick => promise.handle_tick(owed),
                    // The event belongs to another operation, so it must not affect this one.
                    Event::Answered { .. } | Event::Begin { .. } => {}
                }
                !promise.has_ended()
            });
        }
        if let Event::Begin { number, operation } = event {
            match operation.clone() {
                PieceOperation::Write { claim, bytes, to, quorum } => {
                    let promise = WritePromise::new(Question::Store { claim, bytes }, to, quorum);
                    self.waiting.push_back((*number, promise));
                }
                PieceOperation::Read { piece, from } => {
                    begin(&mut self.others, *number, ReadPromise::new(piece, from), owed);
                }
                PieceOperation::Offer { claims, to } => {
                    begin(&mut self.others, *number, OfferPromise::new(claims, to), owed);
                }
            }
        }
        // The running writes never exceed their limit, and no write waits while they are below the limit.
        while self.writes.len() < self.limits.writes
            && let Some((number, promise)) = self.waiting.pop_front()
        {
            begin(&mut self.writes, number, promise, owed);
        }
    }
}

fn begin(
    running: &mut BTreeMap<u64, Box<dyn Promise>>,
    number: u64,
    mut promise: impl Promise + 'static,
    owed: &mut Owed,
) {
    owed.number = number;
    promise.begin(owed);
    if !promise.has_ended() {
        running.insert(number, Box::new(promise));
    }
}
