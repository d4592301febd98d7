//! The actors and the operator of the drills about dead letters.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{
    CallError, Caller, Consequence, Context, FailedMessage, Registry, ReminderError, Schedule, actor, codec,
    handlers,
};
use gritmesh_core::admin::{ActorCommand, ActorQuery};
use gritmesh_core::{DynamicCall, LetterStatus, MessageStatus, Node, NodeOptions};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, UnixTime};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::cluster::Sim;

/// A form that no office accepts.
pub(super) const SMUDGED: &str = "smudged";
/// The time between two checks of a condition, and the number of checks before the condition counts as never true.
const POLL: Duration = Duration::from_millis(200);
const POLLS: usize = 300;

/// The number of times that the method `renew` has run. A refusal does not undo the count.
#[derive(Default)]
pub(super) struct Renewals(pub(super) Mutex<usize>);

/// An office that files forms only while it is open.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Office {
    is_open: bool,
    /// Each form with its sender.
    filed: Vec<(String, String)>,
}

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("the form is refused")]
struct Refused;

#[derive(Debug, Serialize, Deserialize)]
enum Receipt {
    Printed,
    /// Cannot be encoded.
    #[serde(skip_serializing)]
    Blank,
}

#[handlers(crate = gritmesh_actor)]
impl Office {
    fn forward(
        &mut self,
        to: String,
        method: String,
        form: String,
        ctx: &mut Context<'_>,
    ) -> Result<(), CallError> {
        match method.as_str() {
            "file" => ctx.actor::<Self>(&to).file(form).send(),
            "stamp" => ctx.actor::<Self>(&to).stamp(form).send(),
            "hurry" => ctx.actor::<Self>(&to).hurry(form).send(),
            "stamp_number" => ctx.actor::<other_build::Office>(&to).stamp(7).send(),
            "shred" => ctx.actor::<other_build::Office>(&to).shred().send(),
            _ => ctx.actor::<Annex>(&to).store(form).send(),
        }
    }

    fn file_later(&mut self, form: String, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
        let soon = Schedule::after(Duration::from_millis(100));
        ctx.remind("later", soon, ctx.this::<Self>().file(form))
    }

    /// Sets a reminder for each form. They are all due at the same time.
    fn file_together(&mut self, forms: Vec<String>, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
        let soon = Schedule::at(UnixTime(ctx.unix_time().0 + 100));
        for form in forms {
            ctx.remind(&form, soon, ctx.this::<Self>().file(form.clone()))?;
        }
        Ok(())
    }

    fn renew_later(&mut self, recurs: bool, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
        let soon = Schedule::after(Duration::from_millis(100));
        let schedule = if recurs { soon.every(Duration::from_secs(3_600)) } else { soon };
        ctx.remind("renewal", schedule, ctx.this::<Self>().renew())
    }

    #[on_error(retry(attempts = 3, reminder_goes_on))]
    fn renew(&mut self, ctx: &mut Context<'_>) -> Result<(), Refused> {
        *ctx.resource::<Renewals>().expect("all nodes provide the count").0.lock() += 1;
        self.accept("renewal".to_owned(), &ctx.caller())
    }

    #[on_error(dead_letter)]
    fn file(&mut self, form: String, ctx: &mut Context<'_>) -> Result<(), Refused> {
        self.accept(form, &ctx.caller())
    }

    #[on_error(retry = 10000)]
    fn stamp(&mut self, form: String, ctx: &mut Context<'_>) -> Result<(), Refused> {
        self.accept(form, &ctx.caller())
    }

    #[on_error(retry(age = "3s", backoff = "1s", backoff_max = "1s"))]
    fn hurry(&mut self, form: String, ctx: &mut Context<'_>) -> Result<(), Refused> {
        self.accept(form, &ctx.caller())
    }

    fn sign(&mut self, form: String, ctx: &mut Context<'_>) -> Result<Receipt, Refused> {
        self.accept(form, &ctx.caller()).map(|()| Receipt::Blank)
    }

    fn open(&mut self) {
        self.is_open = true;
    }

    #[query]
    fn filed(&self) -> Vec<(String, String)> {
        self.filed.clone()
    }
}

impl Office {
    fn accept(&mut self, form: String, caller: &Caller) -> Result<(), Refused> {
        if !self.is_open || form == SMUDGED {
            return Err(Refused);
        }
        let sender = match caller {
            Caller::Actor(sender) => sender.to_string(),
            client => client.principal().map_or_else(|| "outside".to_owned(), ToString::to_string),
        };
        self.filed.push((form, sender));
        Ok(())
    }
}

/// A type that no node hosts.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Annex {
    forms: Vec<String>,
}

#[handlers(crate = gritmesh_actor)]
impl Annex {
    fn store(&mut self, form: String) {
        self.forms.push(form);
    }
}

