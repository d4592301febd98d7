//! A simulated world from one seed: the messages from outside of one actor, their dead letters and their replays.
//!
//! **Problem.** Messages, their letters and the actor's own reminders share one table. Messages, calls and replays
//! share the idempotency keys. A cluster rarely uses one key in all these ways.
//!
//! **Design.** A few clients send a few different requests under a few keys. The world demands:
//!
//! * A key belongs to its first request. A repetition is a duplicate, and any other request is refused.
//! * A message waits until it has run or has become a letter. The letter has its arguments and its client.
//! * Letters have the same id if they are copies of one message, and different ids if their keys or requests differ.
//! * A replay runs unless the message has taken effect, and its step deletes the letter.
//! * The actor sees only its own reminders.
//!
//! **Deliberately absent.** The times of retries. The world of `reminders` has them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gritmesh_actor::{
    DedupResult, Draft, InvocationSource, Persistence, Principal, ReminderChange, request_hash,
};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Rng, Seed};
use gritmesh_testkit::pick;

use super::draws::small_limits;
use super::simple_shard::{SimpleShard, address, call, refusal, remind};
use super::violation::{Checked, demand, same};
use crate::fixtures::ALL;
use crate::{
    ActorKey, Command, OutsideMessage, PendingReminder, ReadLimits, date_letter, dead_letters,
    expired_idempotency_records, key_with_principal, letter_from_outside, pending_reminders, replay_key,
};

/// The number of events in one run.
const EVENTS: usize = 120;
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Request {
    client: Option<&'static str>,
    method: &'static str,
    argument: u8,
}

impl Request {
    fn principal(self) -> Option<Principal> {
        self.client.and_then(|name| name.parse().ok())
    }

    fn arguments(self) -> Vec<u8> {
        vec![0x91, self.argument]
    }

    fn hash(self) -> [u8; 16] {
        request_hash(self.principal().as_ref(), self.method, &self.arguments())
    }
}

/// A stored message, or its letter.
#[derive(Clone, Copy, Debug)]
struct Stored {
    key: &'static str,
    request: Request,
    delay_ms: u64,
    /// The time of its letter, if it has become one.
    letter_unix_ms: Option<u64>,
}

/// Simulates messages from outside that are repeated, refused and replayed.
///
/// # Errors
/// If a message runs twice or is lost, or a letter or a list differs from the model.
pub fn play(seed: u64) -> Result<(), String> {
    let mut rng = Seed::from_number(seed).rng();
    let (shard, actor) = (SimpleShard::new(small_limits(&mut rng)), address("a"));
    let history = shard.open(&actor).map_err(|failure| failure.to_string())?;
    let (stored, answers, reminders) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
    let mut world = World { rng, shard, actor, history, stored, answers, reminders };
    (0..EVENTS).try_for_each(|number| world.advance().map_err(|wrong| format!("event {number}: {wrong}")))
}

struct World {
    rng: Rng,
    shard: SimpleShard,
    actor: ActorAddress,
    history: Box<dyn Persistence>,
    /// The messages and letters by their numbers.
    stored: BTreeMap<u64, Stored>,
    /// The request that is answered under each key, and whether it has succeeded.
    answers: BTreeMap<String, (Request, bool)>,
    reminders: BTreeSet<&'static str>,
}

impl World {
    fn advance(&mut self) -> Checked {
        let now = self.shard.pass_ms(1 + self.rng.below(3));
        let key = pick(&mut self.rng, &["k", "k1", "invoice 17", "\0send\0abc", "z"]);
        let request = Request {
            client: pick(&mut self.rng, &[None, None, None, None, Some("ann"), Some("Ann ")]),
            method: pick(&mut self.rng, &["pay", "pay", "pay", "pay", "refund"]),
            argument: pick(&mut self.rng, &[1, 1, 1, 1, 2]),
        };
        match self.rng.below(20) {
            0..7 => self.send(key, request, now)?,
            7..12 => self.fire(now)?,
            12..14 => self.replay(now)?,
            14 => {
                let origin =
                    InvocationSource::Keyed { key: key.as_bytes().into(), request: Some(request.hash()) };
                self.turn(origin, key, request)?;
            }
            15 | 16 => self.expire_answers()?,
            17 => self.change_reminder()?,
            _ => self.history = self.shard.open(&self.actor)?,
        }
        self.check()
    }

