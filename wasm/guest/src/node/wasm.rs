//! The imports of a guest. Texts and frames are passed as an address and a length in the guest's memory.

#![expect(unsafe_code, reason = "the functions of the node are foreign functions")]

mod raw {
    #[link(wasm_import_module = "gritmesh_1.0")]
    unsafe extern "C" {
        pub(super) fn take(address: *mut u8);
        pub(super) fn get(
            collection: *const u8,
            collection_len: usize,
            key: *const u8,
            key_len: usize,
        ) -> u64;
        pub(super) fn put(
            collection: *const u8,
            collection_len: usize,
            key: *const u8,
            key_len: usize,
            value: *const u8,
            value_len: usize,
        ) -> u64;
        pub(super) fn remove(
            collection: *const u8,
            collection_len: usize,
            key: *const u8,
            key_len: usize,
        ) -> u64;
        pub(super) fn range(frame: *const u8, len: usize) -> u64;
        pub(super) fn length(collection: *const u8, len: usize) -> u64;
        pub(super) fn clear(collection: *const u8, len: usize) -> u64;
        pub(super) fn start(frame: *const u8, len: usize) -> u64;
        pub(in crate::node) safe fn forget(operation: u32);
        pub(super) fn send(frame: *const u8, len: usize) -> u64;
        pub(super) fn remind(frame: *const u8, len: usize) -> u64;
        pub(super) fn cancel_reminder(name: *const u8, len: usize) -> u64;
        pub(in crate::node) safe fn reminders() -> u64;
        pub(super) fn object(frame: *const u8, len: usize) -> u64;
        pub(in crate::node) safe fn random() -> u64;
        pub(super) fn log(level: u32, text: *const u8, len: usize);
        pub(super) fn abort(text: *const u8, len: usize) -> !;
    }

    // Later versions of the ABI add these functions. A module that calls none of them also runs on older nodes.
    #[link(wasm_import_module = "gritmesh_1.1")]
    unsafe extern "C" {
        pub(super) fn env(name: *const u8, len: usize) -> u64;
        pub(super) fn asset(path: *const u8, len: usize, from: usize) -> u64;
    }

    #[link(wasm_import_module = "gritmesh_1.2")]
    unsafe extern "C" {
        pub(super) fn write_part(frame: *const u8, len: usize) -> u64;
    }
}

pub(super) use raw::{forget, random, reminders};

/// Copies the last result of the node, which has this length.
pub(super) fn take(length: usize) -> Vec<u8> {
    let mut result = vec![0; length];
    // SAFETY: The node writes exactly the length that it has returned, and `result` has room for it.
    unsafe { raw::take(result.as_mut_ptr()) };
    result
}

pub(super) fn get(collection: &str, key: &[u8]) -> u64 {
    // SAFETY: The node only reads the two slices, and only during the call.
    unsafe { raw::get(collection.as_ptr(), collection.len(), key.as_ptr(), key.len()) }
}

pub(super) fn put(collection: &str, key: &[u8], value: &[u8]) -> u64 {
    // SAFETY: The node only reads the three slices, and only during the call.
    unsafe {
        raw::put(collection.as_ptr(), collection.len(), key.as_ptr(), key.len(), value.as_ptr(), value.len())
    }
}

pub(super) fn remove(collection: &str, key: &[u8]) -> u64 {
    // SAFETY: The node only reads the two slices, and only during the call.
    unsafe { raw::remove(collection.as_ptr(), collection.len(), key.as_ptr(), key.len()) }
}

pub(super) fn log(level: u32, text: &str) {
    // SAFETY: The node only reads the text, and only during the call.
    unsafe { raw::log(level, text.as_ptr(), text.len()) }
}

pub(super) fn abort(text: &str) -> ! {
    // SAFETY: The node only reads the text, and does not return to the guest.
    unsafe { raw::abort(text.as_ptr(), text.len()) }
}

pub(super) fn asset(path: &str, from: usize) -> u64 {
    // SAFETY: The node only reads the path, and only during the call.
    unsafe { raw::asset(path.as_ptr(), path.len(), from) }
}

/// Declares functions whose only argument is a text or a frame.
macro_rules! with_one_argument {
    ($($function:ident($argument:ty);)*) => {$(
        pub(super) fn $function(argument: $argument) -> u64 {
            // SAFETY: The node only reads the argument, and only during the call.
            unsafe { raw::$function(argument.as_ptr(), argument.len()) }
        }
    )*};
}

with_one_argument! {
    range(&[u8]);
    length(&str);
    clear(&str);
    start(&[u8]);
    send(&[u8]);
    remind(&[u8]);
    cancel_reminder(&str);
    object(&[u8]);
    env(&str);
    write_part(&[u8]);
}
