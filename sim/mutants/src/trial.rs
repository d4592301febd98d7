//! Activates one bug and runs the tests that may find it.

use std::fmt;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::bug::Bug;
use crate::copy::SourceCopy;
use crate::process::{run, time_of_ended_programs};
use crate::programs::{self, Tests};

/// Limit of the elapsed time for one sweep or one program of unit tests. If a program exceeds it, for example
/// because the bug makes it wait forever, the program has found the bug.
const WAIT_LIMIT: Duration = Duration::from_secs(600);

/// Limit of the processor time for one sweep or one program of unit tests. If a program exceeds it, for example because
/// the bug makes a node spin forever, the program has found the bug.
pub(crate) const RUN_TIME_MAX: Duration = Duration::from_secs(400);

/// With a bug, a program may use `SLOWDOWN_MAX` times the processor time that it needs without a bug, plus
/// `SLOWDOWN_MORE`.
const SLOWDOWN_MAX: u32 = 4;
const SLOWDOWN_MORE: Duration = Duration::from_secs(10);

/// A bug, and the test that found it.
#[derive(Debug)]
pub(crate) struct Trial {
    pub(crate) bug: Bug,
    pub(crate) found: Found,
}

/// The test that found a bug.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// The simulator, with the broken invariant and the seed.
    Simulator { invariant: String, seed: String },
    /// A unit test, with its name.
    UnitTest(String),
    /// The simulator, which exceeded its time limit.
    Hang,
    /// No test.
    NoTest,
}

/// The programs that look for bugs.
pub(crate) struct TestRunner {
    copy: SourceCopy,
    tests: Vec<Tests>,
    /// The number of seeds that the simulator tries for each bug.
    seeds: u64,
    /// The processor time that one sweep may take.
    sweep_limit: Duration,
}

/// The processor time that a program may use with a bug. `original` is the processor time that it needs without a bug.
fn limit_of(original: Duration) -> Duration {
    (SLOWDOWN_MAX * original + SLOWDOWN_MORE).min(RUN_TIME_MAX)
}

impl TestRunner {
    /// Builds the copy, and runs all tests without a bug. If a test fails then, its results for bugs would be
    /// meaningless, so the function returns an error.
    pub(crate) fn open(copy: SourceCopy, bugs: &mut Vec<Bug>, seeds: u64, unit_tests: bool) -> Result<Self> {
        let tests = programs::build(&copy, bugs, unit_tests)?;
        let mut runner = Self { copy, tests, seeds, sweep_limit: RUN_TIME_MAX };
        for place in 0..runner.tests.len() {
            let before = time_of_ended_programs()?;
            let found = runner.ask(&runner.tests[place], 0)?;
            ensure!(found.is_none(), "without a bug, {}", found.expect("it is there"));
            runner.tests[place].limit = limit_of(time_of_ended_programs()? - before);
        }
        let before = time_of_ended_programs()?;
        let found = runner.by_simulator(0)?;
        ensure!(found.is_none(), "without a bug, {}", found.expect("it is there"));
        runner.sweep_limit = limit_of(time_of_ended_programs()? - before);
        Ok(runner)
    }

    /// Looks for one bug. For hand-written bugs, the simulator runs first, and then the unit tests. For
    /// generated changes, the unit tests of the same package run first, because they find most of them
    /// quickly.
    pub(crate) fn find(&self, bug: &Bug) -> Result<Found> {
        let is_own = |tests: &Tests| {
            let package = tests.folder.strip_prefix(self.copy.source());
            package.is_ok_and(|package| std::path::Path::new(&bug.file).starts_with(package))
        };
        if bug.is_by_rule()
            && let Some(found) = self.by_unit_tests(bug.number, is_own)?
        {
            return Ok(found);
        }
        if let Some(found) = self.by_simulator(bug.number)? {
            return Ok(found);
        }
        let found = self.by_unit_tests(bug.number, |tests| !bug.is_by_rule() || !is_own(tests))?;
        Ok(found.unwrap_or(Found::NoTest))
    }

