//! Sorted maps made of objects: the trees of cores, and the mailboxes.
//!
//! **Problem.** A change of one entry among a million must be cheap. A balanced tree achieves that, but its shape
//! depends on the order of the changes, so equal content would have different ids.
//!
//! **Design.** The map is a prolly tree. Its entries are sorted by key and split into nodes at positions that
//! depend on the entries themselves (`boundary`). The nodes of one level are the entries of the next, up to a
//! level with a single node. So the shape is a pure function of the content, an edit changes only adjacent
//! nodes and those above them, and a comparison of two maps skips all nodes with equal ids.
//!
//! **Deliberately absent.** Any order other than by bytes, and merges of diverged maps, because a chain never
//! forks.

mod boundary;
mod compare;
mod edit;
mod node;
mod read;
mod replaced;
mod value;

pub use boundary::NODE_BYTES_LIMIT;
pub use compare::{Compared, Difference, compare, diff};
pub use edit::{Changes, Edited};
pub(crate) use node::check as check_node;
pub use read::{MapIter, RecentNodes, SortedMap};
pub(crate) use replaced::{references, replaced};
pub use value::{INLINE_VALUE_BYTES_MAX, KEY_BYTES_MAX, MapKind, Value};
