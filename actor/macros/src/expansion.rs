//! Generates the code for a `#[handlers]` block.

use proc_macro2::{Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Index, Path};

use crate::handlers::{Hook, Lifecycle};
use crate::method::{Input, Method, Output};
use crate::tokens::{generated_at, message_of, plain, reference_of};

pub(crate) struct Expansion<'a> {
    library: &'a Path,
    actor: &'a Path,
    reference: Path,
    message: Path,
}

impl<'a> Expansion<'a> {
    pub(crate) fn new(library: &'a Path, actor: &'a Path) -> Self {
        Self { library, actor, reference: reference_of(actor), message: message_of(actor) }
    }

    /// Generates the message type of a method, its handler, and the method of the typed reference.
    pub(crate) fn method(&self, number: usize, method: &Method) -> TokenStream {
        let conditions = &method.conditions;
        let parts = [
            self.arguments_check(method),
            self.message(number, method),
            self.handler(number, method),
            self.call(number, method),
        ];
        parts.iter().map(|part| quote! { #(#conditions)* #part }).collect()
    }

    /// Makes the compiler report an unsuitable argument type at the argument itself.
    fn arguments_check(&self, method: &Method) -> TokenStream {
        let library = self.library;
        let checks = arguments(method).map(|(_, of)| {
            quote_spanned! { of.span() => #library::__private::assert_argument::<#of>(); }
        });
        quote! { const _: () = { #(#checks)* }; }
    }

    fn message(&self, number: usize, method: &Method) -> TokenStream {
        let library = self.library;
        let message = self.message_type(number, method);
        let (name, query) = (plain(&method.name), method.query);
        let (reply, error) = match &method.output {
            Output::Plain(reply) => (reply, quote! { #library::NoError }),
            Output::Fallible(reply, error) => (reply, error.clone()),
        };
        let place = generated_at(method.name.span());
        let on_error = method.on_error.as_ref().map(|policy| {
            let policy = policy.expression(library);
            quote_spanned! { place => const ON_ERROR: #library::OnError = #policy; }
        });
        let is_terminal = matches!(method.output, Output::Fallible(..)).then(|| self.is_terminal(place));
        let (encode, decode) = match arguments(method).next() {
            Some(_) => {
                let complete = self.complete(method);
                (
                    quote_spanned! { place => #library::codec::encode(&self.0) },
                    quote_spanned! { place => #library::codec::decode_arguments(#complete).map(Self) },
                )
            }
            None => (
                quote! { ::core::result::Result::Ok(#library::codec::encode_no_arguments()) },
                quote_spanned! { place => #library::codec::decode_no_arguments(arguments).map(Self) },
            ),
        };
        quote_spanned! { place =>
            impl #library::Message for #message {
                const METHOD: &'static str = #name;
                const QUERY: bool = #query;
                #on_error
                type Reply = #reply;
                type Error = #error;

                fn encode(
                    &self,
                ) -> ::core::result::Result<::std::vec::Vec<u8>, #library::codec::CodecError> {
                    #encode
                }

                fn decode(arguments: &[u8]) -> ::core::result::Result<Self, #library::codec::CodecError> {
                    #decode
                }

                #is_terminal
            }
        }
    }

    /// Generates the expression for the arguments of a call. Arguments that an older caller does not send get
    /// their default values.
    fn complete(&self, method: &Method) -> TokenStream {
        let library = self.library;
        let defaults = method.inputs.iter().filter_map(|input| match input {
            Input::Argument { name, of, default: Some(default) } => {
                Some(quote_spanned! { generated_at(name.span()) =>
                    || { let value: #of = #default; #library::codec::encode(&value) }
                })
            }
            Input::Context | Input::Argument { .. } => None,
        });
        let defaults: Vec<TokenStream> = defaults.collect();
        let place = generated_at(method.name.span());
        if defaults.is_empty() {
            return quote_spanned! { place => arguments };
        }
        let required = arguments(method).count() - defaults.len();
        quote_spanned! { place =>
            &#library::codec::complete_arguments(arguments, #required, &[#(#defaults),*])?
        }
    }

    /// Generates the function that says whether an error of the method is terminal.
    fn is_terminal(&self, place: Span) -> TokenStream {
        let library = self.library;
        quote_spanned! { place =>
            fn is_terminal(error: &Self::Error) -> bool {
                #[allow(unused_imports)]
                use #library::__private::{DeclaredTerminal as _, NeverTerminal as _};
                (&#library::__private::HandlerError(error)).is_terminal()
            }
        }
    }

    fn handler(&self, number: usize, method: &Method) -> TokenStream {
        let (library, actor, name) = (self.library, self.actor, &method.name);
        let message = self.message_type(number, method);
        let place = generated_at(name.span());
        let mut at = 0;
        let inputs = method.inputs.iter().map(|input| match input {
            Input::Context => quote_spanned! { place => ctx },
            Input::Argument { .. } => {
                let index = Index::from(at);
                at += 1;
                quote_spanned! { place => message.0.#index }
            }
        });
        let wait = method.asynchronous.then(|| quote_spanned! { place => .await });
        let run = quote_spanned! { place => #actor::#name(self, #(#inputs),*) #wait };
        let run = match &method.output {
            Output::Plain(reply) => {
                // The `Err` of an alias would count as an answer, and the handler's changes would be committed.
                let no_alias = quote_spanned! { place =>
                    const _: () = {
                        #[allow(unused_imports)]
                        use #library::__private::NotResult as _;
                        ::core::assert!(
                            !<#library::__private::FieldType<#reply>>::IS_RESULT,
                            "write the return type out, as `Result<T, E>`: an alias hides that the handler can fail"
                        );
                    };
                };
                quote! { #no_alias ::core::result::Result::Ok(#run) }
            }
            Output::Fallible(..) => run,
        };
        quote_spanned! { place =>
            #[allow(deprecated, unused_variables, clippy::unit_arg, clippy::unused_async)]
            impl #library::Handler<#message> for #actor {
                async fn handle(
                    &mut self,
                    message: #message,
                    ctx: &mut #library::Context<'_>,
                ) -> ::core::result::Result<
                    <#message as #library::Message>::Reply,
                    <#message as #library::Message>::Error,
                > {
                    #run
                }
            }
        }
    }

    fn call(&self, number: usize, method: &Method) -> TokenStream {
        let (library, actor, reference, name) = (self.library, self.actor, &self.reference, &method.name);
        let (message, message_type) = (&self.message, self.message_type(number, method));
        let shown = &method.shown;
        let (names, types): (Vec<_>, Vec<_>) = arguments(method).unzip();
        let undocumented = !shown.iter().any(|attribute| attribute.path().is_ident("doc"));
        let doc = undocumented.then(|| {
            let text = format!("Calls `{}` of the actor.", plain(name));
            quote! { #[doc = #text] }
        });
        quote_spanned! { generated_at(name.span()) =>
            #[allow(dead_code, clippy::too_many_arguments)]
            impl #reference {
                #doc
                #(#shown)*
                pub fn #name(&self, #(#names: #types),*) -> #library::Call<'_, #actor, #message_type> {
                    #library::Call::new(&self.0, #message((#(#names,)*)))
                }
            }
        }
    }

    /// Generates `impl Actor`, which lists the methods and contains the lifecycle functions.
    pub(crate) fn actor(&self, methods: &[Method], lifecycle: &Lifecycle) -> TokenStream {
        let (library, actor) = (self.library, self.actor);
        let place = generated_at(actor.span());
        let pushes = methods.iter().enumerate().map(|(number, method)| {
            let (conditions, message) = (&method.conditions, self.message_type(number, method));
            let aliases = &method.aliases;
            let aliases = (!aliases.is_empty()).then(|| quote! { .aliases(&[#(#aliases),*]) });
            let internal = method.internal.then(|| quote! { .internal() });
            let parameters = self.parameters(method);
            quote_spanned! { place =>
                #(#conditions)*
                methods.push(#library::Method::of::<#message>()#aliases #internal #parameters);
            }
        });
        let (activate, deactivate) = (self.activate(lifecycle), self.deactivate(lifecycle));
        let volatile = self.volatile(lifecycle);
        let state_codec = self.state_codec(lifecycle);
        quote_spanned! { place =>
            #[allow(unused_variables, clippy::unused_async)]
            impl #library::Actor for #actor {
                const TYPE: &'static str = <#actor as #library::__private::Declared>::TYPE;
                type Ref = <#actor as #library::__private::Declared>::Ref;
                const STATE_CODEC: ::core::option::Option<#library::StateCodec<Self>> = #state_codec;
                // Cargo sets `CARGO_PKG_VERSION`. Other build tools may not, so the version is optional.
                const CRATE_VERSION: ::core::option::Option<&'static str> =
                    ::core::option_env!("CARGO_PKG_VERSION");

                async fn activate(
                    ctx: &mut #library::Context<'_>,
                ) -> ::core::result::Result<Self, #library::ActivationError> {
                    #activate
                }

                async fn deactivate(&mut self, ctx: &mut #library::Context<'_>) {
                    #deactivate
                }

                fn options() -> #library::ActorOptions {
                    <#actor as #library::__private::Declared>::options()
                }

                #[allow(unused_mut, clippy::vec_init_then_push)]
                fn methods() -> ::std::vec::Vec<#library::Method<Self>> {
                    let mut methods = ::std::vec::Vec::new();
                    #(#pushes)*
                    methods
                }
            }

            #volatile
        }
    }

    /// Generates the description of a method's parameters. `None` if the method has no parameters.
    fn parameters(&self, method: &Method) -> Option<TokenStream> {
        let library = self.library;
        let described = method.inputs.iter().filter_map(|input| match input {
            Input::Context => None,
            Input::Argument { name, of, default } => {
                let (text, optional) = (plain(name), default.is_some());
                Some(quote! { #library::schema::Parameter::of::<#of>(#text, #optional) })
            }
        });
        let described: Vec<TokenStream> = described.collect();
        (!described.is_empty()).then(|| quote! { .parameters(|| ::std::vec![#(#described),*]) })
    }

    /// Generates the codec of the state. It uses the actor's functions `migrate` and `migrate_back`, if there are any.
    fn state_codec(&self, lifecycle: &Lifecycle) -> TokenStream {
        let (library, actor) = (self.library, self.actor);
        let declared = quote! { <#actor as #library::__private::Declared>::STATE_CODEC };
        let Some(first) = lifecycle.migrate.as_ref().or(lifecycle.migrate_back.as_ref()) else {
            return declared;
        };
        let mut codec = quote_spanned! { generated_at(first.span()) => codec };
        if let Some(migrate) = &lifecycle.migrate {
            codec = quote_spanned! { generated_at(migrate.span()) => #codec.migrating(#actor::#migrate) };
        }
        if let Some(back) = &lifecycle.migrate_back {
            codec = quote_spanned! { generated_at(back.span()) =>
                #codec.migrating_back(|state| #library::__private::OlderForm::of(#actor::#back, state))
            };
        }
        quote_spanned! { generated_at(first.span()) =>
            match #declared {
                ::core::option::Option::Some(codec) => ::core::option::Option::Some(#codec),
                ::core::option::Option::None => ::core::panic!("a volatile actor has no stored state to migrate"),
            }
        }
    }

    /// Makes the compiler report an error if a durable actor has an `activate` function, which only a
    /// volatile actor may have.
    fn volatile(&self, lifecycle: &Lifecycle) -> Option<TokenStream> {
        let library = self.library;
        let Hook::Present { name, .. } = &lifecycle.activate else {
            return None;
        };
        let place = generated_at(name.span());
        let mut actor = self.actor.clone();
        for segment in &mut actor.segments {
            segment.ident.set_span(segment.ident.span().located_at(name.span()));
        }
        Some(quote_spanned! { place =>
            const _: () = #library::__private::assert_volatile::<#actor>();
        })
    }

    fn activate(&self, lifecycle: &Lifecycle) -> TokenStream {
        let (library, actor) = (self.library, self.actor);
        let place = generated_at(actor.span());
        let (name, asynchronous, context) = match &lifecycle.activate {
            Hook::Absent => {
                return quote_spanned! { place =>
                    ::core::result::Result::Ok(<#actor as #library::__private::ActivatedByDefault>::start())
                };
            }
            // The wrong signature is reported as an error, so this code never runs.
            Hook::Wrong => return quote! { ::core::unreachable!("a wrong signature is a compile error") },
            Hook::Present { name, asynchronous, context } => (name, asynchronous, context),
        };
        let ctx = context.then(|| quote_spanned! { place => ctx });
        let wait = asynchronous.then(|| quote! { .await });
        quote! { #actor::#name(#ctx) #wait }
    }

    fn deactivate(&self, lifecycle: &Lifecycle) -> TokenStream {
        let actor = self.actor;
        let place = generated_at(actor.span());
        let Hook::Present { name, asynchronous, context } = &lifecycle.deactivate else {
            return TokenStream::new();
        };
        let ctx = context.then(|| quote_spanned! { place => ctx });
        let wait = asynchronous.then(|| quote! { .await });
        quote_spanned! { place => #actor::#name(self, #ctx) #wait; }
    }

    /// Generates the methods and traits that every typed reference has. `#[actor]` does not generate them, so
    /// that an actor without handlers causes one error and not six.
    pub(crate) fn reference(&self) -> TokenStream {
        let (library, actor, reference) = (self.library, self.actor, &self.reference);
        let name = self.reference.segments.last().map(|segment| plain(&segment.ident)).unwrap_or_default();
        quote_spanned! { generated_at(actor.span()) =>
            #[allow(dead_code)]
            impl #reference {
                /// The address of the actor.
                pub const fn address(&self) -> &#library::__private::ActorAddress {
                    self.0.address()
                }
            }

            impl ::core::convert::From<#library::ActorRef<#actor>> for #reference {
                fn from(reference: #library::ActorRef<#actor>) -> Self {
                    Self(reference)
                }
            }

            impl ::core::convert::AsRef<#library::ActorRef<#actor>> for #reference {
                fn as_ref(&self) -> &#library::ActorRef<#actor> {
                    &self.0
                }
            }

            impl ::core::clone::Clone for #reference {
                fn clone(&self) -> Self {
                    Self(::core::clone::Clone::clone(&self.0))
                }
            }

            impl ::core::fmt::Debug for #reference {
                fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    ::core::write!(f, "{}({})", #name, self.0.address())
                }
            }

            impl ::core::cmp::PartialEq for #reference {
                fn eq(&self, other: &Self) -> bool {
                    self.0 == other.0
                }
            }

            impl ::core::cmp::Eq for #reference {}
        }
    }

    fn message_type(&self, number: usize, method: &Method) -> TokenStream {
        let message = &self.message;
        let types = arguments(method).map(|(_, of)| of);
        quote! { #message<#number, (#(#types,)*)> }
    }
}

fn arguments(method: &Method) -> impl Iterator<Item = (&proc_macro2::Ident, &TokenStream)> {
    method.inputs.iter().filter_map(|input| match input {
        Input::Context => None,
        Input::Argument { name, of, .. } => Some((name, of)),
    })
}
