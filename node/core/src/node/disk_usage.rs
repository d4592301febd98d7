//! Measures how much space each tenant and actor type takes on this node's disk, for operators.
//!
//! **Problem.** When a disk fills up, an operator must learn within seconds whose data it is. The keys of actors
//! begin with a hash, so the rows of a tenant or type are not next to each other. Counters would slow down every
//! commit.
//!
//! **Design.** The disk can estimate the size of a range of keys without reading it. So a binary search with
//! a few estimates finds the row at any position among the stored bytes, and the key of the row names its
//! actor. The node looks up the rows at 400 evenly spaced positions. The more data a tenant or type has, the
//! more of these positions are in its rows. Small tables are read instead.
//!
//! **Deliberately absent.** Limits for the histories of tenants. An estimate with an error of a few percent of the whole
//! disk cannot decide which steps to refuse. Only large objects have a limit, because a tenant's catalog knows their exact
//! size.

mod pieces;
pub(super) mod tenants;
#[cfg(any(test, feature = "worlds"))]
pub(super) mod world;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use gritmesh_runtime::{Disk, Table, Token};
use gritmesh_shard::ActorKey;
use gritmesh_shard::keys::token_range;

use super::{Node, copies, scrubber};
use crate::admin::yield_once;
use crate::disk_tables;
use crate::status::{DataUsage, DiskUsage, OwnerUsage, ScrubStatus};

/// The number of positions to examine. With 400, the estimated percentage of an [`Owner`] is usually exact to
/// within 5 percentage points.
const POSITIONS: u64 = 400;

/// The distance between two positions that are examined one after the other. It has no common divisor with
/// [`POSITIONS`], so each position is examined once. The ratio of the two numbers is near the golden ratio, so the
/// examined positions are evenly spaced even if the time runs out early.
const STRIDE: u64 = 247;

/// The maximum time for a measurement. The node that asks waits a little longer.
const TIME_MAX: Duration = Duration::from_secs(1);

/// The maximum size of a table or a range of tokens that a measurement reads in full. Larger ones are estimated, and
/// divided into smaller ranges.
const READ_BYTES: u64 = 16 * 1024;

/// The maximum number of rows in one read.
const ROWS_MAX: usize = 1000;

/// The maximum number of owners in a report. Those with the least data are omitted.
const OWNERS_MAX: usize = 500;

/// The group under which a stored row is counted: its kind of data, its tenant and its actor type. Large
/// objects have no type.
type Owner = (&'static str, String, String);

/// Measures the use of this node's disk.
pub(super) async fn measure(node: &Node) -> DiskUsage {
    let (disk, clock) = (&*node.environment.disk, &node.environment.clock);
    let (begun, mut sample) = (clock.now(), Sample::default());
    let (mut data, mut owners) = (by_kind(disk), BTreeMap::new());
    let pieces = pieces::measure(disk, &**clock, begun + TIME_MAX / 2).await;
    let of_pieces = kind_of(disk_tables::PIECE);
    data.insert(of_pieces, pieces.bytes);
    owners.extend(
        pieces.tenants.into_iter().map(|(tenant, bytes)| ((of_pieces, tenant, String::new()), bytes)),
    );
    for table in disk_tables::OF_ACTORS {
        let bytes = table_bytes(disk, table);
        if bytes > READ_BYTES {
            sample.tables.push((table, bytes));
        } else {
            // The disk's estimate omits the newest rows, and a new node may have no others. So the rows are read.
            let read = add_rows(disk, table, &mut owners);
            *data.entry(kind_of(table)).or_default() += read.saturating_sub(bytes);
            yield_once().await;
        }
    }
    while clock.now() < begun + TIME_MAX && sample.examine_next(disk) {
        yield_once().await;
    }
    let margin_percent = sample.margin_percent().max(match pieces.examined {
        0 => 0,
        examined => margin_percent(examined),
    });
    for (owner, bytes) in sample.into_owners() {
        *owners.entry(owner).or_default() += bytes;
    }
    let space = disk.space();
    DiskUsage {
        node: node.info.name.clone(),
        node_id: node.info.node_id.to_string(),
        free_bytes: space.map(|space| space.free_bytes),
        reserve_bytes: space.map(|space| space.reserve_bytes),
        data: data.into_iter().map(|(kind, bytes)| DataUsage { kind: kind.to_owned(), bytes }).collect(),
        owners: largest(owners),
        margin_percent,
        scrub: Box::new(scrub_status(node)),
        copies: Box::new(copies::status(node)),
    }
}

fn scrub_status(node: &Node) -> ScrubStatus {
    let Some(progress) = scrubber::stored_progress(node) else { return ScrubStatus::default() };
    ScrubStatus {
        checked_bytes: progress.checked_bytes(&*node.environment.disk),
        completed_unix_ms: Some(progress.completed_ms).filter(|completed| *completed > 0),
        unrepaired: progress.unrepaired,
    }
}

/// The space of each kind of data. It is cheap to determine, because no row is read.
pub(super) fn by_kind(disk: &dyn Disk) -> BTreeMap<&'static str, u64> {
    let mut kinds = BTreeMap::from([("journal", disk.journal_bytes())]);
    for table in disk_tables::ALL {
        *kinds.entry(kind_of(table)).or_default() += table_bytes(disk, table);
    }
    kinds
}

