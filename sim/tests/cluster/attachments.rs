//! Large objects that belong to actors. They exist as long as a committed state contains them, and not much longer.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use gritmesh_actor::{
    Actor, AttachmentError, CallError, Context, LargeBlob, Map, StateError, actor, handlers,
};
use gritmesh_core::NodeOptions;
use gritmesh_runtime::FailureCode;
use gritmesh_sim::Sim;
use serde::{Deserialize, Serialize};

use super::objects::{Cluster, PIECES, content};

/// How long the nodes keep an object that nobody needs.
const KEPT: Duration = Duration::from_secs(60);

/// Keeps pictures, each of several pieces.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Album {
    pasted: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Album {
    /// Stores a picture, and then sleeps for `seconds`, which delays the step.
    async fn paint(
        &mut self,
        name: String,
        number: u8,
        seconds: u64,
        ctx: &mut Context<'_>,
    ) -> Result<u64, AttachmentError> {
        let mut picture = ctx.objects().create(&name).await?;
        for part in content(number).chunks(100_000) {
            picture.write(part).await?;
        }
        let bytes = picture.finish().await?.bytes;
        ctx.sleep(Duration::from_secs(seconds)).await;
        self.pasted += 1;
        Ok(bytes)
    }

    /// Stores a picture, and then refuses.
    async fn spoil(&mut self, number: u8, ctx: &mut Context<'_>) -> Result<(), AttachmentError> {
        self.paint("spoilt".to_owned(), number, 0, ctx).await?;
        Err(AttachmentError::TooMany)
    }

    async fn paste(&mut self, id: String, ctx: &mut Context<'_>) -> Result<u64, AttachmentError> {
        Ok(ctx.objects().attach("photo", &id).await?.bytes)
    }

    /// Attaches an object under the names `first..end`, one after the other.
    async fn paste_many(
        &mut self,
        id: String,
        first: u64,
        end: u64,
        ctx: &mut Context<'_>,
    ) -> Result<(), AttachmentError> {
        for number in first..end {
            let name = number.to_string();
            ctx.objects().attach(&name, &id).await?;
        }
        Ok(())
    }

    /// Attaches an object under two names at the same time. Returns the errors.
    async fn paste_twice(&mut self, id: String, ctx: &mut Context<'_>) -> Vec<AttachmentError> {
        let objects = ctx.objects();
        let (left, right) = join(objects.attach("left", &id), objects.attach("right", &id)).await;
        left.err().into_iter().chain(right.err()).collect()
    }

    async fn tear_out(&mut self, name: String, ctx: &mut Context<'_>) -> Result<bool, AttachmentError> {
        ctx.objects().remove(&name)
    }

    async fn burn(&mut self, ctx: &mut Context<'_>) {
        ctx.delete_self();
    }

    /// Reads a whole picture, and says whether it is the expected one.
    #[query]
    async fn shows(&self, name: String, number: u8, ctx: &mut Context<'_>) -> Result<bool, AttachmentError> {
        let (mut picture, mut seen) = (ctx.objects().open(&name, 0..u64::MAX).await?, Vec::new());
        while let Some(part) = picture.read().await? {
            seen.extend(part);
        }
        Ok(seen == content(number))
    }
}

/// Keeps pictures in its state, without names.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Scrapbook {
    cover: LargeBlob,
    pages: Map<u64, Page>,
}

#[derive(Serialize, Deserialize)]
struct Page {
    caption: String,
    pictures: Vec<LargeBlob>,
}

#[handlers(crate = gritmesh_actor)]
impl Scrapbook {
    async fn draw(&mut self, number: u8, ctx: &mut Context<'_>) -> Result<u64, AttachmentError> {
        let mut picture = ctx.objects().create_blob().await?;
        for part in content(number).chunks(100_000) {
            picture.write(part).await?;
        }
        self.cover = picture.finish().await?;
        Ok(self.cover.len())
    }

    /// Moves the picture on the cover to a page.
    async fn paste(&mut self, page: u64) -> Result<(), StateError> {
        let pictures = vec![std::mem::take(&mut self.cover)];
        self.pages.insert(&page, &Page { caption: format!("page {page}"), pictures })
    }

