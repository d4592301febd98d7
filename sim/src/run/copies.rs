//! Waits at the end of a run until all copies of the data are restored: after a disk was lost, after writes were missed,
//! and after bits have rotted.
//!
//! Readers repair what they find. Only data that nobody reads shows whether the nodes also repair it by themselves.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use gritmesh_core::disk_tables;
use gritmesh_runtime::Snapshot;
use gritmesh_shard::{Damage, ReadLimits, check_page, intact_pack, keys};
use gritmesh_store::exchange::Piece;
use gritmesh_store::{ObjectId, ObjectKind};

use super::disks;
use super::load;
use super::partitions;
use super::phases::Phases;
use super::unreachable_packs;
use crate::cluster::Sim;
use crate::faults::{Classes, Plan};
use crate::history::Violation;
use crate::world::NodeIndex;

/// Time limit for the scrubbers to find all rotten data, and for the nodes to repair it.
const SCRUBBED_WITHIN: Duration = Duration::from_secs(180);

/// Maximum number of times that the run restarts a node to trigger the repair of large objects. Nodes offer their
/// pieces when another node returns, and otherwise only once an hour. One restart may not be enough: with small limits,
/// a node accepts only a few pieces each time. After the last restart, all pieces must be restored.
const RESTARTS: u16 = 12;

/// Time between a restart and the first search for missing pieces. In this time, nodes may delete the pieces of expired
/// uploads, but no others.
const FIRST_LOOK: Duration = Duration::from_secs(20);

/// Time limit for copying the pieces that the nodes offer after one restart.
const OFFERED_WITHIN: Duration = Duration::from_secs(40);

/// Interval between checks of the disks.
const CHECK_EVERY: Duration = Duration::from_secs(4);

impl Phases<'_> {
    /// Waits until all copies are restored, if the run has rotting data or large objects.
    pub(super) fn restore_copies(&mut self, plan: &Plan) {
        // The run restarts no node until all rotten data is repaired. A restart reads whole logs, so it could find the
        // damage before the scrubber does.
        let rots = plan.classes.rotting_disks;
        let rotten = if rots { self.wait_while(SCRUBBED_WITHIN, damaged_object) } else { None };
        let lacking = rotten.or_else(|| self.restore_pieces(plan.classes));
        let at = self.sim.now();
        self.history.lock().not_restored = lacking.map(|lacking| (at, lacking));
    }

    /// Waits until no replica has a pack that it does not need. Only the scrubbers of runs with rotting data are fast
    /// enough for that. If bits flip, damaged rows can keep a pack on its disk.
    pub(super) fn remove_packs(&mut self, plan: &Plan) {
        if plan.classes.rotting_disks
            && !plan.classes.flipped_bits
            && let Some(pack) = self.wait_while(SCRUBBED_WITHIN, unreachable_packs::find)
        {
            self.history.lock().violations.push((self.sim.now(), Violation::Leak, pack));
        }
    }

    /// Restarts one node after the other until every holder has its pieces. If a copy is still missing after the last
    /// restart, returns a description of it.
    fn restore_pieces(&mut self, classes: Classes) -> Option<String> {
        let pieces = self.kept_pieces();
        if pieces.is_empty() {
            return None;
        }
        let mut lacking = None;
        for number in 0..RESTARTS {
            self.sim.restart(number % self.sim.len());
            self.sim.advance(FIRST_LOOK);
            lacking = Some(self.wait_while(OFFERED_WITHIN, |sim| lacking_piece(sim, &pieces, classes))?);
        }
        lacking
    }

    /// Lets time pass while `wrong` reports a problem. Returns the problem if it still exists after `limit`.
    fn wait_while(&mut self, limit: Duration, wrong: impl Fn(&Sim) -> Option<String>) -> Option<String> {
        let until = self.sim.now() + limit;
        loop {
            let found = wrong(self.sim)?;
            if self.sim.now() >= until {
                return Some(found);
            }
            self.sim.advance(CHECK_EVERY);
        }
    }

    /// The pieces of all large objects that must exist.
    fn kept_pieces(&self) -> BTreeSet<Piece> {
        let history = self.history.lock();
        let has_bad_disk = history.has_bad_disk();
        let objects = history.large_objects.iter().enumerate();
        let kept = objects.filter(|(_, object)| object.must_exist(has_bad_disk));
        let pieces = kept.flat_map(|(number, object)| {
            let tenant = object.tenant;
            load::pieces_of(number).into_iter().map(move |id| Piece { id, tenant: tenant.into() })
        });
        pieces.collect()
    }
}

/// Finds a piece that is missing or damaged on one of its holders.
fn lacking_piece(sim: &Sim, pieces: &BTreeSet<Piece>, classes: Classes) -> Option<String> {
    let (voters, ranges) = (partitions::voters(sim), disks::ranges(sim));
    // In runs with flipped bits, damaged pieces count as intact, because the scrubbers are too slow to find them.
    let is_intact = |piece: &Piece, bytes: &[u8]| {
        classes.flipped_bits || ObjectId::of(ObjectKind::Blob, bytes) == piece.id
    };
    let lacks = |piece: &Piece, node: NodeIndex| {
        let copy = sim.world().disk_contents(node).get(disk_tables::PIECE, &load::piece_key(piece));
        let copy = copy.expect("pieces can always be read in the simulator");
        !copy.is_some_and(|bytes| is_intact(piece, &bytes))
    };
    pieces.iter().find_map(|piece| {
        let holders = disks::replicas_of(&voters, &ranges, piece.token());
        let node = holders.iter().find(|node| lacks(piece, **node))?;
        let Piece { id, tenant } = piece;
        Some(format!("{node} has no intact copy of the piece {id} of {tenant}, and nobody sends it one"))
    })
}

/// Finds an object that is damaged on one replica and intact on another replica of the same shard.
fn damaged_object(sim: &Sim) -> Option<String> {
    let ranges = disks::ranges(sim);
    partitions::voters(sim).into_iter().find_map(|(shard, (_, replicas))| {
        let (first, last) = ranges.get(&shard)?;
        let with_contents = |node: NodeIndex| (node, sim.world().disk_contents(node));
        let replicas: Vec<(NodeIndex, Snapshot)> = replicas.into_iter().map(with_contents).collect();
        let has_copy = |damage: &Damage| {
            replicas.iter().any(|(_, disk)| intact_pack(&**disk, damage.token, &damage.id).is_ok())
        };
        let is_damaged =
            |disk: &Snapshot| damages(disk, keys::token_range(*first, *last)).iter().any(has_copy);
        let (node, _) = replicas.iter().find(|(_, disk)| is_damaged(disk))?;
        Some(format!("an object of shard {shard} stays damaged on {node}, although there is an intact copy"))
    })
}

/// The damaged objects in a range of the table Object.
fn damages(disk: &Snapshot, mut range: Range<Vec<u8>>) -> Vec<Damage> {
    let mut found = Vec::new();
    loop {
        let page =
            check_page(&**disk, disk_tables::OBJECT, &range.start..&range.end, &ReadLimits::PRODUCTION);
        let page = page.expect("objects can always be read in the simulator");
        found.extend(page.damaged.iter().filter_map(|error| error.damage()));
        match page.next {
            Some(next) => range.start = next,
            None => return found,
        }
    }
}
