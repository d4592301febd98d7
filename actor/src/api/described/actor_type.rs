//! A described type: it loads states and receives calls, as `api::actor_type` does for Rust types.

use std::borrow::Cow;
use std::future::ready;
use std::sync::Arc;

use gritmesh_runtime::{ActorAddress, BoxFuture, Failure};

use crate::activation::Activation;
use crate::activation::behaviour::{Behaviour, TurnEnd};
use crate::activation::encoded_payload::EncodedPayload;
use crate::activation::erased::AnyActivation;
use crate::activation::host::Host;
use crate::activation::info::ActivationInfo;
use crate::activation::type_info::TypeInfo;
use crate::api::actor_type::open;
use crate::api::described::definition::DescribedType;
use crate::api::described::job::DescribedCall;
use crate::api::described::state::DescribedState;
use crate::api::registry::ActorType;
use crate::api::schema::{Parameter, TypeSchema};
use crate::call::chain::Chain;
use crate::call::envelope::{EncodedCall, Envelope};
use crate::call::message::OnError;
use crate::call::method_info::MethodInfo;
use crate::durable::migration::{self, MIGRATE, is_built_in};
use crate::durable::state::StateCell;
use crate::durable::unhandled;

type DescribedActivation = Activation<StateCell<DescribedState>>;

/// A described type as the registry holds it. All activations of the type share its `behaviour`.
pub(super) struct SharedType {
    behaviour: Arc<DescribedBehaviour>,
}

impl SharedType {
    pub(super) fn new(described: DescribedType) -> Self {
        Self { behaviour: Arc::new(DescribedBehaviour(Arc::new(described))) }
    }

    fn described(&self) -> &DescribedType {
        &self.behaviour.0
    }
}

impl ActorType for SharedType {
    fn info(&self) -> &TypeInfo {
        &self.described().info
    }

    fn check(&self, method: &str, arguments: &[u8]) -> Result<(), Failure> {
        let described = self.described();
        if described.info.durable && is_built_in(method) {
            return Ok(());
        }
        described.check(described.method(method)?, arguments)
    }

    fn parameters(&self, method: &str) -> Result<&[Parameter], Failure> {
        let described = self.described();
        Ok(&described.schema.methods[described.method(method)?.info.name].parameters)
    }

    fn is_query(&self, method: &str) -> bool {
        self.described().method(method).is_ok_and(|method| method.info.query)
    }

    fn why_internal(&self, method: &str) -> Option<Failure> {
        self.described().why_internal(method)
    }

    fn schema(&self) -> &TypeSchema {
        &self.described().schema
    }

    fn create(&self, address: ActorAddress, host: Arc<dyn Host>) -> Arc<dyn AnyActivation> {
        let now_s = host.coarse_seconds();
        let behaviour: Arc<dyn Behaviour<_>> = Arc::<DescribedBehaviour>::clone(&self.behaviour);
        let info = ActivationInfo { address, host };
        Arc::new(DescribedActivation::new(info, behaviour, now_s))
    }
}

/// The behaviour of all activations of a described type.
struct DescribedBehaviour(Arc<DescribedType>);

impl DescribedBehaviour {
    /// Runs or queues a call or message to a method.
    fn deliver(
        &self,
        method: MethodInfo,
        activation: &Arc<DescribedActivation>,
        call: Envelope<EncodedCall<'_>>,
    ) {
        if let Some(reason) = unhandled::why_skipped(activation, &call.header) {
            return unhandled::accept(activation, call, Some(reason));
        }
        let Envelope { mut header, payload: EncodedCall { arguments, reply_to } } = call;
        if self.0.info.durable {
            header.bind_key(method.name, || self.first_alias(method.name), || Some(arguments));
        }
        header.method = Cow::Borrowed(method.name);
        let here = header.runs_inline(activation.limits());
        let host = Arc::clone(&activation.info.host);
        let payload = Box::new(EncodedPayload::new(arguments.to_vec(), reply_to, host));
        let payload = DescribedCall { payload, method, of: Arc::clone(&self.0) };
        activation.accept(Envelope { header, payload }, here);
    }
}

impl Behaviour<StateCell<DescribedState>> for DescribedBehaviour {
    fn info(&self) -> &TypeInfo {
        &self.0.info
    }

    fn first_alias(&self, method: &str) -> Option<&str> {
        self.0.schema.methods.get(method)?.aliases.first().map(String::as_str)
    }

    fn load(
        &self,
        activation: &Arc<DescribedActivation>,
        _: Chain,
    ) -> BoxFuture<TurnEnd<StateCell<DescribedState>>> {
        Box::pin(ready(match &self.0.codec {
            Some(codec) => open(activation, codec),
            None => TurnEnd::State(Box::new(StateCell::volatile(DescribedState::default()))),
        }))
    }

    fn deactivate(
        &self,
        _: &Arc<DescribedActivation>,
        _: Box<StateCell<DescribedState>>,
    ) -> BoxFuture<TurnEnd<StateCell<DescribedState>>> {
        Box::pin(ready(TurnEnd::Deactivated))
    }

    fn receive(&self, activation: &Arc<DescribedActivation>, call: Envelope<EncodedCall<'_>>) {
        let described = &self.0;
        if described.info.durable && call.header.origin.is_skipped() {
            return unhandled::accept(activation, call, None);
        }
        if call.header.chain.is_from_outside()
            && let Some(failure) = described.why_internal(&call.header.method)
        {
            return unhandled::forbid(activation, call, failure);
        }
        let found = described.method(&call.header.method);
        let checked = found.and_then(|method| {
            described.check(method, call.payload.arguments)?;
            Ok(method.info)
        });
        match (checked, described.codec) {
            (Ok(method), _) => self.deliver(method, activation, call),
            (Err(_), Some(codec)) if migration::is_requested(&call.header) => {
                // Only the program can migrate the state, so `MIGRATE` is delivered like a call to an ordinary method.
                if call.header.method == MIGRATE && described.schema.migrates {
                    let method = MethodInfo { name: MIGRATE, query: false, on_error: OnError::Accept };
                    return self.deliver(method, activation, call);
                }
                migration::accept(activation, codec, call);
            }
            (Err(failure), _) => unhandled::refuse(activation, call, failure),
        }
    }
}
