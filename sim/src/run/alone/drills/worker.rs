//! The actors of the drills about calls, pauses, departures and the removal of data. They do as their callers say.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_actor::{
    CallError, Context, Map, REMINDERS_MAX, SENDS_PER_STEP_MAX, STATE_BYTES_MAX, Schedule, actor, handlers,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// What a call of `add_many` adds to the count.
pub(super) const MANY: u64 = 1_000;

/// For each attempt of a handler, the workers that it calls. The flag chooses `add_many` instead of `add`.
pub(super) type Attempts = Vec<Vec<(String, bool)>>;

/// How often handlers have begun, by the number of their operation. It also counts runs that were undone.
#[derive(Default)]
pub(super) struct Journal(Mutex<BTreeMap<u64, usize>>);

impl Journal {
    pub(super) fn runs(&self, number: u64) -> usize {
        self.0.lock().get(&number).copied().unwrap_or(0)
    }

    pub(super) fn all_runs(&self) -> usize {
        self.0.lock().values().sum()
    }
}

/// Counts a run of an operation. Returns the number of its earlier runs.
fn note(number: u64, ctx: &Context<'_>) -> usize {
    let journal = ctx.resource::<Journal>().expect("the drill provides a journal");
    let mut all = journal.0.lock();
    let runs = all.entry(number).or_default();
    *runs += 1;
    *runs - 1
}

/// Why a worker refuses a call or a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("declined: {0}")]
pub(crate) struct Declined(String);

fn declined(why: impl std::fmt::Display) -> Declined {
    Declined(why.to_string())
}

/// The limit of a step that a handler exceeds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Excess {
    Messages,
    Reminders,
    State,
}

/// A durable counter. Its idle time is short, because nodes do not purge an actor that is in memory.
#[actor(idle_after = "1s", crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Worker {
    count: u64,
    text: String,
    texts: Map<u64, String>,
}

#[handlers(crate = gritmesh_actor)]
impl Worker {
    async fn add(&mut self, number: u64, ctx: &mut Context<'_>) -> u64 {
        note(number, ctx);
        self.count += 1;
        self.count
    }

    async fn add_many(&mut self) -> u64 {
        self.count += MANY;
        self.count
    }

    /// Changes the count, and gives an answer of this size.
    async fn add_verbosely(&mut self, bytes: usize) -> String {
        self.count += 1;
        "x".repeat(bytes)
    }

    /// Changes the count, but refuses with an error of this size.
    #[on_error(accept)]
    async fn refuse_verbosely(&mut self, bytes: usize, ctx: &mut Context<'_>) -> Result<(), Declined> {
        self.count += 1;
        note(bytes as u64, ctx);
        Err(Declined("x".repeat(bytes)))
    }

    /// Changes the count, but refuses the first run of each operation.
    async fn hesitate(&mut self, number: u64, ctx: &mut Context<'_>) -> Result<(), Declined> {
        self.count += 1;
        if note(number, ctx) == 0 { Err(declined("not yet")) } else { Ok(()) }
    }

