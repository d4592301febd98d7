//! Searches the states, reminders and stuck work of all shards, and tells whether the search has missed a shard.
//!
//! **Problem.** Each node searches the shards that it leads, and the nodes are asked one after the other. A shard is
//! missed if it has no leader, or if it moves to a node that was asked before. A build that is pruned or rolled back
//! after such a search strands the shard's actors.
//!
//! **Design.** Before and after the search, each node names the shards that it serves, with their terms. A node leads a
//! shard at most once in a term. So if both answers are equal, the node has led these shards during the whole search.
//! The search is complete if this holds for all nodes, and if they name every shard.
//!
//! **Deliberately absent.** Work that appears while the search runs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use futures::future::try_join_all;
use gritmesh_runtime::NodeId;

use super::report::{ServedShard, ask, members, served};
use crate::expression::Expression;
use crate::node::Node;
use crate::requests::NodeRequestError;
use crate::status::{ReminderQuery, ReminderStatus, StoredQuery, StuckQuery, StuckStatus};

/// Timeout for a node's answer about its work.
pub(super) const ANSWER_TIME: Duration = Duration::from_secs(5);

/// Why a search may have missed some work. No state has changed, and the search can be repeated.
#[derive(Debug, thiserror::Error)]
pub(super) enum SearchError {
    #[error(transparent)]
    Request(#[from] NodeRequestError),
    #[error("some shards have no leader")]
    Leaderless,
    #[error("some shards have changed their leader")]
    Moved,
    #[error("node {0} has not searched all of its shards")]
    Partial(String),
    #[error("node {0} has not written its newest steps to its tables yet")]
    Unwritten(String),
    #[error("node {0} has an earlier release of Gritmesh")]
    EarlierRelease(String),
}

/// A search of all shards. Whatever it finds exists. Nothing else exists only if [`Self::end`] succeeds.
pub(super) struct Search<'a> {
    node: &'a Node,
    leaders: Leaders,
}

/// The shards that each node serves. A node that serves none is omitted.
type Leaders = BTreeMap<NodeId, Vec<ServedShard>>;

impl<'a> Search<'a> {
    pub(super) async fn begin(node: &'a Node) -> Result<Self, SearchError> {
        Ok(Self { node, leaders: leaders(node).await? })
    }

    /// Checks that the search has covered every shard.
    pub(super) async fn end(self) -> Result<(), SearchError> {
        let shards: BTreeSet<u32> = self.leaders.values().flatten().map(|served| served.shard).collect();
        if shards.len() < self.node.shard_count() {
            return Err(SearchError::Leaderless);
        }
        match terms(&leaders(self.node).await?).eq(terms(&self.leaders)) {
            true => Ok(()),
            false => Err(SearchError::Moved),
        }
    }

    /// Counts the actors of a type whose state has one of these versions, or cannot be read. Stops at the end of the
    /// page in which the count reaches `enough`. Also returns the first of the actors.
    pub(super) async fn states(
        &self,
        actor_type: &str,
        versions: RangeInclusive<u32>,
        enough: u64,
    ) -> Result<(u64, Option<String>), SearchError> {
        let (node, mut count, mut first) = (self.node, 0, None);
        self.wait_for_tables().await?;
        let expression = format!("version >= {} && version <= {}", versions.start(), versions.end());
        let expression = Expression::parse(&expression).expect("the expression is valid");
        for (leader, served) in &self.leaders {
            let mut query = StoredQuery { actor_type: Some(actor_type.to_owned()), ..StoredQuery::default() };
            loop {
                let page = node.find_of(*leader, &query, &expression, self.page(), ANSWER_TIME).await?;
                count += page.actors.len() as u64;
                first = first.or_else(|| page.actors.into_iter().next().map(|found| found.actor));
                if count >= enough {
                    return Ok((count, first));
                }
                if (page.shards as usize) < served.len() {
                    return Err(self.partial(*leader));
                }
                query.after = page.scanned_to;
                if query.after.is_none() {
                    break;
                }
            }
        }
        Ok((count, first))
    }

    /// The first reminder of an actor type that matches.
    pub(super) async fn reminder(
        &self,
        actor_type: &str,
        matches: impl Fn(&ReminderStatus) -> bool,
    ) -> Result<Option<ReminderStatus>, SearchError> {
        for leader in self.leaders.keys() {
            let mut query = ReminderQuery { actor_type: Some(actor_type.to_owned()), ..Default::default() };
            loop {
                let page = self.node.reminders_of(*leader, &query, self.page(), ANSWER_TIME).await?;
                if let Some(found) = page.reminders.into_iter().find(&matches) {
                    return Ok(Some(found));
                }
                query.after = page.scanned_to;
                if query.after.is_none() {
                    break;
                }
            }
        }
        Ok(None)
    }

    /// The stuck work of an actor type that matches, from the first page that has any.
    pub(super) async fn stuck(
        &self,
        actor_type: &str,
        matches: impl Fn(&StuckStatus) -> bool,
    ) -> Result<Vec<StuckStatus>, SearchError> {
        for leader in self.leaders.keys() {
            let mut query = StuckQuery { actor_type: Some(actor_type.to_owned()), ..StuckQuery::default() };
            loop {
                let mut page = self.node.stuck_of(*leader, &query, self.page(), ANSWER_TIME).await?;
                query.after = page.next();
                page.stuck.retain(&matches);
                if !page.stuck.is_empty() {
                    return Ok(page.stuck);
                }
                if page.is_partial {
                    return Err(self.partial(*leader));
                }
                if query.after.is_none() {
                    break;
                }
            }
        }
        Ok(Vec::new())
    }

    /// Waits until the tables, which lag behind the log, contain the steps that were applied when the search began.
    async fn wait_for_tables(&self) -> Result<(), SearchError> {
        let (node, environment) = (self.node, &self.node.environment);
        environment.spawn.sleep_until(environment.clock.now() + node.options.tables_lag()).await;
        // A slow disk takes longer. A shard that has moved meanwhile fails the check at the end.
        for (leader, served) in leaders(node).await? {
            let before = self.leaders.get(&leader).map_or(&[][..], Vec::as_slice);
            let lags = |now: &ServedShard| {
                before.iter().any(|it| it.shard == now.shard && it.applied > now.persisted)
            };
            if served.iter().any(lags) {
                return Err(SearchError::Unwritten(node.cluster.name_of(leader)));
            }
        }
        Ok(())
    }

    fn page(&self) -> usize {
        self.node.options.limits.deployments.page
    }

    fn partial(&self, leader: NodeId) -> SearchError {
        SearchError::Partial(self.node.cluster.name_of(leader))
    }
}

/// Asks all live nodes which shards they serve.
async fn leaders(node: &Node) -> Result<Leaders, SearchError> {
    let (me, view) = (node.info.node_id, node.view());
    let others = members(&view).map(|(other, _)| *other).filter(|other| *other != me);
    let answers = others.map(|other| async move {
        let report = ask(node, other).await?;
        Ok::<_, SearchError>((other, report.served.ok_or(SearchError::EarlierRelease(report.node))?))
    });
    let mut leaders: Leaders = try_join_all(answers).await?.into_iter().collect();
    leaders.insert(me, served(node));
    leaders.retain(|_, served| !served.is_empty());
    Ok(leaders)
}

/// Each leader with a shard and its term.
fn terms(leaders: &Leaders) -> impl Iterator<Item = (NodeId, u32, u64)> + '_ {
    leaders.iter().flat_map(|(leader, served)| served.iter().map(|it| (*leader, it.shard, it.term)))
}
