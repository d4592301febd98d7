//! Expressions about stored actors, in the Common Expression Language (CEL).
//!
//! **Problem.** An operator looks for actors by their state, and only the application knows the fields of a
//! state.
//!
//! **Design.** An [`Expression`] is parsed once, and every name in it is checked before any actor is read.
//! CEL has no endless loops, but a loop over a large state can still take long. So the cost of an evaluation
//! is estimated from the size of the state and from the nesting of the loops. An actor that would cost too
//! much is skipped, and the answer says so.
//!
//! **Deliberately absent.** Regular expressions and dates, see `Cargo.toml` of the workspace. Type checks: if
//! a field is missing or has another type, the evaluation fails, and the actor does not match.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;

use cel::common::ast::{ComprehensionExpr, EntryExpr, Expr, operators};
use cel::{Context, Env, IdedExpr, ParseError, Program, Value};
use gritmesh_actor::codec;
use gritmesh_runtime::ActorAddress;
use serde::{Serialize, Serializer};
use serde_json::Value as Json;

/// The maximum length of an expression in bytes. Every node receives the expression in a request.
const EXPRESSION_BYTES_MAX: usize = 1_000;

/// The maximum size of a state for which an expression is evaluated. In memory, the values of the state may
/// take about ten times as much.
const EVALUATED_BYTES_MAX: usize = 256 * 1024;

/// The maximum cost of one evaluation in bytes, see [`Expression::cost`]. The limit prevents a single
/// actor from filling the memory or blocking a thread for a long time.
const COST_MAX: usize = 64 * 1024 * 1024;

/// The estimated memory of one value of a state, without its text.
const VALUE_BYTES: usize = 64;

/// The maximum nesting depth of brackets, operators and functions in an expression. The interpreter
/// recurses for each level, on the stack of a thread that also does other work. Conditions that are
/// joined by `&&` or `||` hardly add to the depth.
const DEPTH_MAX: u32 = 32;

/// The size of the parser's stack. The parser makes about twenty nested calls for each bracket, and accepts
/// 96 nested brackets. These calls must fit even without compiler optimisations, because a stack overflow would
/// end the process. The operating system allocates memory only for the used part of the stack.
const PARSER_STACK_BYTES: usize = 64 * 1024 * 1024;

/// The variables of an expression. They describe the actor.
const VARIABLES: [&str; 4] = ["state", "id", "type", "version"];

/// The names of CEL's types, for comparisons such as `type(state.total) == int`.
const TYPES: [&str; 9] = ["bool", "bytes", "double", "int", "list", "map", "null_type", "string", "uint"];

/// The functions of CEL that expressions can call. The loops `all`, `exists`, `exists_one`, `filter` and
/// `map` are missing, because the parser replaces them by comprehensions.
const FUNCTIONS: [&str; 16] = [
    "bool",
    "bytes",
    "contains",
    "double",
    "dyn",
    "endsWith",
    "hasValue",
    "int",
    "or",
    "orValue",
    "size",
    "startsWith",
    "string",
    "type",
    "uint",
    "value",
];

/// An expression that selects stored actors.
pub struct Expression {
    text: String,
    program: Program,
    environment: Arc<Env>,
    reads_state: bool,
    /// How often names occur in the expression. Each occurrence may copy the whole state.
    reads: usize,
    /// The nesting depth of the loops.
    loops: u32,
}

/// The error for an invalid expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExpressionError {
    /// The expression is too long.
    #[error("the expression has {bytes} bytes, more than {EXPRESSION_BYTES_MAX}: shorten it")]
    TooLong {
        /// The length of the expression.
        bytes: usize,
    },
    /// A part of the expression is wrong.
    #[error("line {line}, column {column}: {reason}; {hint}")]
    Invalid {
        /// The line of that part, from 1.
        line: usize,
        /// The column of that part, from 1.
        column: usize,
        /// What is wrong at this place of the expression.
        reason: String,
        /// How to change the expression.
        hint: String,
    },
}

impl Expression {
    /// Parses an expression, such as `state.total > 100 && state.status == "open"`.
    ///
    /// # Errors
    /// If the expression is too long, malformed, or uses an unknown name.
    pub fn parse(text: &str) -> Result<Self, ExpressionError> {
        if text.len() > EXPRESSION_BYTES_MAX {
            return Err(ExpressionError::TooLong { bytes: text.len() });
        }
        let parsed = thread::scope(|scope| {
            let parser = thread::Builder::new().stack_size(PARSER_STACK_BYTES);
            // The CEL library may panic on bad input. The parser has its own thread, so a panic ends only that thread.
            parser.spawn_scoped(scope, || Self::compile(text)).ok()?.join().ok()
        });
        parsed.unwrap_or_else(|| Err(malformed(&[])))
    }

