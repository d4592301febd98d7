//! Bundles as folders on the disk.
//!
//! Only the manifest, the module and the listed assets are read. The folder of a project also contains its
//! source code and all results of its builds.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::path::Path;

use super::error::BundleError;
use super::files::{BundleFiles, checked};
use super::manifest::{MANIFEST, Manifest};

pub(super) fn read(folder: &Path) -> Result<BundleFiles, BundleError> {
    let mut reader = FolderReader { folder, files: BundleFiles::default() };
    let manifest = match folder.join(MANIFEST).exists() {
        true => {
            reader.add(MANIFEST)?;
            Manifest::parse(reader.files.get(MANIFEST).unwrap_or_default())?
        }
        false => Manifest::default(),
    };
    match &manifest.module {
        Some(module) => reader.add(module)?,
        None => reader.add_modules()?,
    }
    for asset in &manifest.assets {
        // The file may already have been added: as the module, or as part of another asset.
        if reader.files.get(asset).is_none() {
            reader.add(asset)?;
        }
    }
    Ok(reader.files)
}

struct FolderReader<'a> {
    folder: &'a Path,
    files: BundleFiles,
}

impl FolderReader<'_> {
    /// Adds all modules at the top of the folder.
    fn add_modules(&mut self) -> Result<(), BundleError> {
        for name in self.names("")? {
            if Path::new(&name).extension() == Some(OsStr::new("wasm")) {
                self.add(&name)?;
            }
        }
        Ok(())
    }

    /// Adds a file, or all files in a folder.
    fn add(&mut self, path: &str) -> Result<(), BundleError> {
        let metadata = self.metadata(path)?;
        if metadata.is_file() {
            return self.add_file(path);
        }
        if !metadata.is_dir() {
            return Err(BundleError::Link { path: path.to_owned() });
        }
        for name in self.names(path)? {
            let inner = checked(&format!("{path}/{name}"))?;
            if self.files.get(&inner).is_none() {
                self.add(&inner)?;
            }
        }
        Ok(())
    }

    fn add_file(&mut self, path: &str) -> Result<(), BundleError> {
        let (mut content, room) = (Vec::new(), self.files.room() as u64);
        let file = File::open(self.folder.join(path)).map_err(|source| unreadable(path, source))?;
        file.take(room + 1).read_to_end(&mut content).map_err(|source| unreadable(path, source))?;
        self.files.insert(path, content)
    }

    /// Returns the metadata of the file or folder at a path. Refuses a path through a link, because it may
    /// lead out of the bundle's folder.
    fn metadata(&self, path: &str) -> Result<Metadata, BundleError> {
        for (end, _) in path.match_indices('/') {
            let parent = fs::symlink_metadata(self.folder.join(&path[..end]));
            if parent.is_ok_and(|parent| parent.is_symlink()) {
                return Err(BundleError::Link { path: path[..end].to_owned() });
            }
        }
        match fs::symlink_metadata(self.folder.join(path)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(BundleError::Missing { path: path.to_owned() })
            }
            found => found.map_err(|source| unreadable(path, source)),
        }
    }

    /// The names in a folder.
    fn names(&self, path: &str) -> Result<Vec<String>, BundleError> {
        let entries = fs::read_dir(self.folder.join(path)).map_err(|source| unreadable(path, source))?;
        let mut names = Vec::new();
        for entry in entries {
            let name = entry.map_err(|source| unreadable(path, source))?.file_name();
            let name = name
                .into_string()
                .map_err(|name| BundleError::Path { path: format!("{path}/{}", name.to_string_lossy()) })?;
            names.push(name);
        }
        names.sort();
        Ok(names)
    }
}

fn unreadable(path: &str, source: io::Error) -> BundleError {
    BundleError::Unreadable { path: path.to_owned(), source }
}
