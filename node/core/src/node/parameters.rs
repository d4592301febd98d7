//! Finds the parameters of a method, for callers that name the arguments.

use gritmesh_actor::ActorType;
use gritmesh_runtime::{Failure, FailureCode, ShardId};

use super::{Node, announced_builds, requests};
use crate::requests::{NodeAnswer, NodeRequest, ParameterName};

/// The parameters of a method, in order. If this node's build does not have the method, or its parameters do not fit,
/// tries the build that is being ramped up, and then asks nodes with other builds.
pub(super) async fn find(
    node: &Node,
    actor_type: &str,
    method: &str,
    fits: impl Fn(&[ParameterName]) -> bool,
) -> Result<Vec<ParameterName>, Failure> {
    let mut best = own(node, actor_type, method);
    if best.as_ref().is_ok_and(|parameters| fits(parameters)) {
        return best;
    }
    let ramping = node.hosting.types().current().ramps.get(actor_type).and_then(|ramp| ramp.of_type.clone());
    match ramping.map(|of_type| names(&*of_type, method)) {
        Some(Ok(parameters)) if fits(&parameters) => return Ok(parameters),
        Some(Ok(parameters)) => best = best.or(Ok(parameters)),
        Some(Err(_)) | None => {}
    }
    let (me, limits) = (node.info.node_id, node.builds.limits());
    let members = announced_builds::others(&node.cluster.members(), me, ShardId(0), &[], limits.asked);
    let mut unanswered = None;
    for asked in members {
        if requests::refuse_older(node, asked, "this request").is_err() {
            continue;
        }
        let request =
            NodeRequest::Parameters { actor_type: actor_type.to_owned(), method: method.to_owned() };
        match requests::ask(node, asked, request, limits.answer).await {
            Ok(NodeAnswer::Parameters(Some(parameters))) if fits(&parameters) => return Ok(parameters),
            Ok(NodeAnswer::Parameters(Some(parameters))) => best = best.or(Ok(parameters)),
            Ok(_) => {}
            Err(error) => unanswered = Some(error),
        }
    }
    match unanswered {
        Some(error) => {
            let detail = format!("no parameters of `{method}` that are known here fit the call, and {error}");
            Err(Failure::new(FailureCode::NotDelivered, detail))
        }
        None => best,
    }
}

/// The parameters of a method of this node's build.
pub(super) fn own(node: &Node, actor_type: &str, method: &str) -> Result<Vec<ParameterName>, Failure> {
    let known = node.hosting.actor_type(actor_type).ok_or_else(|| {
        let detail =
            format!("no node that answered hosts actor type `{actor_type}` with a method `{method}`");
        Failure::new(FailureCode::UnknownMethod, detail)
    })?;
    names(&*known, method)
}

fn names(of_type: &dyn ActorType, method: &str) -> Result<Vec<ParameterName>, Failure> {
    let parameters = of_type.parameters(method)?.iter();
    Ok(parameters.map(|one| ParameterName { name: one.name.clone(), is_optional: one.optional }).collect())
}
