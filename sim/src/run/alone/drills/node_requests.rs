//! Calls and requests between nodes end truthfully if answers are stale, or if the asked node is busy, cut off or dead.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::FutureExt;
use futures::future::join_all;
use gritmesh_actor::codec;
use gritmesh_core::worlds::{
    check_answers, forged_answers, forged_message, with_member_down, with_older_member,
};
use gritmesh_core::{Client, DynamicCall, Node, NodeOptions, NodeRefusal, NodeRequestError};
use gritmesh_runtime::frame::{FRAME_BYTES_MAX, Frames};
use gritmesh_runtime::{
    ActorAddress, FailureCode, NAME_BYTES_MAX, NetworkEvent, NetworkHandler, NodeId, TrafficClass,
};

use super::bounds::{choices, finish};
use super::letter_cluster::{call_of, encoded};
use super::worker::{Porter, Worker};
use super::worker_cluster::{SECOND, WorkerCluster, address};
use crate::world::NodeIndex;

/// The host of all actors, and another node that calls and asks it.
struct Pair {
    host: u16,
    asked: NodeId,
    through: u16,
    asker: Arc<Node>,
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let options = NodeOptions { shards: 1, ..NodeOptions::default() };
    let mut cluster = WorkerCluster::start(seed, choices(seed), 3, options);
    let host = cluster.host(&porter());
    let through = (host + 1 + cluster.rng.below(2) as u16) % 3;
    let pair = Pair { host, asked: cluster.node(host).info().node_id, through, asker: cluster.node(through) };
    answer_earlier_process(&mut cluster, &pair);
    ask_about_memory(&mut cluster, &pair);
    ask_older_release(&pair);
    check_answers(&pair.asker, pair.asked, &mut cluster.rng);
    forget_living_node(&mut cluster, &pair);
    refuse_calls(&mut cluster, &pair);
    flood(&mut cluster, &pair);
    run_client(&mut cluster, &pair);
    forward_messages(&mut cluster, &pair);
    if choices(seed).chance(0.3) {
        list_long_addresses(&mut cluster, &pair);
    }
    if cluster.rng.chance(0.4) {
        ask_isolated_leader(&mut cluster, &pair);
    } else {
        ask_silent_node(&mut cluster, &pair);
        forget_dead_node(&mut cluster, &pair);
    }
    finish(&cluster.sim)
}

fn porter() -> ActorAddress {
    ActorAddress::new("porter", "p").expect("the id is valid")
}

/// Replies and redirects for an earlier process do not affect the calls that have the same slots now. The last
/// round proves that the forged answers name the right slot, and that a malformed frame does not hide later ones.
fn answer_earlier_process(cluster: &mut WorkerCluster, pair: &Pair) {
    for (number, age, redirects) in [(10, 1, true), (20, 1, false), (30, 0, false)] {
        let (asker, call) = (Arc::clone(&pair.asker), call_of(&porter(), "linger", encoded(&(number, 300))));
        let answer = cluster.spawn(pair.through, async move { asker.call_dynamic(call).await });
        cluster.sim.advance(SECOND / 10);
        let bytes = forged_answers(pair.asker.info().incarnation.0 - age, redirects);
        let (frames, _) = Frames::split(&bytes).expect("the frames are small");
        pair.asker.handle(NetworkEvent::Received { from: pair.asked, class: TrafficClass::Calls, frames });
        let failure = cluster.succeed("a call", answer).err().map(|it| it.code);
        cluster.sim.advance(SECOND / 2);
        assert_eq!(
            (failure, cluster.journal.runs(number)),
            ((age == 0).then_some(FailureCode::TooLarge), 1),
            "the failure and the runs of a call after answers for the process {age} starts ago"
        );
    }
}

/// A node reports its own actors, and not those of the node that asks.
fn ask_about_memory(cluster: &mut WorkerCluster, Pair { host, asked, asker, .. }: &Pair) {
    for id in ["a", "b", "c"] {
        cluster.add(id);
    }
    let report = cluster.succeed("a report", asker.report_of(*asked, SECOND));
    assert_eq!((report.name, report.shards_led), (format!("n{host}"), 1), "the report of a leader");
    for (actor_type, limit, expected) in
        [(Some("porter"), usize::MAX, 1), (Some("worker"), 2, 2), (None, 4, 4)]
    {
        let (actors, total) = cluster.succeed("a list", asker.actors_of(*asked, actor_type, limit, SECOND));
        let fits = actors.iter().all(|it| it.address.starts_with(actor_type.unwrap_or_default()));
        assert!(fits && actors.len() == expected && total >= 4, "{actor_type:?}: {actors:?} of {total}");
    }
    for (node, expected) in [(*asked, true), (asker.info().node_id, false)] {
        assert_eq!(cluster.wait("a request", asker.in_memory_of(node, &porter(), SECOND)), Ok(expected));
    }
    let leader = cluster.node(*host);
    let epoch = leader.shard_statuses()[0].epoch;
    for (node, actor, active) in
        [(&leader, porter(), Some(true)), (&leader, address("idle"), Some(false)), (asker, porter(), None)]
    {
        let found = node.locate(&actor).map(|it| (it.node_id, it.epoch, it.token, it.active));
        assert_eq!(found, Some((asked.to_string(), epoch, actor.token().to_string(), active)), "{actor}");
    }
    let node = NodeId([7; 32]);
    let unknown = Some(NodeRequestError::Unknown { node });
    assert_eq!(cluster.wait("a request", asker.report_of(node, SECOND)).err(), unknown);
    assert_eq!(cluster.wait("a request", asker.disk_usage_of(node, SECOND)).err(), unknown);
    assert_eq!(cluster.wait("a command", asker.forget_member(node, SECOND)).err(), unknown);
}

