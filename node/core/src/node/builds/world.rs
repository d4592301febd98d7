//! A simulated world from one seed: what a node remembers and concludes about the builds of other nodes.
//!
//! **Problem.** A wrong timer or a poor choice of the node to ask only delays a rolling update, or moves a shard too
//! often. No check of a simulated cluster notices that.
//!
//! **Design.** The seed draws events, members and schemas. Each answer is compared with what its callers rely on.
//!
//! **Deliberately absent.** The requests to other nodes. Drills test them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gritmesh_actor::schema::{MethodSchema, Schema, TypeSchema};
use gritmesh_membership::{Member, MemberState, View};
use gritmesh_runtime::{Instant, NodeId, NodeInfo, Rng, Seed, ShardId};
use gritmesh_testkit::{Checked, pick, require};

use super::Builds;
use crate::limits::BuildLimits;
use crate::node::{announced_builds, type_conflicts};
use crate::requests::Work;

/// Versions of an application, from the lowest to the highest.
const VERSIONS: [&str; 8] =
    ["1.9.0", "1.10.0-beta", "1.10.0", "1.10.0.1", "1.10.999", "1.10.1000", "1.10.20261231235959", "2"];

/// Runs the world of one seed.
///
/// # Errors
/// If something is remembered too long or too briefly, or if builds are compared wrongly.
pub fn play(seed: u64) -> Result<(), String> {
    let mut rng = Seed::from_number(seed).rng();
    check_answers(&mut rng)?;
    check_moves(&mut rng)?;
    check_searches(&mut rng)?;
    check_members(&mut rng)?;
    check_conflicts(&mut rng)
}

const fn node(number: u8) -> NodeId {
    NodeId([number; 32])
}

fn work(method: &str) -> Work {
    Work { actor_type: "order".to_owned(), method: method.to_owned(), arguments: None, newer_than: None }
}

/// An answer serves the same question for its time, and the number of answers is bounded.
fn check_answers(rng: &mut Rng) -> Checked {
    let limits = BuildLimits { answers: 3, ..BuildLimits::PRODUCTION };
    let (builds, mut now) = (Builds::new(limits), Instant::ZERO);
    let mut given: BTreeMap<(ShardId, &str, bool), (Instant, Option<NodeId>)> = BTreeMap::new();
    for _ in 0..60 {
        now += Duration::from_millis(pick(rng, &[0, 100, 500]));
        given.retain(|_, (at, _)| now - *at < limits.answered_for);
        let (shard, method) = (ShardId(rng.below(2) as u32), pick(rng, &["pay", "ship"]));
        let takes_over = rng.chance(0.5);
        let cached = builds.answer(now, shard, &work(method), takes_over);
        let expected = given.get(&(shard, method, takes_over)).map(|(_, answer)| *answer);
        require(cached == expected, || format!("the cached answer is {cached:?} instead of {expected:?}"))?;
        if cached.is_none() {
            let answer = pick(rng, &[None, Some(node(1)), Some(node(2))]);
            builds.answered(now, shard, &work(method), takes_over, answer);
            if given.len() < limits.answers {
                given.insert((shard, method, takes_over), (now, answer));
            }
        }
    }
    Ok(())
}

