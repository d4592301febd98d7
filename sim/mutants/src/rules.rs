//! Generates mutations of a file from rules: small changes that resemble typos.
//!
//! **Problem.** Hand-written bugs are only in places that their author thought of.
//!
//! **Design.** Each rule changes one operator, one condition of a `match`, or the return value of one
//! function. The rules follow those of `cargo mutants`, but here one build includes all changes.
//!
//! **Deliberately absent.** Constants and `const fn`, which cannot read a switch; macros, whose arguments are not
//! parsed; test code.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context, Result};
use proc_macro2::Span;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Arm, Attribute, BinOp, Block, Expr, ExprBinary, ExprUnary, ImplItemFn, ItemFn, ItemImpl, ItemMod};
use syn::{Pat, PatGuard, Signature, UnOp};

use crate::bug::{BY_RULE, Bug};
use crate::edit::Edit;

/// Maximum length of the old text and of the new text in the name of a change, in characters.
const SHOWN: usize = 60;

/// The values that a changed function returns instead of its result, keyed by a prefix of its return type.
const RETURNED: [(&str, &[&str]); 9] = [
    ("bool", &["true", "false"]),
    ("Option<", &["None"]),
    ("Vec<", &["Vec::new()"]),
    ("Result<()", &["Ok(())"]),
    ("u32", &["0", "1"]),
    ("u64", &["0", "1"]),
    ("usize", &["0", "1"]),
    ("Duration", &["Duration::ZERO"]),
    ("String", &["String::new()"]),
];

/// Returns all changes that the rules generate for a file.
///
/// # Errors
/// If the file is not valid Rust.
pub(crate) fn changes(file: &str, text: &str) -> Result<Vec<Bug>> {
    let parsed = syn::parse_file(text).with_context(|| file.to_owned())?;
    let mut finder =
        Finder { file, text, of: String::new(), function: None, names: BTreeMap::new(), found: Vec::new() };
    finder.visit_file(&parsed);
    Ok(finder.found)
}

struct Finder<'a> {
    file: &'a str,
    text: &'a str,
    /// The type whose methods are being visited.
    of: String,
    /// The function that is being visited. `None` outside of functions and in `const` functions, which cannot
    /// read a switch.
    function: Option<String>,
    /// How often each name of a change has been used so far. A repeated name gets this count as a suffix.
    names: BTreeMap<String, usize>,
    found: Vec<Bug>,
}

impl Finder<'_> {
    fn text_of(&self, span: Span) -> &str {
        &self.text[span.byte_range()]
    }

    fn add(&mut self, at: Range<usize>, what: &str, new: String, is_statement: bool) {
        let Some(function) = &self.function else { return };
        let name = format!("{}{function}: {what}", self.of);
        let count = self.names.entry(name.clone()).or_default();
        *count += 1;
        let name = if *count == 1 { name } else { format!("{name} #{count}") };
        self.found.push(Bug {
            name,
            kind: BY_RULE.to_owned(),
            file: self.file.to_owned(),
            breaks: String::new(),
            excused: None,
            number: 0,
            edit: Edit { at, new, is_statement },
        });
    }

    fn replace(&mut self, span: Span, new: String) {
        let old: Vec<&str> = self.text_of(span).split_whitespace().collect();
        let new_words: Vec<&str> = new.split_whitespace().collect();
        let what = format!("{} -> {}", shown(&old.join(" ")), shown(&new_words.join(" ")));
        self.add(span.byte_range(), &what, new, false);
    }

    fn function(&mut self, signature: &Signature, block: &Block, visit: impl FnOnce(&mut Self)) {
        let is_const = signature.constness.is_some();
        let outer = std::mem::replace(&mut self.function, (!is_const).then(|| signature.ident.to_string()));
        if !block.stmts.is_empty() {
            let returned = self.text_of(signature.output.span()).trim_start_matches("->").trim().to_owned();
            let at = block.brace_token.span.open().byte_range().end;
            let known = RETURNED.iter().find(|(of, _)| returned.starts_with(of)).map(|(_, values)| *values);
            let values = if returned.is_empty() { &[""][..] } else { known.unwrap_or_default() };
            for value in values {
                self.add(at..at, &format!("returns {value}"), format!("return {value};"), true);
            }
        }
        visit(self);
        self.function = outer;
    }
}

