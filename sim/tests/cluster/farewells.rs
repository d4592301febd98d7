//! Actors whose `deactivate` calls other actors while their node leaves.

use std::time::Duration;

use gritmesh_actor::{Context, actor, handlers};
use gritmesh_sim::Sim;
use serde::{Deserialize, Serialize};

#[actor(volatile, crate = gritmesh_actor)]
#[derive(Default)]
struct Player {
    score: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Player {
    fn play(&mut self) {
        self.score += 1;
    }

    async fn deactivate(&mut self, ctx: &mut Context<'_>) {
        let profile = ctx.actor::<Profile>(ctx.address().id());
        profile.save(self.score).await.expect("a planned move fails no call");
    }
}

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Profile {
    score: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Profile {
    fn save(&mut self, score: u64) {
        self.score += score;
    }

    #[query]
    fn score(&self) -> u64 {
        self.score
    }
}

#[test]
fn shards_that_leave_together_do_not_wait_for_each_other() {
    let mut sim = Sim::new(3).nodes(3).register::<Player>().register::<Profile>().start();
    let ids: Vec<String> = (0..600).map(|number| number.to_string()).collect();
    for id in &ids {
        let player = sim.actor::<Player>(id);
        sim.block_on(async { player.play().await }).unwrap().unwrap();
    }
    sim.leave(1);
    assert!(sim.run_until(Duration::from_secs(3), |sim| sim.node(1).is_none()), "the node has not left");
    let mut saved = 0;
    for id in &ids {
        let profile = sim.actor::<Profile>(id);
        saved += sim.block_on(async { profile.score().await }).unwrap().unwrap();
    }
    assert!(saved >= 100, "about a third of the players were on the node, but {saved} have saved");
}
