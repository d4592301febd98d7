//! Warns if two nodes host different actor types under one name.
//!
//! Gossip carries a hash of each node's schema. If a member announces a new hash, this node asks it for the schema and
//! compares each type that both nodes host. A difference alone is no conflict: the old and the new build of one
//! application differ, too. So a type is reported only if neither of its two definitions is a compatible replacement
//! for the other.
//!
//! The node also notes which types of the schema are volatile, because gossip carries only the names of types.

use gritmesh_actor::codec;
use gritmesh_actor::schema::{Finding, Impact, Schema, TypeSchema};
use gritmesh_runtime::NodeId;

use super::{Node, announced_builds, requests};
use crate::requests::{LISTED_BYTES_MAX, NodeAnswer, NodeRequest, NodeRequestError};

/// The number of differences that a warning describes.
const DESCRIBED: usize = 5;

/// Compares schemas that members have announced since the last call. Must be called every second.
pub(super) fn look(node: &Node) {
    let announced = announced_builds::other_schemas(&node.cluster.members(), node.info.node_id);
    for (schema, member) in node.builds.begin_comparisons(announced) {
        let comparing = node.machines.node();
        node.environment.spawn.spawn(Box::pin(async move {
            if let Err(error) = compare(&comparing, member, &schema).await {
                tracing::debug!(%error, "the schema of another node is not known yet");
                comparing.builds.repeat_comparison(&schema);
            }
        }));
    }
}

/// The schema of this node's actor types, for another node.
pub(super) fn own_schema(node: &Node) -> NodeAnswer {
    let schema = codec::encode(&node.hosting.schema()).expect("a schema can be encoded");
    NodeAnswer::Schema(if schema.len() <= LISTED_BYTES_MAX { schema } else { Vec::new() })
}

async fn compare(node: &Node, member: NodeId, hash: &str) -> Result<(), NodeRequestError> {
    let schema = |answer| if let NodeAnswer::Schema(schema) = answer { Some(schema) } else { None };
    let timeout = node.builds.limits().answer;
    let answer = requests::ask(node, member, NodeRequest::Schema, timeout).await?;
    let schema = requests::extract(node, member, answer, schema)?;
    // A schema that is too large, or that a later release describes in another way, is not compared.
    let Ok(schema) = codec::decode::<Schema>(&schema) else { return Ok(()) };
    let volatile = schema.types.iter().filter(|(_, of_type)| !of_type.durable);
    node.builds.note_volatile(hash, volatile.map(|(name, _)| name.clone()).collect());
    let conflicts = conflicts(&node.hosting.schema(), &schema);
    let described = conflicts.iter().take(DESCRIBED);
    let differences: Vec<String> =
        described.map(|finding| format!("{}: {}", finding.place, finding.detail)).collect();
    let differences = differences.join("; ");
    if !conflicts.is_empty() && node.log.warns_once(&differences) {
        tracing::warn!(
            other = node.cluster.name_of(member),
            count = conflicts.len(),
            differences,
            "another node hosts different actor types under the same names"
        );
    }
    Ok(())
}

/// The breaking differences between types that have the same name in two schemas. Omits a type if either of its
/// definitions can replace the other.
pub(super) fn conflicts(own: &Schema, other: &Schema) -> Vec<Finding> {
    let mut conflicts = Vec::new();
    for (name, own) in &own.types {
        let Some(other) = other.types.get(name).filter(|other| *other != own) else { continue };
        let (there, back) = (broken(name, own, other), broken(name, other, own));
        conflicts.extend(if there.len() <= back.len() { there } else { back });
    }
    conflicts
}

/// The breaking differences if the type `new` replaces the type `old`.
fn broken(name: &str, old: &TypeSchema, new: &TypeSchema) -> Vec<Finding> {
    let schema = |of: &TypeSchema| Schema { types: [(name.to_owned(), of.clone())].into() };
    let mut findings = schema(old).compare(&schema(new));
    findings.retain(|finding| finding.impact == Impact::Breaks);
    findings
}

#[cfg(test)]
mod tests {
    use gritmesh_actor::schema::{MethodSchema, Shape};

    use super::*;

    fn schema(fields: &[(&str, Shape)], methods: &[&str]) -> Schema {
        let state = fields.iter().map(|(name, shape)| ((*name).to_owned(), shape.clone())).collect();
        let methods = methods.iter().map(|name| ((*name).to_owned(), MethodSchema::default())).collect();
        let order = TypeSchema { durable: true, state, methods, ..TypeSchema::default() };
        Schema { types: [("order".to_owned(), order)].into() }
    }

    #[test]
    fn two_builds_of_one_application_are_no_conflict() {
        let old = schema(&[("total", Shape::U64)], &["pay"]);
        let new = schema(&[("total", Shape::U64), ("note", Shape::Text)], &["pay", "refund"]);
        assert_eq!(conflicts(&old, &new), []);
        assert_eq!(conflicts(&new, &old), []);
        assert_eq!(conflicts(&old, &Schema::default()), [], "a node need not host every type");
    }

    #[test]
    fn types_of_two_applications_are_a_conflict() {
        let shop = schema(&[("total", Shape::U64)], &["pay"]);
        let kitchen = schema(&[("total", Shape::Text)], &["cook"]);
        let places = |conflicts: Vec<Finding>| -> Vec<String> {
            conflicts.into_iter().map(|finding| finding.place).collect()
        };
        assert_eq!(places(conflicts(&shop, &kitchen)), ["order.total", "order.pay"]);
        assert_eq!(places(conflicts(&kitchen, &shop)), ["order.total", "order.cook"]);
    }
}
