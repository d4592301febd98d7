//! The mixed load: changes with and without an idempotency key, transfers between accounts, and reads.
//!
//! Of ten calls, three add to a counter, three do so with a key, two transfer money, and two read. A transfer
//! makes two steps, one for each account, and a read makes none. So on average, each call makes one step.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use gritmesh::samples::{Account, AccountRef, Counter, CounterRef};
use gritmesh_core::Node;

use crate::load;
use crate::retries::retried;

/// The number of counters, and of accounts. They are distributed over all shards.
const ACTORS: usize = 1024;
/// The greatest number of accounts to which one account can pay.
pub(crate) const ALL_PAYEES: usize = ACTORS - 1;
/// The money that each account gets. It is enough for all transfers.
const DEPOSIT: u64 = 1_000_000;
/// The number of callers that activate the actors.
const CALLERS: usize = 64;
/// The length of the repeating pattern that decides the kind of each call.
const KINDS: usize = 10;
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

/// The actors that the load calls.
pub(crate) struct MixedLoad {
    counters: Vec<CounterRef>,
    accounts: Vec<AccountRef>,
    payees: usize,
}

impl MixedLoad {
    /// Activates all actors through this node, and gives each account its money. Each account then pays `payees` others
    /// in turn.
    pub(crate) async fn start(node: &Node, payees: usize) -> Result<Arc<Self>> {
        let counters = (0..ACTORS).map(|number| node.actor::<Counter>(&format!("c{number}"))).collect();
        let accounts = (0..ACTORS).map(|number| node.actor::<Account>(&account(number))).collect();
        let load = Arc::new(Self { counters, accounts, payees });
        let opened = Arc::clone(&load);
        load::run(CALLERS, ACTORS, move |_, number| {
            let load = Arc::clone(&opened);
            async move { load.open(number).await }
        })
        .await?;
        Ok(load)
    }

    async fn open(&self, number: usize) -> Result<()> {
        let (counter, account) = (&self.counters[number], &self.accounts[number]);
        retried(|| async { counter.add(1).await }).await?;
        retried(|| async { account.deposit(DEPOSIT).await }).await?;
        Ok(())
    }

    /// Makes the call with this sequence number. `number` determines the actor, the method and the idempotency key, so
    /// each number must be used only once.
    pub(crate) async fn call(&self, number: usize) -> Result<()> {
        let round = number / KINDS;
        let (from, to) = transfer(round, self.payees);
        let (counter, account) = (&self.counters[from], &self.accounts[from]);
        match number % KINDS {
            0..=2 => retried(|| async { counter.add(1).await }).await.map(drop)?,
            3..=5 => {
                let key = format!("call {number}");
                retried(|| async { counter.add(1).key(&key).await }).await.map(drop)?;
            }
            6 | 7 => retried(|| async { account.transfer(self::account(to), 1).await }).await.map(drop)?,
            8 => retried(|| async { counter.get().await }).await.map(drop)?,
            _ => retried(|| async { account.balance().await }).await.map(drop)?,
        }
        Ok(())
    }

    /// Waits until all transfers have arrived. The balances then add up to the deposited money again.
    pub(crate) async fn settled(&self) -> Result<()> {
        let started = Instant::now();
        loop {
            let mut money = 0;
            for account in &self.accounts {
                money += retried(|| async { account.balance().await }).await?;
            }
            let all = ACTORS as u64 * DEPOSIT;
            if money == all {
                return Ok(());
            }
            ensure!(started.elapsed() < TIMEOUT, "the accounts have {money} instead of {all}");
            tokio::time::sleep(POLL).await;
        }
    }
}

/// The number of steps that the call with the sequence number `number` makes.
pub(crate) const fn steps(number: usize) -> usize {
    match number % KINDS {
        0..=5 => 1,
        6 | 7 => 2,
        _ => 0,
    }
}

fn account(number: usize) -> String {
    format!("a{number}")
}

/// The accounts of a transfer: the one that pays, and the one that gets the money.
const fn transfer(round: usize, payees: usize) -> (usize, usize) {
    let (from, distance) = (round % ACTORS, 1 + round / ACTORS % payees);
    (from, (from + distance) % ACTORS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_makes_one_step_on_average() {
        assert_eq!((0..KINDS).map(steps).sum::<usize>(), KINDS);
    }

    #[test]
    fn no_account_pays_itself() {
        assert!(
            (0..3 * ACTORS * ACTORS)
                .map(|round| transfer(round, ALL_PAYEES))
                .all(|(from, to)| from != to && to < ACTORS)
        );
    }
}