/// A request that an older release cannot decode is refused at once, because it would never get an answer.
fn ask_older_release(Pair { asked, asker, .. }: &Pair) {
    let answer = with_older_member(asker, *asked, || asker.disk_usage_of(*asked, SECOND).now_or_never());
    let error = answer.and_then(Result::err);
    assert!(
        matches!(error, Some(NodeRequestError::Refused { .. })),
        "the error of a request to an older release is {error:?}"
    );
}

/// The command to forget a member fails if any node sees it alive, even if the operator's node does not. That node has
/// then executed the command, so the error is no refusal.
fn forget_living_node(cluster: &mut WorkerCluster, Pair { host, asked, through, asker }: &Pair) {
    let mut command = asker.forget_member(*asked, 5 * SECOND).boxed_local();
    let at_once = with_member_down(asker, *asked, || command.as_mut().now_or_never());
    assert_eq!(at_once, None, "a command to forget a member does not wait for the other nodes");
    let answer = cluster.wait("a command to forget a member", command);
    let (name, refusal) =
        (format!("n{}", 3 - *host - *through), NodeRefusal::Alive { name: format!("n{host}") });
    assert_eq!(
        answer,
        Err(NodeRequestError::PartlyDone { name, refusal }),
        "a member that another node sees alive"
    );
}

/// A check refuses exactly the calls that would fail. An answer that fits into no frame becomes a failure.
fn refuse_calls(cluster: &mut WorkerCluster, Pair { asker, .. }: &Pair) {
    for (method, arguments, expected) in [
        ("add", encoded(&(0,)), None),
        ("add", encoded(&("text",)), Some(FailureCode::BadArguments)),
        ("missing", codec::encode_no_arguments(), Some(FailureCode::UnknownMethod)),
        ("add_secretly", codec::encode_no_arguments(), Some(FailureCode::UnknownMethod)),
    ] {
        let call = call_of(&address("checked"), method, arguments);
        let checked = cluster.wait("a check", asker.check_dynamic(&call)).err().map(|it| it.code);
        let called = cluster.wait("a call", asker.call_dynamic(call)).err().map(|it| it.code);
        assert_eq!((checked, called), (expected, expected), "the check and the call of `{method}`");
    }
    let call = call_of(&porter(), "fetch", encoded(&(FRAME_BYTES_MAX - 10,)));
    let failure = cluster.wait("a call with a large answer", asker.call_dynamic(call)).err();
    assert_eq!(failure.map(|it| it.code), Some(FailureCode::TooLarge), "a call with a large answer");
    let call = call_of(&porter(), "carry", encoded(&(0, "x".repeat(FRAME_BYTES_MAX - 20))));
    let failure = cluster.wait("a large call", asker.call_dynamic(call)).err();
    assert_eq!(failure.map(|it| it.code), Some(FailureCode::TooLarge), "a call that fits into no frame");
}

/// Refused and abandoned requests do not keep the room that later ones need.
fn flood(cluster: &mut WorkerCluster, Pair { asked, asker, .. }: &Pair) {
    let (actor, long) = (porter(), "x".repeat(17_000));
    let ask = || asker.in_memory_of(*asked, &actor, 5 * SECOND);
    for _ in 0..40 {
        let answer = cluster.wait("a large request", asker.actors_of(*asked, Some(&long), 1, SECOND));
        let is_refused =
            matches!(answer, Err(NodeRequestError::Refused { refusal: NodeRefusal::Malformed { .. }, .. }));
        assert!(is_refused, "a request that is too large gets {answer:?}");
    }
    for answer in cluster.wait("many requests", join_all((0..150).map(|_| ask()))) {
        let is_busy = matches!(answer, Err(NodeRequestError::Refused { refusal: NodeRefusal::Busy, .. }));
        assert!(is_busy || answer == Ok(true), "one of many requests gets {answer:?}");
    }
    if cluster.rng.chance(0.4) {
        for number in 0..4_200 {
            assert_eq!(ask().now_or_never(), None, "a request after {number} abandoned ones");
        }
        cluster.sim.advance(SECOND);
    }
    let answers = cluster.wait("requests", join_all((0..40).map(|_| ask())));
    assert!(answers.iter().all(|answer| *answer == Ok(true)), "requests after a flood get {answers:?}");
}

