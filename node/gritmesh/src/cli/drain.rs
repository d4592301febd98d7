//! `node drain`, `node undrain`, `node forget`: commands for one node.
//!
//! Any node accepts these commands. It forwards `drain` and `undrain` over the peer transport to the node
//! that the command names, and `forget` to all other nodes. The command line does not use the HTTP address of
//! the named node, because another node may answer there.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use gritmesh_core::{ClusterStatus, NodeReport, NodeStatus};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};

use super::arguments::{DrainArguments, TargetArguments};
use super::cluster::is_up;
use super::node_target::{ID_DIGITS_MIN, NodeTarget};
use super::output::{CommandError, Output};
use super::printable::one_row;
use super::requests::read;
use crate::http_client::{ApiError, HttpClient};

/// Interval between two progress requests.
const PROGRESS_PERIOD: Duration = Duration::from_millis(200);

/// Interval between two progress lines when there is no terminal.
const LOG_PERIOD: Duration = Duration::from_secs(5);

/// How many progress reports in a row may say that no other node can take the shards. After one more such report, the
/// command fails.
const ALONE_MAX: u32 = 15;

/// How long progress requests may fail before the command gives up. A connection between nodes returns much sooner.
const SILENCE_MAX: Duration = Duration::from_secs(10);

pub(super) fn drain(arguments: &DrainArguments, output: &Output) -> Result<(), CommandError> {
    let client = arguments.connection.client()?;
    let (_, status) = read::<ClusterStatus>(&client, "/v1/cluster")?;
    let member = find(&status.members, &arguments.target, is_up)?;
    let command = json!({ "node": member.node_id, "force": arguments.force });
    let answer = client.post("/v1/node/drain", &command)?;
    if arguments.wait {
        DrainWait { client: &client, member, output, forced: arguments.force }
            .until_drained(arguments.timeout)?;
    }
    let name = one_row(&member.name);
    match (output.is_json(), arguments.wait) {
        (true, _) => output.json(&answer),
        (false, true) => output.line(&format!("{name} has no shards left and can be stopped")),
        (false, false) => output.line(&format!(
            "{name} is handing over {} that it leads, and its replicas",
            count(member.shards, "shard")
        )),
    }
    Ok(())
}

pub(super) fn undrain(arguments: &TargetArguments, output: &Output) -> Result<(), CommandError> {
    let (name, answer) = post_command(arguments, "undrain", is_up)?;
    output.answer(&answer, &format!("{name} accepts shards again"));
    Ok(())
}

pub(super) fn forget(arguments: &TargetArguments, output: &Output) -> Result<(), CommandError> {
    let (name, answer) = post_command(arguments, "forget", |member| !is_up(member))?;
    output.answer(&answer, &format!("{name} is removed from the cluster"));
    note_unreached(&answer, output);
    Ok(())
}

/// Prints a note with the nodes that have not confirmed a `forget` request.
pub(super) fn note_unreached(answer: &Value, output: &Output) {
    let unreached = answer["unreached"].as_array().map(Vec::as_slice).unwrap_or_default();
    let unreached: Vec<&str> = unreached.iter().filter_map(Value::as_str).collect();
    if !unreached.is_empty() {
        output.note(&format!("these nodes did not answer and may still list it: {}", unreached.join(", ")));
    }
}

/// Sends a command for one node. Returns the node's name and the answer.
fn post_command(
    arguments: &TargetArguments,
    verb: &str,
    fits: fn(&NodeStatus) -> bool,
) -> Result<(String, Value), CommandError> {
    let client = arguments.connection.client()?;
    let (_, status) = read::<ClusterStatus>(&client, "/v1/cluster")?;
    let member = find(&status.members, &arguments.target, fits)?;
    let answer = client.post(&format!("/v1/node/{verb}"), &json!({ "node": member.node_id }))?;
    Ok((one_row(&member.name), answer))
}

