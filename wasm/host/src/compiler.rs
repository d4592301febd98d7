//! Compiles modules, or loads them from the cache.

use std::collections::VecDeque;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread;

use gritmesh_runtime::sync::Mutex;
use wasmer::sys::wasmparser::Operator;
use wasmer::sys::{CompilerConfig, Cranelift, EngineBuilder, Features, NativeEngineExt};
use wasmer::{Engine, Module};
use wasmer_middlewares::Metering;

use crate::bulk::BulkMemory;
use crate::cache::ModuleCache;
use crate::error::GuestError;
use crate::priority::lower_priority;
use crate::settings::{GuestSettings, HandlerLimits};

/// The version of the compiler. Compiled modules of other versions may have another form.
const COMPILER_VERSION: &str = "7.1.0";

/// The version of [`price`] and of the changes that `bulk` makes. Increase it when one of them changes.
const PRICES_VERSION: u32 = 3;

/// The number of bytes that cost one point when a new instance copies the data of its module. Copying them
/// takes about as long as one simple instruction.
const BYTES_PER_POINT: u64 = 64;

/// A compiled module with its own Wasmer engine. An engine's middlewares can serve only one module.
#[derive(Clone, Debug)]
pub(crate) struct Compiled {
    pub(crate) engine: Engine,
    pub(crate) module: Module,
    /// The price of copying the data and the tables of the module into a new instance, in points.
    pub(crate) copying_points: u64,
}

/// Compiles the modules of one host.
pub(crate) struct Compiler {
    settings: GuestSettings,
    /// The modules that were loaded last, with their hashes. The newest one is the last.
    kept: Mutex<VecDeque<(blake3::Hash, Compiled)>>,
}

impl Compiler {
    pub(crate) fn new(settings: GuestSettings) -> Self {
        Self { settings, kept: Mutex::default() }
    }

    /// Compiles a checked module, or loads it if it was compiled before. `hash` is its BLAKE3 hash.
    pub(crate) fn compiled(&self, bytes: &[u8], hash: &blake3::Hash) -> Result<Compiled, GuestError> {
        if let Some((_, compiled)) = self.kept.lock().iter().find(|(kept, _)| kept == hash) {
            return Ok(compiled.clone());
        }
        let (engine, module) = self.load_or_compile(bytes, hash)?;
        let compiled = Compiled { engine, module, copying_points: bytes.len() as u64 / BYTES_PER_POINT };
        let mut kept = self.kept.lock();
        kept.push_back((*hash, compiled.clone()));
        if kept.len() > self.settings.modules_kept {
            kept.pop_front();
        }
        Ok(compiled)
    }

    fn load_or_compile(&self, bytes: &[u8], hash: &blake3::Hash) -> Result<(Engine, Module), GuestError> {
        let limits = self.settings.limits();
        let engine = engine(limits);
        let cache = self.settings.cache.as_ref().map(|folder| {
            let target = engine.target();
            // Code for one processor may use instructions that another one lacks.
            let target = format!("{} {:?}", target.triple(), target.cpu_features());
            let limits = format!("{} {}", limits.points, limits.memory_pages);
            let kind = format!("{COMPILER_VERSION} {PRICES_VERSION} {limits} {target}");
            ModuleCache::new(folder, &kind)
        });
        if let Some(cached) = cache.as_ref().and_then(|cache| cache.load(hash)) {
            return Ok(cached);
        }
        let module = compile(&engine, bytes).map_err(|detail| GuestError::Unusable { detail })?;
        if let Some(cache) = cache {
            cache.store(hash, &module);
        }
        Ok((engine, module))
    }
}

/// Compiles on all cores with a low priority. Uses a new thread, because the calling thread could not raise its
/// priority again afterwards.
fn compile(engine: &Engine, bytes: &[u8]) -> Result<Module, String> {
    thread::scope(|scope| {
        let compiling = thread::Builder::new().name("guest-compiler".to_owned()).spawn_scoped(scope, || {
            lower_priority();
            Module::new(engine, bytes).map_err(|error| error.to_string())
        });
        let compiling = compiling.map_err(|error| format!("the compiler gets no thread: {error}"))?;
        compiling.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}

fn engine(limits: HandlerLimits) -> Engine {
    let mut compiler = Cranelift::new();
    // Without canonicalization, the bits of a NaN would depend on the processor.
    compiler.canonicalize_nans(true);
    // The order matters: `Metering` comes second, so it also counts the instructions that `BulkMemory` adds.
    compiler.push_middleware(Arc::new(BulkMemory::new(limits.memory_pages)));
    compiler.push_middleware(Arc::new(Metering::new(limits.points, price)));
    let features = Features { threads: false, simd: false, ..Features::new() };
    EngineBuilder::new(compiler).set_features(Some(features)).engine().into()
}

/// The price of an instruction in points. A point is about the time of a simple instruction.
fn price(operator: &Operator<'_>) -> u64 {
    match operator {
        // `memory.grow` asks the operating system for memory.
        Operator::MemoryGrow { .. } => 5_000,
        Operator::MemoryCopy { .. } | Operator::MemoryFill { .. } | Operator::MemoryInit { .. } => 20,
        Operator::I32DivS
        | Operator::I32DivU
        | Operator::I32RemS
        | Operator::I32RemU
        | Operator::I64DivS
        | Operator::I64DivU
        | Operator::I64RemS
        | Operator::I64RemU
        | Operator::F32Div
        | Operator::F64Div
        | Operator::F32Sqrt
        | Operator::F64Sqrt => 5,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_knows_the_version_of_the_compiler() {
        let manifest = include_str!("../../../Cargo.toml");
        assert!(manifest.contains(&format!("wasmer = {{ version = \"={COMPILER_VERSION}\"")));
    }
}
