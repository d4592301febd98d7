//! Checks and prepares the data directory before a database is opened in it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::layout::{DATABASE, IDENTITY, KEPT_FOLDERS};
use crate::legacy::Legacy;
use crate::open_error::OpenError;
use crate::permissions;

/// The file by which RocksDB recognises a database. RocksDB writes this file last when it creates a database.
const CURRENT: &str = "CURRENT";

/// A folder that every new ext4 file system contains.
const LOST_AND_FOUND: &str = "lost+found";

/// Creates the directory if it is missing. Returns the path of the database, and whether the database exists.
/// Refuses a directory with files of another program, and leaves it unchanged.
pub(crate) fn prepare(directory: &Path) -> Result<(PathBuf, bool), OpenError> {
    let failed = |source| OpenError::directory(directory, source);
    permissions::create_directory(directory).map_err(failed)?;
    let path = directory.join(DATABASE);
    let exists = path.join(CURRENT).is_file();
    if !exists {
        if let Some(found) = foreign_file(directory).map_err(failed)? {
            return Err(OpenError::Foreign { directory: directory.to_owned(), found });
        }
        permissions::create_directory(&path).map_err(failed)?;
        if let Some(found) = orphaned_file(&path).map_err(failed)? {
            let detail = format!("`{CURRENT}` is missing, but `{found}` exists");
            return Err(OpenError::Corrupt { directory: directory.to_owned(), detail });
        }
    }
    Ok((path, exists))
}

/// Returns the name of a file that belongs to another program. `None` if there is no such file, or if a node has
/// already used the directory.
fn foreign_file(directory: &Path) -> io::Result<Option<String>> {
    if directory.join(IDENTITY).is_file() || Legacy::is_in(directory) {
        return Ok(None);
    }
    let is_kept = |name: &str| KEPT_FOLDERS.contains(&name) && directory.join(name).is_dir();
    // A first start that was interrupted leaves the database's folder without a database, so this folder is
    // allowed.
    first_name(directory, |name| name != LOST_AND_FOUND && name != DATABASE && !is_kept(name))
}

/// Finds a data file in a database folder that lacks the file [`CURRENT`]. RocksDB would consider such a folder empty,
/// and create a new database in it.
fn orphaned_file(database: &Path) -> io::Result<Option<String>> {
    first_name(database, |name| name.ends_with(".sst") || name.ends_with(".log"))
}

/// The alphabetically first name in a directory that matches.
fn first_name(directory: &Path, is_match: impl Fn(&str) -> bool) -> io::Result<Option<String>> {
    let mut first: Option<String> = None;
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if is_match(&name) && first.as_ref().is_none_or(|first| name < *first) {
            first = Some(name);
        }
    }
    Ok(first)
}
