//! Values in collections that another version of the actor type has written.

use std::sync::Arc;

use gritmesh_actor::{
    Actor, ActorOptions, GuestAccess, GuestCall, GuestProgram, GuestProgress, GuestReply, InvocationSource,
    List, MIGRATE, Map, Registry, StateError, StoredState, TypeDescription, actor, codec, handlers,
    stored_version,
};
use gritmesh_runtime::{BoxFuture, FailureCode};
use serde::{Deserialize, Serialize};

use super::ledger::{submit, taken};
use super::store::MemoryStore;
use crate::host::LocalHost;
use crate::virtual_time::World;

/// In the first version, an order line is text.
mod first {
    use super::*;

    #[actor(name = "order", version = 1, crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Order {
        lines: Map<u32, String>,
        prices: List<u64>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Order {
        fn fill(&mut self, count: u32) -> Result<(), StateError> {
            for number in 0..count {
                self.lines.insert(&number, &format!("{number} pears"))?;
                self.prices.push(&u64::from(number))?;
            }
            Ok(())
        }
    }
}

/// In the second version, an order line is a struct, and the prices are in cents.
mod second {
    use super::*;

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    pub(super) struct Line {
        pub(super) pieces: u32,
        pub(super) item: String,
    }

    fn line_from_text(from: u32, old: StoredState<'_>) -> Result<Line, StateError> {
        assert_eq!(from, 1, "the state says so, because the value has no version");
        let old: String = old.read()?;
        let wrong = || StateError::InvalidData { detail: format!("`{old}` is no line") };
        let (pieces, item) = old.split_once(' ').ok_or_else(wrong)?;
        Ok(Line { pieces: pieces.parse().map_err(|_| wrong())?, item: item.to_owned() })
    }

    #[actor(name = "order", version = 2, crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Order {
        #[migrate(line_from_text)]
        lines: Map<u32, Line>,
        #[migrate(Self::in_cents)]
        prices: List<u64>,
    }

    impl Order {
        fn in_cents(_: u32, old: StoredState<'_>) -> Result<u64, StateError> {
            Ok(old.read::<u64>()? * 100)
        }
    }

    #[handlers(crate = gritmesh_actor)]
    impl Order {
        #[query]
        fn line(&self, number: u32) -> Result<Option<Line>, StateError> {
            self.lines.get(&number)
        }

        #[query]
        fn prices(&self) -> Result<Vec<u64>, StateError> {
            self.prices.page(0, 1_000)
        }

        fn take_piece(&mut self, number: u32) -> Result<(), StateError> {
            self.lines.update(&number, |line| {
                if let Some(line) = line {
                    line.pieces -= 1;
                }
            })
        }

        fn start_over(&mut self) -> Result<(), StateError> {
            self.prices = List::default();
            self.prices.push(&250)
        }
    }
}

/// The second version without its migrations, after all values were migrated.
mod cleaned {
    use super::*;

    #[actor(name = "order", version = 2, crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Order {
        prices: List<u64>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Order {
        fn add(&mut self, price: u64) -> Result<(), StateError> {
            self.prices.push(&price)
        }
    }
}

/// The order as it was before its type declared a version.
mod unversioned {
    use super::*;

    #[actor(name = "order", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Order {
        prices: List<u64>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Order {
        fn add(&mut self, price: u64) -> Result<(), StateError> {
            self.prices.push(&price)
        }
    }
}

fn host<A: Actor>(world: &World, store: &MemoryStore) -> Arc<LocalHost> {
    let host = LocalHost::new(world.clone(), world.clone(), Registry::new().with::<A>());
    host.share_store(store.clone());
    host
}

/// A store with an order of the first version.
fn written(world: &World, lines: u32) -> MemoryStore {
    let store = MemoryStore::default();
    let order = host::<first::Order>(world, &store).actor::<first::Order>("a");
    world.block_on(async move { order.fill(lines).await }).unwrap();
    store
}

