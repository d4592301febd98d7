//! The end of a run: every actor is called through every node, all work in flight completes, and the final
//! state is recorded.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{Call, Handler, Message};
use gritmesh_core::Node;
use gritmesh_runtime::FailureCode;
use gritmesh_shard::BackoffLimits;

use super::disks;
use super::load::{self, CallerNode, Kind};
use super::phases::Phases;
use crate::cluster::Sim;
use crate::cluster::describe::causes;
use crate::history::{Action, ActorFinalState, AlarmState, FinalState, NotebookState, Operation, VaultState};
use crate::workload::{
    Alarm, AlarmStatement, Entry, FaultyActor, Ran, Register, Shelf, Statement, Tally, Vault,
};
use crate::world::NodeIndex;

/// Timeout of each call when no fault is active.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);

/// Time limit for messages to arrive and replicas to catch up. A message may still wait for the longest backoff, if its
/// receiver kept failing during the faults. The additional seconds cover the backoff's jitter and the delivery.
pub(super) const QUIESCE_LIMIT: Duration =
    BackoffLimits::PRODUCTION.max.saturating_add(Duration::from_secs(15));

/// Maximum number of calls to an actor if bits have flipped. A call that reads a damaged object fails, and the object
/// is then repaired. Four objects may be damaged: the step, its state, its inbox and its outbox. So the fifth call must
/// succeed.
const REPAIRS_MAX: u32 = 5;

/// Maximum number of calls to an alarm whose small mailbox is full of firings.
const FULL_MAILBOX_ATTEMPTS_MAX: u32 = 5;

/// Time between two attempts of a request that must succeed.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Interval between comparisons of the disks.
const QUIESCE_POLL: Duration = Duration::from_millis(250);

