//! Why a handler runs: because of a call, a message or a reminder.

use std::sync::Arc;

use gritmesh_runtime::ActorAddress;

use crate::call::caller::Principal;
use crate::call::codec::canonical;
use crate::call::retried_firing::RetriedFiring;

/// Maximum length of a caller's idempotency key. The key is stored with the answer.
pub const KEY_BYTES_MAX: usize = 1_024;

/// The idempotency key under which a refused call runs again, after `repeats` refusals.
pub(crate) fn repeated_key(key: &[u8], repeats: u32) -> Arc<[u8]> {
    let derived = [key, &[0], &repeats.to_le_bytes()].concat();
    if derived.len() <= KEY_BYTES_MAX { derived.into() } else { blake3::hash(&derived).as_bytes()[..].into() }
}

/// Whether the key looks like one that was derived for a handler's call: a hash and a count, perhaps with the suffix of
/// [`repeated_key`]. The last byte of the count is zero, which no client can send. The zero in the suffix does not
/// suffice, because a repeated UUID has it too.
fn is_derived(key: &[u8]) -> bool {
    matches!(key.get(35..), Some([0] | [0, 0, _, _, _, _]))
}

/// Identifies a request: the first half of a BLAKE3 hash of the client, the method and the arguments. For a handler's
/// call, it identifies only the method. Compare two of them with [`is_same_request`].
pub type RequestHash = [u8; 16];

/// The beginning of the [`RequestHash`] of a handler's call. It is stored with answers, so it must not change.
const HANDLER_MARK: &[u8; 8] = b"call of ";

/// The [`RequestHash`] of a handler's call that names no method. Answers that older nodes have stored have it.
const ANY_METHOD: RequestHash = *b"call of an actor";

/// A BLAKE3 hash that identifies one run of a durable actor's handler. It is unique in the cluster, and all
/// retries of the run have the same hash.
pub(crate) type InvocationId = [u8; 32];

/// The hash of a method and its arguments, to which an idempotency key is bound. `arguments` are the arguments as
/// the caller sent them, without the defaults of this build. The hash does not depend on the order of fields or of
/// map entries. If a trusted proxy has authenticated the `client`, the hash includes the client, because a handler may
/// give each client a different answer.
pub fn request_hash(client: Option<&Principal>, method: &str, arguments: &[u8]) -> RequestHash {
    let mut hasher = blake3::Hasher::new();
    hasher.update(method.as_bytes()).update(&[0]).update(&canonical(arguments));
    if let Some(client) = client {
        hasher.update(&[0]).update(client.as_str().as_bytes());
    }
    *hasher.finalize().as_bytes().first_chunk().expect("a BLAKE3 hash is longer")
}

/// The [`RequestHash`] of a handler's call: the mark, and 4 bytes of a hash for each of two names of the method. The
/// alias lets the builds before and after a rename recognise each other's answers.
fn handler_request(method: &str, first_alias: Option<&str>) -> RequestHash {
    let mut request = [0; 16];
    request[..8].copy_from_slice(HANDLER_MARK);
    for (at, name) in [(8, method), (12, first_alias.unwrap_or(method))] {
        request[at..at + 4].copy_from_slice(&blake3::hash(name.as_bytes()).as_bytes()[..4]);
    }
    request
}

/// Whether two calls with one idempotency key are the same request, and so share an answer. Calls of handlers are the
/// same if their methods share a name.
pub fn is_same_request(first: &RequestHash, second: &RequestHash) -> bool {
    if !first.starts_with(HANDLER_MARK) || !second.starts_with(HANDLER_MARK) {
        return first == second;
    }
    let is_shared = |name: &[u8]| second[8..].starts_with(name) || second.ends_with(name);
    *first == ANY_METHOD || *second == ANY_METHOD || is_shared(&first[8..12]) || is_shared(&first[12..])
}

