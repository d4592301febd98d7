//! The catalog and the pieces of a tenant. Uploads and downloads use them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use futures::future::join_all;
use gritmesh_actor::{Actor, ActorRef, CallError, Chain};
use gritmesh_runtime::{ActorAddress, AddressError, Failure, UnixTime};
use gritmesh_store::ObjectId;
use gritmesh_store::exchange::{Claim, Holding, Piece, PieceOperation, PieceOutcome, UploadId};

use super::piece_read::PieceRead;
use super::places::{Places, places};
use crate::limits::ObjectLimits;
use crate::node::Node;
use crate::objects::{CATALOG_ID, Catalog, CatalogEntry, CatalogError, CatalogRef, LargeObjectError};

/// The large objects of one tenant. Cheap to clone.
#[derive(Clone)]
pub struct LargeObjects {
    pub(super) node: Arc<Node>,
    pub(super) tenant: Arc<str>,
    /// The call chain of the handler that uses these objects: the actors that wait for that handler.
    pub(super) chain: Chain,
}

/// An object that is stored completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredObject {
    /// The id, which is derived from the content.
    pub id: ObjectId,
    /// The size of the object's content in bytes.
    pub bytes: u64,
}

impl LargeObjects {
    pub(in crate::node) fn new(node: Arc<Node>, tenant: &str) -> Result<Self, AddressError> {
        ActorAddress::in_tenant(tenant, Catalog::TYPE, CATALOG_ID)?;
        Ok(Self { node, tenant: tenant.into(), chain: Chain::EMPTY })
    }

    /// Creates the id of an upload whose pieces the caller stores one by one.
    pub fn new_upload(&self) -> UploadId {
        // The number 0 is reserved for `unlisted`.
        UploadId::new(self.now(), self.node.transfers.rng.lock().next_u64().max(1))
    }

    /// Offers pieces to their holders. Returns the pieces that too few holders have: fewer than a majority.
    pub(super) async fn offer(&self, upload: UploadId, ids: Vec<ObjectId>) -> Vec<ObjectId> {
        let mut groups: BTreeMap<Places, Vec<Claim>> = BTreeMap::new();
        for id in ids {
            let piece = self.piece(id);
            groups.entry(places(&self.node, &piece)).or_default().push(Claim { piece, upload });
        }
        let groups = groups.iter().flat_map(|(places, claims)| {
            claims.chunks(self.limits().offered.max(1)).map(move |claims| (places, claims))
        });
        let missing = join_all(groups.map(|(places, claims)| self.missing_of(places, claims))).await;
        missing.into_iter().flatten().collect()
    }

    async fn missing_of(&self, places: &Places, claims: &[Claim]) -> Vec<ObjectId> {
        let operation = PieceOperation::Offer { claims: claims.into(), to: places.holders.clone() };
        let Ok(PieceOutcome::Offered(answers)) = self.node.machines.begin_operation(operation).await else {
            return claims.iter().map(|claim| claim.piece.id).collect();
        };
        let copies =
            |at: usize| answers.values().filter(|holdings| holdings.get(at) == Some(&Holding::Has)).count();
        let missing = claims.iter().enumerate().filter(|(at, _)| copies(*at) < places.quorum);
        missing.map(|(_, claim)| claim.piece.id).collect()
    }

    /// Lists the objects whose id begins with `prefix`, in the order of their ids, from the first id after
    /// `after`. Returns at most 1,000 objects.
    pub async fn list(
        &self,
        prefix: String,
        after: Option<String>,
        limit: usize,
    ) -> Result<Vec<(String, CatalogEntry)>, LargeObjectError> {
        self.catalog().list(prefix, after, limit).await.map_err(of_catalog)
    }

    pub(super) fn catalog(&self) -> CatalogRef {
        let address = ActorAddress::in_tenant(&self.tenant, Catalog::TYPE, CATALOG_ID);
        let address = address.expect("the tenant was checked");
        ActorRef::new(self.node.machines.node(), address, self.chain.clone()).into()
    }

    pub(super) async fn catalog_time(&self) -> Result<UnixTime, LargeObjectError> {
        self.catalog().time().await.map(UnixTime).map_err(of_catalog)
    }

    pub(super) async fn add(
        &self,
        upload: UploadId,
        object: StoredObject,
    ) -> Result<StoredObject, LargeObjectError> {
        // Other nodes delete the pieces of an upload that is too old, and this node's clock may be wrong. So the age of
        // the upload is checked again with the catalog's time.
        let now = self.catalog_time().await?;
        self.check_age(upload, now)?;
        let (id, upload) = (object.id.to_string(), upload.to_string());
        let limit_bytes = self.node.options.tenant_objects_bytes;
        let added = self.catalog().add(id, object.bytes, upload, now.0, limit_bytes).await;
        added.map(|()| object).map_err(refused_by_catalog)
    }

    /// Begins to read a piece.
    pub(super) fn read(&self, id: ObjectId) -> PieceRead {
        PieceRead::begin(Arc::clone(&self.node), self.piece(id))
    }

    pub(super) fn piece(&self, id: ObjectId) -> Piece {
        Piece { id, tenant: Arc::clone(&self.tenant) }
    }

    fn now(&self) -> UnixTime {
        self.node.unix_time()
    }

    pub(super) fn limits(&self) -> &ObjectLimits {
        &self.node.options.limits.objects
    }

    /// Refuses an upload that began too long ago, because its first pieces could expire before it is complete.
    pub(super) fn check_time(&self, upload: UploadId) -> Result<(), LargeObjectError> {
        self.check_age(upload, self.now())
    }

    fn check_age(&self, upload: UploadId, now: UnixTime) -> Result<(), LargeObjectError> {
        let age_ms = now.0.abs_diff(upload.begun().0);
        let is_valid = u128::from(age_ms) <= self.limits().upload_time.as_millis();
        if is_valid { Ok(()) } else { Err(LargeObjectError::Expired) }
    }
}

impl fmt::Debug for LargeObjects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LargeObjects").field("tenant", &self.tenant).finish_non_exhaustive()
    }
}

/// The id under which pieces are claimed for an upload that a client names. No catalog lists such an id, so these claims
/// always expire. A client can read the upload id of a pinned object in its catalog. Claims under that id would keep
/// any pieces forever, and the tenant's limit would not count them.
pub(super) const fn unlisted(upload: UploadId) -> UploadId {
    UploadId::new(upload.begun(), 0)
}

/// The error for a failed call to the catalog, if the failure is not one of the catalog's own errors.
pub(super) fn of_catalog<E: fmt::Display>(error: CallError<E>) -> LargeObjectError {
    LargeObjectError::Catalog(Failure::new(error.code(), error.to_string()))
}

pub(super) fn refused_by_catalog(error: CallError<CatalogError>) -> LargeObjectError {
    match error {
        CallError::Failed(CatalogError::Missing { id }) => LargeObjectError::Missing { id },
        CallError::Failed(CatalogError::Changed { found }) => LargeObjectError::Changed { found },
        CallError::Failed(CatalogError::Full { used_bytes, limit_bytes }) => {
            LargeObjectError::QuotaExceeded { used_bytes, limit_bytes }
        }
        error => of_catalog(error),
    }
}
