//! Sends queries and commands about actors to the leaders of their shards, and handles those that arrive here.
//! [`crate::admin`] defines them.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{Caller, Envelope, Header, OnCommit, Payload};
use gritmesh_runtime::{ActorAddress, Failure, ShardId};
use gritmesh_shard::{
    ActorKey, Command, OutsideLetter, OutsideMessage, PairName, PausedRow, letter_from_outside,
};

use super::paused_types::is_marker;
use super::{DynamicCall, Node, calls, outside, released};
use crate::admin::{self, ActorCommand, ActorQuery, ActorRequest};
use crate::shard::{Commit, ShardEvent};

/// Sends a query to the leader of an actor's shard. Returns the answer in MessagePack.
pub(super) async fn ask(
    node: &Node,
    actor: &ActorAddress,
    query: &ActorQuery,
    timeout: Option<Duration>,
) -> Result<Vec<u8>, Failure> {
    let answer = send(node, actor, query.to_call(), timeout).await.map_err(admin::translated);
    answer.map_err(|failure| Failure { code: failure.code.for_query(), ..failure })
}

/// Sends a command to the leader of an actor's shard, and waits until it is committed.
pub(super) async fn command(
    node: &Node,
    actor: &ActorAddress,
    command: &ActorCommand,
    timeout: Option<Duration>,
) -> Result<(), Failure> {
    send(node, actor, command.to_call(), timeout).await.map(drop).map_err(admin::translated)
}

/// Makes an administrative call, and returns its encoded answer.
pub(super) async fn send(
    node: &Node,
    actor: &ActorAddress,
    (method, arguments): (&str, Vec<u8>),
    timeout: Option<Duration>,
) -> Result<Vec<u8>, Failure> {
    let (address, method) = (actor.clone(), method.to_owned());
    let call = DynamicCall { address, method, arguments, timeout, key: None, principal: None };
    calls::call(node, call, Caller::Outside).await.result
}

/// Answers a query about an actor, or executes a command.
pub(super) fn administer(node: &Node, shard: ShardId, envelope: Envelope) {
    let Envelope { header, payload } = envelope;
    let request = payload.encode().and_then(|arguments| ActorRequest::read(&header.method, arguments));
    let known = node.hosting.type_of(&header.address);
    if known.is_some_and(|actor_type| !actor_type.info().durable)
        && !request.as_ref().is_ok_and(clears_stored_work)
    {
        return payload.answer(Err(admin::volatile(&header.address)));
    }
    let is_message = matches!(request, Ok(ActorRequest::Command(ActorCommand::Send { .. })));
    let frees_space = request.as_ref().is_ok_and(|request| frees_space(&header.address, request));
    let command = match request {
        Ok(ActorRequest::Query(query)) => return look_up(node, header, query, payload),
        Ok(ActorRequest::Released(receiver)) => {
            return released::answer(node, shard, PairName { sender: header.address, receiver }, payload);
        }
        Ok(ActorRequest::Command(command)) => execute(node, shard, &header.address, command),
        Err(failure) => Err(failure),
    };
    match command {
        Ok(Some(command)) => {
            let on_commit: OnCommit = Box::new(move |result| {
                payload.answer(result.map(|()| admin::done()));
            });
            let commit = Commit { frees_space, ..Commit::of(command, Some(on_commit)) };
            node.machines.tell_shard(shard, ShardEvent::Commit(commit));
        }
        Ok(None) if is_message => payload.answer(Ok(admin::done_before())),
        Ok(None) => payload.answer(Ok(admin::done())),
        Err(failure) => payload.answer(Err(failure)),
    }
}

/// Whether a request may use the reserve of a full disk. A paused actor or type must be resumed before it can be deleted, and
/// a type is resumed by a change of its marker's pause.
fn frees_space(actor: &ActorAddress, request: &ActorRequest) -> bool {
    match request {
        ActorRequest::Command(ActorCommand::Resume | ActorCommand::DropLetter { .. }) => true,
        ActorRequest::Command(ActorCommand::Pause { .. }) => is_marker(actor),
        _ => false,
    }
}

/// Whether a request serves to remove messages or tombstones. A durable build may have left them, so the request is
/// also accepted for a volatile type.
const fn clears_stored_work(request: &ActorRequest) -> bool {
    match request {
        ActorRequest::Query(query) => matches!(query, ActorQuery::Letters | ActorQuery::Waits { .. }),
        ActorRequest::Command(command) => {
            matches!(command, ActorCommand::Skip { .. } | ActorCommand::DropLetter { .. })
        }
        ActorRequest::Released(_) => true,
    }
}

/// Executes a command for an actor of the shard `shard`. Returns what must be committed, if anything.
fn execute(
    node: &Node,
    shard: ShardId,
    address: &ActorAddress,
    command: ActorCommand,
) -> Result<Option<Command>, Failure> {
    let actor = ActorKey::of(address);
    Ok(Some(match command {
        ActorCommand::Pause { reason } => {
            let time_unix_ms = node.environment.clock.unix_time().0;
            Command::Pause { actor, row: PausedRow { time_unix_ms, reason } }
        }
        ActorCommand::Resume => Command::Resume { actor },
        ActorCommand::DropLetter { sender: Some(sender), sequence } => {
            Command::DropDeadLetter { receiver: actor, sender: ActorKey::of(&sender), sequence }
        }
        ActorCommand::DropLetter { sender: None, sequence } => {
            let letter = letter_from_outside(&*node.environment.disk, address, sequence);
            letter.map(OutsideLetter::removal).map_err(admin::failed)?
        }
        ActorCommand::Skip { sender, sequence } => {
            if sender.is_none() {
                outside::check_waiting(node, shard, address, sequence)?;
            }
            node.dead_letters.skips.add(address, sender, sequence);
            return Ok(None);
        }
        ActorCommand::Send { key, delay_ms, method, arguments } => {
            let arrived_ns = node.ticker.arrive(outside::unix_ns(&*node.environment.clock));
            let message = OutsideMessage { arrived_ns, key, delay_ms, method, arguments };
            return outside::keep_command(node, shard, address, message);
        }
    }))
}

/// Answers a query in a separate task, because reading a history takes time and must not block the calling thread.
fn look_up(node: &Node, header: Header, query: ActorQuery, payload: Box<dyn Payload>) {
    let (disk, clock) = (Arc::clone(&node.environment.disk), Arc::clone(&node.environment.clock));
    let spawn = Arc::clone(&node.environment.spawn);
    node.environment.spawn.spawn(Box::pin(async move {
        // The query reads a snapshot of the disk, so it still finds all steps if the history is cut meanwhile.
        let snapshot = disk.snapshot();
        let is_long = matches!(query, ActorQuery::Verify { .. } | ActorQuery::Outbox);
        let work = move || {
            let Header { address, deadline, .. } = &header;
            payload.answer(match snapshot {
                Ok(snapshot) => admin::answer(&*snapshot, &*clock, address, query, *deadline),
                Err(error) => Err(admin::failed(error.into())),
            });
        };
        // These queries cannot pause, and a large state or outbox would stall all other tasks of the thread.
        if is_long { spawn.spawn_blocking(Box::new(work)) } else { work() }
    }));
}
