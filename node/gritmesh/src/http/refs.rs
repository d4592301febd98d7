//! Refs: names of large objects. A client can make a change conditional: the ref changes only if it still
//! names the object that the client expects.

use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{FromRequestParts, Path, Request};
use axum::http::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName};
use axum::response::{IntoResponse, Response};
use gritmesh_core::{ExpectedRef, RefChange};
use gritmesh_runtime::NAME_BYTES_MAX;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::api::{Refusal, TenantHeader};
use super::objects::{SHOWN, SHOWN_MAX, TenantObjects, object_id};
use super::problem::{Problem, bad_request};
use super::request::{QueryParameters, bad_path, read_command};
use super::state::SharedState;

const REF: &str = "/v1/grit/refs/{name}";

/// The name of the ref in the path.
pub(super) struct RefName(String);

impl FromRequestParts<SharedState> for RefName {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &SharedState) -> Result<Self, Problem> {
        let path: Result<Path<String>, PathRejection> = Path::from_request_parts(parts, state).await;
        let Path(name) = path.map_err(bad_path)?;
        match name.len() <= NAME_BYTES_MAX && !name.chars().any(char::is_control) {
            true => Ok(Self(name)),
            false => {
                let detail = format!(
                    "the name of a ref has at most {NAME_BYTES_MAX} bytes, and no control characters"
                );
                Err(bad_request(detail))
            }
        }
    }
}

/// A name, and the object that it stands for.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ObjectRef {
    /// The name
    name: String,
    /// The id of the object; null if the ref is deleted
    id: Option<String>,
}

/// The new object of a ref.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RefTarget {
    /// The id of the object
    id: String,
}

/// The objects that a ref has named.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct RefHistory {
    /// The name
    name: String,
    /// At most 100 objects, the newest first
    objects: Vec<NamedObject>,
}

/// An object that a ref has named.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct NamedObject {
    /// The id of the object
    id: String,
    /// Since when the ref named the object, in milliseconds since 1970
    since_unix_ms: u64,
}

/// One page of the refs.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct RefPage {
    /// The refs, sorted by name
    refs: Vec<ObjectRef>,
    /// The value of `after` for the next page; null on the last page
    next: Option<String>,
}

#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct RefsQuery {
    /// Only refs whose name begins with this text
    prefix: Option<String>,
    /// The value of `next` on the previous page
    after: Option<String>,
    /// Maximum number of refs: 100 by default, up to 1,000
    limit: Option<usize>,
}

/// Lists the refs of a tenant, page by page
#[utoipa::path(
    get,
    path = "/v1/grit/refs",
    tag = "Objects",
    params(RefsQuery, TenantHeader),
    responses((status = 200, description = "A page of refs", body = RefPage), Refusal)
)]
pub(super) async fn list_refs(
    TenantObjects(objects): TenantObjects,
    QueryParameters(RefsQuery { prefix, after, limit }): QueryParameters<RefsQuery>,
) -> Result<Json<RefPage>, Problem> {
    let limit = limit.unwrap_or(SHOWN).clamp(1, SHOWN_MAX);
    let found = objects.list_refs(prefix.unwrap_or_default(), after, limit).await?;
    let next = found.last().filter(|_| found.len() == limit).map(|(name, _)| name.clone());
    let refs = found.into_iter().map(|(name, id)| ObjectRef { name, id: Some(id) }).collect();
    Ok(Json(RefPage { refs, next }))
}

/// Lists the last objects that a ref has named
///
/// The objects themselves may have expired. The list ends when the ref is deleted.
#[utoipa::path(
    get,
    path = "/v1/grit/refs/{name}/history",
    tag = "Objects",
    params(("name" = String, Path, description = "The name of the ref"), TenantHeader),
    responses((status = 200, description = "The objects", body = RefHistory), Refusal)
)]
pub(super) async fn ref_history(
    TenantObjects(objects): TenantObjects,
    RefName(name): RefName,
) -> Result<Json<RefHistory>, Problem> {
    if objects.find_ref(name.clone()).await?.is_none() {
        return Err(no_ref());
    }
    let changes = objects.ref_history(name.clone()).await?;
    let named = |RefChange { id, since_ms }| NamedObject { id, since_unix_ms: since_ms };
    Ok(Json(RefHistory { name, objects: changes.into_iter().map(named).collect() }))
}

fn no_ref() -> Problem {
    Problem::not_found("there is no ref with this name")
}