    fn compile(text: &str) -> Result<Self, ExpressionError> {
        let environment = Env::stdlib();
        let program = environment.compile(text).map_err(|errors| malformed(&errors.errors))?;
        let (reads_state, reads, loops) = {
            let mut check = Check::new(text, &program);
            check.visit(program.expression())?;
            (check.reads_state, check.reads, check.loops)
        };
        let (text, environment) = (text.to_owned(), Arc::new(environment));
        Ok(Self { text, program, environment, reads_state, reads, loops })
    }

    /// The expression as it was written.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether an actor matches. `state` is its stored state, if there is one, and `version` the version of
    /// that state. The error says why the actor is skipped.
    pub(crate) fn matches(
        &self,
        address: &ActorAddress,
        version: Option<u32>,
        state: Option<&[u8]>,
    ) -> Result<bool, String> {
        // A panic of the library must not end the task that serves a request.
        let result = catch_unwind(AssertUnwindSafe(|| self.evaluate(address, version, state)));
        result.unwrap_or_else(|_| Err("the expression cannot be evaluated for its state".to_owned()))
    }

    fn evaluate(
        &self,
        address: &ActorAddress,
        version: Option<u32>,
        state: Option<&[u8]>,
    ) -> Result<bool, String> {
        let mut context = Context::with_env(Arc::clone(&self.environment));
        context.add_variable_from_value("id", address.id());
        context.add_variable_from_value("type", address.actor_type());
        context.add_variable_from_value("version", version.map(i64::from));
        if self.reads_state {
            let state = self.read(state.unwrap_or_default())?;
            let added = context.add_variable("state", Plain(&state));
            added.map_err(|error| format!("its state cannot be evaluated: {error}"))?;
        }
        match self.program.execute(&context) {
            Ok(Value::Bool(matches)) => Ok(matches),
            Ok(_) => Err("the result is neither true nor false: compare it with a value".to_owned()),
            Err(_) => Ok(false),
        }
    }

    /// The state as JSON, if it can be evaluated at an acceptable cost.
    fn read(&self, state: &[u8]) -> Result<Json, String> {
        if state.is_empty() {
            return Ok(Json::Null);
        }
        let bytes = state.len();
        if bytes > EVALUATED_BYTES_MAX {
            return Err(format!("its state has {bytes} bytes; up to {EVALUATED_BYTES_MAX} are evaluated"));
        }
        let json = codec::to_json(state).map_err(|error| format!("its state has no JSON form: {error}"))?;
        let values = count(&json);
        match self.cost(bytes, values) <= COST_MAX {
            true => Ok(json),
            false => Err(format!("its state has {values} values, too many for the loops of the expression")),
        }
    }

    /// An upper bound on the bytes that an evaluation reads or copies. Each name in the expression may copy the whole
    /// state, and the expression may contain one literal value for every two bytes of its text. Each loop iteration
    /// repeats this cost. No loop has more iterations than the state has values, see [`is_made`].
    fn cost(&self, bytes: usize, values: usize) -> usize {
        let size = bytes.saturating_add(values.saturating_mul(VALUE_BYTES)).saturating_mul(self.reads);
        let size = size.saturating_add(self.text.len() / 2 * VALUE_BYTES);
        (0..self.loops).fold(size, |cost, _| cost.saturating_mul(values))
    }
}

impl std::fmt::Debug for Expression {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Expression").field(&self.text).finish()
    }
}

/// The first syntax error of the parser. Other errors may only be consequences of it.
fn malformed(errors: &[ParseError]) -> ExpressionError {
    const SYNTAX: &str = "Syntax error: ";
    // The parser's message about deeply nested brackets is meant for its own developers, so it is replaced.
    let too_deep = errors.iter().find(|error| error.msg.contains("Recursion limit"));
    let in_syntax = || errors.iter().find(|error| error.msg.starts_with(SYNTAX));
    let first = too_deep.or_else(in_syntax).or_else(|| errors.first());
    let reason = match first {
        Some(_) if too_deep.is_some() => "it is nested too deeply",
        Some(error) => error.msg.trim_start_matches(SYNTAX),
        None => "it cannot be parsed",
    };
    let (line, column) = first.map_or((1, 1), |error| error.pos);
    let from_one = |number: isize| usize::try_from(number).unwrap_or_default().max(1);
    ExpressionError::Invalid {
        line: from_one(line),
        column: from_one(column),
        reason: reason.to_owned(),
        hint: "an example is `state.total > 100 && state.status == \"open\"`".to_owned(),
    }
}

