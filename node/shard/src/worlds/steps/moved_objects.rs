//! A cut moves objects to kept packs or to rows of their own. A reader finds them, whenever the cut is written.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use gritmesh_actor::{Draft, KeptHistory};
use gritmesh_runtime::{DiskError, KeyValue, Reads, Rng, Table};
use gritmesh_store::{INLINE_VALUE_BYTES_MAX, blob_of};
use gritmesh_testkit::MemoryDisk;

use crate::fixtures::Node;
use crate::worlds::simple_shard::{SimpleShard, address, call};
use crate::worlds::violation::{Checked, same};
use crate::{Histories, HistoryLimits, intact_pack, repair};

/// A disk on which a cut is written between two reads.
struct ChangingDisk {
    before: MemoryDisk,
    after: Arc<MemoryDisk>,
    reads_before: u64,
    reads: AtomicU64,
}

impl ChangingDisk {
    fn count_read(&self) -> &dyn Reads {
        let is_before = self.reads.fetch_add(1, Ordering::Relaxed) < self.reads_before;
        if is_before { &self.before } else { &*self.after }
    }
}

impl Reads for ChangingDisk {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.count_read().get(table, key)
    }

    fn scan(&self, table: Table, range: Range<&[u8]>, limit: usize) -> Result<Vec<KeyValue>, DiskError> {
        self.count_read().scan(table, range, limit)
    }
}

pub(super) fn play(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(HistoryLimits::PRODUCTION), address("a"));
    let (mut history, state) = (shard.open(&actor)?, vec![1; INLINE_VALUE_BYTES_MAX + 1]);
    let (token, id) = (actor.token(), blob_of(&state).0);
    shard.step(&mut *history, Draft { state: Some(state.clone()), ..call() })?;
    let first_pack = intact_pack(shard.reads(), token, &id)?;
    for state in [Some(vec![2]), Some(state.clone()), None] {
        shard.step(&mut *history, Draft { state, ..call() })?;
    }
    // The first and the third pack have the state. After this repair, its location row names the first.
    shard.replica.tables.apply(&repair(shard.reads(), token, &id, &first_pack)?);
    let (before, steps) = (shard.replica.tables.copy(), 1 + rng.below(3));
    same(
        "whether a history is cut",
        shard.cut(&actor, &KeptHistory { steps: Some(steps), age: None })?,
        true,
    )?;
    for reads_before in 0..6 {
        let disk = || {
            let (before, after) = (before.clone(), Arc::clone(&shard.replica.tables));
            ChangingDisk { before, after, reads_before, reads: AtomicU64::new(0) }
        };
        let when = format!("if a cut to {steps} steps follows {reads_before} reads");
        let histories = Histories::new(Arc::new(disk()), Arc::<Node>::default(), HistoryLimits::PRODUCTION);
        let loaded =
            histories.open(&actor).map_err(|failure| format!("no actor is loaded {when}: {failure}"))?.load();
        same(&format!("the state {when}"), loaded.as_deref(), Some(&state[..]))?;
        intact_pack(&disk(), token, &id).map_err(|error| format!("a peer gets no copy {when}: {error}"))?;
    }
    Ok(())
}
