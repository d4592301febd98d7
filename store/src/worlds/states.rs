//! A simulated world from one seed: the state of an actor changes, and the occurrences of its objects are counted.
//!
//! **Problem.** If a count is too low, a cut of the history deletes an object that the state needs. That happens only
//! if large collections are copied, moved or nested, which the actors of a simulated cluster seldom do.
//!
//! **Design.** Each step does a few such things. The changes of the counts must lead to the result of a search of the
//! whole state.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::{Rng, Seed};

use super::stock::{Counts, Stock, below, key, one_of};
use crate::blob::{Blob, INDEX_PIECES_MAX, LEAF_BYTES, span};
use crate::collect::{TREE_DEPTH_MAX, collect_value};
use crate::id::ObjectId;
use crate::map::{Changes, MapKind, Value};
use crate::objects::Objects;
use crate::occurrences::{OccurrenceChanges, StateRoots, occurrence_changes};

const STEPS: usize = 5;
const FIELDS: usize = 4;
/// The number of different keys in a map, and their length.
const KEYS: usize = 32;
const KEY_BYTES: usize = 700;

/// A state after a step.
#[derive(Default)]
struct State {
    core: Option<ObjectId>,
    mailboxes: [Option<ObjectId>; 2],
    /// The result of a search of the whole state.
    counts: Counts,
    /// The counted objects, and the nodes of the core.
    objects: BTreeSet<ObjectId>,
}

impl State {
    const fn roots<'a>(&self, objects: &'a dyn Objects) -> StateRoots<'a> {
        StateRoots { objects, core: self.core, inbox: self.mailboxes[0], outbox: self.mailboxes[1] }
    }
}

struct World {
    rng: Rng,
    stock: Stock,
    /// The values that collections and fields share.
    values: Vec<Value>,
    fields: [Option<Value>; FIELDS],
    mailboxes: [Option<ObjectId>; 2],
    /// Earlier values of fields.
    earlier: Vec<Option<Value>>,
}

/// Runs the world of one seed.
///
/// # Panics
/// If an object is counted wrongly.
pub fn play(seed: u64) {
    let mut world = World::new(Seed::from_number(seed).rng());
    let mut before = State::default();
    for _ in 0..STEPS {
        for _ in 0..=world.rng.below(3) {
            world.change();
        }
        let after = world.state();
        world.check(&before, &after);
        before = after;
    }
    if world.rng.chance(0.2) {
        world.check_costs();
    }
    check_nesting(&mut world.stock);
}

/// Trees may be nested as deeply as the limit says, and no deeper.
fn check_nesting(stock: &mut Stock) {
    let mut value = Value::Bytes(Vec::new());
    for depth in 1..=TREE_DEPTH_MAX + 1 {
        let root = stock.edit(MapKind::Tree, None, Changes::from([(key(0, 2), Some(value))]));
        value = Value::Tree(root.expect("the tree has an entry"));
        if depth >= TREE_DEPTH_MAX {
            let found = collect_value(&stock.objects, None, &value).ok().map(|found| found.len());
            assert_eq!(
                found,
                (depth == TREE_DEPTH_MAX).then_some(depth),
                "the objects of {depth} nested trees"
            );
        }
    }
}

impl World {
    fn new(mut rng: Rng) -> Self {
        let mut stock = Stock::default();
        // No comparison reads a leaf below an index, so a short leaf can stand for a full one.
        let [one, other] = [1, 2].map(|byte| stock.add(&Blob::of_data(vec![byte; 9])));
        let mut long = stock.add_index(1, 2 * LEAF_BYTES as u64 + 9, vec![one, one, other]);
        let mut values = vec![Value::Blob(one), Value::Blob(other), Value::Blob(long)];
        if rng.chance(0.1) {
            let full = stock.add_index(1, span(1), vec![one; INDEX_PIECES_MAX]);
            long = stock.add_index(2, span(1) + 2 * LEAF_BYTES as u64 + 9, vec![full, long]);
        }
        let nested =
            Changes::from_iter((0..6).map(|number| (key(number, KEY_BYTES), Some(Value::Blob(other)))));
        values.extend(stock.edit(MapKind::Tree, None, nested).map(Value::Tree));
        let (fields, earlier) = ([None, None, None, Some(Value::Blob(long))], Vec::new());
        let mut world = Self { rng, stock, values, fields, mailboxes: [None; 2], earlier };
        world.edit_field(0);
        world.edit_field(1);
        world
    }

