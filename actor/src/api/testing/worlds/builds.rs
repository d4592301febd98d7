//! Four builds of one actor type. The number of a build is the version of its type.
//!
//! | Build | What is new |
//! |---|---|
//! | 0 | Two maps and no version, so the plain fields are seldom stored |
//! | 1 | Plain fields. The values of `left` are refined: their unit is ten times finer, and they lose their blobs |
//! | 2 | The plain fields and `right` are refined, and `left` gets a finer unit again. `Default` fills a new map |
//! | 3 | `total` gets a finer unit, and is also stored in the form of build 2. Values are no longer migrated |

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_actor_macros::{actor, handlers};
use serde::{Deserialize, Serialize};

use super::album::attachment;
use crate::api::collections::Map;
use crate::api::context::Context;
use crate::api::registry::Registry;
use crate::durable::large_blob::LargeBlob;
use crate::durable::state_error::StateError;
use crate::durable::stored_state::StoredState;

pub(super) fn registry(build: u32) -> Registry {
    match build {
        0 => Registry::new().with::<Unversioned>(),
        1 => Registry::new().with::<First>(),
        2 => Registry::new().with::<Second>(),
        _ => Registry::new().with::<Third>(),
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Item {
    pub(super) amount: u64,
    pub(super) blobs: Vec<LargeBlob>,
    pub(super) padding: String,
}

/// The whole state in plain types. Fields that a build lacks are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Seen {
    pub(super) total: u64,
    pub(super) cover: Vec<LargeBlob>,
    pub(super) maps: [BTreeMap<u64, Item>; 2],
    pub(super) notes: BTreeSet<u64>,
}

/// What one handler does. It first creates one blob, which the new values may contain.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Edit {
    pub(super) changes: Vec<Change>,
    /// The new `total` and `cover`.
    pub(super) fields: Option<(u64, Vec<LargeBlob>)>,
    /// The note that is removed if it exists, and added otherwise.
    pub(super) note: Option<u64>,
}

/// A change of the map 0 or 1.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Change {
    /// Stores the item under each of the keys.
    Insert(usize, Vec<u64>, Item),
    Remove(usize, u64),
    Replace(usize),
    Swap,
}

/// The plain fields as the builds up to 2 store them. Build 2 does not know `rest`, but must preserve it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct OldFields {
    total: u64,
    rest: u64,
    cover: Vec<LargeBlob>,
}

#[actor(name = "album", crate = crate)]
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Unversioned {
    left: Map<u64, Item>,
    right: Map<u64, Item>,
}

#[handlers(crate = crate)]
impl Unversioned {
    async fn edit(&mut self, edit: Edit, ctx: &mut Context<'_>) {
        create_blob(ctx).await;
        edit.apply([&mut self.left, &mut self.right], None, None).ok();
    }

    #[query]
    fn look(&self) -> Result<Seen, StateError> {
        seen([&self.left, &self.right], (0, &[][..]), None)
    }
}

#[actor(name = "album", version = 1, crate = crate)]
#[derive(Default, Serialize, Deserialize)]
pub(super) struct First {
    total: u64,
    cover: Vec<LargeBlob>,
    #[migrate(refined)]
    left: Map<u64, Item>,
    right: Map<u64, Item>,
}

#[handlers(crate = crate)]
impl First {
    async fn edit(&mut self, edit: Edit, ctx: &mut Context<'_>) {
        create_blob(ctx).await;
        edit.apply([&mut self.left, &mut self.right], Some((&mut self.total, &mut self.cover)), None).ok();
    }

    #[query]
    fn look(&self) -> Result<Seen, StateError> {
        seen([&self.left, &self.right], (self.total, &self.cover[..]), None)
    }
}

#[actor(name = "album", version = 2, crate = crate)]
#[derive(Serialize, Deserialize)]
pub(super) struct Second {
    total: u64,
    cover: Vec<LargeBlob>,
    #[migrate(refined_again)]
    left: Map<u64, Item>,
    notes: Map<u64, u64>,
    #[migrate(refined)]
    right: Map<u64, Item>,
}

#[handlers(crate = crate)]
impl Second {
    fn migrate(_from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
        Ok(Self { total: 10 * old.read::<OldFields>()?.total, ..Self::default() })
    }

    async fn edit(&mut self, edit: Edit, ctx: &mut Context<'_>) {
        create_blob(ctx).await;
        let fields = Some((&mut self.total, &mut self.cover));
        edit.apply([&mut self.left, &mut self.right], fields, Some(&mut self.notes)).ok();
    }

