//! The rules that every simulated run must keep. The checks see all nodes at once, and know the true time.

use std::collections::BTreeSet;

use gritmesh_runtime::{Instant, NodeId};

use super::{SHARD, State, World, node, number_of};
use crate::replica::member::{Reconfiguration, ReconfigureStep};
use crate::replica::message::{Body, HeartbeatRound, Message};
use crate::replica::{
    Committed, Config, MemberRole, Replica, ReplicaId, ReplicaStatus, Role, ShardMember, Stored,
    WholeCommands,
};

impl World {
    /// The node that leads, according to itself. If there are several, the one with the greatest term.
    pub(in crate::replica) fn leader(&self) -> Option<usize> {
        let leads = |at: &usize| {
            let status = self.nodes[*at].replica.as_ref().map(Replica::status);
            status.is_some_and(|status| matches!(status.role, Role::Leader { .. }))
        };
        (0..self.nodes.len()).filter(leads).max_by_key(|at| self.replica(*at).map(|it| it.status().term))
    }

    /// Whether a leader exists and holds a lease.
    pub(in crate::replica) fn is_led(&self) -> bool {
        self.leader().and_then(|at| self.replica(at)).is_some_and(|it| it.lease().is_some())
    }

    /// Whether a node's replica is in quarantine.
    pub(in crate::replica) fn is_damaged(&self, at: usize) -> bool {
        self.nodes[at].quarantined.is_some()
    }

    pub(in crate::replica) fn replica(&self, at: usize) -> Option<&Replica> {
        self.nodes[at].replica.as_ref()
    }

    /// Whether the members are the desired ones and have applied all entries.
    pub(in crate::replica) fn is_settled(&self) -> bool {
        let all = self.seen.committed.len();
        let led = self.leader().and_then(|leader| self.replica(leader)).map(Replica::status);
        self.has_target_members()
            && self.target.iter().all(|at| self.nodes[*at].state.len() == all)
            && led.is_some_and(|status| status.last == status.applied)
    }

    /// Whether the members are the desired ones, and the configuration is not joint.
    pub(in crate::replica) fn has_target_members(&self) -> bool {
        let Some(leader) = self.leader() else { return false };
        let status = self.nodes[leader].replica.as_ref().expect("the leader has a replica").status();
        let wanted: BTreeSet<NodeId> = self.target.iter().map(|at| node(*at)).collect();
        let members: BTreeSet<NodeId> = status.config.voters().map(|member| member.node).collect();
        !status.config.joint && members == wanted && status.config.members.len() == wanted.len()
    }

    /// Whether all desired members have applied the same configuration.
    pub(in crate::replica) fn all_know_members(&self) -> bool {
        let epoch = |at: usize| self.replica(at).map(|replica| replica.status().config.epoch);
        let newest = self.leader().and_then(epoch);
        newest.is_some() && self.target.iter().all(|at| epoch(*at) == newest)
    }

    pub(super) fn check_commit(&mut self, at: usize, index: u64, term: u64, command: u64, own: bool) {
        let first = *self.seen.committed.entry(index).or_insert((term, command));
        self.timeline.demand(first == (term, command), || {
            format!("node {at} applied {command} of term {term} at {index}, others {first:?}")
        });
        if own {
            self.seen.acknowledged.insert(command);
            self.check_acknowledged(at, index);
            let proposed = self.seen.proposed.get(&(index, term));
            self.timeline.demand(proposed == Some(&command), || {
                format!("leader {at} applied {command} at {index}, but proposed {proposed:?} there")
            });
        }
    }

    pub(super) fn check_leases(&mut self) {
        let holds = |at: &usize| {
            let now = self.now(*at);
            self.nodes[*at].replica.as_ref().and_then(Replica::lease).is_some_and(|end| now < end)
        };
        let holders: Vec<usize> = (0..self.nodes.len()).filter(holds).collect();
        self.seen.leases += holders.len() as u64;
        if holders.len() > 1 {
            self.timeline.violations.push(format!("nodes {holders:?} hold leases at {}", self.time()));
        }
        if let Some(holder) = holders.first() {
            self.check_promises(*holder);
        }
    }

