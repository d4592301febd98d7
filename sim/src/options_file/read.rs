//! Reads the options of a run from TOML.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::faults::{Aim, Classes, Intervention, Plan, PlanError, PlannedIntervention};
use crate::options::{DiskFaults, NetworkFaults, SchedulingFaults};
use crate::run::{ChosenLimit, LimitChoice, LimitError, RunOptions, parse_seed, plan};

/// Valid numbers of nodes.
pub(crate) const NODES: RangeInclusive<u64> = 1..=64;
/// Valid numbers of engines of a node.
pub(crate) const ENGINES: RangeInclusive<u64> = 1..=64;
/// Valid numbers of shards.
pub(crate) const SHARDS: RangeInclusive<u64> = 1..=4096;
/// Valid lengths of the safety phase, in virtual seconds: at most a day.
pub(crate) const SECONDS: RangeInclusive<u64> = 1..=86_400;
/// Valid loads, in percent of the usual load. With more than ten times the usual load, calls would mostly wait
/// for each other.
pub(crate) const LOAD_PERCENT: RangeInclusive<u64> = 1..=1000;

/// The format of the files that this build writes and reads. Increase it when a key changes its meaning or is removed.
pub(super) const FORMAT: i64 = 1;

/// The first line of a file that the simulator has written.
pub(super) const FIRST_LINE: &str =
    "# A run of the simulator. The seed determines every value that is missing here.";

/// The last line of a file that the simulator has written. Every key is optional, so only this line shows that
/// the file is complete.
pub(super) const LAST_LINE: &str = "# End of the run.";

/// An error in the options of a run.
#[derive(Debug, thiserror::Error)]
pub enum OptionsFileError {
    /// The text is not valid TOML, has an unknown key, or has a value of the wrong type.
    #[error("{0}")]
    Form(#[from] toml::de::Error),
    /// The file names a format that this build does not know.
    #[error(
        "the file has `format = {0}`, and this build reads only format {FORMAT}: use the build that wrote the file, \
         or write a new one with `gritmesh sim run --seed SEED --print-options`"
    )]
    Format(String),
    /// A key in a table is unknown, or its value has the wrong type.
    #[error("[{table}]: {error}")]
    InTable {
        /// The name of the table in the options file.
        table: &'static str,
        /// What is wrong, and in which line.
        error: toml::de::Error,
    },
    /// Neither the file nor the command line gives a seed, from which the run follows.
    #[error("there is no `seed`: write one into the file, or give --seed")]
    NoSeed,
    /// A file that the simulator has written is truncated: its last line is missing.
    #[error("the file is cut short; if you have removed its end on purpose, add the line \"{LAST_LINE}\"")]
    CutShort,
    /// The file plans a fault whose class is off: the seed switches the class off, and the file does not switch it on.
    #[error(
        "the seed has switched off the class of the fault \"{0}\": set that class to true under [classes]"
    )]
    ClassIsOff(Intervention),
    /// The file sets a value that has no effect, because the seed has switched off its class.
    #[error(
        "the file sets a value of the class `{0}`, which the seed has switched off: add `{0} = true` under [classes]"
    )]
    ClassOfValueIsOff(String),
    /// A number is too small or too large.
    #[error("`{name}` is {value}, and must be {} to {}", range.start(), range.end())]
    Range {
        /// The key whose value is out of range.
        name: &'static str,
        /// The value that is out of range.
        value: u64,
        /// The smallest and the largest allowed value.
        range: RangeInclusive<u64>,
    },
    /// A limit has an unknown name or an invalid value.
    #[error("[limits]: {0}")]
    Limit(#[from] LimitError),
    /// The planned faults are impossible, or would test nothing.
    #[error("{0}")]
    Plan(#[from] PlanError),
}

/// Values that override those of a file.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    /// The seed of the run, instead of the one in the file.
    pub seed: Option<String>,
    /// The number of nodes, instead of the one in the file.
    pub nodes: Option<u16>,
    /// The number of shards, instead of the one in the file.
    pub shards: Option<u32>,
    /// The number of engines of each node.
    pub engines: Option<u16>,
    /// The length of the safety phase in seconds.
    pub seconds: Option<u64>,
    /// The limits that differ from production.
    pub limits: Option<Vec<ChosenLimit>>,
}

