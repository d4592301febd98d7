//! The options of an actor type and the description of a reminder, shared with native actors.

#[path = "../../../actor/src/activation/options.rs"]
pub(crate) mod options;
#[path = "../../../actor/src/activation/reminder_info.rs"]
pub(crate) mod reminder_info;
