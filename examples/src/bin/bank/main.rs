//! A bank whose books must balance: random transfers between durable accounts, while nodes fail.
//!
//! The accounts are the `account` actors that the stock binary also hosts, so `bank run` works against any
//! stock cluster. A transfer takes money from one account and sends it to another in one step. Each transfer
//! has its own idempotency key. The client retries the transfer with this key, through the next node, until
//! there is an answer. So each transfer takes place once, even if nodes fail.
//!
//! Start a cluster of two nodes, in two terminals:
//!
//! ```sh
//! cargo run --bin bank -- up --data bank-1 --listen 127.0.0.1:7946 --http 127.0.0.1:8080
//! cargo run --bin bank -- up --data bank-2 --listen 127.0.0.1:7947 --http 127.0.0.1:8081 --seeds 127.0.0.1:7946
//! ```
//!
//! Start the customers in a third terminal. Kill and restart any nodes while they run, even all of them:
//!
//! ```sh
//! cargo run --bin bank -- run --nodes 127.0.0.1:8080,127.0.0.1:8081 --accounts 20 --seconds 2 --clients 4
//! ```

mod audit;
mod customer;
mod http_client;

use std::io::Write;
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::{ArgMatches, Args, Command, FromArgMatches};
use gritmesh::cli::{App, Extra};

use customer::{Customer, Tally};
use http_client::HttpClient;

/// The initial balance of every account. It covers most transfers, but is low enough that some are refused.
const DEPOSIT: u64 = 1000;

/// Deposits money, transfers it at random through all nodes, and checks that none was lost or made.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
The exit code is 0 if the books balance. It is 1 if they do not, or if the cluster does not answer in time.

Examples:
  bank run --nodes 127.0.0.1:8080
  bank run --nodes 127.0.0.1:8080,127.0.0.1:8081 --accounts 1000 --seconds 60 --clients 32")]
struct Arguments {
    /// HTTP addresses of the nodes
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', required = true)]
    nodes: Vec<String>,
    /// Number of accounts
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(2..=1_000_000))]
    accounts: u32,
    /// How long the clients make transfers, in seconds
    #[arg(long, value_name = "S", default_value_t = 10)]
    seconds: u64,
    /// Number of clients that make transfers at the same time
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=1024))]
    clients: u32,
    /// How long a client retries one call, in seconds
    #[arg(long, value_name = "S", default_value_t = 60)]
    patience: u64,
    /// Prefix of the account ids; a run with an earlier name uses the same accounts [default: a new name]
    #[arg(long)]
    name: Option<String>,
}

fn main() -> ExitCode {
    let run = Extra { command: Arguments::augment_args(Command::new("run")), run: |matches| run(matches) };
    App::new(gritmesh::samples::register).with(run).run(std::env::args_os())
}

fn run(matches: &ArgMatches) -> ExitCode {
    let arguments = match Arguments::from_arg_matches(matches) {
        Ok(arguments) => arguments,
        Err(error) => error.exit(),
    };
    match Bank::new(arguments).work() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(reason) => {
            note(&format!("error: {reason}"));
            ExitCode::FAILURE
        }
    }
}

/// The data that all customers share.
#[derive(Clone, Debug)]
struct Bank {
    arguments: Arguments,
    /// The prefix of all account ids and idempotency keys of this run.
    name: String,
}

impl Bank {
    fn new(arguments: Arguments) -> Self {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let fresh = || format!("bank-{}-{}", since.as_millis(), std::process::id());
        let name = arguments.name.clone().unwrap_or_else(fresh);
        Self { arguments, name }
    }

    fn account(&self, index: u32) -> String {
        format!("{}-{index}", self.name)
    }

    fn http_client(&self, start_after: usize) -> HttpClient {
        HttpClient::new(&self.arguments.nodes, start_after, Duration::from_secs(self.arguments.patience))
    }

    /// Runs the bank. Returns whether the books balance at the end.
    fn work(&self) -> Result<bool, String> {
        let Arguments { accounts, seconds, clients, .. } = self.arguments;
        let before = self.open()?;
        note(&format!(
            "{accounts} accounts hold {}; {clients} clients transfer for {seconds} s",
            sum(&before)
        ));
        let started = Instant::now();
        let end = started + Duration::from_secs(seconds);
        let tallies: Result<Vec<Tally>, String> = std::thread::scope(|scope| {
            let clients: Vec<_> = (0..clients)
                .map(|number| scope.spawn(move || Customer::new(self, number).work(end)))
                .collect();
            clients
                .into_iter()
                .map(|client| client.join().map_err(|_| "a client panicked".to_owned())?)
                .collect()
        });
        let (tally, took) =
            (tallies?.into_iter().fold(Tally::new(accounts), Tally::merge), started.elapsed());
        note("the time is up; waiting for the credits in flight");
        let report = audit::audit(self, &before, &tally)?;
        print(&format!(
            "transfers  {} in {:.1} s, {} refused for lack of money\nretries    {}, {} given up\nlongest    {:.2} s\ntotal      {} of {}",
            tally.transfers,
            took.as_secs_f64(),
            tally.refused,
            tally.retries,
            tally.abandoned,
            tally.longest.as_secs_f64(),
            report.total,
            sum(&before),
        ));
        for error in &report.errors {
            print(error);
        }
        print(if report.is_balanced { "balanced" } else { "NOT balanced" });
        Ok(report.is_balanced)
    }

    /// Makes the initial deposit in every account, and returns the balances. A later run with the same name does not
    /// repeat the deposit.
    fn open(&self) -> Result<Vec<u128>, String> {
        let mut http_client = self.http_client(0);
        (0..self.arguments.accounts)
            .map(|index| {
                let (id, key) = (self.account(index), format!("{}/deposit/{index}", self.name));
                match http_client.call(&id, "deposit", &[DEPOSIT.into()], Some(&key))?.result {
                    Ok(_) => audit::holdings(&mut http_client, &id),
                    Err(refused) => Err(format!("{id} refuses the deposit: {refused}")),
                }
            })
            .collect()
    }
}

fn sum(balances: &[u128]) -> u128 {
    balances.iter().sum()
}

/// Prints a part of the result. Ignores errors, because the reader may have closed the pipe.
fn print(line: &str) {
    let _ = writeln!(std::io::stdout().lock(), "{line}");
}

/// Prints progress, separately from the result.
fn note(line: &str) {
    let _ = writeln!(std::io::stderr().lock(), "{line}");
}
