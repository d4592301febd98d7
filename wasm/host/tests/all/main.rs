//! Runs modules that do what guests should and should not do.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking, in the functions they share too")]

mod fixtures;
mod fuzz;
mod guest;

use gritmesh_actor::ActorEnvironment;
use gritmesh_actor::testing::UntypedTestActor;
use gritmesh_runtime::{Failure, FailureCode};
use gritmesh_wasm_host::{GuestError, GuestHost, GuestLimits, GuestOptions, GuestSettings};
use serde_json::json;

use self::guest::Guest;

const LOOP: &str = include_str!("../../../fixtures/loop.wat");
const HOG: &str = include_str!("../../../fixtures/hog.wat");

/// Computes on the thread of the test, so that each run is the same.
fn settings() -> GuestSettings {
    GuestSettings::default().with_threads(0)
}

fn actor(settings: GuestSettings, module: &[u8]) -> UntypedTestActor {
    let module = GuestHost::new(settings).load(module).unwrap();
    UntypedTestActor::new(module.types().remove(0), "1")
}

fn refusal(guest: &Guest) -> GuestError {
    GuestHost::new(settings()).load(&guest.module()).unwrap_err()
}

fn code_of(guest: &Guest) -> FailureCode {
    let answer: Result<u64, Failure> = actor(settings(), &guest.module()).call("run", &());
    answer.unwrap_err().code
}

#[test]
fn an_endless_loop_and_a_memory_bomb_end_on_any_thread() {
    for threads in [0, 1] {
        for (source, method, code, limit) in [
            (LOOP, "spin", FailureCode::FuelExhausted, "more than 10000000 points"),
            (HOG, "eat", FailureCode::MemoryExceeded, "more than 64 MiB of memory"),
        ] {
            let module = wat::parse_str(source).unwrap();
            let mut actor = actor(settings().with_threads(threads), &module);
            for _ in 0..2 {
                let answer: Result<(), Failure> = actor.call(method, &());
                let failure = answer.unwrap_err();
                assert_eq!(failure.code, code, "{method} on {threads} threads");
                assert!(failure.detail.contains(limit), "{failure}");
            }
        }
    }
}

#[test]
fn one_instruction_cannot_do_endless_work() {
    let fill =
        "(loop $again (memory.fill (i32.const 0) (i32.const 0) (i32.const 131072)) (br $again)) unreachable";
    assert_eq!(code_of(&Guest::new(fill)), FailureCode::FuelExhausted);
}

#[test]
fn a_guest_that_breaks_the_rules_is_trapped() {
    let outside = [
        // A frame outside of the memory, and a frame that is not MessagePack.
        "(i64.const 0x7fffffff00000010)",
        "(i64.const 0x0000000000000008)",
        "(i64.div_u (i64.const 1) (i64.const 0))",
        "(call $handle (i32.const 0) (i32.const 0))",
        // The guest says that it waits, but it has started no operation.
        "(i64.const 0)",
    ];
    for body in outside {
        assert_eq!(code_of(&Guest::new(body)), FailureCode::Trapped, "{body}");
    }
    let nowhere = Guest::new("(i64.const 0)").alloc("(i32.const 0x7ffffff0)");
    assert_eq!(code_of(&nowhere), FailureCode::Trapped);
    assert_eq!(code_of(&Guest::new("(i64.const 0)").alloc("(i32.const 0)")), FailureCode::MemoryExceeded);
}

#[test]
fn the_caller_gets_the_message_of_an_abort() {
    let mut guest = Guest::new("(call $abort (i32.const 2048) (i32.const 7)) unreachable");
    guest.import("abort", "(param i32 i32)").data(2048, b"no seat");
    let answer: Result<(), Failure> = actor(settings(), &guest.module()).call("run", &());
    assert_eq!(answer.unwrap_err(), Failure::new(FailureCode::Aborted, "no seat"));
}

/// Each run increases a byte in the memory of its instance, and answers with it.
const COUNTS: &str = "(i32.store8 (i32.const 2058) (i32.add (i32.load8_u (i32.const 2058)) (i32.const 1))) \
                      (i64.const 0x000008000000000b)";

#[test]
fn a_query_leaves_nothing_behind() {
    let mut guest = Guest::new(COUNTS);
    guest.methods = json!([{ "name": "run" }, { "name": "look", "query": true }]);
    guest.data(2048, b"\x81\xa6answer\xc4\x01\x00");
    let mut actor = actor(settings(), &guest.module());
    let answers = ["run", "run", "look", "look", "run"].map(|method| actor.call::<u64>(method, &()));
    assert_eq!(answers, [Ok(1), Ok(2), Ok(1), Ok(1), Ok(3)]);
}

