use proptest::prelude::*;

use super::*;
use crate::event::{DeploymentRequest, DeploymentSurvey};

/// A table, with a clock that advances with each event.
#[derive(Default)]
struct Deployer {
    table: BuildTable,
    now_ms: u64,
}

impl Deployer {
    fn handle(&mut self, event: DeploymentEvent) -> Result<Build, DeploymentError> {
        self.now_ms += 1;
        self.table.handle(self.now_ms, event)
    }

    fn request(&mut self, request: DeploymentRequest) -> Result<Build, DeploymentError> {
        self.handle(DeploymentEvent::Requested(request, DeploymentSurvey::default()))
    }

    /// Lets most nodes load a build.
    fn load(&mut self, build: &Build) -> BuildState {
        let build_id = build.build_id.clone();
        self.handle(DeploymentEvent::Loaded { build_id, loaded: 2, nodes: 3 }).unwrap().state
    }

    /// Activates a version of the bundle `cart` and loads it.
    fn deploy(&mut self, version: &str) -> Build {
        let build = self.request(activate("cart", version)).unwrap();
        assert_eq!(self.load(&build), BuildState::Current, "{version}");
        build
    }

    fn survey(&mut self, build: &Build, needs: &[&str]) -> BuildState {
        let (build_id, needs) = (build.build_id.clone(), needs.iter().map(|it| (*it).to_owned()).collect());
        self.handle(DeploymentEvent::Surveyed { build_id, needs }).unwrap().state
    }

    fn state(&self, build: &Build) -> BuildState {
        self.table.find(&build.build_id).unwrap().build.state
    }

    /// The version that runs an actor.
    fn version(&self, id: &str) -> Option<&str> {
        self.table.choose("cart", id).map(|build| build.build.version.as_str())
    }
}

fn activate(name: &str, version: &str) -> DeploymentRequest {
    DeploymentRequest::Activate {
        name: name.into(),
        version: version.into(),
        object: format!("{name}{version}"),
        types: vec!["cart".into()],
        schema: String::new(),
        ramp: None,
        if_current: None,
        take_over: false,
    }
}

fn roll_back() -> DeploymentRequest {
    DeploymentRequest::Rollback { name: "cart".into(), force: false }
}

fn prune(build: Option<&Build>) -> DeploymentRequest {
    DeploymentRequest::Prune { build: build.map(|build| build.build_id.clone()), dry_run: false }
}

#[test]
fn a_build_runs_only_after_most_nodes_have_loaded_it() {
    let mut deployer = Deployer::default();
    let old = deployer.deploy("1");
    let new = deployer.request(activate("cart", "2")).unwrap();
    assert_eq!((new.state, deployer.version("ann")), (BuildState::Fetching, Some("1")));
    let loaded = DeploymentEvent::Loaded { build_id: new.build_id.clone(), loaded: 1, nodes: 3 };
    assert_eq!(deployer.handle(loaded).unwrap().state, BuildState::Verifying);
    assert_eq!(deployer.version("ann"), Some("1"));
    assert_eq!(deployer.load(&new), BuildState::Current);
    assert_eq!((deployer.version("ann"), deployer.state(&old)), (Some("2"), BuildState::Draining));
    let again = deployer.request(activate("cart", "2")).unwrap();
    assert_eq!(again.build_id, new.build_id, "the same content is the same build");
}

#[test]
fn an_older_activation_never_replaces_a_newer_one() {
    let mut deployer = Deployer::default();
    let older = deployer.request(activate("cart", "1")).unwrap();
    let newer = deployer.request(activate("cart", "2")).unwrap();
    assert_eq!(deployer.load(&newer), BuildState::Current);
    assert_eq!(deployer.load(&older), BuildState::Inactive, "its nodes were slower");
    assert_eq!(deployer.version("ann"), Some("2"));

    let (three, four) = (deployer.request(activate("cart", "3")), deployer.request(activate("cart", "4")));
    assert_eq!(deployer.load(&three.unwrap()), BuildState::Current);
    assert_eq!(deployer.load(&four.unwrap()), BuildState::Current, "its request is newer");
}

