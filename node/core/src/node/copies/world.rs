//! A simulated world from one seed: the parts of a node that slow its copies down and report their progress.
//!
//! **Problem.** A cluster whose copies ignore their rate, or whose status is wrong, keeps all its data. So no check of
//! a simulated cluster notices it.
//!
//! **Design.** The seed chooses sizes, rates, pauses and loads. Each part is compared with what its callers rely on.
//!
//! **Deliberately absent.** The tasks that wait for their slots, and the choice of the rate. They need a whole node.

use std::time::Duration;

use gritmesh_runtime::{Instant, Rng, Seed, Token};
use gritmesh_store::LEAF_BYTES;
use gritmesh_testkit::{Checked, pick, require};

use super::activity::Activity;
use super::pace::Pace;
use super::replicas::world::check_rest;
use super::round::{Confirmation, RoundProgress};

/// The number of events for each part.
const EVENTS: usize = 100;

/// Runs the world of one seed.
///
/// # Errors
/// If copies exceed their rate or wait needlessly, or if the load or the progress of a round is reported wrongly.
pub fn play(seed: u64) -> Result<(), String> {
    let mut rng = Seed::from_number(seed).rng();
    check_pace(&mut rng)?;
    check_activity(&mut rng)?;
    check_rounds(&mut rng)?;
    check_rest(&mut rng)?;
    check_confirmation(&mut rng)
}

/// A limited copy begins as soon as the one before it has had its time, and any other copy begins at once.
fn check_pace(rng: &mut Rng) -> Checked {
    let (mut pace, mut now, mut busy_until) = (Pace::default(), Instant::ZERO, Instant::ZERO);
    for _ in 0..EVENTS {
        now += Duration::from_millis(pick(rng, &[0, 0, 1, 50, 5_000]));
        // With these rates, a byte takes a whole number of microseconds.
        let (bytes, rate) =
            (rng.below(2_000), pick(rng, &[None, Some(1_000_u64), Some(10_000), Some(1_000_000)]));
        let begins_at = pace.reserve(now, bytes as usize, rate);
        let expected = if rate.is_some() { now.max(busy_until) } else { now };
        require(begins_at == expected, || format!("a copy begins at {begins_at} instead of {expected}"))?;
        if let Some(rate) = rate {
            busy_until = begins_at + Duration::from_micros(bytes * (1_000_000 / rate));
        }
    }
    Ok(())
}

/// Only the last second decides whether a node is busy, and the reported rate moves towards that of this second.
fn check_activity(rng: &mut Rng) -> Checked {
    let (mut activity, busy_calls) = (Activity::default(), 1 + rng.below(4));
    let (mut all_calls, mut all_bytes) = (0, 0);
    for _ in 0..EVENTS {
        let (calls, bytes, before) = (rng.below(6), rng.below(100_000), activity.sent_per_second());
        (all_calls, all_bytes) = (all_calls + calls, all_bytes + bytes);
        activity.second(all_calls, all_bytes, busy_calls);
        require(activity.is_busy() == (calls >= busy_calls), || {
            format!("{calls} calls with a limit of {busy_calls} lead to {activity:?}")
        })?;
        // A long queue gets the full rate, and copies never stop completely.
        let (percent, spared) = pick(rng, &[(0, 1), (1, 1), (30, 30), (100, 100), (250, 100)]);
        activity.use_only(percent);
        let limits = [false, true].map(|is_queue_long| activity.limit(1_000, is_queue_long));
        require(limits == [10 * spared, 1_000].map(|it| activity.is_busy().then_some(it)), || {
            format!("{activity:?} has the limits {limits:?} for {percent} % of 1,000 bytes")
        })?;
        let rate = activity.sent_per_second();
        let is_between = (before.min(bytes)..=before.max(bytes)).contains(&rate);
        require(is_between && (rate != before || before.abs_diff(bytes) < 100), || {
            format!("a second with {bytes} bytes changes the rate from {before} to {rate}")
        })?;
    }
    Ok(())
}

/// If all pages of a round lack equally many copies, the estimate of the rest is right, apart from rounding.
fn check_rounds(rng: &mut Rng) -> Checked {
    let mut round = RoundProgress::default();
    for _ in 0..3 {
        round.begin();
        let (pages, lacking, size) = (1 + rng.below(8), 1 + rng.below(6), 1 + rng.below(5_000));
        let mut sent = 0;
        for page in 1..=pages {
            round.lacks(lacking as usize);
            require(page > 1 || round.left() == (lacking, lacking * LEAF_BYTES as u64), || {
                format!("{round:?} has sent nothing, and estimates {:?}", round.left())
            })?;
            let copies = 1 + rng.below(lacking);
            (0..copies).for_each(|_| round.sent(size as usize));
            sent += copies;
            round.passed(Token(u64::MAX / pages * page));
            let (left, bytes) = round.left();
            let expected = pages * lacking - sent;
            require(left == expected && bytes == left * size, || {
                format!(
                    "{round:?} has {left} copies of {bytes} bytes left, instead of {expected} of {size} each"
                )
            })?;
        }
    }
    Ok(())
}

/// Only the holders of the last complete round count as confirmed, and a refusal asks once for another round.
fn check_confirmation(rng: &mut Rng) -> Checked {
    let (mut confirmation, mut confirmed, mut is_awaited) = (Confirmation::default(), None, false);
    for _ in 0..EVENTS {
        let holders = blake3::hash(&[pick(rng, &[1_u8, 2])]);
        let is_right = match rng.below(3) {
            0 => {
                (confirmed, is_awaited) = (rng.chance(0.7).then_some(holders), false);
                confirmation.end_round(confirmed);
                true
            }
            1 => {
                is_awaited = confirmed != Some(holders);
                confirmation.ask(holders) != is_awaited
            }
            _ => confirmation.take_awaited() == std::mem::take(&mut is_awaited),
        };
        require(is_right, || format!("{confirmation:?} answers wrongly after a round with {confirmed:?}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn copies_keep_their_rate_and_report_their_progress() {
        for seed in 0..50 {
            assert_eq!(super::play(seed), Ok(()), "seed {seed}");
        }
    }
}
