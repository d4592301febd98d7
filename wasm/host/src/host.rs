//! Loads modules.

use std::fmt;
use std::sync::Arc;

use gritmesh_actor::{ActorType, TypeDescription};

use crate::check::{check, check_memory, limit};
use crate::compiler::Compiler;
use crate::description;
use crate::error::GuestError;
use crate::instances::Instances;
use crate::program::{RunningModule, TypeProgram};
use crate::sandbox::Sandbox;
use crate::settings::{GuestOptions, GuestSettings};
use crate::threads::ComputeThreads;
use crate::waiting_memory::WaitingMemory;

/// Loads WebAssembly modules and runs their actors.
pub struct GuestHost {
    settings: GuestSettings,
    compiler: Compiler,
    threads: ComputeThreads,
    waiting: WaitingMemory,
}

impl GuestHost {
    /// A host with these settings. It starts the threads on which handlers compute.
    #[must_use]
    pub fn new(settings: GuestSettings) -> Self {
        let threads = ComputeThreads::new(settings.threads);
        let waiting = WaitingMemory::new(settings.waiting_memory_bytes);
        Self { compiler: Compiler::new(settings.clone()), settings, threads, waiting }
    }

    /// Checks a module, compiles it or loads it from the cache, and reads which actor types it has.
    ///
    /// Compiling takes some 10 ms for a small module, and seconds for a large one. So the calling thread must be one that
    /// may block.
    ///
    /// # Errors
    /// If the module is invalid, exceeds a limit, or does not follow `docs/abi.md`.
    pub fn load(&self, module: &[u8]) -> Result<GuestModule, GuestError> {
        self.load_with(module, GuestOptions::default())
    }

    /// Like [`Self::load`], for a module that is part of a bundle.
    ///
    /// # Errors
    /// As for [`Self::load`], and if the options have limits for a type that the module lacks.
    pub fn load_with(&self, module: &[u8], mut options: GuestOptions) -> Result<GuestModule, GuestError> {
        let highest = self.settings.limits();
        check(module, highest.memory_pages)?;
        let hash = blake3::hash(module);
        let compiled = self.compiler.compiled(module, &hash)?;
        let environment = Arc::new(std::mem::take(&mut options.environment));
        let mut sandbox = Sandbox::new(&compiled, &environment, highest)?;
        let (first_pages, first_points) = (sandbox.memory_pages(), sandbox.initialization_points());
        let described = description::read(&sandbox.describe()?)?;
        let is_unknown = |name: &&String| described.iter().all(|described| described.name != **name);
        if let Some(name) = options.type_limits.keys().find(is_unknown) {
            let known = described.into_iter().map(|described| described.name).collect();
            return Err(GuestError::UnknownType { name: name.clone(), known });
        }
        let instances = Instances::new(compiled, environment, highest);
        let (threads, waiting) = (self.threads.clone(), self.waiting.clone());
        let module = Arc::new(RunningModule { instances, threads, waiting });
        let actor_type = |description: TypeDescription| -> Result<Arc<dyn ActorType>, GuestError> {
            let limits = self.settings.limits_of(&options, &description.name);
            check_memory(first_pages.into(), limits.memory_pages)?;
            // Each query initializes a new instance, so the initialization must stay within the type's limit of points.
            limit("points in its initialization", first_points, limits.points)?;
            let paces = description.schema.methods.keys().map(|method| (method.clone(), Arc::default()));
            let (module, version) = (Arc::clone(&module), description.schema.version);
            let program = TypeProgram { module, version, limits, paces: paces.collect() };
            Ok(description.into_type(Arc::new(program))?)
        };
        let types = described.into_iter().map(actor_type);
        Ok(GuestModule { hash: *hash.as_bytes(), types: types.collect::<Result<_, _>>()? })
    }
}

/// A module that is ready to run.
#[derive(Clone)]
pub struct GuestModule {
    hash: [u8; 32],
    types: Vec<Arc<dyn ActorType>>,
}

impl GuestModule {
    /// The actor types of the module. The module stays in memory while one of them is in use, even if this
    /// value is dropped.
    pub fn types(&self) -> Vec<Arc<dyn ActorType>> {
        self.types.clone()
    }

    /// The BLAKE3 hash of the module.
    pub const fn hash(&self) -> [u8; 32] {
        self.hash
    }
}

impl fmt::Debug for GuestHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GuestHost").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl fmt::Debug for GuestModule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.types.iter().map(|of| of.info().name)).finish()
    }
}
