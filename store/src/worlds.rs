//! Small simulations, each of which tests a single protocol machine or data structure. A run of one seed takes
//! milliseconds.

mod blobs;
mod maps;
mod packs;
mod records;
mod states;
mod stock;

pub use crate::exchange::scenario::play as play_exchange;
pub use blobs::play as play_blobs;
pub use maps::play as play_maps;
pub use packs::play as play_packs;
pub use states::play as play_states;