impl Phases<'_> {
    /// Checks that every durable actor answers through every node.
    pub(super) fn durable_actors_answer(&mut self) {
        for through in 0..self.sim.len() {
            self.all_answer(through, load::members().map(|member| (member, None)).collect());
        }
    }

    /// Calls actors concurrently and waits until all have answered. Retries a call after two kinds of expected failure.
    /// If bits have flipped, a call fails when it is the first to read a damaged object, and the object is then
    /// repaired. If limits are small, only a few calls can wait for a hibernating shard, and the others fail.
    fn all_answer(&mut self, through: u16, mut asked: Vec<((Kind, String), Option<Action>)>) {
        let may_fail = {
            let history = self.history.lock();
            let codes = [
                (history.bits_flip, FailureCode::ActivationFailed),
                (history.limits_are_small, FailureCode::Overloaded),
            ];
            codes.into_iter().filter(|(may, _)| *may).map(|(_, code)| code).collect::<Vec<_>>()
        };
        for left in (0..REPAIRS_MAX).rev() {
            let numbers = self.at(through, |caller| {
                let ask = |((kind, id), action): &((Kind, String), Option<Action>)| {
                    load::answer_now(caller, (*kind, id), action.clone(), LIVENESS_TIMEOUT)
                };
                asked.iter().map(ask).collect::<Vec<u64>>()
            });
            let Some(calls) = numbers else { return };
            let history = self.history.clone();
            let ended = |number: &u64| !history.lock().calls[*number as usize].ends.is_empty();
            self.sim.run_until(2 * LIVENESS_TIMEOUT, |_| calls.iter().all(ended));
            let mut again = Vec::new();
            for (number, asked) in calls.into_iter().zip(asked) {
                let mut history = history.lock();
                let call = &history.calls[number as usize];
                match call.ends.first().map(|end| end.outcome) {
                    Some(Ok(_)) => {}
                    Some(Err(code)) if left > 0 && may_fail.contains(&code) => again.push(asked),
                    outcome => {
                        let wrong = format!("{} through n{through}: {outcome:?}", call.actor);
                        history.not_served.push((self.sim.now(), wrong));
                    }
                }
            }
            if again.is_empty() {
                return;
            }
            asked = again;
            self.sim.advance(QUIESCE_POLL);
        }
    }

    /// Cancels recurring reminders.
    pub(super) fn cancel_reminders(&mut self) {
        // Firings can fill a small mailbox. Then the call is rightly refused, and is repeated.
        let attempts = if self.history.lock().limits_are_small { FULL_MAILBOX_ATTEMPTS_MAX } else { 1 };
        for (_, id) in load::members().filter(|(kind, _)| *kind == Kind::Alarm) {
            let Some(alarm) = self.sim.node(0).map(|node| node.actor::<Alarm>(&id)) else { return };
            let wrong = format!("{id} does not cancel its reminders");
            for left in (0..attempts).rev() {
                let rest = async {
                    match alarm.rest().deadline(LIVENESS_TIMEOUT).await {
                        Err(error) if left > 0 && error.code() == FailureCode::Overloaded => Ok(false),
                        ended => ended.map(|()| true).map_err(|error| error.to_string()),
                    }
                };
                if self.must(&wrong, rest) != Some(false) {
                    break;
                }
                self.sim.advance(QUIESCE_POLL);
            }
        }
    }

    /// Cancels recurring reminders, waits until no work is in flight, and records the final state.
    pub(super) fn quiesce(&mut self, fault_free_for: Duration) {
        if self.sim.node(0).is_none() {
            return;
        }
        self.cancel_reminders();
        self.drop_letters();
        self.skip_unreadable();
        let until = self.sim.now() + QUIESCE_LIMIT;
        let bits_flip = self.history.lock().bits_flip;
        // If bits flip, a former member of a shard may keep its rows. A node keeps a damaged replica until a leader
        // contacts it, and no leader contacts a former member.
        let left_behind = |sim: &Sim| if bits_flip { None } else { disks::left_behind(sim) };
        let mut replicas = disks::rows(self.sim);
        while let Some(pending) = disks::pending_work(&replicas).or_else(|| left_behind(self.sim)) {
            if self.sim.now() >= until {
                let wrong = format!(
                    "the cluster is not idle {QUIESCE_LIMIT:?} after the last call: {pending}:{}",
                    causes(self.sim)
                );
                self.history.lock().not_served.push((self.sim.now(), wrong));
                break;
            }
            self.sim.advance(QUIESCE_POLL);
            self.check_views();
            replicas = disks::rows(self.sim);
        }
        if !bits_flip {
            disks::add_histories(self.sim, &mut replicas);
        }
        for given_up in disks::given_up(&replicas) {
            self.history.lock().not_served.push((self.sim.now(), given_up));
        }
        let readings = load::members().flat_map(|(kind, id)| {
            kind.readings().into_iter().map(move |action| ((kind, id.clone()), Some(action)))
        });
        self.all_answer(0, readings.collect());
        let actors = self.statements();
        let mut final_state =
            FinalState { at: self.sim.now(), fault_free_for, actors, replicas, ..FinalState::default() };
        disks::prove(self.sim, bits_flip, &mut final_state);
        self.history.lock().final_state = Some(final_state);
    }

    /// Drops half of the dead letters of the notebooks, as an operator does. The others stay.
    fn drop_letters(&mut self) {
        {
            let history = self.history.lock();
            let leaves_letters = |it: &Operation| matches!(it.action, Action::Forward { .. });
            if history.bits_flip || !history.operations.iter().any(leaves_letters) {
                return;
            }
        }
        for (kind, id) in load::members().filter(|(kind, _)| *kind == Kind::Notebook) {
            let Some(node) = self.sim.node(0).cloned() else { return };
            let address = kind.address(&id);
            let dropped = self.must(
                &format!("the dead letters of {id} cannot be dropped"),
                load::drop_letters(&node, &address),
            );
            self.history.lock().dropped.extend(dropped.into_iter().flatten());
        }
    }

    /// Asks the durable actors of the load to report their final state.
    fn statements(&mut self) -> BTreeMap<String, ActorFinalState> {
        let mut left = BTreeMap::new();
        for (at, (kind, id)) in load::members().enumerate() {
            let through = at as u16 % self.sim.len();
            let Some(node) = self.sim.node(through).cloned() else { continue };
            let statement = async {
                match kind {
                    Kind::Vault => {
                        let said = node.actor::<Vault>(&id).statement().deadline(LIVENESS_TIMEOUT).await;
                        said.map(ActorFinalState::from).map_err(|error| error.to_string())
                    }
                    Kind::Alarm => {
                        let said = node.actor::<Alarm>(&id).statement().deadline(LIVENESS_TIMEOUT).await;
                        said.map(ActorFinalState::from).map_err(|error| error.to_string())
                    }
                    Kind::Register => what_ran(node.actor::<Register>(&id).ran()).await,
                    Kind::Twin => what_ran(load::twin(&node, &id).ran()).await,
                    Kind::Shelf => what_ran(node.actor::<Shelf>(&id).ran()).await,
                    Kind::Tally => what_ran(node.actor::<Tally>(&id).ran()).await,
                    Kind::Faulty => what_ran(node.actor::<FaultyActor>(&id).ran()).await,
                    Kind::Ledger => {
                        let ran = load::ask_in_bytes(&node, &kind.address(&id), "ran", &()).await;
                        ran.map(|ran| ActorFinalState { ran, ..ActorFinalState::default() })
                    }
                    Kind::Notebook => {
                        let said: Result<(Ran, NotebookState), String> =
                            load::ask_in_bytes(&node, &kind.address(&id), "statement", &()).await;
                        said.map(|(ran, notebook)| {
                            let notebook = Some(notebook);
                            ActorFinalState { ran, notebook, ..ActorFinalState::default() }
                        })
                    }
                }
            };
            if let Some(said) =
                self.must(&format!("{id} does not report its state through n{through}"), statement)
            {
                left.insert(id, said);
            }
        }
        left
    }

    /// Waits for an operation that must succeed because no fault is active.
    fn must<T>(&mut self, wrong: &str, future: impl Future<Output = Result<T, String>>) -> Option<T> {
        let error = match self.sim.block_on(future) {
            Ok(Ok(done)) => return Some(done),
            Ok(Err(error)) => error,
            Err(error) => error.to_string(),
        };
        self.history.lock().not_served.push((self.sim.now(), format!("{wrong}: {error}")));
        None
    }

    /// Makes a request that must succeed, because no fault is active. Retries the request, because each of the first
    /// attempts may fail and repair a damaged object.
    pub(super) fn insist<T>(
        &mut self,
        wrong: &str,
        request: impl AsyncFn(&Arc<Node>) -> Result<T, String>,
    ) -> Option<T> {
        let mut why = String::from("n0 does not run");
        for _ in 0..REPAIRS_MAX {
            // The node may be down: a write that failed at the very end of the faults can still make it restart.
            if let Some(node) = self.sim.node(0).cloned() {
                match self.sim.block_on(request(&node)) {
                    Ok(Ok(answer)) => return Some(answer),
                    Ok(Err(error)) => why = error,
                    Err(error) => why = error.to_string(),
                }
            }
            self.sim.advance(RETRY_AFTER);
        }
        self.history.lock().not_served.push((self.sim.now(), format!("{wrong}: {why}")));
        None
    }

    /// Performs an action as a client of a node, if the node runs.
    pub(super) fn at<T>(&self, through: u16, what: impl FnOnce(&CallerNode<'_>) -> T) -> Option<T> {
        let node = self.sim.node(through)?;
        let through = NodeIndex(through);
        let environment = self.sim.world().environment(through);
        let notes = self.sim.world().notes(through);
        let (history, is_hot) = (self.history, self.sim.now() < self.hot_until);
        Some(what(&CallerNode { history, through, node, environment: &environment, notes: &notes, is_hot }))
    }
}

