//! Fixtures that unit tests and simulated worlds share: a replica on an in-memory disk, and a fake node that collects
//! the steps which histories propose.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use gritmesh_actor::OnCommit;
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Token};
use gritmesh_testkit::MemoryDisk;
use parking_lot::Mutex;

use crate::{
    ActorKey, Applied, Command, Commands, Damage, Outcome, Proposal, Proposer, ReleasedPeers,
    ShardStateMachine, detach_packs,
};

/// All tokens.
pub(crate) const ALL: (Token, Token) = (Token(0), Token(u64::MAX));

/// A replica that writes the changes of each applied entry immediately, without write-behind.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) tables: Arc<MemoryDisk>,
    pub(crate) state: ShardStateMachine,
    /// The commands of each entry that was committed.
    pub(crate) log: Vec<Vec<Command>>,
}

impl Replica {
    pub(crate) fn new() -> Self {
        Self::on(Arc::default(), 0)
    }

    /// Creates a replica on `tables`, which contain the state after the log entry with the index `applied`.
    pub(crate) fn on(tables: Arc<MemoryDisk>, applied: u64) -> Self {
        Self {
            tables,
            state: ShardStateMachine::at(applied, crate::StateLimits::PRODUCTION),
            log: Vec::new(),
        }
    }

    /// Appends an entry: writes its packs and returns the stub (the entry without its packs), which is applied later.
    pub(crate) fn append(&self, commands: &[Command]) -> Bytes {
        self.append_entry(&Commands::encode(commands).into())
    }

    /// Like [`Self::append`], for an entry that is already encoded.
    pub(crate) fn append_entry(&self, entry: &Bytes) -> Bytes {
        let (stub, objects) = detach_packs(entry).expect("the entry is valid");
        self.tables.apply(&objects);
        stub.into()
    }

    /// Applies a stub without writing the changes.
    pub(crate) fn apply(&mut self, stub: &Bytes) -> Applied {
        let index = self.state.applied();
        let commands = Commands::decode(stub).expect("the stub is valid");
        self.state.apply(index + 1, commands, &*self.tables).expect("the disk can be read")
    }

    pub(crate) fn commit(&mut self, commands: &[Command]) -> Vec<Outcome> {
        self.log.push(commands.to_vec());
        let stub = self.append(commands);
        self.commit_stub(&stub)
    }

    /// Applies a stub and writes the changes.
    pub(crate) fn commit_stub(&mut self, stub: &Bytes) -> Vec<Outcome> {
        let applied = self.apply(stub);
        self.tables.apply(&applied.changes);
        self.state.handle_persisted(self.state.applied());
        applied.outcomes
    }
}

/// A fake node that acts as the leader. It commits proposals only when the test asks for it.
#[derive(Default)]
pub(crate) struct Node {
    pub(crate) queue: Mutex<Vec<Proposal>>,
    pub(crate) damages: Mutex<Vec<Damage>>,
    /// Whether damage was reported that is not in an object.
    pub(crate) has_damaged_record: AtomicBool,
    pub(crate) is_outbox_full: AtomicBool,
    pub(crate) now: AtomicU64,
    pub(crate) has_lease: AtomicBool,
    /// The number of leader changes. This fake adds it to the epoch, so that each leader has another epoch.
    pub(crate) elections: AtomicU64,
    /// The callbacks that wait for earlier proposals. If this is `None`, each callback is called immediately.
    pub(crate) observers: Mutex<Option<Vec<OnCommit>>>,
    /// The peers that each actor may forget.
    pub(crate) released: Mutex<BTreeMap<ActorAddress, ReleasedPeers>>,
}

impl Proposer for Node {
    fn propose(&self, proposal: Proposal) {
        self.queue.lock().push(proposal);
    }

    fn observe(&self, _: Token, _: &ActorKey, on_commit: OnCommit) {
        if let Some(observers) = &mut *self.observers.lock() {
            return observers.push(on_commit);
        }
        on_commit(Ok(()));
    }

    fn why_full(&self, _: Token, _: &ActorAddress, _: &[&ActorAddress]) -> Option<Failure> {
        self.is_outbox_full.load(Ordering::Relaxed).then(|| Failure::new(FailureCode::Overloaded, "full"))
    }

    fn holds_lease(&self, _: Token) -> bool {
        self.has_lease.load(Ordering::Relaxed)
    }

    fn take_released(&self, actor: &ActorAddress) -> Option<ReleasedPeers> {
        self.released.lock().remove(actor)
    }

    fn now_unix_ms(&self) -> u64 {
        self.now.load(Ordering::Relaxed)
    }

    fn epoch(&self, _: Token) -> u64 {
        3 + self.elections.load(Ordering::Relaxed)
    }

    fn snapshot_epoch(&self) -> u64 {
        1
    }

    fn found_damage(&self, _: Token, _: &str) {
        self.has_damaged_record.store(true, Ordering::Relaxed);
    }

    fn damaged(&self, damage: Damage) {
        self.damages.lock().push(damage);
    }
}

pub(crate) type CommitResult = Arc<Mutex<Option<Result<(), Failure>>>>;

/// Returns a commit callback, and the place where it stores the result that it receives.
pub(crate) fn on_commit() -> (OnCommit, CommitResult) {
    let result = CommitResult::default();
    let received = Arc::clone(&result);
    (Box::new(move |outcome| *received.lock() = Some(outcome)), result)
}
