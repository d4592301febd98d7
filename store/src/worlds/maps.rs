//! A simulated world from one seed: a sorted map under random edits, compared with a map in memory.
//!
//! **Problem.** The collections of a simulated cluster are so small that they seldom have a second level.
//!
//! **Design.** Long keys make the map deep. After each edit, the world checks the content, the shape, the new objects
//! and the comparison with the previous map. At the end, it damages a node.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::{Rng, Seed};

use super::stock::{Source, Stock, below, key, one_of};
use crate::chunks::blob_of;
use crate::id::ObjectId;
use crate::map::{
    Changes, Difference, INLINE_VALUE_BYTES_MAX, KEY_BYTES_MAX, MapKind, RecentNodes, SortedMap, Value,
    compare,
};
use crate::object::Object;
use crate::objects::{MemoryObjects, Objects};

const EDITS: usize = 5;

struct World {
    rng: Rng,
    stock: Stock,
    kind: MapKind,
    /// The number of different keys, and their length.
    keys: (usize, usize),
    root: Option<ObjectId>,
    nodes: BTreeSet<ObjectId>,
    model: BTreeMap<Vec<u8>, Value>,
}

/// Runs the world of one seed.
///
/// # Panics
/// If the map differs from its model.
pub fn play(seed: u64) {
    let mut rng = Seed::from_number(seed).rng();
    let kind = one_of(&mut rng, &[MapKind::Tree, MapKind::Tree, MapKind::Mailbox]);
    let keys = one_of(&mut rng, &[(12, KEY_BYTES_MAX), (60, KEY_BYTES_MAX), (80, 500), (150, 2)]);
    let (nodes, model) = (BTreeSet::new(), BTreeMap::new());
    let mut world = World { rng, stock: Stock::default(), kind, keys, root: None, nodes, model };
    let recent = RecentNodes::new();
    for _ in 0..EDITS {
        let changes = world.draw_changes();
        world.edit(changes);
        world.check_reads();
        world.check_cache(&recent);
    }
    world.check_refusals();
    world.check_damage();
    world.check_shrinking();
    world.check_depth();
}

/// The lowest key of a map is the empty one.
fn key_or_empty(number: usize, bytes: usize) -> Vec<u8> {
    if number == 0 { Vec::new() } else { key(number, bytes) }
}

