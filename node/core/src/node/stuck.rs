//! Lists the stuck work of the shards that this node leads, for operators.
//!
//! **Problem.** Work that cannot run stays queued, and nothing is lost. So no caller reports an error, and an
//! operator does not know which actor to inspect.
//!
//! **Design.** Paused actors, and dead letters of messages between actors, are rows in tables on the disk. The rest is
//! in the memory of the shard's leader: messages and reminders that it retries, dead letters from outside, and actors
//! that it could not load. Only leaders report, so the lists of all nodes can be joined without duplicates. Every row
//! is read, because the filter may match only a few of them. While it reads, a node keeps only the oldest matches, at
//! most one page of them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant, NodeId, Reads, Table, Token};
use gritmesh_shard::{
    ActorKey, PausedRow, RefusedReminder, RowPage, ShardStateError, StoredDeadLetter, WaitingMessage,
    dead_letters_page, paused_page, pending_of_pair,
};

use super::newest_rows::NewestRows;
use super::paused_types::{TypePauses, is_marker};
use super::unreadable::Unreadable;
use super::{Node, pausing, requests};
use crate::admin::{self, yield_once};
use crate::disk_tables;
use crate::engine::Engine;
use crate::requests::{LISTED_BYTES_MAX, NodeAnswer, NodeRequest, NodeRequestError};
use crate::shard::Outputs;
use crate::status::{StuckKind, StuckPage, StuckPosition, StuckQuery, StuckStatus};

/// The maximum number of matching messages, and of matching reminders, that are taken from the memory of one shard.
const SCANNED_MAX: usize = 10_000;

/// The maximum time for one page. The node that asks waits a little longer.
const PAGE_TIME_MAX: Duration = Duration::from_secs(1);

/// One piece of stuck work.
enum Found {
    Paused(ActorAddress, PausedRow),
    /// A paused type, or a paused method. The address is a [marker](super::paused_types) of the type.
    PausedType(ActorAddress, Option<String>, PausedRow),
    Letter(StoredDeadLetter),
    Message(WaitingMessage),
    Reminder(RefusedReminder),
    Unreadable(ActorAddress, Unreadable),
}

/// Builds the request for a node's stuck work. Fails if the node's release is too old to know the query's filters.
pub(super) fn request(
    node: &Node,
    asked: NodeId,
    query: &StuckQuery,
    limit: u32,
) -> Result<NodeRequest, NodeRequestError> {
    if let Err(refusal) = requests::refuse_older(node, asked, "this filter") {
        let (kind, actor_type) = (query.kind, query.actor_type.clone());
        let simple = StuckQuery { kind, actor_type, ..StuckQuery::default() };
        if *query == simple && kind != Some(StuckKind::Unreadable) {
            return Ok(NodeRequest::Stuck { kind, actor_type: simple.actor_type, limit });
        }
        return Err(refusal);
    }
    Ok(NodeRequest::FindStuck { query: query.clone(), limit })
}

/// Reads the answer to [`request`].
pub(super) fn read_answer(answer: NodeAnswer) -> Option<StuckPage> {
    match answer {
        NodeAnswer::FoundStuck(page) => Some(page),
        NodeAnswer::Stuck { stuck, total } => Some(StuckPage { stuck, total, is_partial: false }),
        _ => None,
    }
}

/// Finds the oldest stuck work that matches a query, in the shards that a node leads.
pub(super) async fn find(node: &Node, query: &StuckQuery, limit: usize) -> StuckPage {
    let until = node.environment.clock.now() + PAGE_TIME_MAX;
    let mut oldest = Oldest { node, query, limit, found: BTreeMap::new(), total: 0 };
    let mut is_whole = true;
    if wants(query, StuckKind::Paused) {
        let add = |(actor, row)| paused(node, actor, row).into_iter().for_each(|found| oldest.add(found));
        is_whole &= each_row(node, disk_tables::PAUSED, until, paused_page, add).await;
    }
    if wants(query, StuckKind::Letter) {
        let add = |letter| oldest.add(Found::Letter(letter));
        is_whole &= each_row(node, disk_tables::DEAD_LETTER, until, dead_letters_page, add).await;
    }
    if wants(query, StuckKind::Unreadable) {
        unreadable_of_led(node).into_iter().for_each(|found| oldest.add(found));
    }
    let in_memory: Vec<_> = node.machines.peek_engines(|engine| refused(engine, query)).collect();
    for (found, is_all) in in_memory {
        found.into_iter().for_each(|found| oldest.add(found));
        is_whole &= is_all;
    }
    oldest.into_page(!is_whole)
}

