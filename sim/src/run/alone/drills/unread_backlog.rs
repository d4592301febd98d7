//! An actor and a client send messages before a new leader has read their older ones from the disk. All of them arrive in order.

use std::time::Duration;

use gritmesh_core::{DynamicCall, NodeOptions, StuckKind, StuckQuery};

use super::bounds::finish;
use super::letter_cluster::{LetterCluster, call_of, encoded, office, same};

/// With one receiver in each slice, the scan of the outbox takes much longer than a restart and a few calls.
const RECEIVERS: usize = 12;

const DELAY: Duration = Duration::from_millis(50);

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    options.limits.shard.read.rows_at_first = 1;
    options.limits.engine.portion = 1;
    options.limits.engine.turn = 9;
    options.limits.engine.turn_every = Duration::from_millis(500);
    let mut offices = LetterCluster::start(seed, 1, options);
    offices.send(call_of(&office("closed"), "file", encoded(&("refused",))), "refused")?;
    offices.await_letters(&office("closed"), 1)?;
    let sender = office("sender");
    let receivers: Vec<_> = (0..RECEIVERS).map(|number| office(&format!("branch{number}"))).collect();
    // A closed office refuses the form, so the message stays in the outbox.
    for to in &receivers {
        offices.forward(&sender, to, "stamp", "old")?;
    }
    let desk = office("desk");
    offices.open(&desk)?;
    // The delay outlasts the crash, and ends before the next message is sent.
    let first = DynamicCall { key: Some("first".to_owned()), ..call_of(&desk, "file", encoded(&("first",))) };
    let node = offices.node(0);
    let sent = offices.sim.block_on(node.send_durably(first, DELAY)).expect("a request ends");
    sent.map_err(|failure| failure.to_string())?;
    drop(node);
    offices.restart(0)?;
    offices.sim.advance(DELAY);
    offices.send(call_of(&desk, "file", encoded(&("second",))), "second")?;
    list_letter(&mut offices)?;
    for to in &receivers {
        offices.forward(&sender, to, "stamp", "new")?;
        offices.open(to)?;
    }
    let expected = Vec::from(["old", "new"].map(|form| (form.to_owned(), sender.to_string())));
    for to in &receivers {
        let filed = offices.until(&format!("{to} files the new form"), |offices| {
            let filed = offices.filed(to)?;
            Ok(filed.iter().any(|(form, _)| form == "new").then_some(filed))
        })?;
        same(&format!("the forms of {to}"), &filed, &expected)?;
    }
    let forms = offices.until("the desk files both forms", |offices| {
        let forms: Vec<String> = offices.filed(&desk)?.into_iter().map(|(form, _)| form).collect();
        Ok((forms.len() == 2).then_some(forms))
    })?;
    same("the order of messages from outside", &forms.join(" "), &"first second".to_owned())?;
    finish(&offices.sim)
}

/// A leader lists the letter from outside, or says that its list is partial.
fn list_letter(offices: &mut LetterCluster) -> Result<(), String> {
    let node = offices.node(0);
    for kind in [None, Some(StuckKind::Letter)] {
        let query = StuckQuery { kind, ..StuckQuery::default() };
        let page = offices.sim.block_on(node.stuck_of(node.info().node_id, &query, 100, DELAY));
        let page = page.ok().and_then(Result::ok).expect("a node answers itself");
        if !page.is_partial && page.stuck.iter().all(|it| it.kind != StuckKind::Letter) {
            return Err(format!("a new leader's list of {kind:?} lacks a letter, but seems complete"));
        }
    }
    Ok(())
}
