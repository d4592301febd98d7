//! A run in which all kinds of faults overlap, with small limits and a member that lies.
//!
//! Any member may be declared down meanwhile, so only the rules of the observer apply. Afterwards the nodes must
//! agree, handle one more event as fast as a new cluster does, and become idle.

use std::collections::BTreeMap;
use std::time::Duration;

use foca::State;
use gritmesh_runtime::{Rng, Seed};
use gritmesh_testkit::{SimulatedWorld, shrink_limits};

use crate::lies::lie;
use crate::membership::leftovers::{answered_pull_time, identity, leftover};
use crate::message::{self, Message};
use crate::testing::world::{NAME, Node, World, address, millis};
use crate::{Broadcast, Effect, Event, Member, MemberState, MembershipLimits, Options};

/// Number of faults in one run.
const FAULTS: usize = 40;

/// # Panics
/// If a rule is broken.
pub(super) fn play(seed: u64) {
    let mut rng = Seed::from_number(seed).child("chaos of members").rng();
    let mut world = World::observed(seed);
    let size = 3 + rng.below(3) as u16;
    shrink_limits(&mut rng, &mut world.options.limits, 0.25);
    // Two sides that have forgotten each other merge only over a new connection. Unlike a real network, this world
    // does not close the connection to a forgotten member.
    world.options.limits.remembered = MembershipLimits::PRODUCTION.remembered;
    world.options.expect = size.into();
    world.write_max = millis([1, 400][rng.below(2) as usize]);
    let seeds = if rng.chance(0.25) { vec![NAME.to_owned()] } else { (1..=3).map(address).collect() };
    let liar = rng.chance(0.6).then(|| 1 + rng.below(size.into()) as u16);
    let mut chaos = Chaos { world, rng, size, seeds, liar, announced: BTreeMap::new() };
    (1..=size).for_each(|number| chaos.start(number));
    if chaos.rng.chance(0.7) {
        chaos.settle();
    }
    for _ in 0..FAULTS {
        chaos.cause_fault();
        let longest = [10, 300, 1_000][chaos.rng.below(3) as usize];
        chaos.wait(longest);
    }
    chaos.settle();
    chaos.check_idle();
    chaos.check_service();
}

struct Chaos {
    world: World,
    rng: Rng,
    size: u16,
    seeds: Vec<String>,
    liar: Option<u16>,
    announced: BTreeMap<u16, Announced>,
}

/// What a running process has been asked to announce about itself.
#[derive(Debug, Default, PartialEq)]
struct Announced {
    weight: u16,
    weight_before_stop: Option<u16>,
    types: Vec<String>,
    build: String,
    decision: u64,
}

impl Announced {
    fn of(member: &Member) -> Self {
        Self {
            weight: member.info.weight,
            weight_before_stop: member.weight_before_stop,
            types: member.types.as_deref().unwrap_or_default().to_vec(),
            build: member.build.as_deref().unwrap_or_default().to_owned(),
            decision: member.decision,
        }
    }
}

impl Chaos {
    fn start(&mut self, number: u16) {
        let id = World::id(number);
        let all_have_joined = self.world.nodes.values().all(|node| node.cluster.is_some());
        let (starts, cluster) =
            self.world.nodes.get(&id).map_or((0, None), |node| (node.incarnation, node.cluster));
        // One node at a time may lose the id of its cluster. It must not found another one.
        let cluster = cluster.filter(|_| !(all_have_joined && self.rng.chance(0.2)));
        self.world.launch(number, self.seeds.clone(), starts + 1, cluster);
        self.announced.insert(number, Announced::of(&self.world.node(number).machine.view().members[&id]));
    }

