//! The actors in the memory of one process. They have real histories, and do not wait for their commits.

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_actor::{DedupResult, Draft, OnCommit, Persistence};
use gritmesh_runtime::{Failure, FailureCode, ShardId};
use gritmesh_shard::Histories;
use gritmesh_testkit::{Checked, MemoryDisk, require};
use parking_lot::Mutex;

use super::conditions::ACTORS;
use super::host::ModelHost;
use super::model::{ActorData, Step, Tag};
use super::scene::{Call, Cause, Local, ProcessId, Scene, WorldEvent};
use super::{disk_checks, draft};

/// The results that callbacks have received, each with the number of its turn.
type Results = Arc<Mutex<Vec<(u64, Result<(), Failure>)>>>;

pub(super) struct Actors {
    process: ProcessId,
    disk: MemoryDisk,
    pub(super) host: Arc<ModelHost>,
    activations: BTreeMap<usize, Activation>,
    /// The turns whose callbacks have not been called.
    turns: BTreeMap<u64, Turn>,
    results: Results,
    /// The last number of an activation or a turn.
    last_number: u64,
    /// For each actor, the number of the newest step that this process has acknowledged.
    acknowledged: [usize; ACTORS],
}

struct Activation {
    number: u64,
    history: Box<dyn Persistence>,
    data: ActorData,
    /// Whether the leadership under which it was loaded has ended.
    is_stale: bool,
}

struct Turn {
    call: Call,
    activation: u64,
    /// The step that the turn has made, or the step that it has read.
    step: Option<Tag>,
    /// For a read, the number of steps that were committed before it began.
    committed_before: Option<usize>,
}

impl Actors {
    pub(super) fn new(process: ProcessId, disk: MemoryDisk, scene: &Scene) -> Self {
        Self {
            process,
            disk,
            host: Arc::new(ModelHost { table: scene.conditions.table.clone(), state: Mutex::default() }),
            activations: BTreeMap::new(),
            turns: BTreeMap::new(),
            results: Results::default(),
            last_number: 0,
            acknowledged: [0; ACTORS],
        }
    }

    pub(super) fn is_loaded(&self, actor: usize) -> bool {
        self.activations.contains_key(&actor)
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.turns.is_empty()
    }

    /// Runs a call. Loads its actor if necessary.
    pub(super) fn run(&mut self, call: Call, scene: &mut Scene) -> Checked {
        let actor = call.actor;
        self.host.state.lock().now = scene.now();
        let mut activation = match self.activations.remove(&actor) {
            Some(activation) => activation,
            None => self.load(actor, scene)?,
        };
        // A node opens a second history, for example, to store a dead letter. Its step loses against steps in flight.
        let has_rival = self.has_steps_in_flight(actor) && !activation.is_stale && scene.rng.chance(0.1);
        // Against the step of another rival it could win, and the activation would not notice. On a node that is
        // harmless, because a dead letter changes no state. Here a rival makes any step.
        let is_own = |turn: &Turn| turn.activation == activation.number && turn.committed_before.is_none();
        match has_rival && self.turns.values().any(is_own) && matches!(call.cause, Cause::Write) {
            true => self.open(actor, scene).map(|mut rival| self.turn(&mut rival, call, scene))?,
            false => self.turn(&mut activation, call, scene),
        }
        let damage = self.host.state.lock().damage.take().filter(|_| !activation.is_stale);
        self.activations.insert(actor, activation);
        damage.map_or(Ok(()), |damage| Err(format!("actor {actor} finds damage: {damage}")))?;
        self.take_results(scene).map(drop)
    }

    fn has_steps_in_flight(&self, actor: usize) -> bool {
        self.turns.values().any(|turn| turn.call.actor == actor && turn.committed_before.is_none())
    }

    fn load(&mut self, actor: usize, scene: &Scene) -> Checked<Activation> {
        require(!self.has_steps_in_flight(actor), || format!("actor {actor} is loaded during its steps"))?;
        let activation = self.open(actor, scene)?;
        let known = match scene.holds_lease(self.process.node, scene.conditions.shard_of(actor)) {
            true => scene.model.committed(actor).number,
            false => self.acknowledged[actor],
        };
        let loaded = activation.data.number;
        require(loaded >= known, || format!("actor {actor} is loaded with {loaded} of {known} steps"))?;
        Ok(activation)
    }

    fn open(&mut self, actor: usize, scene: &Scene) -> Checked<Activation> {
        let (disk, limits) = (Arc::new(self.disk.clone()), scene.conditions.limits.shard.history);
        let histories = Histories::new(disk, Arc::<ModelHost>::clone(&self.host), limits);
        let history = histories.open(&scene.conditions.addresses[actor]);
        let history = history.map_err(|failure| format!("actor {actor} cannot be loaded: {failure}"))?;
        let data = disk_checks::stored(&self.disk, actor, scene)?.clone();
        require(history.load() == data.state, || format!("actor {actor} is loaded with a wrong state"))?;
        self.last_number += 1;
        Ok(Activation { number: self.last_number, history, data, is_stale: false })
    }