/// Checks a parsed expression: refuses unknown names, and counts the names and loops that determine its cost.
struct Check<'a> {
    text: &'a str,
    program: &'a Program,
    /// The variables of the loops that enclose the current part of the expression.
    variables: Vec<&'a str>,
    /// The nesting depth of the current part of the expression.
    depth: u32,
    reads_state: bool,
    reads: usize,
    loops: u32,
}

impl<'a> Check<'a> {
    const fn new(text: &'a str, program: &'a Program) -> Self {
        Self { text, program, variables: Vec::new(), depth: 0, reads_state: false, reads: 0, loops: 0 }
    }

    fn visit(&mut self, part: &'a IdedExpr) -> Result<(), ExpressionError> {
        if self.depth == DEPTH_MAX {
            let hint = "use fewer brackets and operators inside each other".to_owned();
            return Err(self.invalid(part, "this part is nested too deeply".to_owned(), hint));
        }
        self.depth += 1;
        self.visit_inside(part)?;
        self.depth -= 1;
        Ok(())
    }

    fn visit_inside(&mut self, part: &'a IdedExpr) -> Result<(), ExpressionError> {
        match &part.expr {
            Expr::Literal(_) | Expr::Unspecified => Ok(()),
            Expr::Ident(name) => self.check_name(part, name),
            Expr::Select(select) => self.visit(&select.operand),
            Expr::List(list) => self.visit_all(&list.elements),
            Expr::Call(call) => {
                // Operators are calls, too. Their names do not begin with a letter.
                let is_function = call.func_name.starts_with(|first: char| first.is_ascii_alphabetic());
                if is_function && !FUNCTIONS.contains(&call.func_name.as_str()) {
                    return Err(self.unknown_function(part, &call.func_name));
                }
                call.target.iter().try_for_each(|target| self.visit(target))?;
                self.visit_all(&call.args)
            }
            Expr::Map(map) => map.entries.iter().try_for_each(|entry| match &entry.expr {
                EntryExpr::MapEntry(entry) => self.visit(&entry.key).and_then(|()| self.visit(&entry.value)),
                EntryExpr::StructField(field) => self.visit(&field.value),
            }),
            Expr::Struct(created) => Err(self.unknown_function(part, &created.type_name)),
            Expr::Comprehension(each) => {
                self.visit(&each.iter_range)?;
                if is_made(&each.iter_range) {
                    let hint = "use a part of the state, such as `state.lines`, or its `filter`".to_owned();
                    let reason = "a loop cannot run over a list that the expression makes".to_owned();
                    return Err(self.invalid(&each.iter_range, reason, hint));
                }
                let around = std::mem::take(&mut self.loops);
                self.variables.push(&each.iter_var);
                for part in [&each.accu_init, &each.loop_cond, &each.loop_step, &each.result] {
                    self.visit(part)?;
                }
                self.variables.pop();
                self.loops = around.max(self.loops + 1);
                Ok(())
            }
        }
    }

    fn visit_all(&mut self, parts: &'a [IdedExpr]) -> Result<(), ExpressionError> {
        parts.iter().try_for_each(|part| self.visit(part))
    }

    fn check_name(&mut self, part: &IdedExpr, name: &str) -> Result<(), ExpressionError> {
        // CEL's own variables, such as the result of a loop so far, begin with `@`.
        if name.starts_with('@') {
            return Ok(());
        }
        self.reads += 1;
        if self.variables.contains(&name) {
            return Ok(());
        }
        // A name with a leading dot never refers to a loop variable.
        let name = name.trim_start_matches('.');
        self.reads_state |= name == "state";
        if VARIABLES.contains(&name) || TYPES.contains(&name) {
            return Ok(());
        }
        let hint = format!("an expression reads `{}`, and a text needs quotes", VARIABLES.join("`, `"));
        Err(self.invalid(part, format!("`{name}` is unknown"), hint))
    }

    fn unknown_function(&self, part: &IdedExpr, name: &str) -> ExpressionError {
        let functions = FUNCTIONS.join("`, `");
        let hint =
            format!("there are `{functions}`, and loops such as `state.lines.exists(line, line.open)`");
        self.invalid(part, format!("there is no function `{name}` with these arguments"), hint)
    }

