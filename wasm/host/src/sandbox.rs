//! An instance of a module. It runs one handler at a time.

use std::sync::Arc;

use gritmesh_actor::{ActorEnvironment, GuestAccess};
use gritmesh_runtime::{Failure, FailureCode};
use wasmer::{FunctionEnv, Instance, Memory, RuntimeError, Store, TypedFunction, Value};
use wasmer_middlewares::metering::{MeteringPoints, get_remaining_points, set_remaining_points};

use crate::bulk::{GROWTH_REFUSED, MEMORY_PAGES};
use crate::compiler::Compiled;
use crate::error::GuestError;
use crate::imports::{self, ImportData, ImportedExports, Stop};
use crate::settings::HandlerLimits;

/// The export that holds the remaining points. The metering middleware adds it.
const REMAINING_POINTS: &str = "wasmer_metering_remaining_points";

/// An export of the guest that takes a frame and returns a frame.
type FrameFunction = TypedFunction<(u32, u32), u64>;

/// An instance of a module.
pub(crate) struct Sandbox {
    store: Store,
    env: FunctionEnv<ImportData>,
    instance: Instance,
    memory: Memory,
    alloc: TypedFunction<u32, u32>,
    handle: FrameFunction,
    /// The export that continues a handler after an operation. `None` if the guest never waits.
    resume: Option<FrameFunction>,
    /// The limits of the handler that runs, or that ran last.
    limits: HandlerLimits,
    /// The cost of creating this instance, in points: its initialization, and the copy of the module's data.
    creation_points: u64,
}

/// Which part of a handler runs. A part ends when the handler returns, or waits for an operation such as a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    /// The first part of the handler, which gets the call.
    Handle,
    /// The part after an operation.
    Resume,
}

/// The result of running a handler until it returns or waits for an operation.
pub(crate) struct PartEnd {
    /// The frame that the guest returned. `None` if it waits.
    pub(crate) frame: Result<Option<Vec<u8>>, Failure>,
    pub(crate) access: GuestAccess,
    /// The points that are left for the next parts.
    pub(crate) points: u64,
}

impl Sandbox {
    /// Creates an instance, and runs its initialization within `limits`, which the module was compiled with.
    pub(crate) fn new(
        compiled: &Compiled,
        environment: &Arc<ActorEnvironment>,
        limits: HandlerLimits,
    ) -> Result<Self, GuestError> {
        let mut store = Store::new(compiled.engine.clone());
        let env = FunctionEnv::new(&mut store, ImportData::new(Arc::clone(environment)));
        let imports = imports::create(&mut store, &env, &compiled.module);
        let instance = Instance::new(&mut store, &compiled.module, &imports).map_err(unusable)?;
        let exports = &instance.exports;
        let memory = exports.get_memory("memory").map_err(unusable)?.clone();
        let remaining = exports.get_global(REMAINING_POINTS).map_err(unusable)?.clone();
        env.as_mut(&mut store).exports = Some(ImportedExports { memory: memory.clone(), points: remaining });
        let alloc = exports.get_typed_function(&store, "gm_alloc").map_err(unusable)?;
        let handle = exports.get_typed_function(&store, "gm_handle").map_err(unusable)?;
        let resume = exports.get_typed_function(&store, "gm_resume").ok();
        let initialize = exports.get_typed_function::<(), ()>(&store, "_initialize").ok();
        let mut sandbox =
            Self { store, env, instance, memory, alloc, handle, resume, limits, creation_points: 0 };
        if let Some(initialize) = initialize {
            let initialized = initialize.call(&mut sandbox.store);
            initialized.map_err(|error| GuestError::Stopped(sandbox.failure_of(&error)))?;
        }
        sandbox.creation_points = sandbox.initialization_points() + compiled.copying_points;
        Ok(sandbox)
    }

    /// Returns the frame that describes the actor types of the module.
    pub(crate) fn describe(&mut self) -> Result<Vec<u8>, GuestError> {
        self.set_points(self.limits.points);
        let exports = &self.instance.exports;
        let describe = exports.get_typed_function::<(), u64>(&self.store, "gm_describe").map_err(unusable)?;
        let described = describe.call(&mut self.store).map_err(|error| self.failure_of(&error));
        let frame = described.and_then(|packed| self.read(packed)).map_err(GuestError::Stopped)?;
        frame.ok_or_else(|| GuestError::BadDescription { detail: "`gm_describe` returns 0".to_owned() })
    }

    /// Sets the limits of the next handler.
    pub(crate) fn set_limits(&mut self, limits: HandlerLimits) {
        if limits.memory_pages != self.limits.memory_pages {
            let global =
                self.instance.exports.get_global(MEMORY_PAGES).expect("the compiler adds the export");
            let set = global.set(&mut self.store, Value::I32(limits.memory_pages.cast_signed()));
            set.expect("the compiler has added a mutable `i32`");
        }
        self.limits = limits;
    }

    /// Runs a part of a handler.
    pub(crate) fn run(&mut self, entry: Entry, frame: &[u8], access: GuestAccess, points: u64) -> PartEnd {
        self.set_points(points);
        self.env.as_mut(&mut self.store).begin(access, entry == Entry::Handle);
        let frame = self.pass(entry, frame);
        let points = self.remaining_points();
        let access = self.env.as_mut(&mut self.store).end();
        PartEnd { frame, access, points }
    }

    /// The points that the initialization took. Call this before anything else runs in the instance.
    pub(crate) fn initialization_points(&mut self) -> u64 {
        self.limits.points.saturating_sub(self.remaining_points())
    }

