//! Reads `#[on_error(..)]`, which says what happens to a message that the method refuses.

use proc_macro2::TokenStream;
use quote::quote;
use syn::meta::ParseNestedMeta;
use syn::{Attribute, Error, LitInt, LitStr, Path, Result, Token, token};

use crate::arguments::{fill, milliseconds};

const ACCEPTED: &str = "write `#[on_error(retry)]`, `#[on_error(retry = 5)]`, `#[on_error(retry(age = \"2h\"))]`, \
                        `#[on_error(dead_letter)]` or `#[on_error(accept)]`: what happens to a message that the \
                        method refuses";

/// The default of `backoff_max`, unless `backoff` is longer.
const BACKOFF_MAX_MS: u64 = 60_000;

/// What happens to a message that the method refuses: the variants of `OnError` in the actor crate.
pub(crate) enum OnError {
    Retry(Retry),
    DeadLetter,
    Accept,
}

/// The arguments of `retry`. They become the fields of a `RetryPolicy` of the actor crate.
#[derive(Default)]
pub(crate) struct Retry {
    attempts: Option<LitInt>,
    age_ms: Option<u64>,
    backoff_ms: Option<u64>,
    backoff_max_ms: Option<u64>,
    reminder_goes_on: bool,
}

impl OnError {
    /// Removes `#[on_error(..)]`, because the compiler does not know it. Returns the policy that it names.
    pub(crate) fn take(attributes: &mut Vec<Attribute>) -> Result<Option<Self>> {
        let mut found = attributes.extract_if(.., |attribute| attribute.path().is_ident("on_error"));
        let Some(attribute) = found.next() else { return Ok(None) };
        if let Some(second) = found.next() {
            return Err(Error::new_spanned(second, "one `#[on_error(..)]` is enough"));
        }
        let mut policy = None;
        attribute.parse_nested_meta(|meta| match policy.replace(Self::read(&meta)?) {
            None => Ok(()),
            Some(_) => Err(meta.error("a method has only one policy")),
        })?;
        policy.map(Some).ok_or_else(|| Error::new_spanned(&attribute, ACCEPTED))
    }

    fn read(meta: &ParseNestedMeta<'_>) -> Result<Self> {
        if meta.path.is_ident("dead_letter") {
            return Ok(Self::DeadLetter);
        }
        if meta.path.is_ident("accept") {
            return Ok(Self::Accept);
        }
        if !meta.path.is_ident("retry") {
            return Err(meta.error(ACCEPTED));
        }
        let mut retry = Retry::default();
        if meta.input.peek(token::Paren) {
            meta.parse_nested_meta(|inner| retry.set(&inner))?;
        } else if meta.input.peek(Token![=]) {
            fill(&mut retry.attempts, meta, Ok)?;
        }
        match (retry.backoff_ms, retry.backoff_max_ms) {
            (None, Some(_)) => Err(meta.error("`backoff_max` needs `backoff`, the first wait")),
            (Some(first), Some(longest)) if longest < first => {
                Err(meta.error("`backoff_max` is less than `backoff`"))
            }
            _ => Ok(Self::Retry(retry)),
        }
    }

