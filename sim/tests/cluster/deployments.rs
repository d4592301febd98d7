//! Builds that are deployed while the cluster runs.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, join, select};
use gritmesh_actor::{Registry, codec};
use gritmesh_core::{Build, BuildState, Client, DeploymentError, DeploymentRequest, DynamicCall};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Seed};
use gritmesh_sim::{Classes, Plan, Sim};

use crate::refusals::total;

/// Declares a build of the actor type `cart`. Each run returns the highest build that the cart has run on before, and
/// the number of its present build.
macro_rules! cart {
    ($module:ident, $build:literal $(, version = $version:literal)?) => {
        mod $module {
            use gritmesh_actor::{actor, handlers};
            use serde::{Deserialize, Serialize};

            #[actor(name = "cart", $(version = $version,)? crate = gritmesh_actor)]
            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Cart {
                newest: u64,
                runs: u64,
            }

            #[handlers(crate = gritmesh_actor)]
            impl Cart {
                fn run(&mut self) -> (u64, u64) {
                    let before = self.newest;
                    self.newest = before.max($build);
                    self.runs += 1;
                    (before, $build)
                }

                #[query]
                fn runs(&self) -> u64 {
                    self.runs
                }
            }
        }
    };
}

cart!(one, 1);
cart!(two, 2);
cart!(three, 3);
cart!(versioned, 4, version = 1);

/// A build with a method that the others lack, and with a second type.
mod wider {
    use std::time::Duration;

    use gritmesh_actor::{Context, ReminderError, Schedule, actor, handlers};
    use serde::{Deserialize, Serialize};

    #[actor(name = "cart", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Cart {}

    #[handlers(crate = gritmesh_actor)]
    impl Cart {
        fn hold(&mut self, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
            ctx.remind("hold", Schedule::after(Duration::from_secs(3600)), ctx.this::<Self>().release())
        }

        fn release(&mut self) {}
    }

    #[actor(name = "coupon", volatile, crate = gritmesh_actor)]
    #[derive(Default)]
    pub(super) struct Coupon;

    #[handlers(crate = gritmesh_actor)]
    impl Coupon {
        fn run(&mut self) -> (u64, u64) {
            (0, 5)
        }
    }
}

/// A build whose carts are volatile.
mod fleeting {
    use gritmesh_actor::{actor, handlers};

    #[actor(name = "cart", volatile, crate = gritmesh_actor)]
    #[derive(Default)]
    pub(super) struct Cart;

    #[handlers(crate = gritmesh_actor)]
    impl Cart {
        fn run(&mut self) -> (u64, u64) {
            (0, 6)
        }
    }
}

/// A build whose carts store only a collection, and therefore no version.
mod itemized {
    use gritmesh_actor::{Map, actor, handlers};
    use serde::{Deserialize, Serialize};

    #[actor(name = "cart", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Cart {
        items: Map<u64, u64>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Cart {
        fn run(&mut self) -> (u64, u64) {
            self.items.insert(&0, &1).unwrap();
            (0, 7)
        }
    }
}

fn start(seed: u64) -> Sim {
    let builds = [
        ("one", Registry::new().with::<one::Cart>()),
        ("two", Registry::new().with::<two::Cart>()),
        ("three", Registry::new().with::<three::Cart>()),
        ("versioned", Registry::new().with::<versioned::Cart>()),
        ("fleeting", Registry::new().with::<fleeting::Cart>()),
        ("itemized", Registry::new().with::<itemized::Cart>()),
        ("wider", Registry::new().with::<wider::Cart>().with::<wider::Coupon>()),
    ];
    Sim::new(seed).nodes(3).deployable(builds).start()
}

/// Activates a version of the bundle `shop`. `before` must be the current build.
async fn activate_bundle(
    client: &Client,
    (version, bundle): (&str, &[u8]),
    ramp: Option<u8>,
    before: Option<&str>,
) -> Result<Build, Failure> {
    let deployments = client.deployments();
    let request = DeploymentRequest::Activate {
        name: "shop".to_owned(),
        version: version.to_owned(),
        object: deployments.store(bundle.to_vec()).await?,
        types: Vec::new(),
        schema: String::new(),
        ramp,
        if_current: before.map(str::to_owned),
        take_over: true,
    };
    deployments.decide(request).await
}

/// Activates a version whose content is the name of a build.
async fn activate(client: &Client, content: &str, before: Option<&str>) -> Result<Build, Failure> {
    activate_bundle(client, (content, content.as_bytes()), None, before).await
}

