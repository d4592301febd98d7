//! Writes each step's objects once: packs are stored in the table Object, and the log refers to them.
//!
//! **Problem.** A step's objects travel through the log, and readers look for them in the table Object. Stored in
//! both places, they would take twice the disk space.
//!
//! **Design.** Before an entry is appended, [`detach_packs`] removes its packs and returns their rows, which are
//! written in the same batch. When a restarted node reads its log, [`attach_packs`] puts the packs back, because the
//! node may have to send the entries to other replicas. Neither function decodes a whole entry: the fields that they
//! need are at the beginning of each step.
//!
//! A step may be cut from its history while its entry is still in the log. Then [`attach_packs`] puts the
//! mark [`CUT`] into the entry instead of the pack. A replica that gets the marked entry also gets the entry
//! with the cut, and after that it needs no object of the step. The replica cannot lead before it has applied
//! the cut, because a leader must have applied its whole log.
//!
//! A pack that was appended but never committed stays on disk until a [`PackRemoval`](crate::PackRemoval) finds it.

use bytes::Bytes;
use gritmesh_runtime::{Change, Reads, Token};
use gritmesh_store::ObjectId;

use crate::command::{self, CUT, LOCATED_MAX, STEP, VERSION};
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::flat::{Reader, Write};
use crate::keys::{self, ActorKey, ID_BYTES, TOKEN_BYTES};
use crate::objects::check_pack;
use crate::purge_record::PurgeRecord;
use crate::state::read_head;
use crate::step_index::is_indexed;

/// Removes the packs from an entry. Returns the stub (the entry without its packs), which the log stores, and the packs
/// to write in the same batch.
///
/// # Errors
/// If the bytes are not a valid entry.
pub fn detach_packs(entry: &Bytes) -> Result<(Vec<u8>, Vec<Change>), ShardStateError> {
    let mut stub = Vec::with_capacity(entry.len().min(512));
    let mut changes = Vec::new();
    if !entry.is_empty() {
        stub.u8(VERSION);
    }
    for body in command::bodies(entry)? {
        let (tag, body) = body?;
        if tag != STEP {
            stub.u8(tag);
            stub.long(&body);
            continue;
        }
        let step = StepPrefix::read(body)?;
        if step.is_marked {
            stub.u8(tag);
            stub.long(&step.body);
            continue;
        }
        let pack_bytes = step.pack.as_ref().map_or(0, Bytes::len);
        let kept = &step.body[4..step.body.len() - pack_bytes];
        stub.u8(tag);
        stub.u32(kept.len() as u32 + 4);
        stub.u32(0);
        stub.extend_from_slice(kept);
        if let Some(pack) = &step.pack {
            changes.push(Change::put(
                disk_tables::OBJECT,
                keys::object(step.token, &step.head),
                pack.as_ref(),
            ));
        }
    }
    Ok((stub, changes))
}

/// Puts back the packs that [`detach_packs`] removed from the entry with this index. An entry that has its packs is
/// returned unchanged.
///
/// # Errors
/// If the bytes are not a valid entry, or a pack is missing or damaged on disk.
pub fn attach_packs(stub: &[u8], index: u64, reads: &dyn Reads) -> Result<Bytes, ShardStateError> {
    let stub = Bytes::copy_from_slice(stub);
    let mut entry = Vec::with_capacity(stub.len() * 2);
    if !stub.is_empty() {
        entry.u8(VERSION);
    }
    for body in command::bodies(&stub)? {
        let (tag, body) = body?;
        entry.u8(tag);
        if tag != STEP {
            entry.long(&body);
            continue;
        }
        let step = StepPrefix::read(body)?;
        if step.pack.is_some() || step.is_marked {
            entry.long(&step.body);
            continue;
        }
        let Some(pack) = reads.get(disk_tables::OBJECT, &keys::object(step.token, &step.head))? else {
            if step.was_cut(reads)? || step.was_purged(index, reads)? {
                entry.u32(step.body.len() as u32);
                entry.u32(CUT);
                entry.extend_from_slice(&step.body[4..]);
                continue;
            }
            return Err(ShardStateError::Damaged { token: step.token, id: step.head, missing: true });
        };
        // This node may send the entry to replicas that do not check its packs, so the check happens here.
        if !matches!(check_pack(step.token, &pack), Ok((id, ..)) if id == step.head) {
            return Err(ShardStateError::Damaged { token: step.token, id: step.head, missing: false });
        }
        entry.u32((step.body.len() + pack.len()) as u32);
        entry.u32(pack.len() as u32);
        entry.extend_from_slice(&step.body[4..]);
        entry.extend_from_slice(&pack);
    }
    Ok(entry.into())
}

/// The first fields of a step's body, which determine where its objects are stored.
struct StepPrefix {
    body: Bytes,
    /// The key of the actor, which is not checked yet.
    actor: Bytes,
    token: Token,
    head: ObjectId,
    number: u64,
    pack: Option<Bytes>,
    /// Whether the step has no pack any more, because it was cut from its history.
    is_marked: bool,
}

impl StepPrefix {
    fn read(body: Bytes) -> Result<Self, ShardStateError> {
        let mut reader = Reader::new(body.clone(), "a step of the log");
        let length = reader.u32()?;
        let (is_marked, pack_bytes) = (length == CUT, if length == CUT { 0 } else { length as usize });
        let head = ObjectId::from_bytes(reader.array()?);
        let actor = reader.short()?;
        let token = actor.first_chunk::<TOKEN_BYTES>().ok_or_else(|| reader.malformed())?;
        let token = Token(u64::from_be_bytes(*token));
        let located = usize::from(reader.u16()?).min(LOCATED_MAX);
        reader.take(located * ID_BYTES)?;
        let expected = if reader.step_flags()?.0 { ID_BYTES } else { 0 };
        reader.take(expected)?;
        let number = reader.u64()?;
        let rest = reader.rest();
        if pack_bytes > rest.len() {
            return Err(reader.malformed());
        }
        let pack = (pack_bytes > 0).then(|| rest.slice(rest.len() - pack_bytes..));
        Ok(Self { body, actor, token, head, number, pack, is_marked })
    }

    /// Whether the step's pack is missing because the step was cut from its actor's history. The stored head shows this
    /// even if the tables lag behind the log: a cut deletes the pack and writes the new horizon to the head in one
    /// batch.
    fn was_cut(&self, reads: &dyn Reads) -> Result<bool, ShardStateError> {
        let head = read_head(&ActorKey::read(self.actor.clone())?, reads)?;
        Ok(head.is_some_and(|head| self.number < head.oldest()))
    }

    /// Whether the step's pack is missing because its actor was purged. The head cannot show this: a purge deletes the
    /// head, and a new history may have written another one. Instead, two conditions must hold. The step's log entry,
    /// `index`, precedes the shard's last purge, so the step was applied. And the step is no longer in the history's
    /// list of steps (the step index), which keeps an applied step until its pack is deleted.
    fn was_purged(&self, index: u64, reads: &dyn Reads) -> Result<bool, ShardStateError> {
        let is_before = PurgeRecord::read(reads, self.token)?.is_some_and(|purges| index < purges.index());
        Ok(is_before && !is_indexed(reads, self.token, self.number, &self.head)?)
    }
}

#[cfg(test)]
mod tests;
