//! Collects the warnings that simulated nodes write to their logs.

use std::fmt::Debug;
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

/// The warnings of all nodes. Each is a text with all its fields, in the form `name=value`.
///
/// ```
/// use gritmesh_sim::Warnings;
///
/// Warnings::during(|warnings| {
///     // A test starts its cluster here.
///     tracing::warn!(free = 0, "the disk is full");
///     assert_eq!(warnings.with("disk"), ["message=the disk is full free=0"]);
/// });
/// ```
#[derive(Debug)]
pub struct Warnings(Collector);

#[derive(Clone, Debug, Default)]
struct Collector(Arc<Mutex<Vec<String>>>);

impl Warnings {
    /// Runs `test`, and collects the warnings of this thread meanwhile.
    pub fn during<T>(test: impl FnOnce(&Self) -> T) -> T {
        // With only one subscriber, `tracing` disables a log line for all threads if another thread reaches it first.
        let _second = Dispatch::new(NoSubscriber::new());
        let collector = Collector::default();
        tracing::subscriber::with_default(collector.clone(), || test(&Self(collector)))
    }

    /// The warnings that contain a text.
    pub fn with(&self, text: &str) -> Vec<String> {
        self.0.0.lock().iter().filter(|warning| warning.contains(text)).cloned().collect()
    }
}

impl Subscriber for Collector {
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
