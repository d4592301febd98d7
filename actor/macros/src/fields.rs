//! Implements `#[derive(Fields)]`, for structs inside an actor's state. If a build does not know a field of
//! such a struct, it preserves the field.
//!
//! Also generates the code that `#[actor]` needs for the types of fields.

use proc_macro2::{Span, TokenStream};
use quote::quote_spanned;
use syn::spanned::Spanned;
use syn::{Attribute, Data, DataStruct, DeriveInput, Error, Field, Fields, Path, Result};

use crate::arguments::fields_library;
use crate::stored_field::is_stored;
use crate::tokens::{conditions, generated_at, mentions};

pub(crate) fn expand(item: TokenStream) -> TokenStream {
    syn::parse2::<DeriveInput>(item)
        .and_then(|input| implement(&input))
        .unwrap_or_else(Error::into_compile_error)
}

fn implement(input: &DeriveInput) -> Result<TokenStream> {
    let fields = checked_fields(input)?;
    let library = fields_library(&input.attrs)?;
    let ident = &input.ident;
    let place = generated_at(ident.span());
    let structs = list_structs(&library, fields, place);
    let no_collections = refuse_collections(&library, fields);
    Ok(quote_spanned! { place =>
        #[automatically_derived]
        impl #library::Fields for #ident {
            fn list_structs(structs: &mut #library::__private::Structs) {
                #no_collections
                // A struct may contain itself, so the fields of each type are listed only once.
                if structs.add::<Self>() {
                    #structs
                }
            }
        }
    })
}

/// Generates code that adds the type of each field to the variable `structs`, if the type derives `Fields`.
pub(crate) fn list_structs(library: &Path, fields: &Fields, place: Span) -> TokenStream {
    let lists = fields.iter().map(|field| {
        let (conditions, of) = (conditions(&field.attrs), &field.ty);
        quote_spanned! { place =>
            #(#conditions)*
            (&#library::__private::FieldType::<#of>::VALUE).list(structs);
        }
    });
    quote_spanned! { place =>
        #[allow(unused_imports)]
        use #library::__private::{ListNothing as _, ListStructs as _};
        #(#lists)*
    }
}

/// Generates a statement that makes the compiler report each collection that is nested inside a field of an actor.
/// The fields themselves may be collections. The statement must be placed in an `impl` block of the actor, because
/// the field types may contain `Self`.
pub(crate) fn refuse_inner_collections(library: &Path, fields: &Fields) -> TokenStream {
    let checks = stored(fields).map(|field| {
        let (conditions, of) = (conditions(&field.attrs), &field.ty);
        quote_spanned! { generated_at(of.span()) =>
            #(#conditions)*
            #library::__private::assert_no_collection((&#library::__private::FieldType::<#of>::VALUE).inside());
        }
    });
    quote_spanned! { generated_at(Span::call_site()) =>
        let _ = || {
            #[allow(unused_imports)]
            use #library::__private::{InsideCollection as _, InsidePlain as _};
            #(#checks)*
        };
    }
}

/// Like [`refuse_inner_collections`], but the generated statement also reports each field that is itself a
/// collection.
pub(crate) fn refuse_collections(library: &Path, fields: &Fields) -> TokenStream {
    let checks = stored(fields).map(|field| {
        let (conditions, of) = (conditions(&field.attrs), &field.ty);
        quote_spanned! { generated_at(of.span()) =>
            #(#conditions)*
            #library::__private::assert_no_collection(#library::__private::FieldType::<#of>::VALUE);
        }
    });
    quote_spanned! { generated_at(Span::call_site()) => let _ = || { #(#checks)* }; }
}

fn stored(fields: &Fields) -> impl Iterator<Item = &Field> {
    fields.iter().filter(|field| is_stored(&field.attrs))
}

/// Returns the fields of a struct. Refuses the struct if its `Deserialize` accepts fields that the struct does
/// not declare.
fn checked_fields(input: &DeriveInput) -> Result<&Fields> {
    let Data::Struct(DataStruct { fields: fields @ Fields::Named(_), .. }) = &input.data else {
        let reason = "`Fields` is derived for structs with named fields";
        return Err(Error::new_spanned(&input.ident, reason));
    };
    if !input.generics.params.is_empty() {
        let reason =
            "`Fields` cannot be derived for a generic struct: write a struct for each type that it holds";
        return Err(Error::new_spanned(&input.generics, reason));
    }
    refuse(
        &input.attrs,
        &["from", "try_from"],
        "`Fields` cannot be derived for a struct that serde reads as another type, which has other fields",
    )?;
    for field in fields {
        refuse(
            &field.attrs,
            &["flatten"],
            "a struct with `#[serde(flatten)]` accepts any field, so `Fields` cannot tell which ones it does not \
             know: give the inner struct a field of its own, without `flatten`",
        )?;
    }
    Ok(fields)
}

/// Returns an error if a `#[serde(..)]` attribute has one of these arguments.
fn refuse(attributes: &[Attribute], arguments: &[&str], reason: &str) -> Result<()> {
    let is_refused = |attribute: &&Attribute| {
        attribute.path().is_ident("serde") && arguments.iter().any(|name| mentions(attribute, name))
    };
    match attributes.iter().find(is_refused) {
        Some(attribute) => Err(Error::new_spanned(attribute, reason)),
        None => Ok(()),
    }
}
