//! Handlers that declare what happens to the messages and reminders that they refuse.

use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use gritmesh_actor::{
    Context, EncodedPayload, Envelope, Host, InvocationSource, Registry, ReminderError, ReplyTo, Schedule,
    TerminalError, actor, codec, handlers,
};
use gritmesh_runtime::{Failure, FailureCode, UnixTime};
use serde::{Deserialize, Serialize};

use super::ledger::{submit, taken, tried};
use crate::host::LocalHost;
use crate::virtual_time::World;

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
enum Declined {
    #[error("the card is blocked")]
    Blocked,
    #[error("the bank does not answer")]
    NoAnswer,
    #[error("nobody knows why")]
    Unexplained,
}

impl TerminalError for Declined {
    fn is_terminal(&self) -> bool {
        match self {
            Self::Blocked => true,
            Self::NoAnswer => false,
            Self::Unexplained => panic!("a bug"),
        }
    }
}

/// The name of a reminder. It has the same prefix as the names of the reminders that retry `renew`.
const BY_HAND: &str = "renew (retry by hand)";

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Payment;

#[handlers(crate = gritmesh_actor)]
impl Payment {
    #[on_error(retry(age = "1h", backoff = "2s", backoff_max = "5s"))]
    fn charge(&mut self, card: String) -> Result<(), Declined> {
        Err(match &*card {
            "blocked" => Declined::Blocked,
            "unexplained" => Declined::Unexplained,
            _ => Declined::NoAnswer,
        })
    }

    #[on_error(retry(attempts = 3, reminder_goes_on))]
    fn renew(&mut self) -> Result<(), Declined> {
        Err(Declined::NoAnswer)
    }

    async fn subscribe(&mut self, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
        let day = Duration::from_secs(24 * 60 * 60);
        ctx.remind(BY_HAND, Schedule::after(day), ctx.this::<Self>().renew())?;
        ctx.remind("renew", Schedule::at(UnixTime(0)).every(day), ctx.this::<Self>().renew())
    }

    async fn cancel(&mut self, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
        ctx.cancel_reminder("renew")
    }
}

fn host() -> (World, Arc<LocalHost>) {
    let world = World::default();
    let host = LocalHost::new(world.clone(), world.clone(), Registry::new().with::<Payment>());
    host.attach_store();
    (world, host)
}

/// Delivers a message that charges a card. The handler has refused it `refusals` times, the first time `minutes`
/// ago.
fn charge(host: &Arc<LocalHost>, card: &str, refusals: u32, minutes: u64) -> Result<Vec<u8>, Failure> {
    let (sender, mut answer) = oneshot::channel();
    let reply = ReplyTo::Callback(Box::new(|result| drop(sender.send(result))));
    let host: Arc<LocalHost> = Arc::clone(host);
    let payload =
        EncodedPayload::new(codec::encode(&(card,)).unwrap(), reply, Arc::clone(&host) as Arc<dyn Host>);
    let header = host.header("payment/a", "charge").with_origin(tried(1, refusals));
    let header = header.with_refused_for(Duration::from_secs(60 * minutes));
    host.submit(Envelope { header, payload: Box::new(payload) });
    taken(&mut answer).expect("the handler does not wait")
}

#[test]
fn a_handler_declares_how_long_and_at_which_intervals_a_message_is_retried() {
    let (_, host) = host();
    for (refusals, wait_ms) in [(0, 2_000), (1, 4_000), (2, 5_000), (1_000, 5_000)] {
        let failure = charge(&host, "slow", refusals, 59).unwrap_err();
        assert_eq!((failure.code, failure.retry_after_ms), (FailureCode::ActorError, wait_ms));
    }
    assert_eq!(host.store().steps("payment/a"), 0, "a retried message makes no step");
    assert_eq!(charge(&host, "slow", 5, 60), Ok(vec![]));
    assert!(host.store().committed("payment/a").steps[0].dead_letter.is_some());
}

#[test]
fn a_terminal_error_makes_a_dead_letter_at_once() {
    let (_, host) = host();
    assert_eq!(charge(&host, "unexplained", 0, 0).unwrap_err().code, FailureCode::Panicked);
    assert_eq!(host.store().steps("payment/a"), 0);
    assert_eq!(charge(&host, "blocked", 0, 0), Ok(vec![]));
    let letter = host.store().committed("payment/a").steps[0].dead_letter.clone();
    assert_eq!(letter.map(|failure| failure.detail).as_deref(), Some("the card is blocked"));
}

#[test]
fn a_recurring_reminder_goes_on_while_one_of_its_firings_is_retried() {
    let (world, host) = host();
    let payment = host.actor::<Payment>("a");
    world.block_on(async move { payment.subscribe().await }).unwrap();
    let fire = |name: &str, refusals| {
        let (name, due_unix_ms, set_by) = (name.into(), 0, [0; 32]);
        let firing = InvocationSource::Reminder { name, due_unix_ms, set_by, skip: false, refusals };
        taken(&mut submit(&host, "payment/a", "renew", &(), firing)).unwrap()
    };
    let reminders = || host.store().committed("payment/a").reminders.into_keys().collect::<Vec<_>>();
    assert_eq!(fire("renew", 0), Ok(vec![]), "the step moves the reminder to its next time");
    let retry = "renew (retry 0+500)";
    assert_eq!(reminders(), ["renew", retry, BY_HAND]);
    assert_eq!(fire(retry, 1).unwrap_err().code, FailureCode::ActorError);
    assert_eq!(fire(retry, 2), Ok(vec![]));
    let last = host.store().committed("payment/a").steps.pop().unwrap();
    assert!(last.dead_letter.is_some(), "the third attempt was the last");
    let payment = host.actor::<Payment>("a");
    world.block_on(async move { payment.cancel().await }).unwrap();
    assert_eq!(reminders(), [BY_HAND], "without the reminder, nobody needs its retries");
}
