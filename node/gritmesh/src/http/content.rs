//! The content of large objects: uploads and downloads.
//!
//! The node never has a whole object in memory. It reads one part, and passes it on before it reads the next
//! one.

use std::convert::Infallible;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::http::header::{
    ACCEPT_RANGES, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, IF_NONE_MATCH, IF_RANGE,
    RANGE, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderName, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use futures::stream::poll_fn;
use gritmesh_core::{Download, LargeObjectError, LargeObjects, ObjectId, StoredObject};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::api::{LargeObjectPath, Refusal, TenantHeader};
use super::body_stream::{BodyStream, PORTION_TIME_MAX};
use super::object_paths::{OBJECT, OBJECTS};
use super::objects::{ObjectPath, ObjectReceipt, TenantObjects};
use super::problem::{HttpCode, Problem, bad_request};
use super::requested_range::RequestedRange;

/// Stores an object of any size
///
/// The answer arrives when a majority of the nodes that hold each piece has it on disk.
#[utoipa::path(
    post,
    path = OBJECTS,
    tag = "Objects",
    params(TenantHeader),
    request_body(content = Vec<u8>, content_type = "application/octet-stream", description = "The content; its length need not be known"),
    responses((status = 201, description = "The object is stored, and expires after a day if nobody pins it", body = ObjectReceipt), Refusal)
)]
pub(super) async fn store_object(
    TenantObjects(objects): TenantObjects,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<ObjectReceipt>), Problem> {
    receive(&objects, &headers, body, None).await
}

/// Stores an object whose id the client has computed
///
/// If the content has another id, the object is not stored.
#[utoipa::path(
    put,
    path = OBJECT,
    tag = "Objects",
    params(LargeObjectPath, TenantHeader),
    request_body(content = Vec<u8>, content_type = "application/octet-stream", description = "The content"),
    responses((status = 201, description = "The object is stored, and expires after a day if nobody pins it", body = ObjectReceipt), Refusal)
)]
pub(super) async fn store_known_object(
    TenantObjects(objects): TenantObjects,
    ObjectPath(id): ObjectPath,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<ObjectReceipt>), Problem> {
    receive(&objects, &headers, body, Some(id)).await
}

async fn receive(
    objects: &LargeObjects,
    headers: &HeaderMap,
    body: Body,
    expected: Option<ObjectId>,
) -> Result<(StatusCode, Json<ObjectReceipt>), Problem> {
    let mut body = BodyStream::new(body);
    match upload(objects, headers, &mut body, expected).await {
        Ok(stored) => Ok((StatusCode::CREATED, Json(stored.into()))),
        Err(problem) => {
            body.discard();
            Err(problem)
        }
    }
}

async fn upload(
    objects: &LargeObjects,
    headers: &HeaderMap,
    body: &mut BodyStream,
    expected: Option<ObjectId>,
) -> Result<StoredObject, Problem> {
    // A client that resumes an upload sends only the end of its file. That end must not become an object.
    if headers.contains_key(CONTENT_RANGE) {
        let detail =
            "an upload cannot have a `Content-Range`: send the whole content, or resume with `grit put`";
        return Err(bad_request(detail));
    }
    let mut upload = objects.upload()?;
    while let Some(part) = body.next().await? {
        upload.push(&part).await?;
    }
    Ok(upload.finish(expected).await?)
}

/// Sends an object, or a part of it
///
/// Every node can send every object of the tenant. `HEAD` answers with the length alone.
#[utoipa::path(
    get,
    path = OBJECT,
    tag = "Objects",
    params(
        LargeObjectPath,
        TenantHeader,
        ("Range" = Option<String>, Header, description = "One part, such as `bytes=0-999`"),
        ("If-None-Match" = Option<String>, Header, description = "The `ETag` of an earlier answer; then the answer has no content")
    ),
    responses((status = 200, description = "The content", body = Vec<u8>, content_type = "application/octet-stream"), (status = 206, description = "The requested part", body = Vec<u8>, content_type = "application/octet-stream"), (status = 304, description = "The client has the content"), Refusal)
)]
pub(super) async fn load_object(
    TenantObjects(objects): TenantObjects,
    ObjectPath(id): ObjectPath,
    method: Method,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    // A client may skip its upload if `HEAD` finds the object. So `HEAD` must not find an unfinished upload.
    if method == Method::HEAD && objects.list(id.to_string(), None, 1).await?.is_empty() {
        return Err(LargeObjectError::Missing { id: id.to_string() }.into());
    }
    let mut download = objects.open(id).await?;
    let length = download.length();
    let tag = format!("\"{id}\"");
    // A shared cache must not store the content, because it could give the content to another tenant.
    let own = [(ETAG, tag.clone()), (CACHE_CONTROL, "private".to_owned())];
    if text(&headers, IF_NONE_MATCH).is_some_and(|known| names(known, &tag)) {
        return Ok((StatusCode::NOT_MODIFIED, own).into_response());
    }
    let is_current = text(&headers, IF_RANGE).is_none_or(|known| known == tag);
    // Only `GET` has ranges. `HEAD` answers with the length of the whole object.
    let requested = text(&headers, RANGE).filter(|_| is_current && method == Method::GET);
    let (status, range) = match RequestedRange::read(requested, length) {
        RequestedRange::Whole => (StatusCode::OK, 0..length),
        RequestedRange::Part(range) => (StatusCode::PARTIAL_CONTENT, range),
        RequestedRange::Outside => {
            let detail = format!("the object has {length} bytes");
            let problem = Problem::new(HttpCode::RangeNotSatisfiable, detail);
            return Ok(([(CONTENT_RANGE, format!("bytes */{length}"))], problem).into_response());
        }
    };
    let size = [(CONTENT_LENGTH, range.end - range.start)];
    let part = (status == StatusCode::PARTIAL_CONTENT)
        .then(|| [(CONTENT_RANGE, format!("bytes {}-{}/{length}", range.start, range.end - 1))]);
    let body = match method == Method::HEAD {
        true => Body::empty(),
        false => {
            download.select(range)?;
            send(id, download).await?
        }
    };
    let kind = [
        (CONTENT_TYPE, "application/octet-stream"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (ACCEPT_RANGES, "bytes"),
    ];
    Ok((status, kind, own, size, part, body).into_response())
}

/// Returns the content of a download as a response body. Reads the first part before the response begins, so
/// that an error can still be reported as a problem document.
///
/// A separate task reads the other parts. If it fails, the body has fewer bytes than announced, so the HTTP
/// library closes the connection.
async fn send(id: ObjectId, mut download: Download) -> Result<Body, Problem> {
    let Some(mut part) = download.read().await? else { return Ok(Body::empty()) };
    let (parts, mut sent) = mpsc::channel(1);
    drop(tokio::spawn(async move {
        // A node runs only a few downloads at once, so a client must accept each part within this time.
        while let Ok(Ok(())) = timeout(PORTION_TIME_MAX, parts.send(Bytes::from(part))).await {
            part = match download.read().await {
                Ok(Some(next)) => next,
                Ok(None) => return,
                Err(error) => return tracing::warn!(object = %id, %error, "a download ended early"),
            };
        }
    }));
    Ok(Body::from_stream(poll_fn(move |cx| sent.poll_recv(cx).map(|part| part.map(Ok::<_, Infallible>)))))
}

fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

/// Whether a list of entity tags contains a tag.
fn names(list: &str, tag: &str) -> bool {
    list.split(',')
        .map(|known| known.trim().trim_start_matches("W/"))
        .any(|known| known == "*" || known == tag)
}
