//! `actor`: actors in memory, and the history of durable actors.

mod letters;
mod migrate;
mod stored;
mod type_pauses;

use std::time::Duration;

use gritmesh_core::{CutStatus, HistoryStatus, StateStatus, StepStatus};
use gritmesh_runtime::ActorAddress;
use serde_json::{Value, json};

use super::arguments::{
    ActorArguments, ActorVerb, LogArguments, PauseArguments, ShowArguments, SubjectArguments, VerifyArguments,
};
use super::output::{CommandError, Output, cell};
use super::printable::{one_row, printable_json};
use super::quantities::{grouped, size, time};
use super::requests::{actor_path, read};
use crate::http_client::{ApiError, HttpClient, percent_encode};

/// Number of steps per request. A node returns at most this many.
const PAGE_STEPS: usize = 1000;

/// Maximum number of steps to search for a step that the user names by its number or by the beginning of its id.
const SEARCH_STEPS: usize = 100_000;

/// The number of messages after which a node ends the list of an outbox.
const OUTBOX_LISTED: usize = 1000;

/// Number of digits of a step's id that tables show.
const ID_DIGITS: usize = 12;
const ID_DIGITS_ALL: usize = 64;

/// Timeout for the verification of a history. It is slightly longer than the node's own timeout, so that the
/// node's error arrives first.
const VERIFY_TIME_MAX: Duration = Duration::from_secs(11 * 60);

pub(super) fn run(verb: &ActorVerb, output: &Output) -> Result<(), CommandError> {
    match verb {
        ActorVerb::Ls(arguments) if arguments.stored => stored::run(arguments, output),
        ActorVerb::Ls(arguments) => actors(arguments, output),
        ActorVerb::Log(arguments) => log(arguments, output),
        ActorVerb::Show(arguments) => show(arguments, output),
        ActorVerb::Verify(arguments) => verify(arguments, output),
        ActorVerb::Pause(arguments) => pause(arguments, output),
        ActorVerb::Resume(arguments) => resume(arguments, output),
        ActorVerb::PauseType(arguments) => type_pauses::pause(arguments, output),
        ActorVerb::ResumeType(arguments) => type_pauses::resume(arguments, output),
        ActorVerb::Delete(arguments) => delete(arguments, output),
        ActorVerb::Migrate(arguments) => migrate::run(arguments, output),
        ActorVerb::Letters(verb) => letters::run(verb, output),
        ActorVerb::Outbox(arguments) => outbox(arguments, output),
    }
}

fn log(arguments: &LogArguments, output: &Output) -> Result<(), CommandError> {
    let (client, address) = client_and_address(&arguments.subject)?;
    let first = match &arguments.from {
        Some(step) => Some(find_step(&client, &address, step)?),
        None => None,
    };
    let mut steps: Vec<(Value, StepStatus)> = Vec::new();
    let mut pages = Pages { client: &client, address: &address, next: Some(first) };
    while steps.len() < arguments.limit {
        let Some(page) = pages.next(arguments.limit - steps.len())? else { break };
        steps.extend(page);
    }
    if output.is_json() {
        output.json(&steps.into_iter().map(|(value, _)| value).collect());
        return Ok(());
    }
    let row = |(_, step): &(Value, StepStatus)| {
        let from =
            step.from.as_ref().zip(step.sequence).map(|(from, sequence)| format!("{from} #{sequence}"));
        [
            step.number.to_string(),
            short(&step.id).to_owned(),
            time(step.time_unix_ms),
            step.method.clone(),
            from.unwrap_or_else(|| "-".into()),
            step.bytes.to_string(),
            step.sent.to_string(),
            step.points.map_or_else(|| "-".into(), grouped),
        ]
    };
    let header = ["step", "id", "time", "method", "from", "bytes", "sent", "points"];
    output.table(header, steps.iter().map(row).collect());
    if let Some(cut) = steps.last().and_then(|(_, step)| step.cut.as_ref()) {
        output.note(&format!("the history begins here: {}", cut_text(cut)));
    }
    Ok(())
}

/// Returns as text how many steps were deleted from a history, and on which date.
fn cut_text(cut: &CutStatus) -> String {
    let time = time(cut.time_unix_ms);
    let date = time.split_once('T').map_or(time.as_str(), |(date, _)| date);
    format!("{} cut on {date}", grouped(cut.steps))
}

