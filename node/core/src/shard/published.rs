//! Checks after a batch that the node has learned of every change of an engine's replicas, leaders and leases.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::{Epoch, Instant, ShardId};
use gritmesh_sharding::Descriptor;
use gritmesh_testkit::{Checked, require_all};

use super::{Shard, Shards};
use crate::engine::effect::{Effect, Report};

/// What the node knows from the effects of an engine.
#[derive(Default)]
pub(crate) struct Published {
    held: BTreeSet<ShardId>,
    led: BTreeMap<ShardId, Descriptor>,
    leases: BTreeMap<ShardId, (Instant, Epoch)>,
}

impl Published {
    pub(crate) fn handle_effect(&mut self, effect: &Effect) {
        match effect {
            Effect::Report(Report::Holds { shard, holds: true }) => {
                self.held.insert(*shard);
            }
            Effect::Report(Report::Holds { shard, holds: false }) => {
                self.held.remove(shard);
            }
            Effect::Report(Report::Own(descriptor)) => {
                self.led.insert(descriptor.shard, descriptor.clone());
            }
            Effect::Report(Report::LostLeadership(shard)) => {
                self.led.remove(shard);
            }
            Effect::Lease { shard, until, epoch } => {
                self.leases.insert(*shard, (*until, *epoch));
            }
            _ => {}
        }
    }

    /// Compares the published facts with the shards of the engine.
    pub(crate) fn check(&self, shards: &Shards) -> Checked {
        let led = || shards.values().filter(|shard| shard.leads());
        let lease_of = |id: &ShardId| shards.get(id).map_or(Instant::ZERO, |shard| shard.serving.lease());
        let rules = [
            ("exactly the replicas are reported", self.held.iter().eq(shards.keys())),
            ("exactly the leaders are reported", self.led.keys().eq(led().map(|shard| &shard.id))),
            (
                "each leader has reported its voters and its epoch",
                led().all(|shard| self.is_described(shard)),
            ),
            ("each lease is current", self.leases.iter().all(|(id, (until, _))| *until == lease_of(id))),
        ];
        require_all("the published state", &rules)
    }

    fn is_described(&self, shard: &Shard) -> bool {
        let Shard { id, config, .. } = shard;
        let is_reported = self.led.get(id).is_some_and(|report| {
            report.version.epoch == config.epoch
                && report.replicas.len() == config.voters().count()
                && config.voters().all(|voter| report.replicas.contains(&voter.node))
        });
        is_reported && self.leases.get(id).is_some_and(|(_, epoch)| *epoch == config.epoch)
    }
}
