//! Lets actors with many peers forget the quiet ones. The module `forgetting` of `gritmesh-shard` explains why that is
//! safe.
//!
//! ```text
//!   read a portion ──► ask the shard of each sender ──► Fence ──► log ──► disk ──► call the actor, which makes a step
//! ```
//!
//! A node works on one actor at a time. After a failure, it goes on to the next actor, and a later round tries again.
//!
//! These rounds read the same heads as the rounds of the cuts, but have their own position. They wait while an actor's
//! senders answer, and the cuts must not wait for that.

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use futures::future::join_all;
use gritmesh_actor::{FORGET_PEERS, codec};
use gritmesh_runtime::{ActorAddress, Instant, ShardId};
use gritmesh_shard::{
    ActorKey, Command, FENCE_LEVEL, LastOfPeer, PairName, Proposer, QuietPeers, ReleasedPeers,
    ShardStateError, quiet_peers, stored_level,
};
use parking_lot::Mutex;

use super::purges::ask_sender;
use super::released::released_at;
use super::stored::Heads;
use super::{Node, administration, pausing};
use crate::admin::{refuse_paused, yield_once};
use crate::shard::{Commit, ShardEvent, callback};
use crate::status::StoredQuery;

/// The progress of the rounds through the actors of the shards that this node leads.
#[derive(Default)]
pub(super) struct Forgetting {
    /// The actor after which the round continues. `None` between two rounds.
    after: Option<String>,
    /// The earliest time of the next round. `None` during a round.
    pauses_until: Option<Instant>,
    /// Whether a task still works on the last actors.
    is_running: Arc<AtomicBool>,
    postponed: Arc<Mutex<PostponedActors>>,
}

impl Forgetting {
    /// Starts a task for the next few actors, unless the last task still runs or the rounds pause.
    pub(super) fn handle_tick(&mut self, node: &Node) {
        let (now, limits) = (node.environment.clock.now(), &node.options.limits);
        if self.is_running.load(Ordering::Acquire) || self.pauses_until.is_some_and(|until| now < until) {
            return;
        }
        if self.after.is_none() {
            self.postponed.lock().begin_round();
        }
        let query = StoredQuery { after: self.after.take(), ..StoredQuery::default() };
        let limit = limits.cut.looked_at.max(1);
        let mut actors: Vec<_> = Heads::after(node, &query).take(limit).collect();
        self.after =
            actors.last().filter(|_| actors.len() == limit).map(|(_, address, _)| address.to_string());
        self.pauses_until = self.after.is_none().then(|| now + limits.shard.forgetting.quiet);
        // Most actors have short histories, and then need no further read.
        actors.retain(|(_, _, head)| head.number >= limits.shard.forgetting.steps);
        actors.retain(|(actor, _, _)| self.postponed.lock().is_due(actor));
        if actors.is_empty() {
            return;
        }
        self.is_running.store(true, Ordering::Release);
        let (is_running, weak) = (Arc::clone(&self.is_running), node.machines.weak_node());
        let (postponed, retry_rounds) = (Arc::clone(&self.postponed), limits.shard.forgetting.retry_rounds);
        let at_once = limits.cut.looked_at_once.max(1);
        node.environment.spawn.spawn(Box::pin(async move {
            for some in actors.chunks(at_once) {
                for (actor, address, _) in some {
                    let mut attempt = Attempt::default();
                    forget(&weak, actor, address, &mut attempt).await;
                    if attempt.has_found && !attempt.has_forgotten {
                        postponed.lock().postpone(actor, retry_rounds);
                    }
                }
                yield_once().await;
            }
            is_running.store(false, Ordering::Release);
        }));
    }
}

/// The actors whose last attempt has found quiet peers, but forgotten none. The cause often lasts: for example, no build
/// can load the actor. Each attempt wakes the shards of the senders, so attempts become ever rarer.
#[derive(Default)]
struct PostponedActors {
    /// The number of the current round.
    round: u64,
    /// For each actor, the round of its next attempt, and the number of rounds from the last attempt to that one.
    actors: BTreeMap<ActorKey, (u64, u64)>,
}

impl PostponedActors {
    /// Begins the next round. Removes the actors that were due and were not postponed again. So no entry stays for an
    /// actor that has recovered, was deleted, or has another leader now.
    fn begin_round(&mut self) {
        self.round += 1;
        self.actors.retain(|_, (due, _)| *due >= self.round);
    }

    fn is_due(&self, actor: &ActorKey) -> bool {
        self.actors.get(actor).is_none_or(|(due, _)| *due <= self.round)
    }

    /// Doubles the number of rounds until an actor's next attempt. The first failure delays nothing, because a change of
    /// a leader can cause it.
    fn postpone(&mut self, actor: &ActorKey, rounds_max: u64) {
        let rounds = self.actors.get(actor).map_or(1, |(_, rounds)| rounds * 2).min(rounds_max);
        self.actors.insert(actor.clone(), (self.round + rounds, rounds));
    }
}

/// The result of one pass through the mailboxes of an actor.
#[derive(Default)]
struct Attempt {
    /// Whether the actor has quiet peers.
    has_found: bool,
    /// Whether the actor has made a step that forgets some of them.
    has_forgotten: bool,
}

