//! A simulated world from one seed: the deployed builds on one node.
//!
//! **Problem.** In a simulated cluster, tables arrive in order, bundles are fetched at the first attempt, and the
//! deployment actor answers. The node must also choose the right code if all of that goes wrong.
//!
//! **Design.** The world makes decisions, delivers their tables in any order, and ends each load in any way. After each
//! event, it compares the node's choice of code with that of the newest table that the node has seen.
//!
//! **Deliberately absent.** The tasks that ask other nodes. Drills test them.

pub(crate) mod probes;
pub(crate) mod promises;
mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt;
use gritmesh_actor::{Actor, ActorType, Registry};
use gritmesh_deployment::{BuildState, BuildTable, DeploymentEvent, DeploymentRequest, DeploymentSurvey};
use gritmesh_runtime::{ActorAddress, DiskError, Failure, FailureCode, Rng, Seed};
use gritmesh_store::{ObjectId, ObjectKind};
use gritmesh_testkit::{Checked, pick, require};

use super::builds_here::{BuildsHere, Bundle, is_loading};
use crate::deployments::{BuildLoader, BuildMark, DeploymentActor, LoadedBuild};
use crate::node::hosted_types::HostedTypes;

/// The one actor type of all builds. Any type would do.
const TYPE: &str = DeploymentActor::TYPE;

/// How many fetches of a bundle may fail while calls wait for it.
const FETCHES: usize = 2;

struct Loader;

impl BuildLoader for Loader {
    fn load(&self, _: &[u8]) -> Result<LoadedBuild, Failure> {
        Ok(LoadedBuild { types: Registry::new().with::<DeploymentActor>().types().cloned().collect() })
    }
}

/// What has become of a bundle on the node.
#[derive(Clone)]
enum Outcome {
    /// This many fetches have failed.
    Pending(usize),
    Code(Arc<dyn ActorType>),
    Invalid,
}

struct World {
    rng: Rng,
    builds: BuildsHere,
    types: HostedTypes,
    /// The table after each event of the deployment actor.
    tables: Vec<BuildTable>,
    /// The newest table that the node has seen.
    known: BuildTable,
    /// The decision for which the node has last chosen code.
    selected: u64,
    /// The decision of the table on the disk.
    saved: u64,
    outcomes: BTreeMap<String, Outcome>,
    /// The bundles that the node is loading now.
    loading: BTreeSet<String>,
    /// Whether the builds may replace a type of the node's application.
    take_over: bool,
}

/// Runs the world of one seed.
///
/// # Errors
/// If the node would run an actor on the wrong build, or lets calls wait or fail without need.
pub fn play(seed: u64) -> Result<(), String> {
    let mut rng = Seed::from_number(seed).rng();
    check_met_decisions(&mut rng)?;
    let native = if rng.chance(0.3) { Registry::new().with::<DeploymentActor>() } else { Registry::new() };
    let mut world = World {
        take_over: rng.chance(0.6),
        rng,
        builds: BuildsHere::new(Some(Arc::new(Loader))),
        types: HostedTypes::new(native),
        tables: vec![BuildTable::default()],
        known: BuildTable::default(),
        selected: 0,
        saved: 0,
        outcomes: BTreeMap::new(),
        loading: BTreeSet::new(),
    };
    for _ in 0..60 {
        match world.rng.below(3) {
            0 => world.decide(),
            1 => world.deliver()?,
            _ => world.end_load(),
        }
        world.save()?;
        // Another thread can choose the code before the loads of a new table begin.
        world.select()?;
        world.begin_loads()?;
        world.check_choices()?;
        world.check_given_up()?;
        world.check_completion()?;
    }
    world.check_marks()?;
    world.check_late_marks()?;
    world.check_without_loader()?;
    rules::check(&mut world.rng, &world.known)
}

/// The node waits for a decision that a step names, until the deployment actor answers a question that came later.
fn check_met_decisions(rng: &mut Rng) -> Checked {
    let (builds, mut met, mut answered) = (BuildsHere::new(None), 0_u64, 0);
    for _ in 0..10 {
        let (meanwhile, answers) = (rng.below(met + 3), rng.chance(0.5));
        let learning = async {
            builds.meet(meanwhile);
            answers
        };
        builds.ignore_met_after(learning).now_or_never().ok_or("the question has no end")?;
        answered = if answers { met } else { answered };
        met = met.max(meanwhile);
        require(builds.is_behind() == (met > answered), || {
            format!(
                "decision {met} was met, {answered} was asked for, and the node waits wrongly or not at all"
            )
        })?;
    }
    Ok(())
}