#[test]
fn a_rollback_ends_an_activation_that_has_not_ended_and_returns_to_the_build_before() {
    let mut deployer = Deployer::default();
    let (one, two) = (deployer.deploy("1"), deployer.deploy("2"));
    let three = deployer.request(activate("cart", "3")).unwrap();
    assert_eq!(deployer.request(roll_back()).unwrap().build_id, two.build_id, "it stays current");
    assert_eq!(deployer.state(&three), BuildState::Failed);
    assert_eq!((deployer.load(&three), deployer.version("ann")), (BuildState::Failed, Some("2")));

    assert_eq!(deployer.request(roll_back()).unwrap().build_id, one.build_id);
    deployer.deploy("4");
    assert_eq!(deployer.request(roll_back()).unwrap().build_id, one.build_id, "not to {}", two.build_id);
}

#[test]
fn an_activation_that_expects_another_build_changes_nothing() {
    let mut deployer = Deployer::default();
    let first = deployer.deploy("1");
    let expecting = |version, expected: &str| match activate("cart", version) {
        DeploymentRequest::Activate { name, version, object, types, schema, ramp, take_over, .. } => {
            let if_current = Some(expected.to_owned());
            DeploymentRequest::Activate { name, version, object, types, schema, ramp, if_current, take_over }
        }
        other => other,
    };
    let two = deployer.request(expecting("2", &first.build_id)).unwrap();
    let three = deployer.request(expecting("3", &first.object)).unwrap();
    assert_eq!(deployer.load(&three), BuildState::Current);
    assert_eq!(deployer.load(&two), BuildState::Inactive);
    let refused = deployer.request(expecting("4", &first.build_id));
    assert_eq!(refused, Err(DeploymentError::NotCurrent { found: Some(three.build_id) }));
}

#[test]
fn the_expected_build_is_checked_again_after_the_load() {
    let mut deployer = Deployer::default();
    let first = deployer.deploy("1");
    let [two, three] = ["2", "3"].map(|version| {
        let mut request = activate("cart", version);
        if let DeploymentRequest::Activate { if_current, .. } = &mut request {
            *if_current = Some(first.build_id.clone());
        }
        deployer.request(request).unwrap()
    });
    assert_eq!(deployer.load(&two), BuildState::Current);
    assert_ne!(deployer.load(&three), BuildState::Current, "it is the newer request, but expects version 1");
    assert_eq!(deployer.version("ann"), Some("2"));
}

#[test]
fn a_promotion_ends_the_ramp_of_another_build() {
    let mut deployer = Deployer::default();
    deployer.deploy("1");
    let mut request = activate("cart", "2");
    if let DeploymentRequest::Activate { ramp, .. } = &mut request {
        *ramp = Some(50);
    }
    let two = deployer.request(request).unwrap();
    assert_eq!(deployer.load(&two), BuildState::Ramping);
    deployer.deploy("3");
    assert_eq!(deployer.state(&two), BuildState::Draining);
    assert!((0..20).all(|number| deployer.version(&format!("a{number}")) == Some("3")));
}

#[test]
fn a_ramp_only_grows_until_it_ends() {
    let mut deployer = Deployer::default();
    deployer.deploy("1");
    let new = deployer.request(activate("cart", "2")).unwrap();
    deployer.load(&new);
    deployer.request(roll_back()).unwrap();
    let ids: Vec<String> = (0..500).map(|number| number.to_string()).collect();
    let moved = |deployer: &Deployer| -> Vec<&String> {
        ids.iter().filter(|id| deployer.version(id) == Some("2")).collect()
    };
    let mut before = Vec::new();
    let ramp = |percent| DeploymentRequest::Ramp { build: new.build_id.clone(), percent };
    for (percent, expected) in [(10, 20..80), (40, 150..250)] {
        assert_eq!(deployer.request(ramp(percent)).unwrap().state, BuildState::Ramping);
        let now = moved(&deployer);
        assert!(expected.contains(&now.len()), "{percent} %: {}", now.len());
        assert!(before.iter().all(|id| now.contains(id)), "no actor moves back");
        before = now;
    }
    let lower = deployer.request(ramp(20));
    assert!(matches!(lower, Err(DeploymentError::LowerShare { percent: 40, .. })), "{lower:?}");
    assert_eq!(moved(&deployer), before);
    assert_eq!(deployer.request(roll_back()).unwrap().version, "1");
    assert!(moved(&deployer).is_empty());
    assert_eq!(deployer.table.assigned(), deployer.table.decision(), "some actors have another build now");
}

