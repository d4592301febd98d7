//! A durable inventory, whose whole state is in collections. The collection of counts has an entry in the initial
//! state, and the new build renames this collection. Each build can change a state that the other build has written.
//!
//! An inventory stores a *receipt* for each call or message that it has run, and keeps the number of receipts in
//! another collection. Each handler compares the two, and so detects a collection that has lost entries.

use gritmesh_actor::{Context, Map, StateError};

use super::failure::Refusal;
use super::observer::Observer;
use crate::history::Violation;

/// The name of the actor type.
pub(crate) const INVENTORY: &str = "inventory";

/// The method that refuses every message until the faults have ended.
pub(crate) const COMPLAIN: &str = "complain";

/// The key under which an inventory stores the number of its receipts.
const COUNT: u8 = 0;

/// Maximum number of receipts that an inventory reports. No inventory reaches this number.
const ALL: usize = 100_000;

/// The counts of a new inventory.
fn first_counts() -> Map<u8, u64> {
    let mut counts = Map::default();
    counts.insert(&COUNT, &0).expect("a map in memory accepts every entry");
    counts
}

/// Adds a receipt. Reports a violation if the collections disagree.
fn receive(
    (counts, receipts): (&mut Map<u8, u64>, &mut Map<u64, bool>),
    number: u64,
    ctx: &Context<'_>,
) -> Result<(), Refusal> {
    let (count, found) = (counts.get(&COUNT)?, receipts.len());
    if count != Some(found)
        && let Some(observer) = ctx.resource::<Observer>()
    {
        let detail = format!("{} has {found} receipts, but has counted {count:?}", ctx.address());
        observer.report_violation(Violation::Collection, detail);
    }
    receipts.insert(&number, &true)?;
    Ok(counts.insert(&COUNT, &receipts.len())?)
}

/// Refuses a complaint until the faults have ended.
fn check_complaint(ctx: &Context<'_>) -> Result<(), Refusal> {
    let accepts = ctx.resource::<Observer>().is_some_and(|observer| observer.accepts_complaints());
    if accepts { Ok(()) } else { Err(Refusal::Requested) }
}

fn numbers_of(receipts: &Map<u64, bool>) -> Result<Vec<u64>, StateError> {
    Ok(receipts.page(None, ALL)?.into_iter().map(|(number, _)| number).collect())
}

pub(crate) mod old {
    use gritmesh_actor::{Context, Map, actor, handlers};
    use serde::{Deserialize, Serialize};

    use crate::workload::failure::Refusal;
    use crate::workload::inventory::{check_complaint, first_counts, numbers_of, receive};

    #[actor(name = "inventory", idle_after = "1s", crate = gritmesh_actor)]
    #[derive(Serialize, Deserialize)]
    pub(crate) struct Inventory {
        stock: Map<u8, u64>,
        receipts: Map<u64, bool>,
    }

    impl Default for Inventory {
        fn default() -> Self {
            Self { stock: first_counts(), receipts: Map::default() }
        }
    }

    #[handlers(crate = gritmesh_actor)]
    impl Inventory {
        async fn receive(&mut self, number: u64, ctx: &mut Context<'_>) -> Result<(), Refusal> {
            receive((&mut self.stock, &mut self.receipts), number, ctx)
        }

        #[on_error(dead_letter)]
        async fn complain(&mut self, number: u64, ctx: &mut Context<'_>) -> Result<(), Refusal> {
            check_complaint(ctx)?;
            receive((&mut self.stock, &mut self.receipts), number, ctx)
        }

        #[query]
        fn numbers(&self) -> Result<Vec<u64>, gritmesh_actor::StateError> {
            numbers_of(&self.receipts)
        }
    }
}

pub(crate) mod new {
    use gritmesh_actor::{Context, Map, actor, handlers};
    use serde::{Deserialize, Serialize};

    use crate::workload::failure::Refusal;
    use crate::workload::inventory::{check_complaint, first_counts, numbers_of, receive};

    #[actor(name = "inventory", idle_after = "1s", crate = gritmesh_actor)]
    #[derive(Serialize, Deserialize)]
    pub(crate) struct Inventory {
        #[serde(alias = "stock")]
        counts: Map<u8, u64>,
        receipts: Map<u64, bool>,
    }

    impl Default for Inventory {
        fn default() -> Self {
            Self { counts: first_counts(), receipts: Map::default() }
        }
    }

    #[handlers(crate = gritmesh_actor)]
    impl Inventory {
        async fn receive(&mut self, number: u64, ctx: &mut Context<'_>) -> Result<(), Refusal> {
            receive((&mut self.counts, &mut self.receipts), number, ctx)
        }

        #[on_error(dead_letter)]
        async fn complain(&mut self, number: u64, ctx: &mut Context<'_>) -> Result<(), Refusal> {
            check_complaint(ctx)?;
            receive((&mut self.counts, &mut self.receipts), number, ctx)
        }

        #[query]
        fn numbers(&self) -> Result<Vec<u64>, gritmesh_actor::StateError> {
            numbers_of(&self.receipts)
        }

        /// The number of receipts. The old build lacks this method.
        #[query]
        fn audit(&self) -> u64 {
            self.receipts.len()
        }
    }
}
