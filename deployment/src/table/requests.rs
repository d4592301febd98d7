//! The rules for the requests of operators.

use std::collections::BTreeSet;

use super::{BuildTable, Consent, DeployedBuild, is_loading};
use crate::build::{Build, BuildState};
use crate::error::DeploymentError;
use crate::event::{DeploymentRequest, DeploymentSurvey};

/// The maximum number of builds. Every node loads each of them, and each decision sends the whole table.
const BUILDS_MAX: usize = 100;

/// The maximum number of consecutive rollbacks of a bundle. The cluster keeps the bundle of each build to which
/// a rollback can return, and each bundle can take up to 64 MiB.
const RETURNS_MAX: usize = 3;

/// The maximum length of a name or a version in bytes. Both are part of build ids, which people type.
const LABEL_BYTES_MAX: usize = 64;

/// The maximum number of actor types of a build. Every node announces the names of its types to all others.
const TYPES_MAX: usize = 100;

/// The maximum number of actor types of all builds and of a node's own application. A node can announce only slightly
/// more names, and no call reaches a type that no node announces.
const ALL_TYPES_MAX: usize = 1_000;

impl BuildTable {
    pub(super) fn request(
        &mut self,
        now_ms: u64,
        request: DeploymentRequest,
        survey: &DeploymentSurvey,
    ) -> Result<Build, DeploymentError> {
        let at = match request {
            DeploymentRequest::Activate {
                name,
                version,
                object,
                types,
                schema,
                ramp,
                if_current: expected,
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
                let new = DeployedBuild {
                    build,
                    schema,
                    take_over,
                    consent: if take_over { Consent::TakeOver } else { Consent::Absent },
                    expected,
                    requested: 0,
                    promoted: 0,
                    replaced: Vec::new(),
                    returning: false,
                    pruned: false,
                };
                self.activate(new, survey)?
            }
            DeploymentRequest::Ramp { build, percent } => self.ramp(&build, percent)?,
            DeploymentRequest::Promote { build } => {
                let at = self.loaded(&build)?;
                if self.builds[at].build.state != BuildState::Current {
                    self.check_consent(&self.builds[at], 100)?;
                    self.renew(at);
                    self.promote(at);
                }
                at
            }
            DeploymentRequest::Rollback { name, force } => {
                if !force {
                    self.check_rollback(&name, survey)?;
                }
                self.roll_back(&name, force)?
            }
            DeploymentRequest::Prune { build, dry_run } => {
                return self.prune(build.as_deref(), dry_run, survey);
            }
        };
        Ok(self.builds[at].build.clone())
    }

    fn activate(
        &mut self,
        mut new: DeployedBuild,
        survey: &DeploymentSurvey,
    ) -> Result<usize, DeploymentError> {
        check(&new.build)?;
        let (name, version) = (new.build.name.clone(), new.build.version.clone());
        let is_same = |old: &DeployedBuild| old.build.name == name && old.build.version == version;
        // A pruned build keeps its version, too. Other content would displace a build to which a rollback can return.
        let known = self.builds.iter().position(is_same);
        if let Some(at) = known {
            let Build { build_id, object, state, .. } = &self.builds[at].build;
            if *object != new.build.object {
                return Err(DeploymentError::OtherContent { build_id: build_id.clone() });
            }
            if is_loading(*state) || state.is_running() {
                return Ok(at);
            }
        }
        self.check_current(&new)?;
        self.check_share(&new.build, new.build.ramp_percent)?;
        self.check_types(&new, survey)?;
        self.check_room_for_types(&new.build, survey)?;
        new.take_over |= self.taking_over(&new.build.name).next().is_some();
        self.check_consent(&new, new.build.ramp_percent)?;
        if let Some(at) = known {
            self.activate_again(at, new);
            return Ok(at);
        }
        let builds = self.builds().count();
        if builds >= BUILDS_MAX {
            return Err(DeploymentError::TooMany { builds });
        }
        self.forget_pruned(BUILDS_MAX - 1);
        new.build.types.sort_unstable();
        new.build.types.dedup();
        self.decision += 1;
        new.requested = self.decision;
        self.builds.push(new);
        Ok(self.builds.len() - 1)
    }

