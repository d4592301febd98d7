//! Compiled modules on disk, so that a restarted node need not compile them again.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use wasmer::sys::NativeEngineExt;
use wasmer::{Engine, Module};

/// The length of the checksum before each compiled module.
const CHECKSUM_BYTES: usize = 32;

/// The maximum size of all compiled modules on disk. It has room for hundreds of usual modules, and for several of the
/// largest ones. A module that was removed is compiled again when it is needed.
const STORED_BYTES_MAX: u64 = 1 << 30;

/// The space that must stay free after a module is stored. The cache shares its disk with the database, which refuses
/// changes below 128 MiB and needs that reserve to free space. The rest is a margin for other writes at the same time.
const KEPT_FREE_BYTES: u64 = 256 << 20;

/// A folder of modules that were compiled with the same compiler, target and instruction prices.
pub(crate) struct ModuleCache {
    folder: PathBuf,
}

impl ModuleCache {
    /// Creates a cache in a subfolder of `folder`, with one subfolder for each `kind`. `kind` must describe everything
    /// on which the compiled code depends, except for the module itself.
    pub(crate) fn new(folder: &Path, kind: &str) -> Self {
        Self { folder: folder.join(&blake3::hash(kind.as_bytes()).to_hex()[..16]) }
    }

    /// Loads a compiled module with its Wasmer engine. `None` if it is missing or damaged.
    pub(crate) fn load(&self, hash: &blake3::Hash) -> Option<(Engine, Module)> {
        let path = self.path(hash);
        let bytes = fs::read(&path).ok()?;
        let (checksum, code) = bytes.split_at_checked(CHECKSUM_BYTES)?;
        if blake3::hash(code).as_bytes() != checksum {
            tracing::warn!(path = %path.display(), "a compiled module is damaged, so it is compiled again");
            return None;
        }
        let engine = Engine::headless();
        #[expect(unsafe_code, reason = "the library cannot check compiled code")]
        // SAFETY: The compiled code came from this compiler for this target, because the name of the folder depends on
        // both. The checksum shows that it has not changed since. Only the user of the node can write into the folder,
        // and this user can also replace the node itself.
        let module = unsafe { Module::deserialize(&engine, code) };
        match module {
            Ok(module) => {
                mark_used(&path);
                Some((engine, module))
            }
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "a compiled module cannot be loaded, so it is compiled again");
                None
            }
        }
    }

    /// Stores a compiled module, and removes old ones if there are too many. If it cannot be stored, for example
    /// because the disk is full, the next start compiles it again.
    pub(crate) fn store(&self, hash: &blake3::Hash, module: &Module) {
        let path = self.path(hash);
        let stored = module.serialize().map_err(|error| error.to_string());
        let stored =
            stored.and_then(|code| write(&path, &code, KEPT_FREE_BYTES).map_err(|error| error.to_string()));
        if let Err(reason) = stored {
            tracing::warn!(path = %path.display(), reason, "a compiled module cannot be stored");
        }
        // Modules of earlier compilers and settings are in sibling folders, and count towards the limit.
        if let Some(all) = self.folder.parent() {
            remove_oldest(all, STORED_BYTES_MAX);
        }
    }

    fn path(&self, hash: &blake3::Hash) -> PathBuf {
        self.folder.join(hash.to_hex().as_str())
    }
}

/// Writes a file so that no reader sees an incomplete one. Fails if less than `kept_free` bytes would stay free.
fn write(path: &Path, code: &[u8], kept_free: u64) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
        if free_bytes(folder).is_some_and(|free| free.saturating_sub(code.len() as u64) < kept_free) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is nearly full"));
        }
    }
    let unfinished = path.with_extension(format!("{}.part", std::process::id()));
    let checksum = blake3::hash(code);
    let written = fs::write(&unfinished, [&checksum.as_bytes()[..], code].concat());
    written.and_then(|()| fs::rename(&unfinished, path)).inspect_err(|_| drop(fs::remove_file(&unfinished)))
}

/// The free space on the file system of `folder`, if it is known.
#[cfg(target_os = "linux")]
fn free_bytes(folder: &Path) -> Option<u64> {
    rustix::fs::statvfs(folder).ok().map(|found| found.f_bavail.saturating_mul(found.f_frsize))
}

#[cfg(not(target_os = "linux"))]
const fn free_bytes(_: &Path) -> Option<u64> {
    None
}

/// Sets the modification time of a module's file to now. Eviction treats this time as the time of last use.
fn mark_used(path: &Path) {
    let file = fs::File::options().append(true).open(path);
    if let Err(error) = file.and_then(|file| file.set_modified(SystemTime::now())) {
        tracing::debug!(path = %path.display(), %error, "the last use of a compiled module cannot be recorded");
    }
}

/// Removes the least recently used modules until the rest take at most `bytes_max`. `all` has one subfolder
/// for each kind of module.
fn remove_oldest(all: &Path, bytes_max: u64) {
    let kinds = fs::read_dir(all).into_iter().flatten().flatten();
    let files = kinds.filter_map(|kind| fs::read_dir(kind.path()).ok()).flatten().flatten();
    let module = |file: fs::DirEntry| {
        let metadata = file.metadata().ok()?;
        Some((metadata.modified().ok()?, metadata.len(), file.path()))
    };
    let mut modules: Vec<(SystemTime, u64, PathBuf)> = files.filter_map(module).collect();
    modules.sort_unstable();
    let mut stored: u64 = modules.iter().map(|(_, bytes, _)| bytes).sum();
    for (_, bytes, path) in modules {
        if stored <= bytes_max {
            return;
        }
        match fs::remove_file(&path) {
            Ok(()) => stored -= bytes,
            Err(error) => {
                tracing::debug!(path = %path.display(), %error, "an old compiled module cannot be removed");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn a_module_does_not_take_the_reserve_of_the_disk() {
        let folder = tempfile::tempdir().unwrap();
        let refused = write(&folder.path().join("a"), &[0; 68], u64::MAX).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }

    #[test]
    fn the_modules_that_were_not_used_for_the_longest_time_are_removed() {
        let all = tempfile::tempdir().unwrap();
        let paths = ["old/a", "old/b", "new/c"].map(|name| all.path().join(name));
        for (path, age_s) in paths.iter().zip([30, 20, 10]) {
            write(path, &[0; 68], 0).unwrap();
            let file = fs::File::options().append(true).open(path).unwrap();
            file.set_modified(SystemTime::now() - Duration::from_secs(age_s)).unwrap();
        }
        let remaining = || paths.each_ref().map(|path| path.exists());
        remove_oldest(all.path(), 300);
        assert_eq!(remaining(), [true; 3], "each has 100 bytes with its checksum");
        mark_used(&paths[0]);
        remove_oldest(all.path(), 299);
        assert_eq!(remaining(), [true, false, true]);
        remove_oldest(all.path(), 100);
        assert_eq!(remaining(), [true, false, false]);
    }
}
