//! Converts the two files of the previous release to records of the database.

use std::fs;
use std::io;
use std::path::Path;

use gritmesh_runtime::{Change, Table};

use crate::open_error::OpenError;

/// The two files of the previous release, with their lengths. The content of each file becomes the value of
/// the record with the same name.
const FILES: [(&str, usize); 2] = [("cluster", 16), ("incarnation", 8)];

pub(crate) struct Legacy;

impl Legacy {
    /// Whether a node of the previous release has used the directory.
    pub(crate) fn is_in(directory: &Path) -> bool {
        FILES.iter().any(|(name, _)| directory.join(name).is_file())
    }

    /// Reads the files of the previous release as records.
    pub(crate) fn read(directory: &Path) -> Result<Vec<Change>, OpenError> {
        let mut records = Vec::new();
        for (name, bytes) in FILES {
            let path = directory.join(name);
            match fs::read(&path) {
                Ok(value) if value.len() == bytes => records.push(Change::put(Table::NODE, name, value)),
                Ok(_) => return Err(OpenError::Damaged { path }),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(source) => return Err(OpenError::directory(&path, source)),
            }
        }
        Ok(records)
    }

    /// Removes the files of the previous release. The records with their contents must already be durable. If
    /// a crash restores a file, the next start removes it.
    pub(crate) fn remove_all(directory: &Path) -> Result<(), OpenError> {
        for (name, bytes) in FILES {
            let path = directory.join(name);
            // This runs at every start, and an operator may keep a file or folder of the same name here.
            if fs::metadata(&path).is_ok_and(|found| found.is_file() && found.len() == bytes as u64) {
                fs::remove_file(&path).map_err(|error| OpenError::directory(&path, error))?;
            }
        }
        Ok(())
    }
}
