//! Clients that store, read and release large objects.
//!
//! The number of an object determines its content, its tenant, and whether a pin, a ref or an actor keeps it. Every
//! third object has several pieces. The first piece is the same in all these objects. So when one object
//! expires, nodes must not delete a piece that other objects still need.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{Either, select};
use gritmesh_core::disk_tables;
use gritmesh_core::{BlobWriter, ExpectedRef, LargeObjectError, LargeObjects, Node, Object, ObjectId};
use gritmesh_runtime::{BoxFuture, Failure, Rng, Seed};
use gritmesh_store::LEAF_BYTES;
use gritmesh_store::exchange::Piece;
use parking_lot::Mutex;

use super::caller::CallerNode;
use super::quotas::is_justified_refusal;
use crate::history::{History, LargeObject, ObjectAnswer, ObjectRead, Violation};
use crate::workload::Gallery;
use crate::world::TraceWriter;

/// Share of the runs with large objects.
const SHARE: f64 = 0.3;

/// The id of the actor that keeps large objects. Each tenant has one.
pub(crate) const GALLERY: &str = "g";

/// The tenants that store objects.
const TENANTS: [&str; 2] = ["default", "twin"];

/// How long a client waits before it gives up a request. It is much shorter than the retention of an upload's pieces.
const PATIENCE: Duration = Duration::from_secs(5);

/// Share of the reads that are made as a tenant that does not own the object.
const FOREIGN: f64 = 0.2;

/// Clients read this many of the newest objects more often than the others, because their shards may still move.
const NEWEST: u64 = 3;

/// Whether clients store large objects in a run.
pub(crate) fn has_large_objects(seed: &Seed) -> bool {
    seed.child("large objects").rng().chance(SHARE)
}

/// The tenant that owns an object, followed by the tenant that does not.
pub(crate) const fn tenants_of(number: usize) -> [&'static str; 2] {
    [TENANTS[number % 2], TENANTS[(number + 1) % 2]]
}

/// Stores, reads or releases an object.
pub(crate) fn use_large_object(caller: &CallerNode<'_>, rng: &mut Rng) {
    let known = caller.history.lock().large_objects.len();
    let any = rng.below(known as u64) as usize;
    let (is_resumed, is_foreign) = (rng.chance(0.5), rng.chance(FOREIGN));
    match rng.below(12) {
        0..=4 => store_object(caller, known, is_resumed),
        _ if known == 0 => {}
        5 => store_object(caller, any, is_resumed),
        6 => release_object(caller, any),
        7 => read(caller, any, is_foreign),
        _ => read(caller, known - 1 - rng.below(NEWEST.min(known as u64)) as usize, is_foreign),
    }
}

fn content(number: usize) -> Vec<u8> {
    let mut content = if number.is_multiple_of(3) { vec![0; LEAF_BYTES] } else { Vec::new() };
    content.extend(format!("object {number}").into_bytes());
    content
}

pub(crate) fn bytes_of(number: usize) -> u64 {
    content(number).len() as u64
}

/// Splits content into pieces. Returns the id of the object, and the pieces.
pub(super) fn cut(content: &[u8]) -> (ObjectId, Vec<Object>) {
    let mut writer = BlobWriter::plain();
    let mut pieces = writer.push(content).expect("the content is short");
    let (id, rest) = writer.finish();
    pieces.extend(rest);
    (id, pieces)
}

pub(crate) fn id_of(number: usize) -> ObjectId {
    cut(&content(number)).0
}

/// The ids of the pieces of an object.
pub(crate) fn pieces_of(number: usize) -> Vec<ObjectId> {
    cut(&content(number)).1.iter().map(Object::id).collect()
}

fn objects_of(caller: &CallerNode<'_>, tenant: &str) -> LargeObjects {
    caller.node.objects(tenant).expect("the tenants are valid names")
}

/// A future that ends when a client gives up.
fn patience(caller: &CallerNode<'_>) -> BoxFuture<()> {
    caller.environment.spawn.sleep_until(caller.environment.clock.now() + PATIENCE)
}

