use std::time::Duration;

use gritmesh_runtime::{Failure, FailureCode, Instant, ShardId};

use super::scenario::{Defect, World, address, message};
use super::*;
use crate::ATTEMPTS_BEFORE_PAUSE;

const SHARD: ShardId = ShardId(3);
const LIMITS: DeliveryLimits = DeliveryLimits::PRODUCTION;
const NOTHING: [u64; 0] = [];

#[test]
fn every_message_arrives_once_and_in_order_over_a_lossy_link() {
    for seed in 0..200 {
        if let Err(violation) = World::new(seed, Defect::None).run() {
            panic!("seed {seed}: {violation}");
        }
    }
}

#[test]
fn the_same_seed_gives_the_same_effects() {
    let trace = |seed| {
        let mut world = World::new(seed, Defect::None);
        world.run().unwrap();
        world.trace
    };
    let first = trace(5);
    assert!(first.len() > 100, "{} effects", first.len());
    assert_eq!(first, trace(5));
    assert_ne!(first, trace(6));
}

#[test]
fn worlds_with_a_defect_are_caught() {
    for defect in [Defect::ForgetsCursor, Defect::ReadsEarly, Defect::SkipsOne, Defect::PrunesTooMuch] {
        let caught = (0..20).find_map(|seed| World::new(seed, defect).run().err());
        assert!(caught.is_some(), "{defect:?} is not detected");
    }
}

/// The machine under test with one pair, and the effects that it requested.
struct Bench {
    delivery: Delivery,
    now: Instant,
    pair: PairName,
    out: Vec<DeliveryEffect>,
}

impl Bench {
    fn new() -> Self {
        let pair = PairName { sender: address("a", 1), receiver: address("b", 1) };
        Self {
            delivery: Delivery::new(SHARD, LIMITS, BackoffLimits::PRODUCTION),
            now: Instant::ZERO,
            pair,
            out: Vec::new(),
        }
    }

    fn commit(&mut self, sequences: impl IntoIterator<Item = u64>) {
        for sequence in sequences {
            self.delivery.handle_committed(self.now, message(&self.pair, sequence), &mut self.out);
        }
    }

    fn routes_changed(&mut self) {
        self.delivery.handle_routes(self.now, &mut 0, &mut self.out);
    }

    fn acknowledge(&mut self, sequence: u64) {
        self.delivery.handle_acknowledged(self.now, &self.pair, sequence, &mut self.out);
    }

    fn prune(&mut self, up_to: u64) {
        self.delivery.handle_pruned(self.now, &self.pair, up_to, &mut self.out);
    }

    fn refuse(&mut self, sequence: u64, code: FailureCode) {
        let failure = Failure::new(code, "");
        self.delivery.handle_refused(self.now, &self.pair, sequence, failure, &mut self.out);
    }

    fn early(&mut self, sequence: u64) {
        self.refuse(sequence, FailureCode::OutOfOrder);
    }

    /// Answers requests for message bodies, from an outbox that contains all messages up to `last`.
    fn load(&mut self, last: u64) {
        for effect in std::mem::take(&mut self.out) {
            match effect {
                DeliveryEffect::Load { pair, from_sequence, limit, .. } => {
                    let rows = (from_sequence..=last).take(limit).map(|sequence| message(&pair, sequence));
                    self.delivery.handle_loaded(self.now, &pair, rows.collect(), &mut self.out);
                }
                other => self.out.push(other),
            }
        }
    }

    fn advance_ms(&mut self, millis: u64) {
        let end = self.now + Duration::from_millis(millis);
        while let Some(due) = self.delivery.next_deadline().filter(|due| *due <= end) {
            self.now = due;
            self.delivery.handle_tick(due, &mut self.out);
        }
        self.now = end;
    }

    /// The sequence numbers sent since the last call.
    fn sent(&mut self) -> Vec<u64> {
        let sequence = |effect| match effect {
            DeliveryEffect::Send { message, .. } => Some(message.sequence),
            _ => None,
        };
        std::mem::take(&mut self.out).into_iter().filter_map(sequence).collect()
    }
}

