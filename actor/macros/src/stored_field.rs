//! The fields of a durable actor, and how serde stores them.
//!
//! Serde stores the plain fields, and the actor crate stores the collections. Both must follow the same
//! attributes, so this module reads those attributes of serde that decide whether and how a field is stored.

use syn::meta::ParseNestedMeta;
use syn::{Attribute, Data, DeriveInput, Error, Field, Lit, LitStr, Member, Path, Result, Token, token};

use crate::tokens::{conditions, mentions, plain};

/// A field of a durable actor. The macro does not know whether it is a collection.
pub(crate) struct StoredField {
    pub(crate) member: Member,
    /// The `#[cfg(..)]` attributes of the field, which generated code for the field needs, too.
    pub(crate) conditions: Vec<Attribute>,
    /// The names under which a collection may be stored: the aliases and then its own name. Empty if serde
    /// skips the field.
    pub(crate) names: Vec<String>,
}

/// Returns the fields of a struct. Returns nothing for an enum: its fields differ by variant, so none of them
/// can be a collection.
pub(crate) fn stored_fields(input: &DeriveInput) -> Vec<StoredField> {
    let Data::Struct(data) = &input.data else { return Vec::new() };
    let rule = SerdeArguments::read(&input.attrs).rename_all;
    let stored = |(field, member): (&Field, Member)| StoredField {
        names: names(field, &member, rule.as_deref()),
        conditions: conditions(&field.attrs),
        member,
    };
    data.fields.iter().zip(data.fields.members()).map(stored).collect()
}

/// Refuses fields whose stored names the macro cannot determine: flattened fields, and fields whose name or position
/// depends on `cfg_attr` or `cfg`.
pub(crate) fn check_names(input: &DeriveInput) -> Result<()> {
    let Data::Struct(data) = &input.data else { return Ok(()) };
    for field in &data.fields {
        for attribute in &field.attrs {
            if field.ident.is_none() && attribute.path().is_ident("cfg") {
                let reason = "a field without a name is stored by its position, and `#[cfg]` would change the \
                              positions: name the fields";
                return Err(Error::new_spanned(attribute, reason));
            }
            if attribute.path().is_ident("cfg_attr") && mentions(attribute, "serde") {
                let reason = "`#[actor]` does not know whether the condition holds: write the field twice, each \
                              time with its own `#[cfg]`";
                return Err(Error::new_spanned(attribute, reason));
            }
        }
        if SerdeArguments::read(&field.attrs).is_flattened {
            let reason = "a state with `#[serde(flatten)]` accepts any field, so its steps would delete the fields of a \
                          newer build: give the inner value a field of its own, without `flatten`";
            return Err(Error::new_spanned(field, reason));
        }
    }
    Ok(())
}

/// Refuses a field that serde may omit, if the actor's `Default` is written by hand. The omitted field would be loaded
/// with its value in that `Default`, instead of the value that it had.
pub(crate) fn check_omissions(input: &DeriveInput) -> Result<()> {
    let Data::Struct(data) = &input.data else { return Ok(()) };
    let derives = |name| input.attrs.iter().any(|it| it.path().is_ident("derive") && mentions(it, name));
    if derives("Default") || !derives("Deserialize") {
        return Ok(());
    }
    let is_lost = |field: &&Field| {
        let has = |name| field.attrs.iter().any(|it| it.path().is_ident("serde") && mentions(it, name));
        has("skip_serializing_if") && !has("default")
    };
    let reason = "an omitted field would be loaded with its value in the actor's `Default`: remove \
                  `skip_serializing_if`, or put `#[serde(default)]` on the field";
    data.fields.iter().find(is_lost).map_or(Ok(()), |field| Err(Error::new_spanned(field, reason)))
}

/// Whether serde stores a field or a variant with these attributes through the `Serialize` of its own type. False if
/// serde skips it or uses a custom function.
pub(crate) fn is_stored(attributes: &[Attribute]) -> bool {
    let SerdeArguments { is_skipped, is_custom, .. } = SerdeArguments::read(attributes);
    !is_skipped && !is_custom
}

