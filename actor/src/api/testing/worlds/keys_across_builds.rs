//! Repeats a typed call with one idempotency key while builds replace each other. The builds rename the method twice,
//! and each of them is native or sandboxed. So the actor often has another type than the reference of its caller.

use std::collections::BTreeMap;
use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor_macros::{actor, handlers};
use gritmesh_runtime::{ActorAddress, BoxFuture, Failure, FailureCode, Rng, Spawn};
use serde::{Deserialize, Serialize};

use super::inner_host::delegate_to_inner;
use super::puppet::address;
use super::scripted_guest::{describe, reply};
use crate::activation::erased::AnyActivation;
use crate::activation::host::Host;
use crate::activation::host::persistence::Persistence;
use crate::api::context::Context;
use crate::api::described::access::GuestAccess;
use crate::api::described::program::{GuestCall, GuestProgram, GuestProgress, GuestReply};
use crate::api::reference::ActorRef;
use crate::api::registry::Registry;
use crate::api::schema::TypeSchema;
use crate::api::testing::host::TestHost;
use crate::api::testing::store::TestStore;
use crate::call::caller::Caller;
use crate::call::chain::Chain;
use crate::call::codec;
use crate::call::envelope::Envelope;
use crate::call::reply_to::ReplyTo;

/// The name of the method in each generation of builds. The earlier names are its aliases, and the oldest comes first.
const NAMES: [&str; 3] = ["charge", "bill", "collect"];

const SCHEMA: &str = r#"{"durable": true, "state": {"total": "u64"},
    "methods": {"charge": {"parameters": [{"name": "price", "shape": "u64"}]}}}"#;

/// The new total, and whether an actor has made the call.
type Receipt = (u64, bool);

#[actor(name = "puppet", crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct Stall {
    total: u64,
}

#[handlers(crate = crate)]
impl Stall {
    fn charge(&mut self, price: u64, ctx: &mut Context<'_>) -> Receipt {
        add(&mut self.total, price, &ctx.caller())
    }
}

#[actor(name = "puppet", crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct Shop {
    total: u64,
}

#[handlers(crate = crate)]
impl Shop {
    #[alias("charge")]
    fn bill(&mut self, price: u64, ctx: &mut Context<'_>) -> Receipt {
        add(&mut self.total, price, &ctx.caller())
    }
}

#[actor(name = "puppet", crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct Market {
    total: u64,
}

#[handlers(crate = crate)]
impl Market {
    #[alias("charge", "bill")]
    fn collect(&mut self, price: u64, ctx: &mut Context<'_>) -> Receipt {
        add(&mut self.total, price, &ctx.caller())
    }
}

fn add(total: &mut u64, price: u64, caller: &Caller) -> Receipt {
    *total += price;
    (*total, matches!(caller, Caller::Actor(_)))
}

/// The program of the sandboxed builds.
struct Program;

impl GuestProgram for Program {
    fn start(&self, call: GuestCall, access: GuestAccess) -> BoxFuture<GuestProgress> {
        let arguments: Vec<u64> = codec::decode(&call.arguments).expect("the argument is a number");
        let mut fields: BTreeMap<String, u64> =
            access.fields().map(|it| codec::decode(it).expect("the fields can be read")).unwrap_or_default();
        let receipt = add(fields.entry("total".to_owned()).or_default(), arguments[0], &access.caller());
        let answer = Ok(codec::encode(&receipt).expect("a receipt can be encoded"));
        let end =
            GuestReply { answer, ..reply(Some(codec::encode(&fields).expect("numbers can be encoded"))) };
        Box::pin(ready(GuestProgress::Ended(Ok(end), access)))
    }
}

