//! Loads WebAssembly modules for the nodes of one simulated cluster.

use gritmesh_core::{BuildLoader, LoadedBuild};
use gritmesh_runtime::{Failure, FailureCode};
use gritmesh_wasm_host::{GuestHost, GuestSettings};

/// The number of compiled modules that a cluster caches, so that loading them again needs no compilation.
const MODULES_KEPT: usize = 16;

/// Loads bundles that consist of one module. The nodes share the compiled code, but each loaded bundle has its own
/// WebAssembly instances.
pub(crate) struct ModuleLoader(GuestHost);

impl ModuleLoader {
    /// A loader whose guests compute on the thread of the simulator, so that a run can be repeated.
    pub(crate) fn new(settings: GuestSettings) -> Self {
        Self(GuestHost::new(settings.with_threads(0).with_modules_kept(MODULES_KEPT)))
    }
}

impl BuildLoader for ModuleLoader {
    fn load(&self, bundle: &[u8]) -> Result<LoadedBuild, Failure> {
        let module = self.0.load(bundle);
        let module = module.map_err(|error| Failure::new(FailureCode::BadArguments, error.to_string()))?;
        Ok(LoadedBuild { types: module.types() })
    }
}
