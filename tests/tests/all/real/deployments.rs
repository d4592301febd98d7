//! Deployments to real nodes: modules are sent, run, replaced under load, and rolled back.

use std::fs;
use std::thread;

use serde_json::{Value, json};

use super::command_line::proxy;
use crate::process::{Cluster, Web, finish, until};
use crate::tree;

/// The number of calls between two checks of the time. A client makes these calls without a pause.
const CALLS_AT_ONCE: usize = 20;

/// The path of a module that this repository contains.
fn module(name: &str) -> String {
    tree::root().join("wasm/fixtures").join(name).display().to_string()
}

/// Runs `deploy` through a node of the cluster, and returns what it prints as JSON.
#[track_caller]
fn deploy(cluster: &Cluster, node: usize, words: &[&str]) -> Value {
    let address = ["--node", cluster.nodes[node].web.address(), "-o", "json"];
    let all = ["deploy"].iter().chain(words).chain(&address).copied();
    serde_json::from_str(&finish(cluster.folder.path(), all).succeeded()).unwrap()
}

#[track_caller]
fn push(cluster: &Cluster, node: usize, name: &str, version: &str) -> Value {
    deploy(cluster, node, &["push", &module(name), "--name", "counter", "--version", version])
}

/// Calls `add(1)` on a counter until one call raises it by `step`. Returns the codes of all failed calls.
fn call_until_grown_by(step: u64, web: &Web, actor: &str) -> Vec<String> {
    let (mut total, mut failures) = (None, Vec::new());
    until(&format!("{actor} grows by {step}"), || {
        (0..CALLS_AT_ONCE).find_map(|_| match web.call(actor, "add", &json!([1])) {
            Ok(answer) => {
                let before = total.replace(answer.as_u64().unwrap());
                (before.map(|before| before + step) == total).then_some(())
            }
            Err(code) => {
                failures.push(code);
                None
            }
        })
    });
    failures
}

#[test]
fn a_new_version_replaces_the_old_one_under_load() {
    let cluster = Cluster::start(3);
    let first = push(&cluster, 0, "counter.wasm", "1");
    assert_eq!((&first["state"], &first["types"]), (&json!("current"), &json!(["wcounter"])));
    let second = thread::scope(|scope| {
        let callers = cluster.nodes.iter().map(|node| {
            let (web, actor) = (&node.web, format!("wcounter/{}", node.name));
            assert_eq!(web.call(&actor, "add", &json!([1])), Ok(json!(1)));
            scope.spawn(move || call_until_grown_by(2, web, &actor))
        });
        let callers: Vec<_> = callers.collect();
        let second = push(&cluster, 1, "counter2.wasm", "2");
        let failures = callers.into_iter().flat_map(|caller| caller.join().unwrap());
        assert_eq!(failures.collect::<Vec<_>>(), [""; 0]);
        second
    });
    assert_eq!(
        push(&cluster, 2, "counter2.wasm", "2")["build_id"],
        second["build_id"],
        "it is the same build"
    );

    let first = first["build_id"].as_str().unwrap();
    assert_eq!(deploy(&cluster, 2, &["rollback", "counter"])["build_id"], first);
    for node in &cluster.nodes {
        assert_eq!(call_until_grown_by(1, &node.web, "wcounter/back"), [""; 0]);
    }
    let described = deploy(&cluster, 0, &["describe", first]);
    assert_eq!(deploy(&cluster, 1, &["describe", described["hash"].as_str().unwrap()]), described);
    assert_ne!(deploy(&cluster, 0, &["why-not-pruned", first])["reasons"], json!([]), "it is current");

    let again = ["push", &module("counter2.wasm"), "--name", "counter", "--version", "2", "--ramp", "50"];
    let again = deploy(&cluster, 0, &again);
    assert_eq!((&again["state"], &again["ramp_percent"]), (&json!("ramping"), &json!(50)));
    let again = again["build_id"].as_str().unwrap();
    assert_eq!(deploy(&cluster, 0, &["ramp", again, "--percent", "60"])["ramp_percent"], 60);
    let current = deploy(&cluster, 0, &["promote", again]);
    assert_eq!(current["state"], "current");
    let builds = deploy(&cluster, 1, &["ls"]);
    assert!(builds.as_array().unwrap().contains(&current), "{builds}");
    assert!(deploy(&cluster, 0, &["prune", "--dry-run"]).is_array());
    let newest = &deploy(&cluster, 2, &["logs", again])[0];
    assert_eq!((&newest["build_id"], &newest["state"]), (&current["build_id"], &json!("current")));
}