mod other_build {
    use gritmesh_actor::{actor, handlers};
    use serde::{Deserialize, Serialize};

    /// An office with another parameter and a further method. No node hosts this build.
    #[actor(name = "office", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Office {
        forms: Vec<u64>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Office {
        fn stamp(&mut self, form: u64) {
            self.forms.push(form);
        }

        fn shred(&mut self) {
            self.forms.clear();
        }
    }
}

pub(super) fn office(id: &str) -> ActorAddress {
    ActorAddress::new("office", id).expect("the id is valid")
}

pub(super) fn encoded<T: Serialize>(arguments: &T) -> Vec<u8> {
    codec::encode(arguments).expect("the arguments can be encoded")
}

/// A call without a key or a principal.
pub(super) fn call_of(to: &ActorAddress, method: &str, arguments: Vec<u8>) -> DynamicCall {
    let (address, method) = (to.clone(), method.to_owned());
    DynamicCall { address, method, arguments, timeout: None, key: None, principal: None }
}

pub(super) fn same<T: Debug + PartialEq>(what: &str, found: &T, expected: &T) -> Result<(), String> {
    if found == expected {
        return Ok(());
    }
    let (found, expected) = (format!("{found:?}"), format!("{expected:?}"));
    Err(format!("{what}: found {found:.300}, expected {expected:.300}"))
}

/// A cluster of offices, and its operator.
pub(super) struct LetterCluster {
    pub(super) sim: Sim,
    /// The failed messages that the nodes have reported to the application.
    pub(super) reports: Arc<Mutex<Vec<FailedMessage>>>,
    /// While this is locked, the application takes no further reports.
    pub(super) busy: Arc<futures::lock::Mutex<()>>,
    pub(super) renewals: Arc<Renewals>,
    /// The number of requests so far. It chooses the node of the next one, and makes its key.
    requests: usize,
}

impl LetterCluster {
    /// Starts a cluster with short backoffs.
    pub(super) fn start(seed: u64, nodes: u16, mut options: NodeOptions) -> Self {
        options.limits.shard.backoff.min = Duration::from_millis(100);
        options.limits.shard.backoff.max = Duration::from_millis(500);
        options.limits.shard.backoff.route_max = Duration::from_millis(500);
        let reports = Arc::new(Mutex::new(Vec::<FailedMessage>::new()));
        let busy = Arc::new(futures::lock::Mutex::new(()));
        let (kept, waited) = (Arc::clone(&reports), Arc::clone(&busy));
        let mut types = Registry::new().with::<Office>();
        types.on_failed_message(move |message| {
            let (kept, waited) = (Arc::clone(&kept), Arc::clone(&waited));
            async move {
                drop(waited.lock().await);
                kept.lock().push(message);
            }
        });
        let renewals = Arc::new(Renewals::default());
        types.provide(Arc::clone(&renewals));
        let sim = Sim::new(seed).nodes(nodes).types(types).node_options(options).start();
        Self { sim, reports, busy, renewals, requests: 0 }
    }

    pub(super) fn node(&self, node: u16) -> Arc<Node> {
        Arc::clone(self.sim.node(node).expect("all nodes run"))
    }

    /// Restarts a node, and waits until the cluster is ready.
    pub(super) fn restart(&mut self, node: u16) -> Result<(), String> {
        self.sim.restart(node);
        same(
            "whether the cluster is ready",
            &self.sim.run_until(Duration::from_secs(60), Sim::is_ready),
            &true,
        )
    }

    /// The node that leads the shard of an actor, as far as the first node knows.
    pub(super) fn leader(&self, actor: &ActorAddress) -> Option<u16> {
        self.node(0).locate(actor)?.name.get(1..)?.parse().ok()
    }

    /// Makes a request, and repeats it while it fails for a passing reason.
    pub(super) fn request<T>(
        &mut self,
        request: impl AsyncFn(&Node) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.requests += 1;
        let node = self.node((self.requests % usize::from(self.sim.len())) as u16);
        let mut result = self.sim.block_on(request(&node)).expect("a request ends");
        for _ in 0..POLLS {
            if !result.as_ref().is_err_and(|it| it.code.is_retryable() || it.code == FailureCode::Unknown) {
                break;
            }
            self.sim.advance(POLL);
            result = self.sim.block_on(request(&node)).expect("a request ends");
        }
        result
    }

    /// Lets time pass until `look` finds something.
    pub(super) fn until<T>(
        &mut self,
        what: &str,
        mut look: impl FnMut(&mut Self) -> Result<Option<T>, String>,
    ) -> Result<T, String> {
        for _ in 0..POLLS {
            if let Some(found) = look(self).map_err(|wrong| format!("until {what}: {wrong}"))? {
                return Ok(found);
            }
            self.sim.advance(POLL);
        }
        Err(format!("this does not happen: {what}"))
    }

