//! Runs actors as a node does: by frames, and with a new state for each invocation.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::generated::FieldType;
use crate::api::volatile::WithState as _;
use crate::call::codec;
use crate::description::Description;
use crate::frames::Bytes;
use crate::invocation::Invocation;
use crate::prelude::*;
use crate::{node, running};

/// Sells from its stock, and orders more from another actor.
#[actor(version = 2, history(steps = 10))]
#[derive(Default, Serialize, Deserialize)]
struct Shop {
    sold: u64,
    stock: Map<String, u32>,
    former: Map<String, u32>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
enum ShopError {
    #[error("`{0}` is sold out")]
    SoldOut(String),
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Reminder(#[from] ReminderError),
}

impl TerminalError for ShopError {
    fn is_terminal(&self) -> bool {
        matches!(self, Self::SoldOut(_))
    }
}

#[handlers]
impl Shop {
    fn sell(&mut self, item: String, #[default(1)] pieces: u32) -> Result<u64, ShopError> {
        self.sold += u64::from(pieces);
        let left = self.stock.get(&item)?.unwrap_or_default().checked_sub(pieces);
        let Some(left) = left else { return Err(ShopError::SoldOut(item)) };
        self.stock.insert(&item, &left)?;
        Ok(self.sold)
    }

    #[query]
    fn left(&self, item: String) -> Result<Option<u32>, StateError> {
        self.stock.get(&item)
    }

    async fn order(&mut self, item: String, ctx: &mut Context<'_>) -> Result<u32, ShopError> {
        let warehouse = ctx.actor::<Warehouse>("north");
        let sent = warehouse.take(item.clone(), 5).await?;
        ctx.sleep(Duration::from_secs(1)).await;
        self.stock.insert(&item, &sent)?;
        warehouse.thank().send()?;
        ctx.remind("count", Schedule::after(Duration::from_secs(60)), ctx.this::<Self>().clear())?;
        Ok(sent)
    }

    /// Moves the collection `stock` to the field `former`.
    fn clear(&mut self) {
        self.former = std::mem::take(&mut self.stock);
    }

    fn migrate(from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
        #[derive(Deserialize)]
        struct Old {
            dozens: u64,
        }
        assert_eq!(from, 1);
        Ok(Self { sold: old.read::<Old>()?.dozens * 12, ..Self::default() })
    }
}

#[actor]
#[derive(Default, Serialize, Deserialize)]
struct Warehouse;

#[handlers]
impl Warehouse {
    fn take(&mut self, _item: String, pieces: u32) -> u32 {
        pieces
    }

    fn thank(&mut self) {}
}

/// Begins with a price. An earlier build called the collection `prices`.
#[actor]
#[derive(Serialize, Deserialize)]
struct Tariff {
    #[serde(alias = "prices")]
    rates: Map<String, u32>,
}

impl Default for Tariff {
    fn default() -> Self {
        let mut rates = Map::default();
        rates.insert("tea", &1).unwrap();
        Self { rates }
    }
}

#[handlers]
impl Tariff {
    /// Replaces the collection, and returns how many entries it had.
    fn reset(&mut self) -> u64 {
        std::mem::take(&mut self.rates).len()
    }
}

/// An earlier build called the collection `wishes`.
#[actor]
#[derive(Default, Serialize, Deserialize)]
struct Basket {
    #[serde(alias = "wishes")]
    goods: Map<String, u32>,
}

#[handlers]
impl Basket {
    fn keep(&mut self) {}
}

/// Version 2 had the plain field `pending`. A new menu begins with a dish.
#[actor(version = 3)]
#[derive(Serialize, Deserialize)]
struct Menu {
    dishes: Map<String, u32>,
}

impl Default for Menu {
    fn default() -> Self {
        let mut dishes = Map::default();
        dishes.insert("soup", &1).unwrap();
        Self { dishes }
    }
}

#[handlers]
impl Menu {
    fn migrate(_from: u32, old: StoredState<'_>) -> Result<Self, StateError> {
        #[derive(Deserialize)]
        struct Old {
            pending: Vec<String>,
        }
        let mut menu = Self::default();
        for dish in old.read::<Old>()?.pending {
            menu.dishes.insert(&dish, &1)?;
        }
        Ok(menu)
    }

