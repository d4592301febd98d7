//! The entries of `Default` fill a collection once. They never return after a handler has removed them.
//! The entries of `migrate` are never dropped.

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_actor::{
    Actor, DELETE, GuestAccess, GuestCall, GuestProgram, GuestProgress, GuestReply, InvocationSource, List,
    Registry, StateError, StoredState, TypeDescription, actor, codec, handlers,
};
use gritmesh_runtime::{BoxFuture, FailureCode};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

use super::ledger::{Refused, keyed, submit, taken};
use super::store::MemoryStore;
use crate::host::LocalHost;
use crate::virtual_time::World;

/// What a handler does to the two lists of a queue.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Change {
    Nothing,
    Clear,
    Pop,
    ReplaceByEmpty,
    ReplaceByFilled,
    Take,
    Swap,
}

const CHANGES: [Change; 7] = [
    Change::Nothing,
    Change::Clear,
    Change::Pop,
    Change::ReplaceByEmpty,
    Change::ReplaceByFilled,
    Change::Take,
    Change::Swap,
];

type Lists = (Vec<u8>, Vec<u8>);

impl Change {
    fn apply(self, open: &mut List<u8>, done: &mut List<u8>) {
        match self {
            Self::Nothing => {}
            Self::Clear => open.clear().unwrap(),
            Self::Pop => drop(open.pop().unwrap()),
            Self::ReplaceByEmpty => *open = List::default(),
            Self::ReplaceByFilled => *open = list_of(2),
            Self::Take => *done = std::mem::take(open),
            Self::Swap => std::mem::swap(open, done),
        }
    }
}

fn list_of(element: u8) -> List<u8> {
    let mut list = List::default();
    list.push(&element).unwrap();
    list
}

fn lists(open: &List<u8>, done: &List<u8>) -> Lists {
    (open.page(0, 10).unwrap(), done.page(0, 10).unwrap())
}

