//! A node reports whose data is on its disk: exactly while it has little, and within its margin afterwards.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use gritmesh_actor::Actor;
use gritmesh_core::{DiskUsage, NodeOptions, disk_tables};
use gritmesh_runtime::{ActorAddress, Table};

use super::bounds::{choices, finish};
use super::copy_rates::Page;
use super::object_cluster::ObjectCluster;
use super::repair_cluster::{rows, running, seconds};
use crate::cluster::Sim;
use crate::workload::Tally;

/// The kind of data, the tenant and the actor type.
type Owner = (String, String, String);

const PIECES: &str = "large_objects";
const KINDS: [(Table, &str); 9] = [
    (disk_tables::HEAD, "history"),
    (disk_tables::OBJECT, "history"),
    (disk_tables::REPLICA, "shard_logs"),
    (disk_tables::LOG, "shard_logs"),
    (disk_tables::OUTBOX, "outboxes"),
    (disk_tables::REMINDER, "reminders"),
    (disk_tables::IDEMPOTENCY_RECORD, "answers"),
    (disk_tables::DEAD_LETTER, "dead_letters"),
    (disk_tables::PIECE, PIECES),
];

/// The number of tenants that have a metric.
const SHOWN: usize = 20;

struct Drill {
    bench: ObjectCluster,
    /// The actors that have data, by their tokens.
    actors: BTreeMap<u64, ActorAddress>,
}

/// The sizes of the rows on the disk.
#[derive(Default)]
struct Sizes {
    kinds: BTreeMap<&'static str, u64>,
    owners: BTreeMap<Owner, u64>,
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let options = NodeOptions { shards: 1 + rng.below(2) as u32, ..NodeOptions::default() };
    let sim = Sim::new(seed).nodes(1).register::<Page>().register::<Tally>().large_objects();
    let bench = ObjectCluster::new(sim.node_options(options.clone()).start(), rng, options);
    let mut drill = Drill { bench, actors: BTreeMap::new() };
    drill.write("Acme", 2, 200);
    drill.write("default", 1, 20);
    drill.count("Acme", 2);
    for _ in 0..2 {
        drill.send("Acme", 2, 300, 2);
        drill.send("default", 1, 100, 1);
    }
    assert_eq!(drill.check(0).margin_percent, 0, "the margin of a node that has read everything");
    let (count, large) = (10 + drill.bench.below(30), 20_000 + drill.bench.below(30_000));
    drill.write("Acme", count, 1_500);
    drill.write("huge", 1, large);
    drill.count("default", 20 + 4 * count);
    (0..SHOWN).for_each(|number| drill.write(&format!("t{number}"), 1, 100 + 40 * number));
    if drill.bench.rng.chance(0.7) {
        drill.send("default", 80, 600, 1);
        drill.send("Acme", 80, 40, 1);
    }
    // A node measures its tenants for the metrics only after its first minute.
    drill.bench.sim.advance(seconds(62));
    assert_eq!(drill.check(5).margin_percent, 5, "the margin of a full sample");
    drill.check_metrics();
    finish(&drill.bench.sim)
}

impl Drill {
    /// Notes a new actor, and returns its id.
    fn new_actor(&mut self, tenant: &str, actor_type: &str) -> String {
        let id = self.actors.len().to_string();
        let address = ActorAddress::in_tenant(tenant, actor_type, &id).expect("the address is valid");
        self.actors.insert(address.token().0, address);
        id
    }

    fn write(&mut self, tenant: &str, pages: usize, bytes: usize) {
        for _ in 0..pages {
            let id = self.new_actor(tenant, Page::TYPE);
            let page = running(&self.bench.sim, 0).tenant(tenant).actor::<Page>(&id);
            let text: String =
                (0..bytes).map(|_| char::from(b'a' + self.bench.rng.below(26) as u8)).collect();
            self.bench.wait(async { page.write(text).await }).expect("a healthy node answers");
        }
    }

    /// Calls new tallies with keys, so that their answers are stored.
    fn count(&mut self, tenant: &str, tallies: usize) {
        for _ in 0..tallies {
            let id = self.new_actor(tenant, Tally::TYPE);
            let tally = running(&self.bench.sim, 0).tenant(tenant).actor::<Tally>(&id);
            self.bench.wait(async { tally.increment(1).key("first").await }).expect("a healthy node answers");
        }
    }

    /// Stores new pieces, each with this number of claims.
    fn send(&mut self, tenant: &str, pieces: usize, bytes: usize, claims: usize) {
        let objects = self.bench.objects_of(0, tenant);
        let parts: Vec<_> = (0..pieces).flat_map(|_| self.bench.content(bytes).parts).collect();
        for _ in 0..claims {
            // An upload id has the same claims as all others of its millisecond.
            self.bench.sim.advance(Duration::from_millis(2));
            assert_eq!(self.bench.send(&objects, objects.new_upload(), &parts), Ok(()));
        }
    }

