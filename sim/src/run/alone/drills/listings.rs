//! Listings that are joined from the pages of all nodes show each match exactly once, wherever the nodes end their pages.

use std::fmt::Debug;
use std::sync::Arc;

use gritmesh_actor::KeptHistory;
use gritmesh_core::{
    ExcessPage, Expression, FoundPage, Node, NodeOptions, ReminderPage, ReminderQuery, StoredPage,
    StoredQuery, StuckKind, StuckPage, StuckQuery,
};
use gritmesh_runtime::ActorAddress;

use super::bounds::{choices, finish};
use super::worker::Worker;
use super::worker_cluster::{SECOND, WorkerCluster, address, ids};

/// A worker, and what it has done.
struct Stored {
    actor: ActorAddress,
    count: u64,
    reminders: u64,
}

impl Stored {
    const fn steps(&self) -> u64 {
        self.count + self.reminders
    }
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    // The number of steps that actors would keep without the dry run.
    let kept = if rng.chance(0.5) { 2 } else { 4 };
    let history = KeptHistory { steps: Some(kept), age: None };
    let shards = 3 + rng.below(4) as u32;
    let mut options = NodeOptions { shards, history, history_dry_run: true, ..NodeOptions::default() };
    if rng.chance(0.8) {
        // Many pages then end at a row that does not match.
        options.limits.shard.read.scanned_rows = 3 + rng.below(3) as usize;
    }
    let mut cluster = WorkerCluster::start(seed, rng, 3, options);
    let all: Vec<Stored> =
        (0..15 + cluster.rng.below(10)).map(|number| create(&mut cluster, number, kept)).collect();
    // The steps reach the tables, and rounds of the dry run see them.
    cluster.sim.advance(3 * SECOND);
    for round in 0..3 {
        let mut draw = |text: &str| (round > 0 && cluster.rng.chance(0.5)).then(|| text.to_owned());
        let query =
            StoredQuery { tenant: draw("other"), actor_type: draw("worker"), prefix: draw("a"), after: None };
        let of_tenant =
            |it: &&Stored| query.tenant.as_deref().is_none_or(|tenant| tenant == it.actor.tenant());
        let has_prefix = |it: &&Stored| query.prefix.is_none() || it.actor.id().starts_with('a');
        let matches: Vec<&Stored> = all.iter().filter(of_tenant).filter(has_prefix).collect();
        list_stored(&mut cluster, &query, &matches, shards);
        list_excess(&mut cluster, &query, &matches, kept);
        if round == 1 {
            search(&mut cluster, &query, &matches, shards);
        }
        let only = (round == 2).then(|| all[cluster.rng.below(all.len() as u64) as usize].actor.to_string());
        let is_meant = |it: &&Stored| only.as_ref().is_none_or(|only| *only == it.actor.to_string());
        let matches: Vec<&Stored> = all.iter().filter(of_tenant).filter(is_meant).collect();
        let (tenant, actor_type) = (query.tenant.clone(), query.actor_type.clone());
        list_reminders(
            &mut cluster,
            &ReminderQuery { tenant, actor_type, actor: only, after: None },
            &matches,
        );
    }
    list_stored(
        &mut cluster,
        &StoredQuery { actor_type: Some("porter".into()), ..StoredQuery::default() },
        &[],
        shards,
    );
    check_empty_pages(&mut cluster);
    // A deleted actor is neither listed nor searched.
    cluster.add("a-deleted");
    let node = cluster.any_node();
    cluster.succeed("a deletion", node.delete(&address("a-deleted")));
    cluster.sim.advance(SECOND);
    let query = StoredQuery { prefix: Some("a-".into()), ..StoredQuery::default() };
    list_stored(&mut cluster, &query, &[], shards);
    search(&mut cluster, &query, &[], shards);
    list_stuck(&mut cluster);
    finish(&cluster.sim)
}

fn create(cluster: &mut WorkerCluster, number: u64, kept: u64) -> Stored {
    let tenant = if cluster.rng.chance(0.5) { "default" } else { "other" };
    let id = if cluster.rng.chance(0.5) { format!("a{number}") } else { format!("ba{number}") };
    let worker = cluster.any_node().tenant(tenant).actor::<Worker>(&id);
    let (count, reminders) = (1 + cluster.rng.below(kept + 1), cluster.rng.below(3));
    for _ in 0..count {
        cluster.succeed("a call of `add`", async { worker.add(0).await });
    }
    for name in 0..reminders {
        cluster.succeed("a new reminder", async { worker.add_later(name.to_string(), 3_600_000).await });
    }
    Stored { actor: worker.address().clone(), count, reminders }
}