#[test]
fn a_window_is_in_flight_and_moves_with_acknowledgements() {
    let mut bench = Bench::new();
    bench.commit(1..=80);
    assert_eq!(bench.sent(), (1..=50).collect::<Vec<_>>());
    bench.acknowledge(10);
    assert_eq!(bench.sent(), (51..=60).collect::<Vec<_>>());
    bench.acknowledge(10);
    bench.acknowledge(3);
    assert_eq!(bench.sent(), NOTHING);
    assert_eq!(bench.delivery.pending(), 70);
    bench.acknowledge(1_000);
    assert_eq!(bench.delivery.pending(), 0);
    assert_eq!(bench.delivery.counters().acknowledged, 80);
}

#[test]
fn each_message_names_the_first_one_that_is_still_held() {
    let mut bench = Bench::new();
    let sent = |bench: &mut Bench| {
        let numbers = |effect| match effect {
            DeliveryEffect::Send { message, held_from, .. } => Some((message.sequence, held_from)),
            _ => None,
        };
        std::mem::take(&mut bench.out).into_iter().filter_map(numbers).collect::<Vec<_>>()
    };
    bench.commit(1..=3);
    assert_eq!(sent(&mut bench), [(1, 1), (2, 1), (3, 1)]);
    bench.acknowledge(2);
    bench.commit([4]);
    assert_eq!(sent(&mut bench), [(4, 3)]);
}

#[test]
fn prunes_are_batched() {
    let mut bench = Bench::new();
    bench.commit(1..=70);
    for sequence in 1..=63 {
        bench.acknowledge(sequence);
    }
    assert!(!bench.out.iter().any(|effect| matches!(effect, DeliveryEffect::Prune { .. })));
    bench.acknowledge(64);
    bench.acknowledge(70);
    bench.advance_ms(199);
    bench.advance_ms(2);
    let prunes: Vec<u64> = bench
        .out
        .iter()
        .filter_map(|effect| match effect {
            DeliveryEffect::Prune { up_to, .. } => Some(*up_to),
            _ => None,
        })
        .collect();
    assert_eq!(prunes, [64, 70]);
    bench.prune(70);
    assert_eq!(bench.delivery.next_deadline(), None, "a finished pair has no timer");
}

#[test]
fn rows_that_were_removed_before_their_acknowledgement_are_not_removed_again() {
    let mut bench = Bench::new();
    bench.commit(1..=3);
    bench.prune(3);
    assert_eq!(bench.delivery.next_deadline(), None);
    assert!(!bench.delivery.contains(&bench.pair));
}

#[test]
fn an_unconfirmed_prune_is_repeated() {
    let mut bench = Bench::new();
    bench.commit(1..=3);
    bench.acknowledge(3);
    bench.advance_ms(200);
    let requested = |bench: &Bench| {
        bench.out.iter().filter(|effect| matches!(effect, DeliveryEffect::Prune { up_to: 3, .. })).count()
    };
    assert_eq!(requested(&bench), 1);
    bench.advance_ms(4_999);
    assert_eq!(requested(&bench), 1);
    bench.advance_ms(1);
    assert_eq!(requested(&bench), 2);
    bench.prune(3);
    assert_eq!(bench.delivery.next_deadline(), None);
}

#[test]
fn early_messages_cause_one_resend_of_all_in_flight() {
    let mut bench = Bench::new();
    bench.commit(1..=5);
    bench.sent();
    for sequence in 2..=5 {
        bench.early(sequence);
    }
    assert_eq!(bench.sent(), NOTHING);
    bench.advance_ms(10);
    assert_eq!(bench.sent(), [1, 2, 3, 4, 5]);
    assert_eq!(bench.delivery.counters().resent, 5);
}

#[test]
fn failures_of_all_in_flight_count_as_one_attempt() {
    let mut bench = Bench::new();
    bench.commit(1..=5);
    bench.sent();
    for sequence in (1..=5).rev() {
        bench.refuse(sequence, FailureCode::Overloaded);
    }
    bench.advance_ms(499);
    assert_eq!(bench.sent(), NOTHING);
    bench.advance_ms(64);
    bench.load(5);
    assert_eq!(bench.sent(), [1], "the pair probes with one message");
    bench.refuse(1, FailureCode::Overloaded);
    bench.advance_ms(999);
    assert_eq!(bench.sent(), NOTHING);
    bench.advance_ms(126);
    bench.load(5);
    assert_eq!(bench.sent(), [1]);
    bench.acknowledge(1);
    bench.load(5);
    assert_eq!(bench.sent(), [2, 3, 4, 5], "the pair sends a full window again");
    assert_eq!(bench.delivery.counters().refused[&FailureCode::Overloaded], 6);
}

