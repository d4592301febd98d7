//! Passivates idle actors: after a while, or earlier if memory runs short.
//!
//! There is no timer for each actor. A sweep visits the directory in parts and reads the time when each actor
//! was last used. That takes time in proportion to the actors in memory, so the sweep yields to other tasks. Otherwise a
//! node with many actors would miss heartbeats, and lose the leadership of its shards.

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{ActivationPhase, AnyActivation, Directory};

use crate::admin::yield_once;

/// The duration of one pass over the directory in seconds, and so the precision of idle times.
const PASS_S: usize = 4;

/// Early passivation starts when memory use exceeds `PRESSURE_HIGH`, and ends when it falls to
/// `PRESSURE_LOW`. Both are percentages of the memory limit.
const PRESSURE_HIGH: u64 = 80;
const PRESSURE_LOW: u64 = 75;

/// The divisor for early passivation: while memory is short, one idle actor in ten is passivated each second.
/// Passivation runs actor code, so it must not occupy the whole node.
const SHED_PER_SECOND: usize = 10;

/// The number of actors after which the sweep yields to other tasks.
const VISITED_AT_ONCE: usize = 512;

/// The state of the sweep.
#[derive(Debug, Default)]
pub(crate) struct Sweep {
    next: usize,
    shedding: bool,
    /// The number of actors that were visited or closed since the sweep last yielded.
    visited: usize,
}

/// The memory use of the process and its limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Memory {
    pub(crate) used: u64,
    pub(crate) limit: Option<u64>,
}

impl Sweep {
    /// Sweeps the next part of the directory. Must be called every second. Passivates the actors in this part that have
    /// been idle for the idle time of their type, or for `idle_after_max` if that is shorter. Also collects the
    /// counters of direct calls from all actors in this part for the metrics, and returns their sum. A direct call
    /// finds its actor idle, and so runs immediately.
    pub(crate) async fn step(
        &mut self,
        directory: &Directory,
        now_s: u32,
        memory: Memory,
        idle_after_max: Duration,
    ) -> u64 {
        // The expiry threshold: an actor is passivated if it was last used at or before this time.
        let expiry_s = |activation: &dyn AnyActivation| {
            let idle_after_s = activation.info().options.idle_after.min(idle_after_max).as_secs();
            now_s.checked_sub(u32::try_from(idle_after_s).unwrap_or(u32::MAX))
        };
        let mut calls = 0;
        self.visited = 0;
        for _ in 0..directory.partitions().div_ceil(PASS_S) {
            let expired = self.select(directory, self.next, |activation| {
                calls += activation.take_direct_calls();
                expiry_s(activation).is_some_and(|since_s| activation.status().last_used_s <= since_s)
            });
            for activation in expired.await {
                if let Some(since_s) = expiry_s(&*activation) {
                    self.close(activation, since_s).await;
                }
            }
            self.next = (self.next + 1) % directory.partitions();
        }
        if self.is_short(memory) {
            self.shed(directory).await;
        }
        calls
    }

    fn is_short(&mut self, memory: Memory) -> bool {
        let Some(limit) = memory.limit else { return false };
        let percent = if self.shedding { PRESSURE_LOW } else { PRESSURE_HIGH };
        self.shedding = memory.used > limit / 100 * percent;
        self.shedding
    }

    /// Passivates a tenth of the idle actors, least recently used first.
    async fn shed(&mut self, directory: &Directory) {
        let mut idle: BTreeMap<u32, Vec<_>> = BTreeMap::new();
        for partition in 0..directory.partitions() {
            let is_idle = |activation: &dyn AnyActivation| activation.status().phase == ActivationPhase::Idle;
            for activation in self.select(directory, partition, is_idle).await {
                idle.entry(activation.status().last_used_s).or_default().push(activation);
            }
        }
        let mut left = idle.values().map(Vec::len).sum::<usize>().div_ceil(SHED_PER_SECOND);
        for (last_used_s, mut activations) in idle {
            activations.truncate(left);
            left -= activations.len();
            for activation in activations {
                self.close(activation, last_used_s).await;
            }
        }
    }

    async fn select(
        &mut self,
        directory: &Directory,
        partition: usize,
        mut is_wanted: impl FnMut(&dyn AnyActivation) -> bool,
    ) -> Vec<Arc<dyn AnyActivation>> {
        self.yield_if_due().await;
        directory.select(partition, |activation| {
            self.visited += 1;
            is_wanted(activation)
        })
    }

    async fn close(&mut self, activation: Arc<dyn AnyActivation>, since_s: u32) {
        self.yield_if_due().await;
        self.visited += 1;
        activation.close_if_unused(since_s);
    }

    async fn yield_if_due(&mut self) {
        if self.visited >= VISITED_AT_ONCE {
            self.visited = 0;
            yield_once().await;
        }
    }
}
