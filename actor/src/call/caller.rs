//! Who made a call.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

pub use crate::call::address::ActorAddress;

/// The maximum length of a principal in bytes. Mail addresses and names of accounts are shorter.
const PRINCIPAL_BYTES_MAX: usize = 256;

/// Who made a call or sent a message. A handler gets it from [`Context::caller`](crate::Context::caller).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// An actor. For a reminder, this is the called actor itself.
    Actor(ActorAddress),
    /// A client outside the cluster, which calls over HTTP or from the command line.
    Outside,
    /// A client outside the cluster that a trusted proxy has authenticated.
    Principal(Principal),
    /// Application code that runs in the process of a node, or the node itself.
    Node,
}

impl Caller {
    /// A client outside the cluster, with its principal if a trusted proxy has authenticated it.
    pub fn of_client(principal: Option<Principal>) -> Self {
        principal.map_or(Self::Outside, Self::Principal)
    }

    /// The client that a trusted proxy has authenticated.
    pub const fn principal(&self) -> Option<&Principal> {
        match self {
            Self::Principal(client) => Some(client),
            Self::Actor(_) | Self::Outside | Self::Node => None,
        }
    }

    /// Whether the call came over HTTP or from the command line.
    pub const fn is_outside(&self) -> bool {
        matches!(self, Self::Outside | Self::Principal(_))
    }
}

/// The name of a client outside the cluster, such as `ann@example.org`. A trusted proxy has authenticated the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal(Arc<str>);

impl Principal {
    /// The client's name, as the proxy has sent it.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The error for a text that is not a valid client name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a principal has 1 to {PRINCIPAL_BYTES_MAX} bytes without control characters")]
pub struct PrincipalError;

impl FromStr for Principal {
    type Err = PrincipalError;

    fn from_str(name: &str) -> Result<Self, PrincipalError> {
        let is_name = (1..=PRINCIPAL_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
        if is_name { Ok(Self(name.into())) } else { Err(PrincipalError) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_is_short_and_printable() {
        for name in ["a", "ann@example.org", "CN=Änn, O=Shop", &"x".repeat(PRINCIPAL_BYTES_MAX)] {
            assert_eq!(name.parse::<Principal>().map(|it| it.to_string()), Ok(name.to_owned()));
        }
        for wrong in ["", "a\u{1}", "a\nb", "\0", &"x".repeat(PRINCIPAL_BYTES_MAX + 1)] {
            assert_eq!(wrong.parse::<Principal>(), Err(PrincipalError), "{wrong:?}");
        }
    }
}
