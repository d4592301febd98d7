//! During a ramp, two builds with different methods share the actors of a type.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use gritmesh_actor::codec;
use gritmesh_core::worlds::{check_members_ahead, check_offers, with_unknown_leaders};
use gritmesh_core::{DEPLOYMENT_TENANT, DynamicCall, NodeOptions};
use gritmesh_runtime::FailureCode;

use super::bounds::{choices, finish};
use super::build_cluster::{BuildCluster, Defect, SOON, ask, call, call_of, host, share_of};
use super::build_lockers::{EXPIRING, RELEASING};
use super::repair_cluster::running;

const PERCENT: u8 = 50;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut cluster = BuildCluster::start(seed, 3, NodeOptions { shards: 1, ..NodeOptions::default() });
    // The shard stops moving.
    cluster.sim.advance(Duration::from_secs(3));
    let earlier = cluster.deploy(0, RELEASING.number, None);
    let (share, first) = (share_of(PERCENT), rng.below(1_000));
    let [inside, outside] = [true, false].map(|is_inside| {
        let id = (first..).map(|id| id.to_string()).find(|id| share.is_in_ramp(id) == is_inside);
        format!("locker/{}", id.expect("both shares have actors"))
    });
    let old_leader = host(&cluster.sim, &call_of(&inside, "put").address);
    if rng.chance(0.5) {
        let defect = Defect::Fails(FailureCode::BadArguments);
        cluster.loads.lock().defects.insert((old_leader, EXPIRING.number), defect);
    }
    let asked = (old_leader + 1 + rng.below(2) as u16) % 3;
    cluster.deploy(asked, EXPIRING.number, Some(PERCENT));
    cluster.sim.advance(Duration::from_secs(1));

    // Only the ramping build has this method. The first leader may be unable to load that build.
    cluster.answer::<()>(asked, &inside, "expire");

    let node = running(&cluster.sim, asked);
    cluster.expect_soon("the methods of a ramping build have metrics of their own", |_| {
        node.metrics_text().contains("actor_type=\"locker\",method=\"expire\"")
    });
    check_offers(&node, "locker", "expire");
    cluster.agree();
    check_members_ahead(&node, running(&cluster.sim, old_leader).info().node_id);

    // A node that knows no leader cannot tell whether its tables are current.
    let deployments = node.deployments();
    let refused = with_unknown_leaders(&node, || {
        deployments.call(&earlier.build_id, call_of(&inside, "releases")).now_or_never()
    });
    let code = refused.and_then(Result::err).map(|failure| failure.code);
    assert_eq!(code, Some(FailureCode::NotDelivered), "a direct query on a node that knows no leader");

    // A direct query sees the step that has just been acknowledged.
    let query = call_of(&inside, "releases");
    let place = cluster.sim.node(asked).and_then(|node| node.locate(&query.address));
    let leads =
        place.and_then(|place| place.name[1..].parse().ok()).expect("a call has just found the leader");
    let answer = ask(&mut cluster.sim, leads, |node| async move {
        node.deployments().call(&earlier.build_id, query).await
    });
    assert_eq!(answer.map(|it| codec::decode::<u64>(&it).ok()), Ok(Some(1)), "a direct query after a step");

    for (locker, method) in [(&inside, "release"), (&outside, "expire")] {
        let code = call(&mut cluster.sim, asked, call_of(locker, method)).err().map(|failure| failure.code);
        assert_eq!(
            code,
            Some(FailureCode::UnknownMethod),
            "`{method}` of {locker}, which only the other build has"
        );
    }
    finish(&cluster.sim)?;
    wait_for_ramping_build(seed, first)
}

/// The leader has the current build, but still fetches the ramping one. Calls in the share of the ramp wait for it.
fn wait_for_ramping_build(seed: u64, first: u64) -> Result<(), String> {
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    options.limits.deployments.stragglers = Duration::from_millis(100);
    // The leader does not give the bundle up.
    options.limits.deployments.fetches = 1_000;
    // A waiting call needs a new permit for each attempt.
    options.limits.builds.looking = 4;
    let mut cluster = BuildCluster::start(seed, 3, options);
    cluster.deploy(0, 1, None);
    assert_eq!(cluster.run(0, "a"), 1, "the build that runs a cart");
    let leads = host(&cluster.sim, &call_of("cart/a", "run").address);
    // Uploads take all permits that the node has for transfers.
    let objects = cluster.sim.node(leads).expect("all nodes run").objects(DEPLOYMENT_TENANT);
    let objects = objects.expect("the tenant is valid");
    let uploads: Vec<_> = std::iter::from_fn(|| objects.upload().ok()).take(1000).collect();
    let other = (leads + 1) % 3;
    cluster.deploy(other, 2, Some(PERCENT));
    let share = share_of(PERCENT);
    let cart = (first..).map(|id| id.to_string()).find(|id| share.is_in_ramp(id));
    let cart = cart.expect("the share has actors");
    for through in [leads, other] {
        let timeout = Some(Duration::from_millis(600));
        let run = DynamicCall { timeout, ..call_of(&format!("cart/{cart}"), "run") };
        if let Ok(answer) = call(&mut cluster.sim, through, run) {
            let (_, build) = codec::decode::<(u64, u64)>(&answer).expect("the answer has two numbers");
            assert_eq!(build, 2, "the build that runs a cart in a ramp while its leader lacks the bundle");
        }
    }
    let awaited = cluster.sim.node(leads).expect("all nodes run").readiness().waits_for;
    assert!(
        !awaited.iter().any(|it| it.contains("deploy")),
        "a deployment makes a node unready: {awaited:?}"
    );
    let node = running(&cluster.sim, leads);
    let patient = DynamicCall { timeout: Some(SOON), ..call_of(&format!("cart/{cart}"), "run") };
    let mut waiting = pin!(node.call_dynamic(patient));
    let mut outcome = waiting.as_mut().now_or_never();
    cluster.sim.advance(Duration::from_millis(500));
    drop(uploads);
    outcome = outcome.or_else(|| cluster.sim.block_on(waiting).ok());
    assert!(matches!(outcome, Some(Ok(_))), "a call that has time to wait for its build gets {outcome:?}");
    assert_eq!(cluster.run(other, &cart), 2, "the build that runs a cart in a ramp");
    finish(&cluster.sim)
}