/// The name under which operators see a table's data.
fn kind_of(table: Table) -> &'static str {
    match table {
        disk_tables::HEAD | disk_tables::OBJECT => "history",
        disk_tables::REPLICA | disk_tables::LOG => "shard_logs",
        disk_tables::OUTBOX => "outboxes",
        disk_tables::REMINDER => "reminders",
        disk_tables::IDEMPOTENCY_RECORD => "answers",
        disk_tables::DEAD_LETTER => "dead_letters",
        disk_tables::PIECE => "large_objects",
        other => other.as_str(),
    }
}

/// The estimated size of a table. An error is ignored here, because the other readers of the table report it.
fn table_bytes(disk: &dyn Disk, table: Table) -> u64 {
    let end = token_range(Token(0), Token(u64::MAX)).end;
    disk.range_bytes(table, &[]..&end).unwrap_or(0)
}

/// Adds the size of each of a table's first rows to the total of the row's owner. Returns the total size of
/// these rows.
fn add_rows(disk: &dyn Disk, table: Table, owners: &mut BTreeMap<Owner, u64>) -> u64 {
    let range = token_range(Token(0), Token(u64::MAX));
    let mut read = 0;
    for (key, value) in disk.scan(table, &range.start..&range.end, ROWS_MAX).unwrap_or_default() {
        let bytes = (key.len() + value.len()) as u64;
        read += bytes;
        if let Some(owner) = owner_of(disk, table, key) {
            *owners.entry(owner).or_default() += bytes;
        }
    }
    read
}

/// A sample of the rows of some tables at evenly spaced byte positions. It counts the sampled rows of each
/// owner.
#[derive(Default)]
struct Sample {
    /// The tables with their sizes.
    tables: Vec<(Table, u64)>,
    examined: u64,
    /// The number of positions that belong to each owner.
    found: BTreeMap<Owner, u64>,
}

