//! A simulated world for small parts of a node. Each is compared with a model, in states that a cluster seldom reaches.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use gritmesh_actor::KeptHistory;
use gritmesh_runtime::{
    Change, Clock, ClusterId, Epoch, Incarnation, Instant, LimitSet, NodeId, Rng, Seed, ShardId,
};
use gritmesh_sharding::{SHARDS_MAX, ShardTable};
use gritmesh_testkit::{Checked, ManualClock, MemoryDisk, pick, require};

use super::reports;
use crate::engine::context::world::{check_early_writes, check_pause_requests, check_peers, check_writer};
use crate::latch::Latch;
use crate::leases::Leases;
use crate::limits::NodeLimits;
use crate::node::cluster_view::world::check_cluster_view;
use crate::node::forgetting::world::check_postponements;
use crate::node::history_cuts::world::check_pace_of_rounds;
use crate::node::lifecycle::world::check_lifecycle;
use crate::node::newest_rows::world::check_newest_rows;
use crate::options::{ENGINES_MAX, NodeOptions, engines_for};
use crate::outages::world::check_outages;
use crate::records;
use crate::shard::audit::leader_world::{
    check_abandoned_streams, check_installation, check_kept_snapshots, check_moves, check_outdated_snapshot,
    check_sent_chunks, check_stalled_moves,
};
use crate::shard::audit::phases_world::{
    check_accepted_work, check_clock_without_leader, check_hand_over, check_leaderless_times,
    check_letter_times, check_overload,
};
use crate::shard::outputs::world::{
    check_counted_refusals, check_recorded_deadlines, check_recovered_reminders, check_slices_of_reminders,
};
use crate::steady::SteadyClock;

/// Runs the world of one seed.
///
/// # Errors
/// If a part differs from its model.
pub fn play(seed: u64) -> Result<(), String> {
    let rng = &mut Seed::from_number(seed).rng();
    check_latch(rng)?;
    check_leases(rng)?;
    check_cluster_view(rng)?;
    check_postponements(rng)?;
    check_pace_of_rounds(rng)?;
    check_lifecycle(rng)?;
    check_newest_rows(rng)?;
    check_clock(rng);
    check_kept_history(rng);
    check_recommended_engines(rng);
    check_peers(rng);
    check_writer(rng);
    check_moves(rng);
    check_kept_snapshots(rng);
    check_sent_chunks(rng);
    check_accepted_work(rng);
    check_overload(rng);
    check_hand_over(rng);
    check_recovered_reminders();
    check_installation(rng);
    check_pause_requests(rng);
    check_outages(rng);
    reports::check(rng);
    check_abandoned_streams(rng);
    check_slices_of_reminders(rng);
    check_counted_refusals(rng);
    check_recorded_deadlines(rng);
    check_early_writes(rng);
    check_stalled_moves(rng);
    check_outdated_snapshot(rng);
    check_letter_times(rng);
    check_clock_without_leader(rng);
    check_leaderless_times(rng);
    check_options(rng);
    check_named_limits(rng);
    check_records(rng)
}

/// All waiters get the first value, whenever they begin to wait. Without a value, they wait forever.
fn check_latch(rng: &mut Rng) -> Checked {
    let (latch, mut first, mut waiters) = (Latch::<u64>::new(), None, Vec::new());
    for value in 0..8 {
        if rng.chance(0.2) {
            latch.set(value);
            first = first.or(Some(value));
        }
        require(latch.is_set() == first.is_some(), || format!("a latch with {first:?} is wrong about it"))?;
        waiters.push(latch.wait().boxed());
        for waiter in &mut waiters {
            let got = waiter.now_or_never();
            require(got == first, || format!("a waiter gets {got:?} from a latch with {first:?}"))?;
        }
        waiters.retain(|_| first.is_none());
    }
    let last = latch.wait();
    drop(latch);
    require(last.now_or_never() == first, || format!("a dropped latch with {first:?} gives another value"))
}

/// Each shard has the lease and the epoch that were set last. A lease does not include its last moment.
fn check_leases(rng: &mut Rng) -> Checked {
    let (leases, mut model) = (Leases::new(), [(0, 0); 3]);
    let shards = [0, 1, SHARDS_MAX as u32 - 1].map(ShardId);
    for _ in 0..10 {
        let (at, until, epoch) = (pick(rng, &[0_usize, 1, 2]), rng.below(4), rng.below(9));
        leases.set(shards[at], Instant::from_nanos(until), Epoch(epoch));
        model[at] = (until, epoch);
        for (shard, (until, epoch)) in shards.into_iter().zip(model) {
            let now = rng.below(4);
            let found = (leases.holds(shard, Instant::from_nanos(now)), leases.epoch(shard).0);
            require(found == (now < until, epoch), || {
                format!("a lease until {until} in epoch {epoch} gives {found:?} at {now}")
            })?;
        }
    }
    Ok(())
}

