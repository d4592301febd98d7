//! Uploads of large objects on three nodes: what is acknowledged, what is refused, and how many transfers run at once.

mod room;

use std::any::Any;
use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use gritmesh_core::{ExpectedRef, LargeObjectError, LargeObjects, ObjectId, UploadId};
use gritmesh_runtime::{FailureCode, UnixTime};
use gritmesh_store::{Blob, LEAF_BYTES};

use super::bounds::{choices, finish};
use super::object_cluster::{FULL_INDEX, ObjectCluster, Part, drawn_options, ids, refused};
use crate::cluster::Sim;
use crate::world::NodeIndex;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let shards = 1 + rng.below(2) as u32;
    let mut options = drawn_options(&mut rng, shards);
    options.limits.objects.transfers = 2 + rng.below(3) as usize;
    options.limits.exchange.write_time = Duration::from_secs(3);
    options.call_timeout = Duration::from_secs(5);
    let sim = Sim::new(seed).large_objects().node_options(options.clone()).start();
    let mut bench = ObjectCluster::new(sim, rng, options);
    bench.calm_down();
    let mut episodes: [fn(&mut ObjectCluster); 10] = [
        sizes,
        refusals_when_busy,
        permits_of_running_requests,
        cancelled_push,
        other_content,
        lying_indexes,
        incomplete_object,
        old_upload_ids,
        offers,
        pins_and_refs,
    ];
    bench.rng.shuffle(&mut episodes);
    let last: [fn(&mut ObjectCluster); 3] = [room::lose_last_piece, room::full_disks, holders_that_are_down];
    for episode in episodes.into_iter().chain(last) {
        episode(&mut bench);
        bench.sim.advance(Duration::from_millis(200));
        check_permits(&bench);
    }
    finish(&bench.sim)
}

/// An idle node has all its permits, and no more.
fn check_permits(bench: &ObjectCluster) {
    let limit = bench.options.limits.objects.transfers;
    for (NodeIndex(node), _) in bench.sim.running() {
        let objects = bench.objects(node);
        let begun: Vec<_> = (0..=limit).filter_map(|_| objects.upload().ok()).collect();
        assert_eq!(begun.len(), limit, "the number of uploads that an idle node accepts");
    }
}

fn sizes(bench: &mut ObjectCluster) {
    let (short, long) = (1 + bench.below(900), LEAF_BYTES + bench.below(2) * LEAF_BYTES + bench.below(2));
    for length in [0, short, long] {
        let (content, writer, reader) = (bench.content(length), bench.anywhere(), bench.anywhere());
        bench.put(&writer, &content);
        let is_stored = content.parts.iter().all(|part| bench.holders(part.id).len() >= 2);
        assert!(is_stored, "an object is acknowledged before a majority has each piece");
        bench.check_read("a new object", &reader, &content);
        let entry = bench.entry(&reader, content.id).map(|entry| entry.bytes);
        assert_eq!(entry, Some(length as u64), "the size in the catalog");
        let clients: Vec<LargeObjects> = (0..2).map(|_| bench.anywhere()).collect();
        let again = clients.iter().map(|objects| objects.complete(objects.new_upload(), content.id));
        bench.await_copies(&content.parts);
        assert_eq!(bench.wait(join_all(again)), vec![Ok(content.stored()); 2], "two completions at once");
    }
}

/// Takes permits with transfers of all kinds.
fn occupy(
    bench: &mut ObjectCluster,
    objects: &LargeObjects,
    id: ObjectId,
    count: usize,
) -> Vec<Box<dyn Any>> {
    let mut held: Vec<Box<dyn Any>> = Vec::new();
    for _ in 0..count {
        match bench.below(3) {
            0 => held.push(Box::new(objects.upload().expect("a permit is free"))),
            1 => held.push(Box::new(objects.upload_pieces(objects.new_upload()).expect("a permit is free"))),
            _ => held.push(Box::new(bench.wait(objects.open(id)).expect("a permit is free"))),
        }
    }
    held
}

