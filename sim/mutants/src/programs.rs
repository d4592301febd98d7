//! Builds the programs that look for bugs: the simulator, and the unit tests of the machines.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use serde::Deserialize;

use crate::bug::Bug;
use crate::copy::SourceCopy;
use crate::process::{Output, run};

/// Time limit for a build with an empty cache.
const BUILD_LIMIT: Duration = Duration::from_secs(1800);

/// The packages whose unit tests run.
const MACHINES: [&str; 8] = [
    "gritmesh-runtime",
    "gritmesh-membership",
    "gritmesh-sharding",
    "gritmesh-store",
    "gritmesh-deployment",
    "gritmesh-actor",
    "gritmesh-shard",
    "gritmesh-core",
];

/// The features that the simulator needs. If the tests use them too, cargo builds each package only once.
const FEATURES: &str = "gritmesh-actor/worlds,gritmesh-core/worlds,gritmesh-membership/worlds,gritmesh-sharding/worlds,gritmesh-shard/worlds,gritmesh-store/worlds";

/// An executable that contains the unit tests of a package.
#[derive(Clone, Debug)]
pub(crate) struct Tests {
    /// The folder of the package, in the copy of the code.
    pub(crate) folder: PathBuf,
    pub(crate) path: PathBuf,
}

/// A message from cargo about a build, reduced to the relevant fields.
#[derive(Debug, Deserialize)]
struct CargoMessage {
    #[serde(default)]
    manifest_path: PathBuf,
    #[serde(default)]
    executable: Option<PathBuf>,
    #[serde(default)]
    message: Option<CompilerMessage>,
}

/// A message from the compiler.
#[derive(Debug, Deserialize)]
struct CompilerMessage {
    level: String,
    #[serde(default)]
    rendered: Option<String>,
    spans: Vec<Place>,
}

/// The source location of a compiler message.
#[derive(Debug, Deserialize)]
struct Place {
    file_name: String,
    line_start: usize,
    line_end: usize,
}

/// Builds the simulator, and the unit tests if they are wanted. Removes generated changes that are not valid Rust.
pub(crate) fn build(copy: &SourceCopy, bugs: &mut Vec<Bug>, unit_tests: bool) -> Result<Vec<Tests>> {
    let packages: Vec<&str> = MACHINES.iter().flat_map(|package| ["--package", package]).collect();
    let all = ["build", "--keep-going", "--message-format", "json"];
    let tests = [&all[..], &["--tests", "--features", FEATURES], &packages].concat();
    // The dependencies that the workspace has built have the features of all its packages.
    let scope = match copy.shares_target() {
        true => vec!["--workspace"],
        false => [&packages[..], &["--package", "gritmesh-sim"]].concat(),
    };
    let simulator = [&all[..], &["--example", "simulator"], &scope].concat();
    let built = loop {
        let reports = if unit_tests { cargo(copy, &tests)? } else { Vec::new() };
        let invalid = match drop_invalid(copy, bugs, &reports) {
            // A change that compiles for the tests may still break the build of the simulator.
            None => drop_invalid(copy, bugs, &cargo(copy, &simulator)?),
            invalid => invalid,
        };
        let Some(error) = invalid else { break reports };
        ensure!(error.is_empty(), "the code with all bugs in it does not build:\n{error}");
        copy.plant(bugs)?;
    };
    copy.take_simulator()?;
    let tests = built.into_iter().filter_map(|report| {
        let folder = report.manifest_path.parent().map(Path::to_owned)?;
        Some(Tests { folder, path: report.executable? })
    });
    Ok(tests.collect())
}

fn cargo(copy: &SourceCopy, arguments: &[&str]) -> Result<Vec<CargoMessage>> {
    let Some(Output { text, success }) = run(copy.cargo(arguments), BUILD_LIMIT)? else {
        bail!("the build takes longer than {BUILD_LIMIT:?}")
    };
    let reports: Vec<CargoMessage> =
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let has_errors =
        reports.iter().any(|report| report.message.as_ref().is_some_and(CompilerMessage::is_error));
    ensure!(success || has_errors, "cargo fails:\n{text}");
    Ok(reports)
}

impl CompilerMessage {
    fn is_error(&self) -> bool {
        self.level == "error"
    }
}

/// Removes the generated changes that caused compiler errors. Returns `None` if there are no errors, an empty
/// string if a change was removed, and the text of the first error if no change could be removed.
fn drop_invalid(copy: &SourceCopy, bugs: &mut Vec<Bug>, reports: &[CargoMessage]) -> Option<String> {
    let messages = reports.iter().filter_map(|report| report.message.as_ref());
    let errors: Vec<&CompilerMessage> = messages.filter(|message| message.is_error()).collect();
    errors.first()?;
    let planted: &[Bug] = bugs;
    let is_invalid = |bug: &&Bug| {
        let lines = copy.lines(bug, planted);
        let is_at = |place: &Place| {
            place.file_name == bug.file
                && place.line_start <= *lines.end()
                && *lines.start() <= place.line_end
        };
        bug.is_by_rule() && errors.iter().flat_map(|message| &message.spans).any(is_at)
    };
    let invalid: BTreeSet<usize> = planted.iter().filter(is_invalid).map(|bug| bug.number).collect();
    if invalid.is_empty() {
        return Some(errors.iter().find_map(|message| message.rendered.clone()).unwrap_or_default());
    }
    bugs.retain(|bug| !invalid.contains(&bug.number));
    Some(String::new())
}
