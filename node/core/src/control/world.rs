//! A simulated world from one seed: the Control of a node that founds a cluster and then hears of other leaders.
//!
//! **Problem.** A founder seldom crashes between two of its engines, and a redirect is soon followed by the full
//! descriptor. So a simulated cluster hardly notices what Control does in between.
//!
//! **Design.** The world is the node's disk and its engines. It crashes the founder at any step, and then reports
//! shards whose leaders and replicas it draws. In `together`, the Controls of four nodes talk to each other.
//!
//! **Deliberately absent.** Faults of the network. Membership and placement have their own worlds.

mod group;
mod together;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gritmesh_membership as membership;
use gritmesh_membership::{Member, MemberState, View};
use gritmesh_runtime::{Epoch, Instant, NodeId, NodeInfo, Rng, Seed, ShardId};
use gritmesh_sharding::{Descriptor, ShardTable, Version};
use gritmesh_testkit::{Checked, pick, require};

use super::translation::{Hosts, broadcast_version, candidate, notify_if_older, wake_followers};
use super::{Control, Effect, Effects, Event, Start};
use crate::engine::{Report, Routes};
use crate::machine::Machine;
use crate::options::NodeOptions;
use crate::records;
use crate::wire::Topic;

const ME: NodeId = NodeId([1; 32]);
const SHARDS: u32 = 3;

/// One process of the founder.
struct Process {
    control: Control,
    now: Instant,
    routes: Option<Arc<Routes>>,
    /// Whether the engines were asked to create the shards.
    creates: bool,
    /// Whether the disk says that the founding is under way. `None` until the process has written that record.
    founding: Option<bool>,
    /// Whether the disk has the token ranges.
    has_table: bool,
}

/// Runs the world of one seed.
///
/// # Errors
/// If a crash could leave shards uncreated, or if the routes refuse a shard that may be healthy.
pub fn play(seed: u64) -> Result<(), String> {
    let mut rng = Seed::from_number(seed).rng();
    let engines = 1 + rng.below(4) as usize;
    let mut process = Process::start(seed, engines, None)?;
    process.wait(100, |process| process.creates);
    require(process.creates, || "a node without seeds founds no cluster".to_owned())?;
    require(process.founding == Some(true) && process.has_table, || {
        "the engines create shards before the disk records the founding and the token ranges".to_owned()
    })?;
    if rng.chance(0.5) {
        process = Process::start(seed, engines, Some(&process))?;
        require(process.creates, || "a restarted founder does not create the other shards".to_owned())?;
    }
    require(process.routes.is_some(), || "shards are created before there are routes".to_owned())?;
    for done in 1..=engines {
        process.handle(Event::Report(Report::Founded));
        let is_complete = process.founding == Some(false);
        require(is_complete == (done == engines), || {
            format!("{done} of {engines} engines have their shards, and `complete` is {is_complete} on disk")
        })?;
    }
    if rng.chance(0.5) {
        process = Process::start(seed, engines, Some(&process))?;
        require(!process.creates, || "a founder creates its shards twice".to_owned())?;
        require(process.routes.is_some(), || "a restarted node has no routes".to_owned())?;
    }
    process.check_reports(&mut rng)?;
    process.check_levels(&mut rng)?;
    process.check_batch()?;
    check_members(&mut rng)?;
    check_gossip_order(&mut rng)?;
    together::check(&mut rng)
}

impl Process {
    /// Starts on an empty disk, or on the disk of an earlier process.
    fn start(seed: u64, engines: usize, earlier: Option<&Self>) -> Checked<Self> {
        let options = NodeOptions::default();
        let start = Start {
            membership: membership::Start {
                info: NodeInfo { name: "founder".to_owned(), ..NodeInfo::new(ME, ([127, 0, 0, 1], 7946)) },
                types: Vec::new(),
                cluster: earlier.and_then(|earlier| earlier.control.membership.cluster()),
                seeds: Vec::new(),
                own_addresses: Vec::new(),
            },
            membership_options: options.membership_options("build".to_owned()),
            sharding_options: options.sharding_options(),
            shards: SHARDS,
            engines,
            table: earlier.and_then(|_| ShardTable::initial(SHARDS).ok()),
            founding: earlier.is_some_and(|earlier| earlier.founding == Some(true)),
            limits: options.limits.control,
        };
        let (now, rng) = (Instant::ZERO, Seed::from_number(seed).child("control").rng());
        let control = Control::new(now, rng, start).map_err(|error| error.to_string())?;
        let (founding, has_table) = (earlier.and_then(|earlier| earlier.founding), earlier.is_some());
        let mut process = Self { control, now, routes: None, creates: false, founding, has_table };
        process.handle(Event::Start);
        Ok(process)
    }

