//! Everything that a handler of a described type can do: its state, other actors, time and randomness.

mod effects;

use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant, UnixTime};

use crate::activation::Activation;
use crate::activation::host::collection::Entries;
use crate::api::collections::MAP_KEY_BYTES_MAX;
use crate::api::context::Context;
use crate::api::described::operations::Operations;
use crate::api::described::request::EndedOperation;
use crate::api::described::state::{DescribedState, OpenCollection};
use crate::api::described::uploads::Uploads;
use crate::call::caller::Caller;
use crate::call::chain::Chain;
use crate::durable::contents::Contents;
use crate::durable::state::StateCell;
use crate::durable::state_codec::CollectionInfo;
use crate::durable::state_error::StateError;
use crate::durable::turn_context::TurnContext;

/// The interface through which one running handler reaches its state and its node. Changes, messages and reminders
/// become part of the handler's step, or are undone if the handler fails.
pub struct GuestAccess {
    pub(super) activation: Arc<Activation<StateCell<DescribedState>>>,
    pub(super) chain: Chain,
    pub(super) deadline: Option<Instant>,
    /// The handler's turn. `None` for a volatile actor.
    pub(super) turn: Option<Arc<TurnContext>>,
    pub(super) is_query: bool,
    /// The collections in the schema of the actor's type. The handler can open no others.
    pub(super) declared: Arc<[CollectionInfo]>,
    pub(super) state: DescribedState,
    pub(super) operations: Operations,
    pub(super) uploads: Uploads,
    /// The number of messages that the handler of a volatile actor has sent. A durable actor counts them in its turn.
    pub(super) sent: usize,
}

impl GuestAccess {
    /// The address of the actor.
    pub fn address(&self) -> &ActorAddress {
        &self.activation.info.address
    }

    /// Who made the call or sent the message.
    pub fn caller(&self) -> Caller {
        self.chain.caller()
    }

    /// Identifies this run of the handler, see [`Context::invocation`]. `None` in a volatile actor.
    pub fn invocation(&self) -> Option<Vec<u8>> {
        self.context().invocation().map(<[u8]>::to_vec)
    }

    /// The time until the caller stops waiting. `None` if no caller waits.
    pub fn time_left(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_since(self.now()))
    }

    /// Monotonic time of the node.
    pub fn now(&self) -> Instant {
        self.context().now()
    }

    /// Wall-clock time of the node.
    pub fn unix_time(&self) -> UnixTime {
        self.context().unix_time()
    }

    /// 64 random bits.
    pub fn random(&self) -> u64 {
        self.context().random()
    }

    /// Adds to the points that the handler has used. The step of a durable actor records them.
    pub fn add_cost(&self, points: u64) {
        if let Some(turn) = &self.turn {
            turn.add_cost(points);
        }
    }

    /// The plain fields as a MessagePack map. `None` if the actor has none yet.
    pub fn fields(&self) -> Option<&[u8]> {
        self.state.fields()
    }

    /// The version of the actor type that wrote the plain fields, if it is older than this build's version. In that
    /// case, the program must migrate the fields and return them. `None` if the fields need no migration.
    pub const fn older_version(&self) -> Option<u32> {
        self.state.older_version
    }

    /// The value of a key in a collection.
    ///
    /// # Errors
    /// If the type has no such collection, or the store fails.
    pub fn get(&mut self, collection: &str, key: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
        self.collection(collection)?.contents.get(key).map_err(failure_of)
    }

    /// Sets the value of a key in a collection.
    ///
    /// # Errors
    /// If the key is too long, the type has no such collection, the handler is a query, or the store fails.
    pub fn put(&mut self, collection: &str, key: Vec<u8>, value: Vec<u8>) -> Result<(), Failure> {
        if key.len() > MAP_KEY_BYTES_MAX {
            return Err(self.refuse(format!("a key has {} bytes, more than {MAP_KEY_BYTES_MAX}", key.len())));
        }
        self.changed(collection)?.contents.put(key, value);
        Ok(())
    }

    /// Removes a key from a collection.
    ///
    /// # Errors
    /// If the type has no such collection, the handler is a query, or the store fails.
    pub fn remove(&mut self, collection: &str, key: &[u8]) -> Result<(), Failure> {
        self.changed(collection)?.contents.remove(key);
        Ok(())
    }

    /// Removes all entries of a collection.
    ///
    /// # Errors
    /// If the type has no such collection, the handler is a query, or the store fails.
    pub fn clear(&mut self, collection: &str) -> Result<(), Failure> {
        self.changed(collection)?.contents.clear().map_err(failure_of)
    }

    /// The number of entries in a collection.
    ///
    /// # Errors
    /// If the type has no such collection, or the store fails.
    pub fn len(&mut self, collection: &str) -> Result<u64, Failure> {
        Ok(self.collection(collection)?.contents.len())
    }

    /// Entries with `from <= key < to`, in order, at most `limit`, and none after those that have `bytes` together.
    ///
    /// # Errors
    /// If the type has no such collection, or the store fails.
    pub fn range(
        &mut self,
        collection: &str,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
        bytes: usize,
    ) -> Result<Entries, Failure> {
        self.collection(collection)?.contents.page(from, to, limit, bytes).map_err(failure_of)
    }

    fn changed(&mut self, name: &str) -> Result<&mut OpenCollection, Failure> {
        if self.is_query {
            return Err(self.refuse(format!("a query only reads, and cannot change `{name}`")));
        }
        self.collection(name)
    }

    /// Returns a collection, which stays open while the actor is in memory.
    fn collection(&mut self, name: &str) -> Result<&mut OpenCollection, Failure> {
        let index = match self.state.collections.iter().position(|open| open.info.name() == name) {
            Some(index) => index,
            None => self.open(name)?,
        };
        Ok(&mut self.state.collections[index])
    }

    /// Opens a collection, and returns its index in `state.collections`.
    fn open(&mut self, name: &str) -> Result<usize, Failure> {
        let Some(declared) = self.declared.iter().copied().find(|known| known.name() == name) else {
            let actor_type = self.address().actor_type();
            return Err(self.refuse(format!("type `{actor_type}` has no collection `{name}`")));
        };
        let mut contents = Contents::default();
        if let Some(turn) = &self.turn {
            // A store error fails the turn. Otherwise, a program that ignores the error would see an empty collection.
            contents.attach(turn.collection(declared).inspect_err(|failure| turn.fail(failure.clone()))?);
        }
        self.state.collections.push(OpenCollection { info: declared, contents });
        Ok(self.state.collections.len() - 1)
    }

    /// Fails the turn because of an invalid request, and returns the failure for the program. If the turn continued, a
    /// program that ignores the failure would lose a change.
    fn refuse(&self, detail: String) -> Failure {
        let failure = Failure::new(FailureCode::Trapped, detail);
        if let Some(turn) = &self.turn {
            turn.fail(failure.clone());
        }
        failure
    }

    /// Waits until one of the handler's operations ends. `None` if no operation is running.
    pub(super) async fn next_operation(&mut self) -> Option<EndedOperation> {
        self.operations.next().await
    }

    /// Returns the context that a handler of a Rust type would have in this turn.
    pub(super) fn context(&self) -> Context<'_> {
        Context::new(&self.activation.info, &self.chain, self.deadline, self.turn.as_ref())
    }
}

/// Converts a store error to the failure that the program gets. The failure keeps only the text of the error. That is
/// enough, because the store has already made the turn fail.
fn failure_of(error: StateError) -> Failure {
    Failure::new(FailureCode::ActivationFailed, error.to_string())
}

impl std::fmt::Debug for GuestAccess {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "GuestAccess({})", self.address())
    }
}