#[test]
fn messages_before_a_refused_one_stay_in_flight() {
    let mut bench = Bench::new();
    bench.commit(1..=5);
    bench.sent();
    bench.refuse(3, FailureCode::Overloaded);
    bench.early(4);
    bench.early(5);
    bench.acknowledge(2);
    bench.advance_ms(600);
    bench.load(5);
    assert_eq!(bench.sent(), [3, 4, 5]);
}

#[test]
fn a_new_route_is_tried_at_once_but_a_paused_receiver_is_not_retried() {
    let mut bench = Bench::new();
    bench.commit([1]);
    bench.sent();
    bench.refuse(1, FailureCode::Paused);
    bench.routes_changed();
    bench.load(1);
    assert_eq!(bench.sent(), NOTHING);
    bench.advance_ms(600);
    bench.load(1);
    assert_eq!(bench.sent(), [1]);
    bench.refuse(1, FailureCode::NotDelivered);
    bench.routes_changed();
    bench.load(1);
    assert_eq!(bench.sent(), [1]);
    assert_eq!((bench.delivery.counters().paused, bench.delivery.counters().refused.len()), (1, 1));
}

#[test]
fn pairs_try_a_new_route_in_groups() {
    let group = LIMITS.route_burst;
    for (mut earlier, groups) in [(group - 1, 0), (group, 1), (2 * group, 2)] {
        let mut bench = Bench::new();
        bench.commit([1]);
        bench.sent();
        bench.refuse(1, FailureCode::NotDelivered);
        bench.delivery.handle_routes(bench.now, &mut earlier, &mut bench.out);
        for _ in 0..groups {
            bench.load(1);
            assert_eq!(bench.sent(), NOTHING);
            bench.advance_ms(10);
        }
        bench.load(1);
        assert_eq!(bench.sent(), [1], "after {groups} groups");
    }
}

#[test]
fn a_refused_message_waits_as_its_handler_declares() {
    let mut bench = Bench::new();
    bench.commit([1]);
    assert_eq!(bench.sent(), [1]);
    let failure = Failure { retry_after_ms: 7_200_000, ..Failure::new(FailureCode::ActorError, "") };
    for count in 1..=2 {
        bench.delivery.handle_refused(bench.now, &bench.pair, 1, failure.clone(), &mut bench.out);
        bench.advance_ms(7_199_999);
        bench.load(1);
        assert_eq!(bench.sent(), NOTHING);
        bench.advance_ms(900_001);
        bench.load(1);
        let [DeliveryEffect::Send { refusals, .. }] = &bench.out[..] else { panic!("{:?}", bench.out) };
        assert_eq!((refusals.count, refusals.since), (count, Some(Instant::ZERO)));
        assert_eq!(bench.sent(), [1]);
    }
    bench.refuse(1, FailureCode::Panicked);
    let [DeliveryEffect::Failing { method, .. }] = &bench.out[..] else { panic!("{:?}", bench.out) };
    assert_eq!(&**method, "take");
}

#[test]
fn a_long_partition_does_not_lengthen_the_backoff_after_a_panic() {
    let mut bench = Bench::new();
    bench.commit([1]);
    // If no route exists, the backoff is limited to about five seconds.
    for attempt in 1..40 {
        assert_eq!(bench.sent(), [1], "{attempt}");
        bench.refuse(1, FailureCode::NotDelivered);
        bench.advance_ms(5_625);
        bench.load(1);
    }
    assert_eq!(bench.sent(), [1]);
    bench.refuse(1, FailureCode::Panicked);
    assert!(matches!(&bench.out[..], [DeliveryEffect::Failing { attempts: 1, .. }]));
    bench.advance_ms(563);
    bench.load(1);
    assert_eq!(bench.sent(), [1], "the first panic waits half a second");
}