    /// Calls a method once.
    pub(super) fn call(&mut self, to: &ActorAddress, method: &str, arguments: Vec<u8>) -> Result<(), String> {
        let call =
            DynamicCall { key: Some(format!("call {}", self.requests)), ..call_of(to, method, arguments) };
        let result = self.request(async |node: &Node| node.call_keyed(call.clone()).await.result);
        result.map(drop).map_err(|failure| format!("{method} of {to}: {failure}"))
    }

    pub(super) fn open(&mut self, office: &ActorAddress) -> Result<(), String> {
        self.call(office, "open", codec::encode_no_arguments())
    }

    /// Lets an office send a form.
    pub(super) fn forward(
        &mut self,
        from: &ActorAddress,
        to: &ActorAddress,
        method: &str,
        form: &str,
    ) -> Result<(), String> {
        self.call(from, "forward", encoded(&(to.id(), method, form)))
    }

    /// Sends a message from outside.
    pub(super) fn send(&mut self, message: DynamicCall, key: &str) -> Result<(), String> {
        let message = DynamicCall { key: Some(key.to_owned()), ..message };
        let result =
            self.request(async |node: &Node| node.send_durably(message.clone(), Duration::ZERO).await);
        result.map(drop).map_err(|failure| format!("the message with the key {key}: {failure}"))
    }

    pub(super) fn try_command(
        &mut self,
        actor: &ActorAddress,
        command: &ActorCommand,
    ) -> Result<(), FailureCode> {
        self.request(async |node: &Node| node.administer(actor, command.clone()).await).map_err(|it| it.code)
    }

    pub(super) fn command(&mut self, actor: &ActorAddress, command: &ActorCommand) -> Result<(), String> {
        self.try_command(actor, command)
            .map_err(|code| format!("{command:?} for {actor} fails with {code:?}"))
    }

    /// The forms that an office has filed, each with its sender.
    pub(super) fn filed(&mut self, office: &ActorAddress) -> Result<Vec<(String, String)>, String> {
        let call = call_of(office, "filed", codec::encode_no_arguments());
        let result = self.request(async |node: &Node| node.call_keyed(call.clone()).await.result);
        let answer = result.map_err(|failure| format!("the forms of {office}: {failure}"))?;
        codec::decode(&answer).map_err(|error| error.to_string())
    }

    pub(super) fn letters(&mut self, actor: &ActorAddress) -> Result<Vec<LetterStatus>, String> {
        let result = self.request(async |node: &Node| {
            node.ask_about::<Vec<LetterStatus>>(actor, ActorQuery::Letters, None).await
        });
        result.map_err(|failure| format!("the letters of {actor}: {failure}"))
    }

    /// Waits until an actor has this number of dead letters.
    pub(super) fn await_letters(
        &mut self,
        actor: &ActorAddress,
        count: usize,
    ) -> Result<Vec<LetterStatus>, String> {
        self.until(&format!("{actor} has {count} dead letters"), |offices| {
            let letters = offices.letters(actor)?;
            Ok((letters.len() == count).then_some(letters))
        })
    }

    pub(super) fn message(
        &mut self,
        actor: &ActorAddress,
        letter: &LetterStatus,
    ) -> Result<MessageStatus, String> {
        let result = self.request(async |node: &Node| node.message_of_letter(actor, letter).await);
        result.map_err(|failure| format!("the message of {letter:?}: {failure}"))
    }

    pub(super) fn replay(
        &mut self,
        actor: &ActorAddress,
        (letter, message): (&LetterStatus, &MessageStatus),
        attempt: u32,
    ) -> Result<(), FailureCode> {
        let result = self
            .request(async |node: &Node| node.replay_letter(actor, letter, message.clone(), attempt).await);
        result.map(drop).map_err(|failure| failure.code)
    }

    /// The number of an actor's failed messages that the application knows with this consequence.
    pub(super) fn reported(&self, actor: &ActorAddress, consequence: Consequence) -> usize {
        self.reports.lock().iter().filter(|it| it.actor == *actor && it.consequence == consequence).count()
    }

    /// Waits until the application has learned of at least this many dead letters of an actor.
    pub(super) fn await_reports(&mut self, actor: &ActorAddress, count: usize) -> Result<(), String> {
        self.until(&format!("the application learns of {count} dead letters of {actor}"), |offices| {
            Ok((offices.reported(actor, Consequence::DeadLetter) >= count).then_some(()))
        })
    }

    /// The sum of all counters whose name and labels contain all these parts, over all nodes.
    pub(super) fn counted(&self, parts: &[&str]) -> usize {
        let of_node = |text: String| -> usize {
            let lines = text.lines().filter(|line| parts.iter().all(|part| line.contains(*part)));
            lines.filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok()).sum()
        };
        self.sim.running().map(|(_, node)| of_node(node.metrics_text())).sum()
    }
}
