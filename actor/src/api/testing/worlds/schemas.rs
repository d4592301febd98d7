//! Compares the schemas of two builds. A type changes at random in a state or an argument, and the findings must say
//! what that does to the data. All other changes come from a list.

use std::panic::resume_unwind;

use gritmesh_actor_macros::{actor, handlers};
use gritmesh_runtime::{Rng, Seed};
use serde::{Deserialize, Deserializer, Serialize};

use super::builds;
use super::shape_change::{self, Side};
use crate::api::collections::Map;
use crate::api::registry::Registry;
use crate::api::schema::{Finding, Impact, MethodSchema, Parameter, Schema, Shape, TypeSchema};
use crate::call::codec;
use crate::durable::state_error::StateError;

/// Each paragraph has four lines: a title, the old schema, the new schema, and the findings with parts of their texts.
const CHANGES: &str = include_str!("schema_changes.txt");

#[actor(name = "shelf", crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct NumberShelf {
    prices: Map<u64, u64>,
}

#[handlers(crate = crate)]
impl NumberShelf {
    fn sell_out(&mut self) -> Result<(), StateError> {
        self.prices.clear()
    }
}

#[actor(name = "shelf", crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct TextShelf {
    prices: Map<u64, String>,
}

#[handlers(crate = crate)]
impl TextShelf {
    fn sell_out(&mut self) -> Result<(), StateError> {
        self.prices.clear()
    }
}

#[derive(Serialize, Deserialize)]
struct Street {
    street: String,
}

#[derive(Serialize, Deserialize)]
struct Address {
    street: String,
    #[serde(alias = "zip")]
    code: u32,
}

/// A number whose `Deserialize` code expects only real values, and panics on each sample.
struct Fragile;

impl<'de> Deserialize<'de> for Fragile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        u8::deserialize(deserializer)?;
        // Unlike `panic!`, this prints nothing.
        resume_unwind(Box::new("the panic of a parameter's type escapes from the schema"))
    }
}

/// Checks the comparison of schemas, and panics at the first wrong finding.
pub fn play_schemas(seed: u64) {
    let mut rng = Seed::from_number(seed).rng();
    for _ in 0..30 {
        change_state(&mut rng);
        change_argument(&mut rng);
        change_inner_field(&mut rng);
        move_parameters(&mut rng);
        change_older_form(&mut rng);
        drop_older_form(&mut rng);
        remove_collection(&mut rng);
    }
    change_types(&mut rng);
    (0..64).for_each(lose_field);
    CHANGES.split("\n\n").for_each(check_listed);
    check_rust_collections();
    check_fragile_parameters();
    check_required_alias();
}

/// The shape of a Rust type shows that a field has no default, also if the field has an alias.
fn check_required_alias() {
    let [old, new] = [Shape::of::<Street>(), Shape::of::<Address>()].map(with_part);
    let findings = compare(old, new);
    let is_reported = findings.iter().any(|it| it.detail.contains("`code` is missing"));
    assert!(is_reported, "a new field has an alias and no default, but the findings are {findings:?}");
    let sent = codec::encode(&Shape::of::<Address>()).expect("a shape can be encoded");
    let received: Shape = codec::decode(&sent).expect("a shape can be decoded");
    let code = received.fields().and_then(|fields| fields.get("code"));
    assert_eq!(code, Some(&Shape::Aliased(Shape::U32.into())), "earlier releases strip only one wrapper");
}

/// If the code of a parameter's type panics on a sample, the parameter is still listed, with an unknown shape.
fn check_fragile_parameters() {
    // Only a part that another one follows gets a sample.
    for of in [Parameter::of::<(Fragile, u64)>, Parameter::of::<Vec<(u64, Fragile, u64)>>] {
        assert_eq!(of("price", true), Parameter { name: "price".into(), shape: Shape::Any, optional: true });
    }
}

