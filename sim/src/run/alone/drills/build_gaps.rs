//! Only one node has the new build, and that node stops for a while. Neither build harms what the other one has stored.

use std::time::Duration;

use gritmesh_actor::{KeptHistory, Registry, codec};
use gritmesh_core::{DynamicCall, NodeOptions};
use gritmesh_runtime::Rng;

use super::bounds::{choices, finish};
use super::build_cluster::{SOON, call_of, insist, leader, start_again, stop, tolerate_stalls};
use crate::cluster::Sim;

/// The number of steps that an archive makes. Its type keeps all of them, but the default of the nodes would not.
const FILES: u64 = 8;

mod old {
    use gritmesh_actor::{Map, actor, handlers};
    use serde::{Deserialize, Serialize};

    /// Has no plain fields, so only its entries show that it is not new.
    #[actor(name = "shelf", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Shelf {
        prices: Map<u64, u64>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Shelf {
        fn label(&mut self, item: u64, price: u64) {
            self.prices.insert(&item, &price).expect("the store works");
        }
    }
}

mod new {
    use gritmesh_actor::{CallError, Context, Map, actor, handlers};
    use serde::{Deserialize, Serialize};

    /// Begins with two items, whose price is 1.
    #[actor(name = "shelf", crate = gritmesh_actor)]
    #[derive(Serialize, Deserialize)]
    pub(super) struct Shelf {
        prices: Map<u64, u64>,
    }

    impl Default for Shelf {
        fn default() -> Self {
            let mut prices = Map::<u64, u64>::default();
            for item in 0..2_u64 {
                prices.insert(&item, &1).expect("a number can be encoded");
            }
            Self { prices }
        }
    }

    #[handlers(crate = gritmesh_actor)]
    impl Shelf {
        fn relabel(&mut self, item: u64, price: u64) {
            self.prices.insert(&item, &price).expect("the store works");
        }

        fn sell_out(&mut self) {
            self.prices.clear().expect("the store works");
        }

        #[query]
        fn offers(&self) -> Vec<Option<u64>> {
            (0..2_u64).map(|item| self.prices.get(&item).expect("the store works")).collect()
        }
    }

    #[actor(name = "archive", history(steps = 100), crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Archive {
        files: u64,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Archive {
        fn add_file(&mut self) {
            self.files += 1;
        }

        #[query]
        fn files(&self) -> u64 {
            self.files
        }
    }

    /// The old build has this type too.
    #[actor(name = "clerk", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Clerk;

    #[handlers(crate = gritmesh_actor)]
    impl Clerk {
        async fn hand_in(&mut self, files: u64, ctx: &mut Context<'_>) -> Result<(), CallError> {
            for _ in 0..files {
                ctx.actor::<Archive>("a").add_file().send()?;
            }
            Ok(())
        }
    }
}

struct Drill {
    sim: Sim,
    rng: Rng,
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = NodeOptions {
        shards: 1,
        history: KeptHistory { steps: Some(2), age: None },
        tables_pause: Duration::from_millis(20),
        ..NodeOptions::default()
    };
    tolerate_stalls(&mut options);
    options.limits.cut.look_every = Duration::from_millis(200);
    options.limits.builds.hand_over_every = Duration::from_millis(200);
    let shared = Registry::new().with::<new::Clerk>();
    let builds = [shared.clone().with::<old::Shelf>(), shared.with::<new::Shelf>().with::<new::Archive>()];
    let sim = Sim::new(seed).nodes(3).node_options(options).builds(builds).start();
    let preferred = leader(&sim, 0).expect("a ready cluster has leaders");
    let updated = (preferred + 1 + rng.below(2) as u16) % 3;
    let price = 2 + rng.below(100);
    let mut drill = Drill { sim, rng };
    drill.change("shelf/old", "label", &(0_u64, price));
    drill.sim.choose_build(updated, 1);
    stop(&mut drill.sim, updated);
    start_again(&mut drill.sim, updated);
    drill.fill_archive(updated);
    drill.change("shelf/changed", "relabel", &(0_u64, price));
    drill.change("shelf/emptied", "sell_out", &());
    drill.check_shelves(price);
    // The node stops although it keeps the shard, and although messages have followed its build.
    stop(&mut drill.sim, updated);
    drill.check_history();
    start_again(&mut drill.sim, updated);
    drill.check_shelves(price);
    assert_eq!(drill.files(), FILES, "the files of an archive after a time without its type");
    finish(&drill.sim)
}

impl Drill {
    fn call(&mut self, call: &DynamicCall) -> Vec<u8> {
        let node = self.rng.below(3) as u16;
        insist(&mut self.sim, node, call)
    }

    /// Makes a call that runs exactly once.
    fn change(&mut self, address: &str, method: &str, arguments: &impl serde::Serialize) {
        let arguments = codec::encode(arguments).expect("the arguments can be encoded");
        let key = Some(self.rng.next_u64().to_string());
        self.call(&DynamicCall { arguments, key, ..call_of(address, method) });
    }

    fn files(&mut self) -> u64 {
        codec::decode::<u64>(&self.call(&call_of("archive/a", "files"))).expect("the answer is a number")
    }

    /// Messages from the old build move the shard to the only node with their receiver's type. No call helps them.
    fn fill_archive(&mut self, updated: u16) {
        let sent = 1 + self.rng.below(3);
        self.change("clerk/a", "hand_in", &(sent,));
        let moves = self.sim.run_until(SOON, |sim| leader(sim, updated) == Some(updated));
        assert!(moves, "a message does not find the only node with its receiver's type");
        let until = self.sim.now() + SOON;
        while self.files() < sent {
            assert!(self.sim.now() < until, "messages do not arrive after their shard has moved");
            self.sim.advance(Duration::from_millis(200));
        }
        for _ in sent..FILES {
            self.change("archive/a", "add_file", &());
        }
    }

    /// The entries of `Default` fill only a collection that is new.
    fn check_shelves(&mut self, price: u64) {
        for (shelf, expected) in [
            ("shelf/old", [Some(price), None]),
            ("shelf/new", [Some(1), Some(1)]),
            ("shelf/changed", [Some(price), Some(1)]),
            ("shelf/emptied", [None, None]),
        ] {
            let answer = self.call(&call_of(shelf, "offers"));
            let offers = codec::decode::<Vec<Option<u64>>>(&answer).expect("the answer is a list");
            assert_eq!(offers, expected, "the prices of {shelf}, whose `Default` has two prices of 1");
        }
    }

    /// A leader that does not host a type cuts no history of that type.
    fn check_history(&mut self) {
        self.sim.advance(Duration::from_millis(1000 + self.rng.below(1000)));
        let archive = call_of("archive/a", "files").address;
        let is_whole = |sim: &Sim| {
            sim.running().all(|(node, _)| {
                let head = gritmesh_shard::head(&*sim.world().disk_contents(node), &archive);
                head.expect("a disk is readable").is_some_and(|head| head.steps() >= FILES)
            })
        };
        assert!(self.sim.run_until(SOON, is_whole), "a leader without a type cuts steps that the type keeps");
    }
}