/// A node reads the records that it has written. It does not take a damaged record for a missing one.
fn check_records(rng: &mut Rng) -> Checked {
    let cluster = rng.chance(0.7).then_some(ClusterId([3; 16]));
    let owner = rng.chance(0.7).then_some(NodeId([4; 32]));
    let table = ShardTable::initial(2).ok().filter(|_| rng.chance(0.7));
    let (last, founding) = (rng.next_u64() >> (1 + rng.below(63)), rng.chance(0.5));
    let mut changes: Vec<Change> = vec![records::founding(true), records::founding(founding)];
    changes.push(records::incarnation(Incarnation(last)));
    changes.extend(cluster.map(records::cluster));
    changes.extend(owner.map(records::owner));
    changes.extend(table.as_ref().map(records::table));
    let disk = MemoryDisk::default();
    disk.apply(&changes);
    let read = records::stored_records(&disk).map_err(|error| error.to_string())?;
    let found = (read.cluster, read.owner, &read.table, read.founding, read.incarnation.0);
    require(found == (cluster, owner, &table, founding, last + 1), || format!("{changes:?} give {read:?}"))?;
    for row in disk.rows().into_keys() {
        let (damaged, way) = (disk.copy(), rng.below(3));
        match way {
            0 => damaged.damage(|table, key| table == row.0 && key == row.1.as_slice()),
            1 => damaged.alter(|rows| rows.entry(row.clone()).or_default().push(0)),
            _ => damaged.alter(|rows| rows.entry(row.clone()).or_default().clear()),
        }
        require(records::stored_records(&damaged).is_err(), || {
            format!("damage {way} of the record `{}` is not noticed", String::from_utf8_lossy(&row.1))
        })?;
    }
    Ok(())
}

/// The node's time follows small corrections at once, and a jump only after it has lasted without another one.
fn check_clock(rng: &mut Rng) {
    let (clock, patience) = (Arc::new(ManualClock::default()), 2 + rng.below(4));
    let (mut shown, mut accepted) = (1_i64 << 40, 1_i64 << 40);
    clock.advance(Duration::from_millis(rng.below(9_000)));
    clock.jump_ms(shown);
    let steady = SteadyClock::new(Arc::<ManualClock>::clone(&clock), Duration::from_secs(patience));
    let mut last_jump = 0_i64;
    for _ in 0..20 {
        let by_ms = pick(rng, &[1_001_i64, -1_001, 1 << 30, -(1 << 30)]);
        let correction = pick(rng, &[0_i64, 1_000, -1_000]);
        let next = pick(rng, &[accepted + correction, accepted + last_jump, shown + by_ms]);
        let is_jump = (next - accepted).abs() > 1_000;
        if is_jump && (next - shown).abs() <= 1_000 {
            continue;
        }
        last_jump = if is_jump { next - accepted } else { last_jump };
        clock.jump_ms(next - shown);
        shown = next;
        for second in 0..=rng.below(2 * patience) {
            clock.advance(Duration::from_secs(1));
            steady.check();
            accepted = if !is_jump || second >= patience { shown } else { accepted };
            let off_ms = steady.unix_time().0 as i64 - clock.unix_time().0 as i64;
            assert_eq!(
                off_ms,
                accepted - shown,
                "the node's time {second} s after a change of the wall clock"
            );
        }
    }
}

/// A type keeps what it declares. For other types, a tenant's limits only shorten the histories of that tenant.
fn check_kept_history(rng: &mut Rng) {
    // The number 3 stands for no limit.
    let kept = |(steps, age): (u64, u64)| KeptHistory {
        steps: (steps < 3).then_some(steps),
        age: (age < 3).then_some(Duration::from_secs(age)),
    };
    let [node, tenant, own] = [(); 3].map(|()| (1 + rng.below(3), 1 + rng.below(3)));
    let tenant_histories = [("acme".to_owned(), kept(tenant))].into();
    let options = NodeOptions { history: kept(node), tenant_histories, ..NodeOptions::default() };
    let found = [("acme", Some(kept(own))), ("other", None), ("acme", None)]
        .map(|it| options.kept_history(it.0, it.1));
    assert_eq!(
        found,
        [own, node, (node.0.min(tenant.0), node.1.min(tenant.1))].map(kept),
        "the kept histories"
    );
}

/// A node can start with the recommended number of engines on any machine. Each engine serves up to four cores.
fn check_recommended_engines(rng: &mut Rng) {
    for cores in [0, 1, 4, 5, rng.below(8 * ENGINES_MAX as u64) as usize, usize::MAX] {
        let enough = (1..ENGINES_MAX).find(|engines| 4 * engines >= cores).unwrap_or(ENGINES_MAX);
        assert_eq!(engines_for(cores), enough, "the engines for {cores} cores");
    }
}

/// The defaults that delete data are the documented ones. A search waits for delayed writes.
fn check_options(rng: &mut Rng) {
    let tables_pause = Duration::from_millis(1 + rng.below(5_000));
    let (options, day) = (NodeOptions { tables_pause, ..NodeOptions::default() }, Duration::from_hours(24));
    assert_eq!(
        (options.kept_history("acme", None), options.answers_kept, options.letters_kept),
        (KeptHistory { steps: Some(10_000), age: Some(day * 30) }, day, None),
        "what a node keeps by default"
    );
    assert!(options.tables_lag() > tables_pause, "steps are expected on the disk before they are written");
}

/// Every limit of a node can be set, under a name of its own.
fn check_named_limits(rng: &mut Rng) {
    let (mut limits, mut names, number) = (NodeLimits::default(), BTreeSet::new(), 1 + rng.below(255));
    let texts = [number.to_string(), format!("{number}s")];
    limits.each(&mut |limit| {
        let is_set = texts.iter().any(|text| limit.value.read(text));
        assert!(is_set && names.insert(limit.name.clone()), "{} cannot be set by its name", limit.name);
    });
    // The derived description lists all fields, including those that the set leaves out.
    for line in format!("{limits:#?}").lines() {
        let value = line.strip_suffix(',').and_then(|field| field.split_once(": ")).map(|(_, value)| value);
        assert!(value.is_none_or(|value| texts.iter().any(|text| text == value)), "no name sets {line}");
    }
}
