//! An actor that has large objects in all possible places. Its handler follows a script.

use std::error::Error;
use std::panic::resume_unwind;

use gritmesh_actor_macros::{actor, handlers};
use serde::{Deserialize, Serialize};

use crate::activation::host::objects::Attachment;
use crate::activation::host::step::Outgoing;
use crate::api::attachments::AttachmentError;
use crate::api::collections::{List, Map};
use crate::api::context::Context;
use crate::call::codec;
use crate::durable::large_blob::LargeBlob;
use crate::durable::state_error::StateError;

/// The content of all objects. So only their keys distinguish the attachments.
pub(super) const CONTENT: &[u8] = b"a picture";

/// The number of different keys in a map.
pub(super) const ENTRIES: usize = 3;

/// Stands for the default value of a blob, which any state may contain and which needs no attachment.
pub(super) const DEFAULT_KEY: u64 = u64::MAX;

/// These stand for blobs that a client makes up from parts of the default value. No state may contain them.
pub(super) const ONLY_ID: u64 = u64::MAX - 1;
pub(super) const ONLY_LENGTH: u64 = u64::MAX - 2;
pub(super) const ONLY_KEY: u64 = u64::MAX - 3;
pub(super) const WITHOUT_KEY: u64 = u64::MAX - 4;

/// The blobs of the plain field, of each key of both maps and of each element of the list, and the named objects.
pub(super) type Seen = (Vec<Vec<LargeBlob>>, Vec<(String, Attachment)>);

/// One action of a handler. A value is the list of the keys of its blobs. A map is 0 or 1.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Change {
    /// Adds an object under a name. It gets this key. The flag says whether the handler uploads the content itself.
    Attach(String, u64, bool),
    Detach(String),
    /// Creates a blob without putting it into the state. The key and the flag are those of `Attach`.
    Create(u64, bool),
    SetField(Vec<u64>),
    Insert(usize, u64, Vec<u64>),
    Remove(usize, u64),
    Clear(usize),
    /// Assigns a new, empty map.
    Replace(usize),
    Swap,
    Push(Vec<u64>),
    Pop,
    ClearList,
    /// Assigns a new state. The named objects stay.
    Reset,
    Delete,
    /// Sends this many messages, which release no object.
    Send(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Ending {
    Reply,
    Refuse,
    Panic,
}

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("the script refuses after {0} changes")]
pub(super) struct Refusal(usize);

#[actor(crate = crate)]
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Album {
    cover: Vec<LargeBlob>,
    left: Map<u64, Vec<LargeBlob>>,
    right: Map<u64, Vec<LargeBlob>>,
    list: List<Vec<LargeBlob>>,
}

#[handlers(crate = crate)]
impl Album {
    async fn edit(
        &mut self,
        changes: Vec<Change>,
        ending: Ending,
        ctx: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let count = changes.len();
        for change in changes {
            let Err(error) = self.apply(change, ctx).await else { continue };
            if error.downcast_ref::<AttachmentError>() == Some(&AttachmentError::TooMany) {
                return Err(Refusal(count));
            }
            // The handler ignores a failure of the store. The turn must fail nevertheless.
            break;
        }
        match ending {
            Ending::Reply => Ok(()),
            Ending::Refuse => Err(Refusal(count)),
            // Unlike `panic!`, this prints nothing.
            Ending::Panic => resume_unwind(Box::new("the script panics")),
        }
    }

    #[query]
    fn look(&self, ctx: &mut Context<'_>) -> Result<Seen, StateError> {
        let mut values = vec![self.cover.clone()];
        for map in [&self.left, &self.right] {
            for entry in 0..ENTRIES as u64 {
                values.push(map.get(&entry)?.unwrap_or_default());
            }
        }
        values.extend(self.list.page(0, usize::MAX)?);
        Ok((values, ctx.objects().list().unwrap_or_default()))
    }
}

impl Album {
    async fn apply(&mut self, change: Change, ctx: &Context<'_>) -> Result<(), Box<dyn Error + Send + Sync>> {
        let objects = ctx.objects();
        match change {
            Change::Attach(name, _, true) => {
                let mut writer = objects.create(&name).await?;
                writer.write(CONTENT).await?;
                writer.finish().await?;
            }
            Change::Attach(name, key, false) => {
                objects.attach(&name, &attachment(key).id).await?;
            }
            Change::Detach(name) => {
                objects.remove(&name)?;
            }
            Change::Create(key, true) => {
                let mut writer = objects.create_blob().await?;
                writer.write(CONTENT).await?;
                let created = writer.finish().await?;
                assert_eq!(created, blob(key));
            }
            Change::Create(key, false) => {
                let kept = objects.keep_blob(&attachment(key).id).await?;
                assert_eq!(kept, blob(key));
            }
            Change::SetField(keys) => self.cover = blobs(&keys),
            Change::Insert(map, entry, keys) => self.map_at(map).insert(&entry, &blobs(&keys))?,
            Change::Remove(map, entry) => drop(self.map_at(map).remove(&entry)?),
            Change::Clear(map) => self.map_at(map).clear()?,
            Change::Replace(map) => *self.map_at(map) = Map::default(),
            Change::Swap => std::mem::swap(&mut self.left, &mut self.right),
            Change::Push(keys) => self.list.push(&blobs(&keys))?,
            Change::Pop => drop(self.list.pop()?),
            Change::ClearList => self.list.clear()?,
            Change::Reset => *self = Self::default(),
            Change::Delete => ctx.delete_self(),
            Change::Send(count) => {
                let turn = ctx.turn().expect("the actor is durable");
                for _ in 0..count {
                    let (from, to) = (ctx.address().clone(), ctx.address().clone());
                    let arguments = codec::encode_no_arguments();
                    turn.send(Outgoing { from, to, method: "look".into(), arguments, durable: true }).ok();
                }
            }
        }
        Ok(())
    }

    const fn map_at(&mut self, map: usize) -> &mut Map<u64, Vec<LargeBlob>> {
        if map == 0 { &mut self.left } else { &mut self.right }
    }
}

/// The attachment to which the node gives this key.
pub(super) fn attachment(key: u64) -> Attachment {
    let id = blake3::hash(CONTENT).to_hex().to_string();
    Attachment { id, bytes: CONTENT.len() as u64, key: key.to_string() }
}

pub(super) fn blobs(keys: &[u64]) -> Vec<LargeBlob> {
    keys.iter().copied().map(blob).collect()
}

fn blob(key: u64) -> LargeBlob {
    let (full, empty) = (attachment(key), Attachment { id: String::new(), bytes: 0, key: String::new() });
    LargeBlob::new(&match key {
        DEFAULT_KEY => return LargeBlob::default(),
        ONLY_ID => Attachment { id: full.id, ..empty },
        ONLY_LENGTH => Attachment { bytes: full.bytes, ..empty },
        ONLY_KEY => Attachment { key: full.key, ..empty },
        WITHOUT_KEY => Attachment { key: empty.key, ..full },
        _ => full,
    })
}
