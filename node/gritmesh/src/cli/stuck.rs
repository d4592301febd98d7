//! `stuck`: lists everything in the cluster that makes no progress, and resumes, skips or replays it in bulk.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Mutex;
use std::thread;

use gritmesh_core::{StuckKind, StuckStatus};
use gritmesh_runtime::ActorAddress;
use indicatif::ProgressBar;
use serde::Deserialize;
use serde_json::{Value, json};

use super::arguments::{
    BulkArguments, ReplayAllArguments, SkipAllArguments, StuckArguments, StuckFilter, StuckVerb,
};
use super::output::{CommandError, Output};
use super::printable::one_row;
use super::quantities::time;
use super::requests::{actor_path, read};
use crate::http_client::{ApiError, HttpClient, percent_encode};

/// Maximum number of concurrent requests. Each request waits for the commit of a step, and the steps of
/// concurrent requests can share one commit.
const REQUESTS_AT_ONCE: usize = 16;

/// Number of items per request for the list. A node returns at most this many.
const PAGE_ITEMS: usize = 10_000;

/// Maximum number of failures to print. The others are only counted.
const FAILURES_SHOWN: usize = 20;

/// A function that sends one request to an actor, for example the replay of one dead letter.
pub(super) trait ItemRequest<T>:
    Fn(&HttpClient, &ActorAddress, &T) -> Result<(), ApiError> + Sync
{
}

impl<T, F: Fn(&HttpClient, &ActorAddress, &T) -> Result<(), ApiError> + Sync> ItemRequest<T> for F {}

/// The answer of `/v1/stuck`.
#[derive(Debug, Deserialize)]
struct Stuck {
    stuck: Vec<StuckStatus>,
    total: usize,
    unreachable: Vec<String>,
    /// This field and the next ones are absent in the answers of older nodes.
    #[serde(default)]
    shards_without_leader: u64,
    #[serde(default)]
    next: Option<String>,
    #[serde(default)]
    partial: bool,
}

/// A request that is sent for every stuck item of one kind.
struct Bulk<'a> {
    arguments: &'a BulkArguments,
    kind: StuckKind,
    /// If set, the request is sent only for messages to this method.
    method: Option<&'a str>,
    /// The end of the output line `3 of 5 …`, for example `are resumed`.
    end: &'static str,
}

pub(super) fn run(arguments: &StuckArguments, output: &Output) -> Result<(), CommandError> {
    match &arguments.verb {
        None => list(arguments, output),
        Some(StuckVerb::Resume(arguments)) => {
            let bulk = Bulk { arguments, kind: StuckKind::Paused, method: None, end: "are resumed" };
            let resume = |client: &HttpClient, actor: &ActorAddress, _: &StuckStatus| {
                client.post(&actor_path(actor, "resume"), &json!({})).map(drop)
            };
            run_for_all(&bulk, resume, output)
        }
        Some(StuckVerb::Skip(SkipAllArguments { bulk, method })) => {
            let (method, end) = (method.as_deref(), "become dead letters at their next attempt");
            let bulk = Bulk { arguments: bulk, kind: StuckKind::Message, method, end };
            let skip = |client: &HttpClient, actor: &ActorAddress, message: &StuckStatus| {
                let which = json!({ "sender": message.sender, "sequence": message.sequence });
                client.post(&actor_path(actor, "letters/skip"), &which).map(drop)
            };
            run_for_all(&bulk, skip, output)
        }
        Some(StuckVerb::Replay(ReplayAllArguments { bulk, method, attempt })) => {
            let method = method.as_deref();
            let bulk = Bulk { arguments: bulk, kind: StuckKind::Letter, method, end: "have run" };
            let replay = |client: &HttpClient, actor: &ActorAddress, letter: &StuckStatus| {
                let which =
                    json!({ "sender": letter.sender, "sequence": letter.sequence, "attempt": attempt });
                client.post(&actor_path(actor, "letters/replay"), &which).map(drop)
            };
            run_for_all(&bulk, replay, output)
        }
    }
}