#[test]
fn a_build_is_pruned_when_nothing_needs_it_and_a_rollback_loads_it_again() {
    let mut deployer = Deployer::default();
    let (old, new) = (deployer.deploy("1"), deployer.deploy("2"));
    assert_eq!(deployer.survey(&old, &["an actor runs"]), BuildState::Draining);
    assert!(matches!(deployer.request(prune(Some(&new))), Err(DeploymentError::Needed { .. })));
    assert_eq!(deployer.request(prune(None)), Err(DeploymentError::NothingToPrune));
    assert_eq!(deployer.survey(&old, &[]), BuildState::Drained);
    assert_eq!(deployer.request(prune(None)).unwrap().build_id, old.build_id);
    assert_eq!(deployer.table.builds().count(), 1);
    assert!(deployer.table.objects().any(|object| object == old.object), "a rollback may need it");

    let returned = deployer.request(roll_back()).unwrap();
    assert_eq!((returned.state, deployer.version("ann")), (BuildState::Fetching, Some("2")));
    assert_eq!(deployer.load(&returned), BuildState::Current);
    assert_eq!((returned.build_id, deployer.version("ann")), (old.build_id, Some("1")));
    assert_eq!(deployer.request(roll_back()), Err(DeploymentError::NoEarlierBuild { name: "cart".into() }));
}

#[test]
fn a_rollback_waits_for_an_earlier_build_that_still_loads() {
    let mut deployer = Deployer::default();
    let (one, two) = (deployer.deploy("1"), deployer.deploy("2"));
    deployer.request(prune(Some(&one))).unwrap();
    deployer.request(activate("cart", "1")).unwrap();
    // A later request overtakes this activation, so a rollback does not end it.
    deployer.deploy("3");
    assert_eq!(deployer.request(roll_back()).unwrap().build_id, two.build_id);
    assert_eq!(deployer.request(roll_back()).unwrap().build_id, one.build_id);
    assert_eq!((deployer.state(&one), deployer.version("ann")), (BuildState::Fetching, Some("2")));
    assert_eq!((deployer.load(&one), deployer.version("ann")), (BuildState::Current, Some("1")));
}

#[test]
fn rollbacks_return_to_several_pruned_builds() {
    let mut deployer = Deployer::default();
    let builds = ["1", "2", "3", "4", "5"].map(|version| deployer.deploy(version));
    for build in &builds[..4] {
        assert_eq!(deployer.survey(build, &[]), BuildState::Drained);
        deployer.request(prune(Some(build))).unwrap();
    }
    let pruned = deployer.table.find(&builds[3].build_id);
    assert!(matches!(pruned, Err(DeploymentError::Pruned { .. })), "{pruned:?}");
    for version in ["4", "3", "2"] {
        let returned = deployer.request(roll_back()).unwrap();
        assert_eq!((deployer.load(&returned), deployer.version("ann")), (BuildState::Current, Some(version)));
    }
    assert_eq!(deployer.request(roll_back()), Err(DeploymentError::NoEarlierBuild { name: "cart".into() }));
}

/// Rolls back, and lets most nodes load the build if it was pruned. Returns the version that is current then.
fn return_to_earlier(deployer: &mut Deployer) -> Result<String, DeploymentError> {
    let build = deployer.request(roll_back())?;
    assert_eq!(deployer.load(&build), BuildState::Current);
    Ok(build.version)
}

