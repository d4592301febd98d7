//! Carts are durable actors of the load. Operators deploy builds of carts during all faults, while clients order from
//! these carts. After the faults, a new build must replace the old one without a failed order, and the carts can be
//! paused.
//!
//! Only some runs have deployments. Deployments have their own random generator, so all other calls of a run are the
//! same with and without them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_core::BuildState;

use super::load;
use super::phases::Phases;
use crate::cluster::Sim;
use crate::history::{RequestEnd, Violation};
use crate::workload::CART;
use crate::world::NodeIndex;

/// Share of the clients' calls that are followed by an order or by a request of an operator.
const USED_SHARE: f64 = 0.5;

/// How long the effects of a fault can last after its end.
const AFTERMATH: Duration = Duration::from_secs(5);

/// Time limit for the cluster to become ready before the last deployment.
const WHOLE_LIMIT: Duration = Duration::from_secs(15);

/// Time limit for one request of an operator. A request to activate a build waits at most a minute for the nodes.
const ENDS_WITHIN: Duration = Duration::from_secs(70);

/// Maximum number of attempts to activate a build while no fault is active. Several may be needed: with
/// small limits, a request does not wait until the nodes have loaded the build.
const ACTIVATIONS_MAX: u32 = 20;

/// Maximum number of attempts to pause, resume or read carts while no fault is active. Several may be
/// needed: if bits have flipped, an attempt may fail on a damaged object, which is then repaired.
const ATTEMPTS_MAX: u32 = 5;

/// Time before a request is repeated.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// How long clients order while a build is deployed without faults: longer than a node needs to load the build.
const ORDERS_FOR: Duration = Duration::from_secs(5);

/// Time between two orders while a build is deployed without faults.
const ORDER_EVERY: Duration = Duration::from_millis(20);

/// Time limit for all answers after the last order, including the retries of orders.
const ORDERED_WITHIN: Duration = Duration::from_secs(20);

