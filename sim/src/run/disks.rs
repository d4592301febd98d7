//! Reads the disks: the chains of the durable actors, and the rows of the shards.

use std::collections::BTreeMap;

use gritmesh_core::disk_tables;
use gritmesh_runtime::{ActorAddress, NodeId, Reads, Table, Token};
use gritmesh_shard::{ActorKey, DiskObjects, HeadRow, PurgeRecord, ReminderRow, head, keys, verify_actor};
use gritmesh_store::{CHAIN_STEPS_MAX, ObjectId, walk};

use super::load::{self, Kind};
use super::partitions::{self, Voters};
use crate::check::outside_messages_kept::complaint_in;
use crate::check::{dead_letters_kept, errands_done, everything_accounted};
use crate::cluster::Sim;
use crate::history::{FinalState, History, ReplicaRows, Rows, StepSeen};
use crate::world::NodeIndex;

/// Maximum number of rows read for one table in one shard. A run creates fewer.
const ROWS_MAX: usize = 1_000_000;

/// Tables with identical rows on all replicas of a shard. Of the table Object, only [some rows](add_histories) are
/// identical.
const REPLICATED: [Table; 6] = [
    disk_tables::HEAD,
    disk_tables::OUTBOX,
    disk_tables::REMINDER,
    disk_tables::IDEMPOTENCY_RECORD,
    disk_tables::DEAD_LETTER,
    disk_tables::PAUSED,
];

/// What earlier checks have found on the disks.
pub(super) struct Disks {
    /// The actors of the load.
    actors: Vec<(String, ActorAddress)>,
    /// The known steps of each actor on each node. The second part of the key is the actor's index in `actors`.
    steps: BTreeMap<(NodeIndex, usize), BTreeMap<u64, ObjectId>>,
    /// For each node, the version of its table of heads at the last complete check. A check is complete if it has
    /// recorded every head of that disk in `steps`.
    complete: BTreeMap<NodeIndex, HeadsVersion>,
}

/// The version of the table of heads on a disk. The id of the node identifies the disk, because a node gets a new id
/// with a new disk.
type HeadsVersion = (NodeId, u64);

impl Disks {
    pub(super) fn new() -> Self {
        let with_address = |(kind, actor): (Kind, String)| {
            let address = kind.address(&actor);
            (actor, address)
        };
        let actors = load::members().map(with_address).collect();
        Self { actors, steps: BTreeMap::new(), complete: BTreeMap::new() }
    }

    /// Walks from every head on every disk back to a known step, and records the new steps. This check runs before
    /// every client call, so it saves time by skipping disks without new heads.
    pub(super) fn check(&mut self, sim: &Sim, history: &mut History) {
        let now = sim.now();
        for node in (0..sim.len()).map(NodeIndex) {
            let version = (sim.world().node_id(node), sim.world().table_version(node, disk_tables::HEAD));
            if self.complete.get(&node) == Some(&version) {
                continue;
            }
            let contents = sim.world().disk_contents(node);
            let mut is_complete = true;
            for (place, (actor, address)) in self.actors.iter().enumerate() {
                let Some(head) = head_of(&*contents, address) else { continue };
                let known = self.steps.entry((node, place)).or_default();
                if known.get(&head.number) == Some(&head.id) {
                    continue;
                }
                let objects = DiskObjects::new(&*contents, address.token());
                // A replica that is still receiving a snapshot lacks objects. Then the walk ends at the first
                // missing one.
                for (id, step) in walk(&objects, head.id).map_while(Result::ok) {
                    if known.insert(step.number, id) == Some(id) {
                        break;
                    }
                    let (actor, number) = (actor.clone(), step.number);
                    history.steps.push(StepSeen { at: now, node, actor, number, id });
                }
                is_complete &= known.get(&head.number) == Some(&head.id);
            }
            if is_complete {
                self.complete.insert(node, version);
            }
        }
    }
}

fn head_of(reads: &dyn Reads, address: &ActorAddress) -> Option<HeadRow> {
    head(reads, address).ok().flatten()
}

