//! A transfer copies exactly the rows of its shard, however few they are. The replica does not trust what it gets.

use gritmesh_actor::KEY_BYTES_MAX;
use gritmesh_runtime::{ActorAddress, Change, NAME_BYTES_MAX, Reads, Rng, Token};
use gritmesh_store::ObjectId;
use gritmesh_testkit::{MemoryDisk, TableRows, pick};

use super::stock::filled_shard;
use crate::fixtures::{ALL, Replica};
use crate::keys::{self, ID_BYTES, TOKEN_BYTES};
use crate::worlds::transfers::{LeaderSnapshot, RunningTransfer};
use crate::worlds::violation::{Checked, demand, same};
use crate::{
    ActorKey, Chunk, FORMAT_LEVEL, HeadRow, Horizon, OutsideMessage, PausedRow, SnapshotAssembly,
    TransferLimits, disk_tables, head, key_with_principal, next_chunk, verify_actor,
};

/// More chunks than any transfer of this episode needs.
const ENDLESS: usize = 1_000;

pub(super) fn play(rng: &mut Rng) -> Checked {
    let (mut shard, actors) = filled_shard(rng)?;
    if actors.len() == 2 {
        // This row has about the longest key.
        let name = "n".repeat(NAME_BYTES_MAX);
        let (key, actor) = (
            key_with_principal(name.parse().ok().as_ref(), "k".repeat(KEY_BYTES_MAX)),
            format!("{name}:{name}/{name}"),
        );
        let message =
            OutsideMessage { arrived_ns: 1, key, delay_ms: 0, method: name, arguments: vec![0x90_u8].into() };
        shard.replica.commit(&[message.keep(ActorKey::of(&actor.parse::<ActorAddress>()?))]);
    }
    let (leader, actor) = (&*shard.replica.tables, &actors[0]);
    let token = actor.token();
    let tokens = (pick(rng, &[ALL.0, token]), pick(rng, &[token, ALL.1]));
    let mut replica = Replica::new();
    // The replica has outdated rows, some of which may belong to other shards.
    let pause = PausedRow { time_unix_ms: 0, reason: "outdated".into() }.encode();
    for key in actors.iter().map(ActorKey::of) {
        replica.tables.apply(&[Change::put(disk_tables::PAUSED, key.as_bytes(), pause.clone())]);
    }
    let mut expected = rows_within(leader, tokens, true);
    expected.extend(rows_within(&replica.tables, tokens, false));
    transfer(rng, leader, tokens, &mut replica)?;
    let found = rows_within(&replica.tables, ALL, true);
    let different = found.keys().chain(expected.keys()).find(|place| found.get(place) != expected.get(place));
    same("a wrong row after a transfer", different, None)?;
    verify_actor(&*replica.tables, actor, u64::MAX)?;
    (0..3).try_for_each(|_| check_damaged_leader(rng, leader))?;
    check_damaged_name(leader, actor)?;
    check_wrong_chunks(rng, leader, token)?;
    check_wrong_head(rng, leader, actor)
}

/// The rows inside or outside a range of tokens. Location rows are left out, because replicas may differ in them.
fn rows_within(disk: &MemoryDisk, tokens: (Token, Token), is_inside: bool) -> TableRows {
    let (range, mut rows) = (keys::token_range(tokens.0, tokens.1), disk.rows());
    rows.retain(|(table, key), row| {
        let is_location =
            *table == disk_tables::OBJECT && key.len() == TOKEN_BYTES + ID_BYTES && row.len() == ID_BYTES;
        !is_location && range.contains(key) == is_inside
    });
    rows
}

fn transfer(rng: &mut Rng, leader: &MemoryDisk, tokens: (Token, Token), replica: &mut Replica) -> Checked {
    let snapshot = LeaderSnapshot { disk: leader.clone(), tokens, index: 99, most_strays: 0 };
    let left = RunningTransfer::begin(rng, snapshot, None).send(rng, ENDLESS, replica)?;
    assert!(left.is_none(), "a transfer does not end");
    Ok(())
}

/// Damages one row that the leader sends. The replica must not accept the snapshot.
fn check_damaged_leader(rng: &mut Rng, intact: &MemoryDisk) -> Checked {
    let mut rows: Vec<_> = rows_within(intact, ALL, true).into_iter().collect();
    let is_pack = |key: &[u8]| key.len() == TOKEN_BYTES + ID_BYTES;
    let loose_bytes = keys::loose_object(ALL.0, &ObjectId::from_bytes([0; ID_BYTES])).len();
    rows.retain(|((table, key), _)| {
        *table != disk_tables::OBJECT || is_pack(key) || key.len() == loose_bytes
    });
    let ((table, key), mut row) = rows.swap_remove(rng.below(rows.len() as u64) as usize);
    // Only objects have hashes. Other rows get an unknown version.
    let is_object = table == disk_tables::OBJECT;
    let at = if is_object { rng.below(row.len() as u64) as usize } else { 0 };
    row[at] ^= 1 << rng.below(8);
    let (leader, mut replica) = (intact.copy(), Replica::new());
    let is_lost = is_object && is_pack(&key) && rng.chance(0.5);
    leader.apply(&[if is_lost { Change::delete(table, key) } else { Change::put(table, key, row) }]);
    if is_object {
        check_verification(&leader, 99 * (at as u64 % 2))?;
    }
    let is_refused = transfer(rng, &leader, ALL, &mut replica).is_err();
    demand(is_refused && replica.tables.rows_of(disk_tables::HEAD) == 0, || {
        format!(
            "a snapshot is accepted with damage in the table {}; the row is lost: {is_lost}",
            table.as_str()
        )
    })
}

