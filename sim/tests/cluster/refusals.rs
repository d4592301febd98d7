//! Messages and reminders that their handlers refuse: how they are retried, and what the application learns.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gritmesh_actor::{
    CallError, Consequence, Context, FailedMessage, Registry, ReminderError, Schedule, TerminalError, actor,
    codec, handlers,
};
use gritmesh_core::DynamicCall;
use gritmesh_runtime::{ActorAddress, BoxFuture};
use gritmesh_sim::Sim;
use serde::{Deserialize, Serialize};

/// A service outside of the cluster that the handlers of payments call.
#[derive(Default)]
struct Bank {
    is_open: AtomicBool,
    /// The invocation id of each run of the handler `renew`.
    requests: Mutex<Vec<Vec<u8>>>,
}

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
enum Declined {
    #[error("the card is blocked")]
    Blocked,
    #[error("the bank is closed")]
    Closed,
}

impl TerminalError for Declined {
    fn is_terminal(&self) -> bool {
        matches!(self, Self::Blocked)
    }
}

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Payment {
    renewed: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Payment {
    async fn order(&mut self, to: String, is_blocked: bool, ctx: &mut Context<'_>) -> Result<(), CallError> {
        ctx.actor::<Self>(&to).charge(is_blocked).send()
    }

    async fn order_later(&mut self, is_blocked: bool, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
        let soon = Schedule::after(Duration::from_secs(1));
        ctx.remind("charge", soon, ctx.this::<Self>().charge(is_blocked))
    }

    #[on_error(retry(age = "1m", backoff = "4s", backoff_max = "4s"))]
    fn charge(&mut self, is_blocked: bool) -> Result<(), Declined> {
        Err(if is_blocked { Declined::Blocked } else { Declined::Closed })
    }

    async fn subscribe(&mut self, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
        let schedule = Schedule::after(Duration::from_secs(1)).every(Duration::from_secs(2));
        ctx.remind("renew", schedule, ctx.this::<Self>().renew())
    }

    #[on_error(retry(backoff = "15s", reminder_goes_on))]
    async fn renew(&mut self, ctx: &mut Context<'_>) -> Result<(), Declined> {
        let bank = ctx.resource::<Bank>().expect("the test provides the bank");
        let invocation = ctx.invocation().expect("a payment is durable").to_vec();
        bank.requests.lock().unwrap().push(invocation);
        if !bank.is_open.load(Ordering::Relaxed) {
            return Err(Declined::Closed);
        }
        self.renewed += 1;
        Ok(())
    }

    #[query]
    fn renewed(&self) -> u64 {
        self.renewed
    }
}

/// The id of the shipment for each run of a handler that calls the carrier.
#[derive(Default)]
struct Carrier(Mutex<Vec<String>>);

impl Carrier {
    fn runs(&self, id: &str) -> usize {
        self.0.lock().unwrap().iter().filter(|run| *run == id).count()
    }
}

/// Calls the carrier, and waits for its answer.
fn call_carrier(seconds: u64, ctx: &Context<'_>) -> BoxFuture<()> {
    let carrier = ctx.resource::<Carrier>().expect("the test provides the carrier");
    carrier.0.lock().unwrap().push(ctx.address().id().to_owned());
    ctx.sleep(Duration::from_secs(seconds))
}

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Shipment {
    is_closed: bool,
}

#[handlers(crate = gritmesh_actor)]
impl Shipment {
    async fn request_booking(&mut self, to: String, ctx: &mut Context<'_>) -> Result<(), CallError> {
        ctx.actor::<Self>(&to).book().send()?;
        ctx.actor::<Self>(&to).close_file().send()
    }

    async fn book_later(&mut self, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
        ctx.remind("book", Schedule::after(Duration::from_secs(1)), ctx.this::<Self>().book())
    }

    /// Takes longer than the deadline of a delivery.
    #[on_error(retry = 3)]
    async fn book(&mut self, ctx: &mut Context<'_>) -> Result<(), Declined> {
        call_carrier(35, ctx).await;
        Err(Declined::Closed)
    }

    async fn request_tracking(&mut self, to: String, ctx: &mut Context<'_>) -> Result<(), CallError> {
        ctx.actor::<Self>(&to).track().send()
    }

    /// Takes so long that the sender sends its message twice more.
    #[on_error(retry(attempts = 2, backoff = "1m", backoff_max = "1m"))]
    async fn track(&mut self, ctx: &mut Context<'_>) -> Result<(), Declined> {
        call_carrier(10, ctx).await;
        Err(Declined::Closed)
    }

    async fn request_loading(&mut self, to: String, ctx: &mut Context<'_>) -> Result<(), CallError> {
        ctx.actor::<Self>(&to).load_truck().send()
    }

    async fn load_later(&mut self, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
        ctx.remind("load", Schedule::after(Duration::from_secs(1)), ctx.this::<Self>().load_truck())
    }

    /// Calls another actor after the deadline of its delivery.
    async fn load_truck(&mut self, ctx: &mut Context<'_>) -> Result<(), CallError> {
        call_carrier(40, ctx).await;
        let file = ctx.actor::<Self>(&format!("file of {}", ctx.address().id()));
        file.close_file().await?;
        self.is_closed = ctx.deadline().is_none();
        Ok(())
    }

    async fn request_delivery(&mut self, ctx: &mut Context<'_>) -> Result<(), CallError> {
        ctx.this::<Self>().deliver().send()
    }

    async fn deliver(&mut self, ctx: &mut Context<'_>) {
        call_carrier(20, ctx).await;
        self.is_closed = true;
    }

    async fn close_file(&mut self) {
        self.is_closed = true;
    }

    #[query]
    fn is_closed(&self) -> bool {
        self.is_closed
    }
}

/// A cluster for shipments. It has one node, because a new leader would restart the retries.
fn shipments() -> (Sim, Arc<Carrier>) {
    let carrier = Arc::new(Carrier::default());
    (Sim::new(7).nodes(1).register::<Shipment>().provide(Arc::clone(&carrier)).start(), carrier)
}

fn letters_of_shipments(sim: &Sim, method: &str) -> u64 {
    let labels = format!("code=\"actor_error\",actor_type=\"shipment\",method=\"{method}\"");
    total(sim, &format!("gritmesh_dead_letters_total{{{labels}}}"))
}

/// Sends messages to the payments 0 to 11: from other actors, from outside, and by reminders. The cards of the even
/// ones are blocked.
fn charge_twelve_payments(sim: &mut Sim) {
    for id in 0..12 {
        let (name, is_blocked) = (format!("payment{id}"), id % 2 == 0);
        match id {
            0..8 => {
                // Some of the messages go to other nodes.
                let order = sim.actor::<Payment>(&format!("order{id}"));
                sim.block_on(async { order.order(name, is_blocked).await }).unwrap().unwrap();
            }
            8..10 => {
                let address = ActorAddress::new("payment", &name).unwrap();
                let (method, arguments) = ("charge".to_owned(), codec::encode(&(is_blocked,)).unwrap());
                let (timeout, key, principal) = (None, None, None);
                let call = DynamicCall { address, method, arguments, timeout, key, principal };
                let node = Arc::clone(sim.node(0).unwrap());
                sim.block_on(async { node.send_durably(call, Duration::ZERO).await }).unwrap().unwrap();
            }
            _ => {
                let payment = sim.actor::<Payment>(&name);
                sim.block_on(async { payment.order_later(is_blocked).await }).unwrap().unwrap();
            }
        }
    }
}

/// The sum of a metric over all nodes.
pub(super) fn total(sim: &Sim, metric: &str) -> u64 {
    let of_node = |text: String| -> u64 {
        let line = text.lines().find_map(|line| line.strip_prefix(metric)?.strip_prefix(' '));
        line.map_or(0, |count| count.parse().expect("it is a number"))
    };
    sim.running().map(|(_, node)| of_node(node.metrics_text())).sum()
}

#[test]
fn a_message_that_repeats_the_key_of_a_failed_call_is_reported_once() {
    let mut sim = Sim::new(5).register::<Payment>().start();
    let node = Arc::clone(sim.node(0).unwrap());
    let charge = || DynamicCall {
        address: ActorAddress::new("payment", "blocked").unwrap(),
        method: "charge".to_owned(),
        arguments: codec::encode(&(true,)).unwrap(),
        timeout: None,
        key: Some("order 1".to_owned()),
        principal: None,
    };
    let letters =
        "gritmesh_dead_letters_total{code=\"actor_error\",actor_type=\"payment\",method=\"charge\"}";
    sim.block_on(node.send_durably(charge(), Duration::from_secs(5))).unwrap().unwrap();
    sim.block_on(node.call_dynamic(charge())).unwrap().unwrap_err();
    assert_eq!(total(&sim, letters), 0, "the caller has learned of the failure");
    sim.advance(Duration::from_secs(20));
    assert_eq!(total(&sim, letters), 1);
}

#[test]
fn a_message_is_retried_up_to_its_age_and_a_terminal_error_ends_it_at_once() {
    let reports = Arc::new(Mutex::new(Vec::<FailedMessage>::new()));
    let mut types = Registry::new().with::<Payment>();
    let kept = Arc::clone(&reports);
    types.on_failed_message(move |message| {
        let kept = Arc::clone(&kept);
        async move { kept.lock().unwrap().push(message) }
    });
    let mut sim = Sim::new(5).types(types).start();
    // New leaders would restart the retries, so all shards first move to their final nodes.
    sim.advance(Duration::from_secs(20));
    charge_twelve_payments(&mut sim);
    sim.advance(Duration::from_secs(90));
    let reports = reports.lock().unwrap();
    for id in 0..12 {
        let name = format!("payment{id}");
        let of_message: Vec<&FailedMessage> = reports.iter().filter(|of| of.actor.id() == name).collect();
        let (last, refusals) = of_message.split_last().expect("the message has failed");
        assert_eq!((last.consequence, &*last.method), (Consequence::DeadLetter, "charge"), "{name}");
        assert!(refusals.iter().all(|refusal| refusal.consequence == Consequence::Retry), "{name}");
        // Within a minute, 15 attempts fit at intervals of 4 s. Each interval may be an eighth longer, and the first
        // one even longer, because the message must be read from the disk.
        let expected = if id % 2 == 0 { 0..=0 } else { 12..=15 };
        assert!(expected.contains(&refusals.len()), "{name}: {} refusals", refusals.len());
    }
    let labels = "actor_type=\"payment\",method=\"charge\"";
    let letters = format!("gritmesh_dead_letters_total{{code=\"actor_error\",{labels}}}");
    assert_eq!(total(&sim, &letters), 12);
    let refused = reports.iter().filter(|report| report.consequence == Consequence::Retry).count();
    assert_eq!(total(&sim, &format!("gritmesh_refused_messages_total{{{labels}}}")), refused as u64);
}

#[test]
fn refusals_after_the_deadline_count_as_attempts() {
    let (mut sim, carrier) = shipments();
    let [sender, told, reminded] = ["sender", "told", "reminded"].map(|id| sim.actor::<Shipment>(id));
    sim.block_on(async { sender.request_booking("told".to_owned()).await }).unwrap().unwrap();
    sim.block_on(async { reminded.book_later().await }).unwrap().unwrap();
    sim.advance(Duration::from_secs(150));
    assert_eq!((carrier.runs("told"), carrier.runs("reminded")), (3, 3));
    assert_eq!(letters_of_shipments(&sim, "book"), 2);
    assert!(sim.block_on(async { told.is_closed().await }).unwrap().unwrap(), "the next message has run");
}

#[test]
fn a_slow_handler_of_a_message_or_reminder_has_no_deadline_and_can_call() {
    let (mut sim, carrier) = shipments();
    let [sender, reminded] = ["sender", "reminded"].map(|id| sim.actor::<Shipment>(id));
    sim.block_on(async { sender.request_loading("told".to_owned()).await }).unwrap().unwrap();
    sim.block_on(async { reminded.load_later().await }).unwrap().unwrap();
    sim.advance(Duration::from_secs(60));
    for id in ["file of told", "file of reminded", "told", "reminded"] {
        let shipment = sim.actor::<Shipment>(id);
        assert!(sim.block_on(async { shipment.is_closed().await }).unwrap().unwrap(), "{id}");
    }
    assert_eq!((carrier.runs("told"), carrier.runs("reminded")), (1, 1));
}

#[test]
fn a_message_that_is_sent_again_while_its_handler_runs_waits_for_its_backoff() {
    let (mut sim, carrier) = shipments();
    let sender = sim.actor::<Shipment>("sender");
    sim.block_on(async { sender.request_tracking("told".to_owned()).await }).unwrap().unwrap();
    sim.advance(Duration::from_secs(65));
    assert_eq!((carrier.runs("told"), letters_of_shipments(&sim, "track")), (1, 0));
    sim.advance(Duration::from_secs(35));
    assert_eq!((carrier.runs("told"), letters_of_shipments(&sim, "track")), (2, 1));
}

#[test]
fn a_drain_waits_for_long_handlers_and_runs_none_of_them_twice() {
    let carrier = Arc::new(Carrier::default());
    let mut sim = Sim::new(7).nodes(3).register::<Shipment>().provide(Arc::clone(&carrier)).start();
    let ids: Vec<String> = (0..12).map(|number| number.to_string()).collect();
    for id in &ids {
        let shipment = sim.actor::<Shipment>(id);
        sim.block_on(async { shipment.request_delivery().await }).unwrap().unwrap();
    }
    sim.advance(Duration::from_secs(1));
    let node = Arc::clone(sim.node(1).unwrap());
    let began = sim.now();
    assert!(sim.block_on(async { node.drain().await }).unwrap());
    assert!(sim.now() - began > Duration::from_secs(10), "no handler has run on the node");
    sim.advance(Duration::from_secs(30));
    for id in &ids {
        let shipment = sim.actor::<Shipment>(id);
        assert!(sim.block_on(async { shipment.is_closed().await }).unwrap().unwrap(), "shipment {id}");
        assert_eq!(carrier.runs(id), 1, "runs of shipment {id}");
    }
}

#[test]
fn a_recurring_reminder_goes_on_while_one_of_its_firings_is_retried() {
    let bank = Arc::new(Bank::default());
    let mut sim = Sim::new(6).register::<Payment>().provide(Arc::clone(&bank)).start();
    // While shards move, reminders may fire late.
    sim.advance(Duration::from_secs(20));
    let payment = sim.actor::<Payment>("a");
    sim.block_on(async { payment.subscribe().await }).unwrap().unwrap();
    sim.advance(Duration::from_millis(1_500));
    assert_eq!(bank.requests.lock().unwrap().len(), 1, "the bank is closed at the first time");
    bank.is_open.store(true, Ordering::Relaxed);
    sim.advance(Duration::from_secs(6));
    let renewed = |sim: &mut Sim| sim.block_on(async { payment.renewed().await }).unwrap().unwrap();
    assert_eq!(renewed(&mut sim), 3, "the next three times are not delayed");
    sim.advance(Duration::from_secs(12));
    let requests = bank.requests.lock().unwrap().clone();
    let of_first = requests.iter().filter(|request| **request == requests[0]).count();
    assert_eq!(of_first, 2, "the refused firing has run again, as the same invocation");
    assert_eq!(renewed(&mut sim), requests.len() as u64 - 1);
}
