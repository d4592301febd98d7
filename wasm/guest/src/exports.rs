//! The exports of a guest, as `docs/abi.md` specifies them. The macro [`export!`](crate::export) gives them
//! their names.

#![expect(unsafe_code, reason = "the node passes addresses in the guest's memory")]

use std::alloc::{Layout, alloc};
use std::cell::RefCell;
use std::sync::Once;

use crate::description::Description;
use crate::invocation::Invocation;
use crate::log::NodeLog;
use crate::{node, running};

thread_local! {
    /// The last result. The node copies it before it calls the guest again.
    static RESULT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Returns the address of free memory for a frame, or 0 if there is none.
pub fn allocate(length: usize) -> usize {
    match Layout::array::<u8>(length.max(1)) {
        // SAFETY: The size of the layout is not 0.
        Ok(layout) => unsafe { alloc(layout) as usize },
        Err(_) => 0,
    }
}

/// Describes the actor types of the guest.
pub fn describe(add: fn(&mut Description)) -> u64 {
    prepare();
    let mut description = Description::default();
    add(&mut description);
    returned(Some(description.into_frame()))
}

/// Begins an invocation.
///
/// # Safety
/// `address` must come from [`allocate`] with the same length, and must not be used again.
pub unsafe fn handle(address: usize, length: usize, offer: fn(&mut Invocation<'_>)) -> u64 {
    prepare();
    // SAFETY: The caller guarantees that `address` comes from `allocate` with this length, and is used once.
    let frame = unsafe { frame(address, length) };
    returned(running::begin(&frame, offer))
}

/// Continues the invocation that waits.
///
/// # Safety
/// As for [`handle`].
pub unsafe fn handle_answer(address: usize, length: usize) -> u64 {
    // SAFETY: The caller guarantees that `address` comes from `allocate` with this length, and is used once.
    let frame = unsafe { frame(address, length) };
    returned(running::resume(&frame))
}

/// Takes over the memory of a frame.
///
/// # Safety
/// As for [`handle`].
unsafe fn frame(address: usize, length: usize) -> Vec<u8> {
    // SAFETY: `allocate` has returned this address for this length, with the layout of a `Vec<u8>`, and the
    // node has written all of its bytes. A frame is never empty.
    unsafe { Vec::from_raw_parts(address as *mut u8, length, length) }
}

/// Keeps a result until the next call, and packs its address and length into one number. `None` becomes 0.
fn returned(result: Option<Vec<u8>>) -> u64 {
    let Some(result) = result else { return 0 };
    let packed = ((result.as_ptr() as u64) << 32) | result.len() as u64;
    RESULT.set(result);
    packed
}

/// Installs hooks that pass log lines and panics to the node. Without them, the node would learn only that
/// the guest has failed.
fn prepare() {
    static PREPARED: Once = Once::new();
    PREPARED.call_once(|| {
        std::panic::set_hook(Box::new(|panic| node::abort(&panic.to_string())));
        // The application may have its own subscriber.
        let _already_set = tracing::subscriber::set_global_default(NodeLog);
    });
}
