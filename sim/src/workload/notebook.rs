//! A durable notebook whose code differs between the old and the new build of the application. The new build
//! has more fields and methods. Nevertheless, the old build can change a state that the new build has
//! written.
//!
//! The nodes are upgraded to the new build, and in many runs rolled back to the old one. After the next upgrade, all
//! fields, waiting messages and reminders of the new build must still exist.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_actor::Context;
use serde::{Deserialize, Serialize};

use super::answer::Ran;
use super::observer::Observer;
use crate::history::{BuildMark, Deferred, NotebookState};

/// Number of pages: few enough that both builds write each of them.
const PAGES: u64 = 6;

/// The method that refuses a message and its first replay. It accepts the second replay.
const PROTEST: &str = "protest";

/// The method that runs when a reminder fires.
pub(crate) const RECALL: &str = "recall";

/// Parses the error text of a [`PROTEST`] message: returns the number of the operation that sent it, if there is one.
pub(crate) fn protest_of(refusal: &str) -> Option<u64> {
    refusal.strip_prefix(PROTEST)?.strip_prefix(": ")?.parse().ok()
}

/// The fields that both builds know.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Entries {
    ran: Ran,
    /// The operations that the new build has run.
    by_new: BTreeSet<u64>,
    /// Whether the old build has made the last change.
    is_last_by_old: bool,
    sent: BTreeSet<(Deferred, u64)>,
    arrived: BTreeMap<(Deferred, u64), u32>,
}

impl Entries {
    fn arrive(&mut self, what: Deferred, number: u64) {
        *self.arrived.entry((what, number)).or_default() += 1;
    }

    fn statement(
        &self,
        notes: Option<BTreeSet<u64>>,
        pages: BTreeMap<u64, (u64, u64)>,
    ) -> (Ran, NotebookState) {
        let Self { ran, by_new, sent, arrived, .. } = self.clone();
        (ran, NotebookState { by_new, notes, pages, sent, arrived })
    }
}

fn reach(ctx: &Context<'_>, mark: BuildMark) {
    if let Some(observer) = ctx.resource::<Observer>() {
        observer.reach(mark);
    }
}

pub(crate) mod old {
    use std::collections::BTreeMap;

    use gritmesh_actor::{Context, Map, actor, handlers};
    use serde::{Deserialize, Serialize};

    use crate::history::{BuildMark, NotebookState};
    use crate::workload::answer::{Answer, Ran, count};
    use crate::workload::failure::Refusal;
    use crate::workload::notebook::{Entries, PAGES, reach};

    /// A page. The new build adds the field `note` to it.
    #[derive(Default, Serialize, Deserialize)]
    pub(crate) struct Page {
        lines: u64,
        by_new: u64,
    }

    #[actor(name = "notebook", version = 1, idle_after = "1s", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(crate) struct Notebook {
        total: u64,
        entries: Entries,
        pages: Map<u64, Page>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Notebook {
        async fn increment(&mut self, number: u64, ctx: &mut Context<'_>) -> Result<Answer, Refusal> {
            if !self.entries.by_new.is_empty() {
                reach(ctx, BuildMark::KeepsNewFields);
            }
            self.entries.is_last_by_old = true;
            count(&mut self.entries.ran, number);
            self.pages.update(&(number % PAGES), |page| page.get_or_insert_default().lines += 1)?;
            self.total += 1;
            Ok((number, self.total - 1))
        }

        #[query]
        fn total(&self, number: u64) -> Answer {
            (number, self.total)
        }

        #[query]
        fn statement(&self) -> (Ran, NotebookState) {
            self.entries.statement(None, BTreeMap::new())
        }
    }
}

pub(crate) mod new {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use gritmesh_actor::{Context, Map, Schedule, StateError, StoredState, actor, handlers};
    use serde::{Deserialize, Serialize};

    use crate::history::{BuildMark, Deferred, NotebookState};
    use crate::workload::answer::{Answer, Ran, count};
    use crate::workload::failure::Refusal;
    use crate::workload::notebook::{Entries, PAGES, PROTEST, reach};
    use crate::workload::observer::Observer;

