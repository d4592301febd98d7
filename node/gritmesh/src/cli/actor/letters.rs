//! `actor letters`: the dead letters of an actor.

use gritmesh_core::LetterStatus;
use serde_json::json;

use super::{client_and_address, post_command};
use crate::cli::arguments::{LetterArguments, LettersVerb, ReplayArguments, SubjectArguments};
use crate::cli::output::{CommandError, Output};
use crate::cli::quantities::time;
use crate::cli::requests::{actor_path, read};

pub(super) fn run(verb: &LettersVerb, output: &Output) -> Result<(), CommandError> {
    match verb {
        LettersVerb::Ls(arguments) => list(arguments, output),
        LettersVerb::Replay(arguments) => {
            // The handler's answer is printed as JSON in every output format, as by the command `call`.
            let ReplayArguments { letter: LetterArguments { subject, sender, sequence }, attempt, with } =
                arguments;
            let which = json!({ "sender": sender, "sequence": sequence, "attempt": attempt, "with": with });
            let (_, answer) = post_command(subject, "letters/replay", &which)?;
            output.json(&answer);
            Ok(())
        }
        LettersVerb::Drop(arguments) => {
            let (address, answer) = post_for_letter(arguments, "letters/drop")?;
            let LetterArguments { sender, sequence, .. } = arguments;
            output.answer(&answer, &format!("message {sequence} from {sender} to {address} is deleted"));
            Ok(())
        }
        LettersVerb::Skip(arguments) => {
            let (address, answer) = post_for_letter(arguments, "letters/skip")?;
            let LetterArguments { sender, sequence, .. } = arguments;
            let text = format!(
                "message {sequence} from {sender} becomes a dead letter of {address} at its next attempt, usually \
                 within a minute; repeat this if `actor letters ls` does not show it then"
            );
            output.answer(&answer, &text);
            Ok(())
        }
    }
}

fn post_for_letter(
    arguments: &LetterArguments,
    verb: &str,
) -> Result<(gritmesh_runtime::ActorAddress, serde_json::Value), CommandError> {
    let LetterArguments { subject, sender, sequence } = arguments;
    post_command(subject, verb, &json!({ "sender": sender, "sequence": sequence }))
}

fn list(arguments: &SubjectArguments, output: &Output) -> Result<(), CommandError> {
    let (client, address) = client_and_address(arguments)?;
    let (value, letters) = read::<Vec<LetterStatus>>(&client, &actor_path(&address, "letters"))?;
    if output.is_json() {
        output.json(&value);
        return Ok(());
    }
    let row = |letter: &LetterStatus| {
        [
            letter.sender.clone(),
            letter.sequence.to_string(),
            time(letter.time_unix_ms),
            letter.method.clone(),
            letter.code.clone(),
            letter.detail.clone(),
        ]
    };
    let header = ["sender", "number", "time", "method", "code", "detail"];
    output.table(header, letters.iter().map(row).collect());
    output.note(&format!("{} dead letters", letters.len()));
    Ok(())
}
