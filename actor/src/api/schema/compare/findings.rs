//! The results of a comparison of two builds.

use std::fmt;

use serde::Serialize;

/// The effect of a difference between two builds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Impact {
    /// Data is lost, states do not load, or messages and calls do not run. This lasts until another build is deployed.
    Breaks,
    /// Messages wait or calls are refused, but only while both builds run.
    Waits,
    /// Stored data is no longer used, or the change is safe only under a condition that schemas do not show.
    Note,
}

/// A relevant difference between two builds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The effect of the difference.
    pub impact: Impact,
    /// Where the builds differ: the actor type, with the field or method.
    pub place: String,
    /// What happens, and how to avoid it.
    pub detail: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let impact = match self.impact {
            Impact::Breaks => "breaks",
            Impact::Waits => "waits",
            Impact::Note => "note",
        };
        write!(f, "{impact:6} {}: {}", self.place, self.detail)
    }
}

/// The findings of one type.
pub(super) struct Findings<'a> {
    pub(super) place: &'a str,
    pub(super) findings: &'a mut Vec<Finding>,
}

impl Findings<'_> {
    pub(super) fn add(&mut self, impact: Impact, part: &str, detail: impl Into<String>) {
        let dot = if part.is_empty() { "" } else { "." };
        let place = format!("{}{dot}{part}", self.place);
        self.findings.push(Finding { impact, place, detail: detail.into() });
    }
}
