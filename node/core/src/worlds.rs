//! Simulated worlds that contain a single machine each. A run of one seed takes milliseconds.

pub use crate::objects::world::play as play_holder;
