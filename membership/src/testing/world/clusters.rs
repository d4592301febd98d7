//! Simulated clusters with which tests begin.

use std::collections::BTreeSet;
use std::time::Duration;

use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{ClusterId, NodeId};
use gritmesh_testkit::SimulatedWorld;

use super::{World, address};
use crate::Event;
use crate::identity::Identity;
use crate::message::{LISTED_MAX, Member, Message};

impl World {
    /// A world without nodes, in which an observer checks every event of every node.
    pub(crate) fn observed(number: u64) -> Self {
        Self { is_observed: true, ..Self::new(number) }
    }

    /// A cluster of the nodes 1 to `size` that has formed. All nodes have the addresses of the first three as
    /// seed addresses.
    pub(crate) fn settled(number: u64, size: u16) -> Self {
        let mut world = Self::new(number);
        let seeds: Vec<u16> = (1..=size.min(3)).collect();
        (1..=size).for_each(|node| world.start(node, &seeds));
        world.advance(Duration::from_secs(10));
        assert!(world.agree(size.into()), "the cluster forms: {:?}", world.sizes());
        world
    }

    /// A cluster in which all nodes already know and are connected to each other. This is faster than letting
    /// a large cluster form.
    pub(crate) fn fully_connected(number: u64, size: u16) -> Self {
        let mut world = Self::new(number);
        let cluster = Some(ClusterId([1; 16]));
        for node in 1..=size {
            let seeds = if node == 1 { Vec::new() } else { vec![address(1)] };
            world.launch(node, seeds, 1, cluster);
        }
        let hellos: Vec<Hello> = world.nodes.values().map(|node| node.machine.hello()).collect();
        let members: Vec<Member> =
            hellos.iter().map(|hello| Member::alive(Identity::new(hello.info.clone()))).collect();
        let ids: BTreeSet<NodeId> = world.nodes.keys().copied().collect();
        let lists: Vec<Vec<u8>> = members
            .chunks(LISTED_MAX)
            .map(|chunk| Message::Members { members: chunk.to_vec(), last: true }.encode())
            .collect();
        let now = world.timeline.now;
        for (id, node) in &mut world.nodes {
            let mut ignored = Vec::new();
            node.links = ids.iter().copied().filter(|other| other != id).collect();
            for hello in hellos.iter().filter(|hello| hello.info.node_id != *id) {
                node.machine.handle(now, Event::Connected(hello), &mut ignored);
                ignored.clear();
            }
            let from = *node.links.first().expect("the node has a link");
            for body in &lists {
                node.machine.handle(now, Event::Received { from, body }, &mut ignored);
            }
        }
        world.advance(Duration::from_secs(1));
        assert!(world.agree(size.into()));
        world
    }
}
