//! Activates one bug and runs the tests that may find it.

use std::fmt;
use std::time::Duration;

use anyhow::Result;

use crate::bug::Bug;
use crate::check::{Check, Subject};
use crate::copy::SourceCopy;
use crate::process::on_all_cores;
use crate::programs::Tests;

/// Unit tests that take longer than this do not run on generated changes, because they would dominate the total time.
const SLOW_TEST: Duration = Duration::from_secs(10);

/// A bug, and the test that found it.
#[derive(Debug)]
pub(crate) struct Trial {
    pub(crate) bug: Bug,
    pub(crate) found: Found,
    pub(crate) tried: Tried,
}

/// How the seeds have tried a bug. It matters only if they did not find it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tried {
    /// Each seed has tried the bug alone, or never runs its code.
    Alone,
    /// All seeds have run, but some only together with other bugs, which may have masked this one.
    InGroup,
    /// Only this many seeds have run so far.
    Partly(u64),
}

/// The test that found a bug.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// The simulator, with the broken invariant and the seed.
    Simulator { invariant: String, seed: u64 },
    /// A unit test, with its name.
    UnitTest(String),
    /// No test found the bug, although this many seeds and unit tests ran the changed code.
    NoTest { seeds: usize, unit_tests: usize },
}

/// Runs the seeds of the simulator and the unit tests to look for bugs.
pub(crate) struct TestRunner<'a> {
    copy: &'a SourceCopy,
    /// The checks that run the simulator, in ascending order of their seeds.
    seeds: Vec<Check>,
    /// The checks that run a unit test, the quickest first.
    unit_tests: Vec<Check>,
}

impl<'a> TestRunner<'a> {
    /// Runs the unit tests of `programs` and the first `seeds` seeds with no bug active.
    ///
    /// # Errors
    /// If a test fails.
    pub(crate) fn open(copy: &'a SourceCopy, programs: &[Tests], seeds: u64) -> Result<Self> {
        let mut tests = Vec::new();
        for program in programs {
            tests.extend(Subject::unit_tests(program)?);
        }
        let measure = |subjects: &[Subject]| on_all_cores(subjects, |subject| Check::measure(copy, subject));
        let mut unit_tests = measure(&tests)?;
        unit_tests.sort_by_key(Check::took);
        let seeds = measure(&(1..=seeds).map(Subject::Seed).collect::<Vec<_>>())?;
        Ok(Self { copy, seeds, unit_tests })
    }

    /// Looks for one bug. For hand-written bugs, the simulator runs first, and then the unit tests. For
    /// generated changes, the unit tests of the same package run first, because they find most of them
    /// quickly. A generated change that is known to be harmless is not tried.
    pub(crate) fn find(&self, bug: &Bug) -> Result<Found> {
        let file = self.copy.source().join(&bug.file);
        if bug.is_by_rule() && bug.excused.is_some() {
            return Ok(Found::NoTest { seeds: 0, unit_tests: 0 });
        }
        let tests = self.unit_tests.iter().filter(|test| !bug.is_by_rule() || test.took() < SLOW_TEST);
        let reaches = |check: &&Check| check.reaches(bug.number);
        let (first, last): (Vec<_>, Vec<_>) =
            tests.filter(reaches).partition(|test| bug.is_by_rule() && test.is_test_of(&file));
        let seeds: Vec<&Check> = self.seeds.iter().filter(reaches).collect();
        for check in first.iter().chain(&seeds).chain(&last) {
            if let Some(found) = check.find(self.copy, bug.number)? {
                return Ok(found);
            }
        }
        Ok(Found::NoTest { seeds: seeds.len(), unit_tests: first.len() + last.len() })
    }
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Simulator { invariant, seed } => write!(f, "simulator: {invariant}, seed {seed}"),
            Self::UnitTest(name) => write!(f, "unit test: {name}"),
            Self::NoTest { seeds, unit_tests } => {
                write!(f, "not found; {seeds} seeds and {unit_tests} unit tests were tried")
            }
        }
    }
}
