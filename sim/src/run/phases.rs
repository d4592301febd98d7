//! The safety, recovery and liveness phases of a run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gritmesh_core::Mark;
use gritmesh_runtime::{Instant, NodeId, Rng, Seed};
use parking_lot::Mutex;

use super::aiming::SharedAiming;
use super::clocks::Clocks;
use super::disks::Disks;
use super::extras::Extras;
use super::load::{self, NewCall};
use super::partitions::{self, Voters};
use super::storms::Storms;
use super::stuck_handlers::StuckHandlers;
use crate::cluster::Sim;
use crate::cluster::describe::describe;
use crate::faults::{Intervention, Plan};
use crate::history::History;
use crate::workload::Probe;
use crate::world::NodeIndex;

/// Mean time between two calls, over all clients.
pub(super) const CALL_EVERY: Duration = Duration::from_millis(25);

/// After a fault has begun, clients concentrate their calls on one register for this long, through all nodes. The time
/// is long enough for the election of new leaders.
const HOT_FOR: Duration = Duration::from_secs(3);

/// Interval between checks of the whole cluster.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// The run looks for actors that are active on two nodes only after all nodes have agreed on the members and the shard
/// table for this long. The delay lets an actor that moves finish its current handler on the old node. A handler that
/// calls another actor can take as long as the client's timeout: up to 4 s.
const AGREED_FOR: Duration = Duration::from_millis(4_500);

/// Time limit for the nodes to find each other after all faults have ended. After a partition is healed, the nodes
/// need at most 10 s. A node whose start failed is restarted after half a second, and a node that was stalled for
/// long may have to rejoin first.
pub(super) const RECOVERY_LIMIT: Duration = Duration::from_secs(30);

/// How often the time limit of the recovery may be extended, and by how much each time. Small limits make a snapshot
/// slow: with two chunks of 1,000 bytes for each round trip, one has taken about a minute. The extensions leave room
/// for three of them in a row, because a leader may serve only one follower at a time. The time limit is extended only
/// while nodes still send chunks.
const SLOW_SNAPSHOT_EXTENSIONS: (u32, Duration) = (36, Duration::from_secs(5));

/// Time limit for the last calls to end: longer than any client waits.
pub(super) const LAST_CALLS: Duration = Duration::from_secs(6);

/// Timeout of each call in the liveness phase.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);

/// The members and the shard table that all nodes agree on.
type Agreement = (BTreeMap<NodeIndex, BTreeSet<NodeId>>, Vec<(u32, u64, Option<String>)>);

pub(super) struct Phases<'a> {
    pub(super) sim: &'a mut Sim,
    pub(super) history: &'a Arc<Mutex<History>>,
    aiming: &'a SharedAiming,
    rng: Rng,
    pub(super) extras: Extras,
    stalled_since: BTreeMap<NodeIndex, Instant>,
    agreed: Option<(Instant, Agreement)>,
    disks: Disks,
    /// The voters at the last check.
    voters: Voters,
    storms: Storms,
    clocks: Clocks,
    stuck_handlers: StuckHandlers,
    /// The nodes whose disks have flipped bits.
    flipped: BTreeSet<NodeIndex>,
    /// The instant since which no fault is active.
    pub(super) fault_free_since: Instant,
    /// Until this instant, clients concentrate their calls on one register, because a fault has just begun.
    pub(super) hot_until: Instant,
}

impl<'a> Phases<'a> {
    pub(super) fn new(
        sim: &'a mut Sim,
        (history, aiming): (&'a Arc<Mutex<History>>, &'a SharedAiming),
        clocks: Clocks,
        seed: Seed,
    ) -> Self {
        let (stalled_since, disks, voters) = (BTreeMap::new(), Disks::new(), Voters::new());
        let extras = Extras::new(&seed, &history.lock());
        let (rng, agreed) = (seed.rng(), None);
        let (fault_free_since, storms) = (sim.now(), Storms::new(sim));
        Self {
            sim,
            history,
            aiming,
            rng,
            extras,
            stalled_since,
            agreed,
            disks,
            voters,
            storms,
            clocks,
            stuck_handlers: StuckHandlers::default(),
            flipped: BTreeSet::new(),
            fault_free_since,
            hot_until: fault_free_since,
        }
    }

