//! Copies the source code and plants all bugs in the copy, each behind a switch.
//!
//! A separate build for each bug would take a minute. Therefore one build includes all bugs, and a process
//! reads the numbers of its active bugs from the environment at startup.

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::bug::{Bug, root};
use crate::edit;
use crate::process::limited;

/// The environment variable with the numbers of the active bugs, separated by commas. It is 0 if none is active.
const CHOSEN: &str = "GRITMESH_PLANTED";

/// The list that activates no bug.
pub(crate) const NO_BUG: &[usize] = &[];

/// In a run without an active bug, a process prints this prefix and a bug's number when it first reaches the
/// code of that bug.
pub(crate) const REACHED: &str = "reached switch ";

/// The file of the copy that gets the function [`SWITCH`]. All packages with bugs depend on the package of
/// this file, so they can call the function.
const SWITCH_FILE: &str = "runtime/src/lib.rs";

/// The optimisation level of the copy. It is higher than in development builds, because the copy is built
/// once and then simulates thousands of clusters.
const OPT_LEVEL: &str = "3";

/// The function that returns whether a bug is active in this process.
const SWITCH: &str = r#"
#[doc(hidden)]
pub fn planted(number: usize) -> bool {
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
    static CHOSEN: std::sync::OnceLock<Vec<bool>> = std::sync::OnceLock::new();
    static REACHED: [AtomicBool; 1 << 16] = [const { AtomicBool::new(false) }; 1 << 16];
    let chosen = CHOSEN.get_or_init(|| {
        let mut chosen = vec![false; 1 << 16];
        for text in std::env::var("GRITMESH_PLANTED").unwrap_or_default().split_terminator(',') {
            chosen[text.parse::<usize>().expect("it is the number of a bug")] = true;
        }
        chosen
    });
    if chosen[0] && !REACHED[number].load(Relaxed) {
        REACHED[number].store(true, Relaxed);
        let _ = std::io::Write::write_all(&mut std::io::stderr(), format!("reached switch {number}\n").as_bytes());
    }
    chosen[number]
}
"#;

/// A copy of all files that git does not ignore. It is deleted when the value is dropped, unless `keep` is true.
pub(crate) struct SourceCopy {
    folder: PathBuf,
    keep: bool,
    /// The workspace's target directory, if the copy is built there. Otherwise the copy has its own.
    shared_target: Option<PathBuf>,
    /// The original texts of the files with bugs, and that of [`SWITCH_FILE`].
    original: BTreeMap<String, String>,
}

/// All files that git does not ignore, relative to the root of the repository.
pub(crate) fn tracked() -> Result<Vec<String>> {
    let listed = Command::new("git")
        .args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"])
        .current_dir(root())
        .output()
        .context("git cannot list the files")?;
    ensure!(listed.status.success(), "git: {}", String::from_utf8_lossy(&listed.stderr));
    Ok(String::from_utf8(listed.stdout)?.split_terminator('\0').map(str::to_owned).collect())
}

