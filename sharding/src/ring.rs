//! Maps a point to an ordered list of nodes: consistent hashing with virtual nodes.
//!
//! **Problem.** All nodes and all releases must map a point to the same node. Each node must own a share of
//! the ring that follows its weight. When a node joins or leaves, only its own share may move.
//!
//! **Design.** Every member owns points on a 64-bit circle, in proportion to its weight. Any other position
//! belongs to the owner of the next point clockwise. The crate `hashring` stores the circle. The positions
//! of a member's points are the words of a BLAKE3 stream that follows from the node's id. `hashring` hashes
//! each point, but the input that `derive(Hash)` passes to a hasher may differ between compilers. So this
//! module has its own hasher, which returns the position unchanged. If a member gets fewer points, it keeps
//! the first ones of its stream, so only the arcs of the dropped points get a new owner.
//!
//! **How many points.** The share of a member with `v` points deviates by about `1/sqrt(v)` from its fair share.
//! Even the worst of 50 members must stay within 10 %, which is about five standard deviations and needs a `v` of
//! about 2,500. In 150 such rings, the worst node was off by 7.5 %. A ring of 50 members takes 5 ms to build, one
//! of 1,000 members 120 ms and 60 MB. [`propose_replicas`](crate::propose_replicas) counts whole shards and does
//! not need this precision, so it uses a ring with a fortieth of the points.
//!
//! **Deliberately absent.** Adding members to a ring and removing them. Rebuilding the ring is cheap, and the
//! result depends only on the current members.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hash, Hasher};

use gritmesh_runtime::{NodeId, Token};
use hashring::HashRing;

/// Points on the ring per unit of weight: enough that the worst of 50 equal members is within 10 % of its
/// fair share.
pub const VIRTUAL_NODES_PER_WEIGHT: u32 = 2560;

/// Points per unit of weight on a ring that need not spread loads evenly, because the caller balances them
/// itself.
const VIRTUAL_NODES_PER_WEIGHT_COARSE: u32 = 64;

/// Up to this weight, one unit of weight is worth [`VIRTUAL_NODES_PER_WEIGHT`] points. If the heaviest member
/// exceeds this weight, all point counts are halved until that member is within the limit. So weights of 100 and
/// 200 do not need a hundred times as many points as 1 and 2.
const WEIGHT_UNSCALED_MAX: u16 = 4;

/// Maximum number of points on one ring. They take about 100 MB. Above this limit all counts are halved, and
/// shares become less even.
pub const VIRTUAL_NODES_MAX: usize = 1 << 22;

/// A node as the ring sees it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RingMember {
    /// The id of the member.
    pub node: NodeId,
    /// How much of the ring the member owns, relative to the weights of the other members. A member of weight
    /// 0 owns nothing.
    pub weight: u16,
    /// The member's failure zone. Members without a zone form one zone together.
    pub zone: String,
}

/// The order of the members for each token. A ring is immutable: when the members change, build a new ring.
#[derive(Clone, Debug)]
pub struct Ring {
    members: Vec<RingMember>,
    circle: HashRing<VirtualNode, Positions>,
}

impl Ring {
    /// Builds the ring of these members, given in any order. If a node has two entries, the heavier one counts.
    pub fn new(members: impl IntoIterator<Item = RingMember>) -> Self {
        Self::with_density(members, VIRTUAL_NODES_PER_WEIGHT)
    }

    /// Builds a ring with a fortieth of the points. This is faster, but the shares are less even.
    pub(crate) fn coarse(members: impl IntoIterator<Item = RingMember>) -> Self {
        Self::with_density(members, VIRTUAL_NODES_PER_WEIGHT_COARSE)
    }

    fn with_density(members: impl IntoIterator<Item = RingMember>, per_weight: u32) -> Self {
        let members = distinct(members);
        let shift = halvings(&members, per_weight);
        let mut points: Vec<VirtualNode> = Vec::new();
        for (index, member) in members.iter().enumerate() {
            let count = virtual_nodes(member.weight, per_weight, shift);
            let member = index as u32;
            points.extend(
                positions(member_stream(&members[index]), count).map(|at| VirtualNode { at, member }),
            );
        }
        // Each position must belong to one member. If two members have the same position, the member with the
        // smaller node id keeps it.
        points.sort_unstable_by_key(|point| (point.at, point.member));
        points.dedup_by_key(|point| point.at);
        let mut circle = HashRing::with_hasher(Positions);
        circle.batch_add(points);
        Self { members, circle }
    }

