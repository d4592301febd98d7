//! The large objects of actors: they stay as long as a committed state contains them, and not much longer.

use std::time::Duration;

use gritmesh_actor::{AttachmentError, CallError, Context, actor, handlers};
use gritmesh_core::{CATALOG_ID, Catalog, NodeOptions};
use gritmesh_runtime::FailureCode;
use serde::{Deserialize, Serialize};

use super::bounds::{choices, finish};
use super::object_cluster::{Content, ObjectCluster, drawn_options, keep_for};
use crate::cluster::Sim;

/// How long an object stays that nobody needs.
const KEPT: Duration = Duration::from_secs(6);

/// Keeps pictures.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Album {
    painted: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Album {
    /// Stores a picture, and then sleeps for `seconds`, which delays the step.
    async fn paint(
        &mut self,
        name: String,
        bytes: Vec<u8>,
        seconds: u64,
        ctx: &mut Context<'_>,
    ) -> Result<u64, AttachmentError> {
        let mut picture = ctx.objects().create(&name).await?;
        for part in bytes.chunks(50) {
            picture.write(part).await?;
        }
        let length = picture.finish().await?.bytes;
        ctx.sleep(Duration::from_secs(seconds)).await;
        self.painted += 1;
        Ok(length)
    }

    /// Attaches a picture, and then refuses.
    async fn spoil(&mut self, id: String, ctx: &mut Context<'_>) -> Result<(), AttachmentError> {
        ctx.objects().attach("spoilt", &id).await?;
        Err(AttachmentError::TooMany)
    }

    async fn paste(
        &mut self,
        name: String,
        id: String,
        ctx: &mut Context<'_>,
    ) -> Result<u64, AttachmentError> {
        Ok(ctx.objects().attach(&name, &id).await?.bytes)
    }

    /// Calls one album after the other. The first one that may not call any further attaches a picture.
    async fn descend(
        &mut self,
        depth: u64,
        id: String,
        ctx: &mut Context<'_>,
    ) -> Result<u64, AttachmentError> {
        let next = ctx.actor::<Self>(&format!("deep{depth}"));
        match next.descend(depth + 1, id.clone()).await {
            Ok(bytes) => Ok(bytes),
            Err(CallError::Failed(error)) => Err(error),
            Err(_) => Ok(ctx.objects().attach("deep", &id).await?.bytes),
        }
    }

    async fn tear_out(&mut self, name: String, ctx: &mut Context<'_>) -> Result<bool, AttachmentError> {
        ctx.objects().remove(&name)
    }

    async fn burn(&mut self, ctx: &mut Context<'_>) {
        ctx.delete_self();
    }

    #[query]
    async fn look(
        &self,
        name: String,
        from: u64,
        to: u64,
        ctx: &mut Context<'_>,
    ) -> Result<Vec<u8>, AttachmentError> {
        ctx.objects().read(&name, from..to).await
    }
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = drawn_options(&mut rng, 1);
    keep_for(&mut options, KEPT);
    options.limits.objects.transfers = 1 + rng.below(5) as usize;
    options.limits.exchange.offer_time = Duration::from_secs(1);
    options.call_timeout = Duration::from_secs(2);
    let sim = Sim::new(seed).register::<Album>().large_objects().node_options(options.clone()).start();
    let mut bench = ObjectCluster::new(sim, rng, options);
    bench.calm_down();
    let (first, shared) = (bench.leaves(0), stored(&mut bench));
    permits_of_handlers(&mut bench, &first);
    for id in ["a", "b"] {
        let album = album(&mut bench, id);
        let pasted = bench.wait(async { album.paste("shared".to_owned(), shared.id.to_string()).await });
        assert_eq!(pasted, Ok(shared.stored().bytes));
    }
    if bench.rng.chance(0.7) {
        // The objects are old, so every node begins a review while the catalog cannot answer.
        bench.sim.partition(&[&[0], &[1], &[2]]);
        bench.sim.advance(KEPT + Duration::from_secs(6));
        bench.sim.heal();
        bench.calm_down();
    }
    let slow = failed_and_slow_handlers(&mut bench, &shared);
    for (id, name, content) in [("a", "first", &first), ("b", "shared", &shared), ("slow", "slow", &slow)] {
        check_picture(&mut bench, id, name, content);
    }
    let last = removals(&mut bench, &first, &shared, &slow);
    if bench.rng.chance(0.4) {
        crash_before_the_step(&mut bench);
    }
    reads_without_permits(&mut bench, &last);
    finish(&bench.sim)?;
    read_during_drain(seed)
}

