//! Refused messages and reminders: they are retried, become dead letters, or wait until there is room for their
//! letters. None of them is lost.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{CallError, Context, ReminderError, Schedule, actor, codec, handlers};
use gritmesh_core::admin::{ActorCommand, ActorQuery};
use gritmesh_core::{DynamicCall, LetterStatus, MessageStatus, Node, NodeOptions, StuckKind, StuckQuery};
use gritmesh_runtime::{ActorAddress, FailureCode};
use gritmesh_sim::{Intervention, NodeIndex, Sim};
use serde::{Deserialize, Serialize};

/// An office that files forms only while it is open.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Office {
    is_open: bool,
    filed: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("the office is closed")]
struct Closed;

#[handlers(crate = gritmesh_actor)]
impl Office {
    async fn forward(&mut self, to: String, form: String, ctx: &mut Context<'_>) -> Result<(), CallError> {
        ctx.actor::<Self>(&to).file(form).send()
    }

    #[on_error(dead_letter)]
    async fn file(&mut self, form: String) -> Result<(), Closed> {
        if !self.is_open {
            return Err(Closed);
        }
        self.filed.push(form);
        Ok(())
    }

    /// Files a form in the name of another office. If the office is closed, the message is tried again.
    async fn stamp(&mut self, form: String) -> Result<(), Closed> {
        self.file(form).await
    }

    async fn request_stamp(
        &mut self,
        to: String,
        form: String,
        ctx: &mut Context<'_>,
    ) -> Result<(), CallError> {
        ctx.actor::<Self>(&to).stamp(form).send()
    }

    async fn file_later(&mut self, form: String, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
        let soon = Schedule::after(Duration::from_secs(1));
        ctx.remind("later", soon, ctx.this::<Self>().file(form))
    }

    async fn open(&mut self) {
        self.is_open = true;
    }

    #[query]
    fn filed(&self) -> Vec<String> {
        self.filed.clone()
    }
}

#[test]
fn a_letter_is_replayed_after_the_history_of_its_sender_was_cut() {
    let mut options = NodeOptions::default();
    options.limits.cut.steps_kept = 2;
    let mut sim = Sim::new(8).nodes(3).register::<Office>().node_options(options).start();
    let node = Arc::clone(sim.node(0).unwrap());
    let (sender, receiver) = (node.actor::<Office>("a"), node.actor::<Office>("b"));
    let [from, to] = ["office/a", "office/b"].map(|text| text.parse::<ActorAddress>().unwrap());
    // The first form is so long that the sender's step has it in a blob.
    let forms: Vec<String> = (0..8).map(|form| "x".repeat(if form == 0 { 60_000 } else { form })).collect();
    for form in &forms {
        sim.block_on(async { sender.forward("b".to_owned(), form.clone()).await }).unwrap().unwrap();
    }
    sim.advance(Duration::from_secs(20));

    let letters = |sim: &mut Sim| -> Vec<LetterStatus> {
        sim.block_on(async { node.ask_about(&to, ActorQuery::Letters, None).await }).unwrap().unwrap()
    };
    let refused = letters(&mut sim);
    assert_eq!(refused.len(), forms.len());
    let query = ActorQuery::Sent { id: refused[0].id.parse().unwrap() };
    let sent = sim.block_on(async { node.ask_about::<MessageStatus>(&from, query, None).await }).unwrap();
    assert_eq!(sent.unwrap_err().code, FailureCode::NotFound, "the sender's history is cut");

    sim.block_on(async { receiver.open().await }).unwrap().unwrap();
    for letter in &refused {
        let replay = async {
            let message = node.message_of_letter(&to, letter).await?;
            node.replay_letter(&to, letter, message, 1).await
        };
        sim.block_on(replay).unwrap().unwrap();
    }
    let filed = sim.block_on(async { receiver.filed().await }).unwrap().unwrap();
    assert!(filed == forms, "each form is filed once, and complete");
    sim.advance(Duration::from_secs(2));
    assert_eq!(letters(&mut sim), []);
}

/// Longer than the longest backoff.
const NEXT_ATTEMPT: Duration = Duration::from_secs(90);

