//! Updates three real nodes to another build, back to the first build, and to the other build again. Meanwhile,
//! a client loads the nodes with half of the capacity of the slower build. Checks that no call fails, and that
//! every message and every reminder runs once.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use gritmesh::Node;

use crate::application::{Build, Counts, first, next};
use crate::cluster::Cluster;
use crate::figures::{Figures, percentile_us};
use crate::load;
use crate::open_loop::{self, Ended};
use crate::retries::retried;

const NODES: usize = 3;
/// The number of members: the nodes, and the client in this process.
const MEMBERS: usize = NODES + 1;
/// The builds that all nodes get, one after the other. The last build can run all messages and reminders of the
/// earlier builds, so no message or reminder may remain at the end.
const UPDATES: [Build; 3] = [Build::Next, Build::First, Build::Next];
/// The number of `Till` actors that are called. It is high enough that every shard has some. Each till
/// has its own `Journal` actor.
const TILLS: usize = 256;
/// Every eleventh call sets a reminder, and the others send messages: ten messages for each reminder.
const CALLS_PER_REMINDER: usize = 11;
/// The number of concurrent callers, and the number of calls that they make together, to measure the
/// capacity.
const CALLERS: usize = 64;
const CALLS: usize = 320 * CALLERS;
/// A call counts for the latencies around a restart if it was due within this time after the node was asked
/// to stop.
const AROUND_RESTART: Duration = Duration::from_secs(10);
/// How long messages and reminders may still run after the last call. A message that cannot run yet is
/// retried at least once a minute.
const SETTLING: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(100);
/// The maximum number of failures that the error message contains.
const NAMED: usize = 5;

/// Figures and the values that they must stay below.
pub(crate) const GOALS: [(&str, f64); 1] = [("update_restart_p99_max", 1000.0)];

/// The default load, in percent of the capacity.
pub(crate) const LOAD_PERCENT: u32 = 50;

/// Runs the update under load. The load sends at least this number of messages, and sets a tenth as many
/// reminders.
pub(crate) fn measure(messages: usize, load_percent: u32) -> Result<Figures> {
    let mut figures = Figures::default();
    let runtime = load::runtime()?;
    // In the next build, a sale sends two messages instead of one, so the builds differ in their capacity.
    let next = runtime.block_on(capacity_of_next_build())?;
    figures.add("update_capacity_next", "calls/s", next);
    let mut cluster = Cluster::start_with(NODES, || Build::First.up())?;
    let done = runtime.block_on(async {
        let client = cluster.client().await?;
        let first = capacity(&cluster, &client).await?;
        figures.add("update_capacity_first", "calls/s", first);
        let rate = first.min(next) * f64::from(load_percent) / 100.0;
        figures.add("update_load", "calls/s", rate);
        run(&mut figures, &mut cluster, &client, rate, messages).await
    });
    if done.is_err() {
        figures.print();
        eprintln!("the data and the logs of the nodes are in {}", cluster.keep().display());
    }
    done.map(|()| figures)
}

async fn run(
    figures: &mut Figures,
    cluster: &mut Cluster,
    client: &Node,
    rate: f64,
    messages: usize,
) -> Result<()> {
    let stop = Arc::new(AtomicBool::new(false));
    let caller = client.clone();
    let load = tokio::spawn(open_loop::run(rate, Arc::clone(&stop), move |number| {
        let client = caller.clone();
        // The calls with lower numbers were made to measure the capacity.
        async move { call(&client, 2 * CALLS + number).await }
    }));
    let begun = Instant::now();
    let mut restarts = Vec::new();
    for build in UPDATES {
        for node in 0..NODES {
            let stopped = Instant::now();
            cluster.restart(node, build.up()?, MEMBERS)?;
            figures.add("update_restart", "ms", stopped.elapsed().as_secs_f64() * 1000.0);
            restarts.push(stopped);
            tokio::time::sleep_until((stopped + AROUND_RESTART).into()).await;
        }
        eprintln!("all nodes run the {build:?} build");
    }
    let calls = messages.div_ceil(CALLS_PER_REMINDER - 1) * CALLS_PER_REMINDER;
    let enough = Duration::from_secs_f64(calls as f64 / rate);
    tokio::time::sleep_until((begun + enough).into()).await;
    stop.store(true, Ordering::Relaxed);
    let ended = load.await??;
    report(figures, &ended, &restarts);
    let books = Books::settled(client, &Sent::of_tills(&ended)).await?;
    figures.add("update_messages", "messages", books.messages as f64);
    figures.add("update_reminders", "reminders", books.reminders as f64);
    // A lost message ends the measurement with an error, so this figure is always 0.
    figures.add("update_lost", "messages", books.wrong.len() as f64);
    check(&ended, &books.wrong)
}

