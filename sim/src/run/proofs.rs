//! Proves that checkers can fail. Each test runs a short script twice: without a fault, and with one fault that the
//! checkers know nothing about. No test needs a special seed.

use std::fs;
use std::path::Path;
use std::time::Duration;

use gritmesh_actor::MisfirePolicy;
use gritmesh_core::{ANSWERS_KEPT_MIN, NodeOptions, Sabotage, disk_tables};
use gritmesh_runtime::{Batch, Change, Table};

use super::phases::Phases;
use super::timings::clock_believed_after;
use super::{LimitChoice, RunOptions, load, parse_seed, partitions, run_script};
use crate::cluster::{Sim, SimBuilder};
use crate::faults::{Classes, Intervention, Plan, PlannedIntervention};
use crate::history::ReminderRecord;
use crate::workload::{Alarm, CarelessShelf, FaultyActor, Vault};
use crate::world::NodeIndex;

/// Time limit for the cluster to become ready.
const READY_LIMIT: Duration = Duration::from_secs(30);

/// Time in which nodes without load finish their work, and write their tables.
const SETTLES: Duration = Duration::from_secs(3);

/// The key of the record with the id of a node's replica of shard 0.
const REPLICA_ID: [u8; 5] = [0, 0, 0, 0, 1];

/// A cluster with one shard and production limits.
struct Proof {
    nodes: u16,
    /// The classes that enable phases and parts of the load. They inject no faults.
    classes: Classes,
    /// Changes the options of the nodes in the run with the fault.
    misconfigure: fn(&mut NodeOptions),
}

const ONE_NODE: Proof = Proof { nodes: 1, classes: Classes::NONE, misconfigure: |_| {} };
const THREE_NODES: Proof = Proof { nodes: 3, ..ONE_NODE };

/// The actions of a run. The last argument says whether this is the run with the fault.
type Script = fn(&mut Phases<'_>, &Plan, bool);

impl Proof {
    /// Asserts that the script is clean without the fault, and breaks the invariant with it. Returns the texts of the
    /// invariant's findings.
    fn breaks(&self, invariant: &str, script: Script) -> Vec<String> {
        let run = |is_faulty: bool| {
            let configure = |builder: SimBuilder, mut options: NodeOptions| {
                if is_faulty {
                    (self.misconfigure)(&mut options);
                }
                builder.node_options(options).register::<CarelessShelf>()
            };
            let script = |phases: &mut Phases<'_>, plan: &Plan| {
                wait_until_whole(phases.sim);
                script(phases, plan, is_faulty);
            };
            run_script(self.options(), configure, script, |_| ()).findings
        };
        assert_eq!(run(false), [], "the findings without the fault");
        let findings = run(true);
        let own = findings.iter().filter(|finding| finding.code == invariant);
        let details: Vec<String> = own.map(|finding| finding.detail.clone()).collect();
        assert!(!details.is_empty(), "{invariant} holds despite the fault; other findings: {findings:?}");
        details
    }

    fn options(&self) -> RunOptions {
        // The run checks jumps of clocks only as long as its nodes must not accept them.
        let is_patient = |seed: &String| clock_believed_after(&parse_seed(seed)) > READY_LIMIT;
        let seed = (1..100).map(|seed| seed.to_string()).find(is_patient).unwrap();
        let plan = Plan::of_classes(&parse_seed(&seed), Classes::NONE, self.nodes, SETTLES);
        RunOptions {
            nodes: self.nodes,
            shards: 1,
            limits: LimitChoice::Chosen(Vec::new()),
            plan: Some(Plan { classes: self.classes, ..plan }),
            only_cluster: true,
            ..RunOptions::of_seed(seed)
        }
    }
}

fn wait_until_whole(sim: &mut Sim) {
    let has_voters = |sim: &Sim| partitions::have_voters(sim, sim.len().into(), partitions::shards(sim));
    assert!(sim.run_until(READY_LIMIT, |sim| sim.is_ready() && has_voters(sim)));
}

/// Waits until a node has written everything, syncs its disk with these changes, and crashes it. Its log then restores
/// no rows.
fn crash_at_rest(sim: &mut Sim, node: u16, changes: Vec<Change>) {
    sim.advance(SETTLES);
    let disk = sim.world().environment(NodeIndex(node)).disk;
    disk.write(Batch::synced(changes).into(), Box::new(|result| result.unwrap()));
    sim.advance(SETTLES);
    sim.crash(node);
}

/// All rows of a table on a node's disk.
fn rows(sim: &Sim, node: u16, table: Table) -> Vec<(Vec<u8>, Vec<u8>)> {
    let (first, end): (&[u8], &[u8]) = (&[], &[u8::MAX; 9]);
    sim.world().disk_contents(NodeIndex(node)).scan(table, first..end, usize::MAX).unwrap()
}

/// A node that does not lead the shard.
fn follower(sim: &Sim) -> u16 {
    sim.running().find(|(_, node)| node.report().shards_led == 0).unwrap().0.0
}

