//! The schema of a build: the fields, methods and parameters of its actor types. A comparison of two schemas
//! shows before a deployment what would break.
//!
//! **Problem.** Without a check, developers learn only in production whether the next build can read the data
//! of this build.
//!
//! **Design.** A [`Schema`] lists the types of a build with their fields and methods. To find the shape of a
//! type, the library deserializes the type from little or no data, and records which types serde requests.
//! Applications store the schema of the build in production as a file, and [`Schema::compare`] reports what
//! changes with the next build.
//!
//! **Deliberately absent.** The meaning that an application's own code gives to a value.

mod compare;

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use compare::findings::{Finding, Impact};

use crate::activation::panics::catch_panic;
pub use crate::call::codec::Shape;

/// The actor types of a build.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Schema {
    /// The types by name.
    pub types: BTreeMap<String, TypeSchema>,
}

/// The schema of one type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TypeSchema {
    /// Whether the type is durable.
    pub durable: bool,
    /// The version of the type's states; 0 if the states have no version.
    pub version: u32,
    /// The oldest version of the type that can read the states of this version; 0 if no older version can.
    pub readable_from: u32,
    /// Whether the type migrates states of older versions.
    pub migrates: bool,
    /// The plain fields as `migrate_back` writes them for the version `readable_from`. Absent if the type has no such
    /// function.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub older_form: Option<BTreeMap<String, Shape>>,
    /// The collections whose values are migrated from older versions. Absent in JSON if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub migrated_collections: Vec<String>,
    /// The fields of a durable state. Also lists the fields of collection values, under names such as `seats.price`,
    /// and the fields of inner structs that derive `Fields`. If the state is not a struct with named fields, its shape
    /// is listed under an empty name.
    pub state: BTreeMap<String, Shape>,
    /// Maps each collection whose entries are stored under an alias to that alias. Absent in JSON if there are none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub stored_as: BTreeMap<String, String>,
    /// Fields that the type has declared as removed.
    pub removed: Vec<String>,
    /// The methods by name.
    pub methods: BTreeMap<String, MethodSchema>,
}

/// The schema of one method.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MethodSchema {
    /// Names of the method in earlier builds.
    pub aliases: Vec<String>,
    /// Whether the method only reads.
    pub query: bool,
    /// Whether calls from outside are refused. Absent in JSON if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub internal: bool,
    /// The parameters in order.
    pub parameters: Vec<Parameter>,
}

/// A parameter of a method.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parameter {
    /// The parameter's name.
    pub name: String,
    /// The shape of the parameter's type.
    pub shape: Shape,
    /// Whether the parameter has a default, so that a caller may omit it.
    #[serde(default)]
    pub optional: bool,
}

impl Parameter {
    /// A parameter of type `T`.
    pub fn of<T: DeserializeOwned>(name: &str, optional: bool) -> Self {
        // `Shape::of` passes sample values to the application's `Deserialize` code, which may panic.
        let shape = catch_panic(Shape::of::<T>).unwrap_or_default();
        Self { name: name.to_owned(), shape, optional }
    }
}
