//! Described actor types, with guest programs that are plain Rust code in this file.

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_actor::schema::{MethodSchema, Parameter, Shape, TypeSchema};
use gritmesh_actor::testing::UntypedTestActor;
use gritmesh_actor::{
    ActorOptions, ActorType, GuestAccess, GuestCall, GuestProgram, GuestProgress, GuestRefusal, GuestReply,
    Registry, TypeDescription, actor, codec, handlers,
};
use gritmesh_runtime::{BoxFuture, Failure, FailureCode};
use serde::{Deserialize, Serialize};

use crate::host::LocalHost;
use crate::virtual_time::World;

/// What the program knows of the state. A newer build also has the field `note`.
#[derive(Default, Serialize, Deserialize)]
struct Fields {
    total: u64,
}

/// A guest program that adds numbers. It refuses 0, and reports exhausted fuel for 13.
struct Adder;

impl GuestProgram for Adder {
    fn start(&self, call: GuestCall, mut access: GuestAccess) -> BoxFuture<GuestProgress> {
        let result = run(&call, &mut access);
        Box::pin(std::future::ready(GuestProgress::Ended(result, access)))
    }
}

fn run(call: &GuestCall, access: &mut GuestAccess) -> Result<GuestReply, Failure> {
    let mut fields: Fields =
        access.fields().map_or_else(Fields::default, |fields| codec::decode(fields).unwrap());
    let reply = |answer, fields| Ok(GuestReply { answer, fields, no_retry: false, deletes: false });
    if call.method == "get" {
        return reply(Ok(codec::encode(&fields.total).unwrap()), None);
    }
    let (number,): (u64,) = codec::decode(&call.arguments).unwrap();
    access.put("log", vec![number as u8], codec::encode(&number).unwrap())?;
    match number {
        0 => {
            let refusal = GuestRefusal { message: "nothing".into(), data: vec![0xc0], is_terminal: false };
            reply(Err(refusal), None)
        }
        13 => Err(Failure::new(FailureCode::FuelExhausted, "too much")),
        _ => {
            fields.total += number;
            let entries = access.len("log")?;
            reply(Ok(codec::encode(&entries).unwrap()), Some(codec::encode(&fields).unwrap()))
        }
    }
}

fn description(durable: bool) -> TypeDescription {
    let number = Parameter { name: "number".into(), shape: Shape::U64, optional: false };
    let add = MethodSchema { parameters: vec![number], ..MethodSchema::default() };
    let get = MethodSchema { query: true, ..MethodSchema::default() };
    let log = Shape::Entries(Box::new(Shape::U8), Box::new(Shape::U64));
    let schema = TypeSchema {
        durable,
        state: BTreeMap::from([("total".into(), Shape::U64), ("log".into(), log)]),
        methods: BTreeMap::from([("add".into(), add), ("get".into(), get)]),
        ..TypeSchema::default()
    };
    TypeDescription {
        name: "adder".into(),
        options: ActorOptions::DEFAULT,
        schema,
        on_error: BTreeMap::new(),
    }
}

fn described(durable: bool) -> Arc<dyn ActorType> {
    description(durable).into_type(Arc::new(Adder)).unwrap()
}

#[test]
fn a_failed_handler_leaves_no_trace() {
    let mut adder = UntypedTestActor::new(described(true), "1");
    let mut add = |number: u64| adder.call::<u64>("add", &(number,)).map_err(|failure| failure.code);
    assert_eq!([add(5), add(6)], [Ok(1), Ok(2)]);
    assert_eq!([add(0), add(13)], [Err(FailureCode::ActorError), Err(FailureCode::FuelExhausted)]);
    assert_eq!(add(7), Ok(3), "the entries of the failed handlers are gone");
    adder.passivate();
    assert_eq!(adder.call::<u64>("get", &()), Ok(18));
}

/// The same type in a native build that knows another field.
#[actor(name = "adder", crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct NativeAdder {
    total: u64,
    note: Option<String>,
}

#[handlers(crate = gritmesh_actor)]
impl NativeAdder {
    fn add(&mut self, number: u64) -> u64 {
        self.total += number;
        self.note = Some("native".into());
        self.total
    }

    #[query]
    fn read(&self) -> (u64, Option<String>) {
        (self.total, self.note.clone())
    }
}

#[test]
fn native_and_described_builds_share_states_and_callers() {
    let world = World::default();
    let native = LocalHost::new(world.clone(), world.clone(), Registry::new().with::<NativeAdder>());
    native.attach_store();
    let adder = native.actor::<NativeAdder>("1");
    assert_eq!(world.block_on(async move { adder.add(5).await }), Ok(5));
    native.activation("adder/1").unwrap().close(None);

    let mut types = Registry::new();
    types.add(described(true)).unwrap();
    assert!(types.add(described(true)).is_err(), "the name is taken");
    let sandboxed = LocalHost::new(world.clone(), world.clone(), types);
    sandboxed.share_store(native.store());
    // The caller knows the Rust type, but the host does not.
    let adder = sandboxed.actor::<NativeAdder>("1");
    assert_eq!(world.block_on(async move { adder.add(6).await }), Ok(1), "the first entry of the log");
    sandboxed.activation("adder/1").unwrap().close(None);

    let adder = native.actor::<NativeAdder>("1");
    let read = world.block_on(async move { adder.read().await });
    assert_eq!(read, Ok((11, Some("native".into()))), "the program does not know the note");
}

/// A guest program that uses nothing of its state.
struct Idler;

impl GuestProgram for Idler {
    fn start(&self, _: GuestCall, access: GuestAccess) -> BoxFuture<GuestProgress> {
        let answer = Ok(codec::encode(&0_u64).unwrap());
        let reply = GuestReply { answer, fields: None, no_retry: false, deletes: false };
        Box::pin(std::future::ready(GuestProgress::Ended(Ok(reply), access)))
    }
}

#[test]
fn a_removed_collection_is_dropped_unless_the_type_still_has_it() {
    let world = World::default();
    let store = LocalHost::new(world.clone(), world.clone(), Registry::new());
    store.attach_store();
    let entries_after_step = |of: Arc<dyn ActorType>| {
        let mut types = Registry::new();
        types.add(of).unwrap();
        let host = LocalHost::new(world.clone(), world.clone(), types);
        host.share_store(store.store());
        let adder = host.actor::<NativeAdder>("1");
        world.block_on(async move { adder.add(5).await }).unwrap();
        store.store().committed("adder/1").collections["log"].len()
    };
    assert_eq!(entries_after_step(described(true)), 1);
    let mut next = description(true);
    next.schema.removed.push("log".into());
    assert_eq!(entries_after_step(next.clone().into_type(Arc::new(Idler)).unwrap()), 1);
    next.schema.state.remove("log");
    assert_eq!(entries_after_step(next.into_type(Arc::new(Idler)).unwrap()), 0);
}