/// Damage can make a pack look like that of another actor. A leader that verifies must not skip it.
fn check_damaged_name(intact: &MemoryDisk, actor: &ActorAddress) -> Checked {
    let newest = head(intact, actor)?.ok_or("an actor has no head")?;
    let (key, actor_key) = (keys::object(actor.token(), &newest.id), ActorKey::of(actor));
    let mut pack = Reads::get(intact, disk_tables::OBJECT, &key)?.ok_or("a head has no pack")?;
    let name = &actor_key.as_bytes()[TOKEN_BYTES..actor_key.as_bytes().len() - 1];
    let at = pack.windows(name.len()).position(|it| it == name).ok_or("a pack does not name its actor")?;
    pack[at + name.len() - 1] ^= 1;
    let leader = intact.copy();
    leader.apply(&[Change::put(disk_tables::OBJECT, key, pack)]);
    [0, 99].into_iter().try_for_each(|scanned_steps| check_verification(&leader, scanned_steps))
}

/// A leader that verifies finds its damage itself. `scanned_steps` decides in which order it reads the packs.
fn check_verification(leader: &MemoryDisk, scanned_steps: u64) -> Checked {
    let limits = TransferLimits { scanned_steps, ..TransferLimits::PRODUCTION };
    let request = SnapshotAssembly::new(ALL, limits)
        .request(&MemoryDisk::default())?
        .ok_or("a new transfer has no request")?;
    let error = next_chunk(leader, &request, &request.cursor, true, &limits).err();
    demand(error.as_ref().is_some_and(|it| it.damage().is_some()), || {
        format!("a verification ends with {error:?}")
    })
}

/// A replica refuses a repeated chunk, a newer format level, and the actors of another shard.
fn check_wrong_chunks(rng: &mut Rng, leader: &MemoryDisk, token: Token) -> Checked {
    let (own, empty) = ((token, token), MemoryDisk::default());
    let limits = TransferLimits { chunk_bytes: pick(rng, &[1, 2_000]), ..TransferLimits::PRODUCTION };
    let mut assembly = SnapshotAssembly::new(own, limits);
    let request = assembly.request(&empty)?.ok_or("a new transfer has no request")?;
    let mut chunk = next_chunk(leader, &request, &request.cursor, false, &limits)?;
    let other = pick(rng, &[(ALL.0, Token(token.0 - 1)), (Token(token.0 + 1), ALL.1)]);
    let is_refused = SnapshotAssembly::new(other, limits).take(chunk.clone(), &empty).is_err();
    demand(is_refused, || "an actor of another shard is accepted".into())?;
    let [level, supported] = [(); 2].map(|()| 1 + rng.below(u64::from(FORMAT_LEVEL)) as u8);
    let mut restarted = SnapshotAssembly::new(own, limits).supporting(supported).restart();
    let taken = restarted.take(Chunk::decode(chunk.clone().with_level(level).encode().into())?, &empty);
    let found = taken.map(|_| restarted.level()).map_err(|error| error.needs_newer_release());
    same("the level of a snapshot", found, if level <= supported { Ok(level) } else { Err(true) })?;
    same("a chunk for the first release", &chunk.clone().with_level(1), &chunk)?;
    let unknown = [chunk.clone().with_level(level + 1).encode(), vec![u8::MAX]].concat();
    let error = Chunk::decode(unknown.into()).err().map(|error| error.needs_newer_release());
    same("whether an unknown item needs a newer release", error, Some(level == FORMAT_LEVEL))?;
    while let Some(cursor) = chunk.next.clone() {
        assembly.take(chunk.clone(), &empty)?;
        if rng.chance(0.2) {
            return demand(assembly.take(chunk, &empty).is_err(), || "a chunk is accepted twice".into());
        }
        chunk = next_chunk(leader, &request, &cursor, false, &limits)?;
    }
    Ok(())
}

/// A history fails its verification if its head does not fit its steps.
fn check_wrong_head(rng: &mut Rng, intact: &MemoryDisk, actor: &ActorAddress) -> Checked {
    let right = head(intact, actor)?.ok_or("an actor has no head")?;
    let other = ObjectId::from_bytes([7; ID_BYTES]);
    let wrong = match (rng.below(5), right.horizon) {
        (0, Some(horizon)) => HeadRow { horizon: Some(Horizon { oldest: other, ..horizon }), ..right },
        (1, Some(horizon)) => HeadRow { horizon: Some(Horizon { previous: other, ..horizon }), ..right },
        (2, Some(_)) => HeadRow { horizon: None, remainder: None, ..right },
        (0 | 3, _) => HeadRow { number: right.number + 1, ..right },
        _ => HeadRow { epoch: right.epoch - 1, ..right },
    };
    let disk = intact.copy();
    disk.apply(&[Change::put(disk_tables::HEAD, ActorKey::of(actor).as_bytes(), wrong.encode())]);
    demand(verify_actor(&disk, actor, u64::MAX).is_err(), || format!("{wrong:?} is verified, like {right:?}"))
}
