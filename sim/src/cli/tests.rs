use std::cell::Cell;
use std::time::Duration;

use clap::Parser;

use super::context::USAGE;
use super::*;
use crate::run::{RunOptions, Verdict, flag};

#[derive(Debug, Parser)]
struct Program {
    #[command(flatten)]
    sim: SimArgs,
}

/// Runs a command line. Returns the exit code, the output and the log.
fn sim(words: &str) -> (u8, String, String) {
    sim_with_input(words, "")
}

fn sim_with_input(words: &str, input: &str) -> (u8, String, String) {
    let program = Program::try_parse_from(["sim"].into_iter().chain(words.split_whitespace())).unwrap();
    let (mut out, mut log) = (Vec::new(), Vec::new());
    let seconds = Cell::new(0);
    let elapsed = || {
        seconds.set(seconds.get() + 1);
        Duration::from_secs(seconds.get())
    };
    let mut input = input.as_bytes();
    let mut context = CliContext { input: &mut input, out: &mut out, log: &mut log, elapsed: &elapsed };
    let code = program.sim.run(&mut context);
    (code.unwrap(), String::from_utf8(out).unwrap(), String::from_utf8(log).unwrap())
}

#[test]
fn a_run_tells_its_verdict_and_the_speed_apart_from_it() {
    let (code, out, log) = sim("run --seed 9 --nodes 2 --seconds 1 --only-cluster");
    assert_eq!(code, 0, "{out}");
    assert!(out.contains("verdict    clean"), "{out}");
    assert!(log.contains(" times real time"), "{log}");
    assert_eq!(out, sim("run --seed 9 --nodes 2 --seconds 1 --only-cluster").1);
    assert_ne!(
        out,
        sim("run --seed 3b18e512dba79e4c8300dd08aeb37f8e728b8dad --nodes 2 --seconds 1 --only-cluster").1
    );
}

#[test]
fn the_named_worlds_run_without_a_cluster() {
    let (code, out, log) = sim(&format!("worlds holder delivery --from {} --seeds 2", u64::MAX));
    assert_eq!((code, out.as_str()), (0, "delivery     2 run, 0 failed\nholder       2 run, 0 failed\n"));
    assert!(log.contains("500.0 ms for each seed"), "{log}");
    let unknown = Program::try_parse_from(["sim", "worlds", "nothing"]).unwrap_err().to_string();
    assert!(unknown.contains("replicas"), "{unknown}");
}

#[test]
fn a_replay_prints_the_plan_and_writes_the_trace() {
    let path = std::env::temp_dir().join(format!("gritmesh-replay-{}", std::process::id()));
    let (code, out, log) =
        sim(&format!("replay --seed 9 --nodes 2 --seconds 1 --only-cluster --trace {}", path.display()));
    let trace = std::fs::read_to_string(&path).unwrap();
    std::fs::remove_file(&path).unwrap();
    assert_eq!(code, 0, "{out}");
    assert!(out.starts_with("duration   1s\n"), "{out}");
    assert!(log.starts_with(&format!("{} events are in ", trace.lines().count())), "{log}");
}

#[test]
#[cfg(target_os = "linux")]
fn a_full_disk_is_an_error_and_no_verdict() {
    for (option, said) in
        [("--trace", "the trace cannot be written"), ("--edn", "the history cannot be written")]
    {
        let (code, out, log) =
            sim(&format!("replay --seed 9 --nodes 2 --seconds 1 --only-cluster {option} /dev/full"));
        assert_eq!(code, USAGE, "{out}");
        assert!(log.contains(said) && out.contains("verdict    clean"), "{out}{log}");
    }
}

#[test]
fn a_file_that_cannot_be_written_does_not_hide_a_failure() {
    let (mut out, mut log) = (Vec::new(), Vec::new());
    let mut context =
        CliContext { input: &mut io::empty(), out: &mut out, log: &mut log, elapsed: &|| Duration::ZERO };
    let code = context::exit_code(Verdict::Safety, Err(io::Error::other("no room")), &mut context);
    assert_eq!((code.unwrap(), &log[..]), (11, &b"error: no room\n"[..]));
}

#[test]
fn wrong_files_are_refused_before_the_run() {
    for (words, said) in [
        ("replay --seed 9 --html /nowhere/at/all", "the page cannot be written"),
        ("replay --seed 9 --html /nowhere/same --trace /nowhere/./same", "is named twice"),
        ("replay --seed 9 --html src --trace src/../src", "is named twice"),
        ("scale --nodes 10 --report /nowhere/page.svg", "is named twice"),
    ] {
        let (code, out, log) = sim(words);
        assert!(code == USAGE && out.is_empty() && log.contains(said), "{words}: {log}");
    }
}

