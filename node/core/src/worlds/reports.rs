//! Checks what a node shows to operators and applications: pages, dead letters, failures and events.

use std::ops::Range;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use gritmesh_membership::ClusterEvent;
use gritmesh_runtime::admission::Refusal;
use gritmesh_runtime::frame::FRAME_BYTES_MAX;
use gritmesh_runtime::{ActorAddress, DiskError, Failure, FailureCode, Instant, KeyValue, Reads, Rng, Table};
use gritmesh_shard::{DeadLetterRow, ShardStateError, StoredDeadLetter};
use gritmesh_store::ObjectId;
use gritmesh_testkit::{ManualClock, MemoryDisk, pick};

use crate::admin::{self, ActorQuery};
use crate::events::Subscribers;
use crate::metrics::Metrics;
use crate::refusals::Refusals;
use crate::status::{LetterStatus, ReminderPosition, StuckKind, StuckPage, StuckPosition, StuckStatus};

pub(super) fn check(rng: &mut Rng) {
    check_stuck_pages(rng);
    check_stuck_size(rng);
    check_positions(rng);
    check_letters(rng);
    check_unreadable_disk(rng);
    check_late_verification();
    check_subscribers(rng);
    check_refusals(rng);
    check_tenant_metrics(rng);
    check_timings(rng);
}

/// Different numbers give different work, which may differ in only one field.
fn stuck(number: u64, since_unix_ms: u64) -> StuckStatus {
    let kind = [StuckKind::Letter, StuckKind::Message, StuckKind::Reminder, StuckKind::Paused]
        [number as usize / 4 % 4];
    let (name, is_message) = (format!("order/{}", number % 2), number % 16 < 8);
    StuckStatus {
        kind,
        actor: format!("order/a-{}", number / 2 % 2),
        sender: is_message.then(|| name.clone()),
        sequence: is_message.then_some(9 + number / 16),
        reminder: (kind == StuckKind::Reminder).then(|| name.clone()),
        method: Some(if kind == StuckKind::Paused { name } else { "pay".to_owned() }),
        code: String::new(),
        detail: String::new(),
        since_unix_ms,
        behind: 0,
        node: String::new(),
    }
}

/// The joined pages of three nodes list all work once and by age, wherever each node ends its page.
fn check_stuck_pages(rng: &mut Rng) {
    let mut all: Vec<_> = (0..24).map(|number| (rng.below(3), stuck(number, 9 + rng.below(2)))).collect();
    all.sort_by_cached_key(|(_, it)| it.position());
    assert!(
        all.is_sorted_by_key(|(_, it)| (it.since_unix_ms, it.sequence)),
        "stuck work is not ordered by age"
    );
    let mut left = &all[..];
    while !left.is_empty() {
        let (limit, partial) = (pick(rng, &[1_usize, 5, 30]), rng.below(6));
        let pages = [0_u64, 1, 2].map(|node| {
            let own = left.iter().filter(|it| it.0 == node).map(|it| &it.1);
            let (total, room) = (own.clone().count() as u64, limit.min(pick(rng, &[1, 3, 30])));
            StuckPage { stuck: own.take(room).cloned().collect(), total, is_partial: node == partial }
        });
        let are_whole = pages.iter().all(|it| it.stuck.len() as u64 == it.total);
        let page = StuckPage::joined(pages.into(), limit);
        let (length, most) = (page.stuck.len(), limit.min(left.len()));
        assert!(
            length == most || (!are_whole && (1..most).contains(&length)),
            "a page has {length} of {most} entries"
        );
        assert!(page.stuck.iter().eq(left[..length].iter().map(|it| &it.1)), "a page skips work: {page:?}");
        let next = page.next().map(|it| it.to_string().parse::<StuckPosition>());
        assert_eq!(next, (length < left.len()).then(|| Ok(left[length - 1].1.position())), "the next page");
        assert_eq!((page.total, page.is_partial), (left.len() as u64, partial < 3), "the rest of a list");
        left = &left[length..];
    }
}

/// A node counts all texts of an entry, because a page that exceeds a frame never arrives.
fn check_stuck_size(rng: &mut Rng) {
    let [actor, sender, reminder, method, code, detail, node] =
        [(); 7].map(|()| "x".repeat(rng.below(770) as usize));
    let (sender, reminder, method) = (Some(sender), Some(reminder), Some(method));
    let status = StuckStatus { actor, sender, reminder, method, code, detail, node, ..stuck(0, 0) };
    let encoded = rkyv::to_bytes::<rkyv::rancor::Error>(&status).expect("an entry can be encoded");
    assert!(encoded.len() <= status.size_bytes(), "an entry takes more space than a node counts");
}

