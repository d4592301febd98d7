//! The functions that a guest can import, as `docs/abi.md` specifies them.

mod bundle;
mod requests;

use std::sync::Arc;

use gritmesh_actor::{ActorEnvironment, GuestAccess};
use gritmesh_runtime::{Failure, FailureCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use wasmer::{AsStoreMut, Function, FunctionEnv, FunctionEnvMut, Global, Imports, Memory, Module, Value};

use self::requests::{MessageFrame, ObjectRequest, OperationFrame, RangeFrame, RemindFrame, ReminderFrame};
use crate::frames::{self, FRAME_BYTES_MAX};

/// The module from which guests import, and its functions.
const MODULE: &str = "gritmesh_1.0";
const NAMES: [&str; 17] = [
    "take",
    "get",
    "put",
    "remove",
    "range",
    "length",
    "clear",
    "start",
    "forget",
    "send",
    "remind",
    "cancel_reminder",
    "reminders",
    "object",
    "random",
    "log",
    "abort",
];

/// The price of an import in points. Together with the price of the bytes that the import copies, it covers
/// the time that the node needs.
const IMPORT_POINTS: u64 = 200;
/// An import can copy this many bytes for one point.
pub(crate) const BYTES_PER_POINT: u64 = 4;
/// The price of a changed entry of a collection. It covers the time in which the node writes the entry after the handler.
const CHANGE_POINTS: u64 = 300;
/// The price of an entry that the node reads from a collection.
const ENTRY_POINTS: u64 = 50;
/// The price of skipping a changed entry while the node reads a collection.
const SKIP_POINTS: u64 = 10;
/// Maximum length of the message of `abort`, which the node keeps with the failure. The rest of a longer
/// message is ignored.
const ABORT_BYTES_MAX: u32 = 4 << 10;
/// Maximum length of all log lines of one run of a handler. Further lines are ignored.
const LOG_BYTES_MAX: usize = 64 << 10;
/// A shorter line counts as this long, because the log adds the time and the actor to each.
const LINE_BYTES_MIN: usize = 128;

/// The data of an instance that its imports use.
#[derive(Default)]
pub(crate) struct ImportData {
    /// `None` while the guest runs no handler.
    access: Option<GuestAccess>,
    /// The result of the last import, until the guest takes it.
    result: Vec<u8>,
    log_bytes: usize,
    /// The bytes that the handler has passed to the node.
    passed_bytes: u64,
    /// The number of entries of collections that the handler has changed.
    changes: u64,
    /// The variables and assets of the module's bundle.
    environment: Arc<ActorEnvironment>,
    /// `None` until the instance exists.
    pub(crate) exports: Option<ImportedExports>,
}

impl ImportData {
    pub(crate) fn new(environment: Arc<ActorEnvironment>) -> Self {
        Self { environment, ..Self::default() }
    }

    /// Gives the guest access to its actor. `is_new` says that a handler begins, so that its limits count from zero.
    pub(crate) fn begin(&mut self, access: GuestAccess, is_new: bool) {
        self.access = Some(access);
        if is_new {
            (self.log_bytes, self.passed_bytes, self.changes) = (0, 0, 0);
        }
    }

    /// Takes the access back. The next handler may belong to another actor, so it must not find a result of this one.
    pub(crate) fn end(&mut self) -> GuestAccess {
        self.result = Vec::new();
        self.access.take().expect("imports only borrow the access")
    }

    pub(crate) const fn passed_bytes(&self) -> u64 {
        self.passed_bytes
    }
}

/// The exports of the guest that its imports use.
#[derive(Clone)]
pub(crate) struct ImportedExports {
    pub(crate) memory: Memory,
    /// The points that the guest has left.
    pub(crate) points: Global,
}

/// Why an import ends the guest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Stop {
    #[error("the points are used up")]
    FuelExhausted,
    #[error("{0}")]
    Aborted(String),
    /// The guest has called an import in a wrong way.
    #[error("{0}")]
    Misused(String),
}

type Env<'a> = FunctionEnvMut<'a, ImportData>;

