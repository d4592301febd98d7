//! What handlers do. A script is a number from which all actions of a handler follow, so a retry repeats them.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_actor::DELETE;
use gritmesh_runtime::{ActorAddress, Rng, Seed};

/// Actors have numbers. The first ones are durable, and the others are volatile.
pub(super) const ACTORS: usize = 5;
pub(super) const DURABLE: usize = 3;

/// The remainder of a script by this number says how deeply its calls, messages and reminders may nest.
pub(super) const DEPTHS: u64 = 4;

/// The text of every failure and panic that the world causes on purpose.
pub(super) const FAULT: &str = "a planned fault";

#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub(super) actor: usize,
    pub(super) method: Method,
    pub(super) script: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    /// A refused message is retried. Volatile actors have only this method.
    Change,
    /// A refused message counts as processed.
    Attempt,
    /// A query.
    Look,
    Delete,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    Change(Change),
    Sleep(Duration),
    Call(Request, Duration),
    Send(Request),
    Remind { name: &'static str, script: u64, recurs: bool },
    Cancel(&'static str),
    Delete,
}

/// A change of the state. The first number in a change of a map says which of the two maps changes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Change {
    Set(u64),
    Insert(usize, u64, u64),
    Remove(usize, u64),
    Clear(usize),
    /// Assigns a new map to the field.
    Replace(usize),
    Swap,
    Push(u64),
    Pop,
    /// Assigns the default to the whole state.
    Reset,
    /// Makes the plain fields too large. No script has this change: it belongs to [`Ending::Exceed`].
    Inflate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Reply,
    Refuse,
    /// The handler refuses, and says that a retry is useless.
    GiveUp,
    Panic,
    /// A read has failed. The handler ignores this, and replies.
    Fault,
    /// The handler replies, but the node must refuse its turn, because the state is too large.
    Exceed,
}

/// The state of an actor in plain types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Data {
    pub(super) number: u64,
    pub(super) maps: [BTreeMap<u64, u64>; 2],
    pub(super) list: Vec<u64>,
}

/// The actions of a script. Another `salt` gives other actions.
pub(super) fn actions(script: u64, salt: u64) -> Vec<Action> {
    let (rng, mut actions) = (&mut Seed::from_number(script ^ salt).rng(), Vec::new());
    for _ in 0..rng.below(6) {
        let name = pick(rng, &["a", "b"]);
        match (rng.below(32), (script % DEPTHS).checked_sub(1)) {
            (0..=4, _) => actions.push(Action::Sleep(Duration::from_millis(1 + rng.below(10)))),
            (5..=8, Some(depth)) => {
                let request = Request::draw(rng, depth);
                for _ in 0..pick(rng, &[1, 1, 1, 2]) {
                    let script = draw_script(rng, depth);
                    actions.push(Action::Call(Request { script, ..request }, draw_timeout(rng)));
                }
            }
            (9..=11, Some(depth)) => actions.push(Action::Send(Request::draw(rng, depth))),
            (12..=13, Some(depth)) => {
                actions.push(Action::Remind {
                    name,
                    script: draw_script(rng, depth),
                    recurs: rng.chance(0.7),
                });
            }
            (14, _) => actions.push(Action::Cancel(name)),
            (15, _) => actions.push(Action::Delete),
            _ => actions.push(Action::Change(Change::draw(rng))),
        }
    }
    actions
}

impl Request {
    pub(super) fn draw(rng: &mut Rng, depth: u64) -> Self {
        let actor = pick(rng, &[0, 0, 0, 1, 1, 2, 3, 3, 4]);
        let method =
            pick(rng, &[Method::Change, Method::Change, Method::Attempt, Method::Look, Method::Look]);
        let method = if actor < DURABLE { method } else { Method::Change };
        Self { actor, method, script: draw_script(rng, depth) }
    }

    pub(super) const fn is_durable(self) -> bool {
        self.actor < DURABLE
    }
}

impl Method {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Change => "change",
            Self::Attempt => "attempt",
            Self::Look => "look",
            Self::Delete => DELETE,
        }
    }
}

impl Change {
    fn draw(rng: &mut Rng) -> Self {
        let (map, key, value) = (rng.below(2) as usize, rng.below(3), rng.below(1_000));
        match rng.below(14) {
            0..=2 => Self::Set(key),
            3..=5 => Self::Insert(map, key, value),
            6 => Self::Remove(map, key),
            7 => Self::Clear(map),
            8 => Self::Replace(map),
            9 => Self::Swap,
            10..=11 => Self::Push(value),
            12 => Self::Pop,
            _ => Self::Reset,
        }
    }
}

impl Data {
    pub(super) fn apply(&mut self, change: Change) {
        match change {
            Change::Set(number) => self.number = number,
            Change::Insert(map, key, value) => drop(self.maps[map].insert(key, value)),
            Change::Remove(map, key) => drop(self.maps[map].remove(&key)),
            Change::Clear(map) | Change::Replace(map) => self.maps[map].clear(),
            Change::Swap => self.maps.swap(0, 1),
            Change::Push(value) => self.list.push(value),
            Change::Pop => drop(self.list.pop()),
            Change::Reset => *self = Self::default(),
            Change::Inflate => {}
        }
    }
}

impl Default for Data {
    /// A new actor has an entry, which must not return after the actor has removed it.
    fn default() -> Self {
        Self { number: 0, maps: [BTreeMap::from([(0, 0)]), BTreeMap::new()], list: Vec::new() }
    }
}

pub(super) fn draw_script(rng: &mut Rng, depth: u64) -> u64 {
    rng.next_u64() / DEPTHS * DEPTHS + depth
}

pub(super) fn draw_timeout(rng: &mut Rng) -> Duration {
    let longest_ms = pick(rng, &[8, 30, 100, 100]);
    Duration::from_millis(1 + rng.below(longest_ms))
}

pub(super) fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

pub(super) fn address(actor: usize) -> ActorAddress {
    let actor_type = if actor < DURABLE { "journal" } else { "scratch" };
    ActorAddress::new(actor_type, &actor.to_string()).expect("a number is a valid id")
}

pub(super) fn actor_at(address: &ActorAddress) -> usize {
    address.id().parse().expect("each id is a number")
}
