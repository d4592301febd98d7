//! Lets two builds with derived code take turns on one actor. One pair differs in the fields of an inner struct, and
//! the other in the name of a collection that `Default` fills.

use gritmesh_actor_macros::{Fields, actor, handlers};
use gritmesh_runtime::Rng;
use serde::{Deserialize, Serialize};

use super::node::LoneNode;
use crate::api::collections::{List, Map, Value};
use crate::api::generated::{FieldType, ListStructs};
use crate::api::registry::Registry;
use crate::call::codec::unknown_fields::Structs;
use crate::durable::state_error::StateError;
use crate::durable::stored_state::StoredState;

pub(super) fn check_successive_builds(rng: &mut Rng) {
    check_listed_structs();
    check_inner_fields(rng);
    (0..3).for_each(check_renamed_collection);
}

/// Each container leads to the innermost struct. They are checked apart, because a state needs only one way to it.
fn check_listed_structs() {
    let containers: [&dyn ListStructs; 6] = [
        &FieldType::<OldVenue>::VALUE,
        &FieldType::<Option<OldVenue>>::VALUE,
        &FieldType::<Box<OldVenue>>::VALUE,
        &FieldType::<List<OldVenue>>::VALUE,
        &FieldType::<Map<u64, OldVenue>>::VALUE,
        &FieldType::<Value<OldVenue>>::VALUE,
    ];
    for (number, container) in containers.into_iter().enumerate() {
        let mut structs = Structs::default();
        container.list(&mut structs);
        let were_missing = [structs.add::<OldVenue>(), structs.add::<OldSeat>()];
        assert_eq!(were_missing, [false; 2], "the structs that container {number} does not list");
    }
}

/// A step of the older build keeps the newer field of an inner struct, in a plain field and in a collection.
fn check_inner_fields(rng: &mut Rng) {
    let (mut node, price, row) = (LoneNode::new(), 1 + rng.below(100), 1 + rng.below(100));
    node.deploy(Registry::new().with::<Show>());
    assert_eq!(node.request::<u64>("offer", &[price], None), Ok(1));
    node.deploy(Registry::new().with::<OldShow>());
    assert_eq!(node.request::<u64>("reseat", &[row], None), Ok(1));
    node.deploy(Registry::new().with::<Show>());
    let expected = vec![Venue { seat: Seat { row, price } }; 2];
    assert_eq!(node.ask::<Vec<Venue>>("look"), Ok(expected), "the venues after a step of the older build");
}

/// The entries of `Default` are no result of a migration. They neither return nor conflict with the stored ones.
fn check_renamed_collection(count: u64) {
    let mut node = LoneNode::new();
    node.deploy(Registry::new().with::<OldStock>());
    assert_eq!(node.request::<u64>("refill", &[count], None), Ok(count));
    node.deploy(Registry::new().with::<Stock>());
    let expected = (1, Vec::from_iter(0..count));
    assert_eq!(node.ask::<(u64, Vec<u64>)>("look"), Ok(expected), "a renamed collection after a migration");
}

#[derive(Default, Serialize, Deserialize, Fields)]
#[fields(crate = crate)]
struct OldSeat {
    row: u64,
}

#[derive(Default, Serialize, Deserialize, Fields)]
#[fields(crate = crate)]
struct OldVenue {
    seat: OldSeat,
}

#[actor(name = "album", crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct OldShow {
    home: OldVenue,
    tour: List<OldVenue>,
}

#[handlers(crate = crate)]
impl OldShow {
    fn reseat(&mut self, row: u64) -> Result<u64, StateError> {
        self.home.seat.row = row;
        self.tour.set(0, &self.home)?;
        Ok(self.tour.len())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Seat {
    row: u64,
    price: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Venue {
    seat: Seat,
}

#[actor(name = "album", crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct Show {
    home: Venue,
    tour: List<Venue>,
}

#[handlers(crate = crate)]
impl Show {
    fn offer(&mut self, price: u64) -> Result<u64, StateError> {
        self.home.seat.price = price;
        self.tour.push(&self.home)?;
        Ok(self.tour.len())
    }

    #[query]
    fn look(&self) -> Result<Vec<Venue>, StateError> {
        let mut venues = self.tour.page(0, 9)?;
        venues.push(self.home.clone());
        Ok(venues)
    }
}

#[actor(name = "album", crate = crate)]
#[derive(Serialize, Deserialize)]
struct OldStock {
    refills: u64,
    items: List<u64>,
}

#[handlers(crate = crate)]
impl OldStock {
    fn refill(&mut self, count: u64) -> Result<u64, StateError> {
        self.refills += 1;
        self.items.clear()?;
        for item in 0..count {
            self.items.push(&item)?;
        }
        Ok(self.items.len())
    }
}

impl Default for OldStock {
    fn default() -> Self {
        Self { refills: 0, items: Stock::default().goods }
    }
}

/// The plain fields of `OldStock`.
#[derive(Deserialize)]
struct Refills {
    refills: u64,
}

#[actor(name = "album", version = 1, crate = crate)]
#[derive(Serialize, Deserialize)]
struct Stock {
    deliveries: u64,
    #[serde(alias = "items")]
    goods: List<u64>,
}

#[handlers(crate = crate)]
impl Stock {
    fn migrate(_from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
        Ok(Self { deliveries: old.read::<Refills>()?.refills, ..Self::default() })
    }

    #[query]
    fn look(&self) -> Result<(u64, Vec<u64>), StateError> {
        Ok((self.deliveries, self.goods.page(0, 9)?))
    }
}

impl Default for Stock {
    fn default() -> Self {
        let mut goods = List::<u64>::default();
        goods.push(&9).expect("a number can be encoded");
        Self { deliveries: 0, goods }
    }
}
