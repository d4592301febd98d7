//! The effects of the deliberate bugs in [`Sabotage`]. Tests plant them to show that the simulator finds such bugs.
//!
//! **Problem.** A bug must be planted where a real one could be. But readers of that code should not have to
//! understand the bug.
//!
//! **Design.** The affected code has one short call for each bug. This module decides when the bug occurs.
//! Without a planted bug, the functions that return a `bool` return `false`, and the others return their first
//! argument.

use std::net::SocketAddr;
use std::time::Duration;

use gritmesh_runtime::{Change, FailureCode, Incarnation, Instant};
use gritmesh_shard::{Command, StateSabotage};
use gritmesh_sharding::ShardingSabotage;

use crate::disk_tables;
use crate::options::Sabotage;

impl Sabotage {
    pub(crate) const fn runs_repeated_calls(self) -> bool {
        matches!(self, Self::RunRepeated)
    }

    /// The failure code of a call whose connection broke after it was sent. `DenySent` makes it `NotDelivered`.
    pub(crate) const fn code_of_lost_call(self, code: FailureCode) -> FailureCode {
        if matches!(self, Self::DenySent) { FailureCode::NotDelivered } else { code }
    }

    pub(crate) const fn forgets_deadlines(self) -> bool {
        matches!(self, Self::ForgetDeadlines)
    }

    pub(crate) const fn keeps_actors(self) -> bool {
        matches!(self, Self::KeepActors)
    }

    pub(crate) const fn sends_nothing(self, incarnation: Incarnation) -> bool {
        matches!(self, Self::MuteAfterRestart) && incarnation.0 > 1
    }

    pub(crate) const fn serves_nothing(self, incarnation: Incarnation) -> bool {
        matches!(self, Self::ServeNothingAfterRestart) && incarnation.0 > 1
    }

    pub(crate) const fn believes_old_answers(self) -> bool {
        matches!(self, Self::BelieveOldAnswers)
    }

    pub(crate) const fn acknowledges_before_sync(self) -> bool {
        matches!(self, Self::AcknowledgeBeforeSync)
    }

    pub(crate) const fn skips_compare_and_set(self) -> bool {
        matches!(self, Self::SkipCompareAndSet)
    }

    pub(crate) const fn releases_before_commit(self) -> bool {
        matches!(self, Self::ReleaseBeforeCommit)
    }

    pub(crate) const fn forgets_cursors(self) -> bool {
        matches!(self, Self::ForgetCursor)
    }

    pub(crate) const fn keeps_lost_replicas(self) -> bool {
        matches!(self, Self::KeepLostReplicas)
    }

    pub(crate) const fn never_relays(self) -> bool {
        matches!(self, Self::NeverRelay)
    }

    /// The deliberate bug to plant in placement, if any.
    pub(crate) const fn of_sharding(self) -> ShardingSabotage {
        if matches!(self, Self::NeverContradict) {
            ShardingSabotage::NeverContradict
        } else {
            ShardingSabotage::None
        }
    }

    /// The deliberate bug to plant in the state machine of each shard, if any.
    pub(crate) const fn of_state(self) -> StateSabotage {
        if self.skips_compare_and_set() { StateSabotage::SkipCompareAndSet } else { StateSabotage::None }
    }

    /// The addresses of a host name. If they include this node's address `own`, `TakeNameForOwn` drops the others.
    pub(crate) fn resolved(self, addresses: Vec<SocketAddr>, own: SocketAddr) -> Vec<SocketAddr> {
        let takes_for_own = self == Self::TakeNameForOwn && addresses.contains(&own);
        if takes_for_own { vec![own] } else { addresses }
    }

    /// The end of a lease. `LeaseTooLong` doubles the remaining time.
    pub(crate) fn lease(self, until: Instant, now: Instant) -> Instant {
        if self == Self::LeaseTooLong && until > now { until + (until - now) } else { until }
    }

    pub(crate) const fn leaves_at_once(self) -> bool {
        matches!(self, Self::LeaveAtOnce)
    }

    pub(crate) const fn claims_leadership(self) -> bool {
        matches!(self, Self::ClaimLeadership)
    }

    /// The time from which the timeout of a peer's call counts. `MisreadTimeouts` makes it the start of the clock.
    pub(crate) const fn arrival(self, now: Instant) -> Instant {
        if matches!(self, Self::MisreadTimeouts) { Instant::ZERO } else { now }
    }

    pub(crate) const fn begins_late_calls(self) -> bool {
        matches!(self, Self::MisreadTimeouts)
    }

    pub(crate) const fn retry_pause(self, pause: Duration) -> Duration {
        if matches!(self, Self::RetryAtOnce) { Duration::from_micros(5) } else { pause }
    }

    /// The command that a node proposes. `LoseLetters` and `LoseReminders` remove a step's dead letter or reminders.
    pub(crate) fn proposed(self, mut command: Command) -> Command {
        if let Command::Step(step) = &mut command {
            match self {
                Self::LoseLetters => step.dead_letter = None,
                Self::LoseReminders => step.reminders.clear(),
                _ => {}
            }
        }
        command
    }

    /// Whether a node confirms a command without a commit.
    pub(crate) fn confirms_only(self, command: &Command) -> bool {
        self == Self::KeepDeleted && matches!(command, Command::Step(step) if step.deletes)
    }

    /// The changes of a log entry that a node writes. `CutAlone` drops the deletions of a cut, unless this node has
    /// proposed the entry (`own`).
    pub(crate) fn applied(self, mut changes: Vec<Change>, own: bool) -> Vec<Change> {
        if self == Self::CutAlone && !own {
            // Only cuts delete single objects.
            changes.retain(|change| !matches!(change, Change::Delete { table: disk_tables::OBJECT, .. }));
        }
        changes
    }

    pub(crate) const fn refuses_states(self, incarnation: Incarnation) -> bool {
        matches!(self, Self::RefuseStates) && incarnation.0 > 1
    }

    pub(crate) const fn runs_builds_early(self) -> bool {
        matches!(self, Self::RunBuildsEarly)
    }

    pub(crate) const fn collects_pinned(self) -> bool {
        matches!(self, Self::CollectPinned)
    }

    pub(crate) const fn offers_nothing(self) -> bool {
        matches!(self, Self::OfferNothing)
    }

    pub(crate) const fn scrubs_nothing(self) -> bool {
        matches!(self, Self::ScrubNothing)
    }
}
