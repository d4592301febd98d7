//! Creates false messages, as an admitted but faulty member may send them. The simulated nodes must survive
//! them.

use foca::State;
use gritmesh_runtime::{NodeId, NodeInfo, Rng};

use crate::identity::Identity;
use crate::message::{Member, Message};

/// Maximum number of members that one false message invents.
const INVENTED_MAX: u64 = 40;

/// A false message about one of these nodes, or about nodes that do not exist.
#[doc(hidden)]
pub fn lie(rng: &mut Rng, about: &[NodeInfo]) -> Vec<u8> {
    let Some(victim) = about.get(rng.below(about.len() as u64) as usize) else { return Vec::new() };
    let members = match rng.below(7) {
        0 => (0..=rng.below(INVENTED_MAX))
            .map(|_| Member::alive(Identity::new(invented(rng, victim))))
            .collect(),
        1 => vec![Member::alive(Identity::new(later(rng, victim)))],
        2 => vec![Member::down(Identity::new(victim.clone()))],
        3 => vec![Member::down(Identity::new(victim.clone()).leaving())],
        4 => vec![Member::new(Identity::new(victim.clone()), u16::MAX, State::Suspect)],
        5 => Identity::new(victim.clone())
            .changed(NodeInfo { weight: 0, ..with_invented_address(rng, victim) })
            .map(Member::alive)
            .into_iter()
            .collect(),
        _ => Identity::new(NodeInfo { weight: 0, ..victim.clone() })
            .exceeding(u64::MAX - 1 - rng.below(u64::MAX))
            .map(Member::alive)
            .into_iter()
            .collect(),
    };
    match rng.chance(0.5) {
        true => Message::Observation { members }.encode(),
        false => Message::Members { members, last: true }.encode(),
    }
}

fn invented(rng: &mut Rng, like: &NodeInfo) -> NodeInfo {
    let mut id = [0; 32];
    rng.fill(&mut id);
    NodeInfo { node_id: NodeId(id), name: "ghost".into(), ..with_invented_address(rng, like) }
}

fn with_invented_address(rng: &mut Rng, like: &NodeInfo) -> NodeInfo {
    let mut info = like.clone();
    info.peer_address.set_ip([10, 99, rng.below(256) as u8, rng.below(256) as u8].into());
    info
}

fn later(rng: &mut Rng, like: &NodeInfo) -> NodeInfo {
    let mut info = if rng.chance(0.5) { with_invented_address(rng, like) } else { like.clone() };
    let starts = [1, 7, 1 << 40, u64::MAX][rng.below(4) as usize];
    info.incarnation.0 = info.incarnation.0.saturating_add(starts);
    info
}
