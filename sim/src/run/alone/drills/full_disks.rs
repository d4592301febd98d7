//! The disks of three nodes fill up to their reserves, one after the other, and then get room again.

use std::sync::Arc;

use gritmesh_actor::KeptHistory;
use gritmesh_core::admin::ActorCommand;
use gritmesh_core::{ExpectedRef, LargeObjects, NodeOptions, ObjectId, ShardState};
use gritmesh_runtime::{DiskSpace, FailureCode};

use super::bounds::{choices, finish};
use super::object_cluster::{ObjectCluster, keep_for, refused};
use super::repair_cluster::metric;
use super::worker::{Journal, Porter, Worker};
use super::worker_cluster::{SECOND, WorkerCluster, address};
use crate::cluster::Sim;
use crate::warnings::Warnings;
use crate::world::NodeIndex;

const RESERVE_MIB: u64 = 128;
/// The least free space with which a leader accepts changes that free space.
const FREEING_MIB: u64 = 80;

struct Drill {
    cluster: WorkerCluster,
    tenant: String,
    /// A large object with a pin and the ref `kept`.
    object: ObjectId,
    /// The number of acknowledged changes of the worker `counter`.
    acknowledged: u64,
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut drill = Drill::start(seed);
    let free_mib = FREEING_MIB + drill.cluster.rng.below(RESERVE_MIB - FREEING_MIB);
    let first = drill.leader();
    drill.fill_leader(first, free_mib);
    let last = drill.leader();
    // The numbers of the nodes add up to 3.
    drill.set_free(&[3 - first - last], free_mib);
    drill.cluster.sim.advance(SECOND);
    // The leader of an idle shard learns of a full follower only with the next change.
    let refuses = (0..5).any(|_| drill.add() == Err(FailureCode::DiskFull));
    assert!(refuses, "a leader with room accepts changes although both followers are full");
    drill.set_free(&[0, 1, 2], FREEING_MIB - 1);
    drill.refuse_changes();
    let node = drill.cluster.any_node();
    let deleted = drill.cluster.wait("a deletion", node.delete(&address("counter")));
    assert_eq!(deleted.map_err(|it| it.code), Err(FailureCode::DiskFull), "a deletion deep in the reserve");
    drill.set_free(&[0, 1, 2], free_mib);
    drill.restart(&[0, 1, 2]);
    drill.refuse_changes();
    drill.pause_type();
    drill.delete_actors();
    drill.release_object();
    drill.recover(first);
    finish(&drill.cluster.sim)?;
    delete_cut_actor(seed)?;
    Warnings::during(|warnings| {
        log_free_space(seed, warnings)?;
        log_slow_hand_over(seed, warnings)
    })
}

/// Sets the free space of a disk.
fn set_space(sim: &mut Sim, node: u16, free_mib: u64) {
    let space = DiskSpace { free_bytes: free_mib << 20, reserve_bytes: RESERVE_MIB << 20 };
    sim.world_mut().set_disk_space(NodeIndex(node), space);
}

/// A process logs once that its disk is full, even if it starts so. Only after that does it log that there is room.
fn log_free_space(seed: u64, warnings: &Warnings) -> Result<(), String> {
    let options = NodeOptions { shards: 1, ..NodeOptions::default() };
    let mut cluster = WorkerCluster::start(seed, choices(seed), 1, options);
    let (mut was_full, mut expected) = (false, [0, 0]);
    for _ in 0..6 {
        let (is_full, restarts) = (cluster.rng.chance(0.5), cluster.rng.chance(0.3));
        set_space(&mut cluster.sim, 0, RESERVE_MIB - u64::from(is_full));
        if restarts {
            cluster.sim.restart(0);
            cluster.until("a node restarts", |sim| sim.node(0).is_some());
            was_full = false;
        }
        cluster.sim.advance(3 * SECOND);
        expected[usize::from(was_full)] += usize::from(is_full != was_full);
        was_full = is_full;
        let found = ["the disk is full: changes are refused", "the disk has free space again"]
            .map(|text| warnings.with(text).len());
        assert_eq!(found, expected, "the lines about a full disk and about free space; restart: {restarts}");
    }
    finish(&cluster.sim)
}

