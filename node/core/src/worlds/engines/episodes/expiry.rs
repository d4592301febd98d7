//! Episodes in which more rows expire than one scan reads.

use std::time::Duration;

use gritmesh_runtime::{Failure, FailureCode};
use gritmesh_testkit::pick;

use super::super::conditions::unix_ms;
use super::bench::{Bench, ms};
use super::ending::finish;
use super::leaders::{firing, keep_outside_message};
use super::steps::{Actor, new_address};
use crate::disk_tables;
use crate::engine::{Effect, Metric};
use crate::shard::ShardEvent;

const fn minutes(minutes: u64) -> Duration {
    Duration::from_secs(60 * minutes)
}

/// The numbers of answers and of dead letters that the first node has counted as expired.
fn counted(bench: &Bench) -> (u64, u64) {
    bench.sites[0].effects.iter().fold((0, 0), |(answers, letters), effect| match effect {
        Effect::Count(Metric::Forgotten(count)) => (answers + count, letters),
        Effect::Count(Metric::LettersExpired(count)) => (answers, letters + count),
        _ => (answers, letters),
    })
}

/// An engine that is behind uses exactly its budget of scans in each second, and its shards take turns.
pub(super) fn of_many_answers(bench: &mut Bench) {
    let limits = &mut bench.limits.engine;
    limits.rows_per_look = pick(&mut bench.rng, &[1, 2, 3]);
    limits.looks_per_second = pick(&mut bench.rng, &[1, 2]);
    limits.further_looks = pick(&mut bench.rng, &[0, 1, 2, 3]);
    let budget = limits.rows_per_look * (limits.looks_per_second + limits.further_looks);
    bench.found(1);
    bench.advance(ms(4_000));
    for is_inside in [true, false] {
        let address = new_address(bench, is_inside);
        Actor::load(bench, 0, address).write(bench, 24);
    }
    bench.advance(ms(300));
    let left = |bench: &Bench| bench.disk(0).rows_of(disk_tables::IDEMPOTENCY_RECORD);
    bench.now += minutes(26 * 60);
    for seconds in 1..=2 {
        bench.advance(ms(1_000));
        assert_eq!(left(bench), 48 - seconds * budget, "the expired answers after {seconds} s");
    }
    let inside = bench.rows(0, disk_tables::IDEMPOTENCY_RECORD).len();
    assert!(inside < 24 && left(bench) - inside < 24, "a shard gets no turn to remove its answers");
    bench.wait("all expired answers are removed", 60_000, |bench| left(bench) == 0);
    assert_eq!(counted(bench), (48, 0), "the expired rows in the metrics");
    finish(bench, &[0]);
}

/// Dead letters expire only if the operator allows it, and not while the shard's clock is new. They then go without a
/// pause between the scans.
pub(super) fn of_letters(bench: &mut Bench) {
    let (kept, early) = pick(&mut bench.rng, &[(Some(10), 30), (Some(240), 200), (None, 200)]);
    bench.sites[0].letters_kept = kept.map(minutes);
    bench.limits.engine.rows_per_look = pick(&mut bench.rng, &[1, 2, 8]);
    bench.found(1);
    bench.advance(ms(2_000));
    for _ in 0..5 {
        keep_outside_message(bench);
        bench.wait("a message from outside is attempted", 5_000, |bench| firing(bench, 0).is_some());
        let message = firing(bench, 0).expect("the message is attempted");
        let letter = message.to_dead_letter(&Failure::new(FailureCode::ActorError, "no"), unix_ms(bench.now));
        bench.tell_shard(0, ShardEvent::GivenUp { message, letter, on_commit: Box::new(drop) });
        bench.sites[0].effects.clear();
    }
    for (pause, expected) in [(early, 5), (60, if kept.is_some() { 0 } else { 5 })] {
        bench.now += minutes(pause);
        bench.advance(ms(8_000));
        assert_eq!(
            bench.engine(0).letters_from_outside(),
            expected,
            "letters that are kept {kept:?} minutes"
        );
        assert_eq!(counted(bench), (0, 5 - expected as u64), "the expired rows in the metrics");
    }
    finish(bench, &[0]);
}