    /// Handles an event, and completes the writes that it causes.
    fn handle(&mut self, event: Event) {
        let mut out = Effects::new();
        self.control.handle(self.now, event, &mut out);
        self.control.flush(self.now, &mut out);
        for effect in out.take_others() {
            match effect {
                Effect::Routes { routes, .. } => self.routes = Some(routes),
                Effect::Found(shards) => self.creates = shards.len() == SHARDS as usize,
                _ => {}
            }
        }
        for write in out.take_for_disk() {
            let is_written = |founding: &bool| write.changes.contains(&records::founding(*founding));
            self.founding = [true, false].into_iter().find(is_written).or(self.founding);
            let table = ShardTable::initial(SHARDS).expect("the number of shards is valid");
            self.has_table |= write.changes.contains(&records::table(&table));
            self.handle(Event::Persisted { what: write.what, result: Ok(()) });
        }
    }

    /// Lets up to this many tenths of a second pass, until a condition holds.
    fn wait(&mut self, tenths: usize, holds: impl Fn(&Self) -> bool) {
        for _ in 0..tenths {
            if holds(self) {
                return;
            }
            self.now += Duration::from_millis(100);
            self.handle(Event::Tick);
        }
    }

    /// A shard is cut off only if its replicas are known, and at most half of them are alive. Only this node is.
    fn check_reports(&mut self, rng: &mut Rng) -> Checked {
        let (one, other) = (NodeId([2; 32]), NodeId([3; 32]));
        for term in 1..8 {
            let shard = ShardId(rng.below(u64::from(SHARDS)) as u32);
            let version = Version { term, epoch: Epoch(term) };
            let (replicas, is_cut_off) = match rng.below(4) {
                0 => (Vec::new(), false),
                1 => (vec![ME], false),
                2 => (vec![ME, one], true),
                _ => (vec![ME, one, other], true),
            };
            let case = format!("a shard with {} known replicas", replicas.len());
            if replicas.is_empty() {
                self.handle(Event::Report(Report::Learn { shard, version, leader: Some(one) }));
            } else {
                let descriptor = Descriptor { shard, version, leader: replicas.last().copied(), replicas };
                let body = Topic::Descriptor(descriptor.encode()).to_bytes();
                self.handle(Event::Received { from: one, body });
            }
            let is_routed = |process: &Self| {
                let known = process.routes.as_ref().and_then(|routes| routes.table.shard(shard));
                known.is_some_and(|known| known.version() == version)
            };
            self.wait(10, is_routed);
            require(is_routed(self), || format!("the routes lack the report of {case}"))?;
            let found = self.routes.as_ref().is_some_and(|routes| routes.cut_off.contains(&shard));
            require(found == is_cut_off, || format!("{case}: `cut off` is {found}"))?;
            let (me, suspect) = (pick(rng, &[ME, other]), pick(rng, &[one, other]));
            let (mut out, table) = (Effects::new(), self.control.placement().table());
            let known = table.and_then(|table| table.shard(shard));
            let follows = known.is_some_and(|it| it.leader == Some(suspect) && it.replicas.contains(&me));
            wake_followers(table, me, suspect, &mut out);
            let wakes = out.take_others().any(|it| matches!(it, Effect::CheckLeadership(id) if id == shard));
            require(wakes == follows, || format!("{case}: a suspicion wakes a replica: {wakes}"))?;
        }
        Ok(())
    }

