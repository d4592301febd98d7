//! Tests of a disk that has flipped bits, or is an old copy. The node starts, gets intact replicas from other
//! nodes, and votes again.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use gritmesh_core::disk_tables;
use gritmesh_runtime::{Batch, Change, Disk, Reads};
use gritmesh_store_rocksdb::{Options, RocksDisk};
use serde_json::Value;

use crate::process::{Cluster, Node, finish, until, until_within};

const COUNTERS: usize = 12;

/// The number of shards whose log is damaged. The node holds more shards than this.
const DAMAGED: usize = 8;

/// Flips a bit in the last log record of some shards. Returns these shards.
fn damage(data: &Path) -> BTreeSet<u32> {
    let disk = RocksDisk::open(data, &disk_tables::ALL, Options::default()).unwrap();
    let records = disk.scan(disk_tables::LOG, &[0][..]..&[u8::MAX; 16][..], usize::MAX).unwrap();
    let shard = |key: &[u8]| u32::from_be_bytes(key[..4].try_into().unwrap());
    let mut last = std::collections::BTreeMap::new();
    for (key, value) in records {
        last.insert(shard(&key), (key, value));
    }
    let flipped = last.into_values().take(DAMAGED).map(|(key, mut value)| {
        value[0] ^= 0x10;
        (key, value)
    });
    let (mut shards, mut changes) = (BTreeSet::new(), Vec::new());
    for (key, value) in flipped {
        shards.insert(shard(&key));
        changes.push(Change::put(disk_tables::LOG, key, value));
    }
    let (told, written) = mpsc::channel();
    disk.write(Batch::synced(changes).into(), Box::new(move |result| told.send(result).unwrap()));
    written.recv().unwrap().unwrap();
    disk.close();
    shards
}

/// Returns the value of a node's metric.
fn metric(node: &Node, name: &str) -> u64 {
    let text = node.web.get("/metrics").expect("the node answers").text;
    let line = text.lines().find(|line| line.split(' ').next() == Some(name));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or_else(|| panic!("no {name}"))
}

fn shards(node: &Node) -> Vec<Value> {
    node.web.get("/v1/shards").expect("the node answers").value().as_array().unwrap().clone()
}

#[test]
fn a_node_with_damaged_logs_comes_up_heals_and_votes_again() {
    let mut cluster = Cluster::start(3);
    for number in 0..COUNTERS * 2 {
        cluster.add_one(number % 3, &format!("counter/c{}", number % COUNTERS));
    }
    cluster.nodes[2].kill();
    let damaged = damage(&cluster.nodes[2].data);
    assert_eq!(damaged.len(), DAMAGED);
    cluster.nodes[2].start();
    cluster.until_whole();
    assert!(metric(&cluster.nodes[2], "gritmesh_damaged_records_total") >= DAMAGED as u64);
    // Every shard has three voters again, and none of them is damaged.
    until("all replicas are replaced", || {
        let all = shards(&cluster.nodes[2]);
        let whole = |shard: &Value| shard["replicas"].as_array().is_some_and(|names| names.len() == 3);
        let sound = metric(&cluster.nodes[2], "gritmesh_damaged_replicas") == 0;
        (sound && all.iter().all(whole)).then_some(())
    });
    // Another node is killed. Now every change needs the vote of the node whose disk was damaged.
    cluster.nodes[0].kill();
    for number in 0..COUNTERS {
        let total = cluster.add_one(1 + number % 2, &format!("counter/c{number}"));
        assert_eq!(total, 3, "counter c{number}");
    }
}

/// The original starts only once after the copy is made, so no peer has seen a later start than the copy's own.
#[test]
fn a_node_on_an_old_copy_of_its_data_heals_and_votes_again() {
    let mut cluster = Cluster::start(3);
    let add_to_all = |cluster: &Cluster, total: u64| {
        for number in 0..COUNTERS {
            assert_eq!(cluster.add_one(2, &format!("counter/c{number}")), total, "counter c{number}");
        }
    };
    add_to_all(&cluster, 1);
    cluster.nodes[2].kill();
    let (data, copy) = (cluster.nodes[2].data.clone(), cluster.folder.path().join("copy"));
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());
    cluster.nodes[2].start();
    cluster.until_whole();
    add_to_all(&cluster, 2);
    let check = ["cluster", "redundancy", "--node", cluster.nodes[0].web.address()].map(str::to_owned);
    let is_redundant =
        |cluster: &Cluster| finish(cluster.folder.path(), check.iter().map(String::as_str)).code == Some(0);
    until("all copies exist", || is_redundant(&cluster).then_some(()));
    cluster.nodes[2].kill();
    // Now both other nodes have every change, so the copy cannot outvote one.
    let add_without = |number| cluster.add_one(0, &format!("counter/c{number}"));
    assert!((0..COUNTERS).map(add_without).all(|total| total == 3));
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&copy, &data).unwrap();
    cluster.nodes[2].start();
    cluster.nodes[2].process().logs("the data directory is an old copy, or the disk has lost synced writes");
    cluster.until_whole();
    until("all copies exist", || is_redundant(&cluster).then_some(()));
    cluster.nodes[0].kill();
    add_to_all(&cluster, 4);
}

