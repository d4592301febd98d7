//! A run that fails because of an injected bug is shrunk, and still fails in the same way.

use std::num::NonZero;

use gritmesh_core::Sabotage;
use gritmesh_sim::{Overrides, RunOptions, Verdict, read, run_cluster, shrink};

/// Maximum number of runs tried: enough for most removable elements.
const RUNS_MAX: u64 = 60;

#[test]
fn a_shrunk_run_fails_in_the_same_way_with_fewer_faults() {
    let sabotage = Sabotage::ServeNothingAfterRestart;
    let failing =
        |seed: u64| RunOptions { sabotage, only_cluster: true, ..RunOptions::of_seed(seed.to_string()) };
    let first_code = |options| run_cluster(options).findings.first().map(|finding| finding.code);
    let options =
        (1..200).map(failing).find(|options| first_code(failing(options.seed.parse().unwrap())).is_some());
    let options = options.expect("some seed finds it");
    let code = first_code(failing(options.seed.parse().unwrap()));
    let faults = |options: &RunOptions| gritmesh_sim::plan(options).spans().len();

    let mut steps = Vec::new();
    let smallest = shrink(&options, NonZero::new(2).unwrap(), &mut |step| {
        steps.push(faults(step.smallest));
        step.runs < RUNS_MAX
    });
    let smallest = smallest.expect("it fails");
    assert!(steps.windows(2).all(|pair| pair[1] <= pair[0]), "{steps:?}");
    assert!(faults(&smallest) < faults(&options), "{} of {}", faults(&smallest), faults(&options));

    // The file does not include the injected bug: without the bug the run is clean, with the bug it fails.
    let read_again = || read(&smallest.to_toml(), &Overrides::default()).unwrap();
    assert_eq!(first_code(RunOptions { sabotage, ..read_again() }), code);
    assert_eq!(run_cluster(read_again()).verdict(), Verdict::Clean);
}

#[test]
fn a_clean_run_is_not_made_small() {
    let options =
        RunOptions { nodes: 1, duration: std::time::Duration::from_secs(1), ..RunOptions::of_seed("9") };
    assert!(
        shrink(&options, NonZero::<usize>::MIN, &mut |_| panic!("a clean run has no progress to report"))
            .is_none()
    );
}
