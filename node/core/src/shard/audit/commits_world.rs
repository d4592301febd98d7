//! A simulated world from one seed: the commands and the linearizable reads that wait at the leader of a shard.
//!
//! Requests arrive while the log accepts or refuses entries, the disk becomes full, and the leadership is lost, in any
//! order. Each request must get one answer, and that answer must be true:
//!
//! * A read succeeds only after all earlier commands are decided, and with a proof that the node still leads.
//! * A command succeeds only when its entry is committed. Its outcome is unknown only if it is in the log.
//! * A command that fails in any other way is not in the log, and its failure has a cause.

mod refusals;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use gritmesh_actor::OnCommit;
use gritmesh_runtime::{Failure, FailureCode, Rng, Seed, ShardId};
use gritmesh_shard::{ActorKey, Command, OutboxEntry, StepCommand};
use gritmesh_sharding::ProposeError;
use gritmesh_store::ObjectId;
use gritmesh_testkit::{Audit, Checked, pick, require, require_all, weighted_events};
use parking_lot::Mutex;

use crate::engine::effect::{Effect, Effects, Run};
use crate::options::Sabotage;
use crate::shard::commits::{Commit, Commits, Proposing, notify};

/// The number of random events in one run.
const EVENTS: usize = 300;
const ACTORS: usize = 3;
/// The term of all entries. No index is used twice, so a new leadership needs no other term.
const TERM: u64 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Queue,
    Read,
    Propose,
    /// The oldest proposed entry is committed.
    Commit,
    /// The node finds that it holds the lease.
    Lease,
    Persist,
    FullDisk,
    LostLeadership,
}

const WEIGHTS: [(Event, [usize; 3]); 8] = [
    (Event::Queue, [4, 8, 16]),
    (Event::Read, [2, 4, 8]),
    (Event::Propose, [2, 4, 8]),
    (Event::Commit, [2, 4, 8]),
    (Event::Lease, [0, 1, 4]),
    (Event::Persist, [1, 1, 4]),
    (Event::FullDisk, [1, 1, 2]),
    (Event::LostLeadership, [0, 1, 1]),
];

/// Simulates the callers that wait for the commits of one shard.
///
/// # Errors
/// If an answer is wrong, early or missing, or the waiting requests are counted wrongly.
pub fn play(seed: u64) -> Result<(), String> {
    let mut world = World::new(seed);
    let events = weighted_events(&mut world.rng, &WEIGHTS);
    for number in 0..EVENTS {
        let event = pick(&mut world.rng, &events);
        world.step(event).map_err(|wrong| format!("event {number}, {event:?}: {wrong}"))?;
    }
    world.finish().map_err(|wrong| format!("at the end: {wrong}"))?;
    refusals::play(&mut world.rng)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// A read that arrived when the log ended at this index.
    Read(u64),
    Queued,
    /// A command that was queued with a refusal, or whose entry the log did not accept.
    Refused,
    /// A command in the entry with this index.
    Logged(u64),
}

/// A request without an answer.
#[derive(Clone, Copy, Debug)]
struct Request {
    stage: Stage,
    /// The actor, if the request is a step.
    actor: Option<usize>,
    /// The step on which this one builds.
    parent: Option<u64>,
    messages: u64,
}

impl Request {
    const fn new(stage: Stage) -> Self {
        Self { stage, actor: None, parent: None, messages: 0 }
    }

    const fn is_command(&self) -> bool {
        !matches!(self.stage, Stage::Read(_))
    }
}

/// The number of a request, and its result.
type Answer = (u64, Result<(), FailureCode>);

