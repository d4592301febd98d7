//! A message that its receiver refuses permanently becomes exactly one dead letter. So does a message that its
//! receiver cannot decode, after an operator has skipped it.

use std::collections::BTreeMap;

use gritmesh_core::disk_tables;
use gritmesh_shard::DeadLetterRow;

use super::found::Found;
use crate::history::{History, ReplicaRows};
use crate::workload::{REFUSES, SENDS_REFUSED_EVERY, SENDS_UNREADABLE_EVERY, UNREADABLE};

const CODE: &str = "dead_letters_kept";

/// Some actors send messages that the receiver always refuses. The ids of these actors begin with this character.
const SENDERS: char = 'f';

pub(crate) fn check(history: &History, found: Found<'_>) {
    // If some calls still failed after all faults had ended, messages may still be on their way, so nothing
    // is checked.
    let Some(final_state) = history.final_state.as_ref().filter(|_| history.not_served.is_empty()) else {
        return;
    };
    let senders = final_state.actors.iter().filter(|(id, _)| id.starts_with(SENDERS));
    let steps = senders.flat_map(|(_, sender)| sender.ran.keys());
    let sent = |every: u64| steps.clone().filter(|number| number.is_multiple_of(every)).count();
    let unreadable = if history.has_unreadable_messages { sent(SENDS_UNREADABLE_EVERY) } else { 0 };
    let mut shards: BTreeMap<u32, &ReplicaRows> = BTreeMap::new();
    for replica in &final_state.replicas {
        shards.entry(replica.shard).or_insert(replica);
    }
    let letters =
        shards.values().filter_map(|replica| replica.tables.get(&disk_tables::DEAD_LETTER)).flatten();
    for (method, sent, what) in
        [(REFUSES, sent(SENDS_REFUSED_EVERY), "refused for good"), (UNREADABLE, unreadable, "unreadable")]
    {
        let kept = letters.clone().filter(|(_, row)| is_for(row, method)).count();
        if kept != sent {
            found(CODE, final_state.at, format!("{sent} messages were {what}, and {kept} are dead letters"));
        }
    }
}

/// Whether a row is the dead letter of a message that the receiver always refuses or cannot decode. The simulator sends
/// such messages on purpose.
pub(crate) fn is_expected(row: &[u8]) -> bool {
    is_for(row, REFUSES) || is_for(row, UNREADABLE)
}

fn is_for(row: &[u8], method: &str) -> bool {
    DeadLetterRow::decode(row.to_vec()).is_ok_and(|letter| letter.method == method)
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::{Failure, FailureCode};
    use gritmesh_store::ObjectId;

    use super::super::testing::Story;
    use super::*;
    use crate::world::NodeIndex;

    /// A history in which the actor f0 sends `sent` messages that are refused, and both replicas keep `kept`
    /// dead letters.
    fn story(sent: u64, kept: u8) -> Story {
        let mut story = Story::new();
        (0..sent * SENDS_REFUSED_EVERY).for_each(|number| story.ran("f0", number, 1));
        let letter = |method: &str| DeadLetterRow {
            id: ObjectId::from_bytes([0; 32]),
            time_unix_ms: 0,
            method: method.to_owned(),
            failure: Failure::new(FailureCode::ActorError, "no"),
            arguments: None,
            reminder: None,
        };
        let mut rows: BTreeMap<_, _> = (0..kept).map(|key| (vec![key], letter(REFUSES).encode())).collect();
        rows.insert(vec![u8::MAX], letter("another").encode());
        let tables = BTreeMap::from([(disk_tables::DEAD_LETTER, rows)]);
        let replica = |node| ReplicaRows { shard: 0, node: NodeIndex(node), tables: tables.clone() };
        story.final_state_of("v0");
        story.history.final_state.as_mut().unwrap().replicas = vec![replica(0), replica(1)];
        story
    }

    #[test]
    fn one_letter_for_each_message_is_clean() {
        story(3, 3).is_clean(check);
    }

    #[test]
    fn a_lost_unreadable_message_is_found() {
        let mut story = story(3, 3);
        story.history.has_unreadable_messages = true;
        story.is_broken(check, "3 messages were unreadable, and 0 are dead letters");
    }

    #[test]
    fn a_lost_and_a_doubled_letter_are_found() {
        story(3, 2).is_broken(check, "3 messages were refused for good, and 2 are dead letters");
        story(0, 1).is_broken(check, "0 messages were refused for good, and 1 are dead letters");
    }
}
