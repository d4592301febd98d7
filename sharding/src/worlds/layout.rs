//! Random members and tables for the pure functions: the ring, the proposal, the routes and the table itself.
//!
//! A cluster whose shards are badly spread still answers every call, so its runs do not notice that. Here each result is
//! compared with what the module promises.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gritmesh_runtime::{Epoch, NodeId, Rng, Seed, ShardId, Token};
use gritmesh_testkit::pick;

use crate::proposal::propose_replicas;
use crate::proposal::world::{bounded_parts, unmet_quotas};
use crate::ring::{Ring, RingMember};
use crate::routing::{Hosting, Route, Routing, RoutingMember};
use crate::table::{
    Descriptor, EPOCH_JUMP_MAX, EPOCH_MAX, REPLICAS_MAX, SHARDS_MAX, Shard, ShardTable, TERM_JUMP_MAX,
    TERM_MAX, UpdateResult, Version,
};

type Proposal = BTreeMap<ShardId, Vec<NodeId>>;

/// Checks each function with one random input.
///
/// # Panics
/// If a result breaks a promise.
pub fn play(seed: u64) {
    let rng = &mut Seed::from_number(seed).child("layout").rng();
    zones(rng);
    loads(rng);
    ring(rng);
    routes(rng);
    tables(rng);
    ranges(rng);
    unmet_quotas(rng);
    (0..3).for_each(|_| loads_in_zones(rng));
    points(rng);
    distances(rng);
    added_weight(rng);
    (0..32).for_each(|_| bounded_parts(rng));
}

fn some_node(rng: &mut Rng) -> NodeId {
    let mut bytes = [0; 32];
    rng.fill(&mut bytes);
    NodeId(bytes)
}

/// One to twelve members, each with one of these weights and zones.
fn some_members(rng: &mut Rng, weights: &[u16], zones: &[&str]) -> Vec<RingMember> {
    let count = 1 + rng.below(12);
    let member = |_| RingMember {
        node: some_node(rng),
        weight: pick(rng, weights),
        zone: pick(rng, zones).to_owned(),
    };
    (0..count).map(member).collect()
}

fn empty_table(shards: u32) -> ShardTable {
    ShardTable::initial(shards).expect("the number of shards is within the limit")
}

fn propose(shards: u32, members: &[RingMember], replication: usize) -> Proposal {
    let table = empty_table(shards);
    propose_replicas(table.shards().iter().map(|it| (it.id, it.start)), members.to_vec(), replication)
}

/// Every shard gets enough different nodes, spread over the zones. The order of the members does not matter.
fn zones(rng: &mut Rng) {
    let weights = pick::<&[u16]>(rng, &[&[1], &[1, 2, 3], &[0, 1, 1, 9], &[0]]);
    let zones = pick::<&[&str]>(rng, &[&["a", "b"], &["a", "b", "c"], &["", "a", "a", "a", "b", "c"]]);
    let mut members = some_members(rng, weights, zones);
    let (shards, replication) = (pick(rng, &[1, 5, 16, 32]), pick(rng, &[1, 2, 3, 3, 3, 4, 5, 9]));
    let proposal = propose(shards, &members, replication);
    rng.shuffle(&mut members);
    assert_eq!(proposal, propose(shards, &members, replication), "the order of the members matters");
    if members.iter().any(|it| it.weight > 0) {
        members.retain(|it| it.weight > 0);
    }
    assert_eq!(proposal.len(), shards as usize, "a shard has no proposal");
    let expected = replication.min(REPLICAS_MAX).min(members.len());
    for voters in proposal.values() {
        let chosen: Vec<&RingMember> = members.iter().filter(|it| voters.contains(&it.node)).collect();
        assert!(voters.len() == expected && chosen.len() == expected, "{voters:?} among {members:?}");
        let held = |zone: &str| chosen.iter().filter(|it| it.zone == zone).count();
        let most = chosen.iter().map(|it| held(&it.zone)).max().unwrap_or(0);
        for spare in members.iter().filter(|it| !voters.contains(&it.node)) {
            assert!(held(&spare.zone) + 1 >= most, "{chosen:?} crowd a zone although {spare:?} is free");
        }
    }
}