    fn change(&mut self) {
        let (at, other) = (below(&mut self.rng, FIELDS), below(&mut self.rng, FIELDS));
        self.earlier.push(self.fields[at].clone());
        match self.rng.below(12) {
            0 => self.fields.swap(at, other),
            1 => self.fields[at] = self.fields[other].take(),
            2 => self.fields[at] = self.fields[other].clone(),
            3 => {
                self.fields[at] = self.fields[other].clone();
                self.edit_field(at);
            }
            4 => self.fields[at] = one_of(&mut self.rng, &self.earlier),
            5 => self.fields[at] = self.rng.chance(0.5).then(|| one_of(&mut self.rng, &self.values)),
            6 | 7 => self.mailboxes[at % 2] = self.edit(MapKind::Mailbox, self.mailboxes[at % 2]),
            _ => self.edit_field(at),
        }
    }

    fn edit_field(&mut self, at: usize) {
        let root = if let Some(Value::Tree(root)) = &self.fields[at] { Some(*root) } else { None };
        self.fields[at] = self.edit(MapKind::Tree, root).map(Value::Tree);
    }

    /// Fills an empty map. In another map, changes a few keys or a range of keys.
    fn edit(&mut self, kind: MapKind, root: Option<ObjectId>) -> Option<ObjectId> {
        let at = below(&mut self.rng, KEYS);
        let (numbers, put_share): (Vec<usize>, f64) = match self.rng.below(6) {
            _ if root.is_none() => ((0..KEYS).collect(), one_of(&mut self.rng, &[0.1, 0.9, 0.9])),
            0 => ((0..at).collect(), one_of(&mut self.rng, &[0.0, 1.0])),
            1 => ((at..KEYS).collect(), one_of(&mut self.rng, &[0.0, 1.0])),
            _ => (vec![at, below(&mut self.rng, KEYS)], 0.6),
        };
        let change =
            |number| (key(number, KEY_BYTES), self.rng.chance(put_share).then(|| self.draw_value(kind)));
        let changes = numbers.into_iter().map(change).collect();
        self.stock.edit(kind, root, changes)
    }

    fn draw_value(&mut self, kind: MapKind) -> Value {
        match kind {
            MapKind::Mailbox => {
                Value::Message { sequence: self.rng.below(9), id: ObjectId::from_bytes([1; 32]) }
            }
            MapKind::Tree if self.rng.chance(0.2) => one_of(&mut self.rng, &self.values),
            MapKind::Tree => Value::Bytes(vec![self.rng.below(4) as u8]),
        }
    }

    fn state(&mut self) -> State {
        let mut fields: Changes = (0..FIELDS).map(|at| (key(at, 2), self.fields[at].clone())).collect();
        fields.insert(b"state".to_vec(), Some(Value::Bytes(Vec::new())));
        let core = self.stock.edit(MapKind::Tree, None, fields);
        let mut counts = Counts::new();
        for value in self.fields.iter().flatten() {
            self.stock.count_value(value, &mut counts);
        }
        for root in self.mailboxes {
            self.stock.count_map(MapKind::Mailbox, root, &mut counts);
        }
        let (mut objects, _) = self.stock.read(MapKind::Tree, core);
        objects.extend(counts.keys().copied());
        State { core, mailboxes: self.mailboxes, counts, objects }
    }

