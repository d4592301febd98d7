//! The shutdown of a node: it hands over its shards, announces that it leaves the cluster, and stops.
//!
//! A node that stops usually restarts, so it hands over only its leaderships and keeps its replicas. A drain also
//! moves the replicas and the pieces of large objects to other nodes. It prepares the removal of a node.
//!
//! The last node that can serve shards drains only if the drain is forced. Without this rule, calls would
//! still work, but no node would be ready. If two nodes start to drain at the same moment, each expects the
//! other node to take its shards. The node that then finds no other node for its shards cancels its own
//! drain.

use std::time::Duration;

use super::{Node, report};
use crate::control::{self, Control};
use crate::engine;

/// How often a stopping node checks whether its shards have moved, and whether its pending calls are answered.
const CHECK_EVERY: Duration = Duration::from_millis(5);

/// How often a drain checks whether the node is empty. Each check reads the disk.
const CHECK_EMPTY_EVERY: Duration = Duration::from_millis(100);

/// A node that has announced its departure waits until no call has arrived for this time. In that time, the
/// announcement can reach a distant node, and calls that the distant node sent before can arrive here.
const QUIET_TIME: Duration = Duration::from_millis(300);

/// The maximum time for which a node that has announced its departure waits for answers to calls that it relays
/// for others.
const RELAYED_LIMIT: Duration = Duration::from_secs(5);

/// Moves all shards and pieces to other nodes. Returns when the drain is complete or cancelled, when no other node can
/// take over, or when this node stops. The result says whether the drain is complete.
pub(super) async fn drain(node: &Node) -> bool {
    hand_over(node, control::Event::Drain).await;
    // Pieces follow their shards later, and the caller may discard the disk after the drain.
    let (clock, spawn) = (&node.environment.clock, &node.environment.spawn);
    while !report::is_drained(node) {
        if node.lifecycle.is_stop_announced() || !can_hand_over(node) {
            return false;
        }
        spawn.sleep_until(clock.now() + CHECK_EMPTY_EVERY).await;
    }
    true
}

/// Whether this node still drains and is a member, and another node can take its data. A suspected node counts, as it
/// does for the shards: a short delay must not end a drain.
fn can_hand_over(node: &Node) -> bool {
    let format_level = node.machines.peek_control(Control::format_level);
    let goes_on = node.lifecycle.is_draining() && !node.lifecycle.is_leaving();
    goes_on && node.cluster.has_takeover_candidate_for(format_level)
}

/// Hands over the leaderships because the node is about to stop. Returns when no shard needs the node any longer.
pub(super) async fn prepare_stop(node: &Node) {
    node.lifecycle.announce_stop();
    hand_over(node, control::Event::Stop).await;
}

async fn hand_over(node: &Node, how: control::Event) {
    if node.options.sabotage.leaves_at_once() {
        return;
    }
    node.machines.tell_engines(|| engine::Event::Draining(true));
    let ended = node.lifecycle.begin_drain(true).wait();
    node.machines.tell_control(how);
    ended.await;
    // A drain ends only once. It may have ended earlier for lack of another node, and one may have joined since.
    let (clock, spawn) = (&node.environment.clock, &node.environment.spawn);
    while node.machines.peek_control(|control| control.placement().is_needed()) && can_hand_over(node) {
        spawn.sleep_until(clock.now() + CHECK_EVERY).await;
    }
    // Wait for the answers to calls that this node has sent to other nodes before now. Some of these calls waited here
    // for an actor that was handed over, and their callers get the answer from this node. Do not wait for later calls:
    // a node under load would then never stop.
    let begun = clock.now();
    wait_for_calls(node, |sent| sent.since < begun, Duration::MAX).await;
}

/// Starts to hand over all shards. Calls are routed as before.
pub(super) fn begin_drain(node: &Node, forced: bool) {
    node.lifecycle.begin_drain(forced);
    node.machines.tell_control(control::Event::Drain);
}

/// Cancels a drain. The node accepts shards again.
pub(super) fn end_drain(node: &Node) {
    node.lifecycle.cancel_drain();
    node.machines.tell_engines(|| engine::Event::Draining(false));
    node.machines.tell_control(control::Event::Undrain { weight: node.info.weight });
}

/// Cancels a drain that would leave no node to take the shards. Called after each change of the view.
pub(super) fn cancel_hopeless_drain(node: &Node) {
    if node.lifecycle.may_cancel_drain() && !node.cluster.has_takeover_candidate() && node.cluster.leads_any()
    {
        tracing::warn!("no other node can take over the shards: this node cancels its drain");
        end_drain(node);
    }
}

/// Announces that the node leaves the cluster. Returns when the announcement is sent and calls from other nodes
/// have ended.
pub(super) async fn leave(node: &Node) {
    node.lifecycle.leave();
    node.machines.tell_control(control::Event::Leave);
    node.lifecycle.wait_until_left().await;
    // Until the other nodes receive the announcement, they still send calls to this node. Some of these calls
    // must be relayed.
    wait_for_relayed_calls(node).await;
}

/// Waits for calls that other nodes sent before they received the announcement, and for the answers to relayed
/// calls. A call that this node never reads would end as `Unknown` for its caller.
async fn wait_for_relayed_calls(node: &Node) {
    if node.options.sabotage.leaves_at_once() {
        return;
    }
    let (clock, spawn) = (&node.environment.clock, &node.environment.spawn);
    let end = clock.now() + RELAYED_LIMIT;
    let others = node.cluster.members().active().any(|(id, _)| *id != node.info.node_id);
    let (mut received, mut quiet_since) = (node.metrics.received.get(), clock.now());
    while others && clock.now() < end.min(quiet_since + QUIET_TIME) {
        spawn.sleep_until(clock.now() + CHECK_EVERY).await;
        let received_now = node.metrics.received.get();
        if received_now != received {
            (received, quiet_since) = (received_now, clock.now());
        }
    }
    // A call that has waited in a mailbox here is routed again as if it came from this node. So the wait also
    // covers this node's own calls that were sent before now.
    let quiet_at = clock.now();
    wait_for_calls(node, |sent| sent.call.from.is_some() || sent.since < quiet_at, RELAYED_LIMIT).await;
}

/// Waits until no pending call satisfies `matches_call`, and no call still looks for a node whose build can run it.
async fn wait_for_calls(node: &Node, matches_call: impl Fn(&engine::Sent) -> bool, limit: Duration) {
    let (clock, spawn) = (&node.environment.clock, &node.environment.spawn);
    let end = clock.now() + limit;
    let is_pending = || node.machines.peek_engines(|engine| engine.has_pending(&matches_call)).any(|has| has);
    while clock.now() < end && (node.builds.is_searching() || is_pending()) {
        spawn.sleep_until(clock.now() + CHECK_EVERY).await;
    }
}

/// Removes all actors from memory without running their code, as a crash does. All pending calls fail.
pub(super) fn stop(node: &Node) {
    node.lifecycle.leave();
    node.hosting.directory().clear();
    // An engine may still activate actors until it handles this event. These actors are removed when the engine
    // has stopped.
    node.machines.tell_engines(|| engine::Event::Stop);
}