/// The loads follow the weights, and a new member moves little more than its own share.
fn loads(rng: &mut Rng) {
    let weighted = some_members(rng, &[1, 1, 2, 5, 100], &[""]);
    let (proposal, total) = (propose(32, &weighted, 1), weighted.iter().map(|it| it.weight).sum::<u16>());
    for member in &weighted {
        let (share, total) = (32 * usize::from(member.weight), usize::from(total));
        let load = proposal.values().filter(|voters| voters[0] == member.node).count();
        assert!(
            (share / total..=share.div_ceil(total)).contains(&load),
            "{load} on {member:?} of {weighted:?}"
        );
    }
    // No quota is used up before the first shard, however small the shares are.
    let nearest = Ring::coarse(weighted.clone()).first(Token(0));
    assert_eq!(Some(propose(1, &weighted, 1)[&ShardId(0)][0]), nearest, "a single shard ignores the ring");
    let (equal, replication) = (some_members(rng, &[1], &[""]), pick(rng, &[2, 3, 3, 5]));
    let proposal = propose(32, &equal, replication);
    let spread = |places: usize| {
        let has = |voters: &[NodeId], node: NodeId| voters.iter().take(places).any(|it| *it == node);
        let loads = equal.iter().map(|it| proposal.values().filter(|voters| has(voters, it.node)).count());
        let loads: Vec<usize> = loads.collect();
        loads.iter().max().unwrap_or(&0) - loads.iter().min().unwrap_or(&0)
    };
    // The greedy choice may lose one more replica of balance.
    assert!(spread(1) <= 1 && spread(replication) <= 2, "uneven loads of equal members: {proposal:?}");
    if equal.len() > replication {
        let before = propose(32, &equal[1..], replication);
        let is_moved =
            |shard: &ShardId, node: &NodeId| *node != equal[0].node && !before[shard].contains(node);
        let moved = proposal.iter().map(|(shard, now)| now.iter().filter(|it| is_moved(shard, it)).count());
        let moved: usize = moved.sum();
        assert!(2 * moved <= 32 * replication, "{moved} replicas move between {} old members", equal.len());
    }
}

/// With one replica in each zone, the loads within a zone follow the weights, however heavy the other zones are.
fn loads_in_zones(rng: &mut Rng) {
    // Many of the shares are whole numbers, which leave no room for rounding.
    let (members, shards) = (some_members(rng, &[1, 2, 3, 6], &["a", "b", "c"]), pick(rng, &[12, 20, 30]));
    let zones: BTreeSet<&str> = members.iter().map(|it| it.zone.as_str()).collect();
    let proposal = propose(shards, &members, zones.len());
    for member in &members {
        let neighbours = members.iter().filter(|it| it.zone == member.zone);
        let total: usize = neighbours.map(|it| usize::from(it.weight)).sum();
        let share = shards as usize * usize::from(member.weight);
        let load = proposal.values().filter(|voters| voters.contains(&member.node)).count();
        let is_fair = (share / total..=share.div_ceil(total)).contains(&load);
        assert!(is_fair, "{load} of {shards} shards on {member:?} of {members:?}");
    }
}

/// The points of the members follow their weights up to rounding, also if heavy members make the ring scale down.
fn points(rng: &mut Rng) {
    let ring = Ring::coarse(some_members(rng, &[1, 2, 3, 5, 7, 9, 100], &[""]));
    let mut counts = vec![0_usize; ring.members().len()];
    ring.walk(Token(0)).for_each(|(_, member)| counts[member] += 1);
    let weights: Vec<usize> = ring.members().iter().map(|it| usize::from(it.weight)).collect();
    for (count, weight) in counts.iter().zip(&weights) {
        let error = (count * weights[0]).abs_diff(counts[0] * weight);
        assert!(error <= weights[0] + weight, "{counts:?} points for the weights {weights:?}");
    }
}

/// Shards get the nearest members: a shard passes a member only if all shards of that member are nearer to it.
fn distances(rng: &mut Rng) {
    let (members, shards) = (some_members(rng, &[1, 1, 2], &[""]), pick(rng, &[5, 16, 32]));
    let (table, proposal, ring) = (empty_table(shards), propose(shards, &members, 1), Ring::coarse(members));
    let walk =
        |shard: &Shard| ring.walk(shard.start).map(|(distance, at)| (distance, ring.members()[at].node));
    let mut farthest: BTreeMap<NodeId, u64> = BTreeMap::new();
    for shard in table.shards() {
        let own = walk(shard).find(|(_, node)| *node == proposal[&shard.id][0]);
        let (distance, node) = own.expect("each member has points on the ring");
        farthest.entry(node).and_modify(|most| *most = distance.max(*most)).or_insert(distance);
    }
    for shard in table.shards() {
        for (distance, node) in walk(shard).take_while(|(_, node)| *node != proposal[&shard.id][0]) {
            let is_taken = farthest.get(&node).is_none_or(|most| *most <= distance);
            assert!(is_taken, "{} passes {node:?}, which holds a more distant shard", shard.id);
        }
    }
}

