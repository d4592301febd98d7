//! Refuses query parameters and bodies that a route does not declare in the OpenAPI document.
//!
//! If a route ignored `?tenant=acme` or `{"dry_run": true}`, it would do something else than the client means. The
//! check runs before the handlers, so a new route has it without any code of its own.

use std::collections::BTreeMap;

use axum::http::{Method, Uri};
use serde_json::Value;
use url::form_urlencoded;
use utoipa::openapi::OpenApi;

use super::problem::{Problem, bad_request};

/// The prefix of all checked routes. The routes of health checks and metrics lack it, so they accept any parameter.
const PREFIX: &str = "/v1";

/// The inputs of all routes, by path and method. The paths lack `PREFIX`, because some routes also exist without it.
pub(super) struct DeclaredInputs(BTreeMap<String, BTreeMap<String, RouteInputs>>);

impl DeclaredInputs {
    pub(super) fn new(description: &OpenApi) -> Self {
        let paths = serde_json::to_value(&description.paths).expect("the routes can be written as JSON");
        let routes = paths.as_object().into_iter().flatten().filter_map(|(path, item)| {
            let operations = item.as_object()?.iter();
            let methods = operations.map(|(method, it)| (method.to_uppercase(), RouteInputs::new(it)));
            Some((path.strip_prefix(PREFIX)?.to_owned(), methods.collect()))
        });
        Self(routes.collect())
    }

    /// The inputs of a route, or `None` if the route does not exist or needs no check.
    pub(super) fn of(&self, method: &Method, route: &str) -> Option<&RouteInputs> {
        let method = if method == Method::HEAD { "GET" } else { method.as_str() };
        self.0.get(route.strip_prefix(PREFIX).unwrap_or(route))?.get(method)
    }
}

/// What one route accepts.
pub(super) struct RouteInputs {
    parameters: Vec<String>,
    has_body: bool,
}

impl RouteInputs {
    fn new(operation: &Value) -> Self {
        let all = operation["parameters"].as_array().into_iter().flatten();
        let names = all.filter(|it| it["in"] == "query").filter_map(|it| it["name"].as_str());
        Self {
            parameters: names.map(str::to_owned).collect(),
            has_body: operation["requestBody"].is_object(),
        }
    }

    pub(super) const fn has_body(&self) -> bool {
        self.has_body
    }

    /// Refuses a query parameter that the route does not have.
    pub(super) fn check_query(&self, uri: &Uri) -> Result<(), Problem> {
        let mut given = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
        let unknown = given.find(|(name, _)| !self.parameters.iter().any(|known| known == name));
        let Some((name, _)) = unknown else { return Ok(()) };
        let known = match self.parameters.is_empty() {
            true => "none".to_owned(),
            false => format!("`{}`", self.parameters.join("`, `")),
        };
        Err(bad_request(format!("this route has no query parameter `{name}`; it has {known}")))
    }
}
