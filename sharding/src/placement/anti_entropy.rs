//! Anti-entropy: nodes detect that their copies of the shard table differ, and exchange the newer entries.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId, Rng};

use super::event::Effect;
use super::options::Options;

/// Schedules the comparisons of this node's shard table with those of peers, and limits how often tables are
/// sent.
#[derive(Debug)]
pub(super) struct AntiEntropy {
    period: Duration,
    /// Minimum time between two shard tables sent to the same peer.
    table_interval: Duration,
    /// Maximum number of newly appeared peers that immediately get the hash of this node's table.
    greeted: usize,
    rng: Rng,
    due: Option<Instant>,
    /// When each peer was last sent a shard table. Contains only peers of the view.
    tables_sent: BTreeMap<NodeId, Instant>,
}

/// The input for a comparison of shard tables: the peers to choose from, and this node's hash.
pub(super) struct Comparison {
    /// The peers that are alive in the view.
    pub(super) peers: Vec<NodeId>,
    /// The nodes that hold a shard, according to this node's table.
    pub(super) holders: BTreeSet<NodeId>,
    /// The hash of this node's table.
    pub(super) hash: u64,
}

impl AntiEntropy {
    pub(super) const fn new(options: &Options, rng: Rng) -> Self {
        Self {
            period: options.summary_period,
            table_interval: options.limits.table_interval,
            greeted: options.limits.greeted,
            rng,
            due: None,
            tables_sent: BTreeMap::new(),
        }
    }

    pub(super) const fn next_due(&self) -> Option<Instant> {
        self.due
    }

    /// Compares tables with one or two peers, if the next comparison is due. The first call only schedules
    /// the first comparison.
    pub(super) fn compare_if_due(
        &mut self,
        now: Instant,
        comparison: impl FnOnce() -> Comparison,
        out: &mut Vec<Effect>,
    ) {
        match self.due {
            Some(due) if due > now => return,
            Some(_) => self.compare(&comparison(), out),
            None => {}
        }
        self.schedule(now);
    }

    fn compare(&mut self, comparison: &Comparison, out: &mut Vec<Effect>) {
        let Comparison { peers, holders, hash } = comparison;
        let kept: Vec<NodeId> = peers.iter().copied().filter(|peer| holders.contains(peer)).collect();
        let rng = &mut self.rng;
        let mut draw = |among: &[NodeId]| among.get(rng.below(among.len().max(1) as u64) as usize).copied();
        // Compare with a random peer that holds shards. After a false report, the table may be wrong about
        // which peers hold shards, so the other peers need a chance too. Draw a second peer from all peers, and
        // compare with it if the table lists no shard on it.
        let holder = draw(&kept);
        let other = if kept.len() < peers.len() { draw(peers) } else { None };
        let other = other.filter(|to| !holders.contains(to));
        out.extend(holder.into_iter().chain(other).map(|to| Effect::SendSummary { to, hash: *hash }));
    }

    /// Compares tables immediately with a few of the peers that have just appeared in the view.
    pub(super) fn compare_with_new(&mut self, mut appeared: Vec<NodeId>, hash: u64, out: &mut Vec<Effect>) {
        self.rng.shuffle(&mut appeared);
        out.extend(appeared.into_iter().take(self.greeted).map(|to| Effect::SendSummary { to, hash }));
    }

    /// Forgets the peers that are no longer in the view.
    pub(super) fn retain(&mut self, is_member: impl Fn(&NodeId) -> bool) {
        self.tables_sent.retain(|peer, _| is_member(peer));
    }

    pub(super) fn may_send_table(&mut self, now: Instant, to: NodeId) -> bool {
        let recent = self.tables_sent.get(&to).is_some_and(|sent| now - *sent < self.table_interval);
        if !recent {
            self.tables_sent.insert(to, now);
        }
        !recent
    }

    /// Schedules the next comparison after 75 % to 125 % of the period, so that nodes do not synchronize.
    fn schedule(&mut self, now: Instant) {
        let quarter = self.period / 4;
        let jitter = self.rng.below(2 * quarter.as_nanos() as u64);
        self.due = Some(now + quarter * 3 + Duration::from_nanos(jitter));
    }
}
