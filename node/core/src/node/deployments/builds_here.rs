//! The deployed builds on this node: the node's copy of the build table, and the bundles that it has loaded.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use gritmesh_actor::{ActorType, Registry};
use gritmesh_deployment::{BuildState, BuildTable, DeployedBuild};
use gritmesh_runtime::{Instant, OnPersisted};
use parking_lot::Mutex;

use crate::deployments::{BuildLoader, BuildMark, LoadedBuild};
use crate::node::hosted_types::{HostedTypes, TypeRamp, TypeSelection};

pub(in crate::node) struct BuildsHere {
    /// `None` if this node cannot run deployed code.
    pub(super) loader: Option<Arc<dyn BuildLoader>>,
    state: Mutex<State>,
    /// The number of the last decision that is in effect on this node. The table is newer for a moment.
    known: AtomicU64,
    /// Whether the table must be written to the disk: it is new, or a write has failed.
    is_unsaved: Arc<AtomicBool>,
    /// The highest number of a deployment decision that this node has found in the steps of actors.
    met: AtomicU64,
    /// Decision numbers in steps are ignored up to this number, because the deployment actor does not know them.
    ignored: AtomicU64,
    /// Whether this node is asking others for the newest table.
    asks: AtomicBool,
    /// For how many seconds other members have known a decision that this node does not know.
    seconds_behind: AtomicUsize,
    /// Whether this node has caught up since it started: at some moment, it had loaded all builds that run actors.
    caught_up: AtomicBool,
}

struct State {
    table: Arc<BuildTable>,
    /// The bundles by the id of their object.
    bundles: BTreeMap<String, Bundle>,
    /// Whether the task that completes the activation of builds is running.
    completes: bool,
    /// Whether the task that looks for unneeded builds is running.
    prunes: bool,
    /// When this node next looks for unneeded builds, if it leads the deployment actor's shard.
    next_pruning: Instant,
}

/// A bundle on this node.
#[derive(Clone)]
pub(super) enum Bundle {
    /// The node loads the bundle, or will try again soon.
    Loading {
        runs: bool,
        failures: usize,
    },
    Loaded(Arc<LoadedBuild>),
    /// The bundle is invalid. The text says why.
    Failed(String),
}

impl BuildsHere {
    pub(in crate::node) fn new(loader: Option<Arc<dyn BuildLoader>>) -> Self {
        let (table, bundles) = (Arc::default(), BTreeMap::new());
        let state = State { table, bundles, completes: false, prunes: false, next_pruning: Instant::ZERO };
        let [known, met, ignored] = [0; 3].map(AtomicU64::new);
        let [asks, caught_up] = [false; 2].map(AtomicBool::new);
        let (state, seconds_behind) = (Mutex::new(state), AtomicUsize::new(0));
        Self {
            loader,
            state,
            known,
            is_unsaved: Arc::default(),
            met,
            ignored,
            asks,
            seconds_behind,
            caught_up,
        }
    }

    pub(super) fn table(&self) -> Arc<BuildTable> {
        Arc::clone(&self.state.lock().table)
    }

    /// The number of the last decision that is in effect on this node.
    pub(crate) fn decision(&self) -> u64 {
        self.known.load(Ordering::Acquire)
    }

    /// Replaces the table by a newer one. Returns false if it is not newer.
    pub(super) fn replace(&self, table: BuildTable) -> bool {
        let mut state = self.state.lock();
        if table.decision() <= state.table.decision() {
            return false;
        }
        self.is_unsaved.store(true, Ordering::Release);
        state.table = Arc::new(table);
        true
    }

    /// Calls `write` if the disk lacks the table. It runs under the lock, so an older table never overwrites a newer one.
    pub(super) fn save(&self, write: impl FnOnce(&BuildTable, OnPersisted)) {
        let state = self.state.lock();
        if self.is_unsaved.swap(false, Ordering::AcqRel) {
            let is_unsaved = Arc::clone(&self.is_unsaved);
            let done: OnPersisted = Box::new(move |written| {
                is_unsaved.fetch_or(written.is_err(), Ordering::AcqRel);
            });
            write(&state.table, done);
        }
    }

    /// Records that this node has read a step that names the deployment decision with this number.
    pub(in crate::node) fn meet(&self, decision: u64) {
        self.met.fetch_max(decision, Ordering::AcqRel);
    }

    /// Whether a step that this node has read names a deployment decision that is still unknown here.
    pub(in crate::node) fn is_behind(&self) -> bool {
        self.met.load(Ordering::Acquire) > self.decision().max(self.ignored.load(Ordering::Acquire))
    }

    /// Records that this node is asking for the newest build table. Returns false if it was asking already.
    pub(super) fn begin_to_ask(&self) -> bool {
        !self.asks.swap(true, Ordering::AcqRel)
    }

    pub(super) fn end_asking(&self) {
        self.asks.store(false, Ordering::Release);
    }

