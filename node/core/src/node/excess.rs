//! Counts the steps that would be cut from histories now, page by page; see [`stored`](super::stored) for the
//! order and the positions.

use std::time::Duration;

use super::stored::{FIXED_BYTES, Heads, fits, join};
use super::{Node, history_cuts};
use crate::admin::yield_once;
use crate::requests::{LISTED_BYTES_MAX, NodeRefusal};
use crate::status::{ExcessPage, ExcessStatus, StoredQuery};

/// The number of histories that are read before other tasks can run.
const READ_AT_ONCE: usize = 16;

/// The maximum time for one page. The node that asks waits a little longer.
const PAGE_TIME_MAX: Duration = Duration::from_secs(1);

/// Lists the actors whose histories would lose steps in a cut now, in the shards that a node leads. The page has at
/// most `limit` entries, and fits into one answer. Fails if a head or a history cannot be read, because an operator
/// would take the gap for steps that stay.
pub(super) async fn page(node: &Node, query: &StoredQuery, limit: usize) -> Result<ExcessPage, NodeRefusal> {
    let mut page = ExcessPage { actors: Vec::new(), scanned_to: None };
    let until = node.environment.clock.now() + PAGE_TIME_MAX;
    let scanned_max = node.options.limits.shard.read.scanned_rows;
    let (mut scanned, mut size) = (0, 0);
    let mut heads = Heads::after(node, query);
    let led = heads.shards;
    for (key, address, _) in &mut heads {
        scanned += 1;
        if fits(query, &address) {
            // A cut may delete steps during the first attempt.
            let excess = || history_cuts::excess(node, &key, &address);
            let (steps, bytes) = excess().or_else(|_| excess()).map_err(|error| {
                tracing::warn!(actor = %address, %error, "the history of an actor cannot be read");
                NodeRefusal::Malformed { detail: format!("the history of {address} cannot be read: {error}") }
            })?;
            if steps > 0 {
                let (actor, node) = (address.to_string(), node.info.name.clone());
                size += actor.len() + node.len() + FIXED_BYTES;
                page.actors.push(ExcessStatus { actor, steps, bytes, node });
            }
        }
        let is_full = page.actors.len() >= limit || size >= LISTED_BYTES_MAX;
        if is_full || scanned >= scanned_max || node.environment.clock.now() >= until {
            page.scanned_to = Some(address.to_string());
            break;
        }
        if scanned.is_multiple_of(READ_AT_ONCE) {
            yield_once().await;
        }
    }
    if heads.shards < led {
        return Err(NodeRefusal::Malformed { detail: "the heads of its actors cannot be read".to_owned() });
    }
    Ok(page)
}

impl ExcessPage {
    /// Joins the pages of several nodes into one with at most `limit` actors.
    pub fn joined(pages: Vec<Self>, limit: usize) -> Self {
        let pages = pages.into_iter().map(|page| (page.actors, page.scanned_to)).collect();
        let (actors, scanned_to) = join(pages, limit, |status: &ExcessStatus| &status.actor);
        Self { actors, scanned_to }
    }
}
