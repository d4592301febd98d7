//! `deploy`: sends bundles of actor types to the cluster, and decides which build runs.

mod logs;
mod push;

use std::thread;
use std::time::{Duration, Instant};

use gritmesh_core::BuildState;
use indicatif::ProgressBar;
use serde::Deserialize;
use serde_json::{Value, json};

use super::arguments::{BuildArguments, ConnectionArguments, DeployVerb, PruneArguments};
use super::output::{CommandError, Output, cell};
use super::quantities::time;
use super::requests::{read, typed};
use super::upload::Retries;
use crate::http_client::{ApiError, HttpClient, percent_encode};

/// Timeout for a deployment decision, such as a rollback. Each decision is a step of the deployment actor.
const DECISION_TIME_MAX: Duration = Duration::from_secs(60);

/// How long to wait for nodes that load a build slowly.
const LOAD_TIME_MAX: Duration = Duration::from_secs(10 * 60);
/// The pause between two status requests while the nodes load a build.
const LOAD_PAUSE: Duration = Duration::from_millis(500);

/// How often the spinner of a running command moves.
const TICK: Duration = Duration::from_millis(100);

const BUILDS: &str = "/v1/deployments";

/// A build, as the node describes it.
#[derive(Debug, Deserialize)]
struct DescribedBuild {
    build_id: String,
    hash: String,
    state: BuildState,
    ramp_percent: u8,
    types: Vec<String>,
    activated_unix_ms: u64,
    detail: String,
}

pub(super) fn run(verb: &DeployVerb, output: &Output) -> Result<(), CommandError> {
    match verb {
        DeployVerb::Push(arguments) => push::run(arguments, output),
        DeployVerb::Ls(connection) => list(connection, output),
        DeployVerb::Describe(arguments) => describe(arguments, output),
        DeployVerb::Ramp(arguments) => {
            let path = build_path(&arguments.build.build, "/ramp");
            decide(&arguments.build.connection, &path, &json!({ "percent": arguments.percent }), output)
        }
        DeployVerb::Promote(arguments) => {
            let path = build_path(&arguments.build, "/promote");
            decide(&arguments.connection, &path, &json!({}), output)
        }
        DeployVerb::Rollback(arguments) => {
            let order = json!({ "name": arguments.name, "force": arguments.force });
            decide(&arguments.connection, "/v1/rollback", &order, output)
        }
        DeployVerb::Prune(arguments) => prune(arguments, output),
        DeployVerb::WhyNotPruned(arguments) => why_not_pruned(arguments, output),
        DeployVerb::Logs(arguments) => logs::run(arguments, output),
    }
}

fn build_path(build: &str, end: &str) -> String {
    format!("{BUILDS}/{}{end}", percent_encode(build))
}

fn list(connection: &ConnectionArguments, output: &Output) -> Result<(), CommandError> {
    let (value, builds) = read::<Vec<DescribedBuild>>(&connection.client()?, BUILDS)?;
    show(&value, &builds, output);
    Ok(())
}

/// Requests a deployment decision, waits until the nodes have loaded the affected build, and shows that build.
fn decide(
    connection: &ConnectionArguments,
    path: &str,
    order: &Value,
    output: &Output,
) -> Result<(), CommandError> {
    let client = connection.client_with_timeout(DECISION_TIME_MAX)?;
    let mut progress = LoadProgress::new(output);
    let decided = client.post(path, order).and_then(|value| {
        // The decision is made, so the error must not invite a retry: a second rollback would cancel the first, or go
        // further back.
        until_loaded(&client, value, &mut progress).map_err(|api_error| match api_error.is_retryable() {
            true => ApiError::new("unknown_outcome", format!("it was decided, but: {}", api_error.detail())),
            false => api_error,
        })
    });
    drop(progress);
    let hint = "the cluster may have done it; look at `deploy ls` before you retry";
    let value = decided.map_err(|api_error| hint_if_unknown(api_error.into(), hint))?;
    show(&value, &[typed(&value)?], output);
    Ok(())
}

/// Adds a hint to an error if the request may have taken effect despite the error.
fn hint_if_unknown(error: CommandError, hint: &str) -> CommandError {
    match error {
        CommandError::Refused(api_error, None) if api_error.code() == "unknown_outcome" => {
            CommandError::Refused(api_error, Some(hint.to_owned()))
        }
        other => other,
    }
}

/// Shows what a command waits for: a line for each change, and on a terminal also a spinner.
struct LoadProgress<'a> {
    spinner: ProgressBar,
    /// The progress line that was shown last.
    shown: String,
    output: &'a Output,
}

impl<'a> LoadProgress<'a> {
    fn new(output: &'a Output) -> Self {
        let spinner = ProgressBar::new_spinner();
        spinner.enable_steady_tick(TICK);
        Self { spinner, shown: String::new(), output }
    }

