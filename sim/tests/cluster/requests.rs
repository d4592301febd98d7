//! Commands and queries for one node, sent through any other node.

use std::time::Duration;

use gritmesh_core::{NodeRefusal, NodeRequestError};
use gritmesh_runtime::NodeId;
use gritmesh_sim::Sim;

use crate::{Counter, Tally};

const TIMEOUT: Duration = Duration::from_secs(5);

fn id(sim: &Sim, node: u16) -> NodeId {
    sim.node(node).expect("the node runs").info().node_id
}

#[test]
fn an_order_takes_effect_at_the_node_that_it_names() {
    let mut sim = Sim::new(7).nodes(3).register::<Counter>().start();
    let (asked, second) = (sim.node(0).unwrap().clone(), id(&sim, 1));
    sim.block_on(async { asked.drain_node(second, false, TIMEOUT).await }).unwrap().unwrap();
    let drained = |sim: &Sim| sim.node(1).unwrap().report().shards_led == 0;
    assert!(sim.run_until(Duration::from_secs(20), drained));
    let reports: Vec<_> = (0..3)
        .map(|node| {
            let (asked, node) = (sim.node(2).unwrap().clone(), id(&sim, node));
            sim.block_on(async { asked.report_of(node, TIMEOUT).await }).unwrap().unwrap()
        })
        .collect();
    let draining: Vec<bool> = reports.iter().map(|report| report.draining).collect();
    assert_eq!(draining, [false, true, false]);
    assert_eq!(reports.iter().map(|report| report.shards_led).sum::<u32>(), 64);
    assert_eq!(reports[1].shards_led, 0);
}

#[test]
fn the_last_node_is_not_drained_and_a_drained_one_takes_part_again() {
    let mut sim = Sim::new(10).nodes(2).register::<Counter>().start();
    let (asked, [first, second]) = (sim.node(0).unwrap().clone(), [id(&sim, 0), id(&sim, 1)]);
    sim.block_on(async { asked.drain_node(second, false, TIMEOUT).await }).unwrap().unwrap();
    assert!(sim.run_until(Duration::from_secs(20), |sim| sim.node(1).unwrap().report().drained));
    let refused = sim.block_on(async { asked.drain_node(first, false, TIMEOUT).await }).unwrap();
    let (name, refusal) = ("n0".to_owned(), NodeRefusal::LastNode);
    assert_eq!(refused, Err(NodeRequestError::Refused { name, refusal }));
    assert!(sim.node(0).unwrap().readiness().ready && !sim.node(1).unwrap().readiness().ready);
    sim.block_on(async { asked.undrain_node(second, TIMEOUT).await }).unwrap().unwrap();
    let shares = |sim: &Sim| sim.node(1).unwrap().report().shards_led > 0 && sim.is_ready();
    assert!(sim.run_until(Duration::from_secs(20), shares));
    sim.block_on(async { asked.drain_node(first, false, TIMEOUT).await }).unwrap().unwrap();
    assert!(sim.run_until(Duration::from_secs(20), |sim| sim.node(0).unwrap().report().drained));
}

#[test]
fn who_waits_for_a_drain_stops_waiting_when_an_operator_cancels_it() {
    let mut sim = Sim::new(12).nodes(2).register::<Counter>().start();
    let (drained, itself) = (sim.node(1).unwrap().clone(), id(&sim, 1));
    let both = futures::future::join(drained.drain(), drained.undrain_node(itself, TIMEOUT));
    let (is_drained, cancelled) = sim.block_on(both).expect("the drain is no longer awaited");
    assert_eq!((is_drained, cancelled), (false, Ok(())));
    let report = drained.report();
    assert!(!report.draining && report.replicas > 0, "{report:?}");
}

#[test]
fn a_node_whose_drain_found_no_successor_waits_for_one_that_joins_later() {
    for stops in [false, true] {
        let mut sim = Sim::new(13).nodes(2).seeds(1).register::<Counter>().launch();
        sim.crash(1);
        assert!(sim.run_until(Duration::from_secs(20), |sim| sim.node(0).is_some()));
        let first = sim.node(0).unwrap().clone();
        assert!(sim.run_until(Duration::from_secs(20), |_| first.is_ready()));
        assert!(!sim.block_on(first.drain()).unwrap(), "no other node can take the shards");
        sim.restart(1);
        assert!(sim.run_until(Duration::from_secs(20), |_| first.report().takeover_candidates == 1));
        assert!(first.report().replicas > 0, "the shards have yet to move");
        if stops {
            sim.block_on(first.prepare_stop()).unwrap();
        } else {
            assert!(sim.block_on(first.drain()).unwrap());
        }
        assert_eq!(first.report().replicas, 0, "stops: {stops}");
    }
}

/// When a node gets the command, it still sees other nodes that do not drain. So all nodes accept the command, and
/// must agree later on which nodes stay.
#[test]
fn of_nodes_that_are_told_to_drain_at_the_same_moment_some_stay() {
    for seed in 20..26 {
        let mut sim = Sim::new(seed).nodes(3).register::<Counter>().start();
        for node in 0..3 {
            let (told, itself) = (sim.node(node).unwrap().clone(), id(&sim, node));
            sim.block_on(async { told.drain_node(itself, false, TIMEOUT).await }).unwrap().unwrap();
        }
        sim.advance(Duration::from_secs(20));
        let reports: Vec<_> = (0..3).map(|node| sim.node(node).unwrap().report()).collect();
        assert!(reports.iter().any(|report| !report.draining && report.readiness.ready), "{reports:?}");
        assert_eq!(reports.iter().map(|report| report.shards_led).sum::<u32>(), 64, "{reports:?}");
    }
}

