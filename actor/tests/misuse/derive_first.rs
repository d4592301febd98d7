use gritmesh_actor::{actor, handlers};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
#[actor(crate = gritmesh_actor)]
struct Counter {
    value: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Counter {
    fn add(&mut self) {
        self.value += 1;
    }
}

fn main() {}
