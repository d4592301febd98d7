//! `actor migrate`: stores the states of all actors of a type again, in the format of the type's newest
//! version.
//!
//! The command lists the stored actors with the version of each state, and migrates each actor whose state
//! has an older version. It stores no progress. If it is interrupted, the user runs it again, and it finds
//! the actors that remain.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use gritmesh_core::BuildState;
use gritmesh_runtime::ActorAddress;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Deserialize;
use serde_json::json;

use super::stored::{self, StoredList};
use crate::cli::arguments::MigrateArguments;
use crate::cli::output::{CommandError, Output};
use crate::cli::quantities::grouped;
use crate::cli::requests::{actor_path, read};
use crate::cli::stuck::{each, not_all, note_missing};
use crate::http_client::{ApiError, HttpClient};

/// Number of actors per request for the list. A node returns at most this many.
const PAGE_ACTORS: usize = 10_000;

/// The minimum time between two lines of progress, if standard error is not a terminal.
const LOG_PERIOD: Duration = Duration::from_secs(10);

/// The results of the command `actor migrate`: the numbers of migrated states, the failures, and the nodes
/// that did not answer.
#[derive(Default)]
struct Summary {
    /// The newest version of the type.
    version: u32,
    /// The number of states with an older version.
    outdated: u64,
    /// The number of actors that have stored no plain fields, and therefore no version. Only a migration request shows
    /// whether their collections contain values of older versions.
    unversioned: u64,
    /// The number of states with a version that no node's build has.
    newer: u64,
    migrated: AtomicU64,
    current: AtomicU64,
    failed: Vec<(String, ApiError)>,
    /// The nodes that did not answer. The list lacks the actors of the shards that they lead.
    unreachable: BTreeSet<String>,
    /// The number of shards without a leader. The list lacks their actors, too.
    shards_without_leader: u64,
}

/// What the command needs to know about a deployed build.
#[derive(Deserialize)]
struct ListedBuild {
    state: BuildState,
    types: Vec<String>,
}

pub(super) fn run(arguments: &MigrateArguments, output: &Output) -> Result<(), CommandError> {
    let client = arguments.connection.client()?;
    let mut summary = Summary::default();
    if let Err(stopped) = migrate_all(&client, arguments, &mut summary, output) {
        output.note(&format!("stopped: {}", summary.text(arguments.dry_run)));
        return Err(stopped.into());
    }
    let unreachable: Vec<String> = summary.unreachable.iter().cloned().collect();
    note_missing(&unreachable, summary.shards_without_leader, output);
    let (migrated, current) =
        (summary.migrated.load(Ordering::Relaxed), summary.current.load(Ordering::Relaxed));
    if !summary.failed.is_empty() {
        output.note(&summary.text(arguments.dry_run));
        return Err(not_all(&summary.failed, usize::try_from(migrated).unwrap_or(usize::MAX), output).into());
    }
    if !unreachable.is_empty() || summary.shards_without_leader > 0 {
        let detail = format!("{}, but some actors are missing in the list", summary.text(arguments.dry_run));
        return Err(ApiError::retryable("not_all", detail).into());
    }
    match output.is_json() {
        true => output.json(&json!({
            "type": arguments.actor_type,
            "version": summary.version,
            "outdated": summary.outdated,
            "unversioned": summary.unversioned,
            "newer": summary.newer,
            "migrated": migrated,
            "current": current,
        })),
        false => output.line(&summary.text(arguments.dry_run)),
    }
    let builds = read::<Vec<ListedBuild>>(&client, "/v1/deployments").ok().map(|(_, builds)| builds);
    if may_be_deployed(&arguments.actor_type, builds.as_deref()) {
        output.note(
            "this command does not convert the values in the collections of a WebAssembly type: keep their \
             `#[migrate]` functions",
        );
    }
    Ok(())
}

/// Whether a WebAssembly build may run the type. `builds` is `None` if the node could not list them.
fn may_be_deployed(actor_type: &str, builds: Option<&[ListedBuild]>) -> bool {
    let runs =
        |build: &ListedBuild| build.state.is_running() && build.types.iter().any(|it| it == actor_type);
    builds.is_none_or(|builds| builds.iter().any(runs))
}

/// Migrates all stored actors, page by page. With `--dry-run`, only counts them.
fn migrate_all(
    client: &HttpClient,
    arguments: &MigrateArguments,
    summary: &mut Summary,
    output: &Output,
) -> Result<(), ApiError> {
    let form = "{bar:40} {pos} of {len} actors, {elapsed}";
    let style = ProgressStyle::with_template(form).expect("the form of the bar is valid");
    let bar = ProgressBar::new(0).with_style(style);
    let mut last_line = Instant::now();
    let mut after: Option<String> = None;
    loop {
        // The answer includes the state versions only if the request has an expression. The expression `true`
        // matches every actor.
        let parameters = [
            ("type", Some(arguments.actor_type.as_str())),
            ("tenant", arguments.tenant.as_deref()),
            ("where", Some("true")),
            ("after", after.as_deref()),
        ];
        let mut page = stored::page(client, PAGE_ACTORS, parameters)?;
        let (all, next) = (page.actors.len(), page.next.take());
        let outdated = summary.add(page, &arguments.actor_type)?;
        bar.inc_length(all as u64);
        bar.inc((all - outdated.len()) as u64);
        if !arguments.dry_run {
            let (version, migrated, current) = (summary.version, &summary.migrated, &summary.current);
            let send = |client: &HttpClient, actor: &ActorAddress, _: &()| {
                migrate(client, actor, version).map(|has_changed| {
                    let counter = if has_changed { migrated } else { current };
                    counter.fetch_add(1, Ordering::Relaxed);
                })
            };
            let failed = each(client, outdated, &bar, &send);
            summary.failed.extend(failed);
        }
        if bar.is_hidden() && last_line.elapsed() >= LOG_PERIOD {
            output.note(&summary.text(arguments.dry_run));
            last_line = Instant::now();
        }
        after = next;
        if after.is_none() {
            bar.finish_and_clear();
            return Ok(());
        }
    }
}