impl World {
    fn decide(&mut self) {
        let mut table = self.tables.last().expect("there is a first table").clone();
        let newest = table.builds().next_back().map(|build| build.build.build_id.clone()).unwrap_or_default();
        let requested = |request| DeploymentEvent::Requested(request, DeploymentSurvey::default());
        let event = match self.rng.below(11) {
            0..=3 => requested(DeploymentRequest::Activate {
                name: "shop".to_owned(),
                version: self.tables.len().to_string(),
                object: ObjectId::of(ObjectKind::Blob, &self.tables.len().to_be_bytes()).to_string(),
                types: vec![TYPE.to_owned()],
                schema: String::new(),
                ramp: pick(&mut self.rng, &[None, Some(50)]),
                if_current: None,
                take_over: self.take_over,
            }),
            4 => requested(DeploymentRequest::Rollback { name: "shop".to_owned(), force: true }),
            5 => DeploymentEvent::Loaded { build_id: newest, loaded: 1, nodes: 3 },
            _ => DeploymentEvent::Loaded { build_id: newest, loaded: 2, nodes: 3 },
        };
        if table.handle(0, event).is_ok() {
            self.tables.push(table);
        }
    }

    /// The node gets the newest table, or a late answer with an older one.
    fn deliver(&mut self) -> Checked {
        let age = if self.rng.chance(0.6) { 0 } else { self.rng.below(self.tables.len() as u64) as usize };
        let table = self.tables[self.tables.len() - 1 - age].clone();
        let (arrived, known) = (table.decision(), self.known.decision());
        if arrived > known {
            self.known = table.clone();
        }
        let is_news = self.builds.replace(table);
        let has_newest = *self.builds.table() == self.known;
        require(has_newest && is_news == (arrived > known), || {
            format!("table {arrived} after table {known} leaves table {}", self.builds.table().decision())
        })
    }

    /// The disk has the newest table as soon as it accepts a write.
    fn save(&mut self) -> Checked {
        let (is_full, mut saved) = (self.rng.chance(0.3), self.saved);
        self.builds.save(|table, done| {
            if is_full {
                done(Err(DiskError::Full));
            } else {
                saved = table.decision();
                done(Ok(()));
            }
        });
        self.saved = saved;
        require(is_full || saved == self.known.decision(), || format!("the disk keeps the old table {saved}"))
    }

    /// A decision counts as known only after the actors of replaced code are closed.
    fn select(&mut self) -> Checked {
        let mut during = None;
        self.builds.select(&self.types, FETCHES, || during = Some(self.builds.decision()));
        let before = std::mem::replace(&mut self.selected, self.known.decision());
        let after = self.builds.decision();
        require(during == Some(before) && after == self.selected, || {
            format!("decision {before} becomes {during:?} during the eviction, and {after} after it")
        })
    }

    fn end_load(&mut self) {
        let place = self.rng.below(self.loading.len().max(1) as u64) as usize;
        let Some(object) = self.loading.iter().nth(place).cloned() else { return };
        self.loading.remove(&object);
        let Some(Outcome::Pending(failures)) = self.outcomes.get(&object).cloned() else { return };
        let (bundle, outcome) = match self.rng.below(6) {
            0 => (Some(Bundle::Failed("it is invalid".to_owned())), Outcome::Invalid),
            1..=3 => (None, Outcome::Pending(failures + 1)),
            _ => {
                let loaded = Loader.load(&[]).expect("the loader accepts everything");
                let code = Arc::clone(&loaded.types[0]);
                (Some(Bundle::Loaded(Arc::new(loaded))), Outcome::Code(code))
            }
        };
        self.builds.end_load(&object, bundle);
        self.outcomes.insert(object, outcome);
    }

    /// The node loads exactly the bundles that it lacks, each once at a time, and drops those of failed builds.
    fn begin_loads(&mut self) -> Checked {
        let begun: BTreeSet<String> =
            self.builds.begin_to_load().into_iter().map(|build| build.build.object).collect();
        for build in self.known.builds() {
            let object = &build.build.object;
            if build.build.state == BuildState::Failed {
                self.loading.remove(object);
                self.outcomes.remove(object);
                require(self.builds.bundle(object).is_none(), || format!("failed {object} stays in memory"))?;
                continue;
            }
            let outcome = self.outcomes.entry(object.clone()).or_insert(Outcome::Pending(0));
            let is_due = matches!(outcome, Outcome::Pending(_)) && self.loading.insert(object.clone());
            require(begun.contains(object) == is_due, || format!("a load of {object} is due: {is_due}"))?;
        }
        Ok(())
    }

    /// The node names the first build that runs actors elsewhere but not here, and says why.
    fn check_given_up(&self) -> Checked {
        let (current, ramping) = self.known.of_type(TYPE);
        let mut running = self.known.builds().filter(|build| [current, ramping].contains(&Some(*build)));
        let expected = running.find_map(|build| {
            let reason = match self.outcomes.get(&build.build.object)? {
                Outcome::Invalid => "it is invalid",
                Outcome::Pending(failures) if *failures >= FETCHES => "its bundle cannot be fetched",
                _ => return None,
            };
            Some((build.build.build_id.clone(), reason.to_owned()))
        });
        let found = self.builds.first_given_up(FETCHES);
        require(found == expected, || format!("the node has given up {found:?} instead of {expected:?}"))
    }

