//! Simulated worlds that contain a single machine each. A run of one seed takes milliseconds.

pub use crate::engine::write_behind::world::play as play_write_behind;
pub use crate::objects::world::play as play_holder;