/// A leader does not serve its shard while the hand-over waits for a handler. After 20 s that is an outage, unless the
/// node drains.
fn log_slow_hand_over(seed: u64, warnings: &Warnings) -> Result<(), String> {
    let options = NodeOptions { shards: 1, ..NodeOptions::default() };
    let mut cluster = WorkerCluster::start(seed, choices(seed), 3, options);
    let (drains, handler_s) = (cluster.rng.chance(0.2), if cluster.rng.chance(0.2) { 14_u64 } else { 28 });
    let leader = cluster.host(&address("counter"));
    let node = cluster.node(leader);
    let porter = node.actor::<Porter>("slow");
    drop(cluster.spawn(leader, async move { porter.linger(10, 1_000 * handler_s).await }));
    cluster.sim.advance(SECOND / 2);
    if drains {
        cluster.succeed("a drain", node.drain_node(node.info().node_id, true, 5 * SECOND));
    } else {
        set_space(&mut cluster.sim, leader, RESERVE_MIB - 1);
    }
    let is_in = |state: ShardState| node.shard_statuses().iter().any(|shard| shard.state == state);
    let mut unserved_s = 0_u64;
    for _ in 0..handler_s + 6 {
        if is_in(ShardState::Serving) {
            // A full leader hands its shard over only after it has refused a change.
            let worker = node.actor::<Worker>("counter");
            drop(cluster.spawn(leader, async move { worker.add(0).await }));
        }
        cluster.sim.advance(SECOND);
        unserved_s += u64::from(is_in(ShardState::Changing));
    }
    // The start of an outage is an error and no warning. Its end is logged only if its start was.
    let ends = warnings.with("all shards are served again");
    let lasted_s = |line: &str| line.split_once("shards=1 lasted_s=")?.1.parse::<u64>().ok();
    let is_right = match ends.as_slice() {
        [] => drains || unserved_s < 24,
        [line] => !drains && unserved_s > 16 && lasted_s(line).is_some_and(|it| it.abs_diff(unserved_s) <= 4),
        _ => false,
    };
    assert!(is_right, "a leader has not served for {unserved_s} s, and logs {ends:?}; drain: {drains}");
    finish(&cluster.sim)
}

/// A deleted actor leaves a full disk, although an earlier cut has moved its state out of the packs.
fn delete_cut_actor(seed: u64) -> Result<(), String> {
    let history = KeptHistory { steps: Some(1), age: None };
    let mut options = NodeOptions { shards: 1, history, ..NodeOptions::default() };
    options.limits.cut.look_every = SECOND / 5;
    let mut cluster = WorkerCluster::start(seed, choices(seed), 1, options);
    let text: String = (0..2_000).map(|_| cluster.rng.next_u64().to_string()).collect();
    let idle = cluster.worker("idle");
    cluster.succeed("a call of `store`", async { idle.store(text).await });
    // This step leaves the state as it is, so its pack is small.
    cluster.forward("idle", "other");
    cluster.sim.advance(2 * SECOND);
    cluster.until("the large step is cut", |sim| steps(sim, 0, "idle") == 1);
    set_space(&mut cluster.sim, 0, RESERVE_MIB - 1);
    let node = cluster.any_node();
    cluster.succeed("a deletion on a full disk", node.delete(&address("idle")));
    cluster.until("a deleted actor with loose objects leaves a full disk", |sim| steps(sim, 0, "idle") == 0);
    finish(&cluster.sim)
}

/// The length of a worker's history on a disk.
fn steps(sim: &Sim, node: u16, id: &str) -> u64 {
    let head = gritmesh_shard::head(&*sim.world().disk_contents(NodeIndex(node)), &address(id));
    head.expect("a disk is readable").map_or(0, |head| head.steps())
}

