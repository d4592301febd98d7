//! Checks every answer of the table of builds, and all that nodes can ask it afterwards, against a model.
//!
//! Some promises are also checked without the model, because the model could share a mistake with the table.

use gritmesh_core::{
    Build, BuildState, BuildTable, DeploymentError, DeploymentEvent, DeploymentRequest, DeploymentSurvey,
};
use gritmesh_runtime::Seed;

use super::model::{BUILDS_MAX, Model, is_loaded};
use super::operators::{BUNDLES, Operators, TYPES};

/// Number of random events in one run.
const EVENTS: u64 = 120;

/// The probability that a run begins with a table that is nearly full. Such a run is slow.
const CROWDED: f64 = 0.03;

/// # Errors
/// If the table differs from the model, or breaks a promise.
pub(super) fn play(seed: u64) -> Result<(), String> {
    lose_a_type(seed.is_multiple_of(2))?;
    let seed = Seed::from_number(seed).child("decisions about builds");
    let (mut rng, mut operators) = (seed.rng(), Operators::new(seed.child("operators").rng()));
    let mut pair = Pair::default();
    let idle = if rng.chance(CROWDED) { BUILDS_MAX as u64 - 3 - rng.below(3) } else { 0 };
    for now_ms in 0..idle {
        pair.handle(now_ms, &idle_activation(now_ms))?;
    }
    for now_ms in idle..idle + EVENTS {
        let (event, actor) = (operators.draw(&pair.table), rng.next_u64().to_string());
        pair.check_event(now_ms, &event, &actor)
            .map_err(|wrong| format!("event {now_ms}, {event:?}: {wrong}"))?;
    }
    let stored =
        serde_json::to_vec(&pair.table).and_then(|bytes| serde_json::from_slice::<BuildTable>(&bytes));
    compare("the table after it was stored", stored.ok(), Some(pair.table))
}

/// A bundle loses its type while its rollback loads. Only `force` takes the type back, and an earlier `take_over`
/// does not. Random events seldom get this far.
fn lose_a_type(force: bool) -> Result<(), String> {
    let requested = |request| DeploymentEvent::Requested(request, DeploymentSurvey::default());
    let push = |name: &str, version: &str, take_over| {
        requested(DeploymentRequest::Activate {
            name: name.to_owned(),
            version: version.to_owned(),
            object: version.to_owned(),
            types: vec!["cart".to_owned()],
            schema: String::new(),
            ramp: None,
            if_current: None,
            take_over,
        })
    };
    let loaded = |build: &str| DeploymentEvent::Loaded { build_id: build.to_owned(), loaded: 1, nodes: 1 };
    let events = [
        push("cart", "1", true),
        loaded("1"),
        push("cart", "2", true),
        loaded("2"),
        push("cart", "3", false),
        loaded("3"),
        requested(DeploymentRequest::Prune { build: Some("2".to_owned()), dry_run: false }),
        requested(DeploymentRequest::Rollback { name: "cart".to_owned(), force }),
        push("stock", "4", true),
        loaded("4"),
        loaded("2"),
        requested(DeploymentRequest::Promote { build: "1".to_owned() }),
        push("cart", "5", false),
        loaded("5"),
    ];
    let mut pair = Pair::default();
    for (now_ms, event) in (0..).zip(&events) {
        pair.check_event(now_ms, event, "ann").map_err(|wrong| format!("a lost type, {event:?}: {wrong}"))?;
    }
    let owner = pair.table.choose("cart", "ann").map(|it| it.build.name.as_str());
    compare("the owner of a lost type", owner, Some(if force { "cart" } else { "stock" }))
}

/// Activates a build that only takes room.
fn idle_activation(number: u64) -> DeploymentEvent {
    let request = DeploymentRequest::Activate {
        name: "idle".to_owned(),
        version: number.to_string(),
        object: number.to_string(),
        types: vec!["idle".to_owned()],
        schema: String::new(),
        ramp: None,
        if_current: None,
        take_over: false,
    };
    DeploymentEvent::Requested(request, DeploymentSurvey::default())
}

/// A table and its model, which get the same events.
#[derive(Clone, Default)]
struct Pair {
    table: BuildTable,
    model: Model,
}

impl Pair {
    fn check_event(&mut self, now_ms: u64, event: &DeploymentEvent, actor: &str) -> Result<(), String> {
        let before = self.clone();
        self.handle(now_ms, event)?;
        // Refusals, dry runs and repetitions are no decisions.
        compare("whether the table changes", self.table != before.table, self.model != before.model)?;
        if self.table != before.table {
            check_promises(&before.table, &self.table)?;
            self.check_builds()?;
        }
        self.check_actor(actor)
    }