    /// Checks the promises on which a lease is based: before the lease ends, no majority of the voters may be
    /// free to elect another leader. This is not checked if a voter may be in quarantine, because then fewer
    /// votes are enough.
    fn check_promises(&mut self, holder: usize) {
        if self.plan.bad_disk.is_some() {
            return;
        }
        let Some(replica) = &self.nodes[holder].replica else { return };
        let Some(end) = replica.lease().map(|end| self.world_time(holder, end)) else { return };
        let config = replica.consensus.config();
        let has_vote = |member: &&ShardMember| match member.role {
            MemberRole::Voter => true,
            // A voter that is being removed still votes for replicas that do not know of the removal yet.
            MemberRole::Leaving => config.joint,
            MemberRole::Learner | MemberRole::Entering => false,
        };
        let is_free = |member: &&ShardMember| {
            let at = number_of(member.node);
            let replica = self.nodes[at].replica.as_ref().filter(|it| it.id() == member.replica);
            at != holder && replica.is_some_and(|it| self.world_time(at, it.lease.promised_until()) < end)
        };
        let voters: Vec<&ShardMember> = config.members.iter().filter(has_vote).collect();
        let (free, of) = (voters.iter().copied().filter(is_free).count(), voters.len());
        self.timeline.demand(2 * free <= of, || {
            format!("{free} of {of} voters may elect a leader before the lease of {holder} ends")
        });
    }

    /// Checks a replica that has just handled a message: it must not have voted while a leader may rely on
    /// its promise not to vote. The check derives the promises only from the messages, so it still knows them
    /// after the replica restarts. Also records the answers to heartbeats.
    pub(super) fn check_vote(&mut self, at: usize, from: usize, bytes: &[u8]) {
        let (Some(replica), Ok(message)) = (&self.nodes[at].replica, Message::decode(bytes)) else { return };
        let (raft, sender, now) = (replica.consensus.raft(), message.header.from.0, self.now(at));
        if message.header.to != replica.id() || raft.term != message.term {
            return;
        }
        match message.body {
            Body::HeartbeatAnswer { .. } => {
                self.seen.answers.insert((at, from), now);
            }
            Body::Heartbeat { round, .. } if raft.leader_id == sender => {
                let promise = self.seen.promises.entry(replica.id()).or_default();
                let round = HeartbeatRound { term: message.term, round };
                *promise = (round.max(promise.0), now + self.plan.options.election_timeout());
            }
            Body::Vote { pre: false, transfer, .. } if raft.vote == sender => {
                let Some((round, until)) = self.seen.promises.get(&replica.id()).copied() else { return };
                // If the promise is from the term of this vote, the candidate has already won that term and sent a
                // heartbeat. Repeating the vote for it breaks no promise.
                let is_released =
                    round.term >= message.term || transfer.is_some_and(|transfer| transfer >= round);
                self.timeline.demand(is_released || now >= until, || {
                    format!(
                        "node {at} votes in term {}, although a lease may rest on its promise in {round:?}",
                        message.term
                    )
                });
            }
            _ => {}
        }
    }

    /// Checks that a new leader is the only one of its term, and has applied the commands of all earlier terms.
    /// `applying` contains the commands in the `Progress` that reports the new role.
    pub(super) fn check_leader(&mut self, at: usize, term: u64, applying: &[Committed]) {
        let leader = *self.seen.leaders.entry(term).or_insert(at);
        self.timeline.demand(leader == at, || format!("nodes {leader} and {at} lead in term {term}"));
        let Some((index, _)) = self.seen.committed.iter().rfind(|(_, (of, _))| *of < term) else { return };
        let has = self.nodes[at].state.contains_key(index) || applying.iter().any(|it| it.index == *index);
        self.timeline
            .demand(has, || format!("node {at} leads in term {term} without committed entry {index}"));
    }

