//! Makes the price of a memory instruction depend on the number of bytes that it changes, and records when a
//! guest runs out of memory.
//!
//! **Problem.** Each instruction has a fixed price, but one `memory.fill` can write 64 MiB.
//!
//! **Design.** Before such an instruction, an inserted loop counts down the number of bytes. The instructions of
//! the loop cost points like all others. After each `memory.grow`, inserted code records whether the memory grew.
//! So the host can distinguish a failed allocation from other errors of the guest. The actor types of a module share
//! its compiled code, but each type has its own memory limit. So `memory.grow` reads the limit from a global variable.

use std::sync::OnceLock;

use wasmer::sys::wasmparser::{BlockType, Operator};
use wasmer::sys::{FunctionMiddleware, MiddlewareError, MiddlewareReaderState, ModuleMiddleware};
use wasmer::{ExportIndex, GlobalInit, GlobalType, LocalFunctionIndex, ModuleInfo, Mutability, Pages, Type};

/// The name of the exported global variable that becomes 1 when `memory.grow` fails.
pub(crate) const GROWTH_REFUSED: &str = "gritmesh_growth_refused";

/// The name of the exported global variable that holds the memory limit in pages.
pub(crate) const MEMORY_PAGES: &str = "gritmesh_memory_pages";

/// The number of bytes that one iteration of the inserted loop charges for. An iteration takes about as long as copying
/// this many bytes.
const ROUND_BYTES: i32 = 256;

/// Longer names of functions and of the module are cut, because a trap copies both for each frame of the stack.
const NAME_BYTES_MAX: usize = 256;

/// The middleware that inserts the code for prices and for the memory limit into a module.
#[derive(Debug)]
pub(crate) struct BulkMemory {
    memory_pages: u32,
    globals: OnceLock<BulkGlobals>,
}

/// The indices of the global variables that the changed code uses. The module itself cannot name them.
#[derive(Clone, Copy, Debug)]
struct BulkGlobals {
    value: u32,
    rest: u32,
    growth_refused: u32,
    memory_pages: u32,
}

impl BulkMemory {
    pub(crate) const fn new(memory_pages: u32) -> Self {
        Self { memory_pages, globals: OnceLock::new() }
    }
}

impl ModuleMiddleware for BulkMemory {
    fn generate_function_middleware(&self, _: LocalFunctionIndex) -> Box<dyn FunctionMiddleware> {
        let globals = self.globals.get().expect("a module is transformed before its functions");
        Box::new(BulkFunction(*globals))
    }

    fn transform_module_info(&self, module: &mut ModuleInfo) -> Result<(), MiddlewareError> {
        for name in module.function_names.values_mut().chain(&mut module.name) {
            name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
        }
        let most = Pages(self.memory_pages);
        for memory in module.memories.values_mut() {
            memory.maximum = Some(memory.maximum.map_or(most, |maximum| maximum.min(most)));
        }
        let mut add = |value: u32| {
            module.global_initializers.push(GlobalInit::I32Const(value.cast_signed()));
            module.globals.push(GlobalType::new(Type::I32, Mutability::Var))
        };
        let (value, rest, growth_refused, memory_pages) = (add(0), add(0), add(0), add(most.0));
        module.exports.insert(MEMORY_PAGES.to_owned(), ExportIndex::Global(memory_pages));
        module.exports.insert(GROWTH_REFUSED.to_owned(), ExportIndex::Global(growth_refused));
        let globals = BulkGlobals {
            value: value.as_u32(),
            rest: rest.as_u32(),
            growth_refused: growth_refused.as_u32(),
            memory_pages: memory_pages.as_u32(),
        };
        self.globals.set(globals).expect("each module has an engine of its own");
        Ok(())
    }
}

#[derive(Debug)]
struct BulkFunction(BulkGlobals);

impl FunctionMiddleware for BulkFunction {
    fn feed<'a>(
        &mut self,
        operator: Operator<'a>,
        state: &mut MiddlewareReaderState<'a>,
    ) -> Result<(), MiddlewareError> {
        let BulkGlobals { value, rest, growth_refused, memory_pages } = self.0;
        let get = |global_index| Operator::GlobalGet { global_index };
        let set = |global_index| Operator::GlobalSet { global_index };
        let number = |value| Operator::I32Const { value };
        let blockty = BlockType::Empty;
        match operator {
            // If the new size would exceed the limit, this code replaces the operand with -1, so `memory.grow` fails.
            // If the addition overflows, the operand stays unchanged, but is so large that `memory.grow` fails anyway.
            Operator::MemoryGrow { mem } => state.extend([
                set(value),
                get(value),
                number(-1),
                Operator::MemorySize { mem },
                get(value),
                Operator::I32Add,
                get(memory_pages),
                Operator::I32LeU,
                Operator::Select,
                operator,
                set(value),
                get(value),
                number(-1),
                Operator::I32Eq,
                Operator::If { blockty },
                number(1),
                set(growth_refused),
                Operator::End,
                get(value),
            ]),
            // All three instructions take the length as their last operand.
            Operator::MemoryCopy { .. } | Operator::MemoryFill { .. } | Operator::MemoryInit { .. } => {
                state.extend([
                    set(value),
                    get(value),
                    set(rest),
                    Operator::Loop { blockty },
                    get(rest),
                    number(ROUND_BYTES),
                    Operator::I32GtU,
                    Operator::If { blockty },
                    get(rest),
                    number(ROUND_BYTES),
                    Operator::I32Sub,
                    set(rest),
                    Operator::Br { relative_depth: 1 },
                    Operator::End,
                    Operator::End,
                    get(value),
                    operator,
                ]);
            }
            _ => state.push_operator(operator),
        }
        Ok(())
    }
}