/// A position survives its way through a client, and other texts are refused.
fn check_positions(rng: &mut Rng) {
    let actor = pick(rng, &["order/7", "acme:order/a-b c", "order/é"]).to_owned();
    let position = ReminderPosition { actor, name: pick(rng, &["renew", "5-x", "é", ""]).to_owned() };
    assert_eq!(
        position.to_string().parse::<ReminderPosition>().as_ref(),
        Ok(&position),
        "a reminder's position"
    );
    let bad = pick(rng, &["", "5", "5-7", "five-7-x", "5--7", "99-order/7", "5-order/7", "7-order/é"]);
    assert!(
        bad.parse::<ReminderPosition>().is_err() && bad.parse::<StuckPosition>().is_err(),
        "`{bad}` is a position"
    );
}

fn address(id: &str) -> ActorAddress {
    ActorAddress::new("order", id).expect("the id is valid")
}

/// A list shows each dead letter as it is stored. Only a long list has shortened details, so that it fits a frame.
fn check_letters(rng: &mut Rng) {
    let (id, time_unix_ms, sequence) = (ObjectId::from_bytes([7; 32]), rng.next_u64(), rng.next_u64());
    let (reminder, is_outside) = (rng.chance(0.5).then(|| "renew".to_owned()), rng.chance(0.5));
    let failure = Failure::new(FailureCode::ActorError, "ä".repeat(2_048));
    let count = if rng.chance(0.1) { 257 + rng.below(50) as usize } else { pick(rng, &[0, 1, 3]) };
    let expected = LetterStatus {
        sender: if is_outside { "outside" } else { "order/from" }.to_owned(),
        sequence,
        reminder: reminder.clone(),
        id: id.to_string(),
        time_unix_ms,
        method: "pay".to_owned(),
        code: failure.code.as_str().to_owned(),
        detail: "ä".repeat(failure.detail.len().min(FRAME_BYTES_MAX / 4 / count.max(1)) / 2),
    };
    let row =
        DeadLetterRow { id, time_unix_ms, method: "pay".to_owned(), failure, arguments: None, reminder };
    let letter = StoredDeadLetter {
        receiver: address("to"),
        sender: (!is_outside).then(|| address("from")),
        sequence,
        row,
    };
    let listed = LetterStatus::list(&vec![letter; count]);
    assert!(
        listed.len() == count && listed.iter().all(|it| *it == expected),
        "a list of {count} letters is wrong"
    );
}

/// A failed read is never shown as a missing or empty result, and a step that was cut is no damage.
fn check_unreadable_disk(rng: &mut Rng) {
    let (disk, clock, actor) = (MemoryDisk::default(), ManualClock::default(), address("a"));
    disk.break_reading();
    for query in [
        ActorQuery::Log { from: None, limit: 1 },
        ActorQuery::Show { step: None },
        ActorQuery::Verify { limit: None },
        ActorQuery::Letters,
        ActorQuery::Letter { sender: rng.chance(0.5).then(|| address("b")), number: 1 },
        ActorQuery::Outbox,
        ActorQuery::Waits { receiver: address("b"), sequence: 1 },
        ActorQuery::Paused,
        ActorQuery::Sent { id: ObjectId::from_bytes([7; 32]) },
    ] {
        let answer = admin::answer(&disk, &clock, &actor, query.clone(), Instant::MAX);
        assert_eq!(
            answer.map_err(|it| admin::translated(it).code),
            Err(FailureCode::BrokenHistory),
            "{query:?}"
        );
    }
    let refusal = admin::refuse_paused(&disk, &actor).map_err(|it| it.code);
    assert_eq!(refusal, Err(FailureCode::ActivationFailed), "an actor that may be paused");
    let cut = admin::translated(admin::failed(ShardStateError::NotKept { cut: 1 + rng.below(9) }));
    assert_eq!(cut.code, FailureCode::NotFound, "a step that was cut");
}

/// A verification reads nothing after its deadline, even before it has checked the first step.
fn check_late_verification() {
    struct Untouchable;
    impl Reads for Untouchable {
        fn get(&self, _: Table, _: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
            panic!("a verification reads a row after its deadline")
        }

        fn scan(&self, _: Table, _: Range<&[u8]>, _: usize) -> Result<Vec<KeyValue>, DiskError> {
            panic!("a verification scans a table after its deadline")
        }
    }
    let (clock, query) = (ManualClock::default(), ActorQuery::Verify { limit: None });
    let answer = admin::answer(&Untouchable, &clock, &address("a"), query, Instant::ZERO);
    assert_eq!(answer.map_err(|it| it.code), Err(FailureCode::NotDelivered), "a late verification");
}