    /// Checks that a replica applies commands in the order of the log, and each of them once.
    pub(super) fn check_order(&mut self, at: usize, index: u64) {
        let last = self.nodes[at].state.keys().next_back().copied().unwrap_or(0);
        self.timeline.demand(last < index, || format!("node {at} applies entry {index} after entry {last}"));
    }

    /// Checks that all replicas have the same members in one epoch, and that a member counts as indispensable exactly
    /// if its quarantine would leave no quorum. A node keeps such a replica running despite damage.
    pub(super) fn check_config(&mut self, at: usize, config: &Config) {
        let first = self.seen.configs.entry(config.epoch).or_insert_with(|| config.clone());
        self.timeline.demand(first == config, || format!("node {at} applies {config:?}, others {first:?}"));
        for member in &config.members {
            let has_quorum = config.majority(&BTreeSet::from([member.replica]), |_| Some(true)).is_some();
            self.timeline.demand(config.depends_on(member.replica) != has_quorum, || {
                format!("{config:?} misjudges whether a quorum is possible without {member:?}")
            });
        }
    }

    /// Checks that a leader accepts no command within an election timeout after it has told a successor to take
    /// over. The successor's election would drop the command.
    pub(super) fn check_accepted(&mut self, at: usize, term: u64) {
        let Some(waited) = self.seen.transfers.get(&term).map(|told| self.now(at) - *told) else { return };
        self.timeline.demand(waited >= self.plan.options.election_timeout(), || {
            format!("node {at} accepts a command {waited:?} after it told another node to take over")
        });
    }

    /// Checks the followers that a leader reports as caught up. Placement transfers leadership to them.
    pub(super) fn check_followers(&mut self, at: usize) {
        let Some(status) = self.replica(at).map(Replica::status) else { return };
        for follower in status.followers.iter().filter(|follower| follower.caught_up) {
            let Some(replica) = self.replica(number_of(follower.node)) else { continue };
            let raft = replica.consensus.raft();
            let log = (replica.id(), raft.term, raft.raft_log.last_index());
            self.check_caught_up(&status, status.last, log);
        }
    }

    /// Checks a leader that has just proposed a configuration change: the disks of the new voters must have
    /// nearly all of its log. Otherwise the shard would stall if another voter failed.
    pub(super) fn check_promotion(&mut self, at: usize) {
        let Some(leader) = self.replica(at) else { return };
        let (status, proposed) =
            (leader.status(), leader.consensus.raft().raft_log.unstable_entries().last());
        let change = proposed.and_then(|entry| Reconfiguration::decode(&entry.context).ok());
        let Some(ReconfigureStep::EnterJoint { promote, remove }) = change.map(|it| it.step) else { return };
        // The removal of a quarantined voter does not wait for answers.
        if !remove.iter().any(|replica| self.seen.quarantined.contains(replica)) {
            self.check_answers(at, status.config.members.iter().filter(|it| !remove.contains(&it.replica)));
        }
        for member in status.config.members.iter().filter(|member| promote.contains(&member.replica)) {
            let disk = &self.nodes[number_of(member.node)].durable;
            let Ok(Some(stored)) = Stored::read(disk, SHARD, &WholeCommands) else { continue };
            let log = (stored.replica, stored.hard.term, stored.base.0 + stored.entries.len() as u64);
            self.check_caught_up(&status, status.last - 1, log);
        }
    }

