//! Bundles as `tar` archives, which may be compressed by gzip.

use std::io::Read;

use flate2::read::MultiGzDecoder;
use tar::{Archive, Builder, EntryType, Header};

use super::error::BundleError;
use super::files::{BUNDLE_BYTES_MAX, BundleFiles, FILES_MAX};

/// The bytes at the beginning of compressed data.
const GZIP_START: &[u8] = &[0x1f, 0x8b];

/// The offset and the magic bytes that identify all current `tar` formats.
const TAR_MARK: (usize, &[u8]) = (257, b"ustar");

/// Maximum size of an unpacked archive. Besides its content, each file needs at most four blocks of 512
/// bytes: a header, padding, and two blocks for a long name.
const ARCHIVE_BYTES_MAX: usize = BUNDLE_BYTES_MAX + FILES_MAX * 4 * 512;

/// Reads the files of an archive. The archive cannot make the node use more memory than
/// [`ARCHIVE_BYTES_MAX`].
pub(super) fn unpack(bytes: &[u8]) -> Result<BundleFiles, BundleError> {
    if !bytes.starts_with(GZIP_START) {
        return unpack_plain(bytes);
    }
    let mut plain = Vec::new();
    let decoder = MultiGzDecoder::new(bytes);
    decoder.take(ARCHIVE_BYTES_MAX as u64 + 1).read_to_end(&mut plain).map_err(BundleError::Damaged)?;
    unpack_plain(&plain)
}

fn unpack_plain(bytes: &[u8]) -> Result<BundleFiles, BundleError> {
    if bytes.len() > ARCHIVE_BYTES_MAX {
        return Err(BundleError::TooLarge);
    }
    let (at, mark) = TAR_MARK;
    if bytes.get(at..at + mark.len()) != Some(mark) {
        return Err(BundleError::UnknownFormat);
    }
    let mut files = BundleFiles::default();
    let mut archive = Archive::new(bytes);
    for entry in archive.entries().map_err(BundleError::Damaged)? {
        let mut entry = entry.map_err(BundleError::Damaged)?;
        let kind = entry.header().entry_type();
        if kind.is_dir() || kind.is_pax_global_extensions() {
            continue;
        }
        let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        // Only regular files are accepted. A sparse file is refused too, because its content can be much larger than
        // the archive. It gets the same error as a link.
        if !kind.is_file() {
            return Err(BundleError::Link { path });
        }
        let (mut content, size) = (Vec::new(), entry.size());
        entry.read_to_end(&mut content).map_err(BundleError::Damaged)?;
        if content.len() as u64 != size {
            return Err(BundleError::Damaged(std::io::ErrorKind::UnexpectedEof.into()));
        }
        files.insert(&path, content)?;
    }
    Ok(files.without_common_folder())
}

/// Writes files as an archive. The bytes depend only on the paths and contents.
pub(super) fn pack(files: &BundleFiles) -> Vec<u8> {
    let mut archive = Builder::new(Vec::new());
    for (path, content) in files.iter() {
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::Regular);
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        // Other `tar` programs warn about a header that has no owner, group or time.
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        archive
            .append_data(&mut header, path, content)
            .expect("the paths are valid, and writing to memory does not fail");
    }
    archive.into_inner().expect("writing to memory does not fail")
}
