//! Formats plans as text, one fault on a line.

use std::fmt;
use std::time::Duration;

use super::{Intervention, Plan, SEED_NAME};
use crate::world::{NodeIndex, Partition};

impl fmt::Display for Intervention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |nodes: &[NodeIndex]| nodes.iter().map(NodeIndex::to_string).collect::<Vec<_>>().join(",");
        match self {
            Self::Partition(Partition::Groups(groups)) => {
                let groups: Vec<String> = groups.iter().map(|group| list(group)).collect();
                write!(f, "partition {}", groups.join(" | "))
            }
            Self::Partition(Partition::OneWay { from, to }) => {
                write!(f, "partition one way {} -> {}", list(from), list(to))
            }
            Self::Heal => f.write_str("heal all links"),
            Self::CutPair { one, other, one_way: true } => write!(f, "cut the link {one} -> {other}"),
            Self::CutPair { one, other, one_way: false } => {
                write!(f, "cut {one} and {other} off from each other")
            }
            Self::MendPair { one, other } => write!(f, "restore the link between {one} and {other}"),
            Self::Reset(node) => write!(f, "reset the connections of {node}"),
            Self::Crash(node) => write!(f, "crash {node}"),
            Self::Restart(node) => write!(f, "restart {node}"),
            Self::Reboot(node) => write!(f, "reboot {node}"),
            Self::Leave(node) => write!(f, "{node} leaves"),
            Self::Return(node) => write!(f, "{node} returns"),
            Self::Update { node, build } => write!(f, "{node} leaves for build {build}"),
            Self::Updated(node) => write!(f, "{node} returns with its build"),
            Self::Stall(node) => write!(f, "stall {node}"),
            Self::Resume(node) => write!(f, "resume {node}"),
            Self::JumpWallClock { node, millis } => write!(f, "wall clock of {node} jumps {millis} ms"),
            Self::SlowLink { from, to, factor: 1 } => write!(f, "link {from} -> {to} is fast again"),
            Self::SlowLink { from, to, factor } => write!(f, "link {from} -> {to} is {factor} times slower"),
            Self::FullDisk { node, full: true } => write!(f, "disk of {node} is full"),
            Self::FullDisk { node, full: false } => write!(f, "disk of {node} has room again"),
            Self::Absent(node) => write!(f, "{node} is absent"),
            Self::Join(node) => write!(f, "{node} joins"),
            Self::ReplaceDisk(node) => write!(f, "{node} gets an empty disk"),
            Self::Rot { node, .. } => write!(f, "a bit rots on the disk of {node}"),
            Self::Name(nodes) => write!(f, "{SEED_NAME} resolves to {}", list(nodes)),
            Self::Lie { node, per_million: 0 } => write!(f, "{node} stops lying"),
            Self::Lie { node, per_million } => write!(f, "{node} lies in {per_million} of a million frames"),
            Self::FlipBits { node, per_million: 0 } => write!(f, "disk of {node} stops flipping bits"),
            Self::FlipBits { node, per_million } => {
                write!(f, "disk of {node} flips bits in {per_million} of a million values")
            }
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "duration   {:?}", Duration::from_micros(self.duration_micros))?;
        writeln!(f, "scheduling {:?}", self.scheduling)?;
        writeln!(f, "network    {:?}", self.network)?;
        writeln!(f, "disk       {:?}", self.disk)?;
        for aim in &self.aims {
            writeln!(f, "aim        {aim}")?;
        }
        writeln!(f, "drift      up to {} ppm", self.drift_ppm_max)?;
        for planned in &self.schedule {
            let at = planned.at_micros;
            writeln!(f, "{:>5}.{:06} {}", at / 1_000_000, at % 1_000_000, planned.intervention)?;
        }
        Ok(())
    }
}
