//! How all imports get their arguments from a guest, pass their results to it, and charge it for both.

use std::sync::Arc;

use gritmesh_actor::{ActorEnvironment, GuestAccess, GuestOperation};
use gritmesh_runtime::{Failure, FailureCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use wasmer::{FunctionEnvMut, Global, Memory, Value};

use crate::frames::{self, FRAME_BYTES_MAX};

/// The price of an import in points. Together with the price of the bytes that the import copies, it covers
/// the time that the node needs.
const IMPORT_POINTS: u64 = 200;
/// An import can copy this many bytes for one point.
pub(crate) const BYTES_PER_POINT: u64 = 4;

/// The data of an instance that its imports use.
#[derive(Default)]
pub(crate) struct ImportData {
    /// `None` while the guest runs no handler.
    pub(super) access: Option<GuestAccess>,
    /// The result of the last import, until the guest takes it.
    pub(super) result: Vec<u8>,
    pub(super) log_bytes: usize,
    /// The bytes that the handler has passed to the node.
    passed_bytes: u64,
    /// The number of entries of collections that the handler has changed.
    pub(super) changes: u64,
    /// The variables and assets of the module's bundle.
    pub(super) environment: Arc<ActorEnvironment>,
    /// `None` until the instance exists.
    pub(crate) exports: Option<ImportedExports>,
}

impl ImportData {
    pub(crate) fn new(environment: Arc<ActorEnvironment>) -> Self {
        Self { environment, ..Self::default() }
    }

    /// Gives the guest access to its actor. `is_new` is true at the start of a handler, and resets its usage counters.
    pub(crate) fn begin(&mut self, access: GuestAccess, is_new: bool) {
        self.access = Some(access);
        if is_new {
            (self.log_bytes, self.passed_bytes, self.changes) = (0, 0, 0);
        }
    }

    /// Takes the `GuestAccess` back and clears the last result. The next handler may belong to another actor, and must
    /// not see that result.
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

/// The reason why an import stops the guest.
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

pub(super) type Env<'a> = FunctionEnvMut<'a, ImportData>;

/// What an import returns to the guest. The upper 32 bits are 0 for a result, 1 for no value, and 2 for a failure. The
/// lower 32 bits are the length of the result or failure, or the number of a started operation.
pub(super) type Status = Result<u64, Stop>;

/// Charges the guest for one call of an import that copies this many bytes.
pub(super) fn charge(env: &mut Env<'_>, bytes: usize) -> Result<(), Stop> {
    pay(env, IMPORT_POINTS + bytes as u64 / BYTES_PER_POINT)
}

/// Subtracts `price` from the guest's points. Stops the guest if it has too few.
pub(super) fn pay(env: &mut Env<'_>, price: u64) -> Result<(), Stop> {
    let (data, mut store) = env.data_and_store_mut();
    let exports = data.exports.as_ref().ok_or_else(too_early)?;
    let Value::I64(points) = exports.points.get(&mut store) else { return Err(Stop::FuelExhausted) };
    let rest = points.cast_unsigned().checked_sub(price).ok_or(Stop::FuelExhausted)?;
    let set = exports.points.set(&mut store, Value::I64(rest.cast_signed()));
    set.map_err(|error| Stop::Misused(error.message()))
}

/// The error for a module whose `start` function calls an import. The node cannot charge points that early.
pub(super) fn too_early() -> Stop {
    Stop::Misused("it calls a function too early".to_owned())
}

/// Copies bytes from the memory of the guest.
pub(super) fn read(env: &mut Env<'_>, address: u32, len: u32) -> Result<Vec<u8>, Stop> {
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

pub(super) fn text(env: &mut Env<'_>, address: u32, len: u32) -> Result<String, Stop> {
    let bytes = read(env, address, len)?;
    String::from_utf8(bytes).map_err(|_| Stop::Misused("it passes a text that is not UTF-8".to_owned()))
}

pub(super) fn frame<T: DeserializeOwned>(env: &mut Env<'_>, address: u32, len: u32) -> Result<T, Stop> {
    let bytes = read(env, address, len)?;
    frames::decode(&bytes).map_err(|reason| Stop::Misused(format!("it passes a malformed frame: {reason}")))
}

/// Calls a function with the running handler's `GuestAccess`. Fails if no handler runs, for example while the guest
/// describes its types.
pub(super) fn with_access<T>(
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

/// Returns the status of an import, and keeps the result until the guest takes it.
pub(super) fn finish(env: &mut Env<'_>, result: Result<Option<Vec<u8>>, Failure>) -> Status {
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
pub(super) fn finish_frame<T: Serialize>(env: &mut Env<'_>, result: Result<T, Failure>) -> Status {
    finish(env, result.map(|result| Some(frames::encode(&result))))
}

/// The status of an import without a result.
pub(super) fn finish_empty(env: &mut Env<'_>, result: Result<(), Failure>) -> Status {
    finish(env, result.map(|()| Some(Vec::new())))
}

/// Starts an operation. Returns the status of the import, which contains the number of the operation.
pub(super) fn start_operation(env: &mut Env<'_>, operation: GuestOperation) -> Status {
    match with_access(env, |access| access.start(operation)) {
        Ok(number) => Ok(u64::from(number)),
        Err(failure) => finish(env, Err(failure)),
    }
}
