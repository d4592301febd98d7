//! A confirmed pause stops a type, a method or an actor on all nodes, also if actors are busy. No work is lost by it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::FutureExt;
use futures::future::{join, join_all};
use gritmesh_actor::{CallError, Context, actor, handlers};
use gritmesh_core::admin::ActorCommand;
use gritmesh_core::{NodeOptions, StuckKind, StuckQuery};
use gritmesh_runtime::ActorAddress;
use serde::{Deserialize, Serialize};

use super::bounds::{choices, finish};
use super::build_cluster::leader;
use super::worker::Worker;
use super::worker_cluster::{SECOND, WorkerCluster, address, ids};
use crate::cluster::Sim;
use crate::world::NodeIndex;

/// What is paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    Type,
    /// The methods `add` and `add_many`.
    Methods,
    /// Each worker by itself.
    Actors,
}

/// A durable actor that counts its deactivations in a resource.
#[actor(idle_after = "2s", crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Sentry {
    rounds: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Sentry {
    async fn patrol(&mut self) {
        self.rounds += 1;
    }

    async fn deactivate(&mut self, ctx: &mut Context<'_>) {
        ctx.resource::<AtomicU64>().expect("the drill provides a count").fetch_add(1, Ordering::Relaxed);
    }
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let options = NodeOptions { shards: 2 + rng.below(3) as u32, ..NodeOptions::default() };
    let mut cluster = WorkerCluster::start(seed, rng, 3, options);
    let node = cluster.any_node();
    for (actor_type, method) in [("nobody", None), ("worker", Some("missing")), ("gritmesh.catalog", None)] {
        let refused = cluster.wait("a pause", node.pause_type(actor_type, method, "a drill"));
        assert!(refused.is_err(), "the pause of {actor_type} and {method:?} is accepted");
    }
    let mut scopes = [Scope::Type, Scope::Methods, Scope::Actors];
    cluster.rng.shuffle(&mut scopes);
    for scope in &scopes[..2] {
        pause_and_resume(&mut cluster, *scope);
    }
    pause_writing_actor(&mut cluster);
    interrupt_command(&mut cluster);
    lose_command(&mut cluster, true);
    if cluster.rng.chance(0.5) {
        lose_command(&mut cluster, false);
    }
    finish(&cluster.sim)?;
    pause_without_deactivation(seed, cluster.rng.chance(0.5))
}

/// A pause of an actor or its type also stops the code that runs when the actor leaves memory.
fn pause_without_deactivation(seed: u64, pauses_type: bool) -> Result<(), String> {
    let (count, options) = (Arc::new(AtomicU64::new(0)), NodeOptions { shards: 1, ..NodeOptions::default() });
    let builder = Sim::new(seed).nodes(1).node_options(options).provide(Arc::clone(&count));
    let mut sim = builder.register::<Sentry>().start();
    let node = sim.node(0).cloned().expect("the node runs");
    let sentry = node.actor::<Sentry>("s");
    assert_eq!(sim.block_on(async { sentry.patrol().await }).ok(), Some(Ok(())));
    let has_left = sim.run_until(60 * SECOND, |_| count.load(Ordering::Relaxed) == 1);
    assert!(has_left, "an idle actor does not run its deactivation");
    let paused = sim.block_on(async {
        sentry.patrol().await.expect("a healthy node answers");
        if pauses_type {
            return node.pause_type("sentry", None, "a drill").await;
        }
        let actor = ActorAddress::new("sentry", "s").expect("the id is valid");
        node.administer(&actor, ActorCommand::Pause { reason: "a drill".to_owned() }).await
    });
    assert_eq!(paused.ok(), Some(Ok(())), "a pause");
    sim.advance(5 * SECOND);
    assert_eq!(
        count.load(Ordering::Relaxed),
        1,
        "the deactivations after a pause (of the type: {pauses_type})"
    );
    finish(&sim)
}

