//! Why requests to other nodes fail.

use gritmesh_runtime::NodeId;
use gritmesh_runtime::frame::FRAME_BYTES_MAX;

use super::NodeRefusal;

/// The beginning of the refusal that replaces an answer. Other nodes recognise it, so it must not change.
const ANSWER_TOO_LARGE: &str = "its answer is too large";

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
    /// The node refused the request, and nothing has changed.
    #[error("node {name} refused: {refusal}")]
    Refused {
        /// The name of the node that was asked.
        name: String,
        /// Why the node does not do what the request asks for.
        refusal: NodeRefusal,
    },
    /// One node refused a command for all nodes, but others have executed it.
    #[error("the command has taken effect on some nodes, but node {name} refused: {refusal}")]
    PartlyDone {
        /// The name of the node that refused.
        name: String,
        /// Why that node does not execute the command.
        refusal: NodeRefusal,
    },
}

impl NodeRequestError {
    /// The error for a refusal that the node `name` has sent. A request is not at fault if its answer is too large.
    pub(crate) fn of_refusal(name: String, refusal: NodeRefusal) -> Self {
        match refusal {
            NodeRefusal::Malformed { detail } if detail.starts_with(ANSWER_TOO_LARGE) => {
                Self::NoAnswer { name, detail }
            }
            refusal => Self::Refused { name, refusal },
        }
    }
}

impl NodeRefusal {
    /// Replaces an answer that fits into no frame. It is `Malformed`, because earlier releases can decode no better
    /// refusal. The answers to commands are small, so the request had no effect.
    pub(crate) fn answer_too_large(bytes: usize) -> Self {
        let detail = format!(
            "{ANSWER_TOO_LARGE}: it has {bytes} bytes, and at most {FRAME_BYTES_MAX} fit into a frame"
        );
        Self::Malformed { detail }
    }
}

#[cfg(test)]
mod tests {
    use rkyv::rancor;

    use super::*;
    use crate::requests::NodeAnswer;
    use crate::wire::{Answer, ArchivedWireMessage, WireMessage};

    #[test]
    fn an_answer_that_fits_into_no_frame_becomes_an_error() {
        let result = Ok(NodeAnswer::Deployments(vec![0; FRAME_BYTES_MAX]));
        let body = Answer { number: 7, incarnation: 3, result }.into_envelope();
        assert!(body.len() <= FRAME_BYTES_MAX);
        let Ok(ArchivedWireMessage::Answer(answer)) = WireMessage::access(&body) else {
            panic!("the envelope is no answer")
        };
        let answer = rkyv::deserialize::<Answer, rancor::Error>(answer).unwrap();
        assert_eq!((answer.number, answer.incarnation), (7, 3));
        let error = NodeRequestError::of_refusal("n1".to_owned(), answer.result.unwrap_err());
        assert!(error.to_string().starts_with("node n1 did not answer: its answer is too large"), "{error}");
    }
}
