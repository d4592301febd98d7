//! The settings of a host of WebAssembly modules.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::thread::available_parallelism;

use gritmesh_actor::ActorEnvironment;

use crate::frames::FRAME_BYTES_MAX;

/// The settings of a [`GuestHost`](crate::GuestHost).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GuestSettings {
    /// The points that one run of a handler may use in total, before and after its waits. A point is about one
    /// instruction. Default 10 million, which take about 20 ms.
    pub points: u64,
    /// The memory that one run of a handler may use, in bytes. Default 64 MiB.
    pub memory_bytes: u64,
    /// The memory that all handlers may use together while they wait, in bytes. Default 2 GiB.
    pub waiting_memory_bytes: u64,
    /// The number of threads on which handlers compute. 0: all handlers compute on the threads of their callers, so that
    /// a simulated run can be repeated. Default: half of the cores, and at least one.
    pub threads: usize,
    /// The folder for compiled modules. `None`: modules are compiled after each start of the node.
    pub cache: Option<PathBuf>,
    /// The number of compiled modules that stay in memory for their next load. Default 1, because the node that gets a
    /// new bundle loads it twice: first to check it, then to run it.
    pub modules_kept: usize,
}

/// The variables, assets and limits that a bundle provides for its module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GuestOptions {
    /// The variables and assets that the handlers can read.
    pub environment: ActorEnvironment,
    /// The limits of all actor types of the module.
    pub limits: GuestLimits,
    /// The limits of individual actor types, by name. A limit that is set here overrides the one in `limits`.
    pub type_limits: BTreeMap<String, GuestLimits>,
}

/// The limits of one run of a handler. If a limit is absent or exceeds the host's limit, the host's limit
/// applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GuestLimits {
    /// The points that the handler may use in total, before and after its waits.
    pub points: Option<u64>,
    /// The size of the instance's memory in bytes.
    pub memory_bytes: Option<u64>,
    /// The size of the handler's result in bytes: its answer or error, and the new plain fields. The host allows 4 MiB.
    pub output_bytes: Option<u64>,
}

/// The limits that apply to one run of a handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HandlerLimits {
    pub(crate) points: u64,
    pub(crate) memory_pages: u32,
    pub(crate) output_bytes: usize,
}

impl Default for GuestSettings {
    fn default() -> Self {
        let cores = available_parallelism().map_or(1, usize::from);
        Self {
            points: 10_000_000,
            memory_bytes: 64 << 20,
            waiting_memory_bytes: 2 << 30,
            threads: (cores / 2).max(1),
            cache: None,
            modules_kept: 1,
        }
    }
}

impl GuestSettings {
    /// Changes the points that one run of a handler may use.
    #[must_use]
    pub const fn with_points(mut self, points: u64) -> Self {
        self.points = points;
        self
    }

    /// Changes the memory that one run of a handler may use, in bytes.
    #[must_use]
    pub const fn with_memory_bytes(mut self, memory_bytes: u64) -> Self {
        self.memory_bytes = memory_bytes;
        self
    }

    /// Changes the memory that all handlers may use together while they wait, in bytes.
    #[must_use]
    pub const fn with_waiting_memory_bytes(mut self, waiting_memory_bytes: u64) -> Self {
        self.waiting_memory_bytes = waiting_memory_bytes;
        self
    }

    /// Changes the number of threads on which handlers compute.
    #[must_use]
    pub const fn with_threads(mut self, threads: usize) -> Self {
        self.threads = threads;
        self
    }

    /// Changes the folder for compiled modules.
    #[must_use]
    pub fn with_cache(mut self, folder: impl Into<PathBuf>) -> Self {
        self.cache = Some(folder.into());
        self
    }

    /// Changes the number of compiled modules that stay in memory for their next load.
    #[must_use]
    pub const fn with_modules_kept(mut self, modules: usize) -> Self {
        self.modules_kept = modules;
        self
    }

    /// The highest limits that a handler can have.
    pub(crate) fn limits(&self) -> HandlerLimits {
        let memory_pages = pages(self.memory_bytes);
        HandlerLimits { points: self.points, memory_pages, output_bytes: FRAME_BYTES_MAX }
    }

    /// The limits of the handlers of an actor type.
    pub(crate) fn limits_of(&self, options: &GuestOptions, actor_type: &str) -> HandlerLimits {
        let of_type = options.type_limits.get(actor_type).copied().unwrap_or_default();
        let lower = |host: u64, limit: fn(&GuestLimits) -> Option<u64>| {
            limit(&of_type).or_else(|| limit(&options.limits)).map_or(host, |limit| limit.min(host))
        };
        HandlerLimits {
            points: lower(self.points, |limits| limits.points),
            memory_pages: pages(lower(self.memory_bytes, |limits| limits.memory_bytes)),
            output_bytes: lower(FRAME_BYTES_MAX as u64, |limits| limits.output_bytes) as usize,
        }
    }
}

/// A size in pages of WebAssembly, which have 64 KiB.
fn pages(bytes: u64) -> u32 {
    u32::try_from(bytes >> 16).unwrap_or(u32::MAX).clamp(1, 1 << 16)
}
