//! What a turn leaves behind if it exceeds a limit or deletes its actor, and what queries see while a handler waits.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::join_all;
use gritmesh_actor::{CallError, Context, actor, codec, handlers};
use gritmesh_core::admin::ActorQuery;
use gritmesh_core::worlds::{evict_all_as_foreign, has_in_memory};
use gritmesh_core::{DynamicCall, LetterStatus, NodeOptions};
use gritmesh_runtime::{ActorAddress, FailureCode};
use serde::{Deserialize, Serialize};

use super::bounds::{choices, finish};
use super::letter_cluster::{call_of, encoded};
use super::repair_cluster::metric;
use super::worker::{Excess, Journal, Worker};
use super::worker_cluster::{SECOND, WorkerCluster, address};
use crate::cluster::Sim;

/// A durable actor that counts its deactivations in a resource. Unlike a worker, it stays in memory for minutes.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Lodger {
    nights: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Lodger {
    async fn stay(&mut self) {
        self.nights += 1;
    }

    async fn deactivate(&mut self, ctx: &mut Context<'_>) {
        ctx.resource::<AtomicU64>().expect("the drill provides a count").fetch_add(1, Ordering::Relaxed);
    }
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = NodeOptions { shards: 3, ..NodeOptions::default() };
    options.limits.actor.waiting_queries = 2 + rng.below(3) as u16;
    options.limits.actor.outstanding = [1, 3, 1_000][rng.below(3) as usize];
    let mut cluster = WorkerCluster::start(seed, rng, 3, options);
    exceed_limit(&mut cluster);
    send_with_large_answer(&mut cluster);
    send_with_large_error(&mut cluster);
    accept_recorded_refusal(&mut cluster);
    call_internal_method(&mut cluster);
    delete(&mut cluster);
    query_while_handler_waits(&mut cluster);
    if cluster.rng.chance(0.5) {
        query_former_leader(&mut cluster);
    } else {
        leave_during_own_query(&mut cluster);
    }
    finish(&cluster.sim)?;
    lose_leadership_with_idle_actor(seed)
}

/// A turn that exceeds a limit is undone, even if its handler ignores the error.
fn exceed_limit(cluster: &mut WorkerCluster) {
    cluster.add("greedy");
    let excess = [Excess::Messages, Excess::Reminders, Excess::State][cluster.rng.below(3) as usize];
    let worker = cluster.worker("greedy");
    let answer = cluster.wait("a call", async { worker.exceed(excess, "spared".to_owned()).await });
    assert_eq!(answer.map_err(|error| error.code()), Err(FailureCode::TooLarge), "{excess:?}");
    let refused = cluster.wait("a call", async { worker.hesitate(1).key("once").await });
    assert!(matches!(refused, Err(CallError::Failed(_))), "a refused call gets {refused:?}");
    let again = cluster.wait("a call", async { worker.hesitate(1).key("once").await });
    assert_eq!(again, refused, "the second answer to a refused call with a key");
    cluster.sim.advance(SECOND / 2);
    assert_eq!(cluster.add("greedy"), 2, "the count after turns that were undone: {excess:?}");
    cluster.expect_total("a turn that is undone sends nothing", "spared", 0);
}

/// A message from outside takes effect once, even if its answer fits into no step.
fn send_with_large_answer(cluster: &mut WorkerCluster) {
    let call = call_of(&address("verbose"), "add_verbosely", encoded(&(3_usize << 20,)));
    let message = DynamicCall { key: Some("once".to_owned()), ..call };
    let node = cluster.any_node();
    for _ in 0..2 {
        cluster.succeed("a message from outside", node.send_durably(message.clone(), SECOND / 10));
        cluster.sim.advance(SECOND);
        cluster.expect_total("a message with a large answer runs once", "verbose", 1);
    }
    expect_only_outcome(cluster, message, "took effect");
}

/// The refusal of a message from outside is recorded, even if its error fits into no step.
fn send_with_large_error(cluster: &mut WorkerCluster) {
    let bytes = 3_u64 << 20;
    let call = call_of(&address("verbose"), "refuse_verbosely", encoded(&(bytes,)));
    let message = DynamicCall { key: Some("refused".to_owned()), ..call };
    let (node, journal) = (cluster.any_node(), Arc::clone(&cluster.journal));
    cluster.succeed("a message from outside", node.send_durably(message.clone(), SECOND / 10));
    cluster.until("a message with a large error runs", |_| journal.runs(bytes) > 0);
    expect_only_outcome(cluster, message, "was refused");
}

