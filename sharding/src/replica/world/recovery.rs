//! The end of every run: the shard must work again after its faults.

use std::time::Duration;

use gritmesh_testkit::SimulatedWorld;

use super::World;

/// Ends all faults, and checks that the shard gets a leader and its replicas converge.
pub(super) fn recover(world: &mut World) {
    world.heal();
    world.rebalances = !world.plan.idles;
    // The limit covers the time without votes after a restart, the longest election timeout, and repeated
    // elections after split votes. With high latency, one of four elections has a split vote.
    let patience = Duration::from_secs(3) + 100 * world.plan.latency;
    let is_led = world.run_until(patience, World::is_led).is_some();
    world.timeline.demand(is_led, || "no leader after all faults have ended".into());
    if !world.rebalances {
        // Placement may send the new leader no request, so the leader must leave a joint configuration by itself.
        let is_joint = |world: &World| {
            world.leader().and_then(|at| world.replica(at)).is_none_or(|it| it.status().config.joint)
        };
        let has_left = world.run_until(2 * patience, |world| !is_joint(world)).is_some();
        world.timeline.demand(has_left, || "the configuration stays joint".into());
        world.rebalances = true;
    }
    world.plan.proposals = false;
    let is_settled = world.run_until(Duration::from_secs(20), World::is_settled).is_some();
    world.timeline.demand(is_settled, || "the replicas did not converge".into());
    world.check_end();
}
