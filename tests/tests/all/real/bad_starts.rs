//! Tests of nodes that cannot start. They exit with code 2 and print one line that says how to fix the
//! problem.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::process::{Cluster, Finished, Node, Ports, finish, finish_command, gritmesh};

/// Runs a node that cannot start, and returns its message.
#[track_caller]
fn refusal<'a>(folder: &Path, flags: impl IntoIterator<Item = &'a str>) -> String {
    let finished = finish(folder, ["up"].into_iter().chain(flags));
    let Finished { code, stdout, stderr } = &finished;
    assert_eq!((*code, stdout.as_str()), (Some(2), ""), "{finished:?}");
    let line = stderr.strip_suffix('\n').expect("a line ends");
    assert!(!line.contains('\n'), "one line is enough: {stderr}");
    line.strip_prefix("error: ").unwrap_or_else(|| panic!("{stderr}")).to_owned()
}

/// The names of all log levels, as errors list them.
const LEVELS: &str = "off, error, warn, info, debug, trace";

/// Flags with which a node would start.
const ANYWHERE: [&str; 6] = ["--data", "fresh", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"];

#[track_caller]
fn assert_says(line: &str, texts: &[&str]) {
    for text in texts {
        assert!(line.contains(text), "{text:?} is missing in {line:?}");
    }
}

#[test]
fn a_taken_port_is_named_with_the_flag_that_changes_it() {
    let folder = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let line = refusal(folder.path(), ["--data", "a", "--listen", &address, "--http", "127.0.0.1:0"]);
    assert_says(&line, &[&address, "--listen"]);
    let line = refusal(folder.path(), ["--data", "a", "--listen", "127.0.0.1:0", "--http", &address]);
    assert_says(&line, &[&address, "--http"]);
    assert!(!folder.path().join("a").exists(), "a refused start creates no data directory");
}

#[test]
fn a_data_directory_in_use_is_refused() {
    let cluster = Cluster::start(1);
    let line =
        refusal(cluster.folder.path(), ["--data", "node-1", "--listen", "127.0.0.1:0", "--http", "off"]);
    assert_says(&line, &["node-1", "in use", "--data"]);
    assert!(cluster.nodes[0].web.is_ready());
}

/// Nobody can create a data directory below a file. This is true even for root, who may write to any
/// directory.
#[test]
fn a_data_directory_that_cannot_be_used_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("file"), "").unwrap();
    for data in ["file", "file/below"] {
        let line = refusal(folder.path(), ["--data", data, "--listen", "127.0.0.1:0", "--http", "off"]);
        assert_says(&line, &[data, "--data"]);
    }
}

#[test]
fn damaged_records_are_refused_and_left_alone() {
    let mut cluster = Cluster::start(1);
    cluster.nodes[0].kill();
    let data = cluster.nodes[0].data.clone();
    // The file with the node's key, and the file from which the database finds its other files.
    for (file, damaged, says) in [
        ("identity.key", &b"short"[..], "identity.key"),
        ("database/CURRENT", &b"MANIFEST-999999\n"[..], "node-1"),
    ] {
        let sound = fs::read(data.join(file)).unwrap();
        fs::write(data.join(file), damaged).unwrap();
        let line =
            refusal(cluster.folder.path(), ["--data", "node-1", "--listen", "127.0.0.1:0", "--http", "off"]);
        assert_says(&line, &[says]);
        assert_eq!(fs::read(data.join(file)).unwrap(), damaged, "evidence is not overwritten");
        fs::write(data.join(file), sound).unwrap();
    }
    cluster.nodes[0].start();
    cluster.until_whole();
}

#[test]
fn a_node_that_others_could_reach_needs_a_secret() {
    let folder = tempfile::tempdir().unwrap();
    let line = refusal(folder.path(), ["--data", "a", "--listen", "0.0.0.0:0", "--http", "off"]);
    assert_says(&line, &["--secret", "127.0.0.1"]);
    let missing = ["--data", "a", "--listen", "0.0.0.0:0", "--http", "off", "--secret", "@missing"];
    assert_says(&refusal(folder.path(), missing), &["--secret"]);
}

