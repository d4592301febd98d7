//! Starts a node in the same order as a real process: it reads the disk, makes the new incarnation durable,
//! and then listens. If a start fails, the simulator repeats it after a while, like a process supervisor.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use gritmesh_core::{Node, NodeOptions, StoredRecords, incarnation, stored_records};
use gritmesh_runtime::{Batch, Environment, NodeInfo, TypesDigest};

use super::member::Boot;
use super::{Sim, StartedNode};
use crate::world::NodeIndex;

/// Delay before a failed start is retried.
const RETRY_AFTER: Duration = Duration::from_millis(500);

impl Sim {
    pub(super) fn boot(&mut self, node: NodeIndex) {
        if !self.world.is_running(node) {
            drop(self.world.restart(node));
        }
        let environment = self.world.environment(node);
        let boot = match stored_records(&*environment.disk) {
            Ok(stored_records) => {
                let (sender, written) = oneshot::channel();
                let record = incarnation(stored_records.incarnation);
                let done = Box::new(move |result| drop(sender.send(result)));
                environment.disk.write(Batch::synced(vec![record]).into(), done);
                Boot::Writing { environment, stored_records: Box::new(stored_records), written }
            }
            Err(_) => self.fail(node),
        };
        self.members[usize::from(node.0)].boot = Some(boot);
    }

    fn fail(&mut self, node: NodeIndex) -> Boot {
        self.world.kill(node);
        Boot::Waiting { until: self.now() + RETRY_AFTER }
    }

    /// Advances the nodes that are starting. If a running node reports that it must stop, ends its process and starts
    /// it again after [`RETRY_AFTER`].
    pub(super) fn continue_boots(&mut self) {
        for number in 0..self.len() {
            if self.node(number).is_some_and(|node| node.must_stop()) {
                self.stop_node(number);
                self.members[usize::from(number)].leaving = None;
                let boot = self.fail(NodeIndex(number));
                self.members[usize::from(number)].boot = Some(boot);
            }
        }
        for number in 0..self.len() {
            let node = NodeIndex(number);
            match self.members[usize::from(number)].boot.take() {
                None => {}
                Some(Boot::Waiting { until }) if until > self.now() => {
                    self.members[usize::from(number)].boot = Some(Boot::Waiting { until });
                }
                Some(Boot::Waiting { .. }) => self.boot(node),
                Some(Boot::Writing { environment, stored_records, mut written }) => {
                    let boot = match (&mut written).now_or_never() {
                        None => Some(Boot::Writing { environment, stored_records, written }),
                        Some(Ok(Ok(()))) => {
                            self.listen(node, environment, *stored_records);
                            None
                        }
                        Some(_) => Some(self.fail(node)),
                    };
                    self.members[usize::from(number)].boot = boot;
                }
            }
        }
    }

    fn listen(&mut self, node: NodeIndex, environment: Environment, stored_records: StoredRecords) {
        let registry = (self.registry)(node, self.world.notes(node));
        let address = self.world.address(node);
        let info = NodeInfo {
            incarnation: stored_records.incarnation,
            name: node.to_string(),
            types: TypesDigest::of(registry.names()),
            ..NodeInfo::new(self.world.node_id(node), address)
        };
        let listed = (0..self.len().min(self.seeds)).map(|number| self.world.address(NodeIndex(number)));
        let seeds = match &self.name {
            Some(name) => vec![format!("{name}:{}", address.port())],
            None => listed.map(|address| address.to_string()).collect(),
        };
        let watched = StartedNode::default();
        let watcher = self.watcher.as_ref().map(|it| it(node, self.world.notes(node), Arc::clone(&watched)));
        let handler_watch = self.handlers.as_ref().map(|handlers| handlers(self.world.notes(node)));
        let own_loader = self.builds.loader.as_ref().map(|loader| loader(node, self.world.notes(node)));
        let build_loader = own_loader.or_else(|| self.options.build_loader.clone());
        let own_addresses = vec![address.to_string()];
        let format_level = self.members[usize::from(node.0)].format_level;
        let options = NodeOptions {
            seeds,
            own_addresses,
            watcher,
            handler_watch,
            build_loader,
            format_level,
            ..self.options.clone()
        };
        let started = Node::start(environment, info, stored_records, registry, options);
        let started = started.expect("the options of a simulated node are valid");
        watched.get_or_init(|| Arc::downgrade(&started));
        self.world.attach(node, Arc::clone(&started) as _);
        self.members[usize::from(node.0)].node = Some(started);
        self.update_clients();
    }
}
