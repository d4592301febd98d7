//! The types of deployed builds can be paused and called like any others, also while builds rename their methods or a
//! node lacks their code.

mod missing_code;

use std::time::Duration;

use gritmesh_actor::codec;
use gritmesh_core::admin::ActorCommand;
use gritmesh_core::{Build, DEPLOYMENT_TENANT, DeploymentRequest, DynamicCall, NodeOptions};
use gritmesh_runtime::{ActorAddress, FailureCode, Rng};

use super::bounds::{choices, finish};
use super::build_cluster::{BuildCluster, Defect, ask, call, call_of, share_of};
use super::build_lockers::{EXPIRING, LockerBuild, RELEASING, RENAMED, THIRD};

/// The answer of a kiosk: its visits, its build, and the build of a locker.
type Visit = (u64, u64, Option<u64>);

struct Drill {
    cluster: BuildCluster,
    rng: Rng,
    releasing: Build,
    expiring: Build,
    renamed: Build,
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let (shards, prune_every) = (1 + rng.below(2) as u32, Duration::from_secs(3600));
    let mut options = NodeOptions { shards, prune_every, ..NodeOptions::default() };
    options.limits.builds.hand_over_every = Duration::from_millis(200);
    options.limits.deployments.stragglers = Duration::from_millis(100);
    options.limits.deployments.fetches = 1 + rng.below(2) as usize;
    let mut cluster = BuildCluster::start(seed, 3, options);
    // The shards stop moving.
    cluster.sim.advance(Duration::from_secs(3));
    let [expiring, renamed, releasing] =
        [EXPIRING, RENAMED, RELEASING].map(|build| cluster.deploy(0, build.number, None));
    // A build may run before the slowest node has loaded it.
    for (node, build) in (0..3).flat_map(|node| [(node, &expiring), (node, &renamed), (node, &releasing)]) {
        cluster.expect_soon("every node loads a build", |cluster| {
            let probe = call_build(cluster, node, &build.build_id, call_of("nobody/a", "visit"));
            probe == Err(FailureCode::UnknownType)
        });
    }
    let mut drill = Drill { cluster, rng, releasing, expiring, renamed };
    drill.call_directly();
    drill.describe();
    drill.refuse_pauses();
    drill.pause_renamed_method(RELEASING, RENAMED);
    drill.pause_renamed_method(RENAMED, RELEASING);
    drill.keep_for_message();
    drill.count_lost_methods();
    drill.query_each_node();
    drill.call_absent_types();
    drill.lack_bundle();
    finish(&drill.cluster.sim)
}

fn call_build(
    cluster: &mut BuildCluster,
    node: u16,
    build: &str,
    call: DynamicCall,
) -> Result<Visit, FailureCode> {
    let answer =
        ask(&mut cluster.sim, node, |node| async move { node.deployments().call(build, call).await });
    let answer = answer.map_err(|failure| failure.code)?;
    Ok(codec::decode::<Visit>(&answer).expect("a kiosk has answered"))
}

impl Drill {
    fn node(&mut self) -> u16 {
        self.rng.below(3) as u16
    }

    fn deployed(&self, build: LockerBuild) -> Build {
        let mut deployed = [&self.releasing, &self.expiring, &self.renamed].into_iter();
        deployed.find(|it| it.version == build.number.to_string()).expect("the build is deployed").clone()
    }

    fn promote(&mut self, build: LockerBuild) {
        let (node, build) = (self.node(), self.deployed(build));
        self.cluster.promote(node, &build);
    }

    /// The failure of a call, if it fails.
    fn refusal(&mut self, refused: DynamicCall) -> Option<FailureCode> {
        let node = self.node();
        call(&mut self.cluster.sim, node, refused).err().map(|failure| failure.code)
    }

    fn pause(&mut self, actor_type: &str, method: Option<&str>, reason: &str) -> Result<(), FailureCode> {
        let node = self.node();
        let paused = ask(&mut self.cluster.sim, node, |node| async move {
            node.pause_type(actor_type, method, reason).await
        });
        paused.map_err(|failure| failure.code)
    }

    fn command_receiver(&mut self, command: ActorCommand) {
        let (node, receiver) = (self.node(), call_of("locker/receiver", "put").address);
        let done =
            ask(&mut self.cluster.sim, node, |node| async move { node.administer(&receiver, command).await });
        done.expect("an actor of a deployed type can be paused and resumed");
    }

