//! The options of a run as TOML: all values that a seed draws, in a form that can be edited and run again.
//!
//! **Problem.** A failing seed has dozens of faults, and one or two of them matter. To find these, a developer
//! removes some faults and runs the others.
//!
//! **Design.** [`RunOptions::to_toml`] writes all values that the seed draws, one fault on a line. [`read()`]
//! accepts files with missing values and draws these from the seed. If a class of faults is off, all its faults in
//! the file are ignored. Invalid options are rejected with the name of the key.
//!
//! A written file names its format, and [`read()`] refuses other formats. The format does not identify the build: every
//! change of the nodes can change the run of a seed. So a file may also record the fingerprint of its run.

mod read;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;
use std::{fs, io};

use gritmesh_core::Mark;
use serde::Serialize;

pub(crate) use read::recorded;
use read::{FIRST_LINE, FORMAT, LAST_LINE};
pub use read::{OptionsFileError, Overrides, read};

use crate::faults::Plan;
use crate::run::{ChosenLimit, RunOptions, parse_seed};

impl RunOptions {
    /// The options as TOML for [`read()`], including all values that the seed draws.
    pub fn to_toml(&self) -> String {
        self.to_recorded_toml(None)
    }

    /// Like [`Self::to_toml`], with the fingerprint of the run if it is known.
    fn to_recorded_toml(&self, recorded: Option<&str>) -> String {
        let plan = crate::run::plan(self);
        let mut text = format!("{FIRST_LINE}\nformat = {FORMAT}\n");
        if let Some(recorded) = recorded {
            text.push_str(&format!("recorded = \"{recorded}\" # Remove this line if you change the run.\n"));
        }
        let seed = toml::Value::from(self.seed.as_str());
        let (nodes, shards, engines) = (self.nodes, self.shards, self.engines);
        let seconds = self.duration.as_secs();
        text.push_str(&format!(
            "seed = {seed}\nnodes = {nodes}\nshards = {shards}\nengines = {engines}\nseconds = {seconds}\n"
        ));
        if self.load_percent > 0 {
            text.push_str(&format!("load_percent = {}\n", self.load_percent));
        }
        text.push_str(&format!("drift_ppm_max = {}\n", plan.drift_ppm_max));
        text.push_str(&lists(&plan));
        text.push_str("\n# Limits of the nodes that differ from production.\n[limits]\n");
        let mut limits = self.limits.small(&parse_seed(&self.seed));
        limits.sort_by(|one, other| one.name.cmp(&other.name));
        for ChosenLimit { name, value } in limits {
            text.push_str(&format!("{} = {}\n", toml::Value::from(name), toml::Value::from(value)));
        }
        text.push_str("\n# If a class is off, its faults in this file are ignored.");
        text.push_str(&table("classes", &plan.classes));
        text.push_str(&table("scheduling", &plan.scheduling));
        text.push_str(&table("network", &plan.network));
        text.push_str(&table("disk", &plan.disk));
        text.push_str(&format!("\n{LAST_LINE}\n"));
        text
    }

    /// The options as TOML for [`read()`], in a few lines: without the faults, which the seed draws again.
    pub(crate) fn to_short_toml(&self) -> String {
        let limits = self.limits.small(&parse_seed(&self.seed)).into_iter();
        let limits: BTreeMap<String, String> = limits.map(|limit| (limit.name, limit.value)).collect();
        let mut classes =
            toml::Table::try_from(crate::run::plan(self).classes).expect("classes form a TOML table");
        classes.retain(|_, is_on| is_on.as_bool() == Some(true));
        format!(
            "# A file for --options with these lines repeats the run.\nformat = {FORMAT}\nseed = {}\nnodes = {}\n\
             shards = {}\nengines = {}\nseconds = {}\nlimits = {}\nclasses = {}\n",
            toml::Value::from(self.seed.as_str()),
            self.nodes,
            self.shards,
            self.engines,
            self.duration.as_secs(),
            inline(&limits),
            inline(&classes),
        )
    }
}

/// Writes the options of a run into a file, with the fingerprint of the run if it is known. The file is complete at any
/// time, even if the process is interrupted. A link, a pipe or a device is written in place, because a rename would replace it.
pub(crate) fn save(options: &RunOptions, recorded: Option<&str>, path: &Path) -> io::Result<()> {
    let text = options.to_recorded_toml(recorded);
    if fs::symlink_metadata(path).is_ok_and(|found| !found.is_file()) {
        return fs::write(path, text);
    }
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(".new");
    fs::write(&unfinished, text)?;
    fs::rename(&unfinished, path)
}

/// The schedule and the aimed faults, one on a line, each with an explanatory comment.
fn lists(plan: &Plan) -> String {
    let mut text = String::from("\n# The planned faults. Remove a line to remove its fault.\nschedule = [\n");
    for planned in &plan.schedule {
        let at = planned.at().as_secs_f64();
        writeln!(text, "  {}, # {at:.3} s: {}", inline(planned), planned.intervention).expect(TAKES_ALL);
    }
    text.push_str("]\n\n# Faults that occur when a node reaches a mark.\naims = [\n");
    for aim in &plan.aims {
        writeln!(text, "  {}, # {aim}", inline(aim)).expect(TAKES_ALL);
    }
    let marks = Mark::ALL.iter().enumerate().map(|(number, mark)| format!("{number} {mark:?}"));
    text.push_str(&wrapped("# Marks:", &marks.collect::<Vec<_>>()));
    text.push_str("]\n");
    text
}

const TAKES_ALL: &str = "writing to a string cannot fail";

/// Formats a list of words as a TOML comment of several lines. Each line starts with `begin`.
fn wrapped(begin: &str, words: &[String]) -> String {
    const PER_LINE: usize = 8;
    let lines = words.chunks(PER_LINE).map(|words| format!("  {begin} {}\n", words.join(", ")));
    lines.collect()
}

fn inline(value: &impl Serialize) -> String {
    let value = toml::Value::try_from(value).expect("TOML can represent every value of a plan");
    value.to_string()
}

fn table(name: &str, value: &impl Serialize) -> String {
    let text = toml::to_string(value).expect("TOML can represent every option");
    format!("\n[{name}]\n{}\n", text.trim_end())
}

#[cfg(test)]
mod tests;
