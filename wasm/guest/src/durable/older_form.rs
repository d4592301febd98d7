//! A guest cannot store its state in the form of an older version, because the ABI has no field for that form.

/// Lets the code that `#[handlers]` generates for `migrate_back` reach the error that explains this.
#[derive(Debug)]
pub struct OlderForm;

impl OlderForm {
    /// Has the signature of the same function for native actors.
    pub fn of<A, Old>(_migrate_back: fn(&A) -> Option<Old>, _state: Option<&A>) -> Self {
        Self
    }
}
