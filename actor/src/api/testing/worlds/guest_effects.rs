//! Compares the calls, messages, reminders and large objects of a described type's handlers with models.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gritmesh_runtime::FailureCode::{
    self, ActorError, BadAddress, BadArguments, Deadlock, NotDelivered, Overloaded, TooLarge, Unknown,
    UnknownMethod, UnknownType,
};
use gritmesh_runtime::{Failure, NAME_BYTES_MAX, Rng, UnixTime};

use super::faults::FAULT;
use super::puppet::{Puppet, address, code, firing, pick};
use crate::activation::host::objects::Attachment;
use crate::activation::host::persistence::Persistence;
use crate::activation::host::step::{
    Outgoing, REMINDER_ARGUMENTS_BYTES_MAX, REMINDERS_MAX, ReminderChange, SENDS_PER_STEP_MAX,
};
use crate::activation::reminder_info::{MisfirePolicy, ReminderInfo};
use crate::api::described::request::{GuestMessage, GuestOperation, ObjectPart};
use crate::api::schedule::Schedule;
use crate::call::caller::Caller;
use crate::call::codec;
use crate::call::header::Header;
use crate::call::invocation_source::{InvocationSource, KEY_BYTES_MAX};

pub(super) fn check_effects(rng: &mut Rng, puppet: &mut Puppet) {
    (0..8).for_each(|_| check_call(rng, puppet));
    check_receivers(rng, puppet);
    check_order(rng, puppet);
    check_read_only(puppet);
    if puppet.schema.durable {
        check_reminders(rng, puppet);
        check_objects(rng, puppet);
        check_parts(rng, puppet);
    }
    // The limits take time to reach.
    if rng.chance(0.05) {
        check_limits(puppet);
    }
}

fn message(names: [&str; 3], is_durable: bool) -> GuestMessage {
    let [actor_type, id, method] = names.map(str::to_owned);
    GuestMessage { actor_type, id, method, arguments: vec![0x91, 5], is_durable }
}

/// A call waits for earlier steps, ends by both deadlines, and is repeated for each retry of its handler.
fn check_call(rng: &mut Rng, puppet: &mut Puppet) {
    let [is_durable, is_query, has_key, is_stored, is_held] = [(); 5].map(|()| rng.chance(0.5));
    let (durable, id, refusals) =
        (puppet.schema.durable, pick(rng, &["1", "2", "2", "2"]), rng.below(3) as u32);
    let (is_stored, is_cycle) = (durable && is_stored, id == "1" && !(is_durable && is_query));
    let (millis, key) = (pick(rng, &[None, Some(500_u64), Some(5_000)]), has_key.then(|| b"key".to_vec()));
    let deadline = puppet.after(millis.unwrap_or(30_000).min(if is_stored { u64::MAX } else { 1_000 }));
    let failure = pick(rng, &[None, Some(ActorError), Some(ActorError), Some(Unknown), Some(Overloaded)]);
    let failure = failure.map(|code| Failure { data: vec![1], ..Failure::new(code, FAULT) });
    let origin = if is_stored { firing(refusals, false) } else { InvocationSource::Call };
    puppet.begin(puppet.header("edit").with_origin(origin));
    puppet.record().refusal.clone_from(&failure);
    puppet.record().held = is_held.then(Vec::new);
    let (message, timeout) = (message(["puppet", id, "add"], is_durable), millis.map(Duration::from_millis));
    let call = GuestOperation::Call { message, is_query, timeout, key: key.clone() };
    puppet.access().start(call.clone()).expect("the call is valid");
    let (mut ended, mut obstacle) = (puppet.wait(), is_cycle.then_some(Deadlock));
    let held = puppet.record().held.take().unwrap_or_default();
    assert_eq!(ended.is_none(), durable && is_held && !is_cycle, "{call:?} waits for earlier steps");
    for on_commit in held {
        puppet.host.inner.advance(Duration::from_millis(pick(rng, &[499, 500])));
        let (is_late, is_refused) = (puppet.after(0) >= deadline, rng.chance(0.2));
        if rng.chance(0.5) {
            ended = puppet.pass(0);
            assert_eq!(ended.is_some(), is_late, "{call:?} stops waiting");
        }
        on_commit(if is_refused { Err(Failure::new(Unknown, FAULT)) } else { Ok(()) });
        (ended, obstacle) =
            (ended.or_else(|| puppet.pass(0)), (is_late || is_refused).then_some(NotDelivered));
    }
    let (result, submitted) = (ended.expect("the call ends").result, puppet.record().submitted.clone());
    puppet.end(Err(Failure::new(Overloaded, FAULT)));
    let may_repeat_effect = durable && !is_stored && !is_query && obstacle.is_none();
    assert_eq!(
        code(puppet.answer()),
        Err(if may_repeat_effect { Unknown } else { Overloaded }),
        "after {call:?}"
    );
    if let Some(obstacle) = obstacle {
        assert_eq!((code(result), submitted.len()), (Err(obstacle), 0), "{call:?}");
        return;
    }
    let is_keyed = has_key || (durable && is_durable);
    let is_repeated = is_keyed && is_stored && failure.as_ref().is_some_and(|it| it.code == ActorError);
    assert_eq!(submitted.len() as u32, 1 + u32::from(is_repeated) * refusals, "the attempts of {call:?}");
    let failure =
        failure.map(|it| Failure { code: if is_query { it.code.for_query() } else { it.code }, ..it });
    assert_eq!(
        (result, submitted[0].0.deadline),
        (failure.map_or_else(|| Ok(vec![0x91, 5]), Err), deadline),
        "{call:?}"
    );
    check_attempts(&submitted, id, is_keyed, key);
}

