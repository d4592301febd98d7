//! Records what the runs have shown, and appends it to a file, so that an interrupted search can continue.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::part::{CLUSTER, Part, PartResult};
use crate::trial::{Found, Tried};

/// One run, and one line of the file.
#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    part: Part,
    bugs: Vec<usize>,
    result: PartResult,
}

/// All that is known about the bugs. The default value has no file.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    file: Option<File>,
    /// The runs without bugs.
    baselines: BTreeMap<Part, PartResult>,
    /// The bugs with which a part has passed, and how.
    passed: BTreeMap<Part, BTreeMap<usize, Tried>>,
    found: BTreeMap<usize, Found>,
}

impl Journal {
    /// Opens the file, and reads the runs of the first `seeds` seeds from it.
    pub(crate) fn open(path: &Path, seeds: u64) -> Result<Self> {
        let file = File::options().create(true).append(true).open(path)?;
        let mut journal = Self { file: Some(file), ..Self::default() };
        let text = fs::read_to_string(path)?;
        // An interruption may have cut a line short. Its run is then repeated.
        let entries = text.lines().filter_map(|line| serde_json::from_str::<Entry>(line).ok());
        for entry in entries.filter(|entry| entry.part.seed <= seeds) {
            journal.apply(entry);
        }
        Ok(journal)
    }

    /// Adds a run.
    pub(crate) fn add(&mut self, part: &Part, bugs: &[usize], result: PartResult) -> Result<()> {
        let entry = Entry { part: part.clone(), bugs: bugs.to_vec(), result };
        if let Some(file) = &mut self.file {
            file.write_all(format!("{}\n", serde_json::to_string(&entry)?).as_bytes())?;
        }
        self.apply(entry);
        Ok(())
    }

    fn apply(&mut self, entry: Entry) {
        let Entry { part, bugs, result } = entry;
        if bugs.is_empty() {
            self.baselines.insert(part, result);
        } else if let Some(invariant) = result.failure {
            // A failure proves something only if one bug was active, and the part is clean without it.
            let is_clean = self.baseline(&part).is_some_and(|baseline| baseline.failure.is_none());
            if bugs.len() == 1 && is_clean {
                let invariant =
                    if part.name == CLUSTER { invariant } else { format!("{invariant} ({})", part.name) };
                self.found.entry(bugs[0]).or_insert(Found::Simulator { invariant, seed: part.seed });
            }
        } else {
            let passed = self.passed.entry(part).or_default();
            if bugs.len() == 1 {
                passed.insert(bugs[0], Tried::Alone);
            }
            for bug in bugs {
                passed.entry(bug).or_insert(Tried::InGroup);
            }
        }
    }

    /// The run of a part without bugs, if there was one.
    pub(crate) fn baseline(&self, part: &Part) -> Option<&PartResult> {
        self.baselines.get(part)
    }

    /// The parts that fail without a bug. They cannot find one.
    pub(crate) fn broken(&self) -> Vec<String> {
        let failed = self.baselines.iter().filter(|(_, result)| result.failure.is_some());
        failed.map(|(part, _)| part.to_string()).collect()
    }

    pub(crate) fn found(&self, bug: usize) -> Option<&Found> {
        self.found.get(&bug)
    }

    /// How a part has missed a bug, or `None` if it may still find it.
    pub(crate) fn missed(&self, part: &Part, bug: usize) -> Option<Tried> {
        match self.baseline(part) {
            Some(baseline) if baseline.failure.is_some() || !baseline.reached.contains(&bug) => {
                Some(Tried::Alone)
            }
            _ => self.passed.get(part)?.get(&bug).copied(),
        }
    }

    /// How these parts have tried a bug. They must be sorted by their seeds, which begin at 1.
    pub(crate) fn tried(&self, parts: &[Part], bug: usize) -> Tried {
        let mut tried = Tried::Alone;
        for part in parts {
            match self.missed(part, bug) {
                None => return Tried::Partly(part.seed - 1),
                Some(Tried::Alone) => {}
                Some(_) => tried = Tried::InGroup,
            }
        }
        tried
    }
}
