//! One placement machine whose view, replicas and peers are scripted.
//!
//! Among several machines, moves end quickly and hide the timers and limits of slow ones. Here a move ends only when
//! the script says so, and the script knows exactly what is due at each moment.

mod positions;
mod priorities;
mod subject;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId, Rng, Seed, ShardId};
use gritmesh_testkit::pick;

use crate::placement::{Candidate, Effect, Event, Options, Placement};
use crate::table::ShardTable;
use subject::{ME, Subject, VOTERS, candidate, node, report};

/// Plays each script once.
///
/// # Panics
/// If the machine breaks a rule.
pub fn play(seed: u64) {
    let mut seeds = Seed::from_number(seed).child("scripts").rng();
    let scripts: [fn(Rng); 17] = [
        grace_periods,
        slow_moves,
        drain,
        rival_report,
        comparisons,
        priorities::urgent_moves,
        priorities::changed_target,
        priorities::needs,
        priorities::separate_needs,
        positions::awaited_moves,
        positions::safe_targets,
        positions::false_terms,
        overlapping_disputes,
        priorities::changing_view,
        priorities::absent_stranger,
        start,
        priorities::unseen_voter,
    ];
    for script in scripts {
        script(Seed::from_number(seeds.next_u64()).rng());
    }
}

/// A voter is replaced exactly when it has left, or has been down for the grace period without a break. Other changes
/// of the view do not matter.
fn grace_periods(mut rng: Rng) {
    let options = Options { replace_after: Duration::from_secs(3), ..Options::default() };
    let (nodes, victim, flapping) = (pick(&mut rng, &[4, 5]), 1, 9);
    let mut it = Subject::new(&mut rng, &options, 4, nodes);
    // The time from which the victim must be replaced.
    let mut due: Option<Instant> = None;
    for _ in 0..30 {
        match (rng.below(12), due) {
            (0..5, None) => {
                due = Some(it.now + options.replace_after);
                it.view
                    .insert(victim, Candidate { alive: false, stops: rng.chance(0.2), ..candidate(victim) });
            }
            (5, None) => {
                due = Some(it.now);
                it.view.remove(&victim);
            }
            (0..2, Some(_)) => {
                due = None;
                it.view.insert(victim, candidate(victim));
            }
            // The view forgets a node that has failed.
            (2, Some(_)) => it.view.retain(|number, known| *number != victim || known.stops),
            _ => {
                it.view
                    .insert(flapping, Candidate { weight: 0, alive: rng.chance(0.5), ..candidate(flapping) });
            }
        }
        it.show_view();
        it.wait(Duration::from_millis(pick(&mut rng, &[50, 400, 900, 1_400])));
        let Some(due) = due else { continue };
        let replaced = it.machine.moves().filter(|it| !it.to.contains(&node(victim))).count();
        let expected = if it.now < due { 0 } else { 4 };
        assert_eq!(replaced, expected, "shards without a voter that is due at {due}, at {}", it.now);
    }
}

/// A starting node is not settled before it has both a table and a view in which it is alive, in whichever order.
fn start(mut rng: Rng) {
    let mut it = Subject::new(&mut rng, &Options::default(), 4, 3);
    let table = Event::Table(it.table().clone());
    let view = |alive| Event::Candidates(vec![Candidate { alive, ..candidate(0) }, candidate(1)]);
    let mut events = if rng.chance(0.8) { [table, view(false)] } else { [view(false), view(true)] };
    rng.shuffle(&mut events);
    it.machine = Placement::new(ME, Options::default(), Seed::from_number(rng.next_u64()).rng());
    for event in events {
        it.handle(event);
        it.wait(Duration::from_millis(rng.below(2_000)));
        assert!(!it.machine.is_settled(|_| true), "a node is settled before it knows its targets");
    }
}

/// A move as its requests show it.
struct Requested {
    first: Instant,
    last: Instant,
    is_declined: bool,
}

/// The moves that a machine has requested, and the limits that they must keep.
struct Requests {
    options: Options,
    is_busy: bool,
    moves: BTreeMap<ShardId, Requested>,
    last_copy: Option<Instant>,
}

impl Requests {
    /// The number of moves that count towards the limit.
    fn active(&self, now: Instant) -> usize {
        let counts = |it: &&Requested| !it.is_declined && now < it.first + self.options.limits.move_patience;
        self.moves.values().filter(counts).count()
    }

    fn must_pause(&self, now: Instant) -> bool {
        self.is_busy && self.last_copy.is_some_and(|last| now < last + self.options.limits.busy_copy_interval)
    }

    /// Checks new effects. The move of the shard `begun` may skip the queue.
    fn note(&mut self, effects: Vec<(Instant, Effect)>, begun: Option<ShardId>) {
        for (at, effect) in effects {
            let Effect::SetTarget { shard, voters, .. } = effect else { continue };
            let first = self.moves.get(&shard).map(|it| it.first);
            if first.is_none() && begun != Some(shard) {
                assert!(self.active(at) < self.options.limits.moves_at_once, "too many moves at {at}");
                if voters != VOTERS {
                    assert!(!self.must_pause(at), "a busy node starts copies too often");
                    self.last_copy = Some(at);
                }
            }
            self.moves.insert(shard, Requested { first: first.unwrap_or(at), last: at, is_declined: false });
        }
    }
}

