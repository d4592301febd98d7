//! Calls keep their promises across nodes: their chains, callers, deadlines and keys, and what their failures say.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use gritmesh_actor::{CallError, Caller, Principal, actor, codec, handlers};
use gritmesh_core::admin::ActorQuery;
use gritmesh_core::{DynamicAnswer, DynamicCall, NodeOptions, PausedStatus};
use gritmesh_runtime::{ActorAddress, FailureCode};
use serde::{Deserialize, Serialize};

use super::bounds::{choices, finish};
use super::worker::{Attempts, MANY, Porter, Worker};
use super::worker_cluster::{SECOND, WorkerCluster, address, ids};
use crate::cluster::Sim;
use crate::world::NodeIndex;

/// A worker as the callers of another build know it. No node hosts this build.
#[actor(name = "worker", crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct OtherWorker {
    count: u64,
}

#[handlers(crate = gritmesh_actor)]
impl OtherWorker {
    fn add(&mut self, number: u64) -> Vec<String> {
        self.count += 1;
        vec![number.to_string()]
    }
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut options = NodeOptions { shards: 6, ..NodeOptions::default() };
    options.limits.actor.mailbox = 8;
    options.limits.actor.mailbox_bytes = 10_000;
    let mut cluster = WorkerCluster::start(seed, choices(seed), 3, options);
    for round in 0..2 {
        close_cycle(&mut cluster, round);
        retry_with_other_calls(&mut cluster, 100 + 2 * round);
        call_from_outside(&mut cluster, &format!("visited{round}"));
    }
    if cluster.rng.chance(0.5) {
        let hops = pass(&mut cluster, &ids("endless", 80), 20 * SECOND);
        let is_refused = hops.last().is_some_and(|(failure, _)| failure.starts_with("overloaded"));
        assert!(is_refused && hops.len() > 32, "a chain of 80 calls ends with {:?}", hops.last());
    }
    call_busy_actor(&mut cluster);
    call_busy_actor_with_loads(&mut cluster);
    call_stalled_node(&mut cluster);
    if cluster.rng.chance(0.5) {
        call_over_relay(&mut cluster);
    }
    call_with_other_build(&mut cluster);
    ask_without_majority(&mut cluster);
    finish(&cluster.sim)?;
    deliver_to_busy_actor(seed, cluster.rng.chance(0.5))
}

/// A message and a reminder keep their places in a mailbox for the timeout of deliveries, whatever that of calls is.
/// After it, a later call overtakes them, and they are delivered again.
fn deliver_to_busy_actor(seed: u64, is_patient: bool) -> Result<(), String> {
    let (short, long) = (SECOND, 30 * SECOND);
    let (delivery, call_timeout) = if is_patient { (long, short) } else { (short, long) };
    let mut options = NodeOptions { shards: 1, call_timeout, ..NodeOptions::default() };
    options.limits.calls.delivery = delivery;
    let mut cluster = WorkerCluster::start(seed, choices(seed), 1, options);
    let (worker, napper) = (cluster.worker("busy"), cluster.worker("busy"));
    let set = cluster.wait("the setting of a reminder", async { worker.add_later("soon".into(), 500).await });
    assert!(set.is_ok(), "a reminder is not set: {set:?}");
    drop(cluster.spawn(0, async move { napper.nap(4_000).deadline(long).await }));
    cluster.sim.advance(SECOND);
    cluster.forward("sender", "busy");
    cluster.sim.advance(SECOND / 5);
    let place = cluster.succeed("a call to a busy actor", async { worker.add(0).deadline(long).await });
    let expected = if is_patient { 3 } else { 1 };
    assert_eq!(place, expected, "the place of a call behind two deliveries with a timeout of {delivery:?}");
    cluster.expect_total("a call, a message and a reminder", "busy", 3);
    finish(&cluster.sim)
}

