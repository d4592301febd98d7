//! Durable actors that are deleted again and again, and the desk that counts their messages.
//!
//! Each visit to a session starts a chain of messages: from the session to the desk, back to the session, and again to
//! the desk. The session may be deleted at any point of this chain. So the desk shows whether messages are lost or run
//! twice when their sender or receiver is deleted.

use std::collections::BTreeSet;
use std::time::Duration;

use gritmesh_actor::{Context, Schedule, actor, handlers};
use serde::{Deserialize, Serialize};

use super::answer::{Ran, count};
use super::failure::Refusal;
use super::observer::Observer;
use crate::history::Violation;

/// The id of the only desk.
pub(crate) const DESK: &str = "d";

/// The ids of *brief* sessions begin with this letter. A brief session deletes itself whenever the desk answers. It
/// gets few visits, and none with an idempotency key, so nodes often purge it between two visits.
pub(crate) const BRIEF: char = 'f';

/// At every n-th visit, the desk's answer deletes the session even if it is not a brief session.
const DELETES_EVERY: u64 = 7;

/// The delay of the reminder that each visit sets.
const LATER: Duration = Duration::from_millis(300);

/// Remembers its visits until it is deleted.
#[actor(idle_after = "1s", crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Session {
    /// The visits since the last deletion.
    visits: BTreeSet<u64>,
}

#[handlers(crate = gritmesh_actor)]
impl Session {
    /// Records a visit, and returns the earlier visits. With `is_last`, the visit deletes the session.
    async fn visit(
        &mut self,
        number: u64,
        is_last: bool,
        ctx: &mut Context<'_>,
    ) -> Result<BTreeSet<u64>, Refusal> {
        let earlier = self.visits.clone();
        self.visits.insert(number);
        ctx.remind(&number.to_string(), Schedule::after(LATER), ctx.this::<Self>().look_back(number))?;
        ctx.actor::<Desk>(DESK).hear(number, ctx.address().id().to_owned()).send()?;
        if is_last {
            ctx.delete_self();
        }
        Ok(earlier)
    }

    /// Handles the reminder of a visit. Reports a violation if a deletion has failed to cancel the reminder.
    async fn look_back(&mut self, number: u64, ctx: &mut Context<'_>) {
        if !self.visits.contains(&number)
            && let Some(observer) = ctx.resource::<Observer>()
        {
            let detail =
                format!("{} was reminded of visit {number}, which ended with a deletion", ctx.address());
            observer.report_violation(Violation::Deletion, detail);
        }
    }

    /// Receives the answer of the desk, and confirms it.
    async fn thank(&mut self, number: u64, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        ctx.actor::<Desk>(DESK).confirm(number).send()?;
        if number.is_multiple_of(DELETES_EVERY) || ctx.address().id().starts_with(BRIEF) {
            ctx.delete_self();
        }
        Ok(())
    }
}

/// Counts the messages of all sessions. It is never deleted.
#[actor(idle_after = "1s", crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Desk {
    heard: Ran,
    confirmed: Ran,
}

#[handlers(crate = gritmesh_actor)]
impl Desk {
    async fn hear(&mut self, number: u64, session: String, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        count(&mut self.heard, number);
        ctx.actor::<Session>(&session).thank(number).send()?;
        Ok(())
    }

    async fn confirm(&mut self, number: u64) {
        count(&mut self.confirmed, number);
    }

    /// For each visit: how often the desk got its first message, and how often the desk got its confirmation.
    #[query]
    fn statement(&self) -> (Ran, Ran) {
        (self.heard.clone(), self.confirmed.clone())
    }
}
