//! Nodes on this machine's loopback, each in its own process.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Ports, Process, Web, gritmesh, until, until_equal};

/// How long a stopping node waits for its clients. This time is short, because the clients of these tests
/// keep their connections open until the node closes them.
const LAME_DUCK: &str = "100ms";

/// Returns the command that starts one node. If `by` is not empty, it contains a wrapper program and its
/// arguments. The wrapper then starts the node's program.
fn up(program: &Path, by: &[String], data: &Path, listen: &str, http: &str) -> Command {
    let mut command = match by {
        [] => Command::new(program),
        [starter, arguments @ ..] => {
            let mut command = Command::new(starter);
            command.args(arguments).arg(program);
            command
        }
    };
    command.arg("up").arg("--data").arg(data).args(["--listen", listen, "--http", http]);
    command
}

/// One node, running or stopped. It keeps its ports and its data across restarts.
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) data: PathBuf,
    pub(crate) peers: String,
    pub(crate) web: Web,
    /// The setting `timeouts.lame_duck`. `None` keeps the default value.
    pub(crate) lame_duck: Option<&'static str>,
    /// The program for the next start; the stock binary by default.
    pub(crate) program: PathBuf,
    /// The environment variables of the node's program.
    pub(crate) environment: BTreeMap<&'static str, &'static str>,
    flags: Vec<String>,
    by: Vec<String>,
    folder: PathBuf,
    starts: u32,
    process: Option<Process>,
}

impl Node {
    pub(crate) fn new(folder: &Path, name: &str, ports: &mut Ports, flags: &[&str]) -> Self {
        Self {
            name: name.to_owned(),
            data: folder.join(name),
            peers: ports.address(),
            web: Web::new(&ports.address()),
            lame_duck: Some(LAME_DUCK),
            program: gritmesh(),
            environment: BTreeMap::new(),
            flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            by: Vec::new(),
            folder: folder.to_owned(),
            starts: 0,
            process: None,
        }
    }

    /// Makes the node start through a wrapper program, which must `exec` the node's program.
    pub(crate) fn started_by(&mut self, program: &[&str]) {
        self.by = program.iter().map(|word| (*word).to_owned()).collect();
    }

    /// Starts the node's process, with its own output files.
    pub(crate) fn start(&mut self) {
        self.starts += 1;
        let mut command = up(&self.program, &self.by, &self.data, &self.peers, self.web.address());
        command.args(["--name", &self.name]).args(&self.flags);
        command.envs(self.lame_duck.map(|lame_duck| ("GRITMESH_TIMEOUTS__LAME_DUCK", lame_duck)));
        command.envs(&self.environment);
        let output = format!("{}-{}", self.name, self.starts);
        self.process = Some(Process::start(&mut command, &self.folder, &output));
    }

    pub(crate) fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("the node was started")
    }

    pub(crate) fn kill(&mut self) {
        self.process().kill();
    }

    #[track_caller]
    pub(crate) fn until_ready(&mut self) {
        until(&format!("{} is ready", self.name), || {
            assert!(self.process().is_running(), "{} has ended", self.name);
            self.web.is_ready().then_some(())
        });
    }

    /// Returns the cluster's status as this node reports it.
    pub(crate) fn status(&self) -> Value {
        self.web.get("/v1/cluster").expect("the node answers").value()
    }

    /// Returns the states of all members that the node knows, by name.
    pub(crate) fn states(&self) -> BTreeMap<String, String> {
        self.member_texts("state")
    }

    /// Returns one field of all members that the node knows, by name.
    pub(crate) fn member_texts(&self, field: &str) -> BTreeMap<String, String> {
        let status = self.status();
        let members = status["members"].as_array().expect("a status lists the members");
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        members.iter().map(|member| (text(&member["name"]), text(&member[field]))).collect()
    }
}

/// Nodes that have each other's addresses as seeds.
pub(crate) struct Cluster {
    // Declared before the folder, so that the processes end before their data is removed.
    pub(crate) nodes: Vec<Node>,
    pub(crate) folder: TempDir,
}

impl Cluster {
    /// Creates the nodes `node-1`, `node-2` and so on, but does not start them.
    pub(crate) fn new(count: usize, flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut ports = Ports::new();
        let mut nodes: Vec<Node> = (1..=count)
            .map(|number| Node::new(folder.path(), &format!("node-{number}"), &mut ports, flags))
            .collect();
        let seeds: Vec<&str> = nodes.iter().map(|node| node.peers.as_str()).collect();
        let seeds = ["--seeds".to_owned(), seeds.join(",")];
        nodes.iter_mut().for_each(|node| node.flags.extend(seeds.clone()));
        Self { nodes, folder }
    }

    /// Starts nodes, and waits until they are ready and know each other.
    pub(crate) fn start(count: usize) -> Self {
        let mut cluster = Self::new(count, &[]);
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.until_whole();
        cluster
    }

    /// Waits until every node is ready and sees all of them alive.
    #[track_caller]
    pub(crate) fn until_whole(&mut self) {
        self.nodes.iter_mut().for_each(Node::until_ready);
        let alive = self.nodes.iter().map(|node| (node.name.clone(), "alive".to_owned())).collect();
        for node in &self.nodes {
            until_equal(&alive, || node.states());
        }
    }

    /// Returns the index of the node that hosts an actor, according to node 0.
    pub(crate) fn host_of(&self, actor: &str) -> usize {
        let answer = self.nodes[0].web.get(&format!("/v1/where/{actor}")).expect("the node answers").value();
        let name = answer["name"].as_str().unwrap_or_else(|| panic!("{answer}"));
        self.nodes.iter().position(|node| node.name == name).expect("the host is one of the nodes")
    }

    /// The codes of temporary failures, for example after a node has crashed. After such a failure, the tests
    /// retry a call that has an idempotency key.
    pub(crate) const PASSING: [&str; 6] =
        ["not_delivered", "no_leader", "no_quorum", "overloaded", "unknown_outcome", "no answer"];

    /// Adds one to a counter through a node. Retries use the same idempotency key, so the call runs only once.
    #[track_caller]
    pub(crate) fn add_one(&self, through: usize, actor: &str) -> Value {
        let key = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos().to_string();
        until("the call succeeds", || match self.nodes[through].web.keyed(actor, "add", &json!([1]), &key) {
            Ok(total) => Some(total),
            Err(code) => {
                assert!(Self::PASSING.contains(&code.as_str()), "{code}");
                None
            }
        })
    }
}