fn deposit(sim: &mut Sim, number: u64) {
    let vault = sim.actor::<Vault>("v0");
    sim.block_on(async { vault.deposit(number, 100).key(format!("key {number}")).await }).unwrap().unwrap();
}

#[test]
fn nodes_that_give_up_on_a_short_silence_are_caught() {
    let misconfigure = |options: &mut NodeOptions| {
        let (members, short) = (&mut options.membership, Duration::from_millis(100));
        (members.detection, members.suspicion, members.suspicion_min) = (short, short, short);
    };
    let proof = Proof { classes: Classes { stalls: true, ..Classes::NONE }, misconfigure, ..THREE_NODES };
    proof.breaks("nobody_slandered", |phases, plan, _| phases.short_stalls(plan, &parse_seed("stalls")));
}

#[test]
fn a_message_that_arrives_again_after_a_crash_is_caught() {
    let proof = Proof { misconfigure: |options| options.sabotage = Sabotage::ForgetCursor, ..ONE_NODE };
    proof.breaks("delivered_in_order", |Phases { sim, .. }, _, _| {
        deposit(sim, 0);
        // Each crash follows the receiver's step at once, so the sender most likely still has the message.
        for number in 1..=8 {
            let [from, to] = ["v0", "v1"].map(|id| sim.actor::<Vault>(id));
            sim.block_on(async { from.transfer(number, "v1".to_owned(), 1).await }).unwrap().unwrap();
            sim.block_on(async { to.statement().await }).unwrap().unwrap();
            sim.restart(0);
            wait_until_whole(sim);
            sim.advance(SETTLES);
        }
    });
}

#[test]
fn collections_that_lose_their_content_are_caught() {
    let details = ONE_NODE.breaks("collections_agree", |Phases { sim, .. }, _, is_faulty| {
        let shelf = sim.actor::<CarelessShelf>("s0");
        sim.block_on(async { shelf.fill(is_faulty).await }).unwrap().unwrap();
        sim.block_on(async { shelf.compare().await }).unwrap().unwrap();
    });
    for collection in ["the map", "the list", "the blob", "the index"] {
        assert!(details.iter().any(|detail| detail.starts_with(collection)), "{collection}: {details:?}");
    }
}

#[test]
fn a_call_of_a_reminder_that_runs_twice_is_caught() {
    ONE_NODE.breaks("calls_run_once", |Phases { sim, .. }, _, is_faulty| {
        // The reminder with this number calls `tally`.
        const NUMBER: u64 = 3;
        let (alarm, counter) = (sim.actor::<Alarm>("a0"), sim.actor::<FaultyActor>("f0"));
        if is_faulty {
            sim.block_on(async { counter.tally("a0".to_owned(), NUMBER).await }).unwrap().unwrap();
        }
        let ring = ReminderRecord::new(100, None, MisfirePolicy::Once);
        sim.block_on(async { alarm.set(NUMBER, ring).await }).unwrap().unwrap();
        sim.advance(SETTLES);
    });
}

#[test]
fn a_stop_that_leaves_a_shard_without_a_majority_is_caught() {
    let proof = Proof {
        nodes: 2,
        classes: Classes { leaves: true, ..Classes::NONE },
        misconfigure: |options| options.sabotage = Sabotage::LeaveAtOnce,
    };
    proof.breaks("restarts_in_place", |phases, plan, _| phases.departure(plan, &parse_seed("departure")));
}

#[test]
fn an_unknown_outcome_during_the_replacement_of_a_machine_is_caught() {
    let details = THREE_NODES.breaks("leaves_quietly", |phases, plan, is_faulty| {
        let replaced = NodeIndex(follower(phases.sim));
        let old_id = phases.sim.world().node_id(replaced);
        if is_faulty {
            let (leader, _) = phases.sim.running().find(|(_, node)| node.report().shards_led > 0).unwrap();
            let crash =
                PlannedIntervention { at_micros: 400_000, intervention: Intervention::Reboot(leader) };
            phases.sim.begin_faults(&Plan {
                schedule: vec![crash],
                duration_micros: 400_000,
                ..plan.clone()
            });
        }
        phases.replace_machine(replaced);
        assert_ne!(phases.sim.world().node_id(replaced), old_id);
    });
    assert!(details.iter().all(|detail| detail.ends_with("in a planned move")), "{details:?}");
}

#[test]
fn a_drain_that_is_given_up_is_caught() {
    let proof = Proof { misconfigure: |options| options.sabotage = Sabotage::LeaveAtOnce, ..THREE_NODES };
    let details = proof.breaks("serves_again", |phases, _, _| phases.replace_machine(NodeIndex(0)));
    assert!(details.iter().any(|detail| detail.contains("n0 gives up its drain")), "{details:?}");
}

