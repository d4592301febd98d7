//! Large objects: their pieces survive crashes, follow their shards, and expire.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use gritmesh_core::disk_tables;
use gritmesh_core::{Catalog, CopyRate, LargeObjectError, LargeObjects, Node, NodeOptions, ObjectId};
use gritmesh_sim::{DiskFaults, Intervention, NodeIndex, Sim};
use gritmesh_store::{Blob, BlobBody, LEAF_BYTES};

use crate::refusals::total;

/// An object with seven leaves and one index.
const OBJECT_BYTES: usize = 400_000;
pub(super) const PIECES: usize = 8;

pub(super) struct Cluster(pub(super) Sim);

impl Cluster {
    fn start(seed: u64, nodes: u16, options: NodeOptions) -> Self {
        Self(Sim::new(seed).nodes(nodes).register::<Catalog>().node_options(options).start())
    }

    fn objects(&self, node: u16) -> LargeObjects {
        self.0.node(node).expect("the node runs").objects("default").unwrap()
    }

    /// Stores an object whose leaves differ from each other, and from the leaves of objects with other
    /// numbers.
    pub(super) fn store(&mut self, node: u16, number: u8) -> ObjectId {
        self.try_store(node, number).unwrap()
    }

    fn try_store(&mut self, node: u16, number: u8) -> Result<ObjectId, LargeObjectError> {
        let (objects, content) = (self.objects(node), content(number));
        let stored = self.0.block_on(async {
            let mut upload = objects.upload()?;
            for part in content.chunks(100_000) {
                upload.push(part).await?;
            }
            upload.finish(None).await
        });
        stored.unwrap().map(|stored| stored.id)
    }

    fn read(&mut self, node: u16, id: ObjectId) -> Result<Vec<u8>, LargeObjectError> {
        let objects = self.objects(node);
        let read = self.0.block_on(async {
            let (mut download, mut found) = (objects.open(id).await?, Vec::new());
            while let Some(part) = download.read().await? {
                found.extend(part);
            }
            Ok::<_, LargeObjectError>(found)
        });
        read.unwrap()
    }

    /// The number of copies of each piece on the disks of all nodes that run.
    fn copies(&self) -> BTreeMap<Vec<u8>, usize> {
        let mut copies = BTreeMap::new();
        for (node, _) in self.0.running() {
            let disk = self.0.world().disk_contents(node);
            for (key, _) in disk.scan(disk_tables::PIECE, &[0][..]..&[1][..], usize::MAX).unwrap() {
                *copies.entry(key).or_default() += 1;
            }
        }
        copies
    }

    /// The number of pieces on the disk of one node.
    fn pieces_on(&self, node: u16) -> usize {
        let disk = self.0.world().disk_contents(NodeIndex(node));
        disk.scan(disk_tables::PIECE, &[0][..]..&[1][..], usize::MAX).unwrap().len()
    }

    /// The number of copies that the nodes must still send, as they report it.
    fn pieces_to_copy(&mut self) -> u64 {
        let nodes: Vec<Arc<Node>> = self.0.running().map(|(_, node)| Arc::clone(node)).collect();
        let left =
            |node: &Arc<Node>| self.0.block_on(async { node.disk_usage().await }).unwrap().copies.pieces;
        nodes.iter().map(left).sum()
    }

    /// Waits until there are three copies of each piece, and no other copy.
    pub(super) fn settles(&mut self, pieces: usize) {
        let is_settled = (0..600).any(|_| {
            self.0.advance(Duration::from_millis(500));
            let copies = self.copies();
            copies.len() == pieces && copies.values().all(|count| *count == 3)
        });
        assert!(is_settled, "{pieces} pieces, but {:?}", self.copies().into_values());
    }
}

pub(super) fn content(number: u8) -> Vec<u8> {
    (0..OBJECT_BYTES).map(|at| (at / 65_536) as u8 ^ number << 4).collect()
}

#[test]
fn a_node_that_was_down_gets_the_pieces_that_it_missed() {
    let mut cluster = Cluster::start(11, 3, NodeOptions::default());
    let first = cluster.store(0, 1);
    cluster.0.crash(2);
    cluster.0.advance(Duration::from_secs(5));
    assert!(cluster.read(1, first).unwrap() == content(1));
    let second = cluster.store(0, 2);
    cluster.0.restart(2);
    cluster.settles(2 * PIECES);
    cluster.0.crash(0);
    cluster.0.crash(1);
    assert!(cluster.read(2, first).unwrap() == content(1));
    assert!(cluster.read(2, second).unwrap() == content(2));
}

