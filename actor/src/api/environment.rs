//! The variables and files that an application provides in addition to its code.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The variables and assets of an application, which its handlers read by [`Context::env`](crate::Context::env) and
/// [`Context::asset`](crate::Context::asset).
///
/// A deployed bundle contains its variables and assets. For actors that are compiled into a node, the application
/// provides them as a resource. So the same source code works in both cases:
///
/// ```
/// use std::sync::Arc;
///
/// use gritmesh_actor::testing::TestActor;
/// use gritmesh_actor::{ActorEnvironment, Context, actor, handlers};
/// use serde::{Deserialize, Serialize};
///
/// #[actor(crate = gritmesh_actor)]
/// #[derive(Default, Serialize, Deserialize)]
/// struct Till {
///     cents: u64,
/// }
///
/// #[handlers(crate = gritmesh_actor)]
/// impl Till {
///     fn pay(&mut self, cents: u64, ctx: &mut Context<'_>) -> String {
///         self.cents += cents;
///         format!("{} {}", self.cents, ctx.env("CURRENCY").unwrap_or_default())
///     }
/// }
///
/// let environment = ActorEnvironment::new().with_variable("CURRENCY", "yen");
/// let mut till = TestActor::<Till>::new("1").provide(Arc::new(environment));
/// assert_eq!(till.call(|till| till.pay(5)), Ok("5 yen".to_owned()));
/// ```
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ActorEnvironment {
    variables: BTreeMap<String, String>,
    assets: BTreeMap<String, Arc<[u8]>>,
}

impl ActorEnvironment {
    /// An environment without variables and assets.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a variable. Its value may be secret: it is never printed.
    #[must_use]
    pub fn with_variable(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.variables.insert(name.into(), value.into());
        self
    }

    /// Adds an asset, a file that handlers can read, under a path such as `prices/euro.json`.
    #[must_use]
    pub fn with_asset(mut self, path: impl Into<String>, content: impl Into<Arc<[u8]>>) -> Self {
        self.assets.insert(path.into(), content.into());
        self
    }

    /// The value of a variable.
    pub fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    /// The content of the asset that was added under `path`.
    pub fn asset(&self, path: &str) -> Option<&Arc<[u8]>> {
        self.assets.get(path)
    }
}

/// Shows only names, because values may be secret.
impl fmt::Debug for ActorEnvironment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ActorEnvironment")
            .field("variables", &self.variables.keys())
            .field("assets", &self.assets.keys())
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_values_of_variables_are_not_printed() {
        let environment =
            ActorEnvironment::new().with_variable("KEY", "hunter2").with_asset("a.txt", *b"text");
        let printed = format!("{environment:?}");
        assert!(printed.contains("KEY") && printed.contains("a.txt"), "{printed}");
        assert!(!printed.contains("hunter2"), "{printed}");
    }
}
