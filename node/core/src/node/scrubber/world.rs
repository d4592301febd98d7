//! A simulated world that takes the [`Progress`] of a scrubber through some rounds, with a restart after each change.

use std::collections::BTreeSet;
use std::time::Duration;

use gritmesh_membership::{Member, MemberState};
use gritmesh_runtime::{Change, Instant, NodeId, Rng, Seed, ShardId, Table, Token};
use gritmesh_shard::Damage;
use gritmesh_store::ObjectId;
use gritmesh_store::exchange::Piece;
use gritmesh_testkit::{Checked, MemoryDisk, pick, require};

use super::Scrubber;
use super::progress::{Progress, Stage};
use super::replacement::Replacement;
use crate::disk_tables;
use crate::engine::Event;
use crate::node::Node;
use crate::node::operator_world::with_changed_member;
use crate::shard::ShardEvent;

/// The number of rows in each table.
const ROWS: u8 = 3;

/// Reads all data of a node with a second scrubber, while no time passes. The first attempt to read each page fails:
/// `set_failing` switches the errors of the disk on and off. Returns the number of damaged objects that it has found.
///
/// # Panics
/// If a single error makes the scrubber skip data.
pub fn scrub_with_errors(node: &Node, mut set_failing: impl FnMut(bool)) -> usize {
    let mut scrubber = begin_round(node);
    let place = |scrubber: &Scrubber| (scrubber.progress.stage, scrubber.progress.next.clone());
    for _ in 0..100_000 {
        let before = place(&scrubber);
        if before.0 == Stage::Repairs {
            return scrubber.found();
        }
        set_failing(true);
        scrubber.check_next(node);
        set_failing(false);
        assert_eq!(place(&scrubber), before, "the place of the scrubber after a single error");
        scrubber.check_next(node);
    }
    panic!("a round of the scrubber does not end");
}

/// A second scrubber, which stores no progress.
fn begin_round(node: &Node) -> Scrubber {
    let now_ms = node.unix_time().0;
    let mut scrubber = Scrubber {
        bytes_per_second: 1,
        progress: Progress::waiting(now_ms),
        store_at: Instant::MAX,
        has_failed: false,
        damaged_pieces: BTreeSet::new(),
        rechecked: Vec::new(),
        replacement: None,
    };
    scrubber.progress.begin(now_ms);
    scrubber
}

/// Checks a piece with a second scrubber. Returns the bytes for which it pauses, and whether it has found damage.
pub fn scrub_piece(node: &Node, id: ObjectId, tenant: &str) -> (usize, bool) {
    let mut scrubber = begin_round(node);
    (scrubber.check_piece(node, Piece { id, tenant: tenant.into() }), scrubber.found() > 0)
}

/// A leader with damaged records offers its shard to each other replica in turn, because any of them may lag.
///
/// # Panics
/// If it leaves one out, or if a replacement goes on although another replica is no longer alive.
pub fn check_successors(node: &Node) {
    for (shard, role) in node.machines.shards_here() {
        if !node.cluster.others_are_alive(shard) {
            continue;
        }
        let mut others: BTreeSet<_> = node.cluster.replicas_of(shard).into_iter().collect();
        others.remove(&node.info.node_id);
        // Only a leader needs more than one attempt.
        let most = if role.leads { others.len() } else { 0 };
        for attempts in 0..=most {
            others.iter().for_each(|other| check_lost_replica(node, shard, *other, attempts));
        }
        if !role.leads {
            continue;
        }
        let mut replacement = Replacement::new(node, shard, String::new());
        let events = node.machines.intercept(shard, || {
            for _ in &others {
                assert!(!replacement.advance(node), "a damaged leader gives up its hand-over at once");
            }
        });
        let asked = events.into_iter().filter_map(|event| match event {
            Event::Shard(_, ShardEvent::HandOver { to }) => Some(to),
            _ => None,
        });
        assert_eq!(asked.collect::<BTreeSet<_>>(), others, "the successors that a damaged leader tries");
    }
}

