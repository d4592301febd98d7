//! Helper functions for the names and types in macro input.

use proc_macro2::{Group, Ident, Span, TokenStream, TokenTree};
use quote::ToTokens;
use syn::ext::IdentExt;
use syn::{Attribute, GenericArgument, Meta, Path, PathArguments, PathSegment, Type};

/// Returns a name without the prefix `r#`.
pub(crate) fn plain(ident: &Ident) -> String {
    ident.unraw().to_string()
}

/// Converts a type's name to snake case: `HTTPServer2` becomes `http_server2`.
pub(crate) fn snake_case(name: &str) -> String {
    let letters: Vec<char> = name.chars().collect();
    let mut snake = String::new();
    for (at, letter) in letters.iter().enumerate() {
        let after_small = at > 0 && !letters[at - 1].is_uppercase() && letters[at - 1] != '_';
        let before_small = at > 0 && letters.get(at + 1).is_some_and(|next| next.is_lowercase());
        if letter.is_uppercase() && (after_small || before_small) && !snake.ends_with('_') {
            snake.push('_');
        }
        snake.extend(letter.to_lowercase());
    }
    snake
}

/// Returns the path of an actor's reference type: `CounterRef` for `Counter`.
pub(crate) fn reference_of(actor: &Path) -> Path {
    renamed(actor, |name| format!("{name}Ref"))
}

/// Returns the path of an actor's message type: `__CounterMessage` for `Counter`.
pub(crate) fn message_of(actor: &Path) -> Path {
    renamed(actor, |name| format!("__{name}Message"))
}

fn renamed(path: &Path, name: impl FnOnce(String) -> String) -> Path {
    let mut path = path.clone();
    if let Some(last) = path.segments.last_mut() {
        last.ident = Ident::new(&name(plain(&last.ident)), last.ident.span());
    }
    path
}

/// Returns the span for generated code: errors are reported at `span`, and names do not clash with those of
/// the user.
pub(crate) fn generated_at(span: Span) -> Span {
    Span::mixed_site().located_at(span)
}

/// Whether an attribute has an argument of this name, as `#[serde(default)]` has `default`.
pub(crate) fn mentions(attribute: &Attribute, name: &str) -> bool {
    let Meta::List(list) = &attribute.meta else { return false };
    let is_name = |token: TokenTree| matches!(token, TokenTree::Ident(ident) if ident == name);
    list.tokens.clone().into_iter().any(is_name)
}

/// Selects the `#[cfg(..)]` attributes of a field or a variant. The compiler evaluates them only after an
/// attribute macro has run, so generated code that names the field or the variant needs them, too.
pub(crate) fn conditions(attributes: &[Attribute]) -> Vec<Attribute> {
    attributes.iter().filter(|attribute| attribute.path().is_ident("cfg")).cloned().collect()
}

pub(crate) fn last_segment(of: &Type) -> Option<&PathSegment> {
    match of {
        Type::Path(path) => path.path.segments.last(),
        Type::Group(group) => last_segment(&group.elem),
        Type::Paren(paren) => last_segment(&paren.elem),
        _ => None,
    }
}

/// The types between `<` and `>`.
pub(crate) fn type_arguments(segment: &PathSegment) -> Vec<&Type> {
    let PathArguments::AngleBracketed(arguments) = &segment.arguments else {
        return Vec::new();
    };
    let types = arguments.args.iter().filter_map(|argument| match argument {
        GenericArgument::Type(argument) => Some(argument),
        _ => None,
    });
    types.collect()
}

/// Finds the first place at which a type borrows or uses `impl`, and returns the error message for it.
pub(crate) fn find_unsupported(of: &Type) -> Option<(Span, &'static str)> {
    let unsupported = |token: &TokenTree| match token {
        TokenTree::Punct(punct) if punct.as_char() == '&' => Some(
            "arguments and answers are sent between nodes, so they cannot borrow: use an owned type, \
             `String` for `&str`, `Vec<T>` for `&[T]`",
        ),
        TokenTree::Ident(ident) if ident == "impl" => Some(
            "arguments and answers are sent between nodes, so `impl` must be replaced by a concrete type",
        ),
        _ => None,
    };
    find(of.to_token_stream(), &unsupported)
}

fn find<T>(tokens: TokenStream, wanted: &impl Fn(&TokenTree) -> Option<T>) -> Option<(Span, T)> {
    tokens.into_iter().find_map(|token| match &token {
        TokenTree::Group(group) => find(group.stream(), wanted),
        _ => wanted(&token).map(|found| (token.span(), found)),
    })
}

/// Replaces `Self` by the actor's type. The generated code is in `impl` blocks of other types, where `Self`
/// has another meaning.
pub(crate) fn without_self(tokens: TokenStream, actor: &Path) -> TokenStream {
    let replace = |token| match token {
        TokenTree::Ident(ident) if ident == "Self" => actor.to_token_stream(),
        TokenTree::Group(group) => {
            let mut replaced = Group::new(group.delimiter(), without_self(group.stream(), actor));
            replaced.set_span(group.span());
            TokenTree::from(replaced).into()
        }
        other => other.into(),
    };
    tokens.into_iter().flat_map(|token| -> TokenStream { replace(token) }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_names_become_snake_case() {
        let cases = [
            ("Counter", "counter"),
            ("ChatRoom", "chat_room"),
            ("HTTPServer2", "http_server2"),
            ("Room2Door", "room2_door"),
            ("A", "a"),
            ("Already_Snake", "already_snake"),
        ];
        for (name, snake) in cases {
            assert_eq!(snake_case(name), snake);
        }
    }

    #[test]
    fn borrowed_and_open_types_are_found_at_any_depth() {
        let unsupported = |text: &str| find_unsupported(&syn::parse_str(text).unwrap()).is_some();
        assert!(unsupported("&str"));
        assert!(unsupported("Option<(u8, [&'static str; 2])>"));
        assert!(unsupported("Vec<impl Clone>"));
        assert!(!unsupported("Option<Vec<(u8, String)>>"));
    }

    #[test]
    fn self_is_replaced_at_any_depth() {
        let tokens = without_self("Vec<(Self, u8)>".parse().unwrap(), &syn::parse_str("a::Counter").unwrap());
        assert_eq!(tokens.to_string().replace(' ', ""), "Vec<(a::Counter,u8)>");
    }
}
