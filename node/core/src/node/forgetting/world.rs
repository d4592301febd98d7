//! Compares [`PostponedActors`] with a model.

use gritmesh_runtime::{ActorAddress, Rng};
use gritmesh_shard::ActorKey;
use gritmesh_testkit::{Checked, require};

use super::PostponedActors;

/// The attempts for each actor become rarer up to the limit, and a success resets them.
pub(crate) fn check_postponements(rng: &mut Rng) -> Checked {
    let (mut postponed, most) = (PostponedActors::default(), 1 + rng.below(6));
    let key = |id: &str| ActorKey::of(&ActorAddress::new("office", id).expect("the id is valid"));
    let mut actors = ["a", "b"].map(|id| (key(id), 0_u64, 0_u32));
    for round in 0..30 {
        postponed.begin_round();
        for (actor, next, failures) in &mut actors {
            let is_due = postponed.is_due(actor);
            require(is_due == (round >= *next), || {
                format!("an attempt of round {next} is due in round {round}: {is_due}")
            })?;
            if is_due && rng.chance(0.8) {
                postponed.postpone(actor, most);
                *next = round + most.min(2_u64.pow(*failures));
                *failures += 1;
            } else if is_due {
                *failures = 0;
            }
        }
    }
    (0..=most).for_each(|_| postponed.begin_round());
    require(postponed.actors.is_empty(), || "actors without new failures stay postponed".to_owned())
}
