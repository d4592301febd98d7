//! Limits the pieces that a tenant stores in uploads that it does not complete.
//!
//! **Problem.** The catalog counts only complete objects. The pieces of other uploads stay for a day, so a tenant could
//! fill the disks without reaching its limit.
//!
//! **Design.** Each node counts the pieces that it stores for a tenant. It subtracts the pieces of each upload that it
//! completes. The count restarts after a day. Objects stay for at least a day, so a tenant within its limit never needs
//! to send much more than that limit in this time.
//!
//! **Deliberately absent.** A count for the whole cluster, which would cost a step of the catalog every few pieces.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::Instant;

use crate::objects::LargeObjectError;

/// A tenant's unfinished uploads may total this many times its size limit, so that even the largest upload can be
/// repeated once.
const ATTEMPTS: u64 = 2;

/// For each tenant, the bytes uploaded in the current counting period that belong to no complete object yet.
#[derive(Debug, Default)]
pub(super) struct UnfinishedUploads {
    /// `None` before the first piece.
    period_ends: Option<Instant>,
    bytes: BTreeMap<Arc<str>, u64>,
}

impl UnfinishedUploads {
    /// Adds a piece to the tenant's count. Fails if the count already exceeds `ATTEMPTS` times `limit_bytes`. All
    /// counts restart after the period `kept`.
    pub(super) fn add(
        &mut self,
        (now, kept): (Instant, Duration),
        tenant: &Arc<str>,
        piece_bytes: u64,
        limit_bytes: u64,
    ) -> Result<(), LargeObjectError> {
        if self.period_ends.is_none_or(|ends| ends <= now) {
            *self = Self { period_ends: Some(now + kept), bytes: BTreeMap::new() };
        }
        let bytes = self.bytes.entry(Arc::clone(tenant)).or_default();
        if *bytes > limit_bytes.saturating_mul(ATTEMPTS) {
            return Err(LargeObjectError::TooManyUnfinished { unfinished_bytes: *bytes, limit_bytes });
        }
        *bytes = bytes.saturating_add(piece_bytes);
        Ok(())
    }

    /// Subtracts pieces that are part of an object now.
    pub(super) fn finish(&mut self, tenant: &str, finished_bytes: u64) {
        if let Some(bytes) = self.bytes.get_mut(tenant) {
            *bytes = bytes.saturating_sub(finished_bytes);
        }
    }
}
