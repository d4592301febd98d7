//! The result of a run.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use gritmesh_core::{Mark, ObjectMark};
use gritmesh_runtime::Instant;

use super::aiming::Aiming;
use super::{ChosenLimit, LimitChoice, RunOptions};
use crate::check;
use crate::cluster::{ClusterState, Sim};
use crate::faults::Plan;
use crate::history::{BuildMark, History};
use crate::trace::Line;
use crate::world::{PANIC, RunFinding, SPIN};

/// Number of hexadecimal digits in the fingerprint of a run: short enough for a command line.
pub(crate) const FINGERPRINT_DIGITS: usize = 12;

/// The result of a run, and the events that led to it.
#[derive(Debug)]
pub struct Report {
    /// The seed as it was given.
    pub seed: String,
    /// The number of nodes.
    pub nodes: u16,
    /// The number of engines of each node.
    pub engines: usize,
    /// The number of shards.
    pub shards: u32,
    /// The faults that were planned for the run.
    pub plan: Plan,
    /// The virtual time at which the fault plan starts. In most runs, the cluster first grows without faults.
    pub faults_begin: Instant,
    /// The node limits that differ from production.
    pub limits: Vec<ChosenLimit>,
    /// All violations, in order of time.
    pub findings: Vec<RunFinding>,
    /// The hash over all events.
    pub trace_hash: blake3::Hash,
    /// The number of events in the trace.
    pub events: u64,
    /// Virtual time that passed.
    pub virtual_time: Duration,
    /// The number of calls, by outcome.
    pub outcomes: BTreeMap<&'static str, u64>,
    /// How often each rare event has happened.
    pub marks: Marks,
    /// The last lines of the trace, which show what led to a failure.
    pub last_lines: Vec<Line>,
    /// The captured states of all nodes.
    pub captured_states: Vec<ClusterState>,
    /// The command line that repeats the run with the same events.
    pub replay_command: String,
}

/// How often each rare event has happened.
#[derive(Clone, Debug, Default)]
pub struct Marks {
    /// Events in the nodes.
    pub in_nodes: BTreeMap<Mark, u64>,
    /// Events that concern the change of an application's build.
    pub of_builds: BTreeMap<BuildMark, u64>,
    /// Events that concern large objects.
    pub of_objects: BTreeMap<ObjectMark, u64>,
}

/// The worst kind of finding in a run. It determines the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// No finding.
    Clean,
    /// The cluster did not recover, or some calls failed afterwards.
    Liveness,
    /// A safety invariant was broken.
    Safety,
    /// A node panicked, or its tasks woke each other without end.
    Crash,
}

impl Verdict {
    /// The exit code of the process.
    pub const fn exit_code(self) -> u8 {
        match self {
            Self::Clean => 0,
            Self::Liveness => 10,
            Self::Safety => 11,
            Self::Crash => 12,
        }
    }

    /// The name of the verdict.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Clean => "clean",
            Self::Liveness => "liveness",
            Self::Safety => "safety",
            Self::Crash => "crash",
        }
    }
}

impl Report {
    pub(super) fn new(
        options: &RunOptions,
        (plan, limits): (Plan, Vec<ChosenLimit>),
        (sim, aiming, captured_states): (&Sim, &Aiming, Vec<ClusterState>),
        history: &History,
    ) -> Self {
        let mut findings = sim.world().findings();
        findings.sort_by_key(|finding| finding.at);
        let mut outcomes = BTreeMap::new();
        for call in &history.calls {
            let outcome = match call.ends.first() {
                _ if call.abandoned => "client died",
                None => "one-way",
                Some(end) => end.outcome.map_or_else(|code| code.as_str(), |_| "ok"),
            };
            *outcomes.entry(outcome).or_default() += 1;
        }
        let trace_hash = sim.world().trace_hash();
        Self {
            seed: options.seed.clone(),
            nodes: options.nodes,
            engines: options.engines,
            shards: options.shards,
            plan,
            faults_begin: aiming.begin().unwrap_or(Instant::ZERO),
            limits,
            findings,
            trace_hash,
            events: sim.world().trace_length(),
            virtual_time: sim.now() - Instant::ZERO,
            outcomes,
            marks: Marks {
                in_nodes: aiming.reached(),
                of_builds: history.build_marks.clone(),
                of_objects: history.object_marks.clone(),
            },
            last_lines: sim.world().recent_lines(),
            captured_states,
            replay_command: format!("{} --recorded {}", replay_command(options), fingerprint(&trace_hash)),
        }
    }

    /// The first digits of the trace's hash. They tell this run from the run of the same seed in another build.
    pub(crate) fn fingerprint(&self) -> String {
        fingerprint(&self.trace_hash)
    }

    /// The kind of the worst finding.
    pub fn verdict(&self) -> Verdict {
        let of = |finding: &RunFinding| match finding.code {
            PANIC | SPIN => Verdict::Crash,
            code if check::is_liveness(code) => Verdict::Liveness,
            _ => Verdict::Safety,
        };
        self.findings.iter().map(of).max().unwrap_or(Verdict::Clean)
    }
}

fn fingerprint(trace_hash: &blake3::Hash) -> String {
    trace_hash.to_hex()[..FINGERPRINT_DIGITS].to_owned()
}

fn replay_command(options: &RunOptions) -> String {
    let RunOptions { seed, nodes, engines, shards, duration, .. } = options;
    let file = options.file.as_ref().map_or_else(String::new, |file| format!(" {}", flag("options", file)));
    let limits = match &options.limits {
        LimitChoice::Drawn => String::new(),
        LimitChoice::Chosen(chosen) if chosen.is_empty() => " --production-limits".to_owned(),
        LimitChoice::Chosen(chosen) => chosen.iter().map(|limit| format!(" --limit {limit}")).collect(),
    };
    let (seed, seconds) = (flag("seed", seed), duration.as_secs());
    format!(
        "gritmesh sim replay{file} {seed} --nodes {nodes} --seconds {seconds} --engines {engines} --shards {shards}{limits}"
    )
}

/// A flag with its value, for a shell. A value that begins with a hyphen must not look like another flag.
pub(crate) fn flag(name: &str, value: &str) -> String {
    let separator = if value.starts_with('-') && value != "-" { '=' } else { ' ' };
    format!("--{name}{separator}{}", quoted(value))
}

/// Quotes a text as one argument for a shell.
pub(crate) fn quoted(text: &str) -> String {
    let is_plain = text.chars().all(|letter| letter.is_alphanumeric() || "-_./".contains(letter));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcomes: Vec<String> =
            self.outcomes.iter().map(|(end, count)| format!("{end} {count}")).collect();
        let Self { seed, nodes, engines, shards, .. } = self;
        let seconds = self.plan.duration_micros / 1_000_000;
        writeln!(
            f,
            "seed       {seed} ({nodes} nodes, {shards} shards, {engines} engines each, {seconds} s of faults)"
        )?;
        writeln!(f, "verdict    {}", self.verdict().as_str())?;
        writeln!(f, "time       {:?} virtual, {} events", self.virtual_time, self.events)?;
        writeln!(f, "calls      {}", outcomes.join(", "))?;
        if !self.limits.is_empty() {
            let limits: Vec<String> = self.limits.iter().map(ChosenLimit::to_string).collect();
            writeln!(f, "limits     {}", limits.join(" "))?;
        }
        writeln!(f, "trace      {}", self.trace_hash.to_hex())?;
        for finding in &self.findings {
            writeln!(f, "finding    {finding}")?;
        }
        if !self.findings.is_empty() {
            writeln!(f, "replay     {}", self.replay_command)?;
        }
        Ok(())
    }
}
