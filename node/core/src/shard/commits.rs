//! The callbacks that wait for a commit. Some belong to proposed commands, the others to observers. An
//! observer changes nothing: it waits until all earlier commands are committed or refused and this node has
//! confirmed that it still leads, like a ReadIndex request in Raft.
//!
//! All callbacks wait in one queue in the order of their arrival. The log commits in the same order, so the
//! front of the queue is always decided next.

#[cfg(any(test, feature = "worlds"))]
mod audit;
mod entry;
mod refusals;

use std::collections::{BTreeMap, VecDeque};

use gritmesh_actor::OnCommit;
use gritmesh_runtime::{Failure, FailureCode, ShardId};
use gritmesh_shard::{ActorKey, Command, Outcome};
use gritmesh_sharding::ProposeError;
use gritmesh_store::ObjectId;

use crate::engine::context::disk_full;
use crate::engine::effect::{Effect, Effects, Run};
use crate::options::Sabotage;
pub(crate) use entry::Commit;
pub(super) use entry::Proposed;
use entry::{
    Entry, ProposedEntry, Queued, Waiting, are_of_same_message, messages_of, receiver_of_letter, stepping,
};

/// Tracks the commands of one shard, from when they are queued until their changes are on the disk.
pub(super) struct Commits {
    shard: ShardId,
    /// Commands and linearizable reads that arrived since the last proposal.
    queued: Vec<Queued>,
    /// Proposed commands, and the linearizable reads between them, in order.
    waiting: VecDeque<Waiting>,
    /// The number of commands in `waiting` beyond the first of each log entry. `waiting.len()` omits them.
    further: usize,
    /// Actors with steps that are not on the disk yet.
    unpersisted: BTreeMap<ActorKey, UnpersistedSteps>,
    /// The last entry whose effect on the state is on the disk.
    persisted_to: u64,
    /// The last refused step of each actor. The actor builds further steps on it until it learns of the refusal.
    refused: BTreeMap<ActorKey, (ObjectId, Failure)>,
    /// All refused steps, oldest first. This order decides which steps are removed from `refused`.
    refused_order: VecDeque<(ActorKey, ObjectId)>,
    /// The maximum size of `refused` between two proposals.
    refused_max: usize,
}

/// Steps of one actor that are not on the disk yet.
#[derive(Clone, Copy, Debug, Default)]
struct UnpersistedSteps {
    /// The number of steps that are neither committed nor refused yet.
    undecided: u32,
    /// The number of messages that these steps add to the outbox.
    messages: u64,
    /// The last log entry with a committed step.
    applied_at: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Proposing {
    /// The maximum size of an entry in bytes. A larger command gets an entry of its own.
    pub(super) entry_bytes: usize,
    pub(super) sabotage: Sabotage,
}

impl Commits {
    pub(super) const fn new(shard: ShardId, persisted_to: u64, refused_max: usize) -> Self {
        Self {
            shard,
            queued: Vec::new(),
            waiting: VecDeque::new(),
            further: 0,
            unpersisted: BTreeMap::new(),
            persisted_to,
            refused: BTreeMap::new(),
            refused_order: VecDeque::new(),
            refused_max,
        }
    }

    /// Returns a failure if the number of waiting changes and reads has reached `waiting_max`. `None` if there is room.
    pub(super) fn why_full(&self, waiting_max: usize) -> Option<Failure> {
        (self.queued.len() + self.waiting.len() + self.further >= waiting_max).then(|| {
            let detail =
                format!("{waiting_max} changes and reads of shard {} already wait for a commit", self.shard);
            Failure { retry_after_ms: 50, ..Failure::new(FailureCode::Overloaded, detail) }
        })
    }

    /// Queues a command. If there is a `refusal`, the command fails after the earlier ones are proposed.
    pub(super) fn queue(&mut self, commit: Commit, refusal: Option<Failure>) {
        if let Some(actor) = stepping(&commit.command) {
            let steps = self.unpersisted.entry(actor.clone()).or_default();
            steps.undecided += 1;
            steps.messages += messages_of(&commit.command);
        }
        self.queued.push(Queued::Commit(commit, refusal));
    }

    /// Counts the messages that the actor of `commit` sends in earlier steps, if those steps are neither committed nor
    /// refused yet. Returns 0 if the step in `commit` sends no messages itself.
    pub(super) fn sending(&self, commit: &Commit) -> u64 {
        let actor = stepping(&commit.command).filter(|_| messages_of(&commit.command) > 0);
        actor.and_then(|actor| self.unpersisted.get(actor)).map_or(0, |steps| steps.messages)
    }

