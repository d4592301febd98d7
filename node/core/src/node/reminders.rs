//! Lists the reminders of all durable actors, page by page.
//!
//! **Problem.** A cluster may have millions of reminders, and their leaders must still fire them on time.
//!
//! **Design.** Each node reads the rows of the shards that it leads, in the order of their keys. Other tasks can run
//! between two reads. After 10,000 rows, the node stops and reports the last one. The pages of several nodes are joined
//! into one. The joined page ends at the earliest row at which any node has stopped, because all nodes have read at
//! least that far.

use gritmesh_runtime::{ActorAddress, Token};
use gritmesh_shard::{ActorKey, PendingReminder, pending_reminders};

use super::Node;
use super::newest_rows::NewestRows;
use crate::admin::yield_once;
use crate::disk_tables;
use crate::requests::{LISTED_BYTES_MAX, NodeRefusal};
use crate::status::{ReminderPage, ReminderPosition, ReminderQuery, ReminderStatus};

/// The number of rows in one read.
const READ_AT_ONCE: usize = 500;

/// The size of one list entry without its texts.
const FIXED_BYTES: usize = 64;

/// The reminders that match a query, in the shards that a node leads. The page has at most `limit` entries, and
/// fewer if they would be too large for one envelope. Fails if a row cannot be read, because a page cannot report a gap.
pub(super) async fn page(
    node: &Node,
    query: &ReminderQuery,
    limit: usize,
) -> Result<ReminderPage, NodeRefusal> {
    let mut page = ReminderPage { reminders: Vec::new(), scanned_to: None };
    let after = query.after.as_ref().and_then(row_key);
    let (newest, limits) = (NewestRows::of(node, disk_tables::REMINDER), &node.options.limits.shard.read);
    let (mut scanned, mut bytes) = (0, 0);
    for tokens in ranges(node, query) {
        let after = after.as_deref().filter(|after| *after >= &tokens.0.0.to_be_bytes()[..]);
        // Appending a zero byte to a key gives the smallest key after it.
        let mut from = after.map(|after| [after, &[0]].concat());
        loop {
            let read = pending_reminders(&newest, tokens, from.as_deref(), READ_AT_ONCE, limits);
            let (reminders, next) = read.map_err(|error| {
                tracing::warn!(%error, "the reminders of a shard cannot be read");
                NodeRefusal::Malformed { detail: format!("its reminders cannot be read: {error}") }
            })?;
            for reminder in reminders {
                scanned += 1;
                if fits(query, &reminder) {
                    let status = status(node, &reminder);
                    bytes += status.actor.len() + status.name.len() + status.method.len() + FIXED_BYTES;
                    page.reminders.push(status);
                }
                let is_full = page.reminders.len() >= limit || bytes >= LISTED_BYTES_MAX;
                if is_full || scanned >= limits.scanned_rows {
                    page.scanned_to = Some(position(&reminder));
                    return Ok(page);
                }
            }
            if next.is_none() {
                break;
            }
            from = next;
            yield_once().await;
        }
    }
    Ok(page)
}

/// The tokens of the shards that a node leads and that may have matching reminders, in order.
fn ranges(node: &Node, query: &ReminderQuery) -> Vec<(Token, Token)> {
    let token = |actor: &String| actor.parse::<ActorAddress>().ok().map(|actor| actor.token());
    let first = query.after.as_ref().and_then(|after| token(&after.actor));
    let mut ranges = node.cluster.tokens_led(&node.machines.shards_here());
    if let Some(only) = query.actor.as_ref().and_then(token) {
        ranges.retain(|(first, last)| (*first..=*last).contains(&only));
        ranges.iter_mut().for_each(|range| *range = (only, only));
    }
    ranges.retain(|(_, last)| first.is_none_or(|first| first <= *last));
    ranges.sort_unstable();
    ranges
}

fn fits(query: &ReminderQuery, reminder: &PendingReminder) -> bool {
    let is = |wanted: &Option<String>, text: &str| wanted.as_ref().is_none_or(|wanted| wanted == text);
    let actor = &reminder.actor;
    // Messages from outside are stored like reminders, but do not belong in this list.
    !reminder.is_from_outside()
        && is(&query.tenant, actor.tenant())
        && is(&query.actor_type, actor.actor_type())
        && query
            .actor
            .as_ref()
            .is_none_or(|wanted| wanted.parse().is_ok_and(|wanted: ActorAddress| wanted == *actor))
}