fn album(bench: &mut ObjectCluster, id: &str) -> AlbumRef {
    let node = bench.shuffled_nodes()[0];
    bench.sim.node(node).expect("the node runs").tenant(&bench.tenant).actor::<Album>(id)
}

fn stored(bench: &mut ObjectCluster) -> Content {
    let (content, objects) = (bench.leaves(0), bench.anywhere());
    bench.put(&objects, &content);
    content
}

fn code_of<T>(outcome: Result<T, CallError<AttachmentError>>) -> Option<FailureCode> {
    match outcome {
        Err(CallError::Failed(AttachmentError::Failed { code, .. })) => Some(code),
        _ => None,
    }
}

fn check_picture(bench: &mut ObjectCluster, id: &str, name: &str, content: &Content) {
    let (album, from) = (album(bench, id), bench.below(8));
    let to = from + bench.below(9);
    let seen = bench.wait(async { album.look(name.to_owned(), from as u64, to as u64).await });
    assert_eq!(seen, Ok(content.bytes[from..to].to_vec()), "a range of the picture {name} of the album {id}");
}

/// Handlers get only half of the permits for their uploads.
fn permits_of_handlers(bench: &mut ObjectCluster, content: &Content) {
    let (album, half) = (album(bench, "a"), bench.options.limits.objects.transfers.div_ceil(2));
    // There is one shard, so the node of the catalog also runs the album.
    let objects = bench.objects(bench.catalog_node());
    let mut held: Vec<_> = (0..half).map(|_| objects.upload().expect("a permit is free")).collect();
    let painted = bench.wait(async { album.paint("first".to_owned(), content.bytes.clone(), 0).await });
    assert_eq!(code_of(painted), Some(FailureCode::Overloaded), "an upload of a handler after {half} others");
    held.pop();
    let painted = bench.wait(async { album.paint("first".to_owned(), content.bytes.clone(), 0).await });
    assert_eq!(painted, Ok(content.stored().bytes), "an upload of a handler after {} others", held.len());
    for id in ["no id".to_owned(), bench.leaves(0).id.to_string()] {
        let pasted = bench.wait(async { album.paste("none".to_owned(), id).await });
        assert_eq!(code_of(pasted), Some(FailureCode::NotFound), "an attachment of no object");
    }
}

/// Waits until no disk has these objects, but at most `limit`.
fn await_expiry(bench: &mut ObjectCluster, what: &str, contents: &[&Content], limit: Duration) {
    let until = bench.sim.now() + limit;
    while contents.iter().any(|content| !bench.holders(content.id).is_empty()) {
        assert!(bench.sim.now() < until, "{what} has not expired within {limit:?}");
        bench.sim.advance(Duration::from_millis(500));
    }
}

/// Reviews remove the attachments of failed handlers, although an actor does not answer. Returns that actor's picture.
fn failed_and_slow_handlers(bench: &mut ObjectCluster, shared: &Content) -> Content {
    let (slow, seconds) = (bench.leaves(0), 6 * KEPT.as_secs());
    album(bench, "slow").paint("slow".to_owned(), slow.bytes.clone(), seconds).send().expect("it is sent");
    let ends = bench.sim.now() + Duration::from_secs(seconds);
    bench.sim.advance(Duration::from_millis(200));
    let spoilt = [(); 3].map(|()| stored(bench));
    let [one, two, three] = &spoilt;
    let mut attempts = [("a", one), ("c", two), ("z", three), ("z", one), ("c", shared)];
    bench.rng.shuffle(&mut attempts);
    let begun = bench.sim.now();
    for (id, content) in attempts {
        let album = album(bench, id);
        let refused = bench.wait(async { album.spoil(content.id.to_string()).await });
        assert_eq!(refused, Err(CallError::Failed(AttachmentError::TooMany)));
    }
    bench.sim.advance(KEPT - Duration::from_secs(2));
    let objects = bench.anywhere();
    let attached = [one, two, three].map(|it| bench.entry(&objects, it.id).map(|entry| entry.attachments));
    let are_young = bench.sim.now() < begun + KEPT * 5 / 6;
    assert!(
        !are_young || attached == [2, 1, 1].map(Some),
        "a review removes young attachments: {attached:?}"
    );
    await_expiry(bench, "the object of a failed handler", &[one, two, three], 5 * KEPT);
    let rest = ends.max(bench.sim.now()) - bench.sim.now();
    bench.sim.advance(rest + Duration::from_secs(1));
    slow
}

