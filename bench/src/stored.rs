//! Measures interactive operator commands in a cluster with many stored actors: the lists of actors and
//! of stuck work, and the replay of dead letters.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use gritmesh::samples::Counter;
use serde_json::Value;

use crate::cluster::{self, Cluster};
use crate::figures::Figures;
use crate::load;
use crate::retries::retried;

const NODES: usize = 3;
/// The number of callers that fill the cluster.
const CALLERS: usize = 256;
/// The number of runs of each list command.
const LISTS: usize = 21;
/// The number of actors on the first page of a list of actors.
const PAGE: usize = 100;
const LETTERS: usize = 10_000;
/// The number of accounts that get the dead letters. Each account gets only a hundred letters, because an actor keeps
/// at most 500 dead letters of messages from outside.
const ACCOUNTS: usize = 100;
const SENDERS: usize = 16;
/// A condition that a tenth of the counters meet.
const WHERE: &str = "state.total > 0 && id.endsWith('7')";
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

/// Figures and the values that they must stay below.
pub(crate) const GOALS: [(&str, f64); 3] =
    [("stored_first_page", 50.0), ("stored_stuck", 500.0), ("stored_replay", 30.0)];

pub(crate) fn measure(actors: usize) -> Result<Figures> {
    let actors = actors.next_multiple_of(CALLERS);
    let binary = cluster::stock_binary(None)?;
    let cluster = Cluster::start(&binary, NODES)?;
    cluster.settle()?;
    let mut figures = Figures::default();
    figures.add("stored_actors", "actors", actors as f64);
    figures.add("stored_filled", "actors/s", load::runtime()?.block_on(fill(&cluster, actors))?);
    eprintln!("{actors} actors are stored");
    until(&format!("{actors} counters are listed"), || Ok(counters(&cluster)? == actors))?;
    make_letters(&cluster)?;

    let operator = Operator { binary, node: format!("127.0.0.1:{}", cluster.http_port(0)) };
    for _ in 0..LISTS {
        let (page, took) = operator.ask(&["actor", "ls", "--stored"])?;
        ensure!(count(&page, "actors") == PAGE, "the first page is not full: {page}");
        figures.add("stored_first_page", "ms", took.as_secs_f64() * 1000.0);
        let (found, took) =
            operator.ask(&["actor", "ls", "--stored", "--type", "counter", "--where", WHERE])?;
        ensure!(count(&found, "actors") == PAGE, "the first page of a search is not full: {found}");
        figures.add("stored_search", "ms", took.as_secs_f64() * 1000.0);
        let (stuck, took) = operator.ask(&["stuck"])?;
        ensure!(stuck["total"] == LETTERS, "not all letters are listed: {}", stuck["total"]);
        figures.add("stored_stuck", "ms", took.as_secs_f64() * 1000.0);
    }
    replay(&mut figures, &cluster, &operator)?;
    Ok(figures)
}

/// Calls each counter once, so that it commits one step. Returns the steps per second.
async fn fill(cluster: &Cluster, actors: usize) -> Result<f64> {
    let client = cluster.client().await?;
    let caller = client.clone();
    let filled = load::run(CALLERS, actors, move |_, number| {
        let counter = caller.actor::<Counter>(&format!("c{number}"));
        async move { Ok(retried(|| async { counter.add(1).await }).await.map(drop)?) }
    });
    let per_second = filled.await?.per_second;
    // Without a shutdown, the other nodes would wait for an answer from this client, which would delay every
    // list.
    client.shutdown().await;
    Ok(per_second)
}

/// The number of stored counters, from all pages of the list.
fn counters(cluster: &Cluster) -> Result<usize> {
    let (mut counters, mut after) = (0, String::new());
    loop {
        let page = cluster.get(0, &format!("/v1/stored?type=counter&limit=10000{after}"))?;
        counters += count(&page, "actors");
        match page["next"].as_str() {
            Some(next) => after = format!("&after={next}"),
            None => return Ok(counters),
        }
    }
}

/// Creates dead letters: sends messages that withdraw money. The accounts are empty, so they refuse the messages.
fn make_letters(cluster: &Cluster) -> Result<()> {
    let send = |sender: usize| {
        for letter in (sender..LETTERS).step_by(SENDERS) {
            cluster.post(0, &format!("/v1/send/account/a{}/withdraw", letter % ACCOUNTS), "[1]")?;
        }
        anyhow::Ok(())
    };
    std::thread::scope(|scope| {
        let senders: Vec<_> = (0..SENDERS).map(|sender| scope.spawn(move || send(sender))).collect();
        senders.into_iter().try_for_each(|sender| sender.join().expect("no sender panics"))
    })?;
    until("all messages are dead letters", || {
        Ok(cluster.get(0, "/v1/stuck?kind=letter&limit=1")?["total"] == LETTERS)
    })
}

/// Deposits enough money for the refused withdrawals in each account, and then replays all dead letters. Each
/// message must run once.
fn replay(figures: &mut Figures, cluster: &Cluster, operator: &Operator) -> Result<()> {
    let each = LETTERS / ACCOUNTS;
    for account in 0..ACCOUNTS {
        cluster.post(0, &format!("/v1/call/account/a{account}/deposit"), &format!("[{each}]"))?;
    }
    let (replayed, took) = operator.ask(&["stuck", "replay", "--limit", &LETTERS.to_string()])?;
    ensure!(replayed["done"] == LETTERS, "not all letters were replayed: {replayed}");
    figures.add("stored_letters", "letters", LETTERS as f64);
    figures.add("stored_replay", "s", took.as_secs_f64());
    for account in 0..ACCOUNTS {
        let balance = cluster.post(0, &format!("/v1/call/account/a{account}/balance"), "[]")?;
        ensure!(balance == 0, "account/a{account} has {balance} instead of 0 after {each} letters");
    }
    Ok(())
}

/// Runs commands of the `gritmesh` binary.
struct Operator {
    binary: PathBuf,
    /// The HTTP address of the node that answers.
    node: String,
}

impl Operator {
    /// Runs a command. Returns its output, and how long its process ran.
    fn ask(&self, command: &[&str]) -> Result<(Value, Duration)> {
        let started = Instant::now();
        let ran =
            Command::new(&self.binary).args(command).args(["-o", "json", "--node", &self.node]).output()?;
        let took = started.elapsed();
        let errors = String::from_utf8_lossy(&ran.stderr);
        ensure!(ran.status.success(), "`gritmesh {}` failed: {errors}", command.join(" "));
        let output = serde_json::from_slice(&ran.stdout).with_context(|| command.join(" "))?;
        Ok((output, took))
    }
}

/// The length of a list in a document, or 0 if the list is missing.
fn count(document: &Value, list: &str) -> usize {
    document[list].as_array().map_or(0, Vec::len)
}

fn until(what: &str, is_so: impl Fn() -> Result<bool>) -> Result<()> {
    let started = Instant::now();
    while !is_so()? {
        ensure!(started.elapsed() < TIMEOUT, "after {TIMEOUT:?} this is not so: {what}");
        std::thread::sleep(POLL);
    }
    Ok(())
}
