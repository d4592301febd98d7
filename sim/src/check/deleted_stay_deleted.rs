//! The state of a deleted actor does not come back: a later call to its address finds an empty state. The last messages
//! to and from the deleted actor take effect once.
//!
//! The deleted actors are *sessions*, which clients visit. The answer to a visit lists the earlier visits that the
//! session remembers. So it shows whether the session still has data from before a deletion.

use std::collections::BTreeMap;

use super::found::Found;
use crate::history::{Deletion, History, Sessions, Visit};

const CODE: &str = "deleted_stay_deleted";

pub(crate) fn check(history: &History, found: Found<'_>) {
    let Some(sessions) = &history.sessions else { return };
    new_incarnations_are_empty(sessions, found);
    // Messages are checked only if all calls succeeded after the faults. Otherwise some may still be on their way.
    if history.not_served.is_empty() {
        messages_take_effect_once(sessions, found);
    }
}

fn new_incarnations_are_empty(sessions: &Sessions, found: Found<'_>) {
    let deletions: Vec<Deletion> = sessions.all_deletions().collect();
    for (number, visit) in sessions.visits.iter().enumerate() {
        let Some(at) = visit.by else { continue };
        for earlier in &visit.earlier {
            let Some(before) = sessions.visits.get(*earlier as usize) else { continue };
            // A visit with `is_last` deletes the session, so no answer may list that visit, regardless of timing.
            if before.is_last || deletions.iter().any(|deletion| is_between(deletion, before, visit)) {
                let session = &visit.session;
                let detail = format!("visit {number} finds visit {earlier}, although {session} was deleted");
                found(CODE, at, detail);
            }
        }
    }
}

/// Whether the session was certainly deleted after one visit and before the other.
fn is_between(deletion: &Deletion, before: &Visit, after: &Visit) -> bool {
    let is_later = before.by.is_some_and(|ended| ended < deletion.from);
    deletion.session == after.session && is_later && deletion.by < after.from
}

fn messages_take_effect_once(sessions: &Sessions, found: Found<'_>) {
    let Some(desk) = &sessions.desk else { return };
    for (number, visit) in (0..).zip(&sessions.visits) {
        let times = |messages: &BTreeMap<u64, u32>| messages.get(&number).copied();
        let (heard, confirmed) = (times(&desk.heard).unwrap_or(0), times(&desk.confirmed).unwrap_or(0));
        let is_right = heard == confirmed && (heard == 1 || heard == 0 && visit.by.is_none());
        if !is_right {
            let session = &visit.session;
            let detail = format!(
                "of visit {number} to {session}, {heard} messages have arrived before the desk's answer and \
                 {confirmed} after it"
            );
            found(CODE, visit.by.unwrap_or(visit.from), detail);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Story, at};
    use super::*;
    use crate::history::DeskState;

    fn visit(from: u64, is_last: bool, earlier: &[u64]) -> Visit {
        let earlier = earlier.iter().copied().collect();
        Visit { session: "e0".to_owned(), from: at(from), by: Some(at(from + 1)), is_last, earlier }
    }

    /// A history with these visits and deletions. For each visit, the desk actor has received exactly one message
    /// from the session before the desk's answer, and exactly one after it.
    fn story(visits: Vec<Visit>, deletions: &[(u64, u64)]) -> Story {
        let deletion =
            |(from, by): &(u64, u64)| Deletion { session: "e0".to_owned(), from: at(*from), by: at(*by) };
        let once = || (0..visits.len() as u64).map(|number| (number, 1)).collect();
        let desk = Some(DeskState { heard: once(), confirmed: once() });
        let deletions = deletions.iter().map(deletion).collect();
        let mut story = Story::new();
        story.history.sessions = Some(Sessions { visits, deletions, desk });
        story
    }

    fn desk(story: &mut Story) -> &mut DeskState {
        story.history.sessions.as_mut().unwrap().desk.as_mut().unwrap()
    }

    #[test]
    fn empty_incarnations_and_deletions_at_the_same_time_are_clean() {
        let visits = vec![visit(0, false, &[]), visit(10, true, &[0]), visit(20, false, &[])];
        story(visits, &[]).is_clean(check);
        story(vec![visit(0, false, &[]), visit(10, false, &[0])], &[(5, 10)]).is_clean(check);
        story(vec![visit(0, false, &[]), visit(10, false, &[0])], &[(1, 9)]).is_clean(check);
    }

    #[test]
    fn what_comes_back_is_found() {
        let visits = || vec![visit(0, false, &[]), visit(10, true, &[0]), visit(20, false, &[0])];
        story(visits(), &[]).is_broken(check, "visit 2 finds visit 0, although e0 was deleted");
        story(vec![visit(0, true, &[]), visit(0, false, &[0])], &[]).is_broken(check, "finds visit 0");
        story(vec![visit(0, false, &[]), visit(10, false, &[0])], &[(2, 9)])
            .is_broken(check, "finds visit 0");
    }

    #[test]
    fn lost_and_repeated_messages_are_found() {
        let mut lost = story(vec![visit(0, true, &[])], &[]);
        desk(&mut lost).heard.clear();
        desk(&mut lost).confirmed.clear();
        lost.is_broken(check, "of visit 0 to e0, 0 messages have arrived");
        lost.history.sessions.as_mut().unwrap().visits[0].by = None;
        lost.is_clean(check);
        let mut repeated = story(vec![visit(0, true, &[])], &[]);
        desk(&mut repeated).confirmed.insert(0, 2);
        repeated.is_broken(check, "1 messages have arrived before the desk's answer and 2 after it");
    }
}
