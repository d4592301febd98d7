//! A volatile type that becomes durable in the next build.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{KeptHistory, Registry, codec};
use gritmesh_core::{DynamicCall, NodeOptions};
use gritmesh_runtime::ActorAddress;
use gritmesh_sim::{NodeIndex, Sim};

/// In the old build, ledgers are volatile.
mod old {
    use gritmesh_actor::{CallError, Context, actor, handlers};
    use serde::{Deserialize, Serialize};

    #[actor(volatile, name = "ledger", crate = gritmesh_actor)]
    #[derive(Default)]
    pub(super) struct Ledger {
        sales: u32,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Ledger {
        fn book(&mut self) {
            self.sales += 1;
        }
    }

    #[actor(name = "shop", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Shop {
        sold: u32,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Shop {
        async fn sell(&mut self, ctx: &mut Context<'_>) -> Result<(), CallError> {
            self.sold += 1;
            ctx.actor::<Ledger>(ctx.address().id()).book().send()
        }
    }
}

/// In the new build, ledgers are durable, and so are the messages to them.
mod new {
    use gritmesh_actor::{CallError, Context, actor, handlers};
    use serde::{Deserialize, Serialize};

    #[actor(name = "ledger", history(forever), crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Ledger {
        sales: u32,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Ledger {
        fn book(&mut self) {
            self.sales += 1;
        }

        #[query]
        fn sales(&self) -> u32 {
            self.sales
        }
    }

    #[actor(name = "shop", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Shop {
        sold: u32,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Shop {
        async fn sell(&mut self, ctx: &mut Context<'_>) -> Result<(), CallError> {
            self.sold += 1;
            ctx.actor::<Ledger>(ctx.address().id()).book().send()
        }
    }
}

/// While only one node has the new build, its shops send durable messages to ledgers that are still volatile.
/// These ledgers run the messages, but do not store their sequence numbers. When the ledgers become durable,
/// the shops' later messages must not wait for these first ones.
#[test]
fn actors_that_become_durable_get_the_next_messages() {
    let old = Registry::new().with::<old::Ledger>().with::<old::Shop>();
    let new = Registry::new().with::<new::Ledger>().with::<new::Shop>();
    let mut sim = Sim::new(6).nodes(3).builds([old, new]).start();
    sim.roll(0, 1);
    sim.advance(Duration::from_secs(10));
    let host = |actor_type: &str, id: &String| {
        let address = ActorAddress::new(actor_type, id).expect("the id is valid");
        sim.node(0).and_then(|node| node.locate(&address)).expect("all shards are served").name
    };
    let is_mixed = |id: &String| host("shop", id) == "n0" && host("ledger", id) != "n0";
    let ids: Vec<String> = (0..100).map(|number| number.to_string()).filter(is_mixed).take(5).collect();
    let sell = |sim: &mut Sim| {
        for id in &ids {
            let shop = sim.node(0).expect("all nodes run").actor::<new::Shop>(id);
            let sold = sim.block_on(async { shop.sell().await }).expect("it has an outcome");
            assert_eq!(sold, Ok(()), "shop {id}");
        }
        sim.advance(Duration::from_secs(5));
    };
    sell(&mut sim);
    sim.roll(1, 1);
    sim.roll(2, 1);
    sell(&mut sim);
    let mut sales = Vec::new();
    for id in &ids {
        let ledger = sim.actor::<new::Ledger>(id);
        sales.push(sim.block_on(async { ledger.sales().await }).expect("it has an outcome"));
    }
    assert!(sales.contains(&Ok(1)), "no ledger was volatile at first: {sales:?}");
    assert!(!sales.contains(&Ok(0)), "a message waits for one that was processed: {sales:?}");
}

/// Starts a cluster whose build 0 has durable ledgers, and whose build 1 has volatile ones.
fn start_durable(seed: u64) -> Sim {
    let builds = [Registry::new().with::<new::Ledger>(), Registry::new().with::<old::Ledger>()];
    let history = KeptHistory { steps: Some(4), age: None };
    let options = NodeOptions { shards: 1, history, ..NodeOptions::default() };
    Sim::new(seed).nodes(3).node_options(options).builds(builds).start()
}

fn roll_all(sim: &mut Sim, build: usize) {
    (0..3).for_each(|node| sim.roll(node, build));
}

#[test]
fn a_stored_message_waits_while_its_actor_is_volatile() {
    let (mut sim, delay) = (start_durable(7), Duration::from_secs(60));
    let address = ActorAddress::new("ledger", "a").unwrap();
    let (method, arguments) = ("book".to_owned(), codec::encode_no_arguments());
    let book = DynamicCall { address, method, arguments, timeout: None, key: None, principal: None };
    let node = Arc::clone(sim.node(0).unwrap());
    sim.block_on(async move { node.send_durably(book, delay).await }).unwrap().unwrap();
    roll_all(&mut sim, 1);
    sim.advance(delay + Duration::from_secs(10));
    roll_all(&mut sim, 0);
    sim.advance(Duration::from_secs(30));
    let ledger = sim.actor::<new::Ledger>("a");
    assert_eq!(sim.block_on(async { ledger.sales().await }).unwrap(), Ok(1));
}

#[test]
fn a_history_is_not_cut_while_its_actor_is_volatile() {
    let mut sim = start_durable(8);
    for _ in 0..20 {
        let ledger = sim.actor::<new::Ledger>("a");
        sim.block_on(async { ledger.book().await }).unwrap().unwrap();
    }
    roll_all(&mut sim, 1);
    sim.advance(Duration::from_secs(10));
    let address = ActorAddress::new("ledger", "a").unwrap();
    let head = gritmesh_shard::head(&*sim.world().disk_contents(NodeIndex(0)), &address);
    assert_eq!(head.unwrap().unwrap().steps(), 20);
}