struct World {
    rng: Rng,
    commits: Commits,
    out: Effects,
    answers: Arc<Mutex<Vec<Answer>>>,
    /// The requests without an answer. They are numbered in the order of their arrival.
    open: BTreeMap<u64, Request>,
    failed: BTreeSet<u64>,
    last_request: u64,
    /// The last command that was offered to the log.
    last_offered: u64,
    /// The uncommitted entries, each with its index.
    log: VecDeque<(u64, Vec<Command>)>,
    last_index: u64,
    applied: u64,
    persisted: u64,
    /// The last queued step of each actor.
    heads: [Option<u64>; ACTORS],
    /// The last committed entry with a step of each actor.
    stepped_at: [u64; ACTORS],
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Seed::from_number(seed).rng();
        Self {
            commits: Commits::new(ShardId(0), 0, pick(&mut rng, &[1, 2, 100])),
            rng,
            out: Effects::new(),
            answers: Arc::default(),
            open: BTreeMap::new(),
            failed: BTreeSet::new(),
            last_request: 0,
            last_offered: 0,
            log: VecDeque::new(),
            last_index: 0,
            applied: 0,
            persisted: 0,
            heads: [None; ACTORS],
            stepped_at: [0; ACTORS],
        }
    }

    fn step(&mut self, event: Event) -> Checked {
        match event {
            Event::Queue => self.queue()?,
            Event::Read => {
                let on_commit = self.begin(Request::new(Stage::Read(self.last_index)));
                self.commits.observe(on_commit);
            }
            Event::Propose => self.propose()?,
            Event::Commit => self.commit()?,
            Event::Lease if self.commits.is_observed() => self.commits.release_observers(&mut self.out),
            Event::Lease => {}
            Event::Persist => {
                self.persisted += self.rng.below(self.applied - self.persisted + 1);
                self.commits.handle_persisted(self.persisted);
            }
            Event::FullDisk => self.commits.refuse_queued(&mut self.out),
            Event::LostLeadership => {
                self.log.clear();
                self.commits.abandon("the shard lost its leader", &mut self.out);
            }
        }
        for effect in self.out.take_others() {
            if let Effect::Run(Run::Notify { on_commit, result }) = effect {
                on_commit(result);
            }
        }
        let answers = std::mem::take(&mut *self.answers.lock());
        answers.into_iter().try_for_each(|answer| self.check_answer(event, answer))?;
        self.check_open(event)?;
        self.commits.audit()
    }

    /// Without further faults, every request gets its answer and nothing stays behind.
    fn finish(&mut self) -> Checked {
        self.step(Event::Propose)?;
        (0..self.log.len()).try_for_each(|_| self.step(Event::Commit))?;
        self.step(Event::Lease)?;
        self.commits.handle_persisted(self.applied);
        let is_done = self.open.is_empty() && self.commits.leftover().is_none();
        require(is_done, || format!("work is left, and these requests wait: {:?}", self.open))
    }

    /// Gives a request the next number, and returns its callback.
    fn begin(&mut self, request: Request) -> OnCommit {
        self.last_request += 1;
        self.open.insert(self.last_request, request);
        let (number, answers) = (self.last_request, Arc::clone(&self.answers));
        Box::new(move |result: Result<(), Failure>| {
            answers.lock().push((number, result.map_err(|failure| failure.code)));
        })
    }

    fn queue(&mut self) -> Checked {
        let refusal = self.rng.chance(0.1).then(|| Failure::new(FailureCode::Overloaded, "no room"));
        let mut request = Request::new(if refusal.is_some() { Stage::Refused } else { Stage::Queued });
        let (number, actor) = (self.last_request + 1, self.rng.below(ACTORS as u64) as usize);
        let command = if self.rng.chance(0.8) {
            request.actor = Some(actor);
            // An actor that was loaded again does not build on its last queued step.
            request.parent = self.heads[actor].replace(number).filter(|_| self.rng.chance(0.7));
            request.messages = self.rng.below(3);
            step_of(actor, number, &request)
        } else {
            Command::Acknowledged { sender: key_of(actor), receiver: key_of(actor), up_to: number }
        };
        let earlier = self.open.values().filter(|it| request.messages > 0 && it.actor == request.actor);
        let expected: u64 = earlier.map(|it| it.messages).sum();
        let commit = Commit::of(command, Some(self.begin(request)));
        let sending = self.commits.sending(&commit);
        self.commits.queue(commit, refusal);
        require(sending == expected, || format!("{sending} of {expected} undecided messages are counted"))
    }

    fn propose(&mut self) -> Checked {
        let entry_bytes = pick(&mut self.rng, &[1, 400, 100_000]);
        let error = match self.rng.below(3) {
            0 => ProposeError::Full,
            1 => ProposeError::Transferring,
            _ => ProposeError::Size { bytes: 0 },
        };
        let (rng, last_index, mut offered) = (&mut self.rng, &mut self.last_index, Vec::new());
        let log = |commands: &[Command]| {
            let is_accepted = rng.chance(0.8);
            *last_index += u64::from(is_accepted);
            offered.push((commands.to_vec(), is_accepted.then_some(*last_index)));
            if is_accepted { Ok((*last_index, TERM)) } else { Err(error.clone()) }
        };
        self.commits.propose(Proposing { entry_bytes, sabotage: Sabotage::None }, log, &mut self.out);
        for (commands, index) in offered {
            let bytes: usize = commands.iter().map(Command::size_hint).sum();
            require(commands.len() == 1 || bytes <= entry_bytes, || format!("an entry has {bytes} bytes"))?;
            commands.iter().try_for_each(|command| self.check_offered(number_of(command), index))?;
            self.log.extend(index.map(|index| (index, commands)));
        }
        Ok(())
    }

    /// Checks a command that was offered to the log. `index` is that of its entry, if the log has accepted it.
    fn check_offered(&mut self, number: u64, index: Option<u64>) -> Checked {
        let is_in_order = std::mem::replace(&mut self.last_offered, number) < number;
        let request = self.open.get_mut(&number).filter(|it| is_in_order && it.stage == Stage::Queued);
        let request = request.ok_or_else(|| format!("command {number} must not be proposed now"))?;
        request.stage = index.map_or(Stage::Refused, Stage::Logged);
        Ok(())
    }

    fn commit(&mut self) -> Checked {
        let Some((index, commands)) = self.log.pop_front() else { return Ok(()) };
        self.applied = index;
        let is_kept = self.commits.take_commands((index, TERM)) == Some(commands);
        for proposed in self.commits.next_proposed(&mut self.out) {
            self.commits.handle_decided(proposed.actor.as_ref(), proposed.messages, index);
            notify(proposed.on_commit, Ok(()), &mut self.out);
        }
        require(is_kept, || format!("the leader has other commands than entry {index}"))
    }

    fn check_answer(&mut self, event: Event, (number, result): Answer) -> Checked {
        let request = self.open.remove(&number).ok_or_else(|| format!("request {number} is not open"))?;
        let is_next = !self.open.range(..number).any(|(_, earlier)| earlier.is_command());
        let is_lost = event == Event::LostLeadership;
        let is_true = match (request.stage, result) {
            // The commit of an entry that was proposed after the read proves the leadership, as a lease does.
            (Stage::Read(last), Ok(())) => {
                is_next && (event == Event::Lease || (event == Event::Commit && self.applied > last))
            }
            (Stage::Read(_), Err(_)) => is_lost,
            (Stage::Logged(index), Ok(())) => is_next && event == Event::Commit && index == self.applied,
            (Stage::Logged(_), Err(code)) => is_lost && code == FailureCode::Unknown,
            (Stage::Queued | Stage::Refused, Ok(())) => false,
            (Stage::Queued | Stage::Refused, Err(code)) => match event {
                Event::FullDisk => code == FailureCode::DiskFull,
                Event::LostLeadership => code == FailureCode::NotDelivered,
                Event::Propose => {
                    let follows_failed = request.parent.is_some_and(|parent| self.failed.contains(&parent));
                    code != FailureCode::Unknown && (request.stage == Stage::Refused || follows_failed)
                }
                _ => false,
            },
        };
        if result.is_err() {
            self.failed.insert(number);
        } else if let Some(actor) = request.actor {
            self.stepped_at[actor] = self.applied;
        }
        require(is_true, || format!("request {number}, {request:?}, must not end with {result:?} now"))
    }

    /// Checks that the event has answered all requests that it decides, and that the others are counted.
    fn check_open(&self, event: Event) -> Checked {
        let has_commands = self.open.values().any(Request::is_command);
        let may_wait = |request: &Request| match request.stage {
            Stage::Read(_) => event != Event::Lease || has_commands,
            Stage::Queued | Stage::Refused => !matches!(event, Event::Propose | Event::FullDisk),
            Stage::Logged(index) => index > self.applied,
        };
        let is_listed_correctly = |actor: usize| {
            let is_undecided = self.open.values().any(|it| it.actor == Some(actor));
            let is_unpersisted = is_undecided || self.stepped_at[actor] > self.persisted;
            self.commits.has_unpersisted(|| key_of(actor)) == is_unpersisted
        };
        let (commits, open) = (&self.commits, self.open.len());
        let rules = [
            ("decided requests are answered", self.open.values().all(may_wait)),
            ("no request outlives the leadership", event != Event::LostLeadership || open == 0),
            (
                "each request counts once",
                commits.why_full(open).is_some() && commits.why_full(open + 1).is_none(),
            ),
            ("they are empty exactly if no request waits", commits.is_empty() == (open == 0)),
            ("exactly the actors with unwritten steps are listed", (0..ACTORS).all(is_listed_correctly)),
        ];
        require_all("the commits", &rules)
    }
}

