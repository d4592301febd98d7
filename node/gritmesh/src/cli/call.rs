//! `call` and `send`.

use std::time::Duration;

use gritmesh_actor::codec;
use gritmesh_runtime::ActorAddress;
use serde_json::{Map, Value};

use super::arguments::{CallArguments, MessageArguments, SendArguments};
use super::output::{CommandError, Output};
use crate::http_client::{ApiError, percent_encode};

/// Extra time for the answer to reach the client. The client waits for the call's timeout plus this time.
const SLACK: Duration = Duration::from_secs(5);

/// Client timeout for calls without `--timeout`. It is long, so that the node's own timeout expires first. The client
/// does not know the node's timeout.
const CALL_TIME_MAX: Duration = Duration::from_secs(24 * 60 * 60);

pub(super) fn call(arguments: CallArguments, output: &Output) -> Result<(), CommandError> {
    let CallArguments { message, timeout, key, connection } = arguments;
    let address = message.subject.address()?;
    let path = path("call", &address, &message.method) + &query(&message, "timeout", timeout);
    let body = body(&message)?;
    let client = connection
        .client_with_timeout(timeout.map_or(CALL_TIME_MAX, |timeout| timeout.saturating_add(SLACK)))?;
    let client = client.with_tenant(address.tenant()).with_key(key);
    let answer = client.post(&path, &body).map_err(|api_error| explained(api_error, &message))?;
    output.json(&answer);
    Ok(())
}

pub(super) fn send(arguments: SendArguments, output: &Output) -> Result<(), CommandError> {
    let SendArguments { message, delay, key, connection } = arguments;
    let address = message.subject.address()?;
    let path = path("send", &address, &message.method) + &query(&message, "delay", delay);
    let body = body(&message)?;
    let client = connection.client()?.with_tenant(address.tenant()).with_key(key);
    let accepted = client.post(&path, &body).map_err(|api_error| explained(api_error, &message))?;
    output.answer(&accepted, "accepted");
    Ok(())
}

pub(super) fn path(verb: &str, address: &ActorAddress, method: &str) -> String {
    format!(
        "/v1/{verb}/{}/{}/{}",
        percent_encode(address.actor_type()),
        percent_encode(address.id()),
        percent_encode(method)
    )
}

/// Builds the query string of a request. It has the parameter `name` with the `duration`, if there is a duration, and
/// `args=named` if the arguments are named.
fn query(message: &MessageArguments, name: &str, duration: Option<Duration>) -> String {
    let duration = duration.map(|duration| {
        format!("{name}={}", percent_encode(&humantime::format_duration(duration).to_string()))
    });
    let form = (!message.named.is_empty()).then(|| "args=named".to_owned());
    let parameters: Vec<String> = duration.into_iter().chain(form).collect();
    if parameters.is_empty() { String::new() } else { format!("?{}", parameters.join("&")) }
}

/// The body of a request: the arguments in order, or an object if they are named.
pub(super) fn body(message: &MessageArguments) -> Result<Value, CommandError> {
    if message.named.is_empty() {
        return Ok(values(message));
    }
    let mut named = Map::new();
    for (name, text) in &message.named {
        if named.insert(name.clone(), value(text)).is_some() {
            return Err(CommandError::Usage(format!("the argument `{name}` is given twice")));
        }
    }
    Ok(named.into())
}

/// Reads each argument as JSON, or as a text if it is not JSON. A number that the JSON parser cannot represent is
/// read as a text, too.
fn values(message: &MessageArguments) -> Value {
    message.arguments.iter().map(|text| value(text)).collect()
}

fn value(text: &str) -> Value {
    codec::read_json(text.as_bytes()).unwrap_or_else(|_| Value::from(text))
}

/// In the detail of a `bad_arguments` error, this text precedes the number of the rejected argument.
const ARGUMENT: &str = "argument ";

/// Adds a hint on quoting if the node rejected an argument that this program read as JSON and not as a text.
fn explained(api_error: ApiError, message: &MessageArguments) -> CommandError {
    let hint = (api_error.code() == "bad_arguments").then(|| quoting(api_error.detail(), message)).flatten();
    CommandError::Refused(api_error, hint)
}

fn quoting(detail: &str, message: &MessageArguments) -> Option<String> {
    let (_, rest) = detail.rsplit_once(ARGUMENT)?;
    let number: usize = rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()?;
    let typed = message.arguments.get(number.checked_sub(1)?)?;
    let kind = match value(typed) {
        Value::Number(_) => "a number",
        Value::Bool(_) | Value::Null => "a JSON word",
        Value::String(_) | Value::Array(_) | Value::Object(_) => return None,
    };
    Some(format!("`{typed}` is read as {kind}; where a string is expected, type '\"{typed}\"'"))
}
