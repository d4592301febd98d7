//! A durable actor that sets reminders for itself.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_actor::{Context, MisfirePolicy, Schedule, actor, handlers};
use gritmesh_runtime::UnixTime;
use serde::{Deserialize, Serialize};

use super::answer::{Answer, Ran, count};
use super::failure::{Refusal, panic_quietly};
use super::faulty_actor::FaultyActor;
use super::observer::Observer;
use super::recorder::Recorder;
use crate::history::{ReminderRecord, Violation};

/// The first firing of every n-th reminder fails.
const FAILS_EVERY: u64 = 4;

/// Every n-th reminder calls another actor whenever it fires.
const TALLIED_EVERY: u64 = 3;

/// Shortest interval of a recurring reminder that calls another actor, in milliseconds. On slow links, such a firing
/// takes a third of a second. A reminder with a shorter interval would never catch up on its missed times.
const TALLIED_EVERY_MS_MIN: u64 = 1_000;

/// Timeout of the call that a reminder makes to another actor. A call that is in flight when a link breaks
/// gets no answer, and all other callers of the alarm wait until the timeout.
const TALLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Every n-th recurring reminder cancels itself after a few firings.
const SNOOZES_EVERY: u64 = 5;
const SNOOZED_AFTER: u64 = 3;

/// The bit that distinguishes the numbers of reminders from those of transfers in [`Observer::is_first`].
const FIRINGS: u64 = 1 << 63;

/// Sets reminders and records when they fire. A reminder has the number of the operation that set it.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Alarm {
    rings: BTreeMap<u64, ReminderRecord>,
    ran: Ran,
}

/// The report of an alarm on itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AlarmStatement {
    pub(crate) now_unix_ms: u64,
    pub(crate) rings: BTreeMap<u64, ReminderRecord>,
    /// The pending reminders and their due times.
    pub(crate) pending: BTreeMap<u64, u64>,
    pub(crate) ran: Ran,
}

#[handlers(crate = gritmesh_actor)]
impl Alarm {
    /// Sets a reminder, with a due time relative to now.
    async fn set(
        &mut self,
        number: u64,
        ring: ReminderRecord,
        ctx: &mut Context<'_>,
    ) -> Result<Answer, Refusal> {
        let due_unix_ms = ctx.unix_time().0 + ring.due_unix_ms;
        let schedule = Schedule::at(UnixTime(due_unix_ms)).misfire(ring.late);
        let schedule = match ring.every_ms {
            Some(every) => schedule.every(Duration::from_millis(every)),
            None => schedule,
        };
        ctx.remind(&number.to_string(), schedule, ctx.this::<Self>().ring(number))?;
        count(&mut self.ran, number);
        self.rings.insert(number, ReminderRecord { due_unix_ms, ..ring });
        Ok((number, due_unix_ms))
    }

    /// Handles the firing of a reminder.
    async fn ring(&mut self, number: u64, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        let now = ctx.unix_time().0;
        if let Some(ring) = self.rings.get_mut(&number) {
            check_firing(number, ring, ctx)?;
            ring.count += 1;
            ring.last_unix_ms = now;
            ring.early += u32::from(ring.count > ring.times_due(now));
            ring.after_cancel += u32::from(ring.cancelled_unix_ms.is_some());
        }
        ctx.actor::<Recorder>("w").hear(ctx.address().id().to_owned(), number).send()?;
        // `compare_with_tally` checks that each firing calls another actor exactly once. That does not hold for a
        // recurring reminder without `CatchUp`: a firing may make its call, fail, and then be skipped in favour of a
        // later due time. So such reminders are not checked.
        let is_final = |ring: &&ReminderRecord| {
            ring.every_ms
                .is_none_or(|every| ring.late == MisfirePolicy::CatchUp && every >= TALLIED_EVERY_MS_MIN)
        };
        if let Some(ring) = self.rings.get(&number).filter(is_final) {
            self.compare_with_tally(number, ring.count, ctx).await;
        }
        let rings = self.rings.get(&number).map_or(0, |ring| ring.count);
        if rings == SNOOZED_AFTER && number.is_multiple_of(SNOOZES_EVERY) {
            // This tests that a handler can cancel the reminder that triggered it.
            self.silence(number, ctx)?;
        }
        if number.is_multiple_of(FAILS_EVERY)
            && ctx.resource::<Observer>().is_some_and(|it| it.is_first(FIRINGS | number))
        {
            panic_quietly("it rings for the first time");
        }
        Ok(())
    }

