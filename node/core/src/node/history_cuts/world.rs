//! Checks how often a [`Round`] goes on, reads ages and logs.

use std::time::Duration;

use gritmesh_runtime::{Instant, Rng};
use gritmesh_shard::CutLimits;
use gritmesh_testkit::{Checked, pick, require};

use super::Round;
use crate::node::Node;
use crate::node::stored::Heads;
use crate::status::StoredQuery;

/// A round visits each actor of a node once. If it reads ages, as the first round does, it reads them on all its pages.
///
/// # Panics
/// If a round with pages of `limit` actors breaks one of these rules.
pub fn check_pages_of_round(node: &Node, limit: usize) {
    let all: Vec<_> = Heads::after(node, &StoredQuery::default()).map(|(_, address, _)| address).collect();
    let (mut round, mut visited) = (Round::default(), Vec::new());
    for page in 0..=all.len() / limit {
        visited.extend(round.next(node, limit).into_iter().map(|(_, address)| address));
        let reads_age = round.reads_age(Duration::from_secs(5), Duration::from_secs(1));
        assert!(reads_age, "page {page} of the first round reads no ages");
    }
    assert_eq!((visited, round.after), (all, None), "the actors of a round, and its end");
}

/// The pause is short only while many deleted actors are being removed. Ages are read once in each period.
pub(crate) fn check_pace_of_rounds(rng: &mut Rng) -> Checked {
    let limits = CutLimits { looked_at: 8, ..CutLimits::default() };
    let (mut round, mut removed) = (Round::default(), 0);
    for _ in 0..20 {
        let (deleted, progress) = (rng.below(5) as usize, rng.below(3));
        round.deleted += deleted;
        removed += progress;
        let pause = round.next_pause(removed, &limits);
        let is_right =
            if deleted > 2 && progress > 0 { pause < limits.look_every } else { pause == limits.look_every };
        require(is_right, || {
            format!("{deleted} deleted actors and {progress} removals cause a pause of {pause:?}")
        })?;
    }
    let (age_s, expected) = pick(rng, &[(0, 640), (60, 640), (640, 64), (u64::MAX, 10)]);
    let (first_ms, mut reads) = (rng.below(1 << 40), 0);
    for begun_ms in (0..640_u64).map(|second| first_ms + second * 1_000) {
        round.begun_unix_ms = (begun_ms, begun_ms + 1_000);
        reads += u32::from(round.reads_age(Duration::from_secs(age_s), Duration::from_secs(1)));
    }
    require(reads == expected, || format!("{reads} of 640 rounds read an age of {age_s} s"))?;
    check_log_lines(rng)
}

/// A dry run logs complete rounds with excess steps, at most one in ten seconds. It counts the others.
fn check_log_lines(rng: &mut Rng) -> Checked {
    let (mut round, mut now, mut silent_until) = (Round::default(), Instant::ZERO, Instant::ZERO);
    let (mut steps, mut omitted) = (0, 0);
    for _ in 0..20 {
        now += Duration::from_secs(pick(rng, &[0, 1, 5]));
        let found = rng.below(2);
        steps += found;
        round.excess.1 += found;
        round.after = rng.chance(0.3).then(String::new);
        round.end_if_complete(now);
        if round.after.is_none() && steps > 0 {
            steps = 0;
            omitted += 1;
            if now >= silent_until {
                (silent_until, omitted) = (now + Duration::from_secs(10), 0);
            }
        }
    }
    let found = round.excess_lines.next_line(silent_until);
    require(found == Some(omitted), || format!("a dry run has omitted {found:?} lines, not {omitted}"))
}
