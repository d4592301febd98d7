//! Tests which calls inside a handler are recorded, and which are not.
#![cfg(all(target_os = "linux", target_env = "gnu"))]

use std::collections::HashMap;
use std::time::{Duration, Instant, SystemTime};

use gritmesh_sim_ambient::{HandlerName, Source, Use, prepare, take_uses, within};

const HANDLER: HandlerName = HandlerName { actor_type: "shop", method: "buy" };

/// Runs code as a handler in its own thread, and returns the recorded uses.
fn uses_of(code: impl FnOnce() + Send + 'static) -> Vec<Use> {
    let thread = std::thread::spawn(|| {
        prepare(1);
        within(HANDLER, code);
        take_uses()
    });
    thread.join().expect("the handler does not panic")
}

fn sources_of(code: impl FnOnce() + Send + 'static) -> Vec<Source> {
    uses_of(code).into_iter().map(|noted| noted.source).collect()
}

#[test]
fn clocks_sleep_threads_and_randomness_are_noted() {
    assert_eq!(sources_of(|| _ = Instant::now()), [Source::Clock]);
    assert_eq!(sources_of(|| _ = SystemTime::now()), [Source::Clock]);
    assert_eq!(sources_of(|| std::thread::sleep(Duration::from_millis(1))), [Source::Sleep]);
    assert!(sources_of(|| std::thread::spawn(|| ()).join().unwrap()).contains(&Source::Thread));
    assert_eq!(sources_of(|| _ = getrandom::u64().unwrap()), [Source::Randomness]);
}

#[test]
fn a_use_names_handler_and_place() {
    let uses = uses_of(|| _ = Instant::now());
    let text = uses[0].to_string();
    assert!(text.starts_with("`shop::buy` reads the system clock"), "{text}");
    assert!(text.contains("tests/uses.rs:"), "{text}");
}

#[test]
fn many_uses_hide_no_later_one_without_a_warning() {
    let after = |handlers: u32| {
        sources_of(move || {
            for number in 0..handlers {
                within(HandlerName { method: number.to_string().leak(), ..HANDLER }, Instant::now);
            }
            std::thread::sleep(Duration::from_millis(1));
        })
    };
    let sources = after(200);
    assert!(sources.contains(&Source::Sleep) && !sources.contains(&Source::Unrecorded));
    assert!(after(2000).contains(&Source::Unrecorded));
}

#[test]
fn the_clock_still_tells_the_time() {
    let begun = Instant::now();
    std::thread::sleep(Duration::from_millis(20));
    assert!(begun.elapsed() >= Duration::from_millis(20));
    assert!(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap() > Duration::from_secs(1 << 30));
}

#[test]
fn nothing_is_noted_outside_of_a_handler_nor_of_allocations_and_panics() {
    let outside = std::thread::spawn(|| {
        prepare(1);
        within(HANDLER, || ());
        let _ = Instant::now();
        take_uses()
    });
    assert_eq!(outside.join().unwrap(), []);
    let harmless = || {
        let lists: Vec<Vec<u8>> = (0..1000).map(|size| vec![1; size * 100]).collect();
        drop(lists);
        let caught = std::panic::catch_unwind(|| panic!("a bug"));
        assert!(caught.is_err());
    };
    assert_eq!(uses_of(harmless), []);
}

#[test]
fn a_panic_leaves_the_handler() {
    let after = std::thread::spawn(|| {
        prepare(1);
        let caught = std::panic::catch_unwind(|| within(HANDLER, || panic!("a bug")));
        assert!(caught.is_err());
        let _ = Instant::now();
        take_uses()
    });
    assert_eq!(after.join().unwrap(), []);
}

#[test]
fn the_order_of_hash_maps_follows_the_seed() {
    let order = |seed| {
        let thread = std::thread::spawn(move || {
            prepare(seed);
            let map: HashMap<u32, ()> = within(HANDLER, || (0..100).map(|key| (key, ())).collect());
            (map.into_keys().collect::<Vec<_>>(), take_uses())
        });
        thread.join().unwrap()
    };
    assert_eq!(order(1), order(1));
    assert_ne!(order(1).0, order(2).0);
    assert_eq!(order(1).1, []);
}