fn deploy_bundle(sim: &mut Sim, version: (&str, &[u8]), ramp: Option<u8>) -> Result<Build, Failure> {
    let client = sim.client();
    sim.block_on(async { activate_bundle(&client, version, ramp, None).await }).unwrap()
}

fn deploy(sim: &mut Sim, content: &str) -> Result<Build, Failure> {
    deploy_bundle(sim, (content, content.as_bytes()), None)
}

fn why_not_pruned(sim: &mut Sim, build: &Build) -> Result<Vec<String>, FailureCode> {
    let client = sim.client();
    let needs = sim.block_on(async { client.deployments().why_not_pruned(&build.build_id).await });
    needs.unwrap().map_err(|failure| failure.code)
}

fn call(sim: &mut Sim, call: DynamicCall) -> Vec<u8> {
    let client = sim.client();
    sim.block_on(async { client.call_dynamic(call).await }).unwrap().unwrap()
}

/// A call by name, because a node has no Rust type for deployed code.
fn run(cart: &str) -> DynamicCall {
    let address = ActorAddress::new("cart", cart).unwrap();
    let arguments = codec::encode_no_arguments();
    DynamicCall { address, method: "run".to_owned(), arguments, timeout: None, key: None, principal: None }
}

fn decode(answer: &[u8]) -> (u64, u64) {
    codec::decode(answer).unwrap()
}

/// Runs a cart through each node. Returns the builds that it ran on.
fn builds_of(sim: &mut Sim, cart: &str) -> Vec<u64> {
    let mut builds = Vec::new();
    for node in 0..3 {
        let node = Arc::clone(sim.node(node).unwrap());
        let answer = sim.block_on(async { node.call_dynamic(run(cart)).await });
        builds.push(decode(&answer.unwrap().unwrap()).1);
    }
    builds
}

#[test]
fn every_node_runs_a_new_build_and_returns_to_the_old_one() {
    let mut sim = start(3);
    assert_eq!(deploy(&mut sim, "one").map(|build| build.state), Ok(BuildState::Current));
    assert_eq!(builds_of(&mut sim, "ann"), [1, 1, 1]);
    let two = deploy(&mut sim, "two").unwrap();
    assert_eq!((two.state, builds_of(&mut sim, "ann")), (BuildState::Current, vec![2, 2, 2]));

    // A build is current as soon as most nodes have it. The test waits for the remaining nodes, because a node
    // must load the build before it can perform a rollback.
    sim.advance(Duration::from_secs(2));
    let client = sim.client();
    let roll_back = DeploymentRequest::Rollback { name: "shop".to_owned(), force: false };
    let begun = sim.now();
    let returned = sim.block_on(async { client.deployments().decide(roll_back).await }).unwrap().unwrap();
    assert!(sim.now() - begun < Duration::from_millis(200), "{:?}", sim.now() - begun);
    assert_eq!((&*returned.version, builds_of(&mut sim, "ann")), ("one", vec![1, 1, 1]));
    let runs = DynamicCall { method: "runs".to_owned(), ..run("ann") };
    let runs = sim.block_on(async { client.call_dynamic(runs).await }).unwrap().unwrap();
    assert_eq!(codec::decode::<u64>(&runs).unwrap(), 9, "no run was lost");
}

#[test]
fn failed_messages_of_a_deployed_type_are_counted_under_its_name() {
    let mut sim = start(3);
    deploy(&mut sim, "fleeting").unwrap();
    // New leaders could lose the messages, so all shards first move to their final nodes.
    sim.advance(Duration::from_secs(20));
    let node = Arc::clone(sim.node(0).unwrap());
    let sent = async {
        node.send_dynamic(DynamicCall { arguments: codec::encode(&(1, 2)).unwrap(), ..run("ann") });
        node.send_dynamic(DynamicCall { method: "misspelt".to_owned(), ..run("ann") });
    };
    sim.block_on(sent).unwrap();
    sim.advance(Duration::from_secs(5));
    for (code, method) in [("bad_arguments", "run"), ("unknown_method", "other")] {
        let labels = format!("code=\"{code}\",actor_type=\"cart\",method=\"{method}\"");
        assert_eq!(total(&sim, &format!("gritmesh_dead_letters_total{{{labels}}}")), 1, "{labels}");
    }
}