/// Stores an object, and then lets a pin, a ref or an actor keep it.
pub(crate) fn store_object(caller: &CallerNode<'_>, number: usize, is_resumed: bool) {
    let [tenant, _] = tenants_of(number);
    let id = id_of(number);
    let has_copies = is_replicated(caller.node);
    caller.notes.note(&format!("object {number} of {tenant} is stored, {id}"));
    let (kept_since, is_released, reads) = (None, false, Vec::new());
    let new = LargeObject { tenant, id, kept_since, is_released, has_copies: false, reads };
    let (history, notes) = (Arc::clone(caller.history), caller.notes.clone());
    let is_new = number == history.lock().large_objects.len();
    if is_new {
        history.lock().large_objects.push(new);
    }
    let (objects, patience) = (objects_of(caller, tenant), patience(caller));
    let node = Arc::clone(caller.node);
    let (observer, disks) = (Arc::clone(caller.history), caller.notes.clone());
    // Under a quota, a resumed upload may find pieces without prolonging their stay, so they may expire at any time.
    let may_expire = is_resumed && history.lock().quota_bytes.is_some();
    let stored = Box::pin(async move {
        let on_stored = || {
            if has_copies && !may_expire && is_replicated(&node) {
                check_copies(number, &observer, &disks);
            }
        };
        let uploaded = upload(&objects, number, is_resumed, on_stored).await;
        uploaded.inspect_err(|error| check_refusal(number, error, &observer, &disks))?;
        set_kept(&node, &objects, number, true).await
    });
    caller.environment.spawn.spawn(Box::pin(async move {
        if let Either::Left((Ok(()), _)) = select(stored, patience).await
            && !history.lock().has_clock_jumped_far
        {
            let at = notes.note(&format!("object {number} is kept"));
            let object = &mut history.lock().large_objects[number];
            object.kept_since.get_or_insert(at);
            object.has_copies |= has_copies;
        }
    }));
}

/// Records a violation if the error blames a quota that has room for the object.
fn check_refusal(number: usize, error: &LargeObjectError, history: &Mutex<History>, notes: &TraceWriter) {
    let (now, mut history) = (notes.now(), history.lock());
    if is_justified_refusal(error, bytes_of(number), history.quota_bytes) == Some(false) {
        let detail = format!("the quota does not justify that object {number} is refused: {error}");
        history.violations.push((now, Violation::Object, detail));
    }
}

/// Whether every shard has several replicas, as far as a node knows.
fn is_replicated(node: &Node) -> bool {
    let shards = node.shard_statuses();
    !shards.is_empty() && shards.iter().all(|shard| shard.replicas.len() > 1)
}

/// Records a violation unless two disks have each piece of an object at this instant.
fn check_copies(number: usize, history: &Mutex<History>, disks: &TraceWriter) {
    for id in pieces_of(number) {
        let copies =
            disks.copies(disk_tables::PIECE, &piece_key(&Piece { id, tenant: tenants_of(number)[0].into() }));
        let mut history = history.lock();
        if copies < 2 && !history.has_bad_disk() && !history.has_clock_jumped_far {
            let detail =
                format!("object {number} is reported as stored while {copies} disks have its piece {id}");
            history.violations.push((disks.now(), Violation::Object, detail));
        }
    }
}

/// The key of a piece, as `docs/format.md` describes it.
pub(crate) fn piece_key(piece: &Piece) -> Vec<u8> {
    [&[0][..], piece.id.as_bytes(), piece.tenant.as_bytes()].concat()
}

/// Uploads an object. With `is_resumed`, sends only the pieces that the cluster lacks, like a client that resumes an
/// interrupted upload. Calls `on_stored` as soon as the node has reported that all pieces are stored.
pub(crate) async fn upload(
    objects: &LargeObjects,
    number: usize,
    is_resumed: bool,
    on_stored: impl FnOnce(),
) -> Result<(), LargeObjectError> {
    let content = content(number);
    let (id, pieces) = cut(&content);
    if !is_resumed {
        let mut upload = objects.upload()?;
        upload.push(&content).await?;
        return upload.finish(Some(id)).await.map(|_| on_stored());
    }
    let upload = objects.new_upload();
    let missing = objects.missing(upload, pieces.iter().map(Object::id).collect()).await?;
    let mut sent = objects.upload_pieces(upload)?;
    for piece in pieces {
        if missing.contains(&piece.id()) {
            sent.push(piece.bytes().to_vec()).await?;
        }
    }
    sent.finish().await?;
    on_stored();
    objects.complete(upload, id).await.map(drop)
}

/// Sends all pieces of an object but the second one, and tries to complete the object.
pub(crate) async fn upload_with_gap(objects: &LargeObjects, number: usize) -> Result<(), LargeObjectError> {
    let ((id, mut pieces), upload) = (cut(&content(number)), objects.new_upload());
    pieces.remove(1);
    let mut sent = objects.upload_pieces(upload)?;
    for piece in pieces {
        sent.push(piece.bytes().to_vec()).await?;
    }
    sent.finish().await?;
    objects.complete(upload, id).await.map(drop)
}

