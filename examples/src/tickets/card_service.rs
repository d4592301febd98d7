//! A simulated service that charges credit cards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use super::error::TicketError;

/// Charges cards, and often fails. It charges once per idempotency key, as real card services do.
///
/// Each process of this example has its own service. In a real application, all processes call the same
/// service.
#[derive(Debug, Default)]
pub struct CardService(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// The keys of all charges that were requested.
    requested: BTreeSet<Vec<u8>>,
    /// The charged amount for each key. A refund is a negative amount in two's complement.
    charged: BTreeMap<Vec<u8>, u64>,
}

impl CardService {
    /// Charges an amount under a key. To test retries, the service fails on purpose. Of every three new charges, it
    /// loses the request of the first and the answer of the second. It answers the third charge, and every
    /// retry.
    ///
    /// # Errors
    /// If there is no answer. The card may have been charged.
    pub fn charge(&self, key: &[u8], cents: u64) -> Result<(), TicketError> {
        let mut inner = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_retry = !inner.requested.insert(key.to_vec());
        let phase = if is_retry { 0 } else { inner.requested.len() % 3 };
        if phase != 1 {
            inner.charged.entry(key.to_vec()).or_insert(cents);
        }
        if phase == 0 { Ok(()) } else { Err(TicketError::Cards) }
    }

    /// Refunds a part of an amount that was charged under another key. Each refund needs its own key, because a
    /// repeated key has no effect.
    pub fn refund(&self, key: &[u8], cents: u64) {
        let mut inner = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        inner.charged.entry(key.to_vec()).or_insert_with(|| 0_u64.wrapping_sub(cents));
    }

    /// The total charge of all cards.
    pub fn total(&self) -> u64 {
        let inner = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        inner.charged.values().fold(0, |total, cents| total.wrapping_add(*cents))
    }
}