/// Reads an actor's history page by page, newest steps first.
struct Pages<'a> {
    client: &'a HttpClient,
    address: &'a ActorAddress,
    /// The id of the first step on the next page, or `Some(None)` to begin with the newest step. `None` after
    /// the last page.
    next: Option<Option<String>>,
}

impl Pages<'_> {
    fn next(&mut self, limit: usize) -> Result<Option<Vec<(Value, StepStatus)>>, ApiError> {
        let Some(from) = self.next.take() else { return Ok(None) };
        let from = from.map(|from| format!("&from={from}")).unwrap_or_default();
        let path = actor_path(self.address, &format!("log?limit={}{from}", limit.min(PAGE_STEPS)));
        let (value, steps) = read::<Vec<StepStatus>>(self.client, &path)?;
        self.next = steps.last().and_then(|step| step.previous.clone()).map(Some);
        let values = value.as_array().cloned().unwrap_or_default();
        Ok(Some(values.into_iter().zip(steps).collect()))
    }
}

/// Converts a step's number, or the beginning of its id, to the full id.
fn find_step(client: &HttpClient, address: &ActorAddress, named: &str) -> Result<String, CommandError> {
    if named.len() == ID_DIGITS_ALL {
        return Ok(named.to_owned());
    }
    // A text of digits can be a step's number or the beginning of its id. It counts as a number only if it is shorter
    // than the abbreviated ids that the command prints.
    let number = named.parse::<u64>().ok().filter(|_| named.len() < ID_DIGITS);
    let is_it = |step: &StepStatus| match number {
        Some(number) => step.number == number,
        None => step.id.starts_with(named),
    };
    let mut pages = Pages { client, address, next: Some(None) };
    let (mut looked_at, mut older) = (0, String::new());
    while looked_at < SEARCH_STEPS {
        let Some(page) = pages.next(PAGE_STEPS)? else { break };
        looked_at += page.len();
        if let Some(cut) = page.last().and_then(|(_, step)| step.cut.as_ref()) {
            older = format!("; older ones: {}", cut_text(cut));
        }
        if let Some((_, step)) = page.into_iter().find(|(_, step)| is_it(step)) {
            return Ok(step.id);
        }
    }
    let detail = format!("{address} has no step {named} among its newest {looked_at}{older}");
    Err(ApiError::new("not_found", detail).into())
}

fn show(arguments: &ShowArguments, output: &Output) -> Result<(), CommandError> {
    let (client, address) = client_and_address(&arguments.subject)?;
    let rest = match &arguments.step {
        Some(step) => format!("show?step={}", percent_encode(&find_step(&client, &address, step)?)),
        None => "show".to_owned(),
    };
    let (value, shown) = read::<StateStatus>(&client, &actor_path(&address, &rest))?;
    if output.is_json() {
        output.json(&value);
        return Ok(());
    }
    output.line(&format!(
        "actor      {address}\nstep       {}\nid         {}\nsenders    {}\nreceivers  {}",
        shown.number, shown.id, shown.senders, shown.receivers,
    ));
    for (name, entries) in &shown.collections {
        output.line(&format!("collection {}, {} entries", one_row(name), grouped(*entries)));
    }
    output.line(&format!("state      {}", printable_json(&format!("{:#}", shown.state))));
    Ok(())
}

fn verify(arguments: &VerifyArguments, output: &Output) -> Result<(), CommandError> {
    let address = arguments.subject.subject.address()?;
    let client =
        arguments.subject.connection.client_with_timeout(VERIFY_TIME_MAX)?.with_tenant(address.tenant());
    let rest = arguments.limit.map_or_else(|| "verify".to_owned(), |limit| format!("verify?limit={limit}"));
    let (value, proof) = read::<HistoryStatus>(&client, &actor_path(&address, &rest))?;
    if output.is_json() {
        output.json(&value);
        return Ok(());
    }
    let kept = proof.number.saturating_sub(proof.cut.as_ref().map_or(0, |cut| cut.steps));
    let part = if proof.whole { String::new() } else { format!(" of {}", grouped(kept)) };
    let cut = proof.cut.as_ref().map(|cut| format!(", {}", cut_text(cut))).unwrap_or_default();
    // The noun follows the number before it: `1 step`, but `1 of 5 steps`.
    let counted = if proof.whole { proof.steps } else { kept };
    let steps = if counted == 1 { "step" } else { "steps" };
    output.line(&format!(
        "ok: {}{part} {steps}{cut}, head {}, {}",
        grouped(proof.steps),
        short(&proof.head),
        size(proof.bytes),
    ));
    Ok(())
}

