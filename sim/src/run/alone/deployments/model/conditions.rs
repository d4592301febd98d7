//! The questions that the model asks before it changes anything: which build is meant, and what speaks against it.

use gritmesh_core::{Build, BuildState, DeploymentError, DeploymentSurvey};

use super::{Model, Predicted, Record, is_loaded, is_loading};

impl Model {
    /// The newest build with this id or hash that is not pruned.
    pub(super) fn find(&self, text: &str) -> Predicted<usize> {
        let found = self.records.iter().rposition(|it| !it.is_pruned && is_named(&it.build, text));
        found.ok_or_else(|| match self.records.iter().rfind(|it| is_named(&it.build, text)) {
            Some(pruned) => vec![DeploymentError::Pruned { build_id: pruned.build.build_id.clone() }],
            None => vec![DeploymentError::UnknownBuild { build: text.to_owned() }],
        })
    }

    pub(super) fn find_loaded(&self, text: &str) -> Predicted<usize> {
        let at = self.find(text)?;
        let Build { build_id, state, .. } = &self.records[at].build;
        if is_loaded(*state) {
            Ok(at)
        } else {
            Err(vec![DeploymentError::NotReady { build_id: build_id.clone(), state: *state }])
        }
    }

    pub(super) fn running(&self, name: &str) -> impl Iterator<Item = &Record> {
        self.builds().filter(move |it| it.build.state.is_running() && it.build.name == name)
    }

    pub(super) fn current(&self, name: &str) -> Option<&Build> {
        self.running(name).map(|it| &it.build).find(|build| build.state == BuildState::Current)
    }

    pub(super) fn with_type(&self, actor_type: &str) -> impl Iterator<Item = &Record> {
        self.builds().filter(move |it| it.build.types.iter().any(|of| of == actor_type))
    }

    /// Of the builds with this type, the one that became current last.
    pub(super) fn last_with(&self, actor_type: &str) -> Option<&Build> {
        let promoted = self.with_type(actor_type).filter(|it| it.promoted_ms.is_some());
        promoted.max_by_key(|it| it.promoted_ms).map(|it| &it.build)
    }

    pub(super) fn is_overtaken(&self, record: &Record) -> bool {
        self.running(&record.build.name).any(|other| other.requested_ms > record.requested_ms)
    }

    /// The activation that a rollback cancels: the last one that ramps up, or that loads and can still get actors.
    pub(super) fn unfinished(&self, name: &str) -> Option<usize> {
        let is_unfinished = |at: &usize| {
            let it = &self.records[*at];
            it.build.name == name
                && (it.build.state == BuildState::Ramping
                    || is_loading(it.build.state) && !self.is_overtaken(it))
        };
        (0..self.records.len()).filter(is_unfinished).max_by_key(|at| self.records[*at].requested_ms)
    }

    /// The build to which a rollback returns.
    pub(super) fn earlier(&self, name: &str) -> Result<usize, DeploymentError> {
        let current = self.current(name).map(|build| &build.build_id);
        let last = self.returns.get(name).and_then(|ids| ids.iter().rfind(|id| Some(*id) != current));
        match self.records.iter().position(|it| Some(&it.build.build_id) == last) {
            Some(at) => Ok(at),
            None if self.records.iter().any(|it| it.build.name == name) => {
                Err(DeploymentError::NoEarlierBuild { name: name.to_owned() })
            }
            None => Err(DeploymentError::UnknownBuild { build: name.to_owned() }),
        }
    }

    /// The reasons against a rollback that moves actors between the builds `moved`.
    pub(super) fn against_rollback(
        &self,
        name: &str,
        moved: &[String],
        survey: &DeploymentSurvey,
    ) -> Vec<DeploymentError> {
        let promoted = self.earlier(name).ok().filter(|_| self.unfinished(name).is_none());
        let taken = promoted.map_or_else(Vec::new, |at| self.taken_actors(&self.records[at].build, 100));
        if survey.counted_for.as_deref().is_some_and(|counted_for| counted_for != moved) {
            vec![self.not_current(name)]
        } else if !taken.is_empty() {
            taken
        } else if survey.unreadable > 0 {
            let build_id = (moved.len() == 2).then(|| moved[0].clone());
            vec![DeploymentError::Unreadable { build_id, actors: survey.unreadable }]
        } else {
            Vec::new()
        }
    }

