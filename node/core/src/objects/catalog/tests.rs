//! Tests of the catalog.

use super::*;

const A: &str = "0a";
const B: &str = "0b";

fn catalog() -> Catalog {
    let mut catalog = Catalog::default();
    catalog.add(A.into(), 7, "first".into(), 10, None).unwrap();
    catalog.add(B.into(), 8, "second".into(), 20, None).unwrap();
    catalog
}

fn expired(catalog: &mut Catalog, before_ms: u64) -> Vec<String> {
    let uploads = ["first", "second", "third"].map(str::to_owned).into();
    catalog.expire(uploads, before_ms).unwrap()
}

#[test]
fn an_object_expires_only_without_a_pin_and_a_ref() {
    let mut catalog = catalog();
    assert_eq!(expired(&mut catalog, 10), ["third"], "the upload of no object");
    catalog.pin(A.into(), true, 11).unwrap();
    catalog.name("latest".into(), Some(B.into()), ExpectedRef::Absent, 12).unwrap();
    assert_eq!(expired(&mut catalog, 1000), ["third"]);
    catalog.pin(A.into(), false, 30).unwrap();
    assert_eq!(expired(&mut catalog, 30), ["third"], "it stays for a while after its last pin");
    assert_eq!(expired(&mut catalog, 31), ["first", "third"]);
    assert_eq!(catalog.pin(A.into(), true, 32), Err(CatalogError::Missing { id: A.into() }));
    catalog.name("latest".into(), None, ExpectedRef::Any, 40).unwrap();
    assert_eq!(expired(&mut catalog, 41), ["first", "second", "third"]);
    assert!(catalog.objects.is_empty() && catalog.uploads.is_empty() && catalog.refs.is_empty());
    assert!(catalog.ref_changes.is_empty());
}

#[test]
fn the_last_upload_keeps_an_object() {
    let mut catalog = catalog();
    catalog.pin(A.into(), true, 11).unwrap();
    catalog.add(A.into(), 7, "third".into(), 50, None).unwrap();
    assert_eq!(expired(&mut catalog, 50), ["second"], "the replaced upload stays for a while");
    assert_eq!(expired(&mut catalog, 51), ["first", "second"]);
    assert!(catalog.replaced.is_empty());
    assert!(catalog.list(A.into(), None, 1).unwrap()[0].1.pinned);
}

#[test]
fn the_objects_of_a_tenant_are_limited_and_an_expired_one_makes_room() {
    let mut catalog = catalog();
    let add = |catalog: &mut Catalog, id: &str, bytes| catalog.add(id.into(), bytes, id.into(), 50, Some(20));
    let full: Result<(), CatalogError> = Err(CatalogError::Full { used_bytes: 15, limit_bytes: 20 });
    assert_eq!([add(&mut catalog, "0c", 6), add(&mut catalog, "0c", u64::MAX)], [full.clone(), full]);
    assert_eq!((catalog.used_bytes(), catalog.list(String::new(), None, 9).unwrap().len()), (15, 2));
    assert_eq!([add(&mut catalog, "0c", 5), add(&mut catalog, A, 7)], [Ok(()), Ok(())]);
    assert_eq!(add(&mut catalog, "0d", 1), Err(CatalogError::Full { used_bytes: 20, limit_bytes: 20 }));
    assert_eq!(expired(&mut catalog, 30), ["second", "third"]);
    assert_eq!((catalog.used_bytes(), add(&mut catalog, "0d", 8)), (12, Ok(())));
}

#[test]
fn the_objects_of_an_earlier_release_count_too() {
    let mut catalog = catalog();
    catalog.used_bytes = 0;
    let mut add = |bytes| catalog.add("0c".into(), bytes, "third".into(), 50, Some(20));
    assert_eq!([add(6), add(5)], [Err(CatalogError::Full { used_bytes: 15, limit_bytes: 20 }), Ok(())]);
    assert_eq!(catalog.used_bytes(), 20);
}

#[test]
fn an_object_stays_while_an_actor_needs_it() {
    let key = |time_ms| UploadId::new(UnixTime(time_ms), 7).to_string();
    let mut catalog = catalog();
    let mut attach = |id: &str, time_ms| catalog.attach(id.into(), key(time_ms), "film/a".into());
    assert_eq!([attach(A, 100), attach(A, 200)], [Ok(7), Ok(7)]);
    assert_eq!(attach("0c", 300), Err(CatalogError::Missing { id: "0c".into() }));
    assert_eq!(expired(&mut catalog, 1000), ["second", "third"]);
    for _ in 0..2 {
        catalog.remove_attachments(&[key(100)], 30).unwrap();
    }
    assert_eq!(expired(&mut catalog, 1000), ["second", "third"], "another attachment needs the object");
    catalog.remove_attachments(&[key(200)], 40).unwrap();
    assert_eq!(expired(&mut catalog, 40), ["second", "third"], "it stays for a while");
    assert_eq!(expired(&mut catalog, 41), ["first", "second", "third"]);
    assert!(catalog.attachments.is_empty() && catalog.unconfirmed.is_empty());
}

