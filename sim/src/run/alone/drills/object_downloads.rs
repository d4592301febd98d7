//! Downloads of large objects in a cluster that has grown, so that pieces are not where they belong.
//!
//! No node runs a round here, so a piece stays on the disks to which its upload has written it.

use std::ops::Range;
use std::time::Duration;

use futures::FutureExt;
use gritmesh_core::worlds::timer_overdue_by;
use gritmesh_core::{Download, LargeObjectError, VerifiedObject};
use gritmesh_runtime::FailureCode;
use gritmesh_store::LEAF_BYTES;

use super::bounds::{choices, finish};
use super::object_cluster::{Content, FULL_INDEX, ObjectCluster, Outcome, drawn_options, refused};
use crate::cluster::Sim;
use crate::options::SchedulingFaults;
use crate::world::NodeIndex;

const NODES: u16 = 5;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = drawn_options(&mut rng, 4);
    options.limits.objects.check_every = Duration::from_secs(60 * 60);
    options.limits.objects.cache_bytes = [0, 100_000, 16 << 20][rng.below(3) as usize];
    options.scrub_bytes_per_second = None;
    let mut sim = Sim::new(seed).nodes(NODES).seeds(1).large_objects().node_options(options.clone()).launch();
    // A real timer never fires exactly at its due time.
    let late_timers = SchedulingFaults { timers_late_micros_max: 20, ..SchedulingFaults::default() };
    sim.world_mut().set_scheduling_faults(late_timers);
    (1..NODES).for_each(|node| sim.crash(node));
    let is_founded = |sim: &Sim| sim.node(0).is_some_and(|node| node.is_ready());
    assert!(sim.run_until(Duration::from_secs(60), is_founded), "the first node founds a cluster");
    let mut bench = ObjectCluster::new(sim, rng, options);
    let early: Vec<Content> = (0..16).map(|number| bench.leaves(usize::from(number == 0))).collect();
    let founder = bench.objects(0);
    early.iter().for_each(|content| bench.put(&founder, content));
    let unread = bench.leaves(2);
    bench.put(&founder, &unread);
    (1..NODES).for_each(|node| bench.sim.restart(node));
    bench.calm_down();
    for content in &early[..8] {
        let objects = bench.anywhere();
        bench.check_read("an object that only the first node has", &objects, content);
    }
    verification(&mut bench, &early[0]);
    early[8..12].iter().for_each(|content| moves_while_it_is_read(&mut bench, content));
    ranges(&mut bench);
    lost_leaves(&mut bench);
    lost_root(&mut bench);
    bystander_is_down(&mut bench, &unread);
    check_timers(&bench.sim);
    nodes_that_are_down(&mut bench, &early[12..]);
    finish(&bench.sim)
}

/// No machine still counts on a timer that has fired. Otherwise its operations would never time out.
fn check_timers(sim: &Sim) {
    for (number, node) in sim.running() {
        let overdue = timer_overdue_by(node);
        assert!(overdue < Duration::from_secs(1), "a timer of {number} has been due for {overdue:?}");
    }
}

/// A verification copies pieces from a former holder to their holders, and reads a repeated piece only once.
fn verification(bench: &mut ObjectCluster, content: &Content) {
    let (objects, (_, deep), unknown) = (bench.anywhere(), bench.deep_object(), bench.leaves(0).id);
    let on_disks = |bench: &ObjectCluster| -> u64 {
        content.parts.iter().map(|part| bench.holders(part.id).len() as u64).sum()
    };
    let (before, pieces) = (on_disks(bench), content.parts.len() as u64);
    let found = bench.wait(objects.verify(content.id));
    let (bytes, repaired) = (content.stored().bytes, on_disks(bench) - before);
    assert_eq!(found, Ok(VerifiedObject { bytes, pieces, copies: 3 * pieces, repaired, unverified: 0 }));
    let stored = bench.assemble(&objects, &deep).expect("an object with two levels of indexes is stored");
    let counts = bench.wait(objects.verify(stored.id)).map(|it| (it.bytes, it.pieces, it.copies));
    assert_eq!(counts, Ok((stored.bytes, 5, 15)), "the bytes, pieces and copies of a deep object");
    refused("the verification of no object", bench.wait(objects.verify(unknown)), FailureCode::NotFound);
}

