//! Operators that deploy builds of carts, and clients that order from these carts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::codec;
use gritmesh_core::{Build, BuildState, DeploymentError, DeploymentRequest, DynamicCall, Node};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Rng};

use super::caller::CallerNode;
use super::durable::ask_in_bytes;
use super::large_objects::cut;
use crate::history::{BuildAction, BuildMark, BuildRequest, CartOrder, History, OrderAnswer, RequestEnd};
use crate::workload::{CART, CART_BUILDS, Ran};

/// Number of carts: enough that most nodes lead a cart, and few enough that most builds get to run each cart.
pub(crate) const CARTS: u64 = 12;

/// The builds that are deployed only after the faults.
pub(crate) const LAST_BUILDS: [u64; 2] = [CART_BUILDS - 1, CART_BUILDS];

/// The name that all versions of the bundle share.
const BUNDLE: &str = "shop";

/// The number of a corrupt build. No loader knows this number, so the bundle cannot be loaded.
const CORRUPT: u64 = 0;

/// Number of attempts of one order, all under the same idempotency key.
const ATTEMPTS: u32 = 3;

/// Timeout of each attempt to order. It is longer than a node needs to load a build. All attempts together end before
/// the node deletes the answer of their idempotency key.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Time between two attempts to order from a cart or to resume the carts. It is longer than a node's delay between
/// two attempts to fetch a bundle.
const RETRY_AFTER: Duration = Duration::from_millis(1500);

/// How long the carts stay paused.
const PAUSED_FOR: Duration = Duration::from_millis(700);

/// Number of attempts to resume the carts during the faults. After the faults, they are resumed anyway.
const RESUMES: u32 = 5;

/// Orders from a cart, or acts as an operator.
pub(crate) fn use_cart(caller: &CallerNode<'_>, rng: &mut Rng) {
    match rng.below(16) {
        0 => operate(caller, rng),
        _ => take_order(caller, rng.below(CARTS), false),
    }
}

fn operate(caller: &CallerNode<'_>, rng: &mut Rng) {
    // Each build is activated only once during the faults, in the order of their numbers.
    let deployed = match &caller.history.lock().carts {
        Some(carts) => (1..LAST_BUILDS[0]).filter(|build| carts.has_activated(*build)).count() as u64,
        None => return,
    };
    let (percent, any) = (1 + rng.below(99) as u8, 1 + rng.below(deployed.max(1)));
    let share = if rng.chance(0.5) { 100 } else { percent };
    let builds = if rng.chance(0.5) { 2 } else { 1 };
    let action = match rng.below(12) {
        0 | 1 => {
            // Sometimes two builds are activated together, so that the nodes may load the later one first.
            for build in (deployed + 1..LAST_BUILDS[0]).take(builds) {
                activate(caller, build, share);
            }
            return;
        }
        2..=4 => BuildAction::Ramp { build: deployed.max(1), percent },
        5 => BuildAction::Promote { build: any },
        6 => BuildAction::Rollback,
        7..=9 => BuildAction::Prune { build: any },
        10 => BuildAction::Activate { build: CORRUPT, percent: share },
        _ => return pause(caller),
    };
    request(caller, action);
}

/// Activates a build. Returns the number of the request.
pub(crate) fn activate(caller: &CallerNode<'_>, build: u64, percent: u8) -> Option<usize> {
    request(caller, BuildAction::Activate { build, percent })
}

/// Deletes a build. Returns the number of the request.
pub(crate) fn prune(caller: &CallerNode<'_>, build: u64) -> Option<usize> {
    request(caller, BuildAction::Prune { build })
}

/// Makes a request as an operator, and records how it ends. Returns its number.
fn request(caller: &CallerNode<'_>, action: BuildAction) -> Option<usize> {
    let (history, notes, node) = (Arc::clone(caller.history), caller.notes.clone(), Arc::clone(caller.node));
    let from = notes.note(&format!("an operator requests {action:?}"));
    let number = {
        let mut history = history.lock();
        let requests = &mut history.carts.as_mut()?.requests;
        requests.push(BuildRequest { action, from, end: None });
        requests.len() - 1
    };
    caller.environment.spawn.spawn(Box::pin(async move {
        let outcome = perform(&node, action).await;
        let state = outcome.as_ref().map(|build| build.state).map_err(|failure| failure.code);
        let by = notes.note(&format!("request {number} of an operator ends with {state:?}"));
        let end = match &outcome {
            Ok(Build { state, .. }) => RequestEnd::Accepted { by, state: *state },
            Err(failure) if is_refusal(failure) => RequestEnd::Refused,
            Err(_) => RequestEnd::Unknown,
        };
        let deployments = node.deployments();
        let listed = deployments.list().await.unwrap_or_else(|_| deployments.known());
        // The list begins with the newest build.
        let builds: Vec<u64> = listed.iter().rev().filter_map(|build| build.version.parse().ok()).collect();
        let mut history = history.lock();
        if let Some(mark) = mark_of(action, &outcome) {
            history.reach(mark);
        }
        if let Some(carts) = &mut history.carts {
            carts.requests[number].end = Some(end);
            carts.add_successions(&builds);
        }
    }));
    Some(number)
}

/// Whether a failed request certainly changed nothing.
fn is_refusal(failure: &Failure) -> bool {
    failure.code.is_not_executed() || DeploymentError::of(failure).is_some()
}

