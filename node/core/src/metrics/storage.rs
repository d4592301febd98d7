//! Metrics of the data that a node stores, and of the copies that it sends to other nodes.

use std::sync::atomic::{AtomicU32, Ordering};

use gritmesh_runtime::DEFAULT_TENANT;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::{Count, Level, registered};

/// A tenant and a kind of its data. Only the largest tenants have a metric, so there are few labels.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TenantLabel {
    tenant: String,
    kind: String,
}

/// The interval between two measurements of the tenants' disk usage. A measurement takes up to a second.
const MEASURED_EVERY_S: u32 = 10 * 60;

/// The time from the start of a node to its first measurement. Before that, the node has more important work.
const FIRST_AFTER_S: u32 = 60;

#[derive(Debug)]
pub(crate) struct StorageMetrics {
    tenants: Family<TenantLabel, Level>,
    /// When the tenants may be measured again, in seconds since the node started.
    due_s: AtomicU32,
    pub(crate) expired_letters: Count,
    pub(crate) purged_actors: Count,
    pub(crate) forgotten_peers: Count,
    pub(crate) copied_bytes: Count,
    pub(crate) copy_limit: Level,
    pub(crate) bytes_to_copy: Level,
}

impl StorageMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let metrics = Self {
            due_s: AtomicU32::new(FIRST_AFTER_S),
            tenants: registered(
                registry,
                "tenant_data_bytes",
                "Estimated space of the data of the largest tenants on this disk",
            ),
            expired_letters: registered(
                registry,
                "expired_letters",
                "Dead letters deleted because of their age",
            ),
            purged_actors: registered(registry, "purged_actors", "Deleted actors of which nothing is left"),
            forgotten_peers: registered(
                registry,
                "forgotten_peers",
                "Quiet senders and receivers that actors could forget",
            ),
            copied_bytes: registered(registry, "copied_bytes", "Bytes sent to nodes that lacked a copy"),
            copy_limit: registered(
                registry,
                "copy_limit_bytes_per_second",
                "How many bytes this node may copy in a second now; 0 if there is no limit",
            ),
            bytes_to_copy: registered(
                registry,
                "bytes_to_copy",
                "Estimated size of the copies that this node must still send",
            ),
        };
        // Set a placeholder, so that the tenants' metric is visible before the first measurement.
        metrics.set_tenants(Vec::new());
        metrics
    }

    /// Whether to measure the tenants now. After it returns `true`, this function returns `false` for some minutes.
    pub(crate) fn is_measurement_due(&self, now_s: u32) -> bool {
        let due_s = self.due_s.load(Ordering::Relaxed);
        let next_s = now_s.saturating_add(MEASURED_EVERY_S);
        now_s >= due_s
            && self.due_s.compare_exchange(due_s, next_s, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }

    /// Replaces the metrics of the tenants' disk usage. Each entry has a tenant, a kind of data, and a size in bytes.
    pub(crate) fn set_tenants(&self, mut sizes: Vec<(String, String, u64)>) {
        if sizes.is_empty() {
            sizes.push((DEFAULT_TENANT.to_owned(), "history".to_owned(), 0));
        }
        self.tenants.clear();
        for (tenant, kind, bytes) in sizes {
            self.tenants.get_or_create(&TenantLabel { tenant, kind }).set(bytes as i64);
        }
    }
}