    /// A direct call gets a new state and the given code. The regular activation and other actors stay as they are.
    fn call_directly(&mut self) {
        let (current, other) = (RELEASING.number, self.expiring.build_id.clone());
        let visit = call_of("kiosk/a", "visit");
        for node in 0..3 {
            let regular: Visit = self.cluster.answer(node, "kiosk/a", "visit");
            assert_eq!(regular, (u64::from(node) + 1, current, Some(current)), "a regular call");
            let direct = call_build(&mut self.cluster, node, &other, visit.clone());
            assert_eq!(direct, Ok((1, EXPIRING.number, Some(current))), "a direct call");
        }
        let arguments = codec::encode(&"no list").expect("a text can be encoded");
        for (build, refused, code) in [
            (&*other, call_of("kiosk/a", "restock"), FailureCode::UnknownMethod),
            (&*other, call_of("nobody/a", "visit"), FailureCode::UnknownType),
            (&*other, DynamicCall { arguments, ..visit.clone() }, FailureCode::BadArguments),
            ("missing", visit, FailureCode::NotFound),
        ] {
            let (node, case) = (self.node(), format!("{} of {} in {build}", refused.method, refused.address));
            assert_eq!(
                call_build(&mut self.cluster, node, build, refused),
                Err(code),
                "a direct call: {case}"
            );
        }
    }

    /// Every node describes the builds and their types.
    fn describe(&mut self) {
        let (node, expected) = (self.node(), self.releasing.clone());
        ask(&mut self.cluster.sim, node, |node| async move {
            let deployments = node.deployments();
            for name in [&expected.build_id, &expected.object] {
                assert_eq!(deployments.describe(name).await.ok().as_ref(), Some(&expected), "build {name}");
            }
            let missing = deployments.describe("missing").await.err().map(|failure| failure.code);
            assert_eq!(missing, Some(FailureCode::NotFound), "the description of an unknown build");
            let volatile = ["kiosk", "locker", "nobody"].map(|name| node.is_volatile(name));
            assert_eq!(volatile, [true, false, false], "which types are volatile");
            for (method, exists) in [("release", true), ("expire", false)] {
                let checked = node.check_dynamic(&call_of("locker/a", method)).await;
                let parameters = node.parameters("locker", method, |_| true).await;
                assert_eq!([checked.is_ok(), parameters.is_ok()], [exists; 2], "whether `{method}` exists");
            }
        });
    }

    /// A pause that is refused changes nothing.
    fn refuse_pauses(&mut self) {
        assert!(self.pause("kiosk", None, "a drill").is_err(), "a volatile type is paused");
        assert_eq!(self.pause("locker", Some("open"), "a drill"), Err(FailureCode::UnknownMethod));
        assert_eq!(self.pause("locker", None, &"long".repeat(20_000)), Err(FailureCode::TooLarge));
        assert_eq!(self.refusal(call_of("locker/a", "put")), None, "a call after refused pauses");
        let address = ActorAddress::in_tenant("gritmesh.paused", "locker", "0").expect("the names are valid");
        let refusal = self.refusal(DynamicCall { address, ..call_of("locker/a", "put") });
        assert_eq!(refusal, Some(FailureCode::BadAddress), "a call in the tenant that stores the pauses");
    }

    /// Lets a build run half of the lockers. Returns a locker of that half, and one of the other half.
    fn ramp(&mut self, build: LockerBuild) -> [String; 2] {
        let (node, build, percent) = (self.node(), self.deployed(build).build_id, 50);
        let ramped = self.cluster.decide(node, DeploymentRequest::Ramp { build, percent });
        ramped.expect("a loaded build can be ramped up");
        self.cluster.agree();
        let (share, first) = (share_of(percent), self.rng.below(1_000));
        [true, false].map(|is_inside| {
            let id = (first..).map(|id| id.to_string()).find(|id| share.is_in_ramp(id) == is_inside);
            format!("locker/{}", id.expect("both shares have actors"))
        })
    }

    /// `build` runs the locker, and refuses only the paused method, under each name that it has there.
    fn check_paused(&mut self, locker: &str, build: LockerBuild, paused: &str) {
        for name in build.names {
            let refusal = self.refusal(call_of(locker, name));
            assert_eq!(refusal, Some(FailureCode::Paused), "`{name}` of {locker} while `{paused}` is paused");
        }
        let node = self.node();
        let answer = call(&mut self.cluster.sim, node, call_of(locker, "put"));
        let ran = answer.map(|answer| codec::decode::<u64>(&answer).ok());
        assert_eq!(ran, Ok(Some(build.number)), "the build that runs a method that is not paused");
    }