/// An actor always has steps that are not on the disk yet, because its calls overlap. It can still be paused.
fn pause_writing_actor(cluster: &mut WorkerCluster) {
    cluster.add("hot");
    let writers = (0..12).map(|number| {
        let worker = cluster.node(number % 3).actor::<Worker>("hot");
        cluster.spawn(number % 3, async move { while worker.add(0).await.is_ok() {} })
    });
    let writers: Vec<_> = writers.collect();
    cluster.sim.advance(SECOND / 20);
    let (node, hot) = (cluster.any_node(), address("hot"));
    let pause = ActorCommand::Pause { reason: "a drill".to_owned() };
    cluster.succeed("the pause of an actor that keeps writing", node.administer(&hot, pause));
    cluster.wait("the writers of a paused actor", join_all(writers));
    cluster.set_paused("hot", false);
}

/// An operator stops waiting for a command. The next command still runs after it, so no late call of the first one can
/// undo the second one.
fn interrupt_command(cluster: &mut WorkerCluster) {
    let node = cluster.node(0);
    let interrupted = node.pause_type("worker", None, "a drill").now_or_never();
    assert!(interrupted.is_none(), "a pause ends before its shards have answered");
    let was_paused = cluster.succeed("a resumption", node.resume_type("worker", None));
    assert!(was_paused, "a command has not waited for the end of an interrupted one");
}

/// A leader fails with the command that pauses or resumes its shard. The operator repeats the command only if it has
/// failed. After that, it holds in all shards.
fn lose_command(cluster: &mut WorkerCluster, pauses: bool) {
    let (workers, first) = (ids("lost", 12), leader(&cluster.sim, 0));
    let mut hosts = workers.iter().map(|id| cluster.host(&address(id)));
    let failing = hosts.find(|host| Some(*host) != first).unwrap_or(0);
    let node = cluster.node((failing + 1) % 3);
    let change = async || match pauses {
        true => node.pause_type("worker", None, "a drill").await,
        false => node.resume_type("worker", None).await.map(drop),
    };
    cluster.sim.world_mut().stall(NodeIndex(failing));
    let outcome = cluster.wait("a command while a leader fails", change());
    cluster.restart(failing);
    if outcome.is_err() {
        cluster.eventually("a repeated command succeeds", |cluster| cluster.wait("a command", change()));
    }
    for id in &workers {
        cluster.eventually("a worker answers", |cluster| {
            let worker = cluster.worker(id);
            let is_paused = match cluster.wait("a query", async { worker.total().await }) {
                Ok(_) => false,
                Err(CallError::Paused { .. }) => true,
                Err(other) => return Err(other),
            };
            assert_eq!(is_paused, pauses, "whether {id} is paused; the first command got {outcome:?}");
            Ok(())
        });
    }
}

fn pause_and_resume(cluster: &mut WorkerCluster, scope: Scope) {
    let workers = ids(&format!("{scope:?}"), 5);
    for id in &workers {
        cluster.add(id);
    }
    let (reminded, receiver) = (cluster.worker(&workers[0]), &workers[1]);
    cluster.succeed("a new reminder", async { reminded.add_later("later".to_owned(), 1_500).await });
    let busy = &workers[2..];
    keep_busy(cluster, busy);
    // This call waits in the mailbox when the pause begins.
    let through = cluster.any_number();
    let worker = cluster.node(through).actor::<Worker>(&busy[0]);
    let queued = cluster.spawn(through, async move { worker.add(0).await });
    pause(cluster, scope, &workers);
    let runs = cluster.journal.all_runs();
    expect_paused(cluster, scope, &workers);
    let queued = cluster.succeed("a queued call", queued);
    assert!(matches!(queued, Err(CallError::Paused { .. })), "{scope:?}: a queued call gets {queued:?}");
    if scope != Scope::Type {
        cluster.forward("sender", receiver);
    }
    cluster.sim.advance(SECOND);
    if cluster.rng.chance(0.4) {
        let node = cluster.any_number();
        cluster.restart(node);
        expect_paused(cluster, scope, &workers);
    }
    assert_eq!(listed(cluster), expected_list(scope, &workers), "the list of pauses");
    assert_eq!(cluster.journal.all_runs(), runs, "{scope:?}: a paused handler has run");
    if scope == Scope::Methods {
        keep_busy(cluster, busy);
    }
    resume(cluster, scope, &workers);
    for id in busy {
        assert_eq!(cluster.add(id), 2, "{scope:?}: the count of {id} after its pause");
    }
    cluster.expect_total("a reminder fires after a pause", &workers[0], 2);
    cluster.expect_total("a message arrives after a pause", receiver, 1 + u64::from(scope != Scope::Type));
    cluster.eventually("no pause is listed after the resumption", |cluster| {
        let listed = listed(cluster);
        listed.is_empty().then_some(()).ok_or(listed)
    });
}

