use std::time::Duration;

use super::*;
use crate::run::run_cluster;

fn refusal(text: &str) -> String {
    read(text, &Overrides::default()).map(|_| ()).unwrap_err().to_string()
}

#[test]
fn what_is_written_is_read_again() {
    for number in 0..100 {
        let options = RunOptions::drawn(number.to_string());
        let text = options.to_toml();
        let again = read(&text, &Overrides::default()).unwrap_or_else(|error| panic!("{error}\n{text}"));
        assert_eq!(again.to_toml(), text);
    }
}

#[test]
fn a_run_is_the_same_from_its_file() {
    let options = RunOptions { duration: Duration::from_secs(3), nodes: 3, ..RunOptions::drawn("12") };
    let again = read(&options.to_toml(), &Overrides::default()).unwrap();
    assert_eq!(run_cluster(options).trace_hash, run_cluster(again).trace_hash);
}

#[test]
fn what_is_left_out_is_drawn_by_the_seed() {
    let drawn = RunOptions::drawn("7");
    let read_again = read("seed = 7", &Overrides::default()).unwrap();
    assert_eq!(read_again.to_toml(), drawn.to_toml());
}

#[test]
fn a_class_that_is_off_has_no_faults_and_leaves_the_others_alone() {
    let seed = (0..100).find(|seed| {
        let classes = crate::run::plan(&RunOptions::of_seed(seed.to_string())).classes;
        classes.crashes && classes.stalls && classes.jitter
    });
    let options = RunOptions::of_seed(seed.unwrap().to_string());
    let (before, text) = (crate::run::plan(&options), options.to_toml());
    let text = text.replace("crashes = true", "crashes = false").replace("jitter = true", "jitter = false");
    let after = read(&text, &Overrides::default()).unwrap().plan.unwrap();
    let kept = before.schedule.iter().filter(|planned| !planned.intervention.to_string().contains("start"));
    let kept = kept.filter(|planned| !planned.intervention.to_string().contains("crash"));
    assert_eq!(after.schedule, kept.cloned().collect::<Vec<_>>());
    assert!(after.schedule.len() < before.schedule.len());
    assert_eq!(after.network.jitter_micros, crate::NetworkFaults::default().jitter_micros);
}

#[test]
fn what_is_given_beside_a_file_counts_more() {
    let overrides = Overrides { nodes: Some(2), seconds: Some(4), ..Overrides::default() };
    let options = read("seed = \"a\"\nnodes = 5\nshards = 2", &overrides).unwrap();
    assert_eq!((options.nodes, options.shards, options.duration), (2, 2, Duration::from_secs(4)));
}

#[test]
fn what_cannot_be_run_is_refused_with_its_name() {
    let fault = |fault: &str| {
        format!(
            "seed = 1\nnodes = 3\nseconds = 9\nclasses.names = false\nclasses.crashes = true\nschedule = [{fault}]"
        )
    };
    for (text, said) in [
        ("nodes = 3".to_owned(), "there is no `seed`"),
        ("seed = 1\nnode = 3".to_owned(), "unknown field `node`"),
        ("seed = 1\nnodes = 65".to_owned(), "`nodes` is 65, and must be 1 to 64"),
        ("seed = 1\nseconds = 0".to_owned(), "`seconds` is 0, and must be 1 to 86400"),
        ("seed = 1\n[classes]\ncrashs = true".to_owned(), "[classes]: unknown field `crashs`"),
        ("seed = 1\n[network]\nvanish = 2.0\n[classes]\nvanish = true".to_owned(), "`network.vanish` is 2"),
        (
            "seed = 1\n[limits]\n\"delivery.windows\" = 1".to_owned(),
            "no limit with the name delivery.windows",
        ),
        ("seed = 1\n[limits]\n\"driver.batch_events\" = 0".to_owned(), "is out of range"),
        ("seed = 1\ndrift_ppm_max = 2000000\nclasses.drift = true".to_owned(), "`drift_ppm_max` is 2000000"),
        ("seed = 1\ndisk.flipped_bits = 0.05".to_owned(), "`disk.flipped_bits` would affect all disks"),
        ("seed = 1\n[limits]\ndriver.batch_events = 0".to_owned(), "is out of range"),
        ("seed = 3\nnetwork.latency_micros_max = 600".to_owned(), "add `wide_area = true`"),
        (
            "seed = 1\nnodes = 5\nclasses.replaced_disks = true\nschedule = [\
             { at_micros = 1, intervention = { ReplaceDisk = 0 } }, { at_micros = 2, intervention = { ReplaceDisk = 1 } }]"
                .to_owned(),
            "replaces more than one disk",
        ),
        ("seed = 1\ndisk.full = true".to_owned(), "`disk.full` would affect all disks"),
        ("seed = 1\nnetwork.jitter_micros = 4000000\nclasses.jitter = true".to_owned(), "`network.jitter_micros` is"),
        (
            "seed = 1\nclasses.aims = true\naims = [{ mark = 0, shot = \"Crash\", per_million = 1, times = 1, \
             delay_micros_max = 9223372036854775807, lasts_micros_max = 1 }]"
                .to_owned(),
            "`aims.delay_micros_max` is",
        ),
        (fault("{ at_micros = 1, intervention = { Crash = 3 } }"), "n3, but the run has 3 nodes, n0 to n2"),
        (fault("{ at_micros = 9000001, intervention = { Crash = 1 } }"), "after the end of the faults at 9s"),
        (fault("{ at_micros = 1, intervention = { Crush = 1 } }"), "unknown variant `Crush`"),
        (
            fault(
                "{ at_micros = 1, intervention = { Crash = 1 } }, { at_micros = 2, intervention = { Crash = 0 } }",
            ),
            "from 2µs to the end of the faults no majority of the 3 nodes works together: n0 does not come back, n1",
        ),
    ] {
        let refusal = refusal(&text);
        assert!(refusal.contains(said), "{text}\n{refusal}");
    }
}

