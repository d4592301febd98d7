//! Combines the correct text and a bug's text in one source file. A switch chooses between them.

use std::ops::{Range, RangeInclusive};

use anyhow::{Result, ensure};

use crate::bug::Bug;

/// The range of a file that a bug replaces, and the new text.
#[derive(Clone, Debug)]
pub(crate) struct Edit {
    /// The byte range in the file.
    pub(crate) at: Range<usize>,
    pub(crate) new: String,
    /// Whether the range consists of whole statements or is empty. If not, it is one expression.
    pub(crate) is_statement: bool,
}

impl Edit {
    /// Builds the code `if switch { new } else { old }`. If the new text has several lines, the result has more
    /// lines than the old text. [`lines`] takes that into account.
    fn choice(&self, original: &str, switch: &str) -> String {
        let (old, new) = (&original[self.at.clone()], &self.new);
        let choice = format!("if {switch} {{ {new} }} else {{ {old} }}");
        if self.is_statement { choice } else { format!("({choice})") }
    }
}

/// Returns the text of a file with all of its bugs, each behind a switch.
///
/// # Errors
/// If two bugs change the same place.
pub(crate) fn plant(original: &str, file: &str, bugs: &[Bug]) -> Result<String> {
    let path = if file.starts_with("runtime/") { "crate" } else { "gritmesh_runtime" };
    let mut here: Vec<&Bug> = bugs.iter().filter(|bug| bug.file == file).collect();
    here.sort_by_key(|bug| (bug.edit.at.start, bug.edit.at.end));
    let (mut planted, mut end) = (String::new(), 0);
    for Bug { name, number, edit, .. } in here {
        ensure!(edit.at.start >= end, "{name}: another bug changes the same place in {file}");
        planted.push_str(&original[end..edit.at.start]);
        planted.push_str(&edit.choice(original, &format!("{path}::planted({number})")));
        end = edit.at.end;
    }
    planted.push_str(&original[end..]);
    Ok(planted)
}

/// The line numbers, counted from 1, that `bug` occupies after [`plant`] has planted all `bugs` in its file.
pub(crate) fn lines(original: &str, bug: &Bug, bugs: &[Bug]) -> RangeInclusive<usize> {
    let place = |bug: &Bug| (bug.edit.at.start, bug.edit.at.end);
    let breaks = |text: &str| text.matches('\n').count();
    let earlier = bugs.iter().filter(|other| other.file == bug.file && place(other) < place(bug));
    let added: usize = earlier.map(|other| breaks(&other.edit.new)).sum();
    let first = 1 + breaks(&original[..bug.edit.at.start]) + added;
    first..=first + breaks(&bug.edit.new) + breaks(&original[bug.edit.at.clone()])
}
