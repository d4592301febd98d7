//! The actor types that a node hosts.

use std::any::{Any, TypeId};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use gritmesh_runtime::{ActorAddress, BoxFuture, Failure};

use crate::activation::Activation;
use crate::activation::behaviour::Behaviour;
use crate::activation::erased::AnyActivation;
use crate::activation::host::Host;
use crate::activation::info::ActivationInfo;
use crate::activation::type_info::TypeInfo;
use crate::api::actor::Actor;
use crate::api::actor_type::TypeEntry;
use crate::api::failed_message::{FailedMessage, FailedMessageHook};
use crate::api::method::Method;
use crate::api::schema::{Parameter, Schema, TypeSchema};
use crate::durable::migration::is_built_in;

/// Maximum length of an application's version in bytes. The version must be short, because gossip sends it
/// and tables show it.
const VERSION_BYTES_MAX: usize = 64;

/// Number of hexadecimal digits of a schema's hash in the name of a build. A few digits suffice, because
/// operators compare only a few builds with each other.
const SCHEMA_DIGITS: usize = 8;

/// The types that a node hosts, by name, and the version of their application.
#[derive(Clone, Default)]
pub struct Registry {
    types: BTreeMap<String, Arc<dyn ActorType>>,
    resources: BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>,
    failed_message_hook: Option<Arc<FailedMessageHook>>,
    /// The version of the application. Empty if the application has not set one.
    version: String,
    /// The version of the crate that declares the first registered type.
    crate_version: Option<&'static str>,
}

impl Registry {
    /// Creates a registry without actor types.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a type.
    ///
    /// # Errors
    /// If the type's name is invalid or taken, or if two of its methods or collections share a name or an alias.
    pub fn register<A: Actor>(&mut self) -> Result<(), RegistryError> {
        let name = A::TYPE;
        if ActorAddress::new(name, "x").is_err() {
            return Err(RegistryError::BadName { name: name.to_owned() });
        }
        if self.types.contains_key(name) {
            return Err(RegistryError::Taken { name: name.to_owned() });
        }
        let entry = TypeEntry::<A>::new();
        let mut known = BTreeSet::new();
        if let Some(method) =
            entry.methods().iter().flat_map(Method::names).find(|method| !known.insert(*method))
        {
            return Err(RegistryError::TwoMethods { name: name.to_owned(), method });
        }
        let collections = A::STATE_CODEC.map(|codec| codec.collection_fields()).unwrap_or_default();
        let mut known = BTreeSet::new();
        if let Some(collection) =
            collections.iter().flat_map(|field| field.names).find(|name| !known.insert(*name))
        {
            return Err(RegistryError::TwoCollections { name: name.to_owned(), collection });
        }
        self.types.insert(name.to_owned(), Arc::new(RegisteredType(Arc::new(entry))));
        self.crate_version = self.crate_version.or(A::CRATE_VERSION);
        Ok(())
    }

    /// Adds a type that is not a Rust type of the application, see [`TypeDescription`](crate::TypeDescription).
    ///
    /// # Errors
    /// If the type's name is taken.
    pub fn add(&mut self, actor_type: Arc<dyn ActorType>) -> Result<(), RegistryError> {
        let name = actor_type.info().name.to_owned();
        match self.types.entry(name) {
            Entry::Occupied(taken) => Err(RegistryError::Taken { name: taken.key().clone() }),
            Entry::Vacant(free) => {
                free.insert(actor_type);
                Ok(())
            }
        }
    }

    /// Adds a type, and returns the registry, so that all types can be listed in one expression.
    ///
    /// # Panics
    /// If the type's name is invalid or taken, or if two of its methods or collections share a name or an alias.
    #[must_use]
    pub fn with<A: Actor>(mut self) -> Self {
        self.register::<A>().unwrap_or_else(|error| panic!("{error}"));
        self
    }

    /// Sets the version of the application, so that operators can distinguish its builds.
    ///
    /// # Errors
    /// If the version is empty, has more than 64 bytes, or contains anything but ASCII letters, digits and
    /// punctuation.
    pub fn set_version(&mut self, version: impl Into<String>) -> Result<(), RegistryError> {
        let version = version.into();
        if !is_version(&version) {
            return Err(RegistryError::BadVersion { version });
        }
        self.version = version;
        Ok(())
    }