    fn count(&mut self) -> u64 {
        self.dishes.len()
    }
}

/// A state that is a map, and begins with an entry.
#[actor]
#[derive(Serialize, Deserialize)]
struct Roles(BTreeMap<String, u32>);

impl Default for Roles {
    fn default() -> Self {
        Self(BTreeMap::from([("owner".to_owned(), 7)]))
    }
}

#[handlers]
impl Roles {
    /// Removes all entries, and returns their sum.
    fn clear(&mut self) -> u32 {
        std::mem::take(&mut self.0).values().sum()
    }
}

/// A struct that can omit all its fields, but begins with one.
#[actor]
#[derive(Serialize, Deserialize)]
struct Access {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    levels: Vec<u32>,
}

impl Default for Access {
    fn default() -> Self {
        Self { levels: vec![7] }
    }
}

#[handlers]
impl Access {
    /// Removes all levels, and returns their sum.
    fn clear(&mut self) -> u32 {
        self.levels.drain(..).sum()
    }
}

/// A volatile actor with a state.
#[actor(volatile)]
#[derive(Default, Serialize, Deserialize)]
struct Visits(u32);

#[handlers]
impl Visits {
    fn visit(&mut self) -> u32 {
        self.0 += 1;
        self.0
    }

    /// Returns the bundle's variable `CURRENCY`, and the size of its asset `pictures.tar`.
    fn surroundings(&mut self, ctx: &mut Context<'_>) -> (Option<String>, Option<usize>) {
        (ctx.env("CURRENCY"), ctx.asset("pictures.tar").map(|pictures| pictures.len()))
    }
}

/// A volatile actor without a state.
#[actor(volatile)]
#[derive(Default)]
struct Echo;

#[handlers]
impl Echo {
    #[query]
    fn echo(&self, text: String) -> String {
        text
    }
}

crate::export!(Shop, Warehouse, Tariff, Basket, Visits, Echo);

fn offer(invocation: &mut Invocation<'_>) {
    invocation.begin::<Shop>(None);
    invocation.begin::<Visits>(FieldType::<Visits>::VALUE.volatile_codec());
    invocation.begin::<Echo>(None);
    invocation.begin::<Tariff>(None);
    invocation.begin::<Basket>(None);
    invocation.begin::<Roles>(None);
    invocation.begin::<Access>(None);
    invocation.begin::<Menu>(None);
}

/// The frame that begins an invocation.
#[derive(Default, Serialize)]
struct Begin<'a> {
    #[serde(rename = "type")]
    actor_type: &'a str,
    id: &'a str,
    tenant: &'a str,
    method: &'a str,
    arguments: Bytes<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<Bytes<'a>>,
    state_version: u32,
    query: bool,
}

/// The frame that ends an invocation.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct End {
    answer: Option<Vec<u8>>,
    error: Option<EndError>,
    bad_arguments: Option<String>,
    state: Option<Vec<u8>>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct EndError {
    message: String,
    terminal: bool,
}

/// Calls a method of an actor whose stored state is `state`, written by version 2 of the actor's type.
fn call(name: &str, arguments: &impl Serialize, state: Option<&[u8]>) -> Option<End> {
    let (actor_type, method) = name.split_once('.').unwrap();
    let arguments = codec::encode(arguments).unwrap();
    let begin = Begin {
        actor_type,
        id: "1",
        tenant: "default",
        method,
        arguments: Bytes(&arguments),
        state: state.map(Bytes),
        state_version: 2,
        query: matches!(method, "left" | "echo"),
    };
    running::begin(&codec::encode(&begin).unwrap(), offer).map(|frame| codec::decode(&frame).unwrap())
}

fn resume(operation: u32, answer: &impl Serialize) -> Option<End> {
    #[derive(Serialize)]
    struct Answer<'a> {
        operation: u32,
        answer: Bytes<'a>,
    }
    let answer = codec::encode(answer).unwrap();
    let frame = codec::encode(&Answer { operation, answer: Bytes(&answer) }).unwrap();
    running::resume(&frame).map(|frame| codec::decode(&frame).unwrap())
}

fn answer<T: serde::de::DeserializeOwned>(end: &End) -> T {
    codec::decode(end.answer.as_deref().unwrap()).unwrap()
}

fn put(collection: &str, key: &str, value: u32) {
    node::put(collection, &codec::key::encode(key).unwrap(), &codec::encode(&value).unwrap());
}