impl Drill {
    fn start(seed: u64) -> Self {
        let mut options = NodeOptions {
            shards: 1,
            tables_pause: SECOND / 200,
            clock_believed_after: SECOND,
            ..NodeOptions::default()
        };
        keep_for(&mut options, 12 * SECOND);
        let journal = Arc::new(Journal::default());
        let builder = Sim::new(seed).large_objects().node_options(options.clone());
        let sim = builder.provide(Arc::clone(&journal)).register::<Worker>().start();
        let mut bench = ObjectCluster::new(sim, choices(seed), options);
        bench.calm_down();
        let (objects, content) = (bench.anywhere(), bench.leaves(0));
        bench.put(&objects, &content);
        bench.await_copies(&content.parts);
        let ObjectCluster { sim, rng, tenant, .. } = bench;
        let (mut cluster, object) = (WorkerCluster { sim, rng, journal }, content.id);
        cluster.succeed("a pin", objects.pin(object, true));
        cluster.succeed("a new ref", objects.set_ref("kept".to_owned(), Some(object), ExpectedRef::Any));
        let text: String = (0..2_000).map(|_| cluster.rng.next_u64().to_string()).collect();
        let large = cluster.worker("large");
        cluster.succeed("a call of `store`", async { large.store(text).await });
        cluster.add("small");
        cluster.set_paused("small", true);
        let acknowledged = cluster.add("counter");
        Self { cluster, tenant, object, acknowledged }
    }

    fn leader(&mut self) -> u16 {
        self.cluster.host(&address("counter"))
    }

    fn objects(&mut self) -> LargeObjects {
        self.cluster.any_node().objects(&self.tenant).expect("the name of the tenant is valid")
    }

    /// Sets the free space of disks. Their nodes stay ready, and report whether they are full.
    fn set_free(&mut self, nodes: &[u16], free_mib: u64) {
        let is_full = free_mib < RESERVE_MIB;
        for &node in nodes {
            set_space(&mut self.cluster.sim, node, free_mib);
            let readiness = self.cluster.node(node).readiness();
            let is_noted = readiness.notes.iter().any(|note| note.contains("the disk is full"));
            assert!(readiness.ready && is_noted == is_full, "with {free_mib} MiB free: {readiness:?}");
            assert_eq!(metric(&self.cluster.sim, node, "gritmesh_disk_full"), u64::from(is_full));
        }
    }

    fn restart(&mut self, nodes: &[u16]) {
        for &node in nodes {
            self.cluster.sim.restart(node);
        }
        self.cluster.until("nodes with full disks become ready", Sim::is_ready);
        self.cluster.expect_total("a query after a restart", "counter", self.acknowledged);
        self.cluster.sim.advance(5 * SECOND);
    }

    /// Tries a change. It builds on exactly the acknowledged ones, or certainly has no effect.
    fn add(&mut self) -> Result<(), FailureCode> {
        let worker = self.cluster.worker("counter");
        let answer = self.cluster.wait("a call of `add`", async { worker.add(0).await });
        self.acknowledged += u64::from(answer.is_ok());
        match &answer {
            Ok(count) => assert_eq!(*count, self.acknowledged, "the count after a change"),
            Err(error) => assert!(error.is_retryable(), "a change fails with {error:?}"),
        }
        self.cluster.sim.advance(SECOND / 5);
        answer.map(drop).map_err(|error| error.code())
    }

    /// A full leader hands its shard over, and then gets no more changes.
    fn fill_leader(&mut self, full: u16, free_mib: u64) {
        self.set_free(&[full], free_mib);
        assert_eq!(self.add(), Err(FailureCode::DiskFull), "the first change on a full leader");
        assert!((0..100).any(|_| self.add().is_ok()), "one full disk of three stops a shard");
        self.cluster.add("missed");
        self.cluster.sim.advance(SECOND);
        assert_eq!(steps(&self.cluster.sim, full, "missed"), 0, "a full follower spends its reserve");
        let node = self.cluster.any_node();
        let waits_for = self.cluster.wait("a report of the copies", node.redundancy(SECOND)).waits_for;
        assert!(waits_for.contains(&format!("free space on n{full}")), "redundancy waits for {waits_for:?}");
        self.restart(&[full]);
        assert!((0..100).any(|_| self.add().is_ok()), "the restart of a full node stops a shard");
        self.cluster.sim.advance(2 * SECOND);
        assert_ne!(self.leader(), full, "a shard returns to a full node");
    }

