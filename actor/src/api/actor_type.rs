//! The code that all activations of an actor type share: it loads states, receives encoded calls and
//! deactivates actors.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use futures::FutureExt;
use gritmesh_runtime::{BoxFuture, Failure, FailureCode, panic_message};

use crate::activation::Activation;
use crate::activation::behaviour::{Behaviour, TurnEnd};
use crate::activation::handler_watch::poll_watched;
use crate::activation::panics::catch_panic;
use crate::activation::type_info::TypeInfo;
use crate::api::actor::Actor;
use crate::api::context::Context;
use crate::api::method::Method;
use crate::api::schema::TypeSchema;
use crate::call::chain::Chain;
use crate::call::envelope::{EncodedCall, Envelope};
use crate::call::error::ActivationError;
use crate::durable::migration::{self, DELETE};
use crate::durable::migration_trials::MigrationTrials;
use crate::durable::state::StateCell;
use crate::durable::state_codec::StateCodec;
use crate::durable::unhandled;

/// The name prefix of Gritmesh's own actor types.
pub(super) const BUILT_IN: &str = "gritmesh.";

/// A registered actor type with its methods.
pub(crate) struct TypeEntry<A: Actor> {
    info: TypeInfo,
    methods: Vec<Method<A>>,
    /// The type's schema. It is slow to compute, so it is computed on first use.
    schema: OnceLock<TypeSchema>,
    trials: Arc<MigrationTrials>,
}

impl<A: Actor> TypeEntry<A> {
    pub(crate) fn new() -> Self {
        let info = TypeInfo { name: A::TYPE, options: A::options(), durable: A::DURABLE };
        Self { info, methods: A::methods(), schema: OnceLock::new(), trials: Arc::default() }
    }

    pub(crate) fn methods(&self) -> &[Method<A>] {
        &self.methods
    }

    pub(crate) fn schema(&self) -> &TypeSchema {
        self.schema.get_or_init(|| self.describe())
    }

    fn describe(&self) -> TypeSchema {
        let mut schema = TypeSchema { durable: A::DURABLE, ..TypeSchema::default() };
        for method in &self.methods {
            schema.methods.insert(method.name().to_owned(), method.schema());
        }
        if let Some(codec) = &A::STATE_CODEC {
            schema.version = codec.version().number;
            schema.readable_from = codec.version().readable_from;
            schema.migrates = codec.has_migration();
            schema.older_form = codec.older_shapes();
            schema.migrated_collections = owned(&codec.migrated_collections());
            schema.state = codec.shapes();
            for collection in codec.collection_fields() {
                if let [stored, .., own] = collection.names {
                    schema.stored_as.insert((*own).to_owned(), (*stored).to_owned());
                }
            }
            schema.removed = owned(codec.removed());
        }
        schema
    }

    pub(crate) fn method(&self, name: &str) -> Result<&Method<A>, Failure> {
        self.find(name).ok_or_else(|| {
            let known = self.methods.iter().map(|method| (method.name(), method.is_internal()));
            unknown_method(A::TYPE, name, &known.collect::<Vec<_>>())
        })
    }

    /// The failure of a call from outside to an internal method. `None` if the method is not internal.
    pub(crate) fn why_internal(&self, name: &str) -> Option<Failure> {
        if name == DELETE && A::TYPE.starts_with(BUILT_IN) {
            // Clients must not delete Gritmesh's own actors. For example, without the catalog of a tenant, the nodes
            // would delete all large objects of this tenant.
            let detail = format!("`{}` is a type of Gritmesh itself: its actors cannot be deleted", A::TYPE);
            return Some(Failure::new(FailureCode::UnknownMethod, detail));
        }
        let method = self.find(name).filter(|method| method.is_internal())?;
        Some(internal_method(A::TYPE, method.name()))
    }

    fn find(&self, name: &str) -> Option<&Method<A>> {
        self.methods.iter().find(|method| method.names().any(|known| known == name))
    }
}

impl<A: Actor> Behaviour<StateCell<A>> for TypeEntry<A> {
    fn info(&self) -> &TypeInfo {
        &self.info
    }

    fn first_alias(&self, method: &str) -> Option<&str> {
        self.find(method)?.names().nth(1)
    }

    fn load(
        &self,
        activation: &Arc<Activation<StateCell<A>>>,
        chain: Chain,
    ) -> BoxFuture<TurnEnd<StateCell<A>>> {
        let activation = Arc::clone(activation);
        if let Some(codec) = A::STATE_CODEC.filter(StateCodec::has_migration) {
            return Box::pin(open_after_trial(activation, codec, Arc::clone(&self.trials)));
        }
        Box::pin(async move {
            match A::STATE_CODEC {
                Some(codec) => open(&activation, &codec),
                None => activate(&activation, &chain).await,
            }
        })
    }

    fn deactivate(
        &self,
        activation: &Arc<Activation<StateCell<A>>>,
        cell: Box<StateCell<A>>,
    ) -> BoxFuture<TurnEnd<StateCell<A>>> {
        Box::pin(deactivate(Arc::clone(activation), cell))
    }

