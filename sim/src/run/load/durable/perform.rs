//! Performs operations on durable actors.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{Call, CallError, Durable, Handler, Message, codec};
use gritmesh_core::{DynamicCall, Node};
use gritmesh_runtime::{BoxFuture, FailureCode};

use super::kind::{Kind, twin};
use crate::history::{Action, Operation, ReminderRecord};
use crate::run::load::caller::CallResult;
use crate::workload::{Alarm, Answer, FaultyActor, Register, Shelf, Tally, Vault};

/// Longest duration of a slow handler, in milliseconds.
const MILLIS_MAX: u64 = 40;

/// Longest duration of a very slow handler, in milliseconds.
const VERY_SLOW_MAX: u64 = 700;

/// Every n-th operation on an actor with slow handlers is slow.
const SLOW_EVERY: u64 = 6;

/// Every n-th write of the style [`CallStyle::Slow`] also calls another actor.
const REPORTS_EVERY: u64 = 3;

/// How a client calls an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallStyle {
    /// The client uses a typed reference.
    Typed,
    /// Like [`Self::Typed`], but a register always takes long to write.
    Slow,
    /// The client sends encoded arguments, as over HTTP. Operations that have no encoded form use
    /// [`Self::Typed`].
    Untyped,
    /// The client does not wait for an answer.
    Send,
    /// The client sends a message that the cluster keeps until it has run, with or without a delay.
    Keep { is_delayed: bool },
}

/// The timeout and the idempotency key of a call.
struct CallOptions {
    timeout: Duration,
    key: Option<String>,
}

/// Performs an operation.
pub(super) fn perform(
    node: &Arc<Node>,
    (number, operation): (u64, &Operation),
    key: Option<String>,
    style: CallStyle,
    timeout: Duration,
) -> BoxFuture<CallResult> {
    let options = CallOptions { timeout, key };
    let has_prefix = |kind: &Kind| operation.actor.starts_with(kind.prefix());
    let has_builds = [Kind::Ledger, Kind::Notebook].iter().any(has_prefix);
    let style = if has_builds && style == CallStyle::Typed { CallStyle::Untyped } else { style };
    if let (CallStyle::Untyped | CallStyle::Keep { .. }, Some((kind, method, arguments))) =
        (style, untyped(number, &operation.action))
    {
        let CallOptions { timeout, key } = options;
        let kind = [Kind::Twin, Kind::Ledger, Kind::Notebook].into_iter().find(has_prefix).unwrap_or(kind);
        let (address, timeout) = (kind.address(&operation.actor), Some(timeout));
        let call = DynamicCall { address, method: method.into(), arguments, timeout, key, principal: None };
        return match style {
            CallStyle::Keep { is_delayed } => {
                let delay_ms = if is_delayed { very_slow(number) } else { 0 };
                keep(Arc::clone(node), number, call, Duration::from_millis(delay_ms))
            }
            _ => outside(Arc::clone(node), call),
        };
    }
    let id = operation.actor.clone();
    match operation.action.clone() {
        Action::Deposit { .. } | Action::Withdraw { .. } | Action::Transfer { .. } | Action::Pull { .. } => {
            of_vault(node, &id, number, operation.action.clone(), style, options)
        }
        Action::Read | Action::Fetch | Action::Write | Action::Swap | Action::CompareAndSet { .. } => {
            of_register(node, &id, number, operation.action.clone(), style, options)
        }
        Action::Increment
        | Action::Total
        | Action::Insert { .. }
        | Action::Remove { .. }
        | Action::Contains { .. } => of_tally(node, &id, number, operation.action.clone(), options),
        Action::Remind { after_ms, every_ms, late } => {
            let (alarm, ring) = (node.actor::<Alarm>(&id), ReminderRecord::new(after_ms, every_ms, late));
            Box::pin(async move { options.ask(alarm.set(number, ring)).await })
        }
        Action::Cancel { reminder } => {
            let alarm = node.actor::<Alarm>(&id);
            Box::pin(async move { options.ask(alarm.cancel(number, reminder)).await })
        }
        Action::Arrange { refuses } => {
            let shelf = node.actor::<Shelf>(&id);
            Box::pin(async move { options.ask(shelf.arrange(number, refuses)).await })
        }
        Action::Forward { .. } => unreachable!("notebooks are called with encoded arguments"),
        Action::Try { behaviour } => {
            let faulty = node.actor::<FaultyActor>(&id);
            Box::pin(async move { options.ask(faulty.attempt(number, behaviour, very_slow(number))).await })
        }
    }
}

