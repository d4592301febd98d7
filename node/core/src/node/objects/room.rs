//! How much space a tenant may still use for large objects.

use super::of_tenant::{LargeObjects, of_catalog};
use crate::objects::LargeObjectError;

/// The size of all large objects of a tenant, and its limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    used_bytes: u64,
    limit_bytes: u64,
}

impl Room {
    /// Asks the catalog for the size of the tenant's objects, if tenants have a limit.
    pub(super) async fn of(objects: &LargeObjects) -> Result<Self, LargeObjectError> {
        let Some(limit_bytes) = objects.node.options.tenant_objects_bytes else {
            return Ok(Self { used_bytes: 0, limit_bytes: u64::MAX });
        };
        let used_bytes = objects.catalog().used_bytes().await.map_err(of_catalog)?;
        Ok(Self { used_bytes, limit_bytes })
    }

    /// Refuses a new object of this size if it exceeds the limit.
    pub(super) fn check(self, bytes: u64) -> Result<(), LargeObjectError> {
        let Self { used_bytes, limit_bytes } = self;
        let is_enough = used_bytes.saturating_add(bytes) <= limit_bytes;
        if is_enough { Ok(()) } else { Err(LargeObjectError::QuotaExceeded { used_bytes, limit_bytes }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_may_use_all_that_is_left() {
        let room = Room { used_bytes: 70, limit_bytes: 100 };
        assert_eq!(room.check(30), Ok(()));
        let exceeded = LargeObjectError::QuotaExceeded { used_bytes: 70, limit_bytes: 100 };
        assert_eq!([31, u64::MAX].map(|bytes| room.check(bytes)), [Err(exceeded.clone()), Err(exceeded)]);
        // The limit may have been lowered.
        assert!(Room { used_bytes: 101, limit_bytes: 100 }.check(0).is_err());
    }
}
