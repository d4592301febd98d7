//! The clients of the node, and its delivery of messages and reminders. A delivery may be repeated at any time, may
//! overtake others, and may claim any number of earlier refusals.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use gritmesh_actor::{
    Caller, Chain, EncodedPayload, Envelope, Header, Host, InvocationSource, Outgoing, ReplyTo, codec,
    take_replay_mark,
};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Rng};

use super::actors::{Reference, Refusal};
use super::calls::{Answer, Kind};
use super::head::{id, ticket_in};
use super::host::LoneHost;
use super::model::Model;
use super::script::{ACTORS, DEPTHS, DURABLE, Method, Request, address, draw_script, draw_timeout, pick};

pub(super) struct Clients {
    rng: Rng,
    host: Arc<LoneHost>,
    /// The references live for the whole run, so the activations that they cache become outdated.
    references: Vec<Arc<Reference>>,
    /// The requests that have an idempotency key.
    keyed: Vec<Request>,
    deliveries: Vec<(Request, InvocationSource)>,
    /// The number of messages from each sender to each receiver.
    sequences: BTreeMap<(ActorAddress, usize), u64>,
}

impl Clients {
    pub(super) fn new(rng: Rng, host: &Arc<LoneHost>) -> Self {
        let reference = |actor| Arc::new(Reference::new(Arc::<LoneHost>::clone(host), actor));
        let (keyed, deliveries, sequences) = Default::default();
        let references = (0..ACTORS).map(reference).collect();
        Self { rng, host: Arc::clone(host), references, keyed, deliveries, sequences }
    }

    /// Makes a call or sends a message.
    pub(super) fn call(&mut self) {
        let (depth, timeout) = (self.rng.below(DEPTHS), draw_timeout(&mut self.rng));
        let (mut request, mut kind) = (Request::draw(&mut self.rng, depth), Kind::Call);
        match self.rng.below(40) {
            0..=4 => return self.send(request),
            5..=10 if !self.keyed.is_empty() => {
                let recent = &self.keyed[self.keyed.len().saturating_sub(3)..];
                (request, kind) = (pick(&mut self.rng, recent), Kind::Keyed);
            }
            _ if !request.is_durable() => {}
            11..=18 => {
                self.keyed.push(request);
                kind = Kind::Keyed;
            }
            19..=21 => {
                let (name, key) = ("message".into(), request.script.to_le_bytes().into());
                let origin =
                    InvocationSource::Outside { name, key, request: None, refusals: 0, principal: None };
                return self.deliveries.push((request, origin));
            }
            22 => request.method = Method::Delete,
            _ => {}
        }
        if request.method == Method::Delete || self.rng.chance(0.4) {
            // A call from another node may have spent all its time on the way.
            let timeout = if self.rng.chance(0.05) { Duration::ZERO } else { timeout };
            let key = (kind == Kind::Keyed).then(|| request.script.to_le_bytes().into());
            let header = self.header(request, timeout).with_chain(Chain::sent_by(Caller::Outside));
            self.submit(request, kind, header.with_origin(InvocationSource::of_key(key)));
        } else {
            self.call_typed(request, kind, timeout);
        }
    }

    /// Makes a call that must succeed if no faults occur. Returns its ticket.
    pub(super) fn probe(&mut self, actor: usize) -> usize {
        let request = Request { actor, method: Method::Change, script: draw_script(&mut self.rng, 0) };
        let method = if actor < DURABLE { Method::Look } else { Method::Change };
        self.call_typed(Request { method, ..request }, Kind::Call, Duration::from_millis(200))
    }

