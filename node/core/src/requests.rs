//! Requests to a specific node: administrative commands, and queries that only that node can answer.
//!
//! **Problem.** An operator who drains a node, or lists its actors in memory, may be connected to any node. An
//! HTTP address does not identify a node: on many machines every node serves HTTP on 127.0.0.1:8080, and behind a
//! load balancer any node may answer.
//!
//! **Design.** A request travels over the peer connections, in the traffic class of calls. It names its addressee
//! by node id, which is the key that authenticates the connection. Any other node refuses it. All requests are
//! values of one closed enum. They may arrive twice, so they are idempotent: they set a state instead of changing
//! it. The sender numbers its requests. An answer is only valid from the addressed node and for the sender's
//! current incarnation. Both sides limit the requests in flight.
//!
//! **Deliberately absent.** Authorisation: the node that receives the request over HTTP has checked it.
//! Queries about one actor: [`crate::admin`] sends them to the leader of the actor's shard.

mod error;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::BTreeMap;

use futures::channel::oneshot;
use gritmesh_runtime::{NodeId, Tag};
use rkyv::{Archive, Deserialize, Serialize};

use crate::engine::slot::engine_of;
use crate::status::{
    ActorStatus, DiskUsage, ExcessPage, FoundPage, MissingCopies, NodeReport, ReminderPage, ReminderQuery,
    StoredPage, StoredQuery, StuckKind, StuckPage, StuckQuery, StuckStatus,
};

pub use error::NodeRequestError;

/// The maximum number of requests that this node has sent and that have no answer yet. It is enough to ask all
/// nodes of a large cluster several times. Further requests fail.
const PENDING_MAX: usize = 4096;

/// The maximum number of peers' requests that a node answers concurrently. Each request may scan all actors in memory.
/// Further ones are refused as [`NodeRefusal::Busy`].
const ANSWERING_MAX: usize = 64;

/// The maximum size of a request. The largest valid one holds one address and one expression.
const REQUEST_BYTES_MAX: usize = 16 * 1024;

/// The maximum size of one list of actors in bytes. A longer list might be too large for one envelope.
pub(crate) const LISTED_BYTES_MAX: usize = 3 * 1024 * 1024;

/// The first byte of a request's network tag. It sets requests apart from calls, whose tags begin with an engine index.
const REQUEST_MARK: u8 = u8::MAX;
const MARK_SHIFT: u32 = u64::BITS - u8::BITS;