/// Only the first attempt has the key that the handler has chosen.
fn check_attempts(submitted: &[(Header, Vec<u8>)], id: &str, is_keyed: bool, key: Option<Vec<u8>>) {
    let mut keys = BTreeSet::new();
    for (header, _) in submitted {
        assert_eq!((&header.address, &*header.method, header.one_way), (&address(id), "add", false));
        assert_eq!(header.chain.to_vec(), [address("1")]);
        let is_new =
            matches!(&header.origin, InvocationSource::Keyed { key, .. } if keys.insert(key.to_vec()));
        assert_eq!(is_new, is_keyed, "a new key in each of {submitted:?}");
    }
    assert!(key.is_none_or(|key| submitted[0].0.origin == InvocationSource::of_key(Some(key.into()))));
}

/// Calls that a handler starts together reach their receiver in that order.
fn check_order(rng: &mut Rng, puppet: &mut Puppet) {
    let methods = &["a", "b", "c", "d", "e"][..2 + rng.below(4) as usize];
    puppet.begin(puppet.header("edit"));
    for &method in methods {
        let message = message(["puppet", "2", method], false);
        let call = GuestOperation::Call { message, is_query: false, timeout: None, key: None };
        puppet.access().start(call).expect("the call is valid");
    }
    for _ in methods {
        assert!(puppet.wait().is_some_and(|ended| ended.result.is_ok()), "a call does not end at once");
    }
    puppet.succeed(None);
    let record = puppet.record();
    let submitted: Vec<&str> = record.submitted.iter().map(|(header, _)| &*header.method).collect();
    assert_eq!(submitted, methods, "the order of calls that are started together");
}