#[test]
fn a_file_that_is_cut_short_is_refused() {
    let text = RunOptions::drawn("7").to_toml();
    assert!(refusal(&text[..text.find("[limits]").unwrap()]).contains("cut short"));
}

#[test]
fn a_file_of_another_format_is_refused() {
    let options = RunOptions::drawn("7");
    for text in [options.to_toml(), options.to_short_toml()] {
        // The unknown key does not hide the cause.
        let newer = text.replace("\nformat = 1\n", "\nformat = 2\nracks = 3\n");
        let error = read(&newer, &Overrides::default()).unwrap_err();
        assert!(matches!(&error, OptionsFileError::Format(format) if format == "2"), "{error}");
        assert!(error.to_string().contains("use the build that wrote the file"), "{error}");
    }
    assert!(refusal("format = \"one\"\nseed = 7").contains("`format = \"one\"`"));
}

#[test]
fn a_planned_fault_is_ignored_only_if_the_file_says_so() {
    let has_stalls = |seed: &u32| crate::run::plan(&RunOptions::drawn(seed.to_string())).classes.stalls;
    let seed = (0..100).find(|seed| !has_stalls(seed)).unwrap();
    let text = format!(
        "seed = {seed}\nclasses.names = false\nschedule = [{{ at_micros = 1, intervention.Stall = 0 }}]"
    );
    assert!(refusal(&text).contains("set that class to true"));
    let options = read(&format!("{text}\nclasses.stalls = false"), &Overrides::default()).unwrap();
    assert_eq!(options.plan.unwrap().schedule, []);
}

#[test]
fn a_value_is_ignored_only_if_the_file_says_so() {
    for seed in 0..100 {
        let bare = format!("seed = {seed}");
        let plan = read(&bare, &Overrides::default()).unwrap().plan.unwrap();
        let text = format!("{bare}\nnetwork.vanish = 0.5");
        if !plan.classes.vanish {
            assert!(refusal(&text).contains("add `vanish = true` under [classes]"));
        }
        for (is_on, vanish) in [(true, 0.5), (false, 0.0)] {
            let options = read(&format!("{text}\nclasses.vanish = {is_on}"), &Overrides::default()).unwrap();
            assert_eq!(options.plan.unwrap().network.vanish, vanish);
        }
    }
}

#[test]
#[cfg(unix)]
fn a_link_stays_when_options_are_saved_through_it() {
    let target = std::env::temp_dir().join(format!("gritmesh-saved-{}", std::process::id()));
    let link = target.with_extension("link");
    std::os::unix::fs::symlink(&target, &link).unwrap();
    save(&RunOptions::drawn("7"), None, &link).unwrap();
    let (is_link, text) = (link.is_symlink(), fs::read_to_string(&target));
    fs::remove_file(&link).unwrap();
    assert!(is_link && text.unwrap().contains("seed = "));
    fs::remove_file(&target).unwrap();
}

#[test]
fn a_partition_that_leaves_a_majority_may_stay() {
    let text = |groups: &str| {
        format!(
            "seed = 1\nnodes = 3\n[classes]\npartitions = true\nnames = false\n[[schedule]]\nat_micros = 5\n\
             intervention.Partition.Groups = {groups}"
        )
    };
    assert!(read(&text("[[0], [1, 2]]"), &Overrides::default()).is_ok());
    assert!(refusal(&text("[[0], [1], [2]]")).contains("a partition is not healed"));
}

#[test]
fn the_file_of_the_documentation_is_one() {
    let document = include_str!("../../../docs/simulator.md");
    let block = document.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next());
    let options =
        read(block.expect("there is one"), &Overrides::default()).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!((options.nodes, options.plan.unwrap().schedule.len()), (3, 2));
}