/// Moves that do not end are repeated. A waiting move starts exactly when the limits have room for it.
fn slow_moves(mut rng: Rng) {
    let mut options = Options::default();
    options.limits.moves_at_once = pick(&mut rng, &[1, 2, 3]);
    options.limits.move_patience = Duration::from_millis(2_500);
    let mut it = Subject::new(&mut rng, &options, 16, 6);
    let mut led: BTreeSet<ShardId> = (0..16).map(ShardId).collect();
    let is_busy = rng.chance(0.4);
    it.handle(Event::Busy(is_busy));
    it.wait(options.settle_moves / 2);
    let is_early = it.take().iter().any(|effect| matches!(effect, Effect::SetTarget { .. }));
    assert!(!is_early, "shards move before the view has settled");
    it.wait(options.settle_moves);
    let (mut requests, mut begun) =
        (Requests { options, is_busy, moves: BTreeMap::new(), last_copy: None }, None);
    for term in 6..31 {
        requests.note(std::mem::take(&mut it.effects), begun);
        let (now, limits) = (it.now, requests.options.limits);
        let needed = it.machine.moves().map(|it| it.shard).filter(|shard| led.contains(shard));
        let waiting: Vec<ShardId> = needed.filter(|shard| !requests.moves.contains_key(shard)).collect();
        let is_full = requests.active(now) >= limits.moves_at_once || requests.must_pause(now);
        assert!(waiting.is_empty() || is_full, "{waiting:?} wait without a reason at {now}");
        assert!(begun.is_none_or(|shard| !waiting.contains(&shard)), "a move with a learner waits");
        assert!(requests.moves.keys().all(|shard| led.contains(shard)), "a follower is asked to move");
        assert!(requests.moves.values().all(|it| now < it.last + limits.repeat_after), "no repetition");
        let moving: Vec<ShardId> = requests.moves.keys().copied().collect();
        begun = None;
        match rng.below(10) {
            0 if !moving.is_empty() => {
                let shard = pick(&mut rng, &moving);
                led.remove(&shard);
                requests.moves.remove(&shard);
                it.handle(Event::LostLeadership(shard));
            }
            1 if !moving.is_empty() => {
                let shard = pick(&mut rng, &moving);
                requests.moves.entry(shard).and_modify(|it| it.is_declined = true);
                it.handle(Event::Declined(shard));
            }
            2 if !waiting.is_empty() => {
                let shard = pick(&mut rng, &waiting);
                begun = Some(shard);
                it.handle(Event::HasLearner(shard));
            }
            3 => it.handle(Event::Busy(is_busy)),
            // The replica leads again before the next review, but has forgotten its target.
            4 if !moving.is_empty() => {
                let shard = pick(&mut rng, &moving);
                requests.moves.remove(&shard);
                it.machine.record(now, Event::LostLeadership(shard), &mut Vec::new());
                it.handle(Event::OwnReport(report(shard, term, ME)));
            }
            _ => it.wait(Duration::from_millis(rng.below(900))),
        }
    }
}

/// A drain ends exactly when no shard needs the node, or no other node could take over.
fn drain(mut rng: Rng) {
    let mut it = Subject::new(&mut rng, &Options::default(), 1, 4);
    let (shard, stops) = (ShardId(0), rng.chance(0.6));
    it.view.insert(0, Candidate { stops, weight: u16::from(stops), ..candidate(0) });
    it.show_view();
    it.handle(Event::Drain);
    let (mut leads, mut holds, mut has_ended) = (true, true, false);
    for _ in 0..16 {
        let takes = |number: u8| it.view[&number] == candidate(number);
        // A node that stops stays a voter if the others are a majority. Waiting calls need the next leader.
        let may_stay = stops && takes(1) && takes(2) && it.leader_of(shard) != Some(ME);
        let is_needed = (leads || (holds && !may_stay)) && (1..4).any(takes);
        let ends = it.take().contains(&Effect::Drained);
        let state = format!("leads: {leads}, holds: {holds}, {:?}, {:?}", it.leader_of(shard), it.view);
        assert_eq!(ends, !has_ended && !is_needed, "the end of a drain; {state}");
        has_ended |= ends;
        let other = pick(&mut rng, &[1, 2, 3]);
        match rng.below(10) {
            0..3 if leads => {
                leads = false;
                it.handle(Event::LostLeadership(shard));
            }
            0..2 => it.handle(Event::Descriptor(report(shard, 6, node(1)))),
            2 => {
                holds = false;
                it.handle(Event::Holds { shard, holds });
            }
            3 => {
                has_ended = false;
                it.handle(Event::Undrain);
                it.handle(Event::Drain);
            }
            4 => it.handle(Event::Drain),
            kind => {
                let everyone = rng.chance(0.3);
                for number in (1..4).filter(|number| everyone || *number == other) {
                    let (alive, stops, weight) = (kind != 5, kind == 6, u16::from(kind != 7));
                    it.view.insert(number, Candidate { alive, stops, weight, ..candidate(number) });
                }
                it.show_view();
            }
        }
    }
}

