//! Tests of who may deploy, and of bundles that cannot be read. `real::deployments` runs modules.

use serde_json::{Value, json};

use super::start;
use crate::config::{SecretString, Settings};

const TOKEN: (&str, &str) = ("Authorization", "Bearer t0ken");

#[tokio::test(flavor = "multi_thread")]
async fn only_an_operator_on_this_machine_may_name_a_file() {
    let node = start(|builder| {
        let settings = Settings { token: SecretString::new("t0ken"), ..builder.current().clone() };
        builder.settings(settings)
    })
    .await;
    node.ready().await;
    let order = br#"{ "source": "file:///no/such/file" }"#;
    for path in ["/activate", "/v1/activate"] {
        let refused = |headers: &[(&str, &str)]| node.request("POST", path, headers, order);
        assert_eq!(refused(&[]).problem(), (401, "unauthorized"));
        assert_eq!(refused(&[TOKEN, ("X-Forwarded-For", "10.0.0.1")]).problem(), (403, "forbidden"));
        assert_eq!(refused(&[TOKEN]).problem(), (422, "invalid_bundle"));
    }
    for (method, path) in [
        ("GET", "/deployments"),
        ("GET", "/v1/deployments/a"),
        ("GET", "/v1/deployments/a/why-not-pruned"),
        ("POST", "/v1/deployments/a/promote"),
        ("POST", "/v1/deployments/a/ramp"),
        ("POST", "/v1/builds/a/call/counter/a/get"),
        ("POST", "/v1/rollback"),
        ("POST", "/prune"),
    ] {
        assert_eq!(node.request(method, path, &[], b"").problem(), (401, "unauthorized"), "{path}");
    }
    assert_eq!(node.request("GET", "/deployments", &[TOKEN], b"").value, json!([]));

    let bundles = |headers: &[(&str, &str)]| node.request("GET", "/v1/grit/objects", headers, b"");
    assert_eq!(bundles(&[("X-Tenant", "gritmesh")]).problem(), (401, "unauthorized"));
    assert_eq!(bundles(&[("X-Tenant", "gritmesh"), TOKEN]).status, 200);
    for (method, path) in [
        ("POST", "/v1/call/counter/a/get"),
        ("POST", "/v1/send/counter/a/get"),
        ("GET", "/v1/actors/gritmesh.deployments/builds/log"),
        ("GET", "/v1/where/gritmesh.deployments/builds"),
    ] {
        let refused = node.request(method, path, &[("X-Tenant", "gritmesh")], b"");
        assert_eq!(refused.problem(), (401, "unauthorized"), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_object_that_is_no_bundle_is_refused() {
    let node = super::start_ready().await;
    let bytes = [("Content-Type", "application/octet-stream")];
    let stored = node.request("POST", "/v1/grit/objects", &bytes, b"no module").value;
    let activate = |id: &Value| {
        let order = json!({ "source": format!("grit://{}", id.as_str().unwrap()), "name": "a" });
        node.post("/activate", &order.to_string())
    };
    assert_eq!(activate(&stored["id"]).problem(), (422, "invalid_bundle"));
    assert_eq!(activate(&json!("0a".repeat(32))).problem(), (404, "not_found"));
}