/// A guest reaches only the application's methods in its own tenant, and cannot use the keys of nodes.
fn check_receivers(rng: &mut Rng, puppet: &mut Puppet) {
    let (long, is_durable) = ("x".repeat(KEY_BYTES_MAX + 1), rng.chance(0.5));
    let call = |names: [&str; 3], key: &str| GuestOperation::Call {
        message: message(names, is_durable),
        is_query: false,
        timeout: None,
        key: Some(key.into()),
    };
    puppet.begin(puppet.header("edit"));
    let methods =
        ["$delete", "", "a-b", "ä", &long[..=NAME_BYTES_MAX]].map(|it| (["puppet", "2", it], UnknownMethod));
    let others = [(["gritmesh.catalog", "2", "add"], UnknownType), (["puppet", "", "add"], BadAddress)];
    for (names, expected) in methods.into_iter().chain(others) {
        assert_eq!(puppet.perform(call(names, "key")), Err(expected), "{names:?}");
        assert_eq!(code(puppet.access().send(message(names, is_durable))), Err(expected), "{names:?}");
    }
    let names = ["puppet", "2", pick(rng, &["a", "Add_2", &long[..NAME_BYTES_MAX]])];
    for (index, key) in
        ["\0\0k", &long[1..], &long[..], "\0replay\0k", "\0letter\0k", "\0send\0k"].into_iter().enumerate()
    {
        assert_eq!(puppet.perform(call(names, key)).err(), (index > 1).then_some(BadArguments), "{key:?}");
    }
    puppet.record().submitted.clear();
    puppet.access().send(message(names, is_durable)).expect("the message is valid");
    puppet.succeed(None);
    let (record, from, to, arguments) = (puppet.record(), address("1"), address("2"), vec![0x91, 5]);
    assert_eq!(record.submitted.len(), usize::from(!puppet.schema.durable), "the messages outside of a step");
    match record.submitted.first() {
        Some((it, sent)) => assert_eq!(
            (it.chain.caller(), &it.address, it.one_way, sent),
            (Caller::Actor(from), &to, true, &arguments)
        ),
        None => assert_eq!(
            record.steps[0].sends,
            [Outgoing { from, to, method: names[2].to_owned().into(), arguments, durable: is_durable }]
        ),
    }
}

/// A handler without a step is told that it can change neither reminders nor objects.
fn check_read_only(puppet: &mut Puppet) {
    let durable = puppet.schema.durable;
    puppet.begin(puppet.header(if durable { "look" } else { "edit" }));
    assert_eq!(
        puppet.perform(GuestOperation::WriteObject { name: "a".into(), content: vec![1] }),
        Err(BadArguments)
    );
    let access = puppet.access();
    let set = access.remind("a", Schedule::at(UnixTime(1)), "edit", Vec::new());
    assert_eq!(
        [set, access.cancel_reminder("a"), access.remove_object("a").map(drop)].map(code),
        [Err(BadArguments); 3]
    );
    assert_eq!(
        [access.reminders().is_ok(), access.objects().is_ok(), access.object("a").is_ok()],
        [durable; 3]
    );
    puppet.succeed(None);
}

/// Draws the name of a reminder or an object, and says whether it is valid. The limit counts bytes.
fn draw_name(rng: &mut Rng) -> (String, bool) {
    match rng.chance(0.8) {
        true => (pick(rng, &["a".into(), "a\0b".into(), "x".repeat(NAME_BYTES_MAX)]), true),
        false => (pick(rng, &[String::new(), "\0a".into(), "ä".repeat(NAME_BYTES_MAX / 2 + 1)]), false),
    }
}

