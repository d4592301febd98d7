//! Tests a node that fills its file system. The test mounts a small file system, which needs root.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::process::{Cluster, Finished, finish, until};

const MIB: u64 = 1 << 20;

/// A small file system in memory.
struct Mount(tempfile::TempDir);

impl Mount {
    fn new(mib: u64) -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        let size = format!("size={mib}m");
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(folder.path()).output();
        match mounted {
            Ok(output) if output.status.success() => Some(Self(folder)),
            other => {
                eprintln!("SKIPPED: a small file system cannot be mounted here: {other:?}");
                None
            }
        }
    }

    fn ballast(&self) -> PathBuf {
        self.0.path().join("ballast")
    }

    /// Fills the file system until only `mib` are free.
    fn leave(&self, mib: u64) {
        let mut ballast = File::options().create(true).append(true).open(self.ballast()).unwrap();
        while free_kib(self.0.path()) / 1024 > mib {
            ballast.write_all(&vec![1; MIB as usize]).unwrap();
        }
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // A lazy unmount succeeds even while files are open.
        drop(Command::new("umount").arg("-l").arg(self.0.path()).output());
    }
}

fn free_kib(path: &Path) -> u64 {
    let output = Command::new("stat").args(["-f", "-c", "%a %S"]).arg(path).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let numbers: Vec<u64> = text.split_whitespace().map(|word| word.parse().unwrap()).collect();
    numbers[0] * numbers[1] / 1024
}

#[test]
fn a_disk_that_the_node_fills_refuses_changes_at_once_and_nothing_hangs() {
    let Some(mount) = Mount::new(300) else { return };
    let mut cluster = Cluster::new(1, &[]);
    cluster.nodes[0].data = mount.0.path().join("node");
    cluster.nodes[0].start();
    cluster.until_whole();
    cluster.add_one(0, "counter/a");
    cluster.add_one(0, "counter/b");
    let address = cluster.nodes[0].web.address().to_owned();
    let folder = cluster.folder.path().to_owned();
    let run = |words: &[&str]| finish(&folder, [words, &["--node", &address]].concat());
    fs::write(folder.join("file"), "content").unwrap();
    let object = run(&["grit", "put", "file", "--pin"]).succeeded();
    mount.leave(130);
    let web = cluster.nodes[0].web.clone();
    let (mut sum, started) = (1, Instant::now());
    loop {
        let asked = Instant::now();
        let key = format!("{sum}-{}", "k".repeat(1_000));
        let answer = web.keyed("counter/a", "add", &json!([1]), &key);
        assert!(asked.elapsed() < Duration::from_secs(10), "{:?} {answer:?}", asked.elapsed());
        match answer {
            Ok(_) => sum += 1,
            Err(code) => {
                assert_eq!(code, "disk_full");
                break;
            }
        }
        // On a slow machine, the disk takes long to fill up. After five seconds, the test reduces the free space.
        if started.elapsed() > Duration::from_secs(5) {
            mount.leave(126);
        }
        assert!(started.elapsed() < Duration::from_secs(60), "{sum} changes");
    }
    assert_eq!(
        web.call("counter/a", "get", &json!([])),
        Ok(json!(sum)),
        "all acknowledged changes are present"
    );
    assert_eq!(web.get("/v1/actors/counter/a/show").map(|answer| answer.status), Some(200));
    let readiness = web.get("/readyz?verbose").unwrap();
    assert!(readiness.status == 200 && readiness.text.contains("the disk is full"), "{readiness:?}");
    assert_eq!(web.metric("gritmesh_disk_full") as u64, 1);
    cluster.nodes[0].process().logs("the disk is full: changes are refused until there is free space");
    // Changes that free disk space still succeed.
    run(&["grit", "rm", object.trim()]).succeeded();
    run(&["actor", "delete", "counter/b"]).succeeded();
    fs::remove_file(mount.ballast()).unwrap();
    assert_eq!(web.call("counter/a", "add", &json!([1])), Ok(json!(sum + 1)), "at once");
    until("the node says so", || (web.metric("gritmesh_disk_full") as u64 == 0).then_some(()));
    cluster.nodes[0].process().logs("the disk has free space again");
    cluster.nodes[0].kill();
}

#[test]
fn one_full_node_of_three_keeps_its_reserve_and_the_cluster_accepts_changes() {
    let Some(mount) = Mount::new(300) else { return };
    let mut cluster = Cluster::new(3, &[]);
    cluster.nodes[0].data = mount.0.path().join("node");
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.until_whole();
    let actors: Vec<String> = (0..12).map(|number| format!("counter/{number}")).collect();
    let led =
        (0..).map(|number| format!("counter/led-{number}")).find(|it| cluster.host_of(it) == 0).unwrap();
    let actors = [actors, vec![led.clone()]].concat();
    mount.leave(120);
    let web = cluster.nodes[1].web.clone();
    // The node learns of the ballast with its next write.
    let mut keys = (0..).map(|number| format!("probe-{number}"));
    until("a change is refused", || {
        let refused = web.keyed(&led, "add", &json!([0]), &keys.next().unwrap()).err();
        refused.map(|code| assert_eq!(code, "disk_full"))
    });
    let add = |actor: &str, round: u64| {
        let key = format!("{round}-{}", "k".repeat(1_000));
        assert_eq!(until("a change is accepted", || web.keyed(actor, "add", &json!([1]), &key).ok()), round);
    };
    actors.iter().for_each(|actor| add(actor, 1));
    let free = || free_kib(mount.0.path());
    let before = free();
    (2..=60).for_each(|round| actors.iter().for_each(|actor| add(actor, round)));
    // The keys of these changes alone have 750 KiB.
    assert!(free() + 250 > before, "the full node has used {} KiB of its reserve", before - free());
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.until_whole();
    fs::remove_file(mount.ballast()).unwrap();
    until("the node leads again", || (cluster.host_of(&led) == 0).then_some(()));
    cluster.nodes[2].kill();
    actors.iter().for_each(|actor| add(actor, 61));
    cluster.nodes[0].kill();
}

#[test]
fn a_node_without_room_to_start_says_how_much_it_needs() {
    let Some(mount) = Mount::new(110) else { return };
    let data = mount.0.path().join("node");
    let folder = tempfile::tempdir().unwrap();
    let flags = ["up", "--data", data.to_str().unwrap(), "--listen", "127.0.0.1:0", "--http", "off"];
    let Finished { code, stderr, .. } = finish(folder.path(), flags);
    assert_eq!(code, Some(2), "{stderr}");
    for text in [
        "no space left",
        "110 MiB free",
        "128 MiB are needed",
        "enlarge the file system, or delete other files on it, but none of the database",
    ] {
        assert!(stderr.contains(text), "{text:?} is missing in {stderr:?}");
    }
}
