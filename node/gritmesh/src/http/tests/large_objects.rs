//! Tests of large objects over HTTP, and of the command `grit`.

use std::ffi::OsString;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::ExitCode;

use serde_json::{Value, json};

use super::{Started, start, start_ready};
use crate::cli::App;
use crate::config::{Limits, Settings, Size};
use crate::samples;

const BYTES: (&str, &str) = ("Content-Type", "application/octet-stream");

/// Returns the content of an object with four different pieces and an index.
fn content() -> Vec<u8> {
    (0..40_000).flat_map(|line: u32| format!("{line:05}").into_bytes()).collect()
}

fn store(node: &Started, content: &[u8]) -> String {
    let stored = node.request("POST", "/v1/grit/objects", &[BYTES], content);
    assert_eq!((stored.status, &stored.value["bytes"]), (201, &json!(content.len())), "{stored:?}");
    stored.value["id"].as_str().unwrap().to_owned()
}

/// Requests an object. Returns the head of the answer, and the content.
fn read(node: &Started, method: &str, id: &str, header: &str) -> (String, Vec<u8>) {
    let mut stream = TcpStream::connect(node.node.http_address().unwrap()).unwrap();
    let end = "Host: localhost\r\nConnection: close\r\n\r\n";
    write!(stream, "{method} /v1/grit/objects/{id} HTTP/1.1\r\n{header}{end}").unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    let head = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap() + 4;
    let content = answer.split_off(head);
    (String::from_utf8(answer).unwrap(), content)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_is_stored_and_read_in_parts() {
    let (node, content) = (start_ready().await, content());
    let id = store(&node, &content);
    let (head, found) = read(&node, "GET", &id, "");
    assert!(head.starts_with("HTTP/1.1 200 ") && head.contains(&format!("etag: \"{id}\"")), "{head}");
    assert!(found == content);

    let (head, part) = read(&node, "GET", &id, "Range: bytes=65530-131080\r\n");
    assert!(head.starts_with("HTTP/1.1 206 "), "{head}");
    assert!(head.contains("content-range: bytes 65530-131080/200000\r\n"), "{head}");
    assert!(part == content[65530..=131_080]);
    let (head, nothing) = read(&node, "HEAD", &id, "");
    assert!(head.contains("content-length: 200000\r\n") && nothing.is_empty(), "{head}");
    let (head, nothing) = read(&node, "GET", &id, &format!("If-None-Match: \"{id}\"\r\n"));
    assert!(head.starts_with("HTTP/1.1 304 ") && nothing.is_empty(), "{head}");
    let (head, _) = read(&node, "GET", &id, "Range: bytes=200000-\r\n");
    assert!(head.starts_with("HTTP/1.1 416 ") && head.contains("bytes */200000"), "{head}");

    let (head, _) = read(&node, "GET", &format!("{id}?tenant=acme"), "");
    assert!(head.starts_with("HTTP/1.1 400 "), "{head}");
    let refused = node.request("POST", "/v1/grit/objects?pin=true", &[BYTES], b"");
    assert_eq!(refused.problem(), (400, "bad_request"));
    assert_eq!(node.get("/v1/grit/refs/a?limit=1").problem(), (400, "bad_request"));

    let empty = store(&node, b"");
    assert_eq!(read(&node, "GET", &empty, "").1, b"");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_id_and_another_tenant_find_nothing() {
    let node = start_ready().await;
    let id = store(&node, b"hello");
    let path = format!("/v1/grit/objects/{id}");
    assert_eq!(node.request("PUT", &path, &[BYTES], b"hello").status, 201);
    let head =
        format!("PUT {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: 5\r\n\r\n");
    assert_eq!(node.raw(head.as_bytes(), b"hello").status, 201, "like `curl -T`, without a type");
    let other = node.request("PUT", &path, &[BYTES], b"goodbye");
    assert_eq!(other.problem(), (422, "other_content"));
    assert_ne!(other.value["found"], json!(id));
    let refused = format!("/v1/grit/objects/{}", other.value["found"].as_str().unwrap());
    assert_eq!(node.get(&refused).problem(), (404, "not_found"));
    assert_eq!(node.request("GET", &path, &[("X-Tenant", "acme")], b"").problem(), (404, "not_found"));
    let unknown = format!("/v1/grit/objects/{}", "0a".repeat(32));
    assert_eq!(node.get(&unknown).problem(), (404, "not_found"));
    assert_eq!(node.get("/v1/grit/objects/hello").problem(), (400, "bad_request"));
    let form = [("Content-Type", "text/plain")];
    let refused = node.request("POST", "/v1/grit/objects", &form, b"hello");
    assert_eq!(refused.problem(), (415, "unsupported_media_type"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pin_or_a_ref_keeps_an_object() {
    let node = start_ready().await;
    let (id, second) = (store(&node, &content()), store(&node, b"second"));
    let expires = |id: &str| -> Value {
        let page = node.get(&format!("/v1/grit/objects?prefix={id}")).value;
        page["objects"][0]["expires_unix_ms"].clone()
    };
    assert!(expires(&id).is_u64());
    for prefix in [&id, &second] {
        let page = node.get(&format!("/v1/grit/objects?prefix={prefix}&after={}", "0".repeat(64))).value;
        assert_eq!(page["objects"].as_array().map(Vec::len), Some(1), "an early `after` keeps the prefix");
    }
    assert_eq!(node.post(&format!("/v1/grit/objects/{id}/pin"), "").value["pinned"], json!(true));
    assert_eq!(expires(&id), Value::Null);
    assert_eq!(node.post(&format!("/v1/grit/objects/{id}/unpin"), "").status, 200);
    assert!(expires(&id).is_u64());

    let path = "/v1/grit/refs/releases%2Flatest";
    let set = |id: &str, header: (&str, &str)| {
        node.request("PUT", path, &[header], json!({ "id": id }).to_string().as_bytes())
    };
    assert_eq!(node.get(path).problem(), (404, "not_found"));
    assert_eq!(set(&id, ("If-None-Match", "*")).value, json!({ "name": "releases/latest", "id": id }));
    assert_eq!(expires(&id), Value::Null);
    let refused = set(&second, ("If-None-Match", "*"));
    assert_eq!((refused.problem(), &refused.value["found"]), ((412, "precondition_failed"), &json!(id)));
    assert_eq!(set(&second, ("If-Match", format!("\"{id}\"").as_str())).status, 200);
    assert_eq!(node.get(path).value["id"], json!(second));
    let history = node.get(&format!("{path}/history")).value["objects"].clone();
    assert_eq!(
        [&history[0]["id"], &history[1]["id"], &history[2]],
        [&json!(second), &json!(id), &Value::Null]
    );
    assert!(history[0]["since_unix_ms"].as_u64() >= history[1]["since_unix_ms"].as_u64());
    assert!(expires(&id).is_u64());
    assert_eq!(
        set(&"0a".repeat(32), ("If-Match", format!("\"{second}\"").as_str())).problem(),
        (404, "not_found")
    );
    assert_eq!(node.request("DELETE", path, &[], b"").status, 200);
    assert_eq!(node.get(path).problem(), (404, "not_found"));

    let verified = node.post(&format!("/v1/grit/objects/{id}/verify"), "").value;
    let counts = ["bytes", "pieces", "copies", "repaired", "unverified"].map(|name| verified[name].as_u64());
    assert_eq!(counts, [200_000, 5, 5, 0, 0].map(Some));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_catalog_of_a_tenant_cannot_be_deleted() {
    let node = start_ready().await;
    let id = store(&node, b"hello");
    assert_eq!(node.post(&format!("/v1/grit/objects/{id}/pin"), "").status, 200);
    let refused = node.post("/v1/actors/gritmesh.catalog/objects/delete", "");
    assert_eq!(refused.problem(), (404, "unknown_method"));
    assert_eq!(node.get("/v1/grit/objects").value["objects"][0]["pinned"], json!(true));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_stores_and_reads_files() {
    let (node, folder) = (start_ready().await, tempfile::tempdir().unwrap());
    let (file, copy) = (folder.path().join("file"), folder.path().join("copy"));
    std::fs::write(&file, content()).unwrap();
    let address = node.node.http_address().unwrap().to_string();
    let grit = |words: &[&str]| {
        let node = ["--node", address.as_str()];
        let all = ["gritmesh", "grit"].iter().chain(words).chain(&node);
        App::new(samples::register).run(all.map(OsString::from))
    };
    let (file, copy) = (file.to_str().unwrap(), copy.to_str().unwrap());
    assert_eq!(grit(&["put", file, "--pin"]), ExitCode::SUCCESS);
    let objects = node.get("/v1/grit/objects").value["objects"].clone();
    let [object] = &objects.as_array().unwrap()[..] else { panic!("{objects}") };
    assert_eq!((&object["bytes"], &object["pinned"]), (&json!(200_000), &json!(true)));
    let id = object["id"].as_str().unwrap();
    assert_eq!(id, store(&node, &content()), "a stream has the same id");
    assert_eq!(grit(&["get", &id[..8], copy]), ExitCode::SUCCESS);
    assert!(std::fs::read(copy).unwrap() == content());
    let second = format!("{copy}-2");
    assert_eq!(grit(&["get", &id[..8], "--output", &second, "-o", "json"]), ExitCode::SUCCESS);
    assert!(std::fs::read(second).unwrap() == content());
    for words in [
        &["ls"][..],
        &["stat", id],
        &["cat", id],
        &["fsck", id],
        &["fsck"],
        &["fsck", "-o", "json"],
        &["rm", id, "-o", "json"],
    ] {
        assert_eq!(grit(words), ExitCode::SUCCESS, "{words:?}");
    }
    let other = if id.starts_with('0') { "1" } else { "0" };
    assert_ne!(grit(&["stat", other]), ExitCode::SUCCESS);
    assert_ne!(grit(&["ls", "--tenant", ""]), ExitCode::SUCCESS);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_changes_a_ref_only_if_it_names_what_the_user_expects() {
    let node = start_ready().await;
    let (first, second) = (store(&node, b"first"), store(&node, b"second"));
    let address = node.node.http_address().unwrap().to_string();
    let refs = |words: &[&str]| {
        let node = ["--node", address.as_str()];
        let all = ["gritmesh", "grit", "ref"].iter().chain(words).chain(&node);
        App::new(samples::register).run(all.map(OsString::from)) == ExitCode::SUCCESS
    };
    assert!(refs(&["set", "a/b", &first[..16], "--if-absent"]));
    assert!(!refs(&["set", "a/b", &second, "--if-absent"]), "the ref exists");
    assert!(!refs(&["set", "a/b", &second, "--if-match", &second]), "the ref names another object");
    assert_eq!(node.get("/v1/grit/refs/a%2Fb").value["id"], json!(first));
    assert!(refs(&["set", "a/b", &second, "--if-match", &first[..16]]));
    assert!(refs(&["set", "c", &first]));

    let page = |query: &str| node.get(&format!("/v1/grit/refs{query}")).value;
    let (named, other) = (json!({ "name": "a/b", "id": second }), json!({ "name": "c", "id": first }));
    assert_eq!(page(""), json!({ "refs": [named, other], "next": null }));
    assert_eq!(page("?limit=1"), json!({ "refs": [named], "next": "a/b" }));
    assert_eq!(page("?after=a%2Fb"), json!({ "refs": [other], "next": null }));
    assert_eq!(page("?prefix=a%2F"), json!({ "refs": [named], "next": null }));
    assert_eq!(node.get("/v1/grit/refs?name=a").problem(), (400, "bad_request"));
    for words in [&["ls"][..], &["ls", "a/", "-o", "json"], &["get", "a/b"], &["log", "a/b"]] {
        assert!(refs(words), "{words:?}");
    }
    assert!(!refs(&["rm", "a/b", "--if-match", &first]), "the ref names another object");
    assert!(refs(&["rm", "a/b", "--if-match", &second]));
    assert!(!refs(&["get", "a/b"]) && !refs(&["log", "a/b"]), "there is no such ref");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_missing_pieces_are_requested() {
    let node = start_ready().await;
    let (id, unknown) = (store(&node, b"hello"), "0a".repeat(32));
    let body = json!({ "ids": [id, unknown] }).to_string();
    let answer = node.post("/v1/grit/missing", &body).value;
    assert_eq!(answer["missing"], json!([unknown]));
    let upload = answer["upload"].as_str().unwrap();
    let path = format!("/v1/grit/pieces?upload={upload}");
    assert_eq!(node.request("POST", &path, &[BYTES], b"\x01\0\0\0x").problem(), (422, "invalid_object"));
    assert_eq!(node.request("POST", &path, &[BYTES], b"\x09\0\0\0x").problem(), (400, "bad_request"));
    let complete = |id: &str| {
        let body = json!({ "upload": upload }).to_string();
        node.post(&format!("/v1/grit/objects/{id}/complete"), &body)
    };
    assert_eq!(complete(&id).value, json!({ "id": id, "bytes": 5 }));
    assert_eq!(complete(&unknown).problem(), (404, "not_found"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_without_room_gets_the_limit_and_keeps_its_objects() {
    let limits = Limits { tenant_objects: Some(Size(10)), ..Limits::default() };
    let node = start(|builder| {
        let settings = Settings { limits, ..builder.current().clone() };
        builder.settings(settings)
    })
    .await;
    node.ready().await;
    let id = store(&node, b"hello");
    let refused = node.request("POST", "/v1/grit/objects", &[BYTES], b"goodbye");
    assert_eq!(refused.problem(), (507, "quota_exceeded"));
    assert_eq!((&refused.value["used_bytes"], &refused.value["limit_bytes"]), (&json!(5), &json!(10)));
    assert_eq!(store(&node, b"hello"), id, "the object is there already");

    let offer = |id: &str, bytes: u64| {
        let body = json!({ "ids": [id], "bytes": bytes }).to_string();
        node.post("/v1/grit/missing", &body)
    };
    let unknown = "0a".repeat(32);
    assert_eq!(offer(&unknown, 6).problem(), (507, "quota_exceeded"));
    assert_eq!((offer(&unknown, 5).status, offer(&id, 6).status), (200, 200));

    let path = format!("/v1/grit/pieces?upload={}", offer(&unknown, 5).value["upload"].as_str().unwrap());
    assert_eq!(node.request("POST", &path, &[BYTES], b"").status, 200);
    store(&node, b"world");
    assert_eq!(node.request("POST", &path, &[BYTES], b"").problem(), (507, "quota_exceeded"));
}
