//! The Controls of a few nodes, with a network and disks that take no time.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use gritmesh_membership as membership;
use gritmesh_membership::Member;
use gritmesh_runtime::{Change, DiskError, Instant, LossReason, NodeId, NodeInfo, Rng, Seed};
use gritmesh_testkit::{Checked, require};

use crate::control::{Control, Effect, Effects, Event, Start};
use crate::engine::Routes;
use crate::machine::Machine;
use crate::options::NodeOptions;
use crate::wire::Topic;

pub(super) const SHARDS: u32 = 4;

pub(super) fn info(node: usize) -> NodeInfo {
    let number = node as u8 + 1;
    NodeInfo::new(id(node), ([10, 0, 0, number], 7946))
}

pub(super) const fn id(node: usize) -> NodeId {
    NodeId([node as u8 + 1; 32])
}

/// One Control, and what it has done so far.
pub(super) struct Peer {
    pub(super) control: Control,
    pub(super) routes: Option<Arc<Routes>>,
    pub(super) is_mixed: bool,
    /// The effects that the group does not perform itself.
    pub(super) effects: Vec<Effect>,
    pub(super) written: Vec<Change>,
    view_version: u64,
    runs: bool,
}

impl Peer {
    pub(super) fn member(&self, node: usize) -> Option<&Member> {
        self.control.membership.view().members.get(&id(node))
    }

    pub(super) fn count(&self, is_meant: impl Fn(&Effect) -> bool) -> usize {
        self.effects.iter().filter(|effect| is_meant(effect)).count()
    }
}

#[derive(Default)]
pub(super) struct Group {
    pub(super) peers: Vec<Peer>,
    /// Whether the network loses the hashes of shard tables, so that comparisons repair nothing.
    pub(super) loses_summaries: bool,
    pub(super) is_disk_full: bool,
    now: Instant,
    connections: BTreeSet<(usize, usize)>,
    queue: VecDeque<(usize, Event)>,
}

impl Group {
    /// Starts another node on an empty disk.
    pub(super) fn add(&mut self, rng: &mut Rng, options: &NodeOptions) -> Checked {
        let node = self.peers.len();
        let start = Start {
            membership: membership::Start {
                info: info(node),
                types: Vec::new(),
                cluster: None,
                seeds: options.seeds.clone(),
                own_addresses: vec![info(node).peer_address.to_string()],
            },
            membership_options: options.membership_options("build".to_owned()),
            sharding_options: options.sharding_options(),
            shards: SHARDS,
            engines: 1,
            table: None,
            founding: false,
            limits: options.limits.control,
        };
        let rng = Seed::from_number(rng.next_u64()).rng();
        let control = Control::new(self.now, rng, start).map_err(|error| error.to_string())?;
        let (effects, written) = (Vec::new(), Vec::new());
        let peer =
            Peer { control, routes: None, is_mixed: false, effects, written, view_version: 0, runs: true };
        self.peers.push(peer);
        self.tell(node, Event::Start)
    }

    /// Ends the process of a node.
    pub(super) fn end(&mut self, node: usize) -> Checked {
        self.peers[node].runs = false;
        (0..self.peers.len()).try_for_each(|other| {
            self.tell(other, Event::Lost { peer: id(node), reason: LossReason::Unreachable })
        })
    }

    /// Handles an event and all that it causes, on whichever node.
    pub(super) fn tell(&mut self, node: usize, event: Event) -> Checked {
        self.queue.push_back((node, event));
        for _ in 0..10_000 {
            let Some((node, event)) = self.queue.pop_front() else { return Ok(()) };
            if self.peers[node].runs {
                self.handle(node, event)?;
            }
        }
        Err("the nodes answer each other forever".to_owned())
    }

    fn handle(&mut self, node: usize, event: Event) -> Checked {
        let mut out = Effects::new();
        self.peers[node].control.handle(self.now, event, &mut out);
        self.peers[node].control.flush(self.now, &mut out);
        for write in out.take_for_disk() {
            self.peers[node].written.extend(write.changes);
            let result = if self.is_disk_full { Err(DiskError::Full) } else { Ok(()) };
            self.queue.push_back((node, Event::Persisted { what: write.what, result }));
        }
        for effect in out.take_others() {
            self.perform(node, effect);
        }
        let Peer { control, routes, view_version, .. } = &self.peers[node];
        let is_current = routes.as_ref().map(|routes| &routes.table) == control.placement().table()
            && *view_version == control.membership.view().version;
        require(is_current, || format!("node {node} has not published its view or its shard table"))
    }

    fn perform(&mut self, node: usize, effect: Effect) {
        let peer = &mut self.peers[node];
        match effect {
            Effect::Routes { routes, mixed } => (peer.routes, peer.is_mixed) = (Some(routes), mixed),
            Effect::View(view) => peer.view_version = view.version,
            Effect::Send { to, body } => {
                let to = usize::from(to.0[0] - 1);
                let is_lost =
                    self.loses_summaries && matches!(Topic::from_bytes(&body), Ok(Topic::Summary(_)));
                self.connect(node, to);
                if !is_lost {
                    self.queue.push_back((to, Event::Received { from: id(node), body }));
                }
            }
            Effect::Dial(address) if node != 0 && address == info(0).peer_address.to_string() => {
                self.connect(node, 0);
            }
            other => peer.effects.push(other),
        }
    }

    fn connect(&mut self, one: usize, other: usize) {
        if self.peers[other].runs && self.connections.insert((one.min(other), one.max(other))) {
            for (from, to) in [(one, other), (other, one)] {
                self.queue.push_back((to, Event::Connected(self.peers[from].control.membership.hello())));
            }
        }
    }

    /// Lets time pass, with a tick at every deadline.
    pub(super) fn wait(&mut self, millis: u64) -> Checked {
        let end = self.now + Duration::from_millis(millis);
        for _ in 0..10_000 {
            let running = self.peers.iter().enumerate().filter(|(_, peer)| peer.runs);
            let next = running.filter_map(|(node, peer)| Some((peer.control.next_deadline()?, node))).min();
            let Some((due, node)) = next.filter(|(due, _)| *due <= end) else {
                self.now = end;
                return Ok(());
            };
            self.now = self.now.max(due);
            self.tell(node, Event::Tick)?;
        }
        Err("a tick does not end a deadline".to_owned())
    }

    /// Lets up to two minutes pass, until a condition holds for all running nodes.
    pub(super) fn until(&mut self, what: &str, holds: impl Fn(&Peer) -> bool) -> Checked {
        for _ in 0..1_200 {
            if self.peers.iter().filter(|peer| peer.runs).all(&holds) {
                return Ok(());
            }
            self.wait(100)?;
        }
        Err(format!("this does not happen: {what}"))
    }
}
