//! The log lines about outages.

use std::time::Duration;

use gritmesh_runtime::{NodeInfo, ShardId};

/// One log line. The start and the end of an outage both have the level `WARN` or above.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Record {
    Member {
        info: Box<NodeInfo>,
        change: Change,
    },
    /// The number of changes of members that were not logged one by one, because there were too many.
    MembersSuppressed {
        changes: usize,
    },
    MajorityLost {
        shards: usize,
        of: usize,
        lasted: Duration,
    },
    MajorityRegained {
        shards: usize,
        of: usize,
        lasted: Duration,
    },
    /// Shards have only one voter.
    SoleVoters {
        shards: usize,
        of: usize,
        lasted: Duration,
    },
    ReplicatedAgain {
        shards: usize,
        lasted: Duration,
    },
    LeadershipLost {
        shards: usize,
        of: usize,
    },
    /// This node took over shards from nodes that are down.
    LeadershipWon {
        shards: usize,
        of: usize,
    },
    /// This node leads shards again that it had lost before.
    LeadershipRegained {
        shards: usize,
        of: usize,
    },
    /// This node took over shards from nodes that left.
    LeadershipInherited {
        shards: usize,
        of: usize,
    },
    Unserved {
        shards: usize,
        of: usize,
        named: Vec<ShardId>,
        lasted: Duration,
    },
    ServedAgain {
        shards: usize,
        lasted: Duration,
    },
    NotReady {
        waits_for: String,
        lasted: Duration,
    },
    ReadyAgain {
        lasted: Duration,
    },
}

/// A change of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Up,
    /// The member was down and is up again.
    Back,
    Reachable,
    Unreachable,
    Down,
    Left,
}

impl Record {
    pub(crate) fn log(&self) {
        match self {
            Self::Member { info, change } => log_member(info, *change),
            Self::MembersSuppressed { changes } => {
                tracing::warn!(changes, "more members have changed than were logged one by one");
            }
            Self::MajorityLost { shards, of, lasted } => {
                let lasted_s = lasted.as_secs();
                tracing::error!(
                    shards,
                    of,
                    lasted_s,
                    "shards have no majority of replicas: their actors refuse calls"
                );
            }
            Self::MajorityRegained { shards, of, lasted } => {
                let lasted_s = lasted.as_secs();
                tracing::warn!(shards, of, lasted_s, "all shards have a majority of their replicas again");
            }
            Self::SoleVoters { shards, of, lasted } => {
                let lasted_s = lasted.as_secs();
                tracing::warn!(shards, of, lasted_s, "shards have only one voter: new steps are on one disk");
            }
            Self::ReplicatedAgain { shards, lasted } => {
                tracing::warn!(shards, lasted_s = lasted.as_secs(), "all shards have more than one voter");
            }
            Self::LeadershipLost { shards, of } => {
                tracing::warn!(shards, of, "leadership of shards was lost, and no other node leads them");
            }
            Self::LeadershipWon { shards, of } => {
                tracing::warn!(shards, of, "leadership of shards was taken over from nodes that are down");
            }
            Self::LeadershipRegained { shards, of } => {
                tracing::warn!(shards, of, "this node leads shards again whose leadership it had lost");
            }
            Self::LeadershipInherited { shards, of } => {
                tracing::info!(shards, of, "this node leads shards of nodes that have left");
            }
            Self::Unserved { shards, of, named, lasted } => {
                let numbers: Vec<String> = named.iter().map(|shard| shard.0.to_string()).collect();
                let (first, lasted_s) = (numbers.join(", "), lasted.as_secs());
                tracing::error!(
                    shards,
                    of,
                    first,
                    lasted_s,
                    "no node serves shards although a majority of their replicas is up"
                );
            }
            Self::ServedAgain { shards, lasted } => {
                tracing::warn!(shards, lasted_s = lasted.as_secs(), "all shards are served again");
            }
            Self::NotReady { waits_for, lasted } => {
                tracing::warn!(waits_for, lasted_s = lasted.as_secs(), "no longer ready");
            }
            Self::ReadyAgain { lasted } => tracing::warn!(lasted_s = lasted.as_secs(), "ready again"),
        }
    }
}

fn log_member(info: &NodeInfo, change: Change) {
    macro_rules! line {
        ($level:ident, $state:literal, $what:literal) => {{
            let (node, address) = (info.node_id.short(), info.peer_address);
            tracing::$level!(node, name = info.name, %address, state = $state, $what);
        }};
    }
    match change {
        Change::Up => line!(info, "alive", "a member is up"),
        Change::Back => line!(warn, "alive", "a member that was down is up again"),
        Change::Reachable => line!(info, "alive", "a member answers again"),
        Change::Unreachable => line!(info, "unreachable", "a member does not answer"),
        Change::Down => line!(warn, "down", "a member is down"),
        Change::Left => line!(info, "left", "a member has left"),
    }
}
