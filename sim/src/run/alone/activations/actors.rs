//! A durable and a volatile actor type. Their handlers follow scripts, and report to the model.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{
    ActivationError, ActorRef, Call, CallError, Chain, Context, Durable, Handler, Host, List, Map, Message,
    Registry, STATE_BYTES_MAX, Schedule, StateError, actor, handlers,
};
use gritmesh_runtime::Instant;
use serde::{Deserialize, Serialize};

use super::calls::{Answer, Kind, Start};
use super::expected::Effects;
use super::model::SharedModel;
use super::script::{
    Action, Change, DEPTHS, DURABLE, Data, Ending, FAULT, Method, Request, actions, actor_at, address,
};

pub(super) fn registry() -> Registry {
    Registry::new().with::<Journal>().with::<Scratch>()
}

/// The error of a handler, with the number of its run.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("run {0} refuses")]
pub(super) struct Refusal(pub(super) usize);

#[actor(crate = gritmesh_actor)]
#[derive(Serialize, Deserialize)]
pub(super) struct Journal {
    number: u64,
    left: Map<u64, u64>,
    right: Map<u64, u64>,
    list: List<u64>,
    /// Empty in every state that may be stored.
    ballast: String,
}

#[handlers(crate = gritmesh_actor)]
impl Journal {
    #[on_error(retry(attempts = 3, reminder_goes_on))]
    async fn change(&mut self, ticket: usize, ctx: &mut Context<'_>) -> Result<usize, Refusal> {
        perform(ticket, self.data().ok(), &mut |change| self.apply(change).is_ok(), ctx).await
    }

    #[on_error(accept)]
    async fn attempt(&mut self, ticket: usize, ctx: &mut Context<'_>) -> Result<usize, Refusal> {
        self.change(ticket, ctx).await
    }

    #[query]
    async fn look(&self, ticket: usize, ctx: &mut Context<'_>) -> Result<usize, Refusal> {
        perform(ticket, self.data().ok(), &mut |_| true, ctx).await
    }

    async fn deactivate(&mut self, ctx: &mut Context<'_>) {
        leave(self.data().ok(), ctx).await;
        self.number = u64::MAX;
    }
}

impl Journal {
    fn data(&self) -> Result<Data, StateError> {
        let read =
            |map: &Map<u64, u64>| map.range(.., usize::MAX).map(|entries| entries.into_iter().collect());
        let maps = [read(&self.left)?, read(&self.right)?];
        Ok(Data { number: self.number, maps, list: self.list.page(0, usize::MAX)? })
    }

    fn apply(&mut self, change: Change) -> Result<(), StateError> {
        let maps = [&mut self.left, &mut self.right];
        match change {
            Change::Set(number) => self.number = number,
            Change::Insert(map, key, value) => maps[map].insert(&key, &value)?,
            Change::Remove(map, key) => drop(maps[map].remove(&key)?),
            Change::Clear(map) => maps[map].clear()?,
            Change::Replace(map) => *maps[map] = Map::default(),
            Change::Swap => std::mem::swap(&mut self.left, &mut self.right),
            Change::Push(value) => self.list.push(&value)?,
            Change::Pop => drop(self.list.pop()?),
            Change::Reset => *self = Self::default(),
            Change::Inflate => self.ballast = "x".repeat(STATE_BYTES_MAX),
        }
        Ok(())
    }
}

impl Default for Journal {
    fn default() -> Self {
        let mut left = Map::<u64, u64>::default();
        left.insert(&0, &0).expect("numbers can be encoded");
        Self { number: 0, left, right: Map::default(), list: List::default(), ballast: String::new() }
    }
}

#[actor(volatile, crate = gritmesh_actor)]
pub(super) struct Scratch {
    data: Data,
}

