//! Large objects that belong to an actor, as its handlers use them.

mod transfers;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use futures::channel::oneshot;
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, NAME_BYTES_MAX};
use serde::{Deserialize, Serialize};

pub use self::transfers::{AttachmentReader, AttachmentWriter, LargeBlobWriter};
use self::transfers::{attach, attach_blob};
use crate::activation::host::Host;
use crate::activation::host::objects::{Attachment, ObjectAccess};
use crate::call::chain::Chain;
use crate::durable::attachments::{ATTACHMENTS_MAX, OF_BLOBS};
use crate::durable::large_blob::LargeBlob;
use crate::durable::turn_context::TurnContext;

/// The large objects that belong to an actor. `Context::objects` returns this value.
///
/// An object can have any size, and is never in memory as a whole. It is kept as long as the state of an
/// actor contains it: under a name, like a file in a folder, or as a [`LargeBlob`] in a field or a
/// collection. A change takes effect with the handler's step.
///
/// ```
/// use gritmesh_actor::testing::TestActor;
/// use gritmesh_actor::{AttachmentError, Context, actor, handlers};
/// use serde::{Deserialize, Serialize};
///
/// #[actor(crate = gritmesh_actor)]
/// #[derive(Default, Serialize, Deserialize)]
/// struct Recorder {
///     seconds: u64,
/// }
///
/// #[handlers(crate = gritmesh_actor)]
/// impl Recorder {
///     async fn record(&mut self, seconds: u64, ctx: &mut Context<'_>) -> Result<u64, AttachmentError> {
///         let mut tape = ctx.objects().create("tape").await?;
///         for second in 0..seconds {
///             tape.write(&[second as u8; 8_000]).await?;
///         }
///         self.seconds = seconds;
///         Ok(tape.finish().await?.bytes)
///     }
///
///     #[query]
///     async fn listen(&self, second: u64, ctx: &mut Context<'_>) -> Result<Vec<u8>, AttachmentError> {
///         ctx.objects().read("tape", second * 8_000..(second + 1) * 8_000).await
///     }
/// }
///
/// let mut recorder = TestActor::<Recorder>::new("1");
/// assert_eq!(recorder.call(|recorder| recorder.record(60)), Ok(480_000));
/// assert_eq!(recorder.call(|recorder| recorder.listen(7)), Ok(vec![7; 8_000]));
/// ```
pub struct Attachments {
    host: Arc<dyn Host>,
    /// `None` if the host has no large objects.
    access: Option<Arc<dyn ObjectAccess>>,
    /// The handler's turn. `None` for a volatile actor.
    turn: Option<Arc<TurnContext>>,
}

/// Why a handler cannot use a large object. A handler may return this as its own error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AttachmentError {
    /// The context does not belong to a running handler of a durable actor.
    #[error("only a running handler of a durable actor can use large objects")]
    NotDurable,
    /// A query makes no step, so it cannot change the objects of its actor.
    #[error("a query cannot change the large objects of its actor: it only reads")]
    Query,
    /// The actor has no object with this name.
    #[error("the actor has no large object with the name `{name}`")]
    Missing {
        /// The name that the handler has passed.
        name: String,
    },
    /// The name is empty or too long, or begins with a null character.
    #[error(
        "the name of a large object has 1 to {NAME_BYTES_MAX} bytes, and does not begin with a null \
         character; this one has {bytes} bytes"
    )]
    BadName {
        /// The length in bytes of the name that the handler has passed.
        bytes: usize,
    },
    /// The actor has too many objects.
    #[error("an actor has at most {ATTACHMENTS_MAX} large objects")]
    TooMany,
    /// The object cannot be stored or read now, or the cluster has no object with the requested id.
    #[error("{}: {detail}", code.as_str())]
    Failed {
        /// The kind of failure. [`FailureCode::is_retryable`] says whether to try again.
        code: FailureCode,
        /// What has failed, as one sentence for a log or an error message.
        detail: String,
    },
}

impl From<Failure> for AttachmentError {
    fn from(Failure { code, detail, .. }: Failure) -> Self {
        Self::Failed { code, detail }
    }
}

impl Attachments {
    /// Gives the handler of `turn` access to its actor's large objects. `chain` includes the actor itself.
    pub(crate) fn new(
        host: &Arc<dyn Host>,
        actor: &ActorAddress,
        chain: Chain,
        turn: Option<&Arc<TurnContext>>,
    ) -> Self {
        let access = Arc::clone(host).object_access(actor, chain);
        Self { host: Arc::clone(host), access, turn: turn.cloned() }
    }