#[test]
fn a_rollback_of_a_ramp_or_to_a_pruned_build_is_refused_if_states_would_be_unreadable() {
    for ramp in [Some(90), None] {
        let mut sim = start(6);
        deploy(&mut sim, "one").unwrap();
        let client = sim.client();
        let newer = deploy_bundle(&mut sim, ("versioned", b"versioned"), ramp).unwrap();
        assert!(["ann", "bob", "cy"].map(|cart| builds_of(&mut sim, cart)[0]).contains(&4));
        // Without a ramp, the first build is pruned meanwhile.
        sim.advance(Duration::from_secs(100));
        let mut roll_back = |force| {
            let request = DeploymentRequest::Rollback { name: "shop".to_owned(), force };
            sim.block_on(async { client.deployments().decide(request).await }).unwrap()
        };
        let refused = roll_back(false).unwrap_err();
        assert!(refused.detail.contains("cannot read"), "{ramp:?}: {refused}");
        assert_eq!(roll_back(true).map(|build| build.version), Ok("one".to_owned()));
        // No call has reached the actors since the rollback, so nothing is stuck.
        sim.advance(Duration::from_secs(100));
        let needs = why_not_pruned(&mut sim, &newer).unwrap();
        assert!(needs[0].contains("cannot read the state of cart/"), "{ramp:?}: {needs:?}");
    }
}

#[test]
fn a_rollback_to_a_volatile_type_is_refused_if_states_are_stored() {
    roll_back_to_volatile("one", 1);
}

#[test]
fn a_rollback_to_a_volatile_type_is_refused_if_only_collections_are_stored() {
    roll_back_to_volatile("itemized", 7);
}

/// A cart of this durable build stops a rollback. After a forced rollback, the cart keeps the build.
fn roll_back_to_volatile(build: &str, number: u64) {
    let mut sim = start(6);
    deploy(&mut sim, "fleeting").unwrap();
    let (client, durable) = (sim.client(), deploy(&mut sim, build).unwrap());
    assert_eq!(builds_of(&mut sim, "ann"), [number; 3]);
    sim.advance(Duration::from_secs(2));
    let mut roll_back = |force| {
        let request = DeploymentRequest::Rollback { name: "shop".to_owned(), force };
        sim.block_on(async { client.deployments().decide(request).await }).unwrap()
    };
    let refused = roll_back(false).unwrap_err();
    assert!(refused.detail.contains("cannot read"), "{refused}");
    assert_eq!(roll_back(true).map(|build| build.version), Ok("fleeting".to_owned()));
    sim.advance(Duration::from_secs(100));
    let needs = why_not_pruned(&mut sim, &durable).unwrap();
    assert!(needs.iter().any(|need| need.contains("cannot read the state of cart/ann")), "{needs:?}");
}

#[test]
fn a_build_takes_over_a_share_of_a_native_type_and_returns_it() {
    let builds = [
        ("two", Registry::new().with::<two::Cart>()),
        ("versioned", Registry::new().with::<versioned::Cart>()),
    ];
    let mut sim = Sim::new(12).nodes(3).register::<one::Cart>().deployable(builds).start();
    let client = sim.client();
    let builds = |sim: &mut Sim| {
        (0..12).map(|cart| decode(&call(sim, run(&cart.to_string()))).1).collect::<BTreeSet<_>>()
    };
    let roll_back = |sim: &mut Sim| {
        let request = DeploymentRequest::Rollback { name: "shop".to_owned(), force: false };
        sim.block_on(async { client.deployments().decide(request).await }).unwrap()
    };
    deploy_bundle(&mut sim, ("two", b"two"), Some(50)).unwrap();
    assert_eq!(builds(&mut sim), [1, 2].into());
    roll_back(&mut sim).unwrap();
    assert_eq!(builds(&mut sim), [1].into());
    deploy_bundle(&mut sim, ("versioned", b"versioned"), Some(50)).unwrap();
    assert_eq!(builds(&mut sim), [1, 4].into());
    assert!(roll_back(&mut sim).unwrap_err().detail.starts_with("the former code cannot read"));
}

#[test]
fn a_reminder_that_is_not_due_yet_keeps_the_only_build_with_its_method() {
    let mut sim = start(7);
    let old = deploy(&mut sim, "wider").unwrap();
    call(&mut sim, DynamicCall { method: "hold".to_owned(), ..run("ann") });
    deploy(&mut sim, "one").unwrap();
    sim.advance(Duration::from_secs(100));
    // The old build is also needed for another reason: no other build has the actor type for coupons.
    let needs = why_not_pruned(&mut sim, &old).unwrap();
    assert!(
        needs.iter().any(|need| need.starts_with("reminder `hold` of cart/ann will call `release`")),
        "{needs:?}"
    );
}

