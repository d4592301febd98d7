//! The three limits of a tenant on one node: for its objects, its unfinished uploads, and the pieces that it renews.
//! The drill also lists objects, pauses a catalog, and retries an upload while the holders are down.

use std::time::Duration;

use futures::future::join_all;
use gritmesh_core::admin::ActorCommand;
use gritmesh_core::{CATALOG_ID, ExpectedRef, LargeObjectError, LargeObjects, disk_tables};
use gritmesh_runtime::{ActorAddress, FailureCode};
use gritmesh_store::LEAF_BYTES;

use super::bounds::{choices, finish};
use super::object_cluster::{FULL_INDEX, ObjectCluster, Part, drawn_options, ids, keep_for, refused};
use super::repair_cluster::{metric, running, seconds, take_down};
use crate::cluster::Sim;
use crate::options::DiskFaults;
use crate::world::NodeIndex;

/// How long an object stays that nobody needs, and how long a node counts the bytes of a tenant.
const KEPT: Duration = Duration::from_secs(20);
/// The size of the pieces with which the drill finds out how much a node still accepts.
const PROBE_BYTES: usize = 4_000;
/// More than the encoding adds to the contents of one episode.
const SLACK_BYTES: usize = 2_000;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = drawn_options(&mut rng, 1);
    keep_for(&mut options, KEPT);
    options.tenant_objects_bytes = Some((2 + rng.below(2)) * LEAF_BYTES as u64);
    let sim = Sim::new(seed).nodes(1).large_objects().node_options(options.clone()).start();
    let mut bench = ObjectCluster::new(sim, rng, options);
    bench.calm_down();
    let mut episodes: [fn(&mut ObjectCluster); 4] =
        [size_of_objects, unfinished_uploads, renewals, failed_completions];
    bench.rng.shuffle(&mut episodes);
    for episode in episodes {
        episode(&mut bench);
        // All objects expire, and the next piece begins a new period of the counts.
        bench.sim.advance(KEPT + KEPT / 2);
    }
    pages(&mut bench);
    paused_catalog(&mut bench);
    // That catalog stays paused, which must not keep the pieces of another tenant.
    unreadable_claim(&mut bench);
    finish(&bench.sim)?;
    with_other_nodes(seed, bench)
}

fn limit(bench: &ObjectCluster) -> usize {
    bench.options.tenant_objects_bytes.expect("tenants have a limit") as usize
}

fn size_of_objects(bench: &mut ObjectCluster) {
    let (objects, limit, left) = (bench.objects(0), limit(bench), 100 + bench.below(900));
    let exceeded =
        |used: usize| LargeObjectError::QuotaExceeded { used_bytes: used as u64, limit_bytes: limit as u64 };
    let (most, last, rival, large) =
        (bench.content(limit - left), bench.content(left), bench.content(left), bench.content(left + 1));
    let huge = Part::index(1, FULL_INDEX * LEAF_BYTES, vec![last.id; FULL_INDEX]);
    assert_eq!(
        bench.assemble(&objects, &[huge]),
        Err(exceeded(0)),
        "a huge object, before its leaves are read"
    );
    bench.put(&objects, &most);
    assert_eq!(bench.wait(objects.check_room(left as u64)), Ok(()));
    assert_eq!(bench.wait(objects.check_room(left as u64 + 1)), Err(exceeded(limit - left)));
    let error = refused("one byte too many", bench.assemble(&objects, &large.parts), FailureCode::TooLarge);
    assert_eq!(error, exceeded(limit - left));
    let mut upload = objects.upload().expect("a permit is free");
    assert_eq!(bench.wait(upload.push(&large.bytes[..left])), Ok(()));
    assert_eq!(bench.wait(upload.push(&large.bytes[left..])), Err(exceeded(limit - left)), "the last byte");
    assert_eq!(bench.wait(upload.finish(None)), Err(LargeObjectError::BrokenUpload), "after a refused push");
    // Two uploads see the same room.
    let mut upload = objects.upload().expect("a permit is free");
    assert_eq!(bench.wait(upload.push(&rival.bytes)), Ok(()));
    bench.put(&objects, &last);
    assert_eq!(bench.wait(upload.finish(None)), Err(exceeded(limit)), "an upload whose room is gone");
    assert_eq!(bench.assemble(&objects, &last.parts), Ok(last.stored()), "known content needs no room");
    assert_eq!(bench.wait(objects.check_room(1)), Err(exceeded(limit)));
    let other = bench.objects_of(0, "other");
    bench.put(&other, &large);
    bench.sim.advance(KEPT + KEPT / 2);
    assert_eq!(bench.wait(objects.check_room(limit as u64)), Ok(()), "after all objects have expired");
}

