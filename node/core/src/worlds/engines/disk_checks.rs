//! Compares the rows on a disk with the model.

use gritmesh_runtime::{Batch, Change, KeyValue, Reads, ShardId, Table, Token};
use gritmesh_shard::{FORMAT_LEVEL, HeadRow, ReminderRow, head, keys, outbox, verify_actor};
use gritmesh_sharding::{Config, ShardMember, SnapshotMeta, Stored, Tombstone};
use gritmesh_testkit::{Checked, MemoryDisk, require};

use super::conditions::{ACTORS, node_of, unreadable};
use super::disk::SlowDisk;
use super::model::{ActorData, Step, Tag};
use super::scene::Scene;
use crate::codec::StepLog;
use crate::disk_tables;

/// Checks a disk after a batch. A crash may follow any batch, so each must leave a state from which a replica can
/// continue.
pub(super) fn check_written(node: usize, disk: &SlowDisk, batch: &Batch, scene: &mut Scene) -> Checked {
    let is_of_log =
        |change: &Change| matches!(change, Change::Put { table: disk_tables::LOG | disk_tables::OBJECT, .. });
    if batch.changes.iter().all(is_of_log) {
        return Ok(());
    }
    for shard in scene.conditions.shards() {
        Stored::check_positions(&disk.tables, shard).map_err(unreadable)?;
        let (applied, fetched) = (applied(&disk.tables, shard)?, disk.fetched.get(&shard).copied());
        // A replica that is removed before its engine has routes leaves its rows until the routes arrive. They must be
        // gone before a new replica joins, and at the end of the run.
        if applied == 0 && is_removed(&disk.tables, shard) {
            continue;
        }
        let heads = check_heads(&disk.tables, shard, applied, scene)?;
        if applied < fetched.unwrap_or(0) {
            continue;
        }
        let is_installed = Some(applied) == fetched && batch.changes.iter().any(deletes_entries);
        if is_installed && scene.damaged != Some(node) {
            let codec = StepLog { format_level: FORMAT_LEVEL };
            Stored::read(&disk.tables, shard, &codec).map_err(unreadable)?;
            check_histories(&disk.tables, shard, scene)?;
        }
        let is_changed = |actor: usize| {
            let token = scene.conditions.addresses[actor].token();
            is_installed || batch.changes.iter().any(|change| changes_rows_of(token, change))
        };
        for (actor, newest) in heads.into_iter().filter(|(actor, _)| is_changed(*actor)) {
            newest
                .map_or(Ok(()), |tag| check_pack(disk, &scene.model.steps[tag], scene))
                .and_then(|()| check_rows(&disk.tables, actor, scene.model.after(newest), scene))
                .map_err(|wrong| format!("actor {actor} after entry {applied}: {wrong}"))?;
        }
    }
    Ok(())
}

/// Whether a disk has a tombstone of a shard, and no replica.
fn is_removed(disk: &MemoryDisk, shard: ShardId) -> bool {
    matches!(Tombstone::read(disk, shard), Ok(Some(_)))
        && matches!(Stored::read(disk, shard, &StepLog { format_level: FORMAT_LEVEL }), Ok(None))
}

fn changes_rows_of(token: Token, change: &Change) -> bool {
    let (Change::Put { table, key, .. }
    | Change::Delete { table, key }
    | Change::DeleteRange { table, from: key, .. }) = change;
    *table != disk_tables::OBJECT && key.starts_with(&token.0.to_be_bytes())
}

fn deletes_entries(change: &Change) -> bool {
    matches!(change, Change::DeleteRange { table: disk_tables::LOG, .. })
}

/// The last log entry whose changes are on a disk; 0 if there is none.
pub(super) fn applied(disk: &MemoryDisk, shard: ShardId) -> Checked<u64> {
    Ok(SnapshotMeta::read(disk, shard).map_err(unreadable)?.map_or(0, |meta| meta.index))
}

/// Checks that all disks have the same heads after the same entry. Returns the newest step of each actor.
fn check_heads(
    disk: &MemoryDisk,
    shard: ShardId,
    applied: u64,
    scene: &mut Scene,
) -> Checked<Vec<(usize, Option<Tag>)>> {
    let (mut heads, mut steps) = (Vec::new(), Vec::new());
    for actor in scene.conditions.actors_of(shard) {
        let head = head(disk, &scene.conditions.addresses[actor]).map_err(unreadable)?;
        let newest = head.as_ref().map(|head: &HeadRow| scene.model.tag_of(&head.id)).transpose()?;
        newest.into_iter().try_for_each(|tag| scene.model.handle_committed(tag))?;
        heads.push(head);
        steps.push((actor, newest));
    }
    let first = scene.heads.entry((shard, applied)).or_insert_with(|| heads.clone());
    require(*first == heads, || format!("after entry {applied}, heads are {heads:?}, and were {first:?}"))?;
    Ok(steps)
}