/// The holders are asked before a piece moves to them, and its former holder afterwards.
fn moves_while_it_is_read(bench: &mut ObjectCluster, content: &Content) {
    let objects = bench.anywhere();
    let mut completion = objects.complete(objects.new_upload(), content.id).boxed_local();
    assert!(completion.as_mut().now_or_never().is_none(), "a completion waits for other nodes");
    bench.sim.advance(Duration::from_millis(50));
    assert_eq!(bench.send(&objects, objects.new_upload(), &content.parts), Ok(()));
    bench.sim.advance(Duration::from_millis(50));
    if bench.holders(content.id).len() > 3 {
        bench.lose(0, content.id);
    }
    assert_eq!(bench.wait(completion), Ok(content.stored()), "a completion while its piece moves");
}

/// Reads until the end or an error. Some reads are cancelled first.
fn read_on(bench: &mut ObjectCluster, download: &mut Download, found: &mut Vec<u8>) -> Outcome<()> {
    loop {
        let at_once = if bench.rng.chance(0.4) { download.read().now_or_never() } else { None };
        let Some(part) = at_once.unwrap_or_else(|| bench.wait(download.read()))? else { return Ok(()) };
        assert!(!part.is_empty(), "a download returns an empty part");
        found.extend(part);
    }
}

fn check_range(bench: &mut ObjectCluster, download: &mut Download, range: Range<usize>, expected: &[u8]) {
    let mut found = Vec::new();
    assert_eq!(download.select(range.start as u64..range.end as u64), Ok(()));
    assert_eq!(read_on(bench, download, &mut found), Ok(()), "a download of the range {range:?}");
    assert!(found == expected, "the range {range:?} has other bytes: {} of {}", found.len(), expected.len());
}

fn ranges(bench: &mut ObjectCluster) {
    let (content, writer, reader) = (bench.leaves(2), bench.anywhere(), bench.anywhere());
    bench.put(&writer, &content);
    let (length, mut download) =
        (content.bytes.len(), bench.wait(reader.open(content.id)).expect("it exists"));
    for _ in 0..5 {
        // The bounds are near the edges of leaves, and some are after the end.
        let mut bounds = [0; 2].map(|_| (bench.below(4) * LEAF_BYTES + bench.below(3)).saturating_sub(1));
        bounds.sort_unstable();
        if bench.rng.chance(0.5) {
            assert_eq!(download.select(0..u64::MAX), Ok(()));
            assert!(bench.wait(download.read()).is_ok(), "the first part of an object is read");
        }
        let expected = &content.bytes[bounds[0].min(length)..bounds[1].min(length)];
        check_range(bench, &mut download, bounds[0]..bounds[1], expected);
    }
    let ((bytes, parts), span) = (bench.deep_object(), FULL_INDEX * LEAF_BYTES);
    let stored = bench.assemble(&writer, &parts).expect("an object with two levels of indexes is stored");
    let mut download = bench.wait(reader.open(stored.id)).expect("it exists");
    assert_eq!([download.length(), stored.bytes], [(span + bytes.len() - LEAF_BYTES) as u64; 2]);
    // The range contains the same leaf several times in a row.
    let (leaf, equal) = (&bytes[..LEAF_BYTES], 1 + bench.below(3));
    let expected = [&leaf[LEAF_BYTES - 5..], &leaf.repeat(equal)[..], &bytes[LEAF_BYTES..]].concat();
    check_range(bench, &mut download, span - equal * LEAF_BYTES - 5..2 * span, &expected);
}

/// A download fails while a leaf has no copy, and then continues exactly there.
fn lost_leaves(bench: &mut ObjectCluster) {
    let (content, writer, reader) = (bench.leaves(2), bench.anywhere(), bench.anywhere());
    assert_eq!(bench.stream(&writer, &content), Ok(content.stored()));
    bench.await_copies(&content.parts);
    let first = bench.below(3);
    for (at, part) in content.parts.iter().enumerate() {
        let mut holders = bench.holders(part.id);
        bench.rng.shuffle(&mut holders);
        let left = usize::from(!(first..3).contains(&at));
        holders[left..].iter().for_each(|node| bench.lose(*node, part.id));
    }
    let (mut download, mut found) = (bench.wait(reader.open(content.id)).expect("it exists"), Vec::new());
    for _ in 0..=bench.below(2) {
        let error = refused("a lost leaf", read_on(bench, &mut download, &mut found), FailureCode::NoAnswer);
        assert_eq!(error, LargeObjectError::Unavailable { piece: content.parts[first].id });
        assert_eq!(found.len(), first * LEAF_BYTES, "the bytes before a lost leaf");
    }
    bench.put(&writer, &content);
    assert_eq!(read_on(bench, &mut download, &mut found), Ok(()), "after the leaves were stored again");
    assert!(found == content.bytes, "a download that has continued after an error has other content");
}