fn check_reminders(rng: &mut Rng, puppet: &mut Puppet) {
    let mut model = BTreeMap::<String, ReminderInfo>::new();
    for _ in 0..8 {
        puppet.begin(puppet.header("edit"));
        let (name, is_valid) =
            if rng.chance(0.1) { ("a (retry 1+2)".to_owned(), false) } else { draw_name(rng) };
        let (access, millis, method) =
            (puppet.access(), rng.below(5_000), pick(rng, &["edit", "look", "accept", "$delete"]));
        let (schedule, due_unix_ms) = match rng.below(3) {
            0 => (Schedule::at(UnixTime(millis)), millis),
            1 => (Schedule::after(Duration::MAX), u64::MAX),
            _ => (Schedule::after(Duration::from_millis(millis)), access.unix_time().0 + millis),
        };
        let micros = pick(rng, &[None, None, Some(999), Some(1_000), Some(1_500_000)]);
        let misfire = pick(rng, &[None, Some(MisfirePolicy::Skip), Some(MisfirePolicy::CatchUp)]);
        let every =
            |schedule: Schedule| micros.map_or(schedule, |it| schedule.every(Duration::from_micros(it)));
        let policy = |schedule: Schedule| misfire.map_or(schedule, |it| schedule.misfire(it));
        let schedule = if rng.chance(0.5) { every(policy(schedule)) } else { policy(every(schedule)) };
        let failure = if method == "$delete" {
            Some(UnknownMethod)
        } else {
            (!is_valid || micros == Some(999)).then_some(BadArguments)
        };
        let cancelled = draw_name(rng).0;
        assert_eq!(access.cancel_reminder(&cancelled), Ok(()));
        model.remove(&cancelled);
        assert_eq!(
            code(access.remind(&name, schedule, method, vec![0x91, 5])).err(),
            failure,
            "{name:?} with {schedule:?}"
        );
        let (every_ms, misfire) = (micros.map(|it| it / 1_000), misfire.unwrap_or(MisfirePolicy::Once));
        let reminder =
            ReminderInfo { name: name.clone(), due_unix_ms, every_ms, misfire, method: method.into() };
        model.extend(failure.is_none().then(|| (name, reminder.clone())));
        let listed: Vec<_> = model.values().cloned().collect();
        assert_eq!(access.reminders().as_ref(), Ok(&listed));
        puppet.succeed(None);
        assert_eq!(puppet.host.inner.store().reminders(), listed);
        let change = ReminderChange::Set { reminder, arguments: vec![0x91, 5] };
        assert!(
            failure.is_some() || puppet.record().steps[0].reminders.contains(&change),
            "the step lacks {change:?}"
        );
    }
}

fn check_objects(rng: &mut Rng, puppet: &mut Puppet) {
    let mut model = BTreeMap::<String, (Attachment, Vec<u8>)>::new();
    puppet.begin(puppet.header("edit"));
    for _ in 0..8 {
        let ((name, is_valid), kind) = (draw_name(rng), rng.below(6));
        let content: Vec<u8> = (0..rng.below(6)).map(|_| rng.below(256) as u8).collect();
        let id = if kind == 1 { "unknown".to_owned() } else { puppet.host.inner.store_object(&content) };
        let failure =
            if is_valid { (kind == 1).then_some(FailureCode::NotFound) } else { Some(BadArguments) };
        if kind == 0 {
            let had = model.remove(&name).is_some();
            assert_eq!(code(puppet.access().remove_object(&name)), failure.map_or(Ok(had), Err), "{name:?}");
        } else {
            let added = puppet.perform(match kind {
                1..4 => GuestOperation::AttachObject { name: name.clone(), id: id.clone() },
                _ => GuestOperation::WriteObject { name: name.clone(), content: content.clone() },
            });
            let added =
                added.map(|it| codec::decode::<Attachment>(&it).expect("the answer is an attachment"));
            let expected = (id, content.len() as u64);
            assert_eq!(
                added.clone().map(|it| (it.id, it.bytes)),
                failure.map_or(Ok(expected), Err),
                "{name:?}"
            );
            model.extend(added.map(|it| (name.clone(), (it, content))));
        }
        let listed: Vec<_> = model.iter().map(|(name, it)| (name.clone(), it.0.clone())).collect();
        let (known, from, length) = (model.get(&name), rng.below(4), rng.below(6));
        assert_eq!(
            (puppet.access().objects(), puppet.access().object(&name)),
            (Ok(listed), Ok(known.map(|it| it.0.clone())))
        );
        let part: Option<Vec<u8>> =
            known.map(|it| it.1.iter().copied().skip(from as usize).take(length as usize).collect());
        assert_eq!(
            puppet.perform(GuestOperation::ReadObject { name, range: from..from + length }),
            part.ok_or(BadArguments)
        );
    }
    // Others can read a new object, so it must not reveal steps that are refused.
    puppet.record().held = Some(Vec::new());
    puppet
        .access()
        .start(GuestOperation::WriteObject { name: "a".into(), content: vec![1] })
        .expect("there is room");
    assert_eq!(puppet.wait(), None, "an object is stored before the earlier steps");
    let on_commit = puppet.record().held.take().and_then(|mut held| held.pop()).expect("the upload waits");
    on_commit(Err(Failure::new(NotDelivered, FAULT)));
    assert_eq!(puppet.pass(0).map(|it| code(it.result)), Some(Err(NotDelivered)));
    puppet.end(Err(Failure::new(NotDelivered, FAULT)));
}

