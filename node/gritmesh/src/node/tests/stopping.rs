//! Tests of how long the phases of a graceful stop may take.

use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::{PATIENCE, Reports, builder, start};
use crate::Node;
use crate::config::{Settings, Timeouts};
use crate::node::stop_plan::StopPlan;

/// The head of a call that gets no answer before its timeout. Its body has two bytes.
const WAIT: &str = "POST /v1/call/worker/a/wait HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
                    Content-Length: 2\r\n\r\n";

async fn send(node: &Node, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(node.http_address().unwrap()).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closing_server_waits_for_running_calls_but_not_for_slow_clients() {
    let (reports, mut reported): (Reports, _) = mpsc::channel(2);
    let data = TempDir::new().unwrap();
    let builder = builder(&data).http("127.0.0.1:0").call_timeout(Duration::from_millis(1500));
    let node = start(builder.provide(Arc::new(reports))).await;
    let _idle = send(&node, "").await;
    let _without_body = send(&node, WAIT).await;
    let mut calling = send(&node, &format!("{WAIT}[]")).await;
    assert_eq!(timeout(PATIENCE, reported.recv()).await, Ok(Some("began")));

    let web = node.inner.web.as_ref().unwrap();
    let closing = web.close(Duration::ZERO, PATIENCE, Instant::now() + PATIENCE);
    // The request without a body would end by itself only after 30 s.
    timeout(PATIENCE / 2, closing).await.expect("the server closes soon after the call has ended");
    let mut answer = String::new();
    calling.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 504"), "{answer}");
    node.shutdown().await;
    assert_eq!(timeout(PATIENCE, reported.recv()).await, Ok(Some("ended")));
}

#[test]
fn each_phase_leaves_time_for_the_later_ones() {
    let ends = |times: [u64; 3]| {
        let [lame_duck, drain, shutdown] = times.map(Duration::from_secs);
        let plan = StopPlan::new(&Timeouts { lame_duck, drain, shutdown, ..Timeouts::default() }, true);
        [plan.lame_duck_end, plan.requests_end, plan.handover_end].map(|end| end.as_secs())
    };
    assert_eq!(ends([5, 10, 60]), [5, 45, 55], "the defaults leave a call its whole timeout");
    assert_eq!(ends([120, 10, 60]), [40, 45, 55]);
    assert_eq!(ends([5, 120, 60]), [5, 35, 55]);
    assert_eq!(ends([120, 120, 30]), [14, 17, 27]);
    assert_eq!(ends([120, 10, 180]), [120, 165, 175]);
    assert_eq!(ends([0, 0, 60]), [0, 55, 55]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_other_members_keeps_no_time_for_a_handover() {
    let (reports, mut reported): (Reports, _) = mpsc::channel(2);
    let data = TempDir::new().unwrap();
    let builder = builder(&data).http("127.0.0.1:0");
    let timeouts = Timeouts { shutdown: Duration::from_secs(1), ..Timeouts::default() };
    let settings = Settings { timeouts, ..builder.current().clone() };
    let node = start(builder.settings(settings).provide(Arc::new(reports))).await;
    let _calling = send(&node, &format!("{WAIT}[]")).await;
    assert_eq!(timeout(PATIENCE, reported.recv()).await, Ok(Some("began")));

    let started = Instant::now();
    node.shutdown().await;
    // The call gets all the time except the tenth for the departure.
    assert!(started.elapsed() >= Duration::from_millis(900), "{:?}", started.elapsed());
    assert_eq!(timeout(PATIENCE, reported.recv()).await, Ok(Some("ended")));
}