/// The mark to count for the outcome of a request. `None` if the outcome is not a rare event.
fn mark_of(action: BuildAction, outcome: &Result<Build, Failure>) -> Option<BuildMark> {
    match (action, outcome) {
        (BuildAction::Activate { .. }, Ok(build)) if build.state == BuildState::Inactive => {
            Some(BuildMark::OvertakesActivation)
        }
        (BuildAction::Prune { .. }, Ok(_)) => Some(BuildMark::PrunesBuild),
        (BuildAction::Prune { .. }, Err(failure)) => {
            let is_needed = matches!(DeploymentError::of(failure), Some(DeploymentError::Needed { .. }));
            is_needed.then_some(BuildMark::KeepsNeededBuild)
        }
        _ => None,
    }
}

async fn perform(node: &Arc<Node>, action: BuildAction) -> Result<Build, Failure> {
    let bundle = |build: u64| build.to_string().into_bytes();
    let object = |build: u64| cut(&bundle(build)).0.to_string();
    let (deployments, name) = (node.deployments(), BUNDLE.to_owned());
    let request = match action {
        BuildAction::Activate { build, percent } => DeploymentRequest::Activate {
            name,
            version: build.to_string(),
            object: deployments.store(bundle(build)).await?,
            types: Vec::new(),
            schema: String::new(),
            ramp: Some(percent),
            if_current: None,
            take_over: false,
        },
        BuildAction::Ramp { build, percent } => DeploymentRequest::Ramp { build: object(build), percent },
        BuildAction::Promote { build } => DeploymentRequest::Promote { build: object(build) },
        BuildAction::Rollback => DeploymentRequest::Rollback { name, force: false },
        BuildAction::Prune { build } => {
            DeploymentRequest::Prune { build: Some(object(build)), dry_run: false }
        }
    };
    deployments.decide(request).await
}

/// Pauses all carts for a moment.
fn pause(caller: &CallerNode<'_>) {
    let (node, environment) = (Arc::clone(caller.node), caller.environment.clone());
    let history = Arc::clone(caller.history);
    caller.notes.note("an operator pauses all carts");
    let pausing = history.lock().carts.as_ref().map(|carts| Arc::clone(&carts.pausing));
    caller.environment.spawn.spawn(Box::pin(async move {
        let _pausing = pausing;
        if node.pause_type(CART, None, "inventory").await.is_ok() {
            environment.spawn.sleep_until(environment.clock.now() + PAUSED_FOR).await;
        }
        for _ in 0..RESUMES {
            // The attempts stop when the faults end. A late attempt would undo the pause that the run tests afterwards.
            let is_over = history.lock().carts.as_ref().is_none_or(|carts| carts.all_load);
            if is_over || node.resume_type(CART, None).await.is_ok() {
                return;
            }
            environment.spawn.sleep_until(environment.clock.now() + RETRY_AFTER).await;
        }
    }));
}

fn address_of(cart: u64) -> ActorAddress {
    ActorAddress::new(CART, &format!("c{cart}")).expect("the load's addresses are valid")
}

/// Orders from a cart.
pub(crate) fn take_order(caller: &CallerNode<'_>, cart: u64, must_succeed: bool) {
    let (history, notes, node) = (Arc::clone(caller.history), caller.notes.clone(), Arc::clone(caller.node));
    let (environment, address, from) = (caller.environment.clone(), address_of(cart), notes.now());
    let number = {
        let mut history = history.lock();
        let Some(carts) = &mut history.carts else { return };
        carts.orders.push(CartOrder { cart: format!("c{cart}"), from, must_succeed, answer: None });
        carts.orders.len() as u64 - 1
    };
    notes.note(&format!("order {number} of {address}"));
    caller.environment.spawn.spawn(Box::pin(async move {
        for _ in 0..ATTEMPTS {
            let arguments = codec::encode(&(number,)).expect("numbers can be encoded");
            let (address, method, key) = (address.clone(), "order".to_owned(), format!("order {number}"));
            let (timeout, key) = (Some(TIMEOUT), Some(key));
            let call = DynamicCall { address, method, arguments, timeout, key, principal: None };
            match node.call_dynamic(call).await {
                Ok(answer) => {
                    let answer = codec::decode::<(u64, BTreeSet<u64>)>(&answer);
                    let (build, earlier) = answer.expect("all builds of carts have the same answers");
                    let by = notes.note(&format!("order {number} ends on build {build}, after {earlier:?}"));
                    return end_order(&mut history.lock(), number, OrderAnswer { by, build, earlier });
                }
                Err(failure) => {
                    notes.note(&format!("order {number} fails as {}", failure.code.as_str()));
                    if failure.code == FailureCode::Paused {
                        history.lock().reach(BuildMark::RefusesPaused);
                    }
                }
            }
            environment.spawn.sleep_until(environment.clock.now() + RETRY_AFTER).await;
        }
    }));
}

fn end_order(history: &mut History, number: u64, answer: OrderAnswer) {
    let Some(carts) = &mut history.carts else { return };
    let mut successions = answer.earlier.iter().map(|earlier| (answer.build, *earlier));
    let returns = successions.any(|succession| carts.successions.contains(&succession));
    carts.orders[number as usize].answer = Some(answer);
    if returns {
        history.reach(BuildMark::ReturnsToBuild);
    }
}

/// How often a cart ran each order.
pub(crate) async fn orders_of(node: &Node, cart: u64) -> Result<Ran, String> {
    ask_in_bytes(node, &address_of(cart), "ran", &()).await
}
