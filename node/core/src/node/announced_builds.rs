//! Compares the builds that members announce by gossip, such as `1.4.2+3fa9c1d2`: the version of the application, if
//! it has one, and a hash of the schema of its actor types.

use std::collections::BTreeMap;

use gritmesh_membership::{Member, View};
use gritmesh_runtime::{NodeId, ShardId};

/// Whether two members announce different schemas, so that one may be able to run work that the other cannot. True if
/// the build of either member is unknown.
pub(super) fn differ(view: &View, one: NodeId, other: NodeId) -> bool {
    let schema = |node: NodeId| view.members.get(&node).and_then(schema_of);
    schema(one).is_none() || schema(one) != schema(other)
}

/// Live members that could take a replica of a shard, and may be able to run work that the node `me` cannot.
/// Returns at most `limit` members. The list begins with one member for each schema, then has a second member
/// for each schema, and so on.
pub(super) fn others(
    view: &View,
    me: NodeId,
    shard: ShardId,
    replicas: &[NodeId],
    limit: usize,
) -> Vec<NodeId> {
    let takes_replica =
        |node: &NodeId, member: &Member| *node != me && member.info.weight > 0 && !replicas.contains(node);
    let members =
        view.active().filter(|(node, member)| takes_replica(node, member) && differ(view, me, **node));
    let mut members: Vec<(&NodeId, &Member)> = members.collect();
    // Each shard begins with a different member, so that no single node gets a replica of every shard.
    let first = shard.0 as usize % members.len().max(1);
    members.rotate_left(first);
    let mut found: BTreeMap<Option<&str>, usize> = BTreeMap::new();
    let mut ranked: Vec<(usize, NodeId)> = Vec::new();
    for (node, member) in members {
        let rank = found.entry(schema_of(member)).or_default();
        ranked.push((*rank, *node));
        *rank += 1;
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().take(limit).map(|(_, node)| node).collect()
}

/// The schemas that live members announce and that differ from the schema of the node `me`. Each comes with one of
/// the members that announce it.
pub(super) fn other_schemas(view: &View, me: NodeId) -> BTreeMap<String, NodeId> {
    let Some(own) = view.members.get(&me).and_then(schema_of) else { return BTreeMap::new() };
    let schemas = view.active().filter_map(|(node, member)| Some((schema_of(member)?, *node)));
    schemas.filter(|(schema, _)| *schema != own).map(|(schema, node)| (schema.to_owned(), node)).collect()
}

/// Whether a member announces a higher version of the application than another member.
pub(super) fn is_newer(view: &View, node: NodeId, than: NodeId) -> bool {
    let version = |node: NodeId| view.members.get(&node).and_then(version_of);
    match (version(node), version(than)) {
        (Some(one), Some(other)) => parts(one) > parts(other),
        _ => false,
    }
}

fn schema_of(member: &Member) -> Option<&str> {
    let build = member.build.as_deref()?;
    Some(build.rsplit_once('+').map_or(build, |(_, schema)| schema))
}

fn version_of(member: &Member) -> Option<&str> {
    member.build.as_deref()?.rsplit_once('+').map(|(version, _)| version)
}

/// A part of a version. Parts are ordered so that `1.9.0` < `1.10.0-beta` < `1.10.0`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Part<'a> {
    Text(&'a str),
    End,
    Number(u64),
}

fn parts(version: &str) -> Vec<Part<'_>> {
    let texts = version.split(|letter: char| !letter.is_ascii_alphanumeric());
    texts.map(part).chain([Part::End]).collect()
}

fn part(text: &str) -> Part<'_> {
    text.parse().map_or(Part::Text(text), Part::Number)
}

#[cfg(test)]
mod tests {
    use gritmesh_membership::MemberState;
    use gritmesh_runtime::{Instant, NodeInfo};

    use super::*;

    const fn node(number: u8) -> NodeId {
        NodeId([number; 32])
    }

    fn member(number: u8, build: &str) -> (NodeId, Member) {
        let (name, address) = (number.to_string(), ([127, 0, 0, 1], 7946));
        let info = NodeInfo { name, ..NodeInfo::new(node(number), address) };
        let build = (!build.is_empty()).then(|| build.into());
        let (state, since) = (MemberState::Alive, Instant::ZERO);
        (
            node(number),
            Member {
                info,
                state,
                types: None,
                build,
                format_level: None,
                decision: 0,
                weight_before_stop: None,
                since,
            },
        )
    }

    /// A view with one member for each of these builds. The members are numbered from 1.
    fn view(builds: &[&str]) -> View {
        let members = (1..).zip(builds).map(|(number, build)| member(number, build));
        View { version: 0, members: members.collect() }
    }

    #[test]
    fn one_member_of_each_other_schema_comes_first() {
        let mut view = view(&["1.0+a", "1.1+a", "2.0+b", "2.0+b", "2.1+b", "3.0+c"]);
        let others = |view: &View, shard, limit| others(view, node(1), ShardId(shard), &[], limit);
        assert_eq!(others(&view, 0, 9), [3, 6, 4, 5].map(node), "nodes with the same schema are omitted");
        assert_eq!(others(&view, 1, 2), [4, 6].map(node), "another shard begins with another node");
        view.members.get_mut(&node(6)).unwrap().info.weight = 0;
        view.members.get_mut(&node(4)).unwrap().state = MemberState::Down;
        assert_eq!(others(&view, 0, 9), [3, 5].map(node));
        assert!(others(&view, 0, 0).is_empty());
    }

    #[test]
    fn each_other_schema_is_found_once() {
        let mut view = view(&["1.0+a", "1.1+a", "2.0+b", "2.1+b", "", "3.0+c"]);
        view.members.get_mut(&node(6)).unwrap().state = MemberState::Down;
        assert_eq!(other_schemas(&view, node(1)), BTreeMap::from([("b".to_owned(), node(4))]));
        assert_eq!(other_schemas(&view, node(3)), BTreeMap::from([("a".to_owned(), node(2))]));
        assert!(other_schemas(&view, node(5)).is_empty(), "it does not know its own schema yet");
    }

    #[test]
    fn an_unknown_build_counts_as_another_one() {
        let view = view(&["1.0+a", "", "a"]);
        assert!(differ(&view, node(1), node(2)) && differ(&view, node(2), node(1)));
        assert!(differ(&view, node(2), node(2)) && differ(&view, node(1), node(9)));
        assert!(!differ(&view, node(1), node(3)));
        assert_eq!(others(&view, node(1), ShardId(0), &[], 9), [node(2)]);
        assert!(others(&view, node(1), ShardId(0), &[node(2)], 9).is_empty(), "replicas are omitted");
    }

    #[test]
    fn versions_are_compared_by_number_and_a_missing_version_is_never_newer() {
        let in_order = ["1.9.0", "1.10.0-beta", "1.10.0", "1.10.0.1", "2"];
        for pair in in_order.windows(2) {
            let view = view(&[&format!("{}+a", pair[0]), &format!("{}+b", pair[1]), "c"]);
            assert!(is_newer(&view, node(2), node(1)) && !is_newer(&view, node(1), node(2)), "{pair:?}");
            assert!(!is_newer(&view, node(1), node(1)));
            assert!(!is_newer(&view, node(2), node(3)) && !is_newer(&view, node(3), node(2)));
        }
    }
}
