//! The RocksDB sequence number of the last synced change. After a restart, the write-ahead log must reach it.
//!
//! **Problem.** When the database is opened, it reads the write-ahead log up to the first torn record. After
//! a crash, the torn record is newer than the last sync, so no synced change is lost. But a flipped bit in
//! the middle of the log looks the same, and the synced changes after this bit would silently disappear.
//!
//! **Design.** The database numbers all changes. After each sync, the writer stores the number of the last
//! change in a small file. If the opened database ends before this number, synced changes are lost. The file
//! itself is never synced, so its number may be too small after a power failure, but never too large. If it
//! is too small, some damage stays undetected. But no intact database is ever refused.
//!
//! A bulk load takes a number, too, but is not in the log. So a database that ends with a load reaches the stored number
//! even if its log is damaged. A synced change therefore follows each load.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

/// The name of the file with the number of the last synced change. It is in the database's folder.
pub(crate) const SYNCED: &str = "synced";

/// The open file with the number of the last synced change. Clones are cheap.
#[derive(Clone, Debug)]
pub(crate) struct SyncedNumber(Arc<File>);

impl SyncedNumber {
    /// Opens the file in the database's folder, and creates it if it is missing.
    pub(crate) fn open(database: &Path) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        options.open(database.join(SYNCED)).map(|file| Self(Arc::new(file)))
    }

    /// The stored number. `None` if there is none, or if the file itself is damaged.
    pub(crate) fn get(&self) -> Option<u64> {
        let (mut number, mut inverse) = ([0; 8], [0; 8]);
        self.0.read_exact_at(&mut number, 0).ok()?;
        self.0.read_exact_at(&mut inverse, 8).ok()?;
        let (number, inverse) = (u64::from_le_bytes(number), u64::from_le_bytes(inverse));
        (number == !inverse).then_some(number)
    }

    /// Stores a number, together with its inverse as a checksum. An error is ignored: the next sync stores a
    /// greater number, and until then, the old number is still correct.
    pub(crate) fn set(&self, number: u64) {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&number.to_le_bytes());
        bytes[8..].copy_from_slice(&(!number).to_le_bytes());
        let _ = self.0.write_all_at(&bytes, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_kept_and_a_damaged_one_is_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let synced = SyncedNumber::open(folder.path()).unwrap();
        assert_eq!(synced.get(), None);
        synced.set(7);
        synced.set(1 << 40);
        assert_eq!(SyncedNumber::open(folder.path()).unwrap().get(), Some(1 << 40));
        synced.0.write_all_at(&[1], 3).unwrap();
        assert_eq!(synced.get(), None);
    }
}