    fn cause_fault(&mut self) {
        let (number, other) = self.pair();
        if !self.world.node(number).running {
            return self.start(number);
        }
        let id = World::id(number);
        match self.rng.below(20) {
            0 => self.world.crash(number, self.rng.chance(0.5)),
            1 => {
                self.world.crash(number, self.rng.chance(0.5));
                self.wait(400);
                self.start(number);
            }
            2 | 3 => self.world.stall(number, millis(self.rng.below(2_500))),
            4 => self.world.partition(&[number, other][..=self.rng.below(2) as usize]),
            5 => self.world.cut_link(number, other),
            6 => self.world.reset_link(number, other),
            7 => self.world.muted = Some(id),
            8 => self.world.latency_max = millis([1, 30, 150][self.rng.below(3) as usize]),
            9 if self.rng.chance(0.5) => self.world.unplug(number),
            9 => {
                self.world.handle(id, Event::Leave);
                self.wait(300);
                self.world.crash(number, false);
            }
            10 => self.change(number),
            11 => self.broadcast(number, 0),
            12 | 13 => self.lie_to(number, other),
            // The operator works at one node only, so two nodes never forget each other.
            14 if self.world.node(1).running => {
                (1..=self.size)
                    .for_each(|gone| self.world.handle(World::id(1), Event::Forget(World::id(gone))));
            }
            _ => {
                self.world.heal();
                self.world.muted = None;
            }
        }
    }

    /// A node changes what it announces about itself.
    fn change(&mut self, number: u16) {
        let (id, choice) = (World::id(number), self.rng.below(3));
        let announced = self.announced.get_mut(&number).expect("the node has started");
        match self.rng.below(4) {
            0 => {
                announced.weight = 50 * choice as u16;
                self.world.handle(id, Event::SetWeight(announced.weight));
            }
            1 => {
                let weight = Some(std::mem::take(&mut announced.weight)).filter(|weight| *weight > 0);
                announced.weight_before_stop = weight.or(announced.weight_before_stop);
                self.world.handle(id, Event::AnnounceStop);
            }
            _ => {
                announced.types = vec![format!("type-{}", self.rng.below(20))];
                (announced.build, announced.decision) = ("b".repeat(choice as usize), self.rng.below(3));
                let Announced { types, build, decision, .. } = announced;
                self.world.handle(id, Event::SetTypes { types, build, decision: *decision });
            }
        }
    }

    fn broadcast(&mut self, number: u16, key: u64) {
        for _ in 0..3 {
            let broadcast = Broadcast { key, version: self.rng.below(9), bytes: b"news" };
            self.world.handle(World::id(number), Event::Broadcast(broadcast));
        }
    }

    /// The liar sends a node some false reports, most of them about one victim.
    fn lie_to(&mut self, number: u16, victim: u16) {
        let Some(liar) = self.liar.filter(|liar| *liar != number && *liar != victim) else { return };
        for _ in 0..=self.rng.below(3) {
            let victim = identity(&self.world.node(victim).machine);
            let state = [State::Suspect, State::Down, State::Down][self.rng.below(3) as usize];
            let members = vec![message::Member::new(victim.clone(), 0, state)];
            let body = match self.rng.below(5) {
                0 => Message::Members { members, last: false }.encode(),
                1 | 2 => Message::Observation { members }.encode(),
                _ => lie(&mut self.rng, std::slice::from_ref(victim.info())),
            };
            // Many invented members would only make the run slow.
            if body.len() < 500 {
                self.world.send(World::id(liar), World::id(number), body);
            }
            self.wait(400);
        }
    }

    /// Ends all faults, and waits until every node knows the truth about every other one.
    fn settle(&mut self) {
        self.world.heal();
        (self.world.muted, self.world.latency_max) = (None, millis(1));
        for number in 1..=self.size {
            if !self.world.node(number).running {
                self.start(number);
            }
        }
        // Stalls and the timeouts of connections end.
        self.world.advance(Duration::from_secs(3));
        self.expect_truth(Duration::from_secs(60));
    }

    fn expect_truth(&mut self, limit: Duration) {
        let knows = |node: &Node, other: &Node| {
            let id = World::id(other.number);
            let (known, own) = (&node.machine.view().members[&id], &other.machine.view().members[&id]);
            known.info == own.info && Announced::of(known) == self.announced[&other.number]
        };
        let is_true = |world: &World| {
            let knows_all = |node: &Node| {
                node.machine.view().active().count() == world.nodes.len()
                    && node.machine.detours().is_empty()
                    && world.nodes.values().all(|other| knows(node, other))
            };
            world.agree(world.nodes.len()) && world.nodes.values().all(knows_all)
        };
        let end = self.world.timeline.now + limit;
        while !is_true(&self.world) {
            let views = || self.world.nodes.values().map(|node| node.machine.view()).collect::<Vec<_>>();
            assert!(self.world.timeline.now < end, "the views stay wrong: {:?}", views());
            self.world.advance(millis(100));
        }
    }

