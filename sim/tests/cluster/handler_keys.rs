//! Idempotency keys that handlers choose for their calls.

use gritmesh_actor::{CallError, Registry, codec};
use gritmesh_sim::Sim;

use super::builds::call;

/// Defines a build in which the method that takes money has another name.
macro_rules! account {
    ($module:ident, $withdraw:ident $(or $alias:tt)?) => {
        mod $module {
            use gritmesh_actor::{Context, actor, handlers};
            use serde::{Deserialize, Serialize};

            #[actor(name = "account", crate = gritmesh_actor)]
            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Account {
                balance: i64,
            }

            #[handlers(crate = gritmesh_actor)]
            impl Account {
                $(#[alias($alias)])?
                fn $withdraw(&mut self, cents: i64) -> i64 {
                    self.balance -= cents;
                    self.balance
                }

                fn deposit(&mut self, cents: i64) -> i64 {
                    self.balance += cents;
                    self.balance
                }

                async fn buy(&mut self, order: String, cents: i64, ctx: &mut Context<'_>) -> String {
                    let shared = ctx.actor::<Self>("shared");
                    super::outcome(shared.$withdraw(cents).key(order).await)
                }

                async fn refund(&mut self, order: String, cents: i64, ctx: &mut Context<'_>) -> String {
                    let shared = ctx.actor::<Self>("shared");
                    super::outcome(shared.deposit(cents).key(order).await)
                }
            }
        }
    };
}

account!(first, withdraw);
account!(renamed, take or "withdraw");
account!(without_alias, take);

fn outcome(answer: Result<i64, CallError>) -> String {
    answer.map_or_else(|error| error.code().as_str().to_owned(), |balance| balance.to_string())
}

fn start() -> Sim {
    let builds = [
        Registry::new().with::<first::Account>(),
        Registry::new().with::<renamed::Account>(),
        Registry::new().with::<without_alias::Account>(),
    ];
    Sim::new(5).nodes(3).builds(builds).start()
}

/// Lets many accounts make the same call, so that it comes from the receiver's node and from other nodes.
#[track_caller]
fn all_get(sim: &mut Sim, method: &str, arguments: (&str, i64), expected: &str) {
    for id in 0..12 {
        let answer = call(sim, "account", &id.to_string(), method, &arguments).unwrap();
        assert_eq!(codec::decode::<String>(&answer).unwrap(), expected, "account {id}");
    }
}

#[test]
fn the_key_of_a_handler_belongs_to_one_method() {
    let mut sim = start();
    all_get(&mut sim, "buy", ("order", 5), "-5");
    all_get(&mut sim, "refund", ("order", 5), "key_reused");
    all_get(&mut sim, "buy", ("order", 7), "-5");
    all_get(&mut sim, "refund", ("refund of the order", 5), "0");
}

#[test]
fn the_key_of_a_handler_is_recognised_across_a_rename() {
    let mut sim = start();
    let roll = |sim: &mut Sim, build: usize| (0..3).for_each(|node| sim.roll(node, build));
    all_get(&mut sim, "buy", ("before", 5), "-5");
    roll(&mut sim, 1);
    all_get(&mut sim, "buy", ("before", 5), "-5");
    all_get(&mut sim, "buy", ("after", 5), "-10");
    // The rollback, and then the removal of the alias.
    for build in [0, 2] {
        roll(&mut sim, build);
        all_get(&mut sim, "buy", ("after", 5), "-10");
        all_get(&mut sim, "refund", ("after", 5), "key_reused");
    }
}