    /// The members with a weight, sorted by node id.
    pub fn members(&self) -> &[RingMember] {
        &self.members
    }

    /// The node that a point belongs to. `None` if no member has a weight.
    pub fn first(&self, point: Token) -> Option<NodeId> {
        self.at_or_after(point.0).map(|found| self.members[found.member as usize].node)
    }

    /// All nodes, each once, clockwise from a point.
    pub fn order(&self, point: Token) -> impl Iterator<Item = NodeId> + '_ {
        self.members_from(point).map(|member| member.node)
    }

    /// The points of the ring clockwise from a position, each with its distance from there and the index of
    /// its member.
    pub(crate) fn walk(&self, from: Token) -> Walk<'_> {
        Walk { ring: self, from: from.0, next: from.0, left: self.circle.len() }
    }

    fn members_from(&self, point: Token) -> impl Iterator<Item = &RingMember> {
        let mut seen = vec![false; self.members.len()];
        let mut left = self.members.len();
        let mut walk = self.walk(point);
        std::iter::from_fn(move || {
            while left > 0 {
                let (_, member) = walk.next()?;
                if !std::mem::replace(&mut seen[member], true) {
                    left -= 1;
                    return Some(&self.members[member]);
                }
            }
            None
        })
    }

    fn at_or_after(&self, position: u64) -> Option<&VirtualNode> {
        self.circle.get(&position)
    }
}

/// The iterator of [`Ring::walk`].
#[derive(Debug)]
pub(crate) struct Walk<'a> {
    ring: &'a Ring,
    from: u64,
    next: u64,
    left: usize,
}

impl Iterator for Walk<'_> {
    type Item = (u64, usize);

    fn next(&mut self) -> Option<(u64, usize)> {
        self.left = self.left.checked_sub(1)?;
        let found = self.ring.at_or_after(self.next)?;
        self.next = found.at.wrapping_add(1);
        Some((found.at.wrapping_sub(self.from), found.member as usize))
    }
}

/// The members whose weight is not zero, sorted by node id, one per node.
fn distinct(members: impl IntoIterator<Item = RingMember>) -> Vec<RingMember> {
    let mut sorted: Vec<RingMember> = members.into_iter().filter(|member| member.weight > 0).collect();
    sorted.sort_unstable();
    let by_node: BTreeMap<NodeId, RingMember> =
        sorted.into_iter().map(|member| (member.node, member)).collect();
    by_node.into_values().collect()
}

/// How often all counts of points must be halved, so that they stay within the limits.
fn halvings(members: &[RingMember], per_weight: u32) -> u32 {
    let heaviest = members.iter().map(|member| member.weight).max().unwrap_or(0);
    let fits = |shift: u32| {
        let total: usize = members.iter().map(|member| virtual_nodes(member.weight, per_weight, shift)).sum();
        heaviest >> shift <= WEIGHT_UNSCALED_MAX && total <= VIRTUAL_NODES_MAX
    };
    (0..u16::BITS - 1).find(|shift| fits(*shift)).unwrap_or(u16::BITS - 1)
}

fn virtual_nodes(weight: u16, per_weight: u32, shift: u32) -> usize {
    ((u32::from(weight) * per_weight) >> shift).max(1) as usize
}

fn member_stream(member: &RingMember) -> blake3::OutputReader {
    let mut hasher = blake3::Hasher::new_derive_key("gritmesh 2026 ring positions");
    hasher.update(&member.node.0);
    hasher.finalize_xof()
}

fn positions(mut stream: blake3::OutputReader, count: usize) -> impl Iterator<Item = u64> {
    let mut bytes = vec![0; count * 8];
    stream.fill(&mut bytes);
    (0..count).map(move |index| {
        let word = bytes[index * 8..index * 8 + 8].try_into().expect("the slice has eight bytes");
        u64::from_le_bytes(word)
    })
}

#[derive(Clone, Copy, Debug)]
struct VirtualNode {
    at: u64,
    member: u32,
}

impl Hash for VirtualNode {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.at);
    }
}

/// A hasher that returns each position unchanged as its hash.
#[derive(Clone, Copy, Debug)]
struct Positions;

impl BuildHasher for Positions {
    type Hasher = Position;

    fn build_hasher(&self) -> Position {
        Position(0)
    }
}

#[derive(Debug)]
struct Position(u64);

impl Hasher for Position {
    fn write(&mut self, _: &[u8]) {
        unreachable!("a position is hashed as one u64");
    }

    fn write_u64(&mut self, position: u64) {
        self.0 = position;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests;
