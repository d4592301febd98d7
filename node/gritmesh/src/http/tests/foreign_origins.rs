//! Requests from foreign web pages, and requests for other hosts.

use serde_json::json;

use super::{Started, start};
use crate::config::Settings;
use crate::http::{api, router};

/// A call that adds one to a counter.
const CALL: &str = "/v1/call/counter/x/add";

/// A request to a route of the API.
pub(super) struct RouteRequest {
    pub(super) method: String,
    pub(super) path: String,
    /// Whether the route declares a body.
    pub(super) has_body: bool,
    /// Whether the request needs authorization.
    is_administrative: bool,
}

/// A request to each route that the API document describes, and one for the document itself.
pub(super) fn every_route() -> Vec<RouteRequest> {
    let document = serde_json::to_value(router::routes().into_openapi()).unwrap();
    let path = api::PATH.to_owned();
    let mut requests =
        vec![RouteRequest { method: "GET".into(), path, has_body: false, is_administrative: false }];
    for (route, item) in document["paths"].as_object().unwrap() {
        let values =
            [("{type}", "counter"), ("{id}", "x"), ("{method}", "add"), ("{name}", "x"), ("{build_id}", "x")];
        let path =
            values.into_iter().fold(route.clone(), |path, (parameter, value)| path.replace(parameter, value));
        assert!(!path.contains('{'), "{route} has a parameter without a value");
        for (method, operation) in item.as_object().unwrap() {
            let (method, path) = (method.to_uppercase(), path.clone());
            let is_administrative = operation["security"].is_array();
            let has_body = operation["requestBody"].is_object();
            requests.push(RouteRequest { method, path, has_body, is_administrative });
        }
    }
    requests
}