    /// The rows of the messages that wait.
    fn waiting(&self) -> Checked<Vec<PendingReminder>> {
        Ok(self.rows()?.into_iter().filter(|row| row.is_from_outside() && !row.is_dead_letter()).collect())
    }

    /// All rows of the table, as a new leader reads them.
    fn rows(&self) -> Checked<Vec<PendingReminder>> {
        let (mut from, mut rows): (Option<Vec<u8>>, Vec<PendingReminder>) = (None, Vec::new());
        loop {
            let (page, next) =
                pending_reminders(self.shard.reads(), ALL, from.as_deref(), 7, &ReadLimits::PRODUCTION)?;
            rows.extend(page);
            from = next;
            if from.is_none() {
                return Ok(rows);
            }
        }
    }

    fn send(&mut self, key: &'static str, request: Request, now: u64) -> Checked {
        let (number, delay_ms) = (now * 1_000 + self.rng.below(2), pick(&mut self.rng, &[0, 0, 700]));
        let message = OutsideMessage {
            arrived_ns: number * 1_000 + pick(&mut self.rng, &[0, 7, 999]),
            key: key_with_principal(request.principal().as_ref(), key.to_owned()),
            delay_ms,
            method: request.method.to_owned(),
            arguments: request.arguments().into(),
        };
        let verdict = |first: Option<Request>| match first {
            Some(first) if first != request => Err(FailureCode::KeyReused),
            first => Ok(first.is_some()),
        };
        let first = self.stored.values().find(|it| it.key == key && it.letter_unix_ms.is_none());
        let is_waiting = message.is_waiting(&self.waiting()?).map_err(|failure| failure.code);
        same("whether a message already waits", is_waiting, verdict(first.map(|it| it.request)))?;
        let actor = ActorKey::of(&self.actor);
        let is_answered = message.is_answered(&actor, self.shard.reads()).map_err(|failure| failure.code);
        same("whether a message is answered", is_answered, verdict(self.answers.get(key).map(|it| it.0)))?;
        // The answer may reach the disk just after the leader has looked for it.
        if is_waiting == Ok(false) && (is_answered == Ok(false) || self.rng.chance(0.3)) {
            self.shard.replica.commit(&[message.keep(actor)]);
            self.stored.insert(number, Stored { key, request, delay_ms, letter_unix_ms: None });
        }
        Ok(())
    }

    /// Runs a turn, unless an answer is recorded under `key`. Returns whether the request has succeeded, and whether it
    /// has run now.
    fn turn(&mut self, origin: InvocationSource, key: &str, request: Request) -> Checked<(bool, bool)> {
        let answer = |succeeds: bool| if succeeds { Ok(vec![request.argument]) } else { Err(refusal()) };
        let verdict = self.history.deduplicate(&origin);
        if let Some(&(first, succeeds)) = self.answers.get(key) {
            let is_right = match &verdict {
                DedupResult::CachedReply(reply) if first == request => *reply == answer(succeeds),
                DedupResult::CachedReply(Err(failure)) => failure.code == FailureCode::KeyReused,
                _ => false,
            };
            demand(is_right, || format!("{request:?} gets {verdict:?} under the key of {first:?}"))?;
            return Ok((succeeds && first == request, false));
        }
        same("the verdict about a new key", verdict, DedupResult::Run)?;
        let succeeds = self.rng.chance(0.4);
        let dead_letter = (!succeeds && matches!(origin, InvocationSource::Outside { .. })).then(refusal);
        let draft = Draft {
            answer: Some(answer(succeeds)),
            dead_letter,
            ..Draft::new(request.method.into(), origin)
        };
        self.shard.step(&mut *self.history, draft)?;
        self.answers.insert(key.to_owned(), (request, succeeds));
        Ok((succeeds, true))
    }