/// Up to four uploads take turns. A part out of order changes nothing, and an upload that ends frees its place.
fn check_parts(rng: &mut Rng, puppet: &mut Puppet) {
    let mut open = BTreeMap::<u32, (String, Vec<u8>)>::new();
    puppet.begin(puppet.header("edit"));
    for byte in 0..20_u8 {
        let (upload, is_last) = (rng.below(6) as u32, rng.chance(0.2));
        let name = if rng.chance(0.1) { String::new() } else { byte.to_string() };
        let is_first = open.contains_key(&upload) == rng.chance(0.15);
        let part = GuestOperation::WritePart(ObjectPart {
            upload,
            name: name.clone(),
            content: vec![byte],
            is_first,
            is_last,
        });
        let failure = match (is_first, open.contains_key(&upload)) {
            (true, false) if open.len() == 4 => Some(TooLarge),
            (true, false) if !name.is_empty() => None,
            (false, true) => None,
            _ => Some(BadArguments),
        };
        if let Some(failure) = failure {
            assert_eq!(puppet.perform(part.clone()), Err(failure), "{part:?} during {open:?}");
            continue;
        }
        let started = [part.clone(), part].map(|it| code(puppet.access().start(it)).err());
        assert_eq!(started, [None, Some(BadArguments)], "two parts of one upload at once");
        assert_eq!(puppet.wait().map(|it| it.result.map(|answer| answer.is_empty())), Some(Ok(!is_last)));
        open.entry(upload).or_insert_with(|| (name, Vec::new())).1.push(byte);
        if is_last && let Some((name, content)) = open.remove(&upload) {
            assert_eq!(puppet.perform(GuestOperation::ReadObject { name, range: 0..u64::MAX }), Ok(content));
        }
    }
    puppet.succeed(None);
}

fn check_limits(puppet: &mut Puppet) {
    puppet.begin(puppet.header("edit"));
    for sent in 0..=SENDS_PER_STEP_MAX {
        let failure = code(puppet.access().send(message(["puppet", "2", "add"], true))).err();
        assert_eq!(failure, (sent == SENDS_PER_STEP_MAX).then_some(TooLarge), "message {sent}");
    }
    if puppet.schema.durable {
        for excess in [0, 1] {
            let arguments = vec![0; REMINDER_ARGUMENTS_BYTES_MAX + excess];
            let result = puppet.access().remind("large", Schedule::at(UnixTime(1)), "edit", arguments);
            assert_eq!(code(result).err(), (excess == 1).then_some(BadArguments), "{excess} bytes too many");
        }
        assert_eq!(puppet.access().cancel_reminder("large"), Ok(()));
        for set in puppet.host.inner.store().reminders().len()..=REMINDERS_MAX {
            let result =
                puppet.access().remind(&set.to_string(), Schedule::at(UnixTime(1)), "edit", Vec::new());
            assert_eq!(code(result).err(), (set == REMINDERS_MAX).then_some(TooLarge), "reminder {set}");
        }
        puppet
            .perform(GuestOperation::WriteObject { name: "a".into(), content: vec![0; (4 << 20) + 1] })
            .expect("the object is stored");
        let read = [0, 1].map(|from| {
            puppet
                .perform(GuestOperation::ReadObject { name: "a".into(), range: from..u64::MAX })
                .map(|it| it.len())
        });
        assert_eq!(read, [Err(TooLarge), Ok(4 << 20)]);
    }
    puppet.end(Err(Failure::new(TooLarge, FAULT)));
}