fn status(node: &Node, reminder: &PendingReminder) -> ReminderStatus {
    ReminderStatus {
        actor: reminder.actor.to_string(),
        name: reminder.name.to_string(),
        method: reminder.row.method.clone(),
        due_unix_ms: reminder.earliest_unix_ms(),
        every_ms: reminder.row.every_ms,
        node: node.info.name.clone(),
    }
}

fn position(reminder: &PendingReminder) -> ReminderPosition {
    ReminderPosition { actor: reminder.actor.to_string(), name: reminder.name.to_string() }
}

/// The key of a reminder's row, which determines the order of the list.
fn row_key(position: &ReminderPosition) -> Option<Vec<u8>> {
    let actor = position.actor.parse::<ActorAddress>().ok()?;
    Some(ActorKey::of(&actor).with(position.name.as_bytes()))
}

impl ReminderStatus {
    fn position(&self) -> ReminderPosition {
        ReminderPosition { actor: self.actor.clone(), name: self.name.clone() }
    }
}

impl ReminderPage {
    /// Joins the pages of several nodes into one with at most `limit` reminders.
    pub fn joined(pages: Vec<Self>, limit: usize) -> Self {
        // After this position, some node may have more reminders.
        let ends = pages.iter().filter_map(|page| page.scanned_to.clone());
        let mut scanned_to = ends.min_by_key(row_key);
        let mut reminders: Vec<ReminderStatus> = pages.into_iter().flat_map(|page| page.reminders).collect();
        reminders.sort_by_cached_key(|status| row_key(&status.position()));
        // If a shard's leader changed between the requests, two nodes may have reported the same reminder.
        reminders.dedup_by(|a, b| a.position() == b.position());
        if let Some(end) = scanned_to.as_ref().map(row_key) {
            reminders.retain(|status| row_key(&status.position()) <= end);
        }
        if reminders.len() > limit {
            reminders.truncate(limit);
            scanned_to = reminders.last().map(ReminderStatus::position);
        }
        Self { reminders, scanned_to }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten actors with two reminders each, in the order of the list.
    fn reminders() -> Vec<ReminderStatus> {
        let status = |number: u64| ReminderStatus {
            actor: format!("order/{}", number / 2),
            name: format!("r{}", number % 2),
            method: "renew".into(),
            due_unix_ms: 5,
            every_ms: None,
            node: "a".into(),
        };
        let mut reminders: Vec<ReminderStatus> = (0..20).map(status).collect();
        reminders.sort_by_key(|status| {
            (status.actor.parse::<ActorAddress>().unwrap().token(), status.name.clone())
        });
        reminders
    }

    #[test]
    fn a_joined_page_ends_where_the_first_node_has_stopped() {
        let all = reminders();
        let page = |of: &[usize], scanned_to: Option<usize>| ReminderPage {
            reminders: of.iter().map(|at| all[*at].clone()).collect(),
            scanned_to: scanned_to.map(|at| all[at].position()),
        };
        let found = |pages, limit| {
            let ReminderPage { reminders, scanned_to } = ReminderPage::joined(pages, limit);
            let place =
                |wanted: &ReminderPosition| all.iter().position(|it| it.position() == *wanted).unwrap();
            let places: Vec<usize> = reminders.iter().map(|status| place(&status.position())).collect();
            (places, scanned_to.as_ref().map(place))
        };
        let whole = || page(&[0, 1, 9], None);
        assert_eq!(found(vec![whole(), page(&[2, 5], None)], 100), (vec![0, 1, 2, 5, 9], None));
        assert_eq!(found(vec![whole(), page(&[2, 5], Some(7))], 100), (vec![0, 1, 2, 5], Some(7)));
        assert_eq!(found(vec![whole(), page(&[2, 5], Some(7))], 2), (vec![0, 1], Some(1)));
        assert_eq!(found(vec![whole(), whole()], 100), (vec![0, 1, 9], None));
    }
}
