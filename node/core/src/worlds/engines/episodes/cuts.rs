//! Episodes in which a history is cut.

use std::time::Duration;

use gritmesh_actor::{Draft, InvocationSource, KeptHistory};
use gritmesh_runtime::ActorAddress;
use gritmesh_shard::{ActorKey, Command, CutPlanner, PurgeCommand};
use gritmesh_testkit::pick;

use super::super::conditions::unix_ms;
use super::bench::{Bench, ms};
use super::ending::finish;
use super::steps::{Actor, Outcome, propose, stored_head};
use crate::engine::{BulkTask, Effect, Run};
use crate::shard::{DueCut, ShardEvent};

const TWO_STEPS: KeptHistory = KeptHistory { steps: Some(2), age: None };

/// A plan that the leader has requested.
struct Plan {
    actor: ActorKey,
    number: u64,
    kept: KeptHistory,
    now_unix_ms: u64,
}

/// Asks the leader to begin a cut. `full` is called if it is planning too many others.
fn request(bench: &mut Bench, cut: DueCut, wall_ms: u64, full: &Outcome) -> Option<Plan> {
    bench.sites[0].effects.clear();
    bench.tell_shard(0, ShardEvent::BeginCut { cut: Box::new(cut), wall_ms, on_full: full.callback() });
    bench.sites[0].effects.drain(..).find_map(|effect| {
        let Effect::Run(Run::Bulk(task)) = effect else { return None };
        let BulkTask::PlanCut { actor, plan, kept, now_unix_ms, .. } = *task else { return None };
        Some(Plan { actor, number: plan, kept, now_unix_ms })
    })
}

/// Asks the leader to cut a history to two steps.
fn begin(bench: &mut Bench, address: &ActorAddress, full: &Outcome) -> Option<Plan> {
    let cut = DueCut { actor: ActorKey::of(address), steps: 5, kept: TWO_STEPS, due_unix_ms: 0 };
    let wall_ms = unix_ms(bench.now);
    request(bench, cut, wall_ms, full)
}

/// Plans a cut as a node does. Returns the event that ends the planning, and the outcome of the cut.
fn make(bench: &mut Bench, plan: Plan) -> (ShardEvent, Outcome) {
    let (flushed, outcome) = (Outcome::default(), Outcome::default());
    bench.tell_shard(0, ShardEvent::FlushForCut(flushed.callback()));
    let is_written = bench.replica(0).is_some_and(|replica| replica.persisted == replica.status.applied);
    assert!(flushed.is_ok() && is_written, "the tables are not written at once for a cut");
    let disk = bench.disk(0);
    let planner = CutPlanner::begin(disk, &plan.actor, &plan.kept, plan.now_unix_ms, &bench.limits.cut);
    let mut planner = planner.expect("the history is intact").expect("the history has steps to cut");
    while planner.search(disk).expect("the history is intact") {}
    let cut = Some((Box::new(planner.finish(disk).expect("the history is intact")), outcome.callback()));
    (ShardEvent::CutPlanned { actor: plan.actor, plan: plan.number, cut }, outcome)
}

/// The age of steps is measured by the earlier of the shard's clock and the wall clock. No step is cut for its age
/// while the shard's clock is new.
pub(super) fn by_age(bench: &mut Bench) {
    let voters = pick(&mut bench.rng, &[1, 3]);
    bench.found(voters);
    let mut actor = Actor::create(bench, 0);
    actor.write(bench, 2);
    let (key, age) = (ActorKey::of(&actor.address), Duration::from_secs(pick(&mut bench.rng, &[600, 3_000])));
    let kept = KeptHistory { steps: Some(9), age: Some(age) };
    for is_new in [true, true, false, false, false, false, false, false] {
        if !is_new {
            bench.advance(ms(3_000));
            bench.now += age;
            bench.advance(ms(1_500));
            bench.move_to(&(0..voters).collect::<Vec<_>>());
        }
        let true_ms = unix_ms(bench.now);
        let wall_ms = pick(&mut bench.rng, &[true_ms, true_ms - 200_000, true_ms + 200_000, 1_000 * true_ms]);
        let due_unix_ms = pick(&mut bench.rng, &[0, 0, true_ms - 100_000, true_ms + 100_000]);
        let cut = DueCut { actor: key.clone(), steps: 2, kept, due_unix_ms };
        let (plan, earlier_ms) = (request(bench, cut, wall_ms, &Outcome::default()), true_ms.min(wall_ms));
        let is_due = due_unix_ms == 0 || (!is_new && due_unix_ms < earlier_ms);
        let when = format!("at {true_ms} with the wall clock {wall_ms}, a cut that is due at {due_unix_ms}");
        assert_eq!(plan.is_some(), is_due, "{when} is planned");
        let Some(Plan { actor, number, kept: planned, now_unix_ms }) = plan else { continue };
        assert!(
            (earlier_ms - 30_000..=earlier_ms + 1).contains(&now_unix_ms),
            "{when} counts from {now_unix_ms}"
        );
        assert_eq!(planned, KeptHistory { age: kept.age.filter(|_| !is_new), ..kept }, "{when} keeps");
        bench.tell_shard(0, ShardEvent::CutPlanned { actor, plan: number, cut: None });
    }
}

