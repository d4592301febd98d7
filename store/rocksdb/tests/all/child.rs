//! Starts this test program again, as a child process that runs only one test.

use std::path::Path;
use std::process::{Command, Stdio};

/// Environment variables with the role and the directory of a child process. They are not set in the parent
/// process.
const ROLE: &str = "GRITMESH_TEST_ROLE";
const DIRECTORY: &str = "GRITMESH_TEST_DIRECTORY";

/// A command that runs a role. A role is a test of this program that does nothing in the parent process.
pub(crate) fn command(role: &str, directory: &Path) -> Command {
    let mut command = Command::new(std::env::current_exe().expect("this program has a path"));
    command.args([role, "--exact", "--nocapture"]).env(ROLE, role).env(DIRECTORY, directory);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// The directory that the parent process has passed. `None` unless this process is a child with the given role.
pub(crate) fn role(role: &str) -> Option<std::path::PathBuf> {
    let asked = std::env::var(ROLE).is_ok_and(|asked| asked == role);
    asked.then(|| std::env::var_os(DIRECTORY).expect("a role has a directory").into())
}
