//! The final audit: no transfer is in flight, the total is unchanged, and every account has the balance that
//! follows from the answers to the clients.

use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::customer::Tally;
use crate::http_client::HttpClient;
use crate::{Bank, sum};

/// The interval between two audits.
const AUDIT_INTERVAL: Duration = Duration::from_millis(100);

/// The maximum number of wrong accounts in the report.
const ERRORS_SHOWN: usize = 10;

/// The result of one audit.
#[derive(Debug)]
pub(crate) struct AuditReport {
    /// The money in all accounts.
    pub(crate) total: u128,
    pub(crate) errors: Vec<String>,
    /// Whether there are no errors and the total has not changed.
    pub(crate) is_balanced: bool,
}

/// Repeats the audit until the books balance or the time is up.
pub(crate) fn audit(bank: &Bank, before: &[u128], tally: &Tally) -> Result<AuditReport, String> {
    let deadline = Instant::now() + Duration::from_secs(bank.arguments.patience);
    let mut http_client = bank.http_client(0);
    loop {
        let report = audit_once(bank, &mut http_client, before, tally)?;
        if report.is_balanced || Instant::now() > deadline {
            return Ok(report);
        }
        sleep(AUDIT_INTERVAL);
    }
}

fn audit_once(
    bank: &Bank,
    http_client: &mut HttpClient,
    before: &[u128],
    tally: &Tally,
) -> Result<AuditReport, String> {
    let ids: Vec<String> = (0..bank.arguments.accounts).map(|index| bank.account(index)).collect();
    let mut in_flight = 0;
    for id in &ids {
        in_flight += http_client.outbox(id)?;
    }
    let now: Vec<u128> = ids.iter().map(|id| holdings(http_client, id)).collect::<Result<_, _>>()?;
    let mut errors = Vec::new();
    if in_flight > 0 {
        errors.push(format!("{in_flight} credits are still in flight"));
    }
    // The outcome of an abandoned transfer is unknown, so the balances cannot be predicted after such a
    // transfer.
    let expected = before.iter().zip(&tally.changes).map(|(before, change)| *before as i128 + change);
    if tally.abandoned == 0 {
        let differs = ids.iter().zip(expected).zip(&now);
        let differs = differs.filter(|((_, expected), now)| *expected != **now as i128);
        let text = |((id, expected), now)| format!("{id} holds {now} instead of {expected}");
        errors.extend(differs.take(ERRORS_SHOWN).map(text));
    }
    let total = sum(&now);
    Ok(AuditReport { total, is_balanced: errors.is_empty() && total == sum(before), errors })
}

/// The money of an account: its balance, plus incoming amounts that it holds aside because the balance would overflow.
pub(crate) fn holdings(http_client: &mut HttpClient, id: &str) -> Result<u128, String> {
    let mut value = |method| match http_client.call(id, method, &[], None)?.result {
        Ok(value) => Ok(value),
        Err(refused) => Err(format!("{id} refuses `{method}`: {refused}")),
    };
    let (balance, held) = (value("balance")?, value("held")?);
    let held = held.as_array().into_iter().flatten();
    let amounts = held.chain([&balance]).map(|amount| amount.as_u64().map(u128::from));
    amounts.sum::<Option<u128>>().ok_or_else(|| format!("the balance of {id} is not a number"))
}