#[test]
fn arguments_that_would_be_ignored_are_refused() {
    let replay = "replay --seed 9 --nodes 2 --seconds 1 --only-cluster";
    assert!(sim(&format!("{replay} --node n1")).2.contains("--node needs"));
    assert!(sim(&format!("{replay} --between 2 1")).2.contains("the earlier one first"));
    assert!(
        Program::try_parse_from(format!("sim {replay} --until 1 --html a.html").split_whitespace()).is_err()
    );
}

#[test]
fn the_command_that_repeats_a_run_quotes_its_seed() {
    let options = RunOptions { nodes: 1, duration: Duration::from_secs(1), ..RunOptions::of_seed("it's") };
    let report = crate::run::run_cluster(options);
    assert!(report.replay_command.contains(r"--seed 'it'\''s' "), "{}", report.replay_command);
    assert_eq!([flag("seed", "-1"), flag("options", "-")], ["--seed=-1", "--options -"]);
}

/// The start of the warning about a run that differs from the recorded one.
const DIFFERS: &str = "warning: this is not the recorded run";

fn small_run() -> RunOptions {
    RunOptions { nodes: 1, duration: Duration::from_secs(1), only_cluster: true, ..RunOptions::of_seed("9") }
}

#[test]
fn the_command_that_repeats_a_run_warns_of_another_run() {
    let report = crate::run::run(small_run());
    let command = format!("{} --only-cluster", report.replay_command.strip_prefix("gritmesh sim ").unwrap());
    let (_, out, log) = sim(&command);
    assert!(out.contains(report.trace_hash.to_hex().as_str()) && !log.contains(DIFFERS), "{out}{log}");
    let other = command.replace("--seconds 1", "--seconds 2");
    for words in [format!("{other} --until 1"), format!("{other} --step"), other] {
        let (code, _, log) = sim(&words);
        assert!(code == 0 && log.contains(DIFFERS), "{words}: {log}");
    }
}

#[test]
fn a_recorded_file_warns_of_another_run() {
    let path = std::env::temp_dir().join(format!("gritmesh-recorded-{}", std::process::id()));
    shrink::record(&small_run(), &path).unwrap();
    for verb in ["run", "replay"] {
        let command = format!("{verb} --options {} --only-cluster", path.display());
        let (code, _, log) = sim(&command);
        assert!(code == 0 && !log.contains(DIFFERS), "{log}");
        let (code, _, log) = sim(&format!("{command} --seconds 2"));
        assert!(code == 0 && log.contains(DIFFERS), "{log}");
    }
    std::fs::remove_file(&path).unwrap();
}

#[test]
fn printed_options_repeat_the_run() {
    let shape = "--seed 9 --nodes 2 --seconds 1 --only-cluster";
    let (code, options, _) = sim(&format!("run {shape} --print-options"));
    assert_eq!(code, 0);
    let path = std::env::temp_dir().join(format!("gritmesh-options-{}", std::process::id()));
    std::fs::write(&path, options).unwrap();
    let trace = |out: &str| out.lines().find(|line| line.starts_with("trace ")).unwrap().to_owned();
    let from_file = sim(&format!("run --options {} --only-cluster", path.display())).1;
    assert_eq!(trace(&from_file), trace(&sim(&format!("run {shape}")).1));
    std::fs::write(&path, "seed = 9\nnodes = 0").unwrap();
    let (code, out, log) = sim(&format!("run --options {} --only-cluster", path.display()));
    std::fs::remove_file(&path).unwrap();
    assert_eq!((code, out.as_str()), (USAGE, ""));
    assert!(log.contains("`nodes` is 0, and must be 1 to 64"), "{log}");
    assert!(sim("run --options /nowhere/at/all").2.contains("cannot be read"));
}

#[test]
fn a_run_begins_with_options_that_repeat_it() {
    let trace = |out: &str| out.lines().find(|line| line.starts_with("trace ")).unwrap().to_owned();
    let path = std::env::temp_dir().join(format!("gritmesh-short-options-{}", std::process::id()));
    for seed in [9, 12, 13] {
        let (_, out, _) = sim(&format!("run --seed {seed} --nodes 2 --seconds 1 --only-cluster"));
        let (options, _) = out.split_once("\n\n").unwrap();
        std::fs::write(&path, options).unwrap();
        let (_, again, _) = sim(&format!("run --options {} --only-cluster", path.display()));
        assert!(again.starts_with("seed       ") && trace(&again) == trace(&out), "{out}\n{again}");
    }
    std::fs::remove_file(&path).unwrap();
}