    /// Calls `on_commit` once all earlier commands are committed or refused, and this node has confirmed that
    /// it still leads.
    pub(super) fn observe(&mut self, on_commit: OnCommit) {
        match self.queued.is_empty() {
            // No command is queued, so the read need not wait for the next proposal, which may wait for the disk.
            true => self.waiting.push_back(Waiting::Observer(on_commit)),
            false => self.queued.push(Queued::Observer(on_commit)),
        }
    }

    /// Proposes the queued commands in as few entries as possible. A linearizable read waits for the entry
    /// that contains the last command before it.
    pub(super) fn propose(
        &mut self,
        proposing: Proposing,
        mut propose: impl FnMut(&[Command]) -> Result<(u64, u64), ProposeError>,
        out: &mut Effects,
    ) {
        let mut entry = Entry::default();
        for queued in std::mem::take(&mut self.queued) {
            match queued {
                Queued::Commit(Commit { command, mut volatile, mut on_commit, .. }, refusal) => {
                    if entry.bytes > 0 && entry.bytes + command.size_hint() > proposing.entry_bytes {
                        self.propose_entry(std::mem::take(&mut entry), &mut propose, out);
                    }
                    if let Some(failure) = self.follows_refused(&command).or(refusal) {
                        self.handle_decided(stepping(&command), messages_of(&command), 0);
                        if let Command::Step(step) = command {
                            self.remember_refused(step.actor, step.head, failure.clone());
                        }
                        notify(on_commit, Err(failure), out);
                        continue;
                    }
                    if proposing.sabotage.releases_before_commit() {
                        notify(on_commit.take(), Ok(()), out);
                        out.extend(volatile.drain(..).map(Run::Forward).map(Effect::Run));
                    }
                    entry.push(command, volatile, on_commit);
                }
                Queued::Observer(on_commit) => entry.observers.push(on_commit),
            }
        }
        self.propose_entry(entry, &mut propose, out);
        // Trim `refused` only after the loop. The loop needs all refused steps to recognize the queued commands that
        // build on them.
        self.forget_refused();
    }

    fn propose_entry(
        &mut self,
        entry: Entry,
        propose: &mut impl FnMut(&[Command]) -> Result<(u64, u64), ProposeError>,
        out: &mut Effects,
    ) {
        let Entry { commands, waiting, observers, .. } = entry;
        if !commands.is_empty() {
            match propose(&commands) {
                Ok(position) => {
                    self.further += waiting.len() - 1;
                    let proposed = ProposedEntry::new(position, commands, waiting);
                    self.waiting.push_back(Waiting::Proposed(proposed));
                }
                Err(error) => self.refuse(waiting, &error, out),
            }
        }
        self.waiting.extend(observers.into_iter().map(Waiting::Observer));
    }

    /// Refuses commands that the log did not accept. They certainly have no effect.
    fn refuse(&mut self, refused: Vec<Proposed>, error: &ProposeError, out: &mut Effects) {
        let failure = match error {
            ProposeError::Full => {
                let detail = format!("too many changes of shard {} wait to be replicated", self.shard);
                Failure { retry_after_ms: 50, ..Failure::new(FailureCode::Overloaded, detail) }
            }
            ProposeError::Size { .. } => Failure::new(FailureCode::TooLarge, error.to_string()),
            ProposeError::NotLeader { .. } | ProposeError::Transferring => {
                Failure::new(FailureCode::NotDelivered, error.to_string())
            }
        };
        for proposed in refused {
            self.handle_decided(proposed.actor.as_ref(), proposed.messages, 0);
            notify(proposed.on_commit, Err(failure.clone()), out);
            if let (Some(actor), Some(step)) = (proposed.actor, proposed.step) {
                self.remember_refused(actor, step, failure.clone());
            }
        }
    }

    /// If `command` builds on a refused step, returns the refused step's failure. `command` must then not be proposed.
    fn follows_refused(&mut self, command: &Command) -> Option<Failure> {
        let Command::Step(step) = command else { return None };
        let (before, failure) = self.refused.remove(&step.actor)?;
        // A step that does not build on the refused step comes from a reloaded actor, so it may be proposed.
        (step.expected == Some(before)).then_some(failure)
    }

