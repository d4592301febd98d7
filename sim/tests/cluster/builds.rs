//! Two builds of one application: messages that one build cannot run wait for the other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{Registry, codec};
use gritmesh_core::admin::{ActorCommand, ActorQuery};
use gritmesh_core::{DynamicCall, LetterStatus, NodeOptions};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode};
use gritmesh_sim::Sim;
use serde::Serialize;

/// Longer than the longest backoff.
const NEXT_ATTEMPT: Duration = Duration::from_secs(90);

/// In the old build, an order is paid by a reminder after ten seconds.
mod old {
    use std::time::Duration;

    use gritmesh_actor::{Context, ReminderError, Schedule, actor, handlers};
    use serde::{Deserialize, Serialize};

    #[actor(name = "order", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Order {
        paid: bool,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Order {
        async fn place(&mut self, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
            ctx.remind("pay", Schedule::after(Duration::from_secs(10)), ctx.this::<Self>().charge())
        }

        fn charge(&mut self) {
            self.paid = true;
        }

        #[query]
        fn is_paid(&self) -> bool {
            self.paid
        }
    }
}

/// In the new build, the method that pays has another name, and an order can make another order pay.
mod new {
    use std::time::Duration;

    use gritmesh_actor::{CallError, Context, ReminderError, Schedule, actor, handlers};
    use serde::{Deserialize, Serialize};

    #[actor(name = "order", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Order {
        paid: bool,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Order {
        async fn place(&mut self, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
            ctx.remind("pay", Schedule::after(Duration::from_secs(10)), ctx.this::<Self>().collect())
        }

        fn collect(&mut self) {
            self.paid = true;
        }

        /// Sends a message that the old build does not know.
        async fn collect_from(&mut self, other: String, ctx: &mut Context<'_>) -> Result<(), CallError> {
            ctx.actor::<Self>(&other).collect().send()
        }

        #[query]
        fn is_paid(&self) -> bool {
            self.paid
        }
    }
}

pub(super) fn call(
    sim: &mut Sim,
    actor_type: &str,
    id: &str,
    method: &str,
    arguments: &impl Serialize,
) -> Result<Vec<u8>, Failure> {
    call_through(sim, 0, (actor_type, id), method, arguments)
}

fn call_through(
    sim: &mut Sim,
    node: u16,
    (actor_type, id): (&str, &str),
    method: &str,
    arguments: &impl Serialize,
) -> Result<Vec<u8>, Failure> {
    let node = Arc::clone(sim.node(node).expect("all nodes run"));
    let call = DynamicCall {
        address: ActorAddress::new(actor_type, id).expect("the id is valid"),
        method: method.to_owned(),
        arguments: codec::encode(arguments).expect("the arguments can be written"),
        timeout: None,
        key: None,
        principal: None,
    };
    sim.block_on(async { node.call_dynamic(call).await }).expect("it has an outcome")
}

/// A cluster of three nodes that all run the old build, which has the index 0. The new build has the index 1.
struct Builds(Sim);

impl Builds {
    fn start() -> Self {
        let builds = [Registry::new().with::<old::Order>(), Registry::new().with::<new::Order>()];
        Self(Sim::new(5).nodes(3).builds(builds).start())
    }

    /// Gives a build to all nodes, one after another.
    fn roll(&mut self, build: usize) {
        (0..3).for_each(|node| self.0.roll(node, build));
    }

    /// Calls an order by the name of its type, because a node knows only the types of its own build.
    fn call(&mut self, id: &str, method: &str, arguments: &impl Serialize) -> Result<Vec<u8>, Failure> {
        call(&mut self.0, "order", id, method, arguments)
    }

    fn is_paid(&mut self, id: &str) -> bool {
        let answer = self.call(id, "is_paid", &()).expect("both builds have the query");
        codec::decode(&answer).expect("the answer is a boolean")
    }
}

#[test]
fn a_reminder_of_a_method_that_the_new_build_lacks_waits_for_the_old_one() {
    let mut builds = Builds::start();
    let order = builds.0.actor::<old::Order>("a");
    builds.0.block_on(async { order.place().await }).unwrap().unwrap();
    builds.roll(1);
    builds.0.advance(Duration::from_secs(100));
    assert!(!builds.is_paid("a"), "the new build has no such method");
    builds.roll(0);
    builds.0.advance(Duration::from_secs(5));
    assert!(builds.is_paid("a"), "the reminder was kept");
}

