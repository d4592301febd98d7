//! Support for the code that the macros generate. Not part of the public interface.

pub use crate::call::caller::ActorAddress;
pub use crate::call::codec::unknown_fields::Structs;
pub use crate::durable::older_form::OlderForm;

use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::activation::options::ActorOptions;
use crate::api::actor::Actor;
use crate::api::collections::{List, Map};
use crate::call::codec;
use crate::call::codec::unknown_fields::Fields;
use crate::call::terminal_error::TerminalError;
use crate::durable::contents::CollectionField;
use crate::durable::state_codec::{CollectionVisitor, StateCodec};
use crate::durable::state_error::StateError;

/// The declarations of `#[actor]`, which `#[handlers]` uses to implement [`Actor`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not declared as an actor",
    label = "this has handlers, but its definition has no `#[actor]`",
    note = "put `#[actor]` or `#[actor(volatile)]` on the definition of `{Self}`"
)]
pub trait Declared: Sized {
    /// The type's name in addresses.
    const TYPE: &'static str;
    /// How the actor's state is stored. `None` for a volatile actor.
    const STATE_CODEC: Option<StateCodec<Self>>;
    /// The typed reference.
    type Ref;

    /// Mailbox capacity, idle time and kept history.
    fn options() -> ActorOptions;
}

/// Makes the compiler report an actor without handlers.
pub const fn assert_actor<A: Actor>() {}

/// An actor that can start without an `activate` function.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be activated",
    label = "this has neither `Default` nor an `activate` function",
    note = "derive `Default` for `{Self}`, or write `async fn activate(ctx: &mut Context<'_>) -> Result<Self, \
            ActivationError>` in its `#[handlers]` block"
)]
pub trait ActivatedByDefault: Sized {
    /// The initial state of an actor.
    fn start() -> Self;
}

#[diagnostic::do_not_recommend]
impl<T: Default> ActivatedByDefault for T {
    fn start() -> Self {
        Self::default()
    }
}

/// A type that can be an argument of a handler.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be an argument of a handler",
    label = "this argument cannot be sent between nodes",
    note = "arguments must be `Send` and implement `serde::Serialize` and `serde::Deserialize`"
)]
pub trait Argument: Serialize + DeserializeOwned + Send + 'static {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned + Send + 'static> Argument for T {}

/// A volatile actor.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is durable, so it has no `activate`",
    label = "a durable actor starts with its `Default`, and is later loaded from the store",
    note = "mark fields that are not stored with `#[serde(skip)]`: they start with their `Default`"
)]
pub trait Volatile {}

/// Makes the compiler report a durable actor that has an `activate` function.
pub const fn assert_volatile<A: Volatile>() {}

/// A field of a durable actor, with the names under which a collection may be stored.
///
/// Both `VisitCollection` and `VisitPlain` have a method `visit`. If the field is a collection, method resolution picks
/// [`VisitCollection`], because its receiver needs one reference less. For any other field, it picks `VisitPlain`,
/// which does nothing. This way, a collection is recognised even behind a type alias.
#[derive(Debug)]
pub struct Field<'a, T>(pub &'a mut T, pub &'static [&'static str]);

/// A field that is a collection.
pub trait VisitCollection {
    /// Passes the collection to `visitor`.
    fn visit(&mut self, visitor: &mut CollectionVisitor<'_>);
}

impl<T: CollectionField> VisitCollection for Field<'_, T> {
    fn visit(&mut self, visitor: &mut CollectionVisitor<'_>) {
        visitor.collection(self.1, self.0);
    }
}

