//! Implements `#[handlers]`: separates the handlers of the block from the lifecycle functions, and generates
//! the code for both.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Error, FnArg, Ident, ImplItem, ImplItemFn, ItemImpl, Path, ReceiverKind, Result, Type};

use crate::arguments::handlers_library;
use crate::expansion::Expansion;
use crate::method::{Method, is_context, take_flag};

pub(crate) fn expand(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let (library, mut error) = handlers_library(arguments);
    let (mut block, actor) = match read_block(item) {
        Ok(read) => read,
        Err(error) => return error.to_compile_error(),
    };
    let mut found = Found::default();
    for item in &mut block.items {
        if let ImplItem::Fn(function) = item
            && let Err(wrong) = found.sort(function, &actor)
        {
            match &mut error {
                Some(error) => error.combine(wrong),
                None => error = Some(wrong),
            }
        }
    }
    let expansion = Expansion::new(&library, &actor);
    let methods = found.methods.iter().enumerate().map(|(number, method)| expansion.method(number, method));
    let methods: TokenStream = methods.collect();
    let whole = expansion.actor(&found.methods, &found.lifecycle);
    let reference = expansion.reference();
    let error = error.map(|error| error.to_compile_error());
    // Clippy must accept an `async` handler that awaits nothing.
    quote! {
        #[allow(clippy::unused_async)]
        #block
        #methods
        #reference
        #whole
        #error
    }
}

fn read_block(item: TokenStream) -> Result<(ItemImpl, Path)> {
    let wrong = "`#[handlers]` goes on an `impl` block of an actor, as in `impl Counter { .. }`";
    let block = syn::parse2::<ItemImpl>(item.clone()).map_err(|error| {
        // If the item is an `impl` block with a syntax error, report that error. For any other item, say
        // where the attribute belongs.
        let starts_block = item.clone().into_iter().any(|token| token.to_string() == "impl");
        if starts_block { error } else { Error::new_spanned(&item, wrong) }
    })?;
    if let Some((of, _)) = &block.trait_ {
        return Err(Error::new_spanned(of, wrong));
    }
    if !block.generics.params.is_empty() {
        let reason = "an actor cannot be generic: its type has one name in the cluster";
        return Err(Error::new_spanned(&block.generics, reason));
    }
    match block.self_ty.as_ref() {
        Type::Path(path) if path.qself.is_none() => {
            let path = path.path.clone();
            Ok((block, path))
        }
        other => Err(Error::new_spanned(other, wrong)),
    }
}

/// The lifecycle functions of an actor, which are recognised by name and are not handlers.
#[derive(Default)]
pub(crate) struct Lifecycle {
    pub(crate) activate: Hook,
    pub(crate) deactivate: Hook,
    /// The function that migrates states of older versions.
    pub(crate) migrate: Option<Ident>,
    /// The function that converts a state to the form of an older version.
    pub(crate) migrate_back: Option<Ident>,
}

#[derive(Default)]
pub(crate) enum Hook {
    #[default]
    Absent,
    /// The function exists, but has a wrong signature, which is reported as an error.
    Wrong,
    Present {
        name: Ident,
        asynchronous: bool,
        context: bool,
    },
}

#[derive(Default)]
struct Found {
    methods: Vec<Method>,
    lifecycle: Lifecycle,
}

impl Found {
    fn sort(&mut self, function: &mut ImplItemFn, actor: &Path) -> Result<()> {
        const ACTIVATE: &str = "`async fn activate(ctx: &mut Context<'_>) -> Result<Self, ActivationError>`";
        const DEACTIVATE: &str = "`async fn deactivate(&mut self, ctx: &mut Context<'_>)`";
        const MIGRATE: &str = "`fn migrate(from: u32, old: StoredState<'_>) -> Result<Self, StateError>`";
        const MIGRATE_BACK: &str = "`fn migrate_back(&self) -> Option<OldState>`";
        let query = take_flag(&mut function.attrs, "query")?;
        let name = function.sig.ident.to_string();
        match name.as_str() {
            "activate" => self.lifecycle.activate.read(function, false, ACTIVATE),
            "deactivate" => self.lifecycle.deactivate.read(function, true, DEACTIVATE),
            "migrate" if function.sig.receiver().is_none() => {
                self.lifecycle.migrate = Some(check_migration(function, 2, MIGRATE)?);
                Ok(())
            }
            "migrate_back" => {
                self.lifecycle.migrate_back = Some(check_migration(function, 1, MIGRATE_BACK)?);
                Ok(())
            }
            _ if function.sig.receiver().is_none() && !query => Ok(()),
            _ => {
                self.methods.push(Method::read(function, query, actor)?);
                Ok(())
            }
        }
    }
}

impl Hook {
    fn read(&mut self, function: &ImplItemFn, has_state: bool, form: &str) -> Result<()> {
        *self = Self::Wrong;
        check_hook(function, has_state, form)?;
        let signature = &function.sig;
        *self = Self::Present {
            name: signature.ident.clone(),
            asynchronous: signature.asyncness.is_some(),
            context: signature.inputs.iter().any(|input| matches!(input, FnArg::Typed(_))),
        };
        Ok(())
    }
}

/// Checks that a migration function is not `async`, has as many parameters as `parameters` says, and returns a value.
/// The compiler checks the types.
fn check_migration(function: &ImplItemFn, parameters: usize, form: &str) -> Result<Ident> {
    let signature = &function.sig;
    let answers = matches!(signature.output, syn::ReturnType::Type(..));
    match signature.asyncness.is_none() && signature.inputs.len() == parameters && answers {
        true => Ok(signature.ident.clone()),
        false => {
            let wrong =
                format!("this is a lifecycle function and not a handler; its signature must be {form}");
            Err(Error::new_spanned(&signature.ident, wrong))
        }
    }
}

fn check_hook(function: &ImplItemFn, has_state: bool, form: &str) -> Result<()> {
    let signature = &function.sig;
    let wrong = |at: &dyn quote::ToTokens| {
        Error::new_spanned(
            at.to_token_stream(),
            format!("this is a lifecycle function and not a handler; its signature must be {form}"),
        )
    };
    match (signature.receiver(), has_state) {
        (None, true) => return Err(wrong(&signature.ident)),
        (Some(receiver), false) => return Err(wrong(receiver)),
        (Some(receiver), true) if !matches!(receiver.kind, ReceiverKind::Reference(..)) => {
            return Err(wrong(receiver));
        }
        _ => {}
    }
    let mut others = signature.inputs.iter().filter_map(|input| match input {
        FnArg::Typed(argument) => Some(argument),
        FnArg::Receiver(_) => None,
    });
    if let Some(context) = others.next()
        && !is_context(&context.ty)?
    {
        return Err(wrong(context));
    }
    if let Some(other) = others.next() {
        return Err(wrong(other));
    }
    let answers = matches!(signature.output, syn::ReturnType::Type(..));
    match answers == has_state {
        true => Err(wrong(&signature.ident)),
        false => Ok(()),
    }
}
