//! An actor forgets exactly its quiet peers, and only while it lives.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_actor::{Draft, FORGET_PEERS, InvocationSource, Outgoing};
use gritmesh_runtime::{ActorAddress, Rng};
use gritmesh_testkit::pick;

use crate::fixtures::ALL;
use crate::worlds::draws::small_limits;
use crate::worlds::simple_shard::{SimpleShard, address, call, message};
use crate::worlds::violation::{Checked, demand, same};
use crate::{ActorKey, Command, Fence, ForgettingLimits, LastOfPeer, ReleasedPeers, quiet_peers, show};

/// The sequence number and the time of the last message of each peer.
type Mailbox = BTreeMap<ActorAddress, (u64, u64)>;

const STEPS: u64 = 12;

pub(super) fn play(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(small_limits(rng)), address("a"));
    let mut history = shard.open(&actor)?;
    shard.step(&mut *history, call())?;
    let (mut inbox, mut outbox) = (Mailbox::new(), Mailbox::new());
    for _ in 1..STEPS {
        let (peer, now, sends) = (address(&rng.below(6).to_string()), shard.pass_ms(10), rng.chance(0.5));
        let last = if sends { &mut outbox } else { &mut inbox }.entry(peer.clone()).or_default();
        *last = (last.0 + 1, now);
        let draft = if sends {
            let (from, method) = (actor.clone(), "pay".into());
            Draft {
                sends: vec![Outgoing { from, to: peer, method, arguments: Vec::new(), durable: true }],
                ..call()
            }
        } else {
            Draft::new("pay".into(), message(&peer, last.0, &[]))
        };
        shard.step(&mut *history, draft)?;
    }
    let Some(released) = release(rng, &shard, (&inbox, &outbox))? else { return Ok(()) };
    let left =
        ((inbox.len() - released.senders().len()) as u64, (outbox.len() - released.receivers().len()) as u64);
    shard.replica.commit(&[Command::Fence(released.command(ALL))]);
    shard.node.released.lock().insert(actor.clone(), released);
    let deletes = rng.chance(0.5);
    if deletes {
        shard.step(&mut *history, Draft { deletes, ..call() })?;
        if rng.chance(0.5) {
            shard.cut_deleted(&actor)?;
        }
        let quiet = quiet_peers(shard.reads(), &ActorKey::of(&actor), b"v", u64::MAX, &limits(0, 0, 0, 9))?;
        same("the quiet peers of a deleted actor", quiet, None)?;
    }
    if rng.chance(0.5) {
        history = shard.open(&actor)?;
    }
    let before = show(shard.reads(), &actor, None)?;
    shard.step(&mut *history, Draft::new(FORGET_PEERS.into(), InvocationSource::Call))?;
    let after = show(shard.reads(), &actor, None)?;
    let changes = !deletes && left != before.peers;
    same(
        "the steps that forgetting makes",
        (deletes, after.number - before.number),
        (deletes, u64::from(changes)),
    )?;
    same("the peers after forgetting", after.peers, if deletes { before.peers } else { left })
}

const fn limits(peers: u64, steps: u64, quiet_ms: u64, portion: usize) -> ForgettingLimits {
    ForgettingLimits {
        peers,
        steps,
        quiet: Duration::from_millis(quiet_ms),
        portion,
        ..ForgettingLimits::PRODUCTION
    }
}

/// Reads the quiet peers in portions, and releases all of them. Returns `None` if the actor is too small to forget any.
fn release(
    rng: &mut Rng,
    shard: &SimpleShard,
    (inbox, outbox): (&Mailbox, &Mailbox),
) -> Checked<Option<ReleasedPeers>> {
    let (now, count) = (shard.pass_ms(0), (inbox.len() + outbox.len()) as u64);
    let (peers, steps) =
        pick(rng, &[(0, 0), (0, 0), (count - 1, STEPS), (count - 1, 0), (count, 0), (0, STEPS + 1)]);
    let (quiet_ms, portion) = (pick(rng, &[0, 25, 50, 75]), pick(rng, &[1, 2, 9]));
    let (limits, actor) = (limits(peers, steps, quiet_ms, portion), ActorKey::of(&address("a")));
    let (mut next, mut released) = (Some(Vec::new()), ReleasedPeers::default());
    for _ in 0..=count {
        let Some(from) = next.take() else { break };
        let quiet = quiet_peers(shard.reads(), &actor, &from, now, &limits)?;
        same("whether peers are read", quiet.is_some(), count > peers && STEPS >= steps)?;
        let Some(quiet) = quiet else { return Ok(None) };
        demand(quiet.senders.len().max(quiet.receivers.len()) <= portion, || {
            "a portion is too large".into()
        })?;
        for sender in quiet.senders {
            released.add_sender(sender, Fence { tokens: ALL, index: 3 });
        }
        for receiver in quiet.receivers {
            released.add_receiver(receiver);
        }
        next = quiet.next;
    }
    let quiet = |mailbox: &Mailbox| -> Vec<LastOfPeer> {
        let entries = mailbox.iter().filter(|(_, last)| last.1 + quiet_ms <= now);
        entries.map(|(peer, last)| (peer.clone(), last.0)).collect()
    };
    for (found, mailbox) in [(released.senders(), inbox), (released.receivers(), outbox)] {
        let mut found = found.to_vec();
        found.sort();
        same("the quiet peers", found, quiet(mailbox))?;
    }
    Ok(Some(released))
}
