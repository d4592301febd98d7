//! The functions that a guest can import, as `docs/abi.md` specifies them.

mod bundle;
mod log;
mod passing;
mod requests;
mod upload;

use gritmesh_actor::GuestAccess;
use wasmer::{AsStoreMut, Function, FunctionEnv, Imports, Module};

pub(crate) use self::passing::{BYTES_PER_POINT, ImportData, ImportedExports, Stop};
use self::passing::{
    Env, Status, charge, finish, finish_empty, finish_frame, frame, pay, read, start_operation, text,
    too_early, with_access,
};
use self::requests::{MessageFrame, ObjectRequest, OperationFrame, RangeFrame, RemindFrame, ReminderFrame};

/// The module name under which guests import the functions of ABI version 1.0. `NAMES` lists these functions.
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

/// The points for changing an entry of a collection. They pay for the node's write of the entry after the handler.
const CHANGE_POINTS: u64 = 300;
/// The price of an entry that the node reads from a collection.
const ENTRY_POINTS: u64 = 50;
/// The price of skipping a changed entry while the node reads a collection. Each read of a range pays it once for every
/// change that the handler has made so far.
const SKIP_POINTS: u64 = 10;
/// Maximum length of the message of `abort`, which the node keeps with the failure. The rest of a longer
/// message is ignored.
const ABORT_BYTES_MAX: u32 = 4 << 10;

/// Whether guests can import a function.
pub(crate) fn is_known(module: &str, name: &str) -> bool {
    match module {
        MODULE => NAMES.contains(&name),
        bundle::MODULE => bundle::NAMES.contains(&name),
        upload::MODULE => upload::NAMES.contains(&name),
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
            "log" => Function::new_typed_with_env(store, env, log::log),
            "abort" => Function::new_typed_with_env(store, env, abort),
            "env" => Function::new_typed_with_env(store, env, bundle::env),
            "asset" => Function::new_typed_with_env(store, env, bundle::asset),
            "write_part" => Function::new_typed_with_env(store, env, upload::write_part),
            _ => continue,
        };
        imports.define(import.module(), import.name(), function);
    }
    imports
}

/// Charges the guest for changing this many entries of a collection.
fn pay_changes(env: &mut Env<'_>, changes: u64) -> Result<(), Stop> {
    env.data_mut().changes += changes;
    pay(env, changes.saturating_mul(CHANGE_POINTS))
}

/// Charges the guest for the changed entries that a pass over a collection may have to skip.
fn pay_skips(env: &mut Env<'_>) -> Result<(), Stop> {
    let skipped = env.data().changes;
    pay(env, skipped.saturating_mul(SKIP_POINTS))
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
    pay_skips(&mut env)?;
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
    // The node reads the entries to remove them.
    if entries > 0 {
        pay_skips(&mut env)?;
    }
    pay_changes(&mut env, entries)?;
    let cleared = with_access(&mut env, |access| access.clear(&collection));
    finish_empty(&mut env, cleared)
}

fn start(mut env: Env<'_>, address: u32, len: u32) -> Status {
    let operation: OperationFrame = frame(&mut env, address, len)?;
    start_operation(&mut env, operation.into_operation())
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

fn abort(mut env: Env<'_>, message: u32, len: u32) -> Result<(), Stop> {
    let message = read(&mut env, message, len.min(ABORT_BYTES_MAX))?;
    Err(Stop::Aborted(String::from_utf8_lossy(&message).into_owned()))
}
