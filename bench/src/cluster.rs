//! Measures how fast real node processes find each other, detect the death of a node, and serve again.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use gritmesh::Node;
use serde_json::Value;

use crate::figures::Figures;
use crate::member::{Member, MemberConfig};
use crate::process::cpu_seconds;

const POLL: Duration = Duration::from_millis(5);
/// The polling interval while a load is measured. It is longer than [`POLL`], so that the polls do not
/// disturb the load.
const POLL_UNDER_LOAD: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of node processes that `many` starts on one machine.
const MANY: usize = 25;
/// How long to wait after all nodes are ready, because shards keep moving between the nodes for a while.
const SETTLING: Duration = Duration::from_secs(15);
/// How long the processor time of idle nodes is measured.
const IDLE: Duration = Duration::from_secs(10);

pub(crate) fn measure(runs: usize, binary: Option<PathBuf>) -> Result<Figures> {
    let binary = stock_binary(binary)?;
    let mut figures = Figures::default();
    for _ in 0..runs {
        let three = Cluster::start(&binary, 3)?;
        figures.add("three_nodes_ready", "ms", three.ready_ms);
        drop(three);
        detection(&mut figures, &binary, Death::Kill)?;
        detection(&mut figures, &binary, Death::Silence)?;
        stall(&mut figures, &binary)?;
        many(&mut figures, &binary)?;
    }
    Ok(figures)
}

/// Returns the path of the `gritmesh` binary: the given one, or the one next to this program.
pub(crate) fn stock_binary(named: Option<PathBuf>) -> Result<PathBuf> {
    let binary = match named {
        Some(binary) => binary,
        None => std::env::current_exe()?.with_file_name("gritmesh"),
    };
    ensure!(binary.exists(), "{} is missing: build package gritmesh-daemon first", binary.display());
    Ok(binary)
}

/// Starts many nodes on one machine. Measures the time until all are ready and see each other, and then their
/// processor time while they are idle.
fn many(figures: &mut Figures, binary: &PathBuf) -> Result<()> {
    let cluster = Cluster::start(binary, MANY)?;
    figures.add(format!("nodes_{MANY}_ready"), "ms", cluster.ready_ms);
    let cpu_s = || cluster.nodes.iter().map(|node| cpu_seconds(node.id())).sum::<Result<f64>>();
    std::thread::sleep(SETTLING);
    let before_s = cpu_s()?;
    std::thread::sleep(IDLE);
    let share = (cpu_s()? - before_s) / IDLE.as_secs_f64();
    figures.add(format!("nodes_{MANY}_idle_cpu_each"), "ms/s", share * 1000.0 / MANY as f64);
    Ok(())
}

#[derive(Clone, Copy)]
enum Death {
    Kill,
    Silence,
}

/// Kills or suspends one of five nodes. Measures when the other four declare the node down, and when an actor of that
/// node answers again.
fn detection(figures: &mut Figures, binary: &PathBuf, death: Death) -> Result<()> {
    let cluster = Cluster::start(binary, 5)?;
    let victim = cluster.host_of("counter/alice")?;
    cluster.call("counter/alice", (victim + 1) % 5)?;
    let started = Instant::now();
    let (name, signal) = match death {
        Death::Kill => ("kill", "-KILL"),
        Death::Silence => ("silence", "-STOP"),
    };
    cluster.signal(victim, signal)?;
    let survivors: Vec<usize> = (0..5).filter(|node| *node != victim).collect();
    let (mut known, mut answered) = (None, None);
    while known.is_none() || answered.is_none() {
        ensure!(started.elapsed() < TIMEOUT, "the others never noticed the {name}");
        if known.is_none() && survivors.iter().all(|node| cluster.sees_down(*node, victim)) {
            known = Some(started.elapsed());
        }
        if answered.is_none() && cluster.call("counter/alice", survivors[0]).is_ok() {
            answered = Some(started.elapsed());
        }
        std::thread::sleep(POLL);
    }
    let ms = |duration: Option<Duration>| duration.unwrap_or_default().as_secs_f64() * 1000.0;
    figures.add(format!("{name}_known_to_all_of_5"), "ms", ms(known));
    figures.add(format!("{name}_actor_answers_again"), "ms", ms(answered));
    cluster.signal(victim, "-CONT")
}

