//! Deleted actors disappear from all disks, and actors forget their quiet peers. Each message still runs once.

mod loaded_actors;

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use gritmesh_core::worlds::{confirmed_at, try_purge};
use gritmesh_core::{NodeOptions, disk_tables};
use gritmesh_runtime::DiskSpace;
use gritmesh_shard::{ActorKey, ForgettingLimits, HeadRow, PurgeRecord, head, is_purgeable, keys, show};

use super::bounds::{choices, finish};
use super::letter_cluster::{call_of, encoded};
use super::repair_cluster::metric;
use super::worker_cluster::{SECOND, WorkerCluster, address, ids};
use crate::cluster::Sim;
use crate::options::DiskFaults;
use crate::world::NodeIndex;

/// An actor with more entries in its mailboxes forgets its quiet peers.
const PEERS: u64 = 3;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = NodeOptions { shards: 2 + rng.below(2) as u32, ..NodeOptions::default() };
    options.limits.cut.look_every = SECOND / 5;
    options.limits.cut.looked_at = 3 + rng.below(6) as usize;
    options.limits.cut.looked_at_once = 1 + rng.below(3) as usize;
    options.limits.cut.purges = 1 + rng.below(3) as usize;
    // While a sender keeps its acknowledged messages, purges fail.
    options.limits.shard.delivery.prune_after = Duration::from_millis(200 + rng.below(4_000));
    let (portion, asked_at_once) = (2 + rng.below(8) as usize, 1 + rng.below(3) as usize);
    options.limits.shard.forgetting =
        ForgettingLimits { peers: PEERS, steps: 0, quiet: SECOND, portion, asked_at_once, retry_rounds: 4 };
    let mut cluster = WorkerCluster::start(seed, rng, 3, options);
    purge_jobs(&mut cluster);
    forget_peers(&mut cluster);
    forget_behind_busy_peers(&mut cluster, portion as u64);
    keep_order_across_deletion(&mut cluster);
    finish(&cluster.sim)?;
    forget_on_full_disk(seed)?;
    purge_crowd(seed)?;
    loaded_actors::keep_tombstones(seed)?;
    purge_with_remembered_pair(seed)
}

/// While deleted actors pile up, the rounds hurry. That holds for their cuts, and then for their purges.
fn purge_crowd(seed: u64) -> Result<(), String> {
    const CROWD: u64 = 48;
    let mut options =
        NodeOptions { shards: 1, tables_pause: Duration::from_millis(5), ..NodeOptions::default() };
    // At the usual pace, each of the two rounds takes 24 seconds.
    (options.limits.cut.look_every, options.limits.cut.looked_at) = (SECOND, 2);
    let mut cluster = WorkerCluster::start(seed, choices(seed), 1, options);
    let node = cluster.node(0);
    for id in ids("crowd", CROWD) {
        cluster.add(&id);
        cluster.succeed("a deletion", node.delete(&address(&id)));
    }
    cluster.sim.advance(18 * SECOND);
    let purged = metric(&cluster.sim, 0, "gritmesh_purged_actors_total");
    assert!(purged >= CROWD - 4, "only {purged} of {CROWD} deleted actors are purged");
    finish(&cluster.sim)
}

/// Messages from outside keep their order while they wait for the deletion of their actor to reach the disk.
fn keep_order_across_deletion(cluster: &mut WorkerCluster) {
    let (actor, node) = (address("reborn"), cluster.any_node());
    let texts: Vec<String> = (0..14).map(|number| format!("{number} ")).collect();
    let appends = texts.iter().map(|text| call_of(&actor, "append", encoded(&(text,))));
    for call in [call_of(&actor, "retire", encoded(&("successor",)))].into_iter().chain(appends) {
        cluster.succeed("a message from outside", node.send_durably(call, 2 * SECOND));
        cluster.sim.advance(Duration::from_millis(5));
    }
    let micros = 15_000 + cluster.rng.below(20_000) as u32;
    let slow = DiskFaults { latency_micros_min: micros, latency_micros_max: micros, ..DiskFaults::default() };
    for (faults, time) in [(slow, 3 * SECOND), (DiskFaults::default(), SECOND)] {
        (0..3).for_each(|node| cluster.sim.world_mut().set_disk_faults(NodeIndex(node), faults));
        cluster.sim.advance(time);
    }
    let worker = cluster.worker("reborn");
    let (text, _) = cluster.succeed("a query", async { worker.stored().await });
    assert_eq!(text, texts.concat(), "the order of messages from outside after a deletion");
}

