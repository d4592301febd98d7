//! A cluster of [`Worker`]s, with the operations that several drills need.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use gritmesh_actor::Actor;
use gritmesh_core::admin::ActorCommand;
use gritmesh_core::{Node, NodeOptions};
use gritmesh_runtime::{ActorAddress, Rng};

use super::worker::{Journal, Porter, Worker};
use crate::cluster::Sim;
use crate::world::NodeIndex;

pub(super) const SECOND: Duration = Duration::from_secs(1);

/// How long a drill waits for something that must happen. It is longer than the longest backoff.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);

pub(super) struct WorkerCluster {
    pub(super) sim: Sim,
    pub(super) rng: Rng,
    pub(super) journal: Arc<Journal>,
}

impl WorkerCluster {
    /// Starts a cluster, and waits until its shards have stopped moving.
    pub(super) fn start(seed: u64, rng: Rng, nodes: u16, options: NodeOptions) -> Self {
        let journal = Arc::new(Journal::default());
        let builder = Sim::new(seed).nodes(nodes).node_options(options).provide(Arc::clone(&journal));
        let mut sim = builder.register::<Worker>().register::<Porter>().start();
        // The nodes are ready before the last surplus replicas are removed.
        sim.advance(5 * SECOND);
        Self { sim, rng, journal }
    }

    pub(super) fn node(&self, node: u16) -> Arc<Node> {
        Arc::clone(self.sim.node(node).expect("the node runs"))
    }

    /// The numbers of the running nodes.
    pub(super) fn running(&self) -> Vec<u16> {
        self.sim.running().map(|(node, _)| node.0).collect()
    }

    /// Draws the number of a running node.
    pub(super) fn any_number(&mut self) -> u16 {
        let mut running = self.running();
        self.rng.shuffle(&mut running);
        running[0]
    }

    pub(super) fn any_node(&mut self) -> Arc<Node> {
        let number = self.any_number();
        self.node(number)
    }

    /// A reference to a worker, through any running node.
    pub(super) fn worker(&mut self, id: &str) -> <Worker as Actor>::Ref {
        self.any_node().actor::<Worker>(id)
    }

    /// The number of the node that hosts an actor.
    pub(super) fn host(&mut self, actor: &ActorAddress) -> u16 {
        let node = self.any_node();
        self.until("an actor has a host", |_| node.locate(actor).is_some());
        let name = node.locate(actor).expect("the actor has a host").name;
        name[1..].parse().expect("the name of a node contains its number")
    }

    /// Lets time pass until a future completes.
    pub(super) fn wait<T>(&mut self, what: &str, future: impl Future<Output = T>) -> T {
        self.sim.block_on(future).unwrap_or_else(|error| panic!("this does not end: {what}: {error}"))
    }

    /// Lets time pass until an operation has succeeded.
    pub(super) fn succeed<T, E: Debug>(
        &mut self,
        what: &str,
        future: impl Future<Output = Result<T, E>>,
    ) -> T {
        self.wait(what, future).unwrap_or_else(|error| panic!("this has failed: {what}: {error:?}"))
    }

    /// Lets time pass until a condition holds.
    pub(super) fn until(&mut self, what: &str, condition: impl Fn(&Sim) -> bool) {
        self.eventually(what, |cluster| condition(&cluster.sim).then_some(()).ok_or("it does not hold"));
    }

    /// Repeats a check until it succeeds.
    pub(super) fn eventually<E: Debug>(
        &mut self,
        what: &str,
        mut check: impl FnMut(&mut Self) -> Result<(), E>,
    ) {
        let end = self.sim.now() + PATIENCE;
        while let Err(wrong) = check(self) {
            assert!(self.sim.now() < end, "this does not happen within {PATIENCE:?}: {what}: {wrong:?}");
            self.sim.advance(SECOND / 5);
        }
    }

    /// Runs a future in a task of a node.
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        node: u16,
        future: impl Future<Output = T> + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        let environment = self.sim.world().environment(NodeIndex(node));
        environment.spawn.spawn(Box::pin(async move { drop(sender.send(future.await)) }));
        receiver
    }

    /// Calls `add`, and returns the new count.
    pub(super) fn add(&mut self, id: &str) -> u64 {
        let worker = self.worker(id);
        self.succeed("a call of `add`", async { worker.add(0).await })
    }

    /// Lets one worker send the message `add` to another.
    pub(super) fn forward(&mut self, from: &str, to: &str) {
        let worker = self.worker(from);
        self.succeed("a call of `forward`", async { worker.forward(to.to_owned()).await });
    }

    /// Waits until a worker has this count.
    pub(super) fn expect_total(&mut self, what: &str, id: &str, expected: u64) {
        self.eventually(what, |cluster| {
            let worker = cluster.worker(id);
            match cluster.wait("a query", async { worker.total().await }) {
                Ok(total) if total == expected => Ok(()),
                Ok(total) if total > expected => panic!("{what}: {id} has counted {total}, not {expected}"),
                other => Err(format!("{id} answers {other:?}, not {expected}")),
            }
        });
    }

    /// Pauses or resumes one worker.
    pub(super) fn set_paused(&mut self, id: &str, is_paused: bool) {
        let pause = ActorCommand::Pause { reason: "a drill".into() };
        let (node, command) = (self.any_node(), if is_paused { pause } else { ActorCommand::Resume });
        self.succeed("the pause or resumption of an actor", node.administer(&address(id), command));
    }

    /// Restarts a node, and waits until the shards have stopped moving.
    pub(super) fn restart(&mut self, node: u16) {
        self.sim.restart(node);
        self.sim.settle();
        self.sim.advance(3 * SECOND);
    }
}

/// The address of a worker.
pub(super) fn address(id: &str) -> ActorAddress {
    ActorAddress::new("worker", id).expect("the id is valid")
}

/// `count` ids that begin with `prefix`.
pub(super) fn ids(prefix: &str, count: u64) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}