/// Requests the list of stuck items, or the part of it after a position. Returns the answer as raw JSON and
/// as a typed value.
fn fetch(
    client: &HttpClient,
    which: &StuckFilter,
    (kind, method): (Option<StuckKind>, Option<&str>),
    limit: usize,
    after: Option<&str>,
) -> Result<(Value, Stuck), ApiError> {
    let older_than = which.older_than.map(|age| humantime::format_duration(age).to_string());
    let mut path = format!("/v1/stuck?limit={limit}");
    for (name, value) in [
        ("kind", kind.map(name_of)),
        ("method", method),
        ("type", which.actor_type.as_deref()),
        ("code", which.code.as_deref()),
        ("older_than", older_than.as_deref()),
        ("after", after),
    ] {
        if let Some(value) = value {
            path += &format!("&{name}={}", percent_encode(value));
        }
    }
    read(client, &path)
}

const fn name_of(kind: StuckKind) -> &'static str {
    match kind {
        StuckKind::Paused => "paused",
        StuckKind::Letter => "letter",
        StuckKind::Message => "message",
        StuckKind::Reminder => "reminder",
        StuckKind::Unreadable => "unreadable",
    }
}

fn list(arguments: &StuckArguments, output: &Output) -> Result<(), CommandError> {
    let StuckArguments { kind, method, which, .. } = arguments;
    let filter = (kind.map(Into::into), method.as_deref());
    let (value, listed) = fetch(&which.connection.client()?, which, filter, which.limit.into(), None)?;
    let Stuck { stuck, total, unreachable, shards_without_leader, partial, .. } = listed;
    if output.is_json() {
        output.json(&value);
        return Ok(());
    }
    if stuck.is_empty() {
        output.line("nothing is stuck");
    } else {
        let row = |one: &StuckStatus| {
            [
                name_of(one.kind).to_owned(),
                one.actor.clone(),
                what(one),
                time(one.since_unix_ms),
                one.behind.to_string(),
                format!("{}: {}", one.code, one.detail),
            ]
        };
        let header = ["kind", "actor", "what", "since", "behind", "why"];
        output.table(header, stuck.iter().map(row).collect());
        output.note(&format!("{} of {total} shown, oldest first", stuck.len()));
        advise(&stuck, output);
    }
    note_partial(partial, output);
    note_missing(&unreachable, shards_without_leader, output);
    Ok(())
}

fn note_partial(partial: bool, output: &Output) {
    if partial {
        output.note(
            "nodes could not read all stuck work, because of its amount, a new leader or a damaged disk: use a filter, or ask again",
        );
    }
}

/// The stuck message or reminder as text: `charge from order/7 #3`, or `tick by reminder renew`.
fn what(one: &StuckStatus) -> String {
    let method = one.method.as_deref().unwrap_or("-");
    match (&one.sender, one.sequence, &one.reminder) {
        (Some(sender), Some(sequence), _) => format!("{method} from {sender} #{sequence}"),
        (_, _, Some(reminder)) => format!("{method} by reminder {reminder}"),
        _ => method.to_owned(),
    }
}

fn advise(stuck: &[StuckStatus], output: &Output) {
    for (kind, advice) in [
        (
            StuckKind::Paused,
            "`stuck resume --all` resumes all paused actors, and `actor resume-type` a type or a method",
        ),
        (StuckKind::Letter, "`stuck replay --all` runs all dead letters again, once the cause is fixed"),
        (
            StuckKind::Message,
            "messages are retried automatically; `stuck skip --all` turns all of them into dead letters",
        ),
        (StuckKind::Reminder, "reminders are retried automatically"),
        (
            StuckKind::Unreadable,
            "unreadable actors answer again once a node has a build that can read their state",
        ),
    ] {
        if stuck.iter().any(|one| one.kind == kind) {
            output.note(advice);
        }
    }
}

