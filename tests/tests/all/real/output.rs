//! Tests of what a node prints: lines for people, or JSON for programs.

use serde_json::{Value, json};

use crate::process::{Node, Ports, finish};

#[test]
fn a_node_says_where_it_is_and_stops_when_asked() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = Node::new(folder.path(), "alpha", &mut Ports::new(), &[]);
    node.start();
    let address = node.web.address().to_owned();
    assert!(node.process().says("node ").ends_with("alpha"));
    assert!(node.process().says("http ").ends_with(&address));
    node.process().says("ready ");
    let call = ["call", "counter/a", "add", "5", "--node", &address];
    assert_eq!(finish(folder.path(), call).succeeded(), "5\n");
    node.process().signal("TERM");
    assert_eq!(node.process().ended().code(), Some(0));
}

#[cfg(target_os = "linux")]
#[test]
fn a_node_runs_although_its_log_cannot_be_written() {
    for format in ["pretty", "json"] {
        let folder = tempfile::tempdir().unwrap();
        let mut node = Node::new(folder.path(), "alpha", &mut Ports::new(), &["--log-format", format]);
        node.started_by(&["sh", "-c", "exec \"$0\" \"$@\" 2>/dev/full"]);
        node.start();
        node.process().says("ready");
        let address = node.web.address().to_owned();
        let call = ["call", "counter/a", "add", "5", "--node", &address];
        assert_eq!(finish(folder.path(), call).succeeded(), "5\n", "{format}");
        node.process().signal("TERM");
        assert_eq!(node.process().ended().code(), Some(0), "{format}");
    }
}

/// Waits until standard output has a JSON object with the key `member`.
fn announced(node: &mut Node, member: &str) -> Value {
    serde_json::from_str(&node.process().says(&format!("\"{member}\":"))).unwrap()
}

/// Returns the log lines of a node. Each must be a JSON object with the common fields.
fn log_lines(node: &mut Node) -> Vec<Value> {
    let log = node.process().stderr();
    // The node may still write its last line.
    let whole = &log[..log.rfind('\n').map_or(0, |end| end + 1)];
    let read = |line: &str| serde_json::from_str::<Value>(line).unwrap_or_else(|_| panic!("{line}"));
    let lines: Vec<Value> = whole.lines().map(read).collect();
    for line in &lines {
        for field in ["timestamp", "level", "message", "target"] {
            assert!(line[field].is_string(), "{field} of {line}");
        }
    }
    lines
}

#[test]
fn a_node_speaks_json_to_programs() {
    let folder = tempfile::tempdir().unwrap();
    let flags = ["-o", "json", "--log-format", "json"];
    let mut node = Node::new(folder.path(), "beta", &mut Ports::new(), &flags);
    node.start();
    let started = announced(&mut node, "peer_address");
    assert_eq!((&started["name"], &started["ready"]), (&json!("beta"), &json!(false)));
    assert!(announced(&mut node, "nodes")["cluster_id"].as_str().is_some_and(|id| id.len() == 32));
    node.process().signal("INT");
    assert_eq!(node.process().ended().code(), Some(0));
    let lines = log_lines(&mut node);
    let message = |text: &str| lines.iter().any(|line| line["message"].as_str().unwrap().starts_with(text));
    assert!(message("member of a cluster") && message("stopping"), "{lines:?}");
}

#[test]
fn events_are_one_json_line_each_with_fields_of_their_own() {
    let folder = tempfile::tempdir().unwrap();
    let mut ports = Ports::new();
    let mut start = |name: &str, secret: &str, seeds: &[&str]| {
        let flags = [&["--log-format", "json", "--secret", secret][..], seeds].concat();
        let mut node = Node::new(folder.path(), name, &mut ports, &flags);
        node.start();
        node
    };
    let mut first = start("one", "the right secret of all", &[]);
    let seed = first.peers.clone();
    let stranger = start("stranger", "the wrong secret of all", &["--seeds", &seed]);
    let refused: Value = serde_json::from_str(&first.process().logs("secrets differ")).unwrap();
    assert_eq!((&refused["code"], &refused["by_us"]), (&json!("wrong_secret"), &json!(true)));
    assert!(refused["peer"].is_string());
    drop(stranger);
    let mut second = start("two", "the right secret of all", &["--seeds", &seed]);
    first.process().logs("a member is up");
    second.process().signal("TERM");
    assert_eq!(second.process().ended().code(), Some(0));
    first.process().logs("a member has left");
    let lines = log_lines(&mut first);
    let of_two: Vec<_> =
        lines.iter().filter(|line| line["name"] == "two").map(|line| &line["state"]).collect();
    assert_eq!(of_two, ["alive", "left"], "{lines:?}");
    let refused = lines.iter().filter(|line| line["code"] == "wrong_secret").count();
    let connections = lines.iter().filter(|line| line["message"] == "a connection was refused").count();
    assert_eq!(refused, connections, "each refusal is one line: {lines:?}");
    log_lines(&mut second);
}

#[test]
fn an_orchestrators_variables_are_no_settings() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = Node::new(folder.path(), "node", &mut Ports::new(), &[]);
    node.environment.extend([
        ("GRITMESH_PORT", "tcp://10.0.0.1:8080"),
        ("GRITMESH_SERVICE_HOST", "10.0.0.1"),
        ("GRITMESH_PEERS_PORT_7946_TCP_ADDR", "10.0.0.1"),
    ]);
    node.start();
    node.until_ready();
    let noted = node.process().logs("not settings");
    let names = "GRITMESH_PEERS_PORT_7946_TCP_ADDR, GRITMESH_PORT, GRITMESH_SERVICE_HOST";
    assert!(noted.contains(names), "{noted}");
}
