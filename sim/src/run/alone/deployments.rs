//! Simulates the table of builds by itself: operators make requests in any order, while nodes load builds at any
//! speed. No actor may change its build unless a request explains the change, and every decision must follow the
//! documented rules.

mod decisions;
mod model;
mod operators;

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_core::{BuildTable, DeploymentEvent, DeploymentRequest, DeploymentSurvey};
use gritmesh_runtime::{Rng, Seed};

/// The name of the bundle and of its actor type.
const NAME: &str = "shop";

const BUILDS: u64 = 4;
const NODES: u32 = 3;
const ACTORS: usize = 10;
const EVENTS: u64 = 60;

/// The facts against which the table is checked. Each build is named by the id of the large object with its bundle.
#[derive(Default)]
struct Facts {
    /// The times of the first and of the last request for each build.
    requests: BTreeMap<String, (u64, u64)>,
    /// The builds that most nodes have loaded.
    loaded: BTreeSet<String>,
}

/// Simulates one table of builds for each kind of check.
///
/// # Errors
/// If an actor changes its build although no request explains the change, or a decision breaks a rule.
pub(super) fn play(seed: u64) -> Result<(), String> {
    play_moves(seed)?;
    fill_with_types(seed)?;
    take_over_at_limit()?;
    reuse_pruned_version()?;
    decisions::play(seed)
}

/// Nodes can announce all actor types. A new version of a bundle has room, even if the nodes have gained types meanwhile.
fn fill_with_types(seed: u64) -> Result<(), String> {
    let mut table = BuildTable::default();
    let mut activate = |bundle: usize, version: &str, own_types| {
        let request = DeploymentRequest::Activate {
            types: (0..10).map(|number| format!("type-{bundle}-{number}")).collect(),
            name: format!("bundle-{bundle}"),
            version: version.to_owned(),
            object: format!("{bundle}-{version}"),
            schema: String::new(),
            ramp: None,
            if_current: None,
            take_over: false,
        };
        let survey = DeploymentSurvey { own_types, ..DeploymentSurvey::default() };
        table.handle(0, DeploymentEvent::Requested(request, survey)).is_ok()
    };
    let own_types = 980 + (seed % 2) as usize;
    let accepted = [activate(0, "1", own_types), activate(1, "1", own_types), activate(0, "2", 1_000)];
    if accepted != [true, own_types == 980, true] {
        return Err(format!(
            "beside {own_types} actor types, bundles of 10 types are accepted: {accepted:?}"
        ));
    }
    Ok(())
}

/// A type counts once, also if this build or an earlier one takes it over from the nodes.
fn take_over_at_limit() -> Result<(), String> {
    let own: Vec<String> = (0..999).map(|number| format!("own-{number}")).collect();
    let mut table = BuildTable::default();
    for (name, has_room) in [("own-0", true), ("new-0", true), ("own-1", true), ("new-1", false)] {
        let types = vec![name.to_owned()];
        let own_types = table.count_own_types(own.iter().map(String::as_str), &types);
        let request = DeploymentRequest::Activate {
            types,
            name: name.to_owned(),
            version: "1".to_owned(),
            object: name.to_owned(),
            schema: String::new(),
            ramp: None,
            if_current: None,
            take_over: true,
        };
        let survey = DeploymentSurvey { own_types, ..DeploymentSurvey::default() };
        let outcome = table.handle(0, DeploymentEvent::Requested(request, survey));
        if outcome.is_ok() != has_room {
            return Err(format!("beside 999 actor types, a bundle with the type `{name}` gets {outcome:?}"));
        }
    }
    Ok(())
}

/// Other content under the version of a pruned build does not take that build away from a rollback.
fn reuse_pruned_version() -> Result<(), String> {
    let requested = |request| DeploymentEvent::Requested(request, DeploymentSurvey::default());
    let push = |version: &str, object: &str| {
        requested(DeploymentRequest::Activate {
            types: vec![NAME.to_owned()],
            name: NAME.to_owned(),
            version: version.to_owned(),
            object: object.to_owned(),
            schema: String::new(),
            ramp: None,
            if_current: None,
            take_over: false,
        })
    };
    let loaded = |build: &str| DeploymentEvent::Loaded { build_id: build.to_owned(), loaded: 1, nodes: 1 };
    let events = [
        push("1", "first"),
        loaded("first"),
        push("2", "second"),
        loaded("second"),
        requested(DeploymentRequest::Prune { build: Some("first".to_owned()), dry_run: false }),
        push("1", "other"),
        DeploymentEvent::Unloadable { build_id: "other".to_owned(), reason: "corrupt".to_owned() },
        requested(DeploymentRequest::Rollback { name: NAME.to_owned(), force: false }),
    ];
    let mut table = BuildTable::default();
    let mut answers: Vec<_> = (0..).zip(events).map(|(now_ms, event)| table.handle(now_ms, event)).collect();
    match answers.pop() {
        Some(Ok(build)) if build.object == "first" => Ok(()),
        other => {
            Err(format!("after a pruned version was sent with other content, a rollback gets {other:?}"))
        }
    }
}