/// Gets a page from each node. The nodes have different limits, like nodes that run out of time at different places.
fn pages<P>(
    cluster: &mut WorkerCluster,
    mut page: impl FnMut(&mut WorkerCluster, Arc<Node>, usize) -> P,
) -> Vec<P> {
    let mut pages = Vec::new();
    for number in cluster.running() {
        let (node, limit) = (cluster.node(number), 1 + cluster.rng.below(5) as usize);
        pages.push(page(cluster, node, limit));
    }
    pages
}

/// Repeats the first page, as if its shards had moved to a node that was asked later.
fn with_repeat<P: Clone>(mut pages: Vec<P>) -> Vec<P> {
    pages.extend_from_within(..1);
    pages
}

/// Reads a listing to its end, and compares it with `expected`. `page` gets a position and a limit.
fn compare<T: Ord + Debug, P>(
    cluster: &mut WorkerCluster,
    (what, mut expected): (String, Vec<T>),
    mut page: impl FnMut(&mut WorkerCluster, Option<P>, usize) -> (Vec<T>, Option<P>),
) {
    let (mut found, mut after) = (Vec::new(), None);
    for _ in 0..200 {
        let limit = 2 + cluster.rng.below(12) as usize;
        let (entries, next) = page(cluster, after, limit);
        assert!(entries.len() <= limit, "{what}: a page has more than {limit} entries");
        found.extend(entries);
        if next.is_none() {
            found.sort();
            expected.sort();
            return assert_eq!(found, expected, "{what}");
        }
        after = next;
    }
    panic!("{what} has no last page");
}

fn list_stored(cluster: &mut WorkerCluster, query: &StoredQuery, matches: &[&Stored], shards: u32) {
    let expected: Vec<_> = matches.iter().map(|it| (it.actor.to_string(), it.steps())).collect();
    let asker = cluster.any_node();
    compare(
        cluster,
        (format!("the stored actors of {query:?}"), expected),
        |cluster, after: Option<String>, limit| {
            let query = StoredQuery { after, ..query.clone() };
            let pages = pages(cluster, |cluster, node, limit| {
                cluster.succeed("a page", asker.stored_of(node.info().node_id, &query, limit, 5 * SECOND))
            });
            let page = StoredPage::joined(pages, limit);
            assert_eq!(page.shards, shards, "the shards that a page covers");
            (page.actors.into_iter().map(|it| (it.actor, it.steps)).collect(), page.scanned_to)
        },
    );
}

/// A cut is due only if a history exceeds its limit by more than a quarter. Then all steps above the limit go.
fn list_excess(cluster: &mut WorkerCluster, query: &StoredQuery, matches: &[&Stored], kept: u64) {
    let long = matches.iter().filter(|it| 4 * it.steps() > 5 * kept);
    let expected: Vec<_> = long.map(|it| (it.actor.to_string(), it.steps() - kept)).collect();
    let asker = cluster.any_node();
    compare(
        cluster,
        (format!("the excess steps of {query:?}"), expected),
        |cluster, after: Option<String>, limit| {
            let query = StoredQuery { after, ..query.clone() };
            let pages = pages(cluster, |cluster, node, limit| {
                cluster.succeed("a page", asker.excess_of(node.info().node_id, &query, limit, 5 * SECOND))
            });
            let page = ExcessPage::joined(with_repeat(pages), limit);
            (page.actors.into_iter().map(|it| (it.actor, it.steps)).collect(), page.scanned_to)
        },
    );
}

fn search(cluster: &mut WorkerCluster, query: &StoredQuery, matches: &[&Stored], shards: u32) {
    let expression = Expression::parse("state.count > 1").expect("the expression is valid");
    let found = matches.iter().filter(|it| it.count > 1);
    let expected: Vec<(String, Option<String>)> = found.map(|it| (it.actor.to_string(), None)).collect();
    compare(
        cluster,
        (format!("the search in {query:?}"), expected),
        |cluster, after: Option<String>, limit| {
            let query = StoredQuery { after, ..query.clone() };
            let pages = pages(cluster, |cluster, node, limit| {
                cluster.wait("a page", node.find(&query, &expression, limit))
            });
            let evaluated: u64 = pages.iter().map(|page| page.evaluated).sum();
            let page = FoundPage::joined(pages, limit);
            let version = query.actor_type.as_ref().map(|_| 0);
            assert_eq!((page.evaluated, page.shards, page.type_version), (evaluated, shards, version));
            (page.actors.into_iter().map(|it| (it.actor, it.skipped)).collect(), page.scanned_to)
        },
    );
}