fn office(id: &str) -> ActorAddress {
    ActorAddress::new("office", id).unwrap()
}

/// The dead letters of the office `b`.
fn letters_of_b(sim: &mut Sim, node: &Node) -> Vec<LetterStatus> {
    sim.block_on(async { node.ask_about(&office("b"), ActorQuery::Letters, None).await }).unwrap().unwrap()
}

fn filed_by_b(sim: &mut Sim, node: &Node) -> Vec<String> {
    sim.block_on(async { node.actor::<Office>("b").filed().await }).unwrap().unwrap()
}

#[test]
fn messages_wait_while_there_is_no_room_for_their_letters() {
    let mut options = NodeOptions::default();
    options.limits.shard.history.letters = 2;
    let mut sim = Sim::new(9).nodes(3).register::<Office>().node_options(options).start();
    let node = Arc::clone(sim.node(0).unwrap());
    for form in ["1", "2", "3", "4"] {
        let sender = node.actor::<Office>("a");
        sim.block_on(async { sender.forward("b".to_owned(), form.to_owned()).await }).unwrap().unwrap();
    }
    sim.advance(NEXT_ATTEMPT);
    let numbers = |sim: &mut Sim| -> Vec<u64> {
        letters_of_b(sim, &node).iter().map(|letter| letter.sequence).collect()
    };
    assert_eq!(numbers(&mut sim), [1, 2]);
    let drop_letter = ActorCommand::DropLetter { sender: Some(office("a")), sequence: 1 };
    sim.block_on(async { node.administer(&office("b"), drop_letter).await }).unwrap().unwrap();
    sim.advance(NEXT_ATTEMPT);
    assert_eq!(numbers(&mut sim), [2, 3]);
    sim.block_on(async { node.actor::<Office>("b").open().await }).unwrap().unwrap();
    sim.advance(NEXT_ATTEMPT);
    assert_eq!(filed_by_b(&mut sim, &node), ["4"], "the message that has waited runs");
}

#[test]
fn a_refused_reminder_becomes_a_letter_and_can_be_replayed() {
    let mut sim = Sim::new(10).nodes(3).register::<Office>().start();
    let node = Arc::clone(sim.node(0).unwrap());
    sim.block_on(async { node.actor::<Office>("b").file_later("1".to_owned()).await }).unwrap().unwrap();
    sim.advance(Duration::from_secs(5));
    let letters = letters_of_b(&mut sim, &node);
    let [letter] = &letters[..] else { panic!("{letters:?}") };
    assert_eq!((&*letter.sender, letter.reminder.as_deref()), ("office/b", Some("later")));
    sim.block_on(async { node.actor::<Office>("b").open().await }).unwrap().unwrap();
    let replay = |attempt| {
        let node = &node;
        async move {
            let message = node.message_of_letter(&office("b"), letter).await?;
            node.replay_letter(&office("b"), letter, message, attempt).await
        }
    };
    sim.block_on(replay(1)).unwrap().unwrap();
    assert_eq!(sim.block_on(replay(2)).unwrap().unwrap_err().code, FailureCode::NotFound);
    assert_eq!((letters_of_b(&mut sim, &node), filed_by_b(&mut sim, &node)), (vec![], vec!["1".to_owned()]));
}

