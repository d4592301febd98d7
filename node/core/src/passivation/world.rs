//! A simulated world from one seed: sweeps over a directory of actors that do nothing but change their status.
//!
//! A model predicts for each second which actors close, and how many direct calls are collected. Some actors get a
//! call between the visit of the sweep and its request to close. The sweep must yield neither too seldom nor too often.

use std::any::Any;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use gritmesh_actor::{
    ActivationPhase, ActivationStatus, ActorOptions, AnyActivation, Directory, EncodedCall, Envelope,
    Recipient, ReleaseGuard, TypeInfo,
};
use gritmesh_runtime::{ActorAddress, Rng, Seed, Token};
use gritmesh_testkit::{Checked, pick, require};
use parking_lot::Mutex;

use super::{Memory, Sweep, VISITED_AT_ONCE};

/// The number of sweeps in one run.
const SWEEPS: u64 = 20;

/// Simulates the passivation of idle actors.
///
/// # Errors
/// If other actors close than the model predicts, calls are miscounted, or the sweep yields at the wrong time.
pub fn play(seed: u64) -> Result<(), String> {
    let mut world = World::new(seed);
    (0..SWEEPS)
        .try_for_each(|number| world.second(number).map_err(|wrong| format!("sweep {number}: {wrong}")))
}

struct World {
    rng: Rng,
    now_s: u32,
    sweep: Sweep,
    directory: Directory,
    /// In the order of the directory.
    actors: Vec<Arc<Resident>>,
    idle_after_max: Duration,
    /// The memory limit.
    limit: Option<u64>,
    is_short: bool,
    /// How often the sweep has used an actor since it last yielded.
    work: Arc<AtomicUsize>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Seed::from_number(seed).rng();
        let (directory, work) = (Directory::new(), Arc::new(AtomicUsize::new(0)));
        let count: u32 = pick(&mut rng, &[30, 300, 1_200]);
        let mut actors: Vec<_> = (0..count).map(|id| Arc::new(Resident::new(id, &mut rng, &work))).collect();
        actors.sort_by_cached_key(|actor| (actor.token().0 >> 56, actor.address.clone()));
        for actor in &actors {
            let activation: Arc<dyn AnyActivation> = actor.clone();
            directory.get_or_create(&actor.address, || activation);
        }
        let idle_after_max = Duration::from_secs(pick(&mut rng, &[2, 6, u64::MAX, u64::MAX]));
        let limit = rng.chance(0.9).then_some(1_000);
        Self {
            rng,
            now_s: 0,
            sweep: Sweep::default(),
            directory,
            actors,
            idle_after_max,
            limit,
            is_short: false,
            work,
        }
    }

    fn second(&mut self, number: u64) -> Checked {
        self.now_s += pick(&mut self.rng, &[1, 1, 1, 1, 3]);
        for actor in &self.actors {
            actor.state.lock().live(&mut self.rng, self.now_s);
        }
        let used = pick(&mut self.rng, &[0, 750, 751, 800, 800, 801, 801, 2_000]);
        let mut expected: Vec<State> = self.actors.iter().map(|actor| *actor.state.lock()).collect();
        let calls = self.expire(&mut expected, number % 4);
        if self.limit.is_some() {
            self.is_short = used > if self.is_short { 750 } else { 800 };
            if self.is_short {
                shed(&mut expected);
            }
        }
        let collected = self.run_sweep(Memory { used, limit: self.limit })?;
        require(collected == calls, || format!("{collected} direct calls are collected, not {calls}"))?;
        self.actors.iter().zip(expected).try_for_each(|(actor, expected)| {
            let state = *actor.state.lock();
            require(state == expected, || format!("{} is {state:?}, not {expected:?}", actor.address))
        })
    }

    /// Predicts the visit of one quarter of the tokens. Returns the number of direct calls there.
    fn expire(&self, states: &mut [State], quarter: u64) -> u64 {
        let mut calls = 0;
        for (actor, state) in self.actors.iter().zip(states).filter(|(it, _)| it.token().0 >> 62 == quarter) {
            calls += std::mem::take(&mut state.calls);
            let idle_after_s = actor.info.options.idle_after.min(self.idle_after_max).as_secs();
            if u64::from(self.now_s - state.last_used_s) >= idle_after_s {
                state.close_if_unused(self.now_s - idle_after_s as u32);
            }
        }
        calls
    }

    fn run_sweep(&mut self, memory: Memory) -> Checked<u64> {
        let mut step = pin!(self.sweep.step(&self.directory, self.now_s, memory, self.idle_after_max));
        loop {
            let polled = step.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            // A visit uses an actor once or twice. A partition is visited at once, and has far fewer than 40 actors.
            let work = self.work.swap(0, Ordering::Relaxed);
            require(work <= 2 * (VISITED_AT_ONCE + 40), || {
                format!("it uses {work} actors and does not yield")
            })?;
            if let Poll::Ready(calls) = polled {
                return Ok(calls);
            }
            require(work >= VISITED_AT_ONCE, || format!("it yields after only {work} actors"))?;
        }
    }
}

