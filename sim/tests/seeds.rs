//! Whole runs: some seeds that must be clean, and injected bugs that show that every checker can fail.

use std::collections::BTreeSet;
use std::time::Duration;

use gritmesh_core::{Mark, Sabotage};
use gritmesh_runtime::Instant;
use gritmesh_sim::{
    ChosenLimit, Classes, Intervention, LimitChoice, NodeIndex, Plan, PlannedIntervention, RunOptions,
    Verdict, parse_seed, run, run_cluster,
};

/// Seeds that have found the bugs which take longest to find. They are tried first, which only saves time: if such a
/// seed no longer finds its bug, the search continues with all seeds.
const LIKELY_SEEDS: [(Sabotage, &str, u64); 3] = [
    (Sabotage::AcknowledgeBeforeSync, "acknowledged_kept", 43),
    (Sabotage::ReleaseBeforeCommit, "minority_refuses", 14),
    (Sabotage::RunRepeated, "not_delivered_not_run", 20),
];

/// Checks that the runs of these seeds have no findings. Every test run covers 100 seeds, in four parts so
/// that none counts as hung. `./run verify` covers a thousand.
fn are_clean(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let report = run(RunOptions::drawn(seed.to_string()));
        assert_eq!(report.verdict(), Verdict::Clean, "\n{}\n{report}", report.plan);
    }
}

/// The last phase of a run waits for its own calls, and those moments are the ones of its findings.
#[test]
fn states_are_captured_at_their_moments_without_changing_the_run() {
    let options = || RunOptions { nodes: 3, duration: Duration::from_secs(2), ..RunOptions::of_seed("3") };
    let plain = run_cluster(options());
    let every = Duration::from_millis(50);
    let count = plain.virtual_time.div_duration_f64(every) as u32;
    let moments: Vec<_> = (0..count).map(|number| Instant::ZERO + every * number).collect();
    let moments: Vec<_> = moments.into_iter().filter(|at| *at > plain.faults_begin).collect();
    let observed = run_cluster(RunOptions { capture_at: moments.clone(), ..options() });
    assert_eq!(observed.captured_states.iter().map(|state| state.at).collect::<Vec<_>>(), moments);
    assert_eq!(observed.trace_hash, plain.trace_hash);
}

#[test]
fn seeds_1_to_25_are_clean() {
    are_clean(1..26);
}

#[test]
fn seeds_26_to_50_are_clean() {
    are_clean(26..51);
}

#[test]
fn seeds_51_to_75_are_clean() {
    are_clean(51..76);
}

#[test]
fn seeds_76_to_100_are_clean() {
    are_clean(76..101);
}

/// `gritmesh sim sweep` fails if a thousand seeds do not reach every mark. This test needs fewer seeds.
#[test]
fn late_answers_split_writes_and_takeovers_occur() {
    let mut missing = BTreeSet::from([Mark::GetsLateAnswer, Mark::SplitsWrite, Mark::FiresAfterTakeover]);
    for seed in 1..=100 {
        let reached = run_cluster(RunOptions::drawn(seed.to_string())).marks.in_nodes;
        missing.retain(|mark| !reached.contains_key(mark));
        if missing.is_empty() {
            return;
        }
    }
    panic!("{missing:?} did not occur");
}

#[test]
fn actors_forget_peers_in_some_run() {
    let marks = |seed: u64| run_cluster(RunOptions::drawn(seed.to_string())).marks.in_nodes;
    assert!((1..=100).any(|seed| marks(seed).contains_key(&Mark::ForgetsPeers)));
}

/// A seed whose run finds the injected bug.
fn caught_by(sabotage: Sabotage, code: &str) -> u64 {
    caught_in(sabotage, code, |options| options)
}

/// A seed whose run finds the injected bug, if `prepare` changes the options of each run.
fn caught_in(sabotage: Sabotage, code: &str, prepare: fn(RunOptions) -> RunOptions) -> u64 {
    const LIMIT: u64 = 200;
    let finds = |seed: &u64| {
        // With one engine, the numbers of calls are small and reused soon. Then an old answer more often
        // reaches a newer call with the same number.
        let options = RunOptions { sabotage, engines: 1, ..RunOptions::of_seed(seed.to_string()) };
        run_cluster(prepare(options)).findings.iter().any(|finding| finding.code == code)
    };
    let likely = LIKELY_SEEDS.iter().filter(|likely| (likely.0, likely.1) == (sabotage, code));
    let seed = likely.map(|likely| likely.2).chain(1..=LIMIT).find(finds);
    let seed = seed.unwrap_or_else(|| panic!("{sabotage:?} was not caught as {code} within {LIMIT} seeds"));
    eprintln!("{sabotage:?} is caught as {code} by seed {seed}");
    seed
}

