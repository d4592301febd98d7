//! Decides which peers may connect. The real network and the simulated one use the same rules.
//!
//! Each side of a new connection sends a [`Hello`] and checks the [`Hello`] of the peer. A node proves that
//! it knows the cluster's secret without sending it. The proof is a keyed hash over both node ids and both
//! nonces, so it is valid only once.
//!
//! An attacker who has received a proof can test guesses of the secret offline. So the dialling node sends
//! its proof first. The listening node sends its own proof only to a peer that has proved to know the secret.
//! In addition, deriving a key from a secret is deliberately slow.

#![expect(missing_docs, reason = "rkyv's derive adds a public item with an undocumented field")]

mod secret;

use rkyv::{Archive, Deserialize, Serialize};

pub use self::secret::{SECRET_CHARS_MAX, SECRET_CHARS_MIN, SECRETS_MAX, Secret, Secrets};
use crate::identity::{ClusterId, NodeInfo, WIRE_VERSION_MIN};

/// What a node reports about itself when a connection opens.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct Hello {
    /// The node's identity and addresses. The wire version in it is the highest that the node supports.
    pub info: NodeInfo,
    /// The lowest wire version that the node supports.
    pub wire_version_min: u16,
    /// The node's cluster, if it has joined or founded one.
    pub cluster: Option<ClusterId>,
    /// The configured name of the cluster. Empty if it has no name.
    pub cluster_name: String,
    /// The actor types that the node hosts, plus one entry that names the node's build. The list is sorted.
    pub types: Vec<String>,
}

impl Hello {
    /// The hello of a node without a cluster, a cluster name or actor types.
    pub fn new(info: NodeInfo) -> Self {
        let (cluster_name, types) = (String::new(), Vec::new());
        Self { info, wire_version_min: WIRE_VERSION_MIN, cluster: None, cluster_name, types }
    }

    /// The highest wire version that both nodes support, if there is one.
    pub fn common_wire_version(&self, other: &Self) -> Option<u16> {
        let highest = self.info.wire_version.min(other.info.wire_version);
        (self.wire_version_min.max(other.wire_version_min) <= highest).then_some(highest)
    }
}

/// The reason why a node refuses a peer.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The peer's proof shows that it does not know an accepted secret.
    #[error("the cluster secrets differ; give every node the same `--secret`")]
    WrongSecret,
    /// The nodes belong to different clusters.
    #[error(
        "the nodes belong to different clusters, {ours} and {theirs}; use an empty data directory to join another cluster"
    )]
    OtherCluster {
        /// The cluster of the refusing node.
        ours: ClusterId,
        /// The cluster of the refused node.
        theirs: ClusterId,
    },
    /// The clusters have different configured names.
    #[error(
        "the clusters have different names, {ours:?} and {theirs:?}; give every node the same `--cluster`"
    )]
    OtherName {
        /// The cluster name of the refusing node. Empty if it has none.
        ours: String,
        /// The cluster name of the refused node.
        theirs: String,
    },
    /// The nodes have no wire version in common.
    #[error(
        "no wire version is common to builds of {ours} and {theirs}; upgrade the {} node, whose build has version {}",
        if ours < theirs { "refusing" } else { "refused" },
        ours.min(theirs)
    )]
    WireVersion {
        /// The highest version of the refusing node.
        ours: u16,
        /// The highest version of the refused node.
        theirs: u16,
    },
    /// Another live process has the same identity.
    #[error("another running node has the same identity; every node needs a data directory of its own")]
    DuplicateIdentity,
    /// The peer violates the handshake protocol.
    #[error("the handshake is malformed: {detail}")]
    Malformed {
        /// Which rule of the handshake the peer has violated.
        detail: String,
    },
}

impl Refusal {
    /// The name of the refusal in logs and metrics. It never changes.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::WrongSecret => "wrong_secret",
            Self::OtherCluster { .. } => "other_cluster",
            Self::OtherName { .. } => "other_cluster_name",
            Self::WireVersion { .. } => "wire_version",
            Self::DuplicateIdentity => "duplicate_identity",
            Self::Malformed { .. } => "malformed_handshake",
        }
    }
}