/// A call takes effect once, and each repetition gets its answer, whichever builds run them. A handler may repeat its
/// call under any name of the method and with other arguments. A client must repeat the same request.
pub(super) fn check_keys_across_builds(rng: &mut Rng) {
    for links in [0, 1 + rng.below(3)] {
        let chain: Chain = (0..links).map(|link| address(&format!("caller{link}"))).collect();
        let (store, price, is_handler) = (TestStore::default(), 1 + rng.below(100), links > 0);
        let (first, mut total, mut builds) = (Ok((price, is_handler)), price, Vec::new());
        for _ in 0..3 {
            let (generation, is_sandboxed) = (rng.below(3) as usize, rng.chance(0.5));
            let name = if is_handler { rng.below(generation as u64 + 1) as usize } else { 0 };
            builds.push((NAMES[generation], is_sandboxed, NAMES[name]));
            let case = format!("after {links} actors; the methods, sandboxes and called names: {builds:?}");
            let registry = build(generation, is_sandboxed);
            let node =
                Arc::new(BuildHost { inner: Arc::new(TestHost::new()), registry, store: store.clone() });
            let pay = |price: u64, key: u64| call(&node, &chain, name, price, key);
            assert_eq!(pay(price, 0), first, "the same request {case}");
            let expected = if is_handler { first } else { Err(FailureCode::KeyReused) };
            assert_eq!(pay(price + 1, 0), expected, "the same key with another price {case}");
            total += price;
            assert_eq!(pay(price, builds.len() as u64), Ok((total, is_handler)), "a new key {case}");
            // A task that still waits for a deadline would keep its node in memory.
            node.inner.pass(Duration::from_secs(60), 4);
            node.directory().clear();
        }
    }
}

fn build(generation: usize, is_sandboxed: bool) -> Registry {
    let mut registry = Registry::new();
    if !is_sandboxed {
        return match generation {
            0 => registry.with::<Stall>(),
            1 => registry.with::<Shop>(),
            _ => registry.with::<Market>(),
        };
    }
    let mut schema: TypeSchema = serde_json::from_str(SCHEMA).expect("the schema is valid");
    let mut method = schema.methods.remove(NAMES[0]).expect("the schema has the oldest name");
    method.aliases = NAMES[..generation].iter().map(|name| (*name).to_owned()).collect();
    schema.methods.insert(NAMES[generation].to_owned(), method);
    registry.add(describe("puppet", schema, Arc::new(Program))).expect("the registry is empty");
    registry
}

/// Makes a call through a reference with the Rust type of this generation.
fn call(
    node: &Arc<BuildHost>,
    chain: &Chain,
    generation: usize,
    price: u64,
    key: u64,
) -> Result<Receipt, FailureCode> {
    let (host, chain, key) = (Arc::clone(node) as Arc<dyn Host>, chain.clone(), key.to_le_bytes());
    let mut answer = pin!(async move {
        match generation {
            0 => {
                let stall: StallRef = ActorRef::<Stall>::new(host, address("1"), chain).into();
                stall.charge(price).key(key).await.map_err(|error| error.to_failure().code)
            }
            1 => {
                let shop: ShopRef = ActorRef::<Shop>::new(host, address("1"), chain).into();
                shop.bill(price).key(key).await.map_err(|error| error.to_failure().code)
            }
            _ => {
                let market: MarketRef = ActorRef::<Market>::new(host, address("1"), chain).into();
                market.collect(price).key(key).await.map_err(|error| error.to_failure().code)
            }
        }
    });
    node.inner.run(|cx| answer.as_mut().poll(cx))
}

/// A node that runs one build. All builds share the store.
struct BuildHost {
    inner: Arc<TestHost>,
    registry: Registry,
    store: TestStore,
}

impl Host for BuildHost {
    delegate_to_inner!();

    fn spawn(&self) -> &dyn Spawn {
        Host::spawn(&*self.inner)
    }

    fn submit(self: Arc<Self>, Envelope { header, payload }: Envelope) {
        let of = self.registry.get("puppet").expect("the type is registered");
        let create = || of.create(address("1"), Arc::clone(&self) as Arc<dyn Host>);
        let (activation, is_new) = self.directory().get_or_create(&address("1"), create);
        payload.deliver(header, Arc::<dyn AnyActivation>::clone(&activation));
        if is_new {
            activation.start(true);
        }
    }

    fn answer(&self, reply_to: ReplyTo, result: Result<Vec<u8>, Failure>) {
        self.inner.answer(reply_to, result);
    }

    fn panicked(&self, _: &ActorAddress, _: &str) {}

    fn open(self: Arc<Self>, _: &ActorAddress) -> Result<Box<dyn Persistence>, Failure> {
        Ok(Box::new(self.store.clone()))
    }
}