#[test]
fn calls_and_messages_that_the_old_build_cannot_run_find_the_one_node_with_the_new_one() {
    let mut builds = Builds::start();
    builds.0.roll(0, 1);
    let receivers: Vec<String> = (0..20).map(|number| format!("receiver {number}")).collect();
    for (number, receiver) in receivers.iter().enumerate() {
        let sent = builds.call(&format!("sender {number}"), "collect_from", &(receiver,));
        assert_eq!(sent.map(drop), Ok(()), "{receiver}");
    }
    builds.0.advance(Duration::from_secs(20));
    assert!(receivers.iter().all(|receiver| builds.is_paid(receiver)), "all messages have run");
}

/// An actor type that only the new build has.
mod returns {
    use gritmesh_actor::{actor, handlers};
    use serde::{Deserialize, Serialize};

    #[actor(name = "return", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Return {
        parcels: u32,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Return {
        fn take(&mut self) -> u32 {
            self.parcels += 1;
            self.parcels
        }
    }
}

#[test]
fn actors_of_a_type_that_one_node_hosts_live_there() {
    let old = Registry::new().with::<old::Order>();
    let new = Registry::new().with::<old::Order>().with::<returns::Return>();
    let mut sim = Sim::new(3).nodes(3).builds([old, new]).start();
    sim.roll(0, 1);
    for number in 0..20 {
        let id = format!("return {number}");
        for parcels in 1..=2 {
            let actor = sim.actor::<returns::Return>(&id);
            let taken = sim.block_on(async { actor.take().await }).expect("it has an outcome");
            assert_eq!(taken, Ok(parcels), "{id}");
        }
    }
}

/// A shop that sends parcels back. Its type is in both builds.
mod shops {
    use gritmesh_actor::{CallError, Context, actor, handlers};
    use serde::{Deserialize, Serialize};

    #[actor(name = "shop", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Shop;

    #[handlers(crate = gritmesh_actor)]
    impl Shop {
        async fn send_back(&mut self, to: String, ctx: &mut Context<'_>) -> Result<(), CallError> {
            ctx.actor::<super::returns::Return>(&to).take().send()
        }
    }
}

#[test]
fn messages_to_a_type_that_no_node_hosts_can_be_skipped_and_replayed() {
    let old = Registry::new().with::<shops::Shop>();
    let new = Registry::new().with::<shops::Shop>().with::<returns::Return>();
    let mut sim = Sim::new(15).nodes(3).builds([old, new]).start();
    for _ in 0..3 {
        assert_eq!(call(&mut sim, "shop", "a", "send_back", &("x",)).map(drop), Ok(()));
    }
    let address = |text: &str| text.parse::<ActorAddress>().expect("the address is valid");
    let (shop, receiver) = (address("shop/a"), address("return/x"));
    let letters = |sim: &mut Sim| -> Vec<LetterStatus> {
        let node = Arc::clone(sim.node(0).expect("all nodes run"));
        let letters = sim.block_on(async { node.ask_about(&receiver, ActorQuery::Letters, None).await });
        letters.expect("it has an outcome").expect("the leader answers")
    };
    sim.advance(NEXT_ATTEMPT);
    assert_eq!(letters(&mut sim), [], "the messages wait for a build");

    let node = Arc::clone(sim.node(1).expect("all nodes run"));
    let skip = ActorCommand::Skip { sender: Some(shop), sequence: 1 };
    let skipped = sim.block_on(async { node.administer(&receiver, skip).await });
    assert_eq!(skipped.expect("it has an outcome"), Ok(()));
    drop(node);
    sim.advance(NEXT_ATTEMPT);
    let skipped = letters(&mut sim);
    let found = skipped.iter().map(|letter| (letter.sequence, &*letter.method, &*letter.code));
    let found: Vec<_> = found.collect();
    assert_eq!(found, [(1, "take", "unknown_type")], "only the skipped message is a dead letter");

    (0..3).for_each(|node| sim.roll(node, 1));
    sim.advance(NEXT_ATTEMPT);
    let node = Arc::clone(sim.node(0).expect("all nodes run"));
    let replay = async {
        let message = node.message_of_letter(&receiver, &skipped[0]).await?;
        node.replay_letter(&receiver, &skipped[0], message, 1).await
    };
    let answer = sim.block_on(replay).expect("it has an outcome").expect("the new build runs the message");
    assert_eq!(codec::decode::<u32>(&answer).ok(), Some(3), "the other two messages have run before");
}

/// An actor type whose code differs between two builds: the old one stores euros, the new one stores cents.
mod versions {
    pub(super) mod euros {
        use gritmesh_actor::{actor, handlers};
        use serde::{Deserialize, Serialize};

        #[actor(name = "till", crate = gritmesh_actor)]
        #[derive(Default, Serialize, Deserialize)]
        pub(in super::super) struct Till {
            pub(super) euros: u64,
        }

        #[handlers(crate = gritmesh_actor)]
        impl Till {
            fn pay(&mut self, cents: u64) -> u64 {
                self.euros += cents / 100;
                self.euros * 100
            }
        }
    }