    /// Begins to store an object, whose content the handler writes part by part. The object gets its name when
    /// the writer is finished, and replaces an object with the same name.
    ///
    /// # Errors
    /// If the handler cannot change the actor's objects, or the node runs too many transfers.
    pub async fn create(&self, name: &str) -> Result<AttachmentWriter, AttachmentError> {
        check(name)?;
        Ok(AttachmentWriter::new(name, self.begin_upload(name).await?))
    }

    /// Begins to store an object that the handler then puts into a field or a collection of the state.
    ///
    /// ```
    /// use gritmesh_actor::testing::TestActor;
    /// use gritmesh_actor::{AttachmentError, Context, LargeBlob, actor, handlers};
    /// use serde::{Deserialize, Serialize};
    ///
    /// #[actor(crate = gritmesh_actor)]
    /// #[derive(Default, Serialize, Deserialize)]
    /// struct Painter {
    ///     newest: LargeBlob,
    /// }
    ///
    /// #[handlers(crate = gritmesh_actor)]
    /// impl Painter {
    ///     async fn paint(&mut self, lines: u8, ctx: &mut Context<'_>) -> Result<u64, AttachmentError> {
    ///         let mut picture = ctx.objects().create_blob().await?;
    ///         for line in 0..lines {
    ///             picture.write(&[line; 4_000]).await?;
    ///         }
    ///         self.newest = picture.finish().await?;
    ///         Ok(self.newest.len())
    ///     }
    ///
    ///     #[query]
    ///     async fn look(&self, line: u64, ctx: &mut Context<'_>) -> Result<Vec<u8>, AttachmentError> {
    ///         ctx.objects().read_blob(&self.newest, line * 4_000..(line + 1) * 4_000).await
    ///     }
    /// }
    ///
    /// let mut painter = TestActor::<Painter>::new("1");
    /// assert_eq!(painter.call(|painter| painter.paint(100)), Ok(400_000));
    /// assert_eq!(painter.call(|painter| painter.look(7)), Ok(vec![7; 4_000]));
    /// ```
    ///
    /// # Errors
    /// If the handler cannot change the actor's objects, or the node runs too many transfers.
    pub async fn create_blob(&self) -> Result<LargeBlobWriter, AttachmentError> {
        self.begin_upload("").await
    }

    /// Returns a large blob for an object that is already stored, such as one that a client has uploaded or
    /// that another actor has. The handler then puts the blob into the state. `id` is the whole id of the
    /// object.
    ///
    /// # Errors
    /// If the handler cannot change the actor's objects, or the tenant has no such object.
    pub async fn keep_blob(&self, id: &str) -> Result<LargeBlob, AttachmentError> {
        let (access, turn) = self.begin_change("").await?;
        attach_blob(&*access, &turn, id.to_owned()).await
    }

    /// Adds an object that is already stored, such as one that a client has uploaded. `id` is its whole id. An
    /// object with the same name is replaced.
    ///
    /// # Errors
    /// If the handler cannot change the actor's objects, or the tenant has no such object.
    pub async fn attach(&self, name: &str, id: &str) -> Result<Attachment, AttachmentError> {
        check(name)?;
        let (access, turn) = self.begin_change(name).await?;
        attach(&*access, &turn, name, id.to_owned()).await
    }

    /// Removes an object. Returns whether the actor had it.
    ///
    /// # Errors
    /// If the handler cannot change the actor's objects.
    pub fn remove(&self, name: &str) -> Result<bool, AttachmentError> {
        check(name)?;
        Ok(self.changing_turn()?.attachments(|attachments| attachments.remove(name))?)
    }

    /// The id and the size of an object. `None` if the actor has no object with this name.
    ///
    /// # Errors
    /// If the actor is volatile, or its state cannot be read.
    pub fn get(&self, name: &str) -> Result<Option<Attachment>, AttachmentError> {
        Ok(self.turn()?.attachments(|attachments| attachments.get(name))?)
    }