    /// Injects the planned faults under the given share of the usual load, until the plan ends.
    pub(super) fn safety(&mut self, plan: &Plan, load_percent: u32) {
        let begin = self.sim.now();
        self.aiming.lock().arm(begin);
        let end = begin + Duration::from_micros(plan.duration_micros);
        let mut faults = plan.schedule.iter().peekable();
        let (mut next_call, mut next_check) = (begin, begin + CHECK_EVERY);
        let call_every = CALL_EVERY * 100 / load_percent.max(1);
        while self.sim.now() < end {
            let next_fault = faults.peek().map_or(end, |planned| begin + planned.at());
            let next = next_fault.min(next_call).min(next_check).min(end);
            self.sim.advance(next - self.sim.now());
            self.inject_aimed_faults();
            let now = self.sim.now();
            while let Some(planned) = faults.next_if(|planned| begin + planned.at() <= now) {
                self.intervene(&planned.intervention);
            }
            if now >= next_call {
                // The disks are checked before every call, because a wrong head may exist only for a moment.
                self.disks.check(self.sim, &mut self.history.lock());
                self.call();
                self.call_extras(plan.classes);
                next_call = now + call_every.mul_f64(self.rng.below(200) as f64 / 100.0);
            }
            if now >= next_check {
                self.check();
                next_check = now + CHECK_EVERY;
            }
        }
        for planned in faults {
            self.intervene(&planned.intervention);
        }
        let ends = self.aiming.lock().disarm(self.sim);
        ends.iter().for_each(|end| self.intervene(end));
        if plan.classes.updates {
            self.finish_updates();
        }
        self.let_all_load();
        self.accept_complaints();
    }

    /// Injects the aimed faults that are due.
    fn inject_aimed_faults(&mut self) {
        let due = self.aiming.lock().take_due(self.sim);
        due.iter().for_each(|fault| self.intervene(fault));
    }

    fn intervene(&mut self, intervention: &Intervention) {
        let now = self.sim.now();
        self.extras.bursts.handle_fault(now);
        if let Intervention::Stall(node) = intervention {
            self.stalled_since.entry(*node).or_insert(now);
        }
        if matches!(
            intervention,
            Intervention::Partition(_) | Intervention::CutPair { .. } | Intervention::Stall(_)
        ) {
            self.hot_until = now + HOT_FOR;
        }
        match intervention {
            Intervention::Partition(partition) => {
                let shards = self.voters.keys().copied();
                partitions::begin(&mut self.history.lock(), self.sim, partition, shards);
            }
            Intervention::Heal => partitions::end(&mut self.history.lock(), self.sim),
            _ if partitions::endangers_majority(self.sim, intervention, &self.voters) => return,
            // The one disk could be the bad one. So the node crashes instead, and keeps its replicas.
            Intervention::Leave(node) | Intervention::Update { node, .. }
                if self.history.lock().has_bad_disk() && partitions::leaves_one_disk(self.sim, *node) =>
            {
                self.sim.crash(node.0);
            }
            _ if intervention.is_great_clock_jump() => self.history.lock().has_clock_jumped_far = true,
            Intervention::ReplaceDisk(_) => self.history.lock().disk_is_replaced = true,
            Intervention::FlipBits { node, per_million: 1.. } => {
                self.flipped.insert(*node);
            }
            _ => {}
        }
        self.sim.inject_failure(intervention);
        let world = self.sim.world();
        for (node, since) in self.stalled_since.extract_if(.., |node, _| !world.is_stalled(*node)) {
            self.history.lock().stopped[usize::from(node.0)] += now - since;
        }
    }

