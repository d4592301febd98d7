//! Opens the database of a data directory. Fails if another program or a later version wrote it, or if it is
//! found to be damaged.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use gritmesh_runtime::{Change, Table};
use rocksdb::{Cache, DB, IteratorMode, WriteBatch, WriteOptions};

use crate::budget::Options;
use crate::layout::{FORMAT, FORMAT_KEY};
use crate::legacy::Legacy;
use crate::open_error::OpenError;
use crate::space::{WriteKind, free_bytes};
use crate::synced::{SYNCED, SyncedNumber};
use crate::writer::add;
use crate::{directory, ingest, options, permissions, snapshot, starts};

/// An open database in the current format.
pub(crate) struct Opened {
    pub(crate) database: Arc<DB>,
    /// The options of the open database. RocksDB stores its counters in them.
    pub(crate) options: rocksdb::Options,
    pub(crate) path: PathBuf,
    pub(crate) synced: SyncedNumber,
}

pub(crate) fn open(directory: &Path, tables: &[Table], wanted: &Options) -> Result<Opened, OpenError> {
    let (path, exists) = directory::prepare(directory)?;
    // A new node needs its full reserve of free space. An existing node may start with less, so that it can be
    // queried and repaired.
    let kind = if exists { WriteKind::Change } else { WriteKind::Bulk };
    let needed = kind.leaves(wanted.reserve_bytes);
    // A crash may have left large unfinished files, which opening the database removes. So an existing database is
    // refused only afterwards.
    let lacks_space = free_bytes(directory) < needed;
    if lacks_space && !exists {
        return Err(OpenError::full(directory, needed));
    }
    // This check comes first, because RocksDB deletes the files that its manifest does not name.
    let last_start = starts::last(directory, &path)?;
    if exists {
        check_tables(directory, &path, tables)?;
    }
    let database_options = options::database(wanted);
    let cache = Cache::new_lru_cache(wanted.cache_bytes);
    let families = tables.iter().map(|table| (table.as_str(), options::table(*table, &cache)));
    let database = DB::open_cf_with_opts(&database_options, &path, families).map_err(|error| {
        // A failed attempt loses nothing. Without space, RocksDB's error may name another cause.
        if lacks_space {
            OpenError::full(directory, needed)
        } else {
            OpenError::of_database(directory, &error)
        }
    })?;
    starts::count(&path, last_start);
    let synced = SyncedNumber::open(&path).map_err(|source| OpenError::directory(&path, source))?;
    if !exists {
        // The file with the number of the last synced change may be left from a deleted database, so the
        // number is reset.
        synced.set(0);
    } else if synced.get().is_some_and(|number| database.latest_sequence_number() < number) {
        // RocksDB has already discarded the log behind the damage. Checking first would read the log twice at each start.
        return Err(OpenError::Journal { directory: directory.to_owned(), synced: path.join(SYNCED) });
    }
    ensure_format(&database, tables, directory)?;
    ingest::remove_leftovers(&database).map_err(|source| OpenError::directory(directory, source))?;
    if lacks_space && free_bytes(directory) < needed {
        return Err(OpenError::full(directory, needed));
    }
    permissions::restrict(directory, &path)?;
    Ok(Opened { database: Arc::new(database), options: database_options, path, synced })
}

/// Rejects a database that belongs to another program or a later version. Without this check, RocksDB would open and
/// change it.
fn check_tables(directory: &Path, path: &Path, tables: &[Table]) -> Result<(), OpenError> {
    let failed = |error| OpenError::of_database(directory, &error);
    let found = DB::list_cf(&rocksdb::Options::default(), path).map_err(failed)?;
    let ours = |name: &str| tables.iter().any(|table| table.as_str() == name);
    let unknown = found.iter().find(|name| *name != rocksdb::DEFAULT_COLUMN_FAMILY_NAME && !ours(name));
    let node = Table::NODE.as_str();
    let has_node = found.iter().any(|name| name == node);
    if unknown.is_none() && has_node {
        return Ok(());
    }
    let families = has_node.then_some(node);
    let database = DB::open_cf_for_read_only(&options::read_only(), path, families, false);
    let database = database.map_err(failed)?;
    if has_node && let Some(format) = read_format(&database, directory)? {
        // The database has unknown tables, so this version cannot open it regardless of the format number.
        return Err(OpenError::Newer { directory: directory.to_owned(), format });
    }
    match unknown {
        Some(name) => Err(OpenError::Foreign { directory: directory.to_owned(), found: name.clone() }),
        // A first start that was interrupted leaves a database without tables and records. It can be used.
        None if database.iterator(IteratorMode::Start).next().is_none() => Ok(()),
        None => Err(foreign_database(directory)),
    }
}

fn foreign_database(directory: &Path) -> OpenError {
    OpenError::Foreign { directory: directory.to_owned(), found: "another database".into() }
}

fn read_format(database: &DB, directory: &Path) -> Result<Option<u32>, OpenError> {
    let found = snapshot::get(database, database, Table::NODE, FORMAT_KEY)
        .map_err(|error| OpenError::of_disk(directory, error))?;
    let Some(bytes) = found else { return Ok(None) };
    let number = bytes.try_into().map(u32::from_le_bytes).ok().filter(|number| *number > 0);
    let damaged =
        || OpenError::Corrupt { directory: directory.to_owned(), detail: "the record of its format".into() };
    number.ok_or_else(damaged).map(Some)
}

fn ensure_format(database: &DB, tables: &[Table], directory: &Path) -> Result<(), OpenError> {
    match read_format(database, directory)? {
        Some(FORMAT) => {
            // The files of the previous release remain if a start was interrupted after it had migrated them.
            Legacy::remove_all(directory)
        }
        Some(format) => Err(OpenError::Newer { directory: directory.to_owned(), format }),
        None if !is_empty(database, tables) => Err(foreign_database(directory)),
        None => {
            let mut records = Legacy::read(directory)?;
            records.push(Change::put(Table::NODE, FORMAT_KEY, FORMAT.to_le_bytes()));
            write_first(database, tables, &records)
                .map_err(|error| OpenError::of_database(directory, &error))?;
            Legacy::remove_all(directory)
        }
    }
}

fn is_empty(database: &DB, tables: &[Table]) -> bool {
    tables.iter().all(|table| {
        let family = snapshot::family(database, *table);
        database.iterator_cf(family, IteratorMode::Start).next().is_none()
    })
}

fn write_first(database: &DB, tables: &[Table], records: &[Change]) -> Result<(), rocksdb::Error> {
    let mut batch = WriteBatch::default();
    let families = snapshot::families(database, tables);
    records.iter().for_each(|change| add(&mut batch, &families, change));
    let mut options = WriteOptions::default();
    options.set_sync(true);
    database.write_opt(batch, &options)
}
