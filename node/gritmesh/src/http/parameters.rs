//! Parsing rules for path and query parameters, in addition to the rules of the HTTP library.

use axum::http::Uri;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use super::problem::{HttpCode, Problem};

/// Refuses an invalid percent escape. The library would keep its characters as they are, so a typing error in
/// an id would create another actor.
pub(super) fn check_escapes(uri: &Uri) -> Result<(), Problem> {
    let invalid = invalid_escape(uri.path()).or_else(|| invalid_escape(uri.query()?));
    match invalid {
        None => Ok(()),
        Some(escape) => {
            let detail = format!(
                "`{escape}` is not a percent escape: two hexadecimal digits must follow `%`; write `%25` for a percent \
                 sign"
            );
            Err(Problem::new(HttpCode::BadRequest, detail))
        }
    }
}

/// Returns the first `%` that is not followed by two hexadecimal digits, with up to two characters after it.
fn invalid_escape(text: &str) -> Option<String> {
    let is_valid = |rest: &&str| {
        rest.as_bytes().first_chunk::<2>().is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    let rest = text.split('%').skip(1).find(|rest| !is_valid(rest))?;
    Some(format!("%{}", rest.chars().take(2).collect::<String>()))
}

/// Reads a parameter that is true or false. Without a value, it is true: `?all` means `?all=true`.
pub(super) fn flag<'de, D: Deserializer<'de>>(value: D) -> Result<bool, D::Error> {
    match String::deserialize(value)?.as_str() {
        "" | "true" => Ok(true),
        "false" => Ok(false),
        other => Err(D::Error::custom(format!("`{other}` is neither `true` nor `false`"))),
    }
}

#[cfg(test)]
mod tests {
    use axum::extract::Query;

    use super::*;

    #[test]
    fn invalid_escapes_are_named() {
        for (text, escape) in [
            ("/a/%zz/b", "%zz"),
            ("/%41%4", "%4"),
            ("/%", "%"),
            ("/%%41", "%"),
            ("/%4g%41", "%4g"),
            ("/100%é", "%é"),
            ("/a?b=5%&c=1", "%&c"),
            ("/a?%x=1", "%x="),
        ] {
            assert_eq!(invalid_escape(text).as_deref(), Some(escape), "{text}");
        }
        for text in ["", "/", "/a%20b", "/%C3%a9", "/%2525", "/%00"] {
            assert_eq!(invalid_escape(text), None, "{text}");
        }
    }

    #[test]
    fn paths_and_queries_are_checked() {
        for uri in ["/%zz", "/a?b=%zz", "/a?%zz"] {
            assert!(check_escapes(&uri.parse().unwrap()).is_err(), "{uri}");
        }
        for uri in ["/", "/a%2Fb?c=%25", "*"] {
            assert!(check_escapes(&uri.parse().unwrap()).is_ok(), "{uri}");
        }
    }

    #[test]
    fn a_flag_without_a_value_is_true() {
        #[derive(Deserialize)]
        struct Flags {
            #[serde(default, deserialize_with = "flag")]
            all: bool,
        }
        let read = |query: &str| {
            let uri = format!("/{query}").parse().unwrap();
            Query::<Flags>::try_from_uri(&uri).ok().map(|Query(flags)| flags.all)
        };
        for (query, value) in
            [("", false), ("?all", true), ("?all=", true), ("?all=true", true), ("?all=false", false)]
        {
            assert_eq!(read(query), Some(value), "{query}");
        }
        for query in ["?all=yes", "?all=1", "?all=TRUE"] {
            assert_eq!(read(query), None, "{query}");
        }
    }
}
