//! Runs that once found a bug must stay clean. See `sim/regressions/README.md`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use gritmesh_sim::{
    Aim, ChosenLimit, Classes, LimitChoice, Plan, RunOptions, Verdict, plan, run, run_cluster,
};
use serde::Deserialize;

/// A file of the folder `regressions`: a run that once found a bug.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Regression {
    seed: String,
    nodes: u16,
    seconds: u64,
    engines: usize,
    shards: u32,
    limits: Vec<String>,
    /// The run's classes of faults and marks that were added to the simulator after the first regression files.
    #[serde(default)]
    newer: Vec<String>,
    found: String,
    cause: String,
}

/// The default number of nodes.
const USUAL_NODES: u16 = 5;

impl Regression {
    /// The name that the file must have.
    fn name(&self) -> String {
        let Self { found, seed, nodes, shards, .. } = self;
        match *nodes {
            USUAL_NODES => format!("{found}-{seed}"),
            _ => format!("{found}-{seed}-{nodes}x{shards}"),
        }
    }

    /// The plan without the newer classes and marks that the file does not name. Otherwise the seed could add their
    /// faults, and the run would no longer be the one that found the bug.
    fn plan(&self, drawn: Plan) -> Plan {
        let has = |name: &str| self.newer.iter().any(|newer| newer == name);
        let classes = Classes {
            rotting_disks: drawn.classes.rotting_disks && has("rotting_disks"),
            deletions: drawn.classes.deletions && has("deletions"),
            deployments: drawn.classes.deployments && has("deployments"),
            resets: drawn.classes.resets && has("resets"),
            bursts: drawn.classes.bursts && has("bursts"),
            inventories: drawn.classes.inventories && has("inventories"),
            guests: drawn.classes.guests && has("guests"),
            errands: drawn.classes.errands && has("errands"),
            swapped_disks: drawn.classes.swapped_disks && has("swapped_disks"),
            unreadable_messages: drawn.classes.unreadable_messages && has("unreadable_messages"),
            founded_first: drawn.classes.founded_first && has("founded_first"),
            // The first files come from a time when runs with great clock jumps had no updates.
            updates: drawn.classes.updates && (!drawn.classes.great_clock_jumps || has("updates")),
            ..drawn.classes
        };
        let mut plan = drawn.restricted_to(classes);
        plan.aims.retain(|aim| newer_mark(aim).is_none_or(|mark| has(&mark)));
        plan
    }
}

/// The name of the mark at which a fault aims, if the mark was added after the first regression files.
fn newer_mark(aim: &Aim) -> Option<String> {
    aim.mark().filter(|_| aim.is_later()).map(|mark| format!("{mark:?}"))
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions")
}

/// All files of the folder, sorted by name.
fn all() -> Vec<(String, Regression)> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder()).expect("the folder exists") {
        let path = entry.expect("the folder can be read").path();
        if path.extension().is_some_and(|extension| extension == "json") {
            let name = path
                .file_stem()
                .expect("it has an extension, so it has a stem")
                .to_string_lossy()
                .into_owned();
            let text = std::fs::read_to_string(&path).expect("the file can be read");
            let regression = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{name}: {error}"));
            found.push((name, regression));
        }
    }
    found.sort_by(|(a, _), (b, _)| a.cmp(b));
    found
}

#[test]
fn regressions_stay_fixed_1_of_3() {
    stay_fixed(0);
}

#[test]
fn regressions_stay_fixed_2_of_3() {
    stay_fixed(1);
}

#[test]
fn regressions_stay_fixed_3_of_3() {
    stay_fixed(2);
}

/// Runs every third file. One test for all files would come close to the time after which it counts as hung.
fn stay_fixed(first: usize) {
    let mut failed = Vec::new();
    for (name, regression) in all().into_iter().skip(first).step_by(3) {
        // Some files have values that seeds no longer draw, and that the command line refuses.
        let limit = |text: &String| {
            let (name, value) = text.split_once('=').unwrap_or_else(|| panic!("{name}: {text}"));
            ChosenLimit { name: name.to_owned(), value: value.to_owned() }
        };
        let mut options = RunOptions {
            limits: LimitChoice::Chosen(regression.limits.iter().map(limit).collect()),
            nodes: regression.nodes,
            duration: Duration::from_secs(regression.seconds),
            engines: regression.engines,
            shards: regression.shards,
            ..RunOptions::of_seed(regression.seed.clone())
        };
        options.plan = Some(regression.plan(plan(&options)));
        let report = if regression.found == "machines_alone" { run(options) } else { run_cluster(options) };
        if report.verdict() != Verdict::Clean {
            failed.push(format!("{name} is back:\n{}\n{report}", report.plan));
        }
    }
    assert!(failed.is_empty(), "\n{}", failed.join("\n"));
}

#[test]
fn newer_classes_and_marks_are_off_unless_a_file_names_them() {
    let with_both = |drawn: Plan| {
        let mark = drawn.aims.iter().find_map(newer_mark)?;
        drawn.classes.deletions.then_some((drawn, mark))
    };
    let mut seeds = (0..200).map(|seed| RunOptions::of_seed(seed.to_string()));
    let (drawn, mark) = seeds.find_map(|options| with_both(plan(&options))).expect("some seed has both");
    let (_, mut regression) = all().swap_remove(0);
    regression.newer.clear();
    let without = regression.plan(drawn.clone());
    let newer = Classes {
        rotting_disks: false,
        deletions: false,
        deployments: false,
        swapped_disks: false,
        unreadable_messages: false,
        founded_first: false,
        ..drawn.classes
    };
    assert_eq!(without.classes, newer);
    assert_eq!(without.aims.iter().find_map(newer_mark), None);
    regression.newer = [
        "rotting_disks",
        "deletions",
        "deployments",
        "swapped_disks",
        "unreadable_messages",
        "founded_first",
        &mark,
    ]
    .map(str::to_owned)
    .to_vec();
    assert_eq!(regression.plan(drawn.clone()), drawn);
}

#[test]
fn every_file_is_named_after_what_it_holds() {
    let files = all();
    assert!(!files.is_empty());
    for (name, regression) in files {
        assert_eq!(name, regression.name());
        assert!(regression.cause.ends_with('.'), "the cause in {name} is a sentence");
    }
}
