//! A failed test writes a page about its run, and finds the faults that the failure needs.

use std::process::Command;
use std::time::Duration;

use gritmesh_actor::{Registry, actor, handlers};
use gritmesh_sim::Sim;

/// Fails when a node is down, but only if the environment variable `FAIL` is set.
#[gritmesh_sim::test(seeds = 20, seconds = 10, faults(crashes, jitter, retransmit))]
fn every_node_runs(sim: &mut Sim) {
    if std::env::var_os("FAIL").is_some() {
        sim.always("every node runs", |sim| match sim.running().count() == usize::from(sim.len()) {
            true => Ok(()),
            false => Err("one is down".to_owned()),
        });
    }
    sim.advance(Duration::from_secs(10));
}

/// Runs the test `every_node_runs` in a child process. Returns its report.
fn failure(variables: &[(&str, &str)]) -> String {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "smaller::every_node_runs"]).env("FAIL", "1").envs(variables.iter().copied());
    let output = command.output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(!output.status.success() && report.contains("every node runs: one is down"), "{report}");
    report
}

#[test]
fn a_failing_run_is_shown_on_a_page_and_reduced_to_one_fault() {
    let first = failure(&[]);
    let (_, after) = first.split_once("open this page in a browser:").unwrap();
    let page = std::fs::read_to_string(after.split_whitespace().next().unwrap()).unwrap();
    assert!(page.contains("every_node_runs, seed ") && page.contains("every node runs: one is down"));

    let smaller = failure(&[("GRITMESH_SHRINK_SECONDS", "60")]);
    assert!(smaller.contains(" to 1 faults, "), "{smaller}");
    let (_, after) = smaller.split_once("    GRITMESH_OPTIONS=").unwrap();
    let command =
        " cargo test -p gritmesh-sim --features test -- --exact --include-ignored smaller::every_node_runs\n";
    let (file, _) = after.split_once(command).unwrap();
    // A path with a space needs quotes in the command.
    let copy = format!("{} copy", file.trim_matches('\''));
    std::fs::copy(file.trim_matches('\''), &copy).unwrap();
    let again = failure(&[("GRITMESH_OPTIONS", &copy)]);
    assert!(again.contains(&format!("    GRITMESH_OPTIONS='{copy}'{command}")), "{again}");
    let faults = |report: &str| report.matches(" crash n").count();
    assert_eq!((faults(&again), faults(&smaller)), (1, 1), "{again}");
}

/// A type that only the next build has.
#[actor(volatile, crate = gritmesh_actor)]
#[derive(Default)]
struct Novelty;

#[handlers(crate = gritmesh_actor)]
impl Novelty {
    async fn works(&mut self) -> bool {
        true
    }
}

/// Fails if the environment variable `FAIL` is set, as if the next build had a bug.
#[gritmesh_sim::test(seeds = 1, nodes = 1, seconds = 5, update = Registry::new().with::<Novelty>(), faults(none))]
fn the_next_build_works(sim: &mut Sim) {
    sim.settle();
    let novelty = sim.actor::<Novelty>("a");
    let works = sim.block_on(async { novelty.works().await });
    assert!(matches!(works, Ok(Ok(true))) && std::env::var_os("FAIL").is_none());
}

#[test]
fn a_smaller_run_keeps_the_update_and_passes_once_the_bug_is_fixed() {
    let run = |variables: &[(&str, &str)]| {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", "smaller::the_next_build_works"]).envs(variables.iter().copied());
        let output = command.output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let (_, report) = run(&[("FAIL", "1"), ("GRITMESH_SHRINK_SECONDS", "60")]);
    let (_, after) = report.split_once("    GRITMESH_OPTIONS=").unwrap();
    let (file, _) = after.split_once(" cargo test").unwrap();
    let (passes, report) = run(&[("GRITMESH_OPTIONS", file.trim_matches('\''))]);
    assert!(passes, "{report}");
}
