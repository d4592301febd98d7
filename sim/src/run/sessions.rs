//! Sessions are durable actors of the load. Clients call (*visit*) and delete them during all faults. At the end, the
//! actor `desk` reports which messages it got from sessions, and the deleted sessions must disappear from the disks.
//!
//! Only some runs have sessions. The use of sessions has its own random generator, so all other calls of a run are the
//! same with and without it.

use std::time::Duration;

use gritmesh_core::disk_tables;
use gritmesh_runtime::{ActorAddress, Reads, ShardId};
use gritmesh_shard::{ActorKey, PURGE_LEVEL, head, is_purgeable, keys, stored_level};

use super::phases::Phases;
use super::{disks, load, partitions};
use crate::cluster::Sim;
use crate::history::DeskState;
use crate::workload::{DESK, Desk};
use crate::world::NodeIndex;

/// Share of the clients' calls that are followed by the use of a session.
const USED_SHARE: f64 = 0.25;

/// Timeout of a call to the desk.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of calls to the desk. If bits have flipped, a call may fail and cause the repair of one object. The
/// last call must succeed.
const QUESTIONS_MAX: u32 = 5;

/// Time between two calls to the desk.
const ASK_AGAIN: Duration = Duration::from_millis(250);

/// How long the run waits for the next purge of a session. With small limits, a node needs 30 s to scan all histories.
const PURGE_LIMIT: Duration = Duration::from_secs(90);

/// Interval between checks of the disks.
const CHECK_EVERY: Duration = Duration::from_secs(1);

impl Phases<'_> {
    /// Uses a session with the probability [`USED_SHARE`], if the run has any.
    pub(super) fn use_session(&mut self) {
        let Some(mut rng) = self.extras.sessions.clone() else { return };
        let running: Vec<NodeIndex> = self.sim.running().map(|(node, _)| node).collect();
        if rng.chance(USED_SHARE)
            && let Some(through) = running.get(rng.below(running.len() as u64) as usize)
        {
            self.at(through.0, |caller| load::use_session(caller, &mut rng));
        }
        self.extras.sessions = Some(rng);
    }

    /// Waits until the nodes have purged all unneeded data of deleted sessions from their disks.
    pub(super) fn purge_sessions(&mut self) {
        if self.extras.sessions.is_none() || self.history.lock().bits_flip {
            return;
        }
        let (mut left, mut since) = (remains(self.sim), self.sim.now());
        while let Some(first) = left.first() {
            if self.sim.now() >= since + PURGE_LIMIT {
                let wrong = format!("{first}, although nothing has needed it for {PURGE_LIMIT:?}");
                return self.history.lock().not_served.push((self.sim.now(), wrong));
            }
            self.sim.advance(CHECK_EVERY);
            let now = remains(self.sim);
            since = if now.len() < left.len() { self.sim.now() } else { since };
            left = now;
        }
    }

    /// Records which messages of sessions have reached the desk. Call this only after all messages have been delivered.
    pub(super) fn read_desk(&mut self) {
        if self.extras.sessions.is_none() {
            return;
        }
        let mut wrong = String::new();
        for _ in 0..QUESTIONS_MAX {
            let Some(desk) = self.sim.node(0).map(|node| node.actor::<Desk>(DESK)) else { return };
            match self.sim.block_on(async { desk.statement().deadline(TIMEOUT).await }) {
                Ok(Ok((heard, confirmed))) => {
                    if let Some(sessions) = &mut self.history.lock().sessions {
                        sessions.desk = Some(DeskState { heard, confirmed });
                    }
                    return;
                }
                Ok(Err(error)) => wrong = error.to_string(),
                Err(error) => wrong = error.to_string(),
            }
            self.sim.advance(ASK_AGAIN);
        }
        let wrong = format!("the desk does not report its messages: {wrong}");
        self.history.lock().not_served.push((self.sim.now(), wrong));
    }
}

/// Describes the unneeded data of deleted sessions that replicas still store.
fn remains(sim: &Sim) -> Vec<String> {
    let (voters, ranges, mut found) = (partitions::voters(sim), disks::ranges(sim), Vec::new());
    for session in load::sessions() {
        let shard = ranges.iter().find(|(_, (first, last))| (*first..=*last).contains(&session.token()));
        let Some((shard, _)) = shard else { continue };
        for node in disks::replicas_of(&voters, &ranges, session.token()) {
            let remains = remains_on(&*sim.world().disk_contents(*node), ShardId(*shard), &session);
            found.extend(remains.map(|what| format!("{node} has {what} of the deleted actor {session}")));
        }
    }
    found
}

fn remains_on(disk: &dyn Reads, shard: ShardId, session: &ActorAddress) -> Option<&'static str> {
    let Some(head) = head(disk, session).ok()? else {
        // A purge may leave the packs of steps that were never committed. So the scan starts after the keys of the
        // packs, and covers only the index of the history and the loose objects.
        let (from, to) = (keys::indexed_step(session.token(), 0), keys::objects_end(session.token()));
        return (!disk.scan(disk_tables::OBJECT, &from..&to, 1).ok()?.is_empty()).then_some("objects");
    };
    // A shard stays at the first format level if the founding node crashed right after the founding. That level has no
    // purges.
    let purges = stored_level(disk, shard).ok()? >= PURGE_LEVEL;
    (purges && is_purgeable(disk, &ActorKey::of(session), &head).ok()?).then_some("the tombstone")
}
