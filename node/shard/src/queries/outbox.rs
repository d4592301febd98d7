//! Lists the outbox of an actor for operators.

use std::sync::Arc;

use gritmesh_runtime::{ActorAddress, Reads};

use super::LISTED_MAX;
use crate::command::OutboxEntry;
use crate::delivery::PendingMessage;
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::keys::{self, ActorKey};
use crate::page::{ReadLimits, read_page};

/// Maximum size of all arguments in the list of an outbox. The list must fit into a frame, even with the longest addresses.
const LISTED_ARGUMENTS_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The actor's first unacknowledged messages, ordered by receiver. A message has empty arguments if the list has no room
/// for them.
///
/// # Errors
/// If the disk cannot be read.
pub fn outbox(reads: &dyn Reads, address: &ActorAddress) -> Result<Vec<PendingMessage>, ShardStateError> {
    let (mut from, to) = ActorKey::of(address).rows();
    let (mut listed, mut room) = (Vec::new(), LISTED_ARGUMENTS_BYTES_MAX);
    loop {
        let (range, wanted) = (&from[..]..&to[..], LISTED_MAX - listed.len());
        let (rows, next) = read_page(reads, disk_tables::OUTBOX, range, wanted, &ReadLimits::PRODUCTION)?;
        for (key, row) in rows {
            let (sender, receiver, sequence) = keys::read_outbox(&key.into())?;
            let mut message = OutboxEntry { receiver, sequence, row: row.into() }.pending(&sender, false)?;
            match room.checked_sub(message.arguments.len()) {
                Some(left) => room = left,
                None => message.arguments = Arc::default(),
            }
            listed.push(message);
        }
        match next {
            Some(next) if listed.len() < LISTED_MAX => from = next,
            _ => return Ok(listed),
        }
    }
}
