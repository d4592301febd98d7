//! Records why this node's outgoing connections were refused or got no answer. These reasons show an operator
//! why the node does not join its cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::Instant;
use gritmesh_runtime::admission::Refusal;

/// How long the node's status shows a refusal. A node dials its seed addresses again every few seconds, so if a refusal
/// does not recur in this time, its cause is gone.
const NOTED_TIME: Duration = Duration::from_secs(2 * 60);

/// The maximum length of a refusal in characters. Its text may come from a peer, and the node's status shows it.
const NOTED_LETTERS_MAX: usize = 300;

/// The map key for addresses that do not answer. No kind of refusal has this name.
const SILENT: &str = "silent";

/// The last refusal of each kind. There are few kinds, so peers cannot fill the memory with refusals.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    last: BTreeMap<&'static str, Noted>,
}

#[derive(Debug)]
struct Noted {
    at: Instant,
    address: String,
    reason: String,
}

impl Refusals {
    /// Records that one of the two sides refused a connection that this node tried to make. Incoming connections
    /// are not recorded: they do not explain why this node does not join, and anyone can attempt them.
    pub(crate) fn add(&mut self, now: Instant, address: &str, refusal: &Refusal) {
        self.note(now, address, refusal.as_str(), &refusal.to_string());
    }

    /// Records that no node answers at an address. Nearly all addresses that a node dials are seeds.
    pub(crate) fn add_silent(&mut self, now: Instant, address: &str, error: &str) {
        let reason = format!("the seed does not answer: start it, or name all nodes as seeds ({error})");
        self.note(now, address, SILENT, &reason);
    }

    fn note(&mut self, now: Instant, address: &str, kind: &'static str, reason: &str) {
        let reason = reason.chars().take(NOTED_LETTERS_MAX).collect();
        self.last.insert(kind, Noted { at: now, address: address.to_owned(), reason });
    }

    /// The notes for the node's status, latest first.
    pub(crate) fn notes(&self, now: Instant) -> Vec<String> {
        let age = |noted: &Noted| now.saturating_since(noted.at);
        let mut noted: Vec<&Noted> = self.last.values().filter(|noted| age(noted) <= NOTED_TIME).collect();
        noted.sort_by_key(|noted| age(noted));
        let note = |noted: &Noted| {
            let Noted { address, reason, .. } = noted;
            format!("no connection with {address}, {} s ago: {reason}", age(noted).as_secs())
        };
        noted.into_iter().map(note).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    #[test]
    fn the_last_refusal_of_each_kind_is_listed_latest_first() {
        let mut refusals = Refusals::default();
        for second in 1..=20 {
            refusals.add(at(second), &format!("127.0.0.{second}:7946"), &Refusal::WrongSecret);
        }
        refusals.add(at(23), "seed:7946", &Refusal::WireVersion { ours: 3, theirs: 2 });
        let notes = refusals.notes(at(25));
        let wrong = "no connection with 127.0.0.20:7946, 5 s ago: the cluster secrets differ; give every node the \
                     same `--secret`";
        assert_eq!(notes.len(), 2, "{notes:?}");
        assert!(notes[0].starts_with("no connection with seed:7946, 2 s ago: no wire version"), "{notes:?}");
        assert_eq!(notes[1], wrong);
    }
}