#[test]
fn a_piece_with_several_claims_is_copied_once() {
    const UPLOADS: usize = 4;
    let mut cluster = Cluster::start(11, 3, NodeOptions::default());
    cluster.0.crash(2);
    cluster.0.advance(Duration::from_secs(5));
    for _ in 0..UPLOADS {
        cluster.store(0, 1);
    }
    // Writes to a node that is down are retried for a while.
    cluster.0.advance(Duration::from_secs(60));
    cluster.0.restart(2);
    cluster.settles(PIECES);
    cluster.0.advance(Duration::from_secs(5));
    let disk = cluster.0.world().disk_contents(NodeIndex(2));
    let claims = disk.scan(disk_tables::PIECE, &[1][..]..&[2][..], usize::MAX).unwrap();
    assert_eq!(claims.len(), UPLOADS * PIECES);
    assert_eq!(total(&cluster.0, "gritmesh_copied_pieces_total"), PIECES as u64);
}

/// The operator replaces all disks one after another, each as soon as the cluster reports complete redundancy.
#[test]
fn complete_redundancy_means_that_the_next_disk_may_be_lost() {
    for (seed, nodes) in [(21, 3), (22, 4)] {
        // The shards move much faster than the pieces.
        let options = NodeOptions { copy_rate: CopyRate::Limited(10_000), ..NodeOptions::default() };
        let mut cluster = Cluster::start(seed, nodes, options);
        let id = cluster.store(0, 1);
        cluster.settles(PIECES);
        for lost in 0..nodes {
            cluster.0.inject_failure(&Intervention::ReplaceDisk(NodeIndex(lost)));
            cluster.0.inject_failure(&Intervention::Join(NodeIndex(lost)));
            assert!(cluster.0.run_until(Duration::from_secs(10), |sim| sim.node(lost).is_some()));
            let asked = cluster.0.node(lost).cloned().expect("the node runs");
            let is_complete = (0..1_200).any(|_| {
                cluster.0.advance(Duration::from_millis(250));
                cluster.0.block_on(asked.redundancy(Duration::from_secs(2))).unwrap().complete
            });
            let copies = cluster.copies();
            assert!(is_complete, "{:?}", cluster.0.block_on(asked.redundancy(Duration::from_secs(2))));
            assert!(
                copies.len() == PIECES && copies.values().all(|count| *count >= 3),
                "{:?}",
                copies.values()
            );
        }
        assert!(cluster.read(0, id).unwrap() == content(1));
    }
}

/// Each node comes back at the address of another one, as containers do whose volumes are attached in a new order.
#[test]
fn nothing_is_lost_when_disks_are_swapped() {
    for seed in 0..8 {
        let (nodes, is_restarted) = (3 + seed as u16 % 3, seed % 2 == 0);
        let mut cluster = Cluster::start(seed, nodes, NodeOptions::default());
        let mut stored = Vec::new();
        for node in 0..3 {
            stored.push(cluster.store(node, node as u8));
            if is_restarted {
                (0..nodes).for_each(|node| cluster.0.crash(node));
            }
            cluster.0.swap_disks(node, (node + 1) % nodes);
            // The nodes return at once, after they were declared down, or after their shards have moved.
            cluster.0.advance(Duration::from_millis([0, 300, 5_000, 45_000][seed as usize / 2]));
            cluster.0.settle();
            cluster.settles(stored.len() * PIECES);
        }
        for (number, id) in (0..).zip(stored) {
            let objects = cluster.objects(number.into());
            let pinned = cluster.0.block_on(objects.pin(id, true)).unwrap();
            assert!(pinned.is_ok(), "seed {seed}: {pinned:?}");
            assert!(cluster.read(number.into(), id).unwrap() == content(number), "seed {seed}");
        }
    }
}