/// Why a handler runs. A durable actor records different data for each source, to detect duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum InvocationSource {
    /// A call without an idempotency key. It runs at most once, so the actor records nothing about it.
    #[default]
    Call,
    /// A call with an idempotency key. A client gave the key, or it was derived for a call that a durable
    /// handler makes. The answer is recorded.
    Keyed {
        /// The idempotency key. It is unique only within the called actor.
        key: Arc<[u8]>,
        /// The hash of the request that the key is bound to. `None` if the key is not bound.
        request: Option<RequestHash>,
    },
    /// A message that a client has sent. The actor's shard keeps it until it has run.
    Outside {
        /// The name under which the shard keeps the message.
        name: Arc<str>,
        /// The message's idempotency key. The client may use the same key for a call.
        key: Arc<[u8]>,
        /// The hash of the request that the key is bound to. `None` if the key is not bound.
        request: Option<RequestHash>,
        /// How many times the handler has refused the message.
        refusals: u32,
        /// The client that sent the message, if a trusted proxy has authenticated it.
        principal: Option<Principal>,
    },
    /// A message from a durable actor's outbox.
    Message {
        /// The durable actor whose step has sent the message.
        from: ActorAddress,
        /// The position of the message among all messages from this sender to this receiver.
        sequence: u64,
        /// The id of the Grit object that contains the message.
        id: [u8; 32],
        /// How many times the handler has refused the message.
        refusals: u32,
        /// The sequence number of the oldest message that the sender still holds for this receiver. The receiver has
        /// processed all earlier messages, even if it has no record of them.
        held_from: u64,
        /// The log index that the sender's shard had applied at this delivery attempt. A purged receiver no longer
        /// knows which messages it has processed. So its shard refuses a delivery whose index is before the fence,
        /// because the delivery may be a late duplicate.
        log_index: u64,
        /// The arguments of the message, which its dead letter needs. `None` until the message reaches its receiver.
        arguments: Option<Arc<[u8]>>,
    },
    /// A reminder of the actor itself.
    Reminder {
        /// The reminder's name. Other actors may have reminders with the same name.
        name: Arc<str>,
        /// When the reminder was due.
        due_unix_ms: u64,
        /// The step that set the reminder.
        set_by: [u8; 32],
        /// Whether the reminder is too late to run. The actor then makes a step without running the handler,
        /// and the step moves the reminder to its next time.
        skip: bool,
        /// How many times the handler has refused the reminder for this due time.
        refusals: u32,
    },
}

impl InvocationSource {
    /// The origin of a call with or without an idempotency key.
    pub fn of_key(key: Option<Arc<[u8]>>) -> Self {
        key.map_or(Self::Call, |key| Self::Keyed { key, request: None })
    }

    /// Whether there is an idempotency key that is not bound to a request yet.
    pub(crate) const fn has_unbound_key(&self) -> bool {
        matches!(self, Self::Keyed { request: None, .. } | Self::Outside { request: None, .. })
    }

    /// Binds an idempotency key to one request, so that a different request cannot get its answer. See
    /// [`request_hash`].
    pub(crate) fn bind(&mut self, client: Option<&Principal>, method: &str, arguments: &[u8]) {
        if let Self::Keyed { request, .. } | Self::Outside { request, .. } = self {
            *request = Some(request_hash(client, method, arguments));
        }
    }