#[test]
fn a_handler_waits_without_a_thread_and_continues_with_the_answer() {
    let mut guest = Guest::new("(drop (call $start (i32.const 3072) (i32.const CALL))) (i64.const 0)");
    let call = guest::call_frame("stock", "tea", "reserve");
    guest.body = guest.body.replace("CALL", &call.len().to_string());
    guest.import("start", "(param i32 i32) (result i64)").data(3072, &call);
    guest.data(2048, b"\x81\xa6answer\xc4\x01\x07").resume =
        Some("(i64.const 0x000008000000000b)".to_owned());
    for threads in [0, 1] {
        let mut actor = actor(settings().with_threads(threads), &guest.module());
        actor.answer("stock/tea", "reserve", &(), &3);
        assert_eq!(actor.call::<u64>("run", &()), Ok(7));
        assert_eq!(format!("{:?}", actor.called()), "[stock/tea.reserve()]");
    }
    let limited = settings().with_waiting_memory_bytes(100_000);
    let refused = actor(limited, &guest.module()).call::<u64>("run", &());
    assert_eq!(refused.unwrap_err().code, FailureCode::Unknown, "the handler has two pages of memory");
    // The points of all parts count together.
    guest.resume = Some("(loop $forever (br $forever)) unreachable".to_owned());
    let mut actor = actor(settings(), &guest.module());
    actor.answer("stock/tea", "reserve", &(), &3);
    assert_eq!(actor.call::<u64>("run", &()).unwrap_err().code, FailureCode::FuelExhausted);
}

#[test]
fn a_handler_cannot_wait_forever() {
    let sleep = [&b"\x81\xa5sleep\x81\xa2ms\xcf"[..], &(1_u64 << 40).to_be_bytes()].concat();
    let mut guest = Guest::new(&format!(
        "(drop (call $start (i32.const 3072) (i32.const {}))) (i64.const 0)",
        sleep.len()
    ));
    guest.import("start", "(param i32 i32) (result i64)").data(3072, &sleep);
    guest.resume = Some("unreachable".to_owned());
    let stopped = actor(settings(), &guest.module()).call::<u64>("run", &()).unwrap_err();
    assert!(
        stopped.code == FailureCode::Trapped && stopped.detail.contains("has waited for 300s"),
        "{stopped}"
    );
}

#[test]
fn collections_are_stored_with_the_step() {
    // Puts an entry under a new key, and answers with the number of entries.
    let mut guest = Guest::new(
        "(i32.store8 (i32.const 3100) (i32.add (i32.load8_u (i32.const 3100)) (i32.const 1))) \
         (drop (call $put (i32.const 3072) (i32.const 3) (i32.const 3100) (i32.const 1) (i32.const 3100) (i32.const 1))) \
         (drop (call $length (i32.const 3072) (i32.const 3))) \
         (call $take (i32.const 2058)) \
         (i64.const 0x000008000000000b)",
    );
    guest.import("put", "(param i32 i32 i32 i32 i32 i32) (result i64)");
    guest.import("length", "(param i32 i32) (result i64)").import("take", "(param i32)");
    guest.data(2048, b"\x81\xa6answer\xc4\x01\x00").data(3072, b"log");
    guest.state = json!({ "log": { "entries": ["u64", "text"] } });
    guest.methods = json!([{ "name": "run" }, { "name": "look", "query": true }]);
    let mut actor = actor(settings(), &guest.module());
    assert_eq!([(); 2].map(|()| actor.call::<u64>("run", &())), [Ok(1), Ok(2)]);
    actor.passivate();
    assert_eq!(actor.call::<u64>("run", &()), Ok(3));
    let query: Result<u64, Failure> = actor.call("look", &());
    assert_eq!(query.unwrap_err().code, FailureCode::Trapped, "a query changes nothing");
    let surplus: Result<u64, Failure> = actor.call("run", &(1,));
    assert_eq!(surplus.unwrap_err().code, FailureCode::BadArguments);
}

#[test]
fn clear_pays_for_the_changes_that_it_skips() {
    let run = |rounds: u32| {
        let mut guest = Guest::new(&format!(
            "(local $round i32) (loop $again \
             (local.set $round (i32.add (local.get $round) (i32.const 1))) \
             (i32.store (i32.const 3100) (local.get $round)) \
             (drop (call $put (i32.const 3072) (i32.const 3) (i32.const 3100) (i32.const 4) (i32.const 3100) (i32.const 1))) \
             (drop (call $clear (i32.const 3072) (i32.const 3))) \
             (br_if $again (i32.lt_u (local.get $round) (i32.const {rounds})))) \
             (i64.const 0x000008000000000b)"
        ));
        guest.import("put", "(param i32 i32 i32 i32 i32 i32) (result i64)");
        guest.import("clear", "(param i32 i32) (result i64)");
        guest.data(2048, b"\x81\xa6answer\xc4\x01\x00").data(3072, b"log");
        guest.state = json!({ "log": { "entries": ["u64", "text"] } });
        actor(settings(), &guest.module()).call::<u64>("run", &()).map_err(|failure| failure.code)
    };
    assert_eq!([run(100), run(1_500)], [Ok(0), Err(FailureCode::FuelExhausted)]);
}

