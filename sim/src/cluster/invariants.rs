//! The invariants of a test: conditions that hold always, or eventually.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use gritmesh_runtime::Instant;

use super::Sim;

/// Interval between checks of invariants while time passes. After a crash, a shard has no leader for longer than this,
/// so a check also sees the state between two leaders.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Timeout of conditions that must hold eventually.
const EVENTUALLY_LIMIT: Duration = Duration::from_secs(60);

/// Interval between two checks of a condition that must hold eventually.
const TRY_EVERY: Duration = Duration::from_millis(100);

/// Checks the cluster. The error describes the violation.
type Invariant = dyn Fn(&Sim) -> Result<(), String>;

/// The invariants that must always hold, and the time of the next check.
#[derive(Default)]
pub(super) struct Invariants {
    always: Vec<(String, Box<Invariant>)>,
    next: Option<Instant>,
    /// The name of the invariant or condition that did not hold.
    broken: Option<String>,
    /// The beginning and the end of the test's last series of calls. An invariant limits its length.
    pub(super) calls: Range<Instant>,
}

impl Invariants {
    pub(super) const fn next(&self) -> Option<Instant> {
        self.next
    }
}

impl Sim {
    /// Checks an invariant now, and every 100 ms while this simulation lets time pass. The invariant sees all
    /// nodes and their state. If it needs facts that only clients know, such as acknowledged writes, the test
    /// must share them with the closure. The invariant cannot call actors, because calls take time. Use
    /// [`eventually`](Self::eventually) for that.
    ///
    /// # Panics
    /// As soon as the invariant does not hold, here or in any method that lets time pass.
    pub fn always(
        &mut self,
        name: impl Into<String>,
        invariant: impl Fn(&Self) -> Result<(), String> + 'static,
    ) {
        self.invariants.always.push((name.into(), Box::new(invariant)));
        self.check_invariants();
    }

    /// Ends all faults, waits until the cluster has recovered, and retries until a condition holds. The condition
    /// may call actors. Returns the condition's value.
    ///
    /// # Panics
    /// If the cluster does not recover, or if the condition does not hold within another minute of virtual time.
    pub fn eventually<T>(
        &mut self,
        name: &str,
        mut condition: impl FnMut(&mut Self) -> Result<T, String>,
    ) -> T {
        self.settle();
        let until = self.now() + EVENTUALLY_LIMIT;
        loop {
            match condition(self) {
                Ok(value) => return value,
                Err(wrong) if self.now() >= until => {
                    self.invariants.broken = Some(name.to_owned());
                    panic!("still wrong {EVENTUALLY_LIMIT:?} after the last fault: {name}: {wrong}")
                }
                Err(_) => self.advance(TRY_EVERY),
            }
        }
    }

    /// Checks all invariants that must always hold.
    pub(super) fn check_invariants(&mut self) {
        let now = self.now();
        self.invariants.next = (!self.invariants.always.is_empty()).then(|| now + CHECK_EVERY);
        let broken = self.invariants.always.iter().find_map(|(name, invariant)| {
            let wrong = invariant(self).err()?;
            Some((name.clone(), wrong))
        });
        if let Some((name, wrong)) = broken {
            self.invariants.broken = Some(name.clone());
            panic!("invariant broken at {now}: {name}: {wrong}");
        }
    }

    /// The name of the invariant or condition whose violation ended the test.
    #[cfg(feature = "test")]
    pub(crate) fn broken_invariant(&self) -> Option<&str> {
        self.invariants.broken.as_deref()
    }
}

impl fmt::Debug for Invariants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&String> = self.always.iter().map(|(name, _)| name).collect();
        f.debug_struct("Invariants")
            .field("always", &names)
            .field("broken", &self.broken)
            .finish_non_exhaustive()
    }
}
