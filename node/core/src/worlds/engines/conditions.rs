//! The conditions of one run, which its seed chooses, and the names of its nodes and actors.

use std::time::Duration;

use gritmesh_runtime::{ActorAddress, Instant, NodeId, Rng, ShardId};
use gritmesh_sharding::ShardTable;
use gritmesh_testkit::{pick, shrink_limits};

use crate::limits::NodeLimits;

pub(super) const NODES: usize = 4;
pub(super) const ACTORS: usize = 5;

pub(super) struct Conditions {
    /// The shards and their tokens. This table never learns of leaders.
    pub(super) table: ShardTable,
    pub(super) addresses: [ActorAddress; ACTORS],
    pub(super) limits: NodeLimits,
    pub(super) tables_pause: Duration,
    /// The probability of each small mishap, such as a lost packet or a refused write.
    pub(super) mishaps: f64,
    /// The longest usual duration of a disk write, and of a packet's way.
    pub(super) disk_ms: u64,
    pub(super) network_ms: u64,
}

impl Conditions {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let address = |actor| ActorAddress::new("t", &format!("a{actor}")).expect("the address is valid");
        Self {
            table: ShardTable::initial(pick(rng, &[1, 2])).expect("the number of shards is valid"),
            addresses: std::array::from_fn(address),
            limits: limits(rng),
            tables_pause: Duration::from_millis(pick(rng, &[5, 100, 500])),
            mishaps: pick(rng, &[0.0, 0.01, 0.05]),
            disk_ms: pick(rng, &[1, 8, 25]),
            network_ms: pick(rng, &[1, 8]),
        }
    }

    pub(super) fn shards(&self) -> Vec<ShardId> {
        self.table.shards().iter().map(|shard| shard.id).collect()
    }

    pub(super) fn shard_of(&self, actor: usize) -> ShardId {
        self.table.shard_of(self.addresses[actor].token()).id
    }

    pub(super) fn actors_of(&self, shard: ShardId) -> impl Iterator<Item = usize> {
        (0..ACTORS).filter(move |actor| self.shard_of(*actor) == shard)
    }

    pub(super) fn actor(&self, address: &ActorAddress) -> usize {
        self.addresses.iter().position(|known| known == address).expect("engines know only these actors")
    }
}

fn limits(rng: &mut Rng) -> NodeLimits {
    let (mut limits, share) = (NodeLimits::default(), pick(rng, &[0.2, 0.6]));
    shrink_limits(rng, &mut limits, share);
    // A run has only a few hundred steps, so some limits must be even smaller to be reached.
    limits.replica.kept_entries = pick(rng, &[2, 2, 10, 50]);
    limits.replica.cut_entries = pick(rng, &[1, 5]);
    limits.replica.caught_up_entries = pick(rng, &[5, 30]);
    limits.replica.uncommitted_bytes = pick(rng, &[8_000, 100_000]);
    limits.engine.waiting = pick(rng, &[6, 30, 100]);
    limits.shard.transfer.chunk_bytes = pick(rng, &[1_000, 4_000, 16_000]);
    limits.cut.look_after_steps = pick(rng, &[4, 7, u64::MAX]);
    // Longer timeouts would not expire in a run, and shorter ones would fill it with retries.
    let ms = Duration::from_millis;
    limits.engine.hand_over = ms(pick(rng, &[100, 1_500]));
    (limits.pulls.again, limits.pulls.kept) = (ms(100), ms(pick(rng, &[700, 5_000])));
    let (delivery, backoff) = (&mut limits.shard.delivery, &mut limits.shard.backoff);
    (delivery.resend_min, delivery.resend_max, delivery.prune_again) = (ms(300), ms(1_000), ms(500));
    (delivery.early_min, delivery.early_max) = (ms(20), ms(500));
    (backoff.min, backoff.max, backoff.route_max) = (ms(100), ms(1_000), ms(500));
    limits.shard.reminders.silence = ms(1_000);
    limits
}

pub(super) const fn node_id(node: usize) -> NodeId {
    NodeId([node as u8 + 1; 32])
}

pub(super) const fn node_of(id: NodeId) -> usize {
    id.0[0] as usize - 1
}

/// The time of all wall clocks.
pub(super) const fn unix_ms(now: Instant) -> u64 {
    1_000_000 + now.as_nanos() / 1_000_000
}

/// Describes the error of a read. No disk of this world damages its rows.
pub(super) fn unreadable(error: impl std::fmt::Display) -> String {
    format!("a disk cannot be read: {error}")
}
