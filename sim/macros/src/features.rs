//! Finds the Cargo features with which a test is compiled, for the command that repeats the test.
//!
//! Cargo tells them only to build scripts and to the compiler. A macro runs inside the compiler, so it can read them
//! from the compiler's arguments.

/// The arguments of Cargo that select the features in the compiler's `arguments`. A space precedes each of them.
pub(crate) fn selection(arguments: &[String]) -> String {
    let enabled = arguments.iter().filter_map(|text| text.strip_prefix("feature=\"")?.strip_suffix('"'));
    let (default, others): (Vec<&str>, Vec<&str>) = enabled.partition(|name| *name == "default");
    let declares_default =
        arguments.iter().any(|text| text.starts_with("cfg(feature,") && text.contains("\"default\""));
    let mut selection = String::new();
    if declares_default && default.is_empty() {
        selection.push_str(" --no-default-features");
    }
    if !others.is_empty() {
        selection.push_str(" --features ");
        selection.push_str(&others.join(","));
    }
    selection
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_features_of_the_build_are_selected_again() {
        let of = |declared: &str, enabled: &[&str]| {
            let mut arguments = vec!["--check-cfg".to_owned(), format!("cfg(feature, values({declared}))")];
            for name in enabled {
                arguments.extend(["--cfg".to_owned(), format!("feature={name:?}")]);
            }
            selection(&arguments)
        };
        assert_eq!(of("", &[]), "");
        assert_eq!(of(r#""a", "b""#, &["a", "b"]), " --features a,b");
        assert_eq!(of(r#""a", "default""#, &["default"]), "");
        assert_eq!(of(r#""a", "default""#, &["a"]), " --no-default-features --features a");
    }
}
