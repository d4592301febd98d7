//! Rounds through all pieces of a node. A round sends pieces to the nodes that lack them, and deletes those
//! that nobody needs.
//!
//! **Problem.** A shard moves to other nodes, a node misses writes while it is down, or an upload is never
//! finished. Then some node has pieces that others lack, or that nobody needs.
//!
//! **Design.** A node goes through its claims, page by page. It asks the catalogs whether old uploads are
//! still needed, and removes the claims of those that are not. It offers all other pieces to their holders,
//! and sends the pieces that they lack. If this node is not a holder of a piece, it deletes the piece only
//! after all holders have confirmed that they have it. If the shard has too few replicas, only a node that drains
//! does so. A round begins when the holders of any shard change, when a node returns, when this node begins to
//! drain, and once an hour. A round can begin again at any time without a record of its progress, because pieces
//! that a holder has are not sent again.
//!
//! **Deliberately absent.** A comparison by hashes of ranges, which would save offers. Claims are small: a
//! round over a terabyte of pieces sends only about a gigabyte of claims.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures::channel::oneshot;
use futures::{StreamExt, stream};
use gritmesh_actor::Actor;
use gritmesh_runtime::{DiskError, NodeId, Token};
use gritmesh_store::exchange::{Answer, Claim, Holding, Piece, PieceOperation, PieceOutcome};

use super::expiry::UploadExpiry;
use super::places::{Places, can_hold, places};
use super::serving::read;
use crate::admin::yield_once;
use crate::disk_tables;
use crate::node::cluster_view::shards;
use crate::node::{Node, copies, counts};
use crate::objects::{Catalog, ClaimPage, Event, PieceCache, claim_page, claims_after, read_claim};
use crate::watcher::ObjectMark;

/// The state of the garbage collection in one round.
#[derive(Default)]
struct Garbage {
    expiry: UploadExpiry,
    /// Expired claims. They are deleted in large batches, because each deletion waits for the disk.
    claims: Vec<Claim>,
}

/// Starts the task that runs the rounds. It ends with the node.
pub(in crate::node) fn start(node: &Arc<Node>) {
    if node.hosting.actor_type(Catalog::TYPE).is_none() {
        return;
    }
    let (weak, limits) = (Arc::downgrade(node), node.options.limits.objects);
    let (clock, spawn) = (Arc::clone(&node.environment.clock), Arc::clone(&node.environment.spawn));
    node.environment.spawn.spawn(Box::pin(async move {
        let (mut seen, mut due, mut again) = (None, clock.now(), limits.round_again);
        let mut changed = due;
        loop {
            spawn.sleep_until(clock.now() + limits.check_every).await;
            let (holders, drains, is_awaited) = match weak.upgrade() {
                Some(node) => (
                    holders_of_all_shards(&node),
                    is_given_up(&node),
                    node.transfers.copies.confirmation.lock().take_awaited(),
                ),
                None => return,
            };
            let now = clock.now();
            if is_awaited {
                due = due.min(now + limits.round_again);
            }
            // The drain of a node without replicas changes no holders, but it waits for a round, too.
            if seen != Some((holders, drains)) {
                (changed, again) = (now, limits.round_again);
            } else if now < due {
                continue;
            }
            seen = Some((holders, drains));
            let is_settled = now >= changed + limits.settled_after;
            let is_complete = run(&weak, holders, is_settled).await;
            if let Some(node) = weak.upgrade() {
                // Nothing tells this node when a cached piece expires on its holders.
                *node.transfers.cache.lock() = PieceCache::new(limits.cache_bytes);
                node.transfers.copies.confirmation.lock().end_round(is_complete.then_some(holders));
            }
            due = clock.now()
                + match is_complete {
                    true if is_settled => limits.round_every,
                    true => limits.settled_after,
                    false => again,
                };
            // The pause grows, so that a lasting cause, such as a full disk, does not keep all nodes busy.
            again = if is_complete { limits.round_again } else { (again * 2).min(limits.round_every) };
        }
    }));
}

/// Whether this node has pieces on its disk. If no shard is left on the node, a round deletes the pieces as
/// soon as all their holders have them. A disk that cannot be read counts as a disk with pieces.
pub(in crate::node) fn has_pieces(node: &Node) -> bool {
    let range = claims_after(None);
    let found = node.environment.disk.scan(disk_tables::PIECE, &range.start..&range.end, 1);
    !found.is_ok_and(|rows| rows.is_empty())
}

/// Whether this node drains, and still has pieces that its rounds must hand over.
fn has_pieces_to_give_up(node: &Node) -> bool {
    is_given_up(node) && has_pieces(node)
}

/// Whether this node has pieces that no complete round has offered to their current holders. If so, the
/// next round begins soon.
pub(in crate::node) fn has_unconfirmed_pieces(node: &Node) -> bool {
    if !has_pieces(node) {
        return false;
    }
    let holders = holders_of_all_shards(node);
    !are_holders_up(node) || !node.transfers.copies.confirmation.lock().ask(holders)
}

