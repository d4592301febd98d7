//! The record of all calls and messages, and of the runs of their handlers. It judges each start and each answer.
//!
//! The only argument of a call is the number of its ticket, and the answer is the number of a run. So an answer shows
//! which run has made it, and on which version of the state.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_actor::Caller;
use gritmesh_runtime::{FailureCode, Instant};

use super::findings::Findings;
use super::script::{ACTORS, Ending, FAULT, Method, Request, address};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Call,
    /// A call of a client whose idempotency key is its script.
    Keyed,
    /// A call of a handler.
    Nested,
    /// A message that runs at most once.
    Posted,
    /// A message or reminder in a step. It never runs itself: each attempt to deliver it has another ticket.
    Held,
    Delivery,
}

/// One call or message, or one attempt to deliver a message or reminder.
#[derive(Debug)]
pub(super) struct Ticket {
    pub(super) request: Request,
    pub(super) kind: Kind,
    caller: Caller,
    /// The run that has made the call.
    pub(super) parent: Option<usize>,
    /// The call must not time out earlier. The timeout of a handler's call may begin late, or again in a repetition.
    pub(super) due: Instant,
    /// The actor's committed version when the call was made.
    floor: u64,
    pub(super) run: Option<usize>,
    answer: Option<Answer>,
}

#[derive(Clone, Debug)]
pub(super) enum Answer {
    Reply(usize),
    Refusal(usize),
    /// A delivery or a deletion has succeeded.
    Done,
    Failure(FailureCode, String),
}

/// One run of a handler.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) ticket: usize,
    deadline: Option<Instant>,
    /// The version on which the handler has begun.
    pub(super) base: u64,
    pub(super) ending: Option<Ending>,
    /// The version that must be committed before the answer leaves. `None` while no answer may leave.
    pub(super) result: Option<u64>,
}

#[derive(Default)]
pub(super) struct Calls {
    pub(super) tickets: Vec<Ticket>,
    pub(super) runs: Vec<Run>,
    /// The tickets whose callers wait for an answer.
    pub(super) open: BTreeSet<usize>,
    pub(super) has_stopped: bool,
    /// All committed versions, except the initial version 0, and the newest one of each actor.
    committed: BTreeSet<u64>,
    newest: [u64; ACTORS],
    /// The scripts that have taken effect, each with its ticket.
    effects: BTreeMap<u64, usize>,
    /// The run that answers each idempotency key of a client.
    keys: BTreeMap<u64, usize>,
    /// The script of each invocation, and the invocation of each script that may be retried.
    scripts: BTreeMap<u64, u64>,
    invocations: BTreeMap<u64, u64>,
    /// The ticket of a client that each actor has begun last.
    begun: [usize; ACTORS],
    findings: Findings,
}

impl Ticket {
    /// Whether the handler makes no step, and may run while another handler waits.
    pub(super) fn is_query(&self) -> bool {
        self.request.method == Method::Look && self.kind != Kind::Delivery
    }

    /// Whether all tickets with this script are attempts of one invocation.
    pub(super) const fn is_retried(&self) -> bool {
        matches!(self.kind, Kind::Keyed | Kind::Delivery)
    }

    /// Whether the caller has learned that the call has no effect.
    fn is_denied(&self) -> bool {
        matches!(self.answer, Some(Answer::Failure(code, _)) if code.has_no_effect())
    }
}

impl Calls {
    pub(super) fn new(findings: Findings) -> Self {
        Self { findings, ..Self::default() }
    }

    pub(super) fn issue(&mut self, request: Request, kind: Kind, caller: Caller, due: Instant) -> usize {
        if !matches!(kind, Kind::Posted | Kind::Held) {
            self.open.insert(self.tickets.len());
        }
        let floor = self.newest[request.actor];
        self.tickets.push(Ticket {
            request,
            kind,
            caller,
            parent: None,
            due,
            floor,
            run: None,
            answer: None,
        });
        self.tickets.len() - 1
    }

    /// Issues a ticket for a call or message of a handler.
    pub(super) fn issue_in(&mut self, run: usize, request: Request, kind: Kind, due: Instant) -> usize {
        let caller = Caller::Actor(address(self.ticket_of(run).request.actor));
        let number = self.issue(request, kind, caller, due.min(self.runs[run].deadline.unwrap_or(due)));
        self.tickets[number].parent = Some(run);
        number
    }

