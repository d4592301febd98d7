//! States that another version of their type has written.

use gritmesh_actor::schema::{Impact, Schema};
use gritmesh_actor::{
    Actor, CallError, InvocationSource, MIGRATE, Map, Registry, StateError, StoredState, actor, codec,
    handlers,
};
use gritmesh_runtime::FailureCode;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::ledger::{message, submit, taken};
use crate::host::LocalHost;
use crate::virtual_time::World;

/// The first version counts in euros.
mod first {
    use super::*;

    #[actor(name = "order", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Order {
        pub(super) euros: u64,
        lines: Map<u32, String>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Order {
        fn add(&mut self, euros: u64) -> Result<u64, StateError> {
            self.euros += euros;
            self.lines.insert(&(self.lines.len() as u32), &format!("{euros} EUR"))?;
            Ok(self.euros)
        }
    }
}

/// The second version counts in cents.
mod second {
    use super::*;

    #[actor(name = "order", version = 2, crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Order {
        cents: u64,
        lines: Map<u32, String>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Order {
        fn migrate(from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
            assert_eq!(from, 0, "the first version had no number");
            let first::Order { euros, .. } = old.read()?;
            let cents = euros
                .checked_mul(100)
                .ok_or_else(|| StateError::InvalidData { detail: "too much money".into() })?;
            Ok(Self { cents, ..Self::default() })
        }

        fn add_cents(&mut self, cents: u64) -> u64 {
            self.cents += cents;
            self.cents
        }

        #[query]
        fn lines(&self) -> u64 {
            self.lines.len()
        }
    }
}

/// The third version has a currency. The second version can read states of the third.
mod third {
    use super::*;

    #[actor(name = "order", version = 3, readable_from = 2, crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Order {
        cents: u64,
        currency: String,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Order {
        fn pay_in(&mut self, currency: String) -> u64 {
            self.currency = currency;
            self.cents
        }

        fn charge(&mut self, cents: u64) {
            self.cents += cents;
        }
    }
}

fn host<A: Actor>(world: &World) -> std::sync::Arc<LocalHost> {
    let mut registry = Registry::new();
    registry.register::<A>().unwrap();
    let host = LocalHost::new(world.clone(), world.clone(), registry);
    host.attach_store();
    host
}

fn state(host: &LocalHost) -> Vec<u8> {
    host.store().committed("order/a").state.unwrap().to_vec()
}

fn shown(host: &LocalHost) -> serde_json::Value {
    codec::to_json(&state(host)).unwrap()
}

#[test]
fn an_older_state_is_migrated_and_the_next_step_stores_the_result() {
    let world = World::default();
    let old = host::<first::Order>(&world);
    let order = old.actor::<first::Order>("a");
    world.block_on(async move { order.add(3).await }).unwrap();
    let new = host::<second::Order>(&world);
    new.store().put_state("order/a", &state(&old));
    let order = new.actor::<second::Order>("a");
    assert_eq!(world.block_on(async move { order.lines().await }), Ok(0));
    assert_eq!(shown(&new)["euros"], 3, "a query writes nothing");
    let order = new.actor::<second::Order>("a");
    assert_eq!(world.block_on(async move { order.add_cents(1).await }), Ok(301));
    assert_eq!(shown(&new), json!({ "#version": 2, "cents": 301, "lines": null }));
}

#[test]
fn a_migrated_state_is_stored_on_request_and_the_actor_leaves_memory() {
    let world = World::default();
    let old = host::<first::Order>(&world);
    let order = old.actor::<first::Order>("a");
    world.block_on(async move { order.add(3).await }).unwrap();
    let new = host::<second::Order>(&world);
    new.store().put_state("order/a", &state(&old));
    let migrate = |address: &str| {
        let mut answer = submit(&new, address, MIGRATE, &(), InvocationSource::Call);
        world.settle();
        taken(&mut answer).expect("nothing holds back the commit")
    };
    let stored = |migrated: bool, version: u32| codec::encode(&(migrated, version)).unwrap();
    assert_eq!(migrate("order/a"), Ok(stored(true, 2)));
    assert_eq!(shown(&new), json!({ "#version": 2, "cents": 300, "lines": null }));
    assert_eq!(new.store().committed("order/a").steps[0].method, MIGRATE);
    assert!(new.activation("order/a").is_none(), "it was loaded only for the migration");
    assert_eq!(migrate("order/a"), Ok(stored(false, 2)));
    assert_eq!(migrate("order/unused"), Ok(stored(false, 2)));
    assert_eq!((new.store().steps("order/a"), new.store().steps("order/unused")), (1, 0));

    let unfit = codec::encode(&json!({ "euros": u64::MAX })).unwrap();
    new.store().put_state("order/b", &unfit);
    assert_eq!(migrate("order/b").unwrap_err().code, FailureCode::UnfitState);
    assert_eq!(new.store().committed("order/b").state.as_deref(), Some(&unfit[..]));
    let mut sent = submit(&new, "order/a", MIGRATE, &(), message(1));
    assert_eq!(taken(&mut sent).unwrap().unwrap_err().code, FailureCode::UnknownMethod, "only calls migrate");
}

