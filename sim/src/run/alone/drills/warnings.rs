//! Collects the warnings that the nodes of a drill write to their logs.

use std::fmt::Debug;
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

/// The warnings of all nodes. Each is a text with all its fields, in the form `name=value`.
#[derive(Clone, Default)]
pub(super) struct Warnings(Arc<Mutex<Vec<String>>>);

impl Warnings {
    /// Runs `drill`, and collects the warnings of this thread meanwhile.
    pub(super) fn during<T>(drill: impl FnOnce(&Self) -> T) -> T {
        // With only one subscriber, `tracing` disables a log line for all threads if another thread reaches it first.
        let _second = Dispatch::new(NoSubscriber::new());
        let warnings = Self::default();
        tracing::subscriber::with_default(warnings.clone(), || drill(&warnings))
    }

    /// The warnings that contain a text.
    pub(super) fn with(&self, text: &str) -> Vec<String> {
        self.0.lock().iter().filter(|warning| warning.contains(text)).cloned().collect()
    }
}

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::WARN
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut fields = Vec::new();
        event.record(&mut |field: &Field, value: &dyn Debug| fields.push(format!("{field}={value:?}")));
        self.0.lock().push(fields.join(" "));
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
