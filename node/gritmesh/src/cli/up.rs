//! `up`: runs one node until a signal stops it.

use std::pin::pin;
use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, interval};

use super::arguments::UpArguments;
use super::log::{self, Log};
use super::output::{CommandError, Output, one_line};
use super::process::{self, SignalAction, Signals, block_on};
use crate::builder::NodeBuilder;
use crate::config::Settings;
use crate::node::Node;

/// How often the log reports why a node is not ready yet.
const WAITING_LOG_PERIOD: Duration = Duration::from_secs(10);

/// The settings that can change while the node runs.
const RELOADED: [&str; 3] = ["log", "token", "secret"];

pub(super) fn run(
    arguments: &UpArguments,
    output: &Output,
    register: &dyn Fn(NodeBuilder) -> NodeBuilder,
) -> Result<(), CommandError> {
    let layers = arguments.layers();
    let ignored = layers.ignored().join(", ");
    let settings = layers.load()?;
    if arguments.dump_config {
        output.line(settings.to_toml().trim_end());
        return Ok(());
    }
    let log = log::start(&settings.log, settings.log_format);
    if !ignored.is_empty() {
        tracing::info!(
            variables = ignored,
            "ignoring variables that an orchestrator has set for a service; they are not settings"
        );
    }
    process::configure();
    let builder = register(NodeBuilder::new().settings(settings.clone()));
    block_on(serve(builder, output, Reloading { arguments, settings, log }))
}

async fn serve(
    builder: NodeBuilder,
    output: &Output,
    mut reloading: Reloading<'_>,
) -> Result<(), CommandError> {
    let mut signals = Signals::listen()?;
    let Some(node) = started(builder, &mut signals, &mut reloading).await? else { return Ok(()) };
    announce(&node, output);
    let mut ready = pin!(announce_ready(&node, output));
    loop {
        tokio::select! {
            biased;
            action = signals.next() => match action {
                SignalAction::Reload => reloading.reload(&node).await,
                SignalAction::Stop => break,
            },
            reason = node.fatal() => return Err(CommandError::Broken(reason)),
            () = &mut ready => {}
        }
    }
    output.note("stopping: redirecting clients, handing over shards, leaving the cluster; a second signal stops at once");
    signals.stop(std::slice::from_ref(&node)).await;
    Ok(())
}

/// Starts the node, unless a signal stops it first. A start can take long, for example if a host name does
/// not resolve or the database must be recovered.
async fn started(
    builder: NodeBuilder,
    signals: &mut Signals,
    reloading: &mut Reloading<'_>,
) -> Result<Option<Node>, CommandError> {
    let mut starting = pin!(builder.start());
    let mut reloads = false;
    let node = loop {
        tokio::select! {
            biased;
            action = signals.next() => match action {
                SignalAction::Reload => reloads = true,
                SignalAction::Stop => return Ok(None),
            },
            node = &mut starting => break node?,
        }
    };
    if reloads {
        reloading.reload(&node).await;
    }
    Ok(Some(node))
}

/// The command line and the settings in use, which a reload of the settings needs.
struct Reloading<'a> {
    arguments: &'a UpArguments,
    settings: Settings,
    log: Log,
}

impl Reloading<'_> {
    /// Reloads the settings and applies those that can change at run time. On any error, nothing changes.
    async fn reload(&mut self, node: &Node) {
        let refuse = |reason: String| {
            tracing::error!(reason, "the settings cannot be reloaded; the old ones still apply");
        };
        let settings = match self.arguments.layers().load() {
            Ok(settings) => settings,
            Err(error) => return refuse(one_line(&error)),
        };
        let secrets = match node.reload(&settings).await {
            Ok(secrets) => secrets,
            Err(error) => return refuse(one_line(&error)),
        };
        self.log.replace(&settings.log);
        tracing::info!(
            log = settings.log.as_str(),
            secrets,
            "reloaded the log level, the token and the secrets"
        );
        let mut keys = self.settings.differing(&settings);
        keys.retain(|key| !RELOADED.contains(&key.as_str()));
        if !keys.is_empty() {
            tracing::warn!(keys = keys.join(", "), "some changed settings apply only after a restart");
        }
    }
}

fn announce(node: &Node, output: &Output) {
    let info = node.info();
    let cluster = node.status().cluster_id;
    let http = node.http_address().map(|address| format!("http://{address}"));
    if output.is_json() {
        return output.json_line(&json!({
            "name": info.name,
            "node_id": info.node_id.to_string(),
            "peer_address": node.peer_address().to_string(),
            "http_url": http,
            "cluster_id": cluster,
            "ready": false,
        }));
    }
    output.line(&format!(
        "node     {}\nid       {}\npeers    {}\nhttp     {}\ncluster  {}",
        info.name,
        info.node_id,
        node.peer_address(),
        http.as_deref().unwrap_or("off"),
        cluster.as_deref().unwrap_or("none yet: joining or founding one"),
    ));
}

/// Waits until the node is ready, and announces it. Until then, regularly logs what the node waits for. Never
/// returns.
async fn announce_ready(node: &Node, output: &Output) {
    let started = Instant::now();
    let mut say = interval(WAITING_LOG_PERIOD);
    say.tick().await;
    loop {
        tokio::select! {
            biased;
            () = node.ready() => break,
            _ = say.tick() => {
                let now = node.readiness();
                let (waits_for, notes) = (now.waits_for.join("; "), now.notes.join("; "));
                tracing::warn!(waits_for, notes, "not ready yet");
            }
        }
    }
    let status = node.status();
    let active = node.view().active().count();
    let cluster = status.cluster_id.unwrap_or_default();
    if output.is_json() {
        output.json_line(&json!({ "ready": true, "cluster_id": cluster, "nodes": active }));
    } else {
        let took_s = started.elapsed().as_secs_f64();
        output.line(&format!("ready    after {took_s:.1} s, in cluster {cluster}, {active} node(s)"));
    }
    std::future::pending().await
}