    /// Pruned builds count, because a rollback loads them again. A build without new types always has room.
    fn check_room_for_types(&self, new: &Build, survey: &DeploymentSurvey) -> Result<(), DeploymentError> {
        let mut names: BTreeSet<&String> = self.builds.iter().flat_map(|it| &it.build.types).collect();
        let known = names.len();
        names.extend(&new.types);
        let types = names.len().saturating_add(survey.own_types);
        if names.len() > known && types > ALL_TYPES_MAX {
            return Err(DeploymentError::TooManyTypes { types });
        }
        Ok(())
    }

    /// Forgets pruned builds, the oldest first, until there are at most `most` builds.
    fn forget_pruned(&mut self, most: usize) {
        while self.builds.len() > most {
            let pruned = self.builds.iter().enumerate().filter(|(_, build)| build.pruned);
            let Some((oldest, _)) = pruned.min_by_key(|(_, build)| build.promoted) else { return };
            self.builds.remove(oldest);
        }
    }

    /// Activates a build that the table already contains: it runs no actors, failed to load, or was pruned.
    fn activate_again(&mut self, at: usize, new: DeployedBuild) {
        self.renew(at);
        let old = &mut self.builds[at];
        old.build.ramp_percent = new.build.ramp_percent;
        (old.expected, old.take_over, old.consent) = (new.expected, new.take_over, new.consent);
        if std::mem::take(&mut old.pruned) || old.build.state == BuildState::Failed {
            self.set(at, BuildState::Fetching, String::new());
        } else {
            self.start(at);
        }
    }

    fn ramp(&mut self, build: &str, percent: u8) -> Result<usize, DeploymentError> {
        check_percent(percent)?;
        let at = self.loaded(build)?;
        self.check_share(&self.builds[at].build, percent)?;
        let Build { build_id, name, state, ramp_percent, .. } = &self.builds[at].build;
        let runs = state.is_running();
        if runs && percent < *ramp_percent {
            let (build_id, name) = (build_id.clone(), name.clone());
            return Err(DeploymentError::LowerShare { build_id, name, percent: *ramp_percent });
        }
        if !runs || percent != *ramp_percent {
            self.check_consent(&self.builds[at], percent)?;
            self.builds[at].build.ramp_percent = percent;
            self.builds[at].expected = None;
            self.renew(at);
            self.start(at);
        }
        Ok(at)
    }

    /// Refuses a rollback if the earlier build cannot read some states or would get actors of another bundle, or if the
    /// nodes have examined other builds.
    fn check_rollback(&self, name: &str, survey: &DeploymentSurvey) -> Result<(), DeploymentError> {
        let Some((earlier, newer)) = self.rolled_back(name)? else { return Ok(()) };
        let id = |build: &DeployedBuild| build.build.build_id.clone();
        let moving = self.rolled_back_ids(name)?;
        if survey.counted_for.as_ref().is_some_and(|counted_for| *counted_for != moving) {
            return Err(DeploymentError::NotCurrent { found: self.current(name).map(id) });
        }
        // The survey does not cover the states that another bundle has written. The end of a ramp promotes no build.
        if let Some(earlier) = earlier.filter(|_| newer.build.state == BuildState::Current) {
            self.check_owners(&earlier.build, 100)?;
        }
        match survey.unreadable {
            0 => Ok(()),
            actors => Err(DeploymentError::Unreadable { build_id: earlier.map(id), actors }),
        }
    }

