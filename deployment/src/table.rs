//! The table of all builds: which build runs an actor, and how builds get and lose their actors.

mod requests;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use crate::build::{Build, BuildState};
use crate::error::DeploymentError;
use crate::event::DeploymentEvent;

/// The builds of a cluster, and the number of the last decision about them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildTable {
    decision: u64,
    assigned: u64,
    /// In the order of their first activation.
    builds: Vec<DeployedBuild>,
}

/// A build, together with the deployment decisions that concern it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeployedBuild {
    /// The description of the build that operators see.
    pub build: Build,
    /// A hash of the schema of the build's types. A node must not run a bundle that has a different schema.
    pub schema: String,
    /// Whether the build may replace types that the nodes host themselves.
    pub take_over: bool,
    /// Whether the build may get the actors of other bundles. Unlike `take_over`, it is never inherited.
    #[serde(default)]
    consent: Consent,
    /// The id of the build that must be current when this build gets its first actors. Otherwise this build gets none.
    expected: Option<String>,
    /// The number of the decision that recorded an operator's last request to run this build.
    requested: u64,
    /// The last decision that made the build the current one; 0 if there is none.
    promoted: u64,
    /// The numbers of the decisions in which another build replaced this one as the current build, oldest first. A
    /// rollback returns to the build that was replaced last: the bundle's build with the highest number in this list.
    #[serde(default)]
    replaced: Vec<u64>,
    /// Whether the last request for the build was a rollback.
    #[serde(default)]
    returning: bool,
    /// Whether the nodes have unloaded the build. A rollback loads it again.
    pruned: bool,
}

/// An operator's permission for a build to get the actors of other bundles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Consent {
    /// A release without this field wrote the table. Its rules apply, so that the requests it accepted can finish.
    #[default]
    Unrecorded,
    /// None was given, or the build has used it to become current.
    Absent,
    /// The activation asked for it. It also covers the ramps and the promotion that complete the activation.
    TakeOver,
    /// A rollback was forced. It covers only that rollback.
    Force,
}

impl DeployedBuild {
    /// Whether the actor with this id is in the share that this build's ramp runs. An actor stays in
    /// the share when the share grows.
    pub fn is_in_ramp(&self, id: &str) -> bool {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&blake3::hash(id.as_bytes()).as_bytes()[..8]);
        u64::from_be_bytes(bytes) % 100 < u64::from(self.build.ramp_percent)
    }

    /// Whether the build may run one of its types on a node. The node's application may have gained a type of that name
    /// since the deployment (`is_native`). The build replaces that type only with `take_over`.
    pub const fn may_run(&self, is_native: bool) -> bool {
        self.take_over || !is_native
    }

    fn has_type(&self, actor_type: &str) -> bool {
        self.build.types.iter().any(|of| of == actor_type)
    }

    fn is_named(&self, build: &str) -> bool {
        self.build.build_id == build || self.build.object == build
    }
}

impl BuildTable {
    /// The number of the last decision. It grows with each change of the table.
    pub const fn decision(&self) -> u64 {
        self.decision
    }

    /// The number of the last decision that moved actors between builds. A node that has not learned this
    /// decision would run some actors on the wrong build.
    pub const fn assigned(&self) -> u64 {
        self.assigned
    }

    /// All builds that are not pruned, in the order of their first activation.
    pub fn builds(&self) -> impl DoubleEndedIterator<Item = &DeployedBuild> {
        self.builds.iter().filter(|build| !build.pruned)
    }

    /// The ids of all bundles that must stay stored.
    pub fn objects(&self) -> impl Iterator<Item = &str> {
        self.builds.iter().map(|build| build.build.object.as_str())
    }

    /// The build with this id, or the newest one with this hash.
    ///
    /// # Errors
    /// If there is no such build.
    pub fn find(&self, build: &str) -> Result<&DeployedBuild, DeploymentError> {
        Ok(&self.builds[self.place(build)?])
    }

