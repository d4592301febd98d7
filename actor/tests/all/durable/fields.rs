//! Fields of structs inside a state. Some of the builds that change the state do not know all of these
//! fields.

use std::sync::Arc;

use gritmesh_actor::schema::{Impact, Schema};
use gritmesh_actor::{Actor, Fields, Map, Registry, StateError, Value, actor, codec, handlers};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::store::MemoryStore;
use crate::host::LocalHost;
use crate::virtual_time::World;

/// The first build, in which the structs have only a name.
mod first {
    use super::*;

    #[derive(Clone, Default, Serialize, Deserialize, Fields)]
    #[fields(crate = gritmesh_actor)]
    #[serde(default, rename_all = "camelCase")]
    pub(super) struct Venue {
        pub(super) full_name: String,
        pub(super) hall: Option<Hall>,
    }

    #[derive(Clone, Default, Serialize, Deserialize, Fields)]
    #[fields(crate = gritmesh_actor)]
    #[serde(default)]
    pub(super) struct Hall {
        pub(super) name: String,
    }

    #[derive(Default, Serialize, Deserialize, Fields)]
    #[fields(crate = gritmesh_actor)]
    #[serde(default)]
    pub(super) struct Guest {
        name: String,
        venue: Venue,
    }

    #[actor(name = "show", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Show {
        venue: Venue,
        /// In a plain list, unknown fields of the elements are not preserved.
        former: Vec<Hall>,
        guests: Map<u32, Guest>,
        latest: Value<Venue>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Show {
        fn rename(&mut self, name: String) {
            self.venue.full_name = name;
        }

        fn rename_hall(&mut self, name: String) {
            self.venue.hall.get_or_insert_default().name = name;
        }

        fn close_hall(&mut self) {
            self.venue.hall = None;
        }

        fn visit(&mut self, guest: u32) -> Result<(), StateError> {
            let name = self.venue.full_name.clone();
            self.guests.update(&guest, |guest| guest.get_or_insert_default().venue.full_name = name)?;
            self.latest.set(&self.venue)
        }
    }
}

/// The second build has added a field to each struct.
mod second {
    use super::*;

    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Fields)]
    #[fields(crate = gritmesh_actor)]
    #[serde(default, rename_all = "camelCase")]
    pub(super) struct Venue {
        pub(super) full_name: String,
        pub(super) city: String,
        pub(super) hall: Option<Hall>,
    }

    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Fields)]
    #[fields(crate = gritmesh_actor)]
    #[serde(default)]
    pub(super) struct Hall {
        pub(super) name: String,
        pub(super) seats: u32,
    }

    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Fields)]
    #[fields(crate = gritmesh_actor)]
    #[serde(default)]
    pub(super) struct Guest {
        name: String,
        venue: Venue,
    }

    #[actor(name = "show", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Show {
        venue: Venue,
        former: Vec<Hall>,
        guests: Map<u32, Guest>,
        latest: Value<Venue>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Show {
        fn set(&mut self, venue: Venue) {
            self.former = venue.hall.iter().cloned().collect();
            self.venue = venue;
        }

        fn visit(&mut self, guest: u32) -> Result<(), StateError> {
            self.guests.insert(&guest, &Guest { name: "ann".into(), venue: self.venue.clone() })?;
            self.latest.set(&self.venue)
        }

        #[query]
        fn venue(&self) -> Venue {
            self.venue.clone()
        }

        #[query]
        fn seen_by(&self, guest: u32) -> Result<Option<Guest>, StateError> {
            self.guests.get(&guest)
        }

        #[query]
        fn latest(&self) -> Result<Option<Venue>, StateError> {
            self.latest.get()
        }
    }
}

/// The third build has removed the cities.
mod third {
    use super::*;

    #[actor(name = "show", removed("venue.city", "guests.venue.city"), crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Show {
        venue: first::Venue,
        guests: Map<u32, first::Guest>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Show {
        fn visit(&mut self, guest: u32) -> Result<(), StateError> {
            self.venue.full_name.push('!');
            self.guests.update(&guest, |_| ())
        }
    }
}

/// A host for the build with the actor type `A`, on a store that several hosts use one after the other.
fn host<A: Actor>(world: &World, store: &MemoryStore) -> Arc<LocalHost> {
    let mut registry = Registry::new();
    registry.register::<A>().unwrap();
    let host = LocalHost::new(world.clone(), world.clone(), registry);
    host.share_store(store.clone());
    host
}

fn opera(full_name: &str) -> second::Venue {
    let hall = second::Hall { name: "small".into(), seats: 90 };
    second::Venue { full_name: full_name.into(), city: "Bern".into(), hall: Some(hall) }
}

/// Returns a store with a show that the second build has written. The show has one guest.
fn written(world: &World) -> MemoryStore {
    let store = MemoryStore::default();
    let show = host::<second::Show>(world, &store).actor::<second::Show>("a");
    world.block_on(async move {
        show.set(opera("Opera")).await.unwrap();
        show.visit(1).await.unwrap();
    });
    store
}

