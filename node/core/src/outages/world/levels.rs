//! An operator who keeps only `WARN` and above sees the start and the end of each outage, and no routine change.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::level_filters::LevelFilter;
use tracing::span::{self, Attributes, Id};
use tracing::subscriber::{NoSubscriber, with_default};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

use super::{Change, Record, TWO, info};

pub(super) fn check() {
    let (shards, of, lasted) = (1, 8, Duration::from_secs(5));
    let member = |change| Record::Member { info: Box::new(info(TWO)), change };
    let (error, warn) = (Some(Level::ERROR), Some(Level::WARN));
    let records = [
        (Record::MajorityLost { shards, of, lasted }, error),
        (Record::MajorityRegained { shards, of, lasted }, warn),
        (Record::Unserved { shards, of, named: Vec::new(), lasted }, error),
        (Record::ServedAgain { shards, lasted }, warn),
        (Record::SoleVoters { shards, of, lasted }, warn),
        (Record::ReplicatedAgain { shards, lasted }, warn),
        (Record::NotReady { waits_for: String::new(), lasted }, warn),
        (Record::ReadyAgain { lasted }, warn),
        (Record::LeadershipLost { shards, of }, warn),
        (Record::LeadershipWon { shards, of }, warn),
        (Record::LeadershipRegained { shards, of }, warn),
        (Record::LeadershipInherited { shards, of }, None),
        (Record::MembersSuppressed { changes: 1 }, warn),
        (member(Change::Down), warn),
        (member(Change::Back), warn),
        (member(Change::Up), None),
        (member(Change::Unreachable), None),
        (member(Change::Reachable), None),
        (member(Change::Left), None),
    ];
    // With only one subscriber, `tracing` disables a log line for all threads if another thread reaches it first.
    let _second = Dispatch::new(NoSubscriber::new());
    let last = LastLevel::default();
    with_default(last.clone(), || {
        for (record, level) in records {
            record.log();
            assert_eq!(last.0.lock().take(), level, "the level of {record:?}");
        }
    });
}

/// Remembers the level of the last line at `WARN` or above.
#[derive(Clone, Default)]
struct LastLevel(Arc<Mutex<Option<Level>>>);

impl Subscriber for LastLevel {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        *self.0.lock() = Some(*event.metadata().level());
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
