//! Lists reminders that durable actors have set.

use std::fmt;
use std::str::FromStr;

use gritmesh_runtime::ActorAddress;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A reminder that is set.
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
pub struct ReminderStatus {
    /// The actor that has set the reminder.
    pub actor: String,
    /// The reminder's name.
    pub name: String,
    /// The method to run.
    pub method: String,
    /// When the reminder fires next, in milliseconds since 1970.
    pub due_unix_ms: u64,
    /// The interval in milliseconds; null if the reminder fires once.
    pub every_ms: Option<u64>,
    /// The name of the node that leads the actor's shard.
    pub node: String,
}

/// A filter for reminders.
#[derive(Clone, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct ReminderQuery {
    /// Only reminders of actors of this tenant.
    pub tenant: Option<String>,
    /// Only reminders of actors of this type.
    pub actor_type: Option<String>,
    /// Only reminders of the actor with this address.
    pub actor: Option<String>,
    /// Only reminders after this one: the position where the previous page ended.
    pub after: Option<ReminderPosition>,
}

/// The position of a reminder in the list.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct ReminderPosition {
    /// The actor's address.
    pub actor: String,
    /// The reminder's name.
    pub name: String,
}

/// A page of reminders. The actors are ordered by token, and the reminders of an actor by name.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct ReminderPage {
    /// The reminders found.
    pub reminders: Vec<ReminderStatus>,
    /// The last reminder examined, if there may be more after it.
    pub scanned_to: Option<ReminderPosition>,
}

impl fmt::Display for ReminderPosition {
    /// The name may contain any character, so the text begins with the length of the address.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}{}", self.actor.len(), self.actor, self.name)
    }
}

/// The text is not the position of a reminder in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is not the `next` of a page")]
pub struct ParseReminderPositionError;

impl FromStr for ReminderPosition {
    type Err = ParseReminderPositionError;

    fn from_str(text: &str) -> Result<Self, ParseReminderPositionError> {
        let (length, rest) = text.split_once('-').ok_or(ParseReminderPositionError)?;
        let parts = length.parse().ok().and_then(|length| rest.split_at_checked(length));
        let (actor, name) = parts.ok_or(ParseReminderPositionError)?;
        match actor.parse::<ActorAddress>() {
            Ok(_) => Ok(Self { actor: actor.to_owned(), name: name.to_owned() }),
            Err(_) => Err(ParseReminderPositionError),
        }
    }
}