/// Only an object that the tenant's catalog does not list is missing.
fn lost_root(bench: &mut ObjectCluster) {
    let (content, lost, unknown) = (bench.leaves(0), bench.leaves(0), bench.leaves(0).id);
    let writer = bench.anywhere();
    bench.put(&writer, &content);
    assert_eq!(bench.stream(&writer, &lost), Ok(lost.stored()));
    bench.await_copies(&lost.parts);
    (0..NODES).for_each(|node| bench.lose(node, lost.id));
    for node in 0..NODES {
        let (objects, other) = (bench.objects(node), bench.objects_of(node, "other"));
        bench.check_read("an object", &objects, &content);
        refused("an object of another tenant", bench.wait(other.open(content.id)), FailureCode::NotFound);
        refused("a listed object without a copy", bench.wait(objects.open(lost.id)), FailureCode::NoAnswer);
        refused("an unknown object", bench.wait(objects.open(unknown)), FailureCode::NotFound);
        let completed = bench.wait(objects.complete(objects.new_upload(), unknown));
        refused("the completion of an unknown object", completed, FailureCode::NotFound);
    }
}

/// A download finds the pieces that only the first node has, although another member is down.
fn bystander_is_down(bench: &mut ObjectCluster, content: &Content) {
    let mut others = bench.shuffled_nodes();
    others.retain(|node| *node != 0);
    let (reader, bystander) = (others[0], others[1]);
    let objects = bench.objects(reader);
    let mut download = bench.wait(objects.open(content.id)).expect("it exists");
    bench.sim.crash(bystander);
    let sees =
        |sim: &Sim| sim.node(reader).is_some_and(|node| node.view().active().count() < usize::from(NODES));
    assert!(bench.sim.run_until(Duration::from_secs(30), sees), "a crash is noticed");
    let mut found = Vec::new();
    let read = read_on(bench, &mut download, &mut found);
    assert_eq!(read, Ok(()), "a download from a former holder while n{bystander} is down");
    assert!(found == content.bytes, "a download from a former holder has other content");
    bench.sim.restart(bystander);
    bench.calm_down();
}

/// A question that the network refuses says nothing about the piece, which only the first node has.
fn question_is_not_sent(bench: &mut ObjectCluster, reader: u16, content: &Content) {
    let (objects, first) = (bench.objects(reader), bench.sim.node(0).expect("the node runs").info().clone());
    let network = bench.sim.world().environment(NodeIndex(reader)).network;
    // The network refuses envelopes for an unknown peer. The cut keeps that peer from connecting again.
    bench.sim.world_mut().cut_pair(NodeIndex(reader), NodeIndex(0), false);
    network.remove_peer(first.node_id);
    let completed = bench.wait(objects.complete(objects.new_upload(), content.id));
    refused("an object whose only copy cannot be asked for", completed, FailureCode::NoAnswer);
    network.add_peer(&first);
    bench.sim.world_mut().mend_pair(NodeIndex(reader), NodeIndex(0));
}

/// A node that is down may have the only copy of a piece. One holder is enough for a download, even without a catalog.
fn nodes_that_are_down(bench: &mut ObjectCluster, early: &[Content]) {
    let (content, writer) = (bench.leaves(0), bench.anywhere());
    assert_eq!(bench.stream(&writer, &content), Ok(content.stored()));
    bench.await_copies(&content.parts);
    let reader = 1 + bench.rng.below(u64::from(NODES) - 1) as u16;
    let objects = bench.objects(reader);
    question_is_not_sent(bench, reader, &early[0]);
    bench.sim.crash(0);
    for has_noticed in [false, true] {
        let sees = |sim: &Sim| {
            sim.node(reader).is_some_and(|node| node.view().active().count() < usize::from(NODES))
        };
        assert!(!has_noticed || bench.sim.run_until(Duration::from_secs(30), sees), "a crash is noticed");
        for content in early {
            let completed = bench.wait(objects.complete(objects.new_upload(), content.id));
            refused("an object whose only copy is on a node that is down", completed, FailureCode::NoAnswer);
        }
    }
    let verified = bench.wait(objects.verify(early[0].id));
    let may_retry =
        matches!(verified, Err(LargeObjectError::Unavailable { .. } | LargeObjectError::Catalog(_)));
    assert!(may_retry, "a verification while the node with the only copy is down: {verified:?}");
    let holder = bench.holders(content.id).pop().expect("the piece has holders");
    (1..NODES).filter(|node| ![reader, holder].contains(node)).for_each(|node| bench.sim.crash(node));
    bench.check_read("an object of which one holder is up", &objects, &content);
}