impl<'ast> Visit<'ast> for Finder<'_> {
    fn visit_item_mod(&mut self, module: &'ast ItemMod) {
        if !is_for_tests(&module.attrs) {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_impl(&mut self, item: &'ast ItemImpl) {
        let shows = item.trait_.as_ref().and_then(|(path, _)| path.segments.last());
        if is_for_tests(&item.attrs) || shows.is_some_and(|it| it.ident == "Debug" || it.ident == "Display") {
            return;
        }
        let name = format!("{}::", self.text_of(item.self_ty.span()));
        let outer = std::mem::replace(&mut self.of, name);
        visit::visit_item_impl(self, item);
        self.of = outer;
    }

    fn visit_item_fn(&mut self, item: &'ast ItemFn) {
        if !is_for_tests(&item.attrs) {
            self.function(&item.sig, &item.block, |finder| visit::visit_item_fn(finder, item));
        }
    }

    fn visit_impl_item_fn(&mut self, item: &'ast ImplItemFn) {
        if !is_for_tests(&item.attrs) {
            self.function(&item.sig, &item.block, |finder| visit::visit_impl_item_fn(finder, item));
        }
    }

    fn visit_expr_binary(&mut self, binary: &'ast ExprBinary) {
        if let Some(other) = other(&binary.op).filter(|_| !has_let(&binary.left) && !has_let(&binary.right)) {
            let (left, right) = (self.text_of(binary.left.span()), self.text_of(binary.right.span()));
            self.replace(binary.span(), format!("{left} {other} {right}"));
        }
        visit::visit_expr_binary(self, binary);
    }

    fn visit_expr_unary(&mut self, unary: &'ast ExprUnary) {
        if matches!(unary.op, UnOp::Not(_)) {
            self.replace(unary.span(), self.text_of(unary.expr.span()).to_owned());
        }
        visit::visit_expr_unary(self, unary);
    }

    fn visit_arm(&mut self, arm: &'ast Arm) {
        if let Pat::Guard(PatGuard { guard, .. }) = &arm.pat
            && !has_let(guard)
        {
            self.replace(guard.span(), "true".to_owned());
        }
        visit::visit_arm(self, arm);
    }

    // Array types are skipped: the length of an array is a constant, and constants cannot read the switch of a change.
    fn visit_type_array(&mut self, _: &'ast syn::TypeArray) {}

    fn visit_expr_repeat(&mut self, repeat: &'ast syn::ExprRepeat) {
        self.visit_expr(&repeat.expr);
    }
}

/// The operator that a programmer might confuse with this one.
const fn other(operator: &BinOp) -> Option<&'static str> {
    Some(match operator {
        BinOp::Eq(_) => "!=",
        BinOp::Ne(_) => "==",
        BinOp::Lt(_) => "<=",
        BinOp::Le(_) => "<",
        BinOp::Gt(_) => ">=",
        BinOp::Ge(_) => ">",
        BinOp::And(_) => "||",
        BinOp::Or(_) => "&&",
        BinOp::Add(_) => "-",
        BinOp::Sub(_) => "+",
        BinOp::Mul(_) => "/",
        BinOp::Div(_) => "*",
        BinOp::AddAssign(_) => "-=",
        BinOp::SubAssign(_) => "+=",
        _ => return None,
    })
}

/// Whether the expression binds names with `let`. Such an expression is not changed, because a switch around
/// it would hide these names from the code after it.
fn has_let(expression: &Expr) -> bool {
    match expression {
        Expr::Let(_) => true,
        Expr::Binary(binary) => has_let(&binary.left) || has_let(&binary.right),
        _ => false,
    }
}

pub(crate) fn is_for_tests(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        let of = attribute.path();
        of.is_ident("test")
            || of.is_ident("cfg")
                && attribute.meta.require_list().is_ok_and(|list| list.tokens.to_string().contains("test"))
    })
}

fn shown(text: &str) -> String {
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::edit::{lines, plant};

    fn names(text: &str) -> Vec<String> {
        changes("a.rs", text).unwrap().into_iter().map(|bug| bug.name).collect()
    }

    #[test]
    fn each_rule_makes_its_changes() {
        let text = "impl Lease { fn ends(&self, a: u64) -> bool { !self.is(a) && a + 1 < 2 } }";
        let expected = [
            "Lease::ends: returns true",
            "Lease::ends: returns false",
            "Lease::ends: !self.is(a) && a + 1 < 2 -> !self.is(a) || a + 1 < 2",
            "Lease::ends: !self.is(a) -> self.is(a)",
            "Lease::ends: a + 1 < 2 -> a + 1 <= 2",
            "Lease::ends: a + 1 -> a - 1",
        ];
        assert_eq!(names(text), expected);
        assert_eq!(names("fn go() { match a { b if b > 1 => (), _ => () } }").len(), 3);
    }

    #[test]
    fn what_cannot_ask_a_switch_stays() {
        assert!(names("const A: u64 = 1 + 1; const fn a() -> bool { 1 < 2 }").is_empty());
        assert!(names("#[cfg(test)] mod tests { fn a() -> bool { 1 < 2 } }").is_empty());
        assert_eq!(names("fn a() -> &u8 { if a < b && let Some(c) = d { c } }").len(), 1);
    }

    #[test]
    fn a_changed_file_is_rust_with_the_same_lines() {
        let text = "fn größe() -> bool {\n    let ä = a\n        < b;\n    ä\n}\n";
        for (number, mut change) in (1..).zip(changes("a.rs", text).unwrap()) {
            change.number = number;
            let planted = plant(text, "a.rs", &[change]).unwrap();
            syn::parse_file(&planted).unwrap();
            assert_eq!(planted.lines().count(), text.lines().count());
        }
    }

    #[test]
    fn a_change_is_found_behind_one_with_several_lines() {
        let text = "fn a() -> bool {\n    b(\n        1,\n    ) == 2\n}\nfn c() {\n    d(3 == 4)\n}\n";
        let mut bugs = changes("a.rs", text).unwrap();
        (1..).zip(&mut bugs).for_each(|(number, bug)| bug.number = number);
        let planted: Vec<String> = plant(text, "a.rs", &bugs).unwrap().lines().map(str::to_owned).collect();
        for bug in &bugs {
            let lines = lines(text, bug, &bugs);
            let changed = planted[lines.start() - 1..*lines.end()].join("\n");
            let (switch, new) = (format!("planted({})", bug.number), &bug.edit.new);
            assert!(changed.contains(&switch) && changed.contains(new), "{}: {changed}", bug.name);
        }
        assert!(bugs.iter().any(|bug| bug.edit.new.contains('\n')));
    }
}
