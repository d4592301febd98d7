//! Lists all durable actors that have a state, page by page.
//!
//! **Problem.** A cluster may have a million such actors, and no index by type.
//!
//! **Design.** Each node scans the heads of the shards that it leads, in the order of their tokens. After 10,000 heads
//! it stops, and reports the actor of the last head. The pages of several nodes are joined into one. The joined page
//! ends at the earliest actor at which any node has stopped, because all nodes have scanned at least that far.

use gritmesh_runtime::{ActorAddress, Reads, Token};
use gritmesh_shard::{ActorKey, HeadRow, is_deleted, stored_actors};

use super::Node;
use crate::requests::LISTED_BYTES_MAX;
use crate::status::{StoredPage, StoredQuery, StoredStatus};

/// The number of heads in one read.
const READ_AT_ONCE: usize = 500;

/// The size of one list entry without its texts.
pub(super) const FIXED_BYTES: usize = 48;

/// The stored actors of the shards that a node leads. The page has at most `limit` entries, and fewer if they
/// would be too large for one envelope.
pub(super) fn page(node: &Node, query: &StoredQuery, limit: usize) -> StoredPage {
    let mut page = StoredPage { actors: Vec::new(), scanned_to: None, shards: 0 };
    let (mut heads, mut scanned, mut bytes) = (Heads::after(node, query), 0, 0);
    for (_, address, head) in &mut heads {
        scanned += 1;
        if fits(query, &address) && !is_deleted(&head) {
            let node = node.info.name.clone();
            let status = StoredStatus { actor: address.to_string(), steps: head.number, node };
            bytes += status.actor.len() + status.node.len() + FIXED_BYTES;
            page.actors.push(status);
        }
        let is_full = page.actors.len() >= limit || bytes >= LISTED_BYTES_MAX;
        if is_full || scanned >= node.options.limits.shard.read.scanned_rows {
            page.scanned_to = Some(address.to_string());
            break;
        }
    }
    StoredPage { shards: heads.shards, ..page }
}

/// Iterates over the heads in the shards that a node leads. Yields each actor's key, address and head. Deleted actors
/// are included, because cuts and purges must find them.
pub(super) struct Heads<'a> {
    disk: &'a dyn Reads,
    /// The token ranges of the shards that still have heads to read, in reverse order.
    ranges: Vec<(Token, Token)>,
    /// The last actor that was read.
    after: Option<ActorKey>,
    read: std::vec::IntoIter<Head>,
    /// Whether the current shard may have more heads than were read.
    has_more: bool,
    /// The number of shards that the node leads, without those that could not be read.
    pub(super) shards: u32,
}

type Head = (ActorKey, ActorAddress, HeadRow);

impl<'a> Heads<'a> {
    /// Starts after the actor `query.after`, or at the first head if there is none.
    pub(super) fn after(node: &'a Node, query: &StoredQuery) -> Self {
        let after = query.after.as_ref().and_then(|after| after.parse::<ActorAddress>().ok());
        let after = after.map(|after| ActorKey::of(&after));
        let mut ranges = node.cluster.tokens_led(&node.machines.shards_here());
        let shards = u32::try_from(ranges.len()).expect("a cluster has few shards");
        ranges.retain(|(_, last)| after.as_ref().is_none_or(|after| after.token() <= *last));
        ranges.sort_unstable();
        ranges.reverse();
        let (disk, read) = (&*node.environment.disk, Vec::new().into_iter());
        Self { disk, ranges, after, read, has_more: true, shards }
    }
}

impl Iterator for Heads<'_> {
    type Item = Head;

    fn next(&mut self) -> Option<Head> {
        loop {
            if let Some(head) = self.read.next() {
                self.after = Some(head.0.clone());
                return Some(head);
            }
            if !self.has_more {
                self.ranges.pop();
            }
            let heads = stored_actors(self.disk, *self.ranges.last()?, self.after.as_ref(), READ_AT_ONCE);
            let heads = heads.unwrap_or_else(|error| {
                tracing::warn!(%error, "the heads of actors cannot be read");
                self.shards = self.shards.saturating_sub(1);
                Vec::new()
            });
            self.has_more = heads.len() == READ_AT_ONCE;
            self.read = heads.into_iter();
        }
    }
}