    pub(super) fn call(&mut self) {
        let running: Vec<NodeIndex> = self.sim.running().map(|(node, _)| node).collect();
        if running.is_empty() {
            return;
        }
        let through = running[self.rng.below(running.len() as u64) as usize];
        let mut rng = self.rng.clone();
        self.at(through.0, |caller| load::call(caller, &mut rng));
        self.rng = rng;
    }

    /// Ends all faults, and restarts nodes that are down or have a bad disk, so that all damage is detected. Then
    /// waits until all nodes agree, and returns whether they do.
    pub(super) fn recovery(&mut self) -> bool {
        let now = self.sim.now();
        for node in std::mem::take(&mut self.stalled_since).into_iter() {
            self.history.lock().stopped[usize::from(node.0.0)] += now - node.1;
        }
        partitions::end(&mut self.history.lock(), self.sim);
        self.sim.world_mut().end_faults();
        self.fault_free_since = now;
        let dropped_calls_end_after = self.history.lock().dropped_calls_end_after;
        if let Some(call_timeout) = dropped_calls_end_after {
            self.stuck_handlers = StuckHandlers::new(self.sim, call_timeout);
        }
        for node in 0..self.sim.len() {
            if !self.sim.world().is_running(NodeIndex(node)) || self.flipped.contains(&NodeIndex(node)) {
                self.sim.restart(node);
            }
        }
        let replaced = self.history.lock().disk_is_replaced;
        let is_whole = |sim: &Sim| {
            sim.is_ready() && (!replaced || partitions::have_no_lost_replica(sim, partitions::shards(sim)))
        };
        self.recovers(is_whole, "after the last fault")
    }

    /// Waits for a limited time until `is_whole` holds, and returns whether it does. If not, records a finding. `since`
    /// is the part of the finding's text that says when the wait began.
    pub(super) fn recovers(&mut self, is_whole: impl Fn(&Sim) -> bool, since: &str) -> bool {
        let (begin, (extensions, period)) = (self.sim.now(), SLOW_SNAPSHOT_EXTENSIONS);
        let extensions = if self.history.lock().limits_are_small { extensions } else { 0 };
        if self.sim.run_until(RECOVERY_LIMIT - period, &is_whole) {
            return true;
        }
        for _ in 0..=extensions {
            let before = self.sent_chunks();
            if self.sim.run_until(period, &is_whole) {
                return true;
            }
            if self.sent_chunks() == before {
                break;
            }
        }
        let wrong = format!("{:.0?} {since}:{}", self.sim.now() - begin, describe(self.sim));
        self.history.lock().not_recovered = Some((self.sim.now(), wrong));
        self.sim.advance(LAST_CALLS);
        false
    }

    /// The number of snapshot chunks that all nodes have sent so far.
    fn sent_chunks(&self) -> u64 {
        let reached = self.aiming.lock().reached();
        [Mark::SendsPart, Mark::SendsLastPart].iter().filter_map(|mark| reached.get(mark)).sum()
    }

    /// Checks that every actor answers through every node and is active on only one node. Then waits until no
    /// work is in flight, and records the final state.
    pub(super) fn liveness(&mut self) {
        let begin = self.sim.now();
        let firings = self.history.lock().firings.clone();
        self.history.lock().firings_in_faults = firings;
        for _ in 0..(2 * AGREED_FOR.as_millis() / CHECK_EVERY.as_millis()) {
            self.sim.advance(CHECK_EVERY);
            self.check();
            self.check_views();
        }
        self.stuck_handlers.await_evictions(self.sim);
        for through in 0..self.sim.len() {
            for actor in 0..load::PROBES {
                self.must_answer(through, &format!("p{actor}"));
            }
        }
        self.durable_actors_answer();
        self.check();
        self.sim.advance(LAST_CALLS);
        self.read_large_objects();
        self.quiesce(self.sim.now() - begin);
        self.check();
        self.check_leaks();
    }

