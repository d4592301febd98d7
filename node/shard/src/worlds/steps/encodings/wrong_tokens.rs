//! A key whose token is not the hash of its address counts as damage, in log entries, requests and rows. Otherwise an
//! actor's rows would lie where no look-up finds them.

use gritmesh_runtime::{ActorAddress, Change, Reads, Rng, Table};
use gritmesh_store::ObjectId;

use crate::fixtures::ALL;
use crate::keys::{self, TOKEN_BYTES};
use crate::worlds::simple_shard::{SimpleShard, address};
use crate::worlds::violation::{Checked, demand};
use crate::{
    ActorKey, Command, Commands, Cursor, KnownHistory, NextPack, ReadLimits, ShardStateError,
    TransferRequest, all_dead_letters, disk_tables, paused_actors, pending_pairs, pending_reminders,
    stored_actors,
};

/// Reads all rows of a table, and returns the error.
type Listing = fn(&dyn Reads) -> Option<ShardStateError>;

pub(super) fn check(rng: &mut Rng, shard: &SimpleShard, actors: &[ActorAddress]) -> Checked {
    let (actor, peer) = (ActorKey::of(&actors[0]), ActorKey::of(&address("x")));
    let others = [
        Command::Acknowledged { sender: actor.clone(), receiver: peer.clone(), up_to: 1 },
        Command::DropDeadLetter { receiver: actor.clone(), sender: peer.clone(), sequence: 1 },
        Command::Resume { actor: actor.clone() },
        Command::ExpireIdempotencyRecords { keys: vec![actor.with(b"key").into()] },
    ];
    for command in shard.replica.log.iter().flatten().chain(&others) {
        let entry = Commands::encode(std::slice::from_ref(command));
        for wrong in [&actor, &peer].into_iter().filter_map(|key| with_wrong_token(rng, &entry, key)) {
            demand_damage("an entry", Commands::decode(&wrong.into()).err())?;
        }
    }
    let head = ObjectId::from_bytes([3; 32]);
    let cursor = Cursor::Packs { actor: actor.clone(), head, next: NextPack::Step(head) };
    let heads = vec![(peer.clone(), KnownHistory { head, oldest: 1 })];
    let request = TransferRequest { tokens: ALL, cursor, heads, end: None }.encode();
    for key in [&actor, &peer] {
        let wrong = with_wrong_token(rng, &request, key).ok_or("a request lacks a key")?;
        demand_damage("a request", TransferRequest::decode(wrong.into()).err())?;
    }
    check_rows(rng, shard, [&actor, &peer])
}

/// Adds a copy of a row under a wrong token. Some rows are named after a second actor, whose token counts, too.
fn check_rows(rng: &mut Rng, shard: &SimpleShard, [actor, peer]: [&ActorKey; 2]) -> Checked {
    const LIMITS: &ReadLimits = &ReadLimits::PRODUCTION;
    let listings: [(Table, Listing); 5] = [
        (disk_tables::HEAD, |reads| stored_actors(reads, ALL, None, 99).err()),
        (disk_tables::OUTBOX, |reads| pending_pairs(reads, ALL, None, 99, LIMITS).err()),
        (disk_tables::REMINDER, |reads| pending_reminders(reads, ALL, None, 99, LIMITS).err()),
        (disk_tables::DEAD_LETTER, |reads| all_dead_letters(reads, ALL, 99).err()),
        (disk_tables::PAUSED, |reads| paused_actors(reads, ALL, 99).err()),
    ];
    let own = keys::token_range(actor.token(), actor.token());
    for (table, listing) in listings {
        let Some((key, row)) = shard.reads().scan(table, &own.start[..]..&own.end[..], 1)?.pop() else {
            continue;
        };
        for wrong in [actor, peer].into_iter().filter_map(|named| with_wrong_token(rng, &key, named)) {
            let disk = shard.replica.tables.copy();
            disk.apply(&[Change::put(table, wrong, &row[..])]);
            demand_damage(&format!("a row of {table:?}"), listing(&disk))?;
        }
    }
    Ok(())
}

/// Flips one bit in the token of the key's first occurrence. `None` if the bytes do not contain the key.
fn with_wrong_token(rng: &mut Rng, bytes: &[u8], key: &ActorKey) -> Option<Vec<u8>> {
    let start = bytes.windows(key.as_bytes().len()).position(|part| part == key.as_bytes())?;
    let mut wrong = bytes.to_vec();
    wrong[start + rng.below(TOKEN_BYTES as u64) as usize] ^= 1 << rng.below(8);
    Some(wrong)
}

fn demand_damage(what: &str, error: Option<ShardStateError>) -> Checked {
    demand(error.as_ref().is_some_and(ShardStateError::is_damage), || {
        format!("reading {what} with a wrong token ends with {error:?}")
    })
}