    /// Cancels the last deployment of the bundle if its build is still loading or ramping up. Otherwise returns to the
    /// earlier build. Returns the index of the build that is current afterwards or, if there is none, of the cancelled
    /// build.
    fn roll_back(&mut self, name: &str, force: bool) -> Result<usize, DeploymentError> {
        if let Some(at) = self.unfinished(name) {
            match self.builds[at].build.state {
                BuildState::Ramping => {
                    self.assign(at, BuildState::Draining, "its ramp was rolled back".to_owned());
                }
                _ => self.set(at, BuildState::Failed, "its activation was rolled back".to_owned()),
            }
            let is_current =
                |it: &DeployedBuild| it.build.name == name && it.build.state == BuildState::Current;
            return Ok(self.builds.iter().position(is_current).unwrap_or(at));
        }
        let at = self.earlier(name)?;
        self.renew(at);
        let build = &mut self.builds[at];
        build.returning = true;
        build.consent = if force { Consent::Force } else { Consent::Absent };
        let state = build.build.state;
        if std::mem::take(&mut build.pruned) || state == BuildState::Failed || is_loading(state) {
            // The nodes must load the build before it can become current.
            (build.expected, build.build.ramp_percent) = (None, 100);
            self.set(at, BuildState::Fetching, String::new());
        } else {
            self.promote(at);
        }
        Ok(at)
    }

    /// The most recently requested build of the bundle that is still loading or ramping up. A loading build does not
    /// count if a build that was requested later already runs, because the loading build will never get actors.
    pub(super) fn unfinished(&self, name: &str) -> Option<usize> {
        let is_unfinished = |it: &DeployedBuild| {
            let state = it.build.state;
            let is_coming = is_loading(state) && !self.is_overtaken(it);
            it.build.name == name && !it.pruned && (is_coming || state == BuildState::Ramping)
        };
        let unfinished = self.builds.iter().enumerate().filter(|(_, it)| is_unfinished(it));
        unfinished.max_by_key(|(_, it)| it.requested).map(|(at, _)| at)
    }

    /// The build that was current before the present one was activated.
    pub(super) fn earlier(&self, name: &str) -> Result<usize, DeploymentError> {
        let is_earlier = |it: &DeployedBuild| {
            it.build.name == name && it.build.state != BuildState::Current && !it.replaced.is_empty()
        };
        let earlier = self.builds.iter().enumerate().filter(|(_, it)| is_earlier(it));
        let last = earlier.max_by_key(|(_, it)| it.replaced.last().copied());
        let none = || match self.builds.iter().any(|it| it.build.name == name) {
            true => DeploymentError::NoEarlierBuild { name: name.to_owned() },
            false => DeploymentError::UnknownBuild { build: name.to_owned() },
        };
        last.map(|(at, _)| at).ok_or_else(none)
    }

    /// Forgets the oldest decisions that rollbacks could undo, until there are at most [`RETURNS_MAX`].
    pub(super) fn limit_returns(&mut self, name: &str) {
        let of_name = self.builds.iter().filter(|it| it.build.name == name);
        let mut decisions: Vec<u64> = of_name.flat_map(|it| it.replaced.iter().copied()).collect();
        decisions.sort_unstable();
        let first = decisions.len().checked_sub(RETURNS_MAX).map_or(0, |first| decisions[first]);
        for build in self.builds.iter_mut().filter(|it| it.build.name == name) {
            build.replaced.retain(|decision| *decision >= first);
        }
    }

    fn prune(
        &mut self,
        build: Option<&str>,
        dry_run: bool,
        survey: &DeploymentSurvey,
    ) -> Result<Build, DeploymentError> {
        let is_over = |it: &DeployedBuild| {
            !it.pruned && matches!(it.build.state, BuildState::Drained | BuildState::Failed)
        };
        let at = match build {
            Some(build) => self.place(build)?,
            None => self.builds.iter().position(is_over).ok_or(DeploymentError::NothingToPrune)?,
        };
        let found = self.builds[at].build.clone();
        let mut reasons = self.why_needed(&self.builds[at]);
        // The reports of the nodes repeat the reasons from the table, so duplicates are skipped.
        let needs = survey.needs.get(&found.build_id).into_iter().flatten();
        let others: Vec<String> = needs.filter(|need| !reasons.contains(need)).cloned().collect();
        reasons.extend(others);
        if !reasons.is_empty() {
            return Err(DeploymentError::Needed { build_id: found.build_id, reasons });
        }
        if !dry_run {
            self.decision += 1;
            self.builds[at].pruned = true;
            if found.state == BuildState::Current {
                // Forget the whole bundle. A rollback would take its types back, and without a current build
                // nothing would check the stored states.
                self.builds.retain(|it| it.build.name != found.name);
                self.assigned = self.decision;
            }
            // A pruned build stays in the table only if a rollback can return to it.
            self.builds.retain(|it| !it.pruned || !it.replaced.is_empty());
        }
        Ok(found)
    }