/// Stalls one node for two seconds, and counts the healthy nodes that another node declares down.
fn stall(figures: &mut Figures, binary: &PathBuf) -> Result<()> {
    let cluster = Cluster::start(binary, 5)?;
    cluster.signal(4, "-STOP")?;
    std::thread::sleep(Duration::from_secs(2));
    cluster.signal(4, "-CONT")?;
    let started = Instant::now();
    let mut declared_dead = BTreeSet::new();
    let mut back = None;
    while started.elapsed() < Duration::from_secs(4) {
        note_false_deaths(&mut declared_dead, |node, other| cluster.sees_down(node, other));
        if back.is_none() && (0..5).all(|node| (0..5).all(|other| !cluster.sees_down(node, other))) {
            back = Some(started.elapsed());
        }
        std::thread::sleep(POLL);
    }
    figures.add("stall_2s_false_deaths", "deaths", declared_dead.len() as f64);
    figures.add(
        "stall_2s_all_alive_again",
        "ms",
        back.context("the stalled node never came back")?.as_secs_f64() * 1000.0,
    );
    Ok(())
}

/// Adds to `declared_dead` each healthy node that another node sees as down. Node 4 is the stalled node.
fn note_false_deaths(declared_dead: &mut BTreeSet<usize>, sees_down: impl Fn(usize, usize) -> bool) {
    for node in 0..5 {
        declared_dead.extend((0..4).filter(|other| *other != node && sees_down(node, *other)));
    }
}

/// Node processes on loopback. They end when this value is dropped.
pub(crate) struct Cluster {
    nodes: Vec<Child>,
    /// The address of each node for connections from peers.
    peers: Vec<String>,
    http: Vec<u16>,
    agent: ureq::Agent,
    ready_ms: f64,
    directory: tempfile::TempDir,
}

impl Cluster {
    /// Starts nodes of the `gritmesh` binary.
    pub(crate) fn start(binary: &PathBuf, size: usize) -> Result<Self> {
        Self::start_with(size, || {
            let mut up = Command::new(binary);
            up.arg("up");
            Ok(up)
        })
    }

