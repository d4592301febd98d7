//! Deleted actors disappear from all disks, and their messages still run once.

use std::time::Duration;

use gritmesh_actor::{CallError, Context, Registry, actor, handlers};
use gritmesh_core::NodeOptions;
use gritmesh_core::admin::ActorCommand;
use gritmesh_core::disk_tables;
use gritmesh_runtime::ActorAddress;
use gritmesh_shard::{FIRST_LEVEL, FORMAT_LEVEL, ForgettingLimits, PURGE_LEVEL, PurgeRecord, keys, show};
use gritmesh_sim::{Intervention, NodeIndex, Sim};
use serde::{Deserialize, Serialize};

const LIMIT: Duration = Duration::from_secs(30);

/// Gives out jobs, and counts their reports.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Office {
    reports: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Office {
    async fn give(&mut self, job: String, ctx: &mut Context<'_>) -> Result<(), CallError> {
        ctx.actor::<Job>(&job).run().send()
    }

    async fn report(&mut self) {
        self.reports += 1;
    }

    #[query]
    fn reports(&self) -> u64 {
        self.reports
    }
}

/// Reports to the office, and deletes itself. The idle time is short, because a repeated message loads the job, and
/// nodes do not purge an actor that is in memory.
#[actor(idle_after = "1s", crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Job {}

#[handlers(crate = gritmesh_actor)]
impl Job {
    async fn run(&mut self, ctx: &mut Context<'_>) -> Result<(), CallError> {
        ctx.delete_self();
        ctx.actor::<Office>("o").report().send()
    }
}

fn start(seed: u64, options: NodeOptions) -> Sim {
    Sim::new(seed).nodes(3).node_options(options).register::<Office>().register::<Job>().start()
}

fn address(text: &str) -> ActorAddress {
    text.parse().unwrap()
}

fn leader(sim: &Sim, actor: &str) -> u16 {
    sim.node(0).unwrap().locate(&address(actor)).unwrap().name[1..].parse().unwrap()
}

/// The id of a job whose shard is led by a different node than the office's shard.
fn distant_job(sim: &Sim) -> String {
    let is_distant = |id: &String| leader(sim, &format!("job/{id}")) != leader(sim, "office/o");
    (0..).map(|number| format!("j{number}")).find(is_distant).unwrap()
}

fn give(sim: &mut Sim, job: &str) {
    let office = sim.actor::<Office>("o");
    sim.block_on(async { office.give(job.to_owned()).await }).unwrap().unwrap();
}

fn reports(sim: &mut Sim) -> u64 {
    sim.advance(Duration::from_secs(2));
    let office = sim.actor::<Office>("o");
    sim.block_on(async { office.reports().await }).unwrap().unwrap()
}

/// Whether a node's disk has a head or an object of the job.
fn has_rows(sim: &Sim, node: u16, job: &str) -> bool {
    let token = address(&format!("job/{job}")).token();
    let (range, disk) = (keys::token_range(token, token), sim.world().disk_contents(NodeIndex(node)));
    [disk_tables::HEAD, disk_tables::OBJECT]
        .iter()
        .any(|table| !disk.scan(*table, &range.start..&range.end, 1).unwrap().is_empty())
}

fn is_purged_soon(sim: &mut Sim, job: &str) -> bool {
    sim.run_until(LIMIT, |sim| (0..3).all(|node| !has_rows(sim, node, job)))
}

#[test]
fn a_node_hurries_while_many_of_its_actors_are_deleted() {
    let mut options = NodeOptions::default();
    // At the usual pace, each node would need 40 s to check its 200 jobs once.
    options.limits.cut.looked_at = 5;
    let mut sim = start(5, options);
    let jobs: Vec<String> = (0..600).map(|number| format!("j{number}")).collect();
    jobs.iter().for_each(|job| give(&mut sim, job));
    assert_eq!(reports(&mut sim), 600);
    sim.advance(Duration::from_secs(15));
    assert_eq!(jobs.iter().filter(|job| has_rows(&sim, 0, job)).count(), 0);
}

#[test]
fn a_new_cluster_purges_a_deleted_actor_whose_address_is_then_used_again() {
    let mut sim = start(1, NodeOptions::default());
    assert!(
        (0..3).all(|node| sim.node(node).unwrap().readiness().notes.is_empty()),
        "nothing is to be finalized"
    );
    for round in 1..=3 {
        give(&mut sim, "j");
        assert!(sim.run_until(LIMIT, |sim| has_rows(sim, 0, "j")));
        assert_eq!(reports(&mut sim), round);
        assert!(is_purged_soon(&mut sim, "j"));
        // The log of the restarted node has steps whose packs are gone.
        sim.restart(round as u16 - 1);
        assert!(sim.run_until(LIMIT, Sim::is_ready));
    }
}

