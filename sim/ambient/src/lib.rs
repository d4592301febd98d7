//! Detects handlers that use the clock, randomness, threads or sleeps of the real machine.
//!
//! **Problem.** A simulated run is repeatable only if handlers take time and randomness from their `Context`. A
//! single call of `Instant::now`, deep in a dependency, can make a failure disappear when its seed runs again. The
//! lints of this workspace do not cover an application's code.
//!
//! **Design.** This crate defines the functions of the C library that the standard library calls: `clock_gettime`,
//! `getrandom`, `nanosleep`, `clock_nanosleep` and `pthread_create`. The linker prefers them to those of the shared
//! library. Each one calls the real function, which it finds with `dlsym`. If the thread is [within] a handler, the
//! function also records its caller, without allocating, because the caller may be an allocator. [`take_uses`] resolves
//! the source locations later. The crate `madsim` uses the same technique but returns simulated time. Here the code
//! gets the real result, so that a test behaves the same with and without this crate.
//!
//! There is one exception: on a thread that was [prepared](prepare), the seed determines the keys of
//! `HashMap`. So the iteration order of a map is the same in each run of a seed.
//!
//! **Why a separate crate.** Every program that links this crate uses these functions instead of the C library's, even
//! if it never calls the crate. The program `gritmesh` depends on the simulator for `gritmesh sim`, but must never run
//! with these versions. Therefore the simulator depends on this crate only with its feature `test`, which the program
//! does not enable. A test of the workspace checks the program's dependency tree.
//!
//! **Deliberately absent.** Systems other than Linux with the GNU C library: this crate does not watch
//! handlers there. Code that makes system calls directly. Locks and endless loops: they call none of these
//! functions, and the simulator detects them by the real time that they take.

mod places;
mod recorder;
mod uses;

#[cfg(all(target_os = "linux", target_env = "gnu", not(target_feature = "crt-static")))]
mod interposed;

pub use recorder::{prepare, take_uses, within};
pub use uses::{HandlerName, Source, Use};