/// If two nodes cannot reach each other, their calls go through the third one, and keep all their properties.
fn call_over_relay(cluster: &mut WorkerCluster) {
    let has_detour = |sim: &Sim, node: u16| {
        let notes = sim.node(node).map(|node| node.readiness().notes).unwrap_or_default();
        notes.iter().any(|note| note.contains("does not answer this node"))
    };
    let (one, one_way) = (cluster.any_number(), cluster.rng.chance(0.5));
    let other = (one + 1) % 3;
    cluster.sim.world_mut().cut_pair(NodeIndex(one), NodeIndex(other), one_way);
    cluster.until("two nodes notice their cut", |sim| has_detour(sim, one) && has_detour(sim, other));
    cluster.sim.advance(SECOND);
    close_cycle(cluster, 3);
    retry_with_other_calls(cluster, 110);
    call_from_outside(cluster, "relayed");
    cluster.sim.heal();
    cluster.until("the detours end with the cut", |sim| (0..3).all(|node| !has_detour(sim, node)));
}

fn pass(cluster: &mut WorkerCluster, path: &[String], timeout: Duration) -> Vec<(String, Duration)> {
    let first = cluster.worker(&path[0]);
    cluster.succeed("a chain of calls", async { first.pass(path[1..].to_vec()).deadline(timeout).await })
}

/// Each actor of a chain sees its caller and the first deadline. A call to any actor of the chain is refused at once.
fn close_cycle(cluster: &mut WorkerCluster, round: u64) {
    let chain = ids(&format!("link{round}-"), 2 + cluster.rng.below(8));
    let again = if cluster.rng.chance(0.5) { 0 } else { cluster.rng.below(chain.len() as u64) as usize };
    let path = [&chain[..], &chain[again..=again]].concat();
    let timeout = Duration::from_secs(5 + cluster.rng.below(50));
    let hops = pass(cluster, &path, timeout);
    let cycle: Vec<String> = path[again..].iter().map(|id| address(id).to_string()).collect();
    let mut expected = vec![format!("{:?}", Caller::Node)];
    expected.extend(chain[..chain.len() - 1].iter().map(|id| format!("{:?}", Caller::Actor(address(id)))));
    expected.push(format!("deadlock: {}", cycle.join(" -> ")));
    let seen: Vec<String> = hops.iter().map(|(seen, _)| seen.clone()).collect();
    assert_eq!(seen, expected, "the callers and the end of a cycle");
    let is_inherited = hops.iter().all(|(_, left)| *left <= timeout + SECOND / 10);
    let is_kept = hops.iter().all(|(_, left)| *left + 2 * SECOND >= timeout.min(30 * SECOND));
    // Only the calls of handlers have the default timeout.
    let is_kept = is_kept && hops[0].1 + 2 * SECOND >= timeout;
    assert!(
        is_inherited && is_kept,
        "with a timeout of {timeout:?}, the handlers have this time left: {hops:?}"
    );
}

/// The n-th call to a method of an actor takes effect once, whatever else the attempts of a handler call. A call that
/// was refused runs again in the next attempt.
fn retry_with_other_calls(cluster: &mut WorkerCluster, number: u64) {
    let receivers = ids(&format!("called{number}-"), 2);
    let mut attempts = Attempts::new();
    let mut most = BTreeMap::<(String, bool), u64>::new();
    for _ in 0..2 + cluster.rng.below(2) {
        let mut calls = Vec::new();
        for receiver in &receivers {
            for many in [false, true] {
                let (call, times) = ((receiver.clone(), many), cluster.rng.below(3));
                calls.extend((0..times).map(|_| call.clone()));
                let known = most.entry(call).or_default();
                *known = times.max(*known);
            }
        }
        cluster.rng.shuffle(&mut calls);
        attempts.push(calls);
    }
    let (worker, by_reminder) = (cluster.worker(&format!("starter{number}")), cluster.rng.chance(0.5));
    let begin = async { worker.begin_attempts(number, attempts.clone(), by_reminder).await };
    cluster.succeed("the start of a retried handler", begin);
    cluster.expect_total(
        "a refused call runs again, and only that run counts",
        &format!("hesitant{number}"),
        1,
    );
    for receiver in receivers {
        let expected = most[&(receiver.clone(), false)] + MANY * most[&(receiver.clone(), true)];
        cluster.expect_total(&format!("the calls of the attempts {attempts:?}"), &receiver, expected);
    }
}