#[test]
fn a_request_during_a_ramp_gets_its_share_or_is_refused() {
    let cluster = Cluster::start(1);
    let (one, two) = (module("counter.wasm"), module("counter2.wasm"));
    let push_two = ["push", two.as_str(), "--name", "counter", "--version", "2"];
    let share = |flags: &[&str]| {
        let words = [push_two.as_slice(), flags].concat();
        deploy(&cluster, 0, &words)["ramp_percent"].as_u64().unwrap()
    };
    let assert_refused = |words: &[&str], advice: &str| {
        let address = ["--node", cluster.nodes[0].web.address()];
        let all = [["deploy"].as_slice(), words, address.as_slice()].concat();
        let refused = finish(cluster.folder.path(), all);
        assert_eq!(refused.code, Some(1), "{refused:?}");
        assert!(refused.stderr.contains(advice), "{refused:?}");
    };
    let first = push(&cluster, 0, "counter.wasm", "1");
    let first = first["build_id"].as_str().unwrap();
    assert_eq!(share(&["--ramp", "10"]), 10);

    assert_refused(&["promote", first], "deploy rollback counter");
    assert_refused(&["ramp", first, "--percent", "100"], "deploy rollback counter");
    assert_refused(&["push", one.as_str(), "--name", "counter", "--version", "1"], "deploy rollback counter");
    assert_refused(&[push_two.as_slice(), ["--if-current", first].as_slice()].concat(), "deploy ramp");

    assert_eq!(share(&["--ramp", "50"]), 50);
    assert_eq!(share(&["--ramp", "10"]), 50, "a late repetition changes nothing");
    assert_eq!(share(&[]), 100);
    assert_eq!(push(&cluster, 0, "counter2.wasm", "2")["state"], "current");
}

#[test]
fn a_build_without_actors_answers_queries_on_stored_states() {
    let cluster = Cluster::start(1);
    let web = &cluster.nodes[0].web;
    push(&cluster, 0, "counter.wasm", "1");
    assert_eq!(web.call("wcounter/a", "add", &json!([5])), Ok(json!(5)));
    let next = ["push", &module("counter2.wasm"), "--name", "counter", "--version", "2", "--ramp", "0"];
    let next = deploy(&cluster, 0, &next);
    assert_eq!(next["state"], "inactive");
    let call = |method: &str, arguments: &str| {
        let build = next["build_id"].as_str().unwrap();
        web.post(&format!("/v1/builds/{build}/call/wcounter/a/{method}"), arguments)
            .expect("the node answers")
    };
    // The leader writes a committed step to its tables shortly after the answer, so the test polls.
    until("the build reads the state", || {
        let answer = call("get", "[]");
        assert_eq!(answer.status, 200, "{}", answer.value());
        (answer.value() == json!(5)).then_some(())
    });
    assert_eq!(call("add", "[1]").problem(), "bad_arguments");
    assert_eq!(call("no_method", "[]").problem(), "unknown_method");
    assert_eq!(
        web.call("wcounter/a", "add", &json!([1])),
        Ok(json!(6)),
        "the first build still runs the actor"
    );

    let log = web.get("/v1/actors/wcounter/a/log").unwrap().value();
    assert!(log[0]["points"].as_u64().is_some_and(|points| points > 0), "{log}");
}

/// The values of secrets belong to the nodes, and a bundle only names them.
#[test]
fn a_bundle_waits_for_its_secrets() {
    let mut cluster = Cluster::start(1);
    let node = &cluster.nodes[0];
    let shop = cluster.folder.path().join("shop");
    fs::create_dir(&shop).unwrap();
    fs::write(shop.join("gritmesh.toml"), "name = \"shop\"\nsecrets = [\"PAYMENT_KEY\"]\n").unwrap();
    fs::copy(module("counter.wasm"), shop.join("shop.wasm")).unwrap();
    let refused = finish(cluster.folder.path(), ["deploy", "push", "./shop", "--node", node.web.address()]);
    assert!(refused.stderr.contains("error[invalid_bundle]: the secret `PAYMENT_KEY`"), "{refused:?}");
    let secrets = node.data.join("secrets");
    fs::create_dir(&secrets).unwrap();
    fs::write(secrets.join("PAYMENT_KEY"), "hunter2\n").unwrap();
    let build = deploy(&cluster, 0, &["push", "./shop"]);
    assert_eq!(build["state"], "current");

    // A node that restarts without the secret is ready, but names the build that it lacks.
    fs::remove_file(secrets.join("PAYMENT_KEY")).unwrap();
    let node = &mut cluster.nodes[0];
    node.kill();
    node.start();
    node.until_ready();
    let note = format!("build `{}`: the secret `PAYMENT_KEY`", build["build_id"].as_str().unwrap());
    until("the node notes the build that it cannot load", || {
        node.web.get("/readyz?verbose")?.value()["notes"].to_string().contains(&note).then_some(())
    });
}

fn activate(web: &Web, order: &Value) -> (u16, Value) {
    let answer = web.post("/activate", order.to_string()).expect("the node answers");
    (answer.status, answer.value())
}