/// A subscriber gets all events in order. Its stream ends if it lags too far, or is the oldest of too many.
fn check_subscribers(rng: &mut Rng) {
    let (others, events): (usize, u64) =
        pick(rng, &[(0, 3), (2, 9), (0, 1_024), (0, 1_030), (1_022, 1), (1_023, 1)]);
    let (subscribers, event) =
        (Subscribers::default(), |version| ClusterEvent::MembershipChanged { version, members: 1 });
    let mut streams: Vec<_> = (0..others + 2).map(|_| subscribers.subscribe()).collect();
    for version in 0..events {
        subscribers.notify(&event(version));
        assert_eq!(streams[1].next().now_or_never(), Some(Some(event(version))), "the next event");
    }
    let mut got = 0;
    let has_ended = loop {
        match streams[0].next().now_or_never() {
            Some(Some(found)) => assert_eq!(found, event(got), "an event that has waited"),
            end => break end.is_some(),
        }
        got += 1;
    };
    let is_dropped = others + 2 > 1_024 || events > 1_024;
    assert_eq!(
        (has_ended, got < events),
        (is_dropped, is_dropped),
        "a slow subscriber gets {got} of {events} events"
    );
}

/// The status names the last refusal of each kind for two minutes, the latest first and in a bounded text.
fn check_refusals(rng: &mut Rng) {
    let (mut refusals, mut second, mut last) = (Refusals::default(), 0, Vec::<(u64, u64)>::new());
    let at = |second| Instant::ZERO + Duration::from_secs(second);
    for _ in 0..8 {
        let (kind, address) = (rng.below(3), format!("seed:{second}"));
        match kind {
            0 => refusals.add(at(second), &address, &Refusal::WrongSecret),
            1 => refusals.add(at(second), &address, &Refusal::Malformed { detail: "é".repeat(500) }),
            _ => refusals.add_silent(at(second), &address, "timeout"),
        }
        last.retain(|it| it.0 != kind);
        last.insert(0, (kind, second));
        second += pick(rng, &[1_u64, 60]);
        last.retain(|it| second - it.1 <= 120);
        let notes = refusals.notes(at(second));
        assert_eq!(notes.len(), last.len(), "{notes:?}");
        for (note, &(kind, since)) in notes.iter().zip(&last) {
            let reason =
                ["cluster secrets differ", "handshake is malformed", "seed does not answer"][kind as usize];
            let start = format!("no connection with seed:{since}, {} s ago: the {reason}", second - since);
            assert!(note.starts_with(&start) && note.chars().count() < 360, "`{note}` is not `{start}`");
        }
    }
}

/// The metrics show only the last measurement of the tenants. A measurement is due every ten minutes.
fn check_tenant_metrics(rng: &mut Rng) {
    let (metrics, mut due_s) = (Metrics::new(), 60_u32);
    let mut sizes = Vec::new();
    for _ in 0..3 {
        let now_s = due_s + pick(rng, &[0_u32, 1, 5_000]);
        let due = [due_s - 1, now_s, now_s].map(|second| metrics.storage.is_measurement_due(second));
        assert_eq!(due, [false, true, false], "a measurement that is due at {due_s} s, at {now_s} s");
        due_s = now_s + 600;
        sizes.clear();
        for (tenant, kind) in [("acme", "answers"), ("acme", "history"), ("default", "history")] {
            if rng.chance(0.5) {
                sizes.push((tenant.to_owned(), kind.to_owned(), rng.below(1 << 40)));
            }
        }
        metrics.storage.set_tenants(sizes.clone());
    }
    if sizes.is_empty() {
        sizes.push(("default".to_owned(), "history".to_owned(), 0));
    }
    let (text, name) = (metrics.to_text(), "gritmesh_tenant_data_bytes");
    let mut shown: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix(name)).collect();
    shown.sort_unstable();
    let expected: Vec<String> = sizes
        .iter()
        .map(|(tenant, kind, bytes)| format!("{{tenant=\"{tenant}\",kind=\"{kind}\"}} {bytes}"))
        .collect();
    assert_eq!(shown, expected, "the metrics of the tenants");
}

/// A histogram shows the number and the sum of durations of any size, and how many are within each bound.
fn check_timings(rng: &mut Rng) {
    let (metrics, mut all) = (Metrics::new(), Vec::new());
    for _ in 0..6 {
        let unit_us = pick(rng, &[50_u64, 5_000, 500_000, 10_000_000]);
        let took = Duration::from_micros(unit_us * rng.below(6));
        metrics.steps.observe(took);
        all.push(took);
    }
    let text = metrics.to_text();
    let shown = |name: &str| -> Option<f64> {
        text.lines().find_map(|line| {
            line.strip_prefix("gritmesh_step_seconds_")?.strip_prefix(name)?.trim().parse().ok()
        })
    };
    let expect = |name: &str, expected: f64| {
        let found = shown(name);
        assert!(found.is_some_and(|it| (it - expected).abs() < 1e-7), "{name} of {all:?} is {found:?}");
    };
    expect("sum", all.iter().sum::<Duration>().as_secs_f64());
    expect("count", 6.0);
    for (bound, bound_us) in [("0.0001", 100), ("0.01", 10_000), ("2.5", 2_500_000), ("30.0", 30_000_000)] {
        let within = all.iter().filter(|took| took.as_micros() <= bound_us).map(|_| 1.0).sum();
        expect(&format!("bucket{{le=\"{bound}\"}}"), within);
    }
}
