//! What the drills about the clients of large objects share: contents, transfers, and a view of the disks.

use std::fmt::Debug;
use std::time::Duration;

use gritmesh_core::{
    BlobWriter, CatalogEntry, LargeObjectError, LargeObjects, NodeOptions, ObjectId, StoredObject, UploadId,
    disk_tables,
};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Rng};
use gritmesh_store::{Blob, BlobBody, LEAF_BYTES};

use crate::cluster::Sim;
use crate::world::NodeIndex;

pub(super) type Outcome<T> = Result<T, LargeObjectError>;

/// The number of pieces in a full index.
pub(super) const FULL_INDEX: usize = 1024;

/// A piece, as a client sends it.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) id: ObjectId,
    pub(super) bytes: Vec<u8>,
}

impl Part {
    pub(super) fn of(blob: &Blob) -> Self {
        Self { id: blob.id(), bytes: blob.encode().to_vec() }
    }

    pub(super) fn index(level: u8, length: usize, pieces: Vec<ObjectId>) -> Self {
        Self::of(&Blob {
            headers: Vec::new(),
            body: BlobBody::Index { level, length: length as u64, pieces },
        })
    }
}

/// The content of an object.
#[derive(Clone)]
pub(super) struct Content {
    pub(super) id: ObjectId,
    pub(super) bytes: Vec<u8>,
    /// The leaves in order, and then the index, if there is one.
    pub(super) parts: Vec<Part>,
}

impl Content {
    pub(super) fn of(bytes: Vec<u8>) -> Self {
        let mut writer = BlobWriter::plain();
        let first = writer.push(&bytes).expect("the content is small");
        let (id, rest) = writer.finish();
        let parts = first.iter().chain(&rest).map(|it| Part { id: it.id(), bytes: it.bytes().to_vec() });
        Self { id, bytes, parts: parts.collect() }
    }

    pub(super) fn stored(&self) -> StoredObject {
        StoredObject { id: self.id, bytes: self.bytes.len() as u64 }
    }
}

pub(super) fn ids(parts: &[Part]) -> Vec<ObjectId> {
    parts.iter().map(|part| part.id).collect()
}

/// Demands a refusal that reaches a client with this code. Returns the error.
pub(super) fn refused<T: Debug>(what: &str, outcome: Outcome<T>, code: FailureCode) -> LargeObjectError {
    match outcome {
        Ok(value) => panic!("{what} is not refused: {value:?}"),
        Err(error) => {
            assert_eq!(Failure::from(error.clone()).code, code, "{what} is refused with {error:?}");
            error
        }
    }
}

/// The options of a node with a few shards, whose limits for large objects are drawn.
pub(super) fn drawn_options(rng: &mut Rng, shards: u32) -> NodeOptions {
    let mut options = NodeOptions { shards, ..NodeOptions::default() };
    let limits = &mut options.limits.objects;
    let mut draw = |values: [usize; 3]| values[rng.below(3) as usize];
    (limits.window, limits.upload_window) = (draw([1, 2, 16]), draw([1, 2, 3]));
    (limits.offered, limits.needed, limits.others) = (draw([1, 3, 256]), draw([1, 4, 999]), draw([1, 1, 16]));
    options
}

/// Lets the objects that nobody needs expire after `kept`. The nodes look for them every second.
pub(super) fn keep_for(options: &mut NodeOptions, kept: Duration) {
    let (limits, second) = (&mut options.limits.objects, Duration::from_secs(1));
    (limits.kept, limits.upload_time, limits.check_every) = (kept, kept / 2, second / 2);
    (limits.round_every, limits.round_again, limits.settled_after) = (second, second, second);
}

/// A cluster, and the clients of one tenant.
pub(super) struct ObjectCluster {
    pub(super) sim: Sim,
    pub(super) rng: Rng,
    pub(super) options: NodeOptions,
    pub(super) tenant: String,
}