/// Each shard has its own times for moving and for being kept. Repeated moves try another replica first.
fn check_moves(rng: &mut Rng) -> Checked {
    let limits = BuildLimits { kept: Duration::from_secs(9), ..BuildLimits::PRODUCTION };
    let (builds, mut now) = (Builds::new(limits), Instant::ZERO);
    let mut moved: BTreeMap<ShardId, (Instant, NodeId)> = BTreeMap::new();
    let mut kept: BTreeMap<ShardId, (Instant, Work)> = BTreeMap::new();
    let mut heard: BTreeMap<ShardId, Instant> = BTreeMap::new();
    for _ in 0..80 {
        now += Duration::from_secs(pick(rng, &[0, 1, 2]));
        let shard = ShardId(rng.below(2) as u32);
        match rng.below(5) {
            0 => {
                let work = work(pick(rng, &["pay", "ship"]));
                builds.keep(now, shard, work.clone());
                kept.insert(shard, (now, work));
            }
            1 => {
                builds.release(shard);
                kept.remove(&shard);
            }
            2 => {
                builds.kept_elsewhere(now, shard);
                heard.insert(shard, now);
            }
            _ => {
                let order = builds.order_to_ask(shard, vec![node(1), node(2), node(3)]);
                let last = moved.get(&shard).copied();
                require(order.len() == 3 && last.is_none_or(|(_, to)| order[2] == to), || {
                    "the target of the last move is not asked last".to_owned()
                })?;
                let is_due = last.is_none_or(|(at, _)| now - at >= limits.hand_over_every);
                let moves = builds.hand_over(now, shard, order[0]);
                require(moves == is_due, || format!("a shard moves: {moves}, a move is due: {is_due}"))?;
                if moves {
                    moved.insert(shard, (now, order[0]));
                }
            }
        }
        for shard in [ShardId(0), ShardId(1)] {
            let work =
                kept.get(&shard).filter(|(at, _)| now - *at < limits.kept).map(|(_, work)| work.clone());
            require(builds.kept_for(now, shard) == work, || format!("a shard is not kept for {work:?}"))?;
            let is_elsewhere = heard.get(&shard).is_some_and(|at| now - *at < limits.kept_heard_for);
            require(builds.is_kept_elsewhere(now, shard) == is_elsewhere, || {
                format!("a shard is kept elsewhere: {is_elsewhere}, but the node assumes the opposite")
            })?;
        }
    }
    Ok(())
}

/// Searches are counted and bounded. A schema is compared once while it is announced, unless its node did not answer.
fn check_searches(rng: &mut Rng) -> Checked {
    let builds = Builds::new(BuildLimits { looking: 2, ..BuildLimits::PRODUCTION });
    let (mut searching, mut compared) = (0_usize, BTreeSet::<String>::new());
    for _ in 0..30 {
        if searching > 0 && rng.chance(0.4) {
            builds.end_search();
            searching -= 1;
        } else {
            let begins = builds.begin_search();
            require(begins == (searching < 2), || format!("a search beside {searching} begins: {begins}"))?;
            searching += usize::from(begins);
        }
        require(builds.is_searching() == (searching > 0), || format!("{searching} searches are miscounted"))?;
        let schemas: BTreeSet<String> =
            ["a", "b", "c"].into_iter().filter(|_| rng.chance(0.7)).map(str::to_owned).collect();
        let begun =
            builds.begin_comparisons(schemas.iter().map(|schema| (schema.clone(), node(1))).collect());
        require(begun.keys().eq(schemas.difference(&compared)), || {
            format!("of {schemas:?}, the node compares {begun:?} after {compared:?}")
        })?;
        // Each schema has one volatile type with its own name.
        for schema in begun.keys() {
            builds.note_volatile(schema, BTreeSet::from([schema.clone()]));
        }
        let is_right = ["a", "b", "c"].into_iter().all(|it| builds.is_volatile(it) == schemas.contains(it));
        require(is_right, || format!("the known volatile types are not those of {schemas:?}"))?;
        compared = schemas;
        if rng.chance(0.3) {
            builds.repeat_comparison("a");
            compared.remove("a");
        }
    }
    Ok(())
}

/// What the world has drawn for a member.
#[derive(Clone, Copy, Debug)]
struct Drawn {
    node: NodeId,
    schema: Option<&'static str>,
    /// An index of [`VERSIONS`].
    version: Option<usize>,
    is_up: bool,
    drains: bool,
}

impl Drawn {
    fn draw(rng: &mut Rng, number: u8) -> Self {
        let schema = pick(rng, &[None, Some("a"), Some("a"), Some("b"), Some("b"), Some("c")]);
        let version =
            (schema.is_some() && rng.chance(0.8)).then_some(rng.below(VERSIONS.len() as u64) as usize);
        Self { node: node(number), schema, version, is_up: rng.chance(0.85), drains: rng.chance(0.15) }
    }

