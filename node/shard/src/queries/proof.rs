//! Verifies an actor's history: checks every pack from the head back to the first step, or back to the oldest
//! step that was not cut.

use gritmesh_runtime::{ActorAddress, Reads};
use gritmesh_store::{ObjectId, SortedMap, Value};

use crate::disk_tables;
use crate::error::ShardStateError;
use crate::keys::{self, ActorKey};
use crate::objects::{StepObjects, check_pack};
use crate::rows::HeadRow;
use crate::state::read_head;

/// The result of a verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryProof {
    /// The newest step of the history, at which the verification begins.
    pub head: HeadRow,
    /// The number of checked steps, counted from the newest.
    pub steps: u64,
    /// The id of the oldest step that was checked.
    pub oldest: ObjectId,
    /// The total size of the checked packs in bytes.
    pub bytes: u64,
    /// Whether the whole history was checked, apart from the steps that were cut.
    pub is_whole: bool,
}

/// Checks the history of an actor, either back to its first step or for a limited number of steps. Every object must
/// match its id and have its canonical encoding. Step numbers must have no gap, epochs must never decrease, and
/// every step must belong to this actor. All objects that the newest step refers to must exist. If steps were cut, the
/// objects of the oldest kept step must exist too, and that step must match the [`Horizon`](crate::Horizon).
///
/// # Errors
/// The first inconsistency: a damaged object as [`ShardStateError::Damaged`], intact objects that do not fit
/// together as [`ShardStateError::Broken`]. [`ShardStateError::NotFound`] if the actor has no step.
pub fn verify_actor(
    reads: &dyn Reads,
    address: &ActorAddress,
    limit: u64,
) -> Result<HistoryProof, ShardStateError> {
    let actor = ActorKey::of(address);
    let head = read_head(&actor, reads)?.ok_or(ShardStateError::NotFound)?;
    check_references(&StepObjects::of_head(reads, &actor, &head)?)?;
    let proof = HistoryProof { head, steps: 0, oldest: head.id, bytes: 0, is_whole: false };
    let next = Some((head.id, head.number, head.epoch));
    let mut verification = Verification { address, actor, proof, next };
    for _ in 0..limit {
        let Some(next) = verification.next else { break };
        verification.step(reads, next)?;
    }
    Ok(verification.proof)
}

/// A walk from the newest step of a history to its oldest.
struct Verification<'a> {
    address: &'a ActorAddress,
    actor: ActorKey,
    proof: HistoryProof,
    /// The next step to check, its expected number, and the highest epoch that it may have.
    next: Option<(ObjectId, u64, u64)>,
}

impl Verification<'_> {
    fn step(
        &mut self,
        reads: &dyn Reads,
        (next, number, epoch): (ObjectId, u64, u64),
    ) -> Result<(), ShardStateError> {
        let token = self.actor.token();
        let row = reads.get(disk_tables::OBJECT, &keys::object(token, &next))?;
        let damaged = |missing| ShardStateError::Damaged { token, id: next, missing };
        let row = row.ok_or_else(|| damaged(true))?;
        let (id, pack, _) = check_pack(token, &row).map_err(|_| damaged(false))?;
        if id != next {
            return Err(damaged(false));
        }
        let step = pack.step().expect("the pack was checked");
        let broken = |what| Err(ShardStateError::Broken { id: next, what });
        if step.actor_key() != self.address.as_key() {
            return broken("it is a step of another actor");
        }
        if step.number() != number {
            return broken("its number is not one less than that of the next step");
        }
        if step.epoch() > epoch {
            return broken("its epoch is higher than that of the next step");
        }
        let horizon = self.proof.head.horizon.filter(|horizon| horizon.number == number);
        if horizon.is_some_and(|horizon| horizon.oldest != id || step.previous() != Some(horizon.previous)) {
            return broken("it does not fit the record of the steps that were cut");
        }
        if horizon.is_some() {
            check_references(&StepObjects::read(reads, &self.actor, &id)?)?;
        }
        self.proof = HistoryProof {
            steps: self.proof.steps + 1,
            oldest: id,
            bytes: self.proof.bytes + row.len() as u64,
            is_whole: horizon.is_some() || step.previous().is_none(),
            ..self.proof
        };
        // Only the first step has no predecessor, so the number stays above zero.
        let previous = step.previous().filter(|_| horizon.is_none());
        self.next = previous.map(|previous| (previous, number - 1, step.epoch()));
        Ok(())
    }
}

/// Checks that all objects that a step refers to exist: its core, collections and mailboxes.
fn check_references(objects: &StepObjects<'_>) -> Result<(), ShardStateError> {
    let explain = |error| objects.explain(error);
    let step = objects.step();
    let core = SortedMap::tree(objects, Some(step.core()));
    core.verify().map_err(explain)?;
    for entry in core.iter() {
        let (name, value) = entry.map_err(explain)?;
        match value {
            Value::Tree(root) => check_tree(objects, root)?,
            Value::Blob(_) => drop(core.get_bytes(&name).map_err(explain)?),
            Value::Bytes(_) | Value::Message { .. } => {}
        }
    }
    for mailbox in [step.inbox(), step.outbox()] {
        SortedMap::mailbox(objects, mailbox).verify().map_err(explain)?;
    }
    Ok(())
}

fn check_tree(objects: &StepObjects<'_>, root: ObjectId) -> Result<(), ShardStateError> {
    let tree = SortedMap::tree(objects, Some(root));
    tree.verify().map_err(|error| objects.explain(error))?;
    for entry in tree.iter() {
        let (key, value) = entry.map_err(|error| objects.explain(error))?;
        if let Value::Blob(_) = value {
            tree.get_bytes(&key).map_err(|error| objects.explain(error))?;
        }
    }
    Ok(())
}
