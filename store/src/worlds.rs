//! Simulated worlds that contain a single machine each. A run of one seed takes milliseconds.

pub use crate::exchange::scenario::play as play_exchange;
