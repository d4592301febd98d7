//! Checks that no route ignores a part of a request.

use serde_json::json;

use super::foreign_origins::{RouteRequest, every_route};
use super::{Answer, start_ready};

fn assert_refused(answer: &Answer, reason: &str, path: &str) {
    let detail = answer.value["detail"].as_str().unwrap_or_default();
    assert!(detail.contains(reason), "{path}: {answer:?}");
    assert_eq!(answer.problem(), (400, "bad_request"), "{path}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_refuses_what_it_does_not_declare() {
    let node = start_ready().await;
    node.post("/v1/call/counter/x/add", "5");
    for RouteRequest { method, path, has_body, .. } in every_route() {
        let answer = node.request(&method, &format!("{path}?colour=red"), &[], b"");
        if !path.starts_with("/v1/") {
            assert_eq!(answer.status, 200, "{path}");
            continue;
        }
        assert_refused(&answer, "`colour`", &path);
        if !has_body {
            for body in [r#"{"tenant": "acme"}"#, "{", "[]"] {
                assert_refused(&node.request(&method, &path, &[], body.as_bytes()), "takes no body", &path);
            }
        }
    }
    assert_refused(&node.post("/prune?dry_run", ""), "`dry_run`", "/prune");
    assert_eq!(node.request("HEAD", "/v1/cluster?colour", &[], b"").status, 400);
    assert_eq!(node.post("/v1/call/counter/x/get", "").value, json!(5), "no refused command has run");
    for body in ["", "{}", " { }\n", "null"] {
        assert_eq!(node.post("/v1/actors/counter/x/resume?", body).status, 200, "{body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_would_run_twice_refuses_an_idempotency_key() {
    let node = start_ready().await;
    node.post("/v1/call/counter/x/add", "5");
    for (path, body) in [("/v1/actors/counter/x/delete", ""), ("/v1/rollback", r#"{"name": "shop"}"#)] {
        let answer = node.request("POST", path, &[("Idempotency-Key", "k")], body.as_bytes());
        assert_refused(&answer, "`Idempotency-Key`", path);
    }
    assert_eq!(node.post("/v1/call/counter/x/get", "").value, json!(5), "the actor is not deleted");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_and_missing_names_are_refused() {
    let node = start_ready().await;
    for path in ["/v1/types/a:b/pause", "/v1/types/a:b/resume"] {
        assert_eq!(node.post(path, "").problem(), (400, "bad_address"), "{path}");
    }
    for list in ["stored", "reminders", "disk/excess"] {
        for query in ["tenant=a/b", "type=a:b"] {
            let path = format!("/v1/{list}?{query}");
            assert_eq!(node.get(&path).problem(), (400, "bad_address"), "{path}");
        }
    }
    assert_refused(&node.post("/v1/node/forget", ""), "missing field `node`", "/v1/node/forget");
}
