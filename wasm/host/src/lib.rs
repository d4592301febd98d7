//! Runs actor types that come as WebAssembly modules.
//!
//! **Problem.** New code must run on a node that is already up, next to other people's actors. The code may
//! loop forever, use up all memory, or describe itself wrongly. The node must stay up and answer its other
//! calls in time.
//!
//! **Why the obvious answer fails.** If each module had its own process, each call would switch between
//! processes. Within one process, a thread cannot be stopped from outside. And a timeout is not deterministic:
//! the same call may time out on one machine and succeed on another.
//!
//! **Design.** A [`GuestHost`] checks a module, compiles it, and asks it for its actor types. The result is a
//! [`GuestModule`], whose types a node hosts like any other. The module has no access to anything but the functions in
//! `docs/abi.md`. Each instruction costs a point, and a handler that has used up its points ends. So a handler ends
//! after the same instruction on every machine.
//!
//! ```text
//!   bytes ─► check ─► compile, or load from the cache ─► describe ─► actor types
//!                                                                        │ a call
//!   instance from the pool ◄── thread for computing, or that of the caller ◄─┘
//!        │ ends: answer and changes          │ waits: keeps its instance, but no thread
//! ```
//!
//! An instance never keeps an actor's state. A handler receives and returns the state, so any instance can run
//! any call. After a query, or after a handler that was stopped, the instance is dropped. An instance serves
//! only one tenant, so a mistake in a module cannot show one tenant what another one has left in its memory.
//!
//! A handler runs on the thread of its caller if the latest runs of its method were quick, because a switch
//! of threads would make such a run noticeably longer. All other handlers run on a separate thread pool. This
//! pool and the compiler's threads have a low priority, so the calls of the node run first.
//!
//! **Deliberately absent.** The distribution of modules, and the choice of which node runs which module.

mod bulk;
mod cache;
mod check;
mod compiler;
mod description;
mod error;
mod frames;
mod host;
mod imports;
mod instances;
mod pace;
mod priority;
mod program;
mod sandbox;
mod settings;
mod threads;
mod waiting_memory;

pub use error::GuestError;
pub use host::{GuestHost, GuestModule};
pub use settings::{GuestLimits, GuestOptions, GuestSettings};
