//! Exports histories in Jepsen format, so that Jepsen's checkers Knossos and Elle can check a run, too.
//!
//! Each line is one EDN map for the start (`:invoke`) or the end of an operation. `:ok` means that the
//! operation took place, `:fail` that it did not, and `:info` that the result is unknown. A Jepsen process
//! runs one operation at a time. After an `:info` it does nothing more, because its operation may still take
//! effect. The simulator's clients work differently, so the export assigns each operation to the first free
//! process, or to a new one.
//!
//! Several attempts under one idempotency key count as one operation, as in our own checkers.
//!
//! **Deliberately absent.** Calls to volatile actors. These actors keep no state that a checker could judge.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use gritmesh_runtime::{FailureCode, Instant};

use super::{Action, Fate, History, Operation};

/// A line of the file.
struct Line<'a> {
    at: Instant,
    /// Whether this is the end of the operation. At the same instant, starts sort before ends, so that the
    /// operations overlap.
    ends: bool,
    number: u64,
    operation: &'a Operation,
    kind: Kind,
}

/// The type of a line.
#[derive(Clone, Copy)]
enum Kind {
    Invoke,
    /// The operation has succeeded with this answer.
    Ok(u64),
    /// The operation has failed. Contains the value that a compare-and-set found instead of the expected value, or the
    /// failure code of the call.
    Fail(Option<u64>, Option<FailureCode>),
    Info(Option<FailureCode>),
}

/// The time of an operation's first attempt, and the end of the last attempt that ended.
struct Span {
    from: Instant,
    last_end: Option<Instant>,
    /// Why the operation failed. If an attempt has an unknown result, this is the failure code of that
    /// attempt.
    code: Option<FailureCode>,
}

/// Writes all operations on durable actors, in the order of time.
///
/// # Errors
/// If `out` cannot be written.
pub fn write_edn(history: &History, out: &mut dyn Write) -> io::Result<()> {
    let mut processes = Processes::default();
    for (index, line) in lines(history).iter().enumerate() {
        let process = processes.of(line);
        writeln!(out, "{}", line.text(index, process))?;
    }
    Ok(())
}

fn lines(history: &History) -> Vec<Line<'_>> {
    let spans = spans(history);
    let mut lines = Vec::new();
    for (number, operation, fate) in history.operations_with_fates() {
        // An operation without any attempt has no start time, so it is skipped.
        let Some(span) = spans.get(&number) else { continue };
        let line = |at, ends, kind| Line { at, ends, number, operation, kind };
        lines.push(line(span.from, false, Kind::Invoke));
        let code = span.code;
        let end = match (fate, span.last_end) {
            (Fate::Done { by, value, .. }, _) => Some((by, done(&operation.action, value))),
            (Fate::Refused | Fate::NoEffect, Some(at)) => Some((at, Kind::Fail(None, code))),
            (Fate::Unknown { .. }, Some(at)) => Some((at, Kind::Info(code))),
            // The client died or did not wait, so the operation has no line for its end.
            (_, None) => None,
        };
        lines.extend(end.map(|(at, kind)| line(at, true, kind)));
    }
    lines.sort_by_key(|line| (line.at, line.ends, line.number));
    lines
}

fn spans(history: &History) -> BTreeMap<u64, Span> {
    let mut spans: BTreeMap<u64, Span> = BTreeMap::new();
    for call in &history.calls {
        let Some(number) = call.operation else { continue };
        let span = spans.entry(number).or_insert(Span { from: call.at, last_end: None, code: None });
        span.from = span.from.min(call.at);
        for end in call.ends.iter().filter(|_| !call.one_way) {
            span.last_end = span.last_end.max(Some(end.at));
            let leaves_doubt = |code: &FailureCode| !code.is_not_executed();
            if !span.code.as_ref().is_some_and(leaves_doubt) {
                span.code = end.outcome.err().or(span.code);
            }
        }
    }
    spans
}

/// Returns the Jepsen `:type` for an operation that got an answer. A compare-and-set that did not find the expected
/// value has written nothing, so Jepsen expects `:fail` for it.
fn done(action: &Action, value: u64) -> Kind {
    match action {
        Action::CompareAndSet { expected } if *expected != value => Kind::Fail(Some(value), None),
        _ => Kind::Ok(value),
    }
}