/// A call with the key of a message learns the outcome, and that the answer was not kept.
fn expect_only_outcome(cluster: &mut WorkerCluster, call: DynamicCall, outcome: &str) {
    let node = cluster.any_node();
    let answer = cluster.wait("a call", node.call_dynamic(call)).map(drop).map_err(|it| (it.code, it.detail));
    let is_clear = matches!(&answer, Err((FailureCode::BadAnswer, detail)) if detail.contains(outcome));
    assert!(is_clear, "a call with the key of a message that {outcome} gets {answer:?}");
}

/// Only code in the cluster may call an internal method, whether or not the actor is in memory.
fn call_internal_method(cluster: &mut WorkerCluster) {
    for count in 1..=2 {
        let (method, arguments) = ("add_secretly".to_owned(), codec::encode_no_arguments());
        let call = DynamicCall {
            address: address("secret"),
            method,
            arguments,
            timeout: None,
            key: None,
            principal: None,
        };
        let node = cluster.any_node();
        node.send_dynamic(call.clone());
        let checked = cluster.wait("a check", node.check_dynamic(&call)).map_err(|failure| failure.code);
        let called =
            cluster.wait("a call", node.call_dynamic(call)).map(drop).map_err(|failure| failure.code);
        assert_eq!(
            [checked, called],
            [Err(FailureCode::UnknownMethod); 2],
            "an internal method from outside"
        );
        cluster.sim.advance(SECOND / 5);
        let worker = cluster.worker("secret");
        assert_eq!(cluster.succeed("an internal call", async { worker.add_secretly().await }), count);
    }
}

/// A deleted actor begins again with its default state and without reminders, also for calls that were queued.
fn delete(cluster: &mut WorkerCluster) {
    let worker = cluster.worker("deleted");
    cluster.add("deleted");
    cluster.succeed("a call of `store`", async { worker.store("old".to_owned()).await });
    cluster.succeed("a new reminder", async { worker.add_later("later".to_owned(), 1_000).await });
    let by_operator = cluster.rng.chance(0.5);
    if by_operator {
        let node = cluster.any_node();
        cluster.succeed("a deletion", node.delete(&address("deleted")));
    } else {
        worker.nap(200).send().expect("the mailbox has room");
        cluster.sim.advance(SECOND / 20);
        worker.retire("heir".to_owned()).send().expect("the mailbox has room");
        cluster.sim.advance(SECOND / 20);
    }
    assert_eq!(cluster.add("deleted"), 1, "the count after a deletion");
    assert_eq!(cluster.succeed("a query", async { worker.stored().await }), (String::new(), None));
    cluster.sim.advance(2 * SECOND);
    cluster.expect_total("no reminder fires after a deletion", "deleted", 1);
    cluster.expect_total("the last message of a deleted actor arrives", "heir", u64::from(!by_operator));
}

/// Queries see the state from before a waiting turn, and the new one after it. More queries may wait than run at once.
fn query_while_handler_waits(cluster: &mut WorkerCluster) {
    for before in 0..2 {
        let through = cluster.any_number();
        let worker = cluster.node(through).actor::<Worker>("slow");
        let adding = cluster.spawn(through, async move { worker.add_slowly(3_000).await });
        cluster.sim.advance(SECOND / 5);
        let worker = cluster.worker("slow");
        let worker = &worker;
        let late = cluster.wait("a query", async { worker.total_after(500).deadline(SECOND / 10).await });
        assert!(matches!(late, Err(CallError::NoAnswer { .. })), "a late query gets {late:?}");
        let queries = (0..6).map(|_| async move { worker.total_after(100).await });
        let totals = cluster.wait("queries of a busy actor", join_all(queries));
        assert_eq!(totals, vec![Ok(before); 6], "queries while a handler waits");
        cluster.succeed("a query that sends", async { worker.announce("listener".to_owned()).await });
        assert_eq!(cluster.succeed("a slow call", adding), Ok(before + 1));
        assert_eq!(cluster.succeed("a query", async { worker.total_after(10).await }), before + 1);
    }
    cluster.expect_total("the messages of queries arrive without faults", "listener", 2);
}