#[test]
fn a_setting_that_does_not_exist_or_does_not_fit_is_named_with_its_place() {
    let folder = tempfile::tempdir().unwrap();
    let with_file = |text: &str| {
        fs::write(folder.path().join("node.toml"), text).unwrap();
        refusal(folder.path(), ["--config", "node.toml"])
    };
    assert_says(&with_file("colour = 1"), &["node.toml", "`colour`"]);
    assert_says(&with_file("[timeouts]\ncal = \"1s\""), &["node.toml", "cal"]);
    assert_says(&with_file("weight = \"heavy\""), &["node.toml", "weight"]);
    assert_says(&with_file("[timeouts]\ncall = 5"), &["node.toml", "call"]);
    assert_says(&with_file("= nonsense"), &["node.toml", "line 1"]);
    assert_says(&refusal(folder.path(), ["--config", "missing.toml"]), &["missing.toml"]);
    for (flag, value, says) in [
        ("--listen", "nonsense", "HOST:PORT"),
        ("--listen", "127.0.0.1:99999", "HOST:PORT"),
        ("--http", "nonsense", "`--http`"),
        ("--advertise", "no host", "`--advertise`"),
        ("--advertise", "host:7946", "`--advertise`"),
        ("--seeds", "nonsense", "HOST:PORT"),
        ("--seeds", "127.0.0.1:7946,127.0.0.1:99999", "`127.0.0.1:99999` is not a seed"),
        ("--engines", "1000", "0 to 64 are allowed"),
        ("--weight", "heavy", "flag --weight"),
        ("--log", "a=b=c", "log level"),
        ("--log", "warning", LEVELS),
        ("--secret", "hunter2", "16 characters"),
        ("--secret", "@/dev/zero", "not a regular file"),
        ("--token", "two words", "`--token`"),
    ] {
        let others = ANYWHERE.chunks(2).filter(|pair| pair[0] != flag).flatten().copied();
        assert_says(&refusal(folder.path(), others.chain([flag, value])), &[says]);
    }
    for (variable, value, says) in [
        ("GRITMESH_COLOUR", "1", "GRITMESH_COLOUR"),
        ("GRITMESH_LIMITS__MEMROY", "1GiB", "GRITMESH_LIMITS__MEMROY: `limits.memroy`: no such setting"),
        ("GRITMESH_LOG", "INFOO", LEVELS),
    ] {
        let mut command = Command::new(gritmesh());
        command.arg("up").args(ANYWHERE).current_dir(folder.path()).env(variable, value);
        let Finished { code, stderr, .. } = finish_command(folder.path(), &mut command);
        assert_eq!((code, stderr.lines().count()), (Some(2), 1), "{stderr}");
        assert_says(&stderr, &[variable, says]);
    }
}

#[test]
fn a_start_that_fails_is_a_json_line_if_the_log_has_json_lines() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("node.toml"), "log_format = 'json'\nweight = 'heavy'\n").unwrap();
    for (flags, variable, says) in [
        (&["--log-format", "json", "--weight", "heavy"][..], None, "`weight`"),
        (&["--log-format", "json", "--advertise", "host name"], None, "`--advertise`"),
        (&["--log-format", "json", "--no-such-flag"], None, "--no-such-flag"),
        (&["--no-such-flag"], Some("json"), "--no-such-flag"),
        (&["--weight", "heavy"], Some("json"), "`weight`"),
        (&["--config", "node.toml"], None, "`weight`"),
    ] {
        let mut command = Command::new(gritmesh());
        command.arg("up").args(ANYWHERE).args(flags).current_dir(folder.path());
        command.envs(variable.map(|format| ("GRITMESH_LOG_FORMAT", format)));
        let Finished { code, stderr, .. } = finish_command(folder.path(), &mut command);
        assert_eq!((code, stderr.lines().count()), (Some(2), 1), "{stderr}");
        let line: Value = serde_json::from_str(&stderr).unwrap_or_else(|_| panic!("{stderr}"));
        assert_eq!(line["level"], "ERROR");
        assert!(line["message"].as_str().is_some_and(|text| text.contains(says)), "{stderr}");
    }
}

/// The host name of a new machine may appear late in DNS, so a node waits for it. SIGTERM ends the wait.
#[test]
fn a_name_to_advertise_that_is_not_known_yet_is_tried_again() {
    let folder = tempfile::tempdir().unwrap();
    let flags = ["--advertise", "no.such.host.invalid"];
    let mut node = Node::new(folder.path(), "early", &mut Ports::new(), &flags);
    node.start();
    let line = node.process().logs("no.such.host.invalid");
    assert!(line.contains("WARN") && line.contains("advertise"), "{line}");
    assert!(node.process().is_running());
    node.process().signal("TERM");
    assert_eq!(node.process().ended().code(), Some(0));
}