    /// All objects that the actor has under a name, sorted by name.
    ///
    /// # Errors
    /// If the actor is volatile, or its state cannot be read.
    pub fn list(&self) -> Result<Vec<(String, Attachment)>, AttachmentError> {
        let mut listed = self.turn()?.attachments(|attachments| attachments.list())?;
        listed.retain(|(name, _)| !name.starts_with(OF_BLOBS));
        Ok(listed)
    }

    /// Opens a range of an object, whose bytes the handler reads part by part. If the range continues after the
    /// end of the object, the reader ends with the object.
    ///
    /// # Errors
    /// If the actor has no such object, or it cannot be read now.
    pub async fn open(&self, name: &str, range: Range<u64>) -> Result<AttachmentReader, AttachmentError> {
        let found = self.get(name)?.ok_or_else(|| AttachmentError::Missing { name: name.to_owned() })?;
        Ok(AttachmentReader::new(Some(self.access()?.open(found.id, range).await?)))
    }

    /// Opens a range of a large blob, like [`Self::open`].
    ///
    /// # Errors
    /// If the object cannot be read now, or expired because no state contained it.
    pub async fn open_blob(
        &self,
        blob: &LargeBlob,
        range: Range<u64>,
    ) -> Result<AttachmentReader, AttachmentError> {
        Ok(AttachmentReader::new(match blob.is_empty() {
            true => None,
            false => Some(self.access()?.open(blob.id().to_owned(), range).await?),
        }))
    }

    /// Reads a range of an object into memory. If the range continues after the end of the object, the result is
    /// shorter than the range.
    ///
    /// # Errors
    /// If the actor has no such object, or it cannot be read now.
    pub async fn read(&self, name: &str, range: Range<u64>) -> Result<Vec<u8>, AttachmentError> {
        self.open(name, range).await?.read_all().await
    }

    /// Reads a range of a large blob into memory, like [`Self::read`].
    ///
    /// # Errors
    /// If the object cannot be read now, or expired because no state contained it.
    pub async fn read_blob(&self, blob: &LargeBlob, range: Range<u64>) -> Result<Vec<u8>, AttachmentError> {
        self.open_blob(blob, range).await?.read_all().await
    }

    fn access(&self) -> Result<&Arc<dyn ObjectAccess>, AttachmentError> {
        let missing = || {
            let detail =
                "this node stores no large objects: a simulated cluster needs the option `large_objects`";
            Failure::new(FailureCode::NotDelivered, detail)
        };
        Ok(self.access.as_ref().ok_or_else(missing)?)
    }

    fn turn(&self) -> Result<&Arc<TurnContext>, AttachmentError> {
        self.turn.as_ref().ok_or(AttachmentError::NotDurable)
    }

    /// Returns the handler's turn. Fails if the turn may not change the actor's objects.
    fn changing_turn(&self) -> Result<&Arc<TurnContext>, AttachmentError> {
        let turn = self.turn()?;
        if turn.is_query() { Err(AttachmentError::Query) } else { Ok(turn) }
    }

    async fn begin_upload(&self, name: &str) -> Result<LargeBlobWriter, AttachmentError> {
        let (access, turn) = self.begin_change(name).await?;
        Ok(LargeBlobWriter::new(access.upload()?, access, turn))
    }

    /// Checks that the handler may add an object, and then waits until all earlier steps of the actor are committed.
    /// Others can read a new object as soon as it is stored. Without the wait, its content could reveal the effects of
    /// earlier steps that may still be refused. `name` is empty for a large blob.
    async fn begin_change(
        &self,
        name: &str,
    ) -> Result<(Arc<dyn ObjectAccess>, Arc<TurnContext>), AttachmentError> {
        let turn = self.changing_turn()?;
        if !turn.attachments(|attachments| attachments.has_room(name))? {
            return Err(AttachmentError::TooMany);
        }
        let access = self.access()?;
        let committed = turn.begin_call(self.host.as_ref(), None)?.committed;
        let stopped = || Failure::new(FailureCode::NotDelivered, "the node stopped");
        committed.await.unwrap_or_else(|oneshot::Canceled| Err(stopped()))?;
        Ok((Arc::clone(access), Arc::clone(turn)))
    }
}

fn check(name: &str) -> Result<(), AttachmentError> {
    match (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.starts_with(OF_BLOBS) {
        true => Ok(()),
        false => Err(AttachmentError::BadName { bytes: name.len() }),
    }
}

impl fmt::Debug for Attachments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Attachments").field("turn", &self.turn).finish_non_exhaustive()
    }
}
