//! Checks how the handlers of a described type begin, wait and end, and which of their fields stay.

use std::time::Duration;

use gritmesh_runtime::{Failure, FailureCode, Rng};

use super::faults::FAULT;
use super::puppet::{Puppet, address, code, firing, pick};
use super::scripted_guest::{ANSWER, reply};
use crate::api::described::access::GuestAccess;
use crate::api::described::program::{GuestProgress, GuestRefusal, GuestReply};
use crate::api::described::request::{EndedOperation, GuestOperation};
use crate::call::caller::Caller;
use crate::call::chain::Chain;
use crate::call::codec::wrapper::{EMPTY_MAP, NO_FIELDS};
use crate::call::header::Header;

pub(super) fn check_turns(rng: &mut Rng, puppet: &mut Puppet) {
    (0..6).for_each(|_| check_ending(rng, puppet));
    check_sleeps(rng, puppet);
    check_wait_limit(rng, puppet);
    check_waiting_query(rng, puppet);
    puppet.begin(puppet.header("edit"));
    check_random_bits(puppet.access());
    puppet.record().is_unreadable = true;
    assert!(puppet.access().get("log", &[0]).is_err(), "a collection without a store is read");
    puppet.record().is_unreadable = false;
    puppet.end(Ok(reply(None)));
    assert_eq!(puppet.answer().is_err(), puppet.schema.durable, "the turn after an ignored failure");
    if puppet.schema.durable {
        check_fields(rng);
    }
}

/// Each of the 64 bits takes both values. With this many draws, chance never makes one constant.
fn check_random_bits(access: &GuestAccess) {
    let first = access.random();
    let changed = (0..100).fold(0, |changed, _| changed | (first ^ access.random()));
    assert_eq!(changed, u64::MAX, "the random bits that change");
}

/// Draws a call, a one-way message or a reminder.
fn draw_header(rng: &mut Rng, puppet: &Puppet, method: &'static str) -> Header {
    let header = puppet.header(method).with_chain(Chain::sent_by(Caller::Actor(address("2"))));
    match rng.below(4) {
        0 => header.one_way(true),
        1 | 2 if puppet.schema.durable => header.with_origin(firing(0, false)),
        _ => header,
    }
}

/// The answer, the step and the reports follow from the ending, the origin and the policy of the method. A renamed
/// method has its policy under each of its names.
fn check_ending(rng: &mut Rng, puppet: &mut Puppet) {
    let names = pick::<&[&str]>(
        rng,
        &[&["edit", "change"], &["accept", "tolerate"], &["discard", "reject", "abandon"]],
    );
    let (method, called) = (names[0], pick(rng, names));
    let (header, durable, kind) = (draw_header(rng, puppet, called), puppet.schema.durable, rng.below(6));
    let (is_stored, cost) = (header.origin.is_delivery(), rng.below(100));
    let (is_call, millis) =
        (!is_stored && !header.one_way, if is_stored { 5 } else { pick(rng, &[0, 999, 1_000]) });
    puppet.begin(header.clone());
    puppet.pass(millis);
    let access = puppet.access();
    let expected = (
        header.chain.caller(),
        is_call.then(|| Duration::from_millis(1_000 - millis)),
        durable.then_some(32),
    );
    assert_eq!((access.caller(), access.time_left(), access.invocation().map(|it| it.len())), expected);
    (0..2).for_each(|_| access.add_cost(cost));
    let refusal = GuestRefusal { message: FAULT.into(), data: vec![cost as u8], is_terminal: kind == 2 };
    let failure = match kind {
        1..4 => Failure { data: refusal.data.clone(), ..Failure::new(FailureCode::ActorError, FAULT) },
        4 => Failure::new(FailureCode::FuelExhausted, FAULT),
        _ => Failure::new(FailureCode::Panicked, FAULT),
    };
    match kind {
        0 => puppet.end(Ok(reply(None))),
        1..4 => puppet.end(Ok(GuestReply {
            answer: Err(refusal),
            no_retry: kind == 3,
            deletes: true,
            fields: None,
        })),
        4 => puppet.end(Err(failure.clone())),
        _ => drop(puppet.give_back(|_| GuestProgress::Panicked(FAULT.into()))),
    }
    let is_processed = is_stored && kind < 4 && (kind != 1 || ["accept", "discard"].contains(&method));
    let letter =
        (kind > 0 && (header.one_way || (is_processed && method != "accept"))).then(|| failure.clone());
    let (answer, case) = (puppet.answer(), (kind, &header));
    match kind {
        _ if is_call && millis == 1_000 => assert_eq!(code(answer), Err(FailureCode::Unknown), "{case:?}"),
        _ if is_processed => assert_eq!(answer, Ok(Vec::new()), "{case:?}"),
        0 => assert_eq!(answer, Ok(vec![ANSWER]), "{case:?}"),
        _ => assert_eq!(answer, Err(failure), "{case:?}"),
    }
    let record = puppet.record();
    assert_eq!((&record.letters[..], record.panics), (letter.as_slice(), usize::from(kind == 5)), "{case:?}");
    let steps: Vec<_> = record.steps.iter().map(|it| (it.cost, it.dead_letter.clone(), it.deletes)).collect();
    assert!(
        !is_stored || steps == is_processed.then_some((2 * cost, letter, false)).as_slice(),
        "{case:?} makes {steps:?}"
    );
}

