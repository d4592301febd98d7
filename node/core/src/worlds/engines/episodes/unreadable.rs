//! Episodes with records that the disk returns, but that a node cannot use. Damage must end the replica, and a newer
//! format must not.

use std::collections::BTreeSet;

use gritmesh_actor::{Draft, InvocationSource, Outgoing};
use gritmesh_shard::{Command, Commands, FIRST_LEVEL, FORMAT_LEVEL};
use gritmesh_sharding::{CommandReadError, LogCodec};
use gritmesh_testkit::{MemoryDisk, pick};

use super::super::conditions::NODES;
use super::bench::{Bench, ms};
use super::damage::finish_replaced;
use super::ending::finish;
use super::steps::{Actor, fill, new_address, propose};
use crate::codec::StepLog;
use crate::disk_tables;
use crate::engine::{Effect, Run};

/// An older release starts on a log that raises the format level, while the tables have the old level. Its replica
/// stands aside, and continues after the upgrade.
pub(super) fn newer_entry(bench: &mut Bench) {
    let older = pick(&mut bench.rng, &[FIRST_LEVEL, FORMAT_LEVEL - 1]);
    check_entries(older);
    bench.sites.iter_mut().for_each(|site| site.format_level = older);
    bench.found(3);
    fill(bench, 0, 1);
    for node in 0..NODES {
        restart(bench, node, FORMAT_LEVEL);
    }
    bench.move_to(&[0, 1, 2]);
    // No earlier change is left whose write could take the new level to the tables.
    bench.advance(ms(600));
    let follower = pick(&mut bench.rng, &[1, 2]);
    let before = bench.replica_id(follower);
    let raised = propose(bench, 0, Command::SetLevel { level: FORMAT_LEVEL }, false);
    let last = |bench: &Bench, node: usize| bench.replica(node).map(|replica| replica.status.last);
    bench.wait("a follower has the entry with the new level", 10_000, |bench| {
        raised.is_ok() && last(bench, follower) == last(bench, 0)
    });
    let rows = bench.disk(follower).rows();
    restart(bench, follower, older);
    assert!(!bench.sites[follower].was_quarantined, "an entry of a newer release counts as damage");
    assert_eq!(bench.engine(follower).standing_aside(), 1, "the replicas that wait for a newer release");
    fill(bench, 0, 1);
    assert!(bench.disk(follower).rows() == rows, "a replica that stands aside changes its records");
    restart(bench, follower, FORMAT_LEVEL);
    finish(bench, &[0, 1, 2]);
    assert_eq!(bench.replica_id(follower), before, "a replica does not continue after its upgrade");
}

fn restart(bench: &mut Bench, node: usize, format_level: u8) {
    bench.sites[node].format_level = format_level;
    bench.crash(node);
    bench.start(node);
}

/// Checks how a release reads stored entries that no leader of an episode can write.
fn check_entries(format_level: u8) {
    let read = |entry: &[u8]| StepLog { format_level }.decode(1, entry, &MemoryDisk::read_only());
    let mut entry = Commands::encode(&[Command::SetLevel { level: format_level }]);
    assert!(read(&entry).is_ok(), "a release cannot read an entry with its own level");
    let is_damage = matches!(read(&entry[..entry.len() - 1]), Err(CommandReadError::Damaged(_)));
    assert!(is_damage, "an entry without its end does not count as damage");
    // The tag of the first command follows the version of the entry.
    entry[1] = u8::MAX;
    let is_newer = matches!(read(&entry), Err(CommandReadError::Newer(_)));
    assert!(is_newer, "an unknown command does not wait for a newer release");
}

/// A new leader finds a damaged message in its outbox. It is replaced, and an intact replica sends all messages.
pub(super) fn damaged_message(bench: &mut Bench) {
    bench.found(3);
    let (node, messages): (usize, usize) = (pick(&mut bench.rng, &[1, 2]), pick(&mut bench.rng, &[1, 3]));
    let (before, mut actor, mut sends) = (bench.replica_id(node), Actor::create(bench, 0), Vec::new());
    for _ in 0..messages {
        let (from, to) = (actor.address.clone(), new_address(bench, false));
        sends.push(Outgoing { from, to, method: "take".into(), arguments: vec![0x90], durable: true });
    }
    let step = actor.commit(bench, Draft { sends, ..Draft::new("send".into(), InvocationSource::Call) });
    bench.advance(ms(300));
    bench.wait("a follower stores the messages of a step", 5_000, |bench| {
        step.is_ok() && bench.rows(node, disk_tables::OUTBOX).len() == messages
    });
    damage_message(bench, node);
    bench.sites[0].effects.clear();
    bench.set_target(&[node, 0, 3 - node]);
    bench.target.clear();
    bench.wait("a leader with a damaged message gives up", 60_000, |bench| bench.sites[node].was_quarantined);
    assert!(count_sent(bench, node) < messages, "a leader sends a damaged message");
    finish_replaced(bench, node, before);
    bench.wait("an intact replica sends all messages", 30_000, |bench| count_sent(bench, 0) == messages);
}

/// Damages one row of a node's outbox, so that either the disk or the reader of the message notices it.
fn damage_message(bench: &mut Bench, node: usize) {
    let mut rows = bench.rows(node, disk_tables::OUTBOX);
    let chosen = bench.rng.below(rows.len() as u64) as usize;
    let (key, mut row) = rows.swap_remove(chosen);
    // The id of the message follows the version of the row, and only a flag follows the message.
    let (in_id, in_message) = (1_usize, row.len() - 2);
    match bench.rng.below(4) {
        0 => return bench.disk(node).damage(|table, at| table == disk_tables::OUTBOX && at == key),
        1 => row[in_id] ^= 1,
        2 => row[in_message] ^= 1,
        _ => row.truncate(in_message),
    }
    bench.disk(node).alter(|rows| rows.insert((disk_tables::OUTBOX, key), row));
}

/// The number of different messages that a node has sent.
fn count_sent(bench: &Bench, node: usize) -> usize {
    let messages = bench.sites[node].effects.iter().filter_map(|effect| match effect {
        Effect::Run(Run::Message { message, .. }) => Some((message.pair(), message.sequence)),
        _ => None,
    });
    messages.collect::<BTreeSet<_>>().len()
}
