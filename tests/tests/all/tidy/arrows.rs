//! Checks which packages a package uses. The packages form layers, and each may use only packages in lower
//! layers. Packages in the same layer exchange bytes or types of `gritmesh-runtime`, and `gritmesh-core`
//! translates between them.

use std::collections::BTreeSet;
use std::process::Command;

use cargo_metadata::{DependencyKind, Metadata, MetadataCommand};

use super::{Finding, assert_excused};
use crate::tree;

/// One package and its dependencies.
struct Layer {
    package: &'static str,
    /// The packages directly below this one. This package may use them and all packages below them.
    depends_on: &'static [&'static str],
    /// Further packages that its tests may use.
    tests_use: &'static [&'static str],
}

const fn layer(package: &'static str, depends_on: &'static [&'static str]) -> Layer {
    Layer { package, depends_on, tests_use: &[] }
}

/// All packages, from the lowest layer to the highest. A package that is missing here can neither use others
/// nor be used.
const LAYERS: &[Layer] = &[
    layer("gritmesh-runtime", &[]),
    layer("gritmesh-testkit", &["gritmesh-runtime"]),
    layer("gritmesh-membership", &["gritmesh-testkit"]),
    layer("gritmesh-sharding", &["gritmesh-testkit"]),
    layer("gritmesh-store", &["gritmesh-runtime"]),
    layer("gritmesh-store-rocksdb", &["gritmesh-store"]),
    layer("gritmesh-deployment", &["gritmesh-runtime"]),
    layer("gritmesh-codec", &[]),
    layer("gritmesh-actor-macros", &[]),
    layer("gritmesh-actor", &["gritmesh-runtime", "gritmesh-codec", "gritmesh-actor-macros"]),
    layer("gritmesh-wasm-host", &["gritmesh-actor"]),
    // A guest is compiled to a module of its own, so it must not contain code of the node.
    layer("gritmesh-guest", &["gritmesh-codec", "gritmesh-actor-macros"]),
    Layer {
        package: "gritmesh-transport",
        depends_on: &["gritmesh-runtime"],
        tests_use: &["gritmesh-testkit"],
    },
    layer("gritmesh-shard", &["gritmesh-testkit", "gritmesh-store", "gritmesh-actor"]),
    layer(
        "gritmesh-core",
        &["gritmesh-membership", "gritmesh-sharding", "gritmesh-deployment", "gritmesh-shard"],
    ),
    layer(
        "gritmesh",
        &["gritmesh-core", "gritmesh-transport", "gritmesh-store-rocksdb", "gritmesh-wasm-host"],
    ),
    layer("gritmesh-sim-ambient", &[]),
    layer("gritmesh-sim-macros", &[]),
    layer(
        "gritmesh-sim",
        &["gritmesh-core", "gritmesh-wasm-host", "gritmesh-sim-ambient", "gritmesh-sim-macros"],
    ),
    layer("gritmesh-daemon", &["gritmesh", "gritmesh-sim"]),
    // An application depends on one package, and its tests also on the simulator.
    Layer { package: "gritmesh-examples", depends_on: &["gritmesh"], tests_use: &["gritmesh-sim"] },
    layer("gritmesh-bench", &["gritmesh", "gritmesh-sim"]),
    layer("gritmesh-mutants", &["gritmesh-runtime"]),
    layer("gritmesh-tests", &["gritmesh", "gritmesh-sim"]),
];

/// Packages that only the listed packages may use, regardless of the layers.
const USED_ONLY_BY: &[(&str, &[&str])] = &[
    (
        "gritmesh-testkit",
        &[
            "gritmesh-transport",
            "gritmesh-membership",
            "gritmesh-sharding",
            "gritmesh-shard",
            "gritmesh-core",
        ],
    ),
    ("gritmesh-actor-macros", &["gritmesh-actor", "gritmesh-guest"]),
    ("gritmesh-codec", &["gritmesh-actor", "gritmesh-guest"]),
    ("gritmesh-store-rocksdb", &["gritmesh", "gritmesh-bench", "gritmesh-tests"]),
    ("gritmesh-shard", &["gritmesh-core", "gritmesh-sim"]),
    ("gritmesh-sim", &["gritmesh-daemon", "gritmesh-bench", "gritmesh-tests", "gritmesh-examples"]),
    ("gritmesh-sim-ambient", &["gritmesh-sim"]),
    ("gritmesh-sim-macros", &["gritmesh-sim"]),
];

/// Packages that may use only the listed packages, and not the packages below these.
const USES_ONLY: &[(&str, &[&str])] = &[("gritmesh-examples", &["gritmesh", "gritmesh-sim"])];

/// Packages that must not have libraries for I/O or time as ordinary dependencies, because machines have no
/// clock, no socket and no disk of their own. Their tests may run on tokio.
const PURE: &[&str] = &[
    "gritmesh-membership",
    "gritmesh-sharding",
    "gritmesh-store",
    "gritmesh-deployment",
    "gritmesh-codec",
    "gritmesh-actor",
    "gritmesh-guest",
    "gritmesh-shard",
    "gritmesh-core",
    "gritmesh-sim",
];
const IMPURE_LIBRARIES: &[&str] =
    &["tokio", "tokio-util", "libp2p", "libp2p-stream", "rocksdb", "axum", "ureq", "mio", "socket2"];

/// External crates that only one package may use. This package hides them from the others.
const NAMED_ONLY_BY: &[(&str, &[&str])] = &[
    ("raft", &["gritmesh-sharding"]),
    ("raft-proto", &["gritmesh-sharding"]),
    ("slog", &["gritmesh-sharding"]),
    ("rocksdb", &["gritmesh-store-rocksdb"]),
    ("wasmer", &["gritmesh-wasm-host"]),
    ("wasmer-middlewares", &["gritmesh-wasm-host"]),
];

/// Packages that must be absent from a package's dependency tree. The tree is that of the package alone,
/// without its tests.
const ABSENT_FROM_TREE: &[(&str, &[&str])] = &[
    // Only tests and the simulator enable the `worlds` features, which need the test kit.
    ("gritmesh", &["gritmesh-sim", "gritmesh-testkit"]),
    // `gritmesh-sim-ambient` replaces functions of the C library, which is acceptable only in tests.
    ("gritmesh-daemon", &["gritmesh-sim-ambient"]),
    ("gritmesh-bench", &["gritmesh-sim-ambient"]),
    ("gritmesh-sim", &["libp2p", "rocksdb", "axum", "gritmesh-transport"]),
    ("gritmesh-core", &["libp2p", "rocksdb", "axum", "gritmesh-store-rocksdb"]),
];

/// A dependency of one package on another in its manifest.
#[derive(Clone, Debug)]
struct Arrow {
    from: String,
    to: String,
    for_tests: bool,
}

#[test]
fn arrows_point_down() {
    assert_excused("arrows", &forbidden_arrows(&arrows_of_workspace()));
}

#[test]
fn trees_hold_nothing_they_should_not() {
    let mut findings = Vec::new();
    for (package, absent) in ABSENT_FROM_TREE {
        findings.extend(present_in_tree(package, absent, &tree_of(package)));
    }
    assert_excused("trees", &findings);
}

#[test]
fn every_package_has_its_layer() {
    let metadata = metadata();
    let packages: BTreeSet<_> =
        metadata.workspace_packages().iter().map(|package| package.name.to_string()).collect();
    let layers: BTreeSet<_> = LAYERS.iter().map(|layer| layer.package.to_owned()).collect();
    assert_eq!(packages, layers, "add each package to LAYERS");
}

fn metadata() -> Metadata {
    let manifest = tree::root().join("Cargo.toml");
    MetadataCommand::new().manifest_path(manifest).no_deps().exec().expect("cargo can read the workspace")
}

fn arrows_of_workspace() -> Vec<Arrow> {
    let metadata = metadata();
    let of_package = |package: &cargo_metadata::Package| {
        let arrow = |dependency: &cargo_metadata::Dependency| Arrow {
            from: package.name.to_string(),
            to: dependency.name.clone(),
            for_tests: dependency.kind == DependencyKind::Development,
        };
        package.dependencies.iter().map(arrow).collect::<Vec<_>>()
    };
    metadata.workspace_packages().into_iter().flat_map(of_package).collect()
}

fn forbidden_arrows(arrows: &[Arrow]) -> Vec<Finding> {
    let mut found = Vec::new();
    for arrow in arrows {
        let Arrow { from, to, for_tests } = arrow;
        if is_ours(to) && !may_use(from, to, *for_tests) {
            found.push(Finding::new(from, 0, format!("may not use {to}")));
        }
        let only = NAMED_ONLY_BY.iter().find(|(library, _)| library == to);
        if only.is_some_and(|(_, packages)| !packages.contains(&from.as_str())) {
            found.push(Finding::new(from, 0, format!("may not name {to}: another package hides it")));
        }
        if !for_tests && PURE.contains(&from.as_str()) && IMPURE_LIBRARIES.contains(&to.as_str()) {
            found.push(Finding::new(
                from,
                0,
                format!("may not name {to}: it reaches the outside through gritmesh-runtime"),
            ));
        }
    }
    found
}

fn is_ours(package: &str) -> bool {
    package.starts_with("gritmesh")
}

fn may_use(from: &str, to: &str, for_tests: bool) -> bool {
    let reserved = |table: &[(&str, &[&str])], key: &str, other: &str| {
        table.iter().any(|(package, others)| *package == key && !others.contains(&other))
    };
    if reserved(USED_ONLY_BY, to, from) || reserved(USES_ONLY, from, to) {
        return false;
    }
    let for_its_tests = LAYERS.iter().any(|layer| layer.package == from && layer.tests_use.contains(&to));
    below(from).contains(to) || (for_tests && for_its_tests)
}

/// Returns all direct and indirect dependencies of a package.
fn below(package: &str) -> BTreeSet<&'static str> {
    let mut found = BTreeSet::new();
    for layer in LAYERS.iter().filter(|layer| layer.package == package) {
        for lower in layer.depends_on {
            found.insert(*lower);
            found.extend(below(lower));
        }
    }
    found
}