#[test]
fn the_parts_of_a_seed_run_alone() {
    let trace = |out: &str| out.lines().find(|line| line.starts_with("trace ")).unwrap().to_owned();
    assert_eq!(trace(&sim("part cluster --seed 9").1), trace(&sim("run --seed 9").1));
    assert!(sim("part").1.contains("world catalog\n"));
    assert_eq!(sim("part catalog --seed 9").0, 0);
    assert_eq!(sim("part nothing").0, USAGE);
}

#[test]
fn a_run_that_is_the_same_twice_is_reported_as_once() {
    let run = "run --seed 9 --nodes 2 --seconds 1 --only-cluster";
    assert_eq!(sim(&format!("{run} --twice")).1, sim(run).1);
}

#[test]
fn a_replay_stops_where_it_is_told_to() {
    let replay = "replay --seed 9 --nodes 2 --seconds 2 --only-cluster";
    let (code, out, _) = sim(&format!("{replay} --until 1.5 --node 1"));
    assert_eq!(code, 0, "{out}");
    assert!(out.contains("at 1.500") && out.contains("\nn1\n") && !out.contains("\nn0\n"), "{out}");
    let (_, at_start, _) = sim(&format!("{replay} --break started"));
    assert!(at_start.contains("0.000000000 n0   started life 1"), "{at_start}");
    let (_, changes, _) = sim("replay --seed 12 --nodes 3 --seconds 2 --only-cluster --between 0 1.5");
    assert!(changes.contains("+ alive, start 1") && changes.contains("shard"), "{changes}");
    for (words, said) in [
        ("--break finding", "the run is clean"),
        ("--until 5000", "before the requested time"),
        ("--until 1 --node 2", "there is no node 2"),
    ] {
        let (code, out, log) = sim(&format!("{replay} {words}"));
        assert_eq!((code, out.as_str()), (USAGE, ""), "{words}");
        assert!(log.contains(said), "{log}");
    }
}

#[test]
fn a_replay_shows_the_last_moment_of_a_run() {
    let replay = "replay --seed 3 --nodes 3 --seconds 2 --only-cluster";
    let (_, _, log) = sim(&format!("{replay} --until 5000"));
    let end: f64 = log.split(' ').find_map(|word| word.parse().ok()).unwrap();
    let (code, _, log) = sim(&format!("{replay} --until {:.6}", end - 0.001));
    assert_eq!(code, 0, "{log}");
}

#[test]
fn a_replay_steps_as_it_is_told() {
    let replay = "replay --seed 9 --nodes 2 --seconds 1 --only-cluster --step";
    let commands = "next n1\n\nback n1\njump\ncontinue received from n0\nstate n1 process\nquit\nnext\n";
    let (code, out, log) = sim_with_input(replay, commands);
    assert_eq!(code, 0, "{out}{log}");
    let lines: Vec<&str> = out.lines().collect();
    assert!(lines[0].ends_with("n0   started life 1") && lines[2].contains(" n1 "), "{out}");
    assert_eq!(lines[1], lines[3], "one step back leads to the event before");
    assert!(lines[4].contains(" n1   received from n0 "), "{out}");
    assert!(lines[5].starts_with("at ") && lines[7..] == ["n1", "  process  runs"], "{out}");
    assert!(log.contains("there is no command \"jump\""), "{log}");
    let (_, out, _) = sim_with_input(&format!("{replay} --break received --node 1"), "back\n");
    assert!(out.lines().count() == 2 && out.contains(" n1   received from n0 "), "{out}");
    let (code, _, log) = sim(&format!("{replay} --break finding"));
    assert!(code == USAGE && log.contains("the run is clean"), "{log}");
}

#[test]
fn a_clean_run_cannot_be_shrunk() {
    let (code, _, log) = sim("shrink --seed 9 --nodes 1 --seconds 1 --only-cluster");
    assert_eq!(code, USAGE);
    assert!(log.contains("the run is clean"), "{log}");
}

#[test]
fn a_trace_that_cannot_be_written_is_an_error_of_usage() {
    let (code, out, log) = sim("replay --seed 9 --trace /nowhere/at/all");
    assert_eq!((code, out.as_str()), (USAGE, ""));
    assert!(log.starts_with("error: the trace cannot be written to /nowhere/at/all: "), "{log}");
}

#[test]
fn a_history_for_jepsen_is_written_beside_the_report() {
    let path = std::env::temp_dir().join(format!("gritmesh-history-{}", std::process::id()));
    let run = "run --seed 9 --nodes 2 --seconds 1 --only-cluster";
    let (code, out, log) = sim(&format!("{run} --edn {}", path.display()));
    let history = std::fs::read_to_string(&path).unwrap();
    std::fs::remove_file(&path).unwrap();
    assert_eq!((code, &out), (0, &sim(run).1));
    assert!(log.starts_with("the history is in "), "{log}");
    assert!(history.starts_with("{:index 0, :time ") && history.ends_with("}\n"), "{history}");
    let (code, out, log) = sim(&format!("{run} --edn /nowhere/at/all"));
    assert_eq!((code, out.as_str()), (USAGE, ""));
    assert!(log.starts_with("error: the history cannot be written to /nowhere/at/all: "), "{log}");
}