/// A request to one node.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub enum NodeRequest {
    /// The node's status. Answered by [`NodeAnswer::Report`].
    Report,
    /// The actors in memory. Answered by [`NodeAnswer::Actors`].
    Actors {
        /// Only actors of this type.
        actor_type: Option<String>,
        /// The maximum number of actors.
        limit: u32,
    },
    /// Whether an actor is in memory. Answered by [`NodeAnswer::InMemory`].
    InMemory {
        /// The actor's address as a key.
        actor: String,
    },
    /// Stuck work in the shards that the node leads. Answered by [`NodeAnswer::Stuck`].
    Stuck {
        /// Only stuck work of this kind.
        kind: Option<StuckKind>,
        /// Only work of actors of this type.
        actor_type: Option<String>,
        /// The maximum number of results.
        limit: u32,
    },
    /// Hand over all shards. Answered by [`NodeAnswer::Done`] as soon as the drain has started.
    Drain {
        /// Drain even if no other node can take over.
        forced: bool,
    },
    /// Cancel a drain. Answered by [`NodeAnswer::Done`].
    Undrain,
    /// Remove a member that is down or has left from the view. Answered by [`NodeAnswer::Done`].
    Forget {
        /// The member to remove.
        node: NodeId,
    },
    /// The durable actors with a state in the shards that the node leads. Answered by [`NodeAnswer::Stored`].
    Stored {
        /// Which actors to list, such as those of one type.
        query: StoredQuery,
        /// The maximum number of actors.
        limit: u32,
    },
    /// Whether the node's build can run some work that another build cannot. Answered by [`NodeAnswer::Runs`].
    Runs {
        /// The shard of the actor.
        shard: u32,
        /// If true, the addressed node takes over the shard if it can run the work, and keeps it for a while. It does
        /// so even if it has no replica of the shard yet.
        takes_over: bool,
        /// The actor type and the method that the build must be able to run.
        work: Work,
    },
    /// If the addressed node's build cannot run `work`, hand over the shard to a node whose build can. Answered by
    /// [`NodeAnswer::Done`] at once.
    FindBuild {
        /// The shard of the actor.
        shard: u32,
        /// The actor type and the method that the other build must be able to run.
        work: Work,
    },
    /// The durable actors that match an expression, in the shards that the node leads. Answered by
    /// [`NodeAnswer::Found`].
    Find {
        /// The actors for which the node evaluates the expression.
        query: StoredQuery,
        /// The text of an [`Expression`](crate::Expression).
        expression: String,
        /// The maximum number of actors.
        limit: u32,
    },
    /// Raise the format level of the shards that the node leads. Answered by [`NodeAnswer::Finalized`]. Releases that
    /// support only the first level cannot decode this request.
    FinalizeUpgrade {
        /// The level that the shards must have at least.
        format_level: u8,
        /// Whether to only count the shards that have this level.
        dry_run: bool,
    },
    /// How the space on the node's disk is used. Answered by [`NodeAnswer::Disk`].
    Disk,
    /// The parameters of a method. Answered by [`NodeAnswer::Parameters`].
    Parameters {
        /// The actor type that has the method.
        actor_type: String,
        /// The name of the method.
        method: String,
    },
    /// Stuck work that matches a filter, in the shards that the node leads. Answered by
    /// [`NodeAnswer::FoundStuck`].
    FindStuck {
        /// Which stuck work to list, such as that of one kind.
        query: StuckQuery,
        /// The maximum number of results.
        limit: u32,
    },
    /// The reminders of durable actors in the shards that the node leads. Answered by
    /// [`NodeAnswer::Reminders`].
    Reminders {
        /// Which reminders to list, such as those of one actor type.
        query: ReminderQuery,
        /// The maximum number of reminders.
        limit: u32,
    },
    /// The schema of the actor types that the node hosts. Answered by [`NodeAnswer::Schema`].
    Schema,
    /// The actors whose histories have steps to cut now, in the shards that the node leads. Answered by
    /// [`NodeAnswer::Excess`].
    Excess {
        /// Which actors to list, such as those of one type.
        query: StoredQuery,
        /// The maximum number of actors.
        limit: u32,
    },
    /// The deployed builds on the node. Answered by [`NodeAnswer::Deployments`]. If the sender knows newer
    /// decisions, the node learns them before it answers.
    Deployments {
        /// The number of the last decision about deployments that the sender knows.
        decision: u64,
    },
    /// The missing copies of shards and large objects that the node knows of. Answered by [`NodeAnswer::MissingCopies`].
    MissingCopies,
}

/// A parameter of a method.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct ParameterName {
    /// The parameter's name.
    pub name: String,
    /// Whether the parameter has a default, so that a caller may omit it together with all later ones.
    pub is_optional: bool,
}

/// Work that a build must be able to run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Archive, Serialize, Deserialize)]
pub struct Work {
    /// The actor type that the build must know.
    pub actor_type: String,
    /// The method that the type must have in this build.
    pub method: String,
    /// The arguments as a MessagePack array. Present only if they determine whether a build can run the method.
    pub arguments: Option<Vec<u8>>,
    /// The state version of the requesting build, if the stored state is too new for that build. The answering
    /// build must have a later version.
    pub newer_than: Option<u32>,
}

