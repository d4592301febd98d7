//! The uploads and downloads that run on a node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use gritmesh_runtime::{Instant, Rng};
use gritmesh_store::exchange::Piece;
use parking_lot::Mutex;

use super::unfinished::UnfinishedUploads;
use crate::limits::ObjectLimits;
use crate::node::copies::state::Copies;
use crate::objects::{LargeObjectError, PieceCache};

/// The state that all uploads, downloads and copies of a node share.
pub(in crate::node) struct Transfers {
    pub(in crate::node) copies: Copies,
    pub(super) cache: Mutex<PieceCache>,
    running: Arc<AtomicUsize>,
    /// Damaged pieces of this node that are being repaired, or were repaired recently.
    pub(super) repairs: Mutex<BTreeSet<Piece>>,
    /// For each tenant, when this node may ask the actors again which attachments they have.
    pub(super) reviews: Mutex<BTreeMap<Arc<str>, Instant>>,
    pub(super) unfinished: Mutex<UnfinishedUploads>,
    /// The root pieces of the objects that have a [`Completion`].
    completing: Mutex<BTreeSet<Piece>>,
    /// The bytes that uploads have [renewed](super::renewals).
    pub(super) renewed: Mutex<UnfinishedUploads>,
    /// Randomness for the ids of uploads.
    pub(super) rng: Mutex<Rng>,
}

/// The permit for one upload or download. It is returned when this value is dropped.
#[derive(Debug)]
pub(super) struct Transfer(Arc<AtomicUsize>);

impl Drop for Transfer {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The right to subtract a new object from the unfinished bytes. Of all requests that complete the object on this node
/// at the same time, only one has it. It is returned when this value is dropped.
pub(super) struct Completion<'a> {
    completing: &'a Mutex<BTreeSet<Piece>>,
    root: Piece,
}

impl Drop for Completion<'_> {
    fn drop(&mut self) {
        self.completing.lock().remove(&self.root);
    }
}

impl Transfers {
    pub(in crate::node) fn new(limits: &ObjectLimits, rng: Rng) -> Self {
        let cache = Mutex::new(PieceCache::new(limits.cache_bytes));
        let (repairs, reviews) = (Mutex::default(), Mutex::default());
        let (copies, running, rng) = (Copies::default(), Arc::default(), Mutex::new(rng));
        Self {
            copies,
            cache,
            running,
            repairs,
            reviews,
            unfinished: Mutex::default(),
            completing: Mutex::default(),
            renewed: Mutex::default(),
            rng,
        }
    }

    /// Returns `None` if another request is completing the object with this root piece.
    pub(super) fn begin_completion(&self, root: Piece) -> Option<Completion<'_>> {
        if !self.completing.lock().insert(root.clone()) {
            return None;
        }
        Some(Completion { completing: &self.completing, root })
    }

    pub(super) fn begin(&self, limit: usize) -> Result<Transfer, LargeObjectError> {
        let running = self.running.fetch_add(1, Ordering::Relaxed);
        let transfer = Transfer(Arc::clone(&self.running));
        if running < limit { Ok(transfer) } else { Err(LargeObjectError::Busy { limit }) }
    }
}
