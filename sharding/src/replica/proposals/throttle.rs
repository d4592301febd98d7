//! A sole voter slows down until its learners have caught up.
//!
//! **Problem.** A sole voter commits at the speed of its own disk. If its links or its learners are slower, the
//! learners never catch up while the load lasts. The shard then keeps acknowledging commands that only one disk has.
//!
//! **Design.** If the learners lag for an election timeout, the leader appends only one entry for every two that the
//! slowest learner acknowledges, and refuses further commands as full. So the lag shrinks, whatever the load is. Once
//! in each election timeout, the leader checks that the learners will catch up soon at their current speed. If a few
//! checks in a row fail, it stops throttling: a dead or very slow learner must not stop the shard.
//!
//! **Deliberately absent.** Throttling of a shard with several voters. Its commands are already on several disks, and
//! its followers limit its speed. Throttling during a snapshot transfer, whose progress the leader does not see.
//! So a load that overruns the kept log before the throttle begins still leads to one snapshot after another.

use gritmesh_runtime::Instant;
use raft::ProgressState;

use crate::replica::consensus::Consensus;
use crate::replica::lease::Lease;
use crate::replica::member::MemberRole;

/// How many entries the slowest learner must acknowledge for each new one. With two, the learner spends half of its
/// speed on its lag.
const ACKNOWLEDGED_PER_APPENDED: u64 = 2;

/// Limits how far the log of a sole voter may grow.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// The progress of the slowest learner at the last check, and the time of that check.
    sample: Option<(u64, Instant)>,
    /// `None` while the leader does not throttle.
    budget: Option<Budget>,
}

#[derive(Clone, Copy, Debug)]
struct Budget {
    /// The last index that the log may reach.
    ceiling: u64,
    /// The learner's entries up to this index have already raised the ceiling.
    credited: u64,
    /// The number of checks in a row at which the learner was too slow.
    failed_checks: u32,
}

impl Throttle {
    /// Whether the leader may append a command at this index.
    pub(super) fn allows(&self, index: u64) -> bool {
        self.budget.is_none_or(|budget| index <= budget.ceiling)
    }

    pub(super) fn handle_tick(&mut self, now: Instant, consensus: &Consensus, lease: &Lease) {
        let Some(matched) = awaited_learner(consensus, lease) else {
            *self = Self::default();
            return;
        };
        if let Some(budget) = &mut self.budget {
            let credit = matched.saturating_sub(budget.credited) / ACKNOWLEDGED_PER_APPENDED;
            budget.ceiling += credit;
            budget.credited += credit * ACKNOWLEDGED_PER_APPENDED;
        }
        let (before, sampled_at) = *self.sample.get_or_insert((matched, now));
        let setup = consensus.setup();
        if now - sampled_at < setup.options.election_timeout() {
            return;
        }
        self.sample = Some((matched, now));
        let (gained, last) = (matched.saturating_sub(before), consensus.raft().raft_log.last_index());
        let shrinks_by = gained - gained / ACKNOWLEDGED_PER_APPENDED;
        let ends_soon = last - matched <= shrinks_by.saturating_mul(setup.limits.throttle_elections);
        if ends_soon {
            // The first budget has room for a burst. It follows from the learner's speed: entries differ in size.
            let ceiling = last + gained / ACKNOWLEDGED_PER_APPENDED;
            self.budget
                .get_or_insert(Budget { ceiling, credited: matched, failed_checks: 0 })
                .failed_checks = 0;
        } else if let Some(budget) = &mut self.budget {
            budget.failed_checks += 1;
        }
        self.budget.take_if(|budget| budget.failed_checks >= setup.limits.throttle_failed_checks);
    }
}

/// The last index of the slowest learner, if this replica is the sole voter and only the lag of that learner delays
/// the promotion. All learners become voters together, so throttling is useless while one of them gets no entries.
fn awaited_learner(consensus: &Consensus, lease: &Lease) -> Option<u64> {
    let config = consensus.config();
    if !consensus.leads() || !config.is_sole_voter(consensus.id()) {
        return None;
    }
    let learners = config.members.iter().filter(|member| member.role == MemberRole::Learner);
    let matched = learners.map(|learner| {
        let progress = consensus.raft().prs().get(learner.replica.0)?;
        (progress.state != ProgressState::Snapshot).then_some((progress.matched, learner.replica))
    });
    // `None` is the smallest value, so one learner that waits for a snapshot decides the result.
    let (matched, slowest) = matched.min()??;
    (!consensus.has_caught_up(slowest) || matched < lease.overdue()).then_some(matched)
}
