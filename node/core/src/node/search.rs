//! Finds stored actors by their state, page by page; [`stored`](super::stored) explains the order of the
//! actors, and where a page ends.
//!
//! **Problem.** Reading the states of a million actors takes minutes, and must not delay other work.
//!
//! **Design.** Each node evaluates the expression for the actors of the shards that it leads, so no state
//! leaves its node. Other tasks can run after every few actors. A page ends early if it takes too long.

use std::time::Duration;

use gritmesh_runtime::ActorAddress;
use gritmesh_shard::{ActorKey, ShardStateError, is_deleted, newest_state};

use super::Node;
use super::stored::{FIXED_BYTES, Heads, fits, join};
use crate::admin::yield_once;
use crate::expression::Expression;
use crate::requests::LISTED_BYTES_MAX;
use crate::status::{FoundPage, FoundStatus, StoredQuery};

/// The maximum number of actors that are evaluated for one page.
const EVALUATED_MAX: u64 = 2_000;

/// The number of actors that are evaluated before other tasks can run. Each of them is read from the disk.
const EVALUATED_AT_ONCE: u64 = 16;

/// The maximum time for one page. The node that asks waits a little longer.
const PAGE_TIME_MAX: Duration = Duration::from_secs(1);

/// The stored actors that match an expression, in the shards that a node leads. The page has at most `limit`
/// entries, and fits into one answer.
pub(super) async fn page(
    node: &Node,
    query: &StoredQuery,
    expression: &Expression,
    limit: usize,
) -> FoundPage {
    let type_version = type_version(node, query);
    let mut page = FoundPage { actors: Vec::new(), scanned_to: None, evaluated: 0, type_version, shards: 0 };
    let until = node.environment.clock.now() + PAGE_TIME_MAX;
    let scanned_max = node.options.limits.shard.read.scanned_rows;
    let (mut scanned, mut bytes) = (0, 0);
    let mut heads = Heads::after(node, query);
    for (key, address, head) in &mut heads {
        scanned += 1;
        if fits(query, &address) && !is_deleted(&head) {
            page.evaluated += 1;
            if let Some((version, skipped)) = evaluate(node, expression, &key, &address) {
                let (actor, node) = (address.to_string(), node.info.name.clone());
                bytes += actor.len() + node.len() + skipped.as_ref().map_or(0, String::len) + FIXED_BYTES;
                page.actors.push(FoundStatus { actor, steps: head.number, node, version, skipped });
            }
            if page.evaluated.is_multiple_of(EVALUATED_AT_ONCE) {
                yield_once().await;
            }
        }
        let is_full = page.actors.len() >= limit || bytes >= LISTED_BYTES_MAX;
        let is_over = scanned >= scanned_max || page.evaluated >= EVALUATED_MAX;
        if is_full || is_over || node.environment.clock.now() >= until {
            page.scanned_to = Some(address.to_string());
            break;
        }
    }
    page.shards = heads.shards;
    page
}

/// Evaluates the expression for one actor. Returns `None` if the actor does not match. Otherwise returns the version of
/// its state and, if the expression could not be evaluated, the reason.
fn evaluate(
    node: &Node,
    expression: &Expression,
    key: &ActorKey,
    address: &ActorAddress,
) -> Option<(Option<u32>, Option<String>)> {
    let (state, has_entries) = match newest_state(&*node.environment.disk, key) {
        Ok(newest) => newest,
        // The shard has just moved to another node.
        Err(ShardStateError::NotFound) => return None,
        Err(error) => return Some((None, Some(format!("its state cannot be read: {error}")))),
    };
    let version = state.as_deref().map(gritmesh_actor::stored_version);
    // Collections without plain fields count as version 0, and rollbacks must find them. The result still has no
    // version: only a migration shows whether their values are outdated.
    match expression.matches(address, version.or_else(|| has_entries.then_some(0)), state.as_deref()) {
        Ok(true) => Some((version, None)),
        Ok(false) => None,
        Err(reason) => Some((version, Some(reason))),
    }
}

/// The version that this node's build gives to the states of the requested type.
fn type_version(node: &Node, query: &StoredQuery) -> Option<u32> {
    let of_type = node.hosting.actor_type(query.actor_type.as_deref()?)?;
    of_type.info().durable.then(|| of_type.schema().version)
}

impl FoundPage {
    /// Joins the pages of several nodes into one with at most `limit` actors.
    pub fn joined(pages: Vec<Self>, limit: usize) -> Self {
        let evaluated = pages.iter().map(|page| page.evaluated).sum();
        let type_version = pages.iter().filter_map(|page| page.type_version).max();
        let shards = pages.iter().map(|page| page.shards).sum();
        let pages = pages.into_iter().map(|page| (page.actors, page.scanned_to)).collect();
        let (actors, scanned_to) = join(pages, limit, |status: &FoundStatus| &status.actor);
        Self { actors, scanned_to, evaluated, type_version, shards }
    }
}
