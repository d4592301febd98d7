//! Checks the free space of the file system before every write.
//!
//! Each kind of write may use a certain part of the reserve. So work in progress and removals can continue
//! while new work is refused. The rest of the reserve stays for RocksDB, which needs space to carry out these
//! writes.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use gritmesh_runtime::DiskSpace;

/// The kind of a write, which decides how much of the reserve of free disk space the write may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteKind {
    /// Work that can wait. It must leave the whole reserve free.
    Bulk,
    /// Work in progress. Callers check for free space before they start it.
    Change,
    /// Removals, which free space.
    Removal,
}

impl WriteKind {
    /// The part of the reserve that writes of this kind must leave free.
    pub(crate) const fn leaves(self, reserve: u64) -> u64 {
        match self {
            Self::Bulk => reserve,
            Self::Change => reserve / 2,
            Self::Removal => reserve / 4,
        }
    }
}

/// Measures the free space on the file system of a directory.
#[derive(Clone, Debug)]
pub(crate) struct Space {
    directory: PathBuf,
    reserve: u64,
    /// Whether the last measurement was below the reserve.
    low: Arc<AtomicBool>,
    /// The reserve that new work must leave while a compaction does not fit, and otherwise 0.
    raised_reserve: Arc<AtomicU64>,
}

/// The free space at one moment, and the bytes that were granted to writes since then.
#[derive(Debug)]
pub(crate) struct FreeSpace {
    free: u64,
    reserve: u64,
    granted: u64,
}

impl Space {
    pub(crate) fn new(directory: &Path, reserve: u64) -> Self {
        Self { directory: directory.to_owned(), reserve, low: Arc::default(), raised_reserve: Arc::default() }
    }

    pub(crate) fn measure(&self) -> FreeSpace {
        let free = free_bytes(&self.directory);
        self.low.store(free < self.reserve_for_new_work(), Ordering::Relaxed);
        FreeSpace { free, reserve: self.reserve, granted: 0 }
    }

    /// Makes the disk count as full, because a compaction does not fit. RocksDB does not say how much that needs, so
    /// this asks for one reserve more than is free. If that is too little, the next refused write asks for more.
    pub(crate) fn raise_reserve(&self) {
        let wanted = free_bytes(&self.directory).saturating_add(self.reserve.max(1));
        self.raised_reserve.fetch_max(wanted, Ordering::Relaxed);
        self.low.store(true, Ordering::Relaxed);
    }

    /// Returns to the usual reserve, because RocksDB accepts writes.
    pub(crate) fn restore_reserve(&self) {
        self.raised_reserve.store(0, Ordering::Relaxed);
    }

    pub(crate) fn is_reserve_raised(&self) -> bool {
        self.raised_reserve.load(Ordering::Relaxed) > 0
    }

    /// Like [`Self::now`], but never with a raised reserve. Work that a full disk triggers would take the room that a
    /// compaction lacks.
    pub(crate) fn with_usual_reserve(&self) -> DiskSpace {
        DiskSpace { reserve_bytes: self.reserve, ..self.now() }
    }

    fn reserve_for_new_work(&self) -> u64 {
        self.reserve.max(self.raised_reserve.load(Ordering::Relaxed))
    }

    /// Whether the whole reserve is free. Every write measures the free space and caches the answer. A cached "no" is
    /// measured again, because a full disk may get no further write that would update the answer.
    pub(crate) fn has_room(&self) -> bool {
        !self.low.load(Ordering::Relaxed) || !self.now().is_full()
    }

    pub(crate) fn now(&self) -> DiskSpace {
        DiskSpace { free_bytes: self.measure().free, reserve_bytes: self.reserve_for_new_work() }
    }

    /// The size of the write-ahead log. The names of its files end in `.log`.
    pub(crate) fn journal_bytes(&self) -> u64 {
        let files = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let logs = files.filter(|file| file.path().extension().is_some_and(|end| end == "log"));
        logs.filter_map(|file| file.metadata().ok()).map(|found| found.len()).sum()
    }
}

/// The free space of the file system. If it is unknown, this returns the maximum, and writes continue until they
/// fail.
pub(crate) fn free_bytes(directory: &Path) -> u64 {
    rustix::fs::statvfs(directory).map_or(u64::MAX, |found| found.f_bavail.saturating_mul(found.f_frsize))
}

impl FreeSpace {
    /// Whether a write of `bytes` bytes is allowed. If so, the bytes count as granted.
    pub(crate) fn grant(&mut self, bytes: u64, kind: WriteKind) -> bool {
        let wanted = kind.leaves(self.reserve).saturating_add(self.granted).saturating_add(bytes);
        let fits = self.free >= wanted;
        if fits {
            self.granted += bytes;
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_leaves_its_part_of_the_reserve() {
        let room = |free| FreeSpace { free, reserve: 100, granted: 0 };
        for (kind, leaves) in [(WriteKind::Bulk, 100), (WriteKind::Change, 50), (WriteKind::Removal, 25)] {
            assert!(room(leaves + 10).grant(10, kind));
            assert!(!room(leaves + 9).grant(10, kind));
        }
    }

    #[test]
    fn granted_bytes_are_not_granted_twice() {
        let mut room = FreeSpace { free: 115, reserve: 100, granted: 0 };
        assert!(room.grant(10, WriteKind::Bulk));
        assert!(!room.grant(10, WriteKind::Bulk));
        assert!(room.grant(5, WriteKind::Bulk));
    }

    #[test]
    fn free_space_is_measured() {
        let space = Space::new(&std::env::temp_dir(), 0);
        let free = space.measure().free;
        assert!(0 < free && free < u64::MAX);
        assert_eq!(Space::new(Path::new("/no/such/directory"), 0).measure().free, u64::MAX);
    }

    #[test]
    fn low_space_is_measured_again_until_the_reserve_is_free() {
        let mut space = Space::new(&std::env::temp_dir(), u64::MAX - 1);
        assert!(space.has_room(), "there was no measurement yet");
        space.measure();
        assert!(!space.has_room());
        space.reserve = 0;
        assert!(space.has_room() && !space.low.load(Ordering::Relaxed));
    }
}