    /// If the application has not set a version, uses the version of the crate that declares the first registered
    /// type. A crate that was built without Cargo has no version.
    pub fn set_default_version(&mut self) {
        if self.version.is_empty() {
            let version = self.crate_version.filter(|version| is_version(version));
            self.version = version.unwrap_or_default().to_owned();
        }
    }

    /// The name of this build: the version of the application, if it has one, and a hash of the
    /// [schema](Self::schema) of its types, as in `1.4.2+3fa9c1d2`. Builds with equal hashes can read the
    /// same states and messages.
    pub fn build(&self) -> String {
        let schema = serde_json::to_vec(&self.schema()).expect("all keys of a schema are strings");
        let hash = blake3::hash(&schema).to_hex();
        let separator = if self.version.is_empty() { "" } else { "+" };
        format!("{}{separator}{}", self.version, &hash[..SCHEMA_DIGITS])
    }

    /// Adds the types and resources of another registry, and takes its version if this registry has none.
    ///
    /// # Errors
    /// If a name is taken. Types that were added before the error stay in the registry.
    pub fn extend(&mut self, other: Self) -> Result<(), RegistryError> {
        for (name, of) in other.types {
            match self.types.entry(name) {
                Entry::Vacant(place) => drop(place.insert(of)),
                Entry::Occupied(taken) => return Err(RegistryError::Taken { name: taken.key().clone() }),
            }
        }
        self.resources.extend(other.resources);
        if other.failed_message_hook.is_some() {
            self.failed_message_hook = other.failed_message_hook;
        }
        if self.version.is_empty() {
            self.version = other.version;
        }
        self.crate_version = self.crate_version.or(other.crate_version);
        Ok(())
    }

    /// A copy of the registry with `changes` applied: `Some` adds or replaces the named type, and `None` removes it.
    #[must_use]
    pub fn with_changes(&self, changes: BTreeMap<String, Option<Arc<dyn ActorType>>>) -> Self {
        let mut changed = self.clone();
        for (name, of_type) in changes {
            match of_type {
                Some(of_type) => drop(changed.types.insert(name, of_type)),
                None => drop(changed.types.remove(&name)),
            }
        }
        changed
    }

    /// All types, sorted by name.
    pub fn types(&self) -> impl Iterator<Item = &Arc<dyn ActorType>> {
        self.types.values()
    }

    /// Provides a resource to the actors of this node: a client of another service, a connection pool,
    /// settings. Handlers find it by its type. A second resource of the same type replaces the first.
    pub fn provide<T: Any + Send + Sync>(&mut self, resource: Arc<T>) {
        self.resources.insert(TypeId::of::<T>(), resource);
    }

    /// The same registry with one more resource, see [`Registry::provide`].
    #[must_use]
    pub fn with_resource<T: Any + Send + Sync>(mut self, resource: Arc<T>) -> Self {
        self.provide(resource);
        self
    }

    /// Reports failed messages and reminders to the application: each refusal after which a message is retried,
    /// each dead letter, and each actor that the node pauses. The node that detects a failure calls `hook` in the
    /// background, for one failed message at a time. While 1,024 reports wait for the hook, further failures are
    /// only counted. A second hook replaces the first.
    ///
    /// ```
    /// use gritmesh_actor::{Consequence, Registry};
    ///
    /// let mut types = Registry::new();
    /// types.on_failed_message(|message| async move {
    ///     if message.consequence == Consequence::DeadLetter {
    ///         eprintln!("{} {} needs attention: {}", message.actor, message.method, message.detail);
    ///     }
    /// });
    /// ```
    pub fn on_failed_message<T>(&mut self, hook: impl Fn(FailedMessage) -> T + Send + Sync + 'static)
    where
        T: Future<Output = ()> + Send + 'static,
    {
        let hook = move |message: FailedMessage| -> BoxFuture<()> { Box::pin(hook(message)) };
        self.failed_message_hook = Some(Arc::new(hook));
    }

    /// The application's function that handles failed messages.
    pub const fn failed_message_hook(&self) -> Option<&Arc<FailedMessageHook>> {
        self.failed_message_hook.as_ref()
    }

    /// The provided resource whose Rust type has this `TypeId`.
    pub fn resource(&self, of_type: TypeId) -> Option<Arc<dyn Any + Send + Sync>> {
        self.resources.get(&of_type).cloned()
    }

    /// The actor type with this name.
    pub fn get(&self, name: &str) -> Option<&Arc<dyn ActorType>> {
        self.types.get(name)
    }

    /// The schema of these types, for a comparison with another build.
    pub fn schema(&self) -> Schema {
        Schema { types: self.types.iter().map(|(name, of)| (name.clone(), of.schema().clone())).collect() }
    }

    /// The names of all types, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.types.keys().map(String::as_str)
    }
}

