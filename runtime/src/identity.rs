//! Identities of nodes and clusters, and what a node reports about itself.

use std::cmp::Ordering;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use rkyv::{Archive, Deserialize, Serialize};

/// The highest version of frames and envelopes that this release supports. Two nodes use the highest version
/// that both support.
pub const WIRE_VERSION: u16 = 2;

/// The lowest version of frames and envelopes that this release supports. Nodes without a common version
/// refuse each other.
pub const WIRE_VERSION_MIN: u16 = 2;

/// A node's public key (ed25519). It identifies the node for the lifetime of its data directory.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Archive, Serialize, Deserialize)]
pub struct NodeId(pub [u8; 32]);

/// Sorts ids by their bytes. Ids are the keys of many maps, and a derived comparison would call `memcmp` each time.
impl Ord for NodeId {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let half = |id: &Self, index: usize| u128::from_be_bytes(id.0.as_chunks().0[index]);
        half(self, 0).cmp(&half(other, 0)).then_with(|| half(self, 1).cmp(&half(other, 1)))
    }
}

impl PartialOrd for NodeId {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl NodeId {
    /// The first eight hexadecimal digits, for logs and tables.
    pub fn short(&self) -> String {
        self.to_string()[..8].to_owned()
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&blake3::Hash::from_bytes(self.0).to_hex())
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.short())
    }
}

impl FromStr for NodeId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        parse_hex(text).map(Self)
    }
}

/// The id of a cluster: generated once, when the cluster is founded, and stored by every member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Archive, Serialize, Deserialize)]
pub struct ClusterId(pub [u8; 16]);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl FromStr for ClusterId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        parse_hex(text).map(Self)
    }
}

/// The error for an id whose text does not have the expected number of hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected {digits} hexadecimal digits")]
pub struct ParseIdError {
    digits: usize,
}

fn parse_hex<const N: usize>(text: &str) -> Result<[u8; N], ParseIdError> {
    let wrong = ParseIdError { digits: N * 2 };
    if text.len() != N * 2 || !text.is_ascii() {
        return Err(wrong);
    }
    let mut bytes = [0; N];
    for (at, byte) in bytes.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&text[at * 2..at * 2 + 2], 16).map_err(|_| wrong)?;
    }
    Ok(bytes)
}

/// Counts the starts of one node: a restarted process is a new incarnation of the same node.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Archive, Serialize, Deserialize,
)]
pub struct Incarnation(pub u64);

/// Counts the changes of one shard's replica set.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Archive, Serialize, Deserialize,
)]
pub struct Epoch(pub u64);

/// A hash of the sorted list of the actor types that a node hosts. The list also has an entry that names the
/// node's build. Equal digests mean equal lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Archive, Serialize, Deserialize)]
pub struct TypesDigest(pub u64);

impl TypesDigest {
    /// The digest of a list of type names in any order.
    pub fn of<'a>(types: impl IntoIterator<Item = &'a str>) -> Self {
        let mut sorted: Vec<&str> = types.into_iter().collect();
        sorted.sort_unstable();
        let mut hasher = blake3::Hasher::new();
        for name in sorted {
            hasher.update(name.as_bytes());
            hasher.update(&[0]);
        }
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&hasher.finalize().as_bytes()[..8]);
        Self(u64::from_be_bytes(bytes))
    }
}

/// What a node reports about itself by gossip: everything that other nodes need to connect and to place
/// actors.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct NodeInfo {
    /// The node's public key, which identifies it in the whole cluster.
    pub node_id: NodeId,
    /// The node's incarnation, which is higher after each start.
    pub incarnation: Incarnation,
    /// The address at which other nodes can reach this one.
    pub peer_address: SocketAddr,
    /// The address of the node's HTTP server, if HTTP is enabled.
    pub http_address: Option<SocketAddr>,
    /// The configured name of the node.
    pub name: String,
    /// The failure zone. Empty if none is configured.
    pub zone: String,
    /// How many shards the node gets, relative to the weights of other nodes. With 0, the node takes no
    /// shards, for example during a drain.
    pub weight: u16,
    /// The [`WIRE_VERSION`] of the node's release, the highest that it supports.
    pub wire_version: u16,
    /// The digest of the actor types that the node hosts.
    pub types: TypesDigest,
}

impl NodeInfo {
    /// A node in its first incarnation that hosts no actors and has no name, no zone and no HTTP address.
    pub fn new(node_id: NodeId, peer_address: impl Into<SocketAddr>) -> Self {
        Self {
            node_id,
            incarnation: Incarnation(1),
            peer_address: peer_address.into(),
            http_address: None,
            name: String::new(),
            zone: String::new(),
            weight: 1,
            wire_version: WIRE_VERSION,
            types: TypesDigest::of([]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_ids_have_the_order_of_their_bytes() {
        let ids = (0..=32).map(|place| NodeId(std::array::from_fn(|index| u8::from(index == place))));
        for one in ids.clone() {
            assert!(ids.clone().all(|other| one.cmp(&other) == one.0.cmp(&other.0)), "{one}");
        }
    }

    #[test]
    fn node_id_text_round_trips() {
        let node = NodeId([0xab; 32]);
        assert_eq!(node.to_string().parse(), Ok(node));
        assert_eq!(node.short(), "abababab");
        assert!("zz".parse::<NodeId>().is_err());
        assert!("é".repeat(32).parse::<NodeId>().is_err());
    }

    #[test]
    fn digest_ignores_order_but_not_boundaries() {
        assert_eq!(TypesDigest::of(["a", "b"]), TypesDigest::of(["b", "a"]));
        assert_ne!(TypesDigest::of(["ab"]), TypesDigest::of(["a", "b"]));
    }
}
