//! An actor's history as a chain of steps, from the newest back to the first.

use crate::error::{GritError, ObjectError, ReadError};
use crate::id::{ObjectId, ObjectKind};
use crate::objects::{Objects, read_checked};
use crate::step::Step;

/// Maximum number of steps in one verification. At a microsecond for each step, so many steps take ten seconds.
pub const CHAIN_STEPS_MAX: u64 = 10_000_000;

/// Iterates over the steps from `head` back, newest first. Each step is read on demand and checked against its
/// successor. The iterator ends after an error.
pub fn walk(objects: &dyn Objects, head: ObjectId) -> Walk<'_> {
    Walk { objects, next: Some(head), after: None }
}

/// Steps of a chain, newest first.
pub struct Walk<'a> {
    objects: &'a dyn Objects,
    next: Option<ObjectId>,
    /// The step that was returned last. In the history, it directly follows the step `next`.
    after: Option<Step>,
}

impl Walk<'_> {
    fn step(&mut self, id: ObjectId) -> Result<Step, ChainError> {
        let fault = |fault| ChainError { id, after: self.after.as_ref().map(|step| step.number), fault };
        let bytes = read_checked(self.objects, ObjectKind::Step, &id);
        let bytes = bytes.map_err(|error| fault(ChainFault::from(error)))?;
        let step = Step::decode(&bytes).map_err(|error| fault(ChainFault::Object(error)))?;
        let Some(after) = &self.after else { return Ok(step) };
        if step.number.checked_add(1) != Some(after.number) {
            return Err(fault(ChainFault::Number {
                expected: after.number.saturating_sub(1),
                found: step.number,
            }));
        }
        if step.actor != after.actor {
            return Err(fault(ChainFault::Actor));
        }
        if step.epoch > after.epoch {
            return Err(fault(ChainFault::Epoch { found: step.epoch, after: after.epoch }));
        }
        Ok(step)
    }
}

impl Iterator for Walk<'_> {
    type Item = Result<(ObjectId, Step), ChainError>;

    fn next(&mut self) -> Option<Self::Item> {
        let id = self.next.take()?;
        let step = match self.step(id) {
            Ok(step) => step,
            Err(error) => return Some(Err(error)),
        };
        // Numbers decrease by one with each step and the first step has no predecessor, so the iterator ends.
        self.next = step.previous;
        self.after = Some(step.clone());
        Some(Ok((id, step)))
    }
}

impl std::fmt::Debug for Walk<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Walk").field("next", &self.next).finish_non_exhaustive()
    }
}

/// The position and cause of an inconsistent chain.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the chain breaks at step {id}{}: {fault}", .after.map(|after| format!(", before step number {after}")).unwrap_or_default())]
pub struct ChainError {
    /// The step that is wrong.
    pub id: ObjectId,
    /// The number of the step's successor; `None` if the walk started at this step.
    pub after: Option<u64>,
    /// What is wrong with the step.
    #[source]
    pub fault: ChainFault,
}

/// An inconsistency of a step in a chain.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainFault {
    /// The step cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The object is not a step, or its hash is wrong.
    #[error(transparent)]
    Object(ObjectError),
    /// The step's number is not one less than its successor's number.
    #[error("its number is {found}, not {expected}")]
    Number {
        /// One less than the successor's number.
        expected: u64,
        /// The number in the step.
        found: u64,
    },
    /// The step belongs to another actor than its successor.
    #[error("it is a step of another actor")]
    Actor,
    /// The step's epoch is higher than its successor's epoch.
    #[error("its epoch {found} is above the later epoch {after}")]
    Epoch {
        /// The epoch in the step.
        found: u64,
        /// The epoch of its successor.
        after: u64,
    },
}

impl From<GritError> for ChainFault {
    fn from(error: GritError) -> Self {
        match error {
            GritError::Read(error) => Self::Read(error),
            GritError::Object { error, .. } | GritError::Argument(error) => Self::Object(error),
        }
    }
}

impl ChainFault {
    /// The stable code of this fault.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Read(ReadError::Missing(_)) => "object_missing",
            Self::Read(ReadError::Unavailable { .. }) => "object_unavailable",
            Self::Object(error) => error.as_str(),
            Self::Number { .. } => "chain_number",
            Self::Actor => "chain_actor",
            Self::Epoch { .. } => "chain_epoch",
        }
    }
}
