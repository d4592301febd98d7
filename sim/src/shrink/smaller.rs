//! The passes that make a run smaller.

use std::time::Duration;

use toml::{Table, Value};

use super::Search;
use super::ddmin::ddmin;
use crate::faults::{Classes, Intervention, Plan, PlannedIntervention};
use crate::options::TraceOptions;
use crate::run::{LimitChoice, RunOptions, plan};
use crate::world::{NodeIndex, Partition};

/// Shares of the load to try, in percent.
const LOADS: [u32; 4] = [5, 10, 25, 50];

/// Numbers of shards to try.
const SHARDS: [u32; 4] = [1, 2, 4, 8];

/// Durations to try, in seconds.
const SECONDS: [u64; 10] = [1, 2, 3, 5, 7, 10, 15, 20, 30, 60];

impl Search<'_, '_> {
    /// Returns a copy of the smallest run so far, with its plan replaced by `plan`. `None` if `plan` is invalid.
    fn with_plan(&self, plan: Plan) -> Option<RunOptions> {
        plan.check(self.smallest.nodes).ok()?;
        Some(RunOptions { plan: Some(plan), ..self.smallest.again(TraceOptions::default()) })
    }

    /// Removes the elements of `all` that the failure does not need. Returns whether it removed any.
    fn remove<T: Clone>(&mut self, all: &[T], with: impl Fn(&Self, &[T]) -> Option<RunOptions>) -> bool {
        let needed = ddmin(all, |parts| {
            let possible: Vec<(usize, RunOptions)> =
                parts.iter().enumerate().filter_map(|(at, part)| Some((at, with(self, part)?))).collect();
            let (places, candidates): (Vec<usize>, Vec<RunOptions>) = possible.into_iter().unzip();
            self.first_failing(&candidates).map(|at| places[at])
        });
        needed.len() < all.len()
    }

    pub(super) fn shorten(&mut self) -> bool {
        let now = self.smallest.duration.as_secs();
        let shorter: Vec<RunOptions> = SECONDS
            .iter()
            .filter(|seconds| **seconds < now)
            .filter_map(|seconds| self.ended(*seconds))
            .collect();
        self.first_failing(&shorter).is_some()
    }

    /// Returns a copy of the smallest run so far, in which all faults end by the given second.
    fn ended(&self, seconds: u64) -> Option<RunOptions> {
        let duration = Duration::from_secs(seconds);
        let duration_micros = seconds * 1_000_000;
        let plan = Plan { duration_micros, ..plan(&self.smallest) };
        let mut spans = plan.spans();
        spans.retain(|span| span[0].at_micros < duration_micros);
        for planned in spans.iter_mut().flatten() {
            planned.at_micros = planned.at_micros.min(duration_micros);
        }
        Some(RunOptions { duration, ..self.with_plan(plan.with_spans(&spans))? })
    }

    pub(super) fn remove_classes(&mut self) -> bool {
        let plan = plan(&self.smallest);
        let classes = Table::try_from(plan.classes).expect("classes form a TOML table");
        let on: Vec<String> = classes
            .into_iter()
            .filter(|(_, is_on)| is_on.as_bool() == Some(true))
            .map(|(name, _)| name)
            .collect();
        self.remove(&on, |search, on| search.with_plan(plan.clone().restricted_to(only(on))))
    }

    pub(super) fn remove_faults(&mut self) -> bool {
        let plan = plan(&self.smallest);
        self.remove(&plan.spans(), |search, spans| search.with_plan(plan.clone().with_spans(spans)))
    }

    pub(super) fn remove_aims(&mut self) -> bool {
        let plan = plan(&self.smallest);
        self.remove(&plan.aims, |search, aims| search.with_plan(Plan { aims: aims.to_vec(), ..plan.clone() }))
    }

    pub(super) fn remove_limits(&mut self) -> bool {
        let LimitChoice::Chosen(limits) = self.smallest.limits.clone() else { return false };
        self.remove(&limits, |search, limits| {
            let limits = LimitChoice::Chosen(limits.to_vec());
            Some(RunOptions { limits, ..search.smallest.again(TraceOptions::default()) })
        })
    }

    pub(super) fn remove_nodes(&mut self) -> bool {
        let before = self.smallest.nodes;
        while self.smallest.nodes > 1 {
            let candidates = (0..self.smallest.nodes).rev().map(NodeIndex);
            let candidates: Vec<RunOptions> =
                candidates.filter_map(|node| without_node(&self.smallest, node)).collect();
            if self.first_failing(&candidates).is_none() {
                break;
            }
        }
        self.smallest.nodes < before
    }

