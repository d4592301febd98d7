//! Predicts the state that each handler sees, whether it makes a step, and how each activation ends.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use gritmesh_actor::{ActorLimits, DELETE, Draft, InvocationSource, OnCommit, Outgoing};
use gritmesh_runtime::{Failure, FailureCode, Instant, Rng};
use parking_lot::Mutex;

use super::calls::{Calls, Start};
use super::expected::{Effects, Expected};
use super::findings::Findings;
use super::head::Head;
use super::script::{ACTORS, Data, Ending, FAULT, Method, pick};

/// The holder of the lock must not call an activation or drop a callback, because both may need the model.
pub(super) type SharedModel = Arc<Mutex<Model>>;

pub(super) struct Model {
    pub(super) rng: Rng,
    /// The probability that a read or a check of the shard fails. `None` if handlers do not fail either.
    pub(super) fault_rate: Option<f64>,
    /// The number of handlers that may still make their state too large.
    pub(super) excesses: u32,
    pub(super) leads: bool,
    pub(super) actors: [ActorModel; ACTORS],
    pub(super) calls: Calls,
    /// The messages of committed steps.
    pub(super) outbox: Vec<Outgoing>,
    /// The entries of all flushed collections, by their roots.
    pub(super) trees: BTreeMap<[u8; 32], BTreeMap<Vec<u8>, Vec<u8>>>,
    pub(super) versions: u64,
    /// The number of release guards that are not dropped yet.
    pub(super) guards: usize,
    pub(super) findings: Findings,
    limits: ActorLimits,
}

#[derive(Default)]
pub(super) struct ActorModel {
    pub(super) committed: Arc<Head>,
    pub(super) pending: VecDeque<Pending>,
    /// The activations that have had a step refused.
    pub(super) broken: Vec<u64>,
    pub(super) life: Life,
    /// The number of running queries. They may outlive their activation.
    queries: u16,
}

/// A step, or a wait for the steps before it.
pub(super) struct Pending {
    pub(super) life: u64,
    pub(super) step: Option<Step>,
    pub(super) on_commit: OnCommit,
}

pub(super) struct Step {
    pub(super) base: u64,
    pub(super) head: Arc<Head>,
    pub(super) run: Option<usize>,
    pub(super) sends: Vec<Outgoing>,
}

/// The current activation of an actor, or the next one if the actor is not in memory.
#[derive(Default)]
pub(super) struct Life {
    pub(super) number: u64,
    /// The newest step. `None` while the activation has no state.
    pub(super) head: Option<Arc<Head>>,
    pub(super) has_opened: bool,
    /// Whether code of the actor runs that is not a query.
    pub(super) is_running: bool,
    /// When a handler has last ended.
    pub(super) used: Instant,
    /// Whether a fault may have cost the activation its state, so that it need not run `deactivate` or queries.
    pub(super) is_disturbed: bool,
    /// The first ticket after a rollback.
    rolled_back: Option<usize>,
    origin: InvocationSource,
    /// The step that the current turn may make.
    expected: Option<Expected>,
}

impl Model {
    pub(super) fn new(rng: Rng, limits: ActorLimits, findings: Findings) -> Self {
        let (actors, outbox, trees) = Default::default();
        let (calls, fault_rate) = (Calls::new(findings.clone()), None);
        Self {
            rng,
            fault_rate,
            excesses: 0,
            leads: true,
            actors,
            calls,
            outbox,
            trees,
            versions: 0,
            guards: 0,
            findings,
            limits,
        }
    }

    /// Decides whether something goes wrong that is `weight` times as likely as a failed read.
    pub(super) fn is_unlucky(&mut self, weight: f64) -> bool {
        self.fault_rate.is_some_and(|rate| self.rng.chance(rate * weight))
    }

    /// Lets an operation of the shard fail, sometimes. The turn that needs the operation must make no step.
    pub(super) fn fault(&mut self, actor: usize, weight: f64) -> Result<(), Failure> {
        if !self.is_unlucky(weight) {
            return Ok(());
        }
        let life = &mut self.actors[actor].life;
        (life.is_disturbed, life.expected) = (true, None);
        Err(Failure::new(FailureCode::DiskFull, FAULT))
    }

