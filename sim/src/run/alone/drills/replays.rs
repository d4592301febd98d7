//! Refused messages and reminders become dead letters as their methods say. Their replays run each of them once.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use gritmesh_actor::Consequence;
use gritmesh_core::admin::{ActorCommand, ActorQuery, read_sender};
use gritmesh_core::{DynamicCall, LetterStatus, MessageStatus, Node, NodeOptions, StuckKind, StuckQuery};
use gritmesh_runtime::{ActorAddress, FailureCode, Rng};

use super::bounds::{choices, finish};
use super::letter_cluster::{LetterCluster, SMUDGED, call_of, encoded, office, same};

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = NodeOptions { shards: 4, ..NodeOptions::default() };
    // The histories of the senders are cut, so only the letters have the arguments.
    options.limits.cut.steps_kept = 2;
    let mut offices = LetterCluster::start(seed, 3, options);
    replay_all(&mut offices, &mut rng)?;
    correct_and_drop(&mut offices, &mut rng)?;
    retry_by_age(&mut offices, &mut rng)?;
    keep_long_forms(&mut offices, &mut rng)?;
    list_large_outbox(&mut offices)?;
    replay_large_letter(&mut offices)?;
    finish(&offices.sim)
}

/// Makes letters of all kinds. Returns their forms, each with its sender.
fn refuse_forms(
    offices: &mut LetterCluster,
    rng: &mut Rng,
    to: &ActorAddress,
) -> Result<Vec<(String, String)>, String> {
    let mut forms = Vec::new();
    for number in 0..2 + rng.below(3) {
        let from = office(&format!("sender{}", rng.below(2)));
        // The sender's step has a long form in a blob. The other forms are equal.
        let form = "x".repeat(if number == 0 && rng.chance(0.3) { 60_000 } else { 3 });
        offices.forward(&from, to, "file", &form)?;
        forms.push((form, from.to_string()));
    }
    for (key, client) in [("first", None), ("second", None), ("third", Some("ann"))] {
        let principal = client.and_then(|name: &str| name.parse().ok());
        offices.send(DynamicCall { principal, ..call_of(to, "file", encoded(&("twin",))) }, key)?;
        forms.push(("twin".to_owned(), client.unwrap_or("outside").to_owned()));
    }
    offices.call(to, "file_later", encoded(&("later",)))?;
    forms.push(("later".to_owned(), to.to_string()));
    Ok(forms)
}

/// Replays each letter several times, perhaps also while its cause persists.
fn replay_all(offices: &mut LetterCluster, rng: &mut Rng) -> Result<(), String> {
    let to = office(&format!("receiver{}", rng.below(100)));
    let mut forms = refuse_forms(offices, rng, &to)?;
    let mut letters: Vec<(LetterStatus, MessageStatus)> = Vec::new();
    for letter in offices.await_letters(&to, forms.len())? {
        let reminder = (letter.sender == to.to_string()).then_some("later");
        let found = (letter.method.as_str(), letter.code.as_str(), letter.reminder.as_deref());
        same(
            "the method, the code and the reminder of a letter",
            &found,
            &("file", "actor_error", reminder),
        )?;
        let message = offices.message(&to, &letter)?;
        letters.push((letter, message));
    }
    offices.await_reports(&to, letters.len())?;
    let counted =
        offices.counted(&["gritmesh_dead_letters_total", "\"actor_error\"", "\"office\"", "\"file\""]);
    same("whether the metric counts all letters", &(counted >= letters.len()), &true)?;
    rng.shuffle(&mut letters);
    let (attempt, refused) = (1 + rng.below(3) as u32, Err(FailureCode::ActorError));
    for (letter, message) in &letters {
        for early in 1..attempt {
            same("a replay in a closed office", &offices.replay(&to, (letter, message), early), &refused)?;
        }
    }
    same("the letters after refused replays", &offices.letters(&to)?.len(), &letters.len())?;
    offices.open(&to)?;
    for (letter, message) in &letters {
        let outcomes = [refused, Ok(()), Ok(()), Err(FailureCode::NotFound)];
        for (number, expected) in [attempt - 1, attempt, attempt, attempt + 1].into_iter().zip(outcomes) {
            if number > 0 {
                let what = format!(
                    "attempt {number} of {letter:?}, of which {attempt} is the first in an open office"
                );
                same(&what, &offices.replay(&to, (letter, message), number), &expected)?;
            }
        }
    }
    offices.await_letters(&to, 0)?;
    let mut filed = offices.filed(&to)?;
    filed.sort();
    forms.sort();
    same("the filed forms with their senders", &filed, &forms)
}

