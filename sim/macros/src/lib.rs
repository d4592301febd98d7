//! The attribute macro `#[gritmesh_sim::test]`.
//!
//! **Problem.** A test of actors under faults needs a cluster, a plan of faults, many seeds and a way to repeat
//! the failed run. That is more code than the test itself.
//!
//! **Design.** The attribute leaves the function unchanged and calls it from an ordinary `#[test]` through
//! `gritmesh_sim::Trial`, which does all the work. Thus there is little generated code, and the user's code is not
//! part of it.
//!
//! **Deliberately absent.** Options for anything that the test itself can express: calls, invariants, faults at a
//! given time.

mod features;
mod function;
mod options;

use proc_macro::TokenStream;
use quote::quote;
use syn::{Error, ItemFn, parse_macro_input};

use crate::options::Options;

/// Runs a function as a test in simulated clusters, one for each of many seeds, while faults occur.
///
/// ```text
/// #[gritmesh_sim::test(actors(Hall), seeds = 100)]
/// fn a_seat_is_sold_once(sim: &mut Sim) { .. }
/// ```
///
/// | option | meaning | default |
/// |---|---|---|
/// | `actors(A, B)` | the actor types of every node; with `update`, those of the first build | none |
/// | `registry = types()` | a `Registry` with actors and their resources, created for each seed | an empty one |
/// | `update = next_types()` | the `Registry` of the next build: all nodes get it during the faults, and most seeds roll back once | no update |
/// | `seeds = N` | the number of clusters to try | 20 |
/// | `nodes = N` | the number of nodes of each cluster, 1 to 64 | 3 |
/// | `seconds = N` | the duration of the faults, in virtual time | 20 |
/// | `patience = N` | how many virtual seconds longer than `seconds` the test may keep calling without a pause of a minute | 3600 |
/// | `faults(crashes, partitions)` | the classes of faults; `faults(none)` for none | chosen by the seed |
/// | `large_objects` | the nodes store large objects, so that actors can use `ctx.objects()` | they do not |
#[proc_macro_attribute]
pub fn test(options: TokenStream, item: TokenStream) -> TokenStream {
    let function = parse_macro_input!(item as ItemFn);
    let options = match Options::read(options.into()) {
        Ok(options) => options,
        Err(error) => return refuse(&function, &error),
    };
    match function::check(&function) {
        Ok(()) => expand(&options, &function).into(),
        Err(error) => refuse(&function, &error),
    }
}

/// Returns the error together with the unchanged function, so that the compiler reports no further errors.
fn refuse(function: &ItemFn, error: &Error) -> TokenStream {
    let error = error.to_compile_error();
    quote! { #[allow(dead_code)] #function #error }.into()
}

fn expand(options: &Options, function: &ItemFn) -> proc_macro2::TokenStream {
    let ItemFn { attrs, vis, sig, block, .. } = function;
    let (name, inputs) = (&sig.ident, &sig.inputs);
    let Options { actors, registry, update, seeds, nodes, seconds, patience, faults, large_objects } =
        options;
    let registry = match registry {
        Some(registry) => quote! { #registry },
        None => quote! { ::gritmesh_sim::Registry::new() },
    };
    let update = match update {
        Some(update) => quote! { ::core::option::Option::Some(|| #update) },
        None => quote! { ::core::option::Option::None },
    };
    let faults = match faults {
        Some(classes) => quote! {
            ::core::option::Option::Some(::gritmesh_sim::Classes {
                #(#classes: true,)*
                ..::gritmesh_sim::Classes::NONE
            })
        },
        None => quote! { ::core::option::Option::None },
    };
    let arguments: Vec<String> = std::env::args_os().filter_map(|text| text.into_string().ok()).collect();
    let features = features::selection(&arguments);
    quote! {
        #(#attrs)*
        #[::core::prelude::v1::test]
        #vis fn #name() {
            fn #name(#inputs) #block

            ::gritmesh_sim::Trial {
                name: ::core::stringify!(#name),
                module: ::core::module_path!(),
                package: ::core::env!("CARGO_PKG_NAME"),
                features: #features,
                seeds: #seeds,
                nodes: #nodes,
                seconds: #seconds,
                patience: #patience,
                faults: #faults,
                large_objects: #large_objects,
                registry: || {
                    #[allow(unused_mut)]
                    let mut registry: ::gritmesh_sim::Registry = #registry;
                    #(registry.register::<#actors>().expect("the actor type can be registered");)*
                    registry
                },
                update: #update,
                test: #name,
            }
            .run();
        }
    }
}
