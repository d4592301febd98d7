//! Builds the programs that look for bugs: the simulator, the unit tests of the machines, and the scripted tests of
//! simulated clusters.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use serde::Deserialize;

use crate::bug::Bug;
use crate::copy::SourceCopy;
use crate::process::{Output, run};

/// Time limit for a build with an empty cache.
const BUILD_LIMIT: Duration = Duration::from_secs(3600);

/// The packages whose unit tests run, and their folders.
const MACHINES: [(&str, &str); 8] = [
    ("gritmesh-runtime", "runtime"),
    ("gritmesh-membership", "membership"),
    ("gritmesh-sharding", "sharding"),
    ("gritmesh-store", "store"),
    ("gritmesh-deployment", "deployment"),
    ("gritmesh-actor", "actor"),
    ("gritmesh-shard", "node/shard"),
    ("gritmesh-core", "node/core"),
];

/// The scripted tests of simulated clusters. They are the unit tests of the code between the machines. The simulator's
/// other tests check the simulator, or run seeds that a default sweep does not have.
const CLUSTER_TESTS: &str = "sim/tests/cluster/main.rs";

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
    target: Target,
    #[serde(default)]
    executable: Option<PathBuf>,
    #[serde(default)]
    message: Option<CompilerMessage>,
}

/// The library or program that a message from cargo is about.
#[derive(Debug, Default, Deserialize)]
struct Target {
    src_path: PathBuf,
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
    let arguments = build_arguments(copy.shares_target(), unit_tests);
    let built = loop {
        let reports = cargo(copy, &arguments)?;
        let Some(error) = drop_invalid(copy, bugs, &reports) else { break reports };
        ensure!(error.is_empty(), "the code with all bugs in it does not build:\n{error}");
        copy.plant(bugs)?;
    };
    copy.take_simulator()?;
    // The paths from cargo are canonical.
    let source = copy.source().canonicalize()?;
    let tests = built.into_iter().filter(|report| report.may_find_bugs(&source)).filter_map(|report| {
        let folder = report.manifest_path.parent().map(Path::to_owned)?;
        Some(Tests { folder, path: report.executable? })
    });
    Ok(tests.collect())
}

/// One build makes all programs, so they share the packages with the bugs.
fn build_arguments(shares_target: bool, unit_tests: bool) -> Vec<&'static str> {
    let mut arguments = vec!["build", "--keep-going", "--message-format", "json", "--example", "simulator"];
    arguments.extend(unit_tests.then_some("--tests"));
    if shares_target {
        // The dependencies that the workspace has built have the features of all its packages.
        // The library for guests shares files with the actors, but cannot read the switches of their bugs.
        arguments.extend(["--workspace", "--exclude", "gritmesh-guest"]);
    } else {
        arguments.extend(MACHINES.iter().flat_map(|(package, _)| ["--package", package]));
        arguments.extend(["--package", "gritmesh-sim"]);
    }
    arguments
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

impl CargoMessage {
    /// Whether the message is about a machine's package or the tests of clusters, in the copy at `source`.
    fn may_find_bugs(&self, source: &Path) -> bool {
        let is_manifest_of = |folder: &str| self.manifest_path == source.join(folder).join("Cargo.toml");
        MACHINES.iter().any(|(_, folder)| is_manifest_of(folder))
            || self.target.src_path == source.join(CLUSTER_TESTS)
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn may_find_bugs(folder: &str, file: &str) -> bool {
        let message = serde_json::json!({
            "manifest_path": format!("/copy/{folder}/Cargo.toml"),
            "target": { "src_path": format!("/copy/{folder}/{file}") },
        });
        serde_json::from_value::<CargoMessage>(message).unwrap().may_find_bugs(Path::new("/copy"))
    }

    #[test]
    fn only_tests_of_machines_and_of_scripted_clusters_run() {
        assert!(may_find_bugs("store", "tests/grit/main.rs"));
        assert!(may_find_bugs("sim", "tests/cluster/main.rs"));
        assert!(!may_find_bugs("store/rocksdb", "src/lib.rs"));
        assert!(!may_find_bugs("sim", "tests/regressions.rs"));
        assert!(!may_find_bugs("sim", "examples/simulator.rs"));
    }

    #[test]
    fn the_named_packages_and_tests_exist() {
        let root = crate::bug::root();
        assert!(root.join(CLUSTER_TESTS).is_file());
        for (package, folder) in MACHINES {
            let manifest = std::fs::read_to_string(root.join(folder).join("Cargo.toml")).unwrap();
            assert!(manifest.contains(&format!("name = \"{package}\"\n")), "{folder}");
        }
    }
}
