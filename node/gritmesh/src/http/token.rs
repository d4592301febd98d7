//! The token for administrative requests from other machines.

use std::sync::Arc;

use arc_swap::ArcSwapOption;

/// The token that a node requires for administrative requests, if it has one. It can be replaced while requests run.
#[derive(Clone)]
pub(crate) struct Token(Arc<ArcSwapOption<String>>);

impl Token {
    pub(crate) fn new(token: Option<String>) -> Self {
        Self(Arc::new(ArcSwapOption::from_pointee(token)))
    }

    pub(crate) fn replace(&self, token: Option<String>) {
        self.0.store(token.map(Arc::new));
    }

    pub(super) fn get(&self) -> Option<Arc<String>> {
        self.0.load_full()
    }
}