/// Returns the names of all packages in the build of one package alone. `cargo tree` lists them. A build of
/// the whole workspace would have more, because it enables every feature that any package requests.
fn tree_of(package: &str) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .current_dir(tree::root())
        .args([
            "tree",
            "--package",
            package,
            "--edges",
            "normal,build",
            "--prefix",
            "none",
            "--format",
            "{p}",
        ])
        .output()
        .expect("cargo can be started");
    assert!(output.status.success(), "cargo tree: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect()
}

fn present_in_tree(package: &str, absent: &[&str], tree: &BTreeSet<String>) -> Vec<Finding> {
    let present = absent.iter().filter(|name| tree.contains(**name));
    present.map(|name| Finding::new(package, 0, format!("its dependency tree contains {name}"))).collect()
}

#[test]
fn forbidden_arrows_are_found() {
    let forbidden = [
        ("gritmesh-runtime", "gritmesh-actor", false),
        ("gritmesh-membership", "gritmesh-sharding", false),
        ("gritmesh-sharding", "gritmesh-actor", true),
        ("gritmesh-core", "gritmesh-transport", false),
        ("gritmesh-core", "gritmesh-actor-macros", false),
        ("gritmesh-core", "tokio", false),
        ("gritmesh-core", "gritmesh-store-rocksdb", true),
        ("gritmesh-core", "raft", true),
        ("gritmesh-shard", "gritmesh-sharding", false),
        ("gritmesh-store-rocksdb", "gritmesh-actor", false),
        ("gritmesh-daemon", "gritmesh-store-rocksdb", false),
        ("gritmesh-examples", "rocksdb", false),
        ("gritmesh", "gritmesh-sim", true),
        ("gritmesh-sim", "gritmesh", false),
        ("gritmesh-examples", "gritmesh-actor", false),
        ("gritmesh-examples", "gritmesh-sim", false),
        ("gritmesh-unheard-of", "gritmesh-runtime", false),
    ];
    for (from, to, for_tests) in forbidden {
        let arrow = Arrow { from: from.to_owned(), to: to.to_owned(), for_tests };
        assert_eq!(forbidden_arrows(&[arrow]).len(), 1, "{from} -> {to}");
    }
}

