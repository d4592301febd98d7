//! Draws a request to a durable actor together with the decisions of its node, and predicts all effects of its turn.

use std::time::Duration;

use gritmesh_runtime::{ActorAddress, FailureCode, Instant, Rng};
use serde::{Deserialize, Serialize};

use super::planned_host::{Effect, Plan};
use crate::activation::host::persistence::DedupResult;
use crate::activation::host::step::SENDS_PER_STEP_MAX;
use crate::call::caller::Caller;
use crate::call::chain::Chain;
use crate::call::header::Header;
use crate::call::invocation_source::InvocationSource;

#[derive(Debug)]
pub(super) struct Case {
    pub(super) header: Header,
    pub(super) script: Script,
    pub(super) plan: Plan,
}

/// What the handler does.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Script {
    /// The new state, and the answer.
    pub(super) number: u8,
    pub(super) sends: usize,
    /// Whether a call changes another actor.
    pub(super) calls: bool,
    /// Whether the handler ends after the deadline.
    pub(super) is_slow: bool,
    pub(super) ending: Ending,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Ending {
    #[default]
    Reply,
    Refuse,
    Terminal,
    Panic,
    /// The store fails, and the handler replies nevertheless.
    Fault,
    /// The handler replies, but its state could never be loaded.
    Unreadable,
}

