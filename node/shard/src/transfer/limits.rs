//! The limits of transfers, each with its reason.

use gritmesh_runtime::limits;

use crate::command::COMMANDS_BYTES_MAX;

limits! {
    /// Limits of transfers.
    pub struct TransferLimits in "transfer" {
        /// Size limit of a chunk with more than one item. A chunk takes less than a millisecond on the network and
        /// on one core, so calls to the same peer do not wait long for the few chunks in flight. With much smaller
        /// chunks, a transfer takes minutes, because only a few travel per round trip.
        chunk_bytes: usize = 256 * 1024, small ["1000", "4000", "16000"];
        /// Maximum number of heads in one request, up to [the limit of the encoding](WINDOW_HEADS_MAX).
        window_heads: usize = WINDOW_HEADS_MAX, small ["2", "5"];
        /// Maximum number of rows in one read. Even with rows of the largest size, a read returns less than
        /// 256 MiB.
        scan_rows: usize = 64, small ["1", "2"];
        /// A read of object rows requests the bytes for which the chunk has room, but at least this many. Some rows are
        /// not sent, so an almost full chunk would otherwise need a read for each of them.
        read_bytes_min: usize = 16 * 1024, small ["1"];
        /// Maximum number of object rows in one read. One read fills a chunk, unless its packs are tiny. Rows that do
        /// not fit are read again for the next chunk.
        objects: usize = 1024, small ["2", "3"];
        /// If a replica needs a whole history of at most this many steps, the leader sends the packs in key
        /// order. The replica then needs up to 30 MB to detect missing steps. The leader sends a longer
        /// history from the head backwards, which is slower but needs no such memory. Both sides must use the
        /// same value, so only simulated clusters may change it.
        scanned_steps: u64 = 100_000, small ["30"];
    }
}

/// Size limit of a received chunk. It has room for a row as large as a whole log entry, plus the next cursor.
pub const CHUNK_BYTES_LIMIT: usize = COMMANDS_BYTES_MAX + 64 * 1024;
/// Maximum number of heads in a request. Together they take about 100 KiB.
pub const WINDOW_HEADS_MAX: usize = 1024;
/// Maximum size of the heads that a replica keeps in memory until the end of a transfer. It suffices for
/// several million actors. With more, the transfer fails. Nothing stops a shard from growing beyond this
/// limit, so `docs/actors.md` tells users about it.
pub const HEADS_BYTES_MAX: usize = 1024 * 1024 * 1024;
