//! The large objects that belong to actors.
//!
//! **Problem.** An object must exist as long as the newest committed state of an actor contains it. But the tenant's
//! catalog, which decides how long an object stays, is another actor, and no step changes two actors.
//!
//! **Design.** The catalog learns of an attachment before any step can contain it. The step that removes the
//! attachment sends the catalog a message. Until then, the object stays:
//!
//! ```text
//!   handler ─► catalog: attach ─► step with the attachment ─► … ─► step without it ─► message ─► catalog: detach
//!                     │                    └─ refused, or never made
//!                     └─ a day later, a node asks the actor: has it the attachment? ── no ──────► catalog: detach
//! ```
//!
//! The actor answers that question between two turns, when all its steps are committed. So a "no" is final: the turn
//! that made the attachment has ended and cannot add a step. While the actor does not answer, the object stays.
//!
//! **Deliberately absent.** A time limit for the step that contains an attachment. So neither a long outage nor a wrong
//! clock can remove an object that a state contains.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use gritmesh_actor::{
    ATTACHMENTS, Actor, Attachment, Caller, Chain, ObjectAccess, ObjectDownload, ObjectUpload, Outgoing,
    codec,
};
use gritmesh_runtime::{ActorAddress, Failure, Instant};
use gritmesh_store::ObjectId;

use super::download::Download;
use super::of_tenant::{LargeObjects, refused_by_catalog};
use super::upload::Upload;
use crate::node::{DynamicCall, Node, calls};
use crate::objects::{CATALOG_ID, Catalog, LargeObjectError};

/// The method of the catalog that removes attachments.
const DETACH: &str = "detach";

/// The number of attachments that one step of the catalog changes. In a large catalog, each rewrites several nodes of
/// three maps, and all these nodes must fit into the step's pack.
const KEYS_AT_ONCE: usize = 8;

/// The large objects of an actor's tenant, for a handler of the actor. `chain` contains the actors that wait for the
/// handler. `None` if the address is invalid.
pub(in crate::node) fn of_actor(
    node: Arc<Node>,
    actor: &ActorAddress,
    chain: Chain,
) -> Option<Arc<dyn ObjectAccess>> {
    let objects = LargeObjects { chain, ..LargeObjects::new(node, actor.tenant()).ok()? };
    Some(Arc::new(ActorObjects { objects, actor: actor.clone() }))
}

/// The messages with which an actor tells the catalog of its tenant that it has removed attachments.
pub(in crate::node) fn detach(actor: &ActorAddress, keys: &[String]) -> Vec<Outgoing> {
    let Ok(to) = ActorAddress::in_tenant(actor.tenant(), Catalog::TYPE, CATALOG_ID) else {
        return Vec::new();
    };
    let message = |keys: &[String]| {
        let arguments = codec::encode(&(keys,)).expect("texts can be encoded");
        Outgoing {
            from: actor.clone(),
            to: to.clone(),
            method: Cow::Borrowed(DETACH),
            arguments,
            durable: true,
        }
    };
    keys.chunks(KEYS_AT_ONCE).map(message).collect()
}

struct ActorObjects {
    objects: LargeObjects,
    actor: ActorAddress,
}

impl ObjectAccess for ActorObjects {
    fn upload(&self) -> Result<Box<dyn ObjectUpload>, Failure> {
        Ok(Box::new(ActorUpload(self.objects.upload_of_actor()?)))
    }

    fn attach(&self, id: String) -> BoxFuture<'_, Result<Attachment, Failure>> {
        Box::pin(async move {
            let id = parse(id)?.to_string();
            // Like an upload id, the key contains its creation time, so that the catalog can list the oldest
            // attachments.
            let key = self.objects.new_upload().to_string();
            let attached =
                self.objects.catalog().attach(id.clone(), key.clone(), self.actor.to_string()).await;
            Ok(Attachment { id, bytes: attached.map_err(refused_by_catalog)?, key })
        })
    }

    fn open(&self, id: String, range: Range<u64>) -> BoxFuture<'_, Result<Box<dyn ObjectDownload>, Failure>> {
        Box::pin(async move {
            let mut download = self.objects.open(parse(id)?).await?;
            download.select(range)?;
            Ok(Box::new(ActorDownload(download)) as Box<dyn ObjectDownload>)
        })
    }
}

fn parse(id: String) -> Result<ObjectId, LargeObjectError> {
    id.parse().map_err(|_| LargeObjectError::Missing { id })
}

struct ActorUpload(Upload);

impl ObjectUpload for ActorUpload {
    fn push<'a>(&'a mut self, bytes: &'a [u8]) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move { Ok(self.0.push(bytes).await?) })
    }

    fn finish(self: Box<Self>) -> BoxFuture<'static, Result<String, Failure>> {
        Box::pin(async move { Ok(self.0.finish(None).await?.id.to_string()) })
    }
}

struct ActorDownload(Download);

impl ObjectDownload for ActorDownload {
    fn read(&mut self) -> BoxFuture<'_, Result<Option<Vec<u8>>, Failure>> {
        Box::pin(async move { Ok(self.0.read().await?) })
    }
}

