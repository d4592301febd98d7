//! What operators and clients saw of the carts. A cart is an actor whose builds are deployed while the cluster runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gritmesh_core::BuildState;
use gritmesh_runtime::Instant;

use crate::world::NodeIndex;

/// What operators, clients and loaders saw of all carts. A build is identified by its number.
#[derive(Clone, Debug, Default)]
pub struct DeployedCarts {
    /// The requests of operators, in the order in which they were made.
    pub requests: Vec<BuildRequest>,
    /// Pairs of builds: the cluster accepted the activation of the first one before that of the second one.
    pub successions: BTreeSet<(u64, u64)>,
    /// The nodes that have loaded each build.
    pub loaded: BTreeMap<u64, BTreeSet<NodeIndex>>,
    /// The time at which each build ran its first order, and the number of nodes that had loaded it by then.
    pub first_runs: BTreeMap<u64, (Instant, usize)>,
    /// The nodes that could not load some build since their last start.
    pub lacking: BTreeSet<NodeIndex>,
    /// Whether every node can load every build, because all faults have ended.
    pub all_load: bool,
    /// Each operator who still pauses or resumes the carts holds a clone. A crash of the node drops it, too.
    pub(crate) pausing: Arc<()>,
    /// The build that was deployed while no fault was active.
    pub undisturbed: Option<u64>,
    /// The orders of clients, by number.
    pub orders: Vec<CartOrder>,
    /// How often each order ran, according to the carts. `None` if the carts did not answer at the end of the run.
    pub ran: Option<BTreeMap<u64, u32>>,
}

/// A request of an operator.
#[derive(Clone, Debug)]
pub struct BuildRequest {
    /// The requested change of the deployed builds.
    pub action: BuildAction,
    /// When the operator sent the request.
    pub from: Instant,
    /// How the request ended. `None` if it has not, for example because the node of the operator was killed.
    pub end: Option<RequestEnd>,
}

/// A change of the deployed builds that an operator requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuildAction {
    /// Deploy a build, which then runs a share of the carts.
    Activate {
        /// The number of the build to deploy.
        build: u64,
        /// The share of the carts in percent that the build runs.
        percent: u8,
    },
    /// Change the share of a build.
    Ramp {
        /// The number of the build whose share changes.
        build: u64,
        /// The new share of the carts in percent.
        percent: u8,
    },
    /// Let a build run all carts.
    Promote {
        /// The number of the build that runs all carts from now on.
        build: u64,
    },
    /// Return to the earlier build.
    Rollback,
    /// Delete a build.
    Prune {
        /// The number of the build to delete.
        build: u64,
    },
}

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestEnd {
    /// The cluster accepted it.
    Accepted {
        /// When the operator got the answer.
        by: Instant,
        /// The state of the build that the request was about.
        state: BuildState,
    },
    /// The cluster refused it, so nothing changed.
    Refused,
    /// The operator does not know the outcome.
    Unknown,
}

/// A client's order from a cart, with all attempts.
#[derive(Clone, Debug)]
pub struct CartOrder {
    /// The id of the cart.
    pub cart: String,
    /// The time of the first attempt.
    pub from: Instant,
    /// Whether the order must succeed, because no fault is active.
    pub must_succeed: bool,
    /// The answer. Without it, the order may have run or not.
    pub answer: Option<OrderAnswer>,
}

/// A cart's answer to an order.
#[derive(Clone, Debug)]
pub struct OrderAnswer {
    /// The time of the answer.
    pub by: Instant,
    /// The build that ran the order.
    pub build: u64,
    /// The builds that had run the cart before.
    pub earlier: BTreeSet<u64>,
}

impl BuildAction {
    /// The build that the operator names.
    pub(crate) const fn build(self) -> Option<u64> {
        match self {
            Self::Activate { build, .. }
            | Self::Ramp { build, .. }
            | Self::Promote { build }
            | Self::Prune { build } => Some(build),
            Self::Rollback => None,
        }
    }
}

impl BuildRequest {
    /// Whether the request activates the build `wanted`.
    pub(crate) fn activates(&self, wanted: u64) -> bool {
        matches!(self.action, BuildAction::Activate { build, .. } if build == wanted)
    }

    /// Whether the cluster may have accepted the request in this period.
    pub(crate) fn may_be_between(&self, begin: Instant, end: Instant) -> bool {
        match self.end {
            Some(RequestEnd::Refused) => false,
            Some(RequestEnd::Accepted { by, .. }) => self.from <= end && begin <= by,
            Some(RequestEnd::Unknown) | None => self.from <= end,
        }
    }
}

impl DeployedCarts {
    /// Records in which order the cluster activated these builds. `builds` begins with the oldest one.
    pub(crate) fn add_successions(&mut self, builds: &[u64]) {
        for (at, older) in builds.iter().enumerate() {
            self.successions.extend(builds[at + 1..].iter().map(|newer| (*older, *newer)));
        }
    }

    /// Whether an operator has requested the activation of a build.
    pub(crate) fn has_activated(&self, build: u64) -> bool {
        self.requests.iter().any(|request| request.activates(build))
    }

    /// Records that a build runs an order.
    pub(crate) fn run(&mut self, at: Instant, build: u64) {
        let loaded = self.loaded.get(&build).map_or(0, BTreeSet::len);
        self.first_runs.entry(build).or_insert((at, loaded));
    }
}
