//! Tests which errors make a simulated test fail, and what the report shows.

use std::panic::catch_unwind;
use std::time::Duration;

use gritmesh_actor::{AttachmentError, CallError, Context, LargeBlob, Registry, actor, handlers};
use gritmesh_sim::{Classes, PANIC, Plan, Seed, Sim, TraceOptions, Trial};
use serde::{Deserialize, Serialize};

#[actor(volatile, crate = gritmesh_actor)]
#[derive(Default)]
struct Counter {
    value: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Counter {
    async fn add(&mut self, n: u64) -> u64 {
        assert!(n != 0, "nothing to add");
        self.value += n;
        self.value
    }
}

/// Fails in ways that no caller sees.
#[actor(volatile, crate = gritmesh_actor)]
#[derive(Default)]
struct Trap {
    is_armed: bool,
}

#[handlers(crate = gritmesh_actor)]
impl Trap {
    async fn arm(&mut self) {
        self.is_armed = true;
    }

    async fn spring_later(&mut self, ctx: &mut Context<'_>) {
        ctx.sleep(Duration::from_secs(1)).await;
        assert!(self.is_armed, "sprung too early");
    }

    async fn refuse(&mut self) -> Result<(), CallError> {
        Err(CallError::Paused { detail: "for good".to_owned() })
    }
}

impl Drop for Trap {
    fn drop(&mut self) {
        assert!(!self.is_armed, "still armed");
    }
}

/// Its destructor panics if a handler has armed it.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct DurableTrap {
    #[serde(skip)]
    is_armed: bool,
}

#[handlers(crate = gritmesh_actor)]
impl DurableTrap {
    async fn arm_and_refuse(&mut self) -> Result<(), CallError> {
        self.is_armed = true;
        Err(CallError::Paused { detail: "for good".to_owned() })
    }

    async fn arm_and_delete(&mut self, ctx: &mut Context<'_>) {
        self.is_armed = true;
        ctx.delete_self();
    }
}

impl Drop for DurableTrap {
    fn drop(&mut self) {
        assert!(!self.is_armed, "still armed");
    }
}

/// The copy with which a step checks the encoded state is armed, too.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct StoredTrap {
    is_armed: bool,
}

#[handlers(crate = gritmesh_actor)]
impl StoredTrap {
    async fn arm(&mut self) {
        self.is_armed = true;
    }
}

impl Drop for StoredTrap {
    fn drop(&mut self) {
        assert!(!self.is_armed, "still armed");
    }
}

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Wallet {
    euros: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Wallet {
    async fn pay_in(&mut self, euros: u64) {
        self.euros += euros;
    }
}

/// A next build whose migration panics.
mod broken {
    use gritmesh_actor::{StateError, StoredState};

    use super::*;

    #[actor(version = 1, crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Wallet {
        cents: u64,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Wallet {
        fn migrate(from: u32, _old: StoredState<'_>) -> Result<Self, StateError> {
            panic!("version {from} is unknown")
        }

        pub(super) async fn pay_in(&mut self, euros: u64) {
            self.cents += euros * 100;
        }
    }
}

/// Keeps a film as a large object.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Cinema {
    film: LargeBlob,
}

#[handlers(crate = gritmesh_actor)]
impl Cinema {
    async fn render(&mut self, seconds: u8, ctx: &mut Context<'_>) -> Result<u64, AttachmentError> {
        let mut film = ctx.objects().create_blob().await?;
        for second in 0..seconds {
            film.write(&[second; 10_000]).await?;
        }
        self.film = film.finish().await?;
        Ok(self.film.len())
    }

    #[query]
    async fn show(&self, second: u64, ctx: &mut Context<'_>) -> Result<Vec<u8>, AttachmentError> {
        ctx.objects().read_blob(&self.film, second * 10_000..(second + 1) * 10_000).await
    }
}

fn registry() -> Registry {
    let mut registry = Registry::new();
    registry.register::<Counter>().unwrap();
    registry
}

