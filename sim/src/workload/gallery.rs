//! A durable actor that keeps large objects.

use std::collections::BTreeMap;

use gritmesh_actor::{AttachmentError, Context, LargeBlob, Map, StateError, actor, handlers};
use gritmesh_runtime::FailureCode;
use serde::{Deserialize, Serialize};

/// The name of the actor type.
pub(crate) const GALLERY_TYPE: &str = "gallery";

/// Keeps the objects that clients have stored. The last digit of an object's id decides whether the gallery attaches
/// the object under a name, or keeps it as a large blob in a plain field or in a collection.
#[actor(idle_after = "1s", crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Gallery {
    changes: u64,
    in_field: BTreeMap<String, LargeBlob>,
    in_collection: Map<String, LargeBlob>,
}

#[handlers(crate = gritmesh_actor)]
impl Gallery {
    async fn keep(&mut self, id: String, ctx: &mut Context<'_>) -> Result<(), AttachmentError> {
        self.changes += 1;
        match place(&id) {
            0 => ctx.objects().attach(&id, &id).await.map(drop),
            1 => {
                let blob = ctx.objects().keep_blob(&id).await?;
                self.in_field.insert(id, blob);
                Ok(())
            }
            _ => {
                let blob = ctx.objects().keep_blob(&id).await?;
                self.in_collection.insert(&id, &blob).map_err(of_state)
            }
        }
    }

    async fn release(&mut self, id: String, ctx: &mut Context<'_>) -> Result<(), AttachmentError> {
        self.changes += 1;
        match place(&id) {
            0 => ctx.objects().remove(&id).map(drop),
            1 => {
                self.in_field.remove(&id);
                Ok(())
            }
            _ => self.in_collection.remove(&id).map(drop).map_err(of_state),
        }
    }

    async fn close(&mut self, ctx: &mut Context<'_>) {
        ctx.delete_self();
    }
}

fn place(id: &str) -> u8 {
    id.bytes().next_back().unwrap_or_default() % 3
}

/// Converts a `StateError`. The resulting error hardly matters: the turn fails anyway if the state cannot be read.
fn of_state(error: StateError) -> AttachmentError {
    AttachmentError::Failed { code: FailureCode::UnfitState, detail: error.to_string() }
}
