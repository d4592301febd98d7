//! Queries run while a handler of their actor waits, on the state from before the handler.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{ActorLimits, CallError, Context, Map, Registry, StateError, actor, handlers};
use gritmesh_runtime::FailureCode;
use serde::{Deserialize, Serialize};

use crate::host::LocalHost;
use crate::probe::Probe;
use crate::virtual_time::{Pending, World};

const MS: Duration = Duration::from_millis(1);

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Desk {
    total: u64,
    entries: Map<String, u64>,
}

#[handlers(crate = gritmesh_actor)]
impl Desk {
    async fn add(&mut self, number: u64) -> u64 {
        self.total += number;
        self.total
    }

    /// Changes the state, and then waits.
    async fn add_slowly(&mut self, number: u64, ms: u64, ctx: &mut Context<'_>) -> Result<u64, StateError> {
        self.total += number;
        self.entries.insert("last", &number)?;
        ctx.sleep(Duration::from_millis(ms)).await;
        Ok(self.total)
    }

    /// Changes the state, and then waits for another desk, which asks for the total of this one.
    async fn ask(&mut self, number: u64, other: String, ctx: &mut Context<'_>) -> String {
        self.total += number;
        let own = ctx.address().id().to_owned();
        ctx.actor::<Self>(&other).total_of(own).await.unwrap_or_else(|error| error.to_string())
    }

    /// The total of another desk, or the code of the error.
    async fn total_of(&mut self, other: String, ctx: &mut Context<'_>) -> String {
        match ctx.actor::<Self>(&other).total().await {
            Ok(total) => total.to_string(),
            Err(error) => error.code().as_str().to_owned(),
        }
    }

    #[query]
    fn total(&self) -> u64 {
        self.total
    }

    #[query]
    async fn total_later(&self, ms: u64, ctx: &mut Context<'_>) -> u64 {
        ctx.sleep(Duration::from_millis(ms)).await;
        self.total
    }

    #[query]
    fn last(&self) -> Result<Option<u64>, StateError> {
        self.entries.get("last")
    }
}

/// A host whose actors have at most this number of waiting queries each.
fn world(waiting_queries: u16) -> (World, Arc<LocalHost>) {
    world_with(ActorLimits { waiting_queries, ..ActorLimits::PRODUCTION })
}

fn world_with(limits: ActorLimits) -> (World, Arc<LocalHost>) {
    let (world, mut registry) = (World::default(), Registry::new());
    registry.register::<Desk>().unwrap();
    let host = LocalHost::with_limits(world.clone(), world.clone(), registry, limits);
    host.attach_store();
    (world, host)
}

fn add(world: &World, host: &Arc<LocalHost>, number: u64) -> Pending<Result<u64, CallError>> {
    let desk = host.actor::<Desk>("a");
    world.begin(async move { desk.add(number).await })
}

fn add_slowly(
    world: &World,
    host: &Arc<LocalHost>,
    number: u64,
    ms: u64,
) -> Pending<Result<u64, CallError<StateError>>> {
    let desk = host.actor::<Desk>("a");
    world.begin(async move { desk.add_slowly(number, ms).await })
}

fn total(world: &World, host: &Arc<LocalHost>) -> Pending<Result<u64, CallError>> {
    let desk = host.actor::<Desk>("a");
    world.begin(async move { desk.total().await })
}

#[test]
fn queries_see_the_state_from_before_the_waiting_handler() {
    let (world, host) = world(16);
    assert_eq!(add(&world, &host, 5).take(), Some(Ok(5)));
    let (first, second) = (add_slowly(&world, &host, 1, 10), add_slowly(&world, &host, 2, 10));
    let last = || {
        let desk = host.actor::<Desk>("a");
        world.begin(async move { desk.last().await }).take()
    };
    assert_eq!((total(&world, &host).take(), last()), (Some(Ok(5)), Some(Ok(None))));
    assert_eq!((first.take(), second.take()), (None, None));
    world.advance(10 * MS);
    assert_eq!(first.take(), Some(Ok(6)));
    assert_eq!((total(&world, &host).take(), last()), (Some(Ok(6)), Some(Ok(Some(1)))));
    assert_eq!(second.take(), None);
    world.advance(10 * MS);
    assert_eq!((second.take(), total(&world, &host).take()), (Some(Ok(8)), Some(Ok(8))));
}

#[test]
fn a_query_waits_until_the_state_that_it_has_read_is_committed() {
    let (world, host) = world(16);
    host.store().hold();
    let added = add(&world, &host, 5);
    let slow = add_slowly(&world, &host, 1, 10);
    let query = total(&world, &host);
    assert_eq!((added.take(), query.take()), (None, None));
    host.store().release();
    world.settle();
    assert_eq!((added.take(), query.take(), slow.take()), (Some(Ok(5)), Some(Ok(5)), None));
}

