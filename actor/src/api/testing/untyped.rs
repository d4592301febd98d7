//! Tests of actors that have no Rust type, such as the actors of a WebAssembly module.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use gritmesh_runtime::{ActorAddress, Failure, Instant};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::host::TestHost;
use super::request::Request;
use crate::activation::encoded_payload::EncodedPayload;
use crate::activation::erased::{ActivationPhase, AnyActivation};
use crate::activation::host::Host;
use crate::activation::host::persistence::Persistence;
use crate::activation::reminder_info::ReminderInfo;
use crate::api::registry::ActorType;
use crate::call::codec;
use crate::call::envelope::Payload;
use crate::call::header::Header;
use crate::call::reply_to::ReplyTo;

/// One actor of any type, whose methods a test calls by name. In all other respects, it works like a
/// [`TestActor`](super::TestActor).
pub struct UntypedTestActor {
    host: Arc<TestHost>,
    actor_type: Arc<dyn ActorType>,
    address: ActorAddress,
    /// `None` before the first call, and after the activation was closed.
    activation: Option<Arc<dyn AnyActivation>>,
}

impl UntypedTestActor {
    /// An actor that has not run yet.
    ///
    /// # Panics
    /// If `id` is not a valid id.
    #[must_use]
    pub fn new(actor_type: Arc<dyn ActorType>, id: &str) -> Self {
        let address = ActorAddress::new(actor_type.info().name, id);
        let address = address.expect("an actor id written in code is valid");
        Self { host: Arc::new(TestHost::new()), actor_type, address, activation: None }
    }

    /// Prepares the answer to a call that a handler makes. `arguments` is a tuple.
    ///
    /// # Panics
    /// If the address is invalid, or a value cannot be encoded.
    pub fn answer(
        &mut self,
        actor: &str,
        method: &'static str,
        arguments: &impl Serialize,
        answer: &impl Serialize,
    ) {
        let address = actor.parse().expect("an address written in code is valid");
        let request = Request::new(address, Cow::Borrowed(method), encoded(arguments));
        self.host.prepare(request, Ok(codec::encode(answer).expect("answers of a test can be encoded")));
    }

    /// Calls a method, and returns its answer. `arguments` is a tuple.
    ///
    /// # Errors
    /// The failure that a caller gets from a node.
    ///
    /// # Panics
    /// If the handler calls an actor without a prepared answer, or if the answer has another type.
    #[track_caller]
    pub fn call<T: DeserializeOwned>(
        &mut self,
        method: &'static str,
        arguments: &impl Serialize,
    ) -> Result<T, Failure> {
        let answer = self.call_encoded(method, encoded(arguments))?;
        Ok(codec::decode(&answer).expect("the answer has the type that the test expects"))
    }

    /// Calls a method with a MessagePack array of arguments.
    ///
    /// # Errors
    /// The failure that a caller gets from a node.
    #[track_caller]
    pub fn call_encoded(&mut self, method: &'static str, arguments: Vec<u8>) -> Result<Vec<u8>, Failure> {
        self.host.forget_requests();
        let host = Arc::clone(&self.host) as Arc<dyn Host>;
        // The call has no deadline. Otherwise, virtual time would pass up to the deadline while a handler computes on a
        // thread of its own.
        let header = Header::new(self.address.clone(), method.into(), Instant::MAX);
        let (sender, mut answer) = oneshot::channel();
        let payload = Box::new(EncodedPayload::new(arguments, ReplyTo::Local(sender), Arc::clone(&host)));
        let is_open = |known: &Arc<dyn AnyActivation>| known.status().phase != ActivationPhase::Closing;
        let activation = self.activation.take().filter(is_open);
        match activation {
            Some(activation) => {
                payload.deliver(header, Arc::<dyn AnyActivation>::clone(&activation));
                self.activation = Some(activation);
            }
            None => {
                let created = self.actor_type.create(self.address.clone(), host);
                payload.deliver(header, Arc::<dyn AnyActivation>::clone(&created));
                Arc::clone(&created).start(true);
                self.activation = Some(created);
            }
        }
        let answered = self.host.run(|cx| answer.poll_unpin(cx));
        answered.expect("an activation answers every call")
    }

