//! The checks of a module before it is compiled. Compiling an unsuitable module could take very long.

use wasmer::sys::wasmparser::{
    BinaryReaderError, DataKind, DataSectionReader, ElementItems, ElementSectionReader, ExternalKind,
    FunctionBody, Operator, Parser, Payload, TypeRef, Validator, WasmFeatures,
};

use crate::error::GuestError;
use crate::imports;

/// Maximum size of a module.
const MODULE_BYTES_MAX: u64 = 16 << 20;
/// Maximum number of imports. A module may import a function several times, and each instance creates every import.
const IMPORTS_MAX: u64 = 100;
/// Maximum number of exports. Each instance creates every export. Guests usually have about ten.
const EXPORTS_MAX: u64 = 1_000;
/// Maximum size of the names of all exports. Each instance has its own copy, outside of its memory.
const EXPORT_NAME_BYTES_MAX: u64 = 64 << 10;
/// Maximum size of the passive data segments. Each instance has its own copy, outside of its memory.
const PASSIVE_BYTES_MAX: u64 = 256 << 10;
/// Maximum number of functions, and of their types.
const FUNCTIONS_MAX: u64 = 20_000;
/// Maximum number of global variables.
const GLOBALS_MAX: u64 = 1_000;
/// Maximum number of data segments, and of element segments, which hold table entries.
const SEGMENTS_MAX: u64 = 20_000;
/// Maximum number of tables.
const TABLES_MAX: u64 = 4;
/// Maximum number of entries of a table. Each instance has its own copy.
const TABLE_ENTRIES_MAX: u64 = 10_000;
/// Maximum size of a function. For ordinary code, the compiler needs a few hundred times this size in memory, and the
/// compile time grows faster than the size.
const FUNCTION_BYTES_MAX: u64 = 1 << 20;
/// Maximum number of parameters of a function, and of its results.
const PARAMETERS_MAX: u64 = 100;
/// Maximum number of local variables of a function.
const LOCALS_MAX: u64 = 5_000;

/// The exports that every guest has.
const EXPORTS: [(&str, ExternalKind); 5] = [
    ("memory", ExternalKind::Memory),
    ("gm_abi_1", ExternalKind::Func),
    ("gm_alloc", ExternalKind::Func),
    ("gm_describe", ExternalKind::Func),
    ("gm_handle", ExternalKind::Func),
];

/// Checks a module. `memory_pages` is the limit for its initial memory.
pub(crate) fn check(module: &[u8], memory_pages: u32) -> Result<(), GuestError> {
    limit("bytes", module.len() as u64, MODULE_BYTES_MAX)?;
    Validator::new_with_features(features()).validate_all(module).map_err(|error| invalid(&error))?;
    let mut exports = Vec::new();
    for payload in Parser::new(0).parse_all(module) {
        let payload = payload.map_err(|error| invalid(&error))?;
        check_part(payload, memory_pages, &mut exports)?;
    }
    match EXPORTS.iter().find(|required| !exports.contains(*required)) {
        Some(&(export, _)) => Err(GuestError::MissingExport { export }),
        None => Ok(()),
    }
}

/// The WebAssembly features that guests may use. They give the same result on every machine, and cannot make
/// the host allocate unlimited memory.
fn features() -> WasmFeatures {
    WasmFeatures::FLOATS
        | WasmFeatures::GC_TYPES
        | WasmFeatures::MUTABLE_GLOBAL
        | WasmFeatures::SIGN_EXTENSION
        | WasmFeatures::SATURATING_FLOAT_TO_INT
        | WasmFeatures::MULTI_VALUE
        | WasmFeatures::BULK_MEMORY
        | WasmFeatures::REFERENCE_TYPES
}

