//! Describes the actor types of a guest for its node.

use std::collections::BTreeMap;

use crate::activation::options::{ActorOptions, KeptHistory};
use crate::api::actor::Actor;
use crate::api::method::Method;
use crate::api::schema::Parameter;
use crate::call::message::OnError;
use crate::call::retry_policy::RetryPolicy;
use crate::frames::{
    DescriptionFrame, HistoryFrame, MethodFrame, OnErrorFrame, OptionsFrame, ParameterFrame, TypeFrame,
    milliseconds,
};
use crate::node;

/// The description of all actor types of a guest.
#[derive(Debug, Default)]
pub struct Description {
    types: Vec<TypeFrame>,
}

impl Description {
    /// Adds an actor type.
    pub fn add<A: Actor>(&mut self) {
        let codec = A::STATE_CODEC;
        let (version, readable_from) = codec.map_or((0, 0), |codec| codec.version());
        self.types.push(TypeFrame {
            name: A::TYPE,
            durable: A::DURABLE,
            version,
            readable_from,
            migrates: codec.is_some_and(|codec| codec.has_migration()),
            migrated_collections: codec.map_or_else(Vec::new, |codec| codec.migrated_collections()),
            state: codec.map_or_else(BTreeMap::new, |codec| codec.shapes()),
            removed: codec.map_or(&[], |codec| codec.removed()),
            options: options(A::options()),
            methods: A::methods().into_iter().map(method).collect(),
        });
    }

    /// The frame for the node.
    pub fn into_frame(self) -> Vec<u8> {
        match node::encoded(&DescriptionFrame { types: self.types }) {
            Ok(frame) => frame,
            Err(failure) => node::abort(&failure.detail),
        }
    }
}

fn options(ActorOptions { idle_after, mailbox_capacity, history }: ActorOptions) -> OptionsFrame {
    let history =
        history.map(|KeptHistory { steps, age }| HistoryFrame { steps, age_ms: age.map(milliseconds) });
    OptionsFrame {
        idle_after_ms: milliseconds(idle_after),
        mailbox_capacity: u32::try_from(mailbox_capacity).unwrap_or(u32::MAX),
        history,
    }
}

fn method<A>(method: Method<A>) -> MethodFrame {
    let parameter = |Parameter { name, shape, optional }: Parameter| ParameterFrame { name, shape, optional };
    MethodFrame {
        name: method.name,
        aliases: method.aliases,
        query: method.query,
        internal: method.internal,
        parameters: (method.parameters)().into_iter().map(parameter).collect(),
        on_error: on_error(method.on_error),
    }
}

fn on_error(policy: OnError) -> OnErrorFrame {
    match policy {
        OnError::Retry(RetryPolicy { attempts, age, backoff, reminder_goes_on }) => OnErrorFrame {
            policy: "retry",
            attempts: Some(attempts),
            age_ms: age.map(milliseconds),
            backoff_min_ms: backoff.map(|backoff| milliseconds(backoff.min)),
            backoff_max_ms: backoff.map(|backoff| milliseconds(backoff.max)),
            reminder_goes_on,
        },
        OnError::DeadLetter => OnErrorFrame { policy: "dead_letter", ..OnErrorFrame::default() },
        OnError::Accept => OnErrorFrame { policy: "accept", ..OnErrorFrame::default() },
    }
}
