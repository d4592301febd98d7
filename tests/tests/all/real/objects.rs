//! Large objects on real disks: stored through one node, and read through others, also after a node was killed.

use std::collections::BTreeSet;
use std::io::{BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::sync_channel;
use std::{fs, thread};

use gritmesh_core::{BlobWriter, Object};
use serde_json::{Value, json};

use super::command_line::proxy::message;
use crate::process::{Cluster, Process, finish, finish_command, gritmesh, until};

const PIECE_BYTES: usize = 64 * 1024;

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

/// Sends an upload, and closes the sending half of the connection. Returns the answer.
fn upload(cluster: &Cluster, request: &str, framing: &str, body: &[u8]) -> String {
    let mut stream = TcpStream::connect(cluster.nodes[0].web.address()).unwrap();
    let headers = "Host: localhost\r\nContent-Type: application/octet-stream";
    write!(stream, "{request} HTTP/1.1\r\n{headers}\r\n{framing}\r\n\r\n").unwrap();
    stream.write_all(body).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    String::from_utf8(message(&mut BufReader::new(stream)).unwrap()).unwrap()
}

#[test]
fn a_body_becomes_an_object_only_if_it_is_complete() {
    let (cluster, content) = (Cluster::start(1), &content()[..3 * PIECE_BYTES + 1]);
    // The id fits the bytes that arrive, so only the missing end can be the reason for a refusal.
    let (id, _) = cut(content);
    let chunk = |bytes: &[u8]| [format!("{:x}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat();
    let chunks: Vec<u8> = content.chunks(50_000).flat_map(chunk).collect();
    let (too_long, chunked) =
        (format!("Content-Length: {}", content.len() + 1), "Transfer-Encoding: chunked");
    let requests = ["POST /v1/grit/objects".to_owned(), format!("PUT /v1/grit/objects/{id}")];
    for request in &requests {
        for (framing, body) in [(too_long.as_str(), content), (chunked, chunks.as_slice())] {
            let answer = upload(&cluster, request, framing, body);
            let is_refused =
                answer.starts_with("HTTP/1.1 400 ") && answer.contains("before its announced end");
            assert!(is_refused, "{request}, {framing}: {answer}");
        }
        let answer = upload(&cluster, request, "Content-Length: 3\r\nContent-Range: bytes 7-9/10", b"end");
        assert!(answer.starts_with("HTTP/1.1 400 ") && answer.contains("`Content-Range`"), "{answer}");
    }
    assert_eq!(grit(&cluster, 0, &["ls"])["objects"], json!([]));
    assert_eq!(cluster.nodes[0].web.get(&format!("/v1/grit/objects/{id}")).unwrap().problem(), "not_found");

    for request in &requests {
        let answer = upload(&cluster, request, chunked, &[chunks.as_slice(), &chunk(b"")].concat());
        assert!(answer.starts_with("HTTP/1.1 201 ") && answer.contains(&id), "{request}: {answer}");
    }
    assert!(read(&cluster, 0, &id, 0, content.len() - 1).unwrap() == content);
}

#[test]
fn an_object_is_stored_from_a_pipe() {
    let (cluster, content) = (Cluster::start(1), content());
    let folder = cluster.folder.path();
    fs::write(folder.join("file"), &content).unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"cat file | "$0" grit put - --node "$1""#]).current_dir(folder);
    let id = finish_command(folder, shell.arg(gritmesh()).arg(cluster.nodes[0].web.address())).succeeded();
    assert_eq!(id.trim_end(), cut(&content).0);
    assert!(read(&cluster, 0, id.trim_end(), 0, content.len() - 1).unwrap() == content);
}

/// Imitates a node. `respond` gets the head and the body of each request, and returns all that the node sends before
/// it closes the connection. Returns the node's address.
fn start_fake_node(mut respond: impl FnMut(&str, &[u8]) -> String + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            // The test may end the client at any time.
            let Ok(request) = message(&mut BufReader::new(&stream)) else { continue };
            let end = request.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap() + 4;
            let answer = respond(&String::from_utf8_lossy(&request[..end]), &request[end..]);
            let _ = stream.write_all(answer.as_bytes());
        }
    });
    address
}

/// An answer that announces `length` bytes. The body may be shorter.
fn answer(status: &str, length: usize, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}")
}

