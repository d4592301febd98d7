//! The replica that a script tests, with its disk and its clock.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::{Epoch, Instant, NodeId, Rng, Seed};
use gritmesh_testkit::MemoryDisk;
use raft::prelude::HardState;

use crate::replica::member::{Reconfiguration, ReconfigureStep};
use crate::replica::message::{Body, HeartbeatRound, LogEntry, Message};
use crate::replica::outbox::put_hard;
use crate::replica::record::{Field, put_field};
use crate::replica::world::{SHARD, node, number_of};
use crate::replica::{
    AppliedRecord, Committed, Config, MemberRole, MessageError, Replica, ReplicaId, ReplicaLimits,
    ReplicaOptions, ReplicaSetup, ShardMember, SnapshotMeta, Stored, WholeCommands,
};

/// The node of the subject.
pub(super) const ME: usize = 0;

/// The node that leads when a script begins.
pub(super) const LEADER: usize = 1;

/// The epoch, the term and the last index with which every script begins.
pub(super) const EPOCH: Epoch = Epoch(10);
pub(super) const TERM: u64 = 3;
pub(super) const BASE: u64 = 20;

/// The replica that a node has when a script begins.
pub(super) fn id(at: usize) -> ReplicaId {
    ReplicaId::of(node(at), SHARD, Epoch(5))
}

/// A message to the subject.
pub(super) fn message(from: usize, term: u64, body: Body) -> Message {
    Message::new(SHARD, EPOCH, id(from), id(ME), term, body)
}

pub(super) const fn heartbeat(commit: u64, round: u64) -> Body {
    Body::Heartbeat { commit, round, min_matched: 0, hibernate: false }
}

/// The request of a candidate whose log is longer than that of the subject. Its last entry has this term.
pub(super) const fn vote(pre: bool, log_term: u64, transfer: Option<HeartbeatRound>) -> Body {
    Body::Vote { pre, index: 100_000, log_term, commit: BASE, commit_term: TERM, transfer }
}

/// A message of the subject.
pub(super) struct Sent {
    pub(super) to: usize,
    pub(super) at: Instant,
    pub(super) message: Message,
}

pub(super) struct Subject {
    pub(super) rng: Rng,
    pub(super) setup: ReplicaSetup,
    pub(super) replica: Replica,
    pub(super) disk: MemoryDisk,
    pub(super) now: Instant,
    /// The number of voters when the script began. They are the first nodes.
    pub(super) voters: usize,
    pub(super) sent: Vec<Sent>,
    pub(super) committed: Vec<Committed>,
    pub(super) snapshot_wanted: Vec<NodeId>,
    pub(super) install: Option<(NodeId, SnapshotMeta)>,
    pub(super) is_removed: bool,
    /// Whether the disk confirms nothing for now.
    pub(super) is_stalled: bool,
    unconfirmed: Option<u64>,
}

impl Subject {
    /// One of three to five voters, which has just restarted.
    pub(super) fn new(mut rng: Rng, adjust: impl FnOnce(&mut ReplicaLimits)) -> Self {
        let voters = 3 + rng.below(3) as usize;
        let mut limits = ReplicaLimits { hibernate_after: Duration::MAX, ..Default::default() };
        adjust(&mut limits);
        let setup = ReplicaSetup {
            shard: SHARD,
            me: node(ME),
            options: ReplicaOptions::default(),
            limits,
            seed: Seed::from_number(rng.next_u64()),
            codec: Arc::new(WholeCommands),
        };
        let member = |at| ShardMember { node: node(at), replica: id(at), role: MemberRole::Voter };
        let config = Config { epoch: EPOCH, members: (0..voters).map(member).collect(), joint: false };
        let disk = MemoryDisk::default();
        disk.apply(&[
            put_field(SHARD, Field::Identity, |writer| writer.u64(id(ME).0)),
            put_field(SHARD, Field::Base, |writer| writer.u64(BASE).u64(TERM)),
            put_field(SHARD, Field::Applied, |writer| writer.u64(BASE).u64(TERM)),
            put_field(SHARD, Field::Config, |writer| config.write(writer)),
            put_hard(SHARD, &HardState { term: TERM, vote: 0, commit: BASE }),
        ]);
        let now = Instant::ZERO + Duration::from_millis(rng.below(10_000));
        Self {
            replica: restore(&setup, &disk, now),
            rng,
            setup,
            disk,
            now,
            voters,
            sent: Vec::new(),
            committed: Vec::new(),
            snapshot_wanted: Vec::new(),
            install: None,
            is_removed: false,
            is_stalled: false,
            unconfirmed: None,
        }
    }