    fn call_typed(&self, request: Request, kind: Kind, timeout: Duration) -> usize {
        let (host, reference) = (Arc::clone(&self.host), Arc::clone(&self.references[request.actor]));
        let ticket = host.model.lock().calls.issue(request, kind, Caller::Node, host.clock().now() + timeout);
        let key = (kind == Kind::Keyed).then_some(request.script);
        let mut call = Box::pin(async move {
            let answer = reference.call(request.method, ticket, timeout, key).await;
            host.model.lock().calls.handle_answer(ticket, &answer, None, host.clock().now());
        });
        if call.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            self.host.spawn().spawn(call);
        }
        ticket
    }

    fn send(&self, request: Request) {
        let now = self.host.clock().now();
        let due = now + self.host.default_deadline();
        let ticket = self.host.model.lock().calls.issue(request, Kind::Posted, Caller::Node, due);
        let is_full = self.host.is_mailbox_full(request.actor);
        // A new reference has no cached activation, so it must look the actor up.
        let failure = match ticket % 2 {
            0 => self.references[request.actor].send(request.method, ticket),
            _ => {
                Reference::new(Arc::<LoneHost>::clone(&self.host), request.actor).send(request.method, ticket)
            }
        };
        let is_right = is_full == matches!(failure, Some(Answer::Failure(FailureCode::Overloaded, _)));
        self.host.model.lock().findings.require(
            is_right,
            "a sender is misled about the mailbox",
            &(request, &failure),
        );
        if let Some(failure) = failure {
            self.host.model.lock().calls.handle_answer(ticket, &failure, None, now);
        }
    }

    /// Fires one of the reminders of an actor. The actor does not check the time.
    pub(super) fn remind(&mut self, actor: usize) {
        let model = self.host.model.lock();
        let reminders: Vec<_> = model.actors[actor].committed.reminders.values().collect();
        if reminders.is_empty() {
            return;
        }
        let reminder = pick(&mut self.rng, &reminders);
        let (name, due_unix_ms, set_by) =
            (reminder.info.name[..].into(), reminder.info.due_unix_ms, reminder.set_by);
        let origin =
            InvocationSource::Reminder { name, due_unix_ms, set_by, skip: self.rng.chance(0.1), refusals: 0 };
        // Each due time is another request.
        let mut request = model.calls.tickets[reminder.ticket].request;
        request.script ^= due_unix_ms * DEPTHS;
        drop(model);
        self.deliveries.push((request, origin));
        self.deliver(self.deliveries.len() - 1);
    }

    pub(super) fn deliver_one(&mut self) {
        self.read_outbox();
        if self.rng.chance(0.3) {
            self.forget_processed();
        }
        if !self.deliveries.is_empty() {
            // Older deliveries are more likely, because newer ones may have to wait for them.
            let oldest = 1 + self.rng.below(self.deliveries.len() as u64);
            let at = self.rng.below(oldest);
            self.deliver(at as usize);
        }
    }

    /// Tries all deliveries, unless a caller still waits. Returns whether any are left.
    pub(super) fn deliver_all(&mut self) -> bool {
        self.read_outbox();
        self.forget_processed();
        let is_quiet = self.host.model.lock().calls.open.is_empty();
        (0..self.deliveries.len()).filter(|_| is_quiet).for_each(|at| self.deliver(at));
        !self.deliveries.is_empty()
    }

    fn forget_processed(&mut self) {
        let model = self.host.model.lock();
        self.deliveries
            .retain(|(request, origin)| !model.actors[request.actor].committed.has_processed(origin));
    }

    fn read_outbox(&mut self) {
        let outbox = std::mem::take(&mut self.host.model.lock().outbox);
        for Outgoing { from, arguments, .. } in outbox {
            let request = self.host.model.lock().calls.tickets[ticket_in(&arguments)].request;
            if !request.is_durable() {
                let header = self.header(request, self.host.default_deadline()).one_way(true);
                self.submit(request, Kind::Posted, header.with_chain(Chain::sent_by(Caller::Actor(from))));
                continue;
            }
            let sent = self.sequences.entry((from.clone(), request.actor)).or_default();
            *sent += 1;
            let (sequence, id, arguments) = (*sent, id(request.script), None);
            let origin = InvocationSource::Message {
                from,
                sequence,
                id,
                refusals: 0,
                held_from: 1,
                log_index: 0,
                arguments,
            };
            self.deliveries.push((request, origin));
        }
    }

    fn deliver(&mut self, at: usize) {
        let (request, mut origin) = self.deliveries[at].clone();
        if let InvocationSource::Outside { refusals, .. }
        | InvocationSource::Message { refusals, .. }
        | InvocationSource::Reminder { refusals, .. } = &mut origin
        {
            *refusals = pick(&mut self.rng, &[0, 0, 1, 2]);
        }
        let timeout = draw_timeout(&mut self.rng);
        self.submit(request, Kind::Delivery, self.header(request, timeout).with_origin(origin));
    }

    fn header(&self, request: Request, timeout: Duration) -> Header {
        Header::new(address(request.actor), request.method.name().into(), self.host.clock().now() + timeout)
    }

    /// Submits a request with encoded arguments.
    fn submit(&self, request: Request, kind: Kind, header: Header) {
        let (host, origin, mut model) =
            (Arc::clone(&self.host), header.origin.clone(), self.host.model.lock());
        let ticket = model.calls.issue(request, kind, header.chain.caller(), header.deadline);
        let before = model.actors[request.actor].committed.version;
        drop(model);
        let callback = move |mut result: Result<Vec<u8>, Failure>| {
            let (is_replay, model) = (take_replay_mark(&mut result), &mut *host.model.lock());
            let answer = match result {
                Ok(_) if kind == Kind::Delivery || request.method == Method::Delete => Answer::Done,
                // A marked refusal says that a message from outside is processed.
                Err(_) if kind == Kind::Delivery && is_replay => Answer::Done,
                Ok(bytes) => Answer::Reply(codec::decode(&bytes).expect("a reply is a number")),
                Err(failure) if kind != Kind::Delivery && failure.code == FailureCode::ActorError => {
                    Answer::Refusal(
                        codec::decode::<Refusal>(&failure.data).expect("it is the handler's error").0,
                    )
                }
                Err(failure) => Answer::Failure(failure.code, failure.detail),
            };
            if matches!(answer, Answer::Done) {
                check_done(model, request, &origin, before);
            }
            model.calls.handle_answer(ticket, &answer, Some(is_replay), host.clock().now());
        };
        let reply_to = if header.one_way { ReplyTo::None } else { ReplyTo::Callback(Box::new(callback)) };
        let arguments = codec::encode(&(ticket,)).expect("a number can be encoded");
        let payload = Box::new(EncodedPayload::new(arguments, reply_to, Arc::<LoneHost>::clone(&self.host)));
        Arc::clone(&self.host).submit(Envelope { header, payload });
    }
}

/// Checks the acknowledgement of a delivery, or of a deletion that was requested after the version `before`.
fn check_done(model: &Model, request: Request, origin: &InvocationSource, before: u64) {
    let head = &model.actors[request.actor].committed;
    let is_done =
        if request.method == Method::Delete { head.deleted > before } else { head.has_processed(origin) };
    model.findings.require(is_done, "an acknowledgement leaves without its commit", &(request, origin));
}

impl fmt::Debug for Clients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} tasks, deliveries {:?}", self.host.executor.tasks(), self.deliveries)
    }
}