    fn sizes(&self) -> Sizes {
        let mut sizes = Sizes::default();
        for (table, kind) in KINDS {
            let of_kind = sizes.kinds.entry(kind).or_default();
            for (key, value) in rows(&self.bench.sim, 0, table) {
                let bytes = (key.len() + value.len()) as u64;
                *of_kind += bytes;
                let actor = key.first_chunk().and_then(|token| self.actors.get(&u64::from_be_bytes(*token)));
                let (tenant, actor_type, bytes) = match actor {
                    Some(actor) => (actor.tenant(), actor.actor_type(), bytes),
                    None if kind == PIECES && !value.is_empty() => {
                        (std::str::from_utf8(&key[33..]).expect("it is a name"), "", value.len() as u64)
                    }
                    None => continue,
                };
                *sizes.owners.entry((kind.into(), tenant.into(), actor_type.into())).or_default() += bytes;
            }
        }
        sizes
    }

    /// The disk, and the report on it. No time passes during the measurement, so it examines all its positions.
    fn measure(&mut self) -> (Sizes, DiskUsage) {
        // Rows reach the tables some time after their commit.
        self.bench.sim.advance(seconds(2));
        let node = running(&self.bench.sim, 0);
        let mut measurement = Box::pin(node.disk_usage());
        let report = (0..10_000).find_map(|_| measurement.as_mut().now_or_never());
        (self.sizes(), report.expect("a measurement ends"))
    }

    /// Compares the report with the disk. The size of an owner may be wrong by `percent` of all comparable data.
    fn check(&mut self, percent: u64) -> DiskUsage {
        let (sizes, report) = self.measure();
        for (kind, bytes) in &sizes.kinds {
            let reported = report.data.iter().find(|data| data.kind == *kind).map(|data| data.bytes);
            assert_eq!(reported, Some(*bytes), "the size of {kind}");
        }
        assert!(report.owners.is_sorted_by(|one, next| one.bytes >= next.bytes), "{:?}", report.owners);
        let owners = report.owners.iter();
        let reported: BTreeMap<Owner, u64> = owners
            .map(|it| ((it.kind.clone(), it.tenant.clone(), it.actor_type.clone()), it.bytes))
            .collect();
        let of_actors = sizes.kinds["history"] + sizes.kinds["answers"];
        for owner in sizes.owners.keys().chain(reported.keys().filter(|it| !it.2.starts_with("gritmesh"))) {
            let [found, wanted] = [&reported, &sizes.owners].map(|it| it.get(owner).copied().unwrap_or(0));
            // There are fewer pieces than positions, and their estimate includes their keys and claims.
            let margin = percent * if owner.0 == PIECES { 6 * sizes.kinds[PIECES] } else { of_actors } / 100;
            assert!(
                found.abs_diff(wanted) <= margin,
                "{owner:?} has {wanted} bytes, not {found}: {report:?}"
            );
        }
        let sum = |owners: &BTreeMap<Owner, u64>| owners.values().sum::<u64>();
        let (found, least) = (sum(&reported), sum(&sizes.owners) * (100 - percent) / 100);
        let most = (of_actors + sizes.kinds[PIECES]) * (100 + percent) / 100;
        assert!((least..=most).contains(&found), "all owners have {found} bytes, not {least} to {most}");
        report
    }

    /// The metrics show the sums of the report for the largest tenants.
    fn check_metrics(&mut self) {
        let (before, report) = self.measure();
        let node = running(&self.bench.sim, 0);
        // The first read of the metrics begins the measurement.
        drop(node.metrics_text());
        self.bench.sim.advance(seconds(2));
        if before.owners != self.sizes().owners {
            return;
        }
        let (text, mut tenants) = (node.metrics_text(), BTreeMap::<&str, BTreeMap<&str, u64>>::new());
        for owner in &report.owners {
            *tenants.entry(&owner.tenant).or_default().entry(&owner.kind).or_default() += owner.bytes;
        }
        let (mut shown, mut omitted) = (Vec::new(), Vec::new());
        for (tenant, kinds) in &tenants {
            let start = format!("gritmesh_tenant_data_bytes{{tenant=\"{tenant}\",");
            let (is_shown, total) = (text.contains(&start), kinds.values().sum::<u64>());
            for (kind, bytes) in kinds {
                let line = format!("{start}kind=\"{kind}\"}} {bytes}\n");
                assert_eq!(text.contains(&line), is_shown, "whether the metrics have {line}");
            }
            if is_shown { shown.push(total) } else { omitted.push(total) }
        }
        assert_eq!(shown.len(), tenants.len().min(SHOWN), "the number of tenants with a metric");
        assert!(shown.iter().min() >= omitted.iter().max(), "{shown:?} have metrics, but not {omitted:?}");
    }
}
