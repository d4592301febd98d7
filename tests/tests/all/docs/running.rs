//! Runs every command in the documents. A table says how each command is tested. If a command does not run,
//! the table gives the reason.

use std::path::Path;

use clap::{Args, Command};
use gritmesh::cli::{App, Extra};
use gritmesh_sim::cli::SimArgs;

use super::commands::{self, Documented};
use super::shell::{Shell, substituted, words};
use crate::process::{Process, Web, gritmesh, until};
use crate::tree;

/// How a documented command is tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TestMode {
    /// The command runs as documented, with a cluster of three nodes at the default addresses. It must
    /// succeed.
    AsDocumented,
    /// The command runs with `--dump-config`, which only loads the settings. It cannot start a node, because
    /// its addresses do not exist on this machine.
    Settings,
    /// The command runs with free ports. When it has printed its nodes, it is interrupted.
    Interrupted,
    /// The command does not run, for this reason. If it is a command of the stock binary, it is still parsed.
    ParsedOnly(&'static str),
}

const EXAMPLE_BUILD: &str = "the build is an example; `real::deployments` runs the command";

/// How each command is tested, by its first words. The longest match applies.
const TEST_MODES: &[(&str, TestMode)] = &[
    (
        "./run",
        TestMode::ParsedOnly(
            "it builds and tests the whole workspace; another test checks the verbs, and `real::demo` covers the demo",
        ),
    ),
    ("cargo", TestMode::ParsedOnly("it builds the workspace that this test belongs to")),
    ("curl", TestMode::AsDocumented),
    (
        "kill",
        TestMode::ParsedOnly("the document cannot know the process id; `real::leaving` sends the signal"),
    ),
    ("gritmesh up", TestMode::Settings),
    ("gritmesh up --dump-config", TestMode::AsDocumented),
    ("gritmesh secret", TestMode::AsDocumented),
    (
        "gritmesh new",
        TestMode::ParsedOnly(
            "it needs a clone beside the new project; the unit tests of `cli::new` make one",
        ),
    ),
    ("gritmesh dev", TestMode::Interrupted),
    ("gritmesh call", TestMode::AsDocumented),
    ("gritmesh send", TestMode::AsDocumented),
    ("gritmesh cluster", TestMode::AsDocumented),
    ("gritmesh node", TestMode::AsDocumented),
    (
        "gritmesh node ls --node https://mesh.example.org",
        TestMode::ParsedOnly("it needs a proxy; `real::command_line` tests https through one"),
    ),
    ("gritmesh compat", TestMode::AsDocumented),
    ("gritmesh config check", TestMode::AsDocumented),
    (
        "gritmesh node forget",
        TestMode::ParsedOnly("all nodes are up; `real::draining` forgets one that is down"),
    ),
    ("gritmesh node replace", TestMode::ParsedOnly("all nodes are up; `real::damage` replaces a lost one")),
    ("gritmesh shard", TestMode::AsDocumented),
    ("gritmesh actor", TestMode::AsDocumented),
    (
        "gritmesh actor letters replay",
        TestMode::ParsedOnly("there is no dead letter; `http::tests::actors` makes some and replays them"),
    ),
    (
        "gritmesh actor letters skip",
        TestMode::ParsedOnly("no message is pending; `http::tests::actors` makes some and skips them"),
    ),
    (
        "gritmesh actor letters drop",
        TestMode::ParsedOnly("there is no dead letter; `http::tests::actors` makes some and drops them"),
    ),
    ("gritmesh reminder", TestMode::AsDocumented),
    ("gritmesh grit", TestMode::AsDocumented),
    (
        "gritmesh grit get",
        TestMode::ParsedOnly("the id is an example; `http::tests::large_objects` reads a file"),
    ),
    (
        "gritmesh grit stat",
        TestMode::ParsedOnly("the id is an example; `http::tests::large_objects` runs the command"),
    ),
    (
        "gritmesh grit fsck",
        TestMode::ParsedOnly("the id is an example; `http::tests::large_objects` runs the command"),
    ),
    (
        "gritmesh grit ref set",
        TestMode::ParsedOnly("the ids are examples; `http::tests::large_objects` runs the command"),
    ),
    ("gritmesh deploy", TestMode::AsDocumented),
    (
        "gritmesh deploy push ./cart",
        TestMode::ParsedOnly("the folder is an example; `real::deployments` sends one"),
    ),
    ("gritmesh deploy describe", TestMode::ParsedOnly(EXAMPLE_BUILD)),
    ("gritmesh deploy ramp", TestMode::ParsedOnly(EXAMPLE_BUILD)),
    ("gritmesh deploy promote", TestMode::ParsedOnly(EXAMPLE_BUILD)),
    ("gritmesh deploy why-not-pruned", TestMode::ParsedOnly(EXAMPLE_BUILD)),
    ("gritmesh stuck", TestMode::AsDocumented),
    ("gritmesh disk", TestMode::AsDocumented),
    ("gritmesh completions", TestMode::AsDocumented),
    ("gritmesh sim run", TestMode::AsDocumented),
    ("gritmesh sim replay", TestMode::AsDocumented),
    (
        "gritmesh sim shrink",
        TestMode::ParsedOnly(
            "seed 3 does not fail; `cli::shrink` and `shrink` of the simulator's tests do it",
        ),
    ),
    (
        "gritmesh sim replay --options shrunk.toml",
        TestMode::ParsedOnly("`shrink` writes the file; the next command with --options runs"),
    ),
    (
        "gritmesh sim scale",
        TestMode::ParsedOnly(
            "it takes a minute and more; `cli::scale` of the simulator measures few members",
        ),
    ),
    ("gritmesh sim sweep", TestMode::ParsedOnly("a sweep takes minutes; it is a part of `./run verify`")),
];