    /// Runs `learning`, which returns whether it has learned the table of the deployment actor. If so, stops waiting
    /// for the decisions that this node found in the steps of actors before. Even the deployment actor may not know
    /// these decisions, which happens if its state was restored from older data.
    pub(super) async fn ignore_met_after(&self, learning: impl Future<Output = bool>) {
        // A decision that this node meets later may be newer than the answer. If the node ignored it, an actor could
        // return to an older build.
        let met = self.met.load(Ordering::Acquire);
        if learning.await {
            self.ignored.fetch_max(met, Ordering::AcqRel);
        }
    }

    /// Adds one to `seconds_behind` if another member knows a newer decision. Otherwise resets the count to 0.
    pub(super) fn count_second(&self, is_behind: bool) {
        let seconds = if is_behind { self.seconds_behind().saturating_add(1) } else { 0 };
        self.seconds_behind.store(seconds, Ordering::Relaxed);
    }

    pub(super) fn seconds_behind(&self) -> usize {
        self.seconds_behind.load(Ordering::Relaxed)
    }

    pub(super) fn caught_up(&self) {
        self.caught_up.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_caught_up(&self) -> bool {
        self.caught_up.load(Ordering::Relaxed)
    }

    /// The ids of the builds that run actors but are not loaded on this node yet. Omits a build if the node cannot load
    /// it, or has failed to fetch it `fetches` times in a row.
    pub(super) fn unloaded(&self, fetches: usize) -> Vec<String> {
        let state = self.state.lock();
        let is_awaited = |build: &&DeployedBuild| match state.bundles.get(&build.build.object) {
            // The load is about to begin.
            None => build.build.state != BuildState::Failed,
            Some(Bundle::Loading { failures, .. }) => *failures < fetches,
            Some(Bundle::Loaded(_) | Bundle::Failed(_)) => false,
        };
        let unloaded = running_builds(&state.table).filter(is_awaited);
        unloaded.map(|build| build.build.build_id.clone()).collect()
    }

    /// The id of the first build that runs actors but that this node cannot load, or has failed to fetch `fetches`
    /// times in a row, and the reason.
    pub(super) fn first_given_up(&self, fetches: usize) -> Option<(String, String)> {
        let state = self.state.lock();
        let with_reason = |build: &DeployedBuild| {
            let reason = match state.bundles.get(&build.build.object)? {
                Bundle::Failed(reason) => reason.as_str(),
                Bundle::Loading { failures, .. } if *failures >= fetches => "its bundle cannot be fetched",
                Bundle::Loading { .. } | Bundle::Loaded(_) => return None,
            };
            Some((build.build.build_id.clone(), reason.to_owned()))
        };
        running_builds(&state.table).find_map(with_reason)
    }

    /// Whether a deployed build has this actor type, whether or not this node has loaded it.
    pub(in crate::node) fn has_type(&self, actor_type: &str) -> bool {
        self.table().has_type(actor_type)
    }

    /// Marks the builds that this node must load as loading, and returns them. Forgets bundles that no build needs.
    pub(super) fn begin_to_load(&self) -> Vec<DeployedBuild> {
        let state = &mut *self.state.lock();
        let needed = |build: &&DeployedBuild| build.build.state != BuildState::Failed;
        let table = Arc::clone(&state.table);
        state.bundles.retain(|object, _| table.builds().filter(needed).any(|it| it.build.object == *object));
        if self.loader.is_none() {
            return Vec::new();
        }
        let mut begun = Vec::new();
        for build in table.builds().filter(needed) {
            let new = Bundle::Loading { runs: false, failures: 0 };
            let bundle = state.bundles.entry(build.build.object.clone()).or_insert(new);
            if let Bundle::Loading { runs, .. } = bundle
                && !*runs
            {
                *runs = true;
                begun.push(build.clone());
            }
        }
        begun
    }

    /// Records the end of a load. `bundle` is `None` if the bundle must be fetched again later.
    pub(super) fn end_load(&self, object: &str, bundle: Option<Bundle>) {
        let mut state = self.state.lock();
        // Without an entry, no build needs the bundle any more.
        if let Some(known) = state.bundles.get_mut(object) {
            let failures = if let Bundle::Loading { failures, .. } = known { *failures + 1 } else { 1 };
            *known = bundle.unwrap_or(Bundle::Loading { runs: false, failures });
        }
    }

    /// The state of a build's bundle on this node, if the node has begun to load it.
    pub(super) fn bundle(&self, object: &str) -> Option<Bundle> {
        self.state.lock().bundles.get(object).cloned()
    }

    /// Returns whether the caller must start the task that completes the activation of builds, and if so, marks the
    /// task as running. Returns false if no build is being activated, or if the task is running already.
    pub(super) fn begin_to_complete(&self) -> bool {
        let state = &mut *self.state.lock();
        let begins = !state.completes && state.table.builds().any(is_loading);
        state.completes |= begins;
        begins
    }

    pub(super) fn end_completing(&self) {
        self.state.lock().completes = false;
    }

    /// Records that a search for unneeded builds starts. Returns false if none is due yet, or if one is running.
    pub(super) fn begin_to_prune(&self, now: Instant, every: Duration) -> bool {
        let state = &mut *self.state.lock();
        if state.prunes || now < state.next_pruning {
            return false;
        }
        (state.prunes, state.next_pruning) = (true, now + every);
        true
    }

    pub(super) fn end_pruning(&self) {
        self.state.lock().prunes = false;
    }

    /// Chooses the code for each actor type. It publishes the choice under the lock, so an older choice never replaces
    /// a newer one. Calls wait for a bundle until `fetches` attempts to fetch it have failed.
    ///
    /// The decision counts as known only after `evict` has closed the actors of replaced code. Otherwise another thread
    /// could run an actor on this code although a newer build has run it.
    pub(super) fn select(&self, types: &HostedTypes, fetches: usize, evict: impl FnOnce()) {
        let state = self.state.lock();
        let decision = state.table.decision();
        types.set(selection(&state, types.native(), fetches, self.loader.is_some()));
        drop(state);
        evict();
        self.known.fetch_max(decision, Ordering::AcqRel);
    }
}

/// Whether the nodes are still loading this build in order to activate it.
pub(super) fn is_loading(build: &DeployedBuild) -> bool {
    matches!(build.build.state, BuildState::Fetching | BuildState::Verifying)
}

/// The builds that run actors: they are current or ramping for one of their types.
fn running_builds(table: &BuildTable) -> impl Iterator<Item = &DeployedBuild> {
    table.builds().filter(move |build| {
        build.build.types.iter().any(|name| {
            let (current, ramping) = table.of_type(name);
            current.into_iter().chain(ramping).any(|running| running.build.build_id == build.build.build_id)
        })
    })
}

fn selection(
    State { table, bundles, .. }: &State,
    native: &Registry,
    fetches: usize,
    can_load: bool,
) -> TypeSelection {
    let code = |build: &DeployedBuild, name: &str| -> Option<Arc<dyn ActorType>> {
        match bundles.get(&build.build.object) {
            Some(Bundle::Loaded(loaded)) => loaded.find(name).cloned(),
            _ => None,
        }
    };
    let waits = |build: &DeployedBuild| {
        let bundle = bundles.get(&build.build.object);
        let is_about_to_load = bundle.is_none() && can_load && build.build.state != BuildState::Failed;
        is_about_to_load || matches!(bundle, Some(Bundle::Loading { failures, .. }) if *failures < fetches)
    };
    let mut changes = BTreeMap::new();
    let mut selection = TypeSelection::of(native.clone());
    for build in table.builds() {
        for name in &build.build.types {
            let mark = BuildMark::of(build, table.assigned());
            if let Some((of_type, mark)) = code(build, name).zip(mark) {
                selection.marks.entry(name.clone()).or_default().push((of_type, mark));
            }
            let (current, ramping) = table.of_type(name);
            let is_coming = is_loading(build) && (waits(build) || code(build, name).is_some());
            let may_run = |build: &&DeployedBuild| build.may_run(native.get(name).is_some());
            // If no other code has the type, a ramping build runs all of its actors.
            match current.filter(may_run).or_else(|| ramping.filter(|_| native.get(name).is_none())) {
                Some(current) => {
                    let of_type = code(current, name);
                    if of_type.is_none() && waits(current) {
                        selection.loading.insert(name.clone());
                    }
                    changes.insert(name.clone(), of_type);
                }
                // Calls wait until the build is activated.
                None if is_coming && native.get(name).is_none() => {
                    selection.loading.insert(name.clone());
                }
                None => {}
            }
            let Some(ramping) = ramping.filter(may_run) else { continue };
            let of_type = code(ramping, name);
            if of_type.is_some() || waits(ramping) {
                selection.ramps.insert(name.clone(), TypeRamp { of_type, build: ramping.clone() });
            } else {
                // This node cannot run the new build's share, so other nodes must run all actors of the type.
                selection.loading.remove(name);
                changes.insert(name.clone(), None);
            }
        }
    }
    selection.registry = native.with_changes(changes);
    selection
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_decision_that_is_met_while_the_node_asks_is_not_ignored() {
        let builds = BuildsHere::new(None);
        builds.meet(1);
        let learning = async {
            builds.meet(2);
            true
        };
        builds.ignore_met_after(learning).now_or_never().unwrap();
        assert!(builds.is_behind(), "the deployment actor may have answered before the second decision");
        builds.ignore_met_after(async { false }).now_or_never().unwrap();
        assert!(builds.is_behind(), "the deployment actor has not answered");
        builds.ignore_met_after(async { true }).now_or_never().unwrap();
        assert!(!builds.is_behind());
    }

    #[test]
    fn no_newer_table_can_overtake_a_write() {
        let (builds, mut is_locked) = (BuildsHere::new(None), false);
        builds.is_unsaved.store(true, Ordering::Release);
        builds.save(|_, _| is_locked = builds.state.is_locked());
        assert!(is_locked);
    }
}
