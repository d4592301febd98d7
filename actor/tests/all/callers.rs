//! Tests of [`Context::caller`], and of internal methods, which only some callers may call.

use std::sync::Arc;

use futures::channel::oneshot;
use gritmesh_actor::{
    Caller, Chain, Context, EncodedPayload, Envelope, Header, Host, InvocationSource, Registry, ReplyTo,
    actor, codec, handlers, take_replay_mark,
};
use gritmesh_runtime::{Failure, FailureCode};
use serde::{Deserialize, Serialize};

use crate::host::LocalHost;
use crate::virtual_time::World;

#[actor(volatile, crate = gritmesh_actor)]
#[derive(Default)]
struct Porter {
    last: String,
}

#[handlers(crate = gritmesh_actor)]
impl Porter {
    /// Records and returns the caller.
    fn ring(&mut self, ctx: &mut Context<'_>) -> String {
        self.last = text(&ctx.caller());
        self.last.clone()
    }

    async fn ring_at(&mut self, other: String, ctx: &mut Context<'_>) -> String {
        ctx.actor::<Self>(&other).ring().await.expect("the other porter answers")
    }

    async fn write_to(&mut self, other: String, ctx: &mut Context<'_>) {
        ctx.actor::<Self>(&other).ring().send().expect("the mailbox has room");
    }

