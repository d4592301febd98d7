//! Encoded states: what is written, how older and newer builds read it, and the limits.

use gritmesh_actor::{
    Actor, CallError, InvocationSource, List, Map, Registry, STATE_BYTES_MAX, StateError, actor, codec,
    handlers,
};
use gritmesh_runtime::{Failure, FailureCode};
use serde::{Deserialize, Serialize};

use super::ledger::{Ledger, Refused, message, submit, taken, world};
use crate::host::LocalHost;
use crate::virtual_time::World;

/// The state of another build: one field is missing, and one is unknown to this build.
#[derive(Serialize)]
struct OtherLedger {
    total: u64,
    venue: u8,
}

/// The ledger of a build that has removed the venue.
#[actor(name = "ledger", removed("venue", "hall"), crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct LedgerWithoutVenue {
    total: u64,
}

#[handlers(crate = gritmesh_actor)]
impl LedgerWithoutVenue {
    fn add(&mut self, number: u64) -> u64 {
        self.total += number;
        self.total
    }
}

#[test]
fn steps_preserve_unknown_fields() {
    let (world, host) = world();
    host.store().put_state("ledger/a", &codec::encode(&OtherLedger { total: 3, venue: 1 }).unwrap());
    let shown = || codec::to_json(host.store().committed("ledger/a").state.as_deref().unwrap()).unwrap();
    for total in [4, 5] {
        let ledger = host.actor::<Ledger>("a");
        assert_eq!(world.block_on(async move { ledger.add(1).await }), Ok(total));
        let expected =
            serde_json::json!({ "total": total, "text": "", "entries": null, "log": null, "venue": 1 });
        assert_eq!(shown(), expected);
        // Another activation of the same build must read the same state.
        host.activation("ledger/a").unwrap().roll_back();
    }
    let steps = host.store().steps("ledger/a");
    let ledger = host.actor::<Ledger>("a");
    assert_eq!(world.block_on(async move { ledger.add(0).await }), Ok(5));
    assert_eq!(host.store().steps("ledger/a"), steps, "a call that changes nothing makes no step");
}

#[test]
fn a_field_that_is_declared_as_removed_is_dropped() {
    let world = World::default();
    let mut registry = Registry::new();
    registry.register::<LedgerWithoutVenue>().unwrap();
    let host = LocalHost::new(world.clone(), world.clone(), registry);
    host.attach_store();
    host.store().put_state("ledger/a", &codec::encode(&OtherLedger { total: 3, venue: 1 }).unwrap());
    let ledger = host.actor::<LedgerWithoutVenue>("a");
    assert_eq!(world.block_on(async move { ledger.add(1).await }), Ok(4));
    let state = host.store().committed("ledger/a").state.unwrap();
    assert_eq!(codec::to_json(&state).unwrap(), serde_json::json!({ "total": 4 }));
}

#[test]
fn a_state_above_the_size_limit_is_rolled_back() {
    let (world, host) = world();
    let ledger = host.actor::<Ledger>("a");
    let outcomes = world.block_on(async move {
        (ledger.write(1_000).await, ledger.write(STATE_BYTES_MAX).await, ledger.add(1).await)
    });
    let (Ok(()), Err(CallError::AnswerLost { code, detail }), Ok(1)) = outcomes else {
        panic!("only the large state must be refused: {outcomes:?}")
    };
    assert_eq!(code, FailureCode::TooLarge);
    assert!(detail.contains("move the data that grows into a `Map`, `List`, `Value` or `Blob`"), "{detail}");
    let state = host.store().committed("ledger/a").state.unwrap();
    assert_eq!(codec::decode::<Ledger>(&state).unwrap().text.len(), 1_000);
    let mut read = submit(&host, "ledger/a", "write", &(STATE_BYTES_MAX,), message(1));
    assert_eq!(taken(&mut read), Some(Ok(vec![])), "the message is processed: it is a dead letter");
}

#[test]
fn a_handler_can_replace_its_collections() {
    let (world, host) = world();
    let ledger = host.actor::<Ledger>("a");
    world.block_on(async move {
        ledger.enter("x".into(), 1).await.unwrap();
        ledger.start_over("y".into()).await.unwrap();
    });
    host.activation("ledger/a").unwrap().roll_back();
    let ledger = host.actor::<Ledger>("a");
    let entries = world.block_on(async move {
        (ledger.entry("x".into()).await, ledger.entry("y".into()).await, ledger.lines().await)
    });
    assert_eq!(entries, (Ok(None), Ok(Some(1)), Ok(vec![])));
}

