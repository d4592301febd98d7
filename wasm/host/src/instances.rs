//! The instances of a module. Idle instances are reused, because creating an instance often takes longer than
//! running a handler.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use gritmesh_actor::ActorEnvironment;
use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{Failure, FailureCode};

use crate::compiler::Compiled;
use crate::sandbox::Sandbox;
use crate::settings::HandlerLimits;

/// Maximum number of instances of one module. Most of them belong to handlers that wait.
const INSTANCES_MAX: usize = 1_000;
/// Maximum number of idle instances of one module. More would only hold memory.
const IDLE_MAX: usize = 16;
/// Maximum memory of an idle instance. An instance with more memory is dropped when its handler has ended.
const IDLE_BYTES_MAX: u64 = 4 << 20;

/// The instances of one module.
pub(crate) struct Instances {
    compiled: Compiled,
    environment: Arc<ActorEnvironment>,
    /// The limits that the module was compiled with.
    limits: HandlerLimits,
    idle: Mutex<Vec<CountedSandbox>>,
    /// The number of instances, idle or not.
    count: Arc<AtomicUsize>,
}

/// An instance of a module. It counts towards `INSTANCES_MAX` until it is dropped.
pub(crate) struct CountedSandbox {
    pub(crate) sandbox: Sandbox,
    /// The tenant whose actors the instance has run.
    tenant: Box<str>,
    _counted: Counted,
}

struct Counted(Arc<AtomicUsize>);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Instances {
    pub(crate) fn new(compiled: Compiled, environment: Arc<ActorEnvironment>, limits: HandlerLimits) -> Self {
        Self { compiled, environment, limits, idle: Mutex::default(), count: Arc::default() }
    }

    /// Returns an instance for a handler. A query gets a new instance, so that it cannot leave data behind for
    /// other handlers. Any other handler may get an idle instance of the same tenant, if the instance's memory
    /// is within the handler's limit.
    pub(crate) fn take(
        &self,
        tenant: &str,
        is_query: bool,
        limits: HandlerLimits,
    ) -> Result<CountedSandbox, Failure> {
        let fits = |idle: &CountedSandbox| {
            *idle.tenant == *tenant && idle.sandbox.memory_pages() <= limits.memory_pages
        };
        let reuse = || {
            let mut idle = self.idle.lock();
            idle.iter().rposition(fits).map(|latest| idle.remove(latest))
        };
        let reused = if is_query { None } else { reuse() };
        let mut taken = reused.map_or_else(|| self.create(tenant), Ok)?;
        taken.sandbox.set_limits(limits);
        Ok(taken)
    }

    /// Keeps an instance for reuse after its handler has ended, unless its memory is large or failed to grow.
    pub(crate) fn give_back(&self, mut sandbox: CountedSandbox) {
        if sandbox.sandbox.memory_bytes() > IDLE_BYTES_MAX || sandbox.sandbox.has_lacked_memory() {
            return;
        }
        let mut idle = self.idle.lock();
        // A full pool evicts its oldest instance, because the tenant of that instance may have no more calls.
        let oldest = (idle.len() >= IDLE_MAX).then(|| idle.remove(0));
        idle.push(sandbox);
        // The lock is released first, because dropping an instance takes some time.
        drop(idle);
        drop(oldest);
    }

    fn create(&self, tenant: &str) -> Result<CountedSandbox, Failure> {
        let counted = Counted(Arc::clone(&self.count));
        if self.count.fetch_add(1, Ordering::Relaxed) >= INSTANCES_MAX {
            let detail = format!("{INSTANCES_MAX} handlers of this module wait or run already");
            return Err(Failure::new(FailureCode::Overloaded, detail));
        }
        let sandbox = Sandbox::new(&self.compiled, &self.environment, self.limits);
        let sandbox = sandbox.map_err(|error| Failure::new(FailureCode::Trapped, error.to_string()))?;
        Ok(CountedSandbox { sandbox, tenant: tenant.into(), _counted: counted })
    }
}