#[test]
fn any_message_that_waits_can_be_skipped() {
    let mut sim = Sim::new(11).nodes(3).register::<Office>().start();
    let node = Arc::clone(sim.node(0).unwrap());
    for form in ["1", "2", "3"] {
        let sender = node.actor::<Office>("a");
        sim.block_on(async { sender.request_stamp("b".to_owned(), form.to_owned()).await }).unwrap().unwrap();
    }
    sim.advance(Duration::from_secs(5));
    assert_eq!(letters_of_b(&mut sim, &node), [], "the refused messages are retried");
    let command = |sim: &mut Sim, command: ActorCommand| {
        sim.block_on(async { node.administer(&office("b"), command).await }).unwrap().unwrap();
    };
    // The handler refuses the first message. The second one waits because the office is paused.
    for (sequence, code) in [(1, "not_delivered"), (2, "paused")] {
        if code == "paused" {
            command(&mut sim, ActorCommand::Pause { reason: "a holiday".to_owned() });
        }
        command(&mut sim, ActorCommand::Skip { sender: Some(office("a")), sequence });
        sim.advance(NEXT_ATTEMPT);
        let letters = letters_of_b(&mut sim, &node);
        let last = letters.last().map(|letter| (letter.sequence, &*letter.code));
        assert_eq!((letters.len() as u64, last), (sequence, Some((sequence, code))));
        let reported: usize = sim.running().map(|(_, node)| node.dead_letters(10).len()).sum();
        assert_eq!(reported as u64, sequence, "the application learns of it, too");
    }
    command(&mut sim, ActorCommand::Resume);
    sim.block_on(async { node.actor::<Office>("b").open().await }).unwrap().unwrap();
    sim.advance(NEXT_ATTEMPT);
    assert_eq!(filed_by_b(&mut sim, &node), ["3"]);
}

/// If the sender's shard gets another leader, the new leader sends all messages in the outbox again. Some of them
/// may already be dead letters.
#[test]
fn a_skipped_message_that_arrives_again_does_not_block_the_next_one() {
    let mut options = NodeOptions::default();
    // Longer than the test, so that all messages stay in the outbox.
    options.limits.shard.delivery.prune_after = Duration::from_secs(24 * 60 * 60);
    let mut sim = Sim::new(13).nodes(3).register::<Office>().node_options(options).start();
    let command = |sim: &mut Sim, command: ActorCommand| {
        let node = Arc::clone(sim.node(0).unwrap());
        sim.block_on(async { node.administer(&office("b"), command).await }).unwrap().unwrap();
    };
    let skip = |sequence| ActorCommand::Skip { sender: Some(office("a")), sequence };
    command(&mut sim, ActorCommand::Pause { reason: "a holiday".to_owned() });
    for form in ["1", "2"] {
        let sender = sim.actor::<Office>("a");
        sim.block_on(async { sender.request_stamp("b".to_owned(), form.to_owned()).await }).unwrap().unwrap();
    }
    let letters = |sim: &mut Sim| -> Vec<u64> {
        let node = Arc::clone(sim.node(0).unwrap());
        letters_of_b(sim, &node).iter().map(|letter| letter.sequence).collect()
    };
    command(&mut sim, skip(1));
    sim.advance(NEXT_ATTEMPT);
    assert_eq!(letters(&mut sim), [1]);

    let leader = sim.node(0).unwrap().locate(&office("a")).unwrap().name;
    sim.restart(leader[1..].parse().unwrap());
    assert!(sim.run_until(Duration::from_secs(20), Sim::is_ready));
    sim.advance(Duration::from_secs(20));
    command(&mut sim, skip(1));
    command(&mut sim, skip(2));
    sim.advance(NEXT_ATTEMPT);
    assert_eq!(letters(&mut sim), [1, 2]);
}

#[test]
fn a_message_from_outside_is_retried_as_its_handler_says() {
    let mut sim = Sim::new(12).nodes(3).register::<Office>().start();
    let node = Arc::clone(sim.node(0).unwrap());
    for method in ["stamp", "file"] {
        let arguments = codec::encode(&(method,)).unwrap();
        let call = DynamicCall {
            address: office("b"),
            method: method.to_owned(),
            arguments,
            timeout: None,
            key: None,
            principal: None,
        };
        sim.block_on(async { node.send_durably(call, Duration::ZERO).await }).unwrap().unwrap();
    }
    sim.advance(Duration::from_secs(5));
    let letters = letters_of_b(&mut sim, &node);
    assert_eq!(letters.iter().map(|letter| &*letter.method).collect::<Vec<_>>(), ["file"]);
    sim.block_on(async { node.actor::<Office>("b").open().await }).unwrap().unwrap();
    sim.advance(NEXT_ATTEMPT);
    assert_eq!(filed_by_b(&mut sim, &node), ["stamp"]);
}