/// Under a new id, the node would delete its replicas. A refused start changes nothing, so the old key brings
/// them back.
#[test]
fn a_lost_key_is_named_with_the_remedy() {
    let mut cluster = Cluster::start(1);
    assert_eq!(cluster.add_one(0, "counter/alice"), 1);
    let id = cluster.nodes[0].status()["node_id"].as_str().unwrap()[..8].to_owned();
    cluster.nodes[0].kill();
    let (key, kept) = (cluster.nodes[0].data.join("identity.key"), cluster.folder.path().join("kept"));
    let assert_refused = || {
        let line =
            refusal(cluster.folder.path(), ["--data", "node-1", "--listen", "127.0.0.1:0", "--http", "off"]);
        assert_says(&line, &["node-1", &id, "`identity.key`", "backup", "empty directory", "node replace"]);
    };
    fs::rename(&key, &kept).unwrap();
    assert_refused();
    assert!(!key.exists(), "a refused start creates no key");
    let of_another_node = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/0.1/identity.key");
    fs::copy(of_another_node, &key).unwrap();
    assert_refused();
    fs::rename(kept, key).unwrap();
    cluster.nodes[0].start();
    cluster.until_whole();
    assert_eq!(cluster.nodes[0].member_texts("incarnation")["node-1"], "2", "refused starts do not count");
    assert_eq!(cluster.add_one(0, "counter/alice"), 2);
}

/// Under its old id, the node would count as a copy of replicas that it no longer has.
#[test]
fn a_key_without_its_database_is_refused() {
    let mut cluster = Cluster::start(1);
    cluster.nodes[0].kill();
    let data = cluster.nodes[0].data.clone();
    fs::remove_dir_all(data.join("database")).unwrap();
    // The first start finds no database, and the second finds the empty one that the first has created.
    for _ in 0..2 {
        let line =
            refusal(cluster.folder.path(), ["--data", "node-1", "--listen", "127.0.0.1:0", "--http", "off"]);
        assert_says(&line, &["node-1", "delete `identity.key`", "new node"]);
    }
    fs::remove_file(data.join("identity.key")).unwrap();
    cluster.nodes[0].start();
    cluster.until_whole();
}

/// If the command line is wrong, the output also shows the usage. The first line names the error.
#[test]
fn wrong_arguments_are_named() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(finish(folder.path(), []).code, Some(2));
    for (arguments, wrong) in [
        (&["upp"][..], "'upp'"),
        (&["up", "--dat", "x"], "'--dat'"),
        (&["up", "--listen"], "'--listen"),
        (&["up", "extra"], "'extra'"),
        (&["dev", "--nodes", "0"], "'--nodes"),
        (&["dev", "--nodes", "x"], "'--nodes"),
        (&["dev", "--log", "warning"], LEVELS),
        (&["call", "nonsense", "add"], "type/id"),
        (&["call", "counter/x"], "METHOD"),
        (&["call", "counter/x", "add", "--timeout", "soon"], "'--timeout"),
        (&["node", "drain"], "TARGET"),
        (&["completions", "tcsh"], "tcsh"),
        (&["sim", "run", "--seed", "1", "--nodes", "0"], "'--nodes"),
    ] {
        let finished = finish(folder.path(), arguments.iter().copied());
        assert_eq!((finished.code, finished.stdout.as_str()), (Some(2), ""), "{arguments:?} {finished:?}");
        assert!(finished.stderr.starts_with("error: "), "{arguments:?} {finished:?}");
        assert_says(&finished.stderr, &[wrong]);
    }
}

/// Nothing that a killed node leaves behind prevents its restart.
#[test]
fn a_killed_node_starts_again_at_once() {
    let mut cluster = Cluster::new(1, &[]);
    for _ in 0..5 {
        cluster.nodes[0].start();
        cluster.until_whole();
        cluster.nodes[0].kill();
    }
    // The node is killed while it starts.
    for _ in 0..5 {
        cluster.nodes[0].start();
        cluster.nodes[0].kill();
    }
    cluster.nodes[0].start();
    cluster.until_whole();
}

#[test]
fn help_and_version_are_no_errors() {
    let folder = tempfile::tempdir().unwrap();
    assert!(finish(folder.path(), ["--help"]).succeeded().contains("gritmesh call counter/alice add 5"));
    assert!(finish(folder.path(), ["--version"]).succeeded().starts_with("gritmesh "));
}