fn refusals_when_busy(bench: &mut ObjectCluster) {
    let (content, objects) = (bench.leaves(0), bench.anywhere());
    let (id, upload, limit) = (content.id, objects.new_upload(), bench.options.limits.objects.transfers);
    bench.put(&objects, &content);
    let mut held = occupy(bench, &objects, id, limit);
    for is_busy in [true, false] {
        let outcomes = [
            ("an upload", objects.upload().map(drop)),
            ("an upload of pieces", objects.upload_pieces(upload).map(drop)),
            ("a download", bench.wait(objects.open(id)).map(drop)),
            ("an offer", bench.wait(objects.missing(upload, vec![id])).map(drop)),
            ("a completion", bench.wait(objects.complete(upload, id)).map(drop)),
            ("a verification", bench.wait(objects.verify(id)).map(drop)),
        ];
        for (what, outcome) in outcomes {
            if is_busy {
                assert_eq!(refused(what, outcome, FailureCode::Overloaded), LargeObjectError::Busy { limit });
            } else {
                assert_eq!(outcome, Ok(()), "{what} with the last permit, after some refusals");
            }
        }
        held.pop();
    }
}

/// A request has its permit while it waits for other nodes. A dropped upload has it until its pieces are written.
fn permits_of_running_requests(bench: &mut ObjectCluster) {
    let (content, objects) = (bench.leaves(0), bench.anywhere());
    let (id, upload, limit) = (content.id, objects.new_upload(), bench.options.limits.objects.transfers);
    bench.put(&objects, &content);
    let _held = occupy(bench, &objects, id, limit - 1);
    let requests = [
        ("an offer", objects.missing(upload, vec![id]).map(|outcome| outcome.map(drop)).boxed_local()),
        ("a completion", objects.complete(upload, id).map(|outcome| outcome.map(drop)).boxed_local()),
        ("a verification", objects.verify(id).map(|outcome| outcome.map(drop)).boxed_local()),
    ];
    for (what, mut request) in requests {
        assert!(request.as_mut().now_or_never().is_none(), "{what} does not wait for other nodes");
        assert!(objects.upload().is_err(), "{what} runs without a permit");
        assert_eq!(bench.wait(request), Ok(()), "{what}");
    }
    let (mut sent, part) =
        (objects.upload_pieces(upload).expect("a permit is free"), bench.small_parts(1).remove(0));
    assert_eq!(bench.wait(sent.push(part.bytes)), Ok(()));
    drop(sent);
    for _ in 0..1_000 {
        if objects.upload().is_ok() {
            let copies = bench.holders(part.id).len();
            return assert!(
                copies >= 2,
                "a dropped upload has returned its permit while its piece is in memory"
            );
        }
        bench.sim.advance(Duration::from_micros(100));
    }
    bench.sim.advance(Duration::from_secs(5));
}

fn cancelled_push(bench: &mut ObjectCluster) {
    let (objects, window) = (bench.anywhere(), bench.options.limits.objects.upload_window);
    let mut sent = objects.upload_pieces(objects.new_upload()).expect("a permit is free");
    let parts = bench.small_parts(window + 1);
    let taken = parts.iter().filter(|part| sent.push(part.bytes.clone()).now_or_never().is_some()).count();
    assert_eq!(taken, window, "the number of pieces that an upload takes without waiting");
    assert_eq!(bench.wait(sent.finish()), Ok(()));
    let is_stored = parts[..window].iter().all(|part| bench.holders(part.id).len() >= 2);
    assert!(is_stored, "pieces are acknowledged before a majority has them");
    drop(sent);

    let (content, mut upload) = (bench.leaves(window + 1), objects.upload().expect("a permit is free"));
    assert!(upload.push(&content.bytes).now_or_never().is_none(), "a push exceeds the window of its upload");
    for _ in 0..bench.below(3) {
        let error = refused(
            "a push after a cancelled one",
            bench.wait(upload.push(b"more")),
            FailureCode::BadArguments,
        );
        assert_eq!(error, LargeObjectError::BrokenUpload);
    }
    assert_eq!(
        bench.wait(upload.finish(None)),
        Err(LargeObjectError::BrokenUpload),
        "after a cancelled push"
    );
}

