//! The rules of `docs/deploying.md` as a model that predicts each decision about builds.
//!
//! The model has times instead of decision numbers, and one list for the rollbacks of each bundle. It lists all
//! reasons to refuse an event before it changes anything, and the table may give any of them. It has no texts for people.

mod conditions;

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_core::{
    Build, BuildState, DeploymentError, DeploymentEvent, DeploymentRequest, DeploymentSurvey,
};

use conditions::{invalid, lower_share};

/// The maximum number of builds of a cluster.
pub(super) const BUILDS_MAX: usize = 100;

/// The maximum number of consecutive rollbacks.
const RETURNS_MAX: usize = 3;

/// A result, or all reasons for a refusal.
pub(super) type Predicted<T> = Result<T, Vec<DeploymentError>>;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Model {
    /// In the order of their first activation, also pruned ones.
    records: Vec<Record>,
    /// For each bundle, the ids of the builds that were current before, oldest first.
    returns: BTreeMap<String, Vec<String>>,
}

/// A build, and what operators have requested for it.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Record {
    pub(super) build: Build,
    pub(super) schema: String,
    pub(super) take_over: bool,
    if_current: Option<String>,
    requested_ms: u64,
    /// When the build last became current.
    promoted_ms: Option<u64>,
    /// Whether the build was pushed with `take_over`, and has not become current since.
    may_take: bool,
    is_rollback: bool,
    is_forced: bool,
    is_pruned: bool,
}

impl Model {
    /// The builds that are not pruned.
    pub(super) fn builds(&self) -> impl Iterator<Item = &Record> {
        self.records.iter().filter(|it| !it.is_pruned)
    }

    /// The bundles that must stay stored.
    pub(super) fn objects(&self) -> impl Iterator<Item = &str> {
        self.records.iter().map(|it| it.build.object.as_str())
    }

    /// The build that runs an actor, if ramps of more than `rank` percent contain the actor.
    pub(super) fn runs(&self, actor_type: &str, rank: u8) -> Option<&Build> {
        let ramps = self.with_type(actor_type).filter(|it| it.build.state == BuildState::Ramping);
        let ramp = ramps.max_by_key(|it| it.requested_ms).map(|it| &it.build);
        ramp.filter(|build| rank < build.ramp_percent).or_else(|| self.last_with(actor_type))
    }

    /// Whether a build is needed even if no work on the nodes needs it.
    pub(super) fn is_needed(&self, build: &Build) -> bool {
        let has_others = self.builds().any(|it| it.build.name == build.name && it.build != *build);
        is_loading(build.state)
            || build.state == BuildState::Ramping
            || (build.state == BuildState::Current && has_others)
            || build.types.iter().any(|of| self.last_with(of) == Some(build))
    }

    /// The ids of the build to which a rollback would move actors, if there is one, and of the build that loses them.
    pub(super) fn moved_by_rollback(&self, name: &str) -> Result<Vec<String>, DeploymentError> {
        let builds = match self.unfinished(name).map(|at| &self.records[at].build) {
            Some(build) if is_loading(build.state) => [None, None],
            Some(ramping) => [self.current(name), Some(ramping)],
            None => [Some(&self.records[self.earlier(name)?].build), self.current(name)],
        };
        Ok(builds.into_iter().flatten().map(|build| build.build_id.clone()).collect())
    }

    /// Applies an event, and returns the answer. Each event must have a later time than the one before.
    pub(super) fn handle(&mut self, now_ms: u64, event: &DeploymentEvent) -> Predicted<Build> {
        let at = match event {
            DeploymentEvent::Requested(request, survey) => return self.request(now_ms, request, survey),
            DeploymentEvent::Loaded { build_id, .. }
            | DeploymentEvent::Unloadable { build_id, .. }
            | DeploymentEvent::Surveyed { build_id, .. } => self.find(build_id)?,
        };
        let state = self.records[at].build.state;
        match event {
            DeploymentEvent::Loaded { loaded, nodes, .. } if is_loading(state) && 2 * loaded > *nodes => {
                self.start(now_ms, at);
            }
            DeploymentEvent::Loaded { loaded: 1.., .. } if is_loading(state) => {
                self.records[at].build.state = BuildState::Verifying;
            }
            DeploymentEvent::Unloadable { .. } if is_loading(state) => {
                self.records[at].build.state = BuildState::Failed;
            }
            DeploymentEvent::Surveyed { needs, .. }
                if matches!(state, BuildState::Draining | BuildState::Drained) =>
            {
                let is_needed = !needs.is_empty() || self.is_needed(&self.records[at].build);
                self.records[at].build.state =
                    if is_needed { BuildState::Draining } else { BuildState::Drained };
            }
            _ => {}
        }
        Ok(self.records[at].build.clone())
    }

