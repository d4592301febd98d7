//! Records what the actors of one node observe.

use std::sync::Arc;

use gritmesh_actor::{ActivationError, Context};
use gritmesh_runtime::Instant;
use parking_lot::Mutex;

use crate::history::{BuildMark, History, Violation};
use crate::world::{NodeIndex, TraceWriter};

/// Records the actions of one node's actors.
#[derive(Debug)]
pub(crate) struct Observer {
    pub(super) history: Arc<Mutex<History>>,
    pub(super) node: NodeIndex,
    pub(super) notes: TraceWriter,
}

impl Observer {
    /// Whether this is the first call with this number, on any node. Handlers use this to panic only once.
    pub(super) fn is_first(&self, number: u64) -> bool {
        self.history.lock().seen_before.insert(number)
    }

    /// Whether this is the first or second call with this number, on any node. Handlers use this to refuse twice.
    pub(super) fn is_first_or_second(&self, number: u64) -> bool {
        let refusals = &mut self.history.lock().refusals;
        let refusals = refusals.entry(number).or_default();
        *refusals += 1;
        *refusals <= 2
    }

    /// Whether inventories accept complaints now.
    pub(super) fn accepts_complaints(&self) -> bool {
        self.history.lock().inventories.as_ref().is_some_and(|inventories| inventories.accept_complaints)
    }

    /// Counts an attempt of an errand's handler. See [`Errands::attempt`](crate::history::Errands::attempt).
    pub(super) fn attempt_errand(&self, number: u64, invocation: &[u8]) -> (usize, u32) {
        self.history.lock().errands.get_or_insert_default().attempt(number, invocation)
    }

    /// Whether the handler must refuse this firing of an errand. With `from_now_on`, it must refuse all retries, too.
    pub(super) fn refuses_firing(&self, firing: (u64, usize), from_now_on: bool) -> bool {
        let mut history = self.history.lock();
        let refused = &mut history.errands.get_or_insert_default().refused;
        refused.extend(from_now_on.then_some(firing));
        refused.contains(&firing)
    }

    /// Whether the actor of an errand is certainly paused now.
    pub(super) fn is_paused_for(&self, number: u64) -> bool {
        self.history.lock().errands.as_ref().is_some_and(|errands| errands.paused.contains(&number))
    }

    /// Whether the run has lasted so long that nodes may have forgotten the answers for idempotency keys.
    pub(super) fn may_have_forgotten_answers(&self) -> bool {
        self.notes.now() - Instant::ZERO >= self.history.lock().answers_kept
    }

    /// The highest time that the clock of this process has shown when it fired a reminder.
    pub(super) fn fired_unix_ms(&self) -> u64 {
        self.history.lock().fired_unix_ms.get(&self.node).copied().unwrap_or(0)
    }

    /// Records how often a reminder has fired before the firing that begins now.
    pub(super) fn record_firings(&self, reminder: u64, count: u64) {
        self.history.lock().firings.insert(reminder, count);
    }

    /// Whether the run has messages whose arguments no build can decode.
    pub(super) fn has_unreadable_messages(&self) -> bool {
        self.history.lock().has_unreadable_messages
    }

    /// Counts a rare event.
    pub(super) fn reach(&self, mark: BuildMark) {
        self.history.lock().reach(mark);
    }

    /// Records that an actor runs the code of this deployed build now.
    pub(super) fn run_build(&self, build: u64) {
        let now = self.notes.now();
        if let Some(carts) = &mut self.history.lock().carts {
            carts.run(now, build);
        }
    }

    /// Records a violation.
    pub(super) fn report_violation(&self, violation: Violation, detail: String) {
        let at = self.notes.note(&detail);
        self.history.lock().violations.push((at, violation, detail));
    }
}

/// The observer of the actor's node.
pub(super) fn observer(ctx: &Context<'_>) -> Result<Arc<Observer>, ActivationError> {
    ctx.resource::<Observer>().ok_or_else(|| ActivationError::new("this node has no observer"))
}

/// Reports a violation if the handler of the operation `number` starts after its deadline.
pub(super) fn not_past_deadline(number: u64, ctx: &Context<'_>) {
    if ctx.deadline().is_some_and(|deadline| deadline < ctx.now())
        && let Some(observer) = ctx.resource::<Observer>()
    {
        let detail = format!("{} begins {number} after its deadline", ctx.address());
        observer.report_violation(Violation::Deadline, detail);
    }
}
