//! The simulator must detect handlers that use the clock of the real machine or block their thread.

use std::process::{Command, Output};

use gritmesh_actor::{actor, handlers};
use gritmesh_sim::Sim;

#[actor(volatile, crate = gritmesh_actor)]
#[derive(Default)]
struct Watchmaker;

#[handlers(crate = gritmesh_actor)]
impl Watchmaker {
    #[expect(clippy::disallowed_methods, reason = "the simulator must detect this call")]
    async fn look(&self) -> bool {
        std::time::Instant::now().elapsed().is_zero()
    }

    #[expect(clippy::disallowed_methods, reason = "the simulator must detect this call")]
    async fn doze(&self) {
        loop {
            std::thread::sleep(std::time::Duration::from_secs(3600));
        }
    }
}

#[gritmesh_sim::test(actors(Watchmaker), seeds = 1, seconds = 1)]
fn a_handler_looks_at_the_clock(sim: &mut Sim) {
    let watchmaker = sim.actor::<Watchmaker>("a");
    let _ = sim.block_on(async { watchmaker.look().await });
}

/// Calls the blocking handler, and thereby fails, only if the environment variable `BLOCK` is set.
#[gritmesh_sim::test(actors(Watchmaker), seeds = 1, seconds = 1)]
fn a_handler_blocks_its_thread(sim: &mut Sim) {
    if std::env::var_os("BLOCK").is_some() {
        let watchmaker = sim.actor::<Watchmaker>("a");
        let _ = sim.block_on(async { watchmaker.doze().await });
    }
}

/// Runs one test of this program in a separate process, as `cargo test` does.
fn run_alone(test: &str) -> Output {
    let program = std::env::current_exe().unwrap();
    let mut command = Command::new(program);
    command.args(["--exact", test]).env("BLOCK", "1").env("GRITMESH_SEED", "3").output().unwrap()
}

#[test]
fn a_clock_that_is_read_is_a_warning_that_names_the_handler() {
    let output = run_alone("ambient::a_handler_looks_at_the_clock");
    let told = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{told}");
    let warning = "a_handler_looks_at_the_clock, seed 3: `watchmaker::look` reads the system clock";
    assert!(told.contains(warning) && told.contains("tests/actors/ambient.rs:"), "{told}");
}

#[test]
fn a_test_that_passes_says_that_the_environment_has_selected_one_seed() {
    let output = run_alone("ambient::a_handler_looks_at_the_clock");
    let told = String::from_utf8_lossy(&output.stderr);
    let note = "GRITMESH_SEED is set, so a_handler_looks_at_the_clock runs only seed 3";
    assert!(output.status.success() && told.contains(note), "{told}");
}

#[test]
fn a_handler_that_blocks_fails_the_test_by_name_instead_of_hanging() {
    let output = run_alone("ambient::a_handler_blocks_its_thread");
    let told = String::from_utf8_lossy(&output.stdout);
    assert!(!output.status.success(), "{told}");
    assert!(told.contains("seed 3 fails: `watchmaker::doze` blocks its thread"), "{told}");
}
