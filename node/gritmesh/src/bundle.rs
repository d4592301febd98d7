//! Bundles: what a deployment sends to the cluster.
//!
//! A bundle contains one WebAssembly module with actor types, and the files that belong to it. It comes as a
//! single module, as a folder, or as an archive. The cluster stores an archive whose bytes depend only on the
//! content, so the same bundle always has the same hash.
//!
//! Anyone who may deploy can send any bytes. So [`files`] limits the number, size and paths of the files,
//! whatever form the bundle has.

mod archive;
mod error;
mod files;
mod folder;
mod manifest;
mod web;

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use gritmesh_actor::ActorEnvironment;
use gritmesh_wasm_host::GuestOptions;

pub(crate) use error::BundleError;
pub(crate) use files::BUNDLE_BYTES_MAX;
pub(crate) use web::{DownloadError, download};

use crate::config::Limits;
use files::BundleFiles;
use manifest::{MANIFEST, Manifest};

/// The bytes at the beginning of every WebAssembly module.
const MODULE_START: &[u8] = b"\0asm";

/// The path in the bundle for a module that comes without a folder.
const ONLY_MODULE: &str = "module.wasm";

/// One version of an application's actor types: the manifest, the WebAssembly module, and the files that the
/// manifest lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Bundle {
    manifest: Manifest,
    /// The path of the module.
    module: String,
    files: BundleFiles,
}

impl Bundle {
    /// Reads a module or an archive.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, BundleError> {
        if !bytes.starts_with(MODULE_START) {
            return Self::new(archive::unpack(bytes)?);
        }
        let mut files = BundleFiles::default();
        files.insert(ONLY_MODULE, bytes.to_vec())?;
        Self::new(files)
    }

    /// Reads a module, an archive or a folder from the disk.
    pub(crate) fn from_path(path: &Path) -> Result<Self, BundleError> {
        BundleContent::at(path)?.read()
    }

    fn new(mut files: BundleFiles) -> Result<Self, BundleError> {
        let manifest = match files.get(MANIFEST) {
            Some(text) => Manifest::parse(text)?,
            None => Manifest::default(),
        };
        let module = match &manifest.module {
            Some(path) => path.clone(),
            None => files.only_module()?,
        };
        files.keep(|path| path == MANIFEST || path == module || manifest.lists(path));
        match files.get(&module) {
            None => Err(BundleError::Missing { path: module }),
            Some(content) if !content.starts_with(MODULE_START) => {
                Err(BundleError::NotAModule { path: module })
            }
            Some(_) => Ok(Self { manifest, module, files }),
        }
    }

    /// The name in `gritmesh.toml`.
    pub(crate) fn name(&self) -> Option<&str> {
        self.manifest.name.as_deref()
    }

    /// The version in `gritmesh.toml`.
    pub(crate) fn version(&self) -> Option<&str> {
        self.manifest.version.as_deref()
    }

    /// Whether `gritmesh.toml` lets the bundle replace actor types that are compiled into the nodes or that belong to
    /// another bundle.
    pub(crate) const fn takes_over(&self) -> bool {
        self.manifest.take_over
    }

    /// The WebAssembly module.
    pub(crate) fn module(&self) -> &[u8] {
        self.files.get(&self.module).expect("`new` has found the module")
    }

    /// The variables, assets and limits for the module's handlers. Secrets are left out: each node adds its own.
    pub(crate) fn options(&self) -> GuestOptions {
        let Manifest { env, limits, types, .. } = &self.manifest;
        let mut environment = ActorEnvironment::new();
        for (name, value) in env {
            environment = environment.with_variable(name, value);
        }
        for (path, content) in self.files.iter().filter(|(path, _)| self.manifest.lists(path)) {
            environment = environment.with_asset(path, content);
        }
        let type_limits = types.iter().map(|(name, of_type)| (name.clone(), of_type.limits.of_guest()));
        GuestOptions { environment, limits: limits.of_guest(), type_limits: type_limits.collect() }
    }

    /// Checks that the bundle's limits do not exceed the limits of the node.
    pub(crate) fn check_limits(&self, node: &Limits) -> Result<(), BundleError> {
        self.manifest.check_limits(node)
    }

    /// The names of the variables whose values are secret.
    pub(crate) fn secrets(&self) -> &[String] {
        &self.manifest.secrets
    }

    /// Returns the archive that the cluster stores.
    pub(crate) fn to_archive(&self) -> Vec<u8> {
        archive::pack(&self.files)
    }
}

/// A bundle that is not parsed yet.
#[derive(Debug)]
pub(crate) enum BundleContent {
    /// A module or an archive.
    Bytes(Vec<u8>),
    /// A folder on this machine.
    Folder(PathBuf),
}

impl BundleContent {
    /// Reads the file at a path. If it is a folder, its files are read later.
    pub(crate) fn at(path: &Path) -> Result<Self, BundleError> {
        let unreadable = |source| BundleError::Unreadable { path: path.display().to_string(), source };
        let metadata = path.metadata().map_err(unreadable)?;
        if metadata.is_dir() {
            return Ok(Self::Folder(path.to_owned()));
        }
        // Reading a device or a pipe might never end.
        if !metadata.is_file() {
            return Err(BundleError::NotAFile { path: path.display().to_string() });
        }
        let mut bytes = Vec::new();
        let file = File::open(path).map_err(unreadable)?;
        file.take(BUNDLE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).map_err(unreadable)?;
        match bytes.len() > BUNDLE_BYTES_MAX {
            true => Err(BundleError::TooLarge),
            false => Ok(Self::Bytes(bytes)),
        }
    }

    /// Reads a bundle that is to be deployed. Only such a bundle must have all its assets: one that the cluster has
    /// already accepted must still load.
    pub(crate) fn read(&self) -> Result<Bundle, BundleError> {
        let bundle = match self {
            Self::Bytes(bytes) => Bundle::from_bytes(bytes)?,
            Self::Folder(path) => Bundle::new(folder::read(path)?)?,
        };
        bundle.manifest.check_assets(&bundle.files)?;
        Ok(bundle)
    }
}

#[cfg(test)]
mod tests;
