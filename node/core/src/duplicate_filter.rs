//! Detects duplicate calls.
//!
//! The libp2p streams deliver every envelope at most once. The interface `Network` does not promise that for
//! every network, and a call must never run twice. So each engine numbers its calls to each peer, and the
//! receiver keeps a window of the last numbers (the anti-replay window of RFC 4303, section 3.4.3).

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::{BTreeMap, VecDeque};

use gritmesh_runtime::{Incarnation, NodeId, UnixTime};

use crate::limits::CallLimits;

/// The maximum size of a window of recent call numbers. The filter keeps one window for each engine of a peer.
/// [`CallLimits::out_of_order`] can make windows smaller.
pub(crate) const NUMBERS_REMEMBERED: u64 = 1024;
const WORDS: usize = (NUMBERS_REMEMBERED / 64) as usize;

/// The number of incarnations of one peer whose windows are kept. A connection to a peer's old process can complete
/// after its new process has connected. The late connection must not displace the windows of the new process.
const INCARNATIONS_REMEMBERED: usize = 4;

/// The number after which a process that starts at `start` numbers its calls.
///
/// A process on an old copy of a data directory repeats an incarnation. If it repeated the numbers too, its peers would
/// drop its calls. So the numbers leave room for a million calls in each millisecond since an earlier start. A wrong
/// clock matters only in this case.
pub(crate) fn numbers_after(start: UnixTime) -> u64 {
    start.0.saturating_mul(1_000_000).min(u64::MAX / 2)
}

/// Remembers the numbers of the last calls from all connected peers, and from some disconnected ones.
#[derive(Debug)]
pub(crate) struct DuplicateFilter {
    /// The known incarnations of each peer, ordered by the time of their first connection, latest first.
    peers: BTreeMap<NodeId, VecDeque<Peer>>,
    /// Disconnected peers, the longest absent first.
    absent: VecDeque<NodeId>,
    limits: CallLimits,
}

/// One incarnation of a peer.
#[derive(Debug)]
struct Peer {
    incarnation: Incarnation,
    windows: BTreeMap<u8, Window>,
}

#[derive(Debug)]
struct Window {
    highest: u64,
    /// For each number `n` in the window, bit `n % NUMBERS_REMEMBERED` is set if the number was seen.
    seen: [u64; WORDS],
}

impl DuplicateFilter {
    pub(crate) const fn new(limits: CallLimits) -> Self {
        Self { peers: BTreeMap::new(), absent: VecDeque::new(), limits }
    }

    /// Handles a new connection to a peer. Each incarnation of the peer has its own windows.
    pub(crate) fn connected(&mut self, peer: NodeId, incarnation: Incarnation) {
        self.absent.retain(|absent| *absent != peer);
        let known = self.peers.entry(peer).or_default();
        if known.iter().any(|known| known.incarnation == incarnation) {
            return;
        }
        known.truncate(INCARNATIONS_REMEMBERED - 1);
        known.push_front(Peer { incarnation, windows: BTreeMap::new() });
    }

    /// Handles the loss of the connection to a peer. The peer's windows are kept in case a duplicate arrives
    /// over the next connection, unless too many other peers have disconnected since. Windows of connected
    /// peers are never dropped, because their calls could run twice.
    pub(crate) fn lost(&mut self, peer: NodeId) {
        if self.peers.contains_key(&peer) && !self.absent.contains(&peer) {
            self.absent.push_back(peer);
        }
        while self.absent.len() > self.limits.absent_peers {
            let forgotten = self.absent.pop_front();
            forgotten.and_then(|peer| self.peers.remove(&peer));
        }
    }

    /// Records the number of a call. Returns whether the call is new. Calls from unknown peers count as new,
    /// calls from forgotten incarnations as duplicates.
    pub(crate) fn is_new(&mut self, peer: NodeId, incarnation: Incarnation, engine: u8, number: u64) -> bool {
        let Some(known) = self.peers.get_mut(&peer) else { return true };
        let known = known.iter_mut().find(|known| known.incarnation == incarnation);
        let Some(peer) = known else { return false };
        let window = peer.windows.entry(engine).or_insert(Window { highest: 0, seen: [0; WORDS] });
        window.is_new(number, self.limits.out_of_order)
    }
}