    async fn copy(&mut self, from: u64, to: u64) -> Result<bool, StateError> {
        let Some(page) = self.pages.get(&from)? else { return Ok(false) };
        self.pages.insert(&to, &page)?;
        Ok(true)
    }

    async fn tear_out(&mut self, page: u64) -> Result<bool, StateError> {
        Ok(self.pages.remove(&page)?.is_some())
    }

    /// Whether a page shows the expected picture.
    #[query]
    async fn shows(&self, page: u64, number: u8, ctx: &mut Context<'_>) -> Result<bool, AttachmentError> {
        let Ok(Some(page)) = self.pages.get(&page) else { return Ok(false) };
        let seen = ctx.objects().read_blob(&page.pictures[0], 0..u64::MAX).await?;
        Ok(seen == content(number))
    }
}

fn start(seed: u64) -> Cluster {
    start_with(seed, NodeOptions::default())
}

fn start_with(seed: u64, options: NodeOptions) -> Cluster {
    start_of::<Album>(seed, options)
}

fn start_of<A: Actor>(seed: u64, mut options: NodeOptions) -> Cluster {
    let limits = &mut options.limits.objects;
    (limits.kept, limits.upload_time) = (KEPT, KEPT / 2);
    (limits.round_every, limits.settled_after) = (Duration::from_secs(10), Duration::from_secs(5));
    let mut cluster = Cluster(Sim::new(seed).register::<A>().large_objects().node_options(options).start());
    // The shards first move to their final nodes. During a move, the step of a slow handler may be refused.
    cluster.0.advance(Duration::from_secs(120));
    cluster
}

fn album(cluster: &Cluster, node: u16, id: &str) -> AlbumRef {
    cluster.0.node(node).expect("the node runs").actor::<Album>(id)
}

/// The node that leads the shard of an album.
fn leader(cluster: &Cluster, id: &str) -> u16 {
    let address = format!("album/{id}").parse().unwrap();
    let place = cluster.0.running().find_map(|(_, node)| node.locate(&address)).unwrap();
    place.name[1..].parse().unwrap()
}

#[test]
fn an_object_stays_while_the_state_of_an_actor_contains_it() {
    let mut cluster = start(21);
    let first = album(&cluster, 0, "a");
    assert_eq!(cluster.0.block_on(async { first.paint("sea".into(), 1, 0).await }).unwrap(), Ok(400_000));
    assert!(cluster.0.block_on(async { first.spoil(2).await }).unwrap().is_err());
    cluster.settles(2 * PIECES);

    // The leader of the actor is down while the nodes collect what nobody needs.
    let leader = leader(&cluster, "a");
    cluster.0.crash(leader);
    cluster.0.advance(3 * KEPT);
    cluster.0.restart(leader);
    assert!(cluster.0.run_until(Duration::from_secs(60), Sim::is_ready));
    cluster.settles(PIECES);
    for node in 0..3 {
        let album = album(&cluster, node, "a");
        let shows = cluster.0.block_on(async { album.shows("sea".into(), 1).await });
        assert_eq!(shows.unwrap(), Ok(true), "through node {node}");
    }

    let album = album(&cluster, leader, "a");
    assert_eq!(cluster.0.block_on(async { album.tear_out("sea".into()).await }).unwrap(), Ok(true));
    cluster.settles(0);
}

#[test]
fn a_blob_stays_while_any_part_of_the_state_contains_it() {
    let mut cluster = start_of::<Scrapbook>(26, NodeOptions::default());
    let book = cluster.0.actor::<Scrapbook>("a");
    assert_eq!(cluster.0.block_on(async { book.draw(1).await }).unwrap(), Ok(400_000));
    assert_eq!(cluster.0.block_on(async { book.paste(7).await }).unwrap(), Ok(()));
    assert_eq!(cluster.0.block_on(async { book.draw(2).await }).unwrap(), Ok(400_000));
    assert_eq!(cluster.0.block_on(async { book.copy(7, 8).await }).unwrap(), Ok(true));
    assert_eq!(cluster.0.block_on(async { book.tear_out(7).await }).unwrap(), Ok(true));
    cluster.0.advance(3 * KEPT);
    cluster.settles(2 * PIECES);
    assert_eq!(cluster.0.block_on(async { book.shows(8, 1).await }).unwrap(), Ok(true));

    // The picture on the cover is replaced. The other picture disappears when the last page with it is torn out.
    assert_eq!(cluster.0.block_on(async { book.draw(3).await }).unwrap(), Ok(400_000));
    assert_eq!(cluster.0.block_on(async { book.tear_out(8).await }).unwrap(), Ok(true));
    cluster.settles(PIECES);
    let node = Arc::clone(cluster.0.node(1).unwrap());
    assert_eq!(cluster.0.block_on(async { node.delete(book.address()).await }).unwrap(), Ok(()));
    cluster.settles(0);
}