/// A replacement is given up if another replica is lost after any number of attempts to hand over. Otherwise it would
/// end in a quarantine that leaves the shard without a majority.
fn check_lost_replica(node: &Node, shard: ShardId, lost: NodeId, attempts: usize) {
    let losses: [fn(&mut Member); 3] = [
        |member| member.state = MemberState::Unreachable,
        |member| member.state = MemberState::Down,
        |member| member.state = MemberState::Left,
    ];
    for loss in losses {
        let (mut replacement, mut has_ended) = (Replacement::new(node, shard, String::new()), false);
        let events = node.machines.intercept(shard, || {
            for _ in 0..attempts {
                replacement.advance(node);
            }
            has_ended = with_changed_member(node, lost, loss, || replacement.advance(node));
        });
        let quarantines =
            events.iter().any(|it| matches!(it, Event::Shard(_, ShardEvent::RecordsDamaged(_))));
        assert!(
            has_ended && !quarantines,
            "a replacement ignores the loss of a replica after {attempts} attempts"
        );
    }
}

/// Runs the world of one seed.
///
/// # Errors
/// If a round begins at the wrong time, skips a table, reports a wrong size, or is not restored from its record.
pub fn play(seed: u64) -> Checked {
    let (mut rng, disk) = (Seed::from_number(seed).rng(), MemoryDisk::read_only());
    let tables = || disk_tables::OF_ACTORS.into_iter().chain([disk_tables::PIECE]);
    let row_bytes = 9 + rng.below(50);
    for (table, row) in tables().flat_map(|table| (0..ROWS).map(move |row| (table, row))) {
        disk.apply(&[Change::put(table, key(0, row), vec![0_u8; row_bytes as usize - 9])]);
    }
    let (mut now_ms, round_ms) = (1 << 40, 10 + rng.below(1 << 30));
    let mut progress = Progress::waiting(now_ms);
    let (mut begun_ms, mut results) = (now_ms, (0, 0));
    for _ in 0..3 {
        // The clock may have jumped in either direction.
        let times = [begun_ms - round_ms - 1, begun_ms, begun_ms + round_ms - 1, begun_ms + round_ms + 1];
        let due = times.map(|time| progress.is_due(time, Duration::from_millis(round_ms)));
        require(due == [true, false, false, true], || format!("{progress:?} is due at {times:?}: {due:?}"))?;
        check(&progress, &disk, None, results)?;
        begun_ms = now_ms + round_ms;
        progress.begin(begun_ms);
        let mut checked = 0;
        for table in tables() {
            let is_pieces = table == disk_tables::PIECE;
            let stage = if is_pieces { Stage::Pieces } else { Stage::Table(table) };
            require(progress.stage == stage, || format!("{progress:?} is not at {stage:?}"))?;
            for row in 0..ROWS {
                check(&progress, &disk, Some(checked), results)?;
                // The scrubber finds pieces by their claims, whose keys begin with 1.
                progress.next = key(u8::from(is_pieces), row + 1);
                checked += row_bytes;
            }
            progress.found.extend((0..rng.below(3)).map(|_| damage(&mut rng)));
            progress.next_stage();
        }
        require(progress.stage == Stage::Repairs, || format!("{progress:?} does not check its repairs"))?;
        check(&progress, &disk, Some(checked), results)?;
        now_ms = begun_ms + 2 + rng.below(round_ms);
        results = (now_ms, pick(&mut rng, &[0, 1, 300]));
        progress.end(now_ms, results.1);
        require(progress.found.is_empty(), || format!("{progress:?} keeps the damage of its last round"))?;
    }
    Ok(())
}

fn key(first: u8, row: u8) -> Vec<u8> {
    vec![first, row, 0, 0, 0, 0, 0, 0, 0]
}

fn damage(rng: &mut Rng) -> Damage {
    let mut id = [0; 32];
    rng.fill(&mut id);
    Damage { token: Token(rng.next_u64()), id: ObjectId::from_bytes(id) }
}

/// Checks the report and the record. `results` has the end of the last round, and its number of unrepaired objects.
fn check(progress: &Progress, disk: &MemoryDisk, checked: Option<u64>, results: (u64, u64)) -> Checked {
    let reported = progress.checked_bytes(disk);
    require(reported == checked && (progress.completed_ms, progress.unrepaired) == results, || {
        format!("{progress:?} has checked {reported:?} bytes; it should report {checked:?} and {results:?}")
    })?;
    let Change::Put { table, value, .. } = progress.to_change() else {
        return Err("the progress is not stored in a row".to_owned());
    };
    let restored = Progress::decode(&value);
    require(table == Table::NODE && restored.as_ref() == Some(progress), || {
        format!("{progress:?} is restored as {restored:?}")
    })?;
    let other_version = [&[value[0] + 1][..], &value[1..]].concat();
    require(Progress::decode(&other_version).is_none(), || "a record of another version is read".to_owned())
}
