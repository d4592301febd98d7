//! Deploys modules to three real nodes with the command line, and finds out when the nodes run them.

use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::cluster::{Cluster, stock_binary};

/// The number of nodes to which builds are rolled out.
pub(super) const NODES: usize = 3;
/// How many actor ids are tried in the search for one actor on each node.
const CANDIDATES: usize = 64;
const POLL: Duration = Duration::from_millis(2);
const TIMEOUT: Duration = Duration::from_secs(30);

/// A build of the actor type `wcounter`.
#[derive(Clone, Copy, Debug)]
pub(super) struct CounterBuild {
    pub(super) module: &'static [u8],
    /// By how much `add(1)` increases the total.
    step: i64,
}

pub(super) const COUNTS_ONCE: CounterBuild =
    CounterBuild { module: include_bytes!("../../../wasm/fixtures/counter.wasm"), step: 1 };
pub(super) const COUNTS_TWICE: CounterBuild =
    CounterBuild { module: include_bytes!("../../../wasm/fixtures/counter2.wasm"), step: 2 };

/// Nodes of the stock binary, and the command that deploys modules to them.
pub(super) struct Deployer {
    pub(super) cluster: Cluster,
    binary: PathBuf,
    /// The directory with the module files that `gritmesh deploy push` reads.
    modules: tempfile::TempDir,
    /// The number of builds of `wcounter`, which is also the version of the latest one.
    builds: u8,
}

impl Deployer {
    pub(super) fn start(nodes: usize) -> Result<Self> {
        let binary = stock_binary(None)?;
        let cluster = Cluster::start(&binary, nodes)?;
        cluster.settle()?;
        Ok(Self { cluster, binary, modules: tempfile::tempdir()?, builds: 0 })
    }

    /// Pushes a build of `wcounter` that no node has compiled yet. `actors` has one actor for each node.
    /// Returns the time from the command until a call through each node has run on the new build.
    pub(super) fn push_counter(&mut self, build: CounterBuild, actors: &[String]) -> Result<Duration> {
        self.builds += 1;
        let (version, module) = (self.builds.to_string(), with_section(build.module, self.builds));
        self.until_adding(build.step, actors, || self.push("counter", &module, &version))
    }

    /// Rolls `wcounter` back to its previous build, which must behave like `build`. Measures and returns the time
    /// as [`Self::push_counter`] does.
    pub(super) fn roll_back_counter(&self, build: CounterBuild, actors: &[String]) -> Result<Duration> {
        self.until_adding(build.step, actors, || self.deploy(&["rollback", "counter"]))
    }

    /// Pushes a module. Returns when the nodes have loaded it.
    pub(super) fn push(&self, name: &str, module: &[u8], version: &str) -> Result<()> {
        let path = self.modules.path().join(format!("{name}.wasm"));
        std::fs::write(&path, module)?;
        self.deploy(&["push", &path.display().to_string(), "--name", name, "--version", version])
    }

    fn deploy(&self, words: &[&str]) -> Result<()> {
        let node = format!("127.0.0.1:{}", self.cluster.http_port(0));
        let ran = Command::new(&self.binary).arg("deploy").args(words).args(["--node", &node]).output()?;
        let reason = String::from_utf8_lossy(&ran.stderr);
        ensure!(ran.status.success(), "`gritmesh deploy {}` failed: {reason}", words.join(" "));
        Ok(())
    }

    /// Runs `change`, and returns the time until `add(1)` increases each actor's total by `step`. Calls the first actor
    /// through the first node, and so on.
    fn until_adding(
        &self,
        step: i64,
        actors: &[String],
        change: impl FnOnce() -> Result<()>,
    ) -> Result<Duration> {
        let begun = Instant::now();
        thread::scope(|scope| {
            let calls = actors
                .iter()
                .enumerate()
                .map(|(node, actor)| scope.spawn(move || self.first_addition(node, actor, step)));
            let calls: Vec<_> = calls.collect();
            change()?;
            let mut last = begun;
            for call in calls {
                last = last.max(call.join().expect("the thread does not panic")?);
            }
            Ok(last - begun)
        })
    }

    /// Returns the instant at which `add(1)` first increases an actor's total by `step`.
    fn first_addition(&self, node: usize, actor: &str, step: i64) -> Result<Instant> {
        let (started, path) = (Instant::now(), format!("/v1/call/{actor}/add"));
        let mut before = None;
        loop {
            // The calls fail until the first build is deployed.
            let total = self.cluster.post(node, &path, "[1]").ok().and_then(|total| total.as_i64());
            if total.zip(before).is_some_and(|(total, before): (i64, i64)| total - before == step) {
                return Ok(Instant::now());
            }
            before = total;
            ensure!(started.elapsed() < TIMEOUT, "`add(1)` never added {step} to {actor} through n{node}");
            thread::sleep(POLL);
        }
    }

    /// Returns, for each node, an actor of `actor_type` that runs on that node.
    pub(super) fn led_by_each(&self, actor_type: &str) -> Result<Vec<String>> {
        let started = Instant::now();
        loop {
            let mut actors = vec![None; NODES];
            for number in 0..CANDIDATES {
                let actor = format!("{actor_type}/a{number}");
                // `host_of` fails until all nodes know that the type is deployed.
                let host = self.cluster.host_of(&actor).ok();
                if let Some(place) = host.and_then(|host| actors.get_mut(host)) {
                    *place = Some(actor);
                }
            }
            if let Some(actors) = actors.into_iter().collect::<Option<Vec<_>>>() {
                return Ok(actors);
            }
            ensure!(started.elapsed() < TIMEOUT, "some node runs no actors of the type {actor_type}");
            thread::sleep(POLL);
        }
    }
}

/// Appends a custom section to a module. The section changes the module's hash but not its behaviour, so every
/// node must fetch and compile the module again.
fn with_section(module: &[u8], number: u8) -> Vec<u8> {
    // A custom section: its kind, its length, the length of its name, its name, and its content.
    [module, &[0, 6, 4], b"push", &[number]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_length_of_an_added_section_is_right() {
        let module = with_section(b"module", 7);
        let section = &module[b"module".len()..];
        assert_eq!(usize::from(section[1]), section.len() - 2);
        assert_ne!(module, with_section(b"module", 8));
    }
}