/// The schema of a Rust type describes the values and the migrations of its collections, although they begin empty.
fn check_rust_collections() {
    let (old, new) = (Registry::new().with::<NumberShelf>(), Registry::new().with::<TextShelf>());
    let findings = old.schema().compare(&new.schema());
    let breaks = findings.iter().any(|it| it.impact == Impact::Breaks && it.place == "shelf.prices");
    assert!(breaks, "the numbers in a map become texts, but the findings are {findings:?}");
    for (build, migrated) in [(0, vec![]), (1, vec!["left"]), (2, vec!["left", "right"])] {
        let schema = builds::registry(build).schema();
        let listed = &schema.types["album"].migrated_collections;
        assert_eq!(*listed, migrated, "the collections that build {build} migrates");
    }
}

fn compare(old: TypeSchema, new: TypeSchema) -> Vec<Finding> {
    let [old, new] = [old, new].map(|of| Schema { types: [("order".to_owned(), of)].into() });
    old.compare(&new)
}

/// Checks the findings for the field or method `part`. Each expected finding has a condition.
fn check_part(old: &TypeSchema, new: &TypeSchema, expected: &[(bool, Impact)]) {
    let findings = compare(old.clone(), new.clone());
    let found: Vec<_> = findings.iter().filter(|it| it.place == "order.part").map(|it| it.impact).collect();
    let expected: Vec<_> = expected.iter().filter(|it| it.0).map(|it| it.1).collect();
    assert_eq!(found, expected, "the change from {old:?} to {new:?}");
}

fn with_part(shape: Shape) -> TypeSchema {
    TypeSchema {
        durable: true,
        version: 1,
        state: [("part".to_owned(), shape)].into(),
        ..TypeSchema::default()
    }
}

fn change_state(rng: &mut Rng) {
    let place = rng.below(4);
    let (is_key, is_in_map) = (place == 0, place <= 1);
    let [was, is] = shape_change::draw(rng, is_key);
    let [old, mut new] = [&was, &is].map(|side| {
        let shape = side.shape.clone();
        with_part(match place {
            0 => Shape::Entries(shape.into(), Shape::Text.into()),
            1 => Shape::Entries(Shape::Text.into(), shape.into()),
            2 => Shape::Value(shape.into()),
            _ => shape,
        })
    });
    let [is_raised, is_readable, migrates_fields, migrates_values] = [(); 4].map(|()| rng.chance(0.5));
    (new.version, new.readable_from) = (1 + u32::from(is_raised), u32::from(is_readable));
    new.migrates = migrates_fields;
    new.migrated_collections.push(if is_in_map && migrates_values { "part" } else { "other" }.to_owned());
    let is_migrated = is_raised && if is_in_map { migrates_values } else { migrates_fields && place == 3 };
    let is_shared = !is_raised || is_readable;
    let loads = |side: &Side| if is_key { side.is_found } else { side.is_readable };
    let expected = if !loads(&was) && (is_key || !is_migrated) {
        vec![(true, Impact::Breaks)]
    } else if is_migrated {
        vec![
            (is_shared && is.extra.is_some(), Impact::Breaks),
            (!is_in_map && is_shared && !loads(&is), Impact::Waits),
            (is_in_map && is_shared, Impact::Note),
        ]
    } else {
        vec![
            (is_shared && is.extra.is_some(), Impact::Breaks),
            (is_shared && !loads(&is), Impact::Waits),
            (was.is_rounded, Impact::Note),
            (was.extra.is_some(), Impact::Note),
        ]
    };
    check_part(&old, &new, &expected);
    let findings = compare(old, new);
    let of_type = findings.iter().find(|it| it.place == "order").map(|it| it.impact);
    let migrates_again = (is_raised && migrates_fields).then_some(Impact::Note);
    assert_eq!(of_type, if is_shared { migrates_again } else { Some(Impact::Waits) }, "{findings:?}");
}

