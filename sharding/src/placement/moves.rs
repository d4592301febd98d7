//! Requests moves from the leaders on this node, until each of their shards has reached its target.

#[cfg(any(test, feature = "worlds"))]
pub(super) mod audit;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gritmesh_runtime::{Instant, ShardId};

use super::event::Effect;
use super::limits::PlacementLimits;
use super::options::Options;
use super::targets::Target;
use crate::table::Shard;

/// The longest delay of moves while the view keeps changing, as a multiple of
/// [`Options::settle_moves`](super::Options::settle_moves).
const DEBOUNCE_FACTOR_MAX: u32 = 5;

/// The moves that were requested from the local leaders and are not complete.
#[derive(Debug)]
pub(super) struct Moves {
    /// How long the view must be unchanged before shards move.
    settle: Duration,
    limits: PlacementLimits,
    pending: BTreeMap<ShardId, PendingMove>,
    /// Shards whose move an earlier leader has begun.
    begun: BTreeSet<ShardId>,
    debounce: Option<Debounce>,
    review: Review,
    /// The earliest start of the next move that [can wait](LedShard::can_wait). Set only while this node is busy with
    /// many calls.
    next_copy: Option<Instant>,
}

/// When the shard table must be compared with the desired placement again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Review {
    Now,
    /// No comparison is due before this time, unless an event requires one.
    At(Instant),
    OnEvent,
}

/// Delays moves until the view has stopped changing.
#[derive(Clone, Copy, Debug)]
struct Debounce {
    first_change: Instant,
    until: Instant,
}

/// A move that was requested from a shard's leader.
#[derive(Clone, Debug)]
struct PendingMove {
    target: Target,
    /// When the move was first requested.
    since: Instant,
    /// When to request the move again, if it is not complete.
    repeat: Instant,
    /// Whether the leader has reported that it cannot carry out the move for now.
    declined: bool,
}

/// A shard whose leader is on this node, and its target.
#[derive(Debug)]
pub(super) struct LedShard {
    pub(super) id: ShardId,
    pub(super) target: Target,
    pub(super) has_reached_target: bool,
    /// The number of living replicas.
    pub(super) alive: usize,
    /// Whether a busy node may delay the move, because the move copies the shard and is not urgent.
    pub(super) can_wait: bool,
}

impl Moves {
    pub(super) const fn new(options: &Options) -> Self {
        Self {
            settle: options.settle_moves,
            limits: options.limits,
            pending: BTreeMap::new(),
            begun: BTreeSet::new(),
            debounce: None,
            review: Review::OnEvent,
            next_copy: None,
        }
    }

    /// When the shard table must next be compared with the desired placement. `None` if an event must happen first.
    pub(super) const fn next_due(&self) -> Option<Instant> {
        match self.review {
            Review::At(due) => Some(due),
            Review::Now | Review::OnEvent => None,
        }
    }

    /// Schedules a comparison of the shard table with the desired placement, before the end of the current event.
    pub(super) const fn review_now(&mut self) {
        self.review = Review::Now;
    }

    pub(super) fn review_at(&mut self, due: Instant) {
        self.review = match self.review {
            Review::Now => Review::Now,
            Review::At(earlier) => Review::At(earlier.min(due)),
            Review::OnEvent => Review::At(due),
        };
    }

    /// Begins a review, a comparison of the shard table with the desired placement, if one is due. Returns whether
    /// a review was due.
    pub(super) fn begin_review(&mut self, now: Instant) -> bool {
        let due = match self.review {
            Review::Now => true,
            Review::At(due) => due <= now,
            Review::OnEvent => false,
        };
        if due {
            self.review = Review::OnEvent;
        }
        due
    }

    /// Delays new moves, because the view has changed.
    pub(super) fn delay(&mut self, now: Instant) {
        self.debounce = Some(Debounce::restart(self.debounce, now, self.settle));
    }

    /// Forgets the moves of all shards that are not in `led`.
    pub(super) fn keep_only(&mut self, led: &[&Shard]) {
        self.pending.retain(|shard, _| led.iter().any(|own| own.id == *shard));
    }

    /// Whether [`Self::request`] needs the target of a shard. While no move may start, only pending moves matter.
    pub(super) fn needs_target(&self, now: Instant, shard: ShardId, is_draining: bool) -> bool {
        self.may_start(now, is_draining) || self.pending.contains_key(&shard)
    }

    /// Whether the view has stopped changing. A draining node does not wait for that.
    fn may_start(&self, now: Instant, is_draining: bool) -> bool {
        is_draining || self.debounce.is_none_or(|debounce| debounce.until <= now)
    }