    #[internal]
    async fn add_secretly(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    /// Changes the count, and then waits.
    async fn add_slowly(&mut self, millis: u64, ctx: &mut Context<'_>) -> u64 {
        self.count += 1;
        ctx.sleep(Duration::from_millis(millis)).await;
        self.count
    }

    /// Changes the count, and returns the count that another worker reads meanwhile.
    async fn add_and_ask(&mut self, other: String, ctx: &mut Context<'_>) -> Option<u64> {
        self.count += 1;
        let own = ctx.address().id().to_owned();
        ctx.actor::<Self>(&other).look_at(own).await.ok().flatten()
    }

    async fn look_at(&mut self, other: String, ctx: &mut Context<'_>) -> Option<u64> {
        ctx.sleep(Duration::from_millis(300)).await;
        ctx.actor::<Self>(&other).total().await.ok()
    }

    /// Changes the count, sends a message, and exceeds a limit. Ignores all errors.
    async fn exceed(&mut self, excess: Excess, to: String, ctx: &mut Context<'_>) {
        self.count += 1;
        drop(ctx.actor::<Self>(&to).add(0).send());
        match excess {
            Excess::Messages => {
                for _ in 0..SENDS_PER_STEP_MAX {
                    drop(ctx.actor::<Self>(&to).add(0).send());
                }
            }
            Excess::Reminders => {
                for name in 0..=REMINDERS_MAX {
                    let soon = Schedule::after(Duration::from_millis(10));
                    drop(ctx.remind(&name.to_string(), soon, ctx.this::<Self>().add(0)));
                }
            }
            Excess::State => self.text = "x".repeat(STATE_BYTES_MAX + 1),
        }
    }

    /// Keeps the actor busy.
    async fn nap(&mut self, millis: u64, ctx: &mut Context<'_>) {
        ctx.sleep(Duration::from_millis(millis)).await;
    }

    /// Sends the message `add`.
    async fn forward(&mut self, to: String, ctx: &mut Context<'_>) -> Result<(), CallError> {
        ctx.actor::<Self>(&to).add(0).send()
    }

    /// Sends the message `retire`.
    async fn dismiss(&mut self, to: String, heir: String, ctx: &mut Context<'_>) -> Result<(), CallError> {
        ctx.actor::<Self>(&to).retire(heir).send()
    }

    /// Sends the message `add`, and deletes the actor.
    async fn retire(&mut self, heir: String, ctx: &mut Context<'_>) -> Result<(), CallError> {
        ctx.delete_self();
        ctx.actor::<Self>(&heir).add(0).send()
    }

    async fn add_later(&mut self, name: String, millis: u64, ctx: &mut Context<'_>) -> Result<(), Declined> {
        let schedule = Schedule::after(Duration::from_millis(millis));
        ctx.remind(&name, schedule, ctx.this::<Self>().add(0)).map_err(declined)
    }

    /// Lets a message or a reminder run `attempt`.
    async fn begin_attempts(
        &mut self,
        number: u64,
        attempts: Vec<Vec<(String, bool)>>,
        by_reminder: bool,
        ctx: &mut Context<'_>,
    ) -> Result<(), Declined> {
        if by_reminder {
            let soon = Schedule::after(Duration::from_millis(10));
            return ctx
                .remind("attempt", soon, ctx.this::<Self>().attempt(number, attempts))
                .map_err(declined);
        }
        ctx.actor::<Self>(&format!("attempts{number}")).attempt(number, attempts).send().map_err(declined)
    }

    /// Makes the calls of its next attempt, and refuses all attempts but the last. That one also calls `hesitate`.
    #[on_error(retry(attempts = 1000, backoff = "20ms", backoff_max = "100ms"))]
    async fn attempt(
        &mut self,
        number: u64,
        attempts: Vec<Vec<(String, bool)>>,
        ctx: &mut Context<'_>,
    ) -> Result<(), Declined> {
        let last = attempts.len() - 1;
        let attempt = note(number, ctx).min(last);
        for (to, many) in attempts[attempt].clone() {
            let other = ctx.actor::<Self>(&to);
            let answer = if many { other.add_many().await } else { other.add(0).await };
            answer.map_err(declined)?;
        }
        if attempt < last {
            return Err(declined("as planned"));
        }
        let other = ctx.actor::<Self>(&format!("hesitant{number}"));
        other.hesitate(number + 1).await.map_err(declined)
    }

    /// Calls the first worker of `path`, which calls the next one. Returns the caller of each, with the time
    /// until its deadline. The last entry is the failure, if a call has failed.
    async fn pass(&mut self, path: Vec<String>, ctx: &mut Context<'_>) -> Vec<(String, Duration)> {
        let left = ctx.deadline().map_or(Duration::ZERO, |deadline| deadline.saturating_since(ctx.now()));
        let mut hops = vec![(format!("{:?}", ctx.caller()), left)];
        if !path.is_empty() {
            let next = ctx.actor::<Self>(&path[0]);
            let rest = path[1..].to_vec();
            match next.pass(rest).await {
                Ok(later) => hops.extend(later),
                Err(error) => hops.push((error.to_string(), left)),
            }
        }
        hops
    }

    /// Stores a text in the state and in a collection.
    async fn store(&mut self, text: String) -> Result<(), Declined> {
        self.texts.insert(&0, &text).map_err(declined)?;
        self.text = text;
        Ok(())
    }

    async fn append(&mut self, text: String) {
        self.text.push_str(&text);
    }

    #[query]
    fn stored(&self) -> Result<(String, Option<String>), Declined> {
        Ok((self.text.clone(), self.texts.get(&0).map_err(declined)?))
    }

    #[query]
    fn total(&self) -> u64 {
        self.count
    }

    #[query]
    async fn total_after(&self, millis: u64, ctx: &mut Context<'_>) -> u64 {
        ctx.sleep(Duration::from_millis(millis)).await;
        self.count
    }

    /// Sends the message `add` from a query.
    #[query]
    fn announce(&self, to: String, ctx: &mut Context<'_>) -> Result<(), CallError> {
        ctx.actor::<Self>(&to).add(0).send()
    }

    #[query]
    fn who_calls(&self, ctx: &mut Context<'_>) -> String {
        format!("{:?}", ctx.caller())
    }
}

/// A volatile actor that accepts large arguments.
#[actor(volatile, crate = gritmesh_actor)]
#[derive(Default)]
pub(crate) struct Porter {
    bytes: usize,
}

#[handlers(crate = gritmesh_actor)]
impl Porter {
    async fn carry(&mut self, number: u64, load: String, ctx: &mut Context<'_>) -> usize {
        note(number, ctx);
        self.bytes += load.len();
        self.bytes
    }

    async fn fetch(&mut self, bytes: usize) -> String {
        self.bytes = self.bytes.saturating_sub(bytes);
        "x".repeat(bytes)
    }

    /// Keeps the actor busy. Notes its begin under `number`, and its end under the next number. Returns whether all
    /// earlier runs had ended when it began.
    async fn linger(&mut self, number: u64, millis: u64, ctx: &mut Context<'_>) -> bool {
        let ended = ctx.resource::<Journal>().expect("the drill provides a journal").runs(number + 1);
        let begun = note(number, ctx);
        ctx.sleep(Duration::from_millis(millis)).await;
        note(number + 1, ctx);
        begun == ended
    }
}