    fn must_answer(&mut self, through: u16, actor: &str) {
        let Some(target) = self.sim.node(through).map(|node| node.actor::<Probe>(actor)) else {
            let wrong = (self.sim.now(), format!("n{through} does not run"));
            self.history.lock().not_served.push(wrong);
            return;
        };
        let timeout = LIVENESS_TIMEOUT;
        let what = "Run { millis: 0 }".to_owned();
        let planned = NewCall { actor, operation: None, timeout, one_way: true, kept: false, what };
        let Some(number) = self.at(through, |caller| caller.begin(planned)) else { return };
        let answer = self.sim.block_on(async { target.run(number, 0).deadline(timeout).await });
        let wrong = match answer {
            Ok(Ok(answer)) if answer == number => return,
            Ok(Ok(answer)) => {
                format!("call {number} of {actor} through n{through} was answered for {answer}")
            }
            Ok(Err(error)) => format!("{actor} through n{through}: {error}"),
            Err(error) => format!("{actor} through n{through}: {error}"),
        };
        self.history.lock().not_served.push((self.sim.now(), wrong));
    }

    /// Checks the whole cluster: the disks, and the actors in memory.
    pub(super) fn check(&mut self) {
        self.disks.check(self.sim, &mut self.history.lock());
        self.storms.check(self.sim, &mut self.history.lock());
        self.clocks.check(self.sim, &mut self.history.lock());
        self.voters = partitions::voters(self.sim);
        self.record_clusters();
        self.check_actors();
    }

    fn record_clusters(&self) {
        let clusters = &mut self.history.lock().clusters;
        for (number, node) in self.sim.running() {
            let Some(cluster) = node.cluster().map(|cluster| cluster.to_string()) else { continue };
            if clusters.iter().all(|(_, _, known)| *known != cluster) {
                clusters.push((self.sim.now(), number, cluster));
            }
        }
    }

    /// Looks for actors that are active on two nodes, if the nodes have agreed on members and shards for long enough.
    fn check_actors(&mut self) {
        let Some(agreement) = agreement(self.sim) else {
            self.agreed = None;
            return;
        };
        let now = self.sim.now();
        match &self.agreed {
            Some((since, before)) if *before == agreement => {
                if now - *since >= AGREED_FOR {
                    self.compare_actors();
                }
            }
            _ => self.agreed = Some((now, agreement)),
        }
    }

    fn compare_actors(&self) {
        let mut hosts: BTreeMap<String, Vec<NodeIndex>> = BTreeMap::new();
        for (number, node) in self.sim.running() {
            for actor in node.actors(None, usize::MAX).0 {
                hosts.entry(actor.address).or_default().push(number);
            }
        }
        let double_activations = hosts.into_iter().filter(|(_, nodes)| nodes.len() > 1);
        let mut history = self.history.lock();
        for (actor, nodes) in double_activations {
            let nodes: Vec<String> = nodes.iter().map(NodeIndex::to_string).collect();
            let double = format!("{actor} is in memory on {}", nodes.join(" and "));
            history.double_activations.push((self.sim.now(), double));
        }
    }
}

/// The members and the shard table, if all running nodes agree on them. The members must be exactly the running nodes,
/// and no node may be stalled.
fn agreement(sim: &Sim) -> Option<Agreement> {
    let running: BTreeSet<NodeId> = sim.running().map(|(node, _)| sim.world().node_id(node)).collect();
    let mut views = BTreeMap::new();
    let mut table = None;
    for (number, node) in sim.running() {
        let active: BTreeSet<NodeId> = node.view().active().map(|(id, _)| *id).collect();
        if active != running || sim.world().is_stalled(number) {
            return None;
        }
        views.insert(number, active);
        let shards =
            node.shard_statuses().into_iter().map(|shard| (shard.shard, shard.epoch, shard.leader_id));
        let shards: Vec<_> = shards.collect();
        if shards.is_empty() || table.get_or_insert_with(|| shards.clone()) != &shards {
            return None;
        }
    }
    Some((views, table?))
}
