//! Nodes start, die and lose each other. At each moment, a node tells the truth about whether it can receive work.

mod stopping;
mod subscribers;

use std::time::Duration;

use gritmesh_core::{Node, NodeOptions, ShardState};
use gritmesh_runtime::{DialError, LossReason, NetworkEvent, NetworkHandler};

use self::subscribers::Subscribers;
use super::bounds::{choices, finish};
use super::worker_cluster::{PATIENCE, SECOND};
use crate::cluster::Sim;
use crate::world::NodeIndex;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = NodeOptions { shards: 4, ..NodeOptions::default() };
    options.limits.membership.remembered = 5 * SECOND;
    let mut sim = Sim::new(seed).nodes(4).node_options(options).launch();
    let mut subscribers = Subscribers::default();
    start_without_founder(&mut sim, &mut subscribers);
    let mut nodes = [0, 1, 2, 3];
    rng.shuffle(&mut nodes);
    replace_leader(&mut sim, nodes[0]);
    subscribers.follow(&sim);
    if rng.chance(0.5) {
        cut_pair(&mut sim, nodes[1], nodes[2]);
    }
    split(&mut sim, nodes, 1 + rng.below(3).min(1) as usize);
    drain(&mut sim, [nodes[2], nodes[3]]);
    // One of these nodes drains, and the other does not.
    for node in [nodes[0], nodes[3]] {
        stopping::announce_stop(&mut sim, &mut rng, node);
    }
    subscribers.follow(&sim);
    lack_resources(&mut sim, nodes[2], nodes[3]);
    finish(&sim)
}

fn mentions(texts: &[String], part: &str) -> bool {
    texts.iter().any(|text| text.contains(part))
}

/// Compares the readiness of a node with the members and the shards that it shows.
fn check(node: &Node) {
    let (readiness, shards, view) = (node.readiness(), node.shard_statuses(), node.view());
    let (total, active) = (shards.len(), view.active().count());
    let is_up = |name: &&String| view.active().any(|(_, member)| member.info.name == **name);
    let leaderless = shards.iter().filter(|shard| shard.leader.is_none()).count();
    let known = shards.iter().map(|shard| &shard.replicas).filter(|replicas| !replicas.is_empty());
    let cut_off =
        known.filter(|replicas| 2 * replicas.iter().filter(is_up).count() <= replicas.len()).count();
    let accepting = view.active().filter(|(_, member)| member.info.weight > 0).count();
    let sole = shards.iter().filter(|shard| shard.replicas.len() == 1).count();
    let waits = |part: &str| mentions(&readiness.waits_for, part);
    let notes = |part: &str| mentions(&readiness.notes, part);
    let rules = [
        ("is ready if it waits for nothing", readiness.ready == readiness.waits_for.is_empty()),
        ("gives the same answer to a quick check", readiness.ready == node.is_ready()),
        ("waits for a cluster", waits("a cluster:") == node.cluster().is_none()),
        ("waits for the shard table", waits("the shard table") == (total == 0)),
        ("waits for leaders", waits(&format!("leaders of {leaderless} of {total} ")) == (leaderless > 0)),
        ("waits for majorities", waits(&format!("replicas of {cut_off} of {total} ")) == (cut_off > 0)),
        ("waits for the end of its drain", waits("the node is draining") == node.is_winding_down()),
        ("warns that it is alone", notes("is alone") == (total > 0 && active == 1)),
        ("warns of only two nodes", notes("only two nodes") == (total > 0 && active == 2)),
        (
            "warns of sole voters",
            notes(&format!("{sole} of {total} shards have")) == (sole > 0 && active > 1),
        ),
        ("warns of drained nodes", notes("accept no shards") == (total > 0 && active > 2 && accepting < 3)),
    ];
    for (rule, holds) in rules {
        let name = &node.info().name;
        assert!(
            holds,
            "{name} breaks the rule that a node {rule}: {readiness:?}, {active} nodes, {shards:?}"
        );
    }
}

