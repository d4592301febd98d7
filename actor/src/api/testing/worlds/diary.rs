//! Runs random handlers in a `TestActor`, which must show the answers, states and messages that a node would.

use std::panic::resume_unwind;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use gritmesh_actor_macros::{actor, handlers};
use gritmesh_runtime::{FailureCode, Rng, Seed};
use serde::{Deserialize, Serialize};

use super::album::Ending;
use crate::api::collections::List;
use crate::api::context::Context;
use crate::api::testing::{Request, TestActor};
use crate::call::error::CallError;

/// What a handler does, in the order of the fields.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Script {
    number: u64,
    sleep_ms: u64,
    sends: u64,
    deletes: bool,
    ending: Ending,
}

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("the script {0} refuses")]
struct Refusal(u64);

#[actor(crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct Diary {
    total: u64,
    pages: List<u64>,
}

#[handlers(crate = crate)]
impl Diary {
    async fn act(&mut self, script: Script, ctx: &mut Context<'_>) -> Result<Option<u64>, Refusal> {
        self.total += script.number;
        self.pages.push(&script.number).expect("a number can be encoded");
        ctx.sleep(Duration::from_millis(script.sleep_ms)).await;
        let other = ctx.actor::<Self>("other");
        let answer = other.add(script.number).await.ok();
        for number in 0..script.sends {
            other.add(number).send().expect("a step has room for a few messages");
        }
        assert!(other.add(0).key("key").send().is_err(), "a message of a step has a key");
        if script.deletes {
            ctx.delete_self();
        }
        match script.ending {
            Ending::Reply => Ok(answer),
            Ending::Refuse => Err(Refusal(script.number)),
            Ending::Panic => resume_unwind(Box::new("the script panics")),
        }
    }

    /// Sleeps several times at once, each with a waker of its own. Returns how many sleeps end within a second.
    async fn nap(&mut self, millis: Vec<u64>, ctx: &mut Context<'_>) -> usize {
        let sleeps: FuturesUnordered<_> =
            millis.into_iter().map(|it| ctx.sleep(Duration::from_millis(it))).collect();
        let limit = ctx.sleep(Duration::from_secs(1));
        sleeps.take_until(limit).count().await
    }

    fn add(&mut self, number: u64) -> u64 {
        self.total += number;
        self.total
    }
}

struct World {
    rng: Rng,
    diary: TestActor<Diary>,
    pages: Vec<u64>,
}

/// Calls a tested actor at random, and panics at the first difference from its model.
pub fn play_tested_actor(seed: u64) {
    let mut rng = Seed::from_number(seed).rng();
    let (mut diary, mut pages) = (TestActor::<Diary>::new("1"), Vec::new());
    if rng.chance(0.5) {
        let mut state = Diary { total: 7, pages: List::default() };
        state.pages.push(&7).expect("a number can be encoded");
        (diary, pages) = (diary.with_state(state), vec![7]);
    }
    let mut world = World { rng, diary, pages };
    (1..20).for_each(|number| world.play_turn(number));
    world.sleep_at_once();
    world.reuse_answers();
}

impl World {
    fn draw(&mut self, number: u64) -> Script {
        let rng = &mut self.rng;
        Script {
            number,
            sleep_ms: [0, 0, 0, 99, 100, 29_999, 30_000][rng.below(7) as usize],
            sends: rng.below(3),
            deletes: rng.chance(0.15),
            ending: [Ending::Panic, Ending::Refuse]
                .get(rng.below(8) as usize)
                .copied()
                .unwrap_or(Ending::Reply),
        }
    }

    fn play_turn(&mut self, number: u64) {
        let (script, is_hurried, pause) = (self.draw(number), self.rng.chance(0.3), self.rng.below(1000));
        let end = self.diary.unix_time().0 + pause + script.sleep_ms;
        self.diary.advance(Duration::from_millis(pause));
        let other = self.diary.actor::<Diary>("other");
        self.diary.answer(other.add(number), Ok(2 * number));
        let answer = self.diary.call(|diary| match is_hurried {
            true => diary.act(script.clone()).deadline(Duration::from_millis(100)),
            false => diary.act(script.clone()),
        });
        let is_late = script.sleep_ms >= if is_hurried { 100 } else { 30_000 };
        let is_kept = script.ending == Ending::Reply;
        if is_kept && script.deletes {
            self.pages.clear();
        } else if is_kept {
            self.pages.push(number);
        }
        let expected = match script.ending {
            _ if is_late => Err(FailureCode::Unknown),
            Ending::Reply => Ok(Some(2 * number)),
            Ending::Refuse => Err(FailureCode::ActorError),
            Ending::Panic => Err(FailureCode::Panicked),
        };
        assert_eq!(answer.map_err(|error| error.code()), expected, "the answer to {script:?}");
        let called = Vec::from_iter((!is_late).then(|| Request::of(other.add(number))));
        let sent: Vec<_> =
            (0..script.sends).filter(|_| is_kept).map(|it| Request::of(other.add(it))).collect();
        assert_eq!((self.diary.called(), self.diary.sent()), (called, sent), "the requests of {script:?}");
        assert_eq!(self.diary.unix_time().0, end, "the time after {script:?}");
        let (state, total) = (self.diary.state(), self.pages.iter().sum::<u64>());
        let pages = state.pages.page(0, usize::MAX).expect("the pages can be read");
        assert_eq!((state.total, &pages), (total, &self.pages), "the state after {script:?}");
        if self.rng.chance(0.2) {
            self.repeat_call(number, total);
        }
    }

    /// All sleeps of a handler end on time, also those that end at the same instant.
    fn sleep_at_once(&mut self) {
        let millis: Vec<u64> = (0..5).map(|_| 1 + self.rng.below(3)).collect();
        let end = self.diary.unix_time().0 + millis.iter().copied().max().unwrap_or(0);
        let ended = self.diary.call(|diary| diary.nap(millis.clone())).map_err(|error| error.code());
        assert_eq!(ended, Ok(millis.len()), "how many of the sleeps of {millis:?} ms end");
        assert_eq!(self.diary.unix_time().0, end, "the time after sleeps of {millis:?} ms");
    }

    /// A prepared answer or error serves each equal call, until the test replaces it.
    fn reuse_answers(&mut self) {
        let script = Script { number: 1, sleep_ms: 0, sends: 0, deletes: false, ending: Ending::Reply };
        let other = self.diary.actor::<Diary>("other");
        for prepared in [Some(self.rng.below(100)), None] {
            let answer = prepared.ok_or_else(|| CallError::Unknown { detail: "the answer is lost".into() });
            self.diary.answer(other.add(script.number), answer);
            for _ in 0..2 {
                let answer = self.diary.call(|diary| diary.act(script.clone()));
                assert_eq!(answer.map_err(|error| error.code()), Ok(prepared), "a prepared answer");
            }
        }
    }

    /// Uses one idempotency key for two equal calls and for another one.
    fn repeat_call(&mut self, number: u64, total: u64) {
        let key = number.to_le_bytes();
        let answers =
            [0, 0, 1].map(|it| self.diary.call(|diary| diary.add(it).key(key)).map_err(|it| it.code()));
        assert_eq!(answers, [Ok(total), Ok(total), Err(FailureCode::KeyReused)], "calls with one key");
    }
}
