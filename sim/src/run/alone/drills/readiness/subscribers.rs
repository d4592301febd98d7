//! An application that reads the view once and then follows the events always knows the members of the view.

use std::collections::BTreeMap;

use futures::{FutureExt, StreamExt};
use gritmesh_core::{ClusterEvent, ClusterEvents, MemberState, Node};
use gritmesh_runtime::{Incarnation, NodeId};

use crate::cluster::Sim;

/// The other members that are up.
type Others = BTreeMap<NodeId, (Incarnation, MemberState)>;

/// One subscriber for each process, by the number of its node and its incarnation.
#[derive(Default)]
pub(super) struct Subscribers(BTreeMap<(u16, u64), Subscriber>);

struct Subscriber {
    events: ClusterEvents,
    others: Others,
    /// The number of active members, including the node itself.
    active: usize,
}

impl Subscribers {
    /// Subscribes to each new process, and checks the events of all that run.
    pub(super) fn follow(&mut self, sim: &Sim) {
        for (number, node) in sim.running() {
            let process = (number.0, node.info().incarnation.0);
            self.0.entry(process).or_insert_with(|| Subscriber::new(node)).check(node);
        }
    }
}

impl Subscriber {
    fn new(node: &Node) -> Self {
        let others = others_of(node);
        Self { events: node.subscribe(), active: others.len() + 1, others }
    }

    fn check(&mut self, node: &Node) {
        let name = &node.info().name;
        while let Some(event) = self.events.next().now_or_never() {
            let event = event.expect("the events of a running node do not end");
            let (info, was_up, state) = match &event {
                ClusterEvent::NodeUp(info) => (info, false, Some(MemberState::Alive)),
                ClusterEvent::NodeReachable(info) => (info, true, Some(MemberState::Alive)),
                ClusterEvent::NodeUnreachable(info) => (info, true, Some(MemberState::Unreachable)),
                ClusterEvent::NodeDown(info) | ClusterEvent::NodeLeft(info) => (info, true, None),
                ClusterEvent::MembershipChanged { members, .. } => {
                    self.active = *members;
                    continue;
                }
            };
            let before = self.others.remove(&info.node_id);
            assert_eq!(before.is_some(), was_up, "on {name}, {event:?} follows {before:?}");
            self.others.extend(state.map(|state| (info.node_id, (info.incarnation, state))));
        }
        let others = others_of(node);
        assert_eq!(
            (&self.others, self.active),
            (&others, others.len() + 1),
            "the members by the events of {name}, and by its view"
        );
    }
}

fn others_of(node: &Node) -> Others {
    let view = node.view();
    let others = view.active().filter(|(id, _)| **id != node.info().node_id);
    others.map(|(id, member)| (*id, (member.info.incarnation, member.state))).collect()
}
