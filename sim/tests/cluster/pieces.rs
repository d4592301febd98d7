//! Pieces that belong to no object: they expire and are checked, whatever a client or the disk does.

use std::time::Duration;

use futures::future::join_all;
use gritmesh_core::{Catalog, LargeObjectError, NodeOptions, disk_tables};
use gritmesh_sim::{NodeIndex, Sim};
use gritmesh_store::{Blob, BlobBody, LEAF_BYTES};

use crate::refusals::total;

const NODE: NodeIndex = NodeIndex(0);
/// The first bytes of the keys of pieces and of claims.
const PIECE: u8 = 0;
const CLAIM: u8 = 1;

fn small_pieces() -> Vec<Blob> {
    (0..8).map(|number| Blob::of_data(vec![number; 9])).collect()
}

/// Starts one node with the pieces of an upload that never ends.
fn with_pieces(options: NodeOptions, pieces: &[Blob]) -> Sim {
    let mut sim = Sim::new(27).nodes(1).register::<Catalog>().node_options(options).start();
    let objects = sim.node(0).unwrap().objects("default").unwrap();
    let stored = sim.block_on(async {
        let mut sent = objects.upload_pieces(objects.new_upload())?;
        for piece in pieces {
            sent.push(piece.encode().to_vec()).await?;
        }
        sent.finish().await
    });
    stored.unwrap().unwrap();
    sim
}

fn keys(sim: &Sim, kind: u8) -> Vec<Vec<u8>> {
    let disk = sim.world().disk_contents(NODE);
    let rows = disk.scan(disk_tables::PIECE, &[kind][..]..&[kind + 1][..], usize::MAX).unwrap();
    rows.into_iter().map(|(key, _)| key).collect()
}

fn kept_for_a_minute() -> NodeOptions {
    let mut options = NodeOptions::default();
    let limits = &mut options.limits.objects;
    (limits.kept, limits.upload_time) = (Duration::from_secs(60), Duration::from_secs(30));
    (limits.round_every, limits.settled_after) = (Duration::from_secs(5), Duration::from_secs(1));
    options
}

fn scrubbed_at(bytes_per_second: u64) -> NodeOptions {
    let mut options =
        NodeOptions { scrub_bytes_per_second: Some(bytes_per_second), ..NodeOptions::default() };
    let limits = &mut options.limits.scrub;
    (limits.round_every, limits.look_every) = (Duration::from_secs(30), Duration::from_secs(1));
    (limits.repair_time, limits.pieces) = (Duration::from_secs(1), 1);
    options
}

#[test]
fn a_tenant_cannot_keep_any_number_of_pieces_by_offering_them_again() {
    let (small, full) = (small_pieces(), Blob::of_data(vec![1; LEAF_BYTES]));
    let pieces = vec![full.id(), Blob::of_data(vec![99; 9]).id()];
    let body = BlobBody::Index { level: 1, length: LEAF_BYTES as u64 + 9, pieces };
    let incomplete = Blob { headers: Vec::new(), body };
    let options = NodeOptions { tenant_objects_bytes: Some(2 * LEAF_BYTES as u64), ..kept_for_a_minute() };
    let mut sim = with_pieces(options, &[small.clone(), vec![full, incomplete.clone()]].concat());
    let objects = sim.node(0).unwrap().objects("default").unwrap();
    sim.advance(Duration::from_secs(45));
    for piece in &small {
        let missing = sim.block_on(objects.missing(objects.new_upload(), vec![piece.id()]));
        assert_eq!(missing.unwrap(), Ok(Vec::new()));
    }
    for _ in 0..10 {
        let completed = sim.block_on(objects.complete(objects.new_upload(), incomplete.id())).unwrap();
        assert!(matches!(completed, Err(LargeObjectError::Unavailable { .. })), "{completed:?}");
    }
    sim.block_on(objects.complete(objects.new_upload(), small[7].id())).unwrap().unwrap();
    sim.advance(Duration::from_secs(45));
    assert_eq!(
        keys(&sim, PIECE).len(),
        6,
        "the fifth offer has exceeded the limit, and one piece is an object"
    );
}