    fn request(
        &mut self,
        now_ms: u64,
        request: &DeploymentRequest,
        survey: &DeploymentSurvey,
    ) -> Predicted<Build> {
        let at = match request.clone() {
            DeploymentRequest::Activate {
                name,
                version,
                object,
                types,
                schema,
                ramp,
                if_current,
                take_over,
            } => {
                let build = Build {
                    build_id: format!("{name}-{version}-{now_ms}"),
                    name,
                    version,
                    object,
                    types,
                    state: BuildState::Fetching,
                    ramp_percent: ramp.unwrap_or(100),
                    activated_ms: now_ms,
                    detail: String::new(),
                };
                let new = Record {
                    build,
                    schema,
                    take_over,
                    if_current,
                    requested_ms: now_ms,
                    promoted_ms: None,
                    may_take: take_over,
                    is_rollback: false,
                    is_forced: false,
                    is_pruned: false,
                };
                self.activate(new, &survey.native)?
            }
            DeploymentRequest::Ramp { build, percent } => self.ramp(now_ms, &build, percent)?,
            DeploymentRequest::Promote { build } => {
                let at = self.find_loaded(&build)?;
                if self.records[at].build.state != BuildState::Current {
                    refuse(self.without_consent(&self.records[at], 100))?;
                    self.records[at].request(now_ms, 100);
                    self.promote(now_ms, at);
                }
                at
            }
            DeploymentRequest::Rollback { name, force } => {
                let moved = self.moved_by_rollback(&name).map_err(|error| vec![error])?;
                if !force && !moved.is_empty() {
                    refuse(self.against_rollback(&name, &moved, survey))?;
                }
                self.roll_back(now_ms, &name, force)
            }
            DeploymentRequest::Prune { build, dry_run } => {
                return self.prune(build.as_deref(), dry_run, survey);
            }
        };
        Ok(self.records[at].build.clone())
    }

    fn activate(&mut self, mut new: Record, native: &[String]) -> Predicted<usize> {
        let mut reasons = invalid(&new.build);
        let is_same = |it: &Record| it.build.name == new.build.name && it.build.version == new.build.version;
        let same = self.records.iter().position(is_same);
        let known = same.filter(|at| self.records[*at].build.object == new.build.object);
        let builds = self.builds().count();
        if let Some(at) = known {
            let state = self.records[at].build.state;
            if is_loading(state) || state.is_running() {
                return refuse(reasons).map(|()| at);
            }
        } else {
            let other = same.map(|at| &self.records[at]);
            reasons.extend(
                other.map(|it| DeploymentError::OtherContent { build_id: it.build.build_id.clone() }),
            );
            reasons.extend((builds >= BUILDS_MAX).then_some(DeploymentError::TooMany { builds }));
        }
        reasons.extend(self.unexpected(&new));
        reasons.extend(self.larger_ramps(&new.build, new.build.ramp_percent));
        reasons.extend(self.taken_types(&new, native));
        reasons.extend(self.without_consent(&new, new.build.ramp_percent));
        refuse(reasons)?;
        new.take_over |= self.running(&new.build.name).any(|it| it.take_over);
        let Some(at) = known else { return Ok(self.add(new)) };
        let old = &mut self.records[at];
        old.request(new.requested_ms, new.build.ramp_percent);
        (old.if_current, old.take_over, old.may_take) = (new.if_current, new.take_over, new.may_take);
        if !old.load_if_missing() {
            self.start(new.requested_ms, at);
        }
        Ok(at)
    }

    /// Adds a build. It replaces the oldest pruned one if there is no room.
    fn add(&mut self, mut new: Record) -> usize {
        let pruned = (0..self.records.len()).filter(|at| self.records[*at].is_pruned);
        let oldest = pruned.min_by_key(|at| self.records[*at].promoted_ms);
        let is_full = self.records.len() >= BUILDS_MAX;
        if let Some(at) = oldest.filter(|_| is_full) {
            let forgotten = self.records.remove(at).build.build_id;
            for ids in self.returns.values_mut() {
                ids.retain(|id| *id != forgotten);
            }
        }
        let types: BTreeSet<String> = new.build.types.into_iter().collect();
        new.build.types = types.into_iter().collect();
        self.records.push(new);
        self.records.len() - 1
    }

    fn ramp(&mut self, now_ms: u64, build: &str, percent: u8) -> Predicted<usize> {
        if percent > 100 {
            let mut reasons = self.find_loaded(build).err().unwrap_or_default();
            reasons.push(DeploymentError::BadPercent { percent });
            return Err(reasons);
        }
        let at = self.find_loaded(build)?;
        let build = &self.records[at].build;
        let share = build.state.is_running().then_some(build.ramp_percent);
        let mut reasons = self.larger_ramps(build, percent);
        reasons.extend(share.filter(|share| percent < *share).map(|_| lower_share(build)));
        refuse(reasons)?;
        if share != Some(percent) {
            refuse(self.without_consent(&self.records[at], percent))?;
            self.records[at].request(now_ms, percent);
            self.start(now_ms, at);
        }
        Ok(at)
    }

