//! An operator watches how a shard is copied to a new node.

use gritmesh_runtime::Seed;
use serde_json::json;

use crate::process::{Cluster, Node, finish, until};

/// Each actor gets one delayed message with this many random letters. Together they have 6 MiB, so at the lowest rate
/// the copy takes six seconds.
const ACTORS: usize = 192;
const MESSAGE_BYTES: usize = 32 << 10;

#[test]
fn the_progress_of_a_copy_is_shown_until_the_replica_is_complete() {
    let mut cluster = Cluster::new(3, &[]);
    for node in &mut cluster.nodes {
        node.environment.extend([("GRITMESH_SHARDS", "1"), ("GRITMESH_LIMITS__COPY", "1MiB")]);
    }
    start(&mut cluster.nodes[..2]);
    fill(&cluster.nodes[0]);
    // Sizes count only rows in files. A database writes its newest rows to files when it starts.
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    start(&mut cluster.nodes[..2]);
    cluster.nodes[2].start();

    let first = until("a part is copied", || percent(&cluster).filter(|percent| *percent > 0));
    until("more is copied", || percent(&cluster).filter(|percent| *percent > first));
    let check = ["cluster", "redundancy", "--node", cluster.nodes[0].web.address()];
    until("all copies exist", || (finish(cluster.folder.path(), check).code == Some(0)).then_some(()));
    until("no copy is shown", || percent(&cluster).is_none().then_some(()));
}

fn start(nodes: &mut [Node]) {
    nodes.iter_mut().for_each(Node::start);
    nodes.iter_mut().for_each(Node::until_ready);
}

fn fill(node: &Node) {
    let (mut rng, mut bytes) = (Seed::from_number(1).rng(), vec![0; MESSAGE_BYTES]);
    for number in 0..ACTORS {
        rng.fill(&mut bytes);
        let payee: String = bytes.iter().map(|byte| char::from(b'a' + byte % 26)).collect();
        let path = format!("/v1/send/account/a{number}/transfer?delay=1h");
        let body = json!([payee, 1]).to_string();
        until("the message is kept", || {
            node.web.post(&path, body.as_str()).filter(|sent| sent.status == 202)
        });
    }
}

/// The percentage in a cell such as `node-3 42 %, 1.5 MiB left`. Only the shard's leader shows it.
fn percent(cluster: &Cluster) -> Option<u8> {
    cluster.nodes[..2].iter().find_map(|node| {
        let table = finish(cluster.folder.path(), ["shard", "ls", "--node", node.web.address()]).succeeded();
        let (before, _) = table.split_once(" %, ")?;
        let (_, percent) = before.rsplit_once("node-3 ").expect("only the new node lacks the shard");
        Some(percent.parse().unwrap())
    })
}
