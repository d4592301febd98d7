//! The limits on requests, and the behaviour beyond them.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::json;

use super::{start, start_ready, until};
use crate::config::{Limits, Settings};
use crate::http::BODY_BYTES_MAX;

#[tokio::test(flavor = "multi_thread")]
async fn unknown_paths_and_methods_get_problem_documents() {
    let node = start_ready().await;
    for path in ["/", "/v1", "/v1/call", "/v1/call/a/b/c/d", "/v2/cluster", "/%00"] {
        assert_eq!(node.post(path, "").problem(), (404, "not_found"), "{path}");
    }
    for (method, path) in [("GET", "/v1/call/counter/a/add"), ("PUT", "/v1/cluster"), ("DELETE", "/livez")] {
        assert_eq!(node.request(method, path, &[], b"").problem(), (405, "method_not_allowed"), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_body_is_refused_and_the_largest_is_not() {
    let node = start_ready().await;
    let largest = format!("\"{}\"", "x".repeat(BODY_BYTES_MAX - 2));
    let answer = node.post("/v1/call/echo/x/echo", &largest);
    assert_eq!(answer.value.as_str().map(str::len), Some(BODY_BYTES_MAX - 2));
    let head = format!(
        "POST /v1/call/echo/x/echo HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        BODY_BYTES_MAX + 1
    );
    // The node refuses the request because of its announced length, before the body arrives.
    let refused = node.raw(head.as_bytes(), b"\"");
    assert_eq!(refused.problem(), (413, "payload_too_large"));
    assert_eq!(refused.value["limit_bytes"], BODY_BYTES_MAX);
    let head = "POST /v1/call/echo/x/echo HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n";
    let chunk = vec![b'1'; BODY_BYTES_MAX + 1];
    let body = [format!("{:x}\r\n", chunk.len()).as_bytes(), &chunk, b"\r\n0\r\n\r\n"].concat();
    assert_eq!(node.raw(head.as_bytes(), &body).problem(), (413, "payload_too_large"));
    assert_eq!(node.get("/livez").status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_http_does_not_harm_the_node() {
    let node = start_ready().await;
    let garbage: [&[u8]; 4] =
        [b"\0\xff\xfe garbage \r\n\r\n", b"GET\r\n\r\n", b"POST / HTTP/9.9\r\n\r\n", &[b'A'; 100_000]];
    for head in garbage {
        let status = node.raw(head, b"").status;
        assert!((status == 0 || (400..500).contains(&status)), "{status}");
    }
    // The connection closes in the middle of a body.
    let mut stream = TcpStream::connect(node.node.http_address().unwrap()).unwrap();
    stream
        .write_all(b"POST /v1/call/counter/a/add HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 100\r\n\r\n12")
        .unwrap();
    drop(stream);
    assert_eq!(node.post("/v1/call/counter/a/get", "").value, json!(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_node_refuses_calls_and_still_shows_its_health() {
    let limits = Limits { http_requests: 1, ..Limits::default() };
    let node = start(|builder| {
        let settings = Settings { limits, ..builder.current().clone() };
        builder.settings(settings)
    })
    .await;
    node.ready().await;
    std::thread::scope(|scope| {
        // The requests below may take the only permit first, so the slow call is repeated.
        let slow = scope.spawn(|| while node.post("/v1/call/trouble/a/sleep", "2000").status != 200 {});
        let deadline = Instant::now() + Duration::from_secs(20);
        let refused = loop {
            assert!(Instant::now() < deadline, "the slow call never got the only permit");
            let answer = node.post("/v1/call/counter/a/get", "");
            if answer.status != 200 {
                break answer;
            }
        };
        assert_eq!(refused.problem(), (503, "busy"));
        for path in ["/livez", "/readyz", "/metrics", "/v1/cluster", "/v1/actors"] {
            assert_eq!(node.get(path).status, 200, "{path}");
        }
        slow.join().unwrap();
    });
    assert_eq!(node.post("/v1/call/counter/a/get", "").status, 200);
}

/// Opens more incomplete requests than one address may have, and more than may run at once.
#[tokio::test(flavor = "multi_thread")]
async fn incomplete_bodies_do_not_block_other_requests() {
    let limits = Limits { http_requests: 64, ..Limits::default() };
    let node = start(|builder| {
        let settings = Settings { limits, ..builder.current().clone() };
        builder.settings(settings)
    })
    .await;
    node.ready().await;
    let head = "POST /v1/call/counter/slow/add HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
                Content-Length: 300\r\n\r\n[";
    let slow = || {
        let mut stream = TcpStream::connect(node.node.http_address().unwrap()).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        stream.write_all(head.as_bytes()).unwrap();
        stream
    };
    let waiting: Vec<TcpStream> = (0..300).map(|_| slow()).collect();
    for id in 0..20 {
        assert_eq!(node.post(&format!("/v1/call/counter/{id}/add"), "[1]").value, json!(1));
    }
    let order = json!({ "reason": "the body has arrived" }).to_string();
    assert_eq!(node.post("/v1/actors/counter/slow/pause", &order).status, 200);
    assert_eq!(node.get("/v1/cluster").status, 200);
    // Some requests were evicted, and got an answer long before the timeout of a body. The first connection need not
    // be among them, because the node's threads read the connections in any order.
    until("no request was answered", || waiting.iter().any(has_answer)).await;
    let mut text = String::new();
    waiting.into_iter().find(has_answer).unwrap().read_to_string(&mut text).unwrap();
    assert!(text.starts_with("HTTP/1.1 408") && text.contains("request_timeout"), "{text}");
    assert!(text.contains("too many requests had incomplete bodies"), "{text}");
}

fn has_answer(stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    let is_readable = stream.peek(&mut [0]).is_ok();
    stream.set_nonblocking(false).unwrap();
    is_readable
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_node_answers_accepted_requests() {
    let node = start_ready().await;
    let mut stream = TcpStream::connect(node.node.http_address().unwrap()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let body = "POST /v1/call/trouble/a/sleep HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 3\r\n\r\n500";
    stream.write_all(body.as_bytes()).unwrap();
    until("the call never arrived", || node.node.inner_metrics().contains("gritmesh_actors 1")).await;
    let started = Instant::now();
    node.node.shutdown().await;
    assert!(started.elapsed() < Duration::from_secs(15), "{:?}", started.elapsed());
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    assert!(text.starts_with("HTTP/1.1 200") && text.ends_with("500"), "{text}");
    assert!(TcpStream::connect(node.node.http_address().unwrap()).is_err());
    node.node.shutdown().await;
}
