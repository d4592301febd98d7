//! Lets `migrate` fill a collection, from the state of an older build or from the older form of a newer one.

use gritmesh_runtime::{FailureCode, Rng};
use serde::{Deserialize, Serialize};

use super::{Item, Shelf, encoded, filled, load, pick, raised_item, shelf};
use crate::durable::older_form::OlderForm;
use crate::durable::state_codec::StateCodec;
use crate::durable::state_error::StateError;
use crate::durable::value_codec::MigrateValue;

/// Plain fields that describe a list. All its items but the last have the count 1.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Plan {
    /// The length of the list, under a name of the collection.
    old: u64,
    last: u32,
}

/// `migrate` may fill a collection unless it has other entries, and what it puts there is not migrated again. It gets
/// the newest form that its build can read. Without `migrate`, a plain field is no collection.
pub(super) fn migrate_entries(rng: &mut Rng) -> Result<(), StateError> {
    let length = if rng.chance(0.3) { 101 + rng.below(50) } else { 1 + rng.below(2) };
    let plan = Plan { old: length, last: rng.below(2) as u32 };
    let entries = pick(rng, &[0, 0, 0, length - 1, length, length, length, length + 1]);
    let has_two_forms = rng.chance(0.6);
    let (own, migrates_values) = (pick(rng, &[2_u32, 2, 4]), entries == 0 && rng.chance(0.7));
    let fields = if has_two_forms { in_two_forms(plan) } else { encoded(&plan) };
    let store = filled(fields, &["old"], &encoded(&Item { count: 1 }), entries)?;
    if !has_two_forms {
        assert_eq!(load(&shelf(), &store).err().map(|it| it.code), Some(FailureCode::UnfitState));
    }
    let mut build = shelf().versioned(own, 0).migrating(|_, old| {
        let (plan, mut new) = (old.read::<Plan>()?, Shelf::default());
        for number in 1..=plan.old {
            new.items.push(&Item { count: if number == plan.old { plan.last } else { 1 } })?;
        }
        Ok(new)
    });
    if migrates_values {
        build = build.migrating_values(|_| Some(raised_item as MigrateValue));
    }
    let found = match load(&build, &store) {
        Ok(cell) => Ok((cell.state.items.len(), cell.state.items.get(length - 1)?)),
        Err(failure) => Err(failure.code),
    };
    let count = if has_two_forms && own < 3 { 1 - plan.last } else { plan.last };
    // An entry conflicts if the stored list has another value for it, or none.
    let fits = entries == 0 || (count == 1 && entries >= length);
    let expected =
        if fits { Ok((length.max(entries), Some(Item { count }))) } else { Err(FailureCode::UnfitState) };
    assert_eq!(
        found, expected,
        "version {own} migrates {plan:?} into {entries} entries, two forms: {has_two_forms}"
    );
    Ok(())
}

/// The state of version 3, with a form for version 1 whose last item differs.
fn in_two_forms(plan: Plan) -> Vec<u8> {
    let build = StateCodec::<Plan>::of(|_, _| ()).versioned(3, 1).migrating(|_, old| old.read::<Plan>());
    let build = build.migrating_back(|state| {
        OlderForm::of(|plan: &Plan| Some(Plan { last: 1 - plan.last, ..*plan }), state)
    });
    build.encode(&plan, 3).expect("numbers can be encoded")
}