/// Whether an actor matches the query's tenant, type and id prefix.
pub(super) fn fits(query: &StoredQuery, actor: &ActorAddress) -> bool {
    let is = |wanted: &Option<String>, text: &str| wanted.as_ref().is_none_or(|wanted| wanted == text);
    is(&query.tenant, actor.tenant())
        && is(&query.actor_type, actor.actor_type())
        && query.prefix.as_ref().is_none_or(|prefix| actor.id().starts_with(prefix))
}

impl StoredPage {
    /// Joins the pages of several nodes into one with at most `limit` actors.
    pub fn joined(pages: Vec<Self>, limit: usize) -> Self {
        let shards = pages.iter().fold(0, |sum: u32, page| sum.saturating_add(page.shards));
        let pages = pages.into_iter().map(|page| (page.actors, page.scanned_to)).collect();
        let (actors, scanned_to) = join(pages, limit, |status: &StoredStatus| &status.actor);
        Self { actors, scanned_to, shards }
    }
}

/// Joins the lists of several nodes, each with the position up to which the node has scanned. `address`
/// returns the actor of an entry.
pub(super) fn join<T>(
    pages: Vec<(Vec<T>, Option<String>)>,
    limit: usize,
    address: fn(&T) -> &String,
) -> (Vec<T>, Option<String>) {
    let key = |actor: &String| actor.parse::<ActorAddress>().ok().map(|address| ActorKey::of(&address));
    // After this position, some node may have more actors.
    let mut scanned_to = pages.iter().filter_map(|(_, scanned_to)| scanned_to.clone()).min_by_key(key);
    let mut actors: Vec<T> = pages.into_iter().flat_map(|(actors, _)| actors).collect();
    actors.sort_by_cached_key(|status| key(address(status)));
    // If a shard's leader changed between the requests, two nodes may have reported the same actor.
    actors.dedup_by(|a, b| address(a) == address(b));
    if let Some(end) = scanned_to.as_ref().map(key) {
        actors.retain(|status| key(address(status)) <= end);
    }
    if actors.len() > limit {
        actors.truncate(limit);
        scanned_to = actors.last().map(|status| address(status).clone());
    }
    (actors, scanned_to)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Actors in the order of their tokens.
    fn actors() -> Vec<StoredStatus> {
        let status =
            |number: u64| StoredStatus { actor: format!("order/{number}"), steps: 1, node: "a".into() };
        let mut actors: Vec<StoredStatus> = (0..20).map(status).collect();
        actors.sort_by_key(|status| status.actor.parse::<ActorAddress>().unwrap().token());
        actors
    }

    #[test]
    fn a_joined_page_ends_where_the_first_node_has_stopped() {
        let all = actors();
        let page = |of: &[usize], scanned_to: Option<usize>| StoredPage {
            shards: 1,
            actors: of.iter().map(|at| all[*at].clone()).collect(),
            scanned_to: scanned_to.map(|at| all[at].actor.clone()),
        };
        let found = |pages, limit| {
            let StoredPage { actors, scanned_to, .. } = StoredPage::joined(pages, limit);
            let place = |actor: &String| all.iter().position(|status| status.actor == *actor).unwrap();
            let places: Vec<usize> = actors.iter().map(|status| place(&status.actor)).collect();
            (places, scanned_to.as_ref().map(place))
        };
        let whole = || page(&[0, 2, 9], None);
        assert_eq!(found(vec![whole(), page(&[1, 5], None)], 100), (vec![0, 1, 2, 5, 9], None));
        assert_eq!(found(vec![whole(), page(&[1, 5], Some(7))], 100), (vec![0, 1, 2, 5], Some(7)));
        assert_eq!(found(vec![whole(), page(&[1, 5], Some(7))], 2), (vec![0, 1], Some(1)));
        assert_eq!(found(vec![page(&[], Some(3)), page(&[8], None)], 100), (vec![], Some(3)));
        assert_eq!(
            found(vec![whole(), whole()], 100),
            (vec![0, 2, 9], None),
            "two nodes have reported the same actors"
        );
    }
}