fn traps() -> Registry {
    Registry::new().with::<Trap>()
}

/// A test with one seed, one node and no faults.
fn calm(test: fn(&mut Sim)) -> Trial {
    Trial {
        name: "this_test",
        module: module_path!(),
        package: "this-package",
        features: "",
        seeds: 1,
        nodes: 1,
        seconds: 5,
        patience: 3600,
        faults: Some(Classes::NONE),
        large_objects: false,
        registry,
        update: None,
        test,
    }
}

/// The message that the test harness would print for a failed test.
fn report_of(trial: Trial) -> String {
    let payload = catch_unwind(|| trial.run()).unwrap_err();
    payload.downcast_ref::<String>().unwrap().clone()
}

/// The report of a test that fails on three nodes, with the faults that the seeds choose.
fn failure(seeds: u64, test: fn(&mut Sim)) -> String {
    report_of(Trial { seeds, nodes: 3, faults: None, ..calm(test) })
}

#[gritmesh_sim::test(actors(Counter), seeds = 2, seconds = 5, faults(crashes))]
fn crashed_nodes_come_back_by_themselves(sim: &mut Sim) {
    let mut was_down = false;
    for _ in 0..100 {
        let counter = sim.actor::<Counter>("a");
        let _ = sim.block_on(async { counter.add(1).await });
        sim.advance(Duration::from_millis(50));
        was_down |= !sim.is_ready();
    }
    assert!(was_down, "some node crashed");
    sim.settle();
    assert!(sim.is_ready());
}

#[gritmesh_sim::test(registry = registry(), nodes = 1, seeds = 1, faults(none))]
fn a_registry_can_be_given(sim: &mut Sim) {
    assert_eq!(sim.len(), 1);
    let counter = sim.actor::<Counter>("a");
    assert_eq!(sim.block_on(async { counter.add(2).await }).unwrap(), Ok(2));
}

#[gritmesh_sim::test(actors(Cinema), large_objects, seeds = 3, seconds = 5, faults(crashes))]
fn actors_can_use_large_objects(sim: &mut Sim) {
    for _ in 0..20 {
        let cinema = sim.actor::<Cinema>("a");
        // A call may fail while a node is down.
        let _ = sim.block_on(async { cinema.render(9).await });
        sim.advance(Duration::from_millis(200));
    }
    sim.eventually("the film is rendered and shown", |sim| {
        let cinema = sim.actor::<Cinema>("a");
        let rendered = sim.block_on(async { cinema.render(20).await });
        let shown = sim.block_on(async { cinema.show(12).await });
        match (rendered, shown) {
            (Ok(Ok(200_000)), Ok(Ok(shown))) if shown == [12; 10_000] => Ok(()),
            (rendered, _) => Err(format!("{rendered:?} bytes are rendered, and others are shown")),
        }
    });
}

#[test]
fn the_smallest_seed_that_fails_is_reported_with_its_faults_and_how_to_repeat_it() {
    let report = failure(5, |_| panic!("a wrong answer"));
    let command =
        "    GRITMESH_SEED=1 cargo test -p this-package -- --exact --include-ignored attribute::this_test\n";
    for part in ["seed 1 fails: a wrong answer", "duration   5s", command] {
        assert!(report.contains(part), "{part}: {report}");
    }
}

#[test]
fn a_failure_is_the_same_when_it_is_repeated() {
    let test = |sim: &mut Sim| {
        let mut last = 0;
        for _ in 0..200 {
            let counter = sim.actor::<Counter>("a");
            let answer = sim.block_on(async { counter.add(1).await }).unwrap();
            // A volatile actor loses its state when its node crashes.
            let value = answer.unwrap_or(last + 1);
            assert!(value > last, "{value} after {last}, at {}", sim.now());
            last = value;
            sim.advance(Duration::from_millis(50));
        }
    };
    let report = failure(50, test);
    assert!(report.contains(" after "), "{report}");
    assert_eq!(report, failure(50, test));
}

