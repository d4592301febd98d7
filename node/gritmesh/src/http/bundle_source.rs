//! Reads the bundle that a request names: a file of this machine, a file of a web server, or a large object.

use std::path::PathBuf;
use std::sync::Arc;

use gritmesh_core::{LargeObjects, ObjectId};
use sha2::{Digest, Sha256};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use url::Url;

use super::objects::object_id;
use super::problem::{HttpCode, Problem, bad_request};
use crate::bundle::{BUNDLE_BYTES_MAX, Bundle, BundleContent, BundleError, DownloadError, download};

/// The accepted forms of a source.
const FORMS: &str = "`source` is a URL: `file:///PATH` on the node's machine, `https://HOST/PATH`, or `grit://ID` of a \
                     large object";

/// Number of hexadecimal digits of a SHA-256 hash.
const SHA256_DIGITS: usize = 64;

/// The location of a bundle.
#[derive(Debug)]
pub(super) enum BundleSource {
    /// A module, an archive or a folder on this machine.
    File(PathBuf),
    /// A module or an archive on a web server.
    Web(Url),
    /// A module or an archive that is stored as a large object.
    Object(ObjectId),
}

impl BundleSource {
    pub(super) fn parse(text: &str) -> Result<Self, Problem> {
        let url = Url::parse(text).map_err(|_| bad_request(FORMS))?;
        match url.scheme() {
            "file" => url.to_file_path().map(Self::File).map_err(|()| bad_request(FORMS)),
            "https" => Ok(Self::Web(url)),
            "grit" => object_id(url.host_str().unwrap_or_default()).map(Self::Object),
            _ => Err(bad_request(FORMS)),
        }
    }

    /// Reads the bundle. If `sha256` is given, checks the hash before anything is parsed. `permits` limits the number
    /// of bundles in memory, so the caller keeps the returned permit as long as it keeps the bundle.
    pub(super) async fn read(
        self,
        objects: &LargeObjects,
        sha256: Option<String>,
        permits: &Arc<Semaphore>,
    ) -> Result<(Bundle, OwnedSemaphorePermit), Problem> {
        let permit = Arc::clone(permits).acquire_owned().await.expect("the semaphore is never closed");
        let fetch: Fetch = match self {
            Self::File(path) => Box::new(move || BundleContent::at(&path).map_err(Problem::from)),
            Self::Web(url) => Box::new(move || Ok(BundleContent::Bytes(download(&url)?))),
            Self::Object(id) => {
                let bytes = read_object(objects, id).await?;
                Box::new(move || Ok(BundleContent::Bytes(bytes)))
            }
        };
        // The permit moves into the thread, because the thread continues if the client gives up.
        let reading = tokio::task::spawn_blocking(move || {
            let bundle = parse(fetch, sha256.as_deref());
            bundle.map(|bundle| (bundle, permit))
        });
        let panicked = |_| Err(Problem::new(HttpCode::Internal, "the bundle caused a panic in this node"));
        reading.await.unwrap_or_else(panicked)
    }
}

/// Gets the content of a bundle. Blocks the thread.
type Fetch = Box<dyn FnOnce() -> Result<BundleContent, Problem> + Send>;

fn parse(fetch: Fetch, sha256: Option<&str>) -> Result<Bundle, Problem> {
    let content = fetch()?;
    if let Some(expected) = sha256 {
        check_hash(&content, expected)?;
    }
    content.read().map_err(Problem::from)
}

async fn read_object(objects: &LargeObjects, id: ObjectId) -> Result<Vec<u8>, Problem> {
    let mut download = objects.open(id).await?;
    if download.length() > BUNDLE_BYTES_MAX as u64 {
        return Err(BundleError::TooLarge.into());
    }
    let mut content = Vec::new();
    while let Some(part) = download.read().await? {
        content.extend(part);
    }
    Ok(content)
}

fn check_hash(content: &BundleContent, expected: &str) -> Result<(), Problem> {
    if expected.len() != SHA256_DIGITS || !expected.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(bad_request(format!("`sha256` has {SHA256_DIGITS} hexadecimal digits")));
    }
    let BundleContent::Bytes(bytes) = content else {
        return Err(bad_request("a folder has no `sha256`: name a module or an archive as `source`"));
    };
    let found: String = Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect();
    match found.eq_ignore_ascii_case(expected) {
        true => Ok(()),
        false => {
            let detail = format!("the file at `source` has the SHA-256 hash {found}, not the expected one");
            Err(Problem::new(HttpCode::OtherContent, detail).with("found", found))
        }
    }
}

impl From<BundleError> for Problem {
    fn from(error: BundleError) -> Self {
        Self::new(HttpCode::InvalidBundle, error.to_string())
    }
}

impl From<DownloadError> for Problem {
    fn from(error: DownloadError) -> Self {
        let code = if error.is_passing() { HttpCode::SourceUnavailable } else { HttpCode::InvalidBundle };
        Self::new(code, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn a_source_is_a_url() {
        let id = "0a".repeat(32);
        let read = |text: &str| BundleSource::parse(text).ok();
        let file = read("file:///a%20b/c.wasm");
        assert!(matches!(file, Some(BundleSource::File(path)) if path == Path::new("/a b/c.wasm")));
        assert!(matches!(read("file://localhost/c.wasm"), Some(BundleSource::File(_))));
        assert!(matches!(read("https://example.org/c.wasm"), Some(BundleSource::Web(_))));
        let object = read(&format!("grit://{id}"));
        assert!(matches!(object, Some(BundleSource::Object(found)) if found.to_string() == id));
        for text in
            ["", "c.wasm", "/c.wasm", "file://host/c.wasm", "http://example.org/c", "grit://7", "data:,a"]
        {
            assert!(read(text).is_none(), "{text:?}");
        }
    }

    #[test]
    fn another_hash_is_refused() {
        let content = BundleContent::Bytes(b"abc".to_vec());
        let hash = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert!(check_hash(&content, hash).is_ok() && check_hash(&content, &hash.to_uppercase()).is_ok());
        assert_eq!(check_hash(&content, &"0".repeat(64)).unwrap_err().status().as_u16(), 422);
        for (content, hash) in [(content, "abc"), (BundleContent::Folder("a".into()), hash)] {
            assert_eq!(check_hash(&content, hash).unwrap_err().status().as_u16(), 400);
        }
    }
}
