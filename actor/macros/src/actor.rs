//! Implements `#[actor]`: generates an actor's reference type, its message type, and the declaration that
//! `#[handlers]` needs.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::{Attribute, Data, DeriveInput, Error, Fields, Path, Type, parse_quote};

use crate::arguments::ActorArguments;
use crate::fields::{list_structs, refuse_collections, refuse_inner_collections};
use crate::stored_field::{StoredField, check_names, check_omissions, is_stored, stored_fields};
use crate::tokens::{conditions, generated_at, mentions, message_of, plain, reference_of, snake_case};

pub(crate) fn expand(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let (arguments, mut error) = ActorArguments::read(arguments);
    let Ok(mut input) = syn::parse2::<DeriveInput>(item.clone()) else {
        return Error::new_spanned(item, "`#[actor]` goes on a struct or an enum").to_compile_error();
    };
    let (migrations, wrong_migration) = take_migrations(&mut input, &arguments);
    if error.is_none() {
        error = check(&input).and_then(|()| check_stored(&arguments, &input)).err().or(wrong_migration);
    }
    let generated = generate(&arguments, &input, &migrations);
    let error = error.map(|error| error.to_compile_error());
    if !arguments.volatile && takes_defaults(&input) {
        // `#[serde(default)]` must follow the `derive` that reads it, so it is appended last.
        input.attrs.push(parse_quote!(#[serde(default)]));
    }
    quote! { #input #generated #error }
}

fn check(input: &DeriveInput) -> syn::Result<()> {
    if let Data::Union(union) = &input.data {
        return Err(Error::new_spanned(union.union_token, "`#[actor]` goes on a struct or an enum"));
    }
    if !input.generics.params.is_empty() {
        let reason = "an actor cannot be generic: its type has one name in the cluster";
        return Err(Error::new_spanned(&input.generics, reason));
    }
    Ok(())
}

/// Checks the names of the stored fields, and the arguments `history`, `version` and `readable_from`. The version is
/// stored as a field of the encoded state, so a state with a version must be a struct with named fields.
fn check_stored(arguments: &ActorArguments, input: &DeriveInput) -> syn::Result<()> {
    if arguments.volatile && arguments.history.is_some() {
        return Err(Error::new_spanned(&input.ident, "a volatile actor has no history"));
    }
    if !arguments.volatile {
        check_names(input)?;
        check_omissions(input)?;
        check_order(input)?;
    }
    let (Some(version), wrong) = (arguments.version, |reason| Err(Error::new_spanned(&input.ident, reason)))
    else {
        return match arguments.readable_from {
            Some(_) => Err(Error::new_spanned(&input.ident, "`readable_from` goes with `version`")),
            None => Ok(()),
        };
    };
    if arguments.volatile {
        return wrong("a volatile actor has no stored state that could have a version");
    }
    if !matches!(&input.data, Data::Struct(data) if matches!(data.fields, Fields::Named(_))) {
        return wrong("only a struct with named fields can have a version");
    }
    match arguments.readable_from {
        Some(oldest) if oldest >= version => wrong("`readable_from` names an older version than `version`"),
        _ => Ok(()),
    }
}

/// Checks that `#[actor]` stands above `#[derive]`. An earlier `#[derive]` runs first and is removed, so it would miss
/// the `#[serde(default)]` that lets a later build add fields.
fn check_order(input: &DeriveInput) -> syn::Result<()> {
    let named = matches!(&input.data, Data::Struct(data) if matches!(data.fields, Fields::Named(_)));
    if named && !input.attrs.iter().any(|attribute| attribute.path().is_ident("derive")) {
        let reason = "`#[derive(Default, Serialize, Deserialize)]` must follow `#[actor]`, so that a later build can add fields";
        return Err(Error::new_spanned(&input.ident, reason));
    }
    Ok(())
}

/// A collection field, and the function that migrates the collection's values.
struct ValueMigration {
    /// The `#[cfg(..)]` attributes of the field.
    conditions: Vec<Attribute>,
    name: String,
    collection: Type,
    function: Path,
}

/// Removes `#[migrate(function)]` from the fields, because the compiler does not know this attribute. Returns
/// the migrations and the first error.
fn take_migrations(
    input: &mut DeriveInput,
    arguments: &ActorArguments,
) -> (Vec<ValueMigration>, Option<Error>) {
    let stored = stored_fields(input);
    let Data::Struct(data) = &mut input.data else { return (Vec::new(), None) };
    let (mut migrations, mut error) = (Vec::new(), None);
    for (field, StoredField { names, conditions, .. }) in data.fields.iter_mut().zip(stored) {
        let taken = field.attrs.extract_if(.., |attribute| attribute.path().is_ident("migrate"));
        for attribute in taken.collect::<Vec<_>>() {
            let reason = match attribute.parse_args::<Path>() {
                Ok(function) if arguments.version.is_some() => {
                    // A collection that serde skips has no stored values.
                    if let Some(name) = names.first().cloned() {
                        let (conditions, collection) = (conditions.clone(), field.ty.clone());
                        migrations.push(ValueMigration { conditions, name, collection, function });
                    }
                    continue;
                }
                Ok(_) => "`#[migrate]` needs a version of the type: write `#[actor(version = 1)]`",
                Err(_) => "name the function that migrates a value, as in `#[migrate(line_from_text)]`",
            };
            error.get_or_insert_with(|| Error::new_spanned(&attribute, reason));
        }
    }
    (migrations, error)
}

fn generate(arguments: &ActorArguments, input: &DeriveInput, migrations: &[ValueMigration]) -> TokenStream {
    let DeriveInput { vis, ident, .. } = input;
    // A generic actor is already reported as an error. Nothing is generated for it, because generated code
    // would only cause more errors.
    if !input.generics.params.is_empty() {
        return TokenStream::new();
    }
    let library = &arguments.library;
    let path = Path::from(ident.clone());
    let (reference, message) = (reference_of(&path), message_of(&path));
    let name = arguments.name.clone().unwrap_or_else(|| snake_case(&plain(ident)));
    let options = options(arguments);
    let (state_codec, marker) = state_codec(arguments, input, migrations);
    let summary =
        format!("A reference to a [`{}`], wherever it is. Its handlers are methods here.", plain(ident));
    quote_spanned! { generated_at(ident.span()) =>
        #[doc = #summary]
        #[allow(dead_code)]
        #vis struct #reference(#[doc(hidden)] #vis #library::ActorRef<#ident>);

        /// The arguments `T` of method number `METHOD`.
        #[doc(hidden)]
        #[allow(dead_code)]
        #[derive(Debug)]
        #vis struct #message<const METHOD: usize, T>(#vis T);

        const _: () = #library::__private::assert_actor::<#ident>();

        impl #library::__private::Declared for #ident {
            const TYPE: &'static str = #name;
            const STATE_CODEC: ::core::option::Option<#library::StateCodec<Self>> = #state_codec;
            type Ref = #reference;

            fn options() -> #library::ActorOptions {
                #library::ActorOptions::DEFAULT #options
            }
        }

        #marker
    }
}

/// Generates the codec of the state, and the `impl` of the trait that marks the actor as durable or volatile.
fn state_codec(
    arguments: &ActorArguments,
    input: &DeriveInput,
    migrations: &[ValueMigration],
) -> (TokenStream, TokenStream) {
    let (library, ident) = (&arguments.library, &input.ident);
    let place = generated_at(ident.span());
    if arguments.volatile {
        let marker = quote_spanned! { place => impl #library::__private::Volatile for #ident {} };
        return (quote! { ::core::option::Option::None }, marker);
    }
    let stored = stored_fields(input).into_iter().filter(|field| !field.names.is_empty());
    let visits = stored.map(|StoredField { member, conditions, names }| {
        quote_spanned! { place =>
            #(#conditions)*
            (&mut #library::__private::Field(&mut actor.#member, &[#(#names),*])).visit(fields);
        }
    });
    let (structs, no_collections) = match &input.data {
        Data::Struct(data) => {
            (list_structs(library, &data.fields, place), refuse_inner_collections(library, &data.fields))
        }
        Data::Enum(data) => {
            let stored = data.variants.iter().filter(|variant| is_stored(&variant.attrs));
            let checks = stored.map(|variant| {
                let conditions = conditions(&variant.attrs);
                let check = refuse_collections(library, &variant.fields);
                quote! { #(#conditions)* #check }
            });
            (TokenStream::new(), checks.collect())
        }
        Data::Union(_) => (TokenStream::new(), TokenStream::new()),
    };
    let removed = &arguments.removed;
    let skips = stored_fields(input).iter().any(|field| field.names.is_empty());
    let skipping = skips.then(|| quote! { .skipping_fields() });
    let versioned = arguments.version.map(|version| {
        let readable_from = arguments.readable_from.unwrap_or(0);
        quote! { .versioned(#version, #readable_from) }
    });
    let migrating = (!migrations.is_empty()).then(|| {
        let arms = migrations.iter().map(|ValueMigration { conditions, name, collection, function }| {
            quote_spanned! { place =>
                #(#conditions)*
                #name => ::core::option::Option::Some(|from, old| {
                    #library::__private::migrated::<#collection>(#function(from, old))
                }),
            }
        });
        quote_spanned! { place =>
            .migrating_values(|name| match name { #(#arms)* _ => ::core::option::Option::None })
        }
    });
    let state_codec = quote_spanned! { place =>
        ::core::option::Option::Some(#library::StateCodec::<#ident>::of(|actor, fields| {
            #[allow(unused_imports)]
            use #library::__private::{VisitCollection as _, VisitPlain as _};
            let (_, _) = (&actor, &fields);
            #(#visits)*
        }).preserving(|structs| {
            let _ = &structs;
            #no_collections
            #structs
        }).removing(&[#(#removed),*]) #skipping #versioned #migrating)
    };
    (state_codec, quote_spanned! { place => impl #library::Durable for #ident {} })
}

/// Whether the macro must add `#[serde(default)]` to the struct. With this attribute, fields that an older
/// build did not write get their value from `Default`.
fn takes_defaults(input: &DeriveInput) -> bool {
    let named = matches!(&input.data, Data::Struct(data) if matches!(data.fields, Fields::Named(_)));
    let derived =
        |attribute: &Attribute| attribute.path().is_ident("derive") && mentions(attribute, "Deserialize");
    let decided =
        |attribute: &Attribute| attribute.path().is_ident("serde") && mentions(attribute, "default");
    named && input.attrs.iter().any(derived) && !input.attrs.iter().any(decided)
}

fn options(arguments: &ActorArguments) -> TokenStream {
    let idle_after = arguments
        .idle_after_s
        .map(|seconds| quote! { .with_idle_after(::core::time::Duration::from_secs(#seconds)) });
    let capacity = arguments.mailbox_capacity.map(|capacity| quote! { .with_mailbox_capacity(#capacity) });
    let library = &arguments.library;
    let history = arguments.history.as_ref().map(|history| {
        let steps = history.steps.map_or_else(
            || quote! { ::core::option::Option::None },
            |steps| quote! { ::core::option::Option::Some(#steps) },
        );
        let age = history.age_s.map_or_else(
            || quote! { ::core::option::Option::None },
            |seconds| quote! { ::core::option::Option::Some(::core::time::Duration::from_secs(#seconds)) },
        );
        quote! { .with_history(#library::KeptHistory { steps: #steps, age: #age }) }
    });
    quote! { #idle_after #capacity #history }
}
