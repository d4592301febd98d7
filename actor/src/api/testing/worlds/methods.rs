//! Checks the methods of a Rust type: a new build renames one and adds a parameter, and a reminder gets arguments that
//! cannot be stored. The store fails for a collection that a method has taken, and for a one-way message.
//! A method reads a large object of which a part fails, and another one calls with and without a key.

use std::collections::BTreeSet;
use std::time::Duration;

use gritmesh_actor_macros::{actor, handlers};
use gritmesh_runtime::{Failure, FailureCode, Rng, Seed};
use serde::{Deserialize, Serialize};

use super::album::{CONTENT, attachment};
use super::faults::{FAULT, Fault};
use super::keys_across_builds::check_keys_across_builds;
use super::node::LoneNode;
use super::object_faults::PART_BYTES;
use crate::api::attachments::AttachmentError;
use crate::api::collections::{List, StateError};
use crate::api::context::Context;
use crate::api::registry::Registry;
use crate::api::reminder_error::ReminderError;
use crate::api::schedule::Schedule;
use crate::api::testing::TestActor;
use crate::durable::large_blob::LargeBlob;

#[actor(name = "album", crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct OldTill {
    total: u64,
}

#[handlers(crate = crate)]
impl OldTill {
    fn charge(&mut self, price: u64) -> u64 {
        self.total += price;
        self.total
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Note {
    Plain,
    #[serde(skip_serializing)]
    Unwritable,
    #[serde(skip_deserializing)]
    Unreadable,
}

#[actor(name = "album", crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct Till {
    total: u64,
}

#[handlers(crate = crate)]
impl Till {
    #[alias("charge", "bill")]
    fn collect(&mut self, price: u64, #[default(2)] times: u64) -> u64 {
        self.total += price * times;
        self.total
    }

    /// Answers with the error instead of failing, because a rollback would hide a changed reminder.
    fn plan(&mut self, kind: usize, seconds: u64, ctx: &mut Context<'_>) -> Option<ReminderError> {
        let note = [Note::Plain, Note::Unwritable, Note::Unreadable][kind];
        let schedule = Schedule::after(Duration::from_secs(seconds));
        ctx.remind("bell", schedule, ctx.this::<Self>().ring(note)).err()
    }

    fn ring(&mut self, note: Note) {
        self.total += note as u64;
    }
}

#[actor(name = "album", crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct Drawer {
    coins: List<u64>,
}

#[handlers(crate = crate)]
impl Drawer {
    fn pay_in(&mut self, coin: u64) -> Result<u64, StateError> {
        self.coins.push(&coin)?;
        Ok(self.coins.len())
    }

    /// Ignores an error of the store unless `ignores` is zero.
    fn pay_out(&mut self, ignores: u64) -> Result<Vec<u64>, StateError> {
        let coins = std::mem::take(&mut self.coins).page(0, 10);
        if ignores == 0 { coins } else { Ok(coins.unwrap_or_default()) }
    }
}

#[actor(name = "album", crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct Viewer {
    cover: LargeBlob,
    calls: u64,
}

#[handlers(crate = crate)]
impl Viewer {
    /// Reads a large blob if `kind` is zero, and else a named object.
    async fn view(
        &mut self,
        kind: u64,
        start: u64,
        ctx: &mut Context<'_>,
    ) -> Result<Vec<u8>, AttachmentError> {
        let (objects, id) = (ctx.objects(), attachment(0).id);
        if kind == 0 {
            self.cover = objects.keep_blob(&id).await?;
            return objects.read_blob(&self.cover, start..100).await;
        }
        objects.attach("picture", &id).await?;
        objects.read("picture", start..100).await
    }

    /// Calls once with this key, and twice without one. Answers with the keys that the receiver has got.
    async fn shout(&mut self, key: u64, ctx: &mut Context<'_>) -> Vec<Vec<u8>> {
        self.calls += 3;
        let echo = ctx.actor::<Echo>("1");
        let own = echo.resound().key(key.to_le_bytes()).await.unwrap_or_default();
        let first = echo.resound().await.unwrap_or_default();
        let second = echo.resound().await.unwrap_or_default();
        vec![own, first, second]
    }
}

/// Only the type of a receiver. The node answers in its place, with the idempotency key of the call.
#[actor(name = "echo", crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct Echo {
    sound: Vec<u8>,
}

#[handlers(crate = crate)]
impl Echo {
    fn resound(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.sound)
    }
}

/// Checks aliases, default arguments, the arguments of reminders, failures of the store, and the keys of calls.
///
/// # Panics
/// At the first broken promise.
pub fn play_methods(seed: u64) {
    let rng = &mut Seed::from_number(seed).rng();
    check_old_client(rng);
    check_reminders(rng);
    check_taken_collection(rng);
    check_lost_message();
    let mut node = LoneNode::new();
    node.deploy(Registry::new().with::<Viewer>());
    check_downloads(rng, &mut node);
    check_call_keys(rng, &mut node);
    check_keys_across_builds(rng);
}