    fn by_simulator(&self, bug: usize) -> Result<Option<Found>> {
        let mut sweep = self.copy.program(&self.copy.simulator(), bug, self.sweep_limit);
        sweep.args(["sweep", "--jobs", "1", "--failures", "1", "--seeds", &self.seeds.to_string()]);
        let Some(swept) = run(sweep, WAIT_LIMIT, |_| false)? else { return Ok(Some(Found::Hang)) };
        Ok((!swept.success).then(|| found_by_simulator(&swept.text)))
    }

    fn by_unit_tests(&self, bug: usize, is_asked: impl Fn(&Tests) -> bool) -> Result<Option<Found>> {
        for tests in self.tests.iter().filter(|tests| is_asked(tests)) {
            if let Some(found) = self.ask(tests, bug)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Runs one program of unit tests.
    fn ask(&self, tests: &Tests, bug: usize) -> Result<Option<Found>> {
        let mut command = self.copy.program(&tests.path, bug, tests.limit);
        // The skipped tests check compiler messages. They build a crate for each case, and cannot find a bug
        // of a machine.
        command.args(["--test-threads=1", "--skip", "misuse::"]).current_dir(&tests.folder);
        let Some(tested) = run(command, WAIT_LIMIT, has_failed)? else {
            let package = tests.folder.file_name().unwrap_or_default().to_string_lossy();
            return Ok(Some(Found::UnitTest(format!("the tests of {package} did not end"))));
        };
        Ok((!tested.success).then(|| found_by_unit_test(&tested.text)))
    }
}

fn found_by_simulator(text: &str) -> Found {
    let after = |word: &str| {
        let line = text.lines().find(|line| line.split_whitespace().next() == Some(word))?;
        Some(line.split_whitespace().skip(1).collect::<Vec<_>>())
    };
    let seed = after("seed").and_then(|words| Some((*words.first()?).to_owned()));
    // The line has this form: `finding  12.3s n1 reached_is_served: …`
    let invariant = after("finding").and_then(|words| {
        let code = words.iter().find(|word| word.ends_with(':'))?;
        Some(code.trim_end_matches(':').to_owned())
    });
    Found::Simulator {
        invariant: invariant.unwrap_or_else(|| "crash of the process".to_owned()),
        seed: seed.unwrap_or_else(|| "?".to_owned()),
    }
}

/// Whether a line reports a failed test, as in `test a::b ... FAILED`.
fn has_failed(line: &str) -> bool {
    line.ends_with("FAILED")
}

/// The test that failed, or otherwise the last test before the process died.
fn found_by_unit_test(text: &str) -> Found {
    let is_test = |line: &&str| line.starts_with("test ");
    let failed = text.lines().find(|line| is_test(line) && has_failed(line));
    let line = failed.or_else(|| text.lines().rfind(is_test)).unwrap_or_default();
    Found::UnitTest(line.split_whitespace().nth(1).unwrap_or("a unit test").to_owned())
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Simulator { invariant, seed } => write!(f, "simulator: {invariant}, seed {seed}"),
            Self::UnitTest(name) => write!(f, "unit test: {name}"),
            Self::Hang => f.write_str("simulator: did not end"),
            Self::NoTest => f.write_str("not found"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_tells_of_seed_and_invariant() {
        let text = "before the first finding:\n\nseed       7 (5 nodes)\nverdict    safety\n\
                    finding    36.186713s n2 one_lease: two\nseeds      7 run, failed: 7\n";
        let found = Found::Simulator { invariant: "one_lease".to_owned(), seed: "7".to_owned() };
        assert_eq!(found_by_simulator(text), found);
    }

    #[test]
    fn the_tests_tell_which_one_failed() {
        let named = |text: &str, name: &str| {
            assert_eq!(found_by_unit_test(text), Found::UnitTest(name.to_owned()), "{text}");
        };
        named("running 3 tests\ntest a::b ... ok\ntest c::d ... FAILED\n", "c::d");
        named("test a::b ... ok\ntest e::f ... \nthread 'e::f' has overflowed its stack\n", "e::f");
    }
}