#[test]
fn a_pause_that_the_disk_loses_is_caught() {
    let proof = Proof { classes: Classes { deployments: true, ..Classes::NONE }, ..ONE_NODE };
    proof.breaks("paused_types_wait", |phases, _, is_faulty| {
        phases.let_all_load();
        assert!(phases.must_deploy(load::LAST_BUILDS[0]) && phases.must_set_paused(Some("inventory")));
        crash_at_rest(phases.sim, 0, Vec::new());
        if is_faulty {
            for (key, _) in rows(phases.sim, 0, disk_tables::PAUSED) {
                phases.sim.world_mut().lose_record(NodeIndex(0), disk_tables::PAUSED, &key);
            }
        }
        phases.sim.restart(0);
        wait_until_whole(phases.sim);
        phases.sim.advance(SETTLES);
        phases.must_be_paused();
    });
}

#[test]
fn a_step_that_does_not_follow_the_stored_head_is_caught() {
    THREE_NODES.breaks("no_refused_step", |Phases { sim, .. }, _, is_faulty| {
        deposit(sim, 0);
        sim.advance(SETTLES);
        let node = follower(sim);
        let old_heads = if is_faulty { rows(sim, node, disk_tables::HEAD) } else { Vec::new() };
        let put_back = |(key, head): (Vec<u8>, Vec<u8>)| Change::put(disk_tables::HEAD, key, head);
        deposit(sim, 1);
        crash_at_rest(sim, node, old_heads.into_iter().map(put_back).collect());
        sim.restart(node);
        wait_until_whole(sim);
        deposit(sim, 2);
        sim.advance(SETTLES);
    });
}

#[test]
fn answers_that_expire_early_are_caught() {
    let proof = Proof { misconfigure: |options| options.answers_kept = ANSWERS_KEPT_MIN, ..ONE_NODE };
    proof.breaks("answers_kept", |Phases { sim, .. }, _, _| {
        deposit(sim, 0);
        sim.advance(4 * ANSWERS_KEPT_MIN);
    });
}

#[test]
fn a_node_that_follows_its_wall_clock_at_once_is_caught() {
    let proof = Proof { misconfigure: |options| options.clock_believed_after = Duration::ZERO, ..ONE_NODE };
    proof.breaks("clocks_steady", |phases, _, _| {
        phases.check();
        phases.sim.world_mut().jump_wall_clock(NodeIndex(0), 60_000);
        phases.sim.advance(SETTLES);
        phases.check();
    });
}

#[test]
fn applied_entries_without_a_replica_are_caught() {
    ONE_NODE.breaks("restorable", |Phases { sim, .. }, _, is_faulty| {
        if is_faulty {
            sim.world_mut().lose_record(NodeIndex(0), disk_tables::REPLICA, &REPLICA_ID);
        }
        deposit(sim, 0);
        sim.advance(SETTLES);
    });
}

#[test]
fn damage_without_a_flipped_bit_is_caught() {
    THREE_NODES.breaks("no_damage", |Phases { sim, .. }, _, is_faulty| {
        let node = follower(sim);
        crash_at_rest(sim, node, Vec::new());
        if is_faulty {
            sim.world_mut().damage_record(NodeIndex(node), disk_tables::REPLICA, &REPLICA_ID);
        }
        sim.restart(node);
        sim.advance(SETTLES);
    });
}

#[test]
fn tasks_that_never_end_are_caught() {
    ONE_NODE.breaks("no_leak", |phases, _, is_faulty| {
        let spawn = phases.sim.world().environment(NodeIndex(0)).spawn;
        if is_faulty {
            let never = phases.sim.now() + Duration::from_secs(86_400);
            (0..20).for_each(|_| spawn.spawn(spawn.sleep_until(never)));
        }
        phases.check_leaks();
    });
}

/// An invariant has a proof if a test expects its name from a run, or if its own file checks a wrong history.
#[test]
fn every_invariant_has_a_proof() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |path: &str| fs::read_to_string(root.join(path)).unwrap();
    let (checkers, violations) = (read("src/check.rs"), read("src/check/violations.rs"));
    let with_file = checkers.lines().filter_map(|line| line.trim().strip_suffix("::check,"));
    let with_file: Vec<&str> = with_file.collect();
    let reported = violations.lines().filter_map(|line| line.split_once("=> \"")?.1.strip_suffix("\","));
    let reported: Vec<&str> = reported.collect();
    assert!(
        with_file.contains(&"one_lease") && reported.contains(&"no_storm"),
        "the lists have another form"
    );
    let (scripts, seeds) = (read("src/run/proofs.rs"), read("tests/seeds.rs"));
    let has_proof = |name: &&str| {
        scripts.contains(&format!(".breaks(\"{name}\""))
            || seeds.contains(&format!(", \"{name}\""))
            || with_file.contains(name) && read(&format!("src/check/{name}.rs")).contains(".is_broken(")
    };
    let all = with_file.iter().chain(&reported).copied().chain(["restorable"]);
    let unproven: Vec<&str> = all.filter(|name| !has_proof(name)).collect();
    assert!(unproven.is_empty(), "no test shows that these invariants can fail: {unproven:?}");
}
