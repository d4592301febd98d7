//! The keys of all rows of a shard's actors.
//!
//! **Problem.** In every table, a shard must be one range of keys and an actor one range within it. The rows of an
//! actor must not be confused with those of another whose name has the same prefix.
//!
//! **Design.** Every key of an actor begins with its [`ActorKey`]: the token (eight bytes, big-endian), the
//! address as `tenant \0 type \0 id`, and another zero byte. No part of an address contains a zero byte, so no
//! actor key is a prefix of another. The rest depends on the table:
//!
//! | table | key | value |
//! |---|---|---|
//! | Head | actor | [`HeadRow`](crate::HeadRow) |
//! | Object | token, id of a step | that step's pack |
//! | Object | token, id of another object | the id of the step whose pack has it |
//! | Object | token, 32 bytes 255, number of a step (8 BE) | the step's entry in the index of its history |
//! | Object | token, 40 bytes 255, id of an object | the object, if the step that had it was cut |
//! | Object | token, 40 bytes 255, id of an object, 0 | how often that object occurs |
//! | Outbox | sender, receiver, sequence (8 BE) | [`OutboxRow`](crate::OutboxRow) |
//! | Reminder | actor, name | [`ReminderRow`](crate::ReminderRow) |
//! | IdempotencyRecord | actor, [`idempotency_suffix`] | [`IdempotencyRow`](crate::IdempotencyRow) |
//! | DeadLetter | receiver, sender, sequence (8 BE) | [`DeadLetterRow`](crate::DeadLetterRow) |
//! | Paused | actor | [`PausedRow`](crate::PausedRow) |
//!
//! The tenant is the outermost part of the address, so it is part of every key.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use gritmesh_actor::KEY_BYTES_MAX;
use gritmesh_runtime::{ActorAddress, NAME_BYTES_MAX, Token};
use gritmesh_store::ObjectId;

use crate::error::ShardStateError;

/// Length of the token at the start of a key.
pub(crate) const TOKEN_BYTES: usize = 8;
/// Length of an object's id.
pub(crate) const ID_BYTES: usize = 32;
/// Maximum length of an actor key: the token, three names and three zero bytes.
pub const ACTOR_KEY_BYTES_MAX: usize = TOKEN_BYTES + 3 * NAME_BYTES_MAX + 3;
/// Maximum length of an idempotency key that is stored unchanged. Longer keys are replaced by their hash, because a
/// long key costs space in every row and time in every comparison.
pub const PLAIN_IDEMPOTENCY_KEY_BYTES_MAX: usize = 128;
/// Maximum length of an accepted idempotency key: the longest key that a caller may choose, and room for what the
/// node adds to it.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = KEY_BYTES_MAX + 2 * ACTOR_KEY_BYTES_MAX;

/// The prefix of an actor's rows in every table. It is cheap to clone, and keys have the same order as the rows of
/// the tables.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ActorKey(Bytes);

impl ActorKey {
    /// The key of an actor.
    pub fn of(address: &ActorAddress) -> Self {
        Self::at(address, address.token())
    }

    /// The key of an actor whose token is already known.
    pub fn at(address: &ActorAddress, token: Token) -> Self {
        let text = address.as_key().as_bytes();
        let mut key = Vec::with_capacity(TOKEN_BYTES + text.len() + 1);
        key.extend_from_slice(&token.0.to_be_bytes());
        key.extend_from_slice(text);
        key.push(0);
        Self(key.into())
    }

    /// Reads a key from untrusted bytes.
    ///
    /// # Errors
    /// If the bytes are not the key of an actor.
    pub fn read(bytes: Bytes) -> Result<Self, ShardStateError> {
        let key = Self(bytes);
        if key.unchecked_address()?.token() != key.token() {
            return Err(ShardStateError::Malformed { what: "the token of an actor's key" });
        }
        Ok(key)
    }

    /// Splits a row's key into the actor's key and the rest.
    ///
    /// # Errors
    /// If the bytes do not begin with an actor's key.
    pub fn split(bytes: &Bytes) -> Result<(Self, Bytes), ShardStateError> {
        let zeros = bytes.iter().enumerate().skip(TOKEN_BYTES).filter(|(_, byte)| **byte == 0);
        let end = zeros.map(|(at, _)| at + 1).nth(2).ok_or(MALFORMED)?;
        Ok((Self::read(bytes.slice(..end))?, bytes.slice(end..)))
    }

    /// The actor's token.
    pub fn token(&self) -> Token {
        let mut token = [0; TOKEN_BYTES];
        token.copy_from_slice(&self.0[..TOKEN_BYTES]);
        Token(u64::from_be_bytes(token))
    }

    /// The actor's address.
    ///
    /// # Errors
    /// If the bytes are not the key of an actor.
    pub fn address(&self) -> Result<ActorAddress, ShardStateError> {
        Ok(self.unchecked_address()?.with_token(self.token()))
    }