/// Whether any disk has a head or an object of a worker.
fn has_rows(sim: &Sim, id: &str) -> bool {
    let token = address(id).token();
    let range = keys::token_range(token, token);
    (0..sim.len()).any(|node| {
        let disk = sim.world().disk_contents(NodeIndex(node));
        [disk_tables::HEAD, disk_tables::OBJECT].iter().any(|table| {
            !disk.scan(*table, &range.start..&range.end, 1).expect("a disk is readable").is_empty()
        })
    })
}

/// Jobs report to an heir and delete themselves. Their purges first fail, because the office still holds their messages
/// or the heir is paused. In the second round, the addresses are used again.
fn purge_jobs(cluster: &mut WorkerCluster) {
    let (jobs, mut reports) = (ids("job", 3 + cluster.rng.below(4)), 0);
    for _ in 0..2 {
        let pauses_heir = cluster.rng.chance(0.5);
        if pauses_heir {
            cluster.set_paused("heir", true);
        }
        for job in &jobs {
            let office = cluster.worker("office");
            cluster.succeed("a call of `dismiss`", async {
                office.dismiss(job.clone(), "heir".to_owned()).await
            });
            reports += 1;
        }
        cluster.sim.advance(2 * SECOND);
        if cluster.rng.chance(0.3) {
            let leader = cluster.host(&address("office"));
            cluster.restart(leader);
        }
        if pauses_heir {
            cluster.set_paused("heir", false);
        }
        cluster.expect_total("each deleted actor reports once", "heir", reports);
        cluster.until("deleted actors leave all disks", |sim| jobs.iter().all(|job| !has_rows(sim, job)));
        cluster.expect_total("no report runs again after a purge", "heir", reports);
    }
}

/// The largest number of entries that the mailboxes of a worker have on a disk.
fn entries(sim: &Sim, id: &str) -> u64 {
    let on = |node| {
        let shown = show(&*sim.world().disk_contents(NodeIndex(node)), &address(id), None);
        shown.map_or(u64::MAX, |shown| shown.peers.0 + shown.peers.1)
    };
    (0..sim.len()).map(on).max().unwrap_or(0)
}

/// A hub exchanges messages with its peers, forgets them, and meets them again. A paused receiver still gets all its
/// messages, also those that were sent after the hub had forgotten the others.
fn forget_peers(cluster: &mut WorkerCluster) {
    let peers = ids("peer", 4 + cluster.rng.below(3));
    let (repeats, mut received) = (2 + cluster.rng.below(2), 0);
    cluster.set_paused("absent", true);
    for round in 1..=2 {
        cluster.forward("hub", "absent");
        for peer in &peers {
            (0..repeats).for_each(|_| cluster.forward("hub", peer));
            cluster.forward(peer, "hub");
            received += 1;
        }
        for peer in &peers {
            cluster.expect_total("a peer gets each message once", peer, round * repeats);
        }
        cluster.expect_total("a hub gets each message once", "hub", received);
        if round == 2 {
            cluster.set_paused("absent", false);
            cluster.expect_total("a paused receiver gets its messages", "absent", round);
        }
        cluster.sim.advance(SECOND);
        cluster.until("a hub forgets its quiet peers", |sim| entries(sim, "hub") <= PEERS);
    }
    if cluster.rng.chance(0.4) {
        let leader = cluster.host(&address("hub"));
        cluster.restart(leader);
    }
    cluster.forward("hub", "absent");
    cluster.expect_total("a receiver gets a message after its pause", "absent", 3);
    cluster.expect_total("no message runs again after its sender was forgotten", "hub", received);
}