/// Prints a note if actors of shards without a leader are missing in a list.
pub(super) fn note_leaderless(shards: u64, output: &Output) {
    if shards > 0 {
        output.note(&format!(
            "{shards} shards had no leader or changed it, so actors may be missing in the list: try again soon"
        ));
    }
}

pub(super) fn note_missing(unreachable: &[String], shards_without_leader: u64, output: &Output) {
    note_leaderless(shards_without_leader, output);
    if !unreachable.is_empty() {
        output.note(&format!("no answer from: {}", one_row(&unreachable.join(", "))));
    }
}

/// Sends one request for each item: for the oldest ones, or with `--all`, page by page for all of them.
fn run_for_all(
    bulk: &Bulk<'_>,
    send: impl ItemRequest<StuckStatus>,
    output: &Output,
) -> Result<(), CommandError> {
    let Bulk { arguments, kind, method, end } = *bulk;
    let BulkArguments { ref which, all, dry_run } = *arguments;
    let client = which.connection.client()?;
    let limit = if all { PAGE_ITEMS } else { which.limit.into() };
    let fetch = |after: Option<&str>| fetch(&client, which, (Some(kind), method), limit, after);
    let (_, mut page) = fetch(None)?;
    let mut types = remove_types(&mut page);
    let total = page.total;
    let found = if all { total } else { page.stuck.len() };
    let bar = ProgressBar::new(found as u64);
    let (mut sent, mut failed, mut missing) = (0, Vec::new(), Missing::default());
    loop {
        let after = page.next.take().filter(|_| all && !dry_run);
        // The API returns only the first page of retried messages. If there are more, `--all` misses them.
        missing.partial |= all && !dry_run && after.is_none() && page.stuck.len() < page.total;
        let items: Vec<_> = page.stuck.drain(..).map(|one| (one.actor.clone(), one)).collect();
        missing.add(page);
        if !dry_run {
            sent += items.len();
            failed.extend(each(&client, items, &bar, &send));
        }
        // Items that get stuck while the command runs are left for the next run of the command.
        let Some(after) = after.filter(|_| sent < total) else { break };
        if bar.is_hidden() {
            output.note(&format!("{} of {total} {end}, {} failed", sent - failed.len(), failed.len()));
        }
        (_, page) = fetch(Some(&after))?;
        types += remove_types(&mut page);
    }
    bar.finish_and_clear();
    let done = sent - failed.len();
    if !failed.is_empty() {
        return Err(not_all(&failed, done, output).into());
    }
    let counts = json!({ "found": found, "done": done, "total": total, "unreachable": missing.unreachable });
    let outcome = if all { missing.check(&counts) } else { Ok(()) };
    match (output.is_json(), dry_run) {
        // The error has the counts, and must be the only document.
        (true, _) if outcome.is_err() => {}
        (true, _) => output.json(&counts),
        (false, true) => output.line(&format!("{found} of {total} selected")),
        (false, false) => output.line(&format!("{done} of {total} {end}")),
    }
    if found < total {
        output.note("only the oldest ones: `--all` selects the others, too");
    }
    if types > 0 {
        output.note(&format!("not included: {types} paused types or methods; see `actor resume-type`"));
    }
    missing.note(output);
    outcome
}

/// Removes the entries of paused types and methods from a page, and returns how many it removed. Only these entries
/// have no actor id.
fn remove_types(page: &mut Stuck) -> usize {
    let listed = page.stuck.len();
    page.stuck.retain(|one| one.actor.contains('/'));
    let types = listed - page.stuck.len();
    page.total = page.total.saturating_sub(types);
    types
}

/// Why the received lists may be incomplete.
#[derive(Default)]
struct Missing {
    unreachable: BTreeSet<String>,
    shards_without_leader: u64,
    partial: bool,
}