    /// With all disks full, nothing new is accepted, and everything can be read.
    fn refuse_changes(&mut self) {
        self.cluster.sim.advance(2 * SECOND);
        assert_eq!(self.add(), Err(FailureCode::DiskFull), "a change on full disks");
        self.cluster.expect_total("a query on full disks", "counter", self.acknowledged);
        let (node, pause) = (self.cluster.any_node(), ActorCommand::Pause { reason: "a drill".into() });
        let paused = self.cluster.wait("a pause", node.administer(&address("counter"), pause));
        assert_eq!(paused.map_err(|it| it.code), Err(FailureCode::DiskFull), "a pause on full disks");
        let (objects, object) = (self.objects(), self.object);
        let stored = self.cluster.wait("an upload", async {
            let mut upload = objects.upload()?;
            upload.push(b"new").await?;
            upload.finish(None).await
        });
        refused("an upload to full disks", stored, FailureCode::DiskFull);
        self.cluster.eventually("a download from full disks", |cluster| {
            cluster.wait("a download", async { objects.open(object).await?.read().await.map(drop) })
        });
        let named = objects.set_ref("new".to_owned(), Some(object), ExpectedRef::Any);
        refused("a new ref on full disks", self.cluster.wait("a new ref", named), FailureCode::DiskFull);
    }

    /// An operator can stop the type that fills the disks, and resume it in order to delete its actors.
    fn pause_type(&mut self) {
        let node = self.cluster.any_node();
        self.cluster.eventually("the pause of a type on full disks", |cluster| {
            cluster.wait("a pause", node.pause_type("worker", None, "a drill"))
        });
        self.cluster.eventually("the resumption of a type on full disks", |cluster| {
            cluster.wait("a resumption", node.resume_type("worker", None)).map(drop)
        });
    }

    /// Deletions use the reserve. A cut uses it only if it deletes much more than it writes.
    fn delete_actors(&mut self) {
        self.cluster.set_paused("small", false);
        for id in ["small", "large"] {
            self.cluster.eventually("a deletion on full disks", |cluster| {
                let node = cluster.any_node();
                cluster.wait("a deletion", node.delete(&address(id)))
            });
        }
        let is_purged = |sim: &Sim| (0..3).all(|node| steps(sim, node, "large") == 0);
        self.cluster.until("a large deleted actor leaves full disks", is_purged);
        self.cluster.sim.advance(3 * SECOND);
        assert!(steps(&self.cluster.sim, 0, "small") > 1, "a cut that frees little uses the reserve");
    }

    fn release_object(&mut self) {
        let objects = self.objects();
        self.cluster.succeed("the removal of a pin on full disks", objects.pin(self.object, false));
        let unnamed = objects.set_ref("kept".to_owned(), None, ExpectedRef::Any);
        self.cluster.succeed("the removal of a ref on full disks", unnamed);
        self.cluster.sim.advance(12 * SECOND);
        self.cluster.until("an object expires on full disks", |sim| {
            (0..3).all(|node| metric(sim, node, "gritmesh_deleted_pieces_total") > 0)
        });
    }

    /// The cluster needs no restart once there is room, and the shard returns to its first leader.
    fn recover(&mut self, first: u16) {
        self.set_free(&[0, 1, 2], RESERVE_MIB);
        assert!((0..100).any(|_| self.add().is_ok()), "changes are refused although there is room");
        self.cluster.until("all disks catch up, and the postponed cut is made", |sim| {
            (0..3).all(|node| steps(sim, node, "missed") > 0 && steps(sim, node, "small") <= 1)
        });
        self.cluster.eventually("the shard returns", |cluster| {
            let leader = cluster.host(&address("counter"));
            if leader == first { Ok(()) } else { Err(leader) }
        });
        self.cluster.expect_total("no acknowledged change is lost", "counter", self.acknowledged);
    }
}
