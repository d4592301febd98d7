//! What every command gets: its input, its outputs and a clock.

use std::io::{self, BufRead, Write};
use std::time::Duration;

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
