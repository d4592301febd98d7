//! The builds of the applications in the drills about deployments, rolling updates and upgrades.

use gritmesh_actor::Registry;

/// The number of the build whose states no other build can read.
pub(super) const VERSIONED: u64 = 5;

/// The number of the only build whose carts set reminders.
pub(super) const HOLDING: u64 = 6;

/// Declares a build of the actor type `cart`.
macro_rules! cart {
    ($module:ident, $build:literal $(, version = $version:literal)?) => {
        mod $module {
            use std::time::Duration;

            use gritmesh_actor::{Context, actor, handlers};
            use serde::{Deserialize, Serialize};

            #[actor(name = "cart", $(version = $version,)? crate = gritmesh_actor)]
            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Cart {
                newest: u64,
                runs: u64,
            }

            #[handlers(crate = gritmesh_actor)]
            impl Cart {
                /// Returns the highest build that has run the cart before, and the present build.
                fn run(&mut self) -> (u64, u64) {
                    let before = self.newest;
                    self.newest = before.max($build);
                    (before, $build)
                }

                async fn linger(&mut self, ctx: &mut Context<'_>) {
                    ctx.sleep(Duration::from_secs(2)).await;
                    self.runs += 1;
                }

                fn count(&mut self) -> u64 {
                    self.runs += 1;
                    self.runs
                }

                /// Like `run`, but changes nothing.
                #[query]
                fn look(&self) -> (u64, u64) {
                    (self.newest, $build)
                }
            }
        }
    };
}

cart!(one, 1);
cart!(two, 2);
cart!(three, 3);
cart!(four, 4);
cart!(versioned, 5, version = 1);

mod holding {
    use std::time::Duration;

    use gritmesh_actor::{Context, ReminderError, Schedule, actor, handlers};
    use serde::{Deserialize, Serialize};

    #[actor(name = "cart", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Cart {
        newest: u64,
        runs: u64,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Cart {
        fn hold(&mut self, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
            ctx.remind("hold", Schedule::after(Duration::from_secs(3600)), ctx.this::<Self>().release())
        }

        fn release(&mut self) {}
    }
}

/// The build of carts with this number, from 1 to [`HOLDING`].
pub(super) fn carts(build: u64) -> Option<Registry> {
    let types = Registry::new();
    Some(match build {
        1 => types.with::<one::Cart>(),
        2 => types.with::<two::Cart>(),
        3 => types.with::<three::Cart>(),
        4 => types.with::<four::Cart>(),
        VERSIONED => types.with::<versioned::Cart>(),
        HOLDING => types.with::<holding::Cart>(),
        _ => return None,
    })
}

mod old {
    use gritmesh_actor::{actor, handlers};
    use serde::{Deserialize, Serialize};

    #[actor(name = "order", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Order {
        paid: bool,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Order {
        fn charge(&mut self) {
            self.paid = true;
        }

        fn take(&mut self, text: String) -> usize {
            text.len()
        }

        #[query]
        fn is_paid(&self) -> bool {
            self.paid
        }
    }
}

/// Pays by another method, and has a further parameter and a further type.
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
        fn collect(&mut self) {
            self.paid = true;
        }

        async fn collect_from(&mut self, other: String, ctx: &mut Context<'_>) -> Result<(), CallError> {
            ctx.actor::<Self>(&other).collect().send()
        }

        fn take(&mut self, text: String, #[default] _is_urgent: bool) -> usize {
            text.len()
        }

        #[query]
        fn is_paid(&self) -> bool {
            self.paid
        }
    }

    #[actor(name = "parcel", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Parcel {
        scans: u64,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Parcel {
        fn scan(&mut self) {
            self.scans += 1;
        }

        fn scan_later(&mut self, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
            // The name differs from the method, so that code which confuses the two fails.
            ctx.remind("customs", Schedule::after(Duration::from_secs(6)), ctx.this::<Self>().scan())
        }

        #[query]
        fn scans(&self) -> u64 {
            self.scans
        }
    }
}

/// The builds before and after a rolling update. The earlier one cannot read the carts of the later one.
pub(super) fn rolled() -> [Registry; 2] {
    let mut old = Registry::new().with::<old::Order>().with::<one::Cart>();
    let mut new = Registry::new().with::<new::Order>().with::<new::Parcel>().with::<versioned::Cart>();
    old.set_version("1.9").expect("the version is valid");
    new.set_version("1.10").expect("the version is valid");
    [old, new]
}