fn change_argument(rng: &mut Rng) {
    let ([was, is], is_renamed) = (shape_change::draw(rng, false), rng.chance(0.3));
    // The old build may have the new name as an alias, for example if a renaming is taken back.
    let knows_new_name = rng.chance(0.5);
    let of = |side: &Side, name: &str, alias: Option<&str>| {
        let parameters = vec![Parameter { name: "p".into(), shape: side.shape.clone(), optional: false }];
        let aliases = alias.into_iter().map(str::to_owned).collect();
        let method = MethodSchema { aliases, parameters, ..MethodSchema::default() };
        TypeSchema { methods: [(name.to_owned(), method)].into(), ..TypeSchema::default() }
    };
    let old = of(&was, "part", (is_renamed && knows_new_name).then_some("new"));
    let new = if is_renamed { of(&is, "new", Some("part")) } else { of(&is, "part", None) };
    // The old build runs the messages of the new one only if it knows their name.
    let goes_back = was.is_readable && (!is_renamed || knows_new_name);
    let breaks = !was.is_readable || (goes_back && is.extra.is_some());
    let waits = goes_back && !is.is_readable;
    let notes = was.is_readable && (was.is_rounded || was.extra.is_some());
    let expected = [(breaks, Impact::Breaks), (waits, Impact::Waits), (notes, Impact::Note)];
    check_part(&old, &new, &expected);
    let findings = compare(old, new);
    let name_waits = findings.iter().any(|it| it.place == "order.new" && it.impact == Impact::Waits);
    assert_eq!(name_waits, is_renamed && !knows_new_name, "messages under a new name wait: {findings:?}");
}

/// An inner field may gain or lose its default, and be renamed with an alias. Its struct may also become optional. All
/// stored data still loads, unless it lacks a field that has lost its default.
fn change_inner_field(rng: &mut Rng) {
    let [was_required, is_required, is_renamed, becomes_optional] = [(); 4].map(|()| rng.chance(0.5));
    let field = |is_required: bool| if is_required { Shape::Required(Shape::U8.into()) } else { Shape::U8 };
    let mut was = Shape::Struct([("a".to_owned(), field(was_required))].into());
    let mut is = Shape::Struct(if is_renamed {
        let names = [("a", Shape::U8), ("b", field(is_required))];
        names.map(|(name, shape)| (name.to_owned(), Shape::Aliased(shape.into()))).into()
    } else {
        [("a".to_owned(), field(is_required))].into()
    });
    if becomes_optional {
        is = Shape::Optional(is.into());
    }
    shape_change::nest(rng, [&mut was, &mut is], false);
    let new = TypeSchema { version: 2, ..with_part(is) };
    check_part(&with_part(was), &new, &[(is_required && !was_required, Impact::Note)]);
}

/// Arguments are passed by position. So a parameter may get a new name, a wider type or a default, but must not move.
fn move_parameters(rng: &mut Rng) {
    let (was, mut is) = (["p", "q"], ["p", "q", "r", "s"]);
    rng.shuffle(&mut is);
    let (mut old, mut new) = (MethodSchema::default(), MethodSchema::default());
    for (old_name, name) in was.into_iter().zip(is) {
        let optional = rng.chance(0.5);
        old.parameters.push(Parameter { name: old_name.into(), shape: Shape::U8, optional });
        let shape = if rng.chance(0.5) { Shape::U8 } else { Shape::U16 };
        new.parameters.push(Parameter { name: name.into(), shape, optional: optional || rng.chance(0.5) });
    }
    let [old, new] = [old, new]
        .map(|method| TypeSchema { methods: [("part".to_owned(), method)].into(), ..TypeSchema::default() });
    let findings = compare(old, new);
    let breaks = findings.iter().any(|it| it.impact == Impact::Breaks);
    assert_eq!(breaks, is[0] == "q" || is[1] == "p", "{was:?} become {:?}: {findings:?}", &is[..2]);
}

fn change_older_form(rng: &mut Rng) {
    let [was, is] = shape_change::draw(rng, false);
    let expected = [(is.loses_field(), Impact::Breaks), (!is.is_readable, Impact::Waits)];
    let older_form = Some(with_part(is.shape).state);
    let new =
        TypeSchema { version: 2, readable_from: 1, migrates: true, older_form, ..with_part(Shape::Unit) };
    check_part(&with_part(was.shape), &new, &expected);
}

/// Without `migrate_back`, a build must not admit a version that has needed the older form, nor any before it.
fn drop_older_form(rng: &mut Rng) {
    let (was, is) = (1 + rng.below(3) as u32, rng.below(5) as u32);
    let new = TypeSchema { version: 5, readable_from: is, migrates: true, ..with_part(Shape::U8) };
    let old =
        TypeSchema { version: 4, readable_from: was, older_form: Some(new.state.clone()), ..new.clone() };
    let breaks = compare(old, new).iter().any(|it| it.impact == Impact::Breaks);
    assert_eq!(breaks, is != 0 && is <= was, "`readable_from` was {was}, and is {is} without `migrate_back`");
}