/// Follows some actors of one bundle from build to build.
fn play_moves(seed: u64) -> Result<(), String> {
    let mut rng = Seed::from_number(seed).rng();
    let (mut table, mut facts) = (BuildTable::default(), Facts::default());
    let mut before = builds_of_actors(&table);
    for now in 0..EVENTS {
        let event = draw(&mut rng);
        let subject = table.handle(now, event.clone()).ok().map(|build| build.object);
        subject.iter().for_each(|subject| facts.record(now, &event, subject));
        let after = builds_of_actors(&table);
        for (from, to) in before.iter().zip(&after).filter(|(from, to)| from != to) {
            if let Some(why) = facts.objection(&event, subject.as_ref(), (from.as_ref(), to.as_ref())) {
                return Err(format!("event {now}, {event:?}, moves an actor from {from:?} to {to:?}: {why}"));
            }
        }
        before = after;
    }
    Ok(())
}

fn builds_of_actors(table: &BuildTable) -> Vec<Option<String>> {
    let build_of = |actor: usize| table.choose(NAME, &actor.to_string()).map(|it| it.build.object.clone());
    (0..ACTORS).map(build_of).collect()
}

fn draw(rng: &mut Rng) -> DeploymentEvent {
    let (build, name) = (format!("b{}", rng.below(BUILDS)), NAME.to_owned());
    let percent = if rng.chance(0.4) { 100 } else { rng.below(100) as u8 };
    let request = match rng.below(16) {
        0..=3 => DeploymentRequest::Activate {
            types: vec![name.clone()],
            name,
            version: build.clone(),
            object: build,
            schema: String::new(),
            ramp: Some(percent),
            if_current: None,
            take_over: false,
        },
        4..=6 => DeploymentRequest::Ramp { build, percent },
        7 => DeploymentRequest::Promote { build },
        8 => DeploymentRequest::Rollback { name, force: false },
        9 => DeploymentRequest::Prune { build: Some(build), dry_run: false },
        10 => return DeploymentEvent::Unloadable { build_id: build, reason: "corrupt".to_owned() },
        11 => return DeploymentEvent::Surveyed { build_id: build, needs: Vec::new() },
        _ => {
            let loaded = 1 + rng.below(NODES.into()) as u32;
            return DeploymentEvent::Loaded { build_id: build, loaded, nodes: NODES };
        }
    };
    DeploymentEvent::Requested(request, DeploymentSurvey::default())
}

impl Facts {
    /// Records an event that the table has accepted. `subject` is the build that `BuildTable::handle` returned for it.
    fn record(&mut self, now: u64, event: &DeploymentEvent, subject: &str) {
        match event {
            DeploymentEvent::Requested(DeploymentRequest::Prune { .. }, _) => {
                self.loaded.remove(subject);
            }
            DeploymentEvent::Requested(..) => {
                self.requests.entry(subject.to_owned()).or_insert((now, now)).1 = now
            }
            DeploymentEvent::Loaded { loaded, nodes, .. } if 2 * loaded > *nodes => {
                self.loaded.insert(subject.to_owned());
            }
            _ => {}
        }
    }

    /// Checks that the event justifies moving an actor from one build to another. If it does not, returns the reason.
    /// `subject` is the build that `BuildTable::handle` returned for the event, or `None` if the table has refused the
    /// event.
    fn objection(
        &self,
        event: &DeploymentEvent,
        subject: Option<&String>,
        (from, to): (Option<&String>, Option<&String>),
    ) -> Option<&'static str> {
        let Some(subject) = subject else { return Some("the event was refused") };
        if !to.is_some_and(|to| self.loaded.contains(to)) {
            return Some("most nodes do not have that build");
        }
        match event {
            DeploymentEvent::Requested(DeploymentRequest::Rollback { .. }, _) => None,
            DeploymentEvent::Requested(DeploymentRequest::Prune { .. }, _)
            | DeploymentEvent::Unloadable { .. }
            | DeploymentEvent::Surveyed { .. } => Some("such an event moves no actor"),
            _ if from == Some(subject) => Some("only a rollback takes actors from the build that it names"),
            _ if to != Some(subject) => Some("only a rollback gives actors to a build that it does not name"),
            DeploymentEvent::Requested(..) => None,
            DeploymentEvent::Loaded { .. } => {
                let is_overtaken = self.requests.get(from?)?.0 > self.requests.get(subject)?.1;
                is_overtaken.then_some("its former build was requested later")
            }
        }
    }
}
