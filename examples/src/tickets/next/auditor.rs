//! The auditor of the next build, which also counts receipts.

use gritmesh::prelude::*;
use serde::{Deserialize, Serialize};

/// Keeps the payments of all carts and their total, and the number of receipts.
#[actor(removed("latest"))]
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Auditor {
    total: u64,
    paid: Map<String, u64>,
    receipts: u64,
}

#[handlers]
impl Auditor {
    /// Stores the total payment of a cart, and adds `receipts` to the number of ordered receipts. Carts of the first
    /// build do not send this argument, so it defaults to 0.
    pub async fn record_payment(
        &mut self,
        cart: String,
        cents: u64,
        #[default] receipts: u64,
    ) -> Result<(), StateError> {
        let before = self.paid.update(&cart, |paid| paid.replace(cents).unwrap_or(0))?;
        self.total = self.total - before + cents;
        self.receipts += receipts;
        Ok(())
    }

    /// The total payment of all carts.
    #[query]
    pub fn total(&self) -> u64 {
        self.total
    }

    /// The number of receipts that all carts have ordered.
    #[query]
    pub fn receipts(&self) -> u64 {
        self.receipts
    }
}
