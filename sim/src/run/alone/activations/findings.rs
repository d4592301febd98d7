//! Keeps the first violation of a run. Checks cannot panic, because activations catch the panics of handlers.

use std::fmt::Debug;
use std::sync::{Arc, OnceLock};

#[derive(Clone, Default)]
pub(super) struct Findings(Arc<OnceLock<String>>);

impl Findings {
    /// Reports `otherwise` about a subject, unless the condition holds.
    pub(super) fn require(&self, holds: bool, otherwise: &str, subject: &dyn Debug) {
        if !holds {
            self.0.get_or_init(|| format!("{otherwise}: {subject:?}"));
        }
    }

    pub(super) fn first(&self) -> Option<String> {
        self.0.get().cloned()
    }
}
