//! Deployments lose nothing: after a decision, no actor returns to the build that ran it before; a needed build is not
//! deleted; and no call is lost because its actor gets another build.
//!
//! The deployed actors are *carts*, which clients order from. The answer to an order names the build that ran it and
//! all builds that have run the cart before. Operators may want an older build back, so the checker accepts a
//! return to an older build if some request of an operator could have caused it.

use gritmesh_core::BuildState;
use gritmesh_runtime::Instant;

use super::found::Found;
use crate::history::{BuildAction, BuildRequest, DeployedCarts, History, RequestEnd};

const CODE: &str = "deployments_kept";

pub(crate) fn check(history: &History, found: Found<'_>) {
    let Some(carts) = &history.carts else { return };
    replaced_builds_stay_replaced(carts, found);
    needed_builds_stay(carts, found);
    most_nodes_load_a_build_first(history.stopped.len(), carts, found);
    orders_run_once(carts, found);
}

fn replaced_builds_stay_replaced(carts: &DeployedCarts, found: Found<'_>) {
    for (number, order) in carts.orders.iter().enumerate() {
        let Some(answer) = &order.answer else { continue };
        let is_newer = |earlier: &&u64| carts.successions.contains(&(answer.build, **earlier));
        for newer in answer.earlier.iter().filter(is_newer) {
            if !may_return(carts, (*newer, answer.build), answer.by) {
                let (cart, build) = (&order.cart, answer.build);
                let detail = format!(
                    "build {build} runs order {number} of {cart}, although build {newer} has replaced it there"
                );
                found(CODE, answer.by, detail);
            }
        }
    }
}

/// Whether some request may have moved actors from a newer build back to an older one before `by`.
fn may_return(carts: &DeployedCarts, (newer, older): (u64, u64), by: Instant) -> bool {
    let activation = |build: u64| carts.requests.iter().position(|request| request.activates(build));
    let Some(newest) = activation(newer) else { return true };
    let returns = |at: usize, action: BuildAction| match action {
        BuildAction::Rollback => true,
        BuildAction::Promote { build } => build == older,
        BuildAction::Prune { .. } => false,
        // The first `Activate` request for the older build cannot explain a return: it was made before the
        // newer build was activated, even if the older build was slow to load. Only a repeated request can.
        BuildAction::Activate { build, .. } if build == older => activation(older) != Some(at),
        BuildAction::Ramp { build, .. } if build == older => true,
        // If a third build gets a share of the actors, the newer build may lose its share, which explains a return.
        BuildAction::Activate { build, percent } => {
            build != newer && percent < 100 && !carts.successions.contains(&(build, newer))
        }
        BuildAction::Ramp { build, percent } => build != newer && percent < 100,
    };
    let since = carts.requests[newest].from;
    let mut requests = carts.requests.iter().enumerate();
    requests.any(|(at, request)| returns(at, request.action) && request.may_be_between(since, by))
}

/// Checks that no build is deleted while it is certainly the current build.
fn needed_builds_stay(carts: &DeployedCarts, found: Found<'_>) {
    for prune in &carts.requests {
        let (BuildAction::Prune { build }, Some(RequestEnd::Accepted { by, .. })) = (prune.action, prune.end)
        else {
            continue;
        };
        let is_current = |request: &BuildRequest| {
            let Some(RequestEnd::Accepted { by: since, state: BuildState::Current }) = request.end else {
                return false;
            };
            // Another request may have replaced the current build: a rollback, or one that names another build.
            let replaces = |other: &BuildRequest| {
                let is_prune = matches!(other.action, BuildAction::Prune { .. });
                !is_prune && other.action.build() != Some(build) && other.may_be_between(request.from, by)
            };
            since < prune.from && request.activates(build) && !carts.requests.iter().any(replaces)
        };
        if carts.requests.iter().any(is_current) {
            found(CODE, by, format!("build {build} is deleted, although it is the current one"));
        }
    }
}

/// Checks that a new build runs no actor until a majority of the nodes has loaded it, because calls would
/// otherwise have to wait. This applies only to a deployment without faults.
fn most_nodes_load_a_build_first(nodes: usize, carts: &DeployedCarts, found: Found<'_>) {
    let Some(build) = carts.undisturbed else { return };
    if let Some((at, loaded)) = carts.first_runs.get(&build)
        && loaded * 2 <= nodes
    {
        let detail = format!("build {build} runs actors when only {loaded} of {nodes} nodes have loaded it");
        found(CODE, *at, detail);
    }
}