async fn named() -> Started {
    let node = start(|builder| {
        let http_hosts = vec!["mesh.example.org".parse().unwrap()];
        let settings = Settings { http_hosts, ..builder.current().clone() };
        builder.settings(settings)
    })
    .await;
    node.ready().await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_of_other_sites_are_refused_on_every_route() {
    let node = named().await;
    for RouteRequest { method, path, .. } in every_route() {
        for origin in ["http://evil.net", "null"] {
            let answer = node.request(&method, &path, &[("Origin", origin)], b"");
            assert_eq!(answer.problem(), (403, "forbidden"), "{path}");
        }
    }
    // Before a page can send JSON, a browser sends this preflight request.
    let asks = [("Origin", "http://evil.net"), ("Access-Control-Request-Method", "POST")];
    assert_eq!(node.request("OPTIONS", CALL, &asks, b"").problem(), (403, "forbidden"));
    let own = [("Host", "mesh.example.org"), ("Origin", "https://mesh.example.org")];
    assert_eq!(node.request("POST", CALL, &own, b"[1]").value, json!(1), "none of the refused calls has run");
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_hosts_are_refused_on_every_route() {
    let node = named().await;
    for RouteRequest { method, path, .. } in every_route() {
        let answer = node.request(&method, &path, &[("Host", "evil.net")], b"");
        assert_eq!(answer.problem(), (421, "misdirected"), "{path}");
    }
    for host in ["localhost", "127.0.0.1:1", "[::1]", "Mesh.Example.ORG:443"] {
        assert_eq!(node.request("GET", "/livez", &[("Host", host)], b"").status, 200, "{host}");
    }
    let bare = node.raw(b"GET /livez HTTP/1.1\r\nConnection: close\r\n\r\n", b"");
    assert_eq!(bare.problem(), (400, "bad_request"));
    let old = node.raw(b"GET /livez HTTP/1.0\r\n\r\n", b"");
    assert_eq!(old.status, 200, "an old client that sends no `Host`");
    let twice = node
        .raw(b"GET /livez HTTP/1.1\r\nHost: localhost\r\nHost: evil.net\r\nConnection: close\r\n\r\n", b"");
    assert_eq!(twice.problem(), (400, "bad_request"));
    let target = "GET http://evil.net/livez HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    assert_eq!(node.raw(target.as_bytes(), b"").problem(), (400, "bad_request"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_must_be_declared_as_json() {
    let node = named().await;
    let mut requests = every_route();
    requests.retain(|request| request.method == "POST");
    for kind in ["text/plain", "application/x-www-form-urlencoded", "multipart/form-data; boundary=x"] {
        for RouteRequest { method, path, .. } in &requests {
            let answer = node.request(method, path, &[("Content-Type", kind)], b"[1]");
            assert_eq!(answer.problem(), (415, "unsupported_media_type"), "{path}");
        }
    }
    let head = "POST /v1/call/counter/x/add HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: 3\r\n\r\n";
    assert_eq!(node.raw(head.as_bytes(), b"[1]").problem(), (415, "unsupported_media_type"));
    let head = "POST /v1/call/counter/x/get HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    assert_eq!(
        node.raw(head.as_bytes(), b"").value,
        json!(0),
        "none of the refused calls has run, and an empty body needs no type"
    );
}

/// Headers of various proxies.
const PROXY_HEADERS: [&str; 24] = [
    "Forwarded",
    "X-Forwarded-For",
    "x-forwarded-proto",
    "X-Forwarded-Prefix",
    "X-Original-Forwarded-For",
    "X-Host-Forwarded-For",
    "Via",
    "X-Real-IP",
    "X-Client-IP",
    "Client-IP",
    "X-Cluster-Client-IP",
    "True-Client-IP",
    "CF-Connecting-IP",
    "CF-Connecting-IPv6",
    "Fastly-Client-IP",
    "Fly-Client-IP",
    "X-Envoy-External-Address",
    "X-Azure-ClientIP",
    "X-Azure-SocketIP",
    "X-AppEngine-User-IP",
    "X-NF-Client-Connection-IP",
    "X-Remote-IP",
    "X-Originating-IP",
    "X-ProxyUser-IP",
];

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_on_this_machine_is_not_an_operator() {
    let node = named().await;
    let mut requests = every_route();
    requests.retain(|request| request.is_administrative);
    assert!(!requests.is_empty());
    for header in PROXY_HEADERS {
        for RouteRequest { method, path, .. } in &requests {
            let answer = node.request(method, path, &[(header, "for=192.0.2.1")], b"");
            assert_eq!(answer.problem(), (401, "unauthorized"), "{header} {path}");
        }
        let call = node.request("POST", CALL, &[(header, "x")], b"[1]");
        assert_eq!(call.status, 200, "calls through a proxy are allowed");
    }
    let with_token = start(|builder| {
        let token = crate::config::SecretString::new("t0ken");
        let settings = Settings { token, ..builder.current().clone() };
        builder.settings(settings)
    })
    .await;
    let headers = [("Via", "1.1 proxy"), ("Authorization", "Bearer t0ken")];
    let answer = with_token.request("GET", "/v1/node/dead-letters", &headers, b"");
    assert_eq!(answer.value, json!([]), "the token is accepted through a proxy");
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_headers_and_parameters_are_refused() {
    let node = named().await;
    let call = "/v1/call/counter/twice/add";
    for (name, value) in [
        ("X-Tenant", "default"),
        ("X-Deadline", "5s"),
        ("Idempotency-Key", "k"),
        ("Authorization", "Bearer x"),
        ("Content-Type", "application/json"),
        ("Origin", "http://localhost"),
        ("Host", "localhost"),
    ] {
        let answer = node.request("POST", call, &[(name, value), (name, value)], b"[1]");
        assert_eq!(answer.problem(), (400, "bad_request"), "{name}");
    }
    let tenants = [("X-Tenant", "acme"), ("X-Tenant", "other")];
    assert_eq!(node.request("POST", call, &tenants, b"[1]").problem(), (400, "bad_request"));
    for query in ["timeout=5s&timeout=5s", "timeout=5s&timeout=6s", "timeout=5s&time%6Fut=6s"] {
        assert_eq!(node.post(&format!("{call}?{query}"), "[1]").problem(), (400, "bad_request"), "{query}");
    }
    assert_eq!(node.get("/v1/actors?type=a&type=b").problem(), (400, "bad_request"));
    assert_eq!(node.get("/v1/actors/account/x/log?limit=1&limit=2").problem(), (400, "bad_request"));
    let order = r#"{"reason": "a", "reason": "b"}"#;
    assert_eq!(node.post("/v1/actors/account/x/pause", order).problem(), (400, "bad_request"));
    assert_eq!(node.post(call, "[1]").value, json!(1), "none of the refused calls has run");
}