/// The keys that tell where a file comes from. A file that is written by hand needs none of them.
#[derive(Debug, Deserialize)]
struct Origin {
    format: Option<Value>,
    recorded: Option<String>,
}

/// The contents of a file. All values are optional.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct OptionsFile {
    #[serde(rename = "format")]
    _format: Option<IgnoredAny>,
    #[serde(rename = "recorded")]
    _recorded: Option<IgnoredAny>,
    seed: Option<Value>,
    nodes: Option<u64>,
    shards: Option<u64>,
    engines: Option<u64>,
    seconds: Option<u64>,
    load_percent: Option<u64>,
    drift_ppm_max: Option<u32>,
    schedule: Option<Vec<PlannedIntervention>>,
    aims: Option<Vec<Aim>>,
    limits: Option<BTreeMap<String, Value>>,
    #[serde(default)]
    classes: Table,
    #[serde(default)]
    scheduling: Table,
    #[serde(default)]
    network: Table,
    #[serde(default)]
    disk: Table,
}

/// Reads the options of a run. Missing values are drawn from the seed.
///
/// # Errors
/// If the text is not valid TOML, if it has another format, if there is no seed, if an option is unknown or out of
/// range, or if the plan cannot be carried out.
pub fn read(text: &str, overrides: &Overrides) -> Result<RunOptions, OptionsFileError> {
    // The format comes first, because a file of another format may have unknown keys.
    let Origin { format, .. } = toml::from_str(text)?;
    if let Some(format) = format.filter(|format| format.as_integer() != Some(FORMAT)) {
        return Err(OptionsFileError::Format(format.to_string()));
    }
    let mut written: OptionsFile = toml::from_str(text)?;
    if text.starts_with(FIRST_LINE) && !text.contains(LAST_LINE) {
        return Err(OptionsFileError::CutShort);
    }
    let seed = overrides
        .seed
        .clone()
        .or_else(|| written.seed.as_ref().map(plain))
        .ok_or(OptionsFileError::NoSeed)?;
    let drawn = RunOptions::drawn(seed);
    let size = |name, given: Option<u64>, written: Option<u64>, drawn: u64, range: RangeInclusive<u64>| {
        let value = given.or(written).unwrap_or(drawn);
        if range.contains(&value) { Ok(value) } else { Err(OptionsFileError::Range { name, value, range }) }
    };
    let nodes = size("nodes", overrides.nodes.map(u64::from), written.nodes, drawn.nodes.into(), NODES)?;
    let shards =
        size("shards", overrides.shards.map(u64::from), written.shards, drawn.shards.into(), SHARDS)?;
    let engines = overrides.engines.map(u64::from);
    let engines = size("engines", engines, written.engines, drawn.engines as u64, ENGINES)?;
    let seconds = size("seconds", overrides.seconds, written.seconds, drawn.duration.as_secs(), SECONDS)?;
    let load_percent =
        size("load_percent", None, written.load_percent, drawn.load_percent.into(), LOAD_PERCENT)?;
    let limits = match (&overrides.limits, written.limits.take()) {
        (Some(chosen), _) => LimitChoice::Chosen(chosen.clone()),
        (None, Some(written)) => LimitChoice::Chosen(chosen(&written)?),
        (None, None) => LimitChoice::Drawn,
    };
    let mut options = RunOptions {
        nodes: nodes as u16,
        shards: shards as u32,
        engines: engines as usize,
        duration: Duration::from_secs(seconds),
        load_percent: load_percent as u32,
        limits,
        ..drawn
    };
    let plan = plan_of(written, &options)?;
    plan.check(options.nodes)?;
    options.plan = Some(plan);
    Ok(options)
}