/// The reports about the cluster, the node and the shards agree with each other, the members and the replicas.
fn check_reports(node: &Node) {
    let (status, report, shards) = (node.cluster_status(), node.report(), node.shard_statuses());
    let (view, replicas) = (node.view(), node.replicas());
    let id_of =
        |name: &String| view.active().find(|(_, it)| it.info.name == *name).map(|(id, _)| id.to_string());
    for shard in &shards {
        let down = shard.replicas.iter().filter(|name| id_of(name).is_none());
        assert!(
            down.eq(&shard.down) && shard.leader.as_ref().and_then(id_of) == shard.leader_id,
            "{shard:?}"
        );
        let own = replicas.iter().find(|it| it.shard.0 == shard.shard);
        let serves = own.is_some_and(|it| it.serving == "serves");
        let is_right = match shard.state {
            ShardState::Serving => serves,
            ShardState::Changing => own.is_some() && !serves,
            ShardState::Remote => shard.leader.is_some() && shard.moving.is_none() && !serves,
            ShardState::Leaderless => shard.leader.is_none() && !serves,
            ShardState::Damaged => own.is_none(),
        };
        assert!(is_right, "{shard:?} has the replica {own:?}");
    }
    let led = shards.iter().filter(|it| it.leader.is_some()).count();
    assert_eq!(
        (status.shards, status.shards_led, node.shards_without_leader(), status.members.len()),
        (shards.len(), led, shards.len() - led, view.members.len()),
        "{status:?}"
    );
    for (shown, (id, member)) in status.members.iter().zip(&view.members) {
        let (info, is_me) = (&member.info, *id == node.info().node_id);
        assert_eq!(
            (
                &shown.name,
                shown.state.as_str(),
                shown.incarnation,
                shown.weight,
                shown.this_node,
                shown.drain
            ),
            (
                &info.name,
                member.state.as_str(),
                info.incarnation.0,
                info.weight,
                is_me,
                report.drain().filter(|_| is_me)
            ),
        );
        let leads = shards.iter().filter(|it| it.leader_id.as_ref() == Some(&shown.node_id)).count();
        assert!(!member.state.is_active() || shown.shards == leads, "{shown:?} leads {leads} shards");
    }
    let own = shards.iter().filter(|it| {
        it.leader_id.as_ref() == Some(&report.node_id)
            || matches!(it.state, ShardState::Serving | ShardState::Changing)
    });
    let others = status.members.iter().filter(|it| !it.this_node && it.state == "alive" && it.weight > 0);
    let counts = [report.shards_led, report.replicas, report.takeover_candidates].map(|it| it as usize);
    assert_eq!(counts, [own.count(), replicas.len(), others.count()], "{report:?}");
    assert_eq!((report.draining, &report.readiness), (node.is_winding_down(), &status.readiness));
    assert!(!report.drained || (report.draining && counts[..2] == [0, 0]), "{report:?}");
}

/// Lets time pass until a condition holds, and checks all nodes after each step.
fn watch(sim: &mut Sim, step: Duration, what: &str, holds: impl Fn(&Sim) -> bool) {
    let (end, mut turn) = (sim.now() + PATIENCE, 0_u16);
    while !holds(sim) {
        assert!(sim.now() < end, "this does not happen within {PATIENCE:?}: {what}");
        sim.advance(step);
        sim.running().for_each(|(_, node)| check(node));
        // The reports are costly, so the nodes take turns.
        turn = (turn + 1) % 4;
        if let Some(node) = sim.node(turn) {
            check_reports(node);
        }
    }
}

/// The number of shards that `leader` leads, as far as a node knows.
fn led_by(node: &Node, leader: u16) -> usize {
    let name = Some(format!("n{leader}"));
    node.shard_statuses().iter().filter(|shard| shard.leader == name).count()
}

/// Waits until each node knows that each node leads one shard.
fn await_balance(sim: &mut Sim, what: &str) {
    watch(sim, SECOND / 10, what, |sim| {
        sim.is_ready() && sim.running().all(|(_, node)| (0..4).all(|leader| led_by(node, leader) == 1))
    });
}

/// No node is ready before the first seed node has founded the cluster. Early subscribers miss no member.
fn start_without_founder(sim: &mut Sim, subscribers: &mut Subscribers) {
    sim.crash(0);
    sim.advance(SECOND);
    assert!(sim.running().all(|(_, node)| !node.is_ready()), "a node without a cluster is ready");
    subscribers.follow(sim);
    sim.restart(0);
    await_balance(sim, "a cluster forms");
    subscribers.follow(sim);
}

