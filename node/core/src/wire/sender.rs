//! Adds a prefix that names the caller, for calls whose fields do not identify the caller.
//!
//! **Problem.** The receiver needs to know its caller. A call from an actor names the caller in its call chain, and a
//! message of a durable actor names its sender. But calls from outside and messages to volatile actors name no caller.
//! Adding a field for the caller is not possible: the fields of a call have fixed positions, so a node of an earlier
//! release could not read the call.
//!
//! **Design.** rkyv reads a call from its end, so every release ignores additional bytes at its beginning. These bytes,
//! the *prefix*, contain the key of the sender, which is its encoded address. The prefix begins with 0. A call without
//! a prefix begins with the key of the receiver, and no key begins with 0.
//!
//! ```text
//! 0 │ length of the sender, u16 little-endian │ key of the sender; empty if it is outside │ call
//! ```
//!
//! If a trusted proxy has authenticated the client, the marker byte 3 and the client's name (its *principal*) follow
//! the empty key. An earlier release ignores the principal:
//!
//! ```text
//! 0 │ 0, u16 │ 3 │ length of the principal, u16 little-endian │ principal │ call
//! ```
//!
//! A node may forward a call after it has bound the idempotency key to the request. Then the prefix ends with the hash
//! of the request. The next node cannot compute this hash, because the call now has the method name and the default
//! arguments of the forwarding node's build.
//!
//! ```text
//! 5 │ 32, u16 │ hash of the request, hexadecimal │ call
//! ```
//!
//! If a call has no sender prefix, the caller is code in the process of a node. A node of an earlier release
//! neither writes the prefix nor forwards it.

use gritmesh_actor::{Caller, Header, InvocationSource, RequestHash};
use gritmesh_runtime::{ActorAddress, AddressError};

/// The first byte of the prefix. A call without a prefix begins with the key of its receiver. That key begins
/// with the name of a tenant, which has no control characters.
const MARK: u8 = 0;

/// The byte in front of a principal. It is a control character, so no call without a prefix begins with it.
const PRINCIPAL: u8 = 3;

/// The byte in front of the hash of a request.
const REQUEST: u8 = 5;

/// The bytes in front of a call. Most calls need none.
pub(crate) fn prefix(header: &Header) -> Vec<u8> {
    let mut prefix = caller(header);
    if let InvocationSource::Keyed { request: Some(request), .. } = &header.origin {
        prefix.extend(marked(REQUEST, &format!("{:032x}", u128::from_be_bytes(*request))));
    }
    prefix
}

fn caller(header: &Header) -> Vec<u8> {
    // A stored message or a reminder needs no prefix, because its origin already names the sender.
    match header.chain.sender().filter(|_| !header.origin.is_delivery()) {
        None | Some(Caller::Node) => Vec::new(),
        Some(Caller::Outside) => marked(MARK, ""),
        Some(Caller::Principal(client)) => [marked(MARK, ""), marked(PRINCIPAL, client.as_str())].concat(),
        Some(Caller::Actor(sender)) => marked(MARK, sender.as_key()),
    }
}

/// Encodes a mark, the length of a text, and the text.
fn marked(mark: u8, text: &str) -> Vec<u8> {
    let length = u16::try_from(text.len()).expect("addresses and principals have less than 1 KiB");
    [&[mark][..], &length.to_le_bytes(), text.as_bytes()].concat()
}

/// Reads the caller from the bytes of a call with its prefix. Only valid if the call chain is empty.
///
/// # Errors
/// If the prefix is malformed.
pub(crate) fn read(call: &[u8]) -> Result<Caller, AddressError> {
    match read_marked(MARK, call)? {
        None => Ok(Caller::Node),
        Some(("", rest)) => match read_marked(PRINCIPAL, rest)? {
            None => Ok(Caller::Outside),
            Some((client, _)) => client.parse().map(Caller::Principal).map_err(|_| AddressError::Shape),
        },
        Some((key, _)) => ActorAddress::from_key(key).map(Caller::Actor),
    }
}

/// Reads the hash of the request to which an earlier node bound the call's idempotency key, if any.
pub(crate) fn read_request(mut call: &[u8]) -> Option<RequestHash> {
    for mark in [MARK, PRINCIPAL] {
        call = read_marked(mark, call).ok()?.map_or(call, |(_, rest)| rest);
    }
    let (hash, _) = read_marked(REQUEST, call).ok()??;
    u128::from_str_radix(hash, 16).ok().map(u128::to_be_bytes)
}

/// Reads a text that [`marked`] has encoded at the beginning of `bytes`. Also returns the bytes after the
/// text. `None` if `bytes` do not begin with the mark.
fn read_marked(mark: u8, bytes: &[u8]) -> Result<Option<(&str, &[u8])>, AddressError> {
    let [first, low, high, rest @ ..] = bytes else { return Ok(None) };
    if *first != mark {
        return Ok(None);
    }
    let parts = rest.split_at_checked(usize::from(u16::from_le_bytes([*low, *high])));
    let (text, rest) = parts.ok_or(AddressError::Shape)?;
    let text = std::str::from_utf8(text).map_err(|_| AddressError::Shape)?;
    Ok(Some((text, rest)))
}

#[cfg(test)]
mod tests {
    use gritmesh_actor::Chain;
    use gritmesh_runtime::Instant;
    use proptest::prelude::*;

    use super::*;

    fn header(sender: Caller) -> Header {
        let address = ActorAddress::new("counter", "alice").unwrap();
        Header::new(address, "add".into(), Instant::ZERO).with_chain(Chain::sent_by(sender))
    }

    #[test]
    fn every_sender_is_read_again() {
        let actor = Caller::Actor(ActorAddress::in_tenant("acme", "shop", "1").unwrap());
        let client = Caller::of_client("ann@example.org".parse().ok());
        for sender in [Caller::Node, Caller::Outside, actor, client] {
            let call = [&prefix(&header(sender.clone()))[..], b"default\0counter\0alice"].concat();
            assert_eq!(read(&call), Ok(sender));
        }
    }

    #[test]
    fn a_bound_key_keeps_its_request_and_its_caller() {
        for caller in [Caller::Node, Caller::Outside, Caller::Principal("ann".parse().unwrap())] {
            for request in [None, Some([0; 16]), Some([0xa7; 16])] {
                let origin = InvocationSource::Keyed { key: b"k".as_slice().into(), request };
                let call =
                    [&prefix(&header(caller.clone()).with_origin(origin))[..], b"default\0counter"].concat();
                assert_eq!((read(&call), read_request(&call)), (Ok(caller.clone()), request));
            }
        }
    }

    #[test]
    fn a_sender_that_the_call_names_is_not_written_again() {
        let sender = ActorAddress::new("shop", "1").unwrap();
        let waits = header(Caller::Outside).with_chain(Chain::EMPTY.then(sender.clone()));
        assert!(prefix(&waits).is_empty());
        let message = InvocationSource::Message {
            from: sender,
            sequence: 1,
            id: [0; 32],
            refusals: 0,
            held_from: 1,
            log_index: 0,
            arguments: None,
        };
        assert!(prefix(&header(Caller::Node).with_origin(message)).is_empty());
    }

    proptest! {
        #[test]
        fn hostile_bytes_never_panic(mut bytes in prop::collection::vec(any::<u8>(), 1..100)) {
            let _ = read(&bytes);
            bytes[0] = MARK;
            let _ = read(&bytes);
        }
    }
}
