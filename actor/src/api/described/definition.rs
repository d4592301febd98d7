//! A described type with its methods and its program, prepared for running calls.

use std::sync::Arc;

use gritmesh_runtime::{Failure, FailureCode};

use crate::activation::type_info::TypeInfo;
use crate::api::actor_type::{internal_method, unknown_method};
use crate::api::described::program::GuestProgram;
use crate::api::described::state::DescribedState;
use crate::api::schema::TypeSchema;
use crate::call::codec::argument_count;
use crate::call::method_info::MethodInfo;
use crate::durable::state_codec::{CollectionInfo, StateCodec};

/// A method of a described type.
pub(super) struct DescribedMethod {
    pub(super) info: MethodInfo,
    /// The number of parameters without a default.
    pub(super) required: usize,
    /// The number of all parameters.
    pub(super) parameters: usize,
}

/// A described type with the program that runs its handlers.
pub(super) struct DescribedType {
    pub(super) info: TypeInfo,
    pub(super) methods: Vec<DescribedMethod>,
    pub(super) collections: Arc<[CollectionInfo]>,
    /// The codec of the state. `None` for a volatile type.
    pub(super) codec: Option<StateCodec<DescribedState>>,
    pub(super) schema: TypeSchema,
    pub(super) program: Arc<dyn GuestProgram>,
}

impl DescribedType {
    /// The method with this name or alias.
    pub(super) fn method(&self, name: &str) -> Result<&DescribedMethod, Failure> {
        let is_it = |method: &&DescribedMethod| {
            let own = method.info.name;
            own == name || self.schema.methods[own].aliases.iter().any(|alias| alias == name)
        };
        self.methods.iter().find(is_it).ok_or_else(|| {
            let known = self.schema.methods.iter().map(|(name, method)| (name.as_str(), method.internal));
            unknown_method(self.info.name, name, &known.collect::<Vec<_>>())
        })
    }

    /// The failure of a call from outside to an internal method. `None` if the method is not internal.
    pub(super) fn why_internal(&self, name: &str) -> Option<Failure> {
        let method = self.method(name).ok()?.info.name;
        self.schema.methods[method].internal.then(|| internal_method(self.info.name, method))
    }

    /// Checks the number of the arguments. The program checks their types when it decodes them.
    pub(super) fn check(&self, method: &DescribedMethod, arguments: &[u8]) -> Result<(), Failure> {
        let DescribedMethod { info, required, parameters } = method;
        let given = argument_count(arguments);
        if given.is_some_and(|given| (*required..=*parameters).contains(&given)) {
            return Ok(());
        }
        let expected = match required == parameters {
            true => required.to_string(),
            false => format!("{required} to {parameters}"),
        };
        let given = given.map_or_else(|| "an invalid list".to_owned(), |given| given.to_string());
        let detail = format!("`{}::{}` takes {expected} arguments, not {given}", self.info.name, info.name);
        Err(Failure::new(FailureCode::BadArguments, detail))
    }
}
