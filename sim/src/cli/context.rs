//! What every command gets: its input, its outputs and a clock.

use std::io::{self, BufRead, Write};
use std::path::{self, Path};
use std::time::Duration;

use crate::run::Verdict;

/// The exit code for invalid commands.
pub(super) const USAGE: u8 = 2;

/// The input and the outputs of a command, and its clock.
pub struct CliContext<'a> {
    /// Commands for `sim replay --step`. Must not lock the standard input, because `--options -` reads it, too.
    pub input: &'a mut dyn BufRead,
    /// The output for results.
    pub out: &'a mut dyn Write,
    /// The output for progress, speed and errors. Its text may differ between two runs of one seed.
    pub log: &'a mut dyn Write,
    /// Real time since the process started.
    pub elapsed: &'a dyn Fn() -> Duration,
}

impl std::fmt::Debug for CliContext<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CliContext").finish_non_exhaustive()
    }
}

/// Reports why a command is invalid. Returns the exit code.
pub(super) fn refused(error: impl std::fmt::Display, context: &mut CliContext<'_>) -> io::Result<u8> {
    writeln!(context.log, "error: {error}")?;
    Ok(USAGE)
}

/// The exit code of a run after its files are written. A file that cannot be written must not hide a failure of the run.
pub(super) fn exit_code(
    verdict: Verdict,
    written: io::Result<()>,
    context: &mut CliContext<'_>,
) -> io::Result<u8> {
    let Err(error) = written else { return Ok(verdict.exit_code()) };
    let code = refused(error, context)?;
    Ok(if verdict == Verdict::Clean { code } else { verdict.exit_code() })
}

/// Fails if a command names one file twice, because one use would overwrite the other.
pub(super) fn check_distinct(files: &[Option<&Path>]) -> io::Result<()> {
    let mut seen = Vec::new();
    for file in files.iter().flatten() {
        // A file that does not exist yet has no canonical path.
        let whole = file.canonicalize().or_else(|_| path::absolute(file))?;
        if seen.contains(&whole) {
            return Err(io::Error::other(format!(
                "{} is named twice: choose different files",
                file.display()
            )));
        }
        seen.push(whole);
    }
    Ok(())
}