#[test]
fn a_rollback_skips_a_pruned_build_from_which_another_one_returned() {
    let mut deployer = Deployer::default();
    let (two, _) = (deployer.deploy("2"), deployer.deploy("3"));
    deployer.request(prune(Some(&two))).unwrap();
    let four = deployer.deploy("4");
    assert_eq!(return_to_earlier(&mut deployer).as_deref(), Ok("3"));
    deployer.request(prune(Some(&four))).unwrap();
    assert!(deployer.table.objects().all(|object| object != four.object), "no rollback returns to it");
    assert_eq!(return_to_earlier(&mut deployer).as_deref(), Ok("2"));
    let none = Err(DeploymentError::NoEarlierBuild { name: "cart".into() });
    assert_eq!(return_to_earlier(&mut deployer), none);
}

#[test]
fn rollbacks_walk_back_through_a_build_that_was_activated_again() {
    for is_pruned in [false, true] {
        let mut deployer = Deployer::default();
        let one = deployer.deploy("1");
        deployer.deploy("2");
        deployer.deploy("3");
        assert_eq!(return_to_earlier(&mut deployer).as_deref(), Ok("2"));
        assert_eq!(return_to_earlier(&mut deployer).as_deref(), Ok("1"));
        deployer.deploy("4");
        if is_pruned {
            deployer.request(prune(Some(&one))).unwrap();
        }
        assert_eq!(deployer.deploy("1").build_id, one.build_id, "the same content is the same build");
        assert_eq!(return_to_earlier(&mut deployer).as_deref(), Ok("4"));
        assert_eq!(return_to_earlier(&mut deployer).as_deref(), Ok("1"));
        let none = Err(DeploymentError::NoEarlierBuild { name: "cart".into() });
        assert_eq!(return_to_earlier(&mut deployer), none);
    }
}

#[test]
fn a_reason_that_the_nodes_also_report_is_given_once() {
    let mut deployer = Deployer::default();
    let build = deployer.deploy("1");
    let known = deployer.table.why_needed(deployer.table.find(&build.build_id).unwrap());
    let reasons = [known, vec!["an actor runs".to_owned()]].concat();
    let needs = [(build.build_id.clone(), reasons.clone())].into();
    let survey = DeploymentSurvey { needs, ..DeploymentSurvey::default() };
    let refused = deployer.handle(DeploymentEvent::Requested(prune(Some(&build)), survey));
    assert_eq!(refused, Err(DeploymentError::Needed { build_id: build.build_id, reasons }));
}

#[test]
fn a_rollback_is_refused_if_actors_would_become_unreadable() {
    let mut deployer = Deployer::default();
    deployer.deploy("1");
    deployer.deploy("2");
    let survey = DeploymentSurvey { unreadable: 3, ..DeploymentSurvey::default() };
    let refused = deployer.handle(DeploymentEvent::Requested(roll_back(), survey.clone()));
    assert!(matches!(refused, Err(DeploymentError::Unreadable { actors: 3, .. })), "{refused:?}");
    let forced = DeploymentRequest::Rollback { name: "cart".into(), force: true };
    assert_eq!(deployer.handle(DeploymentEvent::Requested(forced, survey)).unwrap().version, "1");
}

#[test]
fn of_two_concurrent_rollbacks_the_second_does_not_return_to_an_unexamined_build() {
    let mut deployer = Deployer::default();
    let [_, two, _] = ["1", "2", "3"].map(|version| deployer.deploy(version));
    let counted_for = deployer.table.rolled_back_ids("cart").ok();
    let survey = DeploymentSurvey { counted_for, ..DeploymentSurvey::default() };
    let event = DeploymentEvent::Requested(roll_back(), survey);
    assert_eq!(deployer.handle(event.clone()).unwrap().version, "2");
    assert_eq!(deployer.handle(event), Err(DeploymentError::NotCurrent { found: Some(two.build_id) }));
    assert_eq!(deployer.version("ann"), Some("2"));
}

