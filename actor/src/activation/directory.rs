//! The actors that are in memory on one node.

use std::fmt;
use std::sync::Arc;

use gritmesh_runtime::sync::RwLock;
use gritmesh_runtime::{ActorAddress, Token};
use hashbrown::HashTable;

use crate::activation::commit_deadlines::CommitDeadlines;
use crate::activation::erased::AnyActivation;

/// Number of partitions of the directory. Each has its own lock, so that callers on all cores can look up
/// actors concurrently, and a growing table moves only a few entries at a time. A partition is a contiguous
/// range of tokens.
const PARTITIONS: usize = 256;

type Partition = RwLock<HashTable<Arc<dyn AnyActivation>>>;

/// The activations of a node, by address. All callers share the directory. It changes only when an actor is
/// activated or deactivated.
pub struct Directory {
    partitions: Vec<Partition>,
    /// The deadlines of callers that wait for commits. The directory stores them because each host has
    /// exactly one directory, and [`Self::clear`] must drop them, too.
    deadlines: Arc<CommitDeadlines>,
}

impl Directory {
    /// Creates a directory without activations.
    pub fn new() -> Self {
        let partitions = (0..PARTITIONS).map(|_| RwLock::new(HashTable::new())).collect();
        Self { partitions, deadlines: Arc::default() }
    }

    /// The activation of an actor.
    pub fn get(&self, address: &ActorAddress) -> Option<Arc<dyn AnyActivation>> {
        self.get_by_key(address.token(), address.as_key())
    }

    /// The activation of an actor, found by its address as text, in the form that [`ActorAddress::as_key`]
    /// returns.
    pub fn get_by_key(&self, token: Token, key: &str) -> Option<Arc<dyn AnyActivation>> {
        let partition = self.partition(token).read();
        partition.find(hash(token), |entry| entry.address().as_key() == key).cloned()
    }

    /// The activation of an actor, created if there is none. Also returns whether it was created. `create`
    /// runs under a lock of the directory, and must use neither the directory nor an activation.
    pub fn get_or_create(
        &self,
        address: &ActorAddress,
        create: impl FnOnce() -> Arc<dyn AnyActivation>,
    ) -> (Arc<dyn AnyActivation>, bool) {
        let token = address.token();
        let mut partition = self.partition(token).write();
        if let Some(found) = partition.find(hash(token), |entry| entry.address() == address) {
            return (Arc::clone(found), false);
        }
        let created = create();
        partition.insert_unique(hash(token), Arc::clone(&created), |entry| hash(entry.token()));
        (created, true)
    }

    /// Removes an actor's activation, but only if `activation` points to it. A newer activation of the actor stays.
    pub(crate) fn remove(&self, address: &ActorAddress, activation: *const ()) {
        let token = address.token();
        let mut partition = self.partition(token).write();
        let is_it = |entry: &Arc<dyn AnyActivation>| {
            std::ptr::eq(Arc::as_ptr(entry).cast(), activation) && entry.address() == address
        };
        if let Ok(entry) = partition.find_entry(hash(token), is_it) {
            let (activation, _) = entry.remove();
            drop(partition);
            drop(activation);
        }
    }

    /// Ends all activations without calling `deactivate`, as a crash does. This breaks a reference cycle: an activation
    /// holds its host, and the host holds the directory with the activation. So a node is freed only if it calls this
    /// method or closes its activations.
    pub fn clear(&self) {
        for partition in &self.partitions {
            let mut removed: Vec<_> = std::mem::take(&mut *partition.write()).into_iter().collect();
            removed.sort_unstable_by(|a, b| a.address().cmp(b.address()));
            // References and running tasks may still hold an activation, so dropping it is not enough.
            removed.iter().for_each(|activation| activation.abort());
        }
        self.deadlines.clear();
    }

    /// The deadlines of callers that wait for commits.
    pub(crate) const fn deadlines(&self) -> &Arc<CommitDeadlines> {
        &self.deadlines
    }

    /// The number of partitions for [`Self::visit`] and [`Self::select`].
    pub const fn partitions(&self) -> usize {
        PARTITIONS
    }

    /// The activations of one partition, ordered by address.
    pub fn visit(&self, partition: usize) -> Vec<Arc<dyn AnyActivation>> {
        self.select(partition, |_| true)
    }

    /// The activations of one partition that `is_wanted` accepts, ordered by address. Sorting costs much more
    /// than visiting, so only the accepted ones are sorted. `is_wanted` sees every activation once, in no particular
    /// order, and runs without a lock of the directory.
    pub fn select(
        &self,
        partition: usize,
        mut is_wanted: impl FnMut(&dyn AnyActivation) -> bool,
    ) -> Vec<Arc<dyn AnyActivation>> {
        let mut found: Vec<_> = self.partitions[partition].read().iter().cloned().collect();
        found.retain(|activation| is_wanted(&**activation));
        found.sort_unstable_by(|a, b| a.address().cmp(b.address()));
        found
    }

    /// The activations between two tokens, both included, ordered by token and address.
    pub fn range(&self, start: Token, end: Token) -> Vec<Arc<dyn AnyActivation>> {
        let mut found = Vec::new();
        for partition in self.partitions.iter().take(index(end) + 1).skip(index(start)) {
            let inside = |entry: &&Arc<dyn AnyActivation>| (start..=end).contains(&entry.token());
            found.extend(partition.read().iter().filter(inside).cloned());
        }
        found.sort_by(|a, b| (a.token(), a.address()).cmp(&(b.token(), b.address())));
        found
    }

    /// The number of actors in memory.
    pub fn len(&self) -> usize {
        self.partitions.iter().map(|partition| partition.read().len()).sum()
    }

    /// Whether no actor is in memory.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn partition(&self, token: Token) -> &Partition {
        &self.partitions[index(token)]
    }
}

const fn index(token: Token) -> usize {
    (token.0 >> 56) as usize
}

/// The hash of a token in a partition's table: the token with its two halves swapped. The table needs hashes
/// that differ in their first bits, but all tokens of a partition begin with the same bits.
const fn hash(token: Token) -> u64 {
    token.0.rotate_left(u64::BITS / 2)
}

impl Default for Directory {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Directory({} actors)", self.len())
    }
}
