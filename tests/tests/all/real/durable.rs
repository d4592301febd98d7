//! Checks that acknowledged steps survive when the actor's host or all nodes are killed. A repeated call with
//! the same idempotency key gets its first answer from the next host, too.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::process::{Cluster, Node, until};

/// The number of counters. It is high enough that every node leads some of them.
const COUNTERS: usize = 40;

#[test]
fn a_counter_goes_on_where_it_was_when_its_host_is_killed() {
    let mut cluster = Cluster::start(3);
    for number in 1..=12 {
        assert_eq!(cluster.add_one(number % 3, "counter/alice"), number);
    }
    let host = cluster.host_of("counter/alice");
    cluster.nodes[host].kill();
    let survivors = [(host + 1) % 3, (host + 2) % 3];
    assert_eq!(cluster.add_one(survivors[0], "counter/alice"), 13);
    assert_eq!(cluster.add_one(survivors[1], "counter/alice"), 14);
    cluster.nodes[host].start();
    cluster.until_whole();
    assert_eq!(cluster.add_one(host, "counter/alice"), 15);
}

#[test]
fn nodes_whose_disks_are_swapped_find_each_other() {
    let mut cluster = Cluster::start(3);
    // First one node keeps running. Then all nodes start at other addresses.
    for (total, swapped) in [(1, 2), (2, 3)] {
        let actors = || (0..COUNTERS).map(|number| (number % 3, format!("counter/c{number}")));
        actors().for_each(|(node, actor)| assert_eq!(cluster.add_one(node, &actor), 2 * total - 1));
        let nodes = &mut cluster.nodes[..swapped];
        let mut disks: Vec<_> = nodes.iter().map(|node| node.data.clone()).collect();
        disks.rotate_left(1);
        nodes.iter_mut().for_each(Node::kill);
        for (node, disk) in nodes.iter_mut().zip(disks) {
            node.data = disk;
            node.start();
        }
        cluster.until_whole();
        actors().for_each(|(node, actor)| assert_eq!(cluster.add_one(node, &actor), 2 * total));
    }
}

#[test]
fn a_key_is_answered_by_the_next_host_too() {
    let mut cluster = Cluster::start(3);
    let add = |cluster: &Cluster, through: usize, n: u64, key: &str| {
        until("the call is answered", || {
            match cluster.nodes[through].web.keyed("counter/alice", "add", &json!([n]), key) {
                Ok(total) => Some(total),
                Err(code) => {
                    assert!(Cluster::PASSING.contains(&code.as_str()), "{code}");
                    None
                }
            }
        })
    };
    assert_eq!(add(&cluster, 0, 5, "first"), 5);
    assert_eq!(add(&cluster, 1, 5, "first"), 5, "another node knows the key, too");
    assert_eq!(add(&cluster, 2, 2, "second"), 7);
    let host = cluster.host_of("counter/alice");
    cluster.nodes[host].kill();
    let survivor = (host + 1) % 3;
    assert_eq!(add(&cluster, survivor, 5, "first"), 5);
    assert_eq!(add(&cluster, survivor, 2, "second"), 7);
    assert_eq!(add(&cluster, survivor, 1, "third"), 8, "nothing ran twice");
}

#[test]
fn everything_acknowledged_survives_the_death_of_all_nodes() {
    let mut cluster = Cluster::start(3);
    let mut totals = BTreeMap::new();
    for number in 0..COUNTERS * 3 {
        let actor = format!("counter/c{}", number % COUNTERS);
        let total = cluster.add_one(number % 3, &actor);
        totals.insert(actor, total);
    }
    // These transfers send credits, which may still be in flight when all nodes are killed.
    let account = |id: usize| format!("account/a{id}");
    for id in 0..10 {
        keyed(&cluster, id % 3, &account(id), "deposit", &json!([100]));
    }
    for id in 0..10 {
        let receiver = format!("a{}", (id + 1) % 10);
        keyed(&cluster, id % 3, &account(id), "transfer", &json!([receiver, 30 + id]));
    }
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    for index in [2, 0, 1] {
        cluster.nodes[index].start();
    }
    cluster.until_whole();
    for (actor, total) in &totals {
        let found = until("the counter answers", || cluster.nodes[1].web.call(actor, "get", &json!([])).ok());
        assert_eq!(&found, total, "{actor}");
    }
    for id in 0..10 {
        let expected = 100 - (30 + id) + (30 + (id + 9) % 10);
        until(&format!("{} holds {expected}", account(id)), || {
            let balance = cluster.nodes[0].web.call(&account(id), "balance", &json!([]));
            (balance == Ok(json!(expected))).then_some(())
        });
    }
}

/// Repeats a call until it is answered. All attempts use the same idempotency key, so the call runs once.
#[track_caller]
fn keyed(cluster: &Cluster, through: usize, actor: &str, method: &str, arguments: &Value) -> Value {
    let key = format!("{actor} {method} {arguments}");
    until("the call is answered", || cluster.nodes[through].web.keyed(actor, method, arguments, &key).ok())
}

/// Two of three nodes are a majority. A single node is not a majority, so it refuses changes.
#[test]
fn a_node_alone_of_three_refuses() {
    let mut cluster = Cluster::start(3);
    assert_eq!(cluster.add_one(0, "counter/alice"), 1);
    let host = cluster.host_of("counter/alice");
    for other in [(host + 1) % 3, (host + 2) % 3] {
        cluster.nodes[other].kill();
    }
    let code = until("it refuses", || {
        let path = "/v1/call/counter/alice/add?timeout=2s";
        let answer = cluster.nodes[host].web.post(path, "[1]").expect("the node answers");
        // The first call may still run under the lease, but no majority commits it.
        (answer.status != 200).then(|| answer.problem())
    });
    assert!(["no_quorum", "not_delivered", "unknown_outcome"].contains(&code.as_str()), "{code}");
    until("it says that it is not ready", || (!cluster.nodes[host].web.is_ready()).then_some(()));
    for other in [(host + 1) % 3, (host + 2) % 3] {
        cluster.nodes[other].start();
    }
    cluster.until_whole();
    // A call with an unknown outcome may have run, or may run later, but never twice.
    let total = cluster.add_one(host, "counter/alice");
    assert!(total.as_u64().is_some_and(|total| total >= 2), "{total}");
}