fn other_content(bench: &mut ObjectCluster) {
    let full = bench.below(2);
    let (content, other, objects) = (bench.leaves(full), bench.leaves(0), bench.anywhere());
    let mut upload = objects.upload().expect("a permit is free");
    assert_eq!(bench.wait(upload.push(&content.bytes)), Ok(()));
    let error = refused(
        "content with another id",
        bench.wait(upload.finish(Some(other.id))),
        FailureCode::BadArguments,
    );
    assert_eq!(error, LargeObjectError::OtherContent { found: content.id });
    let (empty, found) = (objects.upload().expect("a permit is free"), bench.content(0).id);
    let ended = bench.wait(empty.finish(Some(other.id)));
    assert_eq!(ended, Err(LargeObjectError::OtherContent { found }), "an upload whose content is missing");
    bench.sim.advance(Duration::from_millis(100));
    for id in [content.id, other.id] {
        refused("a download of refused content", bench.wait(objects.open(id)), FailureCode::NotFound);
    }
}

fn lying_indexes(bench: &mut ObjectCluster) {
    let (content, objects) = (bench.leaves(2), bench.anywhere());
    let (length, upload) = (content.bytes.len(), objects.new_upload());
    let [first, second, short, index] = [0, 1, 2, 3].map(|at| content.parts[at].id);
    let right = Blob::decode(&content.parts[3].bytes).expect("the index is valid");
    let (inner, span) = (Part::index(1, 9, vec![short]), FULL_INDEX * LEAF_BYTES);
    let full = Part::index(1, span, vec![first; FULL_INDEX]);
    let wrong = [
        ("a last leaf of another length", Part::index(1, length + 1, vec![first, second, short])),
        ("a short first leaf", Part::index(1, length, vec![short, second, short])),
        ("a short middle leaf", Part::index(1, length, vec![first, short, short])),
        ("a full last leaf", Part::index(1, length, vec![first, second, first])),
        ("an index as a leaf", Part::index(1, length, vec![first, index, short])),
        ("a lie in a lower index", Part::index(2, span + 9, vec![full.id, inner.id])),
        ("headers", Part::of(&Blob { headers: vec![("a".into(), "b".into())], ..right })),
    ];
    assert_eq!(bench.send(&objects, upload, &content.parts), Ok(()));
    assert_eq!(bench.send(&objects, upload, &[full, inner]), Ok(()));
    for (what, root) in &wrong {
        let error =
            refused(what, bench.assemble(&objects, std::slice::from_ref(root)), FailureCode::BadArguments);
        assert!(matches!(error, LargeObjectError::Invalid(_)), "an object with {what}: {error:?}");
        assert_eq!(bench.entry(&objects, root.id), None, "an object with {what}");
    }
    let garbage = Part { id: first, bytes: vec![0xff; 3] };
    refused("a piece that is no blob", bench.send(&objects, upload, &[garbage]), FailureCode::BadArguments);
    assert_eq!(bench.wait(objects.complete(upload, index)), Ok(content.stored()));
}

