//! The programming model: what an actor is, how it is called, and how a node keeps it in memory.
//!
//! **Problem.** A million actors must be cheap while idle and fast when called, and a handler must be an
//! ordinary `async fn` that both the simulator and tokio can run.
//!
//! **Why the obvious answer fails.** One task and one channel for each actor cost about 2 KiB of memory while
//! idle, and every call switches tasks twice.
//!
//! **Design.** An idle [`Activation`] is plain data: the state and an empty queue. A caller that finds the
//! actor idle takes the state, runs the handler *on its own thread* and puts the state back. No task is
//! scheduled. Only a handler that really waits gets a task, and only a call to a busy actor is queued.
//!
//! ```text
//!   caller ── idle? ──► take state ─► poll handler ─► ready? ──► put state back, answer
//!      │                                   └─ waits ─► background task, caller awaits the answer
//!      ├── busy? ──► bounded mailbox, run in order by the thread that holds the state
//!      └── not here? ► Envelope ──► the node's engine routes it
//! ```
//!
//! A panic ends only the current call, and the actor is loaded again. A call ends by its deadline, even if
//! its handler does not. The attributes [`macro@actor`] and [`macro@handlers`] implement the traits
//! [`Actor`], [`Message`] and [`Handler`] for an ordinary `impl` block.
//!
//! **Deliberately absent.** A global registry, nodes, shards and wire formats. An activation reaches its node
//! only through [`Host`].

mod activation;
mod api;
mod call;
mod durable;

pub use activation::Activation;
pub use activation::directory::Directory;
pub use activation::encoded_payload::EncodedPayload;
pub use activation::erased::{ActivationPhase, ActivationStatus, AnyActivation};
pub use activation::handler_watch::HandlerWatch;
pub use activation::host::collection::{Collection, Entries, Flushed, FlushedObject};
pub use activation::host::objects::{ATTACHMENTS, Attachment, ObjectAccess, ObjectDownload, ObjectUpload};
pub use activation::host::persistence::{DedupResult, OnCommit, Persistence};
pub use activation::host::step::{
    Draft, Outgoing, REMINDER_ARGUMENTS_BYTES_MAX, REMINDERS_MAX, ReminderChange, SENDS_PER_STEP_MAX,
    STATE_BYTES_MAX,
};
pub use activation::host::{DeadLetter, Host};
pub use activation::options::{ActorOptions, KeptHistory};
pub use activation::pending_commits::ReleaseGuard;
pub use activation::reminder_info::{MisfirePolicy, ReminderInfo};
pub use activation::type_info::TypeInfo;
pub use api::actor::{Actor, Durable, Handler};
pub use api::attachments::{
    AttachmentError, AttachmentReader, AttachmentWriter, Attachments, LargeBlobWriter,
};
pub use api::call::{Call, CallFuture};
pub use api::collections::{self, Blob, List, MAP_KEY_BYTES_MAX, Map, StateError, Value};
pub use api::context::Context;
pub use api::described::access::GuestAccess;
pub use api::described::description::{DescriptionError, TypeDescription};
pub use api::described::program::{
    GuestCall, GuestProgram, GuestProgress, GuestRefusal, GuestReply, WaitingGuest,
};
pub use api::described::request::{EndedOperation, GuestMessage, GuestOperation, ObjectPart};
pub use api::environment::ActorEnvironment;
pub use api::failed_message::{Consequence, FailedMessage, FailedMessageHook};
#[doc(hidden)]
pub use api::generated as __private;
pub use api::method::Method;
pub use api::reference::ActorRef;
pub use api::registry::{ActorType, Registry, RegistryError};
pub use api::reminder_error::ReminderError;
pub use api::schedule::Schedule;
pub use api::schema;
pub use api::testing;
pub use call::caller::{Caller, Principal, PrincipalError};
pub use call::chain::Chain;
pub use call::codec;
pub use call::codec::unknown_fields::Fields;
pub use call::envelope::{EncodedCall, Envelope, Payload, Recipient};
pub use call::error::{ActivationError, CallError, NoError};
pub use call::header::Header;
pub use call::invocation_source::{
    InvocationSource, KEY_BYTES_MAX, RequestHash, is_same_request, request_hash,
};
pub use call::limits::ActorLimits;
pub use call::message::{Message, OnError};
pub use call::replay::{answer_not_kept, take_replay_mark};
pub use call::reply_to::ReplyTo;
pub use call::retried_firing::RetriedFiring;
pub use call::retry_policy::{Backoff, RetryPolicy};
pub use call::terminal_error::TerminalError;
pub use durable::large_blob::LargeBlob;
pub use durable::migration::{DELETE, FORGET_PEERS, MIGRATE};
pub use durable::older_form::{MigrateBack, OlderForm};
pub use durable::state_codec::{CollectionVisitor, Migrate, StateCodec, Storable};
pub use durable::stored_state::StoredState;
pub use durable::value_codec::MigrateValue;
pub use durable::version::stored_version;
pub use gritmesh_actor_macros::{Fields, actor, handlers};
