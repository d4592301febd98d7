//! `--edn FILE`: writes the history of a run for Jepsen's checkers.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use crate::history::{History, write_edn};

/// The file for the history of the run, if the user has asked for one with `--edn`.
pub(super) struct Edn {
    file: Option<(PathBuf, BufWriter<File>)>,
    written: io::Result<()>,
}

impl Edn {
    /// Creates the file before the run. If that fails, writes the reason to `log` and returns `None`.
    pub(super) fn create(path: Option<&Path>, log: &mut dyn Write) -> io::Result<Option<Self>> {
        let file = match path.map(|path| (path, File::create(path))) {
            None => None,
            Some((path, Ok(file))) => Some((path.to_owned(), BufWriter::new(file))),
            Some((path, Err(error))) => {
                writeln!(log, "error: the history cannot be written to {}: {error}", path.display())?;
                return Ok(None);
            }
        };
        Ok(Some(Self { file, written: Ok(()) }))
    }

    /// Writes the history of the run.
    pub(super) fn write(&mut self, history: &History) {
        if let Some((_, file)) = &mut self.file {
            self.written = write_edn(history, file).and_then(|()| file.flush());
        }
    }

    /// Writes the path of the history file to `log`.
    ///
    /// # Errors
    /// If the history could not be written.
    pub(super) fn finish(self, log: &mut dyn Write) -> io::Result<()> {
        let Some((path, _)) = self.file else { return Ok(()) };
        if let Err(error) = self.written {
            return Err(io::Error::other(format!(
                "the history cannot be written to {}: {error}",
                path.display()
            )));
        }
        writeln!(log, "the history is in {}", path.display())
    }
}