#[test]
fn a_panic_of_a_handler_fails_the_test_though_nobody_looks_at_the_answer() {
    let report = failure(1, |sim| {
        let counter = sim.actor::<Counter>("a");
        let _ = sim.block_on(async { counter.add(0).await });
    });
    assert!(report.contains("a handler of counter/a panicked: nothing to add"), "{report}");
}

#[test]
fn a_message_that_is_on_its_way_when_the_test_returns_is_still_handled() {
    let test = |sim: &mut Sim| sim.actor::<Trap>("a").spring_later().send().unwrap();
    let report = report_of(Trial { registry: traps, ..calm(test) });
    assert!(report.contains("a handler of trap/a panicked: sprung too early"), "{report}");
}

#[test]
fn a_panic_of_a_destructor_at_the_end_of_the_run_fails_the_test() {
    let test = |sim: &mut Sim| {
        // The end of the run stops the node, but that must not break this invariant.
        sim.always("the node runs", |sim| sim.node(0).map(drop).ok_or_else(|| "it is down".to_owned()));
        let trap = sim.actor::<Trap>("a");
        sim.block_on(async { trap.arm().await }).unwrap().unwrap();
    };
    let report = report_of(Trial { registry: traps, ..calm(test) });
    assert!(report.contains("trap/a panicked: still armed") && !report.contains("it is down"), "{report}");
}

#[test]
fn a_panic_of_a_destructor_during_a_step_fails_the_test() {
    let roll_back = |sim: &mut Sim| {
        let trap = sim.actor::<DurableTrap>("a");
        assert!(sim.block_on(async { trap.arm_and_refuse().await }).unwrap().is_err());
    };
    let delete = |sim: &mut Sim| {
        let trap = sim.actor::<DurableTrap>("a");
        sim.block_on(async { trap.arm_and_delete().await }).unwrap().unwrap();
    };
    let store = |sim: &mut Sim| {
        let trap = sim.actor::<StoredTrap>("a");
        assert!(sim.block_on(async { trap.arm().await }).unwrap().is_err());
    };
    for test in [roll_back as fn(&mut Sim), delete, store] {
        let report = report_of(Trial {
            registry: || Registry::new().with::<DurableTrap>().with::<StoredTrap>(),
            ..calm(test)
        });
        assert!(report.contains("trap/a panicked: ") && report.contains("still armed"), "{report}");
    }
}

#[test]
fn a_panic_of_the_function_for_failed_messages_fails_the_test() {
    let registry = || {
        let mut types = traps();
        types.on_failed_message(|message| async move { assert!(message.method != "refuse", "no alert") });
        types
    };
    let test = |sim: &mut Sim| sim.actor::<Trap>("a").refuse().send().unwrap();
    let report = report_of(Trial { registry, ..calm(test) });
    assert!(report.contains("the function for failed messages panicked: no alert"), "{report}");
}

#[test]
fn a_panic_of_a_migration_fails_the_test() {
    let test = |sim: &mut Sim| {
        let wallet = sim.actor::<Wallet>("a");
        sim.block_on(async { wallet.pay_in(1).await }).unwrap().unwrap();
        sim.settle();
        let wallet = sim.actor::<broken::Wallet>("a");
        let _ = sim.block_on(async { wallet.pay_in(1).await });
    };
    let report = report_of(Trial {
        nodes: 3,
        seconds: 20,
        registry: || Registry::new().with::<Wallet>(),
        update: Some(|| Registry::new().with::<broken::Wallet>()),
        ..calm(test)
    });
    assert!(report.contains("unfit_state: wallet/a cannot be loaded"), "{report}");
    assert!(report.contains("version 0 is unknown"), "{report}");
}

