//! The events that the simulation causes: commands, moves of the shard, and faults.

use gritmesh_runtime::NodeId;
use gritmesh_testkit::MemoryDisk;

use super::{MILLI, World, WorldEvent, damage, node};
use crate::replica::message::{Body, Message};
use crate::replica::{Config, MemberRole, Reconfigured, Replica};

impl World {
    pub(super) fn propose_somewhere(&mut self) {
        let at = self.rng.below(self.nodes.len() as u64) as usize;
        if self.plan.wakes && (self.plan.proposals || !self.plan.chaos) && self.nodes[at].replica.is_some() {
            self.with_replica(at, Replica::wake);
        }
        if self.plan.proposals && self.nodes[at].replica.is_some() {
            for _ in 0..self.rng.below(self.plan.burst + 1) {
                self.propose(at);
            }
        }
        let pause = MILLI + self.rng.below(8 * MILLI);
        self.after(pause, WorldEvent::Propose);
    }

    /// Does the work of placement: every replica that leads moves the shard towards the target.
    pub(super) fn rebalance(&mut self) {
        self.after(100 * MILLI, WorldEvent::Rebalance);
        if !self.rebalances {
            return;
        }
        let target: Vec<NodeId> = self.target.iter().map(|at| node(*at)).collect();
        for at in 0..self.nodes.len() {
            if self.nodes[at].replica.is_none() || self.nodes[at].stalled_until > self.time() {
                continue;
            }
            self.check_followers(at);
            let now = self.now(at);
            let first = self.with_replica_only(at, |replica| replica.reconfigure(now, &target));
            if first == Ok(Reconfigured::Proposed) {
                self.check_promotion(at);
            }
            self.pump(at, Vec::new());
            if first == Ok(Reconfigured::TransferFirst) {
                let to = target[0];
                let _may_fail = self.with_replica(at, |replica, now| replica.transfer(now, to));
            }
        }
    }

    /// The nodes take turns: each reports a full disk for two seconds, and overlaps with the next one for half of that.
    pub(super) fn reports_full_disk(&self, at: usize) -> bool {
        let turn = (self.time() / (1_000 * MILLI)) as usize + at;
        self.plan.full_disks && self.plan.chaos && turn % self.nodes.len() < 2
    }

    /// May crash a node that is about to write a new term or vote, so that the write may be lost.
    pub(super) fn maybe_crash_while_voting(&mut self, at: usize) {
        // Before the first commit, a crash could lose the whole shard: its records may not be on disk yet.
        if self.plan.chaos && !self.seen.committed.is_empty() && self.rng.chance(0.1) {
            self.crash_soon(at);
        }
    }

    /// May stall the receiver of a `TimeoutNow` message. The receiver may then begin its election only after the
    /// leader has given up the transfer.
    pub(super) fn maybe_stall_successor(&mut self, to: usize, bytes: &[u8]) {
        let is_transfer =
            || matches!(Message::decode(bytes), Ok(Message { body: Body::TimeoutNow { .. }, .. }));
        if self.plan.chaos && self.plan.idles && is_transfer() && self.rng.chance(0.5) {
            self.nodes[to].stalled_until = self.time() + self.rng.below(2_000 * MILLI);
        }
    }

    /// Crashes a node within 4 ms: before or after its current writes are durable.
    pub(super) fn crash_soon(&mut self, at: usize) {
        let (life, span) = (self.nodes[at].life, self.rng.below(4 * MILLI));
        self.after(span, WorldEvent::CrashBriefly { node: at, life });
    }

    pub(super) fn crash_briefly(&mut self, at: usize, life: u64) {
        if self.nodes[at].life == life && self.nodes[at].up {
            self.crash(at);
            let span = MILLI + self.rng.below(150 * MILLI);
            self.after(span, WorldEvent::Restart { node: at });
        }
    }

    /// May cause a fault at a node that has just applied a configuration change, before the other members
    /// know of the change. Faults at random times would rarely hit this moment.
    pub(super) fn maybe_fail_while_reconfiguring(&mut self, at: usize, config: &Config) {
        if !self.plan.chaos || !self.rng.chance(0.3) {
            return;
        }
        let span = 20 * MILLI + self.rng.below(1_500 * MILLI);
        match self.rng.below(4) {
            0 | 1 if config.joint => self.split(at, config, span),
            1 => {
                self.crash(at);
                self.after(span / 8, WorldEvent::Restart { node: at });
            }
            2 => {
                self.nodes[at].isolated = true;
                self.after(span, WorldEvent::Reconnect { node: at });
            }
            _ => {
                if let Some(bad) = self.plan.bad_disk.filter(|bad| self.nodes[*bad].up) {
                    self.damage(bad);
                }
            }
        }
    }

    /// Separates a node and the future voters from the current voters.
    fn split(&mut self, at: usize, config: &Config, span: u64) {
        let is_new = |other: &usize| {
            let role = config.on(node(*other)).map(|member| member.role);
            *other == at || role == Some(MemberRole::Entering)
        };
        let (new, old): (Vec<usize>, Vec<usize>) = (0..self.nodes.len()).partition(is_new);
        for (from, to) in new.iter().flat_map(|one| old.iter().map(move |other| (*one, *other))) {
            for (from, to) in [(from, to), (to, from)] {
                self.cut_link(from, to, true);
                self.after(span, WorldEvent::RestoreLink { from, to });
            }
        }
    }

