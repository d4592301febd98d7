//! A query that waits for a thread describes its actor as it was when the query began.

use std::pin::pin;

use futures::FutureExt;
use futures::future::{join, join_all};
use gritmesh_core::admin::ActorQuery;
use gritmesh_core::{HistoryStatus, MessageStatus};

use super::super::worker_cluster::{SECOND, WorkerCluster, address};

/// The number of queries of each kind. Each waits for up to two seconds, so some almost always outlast the change.
const QUERIES: usize = 4;

/// An actor sends another message or is deleted while its history is verified and its outbox is listed.
pub(super) fn change_during_queries(cluster: &mut WorkerCluster) {
    let (node, actor) = (cluster.any_node(), address("changing"));
    cluster.set_paused("holding", true);
    (0..=cluster.rng.below(3)).for_each(|_| cluster.forward("changing", "holding"));
    let verify = || node.ask_about::<HistoryStatus>(&actor, ActorQuery::Verify { limit: None }, None);
    let list = || node.ask_about::<Vec<MessageStatus>>(&actor, ActorQuery::Outbox, None);
    let history = cluster.succeed("a verification", verify());
    let outbox = cluster.succeed("the list of an outbox", list());
    let mut asking =
        pin!(join(join_all((0..QUERIES).map(|_| verify())), join_all((0..QUERIES).map(|_| list()))));
    let early = asking.as_mut().now_or_never();
    // The queries reach the leader.
    cluster.sim.advance(SECOND / 4);
    if cluster.rng.chance(0.5) {
        cluster.forward("changing", "holding");
    } else {
        cluster.succeed("a deletion", node.delete(&actor));
    }
    let later = cluster.succeed("a verification after a change", verify());
    assert_eq!(later.number, history.number + 1, "the newest step for a query that begins after a change");
    let (histories, outboxes) = early.unwrap_or_else(|| cluster.wait("queries during a change", asking));
    assert_eq!(histories, vec![Ok(history); QUERIES], "verifications that began before a change");
    assert_eq!(outboxes, vec![Ok(outbox); QUERIES], "lists of an outbox that began before a change");
    cluster.set_paused("holding", false);
}