/// An object is complete only with its last piece, whichever that is.
fn incomplete_object(bench: &mut ObjectCluster) {
    let ((_, mut parts), objects) = (bench.deep_object(), bench.anywhere());
    let (root, upload) = (parts[4].id, objects.new_upload());
    let late = parts.remove(bench.below(4));
    refused("an object that lacks a piece", bench.assemble(&objects, &parts), FailureCode::NoAnswer);
    assert_eq!(bench.entry(&objects, root), None, "an object that lacks a piece");
    let all = [ids(&parts), vec![late.id]].concat();
    assert_eq!(
        bench.wait(objects.missing(upload, all)),
        Ok(vec![late.id]),
        "the pieces that are left to send"
    );
    assert_eq!(bench.send(&objects, upload, &[late]), Ok(()));
    assert_eq!(bench.wait(objects.complete(upload, root)).map(|stored| stored.id), Ok(root));
    // The catalog lists the object, but that does not prove that its pieces still exist.
    let lost = parts.remove(bench.below(3));
    bench.await_copies(std::slice::from_ref(&lost));
    (0..3).for_each(|node| bench.lose(node, lost.id));
    refused(
        "a known object that has lost a piece",
        bench.wait(objects.complete(upload, root)),
        FailureCode::NoAnswer,
    );
}

fn old_upload_ids(bench: &mut ObjectCluster) {
    let (content, objects) = (bench.leaves(0), bench.anywhere());
    let time_ms = bench.options.limits.objects.upload_time.as_millis() as u64;
    let now_ms = objects.new_upload().begun().0;
    let old = UploadId::new(UnixTime(now_ms - time_ms + 60_000), 7);
    assert_eq!(bench.send(&objects, old, &content.parts), Ok(()), "an upload that has a minute left");
    for begun_ms in [now_ms - time_ms - 1_000, now_ms + time_ms + 60_000] {
        let upload = UploadId::new(UnixTime(begun_ms), 7);
        for (what, outcome) in [
            ("an upload of pieces at the wrong time", objects.upload_pieces(upload).map(drop)),
            ("an offer at the wrong time", bench.wait(objects.missing(upload, vec![content.id])).map(drop)),
            ("a completion at the wrong time", bench.wait(objects.complete(upload, content.id)).map(drop)),
        ] {
            assert_eq!(refused(what, outcome, FailureCode::BadArguments), LargeObjectError::Expired);
        }
    }
    assert_eq!(bench.wait(objects.complete(old, content.id)), Ok(content.stored()));
}

/// An offer names exactly the pieces that no majority has, also if the holders expect them from another client.
fn offers(bench: &mut ObjectCluster) {
    let (mut parts, objects) = (bench.small_parts(8), bench.anywhere());
    assert_eq!(bench.send(&objects, objects.new_upload(), &parts[..6]), Ok(()));
    bench.await_copies(&parts[..6]);
    for (at, part) in parts[..6].iter().enumerate() {
        bench.shuffled_nodes().into_iter().take(at % 3).for_each(|node| bench.lose(node, part.id));
    }
    bench.rng.shuffle(&mut parts);
    for node in bench.shuffled_nodes() {
        let lacking = |bench: &ObjectCluster| -> BTreeSet<ObjectId> {
            ids(&parts).into_iter().filter(|id| bench.holders(*id).len() < 2).collect()
        };
        let (objects, before) = (bench.objects(node), lacking(bench));
        let missing =
            bench.wait(objects.missing(objects.new_upload(), ids(&parts))).expect("a permit is free");
        let missing: BTreeSet<ObjectId> = missing.into_iter().collect();
        assert!(lacking(bench).is_subset(&missing), "a client need not send a piece that no majority has");
        assert!(missing.is_subset(&before), "a client must send a piece that a majority has");
        bench.sim.advance(Duration::from_millis(100));
    }
    let other = bench.objects_of(0, "other");
    let missing = bench.wait(other.missing(other.new_upload(), ids(&parts)));
    assert_eq!(missing.map(|ids| ids.len()), Ok(parts.len()), "the pieces that another tenant lacks");
}