    /// Checks that a majority of the future voters has answered a leader within an election timeout. Otherwise the
    /// change could stop the shard. A learner counts in any case, because its answers expire by ticks, not by time.
    fn check_answers<'a>(&mut self, at: usize, voters: impl Iterator<Item = &'a ShardMember>) {
        let is_recent = |answered: &Instant| self.now(at) - *answered < self.plan.options.election_timeout();
        let answers = |voter: &ShardMember| {
            let from = number_of(voter.node);
            from == at
                || voter.role == MemberRole::Learner
                || self.seen.answers.get(&(at, from)).is_some_and(is_recent)
        };
        let (answering, silent): (Vec<&ShardMember>, Vec<_>) = voters.partition(|voter| answers(voter));
        self.timeline.demand(answering.len() > silent.len(), || {
            format!("node {at} changes the voters, but {silent:?} are silent and only {answering:?} answer")
        });
    }

    /// Checks that a follower's log nearly reaches the index `last`, and that the follower needs no snapshot.
    fn check_caught_up(&mut self, leader: &ReplicaStatus, last: u64, (id, term, has): (ReplicaId, u64, u64)) {
        // A later leader may have shortened the follower's log, or replaced the follower.
        if self.plan.lying_disk || term > leader.term || leader.config.member(id).is_none() {
            return;
        }
        let enough = last.saturating_sub(self.plan.limits.caught_up_entries).max(leader.truncated);
        self.timeline.demand(has >= enough, || {
            format!("{id:?} counts as caught up with {has} of {last} entries, but needs {enough}")
        });
    }

    /// Checks that a quarantined replica sends no vote and no acknowledgement, and that no replica votes for
    /// two candidates in one term. Records the term of each message.
    pub(super) fn check_message(&mut self, from: usize, bytes: &[u8]) {
        let message = Message::decode(bytes).expect("replicas send valid messages");
        self.check_durable(from, &message);
        let speaker = message.header.from;
        let is_binding = match message.body {
            Body::Quarantined => {
                self.seen.quarantined.insert(speaker);
                return;
            }
            Body::RemovalQuery
            | Body::Removed { .. }
            | Body::Vote { pre: true, .. }
            | Body::VoteAnswer { pre: true, .. } => false,
            _ => true,
        };
        // A tombstone refuses votes in the name of its replica.
        let is_destroyed = self.nodes[from].tombstone.is_some_and(|tombstone| tombstone.replica == speaker);
        let is_refusal = is_destroyed && matches!(message.body, Body::VoteAnswer { reject: true, .. });
        let is_allowed = !is_binding || is_refusal || !self.seen.quarantined.contains(&speaker);
        self.timeline.demand(is_allowed, || {
            format!("node {from} sends {:?} although its replica is in quarantine", message.body)
        });
        if is_binding {
            let term = self.seen.terms.entry(speaker).or_default();
            *term = message.term.max(*term);
        }
        let (term, to) = (message.term, message.header.to);
        match message.body {
            Body::VoteAnswer { pre: false, reject: false, .. } => {
                let first = *self.seen.votes.entry((speaker, term)).or_insert(to);
                self.timeline.demand(first == to, || format!("node {from} votes twice in term {term}"));
            }
            Body::TimeoutNow { .. } => {
                self.seen.transfers.insert(term, self.now(from));
            }
            _ => {}
        }
    }

    /// Checks that a restarted replica remembers every term in which it has sent a message.
    pub(super) fn check_restored_term(&mut self, at: usize, stored: Option<(ReplicaId, u64)>) {
        let Some((replica, term)) = stored.filter(|_| !self.plan.lying_disk) else { return };
        let spoken = self.seen.terms.get(&replica).copied().unwrap_or(0);
        self.timeline.demand(term >= spoken, || {
            format!("node {at} has sent messages in term {spoken}, but restarts in term {term}")
        });
    }

    /// Checks that every acknowledged command exists exactly once, on every member in the same order.
    pub(in crate::replica) fn check_end(&mut self) {
        let sequence: State = self.seen.committed.iter().map(|(index, (_, it))| (*index, *it)).collect();
        let commands: BTreeSet<u64> = sequence.values().copied().collect();
        let lost: Vec<_> = self.seen.acknowledged.difference(&commands).collect();
        self.timeline.demand(lost.is_empty() && commands.len() == sequence.len(), || {
            format!("acknowledged but lost: {lost:?}, or some are committed twice")
        });
        (0..self.nodes.len()).for_each(|at| self.check_disk(at));
        for at in self.target.clone() {
            if self.nodes[at].state != sequence {
                self.timeline.violations.push(format!("node {at} differs from the committed sequence"));
            }
        }
    }
}
