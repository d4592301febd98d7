//! Reads one method of a `#[handlers]` block, and checks that it can be a handler.

use proc_macro2::{Ident, TokenStream};
use quote::{ToTokens, quote, quote_spanned};
use syn::punctuated::Punctuated;
use syn::spanned::Spanned;
use syn::{
    Attribute, Error, Expr, FnArg, ImplItemFn, LitStr, Meta, Pat, Path, Receiver, ReceiverKind, Result,
    ReturnType, Safety, Signature, Token, Type,
};

use crate::on_error::OnError;
use crate::tokens::{find_unsupported, generated_at, last_segment, type_arguments, without_self};

/// The maximum number of arguments. Serde does not support longer tuples.
const ARGUMENTS_MAX: usize = 16;

/// A method that is a handler.
pub(crate) struct Method {
    pub(crate) name: Ident,
    /// The attributes that are copied to the method of the typed reference: documentation and deprecation.
    pub(crate) shown: Vec<Attribute>,
    /// The `#[cfg(..)]` conditions under which the method exists.
    pub(crate) conditions: Vec<Attribute>,
    pub(crate) query: bool,
    /// Whether calls from outside are refused.
    pub(crate) internal: bool,
    /// Names of the method in earlier builds.
    pub(crate) aliases: Vec<LitStr>,
    /// What happens to a message that the method refuses, if specified.
    pub(crate) on_error: Option<OnError>,
    pub(crate) asynchronous: bool,
    pub(crate) inputs: Vec<Input>,
    pub(crate) output: Output,
}

pub(crate) enum Input {
    Context,
    Argument {
        name: Ident,
        of: TokenStream,
        /// The value of the argument if the caller's build does not know the argument and does not send it.
        default: Option<TokenStream>,
    },
}

pub(crate) enum Output {
    /// The method never fails.
    Plain(TokenStream),
    /// The method returns an answer or an error.
    Fallible(TokenStream, TokenStream),
}

impl Method {
    pub(crate) fn read(function: &mut ImplItemFn, query: bool, actor: &Path) -> Result<Self> {
        let internal = take_flag(&mut function.attrs, "internal")?;
        let aliases = take_aliases(&mut function.attrs)?;
        let on_error = OnError::take(&mut function.attrs)?;
        let defaults = take_defaults(&mut function.sig)?;
        let signature = &function.sig;
        check_receiver(signature.receiver(), signature, query)?;
        check_plain(signature)?;
        let inputs = inputs(signature, defaults, actor)?;
        let pick = |names: &[&str]| -> Vec<Attribute> {
            let named = |attribute: &&Attribute| names.iter().any(|name| attribute.path().is_ident(name));
            function.attrs.iter().filter(named).cloned().collect()
        };
        Ok(Self {
            name: signature.ident.clone(),
            shown: pick(&["doc", "deprecated"]),
            conditions: pick(&["cfg"]),
            query,
            internal,
            aliases,
            on_error,
            asynchronous: signature.asyncness.is_some(),
            inputs,
            output: output(&signature.output, actor)?,
        })
    }
}

/// Removes an attribute of this name, because the compiler does not know it. Returns whether there was one.
/// An attribute with arguments is an error.
pub(crate) fn take_flag(attributes: &mut Vec<Attribute>, name: &str) -> Result<bool> {
    let is_flag = |attribute: &Attribute| attribute.path().is_ident(name);
    let Some(at) = attributes.iter().position(is_flag) else {
        return Ok(false);
    };
    let flag = attributes.remove(at);
    attributes.retain(|attribute| !is_flag(attribute));
    flag.meta.require_path_only().map(|_| true)
}

/// Removes `#[alias("former_name")]`, because the compiler does not know it. Returns the former names.
fn take_aliases(attributes: &mut Vec<Attribute>) -> Result<Vec<LitStr>> {
    let mut aliases = Vec::new();
    for alias in attributes.extract_if(.., |attribute| attribute.path().is_ident("alias")) {
        let names = alias.parse_args_with(Punctuated::<LitStr, Token![,]>::parse_terminated);
        let names = names.map_err(|_| {
            Error::new_spanned(
                &alias,
                "an alias is a former name of the method, as in `#[alias(\"charge\")]`",
            )
        })?;
        aliases.extend(names);
    }
    Ok(aliases)
}

/// Removes `#[default]` and `#[default(value)]` from the parameters. Returns the default value of each
/// parameter, in order. A parameter without the attribute has `None`.
fn take_defaults(signature: &mut Signature) -> Result<Vec<Option<TokenStream>>> {
    let of = |input: &mut FnArg| {
        let FnArg::Typed(argument) = input else { return Ok(None) };
        let defaults = argument.attrs.extract_if(.., |attribute| attribute.path().is_ident("default"));
        Ok(match defaults.last() {
            None => None,
            Some(default) if matches!(default.meta, Meta::Path(_)) => {
                Some(quote_spanned!(generated_at(default.span()) => ::core::default::Default::default()))
            }
            Some(default) => Some(default.parse_args::<Expr>()?.into_token_stream()),
        })
    };
    signature.inputs.iter_mut().map(of).collect()
}