fn json_answer(status: &str, body: &Value) -> String {
    let body = body.to_string();
    answer(status, body.len(), &body)
}

fn busy() -> String {
    json_answer("503 Busy", &json!({ "code": "busy", "detail": "too many transfers", "retryable": true }))
}

fn list_of_one(id: &str, bytes: usize) -> String {
    let object = json!({ "id": id, "bytes": bytes, "pinned": true, "refs": 0, "attachments": 0 });
    json_answer("200 OK", &json!({ "objects": [object] }))
}

/// Imitates a node that lists one object, and is too busy for all other requests. Returns its address.
fn start_busy_node() -> String {
    start_fake_node(
        |head, _| if head.starts_with("GET /v1/grit/objects?") { list_of_one("0a", 5) } else { busy() },
    )
}

/// The id and the pieces of an object.
fn cut(content: &[u8]) -> (String, Vec<Object>) {
    let mut writer = BlobWriter::plain();
    let mut pieces = writer.push(content).unwrap();
    let (id, rest) = writer.finish();
    pieces.extend(rest);
    (id.to_string(), pieces)
}

#[test]
fn a_download_goes_on_after_the_bytes_that_have_arrived() {
    let (folder, (id, _)) = (tempfile::tempdir().unwrap(), cut(b"hello world"));
    let part = |length: usize, body: &str| answer("206 Partial Content", length, body);
    let mut answers =
        [busy(), list_of_one(&id, 11), part(11, "hello"), String::new(), part(6, ""), part(6, " world")]
            .into_iter();
    let (asked, ranges) = sync_channel(16);
    let node = start_fake_node(move |head, _| {
        if let Some(range) = head.to_lowercase().lines().find_map(|line| line.strip_prefix("range: bytes=")) {
            asked.send(range.to_owned()).unwrap();
        }
        answers.next().unwrap()
    });
    // The output is a chain of relative links to a file that does not exist yet.
    let folder = folder.path();
    fs::create_dir(folder.join("inner")).unwrap();
    symlink("inner/link", folder.join("link")).unwrap();
    symlink("copy", folder.join("inner/link")).unwrap();
    finish(folder, ["grit", "get", &id, "--output", "link", "--node", &node]).succeeded();
    assert_eq!(ranges.try_iter().collect::<Vec<_>>(), ["0-10", "5-10", "5-10", "5-10"]);
    assert_eq!(fs::read_to_string(folder.join("inner/copy")).unwrap(), "hello world");
    assert!(folder.join("link").is_symlink() && folder.join("inner/link").is_symlink());
}

/// Counts the files of unfinished downloads.
fn parts_in(folder: &Path) -> usize {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|end| end == "part")).count()
}

#[test]
fn a_download_of_wrong_content_fails_and_changes_no_file() {
    let (folder, (id, _)) = (tempfile::tempdir().unwrap(), cut(b"hello world"));
    let list = list_of_one(&id, 11);
    let node = start_fake_node(move |head, _| match head.starts_with("GET /v1/grit/objects?") {
        true => list.clone(),
        false => answer("206 Partial Content", 11, "hello w0rld"),
    });
    let folder = folder.path();
    fs::write(folder.join("old"), "older content").unwrap();
    for output in ["new", "old", "-"] {
        let get = finish(folder, ["grit", "get", &id, "--output", output, "--node", &node]);
        assert!(get.code == Some(1) && get.stderr.contains("does not belong to this id"), "{get:?}");
    }
    assert_eq!((folder.join("new").exists(), parts_in(folder)), (false, 0));
    assert_eq!(fs::read_to_string(folder.join("old")).unwrap(), "older content");
}