/// The actor after the step that is its head on a disk.
pub(super) fn stored<'a>(disk: &MemoryDisk, actor: usize, scene: &'a Scene) -> Checked<&'a ActorData> {
    let head = head(disk, &scene.conditions.addresses[actor]).map_err(unreadable)?;
    Ok(scene.model.after(head.map(|head| scene.model.tag_of(&head.id)).transpose()?))
}

/// Checks that a head has its pack. The only exception is a step that was cut on another disk before its entry was sent
/// to this one. The replica must apply that cut before it serves.
fn check_pack(disk: &SlowDisk, step: &Step, scene: &Scene) -> Checked {
    let shard = scene.conditions.shard_of(step.actor);
    let is_cut = || {
        let known = scene.heads.iter().filter(|((of, _), _)| *of == shard);
        let mut heads = known.flat_map(|(_, heads)| scene.conditions.actors_of(shard).zip(heads));
        let is_after = |head: &HeadRow| head.oldest() > step.data.number as u64;
        heads.any(|(actor, head)| actor == step.actor && head.as_ref().is_some_and(is_after))
    };
    require(has_pack(&disk.tables, step, scene) || disk.marked.contains(&step.id) && is_cut(), || {
        "the newest step has no pack".to_owned()
    })
}

/// Checks that the other rows of an actor match its head.
fn check_rows(disk: &MemoryDisk, actor: usize, data: &ActorData, scene: &Scene) -> Checked {
    let address = &scene.conditions.addresses[actor];
    let tokens = (address.token(), address.token());
    let answers = rows(disk, disk_tables::IDEMPOTENCY_RECORD, tokens)?.len();
    require(answers == data.answers, || format!("{answers} of {} answers are stored", data.answers))?;
    let due = |(_, row): KeyValue| ReminderRow::decode(row).map(|row| row.due_unix_ms).map_err(unreadable);
    let due = rows(disk, disk_tables::REMINDER, tokens)?.into_iter().map(due).collect::<Checked<Vec<_>>>()?;
    require(due.iter().eq(data.reminders.values()), || format!("{due:?} is not {:?}", data.reminders))?;
    let mut released = data.sent;
    for message in outbox(disk, address).map_err(unreadable)?.iter().rev() {
        let last = &mut released[scene.conditions.actor(&message.receiver)];
        require(message.sequence == *last, || format!("message {last} is not in the outbox"))?;
        *last -= 1;
    }
    (0..ACTORS).try_for_each(|to| scene.model.require_received(actor, to, released[to]))
}

/// Checks that all objects of the kept steps are on a disk.
pub(super) fn check_histories(disk: &MemoryDisk, shard: ShardId, scene: &Scene) -> Checked {
    for actor in scene.conditions.actors_of(shard) {
        if stored(disk, actor, scene)?.number > 0 {
            verify_actor(disk, &scene.conditions.addresses[actor], u64::MAX).map_err(unreadable)?;
        }
    }
    Ok(())
}

/// Checks that an acknowledged step would survive a loss of power on all nodes. The leader may have applied a joint
/// configuration after the commit, so a majority of the old voters is enough.
pub(super) fn check_durable(tag: Tag, config: &Config, scene: &Scene) -> Checked {
    let is_majority = |voters: Vec<&ShardMember>| {
        // A quarantined voter never votes again, so half of an even number of voters is enough.
        let has_damaged = voters.iter().any(|voter| scene.damaged == Some(node_of(voter.node)));
        let disks = voters.iter().map(|voter| &scene.durable[node_of(voter.node)]);
        disks.filter(|disk| has_pack(disk, &scene.model.steps[tag], scene)).count()
            > (voters.len() - usize::from(has_damaged)) / 2
    };
    require(is_majority(config.voters().collect()) || is_majority(config.outgoing().collect()), || {
        format!("step {tag} is acknowledged before it is durable on a majority")
    })
}

pub(super) fn has_pack(disk: &MemoryDisk, step: &Step, scene: &Scene) -> bool {
    let key = keys::object(scene.conditions.addresses[step.actor].token(), &step.id);
    matches!(disk.get(disk_tables::OBJECT, &key), Ok(Some(_)))
}

pub(super) fn rows(disk: &MemoryDisk, table: Table, (first, last): (Token, Token)) -> Checked<Vec<KeyValue>> {
    let range = keys::token_range(first, last);
    disk.scan(table, &range.start..&range.end, usize::MAX).map_err(unreadable)
}