fn pause(arguments: &PauseArguments, output: &Output) -> Result<(), CommandError> {
    let order = arguments.reason.as_ref().map_or_else(|| json!({}), |reason| json!({ "reason": reason }));
    let (address, answer) = post_command(&arguments.subject, "pause", &order)?;
    output.answer(&answer, &format!("{address} is paused: {}", one_row(&cell(&answer["reason"]))));
    Ok(())
}

fn resume(arguments: &SubjectArguments, output: &Output) -> Result<(), CommandError> {
    let (address, answer) = post_command(arguments, "resume", &Value::Null)?;
    output.answer(&answer, &format!("{address} is resumed"));
    Ok(())
}

fn delete(arguments: &SubjectArguments, output: &Output) -> Result<(), CommandError> {
    let (address, answer) = post_command(arguments, "delete", &Value::Null)?;
    output.answer(&answer, &format!("{address} is deleted"));
    Ok(())
}

/// Sends a command for an actor. Returns the actor's address and the answer.
fn post_command(
    subject: &SubjectArguments,
    verb: &str,
    body: &Value,
) -> Result<(ActorAddress, Value), CommandError> {
    let (client, address) = client_and_address(subject)?;
    let answer = match body {
        Value::Null => client.post(&actor_path(&address, verb), &json!({})),
        body => client.post(&actor_path(&address, verb), body),
    };
    Ok((address, answer?))
}

fn outbox(arguments: &SubjectArguments, output: &Output) -> Result<(), CommandError> {
    let (client, address) = client_and_address(arguments)?;
    let value = client.get(&actor_path(&address, "outbox"))?;
    if output.is_json() {
        output.json(&value);
        return Ok(());
    }
    let messages = value.as_array().map(Vec::as_slice).unwrap_or_default();
    let row = |message: &Value| {
        let id = message["id"].as_str().map_or_else(|| "-".into(), |id| short(id).to_owned());
        let [receiver, sequence, method] =
            ["receiver", "sequence", "method"].map(|field| cell(&message[field]));
        [receiver, sequence, id, method, message["arguments"].to_string()]
    };
    output.table(["receiver", "number", "id", "method", "arguments"], messages.iter().map(row).collect());
    output.note(&match messages.len() {
        OUTBOX_LISTED.. => format!("these are the first {OUTBOX_LISTED} messages by receiver: more may wait"),
        all => format!("{all} messages are not acknowledged yet"),
    });
    Ok(())
}

fn actors(arguments: &ActorArguments, output: &Output) -> Result<(), CommandError> {
    let mut path = format!("/v1/actors?limit={}&all={}", arguments.limit, arguments.all);
    if let Some(actor_type) = &arguments.actor_type {
        path += &format!("&type={}", percent_encode(actor_type));
    }
    let value = arguments.connection.client()?.get(&path)?;
    if output.is_json() {
        output.json(&value);
        return Ok(());
    }
    let actors = value["actors"].as_array().map(Vec::as_slice).unwrap_or_default();
    let row =
        |actor: &Value| ["address", "phase", "queued", "idle_s", "node"].map(|field| cell(&actor[field]));
    output.table(["actor", "phase", "queued", "idle s", "node"], actors.iter().map(row).collect());
    output.note(&format!("{} shown, {} in memory", actors.len(), cell(&value["total"])));
    if let Some(unreachable) = value["unreachable"].as_array().filter(|names| !names.is_empty()) {
        output.note(&format!("no answer from: {}", one_row(&cell(&Value::from(unreachable.clone())))));
    }
    Ok(())
}

/// The client and the address for the arguments of a command.
fn client_and_address(arguments: &SubjectArguments) -> Result<(HttpClient, ActorAddress), CommandError> {
    let address = arguments.subject.address()?;
    Ok((arguments.connection.client()?.with_tenant(address.tenant()), address))
}

fn short(id: &str) -> &str {
    id.get(..ID_DIGITS).unwrap_or(id)
}