/// The tasks of a client keep their pace, and end with it. Later ones do not begin.
fn run_client(cluster: &mut WorkerCluster, Pair { asker, .. }: &Pair) {
    let node: Arc<Node> = Arc::clone(asker);
    let (client, ticks) = (Client::new(Arc::new(node)), Arc::new(AtomicU64::new(0)));
    let tick = || {
        let (own, ticks) = (client.clone(), Arc::clone(&ticks));
        client.spawn(async move {
            loop {
                ticks.fetch_add(1, Ordering::Relaxed);
                own.sleep(SECOND / 5).await;
            }
        });
    };
    assert!(client.try_actor::<Porter>("").is_err(), "a client accepts an empty id");
    let worker = client.try_actor::<Worker>("a").expect("the id is valid");
    assert_eq!(cluster.succeed("a call of a client", async { worker.add(0).await }), 2);
    tick();
    cluster.sim.advance(SECOND / 2);
    client.end();
    for _ in 0..2 {
        cluster.sim.advance(SECOND / 4);
        tick();
    }
    cluster.sim.advance(SECOND / 4);
    assert_eq!(ticks.load(Ordering::Relaxed), 3, "the rounds of a client's tasks");
}

/// A node forwards a peer's message only below the limit of hops. So no message circles until its deadline.
fn forward_messages(cluster: &mut WorkerCluster, Pair { host, through, asker, .. }: &Pair) {
    let (sender, limit) = (cluster.node(3 - *host - *through), NodeOptions::default().limits.calls.hops);
    let (from, incarnation) = (sender.info().node_id, sender.info().incarnation.0);
    let number_of = |hops: u8| 100 + u64::from(hops);
    for hops in 1..=limit + 1 {
        let arguments = encoded(&(number_of(hops), ""));
        let bytes = forged_message((incarnation, number_of(hops)), hops, &porter(), "carry", &arguments);
        let (frames, _) = Frames::split(&bytes).expect("the frame is small");
        asker.handle(NetworkEvent::Received { from, class: TrafficClass::Calls, frames });
    }
    cluster.sim.advance(SECOND / 2);
    for hops in 1..=limit + 1 {
        let runs = cluster.journal.runs(number_of(hops));
        assert_eq!(runs, usize::from(hops < limit), "the runs of a message after {hops} of {limit} hops");
    }
}

/// If the addresses of all actors in memory fit into no frame, the list is shortened, and does not fail.
fn list_long_addresses(cluster: &mut WorkerCluster, Pair { host, asked, asker, .. }: &Pair) {
    let (node, tenant) = (cluster.node(*host), "t".repeat(NAME_BYTES_MAX));
    let numbers: Vec<usize> = (0..=FRAME_BYTES_MAX / (2 * NAME_BYTES_MAX)).collect();
    for numbers in numbers.chunks(500) {
        let calls = numbers.iter().map(|number| {
            let actor = ActorAddress::in_tenant(&tenant, "porter", &format!("{number:0NAME_BYTES_MAX$}"));
            node.call_dynamic(call_of(&actor.expect("the names are valid"), "fetch", encoded(&(0,))))
        });
        let answers = cluster.wait("many calls", join_all(calls));
        assert_eq!(answers.into_iter().find_map(Result::err), None, "a call to a long address");
    }
    let (actors, total) =
        cluster.succeed("a long list", asker.actors_of(*asked, None, usize::MAX, 10 * SECOND));
    let (listed, called) = (actors.len(), numbers.len());
    assert!(total >= called as u64, "only {total} of {called} actors are in memory");
    assert!((called / 2..called).contains(&listed), "a list has {listed} of {called} long addresses");
}

