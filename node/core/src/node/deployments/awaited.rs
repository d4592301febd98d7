//! What a node that has just started must still learn and load before it can run deployed actor types.

use gritmesh_actor::Actor;

use crate::deployments::DeploymentActor;
use crate::node::Node;

/// Describes what a starting node still lacks: the newest deployment decision, or the code of builds. Once the node has
/// caught up, the result stays `None`. Builds that are deployed later need no check, because the cluster runs a build
/// only after most nodes have loaded it. Call this function only after the node knows the other members.
///
/// Ignores a build that this node cannot load, and a decision that no member sends in time.
pub(in crate::node) fn describe(node: &Node) -> Option<String> {
    let (builds, attempts) = (&node.hosting.builds, node.options.limits.deployments.fetches);
    let can_load =
        builds.loader.is_some() && node.hosting.types().native().get(DeploymentActor::TYPE).is_some();
    if !can_load || builds.has_caught_up() {
        return None;
    }
    if is_behind(node) && builds.seconds_behind() < attempts {
        return Some("the newest decision about deployments".to_owned());
    }
    let unloaded = builds.unloaded(attempts);
    let Some(first) = unloaded.first() else {
        builds.caught_up();
        return None;
    };
    let count = unloaded.len();
    Some(format!("the code of {count} deployed builds, which it is loading; the first is `{first}`"))
}

/// Warns of a build that runs actors, but not on this node. The node stays ready, because otherwise one bad build could
/// make all nodes unready.
pub(in crate::node) fn given_up_note(node: &Node) -> Option<String> {
    let (build, reason) = node.hosting.builds.first_given_up(node.options.limits.deployments.fetches)?;
    Some(format!("this node cannot load the deployed build `{build}`: {reason}"))
}

/// Whether another member knows a later deployment decision than this node, or has not announced its own yet.
pub(super) fn is_behind(node: &Node) -> bool {
    let (known, view) = (node.hosting.builds.decision(), node.view());
    let mut others = view.active().filter(|(other, _)| **other != node.info.node_id);
    others.any(|(_, member)| member.types.is_none() || member.decision > known)
}