#[test]
fn a_failed_migration_changes_nothing_and_reports_the_reason() {
    let world = World::default();
    let new = host::<second::Order>(&world);
    for (euros, says) in [
        (
            json!(u64::MAX),
            "the state cannot be migrated from version 0: invalid key or value: too much money",
        ),
        (json!("many"), "field `euros`"),
    ] {
        let stored = codec::encode(&json!({ "euros": euros })).unwrap();
        new.store().put_state("order/a", &stored);
        let order = new.actor::<second::Order>("a");
        let refused = world.block_on(async move { order.add_cents(1).await });
        let Err(CallError::Refused { code: FailureCode::UnfitState, detail }) = refused else {
            panic!("{refused:?}")
        };
        assert!(detail.contains(says), "{detail}");
        assert_eq!(state(&new), stored);
        assert!(new.unreadable.lock().unwrap().contains("order/a"));
    }
    new.store().put_state("order/a", &codec::encode(&json!({ "euros": 1 })).unwrap());
    let order = new.actor::<second::Order>("a");
    assert_eq!(world.block_on(async move { order.add_cents(1).await }), Ok(101));
    assert!(new.unreadable.lock().unwrap().is_empty(), "the node learns that the actor is loaded again");
}

#[test]
fn an_older_build_does_not_change_a_newer_state() {
    let world = World::default();
    let new = host::<second::Order>(&world);
    let order = new.actor::<second::Order>("a");
    world.block_on(async move { order.add_cents(5).await }).unwrap();
    let old = host::<first::Order>(&world);
    old.store().put_state("order/a", &state(&new));
    let order = old.actor::<first::Order>("a");
    let refused = world.block_on(async move { order.add(1).await });
    assert!(matches!(&refused, Err(error) if error.code() == FailureCode::NewerState), "{refused:?}");
    assert!(!refused.unwrap_err().is_retryable(), "only another build helps");
    let mut sent = submit(&old, "order/a", "add", &(1_u64,), message(1));
    assert_eq!(
        taken(&mut sent).unwrap().unwrap_err().code,
        FailureCode::NewerState,
        "the message must be retried"
    );
    assert_eq!(state(&old), state(&new));
}

#[test]
fn an_older_build_can_use_a_newer_state_that_is_declared_readable() {
    let world = World::default();
    let new = host::<third::Order>(&world);
    let order = new.actor::<third::Order>("a");
    world.block_on(async move { order.pay_in("CHF".into()).await }).unwrap();
    assert_eq!(shown(&new), json!({ "#version": 3, "#readable_from": 2, "cents": 0, "currency": "CHF" }));
    let old = host::<second::Order>(&world);
    old.store().put_state("order/a", &state(&new));
    let order = old.actor::<second::Order>("a");
    assert_eq!(world.block_on(async move { order.add_cents(5).await }), Ok(5));
    assert_eq!(shown(&old), json!({ "#version": 2, "cents": 5, "lines": null, "currency": "CHF" }));
    new.store().put_state("order/a", &state(&old));
    new.activation("order/a").unwrap().roll_back();
    let order = new.actor::<third::Order>("a");
    assert_eq!(world.block_on(async move { order.pay_in("EUR".into()).await }), Ok(5));
}

/// The fourth version adds `is_large`, which is derived from the amount, and `note`, which only handlers set.
/// The third version can read states of the fourth.
mod fourth {
    use super::*;

    #[actor(name = "order", version = 4, readable_from = 3, crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Order {
        cents: u64,
        currency: String,
        is_large: bool,
        note: String,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Order {
        fn migrate(_from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
            let stored: Self = old.read()?;
            Ok(Self { is_large: stored.cents > 100, ..stored })
        }

        fn note(&mut self, text: String) -> (bool, String) {
            self.is_large = self.cents > 100;
            (self.is_large, std::mem::replace(&mut self.note, text))
        }

        #[query]
        fn shown(&self) -> (bool, String) {
            (self.is_large, self.note.clone())
        }
    }
}

