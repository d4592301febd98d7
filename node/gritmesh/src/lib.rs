//! Gritmesh: virtual actors on identical nodes.
//!
//! **Problem.** An application has state for each of its users. This state should be in memory, in one place
//! at a time, and reachable from every node. It should also survive the loss of machines. That usually takes
//! an orchestrator, a database and a broker.
//!
//! **Design.** Start a few identical processes. They find each other, distribute the actors among themselves,
//! and route every call to the node that runs its actor. An actor always exists, so no code has to create it
//! or choose its node. The first call activates the actor, and its node passivates it when idle. Three nodes keep its
//! state on their disks, as a chain of steps. A caller gets an answer only after two of these nodes have
//! stored the step that produced it.
//!
//! ```
//! use gritmesh::{Context, Node, actor, handlers};
//!
//! use serde::{Deserialize, Serialize};
//!
//! #[actor]
//! #[derive(Default, Serialize, Deserialize)]
//! struct Cart {
//!     items: Vec<String>,
//! }
//!
//! #[handlers]
//! impl Cart {
//!     fn add(&mut self, item: String) -> usize {
//!         self.items.push(item);
//!         self.items.len()
//!     }
//!
//!     #[query]
//!     fn items(&self) -> Vec<String> {
//!         self.items.clone()
//!     }
//! }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(async {
//! let data = tempfile::tempdir()?;
//! let node = Node::builder()
//!     .data(data.path())
//!     .listen("127.0.0.1:0") // 0 picks a free port
//!     .http("127.0.0.1:0")
//!     .register::<Cart>()
//!     .start()
//!     .await?;
//! node.ready().await;
//!
//! let cart = node.actor::<Cart>("alice");
//! assert_eq!(cart.add("apple".into()).await?, 1);
//! assert_eq!(cart.add("pear".into()).await?, 2);
//! assert_eq!(cart.items().await?, ["apple", "pear"]);
//!
//! node.shutdown().await;
//! # Ok(()) })
//! # }
//! ```
//!
//! An application usually calls [`main`] instead. It then has the command line of the stock binary with its own
//! actors: `cart up`, `cart dev`, `cart call cart/alice add apple`.
//!
//! ```no_run
//! # use gritmesh::{actor, handlers};
//! # #[actor(volatile)] #[derive(Default)] struct Cart;
//! # #[handlers] impl Cart {}
//! fn main() -> std::process::ExitCode {
//!     gritmesh::main(|node| node.register::<Cart>())
//! }
//! ```
//!
//! * [`actor`](macro@actor) and [`handlers`] make an actor from a struct and an `impl` block. The module
//!   [`actor`](mod@actor) has the plain traits behind them.
//! * [`Node`] is a running node, [`NodeBuilder`] its configuration. A process can run several nodes.
//! * [`prelude`] has the imports that nearly every file with actors needs.
//! * [`CallError`] says why a call failed, and whether a retry is safe.
//! * [`Registry`] lists the actors of an application, for its nodes and its tests. [`testing`] calls one handler
//!   without a node.
//! * [`deployments`] has the types with which a program deploys bundles.
//! * [`cli`] is the command line, [`config`] the settings, [`samples`] the actors of the stock binary.
//!
//! `#[actor(volatile)]` declares an actor without durable state. Its state is only in memory, and every
//! activation starts with a new state.
//!
//! **Deliberately absent.** Global state: no static holds a node.

// The macros generate paths that begin with `::gritmesh`. This line makes them valid in this crate, too.
extern crate self as gritmesh;

mod address;
mod builder;
mod bundle;
mod bundle_loader;
pub mod cli;
mod compatible;
pub mod config;
pub mod deployments;
mod files;
mod http;
mod http_client;
mod memory;
mod node;
pub mod prelude;
mod processor;
pub mod samples;
mod secrets;
mod start;
mod start_error;

#[doc(inline)]
pub use gritmesh_actor as actor;
pub use gritmesh_actor::{
    ActivationError, Actor, ActorEnvironment, ActorOptions, ActorRef, Attachment, AttachmentError,
    AttachmentReader, AttachmentWriter, Attachments, Backoff, Blob, Call, CallError, Caller, Consequence,
    Context, FailedMessage, Fields, Handler, KeptHistory, LargeBlob, LargeBlobWriter, List, Map, Message,
    Method, MisfirePolicy, NoError, OnError, Principal, PrincipalError, Registry, RegistryError,
    ReminderError, ReminderInfo, RetryPolicy, Schedule, StateError, StoredState, TerminalError, Value, actor,
    handlers, schema, testing,
};
pub use gritmesh_core::{
    ActorStatus, CatalogEntry, Client, ClusterEvent, ClusterEvents, ClusterStatus, Download, DynamicCall,
    ExpectedRef, LargeObjectError, LargeObjects, Location, Member, MemberState, NodeStatus, ObjectId,
    Readiness, RefChange, StoredObject, Tenant, Upload, VerifiedObject, View,
};
pub use gritmesh_runtime::{
    ActorAddress, AddressError, ClusterId, DEFAULT_TENANT, Failure, FailureCode, Instant, NodeId, NodeInfo,
    UnixTime,
};

pub use builder::NodeBuilder;
pub use cli::main;
pub use compatible::assert_compatible;
pub use node::{Node, NotDrained, NotReady};
pub use start_error::StartError;
