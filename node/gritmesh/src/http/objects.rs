//! Large objects: lists, pins and verification. The module `content` has the uploads and downloads.

use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{FromRequestParts, Path};
use axum::http::request::Parts;
use gritmesh_core::{CatalogEntry, LargeObjectError, LargeObjects, ObjectId, StoredObject, VerifiedObject};
use gritmesh_runtime::{Failure, FailureCode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::api::{LargeObjectPath, Refusal, TenantHeader};
use super::authorization::check_tenant;
use super::object_paths::OBJECTS;
use super::problem::{HttpCode, Problem, bad_request};
use super::request::{QueryParameters, bad_path, tenant};
use super::state::SharedState;

/// Default and maximum number of objects or refs on a page. The maximum is the most that the catalog returns.
pub(super) const SHOWN: usize = 100;
pub(super) const SHOWN_MAX: usize = 1000;

/// The large objects of the tenant in the header `X-Tenant`.
pub(super) struct TenantObjects(pub(super) LargeObjects);

impl FromRequestParts<SharedState> for TenantObjects {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &SharedState) -> Result<Self, Problem> {
        check_tenant(parts, state)?;
        Ok(Self(state.core.objects(tenant(&parts.headers)?)?))
    }
}

/// The id of the object in the path.
pub(super) struct ObjectPath(pub(super) ObjectId);

impl FromRequestParts<SharedState> for ObjectPath {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &SharedState) -> Result<Self, Problem> {
        let path: Result<Path<String>, PathRejection> = Path::from_request_parts(parts, state).await;
        let Path(id) = path.map_err(bad_path)?;
        Ok(Self(object_id(&id)?))
    }
}

pub(super) fn object_id(text: &str) -> Result<ObjectId, Problem> {
    text.parse::<ObjectId>().map_err(|error| bad_request(error.to_string()))
}

impl From<LargeObjectError> for Problem {
    fn from(error: LargeObjectError) -> Self {
        let detail = error.to_string();
        let failure = |code| Self::from(Failure::new(code, detail.clone()));
        match error {
            LargeObjectError::Missing { .. } => Self::not_found(detail),
            LargeObjectError::NoQuorum => failure(FailureCode::NoQuorum),
            LargeObjectError::Full => failure(FailureCode::DiskFull),
            LargeObjectError::QuotaExceeded { used_bytes, limit_bytes } => {
                let detail = format!("the object does not fit: {detail}");
                let problem = Self::new(HttpCode::QuotaExceeded, detail);
                problem.with("used_bytes", used_bytes).with("limit_bytes", limit_bytes)
            }
            LargeObjectError::TooManyUnfinished { limit_bytes, .. } => {
                Self::new(HttpCode::QuotaExceeded, detail).with("limit_bytes", limit_bytes)
            }
            LargeObjectError::Busy { .. } => Self::new(HttpCode::Busy, detail),
            // A download changes nothing, so it can be repeated.
            LargeObjectError::Unavailable { .. } => failure(FailureCode::NoAnswer),
            LargeObjectError::Expired | LargeObjectError::BrokenUpload => bad_request(detail),
            LargeObjectError::OtherContent { found } => {
                Self::new(HttpCode::OtherContent, detail).with("found", found.to_string())
            }
            LargeObjectError::Invalid(_) | LargeObjectError::Lost { .. } => {
                Self::new(HttpCode::InvalidObject, detail)
            }
            LargeObjectError::Changed { found } => {
                Self::new(HttpCode::PreconditionFailed, detail).with("found", found)
            }
            LargeObjectError::Catalog(failure) => failure.into(),
        }
    }
}

/// The receipt of an object that is stored completely.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ObjectReceipt {
    /// The id, which follows from the content
    id: String,
    /// The size in bytes
    bytes: u64,
}

impl From<StoredObject> for ObjectReceipt {
    fn from(stored: StoredObject) -> Self {
        Self { id: stored.id.to_string(), bytes: stored.bytes }
    }
}

/// An object in a list.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ObjectSummary {
    /// The id
    id: String,
    /// The size in bytes
    bytes: u64,
    /// Whether the object is pinned
    pinned: bool,
    /// The number of refs that name the object
    refs: u32,
    /// How often the object is attached to actors
    attachments: u32,
    /// When the object expires, in milliseconds since 1970; null if a pin, a ref or an actor keeps it
    expires_unix_ms: Option<u64>,
}

