//! Runs random handlers in a `TestActor`, which must show the answers, messages and reminders that a node would.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor_macros::{actor, handlers};
use gritmesh_runtime::{FailureCode, NAME_BYTES_MAX, Rng, Seed, UnixTime};
use serde::{Deserialize, Serialize};

use super::album::Ending;
use crate::activation::reminder_info::{MisfirePolicy, ReminderInfo};
use crate::api::collections::List;
use crate::api::context::Context;
use crate::api::environment::ActorEnvironment;
use crate::api::schedule::Schedule;
use crate::api::testing::{Request, TestActor};

/// What a handler does, in the order of the fields.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Script {
    number: u64,
    sleep_ms: u64,
    sends: u64,
    reminder: String,
    /// The delay and the period of the reminder. `None` cancels it.
    schedule: Option<(u64, Option<u64>)>,
    deletes: bool,
    ending: Ending,
}

/// The answer of the other actor, whether the reminder was accepted, and a variable.
type Seen = (Option<u64>, bool, Option<String>);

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
    async fn act(&mut self, script: Script, ctx: &mut Context<'_>) -> Result<Seen, Refusal> {
        self.total += script.number;
        self.pages.push(&script.number).expect("a number can be encoded");
        ctx.sleep(Duration::from_millis(script.sleep_ms)).await;
        let (this, other) = (ctx.this::<Self>(), ctx.actor::<Self>("other"));
        let answer = other.add(script.number).await.ok();
        for number in 0..script.sends {
            other.add(number).send().expect("a step has room for a few messages");
        }
        assert!(other.add(0).key("key").send().is_err(), "a message of a step has a key");
        let soon = Schedule::after(Duration::ZERO);
        assert!(ctx.remind("a", soon, other.add(0)).is_err(), "a reminder calls another actor");
        assert!(ctx.remind("a", soon, this.add(0).key("key")).is_err(), "a reminder has a key");
        let reminded = match script.schedule {
            None => ctx.cancel_reminder(&script.reminder),
            Some((delay, None)) => {
                ctx.remind(&script.reminder, Schedule::at(UnixTime(ctx.unix_time().0 + delay)), this.add(0))
            }
            Some((delay, Some(period))) => {
                let schedule =
                    Schedule::after(Duration::from_millis(delay)).every(Duration::from_millis(period));
                ctx.remind(&script.reminder, schedule.misfire(MisfirePolicy::Skip), this.add(0))
            }
        };
        if script.deletes {
            ctx.delete_self();
        }
        match script.ending {
            Ending::Reply => Ok((answer, reminded.is_ok(), ctx.env("OWNER"))),
            Ending::Refuse => Err(Refusal(script.number)),
            Ending::Panic => resume_unwind(Box::new("the script panics")),
        }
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
    reminders: BTreeMap<String, ReminderInfo>,
}

/// Calls a tested actor at random, and panics at the first difference from its model.
pub fn play_tested_actor(seed: u64) {
    let mut rng = Seed::from_number(seed).rng();
    let environment = ActorEnvironment::new().with_variable("OWNER", "Anne");
    let (mut diary, mut pages) = (TestActor::<Diary>::new("1").provide(Arc::new(environment)), Vec::new());
    if rng.chance(0.5) {
        let mut state = Diary { total: 7, pages: List::default() };
        state.pages.push(&7).expect("a number can be encoded");
        (diary, pages) = (diary.with_state(state), vec![7]);
    }
    let mut world = World { rng, diary, pages, reminders: BTreeMap::new() };
    (1..20).for_each(|number| world.play_turn(number));
}

impl World {
    fn draw(&mut self, number: u64) -> Script {
        let rng = &mut self.rng;
        let reminder = match rng.below(8) {
            0 => "r".repeat([0, NAME_BYTES_MAX, NAME_BYTES_MAX + 1][rng.below(3) as usize]),
            1 => "\0".to_owned(),
            name => (name % 2).to_string(),
        };
        Script {
            number,
            sleep_ms: [0, 0, 0, 99, 100, 29_999, 30_000][rng.below(7) as usize],
            sends: rng.below(3),
            reminder,
            schedule: rng.chance(0.7).then(|| (rng.below(5000), rng.chance(0.5).then(|| rng.below(4)))),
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
        let is_accepted = is_kept && self.apply(&script, end);
        let expected = match script.ending {
            _ if is_late => Err(FailureCode::Unknown),
            Ending::Reply => Ok((Some(2 * number), is_accepted, Some("Anne".to_owned()))),
            Ending::Refuse => Err(FailureCode::ActorError),
            Ending::Panic => Err(FailureCode::Panicked),
        };
        assert_eq!(answer.map_err(|error| error.code()), expected, "the answer to {script:?}");
        let called = Vec::from_iter((!is_late).then(|| Request::of(other.add(number))));
        let sent: Vec<_> =
            (0..script.sends).filter(|_| is_kept).map(|it| Request::of(other.add(it))).collect();
        assert_eq!((self.diary.called(), self.diary.sent()), (called, sent), "the requests of {script:?}");
        assert_eq!(self.diary.unix_time().0, end, "the time after {script:?}");
        let reminders: Vec<_> = self.reminders.values().cloned().collect();
        assert_eq!(self.diary.reminders(), reminders, "the reminders after {script:?}");
        let (state, total) = (self.diary.state(), self.pages.iter().sum::<u64>());
        let pages = state.pages.page(0, usize::MAX).expect("the pages can be read");
        assert_eq!((state.total, &pages), (total, &self.pages), "the state after {script:?}");
        if self.rng.chance(0.2) {
            self.repeat_call(number, total);
        }
    }

    /// Applies the script of a successful handler to the model. Returns whether its reminder is valid.
    fn apply(&mut self, script: &Script, now_ms: u64) -> bool {
        let name = script.reminder.clone();
        let is_named = !name.is_empty() && name.len() <= NAME_BYTES_MAX && name != "\0";
        let is_valid = script.schedule.is_none_or(|(_, period)| is_named && period != Some(0));
        self.pages.push(script.number);
        match script.schedule {
            None => drop(self.reminders.remove(&name)),
            Some((delay, every_ms)) if is_valid => {
                let misfire = every_ms.map_or(MisfirePolicy::Once, |_| MisfirePolicy::Skip);
                let (due_unix_ms, method) = (now_ms + delay, "add".to_owned());
                self.reminders
                    .insert(name.clone(), ReminderInfo { name, due_unix_ms, every_ms, misfire, method });
            }
            Some(_) => {}
        }
        if script.deletes {
            self.pages.clear();
            self.reminders.clear();
        }
        is_valid
    }

    /// Uses one idempotency key for two equal calls and for another one.
    fn repeat_call(&mut self, number: u64, total: u64) {
        let key = number.to_le_bytes();
        let answers =
            [0, 0, 1].map(|it| self.diary.call(|diary| diary.add(it).key(key)).map_err(|it| it.code()));
        assert_eq!(answers, [Ok(total), Ok(total), Err(FailureCode::KeyReused)], "calls with one key");
    }
}