impl Case {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let method = pick(rng, &["retry", "retry", "retry", "discard", "tolerate", "look", "missing"]);
        let (refusals, recorded) = (rng.below(4) as u32, DedupResult::CachedReply(Ok(vec![7])));
        let sender = Chain::sent_by(pick(rng, &[Caller::Node, Caller::Outside]));
        let (mut header, name, key) = (header(method).with_chain(sender), "name".into(), b"key"[..].into());
        let (origin, known) = match rng.below(7) {
            0 | 1 => (InvocationSource::Call, DedupResult::Run),
            2 => (InvocationSource::of_key(Some(key)), recorded),
            3 => {
                header.chain = header.chain.then(address(1));
                (InvocationSource::of_key(Some(vec![0_u8; pick(rng, &[36, 41])].into())), recorded)
            }
            4 => {
                (InvocationSource::Outside { name, key, request: None, refusals, principal: None }, recorded)
            }
            5 => (message(1, refusals), pick(rng, &[DedupResult::Duplicate, DedupResult::OutOfOrder])),
            _ => (firing("name", 1, refusals), DedupResult::Duplicate),
        };
        let header = header.one_way(!origin.is_delivery() && rng.chance(0.3)).with_origin(origin);
        let bug = if method == "look" { Ending::Panic } else { Ending::Unreadable };
        let rare = pick(rng, &[Ending::Terminal, Ending::Panic, Ending::Fault, bug]);
        let script = Script {
            number: rng.below(3) as u8,
            sends: rng.below(2) as usize + if rng.chance(0.08) { SENDS_PER_STEP_MAX } else { 0 },
            calls: rng.chance(0.5),
            is_slow: rng.chance(0.1),
            ending: pick(rng, &[Ending::Reply, Ending::Refuse, rare]),
        };
        let failures =
            [FailureCode::NotDelivered, FailureCode::Paused, FailureCode::TooLarge, FailureCode::Unknown];
        let plan = Plan {
            known: rng.chance(0.2).then_some(known),
            is_paused: rng.chance(0.05),
            is_skipped: rng.chance(0.2),
            refuses_letters: rng.chance(0.3),
            has_other_build: rng.chance(0.5),
            commit_failure: rng.chance(0.25).then(|| pick(rng, &failures)),
            holds_commit: false,
        };
        Self { header: header.with_refused_for(Duration::from_secs(pick(rng, &[0, 59, 60]))), script, plan }
    }

    pub(super) fn predict(&self) -> Vec<Effect> {
        let Self { header, plan, .. } = self;
        let (is_missing, is_delivery) = (header.method == "missing", header.origin.is_delivery());
        let has_handler = !(is_missing || (is_delivery && plan.is_skipped));
        let reason = if is_missing { FailureCode::UnknownMethod } else { FailureCode::NotDelivered };
        let replay = |answer| vec![self.after_commit(Ok(answer), header.chain.is_from_outside())];
        let mut effects = match plan.known.as_ref().filter(|_| !self.only_reads()) {
            _ if is_missing && !is_delivery && plan.has_other_build => vec![Effect::Forwarded],
            _ if is_missing && !is_delivery => self.failure(reason),
            _ if has_handler && plan.is_paused => self.failure(FailureCode::Paused),
            Some(DedupResult::CachedReply(_)) => replay(vec![7]),
            Some(DedupResult::Duplicate) => replay(Vec::new()),
            Some(DedupResult::OutOfOrder) => self.failure(FailureCode::OutOfOrder),
            _ if has_handler => self.of_handler().into_iter().map(|it| self.with_doubt(it)).collect(),
            _ if !plan.is_skipped => self.failure(reason),
            _ if plan.refuses_letters => self.failure(FailureCode::Overloaded),
            _ => {
                let step = Effect::Step { has_state: false, sends: 0, cost: 0 };
                let answer = self.after_commit(Ok(Vec::new()), false);
                let report = self.reports_letter().then_some(Effect::ReportedLetter(reason));
                [step, Effect::StoredLetter(reason), answer].into_iter().chain(report).collect()
            }
        };
        effects.retain(|effect| !(header.one_way && matches!(effect, Effect::Answer(..))));
        effects.sort();
        effects
    }

    fn of_handler(&self) -> Vec<Effect> {
        let Self { header, script, plan } = self;
        let (exceeds, is_delivery) = (script.sends > SENDS_PER_STEP_MAX, header.origin.is_delivery());
        if script.ending == Ending::Panic || (script.ending == Ending::Unreadable && !exceeds) {
            let mut effects = self.failure(FailureCode::Panicked);
            effects.push(Effect::ReportedPanic);
            effects.extend(is_delivery.then_some(Effect::ReportedRefusal(FailureCode::Panicked)));
            return effects;
        }
        let code = match script.ending {
            Ending::Fault => return self.failure(FailureCode::DiskFull),
            _ if exceeds => FailureCode::TooLarge,
            Ending::Reply => return self.processed(None, None),
            _ => FailureCode::ActorError,
        };
        let retry =
            |code, wait_ms| vec![Effect::ReportedRefusal(code), Effect::Answer(Err(code), false, wait_ms)];
        let may_retry = script.ending == Ending::Refuse && !exceeds;
        let is_young = header.refused_for.as_secs() < 60;
        match (&*header.method, header.origin.refusals()) {
            (_, None) => self.processed(Some(code), None),
            ("tolerate", _) if !exceeds => self.processed(Some(code), None),
            ("look", _) if may_retry => retry(code, 0),
            ("retry", Some(earlier @ 0..3)) if may_retry && is_young => retry(code, 1_000 << earlier),
            _ if plan.refuses_letters => retry(FailureCode::Overloaded, 0),
            _ => self.processed(Some(code), Some(code)),
        }
    }

    /// The effects of a turn that is not retried.
    fn processed(&self, refusal: Option<FailureCode>, letter: Option<FailureCode>) -> Vec<Effect> {
        let Self { header, script, plan } = self;
        let result = refusal.map_or_else(|| Ok(vec![script.number]), Err);
        let is_outside = matches!(header.origin, InvocationSource::Outside { .. });
        let mut effects = vec![match letter {
            Some(code) if is_outside => self.after_commit(Err(code), true),
            _ if header.origin.is_delivery() => self.after_commit(Ok(Vec::new()), false),
            _ => self.after_commit(result.clone(), false),
        }];
        let stored = letter.filter(|_| self.reports_letter());
        let reported = if header.one_way { plan.commit_failure.or(refusal) } else { stored };
        effects.extend(reported.map(Effect::ReportedLetter));
        let has_state = refusal.is_none() && script.number > 0 && header.method != "look";
        let sends = if refusal.is_none() { script.sends } else { 0 };
        if self.only_reads() {
            effects.extend((0..sends).filter(|_| plan.commit_failure.is_none()).map(|_| Effect::Posted));
        } else if has_state || sends > 0 || header.origin != InvocationSource::Call {
            let has_key = is_outside || matches!(header.origin, InvocationSource::Keyed { .. });
            effects.push(Effect::Step { has_state, sends, cost: 1 + u64::from(script.number) });
            effects.extend(has_key.then_some(Effect::StoredAnswer(result)));
            effects.extend(letter.map(Effect::StoredLetter));
        }
        effects
    }

    /// The outcome is unknown after the deadline. It is also unknown if a retry would run the handler's calls again.
    fn with_doubt(&self, effect: Effect) -> Effect {
        let Effect::Answer(result, ..) = &effect else { return effect };
        let gets_new_keys = self.header.origin == InvocationSource::Call || !self.header.chain.is_empty();
        let repeats_calls = self.script.calls && gets_new_keys && !self.only_reads();
        let denies = result.as_ref().is_err_and(|code| code.has_no_effect());
        let is_unknown = self.script.is_slow || (repeats_calls && denies);
        if is_unknown { Effect::Answer(Err(FailureCode::Unknown), false, 0) } else { effect }
    }

    /// Whether the step itself stores its letter, and is committed or in doubt.
    fn reports_letter(&self) -> bool {
        let is_outside = matches!(self.header.origin, InvocationSource::Outside { .. });
        !is_outside && self.plan.commit_failure.is_none_or(|code| code == FailureCode::Unknown)
    }

    fn after_commit(&self, result: Result<Vec<u8>, FailureCode>, is_marked: bool) -> Effect {
        let failure = self.plan.commit_failure;
        Effect::Answer(failure.map_or(result, Err), is_marked && failure.is_none(), 0)
    }

    fn failure(&self, code: FailureCode) -> Vec<Effect> {
        let answer = Effect::Answer(Err(code), false, 0);
        vec![if self.header.one_way { Effect::ReportedLetter(code) } else { answer }]
    }

    fn only_reads(&self) -> bool {
        self.header.method == "look" && !self.header.origin.is_delivery()
    }
}

pub(super) fn header(method: &'static str) -> Header {
    Header::new(address(0), method.into(), Instant::MAX)
}

pub(super) fn message(sequence: u64, refusals: u32) -> InvocationSource {
    let (from, id) = (address(1), [0; 32]);
    InvocationSource::Message { from, sequence, id, refusals, held_from: 1, log_index: 0, arguments: None }
}

pub(super) fn firing(name: &str, due_unix_ms: u64, refusals: u32) -> InvocationSource {
    InvocationSource::Reminder { name: name.into(), due_unix_ms, set_by: [0; 32], skip: false, refusals }
}

pub(super) fn address(number: u64) -> ActorAddress {
    ActorAddress::new("clerk", &number.to_string()).expect("a number is a valid id")
}

pub(super) fn pick<T: Clone>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize].clone()
}
