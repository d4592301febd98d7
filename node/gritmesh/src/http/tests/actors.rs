//! Tests of durable actors over HTTP: idempotency keys, histories, pauses, and dead letters.

use std::ffi::OsString;
use std::process::ExitCode;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Answer, Started, keyed, start, start_on, start_ready, until};
use crate::cli::App;
use crate::config::{HistorySettings, Settings, TenantHistory};
use crate::http_client::percent_encode;
use crate::{Context, StateError, StoredState, actor, handlers, samples};

/// Sends messages to listeners. The listener in the application's older build has no method for them.
#[actor]
#[derive(Default, Serialize, Deserialize)]
struct Speaker {
    said: u64,
}

#[handlers]
impl Speaker {
    async fn say(&mut self, to: String, n: u64, ctx: &mut Context<'_>) -> u64 {
        self.said += 1;
        ctx.actor::<Listener>(&to).hear(n).send().expect("one message is sent");
        self.said
    }
}

#[actor]
#[derive(Default, Serialize, Deserialize)]
struct Listener {
    heard: Vec<u64>,
}

#[handlers]
impl Listener {
    fn hear(&mut self, n: u64) -> Vec<u64> {
        self.heard.push(n);
        self.heard.clone()
    }
}

/// The listener in the application's older build. It has no method `hear`.
#[actor(name = "listener")]
#[derive(Default, Serialize, Deserialize)]
struct OldListener;

#[handlers]
impl OldListener {
    fn poke(&mut self) {}
}

/// The listener in a build that cannot read the stored state.
#[actor(name = "listener")]
#[derive(Default, Serialize, Deserialize)]
struct DeafListener {
    heard: bool,
}

#[handlers]
impl DeafListener {
    fn hear(&mut self, _n: u64) -> bool {
        self.heard
    }
}

/// An [`Order`] in the application's older build, which counts in euros.
#[actor(name = "order")]
#[derive(Default, Serialize, Deserialize)]
struct OldOrder {
    euros: u64,
}

#[handlers]
impl OldOrder {
    fn add(&mut self, euros: u64) -> u64 {
        self.euros += euros;
        self.euros
    }
}

#[actor(version = 1)]
#[derive(Default, Serialize, Deserialize)]
struct Order {
    cents: u64,
}

#[handlers]
impl Order {
    fn migrate(_from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
        let OldOrder { euros } = old.read()?;
        Ok(Self { cents: euros * 100 })
    }
}

const ALICE: &str = "/v1/actors/account/alice";