/// Up to 100 operations run at once, and each ends once under its own number. All waits share five minutes.
fn check_sleeps(rng: &mut Rng, puppet: &mut Puppet) {
    let sleep = |millis| GuestOperation::Sleep(Duration::from_millis(millis));
    puppet.begin(puppet.header("edit").one_way(true));
    let mut times: Vec<u64> = (1..=100).collect();
    rng.shuffle(&mut times);
    let access = puppet.access();
    let mut started: Vec<_> =
        times.into_iter().map(|it| (it, access.start(sleep(it)).expect("there is room"))).collect();
    assert_eq!(code(access.start(sleep(0))), Err(FailureCode::Overloaded));
    started.sort_unstable();
    started.drain(3..).for_each(|(_, number)| access.forget(number));
    let last = access.start(sleep(4)).expect("forgotten operations leave room");
    assert!(last > 100, "the number {last} is used again");
    for number in started.into_iter().map(|it| it.1).chain([last]) {
        assert_eq!(
            (puppet.wait(), puppet.pass(1)),
            (None, Some(EndedOperation { number, result: Ok(Vec::new()) }))
        );
    }
    if rng.chance(0.5) {
        puppet.access().start(sleep(300_000)).expect("there is room");
        assert_eq!((puppet.wait(), puppet.pass(299_995)), (None, None));
        assert!(puppet.record().letters.is_empty(), "a waiting handler is stopped early");
        puppet.pass(1);
    } else {
        puppet.wait();
    }
    assert_eq!(code(puppet.answer()), Err(FailureCode::Trapped), "a wait that cannot end in time");
}

/// The deadline of the caller neither shortens nor lengthens the five minutes that a handler may wait.
fn check_wait_limit(rng: &mut Rng, puppet: &mut Puppet) {
    let (millis, expected) = pick(rng, &[(1_000, FailureCode::Unknown), (301_000, FailureCode::Trapped)]);
    puppet.begin(Header::new(address("1"), "edit".into(), puppet.after(millis)));
    for (seconds, continues) in [(299, true), (2, false)] {
        puppet.access().start(GuestOperation::Sleep(Duration::from_secs(seconds))).expect("there is room");
        assert_eq!(puppet.wait(), None);
        let ended = puppet.pass(if continues { 299_000 } else { 1_000 });
        assert_eq!(ended.is_some(), continues, "a handler goes on while its caller waits {millis} ms");
    }
    assert_eq!(code(puppet.answer()), Err(expected), "the answer after five minutes");
    assert_eq!(puppet.pass(1_000), None, "a stopped handler goes on");
}

/// Only a call to a query of a durable actor overtakes a handler.
fn check_waiting_query(rng: &mut Rng, puppet: &mut Puppet) {
    for method in ["look", "peek", "edit"] {
        puppet.begin(puppet.header("edit"));
        let (first, header) = (puppet.lent.take(), draw_header(rng, puppet, method));
        let overtakes =
            puppet.schema.durable && method != "edit" && !header.one_way && !header.origin.is_delivery();
        puppet.deliver(header.clone(), Vec::new());
        assert_eq!(puppet.lent.is_some(), overtakes, "{header:?} overtakes a handler");
        if overtakes {
            puppet.succeed(None);
        }
        puppet.lent = first;
        (0..2 - u8::from(overtakes)).for_each(|_| puppet.end(Ok(reply(None))));
    }
}

/// Only structs keep unknown fields. An emptied map is still a state, also for a migration.
fn check_fields(rng: &mut Rng) {
    let (optional, value) =
        (r#"{"": {"optional": {"struct": {"a": "u8"}}}, "a": "u8"}"#, rng.below(100) as u8);
    let (one, none) = (vec![0x81, 0xa1, b'a', value], vec![0x81, 0xa0, 0xc0]);
    let (state, written, expected) = pick(
        rng,
        &[
            (optional, one.clone(), vec![0x82, 0xa1, b'a', value, 0xa1, b'b', 1]),
            (optional, none.clone(), none),
            (r#"{"": {"enum": ["a", "b"]}}"#, one.clone(), one),
            (r#"{"": {"map": "u8"}}"#, NO_FIELDS.to_vec(), EMPTY_MAP.to_vec()),
        ],
    );
    let mut puppet = Puppet::new(true);
    puppet.schema.state = serde_json::from_str(state).expect("the shapes are valid");
    puppet.deploy();
    for fields in [vec![0x81, 0xa1, b'b', 1], written] {
        puppet.begin(puppet.header("edit"));
        puppet.succeed(Some(fields));
    }
    (puppet.schema.version, puppet.schema.migrates) = pick(rng, &[(1, false), (2, true)]);
    puppet.deploy();
    puppet.begin(puppet.header("look"));
    assert_eq!(puppet.access().fields(), Some(&expected[..]), "the fields of {state}");
    puppet.succeed(None);
    puppet.pass(1_000);
}