    #[query]
    fn last(&self) -> String {
        self.last.clone()
    }
}

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Vault {
    opened_by: Vec<String>,
    coins: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Vault {
    /// Records and returns the caller.
    #[internal]
    #[alias("unlock")]
    fn open(&mut self, ctx: &mut Context<'_>) -> String {
        let caller = text(&ctx.caller());
        self.opened_by.push(caller.clone());
        caller
    }

    fn add_coin(&mut self) -> u64 {
        self.coins += 1;
        self.coins
    }

    async fn write_to(&mut self, porter: String, ctx: &mut Context<'_>) {
        ctx.actor::<Porter>(&porter).ring().send().expect("a step has room for a message");
    }

    /// Sends a message from a query, which makes no step.
    #[query]
    async fn write_at_once(&self, porter: String, ctx: &mut Context<'_>) {
        ctx.actor::<Porter>(&porter).ring().send().expect("a query may send a message");
    }

    #[query]
    fn opened_by(&self) -> Vec<String> {
        self.opened_by.clone()
    }
}

fn text(caller: &Caller) -> String {
    match caller {
        Caller::Actor(address) => address.to_string(),
        Caller::Outside => "outside".into(),
        Caller::Principal(client) => format!("client {client}"),
        Caller::Node => "node".into(),
    }
}

fn registry() -> Registry {
    Registry::new().with::<Porter>().with::<Vault>()
}

fn world() -> (World, Arc<LocalHost>) {
    let world = World::default();
    let host = LocalHost::new(world.clone(), world.clone(), registry());
    host.attach_store();
    (world, host)
}

/// Calls a method without parameters, as a client outside this process does.
fn call(
    host: &Arc<LocalHost>,
    address: &str,
    method: &'static str,
    change: impl FnOnce(Header) -> Header,
) -> Result<Vec<u8>, Failure> {
    let (sender, mut answer) = oneshot::channel();
    let as_host: Arc<dyn Host> = Arc::<LocalHost>::clone(host);
    let payload = EncodedPayload::new(codec::encode_no_arguments(), ReplyTo::Local(sender), as_host);
    let header = change(host.header(address, method));
    Arc::clone(host).submit(Envelope { header, payload: Box::new(payload) });
    answer.try_recv().unwrap().expect("an idle actor answers at once")
}

fn call_from(
    caller: Caller,
    host: &Arc<LocalHost>,
    address: &str,
    method: &'static str,
) -> Result<Vec<u8>, Failure> {
    call(host, address, method, |header| header.with_chain(Chain::sent_by(caller)))
}

fn encoded(text: &str) -> Result<Vec<u8>, Failure> {
    Ok(codec::encode(text).unwrap())
}

#[test]
fn a_handler_knows_who_called() {
    let (world, host) = world();
    let porter = host.actor::<Porter>("a");
    let rung = world.block_on(async move { (porter.ring().await, porter.ring_at("b".into()).await) });
    assert_eq!(rung, (Ok("node".into()), Ok("porter/a".into())));
    assert_eq!(call_from(Caller::Outside, &host, "porter/a", "ring"), encoded("outside"));
    let (porter, receiver) = (host.actor::<Porter>("a"), host.actor::<Porter>("c"));
    let written = world.block_on(async move {
        porter.write_to("c".into()).await.unwrap();
        receiver.last().await
    });
    assert_eq!(written, Ok("porter/a".into()), "a message has a sender, too");
}

#[test]
fn messages_and_reminders_of_durable_actors_name_them() {
    let (world, host) = world();
    let message = InvocationSource::Message {
        from: "vault/b".parse().unwrap(),
        sequence: 1,
        id: [0; 32],
        refusals: 0,
        held_from: 1,
        log_index: 0,
        arguments: None,
    };
    let reminder = InvocationSource::Reminder {
        name: "r".into(),
        due_unix_ms: 1,
        set_by: [0; 32],
        skip: false,
        refusals: 0,
    };
    for origin in [message, reminder] {
        assert_eq!(call(&host, "vault/a", "open", |header| header.with_origin(origin)), Ok(vec![]));
    }
    let vault = host.actor::<Vault>("a");
    let opened_by = world.block_on(async move { vault.opened_by().await });
    assert_eq!(opened_by, Ok(vec!["vault/b".into(), "vault/a".into()]));

    let (vault, porter) = (host.actor::<Vault>("a"), host.actor::<Porter>("p"));
    let written = world.block_on(async move {
        vault.write_to("q".into()).await.unwrap();
        vault.write_at_once("p".into()).await.unwrap();
        porter.last().await
    });
    assert_eq!(written, Ok("vault/a".into()));
    let sent = host.store().take_outbox();
    assert_eq!((sent.len(), sent[0].from.to_string()), (1, "vault/a".into()));
}

/// Such work arrives if it was queued for a durable activation when a build made the type volatile.
#[test]
fn a_volatile_actor_refuses_reminders_and_stored_messages_from_outside() {
    let (world, host) = world();
    let (name, key) = ("m".into(), b"k".as_slice().into());
    let message = InvocationSource::Outside { name, key, request: None, refusals: 0, principal: None };
    let (name, set_by) = ("r".into(), [0; 32]);
    let reminder = InvocationSource::Reminder { name, due_unix_ms: 1, set_by, skip: false, refusals: 0 };
    for origin in [message, reminder] {
        let refused = call(&host, "porter/a", "ring", |header| header.with_origin(origin)).unwrap_err();
        assert!(
            refused.code == FailureCode::UnknownMethod && refused.detail.contains("volatile"),
            "{refused}"
        );
    }
    let porter = host.actor::<Porter>("a");
    assert_eq!(world.block_on(async move { porter.last().await }), Ok(String::new()));
}

#[test]
fn an_internal_method_cannot_be_called_from_outside() {
    let (world, host) = world();
    for method in ["open", "unlock"] {
        let refused = call_from(Caller::Outside, &host, "vault/a", method).unwrap_err();
        let detail =
            "method `open` of type `vault` is internal: only actors and code next to a node can call it";
        assert_eq!((refused.code, refused.detail.as_str()), (FailureCode::UnknownMethod, detail));
        assert!(host.activation("vault/a").is_none());
    }
    let unknown = call_from(Caller::Outside, &host, "vault/a", "close").unwrap_err();
    assert!(unknown.detail.contains("it has: open (internal), add_coin"), "{}", unknown.detail);
    let vault = host.actor::<Vault>("a");
    assert_eq!(world.block_on(async move { vault.open().await }), Ok("node".into()));
    let sender = Caller::Actor("vault/b".parse().unwrap());
    assert_eq!(call_from(sender, &host, "vault/a", "open"), encoded("vault/b"));
    assert_eq!(host.store().steps("vault/a"), 2, "a refused call makes no step");
}

#[test]
fn a_schema_marks_internal_methods() {
    let schema = registry().schema();
    let methods = &schema.types["vault"].methods;
    let internal: Vec<_> = methods.iter().filter(|(_, method)| method.internal).collect();
    assert_eq!(internal.len(), 1);
    let shown = serde_json::to_value(&schema).unwrap();
    assert_eq!(shown["vault"]["methods"]["open"]["internal"], true);
    assert_eq!(shown["vault"]["methods"]["add_coin"].get("internal"), None);
}

#[test]
fn only_callers_from_outside_learn_that_an_answer_was_recorded() {
    let (_, host) = world();
    let add = |caller| {
        let origin = InvocationSource::Keyed { key: b"k".as_slice().into(), request: None };
        let change = |header: Header| header.with_chain(Chain::sent_by(caller)).with_origin(origin);
        let mut answer = call(&host, "vault/a", "add_coin", change);
        (take_replay_mark(&mut answer), answer)
    };
    let one = || Ok(codec::encode(&1_u64).unwrap());
    assert_eq!(add(Caller::Outside), (false, one()));
    assert_eq!(add(Caller::Outside), (true, one()));
    assert_eq!(add(Caller::Node), (false, one()));
    assert_eq!(host.store().steps("vault/a"), 1);
}
