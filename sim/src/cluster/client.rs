//! Clients of a simulated cluster: code of an application that runs outside of all nodes.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_core::Client;

use super::gateway::Outside;
use super::{START_LIMIT, Sim};
use crate::faults::Plan;
use crate::world::NodeSlot;

/// The number of the client's simulated computer. No node of a cluster has this number.
const CLIENT_SLOT: u64 = u64::MAX;

/// How long client code may continue after the faults have ended. Its last calls wait until the cluster has recovered.
const AFTER_FAULTS: Duration = Duration::from_secs(120);

impl Sim {
    /// A client outside of the cluster. Production code gets the same type from `gritmesh::Node::client`.
    ///
    /// Each reference calls through one running node, and its calls fail if that node fails. Take a new
    /// reference for each attempt. The client itself is never killed, stalled or cut off. A panic in one of
    /// its tasks becomes a finding of the world.
    ///
    /// # Panics
    /// If no node runs for a minute of virtual time.
    pub fn client(&mut self) -> Client {
        if let Some(client) = &self.client {
            return client.clone();
        }
        let has_node = self.run_until(START_LIMIT, |sim| sim.running().next().is_some());
        assert!(has_node, "a node runs within {START_LIMIT:?}");
        let machine = self.world.add_node(NodeSlot::numbered(CLIENT_SLOT));
        let environment = self.world.environment(machine);
        let client = Client::new(Arc::new(Outside { running: Arc::clone(&self.reachable), environment }));
        self.client.insert(client).clone()
    }

    /// Runs client code while the faults of a plan happen, and returns the code's result. Then ends all
    /// faults and waits until the cluster has recovered, as [`settle`](Self::settle) does.
    ///
    /// ```
    /// use std::time::Duration;
    /// use gritmesh_actor::{actor, handlers};
    /// use gritmesh_core::Client;
    /// use gritmesh_runtime::Seed;
    /// use gritmesh_sim::{Plan, Sim};
    /// use serde::{Deserialize, Serialize};
    ///
    /// #[actor(crate = gritmesh_actor)]
    /// #[derive(Default, Serialize, Deserialize)]
    /// struct Count(u64);
    ///
    /// #[handlers(crate = gritmesh_actor)]
    /// impl Count {
    ///     fn add(&mut self) -> u64 {
    ///         self.0 += 1;
    ///         self.0
    ///     }
    /// }
    ///
    /// /// Production runs this function, too. Because of the key, a repeated call counts only once.
    /// async fn count_to(client: &Client, to: u64) -> u64 {
    ///     let mut reached = 0;
    ///     for number in 0..to {
    ///         loop {
    ///             match client.actor::<Count>("a").add().key(number.to_string()).await {
    ///                 Ok(now) => break reached = now,
    ///                 Err(_) => client.sleep(Duration::from_millis(100)).await,
    ///             }
    ///         }
    ///     }
    ///     reached
    /// }
    ///
    /// let mut sim = Sim::new(3).register::<Count>().start();
    /// let plan = Plan::from_seed(&Seed::from_number(3), 3, Duration::from_secs(5));
    /// assert_eq!(sim.run_plan(&plan, async |client| count_to(&client, 50).await), 50);
    /// ```
    ///
    /// # Panics
    /// If the code takes two minutes of virtual time longer than the plan, or the cluster does not recover.
    pub fn run_plan<T>(&mut self, plan: &Plan, code: impl AsyncFnOnce(Client) -> T) -> T {
        let client = self.client();
        self.begin_faults(plan);
        let limit = Duration::from_micros(plan.duration_micros) + AFTER_FAULTS;
        let result = self.block_within(limit, code(client));
        let result = result.unwrap_or_else(|error| panic!("the client's code does not end: {error}"));
        self.settle();
        result
    }

    /// Updates the list of running nodes through which clients make their calls.
    pub(super) fn update_clients(&self) {
        self.reachable.update(self.running().map(|(_, node)| Arc::clone(node)).collect());
    }
}
