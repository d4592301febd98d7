//! The calls that handlers make to non-deterministic functions.

use std::ffi::c_void;
use std::fmt;

/// Maximum number of stack frames recorded for each call. The frames must reach from the C library, through
/// the standard library and a dependency, to the handler.
pub(crate) const FRAMES_MAX: usize = 48;

/// A method of an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HandlerName {
    /// The name of the actor type in the cluster.
    pub actor_type: &'static str,
    /// The method.
    pub method: &'static str,
}

impl fmt::Display for HandlerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}::{}`", self.actor_type, self.method)
    }
}

/// A kind of non-deterministic function of the operating system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// The system time.
    Clock,
    /// System randomness.
    Randomness,
    /// A sleep of the thread.
    Sleep,
    /// A new thread.
    Thread,
    /// Any of them: the list of calls is full, so this call and all later ones are not recorded.
    Unrecorded,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Clock => "reads the system clock: use `Context::now` or `Context::unix_time`",
            Self::Randomness => "uses system randomness: use `Context::random`",
            Self::Sleep => "puts its thread to sleep: await `Context::sleep`",
            Self::Thread => "starts a thread: call another actor instead",
            Self::Unrecorded => {
                "and later handlers are not watched, because too many places call the system: log less"
            }
        })
    }
}

/// One call by a handler to a non-deterministic function.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Use {
    /// The handler.
    pub handler: HandlerName,
    /// The kind of function.
    pub source: Source,
    /// The source location, for example `src/shop.rs:17`, if debug information is available.
    pub place: Option<String>,
}

impl fmt::Display for Use {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.handler, self.source)?;
        self.place.iter().try_for_each(|place| write!(f, " ({place})"))
    }
}

/// The raw record of a [`Use`]. It contains stack addresses instead of a source location, because finding the
/// location allocates memory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Noted {
    pub(crate) handler: HandlerName,
    pub(crate) source: Source,
    pub(crate) frames: [*mut c_void; FRAMES_MAX],
}