/// Converts a row of the table Paused to entries of the list. The row describes either one paused actor, or the pauses
/// of a type and its methods. Every shard stores the same row for a type, so only the first shard lists it.
fn paused(node: &Node, actor: ActorAddress, row: PausedRow) -> Vec<Found> {
    if !is_marker(&actor) {
        return vec![Found::Paused(actor, row)];
    }
    let pauses = TypePauses::read(&row.reason).into_list().filter(|_| pausing::is_listed(node, &actor));
    let found = |(method, reason)| {
        Found::PausedType(actor.clone(), method, PausedRow { time_unix_ms: row.time_unix_ms, reason })
    };
    pauses.map(found).collect()
}

fn wants(query: &StuckQuery, kind: StuckKind) -> bool {
    query.kind.is_none_or(|wanted| wanted == kind)
}

/// The oldest stuck work that matches a query.
struct Oldest<'a> {
    node: &'a Node,
    query: &'a StuckQuery,
    limit: usize,
    /// The oldest matches so far, at most `limit`.
    found: BTreeMap<StuckPosition, StuckStatus>,
    /// The number of all entries that match.
    total: u64,
}

impl Oldest<'_> {
    fn add(&mut self, found: Found) {
        let Self { node, query, limit, .. } = *self;
        let since_unix_ms = since(node, &found);
        let after = query.after.as_ref();
        let is_too_new = query.until_unix_ms.is_some_and(|until| since_unix_ms > until);
        let is_too_old = after.is_some_and(|after| since_unix_ms < after.since_unix_ms);
        if is_too_new || is_too_old || !found.fits(query) {
            return;
        }
        // This check comes last, because it reads the disk for some kinds of stuck work.
        if query.method.is_some() && query.method.as_deref() != found.method(node).as_deref() {
            return;
        }
        let last = self.found.last_key_value().filter(|_| self.found.len() >= limit);
        if last.is_some_and(|(last, _)| since_unix_ms > last.since_unix_ms) {
            self.total += 1;
            return;
        }
        let status = status(node, found);
        let position = status.position();
        if after.is_none_or(|after| position > *after) {
            let is_new = self.found.insert(position, status).is_none();
            self.total += u64::from(is_new);
            if self.found.len() > limit {
                self.found.pop_last();
            }
        }
    }

    fn into_page(self, is_partial: bool) -> StuckPage {
        // A message whose row cannot be read may need any build.
        let lacks_method = |it: &StuckStatus| it.kind == StuckKind::Message && it.method.is_none();
        let is_partial = is_partial || self.found.values().any(lacks_method);
        let mut bytes = 0;
        let fits = |status: &StuckStatus| {
            bytes += status.size_bytes();
            bytes <= LISTED_BYTES_MAX
        };
        StuckPage {
            stuck: self.found.into_values().take_while(fits).collect(),
            total: self.total,
            is_partial,
        }
    }
}

