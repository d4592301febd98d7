//! Clients give errands to couriers during all faults, and operators pause single couriers. A *courier* is a durable
//! actor of the load. An *errand* is a task that tests one promise about retries, reminders or pauses.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_core::Node;
use gritmesh_core::admin::ActorCommand;
use gritmesh_runtime::{ActorAddress, Rng};
use parking_lot::Mutex;

use super::load::CallerNode;
use super::phases::{LAST_CALLS, Phases};
use crate::history::{Errand, ErrandReports, Errands, History};
use crate::workload::{CLERK, COURIERS, Courier, paused_for, sender_of};
use crate::world::NodeIndex;

/// Share of the clients' calls that are followed by an errand.
const USED_SHARE: f64 = 0.05;

/// How long a courier stays paused. In this time, its shard often gets another leader.
const PAUSED_FOR: Duration = Duration::from_secs(3);

/// The number of calls that a paused courier gets.
const VISITS: u32 = 4;

impl Phases<'_> {
    /// Begins an errand with the probability [`USED_SHARE`].
    pub(super) fn give_errand(&mut self) {
        let running: Vec<NodeIndex> = self.sim.running().map(|(node, _)| node).collect();
        let mut rng = self.extras.errands.clone();
        if rng.chance(USED_SHARE)
            && let Some(through) = running.get(rng.below(running.len() as u64) as usize)
        {
            self.at(through.0, |caller| give(caller, &mut rng));
        }
        self.extras.errands = rng;
    }

    /// Resumes all couriers that an operator has tried to pause. A fault may have kept the operator from resuming them.
    pub(super) fn resume_couriers(&mut self) {
        let Some(pauses) = self.history.lock().errands.as_ref().map(|errands| errands.pauses.clone()) else {
            return;
        };
        // The run waits first, because a request to pause a courier may still be in flight.
        self.sim.advance(LAST_CALLS);
        for number in pauses {
            with_errands(self.history, |errands| errands.paused.remove(&number));
            self.insist(&format!("{} cannot be resumed", paused_for(number)), async |node| {
                let resumed = node.administer(&paused_address(number), ActorCommand::Resume).await;
                resumed.map_err(|failure| failure.to_string())
            });
        }
    }

    /// Records the reports of all couriers.
    pub(super) fn read_couriers(&mut self) {
        let Some(pauses) = self.history.lock().errands.as_ref().map(|errands| errands.pauses.clone()) else {
            return;
        };
        let ids =
            (0..COURIERS).map(sender_of).chain([CLERK.to_owned()]).chain(pauses.into_iter().map(paused_for));
        let mut all = ErrandReports::default();
        for id in ids {
            let report = self.insist(&format!("courier {id} does not report"), async |node| {
                node.actor::<Courier>(&id).report().await.map_err(|error| error.to_string())
            });
            let Some(report) = report else { return };
            all.add(report);
        }
        with_errands(self.history, |errands| errands.reports = Some(all));
    }
}

/// Gives a new errand to its courier.
fn give(caller: &CallerNode<'_>, rng: &mut Rng) {
    let errand = Errand::ALL[rng.below(Errand::ALL.len() as u64) as usize];
    // If clocks jump, a reminder may not be due within the run, and a dead letter may expire.
    if caller.history.lock().clocks_jump && matches!(errand, Errand::Chime | Errand::Beat | Errand::Fail) {
        return;
    }
    let number = with_errands(caller.history, |errands| {
        errands.count += 1;
        errands.pauses.extend((errand == Errand::Wait).then_some(errands.count));
        errands.count
    });
    caller.notes.note(&format!("errand {number} is {errand:?}"));
    let (node, history) = (Arc::clone(caller.node), Arc::clone(caller.history));
    let (clock, spawn) = (Arc::clone(&caller.environment.clock), Arc::clone(&caller.environment.spawn));
    caller.environment.spawn.spawn(Box::pin(async move {
        if errand != Errand::Wait {
            return begin(&node, &history, number, errand).await;
        }
        let pause = ActorCommand::Pause { reason: "an errand must wait".to_owned() };
        if node.administer(&paused_address(number), pause).await.is_err() {
            return;
        }
        with_errands(&history, |errands| errands.paused.insert(number));
        begin(&node, &history, number, errand).await;
        for _ in 0..VISITS {
            drop(node.actor::<Courier>(&paused_for(number)).visit(number).await);
            spawn.sleep_until(clock.now() + PAUSED_FOR / VISITS).await;
        }
        with_errands(&history, |errands| errands.paused.remove(&number));
        drop(node.administer(&paused_address(number), ActorCommand::Resume).await);
    }));
}

async fn begin(node: &Arc<Node>, history: &Mutex<History>, number: u64, errand: Errand) {
    if node.actor::<Courier>(&sender_of(number)).begin(number, errand).await.is_ok() {
        with_errands(history, |errands| errands.acknowledged.insert(number));
    }
}

fn with_errands<T>(history: &Mutex<History>, change: impl FnOnce(&mut Errands) -> T) -> T {
    change(history.lock().errands.as_mut().expect("only runs with errands have couriers"))
}

fn paused_address(number: u64) -> ActorAddress {
    ActorAddress::new("courier", &paused_for(number)).expect("the load's addresses are valid")
}
