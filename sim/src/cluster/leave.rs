//! Shuts a node down in an orderly way, as its process does when it receives SIGTERM.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{Either, select};

use super::Sim;
use super::member::Leaving;
use crate::world::NodeIndex;

/// Time limit for handing over the shards. After it, the node leaves anyway.
const DRAIN_LIMIT: Duration = Duration::from_secs(10);

impl Sim {
    /// Makes a node leave: it hands over the shards that it leads, announces its departure and ends. This takes
    /// virtual time, and has finished when [`node`](Self::node) returns `None`. Does nothing if the node does not
    /// run.
    pub fn leave(&mut self, node: u16) {
        self.begin_departure(node, false);
    }

    /// Like [`leave`](Self::leave), but the node first moves its replicas to other nodes.
    pub fn drain_and_leave(&mut self, node: u16) {
        self.begin_departure(node, true);
    }

    fn begin_departure(&mut self, node: u16, drains: bool) {
        let member = &mut self.members[usize::from(node)];
        let Some(running) = member.node.clone().filter(|_| member.leaving.is_none()) else { return };
        let gone = Arc::new(AtomicBool::new(false));
        member.leaving = Some(Leaving { gone: Arc::clone(&gone) });
        let environment = self.world.environment(NodeIndex(node));
        let limit = environment.spawn.sleep_until(environment.clock.now() + DRAIN_LIMIT);
        environment.spawn.spawn(Box::pin(async move {
            let handover = async {
                if drains {
                    running.drain().await;
                } else {
                    running.prepare_stop().await;
                }
            };
            match select(Box::pin(handover), limit).await {
                Either::Left(_) | Either::Right(_) => running.leave().await,
            }
            gone.store(true, Ordering::Relaxed);
        }));
    }

    /// Restarts a node that has left or is leaving. Does nothing if the node runs and is not leaving.
    pub fn come_back(&mut self, node: u16) {
        let member = &self.members[usize::from(node)];
        if member.leaving.is_some() || !self.world.is_running(NodeIndex(node)) {
            self.restart(node);
        }
    }

    /// Whether a node has begun to leave, and its process still runs.
    pub(crate) fn is_leaving(&self, node: u16) -> bool {
        self.members[usize::from(node)].leaving.is_some()
    }

    /// Ends the processes of nodes that have left.
    pub(super) fn end_departures(&mut self) {
        for number in 0..self.len() {
            let member = &mut self.members[usize::from(number)];
            if member.leaving.take_if(|leaving| leaving.gone.load(Ordering::Relaxed)).is_some() {
                self.stop_node(number);
                self.world.shut_down(NodeIndex(number));
            }
        }
    }
}