    fn invalid(&self, part: &IdedExpr, reason: String, hint: String) -> ExpressionError {
        let offset = self.program.source_info().offset_for(part.id).map_or(0, |(start, _)| start as usize);
        let before = self.text.get(..offset).unwrap_or_default();
        let of_line = before.rsplit('\n').next().unwrap_or_default();
        ExpressionError::Invalid {
            line: before.matches('\n').count() + 1,
            column: of_line.chars().count() + 1,
            reason,
            hint,
        }
    }
}

/// Whether a loop runs over a list or map that the expression itself creates. Such a list could have more and
/// larger values than the state, so that the loop runs almost forever or fills the memory.
fn is_made(range: &IdedExpr) -> bool {
    match &range.expr {
        Expr::Ident(_) | Expr::Literal(_) | Expr::Unspecified => false,
        Expr::Select(select) => is_made(&select.operand),
        Expr::List(list) => !list.elements.is_empty(),
        Expr::Map(map) => !map.entries.is_empty(),
        Expr::Struct(_) => true,
        Expr::Call(call) => {
            let mut parts = call.target.as_deref().into_iter().chain(&call.args);
            call.func_name == operators::ADD || parts.any(is_made)
        }
        Expr::Comprehension(each) => !is_filter(each) || is_made(&each.iter_range),
    }
}

/// Whether a loop only selects values of its list: each step is `condition ? @result + [value] : @result`.
fn is_filter(each: &ComprehensionExpr) -> bool {
    let Expr::Call(step) = &each.loop_step.expr else { return false };
    let Some(Expr::Call(append)) = step.args.get(1).map(|part| &part.expr) else { return false };
    let Some(Expr::List(added)) = append.args.get(1).map(|part| &part.expr) else { return false };
    matches!(&*added.elements, [IdedExpr { expr: Expr::Ident(name), .. }] if *name == each.iter_var)
}

/// The number of values in a JSON document, including arrays and objects.
fn count(json: &Json) -> usize {
    let inside: usize = match json {
        Json::Array(items) => items.iter().map(count).sum(),
        Json::Object(fields) => fields.values().map(count).sum(),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => 0,
    };
    inside + 1
}

/// A JSON document whose whole numbers are serialized as signed numbers if they fit. The numbers in an
/// expression are signed, and CEL cannot add signed and unsigned numbers.
struct Plain<'a>(&'a Json);