fn pins_and_refs(bench: &mut ObjectCluster) {
    let (one, two, objects) = (bench.leaves(0), bench.leaves(0), bench.anywhere());
    let set = |bench: &mut ObjectCluster, id: Option<ObjectId>, expected: ExpectedRef| {
        bench.wait(objects.set_ref("a/b".to_owned(), id, expected))
    };
    refused("a pin of no object", bench.wait(objects.pin(one.id, true)), FailureCode::NotFound);
    refused("a ref to no object", set(bench, Some(one.id), ExpectedRef::Any), FailureCode::NotFound);
    bench.put(&objects, &one);
    bench.put(&objects, &two);
    assert_eq!(set(bench, Some(one.id), ExpectedRef::Absent), Ok(()));
    let changed = Err(LargeObjectError::Changed { found: Some(one.id.to_string()) });
    assert_eq!(set(bench, Some(two.id), ExpectedRef::Absent), changed);
    assert_eq!(set(bench, None, ExpectedRef::Object(two.id.to_string())), changed);
    assert_eq!(set(bench, Some(two.id), ExpectedRef::Object(one.id.to_string())), Ok(()));
    assert_eq!(bench.wait(objects.find_ref("a/b".to_owned())), Ok(Some(two.id.to_string())));
    let listed = bench.wait(objects.list_refs("a/".to_owned(), None, 9));
    assert_eq!(listed, Ok(vec![("a/b".to_owned(), two.id.to_string())]));
    assert_eq!(bench.wait(objects.list_refs("a/".to_owned(), Some("a/b".to_owned()), 9)), Ok(Vec::new()));
    let history = bench.wait(objects.ref_history("a/b".to_owned())).expect("the catalog answers");
    assert!(history.into_iter().map(|change| change.id).eq([two.id, one.id].map(|id| id.to_string())));
    let named = bench.entry(&objects, two.id).expect("the object exists");
    assert_eq!(objects.expires_ms(&named), None, "the expiry of an object with a ref");
    let pinned = bench.wait(objects.pin(one.id, true)).expect("the object exists");
    assert_eq!(objects.expires_ms(&pinned), None, "the expiry of a pinned object");
    let unpinned = bench.wait(objects.pin(one.id, false)).expect("the object exists");
    let due_ms = objects.new_upload().begun().0 + bench.options.limits.objects.kept.as_millis() as u64;
    let expires_ms = objects.expires_ms(&unpinned).expect("nothing keeps the object");
    assert!(expires_ms.abs_diff(due_ms) < 10_000, "an object expires at {expires_ms}, not at {due_ms}");
}

/// One holder is no majority, whether or not it knows that the others are down.
fn holders_that_are_down(bench: &mut ObjectCluster) {
    let (nodes, parts) = (bench.shuffled_nodes(), bench.small_parts(2));
    let objects = bench.objects(nodes[0]);
    let upload = objects.new_upload();
    bench.sim.crash(nodes[1]);
    let pause = Duration::from_secs(3 * bench.rng.below(2));
    bench.sim.advance(pause);
    assert_eq!(bench.send(&objects, upload, &parts[..1]), Ok(()), "while one holder is down");
    assert_eq!(bench.wait(objects.missing(upload, ids(&parts))), Ok(vec![parts[1].id]), "with two holders");
    bench.sim.crash(nodes[2]);
    if bench.rng.chance(0.5) {
        // The network refuses envelopes for an unknown peer. That says nothing about the peer's disk.
        let world = bench.sim.world();
        let network = world.environment(NodeIndex(nodes[0])).network;
        nodes[1..].iter().for_each(|node| network.remove_peer(world.node_id(NodeIndex(*node))));
    }
    bench.sim.advance(pause);
    refused("a piece for one holder", bench.send(&objects, upload, &parts[1..]), FailureCode::NoQuorum);
    let missing = bench.wait(objects.missing(upload, ids(&parts)));
    assert_eq!(missing.map(|ids| ids.len()), Ok(2), "the pieces that no majority confirms");
    // Without its catalog, a node does not know which objects exist.
    bench.sim.advance(Duration::from_secs(3));
    let opened = bench.wait(objects.open(ObjectId::from_bytes([7; 32])));
    assert!(matches!(opened, Err(LargeObjectError::Catalog(_))), "without a catalog: {opened:?}");
}
