//! Chooses what a step does.

use gritmesh_actor::{Draft, InvocationSource, MisfirePolicy, Outgoing, ReminderChange, ReminderInfo};
use gritmesh_testkit::pick;

use super::conditions::{ACTORS, unix_ms};
use super::model::ActorData;
use super::scene::{Call, Cause, Scene};

/// Makes the draft of the model's next step, and the same changes to `data`.
pub(super) fn draw(call: &Call, data: &mut ActorData, scene: &mut Scene) -> Draft {
    let tag = scene.model.steps.len();
    (data.number, data.newest) = (data.number + 1, Some(tag));
    // The method makes the id of the step unique.
    let mut draft = Draft::new(format!("m{tag}").into(), call.origin.clone());
    match &call.cause {
        Cause::Message(_, message) => {
            data.received[scene.conditions.actor(&message.sender)] = message.sequence
        }
        Cause::Firing(_, reminder) => drop(data.reminders.remove(&reminder.name)),
        Cause::Write | Cause::Read => {}
    }
    // Large rows fill the chunks of snapshots and the budgets of the log.
    let content = tag.to_le_bytes().repeat(pick(&mut scene.rng, &[1, 1, 1, 40]));
    if let InvocationSource::Keyed { .. } = call.origin {
        draft.answer = Some(Ok(content.repeat(2)));
        data.answers += 1;
    }
    draft.deletes = scene.rng.chance(0.02);
    if draft.deletes {
        data.state = None;
    } else if scene.rng.chance(0.5) {
        draft.state = Some(content.clone());
        data.state = Some(content.as_slice().into());
    }
    if !scene.is_calm {
        draft.sends = sends(call.actor, &content, data, scene);
        draft.reminders.extend(reminder_change(data, scene));
    }
    draft
}

fn sends(actor: usize, arguments: &[u8], data: &mut ActorData, scene: &mut Scene) -> Vec<Outgoing> {
    let Scene { rng, conditions, .. } = scene;
    let count = pick(rng, &[0, 0, 0, 0, 1, 2]);
    let send = |_| {
        let (to, durable) = (rng.below(ACTORS as u64) as usize, rng.chance(0.55));
        data.sent[to] += u64::from(durable);
        let [from, to] = [actor, to].map(|actor| conditions.addresses[actor].clone());
        Outgoing { from, to, method: "take".into(), arguments: arguments.to_vec(), durable }
    };
    (0..count).map(send).collect()
}

fn reminder_change(data: &mut ActorData, scene: &mut Scene) -> Option<ReminderChange> {
    let name = pick(&mut scene.rng, &["r", "r2"]).to_owned();
    match scene.rng.below(16) {
        0 => {
            data.reminders.remove(name.as_str());
            Some(ReminderChange::Cancel { name })
        }
        1..=2 => {
            let due_unix_ms = unix_ms(scene.now()) + pick(&mut scene.rng, &[0, 100, 1_500]);
            data.reminders.insert(name.as_str().into(), due_unix_ms);
            let (misfire, method) = (MisfirePolicy::CatchUp, "ring".to_owned());
            let reminder = ReminderInfo { name, due_unix_ms, every_ms: None, misfire, method };
            Some(ReminderChange::Set { reminder, arguments: Vec::new() })
        }
        _ => None,
    }
}
