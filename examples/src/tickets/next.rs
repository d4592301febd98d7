//! The next build of the ticket sale, which prints a receipt for each paid cart.
//!
//! During a rolling update, nodes with both builds share a cluster. The next build differs from the first one in
//! these points:
//!
//! | change | where | while both builds run |
//! |---|---|---|
//! | a new actor type | [`Printer`] | its messages wait for a node with the next build |
//! | a new field | `receipts` of [`Auditor`] | steps of the first build leave it unchanged |
//! | a removed field | `latest` of [`Auditor`] | the first build finds an empty text |
//! | a renamed field | `seats` of [`Cart`], formerly `choices` | it keeps its stored name |
//! | another version of the state | [`Cart`] | the next build migrates older states; the first build reads newer ones |
//! | a renamed method | [`Cart::collect`], formerly `charge` | the next build accepts both names |
//! | a new parameter | `receipts` of [`Auditor::record_payment`] | messages of the first build get its default |
//!
//! The first build cannot run some messages and reminders of the next build. They wait until a node has the next
//! build. Both builds share everything that has not changed, such as [`Concert`].

mod auditor;
mod cart;
mod printer;

use std::sync::Arc;

use gritmesh::Registry;

use super::card_service::CardService;
use super::concert::Concert;

pub use auditor::{Auditor, AuditorRef};
pub use cart::{Cart, CartRef};
pub use printer::{PRINTER_ID, Printer, PrinterRef};

/// All actor types of the next build, with the card service that their handlers use.
pub fn types(card_service: Arc<CardService>) -> Registry {
    let changed = Registry::new().with::<Cart>().with::<Auditor>().with::<Printer>();
    changed.with::<Concert>().with_resource(card_service)
}

#[cfg(test)]
mod tests {
    use gritmesh::schema::Impact;

    use super::*;

    #[test]
    fn the_next_build_breaks_nothing() {
        let (first, next) = (crate::tickets::types(Arc::default()), types(Arc::default()));
        let findings = first.schema().compare(&next.schema());
        let found: Vec<_> = findings.iter().map(|finding| (finding.impact, finding.place.as_str())).collect();
        // Calls wait for the next build if they use the new parameter, one of the two new method names, or the new
        // type. One note says that a rollback does not restore the removed field. The other says how `migrate` must
        // treat states that the first build has changed.
        let waits = ["auditor.record_payment", "auditor.receipts", "cart.collect", "printer"];
        let mut expected = waits.map(|place| (Impact::Waits, place)).to_vec();
        expected.extend([(Impact::Note, "auditor.latest"), (Impact::Note, "cart")]);
        assert_eq!(found, expected, "{findings:?}");
    }
}
