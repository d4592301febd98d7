//! The attributes `#[actor]` and `#[handlers]`, which make an actor from a struct and its `impl` block, and
//! `#[derive(Fields)]` for structs inside the actor's state.
//!
//! **Problem.** A typed actor needs a message type, a handler and a reference method for each of its methods.
//! Written by hand, this is four times as much code, and its parts soon no longer match.
//!
//! **Design.** `#[actor]` sees only the struct, and `#[handlers]` sees only the `impl` block. A hidden trait,
//! `Declared`, connects them:
//!
//! ```text
//!   #[actor] struct Counter            ──►  CounterRef            the typed reference
//!                                           __CounterMessage<N, T>  method number N with the arguments T
//!                                           impl Declared         name, options, Ref, storage of the state
//!   #[handlers] impl Counter           ──►  the block as written
//!                                           impl Message + impl Handler + CounterRef::method, for each method
//!                                           impl Actor            from Declared and the lifecycle functions
//! ```
//!
//! The message type needs the visibility of the actor. The `impl` block does not show the visibility, so
//! `#[actor]` generates the message type. A mistake in one method is reported at its tokens, and everything
//! else is still generated, so that one mistake yields one error.
//!
//! **Deliberately absent.** Generic actors and generic handlers: a type has one name in the cluster, and a
//! message has one encoding.

mod actor;
mod arguments;
mod expansion;
mod fields;
mod handlers;
mod method;
mod on_error;
mod stored_field;
mod tokens;

use proc_macro::TokenStream;

/// Declares a struct or an enum as the state of an actor, and defines its typed reference: `Counter` gets a
/// `CounterRef`. The actor's handlers follow in an `impl` block with [`macro@handlers`].
///
/// ```text
/// #[actor]
/// #[derive(Default, Serialize, Deserialize)]
/// struct Counter { value: u64 }
/// ```
///
/// The actor is durable: a caller gets its answer only after a majority of the replicas has the step on disk.
/// Serde stores the fields by name. A field that a later build adds starts with its value in `Default`. A
/// field that a build does not know is preserved. If a field is a `Map`, `List`, `Value` or `Blob`, a step
/// stores only the changes, so such a field may have any size.
///
/// `#[serde(rename, alias, skip)]` also applies to these collection fields. If a collection has aliases, its entries
/// stay under the first alias, so that a build with the former name finds them.
///
/// * `volatile`: the state exists only in memory, and is created again after the actor was passivated or
///   moved.
/// * `name = "counter"`: the type's name in addresses. Default: the struct's name in snake case.
/// * `idle_after = "60s"`: how long the actor stays in memory while idle. Default `5m`.
/// * `mailbox_capacity = 100`: the maximum number of queued calls and messages. Default 1000.
/// * `history(steps = 100, days = 7)`: a step is deleted when there are a hundred newer steps, or when it is
///   a week old. Without `steps`, any number of steps may stay. Without `days`, steps of any age may stay.
///   `age = "90m"` replaces `days`. With `history(forever)`, no step is deleted. Default: the settings of the
///   node.
/// * `removed("venue", "hall.city")`: fields of earlier builds. The actor's next step removes them from the
///   state.
/// * `version = 1`: the version that is written into each stored state. `readable_from = 1` declares that
///   code of version 1 can still read the states that this version writes.
/// * `crate = path`: the path of the actor crate. Default `::gritmesh::actor`.
///
/// `#[migrate(function)]` on a `Map` or a `List` converts the values that an older version wrote. The function gets
/// that version and a `StoredState`, and returns a `Result` with the new value.
#[proc_macro_attribute]
pub fn actor(arguments: TokenStream, item: TokenStream) -> TokenStream {
    actor::expand(arguments.into(), item.into()).into()
}

/// Makes every method of an `impl` block a handler, and gives the actor's reference a method of the same
/// name. An actor has exactly one such block.
///
/// ```text
/// #[handlers]
/// impl Counter {
///     async fn add(&mut self, n: u64, ctx: &mut Context<'_>) -> Result<u64, CounterError> { .. }
///     #[query]
///     fn get(&self) -> u64 { self.value }
/// }
/// ```
///
/// * Arguments and answers are sent between nodes, so they must be owned serde types. `&mut Context<'_>` may
///   be at any position and does not count as an argument.
/// * `Result<T, E>` is an answer `T` or an error `E`. An alias of a `Result` does not compile. A method with any
///   other return type never fails.
/// * `#[query]` marks a method that takes `&self` and only reads.
/// * `#[internal]`: only actors and code next to a node can call the method. Calls over HTTP and from the
///   command line are refused.
/// * `#[alias("charge")]`: a former name of a method. Messages, reminders and callers of an older build can
///   still use it.
/// * `#[default]` or `#[default(value)]` on the last parameters: the value of a parameter if a caller of an
///   older build does not send it.
/// * `#[on_error(retry = 50)]`, `#[on_error(dead_letter)]` or `#[on_error(accept)]`: what happens to a
///   message that the method refuses. Without it, the message becomes a dead letter after 20 attempts,
///   including the first.
/// * `#[on_error(retry(attempts = 50, age = "2h", backoff = "1s", backoff_max = "10m"))]`: how long and at
///   which intervals the message is retried. With `reminder_goes_on`, a recurring reminder continues while one
///   of its firings is retried.
/// * `async fn activate(ctx: &mut Context<'_>) -> Result<Self, ActivationError>` activates a volatile actor
///   (default: `Default::default()`). `async fn deactivate(&mut self, ctx: &mut Context<'_>)` runs before the
///   actor leaves memory.
/// * `fn migrate(from: u32, old: StoredState<'_>) -> Result<Self, StateError>` converts a state of an older version.
///   It gets the states of every older version, so it must check `from`.
///   `fn migrate_back(&self) -> Option<OldState>` converts the state to the form of the version `readable_from`.
/// * Functions without `self` and constants stay unchanged. Every method of this block is a handler, so
///   private methods belong in another block.
/// * `#[handlers(crate = path)]`: the path of the actor crate. Default `::gritmesh::actor`.
#[proc_macro_attribute]
pub fn handlers(arguments: TokenStream, item: TokenStream) -> TokenStream {
    handlers::expand(arguments.into(), item.into()).into()
}

/// Preserves the unknown fields of a struct inside the state of a durable actor, or inside a value of a collection. For
/// example, if a newer build has added a field to the struct, the steps of an older build leave this field unchanged.
///
/// ```text
/// #[derive(Default, Serialize, Deserialize, Fields)]
/// #[serde(default)]
/// struct Venue { name: String }
/// ```
///
/// * A field can contain the struct directly, in an `Option` or in a `Box`. Inside a `Vec` or a map of the
///   standard library, the struct loses its unknown fields.
/// * If another struct, or a value of a collection, contains the struct, this outer struct or value must
///   derive `Fields`, too.
/// * `#[fields(crate = path)]`: the path of the actor crate. Default `::gritmesh::actor`.
#[proc_macro_derive(Fields, attributes(fields))]
pub fn fields(item: TokenStream) -> TokenStream {
    fields::expand(item.into()).into()
}