#[test]
fn pieces_that_a_disk_has_lost_come_back() {
    let mut options = NodeOptions::default();
    let limits = &mut options.limits.scrub;
    (limits.round_every, limits.look_every) = (Duration::from_secs(30), Duration::from_secs(1));
    let mut cluster = Cluster::start(14, 3, options);
    let id = cluster.store(0, 1);
    cluster.settles(PIECES);
    // The claims on the pieces stay. At first, a reader finds the loss. The second time, the scrubber finds it.
    for has_reader in [true, false] {
        for piece in cluster.copies().into_keys() {
            cluster.0.world_mut().lose_record(NodeIndex(2), disk_tables::PIECE, &piece);
        }
        assert!(cluster.copies().values().all(|count| *count == 2));
        if has_reader {
            assert!(cluster.read(2, id).unwrap() == content(1));
        }
        cluster.settles(PIECES);
    }
}

#[test]
fn only_an_object_that_the_catalog_does_not_list_is_missing() {
    let mut cluster = Cluster::start(15, 3, NodeOptions::default());
    let id = cluster.store(0, 1);
    cluster.settles(PIECES);
    let first = [&[0][..], id.as_bytes(), b"default"].concat();
    for node in 0..3 {
        cluster.0.world_mut().lose_record(NodeIndex(node), disk_tables::PIECE, &first);
    }
    assert_eq!(cluster.read(0, id), Err(LargeObjectError::Unavailable { piece: id }));
    let unknown = ObjectId::from_bytes([7; 32]);
    assert_eq!(cluster.read(0, unknown), Err(LargeObjectError::Missing { id: unknown.to_string() }));
}

#[test]
fn a_verification_calls_a_piece_lost_only_if_all_members_lack_it() {
    let mut cluster = Cluster::start(15, 3, NodeOptions::default());
    let id = cluster.store(0, 1);
    cluster.settles(PIECES);
    let first = [&[0][..], id.as_bytes(), b"default"].concat();
    for node in 0..3 {
        cluster.0.world_mut().lose_record(NodeIndex(node), disk_tables::PIECE, &first);
    }
    let objects = cluster.objects(0);
    assert_eq!(cluster.0.block_on(objects.verify(id)).unwrap(), Err(LargeObjectError::Lost { piece: id }));
    cluster.0.crash(2);
    cluster.0.advance(Duration::from_secs(10));
    let verified = cluster.0.block_on(objects.verify(id)).unwrap();
    assert_eq!(verified, Err(LargeObjectError::Unavailable { piece: id }), "the third node may have a copy");
}

#[test]
fn pieces_follow_their_shards() {
    let mut cluster = Cluster::start(12, 5, NodeOptions::default());
    let id = cluster.store(0, 1);
    cluster.settles(PIECES);
    cluster.0.drain_and_leave(1);
    assert!(cluster.0.run_until(Duration::from_secs(60), |sim| sim.node(1).is_none()));
    cluster.settles(PIECES);
    assert!(cluster.read(2, id).unwrap() == content(1));
    cluster.0.come_back(1);
    assert!(cluster.0.run_until(Duration::from_secs(60), Sim::is_ready));
    cluster.settles(PIECES);
    assert!(cluster.read(1, id).unwrap() == content(1));
}

#[test]
fn a_drain_ends_when_other_nodes_have_the_pieces() {
    let mut cluster = Cluster::start(16, 4, NodeOptions { shards: 1, ..NodeOptions::default() });
    cluster.0.advance(Duration::from_secs(10));
    cluster.store(0, 1);
    cluster.settles(PIECES);
    let [holder, spare] =
        [PIECES, 0].map(|count| (0..4).find(|node| cluster.pieces_on(*node) == count).unwrap());
    let [first, second] = [holder, spare].map(|node| cluster.0.node(node).cloned().unwrap());
    assert!(cluster.0.block_on(first.drain()).unwrap());
    assert_eq!(cluster.pieces_on(spare), PIECES);
    assert!(first.report().drained, "{:?}", first.report());

    // The shard returns. Now the spare node has only pieces, so its drain changes no holders.
    cluster.0.block_on(first.undrain_node(first.info().node_id, Duration::from_secs(5))).unwrap().unwrap();
    cluster.0.advance(Duration::from_secs(30));
    assert_eq!((second.report().replicas, cluster.pieces_on(spare)), (0, PIECES));
    assert!(cluster.0.block_on(second.drain()).expect("the drain does not wait for a regular round"));
    assert_eq!(cluster.pieces_on(holder), PIECES);
    assert!(second.report().drained, "{:?}", second.report());
}

