//! A step that builds on a refused step stays out of the log, whatever else waits in the queue. The replicas would
//! report it as a conflict between two activations.

use gritmesh_runtime::{Failure, FailureCode, Rng, ShardId};
use gritmesh_shard::Command;
use gritmesh_sharding::ProposeError;
use gritmesh_testkit::{Checked, pick, require};

use super::{Request, Stage, TERM, key_of, number_of, step_of};
use crate::engine::effect::Effects;
use crate::options::Sabotage;
use crate::shard::commits::{Commit, Commits, Proposing};

const PROPOSING: Proposing = Proposing { entry_bytes: 100_000, sabotage: Sabotage::None };
/// The number of all commands that are not steps of the first actor.
const OTHER: u64 = 100;

/// Where step 2 of the first actor is refused.
#[derive(Clone, Copy, Debug)]
enum Refusal {
    InQueue,
    ByLog,
    OnArrival,
    /// On its arrival, while step 1 is in the queue.
    BehindQueued,
    /// On its arrival, while step 1 is in the log.
    BehindProposed,
}

pub(super) fn play(rng: &mut Rng) -> Checked {
    [Refusal::InQueue, Refusal::ByLog, Refusal::OnArrival, Refusal::BehindQueued, Refusal::BehindProposed]
        .into_iter()
        .try_for_each(|refusal| play_refused_parent(refusal, rng))
}

/// Step 2 is refused, and then step 3 finds room.
fn play_refused_parent(refusal: Refusal, rng: &mut Rng) -> Checked {
    let (mut commits, mut out, mut logged) = (Commits::new(ShardId(0), 0, 1), Effects::new(), Vec::new());
    let after = |parent| Request { parent: Some(parent), ..Request::new(Stage::Queued) };
    let step = |number: u64| Commit::of(step_of(0, number, &after(number - 1)), None);
    let mut expected = Vec::new();
    match refusal {
        Refusal::InQueue => {
            commits.queue(step(2), None);
            commits.refuse_queued(&mut out);
        }
        Refusal::ByLog => {
            commits.queue(step(2), None);
            commits.propose(PROPOSING, |_| Err(ProposeError::Full), &mut out);
        }
        Refusal::OnArrival | Refusal::BehindQueued | Refusal::BehindProposed => {
            expected.extend(queue_others(&mut commits, rng));
            if !matches!(refusal, Refusal::OnArrival) {
                commits.queue(step(1), None);
                expected.push(1);
            }
            if matches!(refusal, Refusal::BehindProposed) {
                logged = propose(&mut commits, 1);
            }
            expected.extend(queue_others(&mut commits, rng));
            commits.refuse_at_once(step(2), Failure::new(FailureCode::DiskFull, "no room"), &mut out);
        }
    }
    expected.extend(queue_others(&mut commits, rng));
    commits.queue(step(3), None);
    logged.extend(propose(&mut commits, 2));
    require(logged == expected, || format!("{refusal:?}: the log has {logged:?} instead of {expected:?}"))
}

/// Queues some reads, steps of other actors and commands that are no steps. Returns the numbers of the commands.
fn queue_others(commits: &mut Commits, rng: &mut Rng) -> Vec<u64> {
    let mut commands = 0;
    for _ in 0..rng.below(3) {
        let command = match rng.below(3) {
            0 => {
                commits.observe(Box::new(drop));
                continue;
            }
            1 => Command::Acknowledged { sender: key_of(0), receiver: key_of(0), up_to: OTHER },
            _ => step_of(pick(rng, &[1, 2]), OTHER, &Request::new(Stage::Queued)),
        };
        commits.queue(Commit::of(command, None), None);
        commands += 1;
    }
    vec![OTHER; commands]
}

/// Lets the log accept an entry with this index. Returns the numbers of its commands.
fn propose(commits: &mut Commits, index: u64) -> Vec<u64> {
    let mut numbers = Vec::new();
    let log = |commands: &[Command]| {
        numbers.extend(commands.iter().map(number_of));
        Ok((index, TERM))
    };
    commits.propose(PROPOSING, log, &mut Effects::new());
    numbers
}