fn line(pieces: u32) -> second::Line {
    second::Line { pieces, item: "pears".into() }
}

#[test]
fn values_are_migrated_when_they_are_read_and_stored_by_the_next_change() {
    let world = World::default();
    let store = written(&world, 4);
    let before = store.committed("order/a").collections["lines"].clone();
    for _activation in 0..2 {
        let order = host::<second::Order>(&world, &store).actor::<second::Order>("a");
        let read = world.block_on(async move { (order.line(3).await, order.prices().await) });
        assert_eq!(read, (Ok(Some(line(3))), Ok(vec![0, 100, 200, 300])));
    }
    assert_eq!(store.committed("order/a").collections["lines"], before, "a query writes nothing");
    let order = host::<second::Order>(&world, &store).actor::<second::Order>("a");
    world.block_on(async move { order.take_piece(3).await }).unwrap();
    let after = store.committed("order/a").collections["lines"].clone();
    let changed = before.iter().filter(|(key, value)| after[*key] != **value).count();
    assert_eq!(changed, 1, "only the changed value is written");
    let order = host::<second::Order>(&world, &store).actor::<second::Order>("a");
    let lines = world.block_on(async move { (order.line(2).await, order.line(3).await) });
    assert_eq!(lines, (Ok(Some(line(2))), Ok(Some(line(2)))));
}

#[test]
fn a_collection_that_a_handler_replaces_is_not_migrated_again() {
    let world = World::default();
    let store = written(&world, 2);
    let order = host::<second::Order>(&world, &store).actor::<second::Order>("a");
    world.block_on(async move { order.start_over().await }).unwrap();
    let order = host::<second::Order>(&world, &store).actor::<second::Order>("a");
    assert_eq!(world.block_on(async move { order.prices().await }), Ok(vec![250]));
}

#[test]
fn all_values_are_migrated_on_request_some_with_each_step() {
    let world = World::default();
    let store = written(&world, 250);
    let new = host::<second::Order>(&world, &store);
    let migrate = || {
        let mut answer = submit(&new, "order/a", MIGRATE, &(), InvocationSource::Call);
        world.settle();
        let answer = taken(&mut answer).expect("nothing holds back the commit").unwrap();
        codec::decode::<(bool, u32)>(&answer).unwrap()
    };
    let version = || stored_version(store.committed("order/a").state.as_deref().unwrap());
    let mut answers = vec![migrate()];
    assert_eq!(version(), 1, "the actor still counts as outdated");
    while answers.last().is_some_and(|(migrated, _)| *migrated) {
        answers.push(migrate());
    }
    // Each collection has 250 values, and a step migrates up to 100 values. The third step
    // finishes the first collection and begins with the second.
    assert_eq!(answers, [(true, 1), (true, 1), (true, 1), (true, 1), (true, 2), (false, 2)]);
    assert_eq!(version(), 2);
    let order = new.actor::<second::Order>("a");
    let read = world.block_on(async move { (order.line(249).await, order.prices().await) });
    let prices = (0..250).map(|number| number * 100).collect();
    assert_eq!(read, (Ok(Some(line(249))), Ok(prices)));
}

#[test]
fn a_value_of_a_build_without_the_migration_is_not_migrated_again() {
    let (world, store) = (World::default(), MemoryStore::default());
    let order = host::<cleaned::Order>(&world, &store).actor::<cleaned::Order>("a");
    world.block_on(async move { order.add(250).await }).unwrap();
    let order = host::<second::Order>(&world, &store).actor::<second::Order>("a");
    assert_eq!(world.block_on(async move { order.prices().await }), Ok(vec![250]));
}

