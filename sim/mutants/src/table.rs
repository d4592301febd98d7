//! Formats the results of the trials.

use std::fmt::Write;

use crate::part::{CLUSTER, Part};
use crate::sample::FOLDERS;
use crate::trial::{Found, Trial, Tried};

/// The introduction of the page about planted bugs.
const BUGS: &str = "# Planted bugs

`./run soak mutants` plants bugs in a copy of the code, and reports which test finds each. First the simulator runs
its default seeds. If it finds nothing, the unit tests run: those of the machines, and the scripted clusters in
`sim/tests/cluster`. The bugs are in `sim/mutants/bugs/`.

A seed counts only if its cluster, or the small world in brackets, fails with this bug alone and is clean without bugs. An earlier
seed may find the bug, too. To save time, a run tries many bugs at once, and bugs can mask each other. So a bug that was
*missed in a group* may still be found by a sweep of its own, which `--alone` adds. A bug is *untried* until all seeds have run.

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
#[derive(Default)]
struct Counts {
    all: usize,
    by_simulator: usize,
    by_unit_tests: usize,
    not_found: usize,
    excused: usize,
    /// The bugs that no test found, and that the seeds tried only in a group.
    missed_in_group: usize,
    untried: usize,
}

impl Counts {
    fn of<'a>(trials: impl Iterator<Item = &'a Trial>) -> Self {
        let mut counts = Self::default();
        for Trial { bug, found, tried } in trials {
            counts.all += 1;
            *match found {
                Found::Simulator { .. } => &mut counts.by_simulator,
                _ if matches!(tried, Tried::Partly(_)) => &mut counts.untried,
                Found::UnitTest(_) => &mut counts.by_unit_tests,
                Found::NoTest { .. } if bug.excused.is_some() => &mut counts.excused,
                Found::NoTest { .. } if *tried == Tried::InGroup => &mut counts.missed_in_group,
                Found::NoTest { .. } => &mut counts.not_found,
            } += 1;
        }
        counts
    }
}

/// The counts in one line.
pub(crate) fn summary(trials: &[Trial]) -> String {
    let Counts { all, by_simulator, by_unit_tests, not_found, excused, missed_in_group, untried } =
        Counts::of(trials.iter());
    format!(
        "{all} bugs: {by_simulator} found by the simulator, {by_unit_tests} by unit tests, {not_found} not found, \
         {missed_in_group} missed in a group, {excused} excused, {untried} untried"
    )
}

/// The results for planted bugs as Markdown. `notes` are sentences about the whole search.
pub(crate) fn bugs(trials: &[Trial], seeds: u64, notes: &str) -> String {
    let mut text = format!("{BUGS}\n{} ({seeds} seeds).{notes}\n", summary(trials));
    text.push_str("\n| bug | kind | what it breaks | found by |\n|---|---|---|---|\n");
    for trial in trials {
        let bug = &trial.bug;
        let row = format!("| `{}` | {} | {} | {} |", bug.name, bug.kind, bug.breaks, found_by(trial));
        writeln!(text, "{row}").expect("writing to a string cannot fail");
    }
    text
}

/// The last cell in the row of a planted bug.
pub(crate) fn found_by(trial: &Trial) -> String {
    let Trial { bug, found, tried } = trial;
    let why = bug.excused.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
    match (found, tried) {
        (Found::Simulator { .. }, _) | (Found::UnitTest(_), Tried::Alone) => found.to_string(),
        (_, Tried::Partly(seeds)) => format!("untried after seed {seeds}"),
        (Found::UnitTest(_), Tried::InGroup) => format!("{found}; the seeds missed it in a group"),
        (Found::NoTest { .. }, Tried::InGroup) => format!("missed in a group{why}"),
        (Found::NoTest { .. }, Tried::Alone) => format!("not found{why}"),
    }
}

/// The part of a seed that has found a bug, according to an earlier table.
pub(crate) fn hint(table: &str, bug: &str) -> Option<Part> {
    let start = format!("| `{bug}` |");
    let row = table.lines().find(|line| line.starts_with(&start))?;
    let (invariant, seed) = row.strip_suffix(" |")?.rsplit_once("| simulator: ")?.1.rsplit_once(", seed ")?;
    let name = match invariant.split_once(" (") {
        Some((_, world)) => world.strip_suffix(')')?,
        None if invariant == "machines_alone" => return None,
        None => CLUSTER,
    };
    Some(Part::new(name, seed.parse().ok()?))
}

/// The results for generated changes as Markdown: counts for each package, and the changes that no test found.
pub(crate) fn changes(trials: &[&Trial], seeds: u64) -> String {
    let mut text = format!(
        "{CHANGES}\n| code | changes | unit tests | simulator ({seeds} seeds) | harmless | not found |\n"
    );
    text.push_str("|---|---|---|---|---|---|\n");
    for folder in FOLDERS {
        let here = trials.iter().copied().filter(|trial| trial.bug.file.starts_with(folder));
        let Counts { all, by_simulator, by_unit_tests, not_found, excused, .. } = Counts::of(here);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_table_names_the_part_that_found_a_bug() {
        let hint_in = |cell: &str| hint(&format!("| `it` | kind | All. | {cell} |\n"), "it");
        assert_eq!(hint_in("simulator: no end, seed 8"), Some(Part::new(CLUSTER, 8)));
        assert_eq!(hint_in("simulator: machines_alone (holder), seed 2"), Some(Part::new("holder", 2)));
        assert_eq!(hint_in("simulator: machines_alone, seed 2"), None);
        assert_eq!(hint_in("untried after seed 3"), None);
    }
}
