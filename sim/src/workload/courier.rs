//! A durable actor whose errands test the retries of messages and reminders, and the pauses of single actors.
//!
//! A courier begins an errand with a message to another courier, or with a reminder. The handlers immediately check
//! what they can observe themselves. [`crate::check`] compares the reports of all couriers in the end.

use std::time::Duration;

use gritmesh_actor::{Caller, Context, Map, MisfirePolicy, Schedule, actor, handlers};
use gritmesh_runtime::UnixTime;
use serde::{Deserialize, Serialize};

use super::bags::Bags;
use super::failure::Refusal;
use super::observer::Observer;
use crate::history::{Errand, ErrandReports, Violation};

/// The number of couriers that begin errands.
pub(crate) const COURIERS: u64 = 3;

/// The id of the *clerk*, the courier that counts the calls of the others. It makes no calls, so calls cannot deadlock.
pub(crate) const CLERK: &str = "clerk";

/// The method that refuses every message.
pub(crate) const FAIL: &str = "fail";

/// The number of attempts that the retry policy of the method `fail` allows.
pub(crate) const FAIL_ATTEMPTS: u32 = 3;

/// How often the reminder of [`Errand::Chime`] or [`Errand::Beat`] succeeds.
pub(crate) const FIRINGS: u32 = 3;

/// The number of calls that the handler of [`Errand::Relay`] makes.
pub(crate) const RELAY_CALLS: u32 = 2;

/// The delay of the reminder of `Errand::Chime`, and the period of the reminder of `Errand::Beat`.
const SOON: Duration = Duration::from_millis(400);

/// Timeout of a call to the clerk. All other callers of the courier wait meanwhile.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);

/// The id of the courier that begins an errand.
pub(crate) fn sender_of(number: u64) -> String {
    format!("k{}", number % COURIERS)
}

/// The id of the courier that is paused for an errand. This courier takes part in no other errand.
pub(crate) fn paused_for(number: u64) -> String {
    format!("paused{number}")
}

#[actor(idle_after = "1s", crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Courier {
    report: ErrandReports,
    bags: Bags,
    left: Map<u64, String>,
    right: Map<u64, String>,
}

#[handlers(crate = gritmesh_actor)]
impl Courier {
    async fn begin(&mut self, number: u64, errand: Errand, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        self.report.begun.insert(number, errand);
        self.repack(number, ctx)?;
        // Some couriers send the message to themselves.
        let other = ctx.actor::<Self>(&sender_of(number / COURIERS));
        match errand {
            Errand::Relay => other.relay(number).send()?,
            Errand::Decline => other.decline(number).send()?,
            Errand::Fail => other.fail(number).send()?,
            Errand::Wait => ctx.actor::<Self>(&paused_for(number)).wait(number).send()?,
            Errand::Chime => set_chime(number, ctx.unix_time().0 + SOON.as_millis() as u64, ctx)?,
            Errand::Beat => {
                let schedule = Schedule::after(SOON).every(SOON).misfire(MisfirePolicy::Once);
                ctx.remind(&number.to_string(), schedule, ctx.this::<Self>().beat(number))?;
            }
        }
        Ok(())
    }

    #[on_error(retry(attempts = 1000, backoff = "100ms", backoff_max = "1s"))]
    async fn relay(&mut self, number: u64, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        let (_, attempts) = attempt(number, ctx);
        self.handle(number);
        self.repack(number, ctx)?;
        for call in 0..RELAY_CALLS {
            count_at_clerk(number, call, ctx).await?;
        }
        if attempts == 1 { Err(Refusal::Requested) } else { Ok(()) }
    }

    #[on_error(accept)]
    async fn decline(&mut self, number: u64, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        attempt(number, ctx);
        self.handle(number);
        Err(Refusal::Requested)
    }

    #[on_error(retry(attempts = 3, backoff = "50ms"))]
    async fn fail(&mut self, number: u64, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        attempt(number, ctx);
        self.handle(number);
        Err(Refusal::Requested)
    }

    async fn wait(&mut self, number: u64, ctx: &mut Context<'_>) {
        attempt(number, ctx);
        self.handle(number);
        self.visit(number, ctx).await;
    }