/// The rows of all replicas.
pub(super) fn rows(sim: &Sim) -> Vec<ReplicaRows> {
    let mut found = Vec::new();
    let ranges = ranges(sim);
    for (shard, (_, replicas)) in partitions::voters(sim) {
        let Some((first, last)) = ranges.get(&shard) else { continue };
        let range = keys::token_range(*first, *last);
        for node in replicas {
            let contents = sim.world().disk_contents(node);
            let read = |table: Table| {
                let rows = contents.scan(table, &range.start..&range.end, ROWS_MAX);
                (table, rows.expect("rows are never damaged in the simulator").into_iter().collect::<Rows>())
            };
            let purges =
                PurgeRecord::read(&*contents, *first).expect("rows are never damaged in the simulator");
            let purges = (Table::NODE, purges.iter().map(|it| (b"purges".to_vec(), it.encode())).collect());
            let tables = REPLICATED.map(read).into_iter().chain([purges]).collect();
            found.push(ReplicaRows { shard, node, tables });
        }
    }
    found
}

/// Adds the rows of the table Object that are identical on all replicas: the index of each history, and the objects of
/// steps that were cut. Packs and location rows may differ. A replica keeps the packs of steps that were never
/// committed until its scrubber finds them. If several packs contain an object, its location row may name any of them.
pub(super) fn add_histories(sim: &Sim, replicas: &mut [ReplicaRows]) {
    /// The length of the keys of packs and locations. All other keys are longer.
    const PACK_KEY_BYTES: usize = 40;
    let ranges = ranges(sim);
    for replica in replicas {
        let Some((first, last)) = ranges.get(&replica.shard) else { continue };
        let range = keys::token_range(*first, *last);
        let rows = sim.world().disk_contents(replica.node).scan(
            disk_tables::OBJECT,
            &range.start..&range.end,
            ROWS_MAX,
        );
        let rows = rows.expect("the table can be read").into_iter();
        replica
            .tables
            .insert(disk_tables::OBJECT, rows.filter(|(key, _)| key.len() > PACK_KEY_BYTES).collect());
    }
}

/// The first and last token of each shard.
pub(super) fn ranges(sim: &Sim) -> BTreeMap<u32, (Token, Token)> {
    let token = |text: &str| u64::from_str_radix(text, 16).ok().map(Token);
    let statuses = sim.running().flat_map(|(_, node)| node.shard_statuses());
    statuses.filter_map(|shard| Some((shard.shard, (token(&shard.start)?, token(&shard.end)?)))).collect()
}

/// Returns the reason why work is still in flight: a message is not delivered, or a replica lags behind.
pub(super) fn pending_work(replicas: &[ReplicaRows]) -> Option<String> {
    let mut first: BTreeMap<u32, &ReplicaRows> = BTreeMap::new();
    for replica in replicas {
        let (shard, node) = (replica.shard, replica.node);
        let messages = replica.tables.get(&disk_tables::OUTBOX);
        if let Some((key, _)) = messages.and_then(BTreeMap::first_key_value) {
            let (count, key) = (messages.map_or(0, BTreeMap::len), key.escape_ascii());
            return Some(format!(
                "according to {node}, {count} messages of shard {shard} are undelivered, the first with key {key}"
            ));
        }
        let mut reminders = replica.tables.get(&disk_tables::REMINDER).into_iter().flatten();
        let is_from_outside = |key: &[u8]| {
            ActorKey::split(&key.to_vec().into()).is_ok_and(|(_, name)| name.first() == Some(&0))
        };
        // Complaints do not count as pending work. They are messages that inventories refuse on purpose, and a refused
        // complaint waits as long as its shard has no room for another dead letter.
        let waits = reminders.find(|(key, row)| {
            is_from_outside(key) && !is_letter_from_outside(key, row) && complaint_in(row).is_none()
        });
        if let Some((key, _)) = waits {
            let key = key.escape_ascii();
            return Some(format!(
                "according to {node}, a message from outside waits in shard {shard}, with key {key}"
            ));
        }
        let one = first.entry(shard).or_insert(replica);
        if one.tables != replica.tables {
            return Some(format!("the replicas of shard {shard} on {} and {node} differ", one.node));
        }
    }
    None
}

/// Whether a row of the table Reminder is the dead letter of a message from outside.
fn is_letter_from_outside(key: &[u8], row: &[u8]) -> bool {
    let Ok((_, name)) = ActorKey::split(&key.to_vec().into()) else { return false };
    ReminderRow::decode(row.to_vec()).is_ok_and(|row| row.is_dead_letter(&name))
}

