//! News that all members must handle correctly: a node that joins or leaves, a changed node, and outdated lists.

use std::time::Duration;

use foca::State;
use gritmesh_testkit::SimulatedWorld;

use super::{AGREES, DETECTED, Life};
use crate::identity::Identity;
use crate::message::{self, Message};
use crate::testing::world::World;
use crate::{Effect, Event, Member, MemberState};

impl Life {
    /// Causes one kind of news. All members are reachable all the time, so none may be declared down or stop.
    pub(super) fn spreads_news(&mut self) {
        self.world.nodes.values_mut().for_each(|node| node.log.clear());
        match self.rng.below(3) {
            0 => self.joins_and_leaves(),
            1 => self.gets_list_of_other_side(),
            _ => self.changes_itself(),
        }
        self.agree();
        self.assert_no_deaths_except(None);
        for node in self.world.nodes.values() {
            let fatal = node.effects.iter().find(|(_, effect)| matches!(effect, Effect::Fatal(_)));
            assert!(fatal.is_none(), "node {} stops without a reason: {fatal:?}", node.number);
        }
    }

    /// A new node joins while its first messages are lost. It must still become a member. Then it leaves, and all
    /// members must know that it left on purpose.
    fn joins_and_leaves(&mut self) {
        let (number, seed) = (self.size + 1, self.any());
        self.world.muted = Some(World::id(number));
        self.world.start(number, &[seed]);
        self.wait(1_200);
        self.world.muted = None;
        self.world.expect_within(AGREES, |world| world.agree(number.into()));
        self.wait(1_000);
        self.world.handle(World::id(number), Event::Leave);
        let may_stop = |world: &World| world.node(number).effects.iter().any(|(_, it)| *it == Effect::Left);
        self.world.expect_within(DETECTED, may_stop);
        self.world.crash(number, false);
        self.world.expect_within(DETECTED, |world| world.all_see(number, MemberState::Left));
    }

    /// A node gets a peer's member list as at the end of a partition: the list reports the members on the node's own
    /// side as down. After a real partition, these members have usually renewed their identities by then.
    fn gets_list_of_other_side(&mut self) {
        let receiver = self.any();
        let sender = receiver % self.size + 1;
        let side = (1..=self.size).filter(|number| *number != sender && self.rng.chance(0.7));
        let identities = side.map(|number| Identity::new(self.world.node(number).machine.hello().info));
        let members = identities.map(|identity| message::Member::new(identity, 0, State::Down)).collect();
        let body = Message::Members { members, last: true }.encode();
        self.world.handle(World::id(receiver), Event::Received { from: World::id(sender), body: &body });
        self.world.advance(Duration::from_secs(3));
    }

    /// A node changes its weight and its actor types. All members must learn both.
    fn changes_itself(&mut self) {
        let (id, types) = (World::id(self.any()), ["another".to_owned()]);
        self.world.handle(id, Event::SetWeight(7));
        self.wait(300);
        self.world.handle(id, Event::SetTypes { types: &types, build: "", decision: 0 });
        let is_new = |member: &Member| member.info.weight == 7 && member.types.as_deref() == Some(&types[..]);
        self.world.expect_within(AGREES, |world| {
            world.nodes.values().all(|node| node.machine.view().members.get(&id).is_some_and(is_new))
        });
    }
}
