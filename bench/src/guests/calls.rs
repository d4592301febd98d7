//! Calls of sandboxed and native actors on one node in this process.
//!
//! The benchmark calls both kinds by method name, as HTTP clients and other nodes do. The handlers do
//! nothing, so the difference between the two kinds is the cost of the sandbox.

use std::sync::Arc;

use anyhow::{Context, Result};
use gritmesh::{ActorAddress, Node, Registry, actor, handlers};
use gritmesh_actor::codec;
use gritmesh_core::DynamicCall;
use gritmesh_wasm_host::{GuestHost, GuestSettings};

use crate::figures::Figures;
use crate::load;
use crate::memory::resident_of;
use crate::role::Role;

const MODULE: &[u8] = include_bytes!("../../../wasm/fixtures/empty.wasm");

/// For each kind of actor: its label in the names of figures, and its actor type.
const KINDS: [(&str, &str); 2] = [("native", "empty"), ("guest", "wempty")];
/// The number of warm-up calls, which are not measured. A node runs the first calls of a sandboxed method on another
/// thread, until it knows that the method is quick.
const CALLS_BEFORE: usize = 1_000;
const CALLS: usize = 200_000;
const ACTIVATIONS: usize = 20_000;
/// The number of actors of each kind whose memory is measured.
const IDLE_ACTORS: usize = 100_000;

/// The native counterpart of the actor in [`MODULE`].
#[actor(volatile)]
#[derive(Default)]
pub(crate) struct Empty;

#[handlers]
impl Empty {
    fn run(&mut self) {}
}

pub(super) async fn run(figures: &mut Figures) -> Result<()> {
    let (node, _directory) = start().await?;
    for (kind, actor_type) in KINDS {
        let one = [ActorAddress::new(actor_type, "one")?];
        call(&node, &one, CALLS_BEFORE).await?;
        figures.add(format!("{kind}_call"), "us", call(&node, &one, CALLS).await?);
        let new = (0..ACTIVATIONS).map(|number| ActorAddress::new(actor_type, &format!("new-{number}")));
        let new = new.collect::<Result<Vec<_>, _>>()?;
        figures.add(format!("{kind}_activation"), "us", call(&node, &new, ACTIVATIONS).await?);
    }
    node.shutdown().await;
    Ok(())
}

/// Starts a node that hosts both kinds of actors, in its own directory.
async fn start() -> Result<(Node, tempfile::TempDir)> {
    let mut types = Registry::new();
    types.register::<Empty>()?;
    for actor_type in GuestHost::new(GuestSettings::default()).load(MODULE)?.types() {
        types.add(actor_type)?;
    }
    let directory = tempfile::tempdir()?;
    let node = Node::builder().data(directory.path()).listen("127.0.0.1:0").without_http().types(types);
    let node = node.start().await?;
    node.ready().await;
    Ok((node, directory))
}

/// Calls the actors in turn, one call after the other. Returns the time per call in microseconds.
async fn call(node: &Node, actors: &[ActorAddress], calls: usize) -> Result<f64> {
    let (client, actors) = (node.client(), Arc::new(actors.to_vec()));
    let per_second = load::throughput(1, calls, |_, rounds| {
        let (client, actors) = (client.clone(), Arc::clone(&actors));
        async move {
            for round in 0..rounds {
                client.call_dynamic(empty_call(actors[round % actors.len()].clone())).await?;
            }
            Ok(())
        }
    });
    Ok(1e6 / per_second.await?)
}

fn empty_call(address: ActorAddress) -> DynamicCall {
    let (method, arguments) = ("run".to_owned(), codec::encode_no_arguments());
    DynamicCall { address, method, arguments, timeout: None, key: None, principal: None }
}

/// Measures the memory of idle actors in a process of their own.
pub(super) fn memory(figures: &mut Figures) -> Result<()> {
    let role = Role::start("idle-guests", &[])?;
    let mut numbers = role.line.split_whitespace().map(str::parse::<f64>);
    for (kind, _) in KINDS {
        let bytes = numbers.next().context("the child prints a number for each kind")?;
        figures.add(format!("idle_{kind}"), "bytes", bytes?);
    }
    Ok(())
}

/// Runs the child process: activates many actors of each kind, and prints how many bytes each of them needs.
/// None of them has a state.
pub(crate) fn child() -> Result<()> {
    load::runtime()?.block_on(async {
        let (node, _directory) = start().await?;
        let (client, mut bytes) = (node.client(), Vec::new());
        for (_, actor_type) in KINDS {
            call(&node, &[ActorAddress::new(actor_type, "one")?], CALLS_BEFORE).await?;
            let before = resident_of(std::process::id())?;
            for number in 0..IDLE_ACTORS {
                let address = ActorAddress::new(actor_type, &format!("idle-{number}"))?;
                client.call_dynamic(empty_call(address)).await?;
            }
            let grown = resident_of(std::process::id())? - before;
            bytes.push(format!("{:.0}", grown / IDLE_ACTORS as f64));
        }
        println!("{}", bytes.join(" "));
        anyhow::Ok(())
    })?;
    // Ends without a graceful shutdown, which would wait until all actors are passivated.
    std::process::exit(0)
}
