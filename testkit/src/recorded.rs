//! Compares encodings with those that an earlier release has recorded.

use std::fs;
use std::path::Path;

/// Checks that each sample has the bytes that `file` records for its name, and that no recorded sample is gone. The
/// file has one sample on each line: its name, a space, and its bytes in hexadecimal.
///
/// # Panics
/// If they differ. For a new sample, the message contains the line to add.
#[track_caller]
pub fn assert_recorded(file: impl AsRef<Path>, samples: &[(impl AsRef<str>, Vec<u8>)]) {
    let recorded = fs::read_to_string(&file).unwrap_or_default();
    let line = |(name, bytes): &(_, Vec<u8>)| {
        let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{} {digits}", AsRef::<str>::as_ref(name))
    };
    let (lines, file) = (samples.iter().map(line).collect::<Vec<_>>(), file.as_ref().display());
    if let Some(changed) = recorded.lines().find(|recorded| !lines.iter().any(|line| line == recorded)) {
        panic!("nodes of an earlier release send these bytes, and this build does not ({file}):\n{changed}");
    }
    let is_new = |line: &String| !recorded.lines().any(|recorded| recorded == line);
    let new: Vec<String> = lines.into_iter().filter(is_new).collect();
    assert!(new.is_empty(), "add these lines to {file}:\n{}\n", new.join("\n"));
}
