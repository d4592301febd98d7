//! Builds small modules for tests.

use serde::Serialize;
use serde_json::{Value, json};

/// A guest whose handlers all run the same code.
pub(crate) struct Guest {
    /// The names of its actor types, which have the same methods and fields.
    pub(crate) types: &'static [&'static str],
    /// The code of `gm_handle`, which returns an `i64`.
    pub(crate) body: String,
    /// The code of `gm_resume`, if the guest has it.
    pub(crate) resume: Option<String>,
    /// The code of `gm_describe`, if it differs from the default.
    pub(crate) describe: Option<String>,
    pub(crate) marker: &'static str,
    pub(crate) methods: Value,
    /// The fields of the state. With any field, the type is durable.
    pub(crate) state: Value,
    alloc: &'static str,
    pages: u32,
    imports: String,
    rest: String,
}

#[derive(Serialize)]
struct CallFrame<'a> {
    call: MessageFrame<'a>,
}

#[derive(Serialize)]
struct MessageFrame<'a> {
    r#type: &'a str,
    id: &'a str,
    method: &'a str,
    #[serde(with = "serde_bytes")]
    arguments: &'a [u8],
    durable: bool,
}

/// The frame that starts a call without arguments.
pub(crate) fn call_frame(actor_type: &str, id: &str, method: &str) -> Vec<u8> {
    let call = MessageFrame { r#type: actor_type, id, method, arguments: &[0x90], durable: true };
    rmp_serde::to_vec_named(&CallFrame { call }).unwrap()
}

impl Guest {
    pub(crate) fn new(body: &str) -> Self {
        Self {
            types: &["wtest"],
            body: body.to_owned(),
            resume: None,
            describe: None,
            marker: "gm_abi_1",
            methods: json!([{ "name": "run" }]),
            state: json!({}),
            alloc: "(i32.const 65536)",
            pages: 2,
            imports: String::new(),
            rest: String::new(),
        }
    }

    pub(crate) fn alloc(mut self, code: &'static str) -> Self {
        self.alloc = code;
        self
    }

    pub(crate) fn pages(mut self, pages: u32) -> Self {
        self.pages = pages;
        self
    }

    /// Adds an import in text form.
    pub(crate) fn with(mut self, import: &str) -> Self {
        self.imports.push_str(import);
        self
    }

    /// Adds a function in text form.
    pub(crate) fn with_function(mut self, function: &str) -> Self {
        self.rest.push_str(function);
        self
    }

    /// Imports a function of the node under its own name.
    pub(crate) fn import(&mut self, name: &str, signature: &str) -> &mut Self {
        self.imports += &format!("(import \"gritmesh_1.0\" \"{name}\" (func ${name} {signature}))");
        self
    }

    /// Adds bytes to the memory.
    pub(crate) fn data(&mut self, address: u32, bytes: &[u8]) -> &mut Self {
        self.rest += &format!("(data (i32.const {address}) \"{}\")", escaped(bytes));
        self
    }

    pub(crate) fn module(&self) -> Vec<u8> {
        let is_durable = self.state != json!({});
        let describe = |name| json!({ "name": name, "durable": is_durable, "state": self.state, "methods": self.methods });
        let described = json!({ "types": self.types.iter().map(describe).collect::<Vec<_>>() });
        let frame = rmp_serde::to_vec_named(&described).unwrap();
        let packed = format!("(i64.const {})", (16_u64 << 32) | frame.len() as u64);
        let describe = self.describe.clone().unwrap_or(packed);
        let resume = self.resume.as_ref().map_or_else(String::new, |body| {
            format!("(func (export \"gm_resume\") (param i32 i32) (result i64) {body})")
        });
        let Self { body, marker, alloc, pages, imports, rest, .. } = self;
        let text = format!(
            "(module {imports} (memory (export \"memory\") {pages}) (data (i32.const 16) \"{}\") \
             (func (export \"{marker}\")) (func (export \"gm_alloc\") (param i32) (result i32) {alloc}) \
             (func (export \"gm_describe\") (result i64) {describe}) \
             (func $handle (export \"gm_handle\") (param i32 i32) (result i64) {body}) {resume} {rest})",
            escaped(&frame)
        );
        wat::parse_str(text).unwrap()
    }
}

fn escaped(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("\\{byte:02x}")).collect()
}
