//! Runs the test in one cluster.

use std::fmt::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::HandlerWatch;
use gritmesh_core::{Catalog, NodeOptions, Watcher};
use gritmesh_runtime::{Instant, TrafficClass, panic_message};

use super::commits::Commits;
use super::definition::Trial;
use super::handlers::{Handlers, NodeHandlers};
use crate::cluster::Sim;
use crate::diagram::{Diagram, carried_class};
use crate::options::TraceOptions;
use crate::run::{RunOptions, limits_with, parse_seed, plan};
use crate::space_time::Subject;
use crate::trace::{Kind, Line, digest};
use crate::world::RunFinding;

/// Maximum number of rows in the diagram of the events before the failure.
const ROWS_MAX: usize = 30;

/// Number of trace lines kept for the HTML page of a failed run. They cover most tests from the beginning, and take 20
/// MB for each run that is in progress.
const LINES_KEPT: usize = 200_000;

/// How long a run goes on after the test has returned and the cluster has recovered. Messages that are on their way
/// arrive meanwhile, so that the panics of their handlers count.
const AFTER_TEST: Duration = Duration::from_secs(2);

/// The HTML page of a failed run shows the test's panic as its only violation, under this name.
const FAILURE: &str = "failure";

/// The result of a run.
pub(super) struct Ended {
    /// The failure, if the test failed.
    pub(super) failure: Option<Failure>,
    /// The non-deterministic functions that handlers used.
    pub(super) uses: Vec<String>,
}

/// The description of a failed run.
#[derive(Default)]
pub(super) struct Failure {
    /// The message of the panic, the faults, and the preceding events.
    pub(super) report: String,
    /// The HTML page that shows the run. `None` if the cluster did not start, if a handler has blocked its thread, or
    /// if only the destructor of a resource panicked.
    pub(super) page: Option<Vec<u8>>,
}

/// A run whose test has ended.
struct Performed {
    /// The cluster, unless its start failed.
    sim: Option<Sim>,
    /// The time at which the faults began.
    begun: Instant,
    /// The message of the panic, if the test failed.
    panic: Option<String>,
}

/// The result of a run whose only purpose is to show whether and how the test fails.
pub(super) struct Outcome {
    /// Whether the test failed in this run.
    pub(super) has_failed: bool,
    /// The invariant that was broken, if this is why the test failed.
    pub(super) invariant: Option<String>,
    /// The virtual time of the end.
    pub(super) at: Instant,
}

/// Performs a run, and describes its failure.
pub(super) fn run(trial: &Trial, options: &RunOptions, handlers: &Arc<Handlers>) -> Ended {
    let trace = TraceOptions { lines_kept: LINES_KEPT, ..TraceOptions::default() };
    let Performed { sim, begun, panic } = perform(trial, options, trace, handlers, |_| ());
    let failure = panic.map(|message| describe(trial, options, (message, begun), sim.as_ref()));
    // Destructors of resources belong to the run too. A panic in one may be the only failure.
    let dropped = catch_unwind(AssertUnwindSafe(|| drop(sim))).err();
    let failure = failure.or_else(|| {
        dropped.map(|payload| Failure { report: panic_message(&*payload), ..Failure::default() })
    });
    let uses = gritmesh_sim_ambient::take_uses().iter().map(ToString::to_string).collect();
    Ended { failure, uses }
}

/// Performs a run only to see how it ends. A run that has not ended by `limit` fails.
pub(super) fn try_out(
    trial: &Trial,
    options: &RunOptions,
    limit: Instant,
    handlers: &Arc<Handlers>,
) -> Outcome {
    let trace = TraceOptions { lines_kept: 0, ..TraceOptions::default() };
    let ends_in_time = move |sim: &Sim| match sim.now() <= limit {
        true => Ok(()),
        false => Err(format!("it has not ended by {limit}")),
    };
    let limited =
        |sim: &mut Sim| sim.always("the run does not take much longer than the first one", ends_in_time);
    let Performed { sim, panic, .. } = perform(trial, options, trace, handlers, limited);
    let invariant = sim.as_ref().and_then(|sim| sim.broken_invariant().map(str::to_owned));
    let at = sim.as_ref().map_or(Instant::ZERO, Sim::now);
    let dropped = catch_unwind(AssertUnwindSafe(|| drop(sim)));
    Outcome { has_failed: panic.is_some() || dropped.is_err(), invariant, at }
}

/// Starts a cluster, and runs the test in it while faults occur. `begin` runs before the test.
fn perform(
    trial: &Trial,
    options: &RunOptions,
    trace: TraceOptions,
    handlers: &Arc<Handlers>,
    begin: impl FnOnce(&mut Sim),
) -> Performed {
    let number = options.seed.parse().unwrap_or_else(|_| digest(options.seed.as_bytes()));
    gritmesh_sim_ambient::prepare(number);
    let (mut sim, mut begun) = (None, Instant::ZERO);
    let ended = catch_unwind(AssertUnwindSafe(|| {
        let sim = sim.insert(start(trial, options, trace, handlers));
        begun = sim.now();
        begin(sim);
        sim.begin_faults(&plan(options));
        (trial.test)(sim);
        finish(sim);
    }));
    Performed { sim, begun, panic: ended.err().map(|payload| panic_message(&*payload)) }
}