/// A leader that is cut off answers no query with its outdated state, although its handler still waits.
fn query_former_leader(cluster: &mut WorkerCluster) {
    let leader = cluster.host(&address("outdated"));
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let [old, new] = [leader, others[0]].map(|node| cluster.node(node).actor::<Worker>("outdated"));
    old.nap(50_000).send().expect("the mailbox has room");
    cluster.sim.advance(SECOND / 2);
    assert_eq!(cluster.succeed("a query", async { old.total().deadline(SECOND).await }), 0);
    cluster.sim.partition(&[&[leader], &others]);
    cluster.eventually("a new leader serves", |cluster| {
        cluster.wait("a call", async { new.add(0).key("new").deadline(SECOND).await }).map(drop)
    });
    let stale = cluster.wait("a query", async { old.total().deadline(SECOND).await });
    assert!(stale.is_err(), "a leader that is cut off answers {stale:?}");
    assert_eq!(cluster.succeed("a query", async { new.total().await }), 1);
}

/// A node leaves while its handler waits for another actor, which queries the first one.
fn leave_during_own_query(cluster: &mut WorkerCluster) {
    let leader = cluster.host(&address("asking"));
    let through = (leader + 1) % 3;
    let worker = cluster.node(through).actor::<Worker>("asking");
    let asking = cluster.spawn(through, async move { worker.add_and_ask("asked".to_owned()).await });
    cluster.sim.advance(SECOND / 10);
    cluster.sim.leave(leader);
    assert_eq!(
        cluster.succeed("a call during a hand-over", asking),
        Ok(Some(0)),
        "the query of a waiting actor"
    );
    cluster.until("a node leaves", |sim| sim.node(leader).is_none());
    cluster.expect_total("a turn during a hand-over counts", "asking", 1);
}

/// A message whose method accepts its errors makes no dead letter of a refusal that a call has recorded under its key.
fn accept_recorded_refusal(cluster: &mut WorkerCluster) {
    let (actor, node) = (address("accepting"), cluster.any_node());
    let call = call_of(&actor, "refuse_verbosely", encoded(&(77_u64,)));
    let call = DynamicCall { key: Some("accepted".to_owned()), ..call };
    cluster.succeed("a delayed message", node.send_durably(call.clone(), 2 * SECOND));
    let refused = cluster.wait("a call", node.call_dynamic(call)).map(drop).map_err(|it| it.code);
    assert_eq!(refused, Err(FailureCode::ActorError), "a call with the key of a waiting message");
    cluster.sim.advance(4 * SECOND);
    let letters: Vec<LetterStatus> =
        cluster.succeed("the letters", node.ask_about(&actor, ActorQuery::Letters, None));
    assert_eq!((letters.len(), cluster.journal.runs(77)), (0, 1), "letters and runs of an accepted refusal");
}

/// A node that loses a shard does not call `deactivate`, because another node may have made newer steps. The actor
/// must be idle: a turn would end with a refused commit, which drops the state even if the eviction does not.
fn lose_leadership_with_idle_actor(seed: u64) -> Result<(), String> {
    let (count, journal) = (Arc::new(AtomicU64::new(0)), Arc::new(Journal::default()));
    let builder = Sim::new(seed).nodes(3).node_options(NodeOptions { shards: 1, ..NodeOptions::default() });
    let builder = builder.provide(Arc::clone(&count)).provide(Arc::clone(&journal));
    let sim = builder.register::<Lodger>().register::<Worker>().start();
    let mut cluster = WorkerCluster { sim, rng: choices(seed), journal };
    // A hand-over does call `deactivate`, so the shard must have stopped moving.
    cluster.sim.advance(5 * SECOND);
    let idle = ActorAddress::new("lodger", "idle").expect("the id is valid");
    let leader = cluster.host(&idle);
    let node = cluster.node(leader);
    let (lodger, worker) = (node.actor::<Lodger>("idle"), node.actor::<Worker>("waking"));
    cluster.succeed("a call of `stay`", async { lodger.stay().await });
    // New routes come before the shard's eviction only if gossip is faster than the next leader, so this is forced.
    evict_all_as_foreign(&node);
    assert!(has_in_memory(&node, &idle), "new routes have closed a durable actor");
    let losses = |sim: &Sim| metric(sim, leader, "gritmesh_leaderships_lost_total");
    let before = losses(&cluster.sim);
    cluster.sim.partition(&[&[leader], &[(leader + 1) % 3, (leader + 2) % 3]]);
    // This step keeps the leader from hibernating, so it notices that it is cut off.
    let _adding = cluster.spawn(leader, async move { worker.add(0).await });
    cluster.until("a leader that is cut off steps down", |sim| losses(sim) > before);
    cluster.sim.advance(SECOND / 5);
    assert_eq!(count.load(Ordering::Relaxed), 0, "the runs of `deactivate` on a former leader");
    assert!(!has_in_memory(&node, &idle), "a former leader keeps a durable actor");
    finish(&cluster.sim)
}
