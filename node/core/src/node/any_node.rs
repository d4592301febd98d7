//! Sends administrative requests to any node, including this one.

use std::time::Duration;

use gritmesh_runtime::NodeId;

use super::{Node, answers, requests};
use crate::requests::{NodeAnswer, NodeRequest, NodeRequestError};
use crate::status::NodeReport;

/// Sends a request to one node. `read` extracts the result from the kind of answer that the request expects.
pub(super) async fn ask_for<T>(
    node: &Node,
    asked: NodeId,
    request: NodeRequest,
    timeout: Duration,
    read: impl FnOnce(NodeAnswer) -> Option<T>,
) -> Result<T, NodeRequestError> {
    let answer = if asked == node.info.node_id {
        let answer = answers::answer(node, None, request).await;
        answer.map_err(|refusal| NodeRequestError::Refused { name: node.cluster.name_of(asked), refusal })?
    } else {
        requests::ask(node, asked, request, timeout).await?
    };
    requests::extract(node, asked, answer, read)
}

/// The status of one node.
pub(super) async fn report_of(
    node: &Node,
    asked: NodeId,
    timeout: Duration,
) -> Result<NodeReport, NodeRequestError> {
    let report = |answer| if let NodeAnswer::Report(report) = answer { Some(report) } else { None };
    ask_for(node, asked, NodeRequest::Report, timeout, report).await
}

/// Sends a command to one node.
pub(super) async fn command(
    node: &Node,
    to: NodeId,
    command: NodeRequest,
    timeout: Duration,
) -> Result<(), NodeRequestError> {
    let is_done = |answer| matches!(answer, NodeAnswer::Done).then_some(());
    ask_for(node, to, command, timeout, is_done).await
}