    /// One task at a time completes activations, and only while there are any.
    fn check_completion(&self) -> Checked {
        let mut states = self.known.builds().map(|build| build.build.state);
        let is_due = states.any(|state| matches!(state, BuildState::Fetching | BuildState::Verifying));
        let begun = [(); 3].map(|()| self.builds.begin_to_complete());
        self.builds.end_completing();
        require(begun == [is_due, false, false], || {
            format!("a build loads: {is_due}; tasks begin: {begun:?}")
        })
    }

    /// All loaded code, also replaced code, marks its steps with its own build and with the last move of actors.
    fn check_marks(&self) -> Checked {
        for build in self.known.builds() {
            let Some(Outcome::Code(code)) = self.outcomes.get(&build.build.object) else { continue };
            let mark = self.types.current().mark(TYPE, code.info()).ok_or("loaded code has no mark")?;
            let names_build = self.known.builds().all(|other| mark.is_of(other) == (other == build));
            require(names_build && mark.decision() == self.known.assigned(), || {
                format!("{build:?} has {mark:?} after decision {}", self.known.assigned())
            })?;
        }
        Ok(())
    }

    /// A mark keeps its decision and its build, however many decisions a cluster has made.
    fn check_late_marks(&mut self) -> Checked {
        for build in self.known.builds() {
            let decision = self.rng.next_u64() >> self.rng.below(64);
            let mark = BuildMark::of(build, decision).ok_or("a build has no mark")?;
            require(mark.decision() == decision && mark.is_of(build), || {
                format!("the mark of decision {decision} is read as {}", mark.decision())
            })?;
        }
        Ok(())
    }

    /// A node without a loader knows the deployed types, but leaves their actors to other nodes.
    fn check_without_loader(&self) -> Checked {
        let (builds, types) = (BuildsHere::new(None), HostedTypes::new(Registry::new()));
        builds.replace(self.known.clone());
        let begun = builds.begin_to_load();
        builds.select(&types, FETCHES, || {});
        let waits = !begun.is_empty() || types.current().has(TYPE);
        require(!waits, || "a node without a loader waits for code".to_owned())?;
        let known = [TYPE, "other"].map(|name| builds.has_type(name));
        require(known == [self.known.builds().count() > 0, false], || {
            format!("the types are known: {known:?}")
        })
    }

    fn check_choices(&self) -> Checked {
        let (selection, (current, ramping)) = (self.types.current(), self.known.of_type(TYPE));
        let running = || current.into_iter().chain(ramping);
        let is_awaited = |object: &String| matches!(self.outcomes.get(object), Some(Outcome::Pending(failures)) if *failures < FETCHES);
        let is_loaded = |object: &String| matches!(self.outcomes.get(object), Some(Outcome::Code(_)));
        let awaited = running().filter(|build| is_awaited(&build.build.object)).count();
        let unloaded = self.builds.unloaded(FETCHES);
        require(unloaded.len() == awaited, || format!("{awaited} builds are awaited, not {unloaded:?}"))?;
        let native = self.types.native().get(TYPE);
        let stays_native = native.is_some() && !self.take_over;
        let is_coming = self.known.builds().any(|build| {
            is_loading(build) && (is_awaited(&build.build.object) || is_loaded(&build.build.object))
        });
        require(running().count() > 0 || selection.has(TYPE) == (native.is_some() || is_coming), || {
            format!("a first build is coming: {is_coming}, but calls do the opposite of waiting for it")
        })?;
        let can_host = stays_native
            || running().all(|build| is_awaited(&build.build.object) || is_loaded(&build.build.object));
        require(running().count() == 0 || selection.has(TYPE) == can_host, || {
            format!("the node can run all builds of a type: {can_host}, but it announces the opposite")
        })?;
        for id in ["a", "b", "c", "d", "e", "f"] {
            // Without other code, a ramping build runs all actors.
            let build = self.known.choose(TYPE, id).or_else(|| ramping.filter(|_| native.is_none()));
            let build = build.filter(|_| !stays_native);
            let expected = match build.map(|build| self.outcomes.get(&build.build.object)) {
                Some(Some(Outcome::Code(code))) => Some(code),
                Some(_) => None,
                None => native,
            };
            let address = ActorAddress::in_tenant("shop", TYPE, id).map_err(|error| error.to_string())?;
            let is_right = match selection.choose(&address) {
                Ok(chosen) => expected.is_some_and(|expected| Arc::ptr_eq(chosen, expected)),
                Err(_) if !can_host => true,
                Err(failure) => {
                    expected.is_none() && (build.is_none() || failure.code == FailureCode::NotDelivered)
                }
            };
            let build = build.map(|build| &build.build.build_id);
            require(is_right, || format!("actor {id} neither runs on {build:?} nor waits for it"))?;
        }
        Ok(())
    }
}
