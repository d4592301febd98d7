//! Runs one part of a default seed: its cluster, or one of its small worlds.
//!
//! The parts are independent, and a seed fails if one of them fails. A world takes a small share of a seed's time.

use std::collections::BTreeSet;
use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::check::{RUN_TIME_MAX, WAIT_FACTOR, invariant_in, reached_in};
use crate::copy::{NO_BUG, SourceCopy};
use crate::process::run;

/// The name of the part that simulates the whole cluster.
pub(crate) const CLUSTER: &str = "cluster";

/// A part of a seed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) seed: u64,
    /// [`CLUSTER`], or the name of a small world.
    pub(crate) name: String,
}

/// The result of one run of a part.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PartResult {
    /// The broken invariant, if the run failed.
    pub(crate) failure: Option<String>,
    /// The bugs whose code ran. Only a run without bugs reports them.
    pub(crate) reached: BTreeSet<usize>,
    pub(crate) took: Duration,
}

/// The names of the parts that each seed has: the small worlds, and last the cluster.
pub(crate) fn names(copy: &SourceCopy) -> Result<Vec<String>> {
    let mut command = SourceCopy::program(&copy.simulator(), NO_BUG, RUN_TIME_MAX);
    command.arg("part");
    let listed = run(command, RUN_TIME_MAX)?.filter(|listed| listed.success);
    let listed = listed.context("the simulator does not list its worlds")?;
    let worlds = listed.text.lines().filter_map(|line| line.strip_prefix("world "));
    Ok(worlds.chain([CLUSTER]).map(str::to_owned).collect())
}

impl Part {
    pub(crate) fn new(name: &str, seed: u64) -> Self {
        Self { seed, name: name.to_owned() }
    }

    /// Runs the part with these bugs active. It fails if it needs more processor time than `limit`.
    pub(crate) fn run(&self, copy: &SourceCopy, bugs: &[usize], limit: Duration) -> Result<PartResult> {
        let mut command = SourceCopy::program(&copy.simulator(), bugs, limit);
        command.arg("part").arg(&self.name).arg(format!("--seed={}", self.seed)).current_dir(copy.source());
        let begun = Instant::now();
        let (failure, reached) = match run(command, WAIT_FACTOR * limit)? {
            None => (Some("no end".to_owned()), BTreeSet::new()),
            Some(output) if output.success => (None, reached_in(&output.text)),
            Some(output) => (Some(invariant_in(&output.text).to_owned()), BTreeSet::new()),
        };
        Ok(PartResult { failure, reached, took: begun.elapsed() })
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of seed {}", self.name, self.seed)
    }
}
