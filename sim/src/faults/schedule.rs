//! Chooses random start and end times for the faults of a run, from its seed.

use std::time::Duration;

use gritmesh_runtime::{Rng, Seed};

use super::classes::Classes;
use super::intervention::{Intervention, PlannedIntervention};
use crate::world::{NodeIndex, Partition};

/// Average number of periods with faults of one kind in a run. More would leave no time for recovery between
/// them.
const SPANS_PER_RUN: u64 = 6;

/// No bits flip before this time. Most clusters have all their replicas by then.
const FLIPS_AFTER: Duration = Duration::from_secs(5);

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Shortest period in which a disk flips bits.
const FLIPS_FOR_MIN: Duration = Duration::from_millis(1500);

/// Longest time between the end of bit flips and the restart of the node.
const REBOOT_AFTER: Duration = Duration::from_secs(3);

/// Mean time between two bits that rot, in microseconds.
const ROTS_EVERY_MICROS: u64 = 1_000_000;

/// Longest time that a node is down while its disk is replaced.
const REPLACED_WITHIN: Duration = Duration::from_secs(10);

/// A period of the safety phase, in microseconds.
#[derive(Clone, Copy)]
struct Span {
    start: u64,
    end: u64,
}

/// Draws the schedule. Each class of faults has its own generator.
pub(super) fn draw(
    seed: &Seed,
    classes: Classes,
    nodes: u16,
    duration: Duration,
) -> Vec<PlannedIntervention> {
    let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
    let mut schedule = Vec::new();
    if nodes == 0 || micros == 0 {
        return schedule;
    }
    let kinds: [(bool, &str, Drawer); 17] = [
        (classes.partitions || classes.one_way_partitions, "partitions", draw_partitions),
        (classes.crashes, "crashes", draw_crashes),
        (classes.stalls, "stalls", draw_stalls),
        (classes.clock_jumps, "clock jumps", draw_clock_jumps),
        (classes.slow_links, "slow links", draw_slow_links),
        (classes.full_disks, "full disks", draw_full_disks),
        (classes.leaves, "leaves", draw_leaves),
        (classes.flipped_bits, "flipped bits", draw_flipped_bits),
        (classes.cut_pairs, "cut pairs", draw_cut_pairs),
        (classes.great_clock_jumps, "great clock jumps", draw_great_clock_jumps),
        (classes.lies, "lies", draw_lies),
        (classes.names, "names", draw_names),
        (classes.replaced_disks, "replaced disks", draw_replaced_disk),
        (classes.late_joins, "late joins", draw_late_joins),
        (classes.updates, "updates", draw_updates),
        (classes.rotting_disks, "rotting disks", draw_rotting_disk),
        (classes.resets, "resets", draw_resets),
    ];
    for (is_on, label, drawer) in kinds {
        if is_on {
            let rng = seed.child("schedule").child(label).rng();
            drawer(&mut Draw { rng, classes, nodes, micros, schedule: &mut schedule });
        }
    }
    schedule.sort_by_key(|planned: &PlannedIntervention| planned.at_micros);
    schedule
}

type Drawer = fn(&mut Draw<'_>);

struct Draw<'a> {
    rng: Rng,
    classes: Classes,
    nodes: u16,
    micros: u64,
    schedule: &'a mut Vec<PlannedIntervention>,
}

impl Draw<'_> {
    /// Draws periods for faults. They do not overlap, and each lasts at most `longest`.
    fn spans(&mut self, longest: Duration) -> Vec<Span> {
        let longest = longest.as_micros() as u64;
        let gap = (self.micros * 2 / SPANS_PER_RUN).max(1);
        let mut spans = Vec::new();
        let mut start = self.rng.below(gap);
        while start < self.micros {
            // Short spans are as frequent as long ones: the length is drawn on a logarithmic scale.
            let doublings = self.rng.below(8);
            let length = self.rng.below(longest >> doublings) + 1;
            let end = start.saturating_add(length).min(self.micros);
            spans.push(Span { start, end });
            start = end + 1 + self.rng.below(gap);
        }
        spans
    }

    fn node(&mut self) -> NodeIndex {
        NodeIndex(self.rng.below(u64::from(self.nodes)) as u16)
    }

    fn plan(&mut self, at_micros: u64, intervention: Intervention) {
        self.schedule.push(PlannedIntervention { at_micros, intervention });
    }

    /// Splits all nodes into two non-empty parts.
    fn halves(&mut self) -> (Vec<NodeIndex>, Vec<NodeIndex>) {
        let mut all: Vec<NodeIndex> = (0..self.nodes).map(NodeIndex).collect();
        self.rng.shuffle(&mut all);
        let cut = 1 + self.rng.below(u64::from(self.nodes) - 1) as usize;
        let rest = all.split_off(cut);
        (all, rest)
    }
}