impl Missing {
    fn add(&mut self, page: Stuck) {
        self.unreachable.extend(page.unreachable);
        self.shards_without_leader = self.shards_without_leader.max(page.shards_without_leader);
        self.partial |= page.partial;
    }

    /// Fails if the lists may be incomplete. The error has all members of `counts`.
    fn check(&self, counts: &Value) -> Result<(), CommandError> {
        if self.unreachable.is_empty() && self.shards_without_leader == 0 && !self.partial {
            return Ok(());
        }
        let detail = "the lists of some nodes are missing or incomplete: repeat the command";
        let mut api_error = ApiError::retryable("not_all", detail);
        for (name, count) in counts.as_object().into_iter().flatten() {
            api_error.0[name.as_str()] = count.clone();
        }
        Err(api_error.into())
    }

    /// Prints why the lists may be incomplete.
    fn note(self, output: &Output) {
        let unreachable: Vec<String> = self.unreachable.into_iter().collect();
        note_partial(self.partial, output);
        note_missing(&unreachable, self.shards_without_leader, output);
    }
}

/// Prints why some requests failed, and returns one error with all failures.
pub(super) fn not_all(failed: &[(String, ApiError)], done: usize, output: &Output) -> ApiError {
    if !output.is_json() {
        for (actor, why) in failed.iter().take(FAILURES_SHOWN) {
            output.note(&format!("{actor}: {}: {}", why.code(), one_row(why.detail())));
        }
    }
    let detail = format!("{} of {} requests failed", failed.len(), failed.len() + done);
    let mut api_error = ApiError::not_all(detail, failed.iter().map(|(_, why)| why));
    api_error.0["done"] = done.into();
    api_error.0["failed"] =
        failed.iter().map(|(actor, why)| json!({ "actor": actor, "why": why.0 })).collect();
    api_error
}

/// Sends a request for each item. Requests for different actors run in parallel, and those for the same actor
/// one after the other. Returns the actor and the reason for each failed request.
pub(super) fn each<T: Send>(
    client: &HttpClient,
    items: Vec<(String, T)>,
    bar: &ProgressBar,
    send: &impl ItemRequest<T>,
) -> Vec<(String, ApiError)> {
    let mut by_actor: BTreeMap<String, Vec<T>> = BTreeMap::new();
    for (actor, item) in items {
        by_actor.entry(actor).or_default().push(item);
    }
    let (waiting, failed) =
        (Mutex::new(by_actor.into_iter().collect::<VecDeque<_>>()), Mutex::new(Vec::new()));
    let next = || waiting.lock().expect("no request panics").pop_front();
    let work = || {
        while let Some((actor, all)) = next() {
            for one in &all {
                let address = actor.parse::<ActorAddress>();
                let done = address.map_err(|error| ApiError::new("not_a_node", error.to_string()));
                let done = done.and_then(|address| send(&client.for_tenant(address.tenant()), &address, one));
                if let Err(why) = done {
                    failed.lock().expect("no request panics").push((actor.clone(), why));
                }
                bar.inc(1);
            }
        }
    };
    thread::scope(|scope| (0..REQUESTS_AT_ONCE).for_each(|_| drop(scope.spawn(work))));
    failed.into_inner().expect("no request panics")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paused_types_are_not_counted_as_actors() {
        let paused = |actor: &str| {
            json!({
                "kind": "paused", "actor": actor, "code": "paused", "detail": "an audit", "since_unix_ms": 1,
                "behind": 0, "node": "a",
            })
        };
        let stuck = ["account", "account/alice", "counter"].map(paused);
        let page = json!({ "stuck": stuck, "total": 5, "unreachable": [] });
        let mut page: Stuck = serde_json::from_value(page).unwrap();
        assert_eq!(remove_types(&mut page), 2);
        assert_eq!((page.total, &*page.stuck[0].actor, page.stuck.len()), (3, "account/alice", 1));
    }
}
