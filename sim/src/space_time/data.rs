//! The data for the script of the HTML page. Messages, events and spans are tuples without field names, to keep the
//! page small: it has thousands of them.

use std::collections::{BTreeMap, VecDeque};

use gritmesh_runtime::{Instant, TrafficClass};
use serde::Serialize;

use super::spans::{Span, micros, spans};
use super::{ITEMS_MAX, Subject};
use crate::faults::PlannedIntervention;
use crate::trace::{Kind, Line, What, split_class_and_size};
use crate::world::NodeIndex;

/// Everything that the page shows. Times are microseconds of virtual time.
#[derive(Debug, Serialize)]
pub(super) struct Data {
    /// The name of the run, such as "seed 7".
    title: String,
    verdict: &'static str,
    /// The report as text.
    report: String,
    nodes: u16,
    classes: Vec<&'static str>,
    findings: Vec<Finding>,
    plan: Vec<Planned>,
    /// The start of the period that the page shows completely.
    from: u64,
    until: u64,
    /// Number of earlier arrows and events that are omitted.
    left_out: usize,
    messages: Vec<Message>,
    events: Vec<Event>,
    spans: Vec<Span>,
}

#[derive(Debug, Serialize)]
struct Finding {
    at: u64,
    node: Option<u16>,
    code: &'static str,
    text: String,
}

#[derive(Debug, Serialize)]
struct Planned {
    at: u64,
    text: String,
}

/// A message: send time, arrival time, sender, receiver, class and size in bytes. One of the times may be missing.
#[derive(Debug, Serialize)]
struct Message(Option<u64>, Option<u64>, u16, u16, u8, u64);

/// An event: time, node, kind and details.
#[derive(Debug, Serialize)]
struct Event(u64, Option<u16>, &'static str, String);

pub(super) fn of(subject: &Subject<'_>, lines: &[Line], until: Instant) -> Data {
    let mut messages = messages(lines);
    let lines = &lines[..lines.partition_point(|line| line.record.at <= until)];
    let until = lines.last().map_or(0, |line| micros(line.record.at));
    messages.retain(|message| message.0.or(message.1) <= Some(until));
    let mut events = events(lines);
    let from = first_shown(&messages, &events);
    let all = messages.len() + events.len();
    messages.retain(|message| message.0.max(message.1) >= Some(from));
    events.retain(|event| event.0 >= from);
    let findings = subject.findings.iter().map(|finding| Finding {
        at: micros(finding.at),
        node: finding.node.map(|node| node.0),
        code: finding.code,
        text: finding.detail.clone(),
    });
    let planned = |one: &PlannedIntervention| Planned {
        at: micros(subject.faults_begin + one.at()),
        text: one.intervention.to_string(),
    };
    Data {
        title: subject.title.clone(),
        verdict: subject.verdict,
        report: subject.report.clone(),
        nodes: subject.nodes,
        classes: TrafficClass::ALL.map(TrafficClass::as_str).to_vec(),
        findings: findings.collect(),
        plan: subject.plan.schedule.iter().map(planned).collect(),
        from,
        until,
        left_out: all - messages.len() - events.len(),
        messages,
        events,
        spans: spans(lines, until).into_iter().filter(|span| span.until() >= from).collect(),
    }
}

/// The time from which the page shows everything. Only the last [`ITEMS_MAX`] arrows and events fit on a page.
fn first_shown(messages: &[Message], events: &[Event]) -> u64 {
    let ends = messages.iter().filter_map(|message| message.0.max(message.1));
    let mut times: Vec<u64> = ends.chain(events.iter().map(|event| event.0)).collect();
    times.sort_unstable();
    times[times.len().saturating_sub(ITEMS_MAX)..].first().copied().unwrap_or(0)
}

/// Pairs sends with arrivals. An arrival may have no matching send, because the network may duplicate
/// messages.
fn messages(lines: &[Line]) -> Vec<Message> {
    let mut messages: Vec<Message> = Vec::new();
    let mut under_way: BTreeMap<(NodeIndex, NodeIndex, [u64; 2]), VecDeque<usize>> = BTreeMap::new();
    for Line { record, .. } in lines {
        let (Some(node), Some(peer)) = (record.node, record.peer) else { continue };
        let (class, bytes) = split_class_and_size(record.numbers[0]);
        let (class, at) = (class.map_or(0, |class| class as u8), Some(micros(record.at)));
        match record.kind {
            Kind::Sent => {
                under_way.entry((node, peer, record.numbers)).or_default().push_back(messages.len());
                messages.push(Message(at, None, node.0, peer.0, class, bytes));
            }
            Kind::Arrived => {
                let sent = under_way.get_mut(&(peer, node, record.numbers)).and_then(VecDeque::pop_front);
                match sent {
                    Some(number) => messages[number].1 = at,
                    None => messages.push(Message(None, at, peer.0, node.0, class, bytes)),
                }
            }
            _ => {}
        }
    }
    messages
}

fn events(lines: &[Line]) -> Vec<Event> {
    let event = |line: &Line| {
        let kind = kind(line)?;
        let text = match (line.record.kind, line.record.numbers) {
            // The square says that it is a commit, so the numbers fit next to a narrow lane.
            (Kind::Committed, [shard, index]) => format!("shard {shard}, entry {index}"),
            _ => line.note.as_deref().map_or_else(|| What(line).to_string(), str::to_owned),
        };
        Some(Event(micros(line.record.at), line.record.node.map(|node| node.0), kind, text))
    };
    lines.iter().filter_map(event).collect()
}

/// The style of an event; `None` if the event does not help a reader, or is shown as an arrow or a shaded
/// area.
fn kind(line: &Line) -> Option<&'static str> {
    Some(match line.record.kind {
        Kind::Panicked => "panic",
        Kind::Killed | Kind::Stalled => "down",
        Kind::Started | Kind::Resumed => "up",
        Kind::LinkSlowed
        | Kind::WallClockMoved
        | Kind::DiskChanged
        | Kind::BitFlipped
        | Kind::WritesAtCrash => "fault",
        Kind::Connected | Kind::Lost | Kind::DialFailed | Kind::Refused | Kind::Resolved | Kind::NotSent => {
            "link"
        }
        Kind::Vanished | Kind::Duplicated | Kind::Overtaken | Kind::Retransmitted => "network",
        Kind::Written | Kind::WriteDone => "disk",
        Kind::Committed => "commit",
        Kind::Noted => of_note(line.note.as_deref().unwrap_or_default())?,
        Kind::LinkBlocked
        | Kind::Healed
        | Kind::Spawned
        | Kind::Polled
        | Kind::Ended
        | Kind::Woken
        | Kind::Sent
        | Kind::Arrived => return None,
    })
}

/// Classifies a note. Notes are written by clients and actors, and by nodes on which a rare event happens.
/// The name of a rare event begins with a capital letter.
fn of_note(text: &str) -> Option<&'static str> {
    let is_mark = text.starts_with(char::is_uppercase) && !text.contains('{');
    match text {
        // Findings are shown separately, at their own time.
        _ if text.starts_with("finding ") => None,
        _ if text.starts_with("call ") => Some("call"),
        _ if is_mark => Some("mark"),
        _ => Some("note"),
    }
}
