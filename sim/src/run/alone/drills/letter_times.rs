//! When dead letters appear and disappear: at the same moment, after retries, among younger letters, and while the
//! wall clock is behind.

use std::time::Duration;

use gritmesh_actor::RetriedFiring;
use gritmesh_core::{NodeOptions, ReminderQuery};
use gritmesh_runtime::Rng;

use super::bounds::{choices, finish};
use super::letter_cluster::{LetterCluster, call_of, encoded, office, same};
use super::waiting_messages;
use crate::world::NodeIndex;

/// The retention of dead letters.
const KEPT: Duration = Duration::from_secs(20);
/// The number of attempts that the method `renew` declares.
const ATTEMPTS: usize = 3;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = NodeOptions {
        shards: 1,
        letters_kept: Some(KEPT),
        clock_believed_after: Duration::from_secs(1),
        ..NodeOptions::default()
    };
    let page = 1 + rng.below(3) as usize;
    options.limits.engine.rows_per_look = page;
    let mut offices = LetterCluster::start(seed, 1, options);
    // No letter expires while a new shard doubts its clock. After a restart, it trusts the time that it has stored.
    for _ in 0..3 {
        offices.open(&office("first"))?;
        offices.sim.advance(Duration::from_secs(1));
    }
    offices.restart(0)?;
    expire_behind_young_letters(&mut offices, page)?;
    refuse_together(&mut offices, &mut rng)?;
    use_up_attempts(&mut offices)?;
    refuse_while_behind(&mut offices, &mut rng)?;
    finish(&offices.sim)?;
    waiting_messages::play(seed, &mut rng)
}

/// An old letter expires although a scan first reads a whole page of young letters.
fn expire_behind_young_letters(offices: &mut LetterCluster, page: usize) -> Result<(), String> {
    let mut receivers = [office("east"), office("west")];
    // A scan reads the letters in the order of their receivers' tokens.
    receivers.sort_by_key(|receiver| receiver.token().0);
    let [front, back] = receivers;
    offices.forward(&office("sender"), &back, "file", "old")?;
    offices.await_letters(&back, 1)?;
    offices.sim.advance(KEPT * 3 / 4);
    for _ in 0..page {
        offices.forward(&office("sender"), &front, "file", "young")?;
    }
    let young = offices.await_letters(&front, page)?;
    offices.await_letters(&back, 0)?;
    same("the young letters when a much older one has expired", &offices.letters(&front)?, &young)
}

/// Reminders that are refused at the same moment each leave a letter.
fn refuse_together(offices: &mut LetterCluster, rng: &mut Rng) -> Result<(), String> {
    let to = office("crowded");
    let forms: Vec<String> = (0..4 + rng.below(5)).map(|number| format!("form {number}")).collect();
    offices.call(&to, "file_together", encoded(&(&forms,)))?;
    let letters = offices.await_letters(&to, forms.len())?;
    let mut names: Vec<String> = letters.into_iter().filter_map(|letter| letter.reminder).collect();
    names.sort();
    same("the reminders that have left a letter", &names, &forms)
}

/// A firing runs as often as its method declares, even if a separate reminder retries it.
fn use_up_attempts(offices: &mut LetterCluster) -> Result<(), String> {
    for (id, recurs) in [("single", false), ("recurring", true)] {
        let to = office(id);
        offices.call(&to, "renew_later", encoded(&(recurs,)))?;
        let letters = offices.until("a refused firing leaves a letter", |offices| {
            list_retries(offices)?;
            let letters = offices.letters(&to)?;
            Ok((letters.len() == 1).then_some(letters))
        })?;
        let runs = std::mem::take(&mut *offices.renewals.0.lock());
        same(&format!("the attempts of a firing of a {id} reminder"), &runs, &ATTEMPTS)?;
        same("the reminder in the letter", &letters[0].reminder.as_deref(), &Some("renewal"))?;
    }
    Ok(())
}

/// A firing that is retried apart from its reminder is listed with the time of its retry.
fn list_retries(offices: &mut LetterCluster) -> Result<(), String> {
    let (node, query) = (offices.node(0), ReminderQuery::default());
    let page = offices.sim.block_on(node.reminders_of(node.info().node_id, &query, 100, KEPT));
    for listed in page.ok().and_then(Result::ok).expect("a node answers itself").reminders {
        if let Some(firing) = RetriedFiring::read(&listed.name) {
            same("the listed time of a retry", &listed.due_unix_ms, &firing.retry_unix_ms())?;
        }
    }
    Ok(())
}

/// Letters of all kinds stay for their retention, although their node's clock is far behind that of the shard.
fn refuse_while_behind(offices: &mut LetterCluster, rng: &mut Rng) -> Result<(), String> {
    let jump_ms = if rng.chance(0.5) { -600_000 } else { -86_400_000 };
    offices.sim.world_mut().jump_wall_clock(NodeIndex(0), jump_ms);
    // The node accepts the jump.
    offices.sim.advance(Duration::from_secs(5));
    let to = office("late");
    offices.forward(&office("latecomer"), &to, "file", "form")?;
    offices.send(call_of(&to, "file", encoded(&("form",))), "late")?;
    offices.call(&to, "file_later", encoded(&("form",)))?;
    let letters = offices.await_letters(&to, 3)?;
    offices.sim.advance(KEPT * 3 / 4);
    same("the letters that were made while the clock was behind", &offices.letters(&to)?, &letters)?;
    // A letter with the wrong time looks old only when the wall clock is right again.
    offices.sim.world_mut().jump_wall_clock(NodeIndex(0), -jump_ms);
    offices.sim.advance(KEPT / 2);
    same("these letters after the clock was set right", &offices.letters(&to)?, &letters)
}
