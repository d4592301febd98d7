//! A durable counter and a durable set.

use std::collections::BTreeSet;

use gritmesh_actor::{actor, handlers};
use serde::{Deserialize, Serialize};

use super::answer::{Answer, Ran, count};

/// Holds a counter and a small set. Each change returns the previous state.
#[actor(idle_after = "1s", crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Tally {
    total: u64,
    elements: BTreeSet<u64>,
    ran: Ran,
}

#[handlers(crate = gritmesh_actor)]
impl Tally {
    async fn increment(&mut self, number: u64) -> Answer {
        count(&mut self.ran, number);
        self.total += 1;
        (number, self.total - 1)
    }

    #[query]
    fn total(&self, number: u64) -> Answer {
        (number, self.total)
    }

    async fn insert(&mut self, number: u64, element: u64) -> Answer {
        count(&mut self.ran, number);
        (number, u64::from(!self.elements.insert(element)))
    }

    async fn remove(&mut self, number: u64, element: u64) -> Answer {
        count(&mut self.ran, number);
        (number, u64::from(self.elements.remove(&element)))
    }

    #[query]
    fn contains(&self, number: u64, element: u64) -> Answer {
        (number, u64::from(self.elements.contains(&element)))
    }

    #[query]
    fn ran(&self) -> Ran {
        self.ran.clone()
    }
}