fn of_vault(
    node: &Arc<Node>,
    id: &str,
    number: u64,
    action: Action,
    style: CallStyle,
    options: CallOptions,
) -> BoxFuture<CallResult> {
    let vault = node.actor::<Vault>(id);
    Box::pin(async move {
        match action {
            Action::Deposit { amount } if style == CallStyle::Send => {
                let sent = options.of(vault.deposit(number, amount)).send();
                sent.map(|()| (number, 0)).map_err(|error| error.code())
            }
            Action::Deposit { amount } => options.ask(vault.deposit(number, amount)).await,
            Action::Withdraw { amount } => options.ask(vault.withdraw(number, amount)).await,
            Action::Transfer { to, amount } => options.ask(vault.transfer(number, to, amount)).await,
            Action::Pull { from, amount } => options.ask(vault.pull(number, from, amount)).await,
            _ => unreachable!("this is not an operation of a vault"),
        }
    })
}

fn of_register(
    node: &Arc<Node>,
    id: &str,
    number: u64,
    action: Action,
    style: CallStyle,
    options: CallOptions,
) -> BoxFuture<CallResult> {
    let millis = if style == CallStyle::Slow { MILLIS_MAX + number * 7 % MILLIS_MAX } else { slow(number) };
    let is_twin = id.starts_with(Kind::Twin.prefix());
    let register = if is_twin { twin(node, id) } else { node.actor::<Register>(id) };
    Box::pin(async move {
        match action {
            Action::Read => options.ask(register.read(number)).await,
            Action::Fetch => options.ask(register.fetch(number)).await,
            Action::Write if style == CallStyle::Slow && number.is_multiple_of(REPORTS_EVERY) => {
                options.ask(register.report_and_write(number, millis)).await
            }
            Action::Write => options.ask(register.write(number, millis)).await,
            Action::Swap => options.ask(register.swap(number)).await,
            Action::CompareAndSet { expected } => {
                options.ask(register.compare_and_set(number, expected)).await
            }
            _ => unreachable!("this is not an operation of a register"),
        }
    })
}

fn of_tally(
    node: &Arc<Node>,
    id: &str,
    number: u64,
    action: Action,
    options: CallOptions,
) -> BoxFuture<CallResult> {
    let tally = node.actor::<Tally>(id);
    Box::pin(async move {
        match action {
            Action::Increment => options.ask(tally.increment(number)).await,
            Action::Total => options.ask(tally.total(number)).await,
            Action::Insert { element } => options.ask(tally.insert(number, element)).await,
            Action::Remove { element } => options.ask(tally.remove(number, element)).await,
            Action::Contains { element } => options.ask(tally.contains(number, element)).await,
            _ => unreachable!("this is not an operation of a tally"),
        }
    })
}

/// Encodes an operation as an external caller does. Returns `None` if the operation has no encoded form.
fn untyped(number: u64, action: &Action) -> Option<(Kind, &'static str, Vec<u8>)> {
    let (kind, method, arguments) = match action {
        Action::Deposit { amount } => (Kind::Vault, "deposit", codec::encode(&(number, amount))),
        Action::Transfer { to, amount } => (Kind::Vault, "transfer", codec::encode(&(number, to, amount))),
        Action::Increment => (Kind::Tally, "increment", codec::encode(&(number,))),
        Action::Total => (Kind::Tally, "total", codec::encode(&(number,))),
        Action::Forward { to } => (Kind::Notebook, "forward", codec::encode(&(number, to))),
        Action::Swap => (Kind::Register, "swap", codec::encode(&(number,))),
        Action::CompareAndSet { expected } => {
            (Kind::Register, "compare_and_set", codec::encode(&(number, expected)))
        }
        _ => return None,
    };
    Some((kind, method, arguments.expect("numbers and texts can be encoded")))
}

fn outside(node: Arc<Node>, call: DynamicCall) -> BoxFuture<CallResult> {
    Box::pin(async move {
        let answer = node.call_dynamic(call).await.map_err(|failure| failure.code)?;
        codec::decode::<Answer>(&answer).map_err(|_| FailureCode::BadAnswer)
    })
}

fn keep(node: Arc<Node>, number: u64, call: DynamicCall, delay: Duration) -> BoxFuture<CallResult> {
    Box::pin(async move {
        let kept = node.send_durably(call, delay).await;
        kept.map(|_| (number, 0)).map_err(|failure| failure.code)
    })
}

impl CallOptions {
    fn of<'a, A: Handler<M> + Durable, M: Message>(&self, call: Call<'a, A, M>) -> Call<'a, A, M> {
        let call = call.deadline(self.timeout);
        match &self.key {
            Some(key) => call.key(key),
            None => call,
        }
    }

    async fn ask<A: Handler<M> + Durable, M: Message<Reply = Answer>>(
        &self,
        call: Call<'_, A, M>,
    ) -> CallResult {
        self.of(call).await.map_err(|error: CallError<M::Error>| error.code())
    }
}

/// Like [`slow`], but the result is often much longer, up to the time that the handover of a shard takes.
const fn very_slow(number: u64) -> u64 {
    if number.is_multiple_of(4) { number * 7 % VERY_SLOW_MAX } else { slow(number) }
}

/// How long the handler of an operation takes, in milliseconds: 0 for most operations.
const fn slow(number: u64) -> u64 {
    if number.is_multiple_of(SLOW_EVERY) { number * 7 % MILLIS_MAX } else { 0 }
}
