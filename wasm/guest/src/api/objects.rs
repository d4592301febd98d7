//! Large objects that belong to an actor, as its handlers use them.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::call::address::NAME_BYTES_MAX;
use crate::call::failure::{Failure, FailureCode};
use crate::frames::{Bytes, ObjectFrame, OperationFrame, PartFrame};
use crate::node;
use crate::operation::Operation;

/// The size of the parts in which an [`AttachmentReader`] reads an object, and an [`AttachmentWriter`] writes one.
const PART_BYTES: u64 = 1 << 20;

/// The large objects that belong to an actor, by name. `Context::objects` returns this value.
///
/// The names belong to the state of the actor: a change takes effect with the handler's step. An object is
/// kept as long as the state of an actor contains it.
#[derive(Clone, Copy, Debug)]
pub struct Attachments {
    is_durable: bool,
    is_query: bool,
}

/// A large object that belongs to an actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// The id of the object, which is the hash of its content. Other programs can read the object by this id.
    pub id: String,
    /// The size of the object in bytes.
    pub bytes: u64,
}

/// An error of using a large object. A handler may return it as its own error.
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
        /// The name.
        name: String,
    },
    /// The name is empty or too long.
    #[error("the name of a large object has 1 to {NAME_BYTES_MAX} bytes, not {bytes}")]
    BadName {
        /// The length of the name.
        bytes: usize,
    },
    /// The actor has too many objects.
    #[error("the actor has too many large objects")]
    TooMany,
    /// The object cannot be stored or read now, or the cluster has no object with the requested id.
    #[error("{}: {detail}", code.as_str())]
    Failed {
        /// The kind of failure. [`FailureCode::is_retryable`] says whether to try again.
        code: FailureCode,
        /// A human-readable description in one sentence.
        detail: String,
    },
}

impl From<Failure> for AttachmentError {
    fn from(Failure { code, detail, .. }: Failure) -> Self {
        Self::Failed { code, detail }
    }
}

impl Attachments {
    pub(crate) const fn new(is_durable: bool, is_query: bool) -> Self {
        Self { is_durable, is_query }
    }

    /// Begins an object, whose content the handler writes part by part. When the writer finishes, the object
    /// gets its name and replaces any object with the same name. Writing costs points, so a handler with the
    /// default limit can write only about 15 to 20 MB.
    ///
    /// # Errors
    /// If the handler cannot change the actor's objects.
    #[expect(clippy::unused_async, reason = "a native actor waits here, and both run the same source")]
    pub async fn create(&self, name: &str) -> Result<AttachmentWriter, AttachmentError> {
        self.check_change(name)?;
        let upload = node::random() as u32;
        Ok(AttachmentWriter {
            upload,
            name: name.to_owned(),
            unsent: Vec::new(),
            has_begun: false,
            is_broken: false,
        })
    }

    /// Adds an object that is already stored, such as one that a client has uploaded. `id` is its complete hash.
    /// An object with the same name is replaced.
    ///
    /// # Errors
    /// If the handler cannot change the actor's objects, or the tenant has no such object.
    pub async fn attach(&self, name: &str, id: &str) -> Result<Attachment, AttachmentError> {
        self.check_change(name)?;
        attachment(Operation::new(&OperationFrame::AttachObject { name, id })).await
    }

    /// Removes an object. Returns whether the actor had it.
    ///
    /// # Errors
    /// If the handler cannot change the actor's objects.
    pub fn remove(&self, name: &str) -> Result<bool, AttachmentError> {
        self.check_change(name)?;
        match node::object(&ObjectFrame::Remove(name))? {
            Some(existed) => Ok(node::decoded(&existed)?),
            None => Ok(false),
        }
    }

    /// The id and the size of an object. `None` if the actor has no object with this name.
    ///
    /// # Errors
    /// If the actor is volatile, or its state cannot be read.
    pub fn get(&self, name: &str) -> Result<Option<Attachment>, AttachmentError> {
        self.check_durable()?;
        match node::object(&ObjectFrame::Get(name))? {
            Some(found) => Ok(node::decoded(&found)?),
            None => Ok(None),
        }
    }

    /// All objects of the actor, sorted by name.
    ///
    /// # Errors
    /// If the actor is volatile, or its state cannot be read.
    pub fn list(&self) -> Result<Vec<(String, Attachment)>, AttachmentError> {
        self.check_durable()?;
        match node::object(&ObjectFrame::List(()))? {
            Some(list) => Ok(node::decoded(&list)?),
            None => Ok(Vec::new()),
        }
    }

    /// Opens a range of an object, whose bytes the handler reads part by part. If the range continues after
    /// the end of the object, the reader ends with the object.
    ///
    /// # Errors
    /// If the actor has no such object.
    #[expect(clippy::unused_async, reason = "a native actor waits here, and both run the same source")]
    pub async fn open(&self, name: &str, range: Range<u64>) -> Result<AttachmentReader, AttachmentError> {
        let found = self.get(name)?.ok_or_else(|| AttachmentError::Missing { name: name.to_owned() })?;
        let rest = range.start..range.end.min(found.bytes);
        Ok(AttachmentReader { objects: *self, name: name.to_owned(), id: found.id, rest })
    }

    /// Reads a range of an object into memory. If the range continues after the end of the object, the result
    /// is shorter than the range.
    ///
    /// # Errors
    /// If the actor has no such object, or it cannot be read now.
    pub async fn read(&self, name: &str, range: Range<u64>) -> Result<Vec<u8>, AttachmentError> {
        let (mut reader, mut bytes) = (self.open(name, range).await?, Vec::new());
        while let Some(part) = reader.read().await? {
            bytes.extend(part);
        }
        Ok(bytes)
    }