    fn roll_back(&mut self, now_ms: u64, name: &str, force: bool) -> usize {
        if let Some(at) = self.unfinished(name) {
            let state = &mut self.records[at].build.state;
            *state = if is_loading(*state) { BuildState::Failed } else { BuildState::Draining };
            let current = self.current(name);
            return self.records.iter().position(|it| Some(&it.build) == current).unwrap_or(at);
        }
        let at = self.earlier(name).expect("the rollback was not refused");
        let earlier = &mut self.records[at];
        earlier.request(now_ms, 100);
        (earlier.is_rollback, earlier.is_forced, earlier.may_take) = (true, force, false);
        if !earlier.load_if_missing() {
            self.promote(now_ms, at);
        }
        at
    }

    fn prune(&mut self, build: Option<&str>, dry_run: bool, survey: &DeploymentSurvey) -> Predicted<Build> {
        let is_over =
            |it: &Record| !it.is_pruned && matches!(it.build.state, BuildState::Drained | BuildState::Failed);
        let at = match build {
            Some(build) => self.find(build)?,
            None => {
                self.records.iter().position(is_over).ok_or_else(|| vec![DeploymentError::NothingToPrune])?
            }
        };
        let build = self.records[at].build.clone();
        if self.is_needed(&build) || survey.needs.get(&build.build_id).is_some_and(|needs| !needs.is_empty())
        {
            return Err(vec![DeploymentError::Needed { build_id: build.build_id, reasons: Vec::new() }]);
        }
        if !dry_run {
            self.records[at].is_pruned = true;
            if build.state == BuildState::Current {
                self.returns.remove(&build.name);
            }
            let returns: Vec<&String> = self.returns.values().flatten().collect();
            self.records.retain(|it| !it.is_pruned || returns.contains(&&it.build.build_id));
        }
        Ok(build)
    }

    /// Gives a loaded build its share, if all conditions of its request still hold.
    fn start(&mut self, now_ms: u64, at: usize) {
        let record = &self.records[at];
        let percent = record.build.ramp_percent;
        let may_run = !self.is_overtaken(record)
            && self.unexpected(record).is_none()
            && (record.is_forced || self.without_consent(record, percent).is_empty())
            && self.larger_ramps(&record.build, percent).is_empty();
        if percent == 0 || !may_run {
            self.records[at].build.state = BuildState::Inactive;
        } else if percent < 100 && (record.take_over || self.current(&record.build.name).is_some()) {
            self.replace(at, &[BuildState::Ramping], BuildState::Ramping);
        } else {
            self.promote(now_ms, at);
        }
    }

    fn promote(&mut self, now_ms: u64, at: usize) {
        let former = self.current(&self.records[at].build.name).map(|build| build.build_id.clone());
        self.replace(at, &[BuildState::Ramping, BuildState::Current], BuildState::Current);
        let record = &mut self.records[at];
        (record.build.ramp_percent, record.promoted_ms, record.may_take) = (100, Some(now_ms), false);
        let returns = self.returns.entry(record.build.name.clone()).or_default();
        match returns.iter().rposition(|id| *id == record.build.build_id) {
            Some(undone) if record.is_rollback => returns.truncate(undone),
            _ => returns.extend(former),
        }
        if returns.len() > RETURNS_MAX {
            returns.remove(0);
        }
    }

    /// Gives a build a state, and lets the other builds of its bundle drain if their state is one of `ended`.
    fn replace(&mut self, at: usize, ended: &[BuildState], state: BuildState) {
        let name = self.records[at].build.name.clone();
        for Record { build, .. } in &mut self.records {
            if build.name == name && ended.contains(&build.state) {
                build.state = BuildState::Draining;
            }
        }
        self.records[at].build.state = state;
    }
}

impl Record {
    /// Records a request without a condition.
    fn request(&mut self, now_ms: u64, percent: u8) {
        (self.requested_ms, self.build.ramp_percent) = (now_ms, percent);
        (self.if_current, self.is_rollback, self.is_forced) = (None, false, false);
    }

    /// Lets the nodes load the build if they lack it. Returns whether they do.
    fn load_if_missing(&mut self) -> bool {
        let is_missing = self.is_pruned || !is_loaded(self.build.state);
        if is_missing {
            (self.is_pruned, self.build.state) = (false, BuildState::Fetching);
        }
        is_missing
    }
}

pub(super) const fn is_loading(state: BuildState) -> bool {
    matches!(state, BuildState::Fetching | BuildState::Verifying)
}

pub(super) const fn is_loaded(state: BuildState) -> bool {
    !matches!(state, BuildState::Fetching | BuildState::Verifying | BuildState::Failed)
}

fn refuse(reasons: Vec<DeploymentError>) -> Predicted<()> {
    if reasons.is_empty() { Ok(()) } else { Err(reasons) }
}