#[test]
fn a_build_preserves_nested_fields_that_it_does_not_know() {
    let world = World::default();
    let store = written(&world);
    let show = host::<first::Show>(&world, &store).actor::<first::Show>("a");
    world.block_on(async move {
        show.rename("Old opera".into()).await.unwrap();
        show.visit(1).await.unwrap();
    });
    let show = host::<second::Show>(&world, &store).actor::<second::Show>("a");
    let (venue, guest, latest) =
        world.block_on(async move { (show.venue().await, show.seen_by(1).await, show.latest().await) });
    let expected = opera("Old opera");
    assert_eq!(venue, Ok(expected.clone()));
    assert_eq!(serde_json::to_value(guest.unwrap()).unwrap(), json!({ "name": "ann", "venue": expected }));
    assert_eq!(latest.unwrap(), Some(expected));
    let state = codec::to_json(store.committed("show/a").state.as_deref().unwrap()).unwrap();
    assert_eq!(state["former"], json!([{ "name": "small" }]), "a list is stored as the build knows it");
}

#[test]
fn a_nested_field_that_is_declared_as_removed_is_dropped() {
    let world = World::default();
    let store = written(&world);
    let show = host::<third::Show>(&world, &store).actor::<third::Show>("a");
    world.block_on(async move { show.visit(1).await }).unwrap();
    let show = host::<second::Show>(&world, &store).actor::<second::Show>("a");
    let (venue, guest) = world.block_on(async move { (show.venue().await, show.seen_by(1).await) });
    let expected = |name| second::Venue { city: String::new(), ..opera(name) };
    assert_eq!(venue, Ok(expected("Opera!")));
    let guest = serde_json::to_value(guest.unwrap()).unwrap();
    assert_eq!(guest["venue"], json!(expected("Opera")));
}

#[test]
fn a_schema_lists_the_fields_of_nested_structs() {
    fn schema<A: Actor>() -> Schema {
        Registry::new().with::<A>().schema()
    }
    let second = schema::<second::Show>();
    let state = &second.types["show"].state;
    let nested: Vec<&str> =
        state.keys().map(String::as_str).filter(|name| name.starts_with("venue")).collect();
    let expected =
        ["venue", "venue.city", "venue.fullName", "venue.hall", "venue.hall.name", "venue.hall.seats"];
    assert_eq!(nested, expected);
    let found = second.compare(&schema::<first::Show>());
    let places: Vec<&str> = found
        .iter()
        .filter(|finding| finding.impact == Impact::Note)
        .map(|finding| finding.place.as_str())
        .collect();
    let expected = [
        "show.former",
        "show.guests.venue.city",
        "show.guests.venue.hall.seats",
        "show.latest.city",
        "show.latest.hall.seats",
        "show.venue.city",
        "show.venue.hall.seats",
    ];
    assert_eq!(places, expected);
}

/// A change that one of the two builds makes.
#[derive(Clone, Debug)]
enum Step {
    /// The second build sets the city and the seats.
    Set(String, u32),
    /// The first build changes a name.
    Rename(String),
    RenameHall(String),
    CloseHall,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        ("[a-c]", 1..9_u32).prop_map(|(city, seats)| Step::Set(city, seats)),
        "[a-c]".prop_map(Step::Rename),
        "[a-c]".prop_map(Step::RenameHall),
        Just(Step::CloseHall),
    ];
    prop::collection::vec(step, 0..12)
}

proptest! {
    /// Compares the state with a model in which every build knows all fields.
    #[test]
    fn any_sequence_of_builds_keeps_nested_fields(steps in steps()) {
        let (world, store) = (World::default(), MemoryStore::default());
        let mut model = second::Venue::default();
        for step in steps {
            let (old, new) = (host::<first::Show>(&world, &store), host::<second::Show>(&world, &store));
            let (old, new) = (old.actor::<first::Show>("a"), new.actor::<second::Show>("a"));
            match step {
                Step::Set(city, seats) => {
                    model.city = city;
                    model.hall.get_or_insert_default().seats = seats;
                    let venue = model.clone();
                    world.block_on(async move { new.set(venue).await }).unwrap();
                }
                Step::Rename(name) => {
                    model.full_name.clone_from(&name);
                    world.block_on(async move { old.rename(name).await }).unwrap();
                }
                Step::RenameHall(name) => {
                    model.hall.get_or_insert_default().name.clone_from(&name);
                    world.block_on(async move { old.rename_hall(name).await }).unwrap();
                }
                Step::CloseHall => {
                    model.hall = None;
                    world.block_on(async move { old.close_hall().await }).unwrap();
                }
            }
        }
        let new = host::<second::Show>(&world, &store).actor::<second::Show>("a");
        prop_assert_eq!(world.block_on(async move { new.venue().await }), Ok(model));
    }
}
