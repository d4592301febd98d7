//! Durable carts, whose builds are deployed while the cluster runs.
//!
//! All builds have the same fields and methods. A cart remembers which builds have run it, so its answers show whether
//! it has returned to an older one. In runs with guests, each build also has the actor type of `wasm/fixtures/probe.wat`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gritmesh_actor::{Context, Registry};
use gritmesh_core::{BuildLoader, LoadedBuild};
use gritmesh_runtime::{Failure, FailureCode, Seed};
use gritmesh_wasm_host::GuestSettings;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::answer::{Ran, count};
use super::observer::Observer;
use crate::history::{BuildMark, History};
use crate::module_loader::ModuleLoader;
use crate::world::{NodeIndex, TraceWriter};

/// The name of the actor type.
pub(crate) const CART: &str = "cart";

/// The name of the sandboxed actor type, and its module.
pub(crate) const GUEST: &str = "wprobe";
const GUEST_MODULE: &[u8] = include_bytes!("../../../wasm/fixtures/probe.wasm");

/// The limit of points for one run of a guest's handler. The guest's method `spin` uses 60,000 points three times, and
/// waits in between. So it exceeds this limit the second time.
const GUEST_POINTS: u64 = 100_000;

/// Share of the builds that a node cannot load during the faults, as if its disk were full.
const LACKING: f64 = 0.1;

/// The state of a cart.
#[derive(Default, Serialize, Deserialize)]
struct Orders {
    ran: Ran,
    /// The builds that have run the cart.
    builds: BTreeSet<u64>,
}

impl Orders {
    /// Executes an order. Returns the current build, and the builds that have run the cart before.
    fn take(&mut self, number: u64, build: u64, ctx: &Context<'_>) -> (u64, BTreeSet<u64>) {
        if let Some(observer) = ctx.resource::<Observer>() {
            observer.run_build(build);
        }
        count(&mut self.ran, number);
        let earlier = self.builds.clone();
        self.builds.insert(build);
        (build, earlier)
    }
}

/// Declares a build with the actor type `cart`.
macro_rules! build {
    ($module:ident, $build:literal) => {
        mod $module {
            use std::collections::BTreeSet;

            use gritmesh_actor::{Context, actor, handlers};
            use serde::{Deserialize, Serialize};

            use crate::workload::answer::Ran;
            use crate::workload::cart::Orders;

            #[actor(name = "cart", idle_after = "1s", crate = gritmesh_actor)]
            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Cart {
                orders: Orders,
            }

            #[handlers(crate = gritmesh_actor)]
            impl Cart {
                async fn order(&mut self, number: u64, ctx: &mut Context<'_>) -> (u64, BTreeSet<u64>) {
                    self.orders.take(number, $build, ctx)
                }

                #[query]
                fn ran(&self) -> Ran {
                    self.orders.ran.clone()
                }
            }
        }
    };
}

build!(one, 1);
build!(two, 2);
build!(three, 3);
build!(four, 4);
build!(five, 5);
build!(six, 6);
build!(seven, 7);
build!(eight, 8);

/// The number of builds. The first one has the number 1.
pub(crate) const CART_BUILDS: u64 = 8;

fn builds() -> [Registry; CART_BUILDS as usize] {
    [
        Registry::new().with::<one::Cart>(),
        Registry::new().with::<two::Cart>(),
        Registry::new().with::<three::Cart>(),
        Registry::new().with::<four::Cart>(),
        Registry::new().with::<five::Cart>(),
        Registry::new().with::<six::Cart>(),
        Registry::new().with::<seven::Cart>(),
        Registry::new().with::<eight::Cart>(),
    ]
}

/// Returns a function that creates the loader of each node. The seed determines which builds a node cannot load during
/// the faults.
pub(crate) fn cart_loaders(
    history: Arc<Mutex<History>>,
    seed: Seed,
) -> impl Fn(NodeIndex, TraceWriter) -> Arc<dyn BuildLoader> {
    let builds: BTreeMap<u64, Registry> = (1..).zip(builds()).collect();
    let has_guests = history.lock().guests.is_some();
    let modules =
        has_guests.then(|| Arc::new(ModuleLoader::new(GuestSettings::default().with_points(GUEST_POINTS))));
    move |node: NodeIndex, notes: TraceWriter| {
        let (history, seed) = (Arc::clone(&history), seed.child(&node.to_string()));
        if let Some(carts) = &mut history.lock().carts {
            carts.lacking.remove(&node);
        }
        let (builds, modules) = (builds.clone(), modules.clone());
        Arc::new(CartLoader { history, node, notes, seed, builds, modules }) as Arc<dyn BuildLoader>
    }
}

/// Loads the builds of carts on one node. A bundle contains only the number of its build.
struct CartLoader {
    history: Arc<Mutex<History>>,
    node: NodeIndex,
    notes: TraceWriter,
    seed: Seed,
    builds: BTreeMap<u64, Registry>,
    /// `None` if the run has no guests.
    modules: Option<Arc<ModuleLoader>>,
}

impl BuildLoader for CartLoader {
    fn load(&self, bundle: &[u8]) -> Result<LoadedBuild, Failure> {
        let refused = |detail: &str| Failure::new(FailureCode::BadArguments, detail);
        let number = String::from_utf8_lossy(bundle).parse::<u64>().unwrap_or(0);
        let Some(build) = self.builds.get(&number) else {
            return Err(refused("the bundle is corrupt"));
        };
        let mut history = self.history.lock();
        let Some(carts) = &mut history.carts else { return Err(refused("this run has no carts")) };
        if !carts.all_load && self.seed.child(&number.to_string()).rng().chance(LACKING) {
            carts.lacking.insert(self.node);
            history.reach(BuildMark::FailsToLoad);
            self.notes.note(&format!("build {number} cannot be loaded"));
            return Err(refused("the disk is full"));
        }
        carts.loaded.entry(number).or_default().insert(self.node);
        self.notes.note(&format!("build {number} is loaded"));
        let mut types: Vec<_> = build.types().cloned().collect();
        if let Some(modules) = &self.modules {
            types.extend(modules.load(GUEST_MODULE).expect("the module of the load is valid").types);
        }
        Ok(LoadedBuild { types })
    }
}