/// Predicts the early passivation of one second.
fn shed(states: &mut [State]) {
    let mut idle: Vec<&mut State> =
        states.iter_mut().filter(|it| it.phase == ActivationPhase::Idle).collect();
    idle.sort_by_key(|state| state.last_used_s);
    let count = idle.len().div_ceil(10);
    for state in idle.into_iter().take(count) {
        let since_s = state.last_used_s;
        state.close_if_unused(since_s);
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct State {
    phase: ActivationPhase,
    last_used_s: u32,
    calls: u64,
    /// The time of a call that runs just before the next request to close.
    racing_call_s: Option<u32>,
}

impl State {
    /// Lets a second pass. A call to a closed actor activates it again.
    fn live(&mut self, rng: &mut Rng, now_s: u32) {
        self.racing_call_s = None;
        match rng.below(20) {
            0..=2 => {
                (self.phase, self.last_used_s, self.calls) = (ActivationPhase::Idle, now_s, self.calls + 1)
            }
            3 => self.phase = ActivationPhase::Busy,
            4 | 5 => self.racing_call_s = Some(now_s),
            _ => {}
        }
    }

    fn close_if_unused(&mut self, since_s: u32) -> bool {
        if self.phase != ActivationPhase::Idle {
            return false;
        }
        self.last_used_s = self.racing_call_s.take().unwrap_or(self.last_used_s);
        let closes = self.last_used_s <= since_s;
        if closes {
            self.phase = ActivationPhase::Closing;
        }
        closes
    }
}

/// An activation without an actor. It stays in the directory when it closes.
struct Resident {
    address: ActorAddress,
    info: TypeInfo,
    state: Mutex<State>,
    work: Arc<AtomicUsize>,
}

impl Resident {
    fn new(id: u32, rng: &mut Rng, work: &Arc<AtomicUsize>) -> Self {
        let address = ActorAddress::new("resident", &id.to_string()).expect("the address is valid");
        let idle_after = Duration::from_secs(pick(rng, &[0, 1, 3, 8, 300, 1 << 32]));
        let options = ActorOptions::DEFAULT.with_idle_after(idle_after);
        let state = State { phase: ActivationPhase::Idle, last_used_s: 0, calls: 0, racing_call_s: None };
        Self {
            address: address.with_token(Token(rng.next_u64())),
            info: TypeInfo { name: "resident", options, durable: false },
            state: Mutex::new(state),
            work: Arc::clone(work),
        }
    }

    fn touch<T>(&self, with: impl FnOnce(&mut State) -> T) -> T {
        self.work.fetch_add(1, Ordering::Relaxed);
        let mut state = self.state.lock();
        with(&mut state)
    }
}

impl Recipient for Resident {
    fn as_any(self: Arc<Self>) -> Arc<dyn Any + Send + Sync> {
        self
    }

    fn receive(self: Arc<Self>, _: Envelope<EncodedCall<'_>>) {
        unreachable!("a sweep makes no calls");
    }
}

impl AnyActivation for Resident {
    fn address(&self) -> &ActorAddress {
        &self.address
    }

    fn token(&self) -> Token {
        self.address.token()
    }

    fn info(&self) -> &TypeInfo {
        &self.info
    }

    fn start(self: Arc<Self>, _: bool) {
        unreachable!("a sweep starts no actor");
    }

    fn close(self: Arc<Self>, _: Option<Arc<ReleaseGuard>>) {
        unreachable!("a sweep closes only unused actors");
    }

    fn close_if_unused(self: Arc<Self>, since_s: u32) -> bool {
        self.touch(|state| state.close_if_unused(since_s))
    }

    fn roll_back(self: Arc<Self>) {
        unreachable!("a sweep drops no state");
    }

    fn abort(&self) {
        unreachable!("a sweep aborts no actor");
    }

    fn take_direct_calls(&self) -> u64 {
        self.touch(|state| std::mem::take(&mut state.calls))
    }

    fn status(&self) -> ActivationStatus {
        let State { phase, last_used_s, .. } = self.touch(|state| *state);
        ActivationStatus { phase, queued: 0, outstanding: 0, last_used_s }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn actors_are_passivated_as_the_model_predicts() {
        for seed in 0..25 {
            assert_eq!(super::play(seed), Ok(()), "seed {seed}");
        }
    }
}