    /// Checks the start of a handler that sees the state `seen`. Returns its run, and how it must end.
    pub(super) fn handle_begin(
        &mut self,
        ticket: usize,
        seen: Option<&Data>,
        start: &Start,
    ) -> (usize, Ending) {
        let about = &self.calls.tickets[ticket];
        let ActorModel { life, queries, .. } = &mut self.actors[about.request.actor];
        let head = life.head.clone().unwrap_or_default();
        let require = |holds, otherwise| self.findings.require(holds, otherwise, &(about, seen, &head.data));
        require(life.head.is_some(), "a handler runs in an activation that has ended");
        require(seen.is_none_or(|seen| *seen == head.data), "a handler sees the wrong state");
        require(life.rolled_back.is_none_or(|first| ticket < first), "a new call runs after a rollback");
        if about.is_query() {
            *queries += 1;
        } else {
            require(!life.is_running, "two handlers of one actor run at once");
            life.is_running = true;
            if let InvocationSource::Keyed { request, .. } | InvocationSource::Outside { request, .. } =
                life.origin
            {
                require(
                    request.is_some() == about.parent.is_none(),
                    "only the keys of clients must be bound",
                );
            }
        }
        let may_exceed =
            self.excesses > 0 && about.request.is_durable() && about.request.method != Method::Look;
        let ending = match self.rng.below(32) {
            _ if seen.is_none() => Ending::Fault,
            _ if self.fault_rate.is_none() => Ending::Reply,
            0..=5 => Ending::Refuse,
            6 => pick(&mut self.rng, &[Ending::GiveUp, Ending::Panic]),
            7..=14 if may_exceed => Ending::Exceed,
            _ => Ending::Reply,
        };
        self.excesses -= u32::from(ending == Ending::Exceed);
        (self.calls.handle_begin(ticket, head.version, start), ending)
    }

    /// Predicts the step of a handler that has ended.
    pub(super) fn handle_end(&mut self, run: usize, ending: Ending, effects: Effects, now: Instant) {
        let ticket = self.calls.ticket_of(run);
        let (request, is_query) = (ticket.request, ticket.is_query());
        let ActorModel { life, queries, .. } = &mut self.actors[request.actor];
        let mut has_answer = !matches!(ending, Ending::Panic | Ending::Fault);
        if is_query {
            *queries -= 1;
            life.is_disturbed |= !has_answer;
        } else {
            self.findings.require(life.is_running, "a handler outlives its activation", ticket);
            (life.is_running, life.used) = (false, now);
            life.head.take_if(|_| ending == Ending::Panic);
            match &mut life.head {
                Some(head) if !request.is_durable() => {
                    Arc::make_mut(head).data = effects.apply_to(&head.data);
                }
                Some(head) if has_answer => {
                    life.expected = match ending {
                        Ending::Reply => {
                            Some(Expected::after_reply(head, &life.origin, request.method, effects))
                        }
                        _ => Expected::after_refusal(head, &life.origin, request.method, ending),
                    };
                    life.expected.iter_mut().for_each(|expected| expected.run = Some(run));
                    has_answer = life.expected.as_ref().is_none_or(|expected| expected.is_optional);
                }
                _ => {}
            }
        }
        let run = &mut self.calls.runs[run];
        (run.ending, run.result) = (Some(ending), has_answer.then_some(run.base));
    }

    /// Records that a turn begins which is not a query. A reminder that is too late makes a step without a handler.
    pub(super) fn handle_turn(&mut self, actor: usize, origin: &InvocationSource, is_new: bool) {
        let life = &mut self.actors[actor].life;
        let is_late = is_new && matches!(origin, InvocationSource::Reminder { skip: true, .. });
        (life.origin, life.expected) = (origin.clone(), is_late.then(Expected::default));
    }

    /// Records that an operator turns the message of the current turn into a dead letter.
    pub(super) fn handle_skip(&mut self, actor: usize) {
        self.actors[actor].life.expected = Some(Expected::letter());
    }

    /// Sometimes denies the room for a dead letter, so that the message must be retried.
    pub(super) fn why_no_letter(&mut self, actor: usize) -> Option<Failure> {
        self.is_unlucky(10.0).then(|| {
            let life = &mut self.actors[actor].life;
            life.expected = life.expected.take().and_then(Expected::without_letter);
            Failure::new(FailureCode::Overloaded, FAULT)
        })
    }

