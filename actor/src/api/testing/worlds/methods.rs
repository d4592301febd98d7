//! Checks the methods of a Rust type: a new build renames one and adds a parameter, and a reminder gets arguments that
//! cannot be stored.

use std::time::Duration;

use gritmesh_actor_macros::{actor, handlers};
use gritmesh_runtime::{FailureCode, Rng, Seed};
use serde::{Deserialize, Serialize};

use super::node::LoneNode;
use crate::api::context::Context;
use crate::api::registry::Registry;
use crate::api::reminder_error::ReminderError;
use crate::api::schedule::Schedule;
use crate::api::testing::TestActor;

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
    #[alias("charge")]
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

/// Checks aliases, default arguments and the arguments of reminders.
///
/// # Panics
/// At the first broken promise.
pub fn play_methods(seed: u64) {
    let rng = &mut Seed::from_number(seed).rng();
    check_old_client(rng);
    check_reminders(rng);
}

/// The client of an older build continues to work, and its keys keep their answers.
fn check_old_client(rng: &mut Rng) {
    let (mut node, price, key) = (LoneNode::new(), 1 + rng.below(100), Some(rng.next_u64()));
    node.deploy(Registry::new().with::<OldTill>());
    assert_eq!(node.request("charge", &[price], key), Ok(price));
    let registry = Registry::new().with::<Till>();
    for method in ["collect", "charge"] {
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