    pub(super) fn ticket_of(&self, run: usize) -> &Ticket {
        &self.tickets[self.runs[run].ticket]
    }

    /// Records that a handler begins on the version `base`. Returns the number of the run.
    pub(super) fn handle_begin(&mut self, number: usize, base: u64, start: &Start) -> usize {
        let ticket = &self.tickets[number];
        let require = |holds, otherwise| self.findings.require(holds, otherwise, &(number, ticket, start));
        let Ticket { request, kind, .. } = *ticket;
        // A retried handler repeats a refused call with another key.
        let may_repeat = |run: usize| kind == Kind::Nested && self.has_refused(run);
        require(ticket.run.is_none_or(may_repeat), "a call runs twice");
        require(!ticket.is_denied(), "a call runs after it was reported as not executed");
        require(kind != Kind::Held, "a message leaves outside its step");
        require(start.caller == ticket.caller, "a handler sees the wrong caller");
        require(!self.is_deadlock(ticket), "a call that waits for itself runs");
        // A delivery must begin by its deadline, but its handler must not get that deadline.
        let is_delivery = kind == Kind::Delivery;
        require(!is_delivery || start.deadline.is_none(), "a message or reminder has a deadline");
        let deadline = if is_delivery { Some(ticket.due) } else { start.deadline };
        require(deadline.is_none_or(|at| start.now < at), "a handler begins after its deadline");
        let parent = ticket.parent.map(|run| &self.runs[run]);
        let latest = parent.map_or(ticket.due, |parent| parent.deadline.unwrap_or(Instant::MAX));
        let fits = deadline.map_or(kind == Kind::Posted, |at| (ticket.due..=latest).contains(&at));
        require(fits, "a handler has the wrong deadline");
        if let Some(parent) = parent.filter(|parent| self.tickets[parent.ticket].request.is_durable()) {
            require(self.is_committed(parent.base), "a call leaves before earlier steps are committed");
            let is_released = kind != Kind::Posted || parent.ending == Some(Ending::Reply);
            require(is_released, "a message of a query leaves without its answer");
        }
        if let Some(invocation) = start.invocation {
            let script = *self.scripts.entry(invocation).or_insert(request.script);
            require(script == request.script, "two requests are one invocation");
            let first = *self.invocations.entry(script).or_insert(invocation);
            require(first == invocation || !ticket.is_retried(), "a retry is another invocation");
        }
        if !matches!(ticket.caller, Caller::Actor(_)) && kind != Kind::Delivery && !ticket.is_query() {
            require(self.begun[request.actor] <= number, "the calls of one client change their order");
            self.begun[request.actor] = number;
        }
        self.tickets[number].run = Some(self.runs.len());
        self.runs.push(Run { ticket: number, deadline: start.deadline, base, ending: None, result: None });
        self.runs.len() - 1
    }

    /// Records that a version is committed. `run` has made it, if a handler has.
    pub(super) fn handle_commit(&mut self, actor: usize, version: u64, run: Option<usize>) {
        self.committed.insert(version);
        self.newest[actor] = version;
        let Some(run) = run.filter(|run| !self.has_refused(*run)) else { return };
        let number = self.runs[run].ticket;
        let ticket = &self.tickets[number];
        self.findings.require(
            !ticket.is_denied(),
            "a call that was reported as not executed takes effect",
            ticket,
        );
        let is_first = self.effects.insert(ticket.request.script, number).is_none();
        self.findings.require(is_first, "a request takes effect twice", ticket);
    }