    pub(super) mod cents {
        use gritmesh_actor::{StateError, StoredState, actor, handlers};
        use serde::{Deserialize, Serialize};

        #[actor(name = "till", version = 1, crate = gritmesh_actor)]
        #[derive(Default, Serialize, Deserialize)]
        pub(in super::super) struct Till {
            cents: u64,
        }

        #[handlers(crate = gritmesh_actor)]
        impl Till {
            fn migrate(_from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
                Ok(Self { cents: old.read::<super::euros::Till>()?.euros * 100 })
            }

            fn pay(&mut self, cents: u64) -> u64 {
                self.cents += cents;
                self.cents
            }
        }
    }
}

#[test]
fn states_change_their_form_while_both_builds_run_and_nothing_is_lost() {
    use versions::{cents, euros};
    let builds = [Registry::new().with::<euros::Till>(), Registry::new().with::<cents::Till>()];
    let mut sim = Sim::new(11).nodes(3).builds(builds).start();
    let tills: Vec<String> = (0..20).map(|number| format!("till {number}")).collect();
    let pay = |sim: &mut Sim, till: &str, cents: u64| {
        let answer = call(sim, "till", till, "pay", &(cents,));
        answer.map(|bytes| codec::decode::<u64>(&bytes).expect("the answer is a number"))
    };
    let mut paid = vec![0; tills.len()];
    for node in 0..=3 {
        for (till, paid) in tills.iter().zip(&mut paid) {
            *paid += 300;
            assert_eq!(pay(&mut sim, till, 300), Ok(*paid), "{till}");
        }
        if node < 3 {
            sim.roll(node, 1);
        }
    }
    for (till, paid) in tills.iter().zip(paid) {
        assert_eq!(pay(&mut sim, till, 5), Ok(paid + 5), "{till}");
    }
}

/// A cluster with more nodes than replicas: most shards have no replica on the one node with the new build.
struct LargeCluster(Sim);

impl LargeCluster {
    const NODES: u16 = 6;
    const SHARDS: u32 = 16;

    /// How long a shard keeps an additional replica.
    const NEEDED_FOR: Duration = Duration::from_secs(60);

    fn start() -> Self {
        let builds = [Registry::new().with::<old::Order>(), Registry::new().with::<new::Order>()];
        let mut options = NodeOptions { shards: Self::SHARDS, ..NodeOptions::default() };
        options.limits.placement.needed_for = Self::NEEDED_FOR;
        options.limits.builds.kept = Duration::from_secs(5);
        let mut sim = Sim::new(21).nodes(Self::NODES).node_options(options).builds(builds).start();
        sim.roll(0, 1);
        sim.advance(Duration::from_secs(10));
        Self(sim)
    }

    /// The id of one order in each shard.
    fn orders(&self) -> Vec<String> {
        let node = self.0.node(0).expect("all nodes run");
        let mut orders = BTreeMap::new();
        for id in (0..1000).map(|number| format!("order {number}")) {
            let address = ActorAddress::new("order", &id).expect("the id is valid");
            let place = node.locate(&address).expect("all shards are served");
            orders.entry(place.shard).or_insert(id);
        }
        assert_eq!(orders.len(), Self::SHARDS as usize);
        orders.into_values().collect()
    }

    fn call(
        &mut self,
        node: u16,
        order: &str,
        method: &str,
        arguments: &impl Serialize,
    ) -> Result<(), FailureCode> {
        let answer = call_through(&mut self.0, node, ("order", order), method, arguments);
        answer.map(drop).map_err(|failure| failure.code)
    }

    fn is_paid(&mut self, order: &str) -> bool {
        let answer = call(&mut self.0, "order", order, "is_paid", &()).expect("both builds have the query");
        codec::decode(&answer).expect("the answer is a boolean")
    }

    /// For each shard, the number of changes of its replicas and the number of the replicas.
    fn replicas(&self) -> Vec<(u64, usize)> {
        let shards = self.0.node(0).expect("all nodes run").shard_statuses();
        shards.iter().map(|shard| (shard.epoch, shard.replicas.len())).collect()
    }
}

