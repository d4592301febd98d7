//! Tests of messages without a waiting caller. If an error is known at once, the node refuses the message. If
//! the message fails later, it becomes a dead letter. A durable actor keeps its dead letters on disk, where
//! operators replay and drop them.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Answer, Started, start, start_on, start_ready, until};
use crate::{actor, handlers};

/// The actor in the application's newer build.
#[actor(name = "clerk")]
#[derive(Default, Serialize, Deserialize)]
struct Clerk {
    filed: u64,
}

#[handlers]
impl Clerk {
    fn file(&mut self, pages: u64) -> u64 {
        self.filed += pages;
        self.filed
    }
}

/// The actor in the application's older build.
#[actor(name = "clerk")]
#[derive(Default, Serialize, Deserialize)]
struct OldClerk;

#[handlers]
impl OldClerk {
    fn rest(&mut self) {}
}

/// Waits until the newest dead letter is for this actor.
async fn dead_letter_of(node: &Started, actor: &str) -> Value {
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        let letters = node.get("/v1/node/dead-letters?limit=1").value;
        if letters[0]["actor"] == actor {
            return letters[0].clone();
        }
        assert!(Instant::now() < deadline, "{actor}: {letters}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_would_fail_is_not_accepted() {
    let node = start_ready().await;
    for (path, body, status, code) in [
        ("counter/a/sub", "1", 404, "unknown_method"),
        ("counter/a/add", "\"five\"", 400, "bad_arguments"),
        ("counter/a/add", "[1, 2]", 400, "bad_arguments"),
        ("counter/a/add", "", 400, "bad_arguments"),
        ("counter/a/add?delay=1h", "[null]", 400, "bad_arguments"),
        ("counter/a/sub?delay=1h", "1", 404, "unknown_method"),
        ("trouble/a/panic", "1", 400, "bad_arguments"),
        ("nobody/a/add", "1", 404, "unknown_type"),
    ] {
        let answer = node.post(&format!("/v1/send/{path}"), body);
        assert_eq!(answer.problem(), (status, code), "{path} {body}: {answer:?}");
    }
    for path in ["/v1/call/counter/a/add", "/v1/send/counter/a/add"] {
        let detail = node.post(path, "[1, 2]").value["detail"].clone();
        assert!(detail.as_str().unwrap().ends_with("its parameters: `n`"), "{detail}");
    }
    let detail = node.post("/v1/send/counter/a/sub", "1").value["detail"].clone();
    assert!(detail.as_str().unwrap().contains("it has: add, get"), "{detail}");
    assert_eq!(node.get("/v1/node/dead-letters").value, json!([]), "none of the messages was accepted");
    assert_eq!(node.get("/v1/node/dead-letters?limit=x").problem(), (400, "bad_request"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_fails_later_becomes_a_dead_letter() {
    let node = start_ready().await;
    for (actor, method, body, code) in [
        ("trouble/a", "refuse", "[\"no\"]", "actor_error"),
        ("trouble/b", "panic", "", "panicked"),
        ("trouble/unloadable", "panic", "", "activation_failed"),
        ("account/a", "withdraw", "[5]", "actor_error"),
    ] {
        assert_eq!(node.post(&format!("/v1/send/{actor}/{method}"), body).status, 202);
        let letter = dead_letter_of(&node, actor).await;
        assert_eq!((&letter["method"], &letter["code"]), (&json!(method), &json!(code)), "{letter}");
        assert!(!letter["detail"].as_str().unwrap().is_empty() && letter["time_unix_ms"].as_u64() > Some(0));
    }
    assert_eq!(
        node.get("/v1/node/dead-letters?limit=9").value[1]["arguments"],
        json!([]),
        "the handler did not run"
    );
    assert_eq!(node.post("/v1/actors/account/b/pause", "").status, 200);
    assert_eq!(node.post("/v1/send/account/b/deposit", "[7]").status, 202);
    let stuck = || node.get("/v1/stuck?kind=message").value["stuck"][0].clone();
    until("it waits", || stuck()["code"] == "paused").await;
    assert_eq!((&stuck()["actor"], &stuck()["method"]), (&json!("account/b"), &json!("deposit")));
    assert_eq!(node.post("/v1/actors/account/b/resume", "").status, 200);
    until("it arrives", || node.post("/v1/call/account/b/balance", "").value == json!(7)).await;
    let metrics = node.get("/metrics").value;
    let metrics = metrics.as_str().unwrap();
    for (code, actor_type, method, count) in [
        ("actor_error", "trouble", "refuse", 1),
        ("actor_error", "account", "withdraw", 1),
        ("actor_error", "counter", "add", 0),
        ("panicked", "trouble", "panic", 1),
        ("activation_failed", "trouble", "panic", 1),
    ] {
        let labels = format!("code=\"{code}\",actor_type=\"{actor_type}\",method=\"{method}\"");
        let line = format!("gritmesh_dead_letters_total{{{labels}}} {count}\n");
        assert!(metrics.contains(&line), "{line}{metrics}");
    }
    // A failed call is not a dead letter, because its caller gets the error.
    assert_eq!(node.post("/v1/call/account/a/withdraw", "[5]").problem(), (422, "actor_error"));
    assert_eq!(node.get("/v1/node/dead-letters").value.as_array().unwrap().len(), 4);
}

/// Sends a message with an idempotency key.
fn send_keyed(node: &Started, path: &str, key: &str, body: &str) -> Answer {
    node.request("POST", &format!("/v1/send/{path}"), &[("Idempotency-Key", key)], body.as_bytes())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_of_another_message_is_refused_before_the_message_is_accepted() {
    let node = start_ready().await;
    // The first message waits for an hour.
    assert_eq!(send_keyed(&node, "counter/a/add?delay=1h", "k", "5").status, 202);
    assert_eq!(send_keyed(&node, "counter/a/add", "k", "6").problem(), (422, "key_reused"));
    assert_eq!(send_keyed(&node, "counter/a/get", "k", "").problem(), (422, "key_reused"));
    assert_eq!(send_keyed(&node, "counter/a/add", "k", "5").status, 202, "it is the same message");
    assert_eq!(send_keyed(&node, "counter/b/add", "k", "6").status, 202, "another actor has its own keys");
    // This message runs at once. From then on, its stored answer shows which message used the key.
    assert_eq!(send_keyed(&node, "counter/c/add", "k", "5").status, 202);
    until("the step is on the disk", || node.get("/v1/actors/counter/c/show").status == 200).await;
    assert_eq!(send_keyed(&node, "counter/c/add", "k", "6").problem(), (422, "key_reused"));
    assert_eq!(send_keyed(&node, "counter/c/add", "k", "5").status, 202);
    for (actor, value) in [("a", 0), ("c", 5)] {
        assert_eq!(node.post(&format!("/v1/call/counter/{actor}/get"), "").value, json!(value), "{actor}");
    }
    assert_eq!(node.get("/v1/stuck").value["total"], json!(0), "no refused message is kept");
}

const BOB: &str = "/v1/actors/account/bob";

fn letters_of_bob(node: &Started) -> Vec<Value> {
    node.get(&format!("{BOB}/letters")).value.as_array().expect("it is a list").clone()
}

/// Returns a request body that names a dead letter or a message.
fn which(letter: &Value) -> Value {
    json!({ "sender": letter["sender"], "sequence": letter["sequence"] })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_message_stays_after_a_restart_until_it_is_replayed() {
    let data = TempDir::new().unwrap();
    let node = start_on(&data, |builder| builder).await;
    node.ready().await;
    assert_eq!(node.post("/v1/send/account/bob/withdraw", "[5]").status, 202);
    until("the letter is on the disk", || letters_of_bob(&node).len() == 1).await;
    node.node.shutdown().await;
    drop(node);

    let node = start_on(&data, |builder| builder).await;
    node.ready().await;
    let letter = letters_of_bob(&node).remove(0);
    assert_eq!(
        ["sender", "method", "code"].map(|field| letter[field].clone()),
        [json!("outside"), json!("withdraw"), json!("actor_error")]
    );
    let stuck = || node.get("/v1/stuck?kind=letter").value;
    until("the new leader lists it", || stuck()["total"] == json!(1)).await;
    let listed = stuck()["stuck"][0].clone();
    assert_eq!((&listed["sender"], &listed["sequence"]), (&letter["sender"], &letter["sequence"]));
    assert!(node.get("/metrics").value.as_str().unwrap().contains("gritmesh_letters 1\n"));

    let replay_with = |attempt, with: Value| {
        let mut order = which(&letter);
        order["attempt"] = json!(attempt);
        order["with"] = with;
        node.post(&format!("{BOB}/letters/replay"), &order.to_string())
    };
    let replay = |attempt| replay_with(attempt, Value::Null);
    assert_eq!(replay(1).problem(), (422, "actor_error"));
    assert_eq!(letters_of_bob(&node).len(), 1, "a letter that is refused again stays");
    assert_eq!(node.post("/v1/call/account/bob/deposit", "[12]").value, json!(12));
    assert_eq!(replay_with(1, json!([100])).problem(), (422, "actor_error"), "other arguments run, too");
    let too_large = which(&letter).to_string().replace('}', r#","with":[18446744073709551617]}"#);
    let refused = node.post(&format!("{BOB}/letters/replay"), &too_large);
    assert_eq!(refused.problem(), (400, "bad_arguments"));
    assert!(refused.value["detail"].as_str().unwrap().contains("more than 64 bits"), "{refused:?}");
    assert_eq!(replay(2).value, json!(7), "the letter has the arguments of its message");
    until("the letter is gone", || letters_of_bob(&node).is_empty()).await;
    assert_eq!(replay(3).problem(), (404, "not_found"));
    assert_eq!(stuck()["total"], json!(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_message_from_outside_can_be_skipped_and_dropped() {
    let node = start_ready().await;
    assert_eq!(node.post(&format!("{BOB}/pause"), "").status, 200);
    assert_eq!(node.post("/v1/send/account/bob/deposit", "[7]").status, 202);
    let stuck = || node.get("/v1/stuck?kind=message").value["stuck"][0].clone();
    until("it waits", || stuck()["code"] == "paused").await;
    let unknown = json!({ "sender": "outside", "sequence": 1 });
    let skip = |message: &Value| node.post(&format!("{BOB}/letters/skip"), &which(message).to_string());
    assert_eq!(skip(&unknown).problem(), (404, "not_found"));
    assert_eq!(skip(&stuck()).value, json!({ "skipped": true }));
    until("it is a letter", || letters_of_bob(&node).len() == 1).await;
    let letter = letters_of_bob(&node).remove(0);
    assert_eq!((&letter["method"], &letter["code"]), (&json!("deposit"), &json!("paused")));
    let drop_letter = || node.post(&format!("{BOB}/letters/drop"), &which(&letter).to_string());
    assert_eq!(drop_letter().value, json!({ "dropped": true }));
    until("the letter is gone", || letters_of_bob(&node).is_empty()).await;
    assert_eq!(drop_letter().problem(), (404, "not_found"));
    assert_eq!(node.post(&format!("{BOB}/resume"), "").status, 200);
    let balance = || node.post("/v1/call/account/bob/balance", "").value;
    until("it answers again", || balance() == json!(0)).await;
    assert_eq!(node.get("/v1/stuck").value["total"], json!(0), "nothing waits");
}

/// The node that accepts the message knows a method that the actor's node does not have.
#[tokio::test(flavor = "multi_thread")]
async fn a_message_moves_to_a_build_that_can_run_it() {
    let new = start(|builder| builder.register::<Clerk>()).await;
    new.ready().await;
    let seed = new.node.peer_address().to_string();
    let old = start(|builder| builder.register::<OldClerk>().name("old").seeds([seed])).await;
    old.ready().await;
    let deadline = Instant::now() + Duration::from_secs(20);
    let led_by_old = loop {
        let led = |id: &u32| new.get(&format!("/v1/where/clerk/{id}")).value["name"] == "old";
        if let Some(id) = (0..200).find(led) {
            break format!("clerk/{id}");
        }
        assert!(Instant::now() < deadline, "the second node never got its share");
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    assert_eq!(new.post(&format!("/v1/send/{led_by_old}/file"), "[3]").status, 202);
    let filed = || new.get(&format!("/v1/actors/{led_by_old}/show")).value["state"]["filed"] == json!(3);
    until("it runs where it can", filed).await;
}
