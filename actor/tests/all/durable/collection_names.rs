//! Collections follow the attributes of serde and `#[cfg]`, as plain fields do.

use std::collections::BTreeSet;
use std::sync::Arc;

use gritmesh_actor::schema::{Impact, Shape};
use gritmesh_actor::{
    Actor, CallError, Map, Registry, RegistryError, STATE_BYTES_MAX, StateError, actor, handlers,
};
use gritmesh_runtime::FailureCode;
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

use super::store::MemoryStore;
use crate::host::LocalHost;
use crate::virtual_time::World;

/// Defines a build in which the collection of seats has another name.
macro_rules! hall {
    ($module:ident, $(#[$attribute:meta])* $seats:ident $(, $removed:literal)*) => {
        mod $module {
            use super::*;

            #[actor(name = "hall", removed($($removed),*), crate = gritmesh_actor)]
            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Hall {
                steps: u64,
                $(#[$attribute])*
                $seats: Map<u8, u8>,
            }

            #[handlers(crate = gritmesh_actor)]
            impl Hall {
                /// Adds or removes a seat, and returns all seats.
                fn set(&mut self, seat: u8, exists: bool) -> Vec<u8> {
                    self.steps += 1;
                    match exists {
                        true => self.$seats.insert(&seat, &0).unwrap(),
                        false => drop(self.$seats.remove(&seat).unwrap()),
                    }
                    self.$seats.page(None, 100).unwrap().into_iter().map(|(seat, _)| seat).collect()
                }
            }
        }
    };
}

hall!(first, seats);
hall!(
    aliased,
    #[serde(alias = "seats")]
    places
);
hall!(
    renamed,
    #[serde(rename = "seats")]
    places
);
hall!(forgetful, places);
hall!(
    careless,
    #[serde(alias = "seats")]
    places,
    "seats"
);

fn host<A: Actor>(world: &World, store: &MemoryStore) -> Arc<LocalHost> {
    let host = LocalHost::new(world.clone(), world.clone(), Registry::new().with::<A>());
    host.share_store(store.clone());
    host
}

/// Calls `set` in one of the builds, which loads the hall from the store.
macro_rules! set {
    ($world:expr, $store:expr, $build:ident, $seat:expr, $exists:expr) => {{
        let hall = host::<$build::Hall>(&$world, &$store).actor::<$build::Hall>("a");
        $world.block_on(async move { hall.set($seat, $exists).await })
    }};
}

proptest! {
    #[test]
    fn builds_that_name_a_collection_differently_share_its_entries(
        steps in prop::collection::vec((0..3, 0..4_u8, any::<bool>()), 1..12),
    ) {
        let (world, store) = (World::default(), MemoryStore::default());
        let mut model = BTreeSet::new();
        for (build, seat, exists) in steps {
            if exists {
                model.insert(seat);
            } else {
                model.remove(&seat);
            }
            let seats = match build {
                0 => set!(world, store, first, seat, exists),
                1 => set!(world, store, aliased, seat, exists),
                _ => set!(world, store, renamed, seat, exists),
            };
            prop_assert_eq!(seats, Ok(model.iter().copied().collect::<Vec<_>>()));
        }
    }
}

#[test]
fn entries_under_two_names_are_never_mixed_or_hidden() {
    let (world, store) = (World::default(), MemoryStore::default());
    assert_eq!(set!(world, store, first, 1, true), Ok(vec![1]));
    assert_eq!(set!(world, store, forgetful, 2, true), Ok(vec![2]), "this build has forgotten the alias");
    let refused = set!(world, store, aliased, 3, true);
    let Err(CallError::Refused { code: FailureCode::UnfitState, detail }) = refused else {
        panic!("{refused:?}")
    };
    assert!(detail.contains("stored as `seats` and as `places`"), "{detail}");
    assert_eq!(set!(world, store, forgetful, 2, false), Ok(vec![]));
    assert_eq!(set!(world, store, aliased, 3, true), Ok(vec![1, 3]));
}

#[test]
fn the_former_name_of_a_collection_cannot_be_removed() {
    let (world, store) = (World::default(), MemoryStore::default());
    assert_eq!(set!(world, store, first, 1, true), Ok(vec![1]));
    assert_eq!(set!(world, store, careless, 2, true), Ok(vec![1, 2]));
    assert_eq!(set!(world, store, first, 3, true), Ok(vec![1, 2, 3]));
}

/// A build that has removed the seats.
#[actor(name = "hall", removed("seats"), crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct EmptyHall {
    steps: u64,
    text: String,
}

#[handlers(crate = gritmesh_actor)]
impl EmptyHall {
    fn write(&mut self, bytes: usize) -> Result<(), StateError> {
        self.text = "x".repeat(bytes);
        if bytes == 0 { Err(StateError::OutOfRange { index: 0, len: 0 }) } else { Ok(()) }
    }

    #[query]
    fn counted(&self) -> u64 {
        self.steps
    }
}

#[test]
fn the_next_step_drops_a_collection_that_is_declared_as_removed() {
    let (world, store) = (World::default(), MemoryStore::default());
    assert_eq!(set!(world, store, first, 1, true), Ok(vec![1]));
    let empty = host::<EmptyHall>(&world, &store);
    let hall = empty.actor::<EmptyHall>("a");
    assert_eq!(world.block_on(async move { hall.counted().await }), Ok(1));
    let seats = || store.committed("hall/a").collections["seats"].len();
    assert_eq!(seats(), 1, "a query drops nothing");
    // The handler refuses the first call. The second one is undone when its state is saved.
    for (bytes, succeeds) in [(0, false), (STATE_BYTES_MAX, false), (1, true), (2, true)] {
        let hall = empty.actor::<EmptyHall>("a");
        assert_eq!(world.block_on(async move { hall.write(bytes).await }).is_ok(), succeeds);
        assert_eq!(seats(), usize::from(!succeeds), "after {bytes} bytes");
    }
    assert!(store.committed("hall/a").steps.last().unwrap().collections.is_empty(), "one step drops it");
    assert_eq!(set!(world, store, first, 2, true), Ok(vec![2]));
}

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Machine {
    used_ports: Map<u16, String>,
    #[serde(rename = "disks")]
    mounted_disks: Map<String, u64>,
    #[serde(skip)]
    known_hosts: Map<String, u64>,
    #[cfg(windows)]
    drive_letters: Map<char, u64>,
}

#[handlers(crate = gritmesh_actor)]
impl Machine {
    fn note(&mut self, name: String) -> u64 {
        self.known_hosts.insert(&name, &1).unwrap();
        self.mounted_disks.insert(&name, &1).unwrap();
        self.used_ports.insert(&1, &name).unwrap();
        self.known_hosts.len()
    }
}

#[test]
fn a_skipped_collection_is_not_stored_and_the_others_have_the_names_of_serde() {
    let (world, store) = (World::default(), MemoryStore::default());
    for name in ["a", "b"] {
        let machine = host::<Machine>(&world, &store).actor::<Machine>("a");
        let known = world.block_on(async move { machine.note(name.into()).await });
        assert_eq!(known, Ok(1), "each activation begins without known hosts");
    }
    let stored = store.committed("machine/a").collections;
    let stored: Vec<(&str, usize)> =
        stored.iter().map(|(name, entries)| (name.as_str(), entries.len())).collect();
    assert_eq!(stored, [("disks", 2), ("usedPorts", 1)]);
    let schema = Registry::new().with::<Machine>().schema();
    let fields: Vec<(&str, bool)> = schema.types["machine"]
        .state
        .iter()
        .map(|(name, shape)| (name.as_str(), matches!(shape, Shape::Entries(..))))
        .collect();
    assert_eq!(fields, [("disks", true), ("usedPorts", true)], "serde has the same names");
}

#[test]
fn a_build_without_the_alias_of_a_collection_is_reported() {
    let impacts = |old: Registry, new: Registry| -> Vec<(Impact, String)> {
        old.schema()
            .compare(&new.schema())
            .into_iter()
            .map(|finding| (finding.impact, finding.place))
            .collect()
    };
    let aliased = || Registry::new().with::<aliased::Hall>();
    assert_eq!(impacts(Registry::new().with::<first::Hall>(), aliased()), []);
    assert_eq!(
        impacts(aliased(), Registry::new().with::<forgetful::Hall>()),
        [(Impact::Breaks, "hall.seats".to_owned())]
    );
    assert!(
        impacts(aliased(), Registry::new().with::<renamed::Hall>())
            .iter()
            .all(|found| found.0 == Impact::Note)
    );
}

/// A build that has renamed the plain field `steps` to `changes`.
mod counting {
    use super::*;

    #[actor(name = "hall", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Hall {
        #[serde(alias = "steps")]
        changes: u64,
        seats: Map<u8, u8>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Hall {}
}

#[test]
fn an_alias_of_a_plain_field_is_reported() {
    let (old, new) = (Registry::new().with::<first::Hall>(), Registry::new().with::<counting::Hall>());
    let findings = old.schema().compare(&new.schema());
    let found = findings.iter().find(|finding| finding.place == "hall.changes").unwrap();
    assert!(found.impact == Impact::Breaks && found.detail.contains(r#"rename = "steps""#), "{found}");
    assert_eq!(new.schema().compare(&new.schema()), []);
}

#[expect(unreachable_patterns, reason = "serde notices the common name, but only warns")]
mod colliding {
    use super::*;

    #[actor(name = "hall", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Hall {
        #[serde(alias = "seats")]
        places: Map<u8, u8>,
        seats: Map<u8, u8>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Hall {}
}

#[test]
fn two_collections_cannot_share_a_name() {
    let refused = Registry::new().register::<colliding::Hall>();
    assert_eq!(refused, Err(RegistryError::TwoCollections { name: "hall".into(), collection: "seats" }));
}

#[actor(name = "till", crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Till {}

#[handlers(crate = gritmesh_actor)]
impl Till {
    fn charge(&mut self) {}

    #[alias("charge")]
    fn collect(&mut self) {}
}

#[test]
fn two_methods_cannot_share_a_name() {
    let refused = Registry::new().register::<Till>();
    assert_eq!(refused, Err(RegistryError::TwoMethods { name: "till".into(), method: "charge" }));
}

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Basket {
    items: Map<u8, u8>,
    #[serde(skip)]
    aside: Map<u8, u8>,
}

#[handlers(crate = gritmesh_actor)]
impl Basket {
    fn add(&mut self, item: u8) {
        self.items.insert(&item, &0).unwrap();
    }

    fn exchange(&mut self) {
        std::mem::swap(&mut self.items, &mut self.aside);
    }
}

#[test]
fn a_collection_cannot_return_from_a_skipped_field() {
    let (world, store) = (World::default(), MemoryStore::default());
    let host = host::<Basket>(&world, &store);
    let basket = host.actor::<Basket>("a");
    let returned = world.block_on(async move {
        basket.add(1).await.unwrap();
        basket.exchange().await.unwrap();
        basket.exchange().await
    });
    let refused = returned.expect_err("the store no longer has the entries");
    assert!(refused.to_string().contains("cannot return"), "{refused}");
}
