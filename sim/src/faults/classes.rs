//! The classes of faults that a run has.

use gritmesh_runtime::Seed;
use serde::{Deserialize, Serialize};

/// The classes of faults that a run has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the names are those of the options and interventions that they switch on")]
pub struct Classes {
    pub yields: bool,
    pub late_tasks: bool,
    pub late_timers: bool,
    pub drift: bool,
    pub wide_area: bool,
    pub jitter: bool,
    pub retransmit: bool,
    pub vanish: bool,
    pub duplicate: bool,
    pub overtake: bool,
    pub partitions: bool,
    pub one_way_partitions: bool,
    pub crashes: bool,
    pub stalls: bool,
    pub clock_jumps: bool,
    pub slow_links: bool,
    pub slow_disks: bool,
    pub disk_errors: bool,
    pub full_disks: bool,
    pub leaves: bool,
    #[serde(default)]
    pub flipped_bits: bool,
    #[serde(default)]
    pub cut_pairs: bool,
    #[serde(default)]
    pub great_clock_jumps: bool,
    #[serde(default)]
    pub lies: bool,
    #[serde(default)]
    pub names: bool,
    #[serde(default)]
    pub aims: bool,
    #[serde(default)]
    pub replaced_disks: bool,
    #[serde(default)]
    pub late_joins: bool,
    #[serde(default)]
    pub updates: bool,
    #[serde(default)]
    pub rotting_disks: bool,
    #[serde(default)]
    pub deletions: bool,
    #[serde(default)]
    pub deployments: bool,
    #[serde(default)]
    pub resets: bool,
    #[serde(default)]
    pub bursts: bool,
    #[serde(default)]
    pub inventories: bool,
    #[serde(default)]
    pub guests: bool,
    #[serde(default)]
    pub errands: bool,
    #[serde(default)]
    pub swapped_disks: bool,
    #[serde(default)]
    pub unreadable_messages: bool,
    #[serde(default)]
    pub founded_first: bool,
}

impl Classes {
    /// No faults.
    pub const NONE: Self = Self::each(false);
    /// All classes.
    pub const ALL: Self = Self::each(true);

    const fn each(on: bool) -> Self {
        Self {
            yields: on,
            late_tasks: on,
            late_timers: on,
            drift: on,
            wide_area: on,
            jitter: on,
            retransmit: on,
            vanish: on,
            duplicate: on,
            overtake: on,
            partitions: on,
            one_way_partitions: on,
            crashes: on,
            stalls: on,
            clock_jumps: on,
            slow_links: on,
            slow_disks: on,
            disk_errors: on,
            full_disks: on,
            leaves: on,
            flipped_bits: on,
            cut_pairs: on,
            great_clock_jumps: on,
            lies: on,
            names: on,
            aims: on,
            replaced_disks: on,
            late_joins: on,
            updates: on,
            rotting_disks: on,
            deletions: on,
            deployments: on,
            resets: on,
            bursts: on,
            inventories: on,
            guests: on,
            errands: on,
            swapped_disks: on,
            unreadable_messages: on,
            founded_first: on,
        }
    }

    /// Draws the classes from a seed.
    pub fn from_seed(seed: &Seed) -> Self {
        let mut rng = seed.child("classes").rng();
        let mut often = || rng.chance(0.5);
        let mut classes = Self {
            yields: often(),
            late_tasks: often(),
            late_timers: often(),
            drift: often(),
            wide_area: often(),
            jitter: often(),
            retransmit: often(),
            partitions: often(),
            one_way_partitions: often(),
            crashes: often(),
            stalls: often(),
            clock_jumps: often(),
            slow_links: often(),
            slow_disks: often(),
            ..Self::NONE
        };
        // Faults that break a promise of the network or stop a node are rarer, so that they do not hide the others.
        let mut rarely = || rng.chance(0.2);
        classes.vanish = rarely();
        classes.duplicate = rarely();
        classes.overtake = rarely();
        classes.disk_errors = rarely();
        classes.full_disks = rarely();
        // The following classes are drawn last, so that the earlier ones stay the same for older seeds.
        classes.leaves = rng.chance(0.3);
        classes.flipped_bits = rng.chance(0.2);
        // Each of the following classes has its own generator, so that the other classes stay the same for older seeds.
        // The next line halves the share of runs with clock jumps: behaviour that depends on wall clocks can only be
        // checked strictly if the clocks agree.
        classes.clock_jumps &= seed.child("clock jumps").rng().chance(0.5);
        classes.cut_pairs = seed.child("cut pairs").rng().chance(0.4);
        classes.great_clock_jumps = seed.child("great clock jumps").rng().chance(0.2);
        classes.lies = seed.child("lies").rng().chance(0.15);
        classes.names = seed.child("names").rng().chance(0.1);
        classes.aims = seed.child("aims").rng().chance(0.5);
        classes.late_joins = seed.child("late joins").rng().chance(0.2);
        classes.updates = seed.child("updates").rng().chance(0.25);
        // The replaced disk may have the only intact copy of a record whose bits have flipped on another
        // disk, so a run never has both classes.
        classes.replaced_disks = !classes.flipped_bits && seed.child("replaced disks").rng().chance(0.2);
        // A run with flipped bits or a replaced disk gets no bit rot. Otherwise one disk could lose the only intact
        // copy of a record that has rotted on another disk.
        let has_bad_disk = classes.flipped_bits || classes.replaced_disks;
        classes.rotting_disks = !has_bad_disk && seed.child("rotting disks").rng().chance(0.2);
        classes.deletions = seed.child("deletions").rng().chance(0.25);
        classes.deployments = seed.child("deployments").rng().chance(0.25);
        classes.guests = classes.deployments && seed.child("guests").rng().chance(0.5);
        classes.resets = seed.child("resets").rng().chance(0.3);
        classes.bursts = seed.child("bursts").rng().chance(0.35);
        classes.inventories = seed.child("inventories").rng().chance(0.4);
        classes.errands = seed.child("errands").rng().chance(0.35);
        classes.swapped_disks = seed.child("swapped disks").rng().chance(0.3);
        classes.unreadable_messages = seed.child("unreadable messages").rng().chance(0.2);
        classes.founded_first = classes.tests_start() && seed.child("founded first").rng().chance(0.7);
        // Over slow links, every answer may come too late, so that nodes cannot found a cluster by host name. A run
        // therefore never has both classes.
        classes.slow_links &= !classes.names;
        classes
    }

    /// Whether a run with these classes tests how nodes find their cluster.
    pub(crate) const fn tests_start(self) -> bool {
        self.late_joins || self.names
    }

    /// Whether the data of one disk is damaged in a run with these classes. If so, a replica may have to be replaced at
    /// any time.
    pub(crate) const fn damages_data(self) -> bool {
        self.flipped_bits || self.rotting_disks
    }
}