    /// Refuses the commands that are not proposed yet, because the disk is full. Their callers need not wait for room.
    pub(super) fn refuse_queued(&mut self, out: &mut Effects) {
        for queued in std::mem::take(&mut self.queued) {
            match queued {
                Queued::Commit(Commit { command, on_commit, .. }, _) => {
                    self.handle_decided(stepping(&command), messages_of(&command), 0);
                    let failure = disk_full("the disk of the node that leads the shard is full");
                    notify(on_commit, Err(failure.clone()), out);
                    self.remember_command(command, failure);
                }
                Queued::Observer(on_commit) => self.waiting.push_back(Waiting::Observer(on_commit)),
            }
        }
    }

    /// Takes the commands of the committed entry with this index and term, if this node proposed the entry and
    /// still has its commands. Otherwise the caller must decode the entry.
    pub(super) fn take_commands(&mut self, position: (u64, u64)) -> Option<Vec<Command>> {
        let next = self.waiting.iter_mut().find_map(|waiting| match waiting {
            Waiting::Proposed(entry) => Some(entry),
            Waiting::Observer(_) => None,
        });
        next?.take_commands(position)
    }

    /// Returns the callbacks of the committed entry, and notifies the linearizable reads before it. These reads
    /// need no lease. This node proposed the entry after they arrived, and a majority accepted it. That proves
    /// that this node was still the leader.
    pub(super) fn next_proposed(&mut self, out: &mut Effects) -> Vec<Proposed> {
        while let Some(waiting) = self.waiting.pop_front() {
            match waiting {
                Waiting::Observer(on_commit) => notify(Some(on_commit), Ok(()), out),
                Waiting::Proposed(entry) => {
                    self.further -= entry.waiting.len() - 1;
                    return entry.waiting;
                }
            }
        }
        Vec::new()
    }

    /// Whether a linearizable read is first in `waiting`: all commands before it are committed or refused.
    pub(super) fn is_observed(&self) -> bool {
        matches!(self.waiting.front(), Some(Waiting::Observer(_)))
    }

    /// Notifies the linearizable reads at the front of `waiting`. All commands before them are committed or refused.
    pub(super) fn release_observers(&mut self, out: &mut Effects) {
        while let Some(waiting) = self.waiting.pop_front_if(|it| matches!(it, Waiting::Observer(_))) {
            if let Waiting::Observer(on_commit) = waiting {
                notify(Some(on_commit), Ok(()), out);
            }
        }
    }

    /// Records that a step of an actor was committed or refused. `messages` is the number of the step's
    /// messages. `applied_at` is the index of the log entry that applied the step, or 0.
    pub(super) fn handle_decided(&mut self, actor: Option<&ActorKey>, messages: u64, applied_at: u64) {
        let Some(steps) = actor.and_then(|actor| self.unpersisted.get_mut(actor)) else { return };
        steps.undecided = steps.undecided.saturating_sub(1);
        steps.messages = steps.messages.saturating_sub(messages);
        steps.applied_at = steps.applied_at.max(applied_at);
        if let (0, true, Some(actor)) = (steps.undecided, steps.applied_at <= self.persisted_to, actor) {
            self.unpersisted.remove(actor);
        }
    }

    /// Records that the state is on the disk up to this entry.
    pub(super) fn handle_persisted(&mut self, index: u64) {
        self.persisted_to = self.persisted_to.max(index);
        self.unpersisted.retain(|_, steps| steps.undecided > 0 || steps.applied_at > index);
    }

    /// Forgets all steps, because a snapshot from the leader has replaced the state.
    pub(super) fn handle_replaced(&mut self) {
        self.unpersisted.clear();
    }

    /// Whether an actor has steps that are not on the disk yet.
    pub(super) fn has_unpersisted(&self, actor: impl FnOnce() -> ActorKey) -> bool {
        !self.unpersisted.is_empty() && self.unpersisted.contains_key(&actor())
    }

    /// Whether a queued or proposed command changes the same message from outside as `command`.
    pub(super) fn changes_same_message(&self, command: &Command) -> bool {
        self.commands().any(|other| are_of_same_message(command, other))
    }

    /// Counts the queued and proposed dead letters from outside: those of the actor, and those of the whole shard.
    pub(super) fn uncommitted_letters(&self, actor: &ActorKey) -> (usize, usize) {
        let receivers = self.commands().filter_map(receiver_of_letter);
        receivers.fold((0, 0), |(own, all), receiver| (own + usize::from(receiver == actor), all + 1))
    }