    pub(super) fn handle_no_step(&mut self, actor: usize) {
        let expected = self.actors[actor].life.expected.take();
        let is_optional = expected.as_ref().is_none_or(|expected| expected.is_optional);
        self.findings.require(is_optional, "a turn stores nothing", &(actor, expected));
    }

    /// Compares a step with the prediction.
    pub(super) fn handle_step(&mut self, actor: usize, base: &Head, draft: Draft) -> Step {
        let ActorModel { life, pending, .. } = &mut self.actors[actor];
        if draft.method == DELETE {
            (life.origin, life.expected) = (InvocationSource::Call, Some(Expected::deletion()));
        }
        let require = |holds, otherwise| self.findings.require(holds, otherwise, &(actor, &draft));
        require(
            life.expected.is_some() && life.head.is_some(),
            "a turn that must leave nothing makes a step",
        );
        require(draft.origin == life.origin, "a step has the wrong origin");
        let steps = pending.iter().filter(|it| it.life == life.number && it.step.is_some()).count();
        require(steps < self.limits.outstanding, "too many steps are in flight");
        self.versions += 1;
        let expected = life.expected.take().unwrap_or_default();
        let head = Arc::new(expected.apply(&draft, base, self.versions, &self.calls, &self.findings));
        if let Some(run) = expected.run {
            self.calls.runs[run].result = Some(head.version);
        }
        life.head = (!draft.deletes).then(|| Arc::clone(&head));
        Step { base: base.version, head, run: expected.run, sends: draft.sends }
    }

    /// Records that the state of the current activation has become invalid.
    pub(super) fn handle_rollback(&mut self, actor: usize) {
        let life = &mut self.actors[actor].life;
        life.rolled_back.get_or_insert(self.calls.tickets.len());
        life.is_disturbed = true;
    }

    /// Checks the start of `deactivate`, which sees the state `seen`.
    pub(super) fn handle_deactivate(&mut self, actor: usize, seen: Option<&Data>) {
        let life = &mut self.actors[actor].life;
        let require = |holds, otherwise| self.findings.require(holds, otherwise, &(actor, seen));
        require(life.rolled_back.is_none(), "`deactivate` runs after a rollback");
        require(!life.is_running, "`deactivate` runs during a handler");
        let is_right = life.head.take().is_some_and(|head| seen.is_none_or(|seen| *seen == head.data));
        require(is_right, "`deactivate` sees the wrong state");
        life.is_running = true;
    }

    /// Checks an activation that has left memory.
    pub(super) fn handle_gone(&mut self, actor: usize) {
        let life = &mut self.actors[actor].life;
        self.findings.require(!life.is_running, "an actor leaves memory while its code runs", &actor);
        self.findings.require(life.head.is_none() || life.is_disturbed, "`deactivate` does not run", &actor);
        life.end();
    }

    /// Checks the callers that still wait although no task can run.
    pub(super) fn check_waiting(&self, now: Instant) {
        for ticket in self.calls.open.iter().map(|number| &self.calls.tickets[*number]) {
            let require = |holds: bool, otherwise| self.findings.require(holds, otherwise, ticket);
            let caller = ticket.parent.map(|run| self.calls.ticket_of(run).request.actor);
            require(caller.is_some() || now < ticket.due, "a call has no answer at its deadline");
            let ActorModel { life, queries, pending, .. } = &self.actors[ticket.request.actor];
            let is_held = caller.is_some_and(|caller| !self.actors[caller].pending.is_empty());
            if ticket.run.is_some() || is_held || life.head.is_none() {
                continue;
            }
            require(life.is_running || *queries > 0 || !pending.is_empty(), "a call waits for an idle actor");
            if ticket.is_query() && life.is_running {
                let has_no_copy = life.is_disturbed || *queries >= self.limits.waiting_queries;
                require(has_no_copy, "a query waits for a handler");
                require(caller != Some(ticket.request.actor), "an actor waits for its own query");
            }
        }
    }

    pub(super) fn check_end(&self) {
        self.findings.require(self.guards == 0, "closed actors keep their guards", &self.guards);
        self.calls.check_end();
    }
}

impl ActorModel {
    pub(super) fn has_steps(&self) -> bool {
        self.pending.iter().any(|pending| pending.step.is_some())
    }
}

impl Life {
    pub(super) fn end(&mut self) {
        *self = Self { number: self.number + 1, ..Self::default() };
    }
}
