//! Uploads piece by piece. The client cuts an object into pieces itself, and sends only the pieces that the
//! cluster lacks. So an interrupted upload continues where it stopped, and the client does not send content
//! that the cluster already has.

use axum::Json;
use axum::extract::Request;
use gritmesh_core::UploadId;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::api::{LargeObjectPath, Refusal, TenantHeader};
use super::objects::{ObjectPath, ObjectReceipt, TenantObjects, object_id};
use super::problem::{Problem, bad_request};
use super::request::{QueryParameters, read_body, read_command};

/// The pieces of an upload.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct OfferedPieces {
    /// The upload; absent in its first request
    upload: Option<String>,
    /// The ids of the pieces
    ids: Vec<String>,
    /// The size of the object, or of the part of it that is known; absent if it is unknown
    bytes: Option<u64>,
}

/// The pieces that the client must send.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct MissingPieces {
    /// The upload that the pieces belong to
    upload: String,
    /// The ids of the pieces that the cluster lacks
    missing: Vec<String>,
}

/// Finds the pieces of an object that the cluster lacks
///
/// All others are kept for the upload. If pieces are missing and the tenant has no room for the object, the request is
/// refused.
#[utoipa::path(
    post,
    path = "/v1/grit/missing",
    tag = "Objects",
    params(TenantHeader),
    request_body(content = OfferedPieces, description = "The pieces of an object, or some of them"),
    responses((status = 200, description = "The pieces to send", body = MissingPieces), Refusal)
)]
pub(super) async fn find_missing_pieces(
    TenantObjects(objects): TenantObjects,
    request: Request,
) -> Result<Json<MissingPieces>, Problem> {
    let OfferedPieces { upload, ids, bytes } = read_command(request).await?;
    let upload = upload.map(|upload| upload_id(&upload)).transpose()?;
    let upload = upload.unwrap_or_else(|| objects.new_upload());
    let ids = ids.iter().map(|id| object_id(id)).collect::<Result<Vec<_>, _>>()?;
    let missing = objects.missing(upload, ids).await?;
    // If the cluster has all pieces, the tenant may already have the object, which then needs no more room.
    if !missing.is_empty() {
        objects.check_room(bytes.unwrap_or(1)).await?;
    }
    let missing = missing.iter().map(ToString::to_string).collect();
    Ok(Json(MissingPieces { upload: upload.to_string(), missing }))
}

#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct PiecesQuery {
    /// The upload, as `/v1/grit/missing` has named it
    upload: String,
}

/// The number of pieces that are stored.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct StoredPieces {
    /// The number
    stored: usize,
}

/// Stores pieces of an object
///
/// The answer arrives when a majority of the nodes that hold each piece has it on disk.
#[utoipa::path(
    post,
    path = "/v1/grit/pieces",
    tag = "Objects",
    params(PiecesQuery, TenantHeader),
    request_body(content = Vec<u8>, content_type = "application/octet-stream", description = "Each piece after its length, which has four bytes, the lowest first"),
    responses((status = 200, description = "The pieces are stored", body = StoredPieces), Refusal)
)]
pub(super) async fn store_pieces(
    TenantObjects(objects): TenantObjects,
    QueryParameters(PiecesQuery { upload }): QueryParameters<PiecesQuery>,
    request: Request,
) -> Result<Json<StoredPieces>, Problem> {
    let body = read_body(request.into_body()).await?;
    let pieces = split(&body).ok_or_else(|| bad_request("the body must be pieces, each after its length"))?;
    let mut upload = objects.upload_pieces(upload_id(&upload)?)?;
    // A client may skip `/v1/grit/missing`, so this route also checks that the tenant has room.
    objects.check_room(1).await?;
    for piece in &pieces {
        upload.push(piece.to_vec()).await?;
    }
    upload.finish().await?;
    Ok(Json(StoredPieces { stored: pieces.len() }))
}

/// A request to complete an upload whose pieces are all stored.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CompleteUpload {
    /// The upload
    upload: String,
}

/// Adds an object whose pieces are all stored
#[utoipa::path(
    post,
    path = "/v1/grit/objects/{id}/complete",
    tag = "Objects",
    params(LargeObjectPath, TenantHeader),
    request_body(content = CompleteUpload, description = "The upload"),
    responses((status = 200, description = "The object is stored, and expires after a day if nobody pins it", body = ObjectReceipt), Refusal)
)]
pub(super) async fn complete_object(
    TenantObjects(objects): TenantObjects,
    ObjectPath(id): ObjectPath,
    request: Request,
) -> Result<Json<ObjectReceipt>, Problem> {
    let CompleteUpload { upload } = read_command(request).await?;
    let stored = objects.complete(upload_id(&upload)?, id).await?;
    Ok(Json(stored.into()))
}

fn upload_id(text: &str) -> Result<UploadId, Problem> {
    text.parse::<UploadId>().map_err(|error| bad_request(error.to_string()))
}

/// Splits a body into its pieces. `None` if the lengths do not fit the body.
fn split(mut body: &[u8]) -> Option<Vec<&[u8]>> {
    let mut pieces = Vec::new();
    while !body.is_empty() {
        let (length, rest) = body.split_first_chunk()?;
        let (piece, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        pieces.push(piece);
        body = rest;
    }
    Some(pieces)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_split_by_its_lengths() {
        assert_eq!(split(b""), Some(vec![]));
        assert_eq!(split(b"\x01\0\0\0a\x02\0\0\0bc\0\0\0\0"), Some(vec![&b"a"[..], b"bc", b""]));
        for wrong in [&b"\x01"[..], b"\x01\0\0\0", b"\xff\xff\xff\xffa"] {
            assert_eq!(split(wrong), None, "{wrong:?}");
        }
    }
}