    fn turn(&mut self, activation: &mut Activation, call: Call, scene: &mut Scene) {
        let Activation { number, history, data, is_stale } = activation;
        let verdict = match call.cause {
            // A handler may still be running, and make a step. Nothing else runs after the end of a leadership.
            Cause::Write => DedupResult::Run,
            _ if *is_stale => {
                return scene.answer(call, Err(Failure::new(FailureCode::NotDelivered, "stale")));
            }
            Cause::Read => DedupResult::Duplicate,
            _ => history.deduplicate(&call.origin),
        };
        let (actor, previous, mut next) = (call.actor, data.newest, data.clone());
        let draft = match verdict {
            DedupResult::Run => Some(draft::draw(&call, &mut next, scene)),
            DedupResult::Duplicate | DedupResult::CachedReply(_) => None,
            DedupResult::OutOfOrder => {
                return scene.answer(call, Err(Failure::new(FailureCode::OutOfOrder, "early")));
            }
        };
        let committed_before = draft.is_none().then(|| scene.model.committed(actor).number);
        let volatile = draft.iter().flat_map(|draft: &Draft| &draft.sends).filter(|it| !it.durable).count();
        history.commit(draft, self.callback());
        // After a refused step, a history proposes no more.
        let mut step = previous.filter(|_| committed_before.is_some());
        if let Some(id) = self.host.state.lock().proposed.take() {
            (step, *data) = (next.newest, next.clone());
            scene.model.add(Step { actor, id, previous, data: next, volatile, is_refused: false });
        }
        self.turns.insert(self.last_number, Turn { call, activation: *number, step, committed_before });
    }

    fn callback(&mut self) -> OnCommit {
        self.last_number += 1;
        let (number, results) = (self.last_number, Arc::clone(&self.results));
        Box::new(move |result| results.lock().push((number, result)))
    }

    /// Ends the turns whose callbacks were called. Returns the steps that were acknowledged.
    pub(super) fn take_results(&mut self, scene: &mut Scene) -> Checked<Vec<Tag>> {
        let (results, mut acknowledged) = (std::mem::take(&mut *self.results.lock()), Vec::new());
        for (number, result) in results {
            let turn = self.turns.remove(&number).expect("a callback can be called only once");
            let Turn { call, activation, step, committed_before } = turn;
            let steps = scene.model.after(step).number;
            match (&result, step, committed_before) {
                (Ok(()), _, Some(before)) => {
                    step.into_iter().try_for_each(|tag| scene.model.require_committed(tag, "a read"))?;
                    require(steps >= before, || format!("a read sees {steps} of {before} steps"))?;
                }
                (Ok(()), Some(tag), None) => {
                    scene.model.handle_committed(tag)?;
                    self.acknowledged[call.actor] = steps;
                    acknowledged.push(tag);
                }
                (Err(failure), Some(tag), None) if failure.code != FailureCode::Unknown => {
                    scene.model.handle_refused(tag)?;
                }
                _ => {}
            }
            if result.is_err() || scene.rng.chance(0.05) {
                scene.schedule(5, WorldEvent::Local(self.process, Local::Leave(vec![activation], None)));
            }
            scene.answer(call, result);
        }
        Ok(acknowledged)
    }

    /// Begins to evict the actors of a shard. They may make further steps until they have left.
    pub(super) fn evict(&mut self, shard: ShardId, leads: bool, scene: &mut Scene) {
        let mut numbers = Vec::new();
        for actor in scene.conditions.actors_of(shard) {
            if let Some(activation) = self.activations.get_mut(&actor) {
                activation.is_stale |= !leads;
                numbers.push(activation.number);
            }
        }
        let usual_ms = if scene.is_calm || scene.rng.chance(0.8) { 10 } else { 1_000 };
        scene.schedule(usual_ms, WorldEvent::Local(self.process, Local::Leave(numbers, Some(shard))));
    }

    pub(super) fn remove(&mut self, numbers: &[u64]) {
        self.activations.retain(|_, activation| !numbers.contains(&activation.number));
    }

    /// Checks the start of serving a shard. The engine then reads the messages and reminders from the disk.
    pub(super) fn check_served(&self, shard: ShardId, scene: &Scene) -> Checked {
        scene.conditions.actors_of(shard).try_for_each(|actor| {
            require(!self.is_loaded(actor), || format!("shard {shard} is served beside an old activation"))?;
            let stored = disk_checks::stored(&self.disk, actor, scene)?;
            let has_pack = |tag: Tag| disk_checks::has_pack(&self.disk, &scene.model.steps[tag], scene);
            require(stored.newest.is_none_or(has_pack), || {
                format!("actor {actor} is served without its pack")
            })?;
            require(stored.number >= self.acknowledged[actor], || {
                format!("shard {shard} is served before the steps of actor {actor} are on the disk")
            })
        })
    }
}
