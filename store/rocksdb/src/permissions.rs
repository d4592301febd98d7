//! File permissions: only the node's user may access the data directory.
//!
//! **Problem.** The records contain the data of actors, but RocksDB creates files that every user can read.
//!
//! **Design.** The node creates its files for the owner only, and the binary sets a umask that RocksDB respects. Files
//! may still be readable by other users: after an earlier version has run, an archive was unpacked, or an orchestrator
//! has opened the volume to a group. So each start removes the permissions of other users from all files that a node
//! writes. If a file belongs to another user, the start fails, and the error names the command that solves the problem.
//! Only the directory itself may belong to another user, like the root of a mounted volume. The permissions of its
//! content protect the data in this case. The cache of compiled modules may be a volume of its own, so it never prevents a start.
//!
//! **Deliberately absent.** Files that the node has not written, and the targets of symbolic links.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use crate::layout::{IDENTITY, MODULES};
use crate::open_error::OpenError;

/// The permission bits of the file's group and of all other users. The node removes them.
const OTHERS: u32 = 0o077;
const OTHERS_WRITE: u32 = 0o022;
const DIRECTORY_MODE: u32 = 0o700;

/// Creates a directory and its missing parents.
pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(path)
}

/// Removes all permissions of other users from a node's files.
pub(crate) fn restrict(directory: &Path, database: &Path) -> Result<(), OpenError> {
    // The warning below is needed only if other users had access to the directory itself. Otherwise they could not read
    // its files, regardless of the files' modes. If the directory's mode cannot be changed, it belongs to another user,
    // and counts as accessible.
    let was_open = revoke(directory).unwrap_or(true);
    let mut tightened = u64::from(was_open);
    let identity = directory.join(IDENTITY);
    for path in [database, &identity] {
        tightened += revoke_or_fail(path)?;
    }
    tightened += restrict_content(database)?;
    tightened += u64::from(close_modules(&directory.join(MODULES)));
    if was_open && tightened > 1 {
        let path = directory.display();
        tracing::warn!(%path, tightened, "other users could read the data directory: their permissions have been removed");
    }
    Ok(())
}

/// Closes the folder of compiled modules, because a user who can write one can run any code as the node. Returns
/// whether it was open.
fn close_modules(path: &Path) -> bool {
    let Ok(found) = fs::metadata(path) else { return false };
    let is_closed = !path.is_symlink() && revoke(path).unwrap_or(false);
    if !is_closed && found.permissions().mode() & OTHERS_WRITE != 0 {
        let path = path.display();
        tracing::warn!(%path, "other users can replace compiled modules: give the folder to the node's user alone");
    }
    is_closed
}

/// Removes all permissions of other users from the content of a directory, including subdirectories.
fn restrict_content(directory: &Path) -> Result<u64, OpenError> {
    let failed = |source| OpenError::directory(directory, source);
    let mut tightened = 0;
    for entry in fs::read_dir(directory).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let kind = entry.file_type().map_err(failed)?;
        if kind.is_symlink() {
            continue;
        }
        tightened += revoke_or_fail(&entry.path())?;
        if kind.is_dir() {
            tightened += restrict_content(&entry.path())?;
        }
    }
    Ok(tightened)
}

fn revoke_or_fail(path: &Path) -> Result<u64, OpenError> {
    match revoke(path) {
        Ok(closed) => Ok(u64::from(closed)),
        // RocksDB may delete files at the same time, so a missing file is not an error.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        Err(_) => Err(OpenError::Exposed { path: path.to_owned() }),
    }
}

/// Removes all permissions of users other than the owner. Returns whether there were any.
fn revoke(path: &Path) -> io::Result<bool> {
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & OTHERS == 0 {
        return Ok(false);
    }
    fs::set_permissions(path, Permissions::from_mode(mode & !OTHERS))?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn only_permissions_of_other_users_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("above/data");
        let database = data.join("database");
        create_directory(&database.join("incoming")).unwrap();
        assert_eq!([mode(&folder.path().join("above")), mode(&database)], [0o700; 2]);
        let files = ["identity.key", "database/CURRENT", "database/incoming/log", "somebody's"];
        for (file, given) in files.iter().zip([0o660, 0o644, 0o600, 0o644]) {
            fs::write(data.join(file), "x").unwrap();
            fs::set_permissions(data.join(file), Permissions::from_mode(given)).unwrap();
        }
        let outside = folder.path().join("outside");
        fs::write(&outside, "x").unwrap();
        fs::set_permissions(&outside, Permissions::from_mode(0o644)).unwrap();
        std::os::unix::fs::symlink(&outside, database.join("link")).unwrap();
        for path in [&data, &database] {
            fs::set_permissions(path, Permissions::from_mode(0o2755)).unwrap();
        }
        restrict(&data, &database).unwrap();
        assert_eq!(files.map(|file| mode(&data.join(file))), [0o600, 0o600, 0o600, 0o644]);
        assert_eq!([mode(&data), mode(&database), mode(&outside)], [0o2700, 0o2700, 0o644]);
        fs::remove_file(data.join("identity.key")).unwrap();
        restrict(&data, &database).unwrap();
    }

    #[test]
    fn the_folder_of_compiled_modules_is_closed_unless_it_is_a_link() {
        let folder = tempfile::tempdir().unwrap();
        let (data, database) = (folder.path(), folder.path().join("database"));
        let (modules, shared) = (data.join(MODULES), data.join("shared"));
        for path in [&database, &modules, &shared] {
            create_directory(path).unwrap();
            fs::set_permissions(path, Permissions::from_mode(0o770)).unwrap();
        }
        restrict(data, &database).unwrap();
        assert_eq!(mode(&modules), 0o700);
        fs::remove_dir(&modules).unwrap();
        std::os::unix::fs::symlink(&shared, &modules).unwrap();
        restrict(data, &database).unwrap();
        assert_eq!(mode(&shared), 0o770);
    }
}
