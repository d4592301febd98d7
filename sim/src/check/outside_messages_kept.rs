//! A message from outside that the cluster has accepted runs, or becomes a dead letter. If the shard has no room for
//! another dead letter, the message waits.

use gritmesh_actor::codec;
use gritmesh_core::disk_tables;
use gritmesh_shard::ReminderRow;

use super::found::Found;
use crate::history::History;
use crate::workload::COMPLAIN;

const CODE: &str = "outside_messages_kept";

pub(crate) fn check(history: &History, found: Found<'_>) {
    // If some calls still failed after all faults had ended, messages may still be on their way, so nothing
    // is checked.
    let Some(final_state) = history.final_state.as_ref().filter(|_| history.not_served.is_empty()) else {
        return;
    };
    let Some(inventories) = &history.inventories else { return };
    let Some(receipts) = &inventories.receipts else { return };
    let rows = final_state.replicas.iter().filter_map(|replica| replica.tables.get(&disk_tables::REMINDER));
    let letters: Vec<ReminderRow> = rows.flatten().filter_map(|(_, row)| complaint_in(row)).collect();
    for (number, id) in &inventories.complaints {
        // The stored bytes of a dead letter end with the arguments of its message, which identify the complaint.
        let arguments = codec::encode(&(number,)).expect("numbers can be encoded");
        if !receipts.contains(number) && !letters.iter().any(|letter| letter.arguments.ends_with(&arguments))
        {
            found(CODE, final_state.at, format!("complaint {number} to {id} has not run, and is not stored"));
        }
    }
}

/// Decodes a row of the table `Reminder`, if the row is a complaint or the dead letter of a complaint.
/// Complaints are the load's messages from outside.
pub(crate) fn complaint_in(row: &[u8]) -> Option<ReminderRow> {
    ReminderRow::decode(row.to_vec()).ok().filter(|row| row.method == COMPLAIN)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use gritmesh_actor::MisfirePolicy;
    use gritmesh_store::ObjectId;

    use super::super::testing::Story;
    use super::*;
    use crate::history::{Inventories, ReplicaRows};
    use crate::world::NodeIndex;

    /// A history in which the cluster has accepted complaint 7. Complaint `ran` has run, and complaint `letter`
    /// is a dead letter.
    fn story(ran: u64, letter: u64) -> Story {
        let mut story = Story::new();
        let (complaints, receipts) = ([(7, "i1".to_owned())].into(), Some([ran].into()));
        story.history.inventories = Some(Inventories { complaints, receipts, ..Inventories::default() });
        let row = ReminderRow {
            due_unix_ms: 0,
            every_ms: None,
            misfire: MisfirePolicy::Once,
            set_by: ObjectId::from_bytes([1; 32]),
            method: COMPLAIN.to_owned(),
            arguments: codec::encode(&(letter,)).unwrap().into(),
        };
        let tables = BTreeMap::from([(disk_tables::REMINDER, BTreeMap::from([(vec![1], row.encode())]))]);
        story.final_state_of("v0");
        story.history.final_state.as_mut().unwrap().replicas =
            vec![ReplicaRows { shard: 0, node: NodeIndex(0), tables }];
        story
    }

    #[test]
    fn a_complaint_that_ran_or_is_a_dead_letter_is_clean() {
        story(7, 8).is_clean(check);
        story(8, 7).is_clean(check);
    }

    #[test]
    fn a_lost_complaint_is_found() {
        story(8, 9).is_broken(check, "complaint 7 to i1 has not run");
    }
}