/// The node downloads a module by `https` from a proxy. The proxy gets the module from the same node.
#[test]
fn a_module_comes_from_a_file_or_a_web_server() {
    let mut cluster = Cluster::new(1, &[]);
    let authority = tree::root().join("tests/tests/all/real/command_line/authority.pem");
    cluster.nodes[0].environment.insert("SSL_CERT_FILE", authority.display().to_string().leak());
    cluster.nodes[0].start();
    cluster.until_whole();
    let web = &cluster.nodes[0].web;
    let counter = module("counter.wasm");
    let id = finish(cluster.folder.path(), ["grit", "put", &counter, "--node", web.address()]).succeeded();
    let url = format!("https://localhost:{}/v1/grit/objects/{}", proxy::start(web.address()), id.trim());

    let order = |source: &str| json!({ "source": source, "name": "counter", "version": "1" });
    let mut hashed = order(&url);
    hashed["sha256"] = "0".repeat(64).into();
    let (status, refused) = activate(web, &hashed);
    assert_eq!((status, &refused["code"]), (422, &json!("other_content")), "{refused}");
    hashed["sha256"] = refused["found"].clone();
    let (status, first) = activate(web, &hashed);
    assert_eq!((status, &first["state"]), (200, &json!("current")), "{first}");
    assert_eq!(web.call("wcounter/a", "add", &json!([5])), Ok(json!(5)));

    // The same content under the same version is the same build. Other content is refused.
    let file = |name: &str| format!("file://{}", module(name));
    assert_eq!(activate(web, &order(&file("counter.wasm"))).1["build_id"], first["build_id"]);
    let (status, refused) = activate(web, &order(&file("counter2.wasm")));
    assert_eq!((status, &refused["code"]), (409, &json!("deployment_refused")), "{refused}");
    let text = cluster.folder.path().join("text");
    fs::write(&text, "no module").unwrap();
    let text = format!("file://{}", text.display());
    for (source, code) in [
        (text.as_str(), "invalid_bundle"),
        ("file:///no/such/file", "invalid_bundle"),
        ("http://localhost/a.wasm", "bad_request"),
        ("https://localhost:1/a.wasm", "source_unavailable"),
    ] {
        assert_eq!(activate(web, &order(source)).1["code"], code, "{source}");
    }

    let builds = web.get("/deployments").unwrap().value();
    assert_eq!(builds.as_array().map(Vec::len), Some(1), "{builds}");
    for key in ["build_id", "hash"] {
        let path = format!("/deployments/{}", first[key].as_str().unwrap());
        assert_eq!(web.get(&path).unwrap().value()["build_id"], first["build_id"]);
    }
    assert_eq!(web.get("/deployments/no-such-build").unwrap().problem(), "not_found");
    assert!(web.post("/prune", "").unwrap().value().is_array());
}

/// A project folder has a manifest, and contains files that are not sent.
#[test]
fn a_folder_is_sent_with_its_name_and_version() {
    let cluster = Cluster::start(1);
    let cart = cluster.folder.path().join("cart");
    fs::create_dir_all(cart.join("src")).unwrap();
    fs::write(cart.join("gritmesh.toml"), "name = \"shop\"\nversion = \"7\"\nmodule = \"cart.wasm\"\n")
        .unwrap();
    fs::write(cart.join("src/lib.rs"), "").unwrap();
    fs::copy(module("counter.wasm"), cart.join("cart.wasm")).unwrap();
    let build = deploy(&cluster, 0, &["push", "./cart"]);
    assert_eq!((&build["name"], &build["version"]), (&json!("shop"), &json!("7")));
    let stored = cluster.nodes[0].web.get("/v1/grit/objects").unwrap().value();
    assert_eq!(stored["objects"], json!([]), "applications do not see bundles");
    let address = cluster.nodes[0].web.address();
    let unnamed =
        finish(cluster.folder.path(), ["deploy", "push", "./cart", "--version", "a b", "--node", address]);
    assert!(unnamed.stderr.contains("error[bad_request]: `a b` cannot be the version"), "{unnamed:?}");
    assert!(!unnamed.stderr.contains("hint:"), "{unnamed:?}");
    let refused = finish(cluster.folder.path(), ["deploy", "push", "./cart/src", "--node", address]);
    assert_eq!(refused.code, Some(2), "{refused:?}");
    assert!(refused.stderr.contains("gritmesh.toml"), "{refused:?}");
}

/// A handler that never ends, or that allocates without limit, fails for its caller. The node continues to
/// work.
#[test]
fn hostile_handlers_fail_alone() {
    let cluster = Cluster::start(1);
    let web = &cluster.nodes[0].web;
    for (file, actor, method, code) in
        [("loop", "wloop/a", "spin", "fuel_exhausted"), ("hog", "whog/a", "eat", "memory_exceeded")]
    {
        deploy(&cluster, 0, &["push", &module(&format!("{file}.wasm"))]);
        assert_eq!(web.call(actor, method, &json!([])), Err(code.to_owned()));
    }
    assert_eq!(web.call("counter/a", "add", &json!([1])), Ok(json!(1)));
}

#[test]
fn a_deployed_volatile_type_has_no_history() {
    let cluster = Cluster::start(1);
    deploy(&cluster, 0, &["push", &module("empty.wasm")]);
    let log = ["actor", "log", "wempty/a", "--node", cluster.nodes[0].web.address()];
    let refused = finish(cluster.folder.path(), log);
    assert!(refused.stderr.starts_with("error[not_supported]: `wempty` is volatile"), "{refused:?}");
}
