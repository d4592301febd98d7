//! The effects of a handler of a described type: messages, reminders, calls and large objects.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use gritmesh_runtime::{ActorAddress, BoxFuture, Failure, FailureCode, NAME_BYTES_MAX};

use super::GuestAccess;
use crate::activation::host::objects::Attachment;
use crate::activation::host::step::{Outgoing, SENDS_PER_STEP_MAX};
use crate::activation::reminder_info::ReminderInfo;
use crate::api::actor_type::BUILT_IN;
use crate::api::attachments::{AttachmentError, Attachments};
use crate::api::described::call_operation::CallOperation;
use crate::api::described::request::{GuestMessage, GuestOperation, is_method_name};
use crate::api::reminder_error::ReminderError;
use crate::api::schedule::Schedule;
use crate::call::codec;
use crate::durable::at_most_once;

/// Maximum number of bytes that an operation reads from a large object. The answer of a call has the same limit.
const READ_BYTES_MAX: usize = 4 << 20;

/// The prefixes of the idempotency keys that nodes make: for the replay of a dead letter, for the answer of a replay,
/// and for a message from outside that has no key.
const RESERVED_KEYS: [&[u8]; 3] = [b"\0replay\0", b"\0letter\0", b"\0send\0"];

impl GuestAccess {
    /// Starts an operation, and returns its number. The operation runs while the handler waits.
    ///
    /// # Errors
    /// If the address, the method or the key is invalid, or the handler has started too many operations.
    pub fn start(&mut self, operation: GuestOperation) -> Result<u32, Failure> {
        // A part of a large object takes the writer of its upload, so it must not be refused after that.
        self.operations.check_room()?;
        let operation = self.operation(operation)?;
        Ok(self.operations.start(operation))
    }

    /// Stops waiting for an operation. A call that was already sent still runs.
    pub fn forget(&mut self, operation: u32) {
        self.operations.forget(operation);
    }

    /// Sends a message. A durable actor sends it with its step.
    ///
    /// # Errors
    /// If the address or the method is invalid, or the handler sends too many messages.
    pub fn send(&mut self, message: GuestMessage) -> Result<(), Failure> {
        let to = self.receiver(&message)?;
        let GuestMessage { method, arguments, is_durable, .. } = message;
        let from = self.address().clone();
        let message = Outgoing { from, to, method: Cow::Owned(method), arguments, durable: is_durable };
        match &self.turn {
            Some(turn) => turn.send(message),
            None if self.sent >= SENDS_PER_STEP_MAX => {
                let detail = format!("a handler sends at most {SENDS_PER_STEP_MAX} messages");
                Err(Failure::new(FailureCode::TooLarge, detail))
            }
            None => {
                self.sent += 1;
                at_most_once::send(&self.activation.info.host, message);
                Ok(())
            }
        }
    }

    /// Sets a reminder, which calls a method of this actor later. `arguments` are a MessagePack array.
    ///
    /// # Errors
    /// See [`ReminderError`].
    pub fn remind(
        &self,
        name: &str,
        schedule: Schedule,
        method: &str,
        arguments: Vec<u8>,
    ) -> Result<(), Failure> {
        check_method(method)?;
        self.context().remind_method(name, schedule, method, arguments).map_err(|error| refused(&error))
    }

    /// Removes a reminder, if it is set.
    ///
    /// # Errors
    /// If the handler is a query or belongs to a volatile actor.
    pub fn cancel_reminder(&self, name: &str) -> Result<(), Failure> {
        self.context().cancel_reminder(name).map_err(|error| refused(&error))
    }

    /// The reminders of the actor, sorted by name.
    ///
    /// # Errors
    /// If the actor is volatile.
    pub fn reminders(&self) -> Result<Vec<ReminderInfo>, Failure> {
        self.context().reminders().map_err(|error| refused(&error))
    }

    /// The large objects of the actor, sorted by name.
    ///
    /// # Errors
    /// If the actor is volatile, or its state cannot be read.
    pub fn objects(&self) -> Result<Vec<(String, Attachment)>, Failure> {
        self.context().objects().list().map_err(unavailable)
    }

    /// The large object with this name, if the actor has one.
    ///
    /// # Errors
    /// If the actor is volatile, or its state cannot be read.
    pub fn object(&self, name: &str) -> Result<Option<Attachment>, Failure> {
        self.context().objects().get(name).map_err(unavailable)
    }

    /// Removes a large object. Returns whether the actor had it.
    ///
    /// # Errors
    /// If the handler cannot change the objects of the actor.
    pub fn remove_object(&self, name: &str) -> Result<bool, Failure> {
        self.context().objects().remove(name).map_err(unavailable)
    }