    const fn retries(&self) -> Retries<'_> {
        Retries { output: self.output, bar: &self.spinner }
    }

    fn show(&mut self, line: String) {
        if line != self.shown {
            self.spinner.suspend(|| self.output.note(&line));
            self.shown = line;
        }
    }
}

impl Drop for LoadProgress<'_> {
    fn drop(&mut self) {
        self.spinner.finish_and_clear();
    }
}

/// Waits until the nodes have loaded a build. Returns the node's last description of the build.
fn until_loaded(
    client: &HttpClient,
    mut value: Value,
    progress: &mut LoadProgress<'_>,
) -> Result<Value, ApiError> {
    let end = Instant::now() + LOAD_TIME_MAX;
    loop {
        let DescribedBuild { build_id, state, detail, .. } = typed(&value)?;
        match state {
            BuildState::Fetching | BuildState::Verifying => {}
            BuildState::Failed => return Err(ApiError::new("build_failed", detail)),
            // A condition can fail while the build loads. With a share of zero, the build has no detail.
            BuildState::Inactive if !detail.is_empty() => {
                let detail = format!("{build_id} is loaded, but runs no actors: {detail}");
                return Err(ApiError::new("deployment_refused", detail));
            }
            _ => return Ok(value),
        }
        if Instant::now() >= end {
            let detail = format!("the nodes still load {build_id}: {detail}");
            return Err(ApiError::retryable("not_loaded", detail));
        }
        let what = if detail.is_empty() { "the nodes load it" } else { detail.as_str() };
        progress.show(format!("{build_id} is {}: {what}", state.as_str()));
        thread::sleep(LOAD_PAUSE);
        value = progress.retries().run(|| client.get(&build_path(&build_id, ""))).map_err(|api_error| {
            // The nodes continue to load the build even if this command reaches none of them, or the deployment
            // actor is paused. So the outcome is unknown.
            if matches!(api_error.code(), "unreachable" | "paused") {
                let detail = format!("the nodes began to load {build_id}, but now: {}", api_error.detail());
                ApiError::new("unknown_outcome", detail)
            } else {
                api_error
            }
        })?;
    }
}

fn prune(arguments: &PruneArguments, output: &Output) -> Result<(), CommandError> {
    let client = arguments.connection.client_with_timeout(DECISION_TIME_MAX)?;
    let order = json!({ "build_id": arguments.build, "dry_run": arguments.dry_run });
    let value = client.post("/v1/prune", &order)?;
    let builds: Vec<DescribedBuild> = typed(&value)?;
    show(&value, &builds, output);
    if arguments.dry_run {
        output.note(&format!("{} builds would be removed", builds.len()));
    }
    Ok(())
}

fn show(value: &Value, builds: &[DescribedBuild], output: &Output) {
    if output.is_json() {
        return output.json(value);
    }
    let row = |build: &DescribedBuild| {
        let share = format!("{} %", if build.state.is_running() { build.ramp_percent } else { 0 });
        let (types, since) = (build.types.join(","), time(build.activated_unix_ms));
        [build.build_id.clone(), build.state.as_str().to_owned(), share, cell(&Value::from(types)), since]
    };
    output.table(["build", "state", "share", "types", "activated"], builds.iter().map(row).collect());
}

fn describe(arguments: &BuildArguments, output: &Output) -> Result<(), CommandError> {
    let path = build_path(&arguments.build, "");
    let (value, build) = read::<DescribedBuild>(&arguments.connection.client()?, &path)?;
    if output.is_json() {
        output.json(&value);
        return Ok(());
    }
    output.line(&format!(
        "build      {}\nhash       {}\nstate      {}\nshare      {} %\ntypes      {}\nactivated  {}\ndetail     {}",
        build.build_id,
        build.hash,
        build.state.as_str(),
        build.ramp_percent,
        cell(&Value::from(build.types.join(", "))),
        time(build.activated_unix_ms),
        cell(&Value::from(build.detail)),
    ));
    Ok(())
}

/// The answer of `/v1/deployments/{build_id}/why-not-pruned`.
#[derive(Debug, Deserialize)]
struct BuildReasons {
    reasons: Vec<String>,
}

fn why_not_pruned(arguments: &BuildArguments, output: &Output) -> Result<(), CommandError> {
    let path = build_path(&arguments.build, "/why-not-pruned");
    let (value, BuildReasons { reasons }) = read::<BuildReasons>(&arguments.connection.client()?, &path)?;
    if output.is_json() {
        output.json(&value);
        return Ok(());
    }
    reasons.iter().for_each(|reason| output.line(reason));
    if reasons.is_empty() {
        output.line(
            "nothing needs this build: it can be pruned; a rollback can load it again if a newer version replaced it",
        );
    }
    Ok(())
}
