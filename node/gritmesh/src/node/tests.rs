//! Tests of the start and the end of a node inside another program, whose runtime outlives the node.

mod forgetting;
mod stopping;

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tempfile::TempDir;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{interval, timeout};

use crate::{Context, Node, NodeBuilder, actor, handlers};

/// Only a failing test waits this long.
const PATIENCE: Duration = Duration::from_secs(30);

#[actor(volatile)]
#[derive(Default)]
struct Worker {
    calls: u64,
}

/// Lets a test watch a handler that waits.
type Reports = mpsc::Sender<&'static str>;

/// Reports its own end.
struct Guard(Arc<Reports>);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.try_send("ended").unwrap();
    }
}

#[handlers]
impl Worker {
    fn count(&mut self) -> u64 {
        self.calls += 1;
        self.calls
    }

    async fn wait(&mut self, ctx: &mut Context<'_>) {
        let guard = Guard(ctx.resource::<Reports>().unwrap());
        guard.0.try_send("began").unwrap();
        std::future::pending::<()>().await;
    }
}

fn builder(data: &TempDir) -> NodeBuilder {
    Node::builder().data(data.path()).listen("127.0.0.1:0").without_http().register::<Worker>()
}

async fn start(builder: NodeBuilder) -> Node {
    let node = builder.start().await.unwrap();
    node.ready_within(PATIENCE).await.unwrap();
    node
}

/// Waits until the node no longer listens on its peer address.
async fn port_is_freed(address: std::net::SocketAddr) {
    let mut check = interval(Duration::from_millis(10));
    let freed = async {
        while TcpListener::bind(address).is_err() {
            check.tick().await;
        }
    };
    timeout(PATIENCE, freed).await.expect("the node closes its port");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_its_seed_says_why_it_is_not_ready() {
    let (data, silent) = (TempDir::new().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let node = builder(&data).seeds([silent.local_addr().unwrap().to_string()]).start().await.unwrap();
    let error = node.ready_within(Duration::from_millis(50)).await.unwrap_err();
    assert!(!error.waits_for.is_empty(), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_may_shut_down_its_own_node() {
    let data = TempDir::new().unwrap();
    let node = start(builder(&data)).await;
    let (alive, ended) = oneshot::channel::<()>();
    node.spawn({
        let node = node.clone();
        async move {
            let _alive = alive;
            node.shutdown().await;
            std::future::pending::<()>().await;
        }
    });
    timeout(PATIENCE, ended).await.expect("the shutdown ends the task").unwrap_err();
    node.shutdown().await;
    // Only a complete shutdown frees the data directory.
    start(builder(&data)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_continues_if_nobody_waits_for_it() {
    let data = TempDir::new().unwrap();
    let node = start(builder(&data).http("127.0.0.1:0")).await;
    assert_eq!(node.shutdown().now_or_never(), None);
    port_is_freed(node.peer_address()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thread_without_a_runtime_may_begin_the_shutdown() {
    let data = TempDir::new().unwrap();
    let node = start(builder(&data)).await;
    std::thread::scope(|scope| scope.spawn(|| node.shutdown().now_or_never()).join().unwrap());
    port_is_freed(node.peer_address()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_hangs_does_not_block_the_shutdown() {
    use gritmesh_runtime::{Batch, Disk};

    let data = TempDir::new().unwrap();
    let node = start(builder(&data)).await;
    let ((entered, hangs), (release, released)) =
        (oneshot::channel(), std::sync::mpsc::sync_channel::<()>(0));
    let hang = Box::new(move |_| {
        entered.send(()).unwrap();
        released.recv_timeout(PATIENCE).unwrap();
    });
    node.inner.disk.write(Batch::synced(Vec::new()).into(), hang);
    hangs.await.unwrap();
    node.inner.abort();
    node.inner.close_disk(tokio::time::Instant::now() + Duration::from_millis(50)).await;
    drop(node);
    release.send(()).expect("the node has ended while its disk still hung");
    // The database aborts the process if it still closes while the test ends.
    let mut check = interval(Duration::from_millis(10));
    let next = async {
        loop {
            check.tick().await;
            if let Ok(node) = builder(&data).start().await {
                return node;
            }
        }
    };
    timeout(PATIENCE, next).await.expect("the disk is closed when it no longer hangs").shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_node_ends_although_a_reference_remains() {
    let data = TempDir::new().unwrap();
    let node = start(builder(&data)).await;
    let (worker, address) = (node.actor::<Worker>("a"), node.peer_address());
    for calls in 1..=3 {
        assert_eq!(worker.count().await, Ok(calls));
    }
    drop(node);
    port_is_freed(address).await;
    assert!(worker.count().await.unwrap_err().is_not_executed());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_handler_ends_with_its_node() {
    let (reports, mut reported): (Reports, _) = mpsc::channel(2);
    let data = TempDir::new().unwrap();
    let node = start(builder(&data).provide(Arc::new(reports))).await;
    node.actor::<Worker>("a").wait().send().unwrap();
    assert_eq!(reported.recv().await, Some("began"));
    node.shutdown().await;
    assert_eq!(timeout(PATIENCE, reported.recv()).await, Ok(Some("ended")));
}
