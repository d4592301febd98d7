//! The actors of the load. They record their actions for the checkers. Volatile actors write to the run's `History`.
//! Durable actors write to their own state, which the checkers read at the end.

mod alarm;
mod answer;
mod bags;
mod cart;
mod courier;
mod failure;
mod faulty_actor;
mod gallery;
mod inventory;
mod ledger;
mod notebook;
mod observer;
mod probe;
mod recorder;
mod register;
mod session;
mod shelf;
mod tally;
mod vault;

use std::sync::Arc;

use gritmesh_actor::Registry;
use gritmesh_core::{Catalog, DeploymentActor};
use parking_lot::Mutex;

pub(crate) use alarm::{Alarm, AlarmStatement};
pub(crate) use answer::{Answer, Ran};
pub(crate) use cart::{CART, CART_BUILDS, GUEST, cart_loaders};
pub(crate) use courier::{
    CLERK, COURIERS, Courier, FAIL, FAIL_ATTEMPTS, FIRINGS, RELAY_CALLS, paused_for, sender_of,
};
pub(crate) use faulty_actor::{
    FaultyActor, REFUSES, SENDS_REFUSED_EVERY, SENDS_UNREADABLE_EVERY, UNREADABLE,
};
pub(crate) use gallery::{GALLERY_TYPE, Gallery};
pub(crate) use inventory::{COMPLAIN, INVENTORY};
pub(crate) use notebook::{RECALL, protest_of};
pub(crate) use probe::{Probe, Relayed};
pub(crate) use recorder::Recorder;
pub(crate) use register::Register;
pub(crate) use session::{BRIEF, DESK, Desk, Session};
pub(crate) use shelf::Shelf;
#[cfg(test)]
pub(crate) use shelf::tests::CarelessShelf;
pub(crate) use tally::Tally;
pub(crate) use vault::{Entry, Statement, Vault};

use self::observer::Observer;
use crate::history::History;
use crate::world::{NodeIndex, TraceWriter};

/// The index of the new build. The old build has the index 0.
pub(crate) const NEW_BUILD: usize = 1;

/// The actor types of a node's build, with access to the run's `History` and to the trace.
pub(crate) fn registry(
    history: &Arc<Mutex<History>>,
    (node, build): (NodeIndex, usize),
    notes: TraceWriter,
) -> Registry {
    const DISTINCT: &str = "all type names are distinct";
    let mut registry = Registry::new();
    registry.register::<Probe>().expect(DISTINCT);
    registry.register::<Recorder>().expect(DISTINCT);
    registry.register::<Vault>().expect(DISTINCT);
    registry.register::<Register>().expect(DISTINCT);
    registry.register::<Alarm>().expect(DISTINCT);
    registry.register::<FaultyActor>().expect(DISTINCT);
    registry.register::<Shelf>().expect(DISTINCT);
    registry.register::<Tally>().expect(DISTINCT);
    if build == NEW_BUILD {
        registry.register::<ledger::new::Ledger>().expect(DISTINCT);
        registry.register::<notebook::new::Notebook>().expect(DISTINCT);
    } else {
        registry.register::<ledger::old::Ledger>().expect(DISTINCT);
        registry.register::<notebook::old::Notebook>().expect(DISTINCT);
    }
    // Nodes hold large objects only if the type `Catalog` is registered. Runs without large objects do not register it,
    // so that their seeds still give the same runs as before large objects existed. The bundles of deployed builds are
    // large objects, too.
    let (has_large_objects, has_carts) = {
        let history = history.lock();
        (history.has_large_objects, history.carts.is_some())
    };
    if has_large_objects || has_carts {
        registry.register::<Catalog>().expect(DISTINCT);
    }
    if has_large_objects {
        registry.register::<Gallery>().expect(DISTINCT);
    }
    if has_carts {
        registry.register::<DeploymentActor>().expect(DISTINCT);
    }
    // Runs without sessions do not register these types, so that their seeds still give the same runs as before
    // sessions existed.
    if history.lock().sessions.is_some() {
        registry.register::<Session>().expect(DISTINCT);
        registry.register::<Desk>().expect(DISTINCT);
    }
    if history.lock().errands.is_some() {
        registry.register::<Courier>().expect(DISTINCT);
    }
    match (history.lock().inventories.is_some(), build == NEW_BUILD) {
        (true, true) => registry.register::<inventory::new::Inventory>().expect(DISTINCT),
        (true, false) => registry.register::<inventory::old::Inventory>().expect(DISTINCT),
        (false, _) => {}
    }
    registry.provide(Arc::new(Observer { history: Arc::clone(history), node, notes }));
    registry
}
