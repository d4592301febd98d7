//! A durable actor that refuses or panics halfway through its handlers.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_actor::{Context, Schedule, actor, handlers};
use serde::{Deserialize, Serialize};

use super::answer::{Answer, Ran, count};
use super::failure::{Refusal, panic_quietly};
use super::observer::{Observer, not_past_deadline};
use super::recorder::Recorder;
use crate::history::{Behaviour, Violation};

/// Every n-th call of the method `attempt` sets a reminder and sends a message to the [`Recorder`] before it may fail.
const REMINDS_EVERY: u64 = 2;

/// Every n-th call of the method `attempt` sends a message that its receiver refuses forever.
pub(crate) const SENDS_REFUSED_EVERY: u64 = 5;

/// The method that refuses every message.
pub(crate) const REFUSES: &str = "refuse";

/// In some runs, every n-th call of the method `attempt` sends a message that its receiver cannot decode.
pub(crate) const SENDS_UNREADABLE_EVERY: u64 = 7;

/// The method whose messages cannot be decoded.
pub(crate) const UNREADABLE: &str = "parse";

/// The delay of the reminder that the method `attempt` sets.
const LATER: Duration = Duration::from_millis(300);

/// Succeeds, refuses or panics as requested.
///
/// The type is registered under its former name. With another name, its actors would be in other shards, and the
/// runs of all seeds would change.
#[actor(name = "fickle", crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct FaultyActor {
    ran: Ran,
    /// The number of `tally` calls that each reminder has made, by the alarm actor and the number of its reminder.
    tallies: BTreeMap<(String, u64), u64>,
}

#[handlers(crate = gritmesh_actor)]
impl FaultyActor {
    /// Changes the state, and then succeeds, refuses or panics.
    async fn attempt(
        &mut self,
        number: u64,
        behaviour: Behaviour,
        millis: u64,
        ctx: &mut Context<'_>,
    ) -> Result<Answer, Refusal> {
        count(&mut self.ran, number);
        not_past_deadline(number, ctx);
        if number.is_multiple_of(REMINDS_EVERY) {
            let soon = Schedule::after(LATER);
            ctx.remind(&number.to_string(), soon, ctx.this::<Self>().later(number))?;
            ctx.actor::<Recorder>("w").hear(ctx.address().id().to_owned(), number).send()?;
        }
        if number.is_multiple_of(SENDS_REFUSED_EVERY) {
            ctx.actor::<Self>("f1").refuse().send()?;
        }
        if number.is_multiple_of(SENDS_UNREADABLE_EVERY)
            && ctx.resource::<Observer>().is_some_and(|observer| observer.has_unreadable_messages())
        {
            // The receiver gets no other messages, because they would wait behind this one.
            ctx.actor::<misfit::Misfit>("f2").parse(number.to_string()).send()?;
        }
        if millis > 0 {
            ctx.sleep(Duration::from_millis(millis)).await;
        }
        match behaviour {
            Behaviour::Succeed => Ok((number, self.ran.len() as u64)),
            Behaviour::Refuse => Err(Refusal::Requested),
            Behaviour::Panic => panic_quietly("as it was asked to"),
        }
    }

    /// Handles the reminder of an attempt. Reports a violation if the attempt was not committed.
    async fn later(&mut self, number: u64, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        if !self.ran.contains_key(&number)
            && let Some(observer) = ctx.resource::<Observer>()
        {
            let detail = format!("{} was reminded by operation {number}, which was undone", ctx.address());
            observer.report_violation(Violation::RolledBack, detail);
        }
        Ok(())
    }

    /// Refuses, so that the message becomes a dead letter.
    #[on_error(dead_letter)]
    async fn refuse(&mut self) -> Result<(), Refusal> {
        Err(Refusal::Requested)
    }

    /// Never runs, because its senders pass a text instead of the number.
    async fn parse(&mut self, number: u64) {
        count(&mut self.ran, number);
    }

    /// Counts the calls that one reminder of an alarm makes.
    async fn tally(&mut self, alarm: String, reminder: u64) -> u64 {
        let tally = self.tallies.entry((alarm, reminder)).or_default();
        *tally += 1;
        *tally
    }

    #[query]
    fn ran(&self) -> Ran {
        self.ran.clone()
    }
}

mod misfit {
    use gritmesh_actor::{actor, handlers};
    use serde::{Deserialize, Serialize};

    /// A faulty actor as the senders of unreadable messages declare it. No node registers this type.
    #[actor(name = "fickle", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(crate) struct Misfit {
        text: String,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Misfit {
        async fn parse(&mut self, text: String) {
            self.text = text;
        }
    }
}
