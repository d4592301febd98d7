//! How checkers report what they find.

use gritmesh_runtime::Instant;

/// The function that a checker calls for each *finding*, that is, each violation that it finds. The arguments are the
/// name of the invariant, the time of the violation, and the details.
pub(crate) type Found<'a> = &'a mut dyn FnMut(&'static str, Instant, String);
