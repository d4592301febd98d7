//! Inventories are durable actors of the load. Clients call them during all faults, and send them messages that become
//! dead letters. In the end, only one node runs the new build, and its new method must work through every node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::codec;
use gritmesh_core::DynamicCall;
use gritmesh_runtime::{ActorAddress, FailureCode, Instant, Rng, Seed};

use super::load::{self, CallerNode};
use super::phases::{Phases, RECOVERY_LIMIT};
use crate::check::updates_refuse_nothing::REPLICAS;
use crate::cluster::Sim;
use crate::history::Violation;
use crate::workload::{COMPLAIN, INVENTORY, NEW_BUILD};
use crate::world::NodeIndex;

/// Share of the clients' calls that are followed by a call to an inventory.
const USED_SHARE: f64 = 0.1;

/// Share of the calls to inventories that are complaints: messages that an inventory refuses until the faults end.
const COMPLAINTS: f64 = 0.15;

/// Clients begin to call a new inventory at this interval, in seconds. Thus both the old and the new build create some.
const NEW_EVERY: u64 = 3;

/// Number of inventories that clients call at any time.
const IN_USE: u64 = 4;

impl Phases<'_> {
    /// Calls an inventory with the probability [`USED_SHARE`].
    pub(super) fn use_inventory(&mut self) {
        let running: Vec<NodeIndex> = self.sim.running().map(|(node, _)| node).collect();
        let mut rng = self.extras.inventories.clone();
        if rng.chance(USED_SHARE)
            && let Some(through) = running.get(rng.below(running.len() as u64) as usize)
        {
            self.at(through.0, |caller| call(caller, &mut rng));
        }
        self.extras.inventories = rng;
    }

    /// Lets the inventories accept the complaints that still wait.
    pub(super) fn accept_complaints(&self) {
        if let Some(inventories) = &mut self.history.lock().inventories {
            inventories.accept_complaints = true;
        }
    }

    /// Records which complaints the inventories have run.
    pub(super) fn read_inventories(&mut self) {
        let Some(inventories) = self.history.lock().inventories.clone() else { return };
        let ids: BTreeSet<&String> = inventories.complaints.values().collect();
        let receipts: Option<Vec<Vec<u64>>> = ids.into_iter().map(|id| self.read_inventory(id)).collect();
        if let Some(inventories) = &mut self.history.lock().inventories {
            inventories.receipts = receipts.map(|receipts| receipts.into_iter().flatten().collect());
        }
    }

    fn read_inventory(&mut self, id: &str) -> Option<Vec<u64>> {
        self.insist(&format!("inventory {id} does not report its receipts"), async |node| {
            load::ask_in_bytes(node, &address_of(id), "numbers", &()).await
        })
    }

    /// Gives the new build to one node only. Then checks that no node refuses a method that only the new build has.
    pub(super) fn mix_builds(&mut self, seed: &Seed) {
        let nodes = self.sim.len();
        let applies = {
            let history = self.history.lock();
            history.inventories.is_some() && !history.has_bad_disk()
        };
        if !applies || !(2..=REPLICAS).contains(&usize::from(nodes)) {
            return;
        }
        let newest = seed.rng().below(u64::from(nodes)) as u16;
        for node in 0..nodes {
            self.sim.choose_build(node, if node == newest { NEW_BUILD } else { 0 });
            self.sim.restart(node);
        }
        if !self.sim.run_until(RECOVERY_LIMIT, Sim::is_ready) {
            return;
        }
        for through in 0..nodes {
            let Some(node) = self.sim.node(through).cloned() else { return };
            let audit = call_of(&format!("i{through}"), "audit", codec::encode_no_arguments());
            if let Ok(Err(failure)) = self.sim.block_on(node.call_dynamic(audit))
                && failure.code == FailureCode::UnknownMethod
            {
                let detail = format!("n{through} refuses a method that n{newest} has: {failure}");
                self.history.lock().violations.push((self.sim.now(), Violation::Build, detail));
            }
        }
    }
}

/// Calls one of the newest inventories, or sends it a complaint.
fn call(caller: &CallerNode<'_>, rng: &mut Rng) {
    let newest = (caller.notes.now() - Instant::ZERO).as_secs() / NEW_EVERY;
    let id = format!("i{}", newest + rng.below(IN_USE));
    let (number, complains) = {
        let mut history = caller.history.lock();
        // Clients send no complaints if clocks jump: a jump could expire the dead letter that the checker expects.
        let complains = rng.chance(COMPLAINTS) && !history.clocks_jump;
        let Some(inventories) = &mut history.inventories else { return };
        inventories.calls += 1;
        (inventories.calls, complains)
    };
    let method = if complains { COMPLAIN } else { "receive" };
    caller.notes.note(&format!("inventory {id} gets {method} {number}"));
    let call = call_of(&id, method, codec::encode(&(number,)).expect("numbers can be encoded"));
    let (node, history) = (Arc::clone(caller.node), Arc::clone(caller.history));
    caller.environment.spawn.spawn(Box::pin(async move {
        if !complains {
            drop(node.call_dynamic(call).await);
        } else if node.send_durably(call, Duration::ZERO).await.is_ok()
            && let Some(inventories) = &mut history.lock().inventories
        {
            inventories.complaints.insert(number, id);
        }
    }));
}

fn address_of(id: &str) -> ActorAddress {
    ActorAddress::new(INVENTORY, id).expect("the load's addresses are valid")
}

fn call_of(id: &str, method: &str, arguments: Vec<u8>) -> DynamicCall {
    let (address, method) = (address_of(id), method.to_owned());
    DynamicCall { address, method, arguments, timeout: None, key: None, principal: None }
}
