//! The members of a cluster: whether they run, start or shut down, and with which build.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures::channel::oneshot;
use gritmesh_core::{BuildLoader, Node, StoredRecords};
use gritmesh_runtime::{DiskError, Environment, Instant};

use crate::world::{NodeIndex, TraceWriter};

/// One node of a cluster, and whether its process is being started or shut down.
pub(super) struct Member {
    pub(super) node: Option<Arc<Node>>,
    pub(super) boot: Option<Boot>,
    pub(super) leaving: Option<Leaving>,
    /// The highest format level that the node supports after its next start.
    pub(super) format_level: u8,
}

impl Member {
    /// Whether the node's process is being started or shut down.
    pub(super) const fn changes(&self) -> bool {
        self.boot.is_some() || self.leaving.is_some()
    }
}

/// A node that is being started.
pub(super) enum Boot {
    /// The node is writing its new incarnation to its disk.
    Writing {
        environment: Environment,
        stored_records: Box<StoredRecords>,
        written: oneshot::Receiver<Result<(), DiskError>>,
    },
    /// The last attempt to start the process failed, and the next one follows at this time.
    Waiting { until: Instant },
}

/// A node that is shutting down.
pub(super) struct Leaving {
    pub(super) gone: Arc<AtomicBool>,
}

/// Creates the loader of one node, which turns deployed bundles into actor types.
pub(super) type LoaderOf = dyn Fn(NodeIndex, TraceWriter) -> Arc<dyn BuildLoader>;

/// The builds that the nodes run.
#[derive(Clone, Default)]
pub(super) struct Builds {
    /// The build with which each node starts next, by default the first one. A node looks its build up when it
    /// starts.
    pub(super) chosen: Rc<RefCell<BTreeMap<NodeIndex, usize>>>,
    /// The index of the last build. The first build has the index 0.
    pub(super) last: usize,
    /// Creates the loader of each node. If `None`, all nodes use the loader in the cluster's options, if there is one.
    pub(super) loader: Option<Rc<LoaderOf>>,
}

impl Builds {
    pub(super) fn of(&self, node: NodeIndex) -> usize {
        self.chosen.borrow().get(&node).copied().unwrap_or(0)
    }
}