    /// Whether the actor's address has this [key](ActorAddress::as_key). This is cheaper than parsing the address.
    pub(crate) fn has_address(&self, key: &str) -> bool {
        self.0[TOKEN_BYTES..].strip_suffix(&[0]) == Some(key.as_bytes())
    }

    /// Parses the address in the key. The address does not cache the key's token, because that token may be wrong.
    fn unchecked_address(&self) -> Result<ActorAddress, ShardStateError> {
        let text = self.0.get(TOKEN_BYTES..).and_then(|text| text.strip_suffix(&[0])).ok_or(MALFORMED)?;
        let text = std::str::from_utf8(text).map_err(|_| MALFORMED)?;
        ActorAddress::from_key(text).map_err(|_| MALFORMED)
    }

    /// The bytes of the key. In tables with one row per actor, this is the row's key.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// A copy that does not keep a larger buffer alive.
    pub fn detached(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }

    /// The key of a row of this actor: the actor's key and a suffix.
    pub fn with(&self, suffix: &[u8]) -> Vec<u8> {
        [self.as_bytes(), suffix].concat()
    }

    /// The range of all keys that begin with this one.
    pub fn rows(&self) -> (Vec<u8>, Vec<u8>) {
        starting_with(self.as_bytes())
    }
}

const MALFORMED: ShardStateError = ShardStateError::Malformed { what: "the key of an actor" };

impl fmt::Debug for ActorKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address() {
            Ok(address) => write!(f, "{address}"),
            Err(_) => write!(f, "{:?}", self.0),
        }
    }
}

/// The range of keys that begin with this prefix. The end is empty if all bytes of the prefix are 255.
pub(crate) fn starting_with(prefix: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            break;
        }
    }
    (prefix.to_vec(), end)
}

/// Returns the keys of the tokens `first` to `last`, both included, as a range for every table of actors. If `last` is
/// the highest token, the range ends after every possible key.
pub fn token_range(first: Token, last: Token) -> Range<Vec<u8>> {
    let end = match last.0.checked_add(1) {
        Some(next) => next.to_be_bytes().to_vec(),
        None => vec![u8::MAX; ACTOR_KEY_BYTES_MAX],
    };
    first.0.to_be_bytes().to_vec()..end
}

/// The key of an object.
pub fn object(token: Token, id: &ObjectId) -> Vec<u8> {
    let mut key = Vec::with_capacity(TOKEN_BYTES + ID_BYTES);
    key.extend_from_slice(&token.0.to_be_bytes());
    key.extend_from_slice(id.as_bytes());
    key
}

/// The key of a step in the index of its actor's history. These keys sort after those of the token's packs.
pub fn indexed_step(token: Token, number: u64) -> Vec<u8> {
    [&token.0.to_be_bytes()[..], &[u8::MAX; ID_BYTES], &number.to_be_bytes()].concat()
}

/// The key of an object that was in the pack of a step that was cut. These keys sort after those of the
/// index.
pub fn loose_object(token: Token, id: &ObjectId) -> Vec<u8> {
    let mut key = indexed_step(token, u64::MAX);
    key.extend_from_slice(id.as_bytes());
    key
}

/// The key of the row that counts the occurrences of a loose object. It sorts directly after the object's own key.
pub fn occurrences(token: Token, id: &ObjectId) -> Vec<u8> {
    let mut key = loose_object(token, id);
    key.push(0);
    key
}

/// The range of keys that contains a token's loose objects and the rows that count their occurrences.
pub(crate) fn loose_objects(token: Token) -> (Vec<u8>, Vec<u8>) {
    (indexed_step(token, u64::MAX), objects_end(token))
}

/// The end of a token's keys in the table Object, exclusive.
pub fn objects_end(token: Token) -> Vec<u8> {
    token_range(token, token).end
}

/// The key of an unacknowledged message.
pub fn outbox(sender: &ActorKey, receiver: &ActorKey, sequence: u64) -> Vec<u8> {
    numbered(sender, receiver, sequence)
}

/// The range of a pair's unacknowledged messages.
pub fn outbox_pair(sender: &ActorKey, receiver: &ActorKey) -> (Vec<u8>, Vec<u8>) {
    starting_with(&sender.with(receiver.as_bytes()))
}

/// Splits a key of the table Outbox into sender, receiver and sequence number.
///
/// # Errors
/// If the key is malformed.
pub fn read_outbox(key: &Bytes) -> Result<(ActorKey, ActorKey, u64), ShardStateError> {
    read_numbered(key)
}

/// The sequence number of a reminder's dead letter. `step` is the number of the step that makes the letter. The letter
/// names the actor itself as its sender. So its number starts at 2^52, where it cannot collide with the sequence number
/// of a message that the actor has sent to itself. A 64-bit float still represents it exactly, which matters to
/// programs that read all numbers as floats.
pub(crate) const fn letter_of_reminder(step: u64) -> u64 {
    (1 << 52) + step
}

/// The key of a dead letter.
pub fn dead_letter(receiver: &ActorKey, sender: &ActorKey, sequence: u64) -> Vec<u8> {
    numbered(receiver, sender, sequence)
}