/// Replays one letter with other arguments, and drops another one.
fn correct_and_drop(offices: &mut LetterCluster, rng: &mut Rng) -> Result<(), String> {
    let to = office("strict");
    offices.open(&to)?;
    offices.forward(&office("sender0"), &to, "file", SMUDGED)?;
    offices.send(call_of(&to, "file", encoded(&(SMUDGED,))), "smudged")?;
    let mut letters = offices.await_letters(&to, 2)?;
    rng.shuffle(&mut letters);
    let (corrected, dropped) = (&letters[0], &letters[1]);

    let message = offices.message(&to, dropped)?;
    let sender = read_sender(&dropped.sender).map_err(|error| error.to_string())?;
    // If the command is repeated, it may not find the letter any more.
    let result = offices.try_command(&to, &ActorCommand::DropLetter { sender, sequence: dropped.sequence });
    let left =
        offices.await_letters(&to, 1).map_err(|wrong| format!("after a drop with {result:?}: {wrong}"))?;
    same("the letter that is not dropped", &left[0], corrected)?;
    let fetched = offices.request(async |node: &Node| node.message_of_letter(&to, dropped).await);
    same("the message of a dropped letter", &fetched.err().map(|it| it.code), &Some(FailureCode::NotFound))?;
    let result = offices.replay(&to, (dropped, &message), 1);
    same("the replay of a dropped letter", &result, &Err(FailureCode::NotFound))?;

    let mut message = offices.message(&to, corrected)?;
    let result = offices.replay(&to, (corrected, &message), 1);
    same("the replay of a smudged form", &result, &Err(FailureCode::ActorError))?;
    message.arguments = encoded(&("clean",));
    same("the replay with other arguments", &offices.replay(&to, (corrected, &message), 1), &Ok(()))?;
    offices.await_letters(&to, 0)?;
    same("the corrected form", &offices.filed(&to)?, &vec![("clean".to_owned(), corrected.sender.clone())])
}

/// Sends messages that are retried for three seconds: from outside, and from actors on the same and on other nodes.
fn retry_by_age(offices: &mut LetterCluster, rng: &mut Rng) -> Result<(), String> {
    let to = office(&format!("slow{}", rng.below(100)));
    let mut senders: Vec<ActorAddress> = (0..30).map(|number| office(&format!("hasty{number}"))).collect();
    senders.sort_by_key(|sender| offices.leader(sender));
    senders.dedup_by_key(|sender| offices.leader(sender));
    let early = offices.sim.now() + Duration::from_millis(1_500);
    for sender in &senders {
        offices.forward(sender, &to, "hurry", "urgent")?;
    }
    offices.send(call_of(&to, "hurry", encoded(&("urgent",))), "urgent")?;
    offices.sim.run_until(Duration::from_secs(2), |sim| sim.now() + Duration::from_millis(200) >= early);
    let letters = offices.letters(&to)?;
    if offices.sim.now() < early {
        same("the letters of messages that are still young", &letters, &Vec::new())?;
    }
    let count = offices.await_letters(&to, senders.len() + 1)?.len();
    offices.await_reports(&to, count)?;
    let counted = offices.counted(&["gritmesh_refused_messages_total", "\"office\"", "\"hurry\""]);
    let retries = offices.reported(&to, Consequence::Retry);
    if retries < count || counted < retries {
        return Err(format!(
            "{count} messages have {retries} reported refusals, and the metric counts {counted}"
        ));
    }
    Ok(())
}