#[test]
fn a_cluster_of_the_release_before_purges_after_its_upgrade_is_finalized() {
    let mut sim = start(2, NodeOptions { format_level: FIRST_LEVEL, ..NodeOptions::default() });
    give(&mut sim, "j");
    assert_eq!(reports(&mut sim), 1);
    give(&mut sim, "j");
    for node in 0..3 {
        sim.set_release(node, FORMAT_LEVEL);
        sim.restart(node);
        assert!(sim.run_until(LIMIT, Sim::is_ready));
    }
    assert!(!is_purged_soon(&mut sim, "j"));
    let node = sim.node(0).unwrap().clone();
    assert_eq!(sim.block_on(node.finalize_upgrade(false, LIMIT)).unwrap().unwrap().finalized, 64);
    assert!(is_purged_soon(&mut sim, "j"));
}

#[test]
fn a_tombstone_stays_while_a_sender_can_repeat_its_message() {
    let mut options = NodeOptions::default();
    options.limits.shard.delivery.prune_after = Duration::from_secs(20);
    let mut sim = start(3, options);
    let job = distant_job(&sim);
    give(&mut sim, &job);
    // The next leader of the office finds the message in the outbox, and holds it for another 20 s.
    for _ in 0..3 {
        sim.advance(Duration::from_secs(15));
        sim.restart(leader(&sim, "office/o"));
        assert!(sim.run_until(LIMIT, Sim::is_ready));
    }
    assert_eq!(reports(&mut sim), 1);
    assert!(is_purged_soon(&mut sim, &job));
}

/// A leader stalls just when it has committed a step, or has almost done so. The next leader delivers the step's message.
/// After the purge, the old leader continues where it stopped.
#[test]
fn a_message_that_a_stalled_leader_sends_after_the_purge_does_not_run_again() {
    for micros in (0..40).map(|step| step * 250) {
        let mut sim = start(4, NodeOptions::default());
        let (job, stalled) = (distant_job(&sim), leader(&sim, "office/o"));
        give(&mut sim, "warm");
        let office = sim.node(stalled).unwrap().actor::<Office>("o");
        let mut call = Box::pin(async { office.give(job.clone()).await });
        assert!(futures::FutureExt::now_or_never(&mut call).is_none());
        sim.advance(Duration::from_micros(micros));
        sim.inject_failure(&Intervention::Stall(NodeIndex(stalled)));
        sim.advance(Duration::from_secs(10));
        sim.inject_failure(&Intervention::Resume(NodeIndex(stalled)));
        assert!(sim.run_until(LIMIT, Sim::is_ready));
        assert!(reports(&mut sim) <= 2, "a stall after {micros} µs");
    }
}

/// Options with which an actor forgets its peers from 21 entries on, after two quiet seconds.
fn forgetting(format_level: u8) -> NodeOptions {
    let (mut options, quiet) =
        (NodeOptions { format_level, ..NodeOptions::default() }, Duration::from_secs(2));
    options.limits.shard.forgetting =
        ForgettingLimits { peers: 20, steps: 0, quiet, portion: 16, asked_at_once: 4, retry_rounds: 16 };
    options
}

/// The largest number of entries that the mailboxes of the office have on a disk.
fn entries(sim: &Sim) -> u64 {
    let on =
        |node| show(&*sim.world().disk_contents(NodeIndex(node)), &address("office/o"), None).unwrap().peers;
    (0..3).map(on).map(|(senders, receivers)| senders + receivers).max().unwrap()
}

#[test]
fn an_actor_with_ever_new_peers_keeps_few_and_gets_each_message_once() {
    let mut sim = start(6, forgetting(FORMAT_LEVEL));
    for round in 1..=4 {
        // Half of the jobs have the address of one that the office has forgotten.
        (0..40).for_each(|number| give(&mut sim, &format!("j{}", round * 20 + number)));
        assert_eq!(reports(&mut sim), round * 40);
        if round == 2 {
            sim.restart(leader(&sim, "office/o"));
            assert!(sim.run_until(LIMIT, Sim::is_ready));
        }
        sim.advance(Duration::from_secs(15));
        assert!(entries(&sim) <= 20, "{} entries in round {round}", entries(&sim));
    }
    assert_eq!(reports(&mut sim), 160);
}