    /// The delay of the reminder that `forward` sets.
    const LATER: Duration = Duration::from_millis(300);

    /// Every n-th call of `forward` also sends the message `protest`, which the receiver refuses at first.
    const PROTESTS_EVERY: u64 = 2;

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    pub(crate) struct Page {
        lines: u64,
        by_new: u64,
        /// A copy of `by_new`. The old build does not know this field.
        note: u64,
    }

    #[actor(name = "notebook", version = 2, readable_from = 1, idle_after = "1s", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(crate) struct Notebook {
        total: u64,
        entries: Entries,
        /// A copy of `entries.by_new`. The old build does not know this field.
        notes: BTreeSet<u64>,
        pages: Map<u64, Page>,
    }

    /// The fields of version 1. If the new build has written the state before, the stored state also contains
    /// the notes, because the old build keeps unknown fields.
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Stored {
        total: u64,
        entries: Entries,
        notes: BTreeSet<u64>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Notebook {
        fn migrate(_from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
            let Stored { total, entries, notes } = old.read()?;
            Ok(Self { total, entries, notes, ..Self::default() })
        }

        /// Adds to the total. The old build has this method as `increment(number)`.
        #[alias("increment")]
        async fn add(
            &mut self,
            number: u64,
            #[default(1)] amount: u64,
            ctx: &mut Context<'_>,
        ) -> Result<Answer, Refusal> {
            self.write(number, ctx)?;
            self.total += amount;
            Ok((number, self.total - amount))
        }

        #[query]
        fn total(&self, number: u64) -> Answer {
            (number, self.total)
        }

        /// Sends messages and sets a reminder that the old build cannot run.
        async fn forward(
            &mut self,
            number: u64,
            to: String,
            ctx: &mut Context<'_>,
        ) -> Result<Answer, Refusal> {
            self.write(number, ctx)?;
            ctx.actor::<Self>(&to).receive(number).send()?;
            ctx.remind(&number.to_string(), Schedule::after(LATER), ctx.this::<Self>().recall(number))?;
            self.entries.sent.extend([(Deferred::Message, number), (Deferred::Reminder, number)]);
            if number.is_multiple_of(PROTESTS_EVERY) {
                ctx.actor::<Self>(&to).protest(number).send()?;
                self.entries.sent.insert((Deferred::Protest, number));
            }
            Ok((number, 0))
        }

        async fn receive(&mut self, number: u64) {
            self.entries.arrive(Deferred::Message, number);
        }

        async fn recall(&mut self, number: u64) {
            self.entries.arrive(Deferred::Reminder, number);
        }

        /// Refuses the message, which makes it a dead letter. Also refuses the first replay, but accepts the second.
        #[on_error(dead_letter)]
        async fn protest(&mut self, number: u64, ctx: &mut Context<'_>) -> Result<(), Refusal> {
            if ctx.resource::<Observer>().is_some_and(|it| it.is_first_or_second(number)) {
                return Err(Refusal::Call { code: PROTEST.into(), detail: number.to_string() });
            }
            self.entries.arrive(Deferred::Protest, number);
            Ok(())
        }

        #[query]
        fn statement(&self) -> Result<(Ran, NotebookState), StateError> {
            let pages = self.pages.page(None, PAGES as usize)?.into_iter();
            let pages = pages.map(|(page, Page { by_new, note, .. })| (page, (by_new, note))).collect();
            Ok(self.entries.statement(Some(self.notes.clone()), pages))
        }
    }

    impl Notebook {
        /// Records an operation, in the fields that both builds know and in the fields that only the new build knows.
        fn write(&mut self, number: u64, ctx: &Context<'_>) -> Result<(), StateError> {
            if std::mem::take(&mut self.entries.is_last_by_old) && !self.entries.by_new.is_empty() {
                reach(ctx, BuildMark::FindsNewFields);
            }
            count(&mut self.entries.ran, number);
            self.entries.by_new.insert(number);
            self.notes.insert(number);
            let key = number % PAGES;
            let lines = self.pages.get(&key)?.map_or(0, |page| page.lines);
            self.pages.insert(&key, &Page { lines: lines + 1, by_new: number, note: number })
        }
    }
}