#[test]
fn a_stored_message_to_an_actor_without_steps_keeps_the_only_durable_build() {
    let mut sim = start(7);
    let durable = deploy(&mut sim, "one").unwrap();
    sim.advance(Duration::from_secs(20));
    let node = Arc::clone(sim.node(0).unwrap());
    // The message becomes due after the next deployment, and before two rounds of pruning have passed.
    let delay = Duration::from_secs(15);
    sim.block_on(async move { node.send_durably(run("ann"), delay).await }).unwrap().unwrap();
    deploy(&mut sim, "fleeting").unwrap();
    sim.advance(Duration::from_secs(100));
    let needs = why_not_pruned(&mut sim, &durable).unwrap();
    assert_eq!(needs, ["`run` of cart/ann waits, and its type is volatile in the current code"]);
}

#[test]
fn the_same_content_under_another_version_does_not_keep_the_old_build() {
    let mut sim = start(8);
    let old = deploy(&mut sim, "one").unwrap();
    deploy_bundle(&mut sim, ("again", b"one"), None).unwrap();
    builds_of(&mut sim, "ann");
    assert_eq!(why_not_pruned(&mut sim, &old), Ok(Vec::new()));
}

#[test]
fn a_current_build_that_has_lost_its_types_is_pruned_unless_a_state_needs_it() {
    for (content, is_needed) in [("two", false), ("fleeting", true)] {
        let mut sim = start(8);
        let (client, old) = (sim.client(), deploy(&mut sim, "one").unwrap());
        builds_of(&mut sim, "ann");
        let deployments = client.deployments();
        let request = DeploymentRequest::Activate {
            name: "other".to_owned(),
            version: content.to_owned(),
            object: sim.block_on(deployments.store(content.as_bytes().to_vec())).unwrap().unwrap(),
            types: Vec::new(),
            schema: String::new(),
            ramp: None,
            if_current: None,
            take_over: true,
        };
        sim.block_on(deployments.decide(request)).unwrap().unwrap();
        sim.advance(Duration::from_secs(100));
        let pruned = sim.block_on(deployments.prune(Some(old.build_id), false)).unwrap();
        match pruned {
            Ok(_) => assert!(!is_needed, "the only build that can read a state is pruned"),
            Err(failure) => {
                assert!(
                    is_needed && failure.detail.contains("cannot read the state of cart/ann"),
                    "{failure}"
                );
            }
        }
    }
}

#[test]
fn a_ramping_build_runs_all_actors_of_its_new_types() {
    let mut sim = start(9);
    deploy(&mut sim, "one").unwrap();
    assert_eq!(deploy_bundle(&mut sim, ("wider", b"wider"), Some(1)).unwrap().state, BuildState::Ramping);
    for id in ["a", "b", "c"] {
        let address = ActorAddress::new("coupon", id).unwrap();
        assert_eq!(decode(&call(&mut sim, DynamicCall { address, ..run(id) })), (0, 5));
    }
}

#[test]
fn no_call_waits_for_the_last_node_to_load_a_build() {
    let mut sim = start(10);
    for build in ["one", "two", "three"] {
        deploy(&mut sim, build).unwrap();
        for cart in 0..12 {
            let begun = sim.now();
            call(&mut sim, run(&cart.to_string()));
            assert!(sim.now() - begun < Duration::from_millis(50), "{build}: {:?}", sim.now() - begun);
        }
    }
}

#[test]
fn a_webassembly_module_runs_again_after_a_restart_of_all_nodes() {
    let mut sim = Sim::new(11).nodes(3).sandboxed().start();
    let module = include_bytes!("../../../wasm/fixtures/asgreeter.wasm");
    assert_eq!(
        deploy_bundle(&mut sim, ("1", &module[..100]), None).unwrap_err().code,
        FailureCode::BadArguments
    );
    deploy_bundle(&mut sim, ("1", module), None).unwrap();
    for number in 1..=2 {
        let (address, arguments) = ("asgreeter/hall".parse().unwrap(), codec::encode(&("ann",)).unwrap());
        let answer =
            call(&mut sim, DynamicCall { address, method: "greet".to_owned(), arguments, ..run("-") });
        assert_eq!(
            codec::decode::<String>(&answer).unwrap(),
            format!("Hello ann, you are guest number {number}!")
        );
        (0..3).for_each(|node| sim.restart(node));
        sim.settle();
    }
}

