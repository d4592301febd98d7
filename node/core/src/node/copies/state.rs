//! A node's state for the copies that it sends and receives in the background.

use parking_lot::Mutex;

use super::activity::Activity;
use super::pace::Pace;
use super::round::{Confirmation, RoundProgress};

/// The copies of one node.
#[derive(Default)]
pub(in crate::node) struct Copies {
    pub(super) activity: Mutex<Activity>,
    pub(super) sending: Mutex<Pace>,
    pub(super) receiving: Mutex<Pace>,
    /// The progress of the round that sends pieces to the nodes that lack them.
    pub(in crate::node) round: Mutex<RoundProgress>,
    pub(in crate::node) confirmation: Mutex<Confirmation>,
}
