//! The names of reminders that retry one firing of a recurring reminder.

/// One firing of a recurring reminder, which is retried while the recurring reminder continues. The firing is stored as
/// a separate reminder that fires once. The fields of this struct are encoded in that reminder's name. So the stored
/// format needs no new field, and every release can store and run the reminder. Handlers cannot set reminders with such
/// names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetriedFiring<'a> {
    /// The name of the recurring reminder.
    pub reminder: &'a str,
    /// When the recurring reminder was due.
    pub due_unix_ms: u64,
    /// The time from `due_unix_ms` to the first retry.
    pub delay_ms: u64,
}

/// The part of the name between the recurring reminder's name and the numbers.
const BEFORE_NUMBERS: &str = " (retry ";

impl<'a> RetriedFiring<'a> {
    /// Parses the name of a reminder. `None` if it is not the name of a retried firing.
    pub fn read(name: &'a str) -> Option<Self> {
        let (reminder, numbers) = name.strip_suffix(')')?.rsplit_once(BEFORE_NUMBERS)?;
        let (due, delay) = numbers.split_once('+')?;
        Some(Self { reminder, due_unix_ms: due.parse().ok()?, delay_ms: delay.parse().ok()? })
    }

    /// The name of the reminder that retries the firing.
    pub fn name(&self) -> String {
        let Self { reminder, due_unix_ms, delay_ms } = self;
        format!("{reminder}{BEFORE_NUMBERS}{due_unix_ms}+{delay_ms})")
    }

    /// The name prefix of all reminders that retry a firing of `reminder`.
    pub(crate) fn names_begin_with(reminder: &str) -> String {
        format!("{reminder}{BEFORE_NUMBERS}")
    }

    /// The time of the first retry.
    pub const fn retry_unix_ms(&self) -> u64 {
        self.due_unix_ms.saturating_add(self.delay_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_retries_are_read_again_and_others_are_not() {
        for reminder in ["collect", "a (retry 1+2)", "("] {
            let firing = RetriedFiring { reminder, due_unix_ms: 1_767_225_600_000, delay_ms: 500 };
            let name = firing.name();
            assert!(name.starts_with(&RetriedFiring::names_begin_with(reminder)), "{name}");
            assert_eq!(RetriedFiring::read(&name), Some(firing));
            assert_eq!(firing.retry_unix_ms(), 1_767_225_600_500);
        }
        for name in ["", ")", "collect", "collect (retry 1)", "collect (retry 1+)", "collect (retry -1+2)"] {
            assert_eq!(RetriedFiring::read(name), None, "{name}");
        }
    }
}