fn orders_run_once(carts: &DeployedCarts, found: Found<'_>) {
    for (number, order) in (0_u64..).zip(&carts.orders) {
        let cart = &order.cart;
        if order.must_succeed && order.answer.is_none() {
            let detail = format!("order {number} of {cart} fails during a deployment without faults");
            found(CODE, order.from, detail);
        }
        let Some(ran) = &carts.ran else { continue };
        let times = ran.get(&number).copied().unwrap_or(0);
        let is_right = times == 1 || times == 0 && order.answer.is_none();
        if !is_right {
            let at = order.answer.as_ref().map_or(order.from, |answer| answer.by);
            found(CODE, at, format!("order {number} of {cart} ran {times} times"));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::testing::{Story, at};
    use super::*;
    use crate::history::{CartOrder, OrderAnswer};

    fn request(action: BuildAction, from: u64, state: BuildState) -> BuildRequest {
        let end = Some(RequestEnd::Accepted { by: at(from + 10), state });
        BuildRequest { action, from: at(from), end }
    }

    fn activate(build: u64, percent: u8, from: u64) -> BuildRequest {
        request(BuildAction::Activate { build, percent }, from, BuildState::Current)
    }

    fn order(from: u64, build: u64, earlier: &[u64]) -> CartOrder {
        let earlier = earlier.iter().copied().collect();
        let answer = Some(OrderAnswer { by: at(from + 1), build, earlier });
        CartOrder { cart: "c0".to_owned(), from: at(from), must_succeed: false, answer }
    }

    /// A history in which each order ran once. The builds were activated in the order of their numbers.
    fn story(requests: Vec<BuildRequest>, orders: Vec<CartOrder>) -> Story {
        let ran = (0..orders.len() as u64).map(|number| (number, 1)).collect();
        let mut carts = DeployedCarts { requests, orders, ran: Some(ran), ..DeployedCarts::default() };
        carts.add_successions(&[1, 2, 3]);
        let mut story = Story::new();
        story.history.carts = Some(carts);
        story
    }

    fn carts(story: &mut Story) -> &mut DeployedCarts {
        story.history.carts.as_mut().unwrap()
    }

    #[test]
    fn an_older_build_needs_a_request() {
        let activations = || vec![activate(1, 100, 0), activate(2, 100, 5)];
        let returns = || vec![order(50, 2, &[1]), order(60, 1, &[1, 2])];
        story(activations(), vec![order(50, 2, &[1]), order(60, 2, &[1, 2])]).is_clean(check);
        story(activations(), returns()).is_broken(check, "build 1 runs order 1 of c0, although build 2");
        let with = |action: BuildAction, from: u64| {
            let mut requests = activations();
            requests.push(request(action, from, BuildState::Current));
            story(requests, returns())
        };
        with(BuildAction::Rollback, 55).is_clean(check);
        with(BuildAction::Promote { build: 1 }, 55).is_clean(check);
        with(BuildAction::Activate { build: 3, percent: 20 }, 55).is_clean(check);
        with(BuildAction::Rollback, 70).is_broken(check, "although build 2 has replaced it there");
        with(BuildAction::Ramp { build: 2, percent: 20 }, 55).is_broken(check, "although build 2");
    }

    #[test]
    fn the_current_build_must_not_be_deleted() {
        let prune = |build: u64| request(BuildAction::Prune { build }, 50, BuildState::Current);
        let activations = || vec![activate(1, 100, 0), activate(2, 100, 20)];
        let pruned = |build: u64| [activations(), vec![prune(build)]].concat();
        story(pruned(1), Vec::new()).is_clean(check);
        story(pruned(2), Vec::new()).is_broken(check, "build 2 is deleted");
        let mut refused = pruned(2);
        refused[2].end = Some(RequestEnd::Refused);
        story(refused, Vec::new()).is_clean(check);
        let rollback = request(BuildAction::Rollback, 45, BuildState::Current);
        story([pruned(2), vec![rollback]].concat(), Vec::new()).is_clean(check);
    }

    #[test]
    fn a_build_that_only_few_nodes_have_loaded_must_not_run() {
        let mut story = story(Vec::new(), Vec::new());
        carts(&mut story).first_runs = BTreeMap::from([(1, (at(5), 2)), (2, (at(9), 3))]);
        carts(&mut story).undisturbed = Some(2);
        story.is_clean(check);
        carts(&mut story).undisturbed = Some(1);
        story.is_broken(check, "only 2 of 5 nodes");
    }

    #[test]
    fn lost_and_repeated_orders_are_found() {
        let mut story = story(Vec::new(), vec![order(0, 1, &[])]);
        story.is_clean(check);
        carts(&mut story).ran = Some(BTreeMap::from([(0, 2)]));
        story.is_broken(check, "order 0 of c0 ran 2 times");
        carts(&mut story).ran = Some(BTreeMap::new());
        story.is_broken(check, "order 0 of c0 ran 0 times");
        carts(&mut story).orders[0].answer = None;
        story.is_clean(check);
        carts(&mut story).orders[0].must_succeed = true;
        story.is_broken(check, "order 0 of c0 fails");
    }
}
