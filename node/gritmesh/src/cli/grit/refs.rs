//! `grit ref`: names that stand for objects.
//!
//! A change is sent only once, because it may have a condition. After a success, the same condition no longer
//! holds. So a repeated request would report a conflict, although the ref was changed.

use std::time::Duration;

use serde::Deserialize;
use serde_json::json;

use super::found::find;
use crate::cli::arguments::{ListRefsArguments, RefArguments, RefVerb, RemoveRefArguments, SetRefArguments};
use crate::cli::output::{CommandError, Output};
use crate::cli::quantities::time;
use crate::cli::requests::{read, typed};
use crate::http_client::{HttpClient, percent_encode};

/// Timeout for one request.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(60);

/// The number of digits of a whole id.
const ID_DIGITS: usize = 64;

/// A ref, as the node describes it.
#[derive(Debug, Deserialize)]
struct ObjectRef {
    name: String,
    /// `None` if the ref is deleted.
    id: Option<String>,
}

/// The answer of `/v1/grit/refs`.
#[derive(Debug, Deserialize)]
struct RefPage {
    refs: Vec<ObjectRef>,
    next: Option<String>,
}

/// The answer of `/v1/grit/refs/{name}/history`.
#[derive(Debug, Deserialize)]
struct RefHistory {
    objects: Vec<NamedObject>,
}

#[derive(Debug, Deserialize)]
struct NamedObject {
    id: String,
    since_unix_ms: u64,
}

pub(super) fn run(verb: &RefVerb, output: &Output) -> Result<(), CommandError> {
    match verb {
        RefVerb::Ls(arguments) => list(arguments, output),
        RefVerb::Get(arguments) => get(arguments, output),
        RefVerb::Set(arguments) => set(arguments, output),
        RefVerb::Rm(arguments) => remove(arguments, output),
        RefVerb::Log(arguments) => log(arguments, output),
    }
}

fn list(arguments: &ListRefsArguments, output: &Output) -> Result<(), CommandError> {
    let client = arguments.access.client(REQUEST_TIME_MAX)?;
    let mut path = format!("/v1/grit/refs?limit={}", arguments.limit);
    for (name, value) in [("prefix", &arguments.prefix), ("after", &arguments.after)] {
        if let Some(value) = value {
            path += &format!("&{name}={}", percent_encode(value));
        }
    }
    let (value, RefPage { refs, next }) = read::<RefPage>(&client, &path)?;
    if output.is_json() {
        output.json(&value);
        return Ok(());
    }
    let row = |ObjectRef { name, id }| [name, id.unwrap_or_default()];
    output.table(["name", "id"], refs.into_iter().map(row).collect());
    if let Some(next) = next {
        output.note(&format!("there may be more: `--after '{next}'`"));
    }
    Ok(())
}

/// Prints only the id of the ref's object, so that a script can use the output.
fn get(arguments: &RefArguments, output: &Output) -> Result<(), CommandError> {
    let client = arguments.access.client(REQUEST_TIME_MAX)?;
    let value = client.get(&path_of(&arguments.name))?;
    if output.is_json() {
        output.json(&value);
    } else {
        let found: ObjectRef = typed(&value)?;
        output.line(&found.id.unwrap_or_default());
    }
    Ok(())
}

fn set(arguments: &SetRefArguments, output: &Output) -> Result<(), CommandError> {
    let client = arguments.access.client(REQUEST_TIME_MAX)?;
    let id = whole_id(&client, &arguments.id)?;
    let tag = entity_tag(&client, arguments.if_match.as_deref())?;
    let condition = match &tag {
        Some(tag) => Some(("If-Match", tag.as_str())),
        None => arguments.if_absent.then_some(("If-None-Match", "*")),
    };
    let value = client.put(&path_of(&arguments.name), condition, &json!({ "id": id }))?;
    if output.is_json() {
        output.json(&value);
    } else {
        output.line(&id);
    }
    Ok(())
}

fn remove(arguments: &RemoveRefArguments, output: &Output) -> Result<(), CommandError> {
    let client = arguments.access.client(REQUEST_TIME_MAX)?;
    let tag = entity_tag(&client, arguments.if_match.as_deref())?;
    let condition = tag.as_deref().map(|tag| ("If-Match", tag));
    let value = client.delete(&path_of(&arguments.name), condition)?;
    if output.is_json() {
        output.json(&value);
    }
    Ok(())
}

fn log(arguments: &RefArguments, output: &Output) -> Result<(), CommandError> {
    let client = arguments.access.client(REQUEST_TIME_MAX)?;
    let path = format!("{}/history", path_of(&arguments.name));
    let (value, RefHistory { objects }) = read::<RefHistory>(&client, &path)?;
    if output.is_json() {
        output.json(&value);
        return Ok(());
    }
    let row = |NamedObject { id, since_unix_ms }| [id, time(since_unix_ms)];
    output.table(["id", "since"], objects.into_iter().map(row).collect());
    Ok(())
}

/// The value of `If-Match` for an object that the user has given by its id or the beginning of its id.
fn entity_tag(client: &HttpClient, id: Option<&str>) -> Result<Option<String>, CommandError> {
    id.map(|id| Ok(format!("\"{}\"", whole_id(client, id)?))).transpose()
}

/// Completes an id. A whole id is returned as it is, because the node checks whether the object exists.
fn whole_id(client: &HttpClient, beginning: &str) -> Result<String, CommandError> {
    match beginning.len() {
        ID_DIGITS => Ok(beginning.to_owned()),
        _ => Ok(find(client, beginning)?.id),
    }
}

fn path_of(name: &str) -> String {
    format!("/v1/grit/refs/{}", percent_encode(name))
}