    /// Judges an answer. `is_replay` is the mark of a recorded answer, if the caller can see such marks.
    pub(super) fn handle_answer(
        &mut self,
        number: usize,
        answer: &Answer,
        is_replay: Option<bool>,
        now: Instant,
    ) {
        self.open.remove(&number);
        let earlier = self.tickets[number].answer.replace(answer.clone());
        let ticket = &self.tickets[number];
        let require = |holds, otherwise| self.findings.require(holds, otherwise, &(number, ticket, now));
        require(earlier.is_none(), "a call is answered twice");
        match *answer {
            Answer::Reply(run) | Answer::Refusal(run) => {
                let Run { ticket: first, base, ending, result, .. } = self.runs[run];
                require(
                    self.tickets[first].request.script == ticket.request.script,
                    "the answer is of another call",
                );
                let is_reply = matches!(answer, Answer::Reply(_));
                require(is_reply == (ending == Some(Ending::Reply)), "the answer is not that of the handler");
                require(
                    result.is_some_and(|it| self.is_committed(it)),
                    "an answer leaves without its commit",
                );
                require(first != number || base >= ticket.floor, "an answer comes from an outdated state");
                require(is_replay.is_none_or(|mark| mark == (first != number)), "the replay mark is wrong");
                if ticket.kind == Kind::Keyed && !ticket.is_query() {
                    require(
                        *self.keys.entry(ticket.request.script).or_insert(run) == run,
                        "a key has two answers",
                    );
                }
            }
            Answer::Done => {}
            Answer::Failure(code, ref detail) => {
                require(
                    self.has_stopped || self.explains(ticket, code, detail, now),
                    "a call fails without a cause",
                );
                let has_run = !ticket.request.is_durable() && ticket.run.is_some();
                let has_effect = has_run || self.effects.get(&ticket.request.script) == Some(&number);
                require(
                    !(ticket.is_denied() && has_effect),
                    "a call with an effect is reported as not executed",
                );
            }
        }
    }

    fn explains(&self, ticket: &Ticket, code: FailureCode, detail: &str, now: Instant) -> bool {
        match code {
            FailureCode::Panicked => {
                ticket.run.is_some_and(|run| self.runs[run].ending == Some(Ending::Panic))
            }
            FailureCode::Deadlock => self.is_deadlock(ticket),
            // The failure may be the recorded answer of an earlier attempt.
            FailureCode::TooLarge => self.runs.iter().any(|run| {
                run.ending == Some(Ending::Exceed)
                    && self.tickets[run.ticket].request.script == ticket.request.script
            }),
            _ if detail.contains(FAULT) => true,
            FailureCode::Overloaded => ticket.run.is_none_or(|run| self.has_refused(run)),
            FailureCode::ActorError | FailureCode::OutOfOrder => ticket.kind == Kind::Delivery,
            // An operator may skip a delivery, and an actor may be unable to run the query for which it waits.
            FailureCode::NotDelivered if ticket.kind == Kind::Delivery || self.is_cycle(ticket) => true,
            FailureCode::NotDelivered | FailureCode::Unknown | FailureCode::NoAnswer => now >= ticket.due,
            _ => false,
        }
    }

    /// Whether the called actor waits for the call.
    fn is_cycle(&self, ticket: &Ticket) -> bool {
        let waiting =
            |call: &&Ticket| Some(self.ticket_of(call.parent.filter(|_| call.kind == Kind::Nested)?));
        std::iter::successors(Some(ticket), waiting)
            .skip(1)
            .any(|it| it.request.actor == ticket.request.actor)
    }

    fn is_deadlock(&self, ticket: &Ticket) -> bool {
        !ticket.is_query() && self.is_cycle(ticket)
    }

    fn is_committed(&self, version: u64) -> bool {
        version == 0 || self.committed.contains(&version)
    }

    fn has_refused(&self, run: usize) -> bool {
        matches!(self.runs[run].ending, Some(Ending::Refuse | Ending::GiveUp | Ending::Exceed))
    }

    pub(super) fn check_success(&self, number: usize) {
        let ticket = &self.tickets[number];
        self.findings.require(
            matches!(ticket.answer, Some(Answer::Reply(_))),
            "an actor does not recover",
            ticket,
        );
    }

    /// Checks that each call has an answer, and that each message has run or was reported as a dead letter.
    pub(super) fn check_end(&self) {
        // The messages of a query leave only together with its answer.
        let has_sent = |run: usize| {
            let parent = self.ticket_of(run);
            !parent.is_query() || matches!(parent.answer, Some(Answer::Reply(answered)) if answered == run)
        };
        for ticket in self.tickets.iter().filter(|ticket| ticket.answer.is_none()) {
            let is_over = match ticket.kind {
                Kind::Held => true,
                Kind::Posted => ticket.run.is_some() || ticket.parent.is_some_and(|run| !has_sent(run)),
                Kind::Call | Kind::Keyed | Kind::Nested | Kind::Delivery => false,
            };
            self.findings.require(is_over, "a call or message is lost silently", ticket);
        }
    }
}

/// What a handler learns from its context when it begins.
#[derive(Debug)]
pub(super) struct Start {
    pub(super) now: Instant,
    pub(super) deadline: Option<Instant>,
    pub(super) caller: Caller,
    /// The first bytes of the identifier.
    pub(super) invocation: Option<u64>,
}