#[test]
fn one_node_with_the_new_build_runs_calls_for_all_shards_without_endless_copies() {
    /// To add a replica takes three changes, and to remove one takes two.
    const CHANGES_MAX: u64 = 8;
    let mut cluster = LargeCluster::start();
    let orders = cluster.orders();
    let before = cluster.replicas();
    assert!(before.iter().all(|(_, replicas)| *replicas == 3), "{before:?}");
    for round in 0..8 {
        for (order, through) in orders.iter().zip((0..LargeCluster::NODES).cycle().skip(round)) {
            assert_eq!(cluster.call(through, order, "collect", &()), Ok(()), "{order} through {through}");
        }
        cluster.0.advance(Duration::from_secs(10));
    }
    let after = cluster.replicas();
    assert!(after.iter().any(|(_, replicas)| *replicas == 4), "{after:?}");
    for ((before, _), (after, _)) in before.iter().zip(&after) {
        assert!(after - before <= CHANGES_MAX, "a shard is copied again and again: {before} to {after}");
    }

    // Without the new build, calls to its methods fail at once, and the additional replicas are removed.
    cluster.0.roll(0, 0);
    cluster.0.advance(LargeCluster::NEEDED_FOR + Duration::from_secs(20));
    let begun = cluster.0.now();
    for order in &orders {
        assert_eq!(cluster.call(1, order, "collect", &()), Err(FailureCode::UnknownMethod), "{order}");
    }
    assert!(cluster.0.now() - begun < Duration::from_secs(2), "{:?}", cluster.0.now() - begun);
    let returned = cluster.replicas();
    assert!(returned.iter().all(|(_, replicas)| *replicas == 3), "{returned:?}");
    cluster.0.advance(Duration::from_secs(30));
    assert_eq!(cluster.replicas(), returned, "nothing moves any more");
}

#[test]
fn one_node_with_the_new_build_runs_messages_for_all_shards() {
    let mut cluster = LargeCluster::start();
    let orders = cluster.orders();
    for (number, order) in orders.iter().enumerate() {
        let sent = cluster.call(1, &format!("sender {number}"), "collect_from", &(order,));
        assert_eq!(sent, Ok(()), "{order}");
    }
    cluster.0.advance(Duration::from_secs(30));
    assert!(orders.iter().all(|order| cluster.is_paid(order)), "all messages have run");
}

#[test]
fn the_higher_version_leads_while_both_builds_are_needed() {
    let (mut old, mut new) = (Registry::new().with::<old::Order>(), Registry::new().with::<new::Order>());
    old.set_version("1.9").expect("the version is valid");
    new.set_version("1.10").expect("the version is valid");
    let mut sim = Sim::new(4).nodes(3).builds([old, new]).start();
    sim.roll(0, 1);
    sim.advance(Duration::from_secs(10));
    let node = sim.node(1).expect("all nodes run");
    let is_elsewhere = |id: &String| {
        let address = ActorAddress::new("order", id).expect("the id is valid");
        node.locate(&address).expect("all shards are served").name != "n0"
    };
    let order = (0..100).map(|number| format!("order {number}")).find(is_elsewhere);
    let order = order.expect("the old build leads some shards");
    let mut call = |method| call(&mut sim, "order", &order, method, &()).map(drop).map_err(|it| it.code);
    assert_eq!(call("collect"), Ok(()));
    // Only the old build has this method. The call waits until its deadline.
    assert_eq!(call("charge"), Err(FailureCode::NotDelivered));
    assert_eq!(call("collect"), Ok(()));
    sim.advance(Duration::from_secs(60));
    let answer = self::call(&mut sim, "order", &order, "charge", &());
    assert_eq!(answer.map(drop), Ok(()), "the old build has its turn after a minute");
}

/// Defines a build in which the method `take` of a mailbox has these additional parameters.
macro_rules! mailbox {
    ($module:ident, $($parameters:tt)*) => {
        mod $module {
            use gritmesh_actor::{actor, handlers};
            use serde::{Deserialize, Serialize};

            #[actor(name = "mailbox", crate = gritmesh_actor)]
            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Mailbox {
                bytes: usize,
            }

            #[handlers(crate = gritmesh_actor)]
            impl Mailbox {
                fn take(&mut self, text: String, $($parameters)*) -> usize {
                    self.bytes += text.len();
                    self.bytes
                }
            }
        }
    };
}

mailbox!(plain,);
mailbox!(urgent, #[default] _is_urgent: bool);

#[test]
fn a_large_call_with_a_new_parameter_finds_the_new_build() {
    let builds = [Registry::new().with::<plain::Mailbox>(), Registry::new().with::<urgent::Mailbox>()];
    let mut sim = Sim::new(3).nodes(3).builds(builds).start();
    sim.roll(0, 1);
    let text = "x".repeat(100_000);
    for id in ["a", "b", "c", "d", "e", "f"] {
        let taken = call(&mut sim, "mailbox", id, "take", &(&text, true));
        assert_eq!(taken, Ok(codec::encode(&text.len()).unwrap()), "{id}");
    }
    let refused = call(&mut sim, "mailbox", "g", "take", &(&text, "no flag"));
    assert_eq!(refused.unwrap_err().code, FailureCode::BadArguments);
}
