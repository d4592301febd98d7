//! Compares the schemas of two builds: whether the new build can read the data of the old build and, while
//! both run, whether the old build can read the data of the new build.

pub(super) mod findings;
mod methods;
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

    /// The findings when `change` is the only difference of the next build.
    fn found(change: impl FnOnce(&mut TypeSchema)) -> Vec<(Impact, String)> {
        let findings = schema(|_| {}).compare(&schema(change));
        findings.into_iter().map(|finding| (finding.impact, finding.place)).collect()
    }

    fn one(impact: Impact, place: &str) -> Vec<(Impact, String)> {
        vec![(impact, place.to_owned())]
    }

    #[test]
    fn compatible_changes_break_nothing() {
        assert_eq!(found(|_| {}), []);
        assert_eq!(found(|it| drop(it.state.insert("note".into(), Shape::Text))), []);
        let renamed = |it: &mut TypeSchema| {
            let charge = it.methods.remove("charge").unwrap();
            it.methods.insert("collect".into(), MethodSchema { aliases: vec!["charge".into()], ..charge });
        };
        assert_eq!(found(renamed), one(Impact::Waits, "order.collect"));
    }

    #[test]
    fn a_field_is_removed_only_when_no_build_has_it() {
        let without = schema(|it| drop(it.state.remove("venue")));
        let mut removed = without.clone();
        removed.types.get_mut("order").unwrap().removed = vec!["venue".into()];
        let impacts = |old: &Schema, new| old.compare(new).iter().map(|it| it.impact).collect::<Vec<_>>();
        let with = schema(|_| {});
        assert_eq!(impacts(&without, &removed), []);
        assert_eq!(impacts(&with, &removed), [Impact::Note]);
        assert_eq!(impacts(&removed, &with), [Impact::Breaks], "the old build deletes the new field");
    }

    #[test]
    fn a_type_that_becomes_durable_is_noted() {
        let findings = schema(|it| it.durable = false).compare(&schema(|_| {}));
        let [Finding { impact: Impact::Note, detail, .. }] = &findings[..] else { panic!("{findings:?}") };
        assert!(detail.contains("`Default`"), "{detail}");
    }

    #[test]
    fn a_migration_that_is_gone_is_noted() {
        let old = schema(|it| (it.version, it.migrates) = (1, true));
        let findings = old.compare(&schema(|it| it.version = 1));
        let [Finding { impact: Impact::Note, detail, .. }] = &findings[..] else { panic!("{findings:?}") };
        assert!(detail.contains("`gritmesh actor migrate order`"), "{detail}");
    }

    #[test]
    fn a_migration_that_gets_its_own_results_is_noted() {
        let of = |version| schema(|it| (it.version, it.migrates) = (version, true));
        assert_eq!(of(2).compare(&of(2)), []);
        let findings = of(2).compare(&of(3));
        let [_, Finding { impact: Impact::Note, detail, .. }] = &findings[..] else { panic!("{findings:?}") };
        assert!(detail.contains("version 2") && detail.contains("`from`"), "{detail}");
    }

    #[test]
    fn changes_that_the_new_build_cannot_read_or_run_break() {
        assert_eq!(
            found(|it| drop(it.state.insert("total".into(), Shape::Text))),
            one(Impact::Breaks, "order.total")
        );
        assert_eq!(found(|it| it.methods.clear()), one(Impact::Breaks, "order.charge"));
        assert_eq!(found(|it| it.durable = false), one(Impact::Breaks, "order"));
        let internal = |it: &mut TypeSchema| it.methods.get_mut("charge").unwrap().internal = true;
        assert_eq!(found(internal), one(Impact::Breaks, "order.charge"));
        let more = |optional| {
            move |it: &mut TypeSchema| {
                let parameters = &mut it.methods.get_mut("charge").unwrap().parameters;
                parameters.push(Parameter::of::<String>("currency", optional));
            }
        };
        assert_eq!(found(more(false)), one(Impact::Breaks, "order.charge"));
        assert_eq!(found(more(true)), one(Impact::Waits, "order.charge"));
        let gone = schema(|_| {}).compare(&Schema::default());
        assert_eq!((gone.len(), gone[0].impact), (1, Impact::Breaks));
    }

    #[test]
    fn changes_that_only_the_old_build_cannot_read_wait() {
        assert_eq!(
            found(|it| drop(it.state.insert("total".into(), Shape::U64))),
            one(Impact::Waits, "order.total")
        );
        let migrated = |it: &mut TypeSchema| {
            (it.version, it.migrates) = (1, true);
            it.state.clear();
        };
        assert_eq!(found(migrated), one(Impact::Waits, "order"));
    }

    #[test]
    fn a_missing_field_is_reported_with_its_possible_new_name() {
        let next = schema(|it| {
            let venue = it.state.remove("venue").unwrap();
            it.state.insert("hall".into(), venue);
        });
        let findings = schema(|_| {}).compare(&next);
        let [Finding { impact: Impact::Note, detail, .. }] = &findings[..] else { panic!("{findings:?}") };
        assert!(
            detail.ends_with("If it was renamed to `hall`, add `#[serde(rename = \"venue\")]` to that field"),
            "{detail}"
        );
    }

    #[test]
    fn fields_of_a_listed_struct_are_compared_one_by_one() {
        let nested = |fields: &[(&str, Shape)]| {
            schema(|it| {
                let of = fields.iter().map(|(name, shape)| ((*name).to_owned(), shape.clone())).collect();
                it.state.insert("hall".into(), Shape::Struct(of));
                let listed = fields.iter().map(|(name, shape)| (format!("hall.{name}"), shape.clone()));
                it.state.extend(listed);
            })
        };
        let places = |old: &Schema, new: &Schema| -> Vec<(Impact, String)> {
            old.compare(new).into_iter().map(|finding| (finding.impact, finding.place)).collect()
        };
        let old = nested(&[("city", Shape::Text), ("seats", Shape::U32)]);
        assert_eq!(places(&old, &old), []);
        let gone = nested(&[("seats", Shape::U32)]);
        assert_eq!(places(&old, &gone), one(Impact::Note, "order.hall.city"));
        let retyped = nested(&[("city", Shape::Text), ("seats", Shape::Text)]);
        assert_eq!(places(&old, &retyped), one(Impact::Breaks, "order.hall.seats"));
        let mut removed = gone;
        removed.types.get_mut("order").unwrap().removed = vec!["hall.city".into()];
        assert_eq!(places(&old, &removed), one(Impact::Note, "order.hall.city"));
        assert_eq!(
            places(&old, &schema(|_| {})),
            one(Impact::Note, "order.hall"),
            "one finding for all of it"
        );
        let renamed = old.compare(&nested(&[("town", Shape::Text), ("seats", Shape::U32)]));
        assert!(renamed[0].detail.ends_with("`hall.town`, add `#[serde(rename = \"city\")]` to that field"));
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

    fn address(more: &[(&str, Shape)]) -> Shape {
        let fields = [&[("street", Shape::Text)][..], more].concat();
        Shape::Struct(fields.into_iter().map(|(name, shape)| (name.to_owned(), shape)).collect())
    }

    #[test]
    fn a_new_field_that_the_old_build_deletes_is_reported() {
        let (old, new) = (address(&[]), address(&[("city", Shape::Text)]));
        let of = |change: fn(&mut TypeSchema)| found_in(old.clone(), new.clone(), change);
        assert_eq!(of(|_| {}), one(Impact::Breaks, "order.address"));
        // With a version, the old build cannot load the new build's states, so it cannot delete the field.
        assert_eq!(of(|it| it.version = 1), one(Impact::Waits, "order"));
        let list = |shape: &Shape| Shape::List(Box::new(shape.clone()));
        assert_eq!(found_in(list(&old), list(&new), |_| {}), one(Impact::Breaks, "order.address"));
        assert_eq!(found_in(new, old, |_| {}), one(Impact::Note, "order.address"));
    }

    #[test]
    fn a_new_field_without_a_default_breaks_stored_states() {
        let city = Shape::Required(Box::new(Shape::Text));
        let (old, new) = (address(&[]), address(&[("city", city)]));
        assert_eq!(found_in(old.clone(), new.clone(), |_| {}), one(Impact::Breaks, "order.address"));
        let listed = |shape: &Shape| {
            let fields = shape.fields().unwrap().clone();
            schema(|it| {
                it.state.insert("address".into(), shape.clone());
                it.state.extend(fields.into_iter().map(|(name, shape)| (format!("address.{name}"), shape)));
            })
        };
        let findings = listed(&old).compare(&listed(&new));
        let [Finding { impact: Impact::Breaks, place, .. }] = &findings[..] else { panic!("{findings:?}") };
        assert_eq!(place, "order.address.city");
        // The reverse case: the new build removes a field that the old build requires.
        let findings = listed(&new).compare(&listed(&old));
        let [Finding { impact: Impact::Waits, place, .. }] = &findings[..] else { panic!("{findings:?}") };
        assert_eq!(place, "order.address.city");
    }

    #[test]
    fn other_values_in_a_collection_break_unless_they_are_migrated() {
        let entries = |values| Shape::Entries(Box::new(Shape::U32), Box::new(values));
        let of = |change: fn(&mut TypeSchema)| found_in(entries(Shape::Text), entries(Shape::U64), change);
        assert_eq!(of(|_| {}), one(Impact::Breaks, "order.address"));
        let mut expected = one(Impact::Breaks, "order.address");
        expected.extend(one(Impact::Waits, "order"));
        assert_eq!(of(|it| (it.version, it.migrates) = (1, true)), expected, "`migrate` skips collections");
        let migrated = |it: &mut TypeSchema| {
            (it.version, it.migrated_collections) = (1, vec!["address".into()]);
        };
        assert_eq!(of(migrated), one(Impact::Waits, "order"));
    }

    #[test]
    fn a_migration_of_states_that_the_old_build_changes_is_noted() {
        let old = schema(|it| it.version = 1);
        let next = schema(|it| (it.version, it.readable_from, it.migrates) = (2, 1, true));
        let findings = old.compare(&next);
        let [Finding { impact: Impact::Note, detail, .. }] = &findings[..] else { panic!("{findings:?}") };
        assert!(detail.contains("`let stored: Self = old.read()?`"), "{detail}");
    }

    #[test]
    fn a_migration_does_not_save_an_inner_field_that_the_old_build_deletes() {
        let broken = |is_listed: bool, readable_from: u32| -> Vec<String> {
            let mut old = schema(|it| {
                it.version = 1;
                it.state.insert("address".into(), address(&[]));
            });
            if is_listed {
                old.types.get_mut("order").unwrap().state.insert("address.street".into(), Shape::Text);
            }
            let next = schema(|it| {
                (it.version, it.readable_from, it.migrates) = (2, readable_from, true);
                it.state.insert("address".into(), address(&[("city", Shape::Text)]));
            });
            let findings = old.compare(&next);
            findings.into_iter().filter(|it| it.impact == Impact::Breaks).map(|it| it.place).collect()
        };
        assert_eq!(broken(false, 1), ["order.address"]);
        assert!(broken(true, 1).is_empty(), "the old build preserves unknown fields");
        assert!(broken(false, 0).is_empty(), "the old build does not load the state");
    }

    #[test]
    fn an_integer_that_becomes_a_float_is_noted_if_it_may_be_rounded() {
        let is_noted = |was, is| {
            let found = found_in(address(&[("number", was)]), address(&[("number", is)]), |_| {});
            found.iter().any(|(impact, _)| *impact == Impact::Note)
        };
        assert!(is_noted(Shape::U64, Shape::F64) && is_noted(Shape::I32, Shape::F32));
        assert!(!is_noted(Shape::U32, Shape::F64) && !is_noted(Shape::I16, Shape::F32));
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

    #[test]
    fn a_plain_field_of_any_shape_cannot_become_a_collection() {
        let value = Shape::Value(Box::new(Shape::Any));
        assert_eq!(found_in(Shape::Any, value, |_| {}), one(Impact::Breaks, "order.address"));
    }
}
