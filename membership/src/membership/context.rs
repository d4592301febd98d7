//! What the parts of the machine share: foca, the timers, the options, and the event that is being handled.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{ClusterId, Incarnation, Instant, NodeId, NodeInfo, Rng, Timers};

use super::alarm::Alarm;
use super::news::News;
use crate::event::{Counters, Effect};
use crate::message::{Member as SwimMember, Message};
use crate::options::Options;
use crate::swim::Swim;

/// The state that all parts of the membership machine share. The parts do not depend on each other.
#[derive(Debug)]
pub(super) struct Context {
    pub(super) options: Options,
    /// When this node started.
    pub(super) started: Instant,
    /// The time of the current event.
    pub(super) now: Instant,
    /// The effects of the current event.
    pub(super) out: Vec<Effect>,
    pub(super) rng: Rng,
    pub(super) swim: Swim,
    /// This node's list of actor types, as it is sent to other nodes.
    pub(super) own_types: Arc<[String]>,
    /// The cluster that this node belongs to, once its id is on disk.
    pub(super) cluster: Option<ClusterId>,
    pub(super) counters: Counters,
    alarms: Timers<Alarm>,
    news: News,
}

impl Context {
    pub(super) fn new(
        now: Instant,
        options: Options,
        rng: Rng,
        swim: Swim,
        own_types: Arc<[String]>,
    ) -> Self {
        Self {
            options,
            started: now,
            now,
            out: Vec::new(),
            rng,
            swim,
            own_types,
            cluster: None,
            counters: Counters::default(),
            alarms: Timers::new(),
            news: News::default(),
        }
    }

    pub(super) fn own_id(&self) -> NodeId {
        self.swim.own().node_id()
    }

    /// The hello that this node sends to new peers.
    pub(super) fn hello(&self) -> Hello {
        Hello {
            cluster: self.cluster,
            cluster_name: self.options.cluster_name.clone(),
            types: self.own_types.to_vec(),
            ..Hello::new(self.swim.own().info().clone())
        }
    }

    /// Foca's record of a member.
    pub(super) fn known(&self, node: NodeId) -> Option<SwimMember> {
        self.swim.shared().lock().known.get(&node).cloned()
    }

    /// Whether this incarnation of a member is known only from reports.
    pub(super) fn is_unverified(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.swim.shared().lock().evidence.is_unverified(node, incarnation)
    }

    pub(super) const fn is_cluster_small(&self) -> bool {
        self.swim.active_others() < self.options.limits.small_members
    }

    pub(super) fn send(&mut self, to: NodeId, message: &Message<'_>) {
        self.out.push(Effect::Send { to, body: message.encode() });
    }

    /// Sends this node's identity and cluster to a peer. With `asks`, the peer must answer with its own.
    pub(super) fn introduce(&mut self, to: NodeId, asks: bool) {
        let member = SwimMember::alive(self.swim.own().clone());
        self.send(to, &Message::Introduce { cluster: self.cluster, asks, member });
    }

    /// Sends a member the record that this node has about that member, so that the member can refute a wrong record.
    /// Does nothing if this node knows the member's incarnation only from reports of peers.
    pub(super) fn notify_member(&mut self, believed: SwimMember) {
        let node = believed.id().node_id();
        if !self.is_unverified(node, believed.id().info().incarnation) {
            self.send(node, &Message::Observation { members: vec![believed] });
        }
    }

    /// Passes reports about this node's current identity to foca, which refutes them. Reports about former
    /// identities are ignored.
    pub(super) fn handle_report_about_self(&mut self, member: SwimMember) {
        if member.id() == self.swim.own() {
            // The refutation is urgent, because other members will soon declare this node down.
            self.spread_soon();
            self.swim.apply([member], true);
        }
    }

    /// Changes this node's information about itself, and announces the change.
    pub(super) fn change_own(&mut self, info: NodeInfo) {
        let own = self.swim.own();
        if *own.info() == info {
            return;
        }
        if let Some(identity) = own.changed(info) {
            self.swim.change(identity);
            self.out.push(Effect::SetHello(self.hello()));
        }
    }

    /// Sets an alarm that is due after this time.
    pub(super) fn set_alarm(&mut self, after: Duration, alarm: Alarm) {
        self.set_alarm_at(self.now + after, alarm);
    }

    pub(super) fn set_alarm_at(&mut self, due: Instant, alarm: Alarm) {
        self.alarms.insert(due, alarm);
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.alarms.next_due()
    }

    /// Removes and returns all alarms that are due.
    pub(super) fn due_alarms(&mut self) -> Vec<Alarm> {
        let mut due: Vec<(Instant, Alarm)> = std::iter::from_fn(|| self.alarms.pop_due(self.now)).collect();
        due.sort_by(|(a_due, a), (b_due, b)| a_due.cmp(b_due).then_with(|| a.as_swim().cmp(&b.as_swim())));
        due.into_iter().map(|(_, alarm)| alarm).collect()
    }

    /// Removes and returns all alarms, with their times.
    pub(super) fn take_alarms(&mut self) -> Vec<(Instant, Alarm)> {
        std::iter::from_fn(|| self.alarms.pop_due(Instant::MAX)).collect()
    }

    /// If this process was suspended, shifts every alarm, as if no time had passed. Otherwise alarms would be
    /// handled before the queued messages are read, and members would be declared down falsely. Returns how
    /// late the process is.
    pub(super) fn detect_stall(&mut self) -> Option<Duration> {
        let late = self.now - self.alarms.next_due()?;
        if late <= self.options.stall_after {
            return None;
        }
        self.counters.stalls += 1;
        let shift = late + self.options.stall_grace;
        for (due, alarm) in self.take_alarms() {
            self.alarms.insert(due + shift, alarm);
        }
        Some(late)
    }

    /// A random time between 0.5 and 1.5 periods.
    pub(super) fn add_jitter(&mut self, period: Duration) -> Duration {
        period / 2 + period.mul_f64(self.rng.below(1000) as f64 / 1000.0)
    }

    /// Schedules a round of gossip as soon as possible, because there is news about a member.
    pub(super) fn spread_soon(&mut self) {
        if let Some(due) = self.news.schedule(self.now) {
            self.alarms.insert(due, Alarm::Spread);
        }
    }

    pub(super) fn spread(&mut self) {
        self.news = News::sent(self.now);
        self.swim.gossip();
    }
}
