//! A simulated world from one seed: a new leader reads a backlog of small and large messages.
//!
//! Reads block the engine, so a slice must end as soon as it has read its share of rows or of bytes. Later slices must
//! perform the remaining reads, in order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant, Rng, Seed, ShardId};
use gritmesh_shard::{PairName, PendingMessage};
use gritmesh_testkit::{pick, require};

use super::{OutboxRead, ROW_BYTES, RecoveryTurns};
use crate::limits::EngineLimits;

/// The number of reads in one run.
const READS: u64 = 60;

/// Simulates the reads of a backlog.
///
/// # Errors
/// If a slice reads too much, or a read is lost or out of order.
pub fn play(seed: u64) -> Result<(), String> {
    let rng = &mut Seed::from_number(seed).rng();
    let limits = EngineLimits { turn: pick(rng, &[9, 40, 512]), ..EngineLimits::PRODUCTION };
    let sizes = [1, ROW_BYTES - 1, pick(rng, &[ROW_BYTES, 60_000, 500_000])];
    let bodies: [Arc<[u8]>; 3] = sizes.map(|bytes| vec![0_u8; bytes].into());
    let (mut turns, mut now, mut done) = (RecoveryTurns::new(limits), Instant::ZERO, 0);
    for number in 0..READS {
        turns.queue_read(OutboxRead { shard: ShardId(0), pair: pair(number), from_sequence: 1, limit: 8 });
    }
    while let Some(due) = turns.next_deadline() {
        now = now.max(due);
        let (mut rows, mut bytes) = (0, 0);
        while slice_goes_on(&mut turns, now, rows, bytes) {
            let read = turns.next_read().filter(|read| read.pair == pair(done));
            let read = read.ok_or_else(|| format!("read {done} is not the next one"))?;
            let messages = draw_messages(rng, &read, &bodies);
            turns.handle_read(now, &read, &messages);
            for message in &messages {
                turns.handle_answer(&read.pair, message.sequence, &Ok(()));
                (rows, bytes) = (rows + 1, bytes + message.arguments.len());
            }
            done += 1;
        }
        require(rows > 0, || format!("the slice after {done} reads is due, but reads nothing"))?;
    }
    check_turns(rng, &bodies[..1]);
    require(done == READS, || format!("only {done} of {READS} reads are performed"))
}

/// Whether a slice that has read this much goes on. A read is never split, so the last one may exceed the budget.
///
/// # Panics
/// If it goes on although it has read its share of rows or of bytes.
pub(crate) fn slice_goes_on(turns: &mut RecoveryTurns, now: Instant, rows: usize, bytes: usize) -> bool {
    let (goes_on, share) = (turns.may_read(now), turns.limits.turn);
    let has_room = rows < share && bytes < share * ROW_BYTES;
    assert!(has_room || !goes_on, "a slice for {share} rows goes on after {rows} rows with {bytes} bytes");
    goes_on
}

/// Requested reads wait exactly while too many messages lack an answer. They take turns with the scans of shards.
fn check_turns(rng: &mut Rng, bodies: &[Arc<[u8]>]) {
    let limits = EngineLimits { backlog_window: pick(rng, &[3, 7]), ..EngineLimits::PRODUCTION };
    let (mut turns, mut now) = (RecoveryTurns::new(limits), Instant::ZERO);
    let mut unanswered: BTreeMap<PairName, (Range<u64>, Instant)> = BTreeMap::new();
    let (mut queued, mut scanning) = (VecDeque::<(ShardId, PairName)>::new(), BTreeSet::<ShardId>::new());
    let (mut last_scanned, mut last_winner) = (ShardId(0), None);
    for _ in 0..150 {
        now += Duration::from_millis(pick(rng, &[25, 25, 100]));
        let (shard, pair, sequence) = (ShardId(rng.below(3) as u32), pair(rng.below(3)), 1 + rng.below(5));
        match rng.below(14) {
            0..5 => {
                queued.push_back((shard, pair.clone()));
                turns.queue_read(OutboxRead { shard, pair, from_sequence: sequence, limit: 4 });
            }
            5 => {
                turns.begin(shard);
                scanning.insert(shard);
            }
            6 | 7 => {
                turns.forget(shard);
                scanning.remove(&shard);
                queued.retain(|read| read.0 != shard);
            }
            8 => turns.handle_answer(&pair, sequence, &Err(Failure::new(FailureCode::OutOfOrder, "early"))),
            9 => {
                turns.handle_answer(&pair, sequence, &Err(Failure::new(FailureCode::Unknown, "lost")));
                unanswered.remove(&pair);
            }
            _ => {
                turns.handle_answer(&pair, sequence, &Ok(()));
                unanswered.entry(pair).and_modify(|it| it.0.start = it.0.start.max(sequence + 1));
            }
        }
        unanswered.retain(|_, it| it.0.start < it.0.end && now < it.1);
        let count: u64 = unanswered.values().map(|it| it.0.end - it.0.start).sum();
        let (may_request, may_scan) =
            (!queued.is_empty() && count < limits.backlog_window, !scanning.is_empty());
        assert_eq!(turns.may_read(now), may_request || may_scan, "a read beside {count} unanswered messages");
        if !may_request && !may_scan {
            let is_in_time =
                turns.next_deadline().map(|due| now < due && unanswered.values().all(|it| due <= it.1));
            assert_eq!(is_in_time, queued.front().map(|_| true), "the deadline of reads that wait");
            continue;
        }
        let read = turns.next_read();
        let winner = (may_request && may_scan).then_some(read.is_some());
        assert!(winner.is_none() || winner != last_winner, "requested reads and scans do not take turns");
        last_winner = winner;
        let Some(read) = read else {
            let next = scanning.iter().copied().min_by_key(|shard| *shard <= last_scanned);
            assert_eq!(turns.next_shard(), next, "the shard that is scanned next");
            last_scanned = next.expect("a read that is due is performed");
            continue;
        };
        assert_eq!(
            queued.pop_front().filter(|_| may_request),
            Some((read.shard, read.pair.clone())),
            "the next read"
        );
        let (messages, from) = (draw_messages(rng, &read, bodies), read.from_sequence);
        turns.handle_read(now, &read, &messages);
        let first = unanswered.get(&read.pair).map_or(from, |it| it.0.start.min(from));
        unanswered.insert(read.pair, (first..from + messages.len() as u64, now + limits.backlog_timeout));
    }
}

fn pair(number: u64) -> PairName {
    let address = |id: &str| ActorAddress::new("post", id).expect("the id is valid");
    PairName { sender: address("sender"), receiver: address(&number.to_string()) }
}

/// Draws the result of a read. It has at least one message.
fn draw_messages(rng: &mut Rng, read: &OutboxRead, bodies: &[Arc<[u8]>]) -> Vec<PendingMessage> {
    let count = 1 + rng.below(read.limit as u64);
    let message = |sequence| PendingMessage {
        sender: read.pair.sender.clone(),
        receiver: read.pair.receiver.clone(),
        sequence,
        id: [0; 32],
        method: "take".into(),
        arguments: Arc::clone(&bodies[rng.below(bodies.len() as u64) as usize]),
    };
    (read.from_sequence..read.from_sequence + count).map(message).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_is_read_in_bounded_slices() {
        for seed in 0..50 {
            assert_eq!(play(seed), Ok(()), "seed {seed}");
        }
    }
}
