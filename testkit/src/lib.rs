//! The parts that the tests of several packages share.
//!
//! **Problem.** A machine is a synchronous value, so its tests need little: virtual time, some events between
//! the machines, and a disk that they can read, write and damage. If each package writes these parts itself,
//! the tests of two packages use different words for one thing.
//!
//! **Design.** A [`SimulatedWorld`] contains a few machines. It owns a [`Timeline`], and says what its events
//! do. [`MemoryDisk`] is a node's disk in memory. It passes the same conformance tests as the real disk, and
//! the test chooses its faults. A world makes its random choices with [`pick`], [`weighted_events`] and
//! [`shrink_limits`], and checks promises with [`require`]. An [`Audit`] checks the state of a part.
//!
//! The network, the crashes and the checked rules differ from world to world, so each world has its own code
//! for them. But the methods have the same names in all worlds, and most of them also in the simulator of
//! whole clusters:
//!
//! | word | meaning |
//! |---|---|
//! | `advance(duration)` | time passes; worlds whose tests do this very often have `advance_ms(100)` |
//! | `run_until(limit, condition)` | time passes until a condition holds |
//! | `block_on(future)` | time passes until a future completes |
//! | `settle()` | everything in flight arrives, and no time passes |
//! | `start`, `crash`, `restart` | a process begins, ends without warning, and begins again on its old disk |
//! | `stall` | a process does nothing for a while |
//! | `partition`, `isolate`, `cut_link` | some nodes cannot reach others |
//! | `heal` | all faults of the network end |
//!
//! **Deliberately absent.** Everything that knows a protocol, because this package depends on
//! `gritmesh-runtime` alone. Only tests and the simulator use it, so the nodes of an application do not contain it.

mod audit;
mod checked;
mod clock;
mod disk;
mod draws;
mod recorded;
mod timeline;

pub use audit::{Audit, require_all};
pub use checked::{Checked, require};
pub use clock::ManualClock;
pub use disk::{MemoryDisk, TableRows};
pub use draws::{pick, shrink_limits, weighted_events};
pub use recorded::assert_recorded;
pub use timeline::{SimulatedWorld, Timeline};
