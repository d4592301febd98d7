//! Executes the commands that this node gets from operators.

use gritmesh_runtime::NodeId;

use super::{Node, leaving};
use crate::control::{self, Control};
use crate::requests::{NodeAnswer, NodeRefusal};

/// Executes the command to drain. `from` is the node that forwarded it.
pub(super) fn drain(node: &Node, from: Option<NodeId>, forced: bool) -> Result<NodeAnswer, NodeRefusal> {
    let format_level = node.machines.peek_control(Control::format_level);
    let takeover_candidates = node.cluster.live_takeover_candidates(format_level);
    if !forced && !node.lifecycle.is_draining() && takeover_candidates == 0 {
        return refuse(node, from, "drain", NodeRefusal::LastNode);
    }
    leaving::begin_drain(node, forced);
    tracing::info!(asker = asker(node, from), forced, "starting to drain by command");
    Ok(NodeAnswer::Done)
}

/// Executes the command to cancel a drain.
pub(super) fn undrain(node: &Node, from: Option<NodeId>) -> Result<NodeAnswer, NodeRefusal> {
    if node.lifecycle.is_stop_announced() || node.lifecycle.is_leaving() {
        return refuse(node, from, "undrain", NodeRefusal::Stopping);
    }
    leaving::end_drain(node);
    tracing::info!(asker = asker(node, from), "cancelling the drain by command");
    Ok(NodeAnswer::Done)
}

/// Executes the command to remove a member from the view.
pub(super) fn forget(node: &Node, from: Option<NodeId>, member: NodeId) -> Result<NodeAnswer, NodeRefusal> {
    if let Some(known) = node.cluster.members().members.get(&member) {
        if known.state.is_active() {
            return refuse(node, from, "forget", NodeRefusal::Alive { name: known.info.name.clone() });
        }
        tracing::info!(asker = asker(node, from), name = known.info.name, "forgetting a member by command");
    }
    node.machines.tell_control(control::Event::Forget(member));
    Ok(NodeAnswer::Done)
}

fn refuse(
    node: &Node,
    from: Option<NodeId>,
    command: &str,
    refusal: NodeRefusal,
) -> Result<NodeAnswer, NodeRefusal> {
    tracing::info!(asker = asker(node, from), command, %refusal, "a command was refused");
    Err(refusal)
}

/// The name of the node that forwarded a command.
fn asker(node: &Node, from: Option<NodeId>) -> String {
    from.map_or_else(|| node.info.name.clone(), |from| node.cluster.name_of(from))
}
