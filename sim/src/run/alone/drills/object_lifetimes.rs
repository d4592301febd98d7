//! How long large objects and their pieces stay on three nodes, also if a clock is wrong or the catalog is silent.

use std::time::Duration;

use gritmesh_core::{ExpectedRef, LargeObjectError, LargeObjects, ObjectId};
use gritmesh_runtime::{FailureCode, Instant};
use gritmesh_store::LEAF_BYTES;

use super::bounds::{choices, finish};
use super::object_cluster::{Content, ObjectCluster, Part, drawn_options, ids, keep_for, refused};
use crate::cluster::Sim;
use crate::world::NodeIndex;

/// How long an object stays that nobody needs.
const KEPT: Duration = Duration::from_secs(12);
/// The time that the nodes have to delete expired pieces.
const GRACE: Duration = Duration::from_secs(10);
/// How much earlier than expected a piece may disappear, because the drill notes the time after a request.
const EARLY: Duration = Duration::from_secs(1);

/// Pieces with the same fate.
struct Watched {
    what: &'static str,
    ids: Vec<ObjectId>,
    /// `None` if something keeps the pieces.
    expires: Option<Instant>,
}

struct Drill {
    bench: ObjectCluster,
    watched: Vec<Watched>,
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = drawn_options(&mut rng, 1);
    keep_for(&mut options, KEPT);
    options.limits.objects.offered = options.limits.objects.offered.max(24);
    options.limits.objects.round_every = Duration::from_secs(2);
    options.limits.exchange.offer_time = Duration::from_secs(1);
    (options.clock_believed_after, options.call_timeout) = (Duration::from_secs(1), Duration::from_secs(2));
    let sim = Sim::new(seed).large_objects().node_options(options.clone()).start();
    let mut drill = Drill { bench: ObjectCluster::new(sim, rng, options), watched: Vec::new() };
    drill.bench.calm_down();
    let pinned = drill.kept_objects();
    drill.wrong_clock();
    drill.shared_pieces(&pinned);
    drill.second_days();
    drill.pass(KEPT + GRACE);
    if drill.bench.rng.chance(0.5) {
        drill.silent_catalog();
    }
    let objects = drill.bench.anywhere();
    drill.bench.check_read("a pinned object", &objects, &pinned);
    finish(&drill.bench.sim)
}

impl Drill {
    /// Watches pieces, which stay forever if they are kept, and otherwise expire a day from now.
    fn watch(&mut self, what: &'static str, parts: &[Part], is_kept: bool) {
        let expires = (!is_kept).then(|| self.bench.sim.now() + KEPT);
        self.bench.await_copies(parts);
        self.watched.retain(|watched| watched.ids != ids(parts));
        self.watched.push(Watched { what, ids: ids(parts), expires });
    }

    /// Lets time pass, and checks the disks all the time: a later copy would hide an early deletion.
    fn pass(&mut self, time: Duration) {
        let until = self.bench.sim.now() + time;
        while self.bench.sim.now() < until {
            self.bench.sim.advance(Duration::from_millis(250));
            let now = self.bench.sim.now();
            for Watched { what, ids, expires } in &self.watched {
                let copies: usize = ids.iter().map(|id| self.bench.holders(*id).len()).sum();
                if expires.is_none_or(|expires| now + EARLY < expires) {
                    assert_eq!(copies, 3 * ids.len(), "the copies of {what} at {now}, until {expires:?}");
                } else if expires.is_some_and(|expires| now > expires + GRACE) {
                    assert_eq!(copies, 0, "the copies of {what} at {now}, after {expires:?}");
                }
            }
        }
    }

    fn stored(&mut self) -> Content {
        let (content, objects) = (self.bench.leaves(0), self.bench.anywhere());
        self.bench.put(&objects, &content);
        content
    }

    fn pin(&mut self, id: ObjectId, is_pinned: bool) {
        let objects = self.bench.anywhere();
        assert_eq!(self.bench.wait(objects.pin(id, is_pinned)).map(|entry| entry.pinned), Ok(is_pinned));
    }

    fn name(&mut self, objects: &LargeObjects, name: &str, id: Option<ObjectId>) {
        assert_eq!(self.bench.wait(objects.set_ref(name.to_owned(), id, ExpectedRef::Any)), Ok(()));
    }

    /// Stores objects that stay forever. Returns one that is pinned.
    fn kept_objects(&mut self) -> Content {
        let (objects, (_, deep)) = (self.bench.anywhere(), self.bench.deep_object());
        for _ in 0..=self.bench.below(2) {
            assert!(self.bench.assemble(&objects, &deep).is_ok(), "an object with two levels of indexes");
            self.pin(deep[4].id, true);
        }
        self.watch("a pinned object with two levels of indexes", &deep, true);
        let [pinned, completed, streamed] = [(); 3].map(|()| self.stored());
        self.pin(pinned.id, true);
        self.watch("a pinned object", &pinned.parts, true);
        self.name(&objects, "kept", Some(completed.id));
        assert_eq!(
            self.bench.wait(objects.complete(objects.new_upload(), completed.id)),
            Ok(completed.stored())
        );
        self.watch("an object with a ref that was completed again", &completed.parts, true);
        self.pin(streamed.id, true);
        assert_eq!(self.bench.stream(&objects, &streamed), Ok(streamed.stored()));
        self.watch("a pinned object that was streamed again", &streamed.parts, true);
        pinned
    }