#[test]
fn a_drain_ends_in_a_small_cluster_and_the_last_node_keeps_the_pieces() {
    let mut cluster = Cluster::start(17, 2, NodeOptions::default());
    cluster.0.advance(Duration::from_secs(10));
    cluster.store(0, 1);
    for (node, is_drained) in [(1, true), (0, false)] {
        let node = cluster.0.node(node).cloned().unwrap();
        assert_eq!(cluster.0.block_on(node.drain()).unwrap(), is_drained);
        assert_eq!(node.report().drained, is_drained, "{:?}", node.report());
    }
    assert_eq!(cluster.pieces_on(0), PIECES);
}

#[test]
fn a_former_holder_keeps_its_pieces_while_their_shards_have_too_few_replicas() {
    let mut options = NodeOptions::default();
    options.limits.objects.settled_after = Duration::from_secs(1);
    let mut cluster = Cluster::start(18, 2, options);
    cluster.0.advance(Duration::from_secs(10));
    cluster.store(0, 1);
    // The node gives its replicas away, but still runs. So it is no holder, like a node that returns and catches up.
    let former = cluster.0.node(1).cloned().unwrap();
    cluster.0.block_on(former.prepare_stop()).unwrap();
    cluster.0.advance(Duration::from_secs(30));
    assert!(former.shard_statuses().iter().all(|shard| shard.replicas == ["n0"]));
    assert_eq!([0, 1].map(|node| cluster.pieces_on(node)), [PIECES; 2]);
}

/// Four nodes with one object. Node 1 has just received its shards, and still lacks most of their pieces.
fn cluster_with_a_new_holder() -> Cluster {
    // The shards move much faster than the pieces.
    let mut options = NodeOptions { copy_rate: CopyRate::Limited(10_000), ..NodeOptions::default() };
    options.limits.objects.settled_after = Duration::from_secs(10);
    let mut cluster = Cluster::start(12, 4, options);
    cluster.0.drain_and_leave(1);
    assert!(cluster.0.run_until(Duration::from_secs(60), |sim| sim.node(1).is_none()));
    cluster.store(0, 1);
    cluster.settles(PIECES);
    cluster.0.come_back(1);
    assert!(cluster.0.run_until(Duration::from_secs(60), Sim::is_ready));
    cluster.0.advance(Duration::from_secs(3));
    cluster
}

#[test]
fn a_former_holder_keeps_a_piece_while_the_new_one_is_down() {
    let mut cluster = cluster_with_a_new_holder();
    cluster.0.crash(1);
    // Each second is checked, because later copies would hide an early deletion.
    for _ in 0..60 {
        cluster.0.advance(Duration::from_secs(1));
        assert!(
            cluster.copies().into_values().all(|count| count >= 3),
            "{:?}",
            cluster.copies().into_values()
        );
    }
}

#[test]
fn a_former_holder_keeps_a_piece_that_the_new_one_cannot_store() {
    let mut cluster = cluster_with_a_new_holder();
    cluster.0.world_mut().set_disk_faults(NodeIndex(1), DiskFaults { full: true, ..DiskFaults::default() });
    cluster.0.advance(Duration::from_secs(120));
    assert!(cluster.copies().into_values().all(|count| count >= 3), "{:?}", cluster.copies().into_values());
    let held = |cluster: &Cluster| {
        let disk = cluster.0.world().disk_contents(NodeIndex(1));
        disk.scan(disk_tables::PIECE, &[0][..]..&[1][..], usize::MAX).unwrap().len()
    };
    let while_full = held(&cluster);
    cluster.0.world_mut().set_disk_faults(NodeIndex(1), DiskFaults::default());
    cluster.0.advance(Duration::from_secs(120));
    assert!(held(&cluster) > while_full, "the new holder lacked pieces, and gets them now");
    cluster.settles(PIECES);
}