fn draw_partitions(draw: &mut Draw<'_>) {
    if draw.nodes < 2 {
        return;
    }
    for span in draw.spans(Duration::from_secs(25)) {
        let one_way = match (draw.classes.partitions, draw.classes.one_way_partitions) {
            (true, true) => draw.rng.chance(0.5),
            (_, one_way) => one_way,
        };
        let (one, other) = draw.halves();
        let partition = match one_way {
            true => Partition::OneWay { from: one, to: other },
            false => Partition::Groups(vec![one, other]),
        };
        draw.plan(span.start, Intervention::Partition(partition));
        draw.plan(span.end, Intervention::Heal);
    }
}

/// Draws partial partitions: two nodes cannot reach each other, and all other nodes reach both.
fn draw_cut_pairs(draw: &mut Draw<'_>) {
    if draw.nodes < 3 {
        return;
    }
    for span in draw.spans(Duration::from_secs(25)) {
        let one = draw.node();
        let next = 1 + draw.rng.below(u64::from(draw.nodes) - 1) as u16;
        let other = NodeIndex((one.0 + next) % draw.nodes);
        let one_way = draw.rng.chance(0.5);
        draw.plan(span.start, Intervention::CutPair { one, other, one_way });
        draw.plan(span.end, Intervention::MendPair { one, other });
    }
}

fn draw_resets(draw: &mut Draw<'_>) {
    for span in draw.spans(Duration::from_secs(1)) {
        // The second reset may hit the new connections that the node opens after the first reset.
        let node = draw.node();
        draw.plan(span.start, Intervention::Reset(node));
        draw.plan(span.end, Intervention::Reset(node));
    }
}

fn draw_crashes(draw: &mut Draw<'_>) {
    // The nodes are divided into groups (`lanes`). At any time, at most one node of each group is down.
    let lanes = 1 + draw.rng.below(u64::from(draw.nodes)) as u16;
    for lane in 0..lanes {
        let mine: Vec<NodeIndex> = (lane..draw.nodes).step_by(usize::from(lanes)).map(NodeIndex).collect();
        for span in draw.spans(Duration::from_secs(40)) {
            let node = mine[draw.rng.below(mine.len() as u64) as usize];
            draw.plan(span.start, Intervention::Crash(node));
            draw.plan(span.end, Intervention::Restart(node));
        }
    }
}

fn draw_leaves(draw: &mut Draw<'_>) {
    for span in draw.spans(Duration::from_secs(20)) {
        let node = draw.node();
        draw.plan(span.start, Intervention::Leave(node));
        draw.plan(span.end, Intervention::Return(node));
    }
}

fn draw_stalls(draw: &mut Draw<'_>) {
    for span in draw.spans(Duration::from_secs(8)) {
        let node = draw.node();
        draw.plan(span.start, Intervention::Stall(node));
        draw.plan(span.end, Intervention::Resume(node));
    }
}

fn draw_clock_jumps(draw: &mut Draw<'_>) {
    for span in draw.spans(Duration::from_secs(1)) {
        let doublings = draw.rng.below(16);
        let size = draw.rng.below(3_600_000 >> doublings) as i64 + 1;
        let millis = if draw.rng.chance(0.5) { size } else { -size };
        let node = draw.node();
        draw.plan(span.start, Intervention::JumpWallClock { node, millis });
    }
}

/// Draws clock jumps of hours, days or years. A jump may exceed all retention times, or end before
/// 1970. Some are reverted a little later, some stay, and some affect all nodes at once.
fn draw_great_clock_jumps(draw: &mut Draw<'_>) {
    for span in draw.spans(Duration::from_secs(15)) {
        let longest = [DAY_MS, 30 * DAY_MS, 100 * 365 * DAY_MS][draw.rng.below(3) as usize];
        let size = (longest / 10 + draw.rng.below(longest)) as i64;
        let millis = if draw.rng.chance(0.6) { size } else { -size };
        let all = draw.rng.chance(0.2);
        let one = draw.node();
        let mended = draw.rng.chance(0.7);
        let nodes = (0..draw.nodes).map(NodeIndex).filter(|node| all || *node == one);
        for node in nodes.collect::<Vec<_>>() {
            draw.plan(span.start, Intervention::JumpWallClock { node, millis });
            if mended {
                draw.plan(span.end, Intervention::JumpWallClock { node, millis: -millis });
            }
        }
    }
}

fn draw_slow_links(draw: &mut Draw<'_>) {
    for span in draw.spans(Duration::from_secs(20)) {
        let (from, to) = (draw.node(), draw.node());
        let factor = 2 + draw.rng.below(1000) as u32;
        if from != to {
            draw.plan(span.start, Intervention::SlowLink { from, to, factor });
            draw.plan(span.end, Intervention::SlowLink { from, to, factor: 1 });
        }
    }
}

fn draw_full_disks(draw: &mut Draw<'_>) {
    for span in draw.spans(Duration::from_secs(10)) {
        let node = draw.node();
        draw.plan(span.start, Intervention::FullDisk { node, full: true });
        draw.plan(span.end, Intervention::FullDisk { node, full: false });
    }
}