/// Whether a text can be the version of an application.
fn is_version(text: &str) -> bool {
    (1..=VERSION_BYTES_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.types.keys()).finish()
    }
}

/// Why a type cannot be registered, or a version cannot be set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegistryError {
    /// The name of an actor type is empty, too long, or has a forbidden character.
    #[error("`{name}` cannot name an actor type: use letters, digits, `_`, `-` and `.`")]
    BadName {
        /// The invalid name.
        name: String,
    },
    /// Another type with this name is already registered.
    #[error("two actor types are called `{name}`")]
    Taken {
        /// The name that both types have.
        name: String,
    },
    /// Two methods share a name.
    #[error("type `{name}` has two methods called `{method}`")]
    TwoMethods {
        /// The type that has both methods.
        name: String,
        /// The name that both methods have.
        method: &'static str,
    },
    /// Two collections would share their entries.
    #[error("type `{name}` stores two collections as `{collection}`: change the name or the alias of one")]
    TwoCollections {
        /// The type that has both collections.
        name: String,
        /// The name that both collections have.
        collection: &'static str,
    },
    /// The version of the application is invalid.
    #[error(
        "`{version}` cannot be the version of an application: use 1 to {VERSION_BYTES_MAX} ASCII letters, \
         digits and punctuation, without spaces"
    )]
    BadVersion {
        /// The invalid version, as the application has set it.
        version: String,
    },
}

/// A registered actor type in type-erased form.
pub trait ActorType: Send + Sync {
    /// The type's name, options and durability. The `info()` of each activation of this type points to this same value.
    /// So a node compares the pointers to find the activations that still run a replaced build.
    fn info(&self) -> &TypeInfo;

    /// Checks whether the method exists and the arguments fit, without running it.
    ///
    /// # Errors
    /// The failure that a call would end with.
    fn check(&self, method: &str, arguments: &[u8]) -> Result<(), Failure>;

    /// The parameters of a method, in order.
    ///
    /// # Errors
    /// If the type has no such method.
    fn parameters(&self, method: &str) -> Result<&[Parameter], Failure>;

    /// Whether the method exists and is a query.
    fn is_query(&self, method: &str) -> bool;

    /// The failure of a call from outside to an internal method. `None` if the method is not internal.
    fn why_internal(&self, method: &str) -> Option<Failure>;

    /// The type's schema.
    fn schema(&self) -> &TypeSchema;

    /// Creates an activation, which the caller must start.
    fn create(&self, address: ActorAddress, host: Arc<dyn Host>) -> Arc<dyn AnyActivation>;
}

struct RegisteredType<A: Actor>(Arc<TypeEntry<A>>);

impl<A: Actor> ActorType for RegisteredType<A> {
    fn info(&self) -> &TypeInfo {
        self.0.info()
    }

    fn check(&self, method: &str, arguments: &[u8]) -> Result<(), Failure> {
        if self.info().durable && is_built_in(method) {
            return Ok(());
        }
        self.0.method(method)?.check(arguments)
    }

    fn parameters(&self, method: &str) -> Result<&[Parameter], Failure> {
        let name = self.0.method(method)?.name();
        Ok(&self.0.schema().methods[name].parameters)
    }

    fn is_query(&self, method: &str) -> bool {
        self.0.method(method).is_ok_and(Method::is_query)
    }

    fn why_internal(&self, method: &str) -> Option<Failure> {
        self.0.why_internal(method)
    }

    fn schema(&self) -> &TypeSchema {
        self.0.schema()
    }

    fn create(&self, address: ActorAddress, host: Arc<dyn Host>) -> Arc<dyn AnyActivation> {
        let now_s = host.coarse_seconds();
        let behaviour: Arc<dyn Behaviour<_>> = Arc::<TypeEntry<A>>::clone(&self.0);
        let info = ActivationInfo { address, host };
        Arc::new(Activation::new(info, behaviour, now_s))
    }
}
