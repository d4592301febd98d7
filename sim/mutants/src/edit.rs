//! Combines the correct text and a bug's text in one source file. A switch chooses between them.

use std::cmp::Reverse;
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

/// Returns the text of a file with all of its bugs, each behind a switch.
///
/// A bug may change a part of the text that another one replaces, or the same text. Its switch is then inside the
/// other's old text, so it has no effect while the other bug is active.
///
/// # Errors
/// If the texts of two bugs overlap, and neither contains the other.
pub(crate) fn plant(original: &str, file: &str, bugs: &[Bug]) -> Result<String> {
    let mut here: Vec<&Bug> = bugs.iter().filter(|bug| bug.file == file).collect();
    here.sort_by_key(|bug| order(bug));
    plant_range(original, 0..original.len(), &here)
}

/// Plants the sorted `bugs`, which begin inside `range`, and returns the text of that range.
fn plant_range(original: &str, range: Range<usize>, mut bugs: &[&Bug]) -> Result<String> {
    let (mut planted, mut end) = (String::new(), range.start);
    while let [Bug { name, file, number, edit, .. }, later @ ..] = bugs {
        ensure!(
            edit.at.end <= range.end,
            "{name}: its text overlaps the end of another bug's text in {file}"
        );
        let (inner, rest) = later.split_at(later.partition_point(|bug| bug.edit.at.start < edit.at.end));
        let (old, new) = (plant_range(original, edit.at.clone(), inner)?, &edit.new);
        let path = if file.starts_with("runtime/") { "crate" } else { "gritmesh_runtime" };
        let choice = format!("if {path}::planted({number}) {{ {new} }} else {{ {old} }}");
        planted.push_str(&original[end..edit.at.start]);
        planted.push_str(&if edit.is_statement { choice } else { format!("({choice})") });
        (end, bugs) = (edit.at.end, rest);
    }
    planted.push_str(&original[end..range.end]);
    Ok(planted)
}

/// Sorts the bugs of a file by their places. An insertion precedes the text that it inserts before, and a bug precedes
/// those inside it.
fn order(bug: &Bug) -> (usize, bool, Reverse<usize>, usize) {
    let at = &bug.edit.at;
    (at.start, !at.is_empty(), Reverse(at.end), bug.number)
}

/// The line numbers, counted from 1, that `bug` occupies after [`plant`] has planted all `bugs` in its file.
pub(crate) fn lines(original: &str, bug: &Bug, bugs: &[Bug]) -> RangeInclusive<usize> {
    let breaks = |text: &str| text.matches('\n').count();
    let added = |counts: &dyn Fn(&Bug) -> bool| -> usize {
        let counted = bugs.iter().filter(|other| other.file == bug.file && counts(other));
        counted.map(|other| breaks(&other.edit.new)).sum()
    };
    let at = &bug.edit.at;
    let before = added(&|other| order(other) < order(bug));
    let until_end = added(&|other| order(other) <= order(bug) || other.edit.at.start < at.end);
    1 + breaks(&original[..at.start]) + before..=1 + breaks(&original[..at.end]) + until_end
}