    /// A method stays paused under each of its names, also during a ramp, and each name resumes it.
    fn pause_renamed_method(&mut self, before: LockerBuild, after: LockerBuild) {
        let [paused, resumed] =
            [before, after].map(|build| build.names[self.rng.below(build.names.len() as u64) as usize]);
        self.promote(before);
        assert_eq!(self.pause("locker", Some(paused), "a drill"), Ok(()), "the pause of `{paused}`");
        self.check_paused("locker/a", before, paused);
        let [inside, outside] = self.ramp(after);
        self.check_paused(&inside, after, paused);
        self.check_paused(&outside, before, paused);
        self.promote(after);
        self.check_paused("locker/a", after, paused);
        let node = self.node();
        let was_paused = ask(&mut self.cluster.sim, node, |node| async move {
            node.resume_type("locker", Some(resumed)).await
        });
        assert_eq!(was_paused, Ok(true), "`{paused}` is resumed as `{resumed}`");
        assert_eq!(self.refusal(call_of("locker/a", after.names[0])), None, "a method that was resumed");
    }

    /// A message waits for a paused actor, and then for a method that only the replaced build has.
    fn keep_for_message(&mut self) {
        let node = self.node();
        self.promote(RELEASING);
        self.cluster.answer::<u64>(node, "locker/receiver", "put");
        self.command_receiver(ActorCommand::Pause { reason: "a drill".to_owned() });
        let refusal = self.refusal(call_of("locker/receiver", "put"));
        assert_eq!(refusal, Some(FailureCode::Paused), "a call to a paused actor of a deployed type");
        assert_eq!(self.refusal(call_of("locker/sender", "notify_receiver")), None, "a call that sends");
        self.promote(EXPIRING);
        self.command_receiver(ActorCommand::Resume);
        let replaced = self.releasing.clone();
        self.cluster.expect_soon("a waiting message keeps the only build with its method", |cluster| {
            cluster.needs(node, &replaced).iter().any(|need| need.contains("`release` of locker/receiver"))
        });
        self.promote(RELEASING);
        self.cluster.expect_soon("a message arrives when its build runs again", |cluster| {
            cluster.answer::<u64>(node, "locker/receiver", "releases") == 1
        });
    }

    /// One node cannot load a bundle, or cannot fetch it for a while. The others run its actors, and the node never
    /// calls the build unneeded.
    fn lack_bundle(&mut self) {
        let (lacking, is_temporary) = (self.node(), self.rng.chance(0.7));
        let (other, mut uploads) = ((lacking + 1) % 3, Vec::new());
        if is_temporary {
            // Uploads take all permits that the node has for transfers.
            let objects = self.cluster.sim.node(lacking).expect("all nodes run").objects(DEPLOYMENT_TENANT);
            let objects = objects.expect("the tenant is valid");
            uploads.extend(std::iter::from_fn(|| objects.upload().ok()).take(1000));
        } else {
            let defect = Defect::Fails(FailureCode::BadArguments);
            self.cluster.loads.lock().defects.insert((lacking, THIRD.number), defect);
        }
        let lacked = self.cluster.deploy(other, THIRD.number, None);
        let build: u64 = self.cluster.answer(lacking, "locker/held", "hold");
        assert_eq!(build, THIRD.number, "the build that runs a locker while a node lacks it");
        let visit = call_of("kiosk/a", "visit");
        let direct = call_build(&mut self.cluster, lacking, &lacked.build_id, visit.clone());
        assert_eq!(direct, Err(FailureCode::NotDelivered), "a direct call of a build that is not loaded");
        self.pause_without_code(lacking);
        self.promote(EXPIRING);
        for _ in 0..3 {
            let needs = self.cluster.needs(lacking, &lacked);
            assert!(!needs.is_empty(), "a node without the bundle overlooks the work of a build");
            self.cluster.sim.advance(Duration::from_secs(1));
        }
        drop(uploads);
        if is_temporary {
            self.cluster.expect_soon("a node fetches a bundle after failed attempts", |cluster| {
                call_build(cluster, lacking, &lacked.build_id, visit.clone()).is_ok()
            });
        }
    }
}