/// Defines a build of a queue without plain fields. The first list begins with an entry.
macro_rules! queue {
    ($module:ident, $(#[$attribute:meta])* $open:ident) => {
        mod $module {
            use super::*;

            #[actor(name = "queue", crate = gritmesh_actor)]
            #[derive(Serialize, Deserialize)]
            pub(super) struct Queue {
                $(#[$attribute])*
                $open: List<u8>,
                done: List<u8>,
            }

            impl Default for Queue {
                fn default() -> Self {
                    Self { $open: list_of(1), done: List::default() }
                }
            }

            #[handlers(crate = gritmesh_actor)]
            impl Queue {
                fn change(&mut self, change: Change, fails: bool) -> Result<(), Refused> {
                    change.apply(&mut self.$open, &mut self.done);
                    if fails { Err(Refused::Poor { total: 0 }) } else { Ok(()) }
                }

                #[query]
                fn read(&self) -> Lists {
                    lists(&self.$open, &self.done)
                }
            }
        }
    };
}

queue!(first, open);
queue!(
    aliased,
    #[serde(alias = "open")]
    waiting
);

fn host(world: &World, store: &MemoryStore, registry: Registry) -> Arc<LocalHost> {
    let host = LocalHost::new(world.clone(), world.clone(), registry);
    host.share_store(store.clone());
    host
}

/// Loads the queue in the build `A`, and calls a method.
fn call<A: Actor>(store: &MemoryStore, method: &'static str, arguments: &impl Serialize) -> Vec<u8> {
    let world = World::default();
    let host = host(&world, store, Registry::new().with::<A>());
    let mut answer = submit(&host, "queue/a", method, arguments, InvocationSource::Call);
    world.settle();
    taken(&mut answer).unwrap().unwrap()
}

fn read<A: Actor>(store: &MemoryStore) -> Lists {
    codec::decode(&call::<A>(store, "read", &())).unwrap()
}

#[test]
fn every_change_of_the_first_handler_is_stored() {
    for change in CHANGES {
        let (store, mut open, mut done) = (MemoryStore::default(), list_of(1), List::default());
        call::<first::Queue>(&store, "change", &(change, false));
        change.apply(&mut open, &mut done);
        assert_eq!(read::<first::Queue>(&store), lists(&open, &done), "{change:?}");
    }
}

proptest! {
    #[test]
    fn a_stored_queue_matches_one_in_memory_through_failures_and_deletions(
        steps in prop::collection::vec((prop::sample::select(&CHANGES[..]), 0..5), 1..6),
    ) {
        let (world, store) = (World::default(), MemoryStore::default());
        let host = host(&world, &store, Registry::new().with::<first::Queue>());
        let (mut open, mut done) = (list_of(1), List::default());
        for (number, (change, end)) in steps.into_iter().enumerate() {
            // With a key, even a failed handler makes a step.
            let (key, fails) = (keyed(&number.to_string()), end == 0);
            let mut answer = submit(&host, "queue/a", "change", &(change, fails), key);
            prop_assert_eq!(taken(&mut answer).unwrap().is_err(), fails);
            if !fails {
                change.apply(&mut open, &mut done);
            }
            if end == 1 {
                let mut answer = submit(&host, "queue/a", DELETE, &(), InvocationSource::Call);
                taken(&mut answer).unwrap().unwrap();
                (open, done) = (list_of(1), List::default());
            }
            prop_assert_eq!(read::<first::Queue>(&store), lists(&open, &done));
        }
    }
}

#[test]
fn a_collection_stays_empty_under_its_former_name() {
    let store = MemoryStore::default();
    call::<aliased::Queue>(&store, "change", &(Change::Clear, false));
    assert_eq!(read::<aliased::Queue>(&store), Lists::default());
    assert_eq!(read::<first::Queue>(&store), Lists::default());
}

/// An earlier build, whose list begins empty.
mod unfilled {
    use super::*;

    #[actor(name = "queue", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Queue {
        open: List<u8>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Queue {
        fn add(&mut self, element: u8) {
            self.open.push(&element).unwrap();
        }
    }
}

#[test]
fn initial_entries_of_a_later_build_do_not_replace_stored_ones() {
    let store = MemoryStore::default();
    call::<unfilled::Queue>(&store, "add", &(7_u8,));
    // Only the list shows that the actor is not new.
    store.remove_state("queue/a");
    assert_eq!(read::<first::Queue>(&store), (vec![7], Vec::new()));
}

/// The first version has one list.
mod old {
    use super::*;

    #[actor(name = "queue", version = 1, crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Queue {
        open: List<u8>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Queue {
        fn change(&mut self) {}
    }
}

/// The second version adds a list. Its older form has no collections.
mod new {
    use super::*;

    #[actor(name = "queue", version = 2, readable_from = 1, crate = gritmesh_actor)]
    #[derive(Serialize, Deserialize)]
    pub(super) struct Queue {
        open: List<u8>,
        done: List<u8>,
    }

    impl Default for Queue {
        fn default() -> Self {
            Self { open: list_of(1), done: list_of(2) }
        }
    }

    #[derive(Serialize, Deserialize)]
    struct Older {
        served: u64,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Queue {
        fn migrate(_from: u32, _old: StoredState<'_>) -> Result<Self, StateError> {
            Ok(Self::default())
        }

        fn migrate_back(&self) -> Option<Older> {
            self.done.is_empty().then_some(Older { served: 0 })
        }

        fn clear(&mut self) {
            (self.open, self.done) = Default::default();
        }

        #[query]
        fn read(&self) -> Lists {
            lists(&self.open, &self.done)
        }
    }
}

#[test]
fn a_collection_that_the_old_build_lacks_stays_empty_after_a_rollback() {
    let store = MemoryStore::default();
    call::<new::Queue>(&store, "clear", &());
    call::<old::Queue>(&store, "change", &());
    assert_eq!(read::<new::Queue>(&store), Lists::default());
}

/// The first version has a plain list beside its collection.
mod plain {
    use super::*;

    #[actor(name = "queue", version = 1, crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Queue {
        pending: Vec<u8>,
        open: List<u8>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Queue {
        fn set(&mut self, pending: Vec<u8>) {
            self.pending = pending;
        }

        fn add(&mut self, element: u8) {
            self.open.push(&element).unwrap();
        }
    }
}

/// The second version moves the plain list into the collection, and back.
mod moved {
    use super::*;

    #[actor(name = "queue", version = 2, readable_from = 1, crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Queue {
        open: List<u8>,
    }

    #[derive(Serialize, Deserialize)]
    struct Older {
        pending: Vec<u8>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Queue {
        fn migrate(_from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
            let mut open = List::<u8>::default();
            for element in old.read::<Older>()?.pending {
                open.push(&element)?;
            }
            Ok(Self { open })
        }

        fn migrate_back(&self) -> Option<Older> {
            Some(Older { pending: self.open.page(0, 10).ok()? })
        }

        fn add(&mut self, element: u8) {
            self.open.push(&element).unwrap();
        }

        #[query]
        fn read(&self) -> Lists {
            (self.open.page(0, 10).unwrap(), Vec::new())
        }
    }
}

/// Checks that the build `moved` refuses the queue, and leaves the store as it is.
fn assert_conflict(store: &MemoryStore) {
    let (world, steps) = (World::default(), store.steps("queue/a"));
    let host = host(&world, store, Registry::new().with::<moved::Queue>());
    let mut answer = submit(&host, "queue/a", "add", &(9_u8,), InvocationSource::Call);
    world.settle();
    let failure = taken(&mut answer).unwrap().unwrap_err();
    assert_eq!(failure.code, FailureCode::UnfitState);
    assert!(failure.detail.contains("`migrate` puts entries into `open`"), "{failure}");
    assert_eq!(store.steps("queue/a"), steps);
}

#[test]
fn a_migration_cannot_add_to_stored_entries() {
    let store = MemoryStore::default();
    call::<plain::Queue>(&store, "add", &(1_u8,));
    assert_eq!(read::<moved::Queue>(&store).0, [1], "the migration has no entries");
    call::<plain::Queue>(&store, "set", &(vec![2_u8],));
    assert_conflict(&store);
}

#[test]
fn a_migration_that_runs_again_may_give_only_stored_entries() {
    let store = MemoryStore::default();
    call::<plain::Queue>(&store, "set", &(vec![1_u8],));
    assert_eq!(read::<moved::Queue>(&store).0, [1]);
    call::<moved::Queue>(&store, "add", &(2_u8,));
    for changed in [vec![1_u8, 2, 3], vec![1, 3]] {
        call::<plain::Queue>(&store, "set", &(changed,));
        assert_conflict(&store);
    }
    for stored in [vec![1_u8, 2], vec![1]] {
        call::<plain::Queue>(&store, "set", &(stored,));
        assert_eq!(read::<moved::Queue>(&store).0, [1, 2]);
    }
}

/// A second version that makes the plain list a collection, and forgets to copy it.
mod retyped {
    use super::*;

    #[actor(name = "queue", version = 2, crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Queue {
        pending: List<u8>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Queue {
        fn migrate(_from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
            old.read()
        }

        fn add(&mut self, element: u8) {
            self.pending.push(&element).unwrap();
        }
    }
}

#[test]
fn a_plain_field_is_not_read_as_an_empty_collection() {
    let (world, store) = (World::default(), MemoryStore::default());
    call::<plain::Queue>(&store, "set", &(vec![1_u8],));
    let steps = store.steps("queue/a");
    let host = host(&world, &store, Registry::new().with::<retyped::Queue>());
    let mut answer = submit(&host, "queue/a", "add", &(2_u8,), InvocationSource::Call);
    world.settle();
    let failure = taken(&mut answer).unwrap().unwrap_err();
    assert_eq!(failure.code, FailureCode::UnfitState);
    let detail = &failure.detail;
    assert!(detail.contains("field `pending`") && detail.contains("now a collection"), "{failure}");
    assert_eq!(store.steps("queue/a"), steps);
}

/// A first version without collections. Its states do not show that a collection is not new.
mod bare {
    use super::*;

    #[actor(name = "queue", version = 1, crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Queue {
        pending: Vec<u8>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Queue {
        fn clear(&mut self) {
            self.pending.clear();
        }
    }
}

#[test]
fn initial_entries_of_a_migration_do_not_conflict_with_stored_ones() {
    let store = MemoryStore::default();
    call::<moved::Queue>(&store, "add", &(7_u8,));
    call::<bare::Queue>(&store, "clear", &());
    assert_eq!(read::<new::Queue>(&store), (vec![7], vec![2]));
}

/// A guest that answers whether its state has the collection `open`. If not, a guest would fill it from `Default`.
struct Guest;

impl GuestProgram for Guest {
    fn start(&self, _: GuestCall, access: GuestAccess) -> BoxFuture<GuestProgress> {
        let has_open = access.fields().is_some_and(|fields| codec::has_empty_field(fields, &["open"]));
        let answer = Ok(codec::encode(&has_open).unwrap());
        let reply = GuestReply { answer, fields: None, no_retry: false, deletes: false };
        Box::pin(std::future::ready(GuestProgress::Ended(Ok(reply), access)))
    }
}

#[test]
fn a_guest_finds_the_collections_in_the_older_form() {
    let (world, store) = (World::default(), MemoryStore::default());
    call::<new::Queue>(&store, "clear", &());
    let description = TypeDescription {
        name: "queue".into(),
        options: old::Queue::options(),
        schema: Registry::new().with::<old::Queue>().schema().types.remove("queue").unwrap(),
        on_error: BTreeMap::new(),
    };
    let mut registry = Registry::new();
    registry.add(description.into_type(Arc::new(Guest)).unwrap()).unwrap();
    let mut answer =
        submit(&host(&world, &store, registry), "queue/a", "change", &(), InvocationSource::Call);
    assert_eq!(taken(&mut answer), Some(Ok(codec::encode(&true).unwrap())));
}