#[test]
fn a_replaced_build_goes_away_and_the_current_one_stays() {
    let mut sim = start(4);
    let old = deploy(&mut sim, "one").unwrap();
    let new = deploy(&mut sim, "two").unwrap();
    sim.advance(Duration::from_secs(100));
    let client = sim.client();
    let builds = sim.block_on(async { client.deployments().list().await }).unwrap().unwrap();
    assert_eq!(builds.iter().map(|build| &build.build_id).collect::<Vec<_>>(), [&new.build_id]);
    let mut needs = |build| why_not_pruned(&mut sim, build).map(|reasons| reasons.len());
    assert_eq!((needs(&old), needs(&new)), (Err(FailureCode::NotFound), Ok(1)));
}

#[test]
fn a_node_without_a_majority_neither_lists_nor_prunes_builds() {
    let mut sim = start(4);
    let build = deploy(&mut sim, "one").unwrap();
    sim.advance(Duration::from_secs(2));
    (1..3).for_each(|node| sim.crash(node));
    sim.advance(Duration::from_secs(20));
    let deployments = sim.node(0).unwrap().deployments();
    let failures = [
        sim.block_on(deployments.list()).unwrap().unwrap_err(),
        sim.block_on(deployments.describe(&build.build_id)).unwrap().unwrap_err(),
        sim.block_on(deployments.prune(None, false)).unwrap().unwrap_err(),
    ];
    for failure in failures {
        assert!(failure.detail.starts_with("the table of builds cannot be read"), "{failure}");
    }
    assert_eq!(deployments.known(), [build]);
}

#[test]
fn an_invalid_bundle_changes_nothing_and_one_version_has_one_content() {
    let mut sim = start(5);
    deploy(&mut sim, "one").unwrap();
    assert_eq!(deploy(&mut sim, "nonsense").unwrap_err().code, FailureCode::BadArguments);
    let refusal = DeploymentError::of(&deploy_bundle(&mut sim, ("one", b"two"), None).unwrap_err());
    assert!(matches!(refusal, Some(DeploymentError::OtherContent { .. })), "{refusal:?}");
    assert_eq!(builds_of(&mut sim, "ann"), [1, 1, 1]);
}

#[test]
fn a_cluster_that_was_down_continues_with_its_builds() {
    let mut sim = start(6);
    deploy(&mut sim, "one").unwrap();
    assert_eq!(builds_of(&mut sim, "ann"), [1, 1, 1]);
    (0..3).for_each(|node| sim.restart(node));
    sim.settle();
    assert_eq!(builds_of(&mut sim, "ann"), [1, 1, 1]);
}

/// Waits a limited time for the outcome of a request. The node that handles it may crash, and then never answers.
async fn in_time<T>(client: &Client, request: impl Future<Output = T>) -> Option<T> {
    match select(pin!(request), pin!(client.sleep(Duration::from_secs(5)))).await {
        Either::Left((outcome, _)) => Some(outcome),
        Either::Right(_) => None,
    }
}

/// Activates a build, and repeats the request until the build is current. Returns the build's id.
async fn insist(client: &Client, content: &str, before: Option<&str>) -> String {
    loop {
        let activated = in_time(client, activate(client, content, before)).await;
        if let Some(Ok(build)) = activated
            && build.state == BuildState::Current
        {
            return build.build_id;
        }
        client.sleep(Duration::from_millis(200)).await;
    }
}

/// Runs carts until `is_over`. No cart may return to an older build.
async fn run_carts(client: &Client, is_over: &Cell<bool>) {
    for number in 0_u64.. {
        if is_over.get() {
            return;
        }
        let cart = format!("cart {}", number % 20);
        if let Some(Ok(answer)) = in_time(client, client.call_dynamic(run(&cart))).await {
            let (before, build) = decode(&answer);
            assert!(before <= build, "build {build} has run {cart} after build {before}");
        }
        client.sleep(Duration::from_millis(20)).await;
    }
}

#[test]
fn no_actor_returns_to_an_older_build_while_nodes_fail() {
    let classes = Classes { crashes: true, partitions: true, jitter: true, ..Classes::NONE };
    for seed in 0..10 {
        let mut sim = start(seed);
        let one = deploy(&mut sim, "one").unwrap();
        let plan = Plan::of_classes(&Seed::from_number(seed), classes, 3, Duration::from_secs(15));
        sim.run_plan(&plan, async |client| {
            let is_over = Cell::new(false);
            let deploying = async {
                let two = insist(&client, "two", Some(&one.build_id)).await;
                insist(&client, "three", Some(&two)).await;
                client.sleep(Duration::from_secs(2)).await;
                is_over.set(true);
            };
            join(deploying, run_carts(&client, &is_over)).await;
        });
        assert_eq!(builds_of(&mut sim, "cart 7"), [3, 3, 3], "seed {seed}");
    }
}
