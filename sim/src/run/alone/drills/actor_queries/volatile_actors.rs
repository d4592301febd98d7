//! An operator gets the same answers about a volatile actor through each node, whether or not the actor is in memory.

use gritmesh_core::admin::{ActorCommand, ActorQuery};
use gritmesh_core::{LetterStatus, Node};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode};

use super::super::worker::Porter;
use super::super::worker_cluster::{WorkerCluster, address};

/// The requests never reach the actor, so it also keeps its state.
pub(super) fn ask_about_volatile(cluster: &mut WorkerCluster) {
    let actor = ActorAddress::new("porter", "asked").expect("the id is valid");
    // The first call loads the actor.
    for calls in 1..=2 {
        for number in cluster.running() {
            let node = cluster.node(number);
            check_refused_requests(cluster, &node, &actor);
            check_accepted_requests(cluster, &node, &actor);
        }
        let porter = cluster.any_node().actor::<Porter>("asked");
        let bytes = cluster.succeed("a call of `carry`", async { porter.carry(0, "x".to_owned()).await });
        assert_eq!(bytes, calls, "the state of a volatile actor after requests of an operator");
    }
}

/// A request that needs a history says why the actor has none.
fn check_refused_requests(cluster: &mut WorkerCluster, node: &Node, actor: &ActorAddress) {
    let reason = |failure: Failure| (failure.code, failure.detail.contains("is volatile"));
    let expected = Err((FailureCode::UnknownMethod, true));
    for query in [
        ActorQuery::Log { from: None, limit: 1 },
        ActorQuery::Show { step: None },
        ActorQuery::Verify { limit: None },
        ActorQuery::Outbox,
        ActorQuery::Paused,
    ] {
        let found = cluster.wait("a query", node.ask_about::<serde_json::Value>(actor, query.clone(), None));
        assert_eq!(found.map(drop).map_err(reason), expected, "{query:?} about a volatile actor");
    }
    for command in [ActorCommand::Pause { reason: "a drill".into() }, ActorCommand::Resume] {
        let found = cluster.wait("a command", node.administer(actor, command.clone()));
        assert_eq!(found.map_err(reason), expected, "{command:?} for a volatile actor");
    }
}

/// A durable build may have left messages and letters, so the requests that clear them are executed.
fn check_accepted_requests(cluster: &mut WorkerCluster, node: &Node, actor: &ActorAddress) {
    let letters = node.ask_about::<Vec<LetterStatus>>(actor, ActorQuery::Letters, None);
    assert_eq!(cluster.wait("a query", letters), Ok(Vec::new()), "the letters of a volatile actor");
    let query = ActorQuery::Waits { receiver: address("to"), sequence: 1 };
    let waits = cluster.wait("a query", node.ask_about::<bool>(actor, query, None));
    assert_eq!(waits, Ok(false), "whether a message of a volatile actor waits");
    for command in [
        ActorCommand::Skip { sender: None, sequence: 1 },
        ActorCommand::DropLetter { sender: None, sequence: 1 },
    ] {
        let found = cluster.wait("a command", node.administer(actor, command.clone()));
        assert_eq!(found.map_err(|it| it.code), Err(FailureCode::NotFound), "{command:?} for {actor}");
    }
}