    async fn cancel(&mut self, number: u64, reminder: u64, ctx: &mut Context<'_>) -> Result<Answer, Refusal> {
        count(&mut self.ran, number);
        self.silence(reminder, ctx)?;
        Ok((number, 0))
    }

    /// Cancels all recurring reminders, so that no more work arises at the end of the run.
    async fn rest(&mut self, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        let recurs = |(number, ring): (&u64, &ReminderRecord)| ring.every_ms.map(|_| *number);
        let recurring: Vec<u64> = self.rings.iter().filter_map(recurs).collect();
        recurring.into_iter().try_for_each(|number| self.silence(number, ctx))
    }

    #[query]
    fn statement(&self, ctx: &mut Context<'_>) -> Result<AlarmStatement, Refusal> {
        let pending = ctx.reminders()?.into_iter();
        let pending = pending.filter_map(|info| Some((info.name.parse().ok()?, info.due_unix_ms))).collect();
        let now_unix_ms = ctx.unix_time().0;
        Ok(AlarmStatement { now_unix_ms, rings: self.rings.clone(), pending, ran: self.ran.clone() })
    }
}

impl Alarm {
    /// Makes another actor count the firings, too. Even if a firing is retried, its call must run exactly
    /// once. Calls by different firings must count separately.
    async fn compare_with_tally(&self, number: u64, rings: u64, ctx: &mut Context<'_>) {
        if !number.is_multiple_of(TALLIED_EVERY) {
            return;
        }
        let own = ctx.address().id().to_owned();
        let other = ctx.actor::<FaultyActor>("f0");
        let call = other.tally(own, number).deadline(TALLY_TIMEOUT);
        // The handler panics so that the runtime retries the firing. Returning an error would complete the firing.
        let Ok(tally) = call.await else { panic_quietly("the other actor does not answer") };
        // Late in a run, nodes may have deleted the answers of idempotency keys. A retried firing may then run its call
        // again, so the other actor may count more calls than firings.
        if tally != rings
            && let Some(observer) = ctx.resource::<Observer>()
            && (tally < rings || !observer.may_have_forgotten_answers())
        {
            let detail = format!(
                "reminder {number} of {} rang {rings} times, and {tally} calls of it ran",
                ctx.address()
            );
            observer.report_violation(Violation::ReminderCalls, detail);
        }
    }

    fn silence(&mut self, reminder: u64, ctx: &Context<'_>) -> Result<(), Refusal> {
        ctx.cancel_reminder(&reminder.to_string())?;
        if let Some(ring) = self.rings.get_mut(&reminder) {
            ring.cancelled_unix_ms.get_or_insert_with(|| ctx.unix_time().0);
        }
        Ok(())
    }
}