/// The same run with exactly these classes of faults. Then fewer seeds are needed for a bug that only some classes show.
fn with_classes(options: RunOptions, classes: Classes) -> RunOptions {
    let seed = parse_seed(&options.seed).child("plan");
    let plan = Plan::of_classes(&seed, classes, options.nodes, options.duration);
    RunOptions { plan: Some(plan), ..options }
}

/// The same run with these limits, and otherwise those of production. They may be smaller than the command line allows.
fn with_limits(options: RunOptions, limits: &[&str]) -> RunOptions {
    let limits = limits.iter().map(|limit| limit.split_once('=').expect("a name and a value"));
    let limits = limits.map(|(name, value)| ChosenLimit { name: name.into(), value: value.into() }).collect();
    RunOptions { limits: LimitChoice::Chosen(limits), ..options }
}

#[test]
fn a_call_that_runs_twice_is_caught() {
    caught_by(Sabotage::RunRepeated, "not_delivered_not_run");
}

#[test]
fn a_denied_call_is_caught() {
    caught_by(Sabotage::DenySent, "not_delivered_not_run");
}

#[test]
fn a_forgotten_deadline_is_caught() {
    caught_by(Sabotage::ForgetDeadlines, "ends_by_deadline");
}

#[test]
fn an_actor_that_stays_behind_is_caught() {
    caught_by(Sabotage::KeepActors, "single_activation");
}

#[test]
fn a_node_that_stays_unseen_is_caught() {
    caught_by(Sabotage::MuteAfterRestart, "views_converge");
}

#[test]
fn shards_that_are_not_served_are_caught() {
    caught_by(Sabotage::ServeNothingAfterRestart, "serves_again");
}

#[test]
fn an_answer_to_another_call_is_caught() {
    // A node restarts again and again, faster than slow disks let the others answer its calls.
    caught_in(Sabotage::BelieveOldAnswers, "answered_once", |options| {
        let options = with_limits(RunOptions { nodes: 3, load_percent: 300, ..options }, &[]);
        let options = with_classes(options, Classes { slow_disks: true, ..Classes::NONE });
        let reboot = |number: u64| PlannedIntervention {
            at_micros: number * 500_000,
            intervention: Intervention::Reboot(NodeIndex(0)),
        };
        let plan = options.plan.clone().map(|plan| Plan { schedule: (1..40).map(reboot).collect(), ..plan });
        RunOptions { plan, ..options }
    });
}

#[test]
fn an_acknowledgement_before_the_sync_is_caught() {
    caught_by(Sabotage::AcknowledgeBeforeSync, "acknowledged_kept");
}

#[test]
fn a_head_that_is_not_compared_is_caught() {
    caught_by(Sabotage::SkipCompareAndSet, "one_history");
}

#[test]
fn an_answer_before_the_commit_is_caught() {
    caught_by(Sabotage::ReleaseBeforeCommit, "nothing_early");
    caught_by(Sabotage::ReleaseBeforeCommit, "acknowledged_kept");
    caught_by(Sabotage::ReleaseBeforeCommit, "linearizable");
    caught_by(Sabotage::ReleaseBeforeCommit, "minority_refuses");
}

#[test]
fn a_pair_that_is_cut_and_helped_by_nobody_is_caught() {
    caught_by(Sabotage::NeverRelay, "reached_is_served");
}

#[test]
fn a_lie_that_nobody_contradicts_is_caught() {
    caught_in(Sabotage::NeverContradict, "lies_forgotten", |options| {
        with_classes(options, Classes { lies: true, ..Classes::NONE })
    });
}

#[test]
fn a_name_that_each_node_takes_for_its_own_is_caught() {
    caught_by(Sabotage::TakeNameForOwn, "one_cluster");
}

#[test]
fn a_lease_that_lasts_too_long_is_caught() {
    caught_by(Sabotage::LeaseTooLong, "one_lease");
}

#[test]
fn a_node_that_leaves_without_handing_over_is_caught() {
    // Over slow links, calls are still on their way when the node ends.
    caught_in(Sabotage::LeaveAtOnce, "leaves_quietly", |options| {
        let options = RunOptions { nodes: 3, shards: 1, duration: Duration::from_secs(2), ..options };
        let classes = Classes { leaves: true, wide_area: true, jitter: true, ..Classes::NONE };
        with_limits(with_classes(options, classes), &[])
    });
}

#[test]
fn a_forgotten_cursor_is_caught() {
    caught_by(Sabotage::ForgetCursor, "money_kept");
}