#[test]
fn a_store_failure_replaces_the_answer_of_the_handler() {
    let (world, host) = world();
    let ledger = host.actor::<Ledger>("a");
    world.block_on(async move { ledger.enter("x".into(), 1).await }).unwrap();
    host.store().fail_reads(Some(Failure::new(FailureCode::Unknown, "a bad sector")));
    let ledger = host.actor::<Ledger>("a");
    let Err(CallError::NoAnswer { detail }) = world.block_on(async move { ledger.entry("x".into()).await })
    else {
        panic!("a read error must fail the query")
    };
    assert_eq!(detail, "a bad sector");
    let mut delivered = submit(&host, "ledger/a", "enter", &("y", 1u64), message(1));
    assert_eq!(
        taken(&mut delivered).unwrap().unwrap_err().code,
        FailureCode::Unknown,
        "the message must be retried"
    );
    host.store().fail_reads(None);
    let mut delivered = submit(&host, "ledger/a", "enter", &("y", 1u64), message(1));
    assert_eq!(taken(&mut delivered), Some(Ok(vec![])));
    let ledger = host.actor::<Ledger>("a");
    let refused: Result<Vec<String>, CallError<StateError>> =
        world.block_on(async move { ledger.lines().await });
    assert_eq!(refused.unwrap(), ["x", "y"]);
    assert_eq!(
        Refused::from(StateError::OutOfRange { index: 1, len: 1 }).to_string(),
        "1 is not below the length, 1"
    );
}

mod renamed {
    pub(super) use gritmesh_actor::Map as Table;
    pub(super) type Log = gritmesh_actor::List<String>;
}

/// Collections behind type aliases, in a tuple struct. The compiler does not see the collection inside the
/// `Box`, so only the node can refuse it.
#[actor(crate = gritmesh_actor)]
#[derive(Serialize, Deserialize)]
struct Shapes(u64, renamed::Table<(u8, i16), char>, renamed::Log, Option<Box<Inner>>);

#[derive(Default, Serialize, Deserialize)]
struct Inner {
    misplaced: Map<u8, u8>,
}

impl Default for Shapes {
    fn default() -> Self {
        let mut table = renamed::Table::default();
        table.insert(&(1, -1), &'a').unwrap();
        Self(0, table, List::default(), None)
    }
}

#[handlers(crate = gritmesh_actor)]
impl Shapes {
    fn first(&mut self) -> Result<Option<char>, StateError> {
        self.0 += 1;
        self.2.push(&"line".to_owned())?;
        Ok(self.1.page(None, 10)?.first().map(|(_, letter)| *letter))
    }

    fn misplace(&mut self, key: u8) -> Result<(), StateError> {
        let mut misplaced = Map::default();
        misplaced.insert(&key, &key)?;
        self.3 = Some(Box::new(Inner { misplaced }));
        Ok(())
    }
}

/// An actor whose default state already has an entry in a collection.
#[actor(crate = gritmesh_actor)]
#[derive(Serialize, Deserialize)]
struct Tariff {
    prices: Map<String, u64>,
    #[cfg(any())]
    absent: NoSuchType,
}

impl Default for Tariff {
    fn default() -> Self {
        let mut prices = Map::default();
        prices.insert("tea", &1).unwrap();
        Self { prices }
    }
}

#[handlers(crate = gritmesh_actor)]
impl Tariff {
    fn set(&mut self, name: String, price: u64) -> Result<(), StateError> {
        self.prices.insert(&name, &price)
    }

    fn price(&mut self, name: String) -> Result<Option<u64>, StateError> {
        self.prices.get(&name)
    }

    fn remove(&mut self, name: String) -> Result<(), StateError> {
        self.prices.remove(&name).map(drop)
    }
}

#[test]
fn entries_of_the_default_do_not_replace_stored_ones() {
    let world = World::default();
    let mut registry = Registry::new();
    registry.register::<Tariff>().unwrap();
    let host = LocalHost::new(world.clone(), world.clone(), registry);
    host.attach_store();
    let tariff = host.actor::<Tariff>("a");
    world.block_on(async move { tariff.set("tea".into(), 5).await }).unwrap();
    host.activation("tariff/a").unwrap().roll_back();
    let tariff = host.actor::<Tariff>("a");
    assert_eq!(world.block_on(async move { tariff.price("tea".into()).await }).unwrap(), Some(5));
    let tariff = host.actor::<Tariff>("b");
    world.block_on(async move { tariff.remove("tea".into()).await }).unwrap();
    host.activation("tariff/b").unwrap().roll_back();
    let tariff = host.actor::<Tariff>("b");
    assert_eq!(world.block_on(async move { tariff.price("tea".into()).await }).unwrap(), None);
}

#[test]
fn collections_behind_aliases_and_in_tuples_are_found() {
    const { assert!(Shapes::DURABLE) };
    let world = World::default();
    let mut registry = Registry::new();
    registry.register::<Shapes>().unwrap();
    let host = LocalHost::new(world.clone(), world.clone(), registry);
    host.attach_store();
    let shapes = host.actor::<Shapes>("a");
    assert_eq!(
        world.block_on(async move { shapes.first().await }).unwrap(),
        Some('a'),
        "the entry comes from `Default`"
    );
    let head = host.store().committed("shapes/a");
    assert_eq!(head.collections.keys().collect::<Vec<_>>(), ["1", "2"]);
    let shapes = host.actor::<Shapes>("a");
    let Err(CallError::Panicked { detail }) = world.block_on(async move { shapes.misplace(1).await }) else {
        panic!("a misplaced collection must be refused, because it would be lost")
    };
    assert!(detail.contains("only as a field of the durable actor itself"), "{detail}");
    let mut again = submit(&host, "shapes/a", "first", &(), InvocationSource::Call);
    assert!(taken(&mut again).unwrap().is_ok());
}
