//! One simulated run: a cluster under load and faults, then under load without faults, and a report of all
//! violations.
//!
//! A run has these phases:
//!
//! 1. *Growth*, in most runs: every shard gets all its replicas before the first fault.
//! 2. *Safety*: the planned faults occur while clients call actors through every node. No invariant may
//!    break, but calls may fail.
//! 3. *Recovery*: all faults have ended, and the nodes must find each other again.
//! 4. *Single faults*, each only in some runs and while nothing else is wrong: a cut between two nodes, false
//!    gossip, a planned departure, a new machine, short stalls, a crash of one node, a deployment, and a power
//!    failure of all nodes. Each has its own module, which says what must still work.
//! 5. *Late repetitions*, in some runs: after minutes, calls are repeated under the same idempotency keys.
//! 6. *Liveness*: every call must succeed, and all work must complete.
//! 7. *Repair*, in runs with large objects or rotting data: all copies must be restored.
//! 8. Last, each in some runs: an upload must succeed, large objects expire (*ageing*), and only one node gets the
//!    new build (*mixed builds*).

mod ageing;
mod aiming;
pub(crate) mod alone;
mod blackout;
mod bursts;
mod carts;
mod clocks;
mod copies;
mod departures;
mod disks;
mod errands;
mod extras;
mod growth;
mod idle_crash;
mod inventories;
mod isolated_holder;
mod large_objects;
mod late_repeats;
mod leaks;
mod lies;
mod limits;
mod load;
mod moves;
mod partial;
mod partitions;
mod pending_work;
mod phases;
#[cfg(test)]
mod proofs;
mod quiesce;
mod replacement;
mod report;
mod sessions;
mod short_stalls;
mod storms;
mod stuck_handlers;
mod timings;
mod unreachable_packs;
mod unreadable;
mod updates;

use std::sync::Arc;
use std::time::Duration;

use gritmesh_core::{ANSWERS_KEPT_MIN, NodeLimits, NodeOptions, Sabotage, Watcher};
use gritmesh_runtime::{Instant, Seed};
use parking_lot::Mutex;

pub use limits::{ChosenLimit, LimitChoice, LimitError, limits_with};
#[cfg(feature = "test")]
pub(crate) use report::quoted;
pub(crate) use report::{FINGERPRINT_DIGITS, flag};
pub use report::{Marks, Report, Verdict};

use aiming::Aiming;
use clocks::Clocks;
use timings::{clock_believed_after, replace_after, tables_pause};

use crate::check;
use crate::cluster::{Sim, SimBuilder};
use crate::faults::{Plan, SEED_NAME};
use crate::history::claims::Claims;
use crate::history::{DeployedCarts, Errands, History, Inventories, Sessions};
use crate::options::TraceOptions;
use crate::workload;

/// The `code` under which a run reports that it could not write its trace to the sink.
pub(crate) const UNWRITTEN_TRACE: &str = "trace";

/// Number of shards of a run: enough that every node leads some, and few enough that a run is fast.
pub(crate) const SHARDS: u32 = 8;

/// How often the nodes look for deployed builds that nothing needs. The production interval is longer than a run.
const PRUNE_EVERY: Duration = Duration::from_secs(4);

/// The options of a run.
#[derive(Debug)]
pub struct RunOptions {
    /// The seed as the user gave it. All randomness follows from it.
    pub seed: String,
    /// The number of nodes.
    pub nodes: u16,
    /// The length of the safety phase, in virtual time.
    pub duration: Duration,
    /// The number of engines of each node.
    pub engines: usize,
    /// The number of shards.
    pub shards: u32,
    /// The node limits that differ from production.
    pub limits: LimitChoice,
    /// The number of calls, in percent of the usual load; 0 for a test of a user's actors, which makes its own calls.
    pub load_percent: u32,
    /// The planned faults; `None` if the seed draws them.
    pub plan: Option<Plan>,
    /// The file that the options were read from, for the command that repeats the run.
    pub file: Option<String>,
    /// The parts of the trace to keep.
    pub trace: TraceOptions,
    /// The moments at which to capture the state of all nodes.
    pub capture_at: Vec<Instant>,
    /// Whether to leave out the small worlds and drills, which do not affect the cluster.
    pub only_cluster: bool,
    /// A bug to inject on purpose.
    #[doc(hidden)]
    pub sabotage: Sabotage,
}

