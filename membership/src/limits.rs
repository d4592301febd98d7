//! The limits of the membership, each with the reason for its value. They may differ between nodes.

use std::time::Duration;

use gritmesh_runtime::limits;

use crate::message::LISTED_MAX;

limits! {
    /// Limits of a node's membership.
    pub struct MembershipLimits in "membership" {
        /// In a cluster with fewer other members than this, the node reports a failed probe to all of them
        /// immediately, and exchanges whole member lists at any difference. A larger cluster would send too much.
        small_members: usize = 16, small ["0", "2"];
        /// Maximum number of members that this node notifies directly when it declares a member down or
        /// changes its weight. Gossip informs the others, so the cost does not grow with the cluster.
        told: usize = 16, small ["0", "1"];
        /// Maximum number of members in one message. Longer member lists are split.
        listed: usize = LISTED_MAX, small ["1", "2"];
        /// Maximum size of a foca packet in bytes. It limits how much news one ping contains. One member with
        /// a long name and zone must fit.
        packet_bytes: usize = 8 * 1024, small ["700"];
        /// The average time between two comparisons of this node's member list with that of a random other node.
        compare_period: Duration = Duration::from_secs(30), small ["1s"];
        /// The pause between two lookups of a seed name while there are other members. Only the sides of a long
        /// partition need these lookups to find each other, so they are rare.
        name_refresh: Duration = Duration::from_secs(5 * 60), small ["10s"];
        /// Minimum time between two member lists sent to the same peer. A list is large, so without this
        /// limit a peer could cause much traffic with few requests.
        serve_pause: Duration = Duration::from_millis(200), small ["1s"];
        /// Maximum number of down members that this node contacts in each periodic check for returned members.
        called_at_once: usize = 2, small ["1"];
        /// Maximum number of down members that this node contacts in one batch after another down member has returned.
        called_in_a_row: usize = 16, small ["1"];
        /// How long a member that is down or has left is remembered.
        remembered: Duration = Duration::from_secs(24 * 60 * 60), small ["5s"];
        /// How long a dead member is remembered if this node knows it only from reports. This is longer than
        /// gossip needs to inform all members.
        unmet_remembered: Duration = Duration::from_secs(60), small ["5s"];
        /// Maximum number of members that this node knows only from reports, including dead ones. It must be
        /// large enough for a node that joins a cluster of a thousand, because it hears of all members at
        /// once.
        unmet: usize = 1024, small ["1", "3"];
        /// How long after its start a process gives way to another process with the same identity. If it finds such a
        /// process within this time, it stops.
        young: Duration = Duration::from_secs(30), small ["2s"];
        /// How long a node ignores older versions of a broadcast after it has last received a newer one. An older version is
        /// never in flight for this long. The time is limited, because otherwise a false broadcast with the highest
        /// version would suppress all later broadcasts forever.
        version_memory: Duration = Duration::from_secs(30), small ["1s"];
        /// Maximum number of lists of actor types that are requested at the same time.
        types_asked: usize = 16, small ["1"];
    }
}