/// A read gives the whole range or an error, whichever part fails.
fn check_downloads(rng: &mut Rng, node: &mut LoneNode) {
    let start = rng.below(4);
    let whole = &CONTENT[start as usize..];
    for kind in [0, 1] {
        for failing in (0..whole.len().div_ceil(PART_BYTES) as u64).map(Some).chain([None]) {
            node.probe().spared_parts = failing;
            let expected = if failing.is_some() { Err(FailureCode::ActorError) } else { Ok(whole.to_vec()) };
            let answer = node.request::<Vec<u8>>("view", &[kind, start], None);
            assert_eq!(answer, expected, "the read of kind {kind} with the failing part {failing:?}");
        }
    }
}

/// A key that a handler has chosen arrives unchanged in each turn. Each other call gets a key of its own.
fn check_call_keys(rng: &mut Rng, node: &mut LoneNode) {
    let (key, mut derived) = (rng.next_u64(), BTreeSet::new());
    for _ in 0..2 {
        let mut keys = node.request::<Vec<Vec<u8>>>("shout", &[key], None).expect("the handler cannot fail");
        assert_eq!(keys.remove(0), key.to_le_bytes(), "the key that a handler has chosen");
        derived.extend(keys);
    }
    assert_eq!(derived.len(), 4, "the keys of calls without a chosen one: {derived:?}");
}

/// A failed read undoes the turn, even if its collection is no longer in the state.
fn check_taken_collection(rng: &mut Rng) {
    let (mut node, coin, code) = (LoneNode::new(), rng.below(100), FailureCode::DiskFull);
    node.deploy(Registry::new().with::<Drawer>());
    for ignores in [0, 1] {
        assert_eq!(node.request::<u64>("pay_in", &[coin], None), Ok(1));
        node.probe().fault = Some(Fault::of_next_read(code));
        for expected in [Err(code), Ok(vec![coin])] {
            let answer = node.request::<Vec<u64>>("pay_out", &[ignores], Some(ignores));
            assert_eq!(answer, expected, "a call whose first attempt cannot read a taken collection");
        }
    }
}

/// A one-way message whose commit fails is reported, although its activation is gone.
fn check_lost_message() {
    let (mut node, failure) = (LoneNode::new(), Failure::new(FailureCode::DiskFull, FAULT));
    node.deploy(Registry::new().with::<OldTill>());
    let on_commit = node.post("charge", &[1]);
    node.unload();
    on_commit(Err(failure.clone()));
    assert_eq!(node.probe().letters, [failure], "the reports of a lost message");
}

/// The client of an older build continues to work, and its keys keep their answers.
fn check_old_client(rng: &mut Rng) {
    let (mut node, price, key) = (LoneNode::new(), 1 + rng.below(100), Some(rng.next_u64()));
    node.deploy(Registry::new().with::<OldTill>());
    assert_eq!(node.request("charge", &[price], key), Ok(price));
    let registry = Registry::new().with::<Till>();
    for method in ["collect", "charge", "bill"] {
        let of = registry.get("album").expect("the type is registered");
        let parameters = of.parameters(method).expect("the method exists");
        let listed: Vec<_> = parameters.iter().map(|it| (it.name.as_str(), it.optional)).collect();
        assert_eq!(listed, [("price", false), ("times", true)], "the parameters of `{method}`");
    }
    node.deploy(registry);
    assert_eq!(node.request("charge", &[price], key), Ok(price), "a request that the older build has run");
    // A request counts as it was sent, before aliases and defaults.
    for (method, arguments) in [("collect", vec![price]), ("charge", vec![price, 2])] {
        let answer = node.request::<u64>(method, &arguments, key);
        assert_eq!(answer, Err(FailureCode::KeyReused), "a used key with `{method}` and {arguments:?}");
    }
    assert_eq!(node.request("charge", &[price], None), Ok(3 * price), "a new call of the older client");
    assert_eq!(node.request("bill", &[price], None), Ok(5 * price), "a call under the second alias");
}

/// A reminder that could never run is refused, and does not replace the reminder of the same name.
fn check_reminders(rng: &mut Rng) {
    let (mut till, seconds) = (TestActor::<Till>::new("1"), 1 + rng.below(100));
    assert_eq!(till.call(|till| till.plan(0, seconds)).map_err(|error| error.code()), Ok(None));
    let before = till.reminders();
    assert_eq!(before.len(), 1, "the number of reminders");
    for kind in [1, 2] {
        let answer = till.call(|till| till.plan(kind, 2 * seconds));
        let is_refused = matches!(answer, Ok(Some(ReminderError::BadArguments { .. })));
        assert!(is_refused, "the reminder with the note {kind} is answered with {answer:?}");
        assert_eq!(till.reminders(), before, "the reminders after the note {kind}");
    }
}
