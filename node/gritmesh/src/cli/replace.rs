//! `node replace`: waits until other nodes have all data of a lost node, and then removes that node from the cluster.
//! `cluster redundancy` checks once whether all copies exist.
//!
//! The nodes restore the copies by themselves. The command only tells the operator when the cluster can survive the
//! loss of another disk. So the operator can interrupt and repeat the command at any time.

use std::time::{Duration, Instant};

use gritmesh_core::{ClusterStatus, RedundancyStatus};
use serde_json::json;

use super::arguments::{ConnectionArguments, ReplaceArguments};
use super::drain::note_unreached;
use super::node_target::NodeTarget;
use super::output::{CommandError, Output};
use super::printable::one_row;
use super::quantities::size;
use super::requests::read;
use crate::http_client::{ApiError, HttpClient};

const PATH: &str = "/v1/cluster/redundancy";
const COMPLETE: &str = "all shards and large objects have their copies";
const UNCHECKED: &str = "pieces of large objects that only absent nodes have were not checked: before you discard a \
                         readable disk of such a node, `grit fsck` must succeed for each tenant";

/// Interval between two progress requests. For each request, the contacted node asks all other nodes.
const PROGRESS_PERIOD: Duration = Duration::from_millis(500);

/// Interval between two progress lines.
const LOG_PERIOD: Duration = Duration::from_secs(5);

pub(super) fn run(arguments: &ReplaceArguments, output: &Output) -> Result<(), CommandError> {
    let (client, target) = (arguments.connection.client()?, arguments.target.as_str());
    let (_, ClusterStatus { members, .. }) = read(&client, "/v1/cluster")?;
    let (_, RedundancyStatus { absent, .. }) = read(&client, PATH)?;
    let names = members.iter().map(|member| &member.name).chain(absent.iter().map(|member| &member.name));
    let meant = NodeTarget::new(target, names);
    // The target should be a lost node, but it may also name a member that is listed as up. The cluster may not have
    // noticed the loss yet, or the node that replaces the lost one may have the same name.
    let is_known = members.iter().any(|member| meant.means(&member.name, &member.node_id))
        || absent.iter().any(|member| meant.means(&member.name, &member.node_id));
    if !is_known {
        let detail = format!(
            "no node has the name `{target}` or an id that begins with it; if the node was removed already, \
             `cluster redundancy` shows whether all copies exist"
        );
        return Err(ApiError::new("unknown_node", detail).into());
    }
    let status = until_complete(&client, arguments.timeout, output)?;
    note_unchecked(&status, output);
    let mut lost = status.absent;
    lost.retain(|member| meant.means(&member.name, &member.node_id));
    for member in &lost {
        note_unreached(&client.post("/v1/node/forget", &json!({ "node": member.node_id }))?, output);
    }
    let text = match lost.first() {
        Some(member) => format!("{} is replaced: {COMPLETE}", one_row(&member.name)),
        None => format!("{} is up, so no node was removed; {COMPLETE}", one_row(target)),
    };
    output.answer(&json!({ "complete": true, "forgotten": lost }), &text);
    Ok(())
}

/// Shows whether all copies exist, and fails if they do not.
pub(super) fn redundancy(connection: &ConnectionArguments, output: &Output) -> Result<(), CommandError> {
    let (value, status) = read::<RedundancyStatus>(&connection.client()?, PATH)?;
    if !status.complete {
        return Err(missing_copies(&status).into());
    }
    note_unchecked(&status, output);
    output.answer(&value, COMPLETE);
    Ok(())
}

/// Each node confirms only the pieces on its own disk, so nobody reports a piece that only absent nodes have.
fn note_unchecked(status: &RedundancyStatus, output: &Output) {
    if !status.absent.is_empty() {
        output.note(UNCHECKED);
    }
}

fn until_complete(
    client: &HttpClient,
    timeout: Option<Duration>,
    output: &Output,
) -> Result<RedundancyStatus, ApiError> {
    let (begun, mut last_line) = (Instant::now(), None::<Instant>);
    loop {
        let (_, status) = read::<RedundancyStatus>(client, PATH)?;
        if status.complete {
            return Ok(status);
        }
        if timeout.is_some_and(|timeout| begun.elapsed() >= timeout) {
            return Err(missing_copies(&status));
        }
        if last_line.is_none_or(|last_line| last_line.elapsed() >= LOG_PERIOD) {
            output.note(&progress(&status));
            last_line = Some(Instant::now());
        }
        std::thread::sleep(PROGRESS_PERIOD);
    }
}

fn missing_copies(status: &RedundancyStatus) -> ApiError {
    let mut error = ApiError::retryable("missing_copies", progress(status));
    error.0["redundancy"] = json!(status);
    error
}

/// The nodes find missing copies while they work, so the size is not that of the whole repair.
fn progress(status: &RedundancyStatus) -> String {
    let waits_for = one_row(&status.waits_for.join("; "));
    match status.left_bytes {
        0 => format!("waiting for {waits_for}"),
        bytes => format!("waiting for {waits_for}; about {} known to be missing so far", size(bytes)),
    }
}