#[test]
fn a_damaged_replica_that_is_never_replaced_is_caught() {
    caught_by(Sabotage::KeepLostReplicas, "views_converge");
}

#[test]
fn a_follower_that_claims_to_lead_is_caught() {
    caught_by(Sabotage::ClaimLeadership, "one_leader");
}

#[test]
fn a_handler_that_begins_too_late_is_caught() {
    caught_by(Sabotage::MisreadTimeouts, "not_past_deadline");
}

#[test]
fn a_call_that_is_retried_without_a_pause_is_caught() {
    caught_by(Sabotage::RetryAtOnce, "no_storm");
}

#[test]
fn a_lost_dead_letter_is_caught() {
    caught_by(Sabotage::LoseLetters, "dead_letters_kept");
}

#[test]
fn a_lost_unreadable_message_is_caught() {
    let options = RunOptions { sabotage: Sabotage::LoseLetters, nodes: 3, ..RunOptions::of_seed("1") };
    let classes = Classes { unreadable_messages: true, ..Classes::NONE };
    let report = run_cluster(with_limits(with_classes(options, classes), &[]));
    let is_found =
        report.findings.iter().any(|finding| finding.detail.contains("were unreadable, and 0 are"));
    assert!(is_found, "\n{report}");
}

#[test]
fn a_lost_reminder_is_caught() {
    caught_in(Sabotage::LoseReminders, "everything_accounted", |options| {
        with_classes(options, Classes { updates: true, ..Classes::NONE })
    });
}

#[test]
fn a_reminder_of_an_undone_step_is_caught() {
    // The bug needs a step between the commit of an earlier step and its write to the disk. Under the usual load,
    // such steps are rare.
    caught_in(Sabotage::SkipCompareAndSet, "undone_is_undone", |options| RunOptions {
        load_percent: 300,
        ..options
    });
}

#[test]
fn a_history_that_is_cut_on_one_replica_is_caught() {
    caught_in(Sabotage::CutAlone, "replicas_equal", |options| with_limits(options, &["cut.steps_kept=5"]));
}

#[test]
fn a_call_that_is_refused_during_an_update_is_caught() {
    caught_in(Sabotage::RefuseStates, "updates_refuse_nothing", |options| {
        let options =
            with_classes(RunOptions { nodes: 3, ..options }, Classes { leaves: true, ..Classes::NONE });
        // Without the planned faults, nodes leave only in the later phase, in which no call may be refused.
        let plan = options.plan.clone().map(|plan| Plan { schedule: Vec::new(), ..plan });
        RunOptions { plan, ..options }
    });
}

#[test]
fn a_deleted_actor_that_comes_back_is_caught() {
    caught_in(Sabotage::KeepDeleted, "deleted_stay_deleted", |options| {
        with_classes(options, Classes { deletions: true, ..Classes::NONE })
    });
}

#[test]
fn a_build_that_runs_before_most_nodes_have_loaded_it_is_caught() {
    caught_in(Sabotage::RunBuildsEarly, "deployments_kept", |options| {
        with_classes(options, Classes { deployments: true, ..Classes::NONE })
    });
}

#[test]
fn a_pinned_object_that_expires_is_caught() {
    caught_in(Sabotage::CollectPinned, "objects_kept", |options| {
        let limits = [
            "objects.kept=10s",
            "objects.upload_time=5s",
            "objects.settled_after=1s",
            "objects.round_every=5s",
        ];
        with_limits(with_classes(options, Classes::NONE), &limits)
    });
}

#[test]
fn a_copy_that_is_never_restored_is_caught() {
    caught_in(Sabotage::OfferNothing, "replication_restored", |options| {
        with_classes(options, Classes { crashes: true, replaced_disks: true, ..Classes::NONE })
    });
}

#[test]
fn rotten_data_that_nobody_looks_for_is_caught() {
    caught_in(Sabotage::ScrubNothing, "replication_restored", |options| {
        with_classes(options, Classes { rotting_disks: true, ..Classes::NONE })
    });
}

#[test]
fn runs_swap_disks_and_stay_clean() {
    let events = |seed: u64, swapped_disks| {
        let options = RunOptions {
            nodes: 3,
            duration: Duration::from_secs(2),
            ..RunOptions::of_seed(seed.to_string())
        };
        let report =
            run_cluster(with_limits(with_classes(options, Classes { swapped_disks, ..Classes::NONE }), &[]));
        assert_eq!(report.verdict(), Verdict::Clean, "\n{report}");
        report.events
    };
    // Only runs with a blackout swap disks. The note about a swap would alone make a difference of one event.
    assert!((1..=20).any(|seed| events(seed, true).abs_diff(events(seed, false)) > 1));
}
