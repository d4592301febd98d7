//! Lists durable actors that have a state, in memory or not, and finds some of them by their state.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A durable actor that has a state.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    ToSchema,
)]
pub struct StoredStatus {
    /// The actor's address.
    pub actor: String,
    /// The number of steps that it has made.
    pub steps: u64,
    /// The name of the node that leads the actor's shard.
    pub node: String,
}

/// A filter for stored actors.
#[derive(Clone, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct StoredQuery {
    /// Only actors of this tenant.
    pub tenant: Option<String>,
    /// Only actors of this type.
    pub actor_type: Option<String>,
    /// Only actors whose id has this prefix.
    pub prefix: Option<String>,
    /// Only actors after this one: the address where the previous page ended.
    pub after: Option<String>,
}

/// A page of stored actors, ordered by token.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct StoredPage {
    /// The actors found.
    pub actors: Vec<StoredStatus>,
    /// The last actor examined, if there may be more after it.
    pub scanned_to: Option<String>,
    /// The number of shards that the page covers. A shard that cannot be read does not count.
    pub shards: u32,
}

/// A durable actor that has more or older steps than it keeps.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    ToSchema,
)]
pub struct ExcessStatus {
    /// The actor's address.
    pub actor: String,
    /// The number of steps that would be cut from its history now.
    pub steps: u64,
    /// Their approximate size on each replica.
    pub bytes: u64,
    /// The name of the node that leads the actor's shard.
    pub node: String,
}

/// A page of actors with steps that would be cut now, ordered by token.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct ExcessPage {
    /// The actors found.
    pub actors: Vec<ExcessStatus>,
    /// The last actor examined, if there may be more after it.
    pub scanned_to: Option<String>,
}

/// A durable actor that an expression was evaluated for.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    ToSchema,
)]
pub struct FoundStatus {
    /// The actor's address.
    pub actor: String,
    /// The number of steps that it has made.
    pub steps: u64,
    /// The name of the node that leads its shard.
    pub node: String,
    /// The version of its stored state; 0 if its type has none. Absent if no step has stored a plain field,
    /// and without an expression.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    /// Why the expression was not evaluated, so that the actor may match or not. Absent if it matches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<String>,
}

impl From<StoredStatus> for FoundStatus {
    fn from(status: StoredStatus) -> Self {
        let StoredStatus { actor, steps, node } = status;
        Self { actor, steps, node, version: None, skipped: None }
    }
}

/// A page of stored actors that match an expression, ordered by token.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct FoundPage {
    /// The actors that match, and those that were skipped.
    pub actors: Vec<FoundStatus>,
    /// The last actor examined, if there may be more after it.
    pub scanned_to: Option<String>,
    /// The number of actors for which the expression was evaluated.
    pub evaluated: u64,
    /// The newest state version of the requested actor type among the builds of the nodes. `None` if no type was
    /// requested, or if no node hosts it as a durable type.
    pub type_version: Option<u32>,
    /// The number of shards that the nodes led and could read.
    pub shards: u32,
}