/// Finds rows of a shard on nodes without a replica of that shard. Such rows would fill the disks over time.
pub(super) fn left_behind(sim: &Sim) -> Option<String> {
    let ranges = ranges(sim);
    for (shard, (_, replicas)) in partitions::voters(sim) {
        let Some((first, last)) = ranges.get(&shard) else { continue };
        let range = keys::token_range(*first, *last);
        for node in (0..sim.len()).map(NodeIndex).filter(|node| !replicas.contains(node)) {
            let contents = sim.world().disk_contents(node);
            let has_rows = |table: &Table| {
                contents.scan(*table, &range.start..&range.end, 1).is_ok_and(|rows| !rows.is_empty())
            };
            if let Some(table) = REPLICATED.into_iter().chain([disk_tables::OBJECT]).find(has_rows) {
                let table = table.as_str();
                return Some(format!(
                    "{node} has rows of shard {shard} in table {table}, but no replica of the shard"
                ));
            }
        }
    }
    None
}

/// Lists paused actors, and dead letters that the load does not cause on purpose. There must be none: the load has no
/// actor that always fails.
pub(super) fn given_up(replicas: &[ReplicaRows]) -> Vec<String> {
    const TABLES: [Table; 3] = [disk_tables::DEAD_LETTER, disk_tables::PAUSED, disk_tables::REMINDER];
    let mut found = Vec::new();
    for (replica, table) in replicas.iter().flat_map(|replica| TABLES.map(|table| (replica, table))) {
        for (key, value) in replica.tables.get(&table).into_iter().flatten() {
            let is_expected = match table {
                disk_tables::DEAD_LETTER => {
                    dead_letters_kept::is_expected(value)
                        || errands_done::is_expected(value)
                        || everything_accounted::sending_operation(value).is_some()
                }
                disk_tables::REMINDER => !is_letter_from_outside(key, value) || complaint_in(value).is_some(),
                _ => false,
            };
            if is_expected {
                continue;
            }
            let (table, node) = (table.as_str(), replica.node);
            let (key, value) = (key.escape_ascii(), value.escape_ascii());
            found.push(format!(
                "a dead letter or a paused actor on {node}, table {table}, key {key}: {value}"
            ));
        }
    }
    found
}

/// Verifies the chains of all actors on all replicas, and finds the last step of each chain. If a history was cut, the
/// disk must still have all objects that the oldest and the newest step refer to.
pub(super) fn prove(sim: &Sim, bits_flip: bool, final_state: &mut FinalState) {
    let voters = partitions::voters(sim);
    let ranges = ranges(sim);
    for (kind, actor) in load::members() {
        let address = kind.address(&actor);
        let replicas = replicas_of(&voters, &ranges, address.token());
        let mut errors = Vec::new();
        for node in replicas.iter().copied() {
            let contents = sim.world().disk_contents(node);
            let Some(head) = head_of(&*contents, &address) else { continue };
            let last = final_state.heads.entry(actor.clone()).or_default();
            *last = head.number.max(*last);
            match verify_actor(&*contents, &address, CHAIN_STEPS_MAX) {
                Ok(proof) if proof.is_whole => {}
                Ok(proof) => errors.push(format!("the chain of {actor} on {node} ends after {proof:?}")),
                Err(error) => errors.push(format!("the chain of {actor} on {node} breaks: {error}")),
            }
        }
        // If bits flip, one intact copy of the chain is enough.
        if !bits_flip || errors.len() == replicas.len() {
            final_state.broken_chains.extend(errors);
        }
    }
}

/// The nodes with a replica of the shard at a token.
pub(super) fn replicas_of<'a>(
    voters: &'a Voters,
    ranges: &BTreeMap<u32, (Token, Token)>,
    token: Token,
) -> &'a [NodeIndex] {
    let has = |(shard, (first, last)): (&u32, &(Token, Token))| {
        (first.0..=last.0).contains(&token.0).then_some(*shard)
    };
    let shard = ranges.iter().find_map(has);
    shard.and_then(|shard| voters.get(&shard)).map_or(&[], |(_, replicas)| replicas)
}
