//! After all faults have ended, every piece of a large object is intact on all its holders again, and no stored object
//! is still damaged. The repair must happen even if nobody reads the data.

use super::found::Found;
use crate::history::History;

pub(crate) fn check(history: &History, found: Found<'_>) {
    if let Some((at, wrong)) = &history.not_restored {
        found("replication_restored", *at, wrong.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Story, at};
    use super::*;

    #[test]
    fn a_copy_that_stays_lost_is_found() {
        let mut story = Story::new();
        story.is_clean(check);
        story.history.not_restored = Some((at(9), "n1 lacks a piece".to_owned()));
        story.is_broken(check, "n1 lacks a piece");
    }
}