    /// After the last effects of the faults, the nodes only probe each other.
    fn check_idle(&mut self) {
        let state = |world: &World| -> Vec<_> {
            let of = |node: &Node| (node.machine.view().version, node.machine.counters().rejoins);
            world.nodes.values().map(of).collect()
        };
        let sent = |world: &World| world.nodes.values().map(|node| node.messages_sent).sum::<u64>();
        // The longest timers that a change starts end within this time.
        let mut calm = Duration::from_secs(6);
        // If invented members are forgotten soon, that changes the views once more, at the next contact with the dead.
        let Options { limits, announce_to_down_period, .. } = &self.world.options;
        if limits.unmet_remembered < calm {
            calm = calm.max(limits.unmet_remembered + *announce_to_down_period * 3 / 2);
        }
        let is_calm = (0..5).any(|_| {
            let before = state(&self.world);
            self.world.advance(calm);
            before == state(&self.world)
        });
        assert!(is_calm, "the views keep changing");
        self.expect_truth(Duration::ZERO);
        let before = sent(&self.world);
        self.world.advance(Duration::from_secs(1));
        // Five probes, their answers, and the comparisons of lists and contacts with members that are down.
        let each = (sent(&self.world) - before) / u64::from(self.size);
        assert!(each <= 18, "an idle node sends {each} messages in a second");
        for node in self.world.nodes.values() {
            let fatal = node.effects.iter().find(|(_, effect)| matches!(effect, Effect::Fatal(_)));
            assert!(fatal.is_none(), "node {} stops without a reason: {fatal:?}", node.number);
        }
    }

    /// Checks that no work is left, and then how the nodes handle one more event.
    fn check_service(&mut self) {
        let (number, other) = self.pair();
        let id = World::id(number);
        // A request that was lost under the faults is repeated late in the calm, and sets one more alarm.
        let waits = self.world.nodes.values().map(|node| answered_pull_time(&node.machine));
        if let Some(wait) = waits.max().filter(|wait| !wait.is_zero()) {
            self.world.advance(wait);
        }
        for node in self.world.nodes.values_mut() {
            if let Some(left) = leftover(&mut node.machine) {
                panic!("node {} has {left} although it is idle", node.number);
            }
        }
        let options = self.world.options.clone();
        let is_small = options.limits.small_members >= self.size.into();
        match self.rng.below(6) {
            0 => {
                self.world.crash(number, true);
                let probes = options.probe_period * 2 * self.size.into();
                let limit = if is_small { options.detection } else { probes + options.suspicion };
                self.world
                    .expect_within(limit + millis(700), |world| world.all_see(number, MemberState::Down));
            }
            1 => {
                self.world.crash(number, false);
                self.world.expect_within(2 * options.redial_after, |world| {
                    world.all_see(number, MemberState::Down)
                });
            }
            2 => {
                self.world.handle(id, Event::Leave);
                self.world
                    .expect_within(Duration::from_secs(1), |world| world.all_see(number, MemberState::Left));
            }
            3 => {
                self.world.cut_link(number, other);
                let has_detour =
                    |world: &World| world.node(number).machine.detours().keys().eq([&World::id(other)]);
                self.world.expect_within(Duration::from_secs(3), has_detour);
                self.world.heal();
                self.expect_truth(Duration::from_secs(3));
            }
            4 => {
                self.broadcast(number, 1);
                self.world.advance(Duration::from_secs(2));
                let is_news = |(_, effect): &(_, Effect)| match effect {
                    Effect::Broadcast { key, bytes, .. } => *key == 1 && bytes == b"news",
                    _ => false,
                };
                let reached = self.world.nodes.values().filter(|node| node.effects.iter().any(is_news));
                // Gossip may miss a member.
                assert!(reached.count() + 2 >= self.size.into(), "a broadcast does not spread");
            }
            _ => {
                self.change(number);
                self.expect_truth(Duration::from_secs(35));
            }
        }
    }

    /// Two different nodes.
    fn pair(&mut self) -> (u16, u16) {
        let one = self.rng.below(self.size.into()) as u16;
        let other = (one + 1 + self.rng.below(u64::from(self.size) - 1) as u16) % self.size;
        (one + 1, other + 1)
    }

    fn wait(&mut self, longest_ms: u64) {
        let pause = self.rng.below(longest_ms);
        self.world.advance(millis(pause));
    }
}
