//! The events in which living actors forget their peers. Each event is one stage, so all others can come between two.

use gritmesh_actor::{Draft, InvocationSource};
use gritmesh_runtime::ActorAddress;
use gritmesh_testkit::pick;

use super::{World, shard_of};
use crate::worlds::violation::{Checked, demand, same};
use crate::{
    ActorKey, Command, Fence, FenceCommand, ForgettingLimits, PairName, QuietPeers, ReleasedPeers,
    quiet_peers, show,
};

/// The progress of one actor.
pub(super) enum Stage {
    /// The next portion begins at this key.
    Reads(Vec<u8>),
    /// The shards of the remaining peers must be asked. The list has the fences that were named so far.
    Asks(QuietPeers, ReleasedPeers, Vec<Fence>),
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
                quiet.map(|quiet| Stage::Asks(quiet, ReleasedPeers::default(), Vec::new()))
            }
            Stage::Asks(mut quiet, mut released, mut named) => match quiet.senders.pop() {
                Some(sender) => {
                    let asked = &self.leaders[shard_of(&sender.0)];
                    let pair = PairName { sender: sender.0.clone(), receiver: actor.clone() };
                    if let Some(index) = asked.released_at(&pair) {
                        let fence = Fence { tokens: asked.tokens, index };
                        released.add_sender(sender, fence);
                        named.push(fence);
                    }
                    Some(Stage::Asks(quiet, released, named))
                }
                None => {
                    let mut sequence = 0;
                    for receiver in quiet.receivers {
                        let pair = PairName { sender: actor.clone(), receiver: receiver.0.clone() };
                        if leader.released_at(&pair).is_some() {
                            sequence = receiver.1.max(sequence);
                            released.add_receiver(receiver);
                        }
                    }
                    let command = released.command(leader.tokens);
                    check_command(&command, &named, sequence)?;
                    leader.propose(Command::Fence(command));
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
            match stage {
                Stage::Reads(_) => {}
                // The log of a sender's shard grows between two questions, so that its answers differ.
                Stage::Asks(quiet, ..) => {
                    if let Some((sender, _)) = quiet.senders.last() {
                        let asked = &mut self.leaders[shard_of(sender)];
                        asked.propose(Command::Fence(ReleasedPeers::default().command(asked.tokens)));
                        asked.commit(self.now, &self.model)?;
                    }
                }
                Stage::Steps(_) => {
                    let leader = &mut self.leaders[shard_of(actor)];
                    leader.commit(self.now, &self.model)?;
                    if writes {
                        leader.write();
                    }
                }
            }
            self.forget(actor)?;
        }
        Ok(())
    }

    /// Lets every actor send a message to `receiver`, so that it has several senders in one shard to forget.
    pub(super) fn send_from_all(&mut self, receiver: &ActorAddress) -> Checked {
        for sender in self.actors.clone() {
            let mut draft = self.draft(&sender, InvocationSource::Call, &[1]);
            draft.sends[0].to = receiver.clone();
            self.call(&sender, draft)?;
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

/// Checks that a command replaces the entries of all released peers. A lower fence than one of the `named` ones would
/// let a late copy of a message pass. A fence that no shard has named could refuse new messages.
fn check_command(command: &FenceCommand, named: &[Fence], sequence: u64) -> Checked {
    let is_covered =
        |fence: &Fence| command.fences.iter().any(|it| it.tokens == fence.tokens && it.index >= fence.index);
    let is_right = named.iter().all(is_covered) && command.fences.iter().all(|fence| named.contains(fence));
    demand(is_right, || format!("the senders' shards have named {named:?}, but the command is {command:?}"))?;
    same("the highest sequence number to a forgotten receiver", command.sequence, sequence)
}
