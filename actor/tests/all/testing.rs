//! Unit tests of handlers with `TestActor`.

use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use gritmesh_actor::testing::{Request, TestActor};
use gritmesh_actor::{ActivationError, CallError, Context, Map, Schedule, StateError, actor, handlers};
use gritmesh_runtime::FailureCode;
use serde::{Deserialize, Serialize};

use crate::durable::ledger::{Ledger, Refused};
use crate::probe::Probe;

const SECOND: Duration = Duration::from_secs(1);

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Shelf {
    lent: u64,
    books: Map<String, u64>,
}

#[handlers(crate = gritmesh_actor)]
impl Shelf {
    /// Removes a book before it checks whether there is one.
    fn lend(&mut self, title: String) -> Result<u64, StateError> {
        self.lent += 1;
        let copies = self.books.get(&title)?.unwrap_or(0);
        self.books.insert(&title, &copies.wrapping_sub(1))?;
        match copies {
            0 => Err(StateError::OutOfRange { index: 0, len: 0 }),
            copies => Ok(copies - 1),
        }
    }

    /// Sends a message, sets a reminder and deletes the shelf. Returns the number of loans.
    async fn clear_out(&mut self, ctx: &mut Context<'_>) -> u64 {
        ctx.delete_self();
        ctx.actor::<Ledger>("a").add(1).send().ok();
        ctx.remind("later", Schedule::after(SECOND), ctx.this::<Self>().lend("Momo".into())).ok();
        self.lent
    }

    #[query]
    fn copies(&self, title: String) -> Result<Option<u64>, StateError> {
        self.books.get(&title)
    }
}