/// Some shards have a damaged log on their only replica. The node keeps their records, and serves all other
/// shards.
#[test]
fn a_lone_node_with_a_damaged_log_serves_what_is_whole() {
    let mut cluster = Cluster::start(1);
    for number in 0..COUNTERS {
        cluster.add_one(0, &format!("counter/c{number}"));
    }
    cluster.nodes[0].kill();
    let damaged = damage(&cluster.nodes[0].data);
    cluster.nodes[0].start();
    let is_damaged = |shard: &&Value| shard["state"] == "damaged";
    let number = |shard: &Value| shard["shard"].as_u64().unwrap() as u32;
    until("the node says what is damaged", || {
        let found = cluster.nodes[0].web.get("/v1/shards")?.value();
        let found: BTreeSet<u32> = found.as_array()?.iter().filter(is_damaged).map(number).collect();
        (found == damaged).then_some(())
    });
    let served = until("the others are served", || {
        let all = shards(&cluster.nodes[0]);
        let served = all.iter().filter(|shard| shard["state"] == "serving").count();
        (served + damaged.len() == all.len()).then_some(served)
    });
    assert!(served > 0);
    assert!(!cluster.nodes[0].web.is_ready(), "not all it has can be used");
    let status = cluster.nodes[0].status().to_string();
    assert!(status.contains("damaged"), "{status}");
    cluster.nodes[0].kill();
    let log = |data: &Path| {
        let disk = RocksDisk::open(data, &disk_tables::ALL, Options::default()).unwrap();
        let rows = disk.scan(disk_tables::LOG, &[0][..]..&[u8::MAX; 16][..], usize::MAX).unwrap();
        disk.close();
        rows.into_iter()
            .filter(|(key, _)| damaged.contains(&u32::from_be_bytes(key[..4].try_into().unwrap())))
            .count()
    };
    assert!(log(&cluster.nodes[0].data) >= damaged.len(), "the damaged replicas keep their records");
}

/// The procedure for a lost disk in `docs/operating.md`.
#[test]
fn a_node_that_lost_its_disk_is_replaced_by_an_empty_one() {
    let mut cluster = Cluster::start(3);
    for number in 0..COUNTERS {
        cluster.add_one(0, &format!("counter/c{number}"));
    }
    let (folder, web) = (cluster.folder.path().to_owned(), cluster.nodes[0].web.address().to_owned());
    let typed = |words: &[&str]| finish(&folder, words.iter().copied().chain(["--node", &web]));
    fs::write(folder.join("file"), (0..500_000_u32).flat_map(u32::to_le_bytes).collect::<Vec<u8>>()).unwrap();
    typed(&["grit", "put", "file"]).succeeded();
    assert!(typed(&["node", "replace", "node-9"]).stderr.contains("unknown_node"));
    cluster.nodes[2].kill();
    fs::remove_dir_all(&cluster.nodes[2].data).unwrap();
    until("the command asks for a new node", || {
        let early = typed(&["node", "replace", "node-3", "--timeout", "1s"]);
        assert_eq!(early.code, Some(3), "{early:?}");
        early.stderr.contains("a new node").then_some(())
    });
    until("only the lost replicas are marked", || {
        let table = typed(&["shard", "ls"]).succeeded();
        (table.contains("node-3(down)") && !table.contains("node-2(down)")).then_some(())
    });
    until("the lost copies cannot be verified", || {
        let checked = typed(&["grit", "fsck", "-o", "json"]);
        let error: Value = serde_json::from_str(&checked.stdout).unwrap();
        (checked.code == Some(3) && error["verified"]["unverified"].as_u64() > Some(0)).then_some(())
    });
    cluster.nodes[2].start();
    cluster.nodes[2].until_ready();
    // The new node has never heard of the old one.
    let replace = ["node", "replace", "node-3", "--timeout", "5s", "--node", cluster.nodes[2].web.address()];
    let replaced = || {
        let done = || Some(finish(&folder, replace)).filter(|done| done.code != Some(3));
        until_within(Duration::from_secs(180), "the old node is replaced", done)
    };
    let first = replaced();
    assert!(first.stderr.contains("`grit fsck` must succeed"), "{first:?}");
    assert!(first.succeeded().starts_with("node-3 is replaced"));
    assert_eq!(cluster.nodes[0].status()["members"].as_array().unwrap().len(), 3);
    assert!(replaced().succeeded().starts_with("node-3 is up"));
    until("the copies stay complete", || (typed(&["cluster", "redundancy"]).code == Some(0)).then_some(()));
    let verified: Value = serde_json::from_str(&typed(&["grit", "fsck", "-o", "json"]).succeeded()).unwrap();
    assert_eq!([&verified["objects"], &verified["repaired"], &verified["unverified"]], [1, 0, 0]);
    // Now every change needs the vote of the new node.
    cluster.nodes[0].kill();
    for number in 0..COUNTERS {
        assert_eq!(cluster.add_one(1 + number % 2, &format!("counter/c{number}")), 2, "counter c{number}");
    }
}