impl Phases<'_> {
    /// With the probability [`USED_SHARE`], sends a client's order to a cart or makes an operator's
    /// request. Does nothing if the run has no deployments.
    pub(super) fn use_cart(&mut self) {
        let Some(mut rng) = self.extras.carts.clone() else { return };
        let running: Vec<NodeIndex> = self.sim.running().map(|(node, _)| node).collect();
        if rng.chance(USED_SHARE)
            && let Some(through) = running.get(rng.below(running.len() as u64) as usize)
        {
            self.at(through.0, |caller| load::use_cart(caller, &mut rng));
        }
        self.extras.carts = Some(rng);
    }

    /// Lets all nodes load all builds from now on. Restarts the nodes that failed to load a build, because a node
    /// tries again only after a restart.
    pub(super) fn let_all_load(&mut self) {
        let lacking = match &mut self.history.lock().carts {
            Some(carts) => {
                carts.all_load = true;
                std::mem::take(&mut carts.lacking)
            }
            None => return,
        };
        lacking.iter().for_each(|node| self.sim.restart(node.0));
    }

    /// Deploys two builds, the second one while clients order through all nodes. Then tries to delete the second one,
    /// and pauses all carts.
    pub(super) fn deploy_without_faults(&mut self) {
        if self.extras.carts.is_none() {
            return;
        }
        self.sim.advance(AFTERMATH);
        // A pause may still wait behind a command whose call was lost. It would take effect after the resumption.
        let history = self.history;
        let is_pausing =
            || history.lock().carts.as_ref().is_some_and(|it| Arc::strong_count(&it.pausing) > 1);
        if is_pausing() {
            self.sim.run_until(ENDS_WITHIN, |_| !is_pausing());
        }
        let [first, second] = load::LAST_BUILDS;
        // The carts are also resumed, because a pause that began during the faults may still be active.
        if !self.must_deploy(first) || !self.must_set_paused(None) {
            return;
        }
        self.sim.advance(AFTERMATH);
        if !self.sim.run_until(WHOLE_LIMIT, Sim::is_ready) {
            return;
        }
        if let Some(carts) = &mut self.history.lock().carts {
            carts.undisturbed = Some(second);
        }
        self.at(0, |caller| load::activate(caller, second, 100));
        self.order_through_all();
        if !self.must_deploy(second) {
            return;
        }
        let deletion = self.at(0, |caller| load::prune(caller, second)).flatten();
        self.end_of(deletion);
        if self.must_set_paused(Some("inventory")) {
            self.must_be_paused();
            self.must_set_paused(None);
        }
    }

    /// Activates a build, and repeats the request until all carts run on this build. Returns whether they do.
    pub(super) fn must_deploy(&mut self, build: u64) -> bool {
        let mut wrong = String::new();
        for attempt in 0..ACTIVATIONS_MAX {
            let through = attempt as u16 % self.sim.len();
            let request = self.at(through, |caller| load::activate(caller, build, 100)).flatten();
            match self.end_of(request) {
                Some(RequestEnd::Accepted { state: BuildState::Current, .. }) => return true,
                other => wrong = format!("{other:?}"),
            }
            self.sim.advance(RETRY_AFTER);
        }
        let wrong = format!("build {build} of the carts cannot be activated without faults: {wrong}");
        self.history.lock().not_served.push((self.sim.now(), wrong));
        false
    }

    /// Waits for the end of an operator's request. `None` if its node does not run, or if it takes too long.
    fn end_of(&mut self, request: Option<usize>) -> Option<RequestEnd> {
        let (number, history) = (request?, self.history);
        let end = || history.lock().carts.as_ref().and_then(|carts| carts.requests[number].end);
        self.sim.run_until(ENDS_WITHIN, |_| end().is_some());
        end()
    }

    /// Orders from all carts through all nodes for some time, and waits for the answers.
    fn order_through_all(&mut self) {
        let (until, nodes) = (self.sim.now() + ORDERS_FOR, u64::from(self.sim.len()));
        let must_succeed = {
            let history = self.history.lock();
            // Orders may fail in two cases. With small limits, only a few calls can wait until a node
            // has loaded the build. With flipped bits, each failed attempt repairs only one object, and
            // an actor may have more damaged objects than an order has attempts.
            !history.limits_are_small && !history.bits_flip
        };
        for turn in 0_u64.. {
            if self.sim.now() >= until {
                break;
            }
            let (through, cart) = (turn % nodes, turn / nodes % load::CARTS);
            self.at(through as u16, |caller| load::take_order(caller, cart, must_succeed));
            self.call_guest();
            self.sim.advance(ORDER_EVERY);
        }
        let history = self.history;
        let is_over = |_: &Sim| {
            let history = history.lock();
            let mut orders = history.carts.iter().flat_map(|carts| &carts.orders);
            orders.all(|order| !order.must_succeed || order.answer.is_some())
        };
        self.sim.run_until(ORDERED_WITHIN, is_over);
    }

    /// Pauses all carts, or resumes them if `reason` is `None`. Returns whether the request succeeded.
    pub(super) fn must_set_paused(&mut self, reason: Option<&str>) -> bool {
        let mut wrong = String::new();
        for _ in 0..ATTEMPTS_MAX {
            let Some(node) = self.sim.node(0).cloned() else { return false };
            let changed = self.sim.block_on(async {
                match reason {
                    Some(reason) => node.pause_type(CART, None, reason).await,
                    None => node.resume_type(CART, None).await.map(drop),
                }
            });
            match changed {
                Ok(Ok(())) => return true,
                Ok(Err(failure)) => wrong = failure.to_string(),
                Err(error) => wrong = error.to_string(),
            }
            self.sim.advance(RETRY_AFTER);
        }
        let wrong = format!("the carts cannot be paused or resumed without faults: {wrong}");
        self.history.lock().not_served.push((self.sim.now(), wrong));
        false
    }

    /// Calls every cart while the type is paused, and records a violation for each cart that answers.
    pub(super) fn must_be_paused(&mut self) {
        for cart in 0..load::CARTS {
            let through = cart as u16 % self.sim.len();
            let Some(node) = self.sim.node(through).cloned() else { return };
            let answer = self.sim.block_on(async { load::orders_of(&node, cart).await });
            if let Ok(Ok(_)) = answer {
                let detail =
                    format!("cart c{cart} answers through n{through}, although all carts are paused");
                let violation = (self.sim.now(), Violation::Paused, detail);
                self.history.lock().violations.push(violation);
            }
        }
    }

    /// Records which orders the carts have run.
    pub(super) fn read_carts(&mut self) {
        if self.extras.carts.is_none() {
            return;
        }
        let mut ran = BTreeMap::new();
        for cart in 0..load::CARTS {
            match self.read_cart(cart) {
                Ok(orders) => ran.extend(orders),
                Err(wrong) => {
                    let wrong = format!("cart c{cart} does not report its orders: {wrong}");
                    self.history.lock().not_served.push((self.sim.now(), wrong));
                    return;
                }
            }
        }
        if let Some(carts) = &mut self.history.lock().carts {
            carts.ran = Some(ran);
        }
    }

    fn read_cart(&mut self, cart: u64) -> Result<BTreeMap<u64, u32>, String> {
        let mut wrong = String::new();
        for _ in 0..ATTEMPTS_MAX {
            let through = cart as u16 % self.sim.len();
            let Some(node) = self.sim.node(through).cloned() else {
                return Err("its node is down".to_owned());
            };
            match self.sim.block_on(async { load::orders_of(&node, cart).await }) {
                Ok(Ok(ran)) => return Ok(ran),
                Ok(Err(error)) => wrong = error,
                Err(error) => wrong = error.to_string(),
            }
            self.sim.advance(RETRY_AFTER);
        }
        Err(wrong)
    }
}