#[test]
fn an_object_without_a_pin_expires_everywhere() {
    let mut options = NodeOptions::default();
    let limits = &mut options.limits.objects;
    (limits.kept, limits.upload_time) = (Duration::from_secs(60), Duration::from_secs(30));
    limits.round_every = Duration::from_secs(10);
    let mut cluster = Cluster::start(13, 3, options);
    let (pinned, other) = (cluster.store(0, 1), cluster.store(1, 2));
    let set_pin = |cluster: &mut Cluster, is_pinned| {
        let objects = cluster.0.client().objects("default").unwrap();
        cluster.0.block_on(async { objects.pin(pinned, is_pinned).await }).unwrap().unwrap()
    };
    set_pin(&mut cluster, true);
    cluster.settles(2 * PIECES);
    cluster.0.advance(Duration::from_secs(90));
    cluster.settles(PIECES);
    assert_eq!(cluster.read(0, other), Err(LargeObjectError::Missing { id: other.to_string() }));
    assert!(cluster.read(0, pinned).unwrap() == content(1));
    set_pin(&mut cluster, false);
    cluster.0.advance(Duration::from_secs(30));
    cluster.settles(PIECES);
    cluster.0.advance(Duration::from_secs(60));
    cluster.settles(0);
}

#[test]
fn a_round_hardly_pauses_and_asks_about_each_upload_once() {
    // Two nodes query the catalog on the third node. Each lookup takes two calls.
    let calls = calls_of_a_collection(3);
    assert!(calls < 48, "{calls} calls about three uploads, which have 24 pieces");
}

#[test]
fn a_round_keeps_its_answers_when_its_cache_is_full() {
    // Two nodes make two calls for each further piece of the upload that is not cached.
    let further = 2 * 2 * (PIECES as u64 - 1);
    assert_eq!(calls_of_a_collection(2), calls_of_a_collection(3) + further);
}

/// The number of calls between nodes while three uploads expire, if a round caches this many answers.
fn calls_of_a_collection(cached: usize) -> u64 {
    const RECEIVED: &str = "gritmesh_received_calls_total";
    let mut options = NodeOptions::default();
    let limits = &mut options.limits.objects;
    (limits.kept, limits.upload_time) = (Duration::from_secs(60), Duration::from_secs(30));
    // Each page has one piece. With a pause after each page, a round would take 24 minutes.
    (limits.offered, limits.round_pause) = (1, Duration::from_secs(60));
    limits.needed = cached;
    let mut cluster = Cluster::start(18, 3, options);
    for number in 1..=3 {
        cluster.store(0, number);
    }
    cluster.settles(3 * PIECES);
    let before = total(&cluster.0, RECEIVED);
    cluster.settles(0);
    total(&cluster.0, RECEIVED) - before
}

/// The options of nodes whose tenants have a limit, and whose objects expire after a minute.
fn limited_to(limit_bytes: u64) -> NodeOptions {
    let mut options = NodeOptions { tenant_objects_bytes: Some(limit_bytes), ..NodeOptions::default() };
    let limits = &mut options.limits.objects;
    (limits.kept, limits.upload_time) = (Duration::from_secs(60), Duration::from_secs(30));
    options
}

#[test]
fn a_tenant_stores_no_more_than_its_limit() {
    let limit_bytes = 2 * OBJECT_BYTES as u64;
    let mut options = limited_to(limit_bytes);
    options.limits.objects.round_every = Duration::from_secs(10);
    let mut cluster = Cluster::start(16, 3, options);
    cluster.store(0, 1);
    cluster.store(1, 2);
    let exceeded = LargeObjectError::QuotaExceeded { used_bytes: limit_bytes, limit_bytes };
    assert_eq!(cluster.try_store(2, 3), Err(exceeded));
    let other = cluster.0.node(0).unwrap().objects("acme").unwrap();
    let room = cluster.0.block_on(async { other.check_room(limit_bytes).await });
    assert_eq!(room.unwrap(), Ok(()), "another tenant has its own limit");
    cluster.0.advance(Duration::from_secs(90));
    cluster.settles(0);
    assert!(cluster.try_store(2, 3).is_ok(), "the other objects have expired");
}

#[test]
fn uploads_that_never_end_have_a_limit_and_those_that_end_have_none() {
    let mut cluster = Cluster::start(17, 3, limited_to(2 * OBJECT_BYTES as u64));
    for _ in 0..10 {
        cluster.store(0, 1);
    }
    let objects = cluster.objects(0);
    let mut abandon =
        |number| cluster.0.block_on(async { objects.upload()?.push(&content(number)).await }).unwrap();
    let refusals: Vec<_> = (2..8).filter_map(|number| abandon(number).err()).collect();
    assert!(matches!(refusals[..], [LargeObjectError::TooManyUnfinished { .. }, _]), "{refusals:?}");
    cluster.0.advance(Duration::from_secs(60));
    cluster.store(0, 2);
}