/// Finds a node by its name or the beginning of its id. Among nodes of the same name, prefers those to which the
/// command applies (`fits`). If it applies to none of them, the command is sent anyway, so that the contacted node can
/// explain why it refuses.
fn find<'a>(
    members: &'a [NodeStatus],
    target: &str,
    fits: fn(&NodeStatus) -> bool,
) -> Result<&'a NodeStatus, CommandError> {
    let meant = NodeTarget::new(target, members.iter().map(|member| &member.name));
    let mut found: Vec<&NodeStatus> =
        members.iter().filter(|member| meant.means(&member.name, &member.node_id)).collect();
    if found.iter().any(|member| member.name == target && fits(member)) {
        found.retain(|member| fits(member));
    }
    match found.as_slice() {
        [member] => Ok(member),
        [] => {
            let names: BTreeSet<&str> = members.iter().map(|member| member.name.as_str()).collect();
            let names = names.into_iter().collect::<Vec<_>>().join(", ");
            let detail = format!(
                "no node has the name `{target}` or an id that begins with it (give at least {ID_DIGITS_MIN} digits); \
                 the nodes are {names}"
            );
            Err(ApiError::new("unknown_node", detail).into())
        }
        several => {
            let ids: Vec<&str> =
                several.iter().map(|member| &member.node_id[..8.min(member.node_id.len())]).collect();
            Err(CommandError::Usage(format!(
                "`{target}` matches several nodes: {}; give a longer part of the id",
                ids.join(", ")
            )))
        }
    }
}

/// A client that waits for the end of a drain.
struct DrainWait<'a> {
    client: &'a HttpClient,
    member: &'a NodeStatus,
    output: &'a Output,
    /// Whether the user gave `--force`. Then the drain starts even if no other node can take the shards.
    forced: bool,
}

impl DrainWait<'_> {
    /// Waits until the node itself reports that it holds no shards.
    fn until_drained(&self, timeout: Option<Duration>) -> Result<(), ApiError> {
        let path = format!("/v1/node?node={}", self.member.node_id);
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        let mut progress = Progress::new(self.output);
        let mut alone = 0;
        loop {
            let report = self.next_report(&path, deadline)?;
            progress.show(&report);
            // The only node that could take over may be slow and seem unreachable for a moment. So the count
            // restarts whenever a report shows a node that can take over.
            alone = if report.takeover_candidates == 0 { alone + 1 } else { 0 };
            let is_over = is_past(deadline);
            // With `--force` and a timeout, the command keeps waiting until the timeout, because another node may still
            // join.
            let is_forced = self.forced && timeout.is_some();
            match result_of(&report, alone > ALONE_MAX, is_forced, is_over) {
                Some(result) => return result,
                None => std::thread::sleep(PROGRESS_PERIOD),
            }
        }
    }

    /// Reads the node's report. Repeats a request that has no answer, because the drain continues meanwhile.
    fn next_report(&self, path: &str, deadline: Option<Instant>) -> Result<NodeReport, ApiError> {
        let begun = Instant::now();
        loop {
            let why = match read::<NodeReport>(self.client, path) {
                Ok((_, report)) => return Ok(report),
                Err(why) if why.is_retryable() || matches!(why.code(), "unreachable" | "unknown_outcome") => {
                    why
                }
                Err(why) => return Err(why),
            };
            if is_past(deadline) || begun.elapsed() >= SILENCE_MAX {
                let (name, why) = (&self.member.name, why.detail());
                let detail = format!("the drain of {name} has begun, but its progress is unknown: {why}");
                return Err(ApiError::retryable("not_drained", detail));
            }
            std::thread::sleep(PROGRESS_PERIOD);
        }
    }
}

fn is_past(deadline: Option<Instant>) -> bool {
    deadline.is_some_and(|deadline| Instant::now() >= deadline)
}

/// The result of the wait, or `None` if the drain continues.
fn result_of(
    report: &NodeReport,
    is_alone: bool,
    is_forced: bool,
    is_over: bool,
) -> Option<Result<(), ApiError>> {
    let (name, has) = (&report.name, has(report));
    let api_error = if report.drained {
        return Some(Ok(()));
    } else if !is_forced && (is_alone || (!report.draining && report.takeover_candidates == 0)) {
        let goes_on = if report.draining { "waits for one" } else { "accepts shards again" };
        let detail = format!("no other node can take over from {name}, which {has}: it {goes_on}");
        ApiError::new("last_node", detail)
    } else if !report.draining {
        let detail = format!("the drain of {name} was cancelled; it {has}");
        ApiError::new("called_off", detail)
    } else if is_over {
        let detail = format!("{name} still {has}; the drain continues");
        ApiError::retryable("not_drained", detail)
    } else {
        return None;
    };
    Some(Err(api_error))
}

