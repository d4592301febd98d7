//! The tenants with the most data on this node's disk, for metrics.
//!
//! There may be thousands of tenants, and each metric costs memory in every system that collects it. So only the
//! largest tenants have a metric.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::measure;
use crate::node::Node;
use crate::status::OwnerUsage;

/// The maximum number of tenants with a metric.
const TENANTS_MAX: usize = 20;

/// Starts to measure the disk usage of the tenants, unless that was done recently. The next read of the metrics shows
/// the result.
pub(in crate::node) fn measure_tenants(node: &Node) {
    if !node.metrics.storage.is_measurement_due(node.ticker.elapsed_seconds()) {
        return;
    }
    let weak = node.machines.weak_node();
    node.environment.spawn.spawn(Box::pin(async move {
        let Some(node) = weak.upgrade() else { return };
        let usage = measure(&node).await;
        node.metrics.storage.set_tenants(largest(usage.owners));
    }));
}

/// The largest tenants, with the size of each kind of data.
pub(super) fn largest(owners: Vec<OwnerUsage>) -> Vec<(String, String, u64)> {
    let mut tenants: BTreeMap<String, BTreeMap<String, u64>> = BTreeMap::new();
    for OwnerUsage { tenant, kind, bytes, .. } in owners {
        *tenants.entry(tenant).or_default().entry(kind).or_default() += bytes;
    }
    let mut tenants: Vec<_> = tenants.into_iter().collect();
    tenants.sort_by_key(|(_, kinds)| Reverse(kinds.values().sum::<u64>()));
    tenants.truncate(TENANTS_MAX);
    let sizes = |(tenant, kinds): (String, BTreeMap<String, u64>)| {
        kinds.into_iter().map(move |(kind, bytes)| (tenant.clone(), kind, bytes))
    };
    tenants.into_iter().flat_map(sizes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_largest_tenants_have_a_metric() {
        let owner = |tenant: u64, kind: &str, bytes| {
            let (tenant, actor_type) = (format!("t{tenant}"), "order".to_owned());
            OwnerUsage { tenant, actor_type, kind: kind.to_owned(), bytes }
        };
        let mut owners: Vec<_> = (0..100).map(|tenant| owner(tenant, "history", 1_000 + tenant)).collect();
        owners.extend([owner(3, "outboxes", 500), owner(3, "history", 1)]);
        let largest = largest(owners);
        assert_eq!(largest.len(), TENANTS_MAX + 1, "one of them has two kinds of data");
        let of_third = [("history", 1_004), ("outboxes", 500)];
        assert_eq!(largest[..2], of_third.map(|(kind, bytes)| ("t3".to_owned(), kind.to_owned(), bytes)));
        assert_eq!(largest.last().unwrap().2, 1_081);
    }
}
