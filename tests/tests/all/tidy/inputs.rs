//! Checks the names of the methods through which events enter a machine.
//!
//! A method that reacts to `Event::Lost` is called `handle_lost`, in the machine and in its parts. So a
//! search for `handle_` finds everything that can change a machine from outside. Events that request
//! something, such as `Event::Commit`, may have methods with the name of the request. A name that only says what
//! has happened, such as `installed`, is refused even if no event has this name.

use super::source::{self, Source};
use super::{Finding, assert_excused};

/// The path prefixes of the source files that contain machines.
const MACHINES: [&str; 9] = [
    "membership/src/",
    "node/core/src/control",
    "node/core/src/engine",
    "node/core/src/objects",
    "node/core/src/shard",
    "node/shard/src/delivery",
    "node/shard/src/reminders",
    "sharding/src/",
    "store/src/exchange",
];

#[test]
fn inputs_of_machines_are_called_handle() {
    let mut sources = source::all();
    sources.retain(|source| MACHINES.iter().any(|machine| source.path.starts_with(machine)));
    sources.retain(|source| !["tests", "world"].iter().any(|part| source.path.contains(part)));
    assert_excused("inputs", &unnamed_inputs(&sources));
}

fn unnamed_inputs(sources: &[Source]) -> Vec<Finding> {
    let is_event = |name: &str| {
        let variant = format!("::{}", pascal_case(name));
        let names_it =
            |source: &Source| source.words(&variant).any(|at| source.code[..at].ends_with("Event"));
        sources.iter().any(names_it)
    };
    let mut found = Vec::new();
    for source in sources {
        for at in source.words("fn") {
            let name = source.name_after(at + "fn".len());
            let arguments = source.code[at..].split_once('(').map_or("", |(_, rest)| rest.trim_start());
            let event = name.strip_prefix("on_").unwrap_or(name);
            // A method of several words may be a request, such as `refuse_queued`. So it counts only if it is named
            // after an event and takes the event's content or the time.
            let is_input = match event.contains('_') {
                true => arguments.starts_with("&mut self,") && is_event(event),
                false => arguments.starts_with("&mut self"),
            };
            if is_input && is_report(event) {
                let what = format!("`{name}` handles an event: call it `handle_{event}`");
                found.push(Finding::new(&source.path, source.line_of(at), what));
            }
        }
    }
    found
}

/// Whether an event of this name reports what has happened, and requests nothing.
fn is_report(name: &str) -> bool {
    name.ends_with("ed") || ["lost", "sent", "taken", "tick"].contains(&name)
}

fn pascal_case(name: &str) -> String {
    let word = |word: &str| word[..1].to_uppercase() + &word[1..];
    name.split('_').filter(|part| !part.is_empty()).map(word).collect()
}

#[test]
fn inputs_with_other_names_are_found() {
    let events = "Event::Lost(a) | Event::NotRouted | ShardEvent::Fired | Event::Commit | Event::Tick";
    let wrong = "fn lost(&mut self, a: u8) {} fn not_routed(\n    &mut self,\n    a: u8) {}
                 fn fired(&mut self, a: u8) {} fn on_tick(&mut self, a: u8) {}
                 fn installed(&mut self) {}";
    let right = "fn handle_lost(&mut self, a: u8) {} fn commit(&mut self, a: u8) {} fn lost(&self, a: u8) {}
                 fn refuse_queued(&mut self, a: u8) {} fn on_commit(&mut self, a: u8) {}";
    let found = |methods| unnamed_inputs(&[Source::new("a.rs", events), Source::new("b.rs", methods)]).len();
    assert_eq!((found(wrong), found(right)), (5, 0));
}
