//! A simulated world from one seed: a few peers connect, call and disconnect, and the network repeats their calls.
//!
//! A model keeps every number that has passed the filter. It forgets a peer only when too many others have
//! disconnected after it.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::{Incarnation, NodeId, Rng, Seed};
use gritmesh_testkit::{Checked, pick, require};

use super::DuplicateFilter;
use crate::limits::{CallLimits, NodeLimits};

/// The number of events in one run.
const EVENTS: usize = 500;

/// Simulates the calls that reach one node from its peers.
///
/// # Errors
/// If a duplicate passes the filter, or a new call does not.
pub fn play(seed: u64) -> Result<(), String> {
    let mut world = World::new(seed);
    (0..EVENTS).try_for_each(|number| world.step().map_err(|wrong| format!("event {number}: {wrong}")))
}

struct World {
    rng: Rng,
    limits: CallLimits,
    filter: DuplicateFilter,
    /// The incarnations of the connected peers.
    connected: BTreeMap<NodeId, Incarnation>,
    /// The disconnected peers that the filter must remember, the longest absent first.
    absent: Vec<NodeId>,
    /// The numbers that have passed, by peer, incarnation and engine.
    passed: BTreeMap<(NodeId, Incarnation, u8), BTreeSet<u64>>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Seed::from_number(seed).rng();
        let (absent_peers, out_of_order) = (pick(&mut rng, &[1, 2, 3]), pick(&mut rng, &[1, 3, 20]));
        let limits = CallLimits { absent_peers, out_of_order, ..NodeLimits::default().calls };
        Self {
            rng,
            limits,
            filter: DuplicateFilter::new(limits),
            connected: BTreeMap::new(),
            absent: Vec::new(),
            passed: BTreeMap::new(),
        }
    }

    fn step(&mut self) -> Checked {
        let peer = NodeId([self.rng.below(5) as u8; 32]);
        match self.rng.below(10) {
            0 => self.disconnect(peer),
            1 | 2 => self.connect(peer),
            _ => return self.call(peer),
        }
        Ok(())
    }

    /// Connects to one of two processes of a peer. The filter has room for both.
    fn connect(&mut self, peer: NodeId) {
        let incarnation = Incarnation(pick(&mut self.rng, &[1, 1, 1, 2]));
        self.filter.connected(peer, incarnation);
        self.connected.insert(peer, incarnation);
        self.absent.retain(|absent| *absent != peer);
    }

    /// Reports a lost connection, also if there was none.
    fn disconnect(&mut self, peer: NodeId) {
        self.filter.lost(peer);
        if self.connected.remove(&peer).is_some() {
            self.absent.push(peer);
        }
        if self.absent.len() > self.limits.absent_peers {
            let forgotten = self.absent.remove(0);
            self.passed.retain(|(of, ..), _| *of != forgotten);
        }
    }

    fn call(&mut self, peer: NodeId) -> Checked {
        let Some(incarnation) = self.connected.get(&peer).copied() else { return Ok(()) };
        let engine = self.rng.below(2) as u8;
        let passed = self.passed.entry((peer, incarnation, engine)).or_default();
        let highest = passed.last().copied().unwrap_or(0);
        // The long leaps reuse the bits of a window.
        let ahead = pick(&mut self.rng, &[0, 0, 2, 4, 1_025]);
        let number = (highest + ahead).saturating_sub(self.rng.below(5)).max(1);
        let is_new = number + self.limits.out_of_order > highest && passed.insert(number);
        require(self.filter.is_new(peer, incarnation, engine, number) == is_new, || {
            let wrong = if is_new { "is new, but is dropped" } else { "is old, but passes" };
            format!("call {number} of node {} {wrong}", peer.short())
        })
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn exactly_the_new_calls_pass() {
        for seed in 0..25 {
            assert_eq!(super::play(seed), Ok(()), "seed {seed}");
        }
    }
}