fn check_part<'a>(
    part: Payload<'a>,
    memory_pages: u32,
    exports: &mut Vec<(&'a str, ExternalKind)>,
) -> Result<(), GuestError> {
    let refused = |error: BinaryReaderError| invalid(&error);
    match part {
        Payload::TypeSection(types) => {
            limit("types", types.count().into(), FUNCTIONS_MAX)?;
            for of in types.into_iter_err_on_gc_types() {
                let of = of.map_err(refused)?;
                limit("parameters", of.params().len() as u64, PARAMETERS_MAX)?;
                limit("results", of.results().len() as u64, PARAMETERS_MAX)?;
            }
        }
        Payload::ImportSection(section) => {
            for (count, import) in (1..).zip(section.into_imports()) {
                limit("imports", count, IMPORTS_MAX)?;
                let import = import.map_err(refused)?;
                let is_function = matches!(import.ty, TypeRef::Func(_));
                if !is_function || !imports::is_known(import.module, import.name) {
                    let (module, name) = (import.module.to_owned(), import.name.to_owned());
                    return Err(GuestError::UnknownImport { module, name });
                }
            }
        }
        Payload::FunctionSection(section) => limit("functions", section.count().into(), FUNCTIONS_MAX)?,
        Payload::GlobalSection(section) => limit("global variables", section.count().into(), GLOBALS_MAX)?,
        Payload::ElementSection(section) => check_elements(section)?,
        Payload::DataSection(section) => check_data(section)?,
        Payload::TableSection(section) => {
            limit("tables", section.count().into(), TABLES_MAX)?;
            for table in section {
                limit("table entries", table.map_err(refused)?.ty.initial, TABLE_ENTRIES_MAX)?;
            }
        }
        Payload::MemorySection(section) => {
            for memory in section {
                check_memory(memory.map_err(refused)?.initial, memory_pages)?;
            }
        }
        Payload::ExportSection(section) => {
            limit("exports", section.count().into(), EXPORTS_MAX)?;
            for export in section {
                let export = export.map_err(refused)?;
                exports.push((export.name, export.kind));
            }
            let bytes = exports.iter().map(|(name, _)| name.len() as u64).sum();
            limit("bytes in names of exports", bytes, EXPORT_NAME_BYTES_MAX)?;
        }
        Payload::CodeSectionEntry(function) => check_function(&function)?,
        _ => {}
    }
    Ok(())
}

/// Checks the initial size of an instance's memory against the limit. Both are in pages.
pub(crate) fn check_memory(pages: u64, memory_pages: u32) -> Result<(), GuestError> {
    let (needed_kib, limit_kib) = (pages.saturating_mul(64), u64::from(memory_pages) * 64);
    if needed_kib > limit_kib { Err(GuestError::TooLittleMemory { needed_kib, limit_kib }) } else { Ok(()) }
}

fn check_elements(section: ElementSectionReader<'_>) -> Result<(), GuestError> {
    limit("element segments", section.count().into(), SEGMENTS_MAX)?;
    let mut entries = 0;
    for segment in section {
        entries += u64::from(match segment.map_err(|error| invalid(&error))?.items {
            ElementItems::Functions(functions) => functions.count(),
            ElementItems::Expressions(_, expressions) => expressions.count(),
        });
    }
    limit("entries in element segments", entries, TABLES_MAX * TABLE_ENTRIES_MAX)
}

fn check_data(section: DataSectionReader<'_>) -> Result<(), GuestError> {
    limit("data segments", section.count().into(), SEGMENTS_MAX)?;
    let mut passive = 0;
    for segment in section {
        let segment = segment.map_err(|error| invalid(&error))?;
        if matches!(segment.kind, DataKind::Passive) {
            passive += segment.data.len() as u64;
        }
    }
    limit("bytes in passive data segments", passive, PASSIVE_BYTES_MAX)
}

fn check_function(function: &FunctionBody<'_>) -> Result<(), GuestError> {
    let refused = |error: BinaryReaderError| invalid(&error);
    limit("bytes in a function", function.range().len() as u64, FUNCTION_BYTES_MAX)?;
    let mut locals = 0;
    for declared in function.get_locals_reader().map_err(refused)? {
        locals += u64::from(declared.map_err(refused)?.0);
    }
    limit("local variables in a function", locals, LOCALS_MAX)?;
    let mut operators = function.get_operators_reader().map_err(refused)?;
    while !operators.eof() {
        let operator = operators.read().map_err(refused)?;
        let changes_table = matches!(
            operator,
            Operator::TableGrow { .. }
                | Operator::TableFill { .. }
                | Operator::TableSet { .. }
                | Operator::TableCopy { .. }
                | Operator::TableInit { .. }
        );
        if changes_table {
            let detail = "it changes a table, which guests may not do".to_owned();
            return Err(GuestError::Invalid { detail });
        }
    }
    Ok(())
}

/// Refuses a module if `found` exceeds `limit`. `what` names the counted items in the error.
pub(crate) fn limit(what: &'static str, found: u64, limit: u64) -> Result<(), GuestError> {
    if found > limit { Err(GuestError::LimitExceeded { what, found, limit }) } else { Ok(()) }
}

fn invalid(error: &BinaryReaderError) -> GuestError {
    GuestError::Invalid { detail: error.to_string() }
}
