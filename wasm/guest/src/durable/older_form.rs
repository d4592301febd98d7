//! A guest cannot store its state in the form of an older version, because the ABI has no field for that form.

/// A stub. `#[handlers]` generates code that names this type if an actor has `migrate_back`. With the stub, that code
/// passes the type check, and the function `migrating_back` can refuse the actor type at compile time.
#[derive(Debug)]
pub struct OlderForm;

impl OlderForm {
    /// Does nothing. It only matches the signature of `OlderForm::of` for native actors.
    pub fn of<A, Old>(_migrate_back: fn(&A) -> Option<Old>, _state: Option<&A>) -> Self {
        Self
    }
}