    fn member(&self) -> Member {
        let version = self.version.map(|at| format!("{}+", VERSIONS[at])).unwrap_or_default();
        let info = NodeInfo::new(self.node, ([127, 0, 0, 1], 7946));
        Member {
            info: NodeInfo { weight: u16::from(!self.drains), ..info },
            state: if self.is_up { MemberState::Alive } else { MemberState::Down },
            types: None,
            build: self.schema.map(|schema| format!("{version}{schema}").into()),
            format_level: None,
            decision: 0,
            weight_before_stop: None,
            since: Instant::ZERO,
        }
    }
}

/// A leader asks only members that could help, and one of each schema before a second of any.
fn check_members(rng: &mut Rng) -> Checked {
    let all: Vec<Drawn> = (0..9).map(|number| Drawn::draw(rng, number)).collect();
    let view = View { version: 0, members: all.iter().map(|drawn| (drawn.node, drawn.member())).collect() };
    let me = all[0];
    let differs = |other: &Drawn| me.schema.is_none() || me.schema != other.schema;
    for other in &all {
        let is_newer = me.version.zip(other.version).is_some_and(|(own, other)| own > other);
        let found = announced_builds::is_newer(&view, me.node, other.node);
        require(found == is_newer, || format!("{me:?} is newer than {other:?}: {found}"))?;
        let found = announced_builds::differ(&view, me.node, other.node);
        require(found == differs(other), || format!("{me:?} differs from {other:?}: {found}"))?;
    }
    let live = all.iter().filter(|other| other.is_up && me.schema.is_some() && differs(other));
    let schemas: BTreeSet<&str> = live.filter_map(|other| other.schema).collect();
    let found = announced_builds::other_schemas(&view, me.node);
    require(found.keys().map(String::as_str).eq(schemas), || format!("the other schemas are {found:?}"))?;

    let able: Vec<Drawn> =
        all[2..].iter().copied().filter(|it| it.is_up && !it.drains && differs(it)).collect();
    let most = 1 + rng.below(5) as usize;
    let ask = |shard: u32| announced_builds::others(&view, me.node, ShardId(shard), &[node(1)], most);
    let asked = ask(rng.below(9) as u32);
    let useful: Vec<Drawn> = able.iter().copied().filter(|it| asked.contains(&it.node)).collect();
    require(useful.len() == asked.len() && asked.len() == most.min(able.len()), || {
        format!("with room for {most}, the node asks {asked:?} of {able:?}")
    })?;
    let kinds = |members: &[Drawn]| members.iter().map(|it| it.schema).collect::<BTreeSet<_>>().len();
    require(kinds(&useful) == most.min(kinds(&able)), || format!("{useful:?} lacks a schema of {able:?}"))?;
    let firsts: BTreeSet<NodeId> = (0..9).filter_map(|shard| ask(shard).first().copied()).collect();
    require(firsts.len() == able.len(), || format!("the shards do not spread over {able:?}"))
}

/// Two definitions of a type conflict only if each has a method that the other lacks.
fn check_conflicts(rng: &mut Rng) -> Checked {
    let mut draw = || -> BTreeSet<&'static str> {
        ["pay", "ship", "cook"].into_iter().filter(|_| rng.chance(0.5)).collect()
    };
    let (own, other) = (draw(), draw());
    let schema = |methods: &BTreeSet<&str>, further: &str| {
        let methods = methods.iter().map(|name| ((*name).to_owned(), MethodSchema::default())).collect();
        let order = TypeSchema { durable: true, methods, ..TypeSchema::default() };
        Schema { types: [("order".to_owned(), order), (further.to_owned(), TypeSchema::default())].into() }
    };
    let found = type_conflicts::conflicts(&schema(&own, "cart"), &schema(&other, "till"));
    let are_compatible = own.is_subset(&other) || other.is_subset(&own);
    require(found.is_empty() == are_compatible, || {
        format!("{own:?} and {other:?}: {} conflicts", found.len())
    })
}
