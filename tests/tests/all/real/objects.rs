//! Large objects on real disks: stored through one node, and read through others, also after a node was killed.

use std::io::{BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Command;
use std::{fs, thread};

use serde_json::{Value, json};

use super::command_line::proxy::message;
use crate::process::{Cluster, Process, finish, gritmesh, until};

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
    let listed_after = |after: &str| grit(&cluster, 0, &["ls", "--after", after])["objects"].clone();
    assert_eq!(listed_after("00000000")[0]["id"], id);
    assert_eq!(listed_after(&id[..8]), json!([]));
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

/// Imitates a node that lists one object, and is too busy for all other requests. Returns its address.
fn start_busy_node() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let object = json!({ "id": "0a", "bytes": 5, "pinned": true, "refs": 0, "attachments": 0 });
    let page = json!({ "objects": [object] }).to_string();
    let busy = json!({ "code": "busy", "detail": "too many transfers", "retryable": true }).to_string();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            // The test may end the client at any time.
            let Ok(request) = message(&mut BufReader::new(&stream)) else { continue };
            let is_list = request.starts_with(b"GET /v1/grit/objects?");
            let (status, body) = if is_list { ("200 OK", &page) } else { ("503 Busy", &busy) };
            let head = format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}", body.len());
            let _ = stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes());
        }
    });
    address
}

#[test]
fn a_transfer_says_why_it_waits_and_a_signal_leaves_no_part_file() {
    let (folder, node) = (tempfile::tempdir().unwrap(), start_busy_node());
    let folder = folder.path();
    let waiting = |words: &[&str]| {
        let mut command = Command::new(gritmesh());
        command.arg("grit").args(words).args(["--node", &node]).current_dir(folder);
        let process = Process::start(&mut command, folder, "grit");
        process.logs("retrying for up to 60 s: too many transfers (busy)");
        process
    };
    let parts = || {
        let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|end| end == "part")).count()
    };
    fs::write(folder.join("file"), "older content").unwrap();
    drop(waiting(&["put", "file"]));
    for signal in ["INT", "TERM"] {
        let mut get = waiting(&["get", "0a", "--output", "file"]);
        assert_eq!(parts(), 1);
        get.signal(signal);
        assert_eq!((get.ended().code(), parts()), (Some(130), 0), "{signal}");
        assert_eq!(fs::read_to_string(folder.join("file")).unwrap(), "older content");
    }
}