fn entries(collection: &str) -> usize {
    node::recorded(|node| node.collections.get(collection).map_or(0, BTreeMap::len))
}

#[test]
fn a_handler_changes_fields_and_collections() {
    node::reset();
    put("stock", "tea", 3);
    let first = call("shop.sell", &("tea", 2), None).unwrap();
    assert_eq!(answer::<u64>(&first), 2);
    let state = first.state.unwrap();
    // The second argument has a default.
    let second = call("shop.sell", &("tea",), Some(&state)).unwrap();
    assert_eq!(answer::<u64>(&second), 3);
    let query = call("shop.left", &("tea",), Some(&state)).unwrap();
    assert_eq!((answer::<Option<u32>>(&query), query.state), (Some(0), None));
    let refused = call("shop.sell", &("tea", 1), Some(&state)).unwrap();
    let error = EndError { message: "`tea` is sold out".to_owned(), terminal: true };
    assert_eq!(refused, End { error: Some(error), ..End::default() }, "the state is that before the handler");
}

#[test]
fn wrong_arguments_are_told_from_errors_of_the_handler() {
    node::reset();
    let reason = call("shop.sell", &(5,), None).unwrap().bad_arguments.unwrap();
    assert!(reason.contains("`shop::sell`") && reason.contains("a string is expected"), "{reason}");
}

#[test]
#[should_panic(expected = "field `sold`")]
fn a_state_of_another_type_ends_the_invocation() {
    let state = codec::encode(&BTreeMap::from([("sold", "many")])).unwrap();
    call("shop.left", &("tea",), Some(&state));
}

#[test]
fn a_waiting_handler_continues_with_the_answers() {
    node::reset();
    assert_eq!(call("shop.order", &("tea",), None), None);
    assert_eq!(resume(0, &4), None, "the handler sleeps");
    let end = resume(1, &()).unwrap();
    assert_eq!(answer::<u32>(&end), 4);
    assert_eq!(entries("stock"), 1);
    let counts = node::recorded(|node| (node.started.len(), node.sent.len(), node.reminders.len()));
    assert_eq!(counts, (2, 1, 1));
}

#[test]
fn a_collection_moves_to_another_field() {
    node::reset();
    put("stock", "tea", 3);
    put("former", "salt", 1);
    put("former", "rice", 1);
    call("shop.clear", &(), None).unwrap();
    assert_eq!((entries("stock"), entries("former")), (0, 1));
    assert_eq!(node::get("former", &codec::key::encode("tea").unwrap()), Ok(Some(vec![3])));
}

#[test]
fn the_first_change_of_a_collection_stores_the_plain_fields() {
    node::reset();
    put("stock", "tea", 3);
    let initial = serde_json::json!({ "sold": 0, "stock": null, "former": null });
    for first in [call("shop.sell", &("tea", 0), None), call("shop.clear", &(), None)] {
        let state = first.unwrap().state.expect("a later build must find the fields");
        assert_eq!(codec::to_json(&state).unwrap(), initial);
        assert_eq!(call("shop.clear", &(), Some(&state)).unwrap().state, None);
    }
}

#[test]
fn default_fills_a_collection_only_once() {
    node::reset();
    let first = call("tariff.reset", &(), None).unwrap();
    let second = call("tariff.reset", &(), first.state.as_deref()).unwrap();
    assert_eq!((answer::<u64>(&first), answer::<u64>(&second), second.state), (1, 0, None));
    let state = codec::to_json(&first.state.unwrap()).unwrap();
    assert_eq!(state, serde_json::json!({ "prices": null }), "the earlier build must find the collection");
}

#[test]
fn an_emptied_map_or_struct_differs_from_no_state() {
    for method in ["roles.clear", "access.clear"] {
        let state = call(method, &(), None).unwrap().state.unwrap();
        assert_ne!(state, codec::wrapper::NO_FIELDS);
        let second = call(method, &(), Some(&state)).unwrap();
        assert_eq!((answer::<u32>(&second), second.state), (0, None));
    }
}

#[test]
fn a_native_map_with_only_the_empty_key_is_read() {
    assert_eq!(answer::<u32>(&call("roles.clear", &(), Some(&b"\x81\xa0\x05"[..])).unwrap()), 5);
}

#[test]
fn a_renamed_collection_is_no_change() {
    node::reset();
    assert_eq!(call("basket.keep", &(), None).unwrap().state, None);
}