fn call_dynamic(
    cluster: &mut WorkerCluster,
    (id, method): (&str, &str),
    key: Option<&str>,
    principal: Option<Principal>,
) -> DynamicAnswer {
    let (method, arguments, key) = (method.to_owned(), codec::encode_no_arguments(), key.map(str::to_owned));
    let call = DynamicCall { address: address(id), method, arguments, timeout: None, key, principal };
    let node = cluster.any_node();
    cluster.wait("a call from outside", node.call_keyed(call))
}

/// A handler knows its client, and a key makes a call take effect once, through whichever node the call comes.
fn call_from_outside(cluster: &mut WorkerCluster, id: &str) {
    for principal in [None, "ann".parse::<Principal>().ok()] {
        let expected = format!("{:?}", principal.clone().map_or(Caller::Outside, Caller::Principal));
        let answer = call_dynamic(cluster, (id, "who_calls"), None, principal).result;
        let seen = answer.map(|bytes| codec::decode::<String>(&bytes).ok());
        assert_eq!(seen, Ok(Some(expected)), "the caller of a call from outside");
    }
    let first = call_dynamic(cluster, (id, "add_many"), Some("key"), None);
    assert!(first.result.is_ok() && !first.is_replayed, "the first call with a key gets {first:?}");
    if cluster.rng.chance(0.3) {
        // The actor leaves memory.
        cluster.sim.advance(3 * SECOND);
    }
    let second = call_dynamic(cluster, (id, "add_many"), Some("key"), None);
    assert_eq!(second, DynamicAnswer { is_replayed: true, ..first }, "the second call with a key");
    cluster.expect_total("two calls with one key", id, MANY);
    let unknown = call_dynamic(cluster, (id, "missing"), None, None).result.map_err(|it| it.code);
    assert_eq!(unknown, Err(FailureCode::UnknownMethod), "a call of a method that does not exist");
}

/// While a handler waits, queries run, queued calls end at their deadlines and never run, and the mailbox is bounded.
fn call_busy_actor(cluster: &mut WorkerCluster) {
    cluster.add("busy");
    let through = cluster.any_number();
    let worker = cluster.node(through).actor::<Worker>("busy");
    let napping = cluster.spawn(through, async move { worker.nap(3_000).await });
    cluster.sim.advance(SECOND / 5);
    let (worker, begun) = (cluster.worker("busy"), cluster.sim.now());
    assert_eq!(cluster.succeed("a query of a busy actor", async { worker.total().await }), 1);
    let late = cluster.wait("a call to a busy actor", async { worker.add(200).deadline(SECOND / 5).await });
    let took = cluster.sim.now() - begun;
    assert!(
        late.is_err() && took < SECOND,
        "a query and a call with a short deadline: {late:?} after {took:?}"
    );
    cluster.sim.advance(SECOND / 5);
    let worker = &worker;
    let calls = (201..221).map(|number| async move { (number, worker.add(number).await) });
    let answers = cluster.wait("calls to a busy actor", join_all(calls));
    let mut counts = Vec::new();
    for (number, answer) in &answers {
        let is_right = match answer {
            Ok(count) => {
                counts.push(*count);
                cluster.journal.runs(*number) == 1
            }
            Err(error) => matches!(error, CallError::Overloaded { .. }) && cluster.journal.runs(*number) == 0,
        };
        assert!(is_right, "call {number} to a busy actor gets {answer:?}");
    }
    counts.sort_unstable();
    assert_eq!(counts, Vec::from_iter(2..10_u64), "a mailbox for 8 calls gives these answers: {answers:?}");
    assert_eq!(cluster.journal.runs(200), 0, "a call has run after its deadline");
    assert_eq!(cluster.succeed("a slow call", napping), Ok(()));
}