/// Describes the shards that a node still has.
fn has(report: &NodeReport) -> String {
    let (led, replicas) =
        (count(report.shards_led as usize, "shard"), count(report.replicas as usize, "replica"));
    format!("leads {led} and holds {replicas}")
}

/// Describes the remaining shards, and what the drain waits for.
fn progress(report: &NodeReport) -> String {
    let waits_for = match report {
        NodeReport { takeover_candidates: 0, .. } => "there is a node that can take over",
        NodeReport { shards_led: 0, replicas: 0, .. } => "other nodes have its pieces of large objects",
        NodeReport { shards_led: 0, .. } => "other nodes hold replicas in their place",
        _ => "other nodes lead those shards, and hold replicas in place of its own",
    };
    format!("{} still {}: waits until {waits_for}", one_row(&report.name), has(report))
}

fn count(many: usize, what: &str) -> String {
    let plural = if many == 1 { "" } else { "s" };
    format!("{many} {what}{plural}")
}

/// Shows the progress: as a bar on a terminal, otherwise as a line every few seconds.
struct Progress<'a> {
    bar: ProgressBar,
    last_line: Option<Instant>,
    output: &'a Output,
}

impl<'a> Progress<'a> {
    fn new(output: &'a Output) -> Self {
        let bar = ProgressBar::new(0);
        let form = "{bar:40} {pos} of {len} replicas handed over, {msg} still led, {elapsed}";
        bar.set_style(ProgressStyle::with_template(form).expect("the form of the bar is valid"));
        Self { bar, last_line: None, output }
    }

    fn show(&mut self, report: &NodeReport) {
        let (kept, led) = (u64::from(report.replicas), report.shards_led);
        let all = self.bar.length().unwrap_or_default().max(kept);
        self.bar.set_length(all);
        self.bar.set_position(all - kept);
        self.bar.set_message(count(led as usize, "shard"));
        let is_time = self.last_line.is_none_or(|last_line| last_line.elapsed() >= LOG_PERIOD);
        if self.bar.is_hidden() && !report.drained && is_time {
            self.output.note(&progress(report));
            self.last_line = Some(Instant::now());
        }
    }
}

