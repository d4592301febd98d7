//! Restricts the faults of disks and of the network to the active classes.
//!
//! Checkers derive their expectations from the [`Classes`], for example whether clocks jump. A plan that was
//! edited by hand may have faults of inactive classes, which the checkers would not expect.

use super::classes::Classes;
use crate::options::{DiskFaults, NetworkFaults};

pub(super) fn restrict_disk(disk: &mut DiskFaults, classes: Classes) {
    let healthy = DiskFaults::default();
    if !classes.slow_disks {
        disk.latency_micros_min = healthy.latency_micros_min;
        disk.latency_micros_max = healthy.latency_micros_max;
        (disk.slow, disk.slow_micros_max) = (healthy.slow, healthy.slow_micros_max);
    }
    if !classes.disk_errors {
        (disk.write_error, disk.read_error) = (healthy.write_error, healthy.read_error);
    }
}

pub(super) fn restrict_network(network: &mut NetworkFaults, classes: Classes) {
    let healthy = NetworkFaults::default();
    if !classes.wide_area {
        network.latency_micros_min = healthy.latency_micros_min;
        network.latency_micros_max = healthy.latency_micros_max;
    }
    if !classes.jitter {
        network.jitter_micros = healthy.jitter_micros;
    }
    let chances = [
        (classes.retransmit, &mut network.retransmit),
        (classes.vanish, &mut network.vanish),
        (classes.duplicate, &mut network.duplicate),
        (classes.overtake, &mut network.overtake),
    ];
    for (is_on, chance) in chances {
        if !is_on {
            *chance = 0.0;
        }
    }
}
