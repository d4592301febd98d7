//! Lets a random build load, change and save what another build has stored, and compares all stored data with a model.
//! Also checks the states that must be refused, and the changes of reminders.

mod migrated_entries;

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_runtime::{Failure, FailureCode, Rng, Seed, UnixTime};
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::migrated_entries::migrate_entries;
use super::successive_builds::check_successive_builds;
use super::turn_model::{address, firing, pick};
use crate::activation::host::objects::ATTACHMENTS;
use crate::activation::host::persistence::Persistence;
use crate::activation::host::step::{Draft, REMINDERS_MAX, ReminderChange};
use crate::activation::reminder_info::ReminderInfo;
use crate::api::collections::List;
use crate::api::testing::store::TestStore;
use crate::call::codec::{self, wrapper};
use crate::call::invocation_source::InvocationSource;
use crate::call::message::OnError;
use crate::call::retry_policy::RetryPolicy;
use crate::durable::contents::Contents;
use crate::durable::retry_apart::retry_apart;
use crate::durable::state::{SaveError, StateCell, StateChanges};
use crate::durable::state_codec::{CollectionInfo, StateCodec};
use crate::durable::state_error::StateError;
use crate::durable::stored_state::StoredState;
use crate::durable::turn_context::TurnContext;
use crate::durable::value_codec::{MigrateValue, ValueCodec};
use crate::durable::version::Version;