/// Splits a key of the table DeadLetter into receiver, sender and sequence number.
///
/// # Errors
/// If the key is malformed.
pub fn read_dead_letter(key: &Bytes) -> Result<(ActorKey, ActorKey, u64), ShardStateError> {
    read_numbered(key)
}

fn numbered(owner: &ActorKey, other: &ActorKey, sequence: u64) -> Vec<u8> {
    let mut key = Vec::with_capacity(owner.0.len() + other.0.len() + 8);
    key.extend_from_slice(&owner.0);
    key.extend_from_slice(&other.0);
    key.extend_from_slice(&sequence.to_be_bytes());
    key
}

fn read_numbered(key: &Bytes) -> Result<(ActorKey, ActorKey, u64), ShardStateError> {
    let (owner, rest) = ActorKey::split(key)?;
    let (other, rest) = ActorKey::split(&rest)?;
    let sequence = rest.as_ref().try_into().map_err(|_| MALFORMED)?;
    Ok((owner, other, u64::from_be_bytes(sequence)))
}

/// The key of a reminder.
pub fn reminder(actor: &ActorKey, name: &str) -> Vec<u8> {
    actor.with(name.as_bytes())
}

/// The suffix of the key of an idempotency record: the byte 0 and the idempotency key, or the byte 1 and the
/// hash of a long key.
pub fn idempotency_suffix(key: &[u8]) -> Vec<u8> {
    let mut suffix = Vec::with_capacity(1 + key.len().min(PLAIN_IDEMPOTENCY_KEY_BYTES_MAX));
    if key.len() <= PLAIN_IDEMPOTENCY_KEY_BYTES_MAX {
        suffix.push(0);
        suffix.extend_from_slice(key);
    } else {
        suffix.push(1);
        suffix.extend_from_slice(ObjectId::of(gritmesh_store::ObjectKind::Blob, key).as_bytes());
    }
    suffix
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn key(text: &str) -> ActorKey {
        ActorKey::of(&text.parse().unwrap())
    }

    #[test]
    fn no_key_is_a_prefix_of_another_one() {
        let (short, long) = (key("counter/a"), key("counter/ab"));
        assert!(!long.as_bytes()[TOKEN_BYTES..].starts_with(&short.as_bytes()[TOKEN_BYTES..]));
        let (from, to) = short.rows();
        assert!(from <= short.with(b"x") && short.with(&[0xff; 9]) < to);
    }

    #[test]
    fn keys_of_pairs_round_trip() {
        let (sender, receiver) = (key("acme:account/alice"), key("account/bob"));
        let row = Bytes::from(outbox(&sender, &receiver, 7));
        assert_eq!(read_outbox(&row).unwrap(), (sender.clone(), receiver.clone(), 7));
        let (from, to) = outbox_pair(&sender, &receiver);
        assert!(from.as_slice() < &row[..] && row[..] < to[..]);
        let row = Bytes::from(dead_letter(&receiver, &sender, 9));
        assert_eq!(read_dead_letter(&row).unwrap(), (receiver, sender, 9));
    }

    #[test]
    fn a_key_with_a_wrong_token_is_rejected() {
        let address: ActorAddress = "counter/alice".parse().unwrap();
        let wrong = ActorKey::at(&address, Token(7));
        assert!(ActorKey::read(wrong.0).is_err());
        assert!(ActorKey::read(ActorKey::of(&address).0).is_ok());
    }

    #[test]
    fn long_idempotency_keys_are_hashed_and_distinct() {
        let (one, two) = (vec![1; 500], vec![2; 500]);
        assert_eq!(idempotency_suffix(&one).len(), 33);
        assert_ne!(idempotency_suffix(&one), idempotency_suffix(&two));
        assert_eq!(idempotency_suffix(b"k"), b"\0k");
    }

    #[test]
    fn idempotency_keys_of_up_to_128_bytes_are_stored_unchanged() {
        // With another limit, a node would not find records that were written before.
        let longest = [7_u8; 128];
        assert_eq!(idempotency_suffix(&longest), [&[0_u8][..], &longest].concat());
        assert_eq!(idempotency_suffix(&[7; 129])[0], 1);
    }

    #[test]
    fn the_range_of_the_last_token_includes_all_its_keys() {
        let range = token_range(Token(u64::MAX), Token(u64::MAX));
        let address: ActorAddress = "counter/alice".parse().unwrap();
        let last = ActorKey::at(&address, Token(u64::MAX));
        assert!(range.contains(&last.with(&[0xff; 40])));
        assert!(
            range.contains(&object(Token(u64::MAX), &ObjectId::of(gritmesh_store::ObjectKind::Blob, b"")))
        );
    }

    proptest! {
        #[test]
        fn no_bytes_panic(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            let bytes = Bytes::from(bytes);
            let _ = ActorKey::read(bytes.clone());
            let _ = ActorKey::split(&bytes);
            let _ = read_outbox(&bytes);
        }
    }
}