/// Goes through the mailboxes of an actor once. Returns `None` if it ends early.
async fn forget(
    weak: &Weak<Node>,
    actor: &ActorKey,
    address: &ActorAddress,
    attempt: &mut Attempt,
) -> Option<()> {
    let shard = weak.upgrade()?.cluster.shard_of(actor.token())?;
    let mut from = Some(Vec::new());
    while let Some(key) = from {
        let QuietPeers { senders, receivers, next } = read(&*weak.upgrade()?, shard, (actor, address), &key)?;
        attempt.has_found |= !senders.is_empty() || !receivers.is_empty();
        let released = release(weak, shard, address, (senders, receivers)).await?;
        if released.count() > 0 {
            write_fences(weak, shard, &released).await?;
            make_step(&*weak.upgrade()?, address, released).await?;
            attempt.has_forgotten = true;
        }
        from = next;
        yield_once().await;
    }
    Some(())
}

/// Reads a portion of an actor's quiet peers. `None` if the actor need not or cannot forget any.
fn read(
    node: &Node,
    shard: ShardId,
    (actor, address): (&ActorKey, &ActorAddress),
    from: &[u8],
) -> Option<QuietPeers> {
    let (disk, limits) = (&*node.environment.disk, &node.options.limits.shard.forgetting);
    if !node.hosting.is_durable(address) || stored_level(disk, shard).ok()? < FENCE_LEVEL {
        return None;
    }
    let snapshot = disk.snapshot().map_err(ShardStateError::from);
    let quiet =
        snapshot.and_then(|snapshot| quiet_peers(&*snapshot, actor, from, node.now_unix_ms(), limits));
    let quiet = quiet.unwrap_or_else(|error| {
        tracing::warn!(token = %actor.token(), %error, "the peers of an actor cannot be read");
        error.damage().into_iter().for_each(|damage| node.damaged(damage));
        None
    });
    quiet.filter(|_| may_run(node, address))
}

/// Whether neither the actor nor its type is paused. A paused actor makes no step, so it would be useless to wake the
/// shards of its senders and write their fences in each round.
fn may_run(node: &Node, address: &ActorAddress) -> bool {
    refuse_paused(&*node.environment.disk, address).is_ok()
        && pausing::pauses_of(node, address).is_ok_and(|pauses| pauses.is_none_or(|it| !it.has_whole_type()))
}

/// Selects the peers to or from which no message is in an outbox.
async fn release(
    weak: &Weak<Node>,
    shard: ShardId,
    address: &ActorAddress,
    (senders, receivers): (Vec<LastOfPeer>, Vec<LastOfPeer>),
) -> Option<ReleasedPeers> {
    let mut released = ReleasedPeers::default();
    let at_once = weak.upgrade()?.options.limits.shard.forgetting.asked_at_once.max(1);
    for some in senders.chunks(at_once) {
        let node = weak.upgrade()?;
        let questions: Vec<_> = some.iter().map(|(sender, _)| ask_sender(&node, sender, address)).collect();
        let fences = join_all(questions).await;
        for (sender, fence) in some.iter().zip(fences) {
            fence.into_iter().for_each(|fence| released.add_sender(sender.clone(), fence));
        }
    }
    let node = weak.upgrade()?;
    for receiver in receivers {
        // As long as `Delivery` remembers a pair, it expects consecutive sequence numbers.
        let pair = PairName { sender: address.clone(), receiver: receiver.0.clone() };
        if released_at(&node, shard, &pair).is_some() {
            released.add_receiver(receiver);
        }
    }
    Some(released)
}

/// Commits the fences of these peers, and waits until they are on the disk, where the actor reads them.
async fn write_fences(weak: &Weak<Node>, shard: ShardId, released: &ReleasedPeers) -> Option<()> {
    let command = Command::Fence(released.command(weak.upgrade()?.cluster.tokens_of(shard)?));
    let (on_commit, committed) = callback();
    weak.upgrade()?.machines.tell_shard(shard, ShardEvent::Commit(Commit::of(command, Some(on_commit))));
    committed.await.ok()?.ok()?;
    let (on_written, written) = callback();
    weak.upgrade()?.machines.tell_shard(shard, ShardEvent::FlushForCut(on_written));
    written.await.ok()?.ok()
}

/// Calls the actor, whose history then takes the released peers from this node.
async fn make_step(node: &Node, address: &ActorAddress, released: ReleasedPeers) -> Option<()> {
    let count = released.count() as u64;
    *node.hosting.released.lock() = Some((address.clone(), released));
    let (call, timeout) = ((FORGET_PEERS, codec::encode_no_arguments()), node.options.limits.calls.delivery);
    let answer = administration::send(node, address, call, Some(timeout)).await;
    // If the shard has moved, the call ran on another node, and changed nothing.
    let is_taken = node.hosting.released.lock().take().is_none();
    if answer.is_err() || !is_taken {
        return None;
    }
    node.metrics.storage.forgotten_peers.inc_by(count);
    Some(())
}