impl Sample {
    fn total_bytes(&self) -> u64 {
        self.tables.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Examines the next position. Returns `false` if there is none.
    fn examine_next(&mut self, disk: &dyn Disk) -> bool {
        if self.tables.is_empty() || self.examined == POSITIONS {
            return false;
        }
        let distance = self.total_bytes() / POSITIONS;
        let position = self.examined * STRIDE % POSITIONS * distance + distance / 2;
        self.examined += 1;
        // There is no row if the estimate counted deleted rows that the disk has not removed yet.
        if let Some(owner) = owner_at(disk, &self.tables, position) {
            *self.found.entry(owner).or_default() += 1;
        }
        true
    }

    fn margin_percent(&self) -> u8 {
        if self.tables.is_empty() { 0 } else { margin_percent(self.examined) }
    }

    /// The owners with the estimated sizes of their data.
    fn into_owners(self) -> impl Iterator<Item = (Owner, u64)> {
        let bytes_each = self.total_bytes() / self.examined.max(1);
        self.found.into_iter().map(move |(owner, positions)| (owner, positions * bytes_each))
    }
}

/// The margin of error of an estimated percentage, in percentage points. It is twice the largest possible
/// standard deviation: 100 divided by the square root of the number of positions.
fn margin_percent(examined: u64) -> u8 {
    let is_enough = |margin: &u8| u64::from(*margin).pow(2) * examined >= 100 * 100;
    (1..100).find(is_enough).unwrap_or(100)
}

/// The owner of the row at a byte position in the concatenation of all `tables`. `None` if there is no such
/// row.
fn owner_at(disk: &dyn Disk, tables: &[(Table, u64)], mut position: u64) -> Option<Owner> {
    let mut tables = tables.iter().copied();
    let (table, mut bytes) = tables.find(|(_, bytes)| {
        let is_here = position < *bytes;
        position -= if is_here { 0 } else { *bytes };
        is_here
    })?;
    let (mut first, mut last) = (0, u64::MAX);
    while bytes > READ_BYTES && first < last {
        let middle = first + (last - first) / 2;
        let lower = token_range(Token(first), Token(middle));
        let lower_bytes = disk.range_bytes(table, &lower.start..&lower.end).ok()?.min(bytes);
        if position < lower_bytes {
            (last, bytes) = (middle, lower_bytes);
        } else {
            (first, bytes, position) = (middle + 1, bytes - lower_bytes, position - lower_bytes);
        }
    }
    let range = token_range(Token(first), Token(last));
    // All rows with one token belong to the same actor, so one row is enough.
    let limit = if first == last { 1 } else { ROWS_MAX };
    let rows = disk.scan(table, &range.start..&range.end, limit).ok()?;
    // The rows may be compressed on the disk, so the position is scaled to their real size.
    let size = |key: &[u8], value: &[u8]| (key.len() + value.len()) as u64;
    let read: u64 = rows.iter().map(|(key, value)| size(key, value)).sum();
    let mut ahead = u128::from(position) * u128::from(read) / u128::from(bytes.max(1));
    let row = rows.into_iter().find(|(key, value)| {
        let row_bytes = u128::from(size(key, value));
        let is_here = ahead < row_bytes;
        ahead = ahead.saturating_sub(row_bytes);
        is_here
    });
    owner_of(disk, table, row?.0)
}

/// The owner of a row. `None` if it belongs to no actor.
fn owner_of(disk: &dyn Disk, table: Table, key: Vec<u8>) -> Option<Owner> {
    let key = Bytes::from(key);
    let actor = match ActorKey::split(&key) {
        Ok((actor, _)) => actor,
        // The key of an object contains only its actor's token, so the head at that token supplies the address.
        Err(_) => {
            let token = Token(u64::from_be_bytes(*key.first_chunk()?));
            let range = token_range(token, token);
            let heads = disk.scan(disk_tables::HEAD, &range.start..&range.end, 1).ok()?;
            ActorKey::read(heads.into_iter().next()?.0.into()).ok()?
        }
    };
    let address = actor.address().ok()?;
    Some((kind_of(table), address.tenant().to_owned(), address.actor_type().to_owned()))
}

/// The owners with the most data, the largest first.
fn largest(owners: BTreeMap<Owner, u64>) -> Vec<OwnerUsage> {
    let usage = |((kind, tenant, actor_type), bytes): (Owner, u64)| OwnerUsage {
        tenant,
        actor_type,
        kind: kind.to_owned(),
        bytes,
    };
    let mut owners: Vec<OwnerUsage> = owners.into_iter().map(usage).collect();
    owners.sort_by_key(|owner| std::cmp::Reverse(owner.bytes));
    owners.truncate(OWNERS_MAX);
    owners
}

#[cfg(test)]
mod tests;