#[test]
fn pieces_that_are_not_sent_for_lack_of_holders_do_not_count_as_unfinished() {
    let mut cluster = Cluster::start(17, 3, limited_to(LEAF_BYTES as u64));
    cluster.0.crash(1);
    cluster.0.crash(2);
    cluster.0.advance(Duration::from_secs(10));
    let (objects, leaf) = (cluster.objects(0), Blob::of_data(vec![1; LEAF_BYTES]));
    for attempt in 0..5 {
        let outcome = cluster.0.block_on(async {
            let mut sent = objects.upload_pieces(objects.new_upload())?;
            sent.push(leaf.encode().to_vec()).await?;
            sent.finish().await
        });
        assert_eq!(outcome.unwrap(), Err(LargeObjectError::NoQuorum), "attempt {attempt}");
    }
}

#[test]
fn an_object_whose_index_lies_is_not_completed() {
    let mut cluster = Cluster::start(19, 3, NodeOptions::default());
    let objects = cluster.objects(0);
    let (full, short) = (Blob::of_data(vec![1; LEAF_BYTES]), Blob::of_data(vec![2; 9]));
    let index = |rest: u64, pieces: [&Blob; 2]| {
        let (length, pieces) = (LEAF_BYTES as u64 + rest, pieces.map(Blob::id).into());
        Blob { headers: Vec::new(), body: BlobBody::Index { level: 1, length, pieces } }
    };
    let right = index(9, [&full, &short]);
    let mut complete = |root: &Blob| {
        let completed = cluster.0.block_on(async {
            let upload = objects.new_upload();
            let mut sent = objects.upload_pieces(upload)?;
            for piece in [&full, &short, &right, root] {
                sent.push(piece.encode().to_vec()).await?;
            }
            sent.finish().await?;
            objects.complete(upload, root.id()).await
        });
        completed.unwrap().map(|stored| stored.bytes)
    };
    let wrong = [
        ("the last leaf is longer", index(1, [&full, &short])),
        ("the first leaf is shorter", index(9, [&short, &short])),
        ("a leaf is an index", index(9, [&right, &short])),
        ("it has headers", Blob { headers: vec![("a".into(), "b".into())], ..right.clone() }),
    ];
    for (why, root) in &wrong {
        assert!(matches!(complete(root), Err(LargeObjectError::Invalid(_))), "{why}");
    }
    assert_eq!(complete(&right), Ok(LEAF_BYTES as u64 + 9));
}

#[test]
fn copies_stay_within_their_rate_and_a_node_reports_what_is_left() {
    let options = NodeOptions { copy_rate: CopyRate::Limited(50_000), ..NodeOptions::default() };
    let mut cluster = Cluster::start(17, 3, options);
    cluster.0.crash(2);
    cluster.0.advance(Duration::from_secs(5));
    for number in 1..=3 {
        cluster.store(0, number);
    }
    cluster.0.restart(2);
    let has_begun = (0..600).any(|_| {
        cluster.0.advance(Duration::from_millis(100));
        cluster.copies().into_values().any(|count| count == 3)
    });
    assert!(has_begun, "the node gets the pieces that it missed");
    let begun = cluster.0.now();
    assert!(cluster.pieces_to_copy() > 0);
    cluster.settles(3 * PIECES);
    let took = cluster.0.now() - begun;
    assert!(took > Duration::from_secs(8), "{took:?} for 1.2 MB from two nodes");
    assert_eq!(cluster.pieces_to_copy(), 0);
}

#[test]
fn an_upload_that_has_lost_pieces_cannot_be_finished() {
    let mut cluster = Cluster::start(1, 3, NodeOptions::default());
    // More pieces than an upload writes at a time, so that the push must wait.
    let (objects, content) = (cluster.objects(0), (0..6).flat_map(content).collect::<Vec<u8>>());
    let ended = cluster.0.block_on(async {
        let mut upload = objects.upload().unwrap();
        upload.push(b"first").await.unwrap();
        assert!(upload.push(&content).now_or_never().is_none(), "the push is cancelled while it waits");
        (upload.push(&content).await, upload.finish(None).await.map(drop))
    });
    assert!(
        matches!(ended, Ok((Err(LargeObjectError::BrokenUpload), Err(LargeObjectError::BrokenUpload)))),
        "{ended:?}"
    );
}

