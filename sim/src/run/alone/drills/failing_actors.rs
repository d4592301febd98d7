//! Actors with faulty code do limited harm, and operators and the application learn of each of them.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{CallError, Consequence, Context, FailedMessage, Registry, actor, codec, handlers};
use gritmesh_core::{NodeOptions, StuckKind, StuckQuery};
use gritmesh_runtime::{ActorAddress, DiskSpace, FailureCode};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::bounds::{choices, finish};
use super::letter_cluster::call_of;
use super::repair_cluster::metric;
use super::worker_cluster::{SECOND, WorkerCluster, ids};
use crate::cluster::Sim;
use crate::world::NodeIndex;

/// More actors than a chain of calls may have.
const LEVELS: u64 = 80;

/// A clerk of a build that no node hosts.
#[actor(name = "clerk", crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct OtherClerk {
    orders: u64,
}

#[handlers(crate = gritmesh_actor)]
impl OtherClerk {
    fn archive(&mut self) {
        self.orders += 1;
    }
}

/// An actor with a handler that always panics, and a query that calls itself.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Clerk {
    orders: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Clerk {
    fn order(&mut self, to: String, ctx: &mut Context<'_>) -> Result<(), CallError> {
        self.orders += 1;
        ctx.actor::<Self>(&to).stumble().send()
    }

    fn stumble(&mut self) {
        // Unlike `panic!`, this prints nothing.
        resume_unwind(Box::new("a planned panic"));
    }

    /// Calls the clerks of `path` from its end. The last call has a method of another build. Returns its failure.
    async fn refer(&mut self, path: Vec<String>, ctx: &mut Context<'_>) -> Option<String> {
        let (next, rest) = path.split_last()?;
        if rest.is_empty() {
            let answer = ctx.actor::<OtherClerk>(next).archive().await;
            return answer.err().map(|error| error.code().as_str().to_owned());
        }
        ctx.actor::<Self>(next).refer(rest.to_vec()).await.ok()?
    }

    /// Asks `left` further clerks. Returns how many were left when a call failed, with the code of the failure.
    #[query]
    async fn descend(&self, left: u64, ctx: &mut Context<'_>) -> (u64, String) {
        if left == 0 {
            return (0, String::new());
        }
        let next = ctx.actor::<Self>(&format!("level{left}"));
        match next.descend(left - 1).await {
            Ok(end) => end,
            Err(error) => (left, error.code().as_str().to_owned()),
        }
    }
}

/// Declares a build of the actor type `safe`. The builds differ in the type of a field, but not in their version.
macro_rules! safe {
    ($module:ident, $content:ty, $value:expr) => {
        mod $module {
            use gritmesh_actor::{actor, handlers};
            use serde::{Deserialize, Serialize};

            #[actor(name = "safe", crate = gritmesh_actor)]
            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Safe {
                content: $content,
            }

            #[handlers(crate = gritmesh_actor)]
            impl Safe {
                fn fill(&mut self) {
                    self.content = $value;
                }
            }
        }
    };
}

safe!(old, String, "gold".to_owned());
safe!(new, u64, 7);

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = NodeOptions { shards: 1 + rng.below(2) as u32, ..NodeOptions::default() };
    options.limits.shard.backoff.min = Duration::from_millis(10);
    options.limits.shard.backoff.max = Duration::from_millis(50);
    let reports = Arc::new(Mutex::new(Vec::<FailedMessage>::new()));
    let (mut types, kept) = (Registry::new().with::<Clerk>(), Arc::clone(&reports));
    types.on_failed_message(move |message| {
        let is_retry = message.consequence == Consequence::Retry;
        kept.lock().push(message);
        // A panic of the application's function does not end the reports, whether before or in its future.
        if kept.lock().len() == 1 {
            resume_unwind(Box::new("a planned panic"));
        }
        async move {
            if is_retry {
                resume_unwind(Box::new("a planned panic"));
            }
        }
    });
    let builds = [Registry::new().with::<old::Safe>(), Registry::new().with::<new::Safe>()];
    // The handlers panic on purpose, so their panics are no findings.
    let builder = Sim::new(seed).nodes(1).node_options(options).handlers_watched(None);
    let sim = builder.types(types).builds(builds).start();
    let mut cluster = WorkerCluster { sim, rng, journal: Arc::default() };
    load_unfit_state(&mut cluster);
    recurse_in_queries(&mut cluster);
    keep_panicking(&mut cluster, &reports);
    finish(&cluster.sim)?;
    miss_method_in_chain(seed)
}