/// What an import returns to the guest: a kind and a number.
type Status = Result<u64, Stop>;

/// Whether guests can import a function.
pub(crate) fn is_known(module: &str, name: &str) -> bool {
    match module {
        MODULE => NAMES.contains(&name),
        bundle::MODULE => bundle::NAMES.contains(&name),
        _ => false,
    }
}

/// Creates the functions that a module imports. The names were checked before.
pub(crate) fn create(store: &mut impl AsStoreMut, env: &FunctionEnv<ImportData>, module: &Module) -> Imports {
    let mut imports = Imports::new();
    for import in module.imports() {
        let function = match import.name() {
            "take" => Function::new_typed_with_env(store, env, take),
            "get" => Function::new_typed_with_env(store, env, get),
            "put" => Function::new_typed_with_env(store, env, put),
            "remove" => Function::new_typed_with_env(store, env, remove),
            "range" => Function::new_typed_with_env(store, env, range),
            "length" => Function::new_typed_with_env(store, env, length),
            "clear" => Function::new_typed_with_env(store, env, clear),
            "start" => Function::new_typed_with_env(store, env, start),
            "forget" => Function::new_typed_with_env(store, env, forget),
            "send" => Function::new_typed_with_env(store, env, send),
            "remind" => Function::new_typed_with_env(store, env, remind),
            "cancel_reminder" => Function::new_typed_with_env(store, env, cancel_reminder),
            "reminders" => Function::new_typed_with_env(store, env, reminders),
            "object" => Function::new_typed_with_env(store, env, object),
            "random" => Function::new_typed_with_env(store, env, random),
            "log" => Function::new_typed_with_env(store, env, log),
            "abort" => Function::new_typed_with_env(store, env, abort),
            "env" => Function::new_typed_with_env(store, env, bundle::env),
            "asset" => Function::new_typed_with_env(store, env, bundle::asset),
            _ => continue,
        };
        imports.define(import.module(), import.name(), function);
    }
    imports
}

/// Uses up the points for an import that copies bytes.
fn charge(env: &mut Env<'_>, bytes: usize) -> Result<(), Stop> {
    pay(env, IMPORT_POINTS + bytes as u64 / BYTES_PER_POINT)
}

/// Uses up the points for changes of a collection.
fn pay_changes(env: &mut Env<'_>, changes: u64) -> Result<(), Stop> {
    env.data_mut().changes += changes;
    pay(env, changes.saturating_mul(CHANGE_POINTS))
}

/// Uses up points. Ends the guest if it has too few.
fn pay(env: &mut Env<'_>, price: u64) -> Result<(), Stop> {
    let (data, mut store) = env.data_and_store_mut();
    let exports = data.exports.as_ref().ok_or_else(too_early)?;
    let Value::I64(points) = exports.points.get(&mut store) else { return Err(Stop::FuelExhausted) };
    let rest = points.cast_unsigned().checked_sub(price).ok_or(Stop::FuelExhausted)?;
    let set = exports.points.set(&mut store, Value::I64(rest.cast_signed()));
    set.map_err(|error| Stop::Misused(error.message()))
}

/// Ends a `start` function that calls an import. The node could not count the points of that call.
fn too_early() -> Stop {
    Stop::Misused("it calls a function too early".to_owned())
}

/// Copies bytes from the memory of the guest.
fn read(env: &mut Env<'_>, address: u32, len: u32) -> Result<Vec<u8>, Stop> {
    let len = len as usize;
    if len > FRAME_BYTES_MAX {
        return Err(Stop::Misused(format!("it passes {len} bytes at once, more than {FRAME_BYTES_MAX}")));
    }
    charge(env, len)?;
    let (data, store) = env.data_and_store_mut();
    data.passed_bytes += len as u64;
    let exports = data.exports.as_ref().ok_or_else(too_early)?;
    let mut bytes = vec![0; len];
    let copied = exports.memory.view(&store).read(u64::from(address), &mut bytes);
    copied
        .map_err(|_| Stop::Misused(format!("it passes {len} bytes at {address}, outside of its memory")))?;
    Ok(bytes)
}