/// Whether the holders of all shards can be reached.
fn are_holders_up(node: &Node) -> bool {
    let (routes, view) = (node.cluster.routes(), node.cluster.members());
    shards(&routes).iter().flat_map(|shard| &shard.replicas).all(|replica| can_hold(&view, *replica))
}

/// A hash of the nodes that hold each shard, and of the members that are up and can hold pieces.
fn holders_of_all_shards(node: &Node) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    for shard in shards(&node.cluster.routes()) {
        hasher.update(&shard.id.0.to_be_bytes());
        for replica in &shard.replicas {
            hasher.update(&replica.0);
        }
    }
    hasher.update(b"members");
    let view = node.cluster.members();
    for (id, member) in view.active().filter(|(id, _)| can_hold(&view, **id)) {
        hasher.update(&id.0);
        // A node that restarts may have missed pieces, even if it was up at the last check and is up now.
        hasher.update(&member.info.incarnation.0.to_be_bytes());
    }
    hasher.finalize()
}

/// Runs one round. Returns whether it has reached its goal: all holders that can be reached have all pieces of
/// this node, and a drained node has no pieces left.
async fn run(weak: &Weak<Node>, holders: blake3::Hash, is_settled: bool) -> bool {
    let (mut last, mut is_complete, mut garbage) = (None, true, Garbage::default());
    let mut working_since = None;
    loop {
        let Some(node) = weak.upgrade() else { return false };
        let begun = *working_since.get_or_insert_with(|| node.environment.clock.now());
        if last.is_none() {
            node.transfers.copies.round.lock().begin();
        }
        let page = run_page(&node, last.take(), holders, is_settled, &mut garbage).await;
        match page {
            // An upload that began before a drain may still store pieces here, at keys that this round has
            // already passed. So a drained node needs further rounds until it has no pieces.
            Ok(Page { last: None, is_complete: is_end_complete }) => {
                node.transfers.copies.round.lock().passed(Token(u64::MAX));
                return is_complete && is_end_complete && !has_pieces_to_give_up(&node);
            }
            Ok(page) => {
                last = page.last;
                is_complete &= page.is_complete;
                if let Some(claim) = last.as_deref().and_then(read_claim) {
                    node.transfers.copies.round.lock().passed(claim.piece.token());
                }
            }
            Err(error) => {
                tracing::warn!(%error, "the pieces of large objects on this node cannot be listed");
                release(&node, garbage.claims).await;
                return false;
            }
        }
        let (now, pause) = (node.environment.clock.now(), node.options.limits.objects.round_pause);
        // Most pages take less than a millisecond, and no timer is that short. So the round pauses only after it has
        // worked for as long as a pause lasts.
        if now - begun < pause {
            drop(node);
            yield_once().await;
            continue;
        }
        let paused = node.environment.spawn.sleep_until(now + pause);
        drop(node);
        paused.await;
        working_since = None;
    }
}

/// Whether the node may be removed permanently, because an operator drains it. A node that only stops keeps its
/// pieces, because it usually returns.
fn is_given_up(node: &Node) -> bool {
    node.lifecycle.is_draining() && !node.lifecycle.is_stop_announced()
}

/// The result of a round for one page of claims.
struct Page {
    /// The key of the last claim on the page, after which the next page begins. `None` if the page is empty.
    last: Option<Vec<u8>>,
    /// Whether the holders are those from the start of the round, and all that can be reached have the pieces.
    is_complete: bool,
}

/// Handles the next claims after a key. `holders` is the hash of all holders at the start of the round, and
/// `is_settled` says whether they had been the same for long enough.
async fn run_page(
    node: &Node,
    after: Option<Vec<u8>>,
    holders: blake3::Hash,
    is_settled: bool,
    garbage: &mut Garbage,
) -> Result<Page, DiskError> {
    let limits = &node.options.limits.objects;
    let ClaimPage { mut keys, has_skipped } =
        claim_page(&*node.environment.disk, after.as_deref(), limits.offered)?;
    let claims: Vec<Claim> = keys.iter().filter_map(|key| read_claim(key)).collect();
    let last = keys.pop();
    let (gone, kept) = garbage.expiry.partition(node, claims).await;
    if !gone.is_empty() {
        counts::reach_object(node, ObjectMark::ExpiresClaim);
    }
    garbage.claims.extend(gone);
    if garbage.claims.len() >= limits.offered || last.is_none() {
        release(node, std::mem::take(&mut garbage.claims)).await;
    }
    let mut groups: BTreeMap<Places, Vec<Claim>> = BTreeMap::new();
    for claim in kept {
        groups.entry(places(node, &claim.piece)).or_default().push(claim);
    }
    if node.options.sabotage.offers_nothing() {
        groups.clear();
    }
    // The holders may change back before the round ends. Then only this check notices, and causes another round.
    let is_unchanged = holders_of_all_shards(node) == holders;
    // A round can be long. Just after a change of the holders, two nodes may each rely on the other's copy.
    let may_delete = (is_settled && is_unchanged) || is_given_up(node);
    // If the page has skipped unreadable claims, their pieces are not offered, so the round is incomplete.
    let mut is_complete = is_unchanged && !has_skipped;
    for (places, claims) in groups {
        is_complete &= spread(node, &places, claims.into(), may_delete).await;
    }
    Ok(Page { last, is_complete })
}