    /// Removes the actor from memory. The next call loads it again.
    pub fn passivate(&mut self) {
        if let Some(activation) = self.activation.take() {
            activation.close(None);
        }
    }

    /// Lets another build of the type run the next calls.
    #[cfg(any(test, feature = "worlds"))]
    pub(super) fn replace_type(&mut self, actor_type: Arc<dyn ActorType>) {
        self.passivate();
        self.actor_type = actor_type;
    }

    /// The messages that the last call has sent, in order.
    pub fn sent(&self) -> Vec<Request> {
        self.host.sent()
    }

    /// The calls that the handler awaited during the last call to this actor, in order.
    pub fn called(&self) -> Vec<Request> {
        self.host.called()
    }

    /// The reminders that are set, sorted by name.
    pub fn reminders(&self) -> Vec<ReminderInfo> {
        self.host.store().reminders()
    }

    /// Lets time pass between two calls.
    pub fn advance(&mut self, duration: Duration) {
        self.host.advance(duration);
    }
}

/// Encodes a tuple of arguments.
fn encoded(arguments: &impl Serialize) -> Vec<u8> {
    let bytes = codec::encode(arguments).expect("arguments of a test can be encoded");
    match codec::argument_count(&bytes) {
        Some(0) => codec::encode_no_arguments(),
        _ => bytes,
    }
}

impl fmt::Debug for UntypedTestActor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "UntypedTestActor({})", self.address)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use gritmesh_actor_macros::{actor, handlers};
    use serde::{Deserialize, Serialize};

    use super::{UntypedTestActor, encoded};
    use crate::activation::host::objects::ATTACHMENTS;
    use crate::api::attachments::AttachmentError;
    use crate::api::collections::Map;
    use crate::api::context::Context;
    use crate::api::registry::Registry;
    use crate::durable::large_blob::LargeBlob;
    use crate::durable::migration::MIGRATE;

    #[actor(name = "wall", crate = crate)]
    #[derive(Default, Serialize, Deserialize)]
    struct Wall {
        newest: LargeBlob,
        photos: Map<u8, LargeBlob>,
    }

    #[handlers(crate = crate)]
    impl Wall {
        async fn hang(&mut self, place: u8, ctx: &mut Context<'_>) -> Result<(), AttachmentError> {
            let mut photo = ctx.objects().create_blob().await?;
            photo.write(b"a photo").await?;
            self.newest = photo.finish().await?;
            self.photos.insert(&place, &self.newest).unwrap();
            Ok(())
        }
    }

    /// The next build. It also tries to remove the list of attachments, which is not its own.
    #[actor(name = "wall", version = 1, removed("photos", "$attachments"), crate = crate)]
    #[derive(Default, Serialize, Deserialize)]
    struct BareWall {
        newest: LargeBlob,
        dusted: u64,
    }

    #[handlers(crate = crate)]
    impl BareWall {
        fn dust(&mut self) {
            self.dusted += 1;
        }
    }

    #[test]
    fn a_build_that_removes_a_collection_releases_its_blobs() {
        let (old, new) = (Registry::new().with::<Wall>(), Registry::new().with::<BareWall>());
        let attached =
            |wall: &mut UntypedTestActor| wall.call::<Vec<String>>(ATTACHMENTS, &()).unwrap().len();
        for method in ["dust", MIGRATE] {
            let mut wall = UntypedTestActor::new(Arc::clone(old.get("wall").unwrap()), "1");
            for place in 0..2_u8 {
                wall.call_encoded("hang", encoded(&(place,))).unwrap();
            }
            wall.replace_type(Arc::clone(new.get("wall").unwrap()));
            assert_eq!(attached(&mut wall), 3);
            wall.call_encoded(method, encoded(&())).unwrap();
            wall.passivate();
            assert_eq!(attached(&mut wall), 1, "after `{method}`, only the plain field has a blob");
        }
    }
}