/// Ends a run whose test has returned. Panics if the run fails meanwhile.
fn finish(sim: &mut Sim) {
    sim.settle();
    sim.advance(AFTER_TEST);
    // A crash drops the actors, and a panic in a destructor becomes a finding. The test's own invariants are not checked
    // again, because they may need running nodes.
    (0..sim.len()).for_each(|node| sim.crash(node));
    if let Some(finding) = sim.world().findings().first() {
        panic!("at the end of the run: {finding}");
    }
}

/// Describes a failed run whose faults began at `begun`.
fn describe(
    trial: &Trial,
    options: &RunOptions,
    (message, begun): (String, Instant),
    sim: Option<&Sim>,
) -> Failure {
    let plan = plan(options);
    let mut report = format!("{message}\n\nThe faults of this seed, which began at {begun}:\n\n{plan}");
    let Some(sim) = sim else { return Failure { report, page: None } };
    let mut lines = sim.world().recent_lines();
    let until = lines.last().map_or(Instant::ZERO, |line| line.record.at);
    let subject = Subject {
        title: format!("{}, seed {}", trial.name, options.seed),
        verdict: "failed",
        report: report.clone(),
        nodes: options.nodes,
        findings: &[RunFinding { at: until, node: None, code: FAILURE, detail: message }],
        plan: &plan,
        faults_begin: begun,
    };
    let mut page = Vec::new();
    subject.write_page(&lines, until, &mut page).expect("a page can be written into memory");
    lines.retain(concerns_actors);
    let picture = Diagram { lines: &lines, rows_max: ROWS_MAX, gossip: false };
    let _ = write!(report, "\nWhat came before, in seconds since the nodes started:\n\n{picture}");
    Failure { report, page: Some(page) }
}

/// Whether a line of the trace is useful for the author of actors, and not only for developers of the runtime.
fn concerns_actors(line: &Line) -> bool {
    let is_fault = matches!(
        line.record.kind,
        Kind::Panicked
            | Kind::Started
            | Kind::Killed
            | Kind::Stalled
            | Kind::Resumed
            | Kind::LinkBlocked
            | Kind::LinkSlowed
            | Kind::Healed
            | Kind::WallClockMoved
    );
    let is_note_of_node = line.record.kind == Kind::Noted && line.record.node.is_some();
    is_fault || is_note_of_node || carried_class(line) == Some(TrafficClass::Calls)
}

/// Starts a cluster without faults, so that the test begins with a healthy one.
fn start(trial: &Trial, options: &RunOptions, trace: TraceOptions, handlers: &Arc<Handlers>) -> Sim {
    let builds = [Some(trial.registry), trial.update].into_iter().flatten().map(|types| {
        let mut registry = types();
        if trial.large_objects {
            registry.register::<Catalog>().expect("no actor of an application has the name of the catalog");
        }
        registry
    });
    let mut world = plan(options).options(trace);
    (world.scheduling, world.disk) = Default::default();
    world.network = Default::default();
    let seed = parse_seed(&options.seed);
    let limits = limits_with(&options.limits.small(&seed)).unwrap_or_else(|error| panic!("{error}"));
    let node_options =
        NodeOptions { shards: options.shards, engines: options.engines, limits, ..NodeOptions::default() };
    let watched = Arc::clone(handlers);
    let handler_watch = move |notes| {
        let handlers = Arc::clone(&watched);
        Arc::new(NodeHandlers { handlers, notes }) as Arc<dyn HandlerWatch>
    };
    let mut sim = Sim::from_seed(seed.child("world"))
        .nodes(options.nodes)
        .builds(builds)
        .node_options(node_options)
        .watched(|_, notes, _| Arc::new(Commits(notes)) as Arc<dyn Watcher>)
        .handlers_watched(Some(Arc::new(handler_watch)))
        .world(world)
        .start();
    let handlers = Arc::clone(handlers);
    sim.always("no code panics or spins, and stored states fit their types", move |sim| {
        handlers.note_time(sim.now());
        sim.world().findings().first().map_or(Ok(()), |finding| Err(finding.to_string()))
    });
    let limit = Duration::from_secs(trial.seconds.saturating_add(trial.patience));
    sim.always("the test ends", move |sim| match sim.calling_time() <= limit {
        true => Ok(()),
        false => Err(format!(
            "it has kept calling for {limit:?}. If it retries a call in a loop, print the error: it may be permanent. \
             If the test needs more time, raise its option `patience`."
        )),
    });
    sim
}