/// An actor forgets its quiet peers, although the first portion of its mailboxes has only peers that stay busy.
fn forget_behind_busy_peers(cluster: &mut WorkerCluster, portion: u64) {
    // Mailboxes are sorted by address, so the busy peers come first.
    let (busy, quiet) = (ids("busy", portion), ids("quiet", PEERS + 1));
    cluster.add("relay");
    busy.iter().chain(&quiet).for_each(|peer| cluster.forward("relay", peer));
    let steps = 1 + portion + quiet.len() as u64;
    cluster.eventually("an actor forgets the quiet peers behind busy ones", |cluster| {
        busy.iter().for_each(|peer| cluster.forward("relay", peer));
        // A disk that lags has few entries, too.
        let knows_all_peers = (0..cluster.sim.len()).all(|node| {
            let disk = cluster.sim.world().disk_contents(NodeIndex(node));
            show(&*disk, &address("relay"), None).is_ok_and(|shown| shown.number >= steps)
        });
        let left = entries(&cluster.sim, "relay");
        let has_forgotten = knows_all_peers && left <= portion.max(PEERS);
        has_forgotten.then_some(()).ok_or_else(|| format!("it has {left} entries"))
    });
}

/// A full disk refuses fences, so the peers stay. They count as forgotten only once, when the disk has room again.
fn forget_on_full_disk(seed: u64) -> Result<(), String> {
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    options.limits.shard.delivery.prune_after = SECOND / 5;
    // The drill runs the purges itself.
    options.limits.cut.purges = 0;
    let limits = &mut options.limits.shard.forgetting;
    (limits.peers, limits.steps, limits.quiet, limits.retry_rounds) = (PEERS, 0, 4 * SECOND, 1);
    let mut rng = choices(seed);
    limits.asked_at_once = 1 + rng.below(2) as usize;
    let mut cluster = WorkerCluster::start(seed, rng, 1, options);
    let peers = PEERS + 1;
    cluster.add("hub");
    for peer in ids("peer", peers) {
        cluster.forward("hub", &peer);
        cluster.forward(&peer, "hub");
    }
    // The messages leave the outbox, but the peers are not quiet yet.
    cluster.sim.advance(2 * SECOND);
    keep_peers_while_paused(&mut cluster);
    for free_mib in [900_u64, 100_000] {
        let space = DiskSpace { free_bytes: free_mib << 20, reserve_bytes: 1 << 30 };
        cluster.sim.world_mut().set_disk_space(NodeIndex(0), space);
        cluster.sim.advance(15 * SECOND);
    }
    cluster.until("a hub forgets its peers once the disk has room", |sim| entries(sim, "hub") <= PEERS);
    let counted = metric(&cluster.sim, 0, "gritmesh_forgotten_peers_total");
    cluster.sim.advance(2 * SECOND);
    // Each peer had an entry as a sender and one as a receiver.
    let left = entries(&cluster.sim, "hub");
    assert!(
        counted + left <= 2 * peers,
        "{counted} entries of {peers} peers count as forgotten, {left} stay"
    );
    purge_while_log_grows(&mut cluster);
    purge_lost_tombstone(&mut cluster);
    finish(&cluster.sim)
}

/// The fences of a cluster with one node and one shard.
fn purge_record(sim: &Sim) -> Option<PurgeRecord> {
    let disk = sim.world().disk_contents(NodeIndex(0));
    PurgeRecord::read(&*disk, address("hub").token()).expect("a disk is readable")
}

/// A paused actor makes no step, so no fences are written for its quiet peers.
fn keep_peers_while_paused(cluster: &mut WorkerCluster) {
    cluster.set_paused("hub", true);
    cluster.sim.advance(12 * SECOND);
    assert!(purge_record(&cluster.sim).is_none(), "fences are written for the peers of a paused actor");
    cluster.set_paused("hub", false);
}

/// Deletes a worker on the only node, and waits until only its tombstone is left.
fn leave_tombstone(cluster: &mut WorkerCluster, id: &str) -> HeadRow {
    let (node, actor) = (cluster.node(0), address(id));
    cluster.succeed("a deletion", node.delete(&actor));
    let tombstone = |sim: &Sim| {
        let disk = sim.world().disk_contents(NodeIndex(0));
        let head = head(&*disk, &actor).expect("a disk is readable")?;
        is_purgeable(&*disk, &ActorKey::of(&actor), &head).expect("a disk is readable").then_some(head)
    };
    cluster.until("a deleted actor has only its tombstone", |sim| tombstone(sim).is_some());
    tombstone(&cluster.sim).expect("no time has passed")
}