fn key_of(actor: usize) -> ActorKey {
    ActorKey::of(&format!("t/a{actor}").parse().expect("the address is valid"))
}

fn step_of(actor: usize, number: u64, request: &Request) -> Command {
    let hash = |number: u64| {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&number.to_be_bytes());
        ObjectId::from_bytes(bytes)
    };
    let message = |sequence| OutboxEntry { receiver: key_of(actor), sequence, row: Bytes::new() };
    Command::Step(Box::new(StepCommand {
        actor: key_of(actor),
        expected: request.parent.map(hash),
        number,
        head: hash(number),
        time_unix_ms: 0,
        epoch: 1,
        located: Vec::new(),
        outbox: (0..request.messages).map(message).collect(),
        reminders: Vec::new(),
        answer: None,
        dead_letter: None,
        deletes: false,
        pack: Bytes::new(),
    }))
}

/// The number of the request that a command belongs to.
fn number_of(command: &Command) -> u64 {
    match command {
        Command::Step(step) => step.number,
        Command::Acknowledged { up_to, .. } => *up_to,
        _ => unreachable!("this world queues no other commands"),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_request_gets_one_true_answer() {
        for seed in 0..50 {
            assert_eq!(super::play(seed), Ok(()), "seed {seed}");
        }
    }
}
