//! The row of a message from outside in the table Reminder: the parts of its name, and the values that mark its kind.

use std::sync::Arc;

use gritmesh_actor::{InvocationSource, MisfirePolicy, Principal};
use gritmesh_store::ObjectId;

use crate::rows::ReminderRow;

/// The first character of the name of a message from outside. The actor's own reminders cannot start with it.
pub(crate) const MARK: char = '\0';

/// Number of hexadecimal digits after [`MARK`] in the name of a message from outside. They encode its time of
/// arrival.
pub(super) const ORDER_DIGITS: usize = 16;

/// The delimiter around the client's principal, which precedes the idempotency key. Neither the principal nor
/// the key contains this character.
const PRINCIPAL: char = '\u{1}';

/// Nanoseconds in a microsecond. The number of a message is its arrival time in microseconds, which is small
/// enough for programs that read numbers as 64-bit floats.
pub(super) const NS_PER_NUMBER: u64 = 1_000;

/// The value of `set_by` in the row of a waiting message from outside. It is all zeros, because no step set the row.
pub(super) const NO_STEP: ObjectId = ObjectId::from_bytes([0; 32]);

/// In the row of a message from outside, this misfire policy means that the message has no delay.
pub(super) const AT_ONCE: MisfirePolicy = MisfirePolicy::Once;

impl ReminderRow {
    /// Whether the row, which has this name, is a dead letter from outside.
    pub fn is_dead_letter(&self, name: &[u8]) -> bool {
        name.first() == Some(&(MARK as u8)) && self.set_by != NO_STEP
    }
}

/// The origin of the message from outside that has this name. `refusals` says how often the handler refused the
/// message. Returns `None` if the name belongs to an ordinary reminder.
pub fn outside_origin(name: Arc<str>, refusals: u32) -> Option<InvocationSource> {
    let (principal, key) = client_and_key(&name)?;
    let (key, principal) = (key.as_bytes().into(), principal.and_then(|name| name.parse().ok()));
    Some(InvocationSource::Outside { name, key, request: None, refusals, principal })
}

/// Adds the client's principal to the idempotency key of a message from outside. Both are stored as one text,
/// because the row has no field for the principal. The receiver finds duplicates by the key alone. It refuses
/// a message whose key belongs to another client.
pub fn key_with_principal(principal: Option<&Principal>, key: String) -> String {
    match principal {
        Some(principal) => format!("{PRINCIPAL}{principal}{PRINCIPAL}{key}"),
        None => key,
    }
}

/// The principal and the idempotency key from the result of [`key_with_principal`].
pub(super) fn split_principal(key: &str) -> (Option<&str>, &str) {
    let parts = key.strip_prefix(PRINCIPAL).and_then(|rest| rest.split_once(PRINCIPAL));
    parts.map_or((None, key), |(principal, key)| (Some(principal), key))
}

/// The number by which operators name a message from outside: its arrival time in microseconds since 1970. Messages
/// that arrive in the same microsecond share their number. `None` if the name belongs to an ordinary reminder.
pub fn outside_number(name: &str) -> Option<u64> {
    number_of(name.as_bytes())
}

/// The number of the message from outside that has this name.
pub(super) fn number_of(name: &[u8]) -> Option<u64> {
    let digits = name.strip_prefix(&[MARK as u8])?.get(..ORDER_DIGITS)?;
    let arrived_ns = u64::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?;
    Some(arrived_ns / NS_PER_NUMBER)
}

/// The idempotency key of the message from outside that has this name.
pub(super) fn key_of(name: &str) -> Option<&str> {
    client_and_key(name).map(|(_, key)| key)
}

/// The principal and the idempotency key of the message from outside that has this name.
pub(super) fn client_and_key(name: &str) -> Option<(Option<&str>, &str)> {
    Some(split_principal(name.strip_prefix(MARK)?.get(ORDER_DIGITS..)?))
}
