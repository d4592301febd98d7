//! The log filter.
//!
//! The filter library treats a word that is not a level as the name of a module, and then logs only that
//! module. So a node with the filter `warning` instead of `warn` would log nothing. To prevent this, this
//! parser accepts a word without `=` only if it is a level.

use std::fmt;
use std::str::FromStr;

use tracing_subscriber::EnvFilter;

/// All valid levels, from the quietest.
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// A level, or levels for modules: `info,gritmesh_core=debug`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFilter(String);

impl LogFilter {
    /// The text of the filter.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Default for LogFilter {
    fn default() -> Self {
        Self("info".into())
    }
}

impl FromStr for LogFilter {
    type Err = LogFilterError;

    fn from_str(text: &str) -> Result<Self, LogFilterError> {
        // A filter with spans (`[…]`) may contain further commas and needs no level. So only `EnvFilter` checks it.
        let filter = if text.contains('[') { text.to_owned() } else { with_levels(text)? };
        match EnvFilter::try_new(&filter) {
            Ok(_) => Ok(Self(filter)),
            Err(error) => Err(LogFilterError::Form { given: filter, reason: error.to_string() }),
        }
    }
}

/// Removes the spaces from a filter. Returns an error if a part of the filter has no level.
fn with_levels(text: &str) -> Result<String, LogFilterError> {
    let parts: Vec<&str> = text.split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
    if parts.is_empty() {
        return Err(LogFilterError::Level { given: String::new() });
    }
    let level = |part: &&str| part.rsplit_once('=').map_or(*part, |(_, level)| level).to_owned();
    let is_level = |level: &String| LEVELS.iter().any(|known| known.eq_ignore_ascii_case(level));
    match parts.iter().map(level).find(|level| !is_level(level)) {
        Some(given) => Err(LogFilterError::Level { given }),
        None => Ok(parts.join(",")),
    }
}

impl fmt::Display for LogFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Why a text is not a valid log filter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogFilterError {
    /// A part has no valid level.
    #[error(
        "`{given}` is not a log level: choose one of {}, or levels for modules as in `info,gritmesh_core=debug`",
        LEVELS.join(", ")
    )]
    Level {
        /// The text where a level was expected.
        given: String,
    },
    /// The filter does not parse.
    #[error("`{given}` is not a log filter: {reason}")]
    Form {
        /// The whole text that was given as the filter.
        given: String,
        /// Why the library rejected the filter.
        reason: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_and_modules_with_levels_are_filters() {
        for text in ["info", "WARN", "off", "info,gritmesh_core=debug", "gritmesh=trace", "[span]"] {
            assert_eq!(text.parse::<LogFilter>().map(|filter| filter.to_string()), Ok(text.to_owned()));
        }
        let spaced = " warn , a::b=info,".parse::<LogFilter>().map(|filter| filter.to_string());
        assert_eq!(spaced, Ok("warn,a::b=info".to_owned()));
    }

    #[test]
    fn a_word_that_is_no_level_is_refused_with_the_list_of_levels() {
        for text in
            ["warning", "INFOO", "gritmesh_core", "info,debgu", "gritmesh=loud", "a=b=c", "", ",", "3"]
        {
            let error = text.parse::<LogFilter>().unwrap_err().to_string();
            assert!(error.contains("off, error, warn, info, debug, trace"), "{text}: {error}");
        }
    }
}