impl ObjectCluster {
    pub(super) fn new(sim: Sim, mut rng: Rng, options: NodeOptions) -> Self {
        let tenant = ["default", "acme", "Big.Co_9-x"][rng.below(3) as usize].to_owned();
        Self { sim, rng, options, tenant }
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.rng.below(bound as u64) as usize
    }

    /// All nodes, in a drawn order.
    pub(super) fn shuffled_nodes(&mut self) -> Vec<u16> {
        let mut nodes: Vec<u16> = (0..self.sim.len()).collect();
        self.rng.shuffle(&mut nodes);
        nodes
    }

    pub(super) fn objects(&self, node: u16) -> LargeObjects {
        self.objects_of(node, &self.tenant)
    }

    pub(super) fn objects_of(&self, node: u16, tenant: &str) -> LargeObjects {
        self.sim.node(node).expect("the node runs").objects(tenant).expect("the name of the tenant is valid")
    }

    /// The objects of the tenant on a drawn node that runs.
    pub(super) fn anywhere(&mut self) -> LargeObjects {
        let node = self.shuffled_nodes().into_iter().find(|node| self.sim.node(*node).is_some());
        self.objects(node.expect("a node runs"))
    }

    /// The node that leads the shard of the tenant's catalog.
    pub(super) fn catalog_node(&self) -> u16 {
        let address = ActorAddress::in_tenant(&self.tenant, "gritmesh.catalog", gritmesh_core::CATALOG_ID);
        let address = address.expect("the address is valid");
        let place = self.sim.running().find_map(|(_, node)| node.locate(&address));
        place.expect("the shard has a leader").name[1..].parse().expect("a node is named by its number")
    }

    #[track_caller]
    pub(super) fn wait<F: Future>(&mut self, future: F) -> F::Output {
        self.sim.block_on(future).expect("a request about large objects ends within a minute")
    }

    /// Waits until all nodes are up, and no shard has changed for two seconds.
    pub(super) fn calm_down(&mut self) {
        let replicas = usize::from(self.sim.len()).min(3);
        let (mut last, mut calm) = (Vec::new(), 0);
        for _ in 0..240 {
            self.sim.advance(Duration::from_millis(500));
            let shards: Vec<_> = self.sim.running().flat_map(|(_, node)| node.shard_statuses()).collect();
            let are_placed = shards.iter().all(|shard| {
                let is_whole = shard.replicas.len() == replicas && shard.down.is_empty();
                is_whole && shard.leader.is_some() && shard.moving.is_none() && shard.copies.is_empty()
            });
            let versions: Vec<(u64, u64)> = shards.iter().map(|shard| (shard.epoch, shard.term)).collect();
            calm = if self.sim.is_ready() && are_placed && versions == last { calm + 1 } else { 0 };
            if calm == 4 {
                return;
            }
            last = versions;
        }
        panic!("the shards still change after two minutes without faults");
    }

    /// Content that no other object has, unless it is very short.
    pub(super) fn content(&mut self, length: usize) -> Content {
        let mut bytes = vec![0; length];
        self.rng.fill(&mut bytes);
        Content::of(bytes)
    }

    /// Content with this number of full leaves, and a short one.
    pub(super) fn leaves(&mut self, full: usize) -> Content {
        let length = full * LEAF_BYTES + 16 + self.below(200);
        self.content(length)
    }

    /// Pieces that are short leaves.
    pub(super) fn small_parts(&mut self, count: usize) -> Vec<Part> {
        (0..count).flat_map(|_| self.leaves(0).parts).collect()
    }

    /// An object with two levels of indexes, which consists of one full leaf again and again, and a short leaf.
    /// Returns the bytes of both leaves. The parts are these leaves, their indexes and the root.
    pub(super) fn deep_object(&mut self) -> (Vec<u8>, Vec<Part>) {
        let Content { bytes, mut parts, .. } = self.leaves(1);
        parts.truncate(2);
        let (span, rest) = (FULL_INDEX * LEAF_BYTES, bytes.len() - LEAF_BYTES);
        parts.push(Part::index(1, span, vec![parts[0].id; FULL_INDEX]));
        parts.push(Part::index(1, rest, vec![parts[1].id]));
        parts.push(Part::index(2, span + rest, ids(&parts[2..])));
        (bytes, parts)
    }

