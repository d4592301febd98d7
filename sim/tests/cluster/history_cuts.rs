//! Cuts of histories keep up with the steps, so that disks stay bounded.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use gritmesh_actor::KeptHistory;
use gritmesh_core::{NodeOptions, StoredQuery, disk_tables};
use gritmesh_shard::keys;
use gritmesh_sim::{NodeIndex, Sim};

use crate::Tally;

const KEPT_STEPS: u64 = 40;

fn options() -> NodeOptions {
    let history = KeptHistory { steps: Some(KEPT_STEPS), age: None };
    NodeOptions { shards: 1, history, ..NodeOptions::default() }
}

fn add(sim: &mut Sim, id: &str, calls: usize) {
    let tally = sim.actor::<Tally>(id);
    let answers = sim.block_on(join_all((0..calls).map(|_| async { tally.add(1).await }))).unwrap();
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
}

fn stored_steps(sim: &Sim, id: &str) -> u64 {
    let (disk, address) = (sim.world().disk_contents(NodeIndex(0)), format!("tally/{id}").parse().unwrap());
    gritmesh_shard::head(&*disk, &address).unwrap().map_or(0, |head| head.steps())
}

#[test]
fn the_history_of_a_busy_actor_stays_short_without_a_round() {
    let mut options = options();
    options.limits.cut.look_every = Duration::from_secs(60 * 60);
    let mut sim = Sim::new(1).nodes(1).node_options(options).register::<Tally>().start();
    for _ in 0..100 {
        add(&mut sim, "busy", 200);
        sim.advance(Duration::from_millis(10));
    }
    sim.advance(Duration::from_secs(1));
    let steps = stored_steps(&sim, "busy");
    assert!((KEPT_STEPS..3_000).contains(&steps), "{steps} of 20,000 steps are left");
}

#[test]
fn one_round_cuts_more_long_histories_than_a_shard_plans_at_once() {
    let (mut options, round) = (options(), Duration::from_secs(60));
    options.limits.cut.look_every = round;
    let ids: Vec<String> = (0..3 * options.limits.cut.planned).map(|number| format!("t{number}")).collect();
    let mut sim = Sim::new(2).nodes(3).node_options(options).register::<Tally>().start();
    ids.iter().for_each(|id| add(&mut sim, id, 2 * KEPT_STEPS as usize));
    sim.advance(round + Duration::from_secs(5));
    let steps: Vec<u64> = ids.iter().map(|id| stored_steps(&sim, id)).collect();
    assert_eq!(steps, vec![KEPT_STEPS; ids.len()]);
}

#[test]
fn the_limit_of_a_tenant_cuts_only_its_histories() {
    let tenant_histories = [("trial".to_owned(), KeptHistory { steps: Some(4), age: None })].into();
    let (mut options, round) = (NodeOptions { tenant_histories, ..options() }, Duration::from_secs(60));
    options.limits.cut.look_every = round;
    let mut sim = Sim::new(4).nodes(1).node_options(options).register::<Tally>().start();
    add(&mut sim, "same", 20);
    let limited = sim.node(0).unwrap().tenant("trial").actor::<Tally>("same");
    for _ in 0..20 {
        sim.block_on(async { limited.add(1).await }).unwrap().unwrap();
    }
    sim.advance(round + Duration::from_secs(5));
    let head = gritmesh_shard::head(&*sim.world().disk_contents(NodeIndex(0)), limited.address());
    assert_eq!((head.unwrap().unwrap().steps(), stored_steps(&sim, "same")), (4, 20));
}

#[test]
fn a_dry_run_cuts_only_the_steps_before_a_deletion() {
    let (mut options, round) = (NodeOptions { history_dry_run: true, ..options() }, Duration::from_secs(60));
    options.limits.cut.look_every = round;
    let mut sim = Sim::new(3).nodes(1).node_options(options).register::<Tally>().start();
    add(&mut sim, "again", 10);
    let tally = sim.actor::<Tally>("again");
    sim.block_on(async { tally.forget().await }).unwrap().unwrap();
    add(&mut sim, "again", 100);
    sim.advance(3 * round);
    assert_eq!(stored_steps(&sim, "again"), 101, "the deletion and all later steps");
}

#[test]
fn an_unreadable_history_fails_the_list_of_steps_that_would_be_cut() {
    let options = NodeOptions { history_dry_run: true, ..options() };
    let mut sim = Sim::new(5).nodes(1).node_options(options).register::<Tally>().start();
    add(&mut sim, "long", 2 * KEPT_STEPS as usize);
    sim.advance(Duration::from_secs(5));
    let excess = |sim: &mut Sim| {
        let (node, query) = (Arc::clone(sim.node(0).unwrap()), StoredQuery::default());
        sim.block_on(node.excess_of(node.info().node_id, &query, 9, Duration::from_secs(1))).unwrap()
    };
    assert_eq!(excess(&mut sim).unwrap().actors[0].steps, KEPT_STEPS);
    let token = sim.actor::<Tally>("long").address().token();
    sim.world_mut().damage_record(NodeIndex(0), disk_tables::OBJECT, &keys::indexed_step(token, 1));
    let error = excess(&mut sim).unwrap_err().to_string();
    assert!(error.contains("the history of tally/long cannot be read"), "{error}");
}
