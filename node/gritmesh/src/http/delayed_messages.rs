//! Delayed messages to volatile actors. They wait in memory: a node that stops loses them, and logs the loss.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use gritmesh_core::DynamicCall;
use gritmesh_runtime::{Failure, FailureCode};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::problem::Problem;

/// Memory for all delayed messages, in KiB. It also limits their number, because each message counts as at
/// least one KiB.
const WAITING_KIB_MAX: usize = 64 * 1024;

/// Maximum memory for the delayed messages of one tenant. In addition, a message is refused if its tenant's total, with
/// the message, would exceed the part of `WAITING_KIB_MAX` that is free now. So the allowance of each tenant shrinks as
/// the memory fills, and no tenant can use it all up.
const TENANT_KIB_MAX: usize = 16 * 1024;

/// The delayed messages of one node. They are lost on drop.
#[derive(Debug)]
pub(super) struct DelayedMessages {
    budget: Arc<Mutex<MemoryBudget>>,
    timers: Mutex<JoinSet<()>>,
}

impl DelayedMessages {
    pub(super) fn new() -> Self {
        Self { budget: Arc::default(), timers: Mutex::default() }
    }

    /// Sends a message after a delay, if the node still runs at that time.
    pub(super) fn send_after(
        &self,
        core: &Arc<gritmesh_core::Node>,
        delay: Duration,
        call: DynamicCall,
    ) -> Result<(), Problem> {
        // A node that lacks the type accepts any name of a method.
        let kib = (call.arguments.len() + call.method.len()) / 1024 + 1;
        let reservation = Reservation::from(&self.budget, call.address.tenant(), kib)?;
        let core: Weak<gritmesh_core::Node> = Arc::downgrade(core);
        let mut timers = self.timers.lock();
        while timers.try_join_next().is_some() {}
        timers.spawn(async move {
            sleep(delay).await;
            drop(reservation);
            if let Some(core) = core.upgrade() {
                core.send_dynamic(call);
            }
        });
        Ok(())
    }
}

impl Drop for DelayedMessages {
    fn drop(&mut self) {
        let timers = self.timers.get_mut();
        while timers.try_join_next().is_some() {}
        if !timers.is_empty() {
            let messages = timers.len();
            tracing::warn!(messages, "delayed messages of volatile actors are lost with this node");
        }
    }
}

/// The memory reserved for one message. Released on drop.
struct Reservation {
    budget: Arc<Mutex<MemoryBudget>>,
    tenant: String,
    kib: usize,
}

impl Reservation {
    fn from(budget: &Arc<Mutex<MemoryBudget>>, tenant: &str, kib: usize) -> Result<Self, Failure> {
        budget.lock().reserve(tenant, kib)?;
        Ok(Self { budget: Arc::clone(budget), tenant: tenant.to_owned(), kib })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.lock().release(&self.tenant, self.kib);
    }
}

/// The reserved memory, in total and for each tenant.
#[derive(Debug, Default)]
struct MemoryBudget {
    reserved_kib: usize,
    by_tenant: BTreeMap<String, usize>,
}

impl MemoryBudget {
    fn reserve(&mut self, tenant: &str, kib: usize) -> Result<(), Failure> {
        let own = self.by_tenant.get(tenant).copied().unwrap_or_default() + kib;
        let free = WAITING_KIB_MAX - self.reserved_kib;
        if own > TENANT_KIB_MAX.min(free) {
            let detail = match own > TENANT_KIB_MAX {
                true => format!(
                    "the delayed messages of tenant `{tenant}` on this node may have at most {} MiB",
                    TENANT_KIB_MAX / 1024
                ),
                false => "too many delayed messages are queued on this node".to_owned(),
            };
            return Err(Failure::new(FailureCode::Overloaded, detail));
        }
        self.reserved_kib += kib;
        self.by_tenant.insert(tenant.to_owned(), own);
        Ok(())
    }

    fn release(&mut self, tenant: &str, kib: usize) {
        self.reserved_kib -= kib;
        if let Some(own) = self.by_tenant.get_mut(tenant) {
            *own -= kib;
            if *own == 0 {
                self.by_tenant.remove(tenant);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reserves memory of this size for a tenant until the first refusal. Returns the number of reservations.
    fn fill(budget: &mut MemoryBudget, tenant: &str, kib: usize) -> usize {
        (0..).take_while(|_| budget.reserve(tenant, kib).is_ok()).count()
    }

    #[test]
    fn one_tenant_leaves_memory_for_the_others() {
        let mut budget = MemoryBudget::default();
        let largest = 2049;
        assert_eq!(fill(&mut budget, "a", largest), TENANT_KIB_MAX / largest);
        assert!(budget.reserve("a", largest).unwrap_err().detail.contains("tenant `a`"));
        for tenant in ["b", "c", "d", "e"] {
            assert!(fill(&mut budget, tenant, largest) > 0, "{tenant}");
        }
        for tenant in 0..8 {
            assert!(fill(&mut budget, &tenant.to_string(), 1) > 0, "{tenant} has nothing waiting");
        }
        assert!(budget.reserved_kib <= WAITING_KIB_MAX);
    }

    #[test]
    fn released_memory_can_be_reserved_again() {
        let mut budget = MemoryBudget::default();
        let count = fill(&mut budget, "a", 100);
        (0..count).for_each(|_| budget.release("a", 100));
        assert_eq!((budget.reserved_kib, budget.by_tenant.len()), (0, 0));
        assert_eq!(fill(&mut budget, "a", 100), count);
    }
}