/// Sends pieces until the node refuses them. Demands that it has then accepted twice the limit, of which it had about
/// `unfinished` bytes before.
fn exhaust(bench: &mut ObjectCluster, objects: &LargeObjects, unfinished: usize, after: &str) {
    let (allowed, probe) = (2 * limit(bench), bench.content(PROBE_BYTES).parts);
    let (mut sent, upload) = (unfinished, objects.new_upload());
    loop {
        let outcome = bench.send(objects, upload, &probe);
        if outcome.is_err() {
            let error = refused("a piece beyond the limit", outcome, FailureCode::TooLarge);
            let LargeObjectError::TooManyUnfinished { unfinished_bytes, limit_bytes } = error else {
                panic!("{after}: a piece is refused with {error:?}")
            };
            assert!(limit_bytes == limit(bench) as u64 && unfinished_bytes > allowed as u64, "{error:?}");
            return assert!(
                sent + SLACK_BYTES > allowed,
                "{after}: only {sent} of {allowed} unfinished bytes"
            );
        }
        assert!(sent <= allowed + SLACK_BYTES, "{after}: over {sent} unfinished bytes, not {allowed}");
        sent += probe[0].bytes.len();
    }
}

fn unfinished_uploads(bench: &mut ObjectCluster) {
    let (objects, begun) = (bench.objects(0), bench.sim.now());
    let abandoned = bench.leaves(1);
    let mut upload = objects.upload().expect("a permit is free");
    assert_eq!(bench.wait(upload.push(&abandoned.bytes)), Ok(()));
    drop(upload);
    let (streamed, assembled, refused_part) = (bench.content(15_000), bench.leaves(1), bench.content(15_000));
    for _ in 0..2 {
        assert_eq!(bench.stream(&objects, &streamed), Ok(streamed.stored()));
    }
    refused(
        "an object that lacks a leaf",
        bench.assemble(&objects, &assembled.parts[1..]),
        FailureCode::NoAnswer,
    );
    assert_eq!(bench.send(&objects, objects.new_upload(), &assembled.parts[..1]), Ok(()));
    for clients in [1 + bench.below(3), 1] {
        let completions = (0..clients).map(|_| objects.complete(objects.new_upload(), assembled.id));
        assert_eq!(bench.wait(join_all(completions)), vec![Ok(assembled.stored()); clients]);
    }
    // A piece that a full disk refuses takes no space.
    bench.sim.world_mut().set_disk_faults(NodeIndex(0), DiskFaults { full: true, ..DiskFaults::default() });
    assert_eq!(bench.send(&objects, objects.new_upload(), &refused_part.parts), Err(LargeObjectError::Full));
    bench.sim.end_faults();
    // The pieces of objects that the catalog refuses remain unfinished.
    let room = limit(bench) - streamed.bytes.len() - assembled.bytes.len();
    let filler = bench.content(room);
    let mut upload = objects.upload().expect("a permit is free");
    assert_eq!(bench.wait(upload.push(&refused_part.bytes)), Ok(()));
    assert_eq!(bench.stream(&objects, &filler), Ok(filler.stored()));
    refused("a stream without room", bench.wait(upload.finish(None)), FailureCode::TooLarge);
    refused("an object without room", bench.assemble(&objects, &refused_part.parts), FailureCode::TooLarge);
    // The limit applies to the sum of a whole period.
    bench.sim.advance(KEPT / 4);
    exhaust(bench, &objects, LEAF_BYTES + 2 * refused_part.bytes.len(), "after uploads of all kinds");
    let (small, other) = (bench.leaves(0), bench.objects_of(0, "other"));
    let empty = bench.content(0);
    refused("a stream beyond the limit", bench.stream(&objects, &empty), FailureCode::TooLarge);
    bench.put(&other, &small);
    // A client that retries all the time does not prolong the period.
    while bench.send(&objects, objects.new_upload(), &small.parts).is_err() {
        assert!(
            bench.sim.now() < begun + KEPT + KEPT / 4,
            "the count of unfinished bytes does not begin again"
        );
        bench.sim.advance(KEPT / 10);
    }
    assert!(bench.sim.now() > begun + KEPT * 9 / 10, "the count of unfinished bytes begins again too early");
    exhaust(bench, &objects, 0, "in the next period");
}

