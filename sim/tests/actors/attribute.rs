//! Tests which errors make a simulated test fail, and what the report shows.

use std::panic::catch_unwind;
use std::time::Duration;

use gritmesh_actor::{AttachmentError, Context, LargeBlob, Registry, actor, handlers};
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

/// The message that the test harness would print for a failed test.
fn failure(seeds: u64, test: fn(&mut Sim)) -> String {
    let module = module_path!();
    let trial = Trial {
        name: "this_test",
        module,
        seeds,
        nodes: 3,
        seconds: 5,
        faults: None,
        large_objects: false,
        registry,
        update: None,
        test,
    };
    let payload = catch_unwind(|| trial.run()).unwrap_err();
    payload.downcast_ref::<String>().unwrap().clone()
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
    for part in ["seed 1 fails: a wrong answer", "duration   5s", "    GRITMESH_SEED=1 cargo test this_test"]
    {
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
    let trial = Trial {
        name: "this_test",
        module: module_path!(),
        seeds: 1,
        nodes: 3,
        seconds: 20,
        faults: Some(Classes { crashes: true, ..Classes::NONE }),
        large_objects: false,
        registry,
        update: None,
        test: |_| panic!("to see the plan"),
    };
    let payload = catch_unwind(|| trial.run()).unwrap_err();
    let report = payload.downcast_ref::<String>().unwrap();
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