    /// The index of a build that the nodes have loaded.
    fn loaded(&self, build: &str) -> Result<usize, DeploymentError> {
        let at = self.place(build)?;
        let Build { build_id, state, .. } = &self.builds[at].build;
        if is_loading(*state) || *state == BuildState::Failed {
            return Err(DeploymentError::NotReady { build_id: build_id.clone(), state: *state });
        }
        Ok(at)
    }

    /// The running builds of the bundle `name` that are allowed to take over types from other bundles
    /// or from the nodes.
    fn taking_over(&self, name: &str) -> impl Iterator<Item = &DeployedBuild> {
        self.builds().filter(move |it| it.build.state.is_running() && it.take_over && it.build.name == name)
    }

    /// Refuses to give a build actors of another bundle, unless that completes an activation with `take_over`.
    pub(super) fn check_consent(&self, build: &DeployedBuild, percent: u8) -> Result<(), DeploymentError> {
        let may_take = match build.consent {
            Consent::TakeOver => true,
            Consent::Absent | Consent::Force => false,
            Consent::Unrecorded => build.take_over,
        };
        if may_take || percent == 0 { Ok(()) } else { self.check_owners(&build.build, percent) }
    }

    /// Refuses a share with which `build` would get actors that another bundle runs now.
    fn check_owners(&self, build: &Build, percent: u8) -> Result<(), DeploymentError> {
        for actor_type in &build.types {
            let (current, ramping) = self.of_type(actor_type);
            // A ramp keeps its actors when one current build replaces another.
            let ramping = ramping.filter(|_| percent < 100 || current.is_none());
            if let Some(other) = current.into_iter().chain(ramping).find(|it| it.build.name != build.name) {
                let owner = other.build.build_id.clone();
                return Err(DeploymentError::TypeTaken { actor_type: actor_type.clone(), owner });
            }
        }
        Ok(())
    }

    /// Refuses the new build if one of its actor types belongs to another bundle or is compiled into the nodes. There
    /// are two exceptions: the new build has `take_over` set, or a running build of the same bundle has already taken
    /// the type over.
    fn check_types(&self, new: &DeployedBuild, survey: &DeploymentSurvey) -> Result<(), DeploymentError> {
        if new.take_over {
            return Ok(());
        }
        let is_taken =
            |actor_type: &&String| self.taking_over(&new.build.name).any(|it| it.has_type(actor_type));
        for actor_type in new.build.types.iter().filter(|actor_type| !is_taken(actor_type)) {
            let has_it = |other: &&DeployedBuild| {
                let is_gone = matches!(other.build.state, BuildState::Failed | BuildState::Drained);
                other.build.name != new.build.name && !is_gone && other.has_type(actor_type)
            };
            let other = self.builds().find(has_it).map(|other| other.build.build_id.clone());
            let native = survey.native.contains(actor_type).then(|| "the nodes themselves".to_owned());
            if let Some(owner) = other.or(native) {
                return Err(DeploymentError::TypeTaken { actor_type: actor_type.clone(), owner });
            }
        }
        Ok(())
    }
}

fn check(build: &Build) -> Result<(), DeploymentError> {
    let is_valid = |text: &str| {
        (1..=LABEL_BYTES_MAX).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    };
    for (what, text) in [("name", &build.name), ("version", &build.version)] {
        if !is_valid(text) {
            return Err(DeploymentError::BadName { what: what.to_owned(), text: text.clone() });
        }
    }
    if !(1..=TYPES_MAX).contains(&build.types.len()) {
        return Err(DeploymentError::BadTypes { types: build.types.len() });
    }
    check_percent(build.ramp_percent)
}

fn check_percent(percent: u8) -> Result<(), DeploymentError> {
    if percent > 100 { Err(DeploymentError::BadPercent { percent }) } else { Ok(()) }
}