/// Offers renew twice the limit, and count each piece that they find as a full leaf.
fn renewals(bench: &mut ObjectCluster) {
    let (objects, granted) = (bench.objects(0), 2 * limit(bench) / LEAF_BYTES);
    let (parts, unknown, late) =
        (bench.small_parts(granted + 3), bench.small_parts(granted), bench.content(15_000));
    let broken = bench.leaves(1).parts;
    let sent = [parts.clone(), vec![broken[0].clone(), broken[2].clone()], late.parts.clone()].concat();
    assert_eq!(bench.send(&objects, objects.new_upload(), &sent), Ok(()));
    bench.sim.advance(KEPT * 3 / 4);
    let offer = |bench: &mut ObjectCluster, parts: &[Part]| {
        bench.wait(objects.missing(objects.new_upload(), ids(parts))).map(|missing| missing.len())
    };
    for _ in 0..3 {
        assert_eq!(offer(bench, &unknown), Ok(granted));
    }
    let together = 1 + bench.below(granted);
    for offered in [&parts[..together]].into_iter().chain(parts[together..].chunks(1)) {
        assert_eq!(offer(bench, offered), Ok(0), "an offer finds a piece, within the limit and beyond it");
    }
    assert_eq!(offer(bench, &unknown), Ok(granted), "an offer beyond the limit");
    // Beyond the limit, a completion that fails neither renews pieces nor counts as unfinished.
    for _ in 0..granted + 3 {
        let completed = bench.wait(objects.complete(objects.new_upload(), broken[2].id));
        refused("an object that lacks a leaf", completed, FailureCode::NoAnswer);
    }
    assert_eq!(bench.wait(objects.complete(objects.new_upload(), late.id)), Ok(late.stored()));
    let unfinished = sent.iter().map(|part| part.bytes.len()).sum::<usize>() - late.bytes.len();
    exhaust(bench, &objects, unfinished, "after completions beyond the limit of renewals");
    bench.sim.advance(KEPT * 3 / 4);
    let count = |parts: &[Part]| parts.iter().filter(|part| !bench.holders(part.id).is_empty()).count();
    assert_eq!(count(&parts[..granted]), granted, "the pieces that were renewed within the limit");
    assert_eq!(count(&parts[granted + 1..]), 0, "the pieces that were renewed beyond the limit");
    assert_eq!(count(&broken), 0, "the pieces that failed completions have renewed beyond the limit");
    bench.check_read("an object that was completed beyond the limit of renewals", &objects, &late);
}

/// A completion claims pieces even if it fails. So it counts as a renewal, and beyond that limit as unfinished.
fn failed_completions(bench: &mut ObjectCluster) {
    let (objects, content) = (bench.objects(0), bench.leaves(1));
    let lying = Part::index(1, content.bytes.len() + 1, ids(&content.parts[..2]));
    let (root, parts) = (lying.id, [content.parts, vec![lying]].concat());
    assert_eq!(bench.send(&objects, objects.new_upload(), &parts), Ok(()));
    let attempts = 4 * limit(bench) / LEAF_BYTES + 4;
    let is_stopped = (0..attempts).any(|_| {
        let completed = bench.wait(objects.complete(objects.new_upload(), root));
        matches!(completed, Err(LargeObjectError::TooManyUnfinished { .. }))
    });
    assert!(is_stopped, "{attempts} failed completions have renewed more than both limits allow");
}

/// Pieces expire on both sides of a claim that the disk cannot read.
fn unreadable_claim(bench: &mut ObjectCluster) {
    let (objects, mut parts) = (bench.objects(0), bench.small_parts(8));
    parts.sort_by_key(|part| *part.id.as_bytes());
    assert_eq!(bench.send(&objects, objects.new_upload(), &parts), Ok(()));
    let damaged = parts.remove(bench.below(7)).id;
    let from = [&[1_u8][..], damaged.as_bytes()].concat();
    let rows =
        bench.sim.world().disk_contents(NodeIndex(0)).scan(disk_tables::PIECE, &from[..]..&[2_u8][..], 1);
    let (key, _) = rows.expect("the disk is intact").remove(0);
    bench.sim.world_mut().damage_record(NodeIndex(0), disk_tables::PIECE, &key);
    let deleted = |bench: &ObjectCluster| metric(&bench.sim, 0, "gritmesh_deleted_pieces_total");
    let before = deleted(bench);
    bench.sim.advance(2 * KEPT);
    assert_eq!(deleted(bench) - before, parts.len() as u64, "the count of deleted pieces");
    let left = parts.iter().filter(|part| !bench.holders(part.id).is_empty()).count();
    assert_eq!(left, 0, "the pieces that have not expired, next to an unreadable claim");
}