#[test]
fn values_of_a_type_without_a_version_are_migrated_on_request() {
    let (world, store) = (World::default(), MemoryStore::default());
    let order = host::<unversioned::Order>(&world, &store).actor::<unversioned::Order>("a");
    world.block_on(async move { order.add(3).await }).unwrap();
    store.remove_state("order/a");
    let new = host::<second::Order>(&world, &store);
    let mut answer = submit(&new, "order/a", MIGRATE, &(), InvocationSource::Call);
    world.settle();
    let answer = taken(&mut answer).unwrap().unwrap();
    assert_eq!(codec::decode::<(bool, u32)>(&answer).unwrap(), (true, 2));
    assert_eq!(store.committed("order/a").collections["prices"].len(), 1);
    let order = new.actor::<second::Order>("a");
    assert_eq!(world.block_on(async move { order.prices().await }), Ok(vec![300]));
}

#[test]
fn an_older_build_does_not_read_newer_values() {
    let (world, store) = (World::default(), MemoryStore::default());
    let order = host::<second::Order>(&world, &store).actor::<second::Order>("a");
    // The plain fields keep their initial values.
    world.block_on(async move { order.start_over().await }).unwrap();
    let order = host::<first::Order>(&world, &store).actor::<first::Order>("a");
    let refused = world.block_on(async move { order.fill(1).await });
    assert_eq!(refused.unwrap_err().code(), FailureCode::NewerState);
}

/// The second version, with a list that has no migration.
mod archiving {
    use super::*;

    fn in_cents(_: u32, old: StoredState<'_>) -> Result<u64, StateError> {
        Ok(old.read::<u64>()? * 100)
    }

    #[actor(name = "order", version = 2, crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Order {
        #[migrate(in_cents)]
        prices: List<u64>,
        archive: List<u64>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Order {
        fn archive(&mut self, price: u64) -> Result<(), StateError> {
            self.archive.push(&price)
        }

        fn swap(&mut self) {
            std::mem::swap(&mut self.prices, &mut self.archive);
        }

        #[query]
        fn both(&self) -> Result<(Vec<u64>, Vec<u64>), StateError> {
            Ok((self.prices.page(0, 10)?, self.archive.page(0, 10)?))
        }
    }
}

#[test]
fn values_that_move_to_another_collection_are_migrated_exactly_once() {
    let world = World::default();
    let store = written(&world, 3);
    let order = || host::<archiving::Order>(&world, &store).actor::<archiving::Order>("a");
    let (changing, reading) = (order(), order());
    world.block_on(async move { (changing.archive(7).await.unwrap(), changing.swap().await.unwrap()) });
    assert_eq!(world.block_on(async move { reading.both().await }), Ok((vec![7], vec![0, 100, 200])));
}

/// A show whose `Default` has a free seat.
mod stocked {
    use super::*;

    #[actor(name = "show", version = 1, crate = gritmesh_actor)]
    #[derive(Serialize, Deserialize)]
    pub(super) struct Show {
        free: List<u32>,
    }

    impl Default for Show {
        fn default() -> Self {
            let mut free = List::default();
            free.push(&7).unwrap();
            Self { free }
        }
    }

    #[handlers(crate = gritmesh_actor)]
    impl Show {
        fn migrate(_from: u32, _old: StoredState<'_>) -> Result<Self, StateError> {
            Ok(Self::default())
        }

        fn sell(&mut self) -> Result<Option<u32>, StateError> {
            self.free.pop()
        }
    }
}

#[test]
fn a_migration_fills_a_new_collection_but_not_an_emptied_one() {
    for (stored, sold) in [(serde_json::json!({ "free": null }), None), (serde_json::json!({}), Some(7))] {
        let (world, store) = (World::default(), MemoryStore::default());
        store.put_state("show/a", &codec::encode(&stored).unwrap());
        let host = host::<stocked::Show>(&world, &store);
        let show = host.actor::<stocked::Show>("a");
        assert_eq!(world.block_on(async move { show.sell().await }), Ok(sold), "{stored}");
    }
}

mod generous {
    use super::*;

