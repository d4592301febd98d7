//! Checks what all changes of large objects and reminders share: a query may make none, and no object is added before
//! the earlier steps of its actor are committed.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor_macros::{actor, handlers};
use serde::{Deserialize, Serialize};

use super::album::{CONTENT, attachment};
use super::puppet::Puppet;
use crate::api::attachments::AttachmentError;
use crate::api::context::Context;
use crate::api::registry::Registry;
use crate::api::reminder_error::ReminderError;
use crate::api::schedule::Schedule;

/// The number of ways to add an object.
const WAYS: u8 = 4;

#[actor(name = "puppet", crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct Collector {
    added: u64,
}

#[handlers(crate = crate)]
impl Collector {
    async fn gather(&mut self, way: u8, ctx: &mut Context<'_>) -> Result<(), AttachmentError> {
        self.added += 1;
        add_object(way, ctx).await
    }

    #[query]
    async fn meddle(&self, ctx: &mut Context<'_>) -> u64 {
        for way in 0..WAYS {
            let added = add_object(way, ctx).await;
            assert_eq!(added, Err(AttachmentError::Query), "a query adds an object in way {way}");
        }
        assert_eq!(ctx.objects().remove("picture"), Err(AttachmentError::Query));
        let set = ctx.remind("bell", Schedule::after(Duration::ZERO), ctx.this::<Self>().gather(0));
        for changed in [set, ctx.cancel_reminder("bell")] {
            assert!(matches!(changed, Err(ReminderError::Query)), "a query changes a reminder: {changed:?}");
        }
        self.added
    }
}

async fn add_object(way: u8, ctx: &Context<'_>) -> Result<(), AttachmentError> {
    let (objects, id) = (ctx.objects(), attachment(0).id);
    match way {
        0 => objects.create("picture").await.map(drop),
        1 => objects.create_blob().await.map(drop),
        2 => objects.attach("picture", &id).await.map(drop),
        _ => objects.keep_blob(&id).await.map(drop),
    }
}

pub(super) fn check_changes() {
    let (mut puppet, registry) = (Puppet::new(true), Registry::new().with::<Collector>());
    puppet.of = Arc::clone(registry.get("puppet").expect("the type is registered"));
    puppet.host.inner.store_object(CONTENT);
    for way in 0..WAYS {
        puppet.record().held = Some(Vec::new());
        puppet.deliver(puppet.header("gather"), vec![0x91, way]);
        let held = puppet.record().held.take();
        held.into_iter().flatten().for_each(|on_commit| on_commit(Ok(())));
        puppet.pass(0);
        assert_eq!(puppet.answer().err(), None, "an object is added in way {way}");
        // The node records no step that reaches it while it holds commits.
        let steps = std::mem::take(&mut puppet.record().steps);
        assert_eq!(steps.len(), 1, "way {way} to add an object does not wait for earlier steps");
    }
    puppet.deliver(puppet.header("meddle"), vec![0x90]);
    assert_eq!(puppet.answer(), Ok(vec![WAYS]), "a query that tries to change its actor");
    puppet.pass(1_000);
}
