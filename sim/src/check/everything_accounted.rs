//! Every message and every reminder of an actor is accounted for: it has run once, is still waiting, is a dead
//! letter, or was dropped by an operator. Nothing else has run.
//!
//! The check uses the actors of the type `notebook`. They send messages and set reminders that only the new
//! build of the application can run, while some nodes still run the old build or return to it.

use std::collections::BTreeSet;

use gritmesh_core::disk_tables;
use gritmesh_runtime::Table;
use gritmesh_shard::{ActorKey, DeadLetterRow, ReminderRow};

use super::found::Found;
use crate::history::{Deferred, History, NotebookState, ReplicaRows};
use crate::workload::{RECALL, protest_of};

const CODE: &str = "everything_accounted";

/// A message or a reminder, with the operation that caused it.
type Work = (Deferred, u64);

pub(crate) fn check(history: &History, found: Found<'_>) {
    // If some calls still failed after all faults had ended, messages may still be on their way, so nothing
    // is checked.
    let Some(final_state) = history.final_state.as_ref().filter(|_| history.not_served.is_empty()) else {
        return;
    };
    let notebooks: Vec<&NotebookState> =
        final_state.actors.values().filter_map(|state| state.notebook.as_ref()).collect();
    let sent: BTreeSet<Work> = notebooks.iter().flat_map(|notebook| &notebook.sent).copied().collect();
    let kept: BTreeSet<Work> = final_state.replicas.iter().flat_map(kept).collect();
    let ran =
        |work: &Work| -> u32 { notebooks.iter().filter_map(|notebook| notebook.arrived.get(work)).sum() };
    for work in &sent {
        let (what, number) = work;
        let is_dropped = *what == Deferred::Protest && history.dropped.contains(number);
        match ran(work) {
            0 if !kept.contains(work) && !is_dropped => {
                let (sent, kept, dropped) = (sent.len(), kept.len(), history.dropped.len());
                let detail = format!(
                    "{what:?} {number} is lost: of {sent}, {kept} wait or are dead letters, {dropped} were dropped, and \
                     the others must have run"
                );
                found(CODE, final_state.at, detail);
            }
            // This includes a `Protest`, a message that runs only when an operator replays its dead letter. The
            // operator may repeat a replay whose outcome is unknown, but the message must not run twice.
            times @ 2.. => found(CODE, final_state.at, format!("{what:?} {number} ran {times} times")),
            _ => {}
        }
    }
    let arrived: BTreeSet<Work> =
        notebooks.iter().flat_map(|notebook| notebook.arrived.keys()).copied().collect();
    for (what, number) in arrived.difference(&sent) {
        found(CODE, final_state.at, format!("{what:?} {number} ran, but no notebook has sent it"));
    }
}

/// The reminders that wait on a replica, and the dead letters on it.
fn kept(replica: &ReplicaRows) -> BTreeSet<Work> {
    let rows = |table: Table| replica.tables.get(&table).into_iter().flatten();
    let reminders =
        rows(disk_tables::REMINDER).filter_map(|(key, row)| Some((Deferred::Reminder, recalled(key, row)?)));
    let letters = rows(disk_tables::DEAD_LETTER)
        .filter_map(|(_, row)| Some((Deferred::Protest, sending_operation(row)?)));
    reminders.chain(letters).collect()
}

/// The number of the operation that set a reminder. `None` if the reminder does not belong to a notebook.
fn recalled(key: &[u8], row: &[u8]) -> Option<u64> {
    let (_, name) = ActorKey::split(&key.to_vec().into()).ok()?;
    let is_of_notebook = ReminderRow::decode(row.to_vec()).is_ok_and(|row| row.method == RECALL);
    std::str::from_utf8(&name).ok().filter(|_| is_of_notebook)?.parse().ok()
}

/// Decodes a dead letter, and returns the number of the operation that sent its message. `None` if the sender is
/// not a `notebook` actor.
pub(crate) fn sending_operation(row: &[u8]) -> Option<u64> {
    DeadLetterRow::decode(row.to_vec()).ok().and_then(|letter| protest_of(&letter.failure.detail))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use gritmesh_runtime::{Failure, FailureCode};
    use gritmesh_store::ObjectId;

    use super::super::testing::Story;
    use super::*;
    use crate::world::NodeIndex;

    const MESSAGE: Work = (Deferred::Message, 2);
    const PROTESTED: Work = (Deferred::Protest, 2);

    fn story(sent: &[Work], arrived: &[(Work, u32)]) -> Story {
        let mut story = Story::new();
        story.final_state_of("b0").notebook =
            Some(NotebookState { sent: sent.iter().copied().collect(), ..NotebookState::default() });
        story.final_state_of("b1").notebook =
            Some(NotebookState { arrived: arrived.iter().copied().collect(), ..NotebookState::default() });
        story
    }

    /// Adds the dead letter of operation 2.
    fn with_letter(mut story: Story) -> Story {
        let letter = DeadLetterRow {
            id: ObjectId::from_bytes([0; 32]),
            time_unix_ms: 0,
            method: "protest".to_owned(),
            failure: Failure::new(FailureCode::ActorError, "protest: 2"),
            arguments: None,
            reminder: None,
        };
        let tables =
            BTreeMap::from([(disk_tables::DEAD_LETTER, BTreeMap::from([(vec![1], letter.encode())]))]);
        let replica = ReplicaRows { shard: 0, node: NodeIndex(0), tables };
        story.history.final_state.as_mut().unwrap().replicas.push(replica);
        story
    }

    #[test]
    fn what_ran_is_dead_or_was_dropped_is_clean() {
        story(&[MESSAGE, PROTESTED], &[(MESSAGE, 1), (PROTESTED, 1)]).is_clean(check);
        with_letter(story(&[PROTESTED], &[])).is_clean(check);
        let mut dropped = story(&[PROTESTED], &[]);
        dropped.history.dropped.insert(2);
        dropped.is_clean(check);
    }

    #[test]
    fn what_is_lost_ran_twice_or_was_never_sent_is_found() {
        story(&[MESSAGE], &[]).is_broken(check, "Message 2 is lost");
        with_letter(story(&[MESSAGE, PROTESTED], &[])).is_broken(check, "Message 2 is lost: of 2, 1 wait");
        story(&[MESSAGE], &[(MESSAGE, 2)]).is_broken(check, "Message 2 ran 2 times");
        story(&[PROTESTED], &[(PROTESTED, 2)]).is_broken(check, "Protest 2 ran 2 times");
        story(&[], &[(MESSAGE, 1)]).is_broken(check, "Message 2 ran, but no notebook has sent it");
    }
}