    /// Only the clock of the catalog decides what is old.
    fn wrong_clock(&mut self) {
        let (node, right) =
            ((self.bench.catalog_node() + 1) % 3, self.bench.objects(self.bench.catalog_node()));
        let (running, young, named) = (self.bench.small_parts(2), self.stored(), self.stored());
        assert_eq!(self.bench.send(&right, right.new_upload(), &running), Ok(()));
        self.watch("an unfinished upload, while a clock is wrong", &running, false);
        self.watch("a new object, while a clock is wrong", &young.parts, false);
        self.pin(young.id, true);
        self.name(&right, "moved", Some(named.id));
        let jump_ms = if self.bench.rng.chance(0.7) { 86_400_000 } else { -86_400_000 };
        self.bench.sim.world_mut().jump_wall_clock(NodeIndex(node), jump_ms);
        self.pass(Duration::from_secs(7));
        let wrong = self.bench.objects(node);
        assert!(self.bench.wait(wrong.pin(young.id, false)).is_ok(), "a pin is removed through any node");
        self.watch("an object whose pin a node with a wrong clock has removed", &young.parts, false);
        self.name(&wrong, "moved", None);
        self.watch("an object whose ref a node with a wrong clock has removed", &named.parts, false);
        let content = self.bench.leaves(0);
        let stored = self.bench.stream(&wrong, &content);
        assert_eq!(stored, Err(LargeObjectError::Expired), "an upload through a node whose clock is wrong");
        self.bench.sim.world_mut().jump_wall_clock(NodeIndex(node), -jump_ms);
        self.pass(Duration::from_secs(4));
    }

    /// An object keeps its own pieces, and no others.
    fn shared_pieces(&mut self, pinned: &Content) {
        let (objects, kept, rest) = (self.bench.anywhere(), self.bench.leaves(1), self.bench.leaves(0));
        let (other, upload) =
            (Content::of([&kept.bytes[..LEAF_BYTES], &rest.bytes[..]].concat()), objects.new_upload());
        assert_eq!(self.bench.send(&objects, upload, &[&kept.parts[..], &other.parts[1..]].concat()), Ok(()));
        for content in [&kept, &other] {
            assert_eq!(self.bench.wait(objects.complete(upload, content.id)), Ok(content.stored()));
        }
        self.pin(kept.id, true);
        self.watch("a pinned object that shares an upload and a leaf", &kept.parts, true);
        self.watch("an object that shares an upload with a pinned one", &other.parts[1..], false);

        let entry = self.bench.entry(&objects, kept.id).expect("the object exists");
        let (listed, parts) = (entry.upload.parse().expect("it is an upload id"), self.bench.small_parts(2));
        assert_eq!(self.bench.send(&objects, listed, &parts[..1]), Ok(()));
        assert_eq!(self.bench.send(&objects, upload, &parts[1..]), Ok(()));
        assert_eq!(self.bench.wait(objects.missing(listed, ids(&parts))), Ok(Vec::new()));
        self.watch("pieces that were sent or offered with the upload of a pinned object", &parts, false);

        // Another tenant has the content of a pinned object, and pins content that this tenant does not need.
        let (other, unneeded) = (self.bench.objects_of(0, "other"), self.stored());
        self.watch("an object that only another tenant has pinned", &unneeded.parts, false);
        self.bench.put(&other, pinned);
        self.bench.put(&other, &unneeded);
        assert!(self.bench.wait(other.pin(unneeded.id, true)).is_ok(), "another tenant pins its object");
    }

    /// The day of an object begins when its upload ends, and again with each upload. An upload has half a day.
    fn second_days(&mut self) {
        let (objects, again, renewed) = (self.bench.anywhere(), self.stored(), self.bench.small_parts(2));
        assert_eq!(self.bench.send(&objects, objects.new_upload(), &renewed), Ok(()));
        let (slow, late) = (self.bench.leaves(1), self.bench.leaves(1));
        let [mut first, mut second, mut third] =
            [(); 3].map(|()| objects.upload().expect("a permit is free"));
        assert_eq!(self.bench.wait(first.push(&slow.bytes)), Ok(()));
        assert_eq!(self.bench.wait(second.push(b"late")), Ok(()));
        self.pass(KEPT / 3);
        assert_eq!(self.bench.wait(first.finish(None)), Ok(slow.stored()));
        self.watch("an object with a slow upload", &slow.parts, false);
        self.pass(KEPT / 3);
        assert_eq!(self.bench.wait(second.finish(None)), Err(LargeObjectError::Expired), "a late end");
        assert_eq!(self.bench.wait(third.push(&late.bytes)), Err(LargeObjectError::Expired), "a late push");
        self.bench.put(&objects, &again);
        self.watch("an object that was stored again", &again.parts, false);
        assert_eq!(self.bench.wait(objects.missing(objects.new_upload(), ids(&renewed))), Ok(Vec::new()));
        self.watch("pieces that an upload has found", &renewed, false);
        self.pass(KEPT / 2 + KEPT / 4);
        self.bench.check_read("an object that was stored again", &objects, &again);
        self.pass(KEPT / 2);
        if self.bench.holders(slow.id).is_empty() {
            refused(
                "a pin of an expired object",
                self.bench.wait(objects.pin(slow.id, true)),
                FailureCode::NotFound,
            );
        }
    }

    /// Nothing that is kept expires while the catalog does not answer, and expiry continues afterwards.
    fn silent_catalog(&mut self) {
        self.bench.sim.partition(&[&[0], &[1], &[2]]);
        self.pass(Duration::from_secs(6));
        self.bench.sim.heal();
        self.bench.calm_down();
        let content = self.stored();
        self.watch("an object that was stored after an outage", &content.parts, false);
        self.pass(KEPT + GRACE + EARLY);
    }
}
