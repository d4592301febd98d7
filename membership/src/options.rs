//! The options of the membership, and the state of a node when it starts.

use std::net::SocketAddr;
use std::time::Duration;

use gritmesh_runtime::{ClusterId, NAME_BYTES_MAX, NodeInfo};

use crate::identity::LABEL_BYTES_MAX;
use crate::limits::MembershipLimits;
use crate::message::TYPES_MAX;

/// Maximum number of seed addresses of one node. A node dials them as long as it runs, so there should be
/// only a few.
pub const SEEDS_MAX: usize = 64;

/// Times and sizes of the protocol. The defaults suit a data centre. The crate's documentation lists
/// measurements with these values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// How often this node probes another one. It probes every member once, in random order, before it begins
    /// again.
    pub probe_period: Duration,
    /// How long a probed member has to answer before this node asks other members to probe it. At most half
    /// of `probe_period`.
    pub probe_timeout: Duration,
    /// How many other members this node asks to probe a member that has not answered.
    pub indirect_probes: usize,
    /// How long a suspected member has to refute the suspicion before it counts as down. If the suspicion is
    /// based on another node's report, this time grows with the logarithm of the number of members.
    pub suspicion: Duration,
    /// In small clusters, a silent member counts as down this long after any member last heard from it.
    /// [`MembershipLimits::small_members`] defines which clusters are small.
    pub detection: Duration,
    /// Minimum time that a suspected member has to refute the suspicion. It counts from the start of the
    /// suspicion, or from the last message of the member if that is later.
    pub suspicion_min: Duration,
    /// How often this node sends news to other members.
    pub gossip_period: Duration,
    /// To how many members this node sends the news each time.
    pub gossip_fanout: usize,
    /// How often this node contacts members that are down. This detects that a partition has healed.
    pub announce_to_down_period: Duration,
    /// How long the first seed node waits for the answers of all other seed nodes before it founds a cluster.
    /// After that a majority is enough. If the first seed address is a host name, its addresses must stay the
    /// same for this long.
    pub found_after: Duration,
    /// If the first seed address is a host name: how many addresses the name must have before a cluster is
    /// founded. 0 if the number of nodes is unknown.
    pub expect: usize,
    /// If this node listens on IPv4: the IPv6 addresses of its machine, with its port. The machine's name may resolve
    /// to them. They are not this node's own, because another process may listen there.
    pub spare_addresses: Vec<SocketAddr>,
    /// The operator's name for the cluster, or empty. Nodes with different names refuse each other.
    pub cluster_name: String,
    /// The name of the application's build that this node runs, or empty. At most 128 printable bytes.
    pub build: String,
    /// The highest format level of logs and rows that this node supports.
    pub format_level: u8,
    /// The number of the last decision about deployments that this node knows; 0 if there is none.
    pub decision: u64,
    /// The first and the longest pause between two dials of one seed. The pause doubles with each dial.
    pub dial_retry: (Duration, Duration),
    /// A failed dial within this time after a connection reset is a sign that the peer's process has ended.
    pub reset_window: Duration,
    /// The pause between the two dials after a connection reset.
    pub redial_after: Duration,
    /// If this node handles a deadline late by more than this time, it assumes that its process was suspended, and
    /// postpones all its deadlines.
    pub stall_after: Duration,
    /// After a stall, this node postpones its deadlines by this extra time, so that it reads the queued messages first.
    pub stall_grace: Duration,
    /// How long another process with this node's identity may keep running before this process stops.
    pub duplicate_patience: Duration,
    /// How long a leaving node waits so that its last messages are sent.
    pub leave_linger: Duration,
    /// Resource limits.
    pub limits: MembershipLimits,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            probe_period: Duration::from_millis(200),
            probe_timeout: Duration::from_millis(80),
            indirect_probes: 3,
            suspicion: Duration::from_millis(1500),
            detection: Duration::from_millis(1850),
            suspicion_min: Duration::from_millis(500),
            gossip_period: Duration::from_millis(200),
            gossip_fanout: 3,
            announce_to_down_period: Duration::from_secs(1),
            found_after: Duration::from_secs(3),
            expect: 0,
            spare_addresses: Vec::new(),
            cluster_name: String::new(),
            build: String::new(),
            format_level: 1,
            decision: 0,
            dial_retry: (Duration::from_millis(250), Duration::from_secs(5)),
            reset_window: Duration::from_secs(1),
            redial_after: Duration::from_millis(150),
            stall_after: Duration::from_millis(200),
            stall_grace: Duration::from_millis(100),
            duplicate_patience: Duration::from_secs(3),
            leave_linger: Duration::from_millis(100),
            limits: MembershipLimits::PRODUCTION,
        }
    }
}