/// Decides whether to admit a peer. `proof_holds` says whether the peer's proof is valid.
///
/// # Errors
/// The reason for a refusal.
pub fn admit(ours: &Hello, theirs: &Hello, proof_holds: bool) -> Result<(), Refusal> {
    if ours.common_wire_version(theirs).is_none() {
        let (ours, theirs) = (ours.info.wire_version, theirs.info.wire_version);
        return Err(Refusal::WireVersion { ours, theirs });
    }
    if !proof_holds {
        return Err(Refusal::WrongSecret);
    }
    if theirs.info.node_id == ours.info.node_id {
        return Err(Refusal::DuplicateIdentity);
    }
    if ours.cluster_name != theirs.cluster_name {
        let (ours, theirs) = (ours.cluster_name.clone(), theirs.cluster_name.clone());
        return Err(Refusal::OtherName { ours, theirs });
    }
    match (ours.cluster, theirs.cluster) {
        (Some(ours), Some(theirs)) if ours != theirs => Err(Refusal::OtherCluster { ours, theirs }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NodeId, WIRE_VERSION};

    fn hello(node: u8, cluster: Option<u8>) -> Hello {
        let info = NodeInfo::new(NodeId([node; 32]), ([127, 0, 0, 1], 7946));
        Hello { cluster: cluster.map(|byte| ClusterId([byte; 16])), ..Hello::new(info) }
    }

    #[test]
    fn the_most_basic_reason_is_reported() {
        let ours = hello(1, Some(1));
        assert_eq!(admit(&ours, &hello(2, Some(1)), true), Ok(()));
        assert_eq!(admit(&ours, &hello(2, None), true), Ok(()));
        assert_eq!(admit(&ours, &hello(2, Some(1)), false), Err(Refusal::WrongSecret));
        assert_eq!(admit(&ours, &hello(1, Some(1)), true), Err(Refusal::DuplicateIdentity));
        assert!(matches!(admit(&ours, &hello(2, Some(2)), true), Err(Refusal::OtherCluster { .. })));
        let mut newer = hello(2, Some(2));
        newer.wire_version_min = WIRE_VERSION + 1;
        newer.info.wire_version = WIRE_VERSION + 1;
        assert!(matches!(admit(&ours, &newer, false), Err(Refusal::WireVersion { .. })));
    }

    #[test]
    fn a_named_cluster_refuses_other_names_and_no_name() {
        let named = |name: &str| Hello { cluster_name: name.into(), ..hello(2, None) };
        let ours = Hello { cluster_name: "shop".into(), ..hello(1, Some(1)) };
        assert_eq!(admit(&ours, &named("shop"), true), Ok(()));
        for other in ["test", ""] {
            assert!(matches!(admit(&ours, &named(other), true), Err(Refusal::OtherName { .. })), "{other}");
            assert!(matches!(admit(&named(other), &ours, true), Err(Refusal::OtherName { .. })), "{other}");
        }
        assert_eq!(
            admit(&ours, &named("test"), false),
            Err(Refusal::WrongSecret),
            "a peer without the secret must not learn the name of the cluster"
        );
    }

    #[test]
    fn two_builds_use_the_highest_common_version() {
        let speaks = |least, most| {
            let mut hello = hello(1, None);
            (hello.wire_version_min, hello.info.wire_version) = (least, most);
            hello
        };
        for (ours, theirs, common) in [
            ((2, 2), (2, 2), Some(2)),
            ((2, 3), (2, 2), Some(2)),
            ((2, 4), (3, 5), Some(4)),
            ((2, 2), (3, 4), None),
            ((3, 2), (1, 9), None),
        ] {
            let (ours, theirs) = (speaks(ours.0, ours.1), speaks(theirs.0, theirs.1));
            assert_eq!(ours.common_wire_version(&theirs), common);
            assert_eq!(theirs.common_wire_version(&ours), common);
        }
    }
}