#[test]
fn a_sweep_counts_and_ends_with_the_worst_verdict() {
    let (code, out, log) =
        sim("sweep --seeds 100 --from 18446744073709551 --nodes 1 --seconds 1 --only-cluster");
    assert_eq!(code, 0, "{out}");
    assert!(out.starts_with("seeds      100 run, failed: none\nmarks "), "{out}");
    // On a terminal, a progress bar replaces this line.
    assert!(log.starts_with("100 of 100 seeds, 0 failed\n") || io::IsTerminal::is_terminal(&io::stderr()));
}

#[test]
fn a_sweep_reports_the_same_however_many_runs_go_on_at_a_time() {
    let sweep =
        |jobs: u16| sim(&format!("sweep --seeds 24 --nodes 2 --seconds 1 --only-cluster --jobs {jobs}"));
    let (one, many) = (sweep(1), sweep(6));
    assert_eq!((one.0, &one.1), (many.0, &many.1));
}

#[test]
fn what_is_not_given_is_drawn_by_the_seed() {
    let sizes: std::collections::BTreeSet<_> = (0..100)
        .map(|seed: u32| {
            let RunOptions { nodes, shards, engines, .. } = RunOptions::drawn(seed.to_string());
            (nodes, shards, engines)
        })
        .collect();
    assert!(sizes.len() > 20, "{sizes:?}");
    let nodes: std::collections::BTreeSet<u16> = sizes.iter().map(|size| size.0).collect();
    assert!(nodes.into_iter().eq(1..=7), "{sizes:?}");
    let (code, out, _) = sim("run --seed 9 --nodes 2 --seconds 1 --only-cluster --shards 3 --engines 1");
    assert!(
        out.contains("\nseed       9 (2 nodes, 3 shards, 1 engines each, 1 s of faults)"),
        "{code}: {out}"
    );
}

#[test]
fn limits_are_set_by_name_and_a_wrong_one_is_refused() {
    let run = "run --seed 9 --nodes 2 --seconds 1 --only-cluster";
    let (code, out, _) =
        sim(&format!("{run} --limit delivery.window=2 --limit delivery.window=1 --limit backoff.min=5ms"));
    assert_eq!(code, 0, "{out}");
    assert!(out.contains("limits     delivery.window=1 backoff.min=5ms"), "{out}");
    assert!(!sim(&format!("{run} --production-limits")).1.contains("limits     "));
    for (limit, said) in [
        ("delivery.window", "NAME=VALUE"),
        ("delivery.windows=1", "no limit with the name delivery.windows"),
        ("delivery.window=1s", "which is 50 in production"),
        ("delivery.window=0", "choose a value from 1 to 50"),
        ("delivery.window=51", "choose a value from 1 to 50"),
        ("backoff.min=4999us", "choose a value from 5ms to"),
    ] {
        let words = format!("sim {run} --limit {limit}");
        let refused = Program::try_parse_from(words.split_whitespace()).unwrap_err().to_string();
        assert!(refused.contains(said), "{refused}");
    }
}

#[test]
fn bad_arguments_are_refused_with_their_name() {
    for (words, name) in [
        ("run", "--seed"),
        ("run --seed=", "--seed"),
        ("run --seed 1 --nodes 0", "--nodes"),
        ("run --seed 1 --nodes 65", "--nodes"),
        ("run --seed 1 --seconds 0", "--seconds"),
        ("run --seed 1 --engines 0", "--engines"),
        ("run --seed 1 --engines x", "--engines"),
        ("run --seed 1 --shards 0", "--shards"),
        ("run --seed 1 --shards 4097", "--shards"),
        ("run --seed 1 --print-options --edn a.edn", "--edn"),
        ("replay --seed 1 --recorded zz", "--recorded"),
        ("sweep --seeds 0", "--seeds"),
        ("sweep --jobs 0", "--jobs"),
        ("sweep --from 18446744073709551615", "--from"),
        ("sweep --seed 1", "--seed"),
        ("walk", "walk"),
    ] {
        let refused =
            Program::try_parse_from(["sim"].into_iter().chain(words.split_whitespace())).unwrap_err();
        assert_eq!(refused.exit_code(), i32::from(USAGE), "{words}");
        assert!(refused.to_string().contains(name), "{words}: {refused}");
    }
}