#[test]
fn a_type_belongs_to_one_owner() {
    let mut deployer = Deployer::default();
    deployer.deploy("1");
    let other = deployer.request(activate("shop", "1"));
    assert!(matches!(other, Err(DeploymentError::TypeTaken { .. })), "{other:?}");
    let survey = DeploymentSurvey { native: vec!["cart".into()], ..DeploymentSurvey::default() };
    let native = Deployer::default().handle(DeploymentEvent::Requested(activate("cart", "1"), survey));
    assert!(matches!(native, Err(DeploymentError::TypeTaken { .. })), "{native:?}");
    let bad = deployer.request(activate("cart", "../1"));
    assert!(matches!(bad, Err(DeploymentError::BadName { .. })), "{bad:?}");
}

/// Activates a first version of another bundle, which takes over the type `cart`.
fn take_over_as(name: &str) -> DeploymentRequest {
    let mut request = activate(name, "1");
    if let DeploymentRequest::Activate { take_over, .. } = &mut request {
        *take_over = true;
    }
    request
}

#[test]
fn a_replaced_build_takes_a_type_back_only_by_force() {
    let mut deployer = Deployer::default();
    let (one, _) = (deployer.deploy("1"), deployer.deploy("2"));
    let shop = deployer.request(take_over_as("shop")).unwrap();
    deployer.load(&shop);
    let taken = Err(DeploymentError::TypeTaken { actor_type: "cart".into(), owner: shop.build_id });
    let ramp = DeploymentRequest::Ramp { build: one.build_id.clone(), percent: 50 };
    for request in [roll_back(), ramp, DeploymentRequest::Promote { build: one.build_id.clone() }] {
        assert_eq!(deployer.request(request), taken);
    }
    deployer.request(DeploymentRequest::Rollback { name: "cart".into(), force: true }).unwrap();
    assert_eq!(deployer.table.choose("cart", "ann").unwrap().build.build_id, one.build_id);
}

#[test]
fn a_slow_push_leaves_a_type_that_another_bundle_has_taken_meanwhile() {
    let mut deployer = Deployer::default();
    deployer.deploy("1");
    let slow = deployer.request(activate("cart", "2")).unwrap();
    let shop = deployer.request(take_over_as("shop")).unwrap();
    deployer.load(&shop);
    assert_eq!(deployer.load(&slow), BuildState::Inactive);
    assert_eq!(deployer.table.choose("cart", "ann").unwrap().build.build_id, shop.build_id);
}

#[test]
fn a_full_table_gets_room_from_a_current_build_that_has_lost_its_types() {
    let mut deployer = Deployer::default();
    let mut builds = Vec::new();
    for number in 0..100 {
        let build = deployer.request(take_over_as(&format!("cart{number}"))).unwrap();
        assert_eq!(deployer.load(&build), BuildState::Current);
        builds.push(build);
    }
    assert_eq!(deployer.request(take_over_as("fix")), Err(DeploymentError::TooMany { builds: 100 }));
    assert_eq!(deployer.request(prune(None)), Err(DeploymentError::NothingToPrune));
    assert!(matches!(deployer.request(prune(builds.last())), Err(DeploymentError::Needed { .. })));
    deployer.request(prune(builds.first())).unwrap();
    deployer.request(take_over_as("fix")).unwrap();
}

#[test]
fn a_current_build_is_pruned_last_and_ends_the_rollbacks_of_its_bundle() {
    let mut deployer = Deployer::default();
    let (one, two) = (deployer.deploy("1"), deployer.deploy("2"));
    let shop = deployer.request(take_over_as("shop")).unwrap();
    deployer.load(&shop);
    assert!(matches!(deployer.request(prune(Some(&two))), Err(DeploymentError::Needed { .. })));
    deployer.request(prune(Some(&one))).unwrap();
    deployer.request(prune(Some(&two))).unwrap();
    assert_eq!(deployer.table.objects().collect::<Vec<_>>(), ["shop1"]);
    assert_eq!(deployer.request(roll_back()), Err(DeploymentError::UnknownBuild { build: "cart".into() }));
}

fn event() -> impl Strategy<Value = (u8, u8, u8)> {
    (0..7_u8, 0..4_u8, any::<u8>())
}