impl Options {
    /// Checks that the options are consistent.
    ///
    /// # Errors
    /// The first violation.
    pub fn validate(&self) -> Result<(), OptionsError> {
        let wrong = |option, rule| Err(OptionsError::Option { option, rule });
        for (option, duration) in [
            ("probe_timeout", self.probe_timeout),
            ("suspicion", self.suspicion),
            ("suspicion_min", self.suspicion_min),
            ("gossip_period", self.gossip_period),
            ("announce_to_down_period", self.announce_to_down_period),
            ("dial_retry", self.dial_retry.0),
            ("redial_after", self.redial_after),
            ("stall_after", self.stall_after),
        ] {
            if duration < Duration::from_millis(1) {
                return wrong(option, "be at least a millisecond");
            }
        }
        if self.probe_timeout * 2 > self.probe_period {
            return wrong("probe_timeout", "be at most half of probe_period");
        }
        if self.indirect_probes == 0 || self.gossip_fanout == 0 {
            return wrong("indirect_probes and gossip_fanout", "be at least 1");
        }
        if self.dial_retry.0 > self.dial_retry.1 {
            return wrong("dial_retry", "start with the shorter pause");
        }
        Ok(())
    }
}

/// The state of a node when its membership starts.
#[derive(Clone, Debug)]
pub struct Start {
    /// The node's information about itself.
    pub info: NodeInfo,
    /// The actor types the node hosts, in any order.
    pub types: Vec<String>,
    /// The cluster of the node, as found on its disk.
    pub cluster: Option<ClusterId>,
    /// Addresses of peers to dial, as given by the operator.
    pub seeds: Vec<String>,
    /// The addresses and names of this node itself. The node does not dial them, even if they are among the
    /// seed addresses.
    pub own_addresses: Vec<String>,
}

impl Start {
    /// Checks the values that the operator has set.
    ///
    /// # Errors
    /// The first value that is out of bounds.
    pub fn validate(&self) -> Result<(), OptionsError> {
        for (label, text) in [("name", &self.info.name), ("zone", &self.info.zone)] {
            if text.len() > LABEL_BYTES_MAX {
                return Err(OptionsError::Label { label, bytes: text.len() });
            }
        }
        if self.seeds.len() > SEEDS_MAX {
            return Err(OptionsError::Seeds { count: self.seeds.len() });
        }
        if self.types.len() > TYPES_MAX {
            return Err(OptionsError::Types { count: self.types.len() });
        }
        match self.types.iter().find(|name| name.len() > NAME_BYTES_MAX) {
            Some(name) => Err(OptionsError::Label { label: "actor type", bytes: name.len() }),
            None => Ok(()),
        }
    }
}

/// Why a node's membership cannot start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OptionsError {
    /// An option is out of bounds.
    #[error("{option} must {rule}")]
    Option {
        /// The name of the option.
        option: &'static str,
        /// The rule that it violates.
        rule: &'static str,
    },
    /// A name is too long.
    #[error("the {label} has {bytes} bytes, which is too long")]
    Label {
        /// Which name is too long, such as `actor type`.
        label: &'static str,
        /// The length of the name in bytes.
        bytes: usize,
    },
    /// There are too many seed addresses.
    #[error("there are {count} seeds; at most {SEEDS_MAX} are allowed")]
    Seeds {
        /// The number of seed addresses.
        count: usize,
    },
    /// There are too many actor types.
    #[error("there are {count} actor types; at most {TYPES_MAX} are allowed")]
    Types {
        /// The number of actor types.
        count: usize,
    },
}
