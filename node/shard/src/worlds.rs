//! Simulated worlds that contain a single machine each. A run of one seed takes milliseconds.

pub(crate) mod draws;
pub(crate) mod histories;
mod outside;
mod purges;
mod simple_shard;
mod steps;
mod transfers;
pub(crate) mod violation;

pub use crate::delivery::scenario::play as play_delivery;
pub use crate::reminders::scenario::play as play_reminders;
pub use histories::play as play_histories;
pub use outside::play as play_outside;
pub use purges::play as play_purges;
pub use steps::play as play_steps;
