//! Suppresses the panic messages of some threads, and records the source locations of the panics.
//!
//! A search for a smaller run fails hundreds of times. So many messages would hide the result, and a backtrace takes
//! longer than a run. The location of the panic tells whether two runs fail in the same way.

use std::collections::BTreeMap;
use std::panic::{set_hook, take_hook};
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;

/// The threads whose panics are not printed.
pub(super) struct SilentThreads {
    /// The common beginning of the names of these threads.
    prefix: String,
    /// The source location of the first panic of each thread.
    places: Arc<Mutex<BTreeMap<String, String>>>,
}

impl SilentThreads {
    /// Silences all threads whose name begins with `prefix`, until the process ends.
    pub(super) fn named(prefix: String) -> Self {
        let places: Arc<Mutex<BTreeMap<String, String>>> = Arc::default();
        let (seen, silent, print) = (Arc::clone(&places), prefix.clone(), take_hook());
        set_hook(Box::new(move |panic| match thread::current().name() {
            Some(name) if name.starts_with(&silent) => {
                let place = panic.location().map(ToString::to_string).unwrap_or_default();
                seen.lock().entry(name.to_owned()).or_insert(place);
            }
            _ => print(panic),
        }));
        Self { prefix, places }
    }

    /// The name of a silent thread.
    pub(super) fn name(&self, number: u64) -> String {
        format!("{}{number}", self.prefix)
    }

    /// Returns where the first panic of a thread came from.
    pub(super) fn take_place(&self, name: &str) -> Option<String> {
        self.places.lock().remove(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_panic_of_a_silent_thread_is_recorded() {
        let threads = SilentThreads::named("silent in a test ".to_owned());
        let line = line!() + 2;
        let fails_twice = move || {
            let _ = std::panic::catch_unwind(|| panic!("the first"));
            assert_eq!(line, 0, "the second");
        };
        for name in [threads.name(7), "loud in a test".to_owned()] {
            let thread = thread::Builder::new().name(name).spawn(fails_twice);
            assert!(thread.unwrap().join().is_err());
        }
        let place = threads.take_place(&threads.name(7)).unwrap();
        assert!(place.starts_with(&format!("{}:{line}:", file!())), "{place}");
        assert_eq!(threads.take_place("loud in a test"), None);
        assert_eq!(threads.take_place(&threads.name(7)), None);
    }
}
