//! A planned departure while no other fault is active: one node leaves and returns, during calls through the
//! others. In some runs all nodes do so in turn and return with a new build of the application: a rolling update.

use std::time::Duration;

use gritmesh_runtime::Seed;

use super::phases::Phases;
use super::{load, partitions};
use crate::cluster::Sim;
use crate::faults::{Intervention, Plan};
use crate::history::{Departure, Violation};
use crate::workload::NEW_BUILD;
use crate::world::NodeIndex;

/// Share of the runs with departures in which all nodes leave in turn for a new build.
const ROLLING_SHARE: f64 = 0.3;

/// Share of the departures of a single node in which the node drains before it stops.
const DRAIN_SHARE: f64 = 0.5;

/// How long the effects of a fault can last after its end, because delayed data is retransmitted.
const AFTERMATH: Duration = Duration::from_secs(5);

/// Time limit for the cluster to become ready, before and after the departure.
const WHOLE_LIMIT: Duration = Duration::from_secs(15);

/// Time limit for the node to leave.
const GONE_LIMIT: Duration = Duration::from_secs(15);

/// A departure counts as a complete handover if it takes at most this long, a little less than the time limit of the
/// handover. A node that reaches that limit stops with work left, and calls may fail.
const IN_TIME: Duration = Duration::from_millis(9_900);

/// How long the node is away.
const AWAY: Duration = Duration::from_secs(2);

/// Time between two calls.
const CALL_EVERY: Duration = Duration::from_millis(20);

/// Duration of the handlers of volatile actors, in milliseconds. It is long enough that some handler is always running.
const HANDLER_MILLIS: u64 = 300;

/// Timeout of each call: longer than any handover.
const TIMEOUT: Duration = Duration::from_secs(10);

impl Phases<'_> {
    /// Makes one node, or each node in turn, leave and return. Does nothing if the plan lacks the class `leaves`, or
    /// has a class that damages data. In some runs, shards then move between running nodes, or a machine is replaced.
    pub(super) fn departure(&mut self, plan: &Plan, seed: &Seed) {
        let (nodes, mut rng) = (self.sim.len(), seed.rng());
        if nodes < 2 || !plan.classes.leaves || plan.classes.damages_data() {
            return;
        }
        self.sim.advance(AFTERMATH);
        let first = rng.below(u64::from(nodes)) as u16;
        let leavers = if rng.chance(ROLLING_SHARE) { nodes } else { 1 };
        self.history.lock().is_updated = leavers == nodes;
        if leavers == nodes {
            (0..nodes).for_each(|node| self.sim.choose_build(node, NEW_BUILD));
        }
        let drains = leavers == 1 && rng.chance(DRAIN_SHARE);
        for turn in 0..leavers {
            if !self.sim.run_until(WHOLE_LIMIT, Sim::is_ready) {
                return;
            }
            self.leave_and_return(NodeIndex((first + turn) % nodes), drains);
        }
        self.move_shards(&seed.child("moves"));
        self.replace_some_machine(&seed.child("replacement"));
    }

    fn leave_and_return(&mut self, leaver: NodeIndex, drains: bool) {
        let (from, mut calls) = (self.sim.now(), Vec::new());
        // A node that stops without a drain should keep its replicas. The run checks this only with three nodes and
        // production limits. With more nodes, replicas may still be moving for other reasons. With small limits, the
        // other nodes may learn too late that the stop is planned.
        let keeps_replicas = !drains
            && self.sim.len() == 3
            && !self.history.lock().limits_are_small
            && partitions::have_three_voters(self.sim, partitions::shards(self.sim));
        match drains {
            true => self.sim.drain_and_leave(leaver.0),
            false => self.sim.leave(leaver.0),
        }
        self.call_others(Some(leaver), GONE_LIMIT, &mut calls, |sim| !sim.world().is_running(leaver));
        let took = self.sim.now() - from;
        if took < IN_TIME {
            self.check_voters(leaver, keeps_replicas);
        }
        self.call_others(Some(leaver), AWAY, &mut calls, |_| false);
        self.sim.inject_failure(&Intervention::Return(leaver));
        self.call_others(Some(leaver), WHOLE_LIMIT, &mut calls, Sim::is_ready);
        let departure = Departure { node: leaver, from, until: self.sim.now(), in_time: took < IN_TIME };
        self.history.lock().departures.push(departure);
        self.await_calls(&calls);
    }

    /// Waits until the calls of [`Self::call_others`] have ended.
    pub(super) fn await_calls(&mut self, calls: &[u64]) {
        let history = self.history.clone();
        let ended = |number: &u64| !history.lock().calls[*number as usize].ends.is_empty();
        self.sim.run_until(2 * TIMEOUT, |_| calls.iter().all(ended));
    }

    /// Checks that every shard has a majority without the node that has just left. With `keeps_replicas`, also checks
    /// that the node is still a voter of every shard.
    fn check_voters(&self, leaver: NodeIndex, keeps_replicas: bool) {
        let id = self.sim.world().node_id(leaver);
        let replicas: Vec<_> = self.sim.running().flat_map(|(_, node)| node.replicas()).collect();
        for shard in partitions::shards(self.sim) {
            let configs = replicas.iter().filter(|it| it.shard.0 == shard).map(|it| &it.status.config);
            let Some(config) = configs.max_by_key(|config| config.epoch) else { continue };
            let votes = config.voters().any(|voter| voter.node == id);
            let wrong = match votes {
                true if !config.joint && config.voters().count() <= 2 => "has no majority without",
                false if keeps_replicas => "has removed the replica of",
                _ => continue,
            };
            let wrong = format!("shard {shard} {wrong} {leaver}, which has stopped as planned");
            self.history.lock().violations.push((self.sim.now(), Violation::Restart, wrong));
        }
    }

    /// Calls one actor after another through all nodes except `but`, until `is_enough` holds or `limit` has passed.
    pub(super) fn call_others(
        &mut self,
        but: Option<NodeIndex>,
        limit: Duration,
        calls: &mut Vec<u64>,
        is_enough: impl Fn(&Sim) -> bool,
    ) {
        let end = self.sim.now() + limit;
        let others: Vec<u16> = (0..self.sim.len()).filter(|node| Some(NodeIndex(*node)) != but).collect();
        let members: Vec<(load::Kind, String)> = load::members().collect();
        while self.sim.now() < end && !is_enough(self.sim) {
            let turn = calls.len();
            let call = self.at(others[turn % others.len()], |caller| {
                let (kind, id) = &members[turn / 2 % members.len()];
                match turn.is_multiple_of(2) {
                    true => load::answer_now(caller, (*kind, id), None, TIMEOUT),
                    false => load::probe_now(caller, turn as u64 / 2 % load::PROBES, HANDLER_MILLIS, TIMEOUT),
                }
            });
            calls.extend(call);
            self.sim.advance(CALL_EVERY);
        }
    }
}
