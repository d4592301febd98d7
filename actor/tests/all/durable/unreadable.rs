//! A step never stores a value that its own type cannot read.

use std::time::Duration;

use gritmesh_actor::{Context, Map, Registry, Schedule, actor, handlers};
use serde::{Deserialize, Serialize};

use super::store::MemoryStore;
use crate::host::LocalHost;
use crate::virtual_time::World;

/// Without lines, it lacks a field that the decoder requires.
#[derive(Clone, Serialize, Deserialize)]
struct Order {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lines: Vec<u8>,
}

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Desk {
    last: Option<Order>,
    orders: Map<u8, Order>,
}

#[handlers(crate = gritmesh_actor)]
impl Desk {
    fn keep(&mut self, order: Order) {
        self.last = Some(order);
    }

    /// Whether the order is accepted as a value, as a message and for a reminder.
    fn pass_on(&mut self, order: Order, ctx: &mut Context<'_>) -> [bool; 3] {
        let (other, later) = (ctx.actor::<Self>("other"), Schedule::after(Duration::from_secs(60)));
        [
            self.orders.insert(&1, &order).is_ok(),
            other.keep(order.clone()).send().is_ok(),
            ctx.remind("keep", later, ctx.this::<Self>().keep(order)).is_ok(),
        ]
    }

    #[query]
    fn lines(&self) -> Option<Vec<u8>> {
        self.last.as_ref().map(|order| order.lines.clone())
    }
}

#[test]
fn states_values_messages_and_reminders_must_be_readable() {
    let (world, store) = (World::default(), MemoryStore::default());
    let desk = || {
        let host = LocalHost::new(world.clone(), world.clone(), Registry::new().with::<Desk>());
        host.share_store(store.clone());
        host.actor::<Desk>("a")
    };
    let (first, reloaded) = (desk(), desk());
    world.block_on(async move {
        let (full, empty) = (Order { lines: vec![1] }, Order { lines: Vec::new() });
        first.keep(full.clone()).await.unwrap();
        let error = first.keep(empty.clone()).await.unwrap_err().to_string();
        assert!(error.contains("missing field `lines`"), "{error}");
        assert_eq!(first.pass_on(empty).await, Ok([false; 3]));
        assert_eq!(first.pass_on(full).await, Ok([true; 3]));
        assert_eq!(reloaded.lines().await, Ok(Some(vec![1])));
    });
}