/// Letters keep long arguments themselves, because their senders' histories may be cut at any time. Such letters fill
/// more than one page of rows, and the list of stuck work still has them all.
fn keep_long_forms(offices: &mut LetterCluster, rng: &mut Rng) -> Result<(), String> {
    // A page has eight such letters. A slow scan notices its time limit after the second page.
    const LETTERS: usize = 17;
    let (from, to, form) = (office("wordy"), office("archive"), "x".repeat(60_000));
    for _ in 0..LETTERS {
        offices.forward(&from, &to, "file", &form)?;
    }
    let number = offices.await_letters(&to, LETTERS)?[rng.below(LETTERS as u64) as usize].sequence;
    let kept = offices.until("a node answers a query about a letter", |offices| {
        let (node, query) = (offices.node(0), ActorQuery::Letter { sender: Some(from.clone()), number });
        let answer = offices.sim.block_on(node.ask_about::<Option<MessageStatus>>(&to, query, None));
        Ok(answer.ok().and_then(Result::ok))
    })?;
    same("the arguments in a letter", &kept.map(|it| it.arguments), &Some(encoded(&(&form,))))?;
    let query = StuckQuery { kind: Some(StuckKind::Letter), ..StuckQuery::default() };
    offices.until("all long letters are listed as stuck", |offices| {
        let Some(leader) = offices.leader(&to) else { return Ok(None) };
        let node = offices.node(leader);
        let listing = node.stuck_of(node.info().node_id, &query, 100, Duration::from_secs(5));
        let Ok(Ok(page)) = offices.sim.block_on(listing) else { return Ok(None) };
        let listed = page.stuck.iter().filter(|it| it.actor == to.to_string()).count();
        Ok((listed == LETTERS).then_some(()))
    })?;
    list_slowly(offices, &to, &query, LETTERS)
}

/// A list whose scan takes too long has all letters of an actor, or says that it is partial.
fn list_slowly(
    offices: &mut LetterCluster,
    to: &ActorAddress,
    query: &StuckQuery,
    letters: usize,
) -> Result<(), String> {
    let Some(leader) = offices.leader(to) else { return Ok(()) };
    let node = offices.node(leader);
    let mut listing = pin!(node.stuck_of(node.info().node_id, query, 100, Duration::from_secs(60)));
    let page = (0..20).find_map(|_| {
        offices.sim.advance(Duration::from_millis(1_100));
        listing.as_mut().now_or_never()
    });
    let page = page.and_then(Result::ok).ok_or("a slow list of stuck work does not end")?;
    let listed = page.stuck.iter().filter(|it| it.actor == to.to_string()).count();
    if page.is_partial || offices.leader(to) != Some(leader) {
        return Ok(());
    }
    same("the letters in a slow list that counts as complete", &listed, &letters)
}

/// Every node lists all messages of an outbox, although their arguments together exceed a frame.
fn list_large_outbox(offices: &mut LetterCluster) -> Result<(), String> {
    const MESSAGES: usize = 6;
    let (from, to, form) = (office("prolific"), office("closed"), "x".repeat(720_000));
    offices.command(&to, &ActorCommand::Pause { reason: "a drill".to_owned() })?;
    for _ in 0..MESSAGES {
        offices.forward(&from, &to, "file", &form)?;
    }
    for node in 0..offices.sim.len() {
        let listed = offices.until("a node lists all messages of a large outbox", |offices| {
            let node = offices.node(node);
            let asking = node.ask_about::<Vec<MessageStatus>>(&from, ActorQuery::Outbox, None);
            match offices.sim.block_on(asking).expect("a request ends") {
                Err(failure) if !failure.code.is_retryable() => Err(failure.to_string()),
                answer => Ok(answer.ok().filter(|listed| listed.len() == MESSAGES)),
            }
        })?;
        same("the arguments of the first message", &listed[0].arguments, &encoded(&(&form,)))?;
    }
    Ok(())
}

/// Every node can replay a letter of more than half a frame, whatever its bytes are.
fn replay_large_letter(offices: &mut LetterCluster) -> Result<(), String> {
    let to = office("foreign");
    offices.send(call_of(&to, "file", encoded(&("ä".repeat(1_100_000),))), "large")?;
    let letter = offices.await_letters(&to, 1)?.remove(0);
    // The nodes take turns with the requests.
    for _ in 0..offices.sim.len() {
        let message = offices.message(&to, &letter)?;
        let replayed = offices.replay(&to, (&letter, &message), 1);
        same("the replay of a large letter in a closed office", &replayed, &Err(FailureCode::ActorError))?;
    }
    Ok(())
}