fn names(field: &Field, member: &Member, rule: Option<&str>) -> Vec<String> {
    let SerdeArguments { rename, aliases, is_skipped, .. } = SerdeArguments::read(&field.attrs);
    if is_skipped {
        return Vec::new();
    }
    let own = match member {
        Member::Named(ident) => rename.unwrap_or_else(|| renamed(&plain(ident), rule)),
        Member::Unnamed(index) => index.index.to_string(),
    };
    let mut names: Vec<String> = Vec::new();
    for name in aliases.into_iter().chain([own]) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// The arguments of `#[serde(..)]` that decide whether and how a field is stored.
#[derive(Default)]
struct SerdeArguments {
    rename: Option<String>,
    rename_all: Option<String>,
    aliases: Vec<String>,
    /// Whether serde does not write the field.
    is_skipped: bool,
    /// Whether a function of the application writes the field.
    is_custom: bool,
    is_flattened: bool,
}

impl SerdeArguments {
    fn read(attributes: &[Attribute]) -> Self {
        let mut read = Self::default();
        for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("serde")) {
            // The error is ignored, because serde's own macro reports invalid arguments.
            let _ignored = attribute.parse_nested_meta(|meta| read.add(&meta));
        }
        read
    }

    fn add(&mut self, meta: &ParseNestedMeta<'_>) -> Result<()> {
        if meta.input.peek(token::Paren) {
            // With `rename(serialize = "a", deserialize = "b")`, a collection is both written and read under the
            // `deserialize` name. With two different names, a build would not find the entries that it has stored.
            return meta.parse_nested_meta(|direction| {
                let value: LitStr = direction.value()?.parse()?;
                if direction.path.is_ident("deserialize") {
                    self.set(&meta.path, value.value());
                }
                Ok(())
            });
        }
        if meta.input.peek(Token![=]) {
            if let Lit::Str(value) = meta.value()?.parse::<Lit>()? {
                self.set(&meta.path, value.value());
            }
        } else {
            // A field with `skip_deserializing` does not count as skipped, because serde still writes it. Serde can
            // write a collection only if the collection is attached to the store, so the macro must treat the field as
            // stored.
            self.is_skipped |= meta.path.is_ident("skip") || meta.path.is_ident("skip_serializing");
            self.is_flattened |= meta.path.is_ident("flatten");
        }
        Ok(())
    }

    fn set(&mut self, argument: &Path, value: String) {
        if argument.is_ident("rename") {
            self.rename = Some(value);
        } else if argument.is_ident("rename_all") {
            self.rename_all = Some(value);
        } else if argument.is_ident("alias") {
            self.aliases.push(value);
        } else if argument.is_ident("with") || argument.is_ident("serialize_with") {
            self.is_custom = true;
        }
    }
}

/// Renames a field as `#[serde(rename_all = "..")]` does.
fn renamed(field: &str, rule: Option<&str>) -> String {
    let pascal_case =
        || field.split('_').map(|word| with_first(word, str::to_ascii_uppercase)).collect::<String>();
    match rule {
        Some("UPPERCASE" | "SCREAMING_SNAKE_CASE") => field.to_ascii_uppercase(),
        Some("PascalCase") => pascal_case(),
        Some("camelCase") => with_first(&pascal_case(), str::to_ascii_lowercase),
        Some("kebab-case") => field.replace('_', "-"),
        Some("SCREAMING-KEBAB-CASE") => field.to_ascii_uppercase().replace('_', "-"),
        _ => field.to_owned(),
    }
}