impl ObjectSummary {
    fn new(objects: &LargeObjects, id: String, entry: &CatalogEntry) -> Self {
        let CatalogEntry { bytes, pinned, refs, attachments, .. } = *entry;
        Self { id, bytes, pinned, refs, attachments, expires_unix_ms: objects.expires_ms(entry) }
    }
}

/// One page of the list.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ObjectPage {
    /// The objects, in the order of their ids
    objects: Vec<ObjectSummary>,
    /// The value of `after` for the next page; null on the last page
    next: Option<String>,
}

#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct ObjectsQuery {
    /// Only objects whose id begins with this text
    prefix: Option<String>,
    /// The value of `next` on the previous page
    after: Option<String>,
    /// Maximum number of objects: 100 by default, up to 1,000
    limit: Option<usize>,
}

/// Lists the large objects of a tenant, page by page
#[utoipa::path(
    get,
    path = OBJECTS,
    tag = "Objects",
    params(ObjectsQuery, TenantHeader),
    responses((status = 200, description = "A page of objects", body = ObjectPage), Refusal)
)]
pub(super) async fn list_objects(
    TenantObjects(objects): TenantObjects,
    QueryParameters(ObjectsQuery { prefix, after, limit }): QueryParameters<ObjectsQuery>,
) -> Result<Json<ObjectPage>, Problem> {
    let limit = limit.unwrap_or(SHOWN).clamp(1, SHOWN_MAX);
    let found = objects.list(prefix.unwrap_or_default(), after, limit).await?;
    let next = found.last().filter(|_| found.len() == limit).map(|(id, _)| id.clone());
    let summary = |(id, entry)| ObjectSummary::new(&objects, id, &entry);
    Ok(Json(ObjectPage { objects: found.into_iter().map(summary).collect(), next }))
}

/// Pins an object, so that it does not expire
#[utoipa::path(
    post,
    path = "/v1/grit/objects/{id}/pin",
    tag = "Objects",
    params(LargeObjectPath, TenantHeader),
    responses((status = 200, description = "The object is pinned", body = ObjectSummary), Refusal)
)]
pub(super) async fn pin_object(
    TenantObjects(objects): TenantObjects,
    ObjectPath(id): ObjectPath,
) -> Result<Json<ObjectSummary>, Problem> {
    set_pin(&objects, id, true).await
}

/// Removes the pin of an object
///
/// If no ref names the object and it belongs to no actor, it expires a day later.
#[utoipa::path(
    post,
    path = "/v1/grit/objects/{id}/unpin",
    tag = "Objects",
    params(LargeObjectPath, TenantHeader),
    responses((status = 200, description = "The object has no pin", body = ObjectSummary), Refusal)
)]
pub(super) async fn unpin_object(
    TenantObjects(objects): TenantObjects,
    ObjectPath(id): ObjectPath,
) -> Result<Json<ObjectSummary>, Problem> {
    set_pin(&objects, id, false).await
}

async fn set_pin(objects: &LargeObjects, id: ObjectId, pinned: bool) -> Result<Json<ObjectSummary>, Problem> {
    let entry = objects.pin(id, pinned).await?;
    Ok(Json(ObjectSummary::new(objects, id.to_string(), &entry)))
}

/// The result of a verification.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ObjectCopies {
    /// The id of the object
    id: String,
    /// The size of the object in bytes
    bytes: u64,
    /// The number of its pieces
    pieces: u64,
    /// The number of intact copies of all pieces, after the repair
    copies: u64,
    /// The number of copies that were missing or damaged, and were replaced
    repaired: u64,
    /// The number of copies that could not be verified or replaced, because a node did not answer
    unverified: u64,
}

/// Verifies every copy of an object, and replaces those that are missing or damaged
///
/// Reads the whole object on every node that holds a part of it.
#[utoipa::path(
    post,
    path = "/v1/grit/objects/{id}/verify",
    tag = "Objects",
    params(LargeObjectPath, TenantHeader),
    responses((status = 200, description = "The object is intact", body = ObjectCopies), Refusal)
)]
pub(super) async fn verify_object(
    TenantObjects(objects): TenantObjects,
    ObjectPath(id): ObjectPath,
) -> Result<Json<ObjectCopies>, Problem> {
    let VerifiedObject { bytes, pieces, copies, repaired, unverified } = objects.verify(id).await?;
    Ok(Json(ObjectCopies { id: id.to_string(), bytes, pieces, copies, repaired, unverified }))
}
