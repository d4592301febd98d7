//! Compatibility checks between this build and the build in production.

use std::fmt::Display;
use std::fs;
use std::path::Path;

use gritmesh_actor::Registry;
use gritmesh_actor::schema::{Impact, Schema};
use serde_json::{Map, Value};

/// Checks that this build can read the data of the build in production, whose schema is in a file. Use it in
/// a test of the application:
/// ```no_run
/// # use gritmesh::{Registry, actor, handlers};
/// # #[actor(volatile)] #[derive(Default)] struct Till;
/// # #[handlers] impl Till {}
/// fn types() -> Registry {
///     Registry::new().with::<Till>()
/// }
///
/// #[test]
/// fn the_next_deploy_breaks_nothing() {
///     gritmesh::assert_compatible("schema.json", &types());
/// }
/// ```
///
/// The application's command `compat schema` prints the content of this file. Replace the file with each
/// deployment.
///
/// # Panics
/// If the file cannot be read, or if this build cannot read a state or run a message of the build in
/// production.
pub fn assert_compatible(production: impl AsRef<Path>, types: &Registry) {
    let production = read(production.as_ref()).unwrap_or_else(|reason| panic!("{reason}"));
    let findings = production.compare(&types.schema());
    let broken: Vec<String> =
        findings.iter().filter(|finding| finding.impact == Impact::Breaks).map(ToString::to_string).collect();
    assert!(
        broken.is_empty(),
        "this build is incompatible with the one in production:\n{}",
        broken.join("\n")
    );
}

/// Reads a schema that `compat schema` has printed.
pub(crate) fn read(file: &Path) -> Result<Schema, String> {
    let shown = file.display();
    let text = fs::read_to_string(file).map_err(|error| format!("{shown} cannot be read: {error}"))?;
    let wrong = |reason: &dyn Display| format!("{shown} is not what `compat schema` prints: {reason}");
    // All fields of a type's schema have defaults. Without the checks below, any JSON object of objects would parse.
    let types: Map<String, Value> = serde_json::from_str(&text).map_err(|error| wrong(&error))?;
    if types.is_empty() {
        return Err(wrong(&"it has no actor types"));
    }
    if let Some((name, _)) = types.iter().find(|(_, of)| of.get("methods").is_none()) {
        return Err(wrong(&format_args!("`{name}` has no `methods`")));
    }
    serde_json::from_value(types.into()).map_err(|error| wrong(&error))
}

#[cfg(test)]
mod tests {
    use std::panic::AssertUnwindSafe;

    use super::*;

    mod old {
        use gritmesh::{actor, handlers};
        use serde::{Deserialize, Serialize};

        #[actor(name = "order")]
        #[derive(Default, Serialize, Deserialize)]
        pub(super) struct Order {
            total: u64,
        }

        #[handlers]
        impl Order {
            fn charge(&mut self, cents: u64) {
                self.total += cents;
            }
        }
    }

    mod new {
        use gritmesh::{actor, handlers};
        use serde::{Deserialize, Serialize};

        #[actor(name = "order")]
        #[derive(Default, Serialize, Deserialize)]
        pub(super) struct Order {
            total: String,
        }

        #[handlers]
        impl Order {
            #[alias("charge")]
            fn collect(&mut self, cents: u64) {
                self.total = cents.to_string();
            }
        }
    }

    fn check(types: &Registry) -> Result<(), String> {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("schema.json");
        let production = Registry::new().with::<old::Order>().schema();
        fs::write(&file, serde_json::to_string_pretty(&production).unwrap()).unwrap();
        let checked = std::panic::catch_unwind(AssertUnwindSafe(|| assert_compatible(&file, types)));
        checked.map_err(|panic| *panic.downcast::<String>().expect("it says why"))
    }

    #[test]
    fn a_field_with_another_type_is_reported() {
        assert_eq!(check(&Registry::new().with::<old::Order>()), Ok(()));
        let said = check(&Registry::new().with::<new::Order>()).unwrap_err();
        assert!(said.contains("breaks order.total: u64 became a string"), "{said}");
        assert_eq!(said.lines().count(), 2, "the alias keeps the method compatible: {said}");
    }

    #[test]
    fn an_invalid_file_is_an_error_with_a_reason() {
        assert!(read(Path::new("no/such/file")).unwrap_err().contains("cannot be read"));
        let file = tempfile::NamedTempFile::new().unwrap();
        for text in [r#"{"types": 5}"#, r#"{"scripts": {"build": "make"}}"#, "[]"] {
            fs::write(file.path(), text).unwrap();
            assert!(read(file.path()).unwrap_err().contains("is not what `compat schema` prints"), "{text}");
        }
    }
}