/// Migrates one actor. Returns false if its state already had the newest version.
fn migrate(client: &HttpClient, actor: &ActorAddress, version: u32) -> Result<bool, ApiError> {
    let mut has_changed = false;
    loop {
        let answer = client.post(&actor_path(actor, "migrate"), &json!({}))?;
        let stored = answer["version"].as_u64().unwrap_or_default();
        let migrated = answer["migrated"] == true;
        has_changed |= migrated;
        if stored >= u64::from(version) {
            return Ok(has_changed);
        }
        if migrated {
            // The actor's collections contain more values of older versions, so the request is repeated.
            continue;
        }
        let detail = format!(
            "the node that leads it has a build with version {stored} of the type, not {version}: repeat the command \
             when all nodes have the new build"
        );
        return Err(ApiError::retryable("not_delivered", detail));
    }
}

impl Summary {
    /// Counts the actors on a page. Returns those whose state has an older version.
    fn add(&mut self, page: StoredList, actor_type: &str) -> Result<Vec<(String, ())>, ApiError> {
        let version = page.type_version.ok_or_else(|| {
            let detail = format!("no node that answered hosts a durable actor type `{actor_type}`");
            ApiError::new("unknown_type", detail)
        })?;
        self.version = self.version.max(version);
        self.unreachable.extend(page.unreachable);
        self.shards_without_leader = self.shards_without_leader.max(page.shards_without_leader);
        let mut outdated = Vec::new();
        for found in page.actors {
            match (found.version, found.skipped) {
                (_, Some(reason)) => {
                    self.failed.push((found.actor, ApiError::new("activation_failed", reason)));
                }
                // An actor that has stored only collections has no version, but the collections may contain values of
                // older versions.
                (None, None) if self.version > 0 => {
                    self.unversioned += 1;
                    outdated.push((found.actor, ()));
                }
                (Some(version), None) if version < self.version => {
                    self.outdated += 1;
                    outdated.push((found.actor, ()));
                }
                (Some(version), None) if version > self.version => self.newer += 1,
                _ => *self.current.get_mut() += 1,
            }
        }
        Ok(outdated)
    }

    fn text(&self, dry_run: bool) -> String {
        let (version, current) = (self.version, grouped(self.current.load(Ordering::Relaxed)));
        let mut text = match dry_run {
            true => format!("{} to migrate to version {version}, {current} current", grouped(self.outdated)),
            false => {
                let migrated = grouped(self.migrated.load(Ordering::Relaxed));
                let failed = grouped(self.failed.len() as u64);
                format!(
                    "{migrated} migrated to version {version}, {current} already current, {failed} failed"
                )
            }
        };
        if dry_run && self.unversioned > 0 {
            let unversioned = grouped(self.unversioned);
            text.push_str(&format!(
                ", {unversioned} without a stored version, whose collections will be checked"
            ));
        }
        if self.newer > 0 {
            text.push_str(&format!(", {} with a newer version", grouped(self.newer)));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(versions: &[Option<u32>], type_version: Option<u32>) -> StoredList {
        let actors = versions.iter().enumerate().map(|(number, version)| {
            json!({ "actor": format!("order/{number}"), "steps": 1, "node": "a", "version": version })
        });
        let actors: Vec<_> = actors.collect();
        let page = json!({ "actors": actors, "next": null, "type_version": type_version, "unreachable": [] });
        serde_json::from_value(page).unwrap()
    }

    #[test]
    fn only_states_of_older_versions_are_migrated() {
        let mut summary = Summary::default();
        let outdated =
            summary.add(page(&[Some(2), Some(0), None, Some(1), Some(3)], Some(2)), "order").unwrap();
        let actors: Vec<&str> = outdated.iter().map(|(actor, ())| actor.as_str()).collect();
        assert_eq!(actors, ["order/1", "order/2", "order/3"]);
        let counts = "2 to migrate to version 2, 1 current, 1 without a stored version, whose collections will be \
                      checked, 1 with a newer version";
        assert_eq!(summary.text(true), counts);
        assert_eq!(summary.add(page(&[], None), "order").unwrap_err().code(), "unknown_type");
    }

    #[test]
    fn only_a_type_that_may_be_deployed_gets_the_note_about_values() {
        let builds = json!([
            { "build_id": "shop-2", "state": "current", "types": ["cart"] },
            { "build_id": "shop-1", "state": "drained", "types": ["cart", "order"] },
        ]);
        let builds: Vec<ListedBuild> = serde_json::from_value(builds).unwrap();
        assert!(may_be_deployed("cart", Some(&builds[..])));
        assert!(!may_be_deployed("order", Some(&builds[..])));
        assert!(may_be_deployed("order", None));
    }

    #[test]
    fn an_actor_that_cannot_be_examined_counts_as_failed() {
        let mut page = page(&[None], Some(1));
        page.actors[0].skipped = Some("its state cannot be read".to_owned());
        let mut summary = Summary::default();
        assert!(summary.add(page, "order").unwrap().is_empty());
        assert_eq!(summary.text(false), "0 migrated to version 1, 0 already current, 1 failed");
    }
}