    /// Reports a violation if this handler runs while the actor is paused.
    async fn visit(&mut self, number: u64, ctx: &mut Context<'_>) {
        if ctx.resource::<Observer>().is_some_and(|observer| observer.is_paused_for(number)) {
            report(number, "runs although its actor is paused", ctx);
        }
    }

    #[on_error(retry(attempts = 1000, backoff = "100ms", backoff_max = "1s"))]
    async fn chime(&mut self, number: u64, due_unix_ms: u64, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        attempt(number, ctx);
        let chimes = self.handle(number);
        // Each firing is a new invocation, so the clerk must not treat its call as a duplicate.
        count_at_clerk(number, chimes - 1, ctx).await?;
        if chimes < FIRINGS { set_chime(number, due_unix_ms, ctx) } else { Ok(()) }
    }

    #[on_error(retry(attempts = 100_000, backoff = "300ms", backoff_max = "1s", reminder_goes_on))]
    async fn beat(&mut self, number: u64, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        let (place, _) = attempt(number, ctx);
        let (beats, name) = (self.handle(number), number.to_string());
        let is_retried = ctx.reminders()?.iter().any(|it| it.name.starts_with(&format!("{name} (retry")));
        if beats > FIRINGS {
            report(number, "fires after its reminder was cancelled or replaced", ctx);
        } else if beats > 1 && !is_retried {
            report(number, "has lost the retry of a firing that is always refused", ctx);
        }
        // The handler refuses the first firing, and every retry of that firing.
        let refuses =
            ctx.resource::<Observer>().is_some_and(|it| it.refuses_firing((number, place), !is_retried));
        match beats {
            _ if refuses => Err(Refusal::Requested),
            ..FIRINGS => Ok(()),
            _ if number.is_multiple_of(2) => Ok(ctx.cancel_reminder(&name)?),
            _ => Ok(ctx.remind(&name, Schedule::after(SOON), ctx.this::<Self>().visit(number))?),
        }
    }

    /// Counts a call of another courier.
    async fn count(&mut self, number: u64, call: u32) {
        *self.report.counted.entry((number, call)).or_default() += 1;
    }

    #[query]
    fn report(&self) -> ErrandReports {
        self.report.clone()
    }
}

impl Courier {
    /// Checks that the courier's two maps have the expected content, and makes one or two random changes to them.
    fn repack(&mut self, number: u64, ctx: &Context<'_>) -> Result<(), Refusal> {
        for _ in 0..=ctx.random() % 2 {
            if !self.bags.agree_with([&self.left, &self.right])? {
                report(number, "finds other entries in its maps than it has stored", ctx);
            }
            self.bags.change([&mut self.left, &mut self.right], ctx.random())?;
        }
        Ok(())
    }

    /// Counts a run of an errand's handler, and returns the count.
    fn handle(&mut self, number: u64) -> u32 {
        let handled = self.report.handled.entry(number).or_default();
        *handled += 1;
        *handled
    }
}

fn set_chime(number: u64, due_unix_ms: u64, ctx: &Context<'_>) -> Result<(), Refusal> {
    let chime = ctx.this::<Courier>();
    Ok(ctx.remind(
        &number.to_string(),
        Schedule::at(UnixTime(due_unix_ms)),
        chime.chime(number, due_unix_ms),
    )?)
}

async fn count_at_clerk(number: u64, call: u32, ctx: &Context<'_>) -> Result<(), Refusal> {
    Ok(ctx.actor::<Courier>(CLERK).count(number, call).deadline(COUNT_TIMEOUT).await?)
}

/// Checks the caller of a handler, and counts its attempt. See [`Errands::attempt`](crate::history::Errands::attempt).
fn attempt(number: u64, ctx: &Context<'_>) -> (usize, u32) {
    let caller = ctx.caller();
    if !matches!(&caller, Caller::Actor(from) if from.id() == sender_of(number)) {
        report(number, &format!("has the caller {caller:?}"), ctx);
    }
    let observer = ctx.resource::<Observer>().expect("the registry provides an observer");
    observer.attempt_errand(number, ctx.invocation().expect("a courier is durable"))
}

fn report(number: u64, wrong: &str, ctx: &Context<'_>) {
    if let Some(observer) = ctx.resource::<Observer>() {
        observer
            .report_violation(Violation::Errand, format!("in {}, errand {number} {wrong}", ctx.address()));
    }
}
