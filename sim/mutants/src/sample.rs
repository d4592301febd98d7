//! Draws a sample from all changes that the rules generate for the code of the protocol machines.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use gritmesh_runtime::Seed;
use serde::Deserialize;

use crate::bug::{Bug, root};
use crate::copy::tracked;
use crate::rules;

/// The folders of the machines.
pub(crate) const FOLDERS: [&str; 4] = ["membership/", "sharding/", "store/", "node/shard/"];

/// Path fragments that identify test code, including the test environments that only tests and the simulator use.
const FOR_TESTS: [&str; 12] = [
    "tests.rs",
    "/tests/",
    "/testing",
    "/cases",
    "world",
    "scenario",
    "measure.rs",
    "interleavings",
    "golden.rs",
    "leftovers.rs",
    "/lies.rs",
    "sabotage.rs",
];

/// Generated changes that are known to be harmless, so no test needs to find them.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Harmless {
    change: Vec<HarmlessChange>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct HarmlessChange {
    file: String,
    name: String,
    /// Why the change is harmless.
    why: String,
}

/// Whether a file is Rust code of one of these packages, and no test code.
pub(crate) fn is_source_in(file: &str, folders: &[&str]) -> bool {
    let is_inside = folders.iter().any(|folder| file.starts_with(&format!("{folder}src/")));
    is_inside && file.ends_with(".rs") && !FOR_TESTS.iter().any(|part| file.contains(part))
}

/// Returns all generated changes, in a random order that stays the same when other changes are added or
/// removed.
fn all() -> Result<Vec<Bug>> {
    let mut changes = Vec::new();
    for file in tracked()? {
        if is_source_in(&file, &FOLDERS) {
            changes.extend(rules::changes(&file, &fs::read_to_string(root().join(&file))?)?);
        }
    }
    let place = |bug: &Bug| Seed::from_number(0).child(&bug.file).child(&bug.name).rng().next_u64();
    changes.sort_by_cached_key(place);
    excuse(&mut changes)?;
    Ok(changes)
}

/// Returns up to `count` changes of each folder. The result takes one change from each folder in turn, so
/// that an interrupted run has tried about the same number from each. The changes do not overlap.
pub(crate) fn sample(count: usize) -> Result<Vec<Bug>> {
    let mut taken: BTreeMap<&str, Vec<Bug>> = BTreeMap::new();
    for change in all()? {
        let folder = FOLDERS.iter().find(|folder| change.file.starts_with(**folder));
        let taken = taken.entry(folder.expect("changes are of these")).or_default();
        let at = &change.edit.at;
        let overlaps = |other: &Bug| {
            let there = &other.edit.at;
            other.file == change.file && at.start <= there.end && there.start <= at.end
        };
        if taken.len() < count && !taken.iter().any(overlaps) {
            taken.push(change);
        }
    }
    let mut turns: Vec<(usize, Bug)> =
        taken.into_values().flat_map(|of| of.into_iter().enumerate()).collect();
    turns.sort_by_key(|(turn, _)| *turn);
    Ok((1..).zip(turns).map(|(number, (_, change))| Bug { number, ..change }).collect())
}

/// Marks the changes that are known to be harmless as excused, each with its reason.
fn excuse(changes: &mut [Bug]) -> Result<()> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("harmless.toml");
    let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let harmless: Harmless = toml::from_str(&text).with_context(|| path.display().to_string())?;
    for HarmlessChange { file, name, why } in harmless.change {
        let change = changes.iter_mut().find(|change| change.file == file && change.name == name);
        ensure!(
            change.is_some(),
            "harmless.toml: the rules no longer generate this change of {file}: {name}"
        );
        change.expect("it is there").excused = Some(why);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_smaller_sample_is_the_beginning_of_a_larger_one() {
        let names = |count| sample(count).unwrap().into_iter().map(|bug| bug.name).collect::<Vec<_>>();
        let (few, many) = (names(3), names(10));
        assert_eq!((few.len(), many.len()), (12, 40));
        assert_eq!(few, many[..12]);
    }
}