    /// Generates the value of type `OnError`.
    pub(crate) fn expression(&self, library: &Path) -> TokenStream {
        match self {
            Self::Retry(retry) => {
                let policy = retry.expression(library);
                quote! { #library::OnError::Retry(#policy) }
            }
            Self::DeadLetter => quote! { #library::OnError::DeadLetter },
            Self::Accept => quote! { #library::OnError::Accept },
        }
    }
}

impl Retry {
    fn set(&mut self, meta: &ParseNestedMeta<'_>) -> Result<()> {
        if meta.path.is_ident("attempts") {
            return fill(&mut self.attempts, meta, Ok);
        }
        let time = |value: LitStr| milliseconds(&value);
        if meta.path.is_ident("age") {
            return fill(&mut self.age_ms, meta, time);
        }
        if meta.path.is_ident("backoff") {
            return fill(&mut self.backoff_ms, meta, time);
        }
        if meta.path.is_ident("backoff_max") {
            return fill(&mut self.backoff_max_ms, meta, time);
        }
        if meta.path.is_ident("reminder_goes_on") {
            self.reminder_goes_on = true;
            return Ok(());
        }
        Err(meta.error("`retry` accepts `attempts`, `age`, `backoff`, `backoff_max` and `reminder_goes_on`"))
    }

    /// Generates the value of type `RetryPolicy`. If only the age is limited, any number of attempts is
    /// allowed.
    fn expression(&self, library: &Path) -> TokenStream {
        let attempts = match (&self.attempts, self.age_ms) {
            (Some(attempts), _) => quote! { #attempts },
            (None, Some(_)) => {
                let unlimited = u32::MAX;
                quote! { #unlimited }
            }
            (None, None) => quote! { #library::RetryPolicy::DEFAULT.attempts },
        };
        let time = |ms: u64| quote! { ::core::time::Duration::from_millis(#ms) };
        let optional = |value: Option<TokenStream>| match value {
            Some(value) => quote! { ::core::option::Option::Some(#value) },
            None => quote! { ::core::option::Option::None },
        };
        let age = optional(self.age_ms.map(time));
        let backoff = optional(self.backoff_ms.map(|first| {
            let (min, max) =
                (time(first), time(self.backoff_max_ms.unwrap_or_else(|| first.max(BACKOFF_MAX_MS))));
            quote! { #library::Backoff { min: #min, max: #max } }
        }));
        let reminder_goes_on = self.reminder_goes_on;
        quote! {
            #library::RetryPolicy {
                attempts: #attempts,
                age: #age,
                backoff: #backoff,
                reminder_goes_on: #reminder_goes_on,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use syn::{ItemFn, parse_str};

    use super::*;

    /// The generated policy of a method with this attribute, without spaces, or the error.
    fn policy(attributes: &str) -> std::result::Result<String, String> {
        let mut method: ItemFn = parse_str(&format!("{attributes} fn pay() {{}}")).unwrap();
        let policy = OnError::take(&mut method.attrs).map_err(|error| error.to_string())?;
        assert!(method.attrs.is_empty(), "the compiler does not know the attribute");
        let library = parse_str("a").unwrap();
        let expression = policy.expect("there is an attribute").expression(&library);
        Ok(expression.to_string().replace(' ', ""))
    }

    fn retry(fields: &str) -> std::result::Result<String, String> {
        let fields = fields.replace("Duration", "::core::time::Duration::from_millis");
        let fields = fields.replace("Some", "::core::option::Option::Some");
        let fields = fields.replace("None", "::core::option::Option::None");
        Ok(format!("a::OnError::Retry(a::RetryPolicy{{{fields},}})"))
    }

    #[test]
    fn every_policy_is_read() {
        assert_eq!(policy("#[on_error(accept)]").as_deref(), Ok("a::OnError::Accept"));
        assert_eq!(policy("#[on_error(dead_letter)]").as_deref(), Ok("a::OnError::DeadLetter"));
        let default =
            "attempts:a::RetryPolicy::DEFAULT.attempts,age:None,backoff:None,reminder_goes_on:false";
        assert_eq!(policy("#[on_error(retry)]"), retry(default));
        assert_eq!(policy("#[on_error(retry = 5)]"), policy("#[on_error(retry(attempts = 5))]"));
        assert_eq!(
            policy("#[on_error(retry(attempts = 5, reminder_goes_on))]"),
            retry("attempts:5,age:None,backoff:None,reminder_goes_on:true")
        );
        assert_eq!(
            policy("#[on_error(retry(age = \"2h\", backoff = \"250ms\"))]"),
            retry(
                "attempts:4294967295u32,age:Some(Duration(7200000u64)),\
                 backoff:Some(a::Backoff{min:Duration(250u64),max:Duration(60000u64)}),reminder_goes_on:false"
            )
        );
        let long = policy("#[on_error(retry(backoff = \"5m\"))]").unwrap();
        assert!(long.contains("max:::core::time::Duration::from_millis(300000u64)"), "{long}");
    }

    #[test]
    fn mistakes_are_explained() {
        for (attributes, reason) in [
            ("#[on_error()]", "write `#[on_error(retry)]`"),
            ("#[on_error(ignore)]", "write `#[on_error(retry)]`"),
            ("#[on_error(retry, accept)]", "only one policy"),
            ("#[on_error(retry)] #[on_error(accept)]", "one `#[on_error(..)]` is enough"),
            ("#[on_error(retry(times = 5))]", "`retry` accepts `attempts`"),
            ("#[on_error(retry(age = \"soon\"))]", "`soon` is not a duration"),
            ("#[on_error(retry(age = \"18446744073709551615s 1000ms\"))]", "too large"),
            ("#[on_error(retry(age = \"18446744073709551615s\"))]", "too long"),
            ("#[on_error(retry(backoff = \"0s\"))]", "at least a millisecond"),
            ("#[on_error(retry(backoff_max = \"1m\"))]", "`backoff_max` needs `backoff`"),
            ("#[on_error(retry(backoff = \"1m\", backoff_max = \"1s\"))]", "is less than"),
            ("#[on_error(retry(attempts = 5, attempts = 6))]", "given twice"),
        ] {
            let error = policy(attributes).expect_err(attributes);
            assert!(error.contains(reason), "{attributes}: {error}");
        }
    }
}