#[test]
fn the_upload_of_a_pinned_object_keeps_no_further_pieces() {
    let small = small_pieces();
    let mut sim = with_pieces(kept_for_a_minute(), &small[..2]);
    let objects = sim.node(0).unwrap().objects("default").unwrap();
    let added = sim.block_on(async {
        objects.complete(objects.new_upload(), small[0].id()).await?;
        let upload = objects.pin(small[0].id(), true).await?.upload.parse().unwrap();
        assert_eq!(objects.missing(upload, vec![small[1].id()]).await, Ok(Vec::new()));
        let mut sent = objects.upload_pieces(upload)?;
        sent.push(small[2].encode().to_vec()).await?;
        sent.finish().await
    });
    added.unwrap().unwrap();
    assert_eq!(keys(&sim, PIECE).len(), 3);
    sim.advance(Duration::from_secs(120));
    assert_eq!(keys(&sim, PIECE).len(), 1, "the offered piece and the sent piece belong to no object");
}

#[test]
fn an_object_that_is_completed_several_times_at_once_is_subtracted_from_the_unfinished_bytes_once() {
    let leaves: Vec<Blob> = (0..6).map(|number| Blob::of_data(vec![number; LEAF_BYTES])).collect();
    // The node accepts four leaves in unfinished uploads.
    let options = NodeOptions { tenant_objects_bytes: Some(2 * LEAF_BYTES as u64), ..kept_for_a_minute() };
    let mut sim = with_pieces(options, &leaves[..4]);
    let objects = sim.node(0).unwrap().objects("default").unwrap();
    let completions = (0..4).map(|_| objects.complete(objects.new_upload(), leaves[0].id()));
    let completed = sim.block_on(join_all(completions)).unwrap();
    assert!(completed.iter().all(Result::is_ok), "{completed:?}");
    let pushed = sim.block_on(async {
        let mut sent = objects.upload_pieces(objects.new_upload()).unwrap();
        [sent.push(leaves[4].encode().to_vec()).await, sent.push(leaves[5].encode().to_vec()).await]
    });
    assert!(matches!(pushed, Ok([Ok(()), Err(LargeObjectError::TooManyUnfinished { .. })])), "{pushed:?}");
}

#[test]
fn pieces_expire_on_both_sides_of_an_unreadable_claim() {
    let mut sim = with_pieces(kept_for_a_minute(), &small_pieces());
    let (pieces, claims) = (keys(&sim, PIECE), keys(&sim, CLAIM));
    sim.world_mut().damage_record(NODE, disk_tables::PIECE, &claims[3]);
    sim.advance(Duration::from_secs(120));
    assert_eq!(keys(&sim, PIECE), [pieces[3].clone()]);
}

#[test]
fn the_scrubber_continues_behind_an_unreadable_claim() {
    let mut sim = with_pieces(scrubbed_at(1 << 20), &small_pieces());
    let (pieces, claims) = (keys(&sim, PIECE), keys(&sim, CLAIM));
    sim.world_mut().damage_record(NODE, disk_tables::PIECE, &claims[3]);
    sim.world_mut().lose_record(NODE, disk_tables::PIECE, &pieces[4]);
    sim.advance(Duration::from_secs(120));
    assert_eq!(total(&sim, "gritmesh_unrepaired_objects"), 1);
}

#[test]
fn the_scrubber_keeps_its_rate_when_it_checks_damaged_pieces_again() {
    // Each check of a lost piece takes ten seconds.
    let mut sim = with_pieces(scrubbed_at(LEAF_BYTES as u64 / 10), &small_pieces());
    for piece in keys(&sim, PIECE) {
        sim.world_mut().lose_record(NODE, disk_tables::PIECE, &piece);
    }
    let has_found_all = (0..300).any(|_| {
        sim.advance(Duration::from_secs(1));
        total(&sim, "gritmesh_scrubbed_bytes_total") >= 8 * LEAF_BYTES as u64
    });
    assert!(has_found_all);
    for unrepaired in [0, 8] {
        sim.advance(Duration::from_secs(60));
        assert_eq!(total(&sim, "gritmesh_unrepaired_objects"), unrepaired);
    }
}
