//! Steps that set, replace and remove reminders.

use std::time::Duration;

use gritmesh_actor::{
    CallError, Context, InvocationSource, MisfirePolicy, REMINDERS_MAX, Registry, ReminderChange,
    ReminderError, ReminderInfo, Schedule, actor, codec, handlers,
};
use gritmesh_runtime::{FailureCode, UnixTime};

use super::ledger::{Ledger, submit, taken, world};
use crate::host::LocalHost;
use crate::virtual_time::World;

#[test]
fn reminders_are_set_listed_and_cancelled_with_steps() {
    let (world, host) = world();
    world.advance(Duration::from_millis(500));
    host.store().hold();
    let ledger = host.actor::<Ledger>("a");
    let set = world.begin(async move { ledger.remind_me(2).await });
    assert!(host.store().committed("ledger/a").reminders.is_empty());
    host.store().release();
    world.settle();
    assert_eq!(set.take(), Some(Ok(2)));
    let head = host.store().committed("ledger/a");
    let ReminderChange::Set { reminder, arguments } = head.steps[0].reminders[1].clone() else {
        panic!("the step must set the reminder")
    };
    let ReminderInfo { name, due_unix_ms, every_ms, misfire, method } = reminder;
    assert_eq!(
        (name.as_str(), due_unix_ms, every_ms, misfire),
        ("r1", 1_500, Some(60_000), MisfirePolicy::Once)
    );
    assert_eq!((method.as_str(), codec::to_json(&arguments).unwrap()), ("add", serde_json::json!([1])));
    let ledger = host.actor::<Ledger>("a");
    let cancelled = world.begin(async move {
        ledger.forget_me("r1".into()).await?;
        ledger.forget_me("unknown".into()).await?;
        ledger.remind_me(1).await
    });
    host.store().release();
    world.settle();
    host.store().release();
    world.settle();
    assert_eq!(cancelled.take(), Some(Ok(1)), "only `r0` was set again");
    let head = host.store().committed("ledger/a");
    assert_eq!(head.reminders.into_keys().collect::<Vec<_>>(), ["r0"]);
    assert_eq!(head.steps.len(), 3, "cancelling an unset reminder makes no step");
}

#[test]
fn too_many_reminders_fail_the_turn() {
    let (world, host) = world();
    let most = REMINDERS_MAX as u64;
    let ledger = host.actor::<Ledger>("a");
    let (fits, fails) =
        world.block_on(async move { (ledger.remind_me(most).await, ledger.remind_me(most + 1).await) });
    assert_eq!(fits, Ok(most));
    let Err(CallError::AnswerLost { code, detail }) = fails else {
        panic!("too many reminders must be refused")
    };
    assert_eq!(code, FailureCode::TooLarge);
    assert!(detail.contains("keep later times in a `Map`"), "{detail}");
    assert_eq!(host.store().steps("ledger/a"), 1);
}

#[actor(crate = gritmesh_actor)]
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Strict;

#[handlers(crate = gritmesh_actor)]
impl Strict {
    async fn misuse(&mut self, ctx: &mut Context<'_>) -> Vec<ReminderError> {
        let soon = Schedule::at(UnixTime(5));
        let this = ctx.this::<Self>();
        let refused = [
            ctx.remind("x", soon, ctx.actor::<Self>("other").misuse()),
            ctx.remind("", soon, this.misuse()),
            ctx.remind(&"x".repeat(256), soon, this.misuse()),
            ctx.remind("x", soon.every(Duration::from_micros(999)), this.misuse()),
            ctx.remind("x (retry 5+0)", soon, this.misuse()),
            ctx.remind("\0x", soon, this.misuse()),
        ];
        ctx.remind("x", soon.every(Duration::MAX).misfire(MisfirePolicy::CatchUp), this.misuse()).unwrap();
        refused.into_iter().filter_map(Result::err).collect()
    }

    async fn awaits_itself(&mut self, ctx: &mut Context<'_>) -> String {
        ctx.this::<Self>().misuse().await.unwrap_err().to_string()
    }
}

/// A volatile actor, which has no reminders.
#[actor(volatile, crate = gritmesh_actor)]
#[derive(Default)]
struct Forgetful;

#[handlers(crate = gritmesh_actor)]
impl Forgetful {
    async fn try_it(&mut self, ctx: &mut Context<'_>) -> Vec<ReminderError> {
        assert_eq!(ctx.invocation(), None);
        vec![ctx.cancel_reminder("x").unwrap_err(), ctx.reminders().unwrap_err()]
    }
}

#[test]
fn misuse_is_refused_with_a_reason() {
    let world = World::default();
    let mut registry = Registry::new();
    registry.register::<Strict>().unwrap();
    registry.register::<Forgetful>().unwrap();
    let host = LocalHost::new(world.clone(), world.clone(), registry);
    host.attach_store();
    let strict = host.actor::<Strict>("a");
    let (refused, deadlock) = world
        .block_on(async move { (strict.misuse().await.unwrap(), strict.awaits_itself().await.unwrap()) });
    let texts: Vec<String> = refused.iter().map(ToString::to_string).collect();
    assert_eq!(
        texts,
        [
            "a reminder of strict/a cannot call strict/other: create the call with `ctx.this()`",
            "the name of a reminder has 1 to 255 bytes, not 0",
            "the name of a reminder has 1 to 255 bytes, not 256",
            "a reminder cannot be due more often than every millisecond",
            r#"the name "x (retry 5+0)" is reserved: nodes use it for their own records of reminders"#,
            r#"the name "\0x" is reserved: nodes use it for their own records of reminders"#,
        ]
    );
    assert_eq!(deadlock, "deadlock: strict/a -> strict/a");
    let info = &host.store().committed("strict/a").reminders["x"];
    assert_eq!((info.due_unix_ms, info.every_ms, info.misfire), (5, Some(u64::MAX), MisfirePolicy::CatchUp));
    let forgetful = host.actor::<Forgetful>("a");
    let refused = world.block_on(async move { forgetful.try_it().await.unwrap() });
    assert_eq!(refused, [ReminderError::NotDurable, ReminderError::NotDurable]);
}

#[actor(crate = gritmesh_actor)]
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Flusher;

#[handlers(crate = gritmesh_actor)]
impl Flusher {
    async fn flush(&mut self, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
        if ctx.reminders()?.is_empty() {
            ctx.remind("flush", Schedule::after(Duration::from_secs(1)), ctx.this::<Self>().flush())?;
        }
        assert_eq!(ctx.reminders()?.len(), 1, "a reminder that is set again is listed");
        Ok(())
    }
}

#[test]
fn a_reminder_is_not_listed_while_it_fires_for_its_only_time() {
    let world = World::default();
    let host = LocalHost::new(world.clone(), world.clone(), Registry::new().with::<Flusher>());
    host.attach_store();
    let flusher = host.actor::<Flusher>("a");
    world.block_on(async move { flusher.flush().await }).unwrap();
    let due = || host.store().committed("flusher/a").reminders["flush"].due_unix_ms;
    let (name, due_unix_ms) = ("flush".into(), due());
    world.advance(Duration::from_secs(1));
    let firing = InvocationSource::Reminder { name, due_unix_ms, set_by: [0; 32], skip: false, refusals: 0 };
    let mut answer = submit(&host, "flusher/a", "flush", &(), firing);
    world.settle();
    assert_eq!(taken(&mut answer), Some(Ok(vec![])));
    assert!(due() > due_unix_ms, "the handler has set the next reminder");
}
