//! Tests that an actor knows its caller: a client, another actor, or code in the process of a node.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{keyed, start, start_on, until};
use crate::config::Settings;
use crate::{CallError, Caller, Context, actor, handlers};

#[actor]
#[derive(Default, Serialize, Deserialize)]
struct Till {
    cents: u64,
    is_open: bool,
}

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("the till is closed")]
struct Closed;

#[handlers]
impl Till {
    fn pay_in(&mut self, cents: u64) -> u64 {
        self.cents += cents;
        self.cents
    }

    fn open(&mut self) {
        self.is_open = true;
    }

    /// Returns the caller as text.
    #[query]
    fn who(&self, ctx: &mut Context<'_>) -> String {
        text(&ctx.caller())
    }

    /// Takes money out for an actor, and returns that actor.
    #[internal]
    #[on_error(dead_letter)]
    fn pay_out(&mut self, cents: u64, ctx: &mut Context<'_>) -> Result<String, Closed> {
        self.cents = self.cents.saturating_sub(cents);
        if self.is_open { Ok(text(&ctx.caller())) } else { Err(Closed) }
    }

    /// Returns the caller as text, once the till is open.
    #[on_error(dead_letter)]
    fn sign(&mut self, ctx: &mut Context<'_>) -> Result<String, Closed> {
        if self.is_open { Ok(text(&ctx.caller())) } else { Err(Closed) }
    }

    /// Sends a message to an internal method. A client could not send this message.
    async fn collect(&mut self, from: String, ctx: &mut Context<'_>) {
        ctx.actor::<Self>(&from).pay_out(1).send().expect("one message is sent");
    }

    /// Calls an internal method with a key of the application, and tells how the call has ended.
    async fn settle(&mut self, key: String, cents: u64, ctx: &mut Context<'_>) -> String {
        let other = ctx.actor::<Self>("b");
        match other.pay_out(cents).key(key).await {
            Ok(_) => "paid".to_owned(),
            Err(CallError::KeyReused { .. }) => "key reused".to_owned(),
            Err(error) => error.to_string(),
        }
    }
}

/// The till in the application's older build, in which everybody may take money out.
#[actor(name = "till")]
#[derive(Default, Serialize, Deserialize)]
struct OldTill;

#[handlers]
impl OldTill {
    fn pay_out(&mut self, _cents: u64) {}
}

