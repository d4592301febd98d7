//! Addresses of actors, and their position on the hash ring.

mod text;

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::num::NonZeroU64;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use self::text::check_names;
pub use self::text::{AddressError, DEFAULT_TENANT};

/// Maximum length of a tenant, a type or an id, in bytes. Names are part of every envelope and of every key
/// on disk, so they must be short.
pub const NAME_BYTES_MAX: usize = 255;

/// The position of an actor on the ring: a 64-bit hash of its address. All releases compute the same hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Token(pub u64);

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The id of a shard. An id is never reused, even if the number of shards changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ShardId(pub u32);

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The full name of an actor: its tenant, type and id. Addresses are sorted by tenant, then type, then id.
/// Clones are cheap.
///
/// As text, an address is `type/id`, or `tenant:type/id` if the tenant is not the default one.
#[derive(Clone)]
pub struct ActorAddress {
    // All three parts share one allocation, `tenant \0 type \0 id`, because a million addresses may be in
    // memory.
    text: Arc<str>,
    type_start: u16,
    id_start: u16,
    /// The token, if it was computed or set. Addresses from other nodes are often only compared, so their
    /// tokens are not computed in advance. The token 0 counts as unknown.
    token: Option<NonZeroU64>,
}

impl ActorAddress {
    /// An address in the default tenant.
    ///
    /// # Errors
    /// If the type or the id is not a valid name.
    pub fn new(actor_type: &str, id: &str) -> Result<Self, AddressError> {
        Self::in_tenant(DEFAULT_TENANT, actor_type, id)
    }

    /// An address in a tenant.
    ///
    /// # Errors
    /// If a part is empty, longer than [`NAME_BYTES_MAX`], or has a forbidden character.
    pub fn in_tenant(tenant: &str, actor_type: &str, id: &str) -> Result<Self, AddressError> {
        check_names(tenant, actor_type, id)?;
        let mut text = String::with_capacity(tenant.len() + actor_type.len() + id.len() + 2);
        text.push_str(tenant);
        text.push('\0');
        text.push_str(actor_type);
        text.push('\0');
        text.push_str(id);
        let address = Self::without_token(&text, tenant, actor_type);
        let token = address.token();
        Ok(address.with_token(token))
    }

    /// The address with a checked key, which begins with this tenant and this type.
    fn without_token(key: &str, tenant: &str, actor_type: &str) -> Self {
        Self {
            text: key.into(),
            type_start: tenant.len() as u16 + 1,
            id_start: (tenant.len() + actor_type.len()) as u16 + 2,
            token: None,
        }
    }

    /// The tenant, which is the outermost part of the address.
    pub fn tenant(&self) -> &str {
        &self.text[..usize::from(self.type_start) - 1]
    }

    /// The actor type, as registered.
    pub fn actor_type(&self) -> &str {
        &self.text[usize::from(self.type_start)..usize::from(self.id_start) - 1]
    }

    /// The id within the type.
    pub fn id(&self) -> &str {
        &self.text[usize::from(self.id_start)..]
    }

    /// The address as one string, `tenant \0 type \0 id`. Keys on disk and envelopes contain this string.
    pub fn as_key(&self) -> &str {
        &self.text
    }

    /// Parses a string from [`Self::as_key`]. The new address does not store its token, so each call to
    /// [`Self::token`] computes it, until [`Self::with_token`] sets it.
    ///
    /// # Errors
    /// If the text does not have three valid parts.
    pub fn from_key(key: &str) -> Result<Self, AddressError> {
        let mut parts = key.splitn(3, '\0');
        match (parts.next(), parts.next(), parts.next()) {
            (Some(tenant), Some(actor_type), Some(id)) => {
                check_names(tenant, actor_type, id)?;
                Ok(Self::without_token(key, tenant, actor_type))
            }
            _ => Err(AddressError::Shape),
        }
    }

    /// Stores the token in the address, so that it is not computed again.
    #[must_use]
    pub fn with_token(self, token: Token) -> Self {
        Self { token: NonZeroU64::new(token.0), ..self }
    }

    /// The position on the hash ring.
    pub fn token(&self) -> Token {
        if let Some(token) = self.token {
            return Token(token.get());
        }
        let hash = blake3::hash(self.text.as_bytes());
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&hash.as_bytes()[..8]);
        Token(u64::from_be_bytes(bytes))
    }
}

// Comparisons and hashes use only the text, because it determines all other fields.
impl PartialEq for ActorAddress {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for ActorAddress {}

impl PartialOrd for ActorAddress {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ActorAddress {
    fn cmp(&self, other: &Self) -> Ordering {
        self.text.cmp(&other.text)
    }
}

impl Hash for ActorAddress {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn parts_and_display() {
        let address: ActorAddress = "counter/alice/phone".parse().unwrap();
        assert_eq!(address.tenant(), "default");
        assert_eq!((address.actor_type(), address.id()), ("counter", "alice/phone"));
        assert_eq!(address.to_string(), "counter/alice/phone");
        let other: ActorAddress = "acme:counter/alice".parse().unwrap();
        assert_eq!(other.to_string(), "acme:counter/alice");
        assert_ne!(other.token(), "counter/alice".parse::<ActorAddress>().unwrap().token());
    }

    #[test]
    fn invalid_addresses_are_refused_with_a_reason() {
        for (text, error) in [
            ("counter", AddressError::Shape),
            ("/x", AddressError::Empty { part: "type" }),
            ("counter/", AddressError::Empty { part: "id" }),
            ("coun ter/x", AddressError::Character { part: "type", character: ' ' }),
            ("counter/a\0b", AddressError::Character { part: "id", character: '\0' }),
        ] {
            assert_eq!(text.parse::<ActorAddress>(), Err(error), "{text:?}");
        }
        let long = "x".repeat(256);
        assert!(matches!(ActorAddress::new(&long, "a"), Err(AddressError::TooLong { bytes: 256, .. })));
    }

    #[test]
    fn tokens_are_pinned() {
        // All releases must place an actor at the same token.
        let token = "counter/alice".parse::<ActorAddress>().unwrap().token();
        assert_eq!(token.to_string(), PINNED);
    }

    const PINNED: &str = "f0b8427ca043f2eb";

    #[test]
    fn a_known_token_changes_nothing_else() {
        let known: ActorAddress = "counter/alice".parse().unwrap();
        let unknown = ActorAddress::from_key(known.as_key()).unwrap();
        assert_eq!((known.token.is_some(), unknown.token), (true, None));
        assert_eq!((&unknown, unknown.token()), (&known, known.token()));
        assert_eq!(unknown.cmp(&known), Ordering::Equal);
        assert_eq!(unknown.with_token(Token(7)).token(), Token(7), "a known token is not computed again");
    }

    proptest! {
        #[test]
        fn key_and_display_round_trip(tenant in "[a-z]{1,9}", kind in "[a-zA-Z_.-]{1,9}", id in "[^\\p{C}]{1,30}") {
            let address = ActorAddress::in_tenant(&tenant, &kind, &id).unwrap();
            prop_assert_eq!(&ActorAddress::from_key(address.as_key()).unwrap(), &address);
            prop_assert_eq!(&address.to_string().parse::<ActorAddress>().unwrap(), &address);
        }

        #[test]
        fn no_text_panics(text in ".{0,600}") {
            let _ = text.parse::<ActorAddress>();
            let _ = ActorAddress::from_key(&text);
        }
    }
}
