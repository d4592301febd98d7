//! Compares the answers of [`ClusterView`] with drawn members and shards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gritmesh_membership::MemberState::{Alive, Down, Left, Unreachable};
use gritmesh_membership::{Member, View};
use gritmesh_runtime::{Epoch, Instant, NodeId, NodeInfo, Rng, ShardId};
use gritmesh_sharding::{Hosting, Routing, ShardTable};
use gritmesh_testkit::{Checked, pick, require};

use super::ClusterView;
use crate::engine::{Routes, ShardRole};

const fn node(number: u8) -> NodeId {
    NodeId([number; 32])
}

fn draw_member(rng: &mut Rng, number: u8) -> Member {
    let info = NodeInfo::new(node(number), ([127, 0, 0, 1], 7946));
    Member {
        info: NodeInfo { weight: pick(rng, &[0, 1, 100]), ..info },
        state: pick(rng, &[Alive, Alive, Unreachable, Down, Left]),
        types: None,
        build: rng.chance(0.5).then(|| "a".into()),
        format_level: pick(rng, &[None, Some(1), Some(2), Some(3)]),
        decision: 0,
        weight_before_stop: None,
        since: Instant::ZERO,
    }
}

/// Only other members that are up and accept shards can take over. Node 0 has the view, which lacks node 3.
pub(crate) fn check_cluster_view(rng: &mut Rng) -> Checked {
    let cluster = ClusterView::new(node(0));
    for version in 0..4 {
        let all = [0, 1, 2].map(|number| draw_member(rng, number));
        let members = all.iter().map(|it| (it.info.node_id, it.clone())).collect();
        cluster.set_members(Arc::new(View { version, members }));
        let willing = || all[1..].iter().filter(|it| it.state.is_active() && it.info.weight > 0);
        let able = || willing().filter(|it| it.format_level != Some(1));
        let rules = [
            cluster.has_takeover_candidate() == (willing().count() > 0),
            cluster.has_takeover_candidate_for(2) == (able().count() > 0),
            cluster.live_takeover_candidates(2) == able().filter(|it| it.state == Alive).count(),
            cluster.announces_build(node(1)) == all[1].build.is_some(),
            !cluster.announces_build(node(3)),
        ];
        require(!rules.contains(&false), || format!("the rules of a view of {all:?}: {rules:?}"))?;
        check_shards(rng, &cluster, &all)?;
    }
    Ok(())
}

/// The table names the leaders and replicas, but the engines decide which tokens this node leads.
fn check_shards(rng: &mut Rng, cluster: &ClusterView, all: &[Member]) -> Checked {
    let mut shards = ShardTable::initial(3).expect("the count is valid").shards().to_vec();
    let (mut here, mut led) = (BTreeMap::<ShardId, ShardRole>::new(), Vec::new());
    for shard in &mut shards {
        let leader = rng.below(4) as u8;
        shard.replicas = (0..4).filter(|it| *it == leader || rng.chance(0.4)).map(node).collect();
        (shard.term, shard.epoch, shard.leader) = (1, Epoch(1), rng.chance(0.8).then_some(node(leader)));
        if rng.chance(0.7) {
            let (leads, serves) = pick(rng, &[(false, false), (true, false), (true, true)]);
            here.insert(shard.id, ShardRole { leads, serves, level: 1, raises_level: false });
            led.extend(leads.then_some((shard.start, shard.end)));
        }
    }
    let table = ShardTable::from_shards(shards.clone()).expect("the shards are valid");
    let routing = Routing::new(&table, Arc::new(Hosting::new([])));
    cluster.set_routes(Arc::new(Routes {
        routing,
        table,
        cut_off: BTreeSet::new(),
        detours: BTreeMap::new(),
    }));
    let shard = &shards[rng.below(3) as usize];
    let is_alive = |id: &NodeId| all.iter().any(|it| it.info.node_id == *id && it.state == Alive);
    let rules = [
        cluster.tokens_led(&here) == led,
        cluster.leads_any() == shards.iter().any(|it| it.leader == Some(node(0))),
        cluster.tokens_of(shard.id) == Some((shard.start, shard.end)),
        cluster.replicas_of(shard.id) == shard.replicas,
        cluster.others_are_alive(shard.id) == shard.replicas.iter().all(|id| *id == node(0) || is_alive(id)),
    ];
    require(!rules.contains(&false), || format!("the rules of a view of {shards:?} and {all:?}: {rules:?}"))
}
