//! A guest cannot store its state in the form of an older version, because the ABI has no field for that form.

/// A stub for the code that `#[handlers]` generates for `migrate_back`. `migrating_back` reports the error.
#[derive(Debug)]
pub struct OlderForm;

impl OlderForm {
    /// Has the signature of the same function for native actors.
    pub fn of<A, Old>(_migrate_back: fn(&A) -> Option<Old>, _state: Option<&A>) -> Self {
        Self
    }
}
