//! Removes expired answers of calls with an idempotency key, and dead letters that are older than the setting allows.
//!
//! The [clock of the shard](super::time) decides when an answer or a letter expires. A wall clock only delays that.
//!
//! At intervals, the leader scans all answers and letters of the shard. It reads a few rows at a time, and
//! proposes to remove the expired ones. The read and the proposal happen in one event, so no call can reuse an
//! idempotency key in between. If the disk or the log is full, nothing is proposed, and the next scan finds the
//! same rows again.
//!
//! By default, no dead letter expires. A letter contains a message that the cluster has accepted and that has not taken
//! effect. Deleting the letter loses that message, so an operator must enable the expiry.

use std::time::Duration;

use bytes::Bytes;
use gritmesh_runtime::{Instant, Token};
use gritmesh_shard::{Command, expired_dead_letters, expired_idempotency_records};

use super::{Commit, Shard};
use crate::engine::context::Context;
use crate::engine::effect::{Effect, Metric};
use crate::engine::options::Options;

/// How many times a leader scans all answers, or all letters, in one retention period. A row is removed by the first
/// scan after its expiry. So it outlives its expiry by at most the interval between two scans plus the duration of a
/// scan.
const ROUNDS: u32 = 24;

/// A scan is behind if at least one in this many scanned answers has expired. It then continues without a pause.
const BEHIND: usize = 4;

/// Whether the next scan for expired answers or dead letters is due.
pub(crate) fn is_due(shard: &Shard, now: Instant) -> bool {
    shard.serves() && (shard.expiry.is_due(now) || shard.letter_expiry.is_due(now))
}

/// Proposes to remove some of the answers and dead letters that have expired. A scan that finds many expired answers
/// (see `BEHIND`) immediately reads more rows. `further_looks` is the engine's remaining budget of these extra reads.
pub(crate) fn expire(shard: &mut Shard, wall_ms: u64, further_looks: &mut usize, context: &mut Context<'_>) {
    let (now, options) = (context.now, &context.shared.options);
    let time_ms = shard.time.at(now, shard.id, wall_ms, &*options.disk);
    let (Some(time_ms), Some(tokens)) = (time_ms, context.shared.tokens(shard.id)) else { return };
    let mut answers = Vec::new();
    while let Some((keys, is_behind)) = expired_answers(shard, now, (tokens, time_ms), options) {
        answers.push(Command::ExpireIdempotencyRecords { keys });
        if !is_behind || *further_looks == 0 {
            break;
        }
        *further_looks -= 1;
    }
    // The shard's clock may have started from a wall clock that was ahead, and it never goes back. Earlier letters
    // would then look old. So a letter must be old by both clocks.
    let letters = expired_letters(shard, now, (tokens, time_ms.min(wall_ms)), options);
    for command in answers {
        shard.commit_in_background(Commit::of(command, None), context);
    }
    if !letters.is_empty() && shard.refusal(context).is_none() && !context.shared.writer.is_full() {
        // If this node loses the leadership before the commit, the next leader adds these letters to the metric again.
        context.out.push(Effect::Count(Metric::LettersExpired(letters.len() as u64)));
        for command in letters {
            shard.commit_in_background(Commit::of(command, None), context);
        }
    }
}

/// The keys of some expired answers, and whether the scan is behind.
fn expired_answers(
    shard: &mut Shard,
    now: Instant,
    (tokens, time_ms): ((Token, Token), u64),
    options: &Options,
) -> Option<(Vec<Bytes>, bool)> {
    if !shard.expiry.is_due(now) {
        return None;
    }
    let (kept, rows) = (options.answers_kept, options.limits.engine.rows_per_look);
    let (before_ms, limits) = (before(time_ms, kept), &options.limits.shard.read);
    let mut scanned = 0;
    let keys = shard.expiry.scan(shard.id, now + kept / ROUNDS, |from| {
        let (keys, next, read) =
            expired_idempotency_records(&*options.disk, tokens, from, before_ms, rows, limits)?;
        scanned = read;
        Ok((keys, next))
    });
    let is_behind = keys.len() * BEHIND >= scanned && shard.expiry.has_rows_left();
    (!keys.is_empty()).then_some((keys, is_behind))
}

/// Returns commands that delete some of the expired dead letters. An operator drops letters with the same commands.
fn expired_letters(
    shard: &mut Shard,
    now: Instant,
    (tokens, time_ms): ((Token, Token), u64),
    options: &Options,
) -> Vec<Command> {
    let scan = &mut shard.letter_expiry;
    let Some(kept) = options.letters_kept else {
        scan.set_next_round(Instant::MAX);
        return Vec::new();
    };
    let next_round_at = now + kept / ROUNDS;
    if !scan.is_due(now) {
        return Vec::new();
    }
    if shard.time.is_doubted(now, Duration::MAX) {
        // The wall clock may be wrong, so no letter expires before the next round.
        scan.set_next_round(next_round_at);
        return Vec::new();
    }
    let rows = options.limits.engine.rows_per_look;
    let (before_ms, limits) = (before(time_ms, kept), &options.limits.shard.read);
    let mut letters = scan.scan(shard.id, next_round_at, |from| {
        expired_dead_letters(&*options.disk, tokens, from, before_ms, rows, limits)
    });
    if let (false, Some(outputs)) = (scan.has_rows_left(), &shard.outputs) {
        let from_actors = letters.len();
        letters.extend(outputs.expired_letters_from_outside(before_ms).take(rows));
        if letters.len() - from_actors == rows {
            // More letters from outside may have expired, so the next scan begins at once.
            scan.set_next_round(now);
        }
    }
    letters
}

fn before(time_ms: u64, kept: Duration) -> u64 {
    time_ms.saturating_sub(u64::try_from(kept.as_millis()).unwrap_or(u64::MAX))
}
