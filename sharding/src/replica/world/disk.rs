//! Rules for the disk of a replica. A crash reveals a wrong record only if it comes at the right moment, so these
//! checks read the records directly.

use gritmesh_runtime::{Change, Reads};
use gritmesh_testkit::MemoryDisk;
use raft::prelude::Entry;
use raft::{GetEntriesContext, Storage};

use super::{SHARD, World};
use crate::disk_tables;
use crate::replica::message::{Body, LogEntry, Message};
use crate::replica::{SnapshotMeta, Stored, WholeCommands, record};

impl World {
    /// Checks that a node would restore exactly its present replica, if all of its writes were complete.
    pub(super) fn check_disk(&mut self, at: usize) {
        let node = &self.nodes[at];
        if !node.up || node.quarantined.is_some() || self.plan.lying_disk {
            return;
        }
        let disk = self.disk_after_writes(at);
        let rows = disk.rows_of(disk_tables::LOG);
        let wrong = match (Stored::read(&disk, SHARD, &WholeCommands), &node.replica) {
            (Ok(None), None) => (rows > 0).then(|| "the log of a removed replica".to_owned()),
            (Ok(Some(stored)), Some(replica)) => {
                let (consensus, log) = (&replica.consensus, replica.consensus.log());
                let (from, to, context) = (log.base().0 + 1, log.last() + 1, GetEntriesContext::empty(false));
                let entries = log.entries(from, to, None, context).unwrap_or_default();
                let parts = [
                    (
                        "another vote",
                        (stored.hard.term, stored.hard.vote)
                            == (consensus.raft().term, consensus.raft().vote),
                    ),
                    ("another applied index", stored.applied == consensus.applied()),
                    ("another configuration", stored.config == *consensus.config()),
                    (
                        "another log",
                        stored.base == log.base()
                            && stored.entries.iter().map(content).eq(entries.iter().map(content)),
                    ),
                    ("truncated entries", rows == entries.len()),
                ];
                parts.iter().find(|(_, is_equal)| !is_equal).map(|(what, _)| (*what).to_owned())
            }
            (stored, _) => Some(format!("{:?}", stored.map(|it| it.map(|it| it.replica)))),
        };
        self.timeline.violations.extend(wrong.map(|wrong| format!("the disk of node {at} has {wrong}")));
    }

    /// Checks that a restart would leave a follower at most one configuration behind its log: the disk must show all
    /// changes but the last as committed. Majorities of configurations that are further apart need not overlap.
    ///
    /// A follower always knows that much, because a leader proposes a change only after it has applied the one before.
    pub(super) fn check_stored_changes(&mut self, at: usize) {
        let Some(consensus) = self.replica(at).map(|replica| &replica.consensus) else { return };
        if consensus.leads() || self.plan.lying_disk || self.has_lost_commit_index {
            return;
        }
        let (log, applied) = (consensus.log(), consensus.applied().0);
        // A copy of the disk takes long, so it is made only if the applied index does not settle the question.
        let unapplied = log.entries(applied + 1, log.last() + 1, None, GetEntriesContext::empty(false));
        if changes_after(&unapplied.unwrap_or_default(), applied) < 2 {
            return;
        }
        let Ok(Some(stored)) = Stored::read(&self.disk_after_writes(at), SHARD, &WholeCommands) else {
            return;
        };
        let behind = changes_after(&stored.entries, stored.hard.commit);
        self.timeline.demand(behind < 2, || {
            format!("the disk of node {at} has {behind} configuration changes after its commit index")
        });
    }

    /// The content that a node's disk will have when all of its writes are complete.
    fn disk_after_writes(&self, at: usize) -> MemoryDisk {
        let disk = self.nodes[at].durable.copy();
        self.nodes[at].written.iter().for_each(|written| disk.apply(&written.changes));
        disk
    }

    /// Checks that a vote or an acknowledgement is durable before it leaves.
    pub(super) fn check_durable(&mut self, from: usize, message: &Message) {
        let disk = &self.nodes[from].durable;
        let is_durable = match message.body {
            _ if self.plan.lying_disk => true,
            Body::VoteAnswer { pre: false, reject: false, .. } => {
                let hard = Stored::read(disk, SHARD, &WholeCommands).ok().flatten().map(|it| it.hard);
                hard.is_some_and(|hard| {
                    hard.term > message.term || (hard.term, hard.vote) == (message.term, message.header.to.0)
                })
            }
            Body::AppendAnswer { index: index @ 1.., reject: false, .. } => has_entry(disk, index),
            _ => true,
        };
        self.timeline
            .demand(is_durable, || format!("node {from} sends {:?} before it is durable", message.body));
    }

    /// Checks that a leader's own disk has a command before the leader acknowledges it.
    pub(super) fn check_acknowledged(&mut self, at: usize, index: u64) {
        let is_durable = self.plan.lying_disk || has_entry(&self.nodes[at].durable, index);
        self.timeline
            .demand(is_durable, || format!("node {at} acknowledges entry {index} before it is durable"));
    }
}

/// Whether a disk has an entry with this index, in its log or in its applied state.
fn has_entry(disk: &MemoryDisk, index: u64) -> bool {
    let Change::DeleteRange { table, from, to } = record::delete_entries(SHARD, index, index) else {
        return false;
    };
    disk.scan(table, &from..&to, 1).is_ok_and(|rows| !rows.is_empty())
        || SnapshotMeta::read(disk, SHARD).ok().flatten().is_some_and(|meta| meta.index >= index)
}

/// The number of configuration changes after an index.
fn changes_after(entries: &[Entry], index: u64) -> usize {
    entries.iter().filter(|entry| entry.index > index && LogEntry::content(entry).0).count()
}

fn content(entry: &Entry) -> (u64, u64, (bool, &[u8])) {
    (entry.index, entry.term, LogEntry::content(entry))
}
