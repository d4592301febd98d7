//! Sends administrative requests to other nodes. [`answers`](super::answers) handles incoming requests.

use std::time::Duration;

use gritmesh_runtime::NodeId;

use super::Node;
use crate::requests::{NodeAnswer, NodeRefusal, NodeRequest, NodeRequestError};

/// Sends a request to another node. Waits for the answer until the timeout.
pub(super) async fn ask(
    node: &Node,
    asked: NodeId,
    request: NodeRequest,
    timeout: Duration,
) -> Result<NodeAnswer, NodeRequestError> {
    let name = node.cluster.name_of(asked);
    match node.cluster.members().members.get(&asked) {
        None => return Err(NodeRequestError::Unknown { node: asked }),
        Some(member) if !member.state.is_active() => {
            return Err(NodeRequestError::Down { name, state: member.state.as_str() });
        }
        Some(_) => {}
    }
    node.peers.ask((asked, name), request, timeout).await
}

/// Extracts the content of an answer with `read`. Fails if `read` returns `None`, which means that the answer does not
/// match the request.
pub(super) fn extract<T>(
    node: &Node,
    asked: NodeId,
    answer: NodeAnswer,
    read: impl FnOnce(NodeAnswer) -> Option<T>,
) -> Result<T, NodeRequestError> {
    read(answer).ok_or_else(|| {
        tracing::warn!(peer = %asked.short(), "a node sent an answer that does not match the request");
        let detail = "its answer does not match the request".to_owned();
        NodeRequestError::NoAnswer { name: node.cluster.name_of(asked), detail }
    })
}

/// Fails if the asked node is unknown, or runs an older release, which could not decode the request and would never
/// answer.
pub(super) fn refuse_older(node: &Node, asked: NodeId, what: &str) -> Result<(), NodeRequestError> {
    if asked == node.info.node_id || node.cluster.announces_build(asked) {
        return Ok(());
    }
    if !node.cluster.members().members.contains_key(&asked) {
        return Err(NodeRequestError::Unknown { node: asked });
    }
    let detail = format!("its version of Gritmesh does not know {what}");
    let (name, refusal) = (node.cluster.name_of(asked), NodeRefusal::Malformed { detail });
    Err(NodeRequestError::Refused { name, refusal })
}

/// Restores the meaning of a page that cannot be read. It travels as `Malformed`, because earlier releases can decode no
/// better refusal, but the request is not at fault.
pub(super) fn translated(error: NodeRequestError) -> NodeRequestError {
    match error {
        NodeRequestError::Refused { name, refusal: NodeRefusal::Malformed { detail } } => {
            NodeRequestError::NoAnswer { name, detail }
        }
        other => other,
    }
}
