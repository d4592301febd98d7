//! The description of an actor type, and its checks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gritmesh_runtime::{ActorAddress, NAME_BYTES_MAX};

use crate::activation::options::ActorOptions;
use crate::activation::type_info::TypeInfo;
use crate::api::actor_type::BUILT_IN;
use crate::api::described::actor_type::SharedType;
use crate::api::described::definition::{DescribedMethod, DescribedType};
use crate::api::described::program::GuestProgram;
use crate::api::described::request::is_method_name;
use crate::api::described::state;
use crate::api::registry::ActorType;
use crate::api::schema::{MethodSchema, Shape, TypeSchema};
use crate::call::message::OnError;
use crate::call::method_info::MethodInfo;
use crate::call::retry_policy::RetryPolicy;
use crate::durable::state_codec::CollectionInfo;

/// An actor type as data.
#[derive(Clone, Debug)]
pub struct TypeDescription {
    /// The type's name in addresses.
    pub name: String,
    /// Mailbox capacity, idle time and kept history.
    pub options: ActorOptions,
    /// The methods, and the fields of the state. Handlers can use only the collections that are listed as fields.
    pub schema: TypeSchema,
    /// What happens to messages that a method refuses, by the method's name. By default, they are retried.
    pub on_error: BTreeMap<String, OnError>,
}

/// Why a description is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DescriptionError {
    /// The name of the type is invalid.
    #[error(
        "`{name}` cannot name an actor type: use letters, digits, `_`, `-` and `.`, and do not begin with \
         `{BUILT_IN}`"
    )]
    TypeName {
        /// The invalid name.
        name: String,
    },
    /// The name of a method is invalid.
    #[error("`{method}` cannot name a method of `{name}`: use 1 to {NAME_BYTES_MAX} letters, digits and `_`")]
    MethodName {
        /// The type that has the method.
        name: String,
        /// The name of the method.
        method: String,
    },
    /// Two methods share a name.
    #[error("type `{name}` has two methods called `{method}`")]
    RepeatedMethod {
        /// The type that has both methods.
        name: String,
        /// The name that both methods have.
        method: String,
    },
    /// The name of a field is reserved for Gritmesh.
    #[error("`{field}` cannot name a field of `{name}`: names that begin with `$` or `#` belong to Gritmesh")]
    FieldName {
        /// The type that has the field.
        name: String,
        /// The name of the field.
        field: String,
    },
    /// The type migrates states, but has no version.
    #[error("type `{name}` migrates states, but has no version: give it a version of at least 1")]
    WithoutVersion {
        /// The type that needs a version.
        name: String,
    },
}

impl TypeDescription {
    /// Makes an actor type, whose handlers `program` runs.
    ///
    /// The names of the type, its methods and its collections stay in memory until the process ends. They take a few
    /// hundred bytes. Names are `&'static str` for all types, because a reference count would slow down calls to native
    /// actors.
    ///
    /// # Errors
    /// If a name is invalid or repeated, or if the type migrates states without a version.
    pub fn into_type(self, program: Arc<dyn GuestProgram>) -> Result<Arc<dyn ActorType>, DescriptionError> {
        self.check()?;
        let Self { name, options, schema, on_error } = self;
        let info = TypeInfo { name: leaked(&name), options, durable: schema.durable };
        let method = |(name, method): (&String, &MethodSchema)| DescribedMethod {
            info: MethodInfo {
                name: leaked(name),
                query: method.query,
                on_error: on_error.get(name).copied().unwrap_or(OnError::Retry(RetryPolicy::DEFAULT)),
            },
            required: method.parameters.iter().take_while(|parameter| !parameter.optional).count(),
            parameters: method.parameters.len(),
        };
        let methods = schema.methods.iter().map(method).collect();
        let is_collection = |(_, shape): &(&String, &Shape)| shape.value().is_collection();
        // A volatile actor gets no collections, because they would use the node's memory without a limit.
        let fields = schema.state.iter().filter(|_| schema.durable);
        let collections: Arc<[CollectionInfo]> = fields.filter(is_collection).map(collection_of).collect();
        let codec = schema.durable.then(|| state::codec(&schema, &collections));
        let described = DescribedType { info, methods, collections, codec, schema, program };
        Ok(Arc::new(SharedType::new(described)))
    }

    fn check(&self) -> Result<(), DescriptionError> {
        let name = self.name.clone();
        if ActorAddress::new(&name, "x").is_err() || name.starts_with(BUILT_IN) {
            return Err(DescriptionError::TypeName { name });
        }
        if self.schema.migrates && self.schema.version == 0 {
            return Err(DescriptionError::WithoutVersion { name });
        }
        // Names with `$` or `#` are reserved for the actor's list of large objects and the version of its state.
        if let Some(field) = self.schema.state.keys().find(|field| field.starts_with(['$', '#'])) {
            return Err(DescriptionError::FieldName { name, field: field.clone() });
        }
        let mut known = BTreeSet::new();
        for (method, schema) in &self.schema.methods {
            for method in std::iter::once(method).chain(&schema.aliases) {
                if !is_method_name(method) {
                    return Err(DescriptionError::MethodName { name, method: method.clone() });
                }
                if !known.insert(method) {
                    return Err(DescriptionError::RepeatedMethod { name, method: method.clone() });
                }
            }
        }
        Ok(())
    }
}

fn leaked(name: &str) -> &'static str {
    Box::leak(Box::<str>::from(name))
}

/// Converts a collection field of the schema to the `CollectionInfo` that the module `durable` needs.
fn collection_of((name, shape): (&String, &Shape)) -> CollectionInfo {
    let has_values = !matches!(shape.value(), Shape::Value(_) | Shape::Blob);
    CollectionInfo::untyped(Box::leak(Box::new([leaked(name)])), has_values)
}