impl SourceCopy {
    /// Creates the copy, or updates the copy that an earlier run has kept.
    pub(crate) fn make(bugs: &[Bug], keep: bool, quick_build: bool) -> Result<Self> {
        let target = env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from);
        let target = std::path::absolute(target)?;
        let (folder, shared_target) = (target.join("mutants"), quick_build.then_some(target));
        let mut copy = Self { folder, keep, shared_target, original: BTreeMap::new() };
        for name in tracked()? {
            let Ok(original) = fs::read(root().join(&name)) else { continue };
            if name == SWITCH_FILE || bugs.iter().any(|bug| bug.file == name) {
                copy.original.insert(name, String::from_utf8(original)?);
            } else {
                copy.write(&name, &original)?;
            }
        }
        copy.plant(bugs)?;
        Ok(copy)
    }

    /// Writes the files with bugs again, so that they contain exactly the given bugs.
    pub(crate) fn plant(&self, bugs: &[Bug]) -> Result<()> {
        for (name, original) in &self.original {
            let mut text = edit::plant(original, name, bugs)?;
            if name == SWITCH_FILE {
                text.push_str(SWITCH);
            }
            self.write(name, text.as_bytes())?;
        }
        Ok(())
    }

    /// Writes a file only if its content has changed, so that its modification time and the existing build stay valid.
    fn write(&self, name: &str, new: &[u8]) -> Result<()> {
        let to = self.source().join(name);
        if fs::read(&to).is_ok_and(|old| old == new) {
            return Ok(());
        }
        fs::create_dir_all(to.parent().context("a file is in a folder")?)?;
        fs::write(&to, new).with_context(|| to.display().to_string())
    }

    /// The line numbers of `bug` in the copy of its file, counted from 1. `bugs` must be exactly the planted bugs.
    pub(crate) fn lines(&self, bug: &Bug, bugs: &[Bug]) -> RangeInclusive<usize> {
        edit::lines(&self.original[&bug.file], bug, bugs)
    }

    /// The folder of the source code.
    pub(crate) fn source(&self) -> PathBuf {
        self.folder.join("source")
    }

    fn target(&self) -> PathBuf {
        self.shared_target.clone().unwrap_or_else(|| self.folder.join("target"))
    }

    /// Whether the copy uses the dependencies that the workspace has built.
    pub(crate) const fn shares_target(&self) -> bool {
        self.shared_target.is_some()
    }

    /// The path of the simulator, after [`Self::take_simulator`].
    pub(crate) fn simulator(&self) -> PathBuf {
        self.folder.join("simulator")
    }

    /// The path of the file that lists the runs of this simulator.
    pub(crate) fn journal(&self) -> PathBuf {
        self.folder.join("journal.jsonl")
    }

    /// Takes the simulator out of the target directory, where another build could replace it. If it differs from the
    /// one that an earlier run has kept, that run's journal is emptied.
    pub(crate) fn take_simulator(&self) -> Result<()> {
        let built = self.target().join("debug/examples/simulator");
        let new = fs::read(&built).with_context(|| format!("{} cannot be read", built.display()))?;
        if !fs::read(self.simulator()).is_ok_and(|old| old == new) {
            fs::write(self.journal(), "")?;
            fs::copy(&built, self.simulator())?;
        }
        Ok(())
    }

    /// A command that runs a program of the copy with these bugs active, or with [`NO_BUG`].
    pub(crate) fn program(path: &Path, bugs: &[usize], processor_time: Duration) -> Command {
        let mut command = limited(path, processor_time);
        let numbers: Vec<String> = bugs.iter().map(usize::to_string).collect();
        let numbers = if bugs.is_empty() { "0".to_owned() } else { numbers.join(",") };
        command.env(CHOSEN, numbers).env_remove("RUST_BACKTRACE");
        // The seed is fixed, because a property test must reach the same code with a bug as without one.
        command.env("PROPTEST_RNG_SEED", "1");
        // Shrinking and saving are off, because nobody reads the input that made a property test fail.
        command.env("PROPTEST_MAX_SHRINK_ITERS", "0").env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1");
        command
    }

    /// A cargo command in the copy.
    pub(crate) fn cargo(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        command.args(arguments).current_dir(self.source()).env("CARGO_TARGET_DIR", self.target());
        // The script leaves test programs unoptimised, which suits only a quick build. Its copy is not executable.
        let wrapper = if self.shares_target() { root().join(".cargo/rustc") } else { PathBuf::new() };
        command.env("RUSTC_WORKSPACE_WRAPPER", wrapper);
        // An incremental build pays off only if the copy is built again, which seldom happens.
        command.env("CARGO_INCREMENTAL", "0").env("CARGO_PROFILE_DEV_DEBUG", "0");
        // The settings above change only the packages of the workspace. In a shared target directory, they give the
        // copy's packages their own file names. Those below would rebuild all dependencies.
        if !self.shares_target() {
            command.env("RUSTFLAGS", "-A warnings").env("CARGO_PROFILE_DEV_OPT_LEVEL", OPT_LEVEL);
            // The workspace's profile sets `lto = "off"`. Unlike `off`, `false` inlines across the codegen units of a
            // crate.
            command.env("CARGO_PROFILE_DEV_LTO", "false");
        }
        command
    }
}

impl Drop for SourceCopy {
    fn drop(&mut self) {
        if !self.keep {
            let _left_behind = fs::remove_dir_all(&self.folder);
        }
    }
}
