//! A check is one unit test or one seed of the simulator. This module records which bugs a check can find.
//!
//! A check cannot find a bug in code that it never runs. So each check first runs with no bug active, and reports
//! which bugs' switches it reads. The trial of a bug then skips all checks that do not reach that bug.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::copy::{NO_BUG, REACHED, SourceCopy};
use crate::process::{Output, run};
use crate::programs::Tests;
use crate::trial::Found;

/// Limit of the processor time for one seed or unit test with no bug active.
pub(crate) const RUN_TIME_MAX: Duration = Duration::from_secs(400);

/// With a bug, a check may use `SLOWDOWN_MAX` times the time that it needs without a bug, plus `SLOWDOWN_MORE`. If it
/// needs more, for example because the bug makes a node spin forever, the check has found the bug.
const SLOWDOWN_MAX: u32 = 5;
const SLOWDOWN_MORE: Duration = Duration::from_secs(4);

/// A check's limit of elapsed time is its limit of processor time multiplied by this factor. The limit of
/// elapsed time ends a check that blocks forever without using the processor.
pub(crate) const WAIT_FACTOR: u32 = 8;

/// What a check runs.
#[derive(Clone, Debug)]
pub(crate) enum Subject {
    Seed(u64),
    UnitTest { program: Tests, name: String },
}

impl Subject {
    /// Lists the unit tests of a test program.
    pub(crate) fn unit_tests(program: &Tests) -> Result<Vec<Self>> {
        let mut command = SourceCopy::program(&program.path, NO_BUG, RUN_TIME_MAX);
        // The skipped tests check compiler messages. They build a crate for each case, and cannot find a bug
        // in a protocol machine.
        command.args(["--list", "--skip", "misuse::"]);
        let listed = run(command, RUN_TIME_MAX)?.filter(|listed| listed.success);
        let listed = listed.with_context(|| format!("{} does not list its tests", program.path.display()))?;
        let names = listed.text.lines().filter_map(|line| line.strip_suffix(": test"));
        Ok(names.map(|name| Self::UnitTest { program: program.clone(), name: name.to_owned() }).collect())
    }

    /// Runs the seed or the unit test with `bugs` active. Returns `None` if the program exceeds its limits.
    fn run(&self, copy: &SourceCopy, bugs: &[usize], limit: Duration) -> Result<Option<Output>> {
        let (path, folder, arguments): (PathBuf, PathBuf, &[&str]) = match self {
            Self::Seed(seed) => (
                copy.simulator(),
                copy.source(),
                &["sweep", "--jobs", "1", "--seeds", "1", "--from", &seed.to_string()],
            ),
            Self::UnitTest { program, name } => {
                (program.path.clone(), program.folder.clone(), &["--exact", name])
            }
        };
        let mut command = SourceCopy::program(&path, bugs, limit);
        command.args(arguments).current_dir(folder);
        run(command, WAIT_FACTOR * limit)
    }

    fn found(&self, output: Option<&Output>) -> Found {
        match self {
            Self::Seed(seed) => {
                let invariant = output.map_or("no end", |output| invariant_in(&output.text));
                Found::Simulator { invariant: invariant.to_owned(), seed: *seed }
            }
            Self::UnitTest { name, .. } => Found::UnitTest(name.clone()),
        }
    }
}

/// A seed or a unit test that passes with no bug active.
#[derive(Debug)]
pub(crate) struct Check {
    subject: Subject,
    /// The numbers of the bugs whose code the check runs. The check cannot find any other bug.
    reached: BTreeSet<usize>,
    took: Duration,
}

impl Check {
    /// Runs a seed or a unit test with no bug active.
    ///
    /// # Errors
    /// If the run fails. A failure with a bug active would then prove nothing.
    pub(crate) fn measure(copy: &SourceCopy, subject: &Subject) -> Result<Self> {
        let begun = Instant::now();
        let output = subject.run(copy, NO_BUG, RUN_TIME_MAX)?;
        let passes = output.as_ref().is_some_and(|output| output.success);
        ensure!(passes, "without a bug, {}", subject.found(output.as_ref()));
        let reached = output.map(|output| reached_in(&output.text)).unwrap_or_default();
        Ok(Self { subject: subject.clone(), reached, took: begun.elapsed() })
    }

    /// Runs the seed or unit test with the given bug switched on. Returns how it failed, or `None` if it passed.
    pub(crate) fn find(&self, copy: &SourceCopy, bug: usize) -> Result<Option<Found>> {
        let output = self.subject.run(copy, &[bug], time_with_bugs(self.took))?;
        let passes = output.as_ref().is_some_and(|output| output.success);
        Ok((!passes).then(|| self.subject.found(output.as_ref())))
    }

    pub(crate) fn reaches(&self, bug: usize) -> bool {
        self.reached.contains(&bug)
    }

    /// The time that the seed or unit test takes with no bug active.
    pub(crate) const fn took(&self) -> Duration {
        self.took
    }

    /// Whether this is a test of the package that contains the file.
    pub(crate) fn is_test_of(&self, file: &Path) -> bool {
        matches!(&self.subject, Subject::UnitTest { program, .. } if file.starts_with(&program.folder))
    }
}

/// The limit of processor time for a run with bugs, if the run without bugs took this long.
pub(crate) fn time_with_bugs(took: Duration) -> Duration {
    SLOWDOWN_MAX * took + SLOWDOWN_MORE
}

pub(crate) fn reached_in(text: &str) -> BTreeSet<usize> {
    text.lines().filter_map(|line| line.rsplit_once(REACHED)?.1.parse().ok()).collect()
}

/// Extracts the name of the invariant from a line of this form: `finding  12.3s n1 reached_is_served: …`
pub(crate) fn invariant_in(text: &str) -> &str {
    let finding = text.lines().find(|line| line.starts_with("finding "));
    let invariant = finding.and_then(|line| line.split_whitespace().find_map(|word| word.strip_suffix(':')));
    invariant.unwrap_or("crash of the process")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_names_the_invariant() {
        let text = "before the first finding:\n\nseed       7 (5 nodes)\nverdict    safety\n\
                    finding    36.186713s n2 one_lease: two\nseeds      7 run, failed: 7\n";
        assert_eq!(invariant_in(text), "one_lease");
        assert_eq!(invariant_in("thread 'main' has overflowed its stack\n"), "crash of the process");
    }

    #[test]
    fn a_report_of_a_switch_may_follow_other_output_on_its_line() {
        let text = format!("running 1 test\n{REACHED}12\nwarning: slow{REACHED}3\n");
        assert_eq!(reached_in(&text), BTreeSet::from([3, 12]));
    }
}
