//! Calls and messages, and every way in which they fail.

use std::time::{Duration, Instant};

use gritmesh_core::PausedStatus;
use gritmesh_runtime::{Failure, FailureCode};
use serde_json::json;
use tempfile::TempDir;

use super::{start, start_on, start_ready};
use crate::http::call::check_volatile;
use crate::{actor, handlers};

/// A volatile actor that not every node hosts.
#[actor(volatile)]
#[derive(Default)]
struct Tally {
    total: u64,
}

#[handlers]
impl Tally {
    fn add(&mut self, n: u64) -> u64 {
        self.total += n;
        self.total
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn arguments_are_an_array_or_a_single_value_or_absent() {
    let node = start_ready().await;
    assert_eq!(node.post("/v1/call/counter/a/add", "[5]").value, json!(5));
    assert_eq!(node.post("/v1/call/counter/a/add", " 2 ").value, json!(7));
    assert_eq!(node.post("/v1/call/counter/a/get", "").value, json!(7));
    assert_eq!(node.post("/v1/call/counter/a/get", "[]").value, json!(7));
    let value = json!({"list": [1, 2.5, null, true, "é"], "deep": {"x": {}}});
    let echoed = node.post("/v1/call/echo/x/echo", &value.to_string());
    assert_eq!((echoed.status, echoed.kind.as_str(), &echoed.value), (200, "application/json", &value));
    let headers = [("Content-Type", "application/json; charset=utf-8")];
    assert_eq!(node.request("POST", "/v1/call/counter/a/add", &headers, b"1").value, json!(8));
}

#[tokio::test(flavor = "multi_thread")]
async fn arguments_can_be_named() {
    let node = start_ready().await;
    assert_eq!(node.post("/v1/call/account/ann/deposit?args=named", r#"{"n": 9}"#).value, json!(9));
    let transfer = "/v1/call/account/ann/transfer?args=named&timeout=10s";
    assert_eq!(node.post(transfer, r#"{"n": 4, "to": "ben"}"#).value, json!(5));
    assert_eq!(node.post("/v1/call/account/ann/balance?args=named", "").value, json!(5));
    assert_eq!(node.post("/v1/send/counter/a/add?args=named", r#"{"n": 1}"#).status, 202);
    for (body, named) in
        [(r#"{"n": 4, "for": "ben"}"#, "`to`, `n`"), (r#"{"n": 4}"#, "`to`"), ("[\"ben\", 4]", "JSON object")]
    {
        let refused = node.post(transfer, body);
        assert_eq!(refused.problem(), (400, "bad_arguments"), "{body}");
        assert!(refused.value["detail"].as_str().unwrap().contains(named), "{refused:?}");
    }
    for (path, status, code) in [
        ("account/ann/steal?args=named", 404, "unknown_method"),
        ("nobody/ann/steal?args=named", 404, "unknown_type"),
        ("account/ann/deposit?args=ordered", 400, "bad_request"),
    ] {
        assert_eq!(node.post(&format!("/v1/call/{path}"), "{}").problem(), (status, code), "{path}");
    }
    // Without `args=named`, a JSON object is the single argument.
    assert_eq!(node.post("/v1/call/echo/x/echo", r#"{"n": 4}"#).value, json!({"n": 4}));
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_are_decoded_and_tenants_are_separate() {
    let node = start_ready().await;
    assert_eq!(node.post("/v1/call/counter/a%2Fb%20%C3%A9/add", "1").value, json!(1));
    let reference = node.node.actor::<crate::samples::Counter>("a/b é");
    assert_eq!(reference.add(1).await.unwrap(), 2);
    let other = [("X-Tenant", "acme")];
    assert_eq!(node.request("POST", "/v1/call/counter/a%2Fb%20%C3%A9/add", &other, b"1").value, json!(1));
    let bad = node.request("POST", "/v1/call/counter/a/add", &[("X-Tenant", "ac me")], b"1");
    assert_eq!(bad.problem(), (400, "bad_address"));
    assert_eq!(node.post("/v1/call/counter/%FF/add", "1").problem(), (400, "bad_address"));
    assert_eq!(node.post("/v1/call/coun%20ter/a/add", "1").problem(), (400, "bad_address"));
    assert_eq!(node.post("/v1/call/counter//add", "1").problem(), (400, "bad_address"));
    let long = "x".repeat(256);
    assert_eq!(node.post(&format!("/v1/call/counter/{long}/add"), "1").problem(), (400, "bad_address"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_percent_escape_is_refused_by_name() {
    let node = start_ready().await;
    for path in ["/v1/call/counter/%zz/add", "/v1/send/counter/%zz/add", "/v1/call/counter/a/add?timeout=%zz"]
    {
        let refused = node.post(path, "1");
        assert_eq!(refused.problem(), (400, "bad_request"), "{path}");
        assert!(refused.value["detail"].as_str().unwrap().contains("`%zz`"), "{refused:?}");
    }
    for path in ["/v1/where/counter/50%", "/v1/actors/counter/%zz/log", "/v1/stored?prefix=%zz"] {
        assert_eq!(node.get(path).problem(), (400, "bad_request"), "{path}");
    }
    assert_eq!(node.get("/v1/actors").value["total"], json!(0), "no actor was created");
    assert_eq!(node.post("/v1/call/counter/%25zz/add", "1").value, json!(1));
    assert_eq!(node.get("/v1/actors").value["actors"][0]["address"], "counter/%zz");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_failure_has_its_status_and_code() {
    let node = start_ready().await;
    for (path, body, status, code) in [
        ("counter/a/add", "{", 400, "bad_arguments"),
        ("counter/a/add", "\"five\"", 400, "bad_arguments"),
        ("counter/a/add", "[1, 2]", 400, "bad_arguments"),
        ("nobody/a/add", "1", 404, "unknown_type"),
        ("counter/a/sub", "1", 404, "unknown_method"),
        ("account/a/withdraw", "5", 422, "actor_error"),
        ("trouble/a/panic", "", 500, "panicked"),
        ("trouble/a/answer_without_json", "", 500, "bad_answer"),
        ("trouble/unloadable/panic", "", 500, "activation_failed"),
        ("trouble/a/sleep?timeout=50ms", "60000", 504, "unknown_outcome"),
        ("trouble/q/doze?timeout=50ms", "60000", 504, "no_answer"),
        ("echo/a/echo", "18446744073709551616", 400, "bad_arguments"),
        ("echo/a/echo", "[{\"a\": [-9223372036854775809]}]", 400, "bad_arguments"),
    ] {
        let answer = node.post(&format!("/v1/call/{path}"), body);
        assert_eq!(answer.problem(), (status, code), "{path} {body}: {answer:?}");
    }
    let refused = node.post("/v1/call/trouble/b/refuse", "\"no\"");
    assert_eq!(refused.value["error"], json!({"why": "no"}));
    assert_eq!(refused.value["detail"], "the refusal says no");
    let deadlocked = node.post("/v1/call/trouble/c/call_back", "");
    assert_eq!(deadlocked.value["error"], json!({"why": "deadlock"}));
    assert_eq!(node.post("/v1/call/counter/a/get", "").status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_reaches_no_actor_is_retryable() {
    // The node waits for a missing seed, so it never founds a cluster.
    let node = start(|builder| builder.seeds(["127.0.0.1:1"])).await;
    let answer = node.post("/v1/call/counter/a/add?timeout=100ms", "1");
    assert_eq!(answer.problem(), (503, "not_delivered"));
    assert_eq!((answer.retry_after.as_deref(), &answer.value["retryable"]), (Some("1"), &json!(true)));
    assert_eq!(node.get("/v1/where/counter/a").problem(), (503, "no_leader"));
    // Other nodes may host a type that this one lacks.
    assert_eq!(node.post("/v1/send/cart/a/add", "1").problem(), (503, "not_delivered"));
    assert_eq!(node.get("/v1/where/cart/a").problem(), (503, "not_delivered"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_mailbox_says_when_to_retry() {
    let node = start_ready().await;
    let deadline = Instant::now() + Duration::from_secs(20);
    // One call runs, one waits in the mailbox, and the next is refused. Which one is refused depends on the race.
    std::thread::scope(|scope| {
        let call = || node.post("/v1/call/trouble/full/sleep?timeout=10s", "700");
        let calls: Vec<_> = (0..4).map(|_| scope.spawn(call)).collect();
        let answers: Vec<_> = calls.into_iter().map(|call| call.join().unwrap()).collect();
        let refused: Vec<_> = answers.iter().filter(|answer| answer.status != 200).collect();
        assert!(!refused.is_empty() && refused.len() < 4, "{answers:?}");
        for answer in refused {
            assert_eq!(answer.problem(), (429, "overloaded"));
            assert!(answer.value["retry_after_ms"].as_u64().unwrap() > 0);
        }
    });
    assert!(Instant::now() < deadline);
}

#[tokio::test(flavor = "multi_thread")]
async fn parameters_are_validated() {
    let node = start_ready().await;
    let call = "/v1/call/counter/a/add";
    for query in ["?timeout=5", "?timeout=soon", "?timeout=0s", "?timeout=48h", "?delay=5s", "?time=5s"] {
        assert_eq!(node.post(&format!("{call}{query}"), "1").problem(), (400, "bad_request"), "{query}");
    }
    let headers = [("X-Deadline", "5s")];
    assert_eq!(node.request("POST", call, &headers, b"1").value, json!(1));
    let both = node.request("POST", &format!("{call}?timeout=1s"), &headers, b"1");
    assert_eq!(both.problem(), (400, "bad_request"));
    assert_eq!(node.post("/v1/call/counter/a/get", "").value, json!(1), "the refused calls did not run");
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_accepted_and_delayed_ones_wait() {
    let node = start_ready().await;
    let sent = Instant::now();
    let accepted = node.post("/v1/send/counter/a/add?delay=300ms", "1");
    assert_eq!((accepted.status, &accepted.value["delay_ms"]), (202, &json!(300)));
    assert_eq!(accepted.value["kept_in"], "disk");
    let volatile = node.post("/v1/send/echo/a/echo", "1").value;
    assert_eq!(volatile["kept_in"], "memory");
    assert!(volatile["detail"].as_str().unwrap().contains("lost if the node stops"), "{volatile}");
    let total = || node.post("/v1/call/counter/a/get", "").value;
    for sent in 1..=10 {
        assert_eq!(node.post("/v1/send/counter/a/add", "1").status, 202);
        assert!(total().as_u64() >= Some(sent), "a call after the acceptance sees the effect of the message");
    }
    let deadline = sent + Duration::from_secs(20);
    while total() != json!(11) {
        assert!(Instant::now() < deadline, "the total is {}", total());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(sent.elapsed() >= Duration::from_millis(300));
    assert_eq!(node.post("/v1/send/nobody/a/add", "1").problem(), (404, "unknown_type"));
    assert_eq!(node.post("/v1/send/counter/a/add", "{").problem(), (400, "bad_arguments"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_does_not_host_a_volatile_type_refuses_keys_and_stores_no_message() {
    let host = start(|builder| builder.register::<Tally>()).await;
    host.ready().await;
    let seed = host.node.peer_address().to_string();
    let other = start(|builder| builder.name("other").seeds([seed])).await;
    other.ready().await;
    let keyed = |path: &str, n: &[u8]| other.request("POST", path, &[("Idempotency-Key", "k")], n);
    // The node fetches the schema of the host in the background.
    let deadline = Instant::now() + Duration::from_secs(20);
    while keyed("/v1/call/tally/a/add", b"0").status != 501 {
        assert!(Instant::now() < deadline, "the key is still accepted");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    for path in ["/v1/call/tally/a/add", "/v1/send/tally/a/add"] {
        assert_eq!(keyed(path, b"1").problem(), (501, "not_supported"), "{path}");
    }
    assert_eq!(other.post("/v1/call/tally/a/add", "5").value, json!(5), "no refused request has run");
    // The node without the type leads the shards of some of these actors.
    for id in 0..32 {
        let deadline = Instant::now() + Duration::from_secs(20);
        assert_eq!(other.post(&format!("/v1/send/tally/{id}/add"), "1").value["kept_in"], "memory", "{id}");
        while other.post(&format!("/v1/call/tally/{id}/add"), "0").value != json!(1) {
            assert!(Instant::now() < deadline, "the message to tally/{id} does not run");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

/// The leader may run an older release, which cannot store messages.
#[test]
fn only_a_message_to_a_volatile_actor_is_kept_in_memory() {
    let code = |paused| check_volatile(paused).map_err(|failure| failure.code);
    let refused = |code| Err(Failure::new(code, "the leader refuses"));
    assert_eq!(code(refused(FailureCode::UnknownMethod)), Ok(()));
    assert_eq!(code(refused(FailureCode::NoQuorum)), Err(FailureCode::NoQuorum));
    let paused = PausedStatus { since_unix_ms: 5, reason: "an audit".into() };
    for of_durable_actor in [None, Some(paused)] {
        assert_eq!(code(Ok(of_durable_actor)), Err(FailureCode::NotDelivered));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_survives_the_node_that_accepted_it() {
    let data = TempDir::new().unwrap();
    let node = start_on(&data, |builder| builder).await;
    node.ready().await;
    for number in 0..10 {
        let key = format!("sent {number}");
        let headers = [("Idempotency-Key", &*key)];
        // Each message is sent twice.
        for _ in 0..2 {
            let sent = node.request("POST", "/v1/send/counter/a/add?delay=1s", &headers, b"1");
            assert_eq!((sent.status, &sent.value["kept_in"]), (202, &json!("disk")));
        }
    }
    node.node.shutdown().await;
    drop(node);
    let node = start_on(&data, |builder| builder).await;
    node.ready().await;
    let total = || node.post("/v1/call/counter/a/get", "").value;
    let deadline = Instant::now() + Duration::from_secs(20);
    while total() != json!(10) {
        assert!(Instant::now() < deadline, "the total is {}", total());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(total(), json!(10), "each runs once");
    assert_eq!(node.get("/v1/stuck").value["total"], json!(0));
}

/// One tenant sends large messages with a long delay until the node refuses them. Other tenants can still send theirs.
#[tokio::test(flavor = "multi_thread")]
async fn one_tenant_cannot_use_the_memory_of_the_others() {
    let node = start_ready().await;
    let body = format!("\"{}\"", "x".repeat(2_000_000));
    let send = |tenant: &str| {
        let headers = [("X-Tenant", tenant)];
        node.request("POST", "/v1/send/echo/x/echo?delay=20h", &headers, body.as_bytes())
    };
    let accepted = (0..33).take_while(|_| send("greedy").status == 202).count();
    assert!((1..33).contains(&accepted), "{accepted}");
    let refused = send("greedy");
    assert_eq!(refused.problem(), (429, "overloaded"));
    assert!(refused.value["detail"].as_str().unwrap().contains("greedy"), "{refused:?}");
    for tenant in ["b", "c", "d"] {
        assert_eq!(send(tenant).status, 202, "{tenant}");
    }
}
