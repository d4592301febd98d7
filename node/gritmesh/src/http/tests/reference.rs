//! Checks `docs/http.md` against the OpenAPI document. A test of the router checks that document against the code.

use std::collections::BTreeMap;

use serde_json::Value;

const REFERENCE: &str = include_str!("../../../../../docs/http.md");
const API: &str = include_str!("../../../../../docs/openapi.json");

/// The reference explains this header once for all routes.
const TENANT_HEADER: &str = "X-Tenant";

#[test]
fn the_reference_agrees_with_the_routes() {
    assert_eq!(differences(REFERENCE), Vec::<String>::new());
}

#[test]
fn missing_names_wrong_marks_and_unknown_routes_are_found() {
    for (old, new, expected) in [
        ("`older_than`", "`older`", "GET /v1/stuck: `older_than` is not mentioned"),
        ("`take_over`", "`takeover`", "POST /v1/activate: `take_over` is not mentioned"),
        ("`X-Deadline`", "`Deadline`", "POST /v1/call/{type}/{id}/{method}: `X-Deadline` is not mentioned"),
        ("`node`. **Token**", "`node`", "POST /v1/node/undrain: the mark **Token** is wrong"),
        ("`GET /livez`", "`GET /alive`", "GET /livez is not described"),
        ("`GET /livez`", "`GET /alive`", "GET /alive does not exist"),
    ] {
        let found = differences(&REFERENCE.replace(old, new));
        assert!(found.iter().any(|difference| difference == expected), "{expected}: {found:?}");
    }
}

fn differences(reference: &str) -> Vec<String> {
    let api: Value = serde_json::from_str(API).unwrap();
    let (mut described, mut found) = (descriptions(reference), Vec::new());
    for (path, item) in api["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let route = format!("{} {path}", method.to_uppercase());
            let Some(text) = described.remove(route.as_str()) else {
                found.push(format!("{route} is not described"));
                continue;
            };
            let missing = names(&api, operation).into_iter().filter(|name| !mentions(text, name));
            found.extend(missing.map(|name| format!("{route}: `{name}` is not mentioned")));
            if text.contains("**Token**") != operation["security"].is_array() {
                found.push(format!("{route}: the mark **Token** is wrong"));
            }
        }
    }
    // The OpenAPI document does not list itself.
    described.remove("GET /openapi.json");
    found.extend(described.keys().map(|route| format!("{route} does not exist")));
    found
}

/// The text about each route: the rest of its row in a table, or the whole section if a paragraph begins with it.
fn descriptions(reference: &str) -> BTreeMap<&str, &str> {
    let mut described = BTreeMap::new();
    for section in reference.split("\n## ") {
        for line in section.lines() {
            let start = line.strip_prefix("| `").or_else(|| line.strip_prefix('`'));
            let Some((route, rest)) = start.and_then(|start| start.split_once('`')) else { continue };
            if route.contains(" /") {
                described.insert(route, if line.starts_with('|') { rest } else { section });
            }
        }
    }
    described
}

/// The query parameters, the headers of request and response, and the fields of the request's body.
fn names<'a>(api: &'a Value, operation: &'a Value) -> Vec<&'a str> {
    let keys =
        |object: &'a Value| object.as_object().into_iter().flat_map(|map| map.keys()).map(String::as_str);
    let parameters = operation["parameters"].as_array().into_iter().flatten();
    let parameters = parameters.filter(|it| it["in"] != "path").filter_map(|it| it["name"].as_str());
    let headers = operation["responses"].as_object().unwrap().values().flat_map(|it| keys(&it["headers"]));
    let body = &operation["requestBody"]["content"]["application/json"]["schema"];
    // An optional body is one of a type and null.
    let pointer = body["$ref"].as_str().or_else(|| body["oneOf"][0]["$ref"].as_str());
    let fields = pointer.into_iter().flat_map(|at| keys(&api.pointer(&at[1..]).unwrap()["properties"]));
    parameters.chain(headers).chain(fields).filter(|name| *name != TENANT_HEADER).collect()
}

/// Whether a text has the name as a whole word between backticks.
fn mentions(text: &str, name: &str) -> bool {
    let is_gap = |c: char| !c.is_alphanumeric() && c != '_' && c != '-';
    text.split('`').skip(1).step_by(2).flat_map(|code| code.split(is_gap)).any(|word| word == name)
}