/// Adds or removes the pin, the ref or the attachment that prevents an object from expiring.
async fn set_kept(node: &Node, objects: &LargeObjects, number: usize, is_kept: bool) -> Result<(), Failure> {
    let id = id_of(number);
    match number % 4 {
        0 | 1 => Ok(objects.pin(id, is_kept).await.map(drop)?),
        2 => {
            let id = is_kept.then_some(id);
            Ok(objects.set_ref(format!("object-{number}"), id, ExpectedRef::Any).await?)
        }
        _ => {
            let gallery = node.tenant(tenants_of(number)[0]).actor::<Gallery>(GALLERY);
            let id = id.to_string();
            let changed = if is_kept { gallery.keep(id).await } else { gallery.release(id).await };
            changed.map_err(|error| Failure::new(error.code(), error.to_string()))
        }
    }
}

/// Removes the pin, the ref or the attachment that prevents an object from expiring.
pub(crate) fn release_object(caller: &CallerNode<'_>, number: usize) {
    caller.history.lock().large_objects[number].is_released = true;
    caller.notes.note(&format!("object {number} is released"));
    let (objects, patience) = (objects_of(caller, tenants_of(number)[0]), patience(caller));
    let node = Arc::clone(caller.node);
    let released = Box::pin(async move { set_kept(&node, &objects, number, false).await });
    caller.environment.spawn.spawn(Box::pin(async move { drop(select(released, patience).await) }));
}

/// Reads an object during the faults, and records the answer. Failed reads are not recorded, because any read may fail
/// during the faults. But no fault allows a node to deny an object that was kept before the read began.
fn read(caller: &CallerNode<'_>, number: usize, is_foreign: bool) {
    let tenant = tenants_of(number)[usize::from(is_foreign)];
    let (history, notes, through) = (Arc::clone(caller.history), caller.notes.clone(), caller.through);
    let is_kept = history.lock().large_objects[number].kept_since.is_some();
    let (content, patience) =
        (Box::pin(read_large_object(objects_of(caller, tenant), number)), patience(caller));
    caller.environment.spawn.spawn(Box::pin(async move {
        if let Either::Left((answer, _)) = select(content, patience).await
            && !matches!(answer, ObjectAnswer::Failed(_))
            && (is_kept || answer != ObjectAnswer::Missing)
        {
            let at = notes.note(&format!("object {number} is read by {tenant}: {answer:?}"));
            history.lock().large_objects[number].reads.push(ObjectRead { at, through, tenant, answer });
        }
    }));
}

/// Reads a whole object, and compares it with the content that was stored.
pub(crate) async fn read_large_object(objects: LargeObjects, number: usize) -> ObjectAnswer {
    let content = content(number);
    match download(&objects, id_of(number), None).await {
        Ok(found) if found == content => ObjectAnswer::Right,
        Ok(found) => ObjectAnswer::Wrong(found.len()),
        Err(LargeObjectError::Missing { .. }) => ObjectAnswer::Missing,
        Err(error) => ObjectAnswer::Failed(error.to_string()),
    }
}

async fn download(
    objects: &LargeObjects,
    id: ObjectId,
    range: Option<Range<u64>>,
) -> Result<Vec<u8>, LargeObjectError> {
    let (mut download, mut found) = (objects.open(id).await?, Vec::new());
    if let Some(range) = range {
        download.select(range)?;
        // This cancels the first read if it must wait. The download must not skip its bytes.
        found.extend(download.read().now_or_never().transpose()?.flatten().unwrap_or_default());
    }
    while let Some(part) = download.read().await? {
        found.extend(part);
    }
    Ok(found)
}

/// Reads a range that begins and ends near the boundary of a piece, or of the object. Returns a description if the
/// bytes are wrong. A failed read is allowed.
pub(crate) async fn read_range(objects: &LargeObjects, number: usize, rng: &mut Rng) -> Option<String> {
    let content = content(number);
    let mut near =
        || ([0, LEAF_BYTES, content.len()][rng.below(3) as usize] + rng.below(7) as usize).saturating_sub(3);
    let (one, other) = (near(), near());
    let range = one.min(other)..one.max(other);
    let found = download(objects, id_of(number), Some(range.start as u64..range.end as u64)).await.ok()?;
    let expected = &content[range.start.min(content.len())..range.end.min(content.len())];
    (found != expected)
        .then(|| format!("the range {range:?} of object {number} has {} wrong bytes", found.len()))
}
