//! The files of a bundle, and their limits.

use std::collections::BTreeMap;

use super::error::BundleError;

/// Maximum total size of a bundle's files. A limit is needed because a node unpacks a bundle in memory. Rust modules
/// rarely have more than a few megabytes.
pub(crate) const BUNDLE_BYTES_MAX: usize = 64 << 20;

/// Maximum number of files in a bundle. Without this limit, a small archive could contain a million empty files.
pub(super) const FILES_MAX: usize = 1000;

/// Longest path in a bundle. Most file systems have the same limit for a name.
pub(super) const PATH_BYTES_MAX: usize = 255;

/// The file name extension of WebAssembly modules.
const MODULE_ENDING: &str = ".wasm";

/// Files by their paths, which use `/` and begin at the top of the bundle.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct BundleFiles {
    files: BTreeMap<String, Vec<u8>>,
    bytes: usize,
}

impl BundleFiles {
    /// Adds a file.
    pub(super) fn insert(&mut self, path: &str, content: Vec<u8>) -> Result<(), BundleError> {
        let path = checked(path)?;
        if self.files.contains_key(&path) {
            return Err(BundleError::Twice { path });
        }
        if self.files.len() == FILES_MAX {
            return Err(BundleError::TooManyFiles);
        }
        self.bytes += content.len();
        if self.bytes > BUNDLE_BYTES_MAX {
            return Err(BundleError::TooLarge);
        }
        self.files.insert(path, content);
        Ok(())
    }

    pub(super) fn get(&self, path: &str) -> Option<&[u8]> {
        self.files.get(path).map(Vec::as_slice)
    }

    /// The number of bytes that can still be added before the bundle reaches its size limit.
    pub(super) const fn room(&self) -> usize {
        BUNDLE_BYTES_MAX - self.bytes
    }

    /// Returns the path of the module in the bundle's root folder, if there is exactly one.
    pub(super) fn only_module(&self) -> Result<String, BundleError> {
        let is_module = |path: &&String| path.ends_with(MODULE_ENDING) && !path.contains('/');
        let modules: Vec<&String> = self.files.keys().filter(is_module).collect();
        match modules[..] {
            [module] => Ok(module.clone()),
            _ => Err(BundleError::Module { count: modules.len() }),
        }
    }

    /// Removes the files that are not needed.
    pub(super) fn keep(&mut self, is_needed: impl Fn(&str) -> bool) {
        self.files.retain(|path, _| is_needed(path));
        self.bytes = self.files.values().map(Vec::len).sum();
    }

    /// If all files are in the same top-level folder, removes that folder from their paths. An archive of a folder
    /// often contains the folder itself.
    pub(super) fn without_common_folder(self) -> Self {
        let folder = |path: &String| path.split_once('/').map(|(folder, _)| folder.to_owned());
        let Some(common) = self.files.keys().next().and_then(folder) else { return self };
        if !self.files.keys().all(|path| folder(path).as_ref() == Some(&common)) {
            return self;
        }
        let moved = |(path, content): (String, Vec<u8>)| (path[common.len() + 1..].to_owned(), content);
        Self { files: self.files.into_iter().map(moved).collect(), bytes: self.bytes }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.files.iter().map(|(path, content)| (path.as_str(), content.as_slice()))
    }
}

/// Returns the canonical form of a path. Refuses a path that leads out of the bundle.
pub(super) fn checked(path: &str) -> Result<String, BundleError> {
    let parts = path.split('/').filter(|part| !matches!(*part, "" | "."));
    // A path in an archive can have millions of parts. Such a path is too long anyway.
    let parts: Vec<&str> = parts.take(PATH_BYTES_MAX).collect();
    let is_strange = |c: char| c.is_control() || c == '\\';
    let is_valid = !path.starts_with('/')
        && !path.chars().any(is_strange)
        && !parts.is_empty()
        && !parts.contains(&"..")
        && path.len() <= PATH_BYTES_MAX;
    match is_valid {
        true => Ok(parts.join("/")),
        false => Err(BundleError::Path { path: path.chars().take(PATH_BYTES_MAX).collect() }),
    }
}