    /// Whether a build that is not pruned has this actor type.
    pub fn has_type(&self, actor_type: &str) -> bool {
        self.builds().any(|build| build.has_type(actor_type))
    }

    /// Counts the types of a node for [`DeploymentSurvey::own_types`](crate::DeploymentSurvey::own_types). `new` are the
    /// types of the requested build. The table adds the types of all builds, also of pruned ones, so they are left out here.
    pub fn count_own_types<'a>(&self, own: impl Iterator<Item = &'a str>, new: &[String]) -> usize {
        let deployed = || self.builds.iter().flat_map(|it| &it.build.types).chain(new);
        own.filter(|name| !deployed().any(|other| other.as_str() == *name)).count()
    }

    /// The build that runs the actors of a type, and the build that is being ramped up for them.
    pub fn of_type(&self, actor_type: &str) -> (Option<&DeployedBuild>, Option<&DeployedBuild>) {
        let builds = || self.builds().filter(|build| build.has_type(actor_type));
        // If the newest build lacks a type, the last build that has it still runs its actors.
        let current = builds().filter(|build| build.promoted > 0).max_by_key(|build| build.promoted);
        let ramping = builds().filter(|build| build.build.state == BuildState::Ramping);
        (current, ramping.max_by_key(|build| build.requested))
    }

    /// The build that runs an actor. `None` if no deployed build does.
    pub fn choose(&self, actor_type: &str, id: &str) -> Option<&DeployedBuild> {
        let (current, ramping) = self.of_type(actor_type);
        ramping.filter(|build| build.is_in_ramp(id)).or(current)
    }

    /// Returns the builds between which a rollback of the bundle would move actors: first the build that gets the
    /// actors, then the build that loses them. The first is `None` if the bundle has no current build, because its
    /// first build is still ramping up. The whole result is `None` if the rollback would move no actor.
    ///
    /// # Errors
    /// If there is nothing to undo.
    pub fn rolled_back(
        &self,
        name: &str,
    ) -> Result<Option<(Option<&DeployedBuild>, &DeployedBuild)>, DeploymentError> {
        let current = self.current(name);
        Ok(match self.unfinished(name).map(|at| &self.builds[at]) {
            Some(unfinished) => {
                (unfinished.build.state == BuildState::Ramping).then_some((current, unfinished))
            }
            None => {
                let earlier = &self.builds[self.earlier(name)?];
                current.map(|current| (Some(earlier), current))
            }
        })
    }

    /// The ids of the builds that [`Self::rolled_back`] returns.
    ///
    /// # Errors
    /// If there is nothing to undo.
    pub fn rolled_back_ids(&self, name: &str) -> Result<Vec<String>, DeploymentError> {
        let builds = self.rolled_back(name)?.into_iter().flat_map(|(earlier, newer)| [earlier, Some(newer)]);
        Ok(builds.flatten().map(|build| build.build.build_id.clone()).collect())
    }

    /// Why a build cannot be pruned, as far as the table knows. An empty result is not final: running or waiting work
    /// on the nodes may still need the build.
    pub fn why_needed(&self, build: &DeployedBuild) -> Vec<String> {
        let Build { name, types, state, ramp_percent, .. } = &build.build;
        let is_last = |actor_type: &&String| {
            let (current, _) = self.of_type(actor_type);
            current.is_some_and(|current| current.build.build_id == build.build.build_id)
        };
        let is_alone = self.builds().filter(|it| it.build.name == *name).count() == 1;
        match state {
            BuildState::Fetching | BuildState::Verifying => vec!["it is being activated".to_owned()],
            BuildState::Ramping => vec![format!("it runs {ramp_percent} % of the actors of `{name}`")],
            BuildState::Current if types.iter().any(|of| is_last(&of)) => {
                vec![format!("it is the current build of `{name}`")]
            }
            // Other bundles have taken over all its types.
            BuildState::Current if is_alone => Vec::new(),
            // Without a current build, a ramp of another build would get all actors at once.
            BuildState::Current => vec![format!("the other builds of `{name}` must be pruned first")],
            BuildState::Inactive | BuildState::Draining | BuildState::Drained | BuildState::Failed => {
                let last = types.iter().filter(is_last);
                last.map(|of| format!("no newer build has the actor type `{of}`")).collect()
            }
        }
    }

    /// Applies a request or a report, and returns the build that it concerns. `now_ms` is the time in
    /// milliseconds since 1970.
    ///
    /// # Errors
    /// If the request is refused. The table is then unchanged.
    pub fn handle(&mut self, now_ms: u64, event: DeploymentEvent) -> Result<Build, DeploymentError> {
        let at = match event {
            DeploymentEvent::Requested(request, survey) => return self.request(now_ms, request, &survey),
            DeploymentEvent::Loaded { build_id, loaded, nodes } => {
                let at = self.place(&build_id)?;
                match self.builds[at].build.state {
                    BuildState::Fetching | BuildState::Verifying if loaded > nodes / 2 => self.start(at),
                    BuildState::Fetching if loaded > 0 => {
                        let detail = format!("{loaded} of {nodes} nodes have loaded it");
                        self.set(at, BuildState::Verifying, detail);
                    }
                    _ => {}
                }
                at
            }
            DeploymentEvent::Unloadable { build_id, reason } => {
                let at = self.place(&build_id)?;
                if is_loading(self.builds[at].build.state) {
                    self.set(at, BuildState::Failed, reason);
                }
                at
            }
            DeploymentEvent::Surveyed { build_id, needs } => {
                let at = self.place(&build_id)?;
                let is_needed = !needs.is_empty() || !self.why_needed(&self.builds[at]).is_empty();
                match self.builds[at].build.state {
                    BuildState::Draining if !is_needed => self.set(at, BuildState::Drained, String::new()),
                    BuildState::Drained if is_needed => self.set(at, BuildState::Draining, String::new()),
                    _ => {}
                }
                at
            }
        };
        Ok(self.builds[at].build.clone())
    }

    fn place(&self, build: &str) -> Result<usize, DeploymentError> {
        let place = self.builds.iter().rposition(|known| !known.pruned && known.is_named(build));
        place.ok_or_else(|| match self.builds.iter().rfind(|known| known.is_named(build)) {
            Some(pruned) => DeploymentError::Pruned { build_id: pruned.build.build_id.clone() },
            None => DeploymentError::UnknownBuild { build: build.to_owned() },
        })
    }

    fn set(&mut self, at: usize, state: BuildState, detail: String) {
        self.decision += 1;
        let build = &mut self.builds[at].build;
        (build.state, build.detail) = (state, detail);
    }

    /// Like [`Self::set`], for a change that gives some actors to another build.
    fn assign(&mut self, at: usize, state: BuildState, detail: String) {
        self.set(at, state, detail);
        self.assigned = self.decision;
    }

    /// Gives a loaded build the actors that were requested for it, unless a later request has already taken
    /// effect.
    fn start(&mut self, at: usize) {
        let started = &self.builds[at];
        let percent = started.build.ramp_percent;
        let replaces_code = started.take_over || self.current(&started.build.name).is_some();
        // Another bundle may have taken a type during the load.
        let is_forced = started.returning && started.consent != Consent::Absent;
        let consent = if is_forced { Ok(()) } else { self.check_consent(started, percent) };
        if self.is_overtaken(started) {
            self.set(at, BuildState::Inactive, "a build that was requested later already runs".to_owned());
        } else if let Err(error) =
            self.check_current(started).and_then(|()| self.check_share(&started.build, percent)).and(consent)
        {
            self.set(at, BuildState::Inactive, error.to_string());
        } else {
            match percent {
                0 => self.set(at, BuildState::Inactive, String::new()),
                // Actors outside the ramp stay on the old code. If there is no old code, this build gets all actors.
                1..=99 if replaces_code => {
                    self.end_ramp(at);
                    self.assign(at, BuildState::Ramping, String::new());
                }
                _ => self.promote(at),
            }
        }
    }

    /// Whether a running build of the same bundle was requested later than `build`.
    fn is_overtaken(&self, build: &DeployedBuild) -> bool {
        self.builds.iter().any(|other| {
            other.build.state.is_running()
                && other.build.name == build.build.name
                && other.requested > build.requested
        })
    }

    /// Refuses to give `build` a share of `percent` if another build of the same bundle or types is ramping with a
    /// larger share. The new ramp would replace that one. The actors outside the smaller share would then return to the
    /// current build, which may not be able to read their state.
    fn check_share(&self, build: &Build, percent: u8) -> Result<(), DeploymentError> {
        let is_larger = |other: &&Build| {
            let shares_actors =
                other.name == build.name || other.types.iter().any(|of| build.types.contains(of));
            let is_other = shares_actors && other.build_id != build.build_id;
            is_other && other.state == BuildState::Ramping && (1..other.ramp_percent).contains(&percent)
        };
        self.builds().map(|other| &other.build).find(is_larger).map_or(Ok(()), |larger| {
            let (build_id, name) = (larger.build_id.clone(), larger.name.clone());
            Err(DeploymentError::LowerShare { build_id, name, percent: larger.ramp_percent })
        })
    }

    /// Makes a build the current one of its bundle.
    fn promote(&mut self, at: usize) {
        self.end_ramp(at);
        let name = self.builds[at].build.name.clone();
        self.assign(at, BuildState::Current, String::new());
        // Do not update `requested`. Otherwise this build would overtake a later request whose build is still loading.
        let build = &mut self.builds[at];
        (build.build.ramp_percent, build.promoted) = (100, self.decision);
        build.consent = Consent::Absent;
        let is_return = std::mem::take(&mut build.returning);
        let undone = build.replaced.last().copied().filter(|_| is_return);
        let of_name = self.builds.iter_mut().enumerate().filter(|(_, it)| it.build.name == name);
        for (other, build) in of_name {
            if other != at && build.build.state == BuildState::Current {
                build.build.state = BuildState::Draining;
                build.replaced.push(self.decision);
            }
            // A rollback forgets the decision that it undoes and all later ones, so the next rollback
            // goes further back.
            build.replaced.retain(|decision| undone.is_none_or(|undone| *decision < undone));
        }
        self.limit_returns(&name);
    }

    /// Records a new request to run a build, under the next decision number. The request takes precedence over
    /// earlier requests whose builds are still loading.
    fn renew(&mut self, at: usize) {
        self.decision += 1;
        let build = &mut self.builds[at];
        (build.requested, build.returning) = (self.decision, false);
    }

    /// Ends the ramp of any other build of the same bundle.
    fn end_ramp(&mut self, at: usize) {
        let name = self.builds[at].build.name.clone();
        for (other, build) in self.builds.iter_mut().enumerate() {
            if other != at && build.build.name == name && build.build.state == BuildState::Ramping {
                build.build.state = BuildState::Draining;
            }
        }
    }

    fn current(&self, name: &str) -> Option<&DeployedBuild> {
        self.builds.iter().find(|it| it.build.name == name && it.build.state == BuildState::Current)
    }

    fn check_current(&self, build: &DeployedBuild) -> Result<(), DeploymentError> {
        let Some(expected) = &build.expected else { return Ok(()) };
        let found = self.current(&build.build.name);
        match found {
            Some(found) if found.is_named(expected) => Ok(()),
            _ => Err(DeploymentError::NotCurrent { found: found.map(|found| found.build.build_id.clone()) }),
        }
    }
}

const fn is_loading(state: BuildState) -> bool {
    matches!(state, BuildState::Fetching | BuildState::Verifying)
}