/// An older form holds no collections. So each build that loads the new states misses a removed one.
fn remove_collection(rng: &mut Rng) {
    let (old, is_readable) = (with_part(Shape::Blob), rng.chance(0.7));
    let mut new =
        TypeSchema { version: 2, readable_from: u32::from(is_readable), migrates: true, ..old.clone() };
    new.state.clear();
    new.removed.push("part".to_owned());
    new.older_form = (is_readable && rng.chance(0.5)).then(|| new.state.clone());
    check_part(&old, &new, &[(is_readable, Impact::Note)]);
}

/// A rollout waits for a lost field if and only if the old build needs it, and reads the new build's own form.
fn lose_field(case: u8) {
    let [is_required, is_raised, is_readable, migrates, is_removed, migrates_back] =
        [1, 2, 4, 8, 16, 32].map(|bit| case & bit > 0);
    let old = with_part(if is_required { Shape::Required(Shape::U8.into()) } else { Shape::U8 });
    let (version, readable_from) = (1 + u32::from(is_raised), u32::from(is_raised && is_readable));
    let mut new = TypeSchema { version, readable_from, migrates, ..old.clone() };
    new.state.clear();
    new.removed.extend(is_removed.then(|| "part".to_owned()));
    new.older_form = (migrates_back && readable_from > 0).then(|| old.state.clone());
    let is_shared = !is_raised || (is_readable && !migrates_back);
    let is_migrated = is_raised && migrates;
    let (waits, matters) = (is_required && is_shared, is_shared || !is_removed);
    check_part(&old, &new, &[(waits, Impact::Waits), (matters && !waits && !is_migrated, Impact::Note)]);
}

/// Adds and removes whole types.
fn change_types(rng: &mut Rng) {
    let [old, new] = [(); 2].map(|()| {
        let types = ["durable", "kept", "volatile"].into_iter().filter(|_| rng.chance(0.5));
        let of = |name: &str| TypeSchema { durable: name != "volatile", ..TypeSchema::default() };
        Schema { types: types.map(|name| (name.to_owned(), of(name))).collect() }
    });
    let gone: Vec<String> = old.types.keys().filter(|it| !new.types.contains_key(*it)).cloned().collect();
    let added =
        new.types.keys().filter(|it| !old.types.contains_key(*it)).map(|it| (Impact::Waits, it.clone()));
    let impact = |name: &str| if name == "volatile" { Impact::Waits } else { Impact::Breaks };
    let mut expected: Vec<_> = gone.iter().map(|name| (impact(name), name.clone())).chain(added).collect();
    if !gone.is_empty() && gone.len() == old.types.len() {
        expected = vec![(Impact::Breaks, gone.join(", "))];
    }
    let found: Vec<_> = old.compare(&new).into_iter().map(|it| (it.impact, it.place)).collect();
    assert_eq!(found, expected, "the change from {old:?} to {new:?}");
}

fn check_listed(paragraph: &str) {
    let lines: Vec<&str> = paragraph.lines().collect();
    let [old, new] = [lines[1], lines[2]].map(|json| {
        let of: TypeSchema = serde_json::from_str(json).expect("the list contains schemas");
        TypeSchema { durable: of.durable || !json.contains("durable"), ..of }
    });
    for unchanged in [&old, &new] {
        let findings = compare(unchanged.clone(), unchanged.clone());
        assert!(findings.is_empty(), "{unchanged:?} does not change, but the findings are {findings:?}");
    }
    let findings = compare(old, new);
    let expected: Vec<&str> = lines[3].split("; ").filter(|it| *it != "nothing").collect();
    let fits = |(found, expected): (&Finding, &str)| {
        let (head, text) = expected.split_once(": ").unwrap_or((expected, ""));
        let printed = found.to_string();
        printed.split([' ', ':']).filter(|it| !it.is_empty()).take(2).eq(head.split(' '))
            && printed.contains(text)
    };
    let is_right = findings.len() == expected.len() && findings.iter().zip(expected).all(fits);
    assert!(is_right, "{} The findings are {findings:?}", lines[0]);
}
