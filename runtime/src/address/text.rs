//! The text of an actor's address, and the names that an address may have.
//!
//! The library for WebAssembly guests also compiles this file. Its own address type has no token.

use std::fmt;
use std::str::FromStr;

use super::{ActorAddress, NAME_BYTES_MAX};

/// The tenant of an address that does not name a tenant.
pub const DEFAULT_TENANT: &str = "default";

/// Checks the three names of an address.
pub(super) fn check_names(tenant: &str, actor_type: &str, id: &str) -> Result<(), AddressError> {
    let is_part_of_word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    check("tenant", tenant, is_part_of_word)?;
    check("type", actor_type, is_part_of_word)?;
    check("id", id, |c| !c.is_control())
}

fn check(part: &'static str, name: &str, fits: impl Fn(char) -> bool) -> Result<(), AddressError> {
    match name.len() {
        0 => return Err(AddressError::Empty { part }),
        1..=NAME_BYTES_MAX => {}
        bytes => return Err(AddressError::TooLong { part, bytes }),
    }
    match name.chars().find(|c| !fits(*c)) {
        Some(character) => Err(AddressError::Character { part, character }),
        None => Ok(()),
    }
}

impl FromStr for ActorAddress {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let (head, id) = text.split_once('/').ok_or(AddressError::Shape)?;
        match head.split_once(':') {
            Some((tenant, actor_type)) => Self::in_tenant(tenant, actor_type, id),
            None => Self::new(head, id),
        }
    }
}

impl fmt::Display for ActorAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.tenant() != DEFAULT_TENANT {
            write!(f, "{}:", self.tenant())?;
        }
        write!(f, "{}/{}", self.actor_type(), self.id())
    }
}

impl fmt::Debug for ActorAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// An error in the text of an actor's address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// Not of the form `type/id`.
    #[error("an actor is addressed as `type/id` or `tenant:type/id`")]
    Shape,
    /// A part is empty.
    #[error("the {part} of an actor's address must not be empty")]
    Empty {
        /// The name of the part.
        part: &'static str,
    },
    /// A part is too long.
    #[error("the {part} has {bytes} bytes; at most {NAME_BYTES_MAX} are allowed")]
    TooLong {
        /// The name of the part.
        part: &'static str,
        /// The length of the part.
        bytes: usize,
    },
    /// A part has a forbidden character.
    #[error("the {part} must not contain {character:?}")]
    Character {
        /// The name of the part.
        part: &'static str,
        /// The first forbidden character.
        character: char,
    },
}