/// Shows which object a ref names
#[utoipa::path(
    get,
    path = REF,
    tag = "Objects",
    params(("name" = String, Path, description = "The name of the ref"), TenantHeader),
    responses((status = 200, description = "The object; `ETag` has its id, too", body = ObjectRef), Refusal)
)]
pub(super) async fn find_ref(
    TenantObjects(objects): TenantObjects,
    RefName(name): RefName,
) -> Result<Response, Problem> {
    let id = objects.find_ref(name.clone()).await?;
    let id = id.ok_or_else(no_ref)?;
    Ok(([(ETAG, format!("\"{id}\""))], Json(ObjectRef { name, id: Some(id) })).into_response())
}

/// Lets a ref name an object, which then does not expire
///
/// With `If-Match`, only if the ref still names that object. With `If-None-Match: *`, only if the ref does not exist.
#[utoipa::path(
    put,
    path = REF,
    tag = "Objects",
    params(("name" = String, Path, description = "The name of the ref"), TenantHeader, ("If-Match" = Option<String>, Header, description = "The `ETag` of the ref"), ("If-None-Match" = Option<String>, Header, description = "Only `*`")),
    request_body(content = RefTarget, description = "The new object"),
    responses((status = 200, description = "The ref names the object", body = ObjectRef), Refusal)
)]
pub(super) async fn set_ref(
    TenantObjects(objects): TenantObjects,
    RefName(name): RefName,
    request: Request,
) -> Result<Json<ObjectRef>, Problem> {
    let expected = expected(request.headers())?;
    let RefTarget { id } = read_command(request).await?;
    let id = object_id(&id)?;
    objects.set_ref(name.clone(), Some(id), expected).await?;
    Ok(Json(ObjectRef { name, id: Some(id.to_string()) }))
}

/// Deletes a ref
///
/// If nothing else keeps its object, the object expires a day later.
#[utoipa::path(
    delete,
    path = REF,
    tag = "Objects",
    params(("name" = String, Path, description = "The name of the ref"), TenantHeader, ("If-Match" = Option<String>, Header, description = "The `ETag` of the ref")),
    responses((status = 200, description = "There is no ref with this name", body = ObjectRef), Refusal)
)]
pub(super) async fn delete_ref(
    TenantObjects(objects): TenantObjects,
    RefName(name): RefName,
    headers: HeaderMap,
) -> Result<Json<ObjectRef>, Problem> {
    objects.set_ref(name.clone(), None, expected(&headers)?).await?;
    Ok(Json(ObjectRef { name, id: None }))
}

/// Reads from the headers `If-Match` and `If-None-Match` which object the ref must name before the change.
fn expected(headers: &HeaderMap) -> Result<ExpectedRef, Problem> {
    let value = |name: HeaderName| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    match (value(IF_MATCH), value(IF_NONE_MATCH)) {
        (None, None) => Ok(ExpectedRef::Any),
        (None, Some("*")) => Ok(ExpectedRef::Absent),
        (Some(tag), None) => {
            let id = tag.strip_prefix('"').and_then(|tag| tag.strip_suffix('"'));
            let id = id.ok_or_else(|| bad_request("`If-Match` must be the id of one object in quotes"))?;
            Ok(ExpectedRef::Object(object_id(id)?.to_string()))
        }
        _ => Err(bad_request("give `If-Match` with an id, or `If-None-Match: *`")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_expected_object_is_in_the_headers() {
        let read = |headers: &[(HeaderName, &str)]| {
            let headers = headers.iter().map(|(name, value)| (name.clone(), value.parse().unwrap()));
            expected(&headers.collect()).ok()
        };
        let id = "0a".repeat(32);
        let tag = format!("\"{id}\"");
        assert_eq!(read(&[]), Some(ExpectedRef::Any));
        assert_eq!(read(&[(IF_NONE_MATCH, "*")]), Some(ExpectedRef::Absent));
        assert_eq!(read(&[(IF_MATCH, tag.as_str())]), Some(ExpectedRef::Object(id.clone())));
        for refused in [(IF_MATCH, "*"), (IF_MATCH, &*id), (IF_MATCH, "\"7\""), (IF_NONE_MATCH, "\"7\"")] {
            assert_eq!(read(std::slice::from_ref(&refused)), None, "{refused:?}");
        }
        assert_eq!(read(&[(IF_MATCH, "*"), (IF_NONE_MATCH, "*")]), None);
    }
}