    /// Requests the missing moves of the shards that are led on this node.
    pub(super) fn request(
        &mut self,
        now: Instant,
        led: Vec<LedShard>,
        is_draining: bool,
        out: &mut Vec<Effect>,
    ) {
        let settled = self.may_start(now, is_draining);
        let mut waiting: Vec<LedShard> = Vec::new();
        for shard in led {
            let is_begun = settled && self.begun.remove(&shard.id);
            match self.pending.get(&shard.id) {
                Some(pending) if pending.target == shard.target => {
                    if shard.has_reached_target {
                        self.pending.remove(&shard.id);
                    } else if pending.repeat <= now {
                        self.request_move(now, shard.id, shard.target, out);
                    }
                }
                Some(_) if settled => {
                    self.request_move(now, shard.id, shard.target, out);
                    if shard.has_reached_target {
                        self.pending.remove(&shard.id);
                    }
                }
                None if shard.has_reached_target => {}
                // An earlier leader has added a learner for this move, so the move skips the queue. If it
                // waited, this leader would remove the learner, and lose the data copied so far.
                None if is_begun => self.request_move(now, shard.id, shard.target, out),
                None => waiting.push(shard),
                Some(_) => {}
            }
        }
        if settled {
            self.start(now, waiting, out);
        } else if let Some(debounce) = self.debounce {
            self.review_at(debounce.until);
        }
        if let Some(repeat) =
            self.pending.values().map(|pending| pending.repeat).filter(|due| *due > now).min()
        {
            self.review_at(repeat);
        }
    }

    /// Starts as many moves as the limit `moves_at_once` allows. The shards with the fewest living replicas come first.
    /// A node that serves many calls leaves `busy_copy_interval` between the starts of copies that are not urgent.
    fn start(&mut self, now: Instant, mut waiting: Vec<LedShard>, out: &mut Vec<Effect>) {
        waiting.sort_unstable_by_key(|shard| (shard.alive, shard.id));
        let moving = self.pending.values().filter(|pending| !pending.declined);
        let patience_ends = moving.map(|pending| pending.since + self.limits.move_patience);
        let under_way: Vec<Instant> = patience_ends.filter(|due| *due > now).collect();
        let mut room = self.limits.moves_at_once.max(1).saturating_sub(under_way.len());
        let next_room = under_way.into_iter().min().filter(|_| waiting.len() > room);
        for shard in waiting {
            if room == 0 {
                break;
            }
            if let Some(next_copy) = self.next_copy.filter(|_| shard.can_wait) {
                if now < next_copy {
                    self.review_at(next_copy);
                    continue;
                }
                self.next_copy = Some(now + self.limits.busy_copy_interval);
            }
            room -= 1;
            self.request_move(now, shard.id, shard.target, out);
        }
        if let Some(due) = next_room {
            self.review_at(due);
        }
    }

    fn request_move(&mut self, now: Instant, shard: ShardId, target: Target, out: &mut Vec<Effect>) {
        out.push(Effect::SetTarget { shard, voters: target.voters.clone(), leader: target.leader });
        let before = self.pending.get(&shard);
        let since = before.map_or(now, |pending| pending.since);
        let repeat = now + self.limits.repeat_after;
        self.pending.insert(shard, PendingMove { target, since, repeat, declined: false });
    }

    pub(super) fn handle_busy(&mut self, now: Instant, is_busy: bool) {
        self.next_copy = is_busy.then(|| self.next_copy.unwrap_or(now));
    }

    #[cfg(any(test, feature = "worlds"))]
    pub(super) const fn paces_copies(&self) -> bool {
        self.next_copy.is_some()
    }

    /// Records that a shard has a learner for which this node has requested no move.
    pub(super) fn handle_learner(&mut self, shard: ShardId) {
        self.begun.insert(shard);
        self.review = Review::Now;
    }

    /// The replica forgets its target with its leadership, and may lead again before the next review.
    pub(super) fn handle_lost_leadership(&mut self, shard: ShardId) {
        self.pending.remove(&shard);
        self.begun.remove(&shard);
    }

    /// Records that a shard's leader cannot carry out its move for now.
    pub(super) fn handle_declined(&mut self, shard: ShardId) {
        if let Some(pending) = self.pending.get_mut(&shard).filter(|pending| !pending.declined) {
            pending.declined = true;
            self.review = Review::Now;
        }
    }
}

impl Debounce {
    /// Restarts the delay after another change of the view.
    fn restart(current: Option<Self>, now: Instant, delay: Duration) -> Self {
        let first_change =
            current.filter(|debounce| debounce.until > now).map_or(now, |debounce| debounce.first_change);
        Self { first_change, until: (now + delay).min(first_change + delay * DEBOUNCE_FACTOR_MAX) }
    }
}
