//! The result of a check.

use std::error::Error;
use std::fmt::Debug;

/// The worlds have no damaged disks, so an error of the code under test is a violation, too.
pub(crate) type Checked<T = ()> = Result<T, Box<dyn Error>>;

pub(crate) fn demand(holds: bool, violation: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(violation().into()) }
}

/// Demands that a value is the expected one. The text is shortened, because values can be large.
pub(crate) fn same<T: Debug + PartialEq>(what: &str, found: T, expected: T) -> Checked {
    demand(found == expected, || {
        let (found, expected) = (format!("{found:?}"), format!("{expected:?}"));
        format!("{what}: found {found:.300}, expected {expected:.300}")
    })
}