#[test]
fn a_member_is_forgotten_by_all_that_are_reached() {
    let mut sim = Sim::new(11).nodes(3).register::<Counter>().start();
    let (asked, dead) = (sim.node(0).unwrap().clone(), id(&sim, 2));
    let forget = |sim: &mut Sim| {
        let asked = asked.clone();
        sim.block_on(async move { asked.forget_member(dead, TIMEOUT).await }).unwrap()
    };
    let error = forget(&mut sim).unwrap_err();
    let refusal = NodeRefusal::Alive { name: "n2".into() };
    assert_eq!(error, NodeRequestError::Refused { name: "n0".into(), refusal });
    sim.crash(2);
    sim.advance(Duration::from_secs(5));
    assert_eq!(forget(&mut sim), Ok(Vec::new()));
    sim.advance(Duration::from_secs(60));
    for node in 0..2 {
        assert!(!sim.node(node).unwrap().view().members.contains_key(&dead));
    }
    assert_eq!(forget(&mut sim), Err(NodeRequestError::Unknown { node: dead }));
    sim.restart(2);
    assert!(sim.run_until(Duration::from_secs(10), Sim::is_ready));
    assert_eq!(asked.view().active().count(), 3);
}

#[test]
fn every_list_is_of_the_node_that_was_asked() {
    let mut sim = Sim::new(8).nodes(3).register::<Counter>().start();
    for number in 0..30 {
        let actor = sim.node(0).unwrap().actor::<Counter>(&format!("c{number}"));
        sim.block_on(async { actor.add(1).await }).unwrap().unwrap();
    }
    let mut found = Vec::new();
    for node in 0..3 {
        let (asked, target) = (sim.node(0).unwrap().clone(), id(&sim, node));
        let answer = sim.block_on(async { asked.actors_of(target, None, 100, TIMEOUT).await });
        let (actors, total) = answer.unwrap().unwrap();
        assert_eq!(actors.len() as u64, total);
        for actor in actors {
            assert_eq!(actor.node, format!("n{node}"));
            let address = actor.address.parse().unwrap();
            let here = sim.block_on(async { asked.in_memory_of(target, &address, TIMEOUT).await });
            assert!(here.unwrap().unwrap(), "{address}");
            found.push(actor.address);
        }
    }
    found.sort_unstable();
    found.dedup();
    assert_eq!(found.len(), 30, "each is on one node");
}

#[test]
fn who_cannot_be_asked_is_told_apart() {
    let mut sim = Sim::new(9).nodes(3).register::<Counter>().start();
    let (asked, nobody, dead) = (sim.node(0).unwrap().clone(), NodeId([9; 32]), id(&sim, 1));
    let report = |sim: &mut Sim, node| {
        let asked = asked.clone();
        sim.block_on(async move { asked.report_of(node, TIMEOUT).await }).unwrap().unwrap_err()
    };
    assert_eq!(report(&mut sim, nobody), NodeRequestError::Unknown { node: nobody });
    // The node no longer runs, but the other nodes do not know that yet. They send the request, and it is
    // lost.
    sim.crash(1);
    let begun = sim.now();
    let error = report(&mut sim, dead);
    assert!(
        matches!(error, NodeRequestError::NoAnswer { .. } | NodeRequestError::NotDelivered { .. }),
        "{error}"
    );
    assert!(sim.now() - begun <= TIMEOUT);
    sim.advance(Duration::from_secs(3));
    let error = report(&mut sim, dead);
    assert_eq!(error, NodeRequestError::Down { name: "n1".into(), state: "down" });
}

#[test]
fn every_node_reports_whose_data_is_on_its_disk() {
    let mut sim = Sim::new(11).nodes(3).register::<Tally>().start();
    let add = |sim: &mut Sim, tenant: &str, id: u32| {
        let tally = sim.client().tenant(tenant).actor::<Tally>(&id.to_string());
        sim.block_on(async { tally.add(1).await }).unwrap().unwrap()
    };
    for id in 0..30 {
        assert_eq!(add(&mut sim, "acme", id), 1);
    }
    assert_eq!(add(&mut sim, "default", 0), 1);
    // Rows reach the tables up to half a second after their commit.
    sim.advance(Duration::from_secs(5));
    for node in 0..3 {
        let (asked, node) = (sim.node(0).unwrap().clone(), id(&sim, node));
        let usage = sim.block_on(async { asked.disk_usage_of(node, TIMEOUT).await }).unwrap().unwrap();
        let first = usage.owners.first().expect("every node has a replica of every shard");
        assert_eq!((first.tenant.as_str(), first.actor_type.as_str()), ("acme", "tally"), "{usage:?}");
        assert_eq!(first.kind, "history");
        assert!(usage.data.iter().any(|data| data.kind == "shard_logs" && data.bytes > 0), "{usage:?}");
    }
}