type Fields = BTreeMap<String, u32>;
type Part = fn(&mut Rng) -> Result<(), StateError>;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Shelf {
    count: u32,
    #[serde(alias = "old")]
    items: List<Item>,
    /// A place in which no collection can be stored.
    spare: Option<List<Item>>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Item {
    count: u32,
}

/// Loads and saves random states, and panics at the first difference from their models.
///
/// # Errors
/// If a valid operation fails.
pub fn play_stored_states(seed: u64) -> Result<(), String> {
    let rng = &mut Seed::from_number(seed).rng();
    check_wrappers(rng);
    check_field_names(rng);
    check_failed_visits();
    check_shapes_of_aliases();
    check_successive_builds(&mut Seed::from_number(seed).rng());
    check_first_save(rng).map_err(|error| error.to_string())?;
    migrate_bare().map_err(|error| error.to_string())?;
    load_without_fields().map_err(|error| error.to_string())?;
    let parts: [Part; 4] = [upgrade, migrate_entries, move_list, remind];
    parts.repeat(4).iter().try_for_each(|play| play(rng)).map_err(|error| error.to_string())
}

/// The build has renamed `old`, has removed `gone`, and does not know `extra`.
fn upgrade(rng: &mut Rng) -> Result<(), StateError> {
    let [number, from, oldest, own] = [4, 3, 4, 3].map(|bound| rng.below(bound) as u32);
    let (own, oldest, [migrates, migrates_values]) =
        (own + 1, oldest.min(number), [0.5; 2].map(|it| rng.chance(it)));
    let stored =
        Version { number, readable_from: if from < number { from } else { 0 }, oldest_value: oldest };
    let names =
        pick::<&[&'static str]>(rng, &[&["old"], &["old"], &["items"], &["items"], &["old", "items"]]);
    let value = encoded(&json!({"count": 1, "extra": 2, "gone": 3}));
    let mut store =
        filled(stored.put(value.clone()), &[names, &["gone", "extra", ATTACHMENTS][..]].concat(), &value, 2)?;
    let mut build = shelf().versioned(own, own - 1).removing(&["gone", "old", "items.gone", ATTACHMENTS]);
    if migrates {
        build = build.migrating(|from, old| Ok(Shelf { count: raised(from, old)?, ..Shelf::default() }));
    }
    if migrates_values {
        build = build.migrating_values(|name| (name == "old").then_some(raised_item as MigrateValue));
    }
    let case =
        format!("{stored:?} with {names:?} in version {own}, migrations: {migrates}, {migrates_values}");
    let is_newer = number > own && !(1..=own).contains(&stored.readable_from);
    let code = if is_newer { FailureCode::NewerState } else { FailureCode::UnfitState };
    let loaded = load(&build, &store).map_err(|failure| failure.code);
    assert_eq!(loaded.as_ref().err(), (is_newer || names.len() > 1).then_some(&code), "{case}");
    let Ok(mut cell) = loaded else { return Ok(()) };
    if rng.chance(0.5) {
        // This turn is rolled back after its save.
        save(&build, &mut cell).expect("the state is valid");
        cell.state = cell.durable().restore(&build)?;
    }
    let item = cell.state.items.get(0)?.expect("the list has two items");
    cell.state.items.set(0, &item)?;
    let changes = save(&build, &mut cell).expect("the state is valid");
    let gone = changes.blobs.iter().find(|blobs| blobs.collection == "gone");
    assert!(gone.is_some_and(|it| it.is_complete && it.entries.is_empty()), "blobs stay after {case}");
    commit(&mut store, changes);
    let after = |migrates: bool, from: u32| match migrates && from < own {
        true => json!({"count": 11 + from}),
        false => json!({"count": 1, "extra": 2}),
    };
    let mut fields = after(migrates, number);
    fields["old"] = json!(null);
    fields["spare"] = json!(null);
    let oldest_value = if migrates_values || oldest < number { oldest.min(own) } else { own };
    let state = store.load().expect("the fields are stored");
    let (version, found) = Version::take(&state);
    assert_eq!(version, Version { number: own, readable_from: own - 1, oldest_value }, "{case}");
    assert_eq!(codec::to_json(&found)?, fields, "the fields after {case}");
    assert_eq!(json!(values(&store, names[0])?[0]), after(migrates_values, oldest), "a value after {case}");
    for (name, entries) in [(names[0], 2), ("gone", 0), ("extra", 2), (ATTACHMENTS, 2)] {
        assert_eq!(store.read(name)?.len(), entries, "`{name}` after {case}");
    }
    let migrated = cell.take_durable().migrate(&build, &mut cell.state).ok();
    let expected = (migrates_values || oldest_value == own).then_some((own, oldest_value < own));
    assert_eq!(migrated.map(|(version, step)| (version, step.is_some())), expected, "a migration of {case}");
    Ok(())
}

/// A list of any length may be replaced, or move to another collection field. Elsewhere, its entries would be lost.
fn move_list(rng: &mut Rng) -> Result<(), StateError> {
    let (kind, value) = (rng.below(6), encoded(&Item { count: 1 }));
    let entries = if kind < 2 && rng.chance(0.06) { 1_002 } else { 2 };
    let mut store = filled(value.clone(), &["old"], &value, entries)?;
    let build = shelf().versioned(1, 0).migrating_values(|_| Some(raised_item as MigrateValue));
    let mut cell = load(&build, &store)?;
    if kind == 0 {
        let other =
            StateCodec::<Shelf>::of(|shelf, visitor| visitor.collection(&["other"], &mut shelf.items));
        commit(&mut store, save(&other, &mut cell).expect("the state is valid"));
        let migrated = values(&store, "other")?.iter().filter(|value| value["count"] == 11).count();
        assert_eq!(migrated as u64, entries, "the migrated values of a moved list");
        return Ok(());
    }
    // The list is taken in the first turn after the load, in a later turn, or in the first turn after a rollback.
    if rng.chance(0.6) {
        save(&build, &mut cell).expect("the state is valid");
        if rng.chance(0.5) {
            cell.state = cell.durable().restore(&build)?;
        }
    }
    let taken = std::mem::take(&mut cell.state.items);
    match kind {
        1 | 2 => {
            commit(&mut store, save(&build, &mut cell).expect("the state is valid"));
            assert!(store.read("old")?.is_empty(), "a replaced list keeps entries");
            cell.state.items = taken;
        }
        3 => cell.state.spare.insert(List::default()).push(&Item { count: 1 })?,
        _ => cell.state.spare = Some(taken),
    }
    assert!(save(&build, &mut cell).is_none(), "the misplaced list {kind} is saved");
    Ok(())
}

/// The first change of a collection stores the plain fields too, because a later build may have other defaults.
fn check_first_save(rng: &mut Rng) -> Result<(), StateError> {
    let build = if rng.chance(0.5) { shelf() } else { shelf().versioned(1, 0) };
    let mut store = TestStore::default();
    let mut cell = load(&build, &store)?;
    cell.state.items.push(&Item { count: 1 })?;
    commit(&mut store, save(&build, &mut cell).expect("the state is valid"));
    let state = store.load().expect("the first change of a collection stores the plain fields");
    assert_eq!(codec::to_json(&Version::take(&state).1)?["count"], 0, "a field with its default value");
    Ok(())
}

/// An actor that has only collections is migrated like any other.
fn migrate_bare() -> Result<(), StateError> {
    #[derive(Default, Serialize, Deserialize)]
    struct Bare {
        items: List<Item>,
    }
    let old = StateCodec::<Bare>::of(|bare, visitor| visitor.collection(&["items"], &mut bare.items));
    let mut store = TestStore::default();
    let mut cell = StateCell::load(&old, Box::new(store.clone()), Arc::default())?;
    cell.state.items.push(&Item { count: 1 })?;
    commit(&mut store, cell.take_durable().save(&old, &mut cell.state).ok().expect("the state is valid"));
    let new = shelf().versioned(1, 0).migrating(|_, _| Ok(Shelf { count: 7, ..Shelf::default() }));
    assert_eq!(load(&new, &store)?.state.count, 7, "the migration of an actor with only collections");
    Ok(())
}

/// An earlier release stored no plain fields of an actor that has only collections. `Default` must not replace their entries.
fn load_without_fields() -> Result<(), StateError> {
    #[derive(Serialize, Deserialize)]
    struct Stocked {
        items: List<Item>,
    }
    impl Default for Stocked {
        fn default() -> Self {
            let mut items = List::default();
            items.push(&Item { count: 9 }).expect("a number can be encoded");
            Self { items }
        }
    }
    let build =
        StateCodec::<Stocked>::of(|stocked, visitor| visitor.collection(&["items"], &mut stocked.items));
    let store = filled(None, &["items"], &encoded(&Item { count: 1 }), 1)?;
    let cell = StateCell::load(&build, Box::new(store), Arc::default())?;
    assert_eq!(
        cell.state.items.page(0, 9)?,
        [Item { count: 1 }],
        "the entries of an actor without plain fields"
    );
    Ok(())
}

/// A native build reads and migrates the states of guests, and does not take its own map for their wrapper.
fn check_wrappers(rng: &mut Rng) {
    let (number, key) = (1 + rng.below(999) as u32, pick(rng, &["", "", "key"]));
    let map = Fields::from([(key.to_owned(), number)]);
    let (numbers, maps) = (StateCodec::<u32>::of(|_, _| ()), StateCodec::<Fields>::of(|_, _| ()));
    let summed = numbers.versioned(1, 0).migrating(|_, old| Ok(old.read::<Fields>()?.values().sum::<u32>()));
    let named =
        maps.versioned(1, 0).migrating(|_, old| Ok(Fields::from([(String::new(), old.read::<u32>()?)])));
    for stored in [encoded(&map), wrapper::wrapped(encoded(&map))] {
        assert_eq!(maps.decode(Some(&stored[..])).as_ref(), Ok(&map));
        assert_eq!(summed.decode(Some(&stored[..])), Ok(number), "the migration of {stored:?}");
    }
    for stored in [encoded(&number), wrapper::wrapped(encoded(&number))] {
        assert_eq!(numbers.decode(Some(&stored[..])), Ok(number));
        assert_eq!(
            named.decode(Some(&stored[..])).map(|it| it[""]),
            Ok(number),
            "the migration of {stored:?}"
        );
    }
    assert_eq!(numbers.decode(Some(wrapper::NO_FIELDS)), Ok(0), "the state of a guest without fields");
}

/// No field of an application is taken for a part of the version.
fn check_field_names(rng: &mut Rng) {
    for length in 1..20 {
        let fields = encoded(&Fields::from([("x".repeat(length), 1 + rng.below(9) as u32)]));
        for version in [Version::default(), Version::new(3, 0), Version::new(3, 2)] {
            let stored = version.put(fields.clone());
            let (found, rest) = Version::take(&stored);
            assert_eq!((found, &rest[..]), (version, &fields[..]), "a field name of {length} bytes");
        }
    }
}

/// Another build may know a collection under any of its names, so the schema describes the values under each.
fn check_shapes_of_aliases() {
    let shapes = shelf().shapes();
    for field in ["old.count", "items.count"] {
        assert!(shapes.contains_key(field), "`{field}` is missing in {shapes:?}");
    }
}

/// The failure of any collection, with or without a type, fails the load or save of the whole state.
fn check_failed_visits() {
    let build = StateCodec::<Shelf>::of(|shelf, visitor| {
        visitor.contents(CollectionInfo::untyped(&["first"], true), &mut Contents::default());
        visitor.collection(&["items"], &mut shelf.items);
        visitor.contents(CollectionInfo::untyped(&["last"], true), &mut Contents::default());
    });
    for name in ["first", "items", "last"] {
        let failure = Failure::new(FailureCode::DiskFull, name);
        let result = build.visit(&mut Shelf::default(), &mut |collection, _| {
            if collection.name() == name { Err(failure.clone()) } else { Ok(()) }
        });
        assert_eq!(result, Err(failure), "the failure of a collection");
    }
}

/// The turn of a firing retries it apart, or changes reminders with similar names. Some actors are near a limit.
fn remind(rng: &mut Rng) -> Result<(), StateError> {
    let long = "x".repeat(241 + rng.below(2) as usize);
    let names = ["a", "ab", "a (retry me)", long.as_str()];
    let info =
        |name: &str, every_ms| ReminderInfo { name: name.to_owned(), every_ms, ..ReminderInfo::default() };
    let set = |reminder| ReminderChange::Set { reminder, arguments: Vec::new() };
    let (size, missing) = (rng.below(24), rng.below(2) as usize);
    let retries = if size < 3 { 100 - missing } else { 2 };
    let mut model: Vec<_> =
        (0..retries).map(|due| info(&format!("{} (retry {due}+1)", pick(rng, &names[..3])), None)).collect();
    for name in names {
        model.extend(rng.chance(0.7).then(|| info(name, rng.chance(0.7).then_some(5))));
    }
    if size == 3 {
        model.extend((model.len()..REMINDERS_MAX - missing).map(|number| info(&number.to_string(), None)));
    }
    let (fired, goes_on, wait_ms) = (pick(rng, &names), rng.chance(0.9), pick(rng, &[0_u32, 200]));
    let policy = OnError::Retry(RetryPolicy { reminder_goes_on: goes_on, ..RetryPolicy::DEFAULT });
    let failure = Failure { retry_after_ms: wait_ms, ..Failure::new(FailureCode::ActorError, "no") };
    let name = format!("{fired} (retry 2+{})", if wait_ms == 0 { 507 } else { 207 });
    let has_room = retries < 100 && model.len() < REMINDERS_MAX && name.len() <= 255;
    let is_apart = goes_on && has_room && model.contains(&info(fired, Some(5)));
    let change = retry_apart(policy, &firing(fired, 2, 0), &failure, UnixTime(9), || model.clone());
    assert_eq!(change, is_apart.then_some(ReminderChange::RetryFiring { name }), "with {retries} retries");
    let mut store = TestStore::default();
    store.commit(
        Some(Draft { reminders: model.iter().cloned().map(set).collect(), ..draft() }),
        Box::new(|_| ()),
    );
    let turn =
        TurnContext::new(address(0), firing(fired, 0, 0), load(&shelf(), &store)?.take_durable(), false);
    let is_last = model.contains(&info(fired, None));
    model.retain(|known| !(is_last && known.name == fired));
    let mut has_exceeded = false;
    for _ in 0..3 {
        let (name, sets) = (pick(rng, &names), rng.chance(0.7));
        let is_retry = |rest: &str| rest.ends_with("+1)") && rest.starts_with(" (") && !rest.contains("me");
        model.retain(|known| known.name != name && !known.name.strip_prefix(name).is_some_and(is_retry));
        let exceeds = sets && model.len() == REMINDERS_MAX;
        let change =
            if sets { set(info(name, Some(7))) } else { ReminderChange::Cancel { name: name.into() } };
        assert_eq!(turn.remind(change).is_err(), exceeds, "`{name}` next to {} reminders", model.len());
        model.extend((sets && !exceeds).then(|| info(name, Some(7))));
        has_exceeded |= exceeds;
    }
    model.sort_by(|a, b| a.name.cmp(&b.name));
    assert_eq!(turn.reminders(), model, "the reminders that the firing of `{fired}` sees");
    let (effects, ended) = (turn.close(), is_last.then(|| ReminderChange::Cancel { name: fired.into() }));
    assert_eq!(effects.exceeded.is_some(), has_exceeded, "the turn exceeds the limit of reminders");
    let reminders = ended.into_iter().chain(effects.reminders).collect();
    store.commit(Some(Draft { reminders, ..draft() }), Box::new(|_| ()));
    assert_eq!(store.reminders(), model, "the reminders after the firing of `{fired}`");
    Ok(())
}

fn shelf() -> StateCodec<Shelf> {
    StateCodec::<Shelf>::of(|shelf, visitor| visitor.collection(&["old", "items"], &mut shelf.items))
}

/// The result shows how often a number was migrated, and from which version.
fn raised(from: u32, old: StoredState<'_>) -> Result<u32, StateError> {
    Ok(old.read::<Item>()?.count + 10 + from)
}

fn raised_item(from: u32, old: StoredState<'_>) -> Result<Vec<u8>, StateError> {
    Ok(encoded(&Item { count: raised(from, old)? }))
}

/// A store with these plain fields, and with lists that repeat one value.
fn filled(
    state: impl Into<Option<Vec<u8>>>,
    lists: &[&'static str],
    value: &[u8],
    entries: u64,
) -> Result<TestStore, Failure> {
    let mut store = TestStore::default();
    let mut list = store.read("")?;
    (0..entries).for_each(|index| list.put(&index.to_be_bytes(), value.to_vec()));
    let flushed = list.flush()?;
    let collections = lists.iter().map(|name| (*name, flushed.clone())).collect();
    commit(&mut store, StateChanges { state: state.into(), collections, blobs: Vec::new() });
    Ok(store)
}

fn values(store: &TestStore, list: &str) -> Result<Vec<Fields>, StateError> {
    let entries = store.read(list)?.range(&[], None, usize::MAX)?;
    entries.iter().map(|(_, value)| ValueCodec::default().decode::<Fields>(value)).collect()
}

fn load(build: &StateCodec<Shelf>, store: &TestStore) -> Result<StateCell<Shelf>, Failure> {
    StateCell::load(build, Box::new(store.clone()), Arc::default())
}

/// `None` if the state is refused as a bug of the application.
fn save(build: &StateCodec<Shelf>, cell: &mut StateCell<Shelf>) -> Option<StateChanges> {
    let mut durable = cell.take_durable();
    let saved = durable.save(build, &mut cell.state);
    cell.put_durable(durable);
    assert!(matches!(saved, Ok(_) | Err(SaveError::Code(_))), "a save fails without a cause");
    saved.ok()
}

fn commit(store: &mut TestStore, StateChanges { state, collections, .. }: StateChanges) {
    store.commit(Some(Draft { state, collections, ..draft() }), Box::new(|_| ()));
}

fn draft() -> Draft {
    Draft::new("edit".into(), InvocationSource::Call)
}

fn encoded(value: &impl Serialize) -> Vec<u8> {
    codec::encode(value).expect("numbers and texts can be encoded")
}
