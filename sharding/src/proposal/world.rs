//! Inputs that random rings seldom have: replicas that cannot meet the quotas, and tight bounds of quotas.

use gritmesh_runtime::{NodeId, Rng};
use gritmesh_testkit::pick;

use super::leaders::choose;
use super::quotas::{Claim, apportion};
use super::voters::Placed;
use crate::ring::RingMember;

/// The number of heavy members. They come first.
const HEAVY: usize = 2;

/// The heavy members share a few shards, so they cannot use up their quotas. The light members hold all other shards,
/// and must share the excess evenly.
pub(crate) fn unmet_quotas(rng: &mut Rng) {
    let count = HEAVY + 2 + rng.below(3) as usize;
    let member = |at: usize| RingMember {
        node: NodeId([at as u8; 32]),
        weight: if at < HEAVY { 1_000 } else { 1 },
        zone: String::new(),
    };
    let members: Vec<RingMember> = (0..count).map(member).collect();
    let mut sets: Vec<Vec<Placed>> = Vec::new();
    for (holders, shards) in [(0..HEAVY, 2 + rng.below(4)), (HEAVY..count, 8 + rng.below(12))] {
        for _ in 0..shards {
            sets.push(holders.clone().map(|member| Placed { distance: rng.next_u64(), member }).collect());
        }
    }
    rng.shuffle(&mut sets);
    let leaders = choose(&members, &sets);
    for (set, leader) in sets.iter().zip(&leaders) {
        assert!(set.iter().any(|it| it.member == *leader), "member {leader} leads {set:?}");
    }
    let loads: Vec<usize> = (HEAVY..count).map(|at| leaders.iter().filter(|it| **it == at).count()).collect();
    let spread = loads.iter().max().unwrap_or(&0) - loads.iter().min().unwrap_or(&0);
    assert!(spread <= 1, "equal members with the same replicas lead {loads:?} shards");
}

/// The parts add up and keep their bounds. They follow the weights up to rounding, wherever the bounds allow that.
pub(crate) fn bounded_parts(rng: &mut Rng) {
    let count = 2 + rng.below(5);
    let claim = |_| {
        let least = rng.below(30);
        Claim { weight: pick(rng, &[1, 2, 5, 20, 100]), least, most: least + rng.below(40) }
    };
    let claims: Vec<Claim> = (0..count).map(claim).collect();
    let least: u64 = claims.iter().map(|it| it.least).sum();
    let total = least + rng.below(1 + claims.iter().map(|it| it.most - it.least).sum::<u64>());
    let parts = apportion(total, &claims);
    assert_eq!(parts.iter().sum::<u64>(), total, "the sum of {parts:?} for {claims:?}");
    for (part, claim) in parts.iter().zip(&claims) {
        assert!((claim.least..=claim.most).contains(part), "{part} for {claim:?}");
        for (other, rival) in parts.iter().zip(&claims) {
            let may_give = *part > claim.least && *other < rival.most;
            let is_unfair = may_give && (part - 1) * rival.weight > (other + 1) * claim.weight;
            assert!(!is_unfair, "{parts:?} ignore the weights of {claims:?}");
        }
    }
}