/// Calls a module that is loaded with these options.
fn run_with(options: &GuestOptions, settings: GuestSettings, guest: &Guest) -> Result<u64, Failure> {
    let module = GuestHost::new(settings).load_with(&guest.module(), options.clone()).unwrap();
    UntypedTestActor::new(module.types().remove(0), "1").call("run", &())
}

#[test]
fn a_handler_reads_the_variables_and_assets_of_its_bundle() {
    let environment = ActorEnvironment::new().with_variable("n", "\u{5}").with_asset("n", *b"\x01\x02\x03");
    let options = GuestOptions { environment, ..GuestOptions::default() };
    for (function, parameters, position, answer) in
        [("env", "i32 i32", "", 5), ("asset", "i32 i32 i32", "(i32.const 2)", 3)]
    {
        let import = format!("(func $read (param {parameters}) (result i64))");
        let read = format!("(drop (call $read (i32.const 3072) (i32.const 1) {position}))");
        let answers = format!("{read} (call $take (i32.const 2058)) (i64.const 0x000008000000000b)");
        let mut guest =
            Guest::new(&answers).with(&format!("(import \"gritmesh_1.1\" \"{function}\" {import})"));
        guest.import("take", "(param i32)").data(2048, b"\x81\xa6answer\xc4\x01\x00").data(3072, b"n");
        assert_eq!(run_with(&options, settings(), &guest), Ok(answer), "{function}");
    }
}

fn of_bundle(limits: GuestLimits) -> GuestOptions {
    GuestOptions { limits, ..GuestOptions::default() }
}

#[test]
fn each_type_of_a_module_has_its_own_limits() {
    // Grows the memory from two pages to five, unless it already has five. Returns a frame of eleven bytes.
    let mut guest = Guest::new(
        "(if (i32.lt_s (memory.grow (i32.sub (i32.const 5) (memory.size))) (i32.const 0)) (then unreachable)) \
         (i64.const 0x000008000000000b)",
    );
    guest.data(2048, b"\x81\xa6answer\xc4\x01\x07").types = &["plain", "large", "slow", "silent"];
    let pages = |pages: u64| GuestLimits { memory_bytes: Some(pages << 16), ..GuestLimits::default() };
    let mut options = of_bundle(pages(4));
    options.type_limits.extend([
        ("large".to_owned(), pages(5)),
        ("slow".to_owned(), GuestLimits { points: Some(1_000), ..pages(5) }),
        ("silent".to_owned(), GuestLimits { output_bytes: Some(10), ..pages(5) }),
    ]);
    let host = GuestHost::new(settings());
    let types = host.load_with(&guest.module(), options.clone()).unwrap().types();
    let run = |at: usize| UntypedTestActor::new(types[at].clone(), "1").call::<u64>("run", &());
    // The first run leaves an idle instance with five pages, which the type `plain` must not get.
    let ends = [1, 0, 2, 3, 1].map(|at| run(at).map_err(|failure| failure.code));
    let [memory, fuel, output] =
        [FailureCode::MemoryExceeded, FailureCode::FuelExhausted, FailureCode::TooLarge].map(Err);
    assert_eq!(ends, [Ok(7), memory, fuel, output, Ok(7)]);
    options.type_limits.insert("misspelt".to_owned(), pages(5));
    assert_eq!(host.load_with(&guest.module(), options).unwrap_err().code(), "unknown_type");
}

#[test]
fn a_bundle_lowers_the_limits_of_its_node_and_never_raises_them() {
    let mut guest = Guest::new(
        "(local $n i32) (local.set $n (i32.const 10000)) \
         (loop $again (br_if $again (local.tee $n (i32.sub (local.get $n) (i32.const 1))))) \
         (i64.const 0x000008000000000b)",
    );
    guest.data(2048, b"\x81\xa6answer\xc4\x01\x07");
    let limited = |points| of_bundle(GuestLimits { points: Some(points), ..GuestLimits::default() });
    assert_eq!(run_with(&limited(1_000_000), settings(), &guest), Ok(7));
    for (bundle, node) in [(10_000, 1_000_000), (1_000_000, 10_000)] {
        let ended = run_with(&limited(bundle), settings().with_points(node), &guest);
        assert_eq!(ended.unwrap_err().code, FailureCode::FuelExhausted);
    }
    let small = of_bundle(GuestLimits { memory_bytes: Some(1 << 16), ..GuestLimits::default() });
    let refused = GuestHost::new(settings()).load_with(&guest.module(), small).unwrap_err();
    assert_eq!(refused, GuestError::TooLittleMemory { needed_kib: 128, limit_kib: 64 });
}