    const fn check_durable(&self) -> Result<(), AttachmentError> {
        if self.is_durable { Ok(()) } else { Err(AttachmentError::NotDurable) }
    }

    fn check_change(&self, name: &str) -> Result<(), AttachmentError> {
        self.check_durable()?;
        if self.is_query {
            return Err(AttachmentError::Query);
        }
        match name.len() {
            1..=NAME_BYTES_MAX => Ok(()),
            bytes => Err(AttachmentError::BadName { bytes }),
        }
    }
}

fn misuse(detail: &str) -> AttachmentError {
    AttachmentError::Failed { code: FailureCode::BadArguments, detail: detail.to_owned() }
}

/// Waits for an operation that adds an object to the actor, and returns the attachment.
async fn attachment(operation: Operation) -> Result<Attachment, AttachmentError> {
    Ok(node::decoded(&operation.await?)?)
}

/// A large object that a handler writes. If the writer is dropped before `finish`, nothing changes.
#[derive(Debug)]
pub struct AttachmentWriter {
    /// A random number that distinguishes this object from other objects that the handler writes.
    upload: u32,
    name: String,
    /// The bytes of the next part.
    unsent: Vec<u8>,
    /// Whether the first part was already passed to the node.
    has_begun: bool,
    /// Whether a write has failed or was cancelled, so that bytes may be missing.
    is_broken: bool,
}

impl AttachmentWriter {
    /// Appends bytes. Waits while earlier ones are on their way to the nodes that store them.
    ///
    /// # Errors
    /// If a part of the object cannot be stored, or the tenant has no room for it.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), AttachmentError> {
        self.check_unbroken()?;
        self.is_broken = true;
        while let Some((fitting, rest)) = bytes.split_at_checked(PART_BYTES as usize - self.unsent.len()) {
            self.unsent.extend_from_slice(fitting);
            self.next_part(false).await?;
            bytes = rest;
        }
        self.unsent.extend_from_slice(bytes);
        self.is_broken = false;
        Ok(())
    }

    /// Ends the object, and adds it to the objects of the actor.
    ///
    /// # Errors
    /// If the object cannot be stored, or the tenant has no room for it.
    pub async fn finish(mut self) -> Result<Attachment, AttachmentError> {
        self.check_unbroken()?;
        attachment(self.next_part(true)).await
    }

    fn check_unbroken(&self) -> Result<(), AttachmentError> {
        if self.is_broken {
            return Err(misuse("an earlier part of the upload was not stored: begin a new upload"));
        }
        Ok(())
    }

    /// The operation that writes the unsent bytes. If it fails, the node refuses all later parts.
    fn next_part(&mut self, last: bool) -> Operation {
        let first = !std::mem::replace(&mut self.has_begun, true);
        let (upload, name, content) = (self.upload, &*self.name, Bytes(&self.unsent));
        let operation = Operation::of_part(&PartFrame { upload, name, content, first, last });
        self.unsent.clear();
        operation
    }
}

/// A large object that a handler reads.
#[derive(Debug)]
pub struct AttachmentReader {
    objects: Attachments,
    name: String,
    /// The id of the object when the reader was opened. The node looks up the name again for each part, so the reader
    /// compares the ids to detect a replaced object.
    id: String,
    rest: Range<u64>,
}

impl AttachmentReader {
    /// The next bytes; `None` at the end.
    ///
    /// # Errors
    /// If a part of the object cannot be read now, or the handler has replaced or removed the object.
    pub async fn read(&mut self) -> Result<Option<Vec<u8>>, AttachmentError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let (from, to) = (self.rest.start, self.rest.end.min(self.rest.start.saturating_add(PART_BYTES)));
        let part = Operation::new(&OperationFrame::ReadObject { name: &self.name, from, to }).await?;
        if self.objects.get(&self.name)?.is_none_or(|found| found.id != self.id) {
            return Err(misuse("the large object was replaced while it was read: open it again"));
        }
        self.rest.start = to;
        Ok(Some(part))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::{Context, Poll, Waker};

    use super::*;
    use crate::operation;

    const OBJECTS: Attachments = Attachments::new(true, false);

    fn poll<T>(future: Pin<&mut impl Future<Output = T>>) -> Option<T> {
        match future.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    fn attach(id: &str) {
        let found = Some(Attachment { id: id.to_owned(), bytes: 3 * PART_BYTES });
        node::recorded(|node| node.object = node::encoded(&found).ok());
    }

    #[test]
    fn a_reader_does_not_continue_in_another_object() {
        node::reset();
        attach("old");
        let mut reader = poll(pin!(OBJECTS.open("film", 0..u64::MAX))).unwrap().unwrap();
        for (number, id) in (0..).zip(["old", "new"]) {
            attach(id);
            let mut read = pin!(reader.read());
            assert_eq!(poll(read.as_mut()), None);
            operation::end(number, Ok(vec![1]));
            assert_eq!(poll(read).unwrap().is_ok(), id == "old");
        }
    }

    #[test]
    fn a_writer_cannot_finish_after_a_cancelled_write() {
        node::reset();
        let mut writer = poll(pin!(OBJECTS.create("film"))).unwrap().unwrap();
        assert_eq!(poll(pin!(writer.write(&vec![0; 2 * PART_BYTES as usize]))), None);
        assert!(matches!(poll(pin!(writer.write(b"more"))), Some(Err(_))));
        assert!(matches!(poll(pin!(writer.finish())), Some(Err(_))));
    }
}