/// A field that is not a collection.
pub trait VisitPlain {
    /// Ignores the field.
    fn visit(&mut self, _: &mut CollectionVisitor<'_>) {}
}

impl<T> VisitPlain for &mut Field<'_, T> {}

/// The type of a field. Method resolution chooses between `ListStructs` and `ListNothing` as it does for
/// [`Field`].
#[derive(Debug)]
pub struct FieldType<T>(PhantomData<fn() -> T>);

impl<T> FieldType<T> {
    /// The only value of this type.
    pub const VALUE: Self = Self(PhantomData);
}

impl<T, E> FieldType<Result<T, E>> {
    /// Takes precedence over [`NotResult::IS_RESULT`].
    pub const IS_RESULT: bool = true;
}

/// The return type of a handler that cannot fail. The macro sees only its name, which may be an alias of a `Result`.
pub trait NotResult {
    /// Whether the type is a `Result`.
    const IS_RESULT: bool = false;
}

impl<T> NotResult for FieldType<T> {}

/// A type that derives `Fields`.
pub trait ListStructs {
    /// Adds the type, and the structs inside it that derive `Fields`, to `structs`.
    fn list(&self, structs: &mut Structs);
}

impl<T: Fields> ListStructs for FieldType<T> {
    fn list(&self, structs: &mut Structs) {
        T::list_structs(structs);
    }
}

/// A type that does not derive `Fields`.
pub trait ListNothing {
    /// Adds nothing.
    fn list(&self, _: &mut Structs) {}
}

impl<T> ListNothing for &FieldType<T> {}

/// A type that contains no collection. The check uses `Unpin`: every type in a state is `Unpin`, except for collections
/// and the types that contain them.
///
/// `Box`, `Arc` and `BTreeMap` are always `Unpin`, so a collection inside them is refused only at run time.
#[diagnostic::on_unimplemented(
    message = "the collection in `{Self}` cannot be stored",
    label = "only the actor's own struct can have collections",
    note = "make the `Map`, `List`, `Value` or `Blob` a field of the actor itself"
)]
pub trait WithoutCollection {}

#[diagnostic::do_not_recommend]
impl<T: Unpin> WithoutCollection for T {}

/// Makes the compiler report a type that contains a collection.
pub fn assert_no_collection<T: WithoutCollection>(_: FieldType<T>) {}

/// Selects the value type of a collection, for the check against nested collections. Method resolution chooses between
/// `InsideCollection` and `InsidePlain` as it does for [`Field`].
pub trait InsideCollection {
    /// The type of the values.
    type Inner;

    /// Returns the type of the collection's values, which must not contain another collection.
    fn inside(&self) -> FieldType<Self::Inner>;
}

impl<T: CollectionField> InsideCollection for FieldType<T> {
    type Inner = T::Item;

    fn inside(&self) -> FieldType<T::Item> {
        FieldType::VALUE
    }
}

/// A type that is not a collection.
pub trait InsidePlain {
    /// The type itself.
    type Inner;

    /// Returns the type itself, which must not contain a collection.
    fn inside(&self) -> FieldType<Self::Inner>;
}

impl<T> InsidePlain for &FieldType<T> {
    type Inner = T;

    fn inside(&self) -> FieldType<T> {
        FieldType::VALUE
    }
}

/// The error of a handler. Method resolution chooses between `DeclaredTerminal` and `NeverTerminal` as it does
/// for [`Field`].
#[derive(Debug)]
pub struct HandlerError<'a, E>(pub &'a E);

/// An error that declares whether it is terminal.
pub trait DeclaredTerminal {
    /// Whether a retry is useless after this error.
    fn is_terminal(&self) -> bool;
}

impl<E: TerminalError> DeclaredTerminal for HandlerError<'_, E> {
    fn is_terminal(&self) -> bool {
        self.0.is_terminal()
    }
}

/// An error that does not implement [`TerminalError`].
pub trait NeverTerminal {
    /// Returns false.
    fn is_terminal(&self) -> bool {
        false
    }
}

impl<E> NeverTerminal for &HandlerError<'_, E> {}

/// A collection whose values can be migrated.
#[diagnostic::on_unimplemented(
    message = "the values of `{Self}` cannot be migrated",
    label = "`#[migrate]` goes on a `Map` or a `List`"
)]
pub trait MigratedCollection {
    /// The type of the values.
    type Value: Serialize;
}

impl<K, V: Serialize> MigratedCollection for Map<K, V> {
    type Value = V;
}

impl<T: Serialize> MigratedCollection for List<T> {
    type Value = T;
}

/// Encodes the result of a migration of one value in the collection `C`.
///
/// # Errors
/// If the migration has failed, or the new value cannot be encoded.
pub fn migrated<C: MigratedCollection>(value: Result<C::Value, StateError>) -> Result<Vec<u8>, StateError> {
    Ok(codec::encode(&value?)?)
}

/// Makes the compiler report a type that cannot be an argument.
pub const fn assert_argument<T: Argument>() {}