impl Window {
    /// Records a number. Returns whether it is new and still inside the window.
    fn is_new(&mut self, number: u64, out_of_order: u64) -> bool {
        if number > self.highest {
            let fresh = (number - self.highest).min(NUMBERS_REMEMBERED);
            for skipped in number - fresh + 1..=number {
                self.set(skipped, false);
            }
            self.highest = number;
        } else if self.highest - number >= out_of_order.min(NUMBERS_REMEMBERED) || self.get(number) {
            return false;
        }
        self.set(number, true);
        true
    }

    const fn get(&self, number: u64) -> bool {
        let at = number % NUMBERS_REMEMBERED;
        self.seen[(at / 64) as usize] & (1 << (at % 64)) != 0
    }

    const fn set(&mut self, number: u64, seen: bool) {
        let at = number % NUMBERS_REMEMBERED;
        let (word, bit) = ((at / 64) as usize, 1 << (at % 64));
        match seen {
            true => self.seen[word] |= bit,
            false => self.seen[word] &= !bit,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_new_incarnation_starts_new_windows() {
        let (peer, mut duplicate_filter) = (NodeId([1; 32]), DuplicateFilter::new(CallLimits::PRODUCTION));
        duplicate_filter.connected(peer, Incarnation(1));
        assert!(duplicate_filter.is_new(peer, Incarnation(1), 0, 1));
        assert!(!duplicate_filter.is_new(peer, Incarnation(1), 0, 1));
        assert!(duplicate_filter.is_new(peer, Incarnation(1), 1, 1), "each engine has its own numbers");
        duplicate_filter.connected(peer, Incarnation(1));
        assert!(!duplicate_filter.is_new(peer, Incarnation(1), 0, 1), "a reconnection is not a restart");
        duplicate_filter.connected(peer, Incarnation(2));
        assert!(duplicate_filter.is_new(peer, Incarnation(2), 0, 1));
    }

    #[test]
    fn a_late_connection_to_an_ended_process_forgets_nothing() {
        let (peer, mut duplicate_filter) = (NodeId([1; 32]), DuplicateFilter::new(CallLimits::PRODUCTION));
        for incarnation in [Incarnation(1), Incarnation(3)] {
            duplicate_filter.connected(peer, incarnation);
            assert!(duplicate_filter.is_new(peer, incarnation, 0, 1));
        }
        for incarnation in [Incarnation(1), Incarnation(3)] {
            duplicate_filter.lost(peer);
            duplicate_filter.connected(peer, incarnation);
            assert!(!duplicate_filter.is_new(peer, incarnation, 0, 1));
        }
        (4..10).for_each(|later| duplicate_filter.connected(peer, Incarnation(later)));
        assert!(!duplicate_filter.is_new(peer, Incarnation(3), 0, 2), "this incarnation is forgotten");
    }

    #[test]
    fn only_the_longest_absent_peers_are_forgotten() {
        let peer = |number: u8| NodeId([number; 32]);
        let mut duplicate_filter =
            DuplicateFilter::new(CallLimits { absent_peers: 2, ..CallLimits::PRODUCTION });
        for number in 0..5 {
            duplicate_filter.connected(peer(number), Incarnation(1));
            assert!(duplicate_filter.is_new(peer(number), Incarnation(1), 0, 1));
        }
        (1..5).for_each(|number| duplicate_filter.lost(peer(number)));
        duplicate_filter.lost(peer(4));
        (0..5).for_each(|number| duplicate_filter.connected(peer(number), Incarnation(1)));
        let is_new = |number| duplicate_filter.is_new(peer(number), Incarnation(1), 0, 1);
        let new: Vec<bool> = (0..5).map(is_new).collect();
        assert_eq!(new, [false, true, true, false, false]);
    }

    proptest! {
        #[test]
        fn no_number_is_accepted_twice(numbers in prop::collection::vec(1u64..5000, 0..400)) {
            let mut window = Window { highest: 0, seen: [0; WORDS] };
            let mut passed = BTreeSet::new();
            let mut highest = 0;
            for number in numbers {
                let new = window.is_new(number, CallLimits::PRODUCTION.out_of_order);
                let is_recent = number > highest || highest - number < NUMBERS_REMEMBERED;
                let expected = !passed.contains(&number) && is_recent;
                prop_assert_eq!(new, expected);
                highest = highest.max(number);
                if new {
                    passed.insert(number);
                }
            }
        }
    }
}