impl Drop for Progress<'_> {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;
    use crate::cli::output::Format;
    use crate::config::LogFormat;

    fn report(draining: bool, drained: bool, takeover_candidates: u32) -> NodeReport {
        let (node_id, name) = ("3f9a".to_owned(), "node-1".to_owned());
        let readiness = gritmesh_core::Readiness::default();
        NodeReport {
            node_id,
            name,
            readiness,
            draining,
            drained,
            takeover_candidates,
            shards_led: 2,
            replicas: 5,
            actors: 0,
        }
    }

    fn member(name: &str, node_id: &str, state: &str) -> NodeStatus {
        NodeStatus {
            node_id: node_id.to_owned(),
            name: name.to_owned(),
            state: state.to_owned(),
            incarnation: 1,
            peer_address: "127.0.0.1:7946".to_owned(),
            http_address: None,
            zone: String::new(),
            weight: 1,
            shards: 0,
            drain: None,
            types: None,
            build: None,
            this_node: false,
        }
    }

    #[test]
    fn the_wait_for_a_drain_outlasts_a_request_without_an_answer() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let node = listener.local_addr().unwrap().to_string().parse().unwrap();
        let serving = std::thread::spawn(move || {
            for (status, body) in
                [(504, json!({ "code": "unknown_outcome" })), (200, json!(report(true, true, 1)))]
            {
                let (mut stream, _) = listener.accept().unwrap();
                BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
                write!(stream, "HTTP/1.1 {status} \r\nConnection: close\r\n\r\n{body}").unwrap();
            }
        });
        let (client, member) =
            (&HttpClient::new(vec![node], SILENCE_MAX), &member("node-1", "3f9a", "alive"));
        let output = &Output::new(Format::Json, LogFormat::Pretty);
        let wait = DrainWait { client, member, output, forced: false };
        assert_eq!(wait.until_drained(None), Ok(()));
        serving.join().unwrap();
        assert_eq!(wait.until_drained(Some(Duration::ZERO)).unwrap_err().code(), "not_drained");
    }

    #[test]
    fn the_error_for_an_unknown_node_lists_all_names() {
        let members =
            [member("c", "11aa", "alive"), member("a", "22aa", "down"), member("b", "33aa", "left")];
        let failed = find(&members, "node-9", is_up).unwrap_err();
        assert_eq!(failed.exit().code(), 1);
        let CommandError::Refused(api_error, None) = failed else { panic!("{failed:?}") };
        assert_eq!(api_error.code(), "unknown_node");
        assert!(api_error.detail().ends_with("the nodes are a, b, c"), "{api_error:?}");
    }

    #[test]
    fn a_node_is_found_by_name_or_id_and_suitable_nodes_come_first() {
        let members =
            [member("a", "11aa", "down"), member("a", "22aa", "alive"), member("b", "22bb", "down")];
        let found = |target| find(&members, target, is_up).map(|member| member.node_id.as_str());
        assert_eq!(found("a").unwrap(), "22aa");
        assert_eq!(found("11aa").unwrap(), "11aa", "the contacted node will report that this one is down");
        assert_eq!(found("b").unwrap(), "22bb");
        let several = find(&members[..2], "a", |_| true).unwrap_err();
        assert_eq!(several.exit().code(), 2, "{several:?}");
    }

    #[test]
    fn a_name_or_a_short_text_never_means_the_id_of_another_node() {
        let members = [
            member("b", "11aa00", "down"),
            member("db01", "11aa11", "down"),
            member("c", "b2aa00", "alive"),
            member("e", "db0100", "alive"),
        ];
        let found = |target| find(&members, target, is_up).ok().map(|member| member.name.as_str());
        for name in ["b", "db01"] {
            assert_eq!(found(name), Some(name));
        }
        assert_eq!((found("b2a"), found("b2aa")), (None, Some("c")));
        assert_eq!(found("11aa"), None, "two ids begin with it");
        assert!(find(&members[..3], "", is_up).is_err(), "only one of these nodes is up");
    }

    #[test]
    fn the_error_code_says_why_the_wait_for_a_drain_ended() {
        for (report, is_alone, is_over, expected) in [
            (report(true, false, 2), false, false, None),
            (report(true, true, 0), true, true, Some((None, 0))),
            (report(true, false, 2), false, true, Some((Some("not_drained".to_owned()), 3))),
            (report(true, false, 0), false, false, None),
            (report(true, false, 0), true, false, Some((Some("last_node".to_owned()), 1))),
            (report(false, false, 0), false, false, Some((Some("last_node".to_owned()), 1))),
            (report(false, false, 1), false, true, Some((Some("called_off".to_owned()), 1))),
        ] {
            assert_eq!(ended(&report, is_alone, false, is_over), expected, "{report:?} {is_alone} {is_over}");
        }
    }

    #[test]
    fn the_progress_counts_leaderships_and_replicas() {
        let mut report = report(true, false, 2);
        let expected = "node-1 still leads 2 shards and holds 5 replicas: waits until other nodes lead those shards, and \
                    hold replicas in place of its own";
        assert_eq!(progress(&report), expected);
        (report.shards_led, report.replicas) = (0, 1);
        let expected = "node-1 still leads 0 shards and holds 1 replica: waits until other nodes hold replicas in their place";
        assert_eq!(progress(&report), expected);
        report.takeover_candidates = 0;
        assert!(progress(&report).ends_with("waits until there is a node that can take over"));
    }

    #[test]
    fn a_forced_drain_waits_for_a_node_that_can_take_over() {
        for (report, is_over, expected) in [
            (report(true, false, 0), false, None),
            (report(true, false, 0), true, Some((Some("not_drained".to_owned()), 3))),
            (report(false, false, 0), false, Some((Some("called_off".to_owned()), 1))),
        ] {
            assert_eq!(ended(&report, true, true, is_over), expected, "{report:?} {is_over}");
        }
    }

    /// Returns the error code and the exit code, or `None` if the command still waits.
    fn ended(
        report: &NodeReport,
        is_alone: bool,
        is_forced: bool,
        is_over: bool,
    ) -> Option<(Option<String>, u8)> {
        result_of(report, is_alone, is_forced, is_over).map(|ended| match ended {
            Ok(()) => (None, 0),
            Err(api_error) => {
                (Some(api_error.code().to_owned()), CommandError::from(api_error).exit().code())
            }
        })
    }
}
