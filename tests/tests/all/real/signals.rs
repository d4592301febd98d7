//! Tests of signals: a hangup reloads some settings, and a second request to stop ends a node at once.

use std::fs;
use std::io::Write;
use std::net::TcpStream;

use crate::process::{Node, Ports, finish, until_equal};

/// Whether a token authorizes an administrative request.
fn opens(node: &Node, token: &str) -> bool {
    let address = node.web.address();
    let request = format!(
        "POST /v1/actors/counter/a/resume HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\
         Content-Length: 0\r\nAuthorization: Bearer {token}\r\n\r\n"
    );
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    !std::io::read_to_string(stream).unwrap().starts_with("HTTP/1.1 401")
}

#[test]
fn a_hangup_reads_the_level_the_token_and_the_secrets_again() {
    let folder = tempfile::tempdir().unwrap();
    let (file, token) = (folder.path().join("node.toml"), folder.path().join("token"));
    let write = |log: &str, more: &str| {
        fs::write(&file, format!("log = '{log}'\ntoken = '@{}'\n{more}", token.display())).unwrap();
    };
    fs::write(&token, "first").unwrap();
    write("info", "secret = 'the first of two secrets'\n");
    let flags = ["--config", file.to_str().unwrap()];
    let mut node = Node::new(folder.path(), "node", &mut Ports::new(), &flags);
    node.start();
    node.until_ready();
    assert!(opens(&node, "first") && !opens(&node, "second"));

    fs::write(&token, "second").unwrap();
    write("warning", "");
    node.process().signal("HUP");
    assert!(node.process().logs("cannot be reloaded").contains("ERROR"));
    assert!(opens(&node, "first") && !opens(&node, "second"), "a bad file changes nothing");

    write("info,gritmesh=debug", "weight = 7\nsecret = 'the second of two secrets'\n");
    node.process().signal("HUP");
    node.process().logs("log=\"info,gritmesh=debug\"");
    assert!(node.process().logs("apply only after a restart").contains("keys=\"weight\""));
    assert!(opens(&node, "second") && !opens(&node, "first"));

    fs::remove_file(&token).unwrap();
    node.process().signal("HUP");
    node.process().logs("`--token`");
    assert!(opens(&node, "second"), "a file that is gone changes nothing");
    node.process().signal("TERM");
    assert_eq!(node.process().ended().code(), Some(0));
}

#[test]
fn a_second_signal_ends_it_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = Node::new(folder.path(), "node", &mut Ports::new(), &[]);
    node.lame_duck = None;
    node.start();
    node.until_ready();
    let address = node.web.address().to_owned();
    // An unfinished request delays the shutdown that the first signal begins.
    let mut client = TcpStream::connect(&address).unwrap();
    let head = "POST /v1/call/echo/x/echo HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
                Content-Length: 9\r\n\r\n";
    client.write_all(head.as_bytes()).unwrap();
    // The node accepts connections in order, so it has accepted the first one when this call succeeds.
    finish(folder.path(), ["call", "echo/x", "echo", "1", "--node", &address]).succeeded();
    node.process().signal("TERM");
    node.process().logs("a second signal stops at once");
    node.process().signal("TERM");
    assert_eq!(node.process().ended().code(), Some(130));
}

#[test]
fn a_cluster_changes_its_secret_node_by_node() {
    let folder = tempfile::tempdir().unwrap();
    let (old, new) = ("the old secret of all", "the new secret of all");
    let write = |name: &str, secrets: &[&str]| {
        fs::write(folder.path().join(name), secrets.join("\n")).unwrap();
    };
    write("secret-1", &[old]);
    write("secret-2", &[new]);
    let mut ports = Ports::new();
    let mut start = |name: &str, secret: &str, seeds: &[&str]| {
        let secret = format!("@{}", folder.path().join(secret).display());
        let mut node =
            Node::new(folder.path(), name, &mut ports, &[&["--secret", &secret][..], seeds].concat());
        node.start();
        node
    };
    let mut first = start("node-1", "secret-1", &[]);
    let mut second = start("node-2", "secret-2", &["--seeds", &first.peers]);
    first.process().logs("secrets differ");
    second.process().logs("secrets differ");

    write("secret-1", &[old, new]);
    first.process().signal("HUP");
    first.process().logs("reloaded the log level, the token and the secrets");
    second.until_ready();
    until_equal(&2, || second.states().len());

    write("secret-1", &["too short"]);
    first.process().signal("HUP");
    assert!(first.process().logs("cannot be reloaded").contains("16 characters"));
    assert!(first.process().is_running());
}