    /// The refusals of a new share for a build that may not take types over.
    pub(super) fn without_consent(&self, record: &Record, percent: u8) -> Vec<DeploymentError> {
        if record.may_take { Vec::new() } else { self.taken_actors(&record.build, percent) }
    }

    /// The refusals of a share that takes actors from other bundles.
    fn taken_actors(&self, build: &Build, percent: u8) -> Vec<DeploymentError> {
        let mut reasons = Vec::new();
        for of in &build.types {
            let losers = match percent {
                0 => [None, None],
                100 => [self.last_with(of).or_else(|| self.runs(of, 0)), None],
                _ => [self.last_with(of), self.runs(of, 0)],
            };
            for other in losers.into_iter().flatten().filter(|other| other.name != build.name) {
                let owner = other.build_id.clone();
                reasons.push(DeploymentError::TypeTaken { actor_type: of.clone(), owner });
            }
        }
        reasons
    }

    /// The refusal of a request that expects another current build.
    pub(super) fn unexpected(&self, record: &Record) -> Option<DeploymentError> {
        let (expected, name) = (record.if_current.as_ref()?, &record.build.name);
        self.current(name).is_none_or(|current| !is_named(current, expected)).then(|| self.not_current(name))
    }

    fn not_current(&self, name: &str) -> DeploymentError {
        DeploymentError::NotCurrent { found: self.current(name).map(|build| build.build_id.clone()) }
    }

    /// The refusals of a share with which some actors of another ramp would return to older code.
    pub(super) fn larger_ramps(&self, build: &Build, percent: u8) -> Vec<DeploymentError> {
        let ramps = self.builds().map(|it| &it.build).filter(|other| other.state == BuildState::Ramping);
        ramps
            .filter(|other| other.build_id != build.build_id && percent > 0 && percent < other.ramp_percent)
            .filter(|other| other.name == build.name || other.types.iter().any(|of| build.types.contains(of)))
            .map(lower_share)
            .collect()
    }

    /// The refusals of the types that belong to the nodes or to other bundles.
    pub(super) fn taken_types(&self, new: &Record, native: &[String]) -> Vec<DeploymentError> {
        let (name, mut reasons) = (&new.build.name, Vec::new());
        for of in &new.build.types {
            if new.take_over || self.running(name).any(|it| it.take_over && it.build.types.contains(of)) {
                continue;
            }
            let mut owners: Vec<String> = self
                .with_type(of)
                .filter(|it| it.build.name != *name)
                .filter(|it| !matches!(it.build.state, BuildState::Failed | BuildState::Drained))
                .map(|it| it.build.build_id.clone())
                .collect();
            owners.extend(native.contains(of).then(|| "the nodes themselves".to_owned()));
            reasons.extend(
                owners.into_iter().map(|owner| DeploymentError::TypeTaken { actor_type: of.clone(), owner }),
            );
        }
        reasons
    }
}

/// The reasons why no cluster accepts a build.
pub(super) fn invalid(build: &Build) -> Vec<DeploymentError> {
    let is_allowed = |sign: char| sign.is_ascii_alphanumeric() || matches!(sign, '.' | '_' | '-');
    let mut reasons = Vec::new();
    for (what, text) in [("name", &build.name), ("version", &build.version)] {
        if text.is_empty() || text.len() > 64 || !text.chars().all(is_allowed) {
            reasons.push(DeploymentError::BadName { what: what.to_owned(), text: text.clone() });
        }
    }
    let (types, percent) = (build.types.len(), build.ramp_percent);
    reasons.extend((types == 0 || types > 100).then_some(DeploymentError::BadTypes { types }));
    reasons.extend((percent > 100).then_some(DeploymentError::BadPercent { percent }));
    reasons
}

pub(super) fn lower_share(larger: &Build) -> DeploymentError {
    let (build_id, name) = (larger.build_id.clone(), larger.name.clone());
    DeploymentError::LowerShare { build_id, name, percent: larger.ramp_percent }
}

fn is_named(build: &Build, text: &str) -> bool {
    build.build_id == text || build.object == text
}