#[test]
fn a_handler_may_take_longer_than_nodes_keep_an_unused_object() {
    let mut cluster = start(22);
    album(&cluster, 0, "a").paint("sea".into(), 1, 2 * KEPT.as_secs()).send().unwrap();
    cluster.0.advance(4 * KEPT);
    let album = album(&cluster, 1, "a");
    let shows = cluster.0.block_on(async { album.shows("sea".into(), 1).await });
    assert_eq!(shows.unwrap(), Ok(true));
}

#[test]
fn an_object_expires_if_its_node_crashes_before_the_step() {
    let mut cluster = start(23);
    album(&cluster, 0, "a").paint("sea".into(), 1, 1_000).send().unwrap();
    cluster.settles(PIECES);
    let leader = leader(&cluster, "a");
    cluster.0.restart(leader);
    assert!(cluster.0.run_until(Duration::from_secs(60), Sim::is_ready));
    cluster.settles(0);
}

#[test]
fn an_object_of_two_actors_stays_until_both_are_deleted() {
    let mut cluster = start(24);
    let id = cluster.store(0, 1).to_string();
    let [first, second] = ["a", "b"].map(|id| album(&cluster, 0, id));
    for album in [&first, &second] {
        assert_eq!(cluster.0.block_on(async { album.paste(id.clone()).await }).unwrap(), Ok(400_000));
    }
    assert_eq!(cluster.0.block_on(async { first.burn().await }).unwrap(), Ok(()));
    cluster.0.advance(3 * KEPT);
    let shows = cluster.0.block_on(async { second.shows("photo".into(), 1).await });
    assert_eq!(shows.unwrap(), Ok(true));
    let node = Arc::clone(cluster.0.node(1).unwrap());
    assert_eq!(cluster.0.block_on(async { node.delete(second.address()).await }).unwrap(), Ok(()));
    cluster.settles(0);
}

/// An actor lists at most 1,000 attachments. The catalog would release any further one, although the state contains it.
#[test]
fn objects_that_are_attached_at_once_do_not_exceed_the_limit_of_an_actor() {
    let mut cluster = start(27);
    let id = cluster.store(0, 1).to_string();
    let album = album(&cluster, 0, "a");
    for first in (0..999).step_by(27) {
        let pasted = cluster.0.block_on(async { album.paste_many(id.clone(), first, first + 27).await });
        assert_eq!(pasted.unwrap(), Ok(()));
    }
    let errors = cluster.0.block_on(async { album.paste_twice(id.clone()).await });
    assert_eq!(errors.unwrap(), Ok(vec![AttachmentError::TooMany]));
    assert_eq!(cluster.0.block_on(async { album.burn().await }).unwrap(), Ok(()));
    cluster.settles(0);
}

#[test]
fn handlers_store_no_more_than_the_limit_of_their_tenant() {
    let options = NodeOptions { tenant_objects_bytes: Some(500_000), ..NodeOptions::default() };
    let mut cluster = start_with(25, options);
    let album = album(&cluster, 0, "a");
    assert_eq!(cluster.0.block_on(async { album.paint("sea".into(), 1, 0).await }).unwrap(), Ok(400_000));
    let refused = cluster.0.block_on(async { album.paint("sky".into(), 2, 0).await }).unwrap();
    let Err(CallError::Failed(AttachmentError::Failed { code, detail })) = refused else {
        panic!("{refused:?}")
    };
    assert_eq!(code, FailureCode::TooLarge, "{detail}");
    let shows = cluster.0.block_on(async { album.shows("sea".into(), 1).await });
    assert_eq!(shows.unwrap(), Ok(true), "the earlier picture stays");
}