/// Begins turns that last longer than a command.
fn keep_busy(cluster: &mut WorkerCluster, workers: &[String]) {
    for id in workers {
        let (worker, millis) = (cluster.worker(id), 800 + cluster.rng.below(200));
        worker.nap(millis).send().expect("the mailbox has room");
    }
    cluster.sim.advance(SECOND / 10);
}

fn pause(cluster: &mut WorkerCluster, scope: Scope, workers: &[String]) {
    let node = cluster.any_node();
    // An operator need not give a reason.
    let reason = if cluster.rng.chance(0.5) { "a drill" } else { "" };
    match scope {
        Scope::Type => {
            // The pause of a method must not outlast the resumption of its type.
            cluster.succeed("the pause of a method", node.pause_type("worker", Some("add"), "a drill"));
            cluster.succeed("the pause of a type", node.pause_type("worker", None, reason));
        }
        Scope::Methods => {
            let both = join(
                node.pause_type("worker", Some("add"), "a drill"),
                node.pause_type("worker", Some("add_many"), reason),
            );
            assert_eq!(cluster.wait("two pauses at once", both), (Ok(()), Ok(())));
        }
        Scope::Actors => workers.iter().for_each(|id| cluster.set_paused(id, true)),
    }
}

fn resume(cluster: &mut WorkerCluster, scope: Scope, workers: &[String]) {
    let node = cluster.any_node();
    match scope {
        Scope::Type => {
            let refused = cluster.wait("a resumption", node.resume_type("worker", Some("add")));
            assert!(refused.is_err(), "a method is resumed although its type is paused");
            assert!(cluster.succeed("a resumption", node.resume_type("worker", None)), "the type was paused");
        }
        Scope::Methods => {
            for method in ["add_many", "add"] {
                assert!(
                    cluster.succeed("a resumption", node.resume_type("worker", Some(method))),
                    "{method} was paused"
                );
            }
        }
        Scope::Actors => workers.iter().for_each(|id| cluster.set_paused(id, false)),
    }
    assert!(
        !cluster.succeed("a resumption", node.resume_type("worker", None)),
        "nothing was paused any longer"
    );
}

/// Calls are refused. Queries run only if their method is not affected.
fn expect_paused(cluster: &mut WorkerCluster, scope: Scope, workers: &[String]) {
    for id in workers {
        let worker = cluster.worker(id);
        let answers = cluster.wait("paused calls", async { [worker.add(0).await, worker.add_many().await] });
        let are_paused = answers.iter().all(|answer| matches!(answer, Err(CallError::Paused { .. })));
        assert!(are_paused, "{scope:?}: {id} answers {answers:?} although it is paused");
        let total = cluster.wait("a query", async { worker.total().await });
        let is_right = if scope == Scope::Methods {
            total == Ok(1)
        } else {
            matches!(total, Err(CallError::Paused { .. }))
        };
        assert!(is_right, "{scope:?}: {id} answers {total:?} to a query");
    }
}

/// The paused actors or types with their methods, as all nodes list them.
fn listed(cluster: &mut WorkerCluster) -> Vec<(String, Option<String>)> {
    let (asker, query) =
        (cluster.any_node(), StuckQuery { kind: Some(StuckKind::Paused), ..StuckQuery::default() });
    let mut found = Vec::new();
    for node in cluster.running() {
        let id = cluster.node(node).info().node_id;
        let page = cluster.succeed("a list of pauses", asker.stuck_of(id, &query, 100, 5 * SECOND));
        found.extend(page.stuck.into_iter().map(|paused| (paused.actor, paused.method)));
    }
    found.sort();
    found
}

fn expected_list(scope: Scope, workers: &[String]) -> Vec<(String, Option<String>)> {
    let of_type = |method: Option<&str>| ("worker".to_owned(), method.map(str::to_owned));
    match scope {
        Scope::Type => vec![of_type(None), of_type(Some("add"))],
        Scope::Methods => vec![of_type(Some("add")), of_type(Some("add_many"))],
        Scope::Actors => workers.iter().map(|id| (format!("worker/{id}"), None)).collect(),
    }
}
