//! Predicts the step of a turn from what its handler has asked for, and from how the handler has ended.

use std::collections::BTreeMap;

use gritmesh_actor::{DedupResult, Draft, InvocationSource, Outgoing, ReminderChange};

use super::calls::Calls;
use super::findings::Findings;
use super::head::{Head, ticket_in};
use super::script::{Change, Data, Ending, Method, address};

/// What a handler has asked for.
#[derive(Debug, Default)]
pub(super) struct Effects {
    pub(super) changes: Vec<Change>,
    pub(super) sends: Vec<usize>,
    /// The name of each changed reminder, and its ticket unless it is cancelled.
    pub(super) reminders: Vec<(&'static str, Option<usize>)>,
    pub(super) deletes: bool,
}

/// The step that a turn must make.
#[derive(Debug, Default)]
pub(super) struct Expected {
    pub(super) run: Option<usize>,
    /// `None` if the step only records that a call, message or reminder is processed.
    effects: Option<Effects>,
    /// Whether the turn may also end without a step, because it changes nothing.
    pub(super) is_optional: bool,
    is_letter: bool,
    /// Whether a firing of a recurring reminder is refused. Unless it becomes a dead letter, it is retried apart.
    recurs: bool,
}

impl Expected {
    pub(super) fn after_reply(
        head: &Head,
        origin: &InvocationSource,
        method: Method,
        mut effects: Effects,
    ) -> Self {
        if method == Method::Look {
            effects = Effects { sends: effects.sends, ..Effects::default() };
        }
        let is_optional = *origin == InvocationSource::Call
            && effects.apply_to(&head.data) == head.data
            && effects.reminders_after(head) == head.reminder_tickets()
            && effects.sends.is_empty()
            && !effects.deletes;
        Self { effects: Some(effects), is_optional, ..Self::default() }
    }

    pub(super) fn after_refusal(
        head: &Head,
        origin: &InvocationSource,
        method: Method,
        ending: Ending,
    ) -> Option<Self> {
        let (refusals, recurs) = match origin {
            InvocationSource::Call => return None,
            InvocationSource::Keyed { .. } => return Some(Self::default()),
            // `attempt` accepts only the errors of its handler.
            _ if method == Method::Attempt && ending != Ending::Exceed => return Some(Self::default()),
            InvocationSource::Outside { refusals, .. } | InvocationSource::Message { refusals, .. } => {
                (*refusals, false)
            }
            InvocationSource::Reminder { refusals, name, .. } => {
                (*refusals, head.reminders.get(&**name).is_some_and(|it| it.info.every_ms.is_some()))
            }
        };
        // `change` has three attempts, and no run reaches the default limit that `look` has.
        let is_letter =
            matches!(ending, Ending::GiveUp | Ending::Exceed) || (method == Method::Change && refusals >= 2);
        (is_letter || recurs).then(|| Self { is_letter, recurs, ..Self::default() })
    }

    pub(super) fn deletion() -> Self {
        Self { effects: Some(Effects { deletes: true, ..Effects::default() }), ..Self::default() }
    }

    pub(super) fn letter() -> Self {
        Self { is_letter: true, ..Self::default() }
    }

    /// The step that remains if there is no room for the dead letter.
    pub(super) fn without_letter(self) -> Option<Self> {
        self.recurs.then_some(Self { is_letter: false, ..self })
    }

    /// Compares a draft with this prediction, and returns the head after the step.
    pub(super) fn apply(
        &self,
        draft: &Draft,
        base: &Head,
        version: u64,
        calls: &Calls,
        findings: &Findings,
    ) -> Head {
        let require = |holds, otherwise| findings.require(holds, otherwise, &(draft, self));
        let no_effects = Effects::default();
        let effects = self.effects.as_ref().unwrap_or(&no_effects);
        let writes = draft.state.is_some() || !draft.collections.is_empty();
        require(!writes || (self.effects.is_some() && !effects.deletes), "a step stores discarded changes");
        let is_refused = self.run.is_some() && self.effects.is_none();
        require(
            !(is_refused && matches!(draft.answer, Some(Ok(_)))),
            "a refused turn is stored as a success",
        );
        require(draft.deletes == effects.deletes, "a step is wrong about the deletion");
        require(draft.dead_letter.is_some() == self.is_letter, "a step is wrong about the dead letter");
        let retries = matches!(draft.reminders[..], [ReminderChange::RetryFiring { .. }]);
        require(retries == (self.recurs && !self.is_letter), "a step is wrong about the retry of a firing");
        let is_right = |(message, ticket): (&Outgoing, &usize)| {
            let request = calls.tickets[*ticket].request;
            ticket_in(&message.arguments) == *ticket
                && message.to == address(request.actor)
                && message.method == request.method.name()
                && message.durable == request.is_durable()
        };
        require(draft.sends.len() == effects.sends.len(), "a step has the wrong number of messages");
        require(draft.sends.iter().zip(&effects.sends).all(is_right), "a step has a wrong message");
        require(base.deduplicate(&draft.origin) == DedupResult::Run, "a duplicate makes a step");
        let mut head = base.clone();
        (head.version, head.data) = (version, effects.apply_to(&base.data));
        head.record_origin(draft);
        let is_recorded = draft.origin == InvocationSource::Call || head.has_processed(&draft.origin);
        require(is_recorded, "an answer is not stored");
        let reminders = effects.reminders_after(&head);
        head.store(draft);
        require(head.reminder_tickets() == reminders, "a step has the wrong reminders");
        head
    }
}

impl Effects {
    pub(super) fn apply_to(&self, data: &Data) -> Data {
        let mut data = data.clone();
        self.changes.iter().for_each(|change| data.apply(*change));
        data
    }

    /// The ticket of each reminder after these effects. A change of a reminder also ends the retries of its firings.
    fn reminders_after(&self, head: &Head) -> BTreeMap<String, usize> {
        let mut reminders = head.reminder_tickets();
        for (name, ticket) in &self.reminders {
            reminders.retain(|known, _| !known.starts_with(name));
            reminders.extend(ticket.map(|ticket| ((*name).to_owned(), ticket)));
        }
        reminders.retain(|_, _| !self.deletes);
        reminders
    }
}
