//! States that a guest has stored, and that a native build reads.

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_actor::{Actor, Registry, StateError, StoredState, actor, codec, handlers};
use serde::{Deserialize, Serialize};

use super::store::MemoryStore;
use crate::host::LocalHost;
use crate::virtual_time::World;

#[actor(name = "it", crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

#[handlers(crate = gritmesh_actor)]
impl Counter {
    #[query]
    fn get(&self) -> u64 {
        self.0
    }
}

#[actor(name = "it", crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Groups(BTreeMap<String, BTreeMap<String, u8>>);

#[handlers(crate = gritmesh_actor)]
impl Groups {
    #[query]
    fn count(&self) -> usize {
        self.0.len()
    }
}

#[actor(name = "it", version = 2, crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Total {
    total: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Total {
    fn migrate(_from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
        Ok(Self { total: old.read()? })
    }

    #[query]
    fn get(&self) -> u64 {
        self.total
    }
}

fn host<A: Actor>(world: &World, state: &[u8]) -> Arc<LocalHost> {
    let store = MemoryStore::default();
    store.put_state("it/a", state);
    let host = LocalHost::new(world.clone(), world.clone(), Registry::new().with::<A>());
    host.share_store(store);
    host
}

#[test]
fn a_wrapped_state_is_read() {
    let world = World::default();
    let counter = host::<Counter>(&world, b"\x81\xa0\x05").actor::<Counter>("a");
    assert_eq!(world.block_on(async move { counter.get().await }), Ok(5));
}

#[test]
fn an_emptied_map_differs_from_a_map_with_only_the_empty_key() {
    for (state, count) in [(codec::wrapper::EMPTY_MAP, 0), (&b"\x81\xa0\x80"[..], 1)] {
        let world = World::default();
        let groups = host::<Groups>(&world, state).actor::<Groups>("a");
        assert_eq!(world.block_on(async move { groups.count().await }), Ok(count));
    }
}

#[test]
fn a_wrapped_state_is_migrated_and_a_state_without_fields_is_the_initial_one() {
    for (state, expected) in [(&b"\x82\xa8#version\x01\xa0\x05"[..], 5), (&b"\x81\xa8#version\x01"[..], 0)] {
        let world = World::default();
        let total = host::<Total>(&world, state).actor::<Total>("a");
        assert_eq!(world.block_on(async move { total.get().await }), Ok(expected));
    }
}
