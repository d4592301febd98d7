//! States that are also stored in the form of an older version.

use std::sync::Arc;

use gritmesh_actor::schema::{Impact, Schema, TypeSchema};
use gritmesh_actor::{Actor, Map, Registry, StateError, StoredState, actor, codec, handlers};
use gritmesh_runtime::FailureCode;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::host::LocalHost;
use crate::virtual_time::World;

/// The first version counts in euros.
mod first {
    use super::*;

    #[actor(name = "order", version = 1, crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Order {
        total: u32,
        lines: Map<u32, String>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Order {
        fn add(&mut self, euros: u32) -> u32 {
            self.total += euros;
            self.total
        }
    }
}

/// The second version has another type and another unit under the same name.
mod second {
    use super::*;

    #[actor(name = "order", version = 2, readable_from = 1, crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Order {
        total: i64,
        lines: Map<u32, String>,
    }

    /// The state in the form of the first version. That version does not know `cents`, but preserves the field.
    #[derive(Serialize, Deserialize)]
    struct InEuros {
        total: u32,
        #[serde(default)]
        cents: u8,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Order {
        fn migrate(_from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
            let InEuros { total, cents } = old.read()?;
            Ok(Self { total: i64::from(total) * 100 + i64::from(cents), ..Self::default() })
        }

        fn migrate_back(&self) -> Option<InEuros> {
            assert_ne!(self.total, 13, "a bug");
            let cents = u64::try_from(self.total).ok()?;
            Some(InEuros { total: u32::try_from(cents / 100).ok()?, cents: (cents % 100) as u8 })
        }

        fn add_cents(&mut self, cents: i64) -> i64 {
            self.total += cents;
            self.total
        }

        #[alias("add")]
        fn add_euros(&mut self, euros: u32) {
            self.total += i64::from(euros) * 100;
        }
    }
}

/// A second version whose older form has a misspelt field.
mod misspelt {
    use super::*;

    #[actor(name = "order", version = 2, readable_from = 1, crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Order {
        total: u32,
        lines: Map<u32, String>,
    }

    #[derive(Serialize, Deserialize)]
    struct Older {
        totl: u32,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Order {
        fn migrate(_from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
            old.read()
        }

        fn migrate_back(&self) -> Option<Older> {
            Some(Older { totl: self.total })
        }

        fn add(&mut self, euros: u32) {
            self.total += euros;
        }
    }
}

/// A host that runs the build `A`. If `from` is given, the new host starts with a copy of its state of the order.
fn host<A: Actor>(world: &World, from: Option<&LocalHost>) -> Arc<LocalHost> {
    let host = LocalHost::new(world.clone(), world.clone(), Registry::new().with::<A>());
    host.attach_store();
    if let Some(from) = from {
        host.store().put_state("order/a", &state(from));
    }
    host
}

fn state(host: &LocalHost) -> Vec<u8> {
    host.store().committed("order/a").state.unwrap().to_vec()
}

fn add_cents(world: &World, host: &Arc<LocalHost>, cents: i64) -> Option<i64> {
    let order = host.actor::<second::Order>("a");
    world.block_on(async move { order.add_cents(cents).await }).ok()
}

#[test]
fn the_old_build_changes_the_older_form_and_the_new_build_migrates_it_again() {
    let world = World::default();
    let new = host::<second::Order>(&world, None);
    assert_eq!(add_cents(&world, &new, 305), Some(305));
    let older = json!({ "#version": 1, "total": 3, "cents": 5 });
    let both = json!({ "#version": 2, "#older_form": older, "total": 305, "lines": null });
    assert_eq!(codec::to_json(&state(&new)).unwrap(), both);
    let same = host::<second::Order>(&world, Some(&new));
    assert_eq!(add_cents(&world, &same, 0), Some(305));
    assert_eq!(state(&same), state(&new), "the older form is not an unknown field");

    let old = host::<first::Order>(&world, Some(&new));
    let order = old.actor::<first::Order>("a");
    assert_eq!(world.block_on(async move { order.add(1).await }), Ok(4));
    let returned = host::<second::Order>(&world, Some(&old));
    assert_eq!(add_cents(&world, &returned, 1), Some(406));
}

#[test]
fn a_state_without_an_older_form_waits_for_the_new_build() {
    let world = World::default();
    let new = host::<second::Order>(&world, None);
    assert_eq!(add_cents(&world, &new, 300), Some(300));
    assert_eq!(add_cents(&world, &new, -400), Some(-100));
    let old = host::<first::Order>(&world, Some(&new));
    let order = old.actor::<first::Order>("a");
    let refused = world.block_on(async move { order.add(1).await }).unwrap_err();
    assert_eq!(refused.code(), FailureCode::NewerState);
}

#[test]
fn a_panic_of_the_conversion_changes_nothing() {
    let world = World::default();
    let new = host::<second::Order>(&world, None);
    assert_eq!(add_cents(&world, &new, 3), Some(3));
    let before = state(&new);
    assert_eq!(add_cents(&world, &new, 10), None);
    assert_eq!(state(&new), before);
}

#[test]
fn the_older_form_is_compared_with_the_old_build() {
    fn schema<A: Actor>() -> Schema {
        Registry::new().with::<A>().schema()
    }
    let findings = |new: Schema| {
        let findings = schema::<first::Order>().compare(&new).into_iter();
        // Each version has methods of its own.
        let findings = findings.filter(|finding| !finding.detail.contains("has no method"));
        findings.map(|finding| (finding.impact, finding.place)).collect::<Vec<_>>()
    };
    assert_eq!(findings(schema::<second::Order>()), []);
    assert_eq!(findings(schema::<misspelt::Order>()), [(Impact::Breaks, "order.total".to_owned())]);
    let changed = |change: fn(&mut TypeSchema)| {
        let mut second = schema::<second::Order>();
        change(second.types.get_mut("order").unwrap());
        second
    };
    let with_values = changed(|order| order.migrated_collections.push("lines".to_owned()));
    assert_eq!(findings(with_values), [(Impact::Breaks, "order.lines".to_owned())]);
    let removed = schema::<second::Order>().compare(&changed(|order| order.older_form = None));
    assert!(removed[0].impact == Impact::Breaks && removed[0].detail.contains("remove `readable_from`"));
}