    /// Ends the wait of a message: it runs, is a duplicate, or becomes a letter.
    fn fire(&mut self, now: u64) -> Checked {
        let mut waiting = self.waiting()?;
        self.rng.shuffle(&mut waiting);
        let Some(row) = waiting.pop() else { return Ok(()) };
        let number = row.outside_number().ok_or("a message has no number")?;
        let stored = *self.stored.get(&number).ok_or("an unknown message waits")?;
        check_times(&row, number / 1_000, stored.delay_ms)?;
        let mut origin = row.origin(false, 0);
        let InvocationSource::Outside { key, request, principal, .. } = &mut origin else {
            return Err("a message from outside fires as a reminder".into());
        };
        same("the key of a message", &key[..], stored.key.as_bytes())?;
        same("the client of a message", principal.clone(), stored.request.principal())?;
        *request = Some(request_hash(principal.as_ref(), &row.row.method, &row.row.arguments));
        same("the reason against a letter from outside", self.history.why_no_letter(&origin), None)?;
        // A message that an operator skips does not run.
        let (succeeds, has_run) = if self.rng.chance(0.3) {
            (false, false)
        } else {
            self.turn(origin, stored.key, stored.request)?
        };
        if succeeds {
            if !has_run {
                self.shard.replica.commit(&[row.removal_of_outside_message().ok_or("a duplicate stays")?]);
            }
            self.stored.remove(&number);
            return Ok(());
        }
        self.check()?;
        let mut letter = row.to_dead_letter(&Failure { data: vec![1], ..refusal() }, now);
        let shift = self.rng.below(2);
        date_letter(&mut letter, |given| (shift > 0).then_some(given + shift));
        self.shard.replica.commit(&[letter]);
        self.stored.insert(number, Stored { letter_unix_ms: Some(now + shift), ..stored });
        Ok(())
    }

    fn replay(&mut self, now: u64) -> Checked {
        let mut letters: Vec<(u64, Stored)> = self.stored.iter().map(|(number, it)| (*number, *it)).collect();
        self.rng.shuffle(&mut letters);
        let Some((number, Stored { key, request, letter_unix_ms, .. })) = letters.pop() else {
            return Ok(());
        };
        let letter = letter_from_outside(self.shard.reads(), &self.actor, number);
        same("whether a letter is found", letter.is_ok(), letter_unix_ms.is_some())?;
        let Ok(letter) = letter else { return Ok(()) };
        same("the number of a letter", letter.letter.sequence, number)?;
        same("the arguments of a letter", letter.arguments.to_vec(), request.arguments())?;
        same("the client of a letter", letter.principal(), request.principal())?;
        let own = letter.key_of_replay(self.shard.reads())?;
        let is_blocked = self.answers.get(key).is_some_and(|answer| *answer != (request, true));
        same("the key of a replay", own.as_deref(), (!is_blocked).then_some(key))?;
        let replay = |key: &str| InvocationSource::Keyed {
            key: replay_key(None, number, key).as_bytes().into(),
            request: Some(request.hash()),
        };
        let own = own.unwrap_or_else(|| format!("attempt {now}"));
        let (succeeds, has_run) = self.turn(replay(&own), &own, request)?;
        if succeeds {
            if !has_run {
                self.shard.replica.commit(&[letter.removal()]);
            }
            self.stored.remove(&number);
            let verdict = self.history.deduplicate(&replay("another attempt"));
            let is_gone =
                matches!(&verdict, DedupResult::CachedReply(Err(it)) if it.code == FailureCode::NotFound);
            demand(is_gone, || format!("a second replay gets {verdict:?}"))?;
        }
        Ok(())
    }