/// A few large calls fill a mailbox, but one of any size fits. Calls that have run or expired leave their room.
fn call_busy_actor_with_loads(cluster: &mut WorkerCluster) {
    let through = (cluster.host(&ActorAddress::new("porter", "slow").expect("the id is valid")) + 1) % 3;
    for (bytes, fitting) in [(4_000, 3), (15_000, 1)] {
        let porter = cluster.node(through).actor::<Porter>("slow");
        let lingering = cluster.spawn(through, async move { porter.linger(400, 2_000).await });
        cluster.sim.advance(SECOND / 5);
        let porter = cluster.node(through).actor::<Porter>("slow");
        let porter = &porter;
        let late = async { porter.carry(0, "x".repeat(bytes)).deadline(SECOND / 5).await };
        let late = cluster.wait("a large call with a short deadline", late);
        assert!(late.is_err(), "a call to a busy actor with a short deadline gets {late:?}");
        cluster.sim.advance(SECOND / 5);
        let calls = (0..5).map(|_| async move { porter.carry(0, "x".repeat(bytes)).await });
        let answers = cluster.wait("large calls to a busy actor", join_all(calls));
        let ran = answers.iter().flatten().count();
        let refused = answers.iter().filter(|it| matches!(it, Err(CallError::Overloaded { .. }))).count();
        assert_eq!((ran, refused), (fitting, 5 - fitting), "calls of {bytes} bytes get {answers:?}");
        assert_eq!(cluster.succeed("a slow call", lingering), Ok(true));
    }
}

/// Large calls to a stalled node expire together. Some were sent and run later, the others certainly never run.
fn call_stalled_node(cluster: &mut WorkerCluster) {
    let host = cluster.host(&ActorAddress::new("porter", "p").expect("the id is valid"));
    let through = (host + 1 + cluster.rng.below(2) as u16) % 3;
    let porter = cluster.node(through).actor::<Porter>("p");
    let porter = &porter;
    cluster.succeed("a small call", async { porter.carry(0, String::new()).await });
    // The larger calls do not all fit into the queue.
    let (calls, bytes) = if cluster.rng.chance(0.35) { (4_u64, 3_000_000) } else { (6, 400_000) };
    cluster.sim.world_mut().stall(NodeIndex(host));
    let calls = (300..300 + calls).map(|number| async move {
        (number, porter.carry(number, "x".repeat(bytes)).deadline(SECOND / 10).await)
    });
    let begun = cluster.sim.now();
    let answers = cluster.wait("calls to a stalled node", join_all(calls));
    assert!(cluster.sim.now() - begun < SECOND, "calls to a stalled node end long after their deadline");
    cluster.sim.world_mut().resume(NodeIndex(host));
    cluster.sim.advance(2 * SECOND);
    let mut unsent = 0;
    for (number, answer) in &answers {
        let is_unsent = answer.as_ref().is_err_and(CallError::is_not_executed);
        unsent += usize::from(is_unsent);
        let runs = cluster.journal.runs(*number);
        assert!(
            runs <= usize::from(!is_unsent),
            "a call has run {runs} times, but its caller got {answer:?}"
        );
    }
    assert!(unsent > 0, "no call that stayed in the queue is reported as not run: {answers:?}");
    cluster.succeed("a call after a stall", async { porter.carry(0, String::new()).await });
}

/// A caller cannot decode the answer of a call that has taken effect. Its error must not invite a retry.
fn call_with_other_build(cluster: &mut WorkerCluster) {
    for through in 0..3 {
        let worker = cluster.node(through).actor::<OtherWorker>("changed");
        cluster.eventually("a caller learns that it cannot decode an answer", |cluster| {
            match cluster.wait("a call of another build", async { worker.add(0).await }) {
                Err(error) if error.code() == FailureCode::BadAnswer => {
                    assert!(!error.is_not_executed() && !error.is_retryable(), "{error:?} invites a retry");
                    Ok(())
                }
                other => Err(other),
            }
        });
    }
}

/// An operator's query ends at its own timeout, although no leader can answer it.
fn ask_without_majority(cluster: &mut WorkerCluster) {
    let actor = address("changed");
    let host = cluster.host(&actor);
    let (node, stalled) = (cluster.node((host + 1) % 3), [host, (host + 2) % 3].map(NodeIndex));
    for other in stalled {
        cluster.sim.world_mut().stall(other);
    }
    let begun = cluster.sim.now();
    let query = node.ask_about::<Option<PausedStatus>>(&actor, ActorQuery::Paused, Some(SECOND / 10));
    let answer = cluster.wait("a query without a majority", query);
    let took = cluster.sim.now() - begun;
    assert!(took < SECOND, "a query with a timeout of 100 ms ends after {took:?} with {answer:?}");
    assert_ne!(answer.err().map(|it| it.code), Some(FailureCode::Unknown), "a query changes nothing");
    for other in stalled {
        cluster.sim.world_mut().resume(other);
    }
}