/// The others take over the shard of a dead node. After its restart, the node is not ready before it leads again.
fn replace_leader(sim: &mut Sim, victim: u16) {
    sim.crash(victim);
    watch(sim, SECOND / 50, "the others replace a leader", |sim| {
        sim.running().all(|(_, it)| it.is_ready() && it.view().active().count() == 3)
    });
    sim.restart(victim);
    watch(sim, SECOND / 50, "a node restarts", |sim| sim.node(victim).is_some_and(|node| node.is_ready()));
    let node = sim.node(victim).expect("the node runs");
    let is_early = node.view().active().count() == 4 && led_by(node, victim) == 0;
    assert!(!is_early, "a node is ready without its share: {:?}", node.shard_statuses());
    await_balance(sim, "a restarted node gets its share");
}

/// A node tells the operator which peer it reaches only through others, until the link works again.
fn cut_pair(sim: &mut Sim, one: u16, other: u16) {
    let note = format!("n{other} does not answer");
    let is_noted = |sim: &Sim| sim.node(one).is_some_and(|node| mentions(&node.readiness().notes, &note));
    sim.world_mut().cut_pair(NodeIndex(one), NodeIndex(other), false);
    watch(sim, SECOND / 10, "a node notes a detour", is_noted);
    sim.world_mut().mend_pair(NodeIndex(one), NodeIndex(other));
    watch(sim, SECOND / 10, "the note of a detour ends", |sim| !is_noted(sim) && sim.is_ready());
}

/// The sides of a partition forget each other. Then only the seed addresses lead them together again.
fn split(sim: &mut Sim, nodes: [u16; 4], first_size: usize) {
    let sides = [&nodes[..first_size], &nodes[first_size..]];
    sim.partition(&sides);
    watch(sim, SECOND / 5, "the sides of a partition forget each other", |sim| {
        let knows = |node: u16| sim.node(node).map(|node| node.view().members.len());
        sides.iter().all(|side| side.iter().all(|node| knows(*node) == Some(side.len())))
    });
    // The old connections must time out.
    sim.advance(8 * SECOND);
    sim.heal();
    await_balance(sim, "the sides of a long partition find each other");
}

/// After a reset, dials that fail for lack of a local resource do not prove that the peer is dead.
fn lack_resources(sim: &mut Sim, one: u16, other: u16) {
    let node = sim.node(one).cloned().expect("the node runs");
    let peer = sim.node(other).expect("the node runs").info().clone();
    // Rumours from the partition must have ended. The cut keeps the real dials from ending.
    sim.advance(2 * SECOND);
    sim.world_mut().cut_pair(NodeIndex(one), NodeIndex(other), false);
    sim.advance(SECOND / 50);
    node.handle(NetworkEvent::Lost { peer: peer.node_id, reason: LossReason::Reset, unsent: Vec::new() });
    for _ in 0..3 {
        let error = DialError::Local { address: peer.peer_address, detail: "too many open files".into() };
        node.handle(NetworkEvent::DialFailed { address: peer.peer_address.to_string(), error });
        // The peer would soon refute a wrong verdict, so the view is read at once.
        sim.advance(Duration::from_micros(50));
        let is_active = node.view().active().any(|(id, _)| *id == peer.node_id);
        assert!(is_active, "n{one} cannot open a connection, and concludes that n{other} is down");
        sim.advance(SECOND / 6);
    }
}

/// Nodes that drain are not ready, and the others warn that too few nodes are left.
fn drain(sim: &mut Sim, nodes: [u16; 2]) {
    for number in nodes {
        let node = sim.node(number).cloned().expect("the node runs");
        let drained = sim.block_on(node.drain_node(node.info().node_id, false, 5 * SECOND));
        assert!(matches!(drained, Ok(Ok(()))), "a node refuses to drain");
    }
    watch(sim, SECOND / 10, "all nodes know of two drains", |sim| {
        sim.running().all(|(_, node)| mentions(&node.readiness().notes, "2 of 4 nodes accept no shards"))
    });
}