    /// Connects two followers while their leader is isolated but still holds its lease. One of them has not
    /// heard from the leader for a long time, and the other one has just restarted. They must not elect a
    /// leader before the lease ends.
    pub(super) fn meet_without_leader(&mut self, (leader, cut_off, restarted): (usize, usize, usize)) {
        self.nodes[cut_off].isolated = false;
        if !self.plan.chaos || !self.nodes[restarted].up {
            return;
        }
        self.crash(restarted);
        self.restart(restarted);
        self.nodes[leader].isolated = true;
        self.after(1_500 * MILLI, WorldEvent::Reconnect { node: leader });
    }

    pub(super) fn chaos(&mut self) {
        let pause = 50 * MILLI + self.rng.below(400 * MILLI);
        self.after(pause, WorldEvent::Chaos);
        if !self.plan.chaos {
            return;
        }
        if self.plan.idles && self.rng.chance(0.15) {
            self.plan.proposals = !self.plan.proposals;
        }
        let count = self.nodes.len() as u64;
        let at = self.rng.below(count) as usize;
        let at = if self.rng.chance(0.5) { self.leader().unwrap_or(at) } else { at };
        let span = 20 * MILLI + self.rng.below(1_500 * MILLI);
        self.check_disk(at);
        if self.plan.floods && self.leader() == Some(at) && self.rng.chance(0.2) {
            return self.flood(at, span);
        }
        if let Some(bad) = self.plan.bad_disk.filter(|bad| self.nodes[*bad].up && self.rng.chance(0.3)) {
            return self.damage(bad);
        }
        match self.rng.below(12) {
            0..3 if self.nodes[at].up => {
                self.crash(at);
                self.after(span, WorldEvent::Restart { node: at });
            }
            3..5 => {
                self.nodes[at].isolated = true;
                self.after(span, WorldEvent::Reconnect { node: at });
            }
            5 => self.nodes[at].stalled_until = self.time() + span,
            6 if self.target.len() == 3 => {
                let begin = self.rng.below(3) as usize;
                let [leader, cut_off, restarted] = [0, 1, 2].map(|step| self.target[(begin + step) % 3]);
                self.nodes[cut_off].isolated = true;
                let who = (leader, cut_off, restarted);
                self.after(1_200 * MILLI + span / 2, WorldEvent::MeetWithoutLeader { who });
            }
            6..8 => {
                let to = node(self.rng.below(count) as usize);
                if self.nodes[at].replica.is_some() {
                    let _may_fail = self.with_replica(at, |replica, now| replica.transfer(now, to));
                }
            }
            8..10 => {
                let to = self.rng.below(count) as usize;
                self.cut_link(at, to, true);
                self.after(span, WorldEvent::RestoreLink { from: at, to });
            }
            10 => {
                let mut all: Vec<usize> = (0..self.nodes.len()).collect();
                self.rng.shuffle(&mut all);
                let voters = match self.plan.bad_disk {
                    Some(_) => 2 + self.rng.below(3) as usize,
                    None => [3, 3, 3, 1][self.rng.below(4) as usize],
                };
                self.target = all[..voters].to_vec();
            }
            _ => self.plan.loss = [0.0, 0.01, 0.1][self.rng.below(3) as usize],
        }
    }

    /// Isolates a leader until it has a successor, and gives it many commands that are never committed. Its log then
    /// ends after that of the successor.
    fn flood(&mut self, leader: usize, span: u64) {
        self.nodes[leader].isolated = true;
        self.after(1_500 * MILLI + span, WorldEvent::Reconnect { node: leader });
        for _ in 0..self.rng.below(300) {
            if self.nodes[leader].replica.is_some() {
                self.propose(leader);
            }
        }
    }

    /// Damages one of the replica's records and restarts the node.
    pub(in crate::replica) fn damage(&mut self, at: usize) {
        if self.nodes[at].quarantined.is_none() {
            self.crash(at);
            let field = self.rng.below(8) as usize;
            self.nodes[at].damaged = damage::damage_field(&self.nodes[at].durable, field);
            self.restart(at);
        }
    }

    /// Crashes and restarts a node. The node keeps its whole log, but its applied state is reset to the older
    /// state on the disk `since`. The node does not know which later entries are committed.
    pub(in crate::replica) fn lose_state(&mut self, at: usize, since: &MemoryDisk) {
        self.crash(at);
        self.has_lost_commit_index = true;
        damage::restore_state(&self.nodes[at].durable, since);
        self.restart(at);
    }

    pub(in crate::replica) fn isolate(&mut self, at: usize, isolated: bool) {
        self.nodes[at].isolated = isolated;
    }

    /// Cuts or restores a link, in one direction.
    pub(in crate::replica) fn cut_link(&mut self, from: usize, to: usize, cut: bool) {
        if cut {
            self.cut.insert((from, to));
        } else {
            self.cut.remove(&(from, to));
        }
    }

    /// Ends all faults.
    pub(in crate::replica) fn heal(&mut self) {
        (self.plan.chaos, self.plan.loss) = (false, 0.0);
        self.cut.clear();
        for at in 0..self.nodes.len() {
            (self.nodes[at].isolated, self.nodes[at].stalled_until) = (false, self.time());
            self.restart(at);
        }
    }
}