#[test]
fn a_dropped_upload_counts_as_a_transfer_until_its_pieces_are_written() {
    let mut options = NodeOptions::default();
    options.limits.objects.transfers = 1;
    let mut cluster = Cluster::start(1, 3, options);
    let objects = cluster.objects(0);
    let next = cluster.0.block_on(async {
        objects.upload()?.push(&content(1)).await?;
        objects.upload().map(drop)
    });
    assert!(matches!(next, Ok(Err(LargeObjectError::Busy { .. }))), "{next:?}");
    cluster.0.advance(Duration::from_secs(1));
    cluster.store(0, 2);
}

/// Deletes one leaf of `content(1)` from all three disks.
fn lose_leaf(cluster: &mut Cluster, number: usize) {
    let leaf = Blob::of_data(content(1)[number * LEAF_BYTES..][..LEAF_BYTES].to_vec());
    let key = [&[0][..], leaf.id().as_bytes(), b"default"].concat();
    for node in 0..3 {
        cluster.0.world_mut().lose_record(NodeIndex(node), disk_tables::PIECE, &key);
    }
}

#[test]
fn a_download_skips_nothing_after_an_error_or_a_cancellation() {
    let mut cluster = Cluster::start(23, 3, NodeOptions::default());
    let id = cluster.store(0, 1);
    cluster.settles(PIECES);
    lose_leaf(&mut cluster, 0);
    let objects = cluster.objects(1);
    let mut download = cluster.0.block_on(objects.open(id)).unwrap().unwrap();
    assert!(cluster.0.block_on(async { download.read().now_or_never() }).unwrap().is_none());
    for _ in 0..2 {
        let read = cluster.0.block_on(download.read()).unwrap().map(drop);
        assert!(matches!(read, Err(LargeObjectError::Unavailable { .. })), "{read:?}");
    }
    cluster.store(0, 1);
    let parts = std::iter::from_fn(|| cluster.0.block_on(download.read()).unwrap().unwrap());
    assert!(parts.flatten().eq(content(1)));
}

#[test]
fn a_piece_without_an_intact_copy_is_reported_until_it_is_stored_again() {
    let mut options = NodeOptions::default();
    let limits = &mut options.limits.scrub;
    (limits.round_every, limits.look_every) = (Duration::from_secs(30), Duration::from_secs(1));
    limits.repair_time = Duration::from_secs(5);
    let mut cluster = Cluster::start(24, 3, options);
    cluster.store(0, 1);
    cluster.settles(PIECES);
    lose_leaf(&mut cluster, 2);
    for unrepaired in [3, 0] {
        cluster.0.advance(Duration::from_secs(70));
        assert_eq!(total(&cluster.0, "gritmesh_unrepaired_objects"), unrepaired);
        cluster.store(0, 1);
    }
}

#[test]
fn clients_complete_the_same_object_at_once() {
    let mut cluster = Cluster::start(25, 3, NodeOptions::default());
    let id = cluster.store(0, 1);
    cluster.settles(PIECES);
    let clients: Vec<_> = (0..9).map(|client| cluster.objects(client % 3)).collect();
    let completions = clients.iter().map(|objects| objects.complete(objects.new_upload(), id));
    let completed = cluster.0.block_on(join_all(completions)).unwrap();
    assert!(completed.iter().all(Result::is_ok), "{completed:?}");
}

#[test]
fn an_upload_of_pieces_remembers_that_one_has_failed() {
    let mut cluster = Cluster::start(26, 1, NodeOptions::default());
    cluster.0.world_mut().set_disk_faults(NodeIndex(0), DiskFaults { full: true, ..DiskFaults::default() });
    let objects = cluster.objects(0);
    let finished = cluster.0.block_on(async {
        let mut sent = objects.upload_pieces(objects.new_upload()).unwrap();
        sent.push(Blob::of_data(vec![2; 9]).encode().to_vec()).await.unwrap();
        [sent.finish().await, sent.finish().await]
    });
    assert_eq!(finished.unwrap(), [Err(LargeObjectError::Full), Err(LargeObjectError::BrokenUpload)]);
}