/// Messages and reminders that an engine keeps retrying, and dead letters from outside. Also returns whether
/// the list is complete.
fn refused(engine: &Engine, query: &StuckQuery) -> (Vec<Found>, bool) {
    // A new leader knows such work only after it has read its rows.
    let is_wanted =
        [StuckKind::Message, StuckKind::Reminder, StuckKind::Letter].map(|kind| wants(query, kind));
    let mut is_all = !is_wanted.contains(&true) || engine.outputs().all(Outputs::is_read);
    let mut found = Vec::new();
    let mut take = |matching: &mut dyn Iterator<Item = Found>| {
        found.extend((&mut *matching).take(SCANNED_MAX));
        is_all &= matching.next().is_none();
    };
    let fits = |found: &Found| found.fits(query);
    for (messages, reminders) in engine.outputs().map(Outputs::refused) {
        if wants(query, StuckKind::Message) {
            take(&mut messages.map(Found::Message).filter(fits));
        } else if !wants(query, StuckKind::Reminder) {
            break;
        }
        let reminders = reminders.filter(|refused| match refused.reminder.is_from_outside() {
            true => wants(query, StuckKind::Message),
            false => wants(query, StuckKind::Reminder),
        });
        take(&mut reminders.map(Found::Reminder).filter(fits));
    }
    if wants(query, StuckKind::Letter) {
        let letters = engine.outputs().flat_map(Outputs::letters_from_outside);
        found.extend(letters.map(Found::Letter).filter(fits));
    }
    (found, is_all)
}

/// Actors that could not be loaded, in the shards that a node leads. Actors of other shards are omitted,
/// because their new leader may be able to load them.
fn unreadable_of_led(node: &Node) -> Vec<Found> {
    let led = node.cluster.tokens_led(&node.machines.shards_here());
    let is_led = |token: Token| led.iter().any(|(first, last)| (*first..=*last).contains(&token));
    let unreadable = node.dead_letters.unreadable().into_iter();
    let of_led = unreadable.filter(|(actor, _)| is_led(actor.token()));
    of_led.map(|(actor, unreadable)| Found::Unreadable(actor, unreadable)).collect()
}

/// Reads a page of rows, starting at a key.
type ReadPage<T> = fn(&dyn Reads, (Token, Token), Option<&[u8]>) -> Result<RowPage<T>, ShardStateError>;

/// Reads all rows of one table, of all shards that a node leads. Other tasks can run between two pages. Returns false
/// if the time limit ended the scan, or if rows could not be read.
async fn each_row<T>(
    node: &Node,
    table: Table,
    until: Instant,
    read: ReadPage<T>,
    mut handle: impl FnMut(T),
) -> bool {
    let (newest, mut is_whole) = (NewestRows::of(node, table), true);
    for tokens in node.cluster.tokens_led(&node.machines.shards_here()) {
        let mut from: Option<Vec<u8>> = None;
        loop {
            match read(&newest, tokens, from.as_deref()) {
                Ok((rows, next)) => {
                    rows.into_iter().for_each(&mut handle);
                    from = next;
                }
                Err(error) => {
                    tracing::warn!(%error, "the rows of stuck work cannot be read");
                    (from, is_whole) = (None, false);
                }
            }
            if from.is_none() {
                break;
            }
            if node.environment.clock.now() >= until {
                return false;
            }
            yield_once().await;
        }
    }
    is_whole
}

fn since(node: &Node, found: &Found) -> u64 {
    match found {
        Found::Paused(_, row) | Found::PausedType(_, _, row) => row.time_unix_ms,
        Found::Letter(letter) => letter.row.time_unix_ms,
        Found::Message(message) => node.ticker.unix_ms_of(message.since),
        Found::Reminder(refused) => refused.reminder.row.due_unix_ms,
        Found::Unreadable(_, unreadable) => unreadable.since_unix_ms,
    }
}

