//! The reasons why a module is refused.

use gritmesh_actor::DescriptionError;
use gritmesh_runtime::Failure;

/// The reason why a module is refused. None of these errors affects other modules.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GuestError {
    /// The bytes are not a WebAssembly module, or the module uses a feature that guests may not use.
    #[error("this is no WebAssembly module that a node can run: {detail}")]
    Invalid {
        /// What is wrong, and where in the module.
        detail: String,
    },
    /// The module exceeds a limit.
    #[error("the module has {found} {what}, more than {limit}")]
    LimitExceeded {
        /// The name of the quantity that exceeds the limit.
        what: &'static str,
        /// The number in the module.
        found: u64,
        /// The largest number that a module may have.
        limit: u64,
    },
    /// The module imports a function that this node does not provide.
    #[error(
        "the module imports `{module}.{name}`, which this node does not have: a module can import only the \
         functions that this release lists in `docs/abi.md`"
    )]
    UnknownImport {
        /// The module name in the import, such as `gritmesh_1.1`.
        module: String,
        /// The name of the missing function.
        name: String,
    },
    /// The module lacks an export that every guest must have.
    #[error("the module does not export {export}: build it with the guest library")]
    MissingExport {
        /// The name of the export that every guest needs.
        export: &'static str,
    },
    /// The module cannot be compiled or started.
    #[error("the module cannot be started: {detail}")]
    Unusable {
        /// The error of the compiler, or of the module's start.
        detail: String,
    },
    /// The module could not describe its actor types.
    #[error("the module does not describe its actor types: {detail}")]
    BadDescription {
        /// Why the description cannot be read.
        detail: String,
    },
    /// The module was stopped while it was initialized, or while it described its types.
    #[error("the module was stopped before it had described its actor types: {0}")]
    Stopped(Failure),
    /// The bundle has limits for an actor type that its module lacks.
    #[error("the bundle has limits for the actor type `{name}`, but its module has only {}", known.join(", "))]
    UnknownType {
        /// The name in the bundle.
        name: String,
        /// The names of the module's types.
        known: Vec<String>,
    },
    /// A new instance of the module has more memory than its handlers may have.
    #[error(
        "the module begins with {needed_kib} KiB of memory, and may have only {limit_kib} KiB: raise `memory` in the \
         `gritmesh.toml` of its bundle, or the setting `limits.guest_memory` of the nodes"
    )]
    TooLittleMemory {
        /// The memory of a new instance.
        needed_kib: u64,
        /// The lowest limit of the module's types.
        limit_kib: u64,
    },
    /// One of the types is invalid.
    #[error(transparent)]
    BadType(#[from] DescriptionError),
}

impl GuestError {
    /// The stable, machine-readable code of this error.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Invalid { .. } => "invalid_module",
            Self::LimitExceeded { .. } | Self::TooLittleMemory { .. } => "module_limit_exceeded",
            Self::UnknownImport { .. } => "unknown_import",
            Self::MissingExport { .. } => "missing_export",
            Self::Unusable { .. } => "unusable_module",
            Self::BadDescription { .. } | Self::BadType(_) => "bad_description",
            Self::UnknownType { .. } => "unknown_type",
            Self::Stopped(failure) => failure.code.as_str(),
        }
    }
}