    pub(super) fn restart(&mut self) {
        (self.replica, self.unconfirmed) = (restore(&self.setup, &self.disk, self.now), None);
    }

    /// Restarts the replica as if the script had begun with this configuration.
    pub(super) fn restart_with(&mut self, config: &Config) {
        self.disk.apply(&[put_field(SHARD, Field::Config, |writer| config.write(writer))]);
        self.restart();
    }

    /// The first leader appends the first change of the members, and does not commit it. Returns its index.
    pub(super) fn append_change(&mut self, step: ReconfigureStep) -> u64 {
        let index = self.replica.status().last;
        let bytes = Reconfiguration { epoch: Epoch(EPOCH.0 + 1), step }.encode();
        let entries = vec![LogEntry { term: TERM, is_change: true, bytes }];
        self.receive(LEADER, TERM, Body::Append { index, log_term: TERM, commit: BASE, entries });
        index + 1
    }

    /// Replaces the replica by an empty one that has just been added.
    pub(super) fn join(&mut self) {
        self.disk = MemoryDisk::default();
        self.replica = Replica::join(self.setup.clone(), id(ME), self.now);
        self.pump();
    }

    /// The election timeout.
    pub(super) fn span(&self) -> Duration {
        self.setup.options.election_timeout()
    }

    /// A random voter other than the subject.
    pub(super) fn some_peer(&mut self) -> usize {
        1 + self.rng.below(self.voters as u64 - 1) as usize
    }

    /// Performs the actions of the replica. The disk confirms only the newest batch, which includes all earlier ones.
    pub(super) fn pump(&mut self) {
        for _ in 0..10_000 {
            let Some(mut progress) = self.replica.advance(self.now) else {
                let Some(number) = self.unconfirmed.take_if(|_| !self.is_stalled) else { return };
                self.replica.handle_persisted(self.now, number);
                continue;
            };
            for (to, bytes) in progress.messages {
                let message = Message::decode(&bytes).expect("replicas send valid messages");
                self.sent.push(Sent { to: number_of(to), at: self.now, message });
            }
            progress.changes.extend(progress.applied.map(AppliedRecord::change));
            self.disk.apply(&progress.changes);
            self.unconfirmed = progress.number.or(self.unconfirmed);
            self.committed.extend(progress.committed);
            self.snapshot_wanted.extend(progress.snapshot_wanted);
            if progress.install.is_some() {
                self.install = progress.install;
            }
            self.is_removed |= progress.removed;
        }
        panic!("the replica never runs out of actions: {:?}", self.replica);
    }

    pub(super) fn deliver(&mut self, from: usize, message: &Message) -> Result<(), MessageError> {
        let result = self.replica.handle_message(self.now, node(from), &message.encode());
        self.pump();
        result
    }

    /// Delivers a message that the replica must not refuse.
    pub(super) fn receive(&mut self, from: usize, term: u64, body: Body) {
        let message = message(from, term, body);
        assert_eq!(self.deliver(from, &message), Ok(()), "{message:?} is refused");
    }

    /// The first leader appends commands of this size, and reports them as committed if `commits` is set. Returns the
    /// last index.
    pub(super) fn append(&mut self, count: u64, bytes: usize, commits: bool) -> u64 {
        let index = self.replica.status().last;
        let entry = |_| LogEntry { term: TERM, is_change: false, bytes: vec![7; bytes] };
        let (commit, entries) = (if commits { index + count } else { BASE }, (0..count).map(entry).collect());
        self.receive(LEADER, TERM, Body::Append { index, log_term: TERM, commit, entries });
        index + count
    }

    /// Lets time pass, and ticks the replica whenever it asks for that.
    pub(super) fn wait(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(due) = self.replica.next_deadline().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.replica.handle_tick(self.now);
            self.pump();
        }
        self.now = end;
        self.pump();
    }

    pub(super) fn has_sent(&self, is_it: impl Fn(&Body) -> bool) -> bool {
        self.sent.iter().any(|sent| is_it(&sent.message.body))
    }

    /// Whether the replica has asked for votes or pre-votes.
    pub(super) fn has_campaigned(&self) -> bool {
        self.has_sent(|body| matches!(body, Body::Vote { .. }))
    }

    /// Whether the replica has granted a vote or a pre-vote.
    pub(super) fn has_voted(&self) -> bool {
        self.has_sent(|body| matches!(body, Body::VoteAnswer { reject: false, .. }))
    }
}

fn restore(setup: &ReplicaSetup, disk: &MemoryDisk, now: Instant) -> Replica {
    let stored = Stored::read(disk, SHARD, &WholeCommands).expect("the records of the replica are intact");
    Replica::restore(setup.clone(), stored.expect("the disk has a replica"), now)
}
