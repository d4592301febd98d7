//! Compares the schemas of two builds: whether the new build can read the data of the old build and, while
//! both run, whether the old build can read the data of the new build.

mod aliases;
pub(super) mod findings;
mod methods;
mod migrations;
mod shapes;
mod state;

use super::{Schema, TypeSchema};
use findings::{Finding, Findings, Impact};

impl Schema {
    /// Reports what happens when a build with the schema `next` replaces a build with this schema, node by
    /// node. The worst findings come first.
    pub fn compare(&self, next: &Self) -> Vec<Finding> {
        if !self.types.is_empty() && !self.types.keys().any(|name| next.types.contains_key(name)) {
            return vec![self.without_successor()];
        }
        let mut findings = Vec::new();
        for (name, old) in &self.types {
            let mut found = Findings { place: name, findings: &mut findings };
            match next.types.get(name) {
                Some(new) => of_type(&mut found, old, new),
                None if old.durable => found.add(
                    Impact::Breaks,
                    "",
                    "no node of the new build hosts the type: stored states remain, but messages \
                     and reminders wait forever",
                ),
                None => {
                    found.add(Impact::Waits, "", "the type is gone: its calls are refused as `unknown_type`");
                }
            }
        }
        for name in next.types.keys().filter(|name| !self.types.contains_key(*name)) {
            let detail = "the old build lacks the type: its actors run only on nodes with the new build";
            Findings { place: name, findings: &mut findings }.add(Impact::Waits, "", detail);
        }
        findings.sort_by_key(|finding| finding.impact);
        findings
    }

    /// The single finding that is reported if the next build has none of the types of this schema.
    fn without_successor(&self) -> Finding {
        /// The maximum number of types that the finding names.
        const NAMED: usize = 5;
        let mut names: Vec<&str> = self.types.keys().map(String::as_str).take(NAMED).collect();
        if self.types.len() > NAMED {
            names.push("…");
        }
        Finding {
            impact: Impact::Breaks,
            place: names.join(", "),
            detail: "the new build has none of these types. Is one of the schemas that of another application? If \
                     not, stored states remain, but messages and reminders wait forever, and calls are refused"
                .to_owned(),
        }
    }
}

fn of_type(found: &mut Findings<'_>, old: &TypeSchema, new: &TypeSchema) {
    if old.durable && !new.durable {
        found.add(
            Impact::Breaks,
            "",
            "the type was durable and is now volatile: stored states are no longer read",
        );
    }
    if !old.durable && new.durable {
        found.add(
            Impact::Note,
            "",
            "the type was volatile and is now durable: calls that reach the old build see `Default` instead of the \
             stored state, and their changes are lost",
        );
    }
    if old.durable && new.durable {
        found.of_state(old, new);
    }
    methods::of_methods(found, old, new);
}

#[cfg(test)]
mod tests {
    use super::super::{MethodSchema, Parameter, Shape};
    use super::*;

    fn schema(change: impl FnOnce(&mut TypeSchema)) -> Schema {
        let mut order = TypeSchema { durable: true, ..TypeSchema::default() };
        order.state.insert("total".into(), Shape::U32);
        order.state.insert("venue".into(), Shape::Text);
        let charge = MethodSchema {
            parameters: vec![Parameter::of::<u64>("cents", false)],
            ..MethodSchema::default()
        };
        order.methods.insert("charge".into(), charge);
        change(&mut order);
        Schema { types: [("order".to_owned(), order)].into() }
    }

    #[test]
    fn a_schema_of_another_application_is_one_finding() {
        let till = TypeSchema::default();
        let other = Schema { types: ["till", "shelf"].map(|name| (name.to_owned(), till.clone())).into() };
        let findings = other.compare(&schema(|_| {}));
        let [Finding { impact: Impact::Breaks, place, detail }] = &findings[..] else {
            panic!("{findings:?}")
        };
        assert!(place == "shelf, till" && detail.contains("another application"), "{place}: {detail}");
        assert!(Schema::default().compare(&other).iter().all(|finding| finding.impact == Impact::Waits));
    }

    /// The findings if the plain field `address` or its struct changes.
    fn found_in(was: Shape, is: Shape, change: impl FnOnce(&mut TypeSchema)) -> Vec<(Impact, String)> {
        let with = |shape| move |it: &mut TypeSchema| drop(it.state.insert("address".into(), shape));
        let next = schema(|it| {
            with(is)(it);
            change(it);
        });
        let findings = schema(with(was)).compare(&next);
        findings.into_iter().map(|finding| (finding.impact, finding.place)).collect()
    }

    #[test]
    fn a_migration_of_values_covers_neither_keys_nor_the_old_build() {
        let entries = |keys| Shape::Entries(Box::new(keys), Box::new(Shape::Text));
        let migrated = |it: &mut TypeSchema| {
            (it.version, it.migrated_collections) = (2, vec!["address".into()]);
        };
        let found = found_in(entries(Shape::U32), entries(Shape::U64), migrated);
        assert_eq!(found[0], (Impact::Breaks, "order.address".to_owned()));
        let first = |it: &mut TypeSchema| {
            it.version = 1;
            it.state.insert("address".into(), entries(Shape::U32));
        };
        let next = schema(|it| {
            first(it);
            migrated(it);
            it.readable_from = 1;
        });
        let findings = schema(first).compare(&next);
        assert!(findings.iter().any(|it| it.detail.contains("migrated again")), "{findings:?}");
    }
}