/// Reports a firing whose due time is not on the reminder's grid, or has not come yet by the node's own clock. With the
/// policy `CatchUp`, the due time must also follow that of the last firing. All rules also hold if clocks jump.
fn check_firing(number: u64, ring: &ReminderRecord, ctx: &Context<'_>) -> Result<(), Refusal> {
    let Some(observer) = ctx.resource::<Observer>() else { return Ok(()) };
    observer.record_firings(number, ring.count);
    // A recurring reminder is listed with the due time of this firing. Any other reminder has only one due time.
    let name = number.to_string();
    let listed = ctx.reminders()?.into_iter().find(|info| info.name == name);
    let due = listed.map_or(ring.due_unix_ms, |info| info.due_unix_ms);
    // The clock may have been set back while the firing waited in the mailbox.
    let shown = ctx.unix_time().0.max(observer.fired_unix_ms());
    let wrong = if !ring.is_on_grid(due) {
        format!("for {due} ms, which is not one of its due times")
    } else if shown < due {
        format!("{} ms early by the clock of its node", due - shown)
    } else if ring.late == MisfirePolicy::CatchUp && ring.times_due(due) != ring.count + 1 {
        format!("for its due time number {} after {} firings", ring.times_due(due), ring.count)
    } else {
        return Ok(());
    };
    let detail = format!("reminder {number} of {} fires {wrong}: {ring:?}", ctx.address());
    observer.report_violation(Violation::Early, detail);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::super::registry;
    use super::*;
    use crate::cluster::Sim;
    use crate::history::History;
    use crate::world::NodeIndex;

    /// A reminder that neither fails, nor calls another actor, nor cancels itself.
    const NUMBER: u64 = 1;

    /// One node in a run whose clocks jump.
    fn start() -> (Sim, Arc<Mutex<History>>) {
        let history = Arc::new(Mutex::new(History { clocks_jump: true, ..History::new(1) }));
        let shared = Arc::clone(&history);
        let of_node = move |node, notes| registry(&shared, (node, 0), notes);
        (Sim::new(1).nodes(1).register::<Shifted>().registry(of_node).start(), history)
    }

    fn violations(history: &Mutex<History>) -> String {
        let found = std::mem::take(&mut history.lock().violations);
        found.into_iter().map(|(_, kind, detail)| format!("{kind:?}: {detail}")).collect()
    }

    #[test]
    fn an_early_firing_is_found_unless_the_clock_was_set_back_after_it() {
        let (mut sim, history) = start();
        let alarm = sim.actor::<Alarm>("a0");
        let ring = ReminderRecord::new(1_000, Some(60_000), MisfirePolicy::Once);
        let (_, due) = sim.block_on(async { alarm.set(NUMBER, ring).await }).unwrap().unwrap();
        sim.advance(Duration::from_secs(2));
        assert_eq!(violations(&history), "");
        sim.block_on(async { alarm.ring(NUMBER).await }).unwrap().unwrap();
        let found = violations(&history);
        assert!(found.starts_with("Early") && found.contains("early by the clock of its node"), "{found}");
        history.lock().fired_unix_ms.insert(NodeIndex(0), due + 60_000);
        sim.block_on(async { alarm.ring(NUMBER).await }).unwrap().unwrap();
        assert_eq!(violations(&history), "");
    }

    /// Checks its firings against a grid that begins earlier than its schedule.
    #[actor(crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    struct Shifted {
        due_unix_ms: u64,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Shifted {
        async fn begin(&mut self, shift_ms: u64, ctx: &mut Context<'_>) -> Result<(), Refusal> {
            self.due_unix_ms = ctx.unix_time().0;
            let schedule = Schedule::at(UnixTime(self.due_unix_ms + shift_ms)).every(Duration::from_secs(1));
            Ok(ctx.remind(&NUMBER.to_string(), schedule, ctx.this::<Self>().fire())?)
        }

        async fn fire(&mut self, ctx: &mut Context<'_>) -> Result<(), Refusal> {
            let ring = ReminderRecord::new(self.due_unix_ms, Some(1_000), MisfirePolicy::CatchUp);
            check_firing(NUMBER, &ring, ctx)
        }
    }

    #[test]
    fn a_due_time_that_is_left_out_is_found() {
        let (mut sim, history) = start();
        let shifted = sim.actor::<Shifted>("s");
        sim.block_on(async { shifted.begin(1_000).await }).unwrap().unwrap();
        sim.advance(Duration::from_millis(1_500));
        let found = violations(&history);
        assert!(found.contains("for its due time number 2 after 0 firings"), "{found}");
    }

    #[test]
    fn a_firing_beside_the_grid_is_found() {
        let (mut sim, history) = start();
        let shifted = sim.actor::<Shifted>("s");
        sim.block_on(async { shifted.begin(1).await }).unwrap().unwrap();
        sim.advance(Duration::from_secs(1));
        let found = violations(&history);
        assert!(found.contains("which is not one of its due times"), "{found}");
    }
}