#[actor(volatile, crate = gritmesh_actor)]
struct Till {
    cents: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Till {
    fn activate(ctx: &mut Context<'_>) -> Result<Self, ActivationError> {
        let float = ctx.resource::<u64>().ok_or_else(|| ActivationError::new("there is no float"))?;
        Ok(Self { cents: *float })
    }

    fn take(&mut self, cents: u64) -> u64 {
        self.cents = self.cents.checked_sub(cents).expect("the till has enough");
        self.cents
    }

    /// Lets another thread count the money.
    async fn count(&mut self) -> u64 {
        let (counted, count) = oneshot::channel();
        let cents = self.cents;
        std::thread::Builder::new().spawn(move || counted.send(cents)).unwrap();
        count.await.unwrap()
    }
}

#[test]
fn the_messages_of_the_last_call_are_seen() {
    let mut ledger = TestActor::<Ledger>::new("a");
    assert_eq!(ledger.call(|ledger| ledger.tell(2, "b".into())), Ok(0));
    let (other, probe) = (ledger.actor::<Ledger>("b"), ledger.actor::<Probe>("b"));
    let expected = [Request::of(other.add(0)), Request::of(other.add(1)), Request::of(probe.note(2))];
    assert_eq!(ledger.sent(), expected);
    assert_eq!(format!("{:?}", expected[1]), "ledger/b.add(1)");
    assert_eq!(ledger.call(|ledger| ledger.idle()), Ok(1));
    assert!(ledger.sent().is_empty());
    let mut probe = TestActor::<Probe>::new("a");
    assert_eq!(probe.call(|probe| probe.pass_on(3, "b".into())), Ok(()));
    assert_eq!(probe.sent(), [Request::of(probe.actor::<Probe>("b").note(3))], "a volatile actor sends, too");
}

#[test]
fn a_handler_that_fails_changes_and_sends_nothing() {
    let mut ledger = TestActor::<Ledger>::new("a");
    assert_eq!(ledger.call(|ledger| ledger.add(3)), Ok(3));
    let refused = ledger.call(|ledger| ledger.take(5));
    assert_eq!(refused, Err(CallError::Failed(Refused::Poor { total: 3 })));
    assert_eq!(ledger.state().total, 3);
    assert_eq!(ledger.call(|ledger| ledger.entry("take".into())), Ok(None));
    assert!(ledger.call(|ledger| ledger.tell_and_refuse("b".into())).is_err());
    assert!(ledger.sent().is_empty() && ledger.reminders().is_empty());
    let panicked = ledger.call(|ledger| ledger.boom(1));
    assert_eq!(panicked, Err(CallError::Panicked { detail: "a bug".into() }));
    assert_eq!(ledger.state().total, 3);
}

#[test]
fn a_test_can_begin_with_any_state() {
    let mut state = Shelf { lent: 7, books: Map::default() };
    state.books.insert("Momo", &1).unwrap();
    let mut shelf = TestActor::<Shelf>::new("a").with_state(state);
    assert_eq!(shelf.call(|shelf| shelf.lend("Momo".into())), Ok(0));
    for title in ["Momo", "Emil"] {
        assert!(shelf.call(|shelf| shelf.lend(title.into())).is_err());
    }
    assert_eq!(shelf.call(|shelf| shelf.copies("Momo".into())), Ok(Some(0)));
    assert_eq!(shelf.call(|shelf| shelf.copies("Emil".into())), Ok(None));
    assert_eq!(shelf.state().lent, 8);
    let mut unused = TestActor::<Shelf>::new("a").with_state(Shelf { lent: 7, books: Map::default() });
    assert!(unused.call(|shelf| shelf.lend("Momo".into())).is_err());
    assert_eq!(unused.state().lent, 7, "the given state is the one before the call");
}

#[test]
fn a_deleted_actor_begins_again_with_nothing() {
    let mut state = Shelf { lent: 7, books: Map::default() };
    state.books.insert("Momo", &1).unwrap();
    let mut shelf = TestActor::<Shelf>::new("a").with_state(state);
    assert_eq!(shelf.call(|shelf| shelf.clear_out()), Ok(7));
    assert_eq!(shelf.sent(), [Request::of(shelf.actor::<Ledger>("a").add(1))], "its messages are still sent");
    assert!(shelf.reminders().is_empty());
    assert_eq!(shelf.call(|shelf| shelf.copies("Momo".into())), Ok(None));
    assert_eq!(shelf.state().lent, 0);
}

#[test]
fn calls_get_prepared_answers() {
    let mut ledger = TestActor::<Ledger>::new("a");
    let other = ledger.actor::<Ledger>("b");
    ledger.answer(other.add(1), Ok(20));
    assert_eq!(ledger.call(|ledger| ledger.ask("b".into())), Ok(20));
    assert_eq!(ledger.called(), [Request::of(other.add(1)), Request::of(other.add(1))]);
    ledger.answer(other.add(1), Err(CallError::Unknown { detail: "no answer in time".into() }));
    let failed = ledger.call(|ledger| ledger.ask("b".into()));
    let detail = "unknown outcome: no answer in time".to_owned();
    assert_eq!(failed, Err(CallError::Failed(Refused::Call(detail))));
    assert_eq!((ledger.called().len(), ledger.state().total), (1, 20));
}

#[test]
#[should_panic(expected = "the handler calls ledger/b.add(1), which has no answer")]
fn a_call_without_a_prepared_answer_fails_the_test() {
    let mut ledger = TestActor::<Ledger>::new("a");
    let other = ledger.actor::<Ledger>("b");
    ledger.answer(other.add(2), Ok(20));
    let _ = ledger.call(|ledger| ledger.ask("b".into()));
}

#[test]
fn time_passes_while_the_handler_sleeps() {
    let mut ledger = TestActor::<Ledger>::new("a");
    let start = ledger.unix_time().0;
    assert_eq!(ledger.call(|ledger| ledger.slow(1, 5_000)), Ok(1));
    ledger.advance(SECOND);
    assert_eq!(ledger.unix_time().0, start + 6_000);
    let late = ledger.call(|ledger| ledger.slow(1, 5_000).deadline(SECOND));
    assert!(matches!(late, Err(CallError::Unknown { .. })), "{late:?}");
    assert_eq!(ledger.state().total, 2, "the handler continues after the deadline of its caller");
}

#[test]
fn reminders_are_listed_until_they_are_cancelled() {
    let mut ledger = TestActor::<Ledger>::new("a");
    assert_eq!(ledger.call(|ledger| ledger.remind_me(2)), Ok(2));
    let due = ledger.unix_time().0 + 1_000;
    let reminders = ledger.reminders();
    assert_eq!((reminders[1].name.as_str(), reminders[1].method.as_str()), ("r1", "add"));
    assert_eq!((reminders[1].due_unix_ms, reminders[1].every_ms), (due, Some(60_000)));
    assert_eq!(ledger.call(|ledger| ledger.forget_me("r1".into())), Ok(()));
    assert_eq!(ledger.reminders(), reminders[..1]);
}

#[test]
fn a_call_with_a_known_key_does_not_run() {
    let mut ledger = TestActor::<Ledger>::new("a");
    for _ in 0..2 {
        assert_eq!(ledger.call(|ledger| ledger.add(3).key("first")), Ok(3));
    }
    let reused = ledger.call(|ledger| ledger.add(4).key("first")).unwrap_err();
    assert_eq!((reused.code(), ledger.state().total), (FailureCode::KeyReused, 3));
}

#[test]
fn a_volatile_actor_is_activated_with_its_resources() {
    let mut till = TestActor::<Till>::new("1");
    let refused = till.call(|till| till.take(1)).unwrap_err();
    assert_eq!(refused.to_string(), "activation_failed: till/1 could not be activated: there is no float");
    let mut till = till.provide(Arc::new(500_u64));
    assert_eq!(till.call(|till| till.take(100)), Ok(400));
    assert!(matches!(till.call(|till| till.take(401)), Err(CallError::Panicked { .. })));
    assert_eq!(till.state().cents, 500, "after a panic it is activated again");
    let mut till = TestActor::<Till>::new("1").with_state(Till { cents: 5 });
    assert_eq!(till.call(|till| till.take(5)), Ok(0));
}

#[test]
fn a_handler_may_wait_for_another_thread() {
    let mut till = TestActor::<Till>::new("1").with_state(Till { cents: 42 });
    assert_eq!(till.call(|till| till.count()), Ok(42));
}

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Journal {
    open: Map<u8, u8>,
    closed: std::collections::BTreeMap<u8, Map<u8, u8>>,
}

#[handlers(crate = gritmesh_actor)]
impl Journal {
    fn write(&mut self, key: u8) -> Result<(), StateError> {
        self.open.insert(&key, &1)
    }

    fn archive(&mut self) {
        self.closed.insert(0, std::mem::take(&mut self.open));
    }
}

#[test]
fn a_stored_collection_cannot_move_into_a_plain_field() {
    let mut journal = TestActor::<Journal>::new("a");
    assert_eq!(journal.call(|journal| journal.write(1)), Ok(()));
    let refused = journal.call(|journal| journal.archive()).expect_err("the entries would be lost");
    assert!(refused.to_string().contains("only as a field"), "{refused}");
    assert_eq!(journal.call(|journal| journal.write(2)), Ok(()));
    assert_eq!((journal.state().open.len(), journal.state().closed.len()), (2, 0));
}
