//! Reads the actor types that a module describes.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_actor::schema::{MethodSchema, Parameter, Shape, TypeSchema};
use gritmesh_actor::{ActorOptions, Backoff, KeptHistory, OnError, RetryPolicy, TypeDescription};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::error::GuestError;
use crate::frames;

/// Maximum number of actor types in one module.
const TYPES_MAX: usize = 1_000;
/// Maximum number of methods of one type, and of its fields.
const MEMBERS_MAX: usize = 1_000;
/// Maximum nesting depth of a description, including each `Shape`, which describes a data type. Deeper nesting could
/// exhaust the stack.
const SHAPE_DEPTH_MAX: usize = 128;

#[derive(Debug, Deserialize)]
struct DescriptionFrame {
    types: Vec<TypeFrame>,
}

#[derive(Debug, Deserialize)]
struct TypeFrame {
    name: String,
    #[serde(default)]
    durable: bool,
    #[serde(default)]
    version: u32,
    #[serde(default)]
    readable_from: u32,
    #[serde(default)]
    migrates: bool,
    #[serde(default)]
    migrated_collections: Vec<String>,
    #[serde(default)]
    state: BTreeMap<String, Shape>,
    #[serde(default)]
    removed: Vec<String>,
    #[serde(default)]
    options: OptionsFrame,
    methods: Vec<MethodFrame>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct OptionsFrame {
    idle_after_ms: Option<u64>,
    mailbox_capacity: Option<usize>,
    history: Option<HistoryFrame>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct HistoryFrame {
    steps: Option<u64>,
    age_ms: Option<u64>,
}

#[derive(Debug, Deserialize)]
struct MethodFrame {
    name: String,
    #[serde(default)]
    aliases: Vec<String>,
    #[serde(default)]
    query: bool,
    #[serde(default)]
    internal: bool,
    #[serde(default)]
    parameters: Vec<ParameterFrame>,
    #[serde(default)]
    on_error: Option<OnErrorFrame>,
}

#[derive(Debug, Deserialize)]
struct ParameterFrame {
    name: String,
    #[serde(default)]
    shape: Shape,
    #[serde(default)]
    optional: bool,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum PolicyFrame {
    Retry,
    DeadLetter,
    Accept,
}

#[derive(Clone, Copy, Debug, Deserialize)]
struct OnErrorFrame {
    policy: PolicyFrame,
    #[serde(default)]
    attempts: Option<u32>,
    #[serde(default)]
    age_ms: Option<u64>,
    #[serde(default)]
    backoff_min_ms: Option<u64>,
    #[serde(default)]
    backoff_max_ms: Option<u64>,
    #[serde(default)]
    reminder_goes_on: bool,
}

/// Reads the frame that `gm_describe` returns.
pub(crate) fn read(frame: &[u8]) -> Result<Vec<TypeDescription>, GuestError> {
    let refused = |detail: String| GuestError::BadDescription { detail };
    // This first pass only checks the nesting depth. The typed decoding below cannot do that: shapes are nested enums,
    // and the decoder's depth limit ignores enums. `IgnoredAny` reads them as maps, which the limit counts.
    frames::decode_within::<IgnoredAny>(frame, SHAPE_DEPTH_MAX).map_err(refused)?;
    let DescriptionFrame { types } = frames::decode(frame).map_err(refused)?;
    if types.is_empty() {
        return Err(refused("it has none".to_owned()));
    }
    limit("actor types", types.len(), TYPES_MAX)?;
    types.into_iter().map(description).collect()
}

fn description(frame: TypeFrame) -> Result<TypeDescription, GuestError> {
    limit("methods in a type", frame.methods.len(), MEMBERS_MAX)?;
    limit("fields in a type", frame.state.len(), MEMBERS_MAX)?;
    limit("removed fields in a type", frame.removed.len(), MEMBERS_MAX)?;
    limit("migrated collections in a type", frame.migrated_collections.len(), MEMBERS_MAX)?;
    let TypeFrame {
        name, durable, version, readable_from, migrates, state, removed, options, methods, ..
    } = frame;
    let mut schema =
        TypeSchema { durable, version, readable_from, migrates, state, removed, ..TypeSchema::default() };
    schema.migrated_collections = frame.migrated_collections;
    let mut on_error = BTreeMap::new();
    for MethodFrame { name: method, aliases, query, internal, parameters, on_error: policy } in methods {
        if let Some(policy) = policy {
            on_error.insert(method.clone(), policy_of(policy));
        }
        let parameter = |ParameterFrame { name, shape, optional }| Parameter { name, shape, optional };
        let parameters = parameters.into_iter().map(parameter).collect();
        let of = MethodSchema { aliases, query, internal, parameters };
        if schema.methods.insert(method.clone(), of).is_some() {
            let detail = format!("type `{name}` has two methods called `{method}`");
            return Err(GuestError::BadDescription { detail });
        }
    }
    Ok(TypeDescription { name, options: options_of(options), schema, on_error })
}

fn options_of(frame: OptionsFrame) -> ActorOptions {
    let OptionsFrame { idle_after_ms, mailbox_capacity, history } = frame;
    let mut options = ActorOptions::DEFAULT;
    if let Some(idle_after_ms) = idle_after_ms {
        options = options.with_idle_after(Duration::from_millis(idle_after_ms));
    }
    if let Some(capacity) = mailbox_capacity {
        options = options.with_mailbox_capacity(capacity);
    }
    if let Some(HistoryFrame { steps, age_ms }) = history {
        options = options.with_history(KeptHistory { steps, age: age_ms.map(Duration::from_millis) });
    }
    options
}

fn policy_of(frame: OnErrorFrame) -> OnError {
    match frame.policy {
        PolicyFrame::Accept => OnError::Accept,
        PolicyFrame::DeadLetter => OnError::DeadLetter,
        PolicyFrame::Retry => {
            let backoff = frame.backoff_min_ms.zip(frame.backoff_max_ms).map(|(min, max)| Backoff {
                min: Duration::from_millis(min),
                max: Duration::from_millis(max),
            });
            OnError::Retry(RetryPolicy {
                attempts: frame.attempts.unwrap_or(RetryPolicy::DEFAULT.attempts),
                age: frame.age_ms.map(Duration::from_millis),
                backoff,
                reminder_goes_on: frame.reminder_goes_on,
            })
        }
    }
}

fn limit(what: &'static str, found: usize, limit: usize) -> Result<(), GuestError> {
    if found <= limit {
        return Ok(());
    }
    Err(GuestError::LimitExceeded { what, found: found as u64, limit: limit as u64 })
}