#[handlers(crate = gritmesh_actor)]
impl Scratch {
    async fn activate(ctx: &mut Context<'_>) -> Result<Self, ActivationError> {
        let (shared, actor) = (model(ctx), actor_at(ctx.address()));
        {
            let model = &mut *shared.lock();
            let life = &mut model.actors[actor].life;
            model.findings.require(
                life.head.is_none() && !life.is_running,
                "an actor has two states",
                &actor,
            );
            life.is_running = true;
        }
        if linger(ctx).await {
            return Err(ActivationError::new(FAULT));
        }
        shared.lock().actors[actor].life.head = Some(Arc::default());
        Ok(Self { data: Data::default() })
    }

    async fn change(&mut self, ticket: usize, ctx: &mut Context<'_>) -> Result<usize, Refusal> {
        let seen = Some(self.data.clone());
        let mut apply = |change| {
            self.data.apply(change);
            true
        };
        perform(ticket, seen, &mut apply, ctx).await
    }

    async fn deactivate(&mut self, ctx: &mut Context<'_>) {
        leave(Some(self.data.clone()), ctx).await;
    }
}

/// Runs the script of a ticket. `seen` is the state, if it could be read. `apply` returns false if a read fails.
async fn perform(
    ticket: usize,
    seen: Option<Data>,
    apply: &mut (dyn FnMut(Change) -> bool + Send),
    ctx: &Context<'_>,
) -> Result<usize, Refusal> {
    let (shared, mut effects) = (model(ctx), Effects::default());
    let invocation = ctx.invocation().and_then(<[u8]>::first_chunk).copied().map(u64::from_le_bytes);
    let start = Start { now: ctx.now(), deadline: ctx.deadline(), caller: ctx.caller(), invocation };
    let (run, mut ending) = shared.lock().handle_begin(ticket, seen.as_ref(), &start);
    let request = shared.lock().calls.tickets[ticket].request;
    // The calls of another invocation of the same script rightly take effect again. So it gets other actions.
    let is_retried = shared.lock().calls.tickets[ticket].is_retried();
    let salt = if is_retried { 0 } else { invocation.unwrap_or_else(|| ctx.random()) };
    for action in actions(request.script, salt) {
        match action {
            _ if ending == Ending::Fault => {}
            Action::Change(change) if apply(change) => effects.changes.push(change),
            Action::Change(_) => ending = Ending::Fault,
            Action::Sleep(time) => ctx.sleep(time).await,
            Action::Call(request, timeout) => {
                let ticket = shared.lock().calls.issue_in(run, request, Kind::Nested, ctx.now() + timeout);
                let answer =
                    Reference::of(ctx, request.actor).call(request.method, ticket, timeout, None).await;
                shared.lock().calls.handle_answer(ticket, &answer, None, ctx.now());
            }
            Action::Send(request) => effects.sends.push(send(run, request, ctx)),
            _ if !request.is_durable() => {}
            Action::Remind { name, script, recurs } => {
                let firing = Request { method: Method::Change, script, ..request };
                let ticket = shared.lock().calls.issue_in(run, firing, Kind::Held, Instant::ZERO);
                let once = Schedule::after(Duration::ZERO);
                let schedule = if recurs { once.every(Duration::from_millis(1)) } else { once };
                // A query gets an error. The model knows that it changes nothing.
                ctx.remind(name, schedule, ctx.this::<Journal>().change(ticket)).ok();
                effects.reminders.push((name, Some(ticket)));
            }
            Action::Cancel(name) => {
                ctx.cancel_reminder(name).ok();
                effects.reminders.push((name, None));
            }
            Action::Delete => {
                ctx.delete_self();
                effects.deletes = true;
            }
        }
    }
    shared.lock().handle_end(run, ending, effects, ctx.now());
    match ending {
        Ending::Reply | Ending::Fault => return Ok(run),
        Ending::Exceed => {
            apply(Change::Inflate);
            return Ok(run);
        }
        Ending::Refuse => {}
        Ending::GiveUp => ctx.do_not_retry(),
        Ending::Panic => resume_unwind(Box::new(FAULT)),
    }
    Err(Refusal(run))
}