#[test]
fn an_actor_keeps_its_peers_until_the_upgrade_is_finalized() {
    let mut sim = start(7, forgetting(PURGE_LEVEL));
    (0..20).for_each(|number| give(&mut sim, &format!("j{number}")));
    for node in 0..3 {
        sim.set_release(node, FORMAT_LEVEL);
        sim.restart(node);
        assert!(sim.run_until(LIMIT, Sim::is_ready));
    }
    sim.advance(Duration::from_secs(15));
    assert_eq!(entries(&sim), 40);
    let node = sim.node(0).unwrap().clone();
    assert_eq!(sim.block_on(node.finalize_upgrade(false, LIMIT)).unwrap().unwrap().finalized, 64);
    sim.advance(Duration::from_secs(15));
    assert_eq!(entries(&sim), 0);
}

#[test]
fn no_fences_are_written_for_an_actor_whose_type_is_paused() {
    let (mut options, quiet) = (forgetting(FORMAT_LEVEL), Duration::from_secs(60));
    options.limits.shard.forgetting.quiet = quiet;
    // A purge would write fences too.
    options.limits.cut.purges = 0;
    let mut sim = start(8, options);
    // The first round ends before the office exists, and the second one begins after the pause.
    sim.advance(Duration::from_secs(5));
    (0..20).for_each(|number| give(&mut sim, &format!("j{number}")));
    assert_eq!(reports(&mut sim), 20);
    let node = sim.node(0).unwrap().clone();
    sim.block_on(node.pause_type("office", None, "a move")).unwrap().unwrap();
    sim.advance(2 * quiet);
    let record = PurgeRecord::read(&*sim.world().disk_contents(NodeIndex(0)), address("office/o").token());
    assert_eq!((record.unwrap(), entries(&sim)), (None, 40));
    assert!(sim.block_on(node.resume_type("office", None)).unwrap().unwrap());
    sim.advance(2 * quiet);
    assert_eq!(entries(&sim), 0);
}

/// A build that cannot read the state of an [`Office`].
mod unfit {
    use gritmesh_actor::{actor, handlers};
    use serde::{Deserialize, Serialize};

    #[actor(name = "office", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Office {
        reports: Vec<String>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Office {
        fn report(&mut self) {
            self.reports.push(String::new());
        }
    }
}

fn administer(sim: &mut Sim, actor: &str, command: ActorCommand) {
    let node = sim.node(0).unwrap().clone();
    sim.block_on(node.administer(&address(actor), command)).unwrap().unwrap();
}

#[test]
fn the_senders_of_an_actor_that_cannot_be_loaded_are_asked_ever_less_often() {
    let (mut options, quiet) = (forgetting(FORMAT_LEVEL), Duration::from_secs(10));
    options.limits.shard.forgetting.quiet = quiet;
    options.limits.shard.forgetting.portion = 100;
    // A purge would write fences too.
    options.limits.cut.purges = 0;
    let builds = [Registry::new().with::<Office>(), Registry::new().with::<unfit::Office>()];
    let mut sim = Sim::new(9).nodes(3).node_options(options).register::<Job>().builds(builds).start();
    (0..20).for_each(|number| give(&mut sim, &format!("j{number}")));
    assert_eq!(reports(&mut sim), 20);
    administer(&mut sim, "office/o", ActorCommand::Pause { reason: "an update".into() });
    (0..3).for_each(|node| sim.roll(node, 1));
    sim.advance(3 * quiet);
    let before = entries(&sim);
    administer(&mut sim, "office/o", ActorCommand::Resume);

    let fences = |sim: &Sim| {
        PurgeRecord::read(&*sim.world().disk_contents(NodeIndex(0)), address("office/o").token()).unwrap()
    };
    let mut attempts = 0;
    for _ in 0..14 {
        let earlier = fences(&sim);
        // This command lengthens the log of a sender's shard, so the next attempt raises a fence.
        administer(&mut sim, "job/j19", ActorCommand::Resume);
        sim.advance(2 * quiet);
        attempts += u32::from(fences(&sim) != earlier);
    }
    assert_eq!(entries(&sim), before);
    assert!((3..=6).contains(&attempts), "{attempts} of 14 periods had an attempt");
}
