//! Formats the results of the trials.

use std::fmt::Write;

use crate::sample::FOLDERS;
use crate::trial::{Found, Trial};

/// The introduction of the page about planted bugs.
const BUGS: &str = "# Planted bugs

`./run soak mutants` plants one bug at a time in a copy of the code, and reports which test finds it. First the simulator runs
its default seeds. If it finds nothing, the unit tests of the machines run. The bugs are in `sim/mutants/bugs/`.

The simulator has been improved after it had missed bugs of this table. So the table shows what stays found, and overstates what
the simulator finds at first. [Blind trials](contributing.md#blind-trials) measure that.
";

/// The introduction of the page about generated changes.
const CHANGES: &str = "# Small changes

`./run soak changes` changes one operator, one condition or the return value of one function, at random places in the code
of the machines, and reports which test finds the change. First the unit tests of the package run, then the simulator, then
the tests of the other packages. The last table lists each change that no test finds, with the reason. Changes that
`sim/mutants/harmless.toml` names are not tried again, and unit tests that take ten seconds or more are left out.
";

/// How many bugs the simulator found, how many the unit tests found, and how many no test found.
struct Counts {
    all: usize,
    by_simulator: usize,
    by_unit_tests: usize,
    not_found: usize,
    excused: usize,
}

impl Counts {
    fn of<'a>(trials: impl Iterator<Item = &'a Trial>) -> Self {
        let mut counts = Self { all: 0, by_simulator: 0, by_unit_tests: 0, not_found: 0, excused: 0 };
        for Trial { bug, found } in trials {
            counts.all += 1;
            *match found {
                Found::Simulator { .. } => &mut counts.by_simulator,
                Found::UnitTest(_) => &mut counts.by_unit_tests,
                Found::NoTest { .. } if bug.excused.is_some() => &mut counts.excused,
                Found::NoTest { .. } => &mut counts.not_found,
            } += 1;
        }
        counts
    }
}

/// The counts in one line.
pub(crate) fn summary(trials: &[Trial]) -> String {
    let Counts { all, by_simulator, by_unit_tests, not_found, excused } = Counts::of(trials.iter());
    format!(
        "{all} bugs: {by_simulator} found by the simulator, {by_unit_tests} by unit tests, {not_found} not found, \
         {excused} that these tests need not find"
    )
}

/// The results for planted bugs as Markdown.
pub(crate) fn bugs(trials: &[&Trial], seeds: u64) -> String {
    let Counts { all, by_simulator, by_unit_tests, not_found, excused } = Counts::of(trials.iter().copied());
    let mut text = format!(
        "{BUGS}\n{all} bugs: {by_simulator} found by the simulator, {by_unit_tests} by unit tests only, {not_found} not \
         found, {excused} excused ({seeds} seeds).\n"
    );
    text.push_str("\n| bug | kind | what it breaks | found by |\n|---|---|---|---|\n");
    for Trial { bug, found } in trials {
        let found = match (found, &bug.excused) {
            (Found::NoTest { .. }, Some(why)) => format!("not found: {why}"),
            _ => found.to_string(),
        };
        let row = format!("| `{}` | {} | {} | {found} |", bug.name, bug.kind, bug.breaks);
        writeln!(text, "{row}").expect("writing to a string cannot fail");
    }
    text
}

/// The results for generated changes as Markdown: counts for each package, and the changes that no test found.
pub(crate) fn changes(trials: &[&Trial], seeds: u64) -> String {
    let mut text = format!(
        "{CHANGES}\n| code | changes | unit tests | simulator ({seeds} seeds) | harmless | not found |\n"
    );
    text.push_str("|---|---|---|---|---|---|\n");
    for folder in FOLDERS {
        let here = trials.iter().copied().filter(|trial| trial.bug.file.starts_with(folder));
        let Counts { all, by_simulator, by_unit_tests, not_found, excused } = Counts::of(here);
        let row =
            format!("| `{folder}` | {all} | {by_unit_tests} | {by_simulator} | {excused} | {not_found} |");
        writeln!(text, "{row}").expect("writing to a string cannot fail");
    }
    text.push_str("\n| where | change | reason |\n|---|---|---|\n");
    let mut survivors: Vec<&&Trial> =
        trials.iter().filter(|trial| matches!(trial.found, Found::NoTest { .. })).collect();
    survivors.sort_by_key(|trial| (&trial.bug.file, &trial.bug.name));
    for Trial { bug, .. } in survivors {
        let why = bug.excused.as_deref().unwrap_or("**no test finds it yet**");
        // An unescaped bar would end the table cell.
        let name = bug.name.replace('|', "\\|");
        writeln!(text, "| `{}` | `{name}` | {why} |", bug.file).expect("writing to a string cannot fail");
    }
    text
}