impl RunOptions {
    /// Creates the options of a run whose size also follows from the seed, which is a number or any other
    /// text, such as a git hash. Three and five nodes are the most frequent sizes, as in production.
    pub fn drawn(seed: impl Into<String>) -> Self {
        const NODES: [u16; 10] = [1, 2, 3, 3, 3, 4, 5, 5, 5, 7];
        const SHARDS: [u32; 4] = [1, 2, 8, 8];
        const ENGINES: [usize; 3] = [1, 2, 2];
        const SECONDS: [u64; 4] = [10, 20, 20, 30];
        let seed = seed.into();
        let mut rng = parse_seed(&seed).child("shape").rng();
        // A separate draw, because a longer list would change the size of many seeds.
        let has_six = parse_seed(&seed).child("six nodes").rng().chance(0.5);
        let mut one_of = |count: usize| rng.below(count as u64) as usize;
        let nodes = NODES[one_of(NODES.len())];
        Self {
            nodes: if nodes == 7 && has_six { 6 } else { nodes },
            shards: SHARDS[one_of(SHARDS.len())],
            engines: ENGINES[one_of(ENGINES.len())],
            duration: Duration::from_secs(SECONDS[one_of(SECONDS.len())]),
            ..Self::of_seed(seed)
        }
    }

    /// Creates the options of a run of 5 nodes, 8 shards and 20 s from a seed: a number or any other text,
    /// such as a git hash.
    pub fn of_seed(seed: impl Into<String>) -> Self {
        Self {
            seed: seed.into(),
            nodes: 5,
            duration: Duration::from_secs(20),
            engines: 2,
            shards: SHARDS,
            limits: LimitChoice::Drawn,
            load_percent: 100,
            plan: None,
            file: None,
            trace: TraceOptions::default(),
            capture_at: Vec::new(),
            only_cluster: false,
            sabotage: Sabotage::None,
        }
    }

    /// Copies the options for a repetition of the run, with new trace options.
    #[must_use]
    pub fn again(&self, trace: TraceOptions) -> Self {
        Self {
            seed: self.seed.clone(),
            limits: self.limits.clone(),
            plan: self.plan.clone(),
            file: self.file.clone(),
            trace,
            capture_at: Vec::new(),
            ..*self
        }
    }

    /// Copies the options, with all values that the seed draws filled in.
    #[must_use]
    pub fn resolved(&self) -> Self {
        let small = self.limits.small(&parse_seed(&self.seed));
        let again = self.again(TraceOptions::default());
        Self { limits: LimitChoice::Chosen(small), plan: Some(plan(self)), ..again }
    }
}

/// Converts a text to a seed: a number is used as it is, and any other text is hashed.
pub fn parse_seed(text: &str) -> Seed {
    match text.parse() {
        Ok(number) => Seed::from_number(number),
        Err(_) => Seed::new(*blake3::hash(text.as_bytes()).as_bytes()),
    }
}

/// The planned faults of a run.
pub fn plan(options: &RunOptions) -> Plan {
    if let Some(plan) = &options.plan {
        return plan.clone();
    }
    Plan::from_seed(&parse_seed(&options.seed).child("plan"), options.nodes, options.duration)
}

/// Runs a cluster through all phases and checks every invariant. Then runs the small worlds and drills of the seed.
///
/// # Panics
/// If [`limits_with`] rejects the chosen [limits](RunOptions::limits).
pub fn run(options: RunOptions) -> Report {
    run_and_inspect(options, |_| ())
}

/// Like [`run`], with [`RunOptions::only_cluster`] set.
///
/// # Panics
/// In the same cases as [`run`].
pub fn run_cluster(options: RunOptions) -> Report {
    run(RunOptions { only_cluster: true, ..options })
}