impl World {
    fn map(&self, root: Option<ObjectId>) -> SortedMap<'_> {
        SortedMap::new(&self.stock.objects, self.kind, root)
    }

    fn draw_key(&mut self) -> Vec<u8> {
        key_or_empty(below(&mut self.rng, self.keys.0 + 1), self.keys.1)
    }

    fn draw_value(&mut self) -> Value {
        let byte = self.rng.below(3) as u8;
        if self.kind == MapKind::Mailbox {
            return Value::Message { sequence: self.rng.below(3), id: ObjectId::from_bytes([byte; 32]) };
        }
        let lengths = [0, 1, 8, 8, 8, 40, 40, 300, INLINE_VALUE_BYTES_MAX, INLINE_VALUE_BYTES_MAX + 1];
        Value::Bytes(vec![byte; one_of(&mut self.rng, &lengths)])
    }

    /// Changes a few keys, a range of keys, or all keys outside of a range.
    fn draw_changes(&mut self) -> Changes {
        let (count, bytes) = self.keys;
        let ends = [below(&mut self.rng, count), below(&mut self.rng, count), 0, count];
        let (one, other) = (ends[0], one_of(&mut self.rng, &ends));
        let range = one.min(other)..one.max(other);
        let (numbers, put_share): (Vec<usize>, f64) = match self.rng.below(8) {
            _ if self.model.is_empty() => ((0..count).collect(), 0.8),
            0 => (range.collect(), 0.0),
            1 => ((0..count).filter(|number| !range.contains(number)).collect(), 0.0),
            2 | 3 => (range.collect(), 0.9),
            _ => ((0..=self.rng.below(6)).map(|_| below(&mut self.rng, count)).collect(), 0.5),
        };
        let change =
            |number| (key_or_empty(number, bytes), self.rng.chance(put_share).then(|| self.draw_value()));
        numbers.into_iter().map(change).collect()
    }

    fn edit(&mut self, changes: Changes) {
        let (mut blobs, mut differences) = (BTreeSet::new(), Vec::new());
        for (key, value) in changes.clone() {
            let after = value.map(|value| match value {
                Value::Bytes(bytes) if bytes.len() > INLINE_VALUE_BYTES_MAX => {
                    let (id, _) = blob_of(&bytes);
                    blobs.insert(id);
                    Value::Blob(id)
                }
                value => value,
            });
            let before = match after.clone() {
                Some(value) => self.model.insert(key.clone(), value),
                None => self.model.remove(&key),
            };
            if before != after {
                differences.push(Difference { key, before, after });
            }
        }
        let edited = self.map(self.root).edit(changes).expect("the map can be edited");
        let new: BTreeSet<ObjectId> = edited.new.iter().map(Object::id).collect();
        for object in edited.new {
            let checked = Object::check(object.kind(), object.bytes().clone());
            self.stock.objects.insert(checked.expect("other nodes accept the objects of an edit"));
        }
        let (nodes, entries) = self.stock.read(self.kind, edited.root);
        assert!(entries.iter().map(|(key, value)| (key, value)).eq(&self.model), "the entries are wrong");
        let (added, removed) = (&nodes - &self.nodes, &self.nodes - &nodes);
        assert!(
            new == &added | &blobs,
            "an edit returns {} objects, and adds {} nodes",
            new.len(),
            added.len()
        );
        let at_once =
            self.map(None).edit(entries.into_iter().map(|(key, value)| (key, Some(value))).collect());
        assert_eq!(at_once.map(|it| it.root), Ok(edited.root), "equal maps have equal roots");

        self.check_comparison(edited.root, (&added, &removed), &differences);
        (self.root, self.nodes) = (edited.root, nodes);
    }

    /// A comparison with the next map needs only the roots, and the nodes that differ.
    fn check_comparison(
        &self,
        root: Option<ObjectId>,
        (added, removed): (&BTreeSet<ObjectId>, &BTreeSet<ObjectId>),
        differences: &[Difference],
    ) {
        let differing = self.stock.only((added | removed).into_iter().chain(self.root).chain(root).collect());
        let [before, after] = [self.root, root].map(|root| SortedMap::new(&differing, self.kind, root));
        let compared = compare(&before, &after).expect("a comparison skips the nodes that both maps have");
        assert!(
            compared.differences == differences,
            "a comparison finds other differences than the edit has made"
        );
        assert!(BTreeSet::from_iter(compared.new_nodes) == *added, "a comparison finds the new nodes");
        assert!(BTreeSet::from_iter(compared.old_nodes) == *removed, "a comparison finds the old nodes");
    }

    /// The nodes of earlier versions of a tree change no answer, and a repeated lookup reads nothing. The cache keeps
    /// only the last path, so that it does not grow with the map.
    fn check_cache(&self, recent: &RecentNodes) {
        let Some((key, value)) = self.model.last_key_value().filter(|_| self.kind == MapKind::Tree) else {
            return;
        };
        let lowest = self.model.keys().next().expect("the map has an entry");
        SortedMap::cached_tree(&self.stock.objects, self.root, recent)
            .get(lowest)
            .expect("the map can be read");
        for (objects, what) in [(&self.stock.objects, "first"), (&MemoryObjects::new(), "repeated")] {
            let found = SortedMap::cached_tree(objects, self.root, recent).get(key);
            assert!(found == Ok(Some(value.clone())), "the {what} lookup with a cache is wrong");
        }
        let is_cached = SortedMap::cached_tree(&MemoryObjects::new(), self.root, recent).get(lowest).is_ok();
        assert_eq!(
            is_cached,
            self.nodes.len() == 1,
            "whether the cache has both the first and the last leaf"
        );
    }

    fn check_reads(&mut self) {
        for _ in 0..2 {
            let (mut from, to) = (self.draw_key(), self.draw_key());
            if self.rng.chance(0.3) {
                from.pop();
            }
            let to = self.rng.chance(0.7).then_some(to);
            let count = one_of(&mut self.rng, &[0, 1, 7, 30]);
            let map = self.map(self.root);
            assert_eq!(map.len(), Ok(self.model.len() as u64), "the length of the map");
            assert!(map.get(&from) == Ok(self.model.get(&from).cloned()), "the value of a key is wrong");
            let found = map.range(&from, to.as_deref(), count).expect("the range can be read");
            let expected =
                self.model.iter().filter(|(key, _)| **key >= from && to.as_ref().is_none_or(|to| *key < to));
            assert!(
                found.iter().map(|(key, value)| (key, value)).eq(expected.take(count)),
                "a range is wrong"
            );
            for (key, value) in &found {
                if let Value::Bytes(bytes) = value {
                    assert!(map.get_bytes(key) == Ok(Some(bytes.clone())), "the bytes of a short value");
                }
            }
            if let Some(Value::Blob(id)) = self.model.get(&from) {
                let bytes = map.get_bytes(&from).expect("a long value can be read");
                assert_eq!(bytes.map(|bytes| blob_of(&bytes).0), Some(*id), "the bytes of a long value");
            }
        }
    }

    fn check_refusals(&mut self) {
        let value = self.draw_value();
        let map = self.map(self.root);
        assert_eq!(map.verify(), Ok(()), "the shape follows from the content");
        assert!(map.put(&key(0, KEY_BYTES_MAX + 1), value).is_err(), "a key is too long");
        assert!(map.remove(&key(0, KEY_BYTES_MAX + 1)).is_err(), "a key to remove is too long");
        let foreign = match self.kind {
            MapKind::Tree => Value::Message { sequence: 1, id: ObjectId::from_bytes([1; 32]) },
            MapKind::Mailbox => Value::Bytes(Vec::new()),
        };
        assert!(map.put(b"key", foreign).is_err(), "a value belongs to the other kind of map");
    }

    /// A map that has just gained its third level ends with a chain of single children. Only its leaf can be a root.
    fn check_shrinking(&mut self) {
        let (mut root, mut removals, first) = (None, Changes::new(), below(&mut self.rng, 1_000));
        for number in first..first + 300 {
            let (last, value) = (key(number, KEY_BYTES_MAX), self.draw_value());
            let grown = self.map(root).put(&last, value.clone()).expect("the map can be edited");
            let levels = grown.new.iter().filter(|it| it.kind() == self.kind.object_kind()).count();
            root = grown.root;
            self.stock.objects.extend(grown.new);
            if levels >= 3 {
                let alone = self.stock.edit(self.kind, None, Changes::from([(last, Some(value))]));
                assert_eq!(self.stock.edit(self.kind, root, removals), alone, "the root of a shrunken map");
                return;
            }
            removals.insert(last, None);
        }
    }

    /// Small entries make a flat map. These fill about 15 leaves, and an inner node has room for about 100 children.
    fn check_depth(&mut self) {
        let first = below(&mut self.rng, 60_000);
        let entries = (first..first + 2_000).map(|number| (key(number, 2), Some(Value::Bytes(vec![0; 24]))));
        let root = self.stock.edit(MapKind::Tree, None, entries.collect());
        let path = RefCell::new(BTreeSet::new());
        let source = Source(|id: &ObjectId| {
            path.borrow_mut().insert(*id);
            self.stock.objects.read(id)
        });
        SortedMap::new(&source, MapKind::Tree, root).get(&key(first, 2)).expect("the map can be read");
        let levels = path.take().len();
        assert!(levels <= 4, "a map of 2,000 small entries has {levels} levels");
    }

    /// A damaged node gives an error, and never a map with fewer entries.
    fn check_damage(&mut self) {
        let Some(root) = self.root else { return };
        let victim = one_of(&mut self.rng, &Vec::from_iter(self.nodes.iter().copied()));
        let source = self.stock.damaged(victim, &mut self.rng);
        let map = SortedMap::new(&source, self.kind, Some(root));
        assert!(map.range(&[], Some(&[u8::MAX]), usize::MAX).is_err(), "a range passes a damaged node");
        assert!(map.verify().is_err(), "a check passes a damaged node");
        let empty = self.map(None);
        assert!(
            compare(&map, &empty).is_err() && compare(&empty, &map).is_err(),
            "a comparison passes damage"
        );
        assert!(
            self.model.keys().step_by(5).all(|key| map.get(key) != Ok(None)),
            "a damaged node hides a key"
        );
        let cleared = map.edit(self.model.keys().map(|key| (key.clone(), None)).collect());
        assert!(cleared.is_err(), "an edit passes a damaged node");
        let bytes = self.stock.objects.get(&victim).expect("the node exists").bytes();
        let padded = [&bytes[..1], &[0][..], &bytes[1..]].concat();
        assert!(
            Object::check(self.kind.object_kind(), padded.into()).is_err(),
            "a node has a second encoding"
        );
    }
}