fn text(caller: &Caller) -> String {
    match caller {
        Caller::Actor(address) => address.to_string(),
        Caller::Outside => "outside".into(),
        Caller::Principal(client) => format!("client {client}"),
        Caller::Node => "node".into(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_methods_are_closed_to_http() {
    let node = start(|builder| builder.register::<Till>()).await;
    node.ready().await;
    for path in ["call/till/a/pay_out", "send/till/a/pay_out", "send/till/a/pay_out?delay=1h"] {
        let refused = node.post(&format!("/v1/{path}"), "1");
        assert_eq!(refused.problem(), (404, "unknown_method"), "{path}");
        assert!(refused.value["detail"].as_str().unwrap().contains("is internal"), "{refused:?}");
    }
    assert_eq!(node.get("/v1/node/dead-letters").value, json!([]), "no message was accepted");
    let till = node.node.actor::<Till>("a");
    till.open().await.unwrap();
    assert_eq!(till.pay_out(1).await.unwrap(), "node");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_trusted_proxy_names_the_client() {
    let headers = [("X-Forwarded-User", "ann@example.org")];
    for (proxies, expected, repeated) in
        [("127.0.0.0/8", "client ann@example.org", 422), ("10.0.0.0/8", "outside", 200)]
    {
        let trusted_proxies = vec![proxies.parse().unwrap()];
        let node = start(|builder| {
            let settings = Settings { trusted_proxies, ..builder.current().clone() };
            builder.settings(settings).register::<Till>()
        })
        .await;
        node.ready().await;
        let ask = |path: &str| node.request("POST", path, &headers, b"");
        assert_eq!(ask("/v1/call/till/a/who").value, json!(expected), "{proxies}");
        let named = node.request("POST", "/v1/call/till/a/who", &[("X-Forwarded-User", "josé")], b"");
        assert_eq!(named.value, json!(expected.replace("ann@example.org", "josé")), "{proxies}");
        assert_eq!(node.post("/v1/call/till/a/who", "").value, json!("outside"), "the proxy names nobody");
        assert_eq!(ask("/v1/call/till/a/pay_out").problem(), (404, "unknown_method"), "it is internal");
        let twice = node.request("POST", "/v1/call/till/a/who", &[headers[0], headers[0]], b"");
        assert_eq!(twice.status, if expected == "outside" { 200 } else { 400 }, "{proxies}");

        // A stored message and its dead letter remember which client sent the message.
        assert_eq!(ask("/v1/send/till/a/sign").status, 202);
        let letters = || node.get("/v1/actors/till/a/letters").value;
        until("the refused message becomes a dead letter", || letters()[0]["method"] == "sign").await;
        assert_eq!(node.post("/v1/call/till/a/open", "").status, 200);
        let which = json!({ "sender": "outside", "sequence": letters()[0]["sequence"] }).to_string();
        let replayed = node.post("/v1/actors/till/a/letters/replay", &which);
        assert_eq!((replayed.status, replayed.value), (200, json!(expected)), "{proxies}");

        // Only the same client gets the recorded answer.
        let key = ("Idempotency-Key", "k");
        let pay = |headers: &[(&str, &str)]| node.request("POST", "/v1/call/till/a/pay_in", headers, b"1");
        assert_eq!([pay(&[headers[0], key]).value, pay(&[headers[0], key]).value], [json!(1), json!(1)]);
        assert_eq!(pay(&[key]).status, repeated, "{proxies}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_leaves_the_equal_letter_of_another_client() {
    let trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
    let node = start(|builder| {
        let settings = Settings { trusted_proxies, ..builder.current().clone() };
        builder.settings(settings).register::<Till>()
    })
    .await;
    node.ready().await;
    // A skipped message records no answer, so its key is free for the next client.
    assert_eq!(node.post("/v1/actors/till/a/pause", "").status, 200);
    let (clients, mut orders) = (["ann", "bob"], Vec::<Value>::new());
    for (index, client) in clients.into_iter().enumerate() {
        let headers = [("X-Forwarded-User", client), ("Idempotency-Key", "k")];
        let is_accepted = || node.request("POST", "/v1/send/till/a/sign", &headers, b"").status == 202;
        until("the message is accepted", is_accepted).await;
        let mut order = Value::Null;
        let waits = || {
            let stuck = node.get("/v1/stuck?kind=message").value["stuck"][0].clone();
            order = json!({ "sender": "outside", "sequence": stuck["sequence"] });
            stuck["code"] == "paused" && !orders.contains(&order)
        };
        until("it waits", waits).await;
        assert_eq!(node.post("/v1/actors/till/a/letters/skip", &order.to_string()).status, 200);
        let is_letter = || node.get("/v1/actors/till/a/letters").value[index]["method"] == "sign";
        until("it is a letter", is_letter).await;
        orders.push(order);
    }
    assert_eq!(node.post("/v1/actors/till/a/resume", "").status, 200);
    until("the till opens", || node.post("/v1/call/till/a/open", "").status == 200).await;
    for (client, mut order) in clients.into_iter().zip(orders) {
        // With given arguments, a replay does not use the client's key, so it deletes the copies of its letter.
        order["with"] = json!([]);
        let replayed = node.post("/v1/actors/till/a/letters/replay", &order.to_string());
        assert_eq!((replayed.status, replayed.value), (200, json!(format!("client {client}"))));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_can_run_an_internal_method_for_its_sender() {
    let node = start(|builder| builder.register::<Till>()).await;
    node.ready().await;
    assert_eq!(node.post("/v1/call/till/a/collect", "\"b\"").status, 200);
    let has_letter = || node.get("/v1/actors/till/b/letters").value[0]["method"] == "pay_out";
    until("the refused message becomes a dead letter", has_letter).await;
    assert_eq!(node.post("/v1/call/till/b/open", "").status, 200);
    let which = json!({ "sender": "till/a", "sequence": 1 }).to_string();
    let replayed = node.post("/v1/actors/till/b/letters/replay", &which);
    assert_eq!((replayed.status, replayed.value), (200, json!("till/a")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_message_for_a_method_that_is_internal_by_now_becomes_a_dead_letter() {
    let data = TempDir::new().unwrap();
    let old = start_on(&data, |builder| builder.register::<OldTill>()).await;
    old.ready().await;
    // The pause ensures that the message does not run before the next build starts.
    assert_eq!(old.post("/v1/actors/till/a/pause", "").status, 200);
    assert_eq!(old.post("/v1/send/till/a/pay_out", "1").status, 202);
    old.node.shutdown().await;
    drop(old);
    let node = start_on(&data, |builder| builder.register::<Till>()).await;
    node.ready().await;
    assert_eq!(node.post("/v1/actors/till/a/resume", "").status, 200);
    let letter = || node.get("/v1/node/dead-letters").value[0].clone();
    until("it is given up", || letter()["actor"] == "till/a").await;
    let [method, code] = ["method", "code"].map(|field| letter()[field].clone());
    assert_eq!((method, code), (json!("pay_out"), json!("unknown_method")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recorded_answer_says_so() {
    let node = start(|builder| builder.register::<Till>()).await;
    node.ready().await;
    let replayed = |path, key, body| keyed(&node, path, key, body).replayed;
    let (pay_in, again) = ("/v1/call/till/a/pay_in", Some("true".to_owned()));
    assert_eq!([replayed(pay_in, "k", "5"), replayed(pay_in, "k", "5")], [None, again.clone()]);
    assert_eq!(replayed(pay_in, "k", "6"), None, "the key belongs to another call");
    let message = "/v1/send/till/a/pay_in";
    assert_eq!([replayed(message, "m", "5"), replayed(message, "m", "5")], [None, again.clone()]);
    assert_eq!(node.post(message, "5").replayed, None, "a message without a key is always new");
    let withdraw = "/v1/call/account/a/withdraw";
    assert_eq!([replayed(withdraw, "w", "1"), replayed(withdraw, "w", "1")], [None, again]);
    let refused = keyed(&node, withdraw, "w", "1");
    assert_eq!(refused.problem(), (422, "actor_error"));
    assert!(refused.value["error"].is_object(), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_and_handlers_do_not_share_answers() {
    let node = start(|builder| builder.register::<Till>()).await;
    node.ready().await;
    assert_eq!(node.post("/v1/call/till/b/open", "").status, 200);
    let pay_in = |key: &str| keyed(&node, "/v1/call/till/b/pay_in", key, "10");
    let settle =
        |key: &str, cents: u64| node.post("/v1/call/till/a/settle", &json!([key, cents]).to_string()).value;
    assert_eq!(pay_in("of the client").value, json!(10));
    assert_eq!(settle("of the client", 1), json!("key reused"));
    assert_eq!(settle("of the handler", 1), json!("paid"));
    assert_eq!(pay_in("of the handler").problem(), (422, "key_reused"));
    assert_eq!(settle("of the handler", 2), json!("paid"), "a retry may have other arguments");
    assert_eq!(pay_in("new").value, json!(19), "only one cent was paid out");
}

/// The node that gets the request does not run the actor, but the actor still sees the right caller.
#[tokio::test(flavor = "multi_thread")]
async fn the_node_of_the_actor_knows_the_caller() {
    let asked = start(|builder| builder.register::<Till>()).await;
    asked.ready().await;
    let seed = asked.node.peer_address().to_string();
    let other = start(|builder| builder.register::<Till>().name("other").seeds([seed])).await;
    other.ready().await;
    let is_led_by_other = |id: &u32| asked.get(&format!("/v1/where/till/{id}")).value["name"] == "other";
    let mut found = None;
    let mut look = || {
        found = (0..200).find(is_led_by_other);
        found.is_some()
    };
    until("the second node gets its share", &mut look).await;
    let id = found.expect("the search has ended").to_string();
    let path = |method: &str| format!("/v1/call/till/{id}/{method}");
    assert_eq!(asked.post(&path("who"), "").value, json!("outside"));
    assert_eq!(asked.node.actor::<Till>(&id).who().await.unwrap(), "node");
    assert_eq!(asked.post(&path("pay_out"), "1").problem(), (404, "unknown_method"));
    let pay_in = || keyed(&asked, &path("pay_in"), "k", "5");
    let (first, second) = (pay_in(), pay_in());
    assert_eq!((first.value, first.replayed), (json!(5), None));
    assert_eq!((second.value, second.replayed), (json!(5), Some("true".into())));
}