/// Offers pieces to their holders, and sends the pieces that they lack. Returns whether all holders that can
/// be reached now have all pieces. The other holders get them in the round that begins when they return. If
/// this node is not a holder and `may_delete` is true, it deletes the surplus pieces that all holders have.
async fn spread(node: &Node, places: &Places, claims: Arc<[Claim]>, may_delete: bool) -> bool {
    let me = node.info.node_id;
    let others: Vec<NodeId> = places.holders.iter().copied().filter(|holder| *holder != me).collect();
    let offer = PieceOperation::Offer { claims: Arc::clone(&claims), to: others.clone() };
    let Ok(PieceOutcome::Offered(answers)) = node.machines.begin_operation(offer).await else { return false };
    // For each claim, the number of other holders that have the piece.
    let mut copies = vec![0; claims.len()];
    // For each copy that a holder lacks, the positions of the claims on its piece.
    let mut lacking: BTreeMap<(Piece, NodeId), Vec<usize>> = BTreeMap::new();
    for (holder, holdings) in answers {
        for (at, holding) in holdings.into_iter().enumerate() {
            match holding {
                Holding::Has => copies[at] += 1,
                Holding::Lacks => lacking.entry((claims[at].piece.clone(), holder)).or_default().push(at),
                Holding::Expects => {}
            }
        }
    }
    node.transfers.copies.round.lock().lacks(lacking.len());
    let offered = &*claims;
    let sends = lacking.into_iter().map(|((_, to), positions)| copy(node, offered, positions, to));
    let mut sends = stream::iter(sends).buffer_unordered(node.options.limits.objects.window.max(1));
    while let Some(stored) = sends.next().await {
        for at in stored {
            copies[at] += 1;
        }
    }
    let are_reached = places.all > 0 && places.holders.len() == places.all;
    // A shard with too few replicas needs the copies here, for example while this node catches up after an absence.
    let is_surplus = places.all >= node.options.sharding.replication || is_given_up(node);
    let is_everywhere = |at: usize| copies[at] == others.len();
    if may_delete && are_reached && is_surplus && !places.holders.contains(&me) {
        // If the shard has returned to this node meanwhile, keep its pieces. Other nodes may have deleted their copies,
        // because they rely on the copies here.
        let gone =
            (0..claims.len()).filter(|at| is_everywhere(*at) && is_still_at(node, places, &claims[*at]));
        release(node, gone.map(|at| claims[at].clone()).collect()).await;
    }
    (0..claims.len()).all(is_everywhere)
}

fn is_still_at(node: &Node, known: &Places, claim: &Claim) -> bool {
    places(node, &claim.piece) == *known
}

/// Copies a piece and its claims to a holder. `positions` selects these claims from `offered`. Returns the positions of
/// those that the holder now has on disk.
async fn copy(node: &Node, offered: &[Claim], mut positions: Vec<usize>, to: NodeId) -> Vec<usize> {
    let Some(sent) = positions.pop() else { return Vec::new() };
    if !send(node, &offered[sent], to).await {
        return Vec::new();
    }
    let mut stored = vec![sent];
    if !positions.is_empty() {
        // The holder has the piece now, so an offer is enough to store the other claims.
        let claims = positions.iter().map(|at| offered[*at].clone()).collect();
        let outcome = node.machines.begin_operation(PieceOperation::Offer { claims, to: vec![to] }).await;
        if let Ok(PieceOutcome::Offered(answers)) = outcome {
            let holdings = positions.into_iter().zip(answers.into_values().flatten());
            stored.extend(holdings.filter(|(_, holding)| *holding == Holding::Has).map(|(at, _)| at));
        }
    }
    stored
}

/// Waits for the copy rate limit, and sends a piece to a holder that lacks it. Returns whether the holder now has the
/// piece on disk.
async fn send(node: &Node, claim: &Claim, to: NodeId) -> bool {
    let Answer::Found { bytes, .. } = read(node, &claim.piece) else { return false };
    let size = bytes.len();
    copies::wait_to_send(node, size, copies::Urgency::Low).await;
    let write = PieceOperation::Write { claim: claim.clone(), bytes, to: vec![to], quorum: 1 };
    let is_sent = node.machines.begin_operation(write).await == Ok(PieceOutcome::Written);
    if is_sent {
        node.metrics.copied_pieces.inc();
        node.transfers.copies.round.lock().sent(size);
    }
    is_sent
}

async fn release(node: &Node, claims: Vec<Claim>) {
    if claims.is_empty() {
        return;
    }
    let (done, deleted) = oneshot::channel();
    node.machines.tell_objects(Event::Release { claims, done });
    node.metrics.deleted_pieces.inc_by(deleted.await.unwrap_or(0) as u64);
}
