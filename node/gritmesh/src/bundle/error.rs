//! Why a bundle cannot be read.

use std::io;

use super::files::{BUNDLE_BYTES_MAX, FILES_MAX, PATH_BYTES_MAX};

/// Why a bundle cannot be read. Each message says what to change.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BundleError {
    #[error("cannot read `{path}`: {source}")]
    Unreadable { path: String, source: io::Error },
    #[error("`{path}` is neither a file nor a folder")]
    NotAFile { path: String },
    #[error("this is neither a WebAssembly module nor an archive: pack a folder with `tar czf`")]
    UnknownFormat,
    #[error("the archive is damaged: {0}")]
    Damaged(io::Error),
    #[error("a bundle has at most {} MiB when it is unpacked", BUNDLE_BYTES_MAX >> 20)]
    TooLarge,
    #[error("a bundle has at most {FILES_MAX} files: list fewer in `assets`")]
    TooManyFiles,
    #[error(
        "`{path}` is not a path in a bundle: it must stay in the folder of `gritmesh.toml`, and have at \
         most {PATH_BYTES_MAX} bytes"
    )]
    Path { path: String },
    #[error("`{path}` is a link or a device: a bundle contains only files")]
    Link { path: String },
    #[error("`{path}` is in the archive twice")]
    Twice { path: String },
    #[error("`gritmesh.toml` is invalid: {0}")]
    Manifest(String),
    #[error(
        "`{key}` in `gritmesh.toml` is {wanted}, and the node allows only {allowed}: lower it, or raise the setting \
         `{setting}` of all nodes"
    )]
    Limit { key: String, wanted: String, setting: &'static str, allowed: String },
    #[error("the bundle has no file `{path}`, which `gritmesh.toml` names; was it built?")]
    Missing { path: String },
    #[error("`{path}` is not a WebAssembly module")]
    NotAModule { path: String },
    #[error("the bundle has {count} `.wasm` files at the top: name one as `module` in `gritmesh.toml`")]
    Module { count: usize },
}