/// Gets the final report of an actor whose report only says how often it ran each operation.
async fn what_ran<A: Handler<M>, M: Message<Reply = Ran>>(
    call: Call<'_, A, M>,
) -> Result<ActorFinalState, String> {
    let said = call.deadline(LIVENESS_TIMEOUT).await;
    said.map(|ran| ActorFinalState { ran, ..ActorFinalState::default() }).map_err(|error| error.to_string())
}

impl From<Statement> for ActorFinalState {
    fn from(statement: Statement) -> Self {
        let of = |wanted: Entry| {
            let entries = statement.entries.iter().filter(|((entry, _), _)| *entry == wanted);
            entries.map(|((_, number), times)| (*number, *times)).collect()
        };
        let (credited, drawn, drawn_rest) = (of(Entry::Credited), of(Entry::Drawn), of(Entry::DrawnRest));
        let vault = VaultState { balance: statement.balance, credited, drawn, drawn_rest };
        Self { ran: of(Entry::Own), vault: Some(vault), ..Self::default() }
    }
}

impl From<AlarmStatement> for ActorFinalState {
    fn from(statement: AlarmStatement) -> Self {
        let AlarmStatement { now_unix_ms, rings, pending, ran } = statement;
        Self { ran, alarm: Some(AlarmState { now_unix_ms, rings, pending }), ..Self::default() }
    }
}
