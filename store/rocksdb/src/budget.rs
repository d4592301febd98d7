//! The memory, free space and open files that the disk may use.

/// Size of the block cache for reads, for all tables together.
const CACHE_BYTES: usize = 64 << 20;

/// Size of all memtables together.
const MEMTABLE_BYTES: usize = 64 << 20;

/// Bytes of the file system that new work must leave free. Half of this reserve is for work in progress, such as log
/// entries from leaders on other nodes. The rest is enough to flush all memtables once. A compaction may need more.
pub(crate) const RESERVE_BYTES: u64 = 128 << 20;

/// Limit of open files. The usual limit of a process is 1024, and connections need most of it.
const OPEN_FILES: i32 = 256;

/// The resources that the disk may use. The defaults fit a small machine with two cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Size of the block cache for reads.
    pub cache_bytes: usize,
    /// Size of all memtables together.
    pub memtable_bytes: usize,
    /// The reserve of free disk space. With less free space, no new work starts. Work in progress may use half of it.
    pub reserve_bytes: u64,
    /// Limit of open files.
    pub open_files: i32,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            cache_bytes: CACHE_BYTES,
            memtable_bytes: MEMTABLE_BYTES,
            reserve_bytes: RESERVE_BYTES,
            open_files: OPEN_FILES,
        }
    }
}
