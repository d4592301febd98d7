//! `up`: runs one node until a signal stops it.

use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, interval};

use super::arguments::UpArguments;
use super::log::{self, Log};
use super::output::{CommandError, Output, one_line};
use super::process::{self, SignalAction, Signals, block_on};
use crate::builder::NodeBuilder;
use crate::config::{ConfigError, Settings};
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
    if let Some(path) = &arguments.config {
        refuse_pipe(path)?;
    }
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
    let registered = builder.current().clone();
    block_on(serve(builder, output, Reloading { arguments, settings, registered, log }))
}

/// A node reads its file of settings more than once: for the format of its log, for its start, and for each reload. A
/// pipe would be empty the second time, and the node would silently use the defaults.
fn refuse_pipe(path: &Path) -> Result<(), ConfigError> {
    if std::fs::metadata(path).is_ok_and(|metadata| metadata.file_type().is_fifo()) {
        let source = std::io::Error::other("it is a pipe, which can be read only once; use a regular file");
        return Err(ConfigError::Read { path: path.to_owned(), source });
    }
    Ok(())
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
    /// The settings that were loaded at the start.
    settings: Settings,
    /// The same settings after the application's `register` has run.
    registered: Settings,
    log: Log,
}

impl Reloading<'_> {
    /// Reloads the settings and applies those that can change at run time. On any error, nothing changes.
    async fn reload(&mut self, node: &Node) {
        let refuse = |reason: String| {
            tracing::error!(reason, "the settings cannot be reloaded; the old ones still apply");
        };
        let settings = match self.arguments.layers().load() {
            Ok(settings) => self.keep_registered(settings),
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

    /// Restores the token and the secrets that `register` has set. It runs only once, so no reload can repeat it.
    fn keep_registered(&self, mut reloaded: Settings) -> Settings {
        if self.registered.token != self.settings.token {
            reloaded.token.clone_from(&self.registered.token);
        }
        if self.registered.secret != self.settings.secret {
            reloaded.secret.clone_from(&self.registered.secret);
        }
        reloaded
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

#[cfg(test)]
mod tests {
    use clap::Parser;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;
    use crate::cli::arguments::{Cli, Verb};
    use crate::config::SecretString;

    /// Whether the node refuses an administrative request with this token.
    async fn refuses(node: &Node, token: &str) -> bool {
        let request = format!(
            "POST /v1/actors/counter/a/resume HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
             Content-Length: 0\r\nAuthorization: Bearer {token}\r\n\r\n"
        );
        let mut stream = TcpStream::connect(node.http_address().unwrap()).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer.starts_with("HTTP/1.1 401")
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn only_a_node_refuses_a_pipe_as_its_file_of_settings() {
        use std::os::fd::AsRawFd;

        let (reader, writer) = std::io::pipe().unwrap();
        drop(writer);
        let path = format!("/dev/fd/{}", reader.as_raw_fd());
        let words = ["gritmesh", "up", "--dump-config", "--config", path.as_str()];
        let verb = Cli::try_parse_from(words).unwrap().verb;
        let output = Output::new(verb.format(), verb.log_format());
        let Verb::Up(arguments) = verb else { panic!("the command is `up`") };
        let refused = run(&arguments, &output, &|builder| builder);
        assert!(matches!(refused, Err(CommandError::Setting(reason)) if reason.contains("a pipe")));
        // `config check` only loads the layers.
        crate::config::Layers::new().file(Some(Path::new(&path))).load().unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_reload_keeps_the_token_and_the_secret_of_the_application() {
        let Verb::Up(arguments) = Cli::try_parse_from(["gritmesh", "up"]).unwrap().verb else {
            panic!("the command is `up`");
        };
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("token");
        std::fs::write(&file, "first").unwrap();
        let settings = arguments.layers().load().unwrap();
        let token = SecretString::new(format!("@{}", file.display()));
        let builder = NodeBuilder::new().settings(Settings { token, ..settings.clone() });
        let builder = builder.data(folder.path().join("data")).listen("127.0.0.1:0").http("127.0.0.1:0");
        let registered = builder.current().clone();
        let mut reloading = Reloading { arguments: &arguments, settings, registered, log: Log::default() };
        let node = crate::samples::register(builder).start().await.unwrap();
        node.ready_within(Duration::from_secs(30)).await.unwrap();

        std::fs::write(&file, "second").unwrap();
        reloading.reload(&node).await;
        assert!(refuses(&node, "first").await, "the node still has a token");
        assert!(!refuses(&node, "second").await, "the node has read the file again");

        let with_secret = |text| Settings { secret: vec![SecretString::new(text)], ..Settings::default() };
        let (own, loaded) = (with_secret("of the application"), with_secret("of the file"));
        assert_eq!(reloading.keep_registered(loaded.clone()).secret, loaded.secret);
        reloading.registered = own.clone();
        assert_eq!(reloading.keep_registered(loaded).secret, own.secret);
    }
}