/// Starts a review, which asks actors whether they still have their old attachments. Does nothing if a review of the
/// tenant is running on this node or has ended recently.
pub(super) fn begin_review(node: &Node, tenant: &Arc<str>) {
    let now = node.environment.clock.now();
    {
        let mut reviews = node.transfers.reviews.lock();
        reviews.retain(|_, next| now < *next);
        if reviews.contains_key(tenant) {
            return;
        }
        // If many actors do not answer, a review takes hours. The next one must not begin meanwhile.
        reviews.insert(Arc::clone(tenant), Instant::MAX);
    }
    let (reviewing, tenant) = (node.machines.node(), Arc::clone(tenant));
    node.environment.spawn.spawn(Box::pin(async move {
        if review(&reviewing, &tenant).await.is_none() {
            tracing::debug!("a catalog did not answer, so the large objects of its actors stay");
        }
        let next = reviewing.environment.clock.now() + reviewing.options.limits.objects.round_every;
        reviewing.transfers.reviews.lock().insert(tenant, next);
    }));
}

/// Goes through the old attachments of a tenant that no node has confirmed yet. Returns `None` if the catalog does not
/// answer.
async fn review(node: &Node, tenant: &str) -> Option<()> {
    let limits = &node.options.limits.objects;
    let catalog = node.tenant(tenant).try_actor::<Catalog>(CATALOG_ID).ok()?;
    let before_ms = catalog.time().await.ok()?.saturating_sub(limits.kept.as_millis() as u64);
    let mut after = String::new();
    loop {
        let page = catalog.unconfirmed(after, before_ms, limits.offered.max(1)).await.ok()?;
        let Some((last, _)) = page.last() else { return Some(()) };
        after = last.clone();
        let mut of_actors: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (key, actor) in page {
            of_actors.entry(actor).or_default().push(key);
        }
        let of_actors: Vec<(String, Vec<String>)> = of_actors.into_iter().collect();
        for group in of_actors.chunks(limits.window.max(1)) {
            let answers = join_all(group.iter().map(|(actor, _)| keys_of(node, actor.clone()))).await;
            let Compared { confirmed, gone } = compare(group, answers);
            for keys in confirmed.chunks(KEYS_AT_ONCE) {
                // Ignore a failure and go on: a full disk refuses `confirm`, but accepts `detach`, which frees space.
                drop(catalog.confirm(keys.to_vec()).await);
            }
            for keys in gone.chunks(KEYS_AT_ONCE) {
                catalog.detach(keys.to_vec()).await.ok()?;
            }
        }
    }
}

/// The keys of all attachments in the state of an actor. `None` if the actor does not answer now.
async fn keys_of(node: &Node, actor: String) -> Option<BTreeSet<String>> {
    let (address, arguments) = (actor.parse().ok()?, codec::encode_no_arguments());
    let method = ATTACHMENTS.to_owned();
    let call = DynamicCall { address, method, arguments, timeout: None, key: None, principal: None };
    let answer = calls::call(node, call, Caller::Node).await.result.ok()?;
    codec::decode(&answer).ok()
}

/// The keys of attachments, divided by what their actors have answered.
#[derive(Debug, Default, PartialEq, Eq)]
struct Compared {
    /// The attachments that the states of their actors contain.
    confirmed: Vec<String>,
    /// The attachments that the states of their actors do not contain, and never will.
    gone: Vec<String>,
}

/// Compares the keys that the catalog has for each actor with the answers of the actors. If an actor has not answered,
/// none of its attachments counts as gone.
fn compare(of_actors: &[(String, Vec<String>)], answers: Vec<Option<BTreeSet<String>>>) -> Compared {
    let mut compared = Compared::default();
    for ((_, keys), answer) in of_actors.iter().zip(answers) {
        let Some(in_state) = answer else { continue };
        for key in keys {
            let found = if in_state.contains(key) { &mut compared.confirmed } else { &mut compared.gone };
            found.push(key.clone());
        }
    }
    compared
}

#[cfg(test)]
mod tests {
    use gritmesh_actor::Registry;

    use super::*;

    #[test]
    fn only_an_answer_removes_an_attachment() {
        let texts = |texts: &[&str]| -> Vec<String> { texts.iter().map(|text| (*text).to_owned()).collect() };
        let of_actors = [
            ("film/a".to_owned(), texts(&["1", "2"])),
            ("film/b".to_owned(), texts(&["3"])),
            ("film/c".to_owned(), texts(&["4"])),
        ];
        let answers = vec![Some(texts(&["2", "9"]).into_iter().collect()), None, Some(BTreeSet::new())];
        let expected = Compared { confirmed: texts(&["2"]), gone: texts(&["1", "4"]) };
        assert_eq!(compare(&of_actors, answers), expected);
    }

    #[test]
    fn the_catalog_understands_the_message_of_an_actor() {
        let types = Registry::new().with::<Catalog>();
        let actor = "acme:film/a".parse().unwrap();
        let message = detach(&actor, &["1".to_owned()]).remove(0);
        assert_eq!(message.to.to_string(), "acme:gritmesh.catalog/objects");
        let catalog = types.get(message.to.actor_type()).unwrap();
        assert_eq!(catalog.check(&message.method, &message.arguments), Ok(()));
    }
}