    /// Starts nodes with the command of any application. Adds the settings of each node as flags.
    pub(crate) fn start_with(size: usize, up: impl Fn() -> Result<Command>) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let ports = free_ports(size * 2)?;
        let (peers, http) = ports.split_at(size);
        let peers = peers.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let agent = ureq::Agent::config_builder()
            .timeout_global(Some(Duration::from_secs(3)))
            .http_status_as_error(true)
            .build()
            .new_agent();
        let started = Instant::now();
        let mut cluster =
            Self { nodes: Vec::new(), peers, http: http.to_vec(), agent, ready_ms: 0.0, directory };
        for node in 0..size {
            let process = cluster.spawn(node, up()?)?;
            cluster.nodes.push(process);
        }
        while !(0..size).all(|node| cluster.is_ready(node, size)) {
            ensure!(started.elapsed() < TIMEOUT, "the nodes never became ready");
            std::thread::sleep(POLL);
        }
        cluster.ready_ms = started.elapsed().as_secs_f64() * 1000.0;
        Ok(cluster)
    }

    fn spawn(&self, node: usize, mut up: Command) -> Result<Child> {
        let log = self.directory.path().join(format!("n{node}.log"));
        up.args(["--name", &format!("n{node}"), "--listen", &self.peers[node]])
            .args(["--http", &format!("127.0.0.1:{}", self.http[node]), "--seeds", &self.peers.join(",")])
            .arg("--data")
            .arg(self.directory.path().join(node.to_string()))
            // Shortens the shutdown, in which a node would wait for the open connections of the HTTP client `agent`.
            .env("GRITMESH_TIMEOUTS__LAME_DUCK", "100ms")
            .stdout(Stdio::null())
            .stderr(File::options().create(true).append(true).open(log)?);
        Ok(up.spawn()?)
    }

    /// Stops a node as an operator does, and starts it again with another command. Returns when every node is
    /// ready and sees `members` members, all of them alive.
    pub(crate) fn restart(&mut self, node: usize, up: Command, members: usize) -> Result<()> {
        self.signal(node, "-TERM")?;
        let status = self.nodes[node].wait()?;
        ensure!(status.success(), "n{node} was stopped, and ended with {status}");
        self.nodes[node] = self.spawn(node, up)?;
        let started = Instant::now();
        while !(0..self.nodes.len()).all(|node| self.sees_all_alive(node, members)) {
            ensure!(started.elapsed() < TIMEOUT, "the cluster was not whole after the restart of n{node}");
            std::thread::sleep(POLL_UNDER_LOAD);
        }
        Ok(())
    }

    /// Kills a node, deletes its data, and starts it again at the same addresses. The others see a new node, and forget
    /// the old one.
    pub(crate) fn lose_disk(&mut self, node: usize, up: Command) -> Result<()> {
        let status = self.get(node, "/v1/cluster")?;
        let lost = status["node_id"].as_str().context("a node has an id")?;
        self.signal(node, "-KILL")?;
        self.nodes[node].wait()?;
        std::fs::remove_dir_all(self.directory.path().join(node.to_string()))?;
        self.nodes[node] = self.spawn(node, up)?;
        let started = Instant::now();
        let mut others = (0..self.nodes.len()).filter(|other| *other != node).cycle();
        while let Some(other) = others.next().filter(|_| self.is_listed(lost, node)) {
            ensure!(started.elapsed() < TIMEOUT, "the lost node is not forgotten");
            // The request fails while any node still considers the lost node alive, so the loop repeats it.
            let _ = self.post(other, "/v1/node/forget", &format!("{{\"node\":\"{lost}\"}}"));
            std::thread::sleep(POLL_UNDER_LOAD);
        }
        Ok(())
    }

    /// Whether any node except `besides` lists a member with this id.
    fn is_listed(&self, id: &str, besides: usize) -> bool {
        let lists = |node: usize| {
            let status = self.get(node, "/v1/cluster").unwrap_or_default();
            status["members"].as_array().is_some_and(|all| all.iter().any(|member| member["node_id"] == id))
        };
        (0..self.nodes.len()).any(|node| node != besides && lists(node))
    }

    /// Waits until every shard has a leader, and a replica on each node.
    pub(crate) fn settle(&self) -> Result<()> {
        let started = Instant::now();
        let is_whole = |shard: &Value| {
            let replicas = shard["replicas"].as_array().map_or(0, Vec::len);
            replicas == self.nodes.len() && shard["leader"].is_string()
        };
        loop {
            let shards = self.get(0, "/v1/shards")?;
            if shards.as_array().is_some_and(|shards| !shards.is_empty() && shards.iter().all(is_whole)) {
                return Ok(());
            }
            ensure!(started.elapsed() < TIMEOUT, "the shards never settled: {}", shards[0]);
            std::thread::sleep(POLL_UNDER_LOAD);
        }
    }

    /// Starts a node in this process that calls the actors on the other nodes. It holds no shards.
    pub(crate) async fn client(&self) -> Result<Node> {
        let client = Node::builder().name("client").data(self.directory.path().join("client"));
        let client = client.listen("127.0.0.1:0").without_http().weight(0).seeds(&self.peers);
        let client = client.start().await?;
        client.ready_within(TIMEOUT).await?;
        Ok(client)
    }

    /// Like [`Self::client`], but the node in this process does not load deployed modules. So it does not compete
    /// for processor time while the other nodes load them.
    pub(crate) async fn caller(&self) -> Result<Member> {
        let data = self.directory.path().join("caller");
        let caller = MemberConfig { weight: 0, ..MemberConfig::new(&data, &self.peers) };
        let caller = Member::start(caller).await?;
        caller.settled(self.nodes.len()).await?;
        Ok(caller)
    }

    /// Returns the sum of a metric over all nodes. The metric must have no labels.
    pub(crate) fn sum_of(&self, metric: &str) -> Result<f64> {
        (0..self.nodes.len()).map(|node| self.metric(node, metric)).sum()
    }

    /// Returns a metric of one node. The metric must have no labels.
    pub(crate) fn metric(&self, node: usize, metric: &str) -> Result<f64> {
        let url = format!("http://127.0.0.1:{}/metrics", self.http[node]);
        let text = self.agent.get(&url).call()?.body_mut().read_to_string()?;
        let value = text.lines().find_map(|line| line.strip_prefix(metric)?.strip_prefix(' '));
        Ok(value.with_context(|| format!("a node has no metric {metric}"))?.trim().parse()?)
    }

    /// Ensures that the data and the logs of the nodes are not deleted, and returns their directory.
    pub(crate) fn keep(&mut self) -> &Path {
        self.directory.disable_cleanup(true);
        self.directory.path()
    }

    pub(crate) fn process_ids(&self) -> Vec<u32> {
        self.nodes.iter().map(Child::id).collect()
    }

    pub(crate) fn http_port(&self, node: usize) -> u16 {
        self.http[node]
    }

    pub(crate) fn get(&self, node: usize, path: &str) -> Result<Value> {
        let url = format!("http://127.0.0.1:{}{path}", self.http[node]);
        Ok(self.agent.get(&url).call()?.body_mut().read_json()?)
    }

    pub(crate) fn post(&self, node: usize, path: &str, body: &str) -> Result<Value> {
        let request = self.agent.post(format!("http://127.0.0.1:{}{path}", self.http[node]));
        let answer = request.header("Content-Type", "application/json").send(body);
        Ok(answer.with_context(|| path.to_owned())?.body_mut().read_json()?)
    }

    /// Whether a node is ready and sees the whole cluster.
    fn is_ready(&self, node: usize, size: usize) -> bool {
        let url = format!("http://127.0.0.1:{}/readyz", self.http[node]);
        self.agent.get(&url).call().is_ok() && self.states(node).is_ok_and(|states| states.len() == size)
    }

    fn sees_all_alive(&self, node: usize, members: usize) -> bool {
        let are_alive = |states: Vec<(String, String)>| states.iter().all(|(_, state)| state == "alive");
        self.is_ready(node, members) && self.states(node).is_ok_and(are_alive)
    }

    fn states(&self, node: usize) -> Result<Vec<(String, String)>> {
        let status = self.get(node, "/v1/cluster")?;
        let members = status["members"].as_array().context("members is a list")?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        Ok(members.iter().map(|member| (text(&member["name"]), text(&member["state"]))).collect())
    }

    fn sees_down(&self, node: usize, other: usize) -> bool {
        let name = format!("n{other}");
        self.states(node).is_ok_and(|states| states.iter().any(|(n, state)| *n == name && state == "down"))
    }

    /// The index of the node that runs an actor.
    pub(crate) fn host_of(&self, actor: &str) -> Result<usize> {
        let place = self.get(0, &format!("/v1/where/{actor}"))?;
        let name = place["name"].as_str().context("a place has a name")?;
        Ok(name.trim_start_matches('n').parse()?)
    }

    fn call(&self, actor: &str, through: usize) -> Result<()> {
        self.post(through, &format!("/v1/call/{actor}/add?timeout=250ms"), "[1]").map(drop)
    }

    pub(crate) fn signal(&self, node: usize, signal: &str) -> Result<()> {
        let pid = self.nodes[node].id().to_string();
        ensure!(Command::new("kill").args([signal, &pid]).status()?.success(), "kill {signal} {pid} failed");
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

/// Returns ports that are free at this moment. They lie below the range from which the system chooses ports
/// for outgoing connections. So no connection takes the port of a node that restarts.
pub(crate) fn free_ports(count: usize) -> Result<Vec<u16>> {
    const FIRST: u16 = 20_000;
    const PORTS: u16 = 12_000;
    // Two programs that run at the same time begin their search at different ports.
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    let begin = u16::try_from(now.subsec_micros() % u32::from(PORTS))?;
    let candidates = (0..PORTS).map(|number| FIRST + (begin + number) % PORTS);
    let free = candidates.filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok());
    let ports: Vec<u16> = free.take(count).collect();
    ensure!(ports.len() == count, "only {} ports are free", ports.len());
    Ok(ports)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_false_death_counts_once_however_many_nodes_and_polls_see_it() {
        let mut declared_dead = BTreeSet::new();
        for _ in 0..3 {
            note_false_deaths(&mut declared_dead, |_, other| other == 2 || other == 4);
        }
        assert_eq!(declared_dead, BTreeSet::from([2]), "node 4 was stalled");
    }
}