fn text(env: &mut Env<'_>, address: u32, len: u32) -> Result<String, Stop> {
    let bytes = read(env, address, len)?;
    String::from_utf8(bytes).map_err(|_| Stop::Misused("it passes a text that is not UTF-8".to_owned()))
}

fn frame<T: DeserializeOwned>(env: &mut Env<'_>, address: u32, len: u32) -> Result<T, Stop> {
    let bytes = read(env, address, len)?;
    frames::decode(&bytes).map_err(|reason| Stop::Misused(format!("it passes a malformed frame: {reason}")))
}

/// Uses the access of the running handler. While the guest describes its types, there is none.
fn with_access<T>(
    env: &mut Env<'_>,
    work: impl FnOnce(&mut GuestAccess) -> Result<T, Failure>,
) -> Result<T, Failure> {
    match &mut env.data_mut().access {
        Some(access) => work(access),
        None => {
            let detail = "only a running handler can use this import";
            Err(Failure::new(FailureCode::BadArguments, detail))
        }
    }
}

/// The status of an import. Its result waits until the guest takes it.
fn finish(env: &mut Env<'_>, result: Result<Option<Vec<u8>>, Failure>) -> Status {
    let (kind, bytes) = match result {
        Ok(Some(bytes)) => (0, bytes),
        Ok(None) => (1, Vec::new()),
        Err(failure) => (2, frames::failure(&failure)),
    };
    let Ok(len) = u32::try_from(bytes.len()) else {
        return Err(Stop::Misused("it asks for more than 4 GiB at once".to_owned()));
    };
    charge(env, bytes.len())?;
    env.data_mut().result = bytes;
    Ok((kind << 32) | u64::from(len))
}

/// The status of an import whose result is a frame.
fn finish_frame<T: Serialize>(env: &mut Env<'_>, result: Result<T, Failure>) -> Status {
    finish(env, result.map(|result| Some(frames::encode(&result))))
}

/// The status of an import without a result.
fn finish_empty(env: &mut Env<'_>, result: Result<(), Failure>) -> Status {
    finish(env, result.map(|()| Some(Vec::new())))
}

fn take(mut env: Env<'_>, address: u32) -> Result<(), Stop> {
    let (data, store) = env.data_and_store_mut();
    let result = std::mem::take(&mut data.result);
    let exports = data.exports.as_ref().ok_or_else(too_early)?;
    let copied = exports.memory.view(&store).write(u64::from(address), &result);
    copied.map_err(|_| Stop::Misused(format!("it takes a result to {address}, outside of its memory")))
}

fn get(mut env: Env<'_>, collection: u32, collection_len: u32, key: u32, key_len: u32) -> Status {
    let collection = text(&mut env, collection, collection_len)?;
    let key = read(&mut env, key, key_len)?;
    let found = with_access(&mut env, |access| access.get(&collection, &key));
    finish(&mut env, found)
}

fn put(
    mut env: Env<'_>,
    collection: u32,
    collection_len: u32,
    key: u32,
    key_len: u32,
    value: u32,
    value_len: u32,
) -> Status {
    let collection = text(&mut env, collection, collection_len)?;
    let (key, value) = (read(&mut env, key, key_len)?, read(&mut env, value, value_len)?);
    pay_changes(&mut env, 1)?;
    let put = with_access(&mut env, |access| access.put(&collection, key, value));
    finish_empty(&mut env, put)
}

fn remove(mut env: Env<'_>, collection: u32, collection_len: u32, key: u32, key_len: u32) -> Status {
    let collection = text(&mut env, collection, collection_len)?;
    let key = read(&mut env, key, key_len)?;
    pay_changes(&mut env, 1)?;
    let removed = with_access(&mut env, |access| access.remove(&collection, &key));
    finish_empty(&mut env, removed)
}

fn range(mut env: Env<'_>, address: u32, len: u32) -> Status {
    let range: RangeFrame = frame(&mut env, address, len)?;
    let skipped = env.data().changes;
    pay(&mut env, skipped.saturating_mul(SKIP_POINTS))?;
    let found = with_access(&mut env, |access| range.read(access));
    let entries = found.as_ref().map_or(0, Vec::len) as u64;
    pay(&mut env, entries * ENTRY_POINTS)?;
    finish_frame(&mut env, found)
}