/// A member that gains weight only gains tokens. Nothing else moves, unless the ring must scale down.
fn added_weight(rng: &mut Rng) {
    let mut members = some_members(rng, &[1, 2, 3], &[""]);
    let before = Ring::coarse(members.clone());
    members[0].weight += 1;
    let (grown, after) = (members[0].node, Ring::coarse(members));
    for token in (0..64).map(|_| Token(rng.next_u64())) {
        let owner = after.first(token);
        assert!(owner == before.first(token) || owner == Some(grown), "{token:?} moves to {owner:?}");
    }
}

/// The ring has each member with a weight once, and the removal of one keeps the order of the others.
fn ring(rng: &mut Rng) {
    let members = some_members(rng, &[0, 1, 1, 2], &["a", "b", "c"]);
    let (ring, smaller) = (Ring::coarse(members.clone()), Ring::coarse(members[1..].to_vec()));
    let weighty = || members.iter().filter(|it| it.weight > 0);
    for token in [0, u64::MAX, rng.next_u64()].map(Token) {
        let order: Vec<NodeId> = ring.order(token).collect();
        assert!(
            order.len() == weighty().count() && weighty().all(|it| order.contains(&it.node)),
            "{order:?}"
        );
        let others = order.iter().copied().filter(|node| *node != members[0].node);
        assert!(others.eq(smaller.order(token)), "the removal of a member reorders the others");
        assert_eq!(ring.first(token), order.first().copied());
    }
}

/// A call goes to the leader if that may host its type, and otherwise to a living host, even one that drains.
fn routes(rng: &mut Rng) {
    let mut member = |_| {
        let types: Vec<String> =
            ["b", "a"].into_iter().filter(|_| rng.chance(0.5)).map(String::from).collect();
        let types: Option<Arc<[String]>> = rng.chance(0.85).then(|| types.into());
        RoutingMember { node: some_node(rng), weight: pick(rng, &[0, 1]), alive: rng.chance(0.8), types }
    };
    let members = [0, 1, 2, 3].map(&mut member);
    let (mut table, version) = (empty_table(5), Version { term: 7, epoch: Epoch(2) });
    for (shard, leader) in (0..).zip(&members) {
        table.update(Descriptor::led_by(ShardId(shard), version, leader.node));
    }
    let routing = Routing::new(&table, Arc::new(Hosting::new(members.clone())));
    let living = || members.iter().filter(|it| it.alive);
    for name in ["a", "b", "c"] {
        let lists = |it: &RoutingMember| it.types.as_ref().is_some_and(|all| all.iter().any(|it| it == name));
        let known: BTreeSet<NodeId> = living().filter(|it| lists(it)).map(|it| it.node).collect();
        assert!(routing.hosts_of(name).iter().eq(&known), "the hosts of {name} among {members:?}");
        let may_host = |it: &&RoutingMember| if known.is_empty() { it.types.is_none() } else { lists(it) };
        let mut hosts: Vec<&RoutingMember> = living().filter(may_host).collect();
        if hosts.iter().any(|it| it.weight > 0) {
            hosts.retain(|it| it.weight > 0);
        }
        for (entry, token) in table.shards().iter().flat_map(|it| [(it, it.start), (it, it.end)]) {
            let to = |node: NodeId| Route::Node { node, shard: entry.id, version };
            let allowed = match living().find(|it| entry.leader == Some(it.node)) {
                Some(leader) if leader.types.is_none() || lists(leader) => vec![to(leader.node)],
                _ if hosts.is_empty() => vec![Route::Unhosted { actor_type: name.to_owned() }],
                Some(_) => hosts.iter().map(|it| to(it.node)).collect(),
                None => vec![Route::NoLeader { shard: entry.id }],
            };
            let route = routing.route(token, name);
            assert!(allowed.contains(&route), "{route:?} for {name}, not {allowed:?}, among {members:?}");
            assert_eq!(table.shard_of(token), entry, "the shard of {token:?}");
        }
    }
}