#[test]
#[should_panic(expected = "stored as")]
fn entries_under_two_names_are_not_hidden() {
    node::reset();
    put("wishes", "tea", 1);
    put("goods", "milk", 1);
    drop(call("basket.keep", &(), None));
}

#[test]
fn an_older_state_is_migrated() {
    node::reset();
    let old = codec::encode(&BTreeMap::from([("dozens", 2)])).unwrap();
    let arguments = codec::encode(&()).unwrap();
    let begin = Begin {
        actor_type: "shop",
        method: "$migrate",
        arguments: Bytes(&arguments),
        state: Some(Bytes(&old)),
        state_version: 1,
        ..Begin::default()
    };
    let end = running::begin(&codec::encode(&begin).unwrap(), offer).unwrap();
    let state = codec::decode::<End>(&end).unwrap().state.unwrap();
    put("stock", "tea", 1);
    assert_eq!(answer::<u64>(&call("shop.sell", &("tea", 1), Some(&state)).unwrap()), 25);
}

/// Migrates a menu with these pending dishes, and returns the number of its dishes.
fn migrated_dishes(pending: &[&str]) -> u64 {
    let old = codec::encode(&BTreeMap::from([("pending", pending)])).unwrap();
    answer(&call("menu.count", &(), Some(&old)).unwrap())
}

#[test]
fn a_migration_may_give_the_stored_entries_or_those_of_default() {
    node::reset();
    assert_eq!(migrated_dishes(&["rice"]), 2, "the collection was empty");
    assert_eq!(migrated_dishes(&["rice"]), 2, "the entries are the stored ones");
    assert_eq!(migrated_dishes(&[]), 2, "the entries are those of `Default`");
}

#[test]
#[should_panic(expected = "`migrate` puts entries into `dishes`")]
fn a_migration_cannot_add_to_stored_entries() {
    node::reset();
    put("dishes", "soup", 1);
    put("dishes", "tea", 1);
    migrated_dishes(&["rice"]);
}

#[test]
fn a_plain_field_is_not_read_as_an_empty_collection() {
    let old = codec::encode(&BTreeMap::from([("goods", vec!["tea"])])).unwrap();
    let error = codec::decode_stored::<Basket>(&old).err().unwrap().to_string();
    assert!(error.contains("field `goods`") && error.contains("now a collection"), "{error}");
}

#[test]
fn the_node_keeps_the_state_of_volatile_actors() {
    let first = call("visits.visit", &(), None).unwrap();
    let second = call("visits.visit", &(), first.state.as_deref()).unwrap();
    assert_eq!((answer::<u32>(&first), answer::<u32>(&second)), (1, 2));
    let echo = call("echo.echo", &("a",), None).unwrap();
    assert_eq!((answer::<String>(&echo), echo.state), ("a".to_owned(), None));
}

#[test]
fn a_handler_reads_variables_and_large_assets_of_its_bundle() {
    const PICTURES_BYTES: usize = (4 << 20) + 1;
    node::reset();
    let read = || answer::<(Option<String>, Option<usize>)>(&call("visits.surroundings", &(), None).unwrap());
    assert_eq!(read(), (None, None));
    node::recorded(|node| {
        node.variables.insert("CURRENCY".to_owned(), "yen".to_owned());
        node.assets.insert("pictures.tar".to_owned(), vec![7; PICTURES_BYTES]);
    });
    assert_eq!(read(), (Some("yen".to_owned()), Some(PICTURES_BYTES)));
}

#[test]
fn the_description_follows_the_specification() {
    let mut description = Description::default();
    description.add::<Shop>();
    let frame = description.into_frame();
    let described: serde_json::Value = codec::to_json(&frame).unwrap();
    let shop = &described["types"][0];
    assert_eq!(
        (&shop["name"], &shop["version"], &shop["migrates"]),
        (&"shop".into(), &2.into(), &true.into())
    );
    assert_eq!(shop["state"]["stock"], serde_json::json!({ "entries": ["text", "u32"] }));
    assert_eq!(shop["options"]["history"], serde_json::json!({ "steps": 10 }));
    let sell = &shop["methods"][0];
    assert_eq!((&sell["name"], &sell["on_error"]["policy"]), (&"sell".into(), &"retry".into()));
    assert_eq!(
        sell["parameters"][1],
        serde_json::json!({ "name": "pieces", "shape": "u32", "optional": true })
    );
}