    fn check(&mut self, before: &State, after: &State) {
        // The caller may call objects new that the old state has.
        let known = one_of(&mut self.rng, &[0, 128, 256, 256, 256]);
        let is_new = |id: &ObjectId| !before.objects.contains(id) || u16::from(id.as_bytes()[0]) >= known;
        let (old, new) = (self.stock.only(before.objects.clone()), self.stock.only(after.objects.clone()));
        let all: i64 = after.counts.values().map(|(_, count)| count).sum();
        let small = self.rng.chance(0.3).then(|| self.rng.below(20) as i64);
        for most in small.into_iter().chain([all]) {
            let compared =
                occurrence_changes(&before.roots(&old), &after.roots(&new), &is_new, most as usize);
            let Some(changes) = compared.expect("a comparison reads only the objects of its states") else {
                assert!(most < all, "a comparison gives up, although the whole state has only {all} objects");
                continue;
            };
            let added: i64 = changes.counts.values().map(|(_, change)| change).sum();
            assert!(added <= most, "a comparison adds {added} objects instead of at most {most}");
            check_changes(changes, &old, before, after);
        }
        let Some(core) = after.core.filter(|_| self.rng.chance(0.3)) else { return };
        let sent =
            collect_value(&self.stock.objects, before.core.map(Value::Tree).as_ref(), &Value::Tree(core));
        let sent: BTreeMap<_, _> = sent.expect("the new objects can be collected").into_iter().collect();
        let mut needed = Counts::new();
        self.stock.count_map(MapKind::Tree, after.core, &mut needed);
        for (id, (kind, _)) in needed.iter().filter(|(id, _)| !before.objects.contains(*id)) {
            assert_eq!(sent.get(id), Some(kind), "a replica does not get the new object {id}");
        }
        assert!(sent.keys().all(|id| needed.contains_key(id)), "a replica gets an object of another state");
    }

    /// The cost of a comparison must not depend on the size of collections that were swapped or dropped.
    fn check_costs(&mut self) {
        let value = |byte: u8| Some(Value::Bytes(vec![byte]));
        let [one, other] = [8, 9].map(|byte| {
            let entries = (0..KEYS).map(|number| (key(number, KEY_BYTES), value(byte)));
            self.stock.edit(MapKind::Tree, None, entries.collect())
        });
        let change = Changes::from([(key(below(&mut self.rng, KEYS), KEY_BYTES), value(7))]);
        let edited = self.stock.edit(MapKind::Tree, one, change);
        self.mailboxes = [None; 2];
        let [before, swapped, dropped] =
            [[one, other], [other, edited], [None, None]].map(|[first, second]| {
                self.fields = [first, None, second, None].map(|root| root.map(Value::Tree));
                self.state()
            });
        let is_new = |id: &ObjectId| !before.objects.contains(id);
        let (all, added) = (&self.stock.objects, (&swapped.objects - &before.objects).len());
        let compared = occurrence_changes(&before.roots(all), &swapped.roots(all), &is_new, usize::MAX);
        let changes = compared.ok().flatten().expect("swapped collections can be compared");
        assert!(changes.counts.len() <= added, "swapped collections are added again");
        check_changes(changes, all, &before, &swapped);
        let cores = self.stock.only(before.core.into_iter().chain(dropped.core).collect());
        let compared = occurrence_changes(&before.roots(&cores), &dropped.roots(&cores), &is_new, 0);
        check_changes(
            compared.ok().flatten().expect("dropped collections are not read"),
            all,
            &before,
            &dropped,
        );
    }
}

/// Subtracts all removed parts, and compares the counts with those of the new state.
fn check_changes(mut changes: OccurrenceChanges, old: &dyn Objects, before: &State, after: &State) {
    let count = |counts: &Counts, id: &ObjectId| counts.get(id).map_or(0, |(_, count)| *count);
    while changes.subtract_next(old).expect("only objects of the old state are subtracted") {}
    for id in before.counts.keys().chain(after.counts.keys()).chain(changes.counts.keys()) {
        let (was, change, is) =
            (count(&before.counts, id), count(&changes.counts, id), count(&after.counts, id));
        assert_eq!(
            was + change,
            is,
            "{id} occurred {was} times and occurs {is} times, but changes by {change}"
        );
    }
    for (id, (kind, _)) in &changes.counts {
        let expected = before.counts.get(id).or_else(|| after.counts.get(id)).map(|(kind, _)| kind);
        assert_eq!(Some(kind), expected, "the kind of {id}");
    }
}