#[test]
fn old_attachments_are_listed_until_they_are_confirmed() {
    let key = |time_ms| UploadId::new(UnixTime(time_ms), 7).to_string();
    let mut catalog = catalog();
    for time_ms in [100, 200, 300] {
        catalog.attach(A.into(), key(time_ms), format!("film/{time_ms}")).unwrap();
    }
    let listed = |catalog: &Catalog, after: String, before_ms, limit| -> Vec<String> {
        let found = catalog.unconfirmed(after, before_ms, limit).unwrap();
        found.into_iter().map(|(_, actor)| actor).collect()
    };
    assert_eq!(listed(&catalog, String::new(), 300, 9), ["film/100", "film/200"]);
    assert_eq!(listed(&catalog, String::new(), 301, 1), ["film/100"]);
    assert_eq!(listed(&catalog, key(100), 301, 9), ["film/200", "film/300"]);
    assert_eq!(listed(&catalog, key(300), 300, 9), Vec::<String>::new());
    catalog.confirm(vec![key(100)]).unwrap();
    assert_eq!(listed(&catalog, String::new(), 301, 9), ["film/200", "film/300"]);
    assert_eq!(expired(&mut catalog, 1000), ["second", "third"], "a confirmed attachment keeps its object");
}

#[test]
fn a_ref_changes_only_if_it_names_what_the_caller_expects() {
    let mut catalog = catalog();
    let name = |catalog: &mut Catalog, id: &str, expected| {
        catalog.name("latest".into(), Some(id.into()), expected, 30)
    };
    assert_eq!(name(&mut catalog, A, ExpectedRef::Absent), Ok(()));
    let changed = Err(CatalogError::Changed { found: Some(A.into()) });
    assert_eq!(name(&mut catalog, B, ExpectedRef::Absent), changed);
    assert_eq!(name(&mut catalog, B, ExpectedRef::Object(B.into())), changed);
    assert_eq!(name(&mut catalog, B, ExpectedRef::Object(A.into())), Ok(()));
    assert_eq!(name(&mut catalog, B, ExpectedRef::Any), Ok(()), "the same object again");
    let history = catalog.ref_history("latest".into()).unwrap();
    assert_eq!(history.iter().map(|change| &*change.id).collect::<Vec<_>>(), [B, A]);
    assert_eq!(name(&mut catalog, "0c", ExpectedRef::Any), Err(CatalogError::Missing { id: "0c".into() }));
    assert_eq!(catalog.find("latest".into()), Ok(Some(B.into())));
    let refs: Vec<u32> =
        catalog.list("0".into(), None, 9).unwrap().iter().map(|(_, entry)| entry.refs).collect();
    assert_eq!(refs, [0, 1]);
}

#[test]
fn refs_are_listed_by_the_beginning_of_their_names() {
    let mut catalog = catalog();
    for name in ["b/2", "a", "b/1", "b", "c"] {
        catalog.name(name.into(), Some(A.into()), ExpectedRef::Absent, 30).unwrap();
    }
    let names = |prefix: &str, after: Option<&str>, limit| -> Vec<String> {
        let found = catalog.list_refs(prefix.into(), after.map(str::to_owned), limit).unwrap();
        found.into_iter().map(|(name, _)| name).collect()
    };
    assert_eq!(names("", None, 9), ["a", "b", "b/1", "b/2", "c"]);
    assert_eq!(names("", None, 2), ["a", "b"]);
    assert_eq!(names("", Some("b"), 2), ["b/1", "b/2"]);
    assert_eq!(names("b/", Some("a"), 9), ["b/1", "b/2"], "`after` may come before the prefix");
    assert_eq!(names("b/", Some("b/2"), 9), Vec::<String>::new());
}

#[test]
fn the_history_of_a_ref_is_limited_and_ends_with_the_ref() {
    let mut catalog = catalog();
    for number in 0..REF_CHANGES_MAX as u64 + 5 {
        let id = if number % 2 == 0 { A } else { B };
        catalog.name("latest".into(), Some(id.into()), ExpectedRef::Any, number).unwrap();
    }
    let history = catalog.ref_history("latest".into()).unwrap();
    assert_eq!((history.len(), history[0].since_ms), (REF_CHANGES_MAX, REF_CHANGES_MAX as u64 + 4));
    catalog.name("latest".into(), None, ExpectedRef::Any, 200).unwrap();
    assert_eq!(catalog.ref_history("latest".into()), Ok(Vec::new()));
}

#[test]
fn lists_have_a_prefix_and_continue_after_an_object() {
    let catalog = catalog();
    let ids = |prefix: &str, after: Option<&str>, limit| -> Vec<String> {
        let found = catalog.list(prefix.into(), after.map(str::to_owned), limit).unwrap();
        found.into_iter().map(|(id, _)| id).collect()
    };
    assert_eq!(ids("", None, 9), [A, B]);
    assert_eq!((ids("", None, 1), ids("", Some(A), 9)), (vec![A.to_owned()], vec![B.to_owned()]));
    assert_eq!((ids("0b", None, 9), ids("1", None, 9)), (vec![B.to_owned()], vec![]));
    assert_eq!(ids("0a", Some(B), 9), Vec::<String>::new());
}