#[test]
fn arrows_of_the_design_pass() {
    let allowed = [
        ("gritmesh-actor", "gritmesh-actor-macros", false),
        ("gritmesh-sim", "gritmesh-runtime", false),
        ("gritmesh-core", "gritmesh-sharding", false),
        ("gritmesh-core", "tokio", true),
        ("gritmesh-core", "gritmesh-shard", false),
        ("gritmesh-sharding", "raft", false),
        ("gritmesh-store-rocksdb", "gritmesh-runtime", false),
        ("gritmesh", "gritmesh-transport", false),
        ("gritmesh", "gritmesh-store-rocksdb", false),
        ("gritmesh-bench", "gritmesh-store-rocksdb", false),
        ("gritmesh-daemon", "gritmesh-sim", false),
        ("gritmesh-examples", "gritmesh-sim", true),
    ];
    for (from, to, for_tests) in allowed {
        let arrow = Arrow { from: from.to_owned(), to: to.to_owned(), for_tests };
        assert_eq!(forbidden_arrows(&[arrow]), [], "{from} -> {to}");
    }
}

#[test]
fn an_unwanted_package_in_a_tree_is_found() {
    let tree = BTreeSet::from(["axum".to_owned(), "serde".to_owned()]);
    assert_eq!(present_in_tree("gritmesh-sim", &["axum", "libp2p"], &tree).len(), 1);
    assert!(tree_of("gritmesh-sim").contains("gritmesh-runtime"), "the dependency tree lists the packages");
}