    fn expire_answers(&mut self) -> Checked {
        loop {
            let (keys, ..) = expired_idempotency_records(
                self.shard.reads(),
                ALL,
                None,
                u64::MAX,
                100,
                &ReadLimits::PRODUCTION,
            )?;
            if keys.is_empty() {
                break;
            }
            self.shard.replica.commit(&[Command::ExpireIdempotencyRecords { keys }]);
        }
        self.answers.clear();
        self.history = self.shard.open(&self.actor)?;
        Ok(())
    }

    fn change_reminder(&mut self) -> Checked {
        let name = pick(&mut self.rng, &["\u{1}", "\u{1}first", " Tick "]);
        let change = if self.reminders.remove(name) {
            ReminderChange::Cancel { name: name.to_owned() }
        } else {
            self.reminders.insert(name);
            remind(name, "ring", None)
        };
        Ok(self.shard.step(&mut *self.history, Draft { reminders: vec![change], ..call() })?)
    }

    fn check(&self) -> Checked {
        let own: Vec<String> = self.history.reminders().into_iter().map(|it| it.name).collect();
        same("the actor's reminders", own, self.reminders.iter().map(|name| (*name).to_owned()).collect())?;
        let rows = self.rows()?;
        let names: BTreeSet<&str> =
            rows.iter().filter(|it| !it.is_from_outside()).map(|it| &*it.name).collect();
        same("the reminders that the leader fires", &names, &self.reminders)?;
        let (letters, waiting): (Vec<_>, Vec<_>) =
            self.stored.iter().partition(|(_, it)| it.letter_unix_ms.is_some());
        let found: Vec<Option<u64>> = self.waiting()?.iter().map(PendingReminder::outside_number).collect();
        same("the messages that wait", found, waiting.iter().map(|(number, _)| Some(**number)).collect())?;
        let listed = dead_letters(self.shard.reads(), &self.actor)?;
        same("the number of letters", listed.len(), letters.len())?;
        for (letter, (number, stored)) in listed.iter().zip(&letters) {
            let row = &letter.row;
            same(
                "a letter",
                (letter.sequence, &letter.sender, Some(row.time_unix_ms), &*row.method, &row.failure),
                (**number, &None, stored.letter_unix_ms, stored.request.method, &refusal()),
            )?;
            for (other, (_, of_other)) in listed.iter().zip(&letters) {
                let is_copy = (stored.key, stored.request) == (of_other.key, of_other.request);
                let is_decided = stored.request.client == of_other.request.client;
                demand(!is_decided || is_copy == (row.id == other.row.id), || {
                    format!("whether {stored:?} and {of_other:?} have letters with one id: {}", !is_copy)
                })?;
            }
        }
        Ok(())
    }
}

/// Checks when a message may run first, and when the leader stops retrying it.
fn check_times(row: &PendingReminder, arrived_unix_ms: u64, delay_ms: u64) -> Checked {
    let due = arrived_unix_ms + delay_ms;
    same("the earliest time of a message", row.earliest_unix_ms(), if delay_ms == 0 { 0 } else { due })?;
    for (code, expected) in [
        (FailureCode::KeyReused, [true, true, true]),
        (FailureCode::UnknownMethod, [false, false, true]),
        (FailureCode::Paused, [false, false, true]),
        (FailureCode::ActorError, [false, false, false]),
        (FailureCode::Unknown, [false, false, false]),
        (FailureCode::NotDelivered, [false, false, false]),
        (FailureCode::Overloaded, [false, false, false]),
        (FailureCode::NoQuorum, [false, false, false]),
        (FailureCode::DiskFull, [false, false, false]),
    ] {
        let is_given_up =
            |minutes: u64, time| row.is_given_up_after(code, Duration::from_secs(60 * minutes), time);
        let early = is_given_up(59, due + 8 * DAY_MS);
        same(
            "whether an old message is given up within an hour of failures",
            (code, early),
            (code, expected[0]),
        )?;
        let found = [0, due + 7 * DAY_MS - 1, due + 8 * DAY_MS].map(|time| is_given_up(60, time));
        same(
            "whether a message is given up at once, within a week, and later",
            (code, found),
            (code, expected),
        )?;
    }
    Ok(())
}