#[tokio::test(flavor = "multi_thread")]
async fn the_same_key_gets_the_same_answer_and_runs_once() {
    let node = start_ready().await;
    let add = |key, n| keyed(&node, "/v1/call/counter/a/add", key, n).value;
    assert_eq!([add("k", "5"), add("k", "5"), add("l", "1")], [5, 5, 6].map(Value::from));
    let other = [("add", "7"), ("get", "")]
        .map(|(method, body)| keyed(&node, &format!("/v1/call/counter/a/{method}"), "k", body));
    assert_eq!(other[0].problem(), (422, "key_reused"), "a key belongs to one method and its arguments");
    assert_eq!(other[1].value, json!(6), "a query needs no key");
    assert_eq!(add("k", "5"), json!(5), "a repeated call gets the first answer");
    let refused = || keyed(&node, "/v1/call/account/a/withdraw", "w", "1");
    assert_eq!(refused().problem(), (422, "actor_error"));
    node.post("/v1/call/account/a/deposit", "5");
    assert_eq!(refused().problem(), (422, "actor_error"), "a refusal is an answer, too");
    let elsewhere = [("Idempotency-Key", "k"), ("X-Tenant", "acme")];
    assert_eq!(node.request("POST", "/v1/call/counter/a/add", &elsewhere, b"3").value, json!(3));
    let longest = "k".repeat(1024);
    assert_eq!(add(&longest, "1"), json!(7));
    assert_eq!(add(&longest, "1"), json!(7));
    for bad in [&"k".repeat(1025), "", "k\u{e9}", "a\tb"] {
        let answer = keyed(&node, "/v1/call/counter/a/add", bad, "1");
        assert_eq!(answer.problem(), (400, "bad_request"), "{bad:?}");
    }
    let twice = [("Idempotency-Key", "a"), ("Idempotency-Key", "b")];
    assert_eq!(node.request("POST", "/v1/call/counter/a/add", &twice, b"1").problem(), (400, "bad_request"));
    assert_eq!(keyed(&node, "/v1/call/echo/a/echo", "k", "1").problem(), (501, "not_supported"));
    assert_eq!(node.post("/v1/call/counter/a/get", "").value, json!(7));
    for _ in 0..2 {
        assert_eq!(keyed(&node, "/v1/send/counter/a/add", "sent", "10").status, 202);
    }
    assert_eq!(add("last", "0"), json!(17), "one of the two messages ran");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_history_is_shown_and_verified() {
    let node = start_ready().await;
    assert_eq!(node.get(&format!("{ALICE}/log")).problem(), (404, "not_found"));
    node.post("/v1/call/account/alice/deposit", "10");
    node.post("/v1/call/account/alice/transfer", r#"["bob", 4]"#);
    until("bob has it", || node.post("/v1/call/account/bob/balance", "").value == json!(4)).await;
    let log = node.get(&format!("{ALICE}/log")).value;
    let methods: Vec<&str> =
        log.as_array().unwrap().iter().map(|step| step["method"].as_str().unwrap()).collect();
    assert_eq!(methods, ["transfer", "deposit"]);
    assert_eq!(
        (&log[0]["number"], &log[0]["sent"], &log[0]["previous"]),
        (&json!(2), &json!(1), &log[1]["id"])
    );
    let first = log[1]["id"].as_str().unwrap();
    let from = node.get(&format!("{ALICE}/log?from={first}&limit=5")).value;
    assert_eq!(from, json!([log[1]]));
    let theirs = node.get("/v1/actors/account/bob/log?limit=1").value;
    assert_eq!((&theirs[0]["from"], &theirs[0]["sequence"]), (&json!("account/alice"), &json!(1)));

    let shown = node.get(&format!("{ALICE}/show")).value;
    assert_eq!(
        (&shown["state"]["balance"], &shown["number"], &shown["receivers"]),
        (&json!(6), &json!(2), &json!(1))
    );
    assert_eq!(node.get(&format!("{ALICE}/show?step={first}")).value["state"]["balance"], json!(10));
    let proof = node.get(&format!("{ALICE}/verify")).value;
    assert_eq!((&proof["head"], &proof["steps"], &proof["whole"]), (&log[0]["id"], &json!(2), &json!(true)));
    let part = node.get(&format!("{ALICE}/verify?limit=1")).value;
    assert_eq!((&part["steps"], &part["whole"]), (&json!(1), &json!(false)));

    for bad in ["log?limit=many", "log?from=12", "show?step=xyz", "show?stop=1", "verify?limit=-1"] {
        assert_eq!(node.get(&format!("{ALICE}/{bad}")).problem(), (400, "bad_request"), "{bad}");
    }
    // A request finds a step only under the step's own actor, not under another actor or in another tenant.
    let nowhere = [
        &format!("{ALICE}/show?step={}", "0".repeat(64)),
        &format!("/v1/actors/account/bob/show?step={first}"),
    ];
    for path in nowhere {
        assert_eq!(node.get(path).problem(), (404, "not_found"), "{path}");
    }
    let tenant = [("X-Tenant", "acme")];
    node.request("POST", "/v1/call/account/alice/deposit", &tenant, b"1");
    for rest in ["show", "log"] {
        let parameter = if rest == "log" { "from" } else { "step" };
        let path = format!("{ALICE}/{rest}?{parameter}={first}");
        assert_eq!(node.request("GET", &path, &tenant, b"").problem(), (404, "not_found"), "{path}");
    }
    assert_eq!(node.get("/v1/actors/nobody/alice/log").problem(), (404, "unknown_type"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_actor_refuses_calls_and_its_messages_stay_queued() {
    let node = start_ready().await;
    node.post("/v1/call/account/alice/deposit", "10");
    let bob = "/v1/actors/account/bob";
    assert_eq!(node.get(&format!("{bob}/paused")).value, Value::Null);
    assert_eq!(
        node.post(&format!("{bob}/pause"), r#"{"reason": "an audit"}"#).value["reason"],
        json!("an audit")
    );
    let paused = || node.get(&format!("{bob}/paused")).value["reason"] == json!("an audit");
    until("it says that it is paused", paused).await;
    let stuck = node.get("/v1/stuck").value;
    let [kind, actor, detail] = ["kind", "actor", "detail"].map(|field| &stuck["stuck"][0][field]);
    assert_eq!((kind, actor, detail), (&json!("paused"), &json!("account/bob"), &json!("an audit")));
    for bad in ["kind=everything", "limit=-1", "what=1"] {
        assert_eq!(node.get(&format!("/v1/stuck?{bad}")).problem(), (400, "bad_request"), "{bad}");
    }
    let refused = node.post("/v1/call/account/bob/balance", "");
    assert_eq!(refused.problem(), (409, "paused"));
    assert!(refused.value["detail"].as_str().unwrap().contains("an audit"), "{refused:?}");
    assert_eq!(node.post("/v1/call/account/alice/transfer", r#"["bob", 4]"#).value, json!(6));
    let outbox = || node.get(&format!("{ALICE}/outbox")).value;
    until("it waits", || outbox() != json!([])).await;
    let outbox = outbox();
    assert_eq!(
        (&outbox[0]["receiver"], &outbox[0]["method"], &outbox[0]["arguments"]),
        (&json!("account/bob"), &json!("credit"), &json!([4]))
    );
    assert_eq!(node.post(&format!("{bob}/resume"), "").value["paused"], json!(false));
    until("it arrives", || node.post("/v1/call/account/bob/balance", "").value == json!(4)).await;
    until("it is acknowledged", || node.get(&format!("{ALICE}/outbox")).value == json!([])).await;
    // An actor that is in memory can be paused, too.
    assert_eq!(node.post(&format!("{bob}/pause"), "").status, 200);
    until("it refuses", || node.post("/v1/call/account/bob/balance", "").status == 409).await;
    let long = json!({ "reason": "x".repeat(1025) }).to_string();
    for bad in ["{", "[]", r#"{"why": "x"}"#, r#"{"reason": 5}"#, &long] {
        assert_eq!(node.post(&format!("{bob}/pause"), bad).problem(), (400, "bad_request"), "{bad}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_method_is_paused_for_all_actors_of_its_type() {
    let node = start_ready().await;
    node.post("/v1/call/account/alice/deposit", "10");
    let change = |verb: &str, actor_type: &str, order: &str| {
        node.post(&format!("/v1/types/{actor_type}/{verb}"), order)
    };
    let order = r#"{"method": "withdraw", "reason": "an audit"}"#;
    assert_eq!(change("pause", "account", order).value, json!({ "paused": true }));
    for id in ["alice", "bob"] {
        let refused = node.post(&format!("/v1/call/account/{id}/withdraw"), "1");
        assert_eq!(refused.problem(), (409, "paused"));
        assert!(refused.value["detail"].as_str().unwrap().contains("an audit"), "{refused:?}");
    }
    assert_eq!(node.post("/v1/call/account/alice/balance", "").value, json!(10));
    let stuck = || node.get("/v1/stuck").value;
    let [kind, actor, method] = ["kind", "actor", "method"].map(|field| stuck()["stuck"][0][field].clone());
    assert_eq!((kind, actor, method), (json!("paused"), json!("account"), json!("withdraw")));
    assert_eq!(stuck()["total"], json!(1));
    for (actor_type, order, problem) in [
        ("nobody", "{}", (404, "unknown_type")),
        ("account", r#"{"method": "rob"}"#, (404, "unknown_method")),
        ("echo", "{}", (501, "not_supported")),
        ("account", r#"{"why": "x"}"#, (400, "bad_request")),
    ] {
        assert_eq!(change("pause", actor_type, order).problem(), problem, "{actor_type} {order}");
    }
    for was_paused in [true, false] {
        let resumed = json!({ "paused": false, "was_paused": was_paused });
        assert_eq!(change("resume", "account", "").value, resumed);
    }
    assert_eq!(node.post("/v1/call/account/alice/withdraw", "1").value, json!(9));
    assert_eq!(stuck()["total"], json!(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_to_a_type_that_no_node_hosts_can_be_skipped() {
    let node = start(|builder| builder.register::<Speaker>()).await;
    node.ready().await;
    node.post("/v1/call/speaker/ann/say", r#"["bob", 7]"#);
    let stuck = || node.get("/v1/stuck?type=listener").value;
    until("it is listed", || stuck()["total"] == json!(1)).await;
    assert_eq!(stuck()["stuck"][0]["code"], json!("unknown_type"));
    let letters = || node.get("/v1/actors/listener/bob/letters");
    assert_eq!(letters().problem(), (404, "unknown_type"), "it has no letters, so the type may be misspelt");
    let volatile = node.get("/v1/actors/echo/a/letters");
    assert_eq!((volatile.status, volatile.value), (200, json!([])), "a durable build may have left letters");
    let replayed = node.post("/v1/actors/echo/a/letters/replay", r#"{"sender": "outside", "sequence": 1}"#);
    assert_eq!(replayed.problem(), (501, "not_supported"));
    let which = json!({ "sender": "speaker/ann", "sequence": 1 }).to_string();
    let skipped = node.post("/v1/actors/listener/bob/letters/skip", &which);
    assert_eq!(skipped.value, json!({ "skipped": true }));
    until("it becomes a dead letter", || letters().value[0]["method"] == json!("hear")).await;
    until("nothing waits", || node.get("/v1/actors/speaker/ann/outbox").value == json!([])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_and_its_end_are_listed_at_once() {
    let node = start_ready().await;
    for paused in [1, 0, 1, 0] {
        let command = if paused == 1 { "pause" } else { "resume" };
        assert_eq!(node.post(&format!("{ALICE}/{command}"), "").status, 200);
        assert_eq!(node.get("/v1/stuck?kind=paused").value["total"], json!(paused), "{command}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_actor_whose_state_no_build_can_read_is_listed() {
    let data = TempDir::new().unwrap();
    let node = start_on(&data, |builder| builder.register::<Listener>()).await;
    node.ready().await;
    assert_eq!(node.post("/v1/call/listener/bob/hear", "5").value, json!([5]));
    node.node.shutdown().await;
    drop(node);

    let node = start_on(&data, |builder| builder.register::<DeafListener>()).await;
    node.ready().await;
    let stuck = |query: &str| node.get(&format!("/v1/stuck{query}")).value;
    assert_eq!(stuck("")["total"], json!(0), "nobody has called the actor yet");
    for _ in 0..2 {
        assert_eq!(node.post("/v1/call/listener/bob/hear", "6").problem(), (500, "unfit_state"));
    }
    assert_eq!(node.post("/v1/call/listener/ann/hear", "6").value, json!(false));
    let found = stuck("?kind=unreadable");
    let [kind, actor, code] = ["kind", "actor", "code"].map(|field| &found["stuck"][0][field]);
    assert_eq!((kind, actor, code), (&json!("unreadable"), &json!("listener/bob"), &json!("unfit_state")));
    assert!(found["stuck"][0]["detail"].as_str().unwrap().contains("heard"), "{found}");
    assert_eq!((&found["total"], &stuck("?kind=paused")["total"]), (&json!(1), &json!(0)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_stays_queued_until_a_build_can_run_it_and_can_be_skipped() {
    let data = TempDir::new().unwrap();
    let old = start_on(&data, |builder| builder.register::<Speaker>().register::<OldListener>()).await;
    old.ready().await;
    for n in ["6", "7", "8", "9"] {
        old.post("/v1/call/speaker/ann/say", &format!(r#"["bob", {n}]"#));
    }
    let bob = "/v1/actors/listener/bob";
    let letters = |node: &Started| node.get(&format!("{bob}/letters")).value;
    let waiting = |node: &Started| node.get("/v1/actors/speaker/ann/outbox").value.as_array().map(Vec::len);
    let untried = "gritmesh_not_runnable_total{code=\"unknown_method\"} 0\n";
    until("it was tried", || !old.get("/metrics").value.as_str().unwrap().contains(untried)).await;
    assert_eq!((waiting(&old), letters(&old)), (Some(4), json!([])), "all messages are queued");
    let stuck = |node: &Started, query: &str| node.get(&format!("/v1/stuck{query}")).value;
    let all = stuck(&old, "");
    let first = &all["stuck"][0];
    assert_eq!((&all["total"], &all["unreachable"]), (&json!(1), &json!([])), "only the first: {all}");
    assert_eq!(
        ["kind", "actor", "sender", "sequence", "method", "code", "behind"].map(|field| first[field].clone()),
        [
            json!("message"),
            json!("listener/bob"),
            json!("speaker/ann"),
            json!(1),
            json!("hear"),
            json!("unknown_method"),
            json!(3)
        ]
    );
    assert_eq!(stuck(&old, "?kind=letter")["total"], json!(0));
    assert_eq!(stuck(&old, "?type=speaker")["total"], json!(0), "the receiver is stuck, not the sender");
    let which = |sequence: u64| json!({ "sender": "speaker/ann", "sequence": sequence }).to_string();
    assert_eq!(old.post(&format!("{bob}/letters/skip"), &which(5)).problem(), (404, "not_found"));
    for skipped in [1, 2] {
        assert_eq!(old.post(&format!("{bob}/letters/skip"), &which(skipped)).value, json!({"skipped": true}));
    }
    until("the letters are there", || letters(&old).as_array().is_some_and(|list| list.len() == 2)).await;
    assert_eq!(stuck(&old, "?kind=letter&type=listener&limit=1")["total"], json!(2));
    let first = &letters(&old)[0];
    assert_eq!(
        (&first["sender"], &first["sequence"], &first["method"], &first["code"]),
        (&json!("speaker/ann"), &json!(1), &json!("hear"), &json!("unknown_method"))
    );
    assert_eq!(old.post(&format!("{bob}/letters/replay"), &which(1)).problem(), (404, "unknown_method"));
    assert_eq!(letters(&old).as_array().unwrap().len(), 2, "a dead letter that still cannot run stays");
    old.node.shutdown().await;
    drop(old);

    let node = start_on(&data, |builder| builder.register::<Speaker>().register::<Listener>()).await;
    node.ready().await;
    let heard = || node.get(&format!("{bob}/show")).value["state"]["heard"].clone();
    until("the queued messages run in order", || heard() == json!([8, 9])).await;
    until("nothing waits", || waiting(&node) == Some(0)).await;
    assert_eq!(node.post(&format!("{bob}/letters/replay"), &which(1)).value, json!([8, 9, 6]));
    assert_eq!(node.post(&format!("{bob}/letters/replay"), &which(1)).problem(), (404, "not_found"));
    assert_eq!(node.post(&format!("{bob}/letters/drop"), &which(2)).value, json!({"dropped": true}));
    assert_eq!(node.post(&format!("{bob}/letters/drop"), &which(4)).problem(), (404, "not_found"));
    assert_eq!(node.post(&format!("{bob}/letters/drop"), "").problem(), (400, "bad_request"));
    until("none is left", || letters(&node) == json!([])).await;
    until("nothing is stuck", || stuck(&node, "")["total"] == json!(0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_need_the_token_and_administrative_methods_cannot_be_called() {
    let node = start(|builder| {
        let token = crate::config::SecretString::new("t0ken");
        let settings = Settings { token, ..builder.current().clone() };
        builder.settings(settings)
    })
    .await;
    node.ready().await;
    for order in ["pause", "resume", "migrate", "letters/replay", "letters/drop", "letters/skip"] {
        let path = format!("{ALICE}/{order}");
        assert_eq!(node.post(&path, "{}").problem(), (401, "unauthorized"), "{order}");
    }
    for path in ["/v1/stuck", "/v1/stored", "/v1/stored?where=true", "/v1/reminders"] {
        assert_eq!(node.get(path).problem(), (401, "unauthorized"), "{path}");
    }
    let token = [("Authorization", "Bearer t0ken")];
    assert_eq!(node.request("POST", &format!("{ALICE}/pause"), &token, b"").status, 200);
    for (verb, method) in [("call", "$resume"), ("send", "$resume"), ("call", "%24log"), ("call", "$nothing")]
    {
        let answer = node.post(&format!("/v1/{verb}/account/alice/{method}"), "");
        assert_eq!(answer.problem(), (404, "unknown_method"), "{verb} {method}");
    }
    assert_eq!(node.post("/v1/call/account/alice/balance", "").problem(), (409, "paused"));
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_actors_are_listed_page_by_page() {
    let node = start_ready().await;
    for number in 0..25 {
        node.post(&format!("/v1/call/counter/c{number}/add"), "1");
    }
    node.post("/v1/call/account/alice/deposit", "5");
    let stored = |query: &str| node.get(&format!("/v1/stored{query}")).value;
    until("all of them are in the tables", || stored("")["actors"].as_array().unwrap().len() == 26).await;
    let mut found = Vec::new();
    let mut next = String::new();
    loop {
        let page = stored(&format!("?type=counter&prefix=c&limit=10{next}"));
        let actors = page["actors"].as_array().unwrap();
        assert!(actors.len() <= 10 && actors.iter().all(|actor| actor["steps"] == 1), "{page}");
        found.extend(actors.iter().map(|actor| actor["actor"].as_str().unwrap().to_owned()));
        let Some(after) = page["next"].as_str() else { break };
        next = format!("&after={after}");
    }
    found.sort_unstable();
    let mut expected: Vec<String> = (0..25).map(|number| format!("counter/c{number}")).collect();
    expected.sort_unstable();
    assert_eq!(found, expected);
    assert_eq!(stored("")["next"], Value::Null);
    assert_eq!(stored("?tenant=acme")["actors"], json!([]));
    assert_eq!(node.get("/v1/stored?after=nobody").problem(), (400, "bad_request"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_actor_is_not_listed_while_its_tombstone_stays() {
    let node = start_ready().await;
    // The answer to a call with a key keeps the tombstone.
    keyed(&node, "/v1/call/counter/a/add", "k", "1");
    node.post("/v1/call/counter/b/add", "1");
    let stored = |query: &str| addresses(&node.get(&format!("/v1/stored?type=counter{query}")));
    until("both are in the tables", || stored("") == ["counter/a", "counter/b"]).await;
    assert_eq!(node.post("/v1/actors/counter/a/delete", "").status, 200);
    until("the deleted actor leaves the list", || stored("") == ["counter/b"]).await;
    assert_eq!(stored("&where=true"), ["counter/b"]);
    assert_eq!(node.get("/v1/actors/counter/a/log").status, 200, "the tombstone is still there");
    node.post("/v1/call/counter/a/add", "1");
    until("a new actor with this address is listed", || stored("") == ["counter/a", "counter/b"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_disk_shows_whose_data_it_has() {
    let node = start_ready().await;
    node.post("/v1/call/counter/alice/add", "1");
    let usage = || node.get("/v1/disk").value["nodes"][0].clone();
    let owner = || usage()["owners"].as_array().unwrap().iter().find(|it| it["kind"] == "history").cloned();
    until("the counter is in the tables", || owner().is_some()).await;
    let owner = owner().unwrap();
    assert_eq!((&owner["tenant"], &owner["actor_type"]), (&json!("default"), &json!("counter")));
    assert!(owner["bytes"].as_u64() > Some(0), "{owner}");
    let usage = usage();
    assert!(usage["free_bytes"].as_u64() > Some(0) && usage["reserve_bytes"] == json!(128 << 20), "{usage}");
    assert_eq!(usage["margin_percent"], json!(0), "all rows were read");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_shows_how_many_steps_it_would_cut() {
    let node = start(|builder| {
        let tenants = [("trial".to_owned(), TenantHistory { steps: Some(1), age: None })].into();
        let history = HistorySettings { steps: Some(2), age: None, dry_run: true, tenants };
        let settings = Settings { history, ..builder.current().clone() };
        builder.settings(settings)
    })
    .await;
    node.ready().await;
    (0..10).for_each(|_| drop(node.post("/v1/call/counter/alice/add", "1")));
    let excess = || node.get("/v1/disk/excess").value["actors"][0].clone();
    until("all steps are in the tables", || excess()["steps"] == 8).await;
    let excess = excess();
    assert!(excess["actor"] == "counter/alice" && excess["bytes"].as_u64() > Some(0), "{excess}");
    (0..10)
        .for_each(|_| drop(node.request("POST", "/v1/call/counter/bob/add", &[("X-Tenant", "trial")], b"1")));
    let is_limited = |excess: &Value| excess["actor"] == "trial:counter/bob" && excess["steps"] == 9;
    let shows_tenant =
        || node.get("/v1/disk/excess").value["actors"].as_array().unwrap().iter().any(is_limited);
    until("the lower limit of the tenant is counted", shows_tenant).await;
    assert_eq!(node.get("/v1/disk/excess?type=order").value["actors"], json!([]));
    let address = node.node.http_address().unwrap().to_string();
    for last in [&[][..], &["--by", "tenant"], &["-o", "json"]] {
        let words = ["gritmesh", "disk", "--would-cut", "--node", address.as_str()];
        let code = App::new(samples::register).run(words.iter().chain(last).map(OsString::from));
        assert_eq!(code, ExitCode::SUCCESS, "{last:?}");
    }
}

/// Returns the stored orders for which an expression is true.
fn orders(node: &Started, expression: &str) -> Answer {
    node.get(&format!("/v1/stored?type=order&where={}", percent_encode(expression)))
}

fn addresses(answer: &Answer) -> Vec<String> {
    let actors = answer.value["actors"].as_array().unwrap_or_else(|| panic!("{answer:?}")).iter();
    let mut found: Vec<String> = actors.map(|found| found["actor"].as_str().unwrap().to_owned()).collect();
    found.sort_unstable();
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_actors_are_found_by_their_state_and_migrated() {
    let data = tempfile::tempdir().unwrap();
    let old = start_on(&data, |builder| builder.register::<OldOrder>()).await;
    old.ready().await;
    for euros in 1..=20 {
        let added = old.post(&format!("/v1/call/order/o{euros}/add"), &euros.to_string());
        assert_eq!(added.value, json!(euros));
    }
    until("all of them are in the tables", || orders(&old, "true").value["evaluated"] == 20).await;
    assert_eq!(addresses(&orders(&old, "state.euros > 17 && id != 'o20'")), ["order/o18", "order/o19"]);
    assert!(addresses(&orders(&old, "state.cents > 0")).is_empty(), "no state has this field");
    let invalid = orders(&old, "state.euros >");
    assert_eq!(invalid.problem(), (400, "bad_request"));
    assert!(invalid.value["detail"].as_str().unwrap().contains("column 14"), "{invalid:?}");
    let first = old.get("/v1/stored?type=order&where=true&limit=5").value;
    let rest = old.get(&format!("/v1/stored?where=true&after={}", first["next"].as_str().unwrap())).value;
    let count = |page: &Value| page["actors"].as_array().unwrap().len();
    assert_eq!((count(&first), count(&rest), &rest["next"]), (5, 15, &Value::Null));
    old.node.shutdown().await;
    drop(old);

    let node = start_on(&data, |builder| builder.register::<Order>()).await;
    node.ready().await;
    let outdated = orders(&node, "version < 1");
    assert_eq!((addresses(&outdated).len(), &outdated.value["type_version"]), (20, &json!(1)));
    let migrate = || node.post("/v1/actors/order/o3/migrate", "").value;
    assert_eq!(migrate(), json!({ "migrated": true, "version": 1 }));
    assert_eq!(migrate(), json!({ "migrated": false, "version": 1 }));
    let is_stored = || addresses(&orders(&node, "version == 1 && state.cents == 300")) == ["order/o3"];
    until("the new state is in the tables", is_stored).await;
    assert_eq!(node.get("/v1/actors/order/o3/log").value[0]["method"], "$migrate");
    assert_eq!(node.post("/v1/actors/echo/a/migrate", "").problem(), (501, "not_supported"));

    let address = node.node.http_address().unwrap().to_string();
    let command = |last: &[&str]| {
        let words = ["gritmesh", "actor", "migrate", "order", "--node", address.as_str()];
        App::new(samples::register).run(words.iter().chain(last).map(OsString::from))
    };
    assert_eq!(command(&["--dry-run"]), ExitCode::SUCCESS);
    assert_eq!(addresses(&orders(&node, "version < 1")).len(), 19, "nothing has changed");
    assert_eq!(command(&[]), ExitCode::SUCCESS);
    until("all states are new", || addresses(&orders(&node, "version == 1")).len() == 20).await;
}