/// Waits until the node lists exactly these actors under `kind`, each with this code.
fn expect_listed(cluster: &mut WorkerCluster, kind: StuckKind, actors: &[ActorAddress], code: FailureCode) {
    let (node, query) = (cluster.node(0), StuckQuery { kind: Some(kind), ..StuckQuery::default() });
    let mut expected: Vec<_> = actors.iter().map(|it| (it.to_string(), code.as_str().to_owned())).collect();
    expected.sort();
    cluster.eventually(&format!("{expected:?} are listed as {kind:?}"), |cluster| {
        let page = cluster.wait("a list", node.stuck_of(node.info().node_id, &query, 100, 5 * SECOND));
        let page = page.map_err(|error| format!("{error:?}"))?;
        let mut found: Vec<_> = page.stuck.into_iter().map(|it| (it.actor, it.code)).collect();
        found.sort();
        if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

/// A build cannot decode a stored state. The actor refuses its calls, and is listed as unreadable.
fn load_unfit_state(cluster: &mut WorkerCluster) {
    let safe = ActorAddress::new("safe", "s").expect("the id is valid");
    let fill_until = |cluster: &mut WorkerCluster, expected: Option<FailureCode>| {
        cluster.eventually(&format!("a call ends with the failure {expected:?}"), |cluster| {
            let (node, call) = (cluster.node(0), call_of(&safe, "fill", codec::encode_no_arguments()));
            let code = cluster.wait("a call", node.call_keyed(call)).result.err().map(|it| it.code);
            if code == expected { Ok(()) } else { Err(code) }
        });
    };
    fill_until(cluster, None);
    cluster.sim.choose_build(0, 1);
    cluster.sim.restart(0);
    cluster.until("the node runs its new build", Sim::is_ready);
    let before = cluster.node(0).unix_time().0;
    fill_until(cluster, Some(FailureCode::UnfitState));
    expect_listed(cluster, StuckKind::Unreadable, std::slice::from_ref(&safe), FailureCode::UnfitState);
    let after = cluster.node(0).unix_time().0;
    cluster.sim.advance(3 * SECOND);
    fill_until(cluster, Some(FailureCode::UnfitState));
    expect_unreadable_since(cluster, before - 1_000, after + 1_000);
    let name = format!("gritmesh_not_runnable_total{{code=\"{}\"}}", FailureCode::UnfitState.as_str());
    assert!(metric(&cluster.sim, 0, &name) > 0, "an unreadable state is not counted");
}

/// An unreadable actor is listed with the time of its first failure, and a filter of age goes by that time.
fn expect_unreadable_since(cluster: &mut WorkerCluster, earliest_unix_ms: u64, latest_unix_ms: u64) {
    let node = cluster.node(0);
    let mut times = |until_unix_ms: Option<u64>| -> Vec<u64> {
        let query = StuckQuery { kind: Some(StuckKind::Unreadable), until_unix_ms, ..StuckQuery::default() };
        let page = cluster.succeed("a list", node.stuck_of(node.info().node_id, &query, 100, 5 * SECOND));
        page.stuck.iter().map(|it| it.since_unix_ms).collect()
    };
    let (found, expected) = (times(None), earliest_unix_ms..=latest_unix_ms);
    assert!(
        found.len() == 1 && expected.contains(&found[0]),
        "an actor is listed as unreadable since {found:?}, which is not in {expected:?}"
    );
    let listed = [found[0] - 1, found[0]].map(|until| times(Some(until)).len());
    assert_eq!(listed, [0, 1], "the unreadable actors just before the first failure, and at its time");
}

/// Queries of durable actors may form cycles, so only the limit of the chain ends their recursion.
fn recurse_in_queries(cluster: &mut WorkerCluster) {
    let first = cluster.node(0).actor::<Clerk>("first");
    cluster.eventually("a long chain of queries is refused", |cluster| {
        let end = cluster.wait("a chain of queries", async { first.descend(LEVELS).await });
        assert!(!matches!(end, Ok((0, _))), "a chain of {LEVELS} queries reaches its end");
        match end {
            Ok((left, code)) if left < LEVELS / 2 && code == FailureCode::Overloaded.as_str() => Ok(()),
            other => Err(other),
        }
    });
}

/// Several actors are paused at nearly the same time. The log has one line for them, but the application learns of all.
fn keep_panicking(cluster: &mut WorkerCluster, reports: &Mutex<Vec<FailedMessage>>) {
    let (chief, clerks) = (cluster.node(0).actor::<Clerk>("chief"), ids("clumsy", 2 + cluster.rng.below(2)));
    for id in &clerks {
        cluster.eventually("a message is sent", |cluster| {
            cluster.wait("a call of `order`", async { chief.order(id.clone()).await })
        });
    }
    refuse_pauses(cluster, reports);
    let clerks: Vec<ActorAddress> =
        clerks.iter().map(|id| ActorAddress::new("clerk", id).expect("the id is valid")).collect();
    expect_listed(cluster, StuckKind::Paused, &clerks, FailureCode::Paused);
    for clerk in &clerks {
        let is_its_pause = |report: &FailedMessage| {
            report.actor == *clerk && report.method == "stumble" && report.consequence == Consequence::Pause
        };
        cluster.until(&format!("the application learns of the pause of {clerk}"), |_| {
            reports.lock().iter().any(is_its_pause)
        });
    }
    for name in ["handler_panics_total", "pauses_total{actor_type=\"clerk\",method=\"stumble\"}"] {
        let counted = metric(&cluster.sim, 0, &format!("gritmesh_{name}"));
        assert!(counted >= clerks.len() as u64, "{name} is {counted} after the pauses of {clerks:?}");
    }
}

/// A full disk refuses the pauses of failing actors. Nobody is told of a pause that was not committed.
fn refuse_pauses(cluster: &mut WorkerCluster, reports: &Mutex<Vec<FailedMessage>>) {
    let space = |free_mib: u64| DiskSpace { free_bytes: free_mib << 20, reserve_bytes: 1 << 30 };
    cluster.sim.world_mut().set_disk_space(NodeIndex(0), space(900));
    // With the short backoff of this drill, a pause is due after four seconds.
    cluster.sim.advance(5 * SECOND);
    let pauses = reports.lock().iter().filter(|report| report.consequence == Consequence::Pause).count();
    assert_eq!(pauses, 0, "the pauses that are reported while the disk is full");
    cluster.sim.world_mut().set_disk_space(NodeIndex(0), space(100_000));
}

/// A call does not wait for another build if any actor of its chain keeps the shard from moving.
fn miss_method_in_chain(seed: u64) -> Result<(), String> {
    let mut options = NodeOptions { shards: 2, ..NodeOptions::default() };
    // A call that tries to wait is refused as overloaded.
    options.limits.builds.looking = 0;
    let sim = Sim::new(seed).nodes(1).node_options(options).register::<Clerk>().start();
    let mut cluster = WorkerCluster { sim, rng: choices(seed), journal: Arc::default() };
    let node = cluster.node(0);
    let shard_of = |id: &str| node.locate(&ActorAddress::new("clerk", id).ok()?).map(|place| place.shard);
    let (near, far): (Vec<String>, Vec<String>) =
        ids("link", 40).into_iter().partition(|id| shard_of(id) == Some(0));
    let first = node.actor::<Clerk>(&far[0]);
    cluster.eventually(
        "a call fails with its own error if its shard is in the middle of its chain",
        |cluster| {
            let path = vec![near[1].clone(), far[1].clone(), near[0].clone()];
            match cluster.wait("a chain of calls", async { first.refer(path).await }) {
                Ok(Some(code)) if code == FailureCode::UnknownMethod.as_str() => Ok(()),
                other => Err(other),
            }
        },
    );
    finish(&cluster.sim)
}
