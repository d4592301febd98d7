//! A volatile actor that records reports from durable actors. It shows which effects of a step have left the
//! actor.

use std::sync::Arc;

use gritmesh_actor::{ActivationError, Context, actor, handlers};

use super::observer::{Observer, observer};
use crate::history::ReportedOperation;

/// Records the reports. The type is registered as `witness`, because another name would change the runs of all
/// seeds.
#[actor(name = "witness", volatile, crate = gritmesh_actor)]
pub(crate) struct Recorder {
    observer: Arc<Observer>,
}

#[handlers(crate = gritmesh_actor)]
impl Recorder {
    async fn activate(ctx: &mut Context<'_>) -> Result<Self, ActivationError> {
        Ok(Self { observer: observer(ctx)? })
    }

    /// Receives a report that an actor has executed an operation.
    async fn hear(&mut self, actor: String, operation: u64) {
        let at = self.observer.notes.note(&format!("{actor} reports operation {operation}"));
        self.observer.history.lock().reported_operations.push(ReportedOperation { at, actor, operation });
    }
}