/// Changes the first letter of a word.
fn with_first(word: &str, change: fn(&str) -> String) -> String {
    let (first, rest) = word.split_at(word.chars().next().map_or(0, char::len_utf8));
    change(first) + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names_in(item: &str) -> Vec<Vec<String>> {
        let input: DeriveInput = syn::parse_str(item).unwrap();
        check_names(&input).unwrap();
        stored_fields(&input).into_iter().map(|field| field.names).collect()
    }

    #[test]
    fn collections_have_the_names_that_serde_uses() {
        let names = names_in(
            r#"struct Hall {
                r#type: u8,
                #[serde(default = "seats", rename = "seats", skip_serializing_if = "is_empty")] places: u8,
                #[serde(alias = "b", alias = "a", alias = "b", bound(serialize = "", deserialize = ""))] c: u8,
                #[serde(rename(serialize = "written", deserialize = "read"))] d: u8,
                #[serde(default, skip)] e: u8,
                #[serde(rename = "f", alias = "f")] g: u8,
                #[serde(skip_deserializing)] h: u8,
            }"#,
        );
        let expected: [&[&str]; 7] =
            [&["type"], &["seats"], &["b", "a", "c"], &["read"], &[], &["f"], &["h"]];
        assert_eq!(names, expected);
        assert_eq!(names_in("struct Hall(u8, #[serde(skip)] u8, u8);"), [vec!["0"], vec![], vec!["2"]]);
        assert!(names_in("enum Hall { Open { seats: u8 } }").is_empty());
    }

    #[test]
    fn only_what_the_type_itself_serializes_counts_as_stored() {
        let stored = |attributes: &str| {
            let input: DeriveInput = syn::parse_str(&format!("{attributes} struct Hall;")).unwrap();
            is_stored(&input.attrs)
        };
        for attributes in
            ["", "#[serde(default, rename = \"skip\")]", "#[serde(deserialize_with = \"read\")]"]
        {
            assert!(stored(attributes), "{attributes}");
        }
        for argument in
            ["skip", "skip_serializing", "default, skip", "with = \"a\"", "serialize_with = \"a\""]
        {
            assert!(!stored(&format!("#[serde({argument})]")), "{argument}");
        }
    }

    #[test]
    fn all_fields_are_renamed_as_serde_does() {
        let rules = [
            ("lowercase", "free_seats"),
            ("UPPERCASE", "FREE_SEATS"),
            ("PascalCase", "FreeSeats"),
            ("camelCase", "freeSeats"),
            ("snake_case", "free_seats"),
            ("SCREAMING_SNAKE_CASE", "FREE_SEATS"),
            ("kebab-case", "free-seats"),
            ("SCREAMING-KEBAB-CASE", "FREE-SEATS"),
        ];
        for (rule, name) in rules {
            let item = format!("#[serde(rename_all = \"{rule}\")] struct Hall {{ free_seats: u8 }}");
            assert_eq!(names_in(&item), [[name]], "{rule}");
        }
    }

    #[test]
    fn names_that_the_macro_cannot_know_are_refused() {
        let refused = |item: &str| check_names(&syn::parse_str(item).unwrap()).is_err();
        assert!(refused("struct Hall(#[cfg(test)] u8, u8);"));
        assert!(refused("struct Hall { #[serde(default, flatten)] venue: Venue }"));
        assert!(refused("struct Hall { #[cfg_attr(test, serde(skip))] seats: u8 }"));
        assert!(!refused("struct Hall { #[cfg(test)] #[cfg_attr(test, doc = \"a\")] seats: u8 }"));
    }

    #[test]
    fn an_omitted_field_cannot_get_its_value_from_a_handwritten_default() {
        let refused = |derived: &str, arguments: &str| {
            let item = format!("#[derive({derived})] struct Cart {{ #[serde({arguments})] voucher: u8 }}");
            check_omissions(&syn::parse_str(&item).unwrap()).is_err()
        };
        assert!(refused("Deserialize", r#"skip_serializing_if = "is_zero""#));
        assert!(!refused("Deserialize", r#"default, skip_serializing_if = "is_zero""#));
        assert!(!refused("Default, Deserialize", r#"skip_serializing_if = "is_zero""#));
    }
}
