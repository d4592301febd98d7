//! Determines the run to perform from a seed, a file of options and other arguments.

use std::fs;
use std::io::{self, Read};
use std::time::Duration;

use clap::Args;

use crate::options_file::{Overrides, read, recorded};
use crate::run::{ChosenLimit, LimitChoice, RunOptions};

/// Size limit of an options file, in bytes. A run of one day has a few thousand faults of about a hundred bytes
/// each.
const FILE_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone, Debug, Args)]
pub(super) struct Shape {
    /// Number of nodes; by default 1 to 7, from the seed
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=64))]
    nodes: Option<u16>,
    /// Duration of the faults in virtual seconds; by default 10 to 30, from the seed
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: Option<u64>,
    /// Number of engines of each node; by default 1 or 2, from the seed
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=64))]
    engines: Option<u16>,
    /// Number of shards; by default 1, 2 or 8, from the seed
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=4096))]
    shards: Option<u32>,
    /// A limit that differs from production, for example delivery.window=1; can be repeated. By default the seed
    /// draws small limits
    #[arg(long = "limit", value_name = "NAME=VALUE")]
    limits: Vec<ChosenLimit>,
    /// Uses the production limits
    #[arg(long, conflicts_with = "limits")]
    production_limits: bool,
    /// Leaves out the small worlds and drills, which depend only on the seed
    #[arg(long)]
    only_cluster: bool,
}

/// The arguments that select one run.
#[derive(Debug, Args)]
pub(super) struct OneRun {
    /// A number or any other text, for example a git hash
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new(), required_unless_present = "options")]
    seed: Option<String>,
    /// File with the options as TOML, as written by `sim run --print-options`; - for the standard input. Other
    /// arguments take precedence
    #[arg(long, value_name = "FILE")]
    options: Option<String>,
    #[command(flatten)]
    shape: Shape,
}

impl Shape {
    /// The options of a run with this seed.
    pub(super) fn options(&self, seed: impl Into<String>) -> RunOptions {
        let drawn = RunOptions::drawn(seed);
        RunOptions {
            nodes: self.nodes.unwrap_or(drawn.nodes),
            duration: self.seconds.map_or(drawn.duration, Duration::from_secs),
            engines: self.engines.map_or(drawn.engines, usize::from),
            shards: self.shards.unwrap_or(drawn.shards),
            limits: self.chosen().map_or(LimitChoice::Drawn, LimitChoice::Chosen),
            only_cluster: self.only_cluster,
            ..drawn
        }
    }

    fn chosen(&self) -> Option<Vec<ChosenLimit>> {
        // The last value of a limit counts.
        let mut chosen: Vec<ChosenLimit> = Vec::new();
        for limit in &self.limits {
            chosen.retain(|earlier| earlier.name != limit.name);
            chosen.push(limit.clone());
        }
        (self.production_limits || !chosen.is_empty()).then_some(chosen)
    }
}

impl OneRun {
    /// The options of the selected run, and the fingerprint that its file has recorded. Or why they are invalid.
    pub(super) fn options(&self) -> Result<(RunOptions, Option<String>), String> {
        let Shape { nodes, seconds, engines, shards, only_cluster, .. } = self.shape;
        match (&self.options, &self.seed) {
            (Some(file), _) => {
                let text =
                    text_of(file).map_err(|error| format!("the options {file} cannot be read: {error}"))?;
                let (seed, limits) = (self.seed.clone(), self.shape.chosen());
                let overrides = Overrides { seed, nodes, shards, engines, seconds, limits };
                let options = read(&text, &overrides)
                    .map_err(|error| format!("the options {file} cannot be used: {error}"))?;
                Ok((RunOptions { file: Some(file.clone()), only_cluster, ..options }, recorded(&text)))
            }
            (None, Some(seed)) => Ok((self.shape.options(seed.clone()), None)),
            (None, None) => Err("give --seed or --options".to_owned()),
        }
    }
}

fn text_of(file: &str) -> io::Result<String> {
    let mut text = String::new();
    let read = match file {
        "-" => io::stdin().take(FILE_BYTES_MAX + 1).read_to_string(&mut text),
        path => fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_string(&mut text),
    };
    match read? as u64 > FILE_BYTES_MAX {
        true => Err(io::Error::other(format!("it has more than {FILE_BYTES_MAX} bytes"))),
        false => Ok(text),
    }
}