/// A leader keeps its own report while it checks that of a rival. Then the right one wins, and the loser is notified.
fn rival_report(mut rng: Rng) {
    let mut it = Subject::new(&mut rng, &Options::default(), 1, 4);
    let shard = ShardId(0);
    it.take();
    it.handle(Event::Descriptor(report(shard, 4, node(1))));
    let correction = Effect::SendDescriptor { to: node(1), descriptor: report(shard, 5, ME) };
    assert!(it.take().contains(&correction), "a deposed leader is not corrected");
    let term = 5 + pick(&mut rng, &[2, 10, 5_000]);
    let mut rivals = [report(shard, term - 1, node(2)), report(shard, term, node(1))];
    rng.shuffle(&mut rivals);
    for rival in rivals {
        it.handle(Event::Descriptor(rival));
        it.wait(Duration::from_millis(rng.below(600)));
    }
    let effects = it.take();
    assert!(effects.contains(&Effect::CheckLeadership(shard)), "a leader ignores its rival");
    assert!(!effects.iter().any(|it| matches!(it, Effect::Broadcast(_))), "a leader contradicts too early");
    assert_eq!(it.leader_of(shard), Some(ME), "a peer overrides a local leader");
    let is_deposed = rng.chance(0.5);
    if is_deposed {
        it.handle(Event::LostLeadership(shard));
        assert_eq!(it.leader_of(shard), Some(node(1)), "a deposed leader forgets its successor");
    }
    it.wait(Duration::from_secs(2));
    let contradicts = |effect: &Effect| matches!(effect, Effect::Broadcast(own) if own.leader == Some(ME) && own.version.term > term);
    assert_eq!(it.take().iter().any(contradicts), !is_deposed, "the contradiction of a rival");
    if is_deposed {
        let descriptor = report(shard, term + 1, node(2));
        it.handle(Event::Descriptor(descriptor.clone()));
        let notice = Effect::SendDescriptor { to: node(1), descriptor };
        assert!(it.take().contains(&notice), "a leader is not notified of its successor");
    }
}

/// A node compares its table with new peers at once and with living peers regularly. It sends the table only to members
/// that lack some of it.
fn comparisons(mut rng: Rng) {
    let options = Options::default();
    let mut it = Subject::new(&mut rng, &options, 2, 4);
    let (hash, peer) = (it.table().hash(), pick(&mut rng, &[1, 3]));
    let outdated = ShardTable::initial(2).expect("the number of shards is within the limit");
    let foreign = ShardTable::initial(3).expect("the number of shards is within the limit");
    let from = node(peer);
    let mut requests = [
        (Event::Summary { from, hash }, false),
        (Event::Summary { from, hash: 0 }, true),
        (Event::Summary { from: node(9), hash: 0 }, false),
        (Event::TableFrom { from, table: it.table().clone() }, false),
        (Event::TableFrom { from, table: outdated }, true),
        (Event::TableFrom { from, table: foreign }, false),
    ];
    rng.shuffle(&mut requests);
    for (request, is_answered) in requests {
        it.wait(options.limits.table_interval);
        it.take();
        it.handle(request.clone());
        it.handle(request.clone());
        let tables = it.take().iter().filter(|effect| matches!(effect, Effect::SendTable { .. })).count();
        assert_eq!(tables, usize::from(is_answered), "tables that answer {request:?}");
    }
    it.view.insert(peer, Candidate { alive: false, ..candidate(peer) });
    it.show_view();
    for _ in 0..3 {
        it.wait(options.summary_period * 5 / 4);
        let effects = it.take();
        let asks = |to: NodeId| effects.contains(&Effect::SendSummary { to, hash });
        assert!(asks(node(1)) || asks(node(2)), "no holder is asked for a whole period");
        assert!(!asks(from) && !asks(ME), "a table is compared with no living peer");
    }
    it.view.insert(peer, candidate(peer));
    it.show_view();
    assert!(it.take().contains(&Effect::SendSummary { to: from, hash }), "a peer that returns is not asked");
}

/// Each leader gets the same time to check the report of a rival, whatever happens to other shards.
fn overlapping_disputes(mut rng: Rng) {
    let mut it = Subject::new(&mut rng, &Options::default(), 3, 4);
    let mut shards = [0, 1, 2].map(ShardId);
    rng.shuffle(&mut shards);
    it.take();
    let begun = shards.map(|shard| {
        it.wait(Duration::from_millis(rng.below(1_000)));
        it.handle(Event::Descriptor(report(shard, 7, node(1))));
        (shard, it.now)
    });
    it.wait(Duration::from_secs(2));
    let took = begun.map(|(shard, since)| {
        let contradicts = |effect: &Effect| matches!(effect, Effect::Broadcast(own) if own.shard == shard);
        it.effects.iter().find(|(_, effect)| contradicts(effect)).map(|(at, _)| *at - since)
    });
    assert!(took[0].is_some() && took == [took[0]; 3], "disputes take {took:?}");
}
