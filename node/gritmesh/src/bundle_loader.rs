//! Turns the bundles of deployments into actor types.

use std::fmt;
use std::path::{Path, PathBuf};

use gritmesh_core::{BuildLoader, LoadedBuild};
use gritmesh_runtime::{Failure, FailureCode};
use gritmesh_wasm_host::{GuestHost, GuestSettings};

use crate::bundle::Bundle;
use crate::config::{Limits, SecretString};

/// The folder for compiled modules, in the data directory. If it is missing, the node compiles the modules
/// again.
const COMPILED: &str = "modules";

/// The folder with the secrets of bundles, in the data directory. Each secret is a file named after its variable.
const SECRETS: &str = "secrets";

/// Loads bundles with WebAssembly modules.
pub(crate) struct BundleLoader {
    host: GuestHost,
    secrets: PathBuf,
}

impl BundleLoader {
    pub(crate) fn new(limits: &Limits, data: &Path) -> Self {
        let settings = GuestSettings::default()
            .with_points(limits.guest_points)
            .with_memory_bytes(limits.guest_memory.0)
            .with_cache(data.join(COMPILED));
        Self { host: GuestHost::new(settings), secrets: data.join(SECRETS) }
    }

    /// Reads the value of a secret. The error names the file, never the content.
    fn secret(&self, name: &str) -> Result<String, Failure> {
        let file = self.secrets.join(name);
        let file = file.display();
        match SecretString::new(format!("@{file}")).reveal() {
            Ok(value) => Ok(value.unwrap_or_default()),
            Err(error) => {
                let detail =
                    format!("the secret `{name}` is missing: put it into {file} on each node ({error})");
                Err(Failure::new(FailureCode::BadArguments, detail))
            }
        }
    }
}

impl BuildLoader for BundleLoader {
    fn load(&self, bundle: &[u8]) -> Result<LoadedBuild, Failure> {
        let bundle = Bundle::from_bytes(bundle).map_err(|error| unusable(&error))?;
        let mut options = bundle.options();
        for name in bundle.secrets() {
            options.environment = options.environment.with_variable(name, self.secret(name)?);
        }
        let module = self.host.load_with(bundle.module(), options).map_err(|error| unusable(&error))?;
        Ok(LoadedBuild { types: module.types() })
    }
}

/// Returns the failure for a bundle that no node can load. The operator must change the bundle.
fn unusable(error: &dyn fmt::Display) -> Failure {
    Failure::new(FailureCode::BadArguments, error.to_string())
}
