//! Large objects on real disks: stored through one node, and read through others, also after a node was killed.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::{PermissionsExt, symlink};

use serde_json::Value;

use crate::process::{Cluster, finish, until};

/// The content of a file of 5 MB. No two of its pieces are equal.
fn content() -> Vec<u8> {
    (0..500_000).flat_map(|line: u32| format!("{line:09}\n").into_bytes()).collect()
}

/// Runs `grit` with a node of the cluster.
fn grit(cluster: &Cluster, node: usize, words: &[&str]) -> Value {
    let address = ["--node", cluster.nodes[node].web.address(), "-o", "json"];
    let all = ["grit"].iter().chain(words).chain(&address).copied();
    serde_json::from_str(&finish(cluster.folder.path(), all).succeeded()).unwrap()
}

/// Reads the bytes from one position to another, both included. `None` if the node cannot send them now.
fn read(cluster: &Cluster, node: usize, id: &str, first: usize, last: usize) -> Option<Vec<u8>> {
    let mut stream = TcpStream::connect(cluster.nodes[node].web.address()).unwrap();
    let head = format!(
        "GET /v1/grit/objects/{id} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nRange: bytes={first}-{last}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    let end = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n")? + 4;
    answer.starts_with(b"HTTP/1.1 206 ").then(|| answer.split_off(end))
}

#[test]
fn an_object_is_read_through_every_node_after_one_was_killed() {
    let (mut cluster, content) = (Cluster::start(3), content());
    let file = cluster.folder.path().join("file");
    fs::write(&file, &content).unwrap();
    let stored = grit(&cluster, 0, &["put", "file", "--pin"]);
    assert_eq!(stored["bytes"], content.len());
    let id = stored["id"].as_str().unwrap();
    cluster.nodes[1].kill();
    let (first, last) = (3_000_001, 3_200_000);
    let part = until("another node sends a part", || read(&cluster, 2, id, first, last));
    assert!(part == content[first..=last]);

    // The killed node comes back, and serves the object as the others do.
    cluster.nodes[1].start();
    cluster.until_whole();
    let [copy, link] = ["copy", "link"].map(|name| cluster.folder.path().join(name));
    fs::write(&copy, "older content").unwrap();
    fs::set_permissions(&copy, fs::Permissions::from_mode(0o600)).unwrap();
    symlink(&copy, &link).unwrap();
    grit(&cluster, 1, &["get", id, "link"]);
    assert!(fs::read(&copy).unwrap() == content && link.is_symlink());
    assert_eq!(copy.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let verified = grit(&cluster, 1, &["fsck", id]);
    assert_eq!((&verified["bytes"], &verified["unverified"]), (&stored["bytes"], &Value::from(0)));
    assert_eq!(verified["copies"].as_u64(), verified["pieces"].as_u64().map(|pieces| 3 * pieces));
}