    /// A batch of reports causes one copy of the routes, which has them all.
    fn check_batch(&mut self) -> Checked {
        let (mut out, peer) = (Effects::new(), NodeId([2; 32]));
        let version = Version { term: 100, epoch: Epoch(100) };
        for shard in (0..SHARDS).map(ShardId) {
            let body = Topic::Descriptor(Descriptor::led_by(shard, version, peer).encode()).to_bytes();
            let report = match shard.0 % 2 {
                0 => Event::Received { from: peer, body },
                _ => Event::Report(Report::Learn { shard, version, leader: Some(peer) }),
            };
            self.control.handle(self.now, report, &mut out);
        }
        self.control.flush(self.now, &mut out);
        let count_new = |effect| {
            let Effect::Routes { routes, .. } = effect else { return None };
            Some(routes.table.shards().iter().filter(|shard| shard.version() == version).count())
        };
        let counts: Vec<usize> = out.take_others().filter_map(count_new).collect();
        require(counts == [SHARDS as usize], || {
            format!("the routes of one batch have {counts:?} of {SHARDS} reports")
        })
    }

    /// The operator learns the highest format level that the node has found or heard of.
    fn check_levels(&mut self, rng: &mut Rng) -> Checked {
        let mut highest = self.control.format_level();
        for _ in 0..4 {
            let level: u8 = pick(rng, &[1, 2, 3]);
            highest = highest.max(level);
            if rng.chance(0.5) {
                self.handle(Event::Report(Report::Level(level)));
            } else {
                let body = Topic::FormatLevel(level).to_bytes();
                self.handle(Event::Received { from: NodeId([2; 32]), body });
            }
            let known = self.control.format_level();
            require(known == highest, || format!("the format level is {known} instead of {highest}"))?;
        }
        Ok(())
    }
}

/// Gossip orders reports as the shard table does: by term, then by epoch, and a leader wins over none.
fn check_gossip_order(rng: &mut Rng) -> Checked {
    let mut draw = || {
        let (term, epoch): (u64, u64) = (pick(rng, &[1, 2, 3, 1 << 46]), pick(rng, &[1, 2, 300, 65_535]));
        let (version, leader) = (Version { term, epoch: Epoch(epoch) }, rng.chance(0.5).then_some(ME));
        let descriptor = Descriptor { shard: ShardId(0), version, leader, replicas: Vec::new() };
        ((term, epoch, leader.is_some()), broadcast_version(&descriptor))
    };
    for _ in 0..10 {
        let (one, other) = (draw(), draw());
        require(one.0.cmp(&other.0) == one.1.cmp(&other.1), || {
            format!("gossip swaps {one:?} and {other:?}")
        })?;
    }
    Ok(())
}

/// Placement keeps the place of a member that may return, and gives shards only to members that can serve them.
fn check_members(rng: &mut Rng) -> Checked {
    let states = [MemberState::Alive, MemberState::Unreachable, MemberState::Down, MemberState::Left];
    let (mut hosts, mut view) = (Hosts::none(), View { version: 0, members: BTreeMap::new() });
    for _ in 0..12 {
        let (node, weight): (NodeId, u16) = (NodeId([rng.below(3) as u8; 32]), pick(rng, &[1, 2]));
        let (state, stops, level) =
            (pick(rng, &states), rng.chance(0.3), pick(rng, &[None, Some(1), Some(2)]));
        let info = NodeInfo::new(node, ([127, 0, 0, 1], 7946));
        let member = Member {
            info: NodeInfo { weight: if stops { 0 } else { weight }, ..info },
            state,
            types: Some(vec![pick(rng, &["cart", "cart", "order"]).to_owned()].into()),
            build: None,
            format_level: level,
            decision: 0,
            weight_before_stop: stops.then_some(weight),
            since: Instant::ZERO,
        };
        let (may_return, is_older) = (stops || state != MemberState::Left, level == Some(1));
        let found = candidate(&member, 2).map(|it| (it.weight, it.stops, it.alive));
        require(found == may_return.then_some((weight, stops, state.is_active() && !is_older)), || {
            format!("weight, stop and life of {member:?} are {found:?} for placement")
        })?;
        view.members.insert(node, member);
        let mut out = Effects::new();
        notify_if_older(&view, node, 2, &mut out);
        let is_notified = out.take_others().count() > 0;
        require(is_notified == is_older, || format!("a peer of level {level:?} is notified: {is_notified}"))?;
        hosts.update(view.members.values());
        let lists: BTreeSet<_> = view.active().map(|(_, member)| member.types.clone()).collect();
        require(hosts.are_mixed() == (lists.len() > 1), || format!("the live nodes host {lists:?}"))?;
    }
    Ok(())
}