/// The answer of a node.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub enum NodeAnswer {
    /// The node's status.
    Report(NodeReport),
    /// Actors in memory.
    Actors {
        /// Actors in memory, at most as many as requested.
        actors: Vec<ActorStatus>,
        /// The number of actors of all types in memory.
        total: u64,
    },
    /// Stuck work.
    Stuck {
        /// The work that has been stuck for longest.
        stuck: Vec<StuckStatus>,
        /// The total number of results.
        total: u64,
    },
    /// Whether the actor is in memory.
    InMemory(bool),
    /// The node has done what the request asked for.
    Done,
    /// Durable actors that have a state.
    Stored(StoredPage),
    /// Whether the node's build can run the work.
    Runs(bool),
    /// Durable actors that match an expression.
    Found(FoundPage),
    /// The number of shards that the node leads and that have the requested format level.
    Finalized(u32),
    /// How the space on the node's disk is used.
    Disk(DiskUsage),
    /// The parameters of a method in order. `None` if the node's build does not have the method.
    Parameters(Option<Vec<ParameterName>>),
    /// Stuck work that matches a filter.
    FoundStuck(StuckPage),
    /// Reminders of durable actors.
    Reminders(ReminderPage),
    /// A [schema](gritmesh_actor::schema::Schema) in MessagePack. Empty if it is too large for one envelope.
    Schema(Vec<u8>),
    /// Durable actors with steps that would be cut now.
    Excess(ExcessPage),
    /// A report about the deployed builds on the node, in MessagePack.
    Deployments(Vec<u8>),
    /// The missing copies that the node knows of.
    MissingCopies(MissingCopies),
}

/// Why a node refused a request. The request had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize, thiserror::Error)]
pub enum NodeRefusal {
    /// The request is for another node.
    #[error("the request reached node {}, but is for another one", node.short())]
    OtherNode {
        /// The node that received the request by mistake.
        node: NodeId,
    },
    /// The node is about to stop, so a drain cannot be cancelled.
    #[error("it is about to stop")]
    Stopping,
    /// The node is already answering the maximum number of requests.
    #[error("it is already answering {ANSWERING_MAX} requests of other nodes; try again")]
    Busy,
    /// No other node could take over the shards.
    #[error("no other node could take over from it")]
    LastNode,
    /// The member to be removed is alive.
    #[error("node {name} is up, and only members that are down or have left can be forgotten")]
    Alive {
        /// The name of the member that is still alive.
        name: String,
    },
    /// A part of the request is malformed.
    #[error("it does not understand the request: {detail}")]
    Malformed {
        /// Which part of the request the node cannot read.
        detail: String,
    },
    /// Some members support only a lower format level than others.
    #[error(
        "an older release of Gritmesh runs on {names}: upgrade these nodes first, or forget those that are gone"
    )]
    OlderRelease {
        /// The names of the members with an older release.
        names: String,
    },
}

/// The outcome of a request.
#[derive(Debug, PartialEq)]
pub(crate) enum RequestOutcome {
    Answered(Result<NodeAnswer, NodeRefusal>),
    /// The request was still queued when the connection broke.
    Unsent,
    /// The connection broke, or the node died, after the request was sent.
    Lost,
}

/// Unanswered requests of this node.
#[derive(Debug, Default)]
pub(crate) struct PendingRequests {
    waiting: BTreeMap<u64, PendingRequest>,
    numbered: u64,
}

#[derive(Debug)]
struct PendingRequest {
    to: NodeId,
    outcome: oneshot::Sender<RequestOutcome>,
}

impl PendingRequests {
    /// Registers a request. Returns its number and a receiver for its outcome; `None` if too many are in flight.
    pub(crate) fn begin(&mut self, to: NodeId) -> Option<(u64, oneshot::Receiver<RequestOutcome>)> {
        if self.waiting.len() >= PENDING_MAX {
            return None;
        }
        // The first byte of the tag marks requests, so the number must fit into the other bytes.
        self.numbered = (self.numbered + 1) % (1 << MARK_SHIFT);
        let (outcome, end) = oneshot::channel();
        self.waiting.insert(self.numbered, PendingRequest { to, outcome });
        Some((self.numbered, end))
    }

    /// Handles an answer. Late answers, and answers from other nodes, are ignored.
    pub(crate) fn answered(&mut self, from: NodeId, number: u64, result: Result<NodeAnswer, NodeRefusal>) {
        if self.waiting.get(&number).is_some_and(|waiting| waiting.to == from) {
            self.end(number, RequestOutcome::Answered(result));
        }
    }