/// Sends a message from a handler, and returns its ticket.
fn send(run: usize, mut request: Request, ctx: &Context<'_>) -> usize {
    let shared = model(ctx);
    let mut model = shared.lock();
    let sender = model.calls.ticket_of(run);
    let kind = if sender.request.is_durable() && !sender.is_query() { Kind::Held } else { Kind::Posted };
    if kind == Kind::Posted {
        // A repeated query rightly sends its message again.
        request.script ^= run as u64 * DEPTHS;
    }
    let ticket = model.calls.issue_in(run, request, kind, ctx.now());
    drop(model);
    if let Some(failure) = Reference::of(ctx, request.actor).send(request.method, ticket) {
        shared.lock().calls.handle_answer(ticket, &failure, None, ctx.now());
    }
    ticket
}

async fn leave(seen: Option<Data>, ctx: &Context<'_>) {
    model(ctx).lock().handle_deactivate(actor_at(ctx.address()), seen.as_ref());
    linger(ctx).await;
}

/// Lets `activate` or `deactivate` take time, and sometimes panic. Returns whether it must fail.
async fn linger(ctx: &Context<'_>) -> bool {
    ctx.sleep(Duration::from_millis((ctx.random() % 12).saturating_sub(5))).await;
    let shared = model(ctx);
    let mut model = shared.lock();
    model.actors[actor_at(ctx.address())].life.is_running = false;
    if model.is_unlucky(3.0) {
        resume_unwind(Box::new(FAULT));
    }
    model.is_unlucky(5.0)
}

fn model(ctx: &Context<'_>) -> SharedModel {
    ctx.resource().expect("the host provides the model")
}

/// A typed reference to an actor of either type.
pub(super) enum Reference {
    Journal(JournalRef),
    Scratch(ScratchRef),
}

impl Reference {
    pub(super) fn new(host: Arc<dyn Host>, actor: usize) -> Self {
        match actor < DURABLE {
            true => Self::Journal(ActorRef::<Journal>::new(host, address(actor), Chain::EMPTY).into()),
            false => Self::Scratch(ActorRef::<Scratch>::new(host, address(actor), Chain::EMPTY).into()),
        }
    }

    fn of(ctx: &Context<'_>, actor: usize) -> Self {
        match actor < DURABLE {
            true => Self::Journal(ctx.actor::<Journal>(&actor.to_string())),
            false => Self::Scratch(ctx.actor::<Scratch>(&actor.to_string())),
        }
    }

    pub(super) async fn call(
        &self,
        method: Method,
        ticket: usize,
        timeout: Duration,
        key: Option<u64>,
    ) -> Answer {
        let outcome = match (self, method) {
            (Self::Scratch(actor), _) => actor.change(ticket).deadline(timeout).await,
            (Self::Journal(actor), Method::Attempt) => {
                keyed(actor.attempt(ticket), key).deadline(timeout).await
            }
            (Self::Journal(actor), Method::Look) => keyed(actor.look(ticket), key).deadline(timeout).await,
            (Self::Journal(actor), _) => keyed(actor.change(ticket), key).deadline(timeout).await,
        };
        match outcome {
            Ok(run) => Answer::Reply(run),
            Err(CallError::Failed(Refusal(run))) => Answer::Refusal(run),
            Err(error) => Answer::Failure(error.code(), error.to_string()),
        }
    }

    /// Sends a message. Returns the failure, if there is one.
    pub(super) fn send(&self, method: Method, ticket: usize) -> Option<Answer> {
        let sent = match (self, method) {
            (Self::Scratch(actor), _) => actor.change(ticket).send(),
            (Self::Journal(actor), Method::Attempt) => actor.attempt(ticket).send(),
            (Self::Journal(actor), Method::Look) => actor.look(ticket).send(),
            (Self::Journal(actor), _) => actor.change(ticket).send(),
        };
        sent.err().map(|error| Answer::Failure(error.code(), error.to_string()))
    }
}

fn keyed<A: Handler<M> + Durable, M: Message>(call: Call<'_, A, M>, key: Option<u64>) -> Call<'_, A, M> {
    match key {
        Some(key) => call.key(key.to_le_bytes()),
        None => call,
    }
}