/// The fingerprint of the run that a file has recorded, if it has one.
pub(crate) fn recorded(text: &str) -> Option<String> {
    toml::from_str::<Origin>(text).ok()?.recorded
}

/// A value as text, without quotes.
fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn chosen(written: &BTreeMap<String, Value>) -> Result<Vec<ChosenLimit>, LimitError> {
    let limits: Vec<ChosenLimit> = written.iter().flat_map(|(name, value)| flattened(name, value)).collect();
    limits.iter().try_for_each(ChosenLimit::check).map(|()| limits)
}

/// TOML reads a name with dots and without quotes as nested tables.
fn flattened(name: &str, value: &Value) -> Vec<ChosenLimit> {
    match value.as_table() {
        Some(table) => {
            table.iter().flat_map(|(key, value)| flattened(&format!("{name}.{key}"), value)).collect()
        }
        None => vec![ChosenLimit { name: name.to_owned(), value: plain(value) }],
    }
}

/// The plan that the seed draws, with the values of the file applied.
fn plan_of(written: OptionsFile, options: &RunOptions) -> Result<Plan, OptionsFileError> {
    let drawn = plan(options);
    let allowed: Classes = merged("classes", Classes::ALL, written.classes.clone())?;
    let classes: Classes = merged("classes", drawn.classes, written.classes)?;
    let mut faults = written.schedule.iter().flatten().map(|planned| &planned.intervention);
    let is_lost = |fault: &&Intervention| {
        **fault != Intervention::Heal && fault.is_on(allowed) && !fault.is_on(classes)
    };
    if let Some(fault) = faults.find(is_lost) {
        return Err(OptionsFileError::ClassIsOff(fault.clone()));
    }
    let seed = parse_seed(&options.seed).child("plan");
    let drawn = Plan::of_classes(&seed, classes, options.nodes, options.duration);
    let plan = Plan {
        duration_micros: drawn.duration_micros,
        classes,
        scheduling: merged::<SchedulingFaults>("scheduling", drawn.scheduling, written.scheduling)?,
        network: merged::<NetworkFaults>("network", drawn.network, written.network)?,
        disk: merged::<DiskFaults>("disk", drawn.disk, written.disk)?,
        drift_ppm_max: written.drift_ppm_max.unwrap_or(drawn.drift_ppm_max),
        schedule: written.schedule.unwrap_or(drawn.schedule),
        aims: written.aims.unwrap_or(drawn.aims),
    };
    if let Some(class) = lost_class(&plan, allowed)? {
        return Err(OptionsFileError::ClassOfValueIsOff(class));
    }
    let mut plan = plan.restricted_to(classes);
    // The schedule may be out of order after manual edits.
    plan.schedule.sort_by_key(|planned| planned.at_micros);
    Ok(plan)
}

/// A class that only the seed has switched off, although a value of the plan needs it.
fn lost_class(plan: &Plan, allowed: Classes) -> Result<Option<String>, OptionsFileError> {
    let values =
        |on: Classes| Plan { classes: allowed, schedule: Vec::new(), ..plan.clone().restricted_to(on) };
    let classes = Table::try_from(plan.classes).expect("classes form a TOML table");
    for (name, off) in classes.into_iter().filter(|(_, is_on)| *is_on == Value::Boolean(false)) {
        if values(merged("classes", allowed, Table::from_iter([(name.clone(), off)]))?) != values(allowed) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// The drawn values, overridden by those of the file.
fn merged<T: Serialize + DeserializeOwned>(
    table: &'static str,
    drawn: T,
    written: Table,
) -> Result<T, OptionsFileError> {
    let mut merged = Table::try_from(drawn).expect("options form a TOML table");
    merged.extend(written);
    merged.try_into().map_err(|error| OptionsFileError::InTable { table, error })
}