#[test]
fn partitions_and_route_changes_do_not_reset_the_panic_backoff() {
    let mut bench = Bench::new();
    bench.commit([1]);
    for attempt in 0..7 {
        bench.sent();
        bench.refuse(1, FailureCode::Panicked);
        bench.sent();
        bench.routes_changed();
        bench.advance_ms(500 * (1 << attempt) - 1);
        bench.load(1);
        assert_eq!(bench.sent(), NOTHING, "{attempt}");
        bench.advance_ms(500 * (1 << attempt) / 8 + 1);
        bench.load(1);
        assert_eq!(bench.sent(), [1], "{attempt}");
        bench.refuse(1, FailureCode::Unknown);
        bench.advance_ms(563);
        bench.load(1);
    }
}

#[test]
fn a_route_change_resets_the_route_backoff() {
    let mut bench = Bench::new();
    bench.commit([1]);
    for _ in 0..6 {
        bench.sent();
        bench.refuse(1, FailureCode::NoQuorum);
        bench.advance_ms(5_625);
        bench.load(1);
    }
    assert_eq!(bench.sent(), [1]);
    // The message is in flight when the routes change, and fails afterwards.
    bench.routes_changed();
    bench.refuse(1, FailureCode::NoQuorum);
    bench.advance_ms(563);
    bench.load(1);
    assert_eq!(bench.sent(), [1]);
}

#[test]
fn an_unanswered_message_is_resent_alone_at_growing_intervals() {
    let mut bench = Bench::new();
    bench.commit(1..=3);
    bench.sent();
    for silence in [2, 4, 8, 16, 30, 30] {
        bench.advance_ms(silence * 1_000 - 1);
        assert_eq!(bench.sent(), NOTHING, "{silence}");
        bench.advance_ms(1);
        bench.load(3);
        assert_eq!(bench.sent(), [1], "{silence}");
    }
    assert_eq!(bench.delivery.oldest_age(bench.now), Duration::from_secs(90));
    bench.acknowledge(1);
    bench.load(3);
    assert_eq!(bench.sent(), [2, 3]);
    assert_eq!(bench.delivery.counters().unanswered, 6);
}

#[test]
fn a_timeout_that_is_noticed_at_a_route_change_is_counted_once() {
    let mut bench = Bench::new();
    bench.commit([1]);
    bench.refuse(1, FailureCode::NotDelivered);
    bench.advance_ms(600);
    bench.load(1);
    // The routes change before the timer of the second attempt is handled.
    bench.now += LIMITS.resend_min;
    bench.routes_changed();
    bench.advance_ms(1);
    assert_eq!(bench.delivery.counters().unanswered, 1);
}

#[test]
fn every_panic_is_reported_with_its_count() {
    let mut bench = Bench::new();
    bench.commit([1]);
    for attempt in 1..=ATTEMPTS_BEFORE_PAUSE {
        bench.sent();
        bench.refuse(1, FailureCode::Panicked);
        assert!(
            matches!(&bench.out[..], [DeliveryEffect::Failing { attempts, .. }] if *attempts == attempt),
            "{attempt}: {:?}",
            bench.out
        );
        bench.advance_ms(70_000);
        bench.load(1);
    }
    bench.refuse(1, FailureCode::Paused);
    bench.advance_ms(70_000);
    bench.load(1);
    bench.sent();
    bench.refuse(1, FailureCode::Panicked);
    assert!(
        matches!(&bench.out[..], [DeliveryEffect::Failing { attempts: 1, .. }]),
        "a pause resets the count"
    );
}

#[test]
fn a_step_that_is_too_large_is_reported_like_a_panic() {
    let mut bench = Bench::new();
    bench.commit([1]);
    bench.sent();
    bench.refuse(1, FailureCode::TooLarge);
    assert!(matches!(&bench.out[..], [DeliveryEffect::Failing { attempts: 1, .. }]), "{:?}", bench.out);
}

#[test]
fn a_backlog_is_read_from_disk_in_pages() {
    let mut bench = Bench::new();
    let last = 1_000;
    bench.commit(1..=last);
    assert_eq!(bench.delivery.bodies_held(), LIMITS.bodies_per_pair);
    let mut read = 0;
    while read < last {
        bench.load(last);
        for sequence in bench.sent() {
            assert_eq!(sequence, read + 1);
            read = sequence;
            bench.acknowledge(sequence);
        }
        assert!(bench.delivery.bodies_held() <= LIMITS.bodies_per_pair);
    }
    assert_eq!(bench.delivery.pending(), 0);
    assert!(bench.delivery.counters().loads <= 20, "{:?}", bench.delivery.counters());
}

