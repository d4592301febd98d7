//! A simulated world from one seed: a new leader reads a backlog of small and large messages.
//!
//! Reads block the engine, so a slice must end as soon as it has read its share of rows or of bytes. Later slices must
//! perform the remaining reads, in order.

use std::sync::Arc;

use gritmesh_runtime::{ActorAddress, Instant, Rng, Seed, ShardId};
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
        while turns.may_read(now) {
            // A read is never split, so only the last read of a slice may exceed the budget.
            require(rows < limits.turn && bytes < limits.turn * ROW_BYTES, || {
                format!("a slice for {} rows goes on after {rows} rows with {bytes} bytes", limits.turn)
            })?;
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
    require(done == READS, || format!("only {done} of {READS} reads are performed"))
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
