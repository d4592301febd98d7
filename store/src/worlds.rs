//! Small simulations, each of which tests a single protocol machine. A run of one seed takes milliseconds.

pub use crate::exchange::scenario::play as play_exchange;