    pub(super) fn reduce_sizes(&mut self) -> bool {
        let same = |search: &Self| search.smallest.again(TraceOptions::default());
        let (shards, engines, load) =
            (self.smallest.shards, self.smallest.engines, self.smallest.load_percent);
        let fewer = SHARDS.into_iter().filter(|fewer| *fewer < shards);
        let fewer: Vec<_> = fewer.map(|shards| RunOptions { shards, ..same(self) }).collect();
        let mut found = self.first_failing(&fewer).is_some();
        if engines > 1 {
            found |= self.first_failing(&[RunOptions { engines: 1, ..same(self) }]).is_some();
        }
        let lighter = LOADS.into_iter().filter(|lighter| *lighter < load);
        let lighter: Vec<_> = lighter.map(|load_percent| RunOptions { load_percent, ..same(self) }).collect();
        found | self.first_failing(&lighter).is_some()
    }
}

/// A set of fault classes in which only the named ones are active.
fn only(on: &[String]) -> Classes {
    let mut classes = Table::try_from(Classes::NONE).expect("classes form a TOML table");
    classes.extend(on.iter().map(|name| (name.clone(), Value::from(true))));
    classes.try_into().expect("the names come from the same table")
}

/// The same run without one node. Each later node gets the next lower number, and faults that concern only
/// the removed node disappear.
fn without_node(options: &RunOptions, gone: NodeIndex) -> Option<RunOptions> {
    let mut plan = plan(options);
    let schedule = plan.schedule.into_iter().filter_map(|planned| {
        let intervention = without(planned.intervention, gone)?;
        Some(PlannedIntervention { intervention, ..planned })
    });
    plan.schedule = schedule.collect();
    let nodes = options.nodes - 1;
    plan.check(nodes).ok()?;
    Some(RunOptions { nodes, plan: Some(plan), ..options.again(TraceOptions::default()) })
}

fn without(fault: Intervention, gone: NodeIndex) -> Option<Intervention> {
    let moved = |node: NodeIndex| match node.cmp(&gone) {
        std::cmp::Ordering::Less => Some(node),
        std::cmp::Ordering::Equal => None,
        std::cmp::Ordering::Greater => Some(NodeIndex(node.0 - 1)),
    };
    let some = |nodes: Vec<NodeIndex>| {
        let left: Vec<NodeIndex> = nodes.into_iter().filter_map(moved).collect();
        (!left.is_empty()).then_some(left)
    };
    Some(match fault {
        Intervention::Partition(Partition::Groups(groups)) => {
            let groups: Vec<_> = groups.into_iter().filter_map(some).collect();
            if groups.len() < 2 {
                return None;
            }
            Intervention::Partition(Partition::Groups(groups))
        }
        Intervention::Partition(Partition::OneWay { from, to }) => {
            Intervention::Partition(Partition::OneWay { from: some(from)?, to: some(to)? })
        }
        Intervention::Heal => Intervention::Heal,
        Intervention::CutPair { one, other, one_way } => {
            Intervention::CutPair { one: moved(one)?, other: moved(other)?, one_way }
        }
        Intervention::MendPair { one, other } => {
            Intervention::MendPair { one: moved(one)?, other: moved(other)? }
        }
        Intervention::Reset(node) => Intervention::Reset(moved(node)?),
        Intervention::Crash(node) => Intervention::Crash(moved(node)?),
        Intervention::Restart(node) => Intervention::Restart(moved(node)?),
        Intervention::Reboot(node) => Intervention::Reboot(moved(node)?),
        Intervention::Leave(node) => Intervention::Leave(moved(node)?),
        Intervention::Return(node) => Intervention::Return(moved(node)?),
        Intervention::Update { node, build } => Intervention::Update { node: moved(node)?, build },
        Intervention::Updated(node) => Intervention::Updated(moved(node)?),
        Intervention::Stall(node) => Intervention::Stall(moved(node)?),
        Intervention::Resume(node) => Intervention::Resume(moved(node)?),
        Intervention::JumpWallClock { node, millis } => {
            Intervention::JumpWallClock { node: moved(node)?, millis }
        }
        Intervention::SlowLink { from, to, factor } => {
            Intervention::SlowLink { from: moved(from)?, to: moved(to)?, factor }
        }
        Intervention::FullDisk { node, full } => Intervention::FullDisk { node: moved(node)?, full },
        Intervention::FlipBits { node, per_million } => {
            Intervention::FlipBits { node: moved(node)?, per_million }
        }
        Intervention::Rot { node, pick } => Intervention::Rot { node: moved(node)?, pick },
        Intervention::ReplaceDisk(node) => Intervention::ReplaceDisk(moved(node)?),
        Intervention::Absent(node) => Intervention::Absent(moved(node)?),
        Intervention::Join(node) => Intervention::Join(moved(node)?),
        Intervention::Name(nodes) => Intervention::Name(some(nodes)?),
        Intervention::Lie { node, per_million } => Intervention::Lie { node: moved(node)?, per_million },
    })
}