/// A leader that cannot commit says nothing about an outbox, because another node may lead the shard by now.
fn ask_isolated_leader(cluster: &mut WorkerCluster, Pair { host, through, .. }: &Pair) {
    let leader = cluster.node(*host);
    let question = call_of(&address("a"), "$released", encoded(&("worker/gone",)));
    let index = |answer: Vec<u8>| codec::decode::<Option<u64>>(&answer).expect("the answer is an index");
    let answer = cluster.succeed("the question of a purge", leader.call_dynamic(question.clone()));
    assert!(index(answer).is_some(), "an empty outbox is not reported as empty");
    cluster.add("b");
    cluster.sim.partition(&[&[*host], &[*through, 3 - *host - *through]]);
    // The question waits for this step, so the lease alone cannot confirm it. A step of the sender itself would keep
    // the question from reaching the shard.
    let other = leader.actor::<Worker>("b");
    let _adding = cluster.spawn(*host, async move { other.add(0).await });
    cluster.sim.advance(SECOND / 20);
    let mut answer = cluster.spawn(*host, async move { leader.call_dynamic(question).await });
    // The leader steps down meanwhile, so the confirmation fails.
    cluster.sim.advance(4 * SECOND);
    if let Ok(Some(Ok(answer))) = answer.try_recv() {
        panic!("a leader without a majority answers the question of a purge with {:?}", index(answer));
    }
}

/// Without an answer, only the outcome of a change is unknown. Requests end at their timeout, or with the connection.
fn ask_silent_node(cluster: &mut WorkerCluster, Pair { host, asked, through, asker }: &Pair) {
    let timeout = SECOND / 20;
    cluster.sim.world_mut().stall(NodeIndex(*host));
    for (method, expected) in [("total", FailureCode::NoAnswer), ("add_many", FailureCode::Unknown)] {
        // Only the method decides. A key makes a retry safe, but the change may still have taken effect.
        let calls = [None, Some(method.to_owned())].map(|key| DynamicCall {
            timeout: Some(timeout),
            key,
            principal: "ann".parse().ok().filter(|_| cluster.rng.chance(0.5)),
            ..call_of(&address("a"), method, codec::encode_no_arguments())
        });
        let answers = cluster.wait("calls", join_all(calls.map(|call| asker.call_dynamic(call))));
        let codes: Vec<_> = answers.into_iter().map(|answer| answer.err().map(|it| it.code)).collect();
        assert_eq!(codes, [Some(expected); 2], "`{method}` on a silent node, without and with a key");
    }
    let (node, id, begun) = (Arc::clone(asker), *asked, cluster.sim.now());
    let patient = cluster.spawn(*through, async move { node.report_of(id, 600 * SECOND).await });
    let early = cluster.wait("a request", asker.report_of(id, timeout));
    let took = cluster.sim.now() - begun;
    assert!(took > timeout / 2 && took < 2 * timeout, "a request ends after {took:?}, not {timeout:?}");
    cluster.sim.crash(*host);
    for answer in [early, cluster.succeed("a request to a node that dies", patient)] {
        assert!(matches!(answer, Err(NodeRequestError::NoAnswer { .. })), "a sent request gets {answer:?}");
    }
}

/// A dead member is not asked. The command to forget it names the nodes that have not confirmed, also those that
/// accept no shards. So does the report of the copies.
fn forget_dead_node(cluster: &mut WorkerCluster, Pair { host, asked, through, asker }: &Pair) {
    let third = 3 - *host - *through;
    cluster
        .until("a node counts as down", |sim| sim.running().all(|(_, it)| it.view().active().count() == 2));
    let answer = cluster.wait("a request", asker.report_of(*asked, SECOND));
    assert!(matches!(answer, Err(NodeRequestError::Down { .. })), "a request to a dead node gets {answer:?}");
    if cluster.rng.chance(0.7) {
        refuse_shards(cluster, third, asker);
    }
    cluster.sim.world_mut().stall(NodeIndex(third));
    let unreached = cluster.succeed("a command to forget a member", asker.forget_member(*asked, SECOND / 10));
    assert_eq!(unreached, [format!("n{third}")], "the nodes that have not confirmed");
    let waits = cluster.wait("a report of the copies", asker.redundancy(SECOND / 10)).waits_for;
    let missing = format!("an answer from n{third}");
    assert!(
        waits.iter().any(|it| it.starts_with(&missing)),
        "n{third} is silent, but the report has {waits:?}"
    );
    cluster.sim.crash(third);
    cluster.until("a node is alone", |_| asker.view().active().count() == 1);
    cluster.succeed("a forced drain of the last node", asker.drain_node(asker.info().node_id, true, SECOND));
}

/// Lets a node drain or announce its stop, and waits until `asker` knows that it accepts no shards.
fn refuse_shards(cluster: &mut WorkerCluster, number: u16, asker: &Node) {
    let node = cluster.node(number);
    let id = node.info().node_id;
    if cluster.rng.chance(0.5) {
        cluster.succeed("a forced drain", node.drain_node(id, true, SECOND));
    } else {
        // The first poll announces the stop. The hand-over need not end.
        node.prepare_stop().now_or_never();
    }
    cluster.until("a node is known to accept no shards", |_| {
        asker.view().active().any(|(other, member)| *other == id && member.info.weight == 0)
    });
}