/// The lists of objects and of refs begin and end where the client says.
fn pages(bench: &mut ObjectCluster) {
    let (objects, mut all) = (bench.objects_of(0, "listed"), Vec::new());
    for _ in 0..4 {
        let content = bench.leaves(0);
        bench.put(&objects, &content);
        let name = || objects.set_ref(content.id.to_string(), Some(content.id), ExpectedRef::Absent);
        assert_eq!(bench.wait(name()), Ok(()));
        refused("a second ref with one name", bench.wait(name()), FailureCode::BadArguments);
        all.push(content.id.to_string());
    }
    all.sort();
    for _ in 0..4 {
        let (prefix, limit) = (&all[bench.below(4)][..bench.below(2)], 1 + bench.below(3));
        let after = all.get(bench.below(8));
        let expected = all.iter().filter(|id| id.starts_with(prefix) && Some(*id) > after).take(limit);
        let listed = bench.wait(objects.list(prefix.to_owned(), after.cloned(), limit));
        let named = bench.wait(objects.list_refs(prefix.to_owned(), after.cloned(), limit));
        let (listed, named) = (listed.expect("the catalog answers"), named.expect("the catalog answers"));
        assert!(listed.iter().map(|(id, _)| id).eq(expected.clone()), "after {after:?}: {listed:?}");
        assert!(named.iter().map(|(name, _)| name).eq(expected), "after {after:?}: {named:?}");
    }
}

/// No request guesses the answer of a catalog that refuses calls. Each fails with the code of the refusal.
fn paused_catalog(bench: &mut ObjectCluster) {
    let (objects, content, node) = (bench.objects_of(0, "paused"), bench.leaves(0), running(&bench.sim, 0));
    bench.put(&objects, &content);
    let (id, mut upload) = (content.id, objects.upload().expect("a permit is free"));
    assert_eq!(bench.wait(upload.push(b"begun")), Ok(()));
    let catalog =
        ActorAddress::in_tenant("paused", "gritmesh.catalog", CATALOG_ID).expect("the names are valid");
    let pause = ActorCommand::Pause { reason: "a drill".to_owned() };
    bench.wait(node.administer(&catalog, pause)).expect("a catalog can be paused");
    bench.sim.advance(seconds(1));
    for (what, outcome) in [
        ("the end of an upload", bench.wait(upload.finish(None)).map(drop)),
        ("a completion", bench.wait(objects.complete(objects.new_upload(), id)).map(drop)),
        ("a check of the room", bench.wait(objects.check_room(1))),
        ("a verification", bench.wait(objects.verify(id)).map(drop)),
        ("a pin", bench.wait(objects.pin(id, true)).map(drop)),
        ("a new ref", bench.wait(objects.set_ref("a".to_owned(), Some(id), ExpectedRef::Any))),
        ("a read of a ref", bench.wait(objects.find_ref("a".to_owned())).map(drop)),
        ("the history of a ref", bench.wait(objects.ref_history("a".to_owned())).map(drop)),
        ("a list of refs", bench.wait(objects.list_refs(String::new(), None, 1)).map(drop)),
    ] {
        refused(what, outcome, FailureCode::Paused);
    }
}

/// No node serves an expired object from its memory. Retries during an outage do not count as unfinished.
fn with_other_nodes(seed: u64, ObjectCluster { rng, mut options, .. }: ObjectCluster) -> Result<(), String> {
    keep_for(&mut options, seconds(6));
    let sim = Sim::new(seed).nodes(4).large_objects().node_options(options.clone()).start();
    let mut bench = ObjectCluster::new(sim, rng, options);
    bench.calm_down();
    let (content, clients) = (bench.leaves(0), [0, 1, 2, 3].map(|node| bench.objects(node)));
    bench.put(&clients[0], &content);
    for objects in &clients {
        bench.check_read("a new object", objects, &content);
    }
    bench.sim.advance(seconds(14));
    for objects in &clients {
        refused("an expired object", bench.wait(objects.open(content.id)), FailureCode::NotFound);
    }
    bench.sim.crash(1);
    bench.sim.crash(2);
    take_down(&mut bench.sim, 3);
    let leaf = bench.content(LEAF_BYTES).parts;
    for _ in 0..2 * limit(&bench) / LEAF_BYTES + 2 {
        let sent = bench.send(&clients[0], clients[0].new_upload(), &leaf);
        refused("a retry during an outage", sent, FailureCode::NoQuorum);
    }
    finish(&bench.sim)
}
