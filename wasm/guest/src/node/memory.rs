//! A fake node for guest code that runs without a real node, as in a test. Collections are in memory.
//! Messages and operations are recorded, and nobody answers them.
//!
//! The functions have the same results as those of a real node. The state is thread-local, because each test
//! runs on its own thread.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound;

use serde::Deserialize;

use crate::call::codec;
use crate::frames::Bytes;

/// What the node has received from the guest.
#[derive(Debug, Default)]
pub(crate) struct Recorded {
    pub(crate) collections: BTreeMap<String, BTreeMap<Vec<u8>, Vec<u8>>>,
    /// The frames of all operations. The number of an operation is its position.
    pub(crate) started: Vec<Vec<u8>>,
    pub(crate) forgotten: Vec<u32>,
    pub(crate) sent: Vec<Vec<u8>>,
    /// The frames of the reminders that were set.
    pub(crate) reminders: Vec<Vec<u8>>,
    /// The variables and the assets of the bundle.
    pub(crate) variables: BTreeMap<String, String>,
    pub(crate) assets: BTreeMap<String, Vec<u8>>,
    /// The answer to each request about a large object. Without it, such requests fail.
    pub(crate) object: Option<Vec<u8>>,
    /// The log lines with their levels.
    #[cfg(test)]
    pub(crate) logged: Vec<(u32, String)>,
    /// The last result, which the guest may take.
    result: Vec<u8>,
}

thread_local! {
    static NODE: RefCell<Recorded> = RefCell::default();
}

const ABSENT: u64 = 1 << 32;
const FAILED: u64 = 2 << 32;

/// Reads what the node of this thread has received.
#[cfg(test)]
pub(crate) fn recorded<T>(read: impl FnOnce(&mut Recorded) -> T) -> T {
    with(read)
}

/// Replaces the node of this thread by a new one.
#[cfg(test)]
pub(crate) fn reset() {
    with(|node| *node = Recorded::default());
}

fn with<T>(code: impl FnOnce(&mut Recorded) -> T) -> T {
    NODE.with_borrow_mut(code)
}

impl Recorded {
    fn done(&mut self, result: Vec<u8>) -> u64 {
        self.result = result;
        self.result.len() as u64
    }

    fn failed(&mut self, detail: &str) -> u64 {
        let frame = BTreeMap::from([("code", "not_delivered"), ("detail", detail)]);
        FAILED | self.done(codec::encode(&frame).expect("texts can be encoded"))
    }
}

pub(super) fn take(length: usize) -> Vec<u8> {
    let result = with(|node| std::mem::take(&mut node.result));
    assert_eq!(result.len(), length, "a guest takes the whole result, once");
    result
}

pub(super) fn get(collection: &str, key: &[u8]) -> u64 {
    with(|node| match node.collections.get(collection).and_then(|entries| entries.get(key)).cloned() {
        Some(value) => node.done(value),
        None => ABSENT,
    })
}

pub(super) fn put(collection: &str, key: &[u8], value: &[u8]) -> u64 {
    with(|node| {
        let entries = node.collections.entry(collection.to_owned()).or_default();
        entries.insert(key.to_vec(), value.to_vec());
        0
    })
}

pub(super) fn remove(collection: &str, key: &[u8]) -> u64 {
    with(|node| match node.collections.get_mut(collection).and_then(|entries| entries.remove(key)) {
        Some(_) => 0,
        None => ABSENT,
    })
}

pub(super) fn range(frame: &[u8]) -> u64 {
    #[derive(Deserialize)]
    struct Request<'a> {
        collection: &'a str,
        #[serde(borrow)]
        from: Bytes<'a>,
        #[serde(borrow, default)]
        to: Option<Bytes<'a>>,
        limit: usize,
    }
    let Request { collection, from, to, limit } =
        rmp_serde::from_slice(frame).expect("the guest encodes its frames");
    with(|node| {
        let Some(entries) = node.collections.get(collection) else { return ABSENT };
        let end = to.map_or(Bound::Unbounded, |to| Bound::Excluded(to.0));
        let found = entries.range::<[u8], _>((Bound::Included(from.0), end)).take(limit);
        let found: Vec<(Bytes<'_>, Bytes<'_>)> =
            found.map(|(key, value)| (Bytes(key), Bytes(value))).collect();
        let result = codec::encode(&found).expect("bytes can be encoded");
        node.done(result)
    })
}

pub(super) fn length(collection: &str) -> u64 {
    with(|node| {
        let length = node.collections.get(collection).map_or(0, BTreeMap::len);
        node.done(codec::encode(&length).expect("a number can be encoded"))
    })
}

pub(super) fn clear(collection: &str) -> u64 {
    with(|node| {
        node.collections.remove(collection);
        0
    })
}

pub(super) fn start(frame: &[u8]) -> u64 {
    with(|node| {
        node.started.push(frame.to_vec());
        node.started.len() as u64 - 1
    })
}

pub(super) fn write_part(frame: &[u8]) -> u64 {
    start(frame)
}

pub(super) fn forget(operation: u32) {
    // A handler that still waits is dropped when its thread ends, and the node of the thread may be gone
    // already.
    let _gone = NODE.try_with(|node| node.borrow_mut().forgotten.push(operation));
}

pub(super) fn send(frame: &[u8]) -> u64 {
    with(|node| {
        node.sent.push(frame.to_vec());
        0
    })
}

pub(super) fn remind(frame: &[u8]) -> u64 {
    with(|node| {
        node.reminders.push(frame.to_vec());
        0
    })
}

pub(super) fn cancel_reminder(_: &str) -> u64 {
    ABSENT
}

pub(super) fn reminders() -> u64 {
    let none: [u8; 0] = [];
    with(|node| node.done(codec::encode(&none).expect("an empty list can be encoded")))
}

pub(super) fn object(_: &[u8]) -> u64 {
    with(|node| match node.object.clone() {
        Some(answer) => node.done(answer),
        None => node.failed("large objects need a node"),
    })
}

pub(super) fn env(name: &str) -> u64 {
    with(|node| match node.variables.get(name).cloned() {
        Some(value) => node.done(value.into_bytes()),
        None => ABSENT,
    })
}

pub(super) fn asset(path: &str, from: usize) -> u64 {
    with(|node| match node.assets.get(path) {
        Some(content) => {
            let part = content.iter().skip(from).take(super::ASSET_PART_BYTES).copied().collect();
            node.done(part)
        }
        None => ABSENT,
    })
}

/// Returns a constant instead of a random number, so that a test can recognise it.
pub(super) fn random() -> u64 {
    4
}

#[cfg(test)]
pub(super) fn log(level: u32, text: &str) {
    with(|node| node.logged.push((level, text.to_owned())));
}

pub(super) fn abort(text: &str) -> ! {
    panic!("{text}")
}