/// A command substitution in the documents, and the text that replaces it. The command cannot run in a source
/// archive, which has no Git history.
const COMMIT: (&str, &str) = ("$(git rev-parse HEAD)", "3f2c1a9be5d04786");

/// The HTTP addresses of nodes in the documents. The tests replace them by real ones.
const USUAL: [&str; 3] = ["127.0.0.1:8080", "127.0.0.1:8081", "127.0.0.1:8082"];

fn mode(command: &Documented) -> Option<TestMode> {
    let typed = command.words().collect::<Vec<_>>().join(" ");
    let fits = |row: &&(&str, TestMode)| typed == row.0 || typed.starts_with(&format!("{} ", row.0));
    TEST_MODES.iter().filter(fits).max_by_key(|(start, _)| start.len()).map(|(_, mode)| *mode)
}

fn place(command: &Documented) -> String {
    format!("{}:{}: {}", command.path, command.line, command.text)
}

#[test]
fn every_command_has_a_test_mode() {
    let unmapped: Vec<String> =
        commands::all().iter().filter(|command| mode(command).is_none()).map(place).collect();
    assert!(unmapped.is_empty(), "add a row to the table for\n{}", unmapped.join("\n"));
}

#[test]
fn every_line_of_the_stock_binary_parses() {
    let cli = stock();
    let mut wrong = Vec::new();
    for command in commands::all() {
        let typed = words(&command.text.replace(COMMIT.0, COMMIT.1));
        let start = typed.iter().position(|word| !word.contains('=')).unwrap_or_default();
        if typed.get(start).is_some_and(|word| word == "gritmesh")
            && let Err(error) = cli.clone().try_get_matches_from(before_pipe(&typed[start..]))
        {
            wrong.push(format!("{}\n{error}", place(&command)));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn before_pipe(words: &[String]) -> &[String] {
    let is_operator = |word: &String| ["|", ">", ">>", "&", "&&"].contains(&word.as_str());
    &words[..words.iter().position(is_operator).unwrap_or(words.len())]
}

/// Returns the command line of the stock binary. It is built in the same way as in `node/daemon`.
fn stock() -> Command {
    let sim = SimArgs::augment_args(Command::new("sim"));
    let sim = Extra { command: sim, run: |_| std::process::ExitCode::SUCCESS };
    App::new(gritmesh::samples::register).with(sim).command("gritmesh")
}

/// Starts a cluster, and returns a shell for it, like that of a reader who has started `gritmesh dev`.
fn shell_with_cluster() -> (Shell, Process, Vec<(String, String)>) {
    let starter = Shell::new(&[gritmesh()], "");
    let dev = starter.start("gritmesh dev --nodes 3 --http-base 0 -o json", "dev");
    let announced: serde_json::Value = until("dev is ready", || serde_json::from_str(&dev.stdout()).ok());
    let nodes = announced["nodes"].as_array().expect("it lists its nodes").iter();
    let address = |node: &serde_json::Value| node["http_url"].as_str().unwrap().replace("http://", "");
    let addresses: Vec<String> = nodes.map(address).collect();
    let shell = Shell::new(&[gritmesh()], &addresses[0]);
    let usual = USUAL.iter().map(|usual| (*usual).to_owned()).zip(addresses);
    let replaced = usual.chain([(COMMIT.0.to_owned(), COMMIT.1.to_owned())]).collect();
    (shell, dev, replaced)
}

#[test]
fn every_command_does_what_it_is_told() {
    let (shell, _dev, replaced) = shell_with_cluster();
    for (name, text) in examples_of_files() {
        std::fs::write(shell.folder().join(name), text).unwrap();
    }
    for name in MODULES {
        std::fs::copy(tree::root().join("wasm/fixtures").join(name), shell.folder().join(name)).unwrap();
    }
    for command in commands::all() {
        let typed = substituted(&command.text, &replaced);
        match mode(&command) {
            Some(TestMode::AsDocumented) => succeeds(&shell, &typed, &command),
            Some(TestMode::Settings) => {
                let without_comment = typed.split(" #").next().unwrap_or(&typed).trim_end();
                let dumped = format!("{} --dump-config", without_comment.replace(" --dump-config", ""));
                succeeds(&shell, &dumped, &command);
            }
            Some(TestMode::Interrupted) => interrupted(&shell, &typed, &command),
            Some(TestMode::ParsedOnly(_)) | None => {}
        }
    }
}

/// The modules that the documented commands deploy.
const MODULES: [&str; 2] = ["counter.wasm", "counter2.wasm"];

/// Returns files that the documented commands need.
fn examples_of_files() -> Vec<(&'static str, String)> {
    let secret = "a secret of the documentation\n".to_owned();
    let node = commands::blocks("toml").into_iter().find(|(path, _)| path == "docs/operating.md");
    let node = node.map(|(_, text)| text).expect("docs/operating.md shows a file of settings");
    let notes = "notes of the documentation\n".to_owned();
    vec![("cluster.secret", secret), ("node.toml", node), ("notes.txt", notes)]
}

fn succeeds(shell: &Shell, typed: &str, command: &Documented) {
    let finished = shell.run(typed);
    assert_eq!(finished.code, Some(0), "{}\n{typed}\n{finished:?}", place(command));
}

fn interrupted(shell: &Shell, typed: &str, command: &Documented) {
    let without_comment = typed.split(" #").next().unwrap_or(typed);
    let mut words: Vec<&str> = without_comment.split_whitespace().collect();
    if let Some(at) = words.iter().position(|word| *word == "--http-base") {
        words.drain(at..at + 2);
    }
    let mut dev = shell.start(&format!("{} --http-base 0", words.join(" ")), "documented-dev");
    let announced = until(&place(command), || {
        let text = dev.stdout();
        text.contains("Press ctrl-C").then_some(text)
    });
    let url = announced.split_whitespace().find_map(|word| word.strip_prefix("http://"));
    assert!(Web::new(url.expect("it names its nodes")).is_ready());
    dev.signal("INT");
    assert_eq!(dev.ended().code(), Some(0), "{}", place(command));
}

/// Every settings file in a document is valid.
#[test]
fn every_file_of_settings_loads() {
    let shell = Shell::new(&[gritmesh()], "");
    let blocks = commands::blocks("toml");
    let of_nodes = blocks.iter().filter(|(path, _)| Path::new(path).ends_with("operating.md"));
    let mut count = 0;
    for (path, text) in of_nodes {
        std::fs::write(shell.folder().join("node.toml"), text).unwrap();
        let finished = shell.run("gritmesh up --config node.toml --dump-config");
        assert_eq!(finished.code, Some(0), "{path}: {finished:?}\n{text}");
        count += 1;
    }
    assert!(count > 0, "docs/operating.md shows a file of settings");
}
