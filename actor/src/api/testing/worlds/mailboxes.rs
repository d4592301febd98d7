//! Checks the calls that wait in the mailbox of a busy actor: the room that they take, and their fate at a stop.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor_macros::{actor, handlers};
use gritmesh_runtime::FailureCode::{NotDelivered, Overloaded, Unknown};
use gritmesh_runtime::Rng;
use serde::{Deserialize, Serialize};

use super::puppet::pick;
use super::routing_host::{RoutingHost, encoded, outcome};
use crate::api::context::Context;
use crate::call::limits::ActorLimits;

/// The duration of the turn behind which the other calls wait.
const BUSY_MS: u64 = 100;

#[actor(name = "puppet", crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct Clerk {
    bytes: u64,
}

#[handlers(crate = crate)]
impl Clerk {
    async fn work(&mut self, millis: u64, text: String, ctx: &mut Context<'_>) {
        self.bytes += text.len() as u64;
        ctx.sleep(Duration::from_millis(millis)).await;
    }

    #[query]
    async fn estimate(&self, millis: u64, text: String, ctx: &mut Context<'_>) -> u64 {
        ctx.sleep(Duration::from_millis(millis)).await;
        self.bytes + text.len() as u64
    }
}

#[actor(name = "puppet", volatile, crate = crate)]
#[derive(Default)]
struct Apprentice {
    bytes: u64,
}

#[handlers(crate = crate)]
impl Apprentice {
    async fn work(&mut self, millis: u64, text: String, ctx: &mut Context<'_>) -> u64 {
        self.bytes += text.len() as u64;
        ctx.sleep(Duration::from_millis(millis)).await;
        self.bytes
    }
}

/// How a call leaves the mailbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Exit {
    Turn,
    Deadline,
    /// It runs while the handler waits. Only durable actors have such queries.
    Query,
}

pub(super) fn check_mailboxes(rng: &mut Rng) {
    let half = 50 + rng.below(1_000) as usize;
    let limits = ActorLimits { mailbox_bytes: 2 * half as u32, ..ActorLimits::PRODUCTION };
    let durable = (RoutingHost::new::<Clerk>(limits), vec![Exit::Turn, Exit::Deadline, Exit::Query]);
    let volatile = (RoutingHost::new::<Apprentice>(limits), vec![Exit::Turn, Exit::Deadline]);
    for (host, mut exits) in [durable, volatile] {
        rng.shuffle(&mut exits);
        for exit in exits {
            check_room(rng, &host, exit, &"x".repeat(half));
        }
        check_stop(rng, &host);
    }
}

/// A call frees exactly its own bytes when it leaves the mailbox. Two calls with `text` fill the mailbox.
fn check_room(rng: &mut Rng, host: &Arc<RoutingHost>, exit: Exit, text: &str) {
    let arguments = |millis: u64| encoded(&(millis, text));
    let work = |millis: u64| host.call("work", arguments(millis));
    let busy = work(BUSY_MS);
    host.pass(0);
    let (leaving, leaves_after) = match exit {
        Exit::Turn => (work(BUSY_MS), BUSY_MS),
        Exit::Deadline => (host.call_within(BUSY_MS / 2, "work", arguments(0)), BUSY_MS / 2),
        Exit::Query => (host.call("estimate", arguments(pick(rng, &[0, BUSY_MS / 2]))), 0),
    };
    let (staying, excess) = (work(0), work(0));
    host.pass(leaves_after);
    let (successor, later_excess) = (work(0), work(0));
    host.pass(2 * BUSY_MS);
    let left = if exit == Exit::Deadline { Err(NotDelivered) } else { Ok(()) };
    assert_eq!(
        [busy, leaving, staying, excess, successor, later_excess].map(outcome),
        [Ok(()), left, Ok(()), Err(Overloaded), Ok(()), Err(Overloaded)].map(Some),
        "the calls to a mailbox with room for two, of which one leaves by {exit:?}"
    );
}

/// At a stop, only the outcome of the running call is unknown. Queued calls and messages can be retried.
fn check_stop(rng: &mut Rng, host: &Arc<RoutingHost>) {
    let running = host.call("work", encoded(&(BUSY_MS, "")));
    let queued: Vec<_> = (0..=rng.below(3)).map(|_| host.call("work", encoded(&(0_u64, "")))).collect();
    let messages = rng.below(3) as usize;
    for _ in 0..messages {
        host.post("work", encoded(&(0_u64, "")));
    }
    // The stop may also come before the task of the running call has started.
    if rng.chance(0.7) {
        host.pass(rng.below(BUSY_MS));
    }
    host.stop();
    assert_eq!(outcome(running), Some(Err(Unknown)), "a running call at a stop");
    for answer in queued {
        assert_eq!(outcome(answer), Some(Err(NotDelivered)), "a queued call at a stop");
    }
    let letters: Vec<_> = host.record().letters.iter().map(|failure| failure.code).collect();
    assert_eq!(letters, vec![NotDelivered; messages], "the queued messages at a stop");
}