/// Runs `grit put` at a fake node, and returns the number of pieces in each body. The first bodies fail: each
/// failure says how many pieces the node stores nevertheless, and what it answers.
fn pieces_per_body(content: &[u8], failures: Vec<(usize, String)>) -> Vec<usize> {
    let (folder, (_, pieces)) = (tempfile::tempdir().unwrap(), cut(content));
    let mut missing: BTreeSet<String> = pieces.iter().map(|piece| piece.id().to_string()).collect();
    let (mut failures, (counted, counts)) = (failures.into_iter(), sync_channel(64));
    let node = start_fake_node(move |head, mut body| {
        if head.starts_with("POST /v1/grit/missing") {
            return json_answer("200 OK", &json!({ "upload": "1", "missing": missing }));
        }
        if !head.starts_with("POST /v1/grit/pieces") {
            assert!(missing.is_empty(), "the upload ends without {missing:?}");
            return json_answer("200 OK", &json!({}));
        }
        let (stored, answer) =
            failures.next().unwrap_or_else(|| (usize::MAX, json_answer("200 OK", &json!({}))));
        let mut count = 0;
        while let Some((length, rest)) = body.split_first_chunk::<4>() {
            let (bytes, rest) = rest.split_at(u32::from_le_bytes(*length) as usize);
            let piece = pieces.iter().find(|piece| piece.bytes()[..] == *bytes).unwrap();
            if count < stored {
                missing.remove(&piece.id().to_string());
            }
            (body, count) = (rest, count + 1);
        }
        counted.send(count).unwrap();
        answer
    });
    fs::write(folder.path().join("file"), content).unwrap();
    finish(folder.path(), ["grit", "put", "file", "--node", &node]).succeeded();
    counts.try_iter().collect()
}

#[test]
fn an_upload_sends_no_piece_that_the_node_already_got() {
    let twice = content()[..10 * PIECE_BYTES].repeat(2);
    // The last body has the index.
    assert_eq!(pieces_per_body(&twice, vec![]), [10, 1]);
    assert_eq!(pieces_per_body(&twice, vec![(9, busy())]), [10, 1, 1]);
}

#[test]
fn an_upload_sends_smaller_bodies_after_a_timeout() {
    let late = json_answer("408 Request Timeout", &json!({ "code": "request_timeout", "retryable": true }));
    // A client that is still sending gets no answer, because the node closes the connection.
    let counts = pieces_per_body(&content()[..20 * PIECE_BYTES + 1], vec![(0, late), (0, String::new())]);
    assert_eq!(counts[..3], [20, 2, 1]);
    assert!(counts[3..].iter().any(|count| *count > 2), "the bodies grow again: {counts:?}");
}

#[test]
fn an_upload_survives_broken_connections_during_its_last_requests() {
    let (folder, (id, _)) = (tempfile::tempdir().unwrap(), cut(b"hello"));
    let (mut seen, (asked, requests)) = (BTreeSet::new(), sync_channel(16));
    let node = start_fake_node(move |head, _| {
        if head.starts_with("POST /v1/grit/missing") {
            return json_answer("200 OK", &json!({ "upload": "1", "missing": [] }));
        }
        let path = head.split(' ').nth(1).unwrap();
        asked.send(path.to_owned()).unwrap();
        // The first request for each path gets no answer.
        if seen.insert(path.to_owned()) { String::new() } else { json_answer("200 OK", &json!({})) }
    });
    fs::write(folder.path().join("file"), "hello").unwrap();
    finish(folder.path(), ["grit", "put", "file", "--pin", "--node", &node]).succeeded();
    let expected = ["complete", "complete", "pin", "pin"].map(|end| format!("/v1/grit/objects/{id}/{end}"));
    assert_eq!(requests.try_iter().collect::<Vec<_>>(), expected);
}

#[test]
fn an_upload_to_an_address_without_a_node_fails_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let put = finish(folder.path(), ["grit", "put", "-", "--node", "127.0.0.1:1"]);
    assert!(put.code == Some(5) && !put.stderr.contains("retrying"), "{put:?}");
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
    let parts = || parts_in(folder);
    fs::write(folder.join("file"), "older content").unwrap();
    drop(waiting(&["put", "file"]));
    for signal in ["INT", "TERM"] {
        let mut get = waiting(&["get", "0a", "--output", "file"]);
        assert_eq!(parts(), 1);
        get.signal(signal);
        assert_eq!((get.ended().code(), parts()), (Some(130), 0), "{signal}");
        assert_eq!(fs::read_to_string(folder.join("file")).unwrap(), "older content");
    }
    symlink("absent", folder.join("link")).unwrap();
    let _get = waiting(&["get", "0a", "--output", "link"]);
    assert_eq!((parts(), folder.join("absent").exists()), (1, false));
}