/// Starts a separate cluster in which all nodes run the next build, and measures its capacity in calls per second.
async fn capacity_of_next_build() -> Result<f64> {
    let cluster = Cluster::start_with(NODES, || Build::Next.up())?;
    let client = cluster.client().await?;
    let per_second = capacity(&cluster, &client).await;
    client.shutdown().await;
    per_second
}

/// Measures how many calls per second the nodes can sustain, including the messages that the calls cause.
async fn capacity(cluster: &Cluster, client: &Node) -> Result<f64> {
    cluster.settle()?;
    let mut per_second = 0.0;
    // The first pass activates the actors. Only the second one is a measurement.
    for round in 0..2 {
        let (caller, started) = (client.clone(), Instant::now());
        let calls = load::run(CALLERS, CALLS, move |_, number| {
            let client = caller.clone();
            async move { call(&client, round * CALLS + number).await }
        });
        calls.await?;
        while cluster.sum_of("gritmesh_messages_pending")? > 0.0 {
            ensure!(started.elapsed() < SETTLING, "the messages never arrived");
            tokio::time::sleep(POLL).await;
        }
        per_second = CALLS as f64 / started.elapsed().as_secs_f64();
    }
    Ok(per_second)
}

/// Makes one call. The number determines the actor and the method, and is the idempotency key.
async fn call(client: &Node, number: usize) -> Result<()> {
    let till = client.actor::<first::Till>(&id(number % TILLS));
    let key = format!("call {number}");
    match is_reminder(number) {
        true => retried(|| async { till.remind_later(number as u64).key(&key).await }).await?,
        false => retried(|| async { till.sell().key(&key).await }).await?,
    }
    Ok(())
}

fn id(till: usize) -> String {
    format!("t{till}")
}

fn is_reminder(number: usize) -> bool {
    number.is_multiple_of(CALLS_PER_REMINDER)
}

fn report(figures: &mut Figures, ended: &[Ended], restarts: &[Instant]) {
    let mut longest = 0.0_f64;
    for stopped in restarts {
        let around = ended.iter().filter(|call| (*stopped..*stopped + AROUND_RESTART).contains(&call.due));
        let mut latencies: Vec<u64> = around.map(|call| call.took.as_nanos() as u64).collect();
        let p99_ms = percentile_us(&mut latencies, 99) / 1000.0;
        figures.add("update_restart_p99", "ms", p99_ms);
        longest = longest.max(p99_ms);
    }
    figures.add("update_restart_p99_max", "ms", longest);
    figures.add("update_calls", "calls", ended.len() as f64);
    let failed = ended.iter().filter(|call| call.failure.is_some()).count();
    figures.add("update_failed_calls", "calls", failed as f64);
}

/// Returns an error if a call failed or a count is wrong. The error contains the first cases.
fn check(ended: &[Ended], wrong: &[String]) -> Result<()> {
    let failed: Vec<&str> = ended.iter().filter_map(|call| call.failure.as_deref()).collect();
    let named: Vec<&str> = failed.iter().copied().take(NAMED).collect();
    let miscounted: Vec<&str> = wrong.iter().map(String::as_str).take(NAMED).collect();
    ensure!(
        failed.is_empty() && wrong.is_empty(),
        "{} of {} calls failed, and {} counts are wrong:\n{}",
        failed.len(),
        ended.len(),
        wrong.len(),
        [named, miscounted].concat().join("\n")
    );
    Ok(())
}

/// The expected number of runs of a till's handlers. A failed call may have run or not, so each count is a range.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Sent {
    sales: RangeInclusive<u64>,
    reminders: RangeInclusive<u64>,
}

