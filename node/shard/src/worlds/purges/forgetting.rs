//! The events in which living actors forget their peers. Each event is one stage, so all others can come between two.

use gritmesh_actor::{Draft, InvocationSource};
use gritmesh_runtime::ActorAddress;
use gritmesh_testkit::pick;

use super::{World, shard_of};
use crate::worlds::violation::{Checked, same};
use crate::{
    ActorKey, Command, Fence, ForgettingLimits, PairName, QuietPeers, ReleasedPeers, quiet_peers, show,
};

/// The progress of one actor.
pub(super) enum Stage {
    /// The next portion begins at this key.
    Reads(Vec<u8>),
    /// The shards of the remaining peers must be asked.
    Asks(QuietPeers, ReleasedPeers),
    /// The fences are proposed, but perhaps not on the disk. The next portion begins at this key, if there is one.
    Steps(Option<Vec<u8>>),
}

impl World {
    /// Takes the next stage: reads a portion, asks one sender, proposes the fences, or makes the step.
    pub(super) fn forget(&mut self, actor: &ActorAddress) -> Checked {
        let leader = &self.leaders[shard_of(actor)];
        let next = match self.forgetting.remove(actor).unwrap_or_else(|| Stage::Reads(Vec::new())) {
            Stage::Reads(from) => {
                let portion = pick(&mut self.rng, &[1, 10]);
                let limits = ForgettingLimits { peers: 0, steps: 0, portion, ..ForgettingLimits::PRODUCTION };
                let quiet = quiet_peers(&*self.disk, &ActorKey::of(actor), &from, u64::MAX, &limits)?;
                quiet.map(|quiet| Stage::Asks(quiet, ReleasedPeers::default()))
            }
            Stage::Asks(mut quiet, mut released) => match quiet.senders.pop() {
                Some(sender) => {
                    let asked = &self.leaders[shard_of(&sender.0)];
                    let pair = PairName { sender: sender.0.clone(), receiver: actor.clone() };
                    if let Some(index) = asked.released_at(&pair) {
                        released.add_sender(sender, Fence { tokens: asked.tokens, index });
                    }
                    Some(Stage::Asks(quiet, released))
                }
                None => {
                    for receiver in quiet.receivers {
                        let pair = PairName { sender: actor.clone(), receiver: receiver.0.clone() };
                        if leader.released_at(&pair).is_some() {
                            released.add_receiver(receiver);
                        }
                    }
                    leader.propose(Command::Fence(released.command(leader.tokens)));
                    leader.release(actor, released);
                    Some(Stage::Steps(quiet.next))
                }
            },
            Stage::Steps(next) => {
                self.leaders[shard_of(actor)].forget_released(self.now, actor, &self.model)?;
                next.map(Stage::Reads)
            }
        };
        self.forgetting.extend(next.map(|stage| (actor.clone(), stage)));
        Ok(())
    }

    /// Takes all remaining stages. Random events alone rarely get so far. Without `writes`, each step comes too early:
    /// its fences are committed, but not on the disk.
    pub(super) fn forget_all(&mut self, actor: &ActorAddress, writes: bool) -> Checked {
        self.forget(actor)?;
        while let Some(stage) = self.forgetting.get(actor) {
            if matches!(stage, Stage::Steps(_)) {
                let leader = &mut self.leaders[shard_of(actor)];
                leader.commit(self.now, &self.model)?;
                if writes {
                    leader.write();
                }
            }
            self.forget(actor)?;
        }
        Ok(())
    }

    /// Checks that a living actor forgets all its peers when no message is in flight.
    pub(super) fn check_forgets(&mut self, actor: &ActorAddress) -> Checked {
        self.call(actor, Draft::new("live".into(), InvocationSource::Call))?;
        self.settle()?;
        self.forgetting.remove(actor);
        self.forget_all(actor, true)?;
        self.settle()?;
        same("the peers of a quiet actor", show(&*self.disk, actor, None)?.peers, (0, 0))
    }
}
