//! Fields of durable actors that may grow large: [`Map`], [`List`], [`Value`] and [`Blob`].
//!
//! **Problem.** When one plain field of an actor changes, all plain fields are written. That is cheap for a
//! few hundred bytes, and far too expensive for a million orders.
//!
//! **Design.** A collection stays in the store, and a handler reads only the parts that it needs. Changes
//! stay in memory until the step is written. Writing them adds only a few small objects, however large the
//! collection is. Each of the four types is stored as a sorted map from bytes to bytes. The types differ in
//! what their keys and values mean.
//!
//! | type | keys | good for |
//! |---|---|---|
//! | [`Map<K, V>`] | any value that [has an order](Map#keys) | lookups and ranges |
//! | [`List<T>`] | 0, 1, 2, … | data that is appended and read in pages |
//! | [`Value<T>`] | pieces of one value | a large value that few handlers need |
//! | [`Blob`] | pieces of 64 KiB | bytes |
//!
//! A collection must be a field of the actor's own struct. The compiler refuses a collection in a nested
//! struct. Without a store, as in a unit test of the struct, a collection works in memory.
//!
//! ```
//! use gritmesh_actor::{Map, StateError, actor, handlers};
//! # use serde::{Deserialize, Serialize};
//!
//! #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
//! struct Order { item: String, pieces: u32 }
//!
//! #[actor(crate = gritmesh_actor)]
//! #[derive(Default, Serialize, Deserialize)]
//! struct Shop { next: u64, orders: Map<u64, Order> }
//!
//! #[handlers(crate = gritmesh_actor)]
//! impl Shop {
//!     async fn order(&mut self, order: Order) -> Result<u64, StateError> {
//!         self.next += 1;
//!         self.orders.insert(&self.next, &order)?;
//!         Ok(self.next)
//!     }
//!
//!     #[query]
//!     fn find(&self, number: u64) -> Result<Option<Order>, StateError> {
//!         self.orders.get(&number)
//!     }
//! }
//!
//! let mut shop = Shop::default();
//! shop.orders.insert(&7, &Order { item: "tea".into(), pieces: 2 })?;
//! assert_eq!(shop.find(7)?.unwrap().pieces, 2);
//! # Ok::<(), StateError>(())
//! ```
//!
//! **Deliberately absent.** Caches, and iterators that hold the store open: a handler reads one page at a
//! time.

mod blob;
mod list;
mod map;
mod value;

pub use blob::Blob;
pub use list::List;
pub use map::Map;
pub use value::Value;

pub use crate::call::codec::key::MAP_KEY_BYTES_MAX;
pub use crate::durable::contents::{CollectionField, Contents};
pub use crate::durable::state_error::StateError;
