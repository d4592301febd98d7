//! A node's current view of all members.

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_runtime::{Instant, NodeId, NodeInfo};

/// All members that this node knows, including itself.
///
/// Before a node has joined or founded a cluster, it is the only member of its view.
#[derive(Clone, Debug, PartialEq)]
pub struct View {
    /// The number of changes of this view so far. The versions of different nodes are not comparable.
    pub version: u64,
    /// The members by node id, including those that are down.
    pub members: BTreeMap<NodeId, Member>,
}

impl View {
    /// Members that are up, including suspected ones, because many suspicions are refuted.
    pub fn active(&self) -> impl Iterator<Item = (&NodeId, &Member)> {
        self.members.iter().filter(|(_, member)| member.state.is_active())
    }
}

/// One member of a view.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    /// The member's information about itself.
    pub info: NodeInfo,
    /// The member's state, as this node sees it.
    pub state: MemberState,
    /// The actor types that the member hosts, sorted. `None` until they are known.
    pub types: Option<Arc<[String]>>,
    /// The name of the application's build that the member runs. `None` until it is known, and for nodes that
    /// do not announce one.
    pub build: Option<Arc<str>>,
    /// The highest format level of logs and rows that the member supports. `None` until it is known.
    pub format_level: Option<u8>,
    /// The number of the last decision about deployments that the member knows. 0 if it knows none, and until
    /// its actor types are known.
    pub decision: u64,
    /// The weight that the member had before it announced a stop. Such a member keeps its data, and probably
    /// returns soon. `None` for all other members, including those that drain.
    pub weight_before_stop: Option<u16>,
    /// Since when the member is in this state.
    pub since: Instant,
}

impl Member {
    /// A member whose list of actor types is not known yet.
    pub(crate) const fn without_types(info: NodeInfo, state: MemberState, since: Instant) -> Self {
        Self {
            info,
            state,
            types: None,
            build: None,
            format_level: None,
            decision: 0,
            weight_before_stop: None,
            since,
        }
    }
}

/// The state of a member, as one node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// The member answers probes.
    Alive,
    /// The member did not answer a probe, and has some time to refute the suspicion.
    Unreachable,
    /// The member failed, or no node reaches it.
    Down,
    /// The member left on purpose.
    Left,
}

impl MemberState {
    /// Whether the member takes part in the cluster.
    pub const fn is_active(self) -> bool {
        matches!(self, Self::Alive | Self::Unreachable)
    }

    /// The state as shown in tables and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Unreachable => "unreachable",
            Self::Down => "down",
            Self::Left => "left",
        }
    }
}

/// A change of a member, for subscribers.
///
/// If a member restarts fast, `NodeDown` for the old incarnation is directly followed by `NodeUp` for the new
/// one. If a member was falsely declared down, it rejoins by itself. That causes `NodeUp` with the same
/// incarnation.
#[derive(Clone, Debug, PartialEq)]
pub enum ClusterEvent {
    /// A member joined or returned.
    NodeUp(NodeInfo),
    /// A member was declared down.
    NodeDown(NodeInfo),
    /// A member does not answer, and is suspected to be down.
    NodeUnreachable(NodeInfo),
    /// A suspected member answers again.
    NodeReachable(NodeInfo),
    /// A member left on purpose.
    NodeLeft(NodeInfo),
    /// The view changed in any way.
    MembershipChanged {
        /// The version that the view has now.
        version: u64,
        /// The number of active members.
        members: usize,
    },
}