    #[query]
    fn look(&self) -> Result<Seen, StateError> {
        seen([&self.left, &self.right], (self.total, &self.cover[..]), Some(&self.notes))
    }
}

impl Default for Second {
    fn default() -> Self {
        let mut notes = Map::<u64, u64>::default();
        notes.insert(&0, &0).expect("numbers can be encoded");
        Self { total: 0, cover: Vec::new(), left: Map::default(), notes, right: Map::default() }
    }
}

#[actor(name = "album", version = 3, readable_from = 2, crate = crate)]
#[derive(Serialize, Deserialize)]
pub(super) struct Third {
    total: u64,
    cover: Vec<LargeBlob>,
    left: Map<u64, Item>,
    notes: Map<u64, u64>,
    right: Map<u64, Item>,
}

#[handlers(crate = crate)]
impl Third {
    fn migrate(_from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
        let OldFields { total, rest, cover } = old.read()?;
        Ok(Self { total: 10 * total + rest, cover, ..Self::default() })
    }

    #[expect(clippy::unnecessary_wraps, reason = "`#[handlers]` needs this signature")]
    fn migrate_back(&self) -> Option<OldFields> {
        Some(OldFields { total: self.total / 10, rest: self.total % 10, cover: self.cover.clone() })
    }

    async fn edit(&mut self, edit: Edit, ctx: &mut Context<'_>) {
        create_blob(ctx).await;
        let fields = Some((&mut self.total, &mut self.cover));
        edit.apply([&mut self.left, &mut self.right], fields, Some(&mut self.notes)).ok();
    }

    #[query]
    fn look(&self) -> Result<Seen, StateError> {
        seen([&self.left, &self.right], (self.total, &self.cover[..]), Some(&self.notes))
    }
}

impl Default for Third {
    fn default() -> Self {
        let Second { total, cover, left, notes, right } = Second::default();
        Self { total, cover, left, notes, right }
    }
}

impl Item {
    pub(super) fn refine(&mut self) {
        self.amount *= 10;
        self.blobs.clear();
    }
}

fn refined(_from: u32, old: StoredState<'_>) -> Result<Item, StateError> {
    let mut item: Item = old.read()?;
    item.refine();
    Ok(item)
}

fn refined_again(from: u32, old: StoredState<'_>) -> Result<Item, StateError> {
    let item: Item = if from == 0 { refined(from, old)? } else { old.read()? };
    Ok(Item { amount: 10 * item.amount, ..item })
}

/// Like all code of these handlers, it ignores the failures of the store. The turn must fail nevertheless.
async fn create_blob(ctx: &Context<'_>) {
    let (objects, id) = (ctx.objects(), attachment(0).id);
    objects.keep_blob(&id).await.ok();
}

impl Edit {
    fn apply(
        self,
        [left, right]: [&mut Map<u64, Item>; 2],
        fields: Option<(&mut u64, &mut Vec<LargeBlob>)>,
        notes: Option<&mut Map<u64, u64>>,
    ) -> Result<(), StateError> {
        for change in self.changes {
            let maps = [&mut *left, &mut *right];
            match change {
                Change::Insert(map, keys, item) => {
                    for key in keys {
                        maps[map].insert(&key, &item)?;
                    }
                }
                Change::Remove(map, key) => drop(maps[map].remove(&key)?),
                Change::Replace(map) => *maps[map] = Map::default(),
                Change::Swap => std::mem::swap(&mut *left, &mut *right),
            }
        }
        if let (Some((total, cover)), Some(new)) = (fields, self.fields) {
            (*total, *cover) = new;
        }
        if let (Some(notes), Some(note)) = (notes, self.note)
            && notes.remove(&note)?.is_none()
        {
            notes.insert(&note, &0)?;
        }
        Ok(())
    }
}

fn seen(
    [left, right]: [&Map<u64, Item>; 2],
    (total, cover): (u64, &[LargeBlob]),
    notes: Option<&Map<u64, u64>>,
) -> Result<Seen, StateError> {
    let maps = [left.range(.., usize::MAX)?, right.range(.., usize::MAX)?].map(BTreeMap::from_iter);
    let notes = notes.map(|notes| notes.range(.., usize::MAX)).transpose()?.unwrap_or_default();
    Ok(Seen { total, cover: cover.to_vec(), maps, notes: notes.into_iter().map(|(note, _)| note).collect() })
}