impl Serialize for Plain<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Json::Array(items) => serializer.collect_seq(items.iter().map(Plain)),
            Json::Object(fields) => {
                serializer.collect_map(fields.iter().map(|(name, value)| (name, Plain(value))))
            }
            Json::Number(number) => match number.as_i64() {
                Some(number) => serializer.serialize_i64(number),
                None => number.serialize(serializer),
            },
            Json::Null | Json::Bool(_) | Json::String(_) => self.0.serialize(serializer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn found(text: &str, state: &Json) -> Result<bool, String> {
        let state = codec::encode(state).unwrap();
        Expression::parse(text).unwrap().matches(&"order/7-a".parse().unwrap(), Some(2), Some(&state))
    }

    fn refused(text: &str) -> String {
        Expression::parse(text).unwrap_err().to_string()
    }

    #[test]
    fn an_expression_reads_the_state_the_id_the_type_and_the_version() {
        let order = json!({
            "total": 120, "rate": 0.5, "status": "open", "max": u64::MAX, "by": { "name": "ann" },
            "lines": [{ "sku": "a", "count": 1 }, { "sku": "b", "count": 3 }],
        });
        for (text, expected) in [
            ("state.total > 100 && state.status == \"open\"", true),
            ("state.total > 100 && state.status == 'paid'", false),
            ("state.total - 20 == 100 && state.rate < 1.0", true),
            ("state.max > 9223372036854775807", true),
            ("state.by.name.startsWith('a') && state['by']['name'].size() == 3", true),
            ("state.lines.exists(line, line.sku == 'b' && line.count > 2)", true),
            ("state.lines.filter(line, line.count > 0).size() == 1", false),
            ("state.status in ['open', 'late'] && type(state.total) == int", true),
            ("id == '7-a' && type == 'order' && version < 3", true),
            ("version >= 3", false),
            ("true", true),
        ] {
            assert_eq!(found(text, &order), Ok(expected), "{text}");
        }
    }

    #[test]
    fn literals_in_loops_count_for_the_cost() {
        let text =
            |literal: &str| format!("size(state.l.map(a, state.l.map(b, state.l.map(c, {literal})))) > 0");
        let state = json!({ "l": vec![0; 18] });
        assert_eq!(found(&text("0"), &state), Ok(true));
        let long = format!("[{}0]", "0,".repeat(450));
        assert!(found(&text(&long), &state).unwrap_err().contains("too many for the loops"));
    }

    #[test]
    fn an_actor_without_the_field_does_not_match() {
        let order = json!({ "total": 120 });
        for (text, expected) in [
            ("state.status == 'open'", false),
            ("state.status != 'open'", false),
            ("has(state.status)", false),
            ("!has(state.status) || state.status == 'open'", true),
            ("state.?status.orValue('open') == 'open'", true),
            ("state.total > 'many'", false),
        ] {
            assert_eq!(found(text, &order), Ok(expected), "{text}");
        }
        assert!(found("state.total", &order).unwrap_err().contains("neither true nor false"));
        for (text, expected) in [("state == null", true), ("version < 2", false)] {
            let without_state =
                Expression::parse(text).unwrap().matches(&"order/a".parse().unwrap(), None, None);
            assert_eq!(without_state, Ok(expected), "{text}");
        }
    }

    #[test]
    fn an_invalid_expression_is_refused_with_its_position_and_a_hint() {
        for (text, place, says) in [
            ("state.total >", "line 1, column 14: ", "an example is `state.total > 100"),
            ("state.total > 1 && open", "line 1, column 20: `open` is unknown; ", "a text needs quotes"),
            ("'é' == id &&\n  stat.total > 1", "line 2, column 3: `stat` is unknown; ", "`state`, `id`"),
            ("id.matches('a+')", "line 1, column 11: there is no function `matches`", "`startsWith`"),
            ("state.lines.exists(line)", "line 1, column 19: there is no function `exists`", "loops such as"),
            ("state.lines.all(l, l.open) && l.open", "line 1, column 31: `l` is unknown", "`version`"),
        ] {
            let error = refused(text);
            assert!(error.starts_with(place) && error.contains(says), "{text}: {error}");
        }
        assert!(refused(&"!".repeat(EXPRESSION_BYTES_MAX + 1)).contains("shorten it"));
    }

    #[test]
    fn no_expression_overflows_the_stack() {
        let nested = format!("{}1{} > 0", "(".repeat(450), ")".repeat(450));
        let long = format!("1{} > 0", "+1".repeat(450));
        for text in [nested, long] {
            assert!(refused(&text).contains("nested too deeply"), "{text}");
        }
        let conditions = format!("{}id == '7-a'", "version == 2 && ".repeat(50));
        assert_eq!(found(&conditions, &json!({})), Ok(true));
    }

    #[test]
    fn a_loop_runs_only_over_parts_of_the_state() {
        let order = json!({ "lines": [1, 2, 3] });
        assert_eq!(found("state.lines.filter(a, a > 1).exists(a, a == 3)", &order), Ok(true));
        let endless = format!("{}true{}", "[0, 0, 0, 0, 0, 0, 0, 0].all(a, ".repeat(12), ")".repeat(12));
        let huge = format!("[id]{} == []", ".map(a, a + a + a + a)".repeat(20));
        let doubled = "(state.lines + state.lines).exists(a, a > 1)".to_owned();
        for text in [endless, huge, doubled] {
            assert!(refused(&text).contains("a list that the expression makes"), "{text}");
        }
    }

    #[test]
    fn a_state_that_would_take_too_long_is_skipped() {
        let lines = |count: usize| json!({ "lines": (0..count).collect::<Vec<_>>() });
        let (one, two) = ("state.lines.all(a, a >= 0)", "state.lines.all(a, state.lines.all(b, a + b >= 0))");
        assert_eq!((found(one, &lines(500)), found(two, &lines(50))), (Ok(true), Ok(true)));
        assert_eq!(found("state.lines[0] == 0", &lines(5_000)), Ok(true), "there is no loop");
        for (text, count) in [(one, 5_000), (two, 500)] {
            assert!(found(text, &lines(count)).unwrap_err().contains("too many for the loops"), "{text}");
        }
        let large = json!({ "text": "x".repeat(EVALUATED_BYTES_MAX) });
        assert!(found("state.text == ''", &large).unwrap_err().contains("are evaluated"));
        assert_eq!(found("id == '7-a'", &large), Ok(true), "the state is not read");
    }
}