/// Assigns operations to processes.
#[derive(Default)]
struct Processes {
    count: u64,
    free: BTreeSet<u64>,
    busy: BTreeMap<u64, u64>,
}

impl Processes {
    fn of(&mut self, line: &Line<'_>) -> u64 {
        if let Kind::Invoke = line.kind {
            let process = self.free.pop_first().unwrap_or(self.count);
            self.count = self.count.max(process + 1);
            self.busy.insert(line.number, process);
            return process;
        }
        let process = self.busy.remove(&line.number).expect("an operation begins before it ends");
        if !matches!(line.kind, Kind::Info(_)) {
            self.free.insert(process);
        }
        process
    }
}

impl Line<'_> {
    fn text(&self, index: usize, process: u64) -> String {
        let kind = match self.kind {
            Kind::Invoke => ":invoke",
            Kind::Ok(_) => ":ok",
            Kind::Fail(..) => ":fail",
            Kind::Info(_) => ":info",
        };
        let (function, asked) = asked(&self.operation.action, Operation::written(self.number));
        let is_read = function == "read";
        let (value, answer) = match self.kind {
            Kind::Ok(told) if is_read => (told.to_string(), None),
            Kind::Ok(told) if function != "write" => (asked, Some(told)),
            Kind::Fail(told, _) => (asked, told),
            _ => (asked, None),
        };
        let answer = answer.map_or_else(String::new, |told| format!(", :answer {told}"));
        let error = match self.kind {
            Kind::Fail(_, Some(code)) | Kind::Info(Some(code)) => format!(", :error :{}", code.as_str()),
            _ => String::new(),
        };
        let (time, key) = (self.at.as_nanos(), &self.operation.actor);
        format!(
            "{{:index {index}, :time {time}, :type {kind}, :process {process}, :f :{function}, :key {key:?}, \
             :value {value}{answer}{error}}}"
        )
    }
}

/// The name and the arguments of an action, in EDN.
fn asked(action: &Action, written: u64) -> (&'static str, String) {
    match action {
        Action::Read | Action::Fetch => ("read", "nil".to_owned()),
        Action::Write => ("write", written.to_string()),
        Action::Swap => ("swap", written.to_string()),
        Action::CompareAndSet { expected } => ("cas", format!("[{expected} {written}]")),
        Action::Increment => ("increment", "nil".to_owned()),
        Action::Total => ("total", "nil".to_owned()),
        Action::Insert { element } => ("insert", element.to_string()),
        Action::Remove { element } => ("remove", element.to_string()),
        Action::Contains { element } => ("contains", element.to_string()),
        Action::Deposit { amount } => ("deposit", amount.to_string()),
        Action::Withdraw { amount } => ("withdraw", amount.to_string()),
        Action::Transfer { to, amount } => ("transfer", format!("{{:to {to:?}, :amount {amount}}}")),
        Action::Pull { from, amount } => ("pull", format!("{{:from {from:?}, :amount {amount}}}")),
        Action::Remind { after_ms, every_ms, late } => {
            let every = every_ms.map_or_else(|| "nil".to_owned(), |every| every.to_string());
            let late = format!("{late:?}").to_lowercase();
            ("remind", format!("{{:after-ms {after_ms}, :every-ms {every}, :late :{late}}}"))
        }
        Action::Cancel { reminder } => {
            // To cancel a reminder that does not exist, the load uses `u64::MAX`. That number is too large for EDN, so
            // the export writes `nil`.
            let reminder = i64::try_from(*reminder);
            ("cancel", reminder.map_or_else(|_| "nil".to_owned(), |reminder| reminder.to_string()))
        }
        Action::Arrange { refuses } => ("arrange", format!("{{:refuses {refuses}}}")),
        Action::Forward { to } => ("forward", format!("{to:?}")),
        Action::Try { behaviour } => ("try", format!(":{behaviour:?}").to_lowercase()),
    }
}

#[cfg(test)]
mod tests;