    /// Handles the loss of a connection. `unsent` contains the tags of all requests and calls that were
    /// certainly not sent.
    pub(crate) fn lost(&mut self, peer: NodeId, unsent: &[u64]) {
        for tag in unsent.iter().filter(|tag| engine_of(**tag) == REQUEST_MARK) {
            self.end(tag & ((1 << MARK_SHIFT) - 1), RequestOutcome::Unsent);
        }
        let sent = self.waiting.iter().filter(|(_, waiting)| waiting.to == peer);
        for number in sent.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.end(number, RequestOutcome::Lost);
        }
    }

    /// Forgets a request whose caller no longer waits for the outcome.
    pub(crate) fn forget(&mut self, number: u64) {
        self.waiting.remove(&number);
    }

    fn end(&mut self, number: u64, outcome: RequestOutcome) {
        if let Some(waiting) = self.waiting.remove(&number) {
            // The caller may have stopped waiting.
            let _ = waiting.outcome.send(outcome);
        }
    }
}

/// Whether this node may answer a request: it is the addressee, the request is not too large, and the node is
/// not answering too many others.
pub(crate) fn may_answer(
    me: NodeId,
    named: NodeId,
    bytes: usize,
    answering: usize,
) -> Result<(), NodeRefusal> {
    if named != me {
        return Err(NodeRefusal::OtherNode { node: me });
    }
    if bytes > REQUEST_BYTES_MAX {
        return Err(NodeRefusal::Malformed { detail: format!("it has more than {REQUEST_BYTES_MAX} bytes") });
    }
    if answering >= ANSWERING_MAX {
        return Err(NodeRefusal::Busy);
    }
    Ok(())
}

/// The tag by which the network reports an unsent request.
pub(crate) const fn tag(number: u64) -> Tag {
    Tag((REQUEST_MARK as u64) << MARK_SHIFT | number)
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId([1; 32]);
    const B: NodeId = NodeId([2; 32]);

    #[test]
    fn only_the_first_answer_of_the_addressed_node_counts() {
        let mut pending_requests = PendingRequests::default();
        let (number, mut end) = pending_requests.begin(A).unwrap();
        pending_requests.answered(B, number, Ok(NodeAnswer::Done));
        assert_eq!(end.try_recv(), Ok(None));
        pending_requests.answered(A, number, Ok(NodeAnswer::InMemory(true)));
        pending_requests.answered(A, number, Ok(NodeAnswer::Done));
        assert_eq!(end.try_recv(), Ok(Some(RequestOutcome::Answered(Ok(NodeAnswer::InMemory(true))))));
    }

    #[test]
    fn unsent_requests_are_distinguished_from_sent_ones() {
        let mut pending_requests = PendingRequests::default();
        let (first, mut first_end) = pending_requests.begin(A).unwrap();
        let (_, mut second_end) = pending_requests.begin(A).unwrap();
        let (_, mut other_end) = pending_requests.begin(B).unwrap();
        // A call of engine 0 with the same number does not match.
        pending_requests.lost(A, &[tag(first).0, 2, 3]);
        assert_eq!(first_end.try_recv(), Ok(Some(RequestOutcome::Unsent)));
        assert_eq!(second_end.try_recv(), Ok(Some(RequestOutcome::Lost)));
        assert_eq!(other_end.try_recv(), Ok(None));
    }

    #[test]
    fn a_node_refuses_foreign_and_excessive_requests() {
        assert_eq!(may_answer(A, A, 100, 0), Ok(()));
        assert_eq!(may_answer(A, B, 100, 0), Err(NodeRefusal::OtherNode { node: A }));
        assert_eq!(may_answer(A, A, 100, ANSWERING_MAX), Err(NodeRefusal::Busy));
        assert!(matches!(may_answer(A, A, REQUEST_BYTES_MAX + 1, 0), Err(NodeRefusal::Malformed { .. })));
    }

    #[test]
    fn the_number_of_pending_requests_is_limited() {
        let mut pending_requests = PendingRequests::default();
        let ends: Vec<_> = (0..PENDING_MAX).map(|_| pending_requests.begin(A).unwrap()).collect();
        assert!(pending_requests.begin(A).is_none());
        pending_requests.forget(ends[0].0);
        assert!(pending_requests.begin(A).is_some());
    }
}
