//! A small shard with random content: each table may be empty, and each history may be cut or deleted.

use gritmesh_actor::{Draft, InvocationSource, KeptHistory, Outgoing};
use gritmesh_runtime::{ActorAddress, Rng};
use gritmesh_store::INLINE_VALUE_BYTES_MAX;
use gritmesh_testkit::pick;

use crate::worlds::draws::small_limits;
use crate::worlds::simple_shard::{SimpleShard, address, call, message, refusal, remind};
use crate::worlds::violation::Checked;
use crate::{ActorKey, Command, PausedRow};

/// The name of each actor's collection.
pub(super) const ITEMS: &str = "items";

/// Returns the shard and its actors.
pub(super) fn filled_shard(rng: &mut Rng) -> Checked<(SimpleShard, Vec<ActorAddress>)> {
    let mut shard = SimpleShard::new(small_limits(rng));
    let actors: Vec<_> = (0..=rng.below(3)).map(|at| address(&format!("{at}-{}", rng.below(99)))).collect();
    let row_chance = pick(rng, &[0.0, 0.3, 0.8, 0.8]);
    for actor in &actors {
        make_steps(rng, &mut shard, actor, row_chance)?;
        if rng.chance(0.5) {
            shard.cut(actor, &KeptHistory { steps: Some(1 + rng.below(2)), age: None })?;
        }
        if rng.chance(0.4) {
            let row = PausedRow { time_unix_ms: 1, reason: "a holiday".into() };
            shard.replica.commit(&[Command::Pause { actor: ActorKey::of(actor), row }]);
        }
    }
    Ok((shard, actors))
}

fn make_steps(rng: &mut Rng, shard: &mut SimpleShard, actor: &ActorAddress, row_chance: f64) -> Checked {
    let (mut history, mut received) = (shard.open(actor)?, 0);
    for number in 0..=rng.below(5) {
        shard.pass_ms(10);
        let mut value = || vec![rng.below(3) as u8; pick(rng, &[5, INLINE_VALUE_BYTES_MAX + 1])];
        let mut items = history.read(ITEMS)?;
        items.put(&[number as u8 % 3], value());
        let mut draft = Draft { state: Some(value()), collections: vec![(ITEMS, items.flush()?)], ..call() };
        if rng.chance(0.5) {
            received += 1;
            draft.origin = message(&address("x"), received, &[4]);
            draft.dead_letter = rng.chance(row_chance).then(refusal);
        } else if rng.chance(row_chance) {
            (draft.origin, draft.answer) = (keyed(number), Some(Ok(vec![5])));
        }
        draft.sends.extend(rng.chance(row_chance).then(|| payment(actor, vec![6; 40])));
        let name = format!("{number}{}", pick(rng, &["", " Tick", "\u{20ac}"]));
        draft.reminders.extend(rng.chance(row_chance).then(|| remind(&name, "ring", None)));
        shard.step(&mut *history, draft)?;
    }
    if rng.chance(0.2) {
        shard.step(&mut *history, Draft { deletes: true, ..call() })?;
    }
    Ok(())
}

/// The cause of a call with an idempotency key.
pub(super) fn keyed(number: u64) -> InvocationSource {
    InvocationSource::Keyed { key: number.to_string().as_bytes().into(), request: None }
}

/// A message to the durable actor `x`.
pub(super) fn payment(from: &ActorAddress, arguments: Vec<u8>) -> Outgoing {
    Outgoing { from: from.clone(), to: address("x"), method: "pay".into(), arguments, durable: true }
}