const EIGHT_DAYS_LATER: Intervention =
    Intervention::JumpWallClock { node: NodeIndex(0), millis: 8 * 24 * 60 * 60 * 1_000 };

/// After a long outage, a message is more than a week old at its first attempt.
#[test]
fn an_old_message_from_outside_is_given_up_only_after_an_hour_of_failures() {
    let mut sim = with_messages_for_paused_office(1);
    sim.crash(0);
    sim.inject_failure(&EIGHT_DAYS_LATER);
    sim.restart(0);
    assert!(sim.run_until(Duration::from_secs(20), Sim::is_ready));
    expect_letter_after_an_hour(&mut sim, NEXT_ATTEMPT);
}

#[test]
fn failures_before_a_jump_of_the_clock_do_not_count_towards_that_hour() {
    // A running node doubts such a jump for ten minutes.
    const DOUBT: Duration = Duration::from_secs(10 * 60);
    let mut sim = with_messages_for_paused_office(1);
    sim.advance(Duration::from_secs(61 * 60));
    sim.inject_failure(&EIGHT_DAYS_LATER);
    expect_letter_after_an_hour(&mut sim, DOUBT + 2 * NEXT_ATTEMPT);
}

/// A list that seems complete too early would let an operator prune a build that is needed.
#[test]
fn a_new_leader_says_that_its_list_is_partial_until_it_has_read_its_rows() {
    const LETTERS: u64 = 300;
    let mut sim = with_messages_for_paused_office(LETTERS);
    sim.inject_failure(&EIGHT_DAYS_LATER);
    let query = StuckQuery { kind: Some(StuckKind::Letter), ..StuckQuery::default() };
    let list = |sim: &mut Sim| {
        let node = sim.node(0).cloned()?;
        // A shard whose leader does not serve yet counts as missed, and adds nothing to the page.
        let listing = node.with_missed_shards(node.stuck_of(node.info().node_id, &query, 9, NEXT_ATTEMPT));
        let (page, missed) = sim.block_on(listing).unwrap();
        page.ok().filter(|_| missed == 0).map(|page| (page.total, page.is_partial))
    };
    sim.advance(Duration::from_secs(80 * 60));
    assert_eq!(list(&mut sim), Some((LETTERS, false)), "before the restart");

    sim.restart(0);
    let mut lists = Vec::new();
    for _ in 0..10_000 {
        sim.advance(Duration::from_millis(1));
        lists.extend(list(&mut sim));
    }
    lists.dedup();
    assert_eq!(lists.pop(), Some((LETTERS, false)));
    assert!(lists.iter().any(|(total, _)| *total < LETTERS), "the test misses the reading: {lists:?}");
    assert!(lists.iter().all(|(_, is_partial)| *is_partial), "{lists:?}");
}

fn with_messages_for_paused_office(messages: u64) -> Sim {
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    // A new leader then needs several reads for the messages.
    options.limits.engine.portion = 1;
    let mut sim = Sim::new(14).nodes(1).register::<Office>().node_options(options).start();
    let node = Arc::clone(sim.node(0).unwrap());
    let pause = ActorCommand::Pause { reason: "a holiday".to_owned() };
    sim.block_on(async { node.administer(&office("b"), pause).await }).unwrap().unwrap();
    let call = DynamicCall {
        address: office("b"),
        method: "stamp".to_owned(),
        arguments: codec::encode(&("form",)).unwrap(),
        timeout: None,
        key: None,
        principal: None,
    };
    for _ in 0..messages {
        sim.block_on(node.send_durably(call.clone(), Duration::ZERO)).unwrap().unwrap();
    }
    sim
}

fn expect_letter_after_an_hour(sim: &mut Sim, margin: Duration) {
    let node = Arc::clone(sim.node(0).unwrap());
    sim.advance(Duration::from_secs(59 * 60));
    assert_eq!(letters_of_b(sim, &node), []);
    sim.advance(Duration::from_secs(60) + margin);
    let letters = letters_of_b(sim, &node);
    assert_eq!(letters.iter().map(|letter| &*letter.code).collect::<Vec<_>>(), ["paused"]);
}
