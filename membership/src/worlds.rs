//! Simulated runs of the membership alone, for the simulator. One run takes a tenth of a second.

mod answers;
mod chaos;
mod founding;
mod news;
mod relays;
mod requests;
mod scripted;
mod trust;

use std::time::Duration;

use foca::State;
use gritmesh_runtime::{Instant, NodeId, Rng, Seed};
use gritmesh_testkit::SimulatedWorld;

use crate::identity::Identity;
pub use crate::membership::cases::play_cases;
use crate::message::{Member, Message};
use crate::testing::world::{World, millis};
use crate::{ClusterEvent, Event, MemberState};

/// Number of faults in one run.
const ROUNDS: usize = 3;

/// How long the nodes may take to agree after all faults have ended.
const AGREES: Duration = Duration::from_secs(8);

/// Time after which all nodes must know of a crashed one.
const DETECTED: Duration = Duration::from_secs(4);

/// How long a node can be isolated before it may declare others down. A silence may begin a round of probes earlier.
const UNNOTICED: Duration = Duration::from_millis(600);

/// Like `UNNOTICED`, but for a cluster of three nodes, which hear from each other more often.
const UNNOTICED_OF_THREE: Duration = Duration::from_millis(1_100);

/// How long dead members are remembered in some runs. It is so short that they are forgotten during the run.
const REMEMBERED: Duration = Duration::from_secs(5);

/// Simulates a node with scripted peers, the founding of a cluster, a small cluster whose faults overlap, and one with
/// a fault at a time.
///
/// # Panics
/// If a running node is declared down, a crash is not detected, or the nodes do not agree soon afterwards.
pub fn play(seed: u64) {
    scripted::play(seed);
    trust::play(seed);
    requests::play(seed);
    answers::play(seed);
    relays::play(seed);
    founding::play(seed);
    chaos::play(seed);
    play_single_faults(seed);
}

/// Causes one fault at a time, so that the exact outcome of each is known.
fn play_single_faults(seed: u64) {
    let mut rng = Seed::from_number(seed).child("life of members").rng();
    let size = [3, 4, 5, 5, 7][rng.below(5) as usize];
    let mut world = World::observed(seed);
    if rng.chance(0.5) {
        world.options.limits.remembered = REMEMBERED;
    }
    let mut life = Life { size, rng, world };
    if life.rng.chance(0.2) {
        return life.loses_most_disks();
    }
    life.form();
    for _ in 0..ROUNDS {
        life.round();
    }
    life.spreads_news();
    life.loses_one_node_permanently();
}

struct Life {
    world: World,
    rng: Rng,
    size: u16,
}

impl Life {
    /// The cluster forms: nodes start at random times, and some are killed and restarted before there is a
    /// cluster.
    fn form(&mut self) {
        self.world.write_max = millis([1, 20, 400][self.rng.below(3) as usize]);
        let seeds = [1, 2, 3];
        let mut order: Vec<u16> = (1..=self.size).collect();
        self.rng.shuffle(&mut order);
        for number in order {
            self.world.start(number, &seeds);
            self.wait(400);
        }
        for _ in 0..self.rng.below(4) {
            let number = self.any();
            self.wait(1_500);
            self.world.crash(number, false);
            self.wait(300);
            self.world.restart(number);
        }
        self.agree();
    }

    fn round(&mut self) {
        self.world.nodes.values_mut().for_each(|node| node.log.clear());
        let number = self.any();
        // With seven nodes, some hear from each other only once a second, so the isolation must be shorter.
        let unnoticed = if self.size < 7 { UNNOTICED } else { UNNOTICED / 4 };
        match self.rng.below(11) {
            0 | 1 => {
                // The member may crash twice. After the second crash it must be remembered as long as after
                // the first one.
                for _ in 0..=self.rng.below(2) {
                    self.crashes(number);
                    self.agree();
                }
            }
            2 => self.restarts_fast(number),
            3 => {
                let rejoins = self.world.node(number).machine.counters().rejoins;
                self.world.stall(number, millis(1_500));
                self.world.advance(Duration::from_secs(4));
                assert_eq!(
                    self.world.node(number).machine.counters().rejoins,
                    rejoins,
                    "a live node rejoins"
                );
                self.assert_no_deaths_except(None);
            }
            4 => {
                let stalled = 2_000 + self.rng.below(4_000);
                self.world.stall(number, millis(stalled));
                self.world.advance(millis(stalled + 3_000));
                self.assert_no_deaths_except(Some(number));
            }
            5 => {
                self.world.partition(&[number]);
                self.world.advance(unnoticed);
                self.world.heal();
                self.world.advance(Duration::from_secs(4));
                self.assert_no_deaths_except(None);
            }
            6 => {
                self.world.unplug(number);
                self.world.advance(unnoticed);
                self.world.heal();
                self.world.advance(Duration::from_secs(4));
                self.assert_no_deaths_except(Some(number));
            }
            7 => self.is_partitioned(),
            8 => self.all_stop(number),
            9 => self.is_falsely_reported(number),
            _ => self.pair_is_cut(number),
        }
        self.agree();
        // Wait until all nodes are connected again.
        self.world.advance(Duration::from_secs(3));
        // A node that has returned must not be forgotten when the time for remembering dead members ends.
        if self.world.options.limits.remembered == REMEMBERED {
            self.world.advance(2 * REMEMBERED);
            assert!(
                self.world.agree(self.size.into()),
                "a member that returned is forgotten: {:?}",
                self.world.sizes()
            );
        }
    }

