//! Checks how often a [`Round`] goes on, reads ages and logs, and how often a refused cut is requested again.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use gritmesh_actor::KeptHistory;
use gritmesh_runtime::{ActorAddress, Instant, Rng};
use gritmesh_shard::{ActorKey, CutLimits};
use gritmesh_testkit::{Checked, pick, require};

use super::{Round, begin};
use crate::engine::Event;
use crate::node::Node;
use crate::node::stored::Heads;
use crate::shard::{DueCut, ShardEvent};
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

/// Plays a shard that refuses a cut `refusals` times, because it plans too many. The node asks again after each pause,
/// so that no history is passed over in every round. It gives up after about `look_every`, so that the round goes on.
/// `advance` lets time pass.
///
/// # Panics
/// If the node asks too often, too seldom, or without a pause.
pub fn check_refused_cut(
    node: &Node,
    address: &ActorAddress,
    refusals: u64,
    mut advance: impl FnMut(Duration),
) {
    let (weak, limits) = (node.machines.weak_node(), node.options.limits.cut);
    let shard = node.cluster.shard_of(address.token()).expect("a ready node has a shard table");
    let cut = DueCut { actor: ActorKey::of(address), steps: 1, kept: KeptHistory::FOREVER, due_unix_ms: 0 };
    let mut beginning = pin!(begin(&weak, cut));
    let mut poll = || {
        let mut has_ended = false;
        let events =
            node.machines.intercept(shard, || has_ended = beginning.as_mut().now_or_never().is_some());
        let request = events.into_iter().find_map(|event| match event {
            Event::Shard(_, ShardEvent::BeginCut { on_full, .. }) => Some(on_full),
            _ => None,
        });
        (request, has_ended)
    };
    let pauses = (limits.look_every.as_nanos() / limits.again.as_nanos()) as u64;
    for retries in 0..=refusals.min(pauses + 1) {
        let Some(on_full) = poll().0 else { panic!("a cut is not requested after {retries} refusals") };
        if retries < refusals {
            on_full(Ok(()));
        } else {
            drop(on_full);
        }
        let (request, has_ended) = poll();
        assert!(request.is_none(), "a cut is requested again without a pause");
        if has_ended {
            assert!(retries >= refusals.min(pauses), "a refused cut is given up after {retries} retries");
            return;
        }
        // The clock of the node may be slow.
        advance(2 * limits.again);
    }
    panic!("the requests for a cut do not end: {refusals} refusals, and time for {pauses} pauses");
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