fn list_reminders(cluster: &mut WorkerCluster, query: &ReminderQuery, matches: &[&Stored]) {
    let mut expected = Vec::new();
    for it in matches {
        expected.extend((0..it.reminders).map(|name| (it.actor.to_string(), name.to_string())));
    }
    let asker = cluster.any_node();
    compare(cluster, (format!("the reminders of {query:?}"), expected), |cluster, after, limit| {
        let query = ReminderQuery { after, ..query.clone() };
        let pages = pages(cluster, |cluster, node, limit| {
            cluster.succeed("a page", asker.reminders_of(node.info().node_id, &query, limit, 5 * SECOND))
        });
        let page = ReminderPage::joined(with_repeat(pages), limit);
        (page.reminders.into_iter().map(|it| (it.actor, it.name)).collect(), page.scanned_to)
    });
}

/// A page that is not full ends at the same row with any filter, even if it has no match.
fn check_empty_pages(cluster: &mut WorkerCluster) {
    for number in cluster.running() {
        let node = cluster.node(number);
        let id = node.info().node_id;
        let [all, none] = [None, Some("porter".to_owned())].map(|actor_type| {
            let query = ReminderQuery { actor_type: actor_type.clone(), ..ReminderQuery::default() };
            let reminders = cluster.succeed("a page", node.reminders_of(id, &query, 100, 5 * SECOND));
            let query = StoredQuery { actor_type, ..StoredQuery::default() };
            let stored = cluster.succeed("a page", node.stored_of(id, &query, 100, 5 * SECOND));
            (reminders.scanned_to, stored.scanned_to)
        });
        assert_eq!(none, all, "the ends of the pages of n{number} without a match");
    }
}

/// Paused actors are listed page by page. The messages that wait for them are found by each filter.
fn list_stuck(cluster: &mut WorkerCluster) {
    let paused = ids("paused", 5 + cluster.rng.below(6));
    for id in &paused {
        cluster.set_paused(id, true);
    }
    let asker = cluster.any_node();
    let page = |cluster: &mut WorkerCluster, query: &StuckQuery, limit: usize| {
        let pages = pages(cluster, |cluster, node, limit| {
            cluster.succeed("a page", asker.stuck_of(node.info().node_id, query, limit, 5 * SECOND))
        });
        StuckPage::joined(pages, limit)
    };
    let expected: Vec<String> = paused.iter().map(|id| address(id).to_string()).collect();
    compare(cluster, ("the paused actors".to_owned(), expected), |cluster, after, limit| {
        let query = StuckQuery { kind: Some(StuckKind::Paused), after, ..StuckQuery::default() };
        let found = page(cluster, &query, limit);
        let next = found.next();
        (found.stuck.into_iter().map(|it| it.actor).collect(), next)
    });
    let behind = cluster.rng.below(3);
    (0..=behind).for_each(|_| cluster.forward("sender", &paused[0]));
    let text = |text: &str| Some(text.to_owned());
    let all = StuckQuery { kind: Some(StuckKind::Message), ..StuckQuery::default() };
    let exact =
        StuckQuery { actor_type: text("worker"), method: text("add"), code: text("paused"), ..all.clone() };
    let expected = [(address(&paused[0]).to_string(), text("worker/sender"), behind)];
    cluster.eventually("a waiting message is listed", |cluster| {
        let found: Vec<_> =
            page(cluster, &exact, 9).stuck.into_iter().map(|it| (it.actor, it.sender, it.behind)).collect();
        if found == expected { Ok(()) } else { Err(found) }
    });
    for query in [
        StuckQuery { actor_type: text("porter"), ..all.clone() },
        StuckQuery { method: text("nap"), ..all.clone() },
        StuckQuery { code: text("panicked"), ..all.clone() },
        StuckQuery { until_unix_ms: Some(1), ..all },
    ] {
        assert_eq!(page(cluster, &query, 9).total, 0, "the matches of {query:?}");
    }
}