    /// Checks a call or message, and returns its receiver. A guest is not trusted, so it can call neither the
    /// methods for operators, such as `$delete`, nor Gritmesh's own actors.
    fn receiver(&self, message: &GuestMessage) -> Result<ActorAddress, Failure> {
        check_method(&message.method)?;
        if message.actor_type.starts_with(BUILT_IN) {
            let detail = format!("types whose names begin with `{BUILT_IN}` belong to Gritmesh itself");
            return Err(Failure::new(FailureCode::UnknownType, detail));
        }
        let address = ActorAddress::in_tenant(self.address().tenant(), &message.actor_type, &message.id);
        address.map_err(|error| Failure::new(FailureCode::BadAddress, error.to_string()))
    }

    fn operation(&self, operation: GuestOperation) -> Result<BoxFuture<Result<Vec<u8>, Failure>>, Failure> {
        let context = self.context();
        let operation: BoxFuture<Result<Vec<u8>, Failure>> = match operation {
            GuestOperation::Call { message, is_query, timeout, key } => {
                let reference = context.reference(self.receiver(&message)?);
                refuse_reserved_key(key.as_deref().unwrap_or_default())?;
                let key = key.map(Arc::from);
                Box::pin(CallOperation { reference, message, is_query, timeout, key }.run())
            }
            GuestOperation::Sleep(duration) => {
                let sleep = context.sleep(duration);
                Box::pin(async move {
                    sleep.await;
                    Ok(Vec::new())
                })
            }
            GuestOperation::ReadObject { name, range } => {
                let objects = context.objects();
                Box::pin(async move { read(&objects, &name, range).await })
            }
            GuestOperation::WriteObject { name, content } => {
                let objects = context.objects();
                Box::pin(async move { encoded(write(&objects, &name, &content).await) })
            }
            GuestOperation::WritePart(part) => {
                let written = self.uploads.write(context.objects(), part)?;
                Box::pin(async move { written.await.transpose().map_or(Ok(Vec::new()), encoded) })
            }
            GuestOperation::AttachObject { name, id } => {
                let objects = context.objects();
                Box::pin(async move { encoded(objects.attach(&name, &id).await) })
            }
        };
        Ok(operation)
    }
}

fn check_method(method: &str) -> Result<(), Failure> {
    if is_method_name(method) {
        return Ok(());
    }
    let detail = format!("the name of a method has 1 to {NAME_BYTES_MAX} letters, digits and `_`");
    Err(Failure::new(FailureCode::UnknownMethod, detail))
}

/// A guest is not trusted. With the key of a replay, its call would delete a dead letter of the receiver.
fn refuse_reserved_key(key: &[u8]) -> Result<(), Failure> {
    if RESERVED_KEYS.iter().any(|prefix| key.starts_with(prefix)) {
        let detail = "the idempotency key begins with a prefix that belongs to Gritmesh itself";
        return Err(Failure::new(FailureCode::BadArguments, detail));
    }
    Ok(())
}

/// Reads a range of a large object. Fails as soon as it has read more than `READ_BYTES_MAX` bytes, because the node
/// must not hold a whole large object in memory.
async fn read(objects: &Attachments, name: &str, range: Range<u64>) -> Result<Vec<u8>, Failure> {
    let mut reader = objects.open(name, range).await.map_err(unavailable)?;
    let mut bytes = Vec::new();
    while let Some(part) = reader.read().await.map_err(unavailable)? {
        bytes.extend(part);
        if bytes.len() > READ_BYTES_MAX {
            let detail = format!("read the object in parts of at most {READ_BYTES_MAX} bytes");
            return Err(Failure::new(FailureCode::TooLarge, detail));
        }
    }
    Ok(bytes)
}

async fn write(objects: &Attachments, name: &str, content: &[u8]) -> Result<Attachment, AttachmentError> {
    let mut writer = objects.create(name).await?;
    writer.write(content).await?;
    writer.finish().await
}

fn encoded(attachment: Result<Attachment, AttachmentError>) -> Result<Vec<u8>, Failure> {
    Ok(codec::encode(&attachment.map_err(unavailable)?).expect("texts and a number can be encoded"))
}

fn refused(error: &ReminderError) -> Failure {
    let code = match error {
        ReminderError::TooMany { .. } => FailureCode::TooLarge,
        _ => FailureCode::BadArguments,
    };
    Failure::new(code, error.to_string())
}

fn unavailable(error: AttachmentError) -> Failure {
    match error {
        AttachmentError::Failed { code, detail } => Failure::new(code, detail),
        error => Failure::new(FailureCode::BadArguments, error.to_string()),
    }
}