fn check_receiver(receiver: Option<&Receiver>, signature: &Signature, query: bool) -> Result<()> {
    let Some(receiver) = receiver else {
        return Err(Error::new_spanned(&signature.ident, "a query takes `&self`"));
    };
    let ReceiverKind::Reference(_, _, mutability) = &receiver.kind else {
        let reason = "a handler takes `&mut self` or `&self`: the actor stays in memory after the call";
        return Err(Error::new_spanned(receiver, reason));
    };
    match query && mutability.is_some() {
        true => Err(Error::new_spanned(receiver, "a query takes `&self`: it only reads")),
        false => Ok(()),
    }
}

fn check_plain(signature: &Signature) -> Result<()> {
    if signature.ident == "address" {
        let reason = "the reference to an actor has a method `address` already: choose another name";
        return Err(Error::new_spanned(&signature.ident, reason));
    }
    if !signature.generics.params.is_empty() {
        let reason = "a handler cannot be generic: its message has one encoding. Every method in a \
                      `#[handlers]` block is a handler; put others into a block without the attribute";
        return Err(Error::new_spanned(&signature.generics, reason));
    }
    match &signature.safety {
        Safety::Unsafe(token) => {
            Err(Error::new_spanned(token, "a handler cannot be unsafe: anyone may call it"))
        }
        Safety::Safe(_) | Safety::Default => Ok(()),
    }
}

fn inputs(signature: &Signature, defaults: Vec<Option<TokenStream>>, actor: &Path) -> Result<Vec<Input>> {
    let mut inputs = Vec::new();
    let (mut contexts, mut has_default) = (0, false);
    for (argument, default) in signature.inputs.iter().zip(defaults) {
        let FnArg::Typed(argument) = argument else {
            continue;
        };
        if is_context(&argument.ty)? {
            if default.is_some() {
                return Err(Error::new_spanned(
                    argument,
                    "the context is not sent by a caller, so it has no default",
                ));
            }
            contexts += 1;
            if contexts > 1 {
                return Err(Error::new_spanned(argument, "one `Context` is enough"));
            }
            inputs.push(Input::Context);
            continue;
        }
        let Pat::Ident(name) = argument.pat.as_ref() else {
            let reason = "name this argument: callers see the name";
            return Err(Error::new_spanned(&argument.pat, reason));
        };
        if has_default && default.is_none() {
            let reason =
                "an argument after one with `#[default]` needs a default, too: an older caller sends neither";
            return Err(Error::new_spanned(argument, reason));
        }
        has_default = default.is_some();
        check_owned(&argument.ty)?;
        let of = without_self(argument.ty.to_token_stream(), actor);
        inputs.push(Input::Argument { name: name.ident.clone(), of, default });
    }
    match inputs.len() - contexts > ARGUMENTS_MAX {
        true => {
            let reason = format!("a handler takes at most {ARGUMENTS_MAX} arguments: put them into a struct");
            Err(Error::new_spanned(&signature.inputs, reason))
        }
        false => Ok(inputs),
    }
}

/// Whether a parameter of this type is the handler's context.
pub(crate) fn is_context(of: &Type) -> Result<bool> {
    let (inner, mutable) = match of {
        Type::Reference(reference) => (reference.elem.as_ref(), reference.mutability.is_some()),
        other => (other, false),
    };
    match last_segment(inner) {
        Some(segment) if segment.ident == "Context" && !mutable => {
            Err(Error::new_spanned(of, "a handler takes its context as `&mut Context<'_>`"))
        }
        segment => Ok(segment.is_some_and(|segment| segment.ident == "Context")),
    }
}

fn check_owned(of: &Type) -> Result<()> {
    match find_unsupported(of) {
        Some((span, reason)) => Err(Error::new(span, reason)),
        None => Ok(()),
    }
}

fn output(output: &ReturnType, actor: &Path) -> Result<Output> {
    let ReturnType::Type(_, answer) = output else {
        return Ok(Output::Plain(quote!(())));
    };
    check_owned(answer)?;
    let written = |of: &Type| without_self(of.to_token_stream(), actor);
    let Some(result) = last_segment(answer).filter(|segment| segment.ident == "Result") else {
        return Ok(Output::Plain(written(answer)));
    };
    match type_arguments(result)[..] {
        [reply, error] => Ok(Output::Fallible(written(reply), written(error))),
        _ => {
            let reason = "write the error type out, as `Result<T, E>`: it is part of the handler's interface";
            Err(Error::new_spanned(answer, reason))
        }
    }
}