/// A plan survives the steps that are made meanwhile, but not a change of the leader. A leader makes only a few plans
/// at a time, and one for each actor.
pub(super) fn with_late_plan(bench: &mut Bench) {
    (bench.limits.cut.planned, bench.limits.cut.planned_short) = (1, 1);
    bench.found(3);
    let (mut actor, other) = (Actor::create(bench, 0), Actor::create(bench, 0).address);
    actor.write(bench, 5);
    let plan = begin(bench, &actor.address, &Outcome::default()).expect("a due cut is planned");
    for (address, is_other) in [(&actor.address, false), (&other, true)] {
        let full = Outcome::default();
        assert!(begin(bench, address, &full).is_none(), "a leader makes too many plans");
        assert_eq!(full.is_ok(), is_other, "whether a leader reports that it has no room for a plan");
    }
    let (planned, outcome) = make(bench, plan);
    let (steps, moves) = (bench.rng.below(3), bench.rng.chance(0.4));
    if moves {
        bench.move_to(&[1, 0, 2]);
        Actor::load(bench, 1, actor.address.clone()).write(bench, steps);
        bench.move_to(&[0, 1, 2]);
    } else {
        actor.write(bench, steps);
    }
    bench.tell_shard(0, planned);
    bench.advance(ms(300));
    let oldest = stored_head(bench, 0, &actor.address).map(|head| head.oldest());
    assert_eq!(
        (outcome.is_ok(), oldest),
        (!moves, Some(if moves { 1 } else { 4 })),
        "a cut after {steps} steps"
    );
    assert!(begin(bench, &other, &Outcome::default()).is_some(), "an ended plan keeps its room");
    finish(bench, &[0, 1, 2]);
}

/// A cut that frees little uses no reserve: neither the leader's, nor that of a follower which the shard needs.
pub(super) fn on_full_disks(bench: &mut Bench) {
    bench.found(3);
    let mut actor = Actor::create(bench, 0);
    actor.write(bench, 5);
    let plan = begin(bench, &actor.address, &Outcome::default()).expect("a due cut is planned");
    let (mut event, outcome) = make(bench, plan);
    let frees_much = bench.rng.chance(0.3);
    if let ShardEvent::CutPlanned { cut: Some((cut, _)), .. } = &mut event {
        cut.bytes = if frees_much { 1 << 20 } else { 1 };
    }
    let (first, last, needs_reserve) =
        pick(&mut bench.rng, &[(0, 0, true), (1, 1, false), (1, 2, true), (1, 2, true)]);
    let full = first..=last;
    for node in full.clone() {
        bench.disk(node).set_full(true);
    }
    // The followers report their disks with their answers.
    bench.tell_shard(0, ShardEvent::CheckLeadership);
    bench.advance(ms(300));
    bench.tell_shard(0, event);
    bench.advance(ms(300));
    assert_eq!(
        outcome.is_ok(),
        frees_much || !needs_reserve,
        "whether a cut is made with the full disks {full:?}"
    );
    for node in full {
        bench.disk(node).set_full(false);
    }
    bench.advance(bench.limits.engine.full_heard_for + ms(1_000));
    finish(bench, &[0, 1, 2]);
}

/// A purge discards the plan of its actor, because the numbers of the steps restart.
pub(super) fn across_purge(bench: &mut Bench) {
    let voters = pick(&mut bench.rng, &[1, 3]);
    bench.found(voters);
    let mut actor = Actor::create(bench, 0);
    actor.commit(bench, Draft { deletes: true, ..Draft::new("delete".into(), InvocationSource::Call) });
    bench.advance(ms(300));
    let is_evicted =
        |bench: &Bench| bench.sites[0].effects.iter().any(|it| matches!(it, Effect::Run(Run::EvictActor(_))));
    assert!(is_evicted(bench), "a deleted actor stays in memory");
    let address = actor.address;
    let old = begin(bench, &address, &Outcome::default()).expect("a due cut is planned");
    let purge = PurgeCommand {
        actor: ActorKey::of(&address),
        head: stored_head(bench, 0, &address).expect("the deletion is stored").id,
        located: Vec::new(),
        has_loose: false,
        tokens: bench.tokens(),
        sequence: 0,
        fences: Vec::new(),
    };
    propose(bench, 0, Command::Purge(Box::new(purge)), true);
    assert!(is_evicted(bench), "a purged actor stays in memory");
    bench.wait("a deleted actor is purged", 1_000, |bench| stored_head(bench, 0, &address).is_none());
    Actor::load(bench, 0, address.clone()).write(bench, 5);
    let new = begin(bench, &address, &Outcome::default()).expect("the plan of a purged actor is discarded");
    for (plan, is_valid) in [(old, false), (new, true)] {
        let (planned, outcome) = make(bench, plan);
        bench.tell_shard(0, planned);
        assert_eq!(outcome.is_ok(), is_valid, "whether a cut is committed after a purge");
    }
    finish(bench, &[0, 1, 2]);
}