/// Five nodes. Node 0 has stored the pieces before the others joined, and has not begun to send them yet. It checks for
/// new holders only every two minutes. Then it sends a piece in about two seconds, and deletes it if it is no holder.
fn cluster_that_has_grown(pieces: u8) -> (Cluster, Vec<ObjectId>) {
    let mut options = NodeOptions { copy_rate: CopyRate::Limited(100_000), ..NodeOptions::default() };
    let limits = &mut options.limits.objects;
    (limits.check_every, limits.settled_after) = (Duration::from_secs(120), Duration::ZERO);
    limits.offered = 1;
    let mut sim = Sim::new(28).nodes(5).seeds(1).register::<Catalog>().node_options(options).launch();
    (1..5).for_each(|node| sim.crash(node));
    assert!(sim.run_until(Duration::from_secs(20), |sim| sim.node(0).is_some_and(|node| node.is_ready())));
    let mut cluster = Cluster(sim);
    let objects = cluster.objects(0);
    let pieces: Vec<Blob> = (0..pieces).map(|number| Blob::of_data(vec![number; LEAF_BYTES])).collect();
    let stored = cluster.0.block_on(async {
        let mut sent = objects.upload_pieces(objects.new_upload())?;
        for piece in &pieces {
            sent.push(piece.encode().to_vec()).await?;
        }
        sent.finish().await
    });
    stored.unwrap().unwrap();
    (1..5).for_each(|node| cluster.0.restart(node));
    cluster.0.advance(Duration::from_secs(60));
    assert!(cluster.0.is_ready() && cluster.copies().into_values().all(|count| count == 1));
    (cluster, pieces.iter().map(Blob::id).collect())
}

#[test]
fn a_round_stops_deleting_pieces_when_the_holders_change() {
    let (mut cluster, ids) = cluster_that_has_grown(48);
    let held = |cluster: &Cluster, node: u16| {
        let disk = cluster.0.world().disk_contents(NodeIndex(node));
        disk.scan(disk_tables::PIECE, &[0][..]..&[1][..], usize::MAX).unwrap().len()
    };
    let is_deleting = (0..120).any(|_| {
        cluster.0.advance(Duration::from_secs(1));
        held(&cluster, 0) < ids.len()
    });
    assert!(is_deleting);
    // The shards stay where they are, so the holders of a single piece do not show the change.
    cluster.0.restart(4);
    cluster.0.advance(Duration::from_secs(15));
    let (kept, received) = (held(&cluster, 0), held(&cluster, 1));
    // The next round begins later than this.
    cluster.0.advance(Duration::from_secs(90));
    assert!(held(&cluster, 1) > received, "the round has continued");
    assert_eq!(held(&cluster, 0), kept);
    cluster.settles(ids.len());
}

#[test]
fn an_upload_is_completed_while_its_pieces_move() {
    let (mut cluster, ids) = cluster_that_has_grown(16);
    let objects = cluster.objects(0);
    let completions = ids.iter().map(|id| objects.complete(objects.new_upload(), *id));
    let mut completions = Box::pin(join_all(completions));
    // The holders are asked before the pieces move, and the other nodes afterwards.
    assert!(cluster.0.block_on(async { completions.as_mut().now_or_never() }).unwrap().is_none());
    cluster.settles(ids.len());
    let completed = cluster.0.block_on(completions).unwrap();
    assert!(completed.iter().all(Result::is_ok), "{completed:?}");
}

#[test]
fn a_piece_is_not_missing_while_its_former_holder_is_down() {
    let (mut cluster, ids) = cluster_that_has_grown(16);
    let (objects, unknown) = (cluster.objects(1), ObjectId::from_bytes([7; 32]));
    let completed = cluster.0.block_on(objects.complete(objects.new_upload(), unknown)).unwrap();
    assert_eq!(completed, Err(LargeObjectError::Missing { id: unknown.to_string() }), "all nodes are up");
    cluster.0.crash(0);
    let is_noticed = |sim: &Sim| sim.node(1).is_some_and(|node| node.view().active().count() == 4);
    assert!(cluster.0.run_until(Duration::from_secs(30), is_noticed));
    for id in ids {
        let completed = cluster.0.block_on(objects.complete(objects.new_upload(), id)).unwrap();
        assert_eq!(completed, Err(LargeObjectError::Unavailable { piece: id }));
    }
}