    /// Uploads the content as a stream.
    pub(super) fn stream(&mut self, objects: &LargeObjects, content: &Content) -> Outcome<StoredObject> {
        let chunk = 1 + content.bytes.len() / (1 + self.below(4));
        let expected = self.rng.chance(0.5).then_some(content.id);
        self.wait(async {
            let mut upload = objects.upload()?;
            for part in content.bytes.chunks(chunk) {
                upload.push(part).await?;
            }
            upload.finish(expected).await
        })
    }

    /// Stores single pieces.
    pub(super) fn send(&mut self, objects: &LargeObjects, upload: UploadId, parts: &[Part]) -> Outcome<()> {
        self.wait(async {
            let mut sent = objects.upload_pieces(upload)?;
            for part in parts {
                sent.push(part.bytes.clone()).await?;
            }
            sent.finish().await
        })
    }

    /// Stores single pieces, and completes the object whose root is the last of them.
    pub(super) fn assemble(&mut self, objects: &LargeObjects, parts: &[Part]) -> Outcome<StoredObject> {
        let (upload, root) = (objects.new_upload(), parts.last().expect("an object has a root"));
        self.send(objects, upload, parts)?;
        self.wait(objects.complete(upload, root.id))
    }

    /// Stores an object in one of the two ways, and demands success.
    pub(super) fn put(&mut self, objects: &LargeObjects, content: &Content) {
        let is_stream = self.rng.chance(0.5);
        let stored =
            if is_stream { self.stream(objects, content) } else { self.assemble(objects, &content.parts) };
        assert_eq!(stored, Ok(content.stored()), "an upload (as a stream: {is_stream})");
    }

    /// Demands that an object can be read, and has this content.
    pub(super) fn check_read(&mut self, what: &str, objects: &LargeObjects, content: &Content) {
        let read = self.wait(async {
            let (mut download, mut found) = (objects.open(content.id).await?, Vec::new());
            while let Some(part) = download.read().await? {
                found.extend(part);
            }
            Ok::<bool, LargeObjectError>(found == content.bytes && download.length() == found.len() as u64)
        });
        assert_eq!(read, Ok(true), "whether a download has the content of {what}");
    }

    /// What the catalog knows about an object.
    pub(super) fn entry(&mut self, objects: &LargeObjects, id: ObjectId) -> Option<CatalogEntry> {
        let listed = self.wait(objects.list(id.to_string(), None, 1));
        listed.expect("the catalog answers").pop().map(|(_, entry)| entry)
    }

    /// The nodes that have a piece of the tenant on their disks.
    pub(super) fn holders(&self, id: ObjectId) -> Vec<u16> {
        let key = self.key(id);
        let has = |node: &u16| {
            let disk = self.sim.world().disk_contents(NodeIndex(*node));
            matches!(disk.get(disk_tables::PIECE, &key), Ok(Some(_)))
        };
        (0..self.sim.len()).filter(has).collect()
    }

    /// Waits until three nodes have each of the pieces.
    pub(super) fn await_copies(&mut self, parts: &[Part]) {
        for _ in 0..3_000 {
            if parts.iter().all(|part| self.holders(part.id).len() >= 3) {
                return;
            }
            self.sim.advance(Duration::from_millis(10));
        }
        panic!("a piece has not reached all its holders, although they are up");
    }

    /// Lets a disk lose a piece of the tenant.
    pub(super) fn lose(&mut self, node: u16, id: ObjectId) {
        let key = self.key(id);
        self.sim.world_mut().lose_record(NodeIndex(node), disk_tables::PIECE, &key);
    }

    fn key(&self, id: ObjectId) -> Vec<u8> {
        [&[0_u8][..], id.as_bytes(), self.tenant.as_bytes()].concat()
    }
}
