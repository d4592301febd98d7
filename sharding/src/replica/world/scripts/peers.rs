//! The followers of a subject that leads. A script decides how well each of them works.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{Instant, Rng};

use super::subject::{BASE, Sent, Subject};
use crate::replica::message::{Body, Message};
use crate::replica::world::SHARD;
use crate::replica::{ProposeError, ReplicaLimits, SnapshotMeta};

/// The number of nodes, with or without a replica.
pub(super) const NODES: usize = 7;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Well,
    /// The follower works, but does not finish the fetch of a snapshot.
    Fetching,
    /// The follower answers heartbeats, but its disk writes nothing.
    Stalled,
    Down,
}

#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) health: Health,
    /// The last index of its log.
    pub(super) has: u64,
    /// When the newest heartbeat that it has answered was sent.
    pub(super) answered: Instant,
    /// Whether the last heartbeat that it has answered told it to hibernate.
    pub(super) hibernates: bool,
    /// Whether it answers that it is awake all the same, as if it had not applied its whole log.
    pub(super) stays_awake: bool,
    /// The greatest index up to which a heartbeat has said that all members have the log.
    pub(super) min_matched: u64,
    /// The index of each snapshot that it was offered.
    pub(super) offers: Vec<u64>,
}

/// A subject that leads, and its followers.
pub(super) struct Led {
    pub(super) it: Subject,
    pub(super) peers: Vec<Peer>,
    /// The number of snapshots that the subject's node will fail to take.
    pub(super) failing_snapshots: u64,
    /// The command that was accepted for each index and term.
    proposed: BTreeMap<(u64, u64), Vec<u8>>,
}

impl Led {
    pub(super) fn new(rng: Rng, adjust: impl FnOnce(&mut ReplicaLimits)) -> Self {
        Self::of(Subject::new(rng, adjust))
    }

    /// Lets a subject that has just restarted become the leader.
    pub(super) fn of(it: Subject) -> Self {
        let peer = |at: usize| Peer {
            health: Health::Well,
            has: if at < it.voters { BASE } else { 0 },
            answered: Instant::ZERO,
            hibernates: false,
            stays_awake: false,
            min_matched: 0,
            offers: Vec::new(),
        };
        let peers = (0..NODES).map(peer).collect();
        let mut led = Self { it, peers, failing_snapshots: 0, proposed: BTreeMap::new() };
        led.until_leased();
        led
    }

    pub(super) fn set_all(&mut self, health: Health) {
        self.peers.iter_mut().for_each(|peer| peer.health = health);
    }

    /// Proposes a command of at least one byte. The subject acts on it only with its next event.
    pub(super) fn propose(&mut self, bytes: usize) -> Result<(), ProposeError> {
        let mut command = vec![0; bytes];
        self.it.rng.fill(&mut command);
        let position = self.it.replica.propose(command.clone())?;
        assert!(self.proposed.insert(position, command).is_none(), "two commands get {position:?}");
        Ok(())
    }

    /// Proposes commands that the subject must accept, and lets a tick pass.
    pub(super) fn write(&mut self, count: u64) {
        for _ in 0..count {
            assert_eq!(self.propose(8), Ok(()), "a leader with a majority refuses a command");
        }
        self.step();
    }

    /// Lets a tick pass, in which the followers answer, and the subject truncates its log.
    pub(super) fn step(&mut self) {
        self.respond();
        self.it.wait(self.it.setup.options.tick);
        self.respond();
        self.it.replica.compact(u64::MAX);
        self.it.pump();
    }

    pub(super) fn run(&mut self, duration: Duration) {
        let end = self.it.now + duration;
        while self.it.now < end {
            self.step();
        }
    }

    pub(super) fn until(&mut self, otherwise: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        let end = self.it.now + 20 * self.it.span();
        while !holds(self) {
            assert!(self.it.now < end, "{otherwise}: {:?}, {:?}", self.peers, self.it.replica);
            self.step();
        }
    }

    pub(super) fn until_leased(&mut self) {
        self.until("a replica with a majority gets no lease", |led| led.it.replica.lease().is_some());
    }

    pub(super) fn until_applied(&mut self) {
        self.step();
        self.until("a leader with a majority does not commit", |led| {
            let status = led.it.replica.status();
            status.applied == status.last
        });
    }

    /// Answers until the subject has nothing more to say. Checks that each command is where `propose` said.
    fn respond(&mut self) {
        for _ in 0..10_000 {
            self.it.pump();
            for done in std::mem::take(&mut self.it.committed) {
                let proposed = self.proposed.get(&(done.index, done.term)).map(Vec::as_slice);
                assert_eq!(proposed, Some(&done.command[..]), "{done:?} was not proposed there");
            }
            if self.it.sent.is_empty() && self.it.snapshot_wanted.is_empty() {
                return;
            }
            for to in std::mem::take(&mut self.it.snapshot_wanted) {
                if self.failing_snapshots > 0 {
                    self.failing_snapshots -= 1;
                    self.it.replica.handle_snapshot_failed(to);
                } else {
                    let meta = SnapshotMeta::read(&self.it.disk, SHARD).expect("the disk is intact");
                    let meta = meta.expect("a leader has applied entries");
                    self.it.replica.handle_snapshot_taken(meta.index, meta.term, meta.config);
                }
            }
            for sent in std::mem::take(&mut self.it.sent) {
                self.answer(&sent);
            }
        }
        panic!("the leader never stops sending: {:?}", self.it.replica);
    }

    /// Lets a follower handle a message of the subject.
    pub(super) fn answer(&mut self, sent: &Sent) {
        let (peer, header) = (&mut self.peers[sent.to], sent.message.header);
        let appended =
            |index, reject, hint| Body::AppendAnswer { index, commit: 0, reject, hint, log_term: 0 };
        let body = match (&sent.message.body, peer.health) {
            (_, Health::Down) => return,
            (Body::Heartbeat { commit, round, hibernate, min_matched }, _) => {
                assert!(*commit <= peer.has, "a heartbeat commits an entry that the follower lacks");
                peer.answered = peer.answered.max(sent.at);
                peer.hibernates = *hibernate;
                peer.min_matched = peer.min_matched.max(*min_matched);
                let hibernating = *hibernate && !peer.stays_awake;
                Body::HeartbeatAnswer { commit: 0, round: *round, hibernating }
            }
            (_, Health::Stalled) => return,
            (Body::Vote { pre, .. }, _) => {
                Body::VoteAnswer { pre: *pre, reject: false, commit: 0, commit_term: 0 }
            }
            (Body::Append { index, .. }, _) if *index > peer.has => appended(*index, true, peer.has),
            (Body::Append { index, entries, .. }, _) => {
                let bytes: usize = entries.iter().map(|entry| entry.bytes.len()).sum();
                let fits = entries.len() < 2 || bytes <= self.it.setup.limits.message_bytes;
                assert!(fits, "a message has {bytes} bytes of entries");
                let last = *index + entries.len() as u64;
                peer.has = peer.has.max(last);
                appended(last, false, 0)
            }
            (Body::Snapshot { index, .. }, health) => {
                peer.offers.push(*index);
                if health == Health::Fetching {
                    return;
                }
                peer.has = peer.has.max(*index);
                appended(*index, false, 0)
            }
            _ => return,
        };
        let answer = Message::new(SHARD, header.epoch, header.to, header.from, sent.message.term, body);
        assert_eq!(self.it.deliver(sent.to, &answer), Ok(()), "{answer:?} is refused");
    }
}
