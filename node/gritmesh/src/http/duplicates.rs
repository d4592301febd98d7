//! Refuses duplicate headers and parameters.
//!
//! For example, if a request names two tenants, a proxy may use the last one and the node the first one. So the
//! node refuses such requests.

use axum::extract::{Query, Request};

use super::call::DEADLINE;
use super::origin::{FETCH_MODE, FETCH_SITE};
use super::problem::{Problem, bad_request};
use super::request::{IDEMPOTENCY_KEY, TENANT, check_single};

/// The headers that may occur only once: all headers whose values this API reads from every client.
const SINGLE: [&str; 14] = [
    "authorization",
    "content-length",
    "content-type",
    "host",
    "if-match",
    "if-none-match",
    "if-range",
    "origin",
    "range",
    DEADLINE,
    FETCH_MODE,
    FETCH_SITE,
    IDEMPOTENCY_KEY,
    TENANT,
];

/// Refuses a duplicate header or parameter, even with equal values.
pub(super) fn check(request: &Request) -> Result<(), Problem> {
    SINGLE.into_iter().try_for_each(|name| check_single(request.headers(), name))?;
    // Parameters that do not parse are ignored here, because the handler reports them.
    let parameters = Query::<Vec<(String, String)>>::try_from_uri(request.uri());
    let parameters = parameters.map(|Query(parameters)| parameters).unwrap_or_default();
    let mut names: Vec<&str> = parameters.iter().map(|(name, _)| name.as_str()).collect();
    names.sort_unstable();
    match names.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(bad_request(format!("the parameter `{}` occurs more than once", pair[0]))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;

    fn refused(uri: &str, headers: &[(&str, &str)]) -> bool {
        let mut request = Request::builder().uri(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        check(&request.body(Body::empty()).unwrap()).is_err()
    }

    #[test]
    fn duplicates_of_headers_that_the_api_reads_are_refused() {
        for name in SINGLE {
            assert!(!refused("/", &[(name, "a")]), "{name}");
            assert!(refused("/", &[(name, "a"), (name, "b")]), "{name}");
            assert!(refused("/", &[(name, "a"), ("accept", "*/*"), (name, "a")]), "{name}: the same value");
        }
        assert!(!refused("/", &[("accept", "a"), ("accept", "b")]), "a header that the API does not read");
    }

    #[test]
    fn duplicate_parameters_are_refused() {
        for uri in ["/", "/?", "/?a=1&b=1", "/?verbose", "/?a=1&A=2"] {
            assert!(!refused(uri, &[]), "{uri}");
        }
        for uri in ["/?a=1&a=2", "/?a=1&a=1", "/?a&b=1&a", "/?timeout=1s&time%6Fut=2s"] {
            assert!(refused(uri, &[]), "{uri}");
        }
    }
}
