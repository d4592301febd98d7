//! The actor types that each member hosts, and its application's build. Gossip contains only a digest of a
//! member's list of types. The list itself arrives with the hello of a connection, or this node requests it.
//! Most members run the same build, so one request per digest is enough.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{NodeId, NodeInfo, TypesDigest};

use super::type_lists::{Hosted, RETRY, announced};
use super::{Members, send_to_each};
use crate::event::Effect;
use crate::membership::alarm::Alarm;
use crate::membership::context::Context;
use crate::message::{Member as SwimMember, Message, TYPES_MAX, digest_of};
use crate::view::Member;

/// Maximum number of stored lists of actor types. The members of a cluster run only a few different
/// applications.
const LISTS_MAX: usize = 256;

/// How long this node waits before it requests a missing list of actor types. Most lists arrive before that,
/// when a connection opens.
const PATIENCE: Duration = Duration::from_millis(50);

impl Members {
    /// Announces this node's new list of actor types. A list that is too long is truncated, because other nodes
    /// would refuse it.
    pub(in crate::membership) fn handle_own_types(
        &mut self,
        types: &[String],
        build: &str,
        decision: u64,
        context: &mut Context,
    ) {
        (context.options.build, context.options.decision) = (build.to_owned(), decision);
        let weight_before_stop = self.types.own().and_then(Hosted::weight_before_stop);
        let types = types.iter().take(TYPES_MAX).cloned().collect();
        let types = announced(types, &context.options, weight_before_stop);
        self.announce(types, context.swim.own().info().weight, context);
    }

    /// Announces that this node stops and keeps its data. It also sets the node's weight to 0. A member that sees only
    /// the new weight treats the stop as a drain. Does nothing if the weight is already 0.
    pub(in crate::membership) fn handle_own_stop(&mut self, context: &mut Context) {
        let weight = context.swim.own().info().weight;
        if weight == 0 {
            return;
        }
        let types = self.types.own().map(Hosted::types).unwrap_or_default().to_vec();
        let types = announced(types, &context.options, Some(weight));
        self.announce(types.clone(), 0, context);
        // The announcement of the stop is an entry in the list of types. Shard leaders must get the list together with
        // the weight 0. Otherwise they would assume a drain, and begin to replace this node.
        // Gossip does not carry the list, and this node may be gone before a member asks for it. So all members get it.
        let targets = self.other_active(usize::MAX, context);
        send_to_each(&targets, &[own_identity(context), Message::Types(types)], context);
    }

    /// Sends this node's new weight directly to other members. Gossip alone is too slow: until it arrives, nodes that
    /// drain at the same time would pass their shards to each other.
    pub(in crate::membership) fn handle_own_weight(&self, weight: u16, context: &mut Context) {
        let info = context.swim.own().info();
        if info.weight != weight {
            context.change_own(NodeInfo { weight, ..info.clone() });
            self.broadcast(&[own_identity(context)], context);
        }
    }

    fn announce(&mut self, types: Vec<String>, weight: u16, context: &mut Context) {
        let digest = digest_of(&types).expect("the list is sorted and has no duplicates");
        self.types.set_own(digest, &types);
        context.own_types = types.into();
        self.assign_types(digest, context);
        let info = NodeInfo { types: digest, weight, ..context.swim.own().info().clone() };
        context.change_own(info);
    }

    /// Stores a list of actor types and assigns it to all members with its digest. Returns whether the list
    /// is new.
    pub(in crate::membership) fn learn_types(&mut self, names: &[String], context: &mut Context) -> bool {
        let Some(digest) = digest_of(names) else {
            context.counters.malformed += 1;
            return false;
        };
        if self.types.lists.contains_key(&digest) {
            return false;
        }
        if self.types.lists.len() >= LISTS_MAX {
            let used =
                |digest: &TypesDigest| self.view.members.values().any(|member| member.info.types == *digest);
            let own = self.types.own;
            self.types.lists.retain(|digest, _| *digest == own || used(digest));
        }
        if self.types.lists.len() >= LISTS_MAX {
            context.counters.overflowed += 1;
            return false;
        }
        self.types.lists.insert(digest, Hosted::read(names));
        self.assign_types(digest, context);
        true
    }

    /// Assigns the stored list of actor types for `digest` to every member that has announced this digest.
    fn assign_types(&mut self, digest: TypesDigest, context: &mut Context) {
        let mut filled = false;
        for member in self.view.members.values_mut().filter(|member| member.info.types == digest) {
            self.types.fill(member);
            filled = true;
        }
        if filled {
            self.view.version += 1;
            context.out.push(Effect::ViewChanged);
        }
    }

    /// Schedules a request for the lists of actor types that are missing.
    pub(super) fn ask_for_types_soon(&mut self, context: &mut Context) {
        if !self.types.asking {
            (self.types.asking, self.types.pause) = (true, RETRY.0);
            context.set_alarm(PATIENCE, Alarm::Types);
        }
    }

    /// Requests each missing list of actor types from a random member that hosts these types.
    pub(in crate::membership) fn ask_for_types(&mut self, context: &mut Context) {
        let mut hosts: BTreeMap<TypesDigest, Vec<NodeId>> = BTreeMap::new();
        let is_missing = |member: &Member| !self.types.lists.contains_key(&member.info.types);
        for (node, member) in self.view.active().filter(|(_, member)| is_missing(member)) {
            hosts.entry(member.info.types).or_default().push(*node);
        }
        self.types.asking = !hosts.is_empty();
        if hosts.is_empty() {
            return;
        }
        for nodes in hosts.values().take(context.options.limits.types_asked) {
            let chosen = nodes[context.rng.below(nodes.len() as u64) as usize];
            context.send(chosen, &Message::TypesRequest);
        }
        context.set_alarm(self.types.pause, Alarm::Types);
        self.types.pause = (self.types.pause * 2).min(RETRY.1);
    }

    pub(in crate::membership) fn handle_types(
        &mut self,
        from: NodeId,
        names: &[String],
        context: &mut Context,
    ) {
        let expected = context.known(from).map(|member| member.id().info().types);
        if expected.is_none() || digest_of(names) != expected {
            context.counters.unexpected += 1;
        } else if self.learn_types(names, context) {
            self.types.pause = RETRY.0;
        }
    }
}

/// The message that tells a member the current identity of this node.
fn own_identity(context: &Context) -> Message<'static> {
    Message::Observation { members: vec![SwimMember::alive(context.swim.own().clone())] }
}