impl Sent {
    /// The expected counts of each till. They include the calls that measured the capacity, and the calls in `ended`.
    fn of_tills(ended: &[Ended]) -> Vec<Self> {
        let mut tills = vec![Self { sales: 0..=0, reminders: 0..=0 }; TILLS];
        let acknowledged =
            std::iter::repeat_n(true, 2 * CALLS).chain(ended.iter().map(|it| it.failure.is_none()));
        for (number, is_acknowledged) in acknowledged.enumerate() {
            let till = &mut tills[number % TILLS];
            let count = if is_reminder(number) { &mut till.reminders } else { &mut till.sales };
            *count = count.start() + u64::from(is_acknowledged)..=count.end() + 1;
        }
        tills
    }
}

/// The numbers of messages and reminders that have run, summed over all actors.
#[derive(Debug, Default)]
struct Books {
    messages: u64,
    reminders: u64,
    /// The counts that differ from what was sent.
    wrong: Vec<String>,
}

impl Books {
    /// Reads the counts repeatedly until all messages and reminders have run, or until a timeout.
    async fn settled(client: &Node, tills: &[Sent]) -> Result<Self> {
        let started = Instant::now();
        loop {
            let mut books = Self::default();
            for (till, sent) in tills.iter().enumerate() {
                books.read(client, till, sent).await?;
            }
            if books.wrong.is_empty() || started.elapsed() > SETTLING {
                return Ok(books);
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Adds the counts of a till and of the actors that get its messages.
    async fn read(&mut self, client: &Node, till: usize, sent: &Sent) -> Result<()> {
        let id = id(till);
        let (journal, receipts) = (client.actor::<next::Journal>(&id), client.actor::<next::Receipts>(&id));
        let till = client.actor::<next::Till>(&id);
        let counts: Counts = retried(|| async { till.counts().await }).await?;
        let lines = retried(|| async { journal.lines().await }).await?;
        let printed = retried(|| async { receipts.printed().await }).await?;
        self.messages += lines + printed;
        self.reminders += counts.reminded;
        let rows = [
            ("sales", counts.sales, sent.sales.clone()),
            ("messages to the journal", lines, counts.sales..=counts.sales),
            ("messages to the receipts", printed, counts.receipts..=counts.receipts),
            ("calls for a reminder", counts.reminders, sent.reminders.clone()),
            ("reminders", counts.reminded, counts.reminders..=counts.reminders),
        ];
        let wrong = rows.iter().filter(|(_, ran, sent)| !sent.contains(ran));
        self.wrong
            .extend(wrong.map(|(what, ran, sent)| format!("till/{id}: {sent:?} {what}, and {ran} ran")));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(failure: Option<&str>) -> Ended {
        let failure = failure.map(str::to_owned);
        Ended { due: Instant::now(), took: Duration::ZERO, failure }
    }

    #[test]
    fn failed_calls_and_wrong_counts_are_named() {
        assert!(check(&[ended(None)], &[]).is_ok());
        let failed = check(&[ended(None), ended(Some("no leader"))], &[]).unwrap_err().to_string();
        assert_eq!(failed, "1 of 2 calls failed, and 0 counts are wrong:\nno leader");
        let lost = check(&[ended(None)], &["till/t1: 5 reminders, and 4 ran".to_owned()]).unwrap_err();
        assert!(lost.to_string().ends_with("till/t1: 5 reminders, and 4 ran"), "{lost}");
    }

    #[test]
    fn only_a_failed_call_may_be_missing_from_a_count() {
        let (till, before) = (2 * CALLS % TILLS, Sent::of_tills(&[]));
        assert!(!is_reminder(2 * CALLS));
        let sales = *before[till].sales.end();
        assert_eq!(before[till].sales, sales..=sales);
        assert_eq!(Sent::of_tills(&[ended(None)])[till].sales, sales + 1..=sales + 1);
        assert_eq!(Sent::of_tills(&[ended(Some("timeout"))])[till].sales, sales..=sales + 1);
    }

    #[test]
    fn every_till_gets_calls_of_both_kinds() {
        let calls = TILLS * CALLS_PER_REMINDER;
        for till in 0..TILLS {
            let reminders = (till..calls).step_by(TILLS).filter(|number| is_reminder(*number)).count();
            assert_eq!(reminders, 1, "till {till}");
        }
    }
}