fn length(mut env: Env<'_>, collection: u32, collection_len: u32) -> Status {
    let collection = text(&mut env, collection, collection_len)?;
    let length = with_access(&mut env, |access| access.len(&collection));
    finish_frame(&mut env, length)
}

fn clear(mut env: Env<'_>, collection: u32, collection_len: u32) -> Status {
    let collection = text(&mut env, collection, collection_len)?;
    let entries = with_access(&mut env, |access| access.len(&collection)).unwrap_or_default();
    pay_changes(&mut env, entries)?;
    let cleared = with_access(&mut env, |access| access.clear(&collection));
    finish_empty(&mut env, cleared)
}

fn start(mut env: Env<'_>, address: u32, len: u32) -> Status {
    let operation: OperationFrame = frame(&mut env, address, len)?;
    let started = with_access(&mut env, |access| access.start(operation.into_operation()));
    match started {
        Ok(number) => Ok(u64::from(number)),
        Err(failure) => finish(&mut env, Err(failure)),
    }
}

fn forget(mut env: Env<'_>, operation: u32) -> Result<(), Stop> {
    charge(&mut env, 0)?;
    if let Some(access) = &mut env.data_mut().access {
        access.forget(operation);
    }
    Ok(())
}

fn send(mut env: Env<'_>, address: u32, len: u32) -> Status {
    let message: MessageFrame = frame(&mut env, address, len)?;
    let sent = with_access(&mut env, |access| access.send(message.into_message()));
    finish_empty(&mut env, sent)
}

fn remind(mut env: Env<'_>, address: u32, len: u32) -> Status {
    let reminder: RemindFrame = frame(&mut env, address, len)?;
    let set = with_access(&mut env, |access| reminder.set(access));
    finish_empty(&mut env, set)
}

fn cancel_reminder(mut env: Env<'_>, name: u32, name_len: u32) -> Status {
    let name = text(&mut env, name, name_len)?;
    let cancelled = with_access(&mut env, |access| access.cancel_reminder(&name));
    finish_empty(&mut env, cancelled)
}

fn reminders(mut env: Env<'_>) -> Status {
    let reminders = with_access(&mut env, |access| access.reminders());
    let frames = reminders.map(|all| all.into_iter().map(ReminderFrame::from).collect::<Vec<_>>());
    finish_frame(&mut env, frames)
}

fn object(mut env: Env<'_>, address: u32, len: u32) -> Status {
    let request: ObjectRequest = frame(&mut env, address, len)?;
    let result = with_access(&mut env, |access| request.run(access));
    finish(&mut env, result.map(Some))
}

fn random(mut env: Env<'_>) -> Result<u64, Stop> {
    charge(&mut env, 0)?;
    let access = env.data().access.as_ref();
    access
        .map(GuestAccess::random)
        .ok_or_else(|| Stop::Misused("only a running handler can get random numbers".to_owned()))
}

fn log(mut env: Env<'_>, level: i32, line: u32, len: u32) -> Result<(), Stop> {
    let line = text(&mut env, line, len)?;
    let data = env.data_mut();
    data.log_bytes += line.len().max(LINE_BYTES_MIN);
    if data.log_bytes > LOG_BYTES_MAX {
        return Ok(());
    }
    let actor = data.access.as_ref().map_or_else(String::new, |access| access.address().to_string());
    match level {
        1 => tracing::error!(actor, "{line}"),
        2 => tracing::warn!(actor, "{line}"),
        3 => tracing::info!(actor, "{line}"),
        _ => tracing::debug!(actor, "{line}"),
    }
    Ok(())
}

fn abort(mut env: Env<'_>, message: u32, len: u32) -> Result<(), Stop> {
    let message = read(&mut env, message, len.min(ABORT_BYTES_MAX))?;
    Err(Stop::Aborted(String::from_utf8_lossy(&message).into_owned()))
}
