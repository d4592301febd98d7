//! `attach_packs` reverses `detach_packs`, and no input causes a panic.

use gritmesh_testkit::MemoryDisk;
use proptest::prelude::*;

use super::*;
use crate::command::{Command, Commands};
use crate::keys::ActorKey;
use crate::rows::PausedRow;
use crate::scenario::{Shard, state_draft};

/// An entry with the steps of a history, as the leader appends it to the log.
fn entry() -> (Bytes, Vec<Command>) {
    let shard = Shard::new();
    let mut history = shard.open("account/alice");
    for number in 0..3_u8 {
        history.commit(Some(state_draft(&vec![number; 40 + 1_000 * usize::from(number)])), Box::new(drop));
    }
    let mut commands: Vec<Command> =
        shard.node.queue.lock().drain(..).map(|proposal| proposal.command).collect();
    let actor = ActorKey::of(&"account/bob".parse().unwrap());
    let row = PausedRow { time_unix_ms: 5, reason: "panics".into() };
    commands.insert(1, Command::Pause { actor: actor.clone(), row });
    commands.push(Command::ExpireIdempotencyRecords { keys: vec![actor.with(b"\0key").into()] });
    (Commands::encode(&commands).into(), commands)
}

#[test]
fn an_entry_round_trips_with_and_without_its_packs() {
    let (entry, commands) = entry();
    assert_eq!(Commands::decode(&entry).unwrap(), commands);
    let (stub, changes) = detach_packs(&entry).unwrap();
    assert!(stub.len() < entry.len() / 2, "{} of {}", stub.len(), entry.len());
    let bare = Commands::decode(&stub.clone().into()).unwrap();
    let without_pack = |command: &Command| match command {
        Command::Step(step) => {
            Command::Step(Box::new(crate::StepCommand { pack: Bytes::new(), ..*step.clone() }))
        }
        other => other.clone(),
    };
    assert_eq!(bare, commands.iter().map(without_pack).collect::<Vec<_>>());
    let tables = MemoryDisk::default();
    assert!(matches!(attach_packs(&stub, 1, &tables), Err(ShardStateError::Damaged { missing: true, .. })));
    tables.apply(&changes);
    assert_eq!(attach_packs(&stub, 1, &tables).unwrap(), entry);
    assert_eq!(attach_packs(&entry, 1, &tables).unwrap(), entry, "an entry with its packs is unchanged");
    assert_eq!(
        detach_packs(&stub.clone().into()).unwrap(),
        (stub, Vec::new()),
        "an entry without packs is unchanged"
    );
}

#[test]
fn an_empty_entry_is_empty() {
    assert_eq!(detach_packs(&Bytes::new()).unwrap(), (Vec::new(), Vec::new()));
    assert!(attach_packs(&[], 1, &MemoryDisk::default()).unwrap().is_empty());
}

proptest! {
    #[test]
    fn no_bytes_panic(bytes in prop::collection::vec(any::<u8>(), 0..200), at in any::<prop::sample::Index>(),
                      flip in 1..=255_u8, cut in any::<prop::sample::Index>()) {
        let (entry, _) = entry();
        let mut changed = entry.to_vec();
        changed[at.index(entry.len())] ^= flip;
        let shortened = entry.slice(..cut.index(entry.len()));
        let mut versioned = bytes.clone();
        versioned.insert(0, VERSION);
        for bytes in [Bytes::from(bytes), changed.into(), shortened, versioned.into()] {
            let _ = Commands::decode(&bytes);
            if let Ok((stub, changes)) = detach_packs(&bytes) {
                let tables = MemoryDisk::default();
                tables.apply(&changes);
                let _ = Commands::decode(&stub.clone().into());
                let _ = attach_packs(&stub, 1, &tables);
            }
        }
    }
}