fn status(node: &Node, found: Found) -> StuckStatus {
    let since_unix_ms = since(node, &found);
    let status = |kind, actor: &ActorAddress, failure: Failure| StuckStatus {
        kind,
        actor: actor.to_string(),
        sender: None,
        sequence: None,
        reminder: None,
        method: None,
        code: failure.code.as_str().to_owned(),
        detail: failure.detail,
        since_unix_ms,
        behind: 0,
        node: node.info.name.clone(),
    };
    match found {
        Found::Paused(actor, row) => {
            status(StuckKind::Paused, &actor, Failure::new(FailureCode::Paused, row.reason))
        }
        Found::PausedType(marker, method, row) => StuckStatus {
            actor: marker.actor_type().to_owned(),
            method,
            ..status(StuckKind::Paused, &marker, Failure::new(FailureCode::Paused, row.reason))
        },
        Found::Unreadable(actor, unreadable) => status(StuckKind::Unreadable, &actor, unreadable.failure),
        Found::Letter(StoredDeadLetter { receiver, sender, sequence, row }) => StuckStatus {
            sender: Some(admin::sender_text(sender.as_ref())),
            sequence: Some(sequence),
            reminder: row.reminder,
            method: Some(row.method),
            ..status(StuckKind::Letter, &receiver, row.failure)
        },
        Found::Message(message) => {
            let method = method_of(node, &message);
            let failure = failure_of(&message).clone();
            let WaitingMessage { pair, sequence, behind, .. } = message;
            StuckStatus {
                sender: Some(pair.sender.to_string()),
                sequence: Some(sequence),
                method,
                behind,
                ..status(StuckKind::Message, &pair.receiver, failure)
            }
        }
        Found::Reminder(RefusedReminder { reminder, failure }) if reminder.is_from_outside() => StuckStatus {
            sender: Some(admin::sender_text(None)),
            sequence: reminder.outside_number(),
            method: Some(reminder.row.method.clone()),
            ..status(StuckKind::Message, &reminder.actor, failure)
        },
        Found::Reminder(RefusedReminder { reminder, failure }) => StuckStatus {
            reminder: Some(reminder.name.to_string()),
            method: Some(reminder.row.method.clone()),
            ..status(StuckKind::Reminder, &reminder.actor, failure)
        },
    }
}

fn failure_of(message: &WaitingMessage) -> &Failure {
    message.failure.as_ref().expect("every listed message has failed")
}

/// The method that a message calls. It is read from the disk; `None` if the message was acknowledged and is
/// no longer stored, or cannot be read.
fn method_of(node: &Node, message: &WaitingMessage) -> Option<String> {
    let (sender, receiver) = (ActorKey::of(&message.pair.sender), ActorKey::of(&message.pair.receiver));
    let read = |reads: &dyn Reads| {
        let limits = &node.options.limits.shard.read;
        let rows = pending_of_pair(&sender, &receiver, message.sequence, 1, reads, limits).ok()?;
        rows.first().filter(|row| row.sequence == message.sequence).map(|row| row.method.to_string())
    };
    // A new message may not be in the tables yet.
    read(&*node.environment.disk).or_else(|| read(&NewestRows::of(node, disk_tables::OUTBOX)))
}

impl Found {
    /// Whether the type of the actor and the code of the failure match a query.
    fn fits(&self, query: &StuckQuery) -> bool {
        query.actor_type.as_ref().is_none_or(|wanted| wanted == self.actor().actor_type())
            && query.code.as_ref().is_none_or(|wanted| wanted == self.code().as_str())
    }

    fn code(&self) -> FailureCode {
        match self {
            Self::Paused(..) | Self::PausedType(..) => FailureCode::Paused,
            Self::Letter(letter) => letter.row.failure.code,
            Self::Message(message) => failure_of(message).code,
            Self::Reminder(refused) => refused.failure.code,
            Self::Unreadable(_, unreadable) => unreadable.failure.code,
        }
    }

    /// The method to run, if there is one.
    fn method(&self, node: &Node) -> Option<Cow<'_, str>> {
        match self {
            Self::Paused(..) | Self::Unreadable(..) => None,
            Self::PausedType(_, method, _) => method.as_deref().map(Cow::Borrowed),
            Self::Letter(letter) => Some((&*letter.row.method).into()),
            Self::Message(message) => method_of(node, message).map(Cow::Owned),
            Self::Reminder(refused) => Some((&*refused.reminder.row.method).into()),
        }
    }

    /// The actor that is paused, cannot be loaded, or does not run the message or reminder.
    fn actor(&self) -> &ActorAddress {
        match self {
            Self::Paused(actor, _) | Self::PausedType(actor, ..) | Self::Unreadable(actor, _) => actor,
            Self::Letter(letter) => &letter.receiver,
            Self::Message(message) => &message.pair.receiver,
            Self::Reminder(refused) => &refused.reminder.actor,
        }
    }
}
