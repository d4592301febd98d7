//! Named arguments: with `?args=named`, the body of a call or message is an object with the arguments by name.
//! The names of the parameters also explain a wrong number of arguments.

use std::collections::BTreeMap;

use gritmesh_actor::codec;
use gritmesh_core::{Node, ParameterName};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode};
use serde_json::{Map, Value};

use super::cluster::refuse_unknown_type;
use super::problem::Problem;

/// The arguments by name, in a compact form. A request keeps them while it waits for other nodes, and parsed JSON
/// can be a hundred times as large as its text.
#[derive(Debug, Default)]
struct NamedArguments {
    /// All names, one after another.
    names: String,
    /// All values as MessagePack, one after another.
    values: Vec<u8>,
    /// For each argument, where its name and its value end.
    ends: Vec<(usize, usize)>,
}

impl NamedArguments {
    fn new(parsed: &Map<String, Value>) -> Result<Self, String> {
        let mut named = Self::default();
        for (name, value) in parsed {
            named.names.push_str(name);
            named.values.extend(codec::encode(value).map_err(|error| error.to_string())?);
            named.ends.push((named.names.len(), named.values.len()));
        }
        Ok(named)
    }

    /// The name and the encoded value of each argument.
    fn iter(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let starts = std::iter::once((0, 0)).chain(self.ends.iter().copied());
        let bounds = starts.zip(self.ends.iter().copied());
        bounds.map(|(start, end)| (&self.names[start.0..end.0], &self.values[start.1..end.1]))
    }
}

/// Reads named arguments. Returns them in the order of the method's parameters, as a MessagePack array.
pub(super) async fn read(
    core: &Node,
    actor: &ActorAddress,
    method: &str,
    body: &[u8],
) -> Result<Vec<u8>, Problem> {
    let named = named(body).map_err(refusal)?;
    refuse_unknown_type(core, actor.actor_type())?;
    let fits = |parameters: &[ParameterName]| in_order(parameters, &named).is_ok();
    let parameters = core.parameters(actor.actor_type(), method, fits).await?;
    let arguments = in_order(&parameters, &named).map_err(refusal)?;
    array_of(&arguments).map_err(|detail| refusal(detail).into())
}

/// Joins encoded values into a MessagePack array.
fn array_of(values: &[&[u8]]) -> Result<Vec<u8>, String> {
    // An array of as many nils has the same header, and each nil is one byte.
    let mut array = codec::encode(&vec![Value::Null; values.len()]).map_err(|error| error.to_string())?;
    array.truncate(array.len() - values.len());
    for value in values {
        array.extend_from_slice(value);
    }
    Ok(array)
}

/// Adds the method's parameters to the failure of a call that has too many or too few arguments. `given` is their
/// number. The names are added here because the decoders of arguments do not know them.
pub(super) async fn explain(
    core: &Node,
    actor: &ActorAddress,
    method: &str,
    given: Option<usize>,
    mut failure: Failure,
) -> Failure {
    let any = |_: &[ParameterName]| true;
    if failure.code == FailureCode::BadArguments
        && let Some(given) = given
        && let Ok(parameters) = core.parameters(actor.actor_type(), method, any).await
        && is_wrong_count(&parameters, given)
    {
        failure.detail = format!("{}; its parameters: {}", failure.detail, listed(&parameters));
    }
    failure
}

fn is_wrong_count(parameters: &[ParameterName], given: usize) -> bool {
    let required = parameters.iter().filter(|parameter| !parameter.is_optional).count();
    !(required..=parameters.len()).contains(&given)
}

