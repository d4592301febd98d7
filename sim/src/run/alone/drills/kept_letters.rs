//! How long dead letters are kept: on disk until their own retention ends, and in memory until newer ones replace them.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::Consequence;
use gritmesh_core::{DynamicCall, NodeOptions};
use gritmesh_runtime::{ActorAddress, Rng};

use super::bounds::{choices, finish};
use super::letter_cluster::{LetterCluster, call_of, encoded, office, same};

/// A node keeps this many letters in memory, with arguments up to this size, and with this total size.
const IN_MEMORY: usize = 1_000;
const ARGUMENTS_BYTES: usize = 64 * 1024;
const TOTAL_BYTES: usize = 4 * 1024 * 1024;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let (answers, letters) =
        [(2, Some(16)), (3, Some(12)), (3_600, Some(8)), (2, None)][rng.below(4) as usize];
    let (answers_kept, letters_kept) = (Duration::from_secs(answers), letters.map(Duration::from_secs));
    let mut options = NodeOptions { shards: 1, answers_kept, letters_kept, ..NodeOptions::default() };
    options.limits.engine.answers_kept_min = Duration::ZERO;
    options.limits.engine.rows_per_look = 1 + rng.below(4) as usize;
    let mut offices = LetterCluster::start(seed, 1, options);
    flood(&mut offices, &mut rng)?;
    expire(&mut offices, &mut rng, letters_kept)?;
    send_unconfirmed(&mut offices)?;
    finish(&offices.sim)
}

/// A message without a confirmation runs for its client, or leaves a letter that describes it.
fn send_unconfirmed(offices: &mut LetterCluster) -> Result<(), String> {
    let (node, to, form) = (offices.node(0), office("counter"), encoded(&("form",)));
    offices.open(&to)?;
    let sent_ms = node.unix_time().0;
    for method in ["file", "missing"] {
        node.send_dynamic(DynamicCall {
            principal: "ann".parse().ok(),
            ..call_of(&to, method, form.clone())
        });
    }
    offices.await_reports(&to, 1)?;
    offices.sim.advance(Duration::from_secs(1));
    same("the form of a client", &offices.filed(&to)?, &vec![("form".to_owned(), "ann".to_owned())])?;
    let letter = node.dead_letters(1).remove(0);
    let found =
        (&*letter.method, &*letter.code, letter.arguments, letter.time_unix_ms.abs_diff(sent_ms) < 5_000);
    same("a letter in memory", &found, &("missing", "unknown_method", Some(form), true))?;
    let labels = "code=\"unknown_method\",actor_type=\"office\",method=\"other\"";
    same("the letters of unknown methods", &offices.counted(&["gritmesh_dead_letters_total", labels]), &1)
}

/// Letters of all kinds stay for their retention, whatever that of answers is. Then they disappear and are counted.
fn expire(offices: &mut LetterCluster, rng: &mut Rng, kept: Option<Duration>) -> Result<(), String> {
    // A new shard doubts its clock for an hour. It stores its time with an answer, and trusts that time after a restart.
    for _ in 0..3 {
        offices.open(&office("first"))?;
        offices.sim.advance(Duration::from_secs(1));
    }
    offices.restart(0)?;
    let (to, begun, pairs) = (office("receiver"), offices.sim.now(), 1 + rng.below(4) as usize);
    for number in 0..pairs {
        offices.forward(&office("sender"), &to, "file", "form")?;
        offices.send(call_of(&to, "file", encoded(&("form",))), &number.to_string())?;
    }
    offices.call(&to, "file_later", encoded(&("form",)))?;
    let letters = offices.await_letters(&to, 2 * pairs + 1)?;
    // The clock of the shard may differ from the stamp of a letter by a second.
    let young = begun + kept.unwrap_or(Duration::from_secs(12)) * 3 / 4;
    offices.sim.run_until(Duration::from_secs(60), |sim| sim.now() >= young);
    same("the letters before the end of their retention", &offices.letters(&to)?, &letters)?;
    // Without faults, each letter is reported once, whether the actor or the node does it.
    offices.await_reports(&to, letters.len())?;
    same("the reports of letters", &offices.reported(&to, Consequence::DeadLetter), &letters.len())?;
    if kept.is_some() {
        offices.await_letters(&to, 0)?;
        let counted = offices.counted(&["gritmesh_expired_letters_total"]);
        same("whether the metric counts the expired letters", &(counted >= letters.len()), &true)?;
    }
    Ok(())
}

/// Sends many messages to a type that does not exist, while the application is busy.
fn flood(offices: &mut LetterCluster, rng: &mut Rng) -> Result<(), String> {
    let (node, busy) = (offices.node(0), Arc::clone(&offices.busy));
    let mut sent = 0;
    let mut send = |offices: &mut LetterCluster, count: usize, bytes: usize| {
        for _ in 0..count {
            sent += 1;
            let to = ActorAddress::new("ruin", &sent.to_string()).expect("the id is valid");
            node.send_dynamic(call_of(&to, "visit", vec![0x90; bytes]));
        }
        let newest = format!("ruin/{sent}");
        offices.until("all messages fail", |offices| {
            let counted =
                offices.counted(&["gritmesh_dead_letters_total", "actor_type=\"other\",method=\"other\""]);
            Ok((counted == sent).then_some(()))
        })?;
        Ok::<(usize, String), String>((sent, newest))
    };
    let blocked = busy.try_lock();
    let is_large = rng.chance(0.5);
    if is_large {
        send(offices, TOTAL_BYTES / ARGUMENTS_BYTES + 5, ARGUMENTS_BYTES)?;
    } else {
        send(offices, IN_MEMORY + 100, 1)?;
    }
    drop(blocked);
    offices.sim.advance(Duration::from_secs(1));
    let mut total = 0;
    for bytes in [ARGUMENTS_BYTES, ARGUMENTS_BYTES + 1, 1] {
        let (sent, newest) = send(offices, 1, bytes)?;
        let found: Vec<(String, Option<usize>)> = node
            .dead_letters(1)
            .into_iter()
            .map(|it| (it.actor, it.arguments.map(|bytes| bytes.len())))
            .collect();
        same(
            "the newest letter in memory",
            &found,
            &vec![(newest, (bytes <= ARGUMENTS_BYTES).then_some(bytes))],
        )?;
        total = sent;
    }
    let kept = node.dead_letters(usize::MAX);
    let bytes: usize = kept.iter().filter_map(|letter| letter.arguments.as_ref()).map(Vec::len).sum();
    let is_right =
        if is_large { (TOTAL_BYTES / 2..=TOTAL_BYTES).contains(&bytes) } else { kept.len() == IN_MEMORY };
    if !is_right {
        return Err(format!("{} of {total} letters are in memory, with {bytes} bytes", kept.len()));
    }
    offices.until("the application learns of each letter, or of their number", |offices| {
        let known: u64 = offices.reports.lock().iter().map(|report| 1 + report.not_reported).sum();
        Ok((known == total as u64).then_some(()))
    })
}
