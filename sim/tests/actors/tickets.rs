//! The application of `docs/testing.md`: a hall whose box office sells some seats twice, and a corrected box office.

use std::time::Duration;

use gritmesh_actor::testing::TestActor;
use gritmesh_actor::{Registry, actor, handlers};
use gritmesh_sim::Sim;
use serde::{Deserialize, Serialize};

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Hall {
    seats: Vec<String>,
}

#[handlers(crate = gritmesh_actor)]
impl Hall {
    /// Sells the next seat, and returns its number.
    async fn buy(&mut self, guest: String) -> usize {
        self.seats.push(guest);
        self.seats.len()
    }

    /// Returns the guests in the order of their seats.
    #[query]
    async fn seats(&self) -> Vec<String> {
        self.seats.clone()
    }
}

/// The box office: tries until it has a seat for the guest.
fn buy(sim: &mut Sim, guest: &str) -> usize {
    loop {
        let hall = sim.actor::<Hall>("opera");
        if let Ok(Ok(seat)) = sim.block_on(async { hall.buy(guest.into()).await }) {
            return seat;
        }
        sim.advance(Duration::from_millis(100));
    }
}

#[should_panic(expected = "To run it again")]
#[gritmesh_sim::test(actors(Hall), seeds = 100)]
fn seats_are_sold_in_order(sim: &mut Sim) {
    for number in 1..=100 {
        assert_eq!(buy(sim, &format!("guest {number}")), number);
        sim.advance(Duration::from_millis(100));
    }
}

/// The corrected box office: all attempts for one guest have the same key, so only one of them sells a seat.
fn buy_once(sim: &mut Sim, guest: &str) -> usize {
    loop {
        let hall = sim.actor::<Hall>("opera");
        if let Ok(Ok(seat)) = sim.block_on(async { hall.buy(guest.into()).key(guest).await }) {
            return seat;
        }
        sim.advance(Duration::from_millis(100));
    }
}

/// All actors of the application, for its nodes and its tests.
fn types() -> Registry {
    Registry::new().with::<Hall>()
}

#[gritmesh_sim::test(registry = types(), seeds = 100)]
fn every_guest_has_one_seat(sim: &mut Sim) {
    let mut guests = Vec::new();
    for number in 1..=100 {
        guests.push(format!("guest {number}"));
        assert_eq!(buy_once(sim, &guests[number - 1]), number);
        sim.advance(Duration::from_millis(100));
    }
    sim.eventually("every guest has one seat", |sim| {
        let hall = sim.actor::<Hall>("opera");
        match sim.block_on(async { hall.seats().await }) {
            Ok(Ok(seats)) if seats == guests => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn a_guest_gets_the_next_seat() {
    let mut hall = TestActor::<Hall>::new("opera").with_state(Hall { seats: vec!["ann".into()] });
    assert_eq!(hall.call(|hall| hall.buy("bob".into())), Ok(2));
    assert_eq!(hall.state().seats, ["ann", "bob"]);
}

/// The next build renames `buy`, and counts the sales in a new field.
mod next {
    use super::*;

    #[actor(crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Hall {
        seats: Vec<String>,
        sales: usize,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Hall {
        #[alias("buy")]
        pub(super) async fn sell(&mut self, guest: String) -> usize {
            self.sales += 1;
            self.seats.push(guest);
            self.seats.len()
        }

        #[query]
        pub(super) async fn sales(&self) -> usize {
            self.sales
        }
    }
}

#[gritmesh_sim::test(registry = types(), update = Registry::new().with::<next::Hall>())]
fn an_update_loses_no_seat(sim: &mut Sim) {
    for number in 1..=200 {
        assert_eq!(buy_once(sim, &format!("guest {number}")), number);
        sim.advance(Duration::from_millis(100));
    }
}

/// A next build that renames a field without declaring its old name, and therefore begins with an empty hall.
mod forgetful {
    use super::*;

    #[actor(crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Hall {
        guests: Vec<String>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Hall {
        pub(super) async fn buy(&mut self, guest: String) -> usize {
            self.guests.push(guest);
            self.guests.len()
        }
    }
}

#[should_panic(expected = "left: 1\n")]
#[gritmesh_sim::test(registry = types(), update = Registry::new().with::<forgetful::Hall>(), faults(none))]
fn an_update_that_renames_a_field_sells_seats_twice(sim: &mut Sim) {
    assert_eq!(buy_once(sim, "guest 1"), 1);
    for number in 2..=200 {
        sim.advance(Duration::from_millis(100));
        assert_eq!(buy_once(sim, &format!("guest {number}")), number);
    }
}

#[gritmesh_sim::test(registry = types(), update = Registry::new().with::<next::Hall>(), seeds = 3)]
fn the_end_of_the_faults_finishes_the_update(sim: &mut Sim) {
    assert_eq!(buy_once(sim, "ann"), 1);
    sim.settle();
    assert_eq!(buy_once(sim, "bob"), 2);
    let hall = sim.actor::<next::Hall>("opera");
    assert!(matches!(sim.block_on(async { hall.sales().await }), Ok(Ok(1..))));
}