/// Senders of one shard answer at different positions of its log. The fence stops all that was sent before the last one.
fn purge_while_log_grows(cluster: &mut WorkerCluster) {
    let (node, actor, senders) =
        (cluster.node(0), address("leaver"), ids("sender", 2 + cluster.rng.below(2)));
    senders.iter().for_each(|sender| cluster.forward(sender, "leaver"));
    cluster.expect_total("each message runs once", "leaver", senders.len() as u64);
    leave_tombstone(cluster, "leaver");
    let (sender, mut index) = (address(&senders[1]), 0);
    cluster.eventually("a tombstone is purged", |cluster| {
        let mut purging = pin!(try_purge(&node, &actor));
        if purging.as_mut().now_or_never().is_some() {
            return Err("the purge asks no sender");
        }
        // The first sender answers. The others are asked only when the purge is polled again.
        cluster.sim.advance(SECOND / 10);
        cluster.add("bystander");
        index =
            cluster.wait("a question", confirmed_at(&node, &sender, &actor)).ok_or("a message is held")?;
        cluster.wait("a purge", purging).then_some(()).ok_or("the purge is refused")
    });
    cluster.until("a purge fences all that its senders have sent before their answers", |sim| {
        purge_record(sim).is_some_and(|record| record.refuses(sender.token(), index - 1))
    });
}

/// A purge that cannot read its tombstone fails, and reports the damage for a repair.
fn purge_lost_tombstone(cluster: &mut WorkerCluster) {
    cluster.add("lost");
    let (node, actor, tombstone) = (cluster.node(0), address("lost"), leave_tombstone(cluster, "lost"));
    let key = keys::object(actor.token(), &tombstone.id);
    cluster.sim.world_mut().lose_record(NodeIndex(0), disk_tables::OBJECT, &key);
    // No time passes, so the scrubber cannot find the damage first.
    let before = metric(&cluster.sim, 0, "gritmesh_damaged_records_total");
    assert_eq!(try_purge(&node, &actor).now_or_never(), Some(false), "the purge of a lost tombstone");
    let after = metric(&cluster.sim, 0, "gritmesh_damaged_records_total");
    assert!(after > before, "a purge does not report its lost tombstone");
}

/// A deleted actor has no rows in the outbox, but delivery still remembers the second of its two receivers. A purge
/// would make the sequence numbers of that pair jump, and the next message would wait for one that never existed.
fn purge_with_remembered_pair(seed: u64) -> Result<(), String> {
    let mut options =
        NodeOptions { shards: 1, tables_pause: Duration::from_millis(5), ..NodeOptions::default() };
    // The drill runs the purge itself.
    (options.limits.cut.look_every, options.limits.cut.purges) = (SECOND / 5, 0);
    // Delivery forgets a pair after two messages, and remembers one with a single message.
    let delivery = &mut options.limits.shard.delivery;
    (delivery.prune_at, delivery.prune_after) = (2, 3_600 * SECOND);
    let mut cluster = WorkerCluster::start(seed, choices(seed), 1, options);
    for receiver in ["first", "first", "second"] {
        cluster.forward("sender", receiver);
    }
    cluster.expect_total("a message arrives", "second", 1);
    let (node, sender) = (cluster.node(0), address("sender"));
    let row = keys::outbox(&ActorKey::of(&sender), &ActorKey::of(&address("second")), 1);
    cluster.until("a message reaches the disk", |sim| {
        let disk = sim.world().disk_contents(NodeIndex(0));
        disk.get(disk_tables::OUTBOX, &row).expect("a disk is readable").is_some()
    });
    // A pair outlasts its rows only in rare races, for example if a read of them still waits. So the drill removes the
    // row itself. Its message has run, so nothing is lost.
    cluster.sim.world_mut().lose_record(NodeIndex(0), disk_tables::OUTBOX, &row);
    leave_tombstone(&mut cluster, "sender");
    cluster.wait("a purge", try_purge(&node, &sender));
    cluster.forward("sender", "second");
    cluster.expect_total("the message of an actor that was created again arrives", "second", 2);
    finish(&cluster.sim)
}
