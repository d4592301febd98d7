//! The scrubber of one replica. It checks the rows of a disk, and removes the packs that no history contains.

use gritmesh_runtime::Rng;
use gritmesh_testkit::pick;

use super::disk_checks::StoredShard;
use super::leader::LogEntry;
use super::model::{ACTORS, key};
use super::object_rows::check_object_rows;
use crate::fixtures::ALL;
use crate::worlds::draws::small_limits;
use crate::worlds::violation::{Checked, demand};
use crate::{PackRemoval, ReadLimits, check_page, disk_tables, keys};

#[derive(Default)]
pub(super) struct Scrubber {
    plan: Option<PackRemoval>,
}

impl Scrubber {
    /// Plans a removal on a disk that has the entries up to `written`, or performs the one that was planned earlier.
    /// `log` has the replica's entries, of which it has dropped at most those up to `dropped`.
    pub(super) fn advance(
        &mut self,
        rng: &mut Rng,
        store: &StoredShard,
        log: &[LogEntry],
        (dropped, written): (usize, usize),
    ) -> Checked {
        let Some(removal) = self.plan.take() else {
            let steps_max = pick(rng, &[1, 3, 1_000, 1_000]);
            self.plan = Some(plan(rng, store, written, (steps_max, 1_024 * steps_max))?);
            return Ok(());
        };
        let kept = (0..).zip(log).skip(dropped.min(removal.applied() as usize) + 1);
        store.replica.tables.apply(&removal.changes(kept.map(|(index, entry)| (index, &*entry.stub)))?);
        Ok(())
    }
}

/// Scrubs an idle replica that has dropped its whole log. Only the rows that kept steps need may stay.
pub(super) fn scrub_all(rng: &mut Rng, store: &mut StoredShard) -> Checked {
    let removal = plan(rng, store, store.replica.state.applied() as usize, (u64::MAX, u64::MAX))?;
    store.replica.tables.apply(&removal.changes(std::iter::empty())?);
    store.strays.clear();
    (0..ACTORS).try_for_each(|actor| check_object_rows(store.reads(), &key(actor), &store.strays))
}

fn plan(
    rng: &mut Rng,
    store: &StoredShard,
    written: usize,
    (steps_max, bytes_max): (u64, u64),
) -> Checked<PackRemoval> {
    let (range, limits) = (keys::token_range(ALL.0, ALL.1), small_limits::<ReadLimits>(rng));
    let (mut next, mut packs) = (Some(range.start), Vec::new());
    while let Some(from) = next {
        let page = check_page(store.reads(), disk_tables::OBJECT, &from..&range.end, &limits)?;
        demand(page.damaged.is_empty(), || format!("the scrubber reports {:?}", page.damaged))?;
        packs.extend(page.packs);
        next = page.next;
    }
    Ok(PackRemoval::plan(store.reads(), written as u64, &packs, steps_max, bytes_max))
}