/// Runs a cluster like [`run`], and then passes the history of clients and actors to `inspect`.
///
/// # Panics
/// In the same cases as [`run`].
pub fn run_and_inspect(options: RunOptions, inspect: impl FnOnce(&History)) -> Report {
    let (seed, load_percent) = (parse_seed(&options.seed), options.load_percent);
    let all_phases =
        |phases: &mut phases::Phases<'_>, plan: &Plan| go_through(phases, plan, &seed, load_percent);
    run_script(options, SimBuilder::node_options, all_phases, inspect)
}

/// Starts a cluster, runs `script` on it, and checks every invariant. `configure` gives the nodes their options. The
/// checkers assume that it does not change them.
fn run_script(
    mut options: RunOptions,
    configure: impl FnOnce(SimBuilder, NodeOptions) -> SimBuilder,
    script: impl FnOnce(&mut phases::Phases<'_>, &Plan),
    inspect: impl FnOnce(&History),
) -> Report {
    let plan = plan(&options);
    let small = options.limits.small(&parse_seed(&options.seed));
    let limits = limits_with(&small).unwrap_or_else(|error| panic!("{error}"));
    let node_options = node_options(&options, &plan, limits);
    let history = empty_history(&options, &plan, &node_options, !small.is_empty());
    let history = Arc::new(Mutex::new(history));
    let of_node = {
        let history = Arc::clone(&history);
        move |node, build, notes| workload::registry(&history, (node, build), notes)
    };
    let loads = parse_seed(&options.seed).child("loads");
    let loaders = plan.classes.deployments.then(|| workload::cart_loaders(Arc::clone(&history), loads));
    let aiming = Aiming::new(&plan.aims, options.nodes, &parse_seed(&options.seed).child("aiming"));
    let aiming = Arc::new(Mutex::new(aiming));
    let watcher = {
        let (history, aiming) = (Arc::clone(&history), Arc::clone(&aiming));
        move |node, notes, started| {
            let aiming = Arc::clone(&aiming);
            let reached = move |node, mark, notes: &_| aiming.lock().reach(node, mark, notes);
            Arc::new(Claims::new(&history, (node, notes), started, Box::new(reached))) as Arc<dyn Watcher>
        }
    };
    let clocks = Clocks::new(node_options.clock_believed_after);
    let mut sim = configure(Sim::from_seed(parse_seed(&options.seed).child("world")), node_options)
        .named(plan.classes.names.then_some(SEED_NAME))
        .nodes(options.nodes)
        .world(plan.options(std::mem::take(&mut options.trace)))
        .registry_of_build(workload::NEW_BUILD, of_node)
        .loaded_by(loaders)
        .watched(watcher)
        // Some handlers of the load panic on purpose, so their panics are not reported as findings.
        .handlers_watched(None)
        .launch();
    sim.capture_states_at(std::mem::take(&mut options.capture_at));
    let mut phases =
        phases::Phases::new(&mut sim, (&history, &aiming), clocks, parse_seed(&options.seed).child("load"));
    script(&mut phases, &plan);
    check::all(&history.lock(), &mut |code, at, detail| {
        sim.world_mut().report_past_finding(at, code, detail);
    });
    for wrong in alone::play(alone::all().filter(|_| !options.only_cluster), &parse_seed(&options.seed)) {
        sim.world_mut().report_past_finding(Instant::ZERO, alone::CODE, wrong);
    }
    finish_trace(&mut sim);
    let states = sim.take_captured_states();
    let history = history.lock();
    inspect(&history);
    Report::new(&options, (plan, small), (&sim, &aiming.lock(), states), &history)
}

/// The history at the start of a run. It tells the checkers what the run contains.
fn empty_history(options: &RunOptions, plan: &Plan, node: &NodeOptions, limits_are_small: bool) -> History {
    History {
        answers_kept: node.answers_kept,
        objects_kept: node.limits.objects.kept,
        quota_bytes: node.tenant_objects_bytes,
        clocks_jump: plan.classes.clock_jumps || plan.classes.great_clock_jumps,
        bits_flip: plan.classes.damages_data(),
        dropped_calls_end_after: plan.classes.vanish.then_some(node.call_timeout),
        limits_are_small,
        has_large_objects: load::has_large_objects(&parse_seed(&options.seed)),
        has_unreadable_messages: plan.classes.unreadable_messages,
        sessions: plan.classes.deletions.then(Sessions::default),
        carts: plan.classes.deployments.then(DeployedCarts::default),
        guests: (plan.classes.deployments && plan.classes.guests).then(Vec::new),
        inventories: plan.classes.inventories.then(Inventories::default),
        errands: plan.classes.errands.then(Errands::default),
        ..History::new(options.nodes)
    }
}

/// Writes the rest of the trace. A failure becomes a finding, because a run returns only its report.
fn finish_trace(sim: &mut Sim) {
    if let Err(error) = sim.world_mut().finish_trace() {
        sim.world_mut().report_finding(
            None,
            UNWRITTEN_TRACE,
            format!("the trace cannot be written: {error}"),
        );
    }
}

/// The options of all nodes of a run.
fn node_options(options: &RunOptions, plan: &Plan, mut limits: NodeLimits) -> NodeOptions {
    let seed = parse_seed(&options.seed);
    // If wall clocks jump, nodes may delete answers too early. So in such a run they keep answers as long as in
    // production.
    let clocks_jump = plan.classes.clock_jumps || plan.classes.great_clock_jumps;
    let answers_kept = match clocks_jump {
        false if limits.engine.answers_kept_min < ANSWERS_KEPT_MIN => limits.engine.answers_kept_min,
        _ => NodeOptions::default().answers_kept,
    };
    // If wall clocks jump, nodes may also treat the pieces of a new upload as expired. So they keep pieces as long as
    // in production. Runs that deploy builds use that retention, too: a new bundle has no pin at first, and must not
    // expire.
    if clocks_jump || plan.classes.deployments {
        limits.objects.kept = NodeLimits::default().objects.kept;
    }
    // Runs with wide-area links use the production values of these two limits. With small limits, a
    // node would always give up before a round trip or the transfer of a chunk completes.
    if plan.classes.wide_area {
        let production = NodeLimits::default();
        (limits.builds.answer, limits.pulls.asks) = (production.builds.answer, production.pulls.asks);
    }
    if plan.classes.rotting_disks {
        limits::scrub_often(&mut limits);
    }
    let replace_after = replace_after(&seed, plan.classes);
    let prune_every = if plan.classes.deployments { PRUNE_EVERY } else { NodeOptions::default().prune_every };
    NodeOptions {
        sharding: gritmesh_sharding::Options { replace_after, ..gritmesh_sharding::Options::default() },
        limits,
        answers_kept,
        tenant_histories: load::tenant_histories(&seed),
        tenant_objects_bytes: load::quota_bytes(&seed, plan.classes),
        engines: options.engines,
        shards: options.shards,
        tables_pause: tables_pause(&seed),
        clock_believed_after: clock_believed_after(&seed),
        prune_every,
        sabotage: options.sabotage,
        ..NodeOptions::default()
    }
}

/// Runs all phases in order. Ends early if the cluster does not recover.
fn go_through(phases: &mut phases::Phases<'_>, plan: &Plan, seed: &Seed, load_percent: u32) {
    let rest = phases.grow(plan, &seed.child("growth"));
    phases.safety(&rest, load_percent);
    let recovered = phases.recovery();
    if recovered {
        phases.resume_couriers();
        phases.finish_pending_work();
        phases.partial_partition(plan, &seed.child("cut pair"));
        phases.lies(plan, &seed.child("liar"));
        phases.departure(plan, &seed.child("departure"));
        phases.short_stalls(plan, &seed.child("naps"));
        phases.idle_crash(plan, &seed.child("quiet death"));
        phases.deploy_without_faults();
        if phases.blackout(plan, &seed.child("blackout")) {
            phases.repeat_late(&seed.child("late repeats"));
            phases.liveness();
            phases.read_desk();
            phases.purge_sessions();
            phases.read_carts();
            phases.read_inventories();
            phases.read_couriers();
            phases.restore_copies(plan);
            phases.remove_packs(plan);
            phases.must_upload(&seed.child("ranges"));
            phases.age_objects(&seed.child("ageing"));
            phases.mix_builds(&seed.child("mixed builds"));
            phases.isolate_holder(&seed.child("isolated holder"));
            phases.check_quota();
        }
    }
}
