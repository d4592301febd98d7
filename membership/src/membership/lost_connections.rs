//! Detects killed processes by their lost connections, which is faster than by failed probes.
//!
//! When a process is killed, the kernel resets all of its connections within a millisecond. But a reset may
//! also be a network fault, so this node immediately dials the member. If two dials in succession find no
//! process at its address, the member is declared down. If the dial succeeds, the member is still running or
//! has restarted. A dial that fails for lack of a local resource proves nothing, so probes decide after it.

use std::collections::BTreeMap;

use gritmesh_runtime::{Instant, LossReason, NodeId};

use super::alarm::Alarm;
use super::context::Context;
use crate::event::Effect;
use crate::identity::Identity;
use crate::message::is_active;

/// Number of failed dials after which a member with a lost connection is declared down. The first dial may
/// fail because the process is just restarting.
const FAILURES_PROVE: u32 = 2;

/// The members whose connections ended unexpectedly.
#[derive(Debug, Default)]
pub(super) struct LostConnections {
    members: BTreeMap<NodeId, LostConnection>,
}

/// A member whose connection ended unexpectedly.
#[derive(Debug)]
struct LostConnection {
    identity: Identity,
    incarnation: foca::Incarnation,
    address: String,
    failures: u32,
    // Failed dials before this time do not count. Several dials to the same address may fail at the same
    // time, and together they count as one failure.
    counts_from: Instant,
    /// When the connection was lost.
    since: Instant,
}

impl LostConnections {
    pub(super) fn handle_lost(&mut self, peer: NodeId, reason: LossReason, context: &mut Context) {
        if !matches!(reason, LossReason::Reset | LossReason::Closed) {
            return;
        }
        let Some(member) = context.known(peer).filter(|member| is_active(member.state())) else { return };
        if member.id().is_leaving() {
            return;
        }
        let address = member.id().info().peer_address.to_string();
        context.out.push(Effect::Dial { address: address.clone() });
        let lost = LostConnection {
            identity: member.id().clone(),
            incarnation: member.incarnation(),
            address,
            failures: 0,
            counts_from: context.now,
            since: context.now,
        };
        self.members.insert(peer, lost);
        context.set_alarm(context.options.reset_window, Alarm::LostConnectionExpired(peer));
    }

    pub(super) fn handle_dial_failed(&mut self, address: &str, context: &mut Context) {
        // If most other members seem to be gone at the same time, this node itself has lost the network, and
        // the failed dials prove nothing.
        let credible = self.members.len() <= (context.swim.active_others() / 2).max(1);
        let Some((peer, lost)) = self.members.iter_mut().find(|(_, lost)| lost.address == address) else {
            return;
        };
        if context.now < lost.counts_from {
            return;
        }
        let peer = *peer;
        let redial_after = context.options.redial_after;
        lost.counts_from = context.now + redial_after;
        lost.failures += 1;
        if lost.failures < FAILURES_PROVE {
            context.set_alarm(redial_after, Alarm::Redial(peer));
        } else if credible && let Some(lost) = self.members.remove(&peer) {
            let (identity, incarnation) = (lost.identity, lost.incarnation);
            context.set_alarm_at(
                context.now,
                Alarm::RefutationDue { identity, incarnation, began: context.now },
            );
        }
    }

    pub(super) fn redial(&self, peer: NodeId, context: &mut Context) {
        if let Some(lost) = self.members.get(&peer) {
            context.out.push(Effect::Dial { address: lost.address.clone() });
        }
    }

    /// Whether no connection is lost.
    #[cfg(any(test, feature = "worlds"))]
    pub(super) fn is_idle(&self) -> bool {
        self.members.is_empty()
    }

    /// Forgets a member that is connected again, or that is down.
    pub(super) fn forget(&mut self, peer: NodeId) {
        self.members.remove(&peer);
    }

    /// Forgets a member's lost connection after `reset_window`, so that only probes decide whether the member
    /// is down. If the connection was lost again since then, the newer record stays.
    pub(super) fn expire(&mut self, peer: NodeId, context: &Context) {
        let (now, window) = (context.now, context.options.reset_window);
        self.members.retain(|node, lost| *node != peer || now - lost.since < window);
    }
}