    /// The commands that are queued or proposed.
    fn commands(&self) -> impl Iterator<Item = &Command> {
        let queued = self.queued.iter().filter_map(Queued::command);
        queued.chain(self.waiting.iter().filter_map(Waiting::entry).flat_map(ProposedEntry::commands))
    }

    pub(super) const fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Whether any proposed command or linearizable read waits.
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether no change is queued or proposed.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.queued.is_empty()
    }

    /// Notifies all callbacks that no result will come. Proposed commands may still be committed, so they end
    /// as `Unknown`. Queued commands end as `NotDelivered`.
    pub(super) fn abandon(&mut self, why: &str, out: &mut Effects) {
        let unknown =
            Failure::new(FailureCode::Unknown, format!("{why} before the change was known to be committed"));
        self.further = 0;
        for waiting in self.waiting.drain(..) {
            let (commands, observer) = match waiting {
                Waiting::Proposed(entry) => (entry.waiting, None),
                Waiting::Observer(on_commit) => (Vec::new(), Some(on_commit)),
            };
            let callbacks = commands.into_iter().map(|proposed| proposed.on_commit).chain([observer]);
            callbacks.for_each(|on_commit| notify(on_commit, Err(unknown.clone()), out));
        }
        let undone = Failure::new(FailureCode::NotDelivered, format!("{why} before the change was proposed"));
        for queued in self.queued.drain(..) {
            let on_commit = match queued {
                Queued::Commit(commit, _) => commit.on_commit,
                Queued::Observer(on_commit) => Some(on_commit),
            };
            notify(on_commit, Err(undone.clone()), out);
        }
        self.unpersisted.retain(|_, steps| {
            (steps.undecided, steps.messages) = (0, 0);
            steps.applied_at > self.persisted_to
        });
    }
}

pub(crate) fn not_led(shard: ShardId) -> Failure {
    Failure::new(FailureCode::NotDelivered, format!("this node does not lead shard {shard}"))
}

/// Reports the result of a change to its callback, if there is one.
pub(crate) fn notify(on_commit: Option<OnCommit>, result: Result<(), Failure>, out: &mut Effects) {
    if let Some(on_commit) = on_commit {
        out.push(Run::Notify { on_commit, result });
    }
}