    /// Returns the cost of creating this instance, in points. Later calls return 0.
    pub(crate) const fn take_creation_points(&mut self) -> u64 {
        std::mem::replace(&mut self.creation_points, 0)
    }

    /// The bytes that a waiting handler holds: its memory, and what it has passed to the node.
    pub(crate) fn held_bytes(&self) -> u64 {
        self.memory_bytes() + self.env.as_ref(&self.store).passed_bytes()
    }

    /// The present size of the memory in bytes.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory.view(&self.store).data_size()
    }

    /// The present size of the memory in pages of 64 KiB.
    pub(crate) fn memory_pages(&self) -> u32 {
        self.memory.view(&self.store).size().0
    }

    /// Whether the memory has ever failed to grow.
    pub(crate) fn has_lacked_memory(&mut self) -> bool {
        let refused = self.instance.exports.get_global(GROWTH_REFUSED);
        refused.is_ok_and(|refused| refused.get(&mut self.store) == Value::I32(1))
    }

    fn pass(&mut self, entry: Entry, frame: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
        let trapped = |detail: &str| Failure::new(FailureCode::Trapped, detail);
        let function = match entry {
            Entry::Handle => self.handle.clone(),
            Entry::Resume => self
                .resume
                .clone()
                .ok_or_else(|| trapped("the guest waits, but does not export `gm_resume`"))?,
        };
        let len = u32::try_from(frame.len()).map_err(|_| trapped("the frame for the guest is too large"))?;
        let address = self.alloc.call(&mut self.store, len).map_err(|error| self.failure_of(&error))?;
        if address == 0 {
            let detail =
                format!("the guest has no room for a call of {len} bytes in {}", self.memory_limit());
            return Err(Failure::new(FailureCode::MemoryExceeded, detail));
        }
        let copied = self.memory.view(&self.store).write(u64::from(address), frame);
        copied.map_err(|_| trapped("`gm_alloc` returned an address outside of the guest's memory"))?;
        let packed = function.call(&mut self.store, address, len).map_err(|error| self.failure_of(&error))?;
        self.read(packed)
    }

    /// Copies the frame that the guest has returned. `None` if it returned 0.
    fn read(&self, packed: u64) -> Result<Option<Vec<u8>>, Failure> {
        if packed == 0 {
            return Ok(None);
        }
        let (address, len) = (packed >> 32, (packed & u64::from(u32::MAX)) as usize);
        if len > self.limits.output_bytes {
            let detail = format!("the guest returned {len} bytes, more than {}", self.limits.output_bytes);
            return Err(Failure::new(FailureCode::TooLarge, detail));
        }
        let mut frame = vec![0; len];
        match self.memory.view(&self.store).read(address, &mut frame) {
            Ok(()) => Ok(Some(frame)),
            Err(_) => {
                let detail = format!("the guest returned {len} bytes at {address}, outside of its memory");
                Err(Failure::new(FailureCode::Trapped, detail))
            }
        }
    }

    fn remaining_points(&mut self) -> u64 {
        match get_remaining_points(&mut self.store, &self.instance) {
            MeteringPoints::Remaining(points) => points,
            MeteringPoints::Exhausted => 0,
        }
    }

    fn set_points(&mut self, points: u64) {
        set_remaining_points(&mut self.store, &self.instance, points);
    }

    /// Describes the memory limit and the settings that determine it, for an error message.
    fn memory_limit(&self) -> String {
        let pages = self.limits.memory_pages;
        // A page has 64 KiB.
        let size = match pages % 16 {
            0 => format!("{} MiB", pages / 16),
            _ => format!("{} KiB", u64::from(pages) * 64),
        };
        format!(
            "{size} of memory, the limit by `memory` in the `gritmesh.toml` of its bundle, or by the setting \
             `limits.guest_memory` of the nodes"
        )
    }

    /// Translates the error with which the guest has ended.
    fn failure_of(&mut self, error: &RuntimeError) -> Failure {
        let is_exhausted =
            matches!(get_remaining_points(&mut self.store, &self.instance), MeteringPoints::Exhausted);
        let stop = error.downcast_ref::<Stop>();
        if is_exhausted || stop == Some(&Stop::FuelExhausted) {
            let detail = format!(
                "the handler needed more than {} points, the limit by `points` in the `gritmesh.toml` of its \
                 bundle, or by the setting `limits.guest_points` of the nodes: divide its work into several \
                 messages, or raise the limit",
                self.limits.points
            );
            return Failure::new(FailureCode::FuelExhausted, detail);
        }
        if self.has_lacked_memory() {
            let detail = format!("the handler needed more than {}", self.memory_limit());
            return Failure::new(FailureCode::MemoryExceeded, detail);
        }
        match stop {
            Some(Stop::Aborted(message)) => Failure::new(FailureCode::Aborted, message),
            Some(Stop::Misused(reason)) => Failure::new(
                FailureCode::Trapped,
                format!("the guest used an import in a wrong way: {reason}"),
            ),
            _ => {
                let place = error.trace().first().and_then(|frame| frame.function_name());
                let place = place.map_or_else(String::new, |function| format!(" in `{function}`"));
                Failure::new(FailureCode::Trapped, format!("{}{place}", error.message()))
            }
        }
    }
}

fn unusable(error: impl std::fmt::Display) -> GuestError {
    GuestError::Unusable { detail: error.to_string() }
}
