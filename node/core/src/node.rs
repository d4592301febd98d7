//! A node and its parts.
//!
//! Each part owns its state. [`machines`] drives the protocols. [`cluster_view`] holds the members and routes
//! that the machines publish. [`hosting`] holds the actors in memory. [`peers`] tracks envelopes to and from
//! other nodes. [`lifecycle`] tracks startup and shutdown. [`builds`] caches what other builds can run.
//! [`deployments`] loads new builds and lets them run actors.
//! [`operator_log`] and [`dead_letters`] report problems to operators, and [`failed_messages`] reports failed
//! messages to the application. [`objects`] uploads and downloads large objects. [`copies`] limits how fast
//! replicas and pieces are copied. [`scrubber`] finds damaged data. Work that needs several parts is a function
//! in a module named after that work. [`applications`] and [`operators`] contain the node's public methods, which
//! call these functions.

mod administration;
mod all_nodes;
mod announced_builds;
mod answers;
mod any_node;
mod applications;
pub(crate) mod builds;
pub(crate) mod bulk;
mod calls;
pub(crate) mod cluster_view;
mod commands;
pub(crate) mod copies;
mod counts;
mod coverage;
mod dead_letters;
mod deferred;
mod deliveries;
pub(crate) mod deployments;
mod disk_usage;
mod durable;
mod dynamic_call;
mod excess;
mod failed_messages;
pub(crate) mod forgetting;
mod gauges;
mod handler;
pub(crate) mod history_cuts;
mod host;
mod hosted_types;
mod hosting;
mod housekeeping;
mod leaving;
mod letters;
pub(crate) mod lifecycle;
mod log_limit;
mod machines;
pub(crate) mod newest_rows;
pub(crate) mod objects;
mod observation;
mod operator_log;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod operator_world;
mod operators;
mod other_builds;
mod outbound;
pub(crate) mod outside;
mod parameters;
pub(crate) mod paused_types;
mod pausing;
mod peers;
mod perform;
pub(crate) mod purges;
mod readiness;
pub(crate) mod received;
mod redundancy;
mod released;
mod reminders;
mod report;
mod requests;
pub(crate) mod scrubber;
mod search;
mod skips;
mod stored;
mod stuck;
pub(crate) mod tenant;
mod ticker;
mod type_conflicts;
mod unreadable;
mod upgrade;

use std::fmt;
use std::sync::Arc;

use gritmesh_runtime::{Environment, NodeInfo};

pub use dynamic_call::{DynamicAnswer, DynamicCall};

use crate::metrics::Metrics;
use crate::options::NodeOptions;
use builds::Builds;
use cluster_view::ClusterView;
use dead_letters::DeadLetters;
use hosting::Hosting;
use lifecycle::Lifecycle;
use machines::Machines;
use objects::transfers::Transfers;
use operator_log::OperatorLog;
use peers::Peers;
use ticker::Ticker;

/// A node of a cluster. It hosts actors, routes calls and knows its peers. It is built from an environment, real
/// or simulated, and stops when its last `Arc` is dropped.
pub struct Node {
    environment: Environment,
    info: NodeInfo,
    options: NodeOptions,
    metrics: Arc<Metrics>,
    machines: Machines,
    cluster: ClusterView,
    hosting: Hosting,
    builds: Builds,
    peers: Peers,
    lifecycle: Lifecycle,
    log: OperatorLog,
    dead_letters: DeadLetters,
    transfers: Transfers,
    ticker: Ticker,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("name", &self.info.name)
            .field("node_id", &self.info.node_id)
            .finish_non_exhaustive()
    }
}