#[test]
fn no_query_reads_a_state_that_was_rolled_back() {
    let (world, host) = world(16);
    host.store().hold();
    let (added, slow) = (add(&world, &host, 5), add_slowly(&world, &host, 1, 10));
    let query = total(&world, &host);
    host.store().refuse(FailureCode::NotDelivered);
    world.settle();
    assert!(matches!((added.take(), query.take()), (Some(Err(_)), Some(Err(_)))));
    let query = total(&world, &host);
    assert_eq!(query.take(), None, "the actor must be loaded again first");
    world.advance(10 * MS);
    assert!(matches!(slow.take(), Some(Err(_))));
    assert_eq!(query.take(), Some(Ok(0)));
}

#[test]
fn a_handler_can_wait_for_an_actor_that_queries_it() {
    let (world, host) = world(16);
    let ask = |other: &str| {
        let (desk, other) = (host.actor::<Desk>("a"), other.to_owned());
        world.begin(async move { desk.ask(5, other).await }).take()
    };
    assert_eq!(ask("b"), Some(Ok("0".into())));
    assert_eq!(ask("b"), Some(Ok("5".into())));
    assert_eq!(ask("a"), Some(Ok("deadlock: desk/a -> desk/a".into())), "`total_of` is no query");
}

#[test]
fn a_query_that_cannot_run_is_refused_if_the_handler_waits_for_it() {
    let (world, host) = world(0);
    let slow = add_slowly(&world, &host, 1, 10);
    let query = total(&world, &host);
    world.advance(9 * MS);
    assert_eq!((slow.take(), query.take()), (None, None), "it runs after the handler");
    world.advance(MS);
    assert_eq!((slow.take(), query.take()), (Some(Ok(1)), Some(Ok(1))));
    let desk = host.actor::<Desk>("a");
    let asked = world.begin(async move { desk.ask(5, "b".into()).await });
    assert_eq!(asked.take(), Some(Ok("not_delivered".into())));
}

#[test]
fn a_waiting_query_delays_no_handler_and_ends_by_its_deadline() {
    let (world, host) = world(16);
    let slow = add_slowly(&world, &host, 1, 10);
    let later = |deadline: u32| {
        let desk = host.actor::<Desk>("a");
        world.begin(async move { desk.total_later(100).deadline(deadline * MS).await })
    };
    let (patient, impatient) = (later(1_000), later(50));
    world.advance(10 * MS);
    assert_eq!((slow.take(), add(&world, &host, 1).take()), (Some(Ok(1)), Some(Ok(2))));
    world.advance(40 * MS);
    assert!(matches!(impatient.take(), Some(Err(CallError::NoAnswer { .. }))));
    assert_eq!(patient.take(), None);
    world.advance(50 * MS);
    assert_eq!(patient.take(), Some(Ok(0)));
}

#[test]
fn the_number_of_waiting_queries_is_limited() {
    let (world, host) = world(1);
    let slow = add_slowly(&world, &host, 1, 1_000);
    let desk = host.actor::<Desk>("a");
    let first = world.begin(async move { desk.total_later(100).await });
    let second = total(&world, &host);
    world.advance(99 * MS);
    assert_eq!((first.take(), second.take()), (None, None));
    world.advance(MS);
    assert_eq!((first.take(), second.take(), slow.take()), (Some(Ok(0)), Some(Ok(0)), None));
}

#[test]
fn queries_run_while_the_maximum_number_of_commits_is_pending() {
    let limits = ActorLimits { outstanding: 2, waiting_queries: 1, ..ActorLimits::PRODUCTION };
    let (world, host) = world_with(limits);
    host.store().hold();
    let (added, slow) = (add(&world, &host, 5), add_slowly(&world, &host, 1, 10));
    let queries = [(); 3].map(|()| total(&world, &host));
    let pending = host.activation("desk/a").unwrap().status().outstanding;
    assert_eq!(pending, 4, "all queries have run, and their answers wait for the step before");
    host.store().release();
    world.settle();
    assert_eq!((added.take(), slow.take()), (Some(Ok(5)), None));
    assert_eq!(queries.map(|query| query.take()), [(); 3].map(|()| Some(Ok(5))));
}

#[test]
fn queries_of_a_volatile_actor_wait_for_its_handler() {
    let (world, host) = crate::probe::world();
    let (probe, other) = (host.actor::<Probe>("a"), host.actor::<Probe>("a"));
    let slow = world.begin(async move { probe.slow(1, 10).await });
    let query = world.begin(async move { other.seen().await });
    world.advance(9 * MS);
    assert_eq!((slow.take(), query.take()), (None, None));
    world.advance(MS);
    assert_eq!((slow.take(), query.take()), (Some(Ok(1)), Some(Ok(vec![1]))));
}
