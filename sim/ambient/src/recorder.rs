//! Records which handler a thread runs, and which non-deterministic functions it calls.

use std::cell::{Cell, RefCell};

use crate::places;
#[cfg(all(target_os = "linux", target_env = "gnu", not(target_feature = "crt-static")))]
use crate::uses::{FRAMES_MAX, Source};
use crate::uses::{HandlerName, Noted, Use};

/// Maximum number of different stacks that a thread records between two calls to [`take_uses`]. Harmless ones count
/// too, for example one for each log line, because only `take_uses` can tell them apart. The last record says that the
/// list is full.
const USES_MAX: usize = 1024;

thread_local! {
    /// The handler that the thread runs. The value has no destructor, so it can be read even while the thread
    /// ends.
    static HANDLER: Cell<Option<HandlerName>> = const { Cell::new(None) };
    /// The state of the generator for the keys of hash maps.
    static HASH_SEED: Cell<Option<u64>> = const { Cell::new(None) };
    static NOTED: RefCell<Vec<Noted>> = const { RefCell::new(Vec::new()) };
}

/// Prepares this thread: from now on it records which non-deterministic functions its handlers call, and
/// `seed` determines the keys of its hash maps. Must be called before the thread creates its first hash map,
/// because the standard library creates the keys only once for each thread.
pub fn prepare(seed: u64) {
    NOTED.with_borrow_mut(|noted| noted.reserve_exact(USES_MAX));
    // The first backtrace of a process allocates. It is taken here, so that it never happens inside an allocator.
    backtrace::trace(|_| false);
    HASH_SEED.set(Some(seed));
    #[cfg(all(target_os = "linux", target_env = "gnu", not(target_feature = "crt-static")))]
    crate::interposed::link();
}

/// Runs code of a handler. If the thread was [prepared](prepare), it records the non-deterministic functions that
/// the code calls.
pub fn within<T>(handler: HandlerName, run: impl FnOnce() -> T) -> T {
    struct Restore(Option<HandlerName>);
    impl Drop for Restore {
        fn drop(&mut self) {
            HANDLER.set(self.0);
        }
    }
    let _restore = Restore(HANDLER.replace(Some(handler)));
    run()
}

/// Returns the calls to non-deterministic functions that handlers on this thread have made since the last
/// `take_uses`, without duplicates. Leaves out harmless calls by loggers and allocators.
pub fn take_uses() -> Vec<Use> {
    let noted = NOTED.with_borrow_mut(|noted| {
        let taken = noted.clone();
        noted.clear();
        taken
    });
    let mut uses: Vec<Use> = noted.iter().filter_map(places::name).collect();
    uses.sort();
    uses.dedup();
    uses
}

/// Records a call to a non-deterministic function, if the thread runs a handler. Does not allocate.
#[cfg(all(target_os = "linux", target_env = "gnu", not(target_feature = "crt-static")))]
pub(crate) fn note(source: Source) {
    // No handler is set while this function runs, so that its own calls are not recorded.
    let Some(handler) = HANDLER.replace(None) else { return };
    let mut frames = [std::ptr::null_mut(); FRAMES_MAX];
    let mut depth = 0;
    backtrace::trace(|frame| {
        frames[depth] = frame.ip();
        depth += 1;
        depth < FRAMES_MAX
    });
    let noted = Noted { handler, source, frames };
    // A push within the capacity does not allocate. On a thread that was not prepared, the capacity is zero,
    // so nothing is recorded. On a thread that is ending, the list no longer exists, so `try_with` fails.
    let _ = NOTED.try_with(|list| {
        if let Ok(mut list) = list.try_borrow_mut()
            && list.len() < list.capacity()
            && !list.contains(&noted)
        {
            let full =
                Noted { handler, source: Source::Unrecorded, frames: [std::ptr::null_mut(); FRAMES_MAX] };
            let is_last = list.len() + 1 == list.capacity();
            list.push(if is_last { full } else { noted });
        }
    });
    HANDLER.set(Some(handler));
}

/// Returns the next 64 bits for the keys of hash maps, or `None` if the thread was not prepared.
#[cfg(all(target_os = "linux", target_env = "gnu", not(target_feature = "crt-static")))]
pub(crate) fn next_hash_key() -> Option<u64> {
    let seed = HASH_SEED.get()?.wrapping_add(0x9E37_79B9_7F4A_7C15);
    HASH_SEED.set(Some(seed));
    // SplitMix64 (Steele, Lea and Flood, 2014).
    let mixed = (seed ^ (seed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    Some(mixed ^ (mixed >> 31))
}