    /// A node crashes and restarts later. All others must detect the crash and remember the node, and declare
    /// no other node down.
    fn crashes(&mut self, number: u16) {
        let silently = self.rng.chance(0.5);
        self.world.crash(number, silently);
        self.world.expect_within(DETECTED, |world| world.all_see(number, MemberState::Down));
        self.world.advance(Duration::from_secs(2));
        assert!(
            self.world.all_see(number, MemberState::Down),
            "node {number} has just crashed and is already forgotten"
        );
        self.wait(8_000);
        self.assert_no_deaths_except(Some(number));
        self.world.restart(number);
    }

    /// A node restarts before the others have confirmed that it is down. Its new incarnation must replace the
    /// old one without a gap.
    fn restarts_fast(&mut self, number: u16) {
        self.world.crash(number, false);
        self.wait(100);
        self.world.restart(number);
        self.world.advance(Duration::from_secs(3));
        let id = World::id(number);
        for node in self.world.nodes.values().filter(|node| node.number != number) {
            let mut died: Option<Instant> = None;
            for (at, event) in &node.log {
                match event {
                    ClusterEvent::NodeDown(info) if info.node_id == id => died = Some(*at),
                    ClusterEvent::NodeUp(info) if info.node_id == id => {
                        let missed = died.take().map_or(Duration::ZERO, |died| *at - died);
                        assert!(
                            missed <= millis(1),
                            "node {number} restarted and was missing for {missed:?}"
                        );
                    }
                    _ => {}
                }
            }
        }
    }

    /// A member crashes and does not return. All others must forget it in the end.
    fn loses_one_node_permanently(&mut self) {
        if self.world.options.limits.remembered != REMEMBERED {
            return;
        }
        let number = self.any();
        self.world.crash(number, false);
        self.world.expect_within(DETECTED, |world| world.all_see(number, MemberState::Down));
        self.world.advance(REMEMBERED + Duration::from_secs(4));
        let id = World::id(number);
        for node in self.world.nodes.values().filter(|node| node.running) {
            let is_known = node.machine.view().members.contains_key(&id);
            assert!(!is_known, "node {} does not forget node {number}, which never returned", node.number);
        }
    }

    /// The disks of two of three seed nodes are replaced. The two are about to found another cluster when the
    /// third node returns and reports the existing cluster. The founder crashes just after it has joined the
    /// existing cluster. After its restart, it must still belong to that cluster.
    fn loses_most_disks(&mut self) {
        let seeds = [1, 2, 3];
        seeds.iter().for_each(|number| self.world.start(*number, &seeds));
        self.world.expect_within(AGREES, |world| world.agree(3));
        let first = self.world.node(3).machine.cluster();
        seeds.iter().for_each(|number| self.world.crash(*number, false));
        self.world.advance(Duration::from_secs(1));
        self.world.write_max = millis(400);
        [1, 2].iter().for_each(|number| self.world.start(*number, &seeds));
        let founder = |world: &World| seeds.into_iter().find(|number| world.is_writing_its_cluster(*number));
        self.world.expect_within(AGREES, |world| founder(world).is_some());
        // If the founder's write of its own cluster id completes first, there are two clusters, and their
        // members refuse each other.
        self.world.may_split = true;
        let founder = founder(&self.world).expect("one node is founding a cluster");
        self.world.restart(3);
        self.world.expect_within(AGREES, |world| world.node(founder).machine.cluster().is_some());
        if self.world.node(founder).machine.cluster() == first {
            self.world.crash(founder, false);
            self.world.restart(founder);
            self.world.expect_within(2 * AGREES, |world| world.agree(3));
        }
    }

    /// A partition separates the nodes and heals again. Nodes on the same side must never declare each other
    /// down, not even when they later receive the lists of the other side.
    fn is_partitioned(&mut self) {
        let (side, other): (Vec<u16>, Vec<u16>) = (1..=self.size).partition(|_| self.rng.chance(0.5));
        self.world.partition(&side);
        self.wait(40_000);
        self.world.heal();
        self.agree();
        for (node, dead, at) in self.deaths() {
            let together = [&side, &other].iter().any(|side| side.contains(&node) && side.contains(&dead));
            assert!(
                !together,
                "node {node} declares node {dead} down at {at}, although both are on the same side"
            );
        }
    }