/// Returns the last picture, which the album `b` has under the name `shared`.
fn removals(bench: &mut ObjectCluster, first: &Content, shared: &Content, slow: &Content) -> Content {
    let (objects, [a, b, late]) = (bench.anywhere(), ["a", "b", "slow"].map(|id| album(bench, id)));
    assert_eq!(bench.entry(&objects, shared.id).map(|entry| entry.attachments), Some(2), "of two albums");
    let catalog =
        bench.sim.node(0).expect("the node runs").tenant(&bench.tenant).actor::<Catalog>(CATALOG_ID);
    let before_ms = objects.new_upload().begun().0;
    let unconfirmed = bench.wait(async { catalog.unconfirmed(String::new(), before_ms, 9).await });
    let unconfirmed = unconfirmed.expect("the catalog answers");
    assert!(unconfirmed.len() <= 1, "reviews do not confirm old attachments: {unconfirmed:?}");
    assert_eq!(bench.wait(async { a.burn().await }), Ok(()));
    assert_eq!(bench.wait(async { late.tear_out("slow".to_owned()).await }), Ok(true));
    bench.sim.advance(KEPT - Duration::from_secs(2));
    bench.check_read("an object that has just lost its attachment", &objects, first);
    await_expiry(bench, "the object of a deleted actor, or a removed one", &[first, slow], 3 * KEPT);
    check_picture(bench, "b", "shared", shared);
    // A picture replaces the one with the same name.
    let next = bench.leaves(0);
    let painted = bench.wait(async { b.paint("shared".to_owned(), next.bytes.clone(), 0).await });
    assert_eq!(painted, Ok(next.stored().bytes));
    await_expiry(bench, "a replaced object", &[shared], 3 * KEPT);
    check_picture(bench, "b", "shared", &next);
    next
}

/// The node of an actor crashes between an attachment and its step.
fn crash_before_the_step(bench: &mut ObjectCluster) {
    let (content, host) = (bench.leaves(0), bench.catalog_node());
    let album = bench.sim.node(host).expect("the node runs").tenant(&bench.tenant).actor::<Album>("crashed");
    album.paint("lost".to_owned(), content.bytes.clone(), 1_000).send().expect("it is sent");
    bench.await_copies(&content.parts);
    bench.sim.advance(Duration::from_millis(200));
    bench.sim.restart(host);
    bench.calm_down();
    await_expiry(bench, "the object of a handler whose node has crashed", &[&content], 5 * KEPT);
}

/// A handler can tell an object that it cannot read now from one that its actor does not have.
fn reads_without_permits(bench: &mut ObjectCluster, content: &Content) {
    let (album, mut held) = (album(bench, "b"), Vec::new());
    for node in 0..bench.sim.len() {
        let objects = bench.objects(node);
        held.extend((0..bench.options.limits.objects.transfers).filter_map(|_| objects.upload().ok()));
    }
    let seen = bench.wait(async { album.look("shared".to_owned(), 0, 1).await });
    assert_eq!(code_of(seen), Some(FailureCode::Overloaded), "a read of a handler while no permit is free");
    let seen = bench.wait(async { album.look("none".to_owned(), 0, 1).await });
    assert_eq!(seen, Err(CallError::Failed(AttachmentError::Missing { name: "none".to_owned() })));
    drop(held);
    check_picture(bench, "b", "shared", content);
}

/// Handlers have their objects as long as a draining node runs them. The only node keeps its actors.
fn read_during_drain(seed: u64) -> Result<(), String> {
    let options = NodeOptions { shards: 1, ..NodeOptions::default() };
    let sim =
        Sim::new(seed).nodes(1).register::<Album>().large_objects().node_options(options.clone()).start();
    let mut bench = ObjectCluster::new(sim, choices(seed), options);
    bench.calm_down();
    let album = album(&mut bench, "a");
    assert_eq!(bench.wait(async { album.paint("kept".to_owned(), vec![7; 20], 0).await }), Ok(20));
    let unknown = bench.leaves(0).id.to_string();
    let deepest = code_of(bench.wait(async { album.descend(0, unknown).await }));
    assert_eq!(deepest, Some(FailureCode::Overloaded), "a call to the catalog at the end of a full chain");
    let node = bench.sim.node(0).cloned().expect("the node runs");
    let drain = node.drain_node(node.info().node_id, true, Duration::from_secs(1));
    bench.wait(drain).expect("a forced drain is accepted");
    let seen = bench.wait(async { album.look("kept".to_owned(), 0, 2).await });
    assert!(!matches!(seen, Err(CallError::Failed(_))), "a handler on a draining node reads {seen:?}");
    finish(&bench.sim)
}