    /// Binds the key of a handler's call to the method, so that neither a client nor a call to another method gets the
    /// answer. A derived key already depends on the method. It stays unbound, because the hash would make each
    /// recorded answer larger.
    pub(crate) fn bind_to_method<'a>(&mut self, method: &str, first_alias: impl FnOnce() -> Option<&'a str>) {
        if let Self::Keyed { key, request } = self
            && !is_derived(key)
        {
            request.get_or_insert_with(|| handler_request(method, first_alias()));
        }
    }

    /// Keeps a copy of a message's arguments for a dead letter. The handler consumes the arguments, and may
    /// still refuse the message.
    pub(crate) fn keep_arguments(&mut self, received: &[u8]) {
        if let Self::Message { arguments, .. } = self {
            *arguments = Some(received.into());
        }
    }

    /// Whether this is a message or reminder, which the node delivers without a waiting caller. The node
    /// needs no answer. It only has to learn that the message or reminder was processed.
    pub const fn is_delivery(&self) -> bool {
        matches!(self, Self::Outside { .. } | Self::Message { .. } | Self::Reminder { .. })
    }

    /// Whether the caller's retry is a new invocation, whose calls have new keys. Only a key that the caller has chosen
    /// stays the same: a handler that repeats a call derives another one.
    pub(crate) fn is_retried_as_new(&self) -> bool {
        match self {
            Self::Call => true,
            Self::Keyed { key, request } => request.is_none() && is_derived(key),
            Self::Outside { .. } | Self::Message { .. } | Self::Reminder { .. } => false,
        }
    }

    /// Whether the actor's own shard stores this work, which only a durable actor can complete.
    pub(crate) const fn needs_durable_actor(&self) -> bool {
        matches!(self, Self::Outside { .. } | Self::Reminder { .. })
    }

    /// Returns the identifier of this invocation of `actor`. A retry has the same identifier. Idempotency
    /// keys, the sequence numbers of messages and the names of reminders are unique only within one actor, so
    /// the identifier depends on the actor.
    pub(crate) fn invocation(&self, actor: &ActorAddress, mut random: impl FnMut() -> u64) -> InvocationId {
        let mut hasher = blake3::Hasher::new();
        hasher.update(actor.as_key().as_bytes());
        match self {
            // 128 random bits never collide in practice.
            Self::Call => hasher.update(&[0]).update(&random().to_be_bytes()).update(&random().to_be_bytes()),
            Self::Keyed { key, .. } | Self::Outside { key, .. } => hasher.update(&[1]).update(key),
            Self::Message { from, sequence, .. } => {
                hasher.update(&[2]).update(from.as_key().as_bytes()).update(&sequence.to_be_bytes())
            }
            // The name and the due time do not identify a run, because a handler can set a reminder again for
            // the same time. So the hash includes the step that set the reminder.
            Self::Reminder { name, due_unix_ms, set_by, .. } => {
                let name = RetriedFiring::read(name).map_or(&**name, |firing| firing.reminder);
                hasher.update(&[3]).update(name.as_bytes()).update(&due_unix_ms.to_be_bytes()).update(set_by)
            }
        };
        *hasher.finalize().as_bytes()
    }

    /// How many times the handler has refused this message or reminder; `None` if a caller waits for the
    /// answer.
    pub(crate) const fn refusals(&self) -> Option<u32> {
        match self {
            Self::Outside { refusals, .. }
            | Self::Message { refusals, .. }
            | Self::Reminder { refusals, .. } => Some(*refusals),
            Self::Call | Self::Keyed { .. } => None,
        }
    }

    /// Whether the actor makes a step for the reminder without running its handler.
    pub(crate) const fn is_skipped(&self) -> bool {
        matches!(self, Self::Reminder { skip: true, .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_retries_have_the_same_identifier() {
        let [a, b] = ["a", "b"].map(|id| ActorAddress::new("ledger", id).unwrap());
        let message = |refusals| InvocationSource::Message {
            from: a.clone(),
            sequence: 1,
            id: [0; 32],
            refusals,
            held_from: 1,
            log_index: 0,
            arguments: None,
        };
        let reminder = |refusals| InvocationSource::Reminder {
            name: "r".into(),
            due_unix_ms: 1,
            set_by: [0; 32],
            skip: false,
            refusals,
        };
        let outside = |refusals| InvocationSource::Outside {
            name: "1k".into(),
            key: b"k"[..].into(),
            request: None,
            refusals,
            principal: None,
        };
        let retried = |refusals| match reminder(refusals) {
            InvocationSource::Reminder { due_unix_ms, set_by, skip, refusals, .. } => {
                let name = RetriedFiring { reminder: "r", due_unix_ms, delay_ms: 500 }.name().into();
                InvocationSource::Reminder { name, due_unix_ms, set_by, skip, refusals }
            }
            other => other,
        };
        let identifier =
            |source: InvocationSource| source.invocation(&a, || unreachable!("nothing is random"));
        assert_eq!(identifier(reminder(0)), identifier(retried(1)), "a retry apart from its reminder");
        let keyed = |_| InvocationSource::of_key(Some(b"k"[..].into()));
        let sources: [&dyn Fn(u32) -> InvocationSource; 4] = [&message, &reminder, &outside, &keyed];
        for source in sources {
            let of =
                |actor, refusals| source(refusals).invocation(actor, || unreachable!("nothing is random"));
            assert_eq!(of(&a, 0), of(&a, 1));
            assert_ne!(of(&a, 0), of(&b, 0), "{:?}", source(0));
        }
        let mut random = 0;
        let mut of_call = || {
            InvocationSource::Call.invocation(&a, || {
                random += 1;
                random
            })
        };
        assert_ne!(of_call(), of_call());
    }
}