    fn receive(&self, activation: &Arc<Activation<StateCell<A>>>, call: Envelope<EncodedCall<'_>>) {
        if A::DURABLE && call.header.origin.is_skipped() {
            return unhandled::accept(activation, call, None);
        }
        if call.header.chain.is_from_outside()
            && let Some(failure) = self.why_internal(&call.header.method)
        {
            return unhandled::forbid(activation, call, failure);
        }
        match self.method(&call.header.method) {
            Ok(method) => method.receive(activation, call),
            Err(failure) => match A::STATE_CODEC {
                Some(codec) if migration::is_requested(&call.header) => {
                    migration::accept(activation, codec, call);
                }
                _ => unhandled::refuse(activation, call, failure),
            },
        }
    }
}

/// The failure of a call to a method that the type does not have. `known` lists the type's methods, each with a flag
/// that says whether the method is internal.
pub(super) fn unknown_method(actor_type: &str, name: &str, known: &[(&str, bool)]) -> Failure {
    let shown = |(method, is_internal): &(&str, bool)| match is_internal {
        true => format!("{method} (internal)"),
        false => (*method).to_owned(),
    };
    let known = known.iter().map(shown).collect::<Vec<_>>().join(", ");
    let detail = format!("type `{actor_type}` has no method `{name}`; it has: {known}");
    Failure::new(FailureCode::UnknownMethod, detail)
}

/// The failure of a call from outside to an internal method.
pub(super) fn internal_method(actor_type: &str, method: &str) -> Failure {
    let detail = format!(
        "method `{method}` of type `{actor_type}` is internal: only actors and code next to a node can call it"
    );
    Failure::new(FailureCode::UnknownMethod, detail)
}

fn owned(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// Activates a volatile actor. `chain` is the chain of the call that waits for the activation.
async fn activate<A: Actor>(activation: &Activation<StateCell<A>>, chain: &Chain) -> TurnEnd<StateCell<A>> {
    let info = &activation.info;
    let activating = async {
        let mut ctx = Context::new(info, chain, None, None);
        A::activate(&mut ctx).await
    };
    let activated = {
        let mut activating = pin!(AssertUnwindSafe(activating).catch_unwind());
        let watch = info.begin_handler("activate");
        poll_fn(|cx| poll_watched(watch, (A::TYPE, "activate"), activating.as_mut(), cx)).await
    };
    match activated {
        Ok(Ok(state)) => TurnEnd::State(Box::new(StateCell::volatile(state))),
        Ok(Err(error)) => TurnEnd::ActivationFailed(error),
        Err(panic) => {
            let message = panic_message(panic.as_ref());
            info.panicked(&message);
            TurnEnd::ActivationFailed(ActivationError::new(format!("its activation panicked: {message}")))
        }
    }
}

/// Loads the state of a durable actor after its newest step.
pub(super) fn open<A>(activation: &Activation<StateCell<A>>, codec: &StateCodec<A>) -> TurnEnd<StateCell<A>> {
    let info = &activation.info;
    let opened = Arc::clone(&info.host).open(&info.address);
    match opened.and_then(|persistence| StateCell::load(codec, persistence, activation.commits())) {
        Ok(cell) => {
            info.host.loaded(&info.address);
            TurnEnd::State(Box::new(cell))
        }
        Err(failure) => not_opened(activation, failure),
    }
}

/// Like [`open`], but first runs the migration of an older state as a trial, to check that it terminates.
async fn open_after_trial<A: 'static>(
    activation: Arc<Activation<StateCell<A>>>,
    codec: StateCodec<A>,
    trials: Arc<MigrationTrials>,
) -> TurnEnd<StateCell<A>> {
    let info = &activation.info;
    // This read is only for the trial. `open` reads the state again, as the node may lose the shard during the trial.
    let stored = Arc::clone(&info.host).open(&info.address).map(|opened| opened.load());
    let tried = match stored {
        Ok(Some(stored)) if codec.needs_migration(&stored) => {
            trials.run(info.host.as_ref(), &info.address, codec, stored).await
        }
        other => other.map(drop),
    };
    match tried {
        Ok(()) => open(&activation, &codec),
        Err(failure) => not_opened(&activation, failure),
    }
}

fn not_opened<S>(activation: &Activation<S>, failure: Failure) -> TurnEnd<S> {
    if matches!(failure.code, FailureCode::NewerState | FailureCode::UnfitState) {
        activation.info.host.cannot_load(&activation.info.address, &failure);
    }
    TurnEnd::OpenFailed(failure)
}

async fn deactivate<A: Actor>(
    activation: Arc<Activation<StateCell<A>>>,
    mut cell: Box<StateCell<A>>,
) -> TurnEnd<StateCell<A>> {
    let deactivating = async {
        let mut ctx = Context::new(&activation.info, &Chain::EMPTY, None, None);
        cell.state.deactivate(&mut ctx).await;
    };
    let panic =
        AssertUnwindSafe(deactivating).catch_unwind().await.map_err(|panic| panic_message(panic.as_ref()));
    let dropped = catch_panic(|| drop(cell));
    for message in [panic, dropped].into_iter().filter_map(Result::err) {
        activation.info.panicked(&message);
    }
    TurnEnd::Deactivated
}
