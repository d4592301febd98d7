//! Why requests to other nodes fail.

use gritmesh_runtime::NodeId;

use super::NodeRefusal;

/// Why a request got no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeRequestError {
    /// No member of the cluster has this id.
    #[error("no member of the cluster has the id {}; `gritmesh node ls` lists them", node.short())]
    Unknown {
        /// The id that no member has.
        node: NodeId,
    },
    /// The member is down, or has left.
    #[error("node {name} cannot be asked: its state is `{state}`")]
    Down {
        /// The name of the member that cannot be asked.
        name: String,
        /// `down` or `left`.
        state: &'static str,
    },
    /// The request certainly did not reach the node.
    #[error("the request did not reach node {name}: {detail}")]
    NotDelivered {
        /// The name of the node that was asked.
        name: String,
        /// Why the request could not be sent.
        detail: String,
    },
    /// The request was sent and may have taken effect.
    #[error("node {name} did not answer: {detail}")]
    NoAnswer {
        /// The name of the node that was asked.
        name: String,
        /// Why the answer is missing, such as a deadline that has passed.
        detail: String,
    },
    /// The node refused the request.
    #[error("node {name} refused: {refusal}")]
    Refused {
        /// The name of the node that was asked.
        name: String,
        /// Why the node does not do what the request asks for.
        refusal: NodeRefusal,
    },
}
