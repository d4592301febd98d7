//! Small simulated environments, each with one kind of machine, for the simulator. One run takes
//! milliseconds.

mod layout;

pub use crate::placement::world::play as play_placement;
pub use crate::placement::world::scripts::play as play_placement_scripts;
pub use crate::replica::world::life::{play as play_replicas, play_distant as play_distant_replicas};
pub use crate::replica::world::scripts::play as play_replica_scripts;
pub use layout::play as play_layout;