    fn handle(&mut self, now_ms: u64, event: &DeploymentEvent) -> Result<(), String> {
        let mut answer = self.table.handle(now_ms, event.clone());
        match &mut answer {
            Ok(build) => build.detail.clear(),
            Err(DeploymentError::Needed { reasons, .. }) => reasons.clear(),
            Err(_) => {}
        }
        match (answer, self.model.handle(now_ms, event)) {
            (Ok(build), Ok(expected)) if build == expected => Ok(()),
            (Err(reason), Err(reasons)) if reasons.contains(&reason) => Ok(()),
            (answer, expected) => Err(format!("the answer is {answer:?}, not {expected:?}")),
        }
    }

    fn check_builds(&self) -> Result<(), String> {
        let Self { table, model } = self;
        compare("the number of builds", table.builds().count(), model.builds().count())?;
        for (found, expected) in table.builds().zip(model.builds()) {
            let build = Build { detail: String::new(), ..found.build.clone() };
            compare(
                "a build, its schema, whether it takes over, and whether it is needed",
                (&build, &found.schema, found.take_over, !table.why_needed(found).is_empty()),
                (&expected.build, &expected.schema, expected.take_over, model.is_needed(&expected.build)),
            )?;
        }
        for name in BUNDLES {
            compare("the builds of a rollback", table.rolled_back_ids(name), model.moved_by_rollback(name))?;
        }
        compare::<Vec<&str>>("the stored bundles", table.objects().collect(), model.objects().collect())
    }

    /// Checks which build runs the actor with this id, for each type.
    fn check_actor(&self, actor: &str) -> Result<(), String> {
        // Nodes of all releases must compute the same rank.
        let hash = blake3::hash(actor.as_bytes());
        let first = hash.as_bytes().first_chunk::<8>().expect("a hash has 32 bytes");
        let rank = (u64::from_be_bytes(*first) % 100) as u8;
        for actor_type in TYPES {
            let found = self.table.choose(actor_type, actor).map(|it| &it.build.build_id);
            let expected = self.model.runs(actor_type, rank).map(|build| &build.build_id);
            compare("the build of an actor", (actor_type, rank, found), (actor_type, rank, expected))?;
        }
        Ok(())
    }
}

/// Checks a change of the table without the model.
fn check_promises(before: &BuildTable, after: &BuildTable) -> Result<(), String> {
    let (old, new) = (shares(before), shares(after));
    let is_assigned =
        if old == new { after.assigned() == before.assigned() } else { after.assigned() == after.decision() };
    let is_single = |(build, state, _): &(&str, BuildState, u8)| {
        let name = after.find(build).ok().map(|it| &it.build.name);
        after.builds().filter(|it| it.build.state == *state && Some(&it.build.name) == name).count() == 1
    };
    let is_ready = |actor_type: &&str| {
        let state = after.of_type(actor_type).0.map(|it| it.build.state);
        match state {
            Some(state) => is_loaded(state) && state != BuildState::Drained,
            None => before.of_type(actor_type).0.is_none(),
        }
    };
    let has_reason =
        after.builds().all(|it| it.build.state != BuildState::Failed || !it.build.detail.is_empty());
    let promises = [
        ("a change has a new number", after.decision() > before.decision()),
        ("exactly the decisions that move actors count as assignments", is_assigned),
        ("a bundle has at most one current build and one ramp", new.iter().all(is_single)),
        ("the actors of a type keep a loaded build that is not drained", TYPES.iter().all(is_ready)),
        ("a failed build has a reason", has_reason),
    ];
    match promises.into_iter().find(|(_, holds)| !holds) {
        Some((promise, _)) => Err(format!("it is not true that {promise}: {old:?} becomes {new:?}")),
        None => Ok(()),
    }
}

/// The ids, states and shares of the running builds.
fn shares(table: &BuildTable) -> Vec<(&str, BuildState, u8)> {
    let running = table.builds().map(|it| &it.build).filter(|build| build.state.is_running());
    running.map(|build| (build.build_id.as_str(), build.state, build.ramp_percent)).collect()
}

fn compare<T: PartialEq + std::fmt::Debug>(what: &str, found: T, expected: T) -> Result<(), String> {
    if found == expected { Ok(()) } else { Err(format!("{what}: {found:?}, not {expected:?}")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_agrees_with_the_model() {
        for seed in 0..500 {
            assert_eq!(play(seed), Ok(()), "seed {seed}");
        }
    }

    #[test]
    fn a_table_that_has_missed_an_event_is_noticed() {
        let mut pair = Pair::default();
        pair.model.handle(0, &idle_activation(0)).unwrap();
        let wrong = pair.check_event(1, &idle_activation(1), "ann");
        assert_eq!(wrong, Err("the number of builds: 1, not 2".to_owned()));
    }
}
