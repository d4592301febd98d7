//! Builds of lockers, which differ in the version and the form of their state, and in the name of one method.

use gritmesh_actor::Registry;

/// How a build of lockers differs from the others.
#[derive(Clone, Copy, Debug)]
pub(super) struct LockerBuild {
    pub(super) number: u64,
    pub(super) version: u32,
    /// The oldest version that can read the states of this build.
    pub(super) readable_from: u32,
    /// Whether the code of a locker is a text instead of a number. No build converts it.
    pub(super) has_text: bool,
    /// The name of the method that reminders and messages call, and then its aliases.
    pub(super) names: &'static [&'static str],
}

pub(super) const FIRST: LockerBuild =
    LockerBuild { number: 10, version: 0, readable_from: 0, has_text: false, names: &["release"] };
pub(super) const RELEASING: LockerBuild = LockerBuild { number: 11, version: 1, readable_from: 1, ..FIRST };
pub(super) const EXPIRING: LockerBuild = LockerBuild { number: 12, names: &["expire"], ..RELEASING };
pub(super) const RENAMED: LockerBuild =
    LockerBuild { number: 13, version: 2, names: &["open", "release"], ..RELEASING };
pub(super) const THIRD: LockerBuild = LockerBuild { number: 14, version: 3, readable_from: 3, ..FIRST };
pub(super) const TEXTUAL: LockerBuild =
    LockerBuild { number: 15, version: 4, readable_from: 4, has_text: true, ..EXPIRING };

/// The number of the build whose lockers are volatile.
pub(super) const VOLATILE: u64 = 16;

/// Declares a build with the durable type `locker` and the volatile type `kiosk`.
macro_rules! locker {
    ($module:ident, $build:tt, [$($versions:tt)*], $code:ident, $release:ident $(or $alias:tt)?) => {
        mod $module {
            use std::time::Duration;

            use gritmesh_actor::{CallError, Context, Registry, Schedule, actor, handlers};
            use serde::{Deserialize, Serialize};

            #[actor(name = "locker", $($versions)* crate = gritmesh_actor)]
            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Locker {
                code: $code,
                uses: u64,
                releases: u64,
                content: String,
            }

            #[handlers(crate = gritmesh_actor)]
            impl Locker {
                /// Changes the state, and returns the build.
                fn put(&mut self) -> u64 {
                    self.uses += 1;
                    $build
                }

                /// Like `put`, but also sets a reminder.
                fn hold(&mut self, ctx: &mut Context<'_>) -> u64 {
                    let later = Schedule::after(Duration::from_secs(3600));
                    ctx.remind("hold", later, ctx.this::<Self>().$release()).expect("the reminder is valid");
                    self.uses += 1;
                    $build
                }

                /// Makes the state too large for the expressions of operators.
                fn fill(&mut self) {
                    self.content = "x".repeat(300_000);
                }

                async fn notify_receiver(&mut self, ctx: &mut Context<'_>) -> Result<(), CallError> {
                    ctx.actor::<Self>("receiver").$release().send()
                }

                $(#[alias($alias)])?
                fn $release(&mut self) {
                    self.releases += 1;
                }

                #[query]
                fn releases(&self) -> u64 {
                    self.releases
                }
            }

            #[actor(name = "kiosk", volatile, crate = gritmesh_actor)]
            #[derive(Default)]
            pub(super) struct Kiosk {
                visits: u64,
            }

            #[handlers(crate = gritmesh_actor)]
            impl Kiosk {
                /// Returns the number of visits, the build of the kiosk, and the build of a locker that it calls.
                async fn visit(&mut self, ctx: &mut Context<'_>) -> (u64, u64, Option<u64>) {
                    self.visits += 1;
                    ctx.sleep(Duration::from_millis(50)).await;
                    (self.visits, $build, ctx.actor::<Locker>("visited").put().await.ok())
                }

                #[internal]
                async fn restock(&mut self) {
                    self.visits = 0;
                }
            }

            pub(super) fn types() -> Registry {
                Registry::new().with::<Locker>().with::<Kiosk>()
            }
        }
    };
}

locker!(first, 10, [], u64, release);
locker!(releasing, 11, [version = 1,], u64, release);
locker!(expiring, 12, [version = 1,], u64, expire);
locker!(renamed, 13, [version = 2, readable_from = 1,], u64, open or "release");
locker!(third, 14, [version = 3,], u64, release);
locker!(textual, 15, [version = 4,], String, expire);

mod volatile {
    use gritmesh_actor::{Context, actor, handlers};

    #[actor(name = "locker", volatile, crate = gritmesh_actor)]
    #[derive(Default)]
    pub(super) struct Locker {
        releases: u64,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Locker {
        async fn release(&mut self) -> u64 {
            self.releases += 1;
            self.releases
        }

        /// Sends `release` to the locker `direct`. Returns the caller, the milliseconds until the deadline, a resource
        /// of the node, and whether two random numbers differ.
        async fn survey(&mut self, ctx: &mut Context<'_>) -> (String, u64, Option<u64>, bool) {
            ctx.actor::<Self>("direct").release().send().expect("the mailbox has room");
            let left_ms = ctx.deadline().map_or(0, |deadline| (deadline - ctx.now()).as_millis() as u64);
            let (first, resource) = (ctx.random(), ctx.resource::<u64>().map(|number| *number));
            (format!("{:?}", ctx.caller()), left_ms, resource, first != ctx.random())
        }
    }
}

/// The types of the build of lockers with this number.
pub(super) fn lockers(build: u64) -> Option<Registry> {
    Some(match build {
        10 => first::types(),
        11 => releasing::types(),
        12 => expiring::types(),
        13 => renamed::types(),
        14 => third::types(),
        15 => textual::types(),
        VOLATILE => Registry::new().with::<volatile::Locker>().with::<first::Kiosk>(),
        _ => return None,
    })
}
