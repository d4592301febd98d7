//! An actor forgets its quiet peers on nodes with real databases and sockets. The nodes run in this process, because no
//! setting makes the limits of forgetting small.

use std::fmt::Debug;
use std::time::Duration;

use gritmesh_core::admin::ActorQuery;
use gritmesh_core::{NodeOptions, StateStatus};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::time::{Instant, interval};

use super::PATIENCE;
use crate::address::NO_HTTP;
use crate::config::Settings;
use crate::{ActorAddress, CallError, Context, Node, Registry, actor, handlers, start};

/// The number of shops. The depot has two entries for each of them.
const SHOPS: u64 = 12;

/// An actor forgets its quiet peers if it has more entries than this. So the depot does, and no shop does.
const ENTRIES_MAX: u64 = 2;

/// Records each order that it gets, and confirms it.
#[actor]
#[derive(Default, Serialize, Deserialize)]
struct Depot {
    orders: Vec<(u64, u64)>,
}

#[handlers]
impl Depot {
    fn take_order(&mut self, shop: u64, round: u64, ctx: &mut Context<'_>) -> Result<(), CallError> {
        self.orders.push((round, shop));
        ctx.actor::<Shop>(&shop.to_string()).confirm(round).send()
    }

    #[query]
    fn orders(&self) -> Vec<(u64, u64)> {
        self.orders.clone()
    }
}

/// Sends one order in each round, and records each confirmation that it gets.
#[actor]
#[derive(Default, Serialize, Deserialize)]
struct Shop {
    round: u64,
    confirmed: Vec<u64>,
}

#[handlers]
impl Shop {
    /// A repeated call sends nothing, so the test can retry it.
    fn order(&mut self, shop: u64, round: u64, ctx: &mut Context<'_>) -> Result<(), CallError> {
        if std::mem::replace(&mut self.round, round) == round {
            return Ok(());
        }
        ctx.actor::<Depot>("d").take_order(shop, round).send()
    }

    fn confirm(&mut self, round: u64) {
        self.confirmed.push(round);
    }

    #[query]
    fn confirmed(&self) -> Vec<u64> {
        self.confirmed.clone()
    }
}

fn forget_soon(options: &mut NodeOptions) {
    options.limits.cut.look_every = Duration::from_millis(100);
    let limits = &mut options.limits.shard.forgetting;
    (limits.peers, limits.steps, limits.portion) = (ENTRIES_MAX, 0, 5);
    limits.quiet = Duration::from_millis(300);
}

fn depot() -> ActorAddress {
    "depot/d".parse().unwrap()
}

/// Repeats an attempt until it succeeds. Panics with its last error when the time is over.
async fn until<T, E: Debug>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    let (end, mut check) = (Instant::now() + PATIENCE, interval(Duration::from_millis(20)));
    loop {
        check.tick().await;
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < end, "this did not happen: {what}: {error:?}"),
        }
    }
}

/// Starts a node whose seeds are the `others`. It retries, because a crashed node frees its port a little later.
async fn start_node(data: &TempDir, listen: &str, others: &[Node]) -> Node {
    let settings = Settings {
        data: data.path().to_owned(),
        listen: listen.into(),
        http: NO_HTTP.into(),
        seeds: others.iter().map(|node| node.peer_address().to_string()).collect(),
        shards: 4,
        ..Settings::default()
    };
    let mut types = Registry::new().with::<Depot>().with::<Shop>();
    types.set_default_version();
    let node = until("the node starts", async || {
        let files = start::shares(None).unwrap();
        Box::pin(start::start(settings.clone(), types.clone(), files, forget_soon)).await
    })
    .await;
    node.ready_within(PATIENCE).await.unwrap();
    node
}

/// Crashes the node that leads the depot, and starts it again on its data.
async fn crash_leader(nodes: &mut Vec<Node>, data: &mut Vec<TempDir>) {
    let leader = until("the depot has a leader", async || nodes[0].locate(&depot()).ok_or(())).await;
    let index = nodes.iter().position(|node| node.info().name == leader.name).unwrap();
    let (crashed, folder) = (nodes.remove(index), data.remove(index));
    let listen = crashed.peer_address().to_string();
    // A node that is dropped hands nothing over, and tells no other node.
    drop(crashed);
    let restarted = start_node(&folder, &listen, nodes).await;
    nodes.push(restarted);
    data.push(folder);
}

async fn order(node: &Node, shop: u64, round: u64) {
    until("the shop orders", async || node.actor::<Shop>(&shop.to_string()).order(shop, round).await).await;
}

/// Waits until the depot has got the orders of all rounds so far, and has forgotten nearly all shops afterwards.
async fn until_forgotten(node: &Node, rounds: u64) {
    until("the depot forgets the shops", async || {
        let (address, query) = (depot(), ActorQuery::Show { step: None });
        let shown = node.inner.core.ask_about::<StateStatus>(&address, query, None).await;
        let shown = shown.map_err(|failure| format!("{failure:?}"))?;
        let orders = shown.state["orders"].as_array().map_or(0, Vec::len) as u64;
        let is_done = orders >= rounds * SHOPS && shown.senders + shown.receivers <= ENTRIES_MAX;
        if is_done { Ok(()) } else { Err(format!("{shown:?}")) }
    })
    .await;
}

/// Checks that each order and each confirmation of all rounds so far has taken effect exactly once.
async fn assert_once(node: &Node, rounds: u64) {
    let mut orders = until("the depot answers", async || node.actor::<Depot>("d").orders().await).await;
    orders.sort_unstable();
    let expected: Vec<_> = (1..=rounds).flat_map(|round| (0..SHOPS).map(move |shop| (round, shop))).collect();
    assert_eq!(orders, expected);
    let expected: Vec<u64> = (1..=rounds).collect();
    for shop in 0..SHOPS {
        until("the shop has each confirmation once", async || {
            match node.actor::<Shop>(&shop.to_string()).confirmed().await {
                Ok(confirmed) if confirmed == expected => Ok(()),
                other => Err(format!("shop {shop}: {other:?}")),
            }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_of_forgotten_peers_take_effect_once_after_a_crash() {
    let mut data: Vec<TempDir> = (0..3).map(|_| TempDir::new().unwrap()).collect();
    let mut nodes = Vec::new();
    for folder in &data {
        let node = start_node(folder, "127.0.0.1:0", &nodes).await;
        nodes.push(node);
    }
    for round in 1..=2 {
        for shop in 0..SHOPS {
            // Half of the forgotten shops return just before the crash, so their messages may be repeated after it.
            if (round, shop) == (2, SHOPS / 2) {
                crash_leader(&mut nodes, &mut data).await;
            }
            order(&nodes[0], shop, round).await;
        }
        until_forgotten(&nodes[0], round).await;
        assert_once(&nodes[0], round).await;
    }
}