#[test]
fn unsuitable_modules_are_refused_before_they_run() {
    let idle = || Guest::new("(i64.const 0)");
    let foreign = idle().with("(import \"env\" \"now\" (func (result i64)))");
    assert!(matches!(refusal(&foreign), GuestError::UnknownImport { .. }));
    assert!(matches!(refusal(&idle().pages(2_000)), GuestError::TooLittleMemory { .. }));
    let copied_for_each_instance = [
        idle().with(&"(import \"gritmesh_1.0\" \"random\" (func (result i64)))".repeat(101)),
        idle().with_function(&format!("(elem func {})", "0 ".repeat(40_001))),
        idle().with_function(&format!("(data \"{}\")", "x".repeat(300_000))),
    ];
    for guest in &copied_for_each_instance {
        assert!(matches!(refusal(guest), GuestError::LimitExceeded { .. }));
    }
    let mut other = idle();
    other.marker = "gm_abi_2";
    assert_eq!(refusal(&other), GuestError::MissingExport { export: "gm_abi_1" });
    let vector = "(func (result v128) (v128.const i32x4 0 0 0 0))";
    assert!(matches!(refusal(&idle().with_function(vector)), GuestError::Invalid { .. }));
    let mut slow = idle();
    slow.describe = Some("(loop $forever (br $forever)) unreachable".to_owned());
    assert_eq!(refusal(&slow).code(), "fuel_exhausted");
    let mut nameless = idle();
    nameless.methods = json!([{ "name": "$delete" }]);
    assert!(matches!(refusal(&nameless), GuestError::BadType(_)));
    let garbage = GuestHost::new(settings()).load(b"\0asm and more").unwrap_err();
    assert_eq!(garbage.code(), "invalid_module");
}

#[test]
fn exports_are_limited_because_each_instance_copies_them() {
    let exporting = |count: usize, width: usize| {
        let export = |number: usize| format!("(export \"{number:0width$}\" (func $handle))");
        Guest::new("(i64.const 0)").with_function(&(0..count).map(export).collect::<String>())
    };
    // The guest has five more exports, whose names have 42 bytes.
    assert!(GuestHost::new(settings()).load(&exporting(995, 65).module()).is_ok());
    let many = refusal(&exporting(996, 3)).to_string();
    assert_eq!(many, "the module has 1001 exports, more than 1000");
    let long = refusal(&exporting(70, 1_000)).to_string();
    assert_eq!(long, "the module has 70042 bytes in names of exports, more than 65536");
}

#[test]
fn a_description_cannot_exhaust_the_stack_of_the_node() {
    let state = b"\x81\xa5types\x91\x83\xa4name\xa1t\xa7methods\x90\xa5state\x81\xa1f";
    let frame = [&state[..], &b"\x81\xa8optional".repeat(100_000), b"\xa3any"].concat();
    let mut guest = Guest::new("(i64.const 0)").pages(20);
    guest.data(4096, &frame).describe = Some(format!("(i64.const {})", (4096 << 32) | frame.len() as u64));
    assert!(refusal(&guest).to_string().contains("depth"), "{}", refusal(&guest));
}

#[test]
fn a_damaged_compiled_module_is_compiled_again() {
    let folder = tempfile::tempdir().unwrap();
    let module = wat::parse_str(LOOP).unwrap();
    let load = || GuestHost::new(settings().with_cache(folder.path())).load(&module).unwrap();
    let runs = || {
        let answer: Result<(), Failure> =
            UntypedTestActor::new(load().types().remove(0), "1").call("spin", &());
        answer.unwrap_err().code == FailureCode::FuelExhausted
    };
    assert!(runs());
    let kind = std::fs::read_dir(folder.path()).unwrap().next().unwrap().unwrap();
    let compiled = std::fs::read_dir(kind.path()).unwrap().next().unwrap().unwrap().path();
    assert!(runs(), "the compiled module is loaded");
    let mut bytes = std::fs::read(&compiled).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&compiled, &bytes).unwrap();
    assert!(runs());
    assert_ne!(std::fs::read(&compiled).unwrap(), bytes, "the module was compiled and stored again");
}

#[test]
fn a_trap_does_not_copy_long_names() {
    let name = "a".repeat(2_000);
    let guest = Guest::new(&format!("(call ${name}) (i64.const 0)"))
        .with_function(&format!("(func ${name} unreachable)"));
    let failure = actor(settings(), &guest.module()).call::<u64>("run", &()).unwrap_err();
    assert_eq!(failure.code, FailureCode::Trapped);
    assert!(failure.detail.contains("aaa") && failure.detail.len() < 500, "{}", failure.detail);
}
