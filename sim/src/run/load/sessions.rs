//! Clients that visit sessions, and operators that delete them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::Actor;
use gritmesh_runtime::{ActorAddress, Rng};

use super::caller::CallerNode;
use crate::history::{Deletion, Visit};
use crate::workload::{BRIEF, Session};

/// Number of sessions: few enough that each is deleted many times.
const SESSIONS: u64 = 3;

/// Number of brief sessions. A brief session deletes itself after every visit. The time between two visits to the same
/// brief session is about the time that a node needs for a purge.
const BRIEF_SESSIONS: u64 = 16;

/// Number of attempts of one visit, all under the same idempotency key.
const ATTEMPTS: u32 = 3;

/// Timeout of each attempt of a visit. All attempts end before the nodes delete the answer of their idempotency key.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Visits or deletes a session.
pub(crate) fn use_session(caller: &CallerNode<'_>, rng: &mut Rng) {
    let session =
        id(if rng.chance(0.5) { rng.below(SESSIONS) } else { SESSIONS + rng.below(BRIEF_SESSIONS) });
    match rng.below(10) {
        0 => delete(caller, session),
        kind => visit(caller, &session, kind <= 2),
    }
}

/// The addresses of all sessions.
pub(crate) fn sessions() -> impl Iterator<Item = ActorAddress> {
    (0..SESSIONS + BRIEF_SESSIONS).map(|number| address(&id(number)))
}

fn id(number: u64) -> String {
    format!("{}{number}", if number < SESSIONS { 'e' } else { BRIEF })
}

fn address(session: &str) -> ActorAddress {
    format!("{}/{session}", Session::TYPE).parse().expect("the load's addresses are valid")
}

fn visit(caller: &CallerNode<'_>, session: &str, is_last: bool) {
    let (history, notes) = (Arc::clone(caller.history), caller.notes.clone());
    let (by, earlier) = (None, BTreeSet::new());
    let new = Visit { session: session.to_owned(), from: notes.now(), by, is_last, earlier };
    let number = {
        let mut history = history.lock();
        let Some(sessions) = &mut history.sessions else { return };
        sessions.visits.push(new);
        sessions.visits.len() as u64 - 1
    };
    let last = if is_last { ", the last one" } else { "" };
    notes.note(&format!("visit {number} to {session}{last}"));
    let target = caller.node.actor::<Session>(session);
    let key = (!session.starts_with(BRIEF)).then(|| format!("visit {number}"));
    caller.environment.spawn.spawn(Box::pin(async move {
        for _ in 0..if key.is_some() { ATTEMPTS } else { 1 } {
            let call = target.visit(number, is_last).deadline(TIMEOUT);
            let answer = match &key {
                Some(key) => call.key(key).await,
                None => call.await,
            };
            let Ok(earlier) = answer else { continue };
            let at = notes.note(&format!("visit {number} ends, after {earlier:?}"));
            if let Some(sessions) = &mut history.lock().sessions {
                let visit = &mut sessions.visits[number as usize];
                (visit.by, visit.earlier) = (Some(at), earlier);
            }
            return;
        }
    }));
}

/// Deletes a session as an operator does.
fn delete(caller: &CallerNode<'_>, session: String) {
    let (history, notes, node) = (Arc::clone(caller.history), caller.notes.clone(), Arc::clone(caller.node));
    let address = address(&session);
    let from = notes.note(&format!("{session} is deleted"));
    caller.environment.spawn.spawn(Box::pin(async move {
        if node.delete(&address).await.is_ok() {
            let by = notes.note(&format!("the deletion of {session} is confirmed"));
            if let Some(sessions) = &mut history.lock().sessions {
                sessions.deletions.push(Deletion { session, from, by });
            }
        }
    }));
}
