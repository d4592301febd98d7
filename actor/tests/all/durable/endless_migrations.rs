//! A `migrate` function that does not return, on a real runtime with one thread.

use std::mem::ManuallyDrop;
use std::sync::Arc;

use gritmesh_actor::{CallError, Registry, StateError, StoredState, actor, codec, handlers};
use gritmesh_runtime::FailureCode;
use gritmesh_runtime::tokio::{SystemClock, TokioSpawn};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::runtime::Builder;

use crate::host::LocalHost;

/// The migration of this amount never returns.
const BLOCKING_EUROS: u64 = 13;

#[derive(Deserialize)]
struct OldWallet {
    euros: u64,
}

#[actor(name = "wallet", version = 2, crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Wallet {
    cents: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Wallet {
    fn migrate(_from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
        let OldWallet { euros } = old.read()?;
        if euros == BLOCKING_EUROS {
            loop {
                std::thread::park();
            }
        }
        Ok(Self { cents: euros * 100 })
    }

    fn add(&mut self, cents: u64) -> u64 {
        self.cents += cents;
        self.cents
    }
}

fn reason(answer: Result<u64, CallError>) -> String {
    match answer {
        Err(CallError::Refused { code: FailureCode::UnfitState, detail }) => detail,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_migration_that_does_not_return_fails_its_actor_and_keeps_at_most_two_threads() {
    // Dropping the runtime would wait for the blocked threads.
    let runtime = ManuallyDrop::new(Builder::new_current_thread().enable_all().build().unwrap());
    let (clock, mut registry) = (SystemClock::start(), Registry::new());
    registry.register::<Wallet>().unwrap();
    let host: Arc<LocalHost> =
        LocalHost::new(clock, TokioSpawn::new(runtime.handle().clone(), clock), registry);
    host.attach_store();
    let old = |euros: u64| codec::encode(&json!({ "euros": euros })).unwrap();
    for (id, euros) in [("a", BLOCKING_EUROS), ("b", 1), ("c", BLOCKING_EUROS), ("d", BLOCKING_EUROS)] {
        host.store().put_state(&format!("wallet/{id}"), &old(euros));
    }
    let add = |id: &str| runtime.block_on(async { host.actor::<Wallet>(id).add(1).await });

    for _ in 0..2 {
        assert!(reason(add("a")).contains("`migrate` has run for more than 2s on this state"));
    }
    assert_eq!(host.store().committed("wallet/a").state.as_deref(), Some(&old(BLOCKING_EUROS)[..]));
    assert!(host.unreadable.lock().unwrap().contains("wallet/a"), "an operator can list the actor");
    assert_eq!(add("b"), Ok(101), "both calls took one thread, so other states are migrated");

    assert!(reason(add("c")).contains("on this state"));
    assert!(reason(add("d")).contains("on 2 other states, such as that of wallet/a"));
    assert_eq!((add("b"), add("new")), (Ok(102), Ok(1)), "states of the new version need no migration");
}