/// The result that the callback of a command gets.
pub(super) fn result_of(outcome: &Outcome) -> Result<(), Failure> {
    match outcome {
        Outcome::Refused { actor, .. } => {
            let detail = format!("another step of {actor:?} came first, so this one was refused");
            Err(Failure::new(FailureCode::NotDelivered, detail))
        }
        Outcome::HistoryCut { steps: None, .. } | Outcome::Purged { is_done: false, .. } => {
            Err(Failure::new(FailureCode::NotDelivered, "the history has changed since this was planned"))
        }
        Outcome::Stepped(_)
        | Outcome::Purged { .. }
        | Outcome::Fenced
        | Outcome::Acknowledged { .. }
        | Outcome::Paused { .. }
        | Outcome::Resumed { .. }
        | Outcome::IdempotencyRecordsExpired { .. }
        | Outcome::OutsideMessage { .. }
        | Outcome::HistoryCut { .. }
        | Outcome::LevelSet { .. }
        | Outcome::DeadLetterDropped { .. } => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use gritmesh_shard::StepCommand;

    use super::*;

    /// Creates a `Commits` in which a proposed entry with one command waits behind a linearizable read.
    fn proposed(position: (u64, u64)) -> Commits {
        let mut commits = Commits::new(ShardId(0), 0, 1);
        let (mut out, proposing) =
            (Effects::new(), Proposing { entry_bytes: 1_000, sabotage: Sabotage::None });
        commits.observe(Box::new(drop));
        let actor = ActorKey::of(&"t/a".parse().unwrap());
        commits.queue(Commit::of(Command::Resume { actor }, None), None);
        commits.propose(proposing, |_| Ok(position), &mut out);
        commits
    }

    #[test]
    fn the_leader_takes_the_commands_of_its_own_entry_from_memory_once() {
        let mut commits = proposed((7, 3));
        assert_eq!(commits.take_commands((7, 3)).map(|commands| commands.len()), Some(1));
        assert_eq!(commits.take_commands((7, 3)), None);
        assert_eq!(commits.next_proposed(&mut Effects::new()).len(), 1, "the callbacks still wait");
    }

    #[test]
    fn the_entry_of_another_leader_at_the_same_index_is_not_taken_from_memory() {
        let mut commits = proposed((7, 3));
        assert_eq!(commits.take_commands((7, 4)), None, "another leader has replaced the entry");
        assert_eq!(commits.take_commands((6, 3)), None, "the leader itself has made another entry");
        assert!(commits.take_commands((7, 3)).is_some());
    }

    /// Returns the actor's step with this number. It builds on the previous step.
    fn step(id: &str, number: u8) -> Command {
        let hash = |number| ObjectId::from_bytes([number; 32]);
        Command::Step(Box::new(StepCommand {
            actor: ActorKey::of(&format!("t/{id}").parse().unwrap()),
            expected: Some(hash(number - 1)),
            number: number.into(),
            head: hash(number),
            time_unix_ms: 0,
            epoch: 1,
            located: Vec::new(),
            outbox: Vec::new(),
            reminders: Vec::new(),
            answer: None,
            dead_letter: None,
            deletes: false,
            pack: bytes::Bytes::new(),
        }))
    }

    /// Proposes steps together. Those with `true` are refused. Returns the number of steps that reach the log.
    fn propose(commits: &mut Commits, steps: &[(&str, u8, bool)]) -> usize {
        for (id, number, is_refused) in steps {
            let refusal = is_refused.then(|| Failure::new(FailureCode::Overloaded, "the outbox is full"));
            commits.queue(Commit::of(step(id, *number), None), refusal);
        }
        let (mut proposed, proposing) = (0, Proposing { entry_bytes: 100_000, sabotage: Sabotage::None });
        let log = |commands: &[Command]| {
            proposed += commands.len();
            Ok((1, 1))
        };
        commits.propose(proposing, log, &mut Effects::new());
        proposed
    }

    /// A refused step must count as decided, because an actor with an undecided step cannot be loaded again.
    #[test]
    fn a_step_that_the_log_refuses_is_decided() {
        let mut commits = Commits::new(ShardId(0), 0, 1);
        let actor = || ActorKey::of(&"t/a".parse().unwrap());
        commits.queue(Commit::of(step("a", 2), None), None);
        assert!(commits.has_unpersisted(actor));
        let proposing = Proposing { entry_bytes: 1_000, sabotage: Sabotage::None };
        commits.propose(proposing, |_| Err(ProposeError::Full), &mut Effects::new());
        assert!(!commits.has_unpersisted(actor));
    }

    #[test]
    fn the_oldest_refused_steps_are_forgotten_first() {
        for [old, new] in [["a", "b"], ["b", "a"]] {
            let mut commits = Commits::new(ShardId(0), 0, 1);
            assert_eq!(propose(&mut commits, &[(old, 2, true)]), 0);
            assert_eq!(propose(&mut commits, &[(new, 2, true)]), 0);
            assert_eq!(propose(&mut commits, &[(new, 3, false)]), 0, "it builds on the last refused step");
            assert_eq!(propose(&mut commits, &[(old, 3, false)]), 1, "the replicas refuse it");
        }
    }

    #[test]
    fn all_commands_of_an_entry_count_as_waiting() {
        let mut commits = Commits::new(ShardId(0), 0, 1);
        let steps = [("a", 2, false), ("b", 2, false), ("c", 2, false)];
        let waiting =
            |commits: &Commits| (1..10).find(|more| commits.why_full(*more).is_none()).map(|it| it - 1);
        assert_eq!((propose(&mut commits, &steps), waiting(&commits)), (3, Some(3)));
        commits.observe(Box::new(drop));
        assert_eq!(waiting(&commits), Some(4));
        assert_eq!((commits.next_proposed(&mut Effects::new()).len(), waiting(&commits)), (3, Some(1)));
        assert_eq!((propose(&mut commits, &steps), waiting(&commits)), (3, Some(4)));
        commits.abandon("a test ended", &mut Effects::new());
        assert_eq!(waiting(&commits), Some(0));
    }

    #[test]
    fn no_refused_step_is_forgotten_while_commands_are_proposed() {
        let mut commits = Commits::new(ShardId(0), 0, 1);
        let steps = [("a", 2, true), ("b", 2, true), ("a", 3, false), ("b", 3, false), ("a", 4, false)];
        assert_eq!(propose(&mut commits, &steps), 0);
    }
}
