//! The timers of the membership machine, which the code calls alarms.

use gritmesh_runtime::{Incarnation, Instant, NodeId};

use crate::identity::Identity;
use crate::swim::SwimTimer;

/// What the machine does when a deadline has passed.
#[derive(Debug)]
pub(super) enum Alarm {
    /// Any timer of foca other than the end of a suspicion.
    Swim(SwimTimer),
    /// A member that did not answer this node's probe has had enough time to refute the suspicion.
    Suspicion { timer: SwimTimer, began: Instant },
    /// Dial the seed addresses and start the periodic work.
    Start,
    /// [`Options::found_after`](crate::Options::found_after) has passed, so a majority of the seed nodes is
    /// enough to found a cluster.
    Found,
    /// If the first seed address is a host name: check again whether this node may found a cluster.
    Name,
    /// Ask each peer whose cluster is unknown which cluster it belongs to.
    AskClusters,
    /// Check whether the seed address with this index must be dialled.
    Seed(usize),
    /// Request the member list again, if no peer has answered.
    Pull,
    /// Compare member lists with a random member.
    Compare,
    /// Compare member lists once more, some time after a change.
    CompareOnce,
    /// Send news to other members.
    Spread,
    /// Contact some members that are down.
    ContactDown,
    /// Contact all members that are down, a few at a time.
    ContactAllDown { after: Option<NodeId> },
    /// Request lists of actor types.
    Types,
    /// Dial a member again after its connection was reset.
    Redial(NodeId),
    /// The reset of a peer's connection is too old to prove that the peer's process has ended.
    LostConnectionExpired(NodeId),
    /// Remove a lost peer from the network, unless it has connected again or is a member.
    RemoveStranger(NodeId),
    /// A member that was reported down has had enough time to refute the report.
    RefutationDue { identity: Identity, incarnation: foca::Incarnation, began: Instant },
    /// At least half of a suspected member's time to refute has passed. Ask peers whether they know a refutation.
    RefutationLate { identity: Identity, incarnation: foca::Incarnation },
    /// Dial the next members that are known only from reports.
    DialUnverified,
    /// A member that was dialled should have connected by now.
    Unverified { node: NodeId, incarnation: Incarnation },
    /// A connected member that was reported gone should have answered by now.
    Claim { node: NodeId, began: Instant },
    /// A member whose answer was forwarded should have answered directly by now.
    DirectAnswerDue(NodeId),
    /// This node has announced that it leaves, and its last messages have had time to be sent.
    Left,
}

impl Alarm {
    /// If this alarm ends a suspicion: the suspected member, and when the suspicion began.
    pub(super) const fn suspicion(&self) -> Option<(NodeId, Instant)> {
        match self {
            Self::Suspicion { timer: SwimTimer::ChangeSuspectToDown { member_id: identity, .. }, began }
            | Self::RefutationDue { identity, began, .. } => Some((identity.node_id(), *began)),
            _ => None,
        }
    }

    /// The foca timer in this alarm, if there is one. Foca defines the order of timers that are due together.
    pub(super) const fn as_swim(&self) -> Option<&SwimTimer> {
        match self {
            Self::Swim(timer) | Self::Suspicion { timer, .. } => Some(timer),
            _ => None,
        }
    }
}