    #[actor(name = "account", crate = gritmesh_actor)]
    #[derive(Serialize, Deserialize)]
    pub(super) struct Account {
        overdraft: u64,
        log: List<u64>,
    }

    impl Default for Account {
        fn default() -> Self {
            Self { overdraft: 100, log: List::default() }
        }
    }

    #[handlers(crate = gritmesh_actor)]
    impl Account {
        fn grant(&mut self, overdraft: u64) -> Result<(), StateError> {
            self.overdraft = overdraft;
            self.log.push(&overdraft)
        }
    }
}

#[test]
fn plain_fields_are_stored_with_the_first_entries() {
    let (world, store) = (World::default(), MemoryStore::default());
    let host = host::<generous::Account>(&world, &store);
    let account = host.actor::<generous::Account>("a");
    world.block_on(async move { account.grant(100).await }).unwrap();
    let state = store.committed("account/a").state.expect("a later build may have another `Default`");
    assert_eq!(codec::to_json(&state).unwrap()["overdraft"], 100);
}

/// A guest that appends 250 to the prices. Like every build without a migration, it stores the value without a version.
struct Appender;

impl GuestProgram for Appender {
    fn start(&self, _: GuestCall, mut access: GuestAccess) -> BoxFuture<GuestProgress> {
        let index = access.len("prices").unwrap().to_be_bytes().to_vec();
        access.put("prices", index, codec::encode(&250).unwrap()).unwrap();
        let answer = Ok(codec::encode(&()).unwrap());
        let reply = GuestReply { answer, fields: None, no_retry: false, deletes: false };
        Box::pin(std::future::ready(GuestProgress::Ended(Ok(reply), access)))
    }
}

/// Calls a method of a guest that has the schema of `A`.
fn call_guest<A: Actor>(world: &World, store: &MemoryStore, method: &'static str) -> Vec<u8> {
    let schema = Registry::new().with::<A>().schema().types.remove("order").unwrap();
    let on_error = std::collections::BTreeMap::new();
    let description =
        TypeDescription { name: "order".into(), options: ActorOptions::DEFAULT, schema, on_error };
    let mut types = Registry::new();
    types.add(description.into_type(Arc::new(Appender)).unwrap()).unwrap();
    let guest = LocalHost::new(world.clone(), world.clone(), types);
    guest.share_store(store.clone());
    let mut answer = match method {
        "add" => submit(&guest, "order/a", method, &(250,), InvocationSource::Call),
        _ => submit(&guest, "order/a", method, &(), InvocationSource::Call),
    };
    world.settle();
    taken(&mut answer).unwrap().unwrap()
}

fn native_prices(world: &World, store: &MemoryStore) -> Vec<u64> {
    let order = host::<second::Order>(world, store).actor::<second::Order>("a");
    world.block_on(async move { order.prices().await }).unwrap()
}

#[test]
fn a_guest_with_a_migration_leaves_old_values_outdated() {
    let world = World::default();
    let (versioned, without_state) = (written(&world, 2), MemoryStore::default());
    call_guest::<unversioned::Order>(&world, &without_state, "add");
    assert_eq!(without_state.committed("order/a").state, None);
    for (store, oldest, prices) in [(versioned, 1, vec![0, 100]), (without_state, 0, vec![25_000])] {
        for has_migrated in [true, false] {
            let answer = call_guest::<second::Order>(&world, &store, MIGRATE);
            assert_eq!(codec::decode::<(bool, u32)>(&answer).unwrap(), (has_migrated, 2));
        }
        assert_eq!(stored_version(store.committed("order/a").state.as_deref().unwrap()), oldest);
        assert_eq!(native_prices(&world, &store), prices);
    }
}

#[test]
fn a_value_of_a_guest_without_the_migration_is_not_migrated_again() {
    let (world, store) = (World::default(), MemoryStore::default());
    call_guest::<cleaned::Order>(&world, &store, "add");
    assert_eq!(native_prices(&world, &store), [250]);
}