#[test]
fn a_repeated_migration_can_keep_the_fields_of_its_own_version() {
    let world = World::default();
    let (old, new) = (host::<third::Order>(&world), host::<fourth::Order>(&world));
    let order = new.actor::<fourth::Order>("a");
    world.block_on(async move { order.note("fragile".into()).await }).unwrap();
    old.store().put_state("order/a", &state(&new));
    let order = old.actor::<third::Order>("a");
    world.block_on(async move { order.charge(500).await }).unwrap();
    assert_eq!(shown(&old)["#version"], 3, "the step of the old build has stored its own version");
    new.store().put_state("order/a", &state(&old));
    new.activation("order/a").unwrap().roll_back();
    let order = new.actor::<fourth::Order>("a");
    assert_eq!(world.block_on(async move { order.shown().await }), Ok((true, "fragile".into())));
}

fn schema<A: Actor>() -> Schema {
    let mut registry = Registry::new();
    registry.register::<A>().unwrap();
    registry.schema()
}

#[test]
fn a_schema_lists_fields_and_methods() {
    let shown = serde_json::to_value(schema::<first::Order>()).unwrap();
    let add = json!({
        "aliases": [], "query": false, "parameters": [{ "name": "euros", "shape": "u64", "optional": false }]
    });
    assert_eq!(shown["order"]["state"], json!({ "euros": "u64", "lines": { "entries": ["u32", "text"] } }));
    assert_eq!(shown["order"]["methods"], json!({ "add": add }));
    let read: Schema = serde_json::from_value(shown).unwrap();
    assert_eq!(read, schema::<first::Order>());
}

#[test]
fn a_build_is_named_after_its_version_and_its_schema() {
    let [first, second] = [Registry::new().with::<first::Order>(), Registry::new().with::<second::Order>()];
    let hash = first.build();
    assert_eq!((hash.len(), first.build()), (8, hash.clone()));
    assert_ne!(second.build(), hash, "another schema has another hash");
    let mut named = first;
    named.set_version("1.4.2").unwrap();
    assert_eq!(named.build(), format!("1.4.2+{hash}"));
    for bad in ["", "1.4 beta", "1.4\n", "1.4.é", &"1".repeat(65)] {
        assert!(named.set_version(bad).unwrap_err().to_string().contains("without spaces"), "{bad:?}");
    }
    let mut extended = Registry::new();
    extended.extend(named).unwrap();
    assert_eq!(extended.build(), format!("1.4.2+{hash}"), "the version belongs to the types");
    extended.set_default_version();
    assert_eq!(extended.build(), format!("1.4.2+{hash}"), "the application has set a version");
}

#[test]
fn the_default_version_is_that_of_the_crate_with_the_actors() {
    let mut types = Registry::new();
    types.set_default_version();
    assert!(!types.build().contains('+'), "there are no actors");
    types.extend(Registry::new().with::<first::Order>()).unwrap();
    types.set_default_version();
    assert!(types.build().starts_with(concat!(env!("CARGO_PKG_VERSION"), "+")), "{}", types.build());
}

#[test]
fn two_builds_can_be_compared_before_they_run() {
    let found = schema::<first::Order>().compare(&schema::<second::Order>());
    let places: Vec<_> = found.iter().map(|finding| (finding.impact, finding.place.as_str())).collect();
    // The type migrates, but has removed a method without an alias.
    assert_eq!(places[0], (Impact::Breaks, "order.add"));
    assert_eq!(places[1..], ["order", "order.add_cents", "order.lines"].map(|place| (Impact::Waits, place)));
    let found = schema::<second::Order>().compare(&schema::<third::Order>());
    assert!(
        found.iter().all(|finding| finding.place != "order" || finding.impact == Impact::Note),
        "the older build can read the state: {found:?}"
    );
}

/// Serde stores it as a number, which has no room for a version.
#[actor(version = 1, crate = gritmesh_actor)]
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(into = "u64", from = "u64")]
struct Purse {
    cents: u64,
}

impl From<u64> for Purse {
    fn from(cents: u64) -> Self {
        Self { cents }
    }
}

impl From<Purse> for u64 {
    fn from(purse: Purse) -> Self {
        purse.cents
    }
}

#[handlers(crate = gritmesh_actor)]
impl Purse {
    fn migrate(_: u32, old: StoredState<'_>) -> Result<Self, StateError> {
        Ok(Self { cents: old.read::<u64>()? * 100 })
    }

    fn add(&mut self, cents: u64) {
        self.cents += cents;
    }
}

#[test]
fn a_state_is_never_stored_without_its_version() {
    let world = World::default();
    let host = host::<Purse>(&world);
    let purse = host.actor::<Purse>("a");
    let error = world.block_on(async move { purse.add(3).await }).unwrap_err();
    assert!(error.to_string().contains("must be a struct for serde"), "{error}");
    assert_eq!(host.store().steps("purse/a"), 0);
}