#[test]
fn a_read_from_disk_only_fills_up_the_bodies_of_a_pair() {
    let mut bench = Bench::new();
    bench.commit(1..=300);
    bench.acknowledge(40);
    bench.acknowledge(80);
    bench.load(300);
    assert_eq!(bench.delivery.bodies_held(), LIMITS.bodies_per_pair);
}

#[test]
fn a_backlog_can_be_added_without_bodies() {
    let mut bench = Bench::new();
    bench.delivery.add_backlog(bench.now, [(bench.pair.clone(), 7..=9)], &mut bench.out);
    bench.commit([10]);
    assert_eq!((bench.delivery.pending(), bench.delivery.bodies_held()), (4, 0));
    // The first bodies were requested before the tenth message was known.
    bench.load(10);
    bench.load(10);
    assert_eq!(bench.sent(), [7, 8, 9, 10]);
}

#[test]
fn a_late_backlog_of_a_known_pair_changes_nothing() {
    let mut bench = Bench::new();
    assert!(!bench.delivery.contains(&bench.pair));
    bench.delivery.add_backlog(bench.now, [(bench.pair.clone(), 7..=9)], &mut bench.out);
    bench.commit([10]);
    bench.load(9);
    bench.acknowledge(8);
    assert!(bench.delivery.contains(&bench.pair));
    bench.delivery.add_backlog(bench.now, [(bench.pair.clone(), 7..=9)], &mut bench.out);
    assert_eq!(bench.delivery.pending(), 2);
}

#[test]
fn pairs_that_do_not_fit_take_turns() {
    let mut bench = Bench::new();
    let receivers = LIMITS.bodies_per_shard as u64 / LIMITS.window as u64 * 2;
    let pairs: Vec<PairName> = (0..receivers)
        .map(|n| PairName { sender: bench.pair.sender.clone(), receiver: address("b", n) })
        .collect();
    for pair in &pairs {
        for sequence in 1..=LIMITS.window as u64 {
            bench.delivery.handle_committed(bench.now, message(pair, sequence), &mut bench.out);
        }
    }
    assert_eq!(bench.delivery.bodies_held(), LIMITS.bodies_per_shard);
    // No receiver answers. Still each pair gets its turn.
    let mut reached = std::collections::BTreeSet::new();
    for _ in 0..4 {
        while !bench.out.is_empty() {
            reached.extend(bench.out.iter().filter_map(|effect| match effect {
                DeliveryEffect::Send { message, .. } => Some(message.receiver.clone()),
                _ => None,
            }));
            bench.out.retain(|effect| matches!(effect, DeliveryEffect::Load { .. }));
            bench.load(LIMITS.window as u64);
        }
        bench.advance_ms(1_000);
    }
    assert_eq!(reached.len() as u64, receivers);
}

#[test]
fn an_unreadable_row_is_read_again() {
    let mut bench = Bench::new();
    bench.commit([1]);
    bench.sent();
    bench.refuse(1, FailureCode::Overloaded);
    bench.advance_ms(600);
    bench.load(0);
    assert_eq!(bench.delivery.counters().missing, 1);
    bench.advance_ms(1_200);
    bench.load(1);
    assert_eq!(bench.sent(), [1]);
}

#[test]
fn rows_that_arrive_while_memory_is_full_are_not_missing() {
    let mut bench = Bench::new();
    let limits = DeliveryLimits { body_bytes_per_shard: 10, ..LIMITS };
    bench.delivery = Delivery::new(SHARD, limits, BackoffLimits::PRODUCTION);
    bench.delivery.add_backlog(bench.now, [(bench.pair.clone(), 1..=3)], &mut bench.out);
    bench.load(1);
    // The body of another pair fills the memory while the next rows are being read.
    let other = PairName { receiver: address("b", 2), ..bench.pair.clone() };
    bench.delivery.handle_committed(bench.now, message(&other, 1), &mut Vec::new());
    bench.load(3);
    assert_eq!((bench.sent(), bench.delivery.counters().missing), (vec![1], 0));
    bench.acknowledge(1);
    bench.load(3);
    assert_eq!(bench.sent(), [2], "the pair continues without a backoff");
}