/// Tables converge in any order of reports, survive their encoding, and leave room to correct a false report.
fn tables(rng: &mut Rng) {
    let mut nodes = [some_node(rng), some_node(rng), some_node(rng)];
    nodes.sort_unstable();
    let report = |_| Descriptor {
        shard: ShardId(pick(rng, &[0, 1, 2])),
        version: Version { term: rng.below(3), epoch: Epoch(rng.below(2)) },
        leader: rng.chance(0.9).then(|| pick(rng, &nodes)),
        replicas: nodes.into_iter().filter(|_| rng.chance(0.5)).collect(),
    };
    let mut reports: Vec<Descriptor> = (0..12).map(report).collect();
    let build = |reports: &[Descriptor]| {
        let mut table = empty_table(3);
        for report in reports {
            assert_eq!(Descriptor::decode(&report.encode()).as_ref(), Ok(report));
            let before = table.clone();
            let is_newer = table.update(report.clone()) == UpdateResult::Newer;
            assert_eq!((table != before, table.hash() != before.hash()), (is_newer, is_newer), "{report:?}");
            assert!(table.shard(report.shard).is_some_and(|it| it.version() >= report.version), "{report:?}");
        }
        table
    };
    let mut whole = build(&reports);
    assert_eq!(ShardTable::decode(&whole.encode()).as_ref(), Ok(&whole));
    rng.shuffle(&mut reports);
    let (mut one, other) = (build(&reports[..6]), build(&reports[6..]));
    let merged = one.merge(&other).expect("the ranges are equal");
    assert_eq!((&one, merged.other_is_behind), (&whole, other != whole), "tables do not converge");
    assert!(one.merge(&empty_table(4)).is_err(), "tables with other ranges are merged");
    let known = whole.shards()[0].version();
    let lie = Descriptor::led_by(ShardId(0), Version { term: TERM_MAX, epoch: EPOCH_MAX }, nodes[0]);
    let invalid = [
        Descriptor { shard: ShardId(3), ..lie.clone() },
        Descriptor { replicas: vec![nodes[1], pick(rng, &nodes[..2])], ..lie.clone() },
        Descriptor { version: Version { term: TERM_MAX + 1, epoch: Epoch(0) }, ..lie.clone() },
    ];
    for report in invalid {
        assert!(matches!(whole.update(report.clone()), UpdateResult::Refused(_)), "{report:?} is accepted");
    }
    whole.update(lie);
    let most = Version { term: known.term + TERM_JUMP_MAX, epoch: Epoch(known.epoch.0 + EPOCH_JUMP_MAX) };
    assert_eq!(whole.shards()[0].version(), most, "the jump of a false report");
}

/// Only ranges that cover each token once are a table, whatever their sizes and ids. Damaged bytes cause no panic.
fn ranges(rng: &mut Rng) {
    let mut shards = empty_table(3).shards().to_vec();
    let border = 1 + rng.below(1 << 40);
    (shards[0].end, shards[1].start, shards[0].id) = (Token(border - 1), Token(border), ShardId(70));
    shards[1].replicas = (1..=REPLICAS_MAX).map(|number| NodeId([number as u8; 32])).collect();
    (shards[1].term, shards[1].epoch, shards[2].leader) = (TERM_MAX, EPOCH_MAX, Some(some_node(rng)));
    let table =
        ShardTable::from_shards(shards.iter().rev().cloned().collect()).expect("the shards are valid");
    assert_eq!(ShardTable::decode(&table.encode()).as_ref(), Ok(&table));
    assert_eq!(Descriptor::decode(&shards[1].descriptor().encode()), Ok(shards[1].descriptor()));
    assert_eq!([table.shard(ShardId(70)), Some(table.shard_of(Token(border - 1)))], [Some(&shards[0]); 2]);
    assert!(!table.has_ranges_of(&empty_table(3)), "other ranges count as equal");
    let count = pick(rng, &[0, 1, SHARDS_MAX, SHARDS_MAX + 1]);
    let founded = ShardTable::initial(count as u32).ok().map(|table| table.shards().len());
    assert_eq!(founded, (1..=SHARDS_MAX).contains(&count).then_some(count), "a table of {count} shards");
    let damages: [fn(&mut Vec<Shard>); 9] = [
        |shards| shards.truncate(2),
        |shards| drop(shards.remove(0)),
        |shards| shards[1].start.0 += 1,
        |shards| shards[1].end.0 += 1,
        |shards| shards.iter_mut().for_each(|it| (it.start, it.end) = (Token(0), Token(u64::MAX))),
        |shards| shards[2].id = shards[0].id,
        |shards| shards[1].epoch.0 += 1,
        |shards| shards[1].replicas.push(NodeId([99; 32])),
        Vec::clear,
    ];
    for damage in damages {
        let mut damaged = shards.clone();
        damage(&mut damaged);
        assert!(ShardTable::from_shards(damaged.clone()).is_err(), "{damaged:?} are accepted as a table");
    }
    for _ in 0..16 {
        let mut bytes = table.encode();
        let at = rng.below(bytes.len() as u64) as usize;
        bytes[at] ^= pick(rng, &[1_u8, 2, 0x80]);
        assert!(ShardTable::decode(&bytes).is_err() || at > 0, "a table of an unknown format is accepted");
    }
}