/// Flips bits on one disk only, so that one replica of every record stays intact.
fn draw_flipped_bits(draw: &mut Draw<'_>) {
    let node = draw.node();
    let mut first = FLIPS_AFTER.as_micros() as u64;
    for span in draw.spans(Duration::from_secs(10)) {
        let start = span.start.max(first);
        // Each span has a minimum length. After a very short span, the node would hardly read any of
        // the damaged data, so the damage would stay unnoticed.
        let end = span.end.max(start + FLIPS_FOR_MIN.as_micros() as u64).min(draw.micros);
        let span = Span { start, end };
        if span.start >= span.end {
            continue;
        }
        first = span.end + 1;
        let per_million = 4_000 << draw.rng.below(7);
        draw.plan(span.start, Intervention::FlipBits { node, per_million });
        draw.plan(span.end, Intervention::FlipBits { node, per_million: 0 });
        // A node reads its old data when it starts, so a restart makes it notice the flipped bits.
        let reboot = span.start + draw.rng.below(span.end - span.start + REBOOT_AFTER.as_micros() as u64);
        if draw.rng.chance(0.7) && reboot <= draw.micros {
            draw.plan(reboot, Intervention::Reboot(node));
        }
    }
}

/// Lets bits rot on one disk only, so that another replica of every record stays intact.
fn draw_rotting_disk(draw: &mut Draw<'_>) {
    let node = draw.node();
    let mut at = FLIPS_AFTER.as_micros() as u64;
    while at <= draw.micros {
        let pick = draw.rng.next_u64() as u32;
        draw.plan(at, Intervention::Rot { node, pick });
        at += 1 + draw.rng.below(2 * ROTS_EVERY_MICROS);
    }
}

/// Replaces the disk of only one node, so that a majority of the replicas keeps every acknowledged write.
fn draw_replaced_disk(draw: &mut Draw<'_>) {
    let node = draw.node();
    let first = draw.micros / 3;
    let at = first + draw.rng.below(draw.micros - first);
    let back = at + draw.rng.below(REPLACED_WITHIN.as_micros() as u64);
    draw.plan(at, Intervention::ReplaceDisk(node));
    draw.plan(back.min(draw.micros), Intervention::Join(node));
}

/// Starts some nodes for the first time while the others are already running. They are fewer than half,
/// because a majority must found the cluster.
fn draw_late_joins(draw: &mut Draw<'_>) {
    for node in (draw.nodes / 2 + 1..draw.nodes).map(NodeIndex) {
        if draw.rng.chance(0.6) {
            let at = draw.rng.below(draw.micros);
            draw.plan(0, Intervention::Absent(node));
            draw.plan(at, Intervention::Join(node));
        }
    }
}

/// Rolls out the new build, node by node. Most plans then return to the old build, and roll out the new one
/// again. The new build comes last, because only the new build can run all waiting messages and reminders.
fn draw_updates(draw: &mut Draw<'_>) {
    let builds: &[usize] = if draw.rng.chance(0.7) { &[1, 0, 1] } else { &[1] };
    let turn = draw.micros / (builds.len() as u64 * u64::from(draw.nodes));
    let mut begin = 0;
    for build in builds {
        let first = draw.node().0;
        for number in 0..draw.nodes {
            let node = NodeIndex((first + number) % draw.nodes);
            let leaves = begin + draw.rng.below(turn / 2 + 1);
            let returns = leaves + draw.rng.below(turn / 2 + 1);
            draw.plan(leaves, Intervention::Update { node, build: *build });
            draw.plan(returns, Intervention::Updated(node));
            begin += turn;
        }
    }
}

/// Makes a node send false gossip for some time. Only one node of a run lies, because two could confirm each
/// other's lies.
fn draw_lies(draw: &mut Draw<'_>) {
    let node = draw.node();
    for span in draw.spans(Duration::from_secs(10)) {
        let per_million = 10_000 << draw.rng.below(6);
        draw.plan(span.start, Intervention::Lie { node, per_million });
        draw.plan(span.end, Intervention::Lie { node, per_million: 0 });
    }
}

/// Draws how the DNS entry of the seed host name changes over time. At first the name resolves to no
/// node, then to more nodes over time. It never resolves to fewer: if the name no longer included the
/// nodes that founded the cluster, new nodes could not find that cluster.
fn draw_names(draw: &mut Draw<'_>) {
    let mut all: Vec<NodeIndex> = (0..draw.nodes).map(NodeIndex).collect();
    draw.rng.shuffle(&mut all);
    let mut at = draw.rng.below(draw.micros / 4 + 1);
    let mut shown = 0;
    while shown < all.len() && at < draw.micros {
        shown += 1 + draw.rng.below((all.len() - shown) as u64) as usize;
        let mut nodes = all[..shown].to_vec();
        draw.rng.shuffle(&mut nodes);
        draw.plan(at, Intervention::Name(nodes));
        at += draw.rng.below(draw.micros / 4 + 1);
    }
    draw.plan(draw.micros, Intervention::Name(all));
}
