//! The faults that tests can cause in a simulated cluster.

use std::time::Duration;

use gritmesh_runtime::{LossReason, NodeId};

use super::{TCP_PATIENCE, World, WorldEvent};

impl World {
    /// Kills a process. Its kernel resets the connections. With `silently`, the whole machine crashes and
    /// there is no reset.
    pub(crate) fn crash(&mut self, number: u16, silently: bool) {
        let id = Self::id(number);
        let node = self.nodes.get_mut(&id).expect("the node exists");
        node.running = false;
        let links = std::mem::take(&mut node.links);
        for peer in links {
            let survivor = self.nodes.get_mut(&peer).expect("the node exists");
            survivor.links.remove(&id);
            if silently {
                survivor.half_open.insert(id);
            } else {
                self.deliver(id, peer, WorldEvent::Lost { peer: id, reason: LossReason::Reset });
            }
        }
    }

    /// A machine that has started again answers data of an old connection with a reset.
    pub(super) fn reset_half_open(&mut self, id: NodeId, peer: NodeId) {
        let has_restarted = self.nodes[&peer].running;
        if has_restarted && self.nodes.get_mut(&id).expect("the node exists").half_open.remove(&peer) {
            self.deliver(peer, id, WorldEvent::Lost { peer, reason: LossReason::Reset });
        }
    }

    /// Suspends a process for a while. When the process continues, it gets the messages that arrived during
    /// the stall.
    pub(crate) fn stall(&mut self, number: u16, duration: Duration) {
        let id = Self::id(number);
        let node = self.nodes.get_mut(&id).expect("the node exists");
        if node.asleep_until.is_some_and(|until| until >= self.timeline.now) {
            // If the end of a stall moved, later messages would overtake those that wait for it.
            return;
        }
        let until = self.timeline.now + duration;
        node.asleep_until = Some(until);
        self.push(until, id, WorldEvent::Wake);
    }

    /// Separates these nodes from the others.
    pub(crate) fn partition(&mut self, numbers: &[u16]) {
        self.cut_off = numbers.iter().copied().map(Self::id).collect();
        self.lose_cut_links();
    }

    /// Unplugs a node from the network. Its own kernel and those of the other nodes report lost connections
    /// immediately.
    pub(crate) fn unplug(&mut self, number: u16) {
        let id = Self::id(number);
        (self.unplugged, self.cut_off) = (Some(id), [id].into());
        let links = std::mem::take(&mut self.nodes.get_mut(&id).expect("the node exists").links);
        for peer in links {
            self.nodes.get_mut(&peer).expect("the node exists").links.remove(&id);
            self.deliver(id, peer, WorldEvent::Lost { peer: id, reason: LossReason::Reset });
            self.deliver(peer, id, WorldEvent::Lost { peer, reason: LossReason::Reset });
        }
    }

    /// Resets the connection between two nodes, if there is one. They can connect again.
    pub(crate) fn reset_link(&mut self, one: u16, other: u16) {
        for (id, peer) in [(one, other), (other, one)].map(|(a, b)| (Self::id(a), Self::id(b))) {
            if self.nodes.get_mut(&id).expect("the node exists").links.remove(&peer) {
                self.deliver(peer, id, WorldEvent::Lost { peer, reason: LossReason::Reset });
            }
        }
    }

    /// Cuts the link from one node to another, in this direction only.
    pub(crate) fn cut_link(&mut self, from: u16, to: u16) {
        self.cut_links.insert((Self::id(from), Self::id(to)));
        self.lose_cut_links();
    }

    /// Breaks the connections over cut links after the TCP timeout.
    fn lose_cut_links(&mut self) {
        let pairs: Vec<(NodeId, NodeId)> = self
            .nodes
            .iter()
            .flat_map(|(id, node)| node.links.iter().map(|peer| (*id, *peer)))
            .filter(|(a, b)| self.is_cut(*a, *b) || self.is_cut(*b, *a))
            .collect();
        for (id, peer) in pairs {
            let lost = WorldEvent::Lost { peer, reason: LossReason::Unreachable };
            self.push(self.timeline.now + TCP_PATIENCE, id, lost);
        }
    }

    pub(crate) fn heal(&mut self) {
        self.cut_off.clear();
        self.cut_links.clear();
        self.unplugged = None;
    }

    pub(super) fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.cut_off.contains(&from) != self.cut_off.contains(&to) || self.cut_links.contains(&(from, to))
    }
}