fn listed(parameters: &[ParameterName]) -> String {
    let names: Vec<String> = parameters.iter().map(|parameter| format!("`{}`", parameter.name)).collect();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

fn refusal(detail: String) -> Failure {
    Failure::new(FailureCode::BadArguments, detail)
}

/// The arguments by name. An empty body means no arguments.
fn named(body: &[u8]) -> Result<NamedArguments, String> {
    if body.iter().all(u8::is_ascii_whitespace) {
        return Ok(NamedArguments::default());
    }
    match codec::read_json(body) {
        Ok(Value::Object(parsed)) => NamedArguments::new(&parsed),
        Ok(_) => {
            Err("with `?args=named`, the body must be a JSON object of the arguments by name".to_owned())
        }
        Err(error) => Err(format!("the body must be a JSON object of the arguments by name: {error}")),
    }
}

/// Puts the arguments in the order of the parameters. Optional arguments at the end may be absent.
fn in_order<'a>(parameters: &[ParameterName], named: &'a NamedArguments) -> Result<Vec<&'a [u8]>, String> {
    let is_known = |name: &str| parameters.iter().any(|known| known.name == name);
    if let Some((unknown, _)) = named.iter().find(|(name, _)| !is_known(name)) {
        let known = listed(parameters);
        return Err(format!("the method has no parameter `{unknown}`; its parameters: {known}"));
    }
    let mut named: BTreeMap<&str, &[u8]> = named.iter().collect();
    let mut arguments: Vec<(&ParameterName, Option<&[u8]>)> =
        parameters.iter().map(|parameter| (parameter, named.remove(parameter.name.as_str()))).collect();
    let is_needed =
        |(parameter, value): &(&ParameterName, Option<&[u8]>)| !parameter.is_optional || value.is_some();
    arguments.truncate(arguments.iter().rposition(is_needed).map_or(0, |last| last + 1));
    let given = arguments.into_iter().map(|(parameter, value)| {
        value.ok_or_else(|| match parameter.is_optional {
            true => format!("`{}` may be absent only if all later arguments are absent, too", parameter.name),
            false => format!("the argument `{}` is missing", parameter.name),
        })
    });
    given.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Parameters by name. Those with a question mark are optional.
    fn parameters(names: &[&str]) -> Vec<ParameterName> {
        let parameter = |name: &&str| ParameterName {
            name: name.trim_end_matches('?').to_owned(),
            is_optional: name.ends_with('?'),
        };
        names.iter().map(parameter).collect()
    }

    fn ordered(names: &[&str], body: &Value) -> Result<Value, String> {
        let named = named(body.to_string().as_bytes())?;
        let array = array_of(&in_order(&parameters(names), &named)?)?;
        Ok(codec::to_json(&array).unwrap())
    }

    #[test]
    fn arguments_get_the_order_of_the_parameters() {
        let transfer = ["to", "amount", "currency?", "note?"];
        let body = json!({ "amount": 5, "to": "bob" });
        assert_eq!(ordered(&transfer, &body), Ok(json!(["bob", 5])));
        let body = json!({ "currency": null, "amount": 5, "to": { "a": 1 } });
        assert_eq!(ordered(&transfer, &body), Ok(json!([{ "a": 1 }, 5, null])), "null is a value");
        assert_eq!(ordered(&[], &json!({})), Ok(json!([])));
        assert_eq!(named(b" ").unwrap().iter().count(), 0);
    }

    #[test]
    fn named_arguments_have_the_same_bytes_as_a_list() {
        let values = [json!([{ "": 0 }, -1]), json!("größe"), json!(0.5), json!(u64::MAX)];
        for count in [0, 1, 15, 16, 40] {
            let names: Vec<String> = (0..count).map(|number| format!("ä{number}")).collect();
            let list: Vec<Value> = values.iter().cycle().take(count).cloned().collect();
            let body = Value::Object(names.iter().cloned().zip(list.iter().cloned()).collect());
            let named = named(body.to_string().as_bytes()).unwrap();
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let arguments = in_order(&parameters(&names), &named).unwrap();
            assert_eq!(array_of(&arguments).unwrap(), codec::encode(&list).unwrap(), "{count}");
        }
    }

    #[test]
    fn waiting_arguments_need_about_as_much_memory_as_their_text() {
        let nested = json!({ "a": vec![json!({ "": 0 }); 1_000] });
        let wide = Value::Object((0..1_000).map(|number| (number.to_string(), json!(0))).collect());
        for body in [nested.to_string(), wide.to_string()] {
            let NamedArguments { names, values, ends } = named(body.as_bytes()).unwrap();
            let held = names.len() + values.len() + size_of_val(ends.as_slice());
            assert!(held < 3 * body.len(), "{held} bytes for a text of {}", body.len());
        }
    }

    #[test]
    fn optional_arguments_may_be_absent_from_the_count() {
        let transfer = parameters(&["to", "amount", "note?"]);
        assert_eq!([1, 2, 3, 4].map(|given| is_wrong_count(&transfer, given)), [true, false, false, true]);
    }

    #[test]
    fn unknown_and_missing_arguments_are_named() {
        let transfer = ["to", "amount", "currency?", "note?"];
        let refused = |body: Value| ordered(&transfer, &body).unwrap_err();
        let unknown = refused(json!({ "to": "bob", "amout": 5 }));
        assert!(unknown.contains("`amout`") && unknown.contains("`to`, `amount`, `currency`, `note`"));
        assert_eq!(refused(json!({ "to": "bob" })), "the argument `amount` is missing");
        assert!(
            refused(json!({ "to": "bob", "amount": 5, "note": "x" })).contains("`currency` may be absent")
        );
        assert!(ordered(&[], &json!({ "a": 1 })).unwrap_err().contains("none"));
        for other in [json!([1]), json!(5)] {
            assert!(refused(other).contains("JSON object"));
        }
    }
}