proptest! {
    #[test]
    fn one_build_is_current_and_every_change_has_its_number(events in prop::collection::vec(event(), 0..60)) {
        let mut deployer = Deployer::default();
        for (kind, version, number) in events {
            let before = deployer.table.clone();
            let known = before.builds().nth(usize::from(version)).map(|build| build.build.build_id.clone());
            let build_id = known.unwrap_or_default();
            let outcome = match kind {
                0 | 1 => deployer.request(activate("cart", &version.to_string())),
                2 => deployer.handle(DeploymentEvent::Loaded { build_id, loaded: 2, nodes: 3 }),
                3 => deployer.request(DeploymentRequest::Ramp { build: build_id, percent: number }),
                4 => deployer.request(roll_back()),
                5 => deployer.handle(DeploymentEvent::Surveyed { build_id, needs: Vec::new() }),
                _ => deployer.request(prune(None)),
            };
            let after = &deployer.table;
            prop_assert_eq!(*after == before, after.decision() == before.decision());
            prop_assert!(outcome.is_ok() || *after == before, "a refusal changes nothing");
            let current = after.builds().filter(|build| build.build.state == BuildState::Current);
            prop_assert!(current.count() <= 1);
            let had_one = before.choose("cart", "ann").is_some();
            prop_assert!(!had_one || after.choose("cart", "ann").is_some(), "actors keep a build");
        }
    }
}

/// Activates a version of the bundle `cart` for a share of its actors.
fn ramp_up(version: &str, percent: u8, takes_over: bool) -> DeploymentRequest {
    let mut request = activate("cart", version);
    if let DeploymentRequest::Activate { ramp, take_over, .. } = &mut request {
        (*ramp, *take_over) = (Some(percent), takes_over);
    }
    request
}

#[test]
fn a_smaller_ramp_does_not_replace_a_larger_one() {
    let mut deployer = Deployer::default();
    deployer.deploy("1");
    let [larger, smaller] = [("2", 50), ("3", 10)]
        .map(|(version, percent)| deployer.request(ramp_up(version, percent, false)).unwrap());
    assert_eq!(
        [&larger, &smaller].map(|build| deployer.load(build)),
        [BuildState::Ramping, BuildState::Inactive]
    );
    let ramp = |percent| DeploymentRequest::Ramp { build: smaller.build_id.clone(), percent };
    for refused in [ramp_up("4", 49, false), ramp(49)] {
        assert!(matches!(deployer.request(refused), Err(DeploymentError::LowerShare { percent: 50, .. })));
    }
    assert_eq!(deployer.request(ramp(50)).unwrap().state, BuildState::Ramping);
    assert_eq!(deployer.state(&larger), BuildState::Draining);
}

#[test]
fn a_rollback_undoes_the_current_build_while_an_overtaken_one_loads() {
    let mut deployer = Deployer::default();
    deployer.deploy("1");
    let slow = deployer.request(activate("cart", "2")).unwrap();
    deployer.deploy("3");
    deployer.request(roll_back()).unwrap();
    assert_eq!((deployer.load(&slow), deployer.version("a")), (BuildState::Inactive, Some("1")));
}

#[test]
fn a_build_takes_over_a_share_of_a_native_type_and_no_further_types() {
    let mut deployer = Deployer::default();
    let first = deployer.request(ramp_up("1", 10, true)).unwrap();
    assert_eq!(deployer.load(&first), BuildState::Ramping);
    deployer.request(DeploymentRequest::Promote { build: first.build_id }).unwrap();
    let mut next = |version, native: &[&str]| {
        let native: Vec<String> = native.iter().map(|name| (*name).to_owned()).collect();
        let mut request = activate("cart", version);
        if let DeploymentRequest::Activate { types, .. } = &mut request {
            types.clone_from(&native);
        }
        deployer
            .handle(DeploymentEvent::Requested(request, DeploymentSurvey { native, ..Default::default() }))
    };
    assert!(next("2", &["cart"]).is_ok());
    assert!(matches!(next("3", &["cart", "order"]), Err(DeploymentError::TypeTaken { .. })));
}
