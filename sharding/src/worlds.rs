//! Small simulated environments, each with one kind of machine, for the simulator. One run takes
//! milliseconds.

pub use crate::placement::world::play as play_placement;
pub use crate::replica::world::life::play as play_replicas;