#[gritmesh_sim::test(actors(broken::Wallet), update = Registry::new().with::<Wallet>(), seeds = 1, faults(none))]
fn a_state_of_a_newer_version_does_not_fail_the_test(sim: &mut Sim) {
    let wallet = sim.actor::<broken::Wallet>("a");
    sim.block_on(async { wallet.pay_in(1).await }).unwrap().unwrap();
    sim.eventually("the older build refuses the state", |sim| {
        let wallet = sim.actor::<Wallet>("a");
        match sim.block_on(async { wallet.pay_in(1).await }) {
            Ok(Err(CallError::NewerState { .. })) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn a_test_that_keeps_retrying_fails_with_advice() {
    let test = |sim: &mut Sim| {
        for _ in 0..100 {
            let trap = sim.actor::<Trap>("a");
            assert!(sim.block_on(async { trap.refuse().await }).unwrap().is_err());
            sim.advance(Duration::from_millis(100));
        }
    };
    let report = report_of(Trial { registry: traps, patience: 1, ..calm(test) });
    assert!(report.contains("it has kept calling for 6s") && report.contains("`patience`"), "{report}");
}

#[gritmesh_sim::test(actors(Counter), nodes = 1, seeds = 1, seconds = 1, patience = 5, faults(none))]
fn long_waits_between_calls_need_no_patience(sim: &mut Sim) {
    for _ in 0..2 {
        let counter = sim.actor::<Counter>("a");
        sim.block_on(async { counter.add(1).await }).unwrap().unwrap();
        sim.advance(Duration::from_secs(60));
    }
}

#[test]
fn a_panic_of_a_handler_is_a_finding_in_a_cluster_by_hand() {
    let mut sim = Sim::new(1).register::<Counter>().start();
    let counter = sim.actor::<Counter>("a");
    let _ = sim.block_on(async { counter.add(0).await });
    let findings = sim.world().findings();
    let [finding] = &findings[..] else { panic!("one handler panicked: {findings:?}") };
    assert_eq!(finding.code, PANIC);
    assert_eq!(finding.detail, "a handler of counter/a panicked: nothing to add");
}

#[test]
fn what_must_always_hold_is_looked_at_while_time_passes() {
    let report = failure(1, |sim| {
        sim.always("the first second never ends", |sim| match sim.now().as_nanos() / 1_000_000_000 {
            0..100 => Ok(()),
            second => Err(format!("it is second {second}")),
        });
        sim.advance(Duration::from_secs(200));
    });
    assert!(report.contains("the first second never ends: it is second 100"), "{report}");
}

#[test]
fn what_must_hold_in_the_end_may_take_some_time_but_not_forever() {
    let calls = |sim: &mut Sim| {
        let counter = sim.actor::<Counter>("a");
        sim.block_on(async { counter.add(1).await }).unwrap().map_err(|error| error.to_string())
    };
    let mut sim = Sim::new(1).register::<Counter>().start();
    let enough = sim.eventually("there are ten", |sim| match calls(sim)? {
        10.. => Ok("ten"),
        few => Err(format!("only {few}")),
    });
    assert_eq!(enough, "ten");
    let report = failure(1, |sim| sim.eventually("pigs fly", |_| Err("they walk".into())));
    assert!(report.contains("pigs fly: they walk"), "{report}");
}

#[test]
fn chosen_faults_alone_happen() {
    let faults = Some(Classes { crashes: true, ..Classes::NONE });
    let report = report_of(Trial { nodes: 3, seconds: 20, faults, ..calm(|_| panic!("to see the plan")) });
    assert!(report.contains(" crash n") && !report.contains("partition"), "{report}");
}

#[test]
fn a_plan_happens_by_itself_and_ends() {
    let seed = Seed::from_number(3);
    let classes = Classes { crashes: true, partitions: true, jitter: true, ..Classes::NONE };
    let plan = Plan::of_classes(&seed, classes, 5, Duration::from_secs(30));
    let mut sim = Sim::from_seed(seed).nodes(5).world(plan.options(TraceOptions::default())).launch();
    sim.begin_faults(&plan);
    let mut running_least = 5;
    for _ in 0..30 {
        sim.advance(Duration::from_secs(1));
        running_least = running_least.min(sim.running().count());
    }
    assert!(running_least < 5, "nodes crash");
    sim.settle();
    assert!(sim.is_ready() && sim.world().findings().is_empty());
}