    /// One node falsely reports another one as down. All nodes that are connected to the reported node must
    /// ignore that.
    fn is_falsely_reported(&mut self, number: u16) {
        // Wait until all nodes are connected to the reported one.
        self.world.advance(Duration::from_secs(3));
        let info = self.world.node(number).machine.hello().info;
        let dead = Member::new(Identity::new(info), 0, State::Down);
        let body = Message::Observation { members: vec![dead] }.encode();
        let liar = number % self.size + 1;
        for other in (1..=self.size).filter(|other| ![number, liar].contains(other)) {
            self.world.handle(World::id(other), Event::Received { from: World::id(liar), body: &body });
        }
        self.world.advance(Duration::from_secs(3));
        self.assert_no_deaths_except(None);
    }

    /// All processes are suspended and resumed, one of them a little later than the others. No node may be
    /// declared down.
    fn all_stop(&mut self, last: u16) {
        let stopped = Duration::from_secs(3);
        let later = if self.size == 3 { UNNOTICED_OF_THREE } else { UNNOTICED / 2 };
        for number in 1..=self.size {
            let longer = if number == last { later } else { Duration::ZERO };
            self.world.stall(number, stopped + longer);
        }
        self.world.advance(stopped + later + Duration::from_secs(3));
        self.assert_no_deaths_except(None);
    }

    /// The link between two nodes is cut, and one of them may restart. The others must relay between the two.
    /// Then one of the relays crashes, and must no longer be used.
    fn pair_is_cut(&mut self, one: u16) {
        let other = one % self.size + 1;
        self.world.cut_link(one, other);
        if self.rng.chance(0.5) {
            self.world.cut_link(other, one);
        }
        if self.rng.chance(0.5) {
            self.world.crash(other, false);
            self.wait(300);
            self.world.restart(other);
        }
        self.world.advance(Duration::from_secs(12));
        for (node, dead, at) in self.deaths() {
            assert!(dead == other, "node {node} declares node {dead} down at {at}, but it is running");
        }
        assert!(self.world.all_live(), "the other nodes relay between {one} and {other}");
        let relay = other % self.size + 1;
        if self.size > 3 {
            self.world.crash(relay, false);
            self.world.expect_within(DETECTED, |world| world.all_see(relay, MemberState::Down));
            self.world.advance(millis(500));
            for number in [one, other] {
                let machine = &self.world.node(number).machine;
                let is_down = |node: &NodeId| *node == World::id(relay);
                let over_the_dead = machine.detours().values().any(|relays| relays.iter().any(is_down));
                assert!(!over_the_dead, "node {number} uses node {relay} as a relay, which is down");
            }
            self.world.restart(relay);
        }
        self.world.heal();
    }

    fn agree(&mut self) {
        let size = self.size.into();
        self.world.expect_within(AGREES, |world| world.agree(size));
    }

    fn assert_no_deaths_except(&self, number: Option<u16>) {
        for (node, dead, at) in self.deaths() {
            assert!(Some(dead) == number, "node {node} declares node {dead} down at {at}, but it is running");
        }
    }

    /// All deaths in the nodes' event logs: the node that reported the death, the dead node, and the time.
    /// Omits the deaths of a node's earlier incarnations, because those processes have really ended.
    fn deaths(&self) -> impl Iterator<Item = (u16, u16, Instant)> {
        let logs =
            self.world.nodes.values().flat_map(|node| node.log.iter().map(|entry| (node.number, entry)));
        logs.filter_map(|(node, (at, event))| match event {
            ClusterEvent::NodeDown(info) => {
                let dead = &self.world.nodes[&info.node_id];
                let is_this = dead.machine.hello().info.incarnation == info.incarnation;
                is_this.then_some((node, dead.number, *at))
            }
            _ => None,
        })
    }

    fn any(&mut self) -> u16 {
        1 + self.rng.below(self.size.into()) as u16
    }

    fn wait(&mut self, longest_ms: u64) {
        let pause = self.rng.below(longest_ms);
        self.world.advance(millis(pause));
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_seed_violates_a_rule() {
        (0..40).for_each(super::play);
    }

    #[test]
    fn an_invented_member_is_forgotten_late() {
        super::play(1533);
    }

    #[test]
    fn all_seed_nodes_crash_silently_while_a_node_joins() {
        super::play(8_032_276_224_041_553_140);
    }

    #[test]
    fn a_list_arrives_late_in_the_calm() {
        super::play(8_602_035_762_036_812_889);
    }

    #[test]
    fn a_second_cluster_is_founded_before_the_first_one_is_known() {
        super::play_single_faults(5_321_111_310_730_660_424);
    }

    #[test]
    fn a_node_is_falsely_reported_in_a_new_cluster() {
        super::play_single_faults(8_001_045_559_667_164_563);
    }

    #[test]
    fn a_node_is_falsely_reported_after_a_long_pause_between_probes() {
        super::play_single_faults(9_112_013_955_865_458_610);
    }

    #[test]
    fn gossip_does_not_bring_a_refutation_to_the_node_that_suspects() {
        super::play_single_faults(7_702_326_953_893_111_190);
    }

    #[test]
    fn a_member_that_is_down_forwards_an_answer() {
        super::play(1_234_567_890_123_457_439);
    }
}
