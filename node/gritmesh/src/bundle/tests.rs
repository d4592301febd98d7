use std::fs;
use std::io::Write;
use std::os::unix::fs::symlink;

use flate2::Compression;
use flate2::write::GzEncoder;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use tar::{Builder, EntryType, Header};
use tempfile::TempDir;

use gritmesh_wasm_host::GuestLimits;

use super::*;
use crate::config::Size;

const MODULE: &[u8] = b"\0asm\x01\0\0\0";

/// The number of damaged archives to read. `./run soak` sets a larger one.
const DAMAGED_COUNT: u32 = 2000;

/// An archive with these files. It may contain paths that the library itself refuses to write.
fn archive(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = Builder::new(Vec::new());
    for (path, content) in files {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_entry_type(EntryType::Regular);
        header.set_size(content.len() as u64);
        header.set_cksum();
        archive.append(&header, *content).unwrap();
    }
    archive.into_inner().unwrap()
}

fn compressed(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn folder(files: &[(&str, &[u8])]) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    for (path, content) in files {
        let path = folder.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    folder
}

const CART: &[(&str, &[u8])] = &[
    (
        "gritmesh.toml",
        b"name = \"cart\"\nversion = \"2\"\nmodule = \"out/cart.wasm\"\nassets = [\"prices\"]\n",
    ),
    ("out/cart.wasm", MODULE),
    ("prices/euro.json", b"{}"),
    ("src/lib.rs", b"fn a() {}"),
];

#[test]
fn a_folder_and_its_archives_are_the_same_bundle() {
    let folder = folder(CART);
    let bundle = Bundle::from_path(folder.path()).unwrap();
    assert_eq!((bundle.name(), bundle.version(), bundle.module()), (Some("cart"), Some("2"), MODULE));
    let paths: Vec<&str> = bundle.files.iter().map(|(path, _)| path).collect();
    assert_eq!(paths, ["gritmesh.toml", "out/cart.wasm", "prices/euro.json"]);
    let stored = bundle.to_archive();
    let inside: Vec<(String, &[u8])> =
        CART.iter().rev().map(|(path, content)| (format!("./cart/{path}"), *content)).collect();
    let inside: Vec<(&str, &[u8])> = inside.iter().map(|(path, content)| (path.as_str(), *content)).collect();
    for other in [archive(CART), compressed(&archive(CART)), archive(&inside), stored.clone()] {
        let other = Bundle::from_bytes(&other).unwrap();
        assert_eq!(other, bundle);
        assert!(other.to_archive() == stored);
    }
}

#[test]
fn a_module_is_a_bundle_without_a_name() {
    let folder = folder(&[("counter.wasm", MODULE)]);
    let bundle = Bundle::from_path(&folder.path().join("counter.wasm")).unwrap();
    assert_eq!((bundle.name(), bundle.version(), bundle.module()), (None, None, MODULE));
    assert_eq!(Bundle::from_bytes(&bundle.to_archive()).unwrap(), bundle);
    assert_eq!(Bundle::from_path(folder.path()).unwrap().module(), MODULE);
}

fn refusal(files: &[(&str, &[u8])]) -> BundleError {
    Bundle::from_bytes(&archive(files)).unwrap_err()
}

#[test]
fn a_bundle_without_its_module_is_refused() {
    let manifest = |text: &'static str| ("gritmesh.toml", text.as_bytes());
    assert!(matches!(refusal(&[("a.txt", b"")]), BundleError::Module { count: 0 }));
    assert!(matches!(refusal(&[("a.wasm", MODULE), ("b.wasm", MODULE)]), BundleError::Module { count: 2 }));
    assert!(matches!(refusal(&[("a.wasm", b"(module)")]), BundleError::NotAModule { .. }));
    assert!(matches!(refusal(&[manifest("module = \"a.wasm\"")]), BundleError::Missing { .. }));
    assert!(matches!(refusal(&[manifest("module = \"../a.wasm\"")]), BundleError::Path { .. }));
    assert!(matches!(refusal(&[manifest("modul = \"a.wasm\"")]), BundleError::Manifest(_)));
    for bytes in [&b""[..], b"PK\x03\x04", b"(module)", &[0; 2000]] {
        assert!(matches!(Bundle::from_bytes(bytes), Err(BundleError::UnknownFormat)), "{bytes:?}");
    }
}

#[test]
fn a_new_bundle_without_a_listed_asset_is_refused() {
    let files: &[(&str, &[u8])] =
        &[("gritmesh.toml", b"assets = [\"prices\"]"), ("a.wasm", MODULE), ("prices.json", b"{}")];
    let with_empty_asset = folder(files);
    fs::create_dir(with_empty_asset.path().join("prices")).unwrap();
    let contents =
        [BundleContent::Bytes(archive(files)), BundleContent::Folder(with_empty_asset.path().to_owned())];
    for content in contents {
        let refused = content.read().unwrap_err();
        assert!(matches!(&refused, BundleError::Missing { path } if path == "prices"), "{refused}");
    }
    assert!(Bundle::from_bytes(&archive(files)).is_ok(), "a bundle that is already deployed still loads");
    assert!(BundleContent::Bytes(archive(CART)).read().is_ok());
}

#[test]
fn a_bundle_brings_variables_assets_and_limits() {
    let manifest = b"assets = [\"prices\"]\nsecrets = [\"KEY\"]\n[env]\nCURRENCY = \"EUR\"\n\
                     [limits]\npoints = 200000\nmemory = \"2MiB\"\n[types.cart.limits]\npoints = 300000\noutput = \"1KiB\"\n";
    let files: &[(&str, &[u8])] =
        &[("gritmesh.toml", manifest), ("a.wasm", MODULE), ("prices/euro.json", b"{}")];
    let bundle = Bundle::from_bytes(&archive(files)).unwrap();
    let environment = ActorEnvironment::new().with_variable("CURRENCY", "EUR");
    let environment = environment.with_asset("prices/euro.json", *b"{}");
    let limits = GuestLimits { points: Some(200_000), memory_bytes: Some(2 << 20), output_bytes: None };
    let of_cart = GuestLimits { points: Some(300_000), memory_bytes: None, output_bytes: Some(1024) };
    let options = GuestOptions { environment, limits, type_limits: [("cart".to_owned(), of_cart)].into() };
    assert_eq!((bundle.options(), bundle.secrets()), (options, &["KEY".to_owned()][..]));
    let allows = |guest_points, guest_memory| {
        let node = Limits { guest_points, guest_memory: Size(guest_memory), ..Limits::default() };
        bundle.check_limits(&node).map_err(|error| error.to_string())
    };
    assert_eq!(allows(300_000, 2 << 20), Ok(()));
    assert!(allows(299_999, 2 << 20).unwrap_err().starts_with("`types.cart.limits.points` in"));
    assert!(allows(199_999, 2 << 20).unwrap_err().contains("`limits.guest_points`"));
    assert!(allows(200_000, 1 << 20).unwrap_err().contains("is 2MiB, and the node allows only 1MiB"));
    for (text, reason) in [
        ("name = \"a\"\nmodul = \"a.wasm\"", "is invalid: line 2: unknown field `modul`, expected"),
        ("secrets = [\"../key\"]", "is not the name of a variable"),
        ("env = { \"\" = \"a\" }", "is not the name of a variable"),
        ("env = { A = \"a\" }\nsecrets = [\"A\"]", "both in `env` and in `secrets`"),
        ("limits.points = 5", "`limits.points` is 5: 100000 to "),
        ("types.cart.limits.output = \"5MiB\"", "`types.cart.limits.output` is 5MiB: 1KiB to 4MiB"),
        ("limits.memory = \"much\"", "is not a size"),
    ] {
        let refused = refusal(&[("gritmesh.toml", text.as_bytes()), ("a.wasm", MODULE)]).to_string();
        assert!(refused.contains(reason), "{text}: {refused}");
    }
}

#[test]
fn no_path_leads_out_of_a_bundle() {
    for path in ["../a.wasm", "a/../../b", "/etc/passwd", "a\\b", "a\nb", ".", ""] {
        let refused = refusal(&[("a.wasm", MODULE), (path, b"")]);
        assert!(matches!(refused, BundleError::Path { .. }), "{path:?}: {refused}");
    }
    assert!(matches!(refusal(&[("a.wasm", MODULE), ("./a.wasm", MODULE)]), BundleError::Twice { .. }));
}

#[test]
fn links_are_refused() {
    for kind in [EntryType::Symlink, EntryType::Link, EntryType::Fifo, EntryType::GNUSparse] {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(0);
        header.as_gnu_mut().unwrap().set_real_size(0);
        header.set_path("a.wasm").unwrap();
        header.set_cksum();
        let mut linked = Builder::new(Vec::new());
        linked.append(&header, &b""[..]).unwrap();
        let refused = Bundle::from_bytes(&linked.into_inner().unwrap()).unwrap_err();
        assert!(matches!(refused, BundleError::Link { .. }), "{kind:?}: {refused}");
    }
    let (outside, inside) = (folder(CART), folder(&[("gritmesh.toml", b"module = \"out/cart.wasm\"")]));
    symlink(outside.path().join("out"), inside.path().join("out")).unwrap();
    let refused = Bundle::from_path(inside.path()).unwrap_err();
    assert!(matches!(&refused, BundleError::Link { path } if path == "out"), "{refused}");
}

#[test]
fn an_archive_that_unpacks_to_too_much_is_refused() {
    let zeros = vec![0; BUNDLE_BYTES_MAX];
    let bomb = compressed(&archive(&[("a.wasm", MODULE), ("b", &zeros)]));
    assert!(bomb.len() < 1 << 20, "{}", bomb.len());
    assert!(matches!(Bundle::from_bytes(&bomb), Err(BundleError::TooLarge)));
    let names: Vec<String> = (0..=files::FILES_MAX).map(|number| number.to_string()).collect();
    let many: Vec<(&str, &[u8])> = names.iter().map(|name| (name.as_str(), &b""[..])).collect();
    assert!(matches!(refusal(&many), BundleError::TooManyFiles));
}

#[test]
fn a_manifest_that_is_too_large_is_refused() {
    let mut text = vec![b' '; manifest::MANIFEST_BYTES_MAX];
    assert_eq!(Manifest::parse(&text).unwrap(), Manifest::default());
    text.push(b'\n');
    let files: &[(&str, &[u8])] = &[("gritmesh.toml", &text), ("a.wasm", MODULE)];
    for error in [refusal(files), Bundle::from_path(folder(files).path()).unwrap_err()] {
        assert!(error.to_string().contains("more than 1 MiB"), "{error}");
    }
}

/// Damaged archives are refused or read, and never cause a panic.
#[test]
fn damaged_archives_are_refused_or_read() {
    let intact = archive(CART);
    let changes = prop::collection::vec((0..intact.len(), any::<u8>()), 0..8);
    let length = prop_oneof![Just(intact.len()), 0..intact.len()];
    let cases = std::env::var("BUNDLE_CASES").ok().and_then(|cases| cases.parse().ok());
    let config =
        Config { cases: cases.unwrap_or(DAMAGED_COUNT), failure_persistence: None, ..Config::default() };
    let outcome =
        TestRunner::new(config).run(&(changes, length, any::<bool>()), |(changes, length, packed)| {
            let mut bytes = intact.clone();
            changes.into_iter().for_each(|(at, byte)| bytes[at] = byte);
            bytes.truncate(length);
            let bytes = if packed { compressed(&bytes) } else { bytes };
            if let Ok(bundle) = Bundle::from_bytes(&bytes) {
                prop_assert!(bundle.module().starts_with(MODULE_START));
                prop_assert_eq!(Bundle::from_bytes(&bundle.to_archive()).unwrap(), bundle);
            }
            Ok(())
        });
    outcome.unwrap();
}
