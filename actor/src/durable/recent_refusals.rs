//! Repeats a handler's refusal to the copies of the attempt that it has refused.
//!
//! **Problem.** The node that delivers a message or reminder counts the refusals, and sends an attempt again while it
//! has no answer. A refusal makes no step, so each copy would run the handler, without a backoff. And a refusal after
//! the deadline reaches nobody, so the retries would never end.
//!
//! **Design.** An attempt carries the number of earlier refusals. A delivery with the same number is a copy, and gets
//! the same refusal. Any other number runs the handler. A refusal that makes a dead letter always comes from a run.

use std::time::Duration;

use gritmesh_runtime::{Failure, FailureCode, Instant};

use crate::activation::info::ActivationInfo;
use crate::call::invocation_source::{InvocationId, InvocationSource};

/// The maximum number of refusals that an activation keeps. A new one replaces the oldest, whose copies then run.
const REFUSALS_MAX: usize = 64;

/// How long a refusal is repeated after it was first sent. A sender that has missed it asks again within its longest
/// default backoff, a minute. A new leader counts from zero again, so without this limit its first attempt could get a
/// very old refusal.
const REPEATED_FOR: Duration = Duration::from_secs(90);

/// The last refusal of each message or reminder that is retried, oldest first.
#[derive(Default)]
pub(crate) struct RecentRefusals(Vec<RefusedAttempt>);

struct RefusedAttempt {
    invocation: InvocationId,
    /// The number of earlier refusals that the attempt has carried.
    earlier: u32,
    failure: Failure,
    /// When the repetitions end. `None` until the refusal is sent for the first time.
    until: Option<Instant>,
}

impl RecentRefusals {
    /// Keeps the refusal of an attempt. `is_late` says that the attempt's deadline has passed, so that nobody gets it.
    pub(crate) fn add(
        &mut self,
        actor: &ActivationInfo,
        origin: &InvocationSource,
        failure: &Failure,
        is_late: bool,
    ) {
        // Other failures do not raise the number, so the next attempt would look like a copy.
        let (Some(earlier), FailureCode::ActorError) = (origin.refusals(), failure.code) else { return };
        if self.0.len() >= REFUSALS_MAX {
            self.0.remove(0);
        }
        let invocation = origin.invocation(&actor.address, || 0);
        // The application's error may be large, and the delivering node does not read it.
        let failure = Failure { data: Vec::new(), detail: failure.detail.clone(), ..*failure };
        let until = (!is_late).then(|| actor.host.clock().now() + REPEATED_FOR);
        self.0.push(RefusedAttempt { invocation, earlier, failure, until });
    }

    /// The refusal for a copy of a refused attempt. `None` if the handler must run.
    pub(crate) fn repeat(&mut self, actor: &ActivationInfo, origin: &InvocationSource) -> Option<Failure> {
        let earlier = origin.refusals().filter(|_| !self.0.is_empty())?;
        let (invocation, now) = (origin.invocation(&actor.address, || 0), actor.host.clock().now());
        self.0.retain(|kept| {
            let is_replaced = kept.invocation == invocation && kept.earlier != earlier;
            !is_replaced && kept.until.is_none_or(|until| now < until)
        });
        let kept = self.0.iter_mut().find(|kept| kept.invocation == invocation)?;
        kept.until.get_or_insert(now + REPEATED_FOR);
        Some(kept.failure.clone())
    }
}
